//! `pyql_same_json`, with which a write of the REST API finds out that a text would only be respelled.

use pyql_types::json::parse;

use super::definition::{Definition, scalar};

/// The function is stable and not portable, so that it never reaches the log or an agent.
#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    scalar!("pyql_same_json", fn(text, text) -> bool, |left, right| Ok(is_same_json(left, right)))
        .stable()
        .unlisted(),
];

/// Whether two texts are equal as jsonb. Unlike a cast, this never fails: a text that is no JSON, or
/// exceeds the limits of jsonb, equals nothing.
pub fn is_same_json(left: &str, right: &str) -> bool {
    // jsonb cannot hold NUL. Doubling the character that marks it keeps different texts different.
    let parsed = |text: &str| {
        let text = text.replace(r"\u0001", r"\u0001\u0001");
        parse(&text.replace(r"\u0000", r"\u0001\u0002")).ok()
    };
    parsed(left).is_some_and(|left| parsed(right).is_some_and(|right| left.compare(&right).is_eq()))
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
