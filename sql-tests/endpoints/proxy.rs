//! A TCP proxy that behaves like a bad network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Proxy {
    pub(super) port: u16,
    /// While it is set, all connections end.
    pub(super) is_cut: AtomicBool,
    /// The time for which requests are held back, in milliseconds.
    pub(super) delay: AtomicU64,
    /// So many answers to deliveries of rows are dropped, with their connections.
    pub(super) losses: AtomicU64,
    /// When it grows, the open connections stay open and pass nothing on.
    pub(super) silences: AtomicU64,
    /// After so many requests with a word, the next one is never passed on. This is then
    /// reset.
    pub(super) stall: parking_lot::Mutex<Option<(u32, &'static str)>>,
    /// Is told when so many further requests have been passed on. No answer to the last one
    /// arrives, and its connection ends when the server's does.
    pub(super) countdown: parking_lot::Mutex<Option<(u64, oneshot::Sender<()>)>>,
    /// The size of all answers.
    pub(super) answered_bytes: AtomicU64,
    /// Unless it is `None`, all bytes of both directions are appended.
    pub(super) recorded: parking_lot::Mutex<Option<Vec<u8>>>,
    /// Unless it is 0, new connections go to this port instead.
    pub(super) diverted: AtomicU16,
}

impl Proxy {
    /// Passes connections on to a port until the test ends.
    pub(super) async fn to(target: u16) -> Arc<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let proxy = Arc::new(Proxy {
            port,
            ..Proxy::default()
        });
        let serving = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serving.clone().pass(client, target));
            }
        });
        proxy
    }

    fn stalls(&self, request: &[u8]) -> bool {
        let is_next = |(before, word): &mut (u32, &str)| {
            memchr::memmem::find(request, word.as_bytes()).is_some()
                && std::mem::replace(before, before.saturating_sub(1)) == 0
        };
        self.stall.lock().take_if(is_next).is_some()
    }

    async fn pass(self: Arc<Self>, mut client: TcpStream, target: u16) -> std::io::Result<()> {
        let silences = self.silences.load(SeqCst);
        let target = match self.diverted.load(SeqCst) {
            0 => target,
            other => other,
        };
        let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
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
                if self.stalls(&up[..length]) {
                    return std::future::pending().await;
                }
                has_rows |= up[..length].windows(5).any(|it| it == b"Batch");
                tokio::time::sleep(Duration::from_millis(self.delay.load(SeqCst))).await;
                server.write_all(&up[..length]).await?;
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
                    .fetch_update(SeqCst, SeqCst, |it| it.checked_sub(1))
            };
            if std::mem::take(&mut has_rows) && lose().is_ok() {
                return Ok(());
            }
            self.answered_bytes.fetch_add(length as u64, SeqCst);
            client.write_all(&down[..length]).await?;
        }
    }
}
