//! The connection that writes to a replica's database.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{EngineKind, SequenceValues};
use pyql_db_server::connection::{
    Commit, LockWait, PendingCommit, Result, Schemas, TableSearch, WriteConnection,
};
use pyql_db_server::pages::batches;
use pyql_engine::apply::DdlBatch;
use pyql_engine::ownership::{Footprint, ReplicaKind};
use pyql_engine::partial::{Search, TableChanges};
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_engine::{Reason, StorageError};
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::id::{ClusterId, Index};
use pyql_types::name::quote;
use xxhash_rust::xxh3::xxh3_64;

use super::config::Config;
use super::fetch::{Matching, VALUES_MAX};
use super::layout::{Layout, Layouts};
use super::ownership;
use super::position::{self, PositionRow, STATE, SchemaRow};
use super::session::Session;
use super::settings::{LONG_IDLE, SHORT_IDLE};
use super::stage::StagedTables;
use super::switch::{SPARE, Switch};
use super::{copy, entries, release, table_cache, write_fence};

/// A transaction must see the tables that are created while it runs. Foreign keys that users
/// have added must not change other rows.
const SETTINGS: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; \
    SET foreign_key_checks = 0";

/// The open transactions of other sessions, the oldest first. It needs the privilege PROCESS.
const HOLDERS: &str = "
SELECT concat('connection ', p.id, ' (user ', p.user, ', ', p.command, ')')
FROM information_schema.innodb_trx AS t JOIN information_schema.processlist AS p ON p.id = t.trx_mysql_thread_id
WHERE p.id <> connection_id() ORDER BY NOT p.db <=> database(), t.trx_started LIMIT 3";

/// How far the server's log is written and on disk, as the two servers name it.
const LOG_ENDS: &str = "SHOW GLOBAL STATUS WHERE variable_name IN ('Innodb_lsn_current', 'Innodb_lsn_flushed', \
    'Innodb_redo_log_current_lsn', 'Innodb_redo_log_flushed_to_disk_lsn')";

pub(super) struct MysqlWriter {
    session: Session,
    layouts: Layouts,
    /// The applied index when the transaction began.
    applied: Index,
    /// Whether the state was checked since the transaction last read rows.
    is_checked: bool,
    /// Whether the session has [`LONG_IDLE`].
    has_long_timeout: bool,
    /// The tables that the steps of a schema entry have changed.
    stage: Option<StagedTables>,
    /// The DDL that remains after the staged steps are committed.
    switch: Switch,
    /// Whether the user may create triggers.
    can_fence: bool,
}

impl MysqlWriter {
    pub(super) async fn connect(
        config: &Config,
        runtime: &Runtime,
        born: Index,
    ) -> Result<MysqlWriter> {
        let mut session = Session::connect(config, runtime).await?;
        let earlier = *config.shared.writer.lock();
        if let Some(earlier) = earlier {
            // If it is not idle, it may be altering a large table, which would begin again.
            session.end(earlier, Some(Duration::ZERO)).await?;
        }
        let database = xxh3_64(config.database().as_bytes());
        let sql = format!(
            "{SETTINGS}; {}; SELECT get_lock('pyql writer {database:016x}', 1)",
            write_fence::AS_WRITER
        );
        if session.value(&sql).await? != Some(1) {
            return Err(StorageError::other_writer());
        }
        *config.shared.writer.lock() = Some(session.name);
        position::prepare(&mut session, born).await?;
        write_fence::fence(&mut session).await?;
        let can_fence = ownership::can_fence(&mut session).await?;
        Ok(MysqlWriter {
            session,
            layouts: Layouts::default(),
            applied: born,
            is_checked: false,
            has_long_timeout: false,
            stage: None,
            switch: Switch::default(),
            can_fence,
        })
    }

    /// Returns where the rows of a table are now.
    async fn rows_of(&mut self, table: &Arc<Table>) -> Result<Arc<Layout>> {
        match &mut self.stage {
            Some(stage) if stage.has(table.id) => stage.rows_of(&mut self.session, table).await,
            _ => Ok(self.layouts.of(table)),
        }
    }
}

