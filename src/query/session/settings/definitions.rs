//! The definitions of all settings.

use std::collections::HashMap;
use std::sync::LazyLock;

use pyql_catalog::defaults::MAX_MIRROR_DELAY;
use pyql_expression::function::SERVER_VERSION;

use super::definition::{
    INTEGER_MAX, READ_ONLY_TIME, SettingDefinition, SettingKind, TIME, definition, number, real,
    reported, tablespaces,
};
use super::quantity::SettingUnit;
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

static DEFINITIONS: &[SettingDefinition] = &[
    reported(
        "application_name",
        "",
        SettingKind::Name,
        "Name of the application, for monitoring.",
    ),
    definition(
        "authentication_timeout",
        "60000",
        READ_ONLY_TIME,
        "Time within which a client must log in.",
    ),
    definition(
        "bytea_output",
        "hex",
        SettingKind::Words(&["escape", "hex"]),
        "Output format of bytea.",
    ),
    definition(
        "check_function_bodies",
        "on",
        SettingKind::Bool,
        "Whether CREATE FUNCTION checks the function's body.",
    ),
    reported(
        "client_encoding",
        "UTF8",
        SettingKind::Fixed,
        "The client's character set.",
    ),
    definition(
        "client_min_messages",
        "notice",
        SettingKind::Words(MESSAGES),
        "Lowest level of the messages that are sent to the client.",
    ),
    reported(
        "DateStyle",
        "ISO, MDY",
        SettingKind::DateStyle,
        "How dates are printed and read.",
    ),
    definition(
        "default_table_access_method",
        "heap",
        SettingKind::Existing {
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
        SettingKind::TextSearch,
        "Default configuration of full-text search.",
    ),
    definition(
        "default_transaction_isolation",
        "read committed",
        SettingKind::Words(ISOLATION),
        "Isolation level of new transactions.",
    ),
    reported(
        "default_transaction_read_only",
        "off",
        SettingKind::Bool,
        "Whether new transactions are read-only.",
    ),
    definition(
        "default_transaction_deferrable",
        "off",
        SettingKind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "extra_float_digits",
        "1",
        number(SettingUnit::Nothing, -15.0, 3.0),
        "Digits of printed floats.",
    ),
    definition(
        "idle_in_transaction_session_timeout",
        "60000",
        TIME,
        "Ends a session that is idle in a transaction for this long; 0 disables it.",
    ),
    definition(
        "idle_session_timeout",
        "0",
        TIME,
        "Ends a session that is idle outside a transaction for this long; 0 disables it.",
    ),
    reported(
        "in_hot_standby",
        "off",
        SettingKind::ReadOnly,
        "Always off, because every node accepts writes.",
    ),
    reported(
        "integer_datetimes",
        "on",
        SettingKind::ReadOnly,
        "Timestamps are stored as integers.",
    ),
    reported(
        "IntervalStyle",
        "postgres",
        SettingKind::Words(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]),
        "How intervals are printed.",
    ),
    reported(
        "is_superuser",
        "off",
        SettingKind::ReadOnly,
        "Whether the current user is an admin.",
    ),
    definition("jit", "off", SettingKind::Bool, "Accepted, without effect."),
    definition(
        "lc_collate",
        "C",
        SettingKind::ReadOnly,
        "The locale by which the database sorts text.",
    ),
    definition(
        "lc_ctype",
        "C",
        SettingKind::ReadOnly,
        "The locale by which the database classifies characters.",
    ),
    definition(
        "lc_messages",
        "C",
        SettingKind::Locale,
        "Language of messages: English.",
    ),
    definition(
        "lc_monetary",
        "C",
        SettingKind::Locale,
        "How to_char prints amounts of money.",
    ),
    definition(
        "lc_numeric",
        "C",
        SettingKind::Locale,
        "How to_char prints numbers.",
    ),
    definition(
        "lc_time",
        "C",
        SettingKind::Locale,
        "Names of days and months.",
    ),
    definition(
        "lock_timeout",
        "0",
        TIME,
        "Cancels a statement that waits for a lock for this long; 0 disables it.",
    ),
    definition(
        "max_connections",
        "2560",
        SettingKind::ReadOnly,
        "Maximum number of sessions on this node: --max-connections.",
    ),
    definition(
        "max_identifier_length",
        "63",
        SettingKind::ReadOnly,
        "Maximum length of a name, in bytes.",
    ),
    definition(
        "max_index_keys",
        "32",
        SettingKind::ReadOnly,
        "Maximum number of columns in an index.",
    ),
    definition(
        "max_prepared_transactions",
        "100",
        SettingKind::ReadOnly,
        "Maximum number of prepared transactions in a database.",
    ),
    definition(
        "password_encryption",
        "scram-sha-256",
        SettingKind::Fixed,
        "How passwords are hashed. No other value is accepted.",
    ),
    definition(
        "pyql.consistency",
        "strong",
        SettingKind::Words(&["strong", "quorum", "session", "any"]),
        "Consistency level of reads.",
    ),
    definition(
        MAX_MIRROR_DELAY,
        "0",
        TIME,
        "Takes a mirror out of sync while it keeps delaying writes for longer than this; 0 disables it. Only ALTER DATABASE sets it.",
    ),
    definition(
        "pyql.replica",
        "",
        SettingKind::Replica,
        "Sends reads to the replica with this id or endpoint. If empty, pyql chooses.",
    ),
    definition(
        "pyql.request_id",
        "",
        SettingKind::Text,
        "Idempotency key of the next write transaction: a retry is applied only once.",
    ),
    definition(
        "role",
        "none",
        SettingKind::Text,
        "The current role, as chosen by SET ROLE.",
    ),
    definition(
        "row_security",
        "on",
        SettingKind::Bool,
        "If off, a statement fails instead of being limited by policies.",
    ),
    definition(
        "search_path",
        "\"$user\", public",
        SettingKind::SearchPath,
        "Schemas that are searched for unqualified names.",
    ),
    reported(
        "server_encoding",
        "UTF8",
        SettingKind::ReadOnly,
        "The server's character set.",
    ),
    reported(
        "server_version",
        SERVER_VERSION,
        SettingKind::ReadOnly,
        "The PostgreSQL version that pyql reports.",
    ),
    definition(
        "server_version_num",
        "170010",
        SettingKind::ReadOnly,
        "The reported PostgreSQL version as a number.",
    ),
    reported(
        "session_authorization",
        "",
        SettingKind::ReadOnly,
        "The session's user.",
    ),
    reported(
        "standard_conforming_strings",
        "on",
        SettingKind::Fixed,
        "Backslashes in strings are ordinary characters. Cannot be turned off.",
    ),
    definition(
        "statement_timeout",
        "0",
        TIME,
        "Cancels a statement that runs for this long; 0 disables it.",
    ),
    definition(
        "superuser_reserved_connections",
        "3",
        SettingKind::ReadOnly,
        "Number of connections that are reserved for admins.",
    ),
    definition(
        "synchronize_seqscans",
        "on",
        SettingKind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "session_replication_role",
        "origin",
        SettingKind::Words(&["origin", "replica", "local"]),
        "With replica, ordinary triggers do not fire and foreign keys are checked at COMMIT.",
    ),
    definition(
        "synchronous_commit",
        "on",
        SettingKind::Words(&["local", "remote_write", "remote_apply", "on", "off"]),
        "Has no effect: every commit is durable on a majority of the voters.",
    ),
    reported(
        "TimeZone",
        "UTC",
        SettingKind::TimeZone,
        "The session's time zone.",
    ),
    definition(
        "transaction_deferrable",
        "off",
        SettingKind::Bool,
        "Accepted, without effect.",
    ),
    definition(
        "transaction_isolation",
        "read committed",
        SettingKind::Words(ISOLATION),
        "Isolation level of the current transaction.",
    ),
    definition(
        "transaction_read_only",
        "off",
        SettingKind::Bool,
        "Whether the current transaction is read-only.",
    ),
    definition(
        "transaction_timeout",
        "0",
        TIME,
        "Ends a session whose transaction takes this long; 0 disables it.",
    ),
    definition(
        "temp_file_limit",
        "-1",
        number(SettingUnit::Kilobytes, -1.0, INTEGER_MAX),
        "Maximum size of the temporary files of a session; -1 means no limit.",
    ),
    definition(
        "work_mem",
        "4096",
        number(SettingUnit::Kilobytes, 64.0, INTEGER_MAX),
        "Maximum memory of a statement.",
    ),
    definition(
        "maintenance_work_mem",
        "65536",
        number(SettingUnit::Kilobytes, 1024.0, INTEGER_MAX),
        "Accepted, without effect.",
    ),
    definition(
        "xmloption",
        "content",
        SettingKind::Words(&["content", "document"]),
        "Accepted, without effect.",
    ),
];

