//! Turns a plan back into SQL, for MySQL and for a SQLite source.
//!
//! [`simplify`] first replaces the clauses in which these engines differ most from PostgreSQL, such
//! as DISTINCT and INTERSECT, by groups and windows. [`walk`] then builds sqlparser's tree of the
//! clauses, and asks a [`Dialect`] for each scalar expression. So the rules for exact comparisons
//! stay with the engine, and apply wherever rows are sorted, grouped or told apart.
//!
//! An aggregate that the engine lacks is computed in this process, see [`aggregation`].

pub mod aggregation;
mod derived;
mod rewrite;
mod tree;
pub mod walk;
pub mod window;

use std::collections::BTreeSet;

use pyql_catalog::schema::Table;
use pyql_db_server::query::Untranslatable;
use pyql_expression::expression::Expression;
use pyql_expression::query::{RelationId, Select};
use pyql_types::Value;

pub use rewrite::simplify;
pub use tree::{Clauses, SortTerm};

/// A part of a statement, or the reason why the engine cannot compute it exactly.
pub type Result<T = String> = std::result::Result<T, Untranslatable>;

/// Fails because of a construct, such as `FULL JOIN`. Its name must contain no values.
pub fn refuse<T>(construct: impl Into<String>) -> Result<T> {
    Err(Untranslatable(construct.into()))
}

/// What the walk asks of an engine. All SQL that a dialect returns can be the operand of any
/// operator, except that a condition may be a chain of AND.
pub trait Dialect: Sized {
    /// A translated expression, with what the engine must know about its values.
    type Term: Clone;

    /// Whether ORDER BY accepts NULLS FIRST and NULLS LAST. Otherwise NULL is the least value.
    const PLACES_NULLS: bool;
    /// Whether a subquery in FROM may use the columns of the queries around its own.
    const CORRELATES_FROM: bool;
    /// The call that returns another random number for each row.
    const RANDOM: &'static str;

    /// The state that the walk keeps in the dialect, which calls it again for subqueries.
    fn walk(&mut self) -> &mut walk::Walk<Self::Term>;

    /// The value of an expression, if it is the same for all rows and does not fail.
    fn fixed(&self, expression: &Expression) -> Option<Value>;

    /// Returns the quoted name of a table, whose columns are then known under the alias `rN`.
    fn table(&mut self, relation: RelationId, table: &Table) -> Result;

    /// What stands in FROM for a SELECT without tables, if the engine needs something.
    fn no_table(&mut self, select: &Select) -> Result<Option<&'static str>>;

    /// Makes the columns of a subquery known as `rN.c0`, `rN.c1` and so on.
    fn define(&mut self, relation: RelationId, columns: Vec<Self::Term>);

    /// Translates a column of a subquery in FROM or WITH. A row of VALUES has no `select`.
    fn derived_column(&mut self, value: &Expression, select: Option<&Select>)
    -> Result<Self::Term>;

    /// The SQL of such a column, and that of a companion which becomes `rN.s0`, `rN.s1` and so on.
    fn selected(term: &Self::Term) -> (&str, Option<&str>);

    /// Gives one column the same form in all operands of UNION ALL, and returns the result's column.
    fn unite(&mut self, operands: &mut [Self::Term]) -> Result<Self::Term>;

    /// Gives a column of a recursive query a form that depends only on its type.
    fn widen(&mut self, term: Self::Term) -> Result<Self::Term>;

    /// Translates a condition, for which NULL counts as false.
    fn condition(&mut self, condition: &Expression, clause: Clause<'_>) -> Result;

    /// SQL whose values are equal for the engine exactly if those of `key` are for pyql.
    fn group_key(&mut self, key: &Expression) -> Result;

    /// SQL whose values sort as those of `key` do, ascending. A window's key has no `select`.
    fn sort_key(&mut self, key: &Expression, select: Option<&Select>) -> Result<SortTerm>;

    /// The SQL for the number after LIMIT or OFFSET.
    fn row_count(&mut self, count: i64) -> String;
}

/// The place of a condition.
#[derive(Clone, Copy)]
pub enum Clause<'a> {
    /// WHERE, or ON in an inner join.
    Filter,
    /// ON in an outer join, with the relations that it may fill with NULLs.
    OuterJoin(&'a BTreeSet<RelationId>),
    /// HAVING, with the keys of GROUP BY.
    Having(&'a [Expression]),
}
