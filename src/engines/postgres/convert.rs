//! Gives a column another type. pyql converts the values, because a cast of the server could give
//! other ones.

use pyql_catalog::schema::Table;
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::expression::TypeConversion;
use pyql_types::name::quote;

use super::rows::{insert, next_page};
use super::schema::{create_index, create_unlogged, drop_folded_key, key_name};
use super::session::Session;
use super::staged::StagedColumn;
use super::{extra_indexes, failed};

/// The temporary name of a table that is to replace another.
const REBUILT: &str = "_pyql_rebuilt";

pub(super) struct ColumnConversion<'a> {
    pub(super) old: &'a Table,
    /// The table afterwards, with NOT NULL only for the columns that are filled.
    pub(super) new: &'a Table,
    pub(super) position: usize,
    pub(super) values: TypeConversion,
}

impl ColumnConversion<'_> {
    /// Changes the table itself, so it keeps its publications and its replica identity. It is left
    /// without its key, its indexes and its trigger.
    pub(super) async fn in_place(&self, session: &mut Session) -> Result<(), StorageError> {
        let staged = StagedColumn::new(self.old, &self.new.columns[self.position]);
        staged.create(session).await?;
        let mut pages = Pages::after(None);
        while let rows = next_page(session, self.old, &mut pages).await?
            && !rows.is_empty()
        {
            staged
                .add(session, &rows, |row| self.values.of(row).map_err(failed))
                .await?;
        }
        session.run(&strip(self.old)).await?;
        staged.apply(session, "NULL").await
    }

    /// Copies all rows into a new table, and returns its qualified name.
    pub(super) async fn rebuild(&self, session: &mut Session) -> Result<String, StorageError> {
        let name = self.new.namespace.qualify(REBUILT);
        session.run(&create_unlogged(self.new, &name)).await?;
        let mut pages = Pages::after(None);
        while let mut rows = next_page(session, self.old, &mut pages).await?
            && !rows.is_empty()
        {
            for row in &mut rows {
                row[self.position] = self.values.of(row).map_err(failed)?;
            }
            insert(session, self.new, &name, &rows).await?;
        }
        session
            .run(&format!("ALTER TABLE {name} SET LOGGED"))
            .await?;
        Ok(name)
    }
}

/// The statements that drop the trigger, the key and the indexes that pyql has given a table.
fn strip(table: &Table) -> String {
    let name = table.qualified();
    let key = quote(&key_name(table));
    let mut all = vec![
        format!("DROP TRIGGER IF EXISTS _pyql_edit ON {name}"),
        format!("ALTER TABLE {name} DROP CONSTRAINT IF EXISTS {key}"),
    ];
    all.extend(drop_folded_key(table));
    all.push(extra_indexes::drop_all(table));
    let indexes = table
        .indexes
        .iter()
        .filter(|index| create_index(table, index).is_some());
    let indexes = indexes.map(|index| table.namespace.qualify(&index.name));
    all.extend(indexes.map(|name| format!("DROP INDEX IF EXISTS {name}")));
    all.join("; ")
}
