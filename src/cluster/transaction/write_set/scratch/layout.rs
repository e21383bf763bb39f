//! The tables in a scratch file for one table of the schema, and the statements
//! on them: one has the latest versions of the rows, the other the earlier
//! ones.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_executor::layout::{Layout, rowid_column, storage_type};
use pyql_executor::values::{self, stored_row};
use pyql_types::name::quote;
use pyql_types::overlay::{INDEXES_MAX, KeyRange};
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, Value};
use rusqlite::types::ToSql;
use rusqlite::{Connection, Statement, params_from_iter};

/// The size in bytes at which a view ends a page of rows.
pub(super) const VIEW_BYTES: usize = 4 << 20;

/// A version of a row in a scratch file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ScratchVersion {
    /// `None` if the row was deleted.
    pub row: Option<Row>,
    /// The number of the change that wrote this version.
    pub number: u64,
}

/// The tables and statements for one table of the schema.
pub(crate) struct ScratchLayout {
    pub(super) number: i64,
    pub(super) table: Arc<Table>,
    pub(super) key: Vec<usize>,
    pub(super) insert: String,
    pub(super) replace: String,
    pub(super) supersede: String,
    pub(super) get: String,
    pub(super) holds: String,
    searches: Mutex<Vec<Search>>,
}

/// Columns by whose values queries have searched the rows.
struct Search {
    positions: Vec<usize>,
    count: usize,
    has_index: bool,
}

impl ScratchLayout {
    pub(super) fn new(table: &Arc<Table>, number: i64) -> ScratchLayout {
        let mut layout = ScratchLayout {
            number,
            table: table.clone(),
            key: table.key_positions(),
            insert: String::new(),
            replace: String::new(),
            supersede: String::new(),
            get: String::new(),
            holds: String::new(),
            searches: Mutex::default(),
        };
        let columns = layout.columns();
        let latest = layout.latest();
        let older = layout.older();
        let width = table.columns.len();
        let placeholders: Vec<String> = (1..=width + 2)
            .map(|position| format!("?{position}"))
            .collect();
        let placeholders = placeholders.join(", ");
        let all = format!("{columns}, _pyql_live, _pyql_number");
        layout.insert = format!("INSERT OR IGNORE INTO {latest} ({all}) VALUES ({placeholders})");
        layout.replace = format!("INSERT OR REPLACE INTO {latest} ({all}) VALUES ({placeholders})");
        let has_key = layout.has_key();
        let next = layout.key.len() + 1;
        layout.supersede = format!(
            "INSERT INTO {older} ({all}, _pyql_over) SELECT {all}, ?{next} FROM {latest} WHERE {has_key}"
        );
        layout.get = format!("SELECT {all} FROM {latest} WHERE {has_key}");
        layout.holds = format!(
            "SELECT 1 FROM {latest} WHERE {has_key} AND _pyql_number <= ?{next} UNION ALL \
             SELECT 1 FROM {older} WHERE {has_key} AND _pyql_number <= ?{next} AND _pyql_over > ?{next}"
        );
        layout
    }

    pub(super) fn latest(&self) -> String {
        format!("latest_{}", self.number)
    }

    pub(super) fn older(&self) -> String {
        format!("older_{}", self.number)
    }

    pub(super) fn columns(&self) -> String {
        self.names(0..self.table.columns.len())
    }

    pub(super) fn names(&self, positions: impl IntoIterator<Item = usize>) -> String {
        let names = positions.into_iter().map(|position| self.name(position));
        names.collect::<Vec<_>>().join(", ")
    }

    pub(super) fn name(&self, position: usize) -> String {
        quote(&self.table.columns[position].storage_name())
    }

    pub(super) fn has_key(&self) -> String {
        let parts = self.key.iter().zip(1..);
        let parts = parts.map(|(position, number)| format!("{} = ?{number}", self.name(*position)));
        parts.collect::<Vec<_>>().join(" AND ")
    }

