//! What clients of the other nodes notice when the leader or the majority is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::repeats::answer;
use super::transactions::begin_on_follower;
use super::{Differences, leader, signals, values};
use crate::harness::group::Group;
use crate::harness::sandbox::http;
use crate::harness::wait::REACH_MAX;

/// The number of ways in which [`write`] inserts.
const WAYS: i64 = 8;

const KEEPS_SNAPSHOT: (&str, &str, &str) = (
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM answered",
    "SELECT 'kept' FROM answered HAVING count(*) = 0 AND random() < 2; COMMIT",
    "kept",
);

/// What a session does before the loss of the leader, what after it, and the answer to that.
const SESSIONS: [(&str, &str, &str); 13] = [
    (
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SAVEPOINT a; SELECT 1",
        "ROLLBACK TO a",
        "40001",
    ),
    (
        "BEGIN; SET LOCAL application_name = 'kept'; SAVEPOINT a; SELECT 1",
        "ROLLBACK TO a; SHOW application_name; COMMIT",
        "kept",
    ),
    (
        "BEGIN; SET LOCAL application_name = 'kept'; SAVEPOINT a; SELECT 1",
        "INSERT INTO answered VALUES (-2); ROLLBACK TO a; SHOW application_name; COMMIT",
        "kept",
    ),
    // On both nodes, one of which becomes the leader.
    KEEPS_SNAPSHOT,
    KEEPS_SNAPSHOT,
    (
        "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1",
        "ROLLBACK AND CHAIN; SHOW transaction_isolation",
        "serializable",
    ),
    (
        "SELECT pg_advisory_lock(2); BEGIN",
        "ROLLBACK; SELECT pg_advisory_unlock(2)",
        "t",
    ),
    (
        "SET TimeZone = 'Asia/Tokyo'",
        "SHOW TimeZone; RESET ALL; SHOW TimeZone",
        "Asia/Tokyo UTC",
    ),
    ("BEGIN; DELETE FROM stocks", "SELECT 1", "40001"),
    ("BEGIN; INSERT INTO answered VALUES (-1)", "COMMIT", "40001"),
    (
        "BEGIN; SET LOCAL TimeZone = 'Asia/Tokyo'",
        "ROLLBACK; SHOW TimeZone",
        "UTC",
    ),
    (
        "SELECT pg_advisory_lock(1), pg_advisory_lock(1)",
        "SELECT pg_advisory_unlock(1) FROM generate_series(1, 3)",
        "t t f",
    ),
    ("CREATE TEMP TABLE stocks (a int)", "SELECT 1", "ended"),
];

/// The leader gets a signal while clients of the other nodes write. Each gets its answer on the
/// connection that it has.
pub(crate) async fn sessions_continue(group: &mut Group, signal: &str) -> Vec<String> {
    let lost = leader(group).await;
    let mut wrong = Differences::default();
    let other = |number: usize| &group.nodes[(lost + 1 + number % 2) % 3];
    let first = other(0).client().await;
    let deposed = group.nodes[lost].client().await;
    values(&first, "DROP TABLE IF EXISTS answered; CREATE TABLE answered (number bigint, id serial PRIMARY KEY)").await;
    let once = format!(
        "SET LOCAL pyql.request_id = '{:?}'; UPDATE departments SET name = name || '+' WHERE id = (SELECT min(id) FROM departments) RETURNING name",
        Instant::now()
    );
    let named = values(&first, &once).await;
    let sessions = join_all((0..SESSIONS.len()).map(|number| other(number).client())).await;
    for (number, (client, (before, _, expected))) in sessions.iter().zip(SESSIONS).enumerate() {
        if expected == "kept" {
            begin_on_follower(other(number), client, before).await;
        } else {
            values(client, before).await;
        }
    }
    let writers =
        join_all((0..2 * WAYS).map(|number| other((number / WAYS) as usize).client())).await;
    let is_done = AtomicBool::new(false);
    let writing = join_all(writers.iter().zip(0..).map(|(client, number)| {
        write(
            client,
            other((number / WAYS) as usize).url(),
            number,
            &is_done,
        )
    }));
    let listening = signals::hears_each_once(other(0), other(1), &is_done).await;
    let (written, heard, ()) = tokio::join!(writing, listening, async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        group.nodes[lost].signal(signal);
        is_replaced(&first, lost).await;
        is_done.store(true, Ordering::Relaxed);
    });
    wrong.0.extend(heard);
    wrong.check(
        "the lock of another session",
        &values(&first, "SELECT pg_try_advisory_lock(1)").await,
        "f",
    );
    check_writers(&first, written, signal, &mut wrong).await;
    check_sessions(&sessions, signal, &mut wrong).await;
    wrong.check("a request id", &values(&first, &once).await, &named);
    if signal == "-STOP" {
        group.nodes[lost].signal("-CONT");
        group.is_whole().await;
        wrong.check(
            "a client of the deposed leader",
            &values(&deposed, &once).await,
            &named,
        );
    } else {
        group.nodes[lost].kill();
        group.nodes[lost].restart();
        group.is_whole().await;
    }
    wrong.0
}

