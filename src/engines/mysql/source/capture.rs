//! Positions in the binary log, and snapshots that have one.

use std::collections::BTreeMap;
use std::time::Duration;

use mysql_async::{BinlogStream, BinlogStreamRequest};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_engine::source::message::Position;
use pyql_introspection::definitions::Report;
use pyql_macros::boxed_async;
use pyql_source::engine::{Capture, Queries};
use pyql_types::name::{joined, quote};

use super::connection::{SYNTAX, SourceConnection};
use super::settings;
use crate::Config;
use crate::errors::storage_error;
use crate::existing::catalog;
use crate::names::folded;
use crate::session::Session;

/// The bits of an offset that have the place in a file. Those above them have the file's number.
pub(super) const FILE_BITS: u32 = 40;

/// The interval at which the server sends something although nothing is logged.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);

/// The number of times that the tables are asked for their locks, and the pause in between.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(200);

/// The end of the binary log.
pub(super) struct LogEnd {
    pub(super) origin: String,
    pub(super) offset: u64,
    /// The names of the files without their numbers.
    stem: String,
    /// The databases that are logged, if not all are, and those that are not.
    filters: [String; 2],
}

impl LogEnd {
    /// Whether `binlog_do_db` or `binlog_ignore_db` is set.
    pub(super) fn is_filtered(&self) -> bool {
        self.filters.iter().any(|filter| !filter.is_empty())
    }

    /// Returns the advice if those settings keep the database out of the log.
    pub(super) fn obstacle(&self, names: &LoggedNames) -> Option<String> {
        let lists = |filter: &String| {
            filter
                .split(',')
                .any(|database| names.is_database(database))
        };
        let [only, except] = &self.filters;
        let is_logged = if only.is_empty() {
            !lists(except)
        } else {
            lists(only)
        };
        let advice = "binlog_do_db or binlog_ignore_db keeps the database out of the binary log. Restart the server without them.";
        (!is_logged).then(|| advice.to_owned())
    }
}

/// Compares the names of databases and tables as the server does.
pub(super) struct LoggedNames {
    /// The source's name as the server spells it, which may differ from the URL.
    pub(super) database: String,
    ignores_case: bool,
}

impl LoggedNames {
    pub(super) async fn read(connection: &mut SourceConnection) -> Result<LoggedNames> {
        let found = connection
            .records("SELECT database(), @@lower_case_table_names")
            .await?;
        Ok(LoggedNames {
            database: found.iter().map(|row| row.string(0)).collect(),
            ignores_case: found.iter().any(|row| row.text(1) != Some("0")),
        })
    }

    /// The text that all spellings of a name share.
    pub(super) fn key(&self, name: &str) -> String {
        if self.ignores_case {
            folded(name)
        } else {
            name.to_owned()
        }
    }

    pub(super) fn is_database(&self, name: &str) -> bool {
        name == self.database || self.key(name) == self.key(&self.database)
    }
}

/// The offset of a place in a file such as `binlog.000012`.
pub(super) fn offset_of(file: &str, place: u64) -> Result<u64> {
    let number = file
        .rsplit_once('.')
        .and_then(|(_, number)| number.parse::<u64>().ok());
    Ok(
        number.ok_or_else(|| StorageError::failed("the binary log is switched off"))? << FILE_BITS
            | place,
    )
}

pub(super) async fn log_end(connection: &mut SourceConnection) -> Result<LogEnd> {
    let session = connection.session().await?;
    let identity = if session.is_mariadb {
        "SELECT @@server_id"
    } else {
        "SELECT @@server_uuid"
    };
    let is_renamed = !session.is_mariadb && session.connection()?.server_version() >= (8, 2, 0);
    session.queue(identity).await?;
    session
        .queue(if is_renamed {
            "SHOW BINARY LOG STATUS"
        } else {
            "SHOW MASTER STATUS"
        })
        .await?;
    let results = session.send().await?;
    let field = |result: usize, position| {
        results
            .get(result)
            .and_then(|rows| rows.first())
            .map_or_else(String::new, |row| row.string(position))
    };
    let file = field(1, 0);
    let stem = file.rsplit_once('.').unwrap_or_default().0.to_owned();
    Ok(LogEnd {
        origin: format!("{} {stem}", field(0, 0)),
        offset: offset_of(&file, field(1, 1).parse().unwrap_or(0))?,
        stem,
        filters: [field(1, 2), field(1, 3)],
    })
}

