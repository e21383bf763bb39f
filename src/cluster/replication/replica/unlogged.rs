//! Recovers a PostgreSQL source whose unlogged tables were emptied by a crash or a failover.
//!
//! The source cannot replay the log, since the outcomes of its entries depend on the lost rows. So it
//! is repaired from a copy, which may change only the unlogged tables and those that the log has written
//! meanwhile. If no replica has the rows, the log gets a TRUNCATE, and up to that entry the source
//! leaves out all writes to these tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result as ErrorResult;
use pyql_base::runtime::Scaled;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Replica, ReplicaState};
use pyql_endpoint::{Fault, ReplicaPosition};
use pyql_raft::command::{Batch, Command};
use pyql_types::id::{Index, TableId};
use pyql_types::write::{Transaction, Write};

use super::ReplicaStatus;
use super::deliver::Sender;
use super::repair::Repair;

pub(super) const LACKS_UNLOGGED: &str = "its server has emptied the unlogged tables";

/// How long a source waits for an absent replica that has the rows. Nobody is served meanwhile.
const RETURN_WAIT: Scaled = Scaled::from_secs(10);

/// The pause after a failed refill, which has read all rows.
const REFILL_RETRY: Duration = Duration::from_secs(10);

impl ReplicaStatus {
    pub(super) fn lacks_unlogged(&self) -> bool {
        let position = self.position.as_ref();
        position.is_some_and(|position| position.lacks_unlogged)
    }
}

impl Repair<'_> {
    /// Returns the position from which a source that lacks its unlogged rows catches up.
    pub(super) async fn refill(self, position: ReplicaPosition) -> Result<ReplicaPosition, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        let is_sound = |replica: &Replica| replica.is_sound() && !handle.status().is_suspect();
        let Some(replica) = replicas.replica(handle.id).filter(is_sound) else {
            let reason = format!("{LACKS_UNLOGGED}, and its other tables may differ too");
            return Err(Fault::Tampered(reason));
        };
        if self.sender.positions().may_replace_others(&replica) {
            let is_given_up = self.sender.give_up_unlogged(&position).await;
            let waits = || Fault::Unreachable(LACKS_UNLOGGED.to_owned());
            return is_given_up.then_some(position).ok_or_else(waits);
        }
        handle.update(|status| status.awaits_unlogged_since = None);
        match self.copy().await {
            // The source is as it was, so the failure casts no doubt on its rows.
            Err(fault) if !fault.is_absence() && !matches!(fault, Fault::Tampered(_)) => {
                replicas.warn(
                    handle,
                    "unlogged tables were not refilled",
                    &fault.to_string(),
                );
                replicas.runtime.sleep(REFILL_RETRY).await;
                Err(Fault::Unreachable(fault.to_string()))
            }
            copied => copied,
        }
    }

    /// The tables that a copy at `index` may change without its owner, in a source that lacks its
    /// unlogged rows.
    pub(super) async fn refilled_tables(
        self,
        index: Index,
        schema: &Schema,
    ) -> Result<BTreeSet<TableId>, Fault> {
        let Self {
            replicas, handle, ..
        } = self;
        let written = self.written_between(handle.applied(), index, schema).await;
        let written = written.map_err(|error| Fault::Failed(error.to_string()))?;
        let mut tables: BTreeSet<_> = if written.everything {
            schema.tables.keys().copied().collect()
        } else {
            written.tables.into_keys().collect()
        };
        add_cascades(schema, &mut tables);
        if let Some(replica) = replicas.replica(handle.id) {
            tables.extend(schema.unlogged_tables(replica.endpoint));
        }
        Ok(tables)
    }
}

/// Adds the tables that refer to these, which the log changes without naming them.
fn add_cascades(schema: &Schema, tables: &mut BTreeSet<TableId>) {
    let mut known = 0;
    while tables.len() > std::mem::replace(&mut known, tables.len()) {
        for table in schema.tables.values() {
            let mut keys = table.foreign_keys.iter();
            if keys.any(|key| tables.contains(&key.parent)) {
                tables.insert(table.id);
            }
        }
    }
}

impl Sender {
    /// Logs that the unlogged tables of a source are empty, as they would be without pyql. Returns
    /// `false` while another replica may still bring their rows. Writes must be refused meanwhile.
    pub(super) async fn give_up_unlogged(&self, position: &ReplicaPosition) -> bool {
        let Self { replicas, handle } = self;
        if handle.status().truncated_for == Some(position.incarnation) {
            return true;
        }
        let now = replicas.runtime.now();
        let since = handle.update(|status| *status.awaits_unlogged_since.get_or_insert(now));
        let may_bring_rows = |other: &Replica| {
            let is_back = other.state == ReplicaState::CatchingUp;
            other.id != handle.id
                && other.is_sound()
                && (is_back || now.since(since) < RETURN_WAIT.get())
        };
        let definition = replicas.definition();
        if definition.is_none_or(|definition| definition.replicas.values().any(may_bring_rows)) {
            return false;
        }
        match self.log_truncate().await {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => {
                replicas.warn(
                    handle,
                    "unlogged tables were not truncated",
                    error.message(),
                );
                return false;
            }
        }

        // The waiting writes precede the TRUNCATE, so their clients must not be told that they hold.
        replicas.acks.abandon();
        tracing::warn!(database = replicas.log.database(), replica = %handle.id, "{LACKS_UNLOGGED}, and no other replica has their rows, so they stay empty");
        handle.update(|status| {
            status.truncated_for = Some(position.incarnation);
            status.awaits_unlogged_since = None;
        });
        true
    }

    /// Returns `false` if the data cluster is not open.
    async fn log_truncate(&self) -> ErrorResult<bool> {
        let replicas = &self.replicas;
        let cluster = replicas.data_cluster.get().and_then(|weak| weak.upgrade());
        let (Some(cluster), Some(replica)) = (cluster, replicas.replica(self.handle.id)) else {
            return Ok(false);
        };
        let schema = cluster.definition()?.schema.clone();
        let tables = schema
            .unlogged_tables(replica.endpoint)
            .into_iter()
            .collect();
        let batch = Batch {
            cluster: replicas.cluster,
            schema: schema.version,
            transactions: vec![Transaction {
                id: cluster.ids.next(),
                writes: vec![Write::Truncate { tables }],
            }],
            sequence_values: Vec::new(),
            settled: None,
            idempotency_records: Vec::new(),
            chunks: None,
        };
        let logged = replicas
            .log
            .propose(Command::Batch(Arc::new(batch)))
            .await?;
        logged.answer.check().map(|()| true)
    }
}
