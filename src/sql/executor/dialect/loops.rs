//! FROM and WHERE as a list of nested loops, some of which can be moved into a subquery.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_optimizer::terms::{all_of, conjuncts, mentioned};
use pyql_parser::keywords::JoinKind;
use pyql_types::{Type, Value};

use super::volatility::is_join_filter;
use super::walk;

/// The items of a SELECT in their written order, and the terms of WHERE and of its inner joins.
#[derive(Default)]
pub(super) struct Loops {
    pub(super) items: Vec<LoopItem>,
    pub(super) terms: Vec<Expression>,
}

/// A table, function or subquery, or a join that cannot be taken apart.
pub(super) struct LoopItem {
    pub(super) from: From,
    /// The terms of ON, if the item is the nullable side of an outer join.
    pub(super) on: Option<Vec<Expression>>,
}

/// Positions in [`Loops::items`].
pub(super) type Positions = BTreeSet<usize>;

/// Loops that are to become a subquery.
pub(super) struct InnerLoops {
    pub(super) loops: Loops,
    /// The position of the subquery among the remaining items.
    pub(super) position: usize,
    pub(super) on: Option<Vec<Expression>>,
    /// Whether SQLite must not merge the subquery into the query around it.
    pub(super) is_fenced: bool,
}

impl Loops {
    pub(super) fn of(select: &Select) -> Loops {
        let mut loops = Loops::default();
        for item in &select.from {
            loops.add(item, select.from.len() == 1);
        }
        loops
            .terms
            .extend(select.filter.iter().flat_map(conjuncts).cloned());
        loops
    }

    fn add(&mut self, from: &From, is_whole: bool) {
        let From::Join {
            kind,
            left,
            right,
            on,
        } = from
        else {
            return self.push(from, None);
        };
        let terms: Vec<_> = on.iter().flat_map(conjuncts).cloned().collect();
        let (preserved, nullable) = match kind {
            JoinKind::Left => (left, right),
            JoinKind::Right => (right, left),
            JoinKind::Full => return self.push(from, None),
            JoinKind::Cross | JoinKind::Inner => {
                // In WHERE, such a term would also be evaluated for the rows of the other items.
                let own = relations_of(from);
                if !is_whole && terms.iter().any(|term| is_join_filter(term, &own)) {
                    return self.push(from, None);
                }
                self.add(left, false);
                self.add(right, false);
                return self.terms.extend(terms);
            }
        };
        self.add(preserved, false);
        self.push(nullable, Some(terms));
    }

    fn push(&mut self, from: &From, on: Option<Vec<Expression>>) {
        self.items.push(LoopItem {
            from: from.clone(),
            on,
        });
    }

    pub(super) fn relations(&self) -> BTreeSet<RelationId> {
        self.items
            .iter()
            .flat_map(|item| relations_of(&item.from))
            .collect()
    }

    /// The items that define any of the relations.
    pub(super) fn positions_of(&self, relations: &BTreeSet<RelationId>) -> Positions {
        let defines = |at: &usize| !relations_of(&self.items[*at].from).is_disjoint(relations);
        (0..self.items.len()).filter(defines).collect()
    }

    /// The items whose columns a term uses.
    pub(super) fn used_by(&self, term: &Expression) -> Positions {
        self.positions_of(&mentioned(term))
    }

    /// Adds the items that these need for LATERAL or for an outer join.
    pub(super) fn with_required(&self, mut positions: Positions) -> Positions {
        // An item can only need items before it.
        for (position, item) in self.items.iter().enumerate().rev() {
            if !positions.contains(&position) {
                continue;
            }
            let mut named = walk::named_relations(&item.from);
            named.extend(item.on.iter().flatten().flat_map(mentioned));
            positions.extend(self.positions_of(&named));
            if item.on.is_some() && positions.first() == Some(&position) {
                // An outer join needs a left side, even if ON does not mention it.
                positions.insert(0);
            }
        }
        positions
    }

    /// The terms that filter the rows of an item before any outer join adds NULLs.
    pub(super) fn terms_for(&self, position: usize) -> &[Expression] {
        self.items[position].on.as_ref().unwrap_or(&self.terms)
    }

    /// Removes the terms of [`Loops::terms_for`] that use only this item and pass the test.
    pub(super) fn take_own_terms(
        &mut self,
        position: usize,
        test: impl Fn(&From, &Expression) -> bool,
    ) -> Vec<Expression> {
        let all = self.relations();
        let LoopItem { from, on } = &mut self.items[position];
        let own = relations_of(from);
        let terms = on.as_mut().unwrap_or(&mut self.terms);
        let taken = terms.extract_if(.., |term| {
            let used = &mentioned(term) & &all;
            !used.is_empty() && used.is_subset(&own) && test(from, term)
        });
        taken.collect()
    }

