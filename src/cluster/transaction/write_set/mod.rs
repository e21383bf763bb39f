//! The write set: the rows that an open transaction has written.
//!
//! Rows are stored by table and primary key, with the hash of the committed
//! row. Unique keys have an index in memory. An undo log is used for failed
//! statements and savepoints.
//!
//! After a schema change, a new [`WriteSet`] is created with all previous rows
//! in their new format ([`WriteSet::after`]). These rows are only read. Only
//! rows that are written after the schema change are logged after it.

mod bulk;
mod changes;
mod history;
mod key_changes;
mod scratch;
mod search;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_plan::constraints::{Rules, UniqueKey};
use pyql_types::id::TableId;
use pyql_types::overlay::{Overlay, OverlayRow, OverlayTable};
use pyql_types::value::estimated_bytes;
use pyql_types::write::{RowChange, RowHash, Write};
use pyql_types::{Row, Value, encode};

use crate::conversion::{SchemaChangeEffects, TableConversion, sort_by_key};
use crate::lock::LockKey;
use crate::temporary::Temporary;
pub use bulk::SpilledWrites;
pub use scratch::Scratch;

/// The approximate maximum size of an open transaction in memory if its rows
/// cannot be moved to a file.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 1 << 30;

/// The approximate size of a written row in addition to its values.
const ROW_OVERHEAD: usize = 200;

/// The uncommitted rows of a transaction, in memory or in a scratch file.
#[derive(Default)]
pub struct WriteSet {
    overlay: Arc<Overlay>,
    /// The written keys, each with the hash of the committed row if there is
    /// one.
    before: HashMap<(TableId, Vec<u8>), Option<RowHash>>,
    uniques: BTreeMap<TableId, Arc<Uniques>>,
    rules: BTreeMap<TableId, Arc<Rules>>,
    /// The truncated tables.
    emptied: BTreeSet<TableId>,
    undo: Vec<Undo>,
    /// The positions in `undo`, ascending, of the steps that insert the row which the step before
    /// has deleted under another key.
    new_keys: Vec<usize>,
    bytes: usize,
    /// Whether there are rows that the undo log does not cover.
    inherits: bool,
    /// All changes of a large transaction; the fields above are then empty.
    bulk: Option<Box<SpilledWrites>>,
    /// The session's temporary objects, which receive the rows of temporary tables; `None` without
    /// a session.
    pub temporary: Option<Arc<Temporary>>,
}

/// The primary keys of the existing rows by their other unique keys.
type Uniques = HashMap<LockKey, Vec<Vec<u8>>>;

enum Undo {
    Row {
        table: TableId,
        key: Vec<u8>,
        previous: Option<OverlayRow>,
        /// Whether this was the first change of the key.
        first: bool,
        /// See [`changes::weight`].
        weight: usize,
    },
    Table {
        table: TableId,
        previous: Option<Arc<OverlayTable>>,
        /// Whether the table had already been truncated.
        emptied: bool,
    },
}

impl WriteSet {
    /// Whether nothing was written or loaded, apart from temporary tables.
    pub fn is_empty(&self) -> bool {
        self.overlay.tables.is_empty() && self.bulk.as_ref().is_none_or(|bulk| bulk.is_empty())
    }

    /// Whether rows of such a table may have been written. Rows that were only loaded count only in
    /// a scratch file that also has changes.
    pub(crate) fn has_changed(&self, is_wanted: impl Fn(TableId) -> bool) -> bool {
        let spilled = self.bulk.iter().filter(|bulk| bulk.mark() > 0);
        let written = self.before.keys().map(|(table, _)| *table);
        written
            .chain(self.emptied.iter().copied())
            .chain(spilled.flat_map(|bulk| bulk.tables()))
            .any(is_wanted)
    }

    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The spilled rows; `None` while the rows are in memory.
    pub fn bulk(&mut self) -> Option<&mut SpilledWrites> {
        self.bulk.as_deref_mut()
    }

    /// Takes the spilled rows, to commit them.
    pub fn take_bulk(&mut self) -> Option<SpilledWrites> {
        self.bulk.take().map(|bulk| *bulk)
    }

