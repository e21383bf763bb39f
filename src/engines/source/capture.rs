//! Starts and stops the capture of changes, and checks that the stream misses none.
//!
//! Each poll counts up a row in one of pyql's tables. This heartbeat is logged, filtered and decoded like
//! the user's rows. So its delay is the lag, and a number that is missing or repeated shows that the
//! server's log does not match its tables.

use std::collections::BTreeMap;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_engine::source::message::{Poll, SourceError};
use pyql_engine::{ErrorCode, StorageError};

use crate::engine::Connection;
use crate::state::{self, HEARTBEAT, entry};

/// MySQL's error for a write while `read_only` is set.
const READ_ONLY: u16 = 1290;

/// See [`crate::engine::Capture::capture_facts`].
type Facts = BTreeMap<String, String>;

/// Makes the server record the heartbeat and the changes of a schema's tables. It can be repeated.
pub(crate) async fn start(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<(), StorageError> {
    let syntax = connection.syntax();
    let table = syntax.own(HEARTBEAT);
    let options = syntax.table_options;
    let columns = "id integer PRIMARY KEY, number bigint NOT NULL";
    let create = format!("CREATE TABLE IF NOT EXISTS {table} ({columns}) {options}");
    connection.run(&create).await?;
    if last_heartbeat(connection).await?.is_none() {
        let insert = format!("INSERT INTO {table} VALUES (0, 0)");
        connection.run(&insert).await?;
    }
    connection.start_capture(schema).await?;
    let mut facts = connection.capture_facts().await?;
    // The next poll must still notice what has changed since an earlier start.
    for (name, earlier) in stored_facts(connection).await?.unwrap_or_default() {
        facts.entry(name).and_modify(|current| *current = earlier);
    }
    facts.retain(|_, fact| !fact.is_empty());
    state::put(connection, entry::CAPTURE, &facts).await
}

/// Undoes [`start`]. The heartbeat's table stays, because a running dump would block its removal.
pub(crate) async fn stop(connection: &mut dyn Connection) -> Result<(), StorageError> {
    if stored_facts(connection).await?.is_some() {
        let removal = state::removal(connection.syntax(), entry::CAPTURE);
        connection.run(&removal).await?;
    }
    connection.stop_capture().await
}

/// Checks the capture, and writes a heartbeat.
pub(crate) async fn poll(connection: &mut dyn Connection) -> Result<Poll, SourceError> {
    let mut heartbeat = None;
    if let Some(facts) = stored_facts(connection).await? {
        check(connection, &facts).await?;
        heartbeat = write_heartbeat(connection).await?;
    }
    Ok(Poll {
        fingerprint: connection.fingerprint().await?,
        retained_bytes: connection.retained_bytes().await?,
        // Starting the capture again brings back a heartbeat's row that was deleted.
        is_capture_impaired: heartbeat.is_none() || connection.is_capture_impaired().await?,
        heartbeat,
    })
}

/// Returns 0 while the server accepts no writes, since its last ones must still be followed.
async fn write_heartbeat(connection: &mut dyn Connection) -> Result<Option<u64>, SourceError> {
    let table = connection.syntax().own(HEARTBEAT);
    // Nothing is followed while a heartbeat waits for a synchronous standby.
    let setting = match connection.syntax().engine {
        EngineKind::Postgres => "SET LOCAL synchronous_commit = local; ",
        EngineKind::Mysql | EngineKind::Sqlite => "",
    };
    let update = format!("{setting}UPDATE {table} SET number = number + 1 WHERE id = 0");
    match connection.run(&update).await {
        Ok(_) => Ok(last_heartbeat(connection).await?),
        Err(StorageError::Locked { .. }) => Ok(Some(0)),
        Err(error) if matches!(error.code(), Some(ErrorCode::Mysql(READ_ONLY))) => Ok(Some(0)),
        Err(error) => Err(SourceError::Failed(format!(
            "the heartbeat was not written: {error}. If {table} is gone, CALL pyql.reimport()"
        ))),
    }
}

async fn check(connection: &mut dyn Connection, stored: &Facts) -> Result<(), SourceError> {
    for (change, fact) in connection.capture_facts().await? {
        if stored
            .get(&change)
            .is_some_and(|stored_fact| *stored_fact != fact)
        {
            return Err(SourceError::Lost(change));
        }
    }
    match connection.stream_obstacles().await?.pop() {
        Some(obstacle) => Err(SourceError::Refused(obstacle)),
        None => Ok(()),
    }
}

/// Gives up the capture if the data cluster is more than `bytes_max` behind, before the server's disk
/// is full.
pub(crate) async fn limit_backlog(
    connection: &mut dyn Connection,
    bytes_max: u64,
) -> Result<(), StorageError> {
    let retained = connection.retained_bytes().await?;
    let Some(bytes) = retained.filter(|bytes| *bytes > bytes_max) else {
        return Ok(());
    };
    if connection.backlog_bytes().await? <= bytes_max {
        tracing::warn!(
            bytes,
            "the source keeps much of its log for pyql until its oldest open transaction has ended"
        );
        return Ok(());
    }
    tracing::error!(
        bytes,
        "the source keeps too much of its log for pyql; it is given up, and all tables will be imported again"
    );
    connection.stop_capture().await
}

async fn stored_facts(connection: &mut dyn Connection) -> Result<Option<Facts>, StorageError> {
    let stored = state::get::<Facts>(connection, entry::CAPTURE).await?;
    Ok(stored.map(|(_, facts)| facts))
}

async fn last_heartbeat(connection: &mut dyn Connection) -> Result<Option<u64>, StorageError> {
    let table = connection.syntax().own(HEARTBEAT);
    let sql = format!("SELECT number FROM {table} WHERE id = 0");
    let number = state::number(connection, &sql).await?;
    Ok(number.map(i64::cast_unsigned))
}
