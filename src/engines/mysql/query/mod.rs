//! Runs a query whole, if it uses only what means the same in the server as in pyql.
//!
//! [`exact`] lists these types and operations. The server filters, joins, groups, sorts and
//! limits. The select list is evaluated here, over the columns and aggregates that the server
//! returns, so it may have functions that the server lacks ([`local`]).
//!
//! Where the server would silently differ for some values, as for an overflow of `integer`, the
//! statement has a guard that makes it fail. The rows are then fetched, and pyql's executor gives
//! the answer or the error.

mod adopted;
mod digits;
mod exact;
mod expression;
mod local;
mod result;
mod run;
mod select;
mod translator;

#[cfg(test)]
mod differential;
#[cfg(test)]
mod tests;

use pyql_db_server::query::{PushdownQuery, QueryCall, QueryFailure, Untranslatable};

use super::errors::is_among;
use super::layout::{EXACT, Layouts};
use super::session::Session;
use translator::Translator;

pub(super) use result::Reception;
pub(super) use run::{SessionKiller, run};

/// The server's error for a missing index.
const NO_SUCH_INDEX: u16 = 1176;

/// Translates a query for the open snapshot of a session.
pub(super) async fn translate(
    session: &mut Session,
    layouts: &mut Layouts,
    call: QueryCall<'_>,
) -> Result<(PushdownQuery, Reception), QueryFailure> {
    let translated =
        Translator::new(call, layouts, session.is_mariadb, session.collation()).statement()?;
    for table in &translated.approximating {
        let sql = format!(
            "SELECT 1 FROM {table} FORCE INDEX ({EXACT}) WHERE {EXACT} IS NOT NULL LIMIT 1"
        );
        session.queue(&sql).await?;
    }
    let reason = match session.send().await {
        Ok(found) if found.iter().all(Vec::is_empty) => {
            return Ok((translated.query, translated.reception));
        }
        Ok(_) => "a table with values that the server's types cannot hold".to_owned(),
        Err(error) if is_among(&error, &[NO_SUCH_INDEX]) => {
            format!("a table without the index {EXACT}")
        }
        Err(error) => return Err(error.into()),
    };
    Err(Untranslatable(reason).into())
}