    /// Returns the written rows in the form in which reads combine them with
    /// the tables, or `None` if there are none.
    pub fn overlay(&mut self) -> Result<Option<Arc<Overlay>>> {
        let mut overlay = self.overlay_of_stored()?;
        if let Some(rows) = self
            .temporary
            .as_ref()
            .and_then(|temporary| temporary.snapshot())
        {
            Arc::make_mut(overlay.get_or_insert_default()).temporary = Some(rows);
        }
        Ok(overlay)
    }

    /// Returns the session's temporary objects if the table is one of them.
    pub fn temporary_with(&self, table: TableId) -> Option<&Temporary> {
        if !table.is_temporary() {
            return None;
        }
        self.temporary.as_deref()
    }

    fn overlay_of_stored(&mut self) -> Result<Option<Arc<Overlay>>> {
        if self.is_empty() {
            return Ok(None);
        }
        match &mut self.bulk {
            Some(bulk) => bulk.overlay().map(Some),
            None => Ok(Some(self.overlay.clone())),
        }
    }

    /// Whether the replicas' rows of a table are ignored, because all its rows are here.
    pub fn is_truncated(&self, table: TableId) -> bool {
        // No replica has any rows of a temporary table.
        if table.is_temporary() {
            return true;
        }
        if let Some(bulk) = &self.bulk {
            return bulk.is_emptied(table);
        }
        self.overlay
            .tables
            .get(&table)
            .is_some_and(|table| table.truncated)
    }

    /// Whether the key was written or its table truncated, so that replicas are
    /// not asked.
    pub fn has_written(&self, table: TableId, key: &[Value]) -> Result<bool> {
        if let Some(bulk) = &self.bulk {
            return bulk.has_written(table, key);
        }
        let written = self.overlay.tables.get(&table);
        Ok(written.is_some_and(|written| {
            written.truncated || written.rows().contains_key(&encode::encode_key(key))
        }))
    }

    /// Returns the written row that has a unique key, unless it was deleted.
    /// `key` has the values if it is the primary key.
    pub fn row_with(
        &self,
        table: TableId,
        unique: LockKey,
        key: Option<&[Value]>,
    ) -> Result<Option<Row>> {
        if let Some(temporary) = self.temporary_with(table) {
            return Ok(temporary.table(table)?.rows_with(unique, key)?.pop());
        }
        if let Some(bulk) = &self.bulk {
            return Ok(bulk.rows_with(table, unique, key)?.into_iter().next());
        }
        match key {
            Some(key) => Ok(self.get(table, key)?.flatten()),
            None => Ok(self.live_with(table, unique).next().cloned()),
        }
    }

    /// Returns the existing written rows that have a unique key, which some keys allow for several.
    pub fn rows_with(&self, table: TableId, unique: LockKey) -> Result<Vec<Row>> {
        match (self.temporary_with(table), &self.bulk) {
            (Some(temporary), _) => temporary.table(table)?.rows_with(unique, None),
            (_, Some(bulk)) => bulk.rows_with(table, unique, None),
            _ => Ok(self.live_with(table, unique).cloned().collect()),
        }
    }

    fn live_with(&self, table: TableId, unique: LockKey) -> impl Iterator<Item = &Row> {
        let written = self.overlay.tables.get(&table);
        let keys = self.uniques.get(&table).and_then(|keys| keys.get(&unique));
        let keys = keys.into_iter().flatten();
        keys.filter_map(move |key| written?.rows().get(key)?.row.as_ref())
    }

    /// The number of a table's written and loaded rows, without deleted rows.
    pub fn count_rows(&self, table: TableId) -> Result<u64> {
        if let Some(temporary) = self.temporary_with(table) {
            return Ok(temporary.table(table)?.count);
        }
        match &self.bulk {
            Some(bulk) => bulk.count_rows(table),
            None => Ok(self.rows(table).count() as u64),
        }
    }

    fn rows(&self, table: TableId) -> impl Iterator<Item = &Row> {
        let written = self.overlay.tables.get(&table);
        written
            .into_iter()
            .flat_map(|written| written.rows().values())
            .filter_map(|row| row.row.as_ref())
    }

