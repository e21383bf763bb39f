//! Functions that describe views.

use pyql_base::error::Result;
use pyql_catalog::trigger::Event;
use pyql_types::Value;
use pyql_types::id::{ColumnId, TableId};

use super::arguments::{int, text};
use super::definition::{Definition, scalar};
use super::{Call, names, shown};

pub(super) const TABLES: &[&[Definition]] = &[&[
    scalar("pg_get_viewdef", "oid -> text", by_oid).stable(),
    scalar("pg_get_viewdef", "oid bool -> text", by_oid).stable(),
    scalar("pg_get_viewdef", "oid int4 -> text", by_oid).stable(),
    scalar("pg_get_viewdef", "text -> text", by_name).stable(),
    scalar("pg_get_viewdef", "text bool -> text", by_name).stable(),
    scalar("pg_get_ruledef", "oid -> text", rule).stable(),
    scalar("pg_get_ruledef", "oid bool -> text", rule).stable(),
    scalar("pg_relation_is_updatable", "regclass bool -> int4", events).stable(),
    scalar(
        "pg_column_is_updatable",
        "regclass int2 bool -> bool",
        is_assignable,
    )
    .stable(),
]];

fn relation(oid: &Value) -> Result<TableId> {
    Ok(TableId(u32::try_from(int(oid)?).unwrap_or_default()))
}

fn by_oid(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(definition(call, relation(&arguments[0])?, arguments.get(1)))
}

fn by_name(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(&arguments[0])?;
    let oid =
        names::relation_oid(name, call.context)?.ok_or_else(|| names::unknown_relation(name))?;
    Ok(definition(call, TableId(oid), arguments.get(1)))
}

fn definition(call: &Call<'_>, id: TableId, style: Option<&Value>) -> Value {
    let (pretty, width) = match style {
        Some(Value::Int(width)) => (true, usize::try_from(*width).unwrap_or(usize::MAX)),
        _ => (style == Some(&Value::Bool(true)), 0),
    };
    let view = call.context.schema.views.get(&id);
    view.map_or(Value::Null, |view| {
        Value::text(shown::view_query(view, call.context, pretty, width))
    })
}

fn rule(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let schema = &call.context.schema;
    let oid = int(&arguments[0])?;
    let view = schema.views.values().find(|it| i64::from(it.rule.0) == oid);
    let Some((view, heading)) = view.and_then(|it| Some((it, schema.heading(it.id)?))) else {
        return Ok(Value::Null);
    };
    let pretty = arguments.get(1) == Some(&Value::Bool(true));
    let name = if pretty {
        names::shown_name(heading.namespace, &heading.name, call.context)
    } else {
        names::full_name(heading.namespace, &heading.name)
    };
    let query = shown::view_query(view, call.context, pretty, 0);
    Ok(Value::text(format!(
        "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"
    )))
}

/// Returns a bit for each kind of write that a relation takes.
fn events(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let schema = &call.context.schema;
    let id = relation(&arguments[0])?;
    let by_trigger =
        |event| arguments[1] == Value::Bool(true) && schema.has_instead_trigger(id, event);
    let kinds = [
        (4, schema.is_insertable(id) || by_trigger(Event::Update)),
        (8, schema.is_insertable(id) || by_trigger(Event::Insert)),
        (
            16,
            schema.is_writable(id, None) || by_trigger(Event::Delete),
        ),
    ];
    Ok(Value::Int(
        kinds.iter().filter(|it| it.1).map(|it| it.0).sum(),
    ))
}

fn is_assignable(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let id = relation(&arguments[0])?;
    let number = u16::try_from(int(&arguments[1])?);
    let schema = &call.context.schema;
    let events = [Event::Update, Event::Delete];
    let by_triggers = arguments[2] == Value::Bool(true)
        && events.iter().all(|it| schema.has_instead_trigger(id, *it));
    Ok(Value::Bool(number.is_ok_and(|it| {
        by_triggers || schema.is_writable(id, Some(ColumnId(it)))
    })))
}
