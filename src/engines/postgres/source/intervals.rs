//! Refuses tables with infinite intervals. PostgreSQL has them since version 17, and pyql lacks them.

use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_source::import::Draft;
use pyql_types::name::quote;
use pyql_types::settings::Io;
use pyql_types::ty::Shape;
use pyql_types::{Type, text};

use super::connection::SourceConnection;

/// The first version with infinite intervals.
const VERSION_WITH_INFINITY: i32 = 17;

/// The number of values of a column that are tried. The word can also be in another field of a value.
const TRIED_MAX: usize = 100;

/// Searches the tables that are not `known` yet. Later, the write fence keeps such values out, and
/// the change stream fails on them.
pub(super) async fn check(
    connection: &mut SourceConnection,
    known: &Schema,
    draft: &mut Draft,
) -> Result<()> {
    // After another refusal, the user may lack the privileges to read.
    if connection.session.version() < VERSION_WITH_INFINITY || !draft.report().refusals.is_empty() {
        return Ok(());
    }
    let schema = draft.schema().clone();
    let is_new = |table: &Table| {
        let namespace = known.namespace_named(table.namespace.name());
        namespace.is_none_or(|namespace| known.table_named(namespace, &table.name).is_none())
    };
    for table in schema.tables.values() {
        if !is_new(table) || schema.views.contains_key(&table.id) {
            continue;
        }
        for column in table
            .columns
            .iter()
            .filter(|column| has_interval(&column.ty))
        {
            let printed = format!("pg_catalog.concat({})", quote(&column.name));
            let sql = format!(
                "SELECT {printed} FROM ONLY {} WHERE {printed} LIKE '%infinity%' LIMIT {TRIED_MAX}",
                table.qualified()
            );
            let mut values = connection.list(&sql).await?.into_iter();
            if values.any(|value| text::input(&value, &column.ty, Io::stored()).is_err()) {
                draft.report().refusals.push(format!(
                    "column {} of table {}: it has an infinite interval, which pyql cannot store. Replace these values.",
                    column.name,
                    table.flat_name()
                ));
            }
        }
    }
    Ok(())
}

fn has_interval(ty: &Type) -> bool {
    match ty.shape() {
        Some(Shape::Range(subtype)) => has_interval(&subtype.ty()),
        _ => matches!(ty, Type::Interval(_)) || ty.parts().into_iter().any(has_interval),
    }
}
