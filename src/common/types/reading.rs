//! What the readers and writers of text and binary formats share.

use pyql_base::error::{Error, ErrorCause, Result, SqlState};

use super::encoding::{Encoding, utf8};

/// The error for superfluous bytes after a value.
pub(super) fn trailing_bytes() -> Error {
    invalid("incorrect binary data format").caused_by(ErrorCause::TrailingBytes)
}

/// The error 22P02 that all input functions report.
pub(super) fn invalid_syntax(type_name: &str, text: &str) -> Error {
    Error::new(
        SqlState::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {type_name}: \"{text}\""),
    )
}

#[inline]
pub(super) fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N]> {
    let (bytes, rest) = input.split_first_chunk::<N>().ok_or_else(insufficient)?;
    *input = rest;
    Ok(*bytes)
}

#[inline]
pub(super) fn take_i32(input: &mut &[u8]) -> Result<i32> {
    take(input).map(i32::from_be_bytes)
}

pub(super) fn take_bytes<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    input.split_off(..length).ok_or_else(insufficient)
}

/// Reads a text and the zero byte after it.
pub(super) fn take_terminated<'a>(input: &mut &'a [u8]) -> Result<&'a str> {
    let length = input
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(insufficient)?;
    take_text(&mut &take_bytes(input, length + 1)?[..length])
}

pub(super) fn take_all<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    std::mem::take(input)
}

pub(super) fn take_text<'a>(input: &mut &'a [u8]) -> Result<&'a str> {
    let bytes = take_all(input);
    let text = utf8(bytes)?;
    if bytes.contains(&0) {
        return Err(Encoding::UTF8.invalid(&[0]));
    }
    Ok(text)
}

pub(super) fn put_i32(value: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&(value as i32).to_be_bytes());
}

fn insufficient() -> Error {
    Error::new(
        SqlState::PROTOCOL_VIOLATION,
        "insufficient data left in message",
    )
}

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message)
}
