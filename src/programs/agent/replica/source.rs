//! The calls that an agent answers for a database that is a source.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::Error;
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{CopyFile, CopySource, Fault, ReplicaPosition};
use pyql_engine::StorageError;
use pyql_engine::copy::copy_path;
use pyql_engine::position::LogPosition;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::source::message::{Refill, SourceAnswer, SourceError, SourceRequest, SwitchStep};
use pyql_engine::transfer::CopyWriter;
use pyql_source::shard::Shard;
use pyql_source::{refill, shard_tables};
use pyql_sqlite::transfer::CopyBuilder;
use pyql_types::id::ClusterId;

use super::AgentReplica;

fn unreachable(error: StorageError) -> Fault {
    Fault::Unreachable(error.to_string())
}

impl AgentReplica {
    /// The location of the database without the password.
    pub(crate) fn location(&self) -> String {
        self.source.location()
    }

    /// Whether a session can be opened in the database.
    pub(crate) async fn can_connect(&self) -> bool {
        self.source.claim().await.is_ok()
    }

    /// Whether the database is the source of a data cluster. If that cannot be read, the database
    /// counts as unreachable, so that it is never mistaken for a replica that pyql owns.
    pub(super) async fn is_source(&self) -> Result<bool, Fault> {
        let claim = self.source.claim().await;
        Ok(claim.map_err(unreachable)?.is_some())
    }

    pub(super) async fn answer_as_source(
        &self,
        cluster: ClusterId,
        request: SourceRequest,
    ) -> Result<SourceAnswer, SourceError> {
        if let SourceRequest::Refill(request) = &request {
            return self.refill(cluster, request).await;
        }
        if matches!(request, SourceRequest::RehearseRelease) {
            let rehearsed = self.rehearse_release(cluster).await;
            let failed = |fault: Fault| SourceError::Failed(fault.to_string());
            return rehearsed.map(SourceAnswer::Losses).map_err(failed);
        }
        if matches!(request, SourceRequest::Enlist { .. }) {
            self.expect_leader();
            self.close().await;
            // No late call may open the database as a mirror again.
            let mut open = self.open.lock().await;
            *open = None;
            let ended = self.end_mirror(cluster).await;
            ended.map_err(|fault| SourceError::Failed(fault.to_string()))?;
            return self.source.answer(cluster, request).await;
        }
        if matches!(request, SourceRequest::Claim { .. }) {
            self.expect_leader();
        }
        let changes_role = matches!(
            request,
            SourceRequest::Claim { .. }
                | SourceRequest::Switch(
                    _,
                    SwitchStep::OpenFence | SwitchStep::Resume | SwitchStep::Adopt { .. }
                )
        );
        let answer = self.source.answer(cluster, request).await?;
        if changes_role {
            self.close_replica().await;
        }
        Ok(answer)
    }

    async fn refill(
        &self,
        cluster: ClusterId,
        request: &Refill,
    ) -> Result<SourceAnswer, SourceError> {
        if !request.is_commanded && !self.options.refills {
            return Ok(SourceAnswer::Done);
        }
        let engine = self.database.source();
        let Some(notes) =
            refill::prepare(&*engine, &self.memory, cluster, request, &self.runtime).await?
        else {
            return Ok(SourceAnswer::Done);
        };
        self.close().await;
        Ok(SourceAnswer::Refilling(notes))
    }

    /// Keeps what a refill would need, without delaying the caller.
    pub(crate) fn remember_source(&self) {
        let Ok(permit) = self.updates.clone().try_acquire_owned() else {
            return;
        };
        let source = self.source.clone();
        let memory = self.memory.clone();
        self.tasks.spawn("remember the source", async move {
            if let Err(error) = source.remember(&memory).await {
                tracing::debug!(%error, "the source's definitions were not stored");
            }
            drop(permit);
        });
    }

    /// See [`refill::SavedSchema::assume`].
    pub(crate) async fn assume_source(&self, cluster: ClusterId) {
        self.memory.assume(cluster).await;
    }

    /// Drops the tables that the database has as a mirror of the data cluster, and ends that mirror.
    async fn end_mirror(&self, cluster: ClusterId) -> Result<(), Fault> {
        let described = self.database.describe(&self.runtime).await;
        if described.map_err(unreachable)?.0 != Some(cluster) || self.is_source().await? {
            return Ok(());
        }
        let copies = super::copies(&self.directory);
        let file = CopyFile::owned(copy_path(&copies, self.runtime.random_u64()));
        let position = LogPosition::default();
        let schema = Arc::new(Schema::empty());
        CopyBuilder::create(file.path(), &position, &schema)
            .and_then(CopyWriter::finish)
            .map_err(unreachable)?;
        let empty = CopySource {
            index: position.applied,
            checksum: position.checksum,
            schema,
            file,
            term: None,
        };
        let mirror = self
            .database
            .open(cluster, copies, &self.runtime)
            .await?
            .replica;
        let ended = async {
            mirror.copy_in(empty, Arc::default()).await?;
            let values = SequenceValues::default();
            mirror.release(values, ReleaseMode::Final).await
        };
        let ended = ended.await;
        mirror.close().await;
        ended.map(drop)
    }

