//! The encoded rows of all managed tables, in two of [pyql's own tables](crate::state).

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Table;
use pyql_db_server::connection::{Result, failed};
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_types::encode::{decode_row, encode_key, encode_row, encoded_row_hash};
use pyql_types::fetch::{Comparison, Condition};
use pyql_types::id::TableId;
use pyql_types::name::joined;
use pyql_types::{Row, Type, Value, ordered};

use crate::conversion::RowConversion;
use crate::engine::Connection;
use crate::layout::{StoredColumn, Syntax};
use crate::state;
use crate::statement::{Action, Statement, Target};

/// The number of bytes of a key that fit into the indexes of all engines. A hash stands for the rest.
const KEY_BYTES_MAX: usize = 2600;

/// The type of a [`stored_key`] in MySQL.
pub(super) const MYSQL_KEY: &str = "varbinary(2616)";

/// The number of searches in one query.
const SEARCHES_MAX: usize = 200;

/// The positions of some columns, by a number that only depends on their ids.
type Parts = BTreeMap<i64, Vec<usize>>;

pub(crate) struct Store {
    syntax: &'static Syntax,
    rows: Target,
    entries: Target,
}

/// The bytes under which a row is stored. They sort as the keys do.
pub(super) fn stored_key(key: &[Value]) -> Value {
    let mut bytes = ordered::encode(key);
    if bytes.len() > KEY_BYTES_MAX {
        let hash = encoded_row_hash(&bytes).0;
        bytes.truncate(KEY_BYTES_MAX);
        bytes.extend(hash.to_be_bytes());
    }
    Value::Bytes(bytes.into())
}

/// The lists of columns, other than the key, by which rows can be found.
fn parts(table: &Table) -> Parts {
    let indexes = table
        .indexes
        .iter()
        .filter_map(|index| index.plain_columns());
    let keys = table.foreign_keys.iter().map(|key| key.columns.clone());
    let key = table.key_positions();
    let mut parts = Parts::new();
    for columns in indexes.chain(keys).chain(table.primary_key()) {
        for length in [1, columns.len()] {
            let ids = columns.iter().take(length);
            let bytes: Vec<_> = ids.clone().flat_map(|id| id.0.to_be_bytes()).collect();
            let positions: Vec<_> = ids.filter_map(|id| table.position(*id)).collect();
            if positions != key {
                parts.insert((encoded_row_hash(&bytes).0 >> 65) as i64, positions);
            }
        }
    }
    parts
}

fn entry(values: &[Value]) -> Value {
    let hash = encoded_row_hash(&encode_key(values)).0;
    Value::Bytes(hash.to_be_bytes().to_vec().into())
}

fn entries_of(table: &Table, parts: &Parts, rows: &[Row]) -> Vec<Row> {
    let mut entries = Vec::new();
    for (part, positions) in parts {
        entries.extend(rows.iter().map(|row| {
            vec![
                Value::Int(table.id.0.into()),
                Value::Int(*part),
                entry(
                    &positions
                        .iter()
                        .map(|position| row[*position].clone())
                        .collect::<Row>(),
                ),
                stored_key(&key_of(table, row)),
            ]
        }));
    }
    entries
}

/// The lowest bytes that follow all that begin with `prefix`.
fn successor(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    let at = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    prefix.truncate(at + 1);
    prefix[at] += 1;
    Some(prefix)
}

impl Store {
    pub(crate) fn new(syntax: &'static Syntax) -> Store {
        let number = |name: &str| StoredColumn::plain(name, Type::Int8);
        let bytes = |name: &str| StoredColumn::plain(name, Type::Bytea);
        let target = |name: &str, columns: Vec<StoredColumn>, key: usize| Target {
            name: syntax.own(name),
            columns: columns.into(),
            key: (0..key).collect(),
            defaulted: Vec::new(),
            is_fenced: false,
        };
        let [rows, entries] = state::MANAGED;
        Store {
            syntax,
            rows: target(
                rows,
                vec![number("table_id"), bytes("row_key"), bytes("content")],
                2,
            ),
            entries: target(
                entries,
                vec![
                    number("table_id"),
                    number("part"),
                    bytes("entry"),
                    bytes("row_key"),
                ],
                4,
            ),
        }
    }

    pub(crate) async fn create(&self, connection: &mut dyn Connection) -> Result<()> {
        let bytes = self.syntax.bytes_type;
        let options = self.syntax.table_options;
        let (key, hash) = match self.syntax.engine {
            EngineKind::Mysql => (MYSQL_KEY, "binary(16)"),
            EngineKind::Postgres | EngineKind::Sqlite => (bytes, bytes),
        };
        let sql = format!(
            "CREATE TABLE IF NOT EXISTS {} (table_id bigint, row_key {key}, content {bytes} NOT NULL, \
             PRIMARY KEY (table_id, row_key)) {options}; \
             CREATE TABLE IF NOT EXISTS {} (table_id bigint, part bigint, entry {hash}, row_key {key}, \
             PRIMARY KEY (table_id, part, entry, row_key)) {options}",
            self.rows.name, self.entries.name
        );
        connection.run(&sql).await.map(drop)
    }

