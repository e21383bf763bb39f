//! The limits on what a user can make the nodes keep.

use std::path::Path;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::{Checks, state_of};
use crate::backup::Tool;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually_within;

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
    checks.point_writes().await;
    checks.metrics().await;
    checks.storage().await;
    checks.held_snapshot().await;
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

    /// Replicas compute the new row of an UPDATE by key, and must not run out of memory there.
    async fn point_writes(&mut self) {
        let eve = self.client("eve", "d3").await;
        let columns = |form: &str| {
            (0..1000)
                .map(|n| format!("c{n} {form}"))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let create = format!(
            "CREATE TABLE wide (id int PRIMARY KEY, c text, {});
             INSERT INTO wide (id, c) VALUES (1, repeat('\"', 1000000)), (2, repeat('x', 5000000));
             CREATE TABLE checked (id int PRIMARY KEY, n int CHECK (repeat('x', n) <> ''));
             INSERT INTO checked VALUES (1, 1);
             CREATE TABLE stacked (id int PRIMARY KEY, a int[], n int, CHECK (n = 0 OR ARRAY[{}] IS NOT NULL));
             INSERT INTO stacked VALUES (1, array_fill(1, ARRAY[100000]), 0)",
            columns("text"),
            ["a"; 3000].join(", ")
        );
        self.expect(&eve, &create, "").await;
        let nested = format!("{}c{}", "ARRAY[".repeat(10), "]::text".repeat(10));
        for too_large in [
            &format!("UPDATE wide SET {} WHERE id = 1", columns("= c")),
            &format!("UPDATE wide SET c = {nested} WHERE id = 1"),
            "UPDATE wide SET c = c || c WHERE id = 2",
            "UPDATE wide SET c = c || repeat('x', 4000000) WHERE id = 2",
            "UPDATE wide SET c0 = repeat('x', 4000000) WHERE id = 2",
            "UPDATE checked SET n = 1000000000 WHERE id = 1",
            "UPDATE stacked SET n = 1 WHERE id = 1",
            "ALTER TABLE wide ALTER c TYPE text USING repeat(c, 200)",
        ] {
            let state = eve
                .batch_execute(too_large)
                .await
                .map_err(|error| state_of(&error));
            if !matches!(
                state.as_ref().map_err(String::as_str),
                Err("53200" | "54000")
            ) {
                self.wrong.push(format!("{too_large:.80}: {state:?}"));
            }
        }
        self.expect(&eve, "UPDATE wide SET c = c || 'x' WHERE id = 2", "")
            .await;
        self.costs(&eve).await;
        self.admin("DROP DATABASE d3 WITH (FORCE)").await;
    }

    /// The metrics of a replica go with it.
    async fn metrics(&mut self) {
        self.admin("CREATE DATABASE brief").await;
        let admin = self.client("admin", "brief").await;
        self.expect(&admin, "CREATE TABLE t (a int)", "").await;
        self.expect(&admin, "INSERT INTO t VALUES (1)", "").await;
        let replica = admin
            .query_one("SELECT min(id)::text FROM pyql.replicas", &[])
            .await;
        let replica: String = replica.expect("it has replicas").get(0);
        let series = format!("pyql_apply_seconds_count{{replica=\"{replica}\"}}");
        self.expect_series(&series, true).await;
        self.admin("DROP DATABASE brief WITH (FORCE)").await;
        self.expect_series(&series, false).await;
    }

    /// Waits until the metrics have a series, or no longer have it.
    async fn expect_series(&mut self, series: &str, exists: bool) {
        let began = Instant::now();
        while self.sandbox.metric(series).await.is_some() != exists {
            if began.elapsed() > MEASURED_MAX {
                self.wrong.push(format!("{series} exists: {}", !exists));
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Replicas are left only what is cheap, with all constraints and assignments counted together.
    async fn costs(&mut self, eve: &Client) {
        let squares = ["CHECK (p * p / p > 0)"; 20].join(", ");
        let comparisons = ["CHECK (x <> 1)"; 30].join(", ");
        for (checks, set, is_point) in [
            ("CHECK (x >= 0)", "x = x + 1, t = t || 'a', n = n * 2", true),
            ("CHECK (t IN ('a', 'b'))", "n = n + 1", true),
            ("CHECK (t = ANY (ARRAY['a', 'b']))", "n = n + 1", true),
            ("CHECK (ARRAY[a, a] IS NOT NULL)", "n = 1", false),
            ("CHECK (ROW(t, t)::text <> '')", "n = 1", false),
            ("CHECK (t || t <> '')", "n = 1", false),
            (&squares, "n = 1", false),
            (&comparisons, "n = 1", false),
            ("CHECK (p * p / 3 >= 0)", "p = p * 1.05 + n", true),
            ("CHECK (x * x > 0)", "n = 1", false),
            ("CHECK (coalesce(x, 1) % 7 > 0)", "n = 1", false),
            ("CHECK (p * 1e9000 > 0)", "n = 1", false),
            ("CHECK (n > 0)", "x = x / 3", false),
            ("CHECK (n > 0)", "p = p / 1e9000", false),
            ("CHECK (n > 0)", "c = c::char(4000000)", false),
            ("CHECK (n > 0)", "t = t::numeric::text", false),
            ("CHECK (n > 0)", "a = a::char(9)[]", false),
        ] {
            let create = format!(
                "DROP TABLE IF EXISTS costly;
                 CREATE TABLE costly (id int PRIMARY KEY, n int, x numeric, p numeric(12, 2), t text, c bpchar, a text[], {checks})"
            );
            self.expect(eve, &create, "").await;
            let explain = format!("EXPLAIN UPDATE costly SET {set} WHERE id = 1");
            let lines = eve.query(&explain, &[]).await.expect("it is explained");
            let says = |line: &tokio_postgres::Row| line.get::<_, &str>(0).contains("Point write");
            if lines.iter().any(says) != is_point {
                self.wrong.push(format!("{checks:.40}: {explain}"));
            }
        }
    }

    /// A table of 1.5 MB, with room for a few times as much.
    async fn schema_changes(&mut self) {
        self.admin("CREATE USER ida PASSWORD 'ida-one'").await;
        self.admin("CREATE DATABASE grows OWNER ida").await;
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 12000000, 'ida')")
            .await;
        let ida = self.client("ida", "grows").await;
        let rows = "SELECT repeat('x', 1000) || n FROM generate_series(1, 1500) n";
        let create = format!("CREATE TABLE t (a text); INSERT INTO t {rows}");
        self.expect(&ida, &create, "").await;
        let indexes = |table: &str| format!("CREATE INDEX ON {table} (a); ").repeat(10);
        let table = "CREATE TABLE u (a text)";
        let indexed = format!(
            "CREATE TABLE indexed (a text); {}",
            indexes("indexed").repeat(2)
        );
        self.expect(&ida, &indexed, "").await;
        for too_large in [
            "ALTER TABLE t ADD b text DEFAULT repeat('y', 10000)",
            "ALTER TABLE t ALTER a TYPE text USING repeat(a, 10)",
            "CREATE UNIQUE INDEX ON t (repeat(a, 10))",
            &indexes("t"),
            // Each of these keys takes an overflow page.
            "CREATE INDEX ON t (a); CREATE INDEX ON t (a)",
            &format!(
                "{table}; CREATE UNIQUE INDEX ON u (repeat(a, 9999)); INSERT INTO u SELECT generate_series(1, 400)"
            ),
            "BEGIN; INSERT INTO indexed VALUES (repeat('x', 900000)); PREPARE TRANSACTION 'large'",
            &format!("{table}; INSERT INTO u {rows}; {}", indexes("u")),
            &format!("{table}; {} INSERT INTO u {rows}", indexes("u")),
        ] {
            self.expect(&ida, too_large, "53400").await;
        }
        self.expect(&ida, &format!("{table}; {}", indexes("u")), "")
            .await;
        self.expect(&ida, &format!("INSERT INTO u {rows}"), "53400")
            .await;
        let small = "ALTER TABLE t ADD b int DEFAULT 1; ALTER TABLE t ALTER b TYPE bigint;
                     CREATE INDEX ON t (b); CREATE INDEX ON t (a)";
        self.expect(&ida, small, "").await;
        for _ in 0..10 {
            self.expect(&ida, "UPDATE t SET b = b + 1", "").await;
        }
        let tool = Tool::new(self.sandbox, "ida", "ida-one");
        tool.run("backup --database grows --to here")
            .expect("it is backed up");
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 6000000, 'ida')")
            .await;
        let copied = tool.run("restore --from here --database copy");
        assert!(copied.is_err_and(|said| said.contains("storage_bytes_per_user")));
        self.admin("DROP DATABASE grows WITH (FORCE)").await;
        // A data cluster has its limit from the first statement on.
        self.admin("CREATE DATABASE fresh OWNER ida").await;
        let ida = self.client("ida", "fresh").await;
        let large = "CREATE TABLE t AS SELECT repeat('x', 1000000) FROM generate_series(1, 7)";
        self.expect(&ida, large, "53400").await;
        self.admin("DROP DATABASE fresh WITH (FORCE)").await;
    }

    /// A snapshot that exhausts the limit stops all writes, but prepared transactions can end.
    async fn held_snapshot(&mut self) {
        self.admin("CREATE DATABASE held OWNER ida").await;
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 1000000000, 'ida')")
            .await;
        let ida = self.client("ida", "held").await;
        self.expect(&ida, "CREATE TABLE t (id int PRIMARY KEY, a text)", "")
            .await;
        for id in [1, 2] {
            let prepare =
                format!("BEGIN; INSERT INTO t VALUES ({id}); PREPARE TRANSACTION 'p{id}'");
            self.expect(&ida, &prepare, "").await;
        }
        let reader = self.client("ida", "held").await;
        let read = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t";
        self.expect(&reader, read, "").await;
        // More than the usual size of the write-ahead log.
        for id in 10..22 {
            let insert = format!("INSERT INTO t VALUES ({id}, repeat('x', 4000000))");
            self.expect(&ida, &insert, "").await;
        }
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 1000, 'ida')")
            .await;
        let adds_nothing = "DELETE FROM t WHERE id = 10";
        eventually_within(MEASURED_MAX, "the snapshot counts", async || {
            ida.batch_execute(adds_nothing).await.is_err()
        })
        .await;
        self.expect(&ida, "DELETE FROM t WHERE id = 11", "53400")
            .await;
        self.expect(&ida, "COMMIT PREPARED 'p1'", "").await;
        self.expect(&ida, "ROLLBACK PREPARED 'p2'", "").await;
        let kept = "SELECT string_agg(id::text, ',') FROM t WHERE id < 10";
        self.expect_text(&ida, kept, "1").await;
        self.admin("DROP DATABASE held WITH (FORCE)").await;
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
        self.schema_changes().await;
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 1000, 'eve')")
            .await;
        self.expect(&eve, "INSERT INTO t VALUES ('x')", "53400")
            .await;
        self.expect(&eve, "DELETE FROM t", "").await;
        gets_room(&eve, "INSERT INTO t VALUES ('x')").await;
        // The files of d0 and d1 still have the room of their comments.
        self.admin("CALL pyql.set_limit('storage_bytes_per_user', 4500000, 'eve')")
            .await;
        let more = insert.replace("1500", "2500");
        self.expect(&eve, &more, "53400").await;
        for database in ["d0", "d1"] {
            self.expect(&eve, &format!("DROP DATABASE {database} (FORCE)"), "")
                .await;
            self.admin(&format!("CREATE DATABASE {database} OWNER eve"))
                .await;
        }
        gets_room(&eve, &more).await;
    }
}

/// Repeats a write until the leader has measured the room for it.
async fn gets_room(client: &Client, write: &str) {
    eventually_within(
        MEASURED_MAX,
        &format!("there is room for {write}"),
        async || client.batch_execute(write).await.is_ok(),
    )
    .await;
}
