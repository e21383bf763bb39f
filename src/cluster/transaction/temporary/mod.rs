//! The temporary objects of a session. Only the leader has them, and nothing is logged.
//!
//! No other session sees them, so statements change them in place and lock nothing. Their
//! state is cloned in constant time: transactions and savepoints keep a clone to which they
//! return, and queries one that they read.

mod snapshot;
mod store;
mod table;
mod tree;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_base::limits::Limits;
use pyql_base::msgpack::encoded_len;
use pyql_catalog::SequenceValue;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::temporary::OnCommit;
use pyql_expression::context::Context;
use pyql_plan::Planner;
use pyql_plan::constraints::Rules;
use pyql_types::id::{ObjectId, SchemaVersion, TableId};
use pyql_types::overlay::TemporaryRows;
use pyql_types::value::{Row, Value};

use crate::ClusterServices;
use crate::conversion::TableConversion;
use crate::sequence::SequenceAllocator;
use snapshot::{Snapshot, SnapshotTables, missing};
use store::{CountedMemory, Store};

pub use table::TemporaryTable;

/// The approximate memory that the definition of a relation or column takes without its texts.
const DEFINITION_BYTES: usize = 512;

/// The contents of one session's `pg_temp` schema.
pub struct Temporary {
    objects: Mutex<TemporaryObjects>,
    /// Whether an object was ever created. Until then, statements need not lock `objects`.
    was_used: AtomicBool,
    /// The temporary definitions and the result of the last [`Temporary::over`].
    combined: Mutex<Option<(Arc<Schema>, Arc<Schema>)>>,
    /// Compiled constraints, and the planning version for which they are valid.
    rules: Mutex<(SchemaVersion, BTreeMap<TableId, Arc<Rules>>)>,
    /// The positions of the sequences, which are not rolled back.
    pub allocator: Arc<SequenceAllocator>,
    /// Plans the DROP TABLE of a table with ON COMMIT DROP.
    pub planner: Planner,
    store: Arc<Store>,
}

/// A snapshot of a session's temporary objects.
#[derive(Clone, Default)]
pub struct TemporaryObjects {
    /// The definitions of the temporary objects; `None` until the first is created.
    schema: Option<Arc<Schema>>,
    /// About the encoded size of `schema`, which includes every kind of text in it.
    encoded_bytes: usize,
    memory: Option<Arc<CountedMemory>>,
    tables: SnapshotTables,
}

impl Temporary {
    /// Begins without objects. Memory and disk space count towards `limits`.
    pub fn new(
        cluster: Arc<dyn ClusterServices>,
        limits: &Arc<Limits>,
        planner: Planner,
    ) -> Temporary {
        Temporary {
            objects: Mutex::default(),
            was_used: AtomicBool::new(false),
            combined: Mutex::default(),
            rules: Mutex::default(),
            allocator: Arc::default(),
            planner,
            store: Arc::new(Store::new(cluster, limits)),
        }
    }

    /// Whether the session has its temporary namespace.
    pub fn is_used(&self) -> bool {
        self.own_schema().is_some()
    }

    fn own_schema(&self) -> Option<Arc<Schema>> {
        let was_used = self.was_used.load(Ordering::Acquire);
        was_used.then(|| self.objects.lock().schema.clone())?
    }

    /// Returns a stored schema with the temporary objects added.
    pub fn over(&self, stored: Arc<Schema>) -> Arc<Schema> {
        let Some(own) = self.own_schema() else {
            return stored;
        };
        let mut combined = self.combined.lock();
        if let Some((earlier, both)) = &*combined
            && Arc::ptr_eq(earlier, &own)
            && both.version == stored.version
        {
            return both.clone();
        }
        let both = Arc::new(
            stored
                .stored()
                .with_temporary(&own, self.store.cluster.draft_version()),
        );
        *combined = Some((own, both.clone()));
        both
    }

    /// Returns the compiled constraints of a temporary table, cached until the schema changes.
    pub fn rules(
        &self,
        schema: &Arc<Schema>,
        table: &Arc<Table>,
        context: &Arc<Context>,
    ) -> Result<Arc<Rules>> {
        let mut cached = self.rules.lock();
        if cached.0 != schema.planning_version() {
            *cached = (schema.planning_version(), BTreeMap::new());
        }
        if let Some(rules) = cached.1.get(&table.id) {
            return Ok(rules.clone());
        }
        let rules = Arc::new(Rules::compile(
            schema,
            table,
            context,
            None,
            &Arc::default(),
        )?);
        cached.1.insert(table.id, rules.clone());
        Ok(rules)
    }

    /// Changes a temporary object and its rows. Returns the schema that the session then
    /// sees. After an error, the transaction must be rolled back.
    pub fn change(
        &self,
        change: &SchemaChange,
        before: &Arc<Schema>,
        context: &Arc<Context>,
    ) -> Result<Arc<Schema>> {
        self.define(change)?;
        let after = self.over(before.stored().clone());
        let Some(id) = change.table() else {
            return Ok(after);
        };
        let Some(definition) = after.table(id) else {
            Arc::make_mut(&mut self.objects.lock().tables).remove(&id);
            return Ok(after);
        };
        let rules = self.rules(&after, definition, context)?;
        let conversion = match change {
            SchemaChange::RenameTable { .. } | SchemaChange::RenameColumn { .. } => None,
            _ => TableConversion::of(change, before, &after)?,
        };
        let table = match self.table(id) {
            Ok(old) => self
                .store
                .limits
                .run(|| old.altered(&rules, conversion.as_ref(), context))?,
            Err(_) => TemporaryTable::new(&rules, &self.store),
        };
        Arc::make_mut(&mut self.objects.lock().tables).insert(id, Arc::new(table));
        Ok(after)
    }

