//! What all engines share when they turn a mirror into an ordinary database.

use std::sync::Arc;

use pyql_catalog::consent::{Finding, MISSING_OBJECTS};
use pyql_catalog::schema::{Check, Schema, Table};
use pyql_catalog::source_limits::is_imported_limit;
use pyql_macros::Msgpack;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};
use serde::{Deserialize, Serialize};

/// The maximum number of findings, and of notes, that a release lists one by one.
const LISTED_MAX: usize = 1000;

/// Whether a release takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseMode {
    /// The database stops being a mirror.
    Final,
    /// The database stays a mirror, and only tells what a release would lose, or why it would fail.
    Rehearsal,
}

/// How a released mirror differs from its data cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Losses {
    /// The missing objects, columns, keys, constraints and defaults. They need consent if no source has them.
    pub findings: Vec<Finding>,
    /// The other differences, such as a changed type, or a missing index that enforces nothing.
    pub notes: Vec<String>,
}

impl Losses {
    /// Records an object, a constraint or a default that is missing.
    pub fn leave_out(&mut self, object: &str) {
        self.add(MISSING_OBJECTS, "", format!("{object} is left out"));
    }

    /// Records a check that is missing. A check that an import has added needs no consent.
    pub fn leave_out_check(&mut self, table: &Table, check: &Check, reason: &str) {
        let text = format!(
            "check {} of table {} is left out: {reason}",
            check.name,
            table.flat_name()
        );
        if is_imported_limit(check) {
            self.note(text);
        } else {
            self.add(MISSING_OBJECTS, "", text);
        }
    }

    /// Records something that the owner must accept by the name `kind:object`; see [`Finding::new`].
    pub fn add(&mut self, kind: &str, object: &str, text: String) {
        self.record(Finding::new(kind, object, text));
    }

    fn record(&mut self, mut finding: Finding) {
        if self.findings.len() >= LISTED_MAX && !self.findings.contains(&finding) {
            let text = "more is left out than can be listed".to_owned();
            finding = Finding::new(finding.kind(), "", text);
        }
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Records a difference that needs no consent.
    pub fn note(&mut self, text: String) {
        if self.notes.len() < LISTED_MAX && !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    /// Adds the losses that another step has found.
    pub fn extend(&mut self, other: Losses) {
        for finding in other.findings {
            self.record(finding);
        }
        for text in other.notes {
            self.note(text);
        }
    }

    /// Records the tables that [`releasable`](crate::ownership::releasable) has left out.
    pub fn note_missing_tables(&mut self, schema: &Schema, releasable: &Schema) {
        for table in schema.visible_tables() {
            if releasable.table(table.id).is_none() {
                let name = table.flat_name();
                let text = format!(
                    "table {name} and its rows are missing, because another program has dropped or replaced it"
                );
                self.add("table", &name, text);
            }
        }
    }

    /// Records the rules that go with the partitions of a schema; see [`without_partitions`].
    pub fn note_partitions(&mut self, schema: &Schema) {
        for table in schema.visible_tables() {
            let name = table.flat_name();
            let own = schema.partitioning_of(table.id);
            let is_own = |id| !own.inherited.contains_key(&id);
            let parent = own.parent.as_ref().and_then(|(id, _)| schema.table(*id));
            for key in table.foreign_keys.iter().filter(|key| is_own(key.id)) {
                if parent.is_some() || schema.partition_parent(key.parent).is_some() {
                    self.leave_out(&format!("foreign key {} of table {name}", key.name));
                }
            }
            let Some(parent) = parent else {
                continue;
            };
            if table.primary_key().is_some() && parent.primary_key().is_none() {
                let text = format!("the primary key of partition {name} is left out");
                self.add("primary-key", &name, text);
            }
            for index in table.indexes.iter().filter(|index| is_own(index.id)) {
                if (index.unique || index.is_exclusion()) && !index.options.primary {
                    self.leave_out(&format!("index {} of partition {name}", index.name));
                }
            }
            for check in &table.checks {
                if parent.checks.iter().all(|other| other.name != check.name) {
                    self.leave_out(&format!("check {} of partition {name}", check.name));
                }
            }
            for (_, column) in table.visible() {
                let above = parent.column_named(&column.name);
                if column.not_null && above.is_some_and(|(_, above)| !above.not_null) {
                    self.leave_out(&format!(
                        "NOT NULL of column {} of partition {name}",
                        column.name
                    ));
                }
            }
        }
    }

    /// The text of each finding and note.
    pub fn lines(&self) -> impl Iterator<Item = &String> {
        let findings = self.findings.iter().map(|finding| &finding.text);
        findings.chain(&self.notes)
    }
}

/// The schema for an engine without partitions. A partitioned table is an ordinary table there, with the
/// rows of its [`row_holders`].
pub fn without_partitions(schema: &Schema) -> Schema {
    let mut merged = schema.clone();
    for table in schema.tables.values() {
        let parent = schema.partition_parent(table.id);
        if parent.is_some() || schema.is_partitioned(table.id) {
            merged.partitioning.remove(&table.id);
        }
        if parent.is_some_and(|(parent, _)| schema.table(parent).is_some()) {
            merged.tables.remove(&table.id);
        }
    }
    let kept: Vec<TableId> = merged.tables.keys().copied().collect();
    for id in &kept {
        merged.tables.update(*id, |table| {
            let keys = &mut table.foreign_keys;
            keys.retain(|key| kept.binary_search(&key.parent).is_ok());
            keys.iter_mut().for_each(|key| key.to_partitions = false);
        });
    }
    merged
}

/// The table and its partitions, as a mirror stores them.
pub fn row_holders(schema: &Schema, table: TableId) -> Vec<&Arc<Table>> {
    let tree = schema.partition_tree(table).into_iter();
    tree.filter_map(|id| schema.table(id)).collect()
}

/// Converts a row of one of a table's [`row_holders`], whose columns can have another order.
pub fn as_row_of(table: &Table, holder: &Table, mut row: Row) -> Row {
    if holder.id == table.id {
        return row;
    }
    let values = table.columns.iter().map(|column| {
        let found = holder.column_named(&column.name);
        let value = found.and_then(|(position, _)| row.get_mut(position));
        value.map_or(Value::Null, |value| std::mem::replace(value, Value::Null))
    });
    values.collect()
}

#[test]
fn losses_of_two_steps_are_bounded_and_named_once() {
    let of = |numbers: std::ops::Range<usize>| {
        let mut losses = Losses::default();
        for number in numbers {
            losses.add("table", &number.to_string(), number.to_string());
            losses.note(number.to_string());
        }
        losses
    };
    let mut all = of(0..2);
    all.extend(of(1..3));
    assert_eq!([all.findings.len(), all.notes.len()], [3, 3]);

    all.extend(of(3..LISTED_MAX + 3));
    assert_eq!(all.notes.len(), LISTED_MAX);
    // Only consent to the whole kind covers the findings that are not listed.
    let unlisted = all.findings[LISTED_MAX..].iter().map(|own| &own.name);
    assert_eq!(unlisted.collect::<Vec<_>>(), ["table"]);
}