    /// What follows FROM for the rows of a table.
    pub(crate) fn rows_of(&self, table: TableId) -> String {
        format!("{} WHERE table_id = {table}", self.rows.name)
    }

    /// The query for the rows after a key, in the order of their keys.
    pub(crate) fn ordered(&self, table: i64, after: Option<&Row>, limit: u64) -> String {
        let after =
            after.map(|key| format!("AND row_key > {}", self.syntax.constant(&stored_key(key))));
        format!(
            "SELECT content FROM {} WHERE table_id = {table} {} ORDER BY row_key LIMIT {limit}",
            self.rows.name,
            after.unwrap_or_default()
        )
    }

    /// The query for the rows that satisfy conditions, and perhaps others.
    pub(crate) fn filtered(&self, table: &Table, conditions: &[Condition]) -> String {
        let fits = |condition: &&Condition| {
            table
                .columns
                .get(condition.position)
                .is_some_and(|own| condition.value.is_of(&own.ty))
        };
        let equal = conditions
            .iter()
            .filter(fits)
            .filter(|condition| condition.comparison == Comparison::Equal);
        let (positions, values): (Vec<usize>, Row) = equal
            .map(|condition| (condition.position, condition.value.clone()))
            .unzip();
        let searches = self.searches(table, &positions, &[values], i64::MAX as u64);
        if let Some(sql) = searches.and_then(|mut searches| searches.pop()) {
            return sql;
        }
        let mut sql = format!("SELECT content FROM {}", self.rows_of(table.id));
        let first = table.key_positions().first().copied();
        for condition in conditions
            .iter()
            .filter(fits)
            .filter(|condition| Some(condition.position) == first)
        {
            let mut bytes = ordered::encode([&condition.value]);
            bytes.truncate(KEY_BYTES_MAX);
            let (operator, bound) = match condition.comparison {
                Comparison::Less | Comparison::LessOrEqual => ("<", successor(bytes)),
                _ => (">=", Some(bytes)),
            };
            if let Some(bound) = bound {
                let bound = self.syntax.constant(&Value::Bytes(bound.into()));
                sql += &format!(" AND row_key {operator} {bound}");
            }
        }
        sql
    }

    /// The queries for the rows that have one of some lists of values, and perhaps others. A list is
    /// filled up with NULL. `None` if the table has to be scanned.
    pub(crate) fn searches(
        &self,
        table: &Table,
        positions: &[usize],
        lists: &[Row],
        limit: u64,
    ) -> Option<Vec<String>> {
        let is_known = |part: &[usize]| part.iter().all(|position| positions.contains(position));
        let constants = |part: &[usize], encode: fn(&[Value]) -> Value| {
            let each = lists.iter().map(|list| {
                let value = |at: &usize| {
                    list.get(positions.iter().position(|position| position == at)?)
                        .cloned()
                };
                let values: Row = part
                    .iter()
                    .map(|position| value(position).unwrap_or(Value::Null))
                    .collect();
                self.syntax.constant(&encode(&values))
            });
            each.into_iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect::<Vec<_>>()
        };
        let key = table.key_positions();
        let rows = self.rows_of(table.id);
        if is_known(&key) {
            let query = |keys: &[String]| {
                format!(
                    "SELECT content FROM {rows} AND row_key IN ({})",
                    keys.join(", ")
                )
            };
            return Some(
                constants(&key, stored_key)
                    .chunks(SEARCHES_MAX)
                    .map(query)
                    .collect(),
            );
        }
        let usable = parts(table).into_iter().filter(|part| is_known(&part.1));
        let (part, own) = usable.max_by_key(|part| part.1.len())?;
        let is_exact = positions.iter().all(|position| own.contains(position));
        let limit = if is_exact { limit } else { i64::MAX as u64 };
        let one = |entry: &String| {
            format!(
                "SELECT * FROM (SELECT (SELECT content FROM {rows} AND row_key = e.row_key) AS content FROM {} AS e \
                 WHERE table_id = {} AND part = {part} AND entry = {entry} LIMIT {limit}) AS s",
                self.entries.name, table.id
            )
        };
        let query = |entries: &[String]| {
            entries
                .iter()
                .map(&one)
                .collect::<Vec<_>>()
                .join(" UNION ALL ")
        };
        Some(
            constants(&own, entry)
                .chunks(SEARCHES_MAX)
                .map(query)
                .collect(),
        )
    }

