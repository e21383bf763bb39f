//! The rows of a backup, a clone or a restore: a file of their own, or a pinned snapshot of a replica.
//!
//! A pinned snapshot keeps the replica's write-ahead log from being reused. If clients write much
//! before all rows are read, the snapshot is therefore copied to a file after all.

use std::cell::RefCell;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Table;
use pyql_endpoint::{CopyFile, CopySource, EmbeddedEndpoint};
use pyql_engine::StorageError;
use pyql_engine::copy::copy_path;
use pyql_sqlite::background::Throttle;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::Row;

use super::rows::failed;

/// The most that a snapshot may retain in the write-ahead log: in bytes, and as a part of the
/// database. Those bytes count towards the owner's limit on storage.
const RETAINED_BYTES_MAX: u64 = 16 << 20;
const RETAINED_PART: u64 = 8;

/// The disk space that a copy must leave free, above all for the log.
const COPY_RESERVE_BYTES: u64 = 48 << 20;

/// The share of one thread's time that a copy uses.
const COPY_SHARE: f64 = 0.5;

pub(super) struct RowSource {
    pub(super) reader: TransferSource,
    /// The replica in which the snapshot is pinned.
    replica: Option<(Arc<dyn EmbeddedEndpoint>, Runtime)>,
    /// The file that is deleted with this.
    _file: Option<CopyFile>,
}

impl RowSource {
    pub(super) fn of_file(reader: TransferSource, file: Option<CopyFile>) -> RowSource {
        RowSource {
            reader,
            replica: None,
            _file: file,
        }
    }

    /// Pins a snapshot, and describes it like a copy. Damage is found here, while another replica
    /// can still be tried.
    pub(super) fn pin(
        replica: Arc<dyn EmbeddedEndpoint>,
        runtime: Runtime,
    ) -> Result<(CopySource, RowSource), StorageError> {
        let reader = TransferSource::open(replica.path())?;
        reader.verify_pages()?;
        let described = CopySource {
            index: reader.log_position.applied,
            checksum: reader.log_position.checksum,
            schema: reader.schema.clone(),
            file: CopyFile::borrowed(replica.path().to_owned()),
            term: None,
        };
        let source = RowSource {
            reader,
            replica: Some((replica, runtime)),
            _file: None,
        };
        Ok((described, source))
    }

    /// Reads the rows after a key. A copy has the same pages, and so the same order.
    pub(super) fn rows(&mut self, table: &Table, after: Option<Row>) -> Result<Vec<Row>> {
        let rows = self.reader.stored_rows(table, after).map_err(failed)?;
        if self.replica.is_some() {
            self.reader.check_snapshot().map_err(failed)?;
        }
        Ok(rows)
    }

    /// Copies a pinned snapshot that retains too much. After an error, nothing may be read.
    pub(super) fn unpin_if_costly(&mut self) -> Result<()> {
        let Some((replica, runtime)) = &self.replica else {
            return Ok(());
        };
        let bytes = self.reader.bytes().map_err(failed)?;
        if replica.retained_bytes() <= RETAINED_BYTES_MAX.min(bytes / RETAINED_PART) {
            return Ok(());
        }
        let disk = runtime.disk();
        let path = replica.path();
        let needed = disk.length(path).unwrap_or(0).max(bytes) + COPY_RESERVE_BYTES;
        if disk.available(path).is_some_and(|free| free < needed) {
            return Err(failed(StorageError::failed("the disk has no room for it")));
        }
        let file = CopyFile::owned(copy_path(path, runtime.random_u64()));
        let pace = RefCell::new(Throttle::of_share(COPY_SHARE));
        let pause = |_, _| pace.borrow_mut().throttle();
        self.reader.move_to(file.path(), &pause).map_err(failed)?;
        (self.replica, self._file) = (None, Some(file));
        Ok(())
    }
}
