//! Calls of routines: overload resolution and default arguments.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::denied;
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_catalog::routine::{Routine, TRIGGER, stored_id};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_expression::coerce::Strength;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve::{Callee, Chosen};
use pyql_expression::function::{Parameter, RoutineCall, names, registry};
use pyql_expression::invocation::CallTarget;
use pyql_expression::replay::Repetition;
use pyql_expression::visit;
use pyql_parser::syntax::{Call, Expr, Location, Name, Node};
use pyql_plan::routine_effects::RoutineEffects;
use pyql_types::{Type, Value};

use super::function::argument_locations;
use crate::expression::volatility::is_same_everywhere;
use crate::names::scope::Clause;
use crate::{Binder, dotted};

/// How the arguments of a call fit a routine.
pub(crate) struct Fit<'a> {
    pub(crate) routine: &'a Arc<Routine>,
    /// For each argument the position of its input.
    pub(crate) inputs: Vec<usize>,
    /// Whether the last input is an array of several arguments.
    is_spread: bool,
}

impl<'a> Binder<'a> {
    /// The candidate routines for a path. Temporary ones are found only by a qualified name.
    pub fn routines(&self, path: &[Name]) -> Result<Vec<&'a Arc<Routine>>> {
        let schema = &**self.binding.schema;
        if schema.routines.is_empty() {
            return Ok(Vec::new());
        }
        let Some((name, qualifiers)) = path.split_last() else {
            return Ok(Vec::new());
        };
        if let Some(id) = stored_id(&name.text) {
            let found = schema.routines.get(&id);
            let actor = &self.binding.context.actor;
            let found =
                found.filter(|routine| self.stored || actor.may_use(schema, routine.namespace));
            return Ok(found.into_iter().collect::<Vec<_>>());
        }
        let mut searched = self.searched(qualifiers)?;
        searched.retain(|namespace| *namespace != Namespace::Temporary || !qualifiers.is_empty());
        Ok(schema.routines_named(&searched, &name.text))
    }

    /// The name of a function in FROM and of its column.
    pub(crate) fn routine_label(&self, call: &Call) -> String {
        let name = call.name.last().map_or("", |name| &name.text);
        self.binding.schema.function_name(name).to_owned()
    }

    /// The name of the only OUT parameter of the routine that an expression calls.
    pub(crate) fn output_name(&self, call: &Expression) -> Option<String> {
        let mut outputs = self
            .binding
            .schema
            .routine_with(call.called_routine()?.0)?
            .outputs();
        let only = outputs
            .next()
            .filter(|output| !output.name.is_empty() && outputs.next().is_none())?;
        Some(only.name.clone())
    }

    /// Binds a call if it resolves to a user's routine.
    pub(crate) fn routine_call(
        &mut self,
        call: &Call,
        location: Location,
    ) -> Result<Option<Expression>> {
        let routines = self.routines(&call.name)?;
        if !routines.is_empty()
            && call
                .arguments
                .iter()
                .any(|argument| self.is_placeholder(argument))
        {
            let mut call = call.clone();
            call.arguments
                .retain(|argument| !self.is_placeholder(argument));
            call.names.truncate(call.arguments.len());
            return self.routine_call(&call, location);
        }
        let is_possible =
            |routine: &&Arc<Routine>| call.over.is_none() || routine.aggregate.is_some();
        let routines: Vec<_> = routines.into_iter().filter(is_possible).collect();
        if routines.is_empty() {
            return Ok(None);
        }
        let Some((name, qualifiers)) = call.name.split_last() else {
            return Ok(None);
        };
        let schema = &**self.binding.schema;
        let is_built_in = registry::named(&name.text)
            .any(|function| self.finds_function(qualifiers, &function))
            || !self.server_overloads(call).is_empty();
        // Stored texts name a routine by its id.
        if is_built_in
            && (self.stored
                || routines
                    .iter()
                    .all(|routine| Fit::of(routine, call).is_none()))
        {
            return Ok(None);
        }
        let arguments = self.expressions(&call.arguments)?;
        let Some((fit, chosen)) = self.choose_routine(call, &routines, &arguments, location)?
        else {
            return Ok(None);
        };
        if fit.routine.is_procedure {
            let message = format!("{} is a procedure", signature(call, &arguments));
            let error = self.error(SqlState::WRONG_OBJECT_TYPE, location, message);
            return Err(error.hint("To call a procedure, use CALL."));
        }
        if let Some(notes) = &mut self.notes {
            notes.routines.insert(location, fit.routine.id);
        }
        let type_of = |oid| chosen.type_of(&parameter(oid, schema).ok_or_else(no_type)?);
        if let Some(aggregate) = &fit.routine.aggregate {
            self.check_call(fit.routine)?;
            let types = (
                chosen.arguments.clone(),
                type_of(aggregate.state)?,
                type_of(fit.routine.result)?,
            );
            return self
                .aggregate_call(fit.routine, types, call, location)
                .map(Some);
        }
        self.only_plain(call, &name.text, location)?;
        let arguments = self.complete(&fit, &chosen, arguments, &argument_locations(call))?;
        let result = self.result_type(fit.routine, &chosen)?;
        self.called(fit.routine, arguments, result, location)
            .map(Some)
    }

    /// Binds the call of an operator's function, which has an input for each operand.
    pub(crate) fn call_for_operator(
        &mut self,
        routine: &Arc<Routine>,
        chosen: &Chosen,
        operands: Vec<Expression>,
        locations: &[Location],
    ) -> Result<Expression> {
        let fit = Fit {
            routine,
            inputs: (0..operands.len()).collect(),
            is_spread: false,
        };
        let arguments = self.complete(&fit, chosen, operands, locations)?;
        let result = self.result_type(routine, chosen)?;
        let location = locations.first().copied().unwrap_or(Location(0));
        self.called(routine, arguments, result, location)
    }

    /// Whether an argument is a parameter of the type `void`, which pgJDBC passes for an output.
    fn is_placeholder(&self, argument: &Expr) -> bool {
        let Node::Parameter(number) = argument.node else {
            return false;
        };
        let ty = self.parameters.get((number as usize).wrapping_sub(1));
        self.variables.is_none() && ty == Some(&Some(Type::Void))
    }

    /// Finds the routine that suits the arguments best. `None` if there is none, or a built-in
    /// function or one of the server suits them better.
    pub(crate) fn choose_routine(
        &self,
        call: &Call,
        routines: &[&'a Arc<Routine>],
        arguments: &[Expression],
        location: Location,
    ) -> Result<Option<(Fit<'a>, Chosen)>> {
        if routines.is_empty() {
            return Ok(None);
        }
        let Some((name, qualifiers)) = call.name.split_last() else {
            return Ok(None);
        };
        let mut fits: Vec<_> = routines
            .iter()
            .filter_map(|routine| Fit::of(routine, call))
            .collect();
        // A routine hides a variadic one that would take the same arguments.
        let plain = fits.iter().filter(|fit| !fit.is_spread);
        let plain: Vec<_> = plain
            .map(|fit| fit.parameters(self.binding.schema))
            .collect();
        fits.retain(|fit| !fit.is_spread || !plain.contains(&fit.parameters(self.binding.schema)));
        let built_in: Vec<_> = registry::named(&name.text)
            .filter(|function| self.finds_function(qualifiers, function))
            .collect();
        fits.retain(|fit| fit.parameters(self.binding.schema).is_some());
        let own = fits
            .iter()
            .filter_map(|fit| fit.parameters(self.binding.schema));
        let own: Vec<_> = own.collect();
        let of_server = self.server_overloads(call).into_iter();
        let of_server = of_server
            .map(|overload| overload.parameters)
            .filter(|all| !own.contains(all));
        let candidates = own.iter().cloned().chain(of_server);
        let shown = dotted(&call.name);
        let chosen = self.choose(
            Callee::Function(&shown),
            &built_in,
            candidates,
            arguments,
            location,
        )?;
        let chosen = chosen.filter(|chosen| chosen.position < fits.len());
        Ok(chosen.map(|chosen| (fits.swap_remove(chosen.position), chosen)))
    }

    /// The type of a routine's result, with the names and types of its outputs if it has several.
    pub(crate) fn result_type(&self, routine: &Routine, chosen: &Chosen) -> Result<Type> {
        let type_of =
            |oid| chosen.type_of(&parameter(oid, self.binding.schema).ok_or_else(no_type)?);
        if routine.outputs().count() < 2 {
            return type_of(routine.result);
        }
        let outputs = routine.outputs().zip(1..);
        let fields =
            outputs.map(|(output, number)| Ok((output_name(output, number), type_of(output.ty)?)));
        fields.collect::<Result<_>>().map(Type::Row)
    }

    /// Binds `t.f` as the call `f(t)`, if a routine takes the row of this table. Definitions could
    /// not store that form.
    pub(crate) fn computed_column(
        &mut self,
        path: &[Name],
        location: Location,
    ) -> Result<Option<Expression>> {
        let ([row, name], None, false) = (path, &self.notes, self.as_written) else {
            return Ok(None);
        };
        let row = vec![row.clone()];
        let name = vec![name.clone()];
        let ty = self
            .qualified_item(&row, &row)
            .ok()
            .and_then(|(_, item)| item.table.as_ref()?.row_type_oid());
        if !self
            .routines(&name)?
            .iter()
            .any(|routine| ty.is_some_and(|ty| routine.signature().first() == Some(&ty)))
        {
            return Ok(None);
        }
        let node = Node::Star(row);
        let call = Call::plain(name, vec![Expr { location, node }]);
        self.function_call(&call, location).map(Some)
    }

    /// Returns an argument of the right type for each input.
    pub(crate) fn complete(
        &mut self,
        fit: &Fit<'_>,
        chosen: &Chosen,
        arguments: Vec<Expression>,
        locations: &[Location],
    ) -> Result<Vec<Expression>> {
        let schema = self.binding.schema;
        let count = fit.routine.passed().count();
        let mut given: Vec<Vec<Expression>> = vec![Vec::new(); count];
        let parameters = fit.parameters(schema).unwrap_or_default();
        let inferred = self.inferred_types(&parameters, &arguments);
        let mut converted = self.converted(chosen, arguments, locations)?;
        self.guard_inferred(&mut converted, &inferred)?;
        for (at, argument) in converted.into_iter().enumerate() {
            given[fit.inputs[at]].push(argument);
        }
        let mut complete = Vec::with_capacity(count);
        for (input, mut given) in fit.routine.passed().zip(given) {
            let ty = chosen.type_of(&parameter(input.ty, schema).ok_or_else(no_type)?)?;
            let value = match (&input.default, given.pop()) {
                (_, Some(last)) if fit.is_spread && complete.len() + 1 == count => {
                    given.push(last);
                    Expression {
                        kind: ExpressionKind::Array(given),
                        ty,
                    }
                }
                (_, Some(only)) => only,
                (default, None) => {
                    let default = match default {
                        Some(sql) => self.stored_expression(sql)?,
                        None => Expression::constant(Value::Null, Type::Unknown),
                    };
                    self.coerce(default, &ty, Strength::Assignment, Location(0))?
                }
            };
            complete.push(match schema.type_with(input.ty) {
                Some(declared) if input.mode.is_input() => self.guarded(value, &declared)?,
                _ => value,
            });
        }
        Ok(complete)
    }

    /// Fails without the privilege EXECUTE. Calls in definitions are checked when they are made.
    pub(crate) fn check_call(&self, routine: &Routine) -> Result<()> {
        self.checked.code.borrow_mut().insert(routine.id.0);
        if self.stored || self.as_written || self.notes.is_some() || self.may_call(routine) {
            Ok(())
        } else {
            Err(denied(self.binding.schema, routine.id.0))
        }
    }

    pub(crate) fn may_call(&self, routine: &Routine) -> bool {
        let actor = &self.binding.context.actor;
        let schema = self.binding.schema;
        actor.may(schema, routine.id.0, Kind::Routine, Privileges::EXECUTE)
    }

    pub(crate) fn called(
        &mut self,
        routine: &Routine,
        mut arguments: Vec<Expression>,
        ty: Type,
        location: Location,
    ) -> Result<Expression> {
        let effects = RoutineEffects::of(routine, self.binding.schema);
        self.note_result_collations(routine);
        let clause = self
            .scopes
            .last()
            .map(|scope| scope.clause)
            .filter(|clause| !self.stored || matches!(clause, Clause::Index | Clause::Predicate));
        let is_in_index = matches!(clause, Some(Clause::Index | Clause::Predicate));
        let is_key = is_in_index && self.is_computed_key;
        self.check_call(routine)?;
        let is_kept = self.stored
            || self.as_written
            || self.notes.is_some()
            || is_in_index
            || clause == Some(Clause::From);
        if effects.allows_inlining()
            && (is_key || !is_kept || self.inlined > 0)
            && let Some(inlined) = self.inlined(routine, &arguments, &ty)
            && (!is_key || is_same_everywhere(&inlined))
            && (is_key || self.inlined > 0 || self.has_collation_of(&inlined, &arguments))
        {
            return Ok(inlined);
        }
        if is_key && routine.is_immutable() {
            return self.unsupported(
                "a unique index on a function that is more than one immutable expression in SQL",
                location,
            );
        }
        // Views and policies keep the call. PostgreSQL inlines it, and so can search an index for
        // a function that is VOLATILE only because its author has declared nothing else.
        let has_stable_body = self.stored
            && self.inlined == 0
            && routine.is_volatile()
            && effects.allows_inlining()
            && self
                .inlined(routine, &arguments, &ty)
                .is_some_and(|body| !visit::is_volatile(&body));
        let function = if has_stable_body {
            RoutineCall::Direct { is_volatile: false }.function()
        } else {
            kind_of_call(routine, effects).function()
        };
        let target = CallTarget {
            routine: routine.id.0,
            collation: self.input_collation(routine, &arguments)?,
        };
        arguments.insert(
            0,
            Expression::constant(Value::Int(target.packed()), Type::Int8),
        );
        Ok(Expression {
            kind: ExpressionKind::Call {
                function,
                arguments,
            },
            ty,
        })
    }
}

