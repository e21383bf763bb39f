//! Cancel requests, which arrive on a connection of their own and identify a
//! session by a secret key. The key does not say on which node the session runs, so
//! these requests are passed on to all.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::Mutex;
use pyql_auth::same_secret;
use pyql_session::Canceller;
use pyql_types::id::NodeId;
use rand::Rng;

use super::message::MessageReader;

/// The length of the secret in protocol 3.0.
const SHORT_SECRET: usize = 4;

/// The length of the secret since protocol 3.2.
const LONG_SECRET: usize = 32;

/// How often, and at which interval, a cancel request checks whether an idle
/// session has begun a statement.
const IDLE_CHECKS: u32 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// The number of requests that are remembered for sessions that have lost their leader.
const RECENT_MAX: usize = 1024;

/// The last cancel requests that this node has received, with their numbers.
#[derive(Default)]
pub(super) struct RecentCancels {
    count: AtomicU64,
    bodies: Mutex<VecDeque<(u64, Vec<u8>)>>,
}

impl RecentCancels {
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    pub(super) fn note(&self, body: &[u8]) {
        if body.len() <= size_of::<i32>() + LONG_SECRET {
            let mut bodies = self.bodies.lock();
            bodies.truncate(RECENT_MAX - 1);
            bodies.push_front((self.count.fetch_add(1, Ordering::AcqRel), body.to_vec()));
        }
    }

    /// Whether a cancel request for a session has arrived after the first `count` requests.
    pub(super) fn has_after(&self, count: u64, (process, secret): &(i32, Vec<u8>)) -> bool {
        let key = [&process.to_be_bytes()[..], secret].concat();
        self.bodies
            .lock()
            .iter()
            .any(|(number, body)| *number >= count && same_secret(body, &key))
    }
}

/// The sessions that can be cancelled, by process id.
pub(super) struct Cancels {
    sessions: DashMap<i32, CancelEntry>,
    last: AtomicI32,
}

struct CancelEntry {
    secret: Vec<u8>,
    canceller: Canceller,
    /// The client's node, if it answers reads itself.
    reader: Option<NodeId>,
}

/// The entry of a session, which is removed when this is dropped.
pub(super) struct CancelRegistration {
    cancels: Arc<Cancels>,
    pub(super) process: i32,
    pub(super) secret: Vec<u8>,
}

impl Default for Cancels {
    fn default() -> Cancels {
        // Sessions keep their ids when they move to another leader.
        let last = AtomicI32::new(rand::random_range(0..1 << 30));
        Cancels {
            sessions: DashMap::new(),
            last,
        }
    }
}

impl Cancels {
    pub(super) fn register(
        self: &Arc<Self>,
        canceller: Canceller,
        long: bool,
    ) -> CancelRegistration {
        let length = if long { LONG_SECRET } else { SHORT_SECRET };
        let mut secret = vec![0; length];
        rand::rng().fill_bytes(&mut secret);
        let mut entry = CancelEntry {
            secret: secret.clone(),
            canceller,
            reader: None,
        };
        loop {
            let process = self.last.fetch_add(1, Ordering::Relaxed) & i32::MAX;
            match self.sessions.entry(process) {
                dashmap::Entry::Vacant(vacant) if process != 0 => {
                    vacant.insert(entry);
                    return CancelRegistration {
                        cancels: self.clone(),
                        process,
                        secret,
                    };
                }
                // The process id is in use, because the counter has wrapped
                // around.
                _ => entry = CancelEntry { ..entry },
            }
        }
    }

    /// Registers a session under the cancel key that another node has given its client. Returns
    /// `None` if the key is in use.
    pub(super) fn register_as(
        self: &Arc<Self>,
        process: i32,
        secret: &[u8],
        canceller: Canceller,
    ) -> Option<CancelRegistration> {
        let dashmap::Entry::Vacant(vacant) = self.sessions.entry(process) else {
            return None;
        };
        vacant.insert(CancelEntry {
            secret: secret.to_vec(),
            canceller,
            reader: None,
        });
        Some(CancelRegistration {
            cancels: self.clone(),
            process,
            secret: secret.to_vec(),
        })
    }

    /// Notes at which node the reads of a session are answered.
    pub(super) fn set_reader(&self, process: i32, reader: Option<NodeId>) {
        if let Some(mut entry) = self.sessions.get_mut(&process) {
            entry.reader = reader;
        }
    }

    /// Cancels the statement of the session that the request identifies. A
    /// wrong secret is ignored without an error. Returns whether the session is known to run
    /// nothing on other nodes.
    ///
    /// The statement may have been sent before the request but not read yet, so
    /// this waits a little if the session is idle. The client waits until this
    /// connection is closed, so statements that it sends later are not
    /// cancelled.
    pub(super) async fn request(&self, body: &[u8]) -> bool {
        let Some((canceller, reader)) = self.named(body) else {
            return false;
        };
        for _ in 0..IDLE_CHECKS {
            if !canceller.is_idle() {
                canceller.cancel();
                return true;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        reader.is_none()
    }

    fn named(&self, body: &[u8]) -> Option<(Canceller, Option<NodeId>)> {
        let mut reader = MessageReader::new(body);
        let process = reader.i32().ok()?;
        let entry = self.sessions.get(&process)?;
        let is_known = same_secret(&entry.secret, reader.rest());
        is_known.then(|| (entry.canceller.clone(), entry.reader))
    }

    /// Cancels the statements of this node's own clients.
    pub(super) fn all(&self) {
        for entry in self
            .sessions
            .iter()
            .filter(|session| session.reader.is_none())
        {
            entry.canceller.cancel();
        }
    }
}

impl Drop for CancelRegistration {
    fn drop(&mut self) {
        self.cancels.sessions.remove(&self.process);
    }
}
