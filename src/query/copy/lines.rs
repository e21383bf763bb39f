//! Finds the lines of the text and CSV formats, and looks at each byte once.
//!
//! The first line decides whether lines end with LF, CR or CR LF. Any other line end is then an error,
//! unless a backslash precedes it in the text format, or quotes enclose it in CSV.
//!
//! A line of only `\.` ends the data. In the text format, `\.` is an error in any other place. At the end
//! of a longer line PostgreSQL 17 would drop the rest of the file instead, and 18 refuses it too.

use bytes::Bytes;
use pyql_base::error::{Error, Result};
use pyql_parser::keywords::CopyFormat;
use pyql_plan::statement::CopyOptions;
use pyql_types::encoding::Encoding;

use crate::decode::{Decoder, Sequel};
use crate::malformed;

/// Cuts a stream into lines.
pub(crate) struct LineReader {
    decoder: Decoder,
    /// `None` in the text format.
    quoting: Option<Quoting>,
    /// For each byte, whether it can have a meaning for the end of a line.
    is_special: [bool; 256],
    line_end: Option<LineEnd>,
    /// The number of the line that is being read.
    number: u64,
    /// How much of that line has been searched for its end.
    searched: usize,
    has_ended: bool,
}

/// A line without its end. It is valid UTF-8 without zero bytes.
pub(crate) struct Line {
    /// A line with quoted line ends has the number of its last part.
    pub(crate) number: u64,
    pub(crate) text: Bytes,
    /// Whether the data end here. Such a line is empty after a final line end.
    pub(crate) is_last: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum LineEnd {
    Lf,
    Cr,
    CrLf,
}

/// The quotes of CSV, and where the search is among them.
struct Quoting {
    quote: u8,
    /// `None` if quotes are doubled, which needs no attention here.
    escape: Option<u8>,
    is_inside: bool,
    is_escaped: bool,
}

/// Why the end of a line was not found.
enum Interruption {
    NeedsMore,
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        Interruption::Failed(error)
    }
}

