//! Waits for advisory locks, and lets a session keep them when the leader changes.

use pyql_base::error::Result;
use pyql_expression::effects::{AdvisoryLock, Effects};
use pyql_replication::logged_locks;
use pyql_replication::transaction::WaitLimits;
use pyql_transaction::lock::Owner;
use pyql_types::signal::HeldLock;

use super::{LockLogState, OwnEffects, SessionEffects, lost_with_leader};

/// The maximum number of advisory locks that survive a failover, since each change logs all of
/// them.
const LOGGED_LOCKS_MAX: usize = 256;

impl SessionEffects {
    /// Waits for a lock and takes it. `transaction` is the session's, for finding deadlocks.
    pub(crate) async fn wait_for_lock(
        &self,
        lock: AdvisoryLock,
        transaction: Option<Owner>,
        limits: WaitLimits,
    ) -> Result<()> {
        let locks = &self.cluster.advisory;
        let granted = locks.wait(self.owner, transaction, lock);
        let waited = limits.wait(&self.cluster, granted).await;
        let taken = waited.and_then(|()| self.lock(lock, true));
        taken.map(drop).inspect_err(|_| locks.give_up(self.owner))
    }

    /// Releases all locks that would outlast the transaction, for DISCARD ALL.
    pub(crate) fn discard_locks(&self) {
        self.cluster.advisory.unlock_all(self.owner);
    }

    /// Returns the session's locks, up to one more than can be logged.
    pub(crate) fn held_locks(&self) -> Vec<HeldLock> {
        if self.has_locked() {
            self.cluster.advisory.held(self.owner, LOGGED_LOCKS_MAX + 1)
        } else {
            Vec::new()
        }
    }

    /// Whether the session's locks differ from those in the log.
    pub(crate) fn has_unlogged_locks(&self) -> bool {
        if !self.has_locked() {
            return false;
        }
        let held = self.held_locks();
        match &self.state.lock().logged {
            Some(logged) => logged.held.as_ref() != Some(&held),
            None => !held.is_empty(),
        }
    }

    /// Logs the locks of the relayed session with this number, and returns whether that was
    /// attempted. Unless it succeeds, the session cannot move to another leader.
    pub(crate) async fn log_locks(&self, session: u64) -> bool {
        let held = self.held_locks();
        if !self.logs_signals() || held.len() > LOGGED_LOCKS_MAX {
            return false;
        }
        let logged = logged_locks::log(&self.cluster, session, self.process(), held.clone()).await;
        let held = logged.ok().map(|()| held);
        let may_have_some = held.as_ref().is_none_or(|held| !held.is_empty());
        self.state.lock().logged = may_have_some.then_some(LockLogState {
            session,
            held,
            moves: false,
        });
        true
    }

    /// Prevents the logged locks from being released when the session is dropped at the end of the
    /// term.
    pub(crate) fn keep_locks(&self) {
        if let Some(logged) = &mut self.state.lock().logged {
            logged.moves = self.observer.services.group.leaving(false).is_cancelled();
        }
    }
}

impl OwnEffects {
    /// Takes over the locks of a resumed session. `told` has the locks that its client knows it
    /// holds.
    pub(crate) fn resume_locks(&mut self, session: u64, told: &[HeldLock]) -> Result<()> {
        if let Some(owner) = self.cluster.advisory.take_absent(session) {
            *self = OwnEffects::new(self.observer.clone(), Some(owner));
            self.state.lock().logged = Some(LockLogState {
                session,
                held: None,
                moves: false,
            });
        }
        if self.cluster.advisory.return_to(self.owner, told) {
            Ok(())
        } else {
            Err(lost_with_leader("its advisory locks"))
        }
    }
}
