//! Reads the text files that users give us: settings, SQL, secrets, host rules and certificates.
//!
//! A file is UTF-8, unless a byte order mark says that it is UTF-16. The mark is not part of the
//! text. No other encoding is guessed. Errors never quote the text, which may be a secret.

use std::fmt::Display;
use std::io;
use std::path::Path;

use crate::error::{Error, SqlState};

/// The decoded text of a file.
pub struct TextFile {
    name: String,
    text: String,
    /// Whether U+FFFD stands for bytes that are invalid in the file's encoding.
    has_invalid_bytes: bool,
}

/// Why the text of a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    /// The operating system cannot read the file.
    #[error("cannot read {name}: {cause}")]
    Unreadable {
        /// The path of the file.
        name: String,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The content is wrong at some position.
    #[error("{position}: {reason}")]
    Invalid {
        /// The file's name, the line and the column.
        position: String,
        /// What is wrong there.
        reason: String,
    },
}

impl From<TextFileError> for Error {
    fn from(error: TextFileError) -> Error {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
    }
}

impl TextFile {
    /// Reads and decodes a file.
    pub fn read(path: &Path) -> Result<TextFile, TextFileError> {
        TextFile::decode(path.display().to_string(), std::fs::read(path))
    }

    /// Reads and decodes all of standard input.
    pub fn of_standard_input() -> Result<TextFile, TextFileError> {
        let mut bytes = Vec::new();
        let read = io::Read::read_to_end(&mut io::stdin(), &mut bytes);
        TextFile::decode("standard input".to_owned(), read.map(|_| bytes))
    }

    fn decode(name: String, read: io::Result<Vec<u8>>) -> Result<TextFile, TextFileError> {
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(cause) => return Err(TextFileError::Unreadable { name, cause }),
        };
        let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(&bytes);
        let file = TextFile {
            name,
            text: text.into_owned(),
            has_invalid_bytes,
        };
        match file.text.find('\0') {
            Some(offset) => {
                let reason = "found a zero byte; save the file as UTF-8 text";
                Err(file.error_at(offset, reason))
            }
            None => Ok(file),
        }
    }

    /// Returns the text. Fails if the file has invalid bytes anywhere.
    pub fn text(&self) -> Result<&str, TextFileError> {
        self.check(0, &self.text)?;
        Ok(&self.text)
    }

    /// Returns the text with U+FFFD in place of invalid bytes, for formats whose comments may be in
    /// any encoding. The caller must not use such a character; see [`TextFile::check_line`].
    pub fn lossy_text(&self) -> &str {
        &self.text
    }

    /// Fails if a line has invalid bytes. The first line has the index 0.
    pub fn check_line(&self, index: usize) -> Result<(), TextFileError> {
        let mut lines = self.text.split_inclusive('\n');
        let start = lines.by_ref().take(index).map(str::len).sum();
        self.check(start, lines.next().unwrap_or_default())
    }

    fn check(&self, start: usize, part: &str) -> Result<(), TextFileError> {
        match part.find(char::REPLACEMENT_CHARACTER) {
            Some(offset) if self.has_invalid_bytes => {
                Err(self.error_at(start + offset, INVALID_BYTES))
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for a mistake at a byte offset of the text.
    pub fn error_at(&self, offset: usize, reason: impl Display) -> TextFileError {
        TextFileError::Invalid {
            position: self.position(offset),
            reason: reason.to_string(),
        }
    }

    /// Describes a byte offset of the text, as in `pyql.toml: line 3, column 7`.
    pub fn position(&self, offset: usize) -> String {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line = before.split('\n').count();
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        let column = last_line.chars().count() + 1;
        format!("{}: line {line}, column {column}", self.name)
    }
}

/// The reason in an error about bytes that are not text.
pub const INVALID_BYTES: &str = "found bytes that are not UTF-8; save the file as UTF-8";

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<TextFile, TextFileError> {
        TextFile::decode("f".to_owned(), Ok(bytes.to_vec()))
    }

    #[test]
    fn byte_order_marks_are_not_part_of_the_text() {
        let text = "é\u{fffd}\r\nb";
        let marked = format!("\u{feff}{text}");
        let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [Vec::from(text), marked.into_bytes(), little, big] {
            assert_eq!(decode(&bytes).unwrap().text().unwrap(), text);
        }
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_position() {
        let file = decode(b"a\n# caf\xe9\nb").unwrap();
        let expected = format!("f: line 2, column 6: {INVALID_BYTES}");
        assert_eq!(file.text().unwrap_err().to_string(), expected);
        assert_eq!(file.check_line(1).unwrap_err().to_string(), expected);
        assert!(file.check_line(0).is_ok() && file.check_line(2).is_ok());

        let unmarked = decode(b"a\0b\0").err().unwrap().to_string();
        assert!(unmarked.starts_with("f: line 1, column 2: found a zero byte"));
    }
}
