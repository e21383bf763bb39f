//! The publication and the slot from which a source's changes come.
//!
//! Tables are published by name, and only once the server can identify their rows. Otherwise it would
//! refuse the application's updates.

use std::collections::BTreeMap;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::source::message::Position;
use pyql_macros::boxed_async;
use pyql_source::engine::{Capture, Queries};
use pyql_source::layout::stores_rows;
use pyql_source::{run_each, state};
use pyql_types::name::joined;

use super::connection::{SourceConnection, locking, text};

impl SourceConnection {
    pub(super) fn publication(&self) -> String {
        format!("pyql_{}", self.config.shard.name("source"))
    }

    /// The expression for the name of the slot, which must be unique in the whole server.
    pub(super) fn slot(&self) -> String {
        format!(
            "('{}_' || (SELECT oid::text FROM pg_database WHERE datname = current_database()))",
            self.publication()
        )
    }
}

/// The entry with the oids of the tables whose replica identity was changed, and what it was.
pub(super) const IDENTITIES: &str = "identities";

/// The number of times that the user of the slot is ended before the slot is dropped.
const DROP_ATTEMPTS: u32 = 50;

/// Whether a key is the replica identity of the table `c`. Such an identity is never changed: the
/// column lists of the user's own publications depend on it.
const HAS_KEY: &str = "EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND indisvalid \
    AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))";

/// The rest of a query for the source's tables that can be published, as `c`.
fn publishable(schema: &Schema) -> String {
    let tables = schema
        .tables
        .values()
        .filter(|table| stores_rows(schema, table.id));
    format!(
        "FROM pg_catalog.unnest(ARRAY[{}]::text[]) AS name JOIN pg_class c ON c.oid = to_regclass(name), \
         LATERAL (SELECT {HAS_KEY}) AS k (has_key) \
         WHERE relpersistence = 'p' AND (has_key \
             OR NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated = 'v'))",
        joined(tables.map(|table| text(&table.qualified())))
    )
}

/// Ends the session that streams from the slot, which the server may not know to be abandoned.
pub(super) async fn free_slot(connection: &mut SourceConnection) -> Result<()> {
    let slot = connection.slot();
    let sql = format!(
        "DO $$ BEGIN FOR attempt IN 1..{DROP_ATTEMPTS} LOOP \
         PERFORM pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = {slot} AND active; \
         EXIT WHEN NOT FOUND; PERFORM pg_sleep(0.02); END LOOP; END $$"
    );
    connection.run(&sql).await.map(drop)
}

