//! Ends the agent's own readers when they block its writer, as they do before a schema change.
//!
//! The sessions of other programs are never ended. The writer waits for them until its lock timeout.
//! No timeout ends its wait for a synchronous standby, so the leader is told of that.

use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Runtime, Scaled};
use pyql_db_server::connection::Server;
use pyql_db_server::snapshot::IdleReader;
use pyql_endpoint::Fault;
use pyql_engine::StorageError;
use tokio::sync::oneshot;

use super::ServerEndpoint;

/// The interval at which the server is asked whom a slow writer waits for.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// The time for which a commit may wait for a synchronous standby before the other replicas take over.
const STANDBY_WAIT_MAX: Scaled = Scaled::from_secs(2);

/// Since when the writer's present commit has waited for a synchronous standby.
#[derive(Default)]
pub(super) struct StandbyWait(Mutex<Option<Instant>>);

impl StandbyWait {
    /// Fails with [`Fault::Locked`] if the commit has waited too long.
    pub(super) fn check(&self, now: Instant) -> Result<(), Fault> {
        match *self.0.lock() {
            Some(since) if now.since(since) >= STANDBY_WAIT_MAX.get() => Err(Fault::Locked {
                message: "its commit waits for a synchronous standby".to_owned(),
                change: None,
            }),
            _ => Ok(()),
        }
    }
}

impl ServerEndpoint {
    /// Runs work of the writer, and ends the readers that it waits for.
    pub(super) async fn ahead_of_readers<T>(&self, work: impl Future<Output = T>) -> T {
        let done = tokio::select! {
            biased;
            done = work => done,
            never = self.watch_readers() => match never {},
        };
        *self.standby_wait.0.lock() = None;
        done
    }

    /// Has a connection of its own: the blocking readers may have all of the pool, and on that of the
    /// heartbeat, the questions would make a distant server seem silent.
    async fn watch_readers(&self) -> ! {
        loop {
            self.runtime.sleep(ASK_EVERY).await;

            // A task asks, since dropping the question when the writer finishes would close the connection.
            let mut connection = self.inquirer.clone().lock_owned().await;
            let server = self.server.clone();
            let runtime = self.runtime.clone();
            let (answer, answered) = oneshot::channel();
            self.tasks.spawn("end blocking readers", async move {
                let asked = end_blocking_readers(&mut connection, &*server, &runtime);
                let _ = answer.send(Box::pin(asked).await);
            });
            match answered.await {
                Ok(Ok(waits)) => {
                    let mut since = self.standby_wait.0.lock();
                    *since = waits.then(|| since.unwrap_or(self.runtime.now()));
                }
                Ok(Err(error)) => tracing::debug!(%error, "the writer's waits are not known"),
                Err(_) => {}
            }
        }
    }
}

/// Also returns whether the writer waits for a synchronous standby.
async fn end_blocking_readers(
    connection: &mut Option<IdleReader>,
    server: &dyn Server,
    runtime: &Runtime,
) -> Result<bool, StorageError> {
    let mut reader = match connection.take() {
        Some(known) => known,
        None => IdleReader::connect(server, runtime).await?,
    };
    if let Err(error) = reader.pushdown().end_blocking_readers().await {
        tracing::debug!(%error, "readers may be blocking the writer");
    }
    let waits = reader.pushdown().waits_for_standby().await;
    *connection = Some(reader).filter(|reader| !reader.is_closed());
    waits
}
