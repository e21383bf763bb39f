//! The connection that writes to a [mirror](crate::mirror).
//!
//! Rows are written by the [`Writer`] of sources. The difference is in what follows a refusal: a source
//! makes the transaction fail, and a mirror drops whatever has refused the row.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::{
    Commit, Result, Schemas, TableSearch, WriteConnection, unless_damaged,
};
use pyql_engine::apply::DdlBatch;
use pyql_engine::hash::key_of;
use pyql_engine::partial::TableChanges;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::id::{ClusterId, Index};

use super::alter::{SchemaEntry, lost_shapes};
use super::batch::Batch;
use super::writer::Writer;
use crate::engine::Connection;
use crate::mirror::{self, Mirror, mirror_of};
use crate::state::{self, entry};

/// The number of inserted rows from which the statistics of a table may be outdated.
const MANY_ROWS: usize = 1000;

pub(crate) struct MirrorWriter {
    writer: Writer,
    /// Whether a delivery is repeated after a refusal, with a savepoint for each table.
    is_careful: bool,
    /// Whether the open transaction has dropped something that has refused a row.
    has_given_way: bool,
}

impl MirrorWriter {
    pub(crate) fn new(connection: Box<dyn Connection>, runtime: &Runtime) -> MirrorWriter {
        let database = uuid::Uuid::nil();
        MirrorWriter {
            writer: Writer::new(
                connection,
                database,
                Arc::default(),
                Arc::default(),
                runtime,
            ),
            is_careful: false,
            has_given_way: false,
        }
    }

    fn mirror(&mut self) -> Result<&mut dyn Mirror> {
        mirror_of(self.writer.connection())
    }

    async fn run(&mut self, sql: &str) -> Result<()> {
        self.writer.connection().run(sql).await.map(drop)
    }

    fn forget_transaction(&mut self) -> Result<()> {
        self.has_given_way = false;
        self.mirror()?.forget_transaction();
        Ok(())
    }

    async fn write_table(&mut self, changes: &TableChanges, is_careful: bool) -> Result<()> {
        let table = &changes.table;
        if changes.emptied && !self.writer.tables.schema.is_partitioned(table.id) {
            self.writer.flush().await?;
            self.mirror()?.truncate(table).await?;
        }
        self.write_rows(changes, is_careful).await?;
        if changes.added.len() >= MANY_ROWS {
            self.writer.flush().await?;
            self.mirror()?.analyze(table).await?;
        }
        Ok(())
    }

    /// If it `is_careful`, the server gets the rows at once, and again after each refusal.
    async fn write_rows(&mut self, changes: &TableChanges, is_careful: bool) -> Result<()> {
        if !is_careful {
            return self.writer.write(changes).await;
        }
        self.writer.flush().await?;
        let unfilled = self.writer.altering.unfilled;
        // Each round drops at least one object.
        loop {
            self.run("SAVEPOINT careful").await?;
            let mut written = self.writer.write_now(changes).await;
            if written.is_ok() {
                written = self.writer.flush().await;
            }
            let refusal = match written {
                Ok(()) => return self.run("RELEASE careful").await,
                Err(error) if error.is_rejection() => error,
                Err(error) => return Err(error),
            };
            self.writer.batch = Batch::default();
            self.writer.altering.unfilled = unfilled;
            self.run("ROLLBACK TO careful; RELEASE careful").await?;
            let schema = self.writer.tables.logged.clone();
            let mirror = self.mirror()?;
            if !mirror.give_way(&changes.table, &schema, &refusal).await? {
                return Err(refusal);
            }
            self.has_given_way = true;
            // A column may be stored in another way now.
            self.writer.tables.use_schema(&schema);
        }
    }

    /// Returns the number of rows.
    async fn copy_table(
        &mut self,
        table: &Arc<Table>,
        copy: &mut dyn CopyReader,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> Result<u64> {
        // Indexes and constraints follow the rows, so only a column can refuse one.
        let may_refuse = |column: &Column| {
            column.generated.is_some() || column.declared().element().is_defined()
        };
        let is_careful = table.columns.iter().any(may_refuse);
        let mut after = None;
        let mut count = 0;
        while let added = copy.rows(table, after.take())?
            && let Some(last) = added.last()
        {
            after = Some(key_of(table, last));
            count += added.len() as u64;
            let changes = TableChanges {
                table: table.clone(),
                emptied: false,
                removed: Vec::new(),
                updated: Vec::new(),
                added,
                entries: Vec::new(),
            };
            self.write_rows(&changes, is_careful).await?;
            on_progress(count);
        }
        self.writer.flush().await?;
        self.mirror()?.analyze(table).await?;
        Ok(count)
    }
}

#[boxed_async]
impl WriteConnection for MirrorWriter {
    fn is_closed(&self) -> bool {
        self.writer.is_closed()
    }

    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>> {
        self.forget_transaction()?;
        let found = unless_damaged(self.writer.recover().await)?.flatten();
        Ok(found.filter(|(position, schema)| position.schema == schema.version))
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.writer.roll_back().await
    }

    async fn check(&mut self, applied: Index) -> Result<LogPosition> {
        self.writer.check(applied).await
    }

