//! Reads the tables of an SQLite database that other programs have created.
//!
//! Most comes from SQLite's pragmas. Checks, collations and conflict clauses are
//! only in the text of CREATE TABLE, see [`table_sql`].
//!
//! SQLite accepts any value in any column. So whoever imports the rows chooses their types.

mod clauses;
pub mod programs;
pub mod table_sql;
mod token;

use std::collections::HashSet;

use pyql_catalog::generated::is_generated;
use pyql_engine::StorageError;
use pyql_introspection::translate::{self, Dialect};
use pyql_introspection::{
    Column, Constraint, ConstraintKind, Existing, Identity, Index, MAX_NAME_BYTES, Table,
};
use pyql_json::RESERVED_PREFIX;
use pyql_types::Type;
use pyql_types::name::quote;
use rusqlite::{Connection, Row, params};

use table_sql::{ClauseKind, IndexSql, TableSql};
use token::Token;

pub use clauses::is_carried_check;
pub(super) use token::after_name;

/// The prefix that a user's table gets when a replica's table needs its name.
pub(super) const KEPT_PREFIX: &str = "_pyql_kept_";

/// SQLite's tables that hold the content of a virtual table.
const SHADOW: &str = "shadow";

/// Gives the columns of a table their types. It gets the table's name, and the names of the columns in
/// its keys.
pub type Typing<'a> = &'a dyn Fn(&str, &mut [Column], &[String]) -> Result<(), StorageError>;

/// Reads all tables in one snapshot, with the types that they declare. `schema` is the name under which
/// the file is attached: `main`, or that of ATTACH.
pub fn read(connection: &Connection, schema: &str) -> Result<Existing, StorageError> {
    read_typed(connection, schema, &[], &|_, _, _| Ok(()))
}

/// Like [`read`], for the `chosen` tables, or all if there are none.
pub fn read_typed(
    connection: &Connection,
    schema: &str,
    chosen: &[String],
    typing: Typing<'_>,
) -> Result<Existing, StorageError> {
    // A savepoint also works inside a transaction.
    connection.execute_batch("SAVEPOINT _pyql_existing")?;
    let found = SchemaReader {
        connection,
        schema,
        typing,
    }
    .read(chosen);
    let ended = connection.execute_batch("RELEASE _pyql_existing");
    let found = found?;
    ended?;
    Ok(found)
}

struct SchemaReader<'a> {
    connection: &'a Connection,
    schema: &'a str,
    typing: Typing<'a>,
}

/// A table as `pragma_table_list` describes it.
struct TableListRow {
    name: String,
    kind: String,
    without_rowid: bool,
}

/// A row of `pragma_index_list`.
struct ListedIndex {
    name: String,
    unique: bool,
    /// `c` for CREATE INDEX, `u` for UNIQUE and `pk` for PRIMARY KEY.
    origin: String,
    partial: bool,
}

