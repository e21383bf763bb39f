//! How the tables of a data cluster appear in the source, and the SQL that finds their rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::schema::{PrimaryKey, Schema, Table};
use pyql_catalog::{EngineKind, SequenceValue};
use pyql_db_server::connection::Result;
use pyql_engine::source::message::Counter;
use pyql_engine::{Reason, StorageError};
use pyql_types::fetch::{Comparison, Condition};
use pyql_types::id::TableId;
use pyql_types::name::{joined, quote};
use pyql_types::{Row, Type, Value};

use crate::shard::Shard;

/// The character that stands for NUL in the texts of a data cluster, which cannot have that.
pub const NUL_SUBSTITUTE: &str = "\u{2400}";

/// The number of long columns that surely fit into a row of InnoDB. MySQL shows no more columns of a
/// managed table.
pub const MYSQL_COLUMNS_MAX: usize = 128;

/// The size up to which a condition repeats a value for the sake of an index. MySQL limits the size
/// of a statement.
const REPEATED_BYTES_MAX: usize = 16 << 10;

/// The parts of SQL in which the engines differ.
pub struct Syntax {
    /// The engine whose dialect this is.
    pub engine: EngineKind,
    /// The shard whose tables [`Syntax::own`] names.
    pub shard: Shard,
    /// What precedes the names of pyql's own tables.
    pub own_prefix: &'static str,
    /// The column type for large binary values.
    pub bytes_type: &'static str,
    /// What follows the columns in CREATE TABLE.
    pub table_options: &'static str,
    /// Begins a snapshot.
    pub begin_read: &'static str,
    /// Begins a transaction that writes.
    pub begin_write: &'static str,
    /// The statements, each with its semicolon, after which an update of the write fence waits for the
    /// programs that write, for at most a second.
    pub wait_for_writers: &'static str,
    /// What precedes VALUES, so that any value can be inserted.
    pub before_values: &'static str,
    /// The names of a row's address. Without any, UPDATE and DELETE have LIMIT.
    pub row_addresses: &'static [&'static str],
    /// Whether schema changes can be rolled back. MySQL commits at each one.
    pub has_transactional_ddl: bool,
    /// Writes a value; `None` if the column cannot hold it.
    pub literal: fn(&StoredColumn, &Value) -> Option<String>,
    /// Writes the statement that sets a counter which the database has.
    pub set_counter: fn(&Counter, CounterChange) -> String,
}

/// A new position for a counter, which other programs may move at the same time.
#[derive(Clone, Copy)]
pub struct CounterChange {
    /// The position that was read.
    pub found: SequenceValue,
    /// The new position.
    pub wanted: SequenceValue,
    /// Whether the counter's increment is positive.
    pub ascends: bool,
}

/// The layouts of the tables that were found in the source.
pub type Layouts = BTreeMap<TableId, Arc<Layout>>;

/// How the source stores a table of the data cluster.
pub struct Layout {
    /// The table's definition in the data cluster.
    pub table: Arc<Table>,
    /// The table's name in SQL.
    pub name: String,
    /// What follows FROM for the table's rows, without those of the tables that inherit from it.
    pub own_rows: String,
    /// The columns that clients see, in the order of the data cluster.
    pub columns: Arc<[StoredColumn]>,
    /// A hash of the source's own description of the columns.
    pub shape: u64,
    /// A column that the data cluster lacks, and that the source does not compute.
    pub unknown_column: Option<String>,
    /// Whether a rollback undoes writes to the table, which it does not with MyISAM.
    pub has_transactions: bool,
    /// See [`Target::defaulted`](crate::statement::Target::defaulted).
    pub defaulted: Vec<String>,
}

