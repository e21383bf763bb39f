//! Accepts what other programs have done to a source that is the only replica in sync.
//!
//! A suspension replaces the marks of the other programs by its own, so that the replica keeps
//! failing until it is resumed, also across restarts.

use std::collections::BTreeSet;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::position::LogPosition;
use pyql_engine::source::message::{SourceAnswer, SourceError, Suspension};
use pyql_types::id::{Index, TableId};

use crate::engine::Connection;
use crate::fingerprint::stored_shapes;
use crate::in_place::ReadableTables;
use crate::ownership::stored_schema;
use crate::state::{self, entry};
use crate::switch::{Switch, run_each};

/// The mark of a suspension in the table `edits`. No session has this number.
const MARK: i64 = -1;

/// Returns the tables that were altered by other programs; `None` once the log has accepted that.
pub(crate) async fn altered_tables(
    connection: &mut dyn Connection,
) -> Result<Option<BTreeSet<TableId>>, StorageError> {
    Ok(state::get(connection, entry::ALTERED)
        .await?
        .map(|entry| entry.1))
}

/// Returns a schema without the tables that are known to be altered.
pub(crate) async fn unaltered(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<Schema, StorageError> {
    let mut schema = schema.clone();
    if let Some(altered) = altered_tables(connection).await? {
        schema.tables.retain(|id| !altered.contains(id));
    }
    Ok(schema)
}

/// Fails unless the source has the entry `acknowledged`, or has had all acknowledged entries earlier
/// in this run. Any restore begins another run: it restarts the server, or creates the tables anew.
pub(crate) async fn check_unrestored(
    connection: &mut dyn Connection,
    acknowledged: Index,
) -> Result<SourceAnswer, SourceError> {
    let table = connection.syntax().own("source");
    let sql = match connection.syntax().engine {
        EngineKind::Postgres => format!(
            "SELECT hashtextextended((pg_postmaster_start_time(), pg_relation_filepath('{table}'::regclass))::text, 0::int8)"
        ),
        // These bits have the time of the server's start.
        EngineKind::Mysql => format!(
            "SELECT crc32(concat(uuid_short() >> 24, create_time)) FROM information_schema.tables \
             WHERE table_schema = database() AND table_name = '{table}'"
        ),
        // A file can be overwritten without a trace.
        EngineKind::Sqlite => "SELECT NULL".to_owned(),
    };
    let run = state::number(connection, &sql).await?;
    let stored = state::get::<i64>(connection, entry::RUN).await?;
    if stored.is_some_and(|entry| Some(entry.1) == run) {
        return Ok(SourceAnswer::Done);
    }
    let position = state::get::<LogPosition>(connection, entry::POSITION).await?;
    if position.is_none_or(|(_, position)| position.applied < acknowledged) {
        return Err(SourceError::Refused(
            "the source may have been restored".to_owned(),
        ));
    }
    if let Some(run) = run {
        state::put(connection, entry::RUN, &run).await?;
    }
    Ok(SourceAnswer::Done)
}

impl Switch<'_> {
    pub(crate) async fn suspend(
        &mut self,
        number: u64,
        is_commanded: bool,
        acknowledged: Index,
    ) -> Result<SourceAnswer, SourceError> {
        let syntax = self.connection.syntax();
        let fence = syntax.own("guard");
        let edits = syntax.own("edits");
        let entries = syntax.own("source");
        if !is_commanded {
            self.check_settled().await?;
        }
        let schema = stored_schema(self.connection).await?;
        let earlier = altered_tables(self.connection).await?;
        let checked = unaltered(self.connection, &schema).await?;
        let mut altered = self.restore_fences(&checked, is_commanded).await?;
        let shapes = stored_shapes(self.connection).await?;
        let layouts = self.connection.layouts(&checked).await?;
        for (id, shape) in shapes {
            let is_adopted = schema.table(id).is_some();
            if is_adopted && layouts.get(&id).is_none_or(|layout| layout.shape != shape) {
                altered.insert(id);
            }
        }
        if !is_commanded && earlier.is_none() && altered.is_empty() && !self.exists(&edits).await? {
            return Ok(SourceAnswer::Done);
        }
        // On changed or renumbered rows, a replayed transaction can fail without anyone being told.
        let position = state::get::<LogPosition>(self.connection, entry::POSITION).await?;
        if !is_commanded && position.is_some_and(|(_, position)| position.applied < acknowledged) {
            return Err(SourceError::Refused(
                "the source lacks acknowledged writes, and was also changed directly. Restore a newer backup, \
                 or CALL pyql.reimport() to replay the log and lose the writes that no longer fit"
                    .to_owned(),
            ));
        }
        if !is_commanded {
            self.check_erases_nothing().await?;
        }
        altered.extend(earlier.into_iter().flatten());
        // This waits for the open transactions of other programs, and of the replica.
        let statements = [
            format!(
                "{}UPDATE {fence} SET is_closed = true, refuses = true",
                syntax.wait_for_writers
            ),
            format!(
                "UPDATE {entries} SET number = number WHERE name = '{}'",
                entry::POSITION
            ),
            format!("DELETE FROM {edits}; INSERT INTO {edits} VALUES ({MARK})"),
            state::put_statements(syntax, entry::ALTERED, 0, &altered)?,
        ];
        self.transaction(number, &statements.join("; ")).await?;
        // The definitions are read next, and must have the triggers that are set aside.
        let triggers = self.connection.restoration().await?;
        if is_commanded {
            self.run_where_possible(&triggers).await?;
        } else if !altered.is_empty() {
            run_each(self.connection, &triggers, self.runtime).await?;
        }
        self.connection.raise_counters().await?;
        let intact = unaltered(self.connection, &schema).await?;
        let next_key = self.number_keyless(&intact).await?;
        Ok(SourceAnswer::Suspended(Suspension {
            schema: schema.version,
            altered,
            next_key,
        }))
    }

    /// Fails if another program may have written to a managed table, which resuming fills again.
    async fn check_erases_nothing(&mut self) -> Result<(), SourceError> {
        let edits = self.connection.syntax().own("edits");
        let marks = format!("{edits} WHERE editor <> {MARK}");
        if self.is_shared().await? && self.exists(&marks).await? {
            return Err(SourceError::Refused(
                "the source was written directly. CALL pyql.reimport() keeps your writes to its adopted tables, \
                 and can erase your writes to its managed tables, so save those first"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Fails while the write fence is open, or a schema change is unfinished.
    async fn check_settled(&mut self) -> Result<(), SourceError> {
        let syntax = self.connection.syntax();
        let fence = syntax.own("guard");
        let is_open = self
            .exists(&format!("{fence} WHERE NOT (is_closed AND refuses)"))
            .await?;
        if is_open {
            return Err(SourceError::Refused(format!(
                "the write fence of the source is open. pyql goes on with the source's rows once you have run there: \
                 UPDATE {fence} SET is_closed = true, refuses = true"
            )));
        }
        if crate::migration::is_committed(self.connection).await? == Some(false) {
            return Err(SourceError::Busy(
                "the source is in the middle of a schema change".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the tables that have lost their write fence. That needs the owner's command: such a
    /// table may be the owner's, or a restore may be under way.
    async fn restore_fences(
        &mut self,
        schema: &Schema,
        is_commanded: bool,
    ) -> Result<BTreeSet<TableId>, SourceError> {
        let mut unfenced = BTreeSet::new();
        if self.connection.missing_triggers(schema).await?.is_empty() {
            return Ok(unfenced);
        }
        for table in schema.tables.values() {
            let mut alone = schema.clone();
            alone.tables.retain(|id| *id == table.id);
            let statements = self.connection.missing_triggers(&alone).await?;
            if statements.is_empty() {
                continue;
            }
            if !is_commanded {
                let name = table.flat_name();
                return Err(SourceError::Refused(format!(
                    "table {name} of the source was dropped, renamed or replaced, or has lost its write fence. \
                     To accept that, CALL pyql.reimport('{{{name}}}')"
                )));
            }
            self.run_where_possible(&statements).await?;
            unfenced.insert(table.id);
        }
        Ok(unfenced)
    }

    pub(crate) async fn resume(&mut self, number: u64) -> Result<(), SourceError> {
        let syntax = self.connection.syntax();
        // The marks do not say which tables were written, and managed tables are pyql's.
        if self.is_shared().await? {
            let mut readable = ReadableTables::load(self.connection).await?;
            readable.outdate(None);
            self.connection.run(syntax.begin_write).await?;
            readable.remember(self.connection).await?;
            self.connection.run("COMMIT").await?;
        }
        let edits = syntax.own("edits");
        self.transaction(
            number,
            &format!("DELETE FROM {edits} WHERE editor = {MARK}"),
        )
        .await
    }

    async fn is_shared(&mut self) -> Result<bool, StorageError> {
        let entries = self.connection.syntax().own("source");
        self.exists(&format!(
            "{entries} WHERE name = '{}'",
            entry::SHARED_SCHEMA
        ))
        .await
    }

    async fn exists(&mut self, rows: &str) -> Result<bool, StorageError> {
        let sql = format!("SELECT 1 FROM {rows} LIMIT 1");
        Ok(state::number(self.connection, &sql).await?.is_some())
    }
}
