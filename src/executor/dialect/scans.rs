//! Renders the form of a query that scans its tables and joins them through hash tables.
//!
//! SQLite joins by searching a B-tree for each row, which is the best way for few rows. If a
//! query needs most rows of its tables, reading each table once is several times as fast. The
//! largest item of a join is then scanned, and `pyql_hash` collects each other one, in which
//! `_pyql_hashed` finds the matching rows. See `strategy` for when this form is used.

use std::collections::BTreeSet;

use pyql_base::error::{Error, Result};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, CommonTableId, From, Query, RelationId, Select};
use pyql_parser::keywords::JoinKind;
use pyql_types::Type;

use super::compute::call;
use super::expression::aggregate_class;
use super::from::{NARROW_COLUMNS, WIDE_COLUMNS};
use super::joins::{conjuncts, relation_of, relations, sides, with_left_joins};
use super::{ColumnNaming, FunctionSource, Renderer, Schedule, alias, walk};

/// The maximum number of values in the key of a hash table. Further equalities are conditions.
pub(crate) const KEYS_MAX: usize = 8;

/// The maximum number of items in a join, since the time to order them grows quickly.
const ITEMS_MAX: usize = 16;

/// A FROM item that is not a join.
struct ScanItem<'s> {
    from: &'s From,
    relation: RelationId,
    /// The terms of ON, if it is the right side of a LEFT JOIN.
    on: Option<Vec<&'s Expression>>,
}

/// The build side of a hash join.
struct Hashed<'s> {
    item: ScanItem<'s>,
    /// The join keys: pairs of a value of this item and the equal value of the preceding items.
    keys: Vec<[&'s Expression; 2]>,
    /// The conditions that refer only to this item.
    own: Vec<&'s Expression>,
}

struct Join<'s> {
    scanned: &'s From,
    hashed: Vec<Hashed<'s>>,
    /// The remaining terms of WHERE and of inner joins.
    filter: Vec<&'s Expression>,
}

