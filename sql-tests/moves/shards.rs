//! One database gives `orders` and `events` to two data clusters of the same names.

use std::process::Command;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::{Kind, Move, PHASE, STATE, failure, output, refused};
use crate::harness::agent::Agent;
use crate::harness::query::{answer, becomes, run};
use crate::harness::replicas::Told;
use crate::harness::sampling::rotate;
use crate::harness::wait::{LOOK_EVERY, REACH_MAX, eventually};
use crate::harness::{seed, tests};

const TABLES: &str = "CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE TABLE events (id int, n int);
    CREATE TABLE unlisted (id int PRIMARY KEY); INSERT INTO orders VALUES (0, 1);
    INSERT INTO events WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 900) SELECT i, 1 FROM s";

impl Move {
    /// Starts an agent that gives tables to a data cluster.
    fn give(&self, cluster: &str, tables: &str, more: &[&str]) -> Agent {
        let node = self.bed.node.url();
        let joins = ["--cluster-svc", &node, "--join-token", &self.bed.token];
        let gives = ["--action=init", "--database", cluster, "--tables", tables];
        self.bed
            .serve(&self.url(), cluster, &[&joins[..], &gives, more].concat())
    }

    /// Gives a table to the data cluster of its name, and waits for that.
    async fn shard(&self, table: &str) -> Agent {
        let mut agent = self.give(table, table, &[]);
        agent.says("It joined").await.expect("it can join");
        agent
    }

    /// Checks that a table is written through its data cluster, and only that way.
    async fn assert_served(&self, table: &str) {
        let client = self.bed.client(table).await;
        let mut direct = self.direct().await;
        let sum = format!("SELECT count(*), sum(n) FROM {table}");
        let write = format!("UPDATE {table} SET n = n + 1 WHERE id < 2");
        run(&client, &write).await;
        becomes(&client, STATE, "in_sync").await;
        assert_eq!(direct.run(&sum).await, answer(&client, &sum).await);
        refused(
            direct.answer(&write).await,
            &format!("database {table} of pyql"),
        );
    }

    fn own(&self, table: &str) -> String {
        let prefix = if self.kind == Kind::Postgres {
            "pyql."
        } else {
            "_pyql_"
        };
        format!("{prefix}{table}")
    }

    fn leave(&self, cluster: &str) {
        let said = self.command("move", &["--database", cluster, "remove"]);
        assert!(
            said.as_ref()
                .is_ok_and(|output| !output.contains("not given back")),
            "{said:?}"
        );
    }
}

pub(crate) async fn two_data_clusters(kind: Kind) {
    let moved = Move::new(kind, "shop", TABLES).await;
    let before = moved.dump().await;
    let mut direct = moved.direct().await;
    let _agents = [moved.shard("orders").await, moved.shard("events").await];
    let orders = moved.bed.client("orders").await;
    let events = moved.bed.client("events").await;
    moved.assert_served("orders").await;
    moved.assert_served("events").await;
    direct.run("INSERT INTO unlisted VALUES (1)").await;
    assert_eq!(answer(&orders, "SELECT * FROM events").await, "42P01");

    run(&events, "CREATE TABLE later (id int PRIMARY KEY)").await;
    becomes(&events, STATE, "in_sync").await;
    let record = format!(
        "SELECT data_cluster, table_names FROM {} ORDER BY shard",
        moved.own("shards")
    );
    assert_eq!(
        direct.run(&record).await,
        "orders orders events events\nlater"
    );
    refused(
        failure(&orders, "CREATE TABLE later (id int PRIMARY KEY)").await,
        "later",
    );
    for tables in ["ALL", "unlisted,later"] {
        let joined = moved.give("third", tables, &[]).says("It joined").await;
        refused(joined.map(|()| String::new()), "database \"events\"");
    }
    run(&events, "DROP TABLE later").await;
    if kind == Kind::Postgres {
        second_shard_keeps_to_itself(&moved, &events).await;
    }

    run(&orders, "CALL pyql.cutback()").await;
    moved.assert_served("events").await;
    run(&events, "CALL pyql.cutback()").await;
    direct.run("INSERT INTO orders VALUES (5, 5)").await;
    run(&orders, "CALL pyql.cutover()").await;
    direct.run("DELETE FROM events WHERE id > 3").await;
    if kind == Kind::Postgres {
        let slots = "SELECT left(slot_name, 14) FROM pg_replication_slots WHERE NOT temporary";
        assert_eq!(direct.run(slots).await, "pyql_s1_source");
    }
    run(&events, "CALL pyql.cutover()").await;
    moved.assert_served("orders").await;

    moved.leave("orders");
    direct.run("DELETE FROM orders").await;
    moved.assert_served("events").await;
    run(&events, "TRUNCATE events").await;
    becomes(&events, STATE, "in_sync").await;
    moved.leave("events");
    assert_eq!(moved.dump().await, before);
}

