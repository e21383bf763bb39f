//! The maximum size of index entries. PostgreSQL has one, MySQL a slightly
//! larger one for keys, SQLite has none.
//!
//! It applies while a data cluster has a replica in a database server, which
//! could not store the row otherwise. PostgreSQL compresses long values first, and MySQL does not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{CommentTarget, Index, IndexKey, PrimaryKey, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::{self, Binding};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_types::id::ObjectId;
use pyql_types::packed::Kind;
use pyql_types::packed::vector::Vector;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, ordered};

use super::datum::{self, Compression};
use super::{KeyPart, Unique};

/// The maximum number of bytes in a B-tree entry of PostgreSQL.
pub const ENTRY_BYTES_MAX: usize = 2704;

/// The same for BRIN, where one page must hold the smallest and the largest values of a range.
const BRIN_BYTES_MAX: usize = 4072;

/// The number of bytes of an entry besides its values.
pub const HEADER_BYTES: usize = 16;

/// The bytes for the length and alignment of a value. A value of fixed size takes twice as many.
pub const WORD: usize = 8;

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

    /// Fails with 54000 if an engine cannot store an entry. `compared` has the values by which pyql
    /// compares it, and `stored` those that PostgreSQL keeps. They differ in the keys of collations.
    fn check(
        &self,
        index: &LimitedIndex,
        compared: &[Value],
        stored: &[(&Value, &Layout)],
    ) -> Result<()> {
        let too_large = |message: String| {
            Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("A replica in a PostgreSQL or MySQL database cannot index larger values."))
        };
        let name = &index.name;
        let too_large_for_tree = |bytes: usize| {
            too_large(format!(
                "index row size {bytes} exceeds btree version 4 maximum {ENTRY_BYTES_MAX} for index \
                 \"{name}\""
            ))
        };

        // MySQL indexes only the beginning of long values, unless they must be unique.
        if index.is_unique && self.has_mysql.load(Ordering::Relaxed) && !fits(compared.iter()) {
            return too_large_for_tree(entry_bytes(compared.iter()));
        }
        if !self.has_postgres.load(Ordering::Relaxed) {
            return Ok(());
        }
        let bytes = bytes_in_postgres(stored)?;
        match index.method {
            IndexMethod::Brin if bytes > BRIN_BYTES_MAX => too_large(format!(
                "index row size {bytes} exceeds maximum {BRIN_BYTES_MAX} for index \"{name}\""
            )),
            IndexMethod::Brin => Ok(()),
            _ if bytes > ENTRY_BYTES_MAX => too_large_for_tree(bytes),
            _ => Ok(()),
        }
    }
}

/// How PostgreSQL stores the values of one column of an index.
#[derive(Clone)]
struct Layout {
    ty: Type,
    /// `None` for STORAGE PLAIN or EXTERNAL.
    compression: Option<Compression>,
}

impl Layout {
    /// The layout of a type whose storage the user has not chosen.
    fn of(ty: &Type) -> Layout {
        Layout {
            ty: ty.clone(),
            compression: Some(Compression::Pglz),
        }
    }

    /// Where a value ends that is stored after `start` bytes. The size is exact for fixed sizes and
    /// for uncompressed texts and bytes, and an estimate otherwise.
    fn end_of(&self, value: &Value, start: usize) -> Result<usize> {
        use datum::LENGTH_BYTES;
        const SHORT_BYTES_MAX: usize = 126;
        if value.is_null() {
            return Ok(start);
        }
        if let Some((bytes, alignment)) = datum::fixed_size(&self.ty) {
            return Ok(start.next_multiple_of(alignment) + bytes);
        }
        let Some(content) = datum::content(value, &self.ty)? else {
            return Ok(start + size(value));
        };
        if content.len() <= SHORT_BYTES_MAX {
            return Ok(start + 1 + content.len());
        }
        let compressed = (self.compression)
            .and_then(|compression| compression.size_of(&content, BRIN_BYTES_MAX));
        let stored = compressed.map_or(content.len(), |bytes| LENGTH_BYTES + bytes);
        Ok(start.next_multiple_of(LENGTH_BYTES) + LENGTH_BYTES + stored)
    }
}

/// An index that stores its values, and not only their hashes.
struct LimitedIndex {
    id: ObjectId,
    name: String,
    method: IndexMethod,
    is_unique: bool,
    /// The positions of its plain columns.
    columns: Vec<usize>,
    /// Whether one of these columns can have long values.
    has_long_values: bool,
    /// The condition of a partial index.
    predicate: Option<StoredSql>,
}