    /// Decodes the result of one of these queries, for a table with this many columns.
    pub(crate) fn decoded(found: &[Row], width: usize) -> Result<Vec<Row>> {
        let decode = |stored: &Row| {
            let row = decode_row(state::bytes(stored, 0)?).map_err(failed)?;
            let other = || StorageError::failed("a managed table has other columns now");
            (row.len() == width).then_some(row).ok_or_else(other)
        };
        found.iter().map(decode).collect()
    }

    pub(crate) async fn fetch(
        connection: &mut dyn Connection,
        table: &Table,
        sql: &str,
    ) -> Result<Vec<Row>> {
        let found = connection
            .fetch(sql, &state::columns([Type::Bytea]))
            .await?;
        Store::decoded(&found, table.columns.len())
    }

    /// Reads the next rows of a table; `None` at its end.
    pub(super) async fn page(
        &self,
        connection: &mut dyn Connection,
        table: &Table,
        pages: &mut Pages,
    ) -> Result<Option<Vec<Row>>> {
        self.page_under(connection, table.id.0.into(), table, pages)
            .await
    }

    async fn page_under(
        &self,
        connection: &mut dyn Connection,
        id: i64,
        table: &Table,
        pages: &mut Pages,
    ) -> Result<Option<Vec<Row>>> {
        let Some((after, limit)) = pages.wanted() else {
            return Ok(None);
        };
        let rows = Store::fetch(connection, table, &self.ordered(id, after, limit as u64)).await?;
        pages.advance(table, &rows);
        Ok((!rows.is_empty()).then_some(rows))
    }

    /// What has to be inserted or deleted for some rows.
    pub(crate) fn stored(&self, table: &Table, rows: &[Row]) -> [(Target, Vec<Row>); 2] {
        let encoded = rows.iter().map(|row| {
            let mut content = Vec::new();
            encode_row(row, &mut content);
            vec![
                Value::Int(table.id.0.into()),
                stored_key(&key_of(table, row)),
                Value::Bytes(content.into()),
            ]
        });
        [
            (self.rows.clone(), encoded.collect()),
            (self.entries.clone(), entries_of(table, &parts(table), rows)),
        ]
    }

    pub(crate) async fn insert(
        &self,
        connection: &mut dyn Connection,
        table: &Table,
        rows: &[Row],
    ) -> Result<()> {
        let statements = self
            .stored(table, rows)
            .map(|(target, rows)| Statement::Rows(target, Action::Insert, rows));
        connection.exchange(&statements).await.map(drop)
    }

    pub(crate) async fn clear(
        &self,
        connection: &mut dyn Connection,
        table: TableId,
    ) -> Result<()> {
        self.delete(connection, &format!("table_id = {table}"))
            .await
    }

    /// Deletes the rows of the tables that satisfy a condition.
    pub(crate) async fn delete(
        &self,
        connection: &mut dyn Connection,
        condition: &str,
    ) -> Result<()> {
        let each = [&self.rows.name, &self.entries.name]
            .map(|table_name| format!("DELETE FROM {table_name} WHERE {condition}"));
        connection.run(&each.join("; ")).await.map(drop)
    }

    /// Converts all rows of a table, in the order of their old keys.
    pub(super) async fn rewrite(
        &self,
        connection: &mut dyn Connection,
        old: &Table,
        new: &Table,
        conversion: &mut RowConversion,
    ) -> Result<()> {
        const ASIDE: i64 = 0;
        let sql = format!(
            "UPDATE {} SET table_id = {ASIDE} WHERE table_id = {}",
            self.rows.name, old.id
        );
        connection.run(&sql).await?;
        self.clear(connection, old.id).await?;
        let mut pages = Pages::after(None);
        while let Some(mut rows) = self.page_under(connection, ASIDE, old, &mut pages).await? {
            for row in &mut rows {
                *row = conversion.convert(row)?;
            }
            self.insert(connection, new, &rows).await?;
        }
        self.delete(connection, &format!("table_id = {ASIDE}"))
            .await
    }

    /// Follows a change of the indexes or foreign keys of a table.
    pub(super) async fn reindex(
        &self,
        connection: &mut dyn Connection,
        old: &Table,
        new: &Table,
    ) -> Result<()> {
        let mut dropped = parts(old);
        let mut added = parts(new);
        added.retain(|part, _| dropped.remove(part).is_none());
        if !dropped.is_empty() {
            let list = joined(dropped.keys().map(i64::to_string));
            let sql = format!(
                "DELETE FROM {} WHERE table_id = {} AND part IN ({list})",
                self.entries.name, old.id
            );
            connection.run(&sql).await?;
        }
        let mut pages = Pages::after(None);
        while !added.is_empty()
            && let Some(rows) = self.page(connection, new, &mut pages).await?
        {
            let entries = entries_of(new, &added, &rows);
            connection
                .exchange(&[Statement::Rows(
                    self.entries.clone(),
                    Action::Insert,
                    entries,
                )])
                .await?;
        }
        Ok(())
    }
}
