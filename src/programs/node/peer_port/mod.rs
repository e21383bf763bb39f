//! The front end for the other nodes of the group.
//!
//! Over one port, and with TLS for both ends, a node receives the calls of the
//! log and of the leader to its replicas, and what other nodes pass on to the
//! leader: requests of REST clients and sessions of PostgreSQL clients.

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pyql_base::error::Error;
use pyql_base::limits::{ClientId, watchdog};
use pyql_base::msgpack;
use pyql_base::runtime::{Scaled, Threads};
use pyql_http::admission::{Admission, HttpLimits};
use pyql_http::error::Failure;
use pyql_http::server::until_shutdown;
use pyql_listener::AcceptLimits;
use pyql_listener::waiting::{ConnectionLimiter, ConnectionSlot};
use pyql_manager::admission::NodeRecord;
use pyql_manager::indirect_route::IndirectRoutes;
use pyql_manager::{Groups, NodeManager};
use pyql_replication::successor::OutcomeRequest;
use pyql_rpc::multiplex::{Multiplexer, Side};
use pyql_rpc::{CallRefusal, IncomingCalls, Protocol, SECOND_CLUSTER_ADVICE, Service};
use pyql_types::id::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::second_cluster::expects_another_node;

/// The maximum number of connections in their TLS handshake, which anyone can open.
const HANDSHAKES_MAX: usize = 1024;

/// The maximum number of connections for the calls and the sessions of other nodes.
const CONNECTIONS_MAX: usize = 1024;

/// The timeout for the TLS handshake.
const HANDSHAKE_MAX: Scaled = Scaled::from_secs(5);

/// The timeout for running calls after the signal to stop.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// The services that this node offers to other nodes.
pub(crate) struct PeerServer {
    pub groups: Arc<Groups>,
    pub http: Arc<pyql_http::Front>,
    pub pg: Arc<pyql_pgwire::Server>,
    pub connections: PeerConnections,
    /// The threads for the requests and sessions of clients, and for the logs of data clusters.
    pub statements: Threads,
    pub indirect_routes: IndirectRoutes,
    /// Whether this node has founded its cluster at an address that another cluster may know.
    pub may_be_second_cluster: bool,
}

/// The limits on authenticated connections. They are separate, so that neither strangers nor relayed
/// REST requests can displace the connections of the log.
pub(crate) struct PeerConnections {
    of_nodes: Arc<ConnectionLimiter>,
    of_requests: Arc<ConnectionLimiter>,
    http: Arc<HttpLimits>,
}

impl PeerConnections {
    pub(crate) fn new(http: &Arc<HttpLimits>) -> PeerConnections {
        PeerConnections {
            of_nodes: ConnectionLimiter::new(CONNECTIONS_MAX),
            of_requests: ConnectionLimiter::new(http.connections),
            http: http.clone(),
        }
    }

    /// Exchanges the slot of a handshake for a slot of the negotiated protocol. `None` if the
    /// connection is evicted while it waits.
    async fn admit(
        &self,
        handshake: Arc<ConnectionSlot>,
        protocol: Option<&[u8]>,
        peer: SocketAddr,
    ) -> Option<Arc<ConnectionSlot>> {
        let limiter = if protocol == Some(Protocol::Http.name()) {
            &self.of_requests
        } else {
            watchdog::exempt();
            &self.of_nodes
        };
        let slot = tokio::select! {
            biased;
            slot = limiter.slot(peer.ip()) => slot,
            () = handshake.dropped() => return None,
        };
        watchdog::on_disconnect(slot.evictor());
        Some(slot)
    }
}

/// Serves the other nodes until this one stops.
pub(crate) async fn serve(listener: TcpListener, tls: TlsAcceptor, server: Arc<PeerServer>) {
    let limits = AcceptLimits {
        connections: HANDSHAKES_MAX,
        drain: DRAIN_MAX,
    };
    let shutdown = server.groups.parts().stopped.clone();
    pyql_listener::serve(listener, limits, shutdown, |stream, peer, slot| {
        server.clone().connection(tls.clone(), stream, peer, slot)
    })
    .await;
}

