//! Classifies the volatile calls of a query by whether an application can tell how often they run.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, CommonTable, CommonTableId, From, Query, RelationId};
use pyql_expression::replay::Repetition;
use pyql_expression::visit;
use pyql_optimizer::changes_setting;
use pyql_optimizer::terms::{is_correlated, mentioned};

use super::walk;

/// The maximum number of CTEs in a WITH for [`with_commons_in_readers`], whose work is quadratic.
const MOVED_COMMONS_MAX: usize = 64;

/// Whether a call may return another value each time. The clock stands still within a query.
fn may_vary(part: &Expression) -> bool {
    visit::is_volatile_call(part)
        && !matches!(&part.kind, ExpressionKind::Call { function, .. } if function.is(Intrinsic::Now))
}

/// Whether the number of runs of a call can be observed. Volatile functions that only read are left
/// out, so that `id = currval('s')` or `id = find_user('ann')` can search an index. So are STABLE
/// routines with EXECUTE, for which PostgreSQL promises no number of calls.
pub(super) fn is_observable(part: &Expression) -> bool {
    let ExpressionKind::Call { function, .. } = &part.kind else {
        return false;
    };
    may_vary(part)
        && !function.is(Intrinsic::CurrentValue)
        && !function.is(Intrinsic::CurrentSetting)
        && !matches!(
            function.repetition(),
            Some(Repetition::Harmless | Repetition::StableChanging)
        )
}

/// Whether each evaluation of an expression makes such a call. An uncorrelated subquery does not
/// count, because it runs only once.
fn calls_each_time(expression: &Expression, mut is_call: fn(&Expression) -> bool) -> bool {
    visit::any(expression, &mut |part| {
        is_call(part)
            || visit::subquery(part)
                .is_some_and(|query| visit::any_within(query, &mut is_call) && is_correlated(query))
    })
}

/// Whether a term must be evaluated for each row, and never as the key of an index search.
pub(super) fn is_row_filter(term: &Expression) -> bool {
    calls_each_time(term, is_observable)
}

/// Whether one of the ordered `terms` may read what an earlier term changes for each row, as
/// `currval` does after `nextval`. After `set_config`, even a stable call may.
pub(super) fn reads_earlier_effect(term: &Expression, terms: &[&Expression]) -> bool {
    let mut earlier = terms
        .iter()
        .take_while(|other| !std::ptr::eq(**other, term));
    if calls_each_time(term, may_vary) {
        earlier.any(|other| is_row_filter(other))
    } else {
        !walk::is_fixed(term) && earlier.any(|other| calls_each_time(other, changes_setting))
    }
}

/// Whether a term is volatile and uses none of the relations of its FROM, like `random() < 0.1`.
/// PostgreSQL evaluates such a term for each row of the whole join.
pub(super) fn is_join_filter(term: &Expression, own: &BTreeSet<RelationId>) -> bool {
    calls_each_time(term, may_vary) && mentioned(term).is_disjoint(own)
}

/// Whether a function or subquery in FROM uses one of the relations `beside` it, and makes an
/// observable call.
pub(super) fn is_observable_lateral(item: &From, beside: &BTreeSet<RelationId>) -> bool {
    matches!(item, From::Function { .. } | From::Subquery { .. })
        && item_calls(item, is_observable)
        && !walk::named_relations(item).is_disjoint(beside)
}

/// Whether a FROM item has such a call at any depth.
pub(super) fn item_calls(item: &From, mut is_call: fn(&Expression) -> bool) -> bool {
    let mut found = false;
    visit::from_expressions(item, &mut |part| {
        found = found || visit::part_within(part, &mut is_call);
    });
    found
}

/// Whether an expression has a subquery with a volatile call.
pub(super) fn has_volatile_subquery(expression: &Expression) -> bool {
    walk::any(expression, &|part| {
        visit::subquery(part).is_some_and(|query| visit::any_within(query, &mut may_vary))
    })
}

/// The CTE that is the only FROM item of a query with a LIMIT.
pub(super) fn limited_common(query: &Query) -> Option<CommonTableId> {
    match &query.body {
        Body::Select(select) if query.limit.is_some() => match select.from[..] {
            [From::Common { common, .. }] => Some(common),
            _ => None,
        },
        _ => None,
    }
}

/// Moves each volatile CTE of the outermost query into its only reader, if that is an independent
/// subquery with a LIMIT. Such a subquery runs once, and computes only the rows that it reads.
/// Returns `None` if nothing moves.
pub(super) fn with_commons_in_readers(query: &Query) -> Option<Query> {
    let is_volatile = |common: &CommonTable| visit::any_within(&common.query, &mut is_observable);
    if query.with.len() > MOVED_COMMONS_MAX || !query.with.iter().any(is_volatile) {
        return None;
    }
    let uses = walk::common_uses(query);
    let mut changed = query.clone();
    let mut moved = BTreeSet::new();
    visit::subqueries_mut(&mut changed, &mut |reader| {
        if limited_common(reader).is_none() || is_correlated(reader) {
            return;
        }
        // The CTEs that it reads in turn move with it, or the reader would not be independent.
        let mut needed = visit::outer_commons(reader);
        let mut own: Vec<CommonTable> = Vec::new();
        for common in query.with.iter().rev() {
            if uses.get(&common.id) == Some(&1) && needed.remove(&common.id) {
                needed.extend(visit::outer_commons(&common.query));
                own.insert(0, common.clone());
            }
        }
        if needed.is_empty() && own.iter().any(is_volatile) {
            moved.extend(own.iter().map(|common| common.id));
            own.append(&mut reader.with);
            reader.with = own;
        }
    });
    changed.with.retain(|common| !moved.contains(&common.id));
    (!moved.is_empty()).then_some(changed)
}
