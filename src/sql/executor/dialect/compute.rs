//! Expressions that SQLite would evaluate differently. They are passed as a
//! whole to the planner's evaluator.

use pyql_base::error::{Error, Result};
use pyql_expression::evaluate::is_immutable;
use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::visit::is_volatile_call;
use pyql_types::Type;
use pyql_types::packed::Kind;

use super::arithmetic::Arithmetic;
use super::volatility::has_volatile_subquery;
use super::{ARGUMENTS, BoundParameter, ComputedExpression, Renderer, walk};

/// The maximum number of arguments of one call, which is below SQLite's own
/// limit.
const MAX_LEAVES: usize = 900;

impl Renderer<'_> {
    /// Renders a call that evaluates the whole expression from the values of
    /// the columns, aggregates and subqueries in it.
    pub(super) fn computed(&mut self, expression: &Expression) -> Result<String> {
        if self.lazy == 0 && walk::is_fixed(expression) {
            return Ok(self.bind(BoundParameter::Computed(expression.clone())));
        }
        let postponing = self.postponing_argument(expression)?;
        if let Some((function, left, right)) = expression.as_binary_call()
            && let (Some(Intrinsic::Distance(metric)), None) = (function.intrinsic, &postponing)
        {
            self.out.searches_vectors = true;
            let is_half = u8::from(left.ty.kind() == Some(Kind::Halfvec));
            let sql = [
                is_half.to_string(),
                self.expression(left)?,
                self.expression(right)?,
            ];
            return Ok(call("pyql_distance", metric as usize, &sql));
        }
        let mut leaves = Leaves::default();
        let mut expression = expression.clone();
        self.over_leaves(&mut expression, &mut leaves)?;
        leaves.sql.extend(postponing);
        // SQLite calls a deterministic function with constant arguments only once.
        let volatile = walk::any(&expression, &is_volatile_call)
            || self.changes_settings && !is_immutable(&expression);
        let name = if volatile {
            "pyql_compute_volatile"
        } else {
            "pyql_compute"
        };
        let number = self.out.computed.len();
        self.out.computed.push(ComputedExpression {
            arithmetic: Arithmetic::of(&expression),
            expression,
            leaves: leaves.types,
        });
        Ok(call(name, number, &leaves.sql))
    }

    /// Replaces columns, aggregates and subqueries in the expression with
    /// columns of [`ARGUMENTS`].
    pub(super) fn over_leaves(
        &mut self,
        expression: &mut Expression,
        leaves: &mut Leaves,
    ) -> Result<()> {
        let is_column = matches!(expression.kind, ExpressionKind::Column { .. });
        // Parsing a vector for each row would take much longer than its distance.
        let is_converted_once = self.lazy == 0
            && expression.ty.is_vector()
            && matches!(expression.kind, ExpressionKind::Cast { .. })
            && walk::is_fixed(expression);
        if is_column || is_converted_once || walk::needs_engine(expression) {
            return self.replace_by_leaf(expression, leaves);
        }
        if expression.is_set_call() {
            return Err(Error::unsupported("a set-returning function at this place"));
        }
        self.children_over_leaves(expression, leaves)
    }

    fn replace_by_leaf(&mut self, expression: &mut Expression, leaves: &mut Leaves) -> Result<()> {
        let sql = self.expression(expression)?;
        *expression = leaves.add(sql, &expression.ty)?;
        Ok(())
    }

    pub(super) fn children_over_leaves(
        &mut self,
        expression: &mut Expression,
        leaves: &mut Leaves,
    ) -> Result<()> {
        let mut outcome = Ok(());
        each_child(expression, &mut |child| {
            if outcome.is_ok() {
                outcome = if self.is_volatile && may_skip_subquery(child) {
                    self.replace_by_leaf(child, leaves)
                } else {
                    self.over_leaves(child, leaves)
                };
            }
        });
        outcome
    }
}

/// Whether an expression decides if a volatile subquery in it runs. SQLite must then evaluate the
/// expression, because it computes all arguments of a call in advance.
fn may_skip_subquery(expression: &Expression) -> bool {
    use ExpressionKind as K;
    let has_own_operand = matches!(
        expression.kind,
        K::Case {
            operand: Some(_),
            ..
        }
    );
    matches!(
        expression.kind,
        K::Case { .. } | K::Coalesce(_) | K::And(_) | K::Or(_)
    ) && has_volatile_subquery(expression)
        && (has_own_operand || !walk::any(expression, &|part| part.kind == K::CaseOperand))
}

/// Renders a call of one of our SQL functions. Its first argument is an index
/// into a list of `Rendered`.
pub(super) fn call(name: &str, number: usize, arguments: &[String]) -> String {
    let mut sql = format!("{name}({number}");
    for argument in arguments {
        sql.push_str(", ");
        sql.push_str(argument);
    }
    sql.push(')');
    sql
}

/// The arguments of a call, without duplicates.
#[derive(Default)]
pub(super) struct Leaves {
    pub(super) sql: Vec<String>,
    pub(super) types: Vec<Type>,
}

impl Leaves {
    fn add(&mut self, sql: String, ty: &Type) -> Result<Expression> {
        let known = self.sql.iter().position(|known| *known == sql);
        let position = known.unwrap_or(self.sql.len());
        if position >= MAX_LEAVES {
            return Err(Error::unsupported(format_args!(
                "an expression over more than {MAX_LEAVES} columns"
            )));
        }
        if known.is_none() {
            self.sql.push(sql);
            self.types.push(ty.clone());
        }
        Ok(Expression::column(ARGUMENTS, position, ty.clone()))
    }
}
