//! Brings the positions of sequences to the external replicas, so that a release hands out no
//! number again; see `pyql_engine::sequences`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pyql_catalog::{ClusterState, SequenceValues};
use pyql_parser::command::Isolation;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::cluster::DataCluster;
use crate::replica::Replicas;
use crate::transaction::OpenTransaction;

/// How long a caller waits for an entry that has only sequences. Any later entry carries them too.
const LOG_MAX: Duration = Duration::from_secs(1);

impl DataCluster {
    /// Logs the sequences that have moved without a commit, if the data cluster has an external
    /// replica. A failure is ignored.
    pub async fn log_moved_sequences(self: &Arc<Self>) {
        let has_external = self.replicas.definition().is_some_and(|definition| {
            let mut replicas = definition.replicas.values();
            replicas.any(|replica| replica.location.is_remote())
        });
        if !has_external || !self.allocator.has_moved() {
            return;
        }
        let mut transaction = OpenTransaction::new(self.clone(), Isolation::ReadCommitted, false);
        transaction.log_sequences_at_commit();
        let (done, logged) = oneshot::channel();
        self.tasks.spawn("log sequences", async move {
            let never = CancellationToken::new();
            let _ = done.send(transaction.commit(&never).await.is_ok());
        });
        let _ = self.runtime.timeout(LOG_MAX, logged).await;
    }
}

impl Replicas {
    fn data_cluster(&self) -> Option<Arc<DataCluster>> {
        self.data_cluster.get().and_then(Weak::upgrade)
    }

    /// Logs the positions of all sequences, which the copy that a replica has just got lacks.
    pub(crate) async fn log_all_sequences(&self) {
        let has_any = self.definition().is_some_and(|definition| {
            let mut sequences = definition.schema.sequences.values();
            sequences.any(|sequence| !sequence.hidden)
        });
        if has_any && let Some(cluster) = self.data_cluster() {
            cluster.allocator.mark_all_moved();
            cluster.log_moved_sequences().await;
        }
    }

    /// The latest positions of the sequences. `last` may be older, if the data cluster was dropped.
    pub(crate) fn final_sequences(&self, last: Option<&ClusterState>) -> SequenceValues {
        let Some(last) = last else {
            return SequenceValues::default();
        };
        let mut values = last.sequence_values.clone();
        if let Some(cluster) = self.data_cluster() {
            let ids = last.schema.sequences.keys();
            values.extend(ids.filter_map(|id| Some((*id, cluster.allocator.get(*id)?))));
        }
        values
    }
}
