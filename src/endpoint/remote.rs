//! The endpoint of a replica in another process: that of another node, or the
//! program beside a database.
//!
//! The replica takes part in every write. Queries run here, on rows that are fetched
//! from it. Replicas of other nodes answer the clients of their nodes themselves.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::limits::{Limits, NodeLimits};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Counters, EngineKind, Program};
use pyql_executor::dialect::{Overlaid, render};
use pyql_executor::read::cancelled;
use pyql_expression::query::Query;
use pyql_sqlite::transfer::CopyBounds;
use pyql_sqlite::{copy, untrusted};
use pyql_types::difference::{Difference, Written};
use pyql_types::id::{
    ClusterId, Incarnation, Index, NodeId, ReplicaId, SchemaVersion, Term, UserId,
};
use pyql_types::piece;
use pyql_types::piece::Pieces;
use tokio::sync::Notify;

use super::calls::{Calls, unexpected};
use super::fetching::Fetching;
use super::line::Line;
use super::message::{
    Answer, Content, CopyHead, CopyId, Description, Order, OrderedEntry, Outcome, PART_BYTES,
    PieceOf, Request, SeedId, SeedRequest,
};
use super::point_reads::PointReads;
use super::{
    Applied, Apply, Copied, CopySource, DeliveryContent, Endpoint, Fault, Grant, HashRequest,
    Level, Position, Queries, Read, ReadError, Rows, SnapshotId, Stamp, TableHash,
};

/// The time limit for calls that the replica answers from memory.
const SHORT_MAX: Duration = Duration::from_secs(2);

/// The time limit for describing a database, which may have to be opened first.
const DESCRIBE_MAX: Duration = Duration::from_secs(15);

/// The time limit for locking tables and for reading some of their rows.
const SEED_MAX: Duration = Duration::from_secs(60);

/// The time limit for opening the tables of a MySQL database, all of whose rows are examined.
const EXAMINE_MAX: Duration = Duration::from_secs(30 * 60);

/// The time limit for hashing a part of a table.
const HASH_MAX: Duration = Duration::from_secs(60);

/// The disk space that a fetched copy must leave free, above all for the log.
const COPY_LEAVES: u64 = 48 << 20;

/// The memory for the differing rows of one program. Its own file has all of them.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// What the catalog says about the copies that a program may send.
pub struct ExpectedCopy {
    pub schema: Arc<Schema>,
    /// The size in bytes that its owner's limit on storage permits.
    pub bytes_max: u64,
}

/// Returns what is expected now; `None` if the data cluster is gone.
pub type Expectation = Box<dyn Fn() -> Option<ExpectedCopy> + Send + Sync>;

/// A replica in another process.
pub struct Remote {
    /// Set unless the process is a node, whose copies are used as they are.
    expectation: Option<Expectation>,
    calls: Arc<Calls>,
    engine: EngineKind,
    runtime: Runtime,
    /// Runs queries.
    fetching: Fetching,
    point_reads: PointReads,
    /// Ends the reads that wait for the process when it is taken out of sync.
    revoked: Notify,
    /// Where copies from the process are stored until another replica has read them.
    directory: PathBuf,
    limits: Arc<NodeLimits>,
    /// The copy that was last sent to the process, by its path here.
    sent: Mutex<Option<(PathBuf, CopyHead)>>,
    /// The rows that the replica keeps; `None` until it was asked.
    kept: Mutex<Option<Vec<Difference>>>,
}

impl Remote {
    /// `directory` is for the files of copies and of fetched rows.
    pub fn new(
        line: Line,
        engine: EngineKind,
        runtime: &Runtime,
        (cluster, replica): (ClusterId, ReplicaId),
        term: Option<Term>,
        (directory, limits): (PathBuf, &Arc<NodeLimits>),
    ) -> Remote {
        let calls = Arc::new(Calls {
            line,
            runtime: runtime.clone(),
            cluster,
            replica,
            term,
        });
        Remote {
            expectation: None,
            fetching: Fetching::new(&calls, directory.clone(), limits),
            point_reads: PointReads::new(&calls),
            revoked: Notify::new(),
            calls,
            engine,
            runtime: runtime.clone(),
            directory,
            limits: limits.clone(),
            sent: Mutex::default(),
            kept: Mutex::default(),
        }
    }

