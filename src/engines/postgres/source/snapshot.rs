//! Opens a snapshot that has exactly the transactions before a position of the change stream.
//!
//! A new slot exports such a snapshot, but first waits for the open transactions of all databases, and
//! nothing is followed meanwhile. So after a short wait, an ordinary snapshot is taken instead. A copy
//! of the stream's slot then tells which commits it has.

use std::time::Duration;

use pyql_base::error::SqlState;
use pyql_db_server::connection::Result;
use pyql_engine::source::message::Position;
use pyql_engine::{ErrorCode, StorageError};
use pyql_source::engine::{Capture, Queries};

use super::connection::{SYNTAX, SourceConnection, text};
use super::replication::{Replication, offset_text};

/// The time for which a new slot waits for a transaction. It also lets the commits that were followed
/// become visible.
const EXPORT_WAIT: Duration = Duration::from_secs(1);

/// The largest backlog that is searched for a position. The server keeps it in a temporary file.
const BACKLOG_BYTES_MAX: u64 = 256 << 20;

/// The number of ordinary snapshots that are tried, before a new slot waits for as long as it takes.
const ATTEMPTS_MAX: u32 = 10;

pub(super) async fn open(connection: &mut SourceConnection) -> Result<Position> {
    if connection.backlog_bytes().await? <= BACKLOG_BYTES_MAX {
        match of_new_slot(connection, EXPORT_WAIT).await {
            Err(error) if is_busy(&error) => {}
            opened => return opened,
        }
        await_standbys(connection).await?;
        let mut other = SourceConnection::open(&connection.config, &connection.runtime).await?;
        for _ in 0..ATTEMPTS_MAX {
            connection.run(SYNTAX.begin_read).await?;
            let snapshot = connection.list("SELECT pg_current_snapshot()").await?;
            if let Some(position) = position_of(&mut other, &snapshot.concat()).await? {
                return Ok(position);
            }
            connection.run("ROLLBACK").await?;
        }
    }
    of_new_slot(connection, Duration::ZERO).await
}

/// A commit that was followed stays invisible until the synchronous standbys have it. They confirm
/// commits in order, so this waits for a later one.
async fn await_standbys(connection: &mut SourceConnection) -> Result<()> {
    let standbys = connection.list("SHOW synchronous_standby_names").await?;
    if !standbys.concat().is_empty() {
        let table = connection.syntax().own("source");
        let commit = format!(
            "BEGIN; SET LOCAL synchronous_commit = remote_apply; \
            UPDATE {table} SET number = number WHERE name = 'capture'; COMMIT"
        );
        connection.run(&commit).await?;
        connection.runtime.sleep(EXPORT_WAIT).await;
    }
    Ok(())
}

/// Whether a new slot has to wait for a transaction, or for a free WAL sender.
fn is_busy(error: &StorageError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::Postgres(
            SqlState::LOCK_NOT_AVAILABLE | SqlState::TOO_MANY_CONNECTIONS
        ))
    )
}

async fn of_new_slot(
    connection: &mut SourceConnection,
    lock_timeout: Duration,
) -> Result<Position> {
    let replication = Replication::connect(&connection.config, &connection.runtime).await?;
    let origin = replication.identify().await?.origin;
    let (offset, name) = replication.export_snapshot(lock_timeout).await?;
    let import = format!(
        "{}; SET TRANSACTION SNAPSHOT {}",
        SYNTAX.begin_read,
        text(&name)
    );
    connection.run(&import).await?;
    Ok(Position { origin, offset })
}

/// Returns `None` if the snapshot has a commit but lacks an earlier one. Concurrent commits become
/// visible in any order.
async fn position_of(
    connection: &mut SourceConnection,
    snapshot: &str,
) -> Result<Option<Position>> {
    let publication = connection.publication();
    let slot = connection.slot();
    let Position { origin, offset } = connection.marker().await?;
    let snapshot = text(snapshot);
    let end = text(&offset_text(offset));
    let copy = format!("'pyql_snapshot_{:x}'", connection.runtime.random_u64());
    let create = format!("SELECT pg_copy_logical_replication_slot({slot}, {copy}, true)");
    connection.run(&create).await?;
    // A message `B` has the offset of its commit. The id of its transaction lacks the epoch.
    let sql = format!(
        "SELECT least({offset}, min(lsn) FILTER (WHERE NOT is_visible)) FROM ( \
             SELECT ('x' || encode(substr(data, 2, 8), 'hex'))::bit(64)::int8 AS lsn, \
                 pg_visible_in_snapshot((next + (xid::text::int8 - next)::bit(32)::int4)::text::xid8, {snapshot}) AS is_visible \
             FROM pg_logical_slot_peek_binary_changes({copy}, {end}, NULL, 'proto_version', '1', 'publication_names', '{publication}'), \
                 (SELECT pg_snapshot_xmax({snapshot})::text::int8) AS s (next) \
             WHERE get_byte(data, 0) = ascii('B')) AS commits \
         HAVING (max(lsn) FILTER (WHERE is_visible) > min(lsn) FILTER (WHERE NOT is_visible)) IS NOT TRUE"
    );
    let found = connection.list(&sql).await?.concat().parse::<u64>().ok();
    connection
        .run(&format!("SELECT pg_drop_replication_slot({copy})"))
        .await?;
    Ok(found.map(|offset| Position { origin, offset }))
}
