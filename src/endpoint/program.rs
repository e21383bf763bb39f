//! Serves the replica in the database of a program to the leader.
//!
//! The database is that of a user, see [`UserDatabase`].
//!
//! The program has no log. Large transactions come in pieces, which are stored
//! in files until the delivery that needs them.

mod query;
mod seed;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::{Error, Result as ErrorResult, SqlState};
use pyql_base::runtime::{Disk, Runtime, TaskSet};
use pyql_catalog::Counters;
use pyql_catalog::group::Version;
use pyql_log::command::PieceList;
use pyql_sqlite::{StorageError, copy};
use pyql_types::id::{ClusterId, Index};
use pyql_types::piece;
use pyql_types::piece::Pieces;
use pyql_types::write::Write;
use tokio::sync::{Mutex, Semaphore, oneshot};

use super::answer::Called;
use super::directory::failed;
use super::fetching::Fetching;
use super::message::{
    self, Answer, Call, Content, Description, Machine, Order, OrderedEntry, Outcome, PieceOf,
    Request,
};
use super::running::Running;
use super::user_database::{Opened, UserDatabase};
use super::{Apply, Delivery, DeliveryContent, Endpoint, Fault};

use seed::Bringing;

/// The maximum number of calls that run or wait. The leader has few at a time,
/// and gives up waiting when the database does not respond.
const CALLS_MAX: usize = 64;

/// Calls with more bytes are carried out on threads of their own.
const SHORT_CALL_BYTES: usize = 64 << 10;

/// The number of bytes before a piece in its file, which count its changes.
const COUNT_BYTES: usize = 8;

/// The replica in the database of this program.
pub struct Program {
    runtime: Runtime,
    database: Box<dyn UserDatabase>,
    /// Identifies the database for ever.
    uuid: uuid::Uuid,
    /// Identifies this program until it ends.
    process: uuid::Uuid,
    directory: PathBuf,
    running: Running,
    /// The replica as one of this data cluster.
    open: Mutex<Option<(ClusterId, Opened)>>,
    /// The rows that were fetched from it for the program's own queries.
    fetching: Mutex<Option<Arc<Fetching>>>,
    calls: Arc<Semaphore>,
    tasks: TaskSet,
    /// Whether a data cluster has the database as a replica, as far as known.
    serves: AtomicBool,
    /// Whether it was released since [`Program::take_release`] was last called.
    was_released: AtomicBool,
    bringing: Bringing,
    /// Whether the database may join although it cannot refuse the writes of other programs.
    allows_unguarded: bool,
}

impl Program {
    /// `directory` is for the files of copies and pieces. Those that an earlier
    /// process has left are removed.
    pub async fn start(
        runtime: &Runtime,
        database: Box<dyn UserDatabase>,
        uuid: uuid::Uuid,
        directory: PathBuf,
        allows_unguarded: bool,
    ) -> ErrorResult<Arc<Program>> {
        let disk = runtime.disk();
        let pieces = pieces(&directory);
        let removed = disk.remove_directory(&pieces);
        let made = removed.and_then(|()| disk.create_directory(&pieces));
        made.map_err(|error| failed("use", &directory, &error))?;
        let storage = |error: StorageError| Error::unavailable(error.to_string());
        copy::remove_leftovers(&copies(&directory)).map_err(storage)?;
        // Only pyql can write to the tables of a replica, even if no node calls.
        let replica = database.replica_schema(runtime).await;
        let is_replica = replica.map_err(storage)?.is_some();
        Ok(Arc::new(Program {
            runtime: runtime.clone(),
            database,
            uuid,
            process: runtime.random_uuid(),
            directory,
            running: Running::default(),
            open: Mutex::new(None),
            fetching: Mutex::new(None),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            tasks: TaskSet::new(runtime),
            serves: AtomicBool::new(is_replica),
            was_released: AtomicBool::new(false),
            bringing: Bringing::new(runtime),
            allows_unguarded,
        }))
    }

