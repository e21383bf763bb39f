//! Large tables arrive in joined databases, and so do large transactions.

use super::{Testbed, run};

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
