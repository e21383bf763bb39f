//! A node as a pod of a StatefulSet, all of whose pods have the same arguments.
//!
//! A pod without data asks the others to admit it. The first pod founds the group, but only if
//! each other pod that is wanted or has a volume says that it never was a member: silence proves
//! nothing. A pod whose ordinal is not among the wanted ones is removed, unless none is wanted.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures::future::join3;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory::keep;
use pyql_manager::Groups;
use pyql_manager::admission::Admission;
use pyql_raft::{Log, Logs};
use pyql_rpc::joining::plain_client;
use serde_json::{Value as Json, json};
use tokio::net::TcpListener;

use super::directory::stored;
use super::endpoint_pods;
use super::kubernetes::{claiming_pods, pod_ip, pod_zone, split_pod_address, wanted_pods};

/// The path at which a pod tells whether it has never been a member. The probe for liveness uses
/// it too.
const NODE: &str = "/pyql/node";

/// The file with the zone of the last start.
const ZONE_FILE: &str = "zone";

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// The timeout for a request to a pod that has not joined.
const REQUEST_MAX: Duration = Duration::from_secs(2);

/// The number of times that a stopping pod asks whether its StatefulSet still wants it.
const ATTEMPTS_MAX: usize = 3;

/// The time for which a pod goes on after SIGTERM because a majority needs it.
const NEEDED_MAX: Duration = Duration::from_secs(60);

/// The interval at which the leader asks whether missing pods are wanted.
const POLL_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Pod {
    set: String,
    ordinal: u64,
    /// The DNS domain that follows the pod's name in its REST address.
    domain: String,
    runtime: Runtime,
}

impl Pod {
    pub(super) fn new(host: Option<&str>, port: u16, runtime: &Runtime) -> Result<Pod> {
        let (set, ordinal, domain) = host.and_then(split_pod_address).ok_or_else(|| {
            let message = "--stateful-set needs --advertise with the pod's name in its Service";
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .hint("For example: pyql-cluster-0.pyql-cluster")
        })?;
        Ok(Pod {
            set: set.to_owned(),
            ordinal,
            domain: format!("{domain}:{port}"),
            runtime: runtime.clone(),
        })
    }

    /// The zone of this pod's machine. If the API does not tell it, it is that of the last start,
    /// so that no data cluster moves for that reason.
    pub(super) async fn zone(&self, data: &Path) -> Result<Option<String>> {
        let path = data.join(ZONE_FILE);
        let earlier = stored(&path, &self.runtime)?;
        let zone = pod_zone(&self.runtime, &format!("{}-{}", self.set, self.ordinal)).await;
        let zone = zone.unwrap_or_else(|error| {
            tracing::warn!(%error, "the zone of this pod is not known");
            earlier.clone()
        });
        if zone != earlier {
            keep(&self.runtime, &path, json!(zone).to_string().as_bytes())?;
        }
        Ok(zone)
    }

    /// Waits until another pod has admitted this one, or (`None`) until it may found the group.
    /// There is no timeout, since a new start would only wait again.
    pub(super) async fn enter<F: Future<Output = Result<Admission>>>(
        &self,
        listener: &TcpListener,
        is_blank: bool,
        ask: impl Fn(String) -> F,
    ) -> Result<Option<Admission>> {
        let client =
            plain_client(REQUEST_MAX).map_err(|error| Error::internal(error.to_string()))?;
        let entering = async {
            loop {
                match self.try_to_enter(&client, is_blank, &ask).await {
                    Ok(entered) => return entered,
                    Err(error) => tracing::warn!(%error, "this pod has not joined yet"),
                }
                self.runtime.sleep(PAUSE).await;
            }
        };
        tokio::select! {
            entered = entering => Ok(entered),
            never = self.answer_meanwhile(listener, is_blank) => match never {},
        }
    }

    async fn try_to_enter<F: Future<Output = Result<Admission>>>(
        &self,
        client: &reqwest::Client,
        is_blank: bool,
        ask: &impl Fn(String) -> F,
    ) -> Result<Option<Admission>> {
        let wanted = wanted_pods(&self.runtime, &self.set).await?;
        if !wanted.contains(&self.ordinal) {
            return Err(Error::unavailable("its StatefulSet does not want it"));
        }
        let is_first = self.ordinal == wanted.start;
        let mut others: BTreeSet<u64> = wanted.collect();
        others.extend(claiming_pods(&self.runtime, &self.set).await?);
        others.remove(&self.ordinal);
        let mut obstacles = Vec::new();
        for ordinal in others {
            let url = format!("http://{}-{ordinal}.{}", self.set, self.domain);
            let asking = client.get(format!("{url}{NODE}")).timeout(REQUEST_MAX);
            match async { asking.send().await?.json::<Json>().await }.await {
                Ok(told) if told["blank"] == true => {}
                Ok(_) => match ask(url).await {
                    Ok(admission) => return Ok(Some(admission)),
                    Err(error) => obstacles.push(error.message().to_owned()),
                },
                Err(_) => obstacles.push(format!("{url} does not answer, and may have data")),
            }
        }
        match obstacles.is_empty() {
            true if is_blank && is_first => Ok(None),
            true => Err(Error::unavailable("no other pod belongs to a cluster")),
            false => Err(Error::unavailable(obstacles.join("; "))),
        }
    }

