//! A replica in this process, as the leader of one term uses it.
//!
//! Calls from other processes name their term in [`super::message::Call`]. The leader of the
//! replica's own node calls it directly, so its term is checked here.

use std::sync::Arc;

use async_trait::async_trait;
use pyql_base::error::Result;
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_executor::sizes::Size;
use pyql_expression::monitor::Stored;
use pyql_expression::query::Query;
use pyql_types::Row;
use pyql_types::difference::{Difference, Written};
use pyql_types::id::{Incarnation, Index, SchemaVersion, Term, UserId};

use super::embedded::Embedded;
use super::{
    Applied, Apply, Copied, CopySource, Endpoint, Fault, Grant, HashRequest, Level, Position,
    Queries, Read, ReadError, ReadNow, Rows, SnapshotId, Stamp, TableHash,
};

const DEPOSED: ReadError = ReadError::CannotServe("a later leader has called it");

/// Refuses all calls once the leader of a later term has called the replica.
pub struct Fenced {
    pub replica: Arc<Embedded>,
    pub term: Term,
}

impl Fenced {
    fn admitted(&self) -> Result<&Embedded, Fault> {
        self.replica.admit(self.term)?;
        Ok(&self.replica)
    }
}

#[async_trait]
impl Endpoint for Fenced {
    async fn position(&self) -> Result<Position, Fault> {
        let position = self.admitted()?.position().await?;
        // It may have waited behind deliveries of a later leader.
        self.admitted().map(|_| position)
    }

    async fn alive(&self) -> Result<(), Fault> {
        self.admitted()?.alive().await
    }

    async fn apply(&self, request: Apply) -> Result<Applied, Fault> {
        self.admitted()?.apply(request).await
    }

    fn prepare(&self, request: Apply) {
        if let Ok(replica) = self.admitted() {
            replica.prepare(request);
        }
    }

    fn stable_at(&self, stable: Index) {
        if let Ok(replica) = self.admitted() {
            replica.stable_at(stable);
        }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.replica.incarnation()
    }

    fn log_at_grant(&self) -> Index {
        self.replica.log_at_grant()
    }

    fn queries(&self) -> Queries {
        self.replica.queries()
    }

    async fn read(&self, request: Read) -> Result<Rows, ReadError> {
        self.admitted().map_err(|_| DEPOSED)?.read(request).await
    }

    fn read_now(&self, request: &ReadNow<'_>) -> Option<Vec<Row>> {
        self.admitted().ok()?.read_now(request)
    }

    async fn open_snapshot(
        &self,
        level: Level,
        incarnation: Incarnation,
        schema: SchemaVersion,
        user: Option<UserId>,
    ) -> Result<(SnapshotId, Index), ReadError> {
        let replica = self.admitted().map_err(|_| DEPOSED)?;
        replica
            .open_snapshot(level, incarnation, schema, user)
            .await
    }

    /// A deposed leader still has to free its snapshots.
    async fn close_snapshot(&self, snapshot: SnapshotId) {
        self.replica.close_snapshot(snapshot).await;
    }

    async fn copy_out(&self, told: Arc<Copied>) -> Result<CopySource, Fault> {
        self.admitted()?.copy_out(told).await
    }

    async fn copy_in(&self, source: CopySource, told: Arc<Copied>) -> Result<Position, Fault> {
        self.replica
            .copy_in(source.of_term(Some(self.term)), told)
            .await
    }

    async fn restore_deleted(&self) -> Result<Position, Fault> {
        self.admitted()?.restore_deleted().await
    }

    fn place(&self) -> String {
        self.replica.place()
    }

    async fn keep_differences(&self, source: &CopySource, since: Written) -> Result<u64, Fault> {
        let source = source.clone().of_term(Some(self.term));
        self.admitted()?.keep_differences(&source, since).await
    }

    fn kept(&self) -> Vec<Difference> {
        self.replica.kept()
    }

    fn retained_bytes(&self) -> u64 {
        self.replica.retained_bytes()
    }

    fn measure(&self, schema: &Schema, stored: Stored) -> Option<Result<Size>> {
        self.replica.measure(schema, stored)
    }

    async fn renew(&self, grant: Option<Grant>) -> Result<Stamp, Fault> {
        self.admitted()?.renew(grant).await
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.admitted()?.revoke().await
    }

    fn engine(&self) -> EngineKind {
        self.replica.engine()
    }

    async fn explain(&self, query: &Query) -> Result<String> {
        self.replica.explain(query).await
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        let hash = self.admitted()?.table_hash(request).await?;
        self.admitted().map(|_| hash)
    }

    async fn check(&self) -> Result<(), Fault> {
        self.admitted()?.check().await
    }
}
