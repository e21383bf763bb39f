//! Transactions that are too large for memory: their rows are read before
//! COMMIT, rolled back, committed, and interrupted by kills. Afterwards the
//! replicas must be equal.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use tokio_postgres::{Client, Error};

use crate::harness::query::answer;
use crate::harness::replicas;
use crate::harness::sampling::tries_all;
use crate::harness::sandbox::Sandbox;

/// `--transaction-memory`: enough for a few hundred rows.
const MEMORY: &str = "100000";

/// The number of rows in the large COPY.
const ROWS: i64 = 40_000;

/// The number of rows in one CopyData message.
const CHUNK: i64 = 2000;

const TABLES: &str = "
CREATE TABLE kinds (kind int PRIMARY KEY);
INSERT INTO kinds SELECT generate_series(0, 9);
CREATE TABLE items (
  id bigint PRIMARY KEY, code text UNIQUE, kind int REFERENCES kinds, n int CHECK (n >= 0));
CREATE TABLE small (id bigint PRIMARY KEY, n int);
INSERT INTO small VALUES (1, 1);";

/// The failures found so far.
struct Findings(Vec<String>);

impl Findings {
    fn expect(&mut self, what: &str, found: impl Into<String>, expected: impl Into<String>) {
        let found = found.into();
        let expected = expected.into();
        if found != expected {
            self.0.push(format!("{what}: {found}, not {expected}"));
        }
    }
}

/// Several large transactions that write to the same tables do not wait for each
/// other in a circle.
async fn side_by_side(sandbox: &Sandbox, findings: &mut Findings) {
    let client = sandbox.client().await;
    let made = "CREATE TABLE loaded (id int PRIMARY KEY, t text)";
    client.batch_execute(made).await.expect("a table is made");
    let load = |number: i32| async move {
        let client = sandbox.client().await;
        let first = number * 10_000;
        let some =
            format!("INSERT INTO loaded SELECT {first} + g, '' FROM generate_series(1, 9) g");
        let many = format!(
            "INSERT INTO loaded SELECT {first} + g, repeat('x', 100) FROM generate_series(10, 2000) g"
        );
        client
            .batch_execute(&format!("BEGIN; {some}; {many}; COMMIT"))
            .await
    };
    let loads = futures::future::join_all((0..4).map(load)).await;
    for load in loads {
        let state = load.err().and_then(|error| error.code().cloned());
        findings.expect("a load", format!("{state:?}"), "None");
    }
    let row = client.query_one("SELECT count(*) FROM loaded", &[]).await;
    let count: i64 = row.expect("it can be read").get(0);
    findings.expect("loaded rows", count.to_string(), "8000");
}

