//! Exported snapshots, on which the jobs of `pg_dump -j` depend, and `transaction_timeout`.

use tokio_postgres::Client;

use super::{finish, program};
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
const SUM: &str =
    "SELECT count(*), sum(n) FROM (TABLE a UNION ALL TABLE b UNION ALL TABLE c UNION ALL TABLE d)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn parallel_dump_through_follower_reads_one_snapshot() {
    let group = Group::start(3).await;
    let follower = &group.nodes[1];
    let exporter = follower.client().await;
    let writer = group.nodes[2].client().await;
    for table in ["a", "b", "c", "d"] {
        let create = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, n int); INSERT INTO {table} SELECT generate_series(1, 1000), 1"
        );
        run(&writer, &create).await;
    }
    let name = answer(
        &exporter,
        &format!(
            "SET idle_in_transaction_session_timeout = 0; {BEGIN}; SELECT pg_export_snapshot()"
        ),
    )
    .await;
    run(
        &writer,
        "UPDATE a SET n = 0 WHERE id = 1; DELETE FROM d WHERE id < 9",
    )
    .await;
    let path = group.directory.path().join("dump");
    let dump = ["-j4", "-Fd", "--snapshot", &name, "company", "-f"];
    finish(program(follower, "pg_dump").args(dump).arg(&path)).expect("it is dumped");
    run(&writer, "CREATE DATABASE restored").await;
    finish(
        program(follower, "pg_restore")
            .args(["-j4", "-d", "restored"])
            .arg(&path),
    )
    .expect("it is restored");
    let restored = follower.client_as("demo", "demo1234", "restored").await;
    assert_eq!(
        answer(&restored.expect("it exists"), SUM).await,
        "4000 4000"
    );

    // An imported snapshot outlasts its exporter, and still finds conflicts.
    let import = format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'");
    run(&writer, &import).await;
    importer_waits_for_cursor(&exporter, &writer).await;
    run(&exporter, "COMMIT").await;
    assert_eq!(answer(&exporter, &import).await, "42704");
    assert_eq!(answer(&writer, SUM).await, "4000 4000");
    assert_eq!(
        answer(&writer, "UPDATE a SET n = 2 WHERE id = 1").await,
        "40001"
    );

    transactions_time_out([
        follower.client().await,
        follower.client().await,
        follower.client().await,
    ])
    .await;
}

/// A query that waits for the shared snapshot can be cancelled, and does not disturb the cursor.
async fn importer_waits_for_cursor(exporter: &Client, importer: &Client) {
    run(
        exporter,
        "DECLARE endless CURSOR FOR SELECT a.n FROM a, b, c; FETCH endless",
    )
    .await;
    run(importer, "SAVEPOINT before; SET statement_timeout = 200").await;
    assert_eq!(answer(importer, SUM).await, "57014");
    run(importer, "ROLLBACK TO before").await;
    let (sum, next) = tokio::join!(
        answer(importer, SUM),
        answer(exporter, "FETCH endless; CLOSE endless")
    );
    assert_eq!((&*sum, &*next), ("4000 4000", "1"));
}

async fn transactions_time_out([busy, idle, other]: [Client; 3]) {
    run(&busy, "SET transaction_timeout = 50").await;
    assert_eq!(answer(&busy, "SELECT pg_sleep(600)").await, "25P04");
    run(&idle, "SET idle_in_transaction_session_timeout = 0").await;
    run(
        &idle,
        "BEGIN; UPDATE b SET n = 5 WHERE id = 1; SET LOCAL transaction_timeout = 50",
    )
    .await;
    becomes(
        &other,
        "SELECT n FROM b WHERE id = 1 FOR UPDATE NOWAIT",
        "1",
    )
    .await;
}