async fn second_shard_keeps_to_itself(moved: &Move, events: &Client) {
    run(events, "CREATE TABLE \"x\norders\" ()").await;
    becomes(events, STATE, "in_sync").await;
    let names = "SELECT table_names FROM pyql.shards WHERE shard = 1";
    assert_eq!(moved.direct().await.run(names).await, "events\nx\\norders");
    run(events, "DROP TABLE \"x\norders\"").await;
    run(events, "CREATE USER eve PASSWORD 'eve-12345'").await;
    let flags = format!(
        "--cluster-svc {} --user eve --password eve-12345 --action init --database of_eve --tables unlisted",
        moved.bed.node.url()
    );
    let mut agent = moved.bed.serve(
        &moved.url(),
        "of_eve",
        &flags.split(' ').collect::<Vec<_>>(),
    );
    let joined = agent.says("It joined").await;
    refused(joined.map(|()| String::new()), "shard of another owner");
}

/// A pushdown must find the hidden keys of the deleted rows among those of its own shard.
async fn pending_rows() {
    let moved = Move::new(Kind::Postgres, "shop", TABLES).await;
    let _first = moved.shard("orders").await;
    let mut second = moved.give("events", "events", &["--no-embedded"]);
    second.says("It joined").await.expect("it can join");
    let sql = "BEGIN; DELETE FROM events WHERE id = 1; SELECT count(*) FROM events";
    assert_eq!(answer(&moved.bed.client("events").await, sql).await, "899");
}

async fn shared_sequence() {
    let moved = Move::new(
        Kind::Postgres,
        "shop",
        &format!("{TABLES}; CREATE SEQUENCE s"),
    )
    .await;
    let _agents = [moved.shard("orders").await, moved.shard("events").await];
    for (cluster, drawn) in [("orders", "1"), ("events", "42P01")] {
        let client = moved.bed.client(cluster).await;
        assert_eq!(answer(&client, "SELECT nextval('s')").await, drawn);
    }
}

/// The owner swaps the names of two tables, so that each data cluster would write to the other's.
async fn swapped_tables(kind: Kind) {
    let same = "CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE TABLE events (id int PRIMARY KEY, n int);
        INSERT INTO events VALUES (1, 1)";
    let moved = Move::new(kind, "shop", same).await;
    let agents = [moved.shard("orders").await, moved.shard("events").await];
    let orders = moved.bed.client("orders").await;
    let mut direct = moved.direct().await;
    direct
        .run("ALTER TABLE orders RENAME TO former; ALTER TABLE events RENAME TO orders")
        .await;
    answer(&orders, "INSERT INTO orders VALUES (2, 2)").await;
    becomes(&orders, STATE, "quarantined").await;
    assert!(failure(&orders, "CALL pyql.repair_source()").await.is_err());
    assert_eq!(direct.run("SELECT id FROM orders").await, "1");
    direct
        .run("ALTER TABLE orders RENAME TO events; ALTER TABLE former RENAME TO orders")
        .await;

    drop(agents);
    let release = |flags: &[&str]| moved.bed.serve(&moved.url(), "new", flags);
    assert!(release(&["--release"]).says("is ready").await.is_err());
    release(&["--release", "--database=orders"])
        .says("is ready")
        .await
        .expect("it releases");
    direct.run("INSERT INTO orders VALUES (3, 3)").await;
    refused(direct.answer("DELETE FROM events").await, "is a replica");
    output(Command::new(crate::program()).args(["release", "--force", "--db", &moved.url()]))
        .expect("it releases");
    direct.run("DELETE FROM events").await;
    assert!(!moved.dump().await.contains("pyql"));
}

