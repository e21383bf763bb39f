//! Converts a stream to UTF-8. This precedes the search for lines, since in some encodings the later
//! bytes of a character look like a backslash or a delimiter.

use bytes::{Bytes, BytesMut};
use pyql_base::error::Error;
use pyql_types::encoding::{Encoding, utf8};

/// The part of a stream that has arrived and was not taken yet.
pub(crate) struct Decoder {
    encoding: Encoding,
    /// The bytes of a character in another encoding than UTF-8, whose rest is still to come.
    incomplete: Vec<u8>,
    converted: BytesMut,
    /// The length of the part of `converted` that is valid text.
    valid: usize,
    sequel: Sequel,
}

/// What follows the valid text.
pub(crate) enum Sequel {
    /// More may arrive.
    Unknown,
    End,
    /// The error is due only when a reader gets there, since an end marker may come first.
    Invalid(Error),
}

impl Decoder {
    pub(crate) fn new(encoding: Encoding) -> Decoder {
        Decoder {
            encoding,
            incomplete: Vec::new(),
            converted: BytesMut::new(),
            valid: 0,
            sequel: Sequel::Unknown,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.append(bytes, Sequel::Unknown);
    }

    pub(crate) fn close(&mut self) {
        self.append(&[], Sequel::End);
    }

    fn append(&mut self, bytes: &[u8], sequel: Sequel) {
        if !matches!(self.sequel, Sequel::Unknown) {
            return;
        }
        let is_last = matches!(sequel, Sequel::End);
        self.sequel = sequel;
        if self.encoding.converts() {
            let bytes = [&self.incomplete, bytes].concat();
            let mut text = Vec::with_capacity(bytes.len());
            match self.encoding.decode_part(&bytes, is_last, &mut text) {
                Ok(rest) => self.incomplete = rest.to_vec(),
                Err(error) => self.sequel = Sequel::Invalid(error),
            }
            self.converted.extend_from_slice(&text);
        } else {
            self.converted.extend_from_slice(bytes);
        }
        self.validate(is_last);
    }

    /// Extends the valid text up to the first incomplete or invalid character.
    fn validate(&mut self, is_last: bool) {
        let added = &self.converted[self.valid..];
        let mut length = added.len();
        if let Err(error) = str::from_utf8(added) {
            length = error.valid_up_to();
            if (is_last || error.error_len().is_some())
                && let Err(error) = utf8(&added[length..])
            {
                self.sequel = Sequel::Invalid(error);
            }
        }
        if let Some(zero) = memchr::memchr(0, &added[..length]) {
            length = zero;
            self.sequel = Sequel::Invalid(self.encoding.invalid(&[0]));
        }
        self.valid += length;
    }

    /// The valid text, which has no zero bytes.
    pub(crate) fn text(&self) -> &[u8] {
        &self.converted[..self.valid]
    }

    pub(crate) fn sequel(&self) -> &Sequel {
        &self.sequel
    }

    /// Removes and returns the start of the text.
    pub(crate) fn take(&mut self, length: usize) -> Bytes {
        self.valid -= length;
        self.converted.split_to(length).freeze()
    }

    /// Ends the stream before the text, and ignores whatever arrives later.
    pub(crate) fn discard(&mut self) {
        self.converted.clear();
        self.valid = 0;
        self.sequel = Sequel::End;
    }
}
