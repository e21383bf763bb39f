//! Full copies of a replica, which seed new replicas, repair damaged replicas and make backups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_engine::transfer::CopyReader;
use pyql_macros::boxed_async;
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::id::{Index, Term};

use crate::{CopyFile, Fault, ReplicaPosition};

/// Writes and loads full copies of a replica.
#[boxed_async]
pub trait CopyEndpoint: Send + Sync {
    /// Writes a copy of the whole replica at its applied index, which another
    /// replica of the same engine can load. Progress is reported in `copy_progress`.
    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault>;

    /// Replaces the database with a copy and begins a new incarnation. If its rows
    /// are loaded one by one, their number is reported in `copy_progress`.
    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault>;

    /// Writes the file of an embedded replica anew if its format or layout is outdated. The replica
    /// keeps serving, and the caller must keep the log after its applied index.
    async fn convert_file(&self, copy_progress: Arc<CopyProgress>) -> Result<(), Fault>;

    /// Restores a file that was deleted while it was in use, from the connection
    /// that still has it open. The incarnation changes.
    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault>;

    /// Compares the rows with those of a copy that is to replace them. Stores
    /// the rows that differ although no recent log entry wrote them, and
    /// returns their number.
    async fn save_differences(
        &self,
        source: &CopySource,
        written: ChangedKeys,
    ) -> Result<u64, Fault>;

    /// The rows stored by [`CopyEndpoint::save_differences`].
    fn saved_rows(&self) -> Vec<Difference>;
}

/// The progress of a copy, for status displays.
#[derive(Debug, Default)]
pub struct CopyProgress {
    /// The number of rows copied so far.
    pub rows: AtomicU64,
    /// The total number of rows; 0 while it is unknown.
    pub of_rows: AtomicU64,
}

impl CopyProgress {
    /// The number of rows that are done, and of all rows.
    pub fn get(&self) -> (u64, u64) {
        (
            self.rows.load(Ordering::Relaxed),
            self.of_rows.load(Ordering::Relaxed),
        )
    }

    /// Sets both numbers. `of_rows` is 0 if it is not known.
    pub fn set(&self, rows: u64, of_rows: u64) {
        self.rows.store(rows, Ordering::Relaxed);
        self.of_rows.fetch_max(of_rows, Ordering::Relaxed);
    }
}

/// A copy whose rows are read from a database server while they are loaded.
pub struct CopyStream {
    /// Blocks until `feed` has read the rows, and fails once that is dropped.
    pub rows: Box<dyn CopyReader>,
    /// Must run on another thread. It ends when `rows` is dropped.
    pub feed: BoxFuture<'static, ()>,
}

/// A copy of a whole replica, in a file on this machine.
#[derive(Debug)]
pub struct CopySource {
    /// The applied index at which the copy was taken.
    pub index: Index,
    /// The [`ReplicaPosition::checksum`] at `index`. The file must have stored the same.
    pub checksum: u128,
    /// The schema at `index`.
    pub schema: Arc<Schema>,
    /// A SQLite file with the rows, whichever engine they come from.
    pub file: CopyFile,
    /// The term of the leader that wants it installed. It is checked again during the work.
    pub term: Option<Term>,
}

impl CopySource {
    /// Whether the pages have checksums, which an embedded replica verifies before it takes the file.
    pub fn has_checksums(&self, runtime: &Runtime) -> bool {
        /// Where the header of a SQLite file has the number of reserved bytes in each page.
        const RESERVED_AT: u64 = 20;
        let reserved = runtime.disk().read_part(self.file.path(), RESERVED_AT, 1);
        reserved.is_ok_and(|bytes| bytes == [8])
    }

    /// The same copy, without the ownership of its file.
    pub(crate) fn borrowed(&self) -> CopySource {
        CopySource {
            schema: self.schema.clone(),
            file: CopyFile::borrowed(self.file.path().to_owned()),
            ..*self
        }
    }

    pub(crate) fn of_term(self, term: Option<Term>) -> CopySource {
        CopySource { term, ..self }
    }
}
