//! The side effects of a statement's functions on its session, some of which wait for the end of
//! the transaction: advisory locks, notifications and settings.
//!
//! A statement may be evaluated several times. Its effects are therefore written to a journal.
//! Locks are taken at once, and a repeated evaluation finds them taken; everything else happens
//! when the statement has ended.

pub(crate) mod listener;
mod locks;
pub(crate) mod monitor;

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{MAX_IDENTIFIER_BYTES, Reservation};
use pyql_catalog::authors::Authors;
use pyql_expression::effects::{AdvisoryLock, Effects};
use pyql_expression::monitor::{Interrupt, Monitor};
use pyql_manager::monitoring::SessionEntry;
use pyql_parser::command::ChannelStatement;
use pyql_raft::command::CheckedCommand;
use pyql_replication::cluster::DataCluster;
use pyql_replication::logged_locks;
use pyql_transaction::lock::Owner;
use pyql_types::settings::Settings;
use pyql_types::signal::{HeldLock, Notification, Turn};

use crate::control::SessionControl;
use crate::settings::variables::SessionVariables;
use monitor::SessionMonitor;

/// The maximum length of a notification's payload, as in PostgreSQL.
const PAYLOAD_BYTES_MAX: usize = 7999;

/// The maximum number of effects of one statement.
const JOURNAL_MAX: usize = 1 << 20;

/// The owning handle to the effects of a session. Dropping it releases the session's advisory
/// locks and stops its listening, even if a context still refers to the effects.
pub(crate) struct OwnEffects(Arc<SessionEffects>);

/// The advisory locks and channels of a session, shared with the expressions that change them.
pub(crate) struct SessionEffects {
    cluster: Arc<DataCluster>,
    observer: SessionMonitor,
    /// The owner id of the session's advisory locks, which also identifies it as a listener.
    owner: Owner,
    /// Whether the session has ever asked for an advisory lock.
    has_locked: AtomicBool,
    /// Whether any statement has had [`StatementEffects::formats`]. It spares casts the mutex.
    has_changed_formats: AtomicBool,
    state: Mutex<EffectsState>,
}

#[derive(Default)]
struct EffectsState {
    process: i32,
    channels: Vec<String>,
    pending: Vec<PendingAction>,
    transaction_number: Option<i64>,
    statement: StatementEffects,
    logged: Option<LockLogState>,
}

/// The state of a session's advisory locks in the log.
struct LockLogState {
    session: u64,
    /// The locks in the log, or `None` if they are not known.
    held: Option<Vec<HeldLock>>,
    /// Whether the session keeps its locks when it moves to the next leader.
    moves: bool,
}

/// The state of a statement that has effects.
#[derive(Default)]
pub(crate) struct StatementEffects {
    /// The settings at the start of the statement. `None` if no such statement runs.
    variables: Option<Arc<SessionVariables>>,
    changed: Option<SessionVariables>,
    /// The part of `changed` that reads and prints values, once that part has changed.
    formats: Option<Arc<Settings>>,
    journal: Vec<SessionEffect>,
    /// For each lock operation of earlier evaluations, how often the current one has yet to repeat
    /// it.
    earlier: BTreeMap<LockStep, usize>,
    /// The lock for which the evaluation was abandoned.
    blocked: Option<AdvisoryLock>,
    has_new_lock: bool,
}

/// An entry in the journal of a statement.
pub(crate) enum SessionEffect {
    Step(LockStep),
    /// The session has tried to release a lock that it does not have.
    NotOwned(AdvisoryLock),
    Notify(Notification),
    /// The name under which the snapshot is to be exported.
    Export(String),
    /// A process id to interrupt, with its session if there is one.
    Interrupt(i32, Option<(Arc<SessionEntry>, Interrupt)>),
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
}

/// A change to the locks that outlast the transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LockStep {
    Lock(AdvisoryLock),
    Unlock(AdvisoryLock),
}

/// An action that waits for the end of the transaction.
enum PendingAction {
    Unlock(AdvisoryLock),
    /// A change of roles, which is logged if the transaction commits.
    Roles(Arc<CheckedCommand>),
    /// An action to run at the commit. Until then its memory is charged to the session.
    Commit {
        action: ChannelAction,
        _reservation: Reservation,
    },
}

