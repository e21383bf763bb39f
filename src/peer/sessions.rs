//! Opens streams for the sessions of clients, over one connection to each node.

use std::io;
use std::sync::Arc;

use dashmap::DashMap;
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_types::id::NodeId;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, oneshot};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::connect::{Protocol, connect};
use super::identity::PeerIdentity;
use super::multiplex::{Multiplexer, Side, Stream};
use super::trust::Known;

/// The bytes of a session. A node of an earlier version needs a connection for each.
pub type SessionStream = Either<Stream, Box<TlsStream<TcpStream>>>;

#[derive(Clone)]
pub(super) struct Sessions {
    identity: PeerIdentity,
    known: Arc<Known>,
    /// Each is locked while a connection is opened that may be shared.
    newest: Arc<DashMap<NodeId, Arc<Mutex<Newest>>>>,
    tasks: TaskSet,
}

/// The last connection to a node.
#[derive(Default)]
enum Newest {
    #[default]
    None,
    Shared(Multiplexer),
    /// The node has an earlier version.
    Unshared,
}

impl Sessions {
    pub(super) fn new(identity: &PeerIdentity, known: &Arc<Known>, runtime: &Runtime) -> Sessions {
        Sessions {
            identity: identity.clone(),
            known: known.clone(),
            newest: Arc::default(),
            tasks: TaskSet::new(runtime),
        }
    }

    /// A handshake goes on if its caller stops waiting. Otherwise none might ever be completed,
    /// since the caller whose turn it is has always waited longest.
    pub(super) async fn open(&self, node: NodeId) -> io::Result<SessionStream> {
        let place = self.newest.entry(node).or_default().clone();
        let newest = place.clone().lock_owned().await;
        if let Newest::Shared(shared) = &*newest
            && let Some(stream) = shared.open()
        {
            return Ok(Either::Left(stream));
        }
        let turn = Some(newest).filter(|it| !matches!(**it, Newest::Unshared));
        let identity = self.identity.clone();
        let known = self.known.clone();
        let (answer, answered) = oneshot::channel();
        self.tasks.spawn("sessions", async move {
            let offered = [Protocol::Sessions, Protocol::Postgresql];
            let connection = match connect(&identity, &known, node, &offered, None).await {
                Ok(connection) => connection,
                Err(error) => return drop(answer.send(Err(error))),
            };
            let mut newest = match turn {
                Some(newest) => newest,
                None => place.lock_owned().await,
            };
            if connection.get_ref().1.alpn_protocol() != Some(Protocol::Sessions.name()) {
                *newest = Newest::Unshared;
                return drop(answer.send(Ok(Either::Right(Box::new(connection)))));
            }
            let shared = Multiplexer::default();
            let stream = shared.open().map(Either::Left);
            drop(answer.send(stream.ok_or(io::ErrorKind::NotConnected.into())));
            if let Newest::Shared(earlier) =
                std::mem::replace(&mut *newest, Newest::Shared(shared.clone()))
            {
                earlier.end_when_unused();
            }
            drop(newest);
            shared.run(connection, Side::Opens, drop).await;
        });
        answered.await.map_err(io::Error::other)?
    }
}
