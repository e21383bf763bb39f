//! Divides the outermost select list between the server and the agent, and completes the
//! statement.

use pyql_db_server::query::PushdownQuery;
use pyql_expression::context::Context;
use pyql_expression::evaluate::walk::each_child;
use pyql_expression::evaluate::{RowScope, evaluate_all};
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind as Kind};
use pyql_expression::function::{Intrinsic, resolve};
use pyql_expression::query::{Distinct, RelationId};
use pyql_source::layout::StoredColumn;
use pyql_types::{Row, Type, Value};

use super::exact::Class;
use super::exactness_check;
use super::local::{is_fixed, is_local};
use super::translator::{Result, Term, Translator, refuse};
use crate::column_types::DECIMAL_MAX;

/// The relation whose columns are those that the server returns.
const RECEIVED: RelationId = RelationId(0);

pub(super) struct Translated {
    pub(super) query: PushdownQuery,
    pub(super) reception: Reception,
}

/// How the rows of a statement are received, and made into those of its query.
pub(crate) struct Reception {
    /// The text of the statement with placeholders, as EXPLAIN shows it.
    pub(super) text: String,
    /// The text that the server gets.
    pub(super) with_literals: String,
    /// The statements that must succeed before it, in the same snapshot.
    pub(super) checks: Vec<String>,
    /// The types of the statement's first columns. Any others only serve the server.
    pub(super) types: Vec<Type>,
    /// For each of them [`Term::converted`].
    pub(super) converted: Vec<Option<StoredColumn>>,
    /// The columns of the query, over those of [`RECEIVED`].
    outputs: Vec<Expression>,
    context: Context,
    /// Whether the statement may fail after its first row.
    pub(super) can_fail: bool,
}

/// The select list of the statement.
#[derive(Default)]
struct Selected {
    list: Vec<String>,
    types: Vec<Type>,
    converted: Vec<Option<StoredColumn>>,
}

impl Reception {
    pub(super) fn output(&self, received: &[Value]) -> pyql_base::error::Result<Row> {
        let scope = RowScope {
            relation: RECEIVED,
            row: received,
            parameters: &[],
        };
        evaluate_all(&self.outputs, &scope, &self.context)
    }
}

impl Translator<'_> {
    pub(super) fn statement(mut self) -> Result<Translated> {
        let query = self.call.query;
        let context = self.call.context;
        let clauses = self.clauses(query)?;
        let mut selected = Selected::default();
        let mut outputs = clauses.columns.to_vec();
        if clauses.select.distinct == Distinct::No {
            for output in &mut outputs {
                self.divide(output, &clauses.select.group_by, &mut selected)?;
            }
        } else {
            for (output, term) in outputs.iter_mut().zip(self.columns(&clauses)?) {
                *output = selected.add(term, &output.ty)?;
            }
        }
        if clauses.lacks_aggregate() {
            selected.list.push("COUNT(*)".to_owned());
        }
        // MariaDB would compare all pairs of rows, where pyql's executor has a hash join.
        if self.is_mariadb && self.joins.values().any(|is_served| !is_served) {
            return refuse("a join without an index");
        }
        let sql = self.assemble_outermost(&clauses, &selected.list);
        let (text, parameters) = self.bind(&sql)?;
        Ok(Translated {
            reception: Reception {
                text: text.clone(),
                types: selected.types,
                converted: selected.converted,
                outputs,
                context: context.over(&context.schema),
                can_fail: self.can_fail,
                with_literals: self.with_literals(&sql),
                checks: self
                    .approximating
                    .iter()
                    .map(|term| exactness_check(term))
                    .collect(),
            },
            query: PushdownQuery {
                text,
                parameters,
                columns: query
                    .columns
                    .iter()
                    .map(|column| column.ty.clone())
                    .collect(),
            },
        })
    }

    /// Replaces the parts of an expression that need the server by columns of [`RECEIVED`].
    fn divide(
        &mut self,
        expression: &mut Expression,
        keys: &[Expression],
        selected: &mut Selected,
    ) -> Result<()> {
        let ty = expression.ty.clone();
        let is_column = matches!(expression.kind, Kind::Column { .. });
        *expression = match &expression.kind {
            _ if is_fixed(expression) => Expression::constant(self.evaluate(expression)?, ty),
            Kind::Aggregate(call) if call.function.is(Intrinsic::Avg) => {
                self.average(call, ty, selected)?
            }
            _ if is_column || !is_local(expression) || keys.contains(expression) => {
                selected.add(self.term(expression)?, &ty)?
            }
            _ => {
                let mut outcome = Ok(());
                each_child(expression, &mut |part| {
                    if outcome.is_ok() {
                        outcome = self.divide(part, keys, selected);
                    }
                });
                return outcome;
            }
        };
        Ok(())
    }

    /// Computes an average from its sum and count, since the server's has another scale.
    fn average(
        &mut self,
        call: &Aggregate,
        ty: Type,
        selected: &mut Selected,
    ) -> Result<Expression> {
        let mut arguments = Vec::new();
        for intrinsic in [Intrinsic::Sum, Intrinsic::Count] {
            let term = self.aggregate(call, Some(intrinsic), &ty)?;
            arguments.push(selected.add(term, &ty)?);
        }
        let Ok(division) = resolve::operator("/", &[ty.clone(), ty.clone()]) else {
            return refuse("aggregate avg");
        };
        let kind = Kind::Call {
            function: division.function,
            arguments,
        };
        Ok(Expression { kind, ty })
    }
}

impl Selected {
    /// Selects a term, and returns the column that has its value.
    fn add(&mut self, term: Term, ty: &Type) -> Result<Expression> {
        let received = match term.class {
            Class::Decimal if !term.digits.has_one_scale() => {
                return refuse("numbers whose scale depends on the row");
            }
            Class::Decimal => Type::Numeric(Some((DECIMAL_MAX.0, term.digits.scale as i16))),
            _ => ty.clone(),
        };
        let mut known = self.list.iter().zip(&self.types);
        let position = known.position(|known| known == (&term.sql, &received));
        let position = position.unwrap_or_else(|| {
            self.list.push(term.sql);
            self.types.push(received);
            self.converted
                .push(term.converted.map(|converted| *converted));
            self.list.len() - 1
        });
        Ok(Expression::column(RECEIVED, position, ty.clone()))
    }
}
