//! The encodings in which clients send and receive text. Inside, all text is UTF-8.
//!
//! Not handled: EUC_TW, EUC_JIS_2004, SHIFT_JIS_2004, JOHAB and MULE_INTERNAL.

mod binary;
mod charset;
mod names;

use std::borrow::Cow;

use pyql_base::error::{Error, Result, SqlState};

use super::Type;

use charset::Charset;
use names::{Conversion, ENCODINGS};

/// An encoding, by its number in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Encoding(u8);

impl Encoding {
    /// The server encoding, which needs no conversion.
    pub const UTF8: Encoding = Encoding(6);

    /// Finds an encoding. As in PostgreSQL, only the letters and digits of the name count.
    pub fn named(name: &str) -> Option<Encoding> {
        let bare = |name: &str| -> String {
            let letters = name.chars().filter(char::is_ascii_alphanumeric);
            letters.map(|letter| letter.to_ascii_lowercase()).collect()
        };
        if name == "UTF8" {
            return Some(Encoding::UTF8);
        }
        let wanted = bare(name).replace("windows", "win");
        let is_meant = |(own, others, _): &(&str, &str, _)| {
            bare(own) == wanted || others.split_whitespace().any(|alias| alias == wanted)
        };
        Some(Encoding(ENCODINGS.iter().position(is_meant)? as u8))
    }

    /// Finds an encoding by PostgreSQL's number for it.
    pub fn numbered(number: i64) -> Option<Encoding> {
        let number = u8::try_from(number).ok()?;
        (usize::from(number) < ENCODINGS.len()).then_some(Encoding(number))
    }

    /// The number that `pg_char_to_encoding` returns.
    pub fn number(self) -> i64 {
        self.0.into()
    }

    /// The name that `client_encoding` shows, such as `LATIN1`.
    pub fn name(self) -> &'static str {
        ENCODINGS[usize::from(self.0)].0
    }

    /// Fails if text cannot be converted to and from it.
    pub fn supported(self) -> Result<Encoding> {
        match ENCODINGS[usize::from(self.0)].2 {
            Conversion::Missing => Err(Error::unsupported(format!("the encoding {}", self.name()))),
            _ => Ok(self),
        }
    }

    /// Whether text needs conversion from and to UTF-8. SQL_ASCII is passed through unchanged.
    #[inline]
    pub fn converts(self) -> bool {
        self != Encoding::UTF8 && self.charset().is_some()
    }

    /// Whether the second byte of a character can be that of a backslash.
    pub fn hides_backslashes(self) -> bool {
        matches!(self.name(), "SJIS" | "BIG5" | "GBK" | "UHC" | "GB18030")
    }

    fn charset(self) -> Option<Charset> {
        match ENCODINGS[usize::from(self.0)].2 {
            Conversion::By(charset) => Some(charset),
            _ => None,
        }
    }

    /// Converts text to UTF-8. If it is UTF-8 already, it is not checked.
    #[inline]
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
        if !self.converts() || bytes.is_ascii() {
            return Ok(Cow::Borrowed(bytes));
        }
        let mut out = Vec::with_capacity(bytes.len());
        self.decode_part(bytes, true, &mut out)?;
        Ok(Cow::Owned(out))
    }

    /// Appends a part of a text as UTF-8, up to an error. Unless the part is the last, it may end
    /// within a character. Returns the bytes of that incomplete character.
    pub fn decode_part<'a>(
        self,
        mut bytes: &'a [u8],
        is_last: bool,
        out: &mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        let Some(charset) = self.charset() else {
            out.extend_from_slice(bytes);
            return Ok(&[]);
        };
        while let Some(first) = bytes.first() {
            let (one, rest) = match bytes.split_at_checked(charset.length(bytes)) {
                Some(parts) => parts,
                None if is_last => return Err(self.invalid(bytes)),
                None => break,
            };
            bytes = rest;
            if first.is_ascii() {
                out.push(*first);
            } else if let Some(character) = charset.decode(one) {
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            } else if charset.is_well_formed(one) {
                return Err(self.untranslatable(one, Encoding::UTF8));
            } else {
                return Err(self.invalid(one));
            }
        }
        Ok(bytes)
    }

    /// Converts the UTF-8 from `start` on to this encoding. It stays as it is after an error.
    #[inline]
    pub fn encode_from(self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        if self.converts() {
            self.encode_with(out, start, None)
        } else {
            Ok(())
        }
    }

    /// Like [`Encoding::encode_from`], but replaces characters that the encoding lacks by `?`.
    pub fn encode_lossy_from(self, out: &mut Vec<u8>, start: usize) {
        // With a replacement, only bytes that are no text fail.
        let _ = self.encode_with(out, start, Some(b'?'));
    }

    fn encode_with(self, out: &mut Vec<u8>, start: usize, replacement: Option<u8>) -> Result<()> {
        let charset = match self.charset() {
            Some(charset) if !out[start..].is_ascii() => charset,
            _ => return Ok(()),
        };
        let mut encoded = Vec::with_capacity(out.len() - start);
        for character in utf8(&out[start..])?.chars() {
            if character.is_ascii() {
                encoded.push(character as u8);
            } else if !charset.encode(character, &mut encoded) {
                let lacked =
                    || Encoding::UTF8.untranslatable(character.to_string().as_bytes(), self);
                encoded.push(replacement.ok_or_else(lacked)?);
            }
        }
        out.truncate(start);
        out.append(&mut encoded);
        Ok(())
    }

    /// Converts the texts in a value in binary format to UTF-8.
    #[inline]
    pub fn decode_binary<'a>(self, bytes: &'a [u8], ty: &Type) -> Result<Cow<'a, [u8]>> {
        // Anonymous records cannot be received, and nothing would limit their depth.
        if !self.converts() || matches!(ty.element(), Type::Record | Type::Row(_)) {
            return Ok(Cow::Borrowed(bytes));
        }
        let mut out = Vec::with_capacity(bytes.len());
        let convert = |text: &[u8], out: &mut Vec<u8>| self.decode_part(text, true, out).map(drop);
        binary::convert(bytes, ty, &mut out, &convert)?;
        Ok(Cow::Owned(out))
    }

    /// Converts the texts in the value in binary format that begins at `start`.
    pub fn encode_binary_from(self, out: &mut Vec<u8>, start: usize, ty: &Type) -> Result<()> {
        if !self.converts() || out[start..].is_ascii() {
            return Ok(());
        }
        let value = out.split_off(start);
        binary::convert(&value, ty, out, &|text, out| {
            out.extend_from_slice(text);
            self.encode_from(out, out.len() - text.len())
        })
    }

    /// The error for an invalid byte sequence.
    pub fn invalid(self, bytes: &[u8]) -> Error {
        let name = self.name();
        let bytes = shown(bytes);
        let message = format!("invalid byte sequence for encoding \"{name}\": {bytes}");
        Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
    }

    fn untranslatable(self, bytes: &[u8], to: Encoding) -> Error {
        let from = self.name();
        let to = to.name();
        let bytes = shown(bytes);
        let message = format!(
            "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\""
        );
        Error::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
    }
}

