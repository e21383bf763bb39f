//! Turns the tables of a replica into ordinary ones, so that other programs can
//! use them without pyql.
//!
//! Dates and times become text, numbers with decimals NUMERIC, or TEXT if SQLite
//! would change one of them. [`Writer::release_losses`] names what is left out.

use std::sync::Arc;

use pyql_base::error::Error;
use pyql_catalog::SequenceValues;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Identity, Index, IndexKey, Namespace, Schema, Sequence, Table};
use pyql_catalog::source_limits::without_limits;
use pyql_engine::StorageError;
use pyql_engine::ownership::releasable;
use pyql_engine::release::{Losses, as_row_of, row_holders, without_partitions};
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

const WEAKER_TYPES: &str =
    "SQLite enforces no lengths or precisions, and citext ignores only the case of ASCII letters";

impl Writer {
    /// Names what the tables would lack after a [release](Writer::release).
    pub fn release_losses(&self) -> Result<Losses, StorageError> {
        let connection = self.connection();
        let mut losses = Losses::default();
        let stored = own_schema(connection, &mut losses)?;
        let ordinary = ordinary_schema(connection, &stored)?;
        losses.note_partitions(&stored);
        losses.note(WEAKER_TYPES.to_owned());
        for table in ordinary.visible_tables() {
            if let Some(old) = stored.table(table.id) {
                compare(old, table, &stored, &mut losses);
            }
        }
        Ok(losses)
    }