pub(crate) async fn large_transactions(data: &Path) -> Vec<String> {
    let extra = ["--transaction-memory".to_owned(), MEMORY.to_owned()];
    let mut sandbox = Sandbox::with(data, &extra);
    let mut findings = Findings(Vec::new());
    let client = sandbox.client().await;
    client.batch_execute(TABLES).await.expect("tables are made");
    rolled_back(&sandbox, &client, &mut findings).await;
    let all = tries_all();
    if all {
        refused(&client, &mut findings).await;
        statements(&client, &mut findings).await;
        joins(&client, &mut findings).await;
        chunks_are_deleted(data, &client, &mut findings).await;
    }
    killed(&mut sandbox, &mut findings).await;
    side_by_side(&sandbox, &mut findings).await;
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        findings
            .0
            .push("the program did not exit cleanly".to_owned());
    }
    let left = std::fs::read_dir(data.join("scratch")).map_or(0, Iterator::count);
    findings.expect("remaining files", left.to_string(), "0");
    findings.0.extend(replicas::differences(data));
    findings.0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn large_insert_select_with_random_keys_keeps_all_constraints() {
    let directory = crate::directory();
    let sandbox = Sandbox::with(
        directory.path(),
        &[format!("--transaction-memory={MEMORY}")],
    );
    let client = sandbox.client().await;
    let create = "CREATE TABLE t (id uuid PRIMARY KEY, n int UNIQUE CHECK (n > 0), parent int REFERENCES t (n),
        body text, s serial, inverse int GENERATED ALWAYS AS (1 / (n - 9000)) STORED)";
    let insert = |id: &str, rest: &str| {
        format!(
            "INSERT INTO t SELECT md5(({id})::text)::uuid, {rest}, repeat('x', 900) FROM generate_series(1, 2000) g"
        )
    };
    let first = insert("g", "g, 2000");
    let second = insert("-g", "2000 + g, 1");
    let total = "SELECT count(DISTINCT s), sum(n) FROM t";
    for (sql, expected) in [
        (create.to_owned(), ""),
        (insert("g % 1999", "g, NULL"), "23505"),
        (insert("g", "1 + g % 1999, NULL"), "23505"),
        (insert("g", "2000 - g, NULL"), "23514"),
        (insert("g", "g, g + 1"), "23503"),
        (insert("g", "7000 + g, NULL"), "22012"),
        (insert("g % 1998", "7000 + g, NULL"), "23505"),
        (
            format!("BEGIN; {first}; SAVEPOINT a; {second}; ROLLBACK TO a; COMMIT; {total}"),
            "2000 2001000",
        ),
        (insert("4000 - g", "2000 + g, NULL"), "23505"),
        (insert("-g", "4000 - g, NULL"), "23505"),
        (format!("{second}; {total}"), "4000 8002000"),
    ] {
        assert_eq!(answer(&client, &sql).await, expected, "{sql}");
    }
}

/// Copies the rows `from..to` into the table `items`. Without `end` the COPY
/// never finishes.
async fn copy(client: &Client, from: i64, to: i64, end: bool) -> Result<u64, Error> {
    let sink = client.copy_in::<_, Bytes>("COPY items FROM STDIN").await?;
    futures::pin_mut!(sink);
    let mut next = from;
    while next < to {
        let mut text = String::new();
        for id in next..to.min(next + CHUNK) {
            let _ = writeln!(text, "{id}\tcode {id}\t{}\t{}", id % 10, id % 1000);
        }
        sink.send(Bytes::from(text)).await?;
        next += CHUNK;
    }
    if end {
        sink.finish().await
    } else {
        sink.flush().await?;
        std::future::pending().await
    }
}

async fn one(client: &Client, sql: &str) -> String {
    let read = async {
        let row = client.query_one(sql, &[]).await?;
        row.try_get::<_, i64>(0)
    };
    match read.await {
        Ok(number) => number.to_string(),
        Err(error) => error
            .code()
            .map_or(error.to_string(), |state| state.code().to_owned()),
    }
}

async fn run(client: &Client, sql: &str) -> String {
    match client.batch_execute(sql).await {
        Ok(()) => "done".to_owned(),
        Err(error) => error
            .code()
            .map_or(error.to_string(), |state| state.code().to_owned()),
    }
}

/// The transaction sees its own rows, other sessions do not, and ROLLBACK
/// removes them.
async fn rolled_back(sandbox: &Sandbox, client: &Client, findings: &mut Findings) {
    let other = sandbox.client().await;
    run(client, "BEGIN").await;
    let copied = copy(client, 0, ROWS, true).await.map_err(|e| e.to_string());
    findings.expect("copied", format!("{copied:?}"), format!("Ok({ROWS})"));
    let reads = [
        ("SELECT count(*) FROM items", ROWS),
        (
            "SELECT sum(n)::bigint FROM items WHERE kind = 3",
            ROWS / 10 * 498,
        ),
        ("SELECT id FROM items WHERE id = 39999", 39_999),
        ("SELECT id FROM items WHERE code = 'code 4711'", 4711),
        (
            "SELECT count(*) FROM items JOIN kinds USING (kind) WHERE id < 100",
            100,
        ),
    ];
    for (sql, expected) in reads {
        findings.expect(sql, one(client, sql).await, expected.to_string());
    }
    let count = "SELECT count(*) FROM items";
    findings.expect("seen by another", one(&other, count).await, "0");
    findings.expect(
        "concurrent write",
        run(&other, "UPDATE small SET n = n + 1").await,
        "done",
    );
    findings.expect("rollback", run(client, "ROLLBACK").await, "done");
    findings.expect("after ROLLBACK", one(client, count).await, "0");
    let copied = copy(client, 0, ROWS, true).await.map_err(|e| e.to_string());
    findings.expect("copied again", format!("{copied:?}"), format!("Ok({ROWS})"));
    findings.expect("after it", one(&other, count).await, ROWS.to_string());
}

