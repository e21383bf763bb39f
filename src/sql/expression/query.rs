//! Planned queries, in which all names and types are resolved.
//!
//! `dispatch` evaluates this form, and the dialect of each engine converts it
//! to SQL. It has no side effects, can be compared and does not use the types
//! of the SQL parser.
//!
//! Queries can be serialized for a replica in another process. Functions and tables are written as
//! their ids, so the tables of a deserialized query are empty until the receiver replaces them.

use std::cell::Cell;
use std::sync::Arc;

use pyql_catalog::collation::Collation;
use pyql_catalog::schema::Table;
use pyql_macros::Msgpack;
use pyql_parser::keywords::{JoinKind, LockStrength, LockWait, SetOperator};
use pyql_types::Type;
use serde::{Deserialize, Serialize};

use super::expression::Expression;

pub use super::expression::RelationId;

/// A bound query, with the clauses that apply to its whole result.
#[derive(Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Query {
    /// The common table expressions of `WITH`.
    pub with: Vec<CommonTable>,
    /// The `SELECT`, `VALUES` or set operation.
    pub body: Body,
    /// The keys of `ORDER BY`; empty without the clause.
    pub order_by: Vec<SortKey>,
    /// The row count of `LIMIT` or `FETCH FIRST`.
    pub limit: Option<Expression>,
    /// The number of rows that `OFFSET` skips.
    pub offset: Option<Expression>,
    /// The names and types of the result.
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct OutputColumn {
    /// The alias, or the name that is derived from the expression.
    pub name: String,
    /// The type of the values, with its modifier.
    pub ty: Type,
    /// The table oid and attnum, if the column is an unchanged stored column.
    pub origin: Option<(u32, u16)>,
    /// The domain, or array of one, whose base `ty` is.
    pub domain: Option<Type>,
    /// The collation by which outer queries compare the column.
    #[serde(default, skip_serializing_if = "Derivation::is_default")]
    pub collation: Derivation,
}

/// The collation of an expression, and whether a COLLATE clause has chosen it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Derivation {
    /// The collation that applies.
    pub collation: Collation,
    /// Whether a `COLLATE` clause has chosen it, which overrides implicit collations.
    pub is_explicit: bool,
    /// For a row or an array of rows, the collations of the fields, unless all have the default.
    /// Only the binder needs them.
    #[serde(skip)]
    pub fields: Option<Arc<[Derivation]>>,
}

impl Derivation {
    /// The result of different implicit collations, under which nothing can be compared.
    pub const CONFLICT: Derivation = Derivation::implicit(Collation::Other(0));

    /// A collation that comes from a column or type rather than from `COLLATE`.
    pub const fn implicit(collation: Collation) -> Derivation {
        Derivation {
            collation,
            is_explicit: false,
            fields: None,
        }
    }

    /// The collations of a row with these fields.
    pub fn of_row(fields: impl IntoIterator<Item = Derivation>) -> Derivation {
        let fields: Vec<_> = fields
            .into_iter()
            .map(|field| field.to_implicit())
            .collect();
        let has_others = !fields.iter().all(Derivation::is_default);
        Derivation {
            fields: has_others.then(|| fields.into()),
            ..Derivation::default()
        }
    }

    /// The collation of a row's field; the default if none is recorded.
    pub fn field(&self, position: usize) -> Derivation {
        let field = self.fields.as_ref().and_then(|fields| fields.get(position));
        field.cloned().unwrap_or_default()
    }

    /// What a reference to a column or a field with these values has.
    pub fn to_implicit(&self) -> Derivation {
        Derivation {
            is_explicit: false,
            ..self.clone()
        }
    }

    /// Whether this is the implicit default collation, also for all fields.
    pub fn is_default(&self) -> bool {
        *self == Derivation::default()
    }

    /// The collation of a column with these values; `None` for the default.
    pub fn of_column(&self) -> Option<Collation> {
        Some(self.collation).filter(|collation| *collation != Collation::Default)
    }
}

/// WITH name AS \[NOT\] \[MATERIALIZED\] (query).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct CommonTable {
    /// The id by which [`From::Common`] refers to it.
    pub id: CommonTableId,
    /// The name before `AS`.
    pub name: String,
    /// The statement in the parentheses.
    pub query: Query,
    /// Whether the query refers to itself.
    pub recursive: bool,
    /// `MATERIALIZED` or `NOT MATERIALIZED`; `None` if neither was written.
    pub materialized: Option<bool>,
}

/// The number of a CTE, unique within a plan.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Msgpack,
)]
pub struct CommonTableId(pub u32);

/// The part of a query that produces its rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Body {
    /// `SELECT … FROM …`.
    Select(Box<Select>),
    /// Rows of equal length. Their types are those of the query's columns.
    Values(Vec<Vec<Expression>>),
    /// Two queries, combined by `UNION`, `INTERSECT` or `EXCEPT`.
    SetOperation {
        /// How the rows of both sides are combined.
        operator: SetOperator,
        /// `ALL`: duplicates are kept.
        all: bool,
        /// The left operand.
        left: Box<Query>,
        /// The right operand.
        right: Box<Query>,
    },
}

