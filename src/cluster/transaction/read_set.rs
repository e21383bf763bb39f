//! What a SERIALIZABLE transaction has read, and whether a write changes any of it.
//!
//! The transaction may commit if no write since its snapshot does. It has then read what it would
//! read at its place in the log, so transactions are serializable in the order of that.
//!
//! Source: the validation of predicates in Neumann, Mühlbauer and Kemper, "Fast Serializable
//! Multi-Version Concurrency Control for Main-Memory Database Systems", 2015. The log lacks the old
//! versions of rows, so these are judged by their keys.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use pyql_catalog::schema::{IndexKey, Table};
use pyql_types::Row;
use pyql_types::fetch::{Comparison, Condition};
use pyql_types::id::TableId;
use pyql_types::lock::LockKey;
use pyql_types::value::estimated_bytes;
use pyql_types::write::{Assigned, Assignment, Write};

/// The memory for the keys and ranges of a transaction. Beyond it, tables count as read whole.
const BYTES_MAX: usize = 1 << 20;

/// The maximum number of ranges in one table, each of which is tested against every write.
const RANGES_MAX: usize = 256;

/// What a key or a condition counts towards [`BYTES_MAX`], apart from its values.
const ITEM_BYTES: usize = 48;

/// The keys, ranges and whole tables that a transaction has read.
#[derive(Clone, Debug, Default)]
pub struct ReadSet {
    /// `None` for a table that was read whole.
    tables: BTreeMap<TableId, Option<TableReads>>,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct TableReads {
    table: Arc<Table>,
    /// The positions of the primary key.
    key: Vec<usize>,
    /// The rows that were looked up by it, whether or not they exist.
    keys: HashSet<LockKey>,
    ranges: Vec<ReadRange>,
}

/// The rows that satisfy all of some conditions.
#[derive(Clone, Debug)]
pub struct ReadRange {
    /// Comparisons of columns with constants, as in `a = 1 AND b > 2`.
    pub conditions: Vec<Condition>,
    /// Those on the primary key, with their positions in it.
    of_key: Vec<Condition>,
    /// The keys of these rows in the snapshot, if they are known.
    pub members: Option<HashSet<LockKey>>,
}

impl ReadSet {
    /// The tables of which anything was read.
    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// Whether anything of a table was read.
    pub fn has(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    /// Counts a whole table as read, so that every write to it conflicts.
    pub fn add_table(&mut self, table: TableId) {
        self.tables.insert(table, None);
    }

    /// Counts all tables as read whole.
    pub fn widen(&mut self) {
        self.tables.values_mut().for_each(|table| *table = None);
    }

    /// Adds the rows that satisfy all of these conditions.
    pub fn add_range(&mut self, table: &Arc<Table>, conditions: Vec<Condition>) {
        let new = || Some(TableReads::new(table));
        let slot = self.tables.entry(table.id).or_insert_with(new);
        // The whole table already counts as read.
        let Some(reads) = slot else { return };
        let fits = !conditions.is_empty()
            && self.bytes < BYTES_MAX
            && reads.ranges.len() < RANGES_MAX
            && (Arc::ptr_eq(&reads.table, table) || reads.table == *table);
        if fits {
            self.bytes += reads.add(conditions);
        } else {
            // Counting too much as read can only cause a needless retry.
            *slot = None;
        }
    }

    /// The ranges of secondary indexes. Unless their members are filled in, every update and
    /// deletion that their conditions on the key allow counts as a conflict.
    pub fn indexed_ranges(&mut self) -> impl Iterator<Item = (&Arc<Table>, &mut ReadRange)> {
        self.tables.values_mut().flatten().flat_map(|reads| {
            let table = &reads.table;
            let key = &reads.key;
            let ranges = reads.ranges.iter_mut();
            let indexed = ranges.filter(move |range| range.has_index(table, key));
            indexed.map(move |range| (table, range))
        })
    }

    /// The number of comparisons that [`ReadSet::is_changed_by`] makes, roughly.
    pub(crate) fn cost_of(&self, write: &Write) -> usize {
        let rows = match write {
            Write::Insert { rows, .. } => rows.len(),
            Write::Rows { changes, .. } => changes.len(),
            _ => 1,
        };
        let tables = write.tables().iter();
        let reads = tables.filter_map(|table| self.tables.get(table)?.as_ref());
        reads.map(|reads| rows * (1 + reads.ranges.len())).sum()
    }

    /// Whether a write may add, change or remove a row that was read.
    pub(crate) fn is_changed_by(&self, write: &Write) -> bool {
        let mut tables = write
            .tables()
            .iter()
            .filter_map(|table| self.tables.get(table));
        tables.any(|reads| {
            reads
                .as_ref()
                .is_none_or(|reads| reads.is_changed_by(write))
        })
    }
}

impl TableReads {
    fn new(table: &Arc<Table>) -> TableReads {
        TableReads {
            table: table.clone(),
            key: table.key_positions(),
            keys: HashSet::new(),
            ranges: Vec::new(),
        }
    }

