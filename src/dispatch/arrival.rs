//! The progress of a database that brings tables, for status displays.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::catalog::EngineKind;
use crate::runtime::Instant;
use crate::system::ReplicaView;
use crate::types::id::ClusterId;

pub struct Arrival {
    pub(super) cluster: ClusterId,
    pub(super) endpoint: uuid::Uuid,
    pub(super) engine: EngineKind,
    pub(super) address: String,
    pub(super) began: Instant,
    pub(super) rows: AtomicU64,
}

impl Arrival {
    /// Its row among the replicas of the data cluster with this name.
    pub(super) fn view(&self, cluster: &str, now: Instant) -> ReplicaView {
        let rows = self.rows.load(Ordering::Relaxed);
        let seconds = now.since(self.began).as_secs_f64();
        ReplicaView {
            cluster: cluster.to_owned(),
            endpoint: self.endpoint,
            engine: self.engine.name(),
            state: "new",
            phase: Some("bringing tables"),
            rows_done: Some(rows),
            rows_per_second: (seconds > 0.0).then(|| rows as f64 / seconds),
            address: self.address.clone(),
            ..ReplicaView::default()
        }
    }
}
