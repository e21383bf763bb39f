//! What a build makes, and for which tables that is possible.

use std::sync::Arc;

use pyql_catalog::schema::{Index, Table};
use pyql_engine::StorageError;
use pyql_engine::index_build::PlannedChange;
use pyql_executor::layout::ROW_NUMBER;
use pyql_types::chunk::ChunkReader;
use pyql_types::name::quote;
use pyql_types::write::Write;

use crate::apply::ApplyConnection;
use crate::loose;

#[derive(Clone)]
pub(crate) enum BuildGoal {
    /// An index or a converted table, from the stored rows.
    Change(Arc<PlannedChange>),
    /// A table with the rows of these chunks.
    Load(Arc<dyn ChunkReader>),
}

impl BuildGoal {
    /// The new index; `None` if the whole table is written.
    pub(super) fn index(&self) -> Option<&Index> {
        match self {
            BuildGoal::Change(planned) => planned.index(),
            BuildGoal::Load(_) => None,
        }
    }

    /// Whether a build is possible and worthwhile.
    pub(crate) fn suits(
        &self,
        database: &ApplyConnection,
        table: &Table,
    ) -> Result<bool, StorageError> {
        let BuildGoal::Load(chunks) = self else {
            return Ok(loose::is_large(database, table)?);
        };
        let all = format!("SELECT * FROM {}", quote(&table.storage_name()));
        let mut select = database.connection().prepare(&all)?;
        // After ALTER TABLE, the stored records may have other fields than those of a build.
        let names: Vec<_> = select.column_names().collect();
        let names = names.strip_suffix(&[ROW_NUMBER]).unwrap_or(&names[..]);
        let expected: Vec<_> = table
            .columns
            .iter()
            .map(|column| column.storage_name())
            .collect();
        if !database.is_embedded() || expected != names {
            return Ok(false);
        }
        let first = chunks.read(0).map_err(StorageError::failed)?;
        let truncates =
            matches!(first.first(), Some(Write::Truncate { tables }) if tables.contains(&table.id));
        Ok(truncates || !select.exists([])?)
    }
}
