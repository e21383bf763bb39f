//! Reads the file of an embedded replica as a backup, when no intact log or replica is left.
//!
//! Only the log has the positions of sequences, so they are derived from the rows.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::Format;
use pyql_catalog::schema::{Column, Schema, Sequence, Table};
use pyql_catalog::stored_sql::ObjectRef;
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_engine::StorageError;
use pyql_engine::copy::beside;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::Value;
use pyql_types::id::ClusterId;
use uuid::Uuid;

use super::export::Export;
use super::format::{Definitions, Head};
use super::row_source::RowSource;
use super::rows::key_of;

impl Export {
    /// Opens a copy of a replica's file as the backup with this id. The copy is made in `scratch`.
    /// Fails with XX001 if the rows have more damage than one flipped bit per page.
    pub fn of_replica(
        id: Uuid,
        file: &Path,
        scratch: &Path,
        (owner, name): (&str, &str),
    ) -> Result<Export> {
        let unusable = |state: SqlState, cause: String| {
            Error::new(
                state,
                format!("{} cannot be restored: {cause}", file.display()),
            )
        };
        let damaged = |error: StorageError| unusable(SqlState::DATA_CORRUPTED, error.to_string());
        let copy = scratch.join("replica.db");
        let modified = copy_unchanged(file, &copy)
            .map_err(|error| unusable(SqlState::IO_ERROR, error.to_string()))?;
        pyql_sqlite::copy::correct(&copy).map_err(damaged)?;
        let mut reader = TransferSource::open(&copy).map_err(damaged)?;
        let mut schema = reader.schema.without_imports();
        schema.native = Default::default();
        let (rows, sequence_values) = scan(&mut reader, &schema).map_err(damaged)?;
        let head = Head {
            format: Format::own(),
            group: Uuid::nil(),
            epoch: 0,
            cluster: ClusterId(Uuid::nil()),
            name: name.to_owned(),
            owner: owner.to_owned(),
            index: reader.log_position.applied,
            time: modified
                .duration_since(UNIX_EPOCH)
                .map_or(0, |duration| duration.as_micros() as i64),
            rows,
            lacks_imports: false,
            lacks: Vec::new(),
        };
        // A restore finds the roles by their ids.
        let definitions = Definitions {
            schema: Arc::new(schema),
            sequence_values,
            roles: Default::default(),
            settings: Default::default(),
            sharers: Default::default(),
            granted: Default::default(),
        };
        Ok(Export::new(
            id,
            head,
            definitions,
            RowSource::of_file(reader, None),
        ))
    }
}

/// Copies a database with its write-ahead log, and returns when they were last written.
fn copy_unchanged(file: &Path, copy: &Path) -> io::Result<SystemTime> {
    let modified = || {
        ["", "-wal"].map(|suffix| {
            beside(file, suffix)
                .metadata()
                .and_then(|metadata| metadata.modified())
                .ok()
        })
    };
    let before = modified();
    std::fs::copy(file, copy)?;
    if before[1].is_some() {
        std::fs::copy(beside(file, "-wal"), beside(copy, "-wal"))?;
    }
    if modified() != before {
        return Err(io::Error::other(
            "it is being written; stop the database's clients",
        ));
    }
    Ok(before[0].max(before[1]).unwrap_or(UNIX_EPOCH))
}

/// Counts the rows, and finds the last value of each sequence in the columns that it numbers.
fn scan(
    reader: &mut TransferSource,
    schema: &Schema,
) -> Result<(u64, SequenceValues), StorageError> {
    let mut count = 0;
    let mut values = SequenceValues::default();
    for table in schema.tables.values() {
        let mut numbered = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            let own = schema
                .sequences
                .values()
                .filter(|sequence| numbers(schema, sequence, table, column));
            numbered.extend(own.map(|sequence| (at, sequence)));
        }
        let mut page = reader.stored_rows(table, None)?;
        while let Some(after) = page.last().map(|row| key_of(table, row)) {
            count += page.len() as u64;
            for &(at, sequence) in &numbered {
                let used = page.iter().filter_map(|row| match row[at] {
                    Value::Int(number) if (sequence.min..=sequence.max).contains(&number) => {
                        Some(number)
                    }
                    _ => None,
                });
                let used = used.chain(values.get(&sequence.id).map(|value| value.last_value));
                let last = if sequence.increment > 0 {
                    used.max()
                } else {
                    used.min()
                };
                if let Some(last_value) = last {
                    values.insert(
                        sequence.id,
                        SequenceValue {
                            last_value,
                            is_called: true,
                        },
                    );
                }
            }
            page = reader.stored_rows(table, Some(after))?;
        }
    }
    Ok((count, values))
}

/// Whether a sequence numbers a column, or the same column of a partition's ancestor.
fn numbers(schema: &Schema, sequence: &Sequence, table: &Table, column: &Column) -> bool {
    let object = ObjectRef::Relation(sequence.id.0);
    let mut tables = schema.lineage(table.id).filter_map(|id| schema.table(id));
    tables.any(|table| {
        // Unlike `column_named`, this finds the hidden key, which has a sequence too.
        let same = table
            .columns
            .iter()
            .find(|candidate| candidate.name == column.name);
        same.is_some_and(|column| {
            sequence.owner == Some((table.id, column.id))
                || column
                    .identity
                    .iter()
                    .any(|identity| identity.sequence == sequence.id)
                || column
                    .default
                    .iter()
                    .any(|default| default.depends_on(object))
        })
    })
}
