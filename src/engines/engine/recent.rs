//! The keys of recently changed rows, with which cached rows are brought up to date.
//!
//! The keys are in memory, up to a limit. Rows that are older than the oldest
//! known change must be fetched again.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyql_catalog::schema::{Schema, Table};
use pyql_types::compare::is_equal;
use pyql_types::encode::encode_key;
use pyql_types::id::{Index, SchemaVersion, TableId};
use pyql_types::write::Write;
use pyql_types::{Row, row_bytes};

use crate::apply::{ApplyContent, ApplyEntry};
use crate::partial::TableChanges;
use crate::position::LogPosition;

/// The maximum size of all keys of a replica, in bytes. Beyond it, those of the
/// table with the most are forgotten.
const KEYS_BYTES_MAX: usize = 32 << 20;

/// The maximum number of keys of a table that one delivery adds. If it changes more
/// rows, none of its keys are known.
const KEYS_TOGETHER_MAX: usize = 1 << 17;

/// The approximate memory that a key takes beside its values, in bytes.
const KEY_BYTES: usize = 48;

/// The maximum number of recent keys that [`ChangeHistory::last_change_of`] looks at.
const KEYS_SEARCHED_MAX: usize = 64;

/// The maximum number of tables whose last schema change is remembered.
const ALTERED_MAX: usize = 4096;

/// The changes of a replica since it was opened.
#[derive(Default)]
pub struct ChangeHistory {
    state: Mutex<RecentState>,
    /// Whether rows are fetched from the replica. Until then, [`ChangeHistory::expect`] stores no
    /// keys.
    is_used: AtomicBool,
}

#[derive(Default)]
struct RecentState {
    applied: Index,
    schema: SchemaVersion,
    /// The last entry that may have changed a table that is not in `tables`.
    last: Index,
    tables: BTreeMap<TableId, RecentTable>,
    /// The schema version in which each table was last altered.
    altered: BTreeMap<TableId, SchemaVersion>,
    /// The last version that may have altered a table which is not in `altered`.
    altered_baseline: SchemaVersion,
    bytes: usize,
}

/// The changes of one table.
struct RecentTable {
    last: Index,
    /// The keys of changes up to this index are not known.
    unknown: Index,
    /// The changed keys, in log order.
    keys: VecDeque<(Index, RecentKeys)>,
    bytes: usize,
}

/// The keys of the rows that were inserted, changed or deleted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecentKeys {
    /// Whether all rows were deleted before.
    pub emptied: bool,
    /// The primary keys of rows that were inserted, updated or deleted.
    pub keys: Vec<Row>,
    /// Whether `keys` lacks some, because there are too many or they are not known.
    too_many: bool,
    /// The size of the keys that [`RecentKeys::add`] has added.
    added_bytes: usize,
}

impl RecentKeys {
    /// Adds the keys of later changes.
    pub fn add(&mut self, changes: &TableChanges) {
        if !self.has_room(changes.removed.len() + changes.updated.len() + changes.added.len()) {
            return;
        }
        if changes.emptied {
            self.emptied = true;
            self.keys.clear();
        }
        for key in changes.old_keys().chain(changes.keys_of(&changes.added)) {
            self.added_bytes += row_bytes(&key);
            self.keys.push(key);
        }
        if self.added_bytes > KEYS_BYTES_MAX {
            self.forget_keys();
        }
    }

    /// Adds the keys of a later write, which may still fail.
    fn add_write(&mut self, write: &Write, table: &Table) {
        let positions = table.key_positions();
        let is_key = |column: u16| positions.contains(&usize::from(column));
        let key_of = |row: &Row| {
            positions
                .iter()
                .map(|position| row.get(*position).cloned())
                .collect()
        };
        let keys: Option<Vec<Row>> = match write {
            Write::Insert { rows, .. } => rows.iter().map(key_of).collect(),
            Write::Update { set, .. } if set.iter().any(|assignment| is_key(assignment.column)) => {
                None
            }
            Write::Update { key, .. } | Write::Delete { key, .. } => Some(vec![key.clone()]),
            Write::Rows { changes, .. } => {
                let after = changes.iter().filter_map(|change| change.after.as_ref());
                let before = changes.iter().map(|change| Some(change.key.clone()));
                before.chain(after.map(key_of)).collect()
            }
            Write::Truncate { .. } => None,
            Write::EndOfStatement => Some(Vec::new()),
        };
        match keys {
            Some(keys) if self.has_room(keys.len()) => self.keys.extend(keys),
            Some(_) => {}
            None => self.forget_keys(),
        }
    }