/// A column of the source. In its templates, `{}` stands for its name or for a literal.
#[derive(Clone, Debug)]
pub struct StoredColumn {
    /// The column's name, quoted for SQL.
    pub name: String,
    /// The type in the data cluster.
    pub ty: Type,
    /// What only the engine understands of the way in which values are stored.
    pub form: String,
    /// Whether the source accepts NULL in the column.
    pub is_nullable: bool,
    /// The template that selects the value.
    pub selected: &'static str,
    /// The template for `=`, which may find more rows than the data cluster would. `None` if the
    /// server cannot search for a value.
    pub compared: Option<&'static str>,
    /// The template of a whole condition that replaces `=`, if only that can use an index.
    /// [`SEARCHED`] stands for the value.
    pub matched: Option<String>,
    /// The schema of the comparison operators. Without it, PostgreSQL prefers a user's operator for
    /// `varchar` or for a domain to the built-in operator of the type below.
    pub operator_schema: Option<&'static str>,
    /// The template whose results are equal only for identical values.
    pub exact: String,
    /// The template whose results sort as the values do in the data cluster.
    pub sorted: String,
    /// Whether the bare column can be compared and sorted as in its indexes, if by another collation.
    pub has_own_order: bool,
    /// The template that finds the values which are read as NULL.
    pub is_null: &'static str,
    /// When a statement has to set the column.
    pub assignment: Assignment,
    /// Whether the server may store another value than this one. `None` if it never does.
    pub may_convert: Option<fn(&Value) -> bool>,
    /// Whether the empty text stands for the value that MySQL stores in an enum for a wrong label.
    pub has_error_value: bool,
    /// The column that this one refers to, if a value must be spelled as it is there.
    pub parent: Option<Arc<ParentColumn>>,
}

/// A column to which a foreign key refers.
#[derive(Debug)]
pub struct ParentColumn {
    /// The name of its table in SQL.
    pub table: String,
    /// Its name, quoted for SQL.
    pub name: String,
    /// All columns to which the key refers, each with the position of the referring column.
    pub key: Vec<(usize, StoredColumn)>,
}

/// The order in which the rows of a table are read.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum KeyOrder {
    /// That of the keys in a data cluster.
    OfCluster,
    /// That of the server's index, as far as the columns [have one](StoredColumn::has_own_order).
    OfIndex,
}

/// When a column is written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Assignment {
    /// An UPDATE sets it only if its value changes.
    WhenChanged,
    /// The server would otherwise set it at each UPDATE.
    Always,
    /// Only an INSERT can set it, as with `GENERATED ALWAYS AS IDENTITY`.
    OnInsert,
    /// The server computes it.
    Never,
}

/// The template that changes nothing.
pub const PLAIN: &str = "{}";

/// What stands for the value in [`StoredColumn::matched`].
pub const SEARCHED: &str = "{searched}";

/// The [`StoredColumn::may_convert`] of a column whose conversions pyql cannot narrow down.
pub const ANY_VALUE: fn(&Value) -> bool = |_| true;

impl StoredColumn {
    /// Whether the server only stores a value if the statement has IGNORE. It then also skips or cuts
    /// other values that it would refuse.
    pub(crate) fn needs_ignore(&self, value: &Value) -> bool {
        self.has_error_value && matches!(value, Value::Text(text) if text.is_empty())
    }

    /// A column whose values the server compares and sorts as a data cluster does.
    pub fn plain(name: &str, ty: Type) -> StoredColumn {
        StoredColumn {
            name: quote(name),
            ty,
            form: String::new(),
            is_nullable: true,
            selected: PLAIN,
            compared: Some(PLAIN),
            matched: None,
            operator_schema: None,
            exact: PLAIN.to_owned(),
            sorted: PLAIN.to_owned(),
            has_own_order: false,
            is_null: "{} IS NULL",
            assignment: Assignment::WhenChanged,
            may_convert: None,
            has_error_value: false,
            parent: None,
        }
    }

    /// The template by which the server can find a range of values, if there is one.
    pub(crate) fn range_template(&self) -> Option<&str> {
        let is_text = matches!(self.ty, Type::Text | Type::Varchar(_)) && self.compared.is_some();
        (is_text || self.sorted == PLAIN).then_some(self.sorted.as_str())
    }

