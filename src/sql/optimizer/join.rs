//! FROM and WHERE as a list of items whose order is free.

use std::collections::BTreeSet;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::is_evaluable;
use pyql_expression::evaluate::walk::names_column;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{From, RelationId, Select};
use pyql_parser::keywords::JoinKind;

use crate::native::comparison;
use crate::terms::{as_column, conjuncts};

/// The items of a SELECT and the conditions on them.
#[derive(Default)]
pub struct Join<'s> {
    /// The relations that are joined.
    pub items: Vec<JoinItem<'s>>,
    /// The terms of WHERE, and those of inner joins, which mean the same there.
    pub filter: Vec<&'s Expression>,
}

/// A table, a subquery or a CTE in FROM.
pub struct JoinItem<'s> {
    /// The item as it stands in FROM.
    pub from: &'s From,
    /// The id by which expressions refer to the columns of the row.
    pub relation: RelationId,
    /// The terms of ON, if it is the nullable side of an outer join. It must then follow the items
    /// that they mention.
    pub on: Option<Vec<&'s Expression>>,
}

impl<'s> Join<'s> {
    /// Returns `None` for functions, LATERAL, FULL JOIN, and a join on the nullable side of another.
    pub fn of(select: &'s Select) -> Option<Join<'s>> {
        let mut join = Join::default();
        join.filter.extend(select.filter.iter().flat_map(conjuncts));
        select.from.iter().try_for_each(|source| join.add(source))?;
        // PostgreSQL evaluates the cheapest terms first, and queries rely on them to guard the others.
        join.filter
            .sort_by_cached_key(|term| !is_plain_comparison(term));
        Some(join)
    }

    fn add(&mut self, from: &'s From) -> Option<()> {
        let From::Join {
            kind,
            left,
            right,
            on,
        } = from
        else {
            return self.add_item(from, None);
        };
        let terms = on.iter().flat_map(conjuncts);
        let (preserved, nullable) = match kind {
            JoinKind::Cross | JoinKind::Inner => {
                self.add(left)?;
                self.add(right)?;
                self.filter.extend(terms);
                return Some(());
            }
            JoinKind::Left => (left, right),
            JoinKind::Right => (right, left),
            JoinKind::Full => return None,
        };
        self.add(preserved)?;
        self.add_item(nullable, Some(terms.collect()))
    }

    fn add_item(&mut self, from: &'s From, on: Option<Vec<&'s Expression>>) -> Option<()> {
        let relation = relation_of(from)?;
        if !is_independent(from) {
            return None;
        }
        self.items.push(JoinItem { from, relation, on });
        Some(())
    }
}

fn is_plain_comparison(term: &Expression) -> bool {
    let is_plain =
        |operand| as_column(operand).is_some() || is_evaluable(operand) && !names_column(operand);
    term.as_binary_call()
        .is_some_and(|(function, left, right)| {
            comparison(function, &left.ty, &right.ty).is_some() && is_plain(left) && is_plain(right)
        })
}

/// Whether an item is a table, a CTE, or a subquery that cannot refer to the items beside it.
pub fn is_independent(item: &From) -> bool {
    matches!(
        item,
        From::Table { .. } | From::Common { .. } | From::Subquery { lateral: false, .. }
    )
}

/// The items in FROM that are no joins.
pub fn leaves<'s>(from: impl IntoIterator<Item = &'s From>) -> Vec<&'s From> {
    let of_item = |item: &'s From| match item {
        From::Join { left, right, .. } => leaves([&**left, right]),
        _ => vec![item],
    };
    from.into_iter().flat_map(of_item).collect()
}

/// The relation of an item; `None` for a join.
pub fn relation_of(item: &From) -> Option<RelationId> {
    match item {
        From::Table { relation, .. }
        | From::Common { relation, .. }
        | From::Subquery { relation, .. }
        | From::Function { relation, .. } => Some(*relation),
        From::Join { .. } => None,
    }
}

/// The relations whose rows an outer join within these items may replace by NULLs.
pub fn null_extended<'s>(from: impl IntoIterator<Item = &'s From>) -> BTreeSet<RelationId> {
    let mut found = BTreeSet::new();
    for item in from {
        let From::Join {
            kind, left, right, ..
        } = item
        else {
            continue;
        };
        let (extends_left, extends_right) = match kind {
            JoinKind::Cross | JoinKind::Inner => (false, false),
            JoinKind::Left => (false, true),
            JoinKind::Right => (true, false),
            JoinKind::Full => (true, true),
        };
        for (side, is_extended) in [(&**left, extends_left), (&**right, extends_right)] {
            if is_extended {
                found.extend(leaves([side]).into_iter().filter_map(relation_of));
            } else {
                found.extend(null_extended([side]));
            }
        }
    }
    found
}

/// The terms of WHERE and of every ON.
pub fn all_terms(select: &Select) -> Vec<&Expression> {
    fn of_item<'s>(item: &'s From, found: &mut Vec<&'s Expression>) {
        if let From::Join {
            left, right, on, ..
        } = item
        {
            of_item(left, found);
            of_item(right, found);
            found.extend(on.iter().flat_map(conjuncts));
        }
    }
    let mut found = Vec::new();
    select
        .from
        .iter()
        .for_each(|item| of_item(item, &mut found));
    found.extend(select.filter.iter().flat_map(conjuncts));
    found
}

/// The table and the position, if the expression is a column of a table in FROM.
pub fn stored_column<'f>(part: &Expression, from: &'f [From]) -> Option<(&'f Table, usize)> {
    let ExpressionKind::Column { relation, column } = part.kind else {
        return None;
    };
    leaves(from).into_iter().find_map(|item| match item {
        From::Table {
            relation: own,
            table,
            ..
        } if *own == relation => Some((&**table, column)),
        _ => None,
    })
}
