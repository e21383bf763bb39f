//! A TCP proxy that behaves like a bad network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use pyql_rpc::keys::{CallerKeys, ExpectedPeer, Key};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_rustls::{TlsAcceptor, TlsConnector};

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
    /// With these it ends TLS on both sides, so that it can tell one call from another.
    tls: Option<(TlsAcceptor, TlsConnector)>,
}

impl Proxy {
    /// Passes connections on to a port until the test ends.
    pub(crate) async fn to(target: u16) -> Arc<Proxy> {
        Proxy::start(target, None).await
    }

    /// Poses as the agent that has signed `token` with `secret`, and decrypts the calls to it.
    pub(crate) async fn decrypting(target: u16, secret: &[u8], token: &str) -> Arc<Proxy> {
        let acceptor = Key::of_server(secret).and_then(|key| key.acceptor(None));
        let client =
            CallerKeys::new(token, None).and_then(|keys| ExpectedPeer::Anybody.client(Some(keys)));
        let connector = Arc::new(client.expect("a key can be derived")).into();
        Proxy::start(
            target,
            Some((acceptor.expect("a key can be derived"), connector)),
        )
        .await
    }

    async fn start(target: u16, tls: Option<(TlsAcceptor, TlsConnector)>) -> Arc<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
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

    async fn pass(
        &self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        mut server: impl AsyncRead + AsyncWrite + Unpin,
    ) -> std::io::Result<()> {
        let silences = self.silences.load(SeqCst);
        let mut up = vec![0; 1 << 16];
        let mut down = vec![0; 1 << 16];
        let mut has_rows = false;
        loop {
            let (is_request, length) = tokio::select! {
                read = client.read(&mut up) => (true, read?),
                read = server.read(&mut down) => (false, read?),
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
            if is_request {
                has_rows |= up[..length].windows(5).any(|window| window == b"Batch");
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
                    .fetch_update(SeqCst, SeqCst, |losses| losses.checked_sub(1))
            };
            if std::mem::take(&mut has_rows) && lose().is_ok() {
                return Ok(());
            }
            if self.hides_format.load(SeqCst) {
                hide_header(&mut down[..length], "pyql-format");
            }
            client.write_all(&down[..length]).await?;
            client.flush().await?;
        }
    }
}

/// Gives an HTTP header a name that nobody knows.
fn hide_header(bytes: &mut [u8], name: &str) {
    if let Some(start) = memchr::memmem::find(bytes, name.as_bytes()) {
        bytes[start] = b'x';
    }
}
