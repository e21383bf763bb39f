//! Cancels the running statement of a session from another task.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_leader::refused::cancelled;
use tokio_util::sync::CancellationToken;

/// Cancels the statement that a session is running or about to run, even while
/// it is being planned.
#[derive(Clone)]
pub struct Canceller(Arc<Cancel>);

/// Returns whether the client has disconnected.
type IsGone = Box<dyn Fn() -> bool + Send + Sync>;

/// The cancellation token of a session.
#[derive(Default)]
pub(super) struct Cancel {
    token: Mutex<CancellationToken>,
    /// For functions that block the task that would notice a disconnect.
    is_client_gone: OnceLock<IsGone>,
    /// Whether the session has completed everything that the client sent.
    idle: AtomicBool,
}

impl Canceller {
    pub fn cancel(&self) {
        self.0.token.lock().cancel();
    }

    /// Completes when the running statement is cancelled.
    pub fn cancelled(&self) -> impl Future<Output = ()> + use<> {
        self.0.token().cancelled_owned()
    }

    /// Whether there is no statement to cancel.
    pub fn is_idle(&self) -> bool {
        self.0.idle.load(Ordering::Acquire)
    }
}

impl Cancel {
    /// Returns a handle with which another task can cancel the statement.
    pub(super) fn canceller(self: &Arc<Self>) -> Canceller {
        Canceller(self.clone())
    }

    /// Resets a cancellation after the statement has ended.
    pub(super) fn forget(&self) {
        let mut token = self.token.lock();
        if token.is_cancelled() {
            *token = CancellationToken::new();
        }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.token.lock().is_cancelled()
    }

    /// Sets how a long calculation learns that the client has disconnected.
    pub(super) fn watch_client(&self, is_gone: IsGone) {
        // A session has only one client.
        let _ = self.is_client_gone.set(is_gone);
    }

    /// Whether a long calculation must end. Cancels the statement if its client
    /// has disconnected.
    pub(super) fn is_unwanted(&self) -> bool {
        if self.is_cancelled() {
            return true;
        }
        let is_gone = self.is_client_gone.get().is_some_and(|is_gone| is_gone());
        if is_gone {
            self.token.lock().cancel();
        }
        is_gone
    }

    pub(super) fn token(&self) -> CancellationToken {
        self.token.lock().clone()
    }

    /// Records whether the session waits for the client or has received a
    /// message.
    pub(super) fn set_idle(&self, idle: bool) {
        if !idle {
            // A cancel request that arrived while the session was idle has no
            // effect.
            self.forget();
        }
        self.idle.store(idle, Ordering::Release);
    }
}

/// Fails with 57014 if the token was cancelled.
pub(super) fn check_cancel(token: &CancellationToken) -> Result<()> {
    if token.is_cancelled() {
        Err(cancelled())
    } else {
        Ok(())
    }
}
