//! Walks over the clauses of a [simplified](crate::simplify) query.

use std::collections::{BTreeSet, HashMap};
use std::slice::from_ref;

use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, CommonTableId, From, Query, RelationId, Select, SortBy};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::Value;
use sqlparser::ast;

use crate::derived::{self, Derived};
use crate::{Clause, Clauses, Dialect, Result, SortTerm, refuse, tree};

/// The maximum nesting of expressions and queries. MySQL's stack is small.
pub(crate) const DEPTH_MAX: usize = 60;

/// The state of the walk over one statement. `T` is the dialect's term.
pub struct Walk<T> {
    /// The SELECT that is being translated.
    pub level: Level,
    /// The relations that an outer join may fill with NULLs.
    pub optional: BTreeSet<RelationId>,
    /// The number of queries and expressions around the current one, as [`nested`] counts them.
    pub depth: usize,
    /// Whether the statement has more than one SELECT.
    pub has_subquery: bool,
    /// Whether the statement has a recursive query.
    pub has_recursion: bool,
    /// All common tables, which precede the statement wherever the plan has them.
    pub(crate) with: Vec<ast::Cte>,
    pub(crate) commons: HashMap<CommonTableId, Derived<T>>,
}

/// What is known of one SELECT.
#[derive(Default)]
pub struct Level {
    /// The items of its FROM clause.
    pub relations: BTreeSet<RelationId>,
    /// Whether it is a subquery in an expression.
    pub is_in_expression: bool,
    /// Whether its result is the same for any order of the rows in FROM.
    pub(crate) ignores_order: bool,
    /// Whether its result shows that order, although the engine sorts the rows into groups or a window.
    pub(crate) shuffles_input: bool,
}

impl<T> Default for Walk<T> {
    fn default() -> Walk<T> {
        Walk {
            level: Level::default(),
            optional: BTreeSet::new(),
            depth: 0,
            has_subquery: false,
            has_recursion: false,
            with: Vec::new(),
            commons: HashMap::new(),
        }
    }
}

/// Translates a part that is one level deeper.
pub fn nested<D: Dialect, T>(dialect: &mut D, part: impl FnOnce(&mut D) -> Result<T>) -> Result<T> {
    if dialect.walk().depth == DEPTH_MAX {
        return refuse("deep nesting");
    }
    dialect.walk().depth += 1;
    let translated = part(dialect);
    dialect.walk().depth -= 1;
    translated
}

/// The SELECT of a query, and the expressions of the query's columns.
pub fn select_of(query: &Query) -> Result<(&Select, &[Expression])> {
    match &query.body {
        _ if !query.locks.is_empty() => refuse("a locking clause"),
        Body::Select(select) => match select.projection.get(..query.columns.len()) {
            Some(columns) => Ok((select, columns)),
            None => refuse("a select list of this form"),
        },
        Body::Values(_) | Body::SetOperation { .. } => refuse("a set operation of this form"),
    }
}

/// Whether all rows form one group.
pub fn is_one_group(select: &Select) -> bool {
    select.grouped && select.group_by.is_empty()
}

/// Whether all rows form one group, which an engine could not tell from these columns.
pub fn lacks_aggregate(select: &Select, columns: &[Expression]) -> bool {
    is_one_group(select) && !columns.iter().any(visit::contains_aggregate)
}

/// Translates the clauses of the outermost query, and makes it the current [`Level`].
pub fn outermost<D: Dialect>(dialect: &mut D, query: &Query) -> Result<Clauses> {
    clauses(dialect, query, Level::default())
}

/// Translates a subquery in an expression, and its columns by `column`. `is_set` says that the
/// order of its rows does not matter.
pub fn subquery<D: Dialect>(
    dialect: &mut D,
    query: &Query,
    is_set: bool,
    column: impl FnMut(&mut D, &Expression, &Select) -> Result<D::Term>,
) -> Result<(Clauses, Vec<D::Term>)> {
    let level = Level {
        is_in_expression: true,
        ignores_order: is_set,
        ..Level::default()
    };
    let (mut clauses, columns) = inner(dialect, query, level, column)?;
    if is_set && !clauses.is_limited() {
        clauses.order.clear();
    }
    Ok((clauses, columns))
}

