//! Converts PYQL requests in JSON to SQL statements.
//!
//! The result is PostgreSQL's SQL, with every name quoted and every value
//! passed as a parameter of its column's type. The session plans it like any
//! other statement, so both APIs share the binder and the plan cache. The only
//! text of a client in a statement is names that exist in the schema.
//!
//! [`query()`] and [`write()`] have what only a node can run. An agent sends the statements of the
//! other functions to its database.

mod condition;
mod cursor;
mod define;
pub mod describe;
mod join;
mod json;
mod paging;
mod query;
mod request;
mod stored_json;
mod value;
mod write_options;

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Type, Value};

use paging::{PAGING_MEMBERS, Paging};

pub use condition::{Condition, conditions, write_conditions};
pub use cursor::Page;
pub use define::{RESERVED_PREFIX, check_description, create_table};
pub use describe::describe;
pub use join::Scope;
pub use json::Json;
pub use query::{Query, query};
pub use request::{RowSelection, WriteKind};
pub use stored_json::{Spellings, StoredJson};
pub use value::{convert, of_type};
pub use write_options::{WRITE_OPTIONS, write};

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
    /// The result columns as the SQL names them, with their types. Those that only [`query()`]
    /// adds are not listed.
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

    /// Appends result columns: the key, table and column of each.
    fn push_columns(&mut self, scope: &Scope, columns: Vec<(String, usize, usize)>) {
        for (number, (key, table, column)) in columns.into_iter().enumerate() {
            if number > 0 {
                self.sql.push_str(", ");
            }
            let name = scope.name(table, column);
            let ty = &scope.column(table, column).ty;
            self.sql.push_str(&name);
            self.selected.push((name, ty.clone()));
            self.keys.push(key);
        }
    }

    /// Appends ORDER BY, LIMIT and OFFSET. `keys` decide among rows that are otherwise equal.
    fn push_paging(&mut self, paging: Paging, keys: Vec<String>) {
        for (clause, number) in paging.render(keys, &mut self.sql) {
            self.sql.push_str(clause);
            self.push_parameter(Value::Int(number), Type::Int8);
        }
    }

    fn push_where(&mut self, scope: &Scope, conditions: Vec<Condition>) {
        for (number, condition) in conditions.into_iter().enumerate() {
            self.sql
                .push_str(if number == 0 { " WHERE " } else { " AND " });
            condition.render(scope, self);
        }
    }
}

/// Finds a table or a view by its name in `public`, or else as `schema.name`. Fails with SQLSTATE
/// 42P01 if there is none.
pub fn relation_named<'a>(schema: &'a Schema, name: &str) -> Result<&'a Arc<Table>> {
    let find = |namespace: Namespace, name: &str| {
        let table = schema.table_named(namespace, name);
        let found = table.or_else(|| schema.view_named(namespace, name));
        found.filter(|relation| !schema.is_importing(relation.id.0))
    };
    let in_namespace = |namespace: Namespace| {
        let rest = name.strip_prefix(namespace.name())?.strip_prefix('.')?;
        find(namespace, rest)
    };
    let mut namespaces = schema.namespaces().filter(|found| !found.is_system());
    find(Namespace::Public, name)
        .or_else(|| namespaces.find_map(in_namespace))
        .ok_or_else(|| unknown_table(name))
}

fn unknown_table(name: &str) -> Error {
    let message = format!("table {name} was not found");
    Error::new(SqlState::UNDEFINED_TABLE, message).table(name)
}

/// Finds a table in the schema `public`. Fails with SQLSTATE 42P01 if there is
/// none.
pub fn table<'a>(schema: &'a Schema, name: &str) -> Result<&'a Arc<Table>> {
    let found = schema.table_named(Namespace::Public, name);
    found
        .filter(|table| !schema.is_importing(table.id.0))
        .ok_or_else(|| unknown_table(name))
}

/// Translates `{"select": …, "where": …, "join": …}` with the members for paging. Rows are ordered
/// by the primary keys of the tables last, so that every engine gives the same answer.
pub fn select(schema: &Schema, table: &Arc<Table>, body: &Json, io: Io<'_>) -> Result<Translation> {
    body.check_members(&[SELECT_MEMBERS, PAGING_MEMBERS].concat())?;
    let counts = paging::counts(body)?;
    let scope = Scope::new(schema, table, body.get("join"), self::table)?;
    select_from(&scope, body, counts, io)
}

/// Translates a select whose joins are resolved. With `counts`, it returns the number of its rows.
fn select_from(scope: &Scope, body: &Json, counts: bool, io: Io<'_>) -> Result<Translation> {
    let columns = match body.get("select") {
        Some(wanted) => selection(scope, wanted)?,
        None if counts => Vec::new(),
        None => return Err(missing_selection()),
    };
    let conditions = optional_conditions(body, scope, io)?;
    if counts {
        return Ok(render_count(scope, conditions));
    }
    let paging = Paging::of(body, |name| scope.sql_name(name))?;
    Ok(render_select(scope, columns, conditions, paging))
}

