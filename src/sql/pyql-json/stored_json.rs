//! Keeps the bytes of a stored text when a write assigns the same JSON to it.
//!
//! A table route returns such a text as JSON, and a client that writes the row back cannot repeat
//! its spaces, its escapes or the order of its members.
//!
//! Not handled: texts inside arrays and composite values.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::actor::Actor;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_expression::function::same_json::is_same_json;
use pyql_types::name::quote;
use pyql_types::settings::Io;
use pyql_types::ty::Shape;
use pyql_types::{Array, Row, Type, Value};

use crate::paging::Paging;
use crate::value::printed;
use crate::{Json, Scope, Translation, WriteKind, convert, render_select, rows_of};

/// The maximum number of different spellings that one update keeps in a column.
const SPELLINGS_MAX: usize = 1_000;

/// How a write finds the rows that already have the JSON that it assigns.
pub enum StoredJson {
    /// The statement compares, which only a node can run. A column that the actor may not read is
    /// overwritten, since the comparison would need that privilege.
    Compared(Arc<Schema>, Arc<Actor>),
    /// The caller has read the rows.
    Read(Spellings),
}

/// The stored texts that are equal to the JSON that an update assigns, for each column.
#[derive(Default)]
pub struct Spellings(Vec<ColumnSpellings>);

struct ColumnSpellings {
    column: String,
    assigned: String,
    /// The values by their texts.
    found: BTreeMap<Arc<str>, Value>,
}

impl Spellings {
    /// Returns the query whose rows [`Spellings::add`] needs, unless the write assigns no JSON.
    pub fn query(
        &mut self,
        kind: WriteKind<'_>,
        table: &Arc<Table>,
        input: &Json,
        io: Io<'_>,
    ) -> Result<Option<Translation>> {
        let Some((Json::Object(set), conditions)) = kind.updated_rows(table, input, io)? else {
            return Ok(None);
        };
        let mut columns = Vec::new();
        for (name, value) in set {
            if let Some((position, column)) = table.column_named(name)
                && is_respelled(value, column)
            {
                columns.push((name.clone(), 0, position));
                self.0.push(ColumnSpellings {
                    column: column.name.clone(),
                    assigned: printed(value),
                    found: BTreeMap::new(),
                });
            }
        }
        let query = || render_select(&Scope::of(table), columns, conditions, Paging::default());
        Ok((!self.0.is_empty()).then(query))
    }

    /// Notes the spellings in a row. Fails with 54000 if a column has too many.
    pub fn add(&mut self, row: Row) -> Result<()> {
        for (column, value) in self.0.iter_mut().zip(row) {
            if let Value::Text(text)
            | Value::Citext(text)
            | Value::AsciiCitext(text)
            | Value::Json(text) = &value
                && **text != column.assigned
                && is_same_json(text, &column.assigned)
            {
                column.found.insert(text.clone(), value);
            }
            if column.found.len() > SPELLINGS_MAX {
                let message = format!(
                    "the rows spell the new value of {} in more than {SPELLINGS_MAX} ways: update fewer rows at once",
                    column.column
                );
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
        }
        Ok(())
    }

    fn of(&self, column: &Column) -> Option<&BTreeMap<Arc<str>, Value>> {
        let spellings = self.0.iter().find(|entry| entry.column == column.name)?;
        (!spellings.found.is_empty()).then_some(&spellings.found)
    }
}

impl StoredJson {
    /// Appends the expression with which an update assigns a value to a column.
    pub(crate) fn push_updated(
        &self,
        (table, column): (&Table, &Column),
        value: &Json,
        io: Io<'_>,
        translation: &mut Translation,
    ) -> Result<()> {
        let converted = convert(value, column, io)?;
        let ty = column.ty.without_modifier();
        if is_respelled(value, column) && self.compares(table, column) {
            let stored = stored_name(table, column);
            let new = format!("${}", translation.parameters.len() + 1);
            let test = same_json(&stored, &new);
            translation.sql += &format!("CASE WHEN {test} THEN {stored} ELSE ");
        } else if let StoredJson::Read(spellings) = self
            && let Some(found) = spellings.of(column)
        {
            // The first branch only gives the result the type of the column.
            let stored = stored_name(table, column);
            translation.sql += &format!("CASE WHEN 1 = 0 THEN {stored}");
            // The spelling is assigned, and not the column, whose collation may equate other JSON.
            for (text, value) in found {
                translation.sql += &format!(" WHEN {stored}::text = ");
                translation.push_parameter(Value::Text(text.clone()), Type::Text);
                translation.sql += " THEN ";
                translation.push_parameter(value.clone(), ty.clone());
            }
            translation.sql += " ELSE ";
        } else {
            translation.push_parameter(converted, ty);
            return Ok(());
        }
        translation.push_parameter(converted, ty);
        translation.sql += " END";
        Ok(())
    }

