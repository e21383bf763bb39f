//! The endpoint of a replica in another process: that of another node, or the
//! agent beside a database.
//!
//! The replica takes part in every write. [`reads`] decides how it answers a query.

mod copies;
mod partial;
mod pins;
mod reads;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::Runtime;
use pyql_catalog::group::Format;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Agent, EngineKind, SequenceValues};
use pyql_endpoint::message::{
    self, CallResult, DatabaseDescription, DeliveryHeader, EndpointAnswer, EndpointRequest,
    EntryChunk, EntryContent, Fetch, OrderedEntry, PinRequest,
};
use pyql_endpoint::{
    AgentEndpoint, Apply, ApplyEndpoint, ApplyResult, CopyEndpoint, CopyProgress, CopySource,
    DeliveryContent, Endpoint, Explanation, Fault, FollowerSnapshot, HashRequest, LeaseEndpoint,
    LeaseGrant, LeasedPosition, LocalEndpoint, QueryMode, QueryRows, Read, ReadEndpoint, ReadError,
    ReadLevel, ReadNow, ReplicaPosition, SnapshotId, Stamp, TableHash, VerifyEndpoint,
};
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};
use pyql_executor::read::cancelled;
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_macros::boxed_async;
use pyql_types::chunk::ChunkReader;
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::fetch::FetchedRows;
use pyql_types::id::{
    ClusterId, Incarnation, Index, NodeId, ReplicaId, SchemaVersion, Term, UserId,
};
use pyql_types::{Row, chunk};
use tokio::sync::Notify;

use super::calls::{ReplicaClient, SHORT_MAX, unexpected};
use super::transport::{ForwardingCharge, IndirectAnswer, IndirectCall, Transport};
use copies::RemoteCopies;
use reads::RemoteReads;

pub use copies::{Expectation, ExpectedCopy};

/// The timeout for a request for which the database may have to be opened first.
const OPEN_MAX: Duration = Duration::from_secs(15);

/// The timeout for describing a database while its agent answers. That takes several connections, and
/// about a hundred round trips.
const DESCRIBE_MAX: Duration = Duration::from_secs(180);

/// The timeout for a request to a source that does not read whole tables.
const SOURCE_STEP_MAX: Duration = Duration::from_secs(600);

/// The timeout for one that does.
const SOURCE_SCAN_MAX: Duration = Duration::from_secs(6 * 3600);

/// The timeout for hashing a part of a table. The leader has a lower one, by the table's size.
const HASH_MAX: Duration = Duration::from_secs(6 * 3600);

/// The memory for the differing rows of one agent. The agent's own file has all of them.
const SAVED_BYTES_MAX: usize = 256 << 10;

