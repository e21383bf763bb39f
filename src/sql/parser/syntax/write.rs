//! INSERT, UPDATE, DELETE, MERGE and COPY.

use pyql_types::encoding::Encoding;

use super::{Expr, FromItem, Location, Name, Path, Query, SelectItem, Statement, With};
use crate::keywords::{CopyForce, CopyFormat, CopyHeader, CopyOnError, CopyVerbosity};

/// `INSERT INTO table …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Insert {
    /// The `WITH` clause before the statement.
    pub with: Option<With>,
    /// The name of the table, with its schema if one was written.
    pub table: Path,
    /// The name after `AS`, if one was written.
    pub alias: Option<Name>,
    /// The listed target columns; `None` for all columns in their order.
    pub columns: Option<Vec<Name>>,
    /// The part of each listed column that is assigned to; empty for all of it.
    pub parts: Vec<Vec<Step>>,
    /// The `OVERRIDING` clause for identity columns.
    pub overriding: Option<Overriding>,
    /// The rows to insert; `None` stands for DEFAULT VALUES.
    pub source: Option<Query>,
    /// The `ON CONFLICT` clause of an upsert.
    pub on_conflict: Option<OnConflict>,
    /// The list after `RETURNING`; empty without the clause.
    pub returning: Vec<SelectItem>,
}

/// What `INSERT` does with values that are given for identity columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    /// `OVERRIDING USER VALUE`: the values are ignored.
    User,
    /// `OVERRIDING SYSTEM VALUE`: the values are stored despite `GENERATED ALWAYS`.
    System,
}

/// `ON CONFLICT target DO …`.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The position that errors point to.
    pub location: Location,
    /// The position for errors about the target.
    pub target_location: Location,
    /// The constraints whose violations are handled.
    pub target: ConflictTarget,
    /// The assignments and condition of DO UPDATE; `None` stands for DO NOTHING.
    pub update: Option<(Vec<Assignment>, Option<Expr>)>,
}

/// What follows `ON CONFLICT`.
#[derive(Clone, Debug, PartialEq)]
pub enum ConflictTarget {
    /// No target, so that every conflict is handled.
    Any,
    /// `(keys) WHERE predicate`, from which a unique index is inferred.
    Columns(Vec<Expr>, Option<Expr>),
    /// `ON CONSTRAINT name`.
    Constraint(Name),
}

/// An assignment, either `a = …` or `(a, b) = …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The columns on the left side.
    pub columns: Vec<Name>,
    /// The part of the column that is assigned to; empty for all of it.
    pub part: Vec<Step>,
    /// Whether the left side is a list in parentheses.
    pub multiple: bool,
    /// The right side of the assignment.
    pub value: Expr,
}

/// `UPDATE table SET …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// The `WITH` clause before the statement.
    pub with: Option<With>,
    /// The name of the table, with its schema if one was written.
    pub table: Path,
    /// `ONLY`: the partitions of the table are excluded.
    pub only: bool,
    /// The name after `AS`, if one was written.
    pub alias: Option<Name>,
    /// The assignments after `SET`.
    pub set: Vec<Assignment>,
    /// The comma-separated items of `FROM`; empty without the clause.
    pub from: Vec<FromItem>,
    /// The condition of `WHERE`.
    pub filter: Option<Expr>,
    /// The cursor of WHERE CURRENT OF.
    pub cursor: Option<Name>,
    /// The list after `RETURNING`; empty without the clause.
    pub returning: Vec<SelectItem>,
}

/// `DELETE FROM table …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    /// The `WITH` clause before the statement.
    pub with: Option<With>,
    /// The name of the table, with its schema if one was written.
    pub table: Path,
    /// `ONLY`: the partitions of the table are excluded.
    pub only: bool,
    /// The name after `AS`, if one was written.
    pub alias: Option<Name>,
    /// The other relations, after `USING`.
    pub using: Vec<FromItem>,
    /// The condition of `WHERE`.
    pub filter: Option<Expr>,
    /// The cursor of WHERE CURRENT OF.
    pub cursor: Option<Name>,
    /// The list after `RETURNING`; empty without the clause.
    pub returning: Vec<SelectItem>,
}

