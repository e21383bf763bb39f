//! Converts PYQL requests in JSON to SQL statements.
//!
//! The result is PostgreSQL's SQL, with every name quoted and every value
//! passed as a parameter of its column's type. The session plans it like any
//! other statement, so both APIs share the binder and the plan cache. The only
//! text of a client in a statement is names that exist in the schema.
//!
//! Not handled: OR, and aggregates other than a count.

mod condition;
mod define;
pub mod describe;
mod join;
mod json;
mod paging;
mod request;
mod value;

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_types::name::{public, quote};
use pyql_types::settings::Io;
use pyql_types::{Type, Value};

use paging::Paging;

pub use condition::{Condition, conditions};
pub use define::{RESERVED_PREFIX, check_description, create_table};
pub use describe::describe;
pub use join::Scope;
pub use json::Json;
pub use request::{RowSelection, WriteKind};
pub use value::{convert, of_type};

/// The members of a request to select that the original has.
pub const SELECT_MEMBERS: &[&str] = &["select", "where", "join"];

/// The maximum number of values in one insert, which every engine can bind.
const INSERTED_VALUES_MAX: usize = 30_000;

/// The SQL statement for a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Translation {
    /// The statement in PostgreSQL's dialect, with placeholders for values.
    pub sql: String,
    /// The type of each parameter.
    pub types: Vec<Option<Type>>,
    /// The values of `$1` and following.
    pub parameters: Vec<Value>,
    /// The keys under which the result columns are returned to the client.
    pub keys: Vec<String>,
    /// The result columns as the SQL names them, with their types.
    pub selected: Vec<(String, Type)>,
    /// Whether the word DEFAULT stands for a value in a row, which SQLite does not know.
    pub names_default: bool,
}

impl Translation {
    /// Returns a statement that has no parameters yet.
    pub fn of(sql: String) -> Translation {
        Translation {
            sql,
            ..Translation::default()
        }
    }

    /// Appends a placeholder to the SQL and adds the value as its parameter.
    fn push_parameter(&mut self, value: Value, ty: Type) {
        self.parameters.push(value);
        self.types.push(Some(ty));
        self.sql.push('$');
        self.sql.push_str(&self.parameters.len().to_string());
    }

    fn push_where(&mut self, scope: &Scope, conditions: Vec<Condition>) {
        for (number, condition) in conditions.into_iter().enumerate() {
            self.sql
                .push_str(if number == 0 { " WHERE " } else { " AND " });
            condition.render(scope, self);
        }
    }
}

/// Finds a table of the data cluster. Fails with SQLSTATE 42P01 if there is
/// none.
pub fn table<'a>(schema: &'a Schema, name: &str) -> Result<&'a Arc<Table>> {
    let found = schema.table_named(Namespace::Public, name);
    found
        .filter(|table| !schema.is_importing(table.id.0))
        .ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_TABLE,
                format!("table {name} was not found"),
            )
            .table(name)
        })
}

/// Translates `{"select": …, "where": …, "join": …}` with the members for paging. Rows are ordered
/// by the primary keys of the tables last, so that every engine gives the same answer.
pub fn select(schema: &Schema, table: &Arc<Table>, body: &Json, io: Io<'_>) -> Result<Translation> {
    body.check_members(&[SELECT_MEMBERS, &["order", "limit", "offset", "count"]].concat())?;
    let counts = paging::counts(body)?;
    let scope = Scope::new(schema, table, body.get("join"))?;
    let columns = match body.get("select") {
        Some(wanted) => selection(&scope, wanted)?,
        None if counts => Vec::new(),
        None => return Err(Error::new(SqlState::SYNTAX_ERROR, "missing selection")),
    };
    let conditions = match body.get("where") {
        Some(condition) => conditions(condition, &scope, io)?,
        None => Vec::new(),
    };
    if counts {
        return Ok(render_count(&scope, conditions));
    }
    Ok(render_select(
        &scope,
        columns,
        conditions,
        Paging::of(body, |name| {
            scope
                .resolve(name)
                .map(|(table, column)| scope.name(table, column))
        })?,
    ))
}

/// Selects all rows of a table.
pub(crate) fn select_all(table: &Arc<Table>) -> Translation {
    let scope = Scope::of(table);
    let columns = scope.all_columns();
    render_select(&scope, columns, Vec::new(), Paging::default())
}

/// Selects one row by its key in the form it has in a URL.
pub(crate) fn select_key(table: &Arc<Table>, key: &str, io: Io<'_>) -> Result<Translation> {
    let scope = Scope::of(table);
    let columns = scope.all_columns();
    let conditions = vec![key_condition(table, key, io)?];
    Ok(render_select(
        &scope,
        columns,
        conditions,
        Paging::default(),
    ))
}

