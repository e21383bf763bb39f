//! Finds requests that a follower may be able to answer among the bytes that a client has sent.
//!
//! The texts of statements are judged only by their first words, to save useless attempts. Their
//! plans decide.

use crate::frame::HEADER_BYTES;
use crate::message::{MessageReader, lone_string};

/// Longer requests go to the leader.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// The first words of the statements that a follower may run.
const LOCAL_WORDS: [&str; 15] = [
    "select",
    "with",
    "values",
    "table",
    "begin",
    "start",
    "commit",
    "end",
    "rollback",
    "abort",
    "savepoint",
    "release",
    "set",
    "reset",
    "show",
];

/// The first words of common statements that need the leader.
const LEADER_WORDS: [&str; 9] = [
    "insert", "update", "delete", "merge", "copy", "lock", "create", "alter", "drop",
];

/// What the first request among the received bytes is.
#[derive(Debug, PartialEq)]
pub(super) enum Request {
    /// It has this many bytes, and may need no leader.
    Candidate(usize),
    /// It may be a candidate when its rest has arrived.
    Incomplete,
    Other,
}

/// Classifies the request at the beginning of the bytes.
///
/// A candidate is a simple query, or messages up to Sync in which each portal is executed once,
/// right after it was bound. Messages that bind nothing may also end with Flush.
pub(super) fn first(bytes: &[u8]) -> Request {
    let mut length = 0;
    let mut bound = None;
    let mut has_run = false;
    // The result if no Sync has come after a Flush, for which the client may be waiting.
    let mut flushed = None;
    loop {
        let rest = &bytes[length..];
        let Some([tag, size @ ..]) = rest.first_chunk::<HEADER_BYTES>().copied() else {
            return flushed.unwrap_or(Request::Incomplete);
        };
        let size = u32::from_be_bytes(size) as usize + 1;
        if size < HEADER_BYTES || length + size > REQUEST_BYTES_MAX || !b"QPBDECSH".contains(&tag) {
            return flushed.unwrap_or(Request::Other);
        }
        let Some(body) = rest.get(HEADER_BYTES..size) else {
            return flushed.unwrap_or(Request::Incomplete);
        };
        let fits = match (tag, body) {
            (b'Q', _) => length == 0 && lone_string(body).is_ok_and(may_all_be_local),
            (b'P', _) => bound.is_none() && second_string(body).is_some_and(may_be_local),
            (b'B', _) => bound.replace(first_string(body)).is_none(),
            (b'E', _) => bound.take() == Some(first_string(body)),
            (b'D', [b'P', name @ ..]) => bound == Some(first_string(name)),
            (b'C', [b'P', ..]) | (b'S', []) => bound.is_none(),
            (b'D' | b'C', [b'S', ..]) | (b'H', []) => true,
            _ => false,
        };
        // Other names depend on the client's encoding.
        if !fits || statement_name(tag, body).is_some_and(|name| !name.is_ascii()) {
            return flushed.unwrap_or(Request::Other);
        }
        has_run |= tag == b'E';
        length += size;
        match tag {
            b'Q' | b'S' => return Request::Candidate(length),
            b'H' if bound.is_none() && !has_run => flushed = Some(Request::Candidate(length)),
            b'H' => flushed = flushed.or(Some(Request::Other)),
            _ => {}
        }
    }
}

/// Returns the types and bodies of the complete messages at the beginning of the bytes.
pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let [tag, size @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
        let (message, rest) = bytes.split_at_checked(u32::from_be_bytes(size) as usize + 1)?;
        bytes = rest;
        Some((tag, message.get(HEADER_BYTES..)?))
    })
}

/// Returns the name of the prepared statement that a message creates, uses or removes.
pub(super) fn statement_name(tag: u8, body: &[u8]) -> Option<&[u8]> {
    let from_name = match (tag, body) {
        (b'Q', _) => &[],
        (b'P', rest) | (b'D' | b'C', [b'S', rest @ ..]) => rest,
        (b'B', _) => body.get(first_string(body).len() + 1..)?,
        _ => return None,
    };
    Some(first_string(from_name))
}

fn first_string(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn second_string(body: &[u8]) -> Option<&str> {
    let mut reader = MessageReader::new(body);
    reader.string().and_then(|_| reader.string()).ok()
}

/// Whether a follower may be able to run a statement.
pub(super) fn may_be_local(text: &str) -> bool {
    begins_with(text, &LOCAL_WORDS)
}

fn may_all_be_local(text: &str) -> bool {
    let mut later = text.split(';').skip(1);
    may_be_local(text) && !later.any(|part| begins_with(part, &LEADER_WORDS))
}

/// Whether the first word after any comments and parentheses is one of these.
fn begins_with(mut text: &str, words: &[&str]) -> bool {
    loop {
        text = text.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '(');
        let end = match text.as_bytes() {
            [b'-', b'-', ..] => "\n",
            [b'/', b'*', ..] => "*/",
            _ => break,
        };
        text = text.split_once(end).map_or("", |(_, rest)| rest);
    }
    let word = text.split(|c: char| !c.is_ascii_alphabetic()).next();
    word.is_some_and(|word| words.iter().any(|known| word.eq_ignore_ascii_case(known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(tag: u8, body: &[u8]) -> Vec<u8> {
        let mut message = vec![tag];
        message.extend_from_slice(&(body.len() as u32 + 4).to_be_bytes());
        message.extend_from_slice(body);
        message
    }

    #[test]
    fn requests_that_may_need_no_leader_are_found() {
        let query = |text: &str| message(b'Q', &[text.as_bytes(), b"\0"].concat());
        let parse = |text: &[u8]| message(b'P', &[b"s1\0", text, b"\0\0\0"].concat());
        let bind = message(b'B', b"\0s1\0\0\0\0\0\0\0");
        let execute = message(b'E', b"\0\0\0\0\x01");
        let describe = message(b'D', b"P\0");
        let sync = message(b'S', b"");
        let flush = message(b'H', b"");
        let begin = parse(b"BEGIN");
        for messages in [
            &[&query(" (VALUES (1));\n")[..]] as &[&[u8]],
            &[&query("/* a */ -- b\n BEGIN; SELECT ';'; COMMIT")],
            &[&begin, &bind, &execute, &bind, &describe, &execute, &sync],
            &[&begin, &message(b'D', b"Ss1\0"), &flush],
            &[&message(b'C', b"Ss1\0"), &sync],
        ] {
            let whole = messages.concat();
            let followed = [&whole[..], &bind].concat();
            assert_eq!(first(&followed), Request::Candidate(whole.len()));
            for end in 0..whole.len() {
                assert_eq!(first(&whole[..end]), Request::Incomplete);
            }
        }
        for messages in [
            &[&query("BEGIN; UPDATE t SET a = 1")[..]] as &[&[u8]],
            &[&query("-- select")],
            &[&parse(b"update t set a = 1")],
            &[&bind, &execute, &flush],
            &[&bind, &sync],
            &[&execute, &sync],
            &[&begin, &query("SELECT 1")],
            &[&message(b'B', b"p\0s1\0\0\0\0\0\0\0"), &execute],
            &[&message(b'C', "Sé\0".as_bytes()), &sync],
            &[b"S\0\0\0\0"],
            &[b"Q\0\x10\0\0"],
            &[&message(b'X', b"")],
        ] {
            assert_eq!(first(&messages.concat()), Request::Other, "{messages:?}");
        }
    }
}
