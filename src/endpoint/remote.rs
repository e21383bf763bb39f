//! The endpoint of a replica in another process: that of another node, or the
//! agent beside a database.
//!
//! The replica takes part in every write. [`reads`] decides how it answers a query.

mod pins;
mod reads;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::limits::{Limits, NodeLimits};
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::schema::Schema;
use pyql_catalog::{Agent, EngineKind, SequenceValues};
use pyql_executor::read::cancelled;
use pyql_source::message::{Setback, SourceAnswer, SourceRequest};
use pyql_sqlite::build::{BuildRequest, BuildState};
use pyql_sqlite::transfer::CopyBounds;
use pyql_sqlite::{copy, untrusted};
use pyql_types::chunk;
use pyql_types::chunk::ChunkReader;
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::id::{
    ClusterId, Incarnation, Index, NodeId, ReplicaId, SchemaVersion, Term, UserId,
};
use tokio::sync::Notify;

use super::calls::{ReplicaClient, unexpected};
use super::message::{
    CallResult, CopyHead, CopyId, DatabaseDescription, DeliveryHeader, EndpointAnswer,
    EndpointRequest, EntryChunk, EntryContent, OrderedEntry, PART_BYTES, PinRequest,
};
use super::transport::Transport;
use super::{
    Apply, ApplyResult, CopyProgress, CopySource, DeliveryContent, Endpoint, Explanation, Fault,
    FollowerSnapshot, HashRequest, LeaseGrant, QueryMode, QueryRows, Read, ReadError, ReadLevel,
    ReplicaPosition, SnapshotId, Stamp, TableHash,
};

use reads::RemoteReads;

/// The time limit for calls that the replica answers from memory.
const SHORT_MAX: Scaled = Scaled::from_secs(2);

/// The time limit for describing a database, which may have to be opened first.
const DESCRIBE_MAX: Duration = Duration::from_secs(15);

/// The time limit for a request to a source that does not read whole tables.
const SOURCE_STEP_MAX: Duration = Duration::from_secs(600);

/// The time limit for one that does.
const SOURCE_SCAN_MAX: Duration = Duration::from_secs(6 * 3600);

/// The time limit for hashing a part of a table. The leader has a lower one, by the table's size.
const HASH_MAX: Duration = Duration::from_secs(6 * 3600);

/// The disk space that a fetched copy must leave free, above all for the log.
const COPY_RESERVE_BYTES: u64 = 48 << 20;

/// The memory for the differing rows of one agent. The agent's own file has all of them.
const SAVED_BYTES_MAX: usize = 256 << 10;

/// The catalog's constraints on the copies that an agent may send.
pub struct ExpectedCopy {
    pub schema: Arc<Schema>,
    /// The maximum size in bytes, which follows from the owner's storage limit.
    pub bytes_max: u64,
}

/// Returns the current constraints on copies; `None` if the data cluster was dropped.
pub type Expectation = Box<dyn Fn() -> Option<ExpectedCopy> + Send + Sync>;

/// A replica in another process.
pub struct Remote {
    /// Set unless the process is a node, whose copies are used as they are.
    expectation: Option<Expectation>,
    calls: Arc<ReplicaClient>,
    engine: EngineKind,
    runtime: Runtime,
    reads: RemoteReads,
    /// What the replica's node has last reported as [`Endpoint::retained_bytes`].
    retained_bytes: AtomicU64,
    /// Ends the reads that wait for the remote process when its replica is taken out of sync.
    revoked: Notify,
    /// Where copies from the process are stored until another replica has read them.
    directory: PathBuf,
    limits: Arc<NodeLimits>,
    /// The copy that was last sent to the process, by its path here.
    sent: Mutex<Option<(PathBuf, CopyHead)>>,
    /// The differing rows that the replica has saved; `None` until it was asked for them.
    saved_rows: Mutex<Option<Vec<Difference>>>,
}

impl Remote {
    /// `directory` is for the files of copies and of fetched rows.
    pub fn new(
        transport: Transport,
        engine: EngineKind,
        runtime: &Runtime,
        (cluster, replica): (ClusterId, ReplicaId),
        term: Option<Term>,
        (directory, limits): (PathBuf, &Arc<NodeLimits>),
    ) -> Remote {
        let calls = Arc::new(ReplicaClient {
            transport,
            runtime: runtime.clone(),
            cluster,
            replica,
            term,
        });
        Remote {
            expectation: None,
            reads: RemoteReads::new(&calls, engine, directory.clone(), limits),
            retained_bytes: AtomicU64::new(0),
            revoked: Notify::new(),
            calls,
            engine,
            runtime: runtime.clone(),
            directory,
            limits: limits.clone(),
            sent: Mutex::default(),
            saved_rows: Mutex::default(),
        }
    }

