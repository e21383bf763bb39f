//! Runs a translated query, and ends one from outside.
//!
//! The protocol cannot send a prepared statement together with others. So the query has its values
//! as literals, and travels in one text with its snapshot and its checks.

use futures::future::ready;
use futures::stream::{iter, try_unfold};
use futures::{StreamExt, TryStreamExt};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, QueryResult, TextProtocol, Value as Field};
use pyql_base::runtime::Runtime;
use pyql_db_server::query::{
    Cancellation, PushdownQuery, QueryFailure, RowBatches, Started, Untranslatable, held_back,
    yield_between,
};
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::id::Index;
use pyql_types::{Row, Value, row_bytes};

use super::inexact;
use super::result::Reception;
use crate::config::{Config, SessionName};
use crate::errors::storage_error;
use crate::reading::BEGIN_SNAPSHOT;
use crate::session::Session;

/// Follows each query, since the server only warns when it has truncated or rounded a value.
const WARNINGS: &str = "SHOW COUNT(*) WARNINGS";

/// The maximum number of rows, and about the number of bytes, in a batch.
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

/// The server's errors for a shutdown, a failed network, and a killed or idle session.
const ENDED: [u16; 13] = [
    1053, 1152, 1154, 1156, 1158, 1159, 1160, 1161, 1184, 1317, 1927, 3169, 4031,
];

type Result<T, E = QueryFailure> = std::result::Result<T, E>;

/// A running statement. Its session counts as closed until the last row is read.
struct Cursor<'a> {
    session: &'a mut Session,
    connection: Conn,
    reception: Reception,
    /// Whether the text has opened a snapshot, which ends with the last row.
    has_own_snapshot: bool,
}

/// Runs the query that was translated together with `reception`, in the open snapshot.
pub(crate) async fn run<'a>(
    session: &'a mut Session,
    query: &PushdownQuery,
    reception: Option<Reception>,
) -> Result<RowBatches<'a>> {
    let mut cursor = Cursor::new(session, query, reception, false)?;
    let sql = format!("{}; {WARNINGS}", cursor.reception.with_literals);
    cursor.send(&sql).await?;
    cursor.batches(Vec::new()).await
}

/// Like [`run`] in a snapshot of its own, and in one round trip. See [`applied`] for `position`.
pub(crate) async fn run_checked<'a>(
    session: &'a mut Session,
    query: &PushdownQuery,
    reception: Option<Reception>,
    position: &str,
) -> Result<Started<'a>> {
    let shared = session.config.shared.clone();
    let unchanged = shared.tables.read().await;
    shared.snapshots.lock().insert(session.name);
    drop(unchanged);
    let mut cursor = Cursor::new(session, query, reception, true)?;
    let checks = std::mem::take(&mut cursor.reception.checks);
    let mut statements = vec![BEGIN_SNAPSHOT, position];
    statements.extend(checks.iter().map(String::as_str));
    statements.extend([cursor.reception.with_literals.as_str(), WARNINGS, "COMMIT"]);
    let sql = statements.join("; ");
    cursor.send(&sql).await?;
    cursor.number().await?;
    let applied = expect_position(cursor.number().await?)?;
    for _ in &checks {
        if let Err(error) = cursor.number().await {
            let reason = inexact(error)?;
            cursor.send("ROLLBACK").await?;
            cursor.finish().await?;
            return Ok(Started::Complete(Err(reason.into()), applied));
        }
    }
    Ok(match cursor.advance().await? {
        (rows, None) => Started::Complete(Ok(rows), applied),
        (rows, Some(cursor)) => Started::Unchecked(cursor.batches(rows).await?),
    })
}

/// Reads the applied index. The query `position` has no row if the tables cannot be trusted.
pub(crate) async fn applied(session: &mut Session, position: &str) -> Result<Index, StorageError> {
    expect_position(session.value(position).await?)
}

fn expect_position(found: Option<u64>) -> Result<Index, StorageError> {
    let cause = "the tables are being altered, or another program has written to them";
    found.map(Index).ok_or_else(|| StorageError::failed(cause))
}