    /// Appends the expression with which an upsert of these rows assigns to a column.
    pub(crate) fn push_upserted(
        &self,
        (table, column): (&Table, &Column),
        rows: &[Json],
        translation: &mut Translation,
    ) {
        let new = format!("excluded.{}", quote(&column.name));
        let values = rows.iter().filter_map(|row| row.get(&column.name));
        let (respelled, literal): (Vec<_>, Vec<_>) = values
            .filter(|value| **value != Json::Null)
            .partition(|value| is_respelled(value, column));
        if respelled.is_empty() || !self.compares(table, column) {
            translation.sql += &new;
            return;
        }
        let stored = stored_name(table, column);
        translation.sql += &format!("CASE WHEN {}", same_json(&stored, &new));
        // A row that has a string gets exactly that string.
        if !literal.is_empty() {
            let texts = respelled.iter().map(|value| Value::text(printed(value)));
            let texts = Array::one_dimensional(Type::Text, texts.collect());
            translation.sql += &format!(" AND {new}::text COLLATE \"C\" = ANY (");
            let ty = Type::Array(Box::new(Type::Text));
            translation.push_parameter(Value::Array(texts.into()), ty);
            translation.sql += ")";
        }
        translation.sql += &format!(" THEN {stored} ELSE {new} END");
    }

    fn compares(&self, table: &Table, column: &Column) -> bool {
        let StoredJson::Compared(schema, actor) = self else {
            return false;
        };
        let (held, _) = actor.on_column(schema, table.id, column.id);
        held.contains(Privileges::SELECT)
    }
}

/// Fails if a row of an upsert gives the text of a key as JSON. The upsert would miss a row that
/// spells it in another way, and add a second row.
pub(crate) fn refuse_respelled_keys(
    table: &Table,
    input: &Json,
    is_key: impl Fn(&Column) -> bool,
) -> Result<()> {
    for column in table.columns.iter().filter(|column| is_key(column)) {
        let rows = rows_of(input).iter();
        let mut values = rows.filter_map(|row| row.get(&column.name));
        if values.any(|value| is_respelled(value, column)) {
            let message = format!(
                "on_conflict compares the key {} by its bytes: send it as a string",
                column.name
            );
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
    }
    Ok(())
}

/// Whether a column would store a value as JSON text in pyql's own spelling.
fn is_respelled(value: &Json, column: &Column) -> bool {
    let ty = column.ty.by_itself();
    let is_text = ty.is_string() || matches!(ty.shape(), Some(Shape::Citext | Shape::AsciiCitext));
    match value {
        Json::Null => false,
        Json::List(_) | Json::Object(_) => is_text || *ty == Type::Json,
        Json::Bool(_) | Json::Number(_) | Json::Text(_) => *ty == Type::Json,
    }
}

fn stored_name(table: &Table, column: &Column) -> String {
    format!("{}.{}", quote(&table.flat_name()), quote(&column.name))
}

fn same_json(stored: &str, new: &str) -> String {
    format!("pg_catalog.pyql_same_json({stored}::text, {new}::text)")
}
