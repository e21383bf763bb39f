//! Passes the notifications of committed transactions to the sessions that listen.
//!
//! A transaction is queued before it commits, so any transaction that has seen its rows is queued
//! after it. A listener never misses a notification without being told: if it might, its session
//! ends.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{FairPool, PoolPermit, QuotaUser};
use pyql_types::signal::Notification;
use tokio::sync::Notify;

use crate::lock::Owner;

/// The maximum size of the notifications that wait for one listener, and of those that
/// wait for a commit.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The LISTEN/NOTIFY channels of a data cluster.
pub struct Channels {
    state: Mutex<ChannelState>,
    queued_bytes: Arc<FairPool>,
}

impl Default for Channels {
    fn default() -> Channels {
        Channels {
            state: Mutex::default(),
            queued_bytes: FairPool::new(QUEUE_BYTES_MAX as u64, 0),
        }
    }
}

/// The notifications of a transaction, with its outcome once it has ended.
struct Queued {
    notifications: Vec<Arc<Notification>>,
    outcome: Option<CommitOutcome>,
    _bytes: PoolPermit,
}

#[derive(Default)]
struct ChannelState {
    listeners: HashMap<String, HashMap<Owner, Arc<Inbox>>>,
    /// The queued notifications by ticket.
    queue: BTreeMap<u64, Queued>,
    tickets: u64,
    /// The last ticket whose notifications are in the inboxes.
    delivered: u64,
}

#[derive(Clone, Copy)]
enum CommitOutcome {
    Committed,
    Failed,
    Unknown,
}

/// The position of a committing transaction in the notification queue.
pub struct QueueTicket<'a> {
    channels: &'a Channels,
    /// The position in the queue. Each leader begins at 1.
    pub number: u64,
    outcome: CommitOutcome,
}

/// The notifications that a session has not sent to its client yet.
#[derive(Default)]
pub struct Inbox {
    unread: Mutex<Unread>,
    arrived: Notify,
}

#[derive(Default)]
struct Unread {
    notifications: Vec<Arc<Notification>>,
    bytes: usize,
    /// The error to report if notifications were lost.
    lost: Option<Error>,
}

impl Channels {
    /// Runs LISTEN: later notifications of the channel go to `inbox`.
    pub fn listen(&self, channel: &str, session: Owner, inbox: &Arc<Inbox>) {
        let mut state = self.state.lock();
        state
            .listeners
            .entry(channel.to_owned())
            .or_default()
            .insert(session, inbox.clone());
    }

    /// Resumes listening for a session of a previous leader. `missed` returns the notifications
    /// that it has not received, up to a ticket.
    pub fn listen_again(
        &self,
        channels: &[String],
        session: Owner,
        missed: impl FnOnce(u64) -> Option<Vec<Arc<Notification>>>,
    ) -> Option<Arc<Inbox>> {
        let mut state = self.state.lock();
        let inbox = Arc::<Inbox>::default();
        for notification in missed(state.delivered)?
            .iter()
            .filter(|notification| channels.contains(&notification.channel))
        {
            inbox.put(notification, CommitOutcome::Committed);
        }
        for channel in channels {
            state
                .listeners
                .entry(channel.clone())
                .or_default()
                .insert(session, inbox.clone());
        }
        Some(inbox)
    }

    /// Empties an inbox and returns its notifications and the last delivered ticket. Fails if
    /// notifications were lost; the session must then end.
    pub fn take(&self, inbox: &Inbox) -> Result<(Vec<Arc<Notification>>, u64)> {
        let state = self.state.lock();
        Ok((inbox.take()?, state.delivered))
    }

    /// Runs UNLISTEN. Notifications that are already in the inbox stay there.
    pub fn unlisten(&self, channel: &str, session: Owner) {
        let mut state = self.state.lock();
        if let Some(listeners) = state.listeners.get_mut(channel) {
            listeners.remove(&session);
            if listeners.is_empty() {
                state.listeners.remove(channel);
            }
        }
    }

    /// Queues the notifications of a transaction that is about to commit.
    pub fn enqueue(
        &self,
        user: &QuotaUser,
        notifications: Vec<Arc<Notification>>,
    ) -> Result<QueueTicket<'_>> {
        let bytes = Notification::bytes_of(&notifications);
        let mut permit = self.queued_bytes.empty_permit(user);
        permit.resize(bytes as u64).map_err(|_| queue_full())?;
        let queued = Queued {
            notifications,
            outcome: None,
            _bytes: permit,
        };
        let mut state = self.state.lock();
        state.tickets += 1;
        let number = state.tickets;
        state.queue.insert(number, queued);
        Ok(QueueTicket {
            channels: self,
            number,
            // A ticket that is dropped without `finish` belongs to a commit that may still succeed.
            outcome: CommitOutcome::Unknown,
        })
    }
}

impl QueueTicket<'_> {
    /// Delivers or drops the notifications, according to the result of the commit.
    pub fn finish(mut self, committed: &Result<()>) {
        self.outcome = match committed.as_ref().map_err(Error::state) {
            Ok(()) => CommitOutcome::Committed,
            Err(SqlState::OUTCOME_UNKNOWN) => CommitOutcome::Unknown,
            Err(_) => CommitOutcome::Failed,
        };
    }
}

impl Drop for QueueTicket<'_> {
    fn drop(&mut self) {
        let state = &mut *self.channels.state.lock();
        if let Some(queued) = state.queue.get_mut(&self.number) {
            queued.outcome = Some(self.outcome);
        }
        // Deliver in ticket order: stop at the first transaction that is still committing.
        while let Some(first) = state.queue.first_entry()
            && let Some(outcome) = first.get().outcome
        {
            state.delivered = *first.key();
            for notification in first.remove().notifications {
                let listeners = state.listeners.get(&notification.channel);
                for inbox in listeners.into_iter().flat_map(HashMap::values) {
                    inbox.put(&notification, outcome);
                }
            }
        }
    }
}

impl Inbox {
    /// Completes when the inbox may have notifications.
    pub async fn arrived(&self) {
        self.arrived.notified().await;
    }

    fn take(&self) -> Result<Vec<Arc<Notification>>> {
        let unread = std::mem::take(&mut *self.unread.lock());
        unread.lost.map_or(Ok(unread.notifications), Err)
    }

    fn put(&self, notification: &Arc<Notification>, outcome: CommitOutcome) {
        let mut unread = self.unread.lock();
        match outcome {
            CommitOutcome::Failed => return,
            // Sending could announce a change that never happened, and not sending could hide one.
            CommitOutcome::Unknown => {
                let message = "terminating connection because a notification may be lost";
                unread.lost = Some(Error::new(SqlState::ADMIN_SHUTDOWN, message));
            }
            CommitOutcome::Committed if unread.bytes > QUEUE_BYTES_MAX => {
                unread.notifications = Vec::new();
                unread.lost.get_or_insert_with(queue_full);
            }
            CommitOutcome::Committed => {
                unread.bytes += notification.bytes();
                unread.notifications.push(notification.clone());
            }
        }
        self.arrived.notify_one();
    }
}

fn queue_full() -> Error {
    Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        "too many notifications in the NOTIFY queue",
    )
}
