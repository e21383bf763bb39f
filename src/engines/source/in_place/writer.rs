//! The connection that writes to the source as a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::invariant;
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::SequenceValues;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{
    Commit, Outcomes, PendingCommit, Result, Schemas, TableSearch, WriteConnection,
};
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::partial::{self, Piece, TableChanges};
use pyql_engine::position::{LogPosition, OUTCOME_WINDOW, pack};
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::source::message::KeylessChange;
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_types::id::{ClusterId, Index, TableId};
use pyql_types::write::Write;
use pyql_types::{Row, Type, Value};

use super::alter::{SchemaEntry, is_made_in_place, lost_shapes};
use super::batch::{Batch, OwnTables};
use super::key_changes::KeyChanges;
use super::managed::{ManagedChange, ReadableTables};
use super::migrating::Migrating;
use super::mirrored::Mirroring;
use super::rows::RowChanges;
use super::sequences::SequenceEntries;
use super::tables::{LayoutCache, Search, Tables};
use super::undo::UndoLog;
use super::unlogged::Overwritable;
use super::{read_back, referenced, repair, rows};
use crate::drift;
use crate::engine::{Connection, ForeignKey};
use crate::fingerprint::upgrade_shapes;
use crate::keyless;
use crate::layout::{Assignment, Layout, is_keyless, stores_rows};
use crate::state::{self, claim_of, entry};
use crate::statement::{Action, Statement};
use crate::switch::run_each;

pub(super) struct Writer {
    pub(super) tables: Tables,
    pub(super) readable: ReadableTables,
    pub(super) reader_layouts: Arc<LayoutCache>,
    /// Whether [`Writer::finish_changes`] may have something to do.
    pub(super) is_unfinished: bool,
    pub(super) runtime: Runtime,
    may_repair: Arc<Mutex<Overwritable>>,
    /// Whether the [marker](super::unlogged) has lost its row.
    pub(super) lacks_unlogged: bool,
    pub(super) altering: SchemaEntry,
    /// The oids of the objects that the open schema entry has defined.
    redefined: BTreeSet<u32>,
    /// When the source's definitions are checked next.
    pub(super) shapes_due: Instant,
    /// The shapes that the open schema entry must keep, so that the next check fails.
    pub(super) lost_shapes: BTreeMap<TableId, u64>,
    /// The foreign keys of the tables that were not imported, as of the last such check.
    pub(super) outside_keys: Vec<ForeignKey>,
    own: OwnTables,
    sequences: SequenceEntries,
    pub(super) batch: Batch,
    pub(super) undo: UndoLog,
    pub(super) migrating: Migrating,
    pub(super) key_changes: KeyChanges,
    pub(super) mirroring: Mirroring,
    /// Plans the renames of a repair. Only a source has one, since a mirror is filled anew.
    pub(super) planner: Option<Planner>,
}

impl Writer {
    pub(super) fn new(
        connection: Box<dyn Connection>,
        database: uuid::Uuid,
        may_repair: Arc<Mutex<Overwritable>>,
        reader_layouts: Arc<LayoutCache>,
        runtime: &Runtime,
    ) -> Writer {
        Writer {
            own: OwnTables::new(connection.syntax()),
            tables: Tables::new(connection, database, None),
            readable: ReadableTables::default(),
            reader_layouts,
            is_unfinished: true,
            runtime: runtime.clone(),
            may_repair,
            lacks_unlogged: false,
            altering: SchemaEntry::default(),
            redefined: BTreeSet::new(),
            shapes_due: runtime.now(),
            lost_shapes: BTreeMap::new(),
            outside_keys: Vec::new(),
            batch: Batch::default(),
            key_changes: KeyChanges::default(),
            undo: UndoLog::default(),
            sequences: SequenceEntries::default(),
            migrating: Migrating::default(),
            mirroring: Mirroring::default(),
            planner: None,
        }
    }

    pub(super) fn connection(&mut self) -> &mut dyn Connection {
        &mut *self.tables.connection
    }

    async fn record_versions(&mut self) -> Result<()> {
        if self.tables.is_mirror {
            return Ok(());
        }
        let redefined = std::mem::take(&mut self.redefined);
        drift::record(
            &mut *self.tables.connection,
            &self.tables.adopted,
            &redefined,
        )
        .await
    }

