//! The membership of a node in its group: its id, and where the other nodes are.
//!
//! The first node founds the group. Any other asks a member to admit it, and
//! keeps the answer in its data directory. From then on the catalog tells where
//! the nodes are; the file only serves a start at which no leader is known yet.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::NodeLimits;
use pyql_base::runtime::Runtime;
use pyql_base::tls::client::Roots;
use pyql_catalog::group::{Format, Version};
use pyql_catalog::{Node, SYSTEM_CLUSTER};
use pyql_endpoint::directory::keep;
use pyql_manager::admission::{Admission, NodeRecord};
use pyql_raft::{Call, Transport, no_transport};
use pyql_rpc::joining::JoinCredentials;
use pyql_rpc::{Peers, Service, joining};
use pyql_types::id::NodeId;
use tokio::net::TcpListener;

use super::config::{Bootstrap, GroupConfig, NodeConfig, refused_certificate};
use super::directory::may_have_old_nodes;
use super::group_file::{FORMER, GroupFile, SHORTENED, forget_certificate};
use super::pod::Pod;
use super::second_cluster;

/// The file with the node's name, for operators and other programs.
const NAME_FILE: &str = "node";

/// The id of the node that founds a group.
const FOUNDER: NodeId = NodeId(1);

/// The time for a member to admit this node. The members may start at the same
/// time as this one.
const JOIN_MAX: Duration = Duration::from_secs(120);

/// The timeout for one request to join.
const REQUEST_MAX: Duration = Duration::from_secs(10);

/// The membership of this node.
pub(super) struct GroupMembership {
    pub(super) node: NodeId,
    /// Whether this node has founded the group.
    pub(super) founds: bool,
    /// See [`second_cluster::is_possible`].
    pub(super) may_be_second_cluster: bool,
    pub(super) group: Option<uuid::Uuid>,
    pub(super) record: NodeRecord,
    pub(super) peers: Option<Arc<Peers>>,
    pub(super) pod: Option<Pod>,
    pub(super) data: PathBuf,
    /// The name that was written to the data directory.
    stored_name: Mutex<Option<String>>,
}

impl GroupMembership {
    /// Reads the membership from the data directory, or founds or joins a group.
    pub(super) async fn find(
        config: &NodeConfig,
        runtime: &Runtime,
        (listener, http): (&TcpListener, SocketAddr),
        peer: Option<(&TcpListener, SocketAddr)>,
    ) -> Result<GroupMembership> {
        let mut membership = GroupMembership {
            node: FOUNDER,
            founds: true,
            may_be_second_cluster: false,
            group: None,
            record: own_record(config, runtime, http),
            peers: None,
            pod: None,
            data: config.data.clone(),
            stored_name: Mutex::default(),
        };
        let Some((group, (peer_listener, peer))) = config.group.as_ref().zip(peer) else {
            return Ok(membership);
        };
        if let Bootstrap::Pod { .. } = group.joining {
            let pod = Pod::new(group.advertise.as_deref(), http.port(), runtime)?;
            if config.zone.is_none() {
                membership.record.zone = pod.zone(&config.data).await?;
            }
            membership.pod = Some(pod);
        }
        let mut group_file = usable(runtime, &config.data, &group.joining)?;
        let is_new = group_file.is_none() && !runtime.disk().exists(&config.data.join("log"));
        if is_new {
            forget_certificate(runtime, &config.data)?;
        }
        let peers = Peers::open(&config.data, runtime).map_err(refused_certificate)?;
        membership.record.address = advertised(group, http)?;
        let here = peers.own(advertised(group, peer)?);
        membership.record.peer = Some(here);
        if is_new && second_cluster::is_possible(group) {
            second_cluster::check(peer_listener, &peers, runtime).await?;
        }
        // The catalog decides this once it is read.
        peers.set_release_check(!is_new && may_have_old_nodes(&config.data, runtime)?);
        if is_new
            && let Some(Admission {
                id,
                group,
                nodes,
                format,
            }) = membership.enter(group, listener, runtime).await?
        {
            peers.set_release_check(format < Format::OLDEST);
            group_file
                .insert(GroupFile {
                    id,
                    group,
                    nodes,
                    removed: [].into(),
                })
                .write(runtime, &config.data)?;
        }
        if let Some(group_file) = group_file {
            membership.node = group_file.id;
            membership.founds = group_file.id == FOUNDER;
            membership.group = Some(group_file.group);
            peers.learn(&group_file.nodes);
            peers.refuse(group_file.removed);
        }
        membership.may_be_second_cluster = membership.founds && second_cluster::is_possible(group);
        membership.peers = Some(peers);
        Ok(membership)
    }

    /// Joins a group. Returns `None` if this node is to found one.
    async fn enter(
        &self,
        group: &GroupConfig,
        listener: &TcpListener,
        runtime: &Runtime,
    ) -> Result<Option<Admission>> {
        let roots = group.roots.as_ref();
        match (&group.joining, &self.pod) {
            (Bootstrap::Found, _) => Ok(None),
            (Bootstrap::Join { url, login }, _) => {
                join(url, roots, login, &self.record, JOIN_MAX, runtime)
                    .await
                    .map(Some)
            }
            (Bootstrap::Pod { login: None }, _) => {
                let message = "a pod without data needs the password of the admin, or a join token";
                let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
                Err(error.hint("Run k8s/init_config/create_admin_secret.sh."))
            }
            (Bootstrap::Pod { login: Some(login) }, Some(pod)) => {
                let is_blank = !runtime.disk().exists(&self.data.join(FORMER));
                let ask = |url: String| async move {
                    join(&url, roots, login, &self.record, Duration::ZERO, runtime).await
                };
                pod.enter(listener, is_blank, ask).await
            }
            _ => {
                let message = format!("there is no node in {}", self.data.display());
                let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
                Err(error.hint("Create a cluster with --init, or join one with --join URL."))
            }
        }
    }