    /// Gives the database back if it is a source, of this data cluster or with `None` of any. Returns
    /// whether it was a source.
    pub(super) async fn release_source(
        &self,
        cluster: Option<ClusterId>,
        sequence_values: &SequenceValues,
    ) -> Result<bool, Fault> {
        let claim = self.source.claim().await;
        let claimed = claim.map_err(unreachable)?.map(|claim| claim.cluster);
        let Some(own) = claimed.or(self.memory.cluster().await) else {
            return Ok(false);
        };
        if cluster.is_some_and(|cluster| cluster != own) {
            return Err(Fault::Failed(
                "your database is the source of another pyql database".to_owned(),
            ));
        }
        self.close_replica().await;
        self.forget_identity(sequence_values).await?;
        self.memory.forget(&self.runtime).await;
        self.note_release();
        Ok(true)
    }

    /// Removes all that pyql has stored in a source, or the last of it in a replica that was released.
    pub(super) async fn forget_identity(
        &self,
        sequence_values: &SequenceValues,
    ) -> Result<(), Fault> {
        self.has_left.store(true, Ordering::Relaxed);
        self.source
            .release(sequence_values)
            .await
            .map_err(|setback| {
                tracing::error!(
                    reason = setback.reason(),
                    "the release is not complete; `pyql release --db URL` completes it"
                );
                Fault::Failed(setback.reason().to_owned())
            })
    }

    /// Opens a mirror of a data cluster for writing, and returns its position. Fails while another
    /// agent writes to the mirror.
    pub async fn position(&self, cluster: ClusterId) -> Result<ReplicaPosition, Fault> {
        self.replica(cluster).await?.replica.position().await
    }

    /// Like [`AgentReplica::release`], but a mirror loses its endpoint id, too. `values` has the
    /// positions of sequences in the log, and is empty without it.
    pub async fn release_without_trace(&self, values: &SequenceValues) -> Result<Losses, Error> {
        let failed = |fault: Fault| Error::unavailable(fault.to_string());
        let mut losses = Losses::default();
        if !self.is_source().await.map_err(failed)? {
            losses = self.release_at(values).await?;
        }
        self.forget_identity(values).await.map_err(failed)?;
        Ok(losses)
    }

    /// See [`shard_tables::end_join`].
    pub(crate) async fn end_join(&self, cluster: &str, has_joined: bool) {
        let ended = async {
            let mut connection = self.database.source().connect(&self.runtime).await?;
            shard_tables::end_join(&mut *connection, cluster, has_joined).await
        };
        if let Err(error) = ended.await {
            tracing::warn!(%error, "the join was not recorded in the database's table of shards");
        }
    }

    /// Removes the endpoint id after a refused join, unless the database may be a replica.
    pub(crate) async fn undo_identity(&self) -> Result<(), StorageError> {
        if self.source.claim().await?.is_some()
            || self.memory.cluster().await.is_some()
            || self.database.replica_schema(&self.runtime).await?.is_some()
        {
            return Ok(());
        }
        let mut connection = self.database.source().connect(&self.runtime).await?;
        let own = connection.syntax().shard;
        // Another agent has reserved the shard.
        if shard_tables::read(&mut *connection)
            .await?
            .iter()
            .any(|holding| holding.shard == own)
        {
            return Ok(());
        }
        self.has_left.store(true, Ordering::Relaxed);
        self.serves.store(false, Ordering::Relaxed);
        connection.forget_identity().await
    }

    /// Fails for an emptied source, and if data clusters share the database, since a mirror's own
    /// tables and locks exist only once.
    pub(super) async fn check_may_mirror(&self, cluster: ClusterId) -> Result<(), Fault> {
        if self.memory.cluster().await == Some(cluster) {
            return Err(Fault::Tampered(
                "the source has lost pyql's own tables: it was emptied, restored or released"
                    .to_owned(),
            ));
        }
        let mut connection = self
            .database
            .source()
            .connect(&self.runtime)
            .await
            .map_err(unreachable)?;
        let others = shard_tables::others(&mut *connection)
            .await
            .map_err(unreachable)?;
        if others.is_empty() && connection.syntax().shard == Shard::FIRST {
            return Ok(());
        }
        Err(Fault::Failed(
            "a database with table shards cannot be a mirror: remove it, and join with --tables"
                .to_owned(),
        ))
    }

    /// The names of the database's tables, apart from those of a mirror.
    pub(crate) async fn table_names(&self) -> Result<Vec<String>, Error> {
        let described = self.database.describe(&self.runtime).await;
        Ok(described
            .map_err(|error| Error::unavailable(error.to_string()))?
            .1)
    }

    /// Whether the database was given back without anything of pyql's.
    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed)
    }
}
