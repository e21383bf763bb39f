//! A replica in this process, as the leader of one term uses it.
//!
//! Calls from other processes name their term in [`super::message::EndpointCall`]. The leader of
//! the replica's own node calls it directly, so its term is checked here.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_executor::sizes::SizeEstimate;
use pyql_expression::monitor::Stored;
use pyql_macros::boxed_async;
use pyql_types::Row;
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::fetch::FetchedRows;
use pyql_types::id::{Incarnation, Index, SchemaVersion, Term, UserId};

use super::message::Fetch;
use super::{
    AgentEndpoint, Apply, ApplyEndpoint, ApplyResult, CopyEndpoint, CopyProgress, CopySource,
    EmbeddedEndpoint, Endpoint, Fault, FollowerSnapshot, HashRequest, LeaseEndpoint, LeaseGrant,
    QueryMode, QueryRows, Read, ReadEndpoint, ReadError, ReadLevel, ReadNow, ReplicaPosition,
    SnapshotId, Stamp, TableHash, VerifyEndpoint,
};

const DEPOSED: ReadError = ReadError::CannotServe("a later leader has called it");

/// Refuses all calls once the leader of a later term has called the replica.
pub struct Fenced {
    /// The replica to which admitted calls are forwarded.
    pub replica: Arc<dyn EmbeddedEndpoint>,
    /// The term in which this node leads.
    pub term: Term,
}

impl Fenced {
    fn admitted(&self) -> Result<&dyn EmbeddedEndpoint, Fault> {
        self.replica.admit(self.term)?;
        Ok(&*self.replica)
    }
}

impl Endpoint for Fenced {
    fn engine(&self) -> EngineKind {
        self.replica.engine()
    }

    fn location(&self) -> String {
        self.replica.location()
    }

    fn agent(&self) -> Option<&dyn AgentEndpoint> {
        self.replica.agent()
    }
}

#[boxed_async]
impl ApplyEndpoint for Fenced {
    async fn position(&self) -> Result<ReplicaPosition, Fault> {
        let position = self.admitted()?.position().await?;
        // It may have waited behind deliveries of a later leader.
        self.admitted().map(|_| position)
    }

    async fn alive(&self) -> Result<(), Fault> {
        self.admitted()?.alive().await
    }

    async fn apply(&self, request: Apply) -> Result<ApplyResult, Fault> {
        self.admitted()?.apply(request).await
    }

    fn speculate(&self, request: Apply) {
        if let Ok(replica) = self.admitted() {
            replica.speculate(request);
        }
    }

    async fn build_ahead(&self, request: BuildRequest) -> Result<BuildState, Fault> {
        self.admitted()?.build_ahead(request).await
    }

    async fn forget_samples(&self) -> Result<(), Fault> {
        self.admitted()?.forget_samples().await
    }
}

#[boxed_async]
impl LeaseEndpoint for Fenced {
    async fn renew(&self, grant: Option<LeaseGrant>) -> Result<Stamp, Fault> {
        self.admitted()?.renew(grant).await
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.admitted()?.revoke().await
    }

    fn stable_at(&self, stable: Index) {
        if let Ok(replica) = self.admitted() {
            replica.stable_at(stable);
        }
    }
}

#[boxed_async]
impl CopyEndpoint for Fenced {
    async fn copy_out(&self, copy_progress: Arc<CopyProgress>) -> Result<CopySource, Fault> {
        self.admitted()?.copy_out(copy_progress).await
    }

    async fn copy_in(
        &self,
        source: CopySource,
        copy_progress: Arc<CopyProgress>,
    ) -> Result<ReplicaPosition, Fault> {
        self.replica
            .copy_in(source.of_term(Some(self.term)), copy_progress)
            .await
    }

    async fn convert_file(&self, copy_progress: Arc<CopyProgress>) -> Result<(), Fault> {
        self.admitted()?.convert_file(copy_progress).await
    }

    async fn restore_deleted(&self) -> Result<ReplicaPosition, Fault> {
        self.admitted()?.restore_deleted().await
    }

    async fn save_differences(
        &self,
        source: &CopySource,
        since: ChangedKeys,
    ) -> Result<u64, Fault> {
        let source = source.borrowed().of_term(Some(self.term));
        self.admitted()?.save_differences(&source, since).await
    }

    fn saved_rows(&self) -> Vec<Difference> {
        self.replica.saved_rows()
    }
}

#[boxed_async]
impl VerifyEndpoint for Fenced {
    async fn check(&self) -> Result<(), Fault> {
        self.admitted()?.check().await
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        let hash = self.admitted()?.table_hash(request).await?;
        self.admitted().map(|_| hash)
    }
}

#[boxed_async]
impl ReadEndpoint for Fenced {
    fn queries(&self) -> QueryMode {
        self.replica.queries()
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.replica.incarnation()
    }

    fn log_at_grant(&self) -> Index {
        self.replica.log_at_grant()
    }

    fn leased_position(&self) -> Option<crate::LeasedPosition> {
        self.replica.leased_position()
    }

    async fn read(&self, request: Read) -> Result<QueryRows, ReadError> {
        self.admitted().map_err(|_| DEPOSED)?.read(request).await
    }

    fn read_now(&self, request: &ReadNow<'_>) -> Option<Vec<Row>> {
        self.admitted().ok()?.read_now(request)
    }

    async fn look_up(&self, request: Fetch) -> Option<Vec<FetchedRows>> {
        self.admitted().ok()?.look_up(request).await
    }

    async fn explain(&self, request: Read) -> Result<crate::Explanation> {
        self.replica.explain(request).await
    }

    async fn open_snapshot(
        &self,
        level: ReadLevel,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let replica = self.admitted().map_err(|_| DEPOSED)?;
        replica
            .open_snapshot(level, incarnation, schema, user)
            .await
    }

    async fn open_snapshot_for(
        &self,
        read: Read,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        self.open_snapshot(read.level, read.incarnation, read.schema, user)
            .await
    }

    async fn adopt_snapshot(
        &self,
        snapshot: FollowerSnapshot,
    ) -> Result<(SnapshotId, Arc<Schema>), ReadError> {
        let replica = self.admitted().map_err(|_| DEPOSED)?;
        replica.adopt_snapshot(snapshot).await
    }

    fn share_snapshot(&self, snapshot: SnapshotId) -> Option<SnapshotId> {
        self.replica.share_snapshot(snapshot)
    }

    /// Closes a snapshot without checking the term, since a deposed leader still has to free its
    /// snapshots.
    async fn close_snapshot(&self, snapshot: SnapshotId) {
        self.replica.close_snapshot(snapshot).await;
    }

    fn has_damaged_page(&self) -> bool {
        self.replica.has_damaged_page()
    }

    fn retained_bytes(&self) -> u64 {
        self.replica.retained_bytes()
    }

    fn measure(&self, schema: &Schema, stored: Stored) -> Option<Result<SizeEstimate>> {
        self.replica.measure(schema, stored)
    }
}
