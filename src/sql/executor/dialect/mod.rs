//! Renders queries as SQL for SQLite with the semantics of PostgreSQL.
//!
//! Operations for which SQLite gives the same result are rendered as such:
//! comparisons, boolean logic, CASE, joins, grouping, set operations and most
//! window functions. Every other expression becomes one call of `pyql_compute`,
//! which evaluates the whole expression with the planner's evaluator and gets
//! the values of its columns as arguments. Other aggregates become `pyql_aggregate_rows`.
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
mod conditions;
mod expression;
pub(crate) mod from;
mod guards;
mod hashed;
mod layers;
mod loops;
mod months;
mod parallel;
mod placement;
mod planned;
mod recursion;
mod select;
mod set;
mod subquery;
mod volatility;
mod walk;
mod window;
mod written;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{scope, spend};
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::function::FunctionRef;
use pyql_expression::query::{CommonTableId, Query, RelationId, copied_queries};
use pyql_expression::visit;
use pyql_expression::visit::any_within;
use pyql_optimizer::changes_setting;
use pyql_optimizer::endless::Endless;
use pyql_optimizer::plan::{Optimized, Plans, TableParts};
use pyql_optimizer::unplanned::{self, Memberships, Setting};
pub use pyql_optimizer::unplanned::{Overlaid, OverlaidTable};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use arithmetic::Arithmetic;

/// The relation whose columns are the arguments of a `pyql_compute` call.
pub const ARGUMENTS: RelationId = RelationId(u32::MAX);

/// The work units charged for each node of a query, per enclosing query: several passes search it
/// for constructs that must be rewritten.
const PART_UNITS: usize = 32;

/// The maximum number of queries that may be copied while one is rendered.
const MAX_COPIES: usize = 100_000;

/// A query as SQL for SQLite, and the data that its function calls refer to.
#[derive(Debug, Default)]
pub struct Rendered {
    /// The statement in SQLite's dialect.
    pub sql: String,
    /// A hash of the SQL text.
    pub identity: u64,
    /// The values of the parameters `?1`, `?2`, ….
    pub bindings: Vec<BoundParameter>,
    /// The types of the result's columns.
    pub columns: Vec<Type>,
    /// The expressions that `pyql_compute` calls refer to by position.
    pub computed: Vec<ComputedExpression>,
    /// The aggregates that this crate computes instead of SQLite.
    pub aggregates: Vec<AggregateCall>,
    /// The row sources that `_pyql_rows` calls refer to by position.
    pub sources: Vec<FunctionSource>,
    /// If the query has hash tables: a form without them, which can use the disk.
    pub sorting: Option<Arc<Rendered>>,
    /// See [`Plans::holds_rows`].
    pub(crate) holds_rows: bool,
    /// Whether the query computes distances between vectors.
    pub(crate) searches_vectors: bool,
    /// Whether any SELECT in the query joins relations.
    pub has_joins: bool,
    /// The counters of its only run, under EXPLAIN ANALYZE.
    pub(crate) measuring: Option<crate::measuring::Measuring>,
}

impl Rendered {
    /// Whether SQLite runs the query without calling our functions, and the
    /// bound values need no calculation except casts.
    pub fn is_native(&self) -> bool {
        self.computed.is_empty()
            && self.aggregates.is_empty()
            && self.sources.is_empty()
            && self.bindings.iter().all(|binding| match binding {
                BoundParameter::Parameter(_) | BoundParameter::Constant(_) => true,
                BoundParameter::Computed(expression) => walk::is_cast_value(expression),
            })
    }
}

/// A value bound to a parameter of the rendered SQL.
#[derive(Debug)]
pub enum BoundParameter {
    /// The statement's parameter with this zero-based index.
    Parameter(usize),
    /// A value that is the same in every execution.
    Constant(Value),
    /// An expression that depends only on parameters and settings. It is
    /// evaluated once, before the query.
    Computed(Expression),
}

