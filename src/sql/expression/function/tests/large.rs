//! Calls all functions with large values for a statement that has ended. Each
//! call must notice that soon, however long it would take.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Limits, NodeLimits, scope};
use pyql_types::{Array, Numeric, Type, Value, text};

use super::super::rows::all_rows;
use super::super::{ArgumentTypes, Call, FunctionBody, FunctionRef, Parameter, Returns, registry};
use super::context;
use crate::function::Intrinsic;

/// The length of large texts in bytes.
const TEXT_BYTES: usize = 256 << 10;

/// The length of templates and patterns, which take more work for each byte.
const ELEMENTS: usize = 1 << 14;

/// The maximum duration of one call in an unoptimised build on a busy machine.
/// Reading the values once takes some milliseconds and is allowed.
const CALL_MAX: Duration = Duration::from_secs(5);

/// The maximum size of a result, which is many times that of any argument.
const RESULT_BYTES_MAX: usize = 64 << 20;

/// Returns large values of a type, or an ordinary one if it has none.
fn large(ty: &Type) -> Vec<Value> {
    let json = format!("[{}1]", "1, ".repeat(ELEMENTS));
    match ty {
        Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Unknown => vec![
            Value::text("ab".repeat(TEXT_BYTES / 2)),
            Value::text("YYYY-MM-DD ".repeat(ELEMENTS / 8)),
            Value::text("9,".repeat(ELEMENTS / 2)),
            Value::text("(a|b)*".repeat(ELEMENTS / 64)),
            Value::text("%s".repeat(ELEMENTS / 2)),
            Value::text("{a,b}"),
            Value::text("a"),
        ],
        Type::Numeric(_) => vec![
            Value::Numeric(Numeric::parse(&"7".repeat(100_000)).expect("a number")),
            Value::Numeric(Numeric::parse(&format!("1.{}", "3".repeat(16_000))).expect("a number")),
            Value::Numeric(Numeric::from_i64(3)),
        ],
        Type::Bytea => vec![Value::Bytes(vec![200; TEXT_BYTES].into())],
        Type::Json => vec![Value::Json(json.into())],
        Type::Jsonb => vec![Value::Jsonb(json.into())],
        Type::Array(element) => {
            let value = large(element).pop().unwrap_or(Value::Null);
            let values = vec![value; ELEMENTS];
            vec![Value::Array(
                Array::one_dimensional((**element).clone(), values).into(),
            )]
        }
        Type::Record => vec![Value::Record(vec![Value::Int(1); ELEMENTS].into())],
        Type::Int2 => vec![Value::Int(30_000)],
        Type::Int4 | Type::Int8 => vec![Value::Int(30_000_000), Value::Int(3)],
        ty => {
            let context = context();
            let texts = ["2020-01-01", "1 day", "1", "t", "12:00"];
            let mut read = texts
                .iter()
                .filter_map(|literal| text::input(literal, ty, context.io()).ok());
            read.next().into_iter().collect()
        }
    }
}

fn types_of(function: FunctionRef, element: &Type) -> Vec<Type> {
    let one = |parameter: &Parameter| match parameter {
        Parameter::Of(ty) => ty.clone(),
        Parameter::AnyArray | Parameter::CompatibleArray => Type::Array(Box::new(element.clone())),
        _ => element.clone(),
    };
    function.arguments.iter().map(one).collect()
}

/// Returns the size of the result in bytes.
fn run(function: FunctionRef, call: &Call<'_>, values: &[Value]) -> Result<usize> {
    match function.body {
        FunctionBody::Scalar(body) => body(call, values).map(|value| value.heap_bytes()),
        FunctionBody::Rows(_) | FunctionBody::Series(_) => {
            let rows = all_rows(&function, call, values).transpose()?;
            Ok(rows.iter().flatten().flatten().map(Value::heap_bytes).sum())
        }
        FunctionBody::Aggregate(start) | FunctionBody::Ordered(start) => {
            let mut state = start(call);
            state.step(values)?;
            state.step(values)?;
            state.finish().map(|value| value.heap_bytes())
        }
        FunctionBody::Window => Ok(0),
    }
}

/// Combines each value of each argument with the first values of the others, and
/// with their last ones, which are small.
fn combinations(values: &[Vec<Value>]) -> Vec<Vec<Value>> {
    let mut combinations = Vec::new();
    for (position, of_argument) in values.iter().enumerate() {
        for value in of_argument {
            for others in [<[Value]>::first, <[Value]>::last] {
                let other = |all: &Vec<Value>| others(all).cloned().unwrap_or(Value::Null);
                let mut row: Vec<Value> = values.iter().map(other).collect();
                row[position] = value.clone();
                combinations.push(row);
            }
        }
    }
    combinations
}

#[test]
#[ignore = "run by ./test all"]
fn every_function_notices_that_its_statement_has_ended_nightly() {
    let context = context();
    let node = Arc::new(NodeLimits::new(Some(4 << 30), std::path::Path::new("/")));
    let limits = Arc::new(Limits::new(node, || false));
    let mut made = HashMap::new();
    let mut slow = Vec::new();
    for function in registry::all() {
        if function.is(Intrinsic::Sleep) {
            continue;
        }
        for element in [Type::Text, Type::NUMERIC] {
            let types = types_of(function, &element);
            let mut values: Vec<Vec<Value>> = Vec::new();
            for ty in &types {
                let name = ty.to_string();
                let made = made.entry(name).or_insert_with(|| large(ty));
                values.push(made.clone());
            }
            let result = match &function.result {
                Returns::Of(ty) => ty.clone(),
                Returns::Columns(columns) => Returns::row_type(columns),
                Returns::Array | Returns::CompatibleArray => Type::Array(Box::new(element.clone())),
                _ => element.clone(),
            };
            let call = Call {
                context: &context,
                arguments: ArgumentTypes::Types(&types),
                result_type: &result,
            };
            for arguments in combinations(&values) {
                let entered = limits.enter(None);
                scope::end(Error::new(
                    SqlState::QUERY_CANCELED,
                    "the statement has ended",
                ));
                let began = Instant::now();
                let size = run(function, &call, &arguments).unwrap_or(0);
                let took = began.elapsed();
                drop(entered);
                if took > CALL_MAX || size > RESULT_BYTES_MAX {
                    let bytes: Vec<usize> = arguments.iter().map(Value::heap_bytes).collect();
                    slow.push(format!("{took:?} {} {bytes:?} to {size}", function.sql_id));
                }
            }
            if function
                .arguments
                .iter()
                .all(|argument| matches!(argument, Parameter::Of(_)))
            {
                break;
            }
        }
    }
    assert!(slow.is_empty(), "{}", slow.join("\n"));
}