/// Asks for the events from an offset on.
pub(super) async fn read_log(
    config: &Config,
    end: &LogEnd,
    from: u64,
    runtime: &Runtime,
) -> Result<BinlogStream> {
    let mut session = Session::connect(config, runtime).await?;
    let period = HEARTBEAT.as_nanos();
    // Without the capability, MariaDB would leave out the events with which transactions begin.
    let settings = format!(
        "SET net_write_timeout = 3600, @master_heartbeat_period = {period}, @source_heartbeat_period = {period}, \
         @mariadb_slave_capability = 4, @source_binlog_checksum = 'ALL'"
    );
    session.run(&settings).await?;
    let file = format!("{}.{:06}", end.stem, from >> FILE_BITS);
    // The server ends an earlier reader with the same id, so it must not be that of a replica.
    let request = BinlogStreamRequest::new(runtime.random_u64() as u32 | 1 << 31);
    let request = request
        .with_filename(file.as_bytes())
        .with_pos(from & ((1 << FILE_BITS) - 1));
    session
        .lend()?
        .get_binlog_stream(request)
        .await
        .map_err(storage_error)
}

/// Opens a snapshot, and returns its position. MariaDB knows that by itself. MySQL, and tables
/// without transactions, need a moment in which nobody writes.
pub(super) async fn open_snapshot(
    connection: &mut SourceConnection,
    schema: &Schema,
) -> Result<Position> {
    let session = connection.session().await?;
    let is_mariadb = session.is_mariadb;
    let catalog = catalog::read(session).await?;
    let tables: Vec<_> = schema
        .tables
        .values()
        .filter_map(|table| catalog.tables.get(&table.name))
        .collect();
    let locked = tables
        .iter()
        .filter(|table| !is_mariadb || !table.is_transactional());
    let locked = joined(locked.map(|table| format!("{} READ", quote(&table.name))));
    let _lock = if locked.is_empty() {
        None
    } else {
        Some(lock(connection, &locked).await?)
    };
    connection.run(SYNTAX.begin_read).await?;
    let LogEnd {
        origin, mut offset, ..
    } = log_end(connection).await?;
    if is_mariadb {
        let status = connection
            .records("SHOW STATUS LIKE 'binlog\\_snapshot\\_%'")
            .await?;
        let value = |name: &str| {
            status
                .iter()
                .find(|row| row.string(0).ends_with(name))
                .map_or_else(String::new, |row| row.string(1))
        };
        offset = offset_of(&value("file"), value("position").parse().unwrap_or(0))?;
    }
    for (number, table) in tables
        .iter()
        .filter(|table| !table.is_transactional())
        .enumerate()
    {
        // With the usual priority it would queue behind the writers that wait for the lock.
        let copy = format!("_pyql_copy_{number}");
        let columns = joined(table.fields.iter().map(|field| quote(&field.name)));
        connection
            .run(&format!(
                "CREATE TEMPORARY TABLE {copy} ENGINE = MyISAM SELECT HIGH_PRIORITY {columns} FROM {}",
                quote(&table.name)
            ))
            .await?;
        connection.copies.insert(table.name.clone(), copy);
    }
    Ok(Position { origin, offset })
}

/// Returns a connection that holds locks until it is dropped.
pub(super) async fn lock(beside: &mut SourceConnection, tables: &str) -> Result<SourceConnection> {
    let mut connection = SourceConnection::open(&beside.config, &beside.runtime).await?;
    for attempt in 1.. {
        match connection
            .run_briefly(&format!("LOCK TABLES {tables}"))
            .await
        {
            Err(StorageError::Locked { .. }) if attempt < LOCK_ATTEMPTS => {
                beside.runtime.sleep(LOCK_PAUSE).await
            }
            locked => {
                locked?;
                break;
            }
        }
    }
    Ok(connection)
}

/// The server logs all tables, and keeps nothing for a reader.
#[boxed_async]
impl Capture for SourceConnection {
    async fn capture_preparation(&mut self, _: &Schema) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn start_capture(&mut self, _: &Schema) -> Result<()> {
        Ok(())
    }

    async fn capture_facts(&mut self) -> Result<BTreeMap<String, String>> {
        let change = "the server may have replicated changes without log_slave_updates";
        let replication = settings::unlogged_replication(self).await?;
        Ok(BTreeMap::from([(change.to_owned(), replication.progress)]))
    }

    async fn stream_obstacles(&mut self) -> Result<Vec<String>> {
        let mut report = Report::default();
        settings::check(self, &mut report).await?;
        if report.stream_obstacles.is_empty() {
            settings::check_own_session(self).await?;
            let names = LoggedNames::read(self).await?;
            report
                .stream_obstacles
                .extend(log_end(self).await?.obstacle(&names));
        }
        Ok(report.stream_obstacles)
    }

    async fn stop_capture(&mut self) -> Result<()> {
        // No stream will see the end of these transactions.
        *self.config.shared.prepared.lock() = Default::default();
        Ok(())
    }

    async fn marker(&mut self) -> Result<Position> {
        let LogEnd { origin, offset, .. } = log_end(self).await?;
        Ok(Position { origin, offset })
    }

    async fn retained_bytes(&mut self) -> Result<Option<u64>> {
        Ok(None)
    }
}
