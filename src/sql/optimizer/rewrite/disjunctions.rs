//! Finds the terms that hold whichever arm of an OR is true.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;

use crate::terms::{Comparison, all_of, as_column, boolean, compare, conjuncts, mentioned};
use crate::values::KnownValues;

/// The number of terms of the first arm that are looked for in the others.
const CANDIDATES_MAX: usize = 32;

/// Returns an equivalent of the OR of these arms that has such terms before it, if there are any.
pub(super) fn rewrite(arms: &[Expression], values: &KnownValues<'_>) -> Option<Expression> {
    let mut arms: Vec<_> = arms.iter().map(conjuncts).collect();
    let candidates = arms.first()?.iter().copied().take(CANDIDATES_MAX);
    let is_common = |term: &&Expression| {
        arms.iter()
            .all(|arm| arm.iter().any(|other| is_same(other, term, values)))
    };
    let mut terms: Vec<_> = candidates.filter(is_common).cloned().collect();
    for arm in &mut arms {
        arm.retain(|term| !terms.iter().any(|common| is_same(term, common, values)));
    }
    if arms.iter().any(Vec::is_empty) {
        return Some(all_of(terms));
    }
    terms.extend(shared_bound(&arms, values));
    terms.extend(restrictions(&arms, values));
    (!terms.is_empty()).then(|| all_of(terms.into_iter().chain([any_of(arms)])))
}

/// The operands of OR, however they are nested.
pub(super) fn arms(condition: Expression) -> Vec<Expression> {
    match condition.kind {
        ExpressionKind::Or(nested) => nested.into_iter().flat_map(arms).collect(),
        _ => vec![condition],
    }
}

/// For an OR over several relations, what it demands of each alone.
pub(crate) fn restrictions(arms: &[Vec<&Expression>], values: &KnownValues<'_>) -> Vec<Expression> {
    let relations: BTreeSet<_> = arms
        .iter()
        .flatten()
        .flat_map(|term| mentioned(term))
        .collect();
    let restriction = |relation: &RelationId| {
        let is_own = |term: &&Expression| tested_relation(term, values) == Some(*relation);
        let own = arms
            .iter()
            .map(|arm| arm.iter().copied().filter(is_own).collect::<Vec<_>>());
        let own = own.map(|terms| Some(terms).filter(|terms| !terms.is_empty()));
        own.collect::<Option<_>>().map(any_of)
    };
    if relations.len() <= 1 {
        return Vec::new();
    }
    relations.iter().filter_map(restriction).collect()
}

/// The relation whose column a term compares with known values. Such a term cannot fail.
pub(crate) fn tested_relation(term: &Expression, values: &KnownValues<'_>) -> Option<RelationId> {
    let is_known = |expression: &Expression| values.get(expression).is_some();
    let operand = match &term.kind {
        ExpressionKind::InList { operand, list, .. } if list.iter().all(is_known) => operand,
        _ => {
            Comparison::native(term)
                .find(|comparison| is_known(comparison.right))?
                .left
        }
    };
    Some(as_column(operand)?.0)
}

/// Finds `a >= 1` for `a > 1 OR a = 1 AND b > 2`, with which applications ask for their next page.
fn shared_bound(arms: &[Vec<&Expression>], values: &KnownValues<'_>) -> Option<Expression> {
    let candidates = arms.iter().flatten().take(CANDIDATES_MAX);
    candidates
        .flat_map(|term| Comparison::native(term))
        .find_map(|strict| {
            let symbol = match strict.symbol {
                "<" => "<=",
                ">" => ">=",
                _ => return None,
            };
            as_column(strict.left).and(values.get(strict.right))?;
            let implies = |comparison: Comparison<'_>| {
                symbol.contains(comparison.symbol) && has_same_sides(comparison, strict, values)
            };
            let is_shared = arms
                .iter()
                .all(|arm| arm.iter().any(|term| Comparison::native(term).any(implies)));
            is_shared.then(|| compare(strict.left, symbol, strict.right.clone()))?
        })
}

fn is_same(one: &Expression, other: &Expression, values: &KnownValues<'_>) -> bool {
    let matches = |a: Comparison<'_>| {
        Comparison::native(other).any(|b| a.symbol == b.symbol && has_same_sides(a, b, values))
    };
    one == other || Comparison::native(one).any(matches)
}

fn has_same_sides(one: Comparison<'_>, other: Comparison<'_>, values: &KnownValues<'_>) -> bool {
    let has_same_value = || {
        one.right.ty == other.right.ty
            && values
                .get(one.right)
                .is_some_and(|value| Some(value) == values.get(other.right))
    };
    one.left == other.left && (one.right == other.right || has_same_value())
}

fn any_of(arms: Vec<Vec<&Expression>>) -> Expression {
    let arms = arms.into_iter().map(|arm| all_of(arm.into_iter().cloned()));
    boolean(ExpressionKind::Or(arms.collect()))
}