impl SchemaReader<'_> {
    fn read(&self, chosen: &[String]) -> Result<Existing, StorageError> {
        let mut found = Existing::default();
        let sql = "SELECT name, type, wr FROM pragma_table_list WHERE schema = ?1 \
                   AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name";
        let listed = self.rows(sql, params![self.schema], |row| {
            Ok(TableListRow {
                name: row.get(0)?,
                kind: row.get(1)?,
                without_rowid: row.get(2)?,
            })
        })?;
        for listed in listed {
            let name = &listed.name;
            match listed.kind.as_str() {
                _ if name.starts_with(RESERVED_PREFIX) => {}
                _ if !chosen.is_empty() && !chosen.contains(name) => {}
                "table" => {
                    let table = self.table(&listed, &mut found)?;
                    found.tables.push(table);
                }
                "view" | SHADOW => {}
                _ => found.note(
                    &format!("virtual table {name}"),
                    "not carried",
                    "it stays in the file as it is",
                ),
            }
        }
        let sql = format!("SELECT name FROM {}.sqlite_schema", quote(self.schema));
        let mut relations = self.rows(&sql, [], |row| row.get(0))?.into_iter().collect();
        for table in &mut found.tables {
            name_constraints(table, &mut relations);
        }
        Ok(found)
    }

    fn table(&self, listed: &TableListRow, found: &mut Existing) -> Result<Table, StorageError> {
        let name = &listed.name;
        let definition = TableSql::parse(self.definition("table", name)?);
        let (mut columns, key) = self.columns(name, found)?;
        let mut table = Table {
            name: name.clone(),
            ..Table::default()
        };
        if let [only] = key.as_slice()
            && let Some(column) = columns.iter_mut().find(|column| column.name == *only)
            && column.declared.eq_ignore_ascii_case("INTEGER")
            && !listed.without_rowid
        {
            // SQLite never uses the default of such a column.
            (column.not_null, column.default) = (true, None);
            column.identity = Some(Identity { always: false });
        }
        if !key.is_empty() {
            table
                .constraints
                .insert(0, Constraint::key(ConstraintKind::PrimaryKey, key));
        }
        table.columns = columns;
        clauses::add_expressions(&definition, &mut table, found);
        self.add_indexes(&mut table, found)?;
        self.add_foreign_keys(&mut table, definition.tokens())?;
        add_key_names(&mut table, &definition);
        Ok(table)
    }

    /// Reads the columns of a table, and the names of those in its primary key.
    fn columns(
        &self,
        table: &str,
        found: &mut Existing,
    ) -> Result<(Vec<Column>, Vec<String>), StorageError> {
        let sql = "SELECT name, type, \"notnull\", dflt_value, pk \
                   FROM pragma_table_xinfo(?1, ?2) ORDER BY cid";
        let read = self.rows(sql, params![table, self.schema], |row| {
            let declared: String = row.get(1)?;
            let column = Column {
                name: row.get(0)?,
                ty: column_type(&declared),
                declared,
                not_null: row.get(2)?,
                default: row.get(3)?,
                ..Column::default()
            };
            Ok((column, row.get::<_, i64>(4)?))
        })?;
        let mut key: Vec<_> = read
            .iter()
            .filter(|entry| entry.1 > 0)
            .map(|(column, position)| (*position, column.name.clone()))
            .collect();
        key.sort();
        let key: Vec<_> = key.into_iter().map(|(_, name)| name).collect();
        let mut columns: Vec<_> = read.into_iter().map(|(column, _)| column).collect();
        (self.typing)(table, &mut columns, &key)?;
        for column in &mut columns {
            let Some((sql, ty)) = column.default.clone().zip(column.ty.as_ref()) else {
                continue;
            };
            let translated = default(&sql, ty);
            if translated.is_none() {
                found.omit(
                    &format!("default of column {} of table {table}", column.name),
                    &format!("{sql} may differ in PostgreSQL"),
                );
            }
            column.default = translated.filter(|text| text != "NULL");
        }
        Ok((columns, key))
    }

    fn add_indexes(&self, table: &mut Table, found: &mut Existing) -> Result<(), StorageError> {
        let sql = "SELECT name, \"unique\", origin, partial FROM pragma_index_list(?1, ?2) \
                   WHERE origin <> 'pk' ORDER BY name";
        let listed = self.rows(sql, params![table.name, self.schema], |row| {
            Ok(ListedIndex {
                name: row.get(0)?,
                unique: row.get(1)?,
                origin: row.get(2)?,
                partial: row.get(3)?,
            })
        })?;
        for index in listed {
            let sql = "SELECT name, \"desc\", coll FROM pragma_index_xinfo(?1, ?2) \
                       WHERE \"key\" ORDER BY seqno";
            let parts = self.rows(sql, params![index.name, self.schema], |row| {
                let part: (Option<String>, bool, String) = (row.get(0)?, row.get(1)?, row.get(2)?);
                Ok(part)
            })?;
            let ignores_case = |name: &Option<String>| {
                table
                    .columns
                    .iter()
                    .any(|column| Some(&column.name) == name.as_ref() && column.ignores_case)
            };
            let is_usual = |(name, _, collation): &(Option<String>, bool, String)| {
                collation.eq_ignore_ascii_case(if ignores_case(name) {
                    "NOCASE"
                } else {
                    "BINARY"
                })
            };
            let named: Option<Vec<String>> = if parts.iter().all(is_usual) && !index.partial {
                parts.iter().map(|(name, ..)| name.clone()).collect()
            } else {
                None
            };
            let Some(columns) = named else {
                let definition = if index.origin == "c" {
                    self.definition("index", &index.name)?
                } else {
                    String::new()
                };
                let definition = IndexSql::parse(definition);
                let object = format!("index {} of table {}", index.name, table.name);
                let reason = "its expressions, condition or collation may differ in PostgreSQL";
                let name = index.name.trim_start_matches("sqlite_");
                match clauses::index(name, index.unique, &definition, &parts, table) {
                    Some(translated) => table.indexes.push(translated),
                    None if index.unique => found.omit(&object, reason),
                    None => found.note(&object, "ignored", reason),
                }
                continue;
            };
            if index.origin == "u" {
                let constraint = Constraint::key(ConstraintKind::Unique, columns);
                table.constraints.push(constraint);
                continue;
            }
            let descending = parts.iter().map(|(_, descending, _)| *descending);
            let parts = columns.iter().map(|column| quote(column)).zip(descending);
            let index = Index::over(&table.name, index.name, index.unique, parts);
            table.indexes.push(Index {
                columns: Some(columns),
                ..index
            });
        }
        Ok(())
    }

    fn add_foreign_keys(
        &self,
        table: &mut Table,
        definition: &[Token],
    ) -> Result<(), StorageError> {
        let sql = "SELECT id, \"table\", \"from\", \"to\", on_update, on_delete \
                   FROM pragma_foreign_key_list(?1, ?2) ORDER BY id, seq";
        let parts = self.rows(sql, params![table.name, self.schema], ForeignPart::read)?;
        // The text does not say which key is deferred, so all are.
        let is_deferred = definition.iter().any(|token| token.is("DEFERRED"));
        for parts in parts.chunk_by(|a, b| a.id == b.id) {
            let first = &parts[0];
            let (parent, parent_columns) = self.parent(parts)?;
            let columns: Vec<String> = parts.iter().map(|part| part.from.clone()).collect();
            let mut key = Constraint::foreign_key(
                columns,
                (parent, parent_columns),
                &first.on_delete,
                &first.on_update,
            );
            if is_deferred {
                key.definition += " DEFERRABLE INITIALLY DEFERRED";
            }
            table.constraints.push(key);
        }
        Ok(())
    }

    /// Returns the names of a foreign key's parent and of the parent's columns. A
    /// foreign key may write them in another case than their definition.
    fn parent(&self, parts: &[ForeignPart]) -> Result<(String, Vec<String>), StorageError> {
        let written = &parts[0].parent;
        let sql = "SELECT name FROM pragma_table_list \
                   WHERE schema = ?1 AND name = ?2 COLLATE NOCASE";
        let found = self.rows(sql, params![self.schema, written], |row| row.get(0))?;
        let parent = found.into_iter().next().unwrap_or(written.clone());
        let sql = "SELECT name, pk FROM pragma_table_xinfo(?1, ?2) ORDER BY pk";
        let columns = self.rows(sql, params![parent, self.schema], |row| {
            Ok((row.get::<_, String>(0)?, row.get::<_, i64>(1)?))
        })?;
        let written: Option<Vec<&String>> = parts.iter().map(|part| part.to.as_ref()).collect();
        let names = match written {
            Some(names) => {
                let defined = |name: &String| {
                    let mut columns = columns.iter().map(|(column, _)| column);
                    let column = columns.find(|column| column.eq_ignore_ascii_case(name));
                    column.unwrap_or(name).clone()
                };
                names.into_iter().map(defined).collect()
            }
            // The key refers to the primary key.
            None => {
                let key = columns.iter().filter(|(_, position)| *position > 0);
                key.map(|(name, _)| name.clone()).collect()
            }
        };
        Ok((parent, names))
    }

    /// The statement that created an object.
    fn definition(&self, kind: &str, name: &str) -> Result<String, StorageError> {
        let schema = quote(self.schema);
        let sql = format!("SELECT sql FROM {schema}.sqlite_schema WHERE type = ?1 AND name = ?2");
        let mut statement = self.connection.prepare_cached(&sql)?;
        Ok(statement.query_row([kind, name], |row| row.get(0))?)
    }

    fn rows<T>(
        &self,
        sql: &str,
        parameters: impl rusqlite::Params,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, StorageError> {
        let mut statement = self.connection.prepare_cached(sql)?;
        let rows = statement.query_map(parameters, read)?;
        Ok(rows.collect::<rusqlite::Result<_>>()?)
    }
}

