//! Connects with or without TLS, as `sslmode` says.
//!
//! The driver accepts a layer below itself only as TLS. So it is told to begin a handshake at once,
//! and [`Connector`] negotiates with the server and returns a [`PipelineStream`] in either case.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use futures::future::BoxFuture;
use postgres_protocol::message::frontend;
use pyql_base::tls::tls_error;
use pyql_db_server::tls::{ClientTls, Encryption};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::config::{Host, SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{Client, Config, Connection, Error, Socket};
use tokio_rustls::TlsConnector;

use crate::pipeline::{PipelineStream, Pipelining};

/// The name of the protocol in a handshake, which `sslnegotiation=direct` needs.
const PROTOCOL: &[u8] = b"postgresql";

/// The connector is for requests to cancel a query, which need the same TLS mode.
type Connected = (Client, Connection<Socket, PipelineStream>, Connector);

type HandshakeError = Box<dyn std::error::Error + Send + Sync>;

/// Opens a connection. With `allow` and `prefer`, a second attempt uses the opposite TLS mode if
/// the server has refused the first.
pub(super) async fn connect(mut config: Config, tls: &ClientTls) -> Result<Connected, Error> {
    if config.get_hosts().is_empty() {
        // The driver begins no handshake without a host.
        for address in config.get_hostaddrs().to_vec() {
            config.host(address.to_string());
        }
    }
    let connector = Connector::new(tls);
    config.ssl_mode(match tls.encryption {
        Encryption::Disabled | Encryption::Allowed => SslMode::Disable,
        Encryption::Preferred => SslMode::Prefer,
        Encryption::Required => SslMode::Require,
    });
    let first = match connector.clone().open(config.clone()).await {
        Ok(connected) => return Ok(connected),
        Err(error) => error,
    };
    let has_begun = connector.has_begun.load(Ordering::Relaxed);
    config.ssl_mode(match tls.encryption {
        Encryption::Allowed if is_not_admitted(&first) => SslMode::Prefer,
        Encryption::Preferred
            if has_begun && (is_not_admitted(&first) || first.code().is_none()) =>
        {
            SslMode::Disable
        }
        _ => return Err(first),
    });
    match connector.open(config).await {
        Err(second) if is_not_admitted(&second) => Err(first),
        connected => connected,
    }
}

/// Whether `pg_hba.conf` does not admit this kind of connection.
fn is_not_admitted(error: &Error) -> bool {
    error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

/// Whether a connection has failed because this end does not accept the server, as for its
/// certificate or its lack of TLS. Waiting does not fix that.
pub(super) fn is_mismatch(error: &Error) -> bool {
    let is_of_network = |cause: &(dyn std::error::Error + 'static)| {
        cause.is::<io::Error>() && tls_error(cause).is_none()
    };
    error.code().is_none() && error.source().is_some_and(|cause| !is_of_network(cause))
}

#[derive(Clone)]
pub(super) struct Connector {
    tls: ClientTls,
    host: String,
    /// Whether the server has agreed to a handshake.
    has_begun: Arc<AtomicBool>,
    /// The mode to negotiate; `None` if that is left to the driver.
    mode: Option<SslMode>,
    pub(super) pipelining: Pipelining,
}

impl Connector {
    fn new(tls: &ClientTls) -> Connector {
        Connector {
            tls: tls.clone(),
            host: String::new(),
            has_begun: Arc::default(),
            mode: None,
            pipelining: Pipelining::default(),
        }
    }

    async fn open(mut self, mut config: Config) -> Result<Connected, Error> {
        // The driver begins no handshake on a Unix socket.
        let is_tcp = config
            .get_hosts()
            .iter()
            .all(|host| matches!(host, Host::Tcp(_)));
        if is_tcp && config.get_ssl_negotiation() == SslNegotiation::Postgres {
            self.mode = Some(config.get_ssl_mode());
            config.ssl_mode(SslMode::Require);
            config.ssl_negotiation(SslNegotiation::Direct);
        }
        let (client, connection) = config.connect(self.clone()).await?;
        Ok((client, connection, self))
    }

    /// Returns whether a handshake follows. Reads only one byte, since more would not be encrypted.
    async fn negotiate(&self, socket: &mut Socket) -> Result<bool, HandshakeError> {
        let mode = match self.mode {
            None => return Ok(true),
            Some(SslMode::Disable) => return Ok(false),
            Some(mode) => mode,
        };
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        match socket.read_u8().await? {
            b'S' => Ok(true),
            _ if mode == SslMode::Prefer => Ok(false),
            _ => Err("server does not support TLS".into()),
        }
    }

    async fn handshake(self, mut socket: Socket) -> Result<PipelineStream, HandshakeError> {
        if !self.negotiate(&mut socket).await? {
            return Ok(PipelineStream::new(Box::new(socket), None, self.pipelining));
        }
        self.has_begun.store(true, Ordering::Relaxed);
        let mut config = self.tls.client().map_err(io::Error::other)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        let host = ServerName::try_from(self.host).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::new(config))
            .connect(host, socket)
            .await?;
        let certificates = stream.get_ref().1.peer_certificates();
        let hash =
            certificates.and_then(|chain| pyql_base::tls::channel_binding_hash(chain.first()?));
        Ok(PipelineStream::new(Box::new(stream), hash, self.pipelining))
    }
}

impl MakeTlsConnect<Socket> for Connector {
    type Stream = PipelineStream;
    type TlsConnect = Connector;
    type Error = io::Error;

    fn make_tls_connect(&mut self, host: &str) -> io::Result<Connector> {
        Ok(Connector {
            host: host.to_owned(),
            ..self.clone()
        })
    }
}

impl TlsConnect<Socket> for Connector {
    type Stream = PipelineStream;
    type Error = HandshakeError;
    type Future = BoxFuture<'static, Result<PipelineStream, HandshakeError>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(self.handshake(socket))
    }
}