/// Translates the subquery of EXISTS, with its parentheses.
pub fn exists<D: Dialect>(dialect: &mut D, query: &Query) -> Result {
    let (select, _) = select_of(query)?;
    // The select list is left out below, but such a call decides how many rows there are.
    let returns_set = |value: &Expression| visit::any(value, &mut |part| part.is_set_call());
    if select.projection.iter().any(returns_set) {
        return refuse("a function in EXISTS that returns a set");
    }
    let mut list = Vec::new();
    let level = Level {
        is_in_expression: true,
        ignores_order: true,
        ..Level::default()
    };
    let mut clauses = if is_one_group(select) {
        let column = |dialect: &mut D, value: &Expression, select: &Select| {
            let term = dialect.derived_column(value, Some(select))?;
            list.push(D::selected(&term).0.to_owned());
            Ok(term)
        };
        inner(dialect, query, level, column)?.0
    } else {
        at_own_level(dialect, |dialect| clauses(dialect, query, level))?
    };
    // MySQL replaces the limit by its own.
    if clauses.limit.take() == Some(0) || clauses.offset > 0 {
        return refuse("LIMIT or OFFSET in EXISTS");
    }
    clauses.order.clear();
    Ok(clauses.subquery(dialect, &list))
}

/// Translates a SELECT inside another. `level` has what its place says about it.
pub(crate) fn inner<D: Dialect>(
    dialect: &mut D,
    query: &Query,
    level: Level,
    mut column: impl FnMut(&mut D, &Expression, &Select) -> Result<D::Term>,
) -> Result<(Clauses, Vec<D::Term>)> {
    let (select, columns) = select_of(query)?;
    if lacks_aggregate(select, columns) {
        return refuse("a subquery with one group that selects no aggregate");
    }
    at_own_level(dialect, |dialect| {
        let clauses = clauses(dialect, query, level)?;
        let columns = columns.iter().map(|value| column(dialect, value, select));
        Ok((clauses, columns.collect::<Result<_>>()?))
    })
}

pub(crate) fn at_own_level<D: Dialect, T>(
    dialect: &mut D,
    part: impl FnOnce(&mut D) -> Result<T>,
) -> Result<T> {
    dialect.walk().has_subquery = true;
    let outer = std::mem::take(&mut dialect.walk().level);
    let translated = nested(dialect, part);
    dialect.walk().level = outer;
    translated
}

fn clauses<D: Dialect>(dialect: &mut D, query: &Query, mut level: Level) -> Result<Clauses> {
    let (select, _) = select_of(query)?;
    derived::define_commons(dialect, query)?;
    let mut clauses = Clauses {
        limit: row_count(dialect, query.limit.as_ref())?,
        offset: row_count(dialect, query.offset.as_ref())?.unwrap_or(0),
        is_row_by_row: !select.grouped && !visit::has_window(query),
        ..Clauses::default()
    };
    let is_unordered = level.ignores_order && !clauses.is_limited();
    let shows_order = has_ordered_input(query);
    level.ignores_order =
        (is_unordered || select.grouped || !query.order_by.is_empty()) && !shows_order;
    level.shuffles_input = shows_order && (!select.group_by.is_empty() || visit::has_window(query));
    level.relations = visit::relations_of(&select.from);
    dialect.walk().level = level;

    for from in &select.from {
        clauses.from.push(item(dialect, from)?);
    }
    if select.from.is_empty() {
        let name = dialect.no_table(select)?;
        let table = name.map(|name| alone(tree::table(name, None)));
        clauses.from.extend(table);
    }
    if let Some(filter) = &select.filter {
        clauses.filter = Some(dialect.condition(filter, Clause::Filter)?);
    }
    clauses.groups = group_keys(dialect, &select.group_by)?;
    if clauses.groups.is_empty() && !select.group_by.is_empty() {
        return refuse("a constant in GROUP BY");
    }
    if let Some(having) = &select.having {
        clauses.having = Some(dialect.condition(having, Clause::Having(&select.group_by))?);
    }
    for key in &query.order_by {
        let by = match &key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(position) => select.projection.get(*position),
        };
        let Some(by) = by else {
            return refuse("a sort key outside of the select list");
        };
        let term = sort_key(dialect, by, key.descending, key.nulls_first, Some(select))?;
        clauses.order.extend(term);
    }
    Ok(clauses)
}

/// Whether an aggregate or a window of the query may show the order in which it gets its rows.
fn has_ordered_input(query: &Query) -> bool {
    use Intrinsic::{Avg, BoolAnd, BoolOr, Count, Max, Min, Sum};
    let mut shows_order = |part: &Expression| match &part.kind {
        Kind::Aggregate(call) => {
            let intrinsic = call.function.intrinsic;
            call.order_by.is_empty()
                && !matches!(
                    intrinsic,
                    Some(Count | Sum | Avg | Min | Max | BoolAnd | BoolOr)
                )
        }
        Kind::Window(window) => window.order_by.is_empty(),
        _ => false,
    };
    let mut found = false;
    visit::own_expressions(query, &mut |part| {
        found |= visit::any(part, &mut shows_order)
    });
    found
}

