//! Applies the chunks of a load by taking trees that were [built](crate::build) from them.
//!
//! The outcome must be that of a replica that inserts the rows. So a build fails at any row that
//! would be refused. Only foreign keys are left to the leader, as in a schema change.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_types::Row;
use pyql_types::chunk::ChunkReader;
use pyql_types::encode::encode_row;
use pyql_types::write::Write;
use xxhash_rust::xxh3::Xxh3;

use super::TransactionApplier;
use super::stop::StepResult;
use super::table::StoredTable;
use super::violation::{check_conditions, check_match, check_not_null};
use crate::build::Build;

/// What chunks contribute to the outcome of their transaction.
#[derive(Default)]
pub(crate) struct LoadedChunks {
    /// The number of rows in each chunk.
    counts: Vec<u64>,
    hash: Option<Box<Xxh3>>,
}

impl LoadedChunks {
    /// Visits all rows. Fails unless the chunks only insert into the table, perhaps after TRUNCATE.
    pub(crate) fn scan(
        chunks: &dyn ChunkReader,
        (table, schema): (&Arc<Table>, &Arc<Schema>),
        mut visit: impl FnMut(Row) -> Result<(), StorageError>,
    ) -> Result<LoadedChunks, StorageError> {
        let stored = StoredTable::new(table, schema).map_err(StorageError::of)?;
        let declined = || StorageError::failed("the rows must be applied one by one");
        if stored.has_deferrable() || table.foreign_keys.iter().any(|key| key.parent == table.id) {
            return Err(declined());
        }
        let mut loaded = LoadedChunks::default();
        let mut encoded = Vec::new();
        for position in 0..chunks.count() {
            let mut count = 0;
            for write in chunks.read(position).map_err(StorageError::failed)? {
                let may_truncate = loaded.hash.is_none() && stored.children.is_empty();
                let rows = match write {
                    Write::Insert { table: id, rows } if id == table.id => rows,
                    Write::Truncate { tables } if may_truncate && tables == [table.id] => continue,
                    _ => return Err(declined()),
                };
                count += rows.len() as u64;
                for row in rows {
                    check_not_null(&stored, &row)
                        .and_then(|()| check_conditions(&stored, &row))
                        .and_then(|()| check_match(&stored, &row))
                        .map_err(|_| declined())?;
                    encoded.clear();
                    encode_row(&row, &mut encoded);
                    loaded.hash.get_or_insert_default().update(&encoded);
                    visit(row)?;
                }
            }
            loaded.counts.push(count);
        }
        Ok(loaded)
    }
}

impl TransactionApplier<'_> {
    /// Begins the transaction with the trees of a load. Returns the number of chunks in them.
    pub(super) fn adopt(
        &mut self,
        load: &Build,
        note: &mut dyn FnMut(&Write),
        rows: &mut Vec<u64>,
    ) -> StepResult<usize> {
        let Some(loaded) = load.loaded_chunks() else {
            return Ok(0);
        };
        let tables = vec![load.replace_rows(self.database)?];
        note(&Write::Truncate { tables });
        self.hash.clone_from(&loaded.hash);
        rows.extend(&loaded.counts);
        Ok(loaded.counts.len())
    }
}