/// Settings that dumps of other versions of PostgreSQL begin with.
static OF_DUMPS: &[SettingDefinition] = &[
    definition(
        "array_nulls",
        "on",
        SettingKind::Fixed,
        "NULL in an array literal is a null value. Cannot be turned off.",
    ),
    definition(
        "default_with_oids",
        "off",
        SettingKind::Fixed,
        "Cannot be turned on: rows have no oids.",
    ),
    definition(
        "default_toast_compression",
        "pglz",
        SettingKind::Words(&["pglz", "lz4"]),
        "Accepted, without effect.",
    ),
    definition(
        "transform_null_equals",
        "off",
        SettingKind::Fixed,
        "Cannot be turned on: a comparison with NULL is always null.",
    ),
];

/// Settings that monitoring reads, and that clients set to keep secrets out of the log.
static OF_MONITORING: &[SettingDefinition] = &[
    definition(
        "autovacuum",
        "off",
        SettingKind::ReadOnly,
        "pyql itself needs no vacuum. The servers of external replicas have their own setting.",
    ),
    definition(
        "block_size",
        "8192",
        SettingKind::ReadOnly,
        "The size of a block, as a unit.",
    ),
    definition(
        "log_min_duration_statement",
        "-1",
        number(SettingUnit::Milliseconds, -1.0, INTEGER_MAX),
        "Logs statements that take at least this long; -1 disables it.",
    ),
    definition(
        "log_statement",
        "none",
        SettingKind::Words(&super::logged::LoggedStatements::NAMES),
        "The kinds of statements that are logged.",
    ),
    definition(
        "track_io_timing",
        "off",
        SettingKind::Fixed,
        "Cannot be turned on: block reads are not timed.",
    ),
];

