//! Sets and shows the [limits](pyql_catalog::budget), and measures the storage that they bound.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_catalog::budget::Limit;
use pyql_leader::storage::StorageAllowance;
use pyql_log::command::Command;
use pyql_log::encoded_size;
use pyql_types::id::UserId;

use super::clusters::OpenClusters;
use super::group::GroupHandle;

/// The interval at which the data clusters with new writes are measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Applies the limits of each user to the data clusters that the user owns.
pub struct Budgets {
    group: Arc<GroupHandle>,
    clusters: Arc<OpenClusters>,
    /// Held during a measurement, so that an older one cannot replace the allowances of a newer.
    measuring: tokio::sync::Mutex<()>,
}

impl Budgets {
    pub(super) fn new(clusters: &Arc<OpenClusters>) -> Budgets {
        Budgets {
            group: clusters.group.clone(),
            clusters: clusters.clone(),
            measuring: tokio::sync::Mutex::default(),
        }
    }

    /// Measures the storage at intervals. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.measure_storage().await;
            self.group.runtime.sleep(MEASURE_EVERY).await;
        }
    }

    /// Sets a limit for one user, or as the default. `None` resets it.
    pub async fn set_limit(
        &self,
        limit: Limit,
        user: Option<UserId>,
        value: Option<u64>,
    ) -> Result<()> {
        self.group
            .agree(Command::SetLimit { limit, user, value })
            .await?;
        self.measure_storage().await;
        Ok(())
    }

    /// The value of a limit for the data clusters of an owner, and how much of it they use.
    pub fn usage(&self, limit: Limit, owner: UserId) -> (Option<u64>, u64) {
        let catalog = self.group.catalog();
        let used = catalog.counted(limit, owner).map(|cluster| match limit {
            Limit::Databases | Limit::DatabasesPerUser => 1,
            Limit::DefinitionBytes | Limit::DefinitionBytesPerUser => {
                encoded_size(&*cluster.schema)
            }
            Limit::StorageBytesPerUser => {
                let served = self.clusters.get(cluster.id);
                served.map_or(0, |it| it.sequencer.storage.measured().file_bytes)
            }
        });
        (self.group.log.limit(limit, owner), used.sum())
    }

    /// Tells each sequencer how much the data clusters of its owner have left.
    pub async fn measure_storage(&self) {
        let _alone = self.measuring.lock().await;
        let catalog = self.group.catalog();
        let mut by_owner = BTreeMap::<UserId, Vec<_>>::new();
        for definition in catalog.clusters.values() {
            if let Ok(cluster) = self.clusters.get(definition.id) {
                by_owner
                    .entry(definition.owner)
                    .or_default()
                    .push((definition, cluster));
            }
        }
        for (owner, clusters) in by_owner {
            let limit = self.group.log.limit(Limit::StorageBytesPerUser, owner);
            for (definition, cluster) in clusters.iter().filter(|_| limit.is_some()) {
                cluster.measure_storage(definition).await;
            }
            let storages = clusters.iter().map(|(_, it)| &it.sequencer.storage);
            let used = storages.clone().map(|storage| storage.used()).sum();
            let allowance = limit.map(|limit| StorageAllowance::new(limit, used));
            for storage in storages {
                storage.allow(allowance.clone());
            }
        }
    }
}
