//! Renders GROUP BY as one aggregate, `pyql_group`, that keeps the groups in a hash table.
//!
//! SQLite itself sorts all rows to group them, which takes several times as long. But its sort
//! can use the disk, so a query with too many groups starts again in that form. Therefore only
//! those SELECTs are hashed that are complete before the first row is returned.

use std::borrow::Cow;

use pyql_base::error::{Error, Result};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{FunctionBody, Intrinsic};
use pyql_expression::query::{Body, From, Query, Select, SortBy};
use pyql_expression::visit;
use pyql_optimizer::has_effects;
use pyql_optimizer::join::stored_column;
use pyql_optimizer::native::aggregate_class;
use pyql_optimizer::plan::{Access, JoinPlan};

use super::aggregate::counted;
use super::compute::call;
use super::expression::is_column;
use super::from::rows_call;
use super::{FunctionSource, GroupedAggregate, HashGrouping, Renderer, Schedule, walk};

/// The maximum number of expression nodes in a SELECT with hash aggregation. SQLite limits the
/// arguments of a call.
const PARTS_MAX: usize = 400;

impl Renderer<'_> {
    /// Rewrites a query so that each hash aggregation is a subquery of its own.
    pub(super) fn with_hashed_groups<'q>(&mut self, query: &'q Query) -> Cow<'q, Query> {
        if !has_groups(query, self.schedule) || has_effects(query) {
            return Cow::Borrowed(query);
        }
        let mut query = query.clone();
        self.mark_groups(&mut query);
        Cow::Owned(query)
    }

    /// Like [`Renderer::with_hashed_groups`], for a query inside another. These are rewritten only
    /// in a query with plans.
    pub(super) fn with_inner_groups<'q>(&mut self, query: &'q Query) -> Cow<'q, Query> {
        match self.schedule {
            Schedule::First => self.with_hashed_groups(query),
            Schedule::Shared | Schedule::Later => Cow::Borrowed(query),
        }
    }

    fn mark_groups(&mut self, query: &mut Query) {
        let Body::Select(select) = &mut query.body else {
            return;
        };
        if passes_all_rows(select)
            && let [
                From::Subquery {
                    relation, query, ..
                },
            ] = &mut select.from[..]
            && !self.hashed.contains(relation)
        {
            self.mark_groups(query);
        }
        if let Body::Select(select) = &query.body
            && may_be_hashed(select, self.schedule)
            && is_worth_hashing(query, select, self.plan_of(select).map(|planned| planned.0))
        {
            let (split, groups) = self.split_groups(query, select);
            // A single group needs no hash table, unless threads have to merge theirs.
            if !select.group_by.is_empty() || self.is_divided(&split) {
                self.hashed.insert(groups);
                *query = split;
            }
        }
    }

    fn is_divided(&self, split: &Query) -> bool {
        matches!(&split.body, Body::Select(select)
            if matches!(&select.from[..], [From::Subquery { query, .. }] if self.divided_table(query).is_some()))
    }

    /// Renders a subquery of [`Renderer::with_hashed_groups`].
    pub(super) fn hashed_rows(&mut self, query: &Query) -> Result<String> {
        let Body::Select(select) = &query.body else {
            return Err(Error::internal("only a SELECT has groups"));
        };
        let divided = self.divided_table(query);
        let schedule = divided
            .as_ref()
            .map_or(Schedule::First, |_| Schedule::Shared);
        let (from, filter) = self.at(schedule, |renderer| renderer.source_rows(select))?;
        let mut carried: Vec<&Expression> = select.group_by.iter().collect();
        let is_other = |expression: &&Expression| {
            !walk::is_aggregate(expression) && !select.group_by.contains(expression)
        };
        carried.extend(select.projection.iter().filter(is_other));
        let arguments = carried.iter().map(|expression| self.expression(expression));
        let mut arguments = arguments.collect::<Result<Vec<_>>>()?;
        let mut aggregates = Vec::new();
        let mut columns = Vec::new();
        for (position, column) in select.projection.iter().enumerate() {
            let ExpressionKind::Aggregate(aggregate) = &column.kind else {
                let at = carried.iter().take_while(|other| **other != column).count();
                columns.push(format!("c{at} AS c{position}"));
                continue;
            };
            let result = format!("c{}", carried.len() + aggregates.len());
            let result = counted(aggregate.function, result);
            columns.push(format!("{result} AS c{position}"));
            let filter = aggregate
                .filter
                .as_ref()
                .map(|filter| self.expression(filter));
            let filter = filter.transpose()?;
            let has_filter = filter.is_some();
            arguments.extend(filter.clone());
            aggregates.push(GroupedAggregate {
                aggregate: self.add_aggregate(aggregate, &column.ty),
                has_filter,
                first_argument: 1 + arguments.len(),
            });
            for argument in &aggregate.arguments {
                let sql = self.expression(argument)?;
                arguments.push(match &filter {
                    Some(filter) if !is_column(argument) => {
                        format!("CASE WHEN {filter} THEN {sql} END")
                    }
                    _ => sql,
                });
            }
        }
        let width = carried.len() + aggregates.len();
        let number = self.source(FunctionSource::Groups(HashGrouping {
            keys: select.group_by.len(),
            carried: carried
                .iter()
                .map(|expression| expression.ty.clone())
                .collect(),
            aggregates,
        }));
        let grouped = call("pyql_group", number, &arguments);
        let grouped = match divided {
            Some(divided) => self.in_ranges(&divided, &from, &filter, |rows| {
                format!("SELECT {grouped} {rows}")
            })?,
            None => format!("SELECT {grouped}{from}{filter}"),
        };
        let rows = rows_call(number, &[format!("({grouped})")], width)?;
        // The groups can be read only once. OFFSET makes SQLite store them if they are joined.
        Ok(format!(
            "(SELECT {} FROM {rows} LIMIT -1 OFFSET 0)",
            columns.join(", ")
        ))
    }
}