    /// Makes the endpoint distrust the copies that it receives; see [`untrusted`].
    pub fn expecting(self, expectation: Expectation) -> Remote {
        Remote {
            expectation: Some(expectation),
            ..self
        }
    }

    /// Remembers the rows that the replica keeps: of a program only the last ones.
    fn keep(&self, mut rows: Vec<Difference>) {
        if self.expectation.is_some() {
            let mut bytes = 0;
            let too_many = rows.iter().rposition(|row| {
                let texts = [&row.held, &row.agreed].into_iter().flatten();
                bytes += size_of::<Difference>() + row.table.len();
                bytes += texts.map(String::len).sum::<usize>();
                bytes > KEPT_BYTES_MAX
            });
            rows = rows.split_off(too_many.map_or(0, |at| at + 1));
        }
        *self.kept.lock() = Some(rows);
    }

    fn expected(&self) -> Option<ExpectedCopy> {
        self.expectation
            .as_ref()
            .and_then(|expectation| expectation())
    }

    async fn ask(&self, request: Request) -> Outcome {
        self.calls.ask(request, &Copied::default()).await
    }

    async fn ask_within(&self, limit: Duration, request: Request) -> Outcome {
        self.calls.ask_within(limit, request).await
    }

    /// Sends a call that another node has encoded.
    pub async fn pass_on(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        self.calls.line.call(call).await
    }

    /// Asks what the database is and has.
    pub async fn describe(&self) -> Result<Description, Fault> {
        match self.ask_within(DESCRIBE_MAX, Request::Describe).await? {
            Answer::Described(description) => Ok(description),
            _ => unexpected(),
        }
    }

    /// Tells the database where to send other programs whose writes it refuses.
    pub async fn set_write_to(&self, place: String) -> Result<(), Fault> {
        self.ask_within(DESCRIBE_MAX, Request::WriteTo(place))
            .await
            .map(drop)
    }

    /// Sends a request about the tables that the database brings.
    pub async fn seed(&self, id: SeedId, request: SeedRequest) -> Outcome {
        let limit = match (&request, self.engine) {
            (SeedRequest::Open(..), EngineKind::Mysql) => EXAMINE_MAX,
            _ => SEED_MAX,
        };
        self.calls
            .ask_for_rows(limit, Request::Seed(id, request))
            .await
    }

    /// Sends a delivery with the content of its entries.
    async fn deliver(&self, apply: Apply) -> Outcome {
        let mut contents = Vec::with_capacity(apply.entries.len());
        for entry in &apply.entries {
            let (content, pieces) = match &entry.content {
                DeliveryContent::Batch(batch) => (Content::Batch(batch.clone()), None),
                DeliveryContent::Schema(change) => (Content::Schema(change.clone()), None),
                DeliveryContent::Pieced(batch, pieces) => {
                    (Content::Batch(batch.clone()), Some(pieces))
                }
                DeliveryContent::PiecedSchema(change, pieces) => {
                    (Content::Schema(change.clone()), Some(pieces))
                }
            };
            if let Some(pieces) = pieces {
                self.send_pieces(entry.index, pieces).await?;
            }
            contents.push(content);
        }
        self.ask(Request::Deliver(order(apply), contents)).await
    }

    async fn send_pieces(&self, entry: Index, pieces: &Arc<dyn Pieces>) -> Result<(), Fault> {
        for place in 0..pieces.count() {
            let pieces = pieces.clone();
            let read = self.runtime.blocking(move || {
                let writes = pieces.read(place)?;
                let bytes = piece::pack(&writes).map_err(|error| error.to_string())?;
                Ok((piece::changes(&writes), bytes))
            });
            let (changes, bytes) = read.await.map_err(Fault::Failed)?;
            let piece = PieceOf {
                entry,
                place: place as u64,
                changes,
                bytes,
            };
            self.ask(Request::StorePiece(piece)).await?;
        }
        Ok(())
    }