    /// See [`crate::engine::Catalog::survey`].
    pub(super) async fn survey(&mut self, is_anew: bool) -> Result<()> {
        let tables = &mut self.tables;
        tables.connection.survey(&tables.adopted, is_anew).await
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.batch.flush(&mut *self.tables.connection).await
    }

    /// The statement for a search; `None` if the search needs several, or a scan.
    pub(super) async fn searching(
        &mut self,
        table: &Table,
        search: Search<'_>,
    ) -> Result<Option<Statement>> {
        if !is_keyless(table) || self.tables.is_in_store(table.id) {
            return self.tables.searching(table, search).await;
        }
        let key = |row: &Row| {
            vec![
                Value::Int(keyless::split(row).0),
                Value::Int(table.id.0.into()),
            ]
        };
        let is_by_key = search.positions == table.key_positions();
        Ok(is_by_key.then(|| {
            self.own
                .copies
                .with_keys(search.values.iter().map(key).collect())
        }))
    }

    /// Searches an adopted table with a key, if possible in one round trip with the queued writes.
    pub(super) async fn find(&mut self, table: &Table, search: Search<'_>) -> Result<Vec<Row>> {
        let Some(statement) = self.tables.searching(table, search).await? else {
            self.flush().await?;
            return self.tables.search(table, search).await;
        };
        let connection = &mut *self.tables.connection;
        let mut results = self.batch.send(connection, vec![statement]).await?;
        Ok(results.pop().unwrap_or_default())
    }

    /// Returns the rows that changes remove or update, as they are stored.
    async fn old_rows(&mut self, changes: &TableChanges) -> Result<Vec<Row>> {
        let table = &changes.table;
        if changes.emptied {
            self.batch.forget_old();
        }
        let (mut old, missing) = self.batch.take_old(table.id, changes.old_keys().collect());
        if !missing.is_empty() {
            self.flush().await?;
            let search = Search {
                positions: &table.key_positions(),
                values: &missing,
                nulls: &[],
                limit: 1,
            };
            old.extend(self.tables.search(table, search).await?);
        }

        // A transaction that subscribers get may change these rows again.
        if self.tables.schema.has_published() {
            for rows in [&changes.updated, &changes.added] {
                self.batch.remember(table, rows);
            }
        }
        Ok(old)
    }

    /// Changes the copies of rows without a key.
    async fn write_copies(&mut self, changes: &TableChanges, old: &[Row]) -> Result<()> {
        let id = changes.table.id;
        if changes.emptied {
            self.flush().await?;
            keyless::change(self.connection(), &[KeylessChange::Clear(id)]).await?;
        }
        let removed: Vec<_> = old.iter().map(|row| keyless::encoded(id, row)).collect();
        let added: Vec<_> = changes
            .new_rows()
            .map(|row| keyless::encoded(id, row))
            .collect();
        let connection = &mut *self.tables.connection;
        let copies = &self.own.copies;
        self.batch
            .queue(connection, copies, Action::Delete, &removed)
            .await?;
        self.batch
            .queue(connection, copies, Action::Insert, &added)
            .await
    }

    async fn write_managed(&mut self, changes: &TableChanges, old: Vec<Row>) -> Result<()> {
        let table = &changes.table;
        let store = &self.tables.store;
        let connection = &mut *self.tables.connection;
        self.batch.verify(connection).await?;
        if changes.emptied {
            self.batch.flush(connection).await?;
            store.clear(connection, table.id).await?;
        }
        self.readable
            .prepare(connection, table, changes.emptied)
            .await?;
        let new: Vec<_> = changes.new_rows().cloned().collect();
        for (action, rows) in [(Action::Delete, old), (Action::Insert, new)] {
            let shown = self.readable.shown(connection.syntax(), table.id, &rows);
            for (target, rows) in store.stored(table, &rows).into_iter().chain(shown) {
                self.batch
                    .queue(connection, &target, action.clone(), &rows)
                    .await?;
            }
        }
        Ok(())
    }

