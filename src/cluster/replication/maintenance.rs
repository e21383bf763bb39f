//! Runs VACUUM, ANALYZE and REINDEX on the servers of external replicas, and asks them for statistics.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::EngineKind;
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_engine::source::maintenance::{Maintenance, MaintenanceKind, ServerMessage};
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};
use pyql_types::id::ReplicaId;

use crate::replica::{ReplicaHandle, Replicas};

/// The timeout for a server's statistics, after which they are unknown.
const STATISTICS_MAX: Duration = Duration::from_secs(10);

/// Statistics that take longer than this are reused for [`REUSE_FACTOR`] times their duration, so that
/// monitoring takes little of the server's time.
const QUICK_MAX: Duration = Duration::from_millis(100);
const REUSE_FACTOR: u32 = 10;

/// The age from which statistics are no longer shown, unless they may still be reused.
const SHOWN_MAX: Duration = Duration::from_secs(60);

/// The time for which a mirror may catch up after its tables were locked, and the interval of the checks.
const RETURN_MAX: Duration = Duration::from_secs(300);
const RETURN_POLL: Duration = Duration::from_millis(100);

/// The maintenance of one data cluster's servers.
#[derive(Default)]
pub struct Servers {
    /// Held by a statement that locks tables, so that no table is locked on two servers at once.
    locking: tokio::sync::Mutex<()>,
    /// Held while statistics are read.
    reading: tokio::sync::Mutex<()>,
    last: Mutex<Option<Reading>>,
}

struct Reading {
    statistics: Arc<ServerStatistics>,
    began: Instant,
    reused_until: Instant,
}

/// The external replicas that are in sync, with the source last.
fn in_sync(replicas: &Replicas) -> Vec<Arc<ReplicaHandle>> {
    let source = replicas.source().map(|own| own.id);
    let mut all = replicas.handles_in_sync();
    all.retain(|handle| handle.endpoint.agent().is_some());
    all.sort_by_key(|handle| Some(handle.id) == source);
    all
}

/// Whether a statement keeps readers or writers from its tables.
fn locks_tables(work: &Maintenance) -> bool {
    let is_on = |name: &str| work.options.iter().any(|own| *own == [name, "true"]);
    is_on("full") || work.kind == MaintenanceKind::Reindex && !is_on("concurrently")
}

fn is_in_sync(replicas: &Replicas, id: ReplicaId) -> bool {
    replicas.handles_in_sync().iter().any(|own| own.id == id)
}

/// Waits for a mirror that has left the in-sync set while its tables were locked.
async fn await_return(replicas: &Replicas, id: ReplicaId) -> Result<()> {
    let returned = async {
        while !is_in_sync(replicas, id) {
            replicas.runtime.sleep(RETURN_POLL).await;
        }
    };
    replicas.runtime.timeout(RETURN_MAX, returned).await.map_err(|_| {
        let message = format!("replica {id} has run the statement, but is not back in sync, so the other servers have not run it");
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint("Repeat the statement when pyql.replicas shows that it is in sync.")
    })
}

/// Returns the messages of the server; `None` if its engine has no such statement.
async fn run_on(handle: &ReplicaHandle, work: &Maintenance) -> Result<Option<Vec<ServerMessage>>> {
    let (state, message) = match handle
        .endpoint
        .ask_source(SourceRequest::Maintain(work.clone()))
        .await
    {
        Ok(SourceAnswer::Maintained(Ok(messages))) => return Ok(Some(messages)),
        // These would tell the client that its own connection is lost.
        Ok(SourceAnswer::Maintained(Err(failure)))
            if failure.state.starts_with(b"08") || failure.state.starts_with(b"57P") =>
        {
            (SqlState::SYSTEM_ERROR, failure.message)
        }
        Ok(SourceAnswer::Maintained(Err(failure))) => (failure.sql_state(), failure.message),
        Ok(_) => return Ok(None),
        Err(SourceError::Busy(reason)) => (SqlState::LOCK_NOT_AVAILABLE, reason),
        Err(other) => (SqlState::SYSTEM_ERROR, other.reason().to_owned()),
    };
    let detail = format!("This error comes from the server of replica {}.", handle.id);
    Err(Error::new(state, message.replace('\0', " ")).detail(detail))
}

