//! Sets and shows the [limits](pyql_catalog::budget), and measures the storage that they bound.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_catalog::budget::Limit;
use pyql_catalog::group::FORMAT_BUDGETS;
use pyql_catalog::{Catalog, Cluster, Place};
use pyql_expression::monitor::Stored;
use pyql_leader::cluster::DataCluster;
use pyql_leader::storage::{Allowance, Measurement};
use pyql_log::command::Command;
use pyql_log::encoded_size;
use pyql_types::id::UserId;

use super::Dispatch;

/// The interval at which the data clusters with new writes are measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

impl Dispatch {
    /// Sets a limit for one user, or as the default. `None` resets it.
    pub async fn set_limit(
        &self,
        limit: Limit,
        user: Option<UserId>,
        value: Option<u64>,
    ) -> Result<()> {
        self.catalog().expect_format(FORMAT_BUDGETS, "limits")?;
        self.agree(Command::SetLimit { limit, user, value }).await?;
        self.measure_storage().await;
        Ok(())
    }

    /// The value of a limit for the data clusters of an owner, and how much of it they use.
    pub(super) fn usage(&self, limit: Limit, owner: UserId) -> (Option<u64>, u64) {
        let catalog = self.catalog();
        let used = catalog.counted(limit, owner).map(|cluster| match limit {
            Limit::Databases | Limit::DatabasesPerUser => 1,
            Limit::DefinitionBytes | Limit::DefinitionBytesPerUser => {
                encoded_size(&*cluster.schema)
            }
            Limit::StorageBytesPerUser => {
                let served = self.cluster(cluster.id);
                served.map_or(0, |it| it.sequencer.storage.measured().file_bytes)
            }
        });
        (self.limit(&catalog, limit, owner), used.sum())
    }

    fn limit(&self, catalog: &Catalog, limit: Limit, owner: UserId) -> Option<u64> {
        catalog.limit(limit, owner, self.log.disk_bytes().map(|[_, total]| total))
    }

    pub(super) fn start_measuring(self: &Arc<Self>) {
        self.repeat("measure storage", MEASURE_EVERY, |dispatch| async move {
            dispatch.measure_storage().await;
        });
    }

    /// Tells each sequencer how much the data clusters of its owner have left.
    pub async fn measure_storage(&self) {
        let catalog = self.catalog();
        let mut by_owner = BTreeMap::<UserId, Vec<_>>::new();
        for definition in catalog.clusters.values() {
            if let Ok(cluster) = self.cluster(definition.id) {
                by_owner
                    .entry(definition.owner)
                    .or_default()
                    .push((definition, cluster));
            }
        }
        for (owner, clusters) in by_owner {
            let limit = self.limit(&catalog, Limit::StorageBytesPerUser, owner);
            for (definition, cluster) in clusters.iter().filter(|_| limit.is_some()) {
                self.measure(definition, cluster).await;
            }
            let storages = clusters.iter().map(|(_, it)| &it.sequencer.storage);
            let used = storages.clone().map(|storage| storage.used()).sum();
            let allowance = limit.map(|limit| Allowance::new(limit, used));
            for storage in storages {
                storage.allow(allowance.clone());
            }
        }
    }

    /// Measures a data cluster if it has changed. If that fails, the estimates go on counting.
    async fn measure(&self, definition: &Cluster, cluster: &Arc<DataCluster>) {
        let storage = &cluster.sequencer.storage;
        let mut measured = storage.measured();
        let is_unwritten = definition.last_write <= definition.created_at;
        storage.await_measurement(if is_unwritten {
            measured.at
        } else {
            definition.last_write
        });
        if !is_unwritten && definition.last_write > measured.at {
            let at = cluster.replicas.stable();
            let own = cluster.clone();
            let sizes = move || {
                let all = [Stored::Database(own.id.oid()), Stored::FreePages];
                all.map(|stored| own.statistics.size(&own.replicas, stored))
            };
            let here = Place::Embedded(self.node);
            let mut replicas = definition.replicas.values();
            let is_stored_here = replicas.any(|replica| replica.place == here);
            match self.runtime.blocking(sizes).await {
                [Ok(Some(file)), Ok(Some(free))] => {
                    measured = Measurement {
                        at,
                        file_bytes: file.bytes,
                        free_bytes: free.bytes,
                    };
                }
                // The leader keeps no replica, so the rows take none of its disk.
                [Ok(None), _] if !is_stored_here => measured.at = at,
                // The replica here is out of sync or cannot be read.
                _ => {}
            }
        }
        storage.record(measured);
    }
}
