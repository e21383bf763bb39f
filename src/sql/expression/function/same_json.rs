//! `pyql_same_json`, with which a write of the REST API finds out that a text would only be respelled.

use std::borrow::Cow;
use std::sync::LazyLock;

use pyql_types::json::{parse, validate};
use pyql_types::numeric::Numeric;
use regex::{Captures, Regex};

use super::definition::{Definition, scalar};

/// The function is stable and not portable, so that it never reaches the log or an agent.
#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("pyql_same_json", fn(text, text) -> bool, |left, right| Ok(is_same_json(left, right)))
        .stable()
        .unlisted(),
];

/// Whether two texts are equal as jsonb, also if they have a NUL or a number that jsonb cannot hold.
/// Unlike a cast, this never fails: a text that is no JSON equals nothing.
pub fn is_same_json(left: &str, right: &str) -> bool {
    let parsed = |text: &str| {
        // Doubling the character that marks a substitute keeps different texts different.
        let text = text.replace(r"\u0001", r"\u0001\u0001");
        let text = text.replace(r"\u0000", r"\u0001\u0002");
        parse(&text)
            .or_else(|_| validate(&text).and_then(|()| parse(&with_storable_numbers(&text))))
            .ok()
    };
    parsed(left).is_some_and(|left| parsed(right).is_some_and(|right| left.compare(&right).is_eq()))
}

/// Gives each number of valid JSON its shortest spelling, as a marked string if `numeric` cannot hold it.
fn with_storable_numbers(json: &str) -> Cow<'_, str> {
    static STRING_OR_NUMBER: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#""(?:[^"\\]|\\.)*"|(-?)([0-9]+)(?:\.([0-9]+))?(?:[eE]([-+]?[0-9]+))?"#)
            .expect("the pattern is valid")
    });
    STRING_OR_NUMBER.replace_all(json, |token: &Captures<'_>| {
        let [sign, integer, fraction, exponent] =
            [1, 2, 3, 4].map(|group| token.get(group).map_or("", |part| part.as_str()));
        if integer.is_empty() {
            return token[0].to_owned();
        }
        let digits = format!("{integer}{fraction}");
        let significant = digits.trim_end_matches('0');
        let shift = (digits.len() - significant.len()) as i128 - fraction.len() as i128;
        let exponent = if exponent.is_empty() { "0" } else { exponent };
        let number = match (significant.trim_start_matches('0'), exponent.parse::<i64>()) {
            ("", _) => "0".to_owned(),
            (digits, Ok(exponent)) => format!("{sign}{digits}e{}", i128::from(exponent) + shift),
            (_, Err(_)) => token[0].replace('E', "e").replace('+', ""),
        };
        match Numeric::parse(&number) {
            Ok(_) => number,
            Err(_) => format!(r#""\u0001\u0003{number}""#),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_spelling_is_ignored() {
        for (left, right, is_same) in [
            (
                r#" {"b":"é","a":1.10}"#,
                r#"{"a": 1.1, "b": "\u00e9"}"#,
                true,
            ),
            ("[1e2]", "[100.0]", true),
            (r#"["\u0000"]"#, r#"[ "\u0000" ]"#, true),
            (r#"["\u0000"]"#, r#"["\u0001\u0002"]"#, false),
            (r#"[1E999999,"2 \"3"]"#, r#"[10e+999998, "2 \"3"]"#, true),
            ("[1e-999999,0e999999]", "[0.1e-999998, 0]", true),
            (
                "[1E99999999999999999999]",
                "[1e+99999999999999999999]",
                true,
            ),
            ("[1e999999]", "[-1e999999]", false),
            ("[1e999999]", "[1e999998]", false),
            ("[1e999999]", r#"["\u0001\u00031e999999"]"#, false),
            ("[01e999999]", "[1e999999]", false),
            ("[1, 2]", "[2, 1]", false),
            ("[1]", r#"["1"]"#, false),
            ("[1]", "1", false),
            (r#"{"a": null}"#, "{}", false),
            ("[9007199254740993]", "[9007199254740992]", false),
            ("{x}", "{x}", false),
        ] {
            assert_eq!(is_same_json(left, right), is_same, "{left} {right}");
        }
    }
}
