//! Partitioned tables in queries and writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Table;

use crate::Binder;

impl Binder<'_> {
    /// Attaches its partitions or inheritors to a table, and records that the statement uses them.
    pub(crate) fn with_partitions(&mut self, table: Arc<Table>) -> Arc<Table> {
        let schema = self.binding.schema;
        let has_inheritors = schema.has_inheritors(table.id);
        if !schema.is_partitioned(table.id) && !has_inheritors {
            return table;
        }
        if !self.partitions.contains_key(&table.id) {
            let below = schema.table_tree(table.id).split_off(1);
            let known: BTreeSet<_> = self.tables.iter().copied().collect();
            self.tables
                .extend(below.iter().filter(|partition| !known.contains(partition)));
            self.partitions.insert(table.id, below);
        }
        Arc::new(if has_inheritors {
            table.with_inheritors()
        } else {
            table.with_partitions()
        })
    }

    /// Like [`Binder::with_partitions`], but `only` leaves out inheritors, as new rows and ONLY do.
    pub(crate) fn with_written_tables(&mut self, table: Arc<Table>, only: bool) -> Arc<Table> {
        if only && !self.binding.schema.is_partitioned(table.id) {
            table
        } else {
            self.with_partitions(table)
        }
    }
}