/// Constraint violations fail at their statement, which then has no effect.
async fn refused(client: &Client, findings: &mut Findings) {
    let of = |result: Result<u64, Error>| match result {
        Ok(rows) => rows.to_string(),
        Err(error) => error
            .code()
            .map_or(error.to_string(), |state| state.code().to_owned()),
    };
    let twice = copy(client, ROWS - 1, ROWS + 20_000, true).await;
    findings.expect("an existing key", of(twice), "23505");
    let insert = "INSERT INTO items SELECT g % 30000 + 1000000, g::text, 0, 0 FROM generate_series(1, 40000) g";
    findings.expect(
        "a duplicate key in the statement",
        run(client, insert).await,
        "23505",
    );
    let orphan = "INSERT INTO items SELECT g, g::text, g / 100000, 0 FROM generate_series(1000000, 1040000) g";
    findings.expect("no parent", run(client, orphan).await, "23503");
    let negative = "UPDATE items SET n = 100 - n";
    findings.expect("a check", run(client, negative).await, "23514");
    let code = "INSERT INTO items SELECT g, 'code ' || g - 1000000, 1, 0 FROM generate_series(1020000, 1020010) g";
    findings.expect("an existing code", run(client, code).await, "23505");
    let parent = "DELETE FROM kinds WHERE kind = 4";
    findings.expect("a parent", run(client, parent).await, "23503");
    let count = "SELECT count(*) FROM items";
    findings.expect("after all", one(client, count).await, ROWS.to_string());
}

/// Statements over many rows, with savepoints.
async fn statements(client: &Client, findings: &mut Findings) {
    let steps = [
        "BEGIN",
        "UPDATE items SET n = n + 1",
        "SAVEPOINT a",
        "DELETE FROM items WHERE id % 2 = 0",
        "SAVEPOINT b",
        "INSERT INTO items SELECT g, 'code ' || g, 1, 7 FROM generate_series(0, 39998, 2) g",
        "UPDATE items SET n = 0",
        "ROLLBACK TO b",
        "INSERT INTO items SELECT g, 'again ' || g, 2, 5 FROM generate_series(0, 98, 2) g",
        "UPDATE items SET code = 'new ' || id WHERE id < 1000",
        "UPDATE items SET id = id + 5000000 WHERE id >= 30000",
    ];
    for step in steps {
        findings.expect(step, run(client, step).await, "done");
    }
    let half = ROWS / 2;
    // The odd ids below 1000 have an average of 500, and `n` was increased by
    // one. Fifty rows with n = 5 were added.
    let sum = half * 501 + 50 * 5;
    let reads = [
        ("SELECT count(*) FROM items", half + 50),
        ("SELECT sum(n)::bigint FROM items", sum),
        ("SELECT count(*) FROM items WHERE code LIKE 'new %'", 550),
        ("SELECT count(*) FROM items WHERE id >= 5000000", 5000),
        ("SELECT id FROM items WHERE code = 'code 39999'", 5_039_999),
    ];
    for (sql, expected) in reads {
        findings.expect(sql, one(client, sql).await, expected.to_string());
    }
    findings.expect("commit", run(client, "COMMIT").await, "done");
    for (sql, expected) in reads {
        findings.expect(sql, one(client, sql).await, expected.to_string());
    }
    let steps = [
        "BEGIN",
        "DELETE FROM items",
        "SAVEPOINT a",
        "INSERT INTO items SELECT g, g::text, 0, 0 FROM generate_series(1, 20000) g",
        "ROLLBACK TO a",
        "INSERT INTO items VALUES (1, 'one', 1, 1)",
        "TRUNCATE items",
        "INSERT INTO items SELECT g, g::text, 0, 3 FROM generate_series(1, 30000) g",
        "COMMIT",
    ];
    for step in steps {
        findings.expect(step, run(client, step).await, "done");
    }
    let sum = "SELECT sum(n)::bigint FROM items";
    findings.expect(sum, one(client, sum).await, "90000");
    let steps = [
        "BEGIN",
        "CREATE TABLE made (id int PRIMARY KEY, n int)",
        "INSERT INTO made SELECT g, 1 FROM generate_series(1, 30000) g",
        "UPDATE made SET n = 2 WHERE id <= 10",
        "CREATE TABLE copied AS SELECT * FROM items",
    ];
    for end in ["ROLLBACK", "COMMIT"] {
        for step in steps.iter().chain(&[end]) {
            findings.expect(step, run(client, step).await, "done");
        }
    }
    let sum = "SELECT sum(n)::bigint FROM made";
    findings.expect(sum, one(client, sum).await, "30010");
    let sum = "SELECT sum(n)::bigint FROM copied";
    findings.expect(sum, one(client, sum).await, "90000");
}