/// Converts bytes to text. If they are not valid UTF-8, the error has the first invalid ones.
#[inline]
pub fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|error| {
        let rest = &bytes[error.valid_up_to()..];
        Encoding::UTF8.invalid(&rest[..error.error_len().unwrap_or(rest.len())])
    })
}

fn shown(bytes: &[u8]) -> String {
    let all: Vec<String> = bytes.iter().map(|byte| format!("0x{byte:02x}")).collect();
    all.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_may_be_cut_anywhere() {
        for name in ["SJIS", "EUC_JP", "GB18030", "BIG5"] {
            let encoding = Encoding::named(name).unwrap();
            let text = "a表\\能";
            let mut bytes = text.as_bytes().to_vec();
            encoding.encode_from(&mut bytes, 0).unwrap();
            for cut in 0..=bytes.len() {
                let mut out = Vec::new();
                let rest = encoding
                    .decode_part(&bytes[..cut], false, &mut out)
                    .unwrap();
                let last = [rest, &bytes[cut..]].concat();
                encoding.decode_part(&last, true, &mut out).unwrap();
                assert_eq!(out, text.as_bytes(), "{name} {cut}");
            }
        }
    }

    #[test]
    fn texts_in_binary_values_are_converted() {
        use crate::{Value, binary};
        let latin = Encoding::named("iso-8859-1").unwrap();
        let ty = Type::Array(Box::new(Type::Text));
        let mut sent = Vec::new();
        binary::send_list(
            [Value::text("é"), Value::Null].iter(),
            &Type::Text,
            &mut sent,
        );
        let mut bytes = sent.clone();
        latin.encode_binary_from(&mut bytes, 0, &ty).unwrap();
        assert!(bytes.ends_with(b"\0\0\0\x01\xe9\xff\xff\xff\xff"));
        assert_eq!(latin.decode_binary(&bytes, &ty).unwrap(), sent);
        for cut in 0..bytes.len() {
            let decoded = latin.decode_binary(&bytes[..cut], &ty).unwrap();
            assert!(binary::receive(&decoded, &ty).is_err(), "{cut}");
        }
    }
}
