//! A statement at a limit of the manual works, and the error for a larger one names that limit.

use crate::harness::query::{run as run_sql, values};
use crate::harness::sandbox::Sandbox;

const MANUAL: &str = include_str!("../../docs/reference/limits.md");

/// The largest size that works, how the manual and the error name the limit, and the statement of
/// each size, which returns 1.
type Limit = (usize, [&'static str; 2], fn(usize) -> String);

const LEVELS: [&str; 2] = ["| 1,000", "at most 1000 levels"];
const TABLES: [&str; 2] = ["| 64 |", "at most 64 tables"];
const SUBQUERIES: [&str; 2] = ["| 100 |", "at most 100 deep"];

const LIMITS: [Limit; 11] = [
    (999, LEVELS, |count| vec!["SELECT 1"; count].join(" UNION ")),
    (999, LEVELS, |count| {
        // Of equal numbers, the first is returned.
        "SELECT 1".to_owned() + &" UNION SELECT 1.0".repeat(count - 1)
    }),
    (998, LEVELS, |count| {
        let branches = vec!["SELECT n FROM one"; count].join(" UNION ALL ");
        format!("WITH u AS ({branches}) SELECT sum(n) / {count} FROM u")
    }),
    (64, TABLES, |count| {
        let tables: Vec<_> = (0..count).map(|at| format!("one t{at}")).collect();
        format!("SELECT 1 FROM {}", tables.join(", "))
    }),
    (64, TABLES, |count| {
        let joins: String = (1..count)
            .map(|at| format!(" LEFT JOIN one t{at} ON t{at}.n = t0.n"))
            .collect();
        format!("SELECT count(*) FROM one t0{joins}")
    }),
    (100, SUBQUERIES, |depth| {
        nested("SELECT n FROM one WHERE n IN ({})", depth)
    }),
    (100, SUBQUERIES, |depth| {
        nested("SELECT n FROM one WHERE n > 0 AND n + 1 NOT IN ({})", depth)
    }),
    (100, SUBQUERIES, |depth| {
        nested("SELECT n FROM one WHERE EXISTS ({})", depth)
    }),
    (100, SUBQUERIES, |depth| {
        nested("SELECT max(n) * ({}) FROM one", depth)
    }),
    (100, SUBQUERIES, |depth| {
        nested("SELECT n FROM one WHERE n = ({})", depth)
    }),
    (64 << 20, ["| 64 MiB", "at most 64 MiB"], |bytes| {
        format!("SELECT 1 --{}", "x".repeat(bytes - 11))
    }),
];

fn nested(level: &str, depth: usize) -> String {
    (0..depth).fold("SELECT n FROM one".to_owned(), |inner, _| {
        level.replace("{}", &inner)
    })
}

pub(super) async fn run(sandbox: &Sandbox) -> Vec<String> {
    let client = sandbox.client().await;
    run_sql(
        &client,
        "CREATE TABLE one (n int); INSERT INTO one VALUES (1)",
    )
    .await;
    let mut wrong = Vec::new();
    for (size, [in_manual, in_error], statement) in LIMITS {
        assert!(MANUAL.contains(in_manual), "{in_manual}");
        for (size, expected) in [(size, "[[\"1\"]]"), (size + 1, in_error)] {
            let sql = statement(size);
            let found = match client.simple_query(&sql).await {
                Ok(messages) => format!("{:?}", values(messages)),
                Err(error) => format!("{:?}", error.as_db_error().map(ToString::to_string)),
            };
            if !found.contains(expected) {
                wrong.push(format!(
                    "{sql:.60} of size {size}: {found:.300}, not {expected}"
                ));
            }
        }
    }
    wrong
}
