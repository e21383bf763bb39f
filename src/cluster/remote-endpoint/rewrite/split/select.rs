//! Makes one part of the whole FROM of a SELECT, and of as many of its other clauses as possible.

use std::collections::BTreeSet;

use pyql_executor::dialect::tables;
use pyql_expression::collated::{as_call, as_server_key};
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, Distinct, Query, RelationId, Select, SortBy};
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_expression::visit;
use pyql_plan::pushdown::has_limit;
use pyql_types::Type;

use super::{Extent, Part, Splitter, Walk};
use crate::rewrite::terms::{all_of, named_relations, terms_of, truth};

/// A part, and the query that continues with its result. The FROM of that query is still missing.
struct Cut {
    part: Query,
    rest: Query,
}

impl Walk<'_> {
    /// Replaces a SELECT by one that reads the result of a new part. Returns whether it has done so.
    pub(super) fn cut_select(&mut self, query: &mut Query, passed: &[Expression]) -> bool {
        let splitter = self.splitter;
        let Body::Select(select) = &query.body else {
            return false;
        };
        let mut source = of_select(plain(Vec::new(), select.from.clone(), None));
        let has_with = !query.with.is_empty()
            && (query.with.iter()).all(|common| splitter.can_send_query(&common.query));
        if has_with {
            source.with = query.with.clone();
        }
        if tables(&source).is_empty() || !splitter.can_send_query(&source) || has_keys(&source) {
            return false;
        }
        let (mut sent, kept): (Vec<_>, Vec<_>) = terms_of(select.filter.as_ref())
            .into_iter()
            .partition(|term| splitter.can_send(term));
        sent.extend_from_slice(passed);
        let result = self.new_relation();
        let lifter = || Lifter {
            splitter,
            own: visit::relations_of(&select.from),
            result,
            lifted: Vec::new(),
            is_complete: true,
        };
        let whole = (self.extent == Extent::Result && kept.is_empty())
            .then(|| lifter().above_result(query, select, &sent));
        let cut = whole.flatten();
        let Some(Cut { mut part, mut rest }) =
            cut.or_else(|| lifter().above_rows(query, select, sent, kept))
        else {
            return false;
        };
        part.with = source.with;
        // A CTE runs only once.
        let shares_with = (query.with.iter())
            .any(|common| has_with && visit::outer_commons(&rest).contains(&common.id));
        if shares_with || visit::depends_on_outside(&part) {
            return false;
        }
        if !has_with {
            rest.with = std::mem::take(&mut query.with);
        }
        let table = self.new_table(part.columns.iter().map(|column| &column.ty));
        if let Body::Select(select) = &mut rest.body {
            select.from = vec![from_table(&table, result)];
        }
        *query = rest;
        self.parts.push(Part {
            query: part,
            result: table.id,
            table: None,
        });
        true
    }
}

/// Moves the values that need the rows of FROM into the select list of a part.
struct Lifter<'a> {
    splitter: &'a Splitter,
    /// The relations of FROM.
    own: BTreeSet<RelationId>,
    /// The relation by which the rest names the part's result.
    result: RelationId,
    lifted: Vec<Expression>,
    /// Whether the part can return all values that the rest needs.
    is_complete: bool,
}

