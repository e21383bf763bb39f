//! Renders queries as SQL for SQLite with the semantics of PostgreSQL.
//!
//! Operations for which SQLite gives the same result are rendered as such:
//! comparisons, boolean logic, CASE, joins, grouping, set operations and most
//! window functions. Every other expression becomes one call of `pyql_compute`,
//! which evaluates the whole expression with the planner's evaluator and gets
//! the values of its columns as arguments. Other aggregates become `pyql_fold`.
//! Functions in FROM and LATERAL become the table-valued function `_pyql_rows`.
//! These calls contain indexes into the lists of [`Rendered`], so that the SQL
//! text of a query is always the same and can identify prepared statements.
//!
//! Every item of FROM is named `r` and the number of its relation, every result
//! column `c` and its position. COLLATE is written wherever a type has its own
//! order. Inherited collations are not used, because in SQLite an explicit
//! collation also applies outside the nested expression that contains it.
//!
//! Not handled: queries that cannot be rendered are refused with 0A000 before
//! they run.

mod aggregate;
mod arithmetic;
mod compute;
mod exists;
mod expression;
pub(super) mod from;
mod hashed;
mod joins;
mod layers;
mod select;
mod set;
mod subquery;
mod walk;
mod window;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::catalog::schema::Table;
use crate::error::{Error, Result, SqlState};
use crate::limits::{scope, spend};
use crate::plan::expression::{Expression, ExpressionKind};
use crate::plan::function::FunctionRef;
use crate::plan::query::{CommonTableId, Query, RelationId, copied_queries};
use crate::plan::visit;
use crate::plan::visit::any_within;
use crate::types::id::TableId;
use crate::types::{Type, Value};
use arithmetic::Arithmetic;

/// The relation whose columns are the arguments of a `pyql_compute` call.
pub const ARGUMENTS: RelationId = RelationId(u32::MAX);

/// The work that each part of a query counts as, for each query around it:
/// several passes look for what SQLite cannot do as it is written.
const PART_UNITS: usize = 32;

/// The maximum number of queries that may be copied while one is rendered.
const MAX_COPIES: usize = 100_000;

/// The tables for which the transaction has written rows, and whether it has
/// truncated them.
pub type Overlaid = BTreeMap<TableId, bool>;

/// A query as SQL for SQLite, and the data that its function calls refer to.
#[derive(Debug, Default)]
pub struct Rendered {
    pub sql: String,
    /// A hash of the SQL text.
    pub identity: u64,
    /// The values of the parameters `?1`, `?2`, ….
    pub bindings: Vec<Binding>,
    /// The types of the result's columns.
    pub columns: Vec<Type>,
    pub computed: Vec<Computed>,
    pub folds: Vec<Fold>,
    pub sources: Vec<Source>,
    /// If the query keeps groups in a hash table: the form that sorts them instead.
    pub sorting: Option<Arc<Rendered>>,
}

impl Rendered {
    /// Whether SQLite runs the query without calling our functions, and the
    /// bound values need no calculation except casts.
    pub fn is_native(&self) -> bool {
        self.computed.is_empty()
            && self.folds.is_empty()
            && self.sources.is_empty()
            && self.bindings.iter().all(|binding| match binding {
                Binding::Parameter(_) | Binding::Constant(_) => true,
                Binding::Computed(expression) => walk::is_cast_value(expression),
            })
    }
}

/// A value bound to a parameter of the rendered SQL.
#[derive(Debug)]
pub enum Binding {
    Parameter(usize),
    Constant(Value),
    /// An expression that depends only on parameters and settings. It is
    /// evaluated once, before the query.
    Computed(Expression),
}

/// The expression that a `pyql_compute` call evaluates over the columns of
/// [`ARGUMENTS`].
#[derive(Debug)]
pub struct Computed {
    pub expression: Expression,
    pub leaves: Vec<Type>,
    /// The same expression, if it is plain arithmetic.
    pub arithmetic: Option<Arithmetic>,
}

/// The aggregate that a `pyql_fold` call evaluates. In the call, the sort keys
/// follow the arguments.
#[derive(Debug)]
pub struct Fold {
    pub kind: FoldKind,
    pub arguments: Vec<Type>,
    pub result: Type,
    pub distinct: bool,
    pub order: Vec<FoldKey>,
}

#[derive(Debug)]
pub enum FoldKind {
    Aggregate(FunctionRef),
    /// ARRAY(query): the values of the one argument.
    Array,
    /// LATERAL: an array with one record for each row.
    Records,
}

#[derive(Clone, Debug)]
pub struct FoldKey {
    pub ty: Type,
    pub descending: bool,
    pub nulls_first: bool,
}

/// What a `pyql_group` call computes. Each group becomes a row of the carried values and the
/// results of the aggregates.
#[derive(Debug)]
pub struct Grouping {
    /// The types of the first arguments, which are the same for all rows of a group.
    pub carried: Vec<Type>,
    /// How many of these identify a group.
    pub keys: usize,
    pub folds: Vec<GroupedFold>,
}

#[derive(Debug)]
pub struct GroupedFold {
    /// An index into [`Rendered::folds`].
    pub fold: usize,
    /// The position of its arguments in the call.
    pub first_argument: usize,
    /// Whether the value of its FILTER precedes them.
    pub has_filter: bool,
}

