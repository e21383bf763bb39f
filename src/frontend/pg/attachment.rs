//! Ensures that a session of another node's client has only one connection at a time.

use std::sync::Arc;

use dashmap::DashMap;
use tokio_util::sync::CancellationToken;

use crate::session::Canceller;

/// The relayed sessions at this node, by the numbers that their nodes gave them.
#[derive(Default)]
pub(super) struct Attachments(DashMap<u64, Holder>);

/// The connection that has a session.
#[derive(Clone)]
pub(super) struct Holder {
    /// These end it.
    pub(super) stops: [CancellationToken; 2],
    pub(super) canceller: Canceller,
    /// Cancelled when it has ended.
    pub(super) gone: CancellationToken,
}

/// Frees the session when it is dropped.
pub(super) struct Attachment {
    all: Arc<Attachments>,
    pub(super) session: u64,
}

impl Attachments {
    /// Ends the connection that has a session. Afterwards, what it has committed is in the log.
    pub(super) async fn detach(&self, session: u64) {
        let Some(holder) = self.0.get(&session).map(|it| it.clone()) else {
            return;
        };
        holder.stops.iter().for_each(CancellationToken::cancel);
        holder.canceller.cancel();
        holder.gone.cancelled().await;
    }

    pub(super) async fn attach(self: &Arc<Self>, session: u64, holder: Holder) -> Attachment {
        loop {
            if let dashmap::Entry::Vacant(place) = self.0.entry(session) {
                place.insert(holder);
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
