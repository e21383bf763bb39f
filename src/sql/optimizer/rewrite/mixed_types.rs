//! Converts one side of a join between dates, timestamps and timestamps with time zone.
//!
//! These are the only types that have operators for each other but are stored differently. Indexes
//! and hash tables need both sides in one form.

use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Parameter, registry, resolve};
use pyql_expression::query::{From, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_types::Type;

use crate::terms::joins;

/// Rewrites the joins and the IN subqueries of a query at all depths.
pub(crate) fn unify(query: &mut Query) {
    let mut added = 0;
    visit::each_expression_mut(query, &mut |part| match &mut part.kind {
        ExpressionKind::Call {
            function,
            arguments,
        } => {
            // A comparison with a known value is left to `bounds`, which keeps the column as it is.
            if let [left, right] = &mut arguments[..]
                && is_mixed(*function, &left.ty, &right.ty)
                && joins(left, right)
            {
                convert(function, left, right);
            }
        }
        ExpressionKind::AnyQuery {
            operands,
            query,
            operators,
            ..
        } => {
            let mut pairs = operators.iter().zip(&*operands).zip(&query.columns);
            if pairs.any(|((function, left), right)| is_mixed(*function, &left.ty, &right.ty)) {
                added += 1;
                let relation = RelationId::added(AddedBy::MixedTypes, added);
                convert_subquery(operators, operands, query, relation);
            }
        }
        _ => {}
    });
}

fn is_mixed(function: FunctionRef, left: &Type, right: &Type) -> bool {
    let is_time = |ty: &Type| matches!(ty, Type::Date | Type::Timestamp(_) | Type::Timestamptz(_));
    is_time(left)
        && is_time(right)
        && !left.same_base(right)
        && matches!(
            function.operator,
            Some("=" | "<>" | "<" | "<=" | ">" | ">=")
        )
}

/// Converts the narrower operand, and replaces the operator. Changes nothing if it returns `None`.
fn convert(
    operator: &mut FunctionRef,
    left: &mut Expression,
    right: &mut Expression,
) -> Option<()> {
    let (narrow, name, ty) = match (&left.ty, &right.ty) {
        (Type::Timestamptz(_), _) => (right, "pyql_as_timestamptz", Type::TIMESTAMPTZ),
        (_, Type::Timestamptz(_)) => (left, "pyql_as_timestamptz", Type::TIMESTAMPTZ),
        (Type::Date, _) => (left, "pyql_as_timestamp", Type::TIMESTAMP),
        _ => (right, "pyql_as_timestamp", Type::TIMESTAMP),
    };
    let parameters = [Parameter::Of(narrow.ty.without_modifier())];
    let function = registry::named(name).find(|function| function.arguments == parameters)?;
    *operator = resolve::operator(operator.operator?, &[ty.clone(), ty.clone()])
        .ok()?
        .function;
    let arguments = vec![narrow.clone()];
    *narrow = Expression {
        kind: ExpressionKind::Call {
            function,
            arguments,
        },
        ty,
    };
    Some(())
}

/// Converts the operands of IN, or the columns of its subquery in a new SELECT around it.
fn convert_subquery(
    operators: &mut [FunctionRef],
    operands: &mut [Expression],
    query: &mut Query,
    relation: RelationId,
) {
    let columns = query.columns.iter().enumerate();
    let mut columns: Vec<_> = columns
        .map(|(at, column)| Expression::column(relation, at, column.ty.clone()))
        .collect();
    for ((operator, left), right) in operators.iter_mut().zip(operands).zip(&mut columns) {
        if is_mixed(*operator, &left.ty, &right.ty) {
            convert(operator, left, right);
        }
    }
    let rows = From::Subquery {
        relation,
        query: Box::new(std::mem::replace(query, Query::nothing())),
        alias: "compared".to_owned(),
        lateral: false,
    };
    *query = of_select(plain(columns, vec![rows], None));
}
