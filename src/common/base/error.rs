//! The errors of all layers, as front ends report them.
//!
//! An [`Error`] has an SQLSTATE. Its [`Kind`] is derived from the SQLSTATE and
//! determines the HTTP status, the metric label and whether a retry can help.
//! Messages are safe for clients: they contain names that the client used, but
//! never a path, key or password.

use std::fmt;

/// An SQLSTATE, five ASCII characters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SqlState(pub [u8; 5]);

macro_rules! states {
    ($($name:ident = $code:literal),* $(,)?) => {
        impl SqlState {
            $(
                #[doc = concat!("The SQLSTATE `", stringify!($code), "`.")]
                pub const $name: SqlState = SqlState(*$code);
            )*

            /// Finds a state by the name of its condition, such as `unique_violation`.
            pub fn named(name: &str) -> Option<SqlState> {
                let mut all = [$((stringify!($name), SqlState::$name)),*].into_iter();
                all.find(|entry| entry.0.eq_ignore_ascii_case(name)).map(|entry| entry.1)
            }
        }
    };
}

states! {
    SUCCESS = b"00000",
    WARNING = b"01000",
    PRIVILEGE_NOT_REVOKED = b"01006",
    PRIVILEGE_NOT_GRANTED = b"01007",
    CONNECTION_FAILURE = b"08006",
    OUTCOME_UNKNOWN = b"08007",
    PROTOCOL_VIOLATION = b"08P01",
    FEATURE_NOT_SUPPORTED = b"0A000",
    INVALID_GRANT_OPERATION = b"0LP01",
    STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER = b"0Z002",
    CARDINALITY_VIOLATION = b"21000",
    DATA_EXCEPTION = b"22000",
    STRING_DATA_RIGHT_TRUNCATION = b"22001",
    STRING_DATA_LENGTH_MISMATCH = b"22026",
    ZERO_LENGTH_CHARACTER_STRING = b"2200F",
    INVALID_XML_CONTENT = b"2200N",
    NUMERIC_VALUE_OUT_OF_RANGE = b"22003",
    INVALID_DATETIME_FORMAT = b"22007",
    DATETIME_FIELD_OVERFLOW = b"22008",
    DIVISION_BY_ZERO = b"22012",
    INTERVAL_FIELD_OVERFLOW = b"22015",
    INVALID_CHARACTER_VALUE_FOR_CAST = b"22018",
    INVALID_REGULAR_EXPRESSION = b"2201B",
    INVALID_ARGUMENT_FOR_LOGARITHM = b"2201E",
    INVALID_ARGUMENT_FOR_POWER_FUNCTION = b"2201F",
    INVALID_ARGUMENT_FOR_WIDTH_BUCKET = b"2201G",
    INVALID_ROW_COUNT_IN_LIMIT = b"2201W",
    INVALID_ROW_COUNT_IN_OFFSET = b"2201X",
    CHARACTER_NOT_IN_REPERTOIRE = b"22021",
    CASE_NOT_FOUND = b"20000",
    ERROR_IN_ASSIGNMENT = b"22005",
    INVALID_PARAMETER_VALUE = b"22023",
    SUBSTRING_ERROR = b"22011",
    INVALID_USE_OF_ESCAPE_CHARACTER = b"2200C",
    INVALID_ESCAPE_SEQUENCE = b"22025",
    NULL_VALUE_NOT_ALLOWED = b"22004",
    ARRAY_SUBSCRIPT_ERROR = b"2202E",
    INVALID_TABLESAMPLE_REPEAT = b"2202G",
    INVALID_TABLESAMPLE_ARGUMENT = b"2202H",
    INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION = b"22031",
    DUPLICATE_JSON_OBJECT_KEY_VALUE = b"22030",
    INVALID_JSON_TEXT = b"22032",
    INVALID_SQL_JSON_SUBSCRIPT = b"22033",
    MORE_THAN_ONE_SQL_JSON_ITEM = b"22034",
    NO_SQL_JSON_ITEM = b"22035",
    NON_NUMERIC_SQL_JSON_ITEM = b"22036",
    SINGLETON_SQL_JSON_ITEM_REQUIRED = b"22038",
    SQL_JSON_ARRAY_NOT_FOUND = b"22039",
    SQL_JSON_MEMBER_NOT_FOUND = b"2203A",
    SQL_JSON_NUMBER_NOT_FOUND = b"2203B",
    SQL_JSON_OBJECT_NOT_FOUND = b"2203C",
    SQL_JSON_SCALAR_REQUIRED = b"2203F",
    INVALID_TEXT_REPRESENTATION = b"22P02",
    INVALID_BINARY_REPRESENTATION = b"22P03",
    BAD_COPY_FILE_FORMAT = b"22P04",
    UNTRANSLATABLE_CHARACTER = b"22P05",
    INTEGRITY_CONSTRAINT_VIOLATION = b"23000",
    RESTRICT_VIOLATION = b"23001",
    NOT_NULL_VIOLATION = b"23502",
    FOREIGN_KEY_VIOLATION = b"23503",
    UNIQUE_VIOLATION = b"23505",
    EXCLUSION_VIOLATION = b"23P01",
    CHECK_VIOLATION = b"23514",
    INVALID_CURSOR_STATE = b"24000",
    ACTIVE_SQL_TRANSACTION = b"25001",
    READ_ONLY_SQL_TRANSACTION = b"25006",
    NO_ACTIVE_SQL_TRANSACTION = b"25P01",
    IN_FAILED_SQL_TRANSACTION = b"25P02",
    IDLE_IN_TRANSACTION_SESSION_TIMEOUT = b"25P03",
    TRANSACTION_TIMEOUT = b"25P04",
    INVALID_SQL_STATEMENT_NAME = b"26000",
    INVALID_AUTHORIZATION_SPECIFICATION = b"28000",
    INVALID_PASSWORD = b"28P01",
    DEPENDENT_OBJECTS_STILL_EXIST = b"2BP01",
    INVALID_CURSOR_NAME = b"34000",
    EXTERNAL_ROUTINE_EXCEPTION = b"38000",
    EXTERNAL_ROUTINE_INVOCATION_EXCEPTION = b"39000",
    TRIGGER_PROTOCOL_VIOLATED = b"39P01",
    INVALID_SAVEPOINT_SPECIFICATION = b"3B001",
    INVALID_CATALOG_NAME = b"3D000",
    INVALID_SCHEMA_NAME = b"3F000",
    SERIALIZATION_FAILURE = b"40001",
    DEADLOCK_DETECTED = b"40P01",
    SYNTAX_ERROR = b"42601",
    INSUFFICIENT_PRIVILEGE = b"42501",
    CANNOT_COERCE = b"42846",
    GROUPING_ERROR = b"42803",
    WINDOWING_ERROR = b"42P20",
    INVALID_RECURSION = b"42P19",
    INVALID_FOREIGN_KEY = b"42830",
    INVALID_NAME = b"42602",
    NAME_TOO_LONG = b"42622",
    RESERVED_NAME = b"42939",
    DATATYPE_MISMATCH = b"42804",
    INDETERMINATE_DATATYPE = b"42P18",
    COLLATION_MISMATCH = b"42P21",
    INDETERMINATE_COLLATION = b"42P22",
    WRONG_OBJECT_TYPE = b"42809",
    GENERATED_ALWAYS = b"428C9",
    UNDEFINED_COLUMN = b"42703",
    UNDEFINED_FUNCTION = b"42883",
    UNDEFINED_TABLE = b"42P01",
    UNDEFINED_PARAMETER = b"42P02",
    UNDEFINED_OBJECT = b"42704",
    DUPLICATE_COLUMN = b"42701",
    DUPLICATE_CURSOR = b"42P03",
    INVALID_TRANSACTION_TERMINATION = b"2D000",
    DUPLICATE_DATABASE = b"42P04",
    DUPLICATE_FUNCTION = b"42723",
    DUPLICATE_PREPARED_STATEMENT = b"42P05",
    DUPLICATE_SCHEMA = b"42P06",
    DUPLICATE_TABLE = b"42P07",
    DUPLICATE_ALIAS = b"42712",
    DUPLICATE_OBJECT = b"42710",
    AMBIGUOUS_COLUMN = b"42702",
    AMBIGUOUS_FUNCTION = b"42725",
    AMBIGUOUS_ALIAS = b"42P09",
    INVALID_COLUMN_REFERENCE = b"42P10",
    INVALID_COLUMN_DEFINITION = b"42611",
    INVALID_CURSOR_DEFINITION = b"42P11",
    INVALID_FUNCTION_DEFINITION = b"42P13",
    INVALID_TABLE_DEFINITION = b"42P16",
    INVALID_OBJECT_DEFINITION = b"42P17",
    WITH_CHECK_OPTION_VIOLATION = b"44000",
    TRIGGERED_DATA_CHANGE_VIOLATION = b"27000",
    FUNCTION_EXECUTED_NO_RETURN_STATEMENT = b"2F005",
    INSUFFICIENT_RESOURCES = b"53000",
    DISK_FULL = b"53100",
    OUT_OF_MEMORY = b"53200",
    TOO_MANY_CONNECTIONS = b"53300",
    CONFIGURATION_LIMIT_EXCEEDED = b"53400",
    PROGRAM_LIMIT_EXCEEDED = b"54000",
    STATEMENT_TOO_COMPLEX = b"54001",
    TOO_MANY_COLUMNS = b"54011",
    TOO_MANY_ARGUMENTS = b"54023",
    OBJECT_NOT_IN_PREREQUISITE_STATE = b"55000",
    OBJECT_IN_USE = b"55006",
    PAIRED_ELSEWHERE = b"55Q01",
    WAS_RELEASED = b"55Q02",
    CANT_CHANGE_RUNTIME_PARAM = b"55P02",
    LOCK_NOT_AVAILABLE = b"55P03",
    QUERY_CANCELED = b"57014",
    ADMIN_SHUTDOWN = b"57P01",
    CANNOT_CONNECT_NOW = b"57P03",
    DATABASE_DROPPED = b"57P04",
    IDLE_SESSION_TIMEOUT = b"57P05",
    SYSTEM_ERROR = b"58000",
    IO_ERROR = b"58030",
    UNDEFINED_FILE = b"58P01",
    CONFIG_FILE_ERROR = b"F0000",
    RAISE_EXCEPTION = b"P0001",
    NO_DATA_FOUND = b"P0002",
    TOO_MANY_ROWS = b"P0003",
    ASSERT_FAILURE = b"P0004",
    INTERNAL_ERROR = b"XX000",
    DATA_CORRUPTED = b"XX001",
}