    /// Adds a row whose unique keys are not on any replica. If a written row
    /// has one of these keys, returns that key and adds nothing.
    pub fn add(&mut self, rules: &Arc<Rules>, row: Row) -> Result<Option<UniqueKey>> {
        if let Some(temporary) = self.temporary_with(rules.table.id) {
            let taken = temporary.table(rules.table.id)?.taken_key(&row)?;
            if taken.is_none() {
                temporary.put(rules.table.id, &rules.key_of(&row), Some(row))?;
            }
            return Ok(taken);
        }
        // The scratch file itself detects duplicate primary keys.
        if self.bulk.is_none() || rules.uniques.len() > 1 {
            for key in rules.unique_keys(&row)? {
                let primary = key.is_primary().then_some(&*key.values);
                let table = rules.table.id;
                if self.row_with(table, key.lock, primary)?.is_some() {
                    return Ok(Some(key));
                }
            }
        }
        let Some(bulk) = &mut self.bulk else {
            self.put(rules, rules.key_of(&row), None, Some(row))?;
            return Ok(None);
        };
        let Some(row) = bulk.add(rules, row)? else {
            return Ok(None);
        };
        let mut keys = rules.unique_keys(&row)?.into_iter();
        let taken = keys.find(UniqueKey::is_primary);
        taken
            .map(Some)
            .ok_or_else(|| Error::internal("a row without a primary key is a duplicate"))
    }