impl Lifter<'_> {
    /// Leaves only the select list to the rest, which keeps the order of the part's rows.
    fn above_result(mut self, query: &Query, select: &Select, sent: &[Expression]) -> Option<Cut> {
        let splitter = self.splitter;
        let mut shown = select.projection.get(..query.columns.len())?.to_vec();
        let is_sorted = query.sort_expressions().all(|key| {
            splitter.can_send(key)
                || splitter.is_postgres && key.is_random() && !shown.contains(key)
        });
        let mut clauses: Vec<_> = select.group_by.iter().chain(&select.having).collect();
        clauses.extend(query.limit.iter().chain(&query.offset));
        if let Distinct::On(keys) = &select.distinct {
            clauses.extend(keys);
        }
        // PostgreSQL also makes the calls for the rows that OFFSET skips.
        let skips = query.offset.is_some() && has_limit(query);
        let mut needs_all_rows = |part: &Expression| {
            part.is_set_call()
                || skips
                    && matches!(&part.kind, Kind::Call { function, .. } if function.changes_state)
        };
        if !is_sorted
            || !clauses.into_iter().all(|clause| splitter.can_send(clause))
            || select
                .projection
                .iter()
                .any(|item| visit::any(item, &mut needs_all_rows))
        {
            return None;
        }
        for item in &mut shown {
            match select.distinct {
                Distinct::Rows => self.lift(item),
                _ => self.lift_from_result(item, select),
            }
        }
        let part_select = Select {
            filter: all_of(sent.to_vec()),
            ..select.clone()
        };
        let mut part = self.into_part(part_select)?;
        let Body::Select(part_select) = &mut part.body else {
            return None;
        };
        part.order_by = query.order_by.clone();
        for key in &mut part.order_by {
            if let SortBy::Column(at) = &mut key.by {
                *at = position_in(&mut part_select.projection, select.projection.get(*at)?);
            }
        }
        if has_limit(query) {
            (part.limit, part.offset) = (query.limit.clone(), query.offset.clone());
        }
        let mut rest = of_select(plain(shown, Vec::new(), None));
        rest.columns = query.columns.clone();
        Some(Cut { part, rest })
    }

    /// Leaves all clauses to the rest but FROM and the terms `sent`.
    fn above_rows(
        mut self,
        query: &Query,
        select: &Select,
        sent: Vec<Expression>,
        kept: Vec<Expression>,
    ) -> Option<Cut> {
        let rest_select = Select {
            from: Vec::new(),
            filter: all_of(kept),
            ..select.clone()
        };
        let mut rest = Query {
            body: Body::Select(Box::new(rest_select)),
            order_by: query.order_by.clone(),
            columns: query.columns.clone(),
            ..Query::nothing()
        };
        // In a grouped query, a subquery may be computed for each group, and also without any row.
        visit::own_expressions_mut(&mut rest, &mut |expression| {
            self.lift_from_rows(expression, !select.grouped);
        });
        (rest.limit, rest.offset) = (query.limit.clone(), query.offset.clone());
        let part = self.into_part(plain(Vec::new(), select.from.clone(), all_of(sent)))?;
        Some(Cut { part, rest })
    }

    fn into_part(mut self, select: Select) -> Option<Query> {
        if self.lifted.is_empty() {
            self.lifted.push(truth(true));
        }
        self.is_complete.then(|| {
            of_select(Select {
                projection: self.lifted,
                ..select
            })
        })
    }

    fn lift_from_result(&mut self, value: &mut Expression, select: &Select) {
        let is_of_group = matches!(value.kind, Kind::Aggregate(_) | Kind::Window(_))
            || select.group_by.contains(value);
        // `min` of texts returns a key, which must become a text again in the same place.
        let unwraps_key = as_call(value).is_some_and(|(_, key)| is_key(key)) && !is_key(value);
        if is_of_group || unwraps_key && self.splitter.can_send(value) {
            return self.lift(value);
        }
        // A subquery may contain aggregates of this query.
        let is_correlated =
            visit::subquery(value).is_some() && !named_relations(value).is_disjoint(&self.own);
        if select.grouped && is_correlated {
            return self.lift(value);
        }
        if !self.lift_leaf(value, true) {
            walk::each_child(value, &mut |child| self.lift_from_result(child, select));
        }
    }

    fn lift_from_rows(&mut self, value: &mut Expression, lifts_subqueries: bool) {
        if !self.lift_leaf(value, lifts_subqueries) {
            walk::each_child(value, &mut |child| {
                self.lift_from_rows(child, lifts_subqueries)
            });
        }
    }

    /// Lifts a column or a subquery, and returns whether it has. Otherwise it lifts the columns that
    /// a subquery names.
    fn lift_leaf(&mut self, value: &mut Expression, lifts_subqueries: bool) -> bool {
        let is_lifted = match visit::subquery(value) {
            Some(_) => {
                let mut is_bound = |part: &Expression| {
                    matches!(
                        part.kind,
                        Kind::CaseOperand | Kind::Aggregate(_) | Kind::Window(_)
                    )
                };
                lifts_subqueries && !visit::any(value, &mut is_bound) && self.can_return(value)
            }
            None => self.is_own_column(value),
        };
        if is_lifted {
            self.lift(value);
        } else if let Some(query) = visit::subquery_mut(value) {
            visit::each_expression_mut(query, &mut |part| {
                if self.is_own_column(part) {
                    self.lift(part);
                }
            });
        }
        is_lifted
    }

    fn is_own_column(&self, value: &Expression) -> bool {
        matches!(&value.kind, Kind::Column { relation, .. } if self.own.contains(relation))
    }

    fn can_return(&self, value: &Expression) -> bool {
        self.splitter.can_send(value) && !is_key(value)
    }

    fn lift(&mut self, value: &mut Expression) {
        self.is_complete &= self.can_return(value);
        let at = position_in(&mut self.lifted, value);
        *value = Expression::column(self.result, at, value.ty.clone());
    }
}

/// The position of a value in a select list, to which it is added if necessary.
fn position_in(list: &mut Vec<Expression>, value: &Expression) -> usize {
    list.iter()
        .position(|item| item == value)
        .unwrap_or_else(|| {
            list.push(value.clone());
            list.len() - 1
        })
}

/// Whether a value may be a key in the server's order, which is another value there than here.
fn is_key(value: &Expression) -> bool {
    match &value.kind {
        _ if as_call(value).is_some() => as_server_key(value).is_some(),
        _ if value.ty == Type::Bool => false,
        Kind::Aggregate(aggregate) => aggregate.arguments.iter().any(is_key),
        Kind::Window(window) => window.arguments.iter().any(is_key),
        Kind::Scalar(query) | Kind::ArrayQuery(query) => has_keys(query),
        _ => walk::children(value).into_iter().any(is_key),
    }
}

/// Whether a query or one in its WITH or FROM returns such keys.
fn has_keys(query: &Query) -> bool {
    let mut found = match &query.body {
        Body::Select(select) => (select.projection.iter().take(query.columns.len())).any(is_key),
        Body::Values(rows) => rows.iter().flatten().any(is_key),
        Body::SetOperation { .. } => false,
    };
    visit::queries_beside(query, &mut |inner| found |= has_keys(inner));
    found
}