    /// Returns the bytes that are added.
    fn add(&mut self, conditions: Vec<Condition>) -> usize {
        let value_of = |position: &usize| {
            let mut equal = conditions.iter();
            let found = equal.find(|condition| {
                condition.position == *position && condition.comparison == Comparison::Equal
            });
            found.map(|condition| condition.value.clone())
        };
        // A lookup by the full primary key goes into a hash set, which costs one test for each
        // write.
        if let Some(key) = self.key.iter().map(value_of).collect::<Option<Row>>() {
            return ITEM_BYTES * usize::from(self.keys.insert(self.lock_key(&key)));
        }
        if self
            .ranges
            .iter()
            .any(|range| range.conditions == conditions)
        {
            return 0;
        }
        let in_key = |condition: &Condition| {
            let position = self.key.iter().position(|at| *at == condition.position)?;
            Some(Condition {
                position,
                ..condition.clone()
            })
        };
        let bytes = |condition: &Condition| {
            ITEM_BYTES + estimated_bytes(std::slice::from_ref(&condition.value))
        };
        let bytes = conditions.iter().map(bytes).sum();
        self.ranges.push(ReadRange {
            of_key: conditions.iter().filter_map(in_key).collect(),
            conditions,
            members: None,
        });
        bytes
    }

    fn lock_key(&self, key: &Row) -> LockKey {
        LockKey::primary(self.table.id, key)
    }

    fn is_changed_by(&self, write: &Write) -> bool {
        match write {
            Write::Insert { rows, .. } => rows.iter().any(|row| self.would_have(row)),
            Write::Update { key, set, .. } => self.had(key) || self.may_gain(key, set),
            Write::Delete { key, .. } => self.had(key),
            Write::Rows { changes, .. } => changes.iter().any(|change| {
                change.before.is_some() && self.had(&change.key)
                    || change
                        .after
                        .as_ref()
                        .is_some_and(|row| self.would_have(row))
            }),
            Write::Truncate { .. } | Write::EndOfStatement => true,
        }
    }

    /// Whether the row with this key may have been read.
    fn had(&self, key: &Row) -> bool {
        let lock = self.lock_key(key);
        let had = |range: &ReadRange| {
            range.allows(key)
                && range
                    .members
                    .as_ref()
                    .is_none_or(|members| members.contains(&lock))
        };
        // A write with another shape comes from another schema. It cannot be compared, so it
        // conflicts.
        key.len() != self.key.len() || self.keys.contains(&lock) || self.ranges.iter().any(had)
    }

    /// Whether a new version of a row would have been read.
    fn would_have(&self, row: &Row) -> bool {
        let key = || {
            self.key
                .iter()
                .map(|at| row[*at].clone())
                .collect::<Vec<_>>()
        };
        let has = |range: &ReadRange| {
            range
                .conditions
                .iter()
                .all(|condition| condition.holds(row))
        };
        row.len() != self.table.columns.len()
            || self.keys.contains(&self.lock_key(&key()))
            || self.ranges.iter().any(has)
    }

    /// Whether assignments may move a row that was not read into a range.
    fn may_gain(&self, key: &Row, set: &[Assignment]) -> bool {
        let may_enter = |range: &ReadRange| {
            // The conditions on assigned columns, each with whether it may hold afterwards.
            let mut changed = range.conditions.iter().filter_map(|condition| {
                let assigned = set
                    .iter()
                    .rfind(|assignment| usize::from(assignment.column) == condition.position)?;
                Some(match &assigned.value {
                    Assigned::Constant(value) => condition.holds_for(value),
                    // Only the replicas compute the new value.
                    Assigned::Expression { .. } => true,
                })
            });
            range.allows(key) && changed.next() == Some(true) && changed.all(|may_hold| may_hold)
        };
        set.iter()
            .any(|assignment| self.key.contains(&assignment.column.into()))
            || self.ranges.iter().any(may_enter)
    }
}

impl ReadRange {
    fn allows(&self, key: &Row) -> bool {
        self.of_key.iter().all(|condition| condition.holds(key))
    }