    async fn forget_edits(&mut self) -> Result<()> {
        let edits = self.writer.connection().syntax().own("edits");
        self.run(&format!("DELETE FROM {edits}")).await
    }

    async fn load_cluster(&mut self) -> Result<Option<ClusterId>> {
        mirror::cluster(self.writer.connection()).await
    }

    async fn store_cluster(&mut self, cluster: ClusterId) -> Result<()> {
        state::put(self.writer.connection(), entry::MIRROR, &Some(cluster)).await
    }

    async fn load_outcomes(&mut self, index: Index) -> Result<Option<Vec<u8>>> {
        self.writer.load_outcomes(index).await
    }

    async fn last_outcomes(&mut self) -> Result<Option<Index>> {
        Ok(unless_damaged(self.writer.last_outcomes().await)?.flatten())
    }

    async fn log_ends(&mut self) -> Result<(i64, i64)> {
        self.mirror()?.log_ends().await
    }

    async fn begin(&mut self, applied: Index) -> Result<()> {
        self.forget_transaction()?;
        self.writer.begin(applied).await
    }

    async fn search(&mut self, all: &[TableSearch<'_>]) -> Result<Vec<Vec<Row>>> {
        self.writer.search(all).await
    }

    async fn write(&mut self, changes: &TableChanges) -> Result<()> {
        self.write_table(changes, self.is_careful).await
    }

    async fn write_now(&mut self, changes: &TableChanges) -> Result<()> {
        self.write_table(changes, true).await
    }

    async fn check_writes(&mut self) -> Result<()> {
        self.writer.flush().await
    }

    async fn begin_steps(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()> {
        self.writer.flush().await?;
        self.writer.connection().plan_for_scans().await?;
        self.writer.altering = SchemaEntry::of_steps(before, steps)?;
        self.writer.lost_shapes = lost_shapes(&mut self.writer.tables).await?;
        self.mirror()?.begin_changes(before, steps).await
    }

    async fn change(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()> {
        // The queued and the remembered rows have the columns from before the change.
        let writer = &mut self.writer;
        writer.flush().await?;
        writer.batch.forget_old();
        let tables = &mut writer.tables;
        writer.altering.change_mirror(tables, change, schemas).await
    }

    async fn end_steps(&mut self, after: &Schema) -> Result<()> {
        self.writer.flush().await?;
        self.writer.altering = SchemaEntry::default();
        self.has_given_way = false;
        self.mirror()?.finish(&Arc::new(after.clone())).await
    }

    fn repeat_carefully(&mut self) -> bool {
        self.is_careful = !self.is_careful;
        self.is_careful
    }

    async fn commit(&mut self, commit: Commit<'_>) -> Result<()> {
        // The shapes of the tables may have changed, and they are stored with the schema.
        let schema = self.writer.tables.logged.clone();
        let is_redefined = std::mem::take(&mut self.has_given_way);
        if is_redefined {
            self.writer.flush().await?;
            self.mirror()?.finish(&schema).await?;
        }
        let commit = Commit {
            schema: commit.schema.or(is_redefined.then_some(&*schema)),
            ..commit
        };
        self.writer.commit(commit).await?;
        self.is_careful = false;
        Ok(())
    }

    async fn replace(
        &mut self,
        old: Option<&Schema>,
        copy: &mut dyn CopyReader,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> Result<()> {
        let schema = copy.schema().clone();
        let position = copy.log_position();
        let syntax = self.writer.connection().syntax();
        let [outcomes, rows, edits, guard] =
            ["source_outcomes", "source_rows", "edits", "guard"].map(|name| syntax.own(name));
        self.forget_transaction()?;
        self.writer.altering = SchemaEntry::default();
        self.writer.connection().become_writer(&schema).await?;
        let begin = syntax.begin_write;
        self.run(&format!(
            "{begin}; DELETE FROM {outcomes}; DELETE FROM {rows}"
        ))
        .await?;
        self.writer.connection().plan_for_scans().await?;
        self.mirror()?.begin_copy(old, &schema).await?;
        self.writer.tables.use_schema(&schema);

        let mut copied = 0;
        for table in schema.tables.values() {
            let before = copied;
            let on_rows = |rows| on_progress(before + rows);
            copied += self.copy_table(table, copy, &on_rows).await?;
        }
        self.writer.copy_outcomes(copy).await?;
        self.mirror()?.finish(&schema).await?;

        // The copy has replaced whatever other programs had edited, so their marks go with this commit.
        let statements = [
            self.writer.storing(&schema).await?,
            state::put_statements(syntax, entry::POSITION, position.applied.0, &position)?,
            format!("DELETE FROM {edits}; UPDATE {guard} SET is_closed = true WHERE NOT is_closed"),
            "COMMIT".to_owned(),
        ];
        self.run(&statements.join("; ")).await
    }

    async fn load_sequences(&mut self) -> Result<SequenceValues> {
        self.writer.load_sequences().await
    }

    async fn release(&mut self, schema: &Arc<Schema>, values: &SequenceValues) -> Result<()> {
        self.forget_transaction()?;
        self.mirror()?.release(schema, values).await
    }

    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        self.mirror()?.lock_holders().await
    }
}
