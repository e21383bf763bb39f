//! Functions of PostgreSQL that are not implemented. A call fails with SQLSTATE
//! 0A000 instead of the error for an unknown function.

/// Names of functions. A `*` at the end matches any suffix.
const NAMES: &[&str] = &[
    "armor",
    "cash_words",
    "currtid2",
    "dearmor",
    "decrypt",
    "decrypt_iv",
    "encrypt",
    "encrypt_iv",
    "json_to_record*",
    "jsonb_to_record*",
    "lo_export",
    "lo_import",
    "pg_current_snapshot",
    "pg_current_wal*",
    "pg_identify_object",
    "pg_notification_queue_usage",
    "pg_reload_conf",
    "pg_sequence_*",
    "pg_timezone_*",
    "pg_xact_*",
    "pgp_*",
    "querytree",
    "setseed",
    "timeofday",
    "to_ascii",
    "ts_*",
    "txid_*",
    "xml*",
    "xpath*",
];

/// Whether PostgreSQL has a function with this name that is not implemented
/// here.
pub(super) fn is_known(name: &str) -> bool {
    NAMES.iter().any(|known| match known.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == *known,
    })
}
