//! The maximum size of index entries. PostgreSQL has one, MySQL a slightly
//! larger one, SQLite has none.
//!
//! It applies while a data cluster has a replica in a database server, which
//! could not store the row otherwise. PostgreSQL compresses long values first, and MySQL does not.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{CommentTarget, IndexKey, PrimaryKey, Schema, Table};
use pyql_types::packed::Kind;
use pyql_types::packed::vector::Vector;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, ordered};

use super::KeyPart;

/// The maximum number of bytes in a B-tree entry of PostgreSQL.
pub const ENTRY_BYTES_MAX: usize = 2704;

/// The number of bytes of an entry besides its values.
pub const HEADER_BYTES: usize = 16;

/// The bytes for the length and alignment of a value. A value of fixed size takes twice as many.
pub const WORD: usize = 8;

/// The length from which PostgreSQL tries to compress a value in an index.
const COMPRESSED_BYTES_MIN: usize = 507;

/// The longest repetition that pglz encodes in two bytes and in three, and its greatest distance.
const SHORT_MATCH_MAX: usize = 17;
const MATCH_MAX: usize = 273;
const DISTANCE_MAX: usize = 4094;

/// pglz gives up if it has found no repetition within this much of its output.
const FIRST_MATCH_BYTES_MAX: usize = 1024;

/// Which engines limit the index entries of a data cluster. By default, none does.
#[derive(Default)]
pub struct EntryLimit {
    has_postgres: AtomicBool,
    has_mysql: AtomicBool,
}

impl EntryLimit {
    /// Records the engines of all replicas.
    pub fn set(&self, engines: impl Iterator<Item = EngineKind>) {
        let engines: Vec<_> = engines.collect();
        let has = |engine| engines.contains(&engine);
        self.has_mysql
            .store(has(EngineKind::Mysql), Ordering::Relaxed);
        self.has_postgres
            .store(has(EngineKind::Postgres), Ordering::Relaxed);
    }

    /// Whether any engine has a limit.
    pub fn applies(&self) -> bool {
        self.has_postgres.load(Ordering::Relaxed) || self.has_mysql.load(Ordering::Relaxed)
    }

    fn check<'a>(
        &self,
        index: &str,
        values: impl Iterator<Item = (&'a Value, Layout)> + Clone,
    ) -> Result<()> {
        let mut bytes = entry_bytes(values.clone().map(|(value, _)| value));
        if bytes > ENTRY_BYTES_MAX && !self.has_mysql.load(Ordering::Relaxed) {
            bytes = bytes_in_postgres(values);
        }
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
}

/// How PostgreSQL stores the values of one column of an index.
#[derive(Clone, Copy)]
enum Layout {
    /// In this many bytes, which begin at a multiple of `alignment`.
    Fixed { bytes: usize, alignment: usize },
    /// After their length, as with STORAGE PLAIN or EXTERNAL.
    Uncompressed,
    /// Like `Uncompressed`, but long values are compressed.
    Compressed,
}

impl Layout {
    /// `storage` is the letter of `pg_attribute.attstorage`, if the user has set it.
    fn of(ty: &Type, storage: Option<char>) -> Layout {
        match (usize::try_from(ty.length()), storage) {
            (Ok(bytes), _) if *ty == Type::Uuid => Layout::Fixed {
                bytes,
                alignment: 1,
            },
            (Ok(bytes), _) => Layout::Fixed {
                bytes,
                alignment: bytes.next_power_of_two().min(WORD),
            },
            (_, Some('p' | 'e')) => Layout::Uncompressed,
            _ => Layout::Compressed,
        }
    }

    /// Where a value ends that is stored after `start` bytes. The size is exact for fixed sizes and
    /// for uncompressed texts and bytes, and an estimate otherwise.
    fn end_of(self, value: &Value, start: usize) -> usize {
        const LENGTH_BYTES: usize = 4;
        const SHORT_BYTES_MAX: usize = 126;
        let content: &[u8] = match (value, self) {
            (Value::Null, _) => return start,
            (_, Layout::Fixed { bytes, alignment }) => {
                return start.next_multiple_of(alignment) + bytes;
            }
            (Value::Text(text) | Value::Citext(text) | Value::AsciiCitext(text), _) => {
                text.as_bytes()
            }
            (Value::Bytes(bytes), _) => bytes,
            (other, _) => return start + size(other),
        };
        if content.len() <= SHORT_BYTES_MAX {
            return start + 1 + content.len();
        }
        let compressed = match self {
            Layout::Compressed => compressed_bytes(content),
            _ => None,
        };
        let stored = compressed.map_or(content.len(), |bytes| LENGTH_BYTES + bytes);
        start.next_multiple_of(LENGTH_BYTES) + LENGTH_BYTES + stored
    }
}

/// The indexes of a table whose entries may be too large.
pub(super) struct EntrySizes {
    indexes: Vec<(String, Vec<usize>)>,
    limit: Arc<EntryLimit>,
    /// The layout of each column of the table.
    layouts: Vec<Layout>,
}

impl EntrySizes {
    pub(super) fn new(table: &Table, schema: &Schema, limit: Arc<EntryLimit>) -> EntrySizes {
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
        let indexes: Vec<_> = declared.into_iter().chain(others).collect();
        let layouts = table.columns.iter().map(|column| {
            let target = CommentTarget::Column(table.id, column.id);
            let properties = schema.properties.get(&target);
            Layout::of(&column.ty, properties.and_then(|set| set.storage))
        });
        EntrySizes {
            indexes: indexes
                .into_iter()
                .filter(|(_, positions)| positions.iter().any(varies))
                .collect(),
            limit,
            layouts: layouts.collect(),
        }
    }

