//! Defines an ordinary MySQL table for a released replica: with keys, defaults and checks, and
//! without pyql's own columns.

mod contents;
mod expression;
mod field;
pub(super) mod read_back;

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::generated::repeats_primary_key;
use pyql_catalog::schema::{
    Action, Check, CommentTarget, ForeignKey, Index, IndexKey, Schema, Sequence, Table,
};
use pyql_catalog::source_limits::declared_length;
use pyql_catalog::stored_sql::StoredSql;
use pyql_engine::release::Losses;
use pyql_expression::stored;
use pyql_types::Value;
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};

use super::column_types::{Literal, Native};
use super::layout::{KEY_BYTES_MAX, Layout, PREFIX_CHARACTERS, has_room_for};
use super::names::{NameAllocator, unreserved};

pub(super) use contents::TableProfile;
use expression::Expressions;
pub(super) use field::OrdinaryColumn;

/// The column with a JSON object of those columns for which the server has no room.
pub(super) const OTHERS: &str = "pyql_other_columns";

/// The maximum number of characters in the comment of a column.
const COMMENT_CHARACTERS_MAX: usize = 1024;

/// A table of a schema with the types that its columns get on the server.
pub(super) struct Ordinary {
    pub(super) name: String,
    pub(super) table: Arc<Table>,
    /// The columns for which the server has room.
    pub(super) fields: Vec<OrdinaryColumn>,
    /// The positions of the other columns.
    pub(super) others: Vec<usize>,
    schema: Arc<Schema>,
    is_mariadb: bool,
}

impl Ordinary {
    pub(super) fn of(
        table: &Arc<Table>,
        schema: &Arc<Schema>,
        contents: &TableProfile,
        is_mariadb: bool,
    ) -> Ordinary {
        let layout = Layout::of(table);
        let mut fields = Vec::new();
        let mut others = Vec::new();
        let lengths = declared_lengths(table, &layout);
        for (position, column) in table.visible() {
            match &layout.columns[position] {
                Some(stored) => {
                    let mut stored = stored.clone();
                    if let Some(length) = lengths.get(&column.id) {
                        stored.native = Native::Varchar(*length);
                    }
                    let mut field =
                        OrdinaryColumn::of(table, position, &stored, contents.of(position));
                    field.collate(schema, is_mariadb);
                    fields.push(field);
                }
                None => others.push(position),
            }
        }
        Ordinary {
            name: unreserved(&layout.name),
            table: table.clone(),
            fields,
            others,
            schema: schema.clone(),
            is_mariadb,
        }
    }

    pub(super) fn field(&self, id: ColumnId) -> Option<&OrdinaryColumn> {
        self.fields.iter().find(|field| field.column.id == id)
    }

    pub(super) fn field_mut(&mut self, id: ColumnId) -> Option<&mut OrdinaryColumn> {
        self.fields.iter_mut().find(|field| field.column.id == id)
    }