/// `MERGE INTO table USING source ON …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Merge {
    /// The `WITH` clause before the statement.
    pub with: Option<With>,
    /// The name of the table, with its schema if one was written.
    pub table: Path,
    /// The name after `AS`, if one was written.
    pub alias: Option<Name>,
    /// The relation after `USING`.
    pub source: FromItem,
    /// The condition that matches source rows to target rows.
    pub on: Expr,
    /// The `WHEN` clauses. For each row, the first that applies is run.
    pub clauses: Vec<MergeClause>,
    /// The list of `RETURNING`; empty without the clause.
    pub returning: Vec<SelectItem>,
}

/// The rows to which a WHEN clause applies.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MergeMatch {
    /// `WHEN MATCHED`.
    Both,
    /// `WHEN NOT MATCHED [BY TARGET]`.
    SourceOnly,
    /// `WHEN NOT MATCHED BY SOURCE`.
    TargetOnly,
}

/// WHEN \[NOT\] MATCHED \[AND …\] THEN ….
#[derive(Clone, Debug, PartialEq)]
pub struct MergeClause {
    /// Which sides of the join have a row.
    pub sides: MergeMatch,
    /// The condition after `AND`.
    pub condition: Option<Expr>,
    /// What follows `THEN`.
    pub action: MergeAction,
}

/// The action of a WHEN clause, as a statement on the table of its MERGE.
#[derive(Clone, Debug, PartialEq)]
pub enum MergeAction {
    /// `THEN INSERT …`.
    Insert(Box<Insert>),
    /// `THEN UPDATE SET …`.
    Update(Box<Update>),
    /// `THEN DELETE`.
    Delete(Box<Delete>),
    /// `THEN DO NOTHING`.
    Nothing,
}

/// A field selection, subscript or slice in the target of an assignment.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// `.field`.
    Field(Name),
    /// `[index]`.
    Index(Box<Expr>),
    /// `[lower:upper]`, where either bound may be omitted.
    Slice(Option<Box<Expr>>, Option<Box<Expr>>),
}

impl Step {
    /// The expressions in the brackets, for rewriting.
    pub fn subscripts_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let bounds = match self {
            Step::Field(_) => [None, None],
            Step::Index(index) => [Some(&mut **index), None],
            Step::Slice(lower, upper) => [lower.as_deref_mut(), upper.as_deref_mut()],
        };
        bounds.into_iter().flatten()
    }
}

/// `COPY … FROM STDIN` or `COPY … TO STDOUT`.
#[derive(Clone, Debug, PartialEq)]
pub struct Copy {
    /// The table or query after `COPY`.
    pub source: CopySource,
    /// True for `COPY FROM`, which loads rows.
    pub from: bool,
    /// The `FORMAT` option of `COPY`.
    pub format: CopyFormat,
    /// `DELIMITER`, which separates columns; `None` for the format's default.
    pub delimiter: Option<String>,
    /// `NULL`, the text that stands for NULL; `None` for the format's default.
    pub null: Option<String>,
    /// `DEFAULT`, the text that stands for the default of a column.
    pub default: Option<String>,
    /// The `ON_ERROR` option of `COPY`.
    pub on_error: CopyOnError,
    /// The `LOG_VERBOSITY` option of `COPY`.
    pub verbosity: CopyVerbosity,
    /// The `HEADER` option of `COPY`.
    pub header: CopyHeader,
    /// `QUOTE` in CSV; `None` for a double quote.
    pub quote: Option<String>,
    /// `ESCAPE` in CSV; `None` for the quote character.
    pub escape: Option<String>,
    /// `ENCODING`; `None` for `client_encoding`.
    pub encoding: Option<Encoding>,
    /// The FORCE options with their columns; `None` stands for `*`.
    pub forced: Vec<(CopyForce, Option<Vec<Name>>)>,
    /// The `WHERE` condition of `COPY FROM`.
    pub filter: Option<Expr>,
}

/// The table or query after `COPY`.
#[derive(Clone, Debug, PartialEq)]
pub enum CopySource {
    /// `table (columns)`; `None` stands for all columns.
    Table(Path, Option<Vec<Name>>),
    /// A query, INSERT, UPDATE, DELETE or MERGE in parentheses, only in `COPY TO`.
    Statement(Box<Statement>),
}
