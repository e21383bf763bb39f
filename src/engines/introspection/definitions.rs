//! The statements that recreate a source's objects in a data cluster, and the report on what they
//! leave out.

use std::fmt;
use std::sync::Arc;

use pyql_catalog::collation;
use pyql_catalog::consent::{Finding, SOURCE_RULES};
use pyql_catalog::schema::Action;
use pyql_catalog::source::OmittedColumn;
use pyql_expression::function::string::quote_literal;
use pyql_macros::Msgpack;
use pyql_types::name::quote;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::access::{Access, Setting};
use crate::outline::Outline;

/// What a [`Report`] says between an object that is left out and the reason.
const NOT_CARRIED: &str = "is not carried: ";

/// All that an import needs to know of a database, apart from its rows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Definitions {
    /// The locale of the database; `None` if it has none that a data cluster could have.
    pub locale: Option<Arc<collation::Definition>>,
    /// Whether only the letters of ASCII have a case in the database's `citext`.
    pub has_ascii_citext: bool,
    /// The objects to create before the rows are copied, each after those that it needs.
    pub before_rows: Vec<Definition>,
    /// The other objects. The last ones are those that are expected to fail.
    pub after_rows: Vec<Definition>,
    /// The tables that a data cluster accepts.
    pub tables: Vec<ImportedTable>,
    /// What the imported relations must look like afterwards.
    #[serde(default)]
    pub outlines: Vec<Outline>,
    /// The actions of foreign keys whose effects the change stream leaves out.
    pub cascades: Vec<Cascade>,
    /// The materialized views that have rows, as qualified names.
    pub populated: Vec<String>,
    /// Always true. A leader of 0.6.0 cannot decode the definitions without it.
    pub is_complete: bool,
    /// All materialized views.
    pub materialized: Vec<MaterializedView>,
    /// The roles, owners and grants; `None` unless the source is a PostgreSQL database.
    pub access: Option<Access>,
    /// The settings with which sessions start.
    pub settings: Vec<Setting>,
    /// The obstacles and notes, apart from those in `failing`.
    pub report: Report,
    /// The report on the definitions that are expected to fail.
    pub failing: Report,
    /// A hash that changes whenever the definitions may have changed.
    pub fingerprint: u64,
    /// Whether the agent expects a request to copy the large objects to their tables.
    #[serde(default)]
    pub stages_large_objects: bool,
    /// The `server_version_num` of a PostgreSQL source.
    #[serde(default)]
    pub server_version: Option<u32>,
}

/// One object, or one property of an object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Definition {
    /// The unique name of the object in reports, such as `index i of table t`.
    pub object: String,
    /// The PostgreSQL statement that creates the object.
    pub create: String,
    /// The statement that removes the object with all that depends on it. The object exists if this
    /// can be planned.
    pub drop: String,
    /// The source's own text, if `create` is its translation.
    pub original: Option<String>,
    /// A weaker form of `create`, for rows that violate it.
    pub fallback: Option<String>,
    /// What else makes it another object when it changes, such as the id of a table's file.
    pub version: String,
    /// Whether `create` sets a property, so that it can be repeated.
    pub is_property: bool,
    /// What it means if `create` fails.
    pub importance: Importance,
    /// Set for a table that has columns which the data cluster's table lacks.
    pub growth: Option<Growth>,
    /// The clause after `create` that keeps the numbers of a table's columns. It is no part of the
    /// [hash](Self::hash), so a table that was imported without it is not copied again.
    #[serde(default)]
    pub numbering: String,
}