    /// Ends the replica in a user's file. `logged` has the positions of sequences in the log, and is
    /// empty without it.
    pub fn release(self, logged: &SequenceValues) -> Result<(), StorageError> {
        self.change_all(|connection| {
            // Only the tables themselves are renamed, not what refers to them.
            connection.execute_batch("PRAGMA legacy_alter_table = ON; BEGIN IMMEDIATE")?;
            let schema = own_schema(connection, &mut Losses::default())?;
            fence::remove(connection, None)?;
            for name in [fence::FENCE, MAY_REPLACE] {
                connection.execute_batch(&format!("DROP TABLE IF EXISTS {name}"))?;
            }
            let ordinary = ordinary_schema(connection, &schema)?;
            let positions = at_release(&schema, logged, &sequences::load(connection)?);
            for table in schema.visible_tables() {
                // A partition's rows go to its parent.
                let Some(new) = ordinary.table(table.id) else {
                    continue;
                };
                convert(connection, [table, new], [&schema, &ordinary])?;
                if let Some(sequence) = counted_by(table, new, &schema)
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

/// The mirror's schema, without the tables that are no longer pyql's.
fn own_schema(connection: &Connection, losses: &mut Losses) -> Result<Schema, StorageError> {
    let schema = stored_schema::load(connection)?;
    let found = inventory(connection, &MIRROR.names_of_tables(&schema))?;
    let own = releasable(&schema, |table| found.owns(&MIRROR.table_name(table)));
    losses.note_missing_tables(&schema, &own);
    Ok(without_limits(own))
}

/// Records what the ordinary table `new` lacks.
fn compare(old: &Table, new: &Table, schema: &Schema, losses: &mut Losses) {
    let table = old.flat_name();
    if new.storage_name() != table {
        losses.note(format!("table {table} is named {}", new.storage_name()));
    }
    for ((_, had), (_, has)) in old.visible().zip(new.visible()) {
        let column = format!("column {} of table {table}", had.name);
        if has.name != had.name {
            losses.note(format!("{column} is named {}", has.name));
        }
        let has_default = had.default.is_some() || had.identity.is_some();
        if has_default && has.default.is_none() && has.identity.is_none() {
            losses.leave_out(&format!("the default of {column}"));
        }
        if had.generated.is_some() {
            losses.leave_out(&format!("the expression of {column}"));
        }
        if let Some(domain) = &had.domain {
            losses.leave_out(&format!("the domain {domain} of {column}"));
        }
        if has.ty != had.ty {
            losses.note(format!(
                "{column} becomes TEXT, which accepts any value and sorts as text"
            ));
        }
    }
    for check in &old.checks {
        losses.leave_out_check(old, check, "SQLite gets no checks");
    }
    for key in &old.foreign_keys {
        if new.foreign_keys.iter().all(|kept| kept.id != key.id) {
            losses.leave_out(&format!("foreign key {} of table {table}", key.name));
        }
    }
    for index in old.indexes.iter().filter(|index| !is_constraint(index)) {
        let object = format!("index {} of table {table}", index.name);
        if (index.unique || index.is_exclusion()) && !is_generated(&index.name) {
            losses.leave_out(&object);
        } else if plain_parts(index, new).is_none() || !index.is_built() {
            losses.note(format!("{object} is left out"));
        }
    }
    let sequence = counted_by(old, new, schema);
    if sequence.is_some_and(|sequence| sequence.increment != 1) {
        losses.note(format!("the key of table {table} counts in steps of 1"));
    }
}

/// The columns of an index that enforces nothing, as SQL; `None` for any other index, and for expressions.
fn plain_parts(index: &Index, table: &Table) -> Option<String> {
    let parts = index.columns.iter().map(|part| match part.key {
        IndexKey::Column(id) if !index.unique && !index.is_exclusion() => {
            let order = if part.descending { " DESC" } else { "" };
            Some(format!("{}{order}", column_names(table, &[id])))
        }
        _ => None,
    });
    Some(parts.collect::<Option<Vec<_>>>()?.join(", "))
}

/// The sequence that numbered the column which has AUTOINCREMENT in the ordinary table.
fn counted_by<'a>(old: &'a Table, new: &Table, schema: &'a Schema) -> Option<&'a Sequence> {
    let (position, _) = new
        .visible()
        .find(|(_, column)| column.identity.is_some())?;
    stored::numbering_sequence(old.columns.get(position)?, schema)
}

/// Creates a table again as other programs would, with its rows.
fn convert(
    connection: &Connection,
    [old, table]: [&Table; 2],
    [stored, ordinary]: [&Schema; 2],
) -> Result<(), StorageError> {
    let name = quote(&table.storage_name());
    let former = quote(&old.storage_name());
    connection.execute_batch(&format!("ALTER TABLE {former} RENAME TO {OLD}"))?;
    connection.execute_batch(&create_table(&table.storage_name(), ordinary).map_err(failed)?)?;
    for holder in row_holders(stored, old.id) {
        let from = if holder.id == old.id {
            OLD.to_owned()
        } else {
            quote(&holder.storage_name())
        };
        copy_rows(connection, &from, [holder, old, table])?;
        connection.execute_batch(&format!("DROP TABLE {from}"))?;
    }
    for index in old.built_indexes() {
        if let Some(columns) = plain_parts(index, table) {
            let index = quote(&free_name(connection, &index.name)?);
            connection.execute_batch(&format!("CREATE INDEX {index} ON {name} ({columns})"))?;
        }
    }
    Ok(())
}

/// Copies the rows that `holder` has of the table `old`, under the name `from`, to the ordinary table.
fn copy_rows(
    connection: &Connection,
    from: &str,
    [holder, old, table]: [&Table; 3],
) -> Result<(), StorageError> {
    let name = quote(&table.storage_name());
    let marks = vec!["?"; table.visible().count()].join(", ");
    let mut insert = connection.prepare(&format!("INSERT INTO {name} VALUES ({marks})"))?;
    let mut select = connection.prepare(&format!("SELECT {} FROM {from}", all_names(holder)))?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        let row = as_row_of(old, holder, stored_row(row, holder).map_err(failed)?);
        let values = table.visible().map(|(position, column)| {
            let stored_as = &old.columns[position].ty;
            ordinary(&row[position], stored_as, column.ty == Type::Text)
        });
        let values: Vec<_> = values.collect::<Result<_, _>>().map_err(failed)?;
        insert.execute(params_from_iter(values))?;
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
fn ordinary_schema(connection: &Connection, stored: &Schema) -> Result<Schema, StorageError> {
    let schema = &without_partitions(stored);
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
            .retain(|key| key.delete_columns.is_empty());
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
                || matches!(column.ty, Type::Numeric(_))
                    && !fits(connection, &row_holders(stored, old.id), &column.name)?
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

/// Whether SQLite's numbers can represent all values that these tables have in a numeric column.
fn fits(connection: &Connection, tables: &[&Arc<Table>], name: &str) -> Result<bool, StorageError> {
    for table in tables {
        let Some((_, column)) = table.column_named(name) else {
            continue;
        };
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
    }
    Ok(true)
}

fn failed(error: Error) -> StorageError {
    StorageError::failed(error.to_string())
}
