//! The COPY sub-protocol, which transfers rows as a stream of bytes.
//!
//! The boundaries of CopyData messages have no meaning: [`input`] parses the
//! rows from the stream, and [`output`] writes them.

mod fields;
mod input;
mod output;

use std::sync::Arc;

use pgwire::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::offload_if_large;
use pyql_endpoint::RowStream;
use pyql_parser::keywords::CopyFormat;
use pyql_plan::statement::{Copy, CopyDirection};
use pyql_types::nested::printed_bytes;
use pyql_types::settings::Io;

use super::connection::{Connection, cancel_on_disconnect};
use super::error::{Stop, protocol_violation};
use super::frame::{put, put_message, try_message};
use super::message::{lone_string, with_utf8};
use super::row_source::RowSource;
use super::wire::{FLUSH_SIZE, protocol_fatal};
use input::{CopyColumn, CopyParser};
use output::CopyEncoder;

/// The maximum number of rows that are passed to the session at a time.
const BATCH_ROWS: usize = 1000;

/// The way in which a client has ended its stream.
enum CopyEnd {
    Done,
    Failed(String),
}

impl Connection {
    /// Receives the rows of COPY FROM STDIN and returns their number.
    pub(super) async fn copy_in(&mut self, copy: &Arc<Copy>) -> Result<u64, Stop> {
        let columns = columns_in(copy)?;
        let format = format_code(copy);
        let formats = vec![i16::from(format); columns.len()];
        let response = CopyInResponse::new(format, formats.len() as i16, formats);
        put(&mut self.wire.out, &response);
        self.wire.flush().await?;
        if let Some(rows) = self.session.request().take_copied() {
            while !matches!(self.next_frame().await?.tag, b'c' | b'f') {}
            return Ok(rows);
        }
        let mut input = CopyParser::new(copy, columns, self.encoding());
        let failure = match self.receive(&mut input).await {
            Ok(CopyEnd::Done) => return Ok(self.copy_end(None).await?),
            Ok(CopyEnd::Failed(message)) => Error::new(
                SqlState::QUERY_CANCELED,
                format!("COPY from stdin failed: {message}"),
            )
            .context(input.next_location()),
            Err(Stop::Statement(error)) => error,
            Err(stop) => return Err(stop),
        };
        // The session's error can be ignored, because the client gets the
        // original one.
        let _ = self.copy_end(Some(failure.message().to_owned())).await;
        Err(failure.into())
    }

    async fn copy_end(&mut self, failed: Option<String>) -> Result<u64> {
        let canceller = self.session.canceller();
        let end = self.session.copy_end(failed);
        cancel_on_disconnect(&mut self.wire, &canceller, end).await
    }

    async fn receive(&mut self, input: &mut CopyParser) -> Result<CopyEnd, Stop> {
        let mut stopped = std::pin::pin!(self.session.control().copy_stopped());
        // A row may arrive in many messages.
        let mut unfinished = self.session.control().reserve(0)?;
        loop {
            let frame = tokio::select! {
                biased;
                error = &mut stopped => return Err(error.context(input.next_location()).into()),
                frame = self.next_frame() => frame?,
            };
            let end = match frame.tag {
                b'd' => {
                    unfinished.resize(input.waiting() + frame.body.len())?;
                    input.push(&frame.body);
                    None
                }
                b'c' => {
                    input.close();
                    Some(CopyEnd::Done)
                }
                b'f' => {
                    let body = with_utf8(&frame.body, 1, self.encoding())?;
                    return Ok(CopyEnd::Failed(lone_string(&body)?.to_owned()));
                }
                // Some drivers send Sync or Flush too early. PostgreSQL ignores
                // this as well.
                b'H' | b'S' => continue,
                other => {
                    let error = protocol_violation(format!(
                        "unexpected message type 0x{other:02X} during COPY from stdin"
                    ));
                    self.fail(&error.context(input.next_location()));
                    return Err(protocol_fatal(
                        "terminating connection because protocol synchronization was lost",
                    ));
                }
            };
            self.take_batches(input, end.is_some()).await?;
            if let Some(end) = end {
                return Ok(end);
            }
        }
    }

    /// Passes rows to the session once there are enough of them, or all rows at
    /// the end.
    async fn take_batches(&mut self, input: &mut CopyParser, all: bool) -> Result<(), Stop> {
        let user = self.session.control().user_key().clone();
        while input.is_due() || all {
            let settings = Arc::clone(self.session.settings());
            let io = Io {
                settings: &settings,
                transaction_time: self.session.env().transaction_time(),
            };
            let rows = if input.may_take_long() {
                self.session
                    .control()
                    .read_copied(|| input.rows(BATCH_ROWS, io))?
            } else {
                offload_if_large(&user, input.waiting(), || input.rows(BATCH_ROWS, io))??
            };
            if rows.is_empty() {
                return Ok(());
            }
            let canceller = self.session.canceller();
            let take = self.session.copy_rows(rows);
            cancel_on_disconnect(&mut self.wire, &canceller, take).await?;
        }
        Ok(())
    }

    /// Sends the rows of COPY TO STDOUT and returns their number.
    pub(super) async fn copy_out(
        &mut self,
        copy: &Arc<Copy>,
        rows: RowStream,
    ) -> Result<u64, Stop> {
        let CopyDirection::Out { query } = &copy.direction else {
            return Err(Error::internal("rows for a COPY FROM STDIN").into());
        };
        let format = format_code(copy);
        let formats = vec![i16::from(format); query.columns.len()];
        put(
            &mut self.wire.out,
            &CopyOutResponse::new(format, formats.len() as i16, formats),
        );
        let settings = Arc::clone(self.session.settings());
        let io = Io {
            settings: &settings,
            transaction_time: self.session.env().transaction_time(),
        };
        let mut output = CopyEncoder::new(copy, &query.columns, io);
        if output.has_header_line() {
            try_message(&mut self.wire.out, b'd', |out| output.put_header_line(out))?;
        }
        let user = self.session.control().user_key().clone();
        let mut source = RowSource::from(rows);
        let mut count = 0;
        loop {
            while let Some(row) = source.ready() {
                let bytes = printed_bytes(
                    row.iter()
                        .zip(query.columns.iter().map(|column| &column.ty)),
                );
                self.wire.check_room(bytes)?;
                let out = &mut self.wire.out;
                offload_if_large(&user, bytes, || {
                    try_message(out, b'd', |out| output.put_row(out, &row))
                })??;
                count += 1;
                if self.wire.out.len() >= FLUSH_SIZE {
                    self.wire.flush().await?;
                }
            }
            let canceller = self.session.canceller();
            if !cancel_on_disconnect(&mut self.wire, &canceller, source.wait(&canceller)).await? {
                break;
            }
        }
        if copy.format == CopyFormat::Binary {
            put_message(&mut self.wire.out, b'd', |out| output.put_trailer(out));
        }
        put(&mut self.wire.out, &CopyDone::new());
        Ok(count)
    }
}

fn format_code(copy: &Copy) -> i8 {
    i8::from(copy.format == CopyFormat::Binary)
}

fn columns_in(copy: &Copy) -> Result<Vec<CopyColumn>> {
    let CopyDirection::In { table, columns, .. } = &copy.direction else {
        return Err(Error::internal("COPY TO STDOUT asks for rows"));
    };
    columns
        .iter()
        .map(|position| {
            let column = table
                .columns
                .get(*position)
                .ok_or_else(|| Error::internal("COPY names a column that the table lacks"))?;
            Ok(CopyColumn {
                name: column.name.clone(),
                ty: column.ty.clone(),
            })
        })
        .collect()
}
