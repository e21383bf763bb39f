//! A connection to the server.
//!
//! Statements are queued and sent together, so that a batch takes two round
//! trips: one that begins the transaction and fetches rows, and one that writes
//! and commits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::runtime::Runtime;
use pyql_catalog::native::ServerProfile;
use pyql_db_server::connection::PendingCommit;
use pyql_db_server::pages::AnswerRoom;
use pyql_engine::StorageError;
use pyql_parser::parse::literal;

use super::config::Config;
use super::connection::WatchedConnection;
use super::pushdown::ReaderState;
use super::settings::{LOOK_UP_PLANS, WATCH_CLIENT};
use super::statements::Statements;
use super::values::Parameter;
use crate::address::Mode;
use crate::errors::{RowFields, storage_error};
use crate::protocol::{Answer, ClientError, Reply, Request, Row, Statement};

/// The oldest supported version of the server, as in `server_version_num`.
const VERSION_MIN: i32 = 130_000;

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The keys of the advisory lock of snapshots, which a change of tables must not overlap.
const LOCK_CLASS: i32 = i32::from_be_bytes(*b"pyql");
const SNAPSHOT_LOCK: i32 = 2;

/// The maximum number of prepared statements of a session that is no reader.
const STATEMENTS_MAX: usize = 500;

/// The time for which a change of tables waits for the sessions that it has ended, and the number
/// of times that it ends those that have opened a snapshot in the meantime.
const EXCLUSION_WAIT: &str = "100ms";
const EXCLUSION_ATTEMPTS: u32 = 20;

/// Statements with one of these words use tables or cursors that a schema change may replace. The
/// server adapts all others by itself.
const CHANGING: [&str; 4] = ["public.", "\".\"", "pyql_import", "pyql.staged_"];

/// The approximate number of bytes that may still be in transit when the server has sent its last
/// row.
const SOCKET_BYTES: usize = 1 << 20;

/// A connection with its prepared and queued statements.
pub struct Session {
    pub(super) connection: Arc<WatchedConnection>,
    profile: ServerProfile,
    /// Whether `temp_file_limit` is set for each query: the user may, and the owner has not set it.
    pub(super) limits_files: bool,
    pub(super) statements: Statements,
    pub(super) reader: ReaderState,
    queue: Vec<QueuedStatement>,
}

struct QueuedStatement<S = QueuedText> {
    statement: S,
    parameters: Vec<Parameter>,
}

enum QueuedText {
    Prepared(Statement),
    New(String),
}

