//! Table inheritance: `CREATE TABLE child (…) INHERITS (parent)`.
//!
//! As with partitions, the log and the replicas see ordinary tables, and nodes expand a parent into
//! the tables below it. But a parent has rows of its own, and a child may have more columns.

use std::collections::BTreeSet;
use std::iter::successors;

use pyql_macros::Msgpack;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};
use serde::{Deserialize, Serialize};

use super::schema::{CommentTarget, Schema, Table};

/// How a table takes part in inheritance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Inheritance {
    /// The table after `INHERITS`. Columns and checks correspond by name.
    pub parent: Option<TableId>,
    /// The inherited columns that the table has also declared. They stay if the parent drops them.
    pub merged: BTreeSet<ColumnId>,
    /// Whether a table has ever inherited from this table. It saves a search for other tables.
    pub was_parent: bool,
}

impl Inheritance {
    /// Whether this is the default, which is not stored.
    pub fn is_unused(&self) -> bool {
        self.parent.is_none() && !self.was_parent
    }
}

impl Schema {
    /// The table after `INHERITS`.
    pub fn inherits_from(&self, table: TableId) -> Option<TableId> {
        self.partitioning.get(&table)?.inheritance.parent
    }

    /// The tables that inherit directly from a table, the oldest first.
    pub fn inheritors(&self, table: TableId) -> Vec<TableId> {
        let own = self.partitioning.get(&table);
        if !own.is_some_and(|partitioning| partitioning.inheritance.was_parent) {
            return Vec::new();
        }
        let all = self.partitioning.iter();
        all.filter(|entry| entry.1.inheritance.parent == Some(table))
            .map(|entry| *entry.0)
            .collect()
    }

    /// Whether another table inherits from a table.
    pub fn has_inheritors(&self, table: TableId) -> bool {
        !self.inheritors(table).is_empty()
    }

    /// The table of which a table is a partition, or from which it inherits.
    pub fn table_above(&self, table: TableId) -> Option<TableId> {
        self.partitioning.get(&table)?.above()
    }

    /// Like [`Schema::lineage`], also by inheritance.
    pub fn ancestry(&self, table: TableId) -> impl Iterator<Item = TableId> {
        successors(Some(table), |table| self.table_above(*table))
    }

    /// Like [`Schema::partition_tree`], also by inheritance: the tables whose rows a table shows.
    pub fn table_tree(&self, table: TableId) -> Vec<TableId> {
        let mut all = self.partition_tree(table);
        let mut at = 0;
        while let Some(&next) = all.get(at) {
            all.extend(self.inheritors(next));
            at += 1;
        }
        all
    }

    /// Whether a check was declared with `NO INHERIT`.
    pub fn is_no_inherit(&self, check: ObjectId) -> bool {
        self.properties_of(CommentTarget::Constraint(check))
            .is_no_inherit
    }
}

impl Table {
    /// Like [`Table::with_partitions`], for a table with inheritors. In place of the hidden key, a
    /// row has a record of all its values that are not in the visible columns.
    pub fn with_inheritors(&self) -> Table {
        let mut whole = self.with_partitions();
        if let [.., rest, _] = &mut whole.columns[..] {
            (rest.ty, rest.not_null) = (Type::Record, false);
        }
        whole
    }

    /// Whether the table is a result of [`Table::with_inheritors`].
    pub fn includes_inheritors(&self) -> bool {
        self.includes_partitions()
            && matches!(&self.columns[..], [.., rest, _] if rest.ty == Type::Record)
    }
}