fn has_groups(query: &Query, schedule: Schedule) -> bool {
    let Body::Select(select) = &query.body else {
        return false;
    };
    may_be_hashed(select, schedule)
        || matches!(&select.from[..], [From::Subquery { query, .. }] if has_groups(query, schedule))
}

fn may_be_hashed(select: &Select, schedule: Schedule) -> bool {
    !select.group_by.is_empty()
        || select.grouped && schedule == Schedule::First && !only_counts(select)
}

/// Whether the SELECT only counts all rows of a table, which SQLite does without reading them.
fn only_counts(select: &Select) -> bool {
    let reads_rows = |part: &Expression| matches!(&part.kind, ExpressionKind::Aggregate(aggregate) if !aggregate.arguments.is_empty() || aggregate.filter.is_some());
    matches!(select.from[..], [From::Table { .. }])
        && select.filter.is_none()
        && !select
            .projection
            .iter()
            .any(|expression| walk::any(expression, &reads_rows))
}

/// Whether a SELECT reads its FROM once, and has no condition that SQLite could move into it.
fn passes_all_rows(select: &Select) -> bool {
    let has_set_call = |expression: &Expression| walk::any(expression, &Expression::is_set_call);
    select.filter.is_none() && !select.projection.iter().any(has_set_call)
}

fn is_worth_hashing(query: &Query, select: &Select, plan: Option<&JoinPlan>) -> bool {
    let mut parts = 0;
    let mut is_possible = select.group_by.iter().all(|key| aggregate_class(&key.ty));
    visit::own_expressions(query, &mut |expression| {
        parts += visit::size(expression);
        is_possible &= !walk::any(expression, &Expression::is_set_call);
        is_possible &= !visit::part_within(expression, &mut needs_all_rows);
    });
    let has_order = |key| match plan {
        Some(plan) => {
            plan.presorted > 0 || select.group_by.len() == 1 && leads_outer_loop(key, plan)
        }
        None => is_read_in_order(key, query, select),
    };
    is_possible && parts <= PARTS_MAX && !select.group_by.iter().any(has_order)
}

/// Whether the expression is an aggregate that sorts its rows or contains a subquery.
fn needs_all_rows(part: &Expression) -> bool {
    let ExpressionKind::Aggregate(aggregate) = &part.kind else {
        return false;
    };
    !matches!(aggregate.function.body, FunctionBody::Aggregate(_))
        || !aggregate.order_by.is_empty()
        || aggregate.distinct && !aggregate.function.is(Intrinsic::Count)
        || walk::any(part, &|inner| visit::subquery(inner).is_some())
}

/// Whether a key is the first column of the B-tree that a plan reads first.
fn leads_outer_loop(key: &Expression, plan: &JoinPlan) -> bool {
    let first = &plan.steps[0];
    matches!((&key.kind, &first.access), (ExpressionKind::Column { relation, column }, Access::Scan(tree) | Access::Index(tree))
        if *relation == first.relation && tree.columns.first() == Some(column))
}

/// Whether SQLite finds the rows sorted by this key. With an index that is worth a search for each
/// row only if LIMIT ends the query early.
fn is_read_in_order(key: &Expression, query: &Query, select: &Select) -> bool {
    let Some((table, column)) = stored_column(key, &select.from) else {
        return false;
    };
    let mut sorted = query.order_by.iter().filter_map(|key| match &key.by {
        SortBy::Column(position) => select.projection.get(*position),
        SortBy::Expression(by) => Some(by),
    });
    let ends_early = query.limit.is_some() && sorted.all(|key| select.group_by.contains(key));
    table.key_positions().first() == Some(&column) || ends_early && table.leads_index(column)
}
