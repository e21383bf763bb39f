//! The server's errors, by their numbers.

use mysql_async::DriverError;
use pyql_base::error::{Error, SqlState};
use pyql_db_server::index_builder::PROVISIONAL_PREFIX;
use pyql_engine::{ErrorCode, Reason, StorageError};

/// The server's errors for a lock that was not granted in time, and for a deadlock.
pub(super) const LOCKED: [u16; 2] = [1205, 1213];

/// The server's errors for a table, column or index that is missing or in the way, a value that
/// does not fit, a violated constraint, and a trigger's signal. Every write was checked before,
/// so another program has changed the tables.
const TAMPERED: [u16; 22] = [
    1017, 1048, 1051, 1054, 1060, 1061, 1062, 1072, 1091, 1146, 1176, 1264, 1265, 1292, 1364, 1366,
    1406, 1416, 1644, 1932, 3819, 4025,
];

/// The server's errors for a missing privilege on a database or a table, and for a missing SUPER
/// while the binary log is on.
pub(super) const DENIED: [u16; 3] = [1044, 1142, 1419];

/// The server's error for a missing index.
pub(super) const NO_SUCH_INDEX: u16 = 1176;

/// MySQL's errors for an ALTER TABLE that cannot be instant: because of its clauses, or because the
/// table has too many row versions or columns, or too long rows.
pub(super) const NOT_INSTANT: [u16; 5] = [1845, 1846, 4092, 4157, 4158];

/// The errors of DDL that may go away: the server lacks memory or temporary space, shuts down, is
/// read-only or has ended the statement, or an index that was built ahead is gone.
pub(super) const TRANSIENT: [u16; 10] = [
    3,
    1037,
    1041,
    1053,
    NO_SUCH_INDEX,
    1290,
    1317,
    1836,
    1878,
    1927,
];

/// The server's error for a statement or a stored trigger that it cannot parse.
const SYNTAX: u16 = 1064;

/// Whether the server could not parse a trigger of a table that a statement writes to. Only the
/// text tells this from a syntax error in the statement itself.
pub(super) fn is_broken_trigger(error: &mysql_async::ServerError) -> bool {
    error.code == SYNTAX && error.message.contains("has an error in its body")
}

/// Whether the server has sent an error with one of these numbers.
pub(super) fn is_among(error: &StorageError, numbers: &[u16]) -> bool {
    error_number(error).is_some_and(|number| numbers.contains(&number))
}

/// The number of an error that the server has sent.
pub(super) fn error_number(error: &StorageError) -> Option<u16> {
    match error.code() {
        Some(ErrorCode::Mysql(number)) => Some(number),
        _ => None,
    }
}

/// The server's message and error number, for operators and logs.
pub(crate) fn storage_error(error: mysql_async::Error) -> StorageError {
    let found = match error {
        mysql_async::Error::Server(found) => found,
        mysql_async::Error::Io(error) => return StorageError::failed(error.to_string()),
        mysql_async::Error::Driver(DriverError::UnknownAuthPlugin { name }) => {
            return StorageError::failed(format!(
                "the account needs the authentication plugin {name:?}, which pyql lacks. \
                 Use caching_sha2_password, mysql_native_password, ed25519 or parsec"
            ));
        }
        mysql_async::Error::Driver(DriverError::CleartextPluginDisabled) => {
            return StorageError::failed(
                "the server asks for the password in clear text. To send it, \
                 add enable_cleartext_plugin=true and sslmode=verify-full to the URL",
            );
        }
        other => return StorageError::failed(other.to_string()),
    };
    if let Some(conflict) = crate::ownership::failed_proof(&found) {
        return conflict.into();
    }
    let message = format!("{} (MySQL error {})", found.message, found.code);
    let mut reason = Reason::new(message.clone(), ErrorCode::Mysql(found.code));
    let mut words = found.message.split(['\'', '.']);
    let provisional = words.rfind(|word| word.starts_with(PROVISIONAL_PREFIX));
    if provisional.is_some() && found.code == NO_SUCH_INDEX {
        // It was dropped just before a schema change took it over. The next try builds it again.
        return StorageError::failed(reason);
    }
    if let Some(state) = client_state(&found) {
        let error = Error::new(state, message);
        reason = reason.for_client(match provisional {
            Some(index) => error.constraint(index),
            None => error,
        });
    }
    match found.code {
        code if LOCKED.contains(&code) => StorageError::locked(reason),
        code if TAMPERED.contains(&code) => StorageError::tampered(reason),
        _ => StorageError::failed(reason),
    }
}

/// PostgreSQL's SQLSTATE for an error that a row, a schema change or the storage can cause.
fn client_state(error: &mysql_async::ServerError) -> Option<SqlState> {
    Some(match error.code {
        1062 | 1586 => SqlState::UNIQUE_VIOLATION,
        1048 | 1263 => SqlState::NOT_NULL_VIOLATION,
        1451 | 1452 => SqlState::FOREIGN_KEY_VIOLATION,
        // The first is for a row without a partition.
        1526 | 3819 | 4025 => SqlState::CHECK_VIOLATION,
        1406 | 3907 => SqlState::STRING_DATA_RIGHT_TRUNCATION,
        1264 | 1690 | 3752 => SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        1365 => SqlState::DIVISION_BY_ZERO,
        // A key, a row or a computed value is too large.
        1071 | 1118 | 1301 | 1709 | 3905 | 3906 => SqlState::PROGRAM_LIMIT_EXCEEDED,
        // A value cannot be converted for its column or an index.
        1265 | 1267 | 1270 | 1300 | 1366 | 1411 | 1918 | 1977 | 3643 | 3751 | 3854 | 3988 => {
            SqlState::DATA_EXCEPTION
        }
        // A table has too many columns, keys or key parts, no column, or an invalid default or name.
        1005 | 1067 | 1069 | 1070 | 1090 | 1113 | 1117 | 1280 => SqlState::INVALID_TABLE_DEFINITION,
        1021 | 1114 => SqlState::DISK_FULL,
        1030 => SqlState::IO_ERROR,
        1034 | 1194 | 1195 | 1712 | 1877 => SqlState::DATA_CORRUPTED,
        1061 | 1826 => SqlState::DUPLICATE_OBJECT,
        code if LOCKED.contains(&code) => SqlState::LOCK_NOT_AVAILABLE,
        _ if error.state.starts_with("22") => SqlState::DATA_EXCEPTION,
        // An index or a foreign key is in the way of a schema change, or cannot be created.
        1215 | 1553 | 1822 | 1828..=1833 | 3730 | 3780 => {
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
        }
        _ if error.state.starts_with("42") => SqlState(*b"42000"),
        _ => return None,
    })
}