/// Inserts one row, or a list of rows in one statement. Missing columns get their defaults.
pub fn insert(table: &Table, input: &Json, io: Io<'_>) -> Result<Translation> {
    let rows = match input {
        Json::List(rows) if !rows.is_empty() => rows.as_slice(),
        row => std::slice::from_ref(row),
    };
    let too_many = || {
        let message = format!("one request inserts at most {INSERTED_VALUES_MAX} values");
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
    };
    let rows = rows
        .iter()
        .map(|row| given_values(table, row))
        .collect::<Result<Vec<_>>>()?;
    let mut columns: Vec<&Column> = Vec::new();
    for (column, _) in rows.iter().flatten() {
        if columns.iter().all(|other| other.id != column.id) {
            columns.push(column);
        }
    }
    let head = format!("INSERT INTO {}", relation(table));
    if columns.is_empty() && rows.len() == 1 {
        return Ok(Translation::of(format!("{head} DEFAULT VALUES")));
    } else if columns.is_empty() {
        columns.extend(table.visible().map(|(_, column)| column).take(1));
    }
    if rows.len() * columns.len().max(1) > INSERTED_VALUES_MAX {
        return Err(too_many());
    }
    let names: Vec<_> = columns.iter().map(|column| quote(&column.name)).collect();
    let mut translation = Translation::of(format!("{head} ({}) VALUES ", names.join(", ")));
    for (number, row) in rows.iter().enumerate() {
        translation
            .sql
            .push_str(if number == 0 { "(" } else { ", (" });
        for (position, column) in columns.iter().enumerate() {
            translation
                .sql
                .push_str(if position == 0 { "" } else { ", " });
            match row.iter().find(|entry| entry.0.id == column.id) {
                Some((_, value)) => translation
                    .push_parameter(convert(value, column, io)?, column.ty.without_modifier()),
                None => {
                    translation.sql.push_str("DEFAULT");
                    translation.names_default = true;
                }
            }
        }
        translation.sql.push(')');
    }
    Ok(translation)
}

/// The columns for which a row has a value.
fn given_values<'a>(table: &'a Table, row: &'a Json) -> Result<Vec<(&'a Column, &'a Json)>> {
    let Json::Object(members) = row else {
        let message = "a row must be an object of columns and values";
        return Err(Error::new(SqlState::SYNTAX_ERROR, message));
    };
    let mut values = Vec::with_capacity(members.len());
    for (name, value) in members {
        let column = column(table, name)?;
        // A null for a generated key requests the next value, as in MySQL and SQLite.
        if *value != Json::Null || !is_generated(column) {
            values.push((column, value));
        }
    }
    Ok(values)
}

/// Translates `{"set": {…}, "where": …}`. Both members are required and must
/// not be empty.
pub fn update(table: &Arc<Table>, body: &Json, io: Io<'_>) -> Result<Translation> {
    let (Some(set), Some(condition)) = (body.get("set"), body.get("where")) else {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "missing key-values set: {\"column_name\": \"value\"} and where: {\"column_name\": \"value\"}",
        ));
    };
    let scope = Scope::of(table);
    let conditions = some_conditions(condition, &scope, io)?;
    render_update(&scope, set, conditions, io)
}

/// Updates the row with this key.
pub(crate) fn update_key(
    table: &Arc<Table>,
    key: &str,
    set: &Json,
    io: Io<'_>,
) -> Result<Translation> {
    let condition = key_condition(table, key, io)?;
    render_update(&Scope::of(table), set, vec![condition], io)
}

/// Translates `{"where": …}`, which is required and must not be empty.
pub fn delete(table: &Arc<Table>, body: &Json, io: Io<'_>) -> Result<Translation> {
    let condition = body.get("where").ok_or_else(|| {
        Error::new(
            SqlState::SYNTAX_ERROR,
            "missing key-value pair \"where\": {\"column\": \"value\"} for delete",
        )
    })?;
    let scope = Scope::of(table);
    let conditions = some_conditions(condition, &scope, io)?;
    Ok(render_delete(&scope, conditions))
}

/// Deletes the row with this key.
pub fn delete_key(table: &Arc<Table>, key: &str, io: Io<'_>) -> Result<Translation> {
    let condition = key_condition(table, key, io)?;
    Ok(render_delete(&Scope::of(table), vec![condition]))
}

/// Returns the columns of a `select` member with their keys.
pub fn selection(scope: &Scope, wanted: &Json) -> Result<Vec<(String, usize, usize)>> {
    let wrong = || {
        Error::new(
            SqlState::SYNTAX_ERROR,
            "select must be a list of columns or [\"*\"]",
        )
    };
    let names: Vec<&str> = match wanted {
        Json::Text(name) => vec![name],
        Json::List(list) => {
            let names = list.iter().map(|item| item.as_text().ok_or_else(wrong));
            names.collect::<Result<_>>()?
        }
        _ => return Err(wrong()),
    };
    if names.is_empty() {
        return Err(wrong());
    }
    if names.contains(&"*") {
        for name in names.iter().filter(|name| **name != "*") {
            scope.resolve(name)?;
        }
        return Ok(scope.all_columns());
    }
    let mut columns: Vec<(String, usize, usize)> = Vec::with_capacity(names.len());
    for name in names {
        if columns.iter().all(|(key, ..)| key != name) {
            let (table, column) = scope.resolve(name)?;
            columns.push((name.to_owned(), table, column));
        }
    }
    Ok(columns)
}

