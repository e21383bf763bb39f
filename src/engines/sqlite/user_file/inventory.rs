//! Looks up names in a user's file for the [ownership checks](pyql_engine::ownership).

use std::collections::HashMap;

use pyql_catalog::EngineKind;
use pyql_engine::ownership::{Inventory, Mark, ObjectName, ReplicaKind};
use rusqlite::Connection;

pub(super) const MIRROR: ReplicaKind = ReplicaKind::Mirror(EngineKind::Sqlite);

/// The table that exists if the file has joined with the option `replace`.
pub(super) const MAY_REPLACE: &str = "_pyql_may_replace";

/// All tables, views and indexes, and whether their tables have a write fence.
const OBJECTS: &str = "SELECT lower(name), lower(tbl_name) IN ( \
        SELECT lower(tbl_name) FROM main.sqlite_schema \
        WHERE type = 'trigger' AND instr(name, ?1) = 1) \
    FROM main.sqlite_schema WHERE type <> 'trigger'";

/// Looks up names in a mirror.
pub fn inventory(connection: &Connection, names: &[ObjectName]) -> rusqlite::Result<Inventory> {
    inventory_behind(connection, names, "_pyql_guard_")
}

/// Looks up names. Only the triggers whose names begin with `fence` count as the write fence.
pub fn inventory_behind(
    connection: &Connection,
    names: &[ObjectName],
    fence: &str,
) -> rusqlite::Result<Inventory> {
    let mut statement = connection.prepare_cached(OBJECTS)?;
    let objects = statement.query_map([fence], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let objects: HashMap<String, bool> = objects.collect::<rusqlite::Result<_>>()?;
    let marks = names.iter().filter_map(|name| {
        let is_fenced = *objects.get(&name.name.to_ascii_lowercase())?;
        Some((
            name.clone(),
            if is_fenced {
                Mark::Fenced
            } else {
                Mark::Foreign
            },
        ))
    });
    Ok(Inventory {
        marks: marks.collect(),
        may_replace: objects.contains_key(MAY_REPLACE),
    })
}