impl LineReader {
    pub(crate) fn new(options: &CopyOptions, encoding: Encoding) -> LineReader {
        let quoting = (options.format == CopyFormat::Csv).then(|| Quoting {
            quote: options.quote,
            escape: (options.escape != options.quote).then_some(options.escape),
            is_inside: false,
            is_escaped: false,
        });
        let mut is_special = [false; 256];
        for byte in *b"\n\r\\" {
            is_special[usize::from(byte)] = true;
        }
        if quoting.is_some() {
            is_special[usize::from(options.quote)] = true;
            is_special[usize::from(options.escape)] = true;
        }
        LineReader {
            decoder: Decoder::new(encoding),
            quoting,
            is_special,
            line_end: None,
            number: 1,
            searched: 0,
            has_ended: false,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.decoder.push(bytes);
    }

    pub(crate) fn close(&mut self) {
        self.decoder.close();
    }

    /// The number of bytes that are buffered.
    pub(crate) fn waiting(&self) -> usize {
        self.decoder.text().len()
    }

    /// Whether bytes have arrived that are not text.
    pub(crate) fn has_invalid_bytes(&self) -> bool {
        matches!(self.decoder.sequel(), Sequel::Invalid(_))
    }

    /// The number of the line that is being read, also after an error.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next line, or `None` if that is incomplete or the data have ended.
    pub(crate) fn next(&mut self) -> Result<Option<Line>> {
        if self.has_ended {
            return Ok(None);
        }
        let line_end = match self.find_end() {
            Ok(line_end) => line_end,
            Err(Interruption::NeedsMore) => return Ok(None),
            Err(Interruption::Failed(error)) => return Err(error),
        };
        let length = std::mem::take(&mut self.searched);
        let mut text = self
            .decoder
            .take(length + line_end.map_or(0, LineEnd::length));
        text.truncate(length);
        let number = self.number;
        self.number += 1;
        self.line_end = line_end;
        if line_end.is_none() {
            self.has_ended = true;
            self.decoder.discard();
        }
        Ok(Some(Line {
            number,
            text,
            is_last: self.has_ended,
        }))
    }

    /// Advances `searched` to the end of the line, and returns `None` if the data end there. It looks
    /// ahead before it changes any state, so that it can go on once more bytes have arrived.
    fn find_end(&mut self) -> Result<Option<LineEnd>, Interruption> {
        loop {
            self.skip_ordinary();
            let Some(byte) = self.peek(0)? else {
                return Ok(None);
            };
            let is_csv = self.quoting.is_some();
            if byte == b'\\' && (!is_csv || self.searched == 0) && self.is_end_marker()? {
                return Ok(None);
            }
            let may_be_pair = is_csv || matches!(self.line_end, None | Some(LineEnd::CrLf));
            let is_pair = byte == b'\r' && may_be_pair && self.peek(1)? == Some(b'\n');
            let is_quoted = self
                .quoting
                .as_mut()
                .is_some_and(|quoting| quoting.pass(byte));

            match byte {
                _ if is_quoted => self.count_quoted(byte),
                b'\n' => return Ok(Some(self.checked(LineEnd::Lf)?)),
                b'\r' if is_pair && self.line_end != Some(LineEnd::Cr) => {
                    return Ok(Some(self.checked(LineEnd::CrLf)?));
                }
                b'\r' => return Ok(Some(self.checked(LineEnd::Cr)?)),
                b'\\' if !is_csv && self.peek(1)?.is_some() => self.searched += 1,
                _ => {}
            }
            self.searched += 1;
        }
    }

    fn skip_ordinary(&mut self) {
        let rest = &self.decoder.text()[self.searched..];
        let mut length = 0;
        while length < rest.len() && !self.is_special[usize::from(rest[length])] {
            length += 1;
        }
        self.searched += length;
        if length > 0
            && let Some(quoting) = &mut self.quoting
        {
            quoting.is_escaped = false;
        }
    }

    /// Returns a byte at or after the position of the search, or `None` at the end of the stream.
    fn peek(&self, ahead: usize) -> Result<Option<u8>, Interruption> {
        let byte = self.decoder.text().get(self.searched + ahead);
        match (byte, self.decoder.sequel()) {
            (Some(byte), _) => Ok(Some(*byte)),
            (None, Sequel::End) => Ok(None),
            (None, Sequel::Unknown) => Err(Interruption::NeedsMore),
            (None, Sequel::Invalid(error)) => Err(error.clone().into()),
        }
    }

    /// Counts a line end in quotes. Until the first line has ended, only CR counts.
    fn count_quoted(&mut self, byte: u8) {
        let counted = match self.line_end {
            Some(LineEnd::Lf) => b'\n',
            _ => b'\r',
        };
        self.number += u64::from(byte == counted);
    }

    /// Fails if earlier lines have ended in another way.
    fn checked(&self, found: LineEnd) -> Result<LineEnd> {
        if self.line_end.is_none_or(|expected| expected == found) {
            return Ok(found);
        }
        let (name, escape) = match found {
            LineEnd::Lf => ("newline", "\\n"),
            LineEnd::Cr | LineEnd::CrLf => ("carriage return", "\\r"),
        };
        Err(match self.quoting {
            Some(_) => malformed(format!("unquoted {name} found in data"))
                .hint(format!("Use quoted CSV field to represent {name}.")),
            None => malformed(format!("literal {name} found in data"))
                .hint(format!("Use \"{escape}\" to represent {name}.")),
        })
    }

    /// Whether the backslash at the position of the search ends the data. In the text format, `\.`
    /// can mean nothing else.
    fn is_end_marker(&self) -> Result<bool, Interruption> {
        const CORRUPT: &str = "end-of-copy marker corrupt";
        const OTHER_END: &str = "end-of-copy marker does not match previous newline style";
        let data_or = |message: &str| -> Result<bool, Interruption> {
            match self.quoting {
                Some(_) => Ok(false),
                None => Err(malformed(message).into()),
            }
        };
        if self.peek(1)? != Some(b'.') {
            return Ok(false);
        }
        let last = match (self.line_end, self.peek(2)?) {
            (Some(LineEnd::CrLf), Some(b'\r')) => self.peek(3)?,
            (Some(LineEnd::CrLf), Some(b'\n')) => return data_or(OTHER_END),
            (_, byte) => byte,
        };
        match (self.line_end, last) {
            (None | Some(LineEnd::Cr), Some(b'\r'))
            | (None | Some(LineEnd::Lf | LineEnd::CrLf), Some(b'\n')) => match self.searched {
                0 => Ok(true),
                _ => data_or("end-of-copy marker is not alone on its line"),
            },
            (_, Some(b'\r' | b'\n')) => Err(malformed(OTHER_END).into()),
            _ => data_or(CORRUPT),
        }
    }
}

impl LineEnd {
    fn length(self) -> usize {
        match self {
            LineEnd::Lf | LineEnd::Cr => 1,
            LineEnd::CrLf => 2,
        }
    }
}

impl Quoting {
    /// Takes the next byte, and returns whether quotes are open after it.
    fn pass(&mut self, byte: u8) -> bool {
        if byte == self.quote && !self.is_escaped {
            self.is_inside = !self.is_inside;
        }
        self.is_escaped = self.is_inside && self.escape == Some(byte) && !self.is_escaped;
        self.is_inside
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lines after their numbers, and then the error if there is one.
    fn lines(format: CopyFormat, bytes: &[u8], chunk: usize) -> String {
        let mut reader = LineReader::new(&CopyOptions::new(format), Encoding::UTF8);
        let mut found = Vec::new();
        for chunk in bytes.chunks(chunk).map(Some).chain([None]) {
            match chunk {
                Some(chunk) => reader.push(chunk),
                None => reader.close(),
            }
            while let Some(line) = reader.next().transpose() {
                match line {
                    Ok(Line { number, text, .. }) => {
                        found.push(format!("{number}:{}", str::from_utf8(&text).unwrap()));
                    }
                    Err(error) => {
                        found.push(format!("{}!{}", reader.number(), error.state()));
                        return found.join(" ");
                    }
                }
            }
        }
        found.join(" ")
    }

    #[test]
    fn lines_do_not_depend_on_the_chunks() {
        use CopyFormat::{Csv, Text};
        for (format, bytes, expected) in [
            (Text, &b"a\rb\r"[..], "1:a 2:b 3:"),
            (Csv, b"a\r\n\xc3\xa9", "1:a 2:é"),
            (Csv, b"a\r\r\n", "1:a 2: 3!22P04"),
            (Text, b"a\nb\r\n", "1:a 2!22P04"),
            (Text, b"a\\\nb\\\\\nc\\", "1:a\\\nb\\\\ 2:c\\"),
            (Csv, b"a\n\"b\n\"\"\"\nc", "1:a 3:\"b\n\"\"\" 4:c"),
            (Text, b"a\r\n\\.\r\n\xff", "1:a 2:"),
            (Text, b"a\n\\.b\n", "1:a 2!22P04"),
            (Text, b"a\nb\\.\nc\n", "1:a 2!22P04"),
            (Csv, b"\\.b\n\\.\nc", "1:\\.b 2:"),
            (Csv, b"a\nb\xe9\n", "1:a 2!22021"),
            (Text, b"a\n\0", "1:a 2!22021"),
        ] {
            for chunk in 1..=bytes.len() {
                assert_eq!(lines(format, bytes, chunk), expected, "{chunk}");
            }
        }
    }
}