/// Translates keys, without those that are the same for all rows.
pub(crate) fn group_keys<D: Dialect>(dialect: &mut D, keys: &[Expression]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for key in keys {
        if dialect.fixed(key).is_none() {
            let own = &dialect.walk().level.relations;
            let mut is_own = visit::contains_aggregate(key);
            visit::columns(key, &mut |relation, _| is_own |= own.contains(&relation));
            if !is_own {
                return refuse("a key that uses no column of its query");
            }
            all.push(dialect.group_key(key)?);
        }
    }
    Ok(all)
}

/// Translates a sort key; `None` if it is the same for all rows.
pub(crate) fn sort_key<D: Dialect>(
    dialect: &mut D,
    by: &Expression,
    descending: bool,
    nulls_first: bool,
    select: Option<&Select>,
) -> Result<Option<SortTerm>> {
    if dialect.fixed(by).is_some() {
        return Ok(None);
    }
    // An engine may run a subquery several times, and would then draw other numbers.
    let term = if by.is_random() && select.is_some() && dialect.walk().depth == 0 {
        SortTerm {
            is_nullable: false,
            ..SortTerm::new(D::RANDOM.to_owned())
        }
    } else {
        dialect.sort_key(by, select)?
    };
    Ok(Some(SortTerm {
        descending,
        nulls_first,
        ..term
    }))
}

/// The value of a count that must not be negative; `None` for NULL.
pub(crate) fn row_count<D: Dialect>(
    dialect: &D,
    count: Option<&Expression>,
) -> Result<Option<i64>> {
    match count.map(|count| dialect.fixed(count)) {
        None | Some(Some(Value::Null)) => Ok(None),
        Some(Some(Value::Int(count @ 0..))) => Ok(Some(count)),
        _ => refuse("a number of rows of this form"),
    }
}

fn alone(relation: ast::TableFactor) -> ast::TableWithJoins {
    ast::TableWithJoins {
        relation,
        joins: Vec::new(),
    }
}

fn item<D: Dialect>(dialect: &mut D, from: &From) -> Result<ast::TableWithJoins> {
    let alias = |relation: &RelationId| Some(tree::alias(format!("r{}", relation.0), true));
    let (relation, table) = match from {
        From::Table {
            relation, table, ..
        } => {
            let name = dialect.table(*relation, table)?;
            return Ok(alone(tree::table(&name, alias(relation))));
        }
        From::Join {
            kind,
            left,
            right,
            on,
        } => return nested(dialect, |dialect| join(dialect, *kind, [left, right], on)),
        From::Common {
            relation, common, ..
        } => match dialect.walk().commons.get(common) {
            Some(table) => (relation, table.clone()),
            None => return refuse("WITH of this form"),
        },
        From::Subquery {
            relation, query, ..
        } => (relation, derived::subquery(dialect, query)?),
        From::Function { relation, .. } => (relation, derived::function(dialect, from)?),
    };
    if table.has_lost_order && !dialect.walk().level.ignores_order {
        return refuse("ORDER BY without LIMIT in a subquery");
    }
    if table.is_sorted && dialect.walk().level.shuffles_input {
        return refuse("groups or a window that rely on the order of a subquery");
    }
    dialect.define(*relation, table.columns);
    Ok(alone(match table.source {
        derived::Source::Named(name) => tree::table(&name, alias(relation)),
        derived::Source::Query(subquery) => ast::TableFactor::Derived {
            lateral: false,
            subquery,
            alias: alias(relation),
            sample: None,
        },
    }))
}

/// Translates a join. It becomes no right join, since in SQLite a comma before it would bind tighter.
fn join<D: Dialect>(
    dialect: &mut D,
    kind: JoinKind,
    mut sides: [&From; 2],
    on: &Option<Expression>,
) -> Result<ast::TableWithJoins> {
    match kind {
        JoinKind::Full => return refuse("FULL JOIN"),
        JoinKind::Right => sides.reverse(),
        JoinKind::Cross | JoinKind::Inner | JoinKind::Left => {}
    }
    let mut left = item(dialect, sides[0])?;
    let right = item(dialect, sides[1])?;
    let optional = visit::relations_of(from_ref(sides[1]));
    let (operator, clause): (fn(_) -> _, _) = if matches!(kind, JoinKind::Left | JoinKind::Right) {
        dialect.walk().optional.extend(&optional);
        (ast::JoinOperator::Left, Clause::OuterJoin(&optional))
    } else {
        (ast::JoinOperator::Join, Clause::Filter)
    };
    let on = on.as_ref().map(|on| dialect.condition(on, clause));
    let on = tree::leaf(on.transpose()?.as_deref().unwrap_or("1"));
    let relation = if right.joins.is_empty() {
        right.relation
    } else {
        ast::TableFactor::NestedJoin {
            table_with_joins: Box::new(right),
            alias: None,
        }
    };
    left.joins.push(ast::Join {
        relation,
        global: false,
        join_operator: operator(ast::JoinConstraint::On(on)),
    });
    Ok(left)
}