impl SqlState {
    /// The code as text, such as `23505`.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("XX000")
    }

    /// The class: the first two characters.
    pub fn class(&self) -> [u8; 2] {
        [self.0[0], self.0[1]]
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What the receiver of an error can do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The request is invalid or exceeds a quota, so a retry would fail too.
    Request,
    /// The data violate a constraint or are invalid (classes 22 and 23). The
    /// error is the same on every replica.
    Data,
    /// The feature is not supported: SQLSTATE 0A000.
    Unsupported,
    /// The client is not authenticated or lacks the privilege.
    Denied,
    /// Another transaction interfered: retry the whole transaction.
    Conflict,
    /// The statement was cancelled or exceeded a timeout, without any
    /// effect.
    Cancelled,
    /// The request had no effect. A retry may succeed later.
    Unavailable,
    /// The write may or may not have taken effect.
    OutcomeUnknown,
    /// An internal error.
    Internal,
}

impl Kind {
    /// Every kind, so that metrics can list the kinds that have not occurred yet.
    pub const ALL: [Kind; 9] = [
        Kind::Request,
        Kind::Data,
        Kind::Unsupported,
        Kind::Denied,
        Kind::Conflict,
        Kind::Cancelled,
        Kind::Unavailable,
        Kind::OutcomeUnknown,
        Kind::Internal,
    ];