#[boxed_async]
impl WriteConnection for MysqlWriter {
    fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>> {
        (self.layouts, self.stage, self.switch) = Default::default();
        let session = &mut self.session;
        session.clear_queue();
        session.run("ROLLBACK").await?;
        table_cache::evict_broken(session).await?;
        let found = async {
            release::drop_drafts(session).await?;
            Switch::resume(session).await?;
            Ok((
                PositionRow::load(session).await?.position,
                position::load_schema(session).await?,
            ))
        };
        match found.await {
            Ok((position, schema)) => {
                Ok((position.schema == schema.version).then_some((position, schema)))
            }
            Err(
                StorageError::Unreadable(reason)
                | StorageError::Tampered(Reason {
                    message: reason, ..
                }),
            ) => {
                tracing::warn!(reason, "the replica is damaged");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn check(&mut self, applied: Index) -> Result<LogPosition> {
        PositionRow::load(&mut self.session)
            .await?
            .expect(&mut self.session, applied)
            .await
    }

    async fn forget_edits(&mut self) -> Result<()> {
        self.session.clear_queue();
        self.session.run(write_fence::FORGET).await
    }

    async fn load_cluster(&mut self) -> Result<Option<ClusterId>> {
        position::load_cluster(&mut self.session).await
    }

    async fn store_cluster(&mut self, cluster: ClusterId) -> Result<()> {
        self.session
            .run(&format!(
                "UPDATE _pyql_position SET cluster = '{}' WHERE id = 0",
                cluster.0
            ))
            .await
    }

    async fn load_outcomes(&mut self, index: Index) -> Result<Option<Vec<u8>>> {
        let next = position::load_outcomes(&mut self.session, index.0 as i64 - 1, 1)
            .await?
            .pop();
        Ok(next
            .filter(|(found, _)| *found == index)
            .map(|(_, outcomes)| outcomes))
    }

    async fn last_outcomes(&mut self) -> Result<Option<Index>> {
        Ok(self
            .session
            .value("SELECT max(log_index) FROM _pyql_outcomes")
            .await?
            .map(Index))
    }

    async fn log_ends(&mut self) -> Result<(i64, i64)> {
        if self
            .session
            .value("SELECT @@innodb_flush_log_at_trx_commit")
            .await?
            == Some(1)
        {
            // Every commit is on disk.
            return Ok((0, i64::MAX));
        }
        let rows = self.session.fetch(LOG_ENDS).await?;
        let end = |part: &str| {
            let row = rows
                .iter()
                .find(|row| row.text(0).is_some_and(|name| name.contains(part)));
            row.ok_or_else(|| StorageError::failed("the server's log has no end"))?
                .parsed(1)
        };
        Ok((end("current")?, end("flushed")?))
    }

    async fn begin(&mut self, applied: Index) -> Result<()> {
        (self.applied, self.is_checked) = (applied, false);
        if std::mem::take(&mut self.has_long_timeout) {
            self.session.queue(SHORT_IDLE).await?;
        }
        self.session.queue("BEGIN").await
    }

    async fn search(&mut self, all: &[TableSearch<'_>], bytes_max: usize) -> Result<Vec<Vec<Row>>> {
        let mut layouts = Vec::new();
        let mut sent = Vec::new();
        for searched in all {
            layouts.push(self.rows_of(searched.table).await?);
        }

        // All searches are queued, so that they share a round trip.
        self.session.limit_answer(bytes_max);
        for (at, (searched, layout)) in all.iter().zip(&layouts).enumerate() {
            for values in searched.values.chunks(VALUES_MAX) {
                let (sql, matching) = match searched.search {
                    Search::Entries { index, .. } => (entries::query(*index, values), None),
                    Search::Rows {
                        positions, nulls, ..
                    } => {
                        let matching =
                            Matching::new(layout, (positions, nulls), values, searched.limit);
                        (matching.query(), Some(matching))
                    }
                };
                self.session.queue(&sql).await?;
                sent.push((at, matching));
            }
        }

        // With so many rows, pyql may take long until its next statement, and the server would
        // close the connection.
        if all.iter().any(|search| search.values.len() > VALUES_MAX) {
            self.has_long_timeout = true;
            self.session.queue(LONG_IDLE).await?;
        }

        // It comes last, so that it shows whatever has changed the rows.
        self.session.queue(STATE).await?;
        let mut results = self.session.send().await?;
        PositionRow::read(&results.pop().unwrap_or_default())?
            .expect(&mut self.session, self.applied)
            .await?;
        self.is_checked = true;

        // A long search was split into several statements, whose rows are joined again.
        let mut found = vec![Vec::new(); all.len()];
        for ((at, matching), first) in sent.into_iter().zip(results) {
            match matching {
                Some(matching) => {
                    found[at].extend(matching.finish(&mut self.session, &first).await?)
                }
                None => found[at].extend(first.iter().map(entries::read)),
            }
        }
        Ok(found)
    }

    async fn write(&mut self, changes: &TableChanges) -> Result<()> {
        let layout = self.rows_of(&changes.table).await?;
        let session = &mut self.session;

        // The owner may have replaced the table. A spare table was made by pyql for this entry.
        if !layout.name.starts_with(SPARE) {
            let was_denied = &session.config.shared.has_warned_of_triggers;
            let is_fenced = self.can_fence && !was_denied.load(Ordering::Relaxed);
            let proof = ownership::proof(&layout.name, session.config.shard, is_fenced);
            session.queue(&proof).await?;
        }

        if changes.emptied {
            // TRUNCATE would commit.
            session
                .queue(&format!("DELETE FROM {}", quote(&layout.name)))
                .await?;
        }

        // One statement cannot give many rows different values, so they are deleted and inserted.
        let replaced: Vec<_> = changes.old_keys().collect();
        for keys in replaced.chunks(VALUES_MAX) {
            session.queue(&layout.delete(keys)).await?;
        }
        for rows in batches(&changes.updated)
            .into_iter()
            .chain(batches(&changes.added))
        {
            layout.inserts(rows).queue(session).await?;
        }

        for side in &changes.entries {
            if changes.emptied {
                entries::clear(session, side.index).await?;
            }
            entries::write(session, side).await?;
        }
        Ok(())
    }

    async fn check_writes(&mut self) -> Result<()> {
        self.session.send().await.map(drop)
    }

    async fn begin_steps(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()> {
        let kind = ReplicaKind::Mirror(EngineKind::Mysql);
        let footprint = Footprint::of(kind, before, steps.iter().flat_map(|step| step.changes))?;
        // The switch after the commit moves aside what may be moved.
        ownership::inventory(&mut self.session, &footprint.names())
            .await?
            .check_changes(&footprint)?;
        self.stage = StagedTables::begin(&self.session, before, steps).await?;
        Ok(())
    }

    async fn change(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()> {
        match &mut self.stage {
            Some(stage) => stage.change(&mut self.session, change, schemas).await,
            None => Ok(()),
        }
    }

    async fn end_steps(&mut self, after: &Schema) -> Result<()> {
        if let Some(stage) = self.stage.take() {
            self.switch = stage.finish(&mut self.session, after).await?;
            (self.layouts, self.is_checked) = (Layouts::default(), false);
        }
        self.session.send().await.map(drop)
    }

    async fn commit(&mut self, commit: Commit<'_>) -> Result<Option<PendingCommit>> {
        if !self.is_checked {
            self.check(self.applied).await?;
        }
        let session = &mut self.session;
        if let Some(schema) = commit.schema {
            SchemaRow::Schema.store(session, schema).await?;
        }
        position::store_outcomes(session, commit.outcomes).await?;
        if let Some(oldest) = commit.oldest_outcomes {
            session
                .queue(&format!(
                    "DELETE FROM _pyql_outcomes WHERE log_index < {}",
                    oldest.0
                ))
                .await?;
        }
        position::store_sequences(session, commit.sequences, commit.schema).await?;
        position::store(session, &commit.position).await?;
        match std::mem::take(&mut self.switch) {
            switch if switch.is_empty() => session.run("COMMIT").await?,
            switch => switch.commit(session).await?,
        }
        Ok(None)
    }

    async fn replace(&mut self, old: Option<&Schema>, source: &mut dyn CopyReader) -> Result<()> {
        copy::replace(&mut self.session, old, source).await
    }

    async fn load_sequences(&mut self) -> Result<SequenceValues> {
        position::load_sequences(&mut self.session).await
    }

    async fn release(
        &mut self,
        _: &Arc<Schema>,
        sequence_values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses> {
        release::release(&mut self.session, sequence_values, mode).await
    }

    async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()> {
        self.session.set_lock_wait(wait).await
    }

    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        self.session
            .fetch(HOLDERS)
            .await?
            .iter()
            .map(|row| row.parsed(0))
            .collect()
    }
}
