//! `tsvector_update_trigger(column, configuration, sources…)`, the built-in trigger function
//! that fills a column with the lexemes of others.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::trigger::Event;
use pyql_types::packed::Kind;
use pyql_types::packed::analyzer::Analyzer;
use pyql_types::{Type, Value};

use super::configuration;
use super::document::Document;
use crate::context::Context;
use crate::invocation::Firing;

/// Returns the new row.
pub fn update_vector(firing: &Firing, context: &Context) -> Result<Value> {
    let Firing {
        trigger,
        table,
        event,
        new,
        ..
    } = firing;
    let (Value::Record(fields), true, true, Event::Insert | Event::Update) =
        (new, trigger.is_before, trigger.is_for_rows, event)
    else {
        let message = "tsvector_update_trigger must be fired BEFORE INSERT or UPDATE for each row";
        return Err(Error::new(SqlState::TRIGGER_PROTOCOL_VIOLATED, message));
    };
    let [target, configuration, sources @ ..] = &trigger.arguments[..] else {
        return Err(too_few_arguments());
    };
    if sources.is_empty() {
        return Err(too_few_arguments());
    }
    let place = |name: &str, (what, type_name), fits: fn(&Type) -> bool| {
        let mut columns = table.visible().map(|entry| entry.1).enumerate();
        let (state, message) = match columns.find(|entry| entry.1.name == name) {
            Some((place, column)) if fits(&column.ty) => return Ok(place),
            Some(_) => (
                SqlState::DATATYPE_MISMATCH,
                format!("column \"{name}\" is not of {type_name} type"),
            ),
            None => (
                SqlState::UNDEFINED_COLUMN,
                format!("{what} \"{name}\" does not exist"),
            ),
        };
        Err(Error::new(state, message))
    };
    let target = place(target, ("tsvector column", "tsvector"), |ty| {
        ty.kind() == Some(Kind::Tsvector)
    })?;
    if !configuration.contains('.') {
        let message =
            format!("text search configuration name \"{configuration}\" must be schema-qualified");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let configuration = configuration::read(configuration, &context.schema, context)?;
    let mut document = Document::new(Analyzer::of(&configuration));
    let mut fields = fields.to_vec();
    for name in sources {
        let is_text = |ty: &Type| {
            matches!(ty, Type::Text | Type::Varchar(_) | Type::Char(_)) || ty.is_citext()
        };
        if let Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text) =
            &fields[place(name, ("column", "a character"), is_text)?]
        {
            document.add(text)?;
        }
    }
    fields[target] = document.pack()?;
    Ok(Value::Record(fields.into()))
}

fn too_few_arguments() -> Error {
    let message = "tsvector_update_trigger needs a column, a configuration and at least one source";
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