    /// Makes the endpoint distrust the copies that it receives; see [`untrusted`].
    pub fn expecting(self, expectation: Expectation) -> Remote {
        Remote {
            expectation: Some(expectation),
            ..self
        }
    }

    /// Caches the differing rows that the replica has saved; for an agent, only the newest.
    fn keep(&self, mut rows: Vec<Difference>) {
        if self.expectation.is_some() {
            let mut bytes = 0;
            let too_many = rows.iter().rposition(|row| {
                let texts = [&row.held, &row.agreed].into_iter().flatten();
                bytes += size_of::<Difference>() + row.table.len();
                bytes += texts.map(String::len).sum::<usize>();
                bytes > SAVED_BYTES_MAX
            });
            rows = rows.split_off(too_many.map_or(0, |at| at + 1));
        }
        *self.saved_rows.lock() = Some(rows);
    }

    fn expected(&self) -> Option<ExpectedCopy> {
        self.expectation
            .as_ref()
            .and_then(|expectation| expectation())
    }

    async fn ask(&self, request: EndpointRequest) -> CallResult {
        self.calls.ask(request, &CopyProgress::default()).await
    }

    async fn ask_within(&self, limit: Duration, request: EndpointRequest) -> CallResult {
        self.calls.ask_within(limit, request).await
    }

    /// Sends a call that another node has encoded.
    pub async fn pass_on(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        self.calls.transport.call(call).await
    }

    /// Returns the identity and contents of the database.
    pub async fn describe(&self) -> Result<DatabaseDescription, Fault> {
        match self
            .ask_within(DESCRIBE_MAX, EndpointRequest::Describe)
            .await?
        {
            EndpointAnswer::Described(description) => Ok(description),
            _ => unexpected(),
        }
    }

    /// Tells the database where to send other programs whose writes it refuses.
    pub async fn set_write_to(&self, location: String) -> Result<(), Fault> {
        self.ask_within(DESCRIBE_MAX, EndpointRequest::WriteTo(location))
            .await
            .map(drop)
    }

    /// Sends a delivery with the content of its entries.
    async fn deliver(&self, apply: Apply) -> CallResult {
        let mut contents = Vec::with_capacity(apply.entries.len());
        for entry in &apply.entries {
            let (content, chunks) = match &entry.content {
                DeliveryContent::Batch(batch) => (EntryContent::Batch(batch.clone()), None),
                DeliveryContent::Schema(change) => (EntryContent::Schema(change.clone()), None),
                DeliveryContent::Chunked(batch, chunks) => {
                    (EntryContent::Batch(batch.clone()), Some(chunks))
                }
                DeliveryContent::ChunkedSchema(change, chunks) => {
                    (EntryContent::Schema(change.clone()), Some(chunks))
                }
            };
            if let Some(chunks) = chunks {
                self.send_chunks(entry.index, chunks).await?;
            }
            contents.push(content);
        }
        self.ask(EndpointRequest::Deliver(order(apply), contents))
            .await
    }

