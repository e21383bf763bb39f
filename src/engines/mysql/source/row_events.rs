//! Decodes the rows in the binary log to the texts that a query would return.
//!
//! The columns are taken from the catalog, so the log need not name them. That is right as long as the
//! table only gets more columns at its end. Any other change of its columns ends the stream before.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use mysql_async::Value as Sent;
use mysql_async::binlog::RowsEventFlags;
use mysql_async::binlog::events::{RowsEventData, TableMapEvent};
use mysql_async::binlog::value::BinlogValue;
use mysql_async::consts::ColumnType;
use mysql_common::io::ParseBuf;
use pyql_engine::source::message::{Change, Following, PartialRow, SourceError};
use pyql_source::layout::{Layout, is_keyless};
use pyql_source::state::HEARTBEAT;
use pyql_types::datetime::{Civil, MICROSECONDS_PER_SECOND, UNIX_EPOCH};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::capture::LoggedNames;
use super::catalog::layouts;
use super::clauses::{AlterTable, Verb};
use super::connection::{SYNTAX, SourceConnection};
use super::text::{TextDecoder, charset};
use super::{added, json, values};
use crate::config::Fills;
use crate::existing::catalog;
use crate::existing::listed::{ListedColumn, ListedTable, ServerCatalog};
use crate::existing::printed::labels;
use crate::names::folded;
use crate::session::Session;

/// The first version of MySQL that logs the effects of foreign keys.
const LOGS_CASCADES: (u16, u16, u16) = (9, 6, 0);

/// The number of tables whose ids are remembered. Each statement maps its tables again.
const MAPS_MAX: usize = 10_000;

pub(super) struct RowDecoder {
    names: LoggedNames,
    /// The id that events use for the table of the heartbeat.
    heartbeat: Option<u64>,
    heartbeat_table: String,
    /// The followed tables by their names; without columns if the catalog has none that fit.
    tables: HashMap<String, (TableId, Option<Arc<LoggedTable>>)>,
    /// The followed tables by the ids that events use.
    maps: HashMap<u64, (Arc<LoggedTable>, TableMapEvent<'static>)>,
    /// The number of columns in the last rows of each table.
    widths: HashMap<TableId, usize>,
    leaves_out_cascades: bool,
}

struct LoggedTable {
    layout: Arc<Layout>,
    fields: Vec<LoggedField>,
    collation: String,
    /// Whether an old row is identified by all its values.
    needs_old_rows: bool,
}

struct LoggedField {
    listed: ListedColumn,
    /// The position in the data cluster's rows, if the column is carried.
    position: Option<usize>,
    labels: Vec<String>,
    /// The value in older rows, if the last import has [added] the column.
    fill: Option<Value>,
    text: Arc<TextDecoder>,
}

impl RowDecoder {
    pub(super) async fn new(
        connection: &mut SourceConnection,
        following: &Following,
    ) -> Result<RowDecoder, SourceError> {
        let names = LoggedNames::read(connection).await?;
        let session = connection.session().await?;
        let mut logs_cascades =
            !session.is_mariadb && session.connection()?.server_version() >= LOGS_CASCADES;
        if logs_cascades {
            logs_cascades = session
                .fetch("SHOW VARIABLES LIKE 'innodb_native_foreign_keys'")
                .await?
                .iter()
                .all(|row| row.text(1) != Some("ON"));
        }
        let mut catalog = catalog::read(session).await?;
        let decoders = text_decoders(session, &catalog).await?;
        let mut layouts = layouts(&catalog, &following.schema);
        let fills = connection.config.shared.fills.lock().clone();
        let mut tables = HashMap::new();
        for table in following
            .tables
            .iter()
            .filter_map(|id| following.schema.table(*id))
        {
            let logged = layouts
                .remove(&table.id)
                .zip(catalog.tables.remove(&table.name))
                .map(|(layout, listed)| {
                    Arc::new(LoggedTable::new(layout, listed, &decoders, &fills))
                });
            tables.insert(names.key(&table.name), (table.id, logged));
        }
        Ok(RowDecoder {
            names,
            heartbeat: None,
            heartbeat_table: SYNTAX.own_of(connection.config.shard, HEARTBEAT),
            tables,
            maps: HashMap::new(),
            widths: HashMap::new(),
            leaves_out_cascades: !logs_cascades,
        })
    }

