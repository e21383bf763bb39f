//! A TCP proxy that behaves like a bad network.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_rpc::keys::{CallerKeys, ExpectedPeer, Key};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

#[derive(Default)]
pub(crate) struct Proxy {
    pub(crate) port: u16,
    /// While it is set, all connections end.
    pub(crate) is_cut: AtomicBool,
    /// The time for which requests are held back, in milliseconds.
    pub(crate) delay: AtomicU64,
    /// So many answers to deliveries of rows are dropped, with their connections.
    pub(crate) losses: AtomicU64,
    /// When it grows, the open connections stay open and pass nothing on.
    pub(crate) silences: AtomicU64,
    /// Is told when so many further requests have been passed on. No answer to the last one
    /// arrives, and its connection ends when the server's does.
    pub(crate) countdown: parking_lot::Mutex<Option<(u64, oneshot::Sender<()>)>>,
    /// Unless it is `None`, all bytes of both directions are appended.
    pub(crate) recorded: parking_lot::Mutex<Option<Vec<u8>>>,
    /// Unless it is 0, new connections go to this port instead.
    pub(crate) diverted: AtomicU16,
    /// While it is set, answers do not tell the agent's format.
    pub(crate) hides_format: AtomicBool,
    /// While it is set, answers that contain these bytes are held back.
    pub(crate) held_back: parking_lot::Mutex<Option<&'static [u8]>>,
    /// Is set when an answer is held back.
    pub(crate) is_holding: AtomicBool,
    /// While it is set, a connection gets no answers after a request with these bytes. Its requests pass.
    pub(crate) muted_by: parking_lot::Mutex<Option<&'static [u8]>>,
    /// See [`Proxy::counting`].
    round_trips: OnceLock<Arc<RoundTrips>>,
    /// With these it ends TLS on both sides, so that it can tell one call from another.
    tls: Option<(TlsAcceptor, TlsConnector)>,
}

impl Proxy {
    /// Passes connections on to a port until the test ends.
    pub(crate) async fn to(target: u16) -> Arc<Proxy> {
        Proxy::start(ANY_PORT, target, None).await
    }

    /// Like [`Proxy::to`], for PostgreSQL without TLS, and counts round trips.
    pub(crate) async fn counting(target: u16, round_trips: &Arc<RoundTrips>) -> Arc<Proxy> {
        let proxy = Proxy::to(target).await;
        proxy.round_trips.get_or_init(|| round_trips.clone());
        proxy
    }

    /// Like [`Proxy::to`], and listens on this address.
    pub(crate) async fn at(address: SocketAddr, target: u16) -> Arc<Proxy> {
        Proxy::start(address, target, None).await
    }

    /// Poses as the agent that has signed `token` with `secret`, and decrypts the calls to it.
    pub(crate) async fn decrypting(target: u16, secret: &[u8], token: &str) -> Arc<Proxy> {
        let acceptor = Key::of_server(secret).and_then(|key| key.acceptor(None));
        let client =
            CallerKeys::new(token, None).and_then(|keys| ExpectedPeer::Anybody.client(Some(keys)));
        let connector = Arc::new(client.expect("a key can be derived")).into();
        Proxy::start(
            ANY_PORT,
            target,
            Some((acceptor.expect("a key can be derived"), connector)),
        )
        .await
    }

    async fn start(
        address: SocketAddr,
        target: u16,
        tls: Option<(TlsAcceptor, TlsConnector)>,
    ) -> Arc<Proxy> {
        let listener = TcpListener::bind(address).await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let proxy = Arc::new(Proxy {
            port,
            tls,
            ..Proxy::default()
        });
        let serving = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serving.clone().connect(client, target));
            }
        });
        proxy
    }

    async fn connect(self: Arc<Self>, client: TcpStream, target: u16) -> std::io::Result<()> {
        let target = match self.diverted.load(SeqCst) {
            0 => target,
            other => other,
        };
        let server = TcpStream::connect(("127.0.0.1", target)).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let Some((acceptor, connector)) = &self.tls else {
            return self.pass(client, server).await;
        };
        let name = "agent".try_into().expect("it is a valid name");
        let (client, server) =
            tokio::try_join!(acceptor.accept(client), connector.connect(name, server))?;
        self.pass(client, server).await
    }

    async fn hold_back(&self, answer: &[u8]) {
        while self
            .held_back
            .lock()
            .is_some_and(|bytes| contains(answer, bytes))
        {
            self.is_holding.store(true, SeqCst);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn unmuted(&self) {
        while self.muted_by.lock().is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Whether the recorded bytes contain these.
    pub(crate) fn has_recorded(&self, bytes: &[u8]) -> bool {
        let recorded = self.recorded.lock();
        recorded.as_ref().is_some_and(|all| contains(all, bytes))
    }

    async fn pass(
        &self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        mut server: impl AsyncRead + AsyncWrite + Unpin,
    ) -> std::io::Result<()> {
        let silences = self.silences.load(SeqCst);
        let mut up = vec![0; 1 << 16];
        let mut down = vec![0; 1 << 16];
        let mut has_rows = false;
        let mut is_muted = false;
        let mut turn = Turn::default();
        loop {
            let (is_request, length) = tokio::select! {
                read = client.read(&mut up) => (true, read?),
                read = server.read(&mut down), if !is_muted => (false, read?),
                () = self.unmuted(), if is_muted => {
                    is_muted = false;
                    continue;
                }
            };
            if self.silences.load(SeqCst) != silences {
                return std::future::pending().await;
            }
            if length == 0 || self.is_cut.load(SeqCst) {
                return Ok(());
            }
            if let Some(recorded) = &mut *self.recorded.lock() {
                recorded.extend_from_slice(if is_request {
                    &up[..length]
                } else {
                    &down[..length]
                });
            }
            if let Some(round_trips) = self.round_trips.get() {
                round_trips.count(&mut turn, is_request.then(|| &up[..length]));
            }
            if is_request {
                has_rows |= up[..length].windows(5).any(|window| window == b"Batch");
                is_muted |= self
                    .muted_by
                    .lock()
                    .is_some_and(|bytes| contains(&up[..length], bytes));
                tokio::time::sleep(Duration::from_millis(self.delay.load(SeqCst))).await;
                // An agent that is paired with the nodes would refuse the proxy.
                hide_header(&mut up[..length], "pyql-pairing-key");
                server.write_all(&up[..length]).await?;
                server.flush().await?;
                let is_last =
                    |(left, _): &mut (u64, _)| std::mem::replace(left, left.saturating_sub(1)) == 0;
                let last = self.countdown.lock().take_if(is_last);
                if last.is_some_and(|(_, tell)| tell.send(()).is_ok()) {
                    return server.read_to_end(&mut down).await.map(drop);
                }
                continue;
            }
            let lose = || {
                self.losses
                    .try_update(SeqCst, SeqCst, |losses| losses.checked_sub(1))
            };
            if std::mem::take(&mut has_rows) && lose().is_ok() {
                return Ok(());
            }
            self.hold_back(&down[..length]).await;
            if self.hides_format.load(SeqCst) {
                hide_header(&mut down[..length], "pyql-format");
            }
            client.write_all(&down[..length]).await?;
            client.flush().await?;
        }
    }
}

use super::round_trips::{RoundTrips, Turn};

fn contains(all: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(all, part).is_some()
}

/// Gives an HTTP header a name that nobody knows.
fn hide_header(bytes: &mut [u8], name: &str) {
    if let Some(start) = memchr::memmem::find(bytes, name.as_bytes()) {
        bytes[start] = b'x';
    }
}