    /// Sends a copy to the node, unless it has received it already.
    async fn send(&self, source: &CopySource) -> Result<CopyHead, Fault> {
        let known = self.sent.lock().clone();
        if let Some((_, head)) = known.filter(|(path, _)| *path == source.path) {
            return Ok(head);
        }
        let copy = CopyId(self.runtime.random_u64());
        let mut offset = 0;
        loop {
            let bytes = self.part(&source.path, offset).await?;
            if bytes.is_empty() {
                break;
            }
            let length = bytes.len() as u64;
            let request = Request::WriteCopy {
                copy,
                offset,
                bytes,
            };
            self.ask(request).await?;
            offset += length;
        }
        let head = CopyHead {
            copy,
            index: source.index,
            chain: source.chain,
            schema: source.schema.clone(),
            length: offset,
        };
        *self.sent.lock() = Some((source.path.clone(), head.clone()));
        Ok(head)
    }

    async fn part(&self, path: &Path, offset: u64) -> Result<Vec<u8>, Fault> {
        let disk = self.runtime.disk();
        let path = path.to_owned();
        let read = move || disk.read_part(&path, offset, PART_BYTES);
        let read = self.runtime.blocking(read).await;
        read.map_err(|error| Fault::Failed(format!("a copy cannot be read: {error}")))
    }

    /// Fetches a copy from a program, and writes its rows to a new file at `path`. Returns the
    /// catalog's schema for it. `before` is what was expected when the copy was asked for.
    async fn fetch_untrusted(
        &self,
        head: &CopyHead,
        path: &Path,
        before: Option<ExpectedCopy>,
    ) -> Result<Arc<Schema>, Fault> {
        let refused = |reason: &str| Fault::Failed(format!("a copy is not used: {reason}"));
        let mut candidates = before.into_iter().chain(self.expected());
        let Some(expected) = candidates.find(|it| it.schema.version == head.schema.version) else {
            return Err(refused("it has another schema than the data cluster"));
        };
        if head.length > expected.bytes_max {
            return Err(refused("it is larger than storage_bytes_per_user permits"));
        }
        // The disk must take both files.
        self.check_room(head.length.saturating_mul(2))?;
        let received = path.with_extension(format!("fetched-{:016x}", self.runtime.random_u64()));
        if let Err(fault) = self.fetch(head, &received).await {
            let _ = self.runtime.disk().remove(&received);
            return Err(fault);
        }
        let target = path.to_owned();
        let applied = head.index;
        // The indexes are built here, and may be much larger than the rows.
        let bounds = CopyBounds {
            bytes_max: expected.bytes_max.min(self.room()),
            limits: Limits::shared(&self.limits),
        };
        let rewritten = self.runtime.blocking(move || {
            let schema = &expected.schema;
            let rewritten = untrusted::rewrite(&received, &target, schema, applied, bounds);
            copy::discard(&received);
            rewritten.map(|()| expected.schema)
        });
        rewritten.await.map_err(|error| refused(&error.to_string()))
    }

    /// The bytes that a copy may take of the disk.
    fn room(&self) -> u64 {
        let free = self.runtime.disk().available(&self.directory);
        free.map_or(u64::MAX, |free| free.saturating_sub(COPY_LEAVES))
    }

    fn check_room(&self, bytes: u64) -> Result<(), Fault> {
        if bytes > self.room() {
            return Err(Fault::Failed("the disk has no room for a copy".to_owned()));
        }
        Ok(())
    }

    /// Fetches a copy as it is.
    async fn fetch(&self, head: &CopyHead, path: &Path) -> Result<(), Fault> {
        self.check_room(head.length)?;
        let mut offset = 0;
        while offset < head.length {
            let copy = head.copy;
            let part = match self.ask(Request::ReadCopy { copy, offset }).await? {
                Answer::Part(part) if !part.is_empty() => part,
                _ => return Err(Fault::Failed("a copy broke off".to_owned())),
            };
            let disk = self.runtime.disk();
            let path = path.to_owned();
            let from = offset;
            offset += part.len() as u64;
            let written = self
                .runtime
                .blocking(move || disk.write_part(&path, from, &part));
            let stored = written.await;
            stored.map_err(|error| Fault::Failed(format!("a copy cannot be stored: {error}")))?;
        }
        Ok(())
    }
}