    /// Whether an index finds the rows by a column outside the primary key.
    fn has_index(&self, table: &Table, key: &[usize]) -> bool {
        table.built_indexes().any(|index| {
            let mut known = index.columns.iter().map_while(|part| match part.key {
                IndexKey::Column(id) => {
                    let is_tested = |at: &usize| {
                        self.conditions
                            .iter()
                            .any(|condition| condition.position == *at)
                    };
                    table.position(id).filter(is_tested)
                }
                IndexKey::Expression(..) => None,
            });
            index.is_plain_tree() && known.any(|at| !key.contains(&at))
        })
    }
}

#[cfg(test)]
mod tests {
    use pyql_executor::testing::table_of;
    use pyql_types::write::{RowChange, RowHash};
    use pyql_types::{Type, Value};

    use super::*;

    const TABLE: TableId = TableId(16384);

    fn rows() -> impl Iterator<Item = Row> + Clone {
        (0..4).flat_map(|id| (0..3).map(move |n| vec![Value::Int(id), Value::Int(n)]))
    }

    /// The ways in which the log says that `old` becomes `new`.
    fn writes(old: Option<&Row>, new: Option<&Row>) -> Vec<Write> {
        let table = TABLE;
        let key = vec![old.or(new).unwrap()[0].clone()];
        let changes = vec![RowChange {
            key: key.clone(),
            before: old.map(|_| RowHash(0)),
            after: new.cloned(),
        }];
        let update = |value| Write::Update {
            table,
            key: key.clone(),
            set: vec![Assignment { column: 1, value }],
        };
        let mut writes = match (old, new) {
            (None, Some(new)) => vec![Write::Insert {
                table,
                rows: vec![new.clone()],
            }],
            (Some(_), Some(new)) => vec![
                update(Assigned::Constant(new[1].clone())),
                update(Assigned::Expression {
                    text: "n + 1".into(),
                    parameters: Vec::new(),
                }),
            ],
            _ => vec![Write::Delete { table, key }],
        };
        writes.push(Write::Rows { table, changes });
        writes
    }

    #[test]
    fn a_change_of_a_row_in_a_range_is_found_and_most_others_are_not() {
        let table = table_of(TABLE.0, "t", &[("id", Type::Int8), ("n", Type::Int8)]);
        let condition = |position, comparison| Condition {
            position,
            comparison,
            value: Value::Int(1),
        };
        let of = |at| {
            [Comparison::Equal, Comparison::Greater].map(|comparison| condition(at, comparison))
        };
        let mut ranges: Vec<_> = of(0)
            .into_iter()
            .chain(of(1))
            .map(|condition| vec![condition])
            .collect();
        ranges.extend(of(1).map(|second| vec![condition(0, Comparison::Greater), second]));
        let versions = || rows().map(Some).chain([None]);
        let pairs = versions().flat_map(|old| versions().map(move |new| (old.clone(), new)));
        let pairs = pairs.filter(|pair| match pair {
            (Some(old), Some(new)) => old[0] == new[0],
            (old, new) => old.is_some() || new.is_some(),
        });
        for ((old, new), range) in
            pairs.flat_map(|pair| ranges.iter().map(move |r| (pair.clone(), r)))
        {
            let is_in = |row: &&Row| range.iter().all(|condition| condition.holds(row));
            let conflicts = old.iter().chain(&new).any(|row| is_in(&row));
            let mut reads = ReadSet::default();
            reads.add_range(&table, range.clone());
            let all = writes(old.as_ref(), new.as_ref());
            assert!(!conflicts || all.iter().all(|write| reads.is_changed_by(write)));
            let members = old.iter().filter(is_in);
            let members: HashSet<_> = members
                .map(|row| LockKey::primary(TABLE, &row[..1]))
                .collect();
            let known = reads
                .tables
                .values_mut()
                .flatten()
                .flat_map(|reads| &mut reads.ranges);
            known.for_each(|range| range.members = Some(members.clone()));
            for write in all {
                let is_computed = format!("{write:?}").contains("Expression");
                let found = reads.is_changed_by(&write);
                assert!(
                    found == conflicts || found && is_computed,
                    "{range:?} {write:?}"
                );
            }
        }
    }
}