/// Checks that each writer has stored each of its acknowledged rows exactly once.
async fn check_writers(
    client: &Client,
    written: Vec<Result<i64, String>>,
    signal: &str,
    wrong: &mut Differences,
) {
    for (writer, written) in written.into_iter().enumerate() {
        let sql = format!(
            "SELECT count(*), count(DISTINCT number) FROM answered WHERE number >> 32 = {writer}"
        );
        let expected = written.map_or_else(|error| error, |count| format!("{count} {count}"));
        wrong.check(
            &format!("{signal}: writer {writer}"),
            &values(client, &sql).await,
            &expected,
        );
    }
}

async fn check_sessions(sessions: &[Client], signal: &str, wrong: &mut Differences) {
    // Idle sessions with locks are looked at once in a second.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    for (client, (before, after, expected)) in sessions.iter().zip(SESSIONS) {
        let found = answer(client, after).await;
        wrong.check(
            &format!("{signal}: {before}"),
            if found == "57P01" || client.is_closed() {
                "ended"
            } else {
                &found
            },
            expected,
        );
    }
}

/// Waits until another node leads.
pub(super) async fn is_replaced(client: &Client, lost: usize) {
    let deadline = Instant::now() + REACH_MAX;
    let leads = format!(
        "SELECT count(*) FROM pyql.nodes WHERE state = 'leader' AND id <> {}",
        lost + 1
    );
    while values(client, &leads).await != "1" && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Inserts numbers, and returns how many. Only a transaction of several requests may fail.
async fn write(
    client: &Client,
    url: String,
    writer: i64,
    is_done: &AtomicBool,
) -> Result<i64, String> {
    let failed = |error: tokio_postgres::Error| format!("{error:?}");
    let prepared = client
        .prepare("INSERT INTO answered VALUES ($1) RETURNING number")
        .await
        .map_err(failed)?;
    let rest = http();
    let mut count = 0;
    while !is_done.load(Ordering::Relaxed) {
        let number = (writer << 32) + count;
        let insert = format!("INSERT INTO answered VALUES ({number})");
        let is_right = match writer % WAYS {
            0 => client.execute(&insert, &[]).await.map_err(failed)? == 1,
            1 => {
                let row = client.query_one(&prepared, &[&number]).await;
                row.map_err(failed)?.get::<_, i64>(0) == number
            }
            2 => {
                let sql = format!("{insert} ON CONFLICT DO NOTHING RETURNING number");
                values(client, &sql).await == number.to_string()
            }
            3 => {
                let delete = "DELETE FROM answered WHERE id = 0";
                let sql = format!("BEGIN; {insert} RETURNING 1; {delete}; COMMIT");
                values(client, &sql).await == "1"
            }
            way @ (4 | 5) => {
                // In the second way, the block moves to the leader with the request that commits.
                let requests = match way {
                    4 => [format!("BEGIN; {insert}"), "COMMIT".to_owned()],
                    _ => ["BEGIN".to_owned(), format!("{insert}; COMMIT")],
                };
                if !commits(client, requests).await.map_err(failed)? {
                    continue;
                }
                true
            }
            6 => {
                let table = format!("made_by_{writer}");
                let create =
                    format!("DROP TABLE IF EXISTS {table}; CREATE TABLE {table} (a int); {insert}");
                client.batch_execute(&create).await.map_err(failed)?;
                client
                    .execute(&format!("DROP TABLE {table}"), &[])
                    .await
                    .map_err(failed)?
                    == 0
            }
            _ => {
                let request = rest
                    .post(format!("{url}/cluster/company/table/answered"))
                    .basic_auth("demo", Some("demo1234"));
                request
                    .json(&json!({"number": number}))
                    .send()
                    .await
                    .is_ok_and(|response| response.status() == 200)
            }
        };
        if !is_right {
            return Err(format!("a wrong answer to insert {count}"));
        }
        count += 1;
    }
    Ok(count)
}

/// Runs a transaction of two requests. Returns `false` if it was lost with its leader.
async fn commits(
    client: &Client,
    [first, last]: [String; 2],
) -> Result<bool, tokio_postgres::Error> {
    let begun = client.batch_execute(&first).await;
    match begun.and(client.batch_execute(&last).await) {
        Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {
            client.batch_execute("ROLLBACK").await.map(|()| false)
        }
        committed => committed.map(|()| true),
    }
}

/// A node whose two others are paused refuses everything, and says why.
pub(crate) async fn a_minority_refuses(group: &Group, is_leader: bool) -> Vec<String> {
    let alone = (leader(group).await + usize::from(!is_leader)) % 3;
    let node = &group.nodes[alone];
    let mut wrong = Differences::default();
    let clients = join_all((0..4).map(|_| node.client())).await;
    let signal = |signal| [1, 2].map(|offset| group.nodes[(alone + offset) % 3].signal(signal));
    let write = "INSERT INTO stocks (qty) VALUES (1)";
    signal("-STOP");
    let began = Instant::now();
    let under_way = answer(&clients[0], write).await;
    println!(
        "without a majority: {under_way} after {:?}",
        began.elapsed()
    );
    wrong.check(
        "a write under way",
        &under_way.replace("57P03", "08007"),
        "08007",
    );
    for (path, expected) in [
        ("/cluster/pyql/ready", "400 false 2"),
        ("/cluster/company/table/stocks", "503 false 2"),
    ] {
        // The two may be missed one round apart.
        tokio::time::sleep(Duration::from_millis(150)).await;
        let answer = http()
            .get(node.url() + path)
            .send()
            .await
            .expect("it answers");
        let status = answer.status().as_u16();
        let body = answer
            .json::<serde_json::Value>()
            .await
            .expect("it is JSON");
        let missing = body["quorum"]["missing"]["nodes"]
            .as_array()
            .map_or(0, Vec::len);
        wrong.check(
            path,
            &format!("{status} {} {missing}", body["quorum"]["inQuorum"]),
            expected,
        );
    }
    wrong.check("a write", &answer(&clients[1], write).await, "57P03");
    wrong.check(
        "a read",
        &answer(&clients[2], "SELECT * FROM stocks").await,
        "57P03",
    );
    let refused = format!(
        "{:?}",
        node.client_as("demo", "demo1234", "company").await.err()
    );
    wrong.check(
        &refused,
        &refused.contains("reaches 1 of 3 voters").to_string(),
        "true",
    );
    signal("-CONT");
    group.is_whole().await;
    wrong.check(
        "a session that was idle",
        &answer(&clients[3], write).await,
        "",
    );
    wrong.0
}

/// A statement that waits ends if its client cancels it while there is no leader, and if its node
/// is paused.
pub(crate) async fn waits_end(group: &Group) -> Vec<String> {
    let mut wrong = Differences::default();
    for pauses_leader in [true, false] {
        let leader = leader(group).await;
        let own = &group.nodes[(leader + 1) % 3];
        let paused = if pauses_leader {
            &group.nodes[leader]
        } else {
            own
        };
        let client = own.client().await;
        let other = group.nodes[(leader + 2) % 3].client().await;
        values(&client, "SELECT pg_advisory_lock(3)").await;
        let (slept, ()) = tokio::join!(answer(&client, "SELECT pg_sleep(30)"), async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            paused.signal("-STOP");
            if pauses_leader {
                client
                    .cancel_token()
                    .cancel_query(tokio_postgres::NoTls)
                    .await
                    .expect("it is sent");
                is_replaced(&other, leader).await;
            } else {
                wrong.check(
                    "the lock of a paused node",
                    &answer(
                        &other,
                        "SET lock_timeout = '15s'; SELECT pg_advisory_lock(3)",
                    )
                    .await,
                    "",
                );
            }
            paused.signal("-CONT");
        });
        wrong.check(
            "a sleep",
            &slept,
            if pauses_leader { "57014" } else { "57P01" },
        );
        group.is_whole().await;
    }
    wrong.0
}
