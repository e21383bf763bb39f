//! Builds the indexes of a small table after a large transaction has filled it. Sorting all their
//! entries takes a fraction of the time of inserting each.

use std::collections::BTreeSet;

use pyql_catalog::schema::{Index, IndexKey, Schema, Table};
use pyql_executor::layout::{create_index, index_name};
use pyql_types::id::TableId;
use pyql_types::write::Write;

use super::database::ApplyConnection;
use crate::loose;

/// The number of chunks that must still follow for that to be worth it.
const CHUNKS_MIN: usize = 16;

/// The indexes that the open transaction has dropped. Its rollback also restores them.
#[derive(Default)]
pub(super) struct PostponedIndexes {
    seen: BTreeSet<TableId>,
    definitions: Vec<String>,
}

impl PostponedIndexes {
    /// Must precede each chunk. Returns the small tables that it is the first to insert into, if
    /// enough are left with it.
    pub(super) fn before(
        &mut self,
        database: &ApplyConnection,
        schema: &Schema,
        writes: &[Write],
        chunks_left: usize,
    ) -> rusqlite::Result<Vec<TableId>> {
        let mut small = Vec::new();
        if !database.is_embedded() {
            return Ok(small);
        }
        for write in writes {
            match write {
                Write::Insert { table, rows } => {
                    if let Some(stored) = schema
                        .table(*table)
                        .filter(|table| !table.indexes.is_empty())
                        && chunks_left > CHUNKS_MIN
                        && !rows.is_empty()
                        && self.seen.insert(*table)
                        && !loose::is_large(database, stored)?
                    {
                        small.push(*table);
                    }
                }
                Write::EndOfStatement => {}
                _ => self.build(database)?,
            }
        }
        Ok(small)
    }

    /// Drops the indexes of a table that no constraint uses. Rows must have changed before, so that
    /// a refusal of the transaction is certain to roll it back.
    pub(super) fn postpone(
        &mut self,
        database: &ApplyConnection,
        table: &Table,
    ) -> rusqlite::Result<()> {
        for index in table
            .indexes
            .iter()
            .filter(|index| !serves_constraint(index, table))
        {
            if let Some(definition) = create_index(table, index) {
                database.run(&format!("DROP INDEX {}", index_name(index.id)))?;
                self.definitions.push(definition);
            }
        }
        Ok(())
    }

    pub(super) fn build(&mut self, database: &ApplyConnection) -> rusqlite::Result<()> {
        self.definitions
            .drain(..)
            .try_for_each(|sql| database.run(&sql))
    }
}

/// SQLite searches for the children of each new parent row while some foreign key is unresolved.
fn serves_constraint(index: &Index, table: &Table) -> bool {
    let mut referring = table.foreign_keys.iter().flat_map(|key| &key.columns);
    index.unique
        || index.is_exclusion()
        || referring.any(|id| {
            index
                .columns
                .iter()
                .any(|column| column.key == IndexKey::Column(*id))
        })
}