/// The kinds of objects that an import treats specially, each with its name.
///
/// Agents send an object as its text, and the log stores that text; see [`Definition::object`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Object<'a> {
    /// A schema.
    Schema(&'a str),
    /// An extension.
    Extension(&'a str),
    /// A collation.
    Collation(&'a str),
    /// A function, by its signature.
    Function(&'a str),
    /// A table, by its [flat name](pyql_catalog::schema::Table::flat_name).
    Table(&'a str),
    /// A view that is not materialized.
    View(&'a str),
    /// Any other object, by its whole text.
    Other(&'a str),
}

impl<'a> Object<'a> {
    fn decode(text: &'a str) -> Object<'a> {
        match text.split_once(' ') {
            Some(("schema", name)) => Object::Schema(name),
            Some(("extension", name)) => Object::Extension(name),
            Some(("collation", name)) => Object::Collation(name),
            Some(("function", name)) => Object::Function(name),
            Some(("table", name)) => Object::Table(name),
            Some(("view", name)) => Object::View(name),
            _ => Object::Other(text),
        }
    }
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Schema(name) => write!(f, "schema {name}"),
            Object::Extension(name) => write!(f, "extension {name}"),
            Object::Collation(name) => write!(f, "collation {name}"),
            Object::Function(name) => write!(f, "function {name}"),
            Object::Table(name) => write!(f, "table {name}"),
            Object::View(name) => write!(f, "view {name}"),
            Object::Other(text) => f.write_str(text),
        }
    }
}

/// How an imported table gets new columns and keeps its rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Growth {
    /// The [hash](Definition::hash) of the table without these columns. It is `None` if their values in
    /// existing rows are unknown, so that the table must be copied again.
    pub from: Option<u64>,
    /// The statements that add the columns. A partition gets them from its parent.
    pub statements: Vec<String>,
}

impl Growth {
    /// Adds a column, as CREATE TABLE `declares` it, with the text of its value in existing rows.
    pub fn add_column(&mut self, table: &str, name: &str, declares: &str, fill: Option<&str>) {
        let fill = fill.map_or("NULL".to_owned(), quote_literal);
        self.statements.extend([
            format!("ALTER TABLE {table} ADD COLUMN {declares} DEFAULT {fill}"),
            format!("ALTER TABLE {table} ALTER {} DROP DEFAULT", quote(name)),
        ]);
    }
}

/// What it means if an object cannot be carried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Importance {
    /// The object is missing, and statements that use it fail.
    #[default]
    Usable,
    /// Writes would silently have other effects, so a cutover needs the owner's consent.
    Rule,
    /// The object only helps if the nodes have the rows, and nobody misses it.
    Auxiliary,
}

/// A table of the source that becomes a table of the data cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct ImportedTable {
    /// The object of the table's [`Definition`].
    pub object: String,
    /// The name of the table's schema, such as `public`.
    pub namespace: String,
    /// The name, unqualified and without quotes.
    pub name: String,
    /// Whether the table's changes are in the change stream.
    pub is_streamed: bool,
    /// The estimated number of rows.
    pub rows: u64,
    /// The estimated size on disk.
    pub bytes: u64,
    /// The generated columns that a data cluster cannot compute.
    #[serde(default)]
    pub omitted_columns: Vec<OmittedColumn>,
}

/// A materialized view of the source, whose rows are copied after each refresh.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct MaterializedView {
    /// The name of the view's schema.
    pub namespace: String,
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The name as in [`Definitions::populated`].
    pub qualified: String,
    /// A text that changes with each refresh.
    pub version: String,
    /// Whether the agent may read the rows.
    pub is_readable: bool,
}

/// A foreign key between two tables of the schema `public` that changes the rows of its child.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Cascade {
    /// The name of the referencing table.
    pub child: String,
    /// The referencing columns.
    pub columns: Vec<String>,
    /// The name of the referenced table.
    pub parent: String,
    /// The referenced columns, in the order of the referencing ones.
    pub parent_columns: Vec<String>,
    /// What happens to the child rows when their parent is deleted.
    pub on_delete: Action,
    /// What happens to the child rows when their parent's key changes.
    pub on_update: Action,
}

