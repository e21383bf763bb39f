//! Adds `a = c` to `a = b AND b = c`, so that any two of their tables can be joined first.

use pyql_expression::expression::Expression;
use pyql_expression::query::Select;
use pyql_types::Type;

use crate::join::Join;
use crate::terms::{as_column, compare, prepend, sides};
use crate::values::KnownValues;

/// The maximum number of equalities that are examined.
const EQUALITIES_MAX: usize = 64;

/// The maximum number of equal values between all of which equalities are added.
const MEMBERS_MAX: usize = 6;

pub(super) fn add_implied(select: &mut Select, values: &KnownValues<'_>) {
    let Some(join) = Join::of(select).filter(|join| join.items.len() > 1) else {
        return;
    };
    let is_member = |expression: &&Expression| {
        is_transitive(&expression.ty)
            && (as_column(expression).is_some() || values.get(expression).is_some())
    };
    let written = join.filter.iter().filter_map(|term| sides(term));
    let written: Vec<_> = written
        .filter(|pair| pair.iter().all(is_member))
        .take(EQUALITIES_MAX)
        .collect();
    let item_of = |member: &Expression| {
        let (relation, _) = as_column(member)?;
        join.items.iter().position(|item| item.relation == relation)
    };
    let mut implied = Vec::new();
    for class in classes(&written)
        .iter()
        .filter(|class| class.len() <= MEMBERS_MAX)
    {
        for (position, one) in class.iter().enumerate() {
            for other in &class[..position] {
                let is_written = written
                    .iter()
                    .any(|pair| pair.contains(one) && pair.contains(other));
                if !is_written && item_of(one) != item_of(other) {
                    implied.extend(compare(one, "=", (*other).clone()));
                }
            }
        }
    }
    prepend(implied, &mut select.filter);
}

/// Whether equal values of the type are identical, whichever operator has compared them.
fn is_transitive(ty: &Type) -> bool {
    ty.is_integer() || matches!(ty, Type::Text | Type::Varchar(_) | Type::Uuid | Type::Date)
}

/// Groups the sides of equalities that share a column.
fn classes<'e>(equalities: &[[&'e Expression; 2]]) -> Vec<Vec<&'e Expression>> {
    let mut classes: Vec<Vec<&Expression>> = Vec::new();
    for pair in equalities {
        let is_linked = |class: &mut Vec<_>| {
            pair.iter()
                .any(|side| as_column(side).is_some() && class.contains(side))
        };
        let mut merged: Vec<_> = classes.extract_if(.., is_linked).flatten().collect();
        merged.retain(|member| !pair.contains(member));
        merged.extend(pair);
        classes.push(merged);
    }
    classes
}
