//! Reads the changes of a write set from its undo log, in the order in which they were made.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;
use pyql_types::overlay::{OverlayRow, OverlayTable};
use pyql_types::write::{RowChange, Write};

use super::changes::ChunkChanges;
use super::{Undo, WriteSet};

/// What a write set has done since its last schema change.
pub(super) struct History {
    /// The rows that were loaded, or written before that schema change.
    pub(super) earlier: BTreeMap<TableId, Arc<OverlayTable>>,
    /// The changes in their order, each with its weight. `None` stands for a TRUNCATE.
    pub(super) changes: Vec<(TableId, Option<(RowChange, usize)>)>,
}

impl WriteSet {
    /// Takes all rows out of the write set.
    pub(super) fn take_history(&mut self) -> Result<History> {
        let undo = std::mem::take(&mut self.undo);
        let mut tables = Arc::unwrap_or_clone(std::mem::take(&mut self.overlay)).tables;

        // In reverse order, each undo step finds the row that its change wrote.
        let mut changes = Vec::with_capacity(undo.len());
        for step in undo.into_iter().rev() {
            match step {
                Undo::Row {
                    table,
                    key,
                    previous,
                    first,
                    weight,
                } => {
                    let before = match &previous {
                        Some(previous) => previous.row.as_ref().map(|row| row_hash(row)),
                        None if first => self.before.get(&(table, key.clone())).copied().flatten(),
                        // The table was truncated since the first change of the key.
                        None => None,
                    };
                    let written = Arc::make_mut(tables.entry(table).or_default());
                    let Some(OverlayRow { key, row }) = written.replace(key, previous) else {
                        return Err(Error::internal("a written row is lost"));
                    };
                    let change = RowChange {
                        key,
                        before,
                        after: row,
                    };
                    changes.push((table, Some((change, weight))));
                }
                Undo::Table {
                    table, previous, ..
                } => {
                    match previous {
                        Some(previous) => tables.insert(table, previous),
                        None => tables.remove(&table),
                    };
                    changes.push((table, None));
                }
            }
        }
        changes.reverse();
        Ok(History {
            earlier: tables,
            changes,
        })
    }

    /// Like [`WriteSet::into_writes`], with every change in its order instead of the net changes.
    pub fn into_ordered_writes(mut self) -> Result<Vec<Write>> {
        let mut writes = ChunkChanges::default();
        for (table, change) in self.take_history()?.changes {
            match change {
                Some((change, weight)) => {
                    writes.push(table, change.key, change.before, change.after, weight);
                }
                None => writes.truncate(table),
            }
        }
        Ok(writes.take())
    }
}
