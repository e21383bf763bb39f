//! Planned queries, in which all names and types are resolved.
//!
//! `dispatch` evaluates this form, and the dialect of each engine converts it
//! to SQL. It has no side effects, can be compared and does not use the types
//! of the SQL parser.

use std::cell::Cell;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_parser::keywords::{JoinKind, LockStrength, LockWait, SetOperator};
use pyql_types::Type;

use super::expression::Expression;

/// The number of a FROM item. It is unique within a plan, so that column
/// references need no scoping rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelationId(pub u32);

#[derive(Debug, PartialEq)]
pub struct Query {
    pub with: Vec<CommonTable>,
    pub body: Body,
    pub order_by: Vec<SortKey>,
    pub limit: Option<Expression>,
    pub offset: Option<Expression>,
    pub columns: Vec<OutputColumn>,
    /// The rows to lock, by FOR UPDATE and its weaker forms.
    pub locks: Vec<RowLock>,
}

impl Query {
    /// Returns a query without columns or rows, as a placeholder.
    pub fn nothing() -> Query {
        Query {
            with: Vec::new(),
            body: Body::Values(Vec::new()),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns: Vec::new(),
            locks: Vec::new(),
        }
    }
}

thread_local! {
    static COPIES: Cell<usize> = const { Cell::new(0) };
}

/// Returns the number of queries that this thread has copied. A plan whose parts
/// are copied at each level of nesting doubles in size with each level, so those
/// who copy parts of queries compare this number with a limit.
pub fn copied_queries() -> usize {
    COPIES.get()
}

impl Clone for Query {
    fn clone(&self) -> Query {
        COPIES.set(COPIES.get().wrapping_add(1));
        Query {
            with: self.with.clone(),
            body: self.body.clone(),
            order_by: self.order_by.clone(),
            limit: self.limit.clone(),
            offset: self.offset.clone(),
            columns: self.columns.clone(),
            locks: self.locks.clone(),
        }
    }
}

/// A result column, as the Describe message reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputColumn {
    pub name: String,
    pub ty: Type,
    /// The table oid and attnum, if the column is an unchanged stored column.
    pub origin: Option<(u32, u16)>,
    /// The domain, or array of one, whose base `ty` is.
    pub domain: Option<Type>,
}

/// WITH name AS \[NOT\] \[MATERIALIZED\] (query).
#[derive(Clone, Debug, PartialEq)]
pub struct CommonTable {
    pub id: CommonTableId,
    pub name: String,
    pub query: Query,
    pub recursive: bool,
    pub materialized: Option<bool>,
}

/// The number of a common table, unique within a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommonTableId(pub u32);

#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    Select(Box<Select>),
    /// Rows of equal length. Their types are those of the query's columns.
    Values(Vec<Vec<Expression>>),
    SetOperation {
        operator: SetOperator,
        all: bool,
        left: Box<Query>,
        right: Box<Query>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Select {
    pub distinct: Distinct,
    /// One expression for each column of the query, followed by those that only
    /// ORDER BY needs. `SortBy::Column` is an index into all of them.
    pub projection: Vec<Expression>,
    /// Comma-separated items; empty for a SELECT without FROM.
    pub from: Vec<From>,
    pub filter: Option<Expression>,
    pub group_by: Vec<Expression>,
    /// Whether the query has GROUP BY, HAVING or an aggregate, and so returns
    /// one row per group.
    pub grouped: bool,
    pub having: Option<Expression>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Distinct {
    No,
    Rows,
    On(Vec<Expression>),
}

#[derive(Clone, Debug, PartialEq)]
pub enum From {
    /// A stored or system relation. Column numbers are positions in the table's
    /// row.
    Table {
        relation: RelationId,
        table: Arc<Table>,
        alias: String,
    },
    /// A common table of this or an outer query.
    Common {
        relation: RelationId,
        common: CommonTableId,
        alias: String,
    },
    Subquery {
        relation: RelationId,
        query: Box<Query>,
        alias: String,
        lateral: bool,
    },
    /// A function in FROM, such as generate_series. `columns` describes its
    /// result.
    Function {
        relation: RelationId,
        call: Expression,
        /// The other function calls of ROWS FROM, whose rows are combined side
        /// by side.
        more: Vec<Expression>,
        alias: String,
        columns: Vec<OutputColumn>,
        ordinality: bool,
        lateral: bool,
    },
    Join {
        kind: JoinKind,
        left: Box<From>,
        right: Box<From>,
        on: Option<Expression>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    pub by: SortBy,
    pub descending: bool,
    pub nulls_first: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SortBy {
    /// A position in the projection.
    Column(usize),
    Expression(Expression),
}

#[derive(Clone, Debug, PartialEq)]
pub struct RowLock {
    pub strength: LockStrength,
    /// The relations of FROM whose rows are locked.
    pub relations: Vec<RelationId>,
    pub wait: LockWait,
}

impl Query {
    /// Its columns if it is only a list of expressions.
    pub fn without_clauses(&self) -> Option<&[Expression]> {
        let Body::Select(select) = &self.body else {
            return None;
        };
        let has_clauses = !select.from.is_empty()
            || select.filter.is_some()
            || select.grouped
            || self.limit.is_some()
            || self.offset.is_some()
            || !self.order_by.is_empty();
        (!has_clauses).then_some(&select.projection)
    }
}