    /// Whether the limit on index entries applies to the data cluster.
    pub(super) fn applies(&self) -> bool {
        self.limit.applies()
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
            let values = positions
                .iter()
                .map(|position| (&row[*position], self.layouts[*position]));
            self.limit.check(name, values)?;
        }
        Ok(())
    }

    /// Like [`EntrySizes::check`] for the values of one index entry.
    pub(super) fn check_values(
        &self,
        index: &str,
        parts: &[KeyPart],
        values: &[Value],
    ) -> Result<()> {
        if !self.applies() {
            return Ok(());
        }
        let layouts = parts.iter().map(|part| match part {
            KeyPart::Column(position) => self.layouts[*position],
            KeyPart::Expression(expression, ..) => Layout::of(&expression.ty, None),
        });
        self.limit.check(index, values.iter().zip(layouts))
    }
}

/// Whether an entry with these values is small enough for every engine.
pub fn fits<'a>(values: impl Iterator<Item = &'a Value>) -> bool {
    entry_bytes(values) <= ENTRY_BYTES_MAX
}

fn entry_bytes<'a>(values: impl Iterator<Item = &'a Value>) -> usize {
    HEADER_BYTES + values.map(size).sum::<usize>()
}

/// The size of an entry as PostgreSQL's `index_form_tuple` lays it out.
fn bytes_in_postgres<'a>(values: impl Iterator<Item = (&'a Value, Layout)> + Clone) -> usize {
    let has_nulls = values.clone().any(|(value, _)| value.is_null());
    let header = if has_nulls { HEADER_BYTES } else { WORD };
    let end = values.fold(header, |start, (value, layout)| layout.end_of(value, start));
    end.next_multiple_of(WORD)
}

/// About the size that pglz gives a value. `None` if it saves less than the quarter that PostgreSQL
/// asks for, or too little for an entry.
fn compressed_bytes(bytes: &[u8]) -> Option<usize> {
    const MATCH_MIN: usize = 4;
    if bytes.len() < COMPRESSED_BYTES_MIN {
        return None;
    }
    let bits_max = 8 * ENTRY_BYTES_MAX.min(bytes.len() / 4 * 3);
    let start = |at: usize| bytes.get(at..at + MATCH_MIN);
    let mut latest: HashMap<&[u8], usize> = HashMap::new();
    let mut bits = 0;
    let mut at = 0;
    let mut has_match = false;
    while at < bytes.len() && bits < bits_max {
        if !has_match && bits >= 8 * FIRST_MATCH_BYTES_MAX {
            return None;
        }
        let earlier = start(at).and_then(|own| latest.get(own).copied());
        let near = earlier.filter(|earlier| at - earlier <= DISTANCE_MAX);
        let length = near.map_or(1, |earlier| {
            let pairs = bytes[at..].iter().zip(&bytes[earlier..]).take(MATCH_MAX);
            pairs.take_while(|(own, other)| own == other).count()
        });
        has_match |= length > 1;
        // One more bit tells a byte from a repetition.
        bits += 1 + 8 * (1 + usize::from(length > 1) + usize::from(length > SHORT_MATCH_MAX));
        latest.extend((at..at + length).filter_map(|own| Some((start(own)?, own))));
        at += length;
    }
    (bits < bits_max).then(|| bits.div_ceil(8))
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
        let limit = EntryLimit::default();
        limit.set([EngineKind::Postgres, EngineKind::Mysql].into_iter());
        let refused = |values: &[Value]| {
            let values = values.iter().map(|value| (value, Layout::Compressed));
            limit.check("i", values).is_err()
        };
        assert!(!refused(&[text(2600), Value::Int(1)]));
        assert!(refused(&[text(2700)]));
        assert!(refused(&[text(1400), text(1400)]));
        assert!(!refused(&[Value::Null]));

        limit.set([EngineKind::Postgres].into_iter());
        let numbers = |length| {
            let pairs = (0..u16::MAX).flat_map(u16::to_be_bytes);
            Value::Bytes(pairs.skip(512).take(length).collect())
        };
        let uncompressed = [(&text(2700), Layout::Uncompressed)];
        assert!(limit.check("i", uncompressed.into_iter()).is_err());
        assert!(!refused(&[text(200_000)]));
        assert!(refused(&[text(300_000)]));
        assert!(!refused(&[numbers(2692)]));
        assert!(refused(&[numbers(2693)]));
    }

    #[test]
    fn largest_entries_are_those_of_postgresql() {
        let limit = EntryLimit::default();
        limit.set([EngineKind::Postgres].into_iter());
        let longest_text_after = |ty: &Type, first: &Value| {
            let layouts = [Layout::of(ty, None), Layout::of(&Type::Text, Some('e'))];
            (2600..ENTRY_BYTES_MAX).rfind(|length| {
                let values = [first.clone(), Value::text("x".repeat(*length))];
                limit.check("i", values.iter().zip(layouts)).is_ok()
            })
        };
        // The lengths are those that PostgreSQL 15 accepts.
        for (ty, first, length) in [
            (Type::Int4, Value::Int(1), 2688),
            (Type::Int8, Value::Int(1), 2684),
            (Type::Int4, Value::Null, 2684),
            (Type::Uuid, Value::Uuid([0; 16]), 2676),
            (Type::Text, Value::text("abc"), 2688),
        ] {
            assert_eq!(longest_text_after(&ty, &first), Some(length), "{first:?}");
        }
    }

    #[test]
    fn value_that_repeats_itself_only_late_is_not_compressed() {
        let value = |unique: usize| {
            let pairs = (256..u16::MAX).flat_map(u16::to_be_bytes);
            let all: Vec<u8> = pairs.take(unique).chain([7; 5000]).collect();
            compressed_bytes(&all)
        };
        assert!(value(500).is_some());
        assert!(value(1000).is_none());
    }
}