    /// Follows a change that must not touch the user's tables.
    async fn change_managed(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()> {
        let tables = &mut self.tables;
        let mut managed = ManagedChange {
            is_in_store: change.table().is_some_and(|id| tables.is_in_store(id)),
            connection: &mut *tables.connection,
            store: &tables.store,
            database: tables.database,
        };
        self.migrating.has_written |= managed.is_in_store;
        if managed.make(change, schemas).await? {
            self.readable.outdate(change.table());
        }
        let share = schemas
            .before
            .source_in(tables.database)
            .map(|own| &own.share);
        let both = share.zip(schemas.before.subject_of(change));
        let is_own = both.is_some_and(|(share, oid)| share.has(oid) || share.is_arriving(oid));
        if tables.has_mirrored() && !is_own {
            return self.change_mirrored(change, schemas).await;
        }
        self.altering.skip();
        self.tables.use_schema(schemas.after);
        Ok(())
    }

    /// Does what the transaction of a schema change or a copy could not. This precedes the next write.
    pub(super) async fn finish_changes(&mut self) -> Result<()> {
        self.complete_migration().await;
        if !self.is_unfinished {
            return Ok(());
        }

        // The triggers of newly adopted tables must not fire for the rows that pyql writes.
        let connection = &mut *self.tables.connection;
        let syntax = connection.syntax();
        if state::get::<()>(connection, entry::ARRIVED)
            .await?
            .is_some()
        {
            let statements = connection.set_aside(&self.tables.adopted).await?;
            run_each(connection, &statements, &self.runtime).await?;
            connection
                .run(&state::removal(syntax, entry::ARRIVED))
                .await?;
        }

        // A rollback also undoes the refresh, so the new state is kept only if the tables have it.
        if self.readable.is_due() {
            if syntax.has_transactional_ddl {
                connection.run(syntax.begin_write).await?;
            }
            let mut readable = self.readable.clone();
            let done = readable.refresh(connection, &self.tables.store).await;
            if syntax.has_transactional_ddl {
                connection
                    .run(if done.is_ok() { "COMMIT" } else { "ROLLBACK" })
                    .await?;
            }
            if done.is_ok() || !syntax.has_transactional_ddl {
                self.readable = readable;
            }
            done?;
        }

        // After a failure above the flag stays set, and the next write tries again.
        self.is_unfinished = false;
        Ok(())
    }

    /// The log takes a table that is imported again for new and empty, but the source has its rows
    /// already. The hidden table of the import's progress is not the user's at all.
    fn skips_rows_of(&self, table: TableId) -> bool {
        let schema = &self.tables.schema;
        self.altering.is_reimport && stores_rows(schema, table) || schema.is_progress_table(table.0)
    }

    /// Queues the changes of a table, unless they must be written `at_once` or need answers in between.
    pub(super) async fn write_table(
        &mut self,
        changes: &TableChanges,
        at_once: bool,
    ) -> Result<()> {
        let table = &changes.table;
        let unfilled = self.altering.unfilled_in(table.id);
        self.migrating.has_written |= unfilled.is_none() && !self.altering.has_created(table.id);
        invariant!(
            !changes.emptied || changes.old_keys().next().is_none(),
            "changes empty table {}, and also change its old rows",
            table.id
        )?;

        if self.skips_rows_of(table.id) {
            return Ok(());
        }

        // Nothing may be changed before the source has shown its position and its write fence. The
        // old rows tell which columns an update changes, and identify the rows that have no key.
        self.batch.confirm(&mut *self.tables.connection).await?;
        let old = self.old_rows(changes).await?;

        // A managed table is pyql's own, so the precautions below for the user's tables do not
        // apply.
        if self.tables.is_in_store(table.id) {
            return self.write_managed(changes, old).await;
        }

        // The user's table has no column for the hidden keys, so they are stored with copies of its
        // rows.
        if is_keyless(table) {
            self.write_copies(changes, &old).await?;
        }

        // The source stores no rows for a partitioned table, and fills a materialized view itself.
        let Some(layout) = self.tables.layout(table).await? else {
            return Ok(());
        };

        self.undo.note(&layout, changes, &old);

        // Queued statements share a round trip with the commit, where nobody can react to their
        // results. So there are seven reasons to take the slow path, and write at once:
        // - `at_once`: the caller looks for the transaction that the source refuses, or the rows
        //   belong to a schema change.
        // - `emptied`: the DELETE of all rows is sent by itself, and must follow the queued
        //   statements.
        // - `needs_counts`: the key may not find exactly its row, so the written rows must be
        //   counted.
        // - `changes_keys`: a queued UPDATE would look for the row under its new key.
        // - `exchanges_values`: a row that the log removes and adds has become an UPDATE, since it
        //   takes a unique value from another row. If the source refuses that, it is deleted and
        //   inserted after all.
        // - `replaces_rows`: a row changes in a column that no UPDATE can set.
        // - `returned`: the INSERT must return what the source stores.
        let needs_counts = !old.is_empty() && !rows::has_exact_key(&layout);
        let mut paired = repair::pair(table, old, changes.new_rows().cloned().collect());
        let changes_keys = self.pair_new_keys(changes, &mut paired).await?;
        self.check_spellings(&layout, &paired).await?;
        let exchanges_values = paired.updated.len() > changes.updated.len();
        paired.touch_if_published(&self.tables.schema, table.id);
        let replaces_rows = paired.needs_insert(&layout);
        let connection = &mut *self.tables.connection;
        let returned = read_back::take_returned(connection.syntax(), &layout, &mut paired);
        let doubtful = read_back::doubtful_rows(&layout, &paired);
        let at_once = at_once
            || changes.emptied
            || needs_counts
            || changes_keys
            || exchanges_values
            || replaces_rows
            || !returned.is_empty();

        // The next two checks lock a table or rows, which they must do within the transaction.
        if at_once || !self.outside_keys.is_empty() && paired.has_old_rows() {
            self.batch.verify(connection).await?;
        }

        // The owner may have replaced the table since the last check of the shapes.
        let is_fenced = !self.altering.has_created(table.id);
        if is_fenced {
            connection.prove_ownership(table, at_once).await?;
        }

        // The writer silences foreign keys, so it must itself protect the rows of tables that were
        // not imported.
        let removed = (!changes.emptied).then_some(&paired);
        referenced::check(connection, &self.outside_keys, &layout, removed).await?;

        // The slow path gets the source's answer to each statement, and names a row that it refuses.
        if at_once {
            self.batch.flush(connection).await?;
            if changes.emptied {
                let delete = format!("DELETE FROM {}", layout.own_rows);
                connection.run(&delete).await?;
            }
            if is_keyless(table)
                && let Some(position) = unfilled
            {
                rows::fill(connection, &layout, position, paired).await?;
            } else {
                let bookmark = self.batch.bookmarks.entry(table.id).or_default();
                rows::write_from(connection, &layout, &paired, bookmark).await?;
            }
            read_back::insert_returning(connection, &layout, &returned).await?;
        } else {
            self.queue_rows(&layout, is_fenced, paired).await?;
        }
        self.read_back(&layout, &doubtful).await
    }

    /// The fast path.
    async fn queue_rows(
        &mut self,
        layout: &Layout,
        is_fenced: bool,
        changes: RowChanges,
    ) -> Result<()> {
        let connection = &mut *self.tables.connection;
        let target = &rows::target(layout, is_fenced);
        for (action, rows) in changes.into_actions(layout) {
            self.batch.queue(connection, target, action, &rows).await?;
        }
        Ok(())
    }

    pub(super) async fn queue_outcomes(&mut self, outcomes: Outcomes) -> Result<()> {
        let row = |(index, bytes): (Index, Vec<u8>)| {
            vec![Value::Int(index.0 as i64), Value::Bytes(bytes.into())]
        };
        let rows: Vec<_> = outcomes.into_iter().map(row).collect();
        let connection = &mut *self.tables.connection;
        self.batch
            .queue(connection, &self.own.outcomes, Action::Insert, &rows)
            .await
    }
}

#[boxed_async]
impl WriteConnection for Writer {
    fn is_closed(&self) -> bool {
        self.tables.connection.is_closed()
    }

    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>> {
        // Whatever the failed transaction has left in memory is replaced by what the source has
        // committed.
        (self.batch, self.lost_shapes) = Default::default();
        self.forget_transaction();
        // If the owner has changed a table, the next transaction must not get the blame.
        self.shapes_due = self.runtime.now();
        let connection = self.connection();
        // SQLite fails if no transaction is open. Any other failure shows again below.
        let _ = connection.run("ROLLBACK").await;
        let position = state::get::<LogPosition>(connection, entry::POSITION).await?;
        let schema = state::schema(connection).await?;
        let Some(((_, position), schema)) = position.zip(schema) else {
            return Ok(None);
        };

        connection.become_writer(&schema).await?;
        // Rows are undone while the tables still have the definitions with which they were written.
        self.undo.undo(&mut self.tables, position.applied).await?;
        self.recover_migration().await?;
        upgrade_shapes(self.connection()).await?;
        self.sequences = SequenceEntries::load(self.connection()).await?;
        self.readable = ReadableTables::load(self.connection()).await?;
        let syntax = self.connection().syntax();
        self.tables.use_schema(&schema);
        self.readable
            .want(syntax, &self.tables.schema, self.tables.database);
        self.is_unfinished = true;
        self.follow_marker().await?;
        self.survey(false).await?;
        self.redefined.clear();
        self.record_versions().await?;
        Ok(Some((position, schema)))
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.batch = Batch::default();
        self.connection().run("ROLLBACK").await?;
        self.undo.undo_open(&mut self.tables).await
    }

