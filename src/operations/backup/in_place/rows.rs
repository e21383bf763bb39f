//! Logs the rows in which a data cluster differs from its backup.
//!
//! All rows that differ are deleted first, and then inserted as the backup has them. So no unique key
//! is violated in between, whatever values the rows have exchanged.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_replication::cluster::DataCluster;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::Row;
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;
use pyql_types::write::RowChange;

use super::Request;
use super::matching::Matching;
use crate::chunks::ChunkWriter;
use crate::job::{Job, no_job};
use crate::row_source::RowSource;
use crate::rows::{failed, key_of};
use crate::snapshot::{self, SnapshotRequest};
use crate::transaction::changed_meanwhile;

/// A table in one of the two files.
#[derive(Clone)]
struct Side {
    file: Arc<Mutex<Option<RowSource>>>,
    table: Arc<Table>,
}

/// The rows of a data cluster beside those of its backup.
pub(super) struct Comparison<'a> {
    job: &'a Job,
    /// The number of rows in the backup.
    rows: u64,
    /// The id of each restored table, its present side unless it is created, and its side in the backup.
    tables: Vec<(TableId, Option<Side>, Side)>,
}

/// What a restore writes to a table, apart from deletions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gain {
    Nothing,
    /// Rows that the table still has get other values.
    Values,
    /// Rows come back.
    Rows,
}

impl<'a> Comparison<'a> {
    pub(super) async fn open(
        request: &Request<'a>,
        cluster: &DataCluster,
        matching: &Matching,
    ) -> Result<Comparison<'a>> {
        let Request { job, staged, .. } = *request;
        let mut kept = matching.present.tables.keys();
        let present = if kept.any(|id| matching.keeps(*id)) {
            Some(Box::pin(present_rows(job, cluster, matching)).await?)
        } else {
            None
        };
        let present = Arc::new(Mutex::new(present));
        let sides = |table: &Arc<Table>| {
            let id = matching.ids.table(table.id);
            let old = matching.old.table(id).map(|table| Side {
                file: present.clone(),
                table: table.clone(),
            });
            let new = Side {
                file: staged.source.clone(),
                table: table.clone(),
            };
            (id, old, new)
        };
        let tables = staged.definitions.schema.tables.values();
        job.begin("comparing", "");
        Ok(Comparison {
            job,
            rows: staged.rows,
            tables: tables.map(sides).collect(),
        })
    }

    /// Reads a table until it is known what the table gains.
    pub(super) async fn gain(&self, table: TableId) -> Result<Gain> {
        let mut gain = Gain::Nothing;
        let Some((_, old, new)) = self.tables.iter().find(|own| own.0 == table) else {
            return Ok(gain);
        };
        let mut after = None;
        while gain < Gain::Rows
            && let Some((rows, _)) = page(self.job, new, old.as_ref(), &mut after).await?
        {
            gain = rows.iter().map(|own| own.1).fold(gain, Gain::max);
        }
        Ok(gain)
    }

    /// Writes the changes, and returns the tables that have any. No other transaction may have written
    /// since the comparison was opened.
    pub(super) async fn log(self, chunks: &mut ChunkWriter<'_>) -> Result<BTreeSet<TableId>> {
        let job = self.job;
        let mut changed = BTreeSet::new();
        for (id, old, new) in &self.tables {
            let Some(old) = old else { continue };
            let mut after = None;
            while let Some((rows, _)) = page(job, old, Some(new), &mut after).await? {
                for (row, _) in rows {
                    let change = RowChange {
                        key: key_of(&old.table, &row),
                        before: Some(row_hash(&row)),
                        after: None,
                    };
                    changed.insert(*id);
                    chunks.change(*id, change).await?;
                }
            }
        }
        let told = job.begin("loading", "rows");
        let mut done = 0;
        for (id, old, new) in &self.tables {
            let mut after = None;
            while let Some((rows, read)) = page(job, new, old.as_ref(), &mut after).await? {
                for (row, _) in rows {
                    let change = RowChange {
                        key: key_of(&new.table, &row),
                        before: None,
                        after: Some(row),
                    };
                    changed.insert(*id);
                    chunks.change(*id, change).await?;
                }
                done += read;
                told.set(done, self.rows);
            }
        }
        Ok(changed)
    }
}

/// Copies or pins a replica.
async fn present_rows(job: &Job, cluster: &DataCluster, matching: &Matching) -> Result<RowSource> {
    let request = SnapshotRequest {
        services: &job.services,
        cluster,
        cancel: &job.cancel,
        begin: &|_| job.begin("copying", "rows"),
    };
    let (snapshot, pinned) = snapshot::take_or_pin(&request, true).await?;
    if snapshot.schema.version != matching.old.version {
        return Err(changed_meanwhile());
    }
    let open = move || {
        let reader = TransferSource::open(snapshot.file.path()).map_err(failed)?;
        Ok(RowSource::of_file(reader, Some(snapshot.file)))
    };
    match pinned {
        Some(pinned) => Ok(pinned),
        None => job.work(open).await,
    }
}

/// Reads the next rows of one side. Returns those that the other side lacks or has with other values,
/// and the number of all; `None` at the end.
async fn page(
    job: &Job,
    own: &Side,
    other: Option<&Side>,
    after: &mut Option<Row>,
) -> Result<Option<(Vec<(Row, Gain)>, u64)>> {
    job.check_client()?;
    let own = own.clone();
    let other = other.cloned();
    let from = after.take();
    let read = job.work(move || {
        let mut file = own.file.lock();
        let rows = file.as_mut().ok_or_else(no_job)?.rows(&own.table, from)?;
        let last = rows.last().map(|row| key_of(&own.table, row));
        let count = rows.len() as u64;
        let differing = match &other {
            Some(other) => other.lacking(rows)?,
            None => rows.into_iter().map(|row| (row, Gain::Rows)).collect(),
        };
        Ok((last, differing, count))
    });
    let (last, differing, count) = read.await?;
    *after = last;
    Ok(after.is_some().then_some((differing, count)))
}

impl Side {
    /// Returns the rows that this side does not have in exactly that form, each with what this side
    /// would gain by it.
    fn lacking(&self, rows: Vec<Row>) -> Result<Vec<(Row, Gain)>> {
        let file = self.file.lock();
        let reader = &file.as_ref().ok_or_else(no_job)?.reader;
        let mut lacking = Vec::new();
        for row in rows {
            let found = reader.row_with(&self.table, &key_of(&self.table, &row));
            match found.map_err(failed)? {
                None => lacking.push((row, Gain::Rows)),
                Some(own) if row_hash(&own) != row_hash(&row) => lacking.push((row, Gain::Values)),
                Some(_) => {}
            }
        }
        Ok(lacking)
    }
}