/// One agent serves two shards of a file, and another file.
pub(crate) async fn one_agent() {
    let mut moved = Move::new(
        Kind::File,
        "other",
        "CREATE TABLE stocks (id int PRIMARY KEY, n int)",
    )
    .await;
    let other = moved.url();
    moved.create("shop", TABLES).await;
    let url = moved.url();
    let more = [
        "--db",
        &url,
        "--database=events",
        "--tables=events",
        "--db",
        &other,
        "--database=stocks",
        "--tables=ALL",
        "--local-user=ann",
        "--local-password=secret",
    ];
    let mut agent = moved.give("orders", "orders", &more);
    agent
        .says("It joined database stocks")
        .await
        .expect("all join");
    drop(agent);
    let mut releasing = moved.bed.serve(&url, "orders", &["--release"]);
    refused(
        releasing.says("is ready").await.map(|()| String::new()),
        "--database",
    );
    // The database alone tells which shard is whose.
    std::fs::remove_dir_all(moved.bed.directory.path().join("orders")).expect("it exists");
    let mut agent = moved.give("orders", "orders", &more);
    agent
        .says("It joined database stocks")
        .await
        .expect("all return");
    moved.assert_served("orders").await;
    moved.leave("orders");
    moved.assert_served("events").await;
    let stocks = moved.bed.client("stocks").await;
    run(&stocks, "INSERT INTO stocks VALUES (1, 4711)").await;
    becomes(&stocks, STATE, "in_sync").await;
    let address = answer(
        &stocks,
        "SELECT address FROM pyql.replicas JOIN pyql.source USING (endpoint)",
    )
    .await;
    let rows = format!("http://{address}/db/%6Fther/table/stocks");
    let rows =
        output(Command::new("curl").args(["-sS", "--noproxy", "*", "--user", "ann:secret", &rows]));
    assert!(
        rows.as_ref().is_ok_and(|rows| rows.contains("4711")),
        "{rows:?}"
    );
}

/// A seed with `DB_NAMES=a,b` has one list for both files. The second file is lost, and has a second shard.
async fn seed_with_two_databases() {
    let mut moved = Move::new(
        Kind::File,
        "other",
        "CREATE TABLE stocks (n int); INSERT INTO stocks VALUES (7)",
    )
    .await;
    moved.create("shop", TABLES).await;
    let directory = moved.bed.directory.path();
    let node = moved.bed.node.url();
    let start = async || {
        let mut agent = Agent::spawn(|command| {
            command
                .current_dir(directory)
                .envs([("DB_TYPE", "sqlite3"), ("DB_NAMES", "other.db,shop.db")])
                .args([
                    "--data=seed",
                    "--action=init",
                    "--database=orders",
                    "--tables=orders,stocks",
                    "--refill",
                ])
                .args(["--cluster-svc", &node, "--join-token", &moved.bed.token])
        });
        agent.says("It joined").await.expect("the first file joins");
        eventually("the second file joins", async || {
            let said = agent.log.text();
            if said.matches("It joined").count() == 2 {
                Ok(())
            } else {
                Err(said)
            }
        })
        .await;
        agent
    };
    let agents = [moved.shard("events").await, start().await];
    let orders = moved.bed.client("orders").await;
    let events = moved.bed.client("events").await;
    let both = "SELECT orders.n, stocks.n FROM orders, stocks";
    assert_eq!(answer(&orders, both).await, "1 7");
    eventually("the agent has stored the definitions", async || {
        let stored = std::fs::read(directory.join("seed/replica-1/source"));
        stored.is_ok_and(|content| String::from_utf8_lossy(&content).contains("orders"))
    })
    .await;

    drop(agents);
    for file in ["shop.db", "shop.db-wal", "shop.db-shm"] {
        let _ = std::fs::remove_file(directory.join(file));
    }
    let _agents = [start().await, moved.shard("events").await];
    run(&orders, "UPDATE orders SET n = 2").await;
    becomes(&orders, STATE, "in_sync in_sync").await;
    assert_eq!(moved.direct().await.run(both).await, "2 7");
    becomes(&events, STATE, "quarantined").await;
    run(&events, "CALL pyql.repair_source()").await;
    moved.assert_served("events").await;
}

/// What `pyql.source` shows during a join, in this order. A file has no snapshot to wait for.
const STEPS: [&[&str]; 7] = [
    &["importing"],
    &["waiting for open", "closing the guard"],
    &["copying"],
    &["creating indexes"],
    &["verifying", "preparing the cutover"],
    &["cutting over"],
    &["serving"],
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    JoiningAgent,
    Node,
    OtherAgent,
    Server,
}

const VICTIMS: [Victim; 4] = [
    Victim::JoiningAgent,
    Victim::Node,
    Victim::OtherAgent,
    Victim::Server,
];

/// Waits for a step, or for a later step if it was shorter than a query.
async fn reach(client: &Client, step: usize) -> String {
    let began = Instant::now();
    loop {
        let seen = answer(client, "SELECT phase, activity FROM pyql.source").await;
        if STEPS[step..]
            .concat()
            .iter()
            .any(|name| seen.contains(name))
        {
            return seen;
        }
        assert!(began.elapsed() < REACH_MAX, "the join stays at {seen}");
    }
}