    /// Whether there is room for so many more keys. If not, all are forgotten.
    fn has_room(&mut self, more: usize) -> bool {
        if self.too_many || self.keys.len() + more > KEYS_TOGETHER_MAX {
            self.forget_keys();
        }
        !self.too_many
    }

    fn forget_keys(&mut self) {
        self.too_many = true;
        self.keys = Vec::new();
    }

    fn bytes(&self) -> usize {
        let keys = self.keys.iter();
        keys.map(|key| row_bytes(key) + KEY_BYTES).sum::<usize>() + KEY_BYTES
    }
}

impl ChangeHistory {
    /// Begins at a position. `last` is the last entry that may have changed rows.
    pub fn new(log_position: &LogPosition, last: Index) -> ChangeHistory {
        ChangeHistory {
            state: Mutex::new(RecentState::new(log_position, last)),
            is_used: AtomicBool::new(false),
        }
    }

    /// Resets the record, because the database was reopened or it is unknown whether the last
    /// changes took effect.
    pub fn reset(&self, log_position: &LogPosition, last: Index) {
        *self.state.lock() = RecentState::new(log_position, last);
    }

    /// Records the changes of entries that are about to be applied, by the keys that
    /// their writes name. After schema changes and large transactions, all rows must be
    /// fetched again.
    pub fn expect(&self, entries: &[ApplyEntry<'_>], schema: &Schema) {
        let Some(last) = entries.last() else { return };
        let is_small = |entry: &ApplyEntry<'_>| {
            matches!(
                entry.content,
                ApplyContent::Transactions { chunks: None, .. }
            )
        };
        if !self.is_used.load(Ordering::Relaxed) || !entries.iter().all(is_small) {
            return self.state.lock().forget_all(last.index);
        }
        // Each entry by itself, since a snapshot may be taken between them.
        for entry in entries {
            let ApplyContent::Transactions { transactions, .. } = entry.content else {
                continue;
            };
            let mut changed = BTreeMap::new();
            let mut touched = BTreeMap::<_, RecentKeys>::new();
            for write in transactions
                .iter()
                .flat_map(|transaction| &transaction.writes)
            {
                for id in write.tables() {
                    changed.insert(*id, entry.index);
                    let touched = touched.entry(*id).or_default();
                    match schema.table(*id) {
                        Some(table) => touched.add_write(write, table),
                        None => touched.forget_keys(),
                    }
                }
            }
            self.note(&changed, touched, &[]);
        }
    }

    /// Records changes that are about to become visible. `changed` has the last
    /// entry that changes each table. The `altered` tables have other columns now, or
    /// are new or gone.
    pub fn note(
        &self,
        changed: &BTreeMap<TableId, Index>,
        mut touched: BTreeMap<TableId, RecentKeys>,
        altered: &[TableId],
    ) {
        let mut state = self.state.lock();
        for table in altered {
            touched.entry(*table).or_default().too_many = true;
        }
        let unknown = state.last;
        for (table, index) in changed {
            let touched = touched.remove(table).unwrap_or_default();
            let bytes = touched.bytes();
            state.bytes += bytes;
            let known = state.tables.entry(*table).or_insert_with(|| RecentTable {
                last: *index,
                unknown,
                keys: VecDeque::new(),
                bytes: 0,
            });
            // A delivery may be repeated.
            known.last = known.last.max(*index);
            if touched.too_many {
                known.unknown = known.unknown.max(*index);
            }
            known.bytes += bytes;
            known.keys.push_back((*index, touched));
        }
        while state.bytes > KEYS_BYTES_MAX && state.forget_largest() {}
    }

    /// Records a change from the committed schema that is about to become visible. It alters the
    /// tables whose names or columns differ, and the `rewritten` tables.
    pub fn announce(&self, before: &Schema, after: &Schema, rewritten: &[TableId]) {
        let differs = |old: &Table| {
            after.table(old.id).is_none_or(|new| {
                old.namespace != new.namespace || old.name != new.name || old.columns != new.columns
            })
        };
        let altered = before.tables.values().filter(|table| differs(table));
        let altered = altered
            .map(|table| table.id)
            .chain(rewritten.iter().copied());
        let mut state = self.state.lock();
        let next = SchemaVersion(state.schema.0 + 1);
        state.altered.extend(altered.map(|id| (id, next)));
        if state.altered.len() > ALTERED_MAX {
            state.altered.clear();
            state.altered_baseline = next;
        }
    }