/// A statement about channels, which takes effect when its transaction commits.
#[derive(Clone)]
pub(crate) enum ChannelAction {
    Listen(String),
    /// Stops listening on a channel, or with `None` on all.
    Unlisten(Option<String>),
    Notify(Arc<Notification>),
}

impl ChannelAction {
    /// Returns the notifications among some actions, without duplicates.
    pub(crate) fn distinct_notifications(actions: &[ChannelAction]) -> Vec<Arc<Notification>> {
        let mut seen = HashSet::new();
        let distinct = actions.iter().filter_map(|action| match action {
            ChannelAction::Notify(notification) if seen.insert(notification) => {
                Some(notification.clone())
            }
            _ => None,
        });
        distinct.collect()
    }
}

impl OwnEffects {
    /// Creates the effects of a session. `owner` is given for a resumed session, which may hold
    /// locks already.
    pub(crate) fn new(observer: SessionMonitor, owner: Option<Owner>) -> OwnEffects {
        let cluster = observer.cluster.clone();
        OwnEffects(Arc::new(SessionEffects {
            owner: owner.unwrap_or_else(|| cluster.locks.new_owner()),
            cluster,
            observer,
            has_locked: AtomicBool::new(owner.is_some()),
            has_changed_formats: AtomicBool::new(false),
            state: Mutex::default(),
        }))
    }

    pub(crate) fn shared(&self) -> Arc<SessionEffects> {
        self.0.clone()
    }
}

impl std::ops::Deref for OwnEffects {
    type Target = SessionEffects;

    fn deref(&self) -> &SessionEffects {
        &self.0
    }
}

impl Drop for OwnEffects {
    fn drop(&mut self) {
        let state = std::mem::take(&mut *self.state.lock());
        match &state.logged {
            None => self.cluster.advisory.leave(self.owner),
            Some(logged) if logged.moves => {}
            Some(logged) => logged_locks::release(&self.cluster, logged.session, self.owner),
        }
        for channel in &state.channels {
            self.cluster.channels.unlisten(channel, self.owner);
        }
    }
}

impl SessionEffects {
    /// Returns the owner of the session's advisory locks, which also names it as a listener.
    pub(crate) fn owner(&self) -> Owner {
        self.owner
    }

    /// Returns the process id that was sent to the client, or 0.
    pub(crate) fn process(&self) -> i32 {
        self.state.lock().process
    }

    pub(crate) fn set_process(&self, process: i32) {
        self.state.lock().process = process;
    }

    /// Whether advisory locks and notifications are logged. They are if there can be another
    /// leader and the data cluster is not the system cluster.
    pub(crate) fn logs_signals(&self) -> bool {
        self.observer.services.peers().is_some() && !self.cluster.is_system()
    }

    /// Converts a notification number of this leader to a position that is ordered across leaders.
    pub(crate) fn turn(&self, ticket: u64) -> Turn {
        Turn(
            self.observer
                .services
                .group
                .fencing_index()
                .unwrap_or_default(),
            ticket,
        )
    }

    /// Whether the session has ever asked for an advisory lock.
    pub(crate) fn has_locked(&self) -> bool {
        self.has_locked.load(Ordering::Acquire)
    }

    /// Lets the functions of a statement have effects, until [`SessionEffects::end_statement`].
    pub(crate) fn begin_statement(&self, variables: Arc<SessionVariables>) {
        self.state.lock().statement.variables = Some(variables);
    }

    /// Whether the running statement has taken a lock that the session did not have.
    pub(crate) fn has_new_lock(&self) -> bool {
        self.state.lock().statement.has_new_lock
    }

    /// Returns the lock for which the last evaluation of the statement was abandoned.
    pub(crate) fn take_blocked(&self) -> Option<AdvisoryLock> {
        self.state.lock().statement.blocked.take()
    }

    /// Returns the statement's journal. Locks that only an earlier evaluation has asked for
    /// are released, since the client does not know them.
    pub(crate) fn end_statement(&self) -> Vec<SessionEffect> {
        let statement = std::mem::take(&mut self.state.lock().statement);
        for (step, count) in statement.earlier {
            if let LockStep::Lock(lock) = step {
                for _ in 0..count {
                    self.cluster.advisory.unlock(self.owner, lock);
                }
            }
        }
        statement.journal
    }

