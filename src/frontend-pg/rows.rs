//! Sends rows while they arrive, so that a result is never in memory as a
//! whole.

use pyql_base::error::Result;
use pyql_base::limits::apart_if_large;
use pyql_endpoint::RowStream;
use pyql_leader::refused::cancelled;
use pyql_planner::Plan;
use pyql_session::{Canceller, Tag};
use pyql_types::settings::Io;
use pyql_types::{Row, row_bytes};
use tokio::sync::mpsc;

use super::connection::{Connection, cancel_on_disconnect};
use super::encode::{Encoder, Formats, put_complete, put_complete_counted};
use super::error::Stop;
use super::wire::FLUSH_SIZE;

/// A stream of rows that can be interrupted and continued.
pub(super) struct RowSource {
    ready: std::vec::IntoIter<Row>,
    more: Option<mpsc::Receiver<Result<Vec<Row>>>>,
}

/// The result of [`Connection::send_rows`].
pub(super) struct Sent {
    pub(super) rows: u64,
    /// Whether the limit was reached, so that there may be more rows.
    pub(super) stopped: bool,
}

impl From<RowStream> for RowSource {
    fn from(stream: RowStream) -> RowSource {
        match stream {
            RowStream::Ready(rows) => RowSource {
                ready: rows.into_iter(),
                more: None,
            },
            RowStream::Flowing(more) => RowSource {
                ready: Vec::new().into_iter(),
                more: Some(more),
            },
        }
    }
}

impl RowSource {
    /// Returns the memory of the rows that were already received, in bytes.
    pub(super) fn ready_bytes(&self) -> usize {
        self.ready.as_slice().iter().map(|row| row_bytes(row)).sum()
    }

    /// Returns the next row that was already received.
    pub(super) fn ready(&mut self) -> Option<Row> {
        self.ready.next()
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

impl Connection {
    /// Sends rows until the limit or the end is reached.
    pub(super) async fn send_rows(
        &mut self,
        source: &mut RowSource,
        plan: &Plan,
        formats: &Formats,
        limit: Option<usize>,
    ) -> Result<Sent, Stop> {
        let names = self
            .session
            .env()
            .naming(&mut plan.columns.iter().map(|column| &column.ty))?;
        let user = self.session.user();
        let mut encoder = Encoder {
            names,
            columns: &plan.columns,
            formats,
            io: Io {
                settings: self.session.settings(),
                // Only input such as 'now' needs it.
                transaction_time: 0,
            },
            scratch: &mut self.scratch,
        };
        let limit = limit.map_or(u64::MAX, |limit| limit as u64);
        let mut rows = 0;
        loop {
            while let Some(row) = source.ready() {
                // Results that arrive as a whole are small.
                let bytes = source.more.as_ref().map_or(0, |_| row_bytes(&row));
                self.wire.check_room(bytes)?;
                apart_if_large(&user.name, bytes, || {
                    encoder.put_row(&mut self.wire.out, &row)
                })??;
                drop(row);
                rows += 1;
                if self.wire.out.len() >= FLUSH_SIZE {
                    self.wire.flush().await?;
                }
                if rows == limit {
                    return Ok(Sent {
                        rows,
                        stopped: true,
                    });
                }
            }
            if source.more.is_none() {
                break;
            }
            let canceller = self.session.canceller();
            if !cancel_on_disconnect(&mut self.wire, &canceller, source.wait(&canceller)).await? {
                break;
            }
        }
        Ok(Sent {
            rows,
            stopped: false,
        })
    }

    /// Appends the statement's notices and a CommandComplete message.
    pub(super) fn put_tag(&mut self, tag: &Tag, rows: u64) {
        self.session.activity().count_statement(|| tag.rows(rows));
        self.put_notices();
        put_tag(&mut self.wire.out, tag, rows);
    }
}

/// Appends a CommandComplete message.
pub(super) fn put_tag(out: &mut Vec<u8>, tag: &Tag, rows: u64) {
    match tag {
        Tag::Complete(tag) => put_complete(out, tag),
        Tag::Counted(command) => put_complete_counted(out, command, rows),
    }
}
