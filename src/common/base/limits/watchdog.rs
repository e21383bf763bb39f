//! Keeps clients from using up the memory of the process, even where no other limit counts it.
//!
//! Every connection is a client ([`watch`]). A thread compares the allocator's count and the resident
//! memory with their limits. If either is too high, the thread empties the [`caches`] and chooses
//! the clients that hold the most.
//! Their work then fails with 53200 ([`check`]), and they are disconnected unless that frees
//! their memory. The log and the replicas are not clients, so they are never affected.
//!
//! The state is global, because the memory of a process is.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::attribution::{CLIENTS_MAX, ClientId};
use super::victims::{Holding, Thresholds, Verdict};
use super::{STATEMENT_BYTES_MIN, caches, memory, out_of_memory};
use crate::error::{Error, Result, SqlState};
use crate::platform;

/// The range of the time between two inspections. Fast growth of the heap wakes the thread early.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A chosen client is disconnected if no thread has worked for it for this time.
const IDLE_GRACE: Duration = Duration::from_millis(100);

/// The time for the running statement of a chosen client to fail and to free its memory.
const RUNNING_GRACE: Duration = Duration::from_secs(10);

/// For how long after a denied allocation another user cannot keep most of the memory.
const DENIAL_EFFECT: Duration = Duration::from_secs(1);

static THRESHOLDS: OnceLock<Thresholds> = OnceLock::new();
static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(Mutex::default);

type Disconnect = Arc<dyn Fn() + Send + Sync>;

#[derive(Default)]
struct Registry {
    clients: HashMap<ClientId, ClientState>,
    /// The ids for the counters of clients that have left.
    free: Vec<ClientId>,
    /// When each user was last denied memory, within [`DENIAL_EFFECT`]. `None` is the process itself.
    denied: HashMap<Option<Arc<str>>, Instant>,
}

#[derive(Default)]
struct ClientState {
    /// `None` until the client has authenticated.
    user: Option<Arc<str>>,
    disconnect: Option<Disconnect>,
    grace: Option<Grace>,
    is_disconnected: bool,
}

/// The times at which a chosen client is disconnected.
struct Grace {
    if_idle: Instant,
    if_running: Instant,
}

/// A client that is watched until this is dropped.
struct WatchedClient(ClientId);

/// Starts the watchdog for a process that may use `process_bytes`. Later calls have no effect.
pub fn start(process_bytes: usize) -> Result<()> {
    let thresholds = Thresholds {
        process_bytes,
        machine_bytes: usize::try_from(platform::machine_bytes()).unwrap_or(usize::MAX),
    };
    if THRESHOLDS.set(thresholds).is_err() {
        return Ok(());
    }
    let thread = thread::Builder::new().name("memory-watchdog".to_owned());
    let started = thread.spawn(move || run(thresholds));
    started.map(drop).map_err(|error| {
        let message = format!("the memory watchdog cannot be started: {error}");
        Error::new(SqlState::INSUFFICIENT_RESOURCES, message)
    })
}

/// The memory that the process may use, in bytes; `None` if the watchdog has not been started.
pub fn process_bytes() -> Option<usize> {
    THRESHOLDS.get().map(|thresholds| thresholds.process_bytes)
}

/// Runs the future that serves a new client, and charges its allocations to that client.
pub fn watch<F: Future>(serving: F) -> impl Future<Output = F::Output> {
    let client = WatchedClient::new();
    let serving = client.0.charge(serving);
    async move {
        let output = serving.await;
        drop(client);
        output
    }
}

/// Sets how the current client is disconnected. `disconnect` may be called more than once.
pub fn on_disconnect(disconnect: impl Fn() + Send + Sync + 'static) {
    with_current(|client| client.disconnect.replace(Arc::new(disconnect)));
}

/// Records that the current client has authenticated, with the key of its user's quotas.
pub fn set_user(user: &Arc<str>) {
    with_current(|client| client.user = Some(user.clone()));
}

/// Stops watching the current connection, which has turned out to carry replication.
pub fn exempt() {
    drop(WatchedClient(ClientId::current()));
}

/// Fails with 53200 if memory is short and the current client holds much of it.
pub fn check() -> Result<()> {
    let client = ClientId::current();
    // A loop of statements can allocate faster than the watchdog reacts.
    let is_too_large = THRESHOLDS.get().is_some_and(|thresholds| {
        client.held_bytes() > thresholds.large_bytes()
            && memory::of_process() > thresholds.process_bytes
    });
    if is_too_large || client.is_refused() {
        return Err(holds_too_much("out of memory"));
    }
    Ok(())
}

/// Fails if the process has no room to add `more` bytes to a response of `held` bytes. Small
/// responses always pass.
pub fn check_response(held: usize, more: usize) -> Result<()> {
    let lacks_room = |thresholds: &Thresholds| {
        memory::of_process().saturating_add(more) > thresholds.process_bytes
    };
    if held.saturating_add(more) > STATEMENT_BYTES_MIN && THRESHOLDS.get().is_some_and(lacks_room) {
        return Err(out_of_memory(
            "The text of the result needs more memory than the server has left.".to_owned(),
            "Select fewer or smaller values, or raise --memory.",
        ));
    }
    Ok(())
}

