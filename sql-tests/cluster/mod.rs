//! Groups of nodes: clients of a node that does not lead, the loss of the leader.

pub(crate) mod activity;
mod administration;
pub(crate) mod answers;
pub(crate) mod autoscaling;
pub(crate) mod balancing;
pub(crate) mod changes;
mod crashes;
mod damaged_logs;
pub(crate) mod doctor;
pub(crate) mod encodings;
pub(crate) mod failover;
pub(crate) mod faults;
mod fences;
mod key_rotation;
mod labelled;
pub(crate) mod members;
mod monitoring;
mod online;
mod previous_release;
pub(crate) mod reads;
mod recovery;
pub(crate) mod repeats;
mod rest_reads;
mod second_cluster;
mod sharding;
mod shards;
pub(crate) mod signals;
mod soak;
mod statistics;
mod stopped_upgrade;
pub(crate) mod storage;
mod tolerance;
pub(crate) mod transactions;
pub(crate) mod upgrades;

use std::process::Command;
use std::time::{Duration, Instant};

use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;

use crate::harness::group::{Group, PASSWORD};
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::REACH_MAX;
use crate::harness::{report, seed, tests};

/// Runs `pyql status`. Returns what it prints, or its error.
fn status(urls: &str, extra: &[&str]) -> Result<String, String> {
    printed_by(&[&["status", "--url", urls], extra].concat())
}

/// Runs pyql, and returns its standard output, or its standard error if it fails.
fn printed_by(arguments: &[&str]) -> Result<String, String> {
    let ran = Command::new(crate::program()).args(arguments).output();
    let ran = ran.expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("it is text");
    if ran.status.success() {
        Ok(text(ran.stdout))
    } else {
        Err(text(ran.stderr))
    }
}

/// `pyql status` shows the same on each node, and says why it cannot.
pub(crate) fn status_is_shown(group: &Group) -> Vec<String> {
    let login = ["--user", "admin", "--password", PASSWORD];
    // Nothing listens on the first port.
    let urls = format!("127.0.0.1:1,{}", group.nodes[1].url());
    let shown = status(&urls, &login).unwrap_or_else(|error| error);
    let words = shown.split_whitespace().skip_while(|word| *word != "NODE");
    let mut words: Vec<&str> = words.take_while(|word| *word != "JOB").collect();
    // Addresses vary.
    words.retain(|word| !word.contains('.'));
    let expected = "NODE ADDRESS STATE BEHIND 1 leader 0 2 follower 0 \
        DATABASE OWNER IN SYNC LEADER NODES LAST CHANGE company demo 2 of 2 1 1,2 the database was created \
        DATABASE REPLICA ENGINE ADDRESS STATE BEHIND NOTE \
        company 0 sqlite in_sync 0 company 1 sqlite in_sync 0";
    let mut wrong = Differences::default();
    wrong.check("status", &words.join(" "), expected);
    let json = status(&urls, &[&login[..], &["--json"]].concat()).unwrap_or_default();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
    wrong.check("JSON", &json["nodes"][1]["id"].to_string(), "2");
    let ready = status(&group.nodes[1].url(), &["--ready"]);
    wrong.check("ready", &ready.unwrap_or_default(), "ready\n");
    let refused = [
        (&["--ready"][..], "http://127.0.0.1:1: no connection"),
        (&login, "http://127.0.0.1:1: no connection"),
        (&[], "the user is missing"),
    ];
    for (flags, expected) in refused {
        let error = status("127.0.0.1:1", flags).err().unwrap_or_default();
        let is_told = error.contains(expected).to_string();
        wrong.check(&format!("{expected} in {error}"), &is_told, "true");
    }
    let stranger = ["--user", "admin", "--password", "wrong"];
    let error = status(&urls, &stranger).err().unwrap_or_default();
    let is_told = error.contains("wrong user or password").to_string();
    wrong.check(&error, &is_told, "true");
    wrong.0
}

/// What differs from the expected answers.
#[derive(Default)]
struct Differences(Vec<String>);

impl Differences {
    fn check(&mut self, what: &str, found: &str, expected: &str) {
        if found != expected {
            let found = format!("{what}: {found}, not {expected}");
            self.0.push(found);
        }
    }
}