/// A column of a foreign key, as `pragma_foreign_key_list` describes it.
struct ForeignPart {
    id: i64,
    parent: String,
    from: String,
    to: Option<String>,
    on_update: String,
    on_delete: String,
}

impl ForeignPart {
    fn read(row: &Row<'_>) -> rusqlite::Result<ForeignPart> {
        Ok(ForeignPart {
            id: row.get(0)?,
            parent: row.get(1)?,
            from: row.get(2)?,
            to: row.get(3)?,
            on_update: row.get(4)?,
            on_delete: row.get(5)?,
        })
    }
}

/// Translates a default. Programs write truth values and the present time in several ways.
fn default(sql: &str, ty: &Type) -> Option<String> {
    let plain = sql.to_ascii_lowercase().replace(['(', ')', ' '], "");
    let is_now = plain == "current_timestamp"
        || plain == "unixepoch"
        || plain.ends_with("'now'") && !plain.starts_with('\'');
    match (ty, plain.as_str()) {
        (Type::Bool, "'t'") => Some("true".to_owned()),
        (Type::Bool, "'f'") => Some("false".to_owned()),
        (Type::Timestamptz(_), _) if is_now => Some("statement_timestamp()".to_owned()),
        (Type::Timestamptz(_), _) if plain.parse::<i64>() == Ok(0) => Some("'epoch'".to_owned()),
        _ => translate::default(sql, Dialect::Sqlite, ty),
    }
}

