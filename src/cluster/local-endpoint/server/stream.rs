//! Passes the rows of a snapshot to a replica of the same process, a page at a time.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures::TryStreamExt;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Outcomes, Result, table_of};
use pyql_db_server::snapshot::ServerSnapshot;
use pyql_endpoint::apply_batch::failed;
use pyql_endpoint::{CopyProgress, CopyStream, Fault};
use pyql_engine::StorageError;
use pyql_engine::position::LogPosition;
use pyql_engine::transfer::CopyReader;
use pyql_types::Row;
use pyql_types::id::{Index, TableId};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::source::Readers;

/// The interval at which the snapshot's connection is used while the mirror builds indexes.
const PING_EVERY: Duration = Duration::from_secs(10);

/// The number of entries whose outcomes are read at a time.
const OUTCOMES_MAX: u64 = 256;

type Reply<T> = mpsc::SyncSender<T>;

enum Request {
    /// The first rows of a table.
    Table(TableId, Reply<Vec<Row>>),
    /// The rows that follow the last ones.
    More(Reply<Vec<Row>>),
    Outcomes(Index, Reply<Outcomes>),
}

/// It cannot seek: `after` must be the key of the last row that it has returned.
struct StreamedRows {
    log_position: LogPosition,
    schema: Arc<Schema>,
    requests: Sender<Request>,
    /// Gets the error with which the feed ends.
    failure: mpsc::Receiver<StorageError>,
}

impl Readers {
    /// See [`pyql_endpoint::LocalEndpoint::stream_out`].
    pub(super) async fn stream(
        &self,
        schema: Arc<Schema>,
        progress: &CopyProgress,
    ) -> std::result::Result<CopyStream, Fault> {
        let mut snapshot = self.snapshot().await?;
        if snapshot.schema.version != schema.version {
            return Err(Fault::Unreachable("the schema is changing".to_owned()));
        }
        // The mirror runs the definitions, so they must not be those that another database has stored.
        if snapshot
            .schema
            .tables
            .values()
            .map(|table| table.columns.len())
            .ne(schema.tables.values().map(|table| table.columns.len()))
        {
            return Err(Fault::Failed("the copy has other tables".to_owned()));
        }
        snapshot.schema = schema.clone();
        progress.set(0, snapshot.count_rows().await.map_err(failed)?);
        let (requests, received) = channel(1);
        let (report, failure) = mpsc::sync_channel(1);
        let rows = Box::new(StreamedRows {
            log_position: snapshot.log_position,
            schema,
            requests,
            failure,
        });
        let readers = self.clone();
        let feed = Box::pin(async move {
            if let Err(error) = readers.feed(snapshot, received).await {
                let _ = report.send(error);
            }
        });
        Ok(CopyStream { rows, feed })
    }

    async fn feed(
        &self,
        mut snapshot: ServerSnapshot,
        mut requests: Receiver<Request>,
    ) -> Result<()> {
        let schema = snapshot.schema.clone();
        let connection = snapshot.connection();
        loop {
            match self.runtime.timeout(PING_EVERY, requests.recv()).await {
                Err(_) => connection.ping().await?,
                Ok(None) => return Ok(()),
                Ok(Some(Request::More(reply))) => drop(reply.send(Vec::new())),
                Ok(Some(Request::Outcomes(after, reply))) => {
                    let found = connection.outcomes(after.0 as i64, OUTCOMES_MAX).await?;
                    let _ = reply.send(found);
                }
                Ok(Some(Request::Table(id, mut reply))) => {
                    connection.unlock_tables().await?;
                    let mut pages = connection.scan_all(table_of(&schema, id)?).await?;
                    let mut next = pages.try_next().await?;
                    while let Some(page) = next.filter(|page| !page.is_empty()) {
                        let _ = reply.send(page);
                        next = pages.try_next().await?;
                        let Some(Request::More(more)) = requests.recv().await else {
                            return Ok(());
                        };
                        reply = more;
                    }
                    self.expect_unaltered(schema.version, [id])?;
                    let _ = reply.send(Vec::new());
                }
            }
        }
    }
}

impl StreamedRows {
    fn ask<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T> {
        let (reply, answer) = mpsc::sync_channel(1);
        // A request that is not delivered drops its reply.
        drop(self.requests.try_send(request(reply)));
        answer.recv().map_err(|_| {
            let reason = self
                .failure
                .recv()
                .map_or("it was stopped".to_owned(), |error| error.to_string());
            StorageError::failed(format!("the copy broke off: {reason}"))
        })
    }
}

impl CopyReader for StreamedRows {
    fn log_position(&self) -> LogPosition {
        self.log_position
    }

    fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    fn rows(&mut self, table: &Table, after: Option<Row>) -> Result<Vec<Row>> {
        match after {
            None => self.ask(|reply| Request::Table(table.id, reply)),
            Some(_) => self.ask(Request::More),
        }
    }

    fn outcomes(&mut self, after: Index) -> Result<Outcomes> {
        self.ask(|reply| Request::Outcomes(after, reply))
    }
}