/// What a client of a node that does not lead does in one session, beside a
/// session on the node that leads.
pub(crate) async fn a_follower_serves_like_the_leader(group: &Group) -> Vec<String> {
    let leader = group.nodes[0].client().await;
    let mut client = group.nodes[1].client().await;
    let mut wrong = Differences::default();
    let create = "CREATE TABLE orders (id serial PRIMARY KEY, item text, qty int)";
    leader.batch_execute(create).await.expect("it is new");
    let statements = "BEGIN; INSERT INTO orders (item, qty) VALUES ('pen', 3) RETURNING id;
        SELECT item FROM orders; SELECT lastval(); SAVEPOINT s; DELETE FROM orders;
        SELECT count(*) FROM orders; ROLLBACK TO s; SELECT count(*) FROM orders; COMMIT";
    let found = values(&client, statements).await;
    wrong.check("a transaction", &found, "1 pen 1 0 1");
    let found = values(&leader, "SELECT item FROM orders").await;
    wrong.check("the other node", &found, "pen");
    let found = across_a_schema_change(&leader, &client).await;
    let expected = "3 columns, then Some(SqlState(E0A000)), then 4 columns";
    wrong.check("a prepared statement", &found, expected);
    let join = "SELECT e.name, p.name FROM employees e JOIN positions p ON p.id = e.position_id
        WHERE e.id = 1000";
    let found = values(&client, join).await;
    wrong.check("a join", &found, "Clara Franklin Director");
    wrong.check("copied rows", &copied(&client).await, "500 24");
    let found = fetched_in_parts(&mut client).await;
    wrong.check("a cursor", &found, "200 301");
    let began = Instant::now();
    let found = cancelled(&client).await;
    wrong.check("cancel", &found, "Some(SqlState(E57014)) true");
    let is_quick = began.elapsed() < Duration::from_secs(10);
    wrong.check("cancel at once", &is_quick.to_string(), "true");
    let found = write_skew(&leader, &client).await;
    wrong.check("serializable", &found, "Some(SqlState(E40001))");
    wrong.0
}

/// Uses a prepared statement before and after a change of its table.
async fn across_a_schema_change(
    leader: &tokio_postgres::Client,
    client: &tokio_postgres::Client,
) -> String {
    let select = "SELECT * FROM orders WHERE id = $1";
    let prepared = client.prepare(select).await.expect("the table exists");
    let before = client.query(&prepared, &[&1]).await.expect("it runs");
    let alter = "ALTER TABLE orders ADD COLUMN note text DEFAULT 'none'";
    leader
        .batch_execute(alter)
        .await
        .expect("the column is new");
    let changed = client.query(&prepared, &[&1]).await.err();
    let code = changed.and_then(|error| error.code().cloned());
    let after = client.query(select, &[&1]).await.expect("it runs");
    let columns = [before, after].map(|rows| rows[0].len());
    format!(
        "{} columns, then {code:?}, then {} columns",
        columns[0], columns[1]
    )
}

/// Fetches the rows of a portal in two parts, and returns their sizes.
async fn fetched_in_parts(client: &mut tokio_postgres::Client) -> String {
    let transaction = client.transaction().await.expect("it begins");
    let select = "SELECT id FROM orders ORDER BY id";
    let portal = transaction.bind(select, &[]).await.expect("it is planned");
    let mut sizes = Vec::new();
    for limit in [200, 400] {
        let rows = transaction.query_portal(&portal, limit).await;
        sizes.push(rows.expect("it runs").len().to_string());
    }
    // ROLLBACK TO closes only the portals that are younger than the savepoint.
    let older = transaction.bind(select, &[]).await.expect("it is planned");
    transaction.batch_execute("SAVEPOINT a").await.expect("set");
    let younger = transaction.bind(select, &[]).await.expect("it is planned");
    let undone = transaction.batch_execute("ROLLBACK TO a").await;
    undone.expect("it returns");
    assert!(transaction.query_portal(&older, 1).await.is_ok());
    let closed = transaction.query_portal(&younger, 1).await;
    let closed = closed.expect_err("it is closed");
    assert_eq!(closed.code().map(|state| state.code()), Some("34000"));
    let chained = "ROLLBACK TO a; ROLLBACK AND CHAIN";
    transaction.batch_execute(chained).await.expect("it ends");
    assert!(transaction.query_portal(&older, 1).await.is_err());
    transaction.rollback().await.expect("it ends");
    writes_commit_only_with_all_rows(client).await;
    sizes.join(" ")
}

