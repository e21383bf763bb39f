//! Opens connections to other nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_types::id::NodeId;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::identity::PeerIdentity;
use super::trust::{self, KnownNodes, OneServer, TlsVerifier};

/// The maximum time that a handshake waits for an earlier one with the same node.
const TURN_MAX: Scaled = Scaled::from_millis(300);

/// The pause after an unexpected node has answered at an address.
const STRANGER_PAUSE: Duration = Duration::from_millis(500);

/// Serializes the handshakes with each node. The log calls many times per second whether or not it
/// gets answers, and a handshake for each call would keep a busy node from ever answering.
pub(super) type HandshakeLocks = DashMap<NodeId, Arc<tokio::sync::Mutex<()>>>;

/// The time limit for a connection, and that for its TLS handshake.
const CONNECT_MAX: Scaled = Scaled::from_secs(2);

/// The protocols that a connection between nodes can carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Calls of nodes, and requests of REST clients.
    Http,
    /// The sessions of PostgreSQL clients: see [`super::multiplex`].
    Sessions,
}

impl Protocol {
    /// The ALPN identifier of the protocol.
    pub fn name(self) -> &'static [u8] {
        match self {
            Protocol::Http => b"http/1.1",
            Protocol::Sessions => b"pyql-sessions/1",
        }
    }
}

/// Opens a connection to a node whose address and certificate are known.
pub(super) async fn connect(
    identity: &PeerIdentity,
    known: &KnownNodes,
    node: NodeId,
    protocol: Protocol,
    turns: Option<&HandshakeLocks>,
) -> io::Result<TlsStream<TcpStream>> {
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
    let runtime = Runtime::current();
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection took too long");
    let stream = runtime
        .timeout(CONNECT_MAX.get(), TcpStream::connect(&peer.address))
        .await
        .map_err(late)??;
    // Messages are written as a whole, so waiting for more data would only
    // delay them.
    stream.set_nodelay(true)?;
    let turn = match turns.map(|it| it.entry(node).or_default().clone()) {
        Some(turn) => Some(
            runtime
                .timeout(TURN_MAX.get(), turn.lock_owned())
                .await
                .map_err(late)?,
        ),
        None => None,
    };
    let shaking = TlsConnector::from(Arc::new(config)).connect(trust::server_name()?, stream);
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
