//! Finds the tables whose rows exceed the [limits](pyql_plan::constraints::row_size) of a data cluster.

use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_introspection::definitions::Report;
use pyql_plan::constraints::row_size::{ROW_BYTES_MAX, SOURCE_ROW_BYTES_MAX};
use pyql_types::{Type, Value};

use crate::engine::Connection;
use crate::layout::{Layout, StoredColumn};
use crate::state;

/// The length up to which a `varchar` cannot add much to a row.
const SHORT_CHARACTERS_MAX: u32 = 1 << 16;

/// The stored size up to which PostgreSQL does not convert a value to measure it. No compression
/// gets a mebibyte into so few bytes.
const SMALL_STORED_BYTES_MAX: usize = 4 << 10;

/// Reports each table that has a large row. The server scans the tables that can have such a row,
/// but PostgreSQL and SQLite know the length of a text without reading it.
pub async fn report_large_rows(
    connection: &mut dyn Connection,
    schema: &Arc<Schema>,
    report: &mut Report,
) -> Result<()> {
    let usual = ROW_BYTES_MAX >> 20;
    let with_source = SOURCE_ROW_BYTES_MAX >> 20;
    for layout in connection.layouts(schema).await?.values() {
        let name = layout.table.flat_name();
        let bytes = largest_row(connection, layout, may_be_long).await?;
        if bytes > SOURCE_ROW_BYTES_MAX
            && largest_row(connection, layout, is_refusable).await? > SOURCE_ROW_BYTES_MAX
        {
            report.refusals.push(format!(
                "table {name}: it has a row of more than {with_source} MiB. Shorten it."
            ));
        } else if bytes > ROW_BYTES_MAX {
            report.notes.push(format!(
                "table {name} has a row of {} MiB. The limit for a row is {with_source} MiB while pyql \
                 has a source, and {usual} MiB without one. A MySQL replica needs a \
                 max_allowed_packet of twice the row's size",
                bytes.div_ceil(1 << 20)
            ));
        }
    }
    Ok(())
}

fn may_be_long(ty: &Type) -> bool {
    match ty {
        Type::Varchar(length) => length.is_none_or(|length| length > SHORT_CHARACTERS_MAX),
        _ => is_refusable(ty),
    }
}

/// Whether a long value of this type keeps its database from joining. Databases with other long
/// values could always join, and must still be able to.
fn is_refusable(ty: &Type) -> bool {
    matches!(
        ty,
        Type::Bytea | Type::Text | Type::Json | Type::Jsonb | Type::Array(_) | Type::Defined(_)
    )
}

/// The greatest size of a row's values of the types that count. It may be 0 if no row is large.
async fn largest_row(
    connection: &mut dyn Connection,
    layout: &Layout,
    counts: fn(&Type) -> bool,
) -> Result<usize> {
    let syntax = connection.syntax();
    let columns = layout.columns.iter().filter(|column| counts(&column.ty));
    let lengths = columns.map(|column| format!("coalesce({}, 0)", length(syntax.engine, column)));
    let Some(sum) = lengths.reduce(|sum, length| format!("{sum} + {length}")) else {
        return Ok(0);
    };
    let mut sql = format!("SELECT max({sum}) FROM {}", layout.own_rows);
    if syntax.engine == EngineKind::Postgres {
        // A large row has values in the TOAST table. If that is empty, the server skips the scan.
        sql += &format!(
            " WHERE (SELECT pg_catalog.pg_relation_size(reltoastrelid) FROM pg_catalog.pg_class \
             WHERE oid = {}::pg_catalog.regclass) > 0",
            syntax.constant(&Value::text(layout.name.as_str()))
        );
    }
    let bytes = state::number(connection, &sql).await?;
    Ok(bytes.map_or(0, |bytes| usize::try_from(bytes).unwrap_or(0)))
}

/// The SQL for the number of bytes in a column's value.
fn length(engine: EngineKind, column: &StoredColumn) -> String {
    let name = &column.name;
    // A column that cannot be compared has another type in the server.
    let is_plain = matches!(column.ty, Type::Bytea | Type::Text | Type::Varchar(_))
        && column.compared.is_some();
    match engine {
        EngineKind::Postgres if is_plain => format!("pg_catalog.octet_length({name})"),
        EngineKind::Postgres => format!(
            "CASE WHEN pg_catalog.pg_column_size({name}) > {SMALL_STORED_BYTES_MAX} \
             THEN pg_catalog.octet_length(pg_catalog.concat({name})) END"
        ),
        EngineKind::Mysql | EngineKind::Sqlite => format!("octet_length({name})"),
    }
}
