//! Converts statements for the server, and its rows back.
//!
//! Values are sent as literals, since the server would compare a decimal parameter as a float.
//! The session's mode and character set fix how they are escaped.

use mysql_async::consts::ColumnType;
use pyql_base::error::{Error, Result, SqlState};
use pyql_engine::database::between_names;
use pyql_json::Translation;
use pyql_types::name::joined;
use pyql_types::settings::Io;
use pyql_types::text::to_text;
use pyql_types::{Numeric, Row, Type, Value};

use crate::column_types::{self, Literal, Native};

/// The statement with its values. Fails if the server has no such value.
pub(super) fn text(statement: &Translation, is_mariadb: bool) -> Result<String> {
    let pairs = statement.parameters.iter().zip(&statement.types);
    let literals =
        pairs.map(|(value, ty)| literal(value, ty.as_ref().unwrap_or(&Type::Text), is_mariadb));
    // The placeholders are numbered from left to right.
    let mut literals = literals.collect::<Result<Vec<_>>>()?.into_iter();
    let plain = joined(statement.selected.iter().map(|(name, _)| name.clone()));
    let exact = joined(
        statement
            .selected
            .iter()
            .map(|(name, ty)| Native::of(ty).selected(name.clone())),
    );
    Ok(between_names(
        &statement.sql.replacen(&plain, &exact, 1),
        |part| {
            let part = part
                .replace("public.", "")
                .replace("::text", "")
                .replace("DEFAULT VALUES", "VALUES ()");
            let mut segments = part.split('$');
            let mut sql = segments.next().unwrap_or_default().to_owned();
            for segment in segments {
                sql.extend(literals.next());
                sql.push_str(
                    segment.trim_start_matches(|character: char| character.is_ascii_digit()),
                );
            }
            sql
        },
    ))
}

fn literal(value: &Value, ty: &Type, is_mariadb: bool) -> Result<String> {
    let (literal, is_exact) = match value {
        Value::Numeric(number) => (
            Literal::Number(number.to_string()),
            matches!(number, Numeric::Finite { .. }),
        ),
        _ => Native::of(ty).nearest(value, ty),
    };
    if !is_exact {
        let state = if ty.is_number() {
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE
        } else {
            SqlState::DATETIME_FIELD_OVERFLOW
        };
        return Err(Error::new(
            state,
            format!("MySQL has no value {}", to_text(value, ty, Io::stored())),
        ));
    }
    let literal = literal.to_string();
    Ok(match value {
        Value::Timestamptz(_) => format!("convert_tz({literal}, '+00:00', @@time_zone)"),
        Value::Json(_) | Value::Jsonb(_) if !is_mariadb => format!("CAST({literal} AS JSON)"),
        _ => literal,
    })
}

pub(super) fn received(row: &mysql_async::Row, types: &[Type]) -> Row {
    let columns = row.columns_ref().iter().zip(types).enumerate();
    let values = columns.map(|(position, (column, ty))| match row.as_ref(position) {
        Some(mysql_async::Value::Bytes(bits))
            if column.column_type() == ColumnType::MYSQL_TYPE_BIT && *ty != Type::Bytea =>
        {
            let number = bits
                .iter()
                .fold(0_u64, |high, low| high << 8 | u64::from(*low));
            value(number.to_string().as_bytes(), ty)
        }
        Some(mysql_async::Value::Bytes(bytes)) => value(bytes, ty),
        _ => Value::Null,
    });
    values.collect()
}

/// Converts a value of a result. One that is not of its column's type, such as a zero date or 2 in
/// a BOOLEAN, is returned as the server has it.
fn value(bytes: &[u8], ty: &Type) -> Value {
    let is_invalid = matches!(ty, Type::Json | Type::Jsonb)
        && serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_err();
    let value = if is_invalid {
        None
    } else {
        column_types::read(bytes, ty)
    };
    value.unwrap_or_else(|| {
        let json = match std::str::from_utf8(bytes) {
            Ok(text) => text
                .parse()
                .map_or_else(|_| text.into(), serde_json::Value::Number),
            Err(_) => {
                base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes).into()
            }
        };
        Value::Json(json.to_string().into())
    })
}