    pub(super) fn map(&mut self, map: TableMapEvent<'_>) -> Result<(), SourceError> {
        self.maps.remove(&map.table_id());
        if self.maps.len() >= MAPS_MAX {
            // The ids only rise, and the highest are in use.
            let oldest = self.maps.keys().min().copied().unwrap_or_default();
            self.maps.remove(&oldest);
        }
        self.heartbeat
            .take_if(|table_id| *table_id == map.table_id());
        if !self.names.is_database(&map.database_name()) {
            return Ok(());
        }
        let name = self.names.key(&map.table_name());
        if name == self.heartbeat_table {
            self.heartbeat = Some(map.table_id());
        }
        let Some((id, logged)) = self.tables.get(&name) else {
            return Ok(());
        };
        let width = map.columns_count() as usize;
        self.widths.insert(*id, width);
        let logged = logged.clone().filter(|logged| logged.reads(width));
        let logged = logged.ok_or_else(|| {
            SourceError::Outdated(
                vec![*id],
                format!("the columns of table {} have changed", map.table_name()),
            )
        })?;
        self.maps.insert(map.table_id(), (logged, map.into_owned()));
        Ok(())
    }

    /// Fails unless the data cluster's table has the effect of a statement that was run in the database
    /// `current`. `is_recent` says that the statement is newer than this decoder.
    pub(super) fn check_alteration(
        &self,
        statement: &AlterTable,
        current: &str,
        is_recent: bool,
        fills: &mut Fills,
    ) -> Result<(), SourceError> {
        let database = statement.database.as_deref().unwrap_or(current);
        let found = self.tables.get(&self.names.key(&statement.table));
        let (id, table) = match found {
            Some(found) if self.names.is_database(database) => found,
            _ => return Ok(()),
        };
        let reason = format!("the columns of table {} have changed", statement.table);
        let needs_copy = || SourceError::Outdated(vec![*id], reason.clone());
        let needs_columns = || SourceError::Outdated(Vec::new(), reason.clone());
        let table = table.as_ref().ok_or_else(needs_copy)?;
        let mut is_confirmed = true;
        for clause in &statement.columns {
            let index = match table.index_of(&clause.name) {
                None if is_recent => return Err(needs_columns()),
                index => index.ok_or_else(needs_copy)?,
            };
            let field = &table.fields[index];
            let stays = |after: &String| {
                table
                    .index_of(after)
                    .is_some_and(|position| position + 1 == index)
            };
            if !clause.declares(&field.listed, &table.collation) || !clause.after.iter().all(stays)
            {
                return Err(needs_copy());
            }
            if clause.verb == Verb::Modify {
                continue;
            }
            let column = &table.layout.columns[field.position.ok_or_else(needs_columns)?];
            let fill = added::logged(clause, &field.listed).ok_or_else(needs_copy)?;
            let value = added::value(fill.as_deref(), column).ok_or_else(needs_copy)?;
            match &field.fill {
                // A hidden column of earlier rows was taken for this one.
                _ if self.widths.get(id).is_some_and(|width| *width > index) => {
                    return Err(needs_copy());
                }
                Some(assumed) if *assumed == value => {}
                Some(_) if clause.verb == Verb::Add => {
                    fills.insert(
                        (table.layout.table.name.clone(), field.listed.name.clone()),
                        fill,
                    );
                    is_confirmed = false;
                }
                _ => return Err(needs_copy()),
            }
        }
        if is_confirmed {
            Ok(())
        } else {
            Err(needs_columns())
        }
    }

    /// The number of the heartbeat that an event writes, which is the last value of its row.
    pub(super) fn heartbeat(&self, event: &RowsEventData<'_>) -> Option<u64> {
        let is_update =
            event.columns_before_image().is_some() && event.columns_after_image().is_some();
        let number = u64::from_le_bytes(*event.rows_data().last_chunk::<8>()?);
        (is_update && self.heartbeat == Some(event.table_id())).then_some(number)
    }