    /// Whether a schema change after this version was announced for a table. A server's snapshots do
    /// not cover names and rewritten tables, so rows that were read meanwhile may be wrong.
    pub fn is_altered(&self, table: TableId, since: SchemaVersion) -> bool {
        let state = self.state.lock();
        *state.altered.get(&table).unwrap_or(&state.altered_baseline) > since
    }

    /// Records the position after the changes have become visible.
    pub fn committed(&self, log_position: &LogPosition) {
        let mut state = self.state.lock();
        (state.applied, state.schema) = (log_position.applied, log_position.schema);
    }

    /// The position that every new snapshot has reached.
    pub fn position(&self) -> (Index, SchemaVersion) {
        self.is_used.store(true, Ordering::Relaxed);
        let state = self.state.lock();
        (state.applied, state.schema)
    }

    /// The last entry that may have changed a table.
    pub fn last_change(&self, table: TableId) -> Index {
        let state = self.state.lock();
        state
            .tables
            .get(&table)
            .map_or(state.last, |changes| changes.last)
    }

    /// The last entry that may have changed a row with one of these primary keys.
    pub fn last_change_of(&self, table: TableId, keys: &[Row]) -> Index {
        let state = self.state.lock();
        let Some(changed) = state.tables.get(&table) else {
            return state.last;
        };
        let is_wanted = |own: &Row| {
            keys.iter()
                .any(|key| key.iter().zip(own).all(|(a, b)| is_equal(a, b)))
        };
        let mut searched = 0;
        let last = changed.keys.iter().rfind(|(_, touched)| {
            searched += 1 + touched.keys.len();
            touched.emptied || searched > KEYS_SEARCHED_MAX || touched.keys.iter().any(is_wanted)
        });
        last.map_or(changed.unknown, |(at, _)| changed.unknown.max(*at))
    }

    /// The keys that the entries after `index` and up to `upto` have changed, each
    /// once. `None` if they are not known.
    pub fn since(&self, table: TableId, index: Index, upto: Index) -> Option<RecentKeys> {
        let state = self.state.lock();
        let Some(changed) = state.tables.get(&table) else {
            return (index >= state.last).then(RecentKeys::default);
        };
        if changed.last <= index {
            return Some(RecentKeys::default());
        }
        if index < changed.unknown {
            return None;
        }
        let mut all = RecentKeys::default();
        let mut seen = HashSet::new();
        for (_, touched) in changed
            .keys
            .iter()
            .filter(|(at, _)| *at > index && *at <= upto)
        {
            if touched.emptied {
                all = RecentKeys::default();
                all.emptied = true;
                seen.clear();
            }
            let new = touched
                .keys
                .iter()
                .filter(|key| seen.insert(encode_key(key)));
            all.keys.extend(new.cloned());
        }
        Some(all)
    }
}

impl RecentState {
    fn new(log_position: &LogPosition, last: Index) -> RecentState {
        RecentState {
            applied: log_position.applied,
            schema: log_position.schema,
            last,
            tables: BTreeMap::new(),
            altered: BTreeMap::new(),
            altered_baseline: log_position.schema,
            bytes: 0,
        }
    }

    /// Forgets all changes up to this entry.
    fn forget_all(&mut self, upto: Index) {
        self.last = self.last.max(upto);
        self.tables.clear();
        self.bytes = 0;
    }

