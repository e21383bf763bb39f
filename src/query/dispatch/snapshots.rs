//! Opens the snapshots that several queries share.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{FollowerSnapshot, Read, ReadError, ReadLevel};
use pyql_parser::command::Isolation;
use pyql_replication::cluster::DataCluster;
use pyql_replication::replica::ReplicaHandle;
use pyql_replication::replica_choice::ChosenReplica;
use pyql_replication::transaction::{HeldSnapshot, OpenTransaction};
use pyql_transaction::error::{StatementError, cancelled};
use pyql_types::id::{SchemaVersion, UserId};
use tokio_util::sync::CancellationToken;

use super::read::{ClusterReadRequest, ReplicaSearch, UNKNOWN, level_on, snapshot_gone};
use super::route::{Attempt, Routing};

/// The terms of a snapshot that is to be opened.
#[derive(Clone, Copy)]
pub(crate) struct WantedSnapshot<'a> {
    cluster: &'a DataCluster,
    user: Option<UserId>,
    level: ReadLevel,
    schema: SchemaVersion,
    /// The only query that will read it, if that is known.
    query: Option<&'a ClusterReadRequest>,
}

impl<'a> WantedSnapshot<'a> {
    pub(crate) fn new(
        transaction: &'a OpenTransaction,
        level: ReadLevel,
        schema: SchemaVersion,
    ) -> WantedSnapshot<'a> {
        let node = &transaction.cluster.log.node;
        let account = |user| node.with_catalog(|catalog| catalog.account_of(user));
        WantedSnapshot {
            cluster: &transaction.cluster,
            user: transaction.user().map(account),
            level,
            schema,
            query: None,
        }
    }

    /// A snapshot for several runs of one query.
    pub(crate) fn of_query(
        transaction: &'a OpenTransaction,
        query: &'a ClusterReadRequest,
    ) -> WantedSnapshot<'a> {
        WantedSnapshot {
            query: Some(query),
            ..WantedSnapshot::new(transaction, query.level, query.schema)
        }
    }

    /// Opens it on the chosen replica, or else on the least busy one that can do so.
    pub(crate) async fn hold(
        mut self,
        chosen: Option<ChosenReplica>,
        cancel: &CancellationToken,
    ) -> Result<HeldSnapshot, StatementError> {
        let cluster = self.cluster;
        self.level = level_on(cluster, chosen, self.level).await?;
        let mut search = ReplicaSearch::of(cluster, self.schema);
        let routing = Routing {
            cluster,
            chosen,
            movable: None,
            parameters: &[],
            is_guarded: false,
            is_drawn: true,
        };
        loop {
            // Nobody knows yet which tables the snapshot is for, and its reads cannot move later.
            let mut attempts = routing.route()?.attempts;
            let locks = cluster.replicas.foreign_locks();
            attempts.sort_by_cached_key(|own| locks.read_lock(&own.handle, |_| true).is_some());
            for Attempt { handle, .. } in attempts {
                match self.open(&handle).await {
                    Ok(held) => return Ok(held),
                    Err(error) => search.record_failure(&handle, error)?,
                }
            }
            if cancel.is_cancelled() {
                return Err(cancelled().into());
            }
            search
                .wait_for_next_round("no replica may open a snapshot now")
                .await?;
            self.level = search.without_lease(self.level).await.unwrap_or(self.level);
        }
    }

    async fn open(self, handle: &Arc<ReplicaHandle>) -> Result<HeldSnapshot, ReadError> {
        let incarnation = handle.incarnation().ok_or(UNKNOWN)?;
        let endpoint = &handle.endpoint;
        let opened = if let Some(query) = self.query {
            let read = Read {
                level: self.level,
                ..query.for_replica(self.cluster, incarnation, false)?
            };
            endpoint.open_snapshot_for(read, self.user)
        } else {
            endpoint.open_snapshot(self.level, incarnation, self.schema, self.user)
        };
        let (id, index) = opened.await?;
        Ok(HeldSnapshot {
            handle: handle.clone(),
            id,
            index,
            incarnation,
            is_of_statement: true,
        })
    }
}