static OF_EXTENSIONS: &[SettingDefinition] = &[
    definition(
        "plpgsql.check_asserts",
        "on",
        SettingKind::Bool,
        "Whether ASSERT is checked.",
    ),
    definition(
        "plpgsql.variable_conflict",
        "error",
        SettingKind::Fixed,
        "A name that matches both a variable and a column is always an error.",
    ),
    definition(
        "pg_trgm.similarity_threshold",
        "0.3",
        real(SettingUnit::Nothing, 0.0, 1.0),
        "Minimum similarity for the operator %.",
    ),
    definition(
        "pg_trgm.strict_word_similarity_threshold",
        "0.5",
        real(SettingUnit::Nothing, 0.0, 1.0),
        "Minimum similarity for the operator <<%.",
    ),
    definition(
        "pg_trgm.word_similarity_threshold",
        "0.6",
        real(SettingUnit::Nothing, 0.0, 1.0),
        "Minimum similarity for the operator <%.",
    ),
    definition(
        "pyql.approximate_search",
        "off",
        SettingKind::Bool,
        "Lets replicas use pgvector's indexes in native mode.",
    ),
    definition(
        "hnsw.ef_search",
        "40",
        number(SettingUnit::Nothing, 1.0, 1000.0),
        "For approximate search.",
    ),
    definition(
        "hnsw.iterative_scan",
        "off",
        SettingKind::Words(&["off", "relaxed_order", "strict_order"]),
        "For approximate search.",
    ),
    definition(
        "hnsw.max_scan_tuples",
        "20000",
        number(SettingUnit::Nothing, 1.0, INTEGER_MAX),
        "For approximate search.",
    ),
    definition(
        "hnsw.scan_mem_multiplier",
        "1",
        real(SettingUnit::Nothing, 1.0, 1000.0),
        "For approximate search.",
    ),
    definition(
        "ivfflat.iterative_scan",
        "off",
        SettingKind::Words(&["off", "relaxed_order"]),
        "For approximate search.",
    ),
    definition(
        "ivfflat.max_probes",
        "32768",
        number(SettingUnit::Nothing, 1.0, 32_768.0),
        "For approximate search.",
    ),
    definition(
        "ivfflat.probes",
        "1",
        number(SettingUnit::Nothing, 1.0, 32_768.0),
        "For approximate search.",
    ),
];

/// Returns all settings.
pub(super) fn all() -> impl Iterator<Item = &'static SettingDefinition> {
    DEFINITIONS
        .iter()
        .chain(TUNING)
        .chain(OF_DUMPS)
        .chain(OF_MONITORING)
        .chain(OF_EXTENSIONS)
}

pub(crate) fn find(name: &str) -> Option<&'static SettingDefinition> {
    static BY_NAME: LazyLock<HashMap<&str, &SettingDefinition>> = LazyLock::new(|| {
        all()
            .map(|definition| (definition.name, definition))
            .collect()
    });
    // Queries ask for some settings each time that they run.
    let exact = BY_NAME.get(name).copied();
    exact.or_else(|| all().find(|definition| definition.name.eq_ignore_ascii_case(name)))
}

/// Whether PostgreSQL has a setting with this name that is not supported here.
pub(super) fn is_unsupported(name: &str) -> bool {
    UNSUPPORTED
        .lines()
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// The names of PostgreSQL's settings that are not supported here.
const UNSUPPORTED: &str = include_str!("unbuilt.txt");
