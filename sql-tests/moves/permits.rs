//! The permit to overwrite a source lasts exactly as long as its repair.

use super::{Kind, Move, SLEEPERS, STATE};
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)";

/// Holds up a repair at its first statement.
const HOLD: &str = "CREATE FUNCTION pyql.hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
    CREATE TRIGGER hold BEFORE DELETE ON pyql.edits EXECUTE FUNCTION pyql.hold();
    ALTER TABLE pyql.edits ENABLE ALWAYS TRIGGER hold";

const END_HOLD: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep';
    DROP FUNCTION pyql.hold CASCADE";

const EDIT: &str = "BEGIN; UPDATE pyql.guard SET refuses = false; UPDATE t SET n = 5;
    UPDATE pyql.guard SET refuses = true; COMMIT";

/// The node and the agent are killed in the middle of the copy.
async fn crash_during_a_repair() {
    let mut moved = Move::new(Kind::Postgres, "shop", TABLE).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    let mut owner = moved.direct().await;
    let server = moved.bed.database("shop").await;
    owner.run(EDIT).await;
    becomes(&client, STATE, "quarantined").await;
    owner.run(HOLD).await;
    let repair = tokio::spawn(async move { answer(&client, "CALL pyql.repair_source()").await });
    becomes(&server, SLEEPERS, "1").await;
    moved.bed.node.kill();
    moved.agent = None;
    repair.abort();
    run(&server, END_HOLD).await;
    assert_eq!(owner.run("SELECT n FROM t").await, "5");

    // The new leader first finds no agent.
    moved.bed.node.restart();
    let client = moved.client().await;
    becomes(
        &client,
        "INSERT INTO t VALUES (2, 2) ON CONFLICT DO NOTHING",
        "",
    )
    .await;
    moved.join(&["--action=init"]).await;
    becomes(&client, STATE, "in_sync").await;
    assert_eq!(owner.run("SELECT n FROM t ORDER BY id").await, "1 2");

    owner.run(EDIT).await;
    eventually("the source is quarantined again", async || {
        assert_eq!(owner.run("SELECT DISTINCT n FROM t").await, "5");
        answer(&client, STATE).await == "quarantined"
    })
    .await;
}

tests! {
    #![ignore = "run by ./test"]
    permit_of_a_repair_outlasts_crashes_and_ends_with_the_repair: crash_during_a_repair().await,
}
