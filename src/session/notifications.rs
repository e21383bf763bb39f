//! LISTEN, UNLISTEN and NOTIFY, which take effect when their transaction commits.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_leader::channels::Inbox;
use pyql_parser::command::ChannelStatement;
use pyql_parser::parse::MAX_IDENTIFIER_BYTES;
use pyql_planner::statement::Statement;
use pyql_types::signal::{Notification, Signal};

use super::Session;
use super::effects::{Action, Pending, notification};
use super::reply::{Reply, done};

/// The maximum number of channels on which a session listens.
const CHANNELS_MAX: usize = 10_000;

/// The maximum size of the notifications of a transaction in the log.
const LOGGED_BYTES_MAX: usize = 512 << 10;

impl Session {
    pub(super) async fn channel_statement(
        &mut self,
        statement: &ChannelStatement,
    ) -> Result<Reply> {
        let process = self.effects.state.lock().process;
        let (tag, action) = match statement {
            ChannelStatement::Listen(channel) => ("LISTEN", Action::Listen(channel.clone())),
            ChannelStatement::Unlisten(channel) => ("UNLISTEN", Action::Unlisten(channel.clone())),
            ChannelStatement::Notify { channel, payload } => (
                "NOTIFY",
                Action::Notify(Arc::new(notification(process, channel, payload)?)),
            ),
        };
        self.at_commit(action)?;
        let is_alone = self.begin_if_alone();
        self.end_if_alone(is_alone, Ok(done(tag))).await
    }

    pub(super) fn at_commit(&mut self, action: Action) -> Result<()> {
        let _kept = self.keep(match &action {
            Action::Notify(notification) => notification.bytes(),
            _ => size_of::<Pending>() + MAX_IDENTIFIER_BYTES,
        })?;
        self.effects
            .state
            .lock()
            .pending
            .push(Pending::Commit { action, _kept });
        Ok(())
    }

    /// Commits the block. Its notifications are sent and its advisory locks are released when
    /// all replicas have its rows. The block has also ended if this fails.
    pub(super) async fn end_committed(&mut self) -> Result<()> {
        if self.block.deferred.is_pending() && self.block.revoked.is_none() {
            let called = Box::pin(self.call_deferred(true)).await;
            called.inspect_err(|_| self.end_rolled_back())?;
        }
        let action = |pending: &Pending| match pending {
            Pending::Commit { action, .. } => Some(action.clone()),
            Pending::Unlock(_) | Pending::Roles(_) => None,
        };
        let actions: Vec<Action> = self
            .effects
            .state
            .lock()
            .pending
            .iter()
            .filter_map(action)
            .collect();
        let audited = std::mem::take(&mut self.block.audited);
        let committed = if actions.is_empty() {
            self.commit_block().await
        } else {
            Box::pin(self.commit_with(actions)).await
        };
        for entry in audited {
            entry.end_with(committed.as_ref().err());
        }
        self.effects.end_transaction();
        committed
    }

    async fn commit_with(&mut self, actions: Vec<Action>) -> Result<()> {
        let cluster = self.cluster.clone();
        let checked = self.check_actions(&actions).await;
        let ticket = checked.and_then(|all| {
            let ticket = cluster.channels.enqueue(all.clone())?;
            if !all.is_empty() && self.logs_signals() {
                let logged = Some(all).filter(|it| Notification::bytes_of(it) <= LOGGED_BYTES_MAX);
                self.block.recorded.signal = Some(Signal::Notify(
                    self.turn(ticket.number),
                    logged.unwrap_or_default(),
                ));
                self.enter_transaction(&Statement::Empty, false)?;
            }
            Ok(ticket)
        });
        let ticket = ticket.inspect_err(|_| self.end_rolled_back())?;
        let committed = self.commit_block().await;
        for action in actions.into_iter().filter(|_| committed.is_ok()) {
            match action {
                Action::Listen(channel) => self.listen(channel),
                Action::Unlisten(channel) => self.unlisten(channel.as_deref()),
                Action::Notify(_) => {}
            }
        }
        ticket.finish(&committed);
        committed
    }

    /// Returns the notifications without duplicates.
    async fn check_actions(&self, actions: &[Action]) -> Result<Vec<Arc<Notification>>> {
        let mut seen = HashSet::new();
        let mut notifications = Vec::new();
        let mut listens = 0;
        for action in actions {
            match action {
                // The first attempt of a repeated transaction has sent them.
                Action::Notify(_) if self.block.recorded.earlier.is_some() => {}
                Action::Notify(it) if seen.insert(it) => notifications.push(it.clone()),
                Action::Listen(_) => listens += 1,
                _ => {}
            }
        }
        if self.effects.state.lock().channels.len() + listens > CHANNELS_MAX {
            let message = format!("a session listens on at most {CHANNELS_MAX} channels");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        // Without a log entry, nothing else would show that the listeners have another leader.
        let has_written = self
            .block
            .transaction
            .as_ref()
            .is_some_and(|it| !it.written.is_empty());
        if !has_written
            && listens + notifications.len() > 0
            && (notifications.is_empty() || !self.logs_signals())
        {
            self.dispatch.group.prove_leadership().await?;
        }
        Ok(notifications)
    }

    fn listen(&mut self, channel: String) {
        let channels = &mut self.effects.state.lock().channels;
        if !channels.contains(&channel) {
            self.state_due = true;
            let inbox = self.inbox.get_or_insert_default();
            self.cluster
                .channels
                .listen(&channel, self.effects.owner, inbox);
            channels.push(channel);
        }
    }

    /// Stops listening on a channel, or on all.
    pub(super) fn unlisten(&mut self, channel: Option<&str>) {
        let channels = &mut self.effects.state.lock().channels;
        for ended in channels.extract_if(.., |it| channel.is_none_or(|channel| it == channel)) {
            self.cluster.channels.unlisten(&ended, self.effects.owner);
            self.state_due = true;
        }
        if channels.is_empty() {
            (self.inbox, self.heard) = (None, None);
        }
    }

    /// Where notifications arrive, if the session listens and is between two transactions.
    pub fn inbox(&self) -> Option<Arc<Inbox>> {
        self.inbox.clone().filter(|_| !self.in_block())
    }

    /// Returns the notifications to send now. After an error the session must end.
    pub fn take_notifications(&mut self) -> Result<Vec<Arc<Notification>>> {
        let Some(inbox) = self.inbox() else {
            return Ok(Vec::new());
        };
        let (mut notifications, ticket) = self.cluster.channels.take(&inbox)?;
        self.heard = Some(self.turn(ticket));
        if !notifications.is_empty() {
            self.check_access()?;
            let channels = &self.effects.state.lock().channels;
            notifications.retain(|it| channels.contains(&it.channel));
        }
        Ok(notifications)
    }
}
