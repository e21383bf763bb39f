//! Moves conditions, ORDER BY and LIMIT into the operands of a UNION ALL, so that each can use its
//! own indexes.
//!
//! A partitioned table is such a union. A table that the transaction has written becomes one, of its
//! unchanged and its written rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy, SortKey};
use pyql_expression::query_builder::{from_table, of_select, plain, whole_row};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use crate::cost::item::searched_operands;
use crate::entries::{has_entry_tables, set_operation};
use crate::join::{Join, leaves, relation_of};
use crate::plan::{TablePart, TableParts};
use crate::planning::{has_part, only_extreme, sort_keys};
use crate::rewrite::subqueries::only_filters;
use crate::statistics::Statistics;
use crate::terms::{all_of, as_column, boolean, conjuncts, mentioned, relations};
use crate::values::KnownValues;

/// The maximum number of expression nodes that are copied for one query.
const COPIED_PARTS_MAX: usize = 8192;

/// Rewrites a query at all depths. Returns the parts into which written tables were split.
pub(crate) fn distribute(
    query: &mut Query,
    values: &mut KnownValues<'_>,
    statistics: &dyn Statistics,
) -> TableParts {
    let mut rewrite = Distribution {
        values,
        statistics,
        parts: TableParts::new(),
        copies_left: COPIED_PARTS_MAX,
    };
    rewrite.query(query);
    rewrite.parts
}

struct Distribution<'a, 'v> {
    values: &'a mut KnownValues<'v>,
    statistics: &'a dyn Statistics,
    parts: TableParts,
    copies_left: usize,
}

/// What a SELECT needs of the rows of one item.
#[derive(Default)]
struct Wanted {
    terms: Vec<Expression>,
    order: Vec<SortKey>,
    limit: Option<Expression>,
}

impl Distribution<'_, '_> {
    fn query(&mut self, query: &mut Query) {
        visit::subqueries_mut(query, &mut |subquery| self.query(subquery));
        let Body::Select(select) = &query.body else {
            return;
        };
        if let [item] = &select.from[..]
            && let Some(relation) = relation_of(item)
        {
            self.only_item(query, relation);
            return;
        }
        let Some(join) = Join::of(select) else {
            return;
        };
        let inner = join.items.iter().filter(|item| item.on.is_none());
        let inner = inner.filter(|join_item| {
            tables_of(join_item.from)
                .iter()
                .any(|table| has_entry_tables(table))
        });
        let wanted: Vec<_> = inner
            .map(|item| {
                let is_own =
                    |term: &&Expression| relations(term) == Some(BTreeSet::from([item.relation]));
                let terms = join
                    .filter
                    .iter()
                    .copied()
                    .filter(is_own)
                    .cloned()
                    .collect();
                (
                    item.relation,
                    Wanted {
                        terms,
                        ..Wanted::default()
                    },
                )
            })
            .collect();
        for (relation, wanted) in wanted {
            self.narrow(query, relation, &wanted);
        }
    }

    /// Moves all that it can into the only item of a SELECT.
    fn only_item(&mut self, query: &mut Query, relation: RelationId) -> Option<()> {
        let select = select_of(query)?;
        let item = &select.from[0];
        let written = match item {
            From::Table { table, .. } => {
                self.statistics.written_rows(table)?;
                self.statistics.table(table)?;
                Some(table.clone())
            }
            _ if tables_of(item).is_empty() => return None,
            _ => None,
        };
        let terms = select.filter.iter().flat_map(conjuncts).cloned();
        let (terms, kept): (Vec<_>, Vec<_>) = terms.partition(is_movable);
        // The executor has other ways to run a correlated subquery for which there is no index.
        let is_correlated =
            |term: &Expression| mentioned(term).iter().any(|other| *other != relation);
        let mut correlated = terms.iter().filter(|term| is_correlated(term)).peekable();
        if correlated.peek().is_some() && !correlated.any(|term| has_index(term, item)) {
            return None;
        }
        let first_rows = kept.is_empty().then(|| self.first_rows(query, select));
        let mut wanted = first_rows.flatten().unwrap_or_default();
        wanted.terms.splice(..0, terms);
        if wanted.terms.is_empty() && wanted.limit.is_none() {
            return None;
        }
        if let Some(table) = written {
            self.split(query, relation, &table);
        }
        self.narrow(query, relation, &wanted)?;
        if let Body::Select(select) = &mut query.body {
            select.filter = (!kept.is_empty()).then(|| all_of(kept));
        }
        leave_out_unused(query, relation);
        Some(())
    }

