//! Types used as functions: `date(x)`, `text(x)`, `int4(x)` and others are
//! casts.
//!
//! Function resolution refuses them if there is no such cast.

use pyql_base::error::Result;
use pyql_types::{Type, Value};

use super::definition::{Definition, scalar};
use super::{Call, Function, Parameter, Returns};
use crate::coerce;
use crate::coerce::Strength;
use crate::evaluate::cast;

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("bool", "any -> bool", convert).stable(),
    scalar("int2", "any -> int2", convert).stable(),
    scalar("int4", "any -> int4", convert).stable(),
    scalar("int8", "any -> int8", convert).stable(),
    scalar("float4", "any -> float4", convert).stable(),
    scalar("float8", "any -> float8", convert).stable(),
    scalar("numeric", "any -> numeric", convert).stable(),
    scalar("text", "any -> text", convert).stable(),
    scalar("varchar", "any -> varchar", convert).stable(),
    scalar("bpchar", "any -> bpchar", convert).stable(),
    scalar("name", "any -> name", convert).stable(),
    scalar("bytea", "any -> bytea", convert).stable(),
    scalar("date", "any -> date", convert).stable(),
    scalar("time", "any -> time", convert).stable(),
    scalar("timetz", "any -> timetz", convert).stable(),
    scalar("timestamp", "any -> timestamp", convert).stable(),
    scalar("timestamptz", "any -> timestamptz", convert).stable(),
    scalar("interval", "any -> interval", convert).stable(),
    scalar("uuid", "any -> uuid", convert).stable(),
    scalar("json", "any -> json", convert).stable(),
    scalar("jsonb", "any -> jsonb", convert).stable(),
    scalar("inet", "any -> inet", convert).stable(),
    scalar("cidr", "any -> cidr", convert).stable(),
    scalar("macaddr", "any -> macaddr", convert).stable(),
    scalar("macaddr8", "any -> macaddr8", convert).stable(),
    scalar("money", "any -> money", convert).stable(),
    scalar("tsvector", "any -> tsvector", convert).stable(),
    scalar("tsquery", "any -> tsquery", convert).stable(),
    scalar("regconfig", "any -> regconfig", convert).stable(),
    scalar("xml", "any -> xml", convert).stable(),
    scalar("oid", "any -> oid", convert).stable(),
    scalar("regclass", "any -> regclass", convert).stable(),
    scalar("regtype", "any -> regtype", convert).stable(),
]];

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
        (Returns::Of(to), [from]) if function.is_conversion() => {
            // For a row, `name(row)` would mean its field of that name.
            !(from.is_record() && to.is_string())
                && coerce::can_coerce(from, to, Strength::Explicit)
        }
        _ => true,
    }
}

impl Function {
    /// Whether it is a cast that is written as a call.
    pub fn is_conversion(&self) -> bool {
        self.arguments == [Parameter::Any]
            && matches!(&self.result, Returns::Of(to) if self.name == to.catalog_name())
    }
}