async fn writes_commit_only_with_all_rows(client: &mut tokio_postgres::Client) {
    let create = "CREATE OR REPLACE FUNCTION touch() RETURNS void LANGUAGE sql
        AS 'UPDATE orders SET id = id WHERE id = (SELECT min(id) FROM orders)'";
    client.batch_execute(create).await.expect("it is created");
    for (fetches, expected) in [(1, Some("0A000")), (2, None)] {
        let transaction = client.transaction().await.expect("it begins");
        let portal = transaction.bind("SELECT touch() FROM generate_series(1, 2)", &[]);
        let portal = portal.await.expect("it is planned");
        for _ in 0..fetches {
            transaction.query_portal(&portal, 1).await.expect("it runs");
        }
        let error = transaction.commit().await.err();
        assert_eq!(
            error
                .as_ref()
                .and_then(|error| error.code())
                .map(|state| state.code()),
            expected
        );
    }
}

/// Cancels a statement that would take 20 seconds.
async fn cancelled(client: &tokio_postgres::Client) -> String {
    let token = client.cancel_token();
    let (slept, cancelled) = tokio::join!(client.batch_execute("SELECT pg_sleep(20)"), async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        token.cancel_query(tokio_postgres::NoTls).await
    });
    let code = slept.err().and_then(|error| error.code().cloned());
    format!("{code:?} {}", cancelled.is_ok())
}

/// Copies rows in and out, and returns how many were written and read.
async fn copied(client: &tokio_postgres::Client) -> String {
    use futures::{SinkExt, TryStreamExt};
    let copy = "COPY orders (item, qty) FROM STDIN";
    let sink = client.copy_in(copy).await.expect("it begins");
    let mut sink = std::pin::pin!(sink);
    let lines: String = (0..500)
        .map(|number| format!("item {number}\t{number}\n"))
        .collect();
    let sent = sink.send(bytes::Bytes::from(lines)).await;
    sent.expect("it is read");
    let written = sink.finish().await.expect("it ends");
    let out = client
        .copy_out("COPY (SELECT * FROM orders WHERE qty < 23) TO STDOUT")
        .await;
    let parts: Vec<bytes::Bytes> = out
        .expect("it begins")
        .try_collect()
        .await
        .expect("it ends");
    let lines = parts.concat().split(|byte| *byte == b'\n').count() - 1;
    format!("{written} {lines}")
}

/// Two serializable transactions that each read what the other writes, on two
/// nodes. One must fail.
async fn write_skew(leader: &tokio_postgres::Client, client: &tokio_postgres::Client) -> String {
    let begin = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT sum(qty) FROM orders";
    let write = "INSERT INTO orders (item, qty) VALUES ('skew', 1)";
    for session in [leader, client] {
        session.batch_execute(begin).await.expect("it begins");
    }
    let mut failed = None;
    for session in [leader, client] {
        let done = async {
            session.batch_execute(write).await?;
            session.batch_execute("COMMIT").await
        };
        if let Err(error) = done.await {
            failed = error.code().cloned();
            session.batch_execute("ROLLBACK").await.expect("it ends");
        }
    }
    format!("{failed:?}")
}

/// Returns all values of the rows that statements return, separated by blanks.
async fn values(client: &tokio_postgres::Client, sql: &str) -> String {
    let messages = match client.simple_query(sql).await {
        Ok(messages) => messages,
        Err(error) => return format!("{error:?}"),
    };
    let mut found = Vec::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            found.extend((0..row.len()).map(|at| row.get(at).unwrap_or("NULL").to_owned()));
        }
    }
    found.join(" ")
}

