//! Refuses writes that would orphan a row which only MySQL takes for a child of the written row.
//!
//! pyql lacks some collations, and differs from others in rare characters. The leader then overlooks
//! a referencing row with another spelling, and the writer silences the server's own foreign keys.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::schema::{ForeignKey, Table};
use pyql_db_server::connection::{Result, failed};
use pyql_engine::{Reason, StorageError};
use pyql_types::Row;
use pyql_types::collation::equality_keys;
use pyql_types::encode::encode_key;
use pyql_types::id::ColumnId;
use pyql_types::name::joined;

use super::referenced::{VALUES_MAX, removed_values};
use super::rows::RowChanges;
use super::writer::Writer;
use crate::layout::{Layout, PLAIN, StoredColumn, filled};

impl Writer {
    /// Fails with `foreign_key_violation` if changes remove a text to which such a row refers.
    pub(super) async fn check_spellings(
        &mut self,
        parent: &Layout,
        changes: &RowChanges,
    ) -> Result<()> {
        if self.connection().syntax().engine != EngineKind::Mysql {
            return Ok(());
        }
        let schema = self.tables.adopted.clone();
        let keys: Vec<_> = schema.references_to(parent.table.id).collect();
        for (child, key) in keys {
            let referenced = positions(&parent.table, &key.parent_columns);
            if referenced
                .iter()
                .all(|at| parent.columns[*at].exact == PLAIN)
            {
                continue;
            }
            let collators = parent.table.collators_of(key);
            let compared =
                |values: &Row| equality_keys(values, &collators).map(|keys| encode_key(&keys));
            for removed in removed_values(changes, &referenced).chunks(VALUES_MAX) {
                let known = removed.iter().map(compared);
                let known = known
                    .collect::<pyql_base::error::Result<HashSet<_>>>()
                    .map_err(failed)?;
                for spelling in self.spellings(child, key, removed).await? {
                    if !known.contains(&compared(&spelling).map_err(failed)?) {
                        return Err(violation(&parent.table, child, key));
                    }
                }
            }
        }
        Ok(())
    }

    /// The different values in a foreign key that the server takes as equal to one of `values`.
    async fn spellings(
        &mut self,
        child: &Table,
        key: &ForeignKey,
        values: &[Row],
    ) -> Result<Vec<Row>> {
        let Some(layout) = self.tables.layout(child).await? else {
            return Ok(Vec::new());
        };
        let positions = positions(&layout.table, &key.columns);
        let Some(condition) = self
            .connection()
            .syntax()
            .any_key(&layout, &positions, values)
        else {
            return Ok(Vec::new());
        };
        let columns: Arc<[StoredColumn]> = positions
            .iter()
            .map(|at| layout.columns[*at].clone())
            .collect();
        let selected = joined(
            columns
                .iter()
                .map(|column| filled(column.selected, &column.name)),
        );
        let exact = joined(
            columns
                .iter()
                .map(|column| filled(&column.exact, &column.name)),
        );
        let sql = format!(
            "SELECT {selected} FROM {} WHERE {condition} GROUP BY {selected}, {exact}",
            layout.name
        );
        self.flush().await?;
        self.connection().fetch(&sql, &columns).await
    }
}

fn positions(table: &Table, columns: &[ColumnId]) -> Vec<usize> {
    columns
        .iter()
        .filter_map(|id| table.position(*id))
        .collect()
}

fn violation(parent: &Table, child: &Table, key: &ForeignKey) -> StorageError {
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\", where a row spells the key in a way that only the source's collation takes as equal: first delete that row, or give it the exact spelling",
        parent.name, key.name, child.name
    );
    let error = Error::new(SqlState::FOREIGN_KEY_VIOLATION, message.clone());
    StorageError::tampered(Reason::from(message).for_client(error))
}
