//! Opens snapshots of a database in a server, from which the leader reads rows.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Server;
use pyql_db_server::recent::Recent;
use pyql_db_server::snapshot;
use pyql_db_server::snapshot::Waiting;
use pyql_executor::connections::Snapshot as Reached;
use pyql_sqlite::StorageError;
use pyql_types::fetch::{Found, Wanted};
use pyql_types::id::TableId;

use crate::Fault;
use crate::portion::failed;
use crate::reads::{Snapshot, Source};

/// The maximum number of idle connections.
const IDLE_MAX: usize = 4;

/// The connections for reading.
#[derive(Clone)]
pub(super) struct Readers {
    pub(super) runtime: Runtime,
    pub(super) server: Arc<dyn Server>,
    /// The changes since the database was opened; `None` until then.
    pub(super) recent: Arc<Mutex<Option<Arc<Recent>>>>,
    pub(super) idle: Arc<Mutex<Vec<Waiting>>>,
}

struct Open {
    snapshot: snapshot::Snapshot,
    readers: Readers,
}

impl Readers {
    /// Returns a connection that responds.
    pub(super) async fn connection(&self) -> Result<Waiting, Fault> {
        let idle = self.idle.lock().pop();
        if let Some(mut idle) = idle
            && idle.responds().await
        {
            return Ok(idle);
        }
        Waiting::connect(&*self.server, &self.runtime)
            .await
            .map_err(failed)
    }

    /// Ends a snapshot and keeps its connection.
    pub(super) async fn end(&self, snapshot: snapshot::Snapshot) {
        if let Ok(connection) = snapshot.end().await {
            self.keep(connection);
        }
    }

    pub(super) fn keep(&self, connection: Waiting) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }

    async fn snapshot(&self) -> Result<snapshot::Snapshot, Fault> {
        loop {
            let idle = self.idle.lock().pop();
            let Some(idle) = idle else { break };
            // An idle connection may have been lost without notice.
            if !idle.is_closed()
                && let Ok(snapshot) = idle.pin().await
            {
                return Ok(snapshot);
            }
        }
        let waiting = Waiting::connect(&*self.server, &self.runtime).await;
        waiting.map_err(failed)?.pin().await.map_err(failed)
    }
}

#[async_trait]
impl Source for Readers {
    fn recent(&self) -> Result<Arc<Recent>, Fault> {
        let recent = self.recent.lock().clone();
        recent.ok_or_else(|| Fault::Failed("the database is not open".to_owned()))
    }

    async fn open(&self) -> Result<Box<dyn Snapshot>, Fault> {
        let snapshot = self.snapshot().await?;
        let readers = self.clone();
        Ok(Box::new(Open { snapshot, readers }))
    }

    fn schema(&self) -> Option<Arc<Schema>> {
        self.idle.lock().last()?.schema().cloned()
    }

    async fn look_up(&self, wanted: &[Wanted], reached: Reached) -> Option<Vec<Found>> {
        let fits =
            |idle: &mut Waiting| idle.schema().is_some_and(|it| it.version == reached.schema);
        let mut connection = self.idle.lock().pop_if(fits)?;
        // After an error the connection is closed. If the error lasts, the snapshot that
        // is opened instead reports it.
        let found = connection.look_up(wanted, reached.applied).await.ok()?;
        self.keep(connection);
        found
    }
}

#[async_trait]
impl Snapshot for Open {
    fn reached(&self) -> Reached {
        let standing = &self.snapshot.standing;
        Reached {
            applied: standing.applied,
            schema: standing.schema,
        }
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.snapshot.schema
    }

    async fn widen(&mut self, wanted: &mut [Wanted]) -> Result<Vec<TableId>, StorageError> {
        self.snapshot.widen(wanted).await
    }

    async fn find(&mut self, wanted: &mut Vec<Wanted>) -> Result<Vec<Found>, StorageError> {
        self.snapshot.find(wanted).await
    }

    async fn end(self: Box<Self>) {
        self.readers.end(self.snapshot).await;
    }
}
