//! What a [source](pyql_catalog::source) needs of an evaluation: its rows are written without
//! triggers, defaults or constraints, and it must be able to follow each schema change.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_endpoint::QueryRows;
use pyql_engine::source::message::{SourceError, SourceRequest};
use pyql_expression::query::Query;
use pyql_plan::constraints::Rules;
use pyql_plan::constraints::lookup::{lookup, lookup_any};
use pyql_plan::statement::SchemaStatement;
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;
use pyql_types::lock::LockKey;
use pyql_types::{Array, Row, Type, Value};

use super::executor::{Interrupted, WriteExecutor};
use super::queries::all_rows;
use crate::read;

impl WriteExecutor<'_> {
    /// Fails if an external replica could not make a user's schema change, or must not make it.
    pub(super) async fn check_external_replicas(
        &mut self,
        statement: &SchemaStatement,
    ) -> Result<()> {
        if self.transaction.user().is_none() || statement.is_temporary() {
            return Ok(());
        }
        let followed = self.check_source_follows(statement).await;
        // The source refuses a taken name too, but the check below has the better error for it.
        if followed
            .as_ref()
            .is_err_and(|it| it.state() != SqlState::FEATURE_NOT_SUPPORTED)
        {
            return followed;
        }
        let transaction = &*self.transaction;
        let stored = transaction.stored_schema(&self.schema);
        let names = transaction.cluster.replicas.names().check_names(
            stored,
            transaction.draft().changes(),
            &statement.changes,
        );
        names.await.and(followed)
    }

    /// Fails with 0A000 if the source could not make a user's schema change in its own tables, with
    /// 57P03 if it cannot be asked, and with 42501 if the user does not administer the data cluster.
    async fn check_source_follows(&mut self, statement: &SchemaStatement) -> Result<()> {
        let transaction = &*self.transaction;
        let Some(source) = transaction.cluster.replicas.source() else {
            return Ok(());
        };
        // The source runs what a definition calls with the privileges of its agent's user.
        let (catalog, entry) = (
            transaction.cluster.log.node.catalog(),
            transaction.cluster.entry()?,
        );
        let user = transaction.user().and_then(|it| catalog.users.get(&it));
        // A refresh defines nothing.
        let defines = !statement.changes.is_empty() && statement.emptied.is_none();
        if defines && !user.is_some_and(|it| entry.is_administered_by(it)) {
            self.schema.check_open()?;
            let message =
                "only the owner of the database can change its schema while it has a source";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        // If it could not replay the change, only its rows could be repaired.
        if transaction
            .cluster
            .replicas
            .handles_in_sync()
            .iter()
            .all(|it| it.id != source.id)
        {
            self.schema.check_open()?;
            let error =
                Error::unavailable("the schema cannot be changed while the source is not in sync");
            return Err(error.hint("pyql.source says why it is not."));
        }
        let request = SourceRequest::Accept {
            schema: transaction.stored_schema(&self.schema).clone(),
            changes: [transaction.draft().changes(), &statement.changes].concat(),
            has_written: transaction.has_written_rows(),
        };
        let asked = self.wait_limits.wait(&transaction.cluster, async {
            Ok(source.endpoint.ask_source(request).await)
        });
        match asked.await? {
            Ok(_) => Ok(()),
            Err(SourceError::Refused(reason)) => {
                let hint = "Make the change in the source after CALL pyql.cutback(), or remove the source.";
                Err(
                    Error::unsupported(format!("{reason} in a data cluster with this source"))
                        .hint(hint),
                )
            }
            Err(other) => {
                let error = Error::unavailable(
                    "the source cannot be asked whether it can follow the schema change",
                );
                Err(error.detail(other.reason()))
            }
        }
    }

    /// Locks a whole table, which the other methods of this file need, and returns its constraints.
    pub async fn take_table(&mut self, table: &Arc<Table>) -> Result<Arc<Rules>> {
        self.lock_whole_table(table.id).await?;
        self.rules(table)
    }

    /// Inserts a row if there is no `old`, deletes one if there is no `new`, and otherwise replaces it.
    pub async fn write_unchecked(
        &mut self,
        rules: &Arc<Rules>,
        old: Option<&Row>,
        new: Option<Row>,
    ) -> Result<(), StatementError> {
        self.transaction.write_row(rules, old, new)?;
        self.transaction.note_schema(&self.schema);
        self.spill_if_large()
            .await
            .map_err(Interrupted::into_refused)
    }

    /// Inserts rows into a table that has only had such rows.
    pub async fn load_unchecked(
        &mut self,
        rules: &Arc<Rules>,
        rows: Vec<Row>,
    ) -> Result<(), StatementError> {
        self.transaction.note_schema(&self.schema);
        for row in rows {
            if let Some(taken) = self.transaction.add_row(rules, row)? {
                return Err(rules.duplicate(&taken, &self.context).into());
            }
            self.spill_if_large()
                .await
                .map_err(Interrupted::into_refused)?;
        }
        Ok(())
    }

    /// Computes the generated columns of a row.
    pub fn fill_generated(&self, rules: &Rules, row: &mut Row) -> Result<()> {
        rules.generated.fill(row, &self.context)
    }

    /// Returns `Some` if the transaction has written or deleted the row with a primary key.
    pub fn written_row(&self, rules: &Rules, key: &[Value]) -> Result<Option<Option<Row>>> {
        let (table, write_set): (TableId, _) = (rules.table.id, self.transaction.write_set());
        if !write_set.has_written(table, key)? {
            return Ok(None);
        }
        write_set
            .row_with(
                table,
                LockKey::of(table, rules.uniques[0].id, key),
                Some(key),
            )
            .map(Some)
    }

    /// Returns the rows with these primary keys that the transaction has not written.
    pub async fn rows_with_keys(
        &mut self,
        rules: &Rules,
        keys: Vec<Row>,
    ) -> Result<Vec<Row>, StatementError> {
        let table = &rules.table;
        if let [position] = rules.key[..]
            && let ty = table.columns[position].ty.without_modifier()
            && !matches!(ty, Type::Array(_))
        {
            let keys = Value::Array(Arc::new(Array::one_dimensional(
                ty,
                keys.into_iter().flatten().collect(),
            )));
            let found = self
                .committed(table, &lookup_any(table, position)?, &[keys])
                .await;
            return Ok(found.map_err(Interrupted::into_refused)?.1);
        }
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            let found = self.committed(table, &rules.uniques[0].lookup, &key).await;
            rows.extend(found.map_err(Interrupted::into_refused)?.1);
        }
        Ok(rows)
    }

    /// Returns the rows that have these values at these positions.
    pub async fn rows_equal(
        &mut self,
        table: &Arc<Table>,
        positions: &[usize],
        values: &[Value],
    ) -> Result<Vec<Row>, StatementError> {
        let stored = self
            .committed(table, &lookup(table, positions)?, values)
            .await;
        let (_, mut rows) = stored.map_err(Interrupted::into_refused)?;
        rows.extend(
            self.transaction
                .write_set()
                .rows_equal(table.id, positions, values)?,
        );
        Ok(rows)
    }

    /// Reads all rows of a table, as the transaction sees them.
    pub async fn scan(&mut self, table: &Arc<Table>) -> Result<QueryRows, StatementError> {
        self.start_query(all_rows(table), vec![table.id]).await
    }

    /// Starts a query that reads these tables.
    pub async fn start_query(
        &mut self,
        query: Arc<Query>,
        tables: Vec<TableId>,
    ) -> Result<QueryRows, StatementError> {
        self.tables = tables;
        let request = self.read_request(query).await?;
        read::read(&self.transaction.cluster, &request).await
    }

    /// Opens the snapshot of a REPEATABLE READ transaction.
    pub async fn open_snapshot(&mut self) -> Result<(), StatementError> {
        crate::snapshots::snapshot_of(self.transaction, &self.schema)
            .await
            .map(drop)
    }
}