    /// Releases the locks that these steps have taken and not released.
    pub(crate) fn undo(&self, steps: &[LockStep]) {
        let mut taken = BTreeMap::<AdvisoryLock, i64>::new();
        for step in steps {
            match step {
                LockStep::Lock(lock) => *taken.entry(*lock).or_default() += 1,
                LockStep::Unlock(lock) => *taken.entry(*lock).or_default() -= 1,
            }
        }
        for (lock, count) in taken {
            for _ in 0..count {
                self.cluster.advisory.unlock(self.owner, lock);
            }
        }
    }

    /// Suspends the statement while a routine runs. Also returns the effects that must be applied
    /// before the routine's own.
    pub(crate) fn suspend_statement(&self) -> (StatementEffects, Vec<SessionEffect>) {
        let mut statement = std::mem::take(&mut self.state.lock().statement);
        let due = statement
            .journal
            .extract_if(.., |effect| !matches!(effect, SessionEffect::Step(_)))
            .collect();
        (statement, due)
    }

    /// Resumes the statement with the settings that the routine has left.
    pub(crate) fn resume_statement(
        &self,
        mut statement: StatementEffects,
        variables: Arc<SessionVariables>,
    ) {
        if let Some(before) = &statement.variables
            && !Arc::ptr_eq(before, &variables)
        {
            statement.changed = Some(SessionVariables::clone(&variables));
            self.note_formats(&mut statement);
            statement.variables = Some(variables);
        }
        self.state.lock().statement = statement;
    }

    fn note_formats(&self, statement: &mut StatementEffects) {
        if let (Some(changed), Some(before)) = (&statement.changed, &statement.variables) {
            let formats = changed.settings();
            if statement.formats.is_some() || formats != before.settings() {
                statement.formats = Some(Arc::new(formats));
                self.has_changed_formats.store(true, Ordering::Release);
            }
        }
    }

    /// Gives the running statement other settings.
    pub(crate) fn follow_settings(&self, variables: Arc<SessionVariables>) {
        let statement = std::mem::take(&mut self.state.lock().statement);
        self.resume_statement(statement, variables);
    }

    /// Keeps LISTEN, UNLISTEN or NOTIFY for the commit. Returns the statement's tag.
    pub(crate) fn add_channel_statement(
        &self,
        statement: &ChannelStatement,
        control: &SessionControl,
    ) -> Result<&'static str> {
        let (tag, action) = match statement {
            ChannelStatement::Listen(channel) => ("LISTEN", ChannelAction::Listen(channel.clone())),
            ChannelStatement::Unlisten(channel) => {
                ("UNLISTEN", ChannelAction::Unlisten(channel.clone()))
            }
            ChannelStatement::Notify { channel, payload } => {
                let notification = notification(self.process(), channel, payload)?;
                ("NOTIFY", ChannelAction::Notify(Arc::new(notification)))
            }
        };
        self.at_commit(action, control).map(|()| tag)
    }

    /// Keeps an action for the commit. Fails if the session has no memory left for it.
    pub(crate) fn at_commit(&self, action: ChannelAction, control: &SessionControl) -> Result<()> {
        let _reservation = control.reserve(match &action {
            ChannelAction::Notify(notification) => notification.bytes(),
            _ => size_of::<PendingAction>() + MAX_IDENTIFIER_BYTES,
        })?;
        let pending = PendingAction::Commit {
            action,
            _reservation,
        };
        self.state.lock().pending.push(pending);
        Ok(())
    }

    pub(crate) fn commit_actions(&self) -> Vec<ChannelAction> {
        let state = self.state.lock();
        let actions = state.pending.iter().filter_map(|pending| match pending {
            PendingAction::Commit { action, .. } => Some(action.clone()),
            PendingAction::Unlock(_) | PendingAction::Roles(_) => None,
        });
        actions.collect()
    }

    /// Whether any action that waits for the commit passes a test.
    pub(crate) fn has_commit_action(&self, test: impl Fn(&ChannelAction) -> bool) -> bool {
        let passes = |pending: &PendingAction| matches!(pending, PendingAction::Commit { action, .. } if test(action));
        self.state.lock().pending.iter().any(passes)
    }

    pub(crate) fn add_role_change(&self, command: Arc<CheckedCommand>) {
        self.state
            .lock()
            .pending
            .push(PendingAction::Roles(command));
    }

    pub(crate) fn role_changes(&self) -> Vec<Arc<CheckedCommand>> {
        let state = self.state.lock();
        let commands = state.pending.iter().filter_map(|pending| match pending {
            PendingAction::Roles(command) => Some(command.clone()),
            PendingAction::Unlock(_) | PendingAction::Commit { .. } => None,
        });
        commands.collect()
    }

    /// Describes what waits for the end of the transaction, if anything does. The text completes
    /// the message "a transaction that …".
    pub(crate) fn describe_pending(&self) -> Option<&'static str> {
        Some(match self.state.lock().pending.first()? {
            PendingAction::Commit { .. } => "has executed LISTEN, UNLISTEN, or NOTIFY",
            PendingAction::Roles(_) => "has changed roles",
            PendingAction::Unlock(_) => "has advisory locks",
        })
    }

    /// Returns the position to which [`SessionEffects::roll_back`] can return.
    pub(crate) fn savepoint(&self) -> usize {
        self.state.lock().pending.len()
    }

    pub(crate) fn roll_back(&self, savepoint: usize) {
        let mut state = self.state.lock();
        let kept = savepoint.min(state.pending.len());
        let locks = state
            .pending
            .drain(kept..)
            .filter_map(|action| match action {
                PendingAction::Unlock(lock) => Some(lock),
                PendingAction::Commit { .. } | PendingAction::Roles(_) => None,
            });
        let locks: Vec<_> = locks.collect();
        if !locks.is_empty() {
            self.cluster.advisory.unlock_each(self.owner, locks);
        }
    }

    pub(crate) fn end_transaction(&self) {
        self.roll_back(0);
        self.state.lock().transaction_number = None;
    }

    /// Locks and returns the state. Fails if the journal cannot take another effect.
    fn running(&self) -> Result<MutexGuard<'_, EffectsState>> {
        let state = self.state.lock();
        if state.statement.variables.is_none() {
            return Err(Error::unsupported(
                "a function that changes the session at this place",
            ));
        }
        if state.statement.journal.len() >= JOURNAL_MAX {
            let message = "the statement has too many effects on its session";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(state)
    }

    fn entry(&self) -> Option<Arc<SessionEntry>> {
        let process = self.state.lock().process;
        let found = self.observer.services.registry().get(process);
        found.filter(|entry| {
            (entry.database, entry.owner) == (self.observer.cluster.id.oid(), self.owner.0)
        })
    }
}