impl PeerServer {
    async fn connection(
        self: Arc<Self>,
        tls: TlsAcceptor,
        stream: TcpStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
    ) {
        let accepted = tokio::select! {
            biased;
            accepted = tokio::time::timeout(HANDSHAKE_MAX.get(), tls.accept(stream)) => accepted,
            () = slot.dropped() => return,
        };
        let stream = match accepted {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return self.note_failed_handshake(peer, &error),
            Err(_) => return,
        };
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| chain.first());
        let Some(peers) = self.groups.parts().peers.clone() else {
            return;
        };
        let Some(caller) = certificate.and_then(|certificate| peers.owner(certificate)) else {
            return;
        };
        peers.seen_at(caller, peer.ip().to_canonical());
        let protocol = stream.get_ref().1.alpn_protocol();
        let Some(slot) = self.connections.admit(slot, protocol, peer).await else {
            return;
        };
        if protocol == Some(Protocol::Calls.name()) {
            return self.calls(stream, caller, &slot).await;
        }
        let has_commits = protocol == Some(Protocol::Commits.name());
        if !has_commits && protocol != Some(Protocol::Sessions.name()) {
            return self.requests(stream, caller, peer, &slot).await;
        }
        let server = self.clone();
        let mut stream = Box::new(stream);
        let serving = async move {
            if let Err(error) = move_to_current_threads(stream.get_mut().0) {
                tracing::debug!(%peer, %error, "a connection stays on the threads for calls");
            }
            if has_commits {
                return server.calls(*stream, caller, &slot).await;
            }
            tokio::select! {
                biased;
                () = peers.removal(caller) => {}
                () = server.sessions(stream, peer, slot) => {}
            }
        };
        let _ = self.statements.spawn("commits or sessions", serving).await;
    }

    /// Raises the alert if the caller is of a cluster that was down or cut off when this one began.
    fn note_failed_handshake(&self, peer: SocketAddr, error: &std::io::Error) {
        tracing::debug!(%peer, %error, "a node was refused");
        let parts = self.groups.parts();
        let caller = peer.ip().to_canonical();
        if self.may_be_second_cluster
            && expects_another_node(error)
            && let Some(peers) = &parts.peers
            && peers.foreign_calls.note(caller, parts.runtime.now())
        {
            tracing::error!(
                %caller,
                "this node may have created a second cluster: a node expects a node of another \
                 cluster at this address. {SECOND_CLUSTER_ADVICE}"
            );
        }
    }

    /// Serves the sessions of a connection until all have ended.
    async fn sessions(
        &self,
        stream: Box<TlsStream<TcpStream>>,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
    ) {
        let shared = Multiplexer::default();
        let mut sessions = JoinSet::new();
        let _busy = slot.busy();
        let accept = |stream| {
            std::iter::from_fn(|| sessions.try_join_next()).for_each(pyql_listener::report);
            sessions.spawn(self.pg.clone().relayed(stream, peer));
        };
        let stopping = async {
            self.groups.parts().stopped.cancelled().await;
            shared.end_when_unused();
            std::future::pending().await
        };
        tokio::select! {
            () = shared.run(stream, Side::Accepts, accept) => {}
            () = stopping => {}
        }
        // A session that commits must not be cut off: its successor waits for its end.
        while let Some(ended) = sessions.join_next().await {
            pyql_listener::report(ended);
        }
    }

    /// Serves the requests of REST clients that a node passes on.
    async fn requests(
        self: Arc<Self>,
        stream: TlsStream<TcpStream>,
        caller: NodeId,
        peer: SocketAddr,
        slot: &Arc<ConnectionSlot>,
    ) {
        let shutdown = self.groups.parts().stopped.clone();
        let service = service_fn(|mut request: Request<Incoming>| {
            let server = self.clone();
            let admission =
                Admission::begin(&self.connections.http, slot, request.extensions_mut());
            async move {
                let answer = server.answer_request(request, caller).await;
                Ok::<_, !>(admission.finish(answer))
            }
        });
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        until_shutdown(connection, (peer, slot), &shutdown).await;
    }

    async fn answer_request(&self, request: Request<Incoming>, caller: NodeId) -> Response {
        if self.is_removed(caller) {
            let error = Error::unavailable(format!("node {caller} was removed from its cluster"));
            return Failure::read(&error).into_response();
        }
        let http = self.http.clone();
        let answering = async move { http.answer_node(request).await };
        let answering = ClientId::current().charge(answering);
        let answered = self.statements.spawn("relayed request", answering).await;
        answered.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    }

    /// Serves the calls of a node until this one stops. A running call may then finish.
    async fn calls(
        &self,
        stream: TlsStream<TcpStream>,
        caller: NodeId,
        slot: &Arc<ConnectionSlot>,
    ) {
        let mut incoming = IncomingCalls(stream);
        let mut is_checked = false;
        let stopped = &self.groups.parts().stopped;
        let mut ended = std::pin::pin!(stopped.run_until_cancelled(slot.dropped()));
        loop {
            let call = tokio::select! {
                biased;
                _ = &mut ended => return,
                call = incoming.next() => call,
            };
            let Ok((service, bytes)) = call else { return };
            let _busy = slot.busy();
            // A node with a new address can only be asked once it has told that address, and
            // `pyql recover` asks for a report without listening itself.
            if !is_checked && !matches!(service, Service::Roster | Service::Report) {
                let Some(peers) = &self.groups.parts().peers else {
                    return;
                };
                if !peers.is_removed(caller) && peers.check_release(caller).await.is_err() {
                    return;
                }
                is_checked = true;
            }
            let answering = self.answer_call(service, bytes, caller);
            if incoming.answer(answering).await.is_err() {
                return;
            }
        }
    }

    /// Answers a call of a node. A removed node only learns that it was removed.
    async fn answer_call(
        &self,
        service: Service,
        call: Vec<u8>,
        caller: NodeId,
    ) -> Result<Bytes, CallRefusal> {
        if self.is_removed(caller) {
            return Err(CallRefusal::Removed);
        }
        let parts = self.groups.parts();
        let bytes = call.as_slice();
        let answer = match service {
            Service::Log => parts.logs.receive(bytes).await,
            Service::Replica => parts.host.receive(bytes, &parts.metrics).await,
            Service::Catalog => parts.link.receive(caller, bytes).await,
            Service::Roster => self.register(bytes, caller).await,
            Service::Outcome => self.outcome(bytes).await,
            Service::Report => self.groups.node_services.answer_node(bytes).await,
            Service::Indirect => {
                let answer = self.indirect_routes.pass_on(parts, call).await?;
                return Ok(Bytes::from_owner(answer));
            }
            Service::Clones => self.groups.node_services.answer_clone_call(bytes),
            Service::Stable => self.wait_until_stable(bytes).await,
            Service::Reach => pyql_manager::proxies::answer_reach(parts, bytes).await,
            Service::Jobs => self.http.has_job(bytes),
        };
        answer.map(Bytes::from).ok_or(CallRefusal::Invalid)
    }

    fn is_removed(&self, node: NodeId) -> bool {
        let peers = self.groups.parts().peers.as_ref();
        peers.is_some_and(|peers| peers.is_removed(node))
    }

    /// Returns the manager of the nodes if this node leads.
    fn nodes(&self) -> Option<Arc<NodeManager>> {
        Some(
            self.groups
                .system
                .services()?
                .system_manager()
                .ok()?
                .nodes
                .clone(),
        )
    }

    /// Registers what has changed about a node, which only the node itself may
    /// tell. Returns the roster.
    async fn register(&self, bytes: &[u8], caller: NodeId) -> Option<Vec<u8>> {
        let record: NodeRecord = serde_json::from_slice(bytes).ok()?;
        let peers = self.groups.parts().peers.as_ref()?;
        let own = record
            .peer
            .as_ref()
            .filter(|peer| peers.owner(&peer.certificate) == Some(caller))?;
        peers.moved(caller, &own.address);
        if let Some(nodes) = self.nodes() {
            nodes.admit_from(Some(caller), &record).await.ok()?;
        }
        let mut roster = peers.roster();
        roster
            .nodes
            .retain(|node| !roster.removed.contains(&node.id));
        serde_json::to_vec(&roster).ok()
    }

    /// Answers a follower once the last writes of a data cluster are stable.
    async fn wait_until_stable(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let cluster = self.groups.parts().led(msgpack::decode(bytes).ok()?)?;
        cluster.replicas.confirm_evaluation().await.ok()?;
        Some(Vec::new())
    }

    /// Tells a former leader what has become of a transaction.
    async fn outcome(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let request: OutcomeRequest = msgpack::decode(bytes).ok()?;
        let cluster = self.groups.parts().led(request.cluster)?;
        let stored = cluster
            .replicas
            .outcomes()
            .outcome_of(request.index, request.transaction);
        msgpack::encode(&stored.await.ok()?).ok()
    }
}

/// Registers a socket with the runtime of the calling task. Otherwise each message would first
/// wake a thread of the runtime that accepted it.
fn move_to_current_threads(socket: &mut TcpStream) -> std::io::Result<()> {
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
