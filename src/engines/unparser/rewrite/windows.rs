//! Gives each window a SELECT of its own.
//!
//! MariaDB returns wrong values if one SELECT has several windows, or sorts by an expression over a
//! window function. MySQL takes a sum for NULL if the same SELECT tests that.

use std::slice::from_ref;

use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{Expression, ExpressionKind as Kind, Window};
use pyql_expression::function::{Intrinsic, resolve};
use pyql_expression::query::{Body, Distinct, Query, RelationId, SortBy, SortKey};
use pyql_expression::visit;
use pyql_types::Type;

use super::{Rewriter, has_outer_clauses, operation, output_column, select_mut};

/// The maximum number of subqueries into which one SELECT is divided.
const WINDOWS_MAX: usize = 12;

impl Rewriter {
    /// Returns `None` for too many windows, and for a window function before IN with a subquery.
    pub(super) fn separate_windows(&mut self, query: &mut Query) -> Option<()> {
        let mut is_tested = |part: &Expression| {
            matches!(part.kind, Kind::AnyQuery { .. }) && visit::contains_window(part)
        };
        let mut has_test = false;
        visit::own_expressions(query, &mut |value| {
            has_test |= visit::any(value, &mut is_tested)
        });
        if has_test {
            return None;
        }
        visit::own_expressions_mut(query, &mut |value| {
            visit::each_part_mut(value, &mut |part| {
                if let Some(quotient) = as_quotient(part) {
                    *part = quotient;
                }
            })
        });
        for _ in 0..WINDOWS_MAX {
            let Some(window) = first_window(query) else {
                return Some(());
            };
            let has_clauses = has_outer_clauses(query);
            let select = select_mut(query)?;
            let is_listed = |value: &Expression| match &value.kind {
                Kind::Window(other) => is_alike(other, &window),
                _ => !visit::contains_window(value),
            };
            if !has_clauses && !select.grouped && select.projection.iter().all(is_listed) {
                return Some(());
            }
            let mut inner = InnerList {
                relation: self.next_relation(),
                window: (!select.grouped).then_some(window),
                values: Vec::new(),
            };
            let mut outer = std::mem::take(&mut select.projection);
            outer.iter_mut().for_each(|value| inner.take_from(value));
            for key in &mut query.order_by {
                if let SortBy::Expression(by) = &mut key.by {
                    inner.take_from(by);
                }
            }
            let columns = inner.values.iter().map(output_column).collect();
            let shown = std::mem::replace(&mut query.columns, columns);
            select_mut(query)?.projection = inner.values;
            self.lift(query)?.projection = outer;
            query.columns = shown;
        }
        None
    }
}

/// The select list of a subquery that computes the groups, or the functions of one window.
struct InnerList {
    relation: RelationId,
    window: Option<Window>,
    values: Vec<Expression>,
}

impl InnerList {
    /// Replaces the parts of an expression that the subquery computes by its columns.
    fn take_from(&mut self, value: &mut Expression) {
        let is_inner = match &value.kind {
            Kind::Column { .. } | Kind::Aggregate(_) => true,
            Kind::Window(window) => (self.window.as_ref()).is_some_and(|own| is_alike(own, window)),
            _ => visit::subquery(value).is_some(),
        };
        if !is_inner {
            return each_child(value, &mut |part| self.take_from(part));
        }
        let known = self.values.iter().position(|known| known == value);
        let position = known.unwrap_or_else(|| {
            self.values.push(value.clone());
            self.values.len() - 1
        });
        *value = Expression::column(self.relation, position, value.ty.clone());
    }
}

/// Sorts a query without ORDER BY as its window does. PostgreSQL happens to, and clients rely on it.
pub(super) fn keep_order(query: &mut Query) {
    let is_plain = matches!(&query.body, Body::Select(select) if select.distinct == Distinct::No);
    if (is_plain && query.order_by.is_empty())
        && let Some(window) = first_window(query)
    {
        let partitions = window
            .partition_by
            .into_iter()
            .map(|key| (key, false, false));
        let keys = partitions.chain(window.order_by);
        query
            .order_by
            .extend(keys.map(|(key, descending, nulls_first)| SortKey {
                by: SortBy::Expression(key),
                descending,
                nulls_first,
            }));
    }
}

/// The sum divided by the count, if this is an exact average over a window.
fn as_quotient(average: &Expression) -> Option<Expression> {
    let (Kind::Window(window), Type::Numeric(_)) = (&average.kind, &average.ty) else {
        return None;
    };
    let (true, [argument]) = (window.function.is(Intrinsic::Avg), &window.arguments[..]) else {
        return None;
    };
    let ty = Type::Numeric(None);
    let [sum, count] = ["sum", "count"].map(|name| {
        let resolved = resolve::function(name, from_ref(&argument.ty)).ok()?;
        let function = resolved.function;
        let operand = Box::new(Expression {
            kind: Kind::Window(Box::new(Window {
                function,
                ..Window::clone(window)
            })),
            ty: resolved.result,
        });
        let kind = Kind::Cast {
            operand,
            explicit: false,
        };
        Some(Expression {
            kind,
            ty: ty.clone(),
        })
    });
    operation(sum?, "/", count?)
}

fn first_window(query: &Query) -> Option<Window> {
    let mut found = None;
    visit::own_expressions(query, &mut |value| {
        visit::any(value, &mut |part| {
            if let (None, Kind::Window(window)) = (&found, &part.kind) {
                found = Some(Window::clone(window));
            }
            found.is_some()
        });
    });
    found
}

fn is_alike(one: &Window, other: &Window) -> bool {
    one.partition_by == other.partition_by
        && one.order_by == other.order_by
        && one.frame == other.frame
}