    /// Writes the name by which the log knows this node to the data directory, unless it
    /// is there.
    pub(super) fn keep_name(&self, runtime: &Runtime, own: &Node) -> Result<()> {
        let mut stored = self.stored_name.lock();
        if stored.as_ref() != Some(&own.name) {
            let path = self.data.join(NAME_FILE);
            keep(runtime, &path, own.name.as_bytes())?;
            *stored = Some(own.name.clone());
        }
        Ok(())
    }

    /// Returns the error for a log that did not open. If it has lost entries, a member of a group
    /// records that permanently, since the replicas that show it might be moved away.
    pub(super) fn refuse_log(&self, runtime: &Runtime, error: Error) -> Error {
        let is_other = |peers: &Peers, id| id != self.node && !peers.is_removed(id);
        let has_others = self.peers.as_ref().is_some_and(|peers| {
            peers
                .roster()
                .nodes
                .iter()
                .any(|node| is_other(peers, node.id))
        });
        if error.state() != SqlState::DATA_CORRUPTED || !has_others {
            return error;
        }
        if let Err(error) = keep(runtime, &self.data.join(SHORTENED), b"") {
            return error;
        }
        let message = format!(
            "node {} has lost the end of its log, and must not vote again",
            self.node
        );
        Error::new(error.state(), message).hint("Start it with --join URL: it joins as a new node.")
    }

    /// Returns the transport for calls to a service, which has connections of its own.
    pub(super) fn transport(&self, service: Service) -> Transport {
        let Some(peers) = &self.peers else {
            return no_transport();
        };
        let peers = Arc::new(peers.with_own_connections());
        Arc::new(move |call: Call| {
            let peers = peers.clone();
            Box::pin(async move {
                if call.is_for_commit {
                    peers.call_for_commit(call.target, service, call.body).await
                } else {
                    peers.call(call.target, service, call.body).await
                }
            })
        })
    }
}

/// Describes this node as one that works alone.
fn own_record(config: &NodeConfig, runtime: &Runtime, http: SocketAddr) -> NodeRecord {
    NodeRecord {
        name: runtime.random_uuid().to_string(),
        address: http.to_string(),
        peer: None,
        replicas: config.replicas,
        memory: NodeLimits::new(config.memory_bytes, &config.data).process_bytes as u64,
        version: Version::current(),
        zone: config.zone.clone(),
        labels: config.labels.clone(),
        timeout_scale: config.timeout_scale,
    }
}

/// Reads the membership. If it has ended and the node may join afresh, moves its data away.
fn usable(runtime: &Runtime, data: &Path, joining: &Bootstrap) -> Result<Option<GroupFile>> {
    let Some(group_file) = GroupFile::read(runtime, data)? else {
        return Ok(None);
    };
    let Some(obstacle) = group_file.obstacle(runtime, data) else {
        return Ok(Some(group_file));
    };
    let hint = match joining {
        Bootstrap::Pod { .. } => None,
        // A supervisor that starts it again must not undo the removal.
        _ if group_file.is_removed() => {
            Some("It can join as a new node, with an empty data directory.")
        }
        Bootstrap::Join { .. } => None,
        _ => Some(
            "If the cluster has other nodes, start this node with --join URL: it joins as a new node.",
        ),
    };
    if let Some(hint) = hint {
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, obstacle).hint(hint));
    }
    tracing::warn!("{obstacle}: it joins as a new node, and its files are moved to {FORMER}");
    group_file.set_aside(runtime, data).map(|()| None)
}

/// Returns the host and port at which others reach a listener.
pub(super) fn advertised(group: &GroupConfig, address: SocketAddr) -> Result<String> {
    match &group.advertise {
        Some(host) if host.parse::<Ipv6Addr>().is_ok() => {
            Ok(format!("[{host}]:{}", address.port()))
        }
        Some(host)
            if host
                .rsplit(']')
                .next()
                .is_some_and(|rest| rest.contains([':', '/'])) =>
        {
            let message = format!("--advertise takes only a host, not {host}");
            let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
            Err(error.hint("The ports are those of --http and --peer."))
        }
        Some(host) => Ok(format!("{host}:{}", address.port())),
        None if address.ip().is_unspecified() => {
            let message = format!("other nodes cannot connect to {address}");
            let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
            Err(error.hint("Name the host at which they reach this node with --advertise."))
        }
        None => Ok(address.to_string()),
    }
}

/// Asks a member of a group to admit this node.
async fn join(
    url: &str,
    roots: Option<&Roots>,
    login: &JoinCredentials,
    record: &NodeRecord,
    attempts_max: Duration,
    runtime: &Runtime,
) -> Result<Admission> {
    let request = joining::Request {
        url,
        roots,
        cluster: SYSTEM_CLUSTER,
        login,
        body: record,
        answer_max: REQUEST_MAX,
        attempts_max,
    };
    let answer = joining::ask(&request, runtime).await?;
    serde_json::from_slice(&answer)
        .map_err(|error| Error::unavailable(format!("{url} does not admit this node: {error}")))
}
