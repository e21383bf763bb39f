//! A connection to the server.
//!
//! Statements are queued and sent as one text, so that a batch takes two round trips: one that
//! begins the transaction and fetches rows, and one that writes and commits. The server stops
//! at the first that fails. Names are in double quotes. Backslashes escape, since the server reads the
//! checks and defaults of its tables in the mode of the session that opens them.
//!
//! While an answer is late, another connection asks the server whether it is working on one.
//! A call that is abandoned closes the connection.

use std::str::FromStr;
use std::time::Duration;

use futures::future::BoxFuture;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::network::transfer_max;
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::{LockWait, Result};
use pyql_db_server::pages::AnswerRoom;
use pyql_engine::StorageError;
use tokio::sync::mpsc;

use super::config::{Config, SessionName};
use crate::errors::{error_number, is_broken_trigger, storage_error};
use crate::names::backquoted;
use crate::settings::{self, USUAL};

/// The oldest supported versions, which change tables atomically and tell what is on disk.
const MARIADB_MIN: (u16, u16, u16) = (10, 11, 0);
const MYSQL_MIN: (u16, u16, u16) = (8, 0, 30);

/// The number of the warning ER_WARN_I_S_SKIPPED_TABLE.
const TABLE_SKIPPED: &str = "1684";

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The transit time allowed for a short message, and the interval at which the server is asked
/// about a late answer.
const TRANSIT_MAX: Duration = Duration::from_secs(4);

/// The number of times in a row that the server may fail to say whether an answer will come.
const UNANSWERED_MAX: u32 = 4;

/// The approximate number of bytes that may still be in transit when the server has sent its last
/// row.
const SOCKET_BYTES: usize = 1 << 20;

/// Queued statements of this size are sent before more are added.
pub(super) const QUEUE_BYTES: usize = 256 << 10;

/// An upper bound for what the protocol and the queue add to the text of a statement.
const PACKET_HEADER_BYTES: usize = 64;

/// The maximum number of rows, and about the number of bytes, in a page of a long result.
const PAGE_ROWS: usize = 4096;
const PAGE_BYTES: usize = 4 << 20;

/// The server's error for a session that has ended.
pub(super) const NO_SUCH_SESSION: u16 = 1094;

/// A connection with its queued statements.
pub struct Session {
    /// The driver's connection; `None` if it is lost.
    connection: Option<Conn>,
    pub(super) config: Config,
    pub(super) runtime: Runtime,
    pub(super) name: SessionName,
    pub(super) is_mariadb: bool,
    /// The server's `max_allowed_packet`.
    packet_bytes_max: usize,
    queue: String,
    /// The rows of queued queries that had to be sent early.
    results: Vec<Vec<Record>>,
    /// For the rows of the queued queries.
    room: AnswerRoom,
}

/// A row of a result. All values are text or bytes.
pub(super) struct Record(mysql_async::Row);

impl Session {
    /// Opens a connection with pyql's session settings.
    pub fn connect<'a>(config: &'a Config, runtime: &'a Runtime) -> BoxFuture<'a, Result<Session>> {
        Box::pin(async move {
            let name = SessionName(runtime.random_u64());
            let opened = runtime.timeout(CONNECT_MAX, open(config, name)).await;
            let (connection, is_mariadb, packet_bytes_max) =
                opened.map_err(|_| StorageError::failed("MySQL does not answer"))??;
            let mut session = Session {
                connection: Some(connection),
                config: config.clone(),
                runtime: runtime.clone(),
                name,
                is_mariadb,
                packet_bytes_max,
                queue: String::new(),
                results: Vec::new(),
                room: AnswerRoom::unlimited(),
            };
            if let Some(term) = config.term {
                pyql_db_server::term::claim(&mut session, term, runtime).await?;
            }
            Ok(session)
        })
    }

    /// Whether the connection is known to be lost.
    pub fn is_closed(&self) -> bool {
        self.connection.is_none()
    }

