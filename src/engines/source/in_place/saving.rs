//! Saves the rows that a copy destroys in a source, apart from those that [`repair`](super::repair)
//! overwrites one by one.
//!
//! A table that is filled anew loses the rows that the copy lacks. A table that is dropped, or loses
//! a column or its type, cannot be compared with the copy. It is saved whole, with the columns that
//! the server's own catalog lists.

use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::{Result, unless_damaged};
use pyql_db_server::saving::{RowSaver, SavedTable};
use pyql_engine::transfer::CopyReader;
use pyql_types::name::{joined, quote};
use pyql_types::{Row, Type, Value};

use super::repair::{self, Wanted};
use super::writer::Writer;
use crate::engine::Connection;
use crate::layout::{Layout, StoredColumn, stores_rows};
use crate::state;

/// Parts of the names of MySQL's types whose values are no texts.
const MYSQL_BINARY: [&str; 8] = [
    "blob", "binary", "bit", "geom", "point", "line", "polygon", "vector",
];

/// A query for the rows of a table, as they are saved.
pub(super) struct SavedQuery {
    pub(super) table: SavedTable,
    /// What follows FROM.
    pub(super) rows: String,
    /// What follows SELECT.
    list: Vec<String>,
    columns: Vec<StoredColumn>,
}

impl SavedQuery {
    fn new(table: &Table, rows: String) -> SavedQuery {
        SavedQuery {
            table: SavedTable {
                name: table.flat_name().into_owned(),
                columns: Vec::new(),
            },
            rows,
            list: Vec::new(),
            columns: Vec::new(),
        }
    }

    /// Reads the values that pyql serves, followed by what only the source has: the texts of the columns
    /// that pyql may read as NULL, and further columns.
    pub(super) async fn of(connection: &mut dyn Connection, layout: &Layout) -> Result<SavedQuery> {
        let table = &*layout.table;
        let mut query = SavedQuery::new(table, layout.own_rows.clone());
        query.add_stored(table, &layout.columns);
        let engine = connection.syntax().engine;
        for (column, stored) in table.columns.iter().zip(layout.columns.iter()) {
            if stored.hides_values(engine) {
                let text = StoredColumn::plain(&column.name, Type::Text);
                query.add(&column.name, as_text(engine, &stored.name, ""), text);
            }
        }
        if layout.unknown_column.is_some() {
            query.add_unknown(connection, table).await?;
        }
        Ok(query)
    }

    /// Reads the server's own texts of all columns. There are none if the table does not exist.
    async fn whole(connection: &mut dyn Connection, table: &Table) -> Result<SavedQuery> {
        let rows = match connection.syntax().engine {
            EngineKind::Postgres => format!("ONLY {}", table.qualified()),
            EngineKind::Mysql | EngineKind::Sqlite => quote(&table.name),
        };
        let mut query = SavedQuery::new(table, rows);
        query.add_unknown(connection, table).await?;
        Ok(query)
    }

    /// Adds the first columns of a table.
    fn add_stored(&mut self, table: &Table, columns: &[StoredColumn]) {
        for (column, stored) in table.columns.iter().zip(columns) {
            self.add(&column.name, stored.selection(), stored.clone());
        }
    }

