//! What the server answers to one request.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fallible_iterator::FallibleIterator;
use parking_lot::Mutex;
use postgres_protocol::Oid;
use postgres_protocol::message::backend::{DataRowBody, Message, RowDescriptionBody};
use postgres_types::{FromSql, Type};

use super::exchange::{Exchange, RequestId};
use super::{ClientError, Result};

/// The tag of CopyBothResponse, which `postgres_protocol` does not know.
const COPY_BOTH: u8 = b'W';

/// The answer to a request. If it is dropped, the request still runs, and its answer is discarded.
pub(crate) struct Answer {
    exchange: Arc<Mutex<Exchange>>,
    progress: Progress,
    /// The columns of the current statement, and of those that follow it.
    pub(super) columns: Arc<[Column]>,
    later_columns: std::vec::IntoIter<Arc<[Column]>>,
}

enum Progress {
    Unsent(ClientError),
    Reading(RequestId),
    Ended,
}

/// A part of an answer.
pub(crate) enum Reply {
    /// A statement of a pipeline is planned, or a statement has described its rows.
    Begun,
    Row(Row),
    /// A statement has ended, and has returned or written this number of rows.
    Complete(u64),
    /// COPY or a replication stream has begun.
    Copying,
    CopyData(Bytes),
}

impl Answer {
    pub(super) fn new(
        exchange: Arc<Mutex<Exchange>>,
        sent: Result<RequestId>,
        columns: Vec<Arc<[Column]>>,
    ) -> Answer {
        Answer {
            exchange,
            progress: sent.map_or_else(Progress::Unsent, Progress::Reading),
            columns: Arc::default(),
            later_columns: columns.into_iter(),
        }
    }

    /// Waits for the next part, and flushes meanwhile. An error ends the answer. Nothing is lost if the
    /// future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Reply>> {
        let read = match &self.progress {
            Progress::Unsent(error) => Err(error.clone()),
            Progress::Reading(id) => self.read(*id).await,
            Progress::Ended => Ok(None),
        };
        if !matches!(read, Ok(Some(_))) {
            self.end();
        }
        read
    }

    async fn read(&mut self, id: RequestId) -> Result<Option<Reply>> {
        loop {
            let frame = poll_fn(|context| self.exchange.lock().poll_answer(id, context)).await?;
            if frame.tag == COPY_BOTH {
                return Ok(Some(Reply::Copying));
            }
            return Ok(Some(match frame.parse()? {
                Message::DataRow(body) => Reply::Row(Row::new(self.columns.clone(), body)?),
                Message::BindComplete => {
                    self.columns = self.later_columns.next().unwrap_or_default();
                    Reply::Begun
                }
                Message::RowDescription(body) => {
                    self.columns = columns_of(&body)?;
                    Reply::Begun
                }
                Message::CommandComplete(body) => {
                    let tag = body.tag().map_err(ClientError::of_message)?;
                    let count = tag.rsplit(' ').next().and_then(|last| last.parse().ok());
                    Reply::Complete(count.unwrap_or(0))
                }
                Message::EmptyQueryResponse => Reply::Complete(0),
                Message::CopyInResponse(_) | Message::CopyOutResponse(_) => Reply::Copying,
                Message::CopyData(body) => Reply::CopyData(body.into_bytes()),
                Message::ErrorResponse(body) => return Err(ClientError::reported(body.fields())),
                Message::ReadyForQuery(_) => return Ok(None),
                Message::ParseComplete
                | Message::ParameterDescription(_)
                | Message::NoData
                | Message::CloseComplete
                | Message::CopyDone => continue,
                _ => return Err(ClientError::unexpected()),
            }));
        }
    }

    fn end(&mut self) {
        if let Progress::Reading(id) = std::mem::replace(&mut self.progress, Progress::Ended) {
            self.exchange.lock().abandon(id);
        }
    }

    /// Waits for the next row of the current statement; `None` at the end of that statement.
    pub(crate) async fn next_row(&mut self) -> Result<Option<Row>> {
        loop {
            match self.next().await? {
                Some(Reply::Row(row)) => return Ok(Some(row)),
                Some(Reply::Begun) => {}
                Some(Reply::Complete(_)) | None => return Ok(None),
                Some(Reply::Copying | Reply::CopyData(_)) => return Err(ClientError::unexpected()),
            }
        }
    }

    /// Reads to the end, and returns the rows of all remaining statements.
    pub(crate) async fn rows(&mut self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        while !matches!(self.progress, Progress::Ended) {
            rows.extend(self.next_row().await?);
        }
        Ok(rows)
    }

    /// Reads to the end, and keeps nothing.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        while !matches!(self.progress, Progress::Ended) {
            self.next_row().await?;
        }
        Ok(())
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.end();
    }
}

/// The type of a column of a result.
pub(crate) struct Column {
    pub(crate) type_oid: Oid,
    pub(crate) type_modifier: i32,
}

fn columns_of(body: &RowDescriptionBody) -> Result<Arc<[Column]>> {
    let columns = body.fields().map(|field| {
        Ok(Column {
            type_oid: field.type_oid(),
            type_modifier: field.type_modifier(),
        })
    });
    let columns: Vec<_> = columns.collect().map_err(ClientError::of_message)?;
    Ok(columns.into())
}

/// A row as the server has sent it.
pub(crate) struct Row {
    columns: Arc<[Column]>,
    body: DataRowBody,
    /// The place of each value in the body; `None` for NULL.
    ranges: Vec<Option<Range<usize>>>,
}

impl Row {
    fn new(columns: Arc<[Column]>, body: DataRowBody) -> Result<Row> {
        let ranges: Vec<_> = body.ranges().collect().map_err(ClientError::of_message)?;
        if ranges.len() != columns.len() {
            return Err(ClientError::of_message("a row does not match its columns"));
        }
        Ok(Row {
            columns,
            body,
            ranges,
        })
    }

    pub(crate) fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// The size of the values in bytes.
    pub(crate) fn size(&self) -> usize {
        self.body.buffer().len()
    }

    /// A value of any type and format; `None` for NULL.
    pub(crate) fn bytes(&self, position: usize) -> Result<Option<&[u8]>> {
        let missing = || ClientError::Protocol(format!("a row lacks its column {position}"));
        match self.ranges.get(position).ok_or_else(missing)? {
            Some(range) => (self.body.buffer().get(range.clone()).map(Some)).ok_or_else(missing),
            None => Ok(None),
        }
    }

    /// A value of a simple query; `None` for NULL.
    pub(crate) fn text(&self, position: usize) -> Result<Option<&str>> {
        let text = self.bytes(position)?.map(str::from_utf8);
        text.transpose().map_err(ClientError::of_message)
    }

    /// A value of a pipeline, which must have a built-in type that fits `T`.
    pub(crate) fn get<'a, T: FromSql<'a>>(&'a self, position: usize) -> Result<T> {
        let bytes = self.bytes(position)?;
        let oid = self.columns[position].type_oid;
        let other = || ClientError::Protocol(format!("column {position} has the type {oid}"));
        let ty = Type::from_oid(oid).filter(T::accepts).ok_or_else(other)?;
        T::from_sql_nullable(&ty, bytes).map_err(ClientError::of_message)
    }
}
