//! Runs the [index builds](pyql_db_server::index_builder) of a server, and drops what they leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime, TaskSet};
use pyql_catalog::schema::Schema;
use pyql_db_server::index_builder::{IndexBuilder, PROVISIONAL_PREFIX, ProvisionalIndex};
use pyql_engine::index_build::{BUILD_UNWANTED, BuildId, BuildState, PlannedChange};
use pyql_engine::{ErrorCode, StorageError};
use pyql_types::id::Index;
use tokio_util::sync::CancellationToken;

/// The number of builds at a time. An index of a partitioned table has one for each partition.
const BUILDS_MAX: usize = 1024;

/// The number of tries to drop unwanted indexes, and the pause after each. The next build or start
/// tries again.
const DROP_TRIES: u32 = 360;
const DROP_PAUSE: Duration = Duration::from_secs(5);

/// Ends a transaction that has read a table, and writes to it after online DDL has asked for its lock.
const MYSQL_DEADLOCK: ErrorCode = ErrorCode::Mysql(1213);

/// The builds of one database. They stop when this is dropped.
pub(super) struct IndexBuilds {
    shared: Arc<SharedBuilds>,
    tasks: TaskSet,
    has_swept: AtomicBool,
}

struct SharedBuilds {
    builder: Arc<dyn IndexBuilder>,
    runtime: Runtime,
    all: Mutex<Vec<ServerBuild>>,
    /// Held while the server builds or drops an index. Two builds would wait for each other.
    working: tokio::sync::Mutex<()>,
}

struct ServerBuild {
    id: BuildId,
    name: String,
    state: BuildState,
    asked: Instant,
    ended: CancellationToken,
}

impl IndexBuilds {
    pub(super) fn new(builder: Arc<dyn IndexBuilder>, runtime: &Runtime) -> IndexBuilds {
        let shared = SharedBuilds {
            builder,
            runtime: runtime.clone(),
            all: Mutex::default(),
            working: tokio::sync::Mutex::default(),
        };
        IndexBuilds {
            shared: Arc::new(shared),
            tasks: TaskSet::new(runtime),
            has_swept: AtomicBool::new(false),
        }
    }

    /// Drops what an earlier process has left. Only the first call has an effect.
    pub(super) fn sweep_once(&self) {
        if !self.has_swept.swap(true, Ordering::Relaxed) {
            let shared = self.shared.clone();
            self.tasks
                .spawn("drop indexes", async move { shared.sweep().await });
        }
    }

    /// Returns the state of a known build on a replica that has `applied`, and notes that it is wanted.
    pub(super) fn state(&self, id: BuildId, applied: Index) -> Option<BuildState> {
        let mut all = self.shared.all.lock();
        let build = all.iter_mut().find(|build| build.id == id)?;
        build.asked = self.shared.runtime.now();
        Some(match build.state {
            // The server keeps a finished index up to date.
            BuildState::Ready { is_valid, .. } => BuildState::Ready { applied, is_valid },
            other => other,
        })
    }

    /// Begins a build, or remembers that it is declined.
    pub(super) async fn begin(
        &self,
        id: BuildId,
        schema: &Arc<Schema>,
        planned: &PlannedChange,
    ) -> BuildState {
        let shared = &self.shared;
        let index = shared.builder.plan(schema, planned, &shared.runtime).await;
        let index = index
            .inspect_err(|error| tracing::debug!(%error, "no concurrent index build"))
            .ok()
            .flatten();
        let now = shared.runtime.now();
        let mut all = shared.all.lock();
        all.retain(|build| now.since(build.asked) < BUILD_UNWANTED);
        if let Some(known) = all.iter().find(|build| build.id == id) {
            return known.state;
        }
        let mut state = BuildState::Declined;
        if all.len() < BUILDS_MAX {
            let mut name = String::new();
            let ended = CancellationToken::new();
            if let Some(index) = index {
                (name, state) = (index.name.clone(), BuildState::Scanning(0, index.rows));
                self.tasks.spawn(
                    "build an index",
                    shared.clone().run(id, index, ended.clone()),
                );
            }
            all.push(ServerBuild {
                id,
                name,
                state,
                asked: now,
                ended,
            });
        }
        state
    }

