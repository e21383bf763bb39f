//! Finds the changed rows that take a unique value from another one. A database that checks each row
//! at once could not update these in any order.

use std::collections::HashMap;

use pyql_base::error::Result;
use pyql_types::Row;
use pyql_types::encode::encode_key;
use pyql_types::id::ObjectId;
use xxhash_rust::xxh3::xxh3_128;

use super::table::StoredTable;

/// For each value of a unique index, the row that had it when it was loaded. Values and encoded keys
/// are represented by their hashes.
#[derive(Default)]
pub(super) struct Holders(HashMap<(ObjectId, u128), u128>);

pub(super) fn key_hash(encoded_key: &[u8]) -> u128 {
    xxh3_128(encoded_key)
}

impl Holders {
    pub(super) fn add(&mut self, table: &StoredTable, row: &Row, key: u128) -> Result<()> {
        self.0.extend(
            unique_values(table, row)?
                .into_iter()
                .map(|value| (value, key)),
        );
        Ok(())
    }

    /// The rows that had the unique values which a row has now.
    pub(super) fn of(&self, table: &StoredTable, row: &Row) -> Result<Vec<u128>> {
        let values = unique_values(table, row)?;
        Ok(values
            .iter()
            .filter_map(|value| self.0.get(value).copied())
            .collect())
    }
}

/// The row's values in the unique indexes that a database enforces by itself, but for the primary key.
fn unique_values(table: &StoredTable, row: &Row) -> Result<Vec<(ObjectId, u128)>> {
    let is_index = |id| table.table.indexes.iter().any(|index| index.id == id);
    let mut all = Vec::new();
    for unique in &table.uniques {
        if unique.side_table.is_none() && !unique.deferrable && is_index(unique.id) {
            all.extend(
                unique
                    .values(row)?
                    .map(|values| (unique.id, xxh3_128(&encode_key(&values)))),
            );
        }
    }
    Ok(all)
}
