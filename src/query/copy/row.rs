//! A row of the input, and the ways in which errors and notices point at it.

use std::borrow::Cow;

use bytes::Bytes;
use pyql_base::error::{Error, SqlState};
use pyql_parser::keywords::CopyForce;
use pyql_plan::statement::{CopyFrom, CopyOptions};
use pyql_types::Row;

use crate::fields::{Field, Fields};

/// The maximum number of bytes of a line or a value in a message, as in PostgreSQL.
const SHOWN_BYTES_MAX: usize = 100;

/// A row as the client has sent it.
pub struct InputRow {
    /// The values of the COPY's columns in order. With `ON_ERROR ignore`, they end before the first
    /// field that its type refuses.
    pub values: Row,
    /// The fields that ask for the default of their column. Their values are NULL.
    pub defaulted: Vec<usize>,
    /// Where the row is in the input.
    pub origin: Origin,
}

/// A place in the input.
pub struct Origin {
    /// The number of the line, or of the row in the binary format.
    pub(crate) line: u64,
    /// The line, if it is complete and not binary.
    pub(crate) text: Option<Bytes>,
}

impl Origin {
    pub(crate) fn of_line(line: u64) -> Origin {
        Origin { line, text: None }
    }

    /// Adds the line to the context of an error.
    pub fn locate(&self, copy: &CopyFrom, error: Error) -> Error {
        let is_of_key = [SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION];
        match &self.text {
            // PostgreSQL checks keys in batches, and no longer has the text then.
            Some(text) if !is_of_key.contains(&error.state()) => {
                let text = quoted(&String::from_utf8_lossy(text));
                self.add_context(copy, error, &format!(": {text}"))
            }
            _ => self.add_context(copy, error, ""),
        }
    }

    /// Adds the line and the field at a position to the context of an error.
    pub fn locate_field(&self, copy: &CopyFrom, field: usize, error: Error) -> Error {
        let mut place = format!(", column {}", copy.column_of(field).name);
        if self.text.is_some() {
            place += &format!(": {}", self.shown_field(&copy.options, field));
        }
        self.add_context(copy, error, &place)
    }

    /// The notice that the row is skipped because of the field at a position.
    pub fn skip_notice(&self, copy: &CopyFrom, field: usize) -> String {
        format!(
            "skipping row due to data type incompatibility at line {} for column \"{}\": {}",
            self.line,
            copy.column_of(field).name,
            self.shown_field(&copy.options, field)
        )
    }

    fn add_context(&self, copy: &CopyFrom, error: Error, place: &str) -> Error {
        let outer = format!("COPY {}, line {}{place}", copy.table.name, self.line);
        let context = match &error.report().context {
            Some(inner) => format!("{inner}\n{outer}"),
            None => outer,
        };
        error.context(context)
    }

    fn shown_field(&self, options: &CopyOptions, position: usize) -> String {
        let line = self.text.as_deref().unwrap_or_default();
        let field = Fields::new(line, options)
            .ok()
            .and_then(|mut fields| fields.nth(position)?.ok());
        match field.map(|field| forced(field, position, options)) {
            Some(Field::Text(text)) => quoted(&text),
            _ => "null input".to_owned(),
        }
    }
}

/// Applies FORCE_NOT_NULL and FORCE_NULL to the field at a position.
pub(crate) fn forced<'a>(field: Field<'a>, position: usize, options: &'a CopyOptions) -> Field<'a> {
    let is_forced = |force| options.forced.contains(&(force, position));
    match field {
        Field::Null if is_forced(CopyForce::NotNull) => Field::Text(Cow::Borrowed(&options.null)),
        Field::Text(text) if text == options.null && is_forced(CopyForce::Null) => Field::Null,
        field => field,
    }
}

fn quoted(text: &str) -> String {
    let shown = &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
    let ellipsis = if shown.len() < text.len() { "..." } else { "" };
    format!("\"{shown}{ellipsis}\"")
}
