//! The schema of a database whose tables were created by other programs.
//!
//! The engines read it (each in its module `existing`) into one
//! plain form, from which the REST API describes tables, and [`Existing::ddl`]
//! creates the same tables in a data cluster. [`Existing::refusals`] lists the features
//! that a data cluster does not support.
//!
//! [`database`] is how `pyql rest` uses such a database directly. This crate knows no driver.

mod assemble;
mod catalog;
pub mod database;
mod ddl;
pub mod expression;
mod types;

use std::fmt;

use pyql_catalog::schema::{Action, Namespace, Schema};
use pyql_types::Type;
use pyql_types::name::quote;

pub use catalog::unknown_type;
pub use ddl::applied;
pub use types::TypeDefinition;

/// The maximum length of a name in PostgreSQL.
pub const MAX_NAME_BYTES: usize = 63;

/// The tables and sequences of a database, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Existing {
    pub tables: Vec<Table>,
    /// The extensions in the schema `public` that a data cluster can have.
    pub extensions: Vec<String>,
    /// Enums, domains and composite types. Only those that the tables need are created.
    pub types: Vec<TypeDefinition>,
    /// All sequences except those of identity columns.
    pub sequences: Vec<Sequence>,
    /// The comments on the tables and their parts.
    pub comments: Vec<Comment>,
    /// The unsupported objects that the engine found. See [`Existing::refusals`] for the complete
    /// list.
    pub unsupported: Vec<Refusal>,
    /// Sentences about what is limited, altered or ignored.
    pub notes: Vec<String>,
}

/// An object that prevents a database from becoming part of a data cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    /// The object, such as `trigger audit of table stocks`.
    pub object: String,
    pub reason: String,
    /// What the database's owner can do about it.
    pub advice: String,
}

/// Advice that ends with a statement for the database which removes the obstacle.
pub fn advice_with_statement(advice: &str, statement: &str) -> String {
    format!("{advice} Run: {statement};")
}

impl Refusal {
    fn long_name(name: &str, advice: String) -> Refusal {
        Refusal {
            object: format!("name {name}"),
            reason: format!("it has more than {MAX_NAME_BYTES} bytes"),
            advice,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}. {}", self.object, self.reason, self.advice)
    }
}

/// The description of a table, or of one of its columns, constraints or indexes.
#[derive(Clone, Debug, PartialEq)]
pub struct Comment {
    pub table: String,
    /// The object as COMMENT ON names it, such as `TABLE public.stocks`.
    pub object: String,
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    pub name: String,
    pub columns: Vec<Column>,
    pub constraints: Vec<Constraint>,
    /// The indexes that do not belong to a constraint.
    pub indexes: Vec<Index>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    /// `None` unless the type is built into data clusters. If the database or an extension
    /// defines it, the values are imported as the texts that PostgreSQL prints for them.
    pub ty: Option<Type>,
    /// The type as the database names it.
    pub declared: String,
    pub not_null: bool,
    /// The default as a PostgreSQL expression.
    pub default: Option<String>,
    pub identity: Option<Identity>,
    /// The PostgreSQL expression of a stored generated column.
    pub generated: Option<String>,
}