/// Chooses how to call a routine, according to its possible effects.
fn kind_of_call(routine: &Routine, effects: RoutineEffects) -> RoutineCall {
    let is_volatile = effects.is_volatile || routine.is_volatile();
    if !effects.needs_session {
        return RoutineCall::Direct { is_volatile };
    }
    let repetition = if effects.changes || effects.is_opaque && routine.is_volatile() {
        Repetition::Changing
    } else if effects.is_opaque {
        Repetition::StableChanging
    } else if is_volatile {
        Repetition::Harmless
    } else {
        Repetition::Same
    };
    if routine.returns_set {
        RoutineCall::SessionSet(repetition)
    } else {
        RoutineCall::Session(repetition)
    }
}

impl<'a> Fit<'a> {
    fn of(routine: &'a Arc<Routine>, call: &Call) -> Option<Fit<'a>> {
        let all = routine.passed().collect::<Vec<_>>();
        let count = call.arguments.len();
        let is_spread =
            routine.is_variadic() && !call.variadic && call.names.is_empty() && count >= all.len();
        let last = if is_spread { all.len() - 1 } else { usize::MAX };
        let mut inputs: Vec<usize> = (0..count - call.names.len())
            .map(|at| at.min(last))
            .collect();
        for name in &call.names {
            inputs.push(
                all.iter()
                    .position(|parameter| parameter.name == name.text)
                    .filter(|at| !inputs.contains(at))?,
            );
        }
        let is_complete = all
            .iter()
            .enumerate()
            .all(|(at, parameter)| parameter.default.is_some() || inputs.contains(&at));
        (is_complete && inputs.iter().all(|at| *at < all.len())).then_some(Fit {
            routine,
            inputs,
            is_spread,
        })
    }

    /// The parameter for each argument.
    fn parameters(&self, schema: &Schema) -> Option<Vec<Parameter>> {
        let types: Vec<u32> = self
            .routine
            .passed()
            .map(|parameter| parameter.ty)
            .collect();
        let of_input = |at: &usize| {
            Some(match parameter(types[*at], schema)? {
                whole if !self.is_spread || at + 1 < types.len() => whole,
                Parameter::Of(array) => Parameter::Of(array.element().base()),
                Parameter::CompatibleArray => Parameter::Compatible,
                _ => Parameter::AnyElement,
            })
        };
        self.inputs.iter().map(of_input).collect()
    }
}

/// The argument types that a declared parameter type accepts.
pub(crate) fn parameter(oid: u32, schema: &Schema) -> Option<Parameter> {
    Some(match pyql_catalog::routine::pseudo_type_name(oid) {
        Some("anyelement") => Parameter::AnyElement,
        Some("anyarray") => Parameter::AnyArray,
        Some("anynonarray") => Parameter::AnyNonArray,
        Some("anyenum") => Parameter::AnyEnum,
        Some("anycompatible") => Parameter::Compatible,
        Some("anycompatiblearray") => Parameter::CompatibleArray,
        Some("anyrange") => Parameter::AnyRange,
        Some("anymultirange") => Parameter::AnyMultirange,
        Some("anycompatiblerange") => Parameter::CompatibleRange,
        Some("anycompatiblemultirange") => Parameter::CompatibleMultirange,
        _ if oid == TRIGGER => Parameter::Of(Type::Void),
        _ => Parameter::Of(schema.type_with(oid)?.base()),
    })
}

/// The name of the column for the output with this number.
pub(crate) fn output_name(output: &pyql_catalog::routine::Parameter, number: usize) -> String {
    if output.name.is_empty() {
        format!("column{number}")
    } else {
        output.name.clone()
    }
}

/// Returns a call as error messages show it, such as `f(unknown, a => integer)`.
pub(crate) fn signature(call: &Call, arguments: &[Expression]) -> String {
    let first_named = arguments.len() - call.names.len();
    let types = arguments.iter().enumerate().map(|(at, argument)| {
        let ty = names::type_name(&argument.ty);
        match at.checked_sub(first_named) {
            Some(named) => format!("{} => {ty}", call.names[named].text),
            None => ty,
        }
    });
    let types = types.collect::<Vec<_>>().join(", ");
    format!("{}({types})", dotted(&call.name))
}

fn no_type() -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        "a type of the function no longer exists",
    )
}
