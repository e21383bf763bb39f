//! Reads tables whose columns the transaction has changed, which replicas still have as they were.
//!
//! If columns were only added, dropped, renamed or widened, a query reads the old table through a
//! subquery. Otherwise, and for a query of a table that is also written, all rows are loaded into
//! the transaction and converted.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_executor::dialect::tables;
use pyql_expression::expression::{AddedBy, Expression};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::query_builder::{from_table, of_select, plain, whole_row};
use pyql_expression::visit;
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;

use super::executor::WriteExecutor;
use crate::read::ClusterReadRequest;

impl WriteExecutor<'_> {
    /// Prepares for queries of these tables.
    pub(crate) async fn load_for_queries(
        &mut self,
        tables: &[TableId],
    ) -> Result<(), StatementError> {
        self.load_if(tables, |this, id| {
            this.transaction.write_set().holds(id) || !this.is_readable(id)
        })
        .await
    }

    /// Prepares for writes and for lookups by key, which search the written rows on their own.
    pub(crate) async fn load_for_lookups(
        &mut self,
        tables: &[TableId],
    ) -> Result<(), StatementError> {
        self.load_if(tables, |this, id| !this.is_readable(id)).await
    }

    /// Loads those of these tables whose columns have changed.
    pub(super) async fn load_converted_tables(
        &mut self,
        tables: &[TableId],
    ) -> Result<(), StatementError> {
        self.load_if(tables, |_, _| true).await
    }

    async fn load_if(
        &mut self,
        tables: &[TableId],
        must_load: fn(&Self, TableId) -> bool,
    ) -> Result<(), StatementError> {
        for id in tables.iter().copied() {
            if self.is_converted(id)
                && !self.transaction.write_set().is_truncated(id)
                && must_load(self, id)
            {
                Box::pin(self.load(id)).await?;
            }
        }
        Ok(())
    }

    /// Loads a table. Its written rows are left out, so undoing them must also undo this.
    pub(super) async fn load(&mut self, id: TableId) -> Result<(), StatementError> {
        if self.transaction.write_set().holds(id) {
            self.transaction.begin_step().await?;
        }
        self.take_in(id).await
    }

    /// Loads the tables of a query that its statement has written since it began.
    pub(super) async fn load_tables_of(&mut self, query: &Query) -> Result<(), StatementError> {
        if self.transaction.draft().conversions().is_empty() {
            return Ok(());
        }
        self.load_for_queries(&tables(query)).await
    }

    /// Makes a request read the old definitions of the changed tables that its overlay lacks.
    pub(crate) fn with_old_tables(&self, mut request: ClusterReadRequest) -> ClusterReadRequest {
        let is_old = |id: TableId| {
            let overlay = request.overlay.as_ref();
            self.is_converted(id) && overlay.is_none_or(|overlay| overlay.table(id).is_none())
        };
        if self.transaction.draft().conversions().is_empty()
            || !tables(&request.query).into_iter().any(is_old)
        {
            return request;
        }
        let mut query = Query::clone(&request.query);
        let mut added = 0;
        each_item_within(&mut query, &mut |item| {
            added += 1;
            if let From::Table {
                relation,
                table,
                alias,
            } = item
                && is_old(table.id)
                && let Some(rows) =
                    self.old_rows(table, RelationId::added(AddedBy::OldTables, added))
            {
                *item = From::Subquery {
                    relation: *relation,
                    query: Box::new(rows),
                    alias: std::mem::take(alias),
                    lateral: false,
                };
            }
        });
        request.query = Arc::new(query);
        request
    }

    fn is_converted(&self, id: TableId) -> bool {
        self.transaction
            .draft()
            .conversions()
            .iter()
            .any(|conversion| conversion.table == id)
    }

    fn is_readable(&self, id: TableId) -> bool {
        let table = self.schema.table(id);
        table.is_some_and(|table| self.old_rows(table, RelationId(0)).is_some())
    }

    /// The query for the rows of a changed table over its old definition, if there is one.
    fn old_rows(&self, table: &Table, relation: RelationId) -> Option<Query> {
        // Partitions enter a query only after this.
        if self.schema.partitioning.contains_key(&table.id) {
            return None;
        }
        let old = self
            .transaction
            .stored_schema(&self.schema)
            .table(table.id)?;
        let conversions = self.transaction.conversions_of(table.id);
        let mut steps = conversions.iter();
        let columns = steps.try_fold(whole_row(old, relation), |columns, conversion| {
            conversion.columns(&columns)
        })?;
        let last = &conversions.last()?.to;
        let wanted = table
            .columns
            .iter()
            .map(|column| Some(columns[last.position(column.id)?].clone()));
        let projection: Vec<Expression> = wanted.collect::<Option<_>>()?;
        Some(of_select(plain(
            projection,
            vec![from_table(old, relation)],
            None,
        )))
    }
}

/// Calls `visit` with each item in the FROM of a query, at any depth.
fn each_item_within(query: &mut Query, visit: &mut dyn FnMut(&mut From)) {
    visit::subqueries_mut(query, &mut |subquery| each_item_within(subquery, visit));
    if let Body::Select(select) = &mut query.body {
        for item in &mut select.from {
            visit::each_item_mut(item, visit);
        }
    }
}
