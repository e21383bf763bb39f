//! What happens in a PostgreSQL source while a pushed-down query is under way.
//!
//! A lock on the table `gate` stops a query after the agent has sent it, and before its snapshot.

use futures::future::join_all;
use tokio_postgres::Client;

use super::pushdown::{INIT, on_source};
use super::{Kind, Move, STATE};
use crate::harness::query::{answer, becomes, run};
use crate::harness::testbed::Engine;
use crate::harness::tests;

const TABLES: &str = "
    CREATE TABLE gate (id int PRIMARY KEY); INSERT INTO gate VALUES (1);
    CREATE TABLE items (id int PRIMARY KEY, x int, y int);
    INSERT INTO items SELECT i, 1, 2 FROM generate_series(1, 1000) AS i;
    CREATE VIEW shown AS SELECT x AS value FROM items";

const SMALL: &str = "SELECT max(value) FROM gate, shown";
const LARGE: &str = "SELECT value, repeat('x', 2000) FROM gate, shown";

const READERS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pyql reader'";

/// The size of the agent's pool, and its connection for heartbeats.
const READERS_MAX: usize = 30 + 1;

async fn started(flags: &[&str]) -> Move {
    let mut moved = Move::new(Kind::Postgres, "shop", TABLES).await;
    moved.join(flags).await;
    moved
}

/// Returns the first value of each query. `meanwhile` gets the transaction that holds them up.
async fn racing(
    moved: &Move,
    queries: &[&str],
    meanwhile: impl AsyncFnOnce(&Client),
) -> Vec<String> {
    let direct = moved.bed.database(moved.name).await;
    let watcher = moved.bed.database(moved.name).await;
    run(&direct, "BEGIN; LOCK gate").await;
    let answers = join_all(queries.iter().map(async |sql| {
        let found = answer(&on_source(moved).await, sql).await;
        found.split(' ').next().unwrap_or_default().to_owned()
    }));
    let interfere = async {
        let waiting =
            format!("{READERS} AND wait_event = 'relation' AND query LIKE '%gate%items%'");
        becomes(&watcher, &waiting, &queries.len().to_string()).await;
        meanwhile(&direct).await;
        run(&direct, "COMMIT").await;
    };
    tokio::join!(answers, interfere).0
}

/// After the damage, the source has wrong rows. The queries must fail rather than return them.
async fn damage_is_noticed(damage: &str) {
    let moved = started(INIT).await;
    let found = racing(&moved, &[SMALL, LARGE], async |direct| {
        run(direct, damage).await
    })
    .await;
    let is_error = |state: &String| state == "57P03" || state == "55000";
    assert!(found.iter().all(is_error), "{found:?}");
}

const FOREIGN_WRITE: &str = "UPDATE pyql.guard SET refuses = false; UPDATE items SET x = 7; \
    UPDATE pyql.guard SET refuses = true";

const OLDER_STATE: &str = "SET pyql.writer = on; UPDATE items SET x = 7; \
    UPDATE pyql.source SET number = 1 WHERE name = 'position'";

const POLICY: &str = "ALTER TABLE items ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";

async fn schema_changes_come_first() {
    let moved = started(INIT).await;
    let client = moved.client().await;
    let swap = "ALTER TABLE items RENAME x TO z; ALTER TABLE items RENAME y TO x";
    let found = racing(&moved, &[SMALL, LARGE], async |_| run(&client, swap).await).await;
    assert_eq!(found, ["1", "1"], "the view keeps its column");

    // This query has locked `items` while it waits, so the agent ends it, and the node repeats it.
    let direct = moved.bed.database("shop").await;
    run(&direct, "BEGIN; LOCK gate").await;
    let source = on_source(&moved).await;
    let watcher = moved.bed.database("shop").await;
    let alter = async {
        let waiting =
            format!("{READERS} AND wait_event = 'relation' AND query LIKE '%items%gate%'");
        becomes(&watcher, &waiting, "1").await;
        run(&client, "ALTER TABLE items ADD extra int").await;
        run(&direct, "COMMIT").await;
    };
    let count = answer(&source, "SELECT count(*) FROM items, gate");
    assert_eq!(tokio::join!(count, alter).0, "1000");

    // Another program's reader stays, and the change fails.
    run(&direct, "BEGIN; SELECT FROM items").await;
    assert_eq!(
        answer(&client, "ALTER TABLE items DROP extra").await,
        "55P03"
    );
    run(&direct, "COMMIT").await;
    becomes(&client, STATE, "in_sync").await;
}

