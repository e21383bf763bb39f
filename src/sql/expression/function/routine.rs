//! The built-in functions through which expressions call routines. The first argument of each
//! is a [`CallTarget`], and the binder determines the type of the result.

use std::sync::{Arc, LazyLock};

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_types::{Row, Value};

use super::FunctionBody::{Rows, Scalar};
use super::arguments::int;
use super::definition::{Definition, define, signature};
use super::{Call, Function, FunctionRef, Intrinsic, RoutineCall, Visibility};
use crate::invocation::{CallTarget, Invocation};
use crate::replay::Repetition;
use crate::replay::Repetition::{Changing, Harmless, Same, StableChanging};

/// The function for each kind of call. They are not in the registry, so no name finds them.
static FUNCTIONS: LazyLock<Vec<Function>> = LazyLock::new(|| {
    let direct = [false, true].map(|is_volatile| RoutineCall::Direct { is_volatile });
    let in_session = [Same, Harmless, Changing, StableChanging]
        .into_iter()
        .flat_map(|repetition| {
            [
                RoutineCall::Session(repetition),
                RoutineCall::SessionSet(repetition),
            ]
        });
    direct
        .into_iter()
        .chain(in_session)
        .flat_map(|kind| kind.definition().functions())
        .collect()
});

impl RoutineCall {
    /// Returns the function through which an expression makes this kind of call.
    pub fn function(self) -> FunctionRef {
        let found = FUNCTIONS
            .iter()
            .find(|function| function.is(Intrinsic::Routine(self)));
        FunctionRef(found.expect("every kind of call has a function"))
    }

    fn definition(self) -> Definition {
        use RoutineCall::{Direct, Session, SessionSet};

        let body = match self {
            Direct { .. } => Scalar(alone),
            Session(Same) => Scalar(|call, a| value(call, a, Same)),
            Session(Harmless) => Scalar(|call, a| value(call, a, Harmless)),
            Session(Changing) => Scalar(|call, a| value(call, a, Changing)),
            Session(StableChanging) => Scalar(|call, a| value(call, a, StableChanging)),
            SessionSet(Same) => Rows(|call, a| set(call, a, Same)),
            SessionSet(Harmless) => Rows(|call, a| set(call, a, Harmless)),
            SessionSet(Changing) => Rows(|call, a| set(call, a, Changing)),
            SessionSet(StableChanging) => Rows(|call, a| set(call, a, StableChanging)),
        };
        let definition = define(
            "pyql_call",
            signature!(fn(int8, variadic<any>) -> text),
            body,
        )
        .non_strict()
        .visibility(Visibility::Internal)
        .intrinsic(Intrinsic::Routine(self));
        match self {
            Direct { is_volatile: false } | Session(Same) | SessionSet(Same) => definition.stable(),
            Direct { is_volatile: true } | Session(Harmless) | SessionSet(Harmless) => {
                definition.volatile()
            }
            Session(Changing | StableChanging) | SessionSet(Changing | StableChanging) => {
                definition.changes_state()
            }
        }
    }
}

/// Runs a routine that needs no session.
fn alone(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let replay = call.context.calling.replay.as_ref();
    if arguments.iter().any(Value::is_null) && replay.is_some_and(|replay| replay.is_guessing()) {
        return Ok(Value::Null);
    }
    match invocation(call, arguments)? {
        Some(invocation) => call.context.run_alone(&invocation),
        None => Ok(Value::Null),
    }
}

fn value(call: &Call<'_>, arguments: &[Value], repetition: Repetition) -> Result<Value> {
    let values = replayed(call, arguments, repetition)?;
    Ok(values
        .and_then(|values| values.first().cloned())
        .unwrap_or(Value::Null))
}

fn set(call: &Call<'_>, arguments: &[Value], repetition: Repetition) -> Result<Vec<Row>> {
    let values = replayed(call, arguments, repetition)?.unwrap_or_default();
    Ok(values.iter().map(|value| vec![value.clone()]).collect())
}

fn replayed(
    call: &Call<'_>,
    arguments: &[Value],
    repetition: Repetition,
) -> Result<Option<Arc<[Value]>>> {
    match (invocation(call, arguments)?, &call.context.calling.replay) {
        (None, _) => Ok(None),
        (Some(invocation), Some(replay)) => replay.result(invocation, repetition),
        (Some(invocation), None) => Err(Error::unsupported(format!(
            "calling the function {}, which runs statements, at this place",
            invocation.routine.name
        ))),
    }
}

/// `None` if the routine is strict and an argument is NULL.
fn invocation(call: &Call<'_>, arguments: &[Value]) -> Result<Option<Invocation>> {
    let target = CallTarget::unpacked(int(&arguments[0])?);
    let oid = i64::from(target.routine);
    let values = &arguments[1..];
    let routine = call
        .context
        .schema
        .routine_with(oid)
        .filter(|routine| routine.inputs().count() == values.len());
    let missing = || {
        Error::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("function with OID {oid} does not exist"),
        )
    };
    let routine = routine.ok_or_else(missing)?;
    let actor = &call.context.actor;
    let schema = &call.context.schema;
    actor.expect(schema, routine.id.0, Kind::Routine, Privileges::EXECUTE)?;
    if routine.options.is_strict && values.iter().any(Value::is_null) {
        return Ok(None);
    }
    let typed = values
        .iter()
        .zip(1..)
        .map(|(value, at)| (value.clone(), call.argument_type(at).clone()));
    Ok(Some(Invocation {
        routine: routine.clone(),
        arguments: typed.collect(),
        result: call.result_type.clone(),
        collation: target.collation,
        firing: None,
    }))
}
