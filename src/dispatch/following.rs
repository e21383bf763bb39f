//! Reads on the replicas of this node while another one leads.
//!
//! The leader delivers to these replicas and grants them leases. As long as they have
//! one, they contain all acknowledged writes, so their node answers strong reads of its
//! clients itself.

use std::sync::Arc;

use pyql_catalog::Place;
use pyql_leader::cluster::DataCluster;
use pyql_leader::replica::lease::Leadership;
use pyql_types::id::ClusterId;

use super::{Dispatch, NodeParts};

impl Dispatch {
    /// Returns the services of a node that does not lead.
    pub fn following(parts: &NodeParts) -> Arc<Dispatch> {
        let never = Leadership::new(parts.runtime.clone());
        Dispatch::new(parts, parts.log.clone(), never)
    }

    /// Returns a data cluster if this node has a replica of it.
    pub fn followed(&self, id: ClusterId) -> Option<Arc<DataCluster>> {
        let catalog = self.catalog();
        let definition = catalog.cluster(id)?;
        let here = Place::Embedded(self.node);
        let mut own = { definition.replicas.values() }
            .filter(|replica| replica.place == here)
            .filter_map(|replica| self.host.replica(replica.id).map(|it| (replica.id, it)))
            .peekable();
        own.peek()?;
        let open = || self.data_cluster(definition, self.replicas(id));
        let cluster = self.clusters.entry(id).or_insert_with(open).clone();
        self.clusters
            .retain(|id, _| catalog.clusters.contains_key(id));
        for (id, replica) in own {
            if cluster.replicas.member(id).is_none() {
                cluster.replicas.follow(id, replica);
            }
        }
        Some(cluster)
    }
}
