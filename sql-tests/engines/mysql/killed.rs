//! The server is killed at each step of a schema change. It is the only replica, so no copy
//! can repair what the change has left.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::engines::network::found;
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::replicas::Told;
use crate::harness::sampling::sample;
use crate::harness::testbed::{Engine, Testbed};

/// Without `PYQL_TEST_ALL`, one of so many steps is tried. The seed chooses which.
const STRIDE: u64 = 7;

const TABLES: &str = "
CREATE TABLE converted AS SELECT i AS id, 0::int8 AS v FROM generate_series(1, 100) AS i;
CREATE TABLE even AS SELECT 0 AS v; CREATE TABLE odd AS SELECT 1 AS v; CREATE TABLE made AS SELECT 0 AS v";

/// Each number is 0 if every migration was applied once or not at all.
const DIFFERENCES: &str = "SELECT (SELECT sum(v) FROM converted) - 100 * n, (SELECT v FROM even) - n % 2,
    (SELECT v FROM made) - n, (SELECT count(*) FROM idle) - 500 FROM (SELECT count(*) AS n FROM marks) AS m";

/// A transaction that alters, rewrites, renames, drops, creates and fills tables.
fn migration(step: u64) -> String {
    format!(
        "ALTER TABLE idle ADD c{step} int DEFAULT 1; ALTER TABLE converted ALTER v TYPE int8 USING v + 1;
         ALTER TABLE even RENAME TO other; ALTER TABLE odd RENAME TO even; ALTER TABLE other RENAME TO odd;
         INSERT INTO marks VALUES ({step}); DROP TABLE made; CREATE TABLE made AS SELECT count(*) AS v FROM marks"
    )
}

pub(crate) async fn killed_at_each_step(seed: u64) -> Vec<String> {
    let testbed = Testbed::with(Engine::Mysql).await;
    let proxied = found(&testbed, "steps", false).await;
    let client = testbed.client("steps").await;
    run(&client, TABLES).await;
    let mut wrong = Vec::new();
    for step in sample(0.., STRIDE as usize) {
        run(&client, &format!("BEGIN; {}", migration(step))).await;
        let (tell, reached) = oneshot::channel();
        *proxied.behind.countdown.lock() = Some((step, tell));
        let commit = async {
            let told = Told::of(&client.batch_execute("COMMIT").await);
            (told, proxied.behind.countdown.lock().take().is_some())
        };
        let kill = async {
            if reached.await.is_ok() {
                // Before, in or after the statement.
                std::thread::sleep(Duration::from_micros(500 << ((seed / STRIDE + step) % 6)));
                testbed.mysql().crash();
            }
        };
        let ((told, is_last), ()) = tokio::join!(commit, kill);
        becomes(
            &client,
            "UPDATE idle SET v = 'again' WHERE id = 1 RETURNING id",
            "1",
        )
        .await;
        let is_applied = answer(
            &client,
            &format!("SELECT count(*) FROM marks WHERE id = {step}"),
        )
        .await
            == "1";
        println!("step {step}: {told:?}, applied: {is_applied}");
        if matches!(
            (told, is_applied),
            (Told::Done, false) | (Told::Refused, true)
        ) {
            wrong.push(format!("step {step}: the client was told something else"));
        }
        let added = format!("SELECT sum(c{step}) FROM idle");
        let sum = if is_applied { "500" } else { "42703" };
        check(
            &client,
            &[(DIFFERENCES, "0 0 0 0"), (&added, sum)],
            &mut wrong,
        )
        .await;
        let tables = ["idle", "converted", "even", "odd", "made", "marks"];
        wrong.extend(testbed.differences("steps", &tables).await);
        if is_last || !wrong.is_empty() {
            break;
        }
    }
    let spare = testbed.mysql().run("steps", "SHOW TABLES LIKE '%spare%'");
    wrong.extend((!spare.is_empty()).then(|| format!("tables are left: {spare}")));
    wrong
}
