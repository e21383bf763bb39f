//! Functions that describe views.

use pyql_base::error::Result;
use pyql_catalog::trigger::Event;
use pyql_types::Value;
use pyql_types::id::{ColumnId, TableId};

use super::arguments::int;
use super::definition::{Definition, scalar, untyped};
use super::{Call, deparse_stored, names};

#[rustfmt::skip]
pub(super) const TABLES: &[&[Definition]] = &[&[
    untyped!("pg_get_viewdef", fn(oid, optional<bool>) -> text, by_oid).stable(),
    untyped!("pg_get_viewdef", fn(oid, int4) -> text, by_oid).stable(),
    scalar!("pg_get_viewdef", fn(Call, text, optional<raw<bool>>) -> raw<text>, by_name).stable(),
    scalar!("pg_get_ruledef", fn(Call, oid, optional<raw<bool>>) -> text, rule).stable(),
    scalar!("pg_relation_is_updatable", fn(Call, regclass, raw<bool>) -> int4, events).stable(),
    scalar!("pg_column_is_updatable", fn(Call, regclass, int2, raw<bool>) -> bool, is_assignable)
        .stable(),
]];

fn relation(oid: i64) -> Result<TableId> {
    Ok(TableId(u32::try_from(oid).unwrap_or_default()))
}

fn by_oid(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(definition(
        call,
        relation(int(&arguments[0])?)?,
        arguments.get(1),
    ))
}

fn by_name(call: &Call<'_>, name: &str, style: Option<&Value>) -> Result<Value> {
    let oid =
        names::relation_oid(name, call.context)?.ok_or_else(|| names::unknown_relation(name))?;
    Ok(definition(call, TableId(oid), style))
}

fn definition(call: &Call<'_>, id: TableId, style: Option<&Value>) -> Value {
    let (pretty, width) = match style {
        Some(Value::Int(width)) => (true, usize::try_from(*width).unwrap_or(usize::MAX)),
        _ => (style == Some(&Value::Bool(true)), 0),
    };
    let view = call.context.schema.views.get(&id);
    view.map_or(Value::Null, |view| {
        Value::text(deparse_stored::view_query(
            view,
            call.context,
            pretty,
            width,
        ))
    })
}

fn rule(call: &Call<'_>, oid: i64, is_pretty: Option<&Value>) -> Result<Option<String>> {
    let schema = &call.context.schema;
    let view = schema
        .views
        .values()
        .find(|view| i64::from(view.rule.0) == oid);
    let Some((view, heading)) = view.and_then(|view| Some((view, schema.heading(view.id)?))) else {
        return Ok(None);
    };
    let pretty = is_pretty == Some(&Value::Bool(true));
    let name = if pretty {
        names::display_name(heading.namespace, &heading.name, call.context)
    } else {
        names::full_name(heading.namespace, &heading.name)
    };
    let query = deparse_stored::view_query(view, call.context, pretty, 0);
    Ok(Some(format!(
        "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"
    )))
}

/// Returns a bit for each kind of write that a relation takes.
fn events(call: &Call<'_>, oid: i64, with_triggers: &Value) -> Result<i64> {
    let schema = &call.context.schema;
    let id = relation(oid)?;
    let by_trigger =
        |event| *with_triggers == Value::Bool(true) && schema.has_instead_trigger(id, event);
    let kinds = [
        (4, schema.is_insertable(id) || by_trigger(Event::Update)),
        (8, schema.is_insertable(id) || by_trigger(Event::Insert)),
        (
            16,
            schema.is_writable(id, None) || by_trigger(Event::Delete),
        ),
    ];
    Ok(kinds.iter().filter(|kind| kind.1).map(|kind| kind.0).sum())
}

fn is_assignable(call: &Call<'_>, oid: i64, column: i64, with_triggers: &Value) -> Result<bool> {
    let id = relation(oid)?;
    let number = u16::try_from(column);
    let schema = &call.context.schema;
    let events = [Event::Update, Event::Delete];
    let by_triggers = *with_triggers == Value::Bool(true)
        && events
            .iter()
            .all(|event| schema.has_instead_trigger(id, *event));
    Ok(number.is_ok_and(|number| by_triggers || schema.is_writable(id, Some(ColumnId(number)))))
}