    /// The value of the label by which metrics count errors of this kind.
    pub fn label(self) -> &'static str {
        match self {
            Kind::Request => "request",
            Kind::Data => "data",
            Kind::Unsupported => "unsupported",
            Kind::Denied => "denied",
            Kind::Conflict => "conflict",
            Kind::Cancelled => "cancelled",
            Kind::Unavailable => "unavailable",
            Kind::OutcomeUnknown => "outcome_unknown",
            Kind::Internal => "internal",
        }
    }

    /// The HTTP status for errors of this kind.
    pub fn http_status(self) -> u16 {
        match self {
            Kind::Request | Kind::Data | Kind::Unsupported => 400,
            Kind::Denied => 403,
            Kind::Conflict => 409,
            Kind::Cancelled => 408,
            Kind::Unavailable => 503,
            Kind::OutcomeUnknown => 504,
            Kind::Internal => 500,
        }
    }

    /// Whether a retry of the same transaction may succeed.
    pub fn is_retryable(self) -> bool {
        matches!(self, Kind::Conflict | Kind::Unavailable)
    }
}

/// An error for a client. It is as small as a pointer, which keeps results
/// small.
#[derive(Clone)]
pub struct Error(Box<ErrorFields>);

/// The fields of an error, named as in PostgreSQL.
#[derive(Clone)]
pub struct ErrorFields {
    /// The code on which clients branch.
    pub state: SqlState,
    /// The primary message: one line, without a final period.
    pub message: String,
    /// More facts in full sentences, such as `Key (id)=(1) already exists.`
    pub detail: Option<String>,
    /// Advice on what to do next.
    pub hint: Option<String>,
    /// The position in the statement, in characters from 1.
    pub position: Option<u32>,
    /// The table that the error is about, without its schema.
    pub table: Option<String>,
    /// The schema of the table, unless it is `public`.
    pub schema: Option<String>,
    /// The column that the error is about, as for a NOT NULL violation.
    pub column: Option<String>,
    /// The name of the violated constraint or unique index.
    pub constraint: Option<String>,
    /// The name of the type or domain that has rejected a value.
    pub data_type: Option<String>,
    /// What the server was doing, e.g. `COPY t, line 3, column a: "x"`.
    pub context: Option<String>,
    /// The notices of a statement that could not be planned.
    pub notices: Vec<StatementNotice>,
    /// Whether a user's RAISE has chosen the state and the texts.
    pub is_raised: bool,
    /// A cause on which pyql's own code branches. Clients do not see it.
    pub cause: Option<ErrorCause>,
    /// The unqualified name of the object that was not found. Clients do not see this field.
    pub missing: Option<String>,
}

