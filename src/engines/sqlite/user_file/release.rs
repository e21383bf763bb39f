//! Turns the tables of a replica into ordinary ones, so that other programs can
//! use them without pyql.
//!
//! Dates and times become text, numbers with decimals NUMERIC, or TEXT if SQLite
//! would change one of them. Checks, defaults that are not constant, and unique
//! indexes with conditions or expressions are left out.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_catalog::SequenceValues;
use pyql_catalog::schema::{Column, Identity, Index, IndexKey, Namespace, Schema, Sequence, Table};
use pyql_engine::StorageError;
use pyql_engine::ownership::releasable;
use pyql_engine::sequences::at_release;
use pyql_executor::layout::{all_names, key_columns, names as column_names};
use pyql_executor::values::stored_row;
use pyql_expression::stored;
use pyql_types::Type;
use pyql_types::id::ObjectId;
use pyql_types::name::quote;
use rusqlite::{Connection, params_from_iter};

use super::inventory::{MAY_REPLACE, MIRROR, inventory};
use super::name_conflicts::free_name;
use super::{OWN, fence, names, sequences, stays};
use crate::database::{create_table, exact_number, ordinary};
use crate::stored_schema;
use crate::writer::Writer;

/// The name of a table while its rows are copied.
const OLD: &str = "_pyql_old";

impl Writer {
    /// Ends the replica in a user's file. `logged` has the positions of sequences in the log, and is
    /// empty without it.
    pub fn release(self, logged: &SequenceValues) -> Result<(), StorageError> {
        self.change_all(|connection| {
            // Only the tables themselves are renamed, not what refers to them.
            connection.execute_batch("PRAGMA legacy_alter_table = ON; BEGIN IMMEDIATE")?;
            let schema = stored_schema::load(connection)?;
            let found = inventory(connection, &MIRROR.names_of_tables(&schema))?;
            let schema = releasable(&schema, |table| found.owns(&MIRROR.table_name(table)));
            fence::remove(connection, None)?;
            for name in [fence::FENCE, MAY_REPLACE] {
                connection.execute_batch(&format!("DROP TABLE IF EXISTS {name}"))?;
            }
            let ordinary = ordinary_schema(connection, &schema)?;
            let positions = at_release(&schema, logged, &sequences::load(connection)?);
            for table in schema.visible_tables() {
                convert(connection, table, &ordinary)?;
                if let Some(new) = ordinary.table(table.id)
                    && let Some(sequence) = counted_by(table, new, &schema)
                    && let Some(value) = positions.get(&sequence.id)
                {
                    sequences::raise_counter(connection, &new.storage_name(), sequence, *value)?;
                }
            }
            for name in names(connection, &["table"])? {
                if name.starts_with(OWN) && !stays(&name) {
                    connection.execute_batch(&format!("DROP TABLE {}", quote(&name)))?;
                }
            }
            connection.execute_batch("COMMIT")?;
            // The owner may copy the file without its write-ahead log.
            let moved = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
            if let Err(error) = moved {
                tracing::warn!(%error, "the checkpoint after a replica's release failed");
            }
            Ok(())
        })
    }
}

/// The sequence that numbered the column which has AUTOINCREMENT in the ordinary table.
fn counted_by<'a>(old: &'a Table, new: &Table, schema: &'a Schema) -> Option<&'a Sequence> {
    let (position, _) = new
        .visible()
        .find(|(_, column)| column.identity.is_some())?;
    stored::numbering_sequence(old.columns.get(position)?, schema)
}

