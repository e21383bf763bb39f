//! Receives the notifications of a session, also across a change of the leader.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_transaction::notifications::Inbox;
use pyql_types::signal::{Notification, Turn};

use super::{ChannelAction, SessionEffects, lost_with_leader};

/// The maximum number of channels on which a session listens.
const CHANNELS_MAX: usize = 10_000;

/// The receiving side of LISTEN. The names of the channels are in [`SessionEffects`], where
/// `pg_listening_channels` reads them.
#[derive(Default)]
pub(crate) struct ChannelListener {
    /// `None` unless the session listens on a channel.
    inbox: Option<Arc<Inbox>>,
    /// The position of the last notification that the session has taken.
    notified_upto: Option<Turn>,
    /// Whether the channels have changed since [`ChannelListener::take_changed`].
    has_changed: bool,
}

impl ChannelListener {
    pub(crate) fn inbox(&self) -> Option<&Arc<Inbox>> {
        self.inbox.as_ref()
    }

    /// Returns the position from which another leader can continue to deliver notifications.
    pub(crate) fn notified_upto(&self, effects: &SessionEffects) -> Option<Turn> {
        if !effects.logs_signals() {
            return None;
        }
        self.notified_upto
    }

    /// Whether the channels have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    pub(crate) fn listen(&mut self, effects: &SessionEffects, channel: String) {
        let channels = &mut effects.state.lock().channels;
        if !channels.contains(&channel) {
            self.has_changed = true;
            let inbox = self.inbox.get_or_insert_default();
            effects
                .cluster
                .channels
                .listen(&channel, effects.owner, inbox);
            channels.push(channel);
        }
    }

    /// Stops listening on a channel, or on all.
    pub(crate) fn unlisten(&mut self, effects: &SessionEffects, channel: Option<&str>) {
        let channels = &mut effects.state.lock().channels;
        for ended in channels.extract_if(.., |own| channel.is_none_or(|channel| own == channel)) {
            effects.cluster.channels.unlisten(&ended, effects.owner);
            self.has_changed = true;
        }
        if channels.is_empty() {
            self.inbox = None;
            self.notified_upto = None;
        }
    }

    /// Returns the notifications that have arrived.
    pub(crate) fn take(&mut self, effects: &SessionEffects) -> Result<Vec<Arc<Notification>>> {
        let Some(inbox) = &self.inbox else {
            return Ok(Vec::new());
        };
        let (mut notifications, ticket) = effects.cluster.channels.take(inbox)?;
        self.notified_upto = Some(effects.turn(ticket));
        if !notifications.is_empty() {
            let channels = &effects.state.lock().channels;
            notifications.retain(|notification| channels.contains(&notification.channel));
        }
        Ok(notifications)
    }

    /// Listens on the channels of a resumed session, beginning after the position `notified_upto`.
    pub(crate) async fn resume(
        &mut self,
        effects: &SessionEffects,
        channels: &[String],
        notified_upto: Option<Turn>,
    ) -> Result<()> {
        if channels.is_empty() {
            return Ok(());
        }
        let cluster = &effects.cluster;
        // A listener expects to find the rows of the transaction that notifies it.
        let fencing_index = effects.turn(0).0;
        let mut watch = cluster.replicas.stable_watch();
        drop(watch.wait_for(|stable| *stable >= fencing_index).await);
        let missed = |ticket| {
            cluster
                .log
                .with_signals(|signals| signals.between(notified_upto?, effects.turn(ticket)))
        };
        let inbox = cluster
            .channels
            .listen_again(channels, effects.owner, missed);
        self.inbox = Some(inbox.ok_or_else(|| lost_with_leader("notifications"))?);
        self.notified_upto = notified_upto;
        effects.state.lock().channels = channels.to_vec();
        Ok(())
    }
}

impl SessionEffects {
    /// Returns the number of LISTEN actions. Fails if they would be too many channels.
    pub(crate) fn check_listens(&self, actions: &[ChannelAction]) -> Result<usize> {
        let is_listen = |action: &&ChannelAction| matches!(action, ChannelAction::Listen(_));
        let listens = actions.iter().filter(is_listen).count();
        if self.state.lock().channels.len() + listens > CHANNELS_MAX {
            let message = format!("a session listens on at most {CHANNELS_MAX} channels");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(listens)
    }
}