    /// The template whose results sort in an order.
    fn sorted_in(&self, order: KeyOrder) -> &str {
        if order == KeyOrder::OfIndex && self.has_own_order {
            PLAIN
        } else {
            &self.sorted
        }
    }

    /// Writes a comparison operator.
    fn operator(&self, symbol: &str) -> String {
        match self.operator_schema {
            Some(schema) => format!("OPERATOR({schema}.{symbol})"),
            None => symbol.to_owned(),
        }
    }

    fn fill(&self, template: &str) -> String {
        filled(template, &self.name)
    }
}

/// Puts SQL in the places of [`PLAIN`] in a template.
pub(crate) fn filled(template: &str, sql: &str) -> String {
    around(template, PLAIN).join(sql)
}

/// Splits a template at a placeholder. The template can have the name of a user's type or the labels of
/// an enum, and a value that was put between their quotes would end them, and run as SQL.
fn around<'a>(template: &'a str, placeholder: &str) -> Vec<&'a str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut open = None;
    for (at, character) in template.char_indices() {
        match (open, character) {
            (None, '\'' | '"') => open = Some(character),
            (None, '{') if template[at..].starts_with(placeholder) => {
                parts.push(&template[start..at]);
                start = at + placeholder.len();
            }
            (Some(quote), _) if quote == character => open = None,
            _ => {}
        }
    }
    parts.push(&template[start..]);
    parts
}

/// Whether the source has the rows of a table. It has none for a partitioned table, and those of a
/// materialized view are its own.
pub fn stores_rows(schema: &Schema, table: TableId) -> bool {
    !schema.is_partitioned(table)
        && !schema.views.contains_key(&table)
        && !schema.is_progress_table(table.0)
}

/// Whether a table has no declared primary key, so that only all its values identify a row.
pub fn is_keyless(table: &Table) -> bool {
    !matches!(table.key, PrimaryKey::Declared { .. })
}

/// Whether a type is a `numeric` whose values a float holds exactly, so that SQLite can store them as
/// numbers.
pub fn fits_float(ty: &Type) -> bool {
    /// The most digits of a decimal number that a float keeps.
    const FLOAT_DIGITS: u16 = 15;
    matches!(ty, Type::Numeric(Some((digits @ 1..=FLOAT_DIGITS, scale))) if (0..=*digits as i16).contains(scale))
}

/// Returns the layout of a table that the source must have.
pub(crate) fn layout_of<'a>(layouts: &'a Layouts, table: &Table) -> Result<&'a Arc<Layout>> {
    layouts.get(&table.id).ok_or_else(|| {
        StorageError::tampered(format!(
            "table {} or one of its columns is missing",
            table.flat_name()
        ))
    })
}

impl Syntax {
    /// The name in SQL of one of pyql's own tables.
    pub fn own(&self, table: &str) -> String {
        self.own_of(self.shard, table)
    }

    /// Like [`Syntax::own`], for any shard.
    pub fn own_of(&self, shard: Shard, table: &str) -> String {
        format!("{}{}", self.own_prefix, shard.name(table))
    }