    /// The order and the number of the rows that decide the result of a SELECT, if some are enough.
    fn first_rows(&mut self, query: &Query, select: &Select) -> Option<Wanted> {
        let is_plain = select.distinct == Distinct::No
            && select.group_by.is_empty()
            && !has_part(query, |part| part.is_window() || part.is_set_call());
        let mut wanted = Wanted::default();
        let rows = if !is_plain {
            return None;
        } else if select.grouped {
            // An aggregate in a subquery may belong to this SELECT.
            let has_subquery = has_part(query, |part| visit::subquery(part).is_some());
            if has_subquery {
                return None;
            }
            let (extreme, of) = only_extreme(query)?;
            as_column(of)?;
            if of.ty.is_record() || of.ty.is_composite() {
                return None;
            }
            wanted.terms.push(boolean(ExpressionKind::IsNull {
                operand: Box::new(of.clone()),
                negated: true,
            }));
            wanted.order.push(SortKey {
                by: SortBy::Expression(of.clone()),
                descending: extreme == Intrinsic::Max,
                nulls_first: extreme == Intrinsic::Min,
            });
            1
        } else {
            for (key, by) in query.order_by.iter().zip(sort_keys(query, select)) {
                relations(by)
                    .filter(|used| used.iter().copied().eq(relation_of(&select.from[0])))?;
                let by = SortBy::Expression(by.clone());
                wanted.order.push(SortKey { by, ..*key });
            }
            self.values.rows_needed(query)?
        };
        wanted.limit = Some(Expression::constant(Value::Int(rows), Type::Int8));
        Some(wanted)
    }

    /// Replaces the only item of a SELECT, a written table, by the union of its parts.
    fn split(&mut self, query: &mut Query, relation: RelationId, table: &Arc<Table>) {
        let [unchanged, written] = [TablePart::Unchanged, TablePart::Written].map(|part| {
            let own = RelationId::added(AddedBy::Unions, self.parts.len() as u32);
            self.parts.insert(own, part);
            of_select(plain(
                whole_row(table, own),
                vec![from_table(table, own)],
                None,
            ))
        });
        if let Body::Select(select) = &mut query.body {
            select.from = vec![From::Subquery {
                relation,
                query: Box::new(set_operation(SetOperator::Union, unchanged, written)),
                alias: table.name.clone(),
                lateral: false,
            }];
        }
    }

    /// Makes each operand of a union in FROM return only the wanted rows, unless that copies too much.
    fn narrow(&mut self, query: &mut Query, relation: RelationId, wanted: &Wanted) -> Option<()> {
        let is_it = |item: &From| relation_of(item) == Some(relation);
        let item = leaves(&select_of(query)?.from)
            .into_iter()
            .find(|leaf| is_it(leaf))?;
        let keys = wanted.order.iter().filter_map(|key| match &key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        });
        let size: usize = wanted.terms.iter().chain(keys).map(visit::size).sum();
        self.copies_left = self.copies_left.checked_sub(size * tables_of(item).len())?;
        each_operand_mut(query, relation, &mut |operand| {
            narrow_operand(operand, relation, wanted)
        });
        Some(())
    }
}

/// Whether a term means the same in a subquery. An aggregate would be that of an outer query.
fn is_movable(term: &Expression) -> bool {
    relations(term).is_some() && !visit::contains_aggregate(term)
}

pub(crate) fn select_of(query: &Query) -> Option<&Select> {
    match &query.body {
        Body::Select(select) => Some(select),
        _ => None,
    }
}

