//! The types of the extension ltree: paths of labels, and two kinds of patterns for them.
//!
//! The only part of a path has a space after each label. So the bytes sort as the paths do, and a
//! path starts with the bytes of its ancestors. The only part of a pattern is its canonical text.

mod lquery;
mod ltxtquery;
mod word;

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use crate::Value;
use crate::reading::{take, take_text};
use word::Reader;

pub use lquery::Lquery;
pub use ltxtquery::Ltxtquery;

/// The maximum number of labels in a path.
const LABELS_MAX: usize = 65_535;

/// The byte before the text in binary format.
const VERSION: u8 = 1;

/// Bytes that start with the bytes of another path exactly if that path is an ancestor, or equal.
pub fn key(path: &Value) -> &[u8] {
    path.bytes_at(0)
}

/// The labels of a path, from the root.
pub fn labels(path: &Value) -> Vec<&str> {
    stored_text(path).split_terminator(' ').collect()
}

/// Creates a path from valid labels. Fails if there are too many.
pub fn pack(labels: &[&str]) -> Result<Value> {
    check_count("ltree levels", labels.len())?;
    let key: String = labels.iter().flat_map(|label| [*label, " "]).collect();
    Ok(Value::of_bytes(Kind::Ltree, key.as_bytes()))
}

/// Reads an `ltree`, `lquery` or `ltxtquery`.
pub fn parse(text: &str, kind: Kind) -> Result<Value> {
    let canonical = match kind {
        Kind::Lquery => Lquery::parse(text)?.to_text(),
        Kind::Ltxtquery => Ltxtquery::parse(text)?.to_text()?,
        _ if text.is_empty() => return pack(&[]),
        _ => {
            check_count("ltree labels", text.split('.').count())?;
            return pack(&Reader::new(text, kind).dotted(Reader::label)?);
        }
    };
    Ok(Value::of_bytes(kind, canonical.as_bytes()))
}

/// Prints a path or a pattern.
pub fn to_text(value: &Value) -> String {
    match value.kind() {
        Some(Kind::Ltree) => labels(value).join("."),
        _ => stored_text(value).to_owned(),
    }
}

pub(super) fn receive(input: &mut &[u8], kind: Kind) -> Result<Value> {
    match take(input)? {
        [VERSION] => parse(take_text(input)?, kind),
        _ => Err(Error::unsupported(format!(
            "this binary format of {}",
            kind.name()
        ))),
    }
}

pub(super) fn send(value: &Value, out: &mut Vec<u8>) {
    out.push(VERSION);
    out.extend(to_text(value).as_bytes());
}

fn stored_text(value: &Value) -> &str {
    std::str::from_utf8(value.bytes_at(0)).unwrap_or_default()
}

fn check_count(what: &str, count: usize) -> Result<()> {
    if count <= LABELS_MAX {
        return Ok(());
    }
    let message = format!("number of {what} ({count}) exceeds the maximum allowed ({LABELS_MAX})");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}