/// The expression that a `pyql_compute` call evaluates over the columns of
/// [`ARGUMENTS`].
#[derive(Debug)]
pub struct ComputedExpression {
    /// What is evaluated for each call.
    pub expression: Expression,
    /// The types of the values that SQLite passes as arguments.
    pub leaves: Vec<Type>,
    /// The compiled form of the expression, if it is plain arithmetic.
    pub arithmetic: Option<Arithmetic>,
}

/// The aggregate that a `pyql_aggregate_rows` call evaluates. In the call, the sort keys
/// follow the arguments.
#[derive(Debug)]
pub struct AggregateCall {
    /// What is computed from the rows.
    pub kind: AggregateKind,
    /// The type of each argument.
    pub arguments: Vec<Type>,
    /// The type of the aggregated value.
    pub result: Type,
    /// Whether duplicates count once, as in `sum(DISTINCT x)`.
    pub distinct: bool,
    /// The sort keys of the input, as in `array_agg(x ORDER BY y)`.
    pub order: Vec<AggregateSortKey>,
}

/// What an [`AggregateCall`] computes.
#[derive(Debug)]
pub enum AggregateKind {
    /// A built-in aggregate function, such as `string_agg`.
    Aggregate(FunctionRef),
    /// ARRAY(query): the values of the one argument.
    Array,
    /// LATERAL: an array with one record for each row.
    Records,
}

/// One key of the ORDER BY inside an aggregate call.
#[derive(Clone, Debug)]
pub struct AggregateSortKey {
    /// The type of the key's values.
    pub ty: Type,
    /// Whether larger values come first.
    pub descending: bool,
    /// Whether NULLs come before all other values.
    pub nulls_first: bool,
}

/// What a `pyql_group` call computes. Each group becomes a row of the carried values and the
/// results of the aggregates.
#[derive(Debug)]
pub struct HashGrouping {
    /// The types of the first arguments, which are the same for all rows of a group.
    pub carried: Vec<Type>,
    /// The number of leading `carried` values that form the grouping key.
    pub keys: usize,
    /// What is computed for each group.
    pub aggregates: Vec<GroupedAggregate>,
}

/// One aggregate of a [`HashGrouping`].
#[derive(Debug)]
pub struct GroupedAggregate {
    /// An index into [`Rendered::aggregates`].
    pub aggregate: usize,
    /// The position of the aggregate's first argument in the `pyql_group` call.
    pub first_argument: usize,
    /// Whether the value of the FILTER clause precedes the arguments.
    pub has_filter: bool,
}