/// Clients of all nodes insert numbers while the leader is killed, again and
/// again. A number is there exactly once if its insert was acknowledged, at most
/// once if the outcome was unknown, and not at all after any other error.
pub(crate) async fn killed_leaders(group: &mut Group, rounds: usize) -> Vec<String> {
    let create = "CREATE TABLE numbers (number bigint, name text)";
    let first = group.nodes[0].client().await;
    first.batch_execute(create).await.expect("it is new");
    let mut wrong = Vec::new();
    for round in 0..rounds {
        let leader = leader(group).await;
        let ports: Vec<u16> = group.nodes.iter().map(|node| node.pg).collect();
        let writers: Vec<_> = (0..2 * ports.len())
            .map(|writer| tokio::spawn(write_numbers(ports[writer % ports.len()], round, writer)))
            .collect();
        tokio::time::sleep(Duration::from_millis(700)).await;
        group.nodes[leader].kill();
        let mut written = Vec::new();
        for writer in writers {
            written.extend(writer.await.expect("it does not panic"));
        }
        group.nodes[leader].restart();
        group.is_whole().await;
        for (node, served) in group.nodes.iter().enumerate() {
            let client = served.client().await;
            let sql = format!("SELECT number FROM numbers WHERE name = 'round {round}'");
            let rows = client.query(&sql, &[]).await.expect("it runs");
            let found: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
            for (number, outcome) in &written {
                let count = found.iter().filter(|stored| *stored == number).count();
                let right = match outcome {
                    Outcome::Acknowledged => count == 1,
                    Outcome::Unknown => count <= 1,
                    Outcome::Refused => count == 0,
                };
                if !right {
                    wrong.push(format!(
                        "round {round}, node {node}: {number} {outcome:?}, {count} times"
                    ));
                }
            }
        }
        wrong.extend(the_first_replica_answers(&group.nodes[0]).await);
        let acknowledged = written
            .iter()
            .filter(|(_, outcome)| *outcome == Outcome::Acknowledged);
        println!(
            "round {round}: {} of {} acknowledged",
            acknowledged.count(),
            written.len()
        );
    }
    wrong
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Acknowledged,
    Unknown,
    Refused,
}

/// Inserts numbers for three seconds, with a new connection after each error.
async fn write_numbers(port: u16, round: usize, writer: usize) -> Vec<(i64, Outcome)> {
    let login = format!("host=127.0.0.1 port={port} user=demo password=demo1234 dbname=company");
    let end = Instant::now() + Duration::from_secs(3);
    let mut written = Vec::new();
    let mut number = (writer as i64) << 32;
    while Instant::now() < end {
        let Ok((client, connection)) = tokio_postgres::connect(&login, tokio_postgres::NoTls).await
        else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let connection = tokio::spawn(connection);
        while Instant::now() < end {
            number += 1;
            let insert = format!("INSERT INTO numbers VALUES ({number}, 'round {round}')");
            let inserted = async {
                if writer.is_multiple_of(2) {
                    return client.batch_execute(&insert).await;
                }
                client
                    .batch_execute(&format!("ROLLBACK; BEGIN; {insert}"))
                    .await?;
                client.batch_execute("COMMIT").await
            };
            let Err(error) = inserted.await else {
                written.push((number, Outcome::Acknowledged));
                continue;
            };
            // Without an answer the outcome is unknown as well.
            let unknown = match error.code() {
                None => true,
                Some(code) => *code == SqlState::TRANSACTION_RESOLUTION_UNKNOWN,
            };
            let outcome = if unknown {
                Outcome::Unknown
            } else {
                Outcome::Refused
            };
            written.push((number, outcome));
            if client.is_closed() || unknown {
                break;
            }
        }
        drop(client);
        let _ = connection.await;
    }
    written
}

/// A leader whose own replica cannot be repaired gives way to a node whose replica
/// is in sync.
pub(crate) async fn a_leader_without_a_replica(group: &Group) -> Vec<String> {
    let mut wrong = Differences::default();
    let old = leader(group).await;
    let read = "SELECT count(*) FROM employees";
    let expected = values(&group.nodes[old].client().await, read).await;
    let replicas = group.directory.path().join(format!("{old}/replicas"));
    let files = std::fs::read_dir(&replicas).expect("there are replicas");
    for file in files.flatten().map(|file| file.path()) {
        if file.extension().is_some_and(|extension| extension == "db") {
            // Nothing can be stored at the path of a directory.
            std::fs::remove_file(&file).expect("the file can be removed");
            std::fs::create_dir(&file).expect("a directory can be made");
        }
    }
    let deadline = Instant::now() + REACH_MAX;
    while leader(group).await == old && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let new = leader(group).await;
    wrong.check("another node leads", &(new != old).to_string(), "true");
    for node in &group.nodes {
        let found = values(&node.client().await, read).await;
        wrong.check("a read", &found, &expected);
    }
    wrong.0
}