/// The clauses of `SELECT` that come before `ORDER BY`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Select {
    /// Which duplicates are removed.
    pub distinct: Distinct,
    /// One expression for each column of the query, followed by those that only
    /// ORDER BY needs. `SortBy::Column` is an index into all of them.
    pub projection: Vec<Expression>,
    /// Comma-separated items; empty for a SELECT without FROM.
    pub from: Vec<From>,
    /// The condition of `WHERE`.
    pub filter: Option<Expression>,
    /// The keys of `GROUP BY`.
    pub group_by: Vec<Expression>,
    /// Whether the query has GROUP BY, HAVING or an aggregate, and so returns
    /// one row per group.
    pub grouped: bool,
    /// The condition of `HAVING`.
    pub having: Option<Expression>,
}

/// The `DISTINCT` clause of a `SELECT`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Distinct {
    /// All rows are kept.
    No,
    /// `DISTINCT`: equal rows appear once.
    Rows,
    /// `DISTINCT ON (…)`: the first row for each key is kept.
    On(Vec<Expression>),
}

/// One item of a `FROM` clause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum From {
    /// A stored or system relation. Column numbers are positions in the table's
    /// row.
    Table {
        /// The id by which column references name this item.
        relation: RelationId,
        /// The definition of the relation.
        #[serde(with = "table_id")]
        table: Arc<Table>,
        /// The name that the item has in the query.
        alias: String,
    },
    /// A CTE of this or an outer query.
    Common {
        /// The id by which column references name this item.
        relation: RelationId,
        /// The common table expression that is read.
        common: CommonTableId,
        /// The name that the item has in the query.
        alias: String,
    },
    /// `(query) AS alias`.
    Subquery {
        /// The id by which column references name this item.
        relation: RelationId,
        /// The subquery in the parentheses.
        query: Box<Query>,
        /// The name that the item has in the query.
        alias: String,
        /// `LATERAL`: the item may refer to the items before it.
        lateral: bool,
    },
    /// A function in FROM, such as generate_series. `columns` describes its
    /// result.
    Function {
        /// The id by which column references name this item.
        relation: RelationId,
        /// The call that produces the rows.
        call: Expression,
        /// The other function calls of ROWS FROM, whose rows are combined side
        /// by side.
        more: Vec<Expression>,
        /// The name that the item has in the query.
        alias: String,
        /// The names and types of the result.
        columns: Vec<OutputColumn>,
        /// `WITH ORDINALITY`: a last column numbers the rows from 1.
        ordinality: bool,
        /// `LATERAL`: the item may refer to the items before it.
        lateral: bool,
    },
    /// `left JOIN right`.
    Join {
        /// Which unmatched rows are kept.
        kind: JoinKind,
        /// The left operand.
        left: Box<From>,
        /// The right operand.
        right: Box<From>,
        /// The join condition; `None` if all pairs of rows match.
        on: Option<Expression>,
    },
}

/// One key of `ORDER BY`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SortKey {
    /// The value by which rows are sorted.
    pub by: SortBy,
    /// `DESC`: the largest value comes first.
    pub descending: bool,
    /// Whether NULLs sort before all values.
    pub nulls_first: bool,
}

/// What a [`SortKey`] compares.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum SortBy {
    /// A position in the projection.
    Column(usize),
    /// An expression that is evaluated for each row.
    Expression(Expression),
}

/// `FOR UPDATE`, or a weaker locking clause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct RowLock {
    /// The lock mode.
    pub strength: LockStrength,
    /// The relations of FROM whose rows are locked.
    pub relations: Vec<RelationId>,
    /// What happens if a row is locked already.
    pub wait: LockWait,
}

impl Query {
    /// The expressions of `ORDER BY`. The result columns of a set operation or of `VALUES` have none.
    pub fn sort_expressions(&self) -> impl Iterator<Item = &Expression> {
        let keys = self.order_by.iter();
        keys.filter_map(|key| match (&key.by, &self.body) {
            (SortBy::Expression(by), _) => Some(by),
            (SortBy::Column(at), Body::Select(select)) => select.projection.get(*at),
            (SortBy::Column(_), _) => None,
        })
    }

    /// The query's select list, if it has no other clause.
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

/// Writes a table as its id, and reads it as a table that has nothing but this id.
mod table_id {
    use std::sync::Arc;

    use pyql_catalog::schema::{Namespace, PrimaryKey, Table};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(table: &Arc<Table>, to: S) -> Result<S::Ok, S::Error> {
        table.id.serialize(to)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Arc<Table>, D::Error> {
        Ok(Arc::new(Table {
            id: Deserialize::deserialize(from)?,
            namespace: Namespace::Public,
            name: String::new(),
            columns: Vec::new(),
            next_column: 0,
            key: PrimaryKey::None,
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        }))
    }
}
