//! Shortens the list of keys in GROUP BY.

use std::collections::BTreeSet;
use std::slice::from_ref;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, From, RelationId};
use pyql_expression::visit;

/// Removes the keys that follow from a primary key among them. An engine then need not compare the
/// long texts and documents in `SELECT DISTINCT posts.*`.
pub(super) fn drop_dependent_keys(keys: &mut Vec<Expression>, from: &[From]) {
    let of_key = |key: &Expression| match key.kind {
        Kind::Column { relation, column } => origin(from, relation, column),
        _ => None,
    };
    let origins: Vec<_> = keys.iter().filter_map(of_key).collect();
    let has = |relation, position| {
        let mut all = origins.iter();
        all.any(|origin| origin.relation == relation && origin.position == position)
    };
    let mut identified = BTreeSet::new();
    for Origin {
        relation, table, ..
    } in &origins
    {
        let primary = table.key_positions();
        if !primary.is_empty() && primary.iter().all(|position| has(*relation, *position)) {
            identified.insert(*relation);
        }
    }
    keys.retain(|key| {
        let is_primary = |origin: Origin| origin.table.key_positions().contains(&origin.position);
        let mut is_dependent = !identified.is_empty() && !of_key(key).is_some_and(is_primary);
        visit::columns(key, &mut |relation, column| {
            let origin = origin(from, relation, column);
            is_dependent &= origin.is_some_and(|origin| identified.contains(&origin.relation));
        });
        !is_dependent
    });
}

/// A column of a stored table.
struct Origin<'a> {
    relation: RelationId,
    table: &'a Table,
    position: usize,
}

/// The stored column whose values a column has, also through subqueries.
fn origin(from: &[From], wanted: RelationId, position: usize) -> Option<Origin<'_>> {
    from.iter().find_map(|item| match item {
        From::Table {
            relation, table, ..
        } if *relation == wanted => Some(Origin {
            relation: wanted,
            table,
            position,
        }),
        From::Subquery {
            relation, query, ..
        } if *relation == wanted => {
            let Body::Select(select) = &query.body else {
                return None;
            };
            match select.projection.get(position)?.kind {
                Kind::Column { relation, column } => origin(&select.from, relation, column),
                _ => None,
            }
        }
        From::Join { left, right, .. } => origin(from_ref(left), wanted, position)
            .or_else(|| origin(from_ref(right), wanted, position)),
        _ => None,
    })
}
