//! Reads the tables of an SQLite database that other programs have created.
//!
//! Most comes from SQLite's pragmas. Checks, collations and conflict clauses are
//! only in the text of CREATE TABLE, see [`token`].
//!
//! Not handled: values that do not have the type of their column, which SQLite
//! accepts. Whoever copies the rows finds them.

mod clauses;
mod token;

use pyql_existing::expression::Dialect;
use pyql_existing::{
    Column, Constraint, ConstraintKind, Existing, Identity, Index, Table, advice_with_statement,
    expression,
};
use pyql_planner::pyql::RESERVED_PREFIX;
use pyql_types::Type;
use pyql_types::name::quote;
use rusqlite::{Connection, OptionalExtension, Row, params};

use super::StorageError;

pub(super) use token::after_name;
use token::{Token, tokens};

/// The prefix that a user's table gets when a replica's table needs its name.
pub(super) const KEPT_PREFIX: &str = "_pyql_kept_";

/// SQLite's tables that hold the content of a virtual table.
const SHADOW: &str = "shadow";

/// Reads all tables in one snapshot. `schema` is the name under which the file is
/// attached: `main`, or that of ATTACH.
///
/// ```text
/// let connection = Connection::open(path)?;
/// let found = existing::read(&connection, "main")?;
/// let refusals = found.refusals();
/// let statements = found.ddl();
/// ```
pub fn read(connection: &Connection, schema: &str) -> Result<Existing, StorageError> {
    // A savepoint also works inside a transaction.
    connection.execute_batch("SAVEPOINT _pyql_existing")?;
    let reader = SchemaReader { connection, schema };
    let found = reader.read();
    let ended = connection.execute_batch("RELEASE _pyql_existing");
    let found = found?;
    ended?;
    Ok(found)
}