    pub(super) fn create(&self, searched: &[Vec<usize>]) -> String {
        let columns: Vec<String> = (0..self.table.columns.len())
            .map(|position| {
                let ty = storage_type(&self.table.columns[position].ty);
                format!("{} {ty}", self.name(position))
            })
            .collect();
        let columns = columns.join(", ");
        let key = self.names(self.key.iter().copied());
        let latest = self.latest();
        let older = self.older();
        let both = format!("{columns}, _pyql_live INTEGER, _pyql_number INTEGER");
        let has_rowid =
            rowid_column(&self.table).is_some() || Layout::best_for(&self.table) == Layout::Heap;
        let options = if has_rowid { "" } else { "WITHOUT ROWID" };
        let mut sql = format!(
            "CREATE TABLE {latest} ({both}, PRIMARY KEY ({key})) {options};
             CREATE TABLE {older} ({both}, _pyql_over INTEGER,
                 PRIMARY KEY ({key}, _pyql_over)) {options};"
        );
        for (number, positions) in searched.iter().enumerate() {
            let names = self.names(positions.iter().copied());
            sql.push_str(&format!(
                "CREATE INDEX {latest}_{number} ON {latest} ({names});"
            ));
        }
        sql
    }

    /// Counts a search that the primary key does not serve.
    pub(super) fn note_search(&self, equal: &[(usize, Value)]) {
        let positions: Vec<_> = equal.iter().map(|condition| condition.0).collect();
        if self
            .key
            .iter()
            .take(positions.len())
            .all(|position| positions.contains(position))
        {
            return;
        }
        let mut searches = self.searches.lock();
        if let Some(known) = searches
            .iter_mut()
            .find(|search| search.positions == positions)
        {
            known.count += 1;
        } else if searches.len() < INDEXES_MAX {
            searches.push(Search {
                positions,
                count: 1,
                has_index: false,
            });
        }
    }

    /// Returns the statements that index frequently searched columns, once for these columns.
    pub(super) fn take_due_index(&self) -> Option<String> {
        let mut searches = self.searches.lock();
        let mut numbered = searches.iter_mut().enumerate();
        let (number, search) = numbered
            .find(|entry| !entry.1.has_index && entry.1.count >= super::SCANS_BEFORE_INDEX)?;
        search.has_index = true;
        let latest = self.latest();
        let older = self.older();
        let [names, key] =
            [&search.positions, &self.key].map(|positions| self.names(positions.iter().copied()));
        Some(format!(
            "CREATE INDEX {latest}_searched_{number} ON {latest} ({names}, {key});
             CREATE INDEX {older}_searched_{number} ON {older} ({names}, _pyql_over);"
        ))
    }

    pub(super) fn bind(&self, statement: &mut Statement<'_>, row: &Row, number: u64) -> Result<()> {
        let bound = row.iter().map(values::encode).chain(marks(true, number));
        bind(statement, bound)
    }

    pub(super) fn bind_deleted(
        &self,
        statement: &mut Statement<'_>,
        key: &[Value],
        number: u64,
    ) -> Result<()> {
        let mut row = vec![Value::Null; self.table.columns.len()];
        for (position, value) in self.key.iter().zip(key) {
            row[*position] = value.clone();
        }
        let bound = row.iter().map(values::encode).chain(marks(false, number));
        bind(statement, bound)
    }

    pub(super) fn key_of(&self, stored: &rusqlite::Row<'_>) -> Result<Vec<Value>> {
        let part = |position: &usize| {
            let value = stored.get_ref(*position).map_err(broken)?;
            values::decode(value, &self.table.columns[*position].ty)
        };
        self.key.iter().map(part).collect()
    }

    pub(super) fn version(&self, stored: &rusqlite::Row<'_>) -> Result<ScratchVersion> {
        let width = self.table.columns.len();
        let live: bool = stored.get(width).map_err(broken)?;
        let number: i64 = stored.get(width + 1).map_err(broken)?;
        Ok(ScratchVersion {
            row: if live {
                Some(stored_row(stored, &self.table)?)
            } else {
                None
            },
            number: number as u64,
        })
    }

