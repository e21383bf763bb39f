//! Functions of enums. Most use only the type of their argument.

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_types::compare::compare;
use pyql_types::{Type, Value};

use super::Call;
use super::array::one_dimensional;
use super::definition::{Definition, scalar};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("enum_first", fn(Call, anyenum) -> anyelement, |call, _| {
        values(call).next().ok_or_else(|| empty(call))
    }).non_strict().stable(),
    scalar!("enum_last", fn(Call, anyenum) -> anyelement, |call, _| {
        values(call).next_back().ok_or_else(|| empty(call))
    }).non_strict().stable(),
    scalar!("enum_range", fn(Call, anyenum) -> anyarray, |call, _| {
        Ok(range(call, &Value::Null, &Value::Null))
    }).non_strict().stable(),
    scalar!("enum_range", fn(Call, anyenum, anyenum) -> anyarray, |call, left, right| {
        Ok(range(call, left, right))
    }).non_strict().stable(),
    scalar!("enum_cmp", fn(anyenum, anyenum) -> int4, |left, right| {
        Ok(compare(left, right) as i64)
    }),
]];

fn values(call: &Call<'_>) -> impl DoubleEndedIterator<Item = Value> {
    let labels = match call.argument_type(0) {
        Type::Defined(defined) => defined.labels(),
        _ => &[],
    };
    labels
        .iter()
        .map(|label| Value::Enum(Arc::clone(&label.value)))
}

/// The values between two bounds. NULL stands for the first or last one.
fn range(call: &Call<'_>, first: &Value, last: &Value) -> Value {
    let within = |label: &Value| {
        (first.is_null() || compare(first, label).is_le()) && compare(label, last).is_le()
    };
    one_dimensional(
        call.argument_type(0).clone(),
        values(call).filter(within).collect(),
    )
}

fn empty(call: &Call<'_>) -> Error {
    let message = format!("enum {} contains no values", call.argument_type(0));
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
