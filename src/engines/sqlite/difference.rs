//! Compares a replica's rows with those of a copy that is to replace them.
//!
//! Not handled: tables whose columns differ between the two. A row that cannot
//! be read ends the comparison with an error.

use std::path::Path;

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::difference::DifferingRows;
use pyql_executor::values::{self, stored_row};
use pyql_types::difference::{ChangedKeys, Difference};
use pyql_types::encode::{encode_key, encode_row};
use pyql_types::name::quote;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Row, Value, text};
use rusqlite::{Connection, ToSql};

use super::background::Throttle;
use super::{file, stored_schema};

/// The maximum number of stored differences of one replica, and the maximum
/// size of their texts in bytes.
const SAVED_ROWS_MAX: usize = 1000;
const SAVED_BYTES_MAX: usize = 4 << 20;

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
        if same {
            search.compare(table, &own, &agreed, ScannedFile::Own)?;
            search.compare(table, &agreed, &own, ScannedFile::Agreed)?;
        }
    }
    Ok(search.found)
}

/// The file whose rows are read. The other file is searched for each of them.
#[derive(Clone, Copy, PartialEq)]
enum ScannedFile {
    Own,
    Agreed,
}

struct DifferenceScan<'a> {
    written: &'a ChangedKeys,
    noticed: i64,
    found: DifferingRows,
    pace: Throttle,
    compared: u32,
}

impl DifferenceScan<'_> {
    fn compare(
        &mut self,
        table: &Table,
        one: &Connection,
        other: &Connection,
        side: ScannedFile,
    ) -> Result<(), StorageError> {
        let positions = table.key_positions();
        let all = format!(
            "SELECT {} FROM {}",
            pyql_executor::layout::all_names(table),
            quote(&table.storage_name())
        );
        let mut rows = one.prepare(&all)?;
        let names = pyql_executor::layout::names(table, &pyql_executor::layout::key_columns(table));
        let marks = vec!["?"; positions.len()].join(", ");
        let mut lookup = other.prepare(&format!("{all} WHERE ({names}) = ({marks})"))?;
        let mut rows = rows.query([])?;
        while let Some(row) = rows.next()? {
            let row = read(row, table)?;
            self.throttle();
            let key: Vec<Value> = positions
                .iter()
                .map(|position| row[*position].clone())
                .collect();
            let bound: Vec<_> = key.iter().map(values::encode).collect();
            let bound: Vec<&dyn ToSql> = bound.iter().map(|value| value as &dyn ToSql).collect();
            let mut hits = lookup.query(bound.as_slice())?;
            let counterpart = hits.next()?.map(|hit| read(hit, table)).transpose()?;
            let unlike = match (side, &counterpart) {
                (_, None) => true,
                (ScannedFile::Own, Some(other)) => encoded(&row) != encoded(other),
                // This difference was found when the rows of the other file
                // were read.
                (ScannedFile::Agreed, Some(_)) => false,
            };
            if unlike && !self.written.has(table.id, &encode_key(&key)) {
                let (held, agreed) = match side {
                    ScannedFile::Own => (Some(&row), counterpart.as_ref()),
                    ScannedFile::Agreed => (None, Some(&row)),
                };
                self.keep(table, held, agreed);
            }
        }
        Ok(())
    }

    fn keep(&mut self, table: &Table, held: Option<&Row>, agreed: Option<&Row>) {
        let printed = |row: &Row| print(table, row);
        let held = held.map(printed);
        let agreed = agreed.map(printed);
        let bytes: usize = held.iter().chain(&agreed).map(String::len).sum();
        let found = &mut self.found;
        if found.rows.len() >= SAVED_ROWS_MAX || found.bytes + bytes > SAVED_BYTES_MAX {
            found.more += 1;
            return;
        }
        found.bytes += bytes;
        found.rows.push(Difference {
            noticed: self.noticed,
            table: table.flat_name().into_owned(),
            held,
            agreed,
        });
    }

    fn throttle(&mut self) {
        self.compared += 1;
        if self.compared.is_multiple_of(ROWS_PER_CHUNK) {
            self.pace.throttle();
        }
    }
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
