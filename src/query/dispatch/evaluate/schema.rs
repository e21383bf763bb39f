//! Schema changes: they are checked on a replica, kept in the transaction and
//! logged in an entry of their own.
//!
//! Only one transaction changes the schema at a time. It locks the schema and
//! the tables that it changes, and so waits for open transactions that write to
//! them. The transaction immediately sees the changed schema, and the converted
//! rows of tables whose row format changes; see `step`.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::SequenceValue;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{PrimaryKey, Schema, Table};
use pyql_executor::layout::check_storable;
use pyql_expression::query::Query;
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_plan::statement::{SchemaCheck, SchemaStatement};
use pyql_replication::transaction::ReadState;
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::Value;
use pyql_types::id::{Index, ObjectId, TableId};

use super::executor::{Interrupted, WriteExecutor};
use super::found::RowBatches;
use super::online::PassedChecks;
use super::queries::{CHILD, count_of_rows};
use crate::read;

impl WriteExecutor<'_> {
    /// Applies a schema statement in the transaction.
    pub async fn change_schema(
        &mut self,
        statement: &SchemaStatement,
    ) -> Result<u64, StatementError> {
        let is_online = self.is_online(statement);

        // Temporary objects belong to one session, so their changes need no locks.
        if !statement.is_temporary() {
            self.lock_schema().await?;
        }

        let statement = &*Box::pin(self.with_stable_defaults(statement)).await?;

        // What a source or a mirror cannot follow is refused before any table is locked.
        Box::pin(self.keep_sources_closed(statement)).await?;
        Box::pin(self.check_external_replicas(statement)).await?;

        // An online statement does its slow work first, so that writers wait only for the rest.
        let tables = tables_to_lock(statement, &self.schema);
        let mut passed = PassedChecks::default();
        if is_online {
            passed = Box::pin(self.prepare_online(statement, &tables)).await?;
        }
        if !statement.is_temporary() {
            for table in tables {
                self.lock_table(table, Mode::Update).await?;
            }
        }

        // The locks keep the rows as they are, so what these checks find still holds at COMMIT.
        self.refuse_dropping_pending(&statement.changes)?;
        for check in passed.others(&statement.checks) {
            self.check_rows(check).await?;
        }
        for change in &statement.changes {
            self.count_hidden_keys(change).await?;
        }
        let changed = statement.changes.iter().filter_map(SchemaChange::table);
        check_storable(&self.schema.apply(&statement.changes)?, changed)?;
        if !is_online {
            Box::pin(self.count_growth(&statement.changes)).await?;
        }

        self.restart(&statement.restarts);
        if !statement.is_temporary() {
            Box::pin(self.transaction.begin_changes(&statement.changes)).await?;
        }
        let before = self.schema.clone();
        for change in &statement.changes {
            if !is_online {
                Box::pin(self.build_ahead(change)).await?;
            }
            self.take_change(change, &statement.column_fills).await?;
        }
        if let Some((table, action)) = statement.on_commit
            && let Some(temporary) = &self.transaction.write_set().temporary
        {
            temporary.set_on_commit(table, action);
        }

        // These checks need the new definitions. A new foreign key also needs its parents to stay
        // as they are.
        for check in passed.others(&statement.later_checks) {
            if let SchemaCheck::ForeignKey { table, parent, .. } = check {
                self.lock_table(*table, Mode::Update).await?;
                for parent in self.schema.partition_tree(*parent) {
                    self.lock_table(parent, Mode::Update).await?;
                }
            }
            self.check_rows(check).await?;
        }
        Box::pin(self.check_entries(&before, &statement.changes, &passed)).await?;

        // REFRESH MATERIALIZED VIEW and CREATE TABLE AS write their rows when the table has its
        // final form.
        if let Some(table) = statement.emptied {
            self.truncate(&[table]).await?;
        }
        let filled = created(&statement.changes).next().map(|table| table.id);
        match (&statement.fill, statement.emptied.or(filled)) {
            (Some(query), Some(table)) => self.fill(table, query).await,
            _ => Ok(0),
        }
    }

    /// Sets the next values of sequences.
    fn restart(&self, restarts: &[(ObjectId, i64)]) {
        for (sequence, next) in restarts {
            let sequence_value = SequenceValue {
                last_value: *next,
                is_called: false,
            };
            self.transaction.sequences().own(*sequence, sequence_value);
        }
    }

    /// Waits for other transactions that change the schema.
    async fn lock_schema(&mut self) -> Result<(), StatementError> {
        let wait_limits = self.wait_limits.clone();
        let lock = self.transaction.lock(
            LockKey::schema(),
            Mode::Update,
            ReadState::Fresh,
            Contended::Wait,
            &wait_limits,
        );
        lock.await?;
        let current = self.transaction.cluster.definition()?.schema.clone();
        if self.transaction.draft().changes().is_empty() && current.version != self.schema.version {
            return Err(StatementError::Replan);
        }
        Ok(())
    }

    /// When a table gets a hidden key, its existing rows are numbered from 1.
    /// This sets the sequence to continue after them.
    async fn count_hidden_keys(&mut self, change: &SchemaChange) -> Result<(), StatementError> {
        let SchemaChange::DropPrimaryKey {
            table, sequence, ..
        } = change
        else {
            return Ok(());
        };
        // If this transaction created the table, the sequence was set when the
        // table was filled.
        if self.schema.table(*table).is_none() {
            return Ok(());
        }
        let table = self.table(*table).await?;
        let from = vec![from_table(&table, CHILD)];
        let mut select = plain(vec![count_of_rows()?], from, None);
        select.grouped = true;
        let rows = self.rows_now(of_select(select)).await?;
        if let Some([Value::Int(count @ 1..)]) = rows.first().map(Vec::as_slice) {
            let sequence_value = SequenceValue {
                last_value: *count,
                is_called: true,
            };
            self.transaction
                .sequences()
                .own(sequence.id, sequence_value);
        }
        Ok(())
    }

    /// Inserts the rows of a query into an empty table, with hidden keys. Returns their number.
    async fn fill(&mut self, id: TableId, query: &Query) -> Result<u64, StatementError> {
        let Some(table) = self.schema.table(id).cloned() else {
            return Ok(0);
        };
        let rules = self.rules(&table)?;
        let query = Arc::new(query.clone());

        // Locks and calls of routines need the whole result. Any other result is streamed, since it
        // may be large.
        let mut found = if self.locking || self.calls_in(&query) {
            RowBatches::at_once(Index(0), self.rows_locked(query).await?)
        } else {
            let request = self.read_request(query).await?;
            RowBatches::in_batches(read::read(&self.transaction.cluster, &request).await?)
        };

        let mut count = 0;
        while let rows = found.next().await?
            && !rows.is_empty()
        {
            for mut row in rows {
                count += 1;
                // The hidden key is the only column that is not in the query's result.
                row.resize(table.columns.len(), Value::Int(count));
                self.add_row(&rules, row)
                    .await
                    .map_err(Interrupted::into_refused)?;
                self.spill_if_large()
                    .await
                    .map_err(Interrupted::into_refused)?;
            }
        }

        // Later inserts must continue after the hidden keys that were given out here.
        if let PrimaryKey::Hidden { sequence, .. } = &table.key {
            let sequence_value = SequenceValue {
                last_value: count.max(1),
                is_called: count > 0,
            };
            self.transaction.sequences().own(*sequence, sequence_value);
        }
        Ok(count.unsigned_abs())
    }
}

