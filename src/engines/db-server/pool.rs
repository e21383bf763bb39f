//! The read-only connections to a database.
//!
//! All databases of one server that this process serves share one budget of connections, so that
//! the server has room for its other clients.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_types::id::SchemaVersion;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection::{Result, Server};
use crate::snapshot::{IdleReader, ServerSnapshot};

/// The default of [`connections_max`].
pub const CONNECTIONS_DEFAULT: usize = 30;

/// The [share](scaled) of the connections that clients can keep with cursors and snapshots.
const HELD_SHARE: usize = 22;

/// The maximum time to wait for a connection that is in use. Clients have their own timeouts.
const WAIT_MAX: Duration = Duration::from_secs(120);

static CONNECTIONS_MAX: AtomicUsize = AtomicUsize::new(CONNECTIONS_DEFAULT);

/// The budgets by the addresses of their servers.
static BUDGETS: Mutex<BTreeMap<String, Weak<Budget>>> = Mutex::new(BTreeMap::new());

/// The maximum number of reading connections to one server, in use or idle.
pub fn connections_max() -> usize {
    CONNECTIONS_MAX.load(Ordering::Relaxed)
}

/// Sets [`connections_max`] for this process. Must be called before a replica is opened.
pub fn set_connections_max(count: usize) {
    CONNECTIONS_MAX.store(count, Ordering::Relaxed);
}

/// The part of [`connections_max`] that is `share` connections in a pool of the default size.
pub fn scaled(share: usize) -> usize {
    (share * connections_max() / CONNECTIONS_DEFAULT).max(1)
}

/// The reading connections to one database.
pub struct ReaderPool {
    server: Arc<dyn Server>,
    runtime: Runtime,
    budget: Arc<Budget>,
    /// A random number that marks the connections since the last [`ReaderPool::clear`].
    generation: AtomicU64,
}

struct Budget {
    /// Each connection in use has a permit.
    places: Arc<Semaphore>,
    held: Arc<Semaphore>,
    /// The idle connections to all databases, the least recently used first.
    idle: Mutex<Vec<IdleReader>>,
}

/// Ties a connection to its pool. Dropping the connection frees its place in the budget.
#[derive(Default)]
pub(crate) struct Loan {
    generation: u64,
    place: Option<OwnedSemaphorePermit>,
}

impl Budget {
    fn of(address: String) -> Arc<Budget> {
        let mut all = BUDGETS.lock();
        all.retain(|_, snapshot| snapshot.strong_count() > 0);
        if let Some(known) = all.get(&address).and_then(Weak::upgrade) {
            return known;
        }
        let budget = Arc::new(Budget {
            places: Arc::new(Semaphore::new(connections_max())),
            held: Arc::new(Semaphore::new(scaled(HELD_SHARE))),
            idle: Mutex::default(),
        });
        all.insert(address, Arc::downgrade(&budget));
        budget
    }

    /// Takes an idle connection, or else makes room for a new one. The caller has a permit.
    fn take_idle(&self, generation: u64) -> Option<IdleReader> {
        let mut idle = self.idle.lock();
        idle.retain(|reader| !reader.is_closed());
        if let Some(at) = idle
            .iter()
            .rposition(|reader| reader.loan.generation == generation)
        {
            return Some(idle.remove(at));
        }
        let excess = idle.len().saturating_sub(self.places.available_permits());
        idle.drain(..excess);
        None
    }
}

impl ReaderPool {
    /// Creates a pool without connections.
    pub fn new(server: &Arc<dyn Server>, runtime: &Runtime) -> ReaderPool {
        ReaderPool {
            server: server.clone(),
            runtime: runtime.clone(),
            budget: Budget::of(server.server_address()),
            generation: AtomicU64::new(runtime.random_u64()),
        }
    }

    /// Returns a connection, which may have been lost without notice while it was idle.
    pub async fn take(&self) -> Result<IdleReader> {
        let place = self.budget.places.clone().acquire_owned();
        let Ok(Ok(place)) = self.runtime.timeout(WAIT_MAX, place).await else {
            return Err(StorageError::failed(format!(
                "all {} reading connections to the server are in use; see --read-connections",
                connections_max()
            )));
        };
        let generation = self.generation.load(Ordering::Acquire);
        let mut reader = match self.budget.take_idle(generation) {
            Some(idle) => idle,
            None => IdleReader::connect(&*self.server, &self.runtime).await?,
        };
        reader.loan = Loan {
            generation,
            place: Some(place),
        };
        Ok(reader)
    }

    /// Returns a connection that has just responded.
    pub async fn responsive(&self) -> Result<IdleReader> {
        let mut reader = self.take().await?;
        if reader.responds().await {
            return Ok(reader);
        }
        drop(reader);
        self.clear();
        self.take().await
    }

    /// Opens a snapshot on a connection of this pool, or on a new connection if that fails.
    pub async fn pin(&self, reader: IdleReader) -> Result<ServerSnapshot> {
        let was_idle = reader.schema().is_some();
        match reader.pin().await {
            Err(_) if was_idle => self.responsive().await?.pin().await,
            pinned => pinned,
        }
    }

    /// Makes a connection read the current schema, unless it knows this version.
    pub async fn with_schema(
        &self,
        reader: IdleReader,
        version: SchemaVersion,
    ) -> Result<(IdleReader, Arc<Schema>)> {
        if let Some(schema) = reader
            .schema()
            .filter(|schema| schema.version == version)
            .cloned()
        {
            return Ok((reader, schema));
        }
        let snapshot = Box::pin(self.pin(reader)).await?;
        let schema = snapshot.schema.clone();
        Ok((snapshot.end().await?, schema))
    }

    /// The schema of the idle connection that would be taken next.
    pub fn schema(&self) -> Option<Arc<Schema>> {
        let generation = self.generation.load(Ordering::Acquire);
        let idle = self.budget.idle.lock();
        let next = idle
            .iter()
            .rfind(|reader| reader.loan.generation == generation)?;
        next.schema().cloned()
    }

    /// The number of connections to the server that are in use, for all of its databases.
    pub fn in_use(&self) -> usize {
        connections_max().saturating_sub(self.budget.places.available_permits())
    }

    /// Allows a client to keep a connection for as long as it likes. `None` if too many do.
    pub fn hold(&self) -> Option<OwnedSemaphorePermit> {
        self.budget.held.clone().try_acquire_owned().ok()
    }

    /// Ends a snapshot and keeps its connection.
    pub async fn end(&self, snapshot: ServerSnapshot) {
        if let Ok(reader) = snapshot.end().await {
            self.keep(reader);
        }
    }

    /// Keeps a connection for later reads.
    pub fn keep(&self, mut reader: IdleReader) {
        let mut idle = self.budget.idle.lock();
        if reader.loan.generation == self.generation.load(Ordering::Acquire) {
            drop(reader.loan.place.take());
            idle.push(reader);
        }
    }

    /// Closes the idle connections, and the others when they are returned.
    pub fn clear(&self) {
        let old = self
            .generation
            .swap(self.runtime.random_u64(), Ordering::AcqRel);
        self.budget
            .idle
            .lock()
            .retain(|reader| reader.loan.generation != old);
    }
}

impl Drop for ReaderPool {
    fn drop(&mut self) {
        self.clear();
    }
}
