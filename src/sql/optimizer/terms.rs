//! Takes conditions apart into their terms, and builds them.

use std::collections::BTreeSet;

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Query, RelationId};
use pyql_expression::visit;
use pyql_types::Type;

use crate::native::{NativeCast, StorageClass, aggregate_class, class, comparison, native_cast};

/// The operands of AND, which must all be true.
pub fn conjuncts(condition: &Expression) -> Vec<&Expression> {
    match &condition.kind {
        ExpressionKind::And(items) => items.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

/// The sides of `left = right`.
pub fn sides(condition: &Expression) -> Option<[&Expression; 2]> {
    let (function, left, right) = condition.as_binary_call()?;
    (comparison(function, &left.ty, &right.ty) == Some("=")).then_some([left, right])
}

/// The relations that an expression uses; `None` if it has a subquery or is
/// volatile.
pub fn relations(expression: &Expression) -> Option<BTreeSet<RelationId>> {
    let has_subquery = |part: &Expression| visit::subquery(part).is_some();
    if visit::any(expression, &mut |part| has_subquery(part)) || visit::is_volatile(expression) {
        return None;
    }
    Some(mentioned(expression))
}

/// The relations whose columns an expression uses, also in its subqueries.
pub fn mentioned(expression: &Expression) -> BTreeSet<RelationId> {
    let mut found = BTreeSet::new();
    visit::columns(expression, &mut |relation, _| found.extend([relation]));
    found
}

/// Whether an expression has no columns of other relations.
pub(crate) fn uses_only(expression: &Expression, relation: RelationId) -> bool {
    mentioned(expression).iter().all(|other| *other == relation)
}

/// Whether a comparison of these operands connects different relations.
pub fn joins(left: &Expression, right: &Expression) -> bool {
    let left = mentioned(left);
    let right = mentioned(right);
    !left.is_empty() && !right.is_empty() && left != right
}

/// Whether a query uses a column of an outer one.
pub fn is_correlated(query: &Query) -> bool {
    let own = visit::relations_within(query);
    visit::any_within(
        query,
        &mut |part| matches!(&part.kind, ExpressionKind::Column { relation, .. } if !own.contains(relation)),
    )
}

/// Whether a term runs a subquery for each row.
pub(crate) fn repeats_subquery(term: &Expression) -> bool {
    visit::any(term, &mut |part| {
        visit::subquery(part).is_some_and(is_correlated)
    })
}

/// The sides of an equality by which a hash table can find the rows of a relation: its own, and
/// that of other relations.
pub fn hash_key(term: &Expression, relation: RelationId) -> Option<[&Expression; 2]> {
    let [left, right] = sides(term).filter(|[a, b]| hash_alike(&a.ty, &b.ty))?;
    [[left, right], [right, left]]
        .into_iter()
        .find(|[own, other]| {
            relations(own).is_some_and(|used| used.into_iter().eq([relation]))
                && relations(other)
                    .is_some_and(|used| !used.is_empty() && !used.contains(&relation))
        })
}

/// Whether equal values of both types have the same key in a hash table.
fn hash_alike(one: &Type, other: &Type) -> bool {
    let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_) | Type::Name);
    matches!(
        class(one),
        Some(StorageClass::Integer | StorageClass::Float)
    ) && class(one) == class(other)
        || is_text(one) && is_text(other)
        || one.same_base(other) && aggregate_class(one)
}

/// A relation, and a position in its rows.
pub type ColumnRef = (RelationId, usize);

/// The column that an expression is, apart from casts that keep its stored form.
pub fn as_column(expression: &Expression) -> Option<ColumnRef> {
    match &expression.kind {
        ExpressionKind::Column { relation, column } => Some((*relation, *column)),
        ExpressionKind::Cast { operand, .. } => match native_cast(&operand.ty, &expression.ty)? {
            NativeCast::Same => as_column(operand),
            NativeCast::Real | NativeCast::Text => None,
        },
        _ => None,
    }
}

/// A call of `=`, `<`, `<=`, `>` or `>=`.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'e> {
    pub(crate) left: &'e Expression,
    pub(crate) symbol: &'static str,
    pub(crate) right: &'e Expression,
}

impl<'e> Comparison<'e> {
    /// Reads a term from the left and from the right. Yields nothing if it is no comparison.
    pub(crate) fn both_ways(term: &'e Expression) -> impl Iterator<Item = Comparison<'e>> {
        let both = term.as_binary_call().and_then(|(function, left, right)| {
            let symbol = function.operator?;
            let mirrored = match symbol {
                "=" => "=",
                "<" => ">",
                "<=" => ">=",
                ">" => "<",
                ">=" => "<=",
                _ => return None,
            };
            Some([(left, symbol, right), (right, mirrored, left)])
        });
        let both = both.into_iter().flatten();
        both.map(|(left, symbol, right)| Comparison {
            left,
            symbol,
            right,
        })
    }

    /// Like [`Comparison::both_ways`], if SQLite can compare the sides.
    pub(crate) fn native(term: &'e Expression) -> impl Iterator<Item = Comparison<'e>> {
        let symbol = term
            .as_binary_call()
            .and_then(|(function, a, b)| comparison(function, &a.ty, &b.ty));
        let comparisons = symbol.is_some().then(|| Comparison::both_ways(term));
        comparisons.into_iter().flatten()
    }
}

/// Builds a comparison of operands that need no cast.
pub(crate) fn compare(left: &Expression, symbol: &str, right: Expression) -> Option<Expression> {
    let resolved = resolve::operator(symbol, &[left.ty.clone(), right.ty.clone()]).ok()?;
    Some(boolean(ExpressionKind::Call {
        function: resolved.function,
        arguments: vec![left.clone(), right],
    }))
}

/// Builds `(operands) IN (query)` of values that need no cast.
pub fn is_among(operands: Vec<Expression>, query: Query) -> Option<Expression> {
    let equal = |expression: &Expression| {
        Some(
            resolve::operator("=", &[expression.ty.clone(), expression.ty.clone()])
                .ok()?
                .function,
        )
    };
    Some(boolean(ExpressionKind::AnyQuery {
        operators: operands.iter().map(equal).collect::<Option<_>>()?,
        operands,
        query: Box::new(query),
        all: false,
    }))
}

/// Builds the AND of terms.
pub fn all_of(terms: impl IntoIterator<Item = Expression>) -> Expression {
    match <[Expression; 1]>::try_from(terms.into_iter().collect::<Vec<_>>()) {
        Ok([only]) => only,
        Err(terms) => boolean(ExpressionKind::And(terms)),
    }
}

/// Puts terms before those of a condition.
pub(crate) fn prepend(terms: Vec<Expression>, condition: &mut Option<Expression>) {
    if !terms.is_empty() {
        *condition = Some(all_of(terms.into_iter().chain(condition.take())));
    }
}

pub(crate) fn boolean(kind: ExpressionKind) -> Expression {
    Expression {
        kind,
        ty: Type::Bool,
    }
}

/// The relations for whose row of NULLs a value is NULL.
pub fn nulled_by(value: &Expression) -> BTreeSet<RelationId> {
    match &value.kind {
        ExpressionKind::Column { relation, .. } => BTreeSet::from([*relation]),
        ExpressionKind::Call {
            function,
            arguments,
        } if function.strict && !function.variadic => {
            arguments.iter().flat_map(nulled_by).collect()
        }
        ExpressionKind::Cast { operand, .. }
        | ExpressionKind::Not(operand)
        | ExpressionKind::InList { operand, .. } => nulled_by(operand),
        _ => BTreeSet::new(),
    }
}