impl Renderer<'_> {
    /// Renders a part of the query that runs no earlier and no less often than `schedule` says.
    pub(super) fn at<T>(&mut self, schedule: Schedule, render: impl FnOnce(&mut Self) -> T) -> T {
        let around = self.schedule;
        self.schedule = around.max(schedule);
        let rendered = render(self);
        self.schedule = around;
        rendered
    }

    /// Renders FROM and WHERE with hash tables. `None` if the SELECT cannot have them.
    pub(super) fn hashed_join(&mut self, select: &Select) -> Result<Option<(String, String)>> {
        if self.schedule != Schedule::First {
            return Ok(None);
        }
        let select = with_left_joins(select);
        let Some(join) = self.plan_join(&select) else {
            return Ok(None);
        };
        let mut from = format!(" FROM {}", self.item(join.scanned, &mut BTreeSet::new())?);
        for hashed in &join.hashed {
            let rows = self.hashed_item(hashed)?;
            from.push_str(&match &hashed.item.on {
                Some(on) => format!(" LEFT JOIN {rows} ON {}", self.conjunction(on)?),
                None => format!(" CROSS JOIN {rows}"),
            });
        }
        Ok(Some((
            from,
            format!(" WHERE {}", self.conjunction(&join.filter)?),
        )))
    }

    /// The item that the outermost loop scans, and the conditions that no hash table decides.
    pub(super) fn scanned_item<'s>(
        &self,
        select: &'s Select,
    ) -> Option<(&'s From, Vec<&'s Expression>)> {
        match &select.from[..] {
            [table @ From::Table { .. }] => Some((table, select.filter.iter().collect())),
            _ => self.plan_join(select).map(|it| (it.scanned, it.filter)),
        }
    }

    fn hashed_item(&mut self, hashed: &Hashed<'_>) -> Result<String> {
        let relation = hashed.item.relation;
        let rows = self.item(hashed.item.from, &mut BTreeSet::new())?;
        let own = self.conjunction(&hashed.own)?;
        let mut stored = Vec::new();
        let mut probes = Vec::new();
        for [key, probe] in &hashed.keys {
            stored.push(self.expression(key)?);
            probes.push(self.expression(probe)?);
        }
        let columns = self
            .hashed_columns
            .get(&relation)
            .cloned()
            .unwrap_or_default();
        for column in &columns {
            stored.push(self.column(relation, *column)?);
        }
        let name = match columns.len() {
            width if width <= NARROW_COLUMNS => "_pyql_hashed",
            width if width <= WIDE_COLUMNS => "_pyql_hashed_wide",
            _ => return Err(Error::unsupported("rows of so many columns")),
        };
        let keys = hashed.keys.iter().map(|[key, _]| key.ty.clone());
        let collect = call(
            "pyql_hash",
            self.source(FunctionSource::Keys(keys.collect())),
            &stored,
        );
        self.relations.insert(relation, ColumnNaming::Hashed);
        let probes = probes.join(", ");
        let alias = alias(relation);
        Ok(format!(
            "{name}((SELECT {collect} FROM {rows} WHERE {own}), {probes}) AS {alias}"
        ))
    }

    /// The position of a column in the rows of a hash table, which has only those that are used.
    pub(super) fn hashed_column(&mut self, relation: RelationId, column: usize) -> usize {
        let columns = self.hashed_columns.entry(relation).or_default();
        columns
            .iter()
            .position(|it| *it == column)
            .unwrap_or_else(|| {
                columns.push(column);
                columns.len() - 1
            })
    }

    fn conjunction(&mut self, terms: &[&Expression]) -> Result<String> {
        if terms.is_empty() {
            return Ok("1".to_owned());
        }
        self.condition(&Expression {
            kind: ExpressionKind::And(terms.iter().copied().cloned().collect()),
            ty: Type::Bool,
        })
    }

    /// Orders the items so that each has an equality with those before it.
    fn plan_join<'s>(&self, select: &'s Select) -> Option<Join<'s>> {
        let mut items = Vec::new();
        let mut filter = Vec::new();
        for from in &select.from {
            flatten(from, &mut items, &mut filter)?;
        }
        if !(2..=ITEMS_MAX).contains(&items.len()) {
            return None;
        }
        filter.extend(select.filter.iter().flat_map(conjuncts));
        let inner = items.iter().enumerate().filter(|(_, it)| it.on.is_none());
        let (largest, _) = inner.rev().max_by_key(|(_, it)| self.rows_of(it.from))?;
        let scanned = items.remove(largest);
        let mut before = BTreeSet::from([scanned.relation]);
        let mut hashed = Vec::new();
        while !items.is_empty() {
            let can_follow = |it: &ScanItem<'_>| can_follow(it, &filter, &before);
            let item = items.remove(items.iter().position(can_follow)?);
            let next = take_terms(item, &mut filter, &before);
            before.insert(next.item.relation);
            hashed.push(next);
        }
        Some(Join {
            scanned: scanned.from,
            hashed,
            filter,
        })
    }

    /// Estimates the number of rows. A grouped query is assumed to return few.
    fn rows_of(&self, from: &From) -> u64 {
        let of_table = |id| self.rows.get(&id).copied().unwrap_or(0);
        match from {
            From::Table { table, .. } => of_table(table.id),
            From::Subquery { query, .. } if !is_grouped(query) && query.limit.is_none() => {
                walk::tables(query)
                    .into_iter()
                    .map(of_table)
                    .max()
                    .unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// When a CTE is evaluated, if it is materialized.
    pub(super) fn schedule_of(&self, common: &CommonTable, outer: &Query) -> Schedule {
        if common.recursive {
            Schedule::Repeated
        } else if has_in_from(outer, common.id) {
            self.schedule
        } else {
            self.schedule.max(Schedule::Once)
        }
    }
}

pub(super) fn is_grouped(query: &Query) -> bool {
    matches!(&query.body, Body::Select(select) if select.grouped)
}

fn has_in_from(query: &Query, id: CommonTableId) -> bool {
    fn has(from: &From, id: CommonTableId) -> bool {
        match from {
            From::Common { common, .. } => *common == id,
            From::Join { left, right, .. } => has(left, id) || has(right, id),
            From::Subquery { query, lateral, .. } => !lateral && has_in_from(query, id),
            From::Table { .. } | From::Function { .. } => false,
        }
    }
    match &query.body {
        Body::Select(select) => select.from.iter().any(|it| has(it, id)),
        Body::SetOperation { left, .. } => has_in_from(left, id),
        Body::Values(_) => false,
    }
}

/// Lists the items of a join. The terms of inner joins mean the same in WHERE.
fn flatten<'s>(
    from: &'s From,
    items: &mut Vec<ScanItem<'s>>,
    filter: &mut Vec<&'s Expression>,
) -> Option<()> {
    let item = |from: &'s From, on| match from {
        From::Function { .. } | From::Subquery { lateral: true, .. } => None,
        _ => relation_of(from).map(|relation| ScanItem { from, relation, on }),
    };
    let From::Join {
        kind,
        left,
        right,
        on,
    } = from
    else {
        items.push(item(from, None)?);
        return Some(());
    };
    flatten(left, items, filter)?;
    let terms = on.iter().flat_map(conjuncts);
    match kind {
        JoinKind::Cross | JoinKind::Inner => {
            flatten(right, items, filter)?;
            filter.extend(terms);
        }
        JoinKind::Left => items.push(item(right, Some(terms.collect()))?),
        JoinKind::Right | JoinKind::Full => return None,
    }
    Some(())
}

