//! Keeps the connections for [calls](super::calls) open between their uses.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use dashmap::DashMap;
use futures::FutureExt;
use pyql_base::runtime::{Instant, TaskSet};
use pyql_types::id::NodeId;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use tokio_rustls::client::TlsStream;

use super::connect::{Connector, IDLE_MAX, Protocol};

/// The maximum number of unused connections to one node. Each busy group needs one or two.
const UNUSED_MAX: usize = 512;

type CallConnection = Box<TlsStream<TcpStream>>;

/// The connections to all other nodes. Clones share them.
#[derive(Clone)]
pub(super) struct ConnectionPool {
    connector: Connector,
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
    pub(super) fn new(connector: Connector, tasks: TaskSet) -> ConnectionPool {
        ConnectionPool {
            connector,
            nodes: Arc::default(),
            tasks,
        }
    }

    /// Returns an empty pool that opens one connection to a node at a time.
    pub(super) fn taking_turns(&self) -> ConnectionPool {
        let connector = Connector {
            turns: Some(Arc::default()),
            ..self.connector.clone()
        };
        ConnectionPool::new(connector, self.tasks.clone())
    }

    /// Returns an unused connection, or else a new one unless another call ends first.
    pub(super) async fn take(&self, node: NodeId) -> io::Result<CallConnection> {
        let freed = {
            let mut connections = self.nodes.entry(node).or_default();
            if let Some(connection) = connections.take_newest() {
                return Ok(connection);
            }
            let (sender, freed) = oneshot::channel();
            connections.waiting.retain(|it| !it.is_closed());
            connections.waiting.push_back(sender);
            freed
        };
        let opened = self.open(node);
        tokio::select! {
            biased;
            Ok(connection) = freed => Ok(connection),
            opened = opened => opened.map_err(io::Error::other)?,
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

    /// Opens a connection, which serves a later call if its caller no longer waits.
    fn open(&self, node: NodeId) -> oneshot::Receiver<io::Result<CallConnection>> {
        // Some nodes are never called again.
        self.nodes.iter_mut().for_each(|mut it| it.close_old());
        let (sender, opened) = oneshot::channel();
        let pool = self.clone();
        self.tasks.spawn("connect", async move {
            let connected = pool.connector.connect(node, Protocol::Calls).await;
            if let Err(Ok(unwanted)) = sender.send(connected.map(Box::new)) {
                pool.put(node, unwanted);
            }
        });
        opened
    }
}

impl NodeConnections {
    fn take_newest(&mut self) -> Option<CallConnection> {
        self.close_old();
        loop {
            let (mut connection, _) = self.unused.pop_back()?;
            // Between calls, nothing but the end of the connection can arrive.
            if unconstrained(connection.read_u8()).now_or_never().is_none() {
                return Some(connection);
            }
        }
    }

    fn close_old(&mut self) {
        let now = Instant::current();
        let old = self
            .unused
            .partition_point(|(_, used)| now.since(*used) >= IDLE_MAX);
        self.unused.drain(..old);
    }
}
