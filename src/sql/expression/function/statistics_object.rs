//! The definitions of statistics objects as SQL.

use std::sync::Arc;

use pyql_catalog::named::{NamedObject, ObjectKind, Statistics};
use pyql_types::{Type, Value};

use super::array::one_dimensional;
use super::definition::{Definition, scalar};
use super::named_object::is_visible_with;
use super::quote::quote_identifier;
use super::{deparse_stored, names};
use crate::context::Context;

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("pg_statistics_obj_is_visible", fn(Call, oid) -> bool, |call, oid| {
        Ok(is_visible_with(ObjectKind::Statistics, oid, call.context))
    }).stable(),
    scalar!("pg_get_statisticsobjdef", fn(Call, oid) -> text, |call, oid| Ok(statement(oid, call.context))).stable(),
    scalar!("pg_get_statisticsobjdef_columns", fn(Call, oid) -> text, |call, oid| {
        Ok(statistics_with(oid, call.context).map(|entry| keys(entry.1, call.context)))
    }).stable(),
    scalar!("pg_get_statisticsobjdef_expressions", fn(Call, oid) -> [text], |call, oid| {
        let found = statistics_with(oid, call.context).filter(|entry| !entry.1.expressions.is_empty());
        Ok(found.map_or(Value::Null, |(_, statistics)| {
            let texts = expressions(statistics, call.context, false).map(|expression| Value::text(expression.0));
            one_dimensional(Type::Text, texts.collect())
        }))
    }).stable(),
];

fn statistics_with(oid: i64, context: &Context) -> Option<(&Arc<NamedObject>, &Statistics)> {
    let object = context.schema.object_with(ObjectKind::Statistics, oid)?;
    Some((object, object.statistics()?))
}

/// The CREATE STATISTICS for the object with an oid.
pub fn statement(oid: i64, context: &Context) -> Option<String> {
    statistics_with(oid, context).map(|(object, statistics)| {
        let chosen = Statistics::KINDS
            .iter()
            .filter(|kind| statistics.kinds.contains(kind.1));
        let chosen: Vec<_> = chosen.map(|kind| kind.0).collect();
        let kinds = if chosen.is_empty() || chosen.len() == Statistics::KINDS.len() {
            String::new()
        } else {
            format!(" ({})", chosen.join(", "))
        };
        format!(
            "CREATE STATISTICS {}{kinds} ON {} FROM {}",
            names::full_name(object.namespace, &object.name),
            keys(statistics, context),
            names::relation_name(statistics.table.0.into(), context),
        )
    })
}

/// The columns and expressions as CREATE STATISTICS lists them.
fn keys(statistics: &Statistics, context: &Context) -> String {
    let table = context.schema.table(statistics.table);
    let columns = statistics
        .columns
        .iter()
        .filter_map(|id| table?.column(*id));
    let computed = expressions(statistics, context, true)
        .map(|(text, is_call)| if is_call { text } else { format!("({text})") });
    columns
        .map(|column| quote_identifier(&column.name))
        .chain(computed)
        .collect::<Vec<_>>()
        .join(", ")
}

/// The text of each expression, and whether it is a call.
pub fn expressions(
    statistics: &Statistics,
    context: &Context,
    is_pretty: bool,
) -> impl Iterator<Item = (String, bool)> {
    let table = context.schema.table(statistics.table).map(Arc::as_ref);
    statistics.expressions.iter().map(move |sql| {
        let printed = deparse_stored::definition(sql, table, context, is_pretty);
        (printed.text, printed.is_call)
    })
}