    /// Whether a data cluster has the database as a replica. Its tables may then
    /// only be changed through a node.
    pub fn is_replica(&self) -> bool {
        self.serves.load(Ordering::Relaxed)
    }

    /// Whether the replica was released since the last call.
    pub fn take_release(&self) -> bool {
        self.was_released.swap(false, Ordering::Relaxed)
    }

    /// Whether the database has the rows of a data cluster.
    pub async fn has_joined(&self) -> bool {
        matches!(
            self.database.describe(&self.runtime).await,
            Ok((Some(_), _))
        )
    }

    /// Notes that a data cluster has the database, or will soon.
    pub fn expect_leader(&self) {
        self.serves.store(true, Ordering::Relaxed);
    }

    /// Answers a call of the leader. `None` if the bytes are not a valid call. Unless
    /// it only fetches rows, the call is carried out even if the future is dropped: the
    /// leader waits too briefly for a silent connection to the database to be noticed.
    pub async fn receive(self: &Arc<Self>, bytes: &[u8]) -> Option<Vec<u8>> {
        let call: Call = message::decode(bytes)
            .inspect_err(|error| tracing::warn!(%error, "a call of the leader"))
            .ok()?;
        let outcome: Outcome = match self.calls.clone().try_acquire_owned() {
            Err(_) => Err(Fault::Unreachable("too many calls wait".to_owned())),
            Ok(_place) if matches!(call.request, Request::Fetch(_)) => self.serve(call).await,
            Ok(place) => {
                let program = self.clone();
                let name = "serve the leader";
                let is_long = bytes.len() > SHORT_CALL_BYTES || call.request.is_long();
                let (answer, answered) = oneshot::channel();
                let served = Box::pin(async move {
                    let _ = answer.send(program.serve(call).await);
                    drop(place);
                });
                if is_long {
                    let long = self.runtime.spawn_long(name, served);
                    self.tasks.spawn(name, async { drop(long.await) })
                } else {
                    self.tasks.spawn(name, served)
                };
                let ended = |_| Fault::Failed("the call was not carried out".to_owned());
                answered.await.map_err(ended).and_then(|outcome| outcome)
            }
        };
        message::encode(&outcome).ok()
    }

    async fn serve(&self, call: Call) -> Outcome {
        if call.database.is_some_and(|expected| expected != self.uuid) {
            let reason = "the program at its address serves another database";
            return Err(Fault::Unreachable(reason.to_owned()));
        }
        if let Request::Progress(call) = call.request {
            return Ok(self.running.progress(call));
        }
        let told = self.running.begin(call.id);
        if let Request::Seed(id, request) = call.request {
            return Box::pin(self.bringing.answer(&*self.database, id, request)).await;
        }
        if let Request::Describe = call.request {
            return self.describe().await;
        }
        if let Request::WriteTo(place) = &call.request {
            let stored = self.database.set_write_to(place, &self.runtime).await;
            return stored
                .map(|()| Answer::Done)
                .map_err(|error| Fault::Failed(error.to_string()));
        }
        let Opened { replica, reads } = self.replica(call.cluster).await?;
        if let Some(term) = call.term {
            replica.admit(term)?;
        }
        match call.request {
            Request::Release(counters) => {
                self.end(&*replica, counters).await;
                Ok(Answer::Done)
            }
            request @ (Request::Fetch(_) | Request::FetchMore(_) | Request::CloseFetch(_)) => {
                reads.answer(request).await
            }
            Request::StorePiece(piece) => self.store(piece).await.map(|()| Answer::Done),
            Request::Deliver(order, contents) => {
                self.expect_leader();
                self.bringing.make_room_for(&contents, self.uuid).await;
                let apply = self.delivered(call.cluster, order, contents)?;
                let stored: Vec<(Index, usize)> = apply.entries.iter().filter_map(stored).collect();
                let applied = replica.apply(apply).await?;
                for (entry, count) in stored {
                    for place in 0..count {
                        let _ = self.runtime.disk().remove(&self.piece(entry, place));
                    }
                }
                Ok(Answer::Applied(applied))
            }
            request => {
                if let Request::CopyIn(_) = request {
                    self.expect_leader();
                }
                let called = Called {
                    runtime: &self.runtime,
                    replica: &*replica,
                    told,
                    term: call.term,
                    beside: &copies(&self.directory),
                };
                Box::pin(called.answer(request)).await
            }
        }
    }

