//! Makes a part of each stored table in the FROM of a SELECT.
//!
//! The part selects the rows that satisfy the table's own terms, and that have the keys which a join
//! or IN takes from rows that are known by then. The rest still evaluates all terms.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId};
use pyql_expression::query_builder::{from_table, of_select, plain, whole_row};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_plan::barrier::{self, cannot_leak};
use pyql_plan::point::comparison;
use pyql_plan::pushdown::{has_limit, terms_of_sides};

use super::keys::{JoinKeys, KeySource};
use super::{Part, Walk};
use crate::rewrite::terms::{
    all_of, drop_unused, has_subquery, named_relations, terms_of, truth, used_columns,
};

/// The relation by which terms name the result of a subquery while they are passed to it.
pub(super) const RESULT: RelationId = RelationId(u32::MAX);

/// How the result of a part becomes rows of a table.
#[derive(PartialEq)]
pub(crate) struct TableRows {
    pub(crate) table: Arc<Table>,
    /// The position in the table of each result column. The other columns are not read.
    pub(crate) positions: Vec<usize>,
    /// Whether the transaction has written to the table. The rest then reads the written rows from
    /// the overlay, so the result must lose the rows with their keys.
    pub(crate) is_written: bool,
    pub(crate) keys: Vec<JoinKeys>,
}

/// An item of FROM that is no join, and terms that its needed rows satisfy.
struct Leaf<'a> {
    item: &'a mut From,
    terms: Vec<Expression>,
}

impl Walk<'_> {
    /// Visits a SELECT, of whose rows only those are needed that satisfy `passed`.
    pub(super) fn cut_tables(&mut self, query: &mut Query, passed: &[Expression]) {
        // These may have the keys for a table, and the others may get theirs from one.
        self.subqueries(query, |inner| !visit::depends_on_outside(inner));
        let used = used_columns(query);
        let outer_sources = self.sources.len();
        if let Body::Select(select) = &mut query.body {
            let terms = [&terms_of(select.filter.as_ref()), passed].concat();
            let mut leaves = Vec::new();
            for item in &mut select.from {
                add_leaves(item, terms.clone(), &mut leaves);
            }
            while !leaves.is_empty() {
                let rank = |at: &usize| self.rank(&leaves[*at]);
                let first = (0..leaves.len()).rev().max_by_key(rank).unwrap_or(0);
                self.cut_leaf(leaves.remove(first), &used);
            }
        }
        self.subqueries(query, visit::depends_on_outside);
        self.sources.truncate(outer_sources);
    }

    /// The leaf with the highest rank comes next, since it is likely to have the fewest rows.
    fn rank(&self, leaf: &Leaf<'_>) -> u8 {
        match &*leaf.item {
            From::Subquery { lateral: true, .. } => 0,
            From::Table {
                relation, table, ..
            } if self.is_stored(table.id) => {
                let own = self.own_terms(leaf, *relation);
                let leads_index = |at: usize| {
                    let mut indexes = table
                        .indexes
                        .iter()
                        .filter_map(|index| index.plain_columns());
                    table.key_positions().first() == Some(&at)
                        || indexes.any(|ids| ids.first() == Some(&table.columns[at].id))
                };
                let may_search = |term: &Expression| {
                    comparison(term, *relation).is_none_or(|(at, ..)| leads_index(at))
                };
                if !self.join_keys(&leaf.terms, *relation).is_empty() {
                    4
                } else if own.iter().any(may_search) {
                    3
                } else {
                    1 + u8::from(!own.is_empty())
                }
            }
            _ => 5,
        }
    }

    fn cut_leaf(&mut self, leaf: Leaf<'_>, used: &BTreeSet<(RelationId, usize)>) {
        let (From::Table { relation, .. }
        | From::Subquery { relation, .. }
        | From::Function { relation, .. }) = *leaf.item
        else {
            return;
        };
        let own = self.own_terms(&leaf, relation);
        let keys = self.join_keys(&leaf.terms, relation);
        let is_used = |at: usize| used.contains(&(relation, at));
        match leaf.item {
            From::Table { table, .. } if self.is_stored(table.id) => {
                let table = table.clone();
                let is_written = self.splitter.overlay.table(table.id).is_some();
                let key = table.key_positions();
                let is_read = |at: &usize| is_used(*at) || is_written && key.contains(at);
                let rows = TableRows {
                    positions: (0..table.columns.len()).filter(is_read).collect(),
                    table,
                    is_written,
                    keys,
                };
                *leaf.item = self.cut_table(rows, relation, own.clone());
            }
            From::Subquery { query, .. } => {
                drop_unused(query, is_used);
                let moved = own
                    .iter()
                    .map(|term| barrier::moved(term, relation, RESULT));
                self.query(query, &moved.collect::<Vec<_>>());
                if !self.is_repeatable(query) {
                    return;
                }
            }
            From::Function { .. } => {
                let from = vec![leaf.item.clone()];
                if !self.is_repeatable(&of_select(plain(Vec::new(), from, None))) {
                    return;
                }
            }
            _ => {}
        }
        self.sources.push(KeySource {
            relation,
            item: leaf.item.clone(),
            terms: own,
        });
    }

    /// Adds the part for a table, and returns the item that takes the table's place.
    fn cut_table(&mut self, rows: TableRows, relation: RelationId, terms: Vec<Expression>) -> From {
        let table = rows.table.clone();
        let row = whole_row(&table, relation);
        let mut projection: Vec<_> = rows.positions.iter().map(|at| row[*at].clone()).collect();
        if projection.is_empty() {
            projection.push(truth(true));
        }
        let from = vec![from_table(&table, relation)];
        let result = self.new_table(table.columns.iter().map(|column| &column.ty));
        let is_written = rows.is_written;
        self.parts.push(Part {
            query: of_select(plain(projection, from, all_of(terms))),
            result: result.id,
            table: Some(rows),
        });
        if !is_written {
            return from_table(&result, relation);
        }
        let [left, right] = [&result, &table].map(|table| {
            let inner = self.new_relation();
            let from = vec![from_table(table, inner)];
            Box::new(of_select(plain(whole_row(table, inner), from, None)))
        });
        let both = Query {
            columns: left.columns.clone(),
            body: Body::SetOperation {
                operator: SetOperator::Union,
                all: true,
                left,
                right,
            },
            ..Query::nothing()
        };
        From::Subquery {
            relation,
            query: Box::new(both),
            alias: table.name.clone(),
            lateral: false,
        }
    }

    /// The terms that name only the leaf's relation, and that a part can evaluate.
    fn own_terms(&self, leaf: &Leaf<'_>, relation: RelationId) -> Vec<Expression> {
        let mut own: Vec<Expression> = Vec::new();
        for term in &leaf.terms {
            if self.only_names(term, relation) && !own.contains(term) {
                own.push(term.clone());
            }
        }
        own
    }

    pub(super) fn only_names(&self, value: &Expression, relation: RelationId) -> bool {
        !has_subquery(value)
            && named_relations(value) == BTreeSet::from([relation])
            && self.splitter.can_send(value)
    }
}

