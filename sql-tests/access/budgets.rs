//! The limits on what a user can make the nodes keep.

use std::path::Path;
use std::time::{Duration, Instant};

use super::{Checks, state_of};
use crate::cluster::Sandbox;

/// The time limit for the leader to measure a data cluster.
const MEASURED_MAX: Duration = Duration::from_secs(60);

/// Starts a sandbox whose process may use so many MiB.
fn start(data: &Path, mebibytes: usize) -> Sandbox {
    Sandbox::with(
        data,
        &["--memory".to_owned(), (mebibytes << 20).to_string()],
    )
}

pub(crate) async fn run(data: &Path) -> Vec<String> {
    let mut sandbox = start(data, 300);
    let mut checks = Checks::on(&sandbox).await;
    checks
        .admin("CREATE USER eve PASSWORD 'eve-one' NOCREATEDB")
        .await;
    checks.databases().await;
    checks.definitions().await;
    checks.storage().await;
    for number in 0..16 {
        checks.admin(&format!("CREATE DATABASE more{number}")).await;
    }
    let mut wrong = checks.wrong;
    assert!(sandbox.terminate());
    // With too little memory for all data clusters, the oldest are served and any can be dropped.
    let sandbox = start(data, 64);
    let mut checks = Checks::on(&sandbox).await;
    checks
        .expect(&sandbox.client().await, "TABLE departments", "")
        .await;
    let admin = checks.client("admin", "pyql").await;
    checks
        .expect(&admin, "CREATE DATABASE another", "53400")
        .await;
    checks.expect(&admin, "DROP DATABASE more15", "").await;
    wrong.extend(checks.wrong);
    wrong
}

impl Checks<'_> {
    async fn databases(&mut self) {
        let eve = self.client("eve", "pyql").await;
        self.expect(&eve, "CREATE DATABASE d0", "42501").await;
        self.admin("ALTER USER eve CREATEDB").await;
        let limit = "SELECT value::text FROM pyql.limits WHERE name = 'databases_per_user'";
        self.expect_text(&eve, limit, "7").await;
        for number in 0..7 {
            self.expect(&eve, &format!("CREATE DATABASE d{number}"), "")
                .await;
        }
        self.expect(&eve, "CREATE DATABASE d7", "53400").await;
        let raise = "CALL pyql.set_limit('databases_per_user', 8, 'eve')";
        self.expect(&eve, raise, "42501").await;
        self.admin(raise).await;
        self.expect(&eve, "CREATE DATABASE d7", "").await;
        for (name, state) in [("my.a", ""), ("my.b", ""), ("my.c", "54000")] {
            let setting = format!("ALTER USER eve SET {name} = '{}'", "x".repeat(8000));
            self.expect(&eve, &setting, state).await;
        }
    }

    async fn definitions(&mut self) {
        let comment = format!("COMMENT ON SCHEMA public IS '{}'", "x".repeat(2_000_000));
        for (database, state) in [("d0", ""), ("d1", ""), ("d2", "53400")] {
            let eve = self.client("eve", database).await;
            let seen = eve
                .batch_execute(&comment)
                .await
                .map_err(|error| state_of(&error));
            if seen.clone().err().unwrap_or_default() != state {
                self.wrong
                    .push(format!("a large comment in {database}: {seen:?}"));
            }
        }
        self.admin("CALL pyql.set_limit('definition_bytes_per_user', 1)")
            .await;
        let eve = self.client("eve", "d0").await;
        self.expect(&eve, "CREATE TABLE t (a int)", "53400").await;
        for database in ["d0", "d1"] {
            let eve = self.client("eve", database).await;
            self.expect(&eve, "COMMENT ON SCHEMA public IS NULL", "")
                .await;
        }
        self.admin("CALL pyql.set_limit('definition_bytes_per_user', NULL)")
            .await;
    }

    async fn storage(&mut self) {
        let eve = self.client("eve", "d2").await;
        let insert = "INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 1500)";
        self.expect(&eve, "CREATE TABLE t (a text)", "").await;
        self.expect(&eve, insert, "").await;
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 6000000, 'eve')")
            .await;
        self.expect(&eve, &insert.replace("1500", "5000"), "53400")
            .await;
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 1000, 'eve')")
            .await;
        self.expect(&eve, "INSERT INTO t VALUES ('x')", "53400")
            .await;
        self.expect(&eve, "DELETE FROM t", "").await;
        // The files of d0 and d1 still have the room of their comments.
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 1000000, 'eve')")
            .await;
        self.expect(&eve, "INSERT INTO t VALUES ('x')", "53400")
            .await;
        for database in ["d0", "d1"] {
            self.expect(&eve, &format!("DROP DATABASE {database}"), "")
                .await;
            self.admin(&format!("CREATE DATABASE {database} OWNER eve"))
                .await;
        }
        let deadline = Instant::now() + MEASURED_MAX;
        while eve
            .batch_execute("INSERT INTO t VALUES ('x')")
            .await
            .is_err()
        {
            assert!(Instant::now() < deadline, "deleted rows still count");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
