//! The uncommitted rows of a transaction that travel with a pushed-down query.

use pyql_macros::Msgpack;
use pyql_types::id::TableId;
use pyql_types::overlay::Overlay;
use pyql_types::{Row, row_bytes};
use serde::{Deserialize, Serialize};

/// The maximum number of written rows of one table that are sent.
const ROWS_MAX: usize = 128;

/// The maximum size of the rows of all tables, in bytes.
const BYTES_MAX: usize = 512 << 10;

/// What a transaction has written to one table.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct PendingRows {
    /// The table, which the transaction has not altered.
    pub table: TableId,
    /// Whether the transaction has emptied the table, so that all stored rows are hidden.
    pub is_truncated: bool,
    /// The primary keys of the stored rows that are hidden.
    pub keys: Vec<Row>,
    /// The inserted and updated rows.
    pub rows: Vec<Row>,
}

impl PendingRows {
    /// Collects what an overlay has of these tables. The error completes the words "because of".
    pub fn of(overlay: &Overlay, tables: &[TableId]) -> Result<Vec<PendingRows>, &'static str> {
        const TOO_MANY: &str = "the amount of uncommitted rows";
        let mut all = Vec::<PendingRows>::new();
        let mut bytes = 0;
        for &table in tables {
            if overlay.table(table).is_none() || all.iter().any(|pending| pending.table == table) {
                continue;
            }
            if table.is_temporary() || overlay.memory_tables.contains_key(&table) {
                return Err("rows that only this session has");
            }
            let written = match overlay.tables.get(&table) {
                Some(written) if overlay.spilled.is_none() && written.rows().len() <= ROWS_MAX => {
                    written
                }
                _ => return Err(TOO_MANY),
            };
            // A query without ORDER BY gets the rows in the same order each time.
            let mut sorted: Vec<_> = written.rows().iter().collect();
            sorted.sort_unstable_by_key(|entry| entry.0);
            let keys: Vec<_> = sorted.iter().map(|entry| entry.1.key.clone()).collect();
            let rows: Vec<_> = sorted
                .iter()
                .filter_map(|entry| entry.1.row.clone())
                .collect();
            bytes += keys
                .iter()
                .chain(&rows)
                .map(|row| row_bytes(row))
                .sum::<usize>();
            if bytes > BYTES_MAX {
                return Err(TOO_MANY);
            }
            all.push(PendingRows {
                table,
                is_truncated: written.truncated,
                keys,
                rows,
            });
        }
        Ok(all)
    }
}