    /// Forgets the keys of the table with the most. Returns `false` if there are
    /// none.
    fn forget_largest(&mut self) -> bool {
        let largest = self.tables.values_mut().max_by_key(|table| table.bytes);
        let Some(largest) = largest.filter(|table| table.bytes > 0) else {
            return false;
        };
        largest.unknown = largest.last;
        largest.keys.clear();
        self.bytes -= std::mem::take(&mut largest.bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Value;
    use pyql_types::id::Term;

    use super::*;

    const TABLE: TableId = TableId(7);

    fn log_position(applied: u64) -> LogPosition {
        LogPosition {
            applied: Index(applied),
            term: Term(1),
            checksum: 0,
            schema: SchemaVersion(1),
        }
    }

    fn note(recent: &ChangeHistory, index: u64, emptied: bool, keys: &[i64]) {
        let keys = keys.iter().map(|key| vec![Value::Int(*key)]).collect();
        let touched = RecentKeys {
            emptied,
            keys,
            ..RecentKeys::default()
        };
        let touched = [(TABLE, touched)].into();
        recent.note(&[(TABLE, Index(index))].into(), touched, &[]);
        recent.committed(&log_position(index));
    }

    fn since(recent: &ChangeHistory, index: u64) -> Option<(bool, Vec<i64>)> {
        let touched = recent.since(TABLE, Index(index), Index(u64::MAX))?;
        let keys = touched.keys.iter().map(|key| match key[..] {
            [Value::Int(key)] => key,
            _ => panic!("{key:?}"),
        });
        Some((touched.emptied, keys.collect()))
    }

    #[test]
    fn each_changed_key_is_returned_once() {
        let recent = ChangeHistory::new(&log_position(10), Index(8));
        assert_eq!(since(&recent, 8), Some((false, vec![])), "nothing changed");
        assert_eq!(since(&recent, 7), None, "from before it was opened");
        assert_eq!(recent.last_change(TABLE), Index(8));
        note(&recent, 11, false, &[1, 2]);
        note(&recent, 12, false, &[2, 3]);
        assert_eq!(since(&recent, 10), Some((false, vec![1, 2, 3])));
        assert_eq!(since(&recent, 11), Some((false, vec![2, 3])));
        assert_eq!(since(&recent, 12), Some((false, vec![])));
        assert_eq!(since(&recent, 8), Some((false, vec![1, 2, 3])));
        assert_eq!(since(&recent, 7), None);
        assert_eq!(recent.position().0, Index(12));
        note(&recent, 13, true, &[9]);
        assert_eq!(since(&recent, 10), Some((true, vec![9])));
        assert_eq!(recent.last_change(TABLE), Index(13));
        let before = recent.since(TABLE, Index(11), Index(12));
        assert!(
            !before.is_none_or(|changes| changes.emptied),
            "emptied after that"
        );
        let changed = [(TABLE, Index(14))].into();
        recent.note(&changed, BTreeMap::new(), &[TABLE]);
        assert_eq!(since(&recent, 13), None, "its columns changed");
        assert_eq!(since(&recent, 14), Some((false, vec![])));
    }

    #[test]
    fn last_change_of_a_key_is_never_too_early() {
        let recent = ChangeHistory::new(&log_position(10), Index(8));
        let last = |key| recent.last_change_of(TABLE, &[vec![Value::Int(key)]]).0;
        note(&recent, 11, false, &[1, 2]);
        note(&recent, 12, false, &[2]);
        assert_eq!([1, 2, 3].map(last), [11, 12, 8]);
        note(&recent, 13, true, &[]);
        assert_eq!(last(3), 13);
        note(&recent, 14, false, &[5; KEYS_SEARCHED_MAX]);
        assert_eq!(last(3), 14);
        recent.note(&[(TABLE, Index(15))].into(), BTreeMap::new(), &[TABLE]);
        assert_eq!(last(3), 15);
    }

    #[test]
    fn many_keys_are_forgotten() {
        let recent = ChangeHistory::new(&log_position(1), Index(1));
        note(&recent, 2, false, &[5]);
        assert_eq!(since(&recent, 1), Some((false, vec![5])));
        let touched = RecentKeys {
            emptied: false,
            keys: vec![vec![Value::text("x".repeat(KEYS_BYTES_MAX))]],
            ..RecentKeys::default()
        };
        let changed = [(TABLE, Index(3))].into();
        recent.note(&changed, [(TABLE, touched)].into(), &[]);
        assert_eq!(since(&recent, 2), None);
        assert_eq!(since(&recent, 3), Some((false, vec![])));
        note(&recent, 4, false, &[5]);
        assert_eq!(since(&recent, 3), Some((false, vec![5])));
        let touched = RecentKeys {
            too_many: true,
            ..RecentKeys::default()
        };
        let changed = [(TABLE, Index(5))].into();
        recent.note(&changed, [(TABLE, touched)].into(), &[]);
        assert_eq!(since(&recent, 4), None);
        assert_eq!(since(&recent, 5), Some((false, vec![])));
    }
}
