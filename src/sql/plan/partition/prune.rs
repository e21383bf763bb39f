//! Partition pruning: finds the partitions that can have rows which satisfy a condition.
//!
//! It understands comparisons of a part of the key with values that are known before the query
//! runs, IN, ANY and IS NULL, joined by AND and OR.
//!
//! Not handled: values from other tables and subqueries, and later parts of the key of ranges
//! unless all parts are compared for equality.

use pyql_catalog::partition::{Bound, RangeDatum, Strategy, as_key};
use pyql_expression::context::Context;
use pyql_expression::equivalence::mean_the_same;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_expression::{collated, visit};
use pyql_types::compare::compare;
use pyql_types::fetch::Comparison;
use pyql_types::{Type, Value, cast};

use super::router::{ROW, Router};
use super::tree::{Leaf, Level, Member};
use crate::point::{comparable, is_fixed, own_column};

/// For each bound of a level, whether its partition may have matching rows.
type Possible = Vec<bool>;

pub(super) struct Pruning<'a> {
    /// The relation id of the partitioned table in the query.
    pub(super) relation: RelationId,
    pub(super) parameters: &'a [Value],
    pub(super) context: &'a Context,
}

impl Pruning<'_> {
    /// Adds the partitions whose rows may satisfy all terms.
    pub(super) fn add_leaves<'t>(
        &self,
        level: &'t Level,
        terms: &[&Expression],
        leaves: &mut Vec<&'t Leaf>,
    ) {
        let possible = self.all(&level.router, terms);
        for (at, member) in level.members.iter().enumerate() {
            match member {
                _ if possible.as_ref().is_some_and(|possible| !possible[at]) => {}
                Member::Leaf(leaf) => leaves.push(leaf),
                Member::Level(below) => self.add_leaves(below, terms, leaves),
            }
        }
    }

    /// The partitions that may satisfy all terms; `None` if the terms exclude none.
    fn all(&self, router: &Router, terms: &[&Expression]) -> Option<Possible> {
        let equal_to = |part: &Expression| {
            let mut compared = terms.iter().filter_map(|term| self.comparison(term, part));
            compared
                .find(|comparison| comparison.0 == Comparison::Equal)
                .map(|comparison| comparison.1)
        };
        if let Some(key) = router
            .parts
            .iter()
            .map(equal_to)
            .collect::<Option<Vec<_>>>()
        {
            return self.with_keys(router, [key]);
        }
        let each = terms.iter().filter_map(|term| self.term(router, term));
        each.reduce(|one, other| one.iter().zip(other).map(|(a, b)| *a && b).collect())
    }

    fn term(&self, router: &Router, term: &Expression) -> Option<Possible> {
        let first = &router.parts[0];
        let is_single = router.parts.len() == 1;
        let values: Vec<Value> = match &term.kind {
            ExpressionKind::And(terms) => {
                return self.all(router, &terms.iter().collect::<Vec<_>>());
            }
            ExpressionKind::Or(ways) => {
                return any(router, ways.iter().map(|way| self.all(router, &[way])));
            }
            ExpressionKind::IsNull {
                operand,
                negated: false,
            } if is_single && self.is_part(operand, first) => {
                vec![Value::Null]
            }
            ExpressionKind::InList {
                operand,
                list,
                equal,
                negated: false,
            } if equal.operator == Some("=") && self.is_part(operand, first) => {
                let values = list.iter().map(|element| {
                    as_value_of(self.value(element)?, &element.ty, first, self.context)
                });
                values.collect::<Option<_>>()?
            }
            ExpressionKind::AnyArray {
                operand,
                array,
                operator,
                all: false,
            } if operator.operator == Some("=") && self.is_part(operand, first) => {
                let Value::Array(elements) = self.value(array)? else {
                    return None;
                };
                let convert = |element: &Value| {
                    as_value_of(element.clone(), array.ty.element(), first, self.context)
                };
                elements.values.iter().map(convert).collect::<Option<_>>()?
            }
            _ => return self.by_comparison(router, term),
        };
        if is_single {
            self.with_keys(router, values.into_iter().map(|value| vec![value]))
        } else {
            any(
                router,
                values.iter().map(|value| self.starting_with(router, value)),
            )
        }
    }

    /// The partitions that may satisfy a comparison with the first part of the key.
    fn by_comparison(&self, router: &Router, term: &Expression) -> Option<Possible> {
        let first = &router.parts[0];
        match (self.comparison(term, first), &router.collators[0]) {
            (Some((Comparison::Equal, value)), _) => self.starting_with(router, &value),
            (Some((comparison, value)), None) => compared(router, comparison, &value),
            // The order of bytes says nothing about ranges in a language.
            (Some(_), Some(_)) => None,
            (None, collator) => {
                let key = collated::key(first.clone(), collator.as_ref()?);
                let (comparison, value) = self.comparison(term, &key)?;
                compared(router, comparison, &value)
            }
        }
    }

    fn starting_with(&self, router: &Router, value: &Value) -> Option<Possible> {
        let value = router.ordered(0, value, self.context).ok()?;
        compared(router, Comparison::Equal, &value)
    }

    fn with_keys(
        &self,
        router: &Router,
        keys: impl IntoIterator<Item = Vec<Value>>,
    ) -> Option<Possible> {
        let mut possible = vec![false; router.bounds.len()];
        for key in keys {
            if let Some(at) = router.find(&key, self.context).ok()? {
                possible[at] = true;
            }
        }
        Some(possible)
    }

    /// Matches a comparison of a part of the key, as the left operand, with a value.
    fn comparison(&self, term: &Expression, part: &Expression) -> Option<(Comparison, Value)> {
        match &term.kind {
            _ if self.is_part(term, part) => return Some((Comparison::Equal, Value::Bool(true))),
            ExpressionKind::Not(operand) if self.is_part(operand, part) => {
                return Some((Comparison::Equal, Value::Bool(false)));
            }
            _ => {}
        }
        let (function, left, right) = term.as_binary_call()?;
        let comparison = Comparison::of(function.operator?)?;
        let (comparison, other) = if self.is_part(left, part) {
            (comparison, right)
        } else if self.is_part(right, part) {
            (comparison.mirrored(), left)
        } else {
            return None;
        };
        let value = as_value_of(self.value(other)?, &other.ty, part, self.context)?;
        Some((comparison, value))
    }

    fn is_part(&self, operand: &Expression, part: &Expression) -> bool {
        if let ExpressionKind::Column { column, .. } = part.kind {
            return own_column(operand, self.relation) == Some(column)
                && comparable(&part.ty, &operand.ty);
        }
        let mut part = part.clone();
        visit::each_part_mut(&mut part, &mut |expression| {
            if let ExpressionKind::Column {
                relation: relation @ ROW,
                ..
            } = &mut expression.kind
            {
                *relation = self.relation;
            }
        });
        mean_the_same(&part, operand)
    }

    /// Evaluates a value. Returns `None` on an error, which the query will report.
    fn value(&self, expression: &Expression) -> Option<Value> {
        let is_known =
            is_fixed(expression) && !visit::any(expression, &mut Expression::is_session_call);
        is_known.then(|| evaluate(expression, self.parameters, self.context).ok())?
    }
}

