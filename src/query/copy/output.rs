//! Encodes the rows of COPY TO in each of its formats.

use pyql_base::error::Result;
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast::with_names;
use pyql_expression::query::OutputColumn;
use pyql_parser::keywords::{CopyForce, CopyFormat, CopyHeader};
use pyql_plan::statement::CopyOptions;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, binary, text};

use crate::binary::SIGNATURE;

/// Writes the parts of a stream in order: the header line, the rows and the trailer.
pub struct CopyEncoder<'a> {
    options: &'a CopyOptions,
    columns: &'a [OutputColumn],
    io: Io<'a>,
    names: Option<&'a Context>,
    /// Whether the header of a binary stream was written.
    started: bool,
    /// A reused buffer for values before they are escaped.
    scratch: String,
}

impl<'a> CopyEncoder<'a> {
    /// Creates an encoder. `names` looks up the names for values of types such as regclass.
    pub fn new(
        options: &'a CopyOptions,
        columns: &'a [OutputColumn],
        io: Io<'a>,
        names: Option<&'a Context>,
    ) -> CopyEncoder<'a> {
        CopyEncoder {
            options,
            columns,
            io,
            names,
            started: false,
            scratch: String::new(),
        }
    }

    /// Whether the names of the columns precede the rows.
    pub fn has_header_line(&self) -> bool {
        self.options.format != CopyFormat::Binary && self.options.header != CopyHeader::No
    }

    /// Appends the names of the columns.
    pub fn put_header_line(&self, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        for (position, column) in self.columns.iter().enumerate() {
            self.put_delimiter(out, position);
            self.put_field(out, &column.name, false);
        }
        self.end_line(out, start)
    }

    /// Ends the line that begins at `start`, and converts it. Later bytes of a character may
    /// then look like those that are escaped.
    fn end_line(&self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        out.push(b'\n');
        let encoding = self.options.encoding.unwrap_or(self.io.settings.encoding);
        encoding.encode_from(out, start)
    }

    /// Appends a row. Fails if the encoding lacks one of its characters.
    pub fn put_row(&mut self, out: &mut Vec<u8>, row: &Row) -> Result<()> {
        if self.options.format == CopyFormat::Binary {
            return self.put_tuple(out, row);
        }
        let start = out.len();
        for (position, (value, column)) in row.iter().zip(self.columns).enumerate() {
            self.put_delimiter(out, position);
            if value.is_null() {
                out.extend_from_slice(self.options.null.as_bytes());
                continue;
            }
            let quoted = self.options.forced.contains(&(CopyForce::Quote, position));
            if let (Value::Text(text), Type::Text | Type::Varchar(_)) = (value, &column.ty) {
                self.put_field(out, text, quoted);
                continue;
            }
            let named = self
                .names
                .and_then(|names| with_names(value, &column.ty, names));
            let value = named.as_ref().unwrap_or(value);
            self.scratch.clear();
            text::output(value, &column.ty, self.io, &mut self.scratch);
            self.put_field(out, &self.scratch, quoted);
        }
        self.end_line(out, start)
    }

    /// Writes the header of a binary stream into the same message as the first
    /// row or the trailer. Some drivers depend on this.
    fn put_signature(&mut self, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.started, true) {
            out.extend_from_slice(SIGNATURE);
            out.extend_from_slice(&[0; 8]);
        }
    }

    /// Writes the end of a binary stream.
    pub fn put_trailer(&mut self, out: &mut Vec<u8>) {
        self.put_signature(out);
        out.extend_from_slice(&(-1_i16).to_be_bytes());
    }

    fn put_delimiter(&self, out: &mut Vec<u8>, position: usize) {
        if position > 0 {
            out.push(self.options.delimiter);
        }
    }

    fn put_field(&self, out: &mut Vec<u8>, field: &str, quoted: bool) {
        if self.options.format == CopyFormat::Csv {
            return self.put_csv(out, field, quoted);
        }
        for byte in field.bytes() {
            let escaped = match byte {
                8 => b'b',
                12 => b'f',
                b'\n' => b'n',
                b'\r' => b'r',
                b'\t' => b't',
                11 => b'v',
                b'\\' => b'\\',
                byte if byte == self.options.delimiter => byte,
                byte => {
                    out.push(byte);
                    continue;
                }
            };
            out.extend_from_slice(&[b'\\', escaped]);
        }
    }

    fn put_csv(&self, out: &mut Vec<u8>, field: &str, quoted: bool) {
        let special = |byte: u8| {
            byte == self.options.delimiter
                || byte == self.options.quote
                || byte == b'\n'
                || byte == b'\r'
        };
        let lone_end = self.columns.len() == 1 && field == "\\.";
        if !quoted && field != self.options.null && !lone_end && !field.bytes().any(special) {
            return out.extend_from_slice(field.as_bytes());
        }
        out.push(self.options.quote);
        for byte in field.bytes() {
            if byte == self.options.quote || byte == self.options.escape {
                out.push(self.options.escape);
            }
            out.push(byte);
        }
        out.push(self.options.quote);
    }

    fn put_tuple(&mut self, out: &mut Vec<u8>, row: &Row) -> Result<()> {
        self.put_signature(out);
        out.extend_from_slice(&(row.len() as i16).to_be_bytes());
        for (value, column) in row.iter().zip(self.columns) {
            if value.is_null() {
                out.extend_from_slice(&(-1_i32).to_be_bytes());
                continue;
            }
            let start = out.len();
            out.extend_from_slice(&[0; 4]);
            binary::send(value, &column.ty, out);
            let encoding = self.io.settings.encoding;
            encoding.encode_binary_from(out, start + 4, &column.ty)?;
            let length = (out.len() - start - 4) as u32;
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::settings::Settings;

    use super::*;

    fn written(format: CopyFormat, header: CopyHeader, row: Vec<Value>) -> String {
        let columns: Vec<OutputColumn> = ["a", "b,"][..row.len()]
            .iter()
            .map(|name| OutputColumn {
                name: (*name).to_owned(),
                ty: Type::Text,
                collation: Default::default(),
                origin: None,
                domain: None,
            })
            .collect();
        let options = CopyOptions {
            header,
            ..CopyOptions::new(format)
        };
        let settings = Settings::default();
        let io = Io {
            settings: &settings,
            transaction_time: 0,
        };
        let mut output = CopyEncoder::new(&options, &columns, io, None);
        let mut out = Vec::new();
        if output.has_header_line() {
            output.put_header_line(&mut out).unwrap();
        }
        output.put_row(&mut out, &row).unwrap();
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn escapes_and_quotes() {
        let row = |a: &str| vec![Value::text(a), Value::Null];
        for (a, text, csv) in [
            ("x", "x\t\\N\n", "x,\n"),
            ("a\tb\\", "a\\tb\\\\\t\\N\n", "a\tb\\,\n"),
            ("a\"b\nc", "a\"b\\nc\t\\N\n", "\"a\"\"b\nc\",\n"),
            ("", "\t\\N\n", "\"\",\n"),
        ] {
            assert_eq!(written(CopyFormat::Text, CopyHeader::No, row(a)), text);
            assert_eq!(written(CopyFormat::Csv, CopyHeader::No, row(a)), csv);
        }
        assert_eq!(
            written(CopyFormat::Csv, CopyHeader::Yes, row("x")),
            "a,\"b,\"\nx,\n"
        );
        let lone = vec![Value::text("\\.")];
        assert_eq!(written(CopyFormat::Csv, CopyHeader::No, lone), "\"\\.\"\n");
    }
}
