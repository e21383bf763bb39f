//! Reads literals and expressions as the catalogs of the two servers print them.

use super::listed::{ListedColumn, ListedDefault};

/// The labels in `enum('a','b')` or `set('a','b')`.
pub(crate) fn labels(declared: &str) -> Vec<String> {
    let mut rest = declared.split_once('(').unwrap_or_default().1;
    let mut labels = Vec::new();
    while let Some((label, after)) = literal(rest) {
        labels.push(label);
        rest = after.trim_start_matches(',');
    }
    labels
}

/// The text in quotes at the beginning, and what follows it.
fn literal(sql: &str) -> Option<(String, &str)> {
    let mut rest = sql.strip_prefix('\'')?.chars();
    let mut text = String::new();
    loop {
        text.push(match rest.next()? {
            '\'' if rest.as_str().starts_with('\'') => rest.next()?,
            '\'' => return Some((text, rest.as_str())),
            '\\' => match rest.next()? {
                '0' => '\0',
                'n' => '\n',
                'r' => '\r',
                'Z' => '\x1a',
                other => other,
            },
            other => other,
        });
    }
}

/// Decodes an expression from the catalog. MySQL escapes it like a text, and shows each of its
/// bytes as a character.
pub(super) fn expression(printed: &str, is_mariadb: bool) -> String {
    let quoted = format!("'{printed}'");
    if is_mariadb {
        return printed.to_owned();
    }
    let Some((text, "")) = literal(&quoted) else {
        return printed.to_owned();
    };
    let bytes: Option<Vec<u8>> = text
        .chars()
        .map(|character| u8::try_from(character).ok())
        .collect();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .unwrap_or(text)
}

/// Whether an expression is shown completely. MariaDB has `????` for a character of four bytes.
pub(crate) fn is_complete(expression: &str) -> bool {
    !expression.contains("????")
}

/// Parses a column's default. MariaDB prints a default as an expression; MySQL prints a constant
/// without quotes.
pub(super) fn default(
    printed: &str,
    field: &ListedColumn,
    is_mariadb: bool,
) -> Option<ListedDefault> {
    let quoted = |prefix: &str| printed.strip_prefix(prefix)?.strip_suffix('\'');
    let bits = quoted("b'").and_then(|bits| u64::from_str_radix(bits, 2).ok());
    let bytes = quoted("x'")
        .or(printed.strip_prefix("0x"))
        .and_then(hexadecimal);
    let is_computed = field.extra.contains("default_generated")
        || (field.is_date() && printed.starts_with("CURRENT_TIMESTAMP"));
    Some(ListedDefault::Constant(
        match (bits, bytes, literal(printed)) {
            (Some(number), ..) if field.base == "bit" => number.to_string().into(),
            _ if is_computed => {
                return Some(ListedDefault::Expression(expression(printed, is_mariadb)));
            }
            (_, Some(bytes), _) if field.is_bytes() => bytes,
            _ if !is_mariadb || printed.parse::<f64>().is_ok() => printed.into(),
            (.., Some((text, ""))) => text.into(),
            _ if printed == "NULL" => return None,
            _ => return Some(ListedDefault::Expression(printed.to_owned())),
        },
    ))
}

fn hexadecimal(digits: &str) -> Option<Vec<u8>> {
    let positions = (0..digits.len()).step_by(2);
    positions
        .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
        .collect()
}
