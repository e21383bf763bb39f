//! The built-in functions through which expressions call routines. The first argument of each
//! is the oid of the routine, and the binder determines the type of the result.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::{Kind, Privileges};
use pyql_types::{Row, Value};

use super::Call;
use super::arguments::int;
use super::definition::{Definition, rows, scalar};
use crate::invocation::Invocation;
use crate::replay::Repetition;
use crate::replay::Repetition::{Changing, Harmless, Same, StableChanging};

const ANY: &str = "oid variadic any -> text";

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("pyql_call", ANY, alone).lenient().stable(),
    scalar("pyql_call_volatile", ANY, alone)
        .lenient()
        .volatile(),
    scalar("pyql_call_session", ANY, |call, a| value(call, a, Same))
        .lenient()
        .stable(),
    scalar("pyql_call_session_volatile", ANY, |call, a| {
        value(call, a, Harmless)
    })
    .lenient()
    .volatile(),
    scalar("pyql_call_session_changing", ANY, |call, a| {
        value(call, a, Changing)
    })
    .lenient()
    .volatile(),
    scalar("pyql_call_session_stable_changing", ANY, |call, a| {
        value(call, a, StableChanging)
    })
    .lenient()
    .volatile(),
    rows("pyql_call_session_rows_stable_changing", ANY, |call, a| {
        set(call, a, StableChanging)
    })
    .lenient()
    .volatile(),
    rows("pyql_call_session_rows", ANY, |call, a| set(call, a, Same))
        .lenient()
        .stable(),
    rows("pyql_call_session_rows_volatile", ANY, |call, a| {
        set(call, a, Harmless)
    })
    .lenient()
    .volatile(),
    rows("pyql_call_session_rows_changing", ANY, |call, a| {
        set(call, a, Changing)
    })
    .lenient()
    .volatile(),
]];

/// Runs a routine that needs no session.
fn alone(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let replay = call.context.calling.replay.as_ref();
    if arguments.iter().any(Value::is_null) && replay.is_some_and(|it| it.is_guessing()) {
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
        .and_then(|it| it.first().cloned())
        .unwrap_or(Value::Null))
}

fn set(call: &Call<'_>, arguments: &[Value], repetition: Repetition) -> Result<Vec<Row>> {
    let values = replayed(call, arguments, repetition)?.unwrap_or_default();
    Ok(values.iter().map(|it| vec![it.clone()]).collect())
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
    let oid = int(&arguments[0])?;
    let values = &arguments[1..];
    let routine = call
        .context
        .schema
        .routine_with(oid)
        .filter(|it| it.inputs().count() == values.len());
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
        firing: None,
    }))
}