/// Returns the snapshot that all statements of a transaction read. The first statement
/// opens it with the schema that it was planned against. Returns `None` under READ
/// COMMITTED.
pub(crate) async fn snapshot_of(
    transaction: &mut OpenTransaction,
    planned: &Arc<Schema>,
    cancel: &CancellationToken,
) -> Result<Option<HeldSnapshot>, StatementError> {
    if !transaction.isolation().keeps_snapshot() {
        return Ok(None);
    }
    if transaction.snapshot_index().is_none() {
        let cluster = &transaction.cluster;
        // The watch starts first, so that it records every key that changes after the snapshot.
        let watch = cluster.locks.watch_from(cluster.replicas.stable());
        let schema = transaction.stored_schema(planned).clone();
        let wanted = WantedSnapshot::new(transaction, ReadLevel::Strong, schema.version);
        let held = wanted.hold(transaction.chosen_replica(), cancel).await?;
        transaction.keep_snapshot(held, schema, Some(watch));
    }
    Ok(transaction.snapshot())
}

/// Continues a read-only transaction on the snapshot that a follower has opened for it. Fails with
/// 40001 if that is gone.
pub async fn adopt_snapshot(
    transaction: &mut OpenTransaction,
    offered: FollowerSnapshot,
) -> Result<()> {
    let replicas = transaction.cluster.replicas.clone();
    let definition = transaction.cluster.definition()?;
    let wanted = WantedSnapshot::new(transaction, ReadLevel::Any, offered.schema);
    // If nothing was applied since, a replica here has the same rows, which need not be fetched.
    if definition.schema.version == offered.schema
        && let Some(own) = replicas.readers().least_busy(&definition)
        && let Ok(held) = wanted.open(&own).await
    {
        if held.index == offered.index {
            transaction.keep_snapshot(held, definition.schema.clone(), None);
            return Ok(());
        }
        // The replica here has other rows than the client has seen, so the follower's must serve.
        own.endpoint.close_snapshot(held.id).await;
    }
    let removed = || snapshot_gone(ReadError::CannotServe("it was removed"));
    let handle = replicas.handle(offered.replica).ok_or_else(removed)?;
    let adopted = handle.endpoint.adopt_snapshot(offered).await;
    let (id, schema) = adopted.map_err(snapshot_gone)?;
    let held = HeldSnapshot {
        handle,
        id,
        index: offered.index,
        incarnation: offered.incarnation,
        is_of_statement: false,
    };
    transaction.keep_snapshot(held, schema, None);
    Ok(())
}

/// Exports the snapshot of a transaction, or under READ COMMITTED a new snapshot.
pub async fn export_snapshot(
    transaction: &mut OpenTransaction,
    schema: &Arc<Schema>,
    name: String,
    cancel: &CancellationToken,
) -> Result<(), StatementError> {
    if snapshot_of(transaction, schema, cancel).await?.is_some() {
        return Ok(transaction.export_snapshot(name, None)?);
    }
    let mut other =
        OpenTransaction::new(transaction.cluster.clone(), Isolation::RepeatableRead, true);
    if let Some(user) = transaction.user() {
        other.run_as(user);
    }
    other.read_from(transaction.chosen_replica());
    let stored = transaction.stored_schema(schema).clone();
    snapshot_of(&mut other, &stored, cancel).await?;
    Ok(transaction.export_snapshot(name, Some(&other))?)
}

/// Runs SET TRANSACTION SNAPSHOT.
pub async fn import_snapshot(transaction: &mut OpenTransaction, name: &str) -> Result<()> {
    transaction.import_snapshot(name)?;
    let Some(((offered, _closer), shared)) =
        transaction.offer_snapshot().zip(transaction.snapshot())
    else {
        return Ok(());
    };
    let endpoint = shared.handle.endpoint.clone();
    // If nothing was applied since, a snapshot of its own lets the transaction read in parallel.
    let wanted = WantedSnapshot::new(transaction, ReadLevel::Any, offered.schema);
    if let Ok(own) = wanted.open(&shared.handle).await {
        if own.index == shared.index {
            transaction.replace_snapshot(own);
            return Ok(());
        }
        endpoint.close_snapshot(own.id).await;
    }
    // With an id of its own, a query waits for those of other transactions instead of making them
    // buffer their rows.
    if let Some(id) = endpoint.share_snapshot(shared.id) {
        transaction.replace_snapshot(HeldSnapshot { id, ..shared });
    }
    Ok(())
}