/// Creates a table again as other programs would, with its rows.
fn convert(connection: &Connection, old: &Table, schema: &Schema) -> Result<(), StorageError> {
    let table = schema.table(old.id);
    let table = table.ok_or_else(|| StorageError::failed(format!("no table {}", old.name)))?;
    let name = quote(&table.storage_name());
    let stored = quote(&old.storage_name());
    connection.execute_batch(&format!("ALTER TABLE {stored} RENAME TO {OLD}"))?;
    connection.execute_batch(&create_table(&table.storage_name(), schema).map_err(failed)?)?;
    let marks = vec!["?"; table.visible().count()].join(", ");
    let mut insert = connection.prepare(&format!("INSERT INTO {name} VALUES ({marks})"))?;
    let mut select = connection.prepare(&format!("SELECT {} FROM {OLD}", all_names(old)))?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let row = stored_row(row, old).map_err(failed)?;
        let values = table.visible().map(|(position, column)| {
            let stored_as = &old.columns[position].ty;
            ordinary(&row[position], stored_as, column.ty == Type::Text)
        });
        let values: Vec<_> = values.collect::<Result<_, _>>().map_err(failed)?;
        insert.execute(params_from_iter(values))?;
    }
    drop(rows);
    drop(select);
    connection.execute_batch(&format!("DROP TABLE {OLD}"))?;
    for index in old.built_indexes().filter(|index| !is_constraint(index)) {
        let columns = index.columns.iter().map(|part| match part.key {
            IndexKey::Column(id) => {
                let order = if part.descending { " DESC" } else { "" };
                Some(format!("{}{order}", column_names(table, &[id])))
            }
            IndexKey::Expression(..) => None,
        });
        let columns: Option<Vec<String>> = columns.collect();
        let columns = match columns {
            Some(columns) if !index.unique && !index.is_exclusion() => columns,
            _ => {
                tracing::warn!(index = index.name, table = old.name, "an index is left out");
                continue;
            }
        };
        let index = quote(&free_name(connection, &index.name)?);
        let columns = columns.join(", ");
        connection.execute_batch(&format!("CREATE INDEX {index} ON {name} ({columns})"))?;
    }
    Ok(())
}

/// Whether SQLite can enforce an index as a constraint of its table.
fn is_constraint(index: &Index) -> bool {
    let mut keys = index.columns.iter().map(|part| &part.key);
    let is_plain = keys.all(|key| matches!(key, IndexKey::Column(_)));
    index.unique && is_plain && index.predicate.is_none() && !index.nulls_not_distinct
}

/// Returns the schema with only what SQLite can have.
fn ordinary_schema(connection: &Connection, schema: &Schema) -> Result<Schema, StorageError> {
    let mut ordinary = schema.clone();
    for old in schema.tables.values() {
        let mut table = Table::clone(old);
        // The names that pyql has made lose their first character, so that they are not reserved.
        if old.is_stored_by_id {
            table.name = free_name(connection, &old.storage_name()[1..])?;
            table.namespace = Namespace::Public;
            table.is_stored_by_id = false;
        }
        table.indexes.retain(is_constraint);
        table
            .foreign_keys
            .retain(|key| !key.to_partitions && key.delete_columns.is_empty());
        let key = key_columns(old);
        for column in &mut table.columns {
            // A table of SQLite needs a column.
            column.hidden &= old.visible().next().is_some();
            let is_numbered = stored::numbering_sequence(column, schema).is_some();
            let default = column.default.take();
            let is_key = key == [column.id] && column.ty.is_integer();
            column.identity = match column.identity.take() {
                Some(identity) if is_key => Some(identity),
                None if is_key && is_numbered => Some(Identity {
                    always: false,
                    sequence: ObjectId(0),
                }),
                _ => None,
            };
            column.default =
                default.filter(|sql| stored::is_literal(sql, schema) && column.ty != Type::Bytea);
            if matches!(
                column.ty,
                Type::Array(_) | Type::Defined(_) | Type::Packed(..)
            ) && !column.ty.is_citext()
                || matches!(column.ty, Type::Numeric(_)) && !fits(connection, old, column)?
            {
                column.ty = Type::Text;
            }
        }
        for column in table
            .columns
            .iter_mut()
            .filter(|column| column.is_stored_by_id)
        {
            column.name = stored::unused_name(&column.storage_name()[1..], |name| {
                old.columns
                    .iter()
                    .any(|other| other.name.eq_ignore_ascii_case(name))
            });
            column.is_stored_by_id = false;
        }
        ordinary.tables.insert(table.id, Arc::new(table));
    }
    Ok(ordinary)
}

/// Whether SQLite's numbers can represent all values of a numeric column.
fn fits(connection: &Connection, table: &Table, column: &Column) -> Result<bool, StorageError> {
    let column = quote(&column.storage_name());
    let table = quote(&table.storage_name());
    let sql = format!("SELECT {column} FROM {table} WHERE {column} IS NOT NULL");
    let mut statement = connection.prepare(&sql)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        if exact_number(&row.get::<_, String>(0)?).is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn failed(error: Error) -> StorageError {
    StorageError::failed(error.to_string())
}
