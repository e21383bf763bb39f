//! Finds requests that may be reads among the bytes that a client has sent.

use crate::frame::HEADER_BYTES;
use crate::message::{Execute, MessageReader, Parse, lone_string};

/// Longer requests go to the leader.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The maximum number of messages in such a request: Parse, Bind, Describe, Execute
/// and Sync.
const MESSAGES_MAX: usize = 5;

/// A complete request that runs one statement outside of a transaction block.
#[derive(Debug, PartialEq)]
pub(super) struct ReadCandidate<'a> {
    /// The size of the request in bytes.
    pub(super) length: usize,
    pub(super) kind: CandidateKind<'a>,
}

#[derive(Debug, PartialEq)]
pub(super) enum CandidateKind<'a> {
    /// The text of a simple query.
    Simple(&'a str),
    /// The unnamed statement, which is prepared by the same request.
    Unnamed { parse: &'a [u8] },
    /// A statement that was prepared before.
    Prepared { name: &'a str },
}

/// Returns the request at the beginning of the bytes if it may be a read.
pub(super) fn first(bytes: &[u8]) -> Option<ReadCandidate<'_>> {
    let mut messages: [(u8, &[u8]); MESSAGES_MAX] = [(0, &[]); MESSAGES_MAX];
    let mut length = 0;
    for position in 0..MESSAGES_MAX {
        let rest = bytes.get(length..)?;
        let [tag, size @ ..] = *rest.first_chunk::<HEADER_BYTES>()?;
        let size = u32::from_be_bytes(size) as usize + 1;
        if length + size > REQUEST_BYTES_MAX {
            return None;
        }
        messages[position] = (tag, rest.get(HEADER_BYTES..size)?);
        length += size;
        if matches!(tag, b'Q' | b'S') {
            let kind = kind(&messages[..=position])?;
            return Some(ReadCandidate { length, kind });
        }
    }
    None
}

fn kind<'a>(messages: &[(u8, &'a [u8])]) -> Option<CandidateKind<'a>> {
    let (parse, rest) = match messages {
        [(b'Q', text)] => {
            let text = lone_string(text).ok()?;
            let is_one = !text.trim_end().trim_end_matches(';').contains(';');
            return (is_query(text) && is_one).then_some(CandidateKind::Simple(text));
        }
        [(b'P', parse), rest @ ..] => (Some(*parse), rest),
        rest => (None, rest),
    };
    let (bind, execute) = match rest {
        [(b'B', bind), (b'E', execute), (b'S', _)]
        | [(b'B', bind), (b'D', _), (b'E', execute), (b'S', _)] => (bind, execute),
        _ => return None,
    };
    let mut bind = MessageReader::new(bind);
    let portal = bind.string().ok()?;
    let name = bind.string().ok()?;
    let execute = Execute::decode(execute).ok()?;
    if !portal.is_empty() || !execute.portal.is_empty() || execute.limit.is_some() {
        return None;
    }
    let Some(parse) = parse else {
        return Some(CandidateKind::Prepared { name });
    };
    let statement = Parse::decode(parse).ok()?;
    let is_used = statement.name.is_empty() && name.is_empty();
    (is_used && is_query(statement.sql)).then_some(CandidateKind::Unnamed { parse })
}

/// Whether a statement may be a query, from its first word. Comments before it are not
/// recognised.
pub(super) fn is_query(text: &str) -> bool {
    let text = text.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '(');
    let word = text.split(|c: char| !c.is_ascii_alphabetic()).next();
    let queries = ["select", "with", "values", "table"];
    word.is_some_and(|word| queries.iter().any(|known| word.eq_ignore_ascii_case(known)))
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
    fn requests_with_one_query_are_found() {
        let bind = message(b'B', b"\0s1\0\0\0\0\0\0\0");
        let execute = message(b'E', &[0; 5]);
        let describe = message(b'D', b"P\0");
        let sync = message(b'S', b"");
        let parse = |text: &[u8]| message(b'P', &[b"\0", text, b"\0\0\0"].concat());
        let kind =
            |messages: &[&[u8]]| format!("{:?}", first(&messages.concat()).map(|it| it.kind));
        let prepared = "Some(Prepared { name: \"s1\" })";
        assert_eq!(kind(&[&bind, &execute, &sync]), prepared);
        assert_eq!(kind(&[&bind, &describe, &execute, &sync, &bind]), prepared);
        let unnamed = parse(b"select 1");
        let bind_unnamed = message(b'B', &[0; 8]);
        assert!(kind(&[&unnamed, &bind_unnamed, &execute, &sync]).contains("Unnamed"));
        let simple = message(b'Q', b" (VALUES (1));\n\0");
        assert!(kind(&[&simple, &sync]).contains("VALUES"));
        let two = message(b'Q', b"select 1; select 2\0");
        let named = message(b'P', b"s1\0select 1\0\0\0");
        let some_rows = message(b'E', b"\0\0\0\0\x05");
        for others in [
            &[&bind[..], &execute] as &[&[u8]],
            &[&bind, &execute, &bind, &execute, &sync],
            &[
                &parse(b"update t set a = 1"),
                &bind_unnamed,
                &execute,
                &sync,
            ],
            &[&unnamed, &bind, &execute, &sync],
            &[&named, &bind, &execute, &sync],
            &[&bind, &some_rows, &sync],
            &[&two],
            &[&unnamed, &describe, &sync],
            &[&sync],
        ] {
            assert_eq!(kind(others), "None", "{others:?}");
        }
        let whole = [&bind[..], &execute, &sync].concat();
        for end in 0..whole.len() {
            assert_eq!(first(&whole[..end]), None);
        }
    }
}