    /// Ends a build. Its index is dropped unless a schema change has taken it over.
    pub(super) fn end(&self, id: BuildId) {
        let mut all = self.shared.all.lock();
        all.extract_if(.., |build| build.id == id)
            .for_each(|build| build.ended.cancel());
    }

    /// Drops all provisional indexes if one of them may have caused an error that it must not cause.
    /// Only a source may refuse rows for an index, and only while that is wanted. Returns whether
    /// the delivery should be repeated.
    pub(super) async fn give_way(&self, error: &StorageError) -> bool {
        if error.code() == Some(MYSQL_DEADLOCK) {
            return true;
        }
        let is_unwanted = |name: &String| {
            name.starts_with(PROVISIONAL_PREFIX)
                && !self
                    .shared
                    .all
                    .lock()
                    .iter()
                    .any(|build| build.name == *name)
        };
        let is_in_the_way = match error {
            StorageError::Refused { failure, .. } => {
                failure.constraint.as_ref().is_some_and(is_unwanted)
            }
            other => other.data_error().is_some(),
        };
        if !is_in_the_way {
            return false;
        }
        for build in self.shared.all.lock().iter_mut() {
            build.state = BuildState::Declined;
            build.ended.cancel();
        }
        let _working = self.shared.working.lock().await;
        self.shared.drop_unwanted("").await.is_ok()
    }
}

impl SharedBuilds {
    async fn run(self: Arc<Self>, id: BuildId, index: ProvisionalIndex, ended: CancellationToken) {
        let state = tokio::select! {
            biased;
            () = ended.cancelled() => BuildState::Declined,
            () = self.until_unwanted(id) => BuildState::Declined,
            error = self.build_and_keep(id, &index) => {
                tracing::warn!(%error, "an index was not built concurrently");
                match error {
                    StorageError::Locked { .. } => BuildState::Blocked,
                    _ => BuildState::Declined,
                }
            }
        };
        self.set_state(id, state);
        self.sweep().await;
    }

    /// Builds an index. Returns only if that fails.
    async fn build_and_keep(&self, id: BuildId, index: &ProvisionalIndex) -> StorageError {
        let built = async {
            let _working = self.working.lock().await;
            self.drop_unwanted(&index.name).await?;
            self.builder.build(index, &self.runtime).await
        };
        if let Err(error) = built.await {
            return error;
        }
        self.set_state(
            id,
            BuildState::Ready {
                applied: Index(0),
                is_valid: index.proves_rows,
            },
        );
        std::future::pending().await
    }

    async fn until_unwanted(&self, id: BuildId) {
        while self.is_wanted(id) {
            self.runtime.sleep(BUILD_UNWANTED / 6).await;
        }
    }

    fn is_wanted(&self, id: BuildId) -> bool {
        let now = self.runtime.now();
        self.all
            .lock()
            .iter()
            .any(|build| build.id == id && now.since(build.asked) < BUILD_UNWANTED)
    }

    fn set_state(&self, id: BuildId, state: BuildState) {
        let mut all = self.all.lock();
        if let Some(build) = all
            .iter_mut()
            .find(|build| build.id == id && !build.ended.is_cancelled())
        {
            build.state = state;
        }
    }

    /// Drops all provisional indexes but the finished ones that are wanted, and the one named `stale`.
    async fn drop_unwanted(&self, stale: &str) -> Result<(), StorageError> {
        let kept: Vec<String> = {
            let all = self.all.lock();
            let ready = all
                .iter()
                .filter(|build| matches!(build.state, BuildState::Ready { .. }));
            ready
                .map(|build| build.name.clone())
                .filter(|name| name != stale)
                .collect()
        };
        self.builder.drop_except(&kept, &self.runtime).await
    }

    async fn sweep(&self) {
        for _ in 0..DROP_TRIES {
            let working = self.working.lock().await;
            let Err(error) = self.drop_unwanted("").await else {
                return;
            };
            drop(working);
            tracing::debug!(%error, "provisional indexes are not dropped yet");
            self.runtime.sleep(DROP_PAUSE).await;
        }
        tracing::warn!(
            "indexes named _pyql_build_* could not be dropped; drop them in the database"
        );
    }
}
