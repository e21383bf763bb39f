//! The definitions of all settings.

use pyql_expression::function::SERVER_VERSION;

use super::definition::{
    Definition, Kind, MOST, READ_ONLY_TIME, TIME, definition, number, real, reported, tablespaces,
};
use super::quantity::Unit;
use super::tuning::TUNING;

const ISOLATION: &[&str] = &[
    "serializable",
    "repeatable read",
    "read committed",
    "read uncommitted",
];
const MESSAGES: &[&str] = &[
    "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error",
];

static DEFINITIONS: &[Definition] = &[
    reported(
        "application_name",
        "",
        Kind::Name,
        "Name of the application, for monitoring.",
    ),
    definition(
        "authentication_timeout",
        "60000",
        READ_ONLY_TIME,
        "Longest time that a client may take to log in.",
    ),
    definition(
        "bytea_output",
        "hex",
        Kind::Words(&["escape", "hex"]),
        "Output format of bytea.",
    ),
    definition(
        "check_function_bodies",
        "on",
        Kind::Bool,
        "Accepted; there are no functions to check.",
    ),
    reported(
        "client_encoding",
        "UTF8",
        Kind::Fixed,
        "The client's character set.",
    ),
    definition(
        "client_min_messages",
        "notice",
        Kind::Words(MESSAGES),
        "Least level of messages sent.",
    ),
    reported(
        "DateStyle",
        "ISO, MDY",
        Kind::DateStyle,
        "How dates are printed and read.",
    ),
    definition(
        "default_table_access_method",
        "heap",
        Kind::Existing {
            what: "Table access method",
            names: &["heap"],
            list: false,
        },
        "Accepted, without effect.",
    ),
    definition(
        "default_tablespace",
        "",
        tablespaces(false),
        "Accepted, without effect.",
    ),
    definition(
        "default_text_search_config",
        "pg_catalog.english",
        Kind::TextSearch,
        "How text search finds lexemes.",
    ),
    definition(
        "default_transaction_isolation",
        "read committed",
        Kind::Words(ISOLATION),
        "Isolation of new transactions.",
    ),
    reported(
        "default_transaction_read_only",
        "off",
        Kind::Bool,
        "Whether new transactions only read.",
    ),
    definition(
        "default_transaction_deferrable",
        "off",
        Kind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "extra_float_digits",
        "1",
        number(Unit::Nothing, -15.0, 3.0),
        "Digits of printed floats.",
    ),
    definition(
        "idle_in_transaction_session_timeout",
        "60000",
        TIME,
        "Longest idle time in a transaction; 0: none.",
    ),
    definition(
        "idle_session_timeout",
        "0",
        TIME,
        "Longest idle time outside a transaction; 0: none.",
    ),
    reported("in_hot_standby", "off", Kind::ReadOnly, "Never a standby."),
    reported(
        "integer_datetimes",
        "on",
        Kind::ReadOnly,
        "Times are integers.",
    ),
    reported(
        "IntervalStyle",
        "postgres",
        Kind::Words(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]),
        "How intervals are printed.",
    ),
    reported(
        "is_superuser",
        "off",
        Kind::ReadOnly,
        "Whether the user administers.",
    ),
    definition("jit", "off", Kind::Bool, "Accepted, without effect."),
    definition(
        "lc_collate",
        "C",
        Kind::ReadOnly,
        "Order of texts: by bytes.",
    ),
    definition("lc_ctype", "C", Kind::ReadOnly, "Character classes."),
    definition(
        "lc_messages",
        "C",
        Kind::Locale,
        "Language of messages: English.",
    ),
    definition(
        "lc_monetary",
        "C",
        Kind::Locale,
        "How to_char prints amounts of money.",
    ),
    definition(
        "lc_numeric",
        "C",
        Kind::Locale,
        "How to_char prints numbers.",
    ),
    definition("lc_time", "C", Kind::Locale, "Names of days and months."),
    definition(
        "lock_timeout",
        "0",
        TIME,
        "Longest wait for another transaction's claim; 0: none.",
    ),
    definition(
        "max_connections",
        "2048",
        Kind::ReadOnly,
        "Most sessions at the same time.",
    ),
    definition(
        "max_identifier_length",
        "63",
        Kind::ReadOnly,
        "Longest name, in bytes.",
    ),
    definition(
        "max_index_keys",
        "32",
        Kind::ReadOnly,
        "Most columns of an index.",
    ),
    definition(
        "max_prepared_transactions",
        "100",
        Kind::ReadOnly,
        "Most prepared transactions of a database at the same time.",
    ),
    definition(
        "password_encryption",
        "scram-sha-256",
        Kind::Fixed,
        "How passwords are kept.",
    ),
    definition(
        "pyql.consistency",
        "strong",
        Kind::Words(&["strong", "quorum", "session", "any"]),
        "How fresh reads are.",
    ),
    definition(
        "pyql.replica",
        "",
        Kind::Replica,
        "The replica that answers reads, by its id or endpoint; empty: any.",
    ),
    definition(
        "pyql.request_id",
        "",
        Kind::Text,
        "Names the next transaction that writes, so that a repetition is applied once.",
    ),
    definition(
        "role",
        "none",
        Kind::Text,
        "The role whose rights the session has; none for those of its user.",
    ),
    definition(
        "row_security",
        "on",
        Kind::Bool,
        "If off, a statement fails instead of being limited by policies.",
    ),
    definition(
        "search_path",
        "\"$user\", public",
        Kind::SearchPath,
        "Schemas in which names are looked for that say none.",
    ),
    reported(
        "server_encoding",
        "UTF8",
        Kind::ReadOnly,
        "The server's character set.",
    ),
    reported(
        "server_version",
        SERVER_VERSION,
        Kind::ReadOnly,
        "The PostgreSQL version we answer as.",
    ),
    definition(
        "server_version_num",
        "150008",
        Kind::ReadOnly,
        "The same as a number.",
    ),
    reported(
        "session_authorization",
        "",
        Kind::ReadOnly,
        "The session's user.",
    ),
    reported(
        "standard_conforming_strings",
        "on",
        Kind::Fixed,
        "Backslashes are plain in strings.",
    ),
    definition(
        "statement_timeout",
        "0",
        TIME,
        "Longest run of a statement; 0: none.",
    ),
    definition(
        "superuser_reserved_connections",
        "3",
        Kind::ReadOnly,
        "Sessions that only admins may have.",
    ),
    definition(
        "synchronize_seqscans",
        "on",
        Kind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "session_replication_role",
        "origin",
        Kind::Words(&["origin", "replica", "local"]),
        "With replica, ordinary triggers do not fire and foreign keys are checked at COMMIT.",
    ),
    definition(
        "synchronous_commit",
        "on",
        Kind::Words(&["local", "remote_write", "remote_apply", "on", "off"]),
        "Accepted: every commit is durable in the log.",
    ),
    reported(
        "TimeZone",
        "UTC",
        Kind::TimeZone,
        "The session's time zone.",
    ),
    definition(
        "transaction_deferrable",
        "off",
        Kind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "transaction_isolation",
        "read committed",
        Kind::Words(ISOLATION),
        "This transaction's isolation.",
    ),
    definition(
        "transaction_read_only",
        "off",
        Kind::Bool,
        "Whether this transaction only reads.",
    ),
    definition(
        "temp_file_limit",
        "-1",
        number(Unit::Kilobytes, -1.0, MOST),
        "Maximum size of the temporary files of a session; -1 means no limit.",
    ),
    definition(
        "work_mem",
        "4096",
        number(Unit::Kilobytes, 64.0, MOST),
        "Maximum memory of a statement.",
    ),
    definition(
        "maintenance_work_mem",
        "65536",
        number(Unit::Kilobytes, 1024.0, MOST),
        "Accepted, without effect.",
    ),
    definition(
        "xmloption",
        "content",
        Kind::Words(&["content", "document"]),
        "Accepted, without effect.",
    ),
];