fn add_leaves<'a>(item: &'a mut From, terms: Vec<Expression>, leaves: &mut Vec<Leaf<'a>>) {
    match item {
        From::Join {
            kind,
            left,
            right,
            on,
        } => {
            let given: Vec<_> = terms.iter().collect();
            let sides = terms_of_sides(*kind, on.as_ref(), &given);
            let [of_left, of_right] = sides.map(|side| side.into_iter().cloned().collect());
            add_leaves(left, of_left, leaves);
            add_leaves(right, of_right, leaves);
        }
        _ => leaves.push(Leaf { item, terms }),
    }
}

/// Converts terms on the [`RESULT`] of a query to terms on the rows of its FROM, as far as these
/// decide. The terms of a set operation stay as they are.
pub(super) fn passed_into(query: &Query, terms: &[Expression]) -> Vec<Expression> {
    if terms.is_empty() || has_limit(query) || visit::has_window(query) {
        return Vec::new();
    }
    let allowed = terms
        .iter()
        .filter(|term| query.offset.is_none() || cannot_leak(term));
    let select = match &query.body {
        Body::SetOperation { all: true, .. } => return allowed.cloned().collect(),
        Body::Select(select) if !select.grouped && select.distinct == Distinct::No => select,
        _ => return Vec::new(),
    };
    let converted = allowed.filter_map(|term| {
        let mut term = term.clone();
        let mut is_stored = true;
        visit::each_part_mut(&mut term, &mut |part| {
            if let Kind::Column { column, .. } = part.kind {
                match select.projection.get(column) {
                    Some(inner) if matches!(inner.kind, Kind::Column { .. }) => {
                        *part = inner.clone()
                    }
                    _ => is_stored = false,
                }
            }
        });
        is_stored.then_some(term)
    });
    converted.collect()
}
