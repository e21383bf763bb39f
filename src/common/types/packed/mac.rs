//! macaddr and macaddr8. The only part has the six or eight bytes.

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use crate::Value;
use crate::reading::{invalid_syntax, take_bytes};

/// The bytes in the middle of an address that was extended from six bytes to eight.
const FILLER: [u8; 2] = [0xff, 0xfe];

/// The bytes of a `macaddr` or `macaddr8` value.
pub fn bytes(value: &Value) -> &[u8] {
    value.bytes_at(0)
}

/// Makes a value of either type from six or eight bytes.
pub fn pack(bytes: &[u8], kind: Kind) -> Result<Value> {
    let fitted = match (kind, bytes.len()) {
        (Kind::Macaddr8, 6) => [&bytes[..3], &FILLER, &bytes[3..]].concat(),
        (Kind::Macaddr, 8) if bytes[3..5] == FILLER => [&bytes[..3], &bytes[5..]].concat(),
        (Kind::Macaddr, 8) => {
            let message = "macaddr8 data out of range to convert to macaddr";
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
                .hint("The fourth and fifth bytes must be FF and FE."));
        }
        _ => bytes.to_vec(),
    };
    Ok(Value::of_bytes(kind, &fitted))
}

pub(super) fn parse(text: &str, kind: Kind) -> Result<Value> {
    let bytes = read(text.trim_ascii(), kind).ok_or_else(|| invalid_syntax(kind.name(), text))?;
    pack(&bytes, kind)
}

fn read(text: &str, kind: Kind) -> Option<Vec<u8>> {
    let separator = text
        .chars()
        .find(|character| ":-.".contains(*character))
        .unwrap_or(':');
    let groups: Vec<&str> = text.splitn(8, separator).collect();
    let is_known = match (groups.len(), separator) {
        _ if kind == Kind::Macaddr8 => groups.iter().all(|group| group.len().is_multiple_of(2)),
        (1, _) => text.len() == 12,
        (2, ':' | '-') => groups.iter().all(|group| group.len() == 6),
        (3, '.' | '-') => groups.iter().all(|group| group.len() == 4),
        (6, ':' | '-') => groups.iter().all(|group| group.len() <= 2),
        _ => false,
    };
    if !is_known || text.len() > 23 || groups.contains(&"") {
        return None;
    }
    let byte = |digits: &[u8]| {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        digits
            .iter()
            .try_fold(0, |all, byte| Some(all << 4 | digit(byte)? as u8))
    };
    let pairs = groups.iter().flat_map(|group| group.as_bytes().chunks(2));
    let bytes: Vec<u8> = pairs.map(byte).collect::<Option<_>>()?;
    matches!(bytes.len(), 6 | 8).then_some(bytes)
}

pub(super) fn write(value: &Value, out: &mut String) {
    let pairs: Vec<_> = bytes(value)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    out.push_str(&pairs.join(":"));
}

pub(super) fn receive(input: &mut &[u8], kind: Kind) -> Result<Value> {
    let length = if kind == Kind::Macaddr || input.len() == 6 {
        6
    } else {
        8
    };
    pack(take_bytes(input, length)?, kind)
}
