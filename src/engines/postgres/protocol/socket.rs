//! Opens the socket to one address of a host.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use pyql_base::platform;
use pyql_db_server::tls::Encryption;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream, lookup_host};

use super::wire::Socket;
use super::{ClientError, Result, tls};
use crate::address::{Address, Host, KeepAlive, Negotiation};

/// Where a server listens.
#[derive(Clone)]
pub(super) enum Endpoint {
    /// With the name that its certificate must have.
    Tcp(SocketAddr, String),
    Unix(String),
}

/// A socket on which the login can begin.
pub(super) struct Opened {
    pub(super) socket: Box<dyn Socket>,
    /// `Required` with TLS, and `Disabled` without.
    pub(super) encryption: Encryption,
    /// The hash of the server's certificate, as in RFC 5929, section 4.1.
    pub(super) certificate_hash: Option<Vec<u8>>,
    pub(super) has_sent_certificate: bool,
}

impl Opened {
    fn plain(socket: impl Socket + 'static) -> Opened {
        Opened {
            socket: Box::new(socket),
            encryption: Encryption::Disabled,
            certificate_hash: None,
            has_sent_certificate: false,
        }
    }
}

/// Names a session for the protocol's request to cancel its statement.
#[derive(Clone)]
pub(crate) struct CancelKey {
    pub(super) endpoint: Endpoint,
    pub(super) encryption: Encryption,
    pub(super) process: i32,
    pub(super) secret: i32,
}

impl CancelKey {
    /// Sends the request to the server that has the session, which does not answer it.
    pub(crate) async fn cancel(&self, address: &Address) -> Result<()> {
        let mut socket = open(address, &self.endpoint, self.encryption).await?.socket;
        let mut request = BytesMut::new();
        frontend::cancel_request(self.process, self.secret, &mut request);
        socket.write_all(&request).await.map_err(unreached)?;
        socket.flush().await.map_err(unreached)?;
        // The server may have closed its end already.
        let _ = socket.shutdown().await;
        Ok(())
    }
}

pub(super) async fn endpoints(host: &Host) -> Result<Vec<Endpoint>> {
    let port = host.port;
    if host.is_socket() {
        let path = match host.name.strip_prefix('@') {
            Some(abstract_name) => format!("\0{abstract_name}/.s.PGSQL.{port}"),
            None => format!("{}/.s.PGSQL.{port}", host.name),
        };
        return Ok(vec![Endpoint::Unix(path)]);
    }
    let tcp = |found| Endpoint::Tcp(found, host.name.clone());
    if let Some(ip) = host.ip {
        return Ok(vec![tcp(SocketAddr::new(ip, port))]);
    }
    let found = lookup_host((host.name.as_str(), port)).await;
    Ok(found.map_err(unreached)?.map(tcp).collect())
}

/// Connects, and negotiates TLS. A server has no TLS on a Unix socket.
pub(super) async fn open(
    address: &Address,
    endpoint: &Endpoint,
    encryption: Encryption,
) -> Result<Opened> {
    let security = &address.security;
    let (mut socket, name) = match endpoint {
        Endpoint::Tcp(at, name) => (TcpStream::connect(at).await.map_err(unreached)?, name),
        Endpoint::Unix(path) => {
            let socket = UnixStream::connect(path).await.map_err(unreached)?;
            check_peer(&socket, security.peer.as_deref())?;
            return Ok(Opened::plain(socket));
        }
    };
    socket.set_nodelay(true).map_err(unreached)?;
    if let Some(keep_alive) = address.keep_alive {
        set_keep_alive(&socket, keep_alive).map_err(unreached)?;
    }
    if matches!(encryption, Encryption::Disabled | Encryption::Allowed) {
        return Ok(Opened::plain(socket));
    }
    if security.negotiation == Negotiation::Postgres {
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await.map_err(unreached)?;
        // Only one byte is read, since more would not be encrypted.
        match socket.read_u8().await.map_err(unreached)? {
            b'S' => {}
            b'N' if encryption == Encryption::Preferred => return Ok(Opened::plain(socket)),
            b'N' => return Err(ClientError::Tls("the server does not support TLS".into())),
            _ => return Err(unreached(io::Error::other("it refuses connections"))),
        }
    }
    tls::handshake(socket, name, security).await
}

fn set_keep_alive(socket: &TcpStream, wanted: KeepAlive) -> io::Result<()> {
    let mut keep_alive = TcpKeepalive::new();
    if wanted.idle_seconds > 0 {
        keep_alive = keep_alive.with_time(Duration::from_secs(wanted.idle_seconds.into()));
    }
    if wanted.interval_seconds > 0 {
        keep_alive = keep_alive.with_interval(Duration::from_secs(wanted.interval_seconds.into()));
    }
    if wanted.count > 0 {
        keep_alive = keep_alive.with_retries(wanted.count);
    }
    SockRef::from(socket).set_tcp_keepalive(&keep_alive)?;
    platform::set_tcp_user_timeout(socket.as_raw_fd(), wanted.user_timeout_milliseconds)
}

fn check_peer(socket: &UnixStream, required: Option<&str>) -> Result<()> {
    let Some(required) = required else {
        return Ok(());
    };
    let peer = socket.peer_cred().map_err(unreached)?.uid();
    if platform::user_name(peer).as_deref() != Some(required) {
        let cause = format!("requirepeer names {required}, but user {peer} runs the server");
        return Err(ClientError::Unacceptable(cause));
    }
    Ok(())
}

fn unreached(error: io::Error) -> ClientError {
    ClientError::Network(error.to_string())
}
