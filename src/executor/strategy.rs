//! Chooses between the two forms of a long query: SQLite's own plan, which searches indexes, and
//! the one that scans tables and joins them through hash tables.
//!
//! There are no statistics, only the sizes of the tables. If SQLite would read most of them anyway,
//! the query scans at once. Otherwise it searches, until that has cost a good part of what scans
//! would cost. Then it starts again, unless it has returned a row.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pyql_base::limits::scope;
use pyql_expression::context::Context;
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_types::Row;
use pyql_vfs::read_ahead;
use rusqlite::Connection;

use super::dialect::{self, Overlaid, Rendered, Scanning};
use super::execution::Execution;
use super::query::{self, Failure};
use super::{plans, sizes};

/// How long the measured sizes of a query's tables stay valid.
const MEASURED_FOR: Duration = Duration::from_secs(2);

/// The maximum number of tables that are measured for a query.
const TABLES_MAX: usize = 128;

/// The minimum number of rows for which the scanning form is considered.
const ROWS_MIN: u64 = 10_000;

/// The part of the rows that SQLite must read anyway for scans to be faster, as a fraction.
const READ_ANYWAY: (u64, u64) = (3, 4);

/// A query abandons index searches after reading its tables' size divided by this in scattered
/// pages.
const SEARCHED_PART: u64 = 4;

/// Whether the session asks for hash tables in all joins that can have them.
pub(super) fn is_forced(rendered: &Rendered, context: impl FnOnce() -> Arc<Context>) -> bool {
    rendered.has_joins && context().variables.get("enable_nestloop").as_deref() == Some("off")
}

/// Runs a query like [`query::run`], in the better form. The thread must read ahead, and
/// interrupt the query when it [has searched enough](read_ahead::has_searched_enough).
pub(crate) fn run(
    connection: &Connection,
    query: &Query,
    execution: &Arc<Execution>,
    take: &mut dyn FnMut(Row) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let Some(scanning) = scanning(connection, query, execution) else {
        return query::run(connection, execution, take);
    };
    if !scanning.is_faster && !is_forced(&execution.rendered, || execution.context.clone()) {
        let restart = execution.context.restart_point();
        read_ahead::limit_searches(Some(scanning.bytes / SEARCHED_PART));
        let ran = query::run(connection, execution, &mut |row| {
            read_ahead::limit_searches(None);
            take(row)
        });
        if !(matches!(ran, Err(Failure::Interrupted)) && read_ahead::has_searched_enough()) {
            return ran;
        }
        read_ahead::limit_searches(None);
        restart();
    }
    query::run(connection, &execution.of_form(&scanning.rendered), take)
}

fn scanning(
    connection: &Connection,
    query: &Query,
    execution: &Execution,
) -> Option<Arc<Scanning>> {
    let known = execution.rendered.scanning.lock().clone();
    if let Some((_, known)) = known.filter(|(at, _)| at.elapsed() < MEASURED_FOR) {
        return known;
    }
    let overlaid = plans::overlaid(query, execution.overlay.as_deref());
    let found = measure(connection, query, &overlaid, &execution.rendered).map(Arc::new);
    *execution.rendered.scanning.lock() = Some((Instant::now(), found.clone()));
    found
}

/// Renders the scanning form for the current table sizes. Returns `None` if there is none; errors
/// are left to the other form.
fn measure(
    connection: &Connection,
    query: &Query,
    overlaid: &Overlaid,
    searching: &Rendered,
) -> Option<Scanning> {
    let tables = dialect::stored_tables(query);
    if tables.len() > TABLES_MAX {
        return None;
    }
    let sizes = tables
        .iter()
        .map(|(id, it)| Some((*id, sizes::estimate(connection, it)?)));
    let sizes: BTreeMap<_, _> = sizes.collect::<Option<_>>()?;
    let rows = sizes.iter().map(|(id, size)| (*id, size.rows)).collect();
    let is_large = sizes.values().any(|it| it.rows >= ROWS_MIN);
    if !is_large && !searching.has_joins {
        return None;
    }
    let rendered = dialect::render_scans(query, overlaid, &rows).ok()??;
    let whole = read_whole(connection, searching).ok()?;
    // This form may exceed a limit of SQLite that the other one keeps.
    scope::counting_allocations(|| connection.prepare_cached(&rendered.sql)).ok()?;
    let mut all = 0_u64;
    let mut anyway = 0_u64;
    let mut bytes = 0_u64;
    for (relation, table) in &rendered.scanned {
        let size = sizes.get(table)?;
        all += size.rows;
        anyway += if whole.contains(relation) {
            size.rows
        } else {
            0
        };
        bytes += size.bytes;
    }
    let needs_all = all >= ROWS_MIN && is_aggregated(query) && !rendered.may_end_early;
    (!rendered.scanned.is_empty()).then(|| Scanning {
        is_faster: needs_all && anyway * READ_ANYWAY.1 >= all * READ_ANYWAY.0,
        rendered: Arc::new(rendered),
        bytes,
    })
}

/// Whether the query returns groups. A client may fetch only the first rows of other queries.
fn is_aggregated(query: &Query) -> bool {
    match &query.body {
        Body::Select(select) => {
            select.grouped
                || matches!(&select.from[..], [From::Subquery { query, .. }] if is_aggregated(query))
        }
        Body::SetOperation { left, right, .. } => is_aggregated(left) && is_aggregated(right),
        Body::Values(_) => false,
    }
}

/// The tables of which SQLite's plan reads all rows.
fn read_whole(
    connection: &Connection,
    rendered: &Rendered,
) -> rusqlite::Result<BTreeSet<RelationId>> {
    let explain = format!("EXPLAIN QUERY PLAN {}", rendered.sql);
    let mut statement = scope::counting_allocations(|| connection.prepare(&explain))?;
    let mut steps = statement.raw_query();
    let mut whole = BTreeSet::new();
    while let Some(step) = steps.next()? {
        let step: String = step.get(3)?;
        let is_whole = step.contains(" AUTOMATIC ")
            || step.starts_with("SCAN ") && !step.contains(" COVERING INDEX ");
        let number = step
            .split(' ')
            .nth(1)
            .and_then(|it| it.strip_prefix('r')?.parse().ok());
        whole.extend(number.filter(|_| is_whole).map(RelationId));
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// SQLite may change the texts of its plans with any version.
    #[test]
    fn the_plans_of_sqlite_are_understood() {
        let connection = Connection::open_in_memory().unwrap();
        let tables = "CREATE TABLE t (id INTEGER PRIMARY KEY, a, b); CREATE INDEX i ON t (a)";
        connection.execute_batch(tables).unwrap();
        let whole = |sql: &str| {
            let rendered = Rendered {
                sql: sql.to_owned(),
                ..Rendered::default()
            };
            let whole = read_whole(&connection, &rendered).unwrap();
            Vec::from_iter(whole.into_iter().map(|it| it.0))
        };
        assert_eq!(
            whole("SELECT * FROM t AS r1 LEFT JOIN t AS r2 ON r2.a = r1.b"),
            [1]
        );
        assert_eq!(
            whole("SELECT * FROM t AS r1 LEFT JOIN t AS r2 ON r2.b = r1.b"),
            [1, 2]
        );
        assert_eq!(whole("SELECT sum(b) FROM t AS r3 GROUP BY a"), [3]);
        assert!(whole("SELECT a FROM t AS r1 GROUP BY a").is_empty());
    }
}