    /// Writes a row, or deletes it if `row` is `None`. `committed` is the row
    /// with this key on the replicas. It is used only for the first change of a
    /// key.
    pub fn put(
        &mut self,
        rules: &Arc<Rules>,
        key: Vec<Value>,
        committed: Option<&Row>,
        row: Option<Row>,
    ) -> Result<()> {
        // Temporary rows are never logged, and spilled rows have their own undo log.
        if let Some(temporary) = self.temporary_with(rules.table.id) {
            return temporary.put(rules.table.id, &key, row);
        }
        let weight = changes::weight(committed, row.as_ref());
        if let Some(bulk) = &mut self.bulk {
            let committed = committed.map(|row| encode::row_hash(row));
            return bulk.put(rules, key, committed, row, weight);
        }

        let table = rules.table.id;
        self.rules.entry(table).or_insert_with(|| rules.clone());
        let bytes = encode::encode_key(&key);
        let known = self.overlay.tables.get(&table);
        let inherited = known.and_then(|known| known.rows().get(&bytes));
        // Replicas check the hash against the row as they have it at this step, after the
        // transaction's earlier steps.
        let committed = match inherited {
            Some(inherited) => inherited.row.as_ref(),
            None if known.is_some_and(|known| known.truncated) => None,
            None => committed,
        };
        let first = match self.before.entry((table, bytes.clone())) {
            Entry::Occupied(_) => false,
            Entry::Vacant(vacant) => {
                vacant.insert(committed.map(|row| encode::row_hash(row)));
                true
            }
        };

        // Overwritten rows stay in the undo log, so every write adds to the size.
        self.bytes += ROW_OVERHEAD + bytes.len() + weight;
        if self.bytes > TRANSACTION_BYTES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the transaction has written more than may be kept for it",
            ));
        }

        let previous = self.replace(table, bytes.clone(), Some(OverlayRow { key, row }))?;
        self.undo.push(Undo::Row {
            table,
            key: bytes,
            previous,
            first,
            weight,
        });
        Ok(())
    }

    fn replace(
        &mut self,
        table: TableId,
        key: Vec<u8>,
        new: Option<OverlayRow>,
    ) -> Result<Option<OverlayRow>> {
        let overlay = Arc::make_mut(&mut self.overlay);
        let written = Arc::make_mut(overlay.tables.entry(table).or_default());
        if let Some(rules) = self
            .rules
            .get(&table)
            .filter(|rules| rules.uniques.len() > 1)
        {
            let old_keys = secondary_keys(rules, written.rows().get(&key))?;
            let new_keys = secondary_keys(rules, new.as_ref())?;
            let uniques = Arc::make_mut(self.uniques.entry(table).or_default());
            for lock in old_keys {
                uniques
                    .entry(lock)
                    .or_default()
                    .retain(|other| *other != key);
            }
            for lock in new_keys {
                uniques.entry(lock).or_default().push(key.clone());
            }
        }
        Ok(written.replace(key, new))
    }

    /// Truncates a table.
    pub fn truncate(&mut self, table: TableId) {
        if let Some(temporary) = self.temporary_with(table) {
            return temporary.truncate(table);
        }
        if let Some(bulk) = &mut self.bulk {
            return bulk.truncate(table);
        }
        let overlay = Arc::make_mut(&mut self.overlay);
        let previous = overlay.tables.insert(table, truncated_table());
        let emptied = !self.emptied.insert(table);
        self.undo.push(Undo::Table {
            table,
            previous,
            emptied,
        });
    }

    /// Returns the rows in their format after a schema change, with no changes
    /// since. If the schema change changes keys, all rows of the table must
    /// have been loaded before. Only for transactions whose rows are in memory.
    pub fn after(&self, effects: &SchemaChangeEffects) -> Result<WriteSet> {
        let mut next = WriteSet {
            overlay: self.overlay.clone(),
            uniques: self.uniques.clone(),
            rules: self.rules.clone(),
            bytes: self.bytes,
            inherits: true,
            temporary: self.temporary.clone(),
            ..WriteSet::default()
        };

        // No replica has a table that the transaction has created, so it counts as truncated.
        let tables = &mut Arc::make_mut(&mut next.overlay).tables;
        if let Some(table) = effects.created {
            tables.insert(table, truncated_table());
        }
        if let Some(table) = effects.dropped {
            tables.remove(&table);
            next.uniques.remove(&table);
            next.rules.remove(&table);
        }

        // The rows that were written so far must have the new format, for later statements to read
        // them.
        if let Some(conversion) = &effects.conversion
            && let Some(written) = tables.get_mut(&conversion.table)
        {
            let rules = effects.rules.get(&conversion.table);
            let rules = rules.ok_or_else(|| Error::internal("rules are lost"))?;
            *written = Arc::new(convert_rows(written, conversion, rules)?);
        }

        // The change may have added or dropped unique keys, so their index is built again.
        for (table, rules) in &effects.rules {
            if !next.rules.contains_key(table) {
                continue;
            }
            next.rules.insert(*table, rules.clone());
            let rows = tables
                .get(table)
                .into_iter()
                .flat_map(|written| written.rows());
            let mut uniques = Uniques::new();
            for (key, written) in rows {
                for lock in secondary_keys(rules, Some(written))? {
                    uniques.entry(lock).or_default().push(key.clone());
                }
            }
            next.uniques.insert(*table, Arc::new(uniques));
        }
        Ok(next)
    }

    /// Stores a committed row unless its key was written.
    pub fn take_in(&mut self, rules: &Arc<Rules>, row: Row) -> Result<()> {
        let key = rules.key_of(&row);
        if let Some(bulk) = &mut self.bulk {
            return bulk.take_in(rules, &key, Some(&row));
        }
        let table = rules.table.id;
        self.inherits = true;
        self.rules.entry(table).or_insert_with(|| rules.clone());
        let bytes = encode::encode_key(&key);
        let known = self.overlay.tables.get(&table);
        if known.is_some_and(|known| known.rows().contains_key(&bytes)) {
            return Ok(());
        }
        self.bytes += ROW_OVERHEAD + bytes.len() + estimated_bytes(&row);
        let row = Some(row);
        self.replace(table, bytes, Some(OverlayRow { key, row }))?;
        Ok(())
    }

    /// Records that the write set has all rows of a table, so that the stored ones are ignored.
    pub fn mark_fully_loaded(&mut self, table: TableId) {
        if let Some(bulk) = &mut self.bulk {
            return bulk.mark_fully_loaded(table);
        }
        self.inherits = true;
        let overlay = Arc::make_mut(&mut self.overlay);
        Arc::make_mut(overlay.tables.entry(table).or_default()).truncated = true;
    }

    /// Whether rows of the table were written or loaded.
    pub fn holds(&self, table: TableId) -> bool {
        match &self.bulk {
            Some(bulk) => bulk.tables().contains(&table),
            None => self.overlay.tables.contains_key(&table),
        }
    }

    /// Returns the existing rows of a table in the order of their keys: the
    /// first ones, or the next ones after a given row. The result is empty if
    /// there are no more.
    pub fn next_rows(&mut self, table: &Table, after: Option<&Row>) -> Result<Vec<Row>> {
        if let Some(temporary) = self.temporary_with(table.id) {
            return temporary.table(table.id)?.next_rows(after);
        }
        if let Some(bulk) = &mut self.bulk {
            return bulk.next_rows(table.id, after);
        }
        if after.is_some() {
            return Ok(Vec::new());
        }
        let mut rows: Vec<Row> = self.rows(table.id).cloned().collect();
        sort_by_key(table, &mut rows);
        Ok(rows)
    }

    /// Returns a position for [`WriteSet::undo_to`].
    pub fn mark(&self) -> usize {
        match &self.bulk {
            Some(bulk) => bulk.mark() as usize,
            None => self.undo.len(),
        }
    }

    /// Undoes all changes after a mark that was set in a step.
    pub fn undo_to(&mut self, mark: usize, step: usize) {
        if let Some(bulk) = &mut self.bulk {
            return bulk.undo_to(mark as u64, step);
        }
        self.new_keys
            .truncate(self.new_keys.partition_point(|at| *at < mark));
        while self.undo.len() > mark {
            match self.undo.pop() {
                Some(Undo::Row {
                    table,
                    key,
                    previous,
                    first,
                    ..
                }) => {
                    if first {
                        // Its lock may be released, and then other
                        // transactions may change the row.
                        self.before.remove(&(table, key.clone()));
                    }
                    // This cannot fail, because the unique keys were computed
                    // successfully before.
                    let _ = self.replace(table, key, previous);
                }
                Some(Undo::Table {
                    table,
                    previous,
                    emptied,
                }) => {
                    let overlay = Arc::make_mut(&mut self.overlay);
                    match previous {
                        Some(previous) => overlay.tables.insert(table, previous),
                        None => overlay.tables.remove(&table),
                    };
                    if !emptied {
                        self.emptied.remove(&table);
                    }
                }
                None => return,
            }
        }
        // Undoing leaves empty tables and the byte count behind, so the set would not count as
        // empty.
        if mark == 0 && !self.inherits {
            *self = WriteSet {
                temporary: self.temporary.take(),
                ..WriteSet::default()
            };
        }
    }

    /// Returns the tables that have written or loaded rows.
    pub fn tables(&self) -> BTreeSet<TableId> {
        match &self.bulk {
            Some(bulk) => bulk.tables(),
            None => self.overlay.tables.keys().copied().collect(),
        }
    }

    /// Moves everything to a scratch file, change by change, so that marks stay
    /// valid.
    pub fn spill(&mut self, mut bulk: SpilledWrites) -> Result<()> {
        let history = self.take_history()?;

        // The remaining rows were not changed by this step, but loaded or
        // written earlier.
        for (table, written) in &history.earlier {
            if written.truncated {
                bulk.mark_fully_loaded(*table);
            }
            for OverlayRow { key, row } in written.rows().values() {
                let rules = self.rules.get(table);
                let rules = rules.ok_or_else(|| Error::internal("rules are lost"))?;
                bulk.take_in(rules, key, row.as_ref())?;
            }
        }

        // Replaying the changes in their order gives each the same position in the new undo log.
        for (table, change) in history.changes {
            match change {
                None => bulk.truncate(table),
                Some((RowChange { key, before, after }, weight)) => {
                    let rules = self.rules.get(&table);
                    let rules = rules.ok_or_else(|| Error::internal("rules are lost"))?;
                    bulk.put(rules, key, before, after, weight)?;
                }
            }
        }

        *self = WriteSet {
            bulk: Some(Box::new(bulk)),
            temporary: self.temporary.take(),
            ..WriteSet::default()
        };
        Ok(())
    }

    /// Returns the tables that written rows may reference.
    pub fn parents(&self) -> BTreeSet<TableId> {
        let rules = match &self.bulk {
            Some(bulk) => bulk.rules(),
            None => &self.rules,
        };
        let parents = rules.values().flat_map(|rules| &rules.parents);
        parents.map(|reference| reference.parent.id).collect()
    }

    /// Returns the writes to be logged. If a row's key changes, the list has a
    /// deletion and an insertion, so that it can be split anywhere, unless the keys
    /// [were linked](WriteSet::link_keys).
    pub fn into_writes(mut self) -> Vec<Write> {
        let mut writes = Vec::new();
        if !self.emptied.is_empty() {
            writes.push(Write::Truncate {
                tables: self.emptied.iter().copied().collect(),
            });
        }

        let mut phases: [BTreeMap<TableId, Vec<RowChange>>; 3] = Default::default();
        phases[1] = self.take_key_changes();
        let tables = &mut Arc::make_mut(&mut self.overlay).tables;
        // Rows that were only loaded are not in this map.
        for ((table, bytes), before) in std::mem::take(&mut self.before) {
            // The TRUNCATE comes first in the log, so every remaining row is an insertion.
            let before = if self.emptied.contains(&table) {
                None
            } else {
                before
            };
            let written = tables.get_mut(&table).map(Arc::make_mut);
            // The row was written before its table was truncated.
            let Some(OverlayRow { key, row }) =
                written.and_then(|written| written.replace(bytes, None))
            else {
                continue;
            };
            // Deletions, then updates, then insertions: a unique value is freed before a new row
            // takes it. Changes without a net effect are left out.
            let phase = match (&before, &row) {
                (None, None) => continue,
                (Some(hash), Some(row)) if encode::row_hash(row) == *hash => continue,
                (Some(_), None) => 0,
                (Some(_), Some(_)) => 1,
                (None, Some(_)) => 2,
            };
            phases[phase].entry(table).or_default().push(RowChange {
                key,
                before,
                after: row,
            });
        }

        for (table, mut changes) in phases.into_iter().flatten() {
            // The order must not depend on the hash map.
            changes.sort_by_cached_key(|change| encode::encode_key(&change.key));
            writes.push(Write::Rows { table, changes });
        }
        writes
    }
}

