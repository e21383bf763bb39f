//! `pg_input_is_valid` and `pg_input_error_info`, which try to read a text as a type, and
//! `to_regtypemod`.

use std::cell::Cell;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::{Row, Type, Value};

use super::Call;
use super::definition::{Definition, rows, scalar};
use crate::binding::{Binding, type_named};
use crate::context::Context;
use crate::evaluate::cast::cast;
use crate::invocation::too_deep;

/// The maximum number of nested calls. The check of a domain can test its value against that domain.
const DEPTH_MAX: u32 = 3;

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Restores the depth from before a call when it is dropped.
struct OuterDepth(u32);

impl Drop for OuterDepth {
    fn drop(&mut self) {
        DEPTH.set(self.0);
    }
}

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("pg_input_is_valid", fn(Call, text, text) -> bool, |call, text, ty| {
        Ok(refusal(call, text, ty)?.is_none())
    }).stable(),
    rows!(
        "pg_input_error_info",
        fn(Call, text, text) -> (message: text, detail: text, hint: text, sql_error_code: text),
        error_info,
    ).stable(),
    scalar!("to_regtypemod", fn(Call, text) -> int4, modifier).stable(),
];

fn binding(context: &Context) -> Binding<'_> {
    Binding {
        schema: &context.schema,
        system: &context.system,
        context,
    }
}

fn modifier(call: &Call<'_>, name: &str) -> Result<Option<i64>> {
    const UNKNOWN: [SqlState; 2] = [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME];
    match type_named(name, &binding(call.context)) {
        Ok(ty) => Ok(Some(ty.modifier().into())),
        Err(error) if UNKNOWN.contains(&error.state()) => Ok(None),
        Err(error) => Err(error.without_position()),
    }
}

fn refusal(call: &Call<'_>, text: &str, ty: &str) -> Result<Option<Error>> {
    let outer = OuterDepth(DEPTH.replace(DEPTH.get() + 1));
    if outer.0 >= DEPTH_MAX {
        return Err(too_deep());
    }
    let context = call.context;
    let binding = binding(context);
    let declared = type_named(ty, &binding).map_err(Error::without_position)?;
    let guard = binding.guard(&declared)?;
    let value = cast(
        Value::text(text),
        &Type::Text,
        &declared.base(),
        false,
        context,
    );
    match value.and_then(|value| guard.check(&value, context)) {
        Err(error) if !error.is_of_input() => Err(error),
        checked => Ok(checked.err()),
    }
}

fn error_info(call: &Call<'_>, text: &str, ty: &str) -> Result<Vec<Row>> {
    let error = refusal(call, text, ty)?;
    let fields = error.as_ref().map(Error::report).map(|report| {
        [
            Some(report.message.as_str()),
            report.detail.as_deref(),
            report.hint.as_deref(),
            Some(report.state.as_str()),
        ]
    });
    let row = fields
        .unwrap_or_default()
        .map(|field| field.map_or(Value::Null, Value::text));
    Ok(vec![row.to_vec()])
}
