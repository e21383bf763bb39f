//! The functions that the planner, the executor or an engine treats specially.
//!
//! A definition declares what it is, so that no other code depends on the name of a function.

use pyql_types::packed::vector::Metric;

use crate::replay::Repetition;

/// What a function means to the code that must recognise it. Overloads and synonyms share a value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Intrinsic {
    /// Calls the routine whose oid is its first argument.
    Routine(RoutineCall),
    /// An internal call that applies a collation.
    Collation(CollationCall),
    /// Runs in the session, as a routine with side effects does.
    LargeObject,
    /// A call that [only a PostgreSQL server](crate::server) can evaluate.
    Server,
    /// The distance between two vectors.
    Distance(Metric),

    /// The aggregate `count`.
    Count,
    /// `regr_count`, which counts pairs.
    PairCount,
    /// The aggregate `sum`.
    Sum,
    /// The aggregate `avg`.
    Avg,
    /// The aggregate `min`.
    Min,
    /// The aggregate `max`.
    Max,
    /// The aggregate `bool_and`.
    BoolAnd,
    /// The aggregate `bool_or`.
    BoolOr,
    /// The window function `ntile(buckets)`.
    Ntile,
    /// The window function `first_value(value)`.
    FirstValue,
    /// The window function `last_value(value)`.
    LastValue,
    /// The window function `nth_value(value, n)`.
    NthValue,

    /// A cast that is written as a call, such as `date(x)`.
    Conversion,
    /// `(record).field`.
    Field,
    /// `array[lower:upper]`.
    Slice,
    /// A column of the key in WHERE CURRENT OF. Its arguments are the name of the cursor, or the
    /// value in `WHERE ctid = …`, and the position in the key.
    CursorKey,
    /// `ctid`. Its arguments are the key, and whether the value may reach the client.
    RowAddress,
    /// `ctid` of a table with any other key, which only a cursor can return.
    RowHandle,
    /// `unnest(array)`.
    Unnest,
    /// Compares a value with the elements of an array.
    ArraySearch,
    /// Builds rows like its first argument from the JSON or hstore in its second.
    PopulateRecord,
    /// A construct of SQL/JSON. Its arguments are its packed form, the names in PASSING, and the
    /// arguments of its syntax.
    SqlJson,

    /// `set_config(name, value, is_local)`.
    SetConfig,
    /// `current_setting(name)`.
    CurrentSetting,
    /// Only the session can run it, since it must not block a thread of an engine.
    Sleep,
    /// `nextval(sequence)`.
    NextValue,
    /// `currval` or `lastval`.
    CurrentValue,
    /// Generates a uuid, like `gen_random_uuid()`.
    NewUuid,

    /// The current timestamp, with or without time zone.
    Now,
    /// The keyword `CURRENT_DATE`.
    CurrentDate,
    /// The keyword `LOCALTIME`.
    LocalTime,
    /// `value AT TIME ZONE zone`.
    AtTimeZone,
    /// `date_trunc(field, value)`.
    DateTrunc,
    /// `EXTRACT(field FROM value)`.
    Extract,

    /// The absolute value of a number.
    Abs,
    /// The length of a string in characters.
    CharLength,
    /// The length of a string in bytes.
    OctetLength,
    /// `left(text, n)`.
    Left,
    /// `substring(text, start, count)`.
    Substring,
    /// `btrim`, or `TRIM(BOTH …)`.
    Trim,
    /// `ltrim`, or `TRIM(LEADING …)`.
    TrimStart,
    /// `rtrim`, or `TRIM(TRAILING …)`.
    TrimEnd,
    /// `format(template, …)`.
    Format,
}

/// How an expression calls a routine that a user has defined.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RoutineCall {
    /// The routine needs no session, so it runs on the thread that evaluates the expression.
    Direct {
        /// Whether calls with the same arguments can have different results.
        is_volatile: bool,
    },
    /// The routine runs in the session and returns one value; see [`crate::replay`].
    Session(Repetition),
    /// The routine runs in the session and returns a set.
    SessionSet(Repetition),
}

/// The calls by which the binder applies collations; see [`crate::collated`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CollationCall {
    /// COLLATE, with the oid of the collation.
    Clause,
    /// A key that sorts as the text does under the collation.
    SortKey,
    /// A key that is equal for texts that the collation considers equal.
    EqualityKey,
    /// Recovers the text from its sort key.
    FromSortKey,
    /// `lower` by the rules of a language.
    Lower,
    /// `upper` by the rules of a language.
    Upper,
    /// The form in which LIKE compares texts under a collation of MySQL.
    Fold,
    /// The key of a row whose fields have their own collations.
    RowKey,
    /// `lower`, `upper` and `initcap` under "C".
    AsciiLower,
    /// `upper` under "C".
    AsciiUpper,
    /// `initcap` under "C".
    AsciiInitcap,
    /// A regular expression under "C".
    AsciiPattern,
    /// A key in the order of the PostgreSQL replicas; see [`crate::text_order`].
    ServerKey,
    /// A text whose letters the PostgreSQL replicas must know by the collation with this oid.
    ServerLetters,
}

impl CollationCall {
    /// The name of the internal function, such as `pyql_sort_key`.
    pub const fn name(self) -> &'static str {
        match self {
            CollationCall::Clause => "pyql_collate",
            CollationCall::SortKey => "pyql_sort_key",
            CollationCall::EqualityKey => "pyql_equality_key",
            CollationCall::FromSortKey => "pyql_from_sort_key",
            CollationCall::Lower => "pyql_lower",
            CollationCall::Upper => "pyql_upper",
            CollationCall::Fold => "pyql_fold",
            CollationCall::RowKey => "pyql_row_key",
            CollationCall::AsciiLower => "pyql_ascii_lower",
            CollationCall::AsciiUpper => "pyql_ascii_upper",
            CollationCall::AsciiInitcap => "pyql_ascii_initcap",
            CollationCall::AsciiPattern => "pyql_ascii_pattern",
            CollationCall::ServerKey => "pyql_server_key",
            CollationCall::ServerLetters => "pyql_server_letters",
        }
    }
}