struct SchemaReader<'a> {
    connection: &'a Connection,
    schema: &'a str,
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
    fn read(&self) -> Result<Existing, StorageError> {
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
                "table" => {
                    let table = self.table(&listed, &mut found)?;
                    found.tables.push(table);
                }
                "view" => {
                    let note = format!("view {name} is ignored: a data cluster has no views");
                    found.notes.push(note);
                }
                SHADOW => {}
                _ => found.refuse(
                    format!("table {name}"),
                    "it is a virtual table",
                    "Drop it, or copy its rows into an ordinary table.",
                ),
            }
        }
        self.find_triggers(&mut found)?;
        Ok(found)
    }

    fn table(&self, listed: &TableListRow, found: &mut Existing) -> Result<Table, StorageError> {
        let name = &listed.name;
        let definition = tokens(&self.definition("table", name)?);
        refuse_clauses(&definition, name, found);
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
            column.not_null = true;
            column.identity = Some(self.numbering(name, only)?);
        }
        if !key.is_empty() {
            table
                .constraints
                .insert(0, Constraint::key(ConstraintKind::PrimaryKey, key));
        }
        table.columns = columns;
        clauses::add_expressions(&definition, &mut table, found);
        self.add_indexes(&mut table, found)?;
        self.add_foreign_keys(&mut table, &definition, found)?;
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
                identity: None,
                generated: None,
            };
            Ok((column, row.get::<_, i64>(4)?))
        })?;
        let mut columns = Vec::new();
        let mut key = Vec::new();
        for (mut column, position) in read {
            let object = format!("column {} of table {table}", column.name);
            if position > 0 {
                key.push((position, column.name.clone()));
            }
            match &column.ty {
                None => {
                    let reason = match column.declared.as_str() {
                        "" => "it has no type".to_owned(),
                        other => format!("a data cluster does not have the type {other}"),
                    };
                    found.refuse(&object, reason, "Create the table again with another type.");
                }
                Some(ty) => {
                    let default = column.default.take();
                    let translated = default
                        .as_ref()
                        .map(|sql| expression::value(sql, Dialect::Sqlite, &[], ty));
                    if translated == Some(None) {
                        let sql = default.unwrap_or_default();
                        let reason = format!("its default {sql} may differ in PostgreSQL");
                        found.refuse(&object, reason, "Create the table again with a constant.");
                    }
                    column.default = translated.flatten().filter(|text| text != "NULL");
                }
            }
            columns.push(column);
        }
        key.sort();
        Ok((columns, key.into_iter().map(|(_, name)| name).collect()))
    }

    /// The numbering of a column that is the table's rowid.
    fn numbering(&self, table: &str, column: &str) -> Result<Identity, StorageError> {
        let schema = quote(self.schema);
        let name = quote(table);
        let last = format!("SELECT max(rowid) FROM {schema}.{name}");
        let last: Option<i64> = self.connection.query_row(&last, [], |row| row.get(0))?;
        // The table exists only if some column is AUTOINCREMENT.
        let sql = "SELECT 1 FROM pragma_table_list WHERE schema = ?1 AND name = 'sqlite_sequence'";
        let counted = self.connection.prepare(sql)?.exists([self.schema])?;
        let allocated: Option<i64> = if counted {
            let sql = format!("SELECT seq FROM {schema}.sqlite_sequence WHERE name = ?1");
            let mut found = self.connection.prepare(&sql)?;
            found.query_row([table], |row| row.get(0)).optional()?
        } else {
            None
        };
        let name = format!("{table}_{column}_seq");
        Ok(Identity::counting(
            name,
            (table, column),
            Type::Int8,
            last.max(allocated),
        ))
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
            let binary = parts.iter().all(|(.., collation)| collation == "BINARY");
            let named: Option<Vec<String>> = parts.iter().map(|(name, ..)| name.clone()).collect();
            let object = format!("index {} of table {}", index.name, table.name);
            let Some(columns) = named.filter(|_| binary && !index.partial) else {
                let reason = "it has expressions, a condition or a collation";
                match index.unique {
                    true if index.origin == "c" => {
                        let advice = "Drop it, and create one in the data cluster later.";
                        found.refuse(
                            object,
                            reason,
                            advice_with_statement(
                                advice,
                                &format!("DROP INDEX {}", quote(&index.name)),
                            ),
                        );
                    }
                    true => found.refuse(object, reason, "Replace it by an index over columns."),
                    false => found.notes.push(format!("{object} is ignored: {reason}")),
                }
                continue;
            };
            if index.origin == "u" {
                let constraint = Constraint::key(ConstraintKind::Unique, columns);
                table.constraints.push(constraint);
                continue;
            }
            let descending = parts.iter().map(|(_, descending, _)| *descending);
            let parts = columns.iter().map(|it| quote(it)).zip(descending);
            let index = Index::over(&table.name, index.name, index.unique, parts);
            table.indexes.push(Index {
                columns: Some(columns),
                ..index
            });
        }
        Ok(())
    }

    /// Returns the name of the table that replaced a renamed one, by removing the prefix and a
    /// trailing number. Other names are returned unchanged.
    fn successor(&self, table: String) -> Result<String, StorageError> {
        let Some(name) = table.strip_prefix(KEPT_PREFIX) else {
            return Ok(table);
        };
        let sql = "SELECT name FROM pragma_table_list WHERE schema = ?2 \
                   AND (name = ?1 OR name || '_' = rtrim(?1, '0123456789')) ORDER BY name";
        let mut found = self.rows(sql, params![name, self.schema], |row| row.get(0))?;
        Ok(found.pop().unwrap_or(table))
    }

    fn add_foreign_keys(
        &self,
        table: &mut Table,
        definition: &[Token],
        found: &mut Existing,
    ) -> Result<(), StorageError> {
        let sql = "SELECT id, \"table\", \"from\", \"to\", on_update, on_delete \
                   FROM pragma_foreign_key_list(?1, ?2) ORDER BY id, seq";
        let parts = self.rows(sql, params![table.name, self.schema], ForeignPart::read)?;
        let keys = parts.chunk_by(|a, b| a.id == b.id).count();
        let deferred = definition.iter().filter(|it| it.is("DEFERRED")).count();
        if deferred != 0 && deferred != keys {
            found.refuse(
                format!("table {}", table.name),
                "only some of its foreign keys are deferred",
                "Create the table again with either all or none deferred.",
            );
        }
        for parts in parts.chunk_by(|a, b| a.id == b.id) {
            let first = &parts[0];
            let (parent, parent_columns) = self.parent(parts)?;
            let parent = self.successor(parent)?;
            let columns: Vec<String> = parts.iter().map(|part| part.from.clone()).collect();
            let mut key = Constraint::foreign_key(
                columns,
                (parent, parent_columns),
                &first.on_delete,
                &first.on_update,
            );
            if deferred > 0 {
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

    fn find_triggers(&self, found: &mut Existing) -> Result<(), StorageError> {
        let sql = format!(
            "SELECT name, tbl_name FROM {}.sqlite_schema WHERE type = 'trigger' \
             AND instr(name, '{RESERVED_PREFIX}') <> 1 \
             AND substr(tbl_name, 1, {}) <> '{RESERVED_PREFIX}' ORDER BY name",
            quote(self.schema),
            RESERVED_PREFIX.len()
        );
        let triggers = self.rows(&sql, [], |row| {
            Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?))
        })?;
        for (name, table) in triggers {
            found.refuse_trigger(format!("trigger {name} of table {table}"), &quote(&name));
        }
        Ok(())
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

/// Refuses clauses that change the meaning of the table's statements.
fn refuse_clauses(definition: &[Token], table: &str, found: &mut Existing) {
    let mut refuse = |reason: String| {
        let advice = "Create the table again without it.";
        found.refuse(format!("table {table}"), reason, advice);
    };
    for pair in definition.windows(2) {
        match pair {
            [clause, Token::Word(name)]
                if clause.is("COLLATE") && !name.eq_ignore_ascii_case("BINARY") =>
            {
                refuse(format!("a column has the collation {name}"));
            }
            [clause, Token::Word(action)]
                if clause.is("CONFLICT") && !action.eq_ignore_ascii_case("ABORT") =>
            {
                refuse(format!("it has the clause ON CONFLICT {action}"));
            }
            _ => {}
        }
    }
}

/// Returns the type that a data cluster has for a declared one. SQLite does not
/// enforce lengths, so they are left out.
pub(super) fn column_type(declared: &str) -> Option<Type> {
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
        _ if ["CHAR", "CLOB", "TEXT"].iter().any(|it| name.contains(it)) => Type::Text,
        _ if name.contains("BLOB") => Type::Bytea,
        _ if ["REAL", "FLOA", "DOUB"].iter().any(|it| name.contains(it)) => Type::Float8,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