fn missing_selection() -> Error {
    Error::new(SqlState::SYNTAX_ERROR, "missing selection")
}

/// Parses the `where` of a select, which may have none.
fn optional_conditions(body: &Json, scope: &Scope, io: Io<'_>) -> Result<Vec<Condition>> {
    match body.get("where") {
        Some(condition) => conditions(condition, scope, io),
        None => Ok(Vec::new()),
    }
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
    let conditions = key_conditions(table, key, io)?;
    Ok(render_select(
        &scope,
        columns,
        conditions,
        Paging::default(),
    ))
}

/// Inserts one row, or a list of rows in one statement. Missing columns get their defaults.
pub fn insert(table: &Table, input: &Json, io: Io<'_>) -> Result<Translation> {
    let too_many = || {
        let message = format!("one request inserts at most {INSERTED_VALUES_MAX} values");
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
    };
    let rows = rows_of(input)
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
    if rows.is_empty() {
        // The statement still checks the privileges, and uses up its request id.
        return Ok(Translation::of(format!("{head} SELECT WHERE false")));
    } else if columns.is_empty() && rows.len() == 1 {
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

/// The rows of an insert, which has one row or a list.
fn rows_of(input: &Json) -> &[Json] {
    match input {
        Json::List(rows) => rows,
        row => std::slice::from_ref(row),
    }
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

/// Parses `{"set": {…}, "where": …}`, and returns `set` with the conditions. Both members are required.
fn update_members<'a>(
    table: &Arc<Table>,
    body: &'a Json,
    io: Io<'_>,
) -> Result<(&'a Json, Vec<Condition>)> {
    let (Some(set), Some(condition)) = (body.get("set"), body.get("where")) else {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "missing key-values set: {\"column_name\": \"value\"} and where: {\"column_name\": \"value\"}",
        ));
    };
    Ok((set, write_conditions(condition, &Scope::of(table), io)?))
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
    let conditions = write_conditions(condition, &scope, io)?;
    Ok(render_delete(&scope, conditions))
}

/// Deletes the row with this key.
pub fn delete_key(table: &Arc<Table>, key: &str, io: Io<'_>) -> Result<Translation> {
    let conditions = key_conditions(table, key, io)?;
    Ok(render_delete(&Scope::of(table), conditions))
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
    translation.push_columns(scope, columns);
    translation.sql.push_str(" FROM ");
    scope.render_from(&mut translation.sql);
    translation.push_where(scope, conditions);
    translation.push_paging(paging, scope.key_order());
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
    (set, conditions): (&Json, Vec<Condition>),
    stored: &StoredJson,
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
        stored.push_updated((table, column), value, io, &mut translation)?;
    }
    translation.push_where(scope, conditions);
    Ok(translation)
}

fn render_delete(scope: &Scope, conditions: Vec<Condition>) -> Translation {
    let mut translation = Translation::of(format!("DELETE FROM {}", relation(scope.base())));
    translation.push_where(scope, conditions);
    translation
}

/// Returns the conditions for the row with this key, as a URL has it. The values of a key of
/// several columns are separated by commas, or are a list in JSON.
fn key_conditions(table: &Arc<Table>, key: &str, io: Io<'_>) -> Result<Vec<Condition>> {
    if !matches!(table.key, PrimaryKey::Declared { .. }) {
        let message = format!("table {} has no primary key", table.name);
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    let positions = table.key_positions();
    let text = |text: &str| Json::Text(text.to_owned());
    let values = if positions.len() == 1 {
        vec![text(key)]
    } else if let Ok(Json::List(values)) = Json::parse(key.as_bytes()) {
        values
    } else {
        key.split(',').map(text).collect()
    };
    if values.len() != positions.len() {
        let names = positions.iter().map(|at| table.columns[*at].name.clone());
        let message = format!(
            "the key of table {} has the columns {}: separate their values by commas, or write a JSON list",
            table.name,
            joined(names)
        );
        return Err(Error::new(SqlState::SYNTAX_ERROR, message));
    }
    let scope = Scope::of(table);
    let pairs = positions.into_iter().zip(&values);
    pairs
        .map(|(position, value)| Condition::equal(&scope, 0, position, value, io))
        .collect()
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

/// Returns the qualified name of a table for use in a statement. Outside of `public` it has an
/// alias, since tables of several schemas may have the same name.
fn relation(table: &Table) -> String {
    match table.namespace {
        Namespace::Public => table.qualified(),
        _ => format!("{} AS {}", table.qualified(), quote(&table.flat_name())),
    }
}

#[cfg(test)]
mod tests;
