//! Estimates the disk space that schema changes add to existing rows, so that they obey the
//! owner's [limit on storage](pyql_transaction::storage).
//!
//! A bound from the size of the whole file, or of the tables, is enough while much room is left. Otherwise the rows
//! are read and converted as the replicas will do.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_replication::cluster::DataCluster;
use pyql_transaction::conversion::TableConversion;
use pyql_transaction::error::StatementError;
use pyql_types::Row;
use pyql_types::id::TableId;
use pyql_types::value::estimated_bytes;

use super::executor::WriteExecutor;

/// A lower bound on the bytes that a row takes in a file.
const ROW_BYTES_MIN: u64 = 4;

/// Upper bounds replace exact measurement while their sum is at most the free storage divided by
/// this number, so that they do not crowd out the owner's other writes.
const BOUNDED_PART: u64 = 4;

/// A key that just overflows its page takes almost this many times its length.
const OVERFLOW_FACTOR: u64 = 5;

impl WriteExecutor<'_> {
    /// Adds the estimated growth of the stored rows by pending schema changes to the transaction.
    /// Fails with 53400 if that exceeds the storage limit.
    pub(super) async fn count_growth(
        &mut self,
        changes: &[SchemaChange],
    ) -> Result<(), StatementError> {
        let storage = self.transaction.cluster.sequencer.storage.clone();
        let has_rows = |id: &TableId| {
            !id.is_temporary()
                && self.schema.table(*id).is_some()
                && !self.schema.is_partitioned(*id)
        };
        let filling = changes.iter().filter(|change| fills(change, &self.schema));
        let tables: BTreeSet<TableId> = filling
            .filter_map(SchemaChange::table)
            .filter(has_rows)
            .collect();

        // Without a limit, or without stored rows that could grow, there is nothing to count.
        if tables.is_empty() {
            return Ok(());
        }
        let Some(room) = storage.room() else {
            return Ok(());
        };

        // The size of the file costs nothing to learn. The tables are measured only if that bound
        // is too large or not known yet.
        let file = SizeEstimate {
            bytes: storage.used(),
            rows: storage.used() / ROW_BYTES_MIN,
        };
        let left = (room / BOUNDED_PART).saturating_sub(self.transaction.rows().growth());
        let mut bound = self.bound(changes, file);
        if bound.is_some_and(|bound| bound > left || !storage.is_measured()) {
            let measured = measure(self.transaction.cluster.clone(), tables.clone()).await;
            bound = measured.and_then(|measured| self.bound(changes, measured));
        }
        if let Some(bound) = bound.filter(|bound| *bound <= left) {
            self.transaction.rows_mut().add_growth(bound);
            return Ok(());
        }

        // No bound is small enough, so the rows are converted as the replicas will convert them.
        let (after, conversions) = self.converted_by(changes)?;
        for new in tables.iter().filter_map(|id| after.table(*id)) {
            let old = self.table(new.id).await?;
            let old_rules = self.rules(&old)?;
            let new_rules = self.transaction.cluster.rules(&after, new, &self.context)?;
            let mut found = self.scan_now(&old).await?;
            let own: Vec<_> = conversions
                .iter()
                .filter(|conversion| conversion.table == new.id)
                .collect();
            while let rows = found.next().await?
                && !rows.is_empty()
            {
                let convert = |row: &Row| {
                    own.iter()
                        .try_fold(row.clone(), |row, step| step.row(&row, 0))
                };
                let converted = rows.iter().map(convert).collect::<Result<Vec<_>>>()?;
                // The statement's limits also bound what the replicas will compute for these rows.
                let growth = self.context.limits.run(|| {
                    let growth = |(old, new)| {
                        Ok(new_rules
                            .footprint(new)?
                            .saturating_sub(old_rules.footprint(old)?))
                    };
                    rows.iter().zip(&converted).map(growth).sum::<Result<u64>>()
                })?;
                self.transaction.rows_mut().add_growth(growth);
                storage.check(self.transaction.rows().growth())?;
            }
        }
        Ok(())
    }

    /// Returns an upper bound on the bytes that changes add to tables of at most this size, if
    /// there is one.
    fn bound(&self, changes: &[SchemaChange], size: SizeEstimate) -> Option<u64> {
        // The file does not have what the transaction has written or converted.
        let converts = |change: &SchemaChange| matches!(change, SchemaChange::SetType { .. });
        if self.transaction.has_written_rows()
            || self.transaction.draft().changes().iter().any(converts)
        {
            return None;
        }
        // An index may have a column that an earlier change has filled.
        let mut tables_bytes = size.bytes;
        let mut added = 0_u64;
        let earlier = self.transaction.draft().changes().len();
        for (at, change) in self
            .transaction
            .draft()
            .changes()
            .iter()
            .chain(changes)
            .enumerate()
        {
            let bytes = match change {
                _ if !fills(change, &self.schema) => 0,
                SchemaChange::AddColumn { fill, .. } => {
                    let value_bytes = estimated_bytes(slice::from_ref(fill)) as u64;
                    let bytes = size.rows.saturating_mul(value_bytes);
                    tables_bytes = tables_bytes.saturating_add(bytes);
                    bytes
                }
                SchemaChange::AddIndex { index, .. } => {
                    if index.needs_entries() {
                        return None;
                    }
                    tables_bytes.saturating_mul(index.columns.len() as u64 * OVERFLOW_FACTOR)
                }
                _ => return None,
            };
            if at >= earlier {
                added = added.saturating_add(bytes);
            }
        }
        Some(added)
    }

    /// The stored schema after changes, and how they convert rows.
    fn converted_by(
        &self,
        changes: &[SchemaChange],
    ) -> Result<(Arc<Schema>, Vec<TableConversion>)> {
        let mut schema = self.schema.stored().clone();
        let mut conversions = Vec::new();
        for change in changes.iter().filter(|change| !change.is_temporary()) {
            let (after, conversion) = self.draft_after(&schema, change)?;
            conversions.extend(conversion);
            schema = after;
        }
        Ok((schema, conversions))
    }
}

/// The size of tables together, from their pages. `None` if this node has no replica in sync.
async fn measure(cluster: Arc<DataCluster>, tables: BTreeSet<TableId>) -> Option<SizeEstimate> {
    let runtime = cluster.runtime.clone();
    let add = move |all: SizeEstimate, table| {
        let size = cluster.replicas.measure(Stored::Table(table)).ok()??;
        Some(SizeEstimate {
            bytes: all.bytes + size.bytes,
            rows: all.rows + size.rows,
        })
    };
    let sum = move || tables.into_iter().try_fold(SizeEstimate::default(), add);
    runtime.blocking(sum).await
}

/// Whether a change may make the existing rows of its table take more space.
fn fills(change: &SchemaChange, schema: &Schema) -> bool {
    match change {
        SchemaChange::AddColumn { fill, .. } => !fill.is_null(),
        SchemaChange::AddIndex { .. }
        | SchemaChange::AddPrimaryKey { .. }
        | SchemaChange::DropPrimaryKey { .. }
        | SchemaChange::SetType { .. } => !change.only_widens(schema),
        _ => false,
    }
}
