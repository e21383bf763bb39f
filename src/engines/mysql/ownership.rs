//! Looks up names in a mirror or a source for the [ownership checks](pyql_engine::ownership).

use std::collections::HashMap;
use std::time::Duration;

use pyql_base::runtime::Instant;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Conflict, Inventory, LABEL, Mark, ObjectName};
use pyql_source::shard::Shard;

use super::names::{OWN, is_table_name, table_name};
use super::native::Literal;
use super::session::Session;

/// The table that exists if the database has joined with the option `replace`.
pub(crate) const MAY_REPLACE: &str = "_pyql_may_replace";

/// The time for which rows are written to a table after its write fence was seen. Looking for the
/// fence takes the server longer than a small write, so a busy writer cannot do it every time.
const PROOF_LIFETIME: Duration = Duration::from_millis(50);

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
    for name in names.iter().filter(|it| is_table_name(&it.name)) {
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
    let can_fence = has_rows(session, &fence_query("_pyql_edits", shard)).await?;
    Ok(Some(if can_fence {
        Mark::Labelled
    } else {
        Mark::Fenced
    }))
}

/// The tables that a writer has recently found to be pyql's, with the time of each check.
#[derive(Default)]
pub(crate) struct RecentProofs(HashMap<String, Instant>);

impl RecentProofs {
    /// Fails unless rows may be written to the table. A table that is emptied is always looked up.
    pub(crate) async fn check(
        &mut self,
        session: &mut Session,
        table: &str,
        is_emptied: bool,
    ) -> Result<()> {
        let now = session.runtime.now();
        self.0
            .retain(|_, checked| now.since(*checked) < PROOF_LIFETIME);
        if self.0.contains_key(table) && !is_emptied {
            return Ok(());
        }
        match mark(session, table).await? {
            None | Some(Mark::Fenced) => {}
            Some(Mark::Labelled) if !is_emptied => {}
            Some(_) => return Err(Conflict::Replaced(ObjectName::flat(table)).into()),
        }
        self.0.insert(table.to_owned(), now);
        Ok(())
    }
}

/// The names of a mirror's tables on the server.
pub(crate) fn table_names(schema: &Schema) -> Vec<ObjectName> {
    schema
        .tables
        .values()
        .map(|it| ObjectName::flat(&table_name(it)))
        .collect()
}
