//! Reads the rows of COPY FROM from a stream of bytes.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast::read_parameter;
use pyql_parser::keywords::{CopyFormat, CopyHeader, CopyOnError};
use pyql_plan::statement::CopyFrom;
use pyql_types::encoding::Encoding;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use crate::binary::BinaryReader;
use crate::fields::{Field, Fields};
use crate::lines::{Line, LineReader};
use crate::malformed;
use crate::row::{InputRow, Origin, forced};

/// The maximum length of a line or binary row.
const ROW_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The number of bytes from which on a batch of rows is read.
const BATCH_BYTES: usize = 256 * 1024;

/// The maximum number of rows in a batch.
const BATCH_ROWS: usize = 1000;

/// Buffers the bytes that a client sends, and converts them to rows in batches.
pub struct CopyReader {
    copy: Arc<CopyFrom>,
    source: Source,
    /// What is still to be done about a header line.
    header: CopyHeader,
    /// The number of buffered bytes that are known to contain no complete row.
    incomplete: usize,
    /// The error after the last batch. An error in the rows of that batch comes first.
    failure: Option<Error>,
}

enum Source {
    Lines(Box<LineReader>),
    Binary(BinaryReader),
}

impl CopyReader {
    /// Creates a reader for a client with this encoding.
    pub fn new(copy: Arc<CopyFrom>, of_client: Encoding) -> CopyReader {
        let options = &copy.options;
        let source = match options.format {
            CopyFormat::Binary => Source::Binary(BinaryReader::new(of_client)),
            CopyFormat::Text | CopyFormat::Csv => {
                let encoding = options.encoding.unwrap_or(of_client);
                Source::Lines(Box::new(LineReader::new(options, encoding)))
            }
        };
        CopyReader {
            source,
            header: options.header,
            incomplete: 0,
            failure: None,
            copy,
        }
    }

    /// Adds the next bytes. To keep memory bounded, take batches while one [is due](Self::is_due).
    pub fn push(&mut self, bytes: &[u8]) {
        match &mut self.source {
            Source::Lines(lines) => lines.push(bytes),
            Source::Binary(rows) => rows.push(bytes),
        }
    }

    /// Ends the stream. Take batches until one is empty.
    pub fn close(&mut self) {
        match &mut self.source {
            Source::Lines(lines) => lines.close(),
            Source::Binary(rows) => rows.close(),
        }
    }

    /// The number of bytes that are buffered.
    pub fn waiting(&self) -> usize {
        match &self.source {
            Source::Lines(lines) => lines.waiting(),
            Source::Binary(rows) => rows.waiting(),
        }
    }

    /// The types of the fields.
    pub fn types(&self) -> impl Iterator<Item = &Type> {
        (0..self.copy.columns.len()).map(|field| &self.copy.column_of(field).ty)
    }

    /// Whether there are enough bytes for a batch, or an error is certain to follow the next rows.
    pub fn is_due(&self) -> bool {
        self.waiting() >= self.incomplete + BATCH_BYTES
            || self.failure.is_some()
            || matches!(&self.source, Source::Lines(lines) if lines.has_invalid_bytes())
    }

    /// Adds the line that is being read to the context of an error.
    pub fn locate(&self, error: Error) -> Error {
        let number = match &self.source {
            Source::Lines(lines) => lines.number(),
            Source::Binary(rows) => rows.number(),
        };
        Origin::of_line(number).locate(&self.copy, error)
    }

    /// Returns the next rows, or none if no row is complete. `names` looks up the values of types
    /// such as regclass. A server has yet to check the opaque parts of the values.
    pub fn batch(&mut self, io: Io<'_>, names: Option<&Context>) -> Result<Vec<InputRow>> {
        let mut rows = Vec::new();
        while rows.len() < BATCH_ROWS && self.failure.is_none() {
            self.incomplete = 0;
            match self.next_row(io, names) {
                Ok(Some(row)) => rows.push(row),
                Ok(None) if self.waiting() > ROW_BYTES_MAX => {
                    let message = "a row of COPY data is too long";
                    let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
                    self.failure = Some(self.locate(error));
                }
                Ok(None) => {
                    self.incomplete = self.waiting();
                    break;
                }
                Err(error) => self.failure = Some(error),
            }
        }
        match &self.failure {
            Some(error) if rows.is_empty() => Err(error.clone()),
            _ => Ok(rows),
        }
    }

