//! Gives a column another type. pyql converts the values, because a cast of the server could give
//! other ones.
//!
//! The converted values wait in an unlogged table, so logical decoding shows none of them.

use pyql_catalog::schema::{Column, Table};
use pyql_db_server::pages::Pages;
use pyql_expression::function::string::quote_literal;
use pyql_sqlite::StorageError;
use pyql_sqlite::apply::TypeConversion;
use pyql_types::name::{joined, quote};
use pyql_types::{Row, Value};

use super::failed;
use super::rows::{insert, next_page};
use super::schema::{all_names, column_type, create_index, definition, drop_folded_key, key_name};
use super::session::Session;

/// The name of the table with the converted values, and of the function that finds one of them.
const CONVERTED: &str = "pyql.converted";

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
        let (key, column) = (self.old.key_positions(), &self.new.columns[self.position]);
        let mut staged = self.old.clone();
        staged.columns = key.iter().map(|it| self.old.columns[*it].clone()).collect();
        let names = all_names(&staged);
        let types = staged.columns.iter().map(|it| quote(&it.name));
        let types = joined(types.map(|it| format!("{CONVERTED}.{it}%TYPE")));
        staged.columns.push(Column {
            name: "_pyql_value".to_owned(),
            ..column.clone()
        });
        let with_key = |row: Row, value| {
            key.iter()
                .map(|it| row[*it].clone())
                .chain([value])
                .collect()
        };
        self.stage(session, &staged, CONVERTED, with_key).await?;

        let parameters = joined((1..=key.len()).map(|it| format!("${it}")));
        let find = format!("SELECT _pyql_value FROM {CONVERTED} WHERE ({names}) = ({parameters})");
        let (table, name) = (self.old.qualified(), quote(&column.name));
        let (ty, find) = (column_type(&column.ty), quote_literal(&find));
        let sql = format!(
            "ALTER TABLE {CONVERTED} ADD PRIMARY KEY ({names}); \
             CREATE FUNCTION {CONVERTED}({types}) RETURNS {CONVERTED}._pyql_value%TYPE \
             LANGUAGE sql STABLE AS {find}; \
             {}; \
             ALTER TABLE {table} ALTER {name} TYPE {ty} USING {CONVERTED}({names}); \
             DROP FUNCTION {CONVERTED}; DROP TABLE {CONVERTED}",
            strip(self.old)
        );
        session.run(&sql).await
    }

    /// Copies all rows into a new table, and returns its qualified name.
    pub(super) async fn rebuild(&self, session: &mut Session) -> Result<String, StorageError> {
        let name = self.new.namespace.qualify(REBUILT);
        let replaced = |mut row: Row, value| {
            row[self.position] = value;
            row
        };
        self.stage(session, self.new, &name, replaced).await?;
        session
            .run(&format!("ALTER TABLE {name} SET LOGGED"))
            .await?;
        Ok(name)
    }

    /// Creates an unlogged table, with what `staged` makes of each row and its converted value.
    async fn stage(
        &self,
        session: &mut Session,
        table: &Table,
        name: &str,
        staged: impl Fn(Row, Value) -> Row,
    ) -> Result<(), StorageError> {
        let columns = joined(table.columns.iter().map(definition));
        session
            .run(&format!("CREATE UNLOGGED TABLE {name} ({columns})"))
            .await?;
        let mut pages = Pages::after(None);
        loop {
            let rows = next_page(session, self.old, &mut pages).await?;
            if rows.is_empty() {
                return Ok(());
            }
            let convert = |row: Row| self.values.of(&row).map(|value| staged(row, value));
            let rows: Result<Vec<_>, _> = rows.into_iter().map(convert).collect();
            insert(session, table, name, &rows.map_err(failed)?).await?;
        }
    }
}

/// The statements that drop the trigger, the key and the indexes that pyql has given a table.
fn strip(table: &Table) -> String {
    let (name, key) = (table.qualified(), quote(&key_name(table)));
    let mut all = vec![
        format!("DROP TRIGGER IF EXISTS _pyql_edit ON {name}"),
        format!("ALTER TABLE {name} DROP CONSTRAINT IF EXISTS {key}"),
    ];
    all.extend(drop_folded_key(table));
    let indexes = table
        .indexes
        .iter()
        .filter(|it| create_index(table, it).is_some());
    let indexes = indexes.map(|it| table.namespace.qualify(&it.name));
    all.extend(indexes.map(|it| format!("DROP INDEX IF EXISTS {it}")));
    all.join("; ")
}
