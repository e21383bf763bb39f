//! Prints MySQL's binary JSON with the values that a query would return.
//!
//! The driver's own conversion makes strings of decimals, and gives other numbers another scale.

use mysql_common::binlog::jsonb::{JsonContainer, JsonDom, JsonNumber, JsonScalar};
use pyql_types::json::quote;

/// From this size, the server prints a whole double with an exponent in place of `.0`.
const EXPONENT_FROM: f64 = 1e15;

/// The number of characters after which the server breaks a line of base 64.
const LINE_CHARACTERS: usize = 76;

pub(super) fn print(value: &JsonDom) -> String {
    match value {
        JsonDom::Container(JsonContainer::Array(items)) => {
            format!("[{}]", Vec::from_iter(items.iter().map(print)).join(", "))
        }
        JsonDom::Container(JsonContainer::Object(members)) => {
            let members = members
                .iter()
                .map(|(key, value)| format!("{}: {}", string(key), print(value)));
            format!("{{{}}}", Vec::from_iter(members).join(", "))
        }
        JsonDom::Scalar(JsonScalar::Null) => "null".to_owned(),
        JsonDom::Scalar(JsonScalar::Boolean(it)) => it.to_string(),
        JsonDom::Scalar(JsonScalar::Number(it)) => number(it),
        JsonDom::Scalar(JsonScalar::String(it)) => string(it),
        JsonDom::Scalar(JsonScalar::DateTime(it)) => format!("\"{it:.6}\""),
        JsonDom::Scalar(JsonScalar::Opaque(it)) => string(&in_lines(&it.to_string())),
    }
}

fn number(value: &JsonNumber) -> String {
    match value {
        JsonNumber::Decimal(it) => it.to_string(),
        JsonNumber::Double(it) if it.fract() == 0.0 && it.abs() < EXPONENT_FROM => {
            format!("{it:.1}")
        }
        JsonNumber::Double(it) => format!("{it:e}"),
        JsonNumber::Int(it) => it.to_string(),
        JsonNumber::Uint(it) => it.to_string(),
    }
}

fn string(text: &str) -> String {
    let mut quoted = String::new();
    quote(text, &mut quoted);
    quoted
}

/// Breaks the lines of a text such as `base64:type15:yv4=`.
fn in_lines(opaque: &str) -> String {
    let (kind, encoded) = opaque.rsplit_once(':').unwrap_or_default();
    let lines = encoded.as_bytes().chunks(LINE_CHARACTERS);
    let lines = Vec::from_iter(lines.map(String::from_utf8_lossy));
    format!("{kind}:{}", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use mysql_common::binlog::jsonb::Value;
    use mysql_common::io::ParseBuf;

    use super::*;

    #[test]
    fn logged_document_has_the_values_that_mysql_prints() {
        // From the binary log of MySQL 9.6.
        let logged = "AAcAeAA1AAEANgABADcAAQA4AAEAOQABADoAAgA8AAUAD0EAD0UAD08AD1UAD18AD2gAD3IAYmRudHp0c3ByaWNlDwLK/goIAAAAAABEpRn2\
            BAMCf80LCOBe+Hzv////9gcLAoAAAAAADAgAAAAFMUSlGfYEBAKTYw==";
        let bytes = STANDARD.decode(logged).unwrap();
        let value = ParseBuf(&bytes).parse::<Value<'_>>(()).unwrap();
        assert_eq!(
            print(&value.parse().unwrap()),
            r#"{"b": "base64:type15:yv4=", "d": "2020-01-02", "n": -0.50, "price": 19.99, "t": "-01:02:03.500000", "ts": "2020-01-02 03:04:05.000000", "z": 0.00}"#
        );
    }

    #[test]
    fn doubles_keep_the_scale_that_mysql_prints() {
        let printed = [100.0, 1e15, 1.5e-16].map(|it| number(&JsonNumber::Double(it)));
        assert_eq!(printed, ["100.0", "1e15", "1.5e-16"]);
    }
}