/// Inserts orders until the row 0 is gone. Returns how many there may be.
async fn write_orders(client: Client, victim: Victim) -> [u32; 2] {
    let mut count = 0;
    while answer(&client, "SELECT count(*) FROM orders WHERE id = 0").await != "0" {
        let result = client
            .batch_execute(&format!("INSERT INTO orders VALUES ({}, 0)", count + 1))
            .await;
        if result.is_err() {
            assert_eq!(victim, Victim::Node, "{result:?}");
            return [count, count + u32::from(Told::of(&result) == Told::Unknown)];
        }
        count += 1;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    [count; 2]
}

async fn join_survives(kind: Kind, victim: Victim, step: usize) {
    let durable = ["--innodb-flush-log-at-trx-commit=1", "--sync-binlog=1"];
    let mut moved = Move::with_options(kind, "shop", TABLES, &durable).await;
    let before = moved.dump().await;
    moved.agent = Some(moved.shard("orders").await);
    moved.bed.create_cluster("events", "SELECT 1").await;
    let watcher = moved.bed.client("events").await;
    let writer = tokio::spawn(write_orders(moved.bed.client("orders").await, victim));
    let mut joining = moved.give("events", "events", &[]);
    let seen = reach(&watcher, step).await;
    println!("{kind:?}: killing {victim:?} for step {step}, at {seen}");
    match victim {
        Victim::JoiningAgent => joining.signal("-KILL"),
        Victim::Node => {
            moved.bed.node.kill();
            moved.bed.node.restart();
        }
        Victim::OtherAgent => {
            moved.agent = None;
            moved.agent = Some(moved.shard("orders").await);
        }
        Victim::Server => match moved.bed.server.get_mut() {
            Some(server) => server.crash("-KILL", Duration::ZERO).await,
            None => moved.bed.mysql().crash(),
        },
    }
    if victim == Victim::JoiningAgent {
        joining.child.wait().expect("it ends");
    }
    let orders = moved.bed.client("orders").await;
    let events = moved.bed.client("events").await;
    eventually("the second data cluster serves", async || {
        // A supervisor would do the same.
        if !matches!(joining.child.try_wait(), Ok(None)) {
            joining = moved.give("events", "events", &[]);
        }
        // A restarted node has another port, at which the agent cannot ask for the result.
        let knows = victim == Victim::Node || joining.log.text().contains("It joined");
        knows && answer(&events, PHASE).await == "serving"
    })
    .await;
    run(
        &orders,
        "INSERT INTO orders VALUES (-1, 0); DELETE FROM orders WHERE id = 0",
    )
    .await;
    let possible = writer
        .await
        .expect("no write fails")
        .map(|count| count.to_string());
    let count = answer(&orders, "SELECT count(*) FROM orders WHERE id > 0").await;
    assert!(possible.contains(&count), "{count}, not {possible:?}");
    assert_eq!(
        answer(&events, "SELECT count(*), sum(id) FROM events").await,
        "900 405450"
    );
    for table in ["events", "orders"] {
        moved.assert_served(table).await;
        moved.leave(table);
    }
    assert_eq!(moved.dump().await, before);
}

async fn join_survives_all_kills(kind: Kind) {
    for victim in VICTIMS {
        if (kind, victim) != (Kind::File, Victim::Server) {
            for step in 0..STEPS.len() {
                join_survives(kind, victim, step).await;
            }
        }
    }
}

tests! {
    #![ignore = "run by ./test"]
    transaction_in_a_second_shard_sees_its_own_deletes: pending_rows().await,
    only_one_shard_draws_from_a_sequence: shared_sequence().await,
    mysql_or_sqlite_gives_tables_to_two_data_clusters: rotate(Kind::MYSQL_AND_FILE, two_data_clusters),
    shard_leaves_other_shards_alone: rotate(Kind::POSTGRES_AND_FILE, swapped_tables),
    seed_with_two_databases_joins_and_is_refilled: seed_with_two_databases().await,
    // The numbers of victims and steps have no common factor, so the seeds reach every pair.
    second_shard_joins_despite_a_kill:
        join_survives(Kind::Postgres, VICTIMS[seed() as usize % VICTIMS.len()], seed() as usize % STEPS.len()).await,
}

tests! {
    #![ignore = "run by ./test all"]
    shard_on_mysql_leaves_other_shards_alone_nightly: swapped_tables(Kind::Mysql).await,
    second_shard_on_postgresql_survives_all_kills_nightly: join_survives_all_kills(Kind::Postgres).await,
    second_shard_on_mysql_survives_all_kills_nightly: join_survives_all_kills(Kind::Mysql).await,
    second_shard_in_sqlite_survives_all_kills_nightly: join_survives_all_kills(Kind::File).await,
}