/// The source of the rows that a `_pyql_rows` call returns.
#[derive(Debug)]
pub enum FunctionSource {
    /// Functions in one item of FROM, over the columns of [`ARGUMENTS`].
    Calls {
        /// The function calls. `ROWS FROM (…)` can have several.
        calls: Vec<Expression>,
        /// The types of the values that SQLite passes as arguments.
        leaves: Vec<Type>,
        /// Whether a last column numbers the rows (WITH ORDINALITY).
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
    Groups(HashGrouping),
    /// Key ranges between the two arguments, for a parallel scan. Holds the SQL that the helper
    /// threads run.
    Ranges(Arc<str>),
    /// The key types of a `pyql_hash` call. It returns no rows.
    Keys(Vec<Type>),
    /// The rows of a table that the transaction has written: the types of the
    /// columns and the positions of the key.
    Overlay {
        /// The table that the transaction has written to.
        table: TableId,
        /// The type of each column.
        types: Vec<Type>,
        /// The positions of the primary key's columns.
        key: Vec<usize>,
    },
}

/// Renders a query. `overlaid` contains the tables for which the transaction
/// has written rows.
pub fn render(query: &Query, overlaid: &Overlaid) -> Result<Rendered> {
    with_sorting(|hashes| render_with(query, overlaid, None, &TableParts::new(), hashes))
}

/// Like [`render`], with the optimizer's plans.
pub(crate) fn render_optimized(optimized: &Optimized, overlaid: &Overlaid) -> Result<Rendered> {
    with_sorting(|hashes| {
        let form = match optimized.fallback.as_deref() {
            Some(fallback) if !hashes => fallback,
            _ => optimized,
        };
        render_with(
            &form.query,
            overlaid,
            form.plans.as_ref(),
            &form.parts,
            hashes,
        )
    })
}

fn render_with(
    query: &Query,
    overlaid: &Overlaid,
    plans: Option<&Plans>,
    parts: &TableParts,
    hashes: bool,
) -> Result<Rendered> {
    if let Some(ty) = pyql_expression::server::compared_opaque_type(query) {
        ty.refuse_opaque("sorting or grouping in a query that is not pushed down")?;
    }
    let render = |hashed_columns| {
        render_as(
            query,
            overlaid,
            RenderOptions {
                hashes,
                plans,
                parts,
                hashed_columns,
            },
        )
    };
    // A hash table is rendered before the uses of its columns.
    match render(HashMap::new())? {
        (rendered, used) if used.is_empty() => Ok(rendered),
        (_, used) => render(used).map(|rendered| rendered.0),
    }
}

/// Renders a query with hash tables, and if it has any, also without them.
fn with_sorting(render: impl Fn(bool) -> Result<Rendered>) -> Result<Rendered> {
    let mut rendered = render(true)?;
    let is_hashed = |source: &FunctionSource| {
        matches!(source, FunctionSource::Groups(_) | FunctionSource::Keys(_))
    };
    if rendered.sources.iter().any(is_hashed) {
        rendered.sorting = Some(Arc::new(render(false)?));
    }
    Ok(rendered)
}

/// How a query is to be rendered.
struct RenderOptions<'a> {
    /// Whether it may have hash tables. Without plans only the outermost GROUP BY gets one.
    hashes: bool,
    plans: Option<&'a Plans>,
    parts: &'a TableParts,
    hashed_columns: HashedColumns,
}

/// For each item in a hash table, the columns that the query uses.
type HashedColumns = HashMap<RelationId, Vec<usize>>;

/// When a part of a query runs, which decides whether it may have hash tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Schedule {
    /// Once, and before the first row of the result. The query can then start again if its hash
    /// tables grow too large.
    First,
    /// The same, but within a parallel scan, which must be the only hash aggregation of its threads.
    Shared,
    Later,
}

fn render_as(
    query: &Query,
    overlaid: &Overlaid,
    form: RenderOptions<'_>,
) -> Result<(Rendered, HashedColumns)> {
    let moved = volatility::with_commons_in_readers(query);
    let query = moved.as_ref().unwrap_or(query);
    // The optimizer has moved the terms of a query that has plans.
    let pushed = (form.plans.is_none() && guards::has_late_terms(query))
        .then(|| pyql_optimizer::with_terms_in_subqueries(query))
        .flatten();
    let query = pushed.as_ref().unwrap_or(query);
    let is_volatile = visit::is_volatile_query(query);
    let changes_settings = is_volatile && any_within(query, &mut changes_setting);
    let common_uses = walk::common_uses(query);
    let setting = Setting {
        plans: form.plans,
        hashes: form.hashes,
        parts: form.parts,
        overlaid,
        common_uses: &common_uses,
    };
    let (rewritten, marks) = unplanned::rewrite(query, setting)?;
    let mut renderer = Renderer {
        out: Rendered {
            holds_rows: form.plans.is_some_and(|plans| plans.holds_rows),
            ..Rendered::default()
        },
        overlaid,
        relations: HashMap::new(),
        parameters: HashMap::new(),
        side_by_side: HashMap::new(),
        hashed: BTreeSet::new(),
        untyped: marks.untyped,
        sorted: marks.sorted,
        schedule: if form.hashes && form.plans.is_some() {
            Schedule::First
        } else {
            Schedule::Later
        },
        plans: form.plans,
        parts: form.parts,
        hashed_columns: form.hashed_columns,
        made: 0,
        subquery_depth: 0,
        // Settings must not be read before the query has changed them.
        lazy: changes_settings.into(),
        changes_settings,
        is_volatile,
        postpones: guards::depends_on_order(query) && !guards::needs_pushdown(query),
        filtered_once: BTreeSet::new(),
        rescanned: BTreeSet::new(),
        common_uses,
        memberships: marks.memberships,
        endless: marks.endless,
        counted_recursion: None,
        copied_before: copied_queries(),
    };
    let query = &*if form.hashes {
        renderer.with_hashed_groups(&rewritten)
    } else {
        Cow::Borrowed(&*rewritten)
    };
    let sql = renderer.query(query)?;
    renderer.out.identity = xxhash_rust::xxh3::xxh3_64(sql.as_bytes());
    renderer.out.sql = sql;
    renderer.out.columns = query.columns.iter().map(|c| c.ty.clone()).collect();
    scope::check()?;
    Ok((renderer.out, renderer.hashed_columns))
}