/// Converts a value so that it can be compared with bounds, if that changes no comparison.
fn as_value_of(value: Value, ty: &Type, part: &Expression, context: &Context) -> Option<Value> {
    match (ty, &part.ty) {
        _ if comparable(&part.ty, ty) => Some(as_key(value, ty)),
        (Type::Date, Type::Timestamp(_) | Type::Timestamptz(_)) if !value.is_null() => {
            cast::cast(&value, ty, &part.ty, false, context.io()).ok()
        }
        _ => None,
    }
}

fn any(router: &Router, mut ways: impl Iterator<Item = Option<Possible>>) -> Option<Possible> {
    ways.try_fold(vec![false; router.bounds.len()], |all, way| {
        Some(all.iter().zip(way?).map(|(a, b)| *a || b).collect())
    })
}

/// The partitions in which the first part of the key may compare so with a value.
fn compared(router: &Router, comparison: Comparison, value: &Value) -> Option<Possible> {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    let is_in_range = |from: &[RangeDatum], to: &[RangeDatum]| {
        let start = from[0].compare_to(value);
        let end = to[0].compare_to(value);
        // With more parts, the first part of the end is within the range.
        let reaches = end.is_gt() || end.is_eq() && to.len() > 1;
        match comparison {
            Equal => start.is_le() && reaches,
            Less => start.is_lt(),
            LessOrEqual => start.is_le(),
            Greater => end.is_gt(),
            GreaterOrEqual => reaches,
        }
    };
    let satisfies = |listed: &Value| match compare(listed, value) {
        _ if listed.is_null() => false,
        order if order.is_eq() => matches!(comparison, Equal | LessOrEqual | GreaterOrEqual),
        order if order.is_lt() => matches!(comparison, Less | LessOrEqual),
        _ => matches!(comparison, Greater | GreaterOrEqual),
    };
    let possible = router.bounds.iter().map(|bound| match bound {
        Bound::Range(from, to) => is_in_range(from, to),
        Bound::List(values) => values.iter().any(satisfies),
        Bound::Default | Bound::Hash { .. } => true,
    });
    (router.strategy != Strategy::Hash).then(|| possible.collect())
}
