//! Detects that a client has disconnected while its connection's task is computing and does not
//! read.

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::net::TcpStream;

/// The length of the header of a TLS record: its type, version and length.
const TLS_HEADER_SIZE: usize = 5;

/// The types of TLS records. In TLS 1.3, encrypted alerts have the type of data.
const TLS_ALERT: u8 = 21;
const TLS_DATA: u8 = 23;

/// The length of an encrypted alert in TLS 1.3: two bytes, the type, and a tag.
/// Messages of PostgreSQL clients are longer, since they have at least five
/// bytes.
const TLS_ALERT_SIZE: u16 = 2 + 1 + 16;

/// The number of bytes to look at: more than a TLS record with an alert has.
const PEEK_SIZE: usize = 64;

/// A handle through which other threads can check whether the client has disconnected.
#[derive(Clone)]
pub(super) struct ClientSocket(Arc<SocketState>);

struct SocketState {
    /// Checks the socket for the end of the stream; `None` after this side has closed the
    /// connection.
    is_at_end: Mutex<Option<Box<dyn Fn() -> bool + Send>>>,
    /// Whether the client has sent messages that were not processed yet.
    has_sent_more: AtomicBool,
    /// The addresses of the client and of this server; `None` if the client is connected to
    /// another node.
    addresses: Option<(SocketAddr, SocketAddr)>,
}

impl ClientSocket {
    /// Creates the handle for a stream. `ClientSocket::close` must be called before the stream is
    /// dropped.
    pub(super) fn of(stream: &TcpStream) -> ClientSocket {
        let socket = stream.as_raw_fd();
        let addresses = stream.peer_addr().ok().zip(stream.local_addr().ok());
        ClientSocket::watching(addresses, move || is_at_end(socket))
    }

    pub(super) fn watching(
        addresses: Option<(SocketAddr, SocketAddr)>,
        is_at_end: impl Fn() -> bool + Send + 'static,
    ) -> ClientSocket {
        ClientSocket(Arc::new(SocketState {
            is_at_end: Mutex::new(Some(Box::new(is_at_end))),
            has_sent_more: AtomicBool::new(false),
            addresses,
        }))
    }

    pub(super) fn addresses(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.0.addresses
    }

    pub(super) fn close(&self) {
        *self.0.is_at_end.lock() = None;
    }

    pub(super) fn set_has_sent_more(&self, has_sent_more: bool) {
        self.0.has_sent_more.store(has_sent_more, Ordering::Relaxed);
    }

    /// Whether the client has disconnected without sending anything more. This
    /// is a system call.
    pub(super) fn is_gone(&self) -> bool {
        if self.0.has_sent_more.load(Ordering::Relaxed) {
            return false;
        }
        self.0
            .is_at_end
            .lock()
            .as_ref()
            .is_some_and(|is_at_end| is_at_end())
    }
}

fn is_at_end(socket: RawFd) -> bool {
    let mut bytes = [0_u8; PEEK_SIZE];
    match pyql_base::platform::peek(socket, &mut bytes) {
        Ok(0) => true,
        Ok(read) => is_tls_alert(&bytes[..read]),
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

/// Whether the unread bytes are a single TLS record with an alert, such as
/// `close_notify`, after which the client sends nothing. Unencrypted messages
/// never start like a TLS record.
fn is_tls_alert(unread: &[u8]) -> bool {
    let Some(&[kind, 3, _, high, low]) = unread.first_chunk::<TLS_HEADER_SIZE>() else {
        return false;
    };
    let length = u16::from_be_bytes([high, low]);
    let is_alert = kind == TLS_ALERT || kind == TLS_DATA && length == TLS_ALERT_SIZE;
    is_alert && unread.len() == TLS_HEADER_SIZE + usize::from(length)
}

#[cfg(test)]
mod tests {
    use pyql_base::tls::Identity;
    use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::{TlsConnector, client, server};

    use super::*;

    /// Returns both ends of a TLS connection, and the client as the server sees
    /// it.
    async fn tls(
        version: &'static SupportedProtocolVersion,
    ) -> (
        client::TlsStream<TcpStream>,
        server::TlsStream<TcpStream>,
        ClientSocket,
    ) {
        let identity = Identity::self_signed(vec!["localhost".to_owned()]).unwrap();
        let tls = identity.server().unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(tls.certificate.unwrap()).unwrap();
        let provider = Arc::new(pyql_base::tls::provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let peer = ClientSocket::of(&stream);
        let name = "localhost".try_into().unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let connected = tokio::join!(connector.connect(name, client), tls.acceptor.accept(stream));
        (connected.0.unwrap(), connected.1.unwrap(), peer)
    }

    #[tokio::test]
    async fn a_tls_client_is_gone_after_close_notify() {
        for version in [&version::TLS12, &version::TLS13] {
            let (mut client, mut server, peer) = tls(version).await;
            client.write_all(b"S\0\0\0\x04").await.unwrap();
            client.flush().await.unwrap();
            server.get_ref().0.readable().await.unwrap();
            assert!(!peer.is_gone(), "it has sent a message");
            server.read_exact(&mut [0; 5]).await.unwrap();
            assert!(!peer.is_gone(), "it waits for an answer");
            client.shutdown().await.unwrap();
            while !peer.is_gone() {
                tokio::task::yield_now().await;
            }
            peer.close();
        }
    }

    #[tokio::test]
    async fn a_client_is_gone_after_its_last_message() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let peer = ClientSocket::of(&stream);
        assert!(!peer.is_gone());
        client.write_all(b"X").await.unwrap();
        stream.readable().await.unwrap();
        drop(client);
        assert!(!peer.is_gone(), "it has sent a message");
        stream.try_read(&mut [0; 8]).unwrap();
        while !peer.is_gone() {
            tokio::task::yield_now().await;
        }
        peer.set_has_sent_more(true);
        assert!(!peer.is_gone(), "a message is still to be processed");
        peer.set_has_sent_more(false);
        peer.close();
        assert!(!peer.is_gone(), "the connection was closed here");
    }
}