    /// Whether the body of an event with rows is about a followed table.
    pub(super) fn is_followed(&self, body: &[u8]) -> bool {
        body.get(..6)
            .is_none_or(|id| self.maps.contains_key(&little_endian(id)))
    }

    pub(super) fn decode(&self, event: &RowsEventData<'_>) -> Result<Vec<Change>, SourceError> {
        let Some((logged, map)) = self.maps.get(&event.table_id()) else {
            return Ok(Vec::new());
        };
        let table = logged.layout.table.id;
        let images = [event.columns_before_image(), event.columns_after_image()];
        let present = images.map(|image| {
            image.map(|image| {
                image
                    .iter()
                    .by_vals()
                    .take(map.columns_count() as usize)
                    .collect::<Vec<_>>()
            })
        });
        if present.iter().flatten().any(|columns| {
            !columns
                .iter()
                .take(logged.fields.len())
                .all(|is_present| *is_present)
        }) {
            return Err(SourceError::Refused("the binary log has only parts of rows: a session does not have binlog_row_image = FULL".to_owned()));
        }
        let cascades = self.leaves_out_cascades
            && !event
                .flags()
                .contains(RowsEventFlags::NO_FOREIGN_KEY_CHECKS);
        let mut input = ParseBuf(event.rows_data());
        let mut changes = Vec::new();
        while !input.is_empty() {
            let mut image = |at: usize| {
                present[at]
                    .as_ref()
                    .map(|columns| logged.row(map, columns, at == 0, &mut input))
                    .transpose()
            };
            let outdated = |error: io::Error| {
                SourceError::Outdated(vec![table], format!("table {}: {error}", map.table_name()))
            };
            changes.push(
                match (image(0).map_err(outdated)?, image(1).map_err(outdated)?) {
                    (None, Some(new)) => Change::Insert(table, new),
                    (Some(old), None) => Change::Delete {
                        table,
                        old,
                        cascades,
                    },
                    (old, new) => Change::Update {
                        table,
                        old,
                        new: new
                            .ok_or_else(|| outdated(io::Error::other("an event has no rows")))?,
                        cascades,
                    },
                },
            );
        }
        Ok(changes)
    }
}

/// A decoder for the character set of each column.
async fn text_decoders(
    session: &mut Session,
    catalog: &ServerCatalog,
) -> Result<HashMap<String, Arc<TextDecoder>>, SourceError> {
    let mut decoders = HashMap::new();
    for table in catalog.tables.values() {
        for field in &table.fields {
            let name = charset(&field.collation);
            if !decoders.contains_key(name) {
                let decoder = TextDecoder::new(session, name).await?;
                decoders.insert(name.to_owned(), Arc::new(decoder));
            }
        }
    }
    Ok(decoders)
}

impl LoggedTable {
    fn new(
        layout: Arc<Layout>,
        listed: ListedTable,
        decoders: &HashMap<String, Arc<TextDecoder>>,
        fills: &Fills,
    ) -> LoggedTable {
        let table = layout.table.clone();
        let fields: Vec<_> = listed
            .fields
            .into_iter()
            .map(|listed| {
                let position = table.column_named(&listed.name).map(|(at, _)| at);
                let fill = fills.get(&(table.name.clone(), listed.name.clone()));
                LoggedField {
                    position,
                    labels: labels(&listed.declared),
                    fill: fill
                        .and_then(|fill| added::value(fill.as_deref(), &layout.columns[position?])),
                    text: decoders[charset(&listed.collation)].clone(),
                    listed,
                }
            })
            .collect();
        LoggedTable {
            layout,
            fields,
            collation: listed.collation,
            needs_old_rows: is_keyless(&table),
        }
    }

    /// Whether rows with so many columns can be decoded. They have more if the server hides some for
    /// its indexes, and fewer if columns were added later.
    fn reads(&self, width: usize) -> bool {
        let (logged, later) = self.fields.split_at(width.min(self.fields.len()));
        logged
            .iter()
            .all(|field| field.position.is_some() || field.listed.generated.is_some())
            && later
                .iter()
                .all(|field| field.position.is_none() || field.fill.is_some())
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        let name = folded(name);
        self.fields
            .iter()
            .position(|field| folded(&field.listed.name) == name)
    }

