//! Calls a function with the elements of an array as its last arguments.

use pyql_base::error::{Error, Result};
use pyql_base::limits::spend;
use pyql_types::{Type, Value};

use super::arguments::text;
use super::definition::{Definition, untyped};
use super::{ArgumentTypes, Call, FunctionBody, Intrinsic, json_build, string, system, template};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] =
    &[&[
        untyped!("pyql_spread", fn(text, variadic<any>) -> text, spread)
            .non_strict().stable().unlisted(),
    ]];

/// The topics that have functions of any number of any values.
const TOPICS: [&[&[Definition]]; 4] = [
    json_build::TABLES,
    string::TABLES,
    system::TABLES,
    &[template::printf::FUNCTIONS],
];

/// The arguments are the name of the function, those before the array, and the array.
fn spread(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let unknown = || Error::internal("no function with variadic arguments");
    let [name, before @ .., array] = arguments else {
        return Err(unknown());
    };
    let name = &**text(name)?;
    let mut all = TOPICS.into_iter().flatten().copied().flatten();
    let found = all.find(|function| {
        function.name == name && function.variadic_index() == Some(before.len().min(1))
    });
    let found = found.ok_or_else(unknown)?;
    let FunctionBody::Scalar(body) = found.body else {
        return Err(unknown());
    };
    let elements: &[Value] = match array {
        Value::Array(array) => &array.values,
        _ if found.intrinsic == Some(Intrinsic::Format) => &[],
        _ => return Ok(Value::Null),
    };
    spend(elements.len())?;
    let values = [before, elements].concat();
    let mut types: Vec<Type> = (1..=before.len())
        .map(|at| call.argument_type(at).clone())
        .collect();
    types.resize(
        values.len(),
        call.argument_type(before.len() + 1).element().clone(),
    );
    let arguments = ArgumentTypes::Types(&types);
    body(&Call { arguments, ..*call }, &values)
}
