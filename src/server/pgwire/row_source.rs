//! The rows of a result that have not been sent yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::Result;
use pyql_endpoint::RowStream;
use pyql_session::Canceller;
use pyql_transaction::error::cancelled;
use pyql_types::{Row, row_bytes};
use tokio::sync::mpsc;

/// A stream of rows that can be interrupted and continued.
pub(super) struct RowSource {
    ready: std::vec::IntoIter<Row>,
    /// Tells the session when the last row has been taken, if its commit depends on that.
    pub(super) is_fetched: Option<Arc<AtomicBool>>,
    pub(super) more: Option<mpsc::Receiver<Result<Vec<Row>>>>,
}

impl From<RowStream> for RowSource {
    fn from(stream: RowStream) -> RowSource {
        match stream {
            RowStream::Ready(rows) => RowSource {
                ready: rows.into_iter(),
                more: None,
                is_fetched: None,
            },
            RowStream::Flowing(more) => RowSource {
                ready: Vec::new().into_iter(),
                more: Some(more),
                is_fetched: None,
            },
        }
    }
}

impl RowSource {
    /// Returns the memory of the rows that were already received, in bytes.
    pub(super) fn ready_bytes(&self) -> usize {
        self.ready.as_slice().iter().map(|row| row_bytes(row)).sum()
    }

    /// Whether it is certain that no row is left.
    pub(super) fn is_exhausted(&self) -> bool {
        self.more.is_none() && self.ready.as_slice().is_empty()
    }

    /// Returns the next row that was already received.
    pub(super) fn ready(&mut self) -> Option<Row> {
        let row = self.ready.next();
        if let Some(is_fetched) = &self.is_fetched {
            is_fetched.store(self.ready.as_slice().is_empty(), Ordering::Relaxed);
        }
        row
    }

    /// Waits for more rows. Returns `false` at the end. Fails as soon as the
    /// statement is cancelled, even if the function that runs notices it later.
    pub(super) async fn wait(&mut self, canceller: &Canceller) -> Result<bool> {
        let Some(more) = &mut self.more else {
            return Ok(false);
        };
        let received = tokio::select! {
            biased;
            received = more.recv() => received,
            () = canceller.cancelled() => return Err(cancelled()),
        };
        match received {
            Some(rows) => {
                self.ready = rows?.into_iter();
                Ok(true)
            }
            None => {
                self.more = None;
                Ok(false)
            }
        }
    }
}