impl StatementEffects {
    /// Whether an earlier evaluation has already performed this lock operation. If so, it is
    /// consumed.
    fn repeats(&mut self, step: LockStep) -> bool {
        let Some(count @ 1..) = self.earlier.get_mut(&step) else {
            return false;
        };
        *count -= 1;
        self.journal.push(SessionEffect::Step(step));
        true
    }
}

impl Effects for SessionEffects {
    fn interrupt(&self, process: i32, how: Interrupt, authors: &Authors) -> Result<bool> {
        let found = self
            .observer
            .interruptible(process, authors)?
            .map(|session| (session, how));
        let exists = found.is_some();
        let effect = SessionEffect::Interrupt(process, found);
        self.running()?.statement.journal.push(effect);
        Ok(exists)
    }

    fn addresses(&self) -> (Option<SocketAddr>, Option<SocketAddr>) {
        let client = self.entry().map(|entry| entry.client).unwrap_or_default();
        (client.address, client.server)
    }

    fn statement(&self) -> Option<Arc<str>> {
        let entry = self.entry()?;
        let activity = entry.activity.lock();
        let shown = || Arc::from(activity.statement.as_str());
        Some(activity.whole.clone().unwrap_or_else(shown))
    }

    fn monitor(&self) -> &dyn Monitor {
        &self.observer
    }

    fn lock(&self, lock: AdvisoryLock, waits: bool) -> Result<bool> {
        let mut state = self.running()?;
        let step = LockStep::Lock(lock);
        if state.statement.repeats(step) {
            return Ok(true);
        }
        let count = self
            .cluster
            .advisory
            .try_lock(self.owner, state.process, lock)?;
        self.has_locked.store(true, Ordering::Release);
        match count {
            0 if waits => {
                state.statement.blocked = Some(lock);
                return Err(Error::new(
                    SqlState::LOCK_NOT_AVAILABLE,
                    "could not obtain an advisory lock",
                ));
            }
            1.. if !lock.is_of_transaction => {
                state.statement.journal.push(SessionEffect::Step(step))
            }
            1 => state.pending.push(PendingAction::Unlock(lock)),
            _ => {}
        }
        state.statement.has_new_lock |= count == 1;
        Ok(count > 0)
    }