impl<'a> Cursor<'a> {
    fn new(
        session: &'a mut Session,
        query: &PushdownQuery,
        reception: Option<Reception>,
        has_own_snapshot: bool,
    ) -> Result<Cursor<'a>> {
        let reception = reception
            .filter(|reception| reception.text == query.text)
            .ok_or_else(|| StorageError::failed("the query is not the one translated last"))?;
        Ok(Cursor {
            connection: session.lend()?,
            session,
            reception,
            has_own_snapshot,
        })
    }

    async fn send(&mut self, sql: &str) -> Result<()> {
        let sending = self.connection.query_iter(sql);
        let sent = self.session.wait(sql.len(), sending).await?;
        sent.map(drop).map_err(failure)
    }

    /// Reads the result of the next statement, and returns its only value if it has one.
    async fn number(&mut self) -> Result<Option<u64>, StorageError> {
        let mut answer = QueryResult::<TextProtocol>::new(&mut self.connection);
        let reading = async move {
            let mut number = None;
            while let Some(row) = answer.next().await? {
                number = row.get_opt::<u64, usize>(0).transpose().ok().flatten();
            }
            mysql_async::Result::Ok(number)
        };
        self.session.wait(0, reading).await?.map_err(storage_error)
    }

    /// Returns the rows that were already read, followed by the others.
    async fn batches(self, first: Vec<Row>) -> Result<RowBatches<'a>> {
        let can_fail = self.reception.can_fail;
        let rest = try_unfold(Some(self), |cursor| async move {
            match cursor {
                Some(cursor) => cursor.advance().await.map(Some),
                None => Ok(None),
            }
        });
        let all = iter([Ok::<_, QueryFailure>(first)]).chain(rest);
        let batches = yield_between(all.try_filter(|batch| ready(!batch.is_empty())).boxed());
        if can_fail {
            return held_back(batches).await;
        }
        Ok(batches)
    }

    /// Reads a batch. Also returns the cursor, unless the batch is the last one.
    async fn advance(mut self) -> Result<(Vec<Row>, Option<Self>)> {
        let reading = read_batch(&mut self.connection, &self.reception);
        let (rows, is_last) = self.session.wait(BATCH_BYTES, reading).await??;
        if !is_last {
            return Ok((rows, Some(self)));
        }
        if self.number().await? != Some(0) {
            return Err(refusal("a warning of the server"));
        }
        self.finish().await?;
        Ok((rows, None))
    }

    async fn finish(mut self) -> Result<()> {
        if self.has_own_snapshot {
            self.number().await?;
            let snapshots = &self.session.config.shared.snapshots;
            snapshots.lock().remove(&self.session.name);
        }
        self.session.take_back(self.connection);
        Ok(())
    }
}

/// Reads the next rows of the pending result, and whether they are its last ones.
async fn read_batch(connection: &mut Conn, reception: &Reception) -> Result<(Vec<Row>, bool)> {
    let mut answer = QueryResult::<TextProtocol>::new(connection);
    let mut rows = Vec::new();
    let mut received = Vec::new();
    let mut bytes = 0;
    while rows.len() < BATCH_ROWS && bytes < BATCH_BYTES {
        let Some(fields) = answer.next().await.map_err(failure)? else {
            return Ok((rows, true));
        };
        received.clear();
        for (position, column) in reception.columns.iter().enumerate() {
            received.push(match fields.as_ref(position) {
                Some(Field::Bytes(bytes)) => column.read(bytes, &reception.context)?,
                Some(Field::NULL) => Value::Null,
                _ => return Err(refusal("an unexpected value of the server")),
            });
        }
        let row = reception
            .output(&received)
            .map_err(QueryFailure::Statement)?;
        bytes += row_bytes(&row);
        rows.push(row);
    }
    Ok((rows, false))
}

/// Classifies an error of the driver. The server's message is left out, since it may quote values.
fn failure(error: mysql_async::Error) -> QueryFailure {
    match error {
        mysql_async::Error::Server(found) if !ENDED.contains(&found.code) => {
            refusal(&format!("error {} of the server", found.code))
        }
        other => storage_error(other).into(),
    }
}

fn refusal(reason: &str) -> QueryFailure {
    Untranslatable(reason.to_owned()).into()
}

/// Ends a session from another connection. Unlike KILL QUERY, that also stops a statement that is
/// still on its way, and releases the locks of the snapshot.
pub(crate) struct SessionKiller {
    config: Config,
    runtime: Runtime,
    name: SessionName,
}

impl SessionKiller {
    pub(crate) fn of(config: &Config, runtime: &Runtime, name: SessionName) -> SessionKiller {
        SessionKiller {
            config: config.clone(),
            runtime: runtime.clone(),
            name,
        }
    }
}

#[boxed_async]
impl Cancellation for SessionKiller {
    async fn cancel(&self) {
        let ended = async {
            let mut other = Session::connect(&self.config, &self.runtime).await?;
            other.end(self.name, None).await
        };
        if let Err(error) = ended.await {
            tracing::warn!(%error, "a cancelled query may still run");
        }
    }
}
