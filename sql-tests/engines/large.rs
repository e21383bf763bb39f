//! Large tables arrive in joined databases, and so do large transactions.

use crate::harness::query::{check, run};
use crate::harness::testbed::Testbed;

const ROWS: u32 = 200_000;

pub(crate) async fn large_tables_are_copied() -> Vec<String> {
    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE large").await;
    testbed.create("large", "").await;
    let client = testbed.client("large").await;
    let table =
        "CREATE TABLE facts (id int PRIMARY KEY, name text, amount numeric(20, 4), at timestamptz)";
    run(&client, table).await;
    let add = async |from: u32| {
        let fill = format!(
            "INSERT INTO facts SELECT i, 'name ' || i, i / 7.0, now() FROM generate_series({from}, {}) AS i",
            from + ROWS - 1
        );
        run(&client, &fill).await;
    };
    add(1).await;
    // The database is new, so the replica is copied.
    let _agent = match testbed.join("large", &[]).await {
        Ok(agent) => agent,
        Err(report) => return vec![report],
    };
    let mut wrong = testbed.differences("large", &["facts"]).await;
    // These are delivered.
    add(ROWS + 1).await;
    wrong.extend(testbed.differences("large", &["facts"]).await);
    wrong
}

/// CREATE INDEX in this database takes 1.5 s, which is less than any other delivery may take.
const SLOW_INDEXES: &str = "CREATE FUNCTION delay() RETURNS event_trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_sleep(1.5); END';
CREATE EVENT TRIGGER delay ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION delay();
ALTER EVENT TRIGGER delay ENABLE ALWAYS";

pub(crate) async fn writers_pass_a_slow_index() -> Vec<String> {
    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE slow").await;
    let database = testbed.create("slow", "").await;
    let client = testbed.client("slow").await;
    let table = "CREATE TABLE facts (id int PRIMARY KEY, name text);
        INSERT INTO facts SELECT i, repeat('x', 100) || i FROM generate_series(1, 5000) AS i";
    run(&client, table).await;
    let _agent = match testbed.join("slow", &[]).await {
        Ok(agent) => agent,
        Err(report) => return vec![report],
    };
    let mut wrong = testbed.differences("slow", &["facts"]).await;
    let long = "INSERT INTO facts SELECT 0, string_agg(md5(i::text), '')
        FROM generate_series(1, 94) AS i";
    let too_large = [
        (long, ""),
        ("CREATE INDEX ON facts (name)", "54000"),
        ("CREATE INDEX ON facts (name) WHERE id < 7", "54000"),
        ("CREATE INDEX later ON facts (name) WHERE id > 7", ""),
        ("UPDATE facts SET id = 9999 WHERE id = 0", "54000"),
        ("DROP INDEX later", ""),
        ("CREATE UNIQUE INDEX ON facts (lower(name))", "54000"),
        ("UPDATE facts SET name = repeat('x', 175) WHERE id = 0", ""),
        (
            "CREATE UNIQUE INDEX ON facts (repeat(name, 2000)) WHERE id = 0",
            "54000",
        ),
        ("DELETE FROM facts WHERE id = 0", ""),
    ];
    check(&client, &too_large, &mut wrong).await;
    run(&database, SLOW_INDEXES).await;
    run(&client, "CREATE UNIQUE INDEX by_name ON facts (name)").await;
    let builds =
        "SELECT reason LIKE 'it builds an index%' FROM pyql.replicas WHERE engine = 'postgres'";
    check(&client, &[(builds, "t")], &mut wrong).await;
    run(&client, "INSERT INTO facts VALUES (0, 'meanwhile')").await;
    wrong.extend(testbed.differences("slow", &["facts"]).await);
    let built = "SELECT indisunique FROM pg_index WHERE indexrelid = 'by_name'::regclass";
    check(&database, &[(built, "t")], &mut wrong).await;
    wrong
}