    /// The rows that exist after the change `number`, in key order.
    /// With a `limit`, the result may be shorter if its rows are large.
    pub(super) fn select(
        &self,
        connection: &Connection,
        (equal, keys): (&[(usize, Value)], Option<KeyRange>),
        after: Option<&Row>,
        number: u64,
        limit: Option<usize>,
    ) -> Result<Vec<Row>> {
        let columns = self.columns();
        let key = self.names(self.key.iter().copied());
        let mut bound: Vec<values::Encoded<'_>> = Vec::new();
        let mut conditions = String::from("_pyql_live");
        for (position, value) in equal {
            bound.push(values::encode(value));
            conditions.push_str(&format!(" AND {} = ?{}", self.name(*position), bound.len()));
        }
        if let Some((range, first)) = keys.zip(self.key.first()) {
            // With two lower bounds, SQLite might begin each page at the start of the range.
            let bounds = [">=", "<="].into_iter().zip(range);
            for (operator, end) in bounds.skip(usize::from(after.is_some())) {
                bound.push(values::Encoded::integer(end));
                conditions += &format!(" AND {} {operator} ?{}", self.name(*first), bound.len());
            }
        }
        if let Some(after) = after {
            let first = bound.len() + 1;
            bound.extend(
                self.key
                    .iter()
                    .map(|position| values::encode(&after[*position])),
            );
            let placeholders: Vec<String> =
                (first..=bound.len()).map(|n| format!("?{n}")).collect();
            conditions.push_str(&format!(" AND ({key}) > ({})", placeholders.join(", ")));
        }
        let latest = self.latest();
        let mut older = self.older();
        if after.is_some() {
            // With another index, each page would read the earlier pages again.
            older = format!("{older} INDEXED BY sqlite_autoindex_{older}_1");
        }
        let mut sql = format!("SELECT {columns} FROM {latest} WHERE {conditions}");
        if number != u64::MAX {
            bound.push(values::Encoded::integer(number as i64));
            let n = bound.len();
            sql.push_str(&format!(
                " AND _pyql_number <= ?{n} UNION ALL SELECT {columns} FROM {older} \
                 WHERE {conditions} AND _pyql_number <= ?{n} AND _pyql_over > ?{n}"
            ));
        }
        if let Some(limit) = limit {
            let order: Vec<String> = self
                .key
                .iter()
                .map(|position| (position + 1).to_string())
                .collect();
            sql.push_str(&format!(" ORDER BY {} LIMIT {limit}", order.join(", ")));
        }
        let mut statement = connection.prepare_cached(&sql).map_err(broken)?;
        let mut stored = statement.query(params_from_iter(bound)).map_err(broken)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(row) = stored.next().map_err(broken)? {
            let row = stored_row(row, &self.table)?;
            bytes += estimated_bytes(&row);
            rows.push(row);
            if limit.is_some() && bytes >= VIEW_BYTES {
                break;
            }
        }
        Ok(rows)
    }
}

fn marks(live: bool, number: u64) -> [values::Encoded<'static>; 2] {
    [i64::from(live), number as i64].map(values::Encoded::integer)
}

pub(super) fn bind<'a>(
    statement: &mut Statement<'_>,
    bound: impl Iterator<Item = values::Encoded<'a>>,
) -> Result<()> {
    for (value, position) in bound.zip(1..) {
        statement
            .raw_bind_parameter(position, &value as &dyn ToSql)
            .map_err(broken)?;
    }
    Ok(())
}

pub(super) fn broken(error: rusqlite::Error) -> Error {
    broken_ref(&error)
}

pub(super) fn broken_ref(error: &rusqlite::Error) -> Error {
    failed(&pyql_engine::describe(error))
}

pub(super) fn failed(message: &str) -> Error {
    Error::of_engine(
        SqlState::IO_ERROR,
        "the transaction's rows cannot be kept",
        message,
    )
}