    /// A name of a row's address that no column of the table hides.
    pub(crate) fn row_address(&self, layout: &Layout) -> Option<&'static str> {
        self.row_addresses.iter().copied().find(|address| {
            let hides = |name: &str| {
                self.engine == EngineKind::Sqlite && name.eq_ignore_ascii_case(address)
            };
            !layout
                .table
                .visible()
                .any(|(_, column)| hides(&column.name))
        })
    }

    /// Writes a value of one of pyql's own columns.
    pub fn constant(&self, value: &Value) -> String {
        let column = StoredColumn::plain("", pyql_types::text::natural_type(value));
        (self.literal)(&column, value).unwrap_or_else(|| "NULL".to_owned())
    }

    /// The condition for the rows that may have a value. It is false if none can.
    pub fn equals(&self, column: &StoredColumn, value: &Value) -> Option<String> {
        if value.is_null() {
            return Some(column.fill(column.is_null));
        }
        let parts: Vec<_> = match &column.matched {
            Some(matched) => around(matched, SEARCHED)
                .into_iter()
                .map(|part| column.fill(part))
                .collect(),
            None => {
                let own = column.fill(column.compared?);
                vec![format!("{own} {} ", column.operator("=")), String::new()]
            }
        };
        Some(
            (self.literal)(column, value)
                .map_or_else(|| "1 = 0".to_owned(), |literal| parts.join(&literal)),
        )
    }

    /// The condition that the rows must at least satisfy, if the server can test it.
    pub fn condition(&self, layout: &Layout, condition: &Condition) -> Option<String> {
        let column = layout.columns.get(condition.position)?;
        if condition.comparison == Comparison::Equal {
            return self.equals(column, &condition.value);
        }
        let literal = (self.literal)(column, &condition.value)?;
        let operator = column.operator(condition.comparison.operator());
        let sorted = column.range_template()?;
        Some(format!(
            "{} {operator} {}",
            column.fill(sorted),
            filled(sorted, &literal)
        ))
    }

    /// The condition for the rows that may have these values at these positions.
    fn all_equal(&self, layout: &Layout, positions: &[usize], values: &[Value]) -> Option<String> {
        let pairs = positions.iter().zip(values);
        let parts =
            pairs.map(|(position, value)| self.equals(layout.columns.get(*position)?, value));
        Some(parts.collect::<Option<Vec<_>>>()?.join(" AND "))
    }

    /// The condition for the rows that may have one of several keys.
    pub(crate) fn any_key(
        &self,
        layout: &Layout,
        positions: &[usize],
        keys: &[Row],
    ) -> Option<String> {
        if let [position] = positions
            && let column = layout.columns.get(*position)?
            && column.matched.is_none()
        {
            let literals = keys
                .iter()
                .filter_map(|key| (self.literal)(column, key.first()?));
            let literals = joined(literals.chain(["NULL".to_owned()]));
            return Some(format!("{} IN ({literals})", column.fill(column.compared?)));
        }
        let each = keys
            .iter()
            .map(|key| self.all_equal(layout, positions, key));
        Some(each.collect::<Option<Vec<_>>>()?.join(" OR "))
    }

    /// The condition for the rows whose keys follow one.
    pub(crate) fn after_key(
        &self,
        layout: &Layout,
        key: &[Value],
        order: KeyOrder,
    ) -> Result<String> {
        let mut condition = String::new();
        for (position, value) in layout.table.key_positions().into_iter().zip(key).rev() {
            let column = &layout.columns[position];
            let sorted = column.sorted_in(order);
            let own = column.fill(sorted);
            let other = filled(sorted, &self.written(layout, column, value)?);
            let is = |symbol| format!("{own} {} {other}", column.operator(symbol));
            condition = if condition.is_empty() {
                is(">")
            } else {
                format!("{} AND ({} OR {condition})", is(">="), is(">"))
            };
        }
        Ok(condition)
    }

    /// The condition for the rows with this key, or with all these values if the table has no key.
    pub fn same_row(&self, layout: &Layout, row: &Row) -> Result<String> {
        let is_keyless = is_keyless(&layout.table);
        let positions = if is_keyless {
            (0..layout.columns.len()).collect()
        } else {
            layout.table.key_positions()
        };
        let values = positions
            .into_iter()
            .map(|position| (&layout.columns[position], &row[position]));
        self.same_values(&layout.name, values, is_keyless)
    }

    /// The condition that columns have these values. Unless `is_exact`, the server's equality suffices
    /// where it has one.
    fn same_values<'a>(
        &self,
        table: &str,
        values: impl Iterator<Item = (&'a StoredColumn, &'a Value)>,
        is_exact: bool,
    ) -> Result<String> {
        let mut parts = Vec::new();
        for (column, value) in values {
            let found = self.equals(column, value);
            if !value.is_null() && (is_exact || found.is_none()) {
                let literal = filled(&column.exact, &self.written_to(table, column, value)?);
                parts.push(format!("{} = {literal}", column.fill(&column.exact)));
                if literal.len() > REPEATED_BYTES_MAX {
                    continue;
                }
            }
            parts.extend(found);
        }
        if parts.is_empty() {
            return Ok("1 = 1".to_owned());
        }
        Ok(parts.join(" AND "))
    }

    /// What follows WHERE in an UPDATE or DELETE of exactly one row.
    pub(crate) fn one_row(&self, layout: &Layout, row: &Row) -> Result<String> {
        let condition = self.same_row(layout, row)?;
        Ok(match self.row_address(layout) {
            _ if !is_keyless(&layout.table) => condition,
            Some(address) => format!(
                "{address} = (SELECT {address} FROM {} WHERE {condition} LIMIT 1)",
                layout.own_rows
            ),
            None => format!("{condition} LIMIT 1"),
        })
    }

    /// Writes what a statement assigns to the column at a position of a row.
    pub(crate) fn assigned(
        &self,
        table: &str,
        column: &StoredColumn,
        row: &Row,
        position: usize,
    ) -> Result<String> {
        let literal = self.written_to(table, column, &row[position])?;
        let Some(parent) = &column.parent else {
            return Ok(literal);
        };
        let values = parent.key.iter().map(|(at, column)| (column, &row[*at]));
        if values.clone().any(|(_, value)| value.is_null()) {
            return Ok(literal);
        }
        // A parent that the transaction writes later gets the same spelling as the literal.
        Ok(format!(
            "coalesce((SELECT {} FROM {} WHERE {} LIMIT 1), {literal})",
            parent.name,
            parent.table,
            self.same_values(&parent.table, values, false)?
        ))
    }

    /// Writes a value that the column must be able to hold.
    pub fn written(&self, layout: &Layout, column: &StoredColumn, value: &Value) -> Result<String> {
        self.written_to(&layout.name, column, value)
    }

    /// Like [`Syntax::written`], for the table with this name.
    fn written_to(&self, table: &str, column: &StoredColumn, value: &Value) -> Result<String> {
        (self.literal)(column, value).ok_or_else(|| {
            let message = format!(
                "column {} of table {table} cannot hold a value",
                column.name
            );
            let error = Error::new(SqlState::DATA_EXCEPTION, message.clone());
            StorageError::tampered(Reason::from(message).for_client(error))
        })
    }
}

