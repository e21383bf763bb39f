//! Decides which recursive CTEs produce their rows on demand.
//!
//! PostgreSQL computes only as many rows of a CTE as are read, so LIMIT, EXISTS or a
//! cursor can end a recursion. SQLite either stores all rows first, or computes them on demand
//! anew for each reader. The latter is chosen if the table is scanned once, if each reader has a
//! LIMIT, or if the table is *endless*: nothing in its recursive term stops it.
//!
//! Not handled: a recursion whose condition never ends it, if a correlated subquery reads it; a
//! join of two endless tables.

use std::collections::{BTreeSet, HashMap};

use pyql_base::error::Result;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, CommonTableId, From, Query, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_optimizer::terms::conjuncts;
use pyql_parser::keywords::JoinKind;
use pyql_types::Type;

use super::{Renderer, walk};

impl Renderer<'_> {
    /// Whether SQLite is to compute the rows of a CTE of `outer` as they are read.
    pub(super) fn is_on_demand(&self, common: &CommonTable, outer: &Query) -> bool {
        let is_recursive = walk::names_common(&common.query, common.id);
        let uses = self.common_uses.get(&common.id).copied().unwrap_or(0);
        let readers = uses.saturating_sub(usize::from(is_recursive));
        // Each reader would get other values from a volatile function.
        if readers > 1 && visit::is_volatile_query(&common.query) {
            return false;
        }
        let scans = Scans {
            table: common.id,
            with: &outer.with,
            uses: &self.common_uses,
        };
        self.endless.contains(common.id)
            || is_recursive && scans.in_query(outer, readers > 1) == readers
    }

    /// Renders FROM and WHERE with the endless item as the outermost loop. `None` if there is no
    /// such item, or if it needs those before it.
    pub(super) fn endless_join(&mut self, select: &Select) -> Result<Option<(String, String)>> {
        if !select.from.iter().any(|item| self.endless.is_item(item)) {
            return Ok(None);
        }
        let mut items = Vec::new();
        let mut terms: Vec<_> = select.filter.iter().cloned().collect();
        for item in &select.from {
            flatten(item, &mut items, &mut terms);
        }
        let Some(position) = items.iter().position(|item| self.endless.is_item(item)) else {
            return Ok(None);
        };
        let mut before = BTreeSet::new();
        for item in &items[..position] {
            walk::made_relations(item, &mut before);
        }
        if !walk::named_relations(items[position]).is_disjoint(&before) {
            return Ok(None);
        }
        items[..=position].rotate_right(1);
        let mut beside = BTreeSet::new();
        let mut loops = Vec::new();
        for item in items {
            let sql = self.item(item, &mut beside)?;
            let is_nested = !loops.is_empty() && matches!(item, From::Join { .. });
            loops.push(if is_nested { format!("({sql})") } else { sql });
        }
        let filter = self.condition(&Expression {
            kind: ExpressionKind::And(terms),
            ty: Type::Bool,
        })?;
        // SQLite keeps the order of the loops of CROSS JOIN.
        let from = format!(" FROM {}", loops.join(" CROSS JOIN "));
        Ok(Some((from, format!(" WHERE {filter}"))))
    }
}

/// Counts the readers of a CTE that scan it once in a run of their query.
struct Scans<'a> {
    table: CommonTableId,
    /// The tables of the same WITH.
    with: &'a [CommonTable],
    uses: &'a HashMap<CommonTableId, usize>,
}

impl Scans<'_> {
    /// With `needs_limit`, a reader counts only if LIMIT or EXISTS may end it early.
    fn in_query(&self, query: &Query, needs_limit: bool) -> usize {
        let is_limited = query.limit.is_some() && query.order_by.is_empty();
        let needs_limit = needs_limit && !is_limited;
        let select = match &query.body {
            Body::Select(select) => select,
            Body::SetOperation { left, right, .. } => {
                return self.in_query(left, needs_limit) + self.in_query(right, needs_limit);
            }
            Body::Values(_) => return 0,
        };
        let mut count = 0;
        let is_join = matches!(select.from[..], [_, _, ..] | [From::Join { .. }]);
        for item in &select.from {
            count += self.in_item(item, needs_limit || is_join && !is_limited);
        }
        for outermost in select.projection.iter().chain(&select.filter) {
            visit::any(outermost, &mut |part| {
                if let Some(inner) = visit::subquery(part)
                    && !is_correlated(part)
                {
                    count +=
                        self.in_query(inner, !matches!(part.kind, ExpressionKind::Exists { .. }));
                }
                false
            });
        }
        count
    }

    fn in_item(&self, item: &From, needs_limit: bool) -> usize {
        match item {
            From::Common { common, .. } if *common == self.table => usize::from(!needs_limit),
            From::Common { common, .. } if self.uses.get(common) == Some(&1) => {
                let between = self.with.iter().find(|other| other.id == *common);
                between.map_or(0, |other| self.in_query(&other.query, needs_limit))
            }
            From::Subquery {
                query,
                lateral: false,
                ..
            } => self.in_query(query, needs_limit),
            From::Join { left, right, .. } => {
                self.in_item(left, needs_limit) + self.in_item(right, needs_limit)
            }
            _ => 0,
        }
    }
}

/// Whether an expression uses a column of a query around it.
pub(super) fn is_correlated(part: &Expression) -> bool {
    let alone = of_select(plain(vec![part.clone()], Vec::new(), None));
    let own = visit::relations_within(&alone);
    let mut found = false;
    visit::columns(part, &mut |relation, _| found |= !own.contains(&relation));
    found
}

/// Lists the items of inner joins, whose conditions mean the same in WHERE.
fn flatten<'s>(item: &'s From, items: &mut Vec<&'s From>, terms: &mut Vec<Expression>) {
    match item {
        From::Join {
            kind: JoinKind::Cross | JoinKind::Inner,
            left,
            right,
            on,
        } => {
            flatten(left, items, terms);
            flatten(right, items, terms);
            terms.extend(on.iter().flat_map(conjuncts).cloned());
        }
        _ => items.push(item),
    }
}
