//! Two sources in one data cluster: processes are killed while the second source joins, and each
//! source refuses rows.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio_postgres::Client;

use super::direct::Direct;
use super::{Kind, Move};
use crate::harness::agent::Agent;
use crate::harness::query::{answer, becomes, run};
use crate::harness::replicas::Told;
use crate::harness::wait::{LOOK_EVERY, REACH_MAX, eventually};
use crate::harness::{seed, tests};

const STOCKS: &str =
    "CREATE TABLE stocks (id int PRIMARY KEY, n int); INSERT INTO stocks VALUES (0, 1)";
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE TABLE unlisted (n int);
    INSERT INTO orders WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 900) SELECT i, i FROM s";
const ALL_ORDERS: &str = "SELECT count(*), sum(n) FROM orders";
const STATES: &str = "SELECT state FROM pyql.replicas";
const WHOLE: &str = "in_sync in_sync in_sync";

/// The activities in `pyql.source` during the join, in their order.
const STEPS: [&str; 5] = [
    "waiting for the replica",
    "reading definitions",
    "closing the guard",
    "copying table",
    "creating indexes",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    JoiningAgent,
    Node,
    FirstAgent,
    JoiningServer,
}

const VICTIMS: [Victim; 4] = [
    Victim::JoiningAgent,
    Victim::Node,
    Victim::FirstAgent,
    Victim::JoiningServer,
];

/// A SQLite file with `stocks`, and the database of `second` with `orders`.
struct TwoSources {
    first: Option<Agent>,
    second: Move,
}

impl TwoSources {
    /// Only the first source joins.
    async fn start(kind: Kind) -> TwoSources {
        let durable = ["--innodb-flush-log-at-trx-commit=1", "--sync-binlog=1"];
        let second = Move::with_options(kind, "shop", ORDERS, &durable).await;
        let mut both = TwoSources {
            first: None,
            second,
        };
        both.in_first().await.run(STOCKS).await;
        both.start_first();
        let agent = both.first.as_mut().expect("it was started");
        agent.says("It joined").await.expect("it can join");
        both
    }

    fn first_url(&self) -> String {
        format!("sqlite:{}", self.second.bed.file("first").display())
    }

    async fn in_first(&self) -> Direct {
        Direct::open(&self.first_url()).await.expect("it opens")
    }

    fn agent(&self, url: &str, table: &str) -> Agent {
        let bed = &self.second.bed;
        let node = bed.node.url();
        let joins = ["--cluster-svc", &node, "--join-token", &bed.token];
        let brings = ["--database=shop", "--action=init", "--tables", table];
        bed.serve(url, table, &[joins, brings].concat())
    }

    fn start_first(&mut self) {
        self.first = None;
        self.first = Some(self.agent(&self.first_url(), "stocks"));
    }

    fn start_second(&mut self) {
        self.second.agent = None;
        self.second.agent = Some(self.agent(&self.second.url(), "orders"));
    }

    async fn kill(&mut self, victim: Victim) {
        let bed = &mut self.second.bed;
        match victim {
            Victim::Node => {
                bed.node.kill();
                bed.node.restart();
            }
            Victim::JoiningServer => match bed.server.get_mut() {
                Some(server) => server.crash("-KILL", Duration::ZERO).await,
                None => bed.mysql().crash(),
            },
            Victim::JoiningAgent => self.start_second(),
            Victim::FirstAgent => self.start_first(),
        }
    }

    /// Waits for the end of the join, and restarts a joining agent that exits, as a supervisor would.
    async fn joined(&mut self) -> Client {
        let client = self.second.client().await;
        eventually("the second source has joined", async || {
            let agent = self.second.agent.as_mut().expect("it was started");
            if !matches!(agent.child.try_wait(), Ok(None)) {
                self.start_second();
            }
            let orders = answer(&client, ALL_ORDERS).await;
            assert!(
                !orders.contains(' ') || orders == "900 405450",
                "a part is visible: {orders}"
            );
            let states = answer(&client, STATES).await;
            if orders.contains(' ') && states == WHOLE {
                Ok(())
            } else {
                Err(format!("{orders}, {states}"))
            }
        })
        .await;
        client
    }

    async fn assert_everywhere(&self, client: &Client, sql: &str, expected: &str) {
        assert_eq!(answer(client, sql).await, expected, "{sql}");
        assert_eq!(self.in_first().await.run(sql).await, expected, "{sql}");
        assert_eq!(self.second.direct().await.run(sql).await, expected, "{sql}");
    }
}

/// Waits until the join has reached a step. Returns the step that it has seen, which is a later one
/// if the step was shorter than a query.
async fn reach(client: &Client, step: usize) -> &'static str {
    let began = Instant::now();
    loop {
        let activity = answer(
            client,
            "SELECT activity, to_regclass('orders') FROM pyql.source",
        )
        .await;
        if let Some(seen) = STEPS
            .into_iter()
            .skip(step)
            .find(|name| activity.contains(name))
        {
            return seen;
        }
        if activity.ends_with(" orders") {
            return "the end";
        }
        assert!(began.elapsed() < REACH_MAX, "the join stays at {activity}");
    }
}