/// The tables that a query reads, including those in subqueries.
pub fn tables(query: &Query) -> Vec<TableId> {
    walk::tables(query)
}

/// The definitions of the tables that a query reads, including those in subqueries.
pub fn stored_tables(query: &Query) -> BTreeMap<TableId, Arc<Table>> {
    let mut found = BTreeMap::new();
    walk::each_table(query, &mut |table| {
        drop(found.insert(table.id, table.clone()))
    });
    found
}

struct Renderer<'a> {
    out: Rendered,
    overlaid: &'a Overlaid,
    /// The items of FROM rendered so far. Inner queries may refer to those of
    /// outer ones.
    relations: HashMap<RelationId, ColumnNaming>,
    /// Parameters that are already bound, with their numbers in the SQL text.
    parameters: HashMap<usize, usize>,
    /// Functions moved from a SELECT list into FROM.
    side_by_side: HashMap<RelationId, Vec<Expression>>,
    /// The subqueries whose groups are kept in a hash table.
    hashed: BTreeSet<RelationId>,
    /// The items that are stored for a join and have written rows or computed keys. Their integers need
    /// a declared type, without which SQLite makes no index for a comparison with a stored integer.
    untyped: BTreeSet<RelationId>,
    /// The items whose order their joins keep.
    sorted: BTreeSet<RelationId>,
    schedule: Schedule,
    plans: Option<&'a Plans>,
    parts: &'a TableParts,
    hashed_columns: HashedColumns,
    /// The number of relations that the renderer has added.
    made: u32,
    /// The number of enclosing subqueries in expressions.
    subquery_depth: usize,
    /// The number of enclosing branches that may not be evaluated. Nothing in
    /// them may be computed in advance.
    lazy: usize,
    /// Whether the query calls `set_config`, after which stable functions may return other values.
    changes_settings: bool,
    /// Whether the query calls any volatile function.
    is_volatile: bool,
    /// Whether computed terms are [postponed](conditions).
    postpones: bool,
    /// The joined tables whose volatile terms remember their result for each row.
    filtered_once: BTreeSet<RelationId>,
    /// In a volatile query, the items that SQLite may read again for each row of another item.
    rescanned: BTreeSet<RelationId>,
    /// How often the query refers to each CTE.
    common_uses: HashMap<CommonTableId, usize>,
    memberships: Memberships,
    endless: Endless,
    /// The CTE whose recursive term is the next SELECT, which counts its rows.
    counted_recursion: Option<CommonTableId>,
    /// The value of [`copied_queries`] when rendering began.
    copied_before: usize,
}

/// How the columns of an item of FROM are named.
#[derive(Clone)]
enum ColumnNaming {
    Table(Arc<Table>),
    Derived,
    /// By their order in a list of those that the query uses.
    Hashed,
    /// Those of the written rows in a [search](written) of a written table.
    Written,
    /// Those of its stored or written row.
    Either(Arc<Table>),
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

    fn bind(&mut self, binding: BoundParameter) -> String {
        self.out.bindings.push(binding);
        format!("?{}", self.out.bindings.len())
    }

    fn parameter(&mut self, index: usize) -> String {
        if let Some(position) = self.parameters.get(&index) {
            return format!("?{position}");
        }
        let sql = self.bind(BoundParameter::Parameter(index));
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
    let name = quoted(&table.storage_name());
    if table.namespace.is_system() {
        name
    } else {
        format!("main.{name}")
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
