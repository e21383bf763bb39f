//! Reads the counters of data clusters for the system relations.

use std::sync::Arc;

use crate::leader::cluster::DataCluster;
use crate::limits::Limits;
use crate::plan::monitor::Stored;
use crate::system::statistics::{Counted, DatabaseCounts, StatementCounts};
use crate::types::id::{ClusterId, TableId};

/// The counters as one session reads them.
pub(super) struct SessionCounters {
    pub(super) own: Arc<DataCluster>,
    pub(super) others: Vec<Arc<DataCluster>>,
    pub(super) limits: Arc<Limits>,
}

impl Counted for SessionCounters {
    fn database(&self, cluster: ClusterId) -> Option<DatabaseCounts> {
        let mut all = [&self.own].into_iter().chain(&self.others);
        let cluster = all.find(|it| it.id == cluster)?;
        let schema = cluster.definition().ok()?.schema.clone();
        Some(cluster.statistics.counts(|it| schema.table(it).is_some()))
    }

    fn statements(&self) -> Vec<StatementCounts> {
        self.own.statistics.statements.all()
    }

    fn rows(&self, table: TableId) -> Option<u64> {
        let measure = || {
            self.own
                .statistics
                .size(&self.own.replicas, Stored::Table(table))
        };
        Some(self.limits.run(measure).ok()??.rows)
    }
}
