//! The statements with which entries are applied to a source, as data.
//!
//! An engine receives them in [batches](crate::engine::Queries::exchange). PostgreSQL runs them as the
//! prepared statements that it also uses for mirrors. The other engines run their [`texts`].

use std::sync::Arc;

use pyql_catalog::EngineKind;
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_types::name::joined;
use pyql_types::{Row, Type, Value};

use crate::layout::{Assignment, PLAIN, StoredColumn, Syntax};
use crate::state;

/// The size in bytes from which the rows of an INSERT continue in another text.
const TEXT_BYTES: usize = 256 << 10;

/// The number of lists of values that one text searches for.
const SEARCHES_MAX: usize = 200;

/// A table of the user or of pyql. Positions and rows refer to its `columns`.
#[derive(Clone)]
pub struct Target {
    /// The table's name in SQL.
    pub name: String,
    /// The columns. They are allocated anew whenever the table may have changed.
    pub columns: Arc<[StoredColumn]>,
    /// The positions of the primary key.
    pub key: Vec<usize>,
    /// The quoted names of the generated columns to which an INSERT must assign DEFAULT.
    pub defaulted: Vec<String>,
    /// Whether the table must have the write fence, which proves that it is still pyql's.
    pub is_fenced: bool,
}

/// One step of a transaction in the source.
pub enum Statement {
    /// One statement without rows. Its text is the same each time.
    Fixed(String),
    /// A query for one `bigint`. Its text is the same each time.
    Number(String),
    /// Does something with each of these rows, or lists of values.
    Rows(Target, Action, Vec<Row>),
    /// Makes the transaction fail unless a query for a number, or a search, returns exactly these
    /// rows. Only PostgreSQL can run it.
    Assert(Box<Statement>, Vec<Row>),
}

/// What a statement does with its rows.
#[derive(Clone)]
pub enum Action {
    /// Returns the stored rows that have a list of values.
    Search {
        /// The positions of the compared columns.
        positions: Vec<usize>,
        /// The positions of the columns that must be NULL.
        nulls: Vec<usize>,
        /// The number of rows that suffice for each list.
        limit: u64,
    },
    /// Adds the rows.
    Insert,
    /// Sets the columns at these positions in the rows with the same keys.
    Update(Vec<usize>),
    /// Sets the column at this position to itself in the rows with the same keys.
    Touch(usize),
    /// Removes the rows with the same keys.
    Delete,
}

/// SQL with literals.
pub enum Text {
    /// A query with these result columns.
    Query(String, Arc<[StoredColumn]>),
    /// Statements that write this many rows.
    Write(String, usize),
}

/// Returns the SQL for a statement.
pub fn texts(syntax: &Syntax, statement: &Statement) -> Result<Vec<Text>> {
    let (table, action, rows) = match statement {
        Statement::Fixed(sql) => return Ok(vec![Text::Write(sql.clone(), 0)]),
        Statement::Number(sql) => {
            return Ok(vec![Text::Query(sql.clone(), state::columns([Type::Int8]))]);
        }
        Statement::Rows(table, action, rows) => (table, action, rows),
        Statement::Assert(..) => return Err(StorageError::failed("an assertion has no text")),
    };
    match action {
        Action::Search {
            positions,
            nulls,
            limit,
        } => {
            let positions = [&positions[..], &nulls[..]].concat();
            let parts = rows.chunks(SEARCHES_MAX);
            parts
                .map(|chunk| table.search(syntax, &positions, chunk, *limit))
                .collect()
        }
        Action::Insert => table.insert(syntax, rows),
        Action::Update(_) | Action::Touch(_) | Action::Delete => {
            let each = rows.iter().map(|row| {
                let key: Row = table
                    .key
                    .iter()
                    .map(|position| row[*position].clone())
                    .collect();
                let condition = table.equal(syntax, &table.key, &key)?;
                table.change(syntax, action, row, &condition)
            });
            combined("", "; ", each)
        }
    }
}

/// Joins the SQL for single rows into texts of limited size, each of which begins with `start`.
pub(crate) fn combined(
    start: &str,
    separator: &str,
    parts: impl Iterator<Item = Result<String>>,
) -> Result<Vec<Text>> {
    let mut texts = Vec::new();
    for part in parts {
        let part = part?;
        match texts.last_mut() {
            Some(Text::Write(sql, rows)) if sql.len() + part.len() <= TEXT_BYTES => {
                sql.push_str(separator);
                sql.push_str(&part);
                *rows += 1;
            }
            _ => texts.push(Text::Write(format!("{start}{part}"), 1)),
        }
    }
    Ok(texts)
}

/// Fails unless statements have written all their rows.
pub(crate) fn expect_written(written: u64, rows: usize) -> Result<()> {
    if written == rows as u64 {
        return Ok(());
    }
    Err(StorageError::tampered(format!(
        "a statement for {rows} rows has written {written}"
    )))
}

