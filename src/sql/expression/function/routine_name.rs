//! The names of routines as values of the types regproc and regprocedure.

use pyql_base::error::{Error, Result, SqlState};

use super::{names, type_names};
use crate::context::Context;

/// The oid of the routine that a regproc or regprocedure literal names, if it names one.
pub fn oid(text: &str, context: &Context) -> Result<Option<u32>> {
    let (name, types) = match text
        .trim()
        .strip_suffix(')')
        .and_then(|call| call.split_once('('))
    {
        Some((name, types)) => (
            name,
            Some(
                types
                    .split(',')
                    .map(str::trim)
                    .filter(|name| !name.is_empty()),
            ),
        ),
        None => (text, None),
    };
    let mut found = match &names::split_name(name).unwrap_or_default()[..] {
        [name] => context
            .schema
            .routines_named(&names::search_path(context), name),
        [schema, name] => context
            .schema
            .routines_named(context.schema.namespace_named(schema).as_slice(), name),
        _ => Vec::new(),
    };
    if !found.is_empty()
        && let Some(types) = types
    {
        let oid = |name| type_names::oid(name, context);
        let types = types.map(oid).collect::<Result<Vec<_>>>()?;
        found.retain(|routine| routine.signature() == types);
    }
    match found[..] {
        [_, _, ..] => Err(Error::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("more than one function named \"{text}\""),
        )),
        _ => Ok(found.first().map(|routine| routine.id.0)),
    }
}

/// The name of the routine with an oid, as regproc or regprocedure prints it.
pub fn name(oid: i64, with_types: bool, context: &Context) -> Option<String> {
    let routine = context.schema.routine_with(oid)?;
    Some(match with_types {
        true => names::routine_name(routine, context) + &type_names::signature(routine, context),
        false
            if context
                .schema
                .routines_named(&[routine.namespace], &routine.name)
                .len()
                > 1 =>
        {
            names::full_name(routine.namespace, &routine.name)
        }
        false => names::routine_name(routine, context),
    })
}