fn order(apply: Apply) -> Order {
    let entry = |entry: super::Delivery| OrderedEntry {
        index: entry.index,
        skip: entry.skip,
        reverted: entry.reverted,
    };
    Order {
        term: apply.term,
        incarnation: apply.incarnation,
        after: apply.after,
        upto: apply.upto,
        entries: apply.entries.into_iter().map(entry).collect(),
        grant: apply.grant,
        stable: apply.stable,
        attempt: apply.attempt,
    }
}

#[async_trait]
impl Endpoint for Remote {
    async fn position(&self) -> Result<Position, Fault> {
        let asked = self.kept.lock().is_some();
        if !asked
            && let Answer::Kept { rows, .. } = self.ask_within(SHORT_MAX, Request::Kept).await?
        {
            self.keep(rows);
        }
        match self.ask_within(SHORT_MAX, Request::Position).await? {
            Answer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    async fn alive(&self) -> Result<(), Fault> {
        self.ask_within(SHORT_MAX, Request::Alive).await.map(drop)
    }

    async fn apply(&self, request: Apply) -> Result<Applied, Fault> {
        self.stable_at(request.stable);
        let applied = if self.calls.line.has_log() {
            self.ask(Request::Apply(order(request))).await?
        } else {
            self.deliver(request).await?
        };
        match applied {
            Answer::Applied(applied) => Ok(applied),
            _ => unexpected(),
        }
    }

    fn stable_at(&self, stable: Index) {
        self.fetching.stable_at(stable);
    }

    fn queries(&self) -> Queries {
        if self.calls.line.has_log() {
            Queries::OnItsNode
        } else {
            Queries::FetchRows
        }
    }

    async fn read(&self, request: Read) -> Result<Rows, ReadError> {
        let cancel = request.cancel.clone();
        let answered = async {
            // The program beside a file would open a snapshot for each request.
            if self.engine != EngineKind::Sqlite
                && let Some((rows, changed)) = self.point_reads.read(&request).await
            {
                self.fetching.gate.wait_for_stable(changed).await?;
                return Ok(rows);
            }
            Box::pin(self.fetching.read(request)).await
        };
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(cancelled().into()),
            rows = answered => rows,
            () = self.revoked.notified() => Err(ReadError::CannotServe("it is out of sync")),
        }
    }

    async fn open_snapshot(
        &self,
        level: Level,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let opened = self
            .fetching
            .open_snapshot(level, incarnation, schema, user);
        opened.await
    }

    async fn close_snapshot(&self, snapshot: SnapshotId) {
        self.fetching.close_snapshot(snapshot);
    }

    async fn copy_out(&self, told: Arc<Copied>) -> Result<CopySource, Fault> {
        let copy = CopyId(self.runtime.random_u64());
        let before = self.expected();
        let head = match self.calls.ask(Request::CopyOut(copy), &told).await? {
            Answer::Copy(head) => head,
            _ => return unexpected(),
        };
        let name = format!("{}.fetched-{:016x}", self.calls.replica, copy.0);
        let path = self.directory.join(name);
        let made = self.runtime.disk().create_directory(&self.directory);
        made.map_err(|error| Fault::Failed(format!("no place for a copy: {error}")))?;
        let fetched = if self.expectation.is_some() {
            self.fetch_untrusted(&head, &path, before).await
        } else {
            let fetched = self.fetch(&head, &path).await;
            fetched.map(|()| head.schema.clone())
        };
        // If this fails, the node deletes the copy at its next start.
        let _ = self
            .ask_within(SHORT_MAX, Request::DropCopy(head.copy))
            .await;
        let schema = fetched.inspect_err(|_| drop(self.runtime.disk().remove(&path)))?;
        Ok(CopySource {
            index: head.index,
            chain: head.chain,
            schema,
            path,
            term: None,
        })
    }

    async fn copy_in(&self, source: CopySource, told: Arc<Copied>) -> Result<Position, Fault> {
        let sent = self.send(&source).await;
        *self.sent.lock() = None;
        let _ = self.runtime.disk().remove(&source.path);
        match self.calls.ask(Request::CopyIn(sent?), &told).await? {
            Answer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    async fn restore_deleted(&self) -> Result<Position, Fault> {
        match self.ask(Request::RestoreDeleted).await? {
            Answer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    fn place(&self) -> String {
        self.calls.line.place()
    }

    async fn keep_differences(&self, source: &CopySource, since: Written) -> Result<u64, Fault> {
        let head = self.send(source).await?;
        match self.ask(Request::KeepDifferences(head, since)).await? {
            Answer::Kept { rows, added } => {
                self.keep(rows);
                Ok(added)
            }
            _ => unexpected(),
        }
    }

    fn kept(&self) -> Vec<Difference> {
        self.kept.lock().clone().unwrap_or_default()
    }

    async fn renew(&self, grant: Option<Grant>) -> Result<Stamp, Fault> {
        match self.ask_within(SHORT_MAX, Request::Renew(grant)).await? {
            Answer::Stamp(stamp) => Ok(stamp),
            _ => unexpected(),
        }
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.revoked.notify_waiters();
        self.ask_within(SHORT_MAX, Request::Revoke).await.map(drop)
    }

    fn engine(&self) -> EngineKind {
        self.engine
    }

    async fn choose_route(&self, nodes: &[NodeId]) {
        if let Line::Program(line, detour) = &self.calls.line
            && let Ok(probe) = self.calls.encode(Request::Alive, None)
        {
            detour.choose(line, nodes, probe).await;
        }
    }

    fn moved_to(&self, to: &Program) {
        if let Line::Program(line, _) = &self.calls.line {
            line.move_to(to);
        }
    }

    async fn explain(&self, query: &Query) -> Result<String> {
        Ok(render(query, &Overlaid::new())?.sql)
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        match self
            .calls
            .ask_for_rows(HASH_MAX, Request::Hash(request))
            .await?
        {
            Answer::Hash(hash) => Ok(hash),
            _ => unexpected(),
        }
    }

    /// Leaves the tables to the owner of the program's database. The replicas of
    /// nodes are removed by their nodes.
    async fn release(&self, counters: Counters) {
        if self.calls.line.has_log() {
            return;
        }
        if let Err(fault) = self.ask(Request::Release(counters)).await {
            tracing::warn!(%fault, "a removed replica was not told");
        }
    }

    async fn check(&self) -> Result<(), Fault> {
        self.ask_within(SHORT_MAX, Request::Check).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use pyql_peer::Peers;

    use super::*;

    #[test]
    fn only_the_last_differing_rows_of_an_untrusted_replica_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let runtime = Runtime::simulated(1);
        let line = Line::Node {
            peers: Peers::open(data, &runtime).unwrap(),
            node: NodeId(2),
        };
        let id = (ClusterId(uuid::Uuid::nil()), ReplicaId(1));
        let space = (data.to_owned(), &Arc::new(NodeLimits::new(None, data)));
        let trusted = Remote::new(line, EngineKind::Sqlite, &runtime, id, None, space);
        // Three of these rows fit, since each also has a fixed size.
        let row = |noticed| Difference {
            noticed,
            table: "t".to_owned(),
            held: Some("h".repeat(KEPT_BYTES_MAX / 8)),
            agreed: Some("a".repeat(KEPT_BYTES_MAX / 8)),
        };
        let rows: Vec<_> = (0..10).map(row).collect();
        trusted.keep(rows.clone());
        assert_eq!(trusted.kept().len(), rows.len());

        let untrusted = trusted.expecting(Box::new(|| None));
        untrusted.keep(rows);
        let kept: Vec<_> = untrusted.kept().iter().map(|row| row.noticed).collect();
        assert_eq!(kept, [7, 8, 9]);
    }
}