/// Records that the current client was denied memory because the process holds too much.
pub(super) fn note_denied() {
    let user = with_current(|client| client.user.clone()).flatten();
    REGISTRY.lock().denied.insert(user, Instant::now());
}

/// The error for the current client if the watchdog has disconnected it.
pub fn disconnect_reason() -> Option<Error> {
    let is_disconnected = with_current(|client| client.is_disconnected)?;
    is_disconnected.then(|| holds_too_much("terminating connection due to lack of memory"))
}

fn holds_too_much(message: &str) -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, message)
        .detail("The server is low on memory, and this session or its user holds a large part.")
        .hint("Use fewer sessions, temporary objects or prepared statements, or raise --memory.")
}

fn with_current<T>(change: impl FnOnce(&mut ClientState) -> T) -> Option<T> {
    let mut registry = REGISTRY.lock();
    registry.clients.get_mut(&ClientId::current()).map(change)
}

impl WatchedClient {
    fn new() -> WatchedClient {
        let mut registry = REGISTRY.lock();
        // Without free ids, the positions from 1 to the number of clients are in use.
        let position = registry.clients.len() + 1;
        let unused = || (position < CLIENTS_MAX).then(|| ClientId(position as u64).successor());
        let Some(id) = registry.free.pop().or_else(unused) else {
            return WatchedClient(ClientId::NONE);
        };
        registry.clients.insert(id, ClientState::default());
        WatchedClient(id)
    }
}

impl Drop for WatchedClient {
    fn drop(&mut self) {
        let mut registry = REGISTRY.lock();
        if registry.clients.remove(&self.0).is_some() {
            registry.free.push(self.0.successor());
        }
    }
}

fn run(thresholds: Thresholds) {
    // The lowest allocated memory since the caches were emptied. Without growth they are still empty.
    let mut lowest = 0;
    loop {
        if thresholds.must_clear_caches(memory::of_process(), lowest) {
            caches::clear_all();
            lowest = usize::MAX;
        }
        let resident = || platform::resident_bytes().unwrap_or(0) as usize;
        let mut resident_excess = thresholds.resident_excess(resident());
        if resident_excess > 0 {
            // No client is to blame for memory that is already free.
            memory::purge();
            resident_excess = thresholds.resident_excess(resident());
        }
        let allocated = memory::of_process();
        let excess = thresholds.allocated_excess(allocated).max(resident_excess);
        lowest = lowest.min(allocated);
        let holdings = holdings();
        let excess = excess.max(thresholds.unfair_excess(&holdings, &denied_users()));
        let verdicts = thresholds.choose(holdings, excess);
        for (disconnect, user, bytes) in enforce(&verdicts) {
            disconnect();
            // Anyone can open connections, and must not be able to flood the log with them.
            if let Some(user_id) = user.as_deref() {
                tracing::warn!(user_id, bytes, "low on memory: a client is disconnected");
            }
        }
        thread::sleep(PAUSE_MIN);
        if verdicts.is_empty() {
            memory::wait_until_above(allocated + thresholds.growth_bytes(), PAUSE_MAX);
        }
    }
}

fn denied_users() -> Vec<Option<Arc<str>>> {
    let mut registry = REGISTRY.lock();
    registry.denied.retain(|_, at| at.elapsed() < DENIAL_EFFECT);
    registry.denied.keys().cloned().collect()
}

fn holdings() -> Vec<Holding> {
    let registry = REGISTRY.lock();
    let holdings = registry.clients.iter().map(|(id, state)| Holding {
        client: *id,
        user: state.user.clone(),
        bytes: id.held_bytes(),
    });
    holdings.collect()
}

/// Marks the clients whose work is refused. Returns the clients to disconnect now, each with its
/// user and its memory.
fn enforce(verdicts: &HashMap<ClientId, Verdict>) -> Vec<(Disconnect, Option<Arc<str>>, usize)> {
    let now = Instant::now();
    let mut due = Vec::new();
    for (id, state) in &mut REGISTRY.lock().clients {
        let verdict = verdicts.get(id);
        id.set_refused(verdict.is_some() || state.is_disconnected);
        if verdict != Some(&Verdict::Release) {
            state.grace = None;
            continue;
        }
        let grace = state.grace.get_or_insert(Grace {
            if_idle: now + IDLE_GRACE,
            if_running: now + RUNNING_GRACE,
        });
        if id.is_running() || state.is_disconnected {
            grace.if_idle = now + IDLE_GRACE;
        }
        // An unauthenticated client has no statement whose failure could free its memory.
        let is_due = state.user.is_none() || now >= grace.if_idle.min(grace.if_running);
        if is_due && let Some(disconnect) = &state.disconnect {
            due.push((disconnect.clone(), state.user.clone(), id.held_bytes()));
            state.is_disconnected = true;
            state.grace = None;
        }
    }
    due
}