    /// The collation that compares by code points, and in which trailing blanks count.
    pub(super) fn collation(&self) -> &'static str {
        if self.is_mariadb {
            "utf8mb4_nopad_bin"
        } else {
            "utf8mb4_0900_bin"
        }
    }

    /// What follows the columns in CREATE TABLE.
    pub(super) fn table_options(&self) -> String {
        let collation = self.collation();
        format!("ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4 COLLATE {collation}")
    }

    /// The connection itself, for a caller with its own timeout.
    pub(super) fn connection(&mut self) -> Result<&mut Conn> {
        self.connection.as_mut().ok_or_else(closed)
    }

    /// Takes the connection for a statement whose rows are read in parts. The session counts as
    /// closed until [`Session::take_back`].
    pub(super) fn lend(&mut self) -> Result<Conn> {
        self.connection.take().ok_or_else(closed)
    }

    pub(super) fn take_back(&mut self, connection: Conn) {
        self.connection = Some(connection);
    }

    /// Adds statements to those that are sent together.
    pub(super) async fn queue(&mut self, sql: &str) -> Result<()> {
        if self.queue.len() >= QUEUE_BYTES || !self.fits(self.queue.len() + sql.len()) {
            (self.results, self.room) = self.send_part().await?;
        }
        if !self.queue.is_empty() {
            self.queue.push(';');
        }
        self.queue.push_str(sql);
        Ok(())
    }

    /// Makes the next [`Session::send`] fail instead of keeping rows of over `bytes_max`.
    pub(super) fn limit_answer(&mut self, bytes_max: usize) {
        self.room = AnswerRoom::of(bytes_max);
    }

    /// Runs the queued statements, and returns the rows of each query among them.
    pub(super) async fn send(&mut self) -> Result<Vec<Vec<Record>>> {
        Ok(self.send_part().await?.0)
    }

    /// Like [`Session::send`], and also returns the room that is left for more rows.
    async fn send_part(&mut self) -> Result<(Vec<Vec<Record>>, AnswerRoom)> {
        let room = std::mem::replace(&mut self.room, AnswerRoom::unlimited());
        let sql = std::mem::take(&mut self.queue);
        let mut results = std::mem::take(&mut self.results);
        if !sql.is_empty() {
            self.expect_fit(&sql)?;
            let mut connection = self.connection.take().ok_or_else(closed)?;
            let answer = self
                .wait(sql.len(), query(&mut connection, &sql, &mut results, &room))
                .await?;
            let has_warnings = connection.get_warnings() > 0;
            self.keep(connection, answer)?;
            if has_warnings && sql.contains("information_schema.") {
                Box::pin(self.check_no_table_was_skipped()).await?;
            }
        }
        room.check().map(|()| (results, room))
    }

    fn fits(&self, bytes: usize) -> bool {
        bytes + PACKET_HEADER_BYTES <= self.packet_bytes_max
    }

    /// Refuses a text for which the server would close the connection. A lost connection confirms no
    /// rollback, so the client would see success, and the server would never take the write.
    fn expect_fit(&self, sql: &str) -> Result<()> {
        if self.fits(sql.len()) {
            return Ok(());
        }
        let message = format!(
            "a statement of {} bytes exceeds the server's max_allowed_packet of {}: raise that setting, and restart the proxy or the agent",
            sql.len(),
            self.packet_bytes_max
        );
        Err(StorageError::rejected(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            message,
        )))
    }

    /// In a transaction, MariaDB's `information_schema` omits a table while another session alters
    /// it, and only warns. That answer would look as if the table had been dropped.
    async fn check_no_table_was_skipped(&mut self) -> Result<()> {
        let mut connection = self.lend()?;
        let mut results = Vec::new();
        let room = AnswerRoom::unlimited();
        let asked = query(&mut connection, "SHOW WARNINGS", &mut results, &room);
        let answer = self.wait(0, asked).await?;
        self.keep(connection, answer)?;
        let own = format!("'{}'.", self.config.database().to_lowercase());
        let mut warnings = results.iter().flatten();
        match warnings.find(|warning| {
            warning.text(1) == Some(TABLE_SKIPPED)
                && warning.string(2).to_lowercase().contains(&own)
        }) {
            Some(warning) => Err(StorageError::failed(warning.string(2))),
            None => Ok(()),
        }
    }

    /// Runs statements after the queued ones.
    pub(super) async fn run(&mut self, sql: &str) -> Result<()> {
        self.fetch(sql).await.map(drop)
    }

    /// Runs statements, and returns the number of rows that they have found to write.
    pub(super) async fn write(&mut self, sql: &str) -> Result<u64> {
        self.expect_fit(sql)?;
        let mut connection = self.connection.take().ok_or_else(closed)?;
        let counted = async {
            let mut answer = connection.query_iter(sql).await?;
            let mut written = 0;
            while let Some(columns) = answer.columns() {
                written += if columns.is_empty() {
                    answer.affected_rows()
                } else {
                    0
                };
                while answer.next().await?.is_some() {}
            }
            answer.drop_result().await.map(|()| written)
        };
        let answer = self.wait(sql.len(), counted).await?;
        self.keep(connection, answer)
    }

    /// Runs a query after the queued statements, and returns its rows.
    pub(super) async fn fetch(&mut self, sql: &str) -> Result<Vec<Record>> {
        self.queue(sql).await?;
        Ok(self.send().await?.pop().unwrap_or_default())
    }

    /// Runs a query, and passes its rows on in pages as they are received. The rest is skipped
    /// if the receiver is dropped. An error closes the connection.
    pub(super) async fn stream(
        &mut self,
        sql: &str,
        pages: mpsc::Sender<Vec<Record>>,
    ) -> Result<()> {
        self.send().await?;
        self.expect_fit(sql)?;
        let mut connection = self.connection.take().ok_or_else(closed)?;
        let read = self.stream_on(&mut connection, sql, pages).await;
        // After the server's own error the session and its snapshot go on.
        if read
            .as_ref()
            .err()
            .is_none_or(|error| error_number(error).is_some())
        {
            self.connection = Some(connection);
        }
        read
    }

    async fn stream_on(
        &mut self,
        connection: &mut Conn,
        sql: &str,
        pages: mpsc::Sender<Vec<Record>>,
    ) -> Result<()> {
        let mut answer = self
            .wait(sql.len(), connection.query_iter(sql))
            .await?
            .map_err(storage_error)?;
        loop {
            let reading = async {
                let mut page = Vec::new();
                let mut bytes = 0;
                while page.len() < PAGE_ROWS
                    && bytes < PAGE_BYTES
                    && let Some(row) = answer.next().await?.map(Record)
                {
                    bytes += (0..row.0.len())
                        .filter_map(|position| row.bytes(position))
                        .map(<[u8]>::len)
                        .sum::<usize>();
                    page.push(row);
                }
                mysql_async::Result::Ok(page)
            };
            let page = self
                .wait(PAGE_BYTES, reading)
                .await?
                .map_err(storage_error)?;
            if page.is_empty() {
                break;
            }
            let _ = pages.send(page).await;
        }
        Ok(())
    }

    /// The result of SHOW CREATE for a kind of object, with names in backquotes.
    pub(super) async fn shown(&mut self, kind: &str, name: &str) -> Result<Vec<Record>> {
        self.queue("SET sql_mode = ''").await?;
        let shown = self
            .fetch(&format!("SHOW CREATE {kind} {}", backquoted(name)))
            .await;
        self.run(USUAL).await?;
        shown
    }

    /// Returns the first value of a query; `None` if it has no row or the value is NULL.
    pub(super) async fn value<T: FromStr>(&mut self, sql: &str) -> Result<Option<T>> {
        let rows = self.fetch(sql).await?;
        rows.first()
            .filter(|row| row.bytes(0).is_some())
            .map(|row| row.parsed(0))
            .transpose()
    }

    /// Runs a statement with parameters after the queued ones. Large values must be sent
    /// like this, since their literals could exceed `max_allowed_packet`.
    pub(super) async fn execute(
        &mut self,
        sql: &str,
        parameters: Vec<Option<Vec<u8>>>,
    ) -> Result<()> {
        self.send().await?;
        let bytes = parameters.iter().flatten().map(Vec::len).sum();
        let parameters: Vec<Value> = parameters.into_iter().map(Value::from).collect();
        let mut connection = self.connection.take().ok_or_else(closed)?;
        let answer = self
            .wait(bytes, connection.exec_drop(sql, parameters))
            .await?;
        self.keep(connection, answer)
    }

    /// Ends another session of this agent, if the server still has it. With `idle`, only if
    /// it has had nothing to do for this time.
    pub(super) async fn end(&mut self, other: SessionName, idle: Option<Duration>) -> Result<()> {
        let mut connection = self.connection.take().ok_or_else(closed)?;
        let answer = self.wait(0, end(&mut connection, other, idle)).await?;
        self.keep(connection, answer).map(drop)
    }

    /// Sets the timeouts for locks. They are in whole seconds, and only MariaDB allows 0.
    pub(super) async fn set_lock_wait(&mut self, wait: LockWait) -> Result<()> {
        let seconds = match wait {
            LockWait::Usual => 2,
            LockWait::Minimal if self.is_mariadb => 0,
            LockWait::Brief | LockWait::Minimal => 1,
        };
        let sql =
            format!("SET lock_wait_timeout = {seconds}, innodb_lock_wait_timeout = {seconds}");
        self.run(&sql).await
    }

    /// Whether the writer's commit waits for a semi-synchronous replica.
    pub(super) async fn waits_for_standby(&mut self) -> Result<bool> {
        let writer = *self.config.shared.writer.lock();
        let Some(writer) = writer else {
            return Ok(false);
        };
        let sql = format!(
            "SELECT 1 FROM information_schema.processlist \
             WHERE id = is_used_lock({}) AND state LIKE 'Waiting for semi-sync%'",
            writer.lock()
        );
        Ok(!self.fetch(&sql).await?.is_empty())
    }

    /// Discards the queued statements.
    pub(super) fn clear_queue(&mut self) {
        self.queue.clear();
        self.results.clear();
    }

    /// Takes the connection back, unless the answer says that it is lost.
    fn keep<T>(&mut self, connection: Conn, answer: mysql_async::Result<T>) -> Result<T> {
        if !answer.as_ref().is_err_and(mysql_async::Error::is_fatal) {
            self.connection = Some(connection);
        }
        if let Err(mysql_async::Error::Server(error)) = &answer
            && is_broken_trigger(error)
        {
            let trigger_error = &self.config.shared.trigger_error;
            trigger_error.lock().report(&error.message);
        }
        answer.map_err(storage_error)
    }

    /// Waits for the answer to a request of the given size. Fails if no answer will come.
    pub(super) async fn wait<T>(&self, bytes: usize, answer: impl Future<Output = T>) -> Result<T> {
        let travel = TRANSIT_MAX + transfer_max(bytes.max(SOCKET_BYTES));
        let lost = async {
            let mut unanswered = 0;
            while unanswered < UNANSWERED_MAX {
                self.runtime.sleep(travel).await;
                let asked = Box::pin(async {
                    let mut other = self.config.connect().await?;
                    other
                        .query_drop(settings::of_session(self.is_mariadb))
                        .await?;
                    end(&mut other, self.name, Some(travel)).await
                });
                unanswered = match self.runtime.timeout(TRANSIT_MAX, asked).await {
                    Ok(Ok(true)) => return,
                    // A server that refuses more connections may well be working.
                    Ok(Ok(false) | Err(mysql_async::Error::Server(_))) => 0,
                    _ => unanswered + 1,
                };
            }
        };
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = lost => Err(StorageError::failed("the connection to MySQL is silent")),
        }
    }
}

