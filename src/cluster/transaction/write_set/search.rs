//! Searches among the written rows.

use pyql_base::error::Result;
use pyql_types::id::TableId;
use pyql_types::overlay::SCANNED_ROWS_MAX;
use pyql_types::{Row, Value, compare, encode};

use super::WriteSet;
use crate::lock::LockKey;

impl WriteSet {
    /// Returns `Some` if the transaction decides which row has a primary key: it has written or
    /// deleted the row, or has all rows of the table.
    pub fn get(&self, table: TableId, key: &[Value]) -> Result<Option<Option<Row>>> {
        let written = match &self.bulk {
            _ if table.is_temporary() => {
                Some(self.row_with(table, LockKey::primary(table, key), Some(key))?)
            }
            Some(bulk) => bulk.get(table, key)?,
            None => {
                let written = self.overlay.tables.get(&table);
                written.and_then(|written| {
                    Some(written.rows().get(&encode::encode_key(key))?.row.clone())
                })
            }
        };
        Ok(written.or_else(|| self.is_truncated(table).then_some(None)))
    }

    /// Whether a row may have been written or deleted whose primary key has the given parts.
    pub fn may_have_key(&self, table: TableId, parts: &[Option<Value>]) -> bool {
        let Some(written) = self.overlay.tables.get(&table) else {
            return self.holds(table);
        };
        let matches = |key: &[Value]| {
            let mut pairs = parts.iter().zip(key);
            pairs.all(|(part, own)| {
                part.as_ref()
                    .is_none_or(|part| compare::is_equal(part, own))
            })
        };
        written.truncated
            || written.rows().len() > SCANNED_ROWS_MAX
            || written.rows().values().any(|row| matches(&row.key))
    }

    /// Returns the existing written rows with these values at these positions.
    pub fn rows_equal(
        &self,
        table: TableId,
        positions: &[usize],
        values: &[Value],
    ) -> Result<Vec<Row>> {
        if let Some(temporary) = self.temporary_with(table) {
            return temporary.table(table)?.rows_equal(positions, values);
        }
        if let Some(bulk) = &self.bulk {
            return bulk.rows_equal(table, positions, values);
        }
        let equal = |row: &&Row| {
            let own = positions.iter().map(|position| &row[*position]);
            own.zip(values)
                .all(|(own, value)| !own.is_null() && compare::is_equal(own, value))
        };
        let written = self.overlay.tables.get(&table);
        // Equal values of different types have different hashes.
        let has_own_types = self.rules.get(&table).is_some_and(|rules| {
            let mut parts = values.iter().zip(positions);
            parts.all(|(value, at)| value.has_form_of(&rules.table.columns[*at].ty))
        });
        let written = match written {
            Some(written) if has_own_types && !positions.is_empty() => written,
            _ => return Ok(self.rows(table).filter(equal).cloned().collect()),
        };
        let rows = written
            .candidates(positions, values)
            .into_iter()
            .filter_map(|written| written.row.as_ref());
        Ok(rows.filter(equal).cloned().collect())
    }
}
