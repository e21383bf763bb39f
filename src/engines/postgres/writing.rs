//! The connection that writes to a replica's database.

use std::sync::Arc;

use pyql_catalog::SequenceValues;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::{Commit, Result, Schemas, TableSearch, WriteConnection};
use pyql_engine::StorageError;
use pyql_engine::apply::DdlBatch;
use pyql_engine::partial::TableChanges;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::id::{ClusterId, Index};

use super::session::Session;
use super::values::Parameter;
use super::{change, copy, extra_indexes, locks, position, release, write, write_fence};
use crate::errors::{RowFields, storage_error};

#[boxed_async]
impl WriteConnection for Session {
    fn is_closed(&self) -> bool {
        Session::is_closed(self)
    }

    async fn recover(&mut self) -> Result<Option<(LogPosition, Arc<Schema>)>> {
        self.clear_queue();
        self.run("ROLLBACK").await?;
        position::load_intact(self).await
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.clear_queue();
        self.fetch("ROLLBACK", Vec::new()).await.map(drop)
    }

    async fn check(&mut self, applied: Index) -> Result<LogPosition> {
        write_fence::expect_none(self, applied).await?;
        position::load(self).await
    }

    async fn forget_edits(&mut self) -> Result<()> {
        self.clear_queue();
        self.run(write_fence::FORGET).await
    }

    async fn load_cluster(&mut self) -> Result<Option<ClusterId>> {
        position::load_cluster(self).await
    }

    async fn store_cluster(&mut self, cluster: ClusterId) -> Result<()> {
        position::store_cluster(self, cluster).await?;
        self.send().await.map(drop)
    }

    async fn load_outcomes(&mut self, index: Index) -> Result<Option<Vec<u8>>> {
        let sql = "SELECT outcomes FROM pyql.outcomes WHERE log_index = $1";
        let rows = self.fetch(sql, vec![Parameter::integer(index.0)]).await?;
        rows.first()
            .map(|row| row.try_get(0))
            .transpose()
            .map_err(storage_error)
    }

    async fn last_outcomes(&mut self) -> Result<Option<Index>> {
        let sql = "SELECT max(log_index) FROM pyql.outcomes";
        let rows = self.fetch(sql, Vec::new()).await?;
        let last = rows.first().map(|row| row.try_get::<_, Option<i64>>(0));
        Ok(last
            .transpose()
            .map_err(storage_error)?
            .flatten()
            .map(|last| Index(last as u64)))
    }

    async fn log_ends(&mut self) -> Result<(i64, i64)> {
        let sql = "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::int8, \
                   pg_wal_lsn_diff(pg_current_wal_flush_lsn(), '0/0')::int8";
        let rows = self.fetch(sql, Vec::new()).await?;
        let row = rows.first();
        let row = row.ok_or_else(|| StorageError::failed("the server's log has no end"))?;
        let written: i64 = row.field(0)?;
        let flushed: i64 = row.field(1)?;
        Ok((end_of_records(written), flushed))
    }

    async fn begin(&mut self, applied: Index) -> Result<()> {
        self.extra_work = Default::default();
        self.queue("BEGIN ISOLATION LEVEL REPEATABLE READ", Vec::new())
            .await?;
        write_fence::expect_none(self, applied).await
    }

    async fn search(&mut self, all: &[TableSearch<'_>]) -> Result<Vec<Vec<Row>>> {
        write::search(self, all).await
    }

    async fn write(&mut self, changes: &TableChanges) -> Result<()> {
        self.extra_work.written.insert(changes.table.id);
        write::write(self, changes).await
    }

    async fn check_writes(&mut self) -> Result<()> {
        self.send().await.map(drop)
    }

    async fn begin_steps(&mut self, before: &Schema, steps: &[DdlBatch<'_>]) -> Result<()> {
        let changes = steps.iter().flat_map(|step| step.changes);
        // A new index neither waits for readers nor changes their rows.
        let changes = changes.filter(|change| !matches!(change, SchemaChange::AddIndex { .. }));
        let mut tables: Vec<_> = changes.filter_map(SchemaChange::table).collect();
        // No snapshot knows the new ones.
        tables.retain(|id| before.table(*id).is_some());
        if !tables.is_empty() {
            self.exclude_snapshots().await?;
        }
        change::check_ownership(self, before, steps).await
    }

    async fn change(&mut self, change: &SchemaChange, schemas: Schemas<'_>) -> Result<()> {
        change::apply(self, change, schemas).await
    }

    async fn end_steps(&mut self, after: &Schema) -> Result<()> {
        extra_indexes::build_due(self, after).await
    }

    async fn drop_refusing_indexes(
        &mut self,
        schema: &Schema,
        error: &StorageError,
    ) -> Result<bool> {
        extra_indexes::drop_refusing(self, schema, error).await
    }

    async fn commit(&mut self, commit: Commit<'_>) -> Result<()> {
        if let Some(schema) = commit.schema {
            position::store_schema(self, schema).await?;
        }
        if let Some(oldest) = commit.oldest_outcomes {
            let sql = "DELETE FROM pyql.outcomes WHERE log_index < $1";
            self.queue(sql, vec![Parameter::integer(oldest.0)]).await?;
        }
        position::store_sequences(self, commit.sequences, commit.schema).await?;
        position::store(self, &commit.position, commit.outcomes).await?;
        self.queue("COMMIT", Vec::new()).await?;
        self.send_pipeline().await.map(drop)
    }

    async fn replace(
        &mut self,
        old: Option<&Schema>,
        source: &mut dyn CopyReader,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> Result<()> {
        copy::replace(self, old, source, on_progress).await
    }

    async fn load_sequences(&mut self) -> Result<SequenceValues> {
        position::load_sequences(self).await
    }

    async fn release(
        &mut self,
        schema: &Arc<Schema>,
        sequence_values: &SequenceValues,
    ) -> Result<()> {
        release::release(self, schema, sequence_values).await
    }

    async fn lock_holders(&mut self) -> Result<Vec<String>> {
        locks::holders(self).await
    }
}

/// The end of the last record before a position in the server's log. A position
/// in the header of a page is reported when the record before it fills its page.
fn end_of_records(position: i64) -> i64 {
    const PAGE_BYTES: i64 = 8192;
    const HEADER_BYTES_MAX: i64 = 40;
    match position % PAGE_BYTES {
        header @ 0..=HEADER_BYTES_MAX => position - header,
        _ => position,
    }
}