    /// Answers probes and other pods, one at a time, while this pod waits to join.
    async fn answer_meanwhile(&self, listener: &TcpListener, is_blank: bool) -> ! {
        let answer = move |request: Request<hyper::body::Incoming>| {
            let body = json!({"uuid": "", "blank": is_blank, "message": "the node has not joined a cluster yet"});
            let (status, body) = match request.uri().path() {
                NODE => (StatusCode::OK, body.to_string()),
                "/metrics" => (
                    StatusCode::OK,
                    "pyql_ready 0\npyql_in_quorum 0\n".to_owned(),
                ),
                _ => (StatusCode::SERVICE_UNAVAILABLE, body.to_string()),
            };
            let answer = Response::builder().status(status);
            std::future::ready(answer.header("Content-Type", "text/plain").body(body))
        };
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                self.runtime.sleep(PAUSE).await;
                continue;
            };
            let served = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), service_fn(answer));
            let _ = self.runtime.timeout(REQUEST_MAX, served).await;
        }
    }

    /// Waits while the other voters of some group would be no majority without this pod, which is to be replaced.
    /// Kubernetes begins an upgrade even if a pod with a lower ordinal is down.
    pub(super) async fn wait_for_others(&self, logs: &Logs) {
        let deadline = self.runtime.now() + NEEDED_MAX;
        let needs_it = |log: &Log| {
            log.voters().contains(&log.node())
                && log.voters().len() > 2
                && !log.is_dispensable()
                && log.connectivity().borrow().check().is_ok()
        };
        while logs
            .all()
            .iter()
            .chain([&logs.system])
            .any(|log| needs_it(log))
            && self.runtime.now() < deadline
            && wanted_pods(&self.runtime, &self.set)
                .await
                .is_ok_and(|wanted| wanted.contains(&self.ordinal))
        {
            tracing::warn!("this pod does not stop yet: the others would be no majority");
            self.runtime.sleep(PAUSE).await;
        }
    }

    /// Whether this pod stops because its StatefulSet shrinks. In doubt it stays a member.
    pub(super) async fn is_surplus(&self) -> bool {
        for _ in 0..ATTEMPTS_MAX {
            match wanted_pods(&self.runtime, &self.set).await {
                Ok(wanted) => return is_surplus(self.ordinal, &wanted),
                Err(error) => tracing::warn!(%error, "it is not known whether this pod returns"),
            }
            self.runtime.sleep(PAUSE).await;
        }
        false
    }

    /// Looks for missing pods. While this one leads, it also removes the surplus nodes that could
    /// not leave by themselves, and the replicas of surplus agents. Never returns.
    pub(super) async fn watch_others(&self, groups: &Groups) {
        let nodes = async {
            loop {
                self.runtime.sleep(POLL_PERIOD).await;
                if let Err(error) = self.remove_surplus(groups).await {
                    tracing::warn!(%error, "surplus pods are not removed");
                }
            }
        };
        let agents = async {
            loop {
                self.runtime.sleep(POLL_PERIOD).await;
                for services in groups.node_services.all_leading() {
                    endpoint_pods::remove_surplus(&services).await;
                }
            }
        };
        join3(nodes, agents, self.locate_missing(groups)).await;
    }

    /// Asks the API where the missing pods are, since DNS lags when all have new addresses. Never
    /// returns.
    async fn locate_missing(&self, groups: &Groups) {
        let parts = groups.parts();
        let Some(peers) = &parts.peers else { return };
        loop {
            self.runtime.sleep(PAUSE).await;
            for node in peers.roster().nodes {
                if parts.logs.node.neighbours.is_missing(node.id)
                    && !peers.is_removed(node.id)
                    && let Some((set, ordinal, _)) = split_pod_address(&node.peer.address)
                    && set == self.set
                    && let Ok(Some(address)) =
                        pod_ip(&self.runtime, &format!("{set}-{ordinal}")).await
                {
                    peers.seen_at(node.id, address);
                }
            }
        }
    }

    async fn remove_surplus(&self, groups: &Groups) -> Result<()> {
        let missing = groups.parts().logs.node.neighbours.missing();
        if missing.is_empty() {
            return Ok(());
        }
        let Some(services) = groups.system.services() else {
            return Ok(());
        };
        let wanted = wanted_pods(&self.runtime, &self.set).await?;
        let catalog = services.catalog();
        for node in catalog.nodes.values() {
            if let Some((set, ordinal, domain)) = split_pod_address(&node.address)
                && set == self.set
                && domain == self.domain
                && missing.contains_key(&node.id)
                && is_surplus(ordinal, &wanted)
            {
                services.system_manager()?.nodes.dismiss(node.id).await?;
            }
        }
        Ok(())
    }
}

/// A StatefulSet without pods is only paused, and its nodes stay members.
fn is_surplus(ordinal: u64, wanted: &Range<u64>) -> bool {
    !wanted.is_empty() && !wanted.contains(&ordinal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::wanted_in;

    #[test]
    fn surplus_pods_are_counted_from_the_first_ordinal() {
        let surplus = |spec: Json| {
            let wanted = wanted_in(&json!({"spec": spec})).unwrap();
            let ordinals = (0..7).filter(|ordinal| is_surplus(*ordinal, &wanted));
            ordinals.collect::<Vec<_>>()
        };
        assert_eq!(surplus(json!({"replicas": 3})), [3, 4, 5, 6]);
        assert_eq!(
            surplus(json!({"replicas": 3, "ordinals": {"start": 2}})),
            [0, 1, 5, 6]
        );
        assert!(surplus(json!({"replicas": 0, "ordinals": {"start": 2}})).is_empty());
    }
}
