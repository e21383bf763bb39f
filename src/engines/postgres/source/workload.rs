//! The statements that applications run on a server, for a trial that changes nothing.

use pyql_base::error::SqlState;
use pyql_db_server::connection::Result;

use super::connection::SourceConnection;
use crate::errors::storage_error;

const VIEW: &str = "SELECT pg_catalog.format('%s.pg_stat_statements', extnamespace::regnamespace) \
    FROM pg_catalog.pg_extension WHERE extname = 'pg_stat_statements'";

/// Reads this database's rows of `pg_stat_statements`, without the statements within functions.
pub(super) async fn recorded(
    connection: &mut SourceConnection,
    count_max: usize,
) -> Result<Option<Vec<(String, u64)>>> {
    let Some(view) = connection.list(VIEW).await?.pop() else {
        return Ok(None);
    };
    // PostgreSQL 13 lacks the column toplevel.
    let sql = format!(
        "SELECT query, sum(calls) FROM {view} s JOIN pg_catalog.pg_database d ON d.oid = dbid \
         WHERE datname = current_database() AND coalesce((to_jsonb(s) ->> 'toplevel')::bool, true) \
         GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {count_max}"
    );
    let rows = connection.texts(&sql).await?.into_iter();
    Ok(Some(
        rows.map(|[text, calls]| (text, calls.parse().unwrap_or(0)))
            .collect(),
    ))
}

/// Sends only the protocol's Parse message, which takes one statement and never runs it.
pub(super) async fn rejects(connection: &mut SourceConnection, statement: &str) -> Result<bool> {
    let session = connection.idle_session();
    match session
        .wait(session.connection.client().prepare(statement, &[]))
        .await?
    {
        Ok(_) => Ok(false),
        // The user of a trial may lack privileges that the application has.
        Err(error) if error.state().is_some() => {
            Ok(error.state() != Some(SqlState::INSUFFICIENT_PRIVILEGE))
        }
        Err(error) => Err(storage_error(error)),
    }
}
