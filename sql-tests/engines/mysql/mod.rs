//! MariaDB as a replica: clients of a data cluster that lives on it, and its faults.

mod killed;
mod leaving;
mod limits;
mod moving;

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::Duration;

use super::external_only::{consists_of, look_ups};
use super::faults::{self, Load, changed, found, leaves, repaired};
use crate::harness::query::{becomes, check, run};
use crate::harness::sandbox;
use crate::harness::testbed::{Engine, Testbed};
use crate::sql::property;
pub(crate) use killed::killed_at_each_step;
pub(crate) use leaving::leave_and_return;
pub(crate) use moving::move_and_return;

/// How long clients write in the test of random transactions.
const WRITING: Duration = Duration::from_secs(3);

/// Fails if the server has refused a statement, which a repair may have hidden. Snapshots
/// that a schema change ends are no failures.
pub(crate) fn has_not_failed() -> Result<(), String> {
    let mut refusals = ["10", "11", "12", "136", "14", "3", "4"].iter();
    if refusals.any(|start| sandbox::has_logged(&format!("MySQL error {start}"))) {
        Err("the MySQL replica has failed".to_owned())
    } else {
        Ok(())
    }
}

pub(crate) async fn clients_alone(seed: u64) -> Vec<String> {
    let testbed = Testbed::with(Engine::Mysql).await;
    let joined = testbed
        .join_new(Engine::Mysql, "solo", "solo", &["--no-embedded"])
        .await;
    let _agent = joined.expect("it can join");
    let client = testbed.client("solo").await;
    consists_of(&client, "mysql in_sync").await;
    let mut wrong = look_ups(&testbed, &client).await;
    wrong.extend(property::run(async || testbed.client("solo").await, seed, WRITING).await);
    wrong.extend(has_not_failed().err());
    wrong
}

pub(crate) async fn faults_lose_nothing() -> Vec<String> {
    let testbed = Testbed::with(Engine::Mysql).await;
    let (killed, stopped, locked, restored) = tokio::join!(
        faults::killed(&testbed),
        faults::stopped(&testbed),
        locked(&testbed),
        restored(&testbed)
    );
    let changes = [
        ("edited", "UPDATE idle SET v = 'changed' WHERE id = 77"),
        ("truncated", "TRUNCATE idle"),
        ("dropped", "DROP TABLE marks"),
        ("narrowed", "ALTER TABLE counters DROP v"),
        ("unplaced", "DELETE FROM _pyql_position"),
        (
            "stateless",
            "DROP TABLE _pyql_position, _pyql_schema, _pyql_edits",
        ),
    ];
    let changes =
        futures::future::join_all(changes.map(|(name, sql)| changed(&testbed, name, sql))).await;
    let mut wrong = [killed, stopped, locked, restored, changes.concat()].concat();
    wrong.extend(interrupted(&testbed).await);
    let _agent = found(&testbed, "crashed").await;
    let load = Load::start(&testbed, "crashed", 0).await;
    testbed.mysql().crash();
    wrong.extend(repaired(&testbed, "crashed", load).await);
    wrong
}

/// The agent beside the only replica is killed and started at once, now and then between a
/// commit and its answer.
pub(crate) async fn quick_restarts() -> Vec<String> {
    const RESTARTS: usize = 12;
    let testbed = Testbed::with(Engine::Mysql).await;
    let mut agent = found(&testbed, "quick").await;
    let client = testbed.client("quick").await;
    run(&client, "CALL pyql.set_embedded(false)").await;
    consists_of(&client, "mysql in_sync").await;
    let load = Load::start(&testbed, "quick", 0).await;
    for _ in 0..RESTARTS {
        drop(agent);
        agent = testbed
            .join("quick", &["--no-embedded"])
            .await
            .expect("it joins again");
        becomes(
            &client,
            "UPDATE idle SET v = 'again' WHERE id = 1 RETURNING id",
            "1",
        )
        .await;
    }
    let ended = tokio::time::timeout(
        crate::harness::wait::REACH_MAX,
        repaired(&testbed, "quick", load),
    )
    .await;
    ended.expect("every client gets an answer")
}

async fn restored(testbed: &Testbed) -> Vec<String> {
    let _agent = found(testbed, "restored").await;
    let dump = testbed
        .mysql()
        .client("mariadb-dump")
        .args(["--single-transaction", "--hex-blob", "restored"])
        .output();
    let dump = String::from_utf8_lossy(&dump.expect("it is installed").stdout).into_owned();
    let load = Load::start(testbed, "restored", 0).await;
    // It may fail halfway, because the agent makes the tables again.
    if let Err(error) = testbed.mysql().rows("restored", &dump) {
        println!("restored: {error}");
    }
    leaves(testbed, "restored").await;
    repaired(testbed, "restored", load).await
}

/// A reader is interrupted while it parses a trigger, after which MariaDB refuses writes to the table.
async fn interrupted(testbed: &Testbed) -> Vec<String> {
    let _agent = found(testbed, "interrupted").await;
    let load = Load::start(testbed, "interrupted", 0).await;
    let body = "SET @a = 1;".repeat(10_000);
    let trigger = format!(
        "DELIMITER //\nCREATE TRIGGER mine BEFORE UPDATE ON idle FOR EACH ROW BEGIN {body} END//"
    );
    testbed.mysql().run("interrupted", &trigger);
    let read = "FLUSH TABLES idle; \
        /*M! SET STATEMENT max_statement_time = 0.002 FOR */ SELECT count(*) FROM idle";
    let _ = testbed.mysql().rows("interrupted", read);
    let client = testbed.client("interrupted").await;
    run(&client, "UPDATE idle SET v = 'after' WHERE id = 1").await;
    repaired(testbed, "interrupted", load).await
}

/// An idle transaction has read a table that the data cluster changes.
async fn locked(testbed: &Testbed) -> Vec<String> {
    let _agent = found(testbed, "locked").await;
    let load = Load::start(testbed, "locked", 0).await;
    let client = testbed.client("locked").await;
    let mut reader = testbed.mysql().client("mariadb");
    reader
        .args(["--unbuffered", "--skip-column-names", "locked"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut reader = reader.spawn().expect("it is installed");
    let mut lines = BufReader::new(reader.stdout.take().expect("it is piped")).lines();
    let mut ask = |sql: &str| {
        writeln!(reader.stdin.as_ref().expect("it is piped"), "{sql};").expect("it reads");
        lines.next().expect("it answers").expect("it is text")
    };
    let read = "BEGIN; SELECT connection_id() FROM idle LIMIT 1";
    let named = format!(
        "SELECT count(*) FROM pyql.replicas WHERE reason LIKE '%connection {} %'",
        ask(read)
    );
    run(&client, "ALTER TABLE idle ADD COLUMN w int DEFAULT 3").await;
    becomes(&client, &named, "1").await;
    ask("COMMIT; SELECT 1");
    let mut wrong = repaired(testbed, "locked", load).await;
    // The only replica refuses the change instead.
    run(&client, "CALL pyql.set_embedded(false)").await;
    consists_of(&client, "mysql in_sync").await;
    ask(read);
    check(&client, &[("ALTER TABLE idle DROP w", "55P03")], &mut wrong).await;
    becomes(
        &client,
        "UPDATE idle SET w = 4 WHERE id = 1 RETURNING w",
        "4",
    )
    .await;
    reader.wait().expect("it ends with its input");
    wrong
}
