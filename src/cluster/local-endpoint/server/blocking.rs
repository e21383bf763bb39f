//! Ends the agent's own readers when they block its writer, as they do before a schema change.
//!
//! The sessions of other programs are never ended. The writer waits for them until its lock timeout.

use std::convert::Infallible;
use std::time::Duration;

use pyql_db_server::snapshot::IdleReader;
use pyql_engine::StorageError;

use super::ServerEndpoint;

/// The interval at which the server is asked whom a slow writer waits for.
const ASK_EVERY: Duration = Duration::from_millis(100);

impl ServerEndpoint {
    /// Runs work of the writer, and ends the readers that it waits for.
    pub(super) async fn ahead_of_readers<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.watch_readers() => match never {},
        }
    }

    async fn watch_readers(&self) -> Infallible {
        loop {
            self.runtime.sleep(ASK_EVERY).await;
            if let Err(error) = Box::pin(self.end_blocking_readers()).await {
                tracing::debug!(%error, "readers may be blocking the writer");
            }
        }
    }

    /// Uses the connection of the heartbeat, since the blocking readers may have all others.
    async fn end_blocking_readers(&self) -> Result<(), StorageError> {
        let mut heartbeat = self.heartbeat.lock().await;
        let mut reader = match heartbeat.take() {
            Some(known) => known,
            None => IdleReader::connect(&*self.server, &self.runtime).await?,
        };
        let ended = reader.pushdown().end_blocking_readers().await;
        *heartbeat = Some(reader).filter(|reader| !reader.is_closed());
        ended
    }
}
