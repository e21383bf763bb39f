//! Compares a replica's rows with those of a copy that is to replace them.
//!
//! Not handled: tables whose columns differ between the two. A row that cannot
//! be read ends the comparison with an error.

use std::path::Path;

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::difference::DifferingRows;
use pyql_engine::hash::key_of;
use pyql_executor::layout::{all_names, key_columns, names};
use pyql_executor::values::{self, stored_row};
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::encode::{encode_key, encode_row};
use pyql_types::name::quote;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Row, Value, text};
use rusqlite::{Connection, Statement, params_from_iter};

use super::background::Throttle;
use super::{file, stored_schema};

/// The maximum number of stored differences of one replica.
pub const SAVED_ROWS_MAX: usize = 1000;

/// The maximum size of their texts in bytes.
pub const SAVED_BYTES_MAX: usize = 4 << 20;

/// The share of one thread's time that the comparison uses, at low priority.
const SHARE: f64 = 0.5;

/// The number of rows that are compared between two pauses.
const ROWS_PER_CHUNK: u32 = 2048;

/// Finds the rows that differ between `own` and `agreed`, although no log entry
/// in `written` wrote them.
pub fn find(
    own: &Path,
    agreed: &Path,
    written: &ChangedKeys,
    noticed: i64,
) -> Result<DifferingRows, StorageError> {
    let own = file::open_unchecked(own)?;
    let agreed = file::open_reader(agreed)?;
    own.execute_batch("BEGIN")?;
    agreed.execute_batch("BEGIN")?;
    let own_schema = stored_schema::load(&own)?;
    let schema = stored_schema::load(&agreed)?;
    let mut search = DifferenceScan {
        written,
        noticed,
        found: DifferingRows::default(),
        pace: Throttle::of_share(SHARE),
        compared: 0,
    };
    for table in schema.tables.values() {
        let same = own_schema.table(table.id).is_some_and(|known| {
            known.storage_name() == table.storage_name() && known.columns == table.columns
        });
        let is_written =
            written.everything || written.tables.get(&table.id).is_some_and(Option::is_none);
        if same && !is_written {
            search.compare(table, &own, &agreed)?;
        }
    }
    Ok(search.found)
}

struct DifferenceScan<'a> {
    written: &'a ChangedKeys,
    noticed: i64,
    found: DifferingRows,
    pace: Throttle,
    compared: u32,
}

impl DifferenceScan<'_> {
    /// Reads both tables side by side. Files mostly have their rows in the same order, so only the
    /// rows without an identical counterpart there are decoded and looked up.
    fn compare(
        &mut self,
        table: &Table,
        own: &Connection,
        agreed: &Connection,
    ) -> Result<(), StorageError> {
        let all = format!(
            "SELECT {} FROM {}",
            all_names(table),
            quote(&table.storage_name())
        );
        let key = key_columns(table);
        let names = names(table, &key);
        let marks = vec!["?"; key.len()].join(", ");
        let lookup = format!("{all} WHERE ({names}) = ({marks})");
        let mut in_own = own.prepare(&lookup)?;
        let mut in_agreed = agreed.prepare(&lookup)?;
        let mut own = own.prepare(&all)?;
        let mut agreed = agreed.prepare(&all)?;
        let mut own = own.query([])?;
        let mut agreed = agreed.query([])?;
        let mut left = own.next()?;
        let mut right = agreed.next()?;
        while left.is_some() || right.is_some() {
            self.throttle();
            if !left
                .zip(right)
                .is_some_and(|pair| are_identical(pair, table))
            {
                let held = left.map(|row| read(row, table)).transpose()?;
                let mut counterpart = None;
                if let Some(held) = &held {
                    counterpart = self.counterpart(table, held, &mut in_agreed, true)?;
                    if counterpart.is_none() {
                        left = own.next()?;
                        continue;
                    }
                }
                if let Some(row) = right
                    && self
                        .counterpart(table, &read(row, table)?, &mut in_own, false)?
                        .is_none()
                {
                    right = agreed.next()?;
                    continue;
                }
                if held.as_ref().map(encoded) != counterpart.as_ref().map(encoded) {
                    self.keep(table, held.as_ref(), counterpart.as_ref());
                }
            }
            (left, right) = (own.next()?, agreed.next()?);
        }
        Ok(())
    }

    /// Looks up a row in the other file, unless the log has written it. Keeps it if it is not there.
    fn counterpart(
        &mut self,
        table: &Table,
        row: &Row,
        lookup: &mut Statement<'_>,
        is_own: bool,
    ) -> Result<Option<Row>, StorageError> {
        let key = key_of(table, row);
        if self.written.has(table.id, &encode_key(&key)) {
            return Ok(None);
        }
        let mut hits = lookup.query(params_from_iter(key.iter().map(values::encode)))?;
        let found = hits.next()?.map(|hit| read(hit, table)).transpose()?;
        if found.is_none() {
            self.keep(table, is_own.then_some(row), (!is_own).then_some(row));
        }
        Ok(found)
    }

    fn keep(&mut self, table: &Table, held: Option<&Row>, agreed: Option<&Row>) {
        keep(&mut self.found, table, [held, agreed], self.noticed);
    }

    fn throttle(&mut self) {
        self.compared += 1;
        if self.compared.is_multiple_of(ROWS_PER_CHUNK) {
            self.pace.throttle();
        }
    }
}

/// Stores the replica's row and the agreed row, or only counts them if there is no room.
pub fn keep(found: &mut DifferingRows, table: &Table, rows: [Option<&Row>; 2], noticed: i64) {
    let [held, agreed] = rows.map(|row| row.map(|row| print(table, row)));
    let bytes: usize = held.iter().chain(&agreed).map(String::len).sum();
    if found.rows.len() >= SAVED_ROWS_MAX || found.bytes + bytes > SAVED_BYTES_MAX {
        found.more += 1;
        return;
    }
    found.bytes += bytes;
    found.rows.push(Difference {
        noticed,
        table: table.flat_name().into_owned(),
        held,
        agreed,
    });
}

fn are_identical((one, other): (&rusqlite::Row<'_>, &rusqlite::Row<'_>), table: &Table) -> bool {
    (0..table.columns.len()).all(|at| one.get_ref(at) == other.get_ref(at))
}

fn read(row: &rusqlite::Row<'_>, table: &Table) -> Result<Row, StorageError> {
    stored_row(row, table).map_err(|error| StorageError::Unreadable(error.to_string()))
}

fn encoded(row: &Row) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_row(row, &mut bytes);
    bytes
}

/// Formats a row as a JSON object that contains the columns as text.
fn print(table: &Table, row: &Row) -> String {
    let settings = Settings::default();
    let columns = table.columns.iter().zip(row).map(|(column, value)| {
        let text = match value {
            Value::Null => serde_json::Value::Null,
            value => {
                let io = Io {
                    settings: &settings,
                    transaction_time: 0,
                };
                let mut out = String::new();
                text::output(value, &column.ty, io, &mut out);
                serde_json::Value::String(out)
            }
        };
        (column.name.clone(), text)
    });
    serde_json::Value::Object(columns.collect()).to_string()
}
