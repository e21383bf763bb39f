//! Types used as functions: `date(x)`, `text(x)`, `int4(x)` and others are
//! casts.
//!
//! Function resolution refuses them if there is no such cast.

use pyql_base::error::Result;
use pyql_types::{Type, Value};

use super::definition::{Definition, scalar};
use super::{Call, Function, Intrinsic, Returns};
use crate::coerce;
use crate::coerce::Strength;
use crate::evaluate::cast;

pub(super) const TABLES: &[&[Definition]] = &[&[
    conversion("bool", "any -> bool"),
    conversion("int2", "any -> int2"),
    conversion("int4", "any -> int4"),
    conversion("int8", "any -> int8"),
    conversion("float4", "any -> float4"),
    conversion("float8", "any -> float8"),
    conversion("numeric", "any -> numeric"),
    conversion("text", "any -> text"),
    conversion("varchar", "any -> varchar"),
    conversion("bpchar", "any -> bpchar"),
    conversion("name", "any -> name"),
    conversion("bytea", "any -> bytea"),
    conversion("date", "any -> date"),
    conversion("time", "any -> time"),
    conversion("timetz", "any -> timetz"),
    conversion("timestamp", "any -> timestamp"),
    conversion("timestamptz", "any -> timestamptz"),
    conversion("interval", "any -> interval"),
    conversion("uuid", "any -> uuid"),
    conversion("json", "any -> json"),
    conversion("jsonb", "any -> jsonb"),
    conversion("inet", "any -> inet"),
    conversion("cidr", "any -> cidr"),
    conversion("macaddr", "any -> macaddr"),
    conversion("macaddr8", "any -> macaddr8"),
    conversion("money", "any -> money"),
    conversion("tsvector", "any -> tsvector"),
    conversion("tsquery", "any -> tsquery"),
    conversion("regconfig", "any -> regconfig"),
    conversion("xml", "any -> xml"),
    conversion("oid", "any -> oid"),
    conversion("regclass", "any -> regclass"),
    conversion("regtype", "any -> regtype"),
]];

const fn conversion(name: &'static str, signature: &'static str) -> Definition {
    scalar(name, signature, convert)
        .stable()
        .intrinsic(Intrinsic::Conversion)
}

fn convert(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let from = call.argument_type(0);
    cast::cast(
        arguments[0].clone(),
        from,
        call.result_type,
        true,
        call.context,
    )
}

/// Whether a function can take these arguments. This is false only for a
/// conversion for which there is no cast.
pub(super) fn is_possible(function: &Function, arguments: &[Type]) -> bool {
    match (&function.result, arguments) {
        (Returns::Of(to), [from]) if function.is(Intrinsic::Conversion) => {
            // For a row, `name(row)` would mean its field of that name.
            !(from.is_record() && to.is_string())
                && coerce::can_coerce(from, to, Strength::Explicit)
        }
        _ => true,
    }
}
