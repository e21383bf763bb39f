//! Connections between the nodes of a cluster.
//!
//! Nodes talk over TLS 1.3. Each has a self-signed certificate, which the
//! others know from the catalog, or from the answer to their request to join.
//! Both ends of a connection accept only these certificates. A connection
//! carries the calls of nodes, the requests of REST clients or the sessions of PostgreSQL clients,
//! as agreed in the handshake (ALPN).
//!
//! It never looks into what the connections carry.

mod calls;
mod client;
mod connect;
mod foreign;
mod identity;
pub mod joining;
pub mod keys;
pub mod multiplex;
mod pool;
mod release;
mod roster;
mod routes;
mod sessions;
mod trust;
mod turns;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_base::tls::TlsError;
use pyql_catalog::{KnownNode, PeerAddress};
use pyql_types::id::NodeId;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

pub use calls::{CallRefusal, FRAME_BYTES_MAX, IncomingCalls, Service, says_removed};
pub use client::{Answer, Body, body};
use client::{Client, client};
use connect::Connector;
pub use connect::Protocol;
pub use foreign::{ForeignCalls, SECOND_CLUSTER_ADVICE};
pub use identity::CERTIFICATE_FILE;
use identity::PeerIdentity;
use pool::ConnectionPool;
pub use roster::Roster;
pub use sessions::SessionStream;
use sessions::Sessions;
use trust::TlsVerifier;
use turns::HandshakeLimit;

/// The other nodes of the cluster, and this node's identity towards them.
pub struct Peers {
    /// Tells whether nodes of another cluster keep calling this address.
    pub foreign_calls: Arc<ForeignCalls>,
    connector: Connector,
    removed: watch::Sender<BTreeSet<NodeId>>,
    calls: ConnectionPool,
    commits: ConnectionPool,
    client: Client,
    sessions: Sessions,
}

impl Peers {
    /// Reads this node's certificate and key from the data directory. At the first
    /// start they are generated.
    pub fn open(data: &Path, runtime: &Runtime) -> Result<Arc<Peers>, TlsError> {
        let connector = Connector {
            identity: PeerIdentity::open(data, runtime)?,
            known: Arc::default(),
            routes: Arc::default(),
            release_check: Arc::default(),
        };
        let calls = ConnectionPool::new(
            connector.clone(),
            HandshakeLimit::BURSTS,
            TaskSet::new(runtime),
        );
        Ok(Arc::new(Peers {
            commits: calls.for_commits(),
            calls,
            client: client(connector.clone()),
            sessions: Sessions::new(connector.clone(), runtime),
            connector,
            removed: watch::Sender::default(),
            foreign_calls: Arc::default(),
        }))
    }

    /// The address and certificate by which other nodes reach this one.
    pub fn own(&self, address: String) -> PeerAddress {
        PeerAddress {
            address,
            certificate: self.connector.identity.certificate.to_vec(),
        }
    }

    /// Adds or updates known nodes. The catalog of a node that has just started may be older than
    /// what it knew before.
    pub fn learn(&self, nodes: &[KnownNode]) {
        for node in nodes {
            let known = self
                .connector
                .known
                .read()
                .get(&node.id)
                .map(|known| known.since);
            if known.is_none_or(|since| since < node.since) {
                self.connector.known.write().insert(node.id, node.clone());
            }
        }
    }

    /// The TLS configuration for connections from other nodes.
    pub fn acceptor(&self) -> Result<TlsAcceptor, TlsError> {
        let mut config = ServerConfig::builder_with_provider(trust::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(TlsVerifier::new(self.connector.known.clone(), None))
            .with_single_cert(
                vec![self.connector.identity.chain()],
                self.connector.identity.key(),
            )?;
        // The first that the caller offers is chosen.
        let protocols = [
            Protocol::Commits,
            Protocol::Calls,
            Protocol::Http,
            Protocol::Sessions,
        ];
        config.alpn_protocols = protocols
            .iter()
            .map(|protocol| protocol.name().to_vec())
            .collect();
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Opens a stream for the session of a PostgreSQL client.
    pub fn connect(&self, node: NodeId) -> BoxFuture<'_, io::Result<SessionStream>> {
        Box::pin(async move { self.sessions.open(node).await })
    }

    /// Sends the bytes of a call to a node and returns those of its answer. There
    /// is no timeout: the caller knows how long the work may take. After an error of the kind
    /// `NotConnected` the call has had no effect. See also [`says_removed`].
    pub fn call(
        &self,
        node: NodeId,
        service: Service,
        bytes: Vec<u8>,
    ) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let answer = calls::call(&self.calls, node, service, bytes).await;
            // No poll tries these connections, so the next commit would be the first to notice.
            answer.inspect_err(|_| self.commits.distrust(node))
        })
    }

    /// Like [`Peers::call`], for the entries of a data cluster and their deliveries. Its log runs on
    /// the threads for statements, so both nodes keep these connections there. That saves several
    /// changes of thread, but such a call says nothing about whether a busy node is alive.
    pub fn call_for_commit(
        &self,
        node: NodeId,
        service: Service,
        bytes: Vec<u8>,
    ) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(calls::call(&self.commits, node, service, bytes))
    }

    /// Returns a handle for the same nodes with its own connections for calls. These belong to the
    /// threads that open them, and are opened one at a time.
    pub fn with_own_connections(&self) -> Peers {
        Peers {
            connector: self.connector.clone(),
            removed: self.removed.clone(),
            foreign_calls: self.foreign_calls.clone(),
            sessions: self.sessions.clone(),
            client: self.client.clone(),
            commits: self.commits.clone(),
            calls: self.calls.separate(HandshakeLimit::PERIODIC),
        }
    }

    /// Passes an HTTP request on to a node. After an error of the kind `NotConnected` it was not
    /// sent.
    pub async fn forward(&self, node: NodeId, request: hyper::Request<Body>) -> io::Result<Answer> {
        client::forward(&self.client, node, request).await
    }
}

#[cfg(test)]
mod tests;