/// What stands in the way of each step, in sentences for the database's owner.
///
/// An agent sends only these sentences. Each begins with its [object](Definition::object), and only
/// the methods of this type rely on that.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Report {
    /// What keeps the database, or some of its tables, from being imported.
    pub refusals: Vec<String>,
    /// What keeps its changes from being followed.
    pub stream_obstacles: Vec<String>,
    /// What keeps it from being a replica in place.
    pub cutover_obstacles: Vec<String>,
    /// The refusals and obstacles above that only say which privileges the URL's user lacks.
    #[serde(default)]
    pub missing_privileges: Vec<String>,
    /// The triggers that a cutover must set aside, and the [rules](Importance::Rule) that are not
    /// carried.
    pub set_aside: Vec<String>,
    /// What else stops working when pyql takes over the writes, and needs the owner's consent.
    #[serde(default)]
    pub needs_consent: Vec<Finding>,
    /// What is limited, altered or ignored.
    pub notes: Vec<String>,
}

impl Definition {
    /// Creates a definition of [`Importance::Usable`].
    pub fn new(object: String, create: String, drop: String) -> Definition {
        Definition {
            object,
            create,
            drop,
            ..Definition::default()
        }
    }

    /// The extension for texts that ignore case.
    pub fn citext() -> Definition {
        Definition::new(
            Object::Extension("citext").to_string(),
            "CREATE EXTENSION citext SCHEMA public".to_owned(),
            "DROP EXTENSION citext CASCADE".to_owned(),
        )
    }

    /// Sets what it means if the object cannot be carried.
    pub fn with(self, importance: Importance) -> Definition {
        Definition { importance, ..self }
    }

    /// Marks the definition as [a property](Self::is_property) of another object.
    pub fn property(self) -> Definition {
        Definition {
            is_property: true,
            ..self
        }
    }

    /// The object that is defined.
    pub fn identity(&self) -> Object<'_> {
        Object::decode(&self.object)
    }

    /// Whether this is the `object`, or a part of it, as `index i of table t` is of `table t`.
    pub fn belongs_to(&self, object: &str) -> bool {
        let rest = self.object.strip_suffix(object);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with(" of "))
    }

    /// The definition in the source's own dialect.
    pub fn text(&self) -> &str {
        self.original.as_ref().unwrap_or(&self.create)
    }

    /// A hash that changes when the object must be created again.
    pub fn hash(&self) -> u64 {
        xxh3_64(format!("{}\0{}", self.create, self.version).as_bytes())
    }
}

impl Definitions {
    /// The report as it will be after an import.
    pub fn forecast(&self) -> Report {
        let mut report = self.report.clone();
        report.notes.extend_from_slice(&self.failing.notes);
        report.set_aside.extend_from_slice(&self.failing.set_aside);
        report
            .needs_consent
            .extend_from_slice(&self.failing.needs_consent);
        report
    }

    /// All definitions, in the order in which they are created.
    pub fn all(&self) -> impl Iterator<Item = &Definition> {
        self.before_rows.iter().chain(&self.after_rows)
    }
}

impl Report {
    /// The reason for refusing a chosen table that does not exist.
    pub const NO_SUCH_TABLE: &str = "the database has none";

    /// The first refusal of a table or of one of its columns. `table` is its [object](Definition::object).
    pub fn refusal_of(&self, table: &str) -> Option<&String> {
        let whole = format!("{table}: ");
        let part = format!(" of {table}: ");
        self.refusals.iter().find(|line| {
            line.starts_with(&whole) || line.starts_with("column ") && line.contains(&part)
        })
    }

    /// Withdraws the refusal of a table that does not exist. Returns whether there was one.
    pub fn forgive_missing_table(&mut self, name: &str) -> bool {
        let missing = format!("{}: {}", Object::Table(name), Self::NO_SUCH_TABLE);
        let before = self.refusals.len();
        self.refusals.retain(|line| !line.starts_with(&missing));
        self.refusals.len() < before
    }

    /// What [`Report::leave_out`] has recorded about an object.
    pub fn omission_of(&self, object: &str) -> Option<&String> {
        let start = format!("{object} {NOT_CARRIED}");
        let mut lines = self.notes.iter().chain(&self.set_aside);
        lines.find(|line| line.starts_with(&start))
    }