/// Settings that dumps of other versions of PostgreSQL begin with.
static OF_DUMPS: &[Definition] = &[
    definition(
        "array_nulls",
        "on",
        Kind::Fixed,
        "NULL in an array literal is a null value.",
    ),
    definition(
        "default_with_oids",
        "off",
        Kind::Fixed,
        "Rows have no oids.",
    ),
    definition(
        "default_toast_compression",
        "pglz",
        Kind::Words(&["pglz", "lz4"]),
        "Accepted, without effect.",
    ),
    definition(
        "transform_null_equals",
        "off",
        Kind::Fixed,
        "A comparison with NULL is null.",
    ),
];

/// Settings that monitoring reads, and that clients set to keep secrets out of the log.
static OF_MONITORING: &[Definition] = &[
    definition(
        "autovacuum",
        "off",
        Kind::ReadOnly,
        "Nothing needs a vacuum.",
    ),
    definition(
        "block_size",
        "8192",
        Kind::ReadOnly,
        "The size of a block, as a unit.",
    ),
    definition(
        "log_min_duration_statement",
        "-1",
        number(Unit::Milliseconds, -1.0, MOST),
        "Statements that take at least so long are logged; -1 logs none.",
    ),
    definition(
        "log_statement",
        "none",
        Kind::Words(&super::logged::LoggedStatements::NAMES),
        "The kinds of statements that are logged.",
    ),
    definition(
        "track_io_timing",
        "off",
        Kind::Fixed,
        "Reads of blocks are not timed.",
    ),
];

static OF_EXTENSIONS: &[Definition] = &[
    definition(
        "plpgsql.check_asserts",
        "on",
        Kind::Bool,
        "Whether ASSERT is checked.",
    ),
    definition(
        "plpgsql.variable_conflict",
        "error",
        Kind::Fixed,
        "A name of both a variable and a column is an error.",
    ),
    definition(
        "pg_trgm.similarity_threshold",
        "0.3",
        real(Unit::Nothing, 0.0, 1.0),
        "Least similarity for the operator %.",
    ),
    definition(
        "pg_trgm.strict_word_similarity_threshold",
        "0.5",
        real(Unit::Nothing, 0.0, 1.0),
        "Least similarity for the operator <<%.",
    ),
    definition(
        "pg_trgm.word_similarity_threshold",
        "0.6",
        real(Unit::Nothing, 0.0, 1.0),
        "Least similarity for the operator <%.",
    ),
];

/// Returns all settings.
pub(super) fn all() -> impl Iterator<Item = &'static Definition> {
    DEFINITIONS
        .iter()
        .chain(TUNING)
        .chain(OF_DUMPS)
        .chain(OF_MONITORING)
        .chain(OF_EXTENSIONS)
}

pub(crate) fn find(name: &str) -> Option<&'static Definition> {
    all().find(|definition| definition.name.eq_ignore_ascii_case(name))
}

/// Whether PostgreSQL has a setting with this name that is not supported here.
pub(super) fn is_unsupported(name: &str) -> bool {
    UNSUPPORTED
        .lines()
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// The names of PostgreSQL's settings that are not supported here.
const UNSUPPORTED: &str = include_str!("unbuilt.txt");