/// Identifies an error that some code must tell from others with the same SQLSTATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCause {
    /// The grammar does not allow a token at this place.
    UnexpectedToken,
    /// A value in binary format is followed by superfluous bytes.
    TrailingBytes,
    /// A source has refused a row. The detail is its own message, which can quote values.
    RefusedBySource,
    /// The result columns of a prepared statement have changed.
    ChangedResult,
    /// No operator has this name and these argument types.
    NoOperator,
    /// A record variable lacks the field in [`ErrorFields::missing`].
    NoField,
}

/// A result whose error is an [`Error`] by default.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with only a code and a primary message.
    pub fn new(state: SqlState, message: impl Into<String>) -> Error {
        Error(Box::new(ErrorFields {
            state,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            table: None,
            schema: None,
            column: None,
            constraint: None,
            data_type: None,
            context: None,
            notices: Vec::new(),
            is_raised: false,
            cause: None,
            missing: None,
        }))
    }

    /// The error 0A000 for a feature that is not supported.
    pub fn unsupported(construct: impl fmt::Display) -> Error {
        Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("{construct} is not supported"),
        )
    }

    /// The error XX000: an internal invariant was violated.
    pub fn internal(message: impl Into<String>) -> Error {
        Error::new(SqlState::INTERNAL_ERROR, message)
    }

    /// The error for a failure of an engine. The engine's text may name files, hosts and SQL that
    /// it was sent, so `cause` goes only to the log, and the client gets a constant message.
    pub fn of_engine(state: SqlState, message: &'static str, cause: impl fmt::Display) -> Error {
        tracing::warn!(%state, %cause, "{message}");
        Error::new(state, message)
    }

    /// The error of a user's own database, which `pyql agent` serves. Its text is passed on only if
    /// it is about the request, such as a violated constraint.
    pub fn of_database(state: SqlState, text: String) -> Error {
        let error = Error::new(state, text);
        if error.kind() == Kind::Internal {
            return Error::of_engine(state, "the database failed", error.message());
        }
        error
    }

    /// The error 57P03: the request had no effect and may succeed later.
    pub fn unavailable(message: impl Into<String>) -> Error {
        Error::new(SqlState::CANNOT_CONNECT_NOW, message)
    }

    /// The error 57P01, for a session that cannot continue at another leader.
    pub fn session_lost() -> Error {
        Error::new(
            SqlState::ADMIN_SHUTDOWN,
            "terminating connection because the leader was lost",
        )
    }

    /// The error 08007, for a request that has taken effect but that a new leader cannot answer.
    pub fn lost_answer() -> Error {
        Error::new(
            SqlState::OUTCOME_UNKNOWN,
            "the transaction was committed, but its answer was lost with the leader",
        )
    }

    /// The error 0A000, from which drivers learn that they must prepare a statement again.
    pub fn changed_result() -> Error {
        let message = "cached plan must not change result type";
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).caused_by(ErrorCause::ChangedResult)
    }

    /// Sets the text that psql prints after `DETAIL:`.
    pub fn detail(mut self, detail: impl Into<String>) -> Error {
        self.0.detail = Some(detail.into());
        self
    }

    /// Removes the detail, which may quote values that the user must not see.
    pub fn without_detail(mut self) -> Error {
        self.0.detail = None;
        self
    }

    /// Sets the text that psql prints after `HINT:`.
    pub fn hint(mut self, hint: impl Into<String>) -> Error {
        self.0.hint = Some(hint.into());
        self
    }

    /// Sets the position, unless it is already set.
    pub fn with_position(mut self, position: Option<u32>) -> Error {
        self.0.position = self.0.position.or(position);
        self
    }

    /// Removes a position that is not in the text that the client has sent.
    pub fn without_position(mut self) -> Error {
        self.0.position = None;
        self
    }

    /// Shifts the position, for a statement that comes after `before` in a
    /// longer string.
    pub fn shift_position(mut self, before: &str) -> Error {
        let shift = before.chars().count() as u32;
        self.0.position = self.0.position.map(|position| position + shift);
        self
    }

    /// Names the table that the error is about.
    pub fn table(mut self, name: impl Into<String>) -> Error {
        self.0.table = Some(name.into());
        self
    }

    /// Names the schema of the table. `public` is the default, and is not stored.
    pub fn schema(mut self, name: &str) -> Error {
        self.0.schema = (name != "public").then(|| name.to_owned());
        self
    }

    /// Names the column that the error is about.
    pub fn column(mut self, name: impl Into<String>) -> Error {
        self.0.column = Some(name.into());
        self
    }

    /// Names the violated constraint, by which ORMs recognise the error.
    pub fn constraint(mut self, name: impl Into<String>) -> Error {
        self.0.constraint = Some(name.into());
        self
    }

    /// Names the type or domain that has rejected a value.
    pub fn data_type(mut self, name: impl Into<String>) -> Error {
        self.0.data_type = Some(name.into());
        self
    }

    /// Sets the text that psql prints after `CONTEXT:`, and replaces an earlier context.
    pub fn context(mut self, context: impl Into<String>) -> Error {
        self.0.context = Some(context.into());
        self
    }

    /// Marks the error as coming from a user's `RAISE`, which can choose any SQLSTATE.
    pub fn raised(mut self) -> Error {
        self.0.is_raised = true;
        self
    }

    /// Records a cause for [`Error::is_caused_by`].
    pub fn caused_by(mut self, cause: ErrorCause) -> Error {
        self.0.cause = Some(cause);
        self
    }

    /// Records the unqualified name of the relation, column, routine or schema that does not exist.
    pub fn missing(mut self, name: impl Into<String>) -> Error {
        self.0.missing = Some(name.into());
        self
    }

    /// Attaches the notices that the client gets before the error.
    pub fn after_notices(mut self, notices: Vec<StatementNotice>) -> Error {
        self.0.notices = notices;
        self
    }

    /// Rewrites the message, the detail and the names of the table and the constraint.
    pub fn map_texts(mut self, rewrite: impl Fn(&str) -> String) -> Error {
        let report = &mut *self.0;
        let texts = [
            &mut report.detail,
            &mut report.table,
            &mut report.constraint,
        ];
        for text in texts.into_iter().flatten().chain([&mut report.message]) {
            *text = rewrite(text);
        }
        self
    }

    /// The SQLSTATE. Branch on it or on [`Error::kind`], never on the message.
    pub fn state(&self) -> SqlState {
        self.0.state
    }

    /// The primary message, without detail and hint.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Whether [`Error::caused_by`] has recorded this cause.
    pub fn is_caused_by(&self, cause: ErrorCause) -> bool {
        self.0.cause == Some(cause)
    }

    /// Whether the text of a value has caused the error, as opposed to a limit or a cancellation.
    pub fn is_of_input(&self) -> bool {
        matches!(&self.0.state.class(), b"22" | b"23" | b"3F" | b"42")
    }

    /// All fields, for a front end that sends them to a client.
    pub fn report(&self) -> &ErrorFields {
        &self.0
    }

    /// The broad class of the error, derived from its SQLSTATE.
    pub fn kind(&self) -> Kind {
        match (&self.0.state.class(), self.0.state) {
            (_, SqlState::OUTCOME_UNKNOWN) => Kind::OutcomeUnknown,
            (_, SqlState::INSUFFICIENT_PRIVILEGE) => Kind::Denied,
            (_, SqlState::LOCK_NOT_AVAILABLE) => Kind::Conflict,
            (_, SqlState::QUERY_CANCELED) => Kind::Cancelled,
            (_, SqlState::CONFIGURATION_LIMIT_EXCEEDED) => Kind::Request,
            (b"0A", _) => Kind::Unsupported,
            (b"21" | b"22" | b"23" | b"44", _) => Kind::Data,
            (b"28", _) => Kind::Denied,
            (b"40", _) => Kind::Conflict,
            (b"53" | b"57", _) => Kind::Unavailable,
            (b"58" | b"XX", _) => Kind::Internal,
            _ => Kind::Request,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.0.message, self.0.state)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.0.state, self.0.message)?;
        if let Some(detail) = &self.0.detail {
            write!(f, " [{detail}]")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

/// A notice or warning of a statement. It is displayed as PostgreSQL's message.
#[derive(Clone, Debug, PartialEq)]
pub enum StatementNotice {
    /// A message that reports no problem.
    Info(String),
    /// A message with the severity WARNING. The statement continues.
    Warning(SqlState, String),
    /// IF EXISTS or IF NOT EXISTS has skipped an object, for this reason.
    Skipped(SqlState, String),
    /// CASCADE has dropped this object.
    Cascade(String),
    /// CASCADE has dropped this number of objects.
    Cascades(usize),
}

impl StatementNotice {
    /// A notice that an object was skipped, with the SQLSTATE of success.
    pub fn skipped(reason: impl Into<String>) -> StatementNotice {
        StatementNotice::Skipped(SqlState::SUCCESS, reason.into())
    }

    /// The SQLSTATE that is sent with the notice; 00000 unless it has its own.
    pub fn state(&self) -> SqlState {
        match self {
            StatementNotice::Warning(state, _) | StatementNotice::Skipped(state, _) => *state,
            _ => SqlState::SUCCESS,
        }
    }

    /// Describes what CASCADE has dropped, if the notice is about that.
    pub fn dropped(&self) -> Option<String> {
        match self {
            StatementNotice::Cascade(object) => Some(object.clone()),
            StatementNotice::Cascades(count) => Some(format!("{count} other objects")),
            _ => None,
        }
    }

    /// The number of objects that CASCADE has dropped according to this notice.
    pub fn dropped_count(&self) -> usize {
        match self {
            StatementNotice::Cascade(_) => 1,
            StatementNotice::Cascades(count) => *count,
            _ => 0,
        }
    }
}

impl From<String> for StatementNotice {
    fn from(message: String) -> StatementNotice {
        StatementNotice::Info(message)
    }
}

impl fmt::Display for StatementNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StatementNotice::Info(message) | StatementNotice::Warning(_, message) => {
                f.write_str(message)
            }
            StatementNotice::Skipped(_, reason) => write!(f, "{reason}, skipping"),
            StatementNotice::Cascade(object) => write!(f, "drop cascades to {object}"),
            StatementNotice::Cascades(count) => write!(f, "drop cascades to {count} other objects"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_engine_is_not_reported() {
        let cause = "no such column: r0.c0";
        let errors = [
            Error::of_engine(SqlState::IO_ERROR, "the database failed", cause),
            Error::of_database(SqlState::INTERNAL_ERROR, cause.to_owned()),
        ];
        for error in errors {
            assert!(!format!("{error:?}").contains(cause));
        }
    }

    #[test]
    fn the_sqlstate_determines_the_kind() {
        let kind = |state| Error::new(state, "x").kind();
        assert_eq!(kind(SqlState::UNIQUE_VIOLATION), Kind::Data);
        assert_eq!(kind(SqlState::UNDEFINED_TABLE), Kind::Request);
        assert!(!kind(SqlState::CONFIGURATION_LIMIT_EXCEEDED).is_retryable());
        assert_eq!(kind(SqlState::OUTCOME_UNKNOWN), Kind::OutcomeUnknown);
        assert_eq!(kind(SqlState::SERIALIZATION_FAILURE), Kind::Conflict);
        assert_eq!(kind(SqlState::CANNOT_CONNECT_NOW).http_status(), 503);
        assert_eq!(
            Error::unsupported("LISTEN").state(),
            SqlState::FEATURE_NOT_SUPPORTED
        );
    }
}
