//! Chooses the types of a file's columns: for each the first that holds all its values, beginning with
//! what it declares.

use std::collections::BTreeSet;

use pyql_catalog::generated::Assignment;
use pyql_db_server::connection::Result;
use pyql_introspection::{Column, Form};
use pyql_source::layout::{PLAIN, fits_float};
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Type, Value};
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use super::connection::storage_error;
use super::spelling::ordinal;
use super::values::{DIGITS, decode, fraction_digits, printed, timestamp_text};

/// A number of seconds since 1970 that no program means: it lies in the year 5138.
const EPOCH_MAX: i64 = 100_000_000_000;

/// So many shapes of values in one column show that it has no single [`Form`].
const SHAPES_MAX: usize = 3;

/// The declared type of a column that keeps numbers as texts.
pub(super) const DIGITS_TYPE: &str = "NUMERIC TEXT";

/// What the values of a column have allowed so far.
struct Candidates {
    types: Vec<Type>,
    form: &'static str,
    is_in_key: bool,
    sample: Option<String>,
    /// The shapes of the values, as long as these may be booleans or times.
    shapes: BTreeSet<String>,
    has_numbers: bool,
    has_texts: bool,
}

/// Reads all rows of a table, and sets the types of its columns. Returns the column that is NULL in the
/// key of some row, if there is one.
pub(super) fn choose(
    connection: &Connection,
    table: &str,
    columns: &mut [Column],
    key: &[String],
) -> Result<Option<String>> {
    let mut all: Vec<_> = columns
        .iter()
        .map(|column| Candidates::of(column, key.contains(&column.name)))
        .collect();
    let sql = format!(
        "SELECT {} FROM {}",
        joined(columns.iter().map(|column| quote(&column.name))),
        quote(table)
    );
    let mut statement = connection.prepare(&sql).map_err(storage_error)?;
    let mut rows = statement.raw_query();
    let mut with_null = None;
    while let Some(row) = rows.next().map_err(storage_error)? {
        for (position, candidates) in all.iter_mut().enumerate() {
            match row.get_ref(position).map_err(storage_error)? {
                ValueRef::Null if candidates.is_in_key => {
                    with_null = Some(columns[position].name.clone())
                }
                ValueRef::Null => {}
                stored => candidates.narrow(stored),
            }
        }
    }
    keep_unique(connection, table, columns, &mut all).map_err(storage_error)?;
    for (column, candidates) in columns.iter_mut().zip(all) {
        let ty = candidates.best(column);
        column.form = candidates.form_as(&ty);
        column.assignment = (ty == Type::NUMERIC && column.declared != DIGITS_TYPE)
            .then_some(Assignment::TrimScale);
        column.ty = Some(ty);
    }
    Ok(with_null)
}