/// Inserts into `stocks` until `orders` exists. Returns the number of acknowledged rows, and whether
/// one more row may exist. Only the loss of the node may fail a write.
async fn write_stocks(client: Client, victim: Victim) -> (u32, bool) {
    let mut count = 0;
    while !answer(&client, ALL_ORDERS).await.contains(' ') || client.is_closed() {
        let insert = format!("INSERT INTO stocks VALUES ({}, 0)", count + 1);
        let result = client.batch_execute(&insert).await;
        if result.is_err() {
            assert_eq!(victim, Victim::Node, "{result:?}");
            return (count, Told::of(&result) == Told::Unknown);
        }
        count += 1;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    (count, false)
}

async fn join_survives(kind: Kind, victim: Victim, step: usize) {
    let mut both = TwoSources::start(kind).await;
    let watcher = both.second.client().await;
    let writer = tokio::spawn(write_stocks(both.second.client().await, victim));
    both.start_second();
    let seen = reach(&watcher, step).await;
    println!("{kind:?}: killing {victim:?} for step {step}, at {seen}");
    both.kill(victim).await;
    let client = both.joined().await;
    let (acknowledged, is_unknown) = writer.await.expect("no write fails");
    let count = "SELECT count(*) FROM stocks WHERE id > 0";
    let stocks = answer(&client, count).await;
    let possible = acknowledged..=acknowledged + u32::from(is_unknown);
    assert!(
        possible.contains(&stocks.parse().expect("a number")),
        "{stocks}, not {possible:?}"
    );

    run(
        &client,
        "DELETE FROM orders WHERE id = 450; UPDATE stocks SET n = 2",
    )
    .await;
    becomes(&client, STATES, WHOLE).await;
    both.assert_everywhere(&client, &format!("{count} AND n = 2"), &stocks)
        .await;
    both.assert_everywhere(&client, ALL_ORDERS, "899 405000")
        .await;
    let mut direct = both.second.direct().await;
    assert!(direct.answer("DELETE FROM orders").await.is_err());
    direct.run("INSERT INTO unlisted VALUES (1)").await;
}

async fn join_survives_all_kills(kind: Kind) {
    for victim in VICTIMS {
        if (kind, victim) != (Kind::File, Victim::JoiningServer) {
            for step in 0..STEPS.len() {
                join_survives(kind, victim, step).await;
            }
        }
    }
}

async fn refusals() {
    let mut both = TwoSources::start(Kind::Postgres).await;
    both.start_second();
    let client = both.joined().await;
    both.in_first()
        .await
        .run("CREATE UNIQUE INDEX own ON stocks (n)")
        .await;
    let owner = both.second.bed.database("shop").await;
    let slow_check = "CREATE FUNCTION slow(n int) RETURNS bool LANGUAGE sql SET lock_timeout = 0
        AS 'SELECT pg_advisory_xact_lock_shared(7); SELECT n > 0';
        ALTER TABLE orders ADD CHECK (slow(n)); CREATE UNIQUE INDEX own ON orders (n)";
    run(&owner, slow_check).await;
    becomes(&client, STATES, WHOLE).await;

    // These wait for the sequencer together, and each source refuses half of its rows.
    let clients = join_all((0..8).map(|_| both.second.client())).await;
    let inserts = clients.iter().zip(1000_usize..).map(async |(client, id)| {
        let table = ["stocks", "orders"][id / 2 % 2];
        let n = [id, 1][id % 2];
        answer(client, &format!("INSERT INTO {table} VALUES ({id}, {n})")).await
    });
    assert_eq!(join_all(inserts).await, ["", "23505"].repeat(4));

    // The next leader must find out that the second source decides about the last entry.
    run(&owner, "SELECT pg_advisory_lock(7)").await;
    let killing = async {
        let waits = "SELECT count(*) FROM pg_locks WHERE objid = 7 AND NOT granted";
        becomes(&owner, waits, "1").await;
        both.second.bed.node.kill();
        run(&owner, "SELECT pg_advisory_unlock(7)").await;
    };
    tokio::join!(
        answer(&client, "INSERT INTO orders VALUES (2000, -1)"),
        killing
    );
    both.second.bed.node.restart();
    let client = both.second.client().await;
    run(&client, "DELETE FROM stocks WHERE id = 0").await;
    becomes(&client, STATES, WHOLE).await;
    let ids = "SELECT id FROM stocks UNION ALL SELECT id FROM orders WHERE id > 900 ORDER BY 1";
    both.assert_everywhere(&client, ids, "1000 1002 1004 1006")
        .await;
}

tests! {
    #![ignore = "run by ./test"]
    each_of_two_sources_refuses_its_rows: refusals().await,
    // The numbers of victims and steps have no common factor, so the seeds reach every pair.
    second_source_joins_despite_a_kill:
        join_survives(Kind::Postgres, VICTIMS[seed() as usize % VICTIMS.len()], (seed() as usize + 2) % STEPS.len()).await,
}

tests! {
    #![ignore = "run by ./test all"]
    second_source_on_postgresql_survives_all_kills_nightly: join_survives_all_kills(Kind::Postgres).await,
    second_source_on_mysql_survives_all_kills_nightly: join_survives_all_kills(Kind::Mysql).await,
    second_source_in_sqlite_survives_all_kills_nightly: join_survives_all_kills(Kind::File).await,
}
