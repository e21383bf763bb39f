//! Choices between keywords, which mean the same in the syntax tree and in the plan.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// How the rows of two queries are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum SetOperator {
    /// The rows of either side.
    Union,
    /// The rows that both sides have.
    Intersect,
    /// The rows of the left side that the right side lacks.
    Except,
}

/// The keywords before `JOIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum JoinKind {
    /// All pairs of rows.
    Cross,
    /// The pairs of rows that satisfy the condition.
    Inner,
    /// The matching pairs, and the unmatched rows of the left side.
    Left,
    /// The matching pairs, and the unmatched rows of the right side.
    Right,
    /// The matching pairs, and the unmatched rows of both sides.
    Full,
}

/// The modes of row locks, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub enum LockStrength {
    /// `FOR KEY SHARE`.
    KeyShare,
    /// `FOR SHARE`.
    Share,
    /// `FOR NO KEY UPDATE`.
    NoKeyUpdate,
    /// `FOR UPDATE`.
    Update,
}

/// What happens if a row is locked already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum LockWait {
    /// The statement waits. This is the default.
    Wait,
    /// `NOWAIT`: the statement fails.
    NoWait,
    /// `SKIP LOCKED`: the row is left out.
    SkipLocked,
}

/// The rows around the current one that a window frame excludes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Exclusion {
    /// `EXCLUDE NO OTHERS`, the default.
    NoOthers,
    /// `EXCLUDE CURRENT ROW`.
    CurrentRow,
    /// `EXCLUDE GROUP`: the current row and its peers.
    Group,
    /// `EXCLUDE TIES`: the peers, but not the current row.
    Ties,
}

/// What the offsets of a window frame measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum FrameUnits {
    /// A number of rows.
    Rows,
    /// A difference between values of the sort key.
    Range,
    /// A number of peer groups.
    Groups,
}

impl FrameUnits {
    /// The SQL before the bounds of a frame.
    pub fn opening(self) -> &'static str {
        match self {
            FrameUnits::Rows => " ROWS BETWEEN ",
            FrameUnits::Range => " RANGE BETWEEN ",
            FrameUnits::Groups => " GROUPS BETWEEN ",
        }
    }
}

/// The options of `COPY` that apply to listed CSV columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyForce {
    /// `FORCE_QUOTE`: every value other than NULL is quoted.
    Quote,
    /// `FORCE_NOT_NULL`: the null string is read as text.
    NotNull,
    /// `FORCE_NULL`: the null string is read as NULL even in quotes.
    Null,
}

/// The `FORMAT` option of `COPY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    /// Delimited lines with backslash escapes. This is the default.
    Text,
    /// Comma-separated values with quotes.
    Csv,
    /// PostgreSQL's binary format.
    Binary,
}

/// The `HEADER` option of `COPY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyHeader {
    /// There is no header line.
    No,
    /// A line of column names is written, or skipped on input.
    Yes,
    /// The first line of the input must have the names of the columns.
    Match,
}

/// The `ON_ERROR` option of `COPY`: what happens to a row with a value that its type refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOnError {
    /// The statement fails. This is the default.
    Stop,
    /// The row is skipped.
    Ignore,
}

/// The `LOG_VERBOSITY` option of `COPY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyVerbosity {
    /// One notice has the number of skipped rows.
    Default,
    /// Each skipped row also gets a notice.
    Verbose,
}

/// The `FORMAT` option of `EXPLAIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// One XML document.
    Xml,
    /// One YAML document.
    Yaml,
    /// Indented lines. This is the default.
    Text,
    /// One JSON document.
    Json,
}