    /// Leaves the tables to the owner of the database, without being asked by a
    /// node. Does nothing if the database is no replica.
    pub async fn release(&self) -> ErrorResult<()> {
        let failed = |reason: String| {
            let message = format!("the tables are still those of a replica: {reason}");
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        };
        let cluster = async || {
            let described = self.database.describe(&self.runtime).await;
            described.map(|(cluster, _)| cluster)
        };
        let found = cluster().await.map_err(|error| failed(error.to_string()))?;
        let Some(cluster_id) = found else {
            return Ok(());
        };
        let replica = self.replica(cluster_id).await;
        let opened = replica.map_err(|fault| failed(fault.to_string()))?;
        self.end(&*opened.replica, Counters::default()).await;
        match cluster().await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(failed("see the messages before".to_owned())),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    async fn end(&self, replica: &dyn Endpoint, counters: Counters) {
        replica.release(counters).await;
        self.close().await;
        self.serves.store(false, Ordering::Relaxed);
        self.was_released.store(true, Ordering::Relaxed);
    }

    async fn describe(&self) -> Outcome {
        let described = self.database.describe(&self.runtime).await;
        let failed = |error: StorageError| Fault::Failed(error.to_string());
        let (cluster, tables) = described.map_err(failed)?;
        let sizes = self.database.sizes(&tables, &self.runtime).await;
        let is_unguarded = !self.allows_unguarded
            && !self
                .database
                .can_guard(&self.runtime)
                .await
                .map_err(failed)?;
        Ok(Answer::Described(Description {
            sizes: sizes.map_err(failed)?,
            is_unguarded,
            engine: self.database.engine(),
            database: self.uuid,
            process: self.process,
            cluster,
            tables,
            machine: Machine {
                version: Version::current(),
                time: self.runtime.unix_micros(),
                disk: self.runtime.disk().space(&self.directory),
            },
        }))
    }

    /// Unlocks tables and closes snapshots that are not read any more.
    pub async fn forget_idle_reads(&self) {
        if let Some((_, opened)) = &*self.open.lock().await {
            opened.reads.forget_idle();
        }
        self.bringing.close_if_idle().await;
    }

    async fn replica(&self, cluster: ClusterId) -> Result<Opened, Fault> {
        let mut open = self.open.lock().await;
        if let Some((_, known)) = open.as_ref().filter(|(id, _)| *id == cluster) {
            return Ok(known.clone());
        }
        if let Some((_, other)) = open.take() {
            other.replica.close().await;
        }
        let copies = copies(&self.directory);
        let opened = self.database.open(cluster, copies, &self.runtime).await?;
        *self.fetching.lock().await = None;
        *open = Some((cluster, opened.clone()));
        Ok(opened)
    }

    async fn store(&self, piece: PieceOf) -> Result<(), Fault> {
        let path = self.piece(piece.entry, piece.place as usize);
        let mut content = piece.changes.to_be_bytes().to_vec();
        content.extend(piece.bytes);
        let disk = self.runtime.disk();
        let written = self.runtime.blocking(move || disk.write(&path, &content));
        let failed = |error| Fault::Failed(format!("a piece cannot be stored: {error}"));
        written.await.map_err(failed)
    }

    fn piece(&self, entry: Index, place: usize) -> PathBuf {
        pieces(&self.directory).join(format!("{entry}-{place}"))
    }

    fn delivered(
        &self,
        cluster: ClusterId,
        mut order: Order,
        contents: Vec<Content>,
    ) -> Result<Apply, Fault> {
        if order.entries.len() != contents.len() {
            return Err(Fault::Failed("a delivery lacks entries".to_owned()));
        }
        let entries = std::mem::take(&mut order.entries).into_iter().zip(contents);
        let entries = entries.map(|it| self.delivery(it)).collect();
        Ok(order.with_content(cluster, entries))
    }

    fn delivery(&self, (entry, content): (OrderedEntry, Content)) -> Delivery {
        let stored = |list: &PieceList| {
            Arc::new(StoredPieces {
                disk: self.runtime.disk(),
                files: (0..list.pieces.len())
                    .map(|place| self.piece(entry.index, place))
                    .collect(),
            })
        };
        let content = match content {
            Content::Batch(batch) => match batch.pieces.as_ref().map(stored) {
                None => DeliveryContent::Batch(batch),
                Some(pieces) => DeliveryContent::Pieced(batch, pieces),
            },
            Content::Schema(change) => match change.pieces.as_ref().map(stored) {
                None => DeliveryContent::Schema(change),
                Some(pieces) => DeliveryContent::PiecedSchema(change, pieces),
            },
        };
        Delivery {
            index: entry.index,
            content,
            skip: entry.skip,
            reverted: entry.reverted,
        }
    }

    /// Ends the work of the replica, and unlocks tables.
    pub async fn close(&self) {
        self.bringing.close().await;
        *self.fetching.lock().await = None;
        if let Some((_, opened)) = self.open.lock().await.take() {
            opened.replica.close().await;
        }
    }
}

/// The files of copies are named after this one.
fn copies(directory: &Path) -> PathBuf {
    directory.join("copy")
}

fn pieces(directory: &Path) -> PathBuf {
    directory.join("pieces")
}

/// The entry and the number of its stored pieces, if it has some.
fn stored(delivery: &Delivery) -> Option<(Index, usize)> {
    match &delivery.content {
        DeliveryContent::Pieced(_, pieces) | DeliveryContent::PiecedSchema(_, pieces) => {
            Some((delivery.index, pieces.count()))
        }
        DeliveryContent::Batch(_) | DeliveryContent::Schema(_) => None,
    }
}

/// The pieces of an entry, in files.
struct StoredPieces {
    disk: Disk,
    files: Vec<PathBuf>,
}

impl Pieces for StoredPieces {
    fn count(&self) -> usize {
        self.files.len()
    }