impl Target {
    /// The statement that returns the rows with these keys.
    pub(crate) fn with_keys(&self, keys: Vec<Row>) -> Statement {
        let action = Action::Search {
            positions: self.key.clone(),
            nulls: Vec::new(),
            limit: 1,
        };
        Statement::Rows(self.clone(), action, keys)
    }

    /// The condition for these values at the first positions, and for NULL at the others.
    fn equal(&self, syntax: &Syntax, positions: &[usize], values: &[Value]) -> Result<String> {
        let mut parts = Vec::new();
        for (number, position) in positions.iter().enumerate() {
            let part = syntax.equals(
                &self.columns[*position],
                values.get(number).unwrap_or(&Value::Null),
            );
            parts.push(part.ok_or_else(|| StorageError::failed("a column has no equality"))?);
        }
        Ok(parts.join(" AND "))
    }

    fn search(
        &self,
        syntax: &Syntax,
        positions: &[usize],
        lists: &[Row],
        limit: u64,
    ) -> Result<Text> {
        let selected = self
            .columns
            .iter()
            .map(|column| column.selected.replace(PLAIN, &column.name));
        let select = format!("SELECT {} FROM {} WHERE", joined(selected), self.name);
        let conditions = lists
            .iter()
            .map(|values| self.equal(syntax, positions, values));
        let conditions = conditions.collect::<Result<Vec<_>>>()?;
        let sql = if self.key == positions {
            format!("{select} {}", conditions.join(" OR "))
        } else {
            let each = conditions.iter().map(|condition| {
                format!("SELECT * FROM ({select} {condition} LIMIT {limit}) AS s")
            });
            each.into_iter().collect::<Vec<_>>().join(" UNION ALL ")
        };
        Ok(Text::Query(sql, self.columns.clone()))
    }

    fn insert(&self, syntax: &Syntax, rows: &[Row]) -> Result<Vec<Text>> {
        let columns = self.columns.iter().enumerate();
        let columns: Vec<_> = columns
            .filter(|(_, column)| column.assignment != Assignment::Never)
            .collect();
        if columns.is_empty() {
            let sql = format!("INSERT INTO {} DEFAULT VALUES", self.name);
            return combined("", "; ", rows.iter().map(|_| Ok(sql.clone())));
        }
        let names = columns.iter().map(|(_, column)| &column.name);
        let names = joined(names.chain(&self.defaulted).cloned());
        let values = |row: &Row| {
            let values = columns
                .iter()
                .map(|(at, column)| syntax.assigned(&self.name, column, row, *at))
                .chain(self.defaulted.iter().map(|_| Ok("DEFAULT".to_owned())));
            Ok(format!("({})", joined(values.collect::<Result<Vec<_>>>()?)))
        };
        let modifier = |row: &Row| self.modifier(row, columns.iter().map(|column| column.0));
        let mut texts = Vec::new();
        for rows in rows.chunk_by(|one, next| modifier(one) == modifier(next)) {
            let start = format!(
                "INSERT {}INTO {} ({names}) {} VALUES ",
                modifier(&rows[0]),
                self.name,
                syntax.before_values
            );
            texts.extend(combined(&start, ", ", rows.iter().map(values))?);
        }
        Ok(texts)
    }

    /// What follows the verb of a statement that writes these positions of a row.
    fn modifier(&self, row: &Row, mut positions: impl Iterator<Item = usize>) -> &'static str {
        if positions.any(|at| self.columns[at].needs_ignore(&row[at])) {
            "IGNORE "
        } else {
            ""
        }
    }

    /// The UPDATE or DELETE of one row.
    pub(crate) fn change(
        &self,
        syntax: &Syntax,
        action: &Action,
        row: &Row,
        condition: &str,
    ) -> Result<String> {
        let only = match syntax.engine {
            EngineKind::Postgres => "ONLY ",
            EngineKind::Mysql | EngineKind::Sqlite => "",
        };
        if let Action::Touch(position) = action {
            let table = &self.name;
            let column = &self.columns[*position].name;
            return Ok(format!(
                "UPDATE {only}{table} SET {column} = {column} WHERE {condition}"
            ));
        }
        let Action::Update(positions) = action else {
            return Ok(format!("DELETE FROM {only}{} WHERE {condition}", self.name));
        };
        let mut set = Vec::new();
        for position in positions {
            let column = &self.columns[*position];
            let value = syntax.assigned(&self.name, column, row, *position)?;
            set.push(format!("{} = {value}", column.name));
        }
        Ok(format!(
            "UPDATE {}{only}{} SET {} WHERE {condition}",
            self.modifier(row, positions.iter().copied()),
            self.name,
            joined(set)
        ))
    }
}