    fn next_row(&mut self, io: Io<'_>, names: Option<&Context>) -> Result<Option<InputRow>> {
        loop {
            let line = match &mut self.source {
                Source::Lines(lines) => lines.next(),
                Source::Binary(rows) => return rows.next(&self.copy),
            };
            let Some(line) = line.map_err(|error| self.locate(error))? else {
                return Ok(None);
            };
            match std::mem::replace(&mut self.header, CopyHeader::No) {
                CopyHeader::Yes => {}
                CopyHeader::Match => check_header(&self.copy, &line)?,
                CopyHeader::No if line.is_last && line.text.is_empty() => return Ok(None),
                CopyHeader::No => return row(&self.copy, line, io, names).map(Some),
            }
        }
    }
}

/// Converts the fields of a line to the types of their columns.
fn row(copy: &CopyFrom, line: Line, io: Io<'_>, names: Option<&Context>) -> Result<InputRow> {
    let origin = Origin {
        line: line.number,
        text: Some(line.text),
    };
    let of_line = |error| origin.locate(copy, error);
    let width = copy.columns.len();
    let text = origin.text.as_deref().unwrap_or_default();
    let (fields, count) = split(copy, text).map_err(of_line)?;
    if count > width {
        return Err(of_line(extra_data()));
    }

    let mut values = Vec::with_capacity(width);
    let mut defaulted = Vec::new();
    for (position, field) in fields.into_iter().enumerate() {
        let ty = copy.column_of(position).ty.keeping_blanks();
        let value = match forced(field, position, &copy.options) {
            Field::Null => Ok(Value::Null),
            Field::Default => {
                defaulted.push(position);
                Ok(Value::Null)
            }
            Field::Text(text) if matches!(ty, Type::Text) => Ok(Value::text(&*text)),
            Field::Text(text) => {
                read_parameter(ty, (io, names), |ty, io| text::input(&text, ty, io))
            }
        };
        match value {
            Ok(value) => values.push(value),
            Err(error) if copy.options.on_error == CopyOnError::Ignore && error.is_of_input() => {
                break;
            }
            Err(error) => return Err(origin.locate_field(copy, position, error)),
        }
    }
    if values.len() == count && count < width {
        let missing = &copy.column_of(count).name;
        return Err(of_line(malformed(format!(
            "missing data for column \"{missing}\""
        ))));
    }
    Ok(InputRow {
        values,
        defaulted,
        origin,
    })
}

/// Returns the fields of a line for which there are columns, and the number of all fields.
fn split<'a>(copy: &'a CopyFrom, line: &'a [u8]) -> Result<(Vec<Field<'a>>, usize)> {
    let width = copy.columns.len();
    let mut fields = Vec::with_capacity(width);
    match (width, line) {
        (0, []) => return Ok((fields, 0)),
        (0, _) => return Err(extra_data()),
        _ => {}
    }
    let mut count = 0;
    for field in Fields::new(line, &copy.options)? {
        let field = field?;
        if count < width {
            if matches!(field, Field::Default) && copy.field_defaults[count].is_none() {
                let name = &copy.column_of(count).name;
                return Err(malformed("unexpected default marker in COPY data")
                    .detail(format!("Column \"{name}\" has no default value.")));
            }
            fields.push(field);
        }
        count += 1;
    }
    Ok((fields, count))
}

fn extra_data() -> Error {
    malformed("extra data after last expected column")
}

/// Fails unless a line has the names of the columns.
fn check_header(copy: &CopyFrom, line: &Line) -> Result<()> {
    let origin = Origin {
        line: line.number,
        text: Some(line.text.clone()),
    };
    let of_line = |error| origin.locate(copy, error);
    let width = copy.columns.len();
    let (fields, count) = split(copy, &line.text).map_err(of_line)?;
    if count != width {
        let message =
            format!("wrong number of fields in header line: got {count}, expected {width}");
        return Err(of_line(malformed(message)));
    }
    for (position, field) in fields.iter().enumerate() {
        let expected = &copy.column_of(position).name;
        let found = match field {
            Field::Text(name) => Some(&**name),
            Field::Default => copy.options.default.as_deref(),
            Field::Null => None,
        };
        let shown = match found {
            Some(name) if name == expected => continue,
            Some(name) => format!("\"{name}\""),
            None => format!("null value (\"{}\")", copy.options.null),
        };
        return Err(of_line(malformed(format!(
            "column name mismatch in header line field {}: got {shown}, expected \"{expected}\"",
            position + 1
        ))));
    }
    Ok(())
}
