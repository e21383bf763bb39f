//! Ensures that a relayed session has only one connection at a time.

use std::sync::Arc;

use dashmap::DashMap;
use pyql_base::runtime::Scaled;
use pyql_raft::Neighbours;
use pyql_session::Canceller;
use pyql_types::id::NodeId;
use tokio_util::sync::CancellationToken;

/// A session that may hold locks ends when the node of its client is silent for this time.
pub(super) const NODE_SILENCE_MAX: Scaled = Scaled::from_secs(2);

/// The relayed sessions at this node, by the numbers that their nodes gave them.
#[derive(Default)]
pub(super) struct Attachments(DashMap<u64, AttachedConnection>);

/// The connection that currently serves a relayed session.
#[derive(Clone)]
pub(super) struct AttachedConnection {
    pub(super) node: Option<NodeId>,
    /// Cancelling these tokens ends the connection.
    pub(super) stops: [CancellationToken; 2],
    pub(super) canceller: Canceller,
    /// Cancelled when the connection has ended.
    pub(super) gone: CancellationToken,
}

/// Detaches the connection from its session when it is dropped.
pub(super) struct Attachment {
    all: Arc<Attachments>,
    pub(super) session: u64,
}

impl AttachedConnection {
    fn stop(&self) {
        self.stops.iter().for_each(CancellationToken::cancel);
        self.canceller.cancel();
    }
}

impl Attachments {
    /// Ends the busy sessions of unresponsive nodes; idle sessions check for themselves. Never
    /// returns.
    pub(super) async fn watch_nodes(&self, neighbours: &Neighbours) {
        loop {
            tokio::time::sleep(NODE_SILENCE_MAX.get() / 2).await;
            for (node, _) in neighbours
                .missing()
                .into_iter()
                .filter(|(_, silence)| *silence >= NODE_SILENCE_MAX.get())
            {
                self.0
                    .iter()
                    .filter(|attachment| {
                        attachment.node == Some(node) && !attachment.canceller.is_idle()
                    })
                    .for_each(|attachment| attachment.stop());
            }
        }
    }

    /// Ends the connection that serves a session. Afterwards, everything that it has committed is
    /// in the log.
    pub(super) async fn detach(&self, session: u64) {
        let Some(holder) = self.0.get(&session).map(|attachment| attachment.clone()) else {
            return;
        };
        holder.stop();
        holder.gone.cancelled().await;
    }

    pub(super) async fn attach(
        self: &Arc<Self>,
        session: u64,
        holder: AttachedConnection,
    ) -> Attachment {
        loop {
            if let dashmap::Entry::Vacant(vacant) = self.0.entry(session) {
                vacant.insert(holder);
                return Attachment {
                    all: self.clone(),
                    session,
                };
            }
            self.detach(session).await;
        }
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        if let Some((_, holder)) = self.all.0.remove(&self.session) {
            holder.gone.cancel();
        }
    }
}