impl LimitedIndex {
    fn of_primary_key(table: &Table) -> Option<LimitedIndex> {
        let PrimaryKey::Declared { id, name, .. } = &table.key else {
            return None;
        };
        let columns = table.key_positions();
        Some(LimitedIndex {
            id: *id,
            name: name.clone(),
            method: IndexMethod::Btree,
            is_unique: true,
            has_long_values: has_long_values(table, &columns),
            columns,
            predicate: None,
        })
    }

    fn of(index: &Index, table: &Table) -> LimitedIndex {
        let columns = index.columns.iter().filter_map(|part| match &part.key {
            IndexKey::Column(id) => table.position(*id),
            IndexKey::Expression(..) => None,
        });
        let columns: Vec<_> = columns.collect();
        LimitedIndex {
            id: index.id,
            name: index.name.clone(),
            method: index.options.method,
            is_unique: index.unique,
            has_long_values: has_long_values(table, &columns),
            columns,
            predicate: index.predicate.clone(),
        }
    }
}

/// The indexes of a table whose entries may be too large.
pub(super) struct EntrySizes {
    schema: Arc<Schema>,
    table: Arc<Table>,
    indexes: Vec<LimitedIndex>,
    limit: Arc<EntryLimit>,
    /// The layout of each column of the table.
    layouts: Vec<Layout>,
}

impl EntrySizes {
    pub(super) fn new(
        table: &Arc<Table>,
        schema: &Arc<Schema>,
        limit: Arc<EntryLimit>,
    ) -> EntrySizes {
        let others = table
            .built_indexes()
            .filter(|index| index.options.method != IndexMethod::Hash)
            .map(|index| LimitedIndex::of(index, table));
        let indexes = LimitedIndex::of_primary_key(table)
            .into_iter()
            .chain(others);
        let layouts = table.columns.iter().map(|column| {
            let target = CommentTarget::Column(table.id, column.id);
            let properties = schema.properties.get(&target);
            let compression = match properties.map(|set| (set.storage, set.compression)) {
                Some((Some('p' | 'e'), _)) => None,
                Some((_, Some('l'))) => Some(Compression::Lz4),
                _ => Some(Compression::Pglz),
            };
            Layout {
                ty: column.ty.clone(),
                compression,
            }
        });
        EntrySizes {
            schema: schema.clone(),
            table: table.clone(),
            indexes: indexes.collect(),
            limit,
            layouts: layouts.collect(),
        }
    }

    /// Whether the limit on index entries applies to the data cluster.
    pub(super) fn applies(&self) -> bool {
        self.limit.applies()
    }

    /// Whether a new value in the column at this position may give a row too large an entry: the
    /// column is in the index, or decides whether the row is.
    pub(super) fn covers(&self, position: usize) -> bool {
        let is_used_by = |sql: &StoredSql| sql.uses_column(self.table.columns[position].id);
        self.with_long_values().any(|index| {
            index.columns.contains(&position) || index.predicate.as_ref().is_some_and(is_used_by)
        })
    }

    fn with_long_values(&self) -> impl Iterator<Item = &LimitedIndex> {
        self.indexes.iter().filter(|index| index.has_long_values)
    }

    /// Fails with 54000 if the row has a value that is too large for an index which has the row.
    pub(super) fn check(&self, row: &Row, context: &Context) -> Result<()> {
        if !self.applies() {
            return Ok(());
        }
        for index in self.with_long_values() {
            let values = index.columns.iter().map(|position| &row[*position]);
            if fits(values.clone()) || !self.has_row(index, row, context)? {
                continue;
            }
            let layouts = index
                .columns
                .iter()
                .map(|position| &self.layouts[*position]);
            let stored: Vec<_> = values.clone().zip(layouts).collect();
            let compared: Vec<_> = values.cloned().collect();
            self.limit.check(index, &compared, &stored)?;
        }
        Ok(())
    }

    /// Whether an index has an entry for a row. Few rows are large enough for that to matter, so the
    /// condition is only bound here.
    fn has_row(&self, index: &LimitedIndex, row: &Row, context: &Context) -> Result<bool> {
        let Some(predicate) = &index.predicate else {
            return Ok(true);
        };
        let binding = Binding {
            schema: &self.schema,
            system: &context.system,
            context,
        };
        let (condition, relation) = binding::table_expression(predicate, &self.table, &binding)?;
        let scope = RowScope {
            relation,
            row,
            parameters: &[],
        };
        match evaluate(&condition, &scope, context) {
            // It calls a function that cannot run here, so the server has to decide.
            Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => Ok(false),
            holds => Ok(holds? == Value::Bool(true)),
        }
    }

