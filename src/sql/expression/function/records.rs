//! JSON as rows with a column definition list: json_to_record,
//! json_to_recordset.
//! The populate functions take the columns from a composite type.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::checkpoint;
use pyql_types::array::{check_dimensions, checked};
use pyql_types::json::navigate;
use pyql_types::json::navigate::JsonKind;
use pyql_types::{Array, Row, Type, Value, json, text as text_io};

use super::arguments::{int, text};
use super::definition::{Definition, rows, scalar};
use super::json::readable;
use super::{ArgumentTypes, Call, Intrinsic, names};
use crate::context::Context;

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar!("json_populate_record", fn(Call, anyelement, json) -> anyelement, populate)
        .non_strict().stable().intrinsic(Intrinsic::PopulateRecord),
    rows!("json_populate_recordset", fn(Call, anyelement, json) -> anyelement, populate_set)
        .non_strict().stable().intrinsic(Intrinsic::PopulateRecord),
    scalar!("jsonb_populate_record", fn(Call, anyelement, jsonb) -> anyelement, populate)
        .non_strict().stable().intrinsic(Intrinsic::PopulateRecord),
    rows!("jsonb_populate_recordset", fn(Call, anyelement, jsonb) -> anyelement, populate_set)
        .non_strict().stable().intrinsic(Intrinsic::PopulateRecord),
    rows!("pyql_to_records", fn(Call, text, json, [text], [oid], [int4]) -> record, records)
        .unlisted(),
    rows!("pyql_to_records", fn(Call, text, jsonb, [text], [oid], [int4]) -> record, records)
        .unlisted(),
]];

struct Column<'a> {
    name: &'a str,
    ty: Type,
}

fn records(
    call: &Call<'_>,
    function: &str,
    json: &Value,
    column_names: &Array,
    type_oids: &Array,
    type_modifiers: &Array,
) -> Result<Vec<Row>> {
    let source = readable(json)?;
    let lists = (column_names, type_oids, type_modifiers);
    let mut columns = Vec::with_capacity(lists.0.values.len());
    let described = lists
        .0
        .values
        .iter()
        .zip(&lists.1.values)
        .zip(&lists.2.values);
    for ((name, oid), modifier) in described {
        let base = super::type_names::with_oid(int(oid)?, call.context);
        let base = base.ok_or_else(|| Error::internal("a column of an unknown type"))?;
        let modifier = i32::try_from(int(modifier)?).unwrap_or(-1);
        columns.push(Column {
            name: text(name)?,
            ty: names::with_modifier(base, modifier),
        });
    }
    let refused = |what: &str| {
        Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            // PostgreSQL reports the name of an internal function here.
            if function.ends_with("set") {
                format!("cannot call {function} on {what}")
            } else {
                format!("cannot call populate_composite on {what}")
            },
        )
    };
    let is_set = function.ends_with("set");
    match (navigate::kind(source), is_set) {
        (JsonKind::Object, false) => Ok(vec![record(call, source, &columns)?]),
        (JsonKind::Array, true) => navigate::elements(source)
            .map(|element| match navigate::kind(element) {
                JsonKind::Object => record(call, element, &columns),
                _ => Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("argument of {function} must be an array of objects"),
                )),
            })
            .collect(),
        (JsonKind::Object, true) => Err(refused("an object")),
        (JsonKind::Array, false) => Err(refused("an array")),
        _ => Err(refused("a scalar")),
    }
}

fn record(call: &Call<'_>, object: &str, columns: &[Column<'_>]) -> Result<Row> {
    checkpoint(0)?;
    let cell = |column: &Column<'_>| {
        navigate::field(object, column.name)
            .map_or(Ok(Value::Null), |part| converted(call, part, &column.ty))
    };
    columns.iter().map(cell).collect()
}