    async fn send_chunks(&self, entry: Index, chunks: &Arc<dyn ChunkReader>) -> Result<(), Fault> {
        for position in 0..chunks.count() {
            let chunks = chunks.clone();
            let read = self.runtime.blocking(move || {
                let writes = chunks.read(position)?;
                let bytes = chunk::pack(&writes).map_err(|error| error.to_string())?;
                Ok((chunk::changes(&writes), bytes))
            });
            let (changes, bytes) = read.await.map_err(Fault::Failed)?;
            let chunk = EntryChunk {
                entry,
                position: position as u64,
                changes,
                bytes,
            };
            self.ask(EndpointRequest::StoreChunk(chunk)).await?;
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
            let request = EndpointRequest::WriteCopy {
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
            checksum: source.checksum,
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

    /// Fetches a copy from an agent, and writes its rows to a new file at `path`. Returns the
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

    /// The disk space that a copy may take, in bytes.
    fn room(&self) -> u64 {
        let free = self.runtime.disk().available(&self.directory);
        free.map_or(u64::MAX, |free| free.saturating_sub(COPY_RESERVE_BYTES))
    }

    fn check_room(&self, bytes: u64) -> Result<(), Fault> {
        if bytes > self.room() {
            return Err(Fault::Failed("the disk has no room for a copy".to_owned()));
        }
        Ok(())
    }

    /// Fetches a copy without validating it.
    async fn fetch(&self, head: &CopyHead, path: &Path) -> Result<(), Fault> {
        self.check_room(head.length)?;
        let mut offset = 0;
        while offset < head.length {
            let copy = head.copy;
            let part = match self.ask(EndpointRequest::ReadCopy { copy, offset }).await? {
                EndpointAnswer::Part(part) if !part.is_empty() => part,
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

fn order(apply: Apply) -> DeliveryHeader {
    let entry = |entry: super::Delivery| OrderedEntry {
        index: entry.index,
        skip: entry.skip,
        reverted: entry.reverted,
    };
    DeliveryHeader {
        term: apply.term,
        incarnation: apply.incarnation,
        after: apply.after,
        upto: apply.upto,
        entries: apply.entries.into_iter().map(entry).collect(),
        grant: apply.grant,
        stable: apply.stable,
        attempt: apply.attempt,
        committed: apply.committed,
    }
}

#[async_trait]
impl Endpoint for Remote {
    async fn ask_source(&self, request: SourceRequest) -> Result<SourceAnswer, Setback> {
        let limit = if request.reads_tables() {
            SOURCE_SCAN_MAX
        } else {
            SOURCE_STEP_MAX
        };
        match self
            .calls
            .ask_for_rows(limit, EndpointRequest::Source(request))
            .await
        {
            Ok(EndpointAnswer::Source(answer)) => answer.map_err(Setback::shortened),
            Ok(_) => Err(Setback::Failed(
                "the agent has answered another request".to_owned(),
            )),
            Err(fault) => Err(Setback::Failed(fault.to_string())),
        }
    }

    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        let asked = self.saved_rows.lock().is_some();
        if !asked
            && let EndpointAnswer::SavedRows { rows, .. } = self
                .ask_within(SHORT_MAX.get(), EndpointRequest::SavedRows)
                .await?
        {
            self.keep(rows);
        }
        match self
            .ask_within(SHORT_MAX.get(), EndpointRequest::Position)
            .await?
        {
            EndpointAnswer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    async fn alive(&self) -> Result<(), Fault> {
        self.ask_within(SHORT_MAX.get(), EndpointRequest::Alive)
            .await
            .map(drop)
    }

    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault> {
        self.stable_at(request.stable);
        let applied = if self.calls.transport.has_log() {
            self.ask(EndpointRequest::Apply(order(request))).await?
        } else {
            self.deliver(request).await?
        };
        let EndpointAnswer::Applied(applied) = applied else {
            return unexpected();
        };
        if self.calls.transport.has_log() {
            self.retained_bytes
                .store(applied.retained_bytes, Ordering::Relaxed);
        }
        Ok(applied)
    }

    fn stable_at(&self, stable: Index) {
        self.reads.stable_at(stable);
    }

    fn queries(&self) -> QueryMode {
        if self.calls.transport.has_log() {
            QueryMode::OnItsNode
        } else {
            QueryMode::FetchRows
        }
    }

    async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        let cancel = request.cancel.clone();
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(cancelled().into()),
            rows = self.reads.read(request) => rows,
            () = self.revoked.notified() => Err(ReadError::CannotServe("it is out of sync")),
        }
    }

    async fn open_snapshot(
        &self,
        level: ReadLevel,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let request = PinRequest {
            incarnation,
            level,
            schema,
            adopted: None,
        };
        self.reads.open_snapshot(request, user).await
    }

    async fn open_snapshot_for(
        &self,
        read: Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let opened = self.reads.open_snapshot_for(&read, user);
        let opened = read.cancel.run_until_cancelled(opened).await;
        opened.ok_or_else(cancelled)?
    }

    async fn adopt_snapshot(
        &self,
        snapshot: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError> {
        self.reads.adopt_snapshot(snapshot).await
    }

    async fn close_snapshot(&self, snapshot: SnapshotId) {
        self.reads.close_snapshot(snapshot);
    }

    fn retained_bytes(&self) -> u64 {
        self.retained_bytes.load(Ordering::Relaxed)
    }

    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        let copy = CopyId(self.runtime.random_u64());
        let before = self.expected();
        let head = match self
            .calls
            .ask(EndpointRequest::CopyOut(copy), &copy_progress)
            .await?
        {
            EndpointAnswer::Copy(head) => head,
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
            .ask_within(SHORT_MAX.get(), EndpointRequest::DropCopy(head.copy))
            .await;
        let schema = fetched.inspect_err(|_| drop(self.runtime.disk().remove(&path)))?;
        Ok(CopySource {
            index: head.index,
            checksum: head.checksum,
            schema,
            path,
            term: None,
        })
    }

    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        let sent = self.send(&source).await;
        *self.sent.lock() = None;
        let _ = self.runtime.disk().remove(&source.path);
        match self
            .calls
            .ask(EndpointRequest::CopyIn(sent?), &copy_progress)
            .await?
        {
            EndpointAnswer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        match self.ask(EndpointRequest::RestoreDeleted).await? {
            EndpointAnswer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    fn location(&self) -> String {
        self.calls.transport.location()
    }

    async fn save_differences(
        &self,
        source: &CopySource,
        since: ChangedKeys,
    ) -> Result<u64, Fault> {
        let head = self.send(source).await?;
        match self
            .ask(EndpointRequest::KeepDifferences(head, since))
            .await?
        {
            EndpointAnswer::SavedRows { rows, added } => {
                self.keep(rows);
                Ok(added)
            }
            _ => unexpected(),
        }
    }

    fn saved_rows(&self) -> Vec<Difference> {
        self.saved_rows.lock().clone().unwrap_or_default()
    }

    async fn renew(&self, grant: Option<LeaseGrant>) -> Result<Stamp, Fault> {
        match self
            .ask_within(SHORT_MAX.get(), EndpointRequest::Renew(grant))
            .await?
        {
            EndpointAnswer::Stamp(stamp) => Ok(stamp),
            _ => unexpected(),
        }
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.revoked.notify_waiters();
        self.ask_within(SHORT_MAX.get(), EndpointRequest::Revoke)
            .await
            .map(drop)
    }

    fn engine(&self) -> EngineKind {
        self.engine
    }

    async fn choose_route(&self, nodes: &[NodeId]) {
        if let Transport::Agent(transport, route) = &self.calls.transport
            && let Ok(probe) = self.calls.encode(EndpointRequest::Alive, None)
        {
            route.choose(transport, nodes, probe).await;
        }
    }

    fn moved_to(&self, to: &Agent) {
        if let Transport::Agent(transport, _) = &self.calls.transport {
            transport.move_to(to);
        }
    }

    async fn explain(&self, request: Read) -> Result<Explanation> {
        self.reads.explain(&request).await
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        match self
            .calls
            .ask_for_rows(HASH_MAX, EndpointRequest::Hash(request))
            .await?
        {
            EndpointAnswer::Hash(hash) => Ok(hash),
            _ => unexpected(),
        }
    }

    /// Leaves the tables to the owner of the agent's database. The replicas of
    /// nodes are removed by their nodes.
    async fn release(&self, sequence_values: SequenceValues) -> bool {
        if self.calls.transport.has_log() {
            return true;
        }
        let released = self.ask(EndpointRequest::Release(sequence_values)).await;
        released
            .inspect_err(|fault| tracing::warn!(%fault, "a removed replica was not released"))
            .is_ok()
    }

    /// Only the replicas of nodes build in advance.
    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault> {
        if !self.calls.transport.has_log() {
            return Ok(BuildState::Declined);
        }
        let request = EndpointRequest::Build(request);
        match self.ask_within(SHORT_MAX.get(), request).await? {
            EndpointAnswer::Build(state) => Ok(state),
            _ => unexpected(),
        }
    }

    async fn forget_samples(&self) -> Result<(), Fault> {
        if self.calls.transport.has_log() {
            self.ask_within(SHORT_MAX.get(), EndpointRequest::ForgetSamples)
                .await?;
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), Fault> {
        self.ask_within(SHORT_MAX.get(), EndpointRequest::Check)
            .await
            .map(drop)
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
        let transport = Transport::Node {
            peers: Peers::open(data, &runtime).unwrap(),
            node: NodeId(2),
        };
        let id = (ClusterId(uuid::Uuid::nil()), ReplicaId(1));
        let space = (data.to_owned(), &Arc::new(NodeLimits::new(None, data)));
        let trusted = Remote::new(transport, EngineKind::Sqlite, &runtime, id, None, space);
        // Three of these rows fit, since each also has a fixed size.
        let row = |noticed| Difference {
            noticed,
            table: "t".to_owned(),
            held: Some("h".repeat(SAVED_BYTES_MAX / 8)),
            agreed: Some("a".repeat(SAVED_BYTES_MAX / 8)),
        };
        let rows: Vec<_> = (0..10).map(row).collect();
        trusted.keep(rows.clone());
        assert_eq!(trusted.saved_rows().len(), rows.len());

        let untrusted = trusted.expecting(Box::new(|| None));
        untrusted.keep(rows);
        let saved_rows: Vec<_> = untrusted
            .saved_rows()
            .iter()
            .map(|row| row.noticed)
            .collect();
        assert_eq!(saved_rows, [7, 8, 9]);
    }
}
