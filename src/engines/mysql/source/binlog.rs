//! Follows the binary log.
//!
//! An event or statement that might change a followed table, and is not understood, ends the stream.
//! The effects of InnoDB's foreign keys are not logged before MySQL 9.6, so changes say whether the
//! leader has to derive them.
//!
//! Sources: "Replication Protocol" in the documentation of MariaDB, and MySQL's `binlog_event.h`.

use std::collections::BTreeSet;

use futures::StreamExt;
use mysql_async::binlog::events::{Event as LogEvent, EventData};
use pyql_base::runtime::Runtime;
use pyql_engine::source::message::{Change, Following, SourceError};
use pyql_source::engine::{Event, StreamLink};
use pyql_types::id::TableId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::capture::{FILE_BITS, HEARTBEAT, log_end, offset_of, read_log};
use super::clauses::AlterTable;
use super::connection::SourceConnection;
use super::elsewhere::Names;
use super::row_events::RowDecoder;
use super::statement::{Statement, classify};
use crate::Config;
use crate::errors::{is_among, storage_error};
use crate::session::Session;
use crate::xa::WAITING_BYTES_MAX;

/// The numbers of the kinds of events.
mod kind {
    pub(super) const QUERY: u8 = 2;
    pub(super) const ROTATE: u8 = 4;
    pub(super) const XID: u8 = 16;
    pub(super) const TABLE_MAP: u8 = 19;
    pub(super) const INCIDENT: u8 = 26;
    pub(super) const XA_PREPARE: u8 = 38;
    pub(super) const MARIADB_GTID: u8 = 162;
    pub(super) const MYSQL_GTID: [u8; 3] = [33, 34, 42];
    pub(super) const ROWS: [u8; 6] = [23, 24, 25, 30, 31, 32];
    /// Rows that are compressed, or that have only the changed parts of JSON.
    pub(super) const OTHER_ROWS: [u8; 7] = [39, 166, 167, 168, 169, 170, 171];
    /// They are not in the log.
    pub(super) const HEARTBEATS: [u8; 2] = [27, 41];
    /// They describe the log or a statement. The driver unpacks the events within number 40.
    pub(super) const WITHOUT_EFFECT: [u8; 16] = [
        3, 5, 13, 14, 15, 17, 28, 29, 35, 36, 37, 40, 160, 161, 163, 164,
    ];
}

/// The place of the flags in MariaDB's GTID event, and two of them.
const GTID_FLAGS: usize = 12;
const IS_STANDALONE: u8 = 1;
const IS_PREPARED_XA: u8 = 64;

/// The server's error for a position that its log does not have.
const NO_SUCH_POSITION: u16 = 1236;

/// Why a write that is logged as a statement ends the stream.
const LACKS_ROWS: &str = "the binary log has a statement in place of its rows: a session does not have binlog_format = ROW. \
    If it writes only to other databases, pyql needs SELECT and TRIGGER on *.* to see that";

/// The number of heartbeats that may be missed.
const SILENT_HEARTBEATS_MAX: u32 = 15;

pub(super) async fn run(
    config: &Config,
    following: &Following,
    link: StreamLink,
    runtime: &Runtime,
) -> Result<!, SourceError> {
    let mut connection = SourceConnection::open(config, runtime).await?;
    let end = log_end(&mut connection).await?;
    let from = &following.from;
    if end.origin != from.origin || end.offset < from.offset {
        return Err(SourceError::Lost(
            "the server is another one, or its binary log was reset".to_owned(),
        ));
    }
    let rows = RowDecoder::new(&mut connection, following).await?;
    drop(connection);
    let mut events = read_log(config, &end, following.start(), runtime).await?;
    let mut reader = LogReader {
        config,
        runtime,
        following,
        link,
        rows,
        offset: following.start(),
        has_begun: false,
        catalog_offset: end.offset,
        group: None,
    };
    loop {
        let event = match runtime
            .timeout(HEARTBEAT * SILENT_HEARTBEATS_MAX, events.next())
            .await
        {
            Ok(Some(event)) => event.map_err(storage_error),
            Ok(None) | Err(_) => {
                return Err(SourceError::Failed(
                    "the server has stopped sending its binary log".to_owned(),
                ));
            }
        };
        match event {
            Err(error) if is_among(&error, &[NO_SUCH_POSITION]) => {
                return Err(SourceError::Lost(format!(
                    "the binary log was purged, or the server was restored: {error}"
                )));
            }
            event => reader.read(&event?).await?,
        }
    }
}

struct LogReader<'a> {
    config: &'a Config,
    runtime: &'a Runtime,
    following: &'a Following,
    link: StreamLink,
    rows: RowDecoder,
    /// The offset after the last event.
    offset: u64,
    /// Whether an event has come before. The first only repeats the position that was asked for.
    has_begun: bool,
    /// The end of the log when the columns were read from the catalog.
    catalog_offset: u64,
    group: Option<Group>,
}