pub(super) fn converted(call: &Call<'_>, part: &str, ty: &Type) -> Result<Value> {
    checkpoint(0)?;
    match (ty, navigate::kind(part)) {
        (_, JsonKind::Null) => Ok(Value::Null),
        (Type::Json, _) => Ok(Value::Json(part.into())),
        (Type::Jsonb, _) => json::canonical(part).map(Value::Jsonb),
        (Type::Array(element), JsonKind::Array) => json_array(call, part, element),
        (_, JsonKind::Object) if ty.is_composite() => composite(call, part, ty, &Value::Null),
        _ => navigate::as_text(part)
            .map_or(Ok(Value::Null), |text| text_io::input(&text, ty, call.io())),
    }
}

/// Converts a JSON array. Arrays in it are further dimensions.
fn json_array(call: &Call<'_>, source: &str, element: &Type) -> Result<Value> {
    let mut level = vec![source];
    let mut dimensions = Vec::new();
    while let Some(first) = level
        .first()
        .filter(|first| navigate::kind(first) == JsonKind::Array)
    {
        let length = navigate::elements(first).count();
        if !level.iter().all(|json| {
            navigate::kind(json) == JsonKind::Array && navigate::elements(json).count() == length
        }) {
            return Err(Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                "malformed JSON array",
            ));
        }
        dimensions.push((length as i32, 1));
        check_dimensions(&dimensions)?;
        checkpoint(level.len() * length * size_of::<&str>())?;
        level = level.into_iter().flat_map(navigate::elements).collect();
    }
    dimensions.retain(|_| !level.is_empty());
    let values = level
        .iter()
        .map(|json| converted(call, json, element))
        .collect::<Result<_>>()?;
    Ok(Value::Array(
        checked(element.clone(), dimensions, values)?.into(),
    ))
}

/// Converts a JSON object. Fields that it lacks are taken from `base`.
fn composite(call: &Call<'_>, object: &str, ty: &Type, base: &Value) -> Result<Value> {
    checkpoint(0)?;
    let fields = ty.fields().ok_or_else(|| {
        Error::new(
            SqlState::DATATYPE_MISMATCH,
            "first argument must be a row type",
        )
    })?;
    let refused = |what| {
        Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("cannot call populate_composite on {what}"),
        ))
    };
    match navigate::kind(object) {
        JsonKind::Object => {}
        JsonKind::Array => return refused("an array"),
        _ => return refused("a scalar"),
    }
    let values = fields.iter().enumerate().map(|(index, (name, ty))| {
        match (navigate::field(object, name), base) {
            (Some(part), Value::Record(base))
                if ty.is_composite() && navigate::kind(part) == JsonKind::Object =>
            {
                composite(call, part, ty, base.get(index).unwrap_or(&Value::Null))
            }
            (Some(part), _) => converted(call, part, ty),
            (None, Value::Record(base)) => Ok(base.get(index).cloned().unwrap_or(Value::Null)),
            (None, _) => Ok(Value::Null),
        }
    });
    Ok(Value::Record(values.collect::<Result<_>>()?))
}

/// Converts a JSON object to a row of a type. Fields that it lacks are null.
pub(crate) fn from_object(object: &str, ty: &Type, context: &Context) -> Result<Value> {
    let call = Call {
        context,
        arguments: ArgumentTypes::Types(&[]),
        result_type: ty,
    };
    composite(&call, object, ty, &Value::Null)
}

fn populate(call: &Call<'_>, base: &Value, document: &Value) -> Result<Value> {
    match document {
        Value::Null => Ok(base.clone()),
        json => composite(call, readable(json)?, call.argument_type(0), base),
    }
}

fn populate_set(call: &Call<'_>, base: &Value, json: &Value) -> Result<Vec<Row>> {
    if *call.argument_type(0) == Type::Record && base.is_null() {
        let message = "could not determine row type for the result";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if json.is_null() {
        return Ok(Vec::new());
    }
    let source = readable(json)?;
    if navigate::kind(source) != JsonKind::Array {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "cannot populate records from a non-array",
        ));
    }
    navigate::elements(source)
        .map(|element| Ok(vec![composite(call, element, call.argument_type(0), base)?]))
        .collect()
}