    /// Adds the columns of the server's catalog that the query does not have yet.
    async fn add_unknown(&mut self, connection: &mut dyn Connection, table: &Table) -> Result<()> {
        let syntax = connection.syntax();
        let name = syntax.constant(&Value::text(table.name.as_str()));
        let sql = match syntax.engine {
            EngineKind::Postgres => format!(
                "SELECT attname::text, '' FROM pg_catalog.pg_attribute WHERE attrelid = pg_catalog.to_regclass({}) \
                 AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
                syntax.constant(&Value::text(table.qualified()))
            ),
            EngineKind::Mysql => format!(
                "SELECT column_name, data_type FROM information_schema.columns \
                 WHERE table_schema = database() AND table_name = {name} ORDER BY ordinal_position"
            ),
            EngineKind::Sqlite => {
                format!("SELECT name, type FROM pragma_table_xinfo({name}, 'main')")
            }
        };
        let listed = state::columns([Type::Text, Type::Text]);
        for row in connection.fetch(&sql, &listed).await? {
            if let [Value::Text(name), Value::Text(ty)] = &row[..]
                && self.table.columns.iter().all(|known| *known.0 != **name)
            {
                let stored = StoredColumn::plain(name, Type::Text);
                self.add(name, as_text(syntax.engine, &stored.name, ty), stored);
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str, selection: String, stored: StoredColumn) {
        let column = (name.to_owned(), stored.ty.clone());
        self.table.columns.push(column);
        self.list.push(selection);
        self.columns.push(stored);
    }

    /// Starts the query, whose rows [`crate::engine::Queries::next`] returns.
    pub(super) async fn open(&self, connection: &mut dyn Connection) -> Result<()> {
        // A table may have no columns.
        let list = if self.list.is_empty() {
            "1".to_owned()
        } else {
            joined(self.list.iter().cloned())
        };
        let sql = format!("SELECT {list} FROM {}", self.rows);
        let columns: Arc<[StoredColumn]> = self.columns.clone().into();
        connection.open(&sql, &columns).await
    }
}

/// The expression for the text of a column with the server's type `ty`.
fn as_text(engine: EngineKind, name: &str, ty: &str) -> String {
    match engine {
        // The server sends texts anyway, and a cast could call a user's function.
        EngineKind::Postgres => name.to_owned(),
        EngineKind::Mysql if MYSQL_BINARY.iter().any(|part| ty.contains(part)) => {
            format!("concat('0x', hex({name}))")
        }
        EngineKind::Mysql => format!("CAST({name} AS CHAR)"),
        EngineKind::Sqlite => format!(
            "CASE typeof({name}) WHEN 'blob' THEN '0x' || hex({name}) ELSE CAST({name} AS TEXT) END"
        ),
    }
}

/// Saves all rows of a table, if the server has it.
async fn save_whole(
    connection: &mut dyn Connection,
    table: &Table,
    saver: &mut dyn RowSaver,
) -> Result<()> {
    let query = SavedQuery::whole(connection, table).await?;
    if query.list.is_empty() {
        return Ok(());
    }
    query.open(connection).await?;
    while let rows = connection.next().await?
        && !rows.is_empty()
    {
        for row in &rows {
            saver.save(&query.table, row, None)?;
        }
    }
    Ok(())
}

/// Whether each column of a table still exists with its type.
fn keeps_values(old: &Table, new: &Table) -> bool {
    old.visible().all(|(_, column)| {
        let kept = new.column(column.id);
        kept.is_some_and(|kept| kept.ty == column.ty)
    })
}

impl Writer {
    /// Saves the rows that a PostgreSQL source loses when it gets the definitions of a copy, and those
    /// of its mirrored tables. The writer must still use the schema that the source has applied.
    pub(super) async fn save_redefined(
        &mut self,
        copy: &mut dyn CopyReader,
        saver: &mut dyn RowSaver,
    ) -> Result<()> {
        let present = self.tables.present.clone();
        let schema = copy.schema().clone();
        let layouts = self.connection().layouts(&present).await?;
        for old in present.tables.values() {
            if !stores_rows(&present, old.id) {
                continue;
            }
            let new = schema.table(old.id);
            let is_mirrored = self.tables.is_mirrored(old.id);
            let connection = self.connection();
            match (new, layouts.get(&old.id)) {
                (Some(new), _) if !is_mirrored && keeps_values(old, new) => {}
                (Some(new), Some(layout))
                    if keeps_values(old, new)
                        && new.visible().count() == layout.columns.len()
                        && layout.unknown_column.is_none() =>
                {
                    let query = SavedQuery::of(connection, layout).await?;
                    let width = layout.columns.len();
                    let wanted = Wanted {
                        copy: &mut *copy,
                        table: new,
                        stored: &|rows: &[Row]| {
                            rows.iter().map(|row| row[..width].to_vec()).collect()
                        },
                    };
                    repair::save_surplus(connection, &query, wanted, saver).await?;
                }
                _ => save_whole(connection, old, saver).await?,
            }
        }
        Ok(())
    }

    /// Saves the rows that other programs have written to the readable tables of a MySQL or SQLite
    /// source, which are all built again.
    pub(super) async fn save_readable(
        &mut self,
        copy: &mut dyn CopyReader,
        saver: &mut dyn RowSaver,
    ) -> Result<()> {
        let connection = &mut *self.tables.connection;
        let syntax = connection.syntax();
        let schema = copy.schema().clone();
        for readable in self.readable.existing(connection).await? {
            let named = &readable.named;
            let mut query = SavedQuery::new(named, readable.target.name.clone());
            query.add_stored(named, &readable.target.columns);
            let known = query.list.len();
            query.add_unknown(connection, named).await?;
            let new = schema.table(named.id);
            let is_unaltered = new.is_some_and(|new| new.columns == readable.table.columns)
                && query.list.len() == readable.target.columns.len();
            let compared = if is_unaltered {
                // The last column is pyql's own key in MySQL.
                query.list.truncate(known);
                query.columns.truncate(known);
                let wanted = Wanted {
                    copy: &mut *copy,
                    table: &readable.table,
                    stored: &|rows: &[Row]| {
                        let mut shown = readable.rows(syntax, rows);
                        shown.iter_mut().for_each(|row| row.truncate(known));
                        shown
                    },
                };
                unless_damaged(repair::save_surplus(connection, &query, wanted, saver).await)?
            } else {
                None
            };
            if compared.is_none() {
                save_whole(connection, named, saver).await?;
            }
        }
        Ok(())
    }
}