    async fn check(&mut self, _: Index) -> Result<LogPosition> {
        state::expect_fenced(self.connection()).await?;
        self.check_shapes().await?;
        self.finish_changes().await?;
        let found = state::get(self.connection(), entry::POSITION).await?;
        Ok(found
            .ok_or_else(|| StorageError::Unreadable("the position is missing".to_owned()))?
            .1)
    }

    /// The marks stay until the owner says which side is right.
    async fn forget_edits(&mut self) -> Result<()> {
        Ok(())
    }

    async fn load_cluster(&mut self) -> Result<Option<ClusterId>> {
        Ok(claim_of(self.connection())
            .await?
            .map(|claim| claim.cluster))
    }

    async fn store_cluster(&mut self, cluster: ClusterId) -> Result<()> {
        let is_claimed = self.load_cluster().await? == Some(cluster);
        if is_claimed {
            Ok(())
        } else {
            Err(StorageError::failed(
                "your database is not a source of this pyql database",
            ))
        }
    }

    async fn load_outcomes(&mut self, index: Index) -> Result<Option<Vec<u8>>> {
        let connection = self.connection();
        let sql = format!(
            "SELECT content FROM {} WHERE log_index = {index}",
            connection.syntax().own("source_outcomes")
        );
        let rows = connection
            .fetch(&sql, &state::columns([Type::Bytea]))
            .await?;
        rows.first()
            .map(|row| Ok(state::bytes(row, 0)?.to_vec()))
            .transpose()
    }

