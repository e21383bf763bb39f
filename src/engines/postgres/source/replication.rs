//! The commands of a replication connection, and the messages of its stream.
//!
//! Source: PostgreSQL's documentation, "Streaming Replication Protocol".

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::source::message::Position;

use super::connection::SourceConnection;
use crate::Config;
use crate::address::Mode;
use crate::connection::WatchedConnection;
use crate::errors::storage_error;
use crate::protocol::{Answer, Reply, Request};

/// The timeout for a command that waits for no transaction, and for the end of a stream.
const COMMAND_MAX: Duration = Duration::from_secs(90);

/// The timeout for the transactions that are open when a slot is created.
const SLOT_MAX: Duration = Duration::from_secs(3600);

/// The size of the offsets and the time before the data of a message.
const HEADER_BYTES: usize = 24;

/// A session in a WAL sender.
pub(super) struct Replication(Arc<WatchedConnection>);

/// A replication connection that sends the changes of a slot.
pub(super) struct ChangeStream {
    connection: Arc<WatchedConnection>,
    answer: Answer,
}

/// A message of a running stream.
pub(super) enum Streamed {
    /// A message of the output plugin.
    Data(Bytes),
    /// The server has read its log up to this offset.
    KeepAlive(u64),
}

pub(super) fn malformed() -> StorageError {
    StorageError::failed("PostgreSQL has sent a message that cannot be read")
}

impl Replication {
    /// Connects with the settings of the source's other sessions, so that both print values alike.
    pub(super) async fn connect(config: &Config, runtime: &Runtime) -> Result<Replication> {
        let mut config = config.clone();
        config.address.mode = Mode::Replication;
        let opened = SourceConnection::open(&config, runtime).await?;
        Ok(Replication(opened.session.connection))
    }

    /// Returns the server's identity and the end of its log.
    pub(super) async fn identify(&self) -> Result<Position> {
        match &self.query("IDENTIFY_SYSTEM", COMMAND_MAX).await?[..] {
            [origin, _, end, ..] => Ok(Position {
                origin: origin.clone(),
                offset: offset_of(end)?,
            }),
            _ => Err(malformed()),
        }
    }

    /// Returns an offset and the name of a snapshot that has all transactions before it. The snapshot
    /// can be imported until this connection is used or closed.
    ///
    /// It waits for the open transactions of the server, each for `lock_timeout` unless that is zero.
    pub(super) async fn export_snapshot(&self, lock_timeout: Duration) -> Result<(u64, String)> {
        let setting = format!("SET lock_timeout = {}", lock_timeout.as_millis());
        self.query(&setting, COMMAND_MAX).await?;
        let random = self.0.runtime.random_u64();
        let sql = format!(
            "CREATE_REPLICATION_SLOT pyql_snapshot_{random:x} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        );
        match &self.query(&sql, SLOT_MAX).await?[..] {
            [_, offset, name, ..] => Ok((offset_of(offset)?, name.clone())),
            _ => Err(malformed()),
        }
    }

    /// Starts the stream of the transactions that commit at or after an offset.
    pub(super) async fn start(
        self,
        slot: &str,
        publication: &str,
        from: u64,
    ) -> Result<ChangeStream> {
        self.query("SET lock_timeout = 0", COMMAND_MAX).await?;
        let sql = format!(
            "START_REPLICATION SLOT {slot} LOGICAL {} (proto_version '1', publication_names '{publication}')",
            offset_text(from)
        );
        let mut answer = self.0.client().send(Request::simple(&sql));
        let begun = self.0.runtime.timeout(COMMAND_MAX, answer.next()).await;
        match begun.map_err(|_| late())?.map_err(storage_error)? {
            Some(Reply::Copying) => Ok(ChangeStream {
                connection: self.0,
                answer,
            }),
            _ => Err(malformed()),
        }
    }

    /// Runs a command, and returns the values of its last row.
    async fn query(&self, sql: &str, limit: Duration) -> Result<Vec<String>> {
        let rows = self.0.runtime.timeout(limit, self.0.client().query(sql));
        let rows = rows.await.map_err(|_| late())?.map_err(storage_error)?;
        let Some(row) = rows.last() else {
            return Ok(Vec::new());
        };
        let text = |at| {
            Ok(row
                .text(at)
                .map_err(storage_error)?
                .unwrap_or("")
                .to_owned())
        };
        (0..row.columns().len()).map(text).collect()
    }
}

impl ChangeStream {
    /// Waits for a message. Nothing is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Result<Streamed> {
        let Some(Reply::CopyData(mut body)) = self.answer.next().await.map_err(storage_error)?
        else {
            return Err(StorageError::failed("PostgreSQL has ended the stream"));
        };
        match body.try_get_u8() {
            Ok(b'w') if body.len() > HEADER_BYTES => Ok(Streamed::Data(body.slice(HEADER_BYTES..))),
            Ok(b'k') => (body.try_get_u64().map(Streamed::KeepAlive)).map_err(|_| malformed()),
            _ => Err(malformed()),
        }
    }

    /// Tells the server what was received, and asks it how far it has read.
    ///
    /// This reports no flushed offset. So the server does not take pyql for a synchronous standby, and
    /// when it shuts down, it waits only until all that it has sent is received.
    pub(super) async fn report(&self, received: u64) -> Result<()> {
        self.queue_status(received, 0)?;
        let client = self.connection.client();
        let flushed = self.connection.runtime.timeout(COMMAND_MAX, client.flush());
        flushed.await.map_err(|_| late())
    }

    /// Lets the server forget its log before an offset. A [report](ChangeStream::report) must follow.
    ///
    /// This also confirms each commit before that offset that waits for a synchronous standby.
    pub(super) fn confirm(&self, offset: u64) -> Result<()> {
        self.queue_status(offset, offset)
    }

    fn queue_status(&self, received: u64, flushed: u64) -> Result<()> {
        let mut update = vec![b'r'];
        // The last two are the applied offset and the time.
        for field in [received, flushed, flushed, 0] {
            update.put_u64(field);
        }
        let wants_reply = flushed == 0;
        update.push(wants_reply.into());
        let queued = self.connection.client().send_copy_data(&update);
        queued.map_err(storage_error)
    }

    /// Ends the session, and waits until its slot and its WAL sender are free.
    pub(super) async fn end(self) -> Result<()> {
        drop(self.answer);
        let client = self.connection.client();
        let left = self.connection.runtime.timeout(COMMAND_MAX, client.leave());
        left.await.map_err(|_| late())
    }
}

fn late() -> StorageError {
    StorageError::failed("the replication connection is silent, or waits for an open transaction")
}

/// Writes `16/B374D848`.
pub(super) fn offset_text(offset: u64) -> String {
    format!("{:X}/{:X}", offset >> 32, offset as u32)
}

/// Reads `16/B374D848`.
fn offset_of(text: &str) -> Result<u64> {
    let half = |digits: &str| u64::from_str_radix(digits, 16).map_err(|_| malformed());
    let (high, low) = text.split_once('/').ok_or_else(malformed)?;
    Ok(half(high)? << 32 | half(low)?)
}
