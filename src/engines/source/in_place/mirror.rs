//! The connection that writes to a mirror (see [`crate::mirror`]).
//!
//! It adds to the [`Writer`] of sources what a database without a claim needs.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{
    Commit, LockWait, PendingCommit, Result, Schemas, TableSearch, WriteConnection, unless_damaged,
};
use pyql_engine::apply::DdlBatch;
use pyql_engine::partial::{Piece, TableChanges};
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::id::{ClusterId, Index};
use pyql_types::write::Write;

use super::alter::{SchemaEntry, lost_shapes};
use super::writer::Writer;
use crate::engine::Connection;
use crate::mirror::{self, Mirror};
use crate::state::{self, entry};

pub(crate) struct MirrorWriter {
    writer: Writer,
}

impl MirrorWriter {
    pub(crate) fn new(connection: Box<dyn Connection>, runtime: &Runtime) -> MirrorWriter {
        let database = uuid::Uuid::nil();
        let writer = Writer::new(
            connection,
            database,
            Arc::default(),
            Arc::default(),
            runtime,
        );
        MirrorWriter { writer }
    }

    fn mirror(&mut self) -> Result<&mut dyn Mirror> {
        self.writer.mirror()
    }

    async fn run(&mut self, sql: &str) -> Result<()> {
        self.writer.connection().run(sql).await.map(drop)
    }

    /// Creates the foreign keys and triggers that the mirror's user has been allowed to silence since.
    /// After an error, [`WriteConnection::recover`] rolls the transaction back.
    pub(crate) async fn create_withheld(&mut self) -> Result<()> {
        let Some((_, schema)) = self.recover().await? else {
            return Ok(());
        };
        let begin = self.writer.connection().syntax().begin_write;
        self.run(begin).await?;
        self.writer.connection().plan_for_scans().await?;
        self.writer.lost_shapes = lost_shapes(&mut self.writer.tables).await?;
        self.mirror()?.resume_withheld(&schema).await?;
        self.mirror()?.finish(&schema).await?;
        let storing = self.writer.storing(&schema).await?;
        self.run(&format!("{storing}; COMMIT")).await
    }

    /// The schema of which an earlier copy has left some objects.
    async fn interrupted_schema(&mut self) -> Result<Option<Arc<Schema>>> {
        let connection = self.writer.connection();
        if !mirror::has_unfinished_copy(connection).await? {
            return Ok(None);
        }
        Ok(unless_damaged(state::schema(connection).await)?.flatten())
    }
}

#[boxed_async]
impl WriteConnection for MirrorWriter {
    fn is_closed(&self) -> bool {
        self.writer.is_closed()
    }

    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>> {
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
        self.mirror()?.flush_log().await.map(|()| (0, 0))
    }

    async fn begin(&mut self, applied: Index) -> Result<()> {
        self.writer.begin(applied).await
    }

    async fn search(&mut self, all: &[TableSearch<'_>], bytes_max: usize) -> Result<Vec<Vec<Row>>> {
        self.writer.search(all, bytes_max).await
    }

    async fn assume(&mut self, all: &[TableSearch<'_>], rows: &[Vec<Row>]) -> Result<bool> {
        self.writer.assume(all, rows).await
    }

    async fn write(&mut self, changes: &TableChanges) -> Result<()> {
        self.writer.write(changes).await
    }

    async fn write_now(&mut self, changes: &TableChanges) -> Result<()> {
        self.writer.write_now(changes).await
    }

    async fn needs_all_rows(&mut self) -> Result<bool> {
        self.writer.needs_all_rows().await
    }

    /// A deferrable constraint need not hold between pieces. The server checks it if the agent's user
    /// may not silence triggers. A careful repetition must learn at once which constraint refuses a row.
    async fn begin_piece(&mut self, piece: &Piece<'_>) -> Result<()> {
        let schema = &self.writer.tables.schema;
        let ids = piece.parts().flatten().flat_map(Write::tables);
        let has_deferrable = ids
            .filter_map(|id| schema.table(*id))
            .any(|table| table.indexes.iter().any(|index| index.options.deferrable));
        if has_deferrable && piece.checks_keys && !self.writer.mirroring.is_careful {
            self.writer.flush().await?;
            self.run("SET CONSTRAINTS ALL DEFERRED").await?;
        }
        self.writer.begin_piece(piece).await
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
        self.writer.change(change, schemas).await
    }

    async fn end_steps(&mut self, after: &Schema) -> Result<()> {
        self.writer.end_steps(after).await
    }

    fn repeat_carefully(&mut self) -> bool {
        self.writer.repeat_carefully()
    }

    fn set_deciding(&mut self, decides: bool) {
        self.writer.mirroring.decides = decides;
        if let Ok(mirror) = self.mirror() {
            mirror.set_deciding(decides);
        }
    }

    async fn commit(&mut self, commit: Commit<'_>) -> Result<Option<PendingCommit>> {
        self.writer.commit(commit).await
    }

    async fn replace(&mut self, old: Option<&Schema>, copy: &mut dyn CopyReader) -> Result<()> {
        let schema = copy.schema().clone();
        let position = copy.log_position();
        let syntax = self.writer.connection().syntax();
        let [outcomes, rows, edits, guard] =
            ["source_outcomes", "source_rows", "edits", "guard"].map(|name| syntax.own(name));
        self.writer.forget_transaction();
        self.set_deciding(false);
        self.writer.altering = SchemaEntry::default();
        self.writer.connection().become_writer(&schema).await?;
        let interrupted = self.interrupted_schema().await?;
        let old = old.or(interrupted.as_deref());
        let begin = syntax.begin_write;
        self.run(&format!(
            "{begin}; DELETE FROM {outcomes}; DELETE FROM {rows}"
        ))
        .await?;
        self.writer.connection().plan_for_scans().await?;
        self.mirror()?.begin_copy(old, &schema).await?;
        self.writer.tables.use_schema(&schema);

        for table in schema.tables.values() {
            self.writer.copy_mirrored(table, copy).await?;
            self.mirror()?.end_step_of_copy().await?;
        }
        self.writer.copy_outcomes(copy).await?;
        self.mirror()?.finish(&schema).await?;

        // The copy has replaced whatever other programs had edited, so their marks go with this commit.
        let statements = [
            self.writer.storing(&schema).await?,
            state::put_statements(syntax, entry::POSITION, position.applied.0, &position)?,
            state::removal(syntax, entry::UNFINISHED_COPY),
            format!("DELETE FROM {edits}; UPDATE {guard} SET is_closed = true WHERE NOT is_closed"),
            "COMMIT".to_owned(),
        ];
        self.run(&statements.join("; ")).await
    }

    async fn load_sequences(&mut self) -> Result<SequenceValues> {
        self.writer.load_sequences().await
    }

    async fn release(
        &mut self,
        schema: &Arc<Schema>,
        values: &SequenceValues,
        mode: ReleaseMode,
    ) -> Result<Losses> {
        self.writer.forget_transaction();
        self.mirror()?.release(schema, values, mode).await
    }

    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        self.mirror()?.lock_holders().await
    }

    async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()> {
        self.writer.set_lock_wait(wait).await
    }
}