    async fn last_outcomes(&mut self) -> Result<Option<Index>> {
        let connection = self.connection();
        let sql = format!(
            "SELECT max(log_index) FROM {}",
            connection.syntax().own("source_outcomes")
        );
        let last = state::number(connection, &sql).await?;
        // The writes before the cutover have left no outcomes here.
        let adopted = state::get::<LogPosition>(connection, entry::POSITION)
            .await?
            .map(|(applied, _)| applied);
        Ok(last.or(adopted).map(|index| Index(index as u64)))
    }

    /// Each commit is durable.
    async fn log_ends(&mut self) -> Result<(i64, i64)> {
        Ok((0, 0))
    }

    async fn begin(&mut self, applied: Index) -> Result<()> {
        self.altering = SchemaEntry::default();
        self.forget_transaction();
        self.check_shapes().await?;
        self.finish_changes().await?;
        let is_mirror = self.tables.is_mirror;
        self.batch = Batch::begin(self.connection().syntax(), applied, is_mirror);
        self.key_changes = KeyChanges::default();
        self.undo = UndoLog::begin(applied);
        Ok(())
    }

    async fn search(&mut self, all: &[TableSearch<'_>], bytes_max: usize) -> Result<Vec<Vec<Row>>> {
        // Searches that are a single statement wait for one common round trip. Any other search
        // bypasses the batch, so the queued writes must go first.
        let mut found: Vec<Vec<Row>> = vec![Vec::new(); all.len()];
        let mut statements = Vec::new();
        let mut numbers = Vec::new();
        for (number, request) in all.iter().enumerate() {
            let partial::Search::Rows {
                positions, nulls, ..
            } = request.search
            else {
                continue;
            };
            let search = Search {
                positions,
                values: request.values,
                nulls,
                limit: request.limit,
            };
            if let Some(statement) = self.searching(request.table, search).await? {
                statements.push(statement);
                numbers.push(number);
            } else {
                self.flush().await?;
                found[number] = self.tables.search(request.table, search).await?;
            }
        }

        let results = self
            .batch
            .send_within(&mut *self.tables.connection, statements, bytes_max)
            .await?;
        for (number, rows) in numbers.into_iter().zip(results) {
            found[number] = if is_keyless(all[number].table) {
                rows.iter()
                    .map(keyless::decoded)
                    .collect::<Result<Vec<Row>>>()?
            } else {
                rows
            };
        }

        // The rows that were found are likely to be written next, which then need not read them
        // again.
        for (request, rows) in all.iter().zip(&mut found) {
            self.batch.remember(request.table, rows);
            self.altering.hide_unfilled(request.table, rows);
        }
        Ok(found)
    }

    async fn assume(&mut self, all: &[TableSearch<'_>], rows: &[Vec<Row>]) -> Result<bool> {
        self.assume_rows(all, rows).await
    }

    async fn write(&mut self, changes: &TableChanges) -> Result<()> {
        self.write_any(changes, false).await
    }

    async fn write_now(&mut self, changes: &TableChanges) -> Result<()> {
        self.write_any(changes, true).await
    }

    fn note_writes(&mut self, schema: &Schema, writes: &[Write]) {
        self.note_new_keys(schema, writes);
    }

    /// Equal rows without a key are [filled](rows::fill) without regard to the new column. So a later
    /// piece could take a row that is filled already, which matters unless the server computes it.
    async fn needs_all_rows(&mut self) -> Result<bool> {
        let Some((id, position)) = self.altering.unfilled else {
            return Ok(false);
        };
        let table = self.tables.schema.table(id);
        let Some(table) = table.filter(|table| is_keyless(table)).cloned() else {
            return Ok(false);
        };
        let layout = self.tables.layout(&table).await?;
        let column = layout.as_ref().and_then(|own| own.columns.get(position));
        Ok(column.is_some_and(|column| column.assignment != Assignment::Never))
    }

    async fn begin_piece(&mut self, piece: &Piece<'_>) -> Result<()> {
        self.batch.forget_old();
        self.altering.begin_piece(piece);
        Ok(())
    }

    async fn check_writes(&mut self) -> Result<()> {
        self.flush().await?;
        self.connection().check_deferred().await
    }

    fn may_refuse(&self) -> bool {
        true
    }

    fn lost_tables(&self) -> Option<BTreeSet<TableId>> {
        self.lacks_unlogged.then(|| self.unlogged_tables())
    }

    async fn end_loss(&mut self) -> Result<()> {
        self.fill_marker().await
    }

    fn shows_changes_at_once(&self) -> bool {
        !self.tables.connection.syntax().has_transactional_ddl
    }

    async fn begin_steps(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()> {
        self.flush().await?;
        self.connection().plan_for_scans().await?;
        self.altering = SchemaEntry::begin(&mut self.tables, before, steps).await?;
        self.lost_shapes = lost_shapes(&mut self.tables).await?;
        self.begin_migrations(before, steps).await
    }

    async fn change(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()> {
        // The queued and the remembered rows have the columns from before the change.
        self.flush().await?;
        self.batch.forget_old();
        self.migrate().await?;

        let ends_step = self.altering.ends_step();
        let engine = self.connection().syntax().engine;
        let Schemas { before, after, .. } = schemas;
        if self.tables.is_mirror {
            self.change_mirrored(change, schemas).await?;
        } else if !is_made_in_place(engine, self.tables.database, before, change)
            || after.is_shared() && !before.is_shared()
        {
            self.change_managed(change, schemas).await?;
        } else {
            self.altering.end_mirrored(&mut self.tables).await?;
            self.redefined.extend(drift::redefined(before, change));
            self.altering
                .change(&mut self.tables, change, schemas)
                .await?;
        }
        if ends_step {
            self.altering.end_mirrored(&mut self.tables).await?;
        }
        Ok(())
    }

    async fn end_steps(&mut self, after: &Schema) -> Result<()> {
        self.flush().await?;
        let altering = std::mem::take(&mut self.altering);
        if !self.tables.is_mirror {
            self.survey(altering.is_reimport).await?;
            altering.end(&mut self.tables, after).await?;
            self.end_migrations().await?;
        }
        self.finish_mirrored(&Arc::new(after.clone()))
            .await
            .map(drop)
    }

    fn repeat_carefully(&mut self) -> bool {
        self.mirroring.is_careful = self.tables.has_mirrored() && !self.mirroring.is_careful;
        self.mirroring.is_careful
    }

    async fn commit(&mut self, commit: Commit<'_>) -> Result<Option<PendingCommit>> {
        let syntax = self.connection().syntax();
        self.queue_outcomes(commit.outcomes).await?;
        // What a table has lost for a refused row may have changed its shape.
        let logged = self.tables.logged.clone();
        let is_redefined = self.finish_mirrored(&logged).await?;
        let schema = commit.schema.or(is_redefined.then_some(&*logged));

        // The schema is stored with the shapes that the tables have now, so that the next check
        // does not blame another program for this entry.
        if let Some(schema) = schema {
            let mut sql = self.storing(schema).await?;
            sql.push_str(&self.sequences.forget_dropped(syntax, schema));
            self.connection().run(&sql).await?;
            self.update_readable().await?;
            self.record_versions().await?;
        }

        // The position commits with the rows, so that no entry is applied twice after a crash.
        let position = vec![
            Value::text(entry::POSITION),
            Value::Int(commit.position.applied.0 as i64),
            Value::Bytes(pack(&commit.position)?.into()),
        ];
        let sequences = self.sequences.rows(commit.sequences)?;
        let mut last = vec![Statement::Rows(
            self.own.entries.clone(),
            Action::Update(vec![1, 2]),
            [position].into_iter().chain(sequences.updated).collect(),
        )];
        if !sequences.inserted.is_empty() {
            let entries = self.own.entries.clone();
            last.push(Statement::Rows(entries, Action::Insert, sequences.inserted));
        }
        if commit.oldest_outcomes.is_some() {
            last.push(Statement::Fixed(format!(
                "DELETE FROM {} WHERE log_index < (SELECT number - {OUTCOME_WINDOW} FROM {} WHERE name = '{}')",
                syntax.own("source_outcomes"),
                syntax.own("source"),
                entry::POSITION
            )));
        }
        if self.mirroring.decides {
            last.push(Statement::Fixed(
                "SET LOCAL synchronous_commit = on".to_owned(),
            ));
        }
        last.push(Statement::Fixed("COMMIT".to_owned()));

        // The queued rows and the COMMIT share one round trip.
        let may_overlap = commit.may_overlap && schema.is_none();
        let pending = std::mem::take(&mut self.batch)
            .commit(self.connection(), last, may_overlap)
            .await?;
        self.sequences.note_stored(commit.sequences);
        self.undo = UndoLog::default();
        self.mirroring.is_careful = false;

        // The new schema may have tables whose triggers and foreign keys are not silenced yet.
        if let Some(schema) = schema {
            self.connection().become_writer(schema).await?;
            // The entry is committed. The next call tries again, and reports the failure.
            if let Err(error) = self.finish_changes().await {
                tracing::debug!(%error, "a schema change is not finished");
            }
        }
        Ok(pending)
    }

    async fn replace(&mut self, _: Option<&Schema>, copy: &mut dyn CopyReader) -> Result<()> {
        let allowed = std::mem::take(&mut *self.may_repair.lock());
        self.take_copy(copy, &allowed).await
    }

    async fn load_sequences(&mut self) -> Result<SequenceValues> {
        SequenceEntries::positions(self.connection()).await
    }

    async fn release(
        &mut self,
        _: &Arc<Schema>,
        _: &SequenceValues,
        _: ReleaseMode,
    ) -> Result<Losses> {
        Err(StorageError::failed("a source is released by its service"))
    }

    async fn set_lock_wait(&mut self, wait: pyql_db_server::connection::LockWait) -> Result<()> {
        self.connection().set_lock_wait(wait).await
    }
}
