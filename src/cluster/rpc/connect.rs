//! Opens connections to other nodes.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::PeerAddress;
use pyql_types::id::NodeId;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::identity::PeerIdentity;
use super::release::ReleaseCheck;
use super::routes::{Route, Routes};
use super::trust::{self, KnownNodes, OneServer, TlsVerifier};
use super::turns::TurnRequest;

/// The time after which an attempt without an answer lets the next one begin. TCP would only try
/// again after a second, which would delay the end of a partition.
const SILENT_TURN_MAX: Scaled = Scaled::from_millis(50);

/// The delay before a node's second address is tried beside the first (RFC 8305, section 5).
const HEAD_START: Scaled = Scaled::from_millis(200);

/// The timeout for a connection, and that for its TLS handshake.
const CONNECT_MAX: Scaled = Scaled::from_secs(2);

/// The time after which an unused connection is not used again.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(60);

/// The protocols that a connection between nodes can carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The [calls](super::calls) of nodes.
    Calls,
    /// The calls for which commits wait: see [`Peers::call_for_commit`](super::Peers::call_for_commit).
    Commits,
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
            Protocol::Commits => b"pyql-node-commits/1",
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
    pub(super) release_check: Arc<ReleaseCheck>,
}

impl Connector {
    /// Opens a connection. Without `turns`, it does not wait for other handshakes.
    pub(super) async fn connect(
        &self,
        node: NodeId,
        protocol: Protocol,
        turns: Option<&TurnRequest<'_>>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let Connector { known, routes, .. } = self;
        let peer = known.read().get(&node).map(|known| known.peer.clone());
        let peer = peer.ok_or_else(|| io::Error::other(format!("node {node} is not known")))?;
        // Reading the key takes time, which calls without a turn should not spend.
        let tls = &|| self.tls(&peer, protocol);
        let attempts = routes.of(node, &peer.address).into_iter().enumerate();
        let attempts = attempts.map(|(position, (route, address))| {
            Box::pin(async move {
                if position > 0 {
                    Runtime::current().sleep(HEAD_START.get()).await;
                }
                let stream = connect_at((node, route), &address, tls, turns).await?;
                routes.note_success(node, route);
                Ok(stream)
            })
        });
        select_ok(attempts).await.map(|(stream, _)| stream)
    }

    fn tls(&self, peer: &PeerAddress, protocol: Protocol) -> io::Result<TlsConnector> {
        let identity = &self.identity;
        let configured = ClientConfig::builder_with_provider(trust::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map(|builder| {
                let server = TlsVerifier::new(OneServer(peer.certificate.clone()), None);
                let trusting = builder.dangerous().with_custom_certificate_verifier(server);
                trusting.with_client_auth_cert(vec![identity.chain()], identity.key())
            });
        let mut config = configured
            .and_then(|builder| builder)
            .map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.name().to_vec()];
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

async fn connect_at(
    way: (NodeId, Route),
    address: &str,
    tls: &(impl Fn() -> io::Result<TlsConnector> + Sync),
    turns: Option<&TurnRequest<'_>>,
) -> io::Result<TlsStream<TcpStream>> {
    let runtime = Runtime::current();
    let take_turn = || async move {
        match turns {
            Some(turns) => turns.take(way).await.map(Some).ok_or_else(late),
            None => Ok(None),
        }
    };
    // The turn comes first. A socket for each waiting call would fill the queue of a busy
    // listener, behind which no handshake ends in time, so that the calls go on waiting.
    let mut turn = take_turn().await?;
    let mut opening = pin!(runtime.timeout(CONNECT_MAX.get(), TcpStream::connect(address)));
    let stream = match runtime.timeout(SILENT_TURN_MAX.get(), &mut opening).await {
        Ok(opened) => opened.map_err(|_| late())??,
        Err(_) => {
            drop(turn);
            let stream = opening.await.map_err(|_| late())??;
            turn = take_turn().await?;
            stream
        }
    };
    // Messages are written as a whole, so waiting for more data would only
    // delay them.
    stream.set_nodelay(true)?;
    let shaking = tls()?.connect(trust::server_name()?, stream);
    let shaken = runtime
        .timeout(CONNECT_MAX.get(), shaking)
        .await
        .map_err(|_| late())?;
    if let Some(pause) = turns.and_then(TurnRequest::stranger_pause)
        && shaken
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
    {
        runtime.sleep(pause).await;
    }
    drop(turn);
    shaken
}

fn late() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the connection took too long")
}