/// Gives the keys the names with which they were declared, by which migrations drop them.
fn add_key_names(table: &mut Table, definition: &TableSql) {
    for constraint in &mut table.constraints {
        let (kind, parent) = match &constraint.kind {
            ConstraintKind::PrimaryKey => (ClauseKind::PrimaryKey, ""),
            ConstraintKind::Unique => (ClauseKind::Unique, ""),
            ConstraintKind::ForeignKey { parent, .. } => (ClauseKind::ForeignKey, parent.as_str()),
            ConstraintKind::Check | ConstraintKind::Limit => continue,
        };
        let mut clauses = definition.keys(kind, &constraint.columns, parent);
        constraint.name = clauses.find_map(|clause| clause.name.clone());
    }
}

/// Gives the constraints without a usable name the names that PostgreSQL would, as far as they fit.
/// There a unique key is a relation, so its name must not be among the `relations`.
fn name_constraints(table: &mut Table, relations: &mut HashSet<String>) {
    let mut taken = HashSet::new();
    for constraint in &mut table.constraints {
        let is_primary = constraint.kind == ConstraintKind::PrimaryKey;
        let is_relation = is_primary || constraint.kind == ConstraintKind::Unique;
        constraint.name = constraint.name.take().filter(|name| {
            (1..=MAX_NAME_BYTES).contains(&name.len())
                && !is_generated(name)
                && taken.insert(name.clone())
                && (!is_relation || relations.insert(name.clone()))
        });
        if is_primary && let Some(name) = &constraint.name {
            constraint
                .definition
                .insert_str(0, &format!("CONSTRAINT {} ", quote(name)));
        }
    }
    relations.insert(format!("{}_pkey", table.name));

    for constraint in table
        .constraints
        .iter_mut()
        .filter(|constraint| constraint.kind != ConstraintKind::PrimaryKey)
    {
        let ending = match constraint.kind {
            ConstraintKind::Unique => "key",
            ConstraintKind::ForeignKey { .. } => "fkey",
            _ => "check",
        };
        let mut stem = [&table.name]
            .into_iter()
            .chain(&constraint.columns)
            .cloned()
            .collect::<Vec<_>>()
            .join("_");
        stem.truncate(stem.floor_char_boundary(MAX_NAME_BYTES - 10));
        let mut names = (0..).map(|number| {
            format!(
                "{stem}_{ending}{}",
                Some(number)
                    .filter(|number| *number > 0)
                    .map_or_else(String::new, |number: u32| number.to_string())
            )
        });
        let is_relation = constraint.kind == ConstraintKind::Unique;
        let is_free = |name: &String| {
            taken.insert(name.clone()) && (!is_relation || relations.insert(name.clone()))
        };
        constraint.name = constraint.name.take().or_else(|| names.find(is_free));
    }
}

/// Returns the type that a data cluster has for a declared one. SQLite does not
/// enforce lengths, so they are left out.
pub fn column_type(declared: &str) -> Option<Type> {
    let name = declared.split('(').next().unwrap_or_default().trim();
    let name = name.to_ascii_uppercase();
    Some(match name.as_str() {
        "" => return None,
        "BOOL" | "BOOLEAN" => Type::Bool,
        "DATE" => Type::Date,
        "TIME" => Type::TIME,
        "DATETIME" | "TIMESTAMP" => Type::TIMESTAMP,
        "NUMERIC" | "DECIMAL" => Type::NUMERIC,
        "JSON" => Type::Json,
        // SQLite treats the column as a numeric one.
        "UUID" => Type::VARCHAR,
        // The rules by which SQLite itself selects an affinity.
        _ if name.contains("INT") => Type::Int8,
        _ if ["CHAR", "CLOB", "TEXT"]
            .iter()
            .any(|word| name.contains(word)) =>
        {
            Type::Text
        }
        _ if name.contains("BLOB") => Type::Bytea,
        _ if ["REAL", "FLOA", "DOUB"]
            .iter()
            .any(|word| name.contains(word)) =>
        {
            Type::Float8
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
