//! How SQLite sees the values of a column, where the column's type in pyql does not tell.

use std::collections::BTreeSet;

use pyql_types::Type;

/// The [shape](Form::shape) of SQLite's own timestamps.
const SECONDS: &str = "0000-00-00 00:00:00";

/// What the expressions of SQLite work on when they read a column.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Form {
    /// What the type suggests. A boolean is 0 or 1, and SQLite has times as its functions print them.
    #[default]
    Usual,
    /// Booleans that are stored as these words for false and true.
    Words([&'static str; 2]),
    /// Timestamps that are stored as texts, in this format of `to_char`.
    Printed(String),
    /// Timestamps that are stored as numbers since 1970.
    Epoch,
    /// The form differs between rows, as in a column with both numbers and texts.
    Mixed,
}

impl Form {
    /// Replaces each digit of a stored value by 0, except in the offset of a time zone.
    pub fn shape(text: &str) -> String {
        if text.parse::<i64>().is_ok() {
            return "0".to_owned();
        }
        let zone = text.rfind(['+', '-']).filter(|at| *at >= SECONDS.len());
        let (time, zone) = text.split_at(zone.unwrap_or(text.len()));
        time.replace(|character: char| character.is_ascii_digit(), "0") + zone
    }

    /// The form of a SQLite column of booleans or times whose values have these shapes.
    pub fn of_shapes(ty: &Type, shapes: &BTreeSet<String>) -> Form {
        let all_among = |known: &[&str]| shapes.iter().all(|shape| known.contains(&shape.as_str()));
        match ty {
            Type::Bool if all_among(&["0"]) => Form::Usual,
            Type::Bool if all_among(&["f", "t"]) => Form::Words(["f", "t"]),
            Type::Bool if all_among(&["false", "true"]) => Form::Words(["false", "true"]),
            Type::Date if all_among(&["0000-00-00"]) => Form::Usual,
            Type::Time(_) if all_among(&["00:00:00"]) => Form::Usual,
            Type::Timestamp(_) if all_among(&[SECONDS]) => Form::Usual,
            Type::Timestamptz(_) if all_among(&["0"]) => Form::Epoch,
            _ if shapes.len() == 1 => {
                let format = shapes.first().and_then(|shape| format_of(shape));
                format.map_or(Form::Mixed, Form::Printed)
            }
            _ if all_among(&[SECONDS, "0000-00-00 00:00:00.000000"]) => Form::Usual,
            _ => Form::Mixed,
        }
    }
}

/// The format of `to_char` that prints timestamps in UTC in a shape.
fn format_of(shape: &str) -> Option<String> {
    let parts = [
        ("0000-00-00", "YYYY-MM-DD"),
        (" 00:00", " HH24:MI"),
        ("T00:00", "\"T\"HH24:MI"),
        (":00", ":SS"),
        (".000000", ".US"),
        (".000", ".MS"),
        ("Z", "\"Z\""),
        ("+00:00", "\"+00:00\""),
    ];
    let mut format = String::new();
    let mut rest = shape;
    for (part, pattern) in parts {
        if let Some(after) = rest.strip_prefix(part) {
            format += pattern;
            rest = after;
        }
    }
    rest.is_empty().then_some(format)
}