    fn expressions(&self) -> Expressions<'_> {
        Expressions::new(&self.table, &self.schema, &self.fields, self.is_mariadb)
    }

    fn names(&self, ids: &[ColumnId]) -> Option<String> {
        let names = ids.iter().map(|id| Some(quote(&self.field(*id)?.name)));
        names.collect::<Option<Vec<_>>>().map(joined)
    }

    /// The default of a column as the server writes it; `None` if it has none, or cannot have it.
    pub(super) fn default_of(&self, id: ColumnId) -> Option<String> {
        let field = self.field(id)?;
        self.expressions()
            .default(&self.text(field.column.default.as_ref()?), field)
    }

    /// Like [`Self::default_of`], for a column whose default is to be this value.
    pub(super) fn constant_default_of(&self, id: ColumnId, value: &Value) -> Option<String> {
        self.expressions().constant_default(value, self.field(id)?)
    }

    /// The complete definition of each of the fields.
    pub(super) fn columns(&self, losses: &mut Losses) -> Vec<String> {
        let mut all = Vec::new();
        let counted = self.counted().map(|(field, _)| field.column.id);
        for field in &self.fields {
            let column = &field.column;
            let mut sql = field.definition();
            let object = self.describe(&format!("column {}", column.name));
            let mut leave_out = |what: &str| losses.leave_out(&format!("{what} of {object}"));
            if counted == Some(column.id) {
                sql.push_str(" AUTO_INCREMENT");
            } else if column.identity.is_some() {
                leave_out("the numbering");
            } else if let Some(default) = &column.default {
                match self.default_of(column.id) {
                    Some(default) => sql.push_str(&format!(" DEFAULT {default}")),
                    None => leave_out(&format!("the default {}", self.text(default))),
                }
            }
            if let Some(sql) = &column.generated {
                leave_out(&format!("the expression {}", self.text(sql)));
            }
            if let Some(domain) = &column.domain {
                leave_out(&format!("the domain {domain}"));
            }
            match self
                .schema
                .comments
                .get(&CommentTarget::Column(self.table.id, column.id))
            {
                Some(text) if text.chars().count() > COMMENT_CHARACTERS_MAX => {
                    losses.note(format!("the comment of {object} is left out"))
                }
                Some(text) => sql.push_str(&format!(" COMMENT {}", Literal::text(text))),
                None => {}
            }
            all.push(sql);
        }
        all
    }

    /// Records the names that the server does not take, and the columns for which it has no room.
    pub(super) fn note_layout(&self, losses: &mut Losses) {
        let name = self.table.flat_name();
        if self.name != name {
            losses.note(format!("table {name} is named {}", self.name));
        }
        for field in self.fields.iter().filter(|own| own.name != own.column.name) {
            let column = self.describe(&format!("column {}", field.column.name));
            losses.note(format!("{column} is named {}", field.name));
        }
        if let Some(first) = self.others.first() {
            let text = format!(
                "table {name} has no room for {} columns, beginning with {}. Their values are in the JSON of column {OTHERS}",
                self.others.len(),
                self.table.columns[*first].name
            );
            losses.add("columns", &name, text);
        }
    }

    /// Names a part of the table for its owner.
    pub(super) fn describe(&self, part: &str) -> String {
        format!("{part} of table {}", self.table.flat_name())
    }

    /// The one column that can have AUTO_INCREMENT, if possible of the primary key, and its
    /// sequence.
    pub(super) fn counted(&self) -> Option<(&OrdinaryColumn, &Sequence)> {
        let key = self.table.primary_key().unwrap_or_default();
        let integers = self
            .fields
            .iter()
            .filter(|field| field.column.ty.is_integer() && field.column.not_null);
        let counted = integers.filter_map(|field| {
            Some((
                field,
                stored::numbering_sequence(&field.column, &self.schema)?,
            ))
        });
        counted
            .filter(|(_, sequence)| sequence.increment > 0)
            .min_by_key(|(field, _)| !key.contains(&field.column.id))
    }

    /// The index that AUTO_INCREMENT needs, unless its column is the primary key.
    pub(super) fn auto_increment_index(&self) -> Option<String> {
        let (field, _) = self.counted()?;
        (self.table.primary_key() != Some(vec![field.column.id]))
            .then(|| format!("INDEX ({})", quote(&field.name)))
    }

    /// `None` also if the server has no room for one of its columns.
    pub(super) fn primary_key(&self) -> Option<String> {
        let names = self.names(&self.table.primary_key()?)?;
        Some(format!("PRIMARY KEY ({names})"))
    }

    /// The other indexes, each with its clause if the server can express it.
    pub(super) fn indexes(&self) -> impl Iterator<Item = (&Index, Option<String>)> {
        let mut names = NameAllocator::of_indexes();
        let all = self.table.indexes.iter();
        all.filter(|index| !index.options.primary && !repeats_primary_key(index, &self.table))
            .map(move |index| {
                let name = quote(&unreserved(&names.take(&index.name, index.id.0)));
                let kind = if index.unique { "UNIQUE" } else { "INDEX" };
                let parts = self.index_parts(index);
                (index, parts.map(|parts| format!("{kind} {name} ({parts})")))
            })
    }

    /// Translates the expression of a generated column; `None` if the server cannot express it.
    pub(super) fn value(&self, sql: &StoredSql) -> Option<String> {
        self.expressions().scalar(&self.text(sql))
    }

    /// Whether the SQL of a conversion is a column itself, or its cast to a type.
    pub(super) fn only_casts(&self, using: &str, id: ColumnId, ty: &pyql_types::Type) -> bool {
        let found = self.expressions().cast_column(using, ty);
        found.is_some() && found == self.table.position(id)
    }

    /// The text of one of the table's expressions, in PostgreSQL's SQL.
    pub(super) fn text(&self, sql: &StoredSql) -> String {
        stored::text(sql, Some(&self.table), &self.schema)
    }

    fn index_parts(&self, index: &Index) -> Option<String> {
        if index.unique && index.predicate.is_some() || index.is_exclusion() || !index.is_built() {
            return None;
        }
        let share = KEY_BYTES_MAX.checked_div(index.columns.len())?;
        let parts = index.columns.iter().map(|part| {
            let order = if part.descending { " DESC" } else { "" };
            let field = match &part.key {
                IndexKey::Column(id) => self.field(*id)?,
                IndexKey::Expression(sql, _) => {
                    return Some(self.expressions().prefix(&self.text(sql))? + order);
                }
            };
            let name = quote(&field.name);
            let is_whole = index.unique || field.bytes.is_some_and(|bytes| bytes <= share);
            Some(if is_whole {
                format!("{name}{order}")
            } else {
                format!("{name}({}){order}", PREFIX_CHARACTERS.min(share / 4))
            })
        });
        parts.collect::<Option<Vec<_>>>().map(joined)
    }

    /// All checks but the lengths that the types enforce, and the range that a join has given to the
    /// column with AUTO_INCREMENT, on which the server allows none.
    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        let counted = self.counted();
        let expressions = self.expressions();
        self.table.checks.iter().filter(move |check| {
            let length = declared_length(&self.table, check);
            let is_in_type = length.is_some_and(|(column, length)| {
                matches!(self.field(column.id).map(|own| own.native), Some(Native::Varchar(own)) if own <= length)
            });
            !is_in_type && !counted.is_some_and(|(field, _)| {
                expressions.is_integer_range(&self.text(&check.expression), field)
            })
        })
    }

    /// `None` if the server cannot express the condition.
    pub(super) fn check(&self, check: &Check) -> Option<String> {
        if let Some((column, length)) = declared_length(&self.table, check) {
            let name = quote(&self.field(column.id)?.name);
            return Some(format!("CHECK (char_length({name}) <= {length})"));
        }
        Some(format!(
            "CHECK ({})",
            self.expressions()
                .condition(&self.text(&check.expression))?
        ))
    }

    /// The parent is called `name` for now. `None` if the server cannot have the key: it compares
    /// the stored bytes of both sides, and has no SET DEFAULT.
    pub(super) fn foreign_key(
        &self,
        key: &ForeignKey,
        parent: &Ordinary,
        name: &str,
    ) -> Option<String> {
        if key.to_partitions || !key.delete_columns.is_empty() {
            return None;
        }
        for (own, other) in key.columns.iter().zip(&key.parent_columns) {
            let own = self.field(*own)?;
            let other = parent.field(*other)?;
            if own.declared != other.declared && !(own.is_string() && other.is_string()) {
                return None;
            }
        }
        let words = |action: Action| (action != Action::SetDefault).then(|| action.words());
        Some(format!(
            "FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}",
            self.names(&key.columns)?,
            quote(name),
            parent.names(&key.parent_columns)?,
            words(key.on_delete)?,
            words(key.on_update)?
        ))
    }
}

/// The lengths that the texts had in their source; none if the server's rows have no room for all of them.
fn declared_lengths(table: &Table, layout: &Layout) -> BTreeMap<ColumnId, u32> {
    let checks = table.checks.iter();
    let declared = checks.filter_map(|check| declared_length(table, check));
    let lengths: BTreeMap<_, _> = declared
        .map(|(column, length)| (column.id, length))
        .collect();
    let natives = layout.columns.iter().flatten().map(|stored| {
        let length = lengths.get(&stored.id);
        length.map_or(stored.native, |length| Native::Varchar(*length))
    });
    if has_room_for(natives) {
        lengths
    } else {
        BTreeMap::new()
    }
}