#[boxed_async]
impl Capture for SourceConnection {
    async fn capture_preparation(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT c.oid, name, CASE relreplident WHEN 'd' THEN 'DEFAULT' ELSE 'NOTHING' END \
             {} AND relreplident <> 'f' AND NOT has_key",
            publishable(schema)
        );
        let found = self.texts::<3>(&sql).await?;
        if !found.is_empty() {
            let (_, mut all) = state::get::<Vec<(u32, String)>>(self, IDENTITIES)
                .await?
                .unwrap_or_default();
            all.retain(|(oid, _)| found.iter().all(|row| row[0] != oid.to_string()));
            all.extend(
                found
                    .iter()
                    .filter_map(|[oid, _, identity]| Some((oid.parse().ok()?, identity.clone()))),
            );
            state::put(self, IDENTITIES, &all).await?;
        }
        let full = |[_, table, _]: &[String; 3]| {
            locking(table, &format!("ALTER TABLE {table} REPLICA IDENTITY FULL"))
        };
        Ok(found.iter().map(full).collect())
    }

    async fn start_capture(&mut self, schema: &Schema) -> Result<()> {
        let publication = self.publication();
        let slot = self.slot();
        let usable = format!(
            "SELECT 1 FROM pg_replication_slots WHERE slot_name = {slot} AND wal_status <> 'lost' \
            AND EXISTS (SELECT FROM pg_publication WHERE pubname = '{publication}')"
        );
        let is_new = state::number(self, &usable).await?.is_none();
        if is_new {
            // A slot cannot decode changes that are older than its publication.
            self.stop_capture().await?;
            let options = if self.session.version() >= 18 {
                "WITH (publish_generated_columns = stored)"
            } else {
                ""
            };
            self.run(&format!("CREATE PUBLICATION {publication} {options}"))
                .await?;
        }
        let sql = format!(
            "SELECT name {} AND (relreplident = 'f' OR has_key) AND NOT EXISTS (SELECT FROM pg_publication_rel \
             JOIN pg_publication p ON p.oid = prpubid WHERE pubname = '{publication}' AND prrelid = c.oid)",
            publishable(schema)
        );
        let mut tables = self.list(&sql).await?;
        let table = self.syntax().own(state::HEARTBEAT);
        let heartbeat = format!(
            "SELECT '{table}' WHERE NOT EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid \
             WHERE pubname = '{publication}' AND prrelid = '{table}'::regclass)"
        );
        tables.extend(self.list(&heartbeat).await?);
        let runtime = self.runtime.clone();
        for table in tables {
            let add = format!("ALTER PUBLICATION {publication} ADD TABLE ONLY {table}");
            if is_new {
                self.run(&add).await?;
            } else {
                // What an open transaction has written would be in neither the stream nor the snapshot.
                let alone = format!("LOCK TABLE ONLY {table} IN SHARE MODE; {add}");
                run_each(self, &[locking(&table, &alone)], &runtime).await?;
            }
        }
        if is_new {
            // This waits for the open transactions of the server, but none waits for it.
            self.run(&format!("SET LOCAL lock_timeout = 0; SELECT pg_create_logical_replication_slot({slot}, 'pgoutput')")).await?;
        }
        Ok(())
    }

    async fn is_capture_impaired(&mut self) -> Result<bool> {
        let publication = self.publication();
        let sql = format!(
            "SELECT 1 FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid JOIN pg_class c ON c.oid = prrelid \
             WHERE pubname = '{publication}' AND relreplident <> 'f' AND NOT {HAS_KEY}"
        );
        Ok(state::number(self, &sql).await?.is_some())
    }

    /// A table's entry in the publication gets a new oid with a row filter or a column list.
    async fn capture_facts(&mut self) -> Result<BTreeMap<String, String>> {
        let publication = self.publication();
        let sql = format!(
            "WITH own AS (SELECT * FROM pg_publication WHERE pubname = '{publication}') \
             SELECT 'the publication {publication} was altered or dropped', \
                 (SELECT pg_catalog.concat(oid, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot) FROM own) \
             UNION ALL SELECT pg_catalog.format('table %s (oid %s) was filtered or removed in the publication {publication}', relname, c.oid), r.oid::text \
             FROM pg_class c LEFT JOIN pg_publication_rel r ON prrelid = c.oid AND prpubid = (SELECT oid FROM own) \
             WHERE relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384"
        );
        let facts = self.texts::<2>(&sql).await?.into_iter();
        Ok(facts.map(|[change, fact]| (change, fact)).collect())
    }

    async fn stop_capture(&mut self) -> Result<()> {
        let publication = self.publication();
        let slot = self.slot();
        free_slot(self).await?;
        self.run(&format!("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {slot}")).await?;
        self.run(&format!("DROP PUBLICATION IF EXISTS {publication}"))
            .await
            .map(drop)
    }

    async fn marker(&mut self) -> Result<Position> {
        // Only flushed records are streamed, and commits may be visible earlier. A durable commit
        // flushes them.
        let behind = "SELECT 1 WHERE pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn()";
        if state::number(self, behind).await?.is_some() {
            let table = self.syntax().own("source");
            self.run(&format!(
                "UPDATE {table} SET number = number WHERE name = 'claim'"
            ))
            .await?;
        }
        let sql =
            "SELECT system_identifier, pg_current_wal_flush_lsn() - '0/0' FROM pg_control_system()";
        let [origin, offset] = self.texts(sql).await?.pop().unwrap_or_default();
        let offset = offset
            .parse()
            .map_err(|_| StorageError::failed("the server's log has no end"))?;
        Ok(Position { origin, offset })
    }

    async fn backlog_bytes(&mut self) -> Result<u64> {
        let bytes = bytes_after(self, "coalesce(confirmed_flush_lsn, restart_lsn)").await?;
        Ok(bytes.unwrap_or(0))
    }

    async fn retained_bytes(&mut self) -> Result<Option<u64>> {
        bytes_after(self, "restart_lsn").await
    }
}

/// The size of the server's log after a position of the slot. Without a slot, as under a proxy, no
/// function for the log is used: the server may refuse them, as Aurora does.
async fn bytes_after(connection: &mut SourceConnection, position: &str) -> Result<Option<u64>> {
    let slot = connection.slot();
    let sql = format!(
        "SELECT ({position} - '0/0')::int8 FROM pg_replication_slots WHERE slot_name = {slot}"
    );
    let Some(start) = state::number(connection, &sql).await? else {
        return Ok(None);
    };
    let end = state::number(connection, "SELECT (pg_current_wal_lsn() - '0/0')::int8").await?;
    Ok(end.map(|end| (end - start).max(0).unsigned_abs()))
}
