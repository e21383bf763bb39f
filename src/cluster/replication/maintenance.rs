//! Runs VACUUM, ANALYZE and REINDEX on the servers of external replicas, and asks them for statistics.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_catalog::EngineKind;
use pyql_catalog::group::Format;
use pyql_catalog::server_statistics::ServerStatistics;
use pyql_engine::source::maintenance::{Maintenance, ServerMessage};
use pyql_engine::source::message::{SourceAnswer, SourceError, SourceRequest};

use crate::replica::{ReplicaHandle, Replicas};

/// The timeout for a server's statistics, after which they are unknown.
const STATISTICS_MAX: Duration = Duration::from_secs(10);

/// Statistics that take longer than this are reused for [`REUSE_FACTOR`] times their duration, so that
/// monitoring takes little of the server's time.
const QUICK_MAX: Duration = Duration::from_millis(100);
const REUSE_FACTOR: u32 = 10;

/// The age from which statistics are no longer shown, unless they may still be reused.
const SHOWN_MAX: Duration = Duration::from_secs(60);

/// The maintenance of one data cluster's servers.
#[derive(Default)]
pub struct Servers {
    /// Held while a statement runs, so that it never locks a table on two servers at once.
    maintaining: tokio::sync::Mutex<()>,
    /// Held while statistics are read.
    reading: tokio::sync::Mutex<()>,
    last: Mutex<Option<Reading>>,
}

struct Reading {
    statistics: Arc<ServerStatistics>,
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

fn is_upgraded(handle: &ReplicaHandle) -> bool {
    handle
        .endpoint
        .agent()
        .is_some_and(|agent| agent.format() >= Format::V0_6)
}

impl Servers {
    /// Runs a statement on one server after the other, and returns their messages. A replica that does
    /// not run it gets a warning. Fails with the first error of a server.
    pub async fn maintain(
        &self,
        replicas: &Replicas,
        work: &Maintenance,
    ) -> Result<Vec<ServerMessage>> {
        let _alone = self.maintaining.lock().await;
        let mut messages = Vec::new();
        let mut done = Vec::new();
        for handle in in_sync(replicas).into_iter().filter(|own| is_upgraded(own)) {
            let id = handle.id;
            let on_server = format!("The statement ran on the server of replica {id}.");
            match handle
                .endpoint
                .ask_source(SourceRequest::Maintain(work.clone()))
                .await
            {
                Ok(SourceAnswer::Maintained(Ok(own))) => {
                    done.push(id);
                    messages.extend(own.into_iter().map(|message| ServerMessage {
                        text: format!("replica {id}: {}", message.text.replace('\0', " ")),
                        ..message
                    }));
                }
                Ok(SourceAnswer::Maintained(Err(failure))) => {
                    // These would tell the client that its own connection is lost.
                    let is_fatal =
                        failure.state.starts_with(b"08") || failure.state.starts_with(b"57P");
                    let state = if is_fatal {
                        SqlState::SYSTEM_ERROR
                    } else {
                        failure.sql_state()
                    };
                    return Err(
                        Error::new(state, failure.message.replace('\0', " ")).detail(on_server)
                    );
                }
                Ok(_) => {}
                Err(SourceError::Busy(reason)) => {
                    return Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, reason).detail(on_server));
                }
                Err(other) => {
                    return Err(
                        Error::new(SqlState::SYSTEM_ERROR, other.reason()).detail(on_server)
                    );
                }
            }
        }
        *self.last.lock() = None;
        let definition = replicas.definition();
        let all = definition.iter().flat_map(|own| own.replicas.values());
        for replica in all.filter(|own| own.location.is_remote() && !done.contains(&own.id)) {
            let engine = replicas.handle(replica.id).map(|own| own.endpoint.engine());
            let reason = match engine {
                Some(EngineKind::Mysql | EngineKind::Sqlite) => {
                    "it is not PostgreSQL: maintain that database directly"
                }
                _ => "it is not in sync, or its agent is not upgraded",
            };
            messages.push(ServerMessage {
                is_warning: true,
                text: format!("skipping replica {}, because {reason}", replica.id),
            });
        }
        Ok(messages)
    }

    /// Reads the statistics of the PostgreSQL source, or else of a PostgreSQL mirror. If none answers,
    /// they are unknown.
    pub async fn read_statistics(&self, replicas: &Replicas) {
        let mut servers = in_sync(replicas);
        servers.retain(|own| own.endpoint.engine() == EngineKind::Postgres && is_upgraded(own));
        let runtime = &replicas.runtime;
        let read = async {
            let _alone = self.reading.lock().await;
            let began = runtime.now();
            if self
                .last
                .lock()
                .as_ref()
                .is_some_and(|own| began < own.reused_until)
            {
                return Some(());
            }
            let answer = servers
                .last()?
                .endpoint
                .ask_source(SourceRequest::Statistics)
                .await;
            let Ok(SourceAnswer::Statistics(statistics)) = answer else {
                return None;
            };
            let took = runtime.now().since(began);
            *self.last.lock() = Some(Reading {
                statistics: Arc::new(statistics),
                reused_until: if took > QUICK_MAX {
                    began + took * REUSE_FACTOR
                } else {
                    began
                },
            });
            Some(())
        };
        if !matches!(runtime.timeout(STATISTICS_MAX, read).await, Ok(Some(()))) {
            *self.last.lock() = None;
        }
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
