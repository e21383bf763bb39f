//! Keeps the connections for [calls](super::calls) open between their uses.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use futures::FutureExt;
use pyql_base::runtime::{Instant, TaskSet};
use pyql_types::id::NodeId;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::coop::unconstrained;
use tokio_rustls::client::TlsStream;

use super::connect::{Connector, IDLE_MAX, Protocol};
use super::turns::{HandshakeLimit, TurnRequest, Turns};

/// The maximum number of unused connections to one node. Each busy group needs one or two.
const UNUSED_MAX: usize = 512;

/// A connection that was used within this time is kept although another one has failed.
const TRUSTED_MAX: Duration = Duration::from_secs(1);

type CallConnection = Box<TlsStream<TcpStream>>;

/// The connections to all other nodes. Clones share them.
#[derive(Clone)]
pub(super) struct ConnectionPool {
    connector: Connector,
    protocol: Protocol,
    turns: Arc<Turns>,
    nodes: Arc<DashMap<NodeId, NodeConnections>>,
    tasks: TaskSet,
}

#[derive(Default)]
struct NodeConnections {
    /// The unused connections with the times of their last use, the oldest first.
    unused: VecDeque<(CallConnection, Instant)>,
    /// The callers whose own connections are being opened.
    waiting: VecDeque<oneshot::Sender<CallConnection>>,
}

impl ConnectionPool {
    pub(super) fn new(
        connector: Connector,
        limit: HandshakeLimit,
        tasks: TaskSet,
    ) -> ConnectionPool {
        ConnectionPool {
            connector,
            protocol: Protocol::Calls,
            turns: Arc::new(Turns::new(limit)),
            nodes: Arc::default(),
            tasks,
        }
    }

    /// Returns an empty pool for the same nodes.
    pub(super) fn separate(&self, limit: HandshakeLimit) -> ConnectionPool {
        ConnectionPool::new(self.connector.clone(), limit, self.tasks.clone())
    }

    /// Returns an empty pool for the calls of commits.
    pub(super) fn for_commits(&self) -> ConnectionPool {
        ConnectionPool {
            protocol: Protocol::Commits,
            ..self.separate(HandshakeLimit::BURSTS)
        }
    }

    /// Closes the idle connections to a node that may have left its address without a word.
    pub(super) fn distrust(&self, node: NodeId) {
        if let Some(mut connections) = self.nodes.get_mut(&node) {
            connections.close_old(TRUSTED_MAX);
        }
    }

    /// Returns an unused connection, or else a new one unless another call ends first.
    pub(super) async fn take(&self, node: NodeId) -> io::Result<CallConnection> {
        let freed = {
            let mut connections = self.nodes.entry(node).or_default();
            if let Some(connection) = connections.take_newest() {
                return Ok(connection);
            }
            let (sender, freed) = oneshot::channel();
            connections.waiting.retain(|waiter| !waiter.is_closed());
            connections.waiting.push_back(sender);
            freed
        };
        tokio::select! {
            biased;
            Ok(connection) = freed => Ok(connection),
            opened = self.open(node) => opened,
        }
    }

    /// Takes a connection back whose call was answered.
    pub(super) fn put(&self, node: NodeId, mut connection: CallConnection) {
        let mut connections = self.nodes.entry(node).or_default();
        while let Some(caller) = connections.waiting.pop_front() {
            match caller.send(connection) {
                Ok(()) => return,
                Err(unwanted) => connection = unwanted,
            }
        }
        if connections.unused.len() < UNUSED_MAX {
            connections
                .unused
                .push_back((connection, Instant::current()));
        }
    }

    /// Opens a connection. If its caller leaves, it waits for no turn; but a handshake that has
    /// begun is finished, and serves a later call.
    async fn open(&self, node: NodeId) -> io::Result<CallConnection> {
        // Some nodes are never called again.
        self.nodes
            .iter_mut()
            .for_each(|mut connections| connections.close_old(IDLE_MAX));
        let (sender, opened) = oneshot::channel();
        let (caller, _waiting) = watch::channel(());
        let pool = self.clone();
        self.tasks.spawn("connect", async move {
            let turns = TurnRequest {
                turns: &pool.turns,
                caller,
            };
            let connecting = pool.connector.connect(node, pool.protocol, Some(&turns));
            let connected = match connecting.await {
                Ok(stream) => pool.connector.check_release(node).await.map(|()| stream),
                failed => failed,
            };
            if let Err(Ok(unwanted)) = sender.send(connected.map(Box::new)) {
                pool.put(node, unwanted);
            }
        });
        opened.await.map_err(io::Error::other)?
    }
}

impl NodeConnections {
    fn take_newest(&mut self) -> Option<CallConnection> {
        self.close_old(IDLE_MAX);
        loop {
            let (mut connection, _) = self.unused.pop_back()?;
            // Between calls, nothing but the end of the connection can arrive.
            if unconstrained(connection.read_u8()).now_or_never().is_none() {
                return Some(connection);
            }
        }
    }

    fn close_old(&mut self, idle: Duration) {
        let now = Instant::current();
        let old = self
            .unused
            .partition_point(|(_, used)| now.since(*used) >= idle);
        self.unused.drain(..old);
    }
}
