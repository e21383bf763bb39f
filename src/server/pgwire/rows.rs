//! Sends rows while they arrive, so that a result is never in memory as a
//! whole.

use pyql_base::error::Result;
use pyql_base::limits::offload_if_large;
use pyql_plan::Plan;
use pyql_session::Tag;
use pyql_types::nested::printed_bytes;
use pyql_types::settings::Io;

use super::attempt::needs_leader;
use super::connection::{Connection, cancel_on_disconnect};
use super::encode::{Encoder, Formats, put_complete, put_complete_counted};
use super::error::Stop;
use super::row_source::RowSource;
use super::wire::FLUSH_SIZE;

/// The result of [`Connection::send_rows`].
pub(super) struct SentRows {
    pub(super) rows: u64,
    /// Whether the limit was reached, so that there may be more rows.
    pub(super) stopped: bool,
}

impl Connection {
    /// Sends rows until the limit or the end is reached.
    pub(super) async fn send_rows(
        &mut self,
        source: &mut RowSource,
        plan: &Plan,
        formats: &Formats,
        limit: Option<usize>,
    ) -> Result<SentRows, Stop> {
        let names = self
            .session
            .env()
            .naming(&mut plan.columns.iter().map(|column| &column.ty))?;
        // Once a follower has sent rows, it can no longer leave the request to the leader.
        let is_last = self.is_last_of_query != Some(false) && limit.is_none();
        let may_flush = self
            .attempt
            .is_none_or(|attempt| attempt.is_last && is_last);
        let user = self.session.control().user_key();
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
                let bytes =
                    printed_bytes(row.iter().zip(plan.columns.iter().map(|column| &column.ty)));
                self.wire.check_room(bytes)?;
                offload_if_large(user, bytes, || encoder.put_row(&mut self.wire.out, &row))??;
                drop(row);
                rows += 1;
                if self.wire.out.len() >= FLUSH_SIZE {
                    if !may_flush {
                        return Err(needs_leader().into());
                    }
                    self.wire.flush().await?;
                }
                if rows == limit {
                    return Ok(SentRows {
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
        Ok(SentRows {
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
        Tag::Written { command, rows } => put_complete_counted(out, command, *rows),
        Tag::Counted(command) => put_complete_counted(out, command, rows),
    }
}
