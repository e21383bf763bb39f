//! The types that are parsed, and the errors for their input.

use pyql_base::error::{Error, SqlState};

/// The type that is read, which error messages name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Date,
    Time,
    Timetz,
    Timestamp,
    Timestamptz,
}

impl Target {
    pub(super) fn is_time(self) -> bool {
        matches!(self, Target::Time | Target::Timetz)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Target::Date => "date",
            Target::Time => "time",
            Target::Timetz => "time with time zone",
            Target::Timestamp => "timestamp",
            Target::Timestamptz => "timestamp with time zone",
        }
    }
}

pub(super) fn bad_format(target: Target, text: &str) -> Error {
    Error::new(
        SqlState::INVALID_DATETIME_FORMAT,
        format!(
            "invalid input syntax for type {}: \"{text}\"",
            target.name()
        ),
    )
}

pub(super) fn field_overflow(text: &str) -> Error {
    Error::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("date/time field value out of range: \"{text}\""),
    )
}