impl Layout {
    /// The query for all rows, to which a WHERE can be added.
    pub fn select(&self) -> String {
        format!("SELECT {} FROM {}", self.select_list(), self.own_rows)
    }

    /// The expressions that read a row.
    pub fn select_list(&self) -> String {
        // A table may have no columns.
        if self.columns.is_empty() {
            return "1".to_owned();
        }
        let columns = self.columns.iter();
        joined(columns.map(|column| column.fill(column.selected)))
    }

    /// MySQL's expression for a hash of a stored row. It finds a row whose values pyql cannot write as
    /// they are stored, such as a date in a JSON document, but uses no index.
    pub fn digest(&self) -> String {
        let parts = self.columns.iter().map(|column| {
            let value = column.fill(column.selected);
            format!("coalesce(sha2(CAST({value} AS BINARY), 256), '')")
        });
        format!("sha2(concat_ws(',', {}), 256)", joined(parts))
    }

    /// What follows ORDER BY for an order of the keys.
    pub(crate) fn key_order(&self, order: KeyOrder) -> String {
        let key = self
            .table
            .key_positions()
            .into_iter()
            .map(|position| &self.columns[position]);
        // Without its table, the name could mean the column of the result.
        joined(key.map(|column| {
            filled(
                column.sorted_in(order),
                &format!("{}.{}", self.name, column.name),
            )
        }))
    }
}

#[test]
fn braces_in_names_and_labels_are_no_placeholders() {
    let template = r#"f(ARRAY['{}', 'it''s {}', E'\\', '"'], ({})::"a""{}'", {})"#;
    assert_eq!(
        filled(template, "'x'"),
        r#"f(ARRAY['{}', 'it''s {}', E'\\', '"'], ('x')::"a""{}'", 'x')"#
    );
}