impl Session {
    /// Connects for reading.
    pub fn connect<'a>(
        config: &'a Config,
        runtime: &'a Runtime,
    ) -> BoxFuture<'a, Result<Session, StorageError>> {
        Box::pin(async move {
            let mut config = config.clone();
            config.address.application_name = Some("pyql".to_owned());
            let limit = config.address.time_to_connect(CONNECT_MAX);
            let opened = runtime
                .timeout(limit, WatchedConnection::open(config, runtime))
                .await;
            let silent = |_| StorageError::failed("PostgreSQL does not answer");
            let mut session = Session {
                connection: Arc::new(opened.map_err(silent)??),
                profile: ServerProfile::default(),
                limits_files: false,
                statements: Statements::new(STATEMENTS_MAX),
                reader: ReaderState::default(),
                queue: Vec::new(),
            };
            if session.connection.config.address.mode == Mode::Replication {
                return Ok(session);
            }
            session.run(LOOK_UP_PLANS).await?;
            let sql = "SELECT current_setting('server_version_num')::int, \
                   current_setting('server_encoding'), current_setting('is_superuser')::bool \
                   AND current_setting('temp_file_limit') = '-1'";
            let found = session.fetch(sql, Vec::new()).await?;
            let found = found.first().ok_or_else(|| gone("settings"))?;
            let version: i32 = found.field(0)?;
            let encoding: &str = found.field(1)?;
            if version < VERSION_MIN || encoding != "UTF8" {
                return Err(StorageError::failed(format!(
                    "PostgreSQL 13 or later with the encoding UTF8 is needed, this is {version} \
                 with {encoding}"
                )));
            }
            session.limits_files = found.field(2)?;
            if let Some(term) = session.connection.config.term {
                pyql_db_server::term::claim(&mut session, term, runtime).await?;
            }
            session.profile.version = version / 10_000;
            if session.version() >= 14
                && let Err(error) = session.run(WATCH_CLIENT).await
            {
                tracing::debug!(%error, "PostgreSQL cannot watch the connection during a query");
            }
            session.profile = super::profile::read(&mut session).await?;
            Ok(session)
        })
    }

    /// The server's major version.
    pub(super) fn version(&self) -> i32 {
        self.profile.version
    }

    /// The version and the locale that the database had when this connection was opened.
    pub fn profile(&self) -> &ServerProfile {
        &self.profile
    }

    /// Opens a snapshot that lasts until the end of the transaction. Changes of
    /// tables wait for it or end the session, because such a change would make
    /// the rows of the snapshot disappear.
    pub(super) async fn open_snapshot(&mut self) -> Result<(), StorageError> {
        self.restore_settings().await?;
        let lock = format!("SELECT pg_advisory_lock_shared({LOCK_CLASS}, {SNAPSHOT_LOCK})");
        self.queue(&lock, Vec::new());
        // The snapshot is taken by the next statement after it.
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY";
        self.queue(begin, Vec::new());
        Ok(())
    }

    /// Returns the name by which other sessions can open the same snapshot.
    pub(super) async fn export_snapshot(&mut self) -> Result<Option<String>, StorageError> {
        let rows = self
            .fetch("SELECT pg_export_snapshot()", Vec::new())
            .await?;
        rows.first().map(|row| row.field(0)).transpose()
    }

    /// Like [`Session::open_snapshot`], for the snapshot that another session has exported.
    pub(super) async fn import_snapshot(&mut self, name: &str) -> Result<(), StorageError> {
        self.restore_settings().await?;
        let sql = format!(
            "BEGIN; SELECT pg_advisory_lock_shared({LOCK_CLASS}, {SNAPSHOT_LOCK}); COMMIT; \
             BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET TRANSACTION SNAPSHOT {}",
            literal(name)
        );
        self.write(&sql).await.map(drop)
    }

    /// Ends the snapshot.
    pub(super) async fn close_snapshot(&mut self) -> Result<(), StorageError> {
        let has_called = std::mem::take(&mut self.reader.scope.calls_server);
        self.queue(if has_called { "ROLLBACK" } else { "COMMIT" }, Vec::new());
        self.queue("SELECT pg_advisory_unlock_all()", Vec::new());
        self.send().await.map(drop)
    }

    /// Forgets the prepared statements whose tables may have changed.
    pub(super) fn forget_statements(&mut self) {
        let lasting = |sql: &str| !CHANGING.iter().any(|part| sql.contains(part));
        self.statements.retain(lasting);
    }

    /// Ends the sessions with snapshots, and prevents new snapshots until the end of the transaction.
    pub(super) async fn exclude_snapshots(&mut self) -> Result<(), StorageError> {
        let end = "PERFORM pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND pid <> pg_backend_pid()";
        // A session may open a snapshot between the first two steps, and start a long query.
        self.run(&format!(
            "DO $$ DECLARE usual text := current_setting('lock_timeout'); BEGIN \
             SET LOCAL lock_timeout = '{EXCLUSION_WAIT}'; \
             FOR attempt IN 1..{EXCLUSION_ATTEMPTS} LOOP BEGIN \
             {end} AND classid = {LOCK_CLASS} AND objid = {SNAPSHOT_LOCK}; \
             PERFORM pg_advisory_xact_lock({LOCK_CLASS}, {SNAPSHOT_LOCK}); EXIT; \
             EXCEPTION WHEN lock_not_available THEN \
             IF attempt = {EXCLUSION_ATTEMPTS} THEN RAISE; END IF; END; END LOOP; \
             PERFORM set_config('lock_timeout', usual, true); END $$"
        ))
        .await
    }

    /// Succeeds if the server responds.
    pub async fn ping(&mut self) -> Result<(), StorageError> {
        self.write("").await.map(drop)
    }

    /// Whether the connection was lost.
    pub fn is_closed(&self) -> bool {
        self.connection.client().is_closed()
    }

    /// Runs statements without parameters, after the queued ones. They may change
    /// tables, so the prepared statements over these are forgotten.
    pub(super) async fn run(&mut self, sql: &str) -> Result<(), StorageError> {
        self.send().await?;
        self.forget_statements();
        self.write(sql).await.map(drop)
    }

    /// Returns the prepared statement with this text.
    pub(super) async fn prepared(&mut self, sql: &str) -> Result<Statement, StorageError> {
        if let Some(Some(statement)) = self.statements.get(sql) {
            return Ok(statement);
        }
        let prepared = self.connection.client().prepare(sql, &[]);
        let statement = self.answer(sql.len(), prepared).await?;
        self.statements.insert(sql, Some(statement.clone()));
        Ok(statement)
    }

    /// Adds a statement to those that are sent together.
    pub(super) fn queue(&mut self, sql: &str, parameters: Vec<Parameter>) {
        let statement = match self.statements.get(sql) {
            Some(Some(statement)) => QueuedText::Prepared(statement),
            _ => QueuedText::New(sql.to_owned()),
        };
        self.queue.push(QueuedStatement {
            statement,
            parameters,
        });
    }

    /// Empties the queue, and prepares its new statements in one round trip.
    async fn take_queue(&mut self) -> Result<Vec<QueuedStatement<Statement>>, StorageError> {
        let queue = std::mem::take(&mut self.queue);
        let mut texts: Vec<String> = Vec::new();
        for queued in &queue {
            if let QueuedText::New(sql) = &queued.statement
                && !texts.contains(sql)
            {
                texts.push(sql.clone());
            }
        }

        let mut prepared = HashMap::new();
        let client = self.connection.client();
        let sent: Vec<_> = texts.iter().map(|sql| client.prepare(sql, &[])).collect();
        let bytes = texts.iter().map(String::len).sum();
        for (sql, statement) in texts.into_iter().zip(sent) {
            let statement = Box::pin(self.answer(bytes, statement)).await?;
            self.statements.insert(&sql, Some(statement.clone()));
            prepared.insert(sql, statement);
        }

        let resolve = |queued: QueuedStatement| {
            let statement = match queued.statement {
                QueuedText::Prepared(statement) => Some(statement),
                QueuedText::New(sql) => prepared.get(&sql).cloned(),
            };
            Ok(QueuedStatement {
                statement: statement.ok_or_else(|| gone("a statement"))?,
                parameters: queued.parameters,
            })
        };
        queue.into_iter().map(resolve).collect()
    }

    /// Runs the queued statements, and returns the rows of each. Each is a request of its own, so outside
    /// a transaction block it commits by itself.
    pub(super) async fn send(&mut self) -> Result<Vec<Vec<Row>>, StorageError> {
        let commands = self.take_queue().await?;
        let client = self.connection.client();
        let requests = commands.chunks(1).map(pipeline_of);
        let answers: Vec<_> = requests.map(|request| client.send(request)).collect();
        let room = AnswerRoom::unlimited();
        self.answer(size_of_all(&commands), results(answers, &room))
            .await
    }

    /// Like [`Session::send`], as one [pipeline](Request::pipeline). After an error the caller must roll
    /// back, even if COMMIT was queued. Fails instead of keeping rows of over `bytes_max`.
    pub(super) async fn send_pipeline(
        &mut self,
        bytes_max: usize,
    ) -> Result<Vec<Vec<Row>>, StorageError> {
        let (answer, bytes) = self.queue_pipeline().await?;
        let room = AnswerRoom::of(bytes_max);
        let results = self.answer(bytes, results(vec![answer], &room)).await?;
        room.check().map(|()| results)
    }

    /// Like [`Session::send_pipeline`], but does not wait for the answer. Later statements follow these
    /// on the connection.
    pub(super) async fn start_pipeline(&mut self) -> Result<PendingCommit, StorageError> {
        let (mut answer, bytes) = self.queue_pipeline().await?;
        let connection = self.connection.clone();
        connection.wait(bytes, connection.client().flush()).await?;
        Ok(Box::pin(async move {
            let done = connection.wait(bytes, answer.finish()).await?;
            done.map_err(storage_error)
        }))
    }

    /// Makes a request of the queued statements. Returns its answer and its size.
    async fn queue_pipeline(&mut self) -> Result<(Answer, usize), StorageError> {
        let commands = self.take_queue().await?;
        let answer = self.connection.client().send(pipeline_of(&commands));
        Ok((answer, size_of_all(&commands)))
    }

    /// Runs a query after the queued statements, and returns its rows.
    pub(super) async fn fetch(
        &mut self,
        sql: &str,
        parameters: Vec<Parameter>,
    ) -> Result<Vec<Row>, StorageError> {
        self.queue(sql, parameters);
        let mut results = self.send().await?;
        results.pop().ok_or_else(|| gone("a result"))
    }

    /// Runs statements without parameters, and returns the number of rows that they have written.
    pub(super) async fn write(&mut self, sql: &str) -> Result<u64, StorageError> {
        let mut answer = self.connection.client().send(Request::simple(sql));
        let counted = async {
            let mut written = 0;
            let mut has_rows = false;
            while let Some(reply) = answer.next().await? {
                match reply {
                    Reply::Complete(count) if !has_rows => written += count,
                    Reply::Complete(_) => has_rows = false,
                    Reply::Begun | Reply::Row(_) => has_rows = true,
                    Reply::Copying | Reply::CopyData(_) => return Err(ClientError::unexpected()),
                }
            }
            Ok(written)
        };
        self.answer(sql.len(), counted).await
    }

    /// Starts a query without parameters, whose values come as text.
    pub(super) async fn stream_texts(&mut self, sql: &str) -> Result<Answer, StorageError> {
        let client = self.connection.client();
        let answer = client.send(Request::simple(sql));
        self.connection.wait(sql.len(), client.flush()).await?;
        Ok(answer)
    }

    /// Waits for rows to be received or sent, unless the connection falls silent.
    pub(super) async fn wait<T>(&self, rows: impl Future<Output = T>) -> Result<T, StorageError> {
        self.connection.wait(SOCKET_BYTES, rows).await
    }

    /// Waits for the answer to a request of this size.
    async fn answer<T>(
        &self,
        bytes: usize,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, StorageError> {
        let answered = self.connection.wait(bytes, answer).await?;
        answered.map_err(storage_error)
    }

    /// Discards the queued statements.
    pub(super) fn clear_queue(&mut self) {
        self.queue.clear();
    }
}

fn pipeline_of(commands: &[QueuedStatement<Statement>]) -> Request {
    commands
        .iter()
        .fold(Request::pipeline(), |request, command| {
            request.execute(&command.statement, &command.parameters)
        })
}

/// Returns the rows of each statement, as far as there is room for them.
async fn results(answers: Vec<Answer>, room: &AnswerRoom) -> Result<Vec<Vec<Row>>, ClientError> {
    let mut results = Vec::new();
    let mut rows = Vec::new();
    for mut answer in answers {
        while let Some(reply) = answer.next().await? {
            match reply {
                Reply::Row(row) if room.take(row.size()) => rows.push(row),
                Reply::Complete(_) => results.push(std::mem::take(&mut rows)),
                _ => {}
            }
        }
    }
    Ok(results)
}

/// The size of the statements' parameters in bytes.
fn size_of_all(commands: &[QueuedStatement<Statement>]) -> usize {
    let parameters = commands.iter().flat_map(|command| &command.parameters);
    parameters.map(Parameter::size).sum()
}

fn gone(what: &str) -> StorageError {
    StorageError::failed(format!("PostgreSQL did not send {what}"))
}
