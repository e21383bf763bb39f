//! Applies log entries to a file like that of a replica, by the code that applies them to replicas.

use std::path::Path;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_endpoint::{Delivery, DeliveryContent, apply_batch};
use pyql_engine::apply::ApplyBatch;
use pyql_sqlite::transfer::TransferSource;
use pyql_sqlite::writer::Writer;
use pyql_types::id::Index;

use super::history::has_unlogged_rows;
use super::rows::failed;

/// A copy of a replica's file that is rolled forward for point-in-time recovery.
pub struct Replay(Writer);

impl Replay {
    /// Opens the SQLite file at `path` for writing. `had_source` says that its data cluster has a
    /// source, which the schema of a backup does not say.
    pub fn open(path: &Path, had_source: bool) -> Result<Replay> {
        let opened = Writer::open_for_replay(path, had_source);
        opened.map(Replay).map_err(failed)
    }

    /// Applies the next entries of the data cluster, which are all up to an index.
    pub fn apply(&mut self, entries: &[Delivery], upto: Index) -> Result<()> {
        let position = self.0.log_position();
        let lacks_rows = |entry: &Delivery| match &entry.content {
            DeliveryContent::Schema(change) | DeliveryContent::ChunkedSchema(change, _) => {
                entry.index > position.applied && has_unlogged_rows(change)
            }
            DeliveryContent::Batch(_) | DeliveryContent::Chunked(..) => false,
        };
        if entries.iter().any(lacks_rows) {
            let message = "the log lacks rows, because a source was imported or changed directly after the backup";
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            return Err(error.hint("Restore to a time before that, or from a later backup."));
        }
        let batch = ApplyBatch {
            term: position.term,
            after: position.applied,
            upto,
            entries: entries.iter().map(apply_batch::entry).collect(),
        };
        self.0.apply(&batch, &mut |_| {}).map_err(|error| {
            let message = format!("the log cannot be applied to the backup: {error}");
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })?;
        self.0.bound_log().map_err(failed)
    }
}

/// Reads the schema of a file to which no entries are being applied.
pub fn schema_of(path: &Path) -> Result<Arc<Schema>> {
    Ok(TransferSource::open(path).map_err(failed)?.schema.clone())
}
