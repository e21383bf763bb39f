//! The definitions of a database whose tables were created by other programs.
//!
//! The engines read tables into one plain form, [`Existing`], from which the REST API describes
//! them. An import needs [`definitions`]: PostgreSQL's engine takes them from its server, and for
//! MySQL and SQLite they are built here, with [`translate`].
//!
//! This crate knows no driver and plans no SQL. The crate `pyql-source` finds out which
//! definitions a data cluster accepts.

pub mod access;
mod assemble;
mod catalog;
pub mod closure;
mod ddl;
pub mod definitions;
mod form;
pub mod outline;
pub mod tokens;
pub mod translate;

use std::fmt;

use pyql_catalog::generated::Assignment;
use pyql_catalog::schema::Action;
use pyql_types::Type;

use crate::definitions::Importance;

pub use catalog::unknown_type;
pub use form::Form;

/// The maximum length of a name in PostgreSQL.
pub const MAX_NAME_BYTES: usize = 63;

/// The tables of a database, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Existing {
    /// The name with which a MySQL database qualifies its own tables.
    pub database: String,
    /// Whether the server rounds each quotient at once, as MySQL 9 does, or only the final result.
    pub rounds_quotients: bool,
    /// The tables, without pyql's own.
    pub tables: Vec<Table>,
    /// The enum types that columns need.
    pub types: Vec<TypeDefinition>,
    /// The views, not yet translated.
    pub views: Vec<ForeignView>,
    /// The triggers, not yet translated, in the order in which they fire.
    pub triggers: Vec<ForeignTrigger>,
    /// The comments on the tables and their parts.
    pub comments: Vec<Comment>,
    /// The objects that prevent an import.
    pub unsupported: Vec<Refusal>,
    /// Sentences about the [rules](Importance::Rule) that are not carried.
    pub omitted: Vec<String>,
    /// Sentences about what is limited, altered or ignored.
    pub notes: Vec<String>,
}

/// A type that must be created before the columns that use it.
#[derive(Clone, Debug, PartialEq)]
pub struct TypeDefinition {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The name as columns spell it, such as `public.mood`.
    pub declared: String,
    /// The statement of PostgreSQL that creates it.
    pub statement: String,
}

/// A view in the language of its database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignView {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The names of the result columns.
    pub columns: Vec<String>,
    /// The SELECT statement.
    pub query: String,
    /// `LOCAL` or `CASCADED`, if the view has WITH CHECK OPTION.
    pub check_option: Option<String>,
}

/// A trigger for each row, in the language of its database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignTrigger {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The name of the table or view on which the trigger fires.
    pub table: String,
    /// When it fires, as in PostgreSQL, such as `AFTER UPDATE OF a`.
    pub head: String,
    /// The expression after WHEN.
    pub condition: Option<String>,
    /// The statements that the trigger runs, or the whole CREATE TRIGGER of MySQL.
    pub body: String,
    /// The `sql_mode` in which MySQL runs the trigger.
    pub mode: String,
}

/// An object that prevents a database from becoming part of a data cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    /// The object, such as `trigger audit of table stocks`.
    pub object: String,
    /// Why a data cluster cannot have the object.
    pub reason: String,
    /// What the database's owner can do about it.
    pub advice: String,
}

/// Advice that ends with a statement for the database which removes the obstacle.
pub fn advice_with_statement(advice: &str, statement: &str) -> String {
    format!("{advice} Run: {statement};")
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}. {}", self.object, self.reason, self.advice)
    }
}

/// The description of a table, or of one of its columns, constraints or indexes.
#[derive(Clone, Debug, PartialEq)]
pub struct Comment {
    /// The name of the table that the object belongs to.
    pub table: String,
    /// The object as COMMENT ON names it, such as `TABLE public.stocks`.
    pub object: String,
    /// The comment itself, without quotes.
    pub text: String,
}

/// A table as its database describes it, in PostgreSQL's terms.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The columns in the order of their declaration.
    pub columns: Vec<Column>,
    /// The generated columns that are not among `columns`.
    pub omitted_columns: Vec<Column>,
    /// The keys and checks, including the primary key.
    pub constraints: Vec<Constraint>,
    /// The indexes that do not belong to a constraint.
    pub indexes: Vec<Index>,
    /// How the rows are stored. If that changes, they are imported again.
    pub version: String,
    /// The estimated number of rows.
    pub rows: u64,
    /// The estimated size on disk.
    pub bytes: u64,
}

