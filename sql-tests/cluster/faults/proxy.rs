//! A proxy between all nodes that delays bytes, loses them and resets connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::network::{self, HOSTS, PEER};

/// The time after which TCP sends a lost segment again.
const RETRANSMISSION: Duration = Duration::from_millis(200);

pub(super) struct Proxy {
    /// Each message waits for a random number of milliseconds up to this.
    pub(super) delay: AtomicU32,
    /// So many of 1000 messages meet each kind of accident.
    pub(super) rate: AtomicU32,
    pub(super) resets: AtomicU32,
    random: Mutex<StdRng>,
}

impl Proxy {
    pub(super) async fn start() -> Arc<Proxy> {
        let random = Mutex::new(StdRng::seed_from_u64(crate::seed()));
        let proxy = Arc::new(Proxy {
            delay: 0.into(),
            rate: 0.into(),
            resets: 0.into(),
            random,
        });
        let thread = own_thread();
        for node in 0..HOSTS {
            let bound = thread.spawn(TcpListener::bind("0.0.0.0:0")).await;
            let listener = bound.expect("the thread runs").expect("a port is free");
            network::divert(node, listener.local_addr().expect("it is bound").port());
            let proxy = proxy.clone();
            thread.spawn(async move {
                loop {
                    let (caller, _) = listener.accept().await.expect("it listens");
                    tokio::spawn(proxy.clone().pass(caller, node));
                }
            });
        }
        proxy
    }

    async fn pass(self: Arc<Self>, mut caller: TcpStream, node: usize) -> io::Result<()> {
        let mut called = TcpStream::connect((network::address(node), PEER)).await?;
        caller.set_nodelay(true).and(called.set_nodelay(true))?;
        let mut up = vec![0; 1 << 16];
        let mut down = vec![0; 1 << 16];
        loop {
            let (bytes, receiver) = tokio::select! {
                read = caller.read(&mut up) => (&up[..read?], &mut called),
                read = called.read(&mut down) => (&down[..read?], &mut caller),
            };
            if bytes.is_empty() {
                return Ok(());
            }
            let delay = self.random.lock().random_range(0..=self.delay.load(SeqCst));
            let accident = self
                .random
                .lock()
                .random_range(0..1000u32)
                .checked_div(self.rate.load(SeqCst));
            match accident {
                Some(0) => tokio::time::sleep(RETRANSMISSION).await,
                Some(1) => return self.reset(caller),
                // A request arrives after its sender has given up the connection.
                Some(2) if bytes.as_ptr() == up.as_ptr() => {
                    self.reset(caller)?;
                    tokio::time::sleep(RETRANSMISSION).await;
                    called.write_all(bytes).await?;
                    tokio::time::sleep(RETRANSMISSION).await;
                    return Ok(());
                }
                _ if delay > 0 => tokio::time::sleep(Duration::from_millis(delay.into())).await,
                _ => {}
            }
            receiver.write_all(bytes).await?;
        }
    }

    fn reset(&self, stream: TcpStream) -> io::Result<()> {
        self.resets.fetch_add(1, SeqCst);
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))
    }
}

/// Starts a thread that is scheduled before the nodes, and ends with the current runtime.
///
/// Every message passes the proxy. If it had to wait for the clients or for a core, a busy machine
/// would add 100 ms to each, and the fault would never end.
fn own_thread() -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can start");
    let handle = runtime.handle().clone();
    let (mut running, ended) = oneshot::channel::<()>();
    tokio::spawn(async move { running.closed().await });
    std::thread::spawn(move || {
        pyql_base::platform::testing::raise_priority();
        runtime.block_on(ended)
    });
    handle
}
