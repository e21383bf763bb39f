//! Lets a session keep its advisory locks and get all its notifications when the leader changes.

use pyql_base::error::{Error, Result, SqlState};
use pyql_leader::logged_locks;
use pyql_types::signal::{HeldLock, Turn};

use super::Session;
use super::effects::{Logged, OwnEffects};

/// A session with more advisory locks ends with its leader, since each change logs all of them.
const LOGGED_LOCKS_MAX: usize = 256;

impl Session {
    /// Whether there can be another leader, and the data cluster has a place in the log.
    pub(super) fn logs_signals(&self) -> bool {
        self.dispatch.peers().is_some() && !self.cluster.is_system()
    }

    pub(super) fn turn(&self, ticket: u64) -> Turn {
        Turn(self.dispatch.group.opening().unwrap_or_default(), ticket)
    }

    /// Up to which turn the session has taken its notifications, if it listens.
    pub fn heard(&self) -> Option<Turn> {
        self.heard.filter(|_| self.logs_signals())
    }

    pub(super) fn held_locks(&self) -> Vec<HeldLock> {
        if self.effects.has_locked() {
            self.cluster
                .advisory
                .held(self.effects.owner, LOGGED_LOCKS_MAX + 1)
        } else {
            Vec::new()
        }
    }

    /// Whether the session's advisory locks differ from those in the log.
    pub fn has_unlogged_locks(&self) -> bool {
        if !self.effects.has_locked() {
            return false;
        }
        let held = self.held_locks();
        self.effects
            .state
            .lock()
            .logged
            .as_ref()
            .map_or(!held.is_empty(), |it| it.held.as_ref() != Some(&held))
    }

    /// Logs the advisory locks of a relayed session. If that fails, it cannot move to another leader.
    pub async fn log_locks(&mut self) {
        let held = self.held_locks();
        let Some(relayed) = self
            .relayed
            .filter(|_| self.logs_signals() && held.len() <= LOGGED_LOCKS_MAX)
        else {
            return;
        };
        let session = relayed.session;
        let process = self.effects.state.lock().process;
        let logged = logged_locks::log(&self.cluster, session, process, held.clone()).await;
        let held = logged.ok().map(|()| held);
        let may_have_some = held.as_ref().is_none_or(|it| !it.is_empty());
        self.effects.state.lock().logged = may_have_some.then_some(Logged {
            session,
            held,
            moves: false,
        });
        self.state_due = true;
    }

    /// Leaves the logged locks as they are when the session is dropped, if the term is ending.
    pub fn keep_locks(&mut self) {
        if let Some(logged) = &mut self.effects.state.lock().logged {
            logged.moves = self.dispatch.group.leaving(false).is_cancelled();
        }
    }

    /// Takes over the advisory locks of which the client of a resumed session knows.
    pub(super) fn resume_locks(&mut self, session: u64, told: &[HeldLock]) -> Result<()> {
        if let Some(owner) = self.cluster.advisory.take_absent(session) {
            self.effects = OwnEffects::new(self.effects.observer.clone(), Some(owner));
            self.effects.state.lock().logged = Some(Logged {
                session,
                held: None,
                moves: false,
            });
        }
        if self.cluster.advisory.return_to(self.effects.owner, told) {
            Ok(())
        } else {
            Err(lost("its advisory locks"))
        }
    }

    /// Listens on the channels of a resumed session, beginning after a turn.
    pub(super) async fn resume_listening(
        &mut self,
        channels: &[String],
        heard: Option<Turn>,
    ) -> Result<()> {
        if channels.is_empty() {
            return Ok(());
        }
        // A listener expects to find the rows of the transaction that notifies it.
        let opening = self.turn(0).0;
        drop(
            self.cluster
                .replicas
                .stable_watch()
                .wait_for(|stable| *stable >= opening)
                .await,
        );
        let missed = |ticket| {
            self.cluster
                .log
                .with_signals(self.cluster.id, |it| it.between(heard?, self.turn(ticket)))
        };
        let inbox = self
            .cluster
            .channels
            .listen_again(channels, self.effects.owner, missed);
        (self.inbox, self.heard) = (Some(inbox.ok_or_else(|| lost("notifications"))?), heard);
        self.effects.state.lock().channels = channels.to_vec();
        Ok(())
    }
}

fn lost(what: &str) -> Error {
    Error::new(
        SqlState::ADMIN_SHUTDOWN,
        format!("the session has lost {what} with the leader"),
    )
}