fn can_follow(item: &ScanItem<'_>, filter: &[&Expression], before: &BTreeSet<RelationId>) -> bool {
    let is_known = |it: &RelationId| *it == item.relation || before.contains(it);
    let can_decide = |term: &&Expression| relations(term).is_some_and(|it| it.iter().all(is_known));
    let mut terms = item.on.as_deref().unwrap_or(filter).iter();
    item.on.iter().flatten().all(can_decide)
        && terms.any(|it| key(it, item.relation, before).is_some())
}

/// Removes the terms that the hash join evaluates from the item's ON, or else from `filter`.
fn take_terms<'s>(
    mut item: ScanItem<'s>,
    filter: &mut Vec<&'s Expression>,
    before: &BTreeSet<RelationId>,
) -> Hashed<'s> {
    let mut keys = Vec::new();
    let mut own = Vec::new();
    let relation = item.relation;
    item.on.as_mut().unwrap_or(filter).retain(|term| {
        match key(term, relation, before).filter(|_| keys.len() < KEYS_MAX) {
            Some(key) => keys.push(key),
            None if uses_only(term, relation) => own.push(*term),
            None => return true,
        }
        false
    });
    Hashed { item, keys, own }
}

fn uses_only(part: &Expression, relation: RelationId) -> bool {
    relations(part).is_some_and(|it| it.into_iter().eq([relation]))
}

/// The sides of an equality between an item and those before it, in this order.
fn key<'s>(
    term: &'s Expression,
    relation: RelationId,
    before: &BTreeSet<RelationId>,
) -> Option<[&'s Expression; 2]> {
    let [left, right] = sides(term).filter(|[a, b]| hash_alike(&a.ty, &b.ty))?;
    let is_earlier = |it| relations(it).is_some_and(|it| !it.is_empty() && it.is_subset(before));
    let mut orders = [[left, right], [right, left]].into_iter();
    orders.find(|[own, other]| uses_only(own, relation) && is_earlier(other))
}

/// Whether equal values of both types have the same key in a hash table.
fn hash_alike(one: &Type, other: &Type) -> bool {
    let is_text = |it: &Type| matches!(it, Type::Text | Type::Varchar(_));
    one.is_integer() && other.is_integer()
        || is_text(one) && is_text(other)
        || one.same_base(other) && aggregate_class(one)
}