/// The numbering of an identity column.
#[derive(Clone, Debug, PartialEq)]
pub struct Identity {
    pub always: bool,
    pub sequence: Sequence,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Sequence {
    pub name: String,
    pub ty: Type,
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycle: bool,
    /// The last value that was allocated or, if `called` is false, the next one.
    pub last: i64,
    pub called: bool,
    /// The table and column with which the sequence is dropped.
    pub owner: Option<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Constraint {
    /// `None` if the database does not name it.
    pub name: Option<String>,
    pub kind: ConstraintKind,
    /// The columns in the constraint's order. Those of a check are not listed by
    /// every engine.
    pub columns: Vec<String>,
    /// The text after `ADD CONSTRAINT name` in PostgreSQL.
    pub definition: String,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ConstraintKind {
    PrimaryKey,
    Unique,
    Check,
    ForeignKey {
        parent: String,
        parent_columns: Vec<String>,
        on_delete: Action,
        on_update: Action,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Index {
    pub name: String,
    pub unique: bool,
    /// The columns, if the index has all rows and no expressions.
    pub columns: Option<Vec<String>>,
    /// The complete CREATE INDEX statement of PostgreSQL.
    pub definition: String,
}

impl Sequence {
    /// Whether the sequence belongs to a table, or one of its defaults uses it.
    fn is_used_by(&self, table: &Table) -> bool {
        let names = [&self.name, &quote(&self.name)];
        let names = names.map(|name| format!("nextval('public.{}'", name.replace('\'', "''")));
        let defaults = table.columns.iter().filter_map(|it| it.default.as_ref());
        let mut defaults = defaults.filter(|it| names.iter().any(|name| it.contains(name)));
        let owner = self.owner.as_ref();
        owner.is_some_and(|(owner, _)| *owner == table.name) || defaults.next().is_some()
    }
}

impl Table {
    /// The columns of the primary key.
    pub fn primary_key(&self) -> Option<&Constraint> {
        let mut constraints = self.constraints.iter();
        constraints.find(|constraint| constraint.kind == ConstraintKind::PrimaryKey)
    }
}

impl Existing {
    /// Leaves out all tables but those with these names, with their sequences and
    /// with what prevents them from becoming part of a data cluster.
    pub fn choose(&mut self, names: &[String]) {
        let (chosen, others): (Vec<Table>, Vec<Table>) = std::mem::take(&mut self.tables)
            .into_iter()
            .partition(|table| names.contains(&table.name));
        let is_used = |sequence: &Sequence, tables: &[Table]| {
            let mut tables = tables.iter();
            tables.any(|table| sequence.is_used_by(table))
        };
        self.sequences
            .retain(|sequence| is_used(sequence, &chosen) || !is_used(sequence, &others));
        self.comments
            .retain(|comment| names.contains(&comment.table));
        self.tables = chosen;
        self.unsupported.retain(|refusal| {
            let object = &refusal.object;
            let of = object.rsplit_once(" of table ").map(|(_, table)| table);
            let table = object
                .trim_start_matches("foreign ")
                .strip_prefix("table ")
                .or(of);
            table.is_none_or(|table| names.iter().any(|name| name == table))
        });
    }

    /// Leaves out the sequences that no table uses and that a data cluster has already.
    pub fn leave_out_sequences_of(&mut self, known: &Schema) {
        self.sequences.retain(|sequence| {
            let is_used = self.tables.iter().any(|table| sequence.is_used_by(table));
            is_used
                || known
                    .sequence_named(Namespace::Public, &sequence.name)
                    .is_none()
        });
    }

    /// Leaves out the tables with these names, which are those of a replica.
    pub fn leave_out_tables(&mut self, names: &[String]) {
        if !names.is_empty() {
            let all = self.tables.iter().map(|it| it.name.clone());
            self.choose(&all.filter(|it| !names.contains(it)).collect::<Vec<_>>());
        }
    }

    /// Says how an object is `limited` or `altered`, or why it is `ignored`.
    pub fn note(&mut self, object: &str, fate: &str, text: &str) {
        self.notes.push(format!("{object} is {fate}: {text}"));
    }

    pub fn refuse_long_name(&mut self, name: &str, advice: String) {
        self.unsupported.push(Refusal::long_name(name, advice));
    }

    pub fn refuse_trigger(&mut self, object: String, quoted: &str) {
        let advice = "Drop it, and do its work in the programs that write.";
        self.refuse(
            object,
            "it would change or refuse rows in this database only",
            advice_with_statement(advice, &format!("DROP TRIGGER {quoted}")),
        );
    }

    /// Records an object that cannot be imported.
    pub fn refuse(
        &mut self,
        object: impl Into<String>,
        reason: impl Into<String>,
        advice: impl Into<String>,
    ) {
        self.unsupported.push(Refusal {
            object: object.into(),
            reason: reason.into(),
            advice: advice.into(),
        });
    }
}