/// Returns the first node that leads a data cluster.
async fn leader(group: &Group) -> usize {
    let deadline = Instant::now() + REACH_MAX;
    while Instant::now() < deadline {
        for (number, node) in group.nodes.iter().enumerate() {
            let url = format!("{}/metrics", node.url());
            let answer = http().get(url).send().await;
            let Ok(answer) = answer else { continue };
            let text = answer.text().await.unwrap_or_default();
            if text.lines().any(|line| {
                line.strip_prefix("pyql_clusters_led ")
                    .is_some_and(|count| count != "0")
            }) {
                return number;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no node leads");
}

/// Lets the leader of `company` lead all data clusters, and returns it.
async fn common_leader(group: &Group) -> usize {
    let admin = group.admin(0).await;
    assert_eq!(values(&admin, "CALL pyql.pause_balancer()").await, "");
    let others = "SELECT name, (SELECT leader FROM pyql.clusters WHERE name = 'company') AS wanted FROM pyql.clusters \
        WHERE name <> 'pyql' AND (leader = (SELECT leader FROM pyql.clusters WHERE name = 'company')) IS NOT TRUE";
    let deadline = Instant::now() + REACH_MAX;
    while let rows @ [_, ..] = &admin.query(others, &[]).await.expect("it runs")[..] {
        assert!(Instant::now() < deadline, "the leaders do not move");
        for row in rows {
            let name: String = row.get(0);
            let wanted: Option<i64> = row.get(1);
            // It fails while `company` has no leader.
            drop(
                admin
                    .execute("CALL pyql.move_leader($1, $2)", &[&wanted, &name])
                    .await,
            );
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    leader(group).await
}

/// While the leader is stopped, the others elect one and keep it: a session on it lasts.
pub(crate) async fn stopped_leader(group: &Group) -> Vec<String> {
    let stopped = leader(group).await;
    group.nodes[stopped].signal("-STOP");
    let other = &group.nodes[(stopped + 1) % group.nodes.len()];
    let write = "UPDATE stocks SET qty = qty + 1";
    let began = Instant::now();
    let client = loop {
        if let Ok(client) = other.client_as("demo", "demo1234", "company").await
            && client.batch_execute(write).await.is_ok()
        {
            break client;
        }
        assert!(began.elapsed() < REACH_MAX, "writes resume");
    };
    println!(
        "a stopped leader: writes resumed after {:?}",
        began.elapsed()
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut wrong = Differences::default();
    wrong.check("a later write", &values(&client, write).await, "");
    group.nodes[stopped].signal("-CONT");
    wrong.0
}

/// Whichever node leads now must reach the first replica as its leader, unless that was removed.
async fn the_first_replica_answers(node: &Sandbox) -> Option<String> {
    let client = node.client().await;
    if values(&client, "SELECT id FROM pyql.replicas WHERE id = 0").await != "0" {
        return None;
    }
    let read = "SET pyql.replica = 0; SELECT count(*) > 0 FROM employees";
    let found = values(&client, read).await;
    (found != "t").then(|| format!("replica 0: {found}"))
}

tests! {
    #![ignore = "run by ./test"]
    node_can_run_without_replicas: members::a_node_keeps_no_replicas().await,
}

tests! {
    #![ignore = "run by ./test all"]
    absent_nodes_still_count_nightly: members::absent_nodes_still_count().await,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn follower_serves_clients() {
    let group = Group::start(2).await;
    report(&status_is_shown(&group));
    report(&a_follower_serves_like_the_leader(&group).await);
    report(&reads::are_answered_by_their_node(&group).await);
    report(&transactions::are_run_by_their_node(&group).await);
    report(&encodings::are_applied_by_each_node(&group).await);
    report(&signals::reach_other_nodes(&group).await);
    report(&activity::is_shown_and_interrupted(&group).await);
    let follower = async || group.nodes[1].client().await;
    report(&crate::sql::property::run(follower, seed(), std::time::Duration::from_secs(3)).await);
    report(&a_leader_without_a_replica(&group).await);
}

pub(crate) async fn three_node_failover() {
    let mut group = Group::start(3).await;
    report(&killed_leaders(&mut group, 3).await);
    report(&stopped_leader(&group).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn committed_requests_are_answered_by_the_next_leader() {
    let mut group = Group::start(3).await;
    let mut wrong = answers::reach_a_former_leader(&group).await;
    wrong.extend(answers::reach_other_nodes(&mut group).await);
    report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn sessions_survive_failover() {
    let mut group = Group::start(3).await;
    let mut wrong = repeats::are_applied_once(&group).await;
    for signal in ["-KILL", "-STOP", "-TERM"] {
        wrong.extend(failover::sessions_continue(&mut group, signal).await);
    }
    wrong.extend(failover::waits_end(&group).await);
    for is_leader in [true, false] {
        wrong.extend(failover::a_minority_refuses(&group, is_leader).await);
    }
    report(&wrong);
}
