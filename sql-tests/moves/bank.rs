//! A bank whose tellers write to both sides all the time, while the writes move back and forth, and the
//! source, the agent or the leader is killed during a step.
//!
//! Each transfer also takes the next number of a counter. So a lost or doubled transfer, or two sides
//! that accept writes, show as a number that is missing or was given twice.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::direct::Direct;
use super::{FOLLOW, Kind, Move, PHASE, failure};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::{LOOK_EVERY, REACH_MAX, eventually};

const TABLES: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
    CREATE TABLE counter (id int PRIMARY KEY, n int NOT NULL); CREATE TABLE transfers (n int, token bigint);
    INSERT INTO accounts VALUES (0, 100), (1, 100), (2, 100), (3, 100); INSERT INTO counter VALUES (0, 0)";

const BOOKS: &str = "SELECT (SELECT sum(balance) FROM accounts), (SELECT n FROM counter) - count(*), count(*) - count(DISTINCT n),
    count(*) - count(DISTINCT token) FROM transfers";

/// What the tellers share.
#[derive(Default)]
struct Bank {
    /// The source and the node.
    urls: [String; 2],
    acknowledged: [BTreeSet<u32>; 2],
    last_token: u32,
    is_closed: bool,
}

async fn teller(bank: Arc<Mutex<Bank>>, side: usize) {
    let mut session = None;
    while !bank.lock().is_closed {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (url, token) = {
            let mut bank = bank.lock();
            bank.last_token += 1;
            (bank.urls[side].clone(), bank.last_token)
        };
        let Ok(mut open) = (match session.take() {
            Some(open) => Ok(open),
            None => Direct::open(&url).await,
        }) else {
            continue;
        };
        let transfer = format!(
            "BEGIN; UPDATE counter SET n = n + 1; UPDATE accounts SET balance = balance - 1 WHERE id = {};
             UPDATE accounts SET balance = balance + 1 WHERE id = {}; INSERT INTO transfers SELECT n, {token} FROM counter; COMMIT",
            token % 4,
            token / 4 % 4
        );
        if open.answer(&transfer).await.is_ok() {
            bank.lock().acknowledged[side].insert(token);
            session = Some(open);
        } else {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

pub(crate) async fn bank(kind: Kind, nodes: usize, seed: u64, rounds: usize) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut moved = Move::new(kind, "bank", TABLES).await;
    if kind == Kind::Mysql {
        // Otherwise the server itself loses acknowledged writes when it is killed.
        moved.bed.mysql().run(
            "mysql",
            "SET GLOBAL innodb_flush_log_at_trx_commit = 1, sync_binlog = 1",
        );
    }
    let flags: &[&str] = if kind == Kind::File {
        &["--action", "init"]
    } else {
        FOLLOW
    };
    let bank = Arc::new(Mutex::new(Bank {
        urls: urls(&moved),
        ..Bank::default()
    }));
    let tellers = [0, 1].map(|side| tokio::spawn(teller(bank.clone(), side)));
    let mut others: Vec<_> = (1..nodes)
        .map(|number| further_node(&moved, number))
        .collect();
    moved.join(flags).await;
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync' AND endpoint <> (SELECT endpoint FROM pyql.source)";
    becomes(&moved.client().await, in_sync, &nodes.to_string()).await;
    for _ in 0..2 * rounds {
        let side = usize::from(answer(&moved.client().await, PHASE).await != "serving");
        let step = ["CALL pyql.cutback()", "CALL pyql.cutover()"][side];
        let client = moved.client().await;
        let victim = random.random_range(0..4);
        let stepping = tokio::spawn(async move { failure(&client, step).await });
        tokio::time::sleep(Duration::from_millis(random.random_range(0..500))).await;
        kill(&mut moved, &mut others, victim, flags).await;
        bank.lock().urls = urls(&moved);
        let _ = stepping.await;
        complete(&moved, step, side).await;
        let count = bank.lock().acknowledged[side].len();
        eventually(&format!("seed {seed}: writes after {step}"), async || {
            bank.lock().acknowledged[side].len() >= count + 5
        })
        .await;
    }
    bank.lock().is_closed = true;
    for teller in tellers {
        teller.await.expect("it does not panic");
    }
    complete(&moved, "CALL pyql.cutover()", 1).await;
    moved
        .bed
        .is_in_sync("bank")
        .await
        .expect("the source is a replica");
    run(&moved.client().await, "CALL pyql.verify()").await;
    let mut source = moved.direct().await;
    assert_eq!(source.run(BOOKS).await, "400 0 0 0", "seed {seed}");
    let tokens = source.run("SELECT token FROM transfers").await;
    let tokens: BTreeSet<_> = tokens
        .split(' ')
        .filter_map(|token| token.parse::<u32>().ok())
        .collect();
    let bank = bank.lock();
    bank.acknowledged
        .iter()
        .flatten()
        .filter(|token| !tokens.contains(token))
        .map(|token| format!("seed {seed}: transfer {token} is lost"))
        .collect()
}

fn urls(moved: &Move) -> [String; 2] {
    [
        moved.url(),
        format!(
            "postgres://admin:{PASSWORD}@127.0.0.1:{}/bank",
            moved.bed.node.address().0
        ),
    ]
}

pub(super) fn further_node(moved: &Move, number: usize) -> Sandbox {
    let bed = &moved.bed;
    let flags = [
        "--peer",
        "127.0.0.1:0",
        "--join",
        &bed.node.url(),
        "--join-token",
        &bed.token,
    ];
    Sandbox::node(
        &bed.directory.path().join(format!("node{number}")),
        &flags.map(str::to_owned),
    )
}

/// Waits until one of some nodes leads the data cluster.
pub(super) async fn leader(nodes: &[&mut Sandbox]) -> usize {
    eventually("a node leads", async || {
        for (number, node) in nodes.iter().enumerate() {
            if node
                .metric("pyql_clusters_led")
                .await
                .is_some_and(|count| count > 0)
            {
                return Ok(number);
            }
        }
        Err("no leader".to_owned())
    })
    .await
}

async fn kill(moved: &mut Move, others: &mut [Sandbox], victim: u32, flags: &[&str]) {
    match (victim, moved.kind) {
        (0, _) => drop(moved.join(flags).await),
        (1, _) => {
            let mut nodes: Vec<_> = others.iter_mut().chain([&mut moved.bed.node]).collect();
            let killed = nodes.remove(leader(&nodes).await);
            killed.kill();
            if !nodes.is_empty() {
                leader(&nodes).await;
            }
            killed.restart();
        }
        (2, Kind::Postgres) => {
            moved
                .bed
                .server
                .get_mut()
                .expect("it runs")
                .crash("-KILL", Duration::ZERO)
                .await
        }
        (2, Kind::Mysql) => {
            moved.bed.mysql().crash();
            moved.bed.mysql().run(
                "mysql",
                "SET GLOBAL innodb_flush_log_at_trx_commit = 1, sync_binlog = 1",
            );
        }
        _ => {}
    }
}

/// Repeats a step until a side accepts the writes.
async fn complete(moved: &Move, step: &str, side: usize) {
    let began = Instant::now();
    let mut last = Ok(String::new());
    loop {
        let client = moved.client().await;
        let phase = answer(&client, PHASE).await;
        if [["following", "standby"], ["serving"; 2]][side].contains(&&*phase) {
            return;
        }
        assert!(
            began.elapsed() < REACH_MAX,
            "{step} while {phase}: {last:?}\n{}",
            crate::harness::sandbox::logs()
        );
        last = failure(&client, step).await;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
