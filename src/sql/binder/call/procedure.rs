//! CALL: finds the procedure, and the parameter of each argument.

use std::sync::Arc;

use pyql_base::error::{Result, SqlState};
use pyql_catalog::schema::Namespace;
use pyql_expression::coerce::{Strength, can_coerce};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::names;
use pyql_expression::function::resolve::Chosen;
use pyql_expression::procedure::{Parameter, Procedure};
use pyql_expression::query::OutputColumn;
use pyql_expression::query_builder::{of_select, plain};
use pyql_parser::syntax::{Call, Location};
use pyql_plan::statement::{ProcedureCall, RoutineCall, Statement};
use pyql_plan::{Plan, reads};
use pyql_types::{Type, Value};

use super::function::argument_locations;
use super::routine::{Fit, output_name, signature};
use crate::Binder;
use crate::names::scope::{Clause, Scope};

impl Binder<'_> {
    pub(crate) fn call_statement(
        &mut self,
        call: &Call,
        location: Location,
    ) -> Result<(Statement, Vec<OutputColumn>)> {
        self.check_argument_names(call)?;
        // pgJDBC gives this type to the arguments of outputs.
        if self.variables.is_none() {
            for ty in self.parameters.iter_mut() {
                ty.take_if(|ty| *ty == Type::Void);
            }
        }
        self.only_plain(call, &crate::dotted(&call.name), location)?;
        self.scopes.push(Scope {
            clause: Clause::Call,
            ..Scope::default()
        });
        let arguments = self.expressions(&call.arguments)?;
        let is_system = matches!(&call.name[..], [schema, _] if schema.text == "pyql");
        let routines = if is_system {
            Vec::new()
        } else {
            self.routines(&call.name)?
        };
        let chosen = match self.choose_routine(call, &routines, &arguments, location) {
            Err(error) if error.state() == SqlState::UNDEFINED_FUNCTION => None,
            chosen => chosen?,
        };
        let planned = match chosen {
            Some((fit, _)) if !fit.routine.is_procedure => {
                let message = format!("{} is not a procedure", signature(call, &arguments));
                let error = self.error(SqlState::WRONG_OBJECT_TYPE, location, message);
                return Err(error.hint("To call a function, use SELECT."));
            }
            Some((fit, chosen)) => self.user_procedure(call, (&fit, &chosen), arguments)?,
            None => (
                Statement::Call(self.system_procedure(call, arguments, location)?),
                Vec::new(),
            ),
        };
        self.scopes.pop();
        Ok(planned)
    }

    fn user_procedure(
        &mut self,
        call: &Call,
        (fit, chosen): (&Fit<'_>, &Chosen),
        arguments: Vec<Expression>,
    ) -> Result<(Statement, Vec<OutputColumn>)> {
        let routine = fit.routine;
        let mut inputs = Vec::new();
        self.check_call(routine)?;
        let mut targets = Vec::new();
        let mut outputs = Vec::new();
        let variables: Vec<_> = arguments.iter().map(parameter_of).collect();
        let values = self.complete(fit, chosen, arguments, &argument_locations(call))?;
        for (at, (parameter, value)) in routine.parameters.iter().zip(values).enumerate() {
            if parameter.mode.is_output() {
                let argument = fit.inputs.iter().position(|input| *input == at);
                targets.push(argument.and_then(|position| variables[position]));
                outputs.push(OutputColumn {
                    name: output_name(parameter, outputs.len() + 1),
                    ty: value.ty.without_modifier(),
                    collation: Default::default(),
                    origin: None,
                    domain: None,
                });
            }
            inputs.extend(parameter.mode.is_input().then_some(value));
        }
        let planned = RoutineCall {
            routine: routine.clone(),
            result: self.result_type(routine, chosen)?,
            arguments: self.plan_of_values(inputs),
            targets,
        };
        Ok((Statement::Procedure(Box::new(planned)), outputs))
    }

    /// The plan of a query that returns these values.
    fn plan_of_values(&self, values: Vec<Expression>) -> Arc<Plan> {
        let query = of_select(plain(values, Vec::new(), None));
        let columns = query.columns.clone();
        let statement = Statement::Query(Box::new(query));
        let calls = reads::calls(&statement);
        let mut plan = self.step_of(statement, columns, None).plan;
        let own = Arc::make_mut(&mut plan);
        (own.needs_session, own.calls_writer) = (calls.needs_session, calls.has_writer);
        plan
    }

    fn system_procedure(
        &mut self,
        call: &Call,
        arguments: Vec<Expression>,
        location: Location,
    ) -> Result<ProcedureCall> {
        let path = call.name.iter().map(|name| name.text.as_str());
        let procedure = match path.collect::<Vec<_>>().as_slice() {
            ["pyql", name] => Procedure::named(name),
            [name] if names::searched(self.binding.context).contains(&Namespace::Pyql) => {
                Procedure::named(name)
            }
            _ => None,
        };
        let parameters = procedure.map_or_else(Vec::new, Procedure::parameters);
        let assigned = assign(call, &arguments, &parameters);
        let Some((procedure, assigned)) = procedure.zip(assigned) else {
            let message = format!("procedure {} does not exist", signature(call, &arguments));
            let error = self
                .error(SqlState::UNDEFINED_FUNCTION, location, message)
                .missing(crate::unqualified(&call.name));
            return Err(error.hint(
                "No procedure matches the given name and argument types. You might need to add explicit type casts.",
            ));
        };
        let locations = argument_locations(call);
        let mut complete = Vec::with_capacity(parameters.len());
        for (Parameter { ty, default, .. }, argument) in parameters.into_iter().zip(assigned) {
            complete.push(match argument {
                Some(at) => {
                    let argument = arguments[at].clone();
                    self.coerce(argument, &ty, Strength::Implicit, locations[at])?
                }
                None => Expression::constant(default.unwrap_or(Value::Null), ty),
            });
        }
        Ok(ProcedureCall {
            procedure,
            arguments: complete,
        })
    }

    /// Fails if two arguments have the same name.
    fn check_argument_names(&self, call: &Call) -> Result<()> {
        for (at, name) in call.names.iter().enumerate() {
            if call.names[..at].iter().any(|other| other.text == name.text) {
                let message = format!("argument name \"{}\" used more than once", name.text);
                return Err(self.error(SqlState::SYNTAX_ERROR, name.location, message));
            }
        }
        Ok(())
    }
}

fn parameter_of(argument: &Expression) -> Option<usize> {
    match argument.kind {
        ExpressionKind::Parameter(at) => Some(at),
        _ => None,
    }
}

/// Returns the position of the argument for each parameter, or `None` for a default.
/// Returns nothing if the parameters do not match.
fn assign(
    call: &Call,
    arguments: &[Expression],
    parameters: &[Parameter],
) -> Option<Vec<Option<usize>>> {
    let first_named = arguments.len() - call.names.len();
    let mut assigned = vec![None; parameters.len()];
    for (at, argument) in arguments.iter().enumerate() {
        let position = match at.checked_sub(first_named) {
            None => at,
            Some(named) => {
                let name = &call.names[named].text;
                parameters
                    .iter()
                    .position(|parameter| parameter.name == name)?
            }
        };
        let fits = can_coerce(
            &argument.ty,
            &parameters.get(position)?.ty,
            Strength::Implicit,
        );
        if !fits || call.variadic || assigned[position].replace(at).is_some() {
            return None;
        }
    }
    let mut pairs = assigned.iter().zip(parameters);
    let is_complete =
        pairs.all(|(argument, parameter)| argument.is_some() || parameter.default.is_some());
    is_complete.then_some(assigned)
}
