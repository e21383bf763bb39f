//! The COPY sub-protocol, which transfers rows as a stream of bytes.
//!
//! The boundaries of CopyData messages have no meaning. [`pyql_copy`] has the formats.

use std::sync::Arc;

use pgwire::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::offload_if_large;
use pyql_copy::{CopyEncoder, CopyReader};
use pyql_endpoint::RowStream;
use pyql_expression::query::OutputColumn;
use pyql_parser::keywords::CopyFormat;
use pyql_plan::statement::{CopyFrom, CopyOptions};
use pyql_types::Type;
use pyql_types::nested::printed_bytes;
use pyql_types::settings::Io;

use super::connection::{Connection, cancel_on_disconnect};
use super::error::{Stop, protocol_violation};
use super::frame::{put, put_message, try_message};
use super::message::{lone_string, with_utf8};
use super::row_source::RowSource;
use super::wire::{FLUSH_SIZE, protocol_fatal};

/// The way in which a client has ended its stream.
enum CopyEnd {
    Done,
    Failed(String),
}

impl Connection {
    /// Receives the rows of COPY FROM STDIN and returns their number.
    pub(super) async fn copy_in(&mut self, copy: Arc<CopyFrom>) -> Result<u64, Stop> {
        let format = format_code(&copy.options);
        let formats = vec![i16::from(format); copy.columns.len()];
        let response = CopyInResponse::new(format, formats.len() as i16, formats);
        put(&mut self.wire.out, &response);
        self.wire.flush().await?;
        if let Some(rows) = self.session.request().take_copied() {
            while !matches!(self.next_frame().await?.tag, b'c' | b'f') {}
            return Ok(rows);
        }
        let mut input = CopyReader::new(copy, self.encoding());
        let failure = match self.receive(&mut input).await {
            Ok(CopyEnd::Done) => return Ok(self.copy_end(None).await?),
            Ok(CopyEnd::Failed(message)) => input.locate(Error::new(
                SqlState::QUERY_CANCELED,
                format!("COPY from stdin failed: {message}"),
            )),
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

    async fn receive(&mut self, input: &mut CopyReader) -> Result<CopyEnd, Stop> {
        let mut stopped = std::pin::pin!(self.session.control().copy_stopped());
        // A row may arrive in many messages.
        let mut unfinished = self.session.control().reserve(0)?;
        loop {
            let frame = tokio::select! {
                biased;
                error = &mut stopped => return Err(input.locate(error).into()),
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
                    self.fail(&input.locate(error));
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
    async fn take_batches(&mut self, input: &mut CopyReader, all: bool) -> Result<(), Stop> {
        let user = self.session.control().user_key().clone();
        while input.is_due() || all {
            let settings = Arc::clone(self.session.settings());
            let io = Io {
                settings: &settings,
                transaction_time: self.session.env().transaction_time(),
            };
            let names = self.session.env().naming(&mut input.types())?;
            let waiting = input.waiting();
            let may_take_long = waiting > 0 && input.types().any(Type::is_costly_to_read);
            let read = || input.batch(io, names.as_deref());
            let rows = if may_take_long {
                self.session.control().read_copied(read)?
            } else {
                offload_if_large(&user, waiting, read)??
            };
            if rows.is_empty() {
                return Ok(());
            }
            let canceller = self.session.canceller();
            let take = self.session.copy_rows(rows);
            cancel_on_disconnect(&mut self.wire, &canceller, take).await?;
            // Each row may have caused a notice.
            self.put_notices();
            if self.wire.out.len() >= FLUSH_SIZE {
                self.wire.flush().await?;
            }
        }
        Ok(())
    }

    /// Sends the rows of COPY TO STDOUT and returns their number.
    pub(super) async fn copy_out(
        &mut self,
        options: &CopyOptions,
        columns: &[OutputColumn],
        rows: RowStream,
    ) -> Result<u64, Stop> {
        let names = self
            .session
            .env()
            .naming(&mut columns.iter().map(|column| &column.ty))?;
        let format = format_code(options);
        let formats = vec![i16::from(format); columns.len()];
        put(
            &mut self.wire.out,
            &CopyOutResponse::new(format, formats.len() as i16, formats),
        );
        let settings = Arc::clone(self.session.settings());
        let io = Io {
            settings: &settings,
            transaction_time: self.session.env().transaction_time(),
        };
        let mut output = CopyEncoder::new(options, columns, io, names.as_deref());
        if output.has_header_line() {
            try_message(&mut self.wire.out, b'd', |out| output.put_header_line(out))?;
        }
        let user = self.session.control().user_key().clone();
        let mut source = RowSource::from(rows);
        let mut count = 0;
        loop {
            while let Some(row) = source.ready() {
                let bytes = printed_bytes(row.iter().zip(columns.iter().map(|column| &column.ty)));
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
        if options.format == CopyFormat::Binary {
            put_message(&mut self.wire.out, b'd', |out| output.put_trailer(out));
        }
        put(&mut self.wire.out, &CopyDone::new());
        Ok(count)
    }
}

fn format_code(options: &CopyOptions) -> i8 {
    i8::from(options.format == CopyFormat::Binary)
}