impl Servers {
    /// Runs a statement on one server after the other, and returns their messages. A replica that does
    /// not run it gets a warning. Fails with the first error of a server.
    pub async fn maintain(
        &self,
        replicas: &Replicas,
        work: &Maintenance,
    ) -> Result<Vec<ServerMessage>> {
        let alone = if locks_tables(work) {
            Some(self.locking.lock().await)
        } else {
            None
        };
        let mut messages = Vec::new();
        let mut done = Vec::new();
        for handle in in_sync(replicas) {
            if alone.is_some()
                && let Some(last) = done.last()
            {
                await_return(replicas, *last).await?;
            }
            let id = handle.id;
            let Some(own) = run_on(&handle, work).await? else {
                continue;
            };
            done.push(id);
            messages.extend(own.into_iter().map(|message| ServerMessage {
                text: format!("replica {id}: {}", message.text.replace('\0', " ")),
                ..message
            }));
        }
        if let Some(last) = self.last.lock().as_mut() {
            last.reused_until = last.began;
        }
        let definition = replicas.definition();
        let all = definition.iter().flat_map(|own| own.replicas.values());
        for replica in all.filter(|own| own.location.is_remote() && !done.contains(&own.id)) {
            let engine = replicas.handle(replica.id).map(|own| own.endpoint.engine());
            let reason = match engine {
                Some(EngineKind::Mysql | EngineKind::Sqlite) => {
                    "it is not PostgreSQL: maintain that database directly"
                }
                _ => "it is not in sync",
            };
            messages.push(ServerMessage {
                is_warning: true,
                text: format!("skipping replica {}, because {reason}", replica.id),
            });
        }
        Ok(messages)
    }

    /// Reads the statistics of the PostgreSQL source, or else of a PostgreSQL mirror. If none answers,
    /// they are unknown. Concurrent callers share one reading.
    pub async fn read_statistics(&self, replicas: &Replicas) {
        let mut servers = in_sync(replicas);
        servers.retain(|own| own.endpoint.engine() == EngineKind::Postgres);
        let runtime = &replicas.runtime;
        let arrived = runtime.now();
        let _alone = self.reading.lock().await;
        let began = runtime.now();
        let is_current = |last: &Reading| last.began > arrived || began < last.reused_until;
        if self.last.lock().as_ref().is_some_and(is_current) {
            return;
        }
        let mut statistics = ServerStatistics::default();
        if let Some(server) = servers.last()
            && let asked = server.endpoint.ask_source(SourceRequest::Statistics)
            && let Ok(Ok(SourceAnswer::Statistics(found))) =
                runtime.timeout(STATISTICS_MAX, asked).await
        {
            statistics = found;
        }
        let took = runtime.now().since(began);
        *self.last.lock() = Some(Reading {
            statistics: Arc::new(statistics),
            began,
            reused_until: if took > QUICK_MAX {
                began + took * REUSE_FACTOR
            } else {
                began
            },
        });
    }

    /// The statistics that were read last; they are empty if they are unknown. `None` if the data cluster
    /// has no external replica.
    pub fn statistics(&self, replicas: &Replicas) -> Option<Arc<ServerStatistics>> {
        let definition = replicas.definition()?;
        let now = replicas.runtime.now();
        let last = self.last.lock();
        let current = last
            .as_ref()
            .filter(|own| now < own.reused_until + SHOWN_MAX);
        let has_servers = definition
            .replicas
            .values()
            .any(|own| own.location.is_remote());
        has_servers.then(|| {
            current
                .map(|own| own.statistics.clone())
                .unwrap_or_default()
        })
    }
}