/// A column of an existing [`Table`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Column {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// `None` unless the type is built into data clusters. If the database or an extension
    /// defines it, the values are imported as the texts that PostgreSQL prints for them.
    pub ty: Option<Type>,
    /// The type as the database names it.
    pub declared: String,
    /// Whether the column refuses NULL.
    pub not_null: bool,
    /// The default as a PostgreSQL expression.
    pub default: Option<String>,
    /// Set if the database numbers new rows in this column, as with AUTO_INCREMENT.
    pub identity: Option<Identity>,
    /// The PostgreSQL expression of a stored generated column.
    pub generated: Option<String>,
    /// Whether the column has texts that are compared without regard to case.
    pub ignores_case: bool,
    /// Set if the column needs a nondeterministic collation.
    pub collation: Option<Collation>,
    /// What the source assigns to the column by itself.
    pub assignment: Option<Assignment>,
    /// How SQLite stores the values.
    pub form: Form,
    /// The name of the collation in MySQL, also if it is not carried.
    pub declared_collation: String,
}

/// A collation of the database that takes some different texts as equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Collation {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The locale with the same order, as CREATE COLLATION takes it.
    pub locale: String,
}

/// The numbering of an identity column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Identity {
    /// Whether it is `GENERATED ALWAYS`, as opposed to `BY DEFAULT`.
    pub always: bool,
}

/// A key or check of an existing [`Table`].
#[derive(Clone, Debug, PartialEq)]
pub struct Constraint {
    /// `None` if the database does not name it.
    pub name: Option<String>,
    /// What the constraint enforces.
    pub kind: ConstraintKind,
    /// The columns in the constraint's order. Those of a check are not listed by
    /// every engine.
    pub columns: Vec<String>,
    /// The text after `ADD CONSTRAINT name` in PostgreSQL.
    pub definition: String,
}

/// What a [`Constraint`] enforces.
#[derive(Clone, Debug, PartialEq)]
pub enum ConstraintKind {
    /// The columns identify a row.
    PrimaryKey,
    /// No two rows have the same values in the columns.
    Unique,
    /// A condition that the database's owner has declared.
    Check,
    /// A check that admits the values which the column's type in the database can hold.
    Limit,
    /// The columns refer to a row of `parent`.
    ForeignKey {
        /// The name of the referenced table.
        parent: String,
        /// The referenced columns, in the order of the referencing ones.
        parent_columns: Vec<String>,
        /// What happens to the child rows when their parent is deleted.
        on_delete: Action,
        /// What happens to the child rows when their parent's key changes.
        on_update: Action,
    },
}

/// An index of an existing [`Table`] that does not belong to a constraint.
#[derive(Clone, Debug, PartialEq)]
pub struct Index {
    /// The name, unqualified and without quotes.
    pub name: String,
    /// Whether the index refuses duplicates.
    pub unique: bool,
    /// The columns, if the index has all rows and no expressions.
    pub columns: Option<Vec<String>>,
    /// The complete CREATE INDEX statement of PostgreSQL.
    pub definition: String,
    /// What it means if a data cluster cannot create the index.
    pub importance: Importance,
}

impl Table {
    /// Leaves out the columns with these names.
    pub fn omit_columns(&mut self, names: Vec<String>) {
        let omitted = self
            .columns
            .extract_if(.., |column| names.contains(&column.name));
        self.omitted_columns.extend(omitted);
    }

    /// The columns of the primary key.
    pub fn primary_key(&self) -> Option<&Constraint> {
        let mut constraints = self.constraints.iter();
        constraints.find(|constraint| constraint.kind == ConstraintKind::PrimaryKey)
    }
}

impl Existing {
    /// Says how an object is `limited` or `altered`, or why it is `ignored`.
    pub fn note(&mut self, object: &str, fate: &str, text: &str) {
        self.notes.push(format!("{object} is {fate}: {text}"));
    }

    /// Records a [rule](Importance::Rule) that is not carried.
    pub fn omit(&mut self, object: &str, reason: &str) {
        self.omitted
            .push(format!("{object} is not carried: {reason}"));
    }

    /// Records a generated column whose expression is not translated.
    pub fn omit_generated(&mut self, table: &str, column: &str, sql: &str) {
        let reason = format!(
            "its expression {sql} may differ in PostgreSQL. Only the source has the column. pyql copies its values when you remove the source, if that is in sync"
        );
        self.omit(
            &format!("generated column {column} of table {table}"),
            &reason,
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