fn created(changes: &[SchemaChange]) -> impl Iterator<Item = &Table> {
    changes.iter().filter_map(|change| match change {
        SchemaChange::CreateTable(table) => Some(table),
        _ => None,
    })
}

/// The tables whose writers must wait from a statement to the end of its transaction.
fn tables_to_lock(statement: &SchemaStatement, schema: &Schema) -> Vec<TableId> {
    let mut tables = repartitioned(&statement.changes, schema);
    tables.extend(tables_changed(&statement.changes, schema));
    tables.extend(statement.checks.iter().filter_map(referencing_table));
    tables.extend(statement.emptied);
    tables
}

/// Returns the tables whose rows change because partitions are attached, detached or dropped.
fn repartitioned(changes: &[SchemaChange], schema: &Schema) -> Vec<TableId> {
    let mut affected = Vec::new();
    let mut parents = BTreeSet::new();
    for change in changes {
        let (table, new) = match change {
            SchemaChange::DropTable(table) => (*table, Vec::new()),
            SchemaChange::PutPartitioning {
                table,
                partitioning,
            } => (*table, partitioning.above()),
            _ => continue,
        };
        let old = schema.tables_above(table);
        for parent in old.iter().chain(&new) {
            if old.contains(parent) != new.contains(parent) && parents.insert(*parent) {
                affected.extend(schema.affected_by_partition(table, *parent));
            }
        }
    }
    affected
}

/// The table whose rows a check of a foreign key reads.
fn referencing_table(check: &SchemaCheck) -> Option<TableId> {
    match check {
        SchemaCheck::ForeignKey { table, .. } => Some(*table),
        _ => None,
    }
}

/// Returns the existing tables that schema changes affect.
fn tables_changed(changes: &[SchemaChange], schema: &Schema) -> BTreeSet<TableId> {
    let new: BTreeSet<TableId> = created(changes).map(|table| table.id).collect();
    let referenced = |change: &SchemaChange| match change {
        SchemaChange::AddForeignKey { key, .. } => vec![key.parent],
        SchemaChange::CreateTable(table) => {
            table.foreign_keys.iter().map(|key| key.parent).collect()
        }
        _ => Vec::new(),
    };
    let own = changes.iter().filter_map(SchemaChange::table);
    let others = changes.iter().flat_map(referenced);
    let others = others.flat_map(|id| schema.partition_tree(id));
    own.chain(others)
        .filter(|table| !new.contains(table))
        .collect()
}