    /// Like [`EntrySizes::check`] for the entry in a unique key with expressions. `texts` has its
    /// `values` with texts in place of the keys of collations.
    pub(super) fn check_values(
        &self,
        unique: &Unique,
        values: &[Value],
        texts: &[Value],
    ) -> Result<()> {
        if !self.applies() || fits(values.iter()) && fits(texts.iter()) {
            return Ok(());
        }
        let Some(index) = self.indexes.iter().find(|index| index.id == unique.object) else {
            return Ok(());
        };
        let layouts = unique.parts.iter().map(|part| match part {
            KeyPart::Column(position) => self.layouts[*position].clone(),
            KeyPart::Expression(expression, ..) => Layout::of(&expression.ty),
        });
        let layouts: Vec<_> = layouts.collect();
        let stored: Vec<_> = texts.iter().zip(&layouts).collect();
        self.limit.check(index, values, &stored)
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
fn bytes_in_postgres(values: &[(&Value, &Layout)]) -> Result<usize> {
    let has_nulls = values.iter().any(|(value, _)| value.is_null());
    let mut end = if has_nulls { HEADER_BYTES } else { WORD };
    for (value, layout) in values {
        end = layout.end_of(value, end)?;
    }
    Ok(end.next_multiple_of(WORD))
}

fn has_long_values(table: &Table, positions: &[usize]) -> bool {
    let mut types = positions.iter().map(|at| &table.columns[*at].ty);
    types.any(has_any_length)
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

    /// Whether these engines refuse an entry of a B-tree.
    fn is_refused(engines: &[EngineKind], is_unique: bool, entry: &[(&Value, &Layout)]) -> bool {
        let limit = EntryLimit::default();
        limit.set(engines.iter().copied());
        let index = LimitedIndex {
            id: ObjectId(1),
            name: "i".to_owned(),
            method: IndexMethod::Btree,
            is_unique,
            columns: Vec::new(),
            has_long_values: true,
            predicate: None,
        };
        let compared: Vec<_> = entry.iter().map(|(value, _)| (*value).clone()).collect();
        limit.check(&index, &compared, entry).is_err()
    }

    fn text(length: usize) -> Value {
        Value::text("x".repeat(length))
    }

    const UNCOMPRESSED: Layout = Layout {
        ty: Type::Text,
        compression: None,
    };

    #[test]
    fn mysql_limits_only_unique_keys() {
        let layout = Layout::of(&Type::Text);
        let refused = |is_unique, values: &[Value]| {
            let entry: Vec<_> = values.iter().map(|value| (value, &layout)).collect();
            is_refused(
                &[EngineKind::Postgres, EngineKind::Mysql],
                is_unique,
                &entry,
            )
        };
        assert!(!refused(true, &[text(2600), Value::Int(1)]));
        assert!(refused(true, &[text(2700)]));
        assert!(refused(true, &[text(1400), text(1400)]));
        assert!(!refused(true, &[Value::Null]));
        assert!(!refused(false, &[text(2700)]));
        assert!(refused(false, &[text(300_000)]));
    }

    #[test]
    fn postgresql_compresses_entries() {
        let compressed = Layout::of(&Type::Text);
        let refused =
            |value, layout| is_refused(&[EngineKind::Postgres], true, &[(&value, layout)]);
        let numbers = |length| {
            let pairs = (0..u16::MAX).flat_map(u16::to_be_bytes);
            Value::Bytes(pairs.skip(512).take(length).collect())
        };
        let uncompressed = UNCOMPRESSED;
        assert!(refused(text(2700), &uncompressed));
        assert!(!refused(text(200_000), &compressed));
        assert!(refused(text(300_000), &compressed));
        assert!(!refused(numbers(2692), &compressed));
        assert!(refused(numbers(2693), &compressed));
    }

    #[test]
    fn largest_entries_are_those_of_postgresql() {
        let longest_text_after = |ty: &Type, first: &Value| {
            (2600..ENTRY_BYTES_MAX).rfind(|length| {
                let entry = [(first, &Layout::of(ty)), (&text(*length), &UNCOMPRESSED)];
                !is_refused(&[EngineKind::Postgres], false, &entry)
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
}
