//! Checks that a PostgreSQL replica can index the existing rows after a schema change.

use std::collections::BTreeMap;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{IndexKey, Schema};
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;

use super::executor::WriteExecutor;
use super::online::PassedChecks;

impl WriteExecutor<'_> {
    /// Fails with 54000 if an existing row needs too large an index entry after these changes of
    /// the schema `before`.
    pub(super) async fn check_entries(
        &mut self,
        before: &Schema,
        changes: &[SchemaChange],
        passed: &PassedChecks,
    ) -> Result<(), StatementError> {
        let mut limited = BTreeMap::new();
        let unchecked = changes
            .iter()
            .filter(|change| !passed.has_index_of(change) && !widens_text(change, before));
        for (id, keys) in unchecked.filter_map(reindexed_keys) {
            if !id.is_temporary()
                && let Some(table) = self.schema.table(id).cloned()
            {
                let rules = self.rules(&table)?;
                if keys.iter().any(|key| rules.limits_entries(key)) {
                    limited.insert(id, rules);
                }
            }
        }
        for (id, rules) in limited {
            let table = self.table(id).await?;
            let mut found = self.scan_now(&table).await?;
            while let rows = found.next().await?
                && !rows.is_empty()
            {
                rows.iter()
                    .try_for_each(|row| rules.check_entries(row, &self.context))?;
            }
        }
        Ok(())
    }
}

/// Whether a change only allows longer texts, which leaves each index entry as it is.
fn widens_text(change: &SchemaChange, before: &Schema) -> bool {
    matches!(change, SchemaChange::SetType { ty, .. } if ty.is_string())
        && change.only_widens(before)
}

/// Returns the table and the index keys for which a schema change may create new index entries.
fn reindexed_keys(change: &SchemaChange) -> Option<(TableId, Vec<IndexKey>)> {
    let keys = match change {
        SchemaChange::AddIndex { index, .. } => index
            .columns
            .iter()
            .map(|column| column.key.clone())
            .collect(),
        SchemaChange::AddPrimaryKey { columns, .. } => {
            columns.iter().copied().map(IndexKey::Column).collect()
        }
        SchemaChange::SetType { column, .. } => vec![IndexKey::Column(*column)],
        _ => return None,
    };
    Some((change.table()?, keys))
}