    fn read(&self, place: usize) -> Result<Vec<Write>, String> {
        let path = self.files.get(place);
        let path = path.ok_or_else(|| format!("there is no piece {place}"))?;
        let content = self.disk.read(path).map_err(|error| error.to_string())?;
        let (changes, bytes) = content
            .split_first_chunk::<COUNT_BYTES>()
            .ok_or_else(|| format!("piece {place} is too short"))?;
        let writes = piece::unpack(bytes, u64::from_be_bytes(*changes));
        writes.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::id::ReplicaId;

    use super::*;
    use crate::message::CopyId;
    use crate::user_database::SqliteFile;

    #[tokio::test]
    async fn copies_of_an_earlier_process_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("own.db");
        let own = directory.path().join("own");
        std::fs::write(&path, "").unwrap();
        let files = || std::fs::read_dir(&own).unwrap().count();
        let start = async || {
            let database = Box::new(SqliteFile::new(&path).unwrap());
            let runtime = Runtime::real();
            let started = Program::start(&runtime, database, uuid::Uuid::nil(), own.clone(), false);
            started.await.unwrap()
        };
        let program = start().await;
        let before = files();
        let call = Call {
            cluster: ClusterId(uuid::Uuid::nil()),
            replica: ReplicaId(1),
            id: None,
            term: None,
            database: None,
            request: Request::WriteCopy {
                copy: CopyId(5),
                offset: 0,
                bytes: vec![1],
            },
        };
        let answer = program.receive(&message::encode(&call).unwrap()).await;
        let answer: Outcome = message::decode(&answer.unwrap()).unwrap();
        assert!(matches!(answer, Ok(Answer::Done)), "{answer:?}");
        assert_eq!(files(), before + 1);
        program.close().await;
        drop(program);
        assert!(start().await.is_replica(), "the file says so");
        assert_eq!(files(), before);
    }
}