/// The events of a transaction, or of a statement outside one.
#[derive(Default)]
struct Group {
    /// Whether it lasts until a commit, and not only until its first statement.
    is_transaction: bool,
    /// Whether it was followed before, and is only read to recognize the server's history.
    is_repeated: bool,
    /// The id and the changes of an XA transaction, which wait for its commit, and their bytes.
    xa: Option<(String, Vec<Change>, usize)>,
    written: BTreeSet<TableId>,
}

/// Whether no column was added since a change was decoded.
fn has_all_columns(change: &Change, following: &Following) -> bool {
    let table = following.schema.table(change.table());
    let width = table.map(|table| table.visible().count());
    change.rows().all(|row| Some(row.values.len()) == width)
}

fn unreadable(error: impl std::fmt::Display) -> SourceError {
    SourceError::Refused(format!(
        "an event of the binary log cannot be read: {error}"
    ))
}

impl LogReader<'_> {
    async fn read(&mut self, event: &LogEvent) -> Result<(), SourceError> {
        let number = event.header().event_type_raw();
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        if kind::HEARTBEATS.contains(&number) || is_first && number == kind::ROTATE {
            return Ok(());
        }
        let start = self.offset;
        self.advance(event.header().log_pos());
        match number {
            kind::MARIADB_GTID => {
                let flags = event
                    .data()
                    .get(GTID_FLAGS)
                    .copied()
                    .ok_or_else(|| unreadable("it is too short"))?;
                let xa = (flags & IS_PREPARED_XA != 0).then(Default::default);
                self.begin(
                    start,
                    event,
                    Group {
                        is_transaction: flags & IS_STANDALONE == 0,
                        xa,
                        ..Group::default()
                    },
                )
                .await?;
            }
            _ if kind::MYSQL_GTID.contains(&number) => {
                self.begin(start, event, Group::default()).await?
            }
            kind::XID => self.group = None,
            kind::XA_PREPARE => self.prepare(event.data().first() == Some(&1)).await?,
            kind::INCIDENT => {
                return Err(SourceError::Lost(
                    "the server says that its binary log lacks changes".to_owned(),
                ));
            }
            _ if kind::WITHOUT_EFFECT.contains(&number) => {}
            _ if kind::OTHER_ROWS.contains(&number) && !self.rows.is_followed(event.data()) => {}
            _ if kind::OTHER_ROWS.contains(&number) => {
                return Err(unreadable(
                    "it has compressed rows or parts of JSON values. Turn off log_bin_compress and binlog_row_value_options in all sessions, and run `pyql move reimport`",
                ));
            }
            _ if [kind::QUERY, kind::ROTATE, kind::TABLE_MAP].contains(&number)
                || kind::ROWS.contains(&number) =>
            {
                self.interpret(event.read_data().map_err(unreadable)?)
                    .await?;
            }
            _ => return Err(unreadable(format!("its kind {number} is not supported"))),
        }
        if self.group.is_none() {
            self.link.send(Event::Reached(self.offset)).await?;
        }
        Ok(())
    }

    /// Moves to the end of an event. That has only 32 bits, and is 0 if the event is not in a file.
    fn advance(&mut self, end: u32) {
        let forward = u64::from(end.wrapping_sub(self.offset as u32));
        if end != 0 && (end > self.offset as u32 || self.group.is_some()) {
            self.offset += forward;
        }
    }

    async fn begin(
        &mut self,
        start: u64,
        gtid: &LogEvent,
        mut group: Group,
    ) -> Result<(), SourceError> {
        // A transaction without an end was cut off by a crash.
        self.refuse_written("the binary log has a transaction without its end")?;
        if start < self.following.from.offset {
            (group.is_repeated, group.xa) = (true, None);
        }
        self.group = Some(group);
        let stamp = xxh3_64_with_seed(gtid.data(), gtid.header().timestamp().into());
        Ok(self
            .link
            .send(Event::Begin {
                offset: start,
                stamp,
            })
            .await?)
    }

    async fn interpret(&mut self, data: Option<EventData<'_>>) -> Result<(), SourceError> {
        match data {
            Some(EventData::RotateEvent(next)) => {
                self.offset = self.offset.max(offset_of(
                    &next.name(),
                    next.position() & ((1 << FILE_BITS) - 1),
                )?);
            }
            Some(EventData::TableMapEvent(_))
                if self.group.as_ref().is_some_and(|group| group.is_repeated) => {}
            Some(EventData::TableMapEvent(map)) => self.rows.map(map)?,
            Some(EventData::RowsEvent(rows)) => {
                if let Some(number) = self.rows.heartbeat(&rows) {
                    self.link.send(Event::Heartbeat(number)).await?;
                }
                let changes = self.rows.decode(&rows)?;
                self.emit(changes).await?;
            }
            Some(EventData::QueryEvent(query)) => {
                self.statement(&query.query(), &query.schema()).await?
            }
            _ => return Err(unreadable("it is of another kind than it says")),
        }
        Ok(())
    }

    async fn emit(&mut self, changes: Vec<Change>) -> Result<(), SourceError> {
        let group = self
            .group
            .as_mut()
            .ok_or_else(|| unreadable("it has rows outside a transaction"))?;
        match &mut group.xa {
            Some((_, waiting, bytes)) => {
                *bytes += changes.iter().map(Change::bytes).sum::<usize>();
                waiting.extend(changes);
                if *bytes > WAITING_BYTES_MAX {
                    return Err(SourceError::Lost(
                        "an XA transaction is too large to wait for its commit".to_owned(),
                    ));
                }
            }
            None if changes.is_empty() => {}
            None => {
                group.written.extend(changes.iter().map(Change::table));
                self.link.send(Event::Changes(changes)).await?;
            }
        }
        Ok(())
    }

    async fn prepare(&mut self, is_committed: bool) -> Result<(), SourceError> {
        if let Some((id, changes, _)) = self.group.as_mut().and_then(|group| group.xa.take()) {
            if is_committed {
                self.emit(changes).await?;
            } else {
                let logged = *self.link.logged.borrow();
                self.config.shared.prepared.lock().prepare(
                    id,
                    &self.following.tables,
                    changes,
                    logged,
                );
            }
        }
        self.group = None;
        Ok(())
    }

    async fn statement(&mut self, sql: &str, current: &str) -> Result<(), SourceError> {
        let following = self.following;
        let group = self.group.get_or_insert_default();
        let end_xa = |id| {
            self.config
                .shared
                .prepared
                .lock()
                .end(id, &following.tables, self.offset)
        };
        let mut ends = !group.is_transaction;
        let mut statement = classify(sql, current, self.config.database());
        if group.is_repeated {
            statement = statement.without_effect();
        }
        match statement {
            Statement::Begin => (group.is_transaction, ends) = (true, false),
            Statement::XaStart => {
                (group.is_transaction, group.xa, ends) = (true, Some(Default::default()), false)
            }
            Statement::XaEnd(id) => group.xa.iter_mut().for_each(|xa| xa.0 = id.to_owned()),
            Statement::XaCommit(id) => {
                let unknown = || {
                    SourceError::Outdated(
                        following.tables.iter().copied().collect(),
                        "an XA transaction was prepared before it could be seen".to_owned(),
                    )
                };
                let changes = end_xa(id)
                    .filter(|changes| {
                        changes
                            .iter()
                            .all(|change| has_all_columns(change, following))
                    })
                    .or(following.tables.is_empty().then(Vec::new))
                    .ok_or_else(unknown)?;
                self.emit(changes).await?;
                ends = true;
            }
            Statement::XaRollback(id) => (_, ends) = (end_xa(id), true),
            Statement::Commit => ends = true,
            Statement::Rollback => {
                self.refuse_written("a transaction was rolled back after it had written to a table without transactions")?;
                ends |= sql.trim().eq_ignore_ascii_case("rollback");
            }
            Statement::Write => {
                let mut session = Session::connect(self.config, self.runtime).await?;
                if !Names::of(sql, current).are_elsewhere(&mut session).await? {
                    return Err(SourceError::Refused(LACKS_ROWS.to_owned()));
                }
            }
            Statement::Rewrite(names) => {
                self.check_rewrite(sql, current, &names)?;
                self.link.send(Event::Definitions).await?;
            }
            Statement::Definition => self.link.send(Event::Definitions).await?,
            Statement::Harmless => {}
        }
        if ends {
            self.group = None;
        }
        Ok(())
    }

    /// Fails unless the followed tables keep their rows in a statement that has these names.
    fn check_rewrite(&self, sql: &str, current: &str, names: &[String]) -> Result<(), SourceError> {
        if let Some(statement) = AlterTable::parse(sql) {
            let is_recent = self.offset > self.catalog_offset;
            let mut fills = self.config.shared.fills.lock();
            return self
                .rows
                .check_alteration(&statement, current, is_recent, &mut fills);
        }
        // A statement is logged in the character set of its client.
        let is_garbled = sql.contains(char::REPLACEMENT_CHARACTER);
        let is_named = |id: &&TableId| {
            let table = self.following.schema.table(**id);
            table.is_some_and(|table| {
                names.contains(&table.name.to_lowercase()) || is_garbled && !table.name.is_ascii()
            })
        };
        let tables: Vec<_> = self
            .following
            .tables
            .iter()
            .filter(is_named)
            .copied()
            .collect();
        if tables.is_empty() {
            return Ok(());
        }
        let reason = "a statement has altered, emptied or dropped a table";
        Err(SourceError::Outdated(tables, reason.to_owned()))
    }

    /// Fails if the open transaction has changed followed tables, since it is unknown what remains.
    fn refuse_written(&self, reason: &str) -> Result<(), SourceError> {
        let waiting = self
            .group
            .iter()
            .flat_map(|group| &group.xa)
            .flat_map(|xa| &xa.1)
            .map(Change::table);
        let tables: BTreeSet<_> = self
            .group
            .iter()
            .flat_map(|group| group.written.iter().copied())
            .chain(waiting)
            .collect();
        if tables.is_empty() {
            Ok(())
        } else {
            Err(SourceError::Outdated(
                tables.into_iter().collect(),
                reason.to_owned(),
            ))
        }
    }
}
