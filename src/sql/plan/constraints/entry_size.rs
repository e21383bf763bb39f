//! The maximum size of index entries. PostgreSQL has one, MySQL a slightly
//! larger one, SQLite has none.
//!
//! It applies while a data cluster has a replica in a database server, which
//! could not store the row otherwise. The limit is for the values as they are;
//! PostgreSQL itself may compress them first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{IndexKey, PrimaryKey, Table};
use pyql_types::packed::Kind;
use pyql_types::packed::vector::Vector;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, ordered};

/// The maximum number of bytes in a B-tree entry of PostgreSQL.
pub const ENTRY_BYTES_MAX: usize = 2704;

/// The number of bytes of an entry besides its values.
pub const HEADER_BYTES: usize = 16;

/// The bytes for the length and alignment of a value. A value of fixed size takes twice as many.
pub const WORD: usize = 8;

/// The indexes of a table whose entries may be too large.
pub(super) struct EntrySizes {
    indexes: Vec<(String, Vec<usize>)>,
    applies: Arc<AtomicBool>,
}

impl EntrySizes {
    pub(super) fn new(table: &Table, applies: Arc<AtomicBool>) -> EntrySizes {
        let declared = match &table.key {
            PrimaryKey::Declared { name, .. } => Some((name.clone(), table.key_positions())),
            _ => None,
        };
        let trees = table
            .built_indexes()
            .filter(|index| index.options.method != IndexMethod::Hash);
        let others = trees.map(|index| {
            let columns = index.columns.iter().filter_map(|part| match &part.key {
                IndexKey::Column(id) => table.position(*id),
                IndexKey::Expression(..) => None,
            });
            (index.name.clone(), columns.collect())
        });
        let varies = |position: &usize| has_any_length(&table.columns[*position].ty);
        let indexes = declared.into_iter().chain(others);
        EntrySizes {
            indexes: indexes
                .filter(|(_, positions)| positions.iter().any(varies))
                .collect(),
            applies,
        }
    }

    /// Whether the limit on index entries applies to the data cluster.
    pub(super) fn applies(&self) -> bool {
        self.applies.load(Ordering::Relaxed)
    }

    /// Whether the column at this position is in an index whose entries may be too large.
    pub(super) fn covers(&self, position: usize) -> bool {
        self.indexes
            .iter()
            .any(|(_, positions)| positions.contains(&position))
    }

    /// Fails with 54000 if the row has a value that is too large for an index.
    pub(super) fn check(&self, row: &Row) -> Result<()> {
        if self.indexes.is_empty() || !self.applies() {
            return Ok(());
        }
        for (name, positions) in &self.indexes {
            check(name, positions.iter().map(|position| &row[*position]))?;
        }
        Ok(())
    }

    /// Like [`EntrySizes::check`] for the values of one index entry.
    pub(super) fn check_values(&self, index: &str, values: &[Value]) -> Result<()> {
        if self.applies() {
            check(index, values.iter())
        } else {
            Ok(())
        }
    }
}

/// Whether an entry with these values is small enough.
pub fn fits<'a>(values: impl Iterator<Item = &'a Value>) -> bool {
    entry_bytes(values) <= ENTRY_BYTES_MAX
}

fn entry_bytes<'a>(values: impl Iterator<Item = &'a Value>) -> usize {
    HEADER_BYTES + values.map(size).sum::<usize>()
}

fn check<'a>(index: &str, values: impl Iterator<Item = &'a Value>) -> Result<()> {
    let bytes = entry_bytes(values);
    if bytes <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "index row size {bytes} exceeds btree version 4 maximum {ENTRY_BYTES_MAX} for index \
         \"{index}\""
    );
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .hint("A replica in a PostgreSQL or MySQL database cannot index larger values."))
}

fn has_any_length(ty: &Type) -> bool {
    ty.is_string()
        || matches!(
            ty,
            Type::Bytea
                | Type::Numeric(_)
                | Type::Jsonb
                | Type::Array(_)
                | Type::Defined(_)
                | Type::Packed(..)
        )
}

fn size(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Text(text) | Value::Json(text) => text.len() + WORD,
        // In both servers, short numbers take more room than their text.
        Value::Jsonb(text) => text.len().max(ordered::encode([value]).len()) + WORD,
        Value::Bytes(bytes) => bytes.len() + WORD,
        // Two bytes for four digits.
        Value::Numeric(number) => number.to_string().len() / 2 + WORD,
        Value::Enum(text) | Value::Citext(text) | Value::AsciiCitext(text) => text.len() + WORD,
        Value::Array(array) => {
            let header = (3 + array.dimensions.len()) * WORD + array.values.len() / 8;
            header + array.values.iter().map(size).sum::<usize>()
        }
        Value::Record(_) => {
            pyql_types::text::to_text(value, &Type::Record, Io::stored()).len() + WORD
        }
        // PostgreSQL has a header for each lexeme and operator.
        Value::Packed(Kind::Tsvector | Kind::Tsquery, _) => 3 * ordered::encode([value]).len(),
        // A PostgreSQL mirror has `real[]`.
        Value::Packed(kind, _) if kind.is_vector() => 4 * Vector::of(value).dimensions() + 4 * WORD,
        Value::Packed(..) => ordered::encode([value]).len() + 2 * WORD,
        _ => 2 * WORD,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_entries_are_refused() {
        let text = |length| Value::text("x".repeat(length));
        let refused = |values: &[Value]| check("i", values.iter()).is_err();
        assert!(!refused(&[text(2600), Value::Int(1)]));
        assert!(refused(&[text(2700)]));
        assert!(refused(&[text(1400), text(1400)]));
        assert!(!refused(&[Value::Null]));
    }
}