    fn unlock(&self, lock: AdvisoryLock) -> Result<bool> {
        let mut state = self.running()?;
        let step = LockStep::Unlock(lock);
        if state.statement.repeats(step) {
            return Ok(true);
        }
        let was_held = self.cluster.advisory.unlock(self.owner, lock);
        state.statement.journal.push(if was_held {
            SessionEffect::Step(step)
        } else {
            SessionEffect::NotOwned(lock)
        });
        Ok(was_held)
    }

    fn unlock_all(&self) -> Result<()> {
        let mut state = self.running()?;
        state.statement.earlier.clear();
        self.cluster.advisory.unlock_all(self.owner);
        Ok(())
    }

    fn notify(&self, channel: &str, payload: &str) -> Result<()> {
        let mut state = self.running()?;
        let notification = notification(state.process, channel, payload)?;
        state
            .statement
            .journal
            .push(SessionEffect::Notify(notification));
        Ok(())
    }

    fn channels(&self) -> Vec<String> {
        self.state.lock().channels.clone()
    }

    fn set(&self, name: &str, value: Option<&str>, is_local: bool) -> Result<String> {
        let statement = &mut self.running()?.statement;
        let initial = || statement.variables.as_deref().cloned().unwrap_or_default();
        let changed = statement.changed.get_or_insert_with(initial);
        changed.set(name, value)?;
        statement.journal.push(SessionEffect::Set {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            is_local,
        });
        let shown = changed.get(name);
        self.note_formats(statement);
        shown
    }

    fn changed_formats(&self) -> Option<Arc<Settings>> {
        let may_have = self.has_changed_formats.load(Ordering::Acquire);
        may_have.then(|| self.state.lock().statement.formats.clone())?
    }

    fn setting(&self, name: &str) -> Option<String> {
        // The settings do not have the modes of the transaction.
        if name.starts_with("transaction_") && name != "transaction_timeout" {
            return None;
        }
        self.state.lock().statement.changed.as_ref()?.get(name).ok()
    }

    fn export_snapshot(&self) -> Result<String> {
        if self.cluster.is_system() {
            return Err(Error::unsupported("a snapshot of the system database"));
        }
        let (high, low) = self.cluster.runtime.random_uuid().as_u64_pair();
        let name = format!("{:08X}-{:08X}-1", high >> 32, low as u32);
        let effect = SessionEffect::Export(name.clone());
        self.running()?.statement.journal.push(effect);
        Ok(name)
    }

    fn transaction_number(&self, assigns: bool) -> Option<i64> {
        let number = &mut self.state.lock().transaction_number;
        if assigns && number.is_none() {
            *number = Some(self.cluster.transaction_number());
        }
        *number
    }

    fn random_bytes(&self, bytes: &mut [u8]) {
        self.cluster.runtime.random_bytes(bytes);
    }

    fn mark(&self) -> usize {
        self.state.lock().statement.journal.len()
    }

    fn rewind(&self, mark: usize) {
        let statement = &mut self.state.lock().statement;
        statement.blocked = None;
        for effect in statement
            .journal
            .split_off(mark.min(statement.journal.len()))
        {
            if let SessionEffect::Step(step) = effect {
                *statement.earlier.entry(step).or_default() += 1;
            }
        }
        if let (Some(changed), Some(initial)) = (&mut statement.changed, &statement.variables) {
            changed.clone_from(initial);
            for effect in &statement.journal {
                if let SessionEffect::Set { name, value, .. } = effect {
                    // It has succeeded before.
                    let _ = changed.set(name, value.as_deref());
                }
            }
        }
        self.note_formats(statement);
    }
}

/// The error for a resumed session whose locks or notifications were lost with the earlier leader.
fn lost_with_leader(what: &str) -> Error {
    let message = format!("the session has lost {what} with the leader");
    Error::new(SqlState::ADMIN_SHUTDOWN, message)
}

/// Checks the texts of a notification.
fn notification(process: i32, channel: &str, payload: &str) -> Result<Notification> {
    let message = match channel.len() {
        0 => "channel name cannot be empty",
        length if length > MAX_IDENTIFIER_BYTES => "channel name too long",
        _ if payload.len() > PAYLOAD_BYTES_MAX => "payload string too long",
        _ => {
            return Ok(Notification {
                process,
                channel: channel.to_owned(),
                payload: payload.to_owned(),
            });
        }
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}
