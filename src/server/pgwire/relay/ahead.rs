//! Holds a provisional answer, which the leader has sent before its commit.

use bytes::{Buf, BytesMut};
use pyql_base::msgpack;
use pyql_types::id::Index;

use crate::introduction::ProvisionalAnswer;

/// The part of a provisional answer that the real responses have not replaced yet.
pub(super) struct HeldAnswer {
    pub(super) after: Index,
    /// The remaining responses; `None` if the client has received different ones.
    responses: Option<BytesMut>,
    end: Vec<u8>,
}

impl HeldAnswer {
    pub(super) fn decode(body: &[u8]) -> Option<HeldAnswer> {
        let ahead: ProvisionalAnswer = msgpack::decode(body).ok()?;
        Some(HeldAnswer {
            after: ahead.after,
            responses: Some(ahead.responses[..].into()),
            end: ahead.end,
        })
    }

    /// Records a part of a message for the client, and removes it from the provisional answer.
    pub(super) fn note_answer(&mut self, bytes: &[u8]) {
        match &mut self.responses {
            Some(responses) if responses.starts_with(bytes) => responses.advance(bytes.len()),
            // The answers to later statements of the request.
            Some(responses) if responses.is_empty() => self.end.clear(),
            _ => self.responses = None,
        }
    }

    /// The messages that the leader would still have sent after the commit.
    pub(super) fn into_rest(self) -> Option<BytesMut> {
        let mut rest = self.responses?;
        rest.extend_from_slice(&self.end);
        Some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rest_after(parts: &[&[u8]]) -> Option<BytesMut> {
        let mut held = HeldAnswer {
            after: Index(1),
            responses: Some("rows, tag".into()),
            end: b", ready".into(),
        };
        parts.iter().for_each(|part| held.note_answer(part));
        held.into_rest()
    }

    #[test]
    fn client_gets_no_response_twice() {
        assert_eq!(rest_after(&[]).unwrap(), "rows, tag, ready");
        assert_eq!(rest_after(&[b"ro", b"ws"]).unwrap(), ", tag, ready");
        assert_eq!(rest_after(&[b"rows, tag", b"more"]).unwrap(), "");
        assert_eq!(rest_after(&[b"rows", b"error"]), None);
    }
}
