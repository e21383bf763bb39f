//! No statement puts a large or slow command into a log, or lets the catalog grow without a limit.

use std::ops::Range;
use std::path::Path;

use tokio_postgres::Client;

use super::Checks;
use crate::harness::sandbox::Sandbox;

pub(crate) async fn run(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let mut checks = Checks::on(&sandbox).await;
    checks
        .create_users(&["eve CREATEROLE", "ann CREATEROLE"])
        .await;
    let eve = checks.client("eve", "pyql").await;
    checks.expect(&eve, "CREATE DATABASE of_eve", "").await;
    checks.long_lists(&eve).await;
    checks.catalog_quota(&eve).await;
    let mut wrong = checks.wrong;
    sandbox.kill();
    sandbox.restart();
    let mut checks = Checks::on(&sandbox).await;
    let admin = checks.client("admin", "pyql").await;
    let is_member = "SELECT pg_has_role('r149', 'r0', 'MEMBER')::text";
    checks.expect_text(&admin, is_member, "true").await;
    wrong.extend(checks.wrong);
    wrong
}

fn roles(numbers: Range<usize>) -> String {
    numbers
        .map(|number| format!("r{number}"))
        .collect::<Vec<_>>()
        .join(",")
}

impl Checks<'_> {
    /// Like [`Checks::expect`], but reports only the end of a long statement.
    async fn expect_long(&mut self, client: &Client, sql: &str, state: &str) {
        let known = self.wrong.len();
        self.expect(client, sql, state).await;
        for failure in &mut self.wrong[known..] {
            failure.drain(..failure.len().saturating_sub(120));
        }
    }

    async fn long_lists(&mut self, eve: &Client) {
        self.expect(eve, "CREATE ROLE r0", "").await;
        for number in 1..150 {
            self.expect(
                eve,
                &format!("CREATE ROLE r{number} IN ROLE r{}", number - 1),
                "",
            )
            .await;
        }
        let repeated = |name: &str, count: usize| vec![name; count].join(",");
        let long_name = "a.".repeat(10_000);
        for (sql, state) in [
            // These two would exceed the limits if the repetitions were logged.
            (
                format!(
                    "GRANT CONNECT ON DATABASE of_eve TO {}",
                    repeated("ann", 60_000)
                ),
                "",
            ),
            (
                format!(
                    "GRANT {} TO {}",
                    repeated("r149", 150),
                    repeated("ann", 150)
                ),
                "",
            ),
            (format!("REVOKE {0} FROM {0}", roles(0..150)), "54000"),
            (
                format!("GRANT {} TO {}", roles(100..150), roles(0..50)),
                "0LP01",
            ),
            (format!("ALTER ROLE eve RESET {long_name}b"), "54000"),
            (format!("BEGIN; ALTER ROLE eve RESET {long_name}b"), "54000"),
            ("ROLLBACK".to_owned(), ""),
        ] {
            self.expect_long(eve, &sql, state).await;
        }
    }

    async fn catalog_quota(&mut self, eve: &Client) {
        let ann = self.client("ann", "pyql").await;
        self.expect(&ann, "CREATE ROLE team", "").await;
        self.expect(eve, "GRANT CONNECT ON DATABASE of_eve TO team", "")
            .await;
        self.admin("CALL pyql.set_limit('catalog_bytes_per_user', 1000, 'eve')")
            .await;
        for sql in [
            "CREATE ROLE another",
            "GRANT r0 TO r2",
            "GRANT CONNECT ON DATABASE of_eve TO r0",
            "GRANT SHARE ON DATABASE of_eve TO r1",
            "ALTER ROLE r1 SET work_mem = '8MB'",
            "ALTER DATABASE of_eve SET work_mem = '8MB'",
            "ALTER DATABASE of_eve RENAME TO renamed",
        ] {
            self.expect(eve, sql, "53400").await;
        }
        // The full quota stops neither other users nor changes that add nothing.
        self.expect(&ann, "CREATE ROLE hired IN ROLE team", "")
            .await;
        self.admin("GRANT SHARE ON DATABASE of_eve TO admin").await;
        self.expect(eve, "ALTER USER eve PASSWORD 'eve-one'", "")
            .await;
        self.expect(eve, "REVOKE r149 FROM ann", "").await;
        let is_over =
            "SELECT (used > value)::text FROM pyql.limits WHERE name = 'catalog_bytes_per_user'";
        self.expect_text(eve, is_over, "true").await;
    }
}