/// A table whose rows are all in the scratch file is joined by other columns and by ranges.
async fn joins(client: &Client, findings: &mut Findings) {
    let joined = "BEGIN; ALTER TABLE made ADD next int; UPDATE made SET next = id + 1";
    findings.expect(joined, run(client, joined).await, "done");
    for (sql, expected) in [
        (
            "SELECT count(*) FROM made a JOIN made b ON b.next = a.next + 1",
            "29999",
        ),
        (
            "SELECT count(*) FROM made a WHERE EXISTS (SELECT FROM made b WHERE b.next = a.id AND b.n > a.n)",
            "1",
        ),
        (
            "SELECT count(*) FROM made a JOIN made b ON b.id > a.id AND b.id <= a.id + 300 WHERE a.id < 11",
            "3000",
        ),
    ] {
        findings.expect(sql, one(client, sql).await, expected);
    }
    findings.expect("rollback", run(client, "ROLLBACK").await, "done");
}

/// The log deletes the chunks of a transaction that was rolled back.
async fn chunks_are_deleted(data: &Path, client: &Client, findings: &mut Findings) {
    run(client, "BEGIN").await;
    let copied = copy(client, 1_000_000, 1_060_000, true).await;
    findings.expect("copied for a rollback", copied.is_ok().to_string(), "true");
    run(client, "ROLLBACK").await;
    for _ in 0..60 {
        let writes = (0..100).map(|_| client.execute("UPDATE small SET n = n + 1", &[]));
        futures::future::join_all(writes).await;
    }
    let log = rusqlite::Connection::open(data.join("log").join("log.db")).expect("it opens");
    let mut bytes = 0;
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let size = log.query_row("SELECT sum(length(data)) FROM entries", [], |row| {
            row.get(0)
        });
        bytes = size.unwrap_or(0_i64);
        if bytes < 4_000_000 {
            return;
        }
    }
    findings.0.push(format!("the log still has {bytes} bytes"));
}

/// Kills the process during a COPY, and right after one was acknowledged.
async fn killed(sandbox: &mut Sandbox, findings: &mut Findings) {
    let client = sandbox.client().await;
    let count = "SELECT count(*) FROM items";
    let before = one(&client, count).await;
    let half = copy(&client, 2_000_000, 2_150_000, false);
    let _ = tokio::time::timeout(Duration::from_secs(3), half).await;
    sandbox.kill();
    sandbox.restart();
    let client = sandbox.client().await;
    findings.expect("after a kill", one(&client, count).await, before);
    run(&client, "TRUNCATE items").await;
    let copied = copy(&client, 0, ROWS, true).await;
    findings.expect("copied before a kill", copied.is_ok().to_string(), "true");
    sandbox.kill();
    sandbox.restart();
    let client = sandbox.client().await;
    findings.expect(
        "after the answer",
        one(&client, count).await,
        ROWS.to_string(),
    );
}
