//! Routes rows to the table that stores them: the one that the statement names, or one of its
//! partitions.

use std::borrow::Cow;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_expression::query::{Query, RelationId};
use pyql_plan::constraints::Rules;
use pyql_plan::partition::tree::Leaf;
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::Mode;
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use super::executor::WriteExecutor;
use crate::partitions::expanded;

pub(super) struct TargetTable {
    pub(super) rules: Arc<Rules>,
    /// The partition that stores the row; `None` if the statement names the storing table itself.
    leaf: Option<Arc<Leaf>>,
}

impl TargetTable {
    /// Converts a row from the layout of the named table to that of the partition.
    pub(super) fn narrow(&self, row: Row) -> Row {
        self.leaf
            .as_ref()
            .map(|leaf| leaf.narrow(&row))
            .unwrap_or(row)
    }

    /// Converts a row from the layout of the partition to that of the named table.
    pub(super) fn widen<'r>(&self, row: Cow<'r, Row>) -> Cow<'r, Row> {
        self.leaf
            .as_ref()
            .map(|leaf| Cow::Owned(leaf.widen(&row)))
            .unwrap_or(row)
    }

    /// Converts column positions in the named table to those in the partition.
    pub(super) fn positions(&self, named: Vec<usize>) -> Vec<usize> {
        match &self.leaf {
            Some(leaf) => named
                .iter()
                .filter_map(|position| leaf.position_of(*position))
                .collect(),
            None => named,
        }
    }

    pub(super) fn has_same_order(&self) -> bool {
        self.leaf.as_ref().is_none_or(|leaf| leaf.has_same_order())
    }
}

impl WriteExecutor<'_> {
    /// Returns the constraints of the table that a statement names. The table must be locked.
    pub(super) fn named_rules(&self, table: &Arc<Table>) -> Result<Arc<Rules>, StatementError> {
        if table.includes_partitions() && self.transaction.draft().changes().is_empty() {
            // The statement may have waited for one that has added the partition for its rows.
            let now = &self.transaction.cluster.definition()?.schema;
            if now.version != self.schema.version && !now.has_same_table(&self.schema, table.id) {
                return Err(StatementError::Replan);
            }
        }
        Ok(self.rules(self.schema.without_partitions(table))?)
    }

    /// Finds and locks the table for a new row, and returns the row as it is stored there.
    pub(super) async fn route(
        &mut self,
        named: &Arc<Rules>,
        row: Row,
    ) -> Result<(TargetTable, Row), StatementError> {
        let Some(leaf) = named.route(&row, &self.context)? else {
            let rules = named.clone();
            return Ok((TargetTable { rules, leaf: None }, row));
        };
        Box::pin(self.lock_table(leaf.table.id, Mode::Intent)).await?;
        Box::pin(self.load_for_lookups(&[leaf.table.id])).await?;
        Ok((self.target_in(leaf)?, leaf.admit(&row, &self.context)?))
    }

    /// The partition from which a row of a partitioned table was read.
    pub(super) fn source_of(&self, named: &Rules, row: &[Value]) -> Result<TargetTable> {
        let partitions = named.partitions.as_ref();
        let partitions = partitions.ok_or_else(|| Error::internal("a table without partitions"))?;
        self.target_in(partitions.source_of(row)?)
    }

    fn target_in(&self, leaf: &Arc<Leaf>) -> Result<TargetTable> {
        Ok(TargetTable {
            rules: self.rules(&leaf.table)?,
            leaf: Some(leaf.clone()),
        })
    }

    /// Fires the triggers BEFORE a new row and computes its generated columns. Returns `false` if
    /// it is to be skipped.
    pub(super) async fn before_insert(
        &mut self,
        target: &TargetTable,
        row: &mut Row,
    ) -> Result<bool> {
        let rules = &target.rules;
        if !self.before_row(rules, None, Some(row), &[]).await? {
            return Ok(false);
        }
        if target.leaf.is_some()
            && !rules.triggers.is_empty()
            && !rules.partition_constraint.encloses(row, &self.context)?
        {
            let message = "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        self.generate(rules, None, row).await?;
        Ok(true)
    }

    /// Locks and returns the partitions of a relation that a query will read.
    pub(super) async fn lock_partitions(
        &mut self,
        query: &Query,
        relation: RelationId,
        mode: Mode,
    ) -> Result<Vec<TableId>> {
        let read = expanded(
            &self.transaction.cluster,
            query,
            &self.parameters,
            &self.context,
        )?;
        let own = read
            .partitions
            .iter()
            .filter(|partition| partition.0 == relation);
        let own = own
            .map(|entry| entry.1)
            .filter(|id| !self.schema.is_partitioned(*id));
        let own: Vec<_> = own.collect();
        for table in &own {
            self.lock_table(*table, mode).await?;
        }
        Ok(own)
    }
}
