//! Converts numbers as MySQL's type `json` does when it reads a document.
//!
//! It keeps integers of up to 64 bits, and stores any other number as a double.

use super::Json;
use crate::Numeric;

/// From this size, the server prints a whole double with an exponent in place of `.0`.
const EXPONENT_FROM: f64 = 1e15;

/// Writes a double with the scale that MySQL prints, such as `100.0` or `1.99e1`.
pub fn double_text(double: f64) -> String {
    if double.fract() == 0.0 && double.abs() < EXPONENT_FROM {
        format!("{double:.1}")
    } else {
        format!("{double:e}")
    }
}

/// The double that MySQL stores for a number. `None` for an integer, and for too large a number.
pub fn stored_double(number: &Numeric) -> Option<f64> {
    let text = number.to_string();
    if text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() {
        return None;
    }
    text.parse().ok().filter(|double: &f64| double.is_finite())
}

/// The number that MySQL returns for a number, as 19.9 for 19.90.
pub fn stored_number(number: &Numeric) -> Numeric {
    stored_double(number)
        .and_then(|double| Numeric::parse(&double_text(double)).ok())
        .unwrap_or_else(|| number.clone())
}

/// Replaces each number of a document by its [`stored_number`].
pub fn convert_numbers(document: &mut Json) {
    let mut left = vec![document];
    while let Some(value) = left.pop() {
        match value {
            Json::Number(number) => *number = stored_number(number),
            Json::Array(items) => left.extend(items),
            Json::Object(members) => left.extend(members.iter_mut().map(|member| &mut member.1)),
            Json::Null | Json::Bool(_) | Json::String(_) => {}
        }
    }
}

#[test]
fn numbers_lose_what_a_double_lacks() {
    let text = r#"[19.90, "1.50", {"a": 2.00}, 18446744073709551615, 0.12345678901234567890]"#;
    let mut document = super::parse(text).unwrap();
    convert_numbers(&mut document);
    assert_eq!(
        document.to_text(),
        r#"[19.9, "1.50", {"a": 2.0}, 18446744073709551615, 0.12345678901234568]"#
    );
}
