//! Opens connections to other nodes.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::future::select_ok;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_types::id::NodeId;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::OwnedMutexGuard;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::identity::PeerIdentity;
use super::routes::{Route, Routes};
use super::trust::{self, KnownNodes, OneServer, TlsVerifier};

/// The maximum time that a handshake waits for an earlier one with the same node.
const TURN_MAX: Scaled = Scaled::from_millis(300);

/// The time after which an attempt without an answer lets the next one begin. TCP would only try
/// again after a second, which would delay the end of a partition.
const SILENT_TURN_MAX: Scaled = Scaled::from_millis(50);

/// The pause after an unexpected node has answered at an address.
const STRANGER_PAUSE: Duration = Duration::from_millis(500);

/// Serializes the handshakes with each node. The log calls many times per second whether or not it
/// gets answers, and a handshake for each call would keep a busy node from ever answering.
type HandshakeLocks = DashMap<(NodeId, Route), Arc<tokio::sync::Mutex<()>>>;

/// The delay before a node's second address is tried beside the first (RFC 8305, section 5).
const HEAD_START: Scaled = Scaled::from_millis(200);

/// The time limit for a connection, and that for its TLS handshake.
const CONNECT_MAX: Scaled = Scaled::from_secs(2);

/// The time after which an unused connection is not used again.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(60);

/// The protocols that a connection between nodes can carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The [calls](super::calls) of nodes.
    Calls,
    /// The requests of REST clients.
    Http,
    /// The sessions of PostgreSQL clients: see [`super::multiplex`].
    Sessions,
}

impl Protocol {
    /// The ALPN identifier of the protocol.
    pub fn name(self) -> &'static [u8] {
        match self {
            Protocol::Calls => b"pyql-node-calls/1",
            Protocol::Http => b"http/1.1",
            Protocol::Sessions => b"pyql-sessions/1",
        }
    }
}

/// Opens connections to the nodes whose addresses and certificates are known.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) identity: PeerIdentity,
    pub(super) known: Arc<KnownNodes>,
    pub(super) routes: Arc<Routes>,
    /// `None` if handshakes may overlap.
    pub(super) turns: Option<Arc<HandshakeLocks>>,
}

impl Connector {
    pub(super) async fn connect(
        &self,
        node: NodeId,
        protocol: Protocol,
    ) -> io::Result<TlsStream<TcpStream>> {
        let Connector {
            identity,
            known,
            routes,
            ..
        } = self;
        let peer = known.read().get(&node).map(|known| known.peer.clone());
        let peer = peer.ok_or_else(|| io::Error::other(format!("node {node} is not known")))?;
        let configured = ClientConfig::builder_with_provider(trust::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map(|builder| {
                let server = TlsVerifier::new(OneServer(peer.certificate), None);
                let trusting = builder.dangerous().with_custom_certificate_verifier(server);
                trusting.with_client_auth_cert(vec![identity.chain()], identity.key())
            });
        let mut config = configured.and_then(|it| it).map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.name().to_vec()];
        let tls = &TlsConnector::from(Arc::new(config));
        let attempts = routes.of(node, &peer.address).into_iter().enumerate();
        let attempts = attempts.map(|(position, (route, address))| {
            Box::pin(async move {
                if position > 0 {
                    Runtime::current().sleep(HEAD_START.get()).await;
                }
                let stream = self.connect_at((node, route), &address, tls).await?;
                routes.note_success(node, route);
                Ok(stream)
            })
        });
        select_ok(attempts).await.map(|(stream, _)| stream)
    }

    async fn connect_at(
        &self,
        way: (NodeId, Route),
        address: &str,
        tls: &TlsConnector,
    ) -> io::Result<TlsStream<TcpStream>> {
        let runtime = Runtime::current();
        // The turn comes first. A socket for each waiting call would fill the queue of a busy
        // listener, behind which no handshake ends in time, so that the calls go on waiting.
        let mut turn = self.take_turn(way).await?;
        let mut opening = pin!(runtime.timeout(CONNECT_MAX.get(), TcpStream::connect(address)));
        let stream = match runtime.timeout(SILENT_TURN_MAX.get(), &mut opening).await {
            Ok(opened) => opened.map_err(late)??,
            Err(_) => {
                drop(turn);
                let stream = opening.await.map_err(late)??;
                turn = self.take_turn(way).await?;
                stream
            }
        };
        // Messages are written as a whole, so waiting for more data would only
        // delay them.
        stream.set_nodelay(true)?;
        let shaking = tls.connect(trust::server_name()?, stream);
        let shaken = runtime
            .timeout(CONNECT_MAX.get(), shaking)
            .await
            .map_err(late)?;
        if turn.is_some()
            && shaken
                .as_ref()
                .is_err_and(|it| it.kind() == io::ErrorKind::InvalidData)
        {
            runtime.sleep(STRANGER_PAUSE).await;
        }
        shaken
    }

    /// Waits for the earlier handshakes with a node. `None` if handshakes may overlap.
    async fn take_turn(&self, way: (NodeId, Route)) -> io::Result<Option<OwnedMutexGuard<()>>> {
        let Some(turns) = &self.turns else {
            return Ok(None);
        };
        let turn = turns.entry(way).or_default().clone().lock_owned();
        let taken = Runtime::current().timeout(TURN_MAX.get(), turn).await;
        taken.map(Some).map_err(late)
    }
}

fn late<E>(_elapsed: E) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the connection took too long")
}