    fn row(
        &self,
        map: &TableMapEvent<'_>,
        present: &[bool],
        is_old: bool,
        input: &mut ParseBuf<'_>,
    ) -> io::Result<PartialRow> {
        let indexes: Vec<_> = (0..present.len()).filter(|index| present[*index]).collect();
        let nulls: &[u8] = input.parse(indexes.len().div_ceil(8))?;
        let columns = &self.layout.columns;
        let key = self.layout.table.key_positions();
        let mut values = vec![Value::Null; columns.len()];
        for field in self.fields.iter().skip(present.len()) {
            if let Some((position, fill)) = field.position.zip(field.fill.clone()) {
                values[position] = fill;
            }
        }
        for (_, index) in indexes
            .into_iter()
            .enumerate()
            .filter(|(bit, _)| nulls[bit / 8] >> (bit % 8) & 1 == 0)
        {
            let kind = map
                .get_column_type(index)
                .map_err(io::Error::other)?
                .ok_or(io::ErrorKind::InvalidData)?;
            let meta = map.get_column_metadata(index).unwrap_or_default();
            let field = self.fields.get(index);
            let wanted = field.and_then(|field| Some((field, field.position?)));
            let wanted = wanted
                .filter(|(_, position)| !is_old || self.needs_old_rows || key.contains(position));
            let raw = take(kind, meta, input)?;
            if let Some((field, position)) = wanted {
                let text = field.printed(kind, meta, raw, &columns[position].ty)?;
                values[position] =
                    values::decode(&text, &columns[position]).map_err(io::Error::other)?;
            }
        }
        Ok(PartialRow {
            values,
            unknown: Vec::new(),
        })
    }
}

/// Takes the bytes of a value from the input.
fn take<'a>(kind: ColumnType, meta: &[u8], input: &mut ParseBuf<'a>) -> io::Result<&'a [u8]> {
    let all = input.0;
    if kind == ColumnType::MYSQL_TYPE_TIME2 {
        return input.parse(3 + usize::from(*meta.first().unwrap_or(&0)).div_ceil(2));
    }
    let mut rest = ParseBuf(all);
    rest.parse::<BinlogValue<'_>>((kind, meta, true, false))?;
    input.parse(all.len() - rest.len())
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rev()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The microseconds in the last 0 to 3 bytes of a time.
fn microseconds(fraction: u64, bytes: usize) -> u64 {
    fraction * 100_u64.pow(3_u32.saturating_sub(bytes as u32))
}

