//! Finds the messages in a stream that arrives in parts.

use std::ops::Range;

use crate::frame::HEADER_BYTES;

/// A longer message is passed on in parts.
const HELD_BYTES_MAX: usize = 256 << 10;

/// Tracks the boundaries of messages in a byte stream.
#[derive(Clone, Default)]
pub(super) struct FrameScanner {
    /// The type and length of the current message, as far as they have arrived.
    header: [u8; HEADER_BYTES],
    known: usize,
    /// The bytes of the current message's body that are still to come.
    left: usize,
}

/// A message, or the part of it that has arrived.
pub(super) struct MessagePart {
    pub(super) tag: u8,
    /// The position of the part in the bytes, including its header.
    pub(super) range: Range<usize>,
    /// Whether this is the end of the message.
    pub(super) is_end: bool,
}

impl FrameScanner {
    /// Calls `see` with the messages in the next bytes of the stream.
    pub(super) fn pass(&mut self, bytes: &[u8], mut see: impl FnMut(MessagePart)) {
        let mut at = 0;
        while let Some(part) = self.next(bytes, at) {
            at = part.range.end;
            see(part);
        }
    }

    /// Returns the message, or its part, with which the stream continues at `start`.
    pub(super) fn next(&mut self, bytes: &[u8], start: usize) -> Option<MessagePart> {
        let mut at = Some(start).filter(|start| *start < bytes.len())?;
        if self.known < HEADER_BYTES {
            let count = (bytes.len() - at).min(HEADER_BYTES - self.known);
            self.header[self.known..self.known + count].copy_from_slice(&bytes[at..at + count]);
            self.known += count;
            at += count;
            if self.known == HEADER_BYTES {
                let [_, length @ ..] = self.header;
                self.left = (u32::from_be_bytes(length) as usize).saturating_sub(4);
            }
        }
        let mut is_end = false;
        if self.known == HEADER_BYTES {
            let count = (bytes.len() - at).min(self.left);
            self.left -= count;
            at += count;
            is_end = self.left == 0;
        }
        if is_end {
            self.known = 0;
        }
        let [tag, ..] = self.header;
        Some(MessagePart {
            tag,
            range: start..at,
            is_end,
        })
    }

    /// Returns how many of the next bytes can be forwarded. A short message waits until it is
    /// complete, so that an error can follow if its rest never comes.
    pub(super) fn passable(&self, bytes: &[u8]) -> usize {
        let mut frames = self.clone();
        let mut at = 0;
        while let Some(part) = frames.next(bytes, at) {
            let has_begun = at == 0 && self.is_within();
            if !part.is_end && !has_begun && part.range.len() + frames.left <= HELD_BYTES_MAX {
                break;
            }
            at = part.range.end;
        }
        at
    }

    /// The type of the message that has arrived only in part.
    pub(super) fn partial_tag(&self) -> Option<u8> {
        self.is_within().then_some(self.header[0])
    }

    /// Whether a message has arrived only in part.
    pub(super) fn is_within(&self) -> bool {
        self.known > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_messages_are_passed_in_parts() {
        let mut frames = FrameScanner::default();
        assert_eq!(frames.passable(b"S\0\0\0\x04D\0"), 5);
        assert_eq!(frames.passable(b"D\0\0\0\x09AB"), 0);
        let long = b"D\x01\0\0\0AB";
        assert_eq!(frames.passable(long), long.len());
        frames.pass(long, drop);
        assert_eq!(frames.passable(b"CD"), 2);
    }

    #[test]
    fn messages_are_found_however_they_are_cut() {
        let query = b"Q\0\0\0\x09ABCD\0";
        let stream = [query, &b"S\0\0\0\x04"[..], query, b"X\0\0\0\x04"].concat();
        for size in 1..=stream.len() {
            let mut frames = FrameScanner::default();
            let mut tags = Vec::new();
            let mut seen = Vec::new();
            for bytes in stream.chunks(size) {
                frames.pass(bytes, |part| {
                    seen.extend_from_slice(&bytes[part.range]);
                    tags.extend(part.is_end.then_some(part.tag));
                });
            }
            assert_eq!(tags, b"QSQX", "parts of {size} bytes");
            assert_eq!(seen, stream);
            assert!(!frames.is_within());
        }
    }
}