    fn define(&self, change: &SchemaChange) -> Result<()> {
        let mut objects = self.objects.lock();
        let schema = objects
            .schema
            .clone()
            .unwrap_or_default()
            .apply(std::slice::from_ref(change))?;
        let columns: usize = schema
            .tables
            .values()
            .map(|table| table.columns.len())
            .sum();
        let others = schema.types.len() + schema.routines.len() + schema.all_triggers().count();
        let fixed = (schema.relations().count() + others + columns) * DEFINITION_BYTES;
        objects.encoded_bytes += change_bytes(change)?;
        // Measuring takes time in proportion to the schema, so the sum of the changes stands in for
        // it while texts are the smaller part.
        if objects.encoded_bytes > fixed {
            let measured = encoded_len(&schema);
            objects.encoded_bytes = measured.map_err(|error| Error::internal(error.to_string()))?;
        }
        let bytes = objects.encoded_bytes.max(fixed);
        let earlier = objects
            .memory
            .replace(Arc::new(CountedMemory::new(&self.store, bytes)));
        objects.schema = Some(Arc::new(schema));
        self.was_used.store(true, Ordering::Release);
        // Objects can be dropped even if there is no room.
        if earlier.is_none_or(|earlier| earlier.bytes() < bytes) {
            self.store.make_room(|| objects.spill())
        } else {
            Ok(())
        }
    }

    /// Returns a snapshot of a table. Fails with `undefined_table` (42P01) if there is none.
    pub fn table(&self, id: TableId) -> Result<Arc<TemporaryTable>> {
        self.objects
            .lock()
            .tables
            .get(&id)
            .cloned()
            .ok_or_else(|| missing(id))
    }

    /// Writes a row, or deletes it if `row` is `None`.
    pub fn put(&self, id: TableId, key: &[Value], row: Option<Row>) -> Result<()> {
        let mut objects = self.objects.lock();
        objects
            .table_mut(id)
            .ok_or_else(|| missing(id))?
            .put(key, row)?;
        self.store.make_room(|| objects.spill())
    }

    /// Removes all rows of a table, if it exists.
    pub fn truncate(&self, id: TableId) {
        if let Some(table) = self.objects.lock().table_mut(id) {
            table.truncate();
        }
    }

    /// Records the ON COMMIT clause of CREATE TEMPORARY TABLE.
    pub fn set_on_commit(&self, id: TableId, action: OnCommit) {
        if let Some(table) = self.objects.lock().table_mut(id) {
            table.on_commit = action;
        }
    }

    /// Returns the tables that have this ON COMMIT clause.
    pub fn tables_with(&self, action: OnCommit) -> Vec<TableId> {
        let objects = self.objects.lock();
        let tables = objects
            .tables
            .iter()
            .filter(|(_, table)| table.on_commit == action);
        tables.map(|(id, _)| *id).collect()
    }

    /// Returns the rows for a query, or `None` if there are no tables.
    pub fn snapshot(&self) -> Option<Arc<dyn TemporaryRows>> {
        let tables = &self.objects.lock().tables;
        (!tables.is_empty()).then(|| Arc::new(Snapshot::of(tables.clone())) as _)
    }

    /// Returns a state for [`Temporary::return_to`].
    pub fn objects(&self) -> TemporaryObjects {
        self.objects.lock().clone()
    }

    /// Rolls definitions and rows back to an earlier state.
    pub fn return_to(&self, objects: TemporaryObjects) {
        let was_used = std::mem::replace(&mut *self.objects.lock(), objects)
            .schema
            .is_some();
        if was_used {
            self.store.count();
        }
    }
}

/// The encoded size of a schema change, which approximates the memory that it adds to a schema.
pub fn change_bytes(change: &SchemaChange) -> Result<usize> {
    encoded_len(change).map_err(|error| Error::internal(error.to_string()))
}

impl TemporaryObjects {
    fn table_mut(&mut self, id: TableId) -> Option<&mut TemporaryTable> {
        Arc::make_mut(&mut self.tables)
            .get_mut(&id)
            .map(Arc::make_mut)
    }

    fn spill(&mut self) -> Result<()> {
        let mut tables = Arc::make_mut(&mut self.tables).values_mut();
        tables.try_for_each(|table| Arc::make_mut(table).spill())
    }
}

/// A transaction's changes of temporary objects. Dropping this rolls them back.
pub struct Uncommitted {
    temporary: Arc<Temporary>,
    before: Option<TemporaryObjects>,
}

impl Uncommitted {
    /// Remembers the current state, to which a rollback returns.
    pub fn begin(temporary: &Arc<Temporary>) -> Uncommitted {
        Uncommitted {
            temporary: temporary.clone(),
            before: Some(temporary.objects()),
        }
    }

    /// Keeps the changes. `sequence_values` are those of created and restarted sequences.
    pub fn commit(mut self, sequence_values: &[(ObjectId, SequenceValue)]) {
        let was_used = self
            .before
            .take()
            .is_some_and(|before| before.schema.is_some());
        let schema = self.temporary.objects.lock().schema.clone();
        if was_used || schema.is_some() {
            self.temporary.store.count();
        }
        if let Some(schema) = schema
            && !sequence_values.is_empty()
        {
            self.temporary.allocator.adopt(sequence_values);
            self.temporary.allocator.retain(&schema);
        }
    }
}

impl Drop for Uncommitted {
    fn drop(&mut self) {
        if let Some(before) = self.before.take() {
            self.temporary.return_to(before);
        }
    }
}
