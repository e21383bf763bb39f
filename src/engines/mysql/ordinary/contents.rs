//! Finds out what the types of a table's columns must be able to hold.

use std::ops::RangeInclusive;

use pyql_catalog::schema::Table;
use pyql_types::{Numeric, Row, Value};

use crate::column_types::{Literal, Native};

/// The times that a TIMESTAMP holds, from 1970 to 2038.
const TIMESTAMPS: RangeInclusive<i64> = -946_684_799_000_000..=1_200_798_847_000_000;

/// MariaDB refuses JSON that is nested more deeply.
const JSON_DEPTH_MAX: usize = 31;

/// The range of values found in each column of a table. The default is for a table without rows.
#[derive(Default)]
pub(crate) struct TableProfile(Vec<ColumnProfile>);

#[derive(Clone, Copy, Default)]
pub(super) struct ColumnProfile {
    /// Whether the server's type for the column would refuse or change a value.
    pub(super) needs_text: bool,
    pub(super) exceeds_timestamp: bool,
    /// The most characters in a text, or bytes in a binary string.
    pub(super) length: usize,
    /// The most digits of a numeric before and after its point.
    pub(super) digits: Option<(usize, u16)>,
}

impl TableProfile {
    pub(super) fn of(&self, position: usize) -> ColumnProfile {
        self.0.get(position).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, table: &Table, row: &Row, is_mariadb: bool) {
        self.0.resize(row.len(), ColumnProfile::default());
        for ((seen, value), column) in self.0.iter_mut().zip(row).zip(&table.columns) {
            let (literal, is_exact) = Native::of(&column.ty).nearest(value, &column.ty);
            seen.needs_text |= !is_exact;
            seen.length = seen.length.max(match &literal {
                Literal::Text(text) => text.chars().count(),
                other => other.size(),
            });
            match value {
                Value::Timestamptz(time) => seen.exceeds_timestamp |= !TIMESTAMPS.contains(time),
                Value::Json(text) | Value::Jsonb(text) => {
                    seen.needs_text |= !is_kept(text, is_mariadb)
                }
                Value::Numeric(Numeric::Finite { digits, scale }) => {
                    let whole = digits
                        .magnitude()
                        .to_string()
                        .len()
                        .saturating_sub(usize::from(*scale));
                    let before = seen.digits.unwrap_or_default();
                    seen.digits = Some((before.0.max(whole), before.1.max(*scale)));
                }
                Value::Numeric(_) => seen.needs_text = true,
                _ => {}
            }
        }
    }
}

/// Whether the type JSON keeps the meaning of a document. MySQL turns its numbers into floats.
fn is_kept(json: &str, is_mariadb: bool) -> bool {
    let unescaped = json.replace("\\\\", "").replace("\\\"", "");
    let outside_strings: String = unescaped.split('"').step_by(2).collect();
    let mut depths = outside_strings.bytes().scan(0_usize, |depth, byte| {
        *depth = (*depth + usize::from(b"[{".contains(&byte)))
            .saturating_sub(usize::from(b"]}".contains(&byte)));
        Some(*depth)
    });
    let is_exact = |word: &str| match (word.parse::<f64>(), Numeric::parse(word)) {
        (Ok(float), Ok(number)) if word.parse::<i64>().is_err() => {
            Numeric::parse(&float.to_string()).is_ok_and(|parsed| parsed.compare(&number).is_eq())
        }
        _ => true,
    };
    depths.all(|depth| depth <= JSON_DEPTH_MAX)
        && serde_json::from_str::<serde_json::Value>(json).is_ok()
        && (is_mariadb
            || outside_strings
                .split(['[', ']', '{', '}', ',', ':'])
                .map(str::trim)
                .all(is_exact))
}