/// A replica in another process.
pub struct Remote {
    calls: Arc<ReplicaClient>,
    engine: EngineKind,
    runtime: Runtime,
    reads: RemoteReads,
    copies: RemoteCopies,
    /// What the replica's node has last reported as [`ReadEndpoint::retained_bytes`].
    retained_bytes: AtomicU64,
    /// Ends the reads that wait for the remote process when its replica is taken out of sync.
    revoked: Notify,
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
            reads: RemoteReads::new(&calls, engine, directory.clone(), limits),
            copies: RemoteCopies::new(&calls, engine, directory, limits),
            retained_bytes: AtomicU64::new(0),
            revoked: Notify::new(),
            calls,
            engine,
            runtime: runtime.clone(),
            saved_rows: Mutex::default(),
        }
    }

    /// Makes the endpoint distrust the copies that it receives; see [`pyql_sqlite::untrusted`].
    pub fn expecting(mut self, expectation: Expectation) -> Remote {
        self.copies.expectation = Some(expectation);
        self
    }

    /// Caches the differing rows that the replica has saved; for an agent, only the newest.
    fn keep(&self, mut rows: Vec<Difference>) {
        if self.copies.expectation.is_some() {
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

    async fn ask(&self, request: EndpointRequest) -> CallResult {
        self.calls.ask(request, &CopyProgress::default()).await
    }

    async fn ask_within(&self, limit: Duration, request: EndpointRequest) -> CallResult {
        self.calls.ask_within(limit, request).await
    }

    /// Forwards a call of the leader, and returns the encoded answer for the leader.
    #[boxed_async]
    pub async fn pass_on(
        &self,
        indirect: IndirectCall,
        charge: &mut ForwardingCharge,
    ) -> Result<Vec<u8>, Fault> {
        let answer = self.calls.transport.forward(indirect.call, charge).await?;
        if !indirect.wants_format {
            return Ok(answer);
        }
        let format = self.calls.transport.format();
        message::encode(&IndirectAnswer { format, answer })
    }

    /// Returns the identity and contents of the database.
    #[boxed_async]
    pub async fn describe(&self) -> Result<DatabaseDescription, Fault> {
        match self
            .calls
            .ask_for_rows(DESCRIBE_MAX, EndpointRequest::Describe)
            .await?
        {
            EndpointAnswer::Described(description) => Ok(*description),
            _ => unexpected(),
        }
    }

    /// Tells the database where to send other programs whose writes it refuses.
    #[boxed_async]
    pub async fn set_write_to(&self, location: String) -> Result<(), Fault> {
        self.ask_within(OPEN_MAX, EndpointRequest::WriteTo(location))
            .await
            .map(drop)
    }

    /// Tells a source the other replicas of its data cluster. Returns whether it has stored them.
    #[boxed_async]
    pub async fn list_replicas(&self, replicas: Vec<(uuid::Uuid, String)>) -> bool {
        self.ask_source(SourceRequest::ListReplicas(replicas))
            .await
            .is_ok()
    }

    /// Records whether a mirror may move its owner's objects aside.
    #[boxed_async]
    pub async fn allow_replace(&self, is_allowed: bool) -> Result<(), Fault> {
        let told = self
            .ask_source(SourceRequest::AllowReplace(is_allowed))
            .await;
        told.map(drop)
            .map_err(|setback| Fault::Failed(setback.reason().to_owned()))
    }

    /// Sends a delivery with the content of its entries.
    async fn deliver(&self, mut apply: Apply) -> CallResult {
        // Calls over the network would overtake each other.
        apply.may_overlap = apply.may_overlap && self.calls.transport.in_process().is_some();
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
}

fn order(apply: Apply) -> DeliveryHeader {
    let entry = |entry: pyql_endpoint::Delivery| OrderedEntry {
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
        decides: apply.decides,
        may_overlap: apply.may_overlap,
    }
}

impl Endpoint for Remote {
    fn engine(&self) -> EngineKind {
        self.engine
    }

    fn location(&self) -> String {
        self.calls.transport.location()
    }

    fn agent(&self) -> Option<&dyn AgentEndpoint> {
        if self.calls.transport.has_log() {
            None
        } else {
            Some(self)
        }
    }
}

#[boxed_async]
impl ApplyEndpoint for Remote {
    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        let asked = self.saved_rows.lock().is_some();
        if !asked {
            self.reload_saved_rows().await?;
        }
        let request = EndpointRequest::Position;
        let answer = if self.calls.transport.has_log() {
            self.ask_within(SHORT_MAX.get(), request).await
        } else {
            // The agent may have to connect, and to check all tables.
            self.calls.ask_for_rows(OPEN_MAX, request).await
        };
        match answer? {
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

    /// Only a replica in the process of the leader applies entries before they are committed.
    fn speculate(&self, request: Apply) {
        if self.engine == EngineKind::Postgres
            && self.calls.transport.in_process().is_some()
            && let [entry] = &request.entries[..]
            && let DeliveryContent::Batch(batch) = &entry.content
        {
            let contents = vec![EntryContent::Batch(batch.clone())];
            let request = EndpointRequest::Speculate(order(request), contents);
            // The agent finishes a call that its caller has dropped.
            let _ = self.ask_within(SHORT_MAX.get(), request).now_or_never();
        }
    }

    /// Only the replicas of nodes and PostgreSQL build in advance.
    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault> {
        if !self.calls.transport.has_log() && self.engine == EngineKind::Sqlite {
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
}

#[boxed_async]
impl LeaseEndpoint for Remote {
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

    fn stable_at(&self, stable: Index) {
        self.reads.stable_at(stable);
    }
}

#[boxed_async]
impl CopyEndpoint for Remote {
    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        self.copies.copy_out(&copy_progress).await
    }

    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        self.copies.copy_in(source, &copy_progress).await
    }

    async fn convert_file(&self, copy_progress: Arc<CopyProgress>) -> Result<(), Fault> {
        self.calls
            .ask(EndpointRequest::ConvertFile, &copy_progress)
            .await
            .map(drop)
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        match self.ask(EndpointRequest::RestoreDeleted).await? {
            EndpointAnswer::Position(position) => Ok(position),
            _ => unexpected(),
        }
    }

    async fn save_differences(
        &self,
        source: &CopySource,
        since: ChangedKeys,
    ) -> Result<u64, Fault> {
        let head = self.copies.send(source).await?;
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
}

#[boxed_async]
impl VerifyEndpoint for Remote {
    async fn check(&self) -> Result<(), Fault> {
        self.ask_within(SHORT_MAX.get(), EndpointRequest::Check)
            .await
            .map(drop)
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
}

#[boxed_async]
impl ReadEndpoint for Remote {
    fn queries(&self) -> QueryMode {
        if self.calls.transport.has_log() {
            QueryMode::OnItsNode
        } else {
            QueryMode::FetchRows
        }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        None
    }

    fn log_at_grant(&self) -> Index {
        Index(0)
    }

    fn leased_position(&self) -> Option<LeasedPosition> {
        None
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

    fn read_now(&self, _request: &ReadNow<'_>) -> Option<Vec<Row>> {
        None
    }

    async fn look_up(&self, request: Fetch) -> Option<Vec<FetchedRows>> {
        tokio::select! {
            biased;
            found = reads::look_up(&self.calls, request) => found,
            () = self.revoked.notified() => None,
        }
    }

    async fn explain(&self, request: Read) -> Result<Explanation> {
        self.reads.explain(&request).await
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
        let is_native = self
            .copies
            .expected()
            .is_some_and(|expected| expected.schema.native.is_on());
        self.reads.open_snapshot(request, user, is_native).await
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

    fn measure(&self, _: &Schema, _: Stored) -> Option<Result<SizeEstimate>> {
        None
    }
}

#[boxed_async]
impl AgentEndpoint for Remote {
    async fn forget_fetched_rows(&self) {
        self.reads.forget_fetched_rows().await;
    }

    fn format(&self) -> Format {
        self.calls.transport.format()
    }

    async fn ask_source(&self, request: SourceRequest) -> Result<SourceAnswer, SourceError> {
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
            Ok(EndpointAnswer::Source(answer)) => answer.map_err(SourceError::shortened),
            Ok(_) => Err(SourceError::Failed(
                "the agent has answered another request".to_owned(),
            )),
            Err(fault) => Err(SourceError::Failed(fault.to_string())),
        }
    }

    async fn release(&self, sequence_values: SequenceValues) -> bool {
        let released = self.ask(EndpointRequest::Release(sequence_values)).await;
        released
            .inspect_err(|fault| tracing::warn!(%fault, "a removed replica was not released"))
            .is_ok()
    }

    async fn in_process(&self) -> Option<Arc<dyn LocalEndpoint>> {
        let transport = &self.calls.transport;
        let agent = transport.in_process()?;
        let replica = agent
            .replica(self.calls.cluster, transport.database()?)
            .await?;
        replica.admit(self.calls.term?).ok()?;
        Some(replica)
    }

    async fn reload_saved_rows(&self) -> Result<(), Fault> {
        let asked = self.ask_within(SHORT_MAX.get(), EndpointRequest::SavedRows);
        if let EndpointAnswer::SavedRows { rows, .. } = asked.await? {
            self.keep(rows);
        }
        Ok(())
    }

    fn moved_to(&self, to: &Agent) {
        if let Transport::Agent(transport, _) = &self.calls.transport {
            transport.move_to(to);
        }
    }

    async fn choose_route(&self, nodes: &[NodeId]) {
        if let Transport::Agent(transport, route) = &self.calls.transport
            && let Ok(probe) = self.calls.encode(EndpointRequest::Alive, None)
        {
            route.choose(transport, nodes, probe).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use pyql_rpc::Peers;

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