fn render_select(
    scope: &Scope,
    columns: Vec<(String, usize, usize)>,
    conditions: Vec<Condition>,
    paging: Paging,
) -> Translation {
    let mut translation = Translation::of("SELECT ".to_owned());
    for (number, (key, table, column)) in columns.into_iter().enumerate() {
        if number > 0 {
            translation.sql.push_str(", ");
        }
        let name = scope.name(table, column);
        let ty = &scope.column(table, column).ty;
        translation.sql.push_str(&name);
        translation.selected.push((name, ty.clone()));
        translation.keys.push(key);
    }
    translation.sql.push_str(" FROM ");
    scope.render_from(&mut translation.sql);
    translation.push_where(scope, conditions);
    for (clause, number) in paging.render(scope.key_order(), &mut translation.sql) {
        translation.sql.push_str(clause);
        translation.push_parameter(Value::Int(number), Type::Int8);
    }
    translation
}

fn render_count(scope: &Scope, conditions: Vec<Condition>) -> Translation {
    let mut translation = Translation::of("SELECT count(*) FROM ".to_owned());
    translation
        .selected
        .push(("count(*)".to_owned(), Type::Int8));
    translation.keys.push("count".to_owned());
    scope.render_from(&mut translation.sql);
    translation.push_where(scope, conditions);
    translation
}

fn render_update(
    scope: &Scope,
    set: &Json,
    conditions: Vec<Condition>,
    io: Io<'_>,
) -> Result<Translation> {
    let members = match set {
        Json::Object(members) if !members.is_empty() => members,
        _ => {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                "set must be an object of columns and values, and not empty",
            ));
        }
    };
    let table = scope.base();
    let mut translation = Translation::of(format!("UPDATE {} SET ", relation(table)));
    for (number, (name, value)) in members.iter().enumerate() {
        if number > 0 {
            translation.sql.push_str(", ");
        }
        let column = column(table, name)?;
        translation.sql.push_str(&quote(&column.name));
        translation.sql.push_str(" = ");
        translation.push_parameter(convert(value, column, io)?, column.ty.without_modifier());
    }
    translation.push_where(scope, conditions);
    Ok(translation)
}

fn render_delete(scope: &Scope, conditions: Vec<Condition>) -> Translation {
    let mut translation = Translation::of(format!("DELETE FROM {}", relation(scope.base())));
    translation.push_where(scope, conditions);
    translation
}

/// Parses the conditions of a write. Fails if there are none, since the
/// statement would change every row by mistake.
fn some_conditions(condition: &Json, scope: &Scope, io: Io<'_>) -> Result<Vec<Condition>> {
    let conditions = conditions(condition, scope, io)?;
    if conditions.is_empty() {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "where must not be empty: it would mean every row",
        ));
    }
    Ok(conditions)
}

/// Returns the single key column by which URLs identify rows.
pub(crate) fn key_column(table: &Table) -> Result<usize> {
    match (&table.key, table.key_positions().as_slice()) {
        (PrimaryKey::Declared { .. }, [column]) => Ok(*column),
        (PrimaryKey::Declared { .. }, _) => Err(Error::unsupported(format_args!(
            "a row of table {} by its key of several columns",
            table.name
        ))),
        _ => Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("table {} has no primary key", table.name),
        )),
    }
}

fn key_condition(table: &Arc<Table>, key: &str, io: Io<'_>) -> Result<Condition> {
    let position = key_column(table)?;
    let key = Json::Text(key.to_owned());
    Condition::equal(&Scope::of(table), 0, position, &key, io)
}

fn is_generated(column: &Column) -> bool {
    let sequence = column.default.as_ref().and_then(StoredSql::serial_sequence);
    column.identity.is_some() || sequence.is_some()
}

fn column<'a>(table: &'a Table, name: &str) -> Result<&'a Column> {
    table
        .column_named(name)
        .map(|(_, column)| column)
        .ok_or_else(|| unknown_column(table, name))
}

fn unknown_column(table: &Table, name: &str) -> Error {
    let valid: Vec<String> = table
        .visible()
        .map(|(_, column)| format!("'{}'", column.name))
        .collect();
    Error::new(
        SqlState::UNDEFINED_COLUMN,
        format!(
            "invalid key provided '{name}' not found in table {}, valid keys [{}]",
            table.name,
            valid.join(", ")
        ),
    )
    .table(&table.name)
    .column(name)
}

/// Returns the qualified name of a table for use in a statement.
fn relation(table: &Table) -> String {
    public(&table.name)
}

#[cfg(test)]
mod tests;
