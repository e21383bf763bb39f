//! Writes messages to the client: type, length and body.

use pyql_types::encoding::Encoding;

/// Appends a message with the body that `body` writes.
pub(super) fn put_message(out: &mut Vec<u8>, tag: u8, body: impl FnOnce(&mut Vec<u8>)) {
    out.push(tag);
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    body(out);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// The same for a body that can fail. Nothing is appended then.
#[inline]
pub(super) fn try_message<E>(
    out: &mut Vec<u8>,
    tag: u8,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let start = out.len();
    let mut outcome = Ok(());
    put_message(out, tag, |out| outcome = body(out));
    outcome.inspect_err(|_| out.truncate(start))
}

/// Appends a message without a body.
pub(super) fn put_empty(out: &mut Vec<u8>, tag: u8) {
    out.extend_from_slice(&[tag, 0, 0, 0, 4]);
}

/// Appends a string and its terminating zero byte.
pub(super) fn put_string(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
    out.push(0);
}

/// The same in the client's encoding, with question marks for what it lacks.
pub(super) fn put_rough_string(out: &mut Vec<u8>, text: &str, encoding: Encoding) {
    let start = out.len();
    put_string(out, text);
    encoding.encode_roughly_from(out, start);
}
