//! Gives a column new values without a trace in logical decoding, whose consumers do not know the
//! columns and types in the middle of a schema change.
//!
//! The values wait in an unlogged table, from which ALTER COLUMN TYPE takes them.

use pyql_catalog::schema::{Column, Table};
use pyql_engine::StorageError;
use pyql_expression::function::string::quote_literal;
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_types::name::{joined, quote};
use pyql_types::{Row, Value};

use super::rows::insert;
use super::schema::{all_names, column_type, create_unlogged};
use super::session::Session;
use super::stored;

/// The new values of one column, by the keys of their rows.
pub(super) struct StagedColumn<'a> {
    table: &'a Table,
    column: &'a Column,
    /// The name of the unlogged table, and of the function that finds a value in it.
    name: String,
    /// Its columns: the key, and then the value.
    layout: Table,
    key_names: String,
}

impl<'a> StagedColumn<'a> {
    /// `table` has the key that the rows have now, and `column` the type that it is to get.
    pub(super) fn new(table: &'a Table, column: &'a Column) -> StagedColumn<'a> {
        let mut layout = table.clone();
        let key = table.key_positions().into_iter();
        layout.columns = key
            .map(|position| table.columns[position].clone())
            .collect();
        let key_names = all_names(&layout);
        layout
            .columns
            .push(Column::new(column.id, "_pyql_value", column.ty.clone()));
        let name = format!("pyql.staged_{}", table.id);
        StagedColumn {
            table,
            column,
            name,
            layout,
            key_names,
        }
    }

    /// The column into which the leader writes converted values, if a table has one now.
    pub(super) fn converted(table: &'a Table) -> Option<StagedColumn<'a>> {
        let column = table
            .columns
            .iter()
            .find(|column| column.name == CONVERTED_COLUMN)?;
        Some(StagedColumn::new(table, column))
    }

    pub(super) async fn create(&self, session: &mut Session) -> Result<(), StorageError> {
        session
            .run(&create_unlogged(&self.layout, &self.name))
            .await
    }

    /// Adds the value for each of some rows of the table.
    pub(super) async fn add(
        &self,
        session: &mut Session,
        rows: &[Row],
        value: impl Fn(&Row) -> Result<Value, StorageError>,
    ) -> Result<(), StorageError> {
        let key = self.table.key_positions();
        let staged = |row: &Row| {
            let key = key.iter().map(|position| row[*position].clone());
            value(row).map(|value| key.chain([value]).collect())
        };
        let rows: Result<Vec<Row>, _> = rows.iter().map(staged).collect();
        insert(session, &self.layout, &self.name, &rows?).await
    }

    /// Adds the values that some rows have in the column itself.
    pub(super) async fn add_own(
        &self,
        session: &mut Session,
        rows: &[Row],
    ) -> Result<(), StorageError> {
        let position = self.table.position(self.column.id);
        let position = position.ok_or_else(|| StorageError::failed("no such column"))?;
        self.add(session, rows, |row| Ok(row[position].clone()))
            .await
    }

    /// Adds the number of each row in the order of the key.
    pub(super) async fn number(&self, session: &mut Session) -> Result<(), StorageError> {
        let StagedColumn {
            name, key_names, ..
        } = self;
        let table = self.table.qualified();
        let order = stored::key_order(self.table);
        let sql = format!(
            "INSERT INTO {name} SELECT {key_names}, row_number() OVER (ORDER BY {order}) FROM {table}"
        );
        session.run(&sql).await
    }

    /// Rewrites the table with these values, and drops them. Rows without one get `otherwise`,
    /// which is SQL.
    pub(super) async fn apply(
        &self,
        session: &mut Session,
        otherwise: &str,
    ) -> Result<(), StorageError> {
        let StagedColumn {
            name, key_names, ..
        } = self;
        let key = &self.layout.columns[..self.layout.columns.len() - 1];
        let types = joined(
            key.iter()
                .map(|column| format!("{name}.{}%TYPE", quote(&column.name))),
        );
        let parameters = joined(key.iter().zip(1..).map(|(column, number)| {
            if column.ty.is_citext() {
                format!("${number}")
            } else {
                stored::by_bytes(&format!("${number}"), &column.ty)
            }
        }));
        let find = format!("SELECT _pyql_value FROM {name} WHERE ({key_names}) = ({parameters})");
        let table = self.table.qualified();
        let column = quote(&self.column.name);
        let ty = column_type(&self.column.ty);
        let find = quote_literal(&find);
        let sql = format!(
            "ALTER TABLE {name} ADD PRIMARY KEY ({key_names}); \
             CREATE FUNCTION {name}({types}) RETURNS {name}._pyql_value%TYPE \
             LANGUAGE sql STABLE AS {find}; \
             ALTER TABLE {table} ALTER {column} TYPE {ty} USING coalesce({name}({key_names}), {otherwise}); \
             DROP FUNCTION {name}; DROP TABLE {name}"
        );
        session.run(&sql).await
    }
}