/// The locks of a row's unique keys other than the primary key.
fn secondary_keys(rules: &Rules, written: Option<&OverlayRow>) -> Result<Vec<LockKey>> {
    let Some(row) = written.and_then(|written| written.row.as_ref()) else {
        return Ok(Vec::new());
    };
    let keys = rules.unique_keys(row)?.into_iter();
    Ok(keys
        .filter(|key| !key.is_primary())
        .map(|key| key.lock)
        .collect())
}

fn truncated_table() -> Arc<OverlayTable> {
    Arc::new(OverlayTable::new(true, HashMap::new()))
}

/// Converts a table's written rows after a schema change.
fn convert_rows(
    written: &OverlayTable,
    conversion: &TableConversion,
    rules: &Rules,
) -> Result<OverlayTable> {
    let mut rows = HashMap::with_capacity(written.rows().len());
    if !conversion.moves_keys() {
        for (bytes, OverlayRow { key, row }) in written.rows() {
            let row = row.as_ref().map(|row| conversion.row(row, 0)).transpose()?;
            let key = key.clone();
            rows.insert(bytes.clone(), OverlayRow { key, row });
        }
    } else {
        let live = written.rows().values().filter_map(|row| row.row.clone());
        let mut live: Vec<Row> = live.collect();
        if conversion.counts() {
            sort_by_key(&conversion.from, &mut live);
        }
        for (row, number) in live.iter().zip(1..) {
            let row = conversion.row(row, number)?;
            let key = rules.key_of(&row);
            let bytes = encode::encode_key(&key);
            let row = Some(row);
            rows.insert(bytes, OverlayRow { key, row });
        }
    }
    Ok(OverlayTable::new(written.truncated, rows))
}