    /// Whether the report says that an object is left out, or altered.
    pub fn explains(&self, object: &str) -> bool {
        let starts = [NOT_CARRIED, "is altered: "].map(|verb| format!("{object} {verb}"));
        let findings = self.needs_consent.iter().map(|finding| &finding.text);
        let mut lines = self.notes.iter().chain(&self.set_aside).chain(findings);
        lines.any(|line| starts.iter().any(|start| line.starts_with(start)))
    }

    /// Records that a cutover needs consent by name; see [`Finding::new`].
    pub fn ask_consent(&mut self, kind: &str, object: &str, text: String) {
        self.needs_consent.push(Finding::new(kind, object, text));
    }

    /// All that a cutover needs consent for.
    pub fn findings(&self) -> Vec<Finding> {
        [self.needs_consent.clone(), self.set_aside_findings()].concat()
    }

    /// The findings that are named [`SOURCE_RULES`].
    pub fn set_aside_findings(&self) -> Vec<Finding> {
        let lines = self.set_aside.iter();
        lines
            .map(|line| Finding::new(SOURCE_RULES, "", line.clone()))
            .collect()
    }

    /// Records a foreign key of which only one table is imported. With `is_refused` that prevents the
    /// import, and otherwise only the cutover.
    pub fn add_crossing_key(&mut self, object: &str, is_refused: bool) {
        let list = if is_refused {
            &mut self.refusals
        } else {
            &mut self.cutover_obstacles
        };
        list.push(format!(
            "{object}: only one of its two tables is imported. Import both, or drop it."
        ));
    }

    /// Records that a setting is not carried. A cutover then needs consent, unless the setting is a
    /// locale for printing, which most servers have without any application asking for it.
    pub fn leave_out_setting(&mut self, setting: &Setting, reason: &str) {
        let importance = if setting.name.starts_with("lc_") {
            Importance::Usable
        } else {
            Importance::Rule
        };
        self.leave_out(&setting.object(), importance, reason, "");
    }

    /// Records that an object is not carried. `text` is its definition.
    pub fn leave_out(&mut self, object: &str, importance: Importance, reason: &str, text: &str) {
        const TEXT_CHARACTERS_MAX: usize = 2000;
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let text: String = words.chars().take(TEXT_CHARACTERS_MAX).collect();
        let mut line = format!("{object} {NOT_CARRIED}{}", reason.trim_end_matches('.'));
        if !text.is_empty() {
            line += &format!(". Its text: {text}");
        }
        match importance {
            Importance::Usable => self.notes.push(line),
            Importance::Rule => self.set_aside.push(line),
            Importance::Auxiliary => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_keep_the_texts_that_the_log_stores() {
        for (text, object) in [
            ("schema s", Object::Schema("s")),
            ("extension citext", Object::Extension("citext")),
            ("collation c", Object::Collation("c")),
            ("function f(integer)", Object::Function("f(integer)")),
            ("table order lines", Object::Table("order lines")),
            ("view v", Object::View("v")),
            ("index i of table t", Object::Other("index i of table t")),
        ] {
            assert_eq!(Object::decode(text), object);
            assert_eq!(object.to_string(), text);
        }
    }

    #[test]
    fn report_tells_objects_with_a_common_prefix_apart() {
        let mut report = Report::default();
        report.leave_out("table ab", Importance::Usable, "one", "");
        report.leave_out("table a", Importance::Usable, "two", "");
        assert_eq!(report.omission_of("table a"), report.notes.last());

        report.refusals = vec![
            format!("table ab: {}", Report::NO_SUCH_TABLE),
            "column c of table a: it has no type".to_owned(),
        ];
        assert_eq!(report.refusal_of("table a"), report.refusals.last());
        assert!(!report.forgive_missing_table("a"));
        assert!(report.forgive_missing_table("ab"));
        assert_eq!(report.refusal_of("table ab"), None);
    }
}