impl LoggedField {
    fn printed<'a>(
        &self,
        kind: ColumnType,
        meta: &'a [u8],
        raw: &'a [u8],
        ty: &Type,
    ) -> io::Result<Cow<'a, [u8]>> {
        use ColumnType::*;
        let text = match kind {
            MYSQL_TYPE_TINY | MYSQL_TYPE_SHORT | MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG
            | MYSQL_TYPE_LONGLONG => {
                let number = little_endian(raw);
                let unused = 64 - 8 * raw.len();
                if self.listed.is_unsigned() {
                    number.to_string()
                } else {
                    ((number << unused) as i64 >> unused).to_string()
                }
            }
            MYSQL_TYPE_BIT => big_endian(raw).to_string(),
            MYSQL_TYPE_YEAR => Some(little_endian(raw))
                .filter(|year| *year > 0)
                .map_or(0, |year| year + 1900)
                .to_string(),
            MYSQL_TYPE_ENUM => (little_endian(raw) as usize)
                .checked_sub(1)
                .and_then(|position| self.labels.get(position))
                .cloned()
                .unwrap_or_default(),
            MYSQL_TYPE_SET => {
                let members = self
                    .labels
                    .iter()
                    .enumerate()
                    .filter(|(bit, _)| little_endian(raw) >> bit & 1 == 1);
                members
                    .map(|(_, label)| label.as_str())
                    .collect::<Vec<_>>()
                    .join(",")
            }
            MYSQL_TYPE_TIME2 => time(raw),
            MYSQL_TYPE_TIMESTAMP2 => timestamp(raw),
            _ => match ParseBuf(raw).parse::<BinlogValue<'_>>((kind, meta, true, false))? {
                BinlogValue::Jsonb(document) => json::text(document, raw.len())?,
                BinlogValue::Value(Sent::Float(number)) => format!("{:e}", f64::from(number)),
                BinlogValue::Value(Sent::Double(number)) => format!("{number:e}"),
                BinlogValue::Value(Sent::Date(year, month, day, ..)) if *ty == Type::Date => {
                    format!("{year:04}-{month:02}-{day:02}")
                }
                BinlogValue::Value(Sent::Date(year, month, day, hour, minute, second, micros)) => {
                    format!(
                        "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{micros:06}"
                    )
                }
                BinlogValue::Value(Sent::Bytes(bytes)) => return Ok(self.of_bytes(bytes)?.into()),
                _ => {
                    return Err(io::Error::other(format!(
                        "column {} has a value of an unknown format",
                        self.listed.name
                    )));
                }
            },
        };
        Ok(text.into_bytes().into())
    }

    /// The log leaves out the zeros at the end of a value whose size is fixed.
    fn of_bytes(&self, mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut fixed = [0; 16];
        fixed
            .iter_mut()
            .zip(&bytes)
            .for_each(|(to, from)| *to = *from);
        let text = match self.listed.base.as_str() {
            "uuid" => uuid::Uuid::from_bytes(fixed).to_string(),
            "inet6" => IpAddr::from(fixed).to_string(),
            "inet4" => IpAddr::from([fixed[0], fixed[1], fixed[2], fixed[3]]).to_string(),
            "binary" => {
                bytes.resize(self.listed.size as usize, 0);
                return Ok(bytes);
            }
            _ => {
                let invalid = || format!("column {} has an invalid character", self.listed.name);
                return self
                    .text
                    .decode(bytes)
                    .ok_or_else(|| io::Error::other(invalid()));
            }
        };
        Ok(text.into_bytes())
    }
}

/// Prints a TIME: a signed number with an offset, of hours, minutes, seconds and a fraction.
fn time(raw: &[u8]) -> String {
    let fraction_bits = 8 * (raw.len() - 3);
    let signed = big_endian(raw) as i64 - (0x80_0000 << fraction_bits);
    let whole = signed.unsigned_abs() >> fraction_bits;
    let fraction = signed.unsigned_abs() & ((1 << fraction_bits) - 1);
    let sign = if signed < 0 { "-" } else { "" };
    format!(
        "{sign}{:02}:{:02}:{:02}.{:06}",
        whole >> 12,
        whole >> 6 & 63,
        whole & 63,
        microseconds(fraction, raw.len() - 3)
    )
}

/// Prints a TIMESTAMP in UTC: seconds since 1970, and a fraction.
fn timestamp(raw: &[u8]) -> String {
    let (seconds, fraction) = raw.split_at(raw.len().min(4));
    let micros = big_endian(seconds) as i64 * MICROSECONDS_PER_SECOND
        + microseconds(big_endian(fraction), fraction.len()) as i64;
    if micros == 0 {
        return "0000-00-00 00:00:00".to_owned();
    }
    let Civil {
        year,
        month,
        day,
        time,
    } = Civil::from_timestamp(micros + UNIX_EPOCH);
    let seconds = time / MICROSECONDS_PER_SECOND;
    let micros = time % MICROSECONDS_PER_SECOND;
    format!(
        "{year:04}-{month:02}-{day:02} {:02}:{:02}:{:02}.{micros:06}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_times_keep_their_fractions() {
        assert_eq!(time(&[0x80, 0x10, 0x83]), "01:02:03.000000");
        assert_eq!(time(&[0x7f, 0xff, 0xff, 0xff]), "-00:00:00.010000");
        assert_eq!(time(&[0x7f, 0xff, 0xfe, 0xf6]), "-00:00:01.100000");
    }
}