    /// Removes an item with its own terms. The subquery takes its place.
    pub(super) fn take_item(&mut self, position: usize, is_fenced: bool) -> InnerLoops {
        let terms = self.take_own_terms(position, |_, _| true);
        let LoopItem { from, on } = self.items.remove(position);
        let items = vec![LoopItem { from, on: None }];
        InnerLoops {
            loops: Loops { items, terms },
            position,
            on,
            is_fenced,
        }
    }

    /// Removes items that need no others, with the terms that use only them. The subquery becomes
    /// the first item.
    pub(super) fn take_group(&mut self, group: &Positions) -> InnerLoops {
        let own = self.relations();
        let (terms, others) = std::mem::take(&mut self.terms)
            .into_iter()
            .partition(|term| self.used_by(term).is_subset(group) && !is_join_filter(term, &own));
        self.terms = others;
        let mut items: Vec<_> = group
            .iter()
            .rev()
            .map(|position| self.items.remove(*position))
            .collect();
        items.reverse();
        InnerLoops {
            loops: Loops { items, terms },
            position: 0,
            on: None,
            is_fenced: true,
        }
    }

    /// Returns the query with these loops as its FROM and WHERE.
    pub(super) fn into_query(self, mut query: Query) -> Query {
        let and = |terms: Vec<Expression>| (!terms.is_empty()).then(|| all_of(terms));
        let mut items = self.items.into_iter();
        let from = items.next().map(|first| {
            items.fold(first.from, |left, item| From::Join {
                kind: if item.on.is_some() {
                    JoinKind::Left
                } else {
                    JoinKind::Cross
                },
                left: Box::new(left),
                right: Box::new(item.from),
                on: item.on.and_then(and),
            })
        });
        if let Body::Select(select) = &mut query.body {
            (select.from, select.filter) = (from.into_iter().collect::<Vec<_>>(), and(self.terms));
        }
        query
    }

    /// Like [`Loops::into_query`], with `inner` as the subquery `relation`. The subquery returns the
    /// columns of its items that the rest of the query uses.
    pub(super) fn around(mut self, inner: InnerLoops, relation: RelationId, query: Query) -> Query {
        let moved = inner.loops.relations();
        let beside = self.relations();
        let is_lateral =
            |loop_item: &LoopItem| !walk::named_relations(&loop_item.from).is_disjoint(&beside);
        // The subquery stays empty until the references to its items have been replaced.
        let from = From::Subquery {
            relation,
            query: Box::new(Query::nothing()),
            alias: String::new(),
            lateral: inner.loops.items.iter().any(is_lateral),
        };
        self.items
            .insert(inner.position, LoopItem { from, on: inner.on });
        let mut query = self.into_query(query);
        let mut columns: Vec<Expression> = Vec::new();
        // A CTE cannot use the items, but may have a copy of them with the same ids.
        let with = std::mem::take(&mut query.with);
        visit::each_expression_mut(&mut query, &mut |part| {
            if matches!(&part.kind, ExpressionKind::Column { relation, .. } if moved.contains(relation))
            {
                let known = columns.iter().position(|column| column == part);
                let column = known.unwrap_or(columns.len());
                columns.extend(known.is_none().then(|| part.clone()));
                part.kind = ExpressionKind::Column { relation, column };
            }
        });
        query.with = with;
        let mut subquery = inner
            .loops
            .into_query(of_select(plain(columns, Vec::new(), None)));
        subquery.offset = inner.is_fenced.then(no_offset);
        if let Body::Select(select) = &mut query.body {
            visit::each_item_mut(&mut select.from[0], &mut |item| {
                if let From::Subquery {
                    relation: found,
                    query,
                    ..
                } = item
                    && *found == relation
                {
                    std::mem::swap(&mut **query, &mut subquery);
                }
            });
        }
        query
    }
}

/// `OFFSET 0`. SQLite never merges a subquery that has it into the query around it, and keeps the
/// order of its rows.
pub(super) fn no_offset() -> Expression {
    Expression::constant(Value::Int(0), Type::Int8)
}

fn relations_of(item: &From) -> BTreeSet<RelationId> {
    let mut found = BTreeSet::new();
    walk::made_relations(item, &mut found);
    found
}