impl Record {
    /// Returns a field as bytes; `None` for NULL.
    pub(super) fn bytes(&self, position: usize) -> Option<&[u8]> {
        match self.0.as_ref(position)? {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns a field as text; `None` for NULL and for invalid UTF-8.
    pub(super) fn text(&self, position: usize) -> Option<&str> {
        std::str::from_utf8(self.bytes(position)?).ok()
    }

    /// Returns a field as text, which is empty for NULL.
    pub(super) fn string(&self, position: usize) -> String {
        String::from_utf8_lossy(self.bytes(position).unwrap_or_default()).into_owned()
    }

    pub(super) fn parsed<T: FromStr>(&self, position: usize) -> Result<T> {
        let parsed = self.text(position).and_then(|text| text.parse().ok());
        parsed.ok_or_else(|| StorageError::Unreadable("MySQL sent an unexpected value".to_owned()))
    }
}

/// Opens a connection. Also returns whether the server is MariaDB, and its `max_allowed_packet`.
async fn open(config: &Config, name: SessionName) -> Result<(Conn, bool, usize)> {
    let mut connection = config.connect().await.map_err(storage_error)?;
    // Without a LIMIT, the server's `sql_select_limit` would apply.
    let found = connection
        .query_first("SELECT version(), @@max_allowed_packet LIMIT 1")
        .await
        .map_err(storage_error)?
        .map(Record);
    let version = found
        .as_ref()
        .and_then(|row| row.text(0))
        .unwrap_or_default();
    let is_mariadb = version.contains("MariaDB");
    let oldest = if is_mariadb { MARIADB_MIN } else { MYSQL_MIN };
    if connection.server_version() < oldest {
        return Err(StorageError::failed(format!(
            "MariaDB 10.11 or MySQL 8.0.30 or later is needed, this is {version}"
        )));
    }
    let settings = format!(
        "{}; DO get_lock({}, 0)",
        settings::of_session(is_mariadb),
        name.lock()
    );
    query(
        &mut connection,
        &settings,
        &mut Vec::new(),
        &AnswerRoom::unlimited(),
    )
    .await
    .map_err(storage_error)?;
    let packet_bytes_max = found.map_or(Ok(usize::MAX), |row| row.parsed(1))?;
    Ok((connection, is_mariadb, packet_bytes_max))
}

/// Runs statements, and adds the rows of each query among them to `results`.
async fn query(
    connection: &mut Conn,
    sql: &str,
    results: &mut Vec<Vec<Record>>,
    room: &AnswerRoom,
) -> mysql_async::Result<()> {
    let mut answer = connection.query_iter(sql).await?;
    while let Some(columns) = answer.columns() {
        let mut rows = Vec::new();
        while let Some(row) = answer.next().await? {
            let record = Record(row);
            let values = (0..columns.len()).filter_map(|at| record.bytes(at));
            if room.take(values.map(<[u8]>::len).sum()) {
                rows.push(record);
            }
        }
        results.extend((!columns.is_empty()).then_some(rows));
    }
    // This returns the error of a later statement.
    answer.drop_result().await
}

/// See [`Session::end`]. Returns whether the session is gone.
async fn end(
    connection: &mut Conn,
    other: SessionName,
    idle: Option<Duration>,
) -> mysql_async::Result<bool> {
    let is_due = idle.map_or("true".to_owned(), |idle| {
        format!("command = 'Sleep' AND time >= {}", idle.as_secs())
    });
    let sql = format!(
        "SELECT id, {is_due} FROM information_schema.processlist WHERE id = is_used_lock({})",
        other.lock()
    );
    let found = connection.query_first(sql).await?.map(Record);
    let Some(found) = found else { return Ok(true) };
    let (Ok(id), Some("1")) = (found.parsed::<u64>(0), found.text(1)) else {
        return Ok(false);
    };
    match connection.query_drop(format!("KILL {id}")).await {
        Err(mysql_async::Error::Server(error)) if error.code == NO_SUCH_SESSION => Ok(true),
        ended => ended.map(|()| true),
    }
}

fn closed() -> StorageError {
    StorageError::failed("the connection to MySQL is closed")
}
