//! `pg_input_is_valid` and `pg_input_error_info`, which try to read a text as a type.

use std::cell::Cell;

use pyql_base::error::{Error, Result};
use pyql_types::{Row, Type, Value};

use super::Call;
use super::definition::{Definition, rows, scalar};
use crate::binding::{Binding, type_named};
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
];

/// Whether the input has caused an error, as opposed to a limit or a cancellation.
pub(super) fn is_of_input(error: &Error) -> bool {
    matches!(&error.state().class(), b"22" | b"23" | b"3F" | b"42")
}

fn refusal(call: &Call<'_>, text: &str, ty: &str) -> Result<Option<Error>> {
    let outer = OuterDepth(DEPTH.replace(DEPTH.get() + 1));
    if outer.0 >= DEPTH_MAX {
        return Err(too_deep());
    }
    let context = call.context;
    let binding = Binding {
        schema: &context.schema,
        system: &context.system,
        context,
    };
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
        Err(error) if !is_of_input(&error) => Err(error),
        checked => Ok(checked.err()),
    }
}

fn error_info(call: &Call<'_>, text: &str, ty: &str) -> Result<Vec<Row>> {
    let error = refusal(call, text, ty)?;
    let fields = error.as_ref().map(Error::report).map(|it| {
        [
            Some(it.message.as_str()),
            it.detail.as_deref(),
            it.hint.as_deref(),
            Some(it.state.as_str()),
        ]
    });
    let row = fields
        .unwrap_or_default()
        .map(|it| it.map_or(Value::Null, Value::text));
    Ok(vec![row.to_vec()])
}