/// The source of the rows that a `_pyql_rows` call returns.
#[derive(Debug)]
pub enum Source {
    /// Functions in one item of FROM, over the columns of [`ARGUMENTS`].
    Calls {
        calls: Vec<Expression>,
        leaves: Vec<Type>,
        ordinality: bool,
        /// Whether each call returns one column, which contains a record if the
        /// function has several columns.
        packed: bool,
    },
    /// The elements of the array in the argument. For NULL, one row with NULL.
    Elements(Type),
    /// The records of the array in the argument, with one column for each
    /// field.
    Records(Vec<Type>),
    /// The groups of the `pyql_group` call in the argument.
    Groups(Grouping),
    /// The rows of a table that the transaction has written: the types of the
    /// columns and the positions of the key.
    Overlay {
        table: TableId,
        types: Vec<Type>,
        key: Vec<usize>,
    },
}

/// Renders a query. `overlaid` contains the tables for which the transaction
/// has written rows.
pub fn render(query: &Query, overlaid: &Overlaid) -> Result<Rendered> {
    let mut rendered = render_with(query, overlaid, true)?;
    let is_hashed = |it: &Source| matches!(it, Source::Groups(_));
    if rendered.sources.iter().any(is_hashed) {
        rendered.sorting = Some(Arc::new(render_with(query, overlaid, false)?));
    }
    Ok(rendered)
}

fn render_with(query: &Query, overlaid: &Overlaid, hashes_groups: bool) -> Result<Rendered> {
    let mut renderer = Renderer {
        out: Rendered::default(),
        overlaid,
        relations: HashMap::new(),
        parameters: HashMap::new(),
        side_by_side: HashMap::new(),
        hashed: BTreeSet::new(),
        made: 0,
        // Settings must not be read before the query has changed them.
        lazy: any_within(query, &mut changes_setting).into(),
        common_uses: walk::common_uses(query),
        common_columns: HashMap::new(),
        copied_before: copied_queries(),
    };
    let query = &*match hashes_groups {
        true => renderer.with_hashed_groups(query),
        false => Cow::Borrowed(query),
    };
    let sql = renderer.query(query)?;
    renderer.out.identity = xxhash_rust::xxh3::xxh3_64(sql.as_bytes());
    renderer.out.sql = sql;
    renderer.out.columns = query.columns.iter().map(|c| c.ty.clone()).collect();
    scope::check()?;
    Ok(renderer.out)
}

fn changes_setting(part: &Expression) -> bool {
    matches!(&part.kind, ExpressionKind::Call { function, .. } if function.name == "set_config")
}

/// The tables that a query reads, including those in subqueries.
pub fn tables(query: &Query) -> Vec<TableId> {
    walk::tables(query)
}

struct Renderer<'a> {
    out: Rendered,
    overlaid: &'a Overlaid,
    /// The items of FROM rendered so far. Inner queries may refer to those of
    /// outer ones.
    relations: HashMap<RelationId, Relation>,
    /// Parameters that are already bound, with their numbers in the SQL text.
    parameters: HashMap<usize, usize>,
    /// Functions moved from a SELECT list into FROM.
    side_by_side: HashMap<RelationId, Vec<Expression>>,
    /// The subqueries whose groups are kept in a hash table.
    hashed: BTreeSet<RelationId>,
    /// The number of relations that the renderer has added.
    made: u32,
    /// The number of enclosing branches that may not be evaluated. Nothing in
    /// them may be computed in advance.
    lazy: usize,
    /// How often the query refers to each common table.
    common_uses: HashMap<CommonTableId, usize>,
    /// The columns of the common tables rendered so far.
    common_columns: HashMap<CommonTableId, Vec<ItemColumn>>,
    /// The value of [`copied_queries`] when rendering began.
    copied_before: usize,
}

/// A column of an item of FROM.
#[derive(Clone)]
struct ItemColumn {
    ty: Type,
    /// Whether SQLite can make an index over it.
    stored: bool,
}

/// How the columns of an item of FROM are named.
#[derive(Clone)]
enum Relation {
    Table(Arc<Table>),
    Derived,
}

impl Renderer<'_> {
    /// Counts the work of rendering a query, and fails if it is much larger than
    /// the original one.
    fn check_size(&self, query: &Query) -> Result<()> {
        let mut parts = 0;
        visit::expressions(query, &mut |part| parts += visit::size(part));
        spend(PART_UNITS * (parts + 1))?;
        if copied_queries().wrapping_sub(self.copied_before) > MAX_COPIES {
            let message = "stack depth limit exceeded";
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        Ok(())
    }

    fn bind(&mut self, binding: Binding) -> String {
        self.out.bindings.push(binding);
        format!("?{}", self.out.bindings.len())
    }

    fn parameter(&mut self, index: usize) -> String {
        if let Some(place) = self.parameters.get(&index) {
            return format!("?{place}");
        }
        let sql = self.bind(Binding::Parameter(index));
        self.parameters.insert(index, self.out.bindings.len());
        sql
    }

    /// Renders an expression that may not be evaluated at run time.
    fn lazily<T>(&mut self, render: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.lazy += 1;
        let rendered = render(self);
        self.lazy -= 1;
        rendered
    }
}

/// An identifier in quotes.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The name under which a relation is stored.
pub fn stored_name(table: &Table) -> String {
    let name = quoted(&table.flat_name());
    match table.namespace.is_system() {
        true => name,
        false => format!("main.{name}"),
    }
}

fn alias(relation: RelationId) -> String {
    format!("r{}", relation.0)
}

#[cfg(test)]
mod cases;
#[cfg(test)]
mod nesting;
#[cfg(test)]
mod tests;
