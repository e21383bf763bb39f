//! Runs a query whole, if it uses only what means the same in the server as in pyql.
//!
//! [`pyql_unparser`] walks over the clauses, and [`select`] is its dialect. [`exact`] lists the types
//! and their operators. The server filters, joins, groups, sorts and limits. The select list is
//! evaluated here, over the columns and aggregates that the server returns, so it may have
//! functions that the server lacks ([`result`]).
//!
//! Where the server would silently differ for some values, as for an overflow of `integer`, the
//! statement has a guard that makes it fail. The rows are then fetched, and pyql's executor gives
//! the answer or the error.

mod adopted;
mod aggregate;
mod collated;
mod digits;
mod exact;
mod expression;
mod json;
mod like;
mod local;
mod numbers;
mod result;
mod run;
mod select;
mod texts;
mod times;
mod translator;

#[cfg(test)]
mod differential;
#[cfg(test)]
mod tests;

use pyql_db_server::query::{PushdownQuery, QueryCall, QueryFailure, Untranslatable};
use pyql_engine::StorageError;

use super::errors::{NO_SUCH_INDEX, error_number};
use super::layout::{EXACT, Layouts};
use super::session::Session;
use translator::Translator;

pub(super) use result::Reception;
pub(super) use run::{SessionKiller, applied, run, run_checked};

/// The server's error for an overflow.
const OUT_OF_RANGE: u16 = 1690;

/// Translates a query. Without an open snapshot, its checks are left to [`run_checked`].
pub(super) async fn translate(
    session: &mut Session,
    layouts: &mut Layouts,
    call: QueryCall<'_>,
) -> Result<(PushdownQuery, Reception), QueryFailure> {
    let translated =
        Translator::new(call, layouts, session.is_mariadb, session.collation()).statement()?;
    let snapshots = &session.config.shared.snapshots;
    let has_snapshot = snapshots.lock().contains(&session.name);
    if has_snapshot && let Err(error) = session.run(&translated.reception.checks.join(";")).await {
        return Err(inexact(error)?.into());
    }
    Ok((translated.query, translated.reception))
}

/// A statement that fails if a table has a value in the invisible column.
fn exactness_check(table: &str) -> String {
    format!(
        "SELECT LENGTH({EXACT}) + {} FROM {table} FORCE INDEX ({EXACT}) WHERE {EXACT} IS NOT NULL LIMIT 1",
        i64::MAX
    )
}

/// Explains the error of an [`exactness_check`].
fn inexact(error: StorageError) -> Result<Untranslatable, StorageError> {
    Ok(Untranslatable(match error_number(&error) {
        Some(OUT_OF_RANGE) => "a table with values that the server's types cannot hold".to_owned(),
        Some(NO_SUCH_INDEX) => format!("a table without the index {EXACT}"),
        _ => return Err(error),
    }))
}