/// A query may see a write that came after its start. It shows that write only once no in-sync
/// replica lacks it.
async fn unstable_writes_are_held_back() {
    let moved = started(INIT).await;
    let mirror = moved
        .bed
        .join_new(Engine::Postgres, "mirror", "shop", &[])
        .await;
    let _agent = mirror.expect("it joins");
    let client = moved.client().await;
    let mirror = moved.bed.database("mirror").await;
    let behind = "SELECT count(*) FROM pyql.replicas WHERE state <> 'in_sync'";
    becomes(&client, behind, "0").await;
    run(&mirror, "BEGIN; LOCK items").await;
    let writer = moved.client().await;
    let found = racing(&moved, &[SMALL], async move |direct| {
        tokio::spawn(async move { answer(&writer, "UPDATE items SET x = 7 WHERE id = 1").await });
        becomes(direct, "SELECT max(x) FROM items", "7").await;
    });
    assert_eq!(found.await, ["7"]);
    assert_eq!(answer(&client, behind).await, "1");
}

async fn concurrent_updates_are_not_lost() {
    let moved = started(&["--action=init", "--no-embedded"]).await;
    // Others commit while the last form runs, after its snapshot and before the check of its position.
    let slow = "id = (SELECT min(a.id * b.id) FROM items a, items b WHERE a.id < 100)";
    let clients = ["id = 1", "id = 1", "id < 2", slow].map(async |filter| {
        let client = moved.client().await;
        for _ in 0..15 {
            run(
                &client,
                &format!("BEGIN; UPDATE items SET x = x + 1 WHERE {filter}; COMMIT"),
            )
            .await;
        }
    });
    join_all(clients).await;
    assert_eq!(answer(&moved.client().await, SMALL).await, "61");
}

async fn connections_are_bounded() {
    let moved = started(&["--action=init", "--no-embedded"]).await;
    let mut snapshots = Vec::new();
    for _ in 0..20 {
        let client = moved.client().await;
        run(
            &client,
            &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {SMALL}"),
        )
        .await;
        snapshots.push(client);
    }
    let cursors = moved.client().await;
    run(&cursors, "BEGIN").await;
    for number in 0..12 {
        let large = "SELECT repeat('x', 20000) FROM items";
        run(
            &cursors,
            &format!("DECLARE c{number} NO SCROLL CURSOR FOR {large}; FETCH c{number}"),
        )
        .await;
    }
    let bounded = format!("SELECT ({READERS}) BETWEEN 20 AND {READERS_MAX}");
    becomes(&moved.bed.database("shop").await, &bounded, "t").await;
    let client = moved.client().await;
    run(&client, "UPDATE items SET x = 7 WHERE id < 2").await;
    assert_eq!(answer(&client, SMALL).await, "7");
    assert_eq!(answer(&snapshots[0], SMALL).await, "1");
}

tests! {
    #![ignore = "run by ./test"]
    pushdown_notices_a_foreign_write: damage_is_noticed(FOREIGN_WRITE).await,
    pushdown_notices_an_older_state: damage_is_noticed(OLDER_STATE).await,
    pushdown_fails_if_a_policy_of_the_source_hides_rows: damage_is_noticed(POLICY).await,
    pushdown_gives_way_to_schema_changes: schema_changes_come_first().await,
    pushdown_holds_back_unstable_writes: unstable_writes_are_held_back().await,
    pushdown_loses_no_concurrent_update: concurrent_updates_are_not_lost().await,
    readers_of_a_server_are_bounded: connections_are_bounded().await,
}