/// Leaves the columns of a unique index as texts if two of its entries spell the same value, as
/// `10:00` and `10:00:00` do.
fn keep_unique(
    connection: &Connection,
    table: &str,
    columns: &[Column],
    all: &mut [Candidates],
) -> rusqlite::Result<()> {
    let sql = "SELECT i.name, c.name FROM pragma_index_list(?1) AS i, pragma_index_info(i.name) AS c \
        WHERE i.\"unique\" AND NOT i.partial ORDER BY 1";
    let mut statement = connection.prepare(sql)?;
    let parts = statement.query_map([table], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let parts: Vec<(String, Option<String>)> = parts.collect::<rusqlite::Result<_>>()?;
    for index in parts.chunk_by(|one, next| one.0 == next.0) {
        let position = |part: &(String, Option<String>)| {
            let mut columns = columns.iter();
            columns.position(|column| part.1.as_ref() == Some(&column.name))
        };
        let Some(positions) = index.iter().map(position).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let template = |at: usize| all[at].mixed_template();
        let mixed: Vec<_> = positions
            .iter()
            .copied()
            .filter(|at| template(*at).is_some())
            .collect();
        if mixed.is_empty() {
            continue;
        }
        let values: Vec<_> = positions
            .iter()
            .map(|at| {
                let template = template(*at).unwrap_or_else(|| PLAIN.to_owned());
                template.replace(PLAIN, &quote(&columns[*at].name))
            })
            .collect();
        let sql = format!(
            "SELECT EXISTS (SELECT 1 FROM {} WHERE {} IS NOT NULL GROUP BY {} HAVING count(*) > 1)",
            quote(table),
            values.join(" IS NOT NULL AND "),
            values.join(", ")
        );
        if connection.query_row(&sql, [], |row| row.get::<_, bool>(0))? {
            for at in mixed {
                all[at].types.retain(|ty| !has_shapes(ty));
            }
        }
    }
    Ok(())
}

impl Candidates {
    fn of(column: &Column, is_in_key: bool) -> Candidates {
        let declared = column.declared.to_uppercase();
        let times = [
            Type::Timestamp(Some(3)),
            Type::TIMESTAMP,
            Type::Timestamptz(Some(0)),
            Type::Timestamptz(Some(3)),
            Type::TIMESTAMPTZ,
        ];
        let mut types = match &column.ty {
            _ if declared == DIGITS_TYPE => vec![Type::NUMERIC],
            // Schemas that come from MySQL have its zero date, which only a text can hold.
            _ if column
                .default
                .as_ref()
                .is_some_and(|default| default.starts_with("'0000-00-00")) =>
            {
                vec![Type::Text]
            }
            Some(Type::Date) => [Type::Date].into_iter().chain(times).collect(),
            _ if declared.starts_with("TIMESTAMP") || declared.starts_with("DATETIME") => {
                times.into()
            }
            Some(Type::Numeric(_)) => precision(&declared)
                .into_iter()
                .chain([Type::NUMERIC])
                .collect(),
            Some(Type::Varchar(_) | Type::Text) => vec![Type::Text],
            Some(Type::Bytea) => vec![Type::Bytea],
            declared => declared.iter().cloned().collect(),
        };
        if !matches!(types[..], [Type::Text | Type::Bytea]) {
            types.extend([Type::Int8, Type::NUMERIC, Type::Text]);
        }
        types.push(Type::Bytea);
        Candidates {
            types,
            form: if declared == DIGITS_TYPE { DIGITS } else { "" },
            is_in_key,
            sample: None,
            shapes: BTreeSet::new(),
            has_numbers: false,
            has_texts: false,
        }
    }

    fn narrow(&mut self, stored: ValueRef<'_>) {
        self.has_numbers |= matches!(stored, ValueRef::Integer(_) | ValueRef::Real(_));
        self.has_texts |= matches!(stored, ValueRef::Text(_));
        if has_shapes(&self.types[0]) && self.shapes.len() < SHAPES_MAX {
            self.shapes
                .extend(printed(stored).map(|text| Form::shape(&text)));
        }
        if self.types[0] == Type::Bytea {
            return;
        }
        let sample = self
            .sample
            .get_or_insert_with(|| printed(stored).unwrap_or_default());
        self.types.retain(|ty| match (ty, stored) {
            (Type::Bytea, _) | (Type::Numeric(None) | Type::Text, ValueRef::Integer(_)) => true,
            (Type::Timestamptz(digits), ValueRef::Integer(number)) => {
                number.unsigned_abs() / 10_u64.pow(digits.unwrap_or(6).into())
                    < EPOCH_MAX.unsigned_abs()
                    && sample.parse::<i64>().is_ok()
            }
            _ => match decode(stored, ty, self.form) {
                Some(Value::Timestamp(time) | Value::Timestamptz(time)) => {
                    // Fewer digits need a reason: all values have them, in one spelling.
                    let fits = match ty {
                        Type::Timestamp(Some(digits)) | Type::Timestamptz(Some(digits)) => {
                            fraction_digits(sample) == usize::from(*digits)
                                && printed(stored) == Some(timestamp_text(time, ty, sample))
                        }
                        _ => true,
                    };
                    fits && *ty != Type::Timestamptz(Some(0)) && sample.parse::<i64>().is_err()
                }
                // A date is always searched for by its usual text.
                Some(date @ Value::Date(_)) => {
                    printed(stored) == Some(pyql_types::text::to_text(&date, ty, Io::stored()))
                }
                decoded => decoded.is_some(),
            },
        });
    }

    /// The template that compares the values, if they are spelled in several ways.
    fn mixed_template(&self) -> Option<String> {
        if self.shapes.len() > 1 {
            ordinal(&self.types[0])
        } else {
            None
        }
    }

    fn form_as(&self, ty: &Type) -> Form {
        match ty {
            _ if has_shapes(ty) => Form::of_shapes(ty, &self.shapes),
            Type::Numeric(_) if self.form == DIGITS => Form::Mixed,
            Type::Text | Type::Json | Type::Bytea if self.has_numbers => Form::Mixed,
            Type::Bytea if self.has_texts => Form::Mixed,
            _ => Form::Usual,
        }
    }

    fn best(&self, column: &Column) -> Type {
        match (&self.sample, self.types.first().cloned()) {
            (None, Some(Type::Timestamp(_))) => Type::TIMESTAMP,
            (None, _) if column.ty.is_none() => Type::Text,
            (_, ty) => ty.unwrap_or(Type::Bytea),
        }
    }
}

/// Whether programs store the values of a type in several ways.
fn has_shapes(ty: &Type) -> bool {
    matches!(
        ty,
        Type::Bool | Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_)
    )
}

/// The type for `DECIMAL(10, 2)`, if a float keeps so many digits.
fn precision(declared: &str) -> Option<Type> {
    let numbers = declared.split_once('(')?.1.trim_end_matches(')');
    let (digits, scale) = numbers.split_once(',').unwrap_or((numbers, "0"));
    let digits = digits.trim().parse().ok()?;
    let scale = scale.trim().parse().ok()?;
    Some(Type::Numeric(Some((digits, scale)))).filter(fits_float)
}

/// The condition for the values of a column that SQLite stores without changing them, if there are others.
pub(super) fn limit(column: &Column) -> Option<String> {
    let name = quote(&column.name);
    match column.ty.as_ref()? {
        Type::Numeric(_) if column.declared == DIGITS_TYPE => None,
        Type::Numeric(None) => Some(format!(
            "{name} <> 'NaN' AND CASE scale({name}) WHEN 0 THEN abs({name}) < 9223372036854775808 ELSE {name}::float8::text::numeric = {name} END"
        )),
        Type::Float8 | Type::Numeric(_) => Some(format!("{name}::text NOT IN ('NaN', '-0')")),
        Type::Timestamptz(Some(_)) => Some(format!("isfinite({name})")),
        _ => None,
    }
}
