//! The range of texts that begin with a prefix, as in `name LIKE 'ab%'`.

use pyql_types::Value;

use crate::function::FunctionRef;

/// If a pattern has a prefix: that, and the least text after all that begin with it.
pub fn bounds(pattern: &str, wildcards: &[char]) -> Option<(Value, Option<Value>)> {
    let prefix = pattern
        .split(wildcards)
        .next()
        .filter(|prefix| !prefix.is_empty())?;
    Some((Value::text(prefix), successor(prefix).map(Value::text)))
}

/// If a function tests the beginning of a text: the characters that end the prefix of its pattern.
pub fn wildcards(function: FunctionRef) -> Option<&'static [char]> {
    match function.operator? {
        "~~" => Some(&['%', '_', '\\']),
        "^@" => Some(&[]),
        _ => None,
    }
}

/// The least text that is greater than all with this prefix, if there is one.
fn successor(prefix: &str) -> Option<String> {
    let mut text = prefix.trim_end_matches(char::MAX).to_owned();
    let next = (text.pop()?..=char::MAX).nth(1)?;
    text.push(next);
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_successor_is_a_valid_text() {
        assert_eq!(successor("az").as_deref(), Some("a{"));
        assert_eq!(successor("\u{d7ff}").as_deref(), Some("\u{e000}"));
        assert_eq!(successor("a\u{10ffff}").as_deref(), Some("b"));
        assert_eq!(successor("\u{10ffff}"), None);
    }
}