/// The tables of a subquery in FROM, if that is a UNION ALL whose operands each only filter the rows
/// of one table, and return columns and constants. Otherwise none.
fn tables_of(item: &From) -> Vec<&Arc<Table>> {
    match item {
        From::Subquery {
            query,
            lateral: false,
            ..
        } if select_of(query).is_none() => {
            let operands = operands(query).into_iter();
            let tables = operands.map(|operand| table_of(operand, query));
            tables.collect::<Option<_>>().unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

fn table_of<'q>(operand: &'q Query, union: &Query) -> Option<&'q Arc<Table>> {
    let select = only_filters(operand)?;
    let is_plain = |expression: &Expression| {
        matches!(
            expression.kind,
            ExpressionKind::Column { .. } | ExpressionKind::Constant(_)
        )
    };
    let mut columns = select.projection.iter().zip(&union.columns);
    match &select.from[..] {
        [From::Table { table, .. }]
            if columns
                .all(|(expression, column)| is_plain(expression) && expression.ty == column.ty) =>
        {
            Some(table)
        }
        _ => None,
    }
}

/// The operands of a UNION ALL without more clauses, at all depths. Any other query is its own.
pub(crate) fn operands(query: &Query) -> Vec<&Query> {
    let has_clauses = !query.with.is_empty()
        || !query.order_by.is_empty()
        || query.limit.is_some()
        || query.offset.is_some();
    match &query.body {
        Body::SetOperation {
            operator: SetOperator::Union,
            all: true,
            left,
            right,
        } if !has_clauses => [operands(left), operands(right)].concat(),
        _ => vec![query],
    }
}

/// Calls `visit` with the operands of an item in FROM for which [`tables_of`] finds tables.
fn each_operand_mut(query: &mut Query, of: RelationId, visit: &mut dyn FnMut(&mut Query)) {
    fn each(query: &mut Query, visit: &mut dyn FnMut(&mut Query)) {
        match &mut query.body {
            Body::SetOperation { left, right, .. } => {
                [left, right].into_iter().for_each(|side| each(side, visit))
            }
            _ => visit(query),
        }
    }
    if let Body::Select(select) = &mut query.body {
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| match item {
                From::Subquery {
                    relation, query, ..
                } if *relation == of => each(query, visit),
                _ => {}
            });
        }
    }
}

fn narrow_operand(operand: &mut Query, union: RelationId, wanted: &Wanted) {
    let Body::Select(select) = &mut operand.body else {
        return;
    };
    let restated = |expression: &Expression| {
        let mut expression = expression.clone();
        visit::each_part_mut(&mut expression, &mut |part| match part.kind {
            ExpressionKind::Column { relation, column } if relation == union => {
                part.kind = select.projection[column].kind.clone();
            }
            _ => {}
        });
        expression
    };
    // Its own terms come first, since they may keep the others from failing.
    let mut terms: Vec<_> = select.filter.iter().flat_map(conjuncts).cloned().collect();
    let own = terms.len();
    for term in wanted.terms.iter().map(restated) {
        if !terms[..own].contains(&term) {
            terms.push(term);
        }
    }
    let order = wanted.order.iter().filter_map(|key| match &key.by {
        SortBy::Expression(by) => {
            let by = Some(restated(by)).filter(|key| !mentioned(key).is_empty())?;
            Some(SortKey {
                by: SortBy::Expression(by),
                ..*key
            })
        }
        SortBy::Column(_) => None,
    });
    operand.order_by = order.collect();
    operand.limit = wanted.limit.clone();
    select.filter = (!terms.is_empty()).then(|| all_of(terms));
}

/// Makes the operands return NULL for the columns that the query does not use, so that an index may
/// have all others.
fn leave_out_unused(query: &mut Query, union: RelationId) {
    let mut used = BTreeSet::new();
    visit::own_expressions(query, &mut |expression| {
        visit::columns(expression, &mut |relation, column| {
            used.extend((relation == union).then_some(column))
        });
    });
    each_operand_mut(query, union, &mut |operand| {
        if let Body::Select(select) = &mut operand.body {
            let columns = select.projection.iter_mut().enumerate();
            for (_, column) in columns.filter(|column| !used.contains(&column.0)) {
                column.kind = ExpressionKind::Constant(Value::Null);
            }
        }
    });
}

/// Whether a term searches the first column of a B-tree in a table, or in the first one of a union.
fn has_index(term: &Expression, item: &From) -> bool {
    let columns = searched_operands(term)
        .into_iter()
        .filter_map(|operand| as_column(operand.0));
    let mut own = columns.filter(|column| Some(column.0) == relation_of(item));
    own.any(|(_, position)| match item {
        From::Table { table, .. } => table.leads_index(position),
        From::Subquery { query, .. } => {
            let first = select_of(operands(query)[0]);
            let column = first.and_then(|select| as_column(&select.projection[position]));
            column.is_some_and(|column| tables_of(item)[0].leads_index(column.1))
        }
        _ => false,
    })
}
