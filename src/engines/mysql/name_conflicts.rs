//! Renames other programs' tables whose names the replica needs.
//!
//! They get [`KEPT_PREFIX`] before their names, but only if the
//! [ownership checks](pyql_engine::ownership) allow it.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{Result, unless_damaged};
use pyql_types::id::ClusterId;

use super::config::Config;
use super::names::{NAME_CHARACTERS_MAX, OWN, folded, is_table_name, table_name};
use super::session::Session;
use super::{position, requirements};

/// The prefix that a user's table gets when a replica's table needs its name.
pub const KEPT_PREFIX: &str = "_pyql_kept_";

/// The names of all tables and views.
pub(super) async fn tables(session: &mut Session) -> Result<Vec<String>> {
    session
        .fetch("SHOW TABLES")
        .await?
        .iter()
        .map(|row| row.parsed(0))
        .collect()
}

/// The bytes of the tables with these names, with their indexes, by the server's statistics.
pub async fn sizes(session: &mut Session, names: &[String]) -> Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::new();
    if names.is_empty() {
        return Ok(sizes);
    }
    let sql = "SELECT table_name, data_length + index_length FROM information_schema.tables \
               WHERE table_schema = database()";
    for record in session.fetch(sql).await? {
        // Views have no size.
        sizes.insert(record.parsed(0)?, record.parsed(1).unwrap_or(0));
    }
    sizes.retain(|name, _| names.contains(name));
    Ok(sizes)
}

/// The name for a table that is in the way for the first, second or a later time.
fn numbered(name: &str, number: u64) -> String {
    let mut kept = if number == 1 {
        format!("{KEPT_PREFIX}{name}")
    } else {
        format!("{KEPT_PREFIX}{number}_{name}")
    };
    // The server renames constraints that it has named after the table.
    while !is_table_name(&kept) || kept.chars().count() + "_ibfk_999".len() > NAME_CHARACTERS_MAX {
        kept.pop();
    }
    kept
}

/// Returns a new name for a table that is in the way, and adds it to those that are `taken`.
pub(super) fn kept_name(name: &str, taken: &mut Vec<String>) -> String {
    let names = (1_u64..).map(|number| numbered(name, number));
    let is_free = |kept: &String| {
        !taken
            .iter()
            .any(|name| name.starts_with(KEPT_PREFIX) && folded(name) == folded(kept))
    };
    let kept = { names }.find(is_free).unwrap_or_default();
    taken.push(kept.clone());
    kept
}

/// The data cluster whose rows a database has, and its schema there; `None` if it is no replica.
pub async fn replica(session: &mut Session) -> Result<Option<(ClusterId, Arc<Schema>)>> {
    let all = tables(session).await?;
    let has = |name: &str| all.iter().any(|table| table == name);
    if !has("_pyql_position") {
        return Ok(None);
    }
    position::check_stored_layout(session).await?;
    // The agent must start, so that a damaged replica can be repaired.
    let schema = if has("_pyql_schema") {
        unless_damaged(position::load_schema(session).await)?
    } else {
        None
    };
    Ok(position::load_cluster(session)
        .await?
        .map(|cluster| (cluster, schema.unwrap_or_default())))
}

/// The data cluster whose rows a database has, and the tables of other programs. Fails if it
/// cannot become a replica.
pub async fn describe(
    config: &Config,
    runtime: &Runtime,
) -> Result<(Option<ClusterId>, Vec<String>)> {
    let mut session = Session::connect(config, runtime).await?;
    let (cluster, schema) = replica(&mut session).await?.unzip();
    // A replica must be recognized whatever has become of its server.
    if cluster.is_none() {
        requirements::check(&mut session).await?;
    }
    let own = schema.iter().flat_map(|schema| schema.tables.values());
    let own: Vec<String> = own.map(|table| folded(&table_name(table))).collect();
    let mut others = tables(&mut session).await?;
    others.retain(|name| !name.starts_with(OWN) && !own.contains(&folded(name)));
    Ok((cluster, others))
}
