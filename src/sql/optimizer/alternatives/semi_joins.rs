//! Turns a correlated EXISTS into a join with the distinct keys of its subquery.
//!
//! `EXISTS (SELECT FROM b WHERE b.k = a.k)` becomes a join with `(SELECT k FROM b GROUP BY k)`, which
//! has at most one match for each row. As a term of WHERE this is an inner join, a semi-join. NOT
//! EXISTS, and an EXISTS within a larger expression, test whether an outer join has found a match.
//!
//! One more comparison, such as `b.x <> a.x`, is decided by the least and the greatest `x` of a key.

use std::collections::BTreeSet;

use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::Type;

use super::Attempt;
use crate::join::Join;
use crate::native::comparison;
use crate::terms::{all_of, as_column, boolean, conjuncts, is_correlated, mentioned, relations};
use crate::unplanned::exists::tested_select;

/// The grouped subquery of an EXISTS, and the condition by which it is joined.
struct Keys {
    relation: RelationId,
    /// Its first column is `count(*)`, which is never NULL.
    select: Select,
    on: Vec<Expression>,
}

pub(super) fn rewrite(query: &mut Query, attempt: &mut Attempt<'_>) -> Option<Vec<RelationId>> {
    let Body::Select(select) = &mut query.body else {
        return None;
    };
    let items: BTreeSet<_> = Join::of(select)?
        .items
        .iter()
        .map(|item| item.relation)
        .collect();
    let mut found = None;
    let mut replace = |part: &mut Expression| {
        if found.is_none()
            && let ExpressionKind::Exists { query, negated } = &part.kind
            && let Some(keys) = Keys::of(query, &items, attempt.new_relation())
            && attempt.is_due()
        {
            *part = keys.has_match(*negated);
            found = Some(keys);
        }
    };
    select
        .filter
        .iter_mut()
        .for_each(|filter| visit::each_part_mut(filter, &mut replace));
    // DISTINCT ON and GROUP BY recognize their expressions in the select list.
    if !select.grouped && !matches!(select.distinct, Distinct::On(_)) {
        select
            .projection
            .iter_mut()
            .for_each(|expression| visit::each_part_mut(expression, &mut replace));
    }
    let keys = found?;
    let mut terms: Vec<_> = select.filter.iter().flat_map(conjuncts).cloned().collect();
    let required = keys.has_match(false);
    let kind = if terms.contains(&required) {
        JoinKind::Inner
    } else {
        JoinKind::Left
    };
    terms.retain(|term| *term != required);
    select.filter = (!terms.is_empty()).then(|| all_of(terms));
    let join = |kind, left, right, on| From::Join {
        kind,
        left: Box::new(left),
        right: Box::new(right),
        on,
    };
    let left = select
        .from
        .drain(..)
        .reduce(|left, right| join(JoinKind::Cross, left, right, None))?;
    let right = From::Subquery {
        relation: keys.relation,
        query: Box::new(of_select(keys.select)),
        alias: "matches".to_owned(),
        lateral: false,
    };
    select
        .from
        .push(join(kind, left, right, Some(all_of(keys.on))));
    Some(vec![keys.relation])
}

impl Keys {
    /// `items` are the relations of the SELECT around the EXISTS.
    fn of(query: &Query, items: &BTreeSet<RelationId>, relation: RelationId) -> Option<Keys> {
        let tested = tested_select(query)?;
        let own = visit::relations_within(query);
        let terms = conjuncts(tested.filter.as_ref()?).into_iter();
        let (filter, correlated): (Vec<_>, Vec<_>) =
            terms.partition(|term| mentioned(term).is_subset(&own));
        let filter = (!filter.is_empty()).then(|| all_of(filter.into_iter().cloned()));
        let select = Select {
            grouped: true,
            ..plain(vec![aggregate("count", None)?], tested.from.clone(), filter)
        };
        let mut keys = Keys {
            relation,
            select,
            on: Vec::new(),
        };
        for term in correlated {
            let (function, left, right) = term.as_binary_call()?;
            let symbol = comparison(function, &left.ty, &right.ty)?;
            // A computed value of the outer row might fail where another term guards the EXISTS.
            let is_outer =
                |expression| as_column(expression).is_some_and(|column| items.contains(&column.0));
            let (inner, outer) = if is_outer(right) {
                (left, right)
            } else {
                (right, left)
            };
            let is_inner =
                relations(inner).is_some_and(|used| !used.is_empty() && used.is_subset(&own));
            if !is_inner || !is_outer(outer) || inner.ty == Type::Char(None) {
                return None;
            }
            let values = if symbol == "=" {
                keys.select.group_by.push(inner.clone());
                vec![inner.clone()]
            } else {
                as_column(inner)?;
                vec![
                    aggregate("min", Some(inner))?,
                    aggregate("max", Some(inner))?,
                ]
            };
            let mut arms: Vec<_> = values
                .into_iter()
                .map(|value| {
                    let mut arguments = vec![keys.add_column(value), outer.clone()];
                    if !is_outer(right) {
                        arguments.reverse();
                    }
                    boolean(ExpressionKind::Call {
                        function,
                        arguments,
                    })
                })
                .collect();
            keys.on.push(if symbol == "=" {
                arms.pop()?
            } else {
                boolean(ExpressionKind::Or(arms))
            });
        }
        // Two comparisons would have to hold for the same row.
        let equalities = keys.select.group_by.len();
        (equalities > 0
            && keys.on.len() <= equalities + 1
            && !is_correlated(&of_select(keys.select.clone())))
        .then_some(keys)
    }

    fn add_column(&mut self, value: Expression) -> Expression {
        let column = Expression::column(
            self.relation,
            self.select.projection.len(),
            value.ty.clone(),
        );
        self.select.projection.push(value);
        column
    }

    fn has_match(&self, negated: bool) -> Expression {
        boolean(ExpressionKind::IsNull {
            operand: Box::new(Expression::column(self.relation, 0, Type::Int8)),
            negated: !negated,
        })
    }
}

/// Returns `None` if the argument would need a cast.
fn aggregate(name: &str, argument: Option<&Expression>) -> Option<Expression> {
    let resolved = resolve::function(
        name,
        &argument
            .map(|argument| argument.ty.clone())
            .into_iter()
            .collect::<Vec<_>>(),
    )
    .ok()?;
    argument
        .is_none_or(|argument| {
            argument.ty.same_base(&resolved.result) && !matches!(argument.ty, Type::Char(_))
        })
        .then(|| Expression {
            kind: ExpressionKind::Aggregate(Box::new(Aggregate {
                function: resolved.function,
                arguments: argument.cloned().into_iter().collect(),
                direct: 0,
                distinct: false,
                filter: None,
                order_by: Vec::new(),
            })),
            ty: resolved.result,
        })
}
