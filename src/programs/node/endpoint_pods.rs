//! Removes the replicas whose `pyql agent` was a pod that its StatefulSet has scaled away.
//!
//! The leader does this, so it does not matter how the pod ended, and agents need no access to the
//! Kubernetes API. A pod that is restarted, evicted or replaced is still wanted, and stays. The
//! database keeps its tables as a replica's, so the pod can return with its volume.

use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_catalog::{ClusterState, Replica, ReplicaLocation, ReplicaState};
use pyql_manager::GroupServices;
use serde_json::Value as Json;

use super::kubernetes::{split_pod_address, stateful_set, wanted_in};

/// The annotation of a StatefulSet whose pods leave their data cluster if they are scaled away.
/// Its value must be `true`.
pub const REMOVE_ON_SCALE_DOWN: &str = "pyql/remove-on-scale-down";

#[derive(Debug, PartialEq)]
struct EndpointPod<'a> {
    namespace: &'a str,
    set: &'a str,
    ordinal: u64,
}

/// Looks once at each replica that is not in sync. The last one in sync keeps that state even
/// without its pod, and so is never removed.
pub(super) async fn remove_surplus(services: &GroupServices) {
    let Some(cluster) = services.group.log.cluster() else {
        return;
    };
    for replica in cluster.replicas.values() {
        if replica.state != ReplicaState::InSync
            && let Err(error) = remove_if_surplus(services, &cluster, replica).await
        {
            tracing::warn!(%error, replica = %replica.id, "it is not known whether its pod returns");
        }
    }
}

async fn remove_if_surplus(
    services: &GroupServices,
    cluster: &ClusterState,
    replica: &Replica,
) -> Result<()> {
    let ReplicaLocation::Remote(agent) = &replica.location else {
        return Ok(());
    };
    let Some(pod) = EndpointPod::at(&agent.address) else {
        return Ok(());
    };
    // A pod that still runs may be wanted again before it ends, and joins only when it starts.
    let is_gone = async {
        let answer =
            pyql_manager::ask_agent(&services.group, cluster.id, agent.clone(), None).await;
        answer.is_err_and(|fault| fault.is_unreachable())
    };
    let runtime = services.runtime();
    // Waiting for the agent takes seconds, in which the StatefulSet may have grown.
    if pod.is_surplus(runtime).await? && is_gone.await && pod.is_surplus(runtime).await? {
        let joins = &services.manager()?.joins;
        joins.remove_keeping_tables(replica.id).await?;
        tracing::info!(
            cluster = %cluster.id,
            address = agent.address,
            "a replica was removed, since its pod was scaled away"
        );
    }
    Ok(())
}

impl EndpointPod<'_> {
    /// Parses `POD.SERVICE.NAMESPACE.svc:PORT`, which may also have the cluster's domain.
    fn at(address: &str) -> Option<EndpointPod<'_>> {
        let (host, _port) = address.rsplit_once(':')?;
        let (set, ordinal, domain) = split_pod_address(host)?;
        let mut labels = domain.split('.').skip(1);
        let namespace = labels.next()?;
        // Users choose the address, and these parts of it become a path in the API.
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        };
        let is_pod = labels.next() == Some("svc") && is_name(set) && is_name(namespace);
        is_pod.then_some(EndpointPod {
            namespace,
            set,
            ordinal,
        })
    }

    async fn is_surplus(&self, runtime: &Runtime) -> Result<bool> {
        let set = stateful_set(runtime, Some(self.namespace), self.set).await?;
        set.map_or(Ok(false), |set| self.is_surplus_in(&set))
    }

    fn is_surplus_in(&self, set: &Json) -> Result<bool> {
        Ok(
            set["metadata"]["annotations"][REMOVE_ON_SCALE_DOWN] == "true"
                && !wanted_in(set)?.contains(&self.ordinal),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const POD: EndpointPod = EndpointPod {
        namespace: "shop",
        set: "copies-a",
        ordinal: 2,
    };

    #[test]
    fn only_addresses_of_pods_are_looked_up() {
        for address in [
            "copies-a-2.copies-a.shop.svc:80",
            "copies-a-2.other.shop.svc.cluster.local:8081",
        ] {
            assert_eq!(EndpointPod::at(address), Some(POD));
        }
        for address in [
            "10.0.0.1:80",
            "db-2.shop.example.com:80",
            "copies.copies.shop.svc:80",
            "-2.copies.shop.svc:80",
            "a/b-2.copies.shop.svc:80",
            "copies-2.copies..svc:80",
        ] {
            assert_eq!(EndpointPod::at(address), None, "{address}");
        }
    }

    #[test]
    fn only_unwanted_pods_of_annotated_sets_are_surplus() {
        let is_surplus = |annotation: Json, spec: Json| {
            let metadata = json!({"annotations": {REMOVE_ON_SCALE_DOWN: annotation}});
            POD.is_surplus_in(&json!({"metadata": metadata, "spec": spec}))
                .ok()
        };
        for (replicas, expected) in [(0, true), (2, true), (3, false)] {
            let spec = json!({"replicas": replicas});
            assert_eq!(is_surplus(json!("true"), spec.clone()), Some(expected));
            assert_eq!(is_surplus(json!("false"), spec.clone()), Some(false));
            assert_eq!(is_surplus(Json::Null, spec), Some(false));
        }
        for (start, expected) in [(1, false), (2, false), (3, true)] {
            let shifted = json!({"replicas": 2, "ordinals": {"start": start}});
            assert_eq!(is_surplus(json!("true"), shifted), Some(expected));
        }
        assert_eq!(is_surplus(json!("true"), json!({})), None);
    }
}
