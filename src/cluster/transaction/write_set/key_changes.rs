//! Logs a row whose primary key changes as one change, so that a source can update the row.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pyql_types::id::TableId;
use pyql_types::overlay::OverlayRow;
use pyql_types::write::RowChange;

use super::{Undo, WriteSet};

/// For the encoded keys that a row has left or taken, the key that their present row had first.
/// `None` stands for a new row, or no row.
type Origins = HashMap<(TableId, Vec<u8>), Option<Vec<u8>>>;

impl WriteSet {
    /// Notes that the last two calls of [`WriteSet::put`] have moved a row to another key. A write set
    /// that spills to a file still logs a deletion and an insertion.
    pub fn link_keys(&mut self) {
        if self.undo.len() > 1 {
            self.new_keys.push(self.undo.len() - 1);
        }
    }

    fn origins(&self) -> Origins {
        let mut origins = Origins::new();
        let first = self.new_keys.first().copied().unwrap_or(self.undo.len());
        for (at, step) in self.undo.iter().enumerate().skip(first) {
            let Undo::Row {
                table,
                key,
                previous,
                ..
            } = step
            else {
                continue;
            };
            if self.new_keys.binary_search(&at).is_ok()
                && let Undo::Row { key: old, .. } = &self.undo[at - 1]
            {
                let origin = origins.insert((*table, old.clone()), None);
                origins.insert(
                    (*table, key.clone()),
                    origin.unwrap_or_else(|| Some(old.clone())),
                );
            } else if previous
                .as_ref()
                .is_some_and(|previous| previous.row.is_none())
            {
                origins.insert((*table, key.clone()), None);
            }
        }
        origins
    }

    /// Takes out the committed rows that end with another key. For the remaining changes, the old key
    /// then had no row before, and the new key has no row afterwards.
    pub(super) fn take_key_changes(&mut self) -> BTreeMap<TableId, Vec<RowChange>> {
        let mut changes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((table, new), origin) in self.origins() {
            if let Some(old) = origin.filter(|old| *old != new && !self.emptied.contains(&table))
                && let Some(change) = self.take_key_change(table, old, new)
            {
                changes.entry(table).or_default().push(change);
            }
        }
        changes
    }

    fn take_key_change(&mut self, table: TableId, old: Vec<u8>, new: Vec<u8>) -> Option<RowChange> {
        let written = Arc::make_mut(Arc::make_mut(&mut self.overlay).tables.get_mut(&table)?);
        let key = written.rows().get(&old)?.key.clone();
        let moved = written
            .rows()
            .get(&new)
            .filter(|moved| moved.row.is_some())?;
        let deleted = OverlayRow {
            key: moved.key.clone(),
            row: None,
        };
        let before = self.before.get_mut(&(table, old))?.take()?;
        let after = written.replace(new, Some(deleted))?.row;
        Some(RowChange {
            key,
            before: Some(before),
            after,
        })
    }
}
