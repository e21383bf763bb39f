//! Looks up names in a mirror or a source for the [ownership checks](pyql_engine::ownership).

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Conflict, Inventory, LABEL, Mark, ObjectName};
use pyql_source::shard::Shard;
use pyql_types::name::quote;

use super::column_types::Literal;
use super::names::{OWN, is_table_name, table_name};
use super::session::Session;

/// The table that exists if the database has joined with the option `replace`.
pub(crate) const MAY_REPLACE: &str = "_pyql_may_replace";

/// The server's error for a value that a variable cannot have.
const WRONG_VALUE: u16 = 1231;

/// Precedes the name of the table in the error of a [`proof`].
const UNFENCED: &str = "no fence of pyql on ";

/// With `=` on one name the server opens only that table, and applies its own rules for case.
fn comment_query(table: &str) -> String {
    format!(
        "SELECT table_comment FROM information_schema.tables WHERE table_schema = database() AND table_name = {}",
        Literal::text(table)
    )
}

fn fence_query(table: &str, shard: Shard) -> String {
    let is_own = match shard.name("").as_str() {
        "" => format!("instr(trigger_name, '{OWN}') = 1 AND instr(trigger_name, '{OWN}s') <> 1"),
        prefix => format!("instr(trigger_name, '{OWN}{prefix}') = 1"),
    };
    format!(
        "SELECT 1 FROM information_schema.triggers WHERE event_object_schema = database() \
         AND event_object_table = {} AND {is_own}",
        Literal::text(table)
    )
}

async fn has_rows(session: &mut Session, query: &str) -> Result<bool> {
    Ok(!session.fetch(query).await?.is_empty())
}

pub(crate) async fn inventory(session: &mut Session, names: &[ObjectName]) -> Result<Inventory> {
    let mut inventory = Inventory::default();
    for name in names.iter().filter(|name| is_table_name(&name.name)) {
        if !inventory.marks.contains_key(name)
            && let Some(mark) = mark(session, &name.name).await?
        {
            inventory.marks.insert(name.clone(), mark);
        }
    }
    inventory.may_replace =
        !inventory.marks.is_empty() && has_rows(session, &comment_query(MAY_REPLACE)).await?;
    Ok(inventory)
}

/// Whether a table is the owner's or another shard's.
pub(crate) async fn is_outside(session: &mut Session, table: &str) -> Result<bool> {
    Ok(mark(session, table).await? == Some(Mark::Foreign))
}

async fn mark(session: &mut Session, table: &str) -> Result<Option<Mark>> {
    let shard = session.config.shard;
    if has_rows(session, &fence_query(table, shard)).await? {
        return Ok(Some(Mark::Fenced));
    }
    let Some(comment) = session.fetch(&comment_query(table)).await?.pop() else {
        return Ok(None);
    };
    if !comment.string(0).starts_with(LABEL)
        || !has_rows(session, &comment_query("_pyql_position")).await?
    {
        return Ok(Some(Mark::Foreign));
    }
    // In a mirror whose user may not create triggers, the label is the only mark.
    Ok(Some(if can_fence(session).await? {
        Mark::Labelled
    } else {
        Mark::Fenced
    }))
}

/// Whether the user of a mirror may create triggers.
pub(crate) async fn can_fence(session: &mut Session) -> Result<bool> {
    let query = fence_query("_pyql_edits", session.config.shard);
    has_rows(session, &query).await
}

/// The statement that fails if a table is not pyql's. It locks the table, so that nobody can replace
/// it before the transaction ends. Unless `is_fenced`, the label is enough.
pub(crate) fn proof(table: &str, shard: Shard, is_fenced: bool) -> String {
    let mark = if is_fenced {
        fence_query(table, shard)
    } else {
        format!(
            "{} AND instr(table_comment, '{LABEL}') = 1",
            comment_query(table)
        )
    };
    // MySQL has no conditional SIGNAL outside stored programs. The session has this value already.
    format!(
        "SET completion_type = if(EXISTS (SELECT 1 FROM {} WHERE false FOR UPDATE) OR EXISTS ({mark}), 'NO_CHAIN', {})",
        quote(table),
        Literal::text(&format!("{UNFENCED}{table}"))
    )
}

/// Recognizes the error of a [`proof`].
pub(crate) fn failed_proof(error: &mysql_async::ServerError) -> Option<Conflict> {
    let table = error.message.split_once(UNFENCED)?.1.rsplit_once('\'')?.0;
    (error.code == WRONG_VALUE).then(|| Conflict::Replaced(ObjectName::flat(table)))
}

/// The names of a mirror's tables on the server.
pub(crate) fn table_names(schema: &Schema) -> Vec<ObjectName> {
    schema
        .tables
        .values()
        .map(|table| ObjectName::flat(&table_name(table)))
        .collect()
}
