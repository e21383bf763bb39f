//! Transactions, catalog queries and listening sessions on a node that does not lead.
//!
//! A transaction never returns from the leader. So if the node has answered its last query, the
//! leader has got nothing of it before.

use std::time::Instant;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_postgres::Client;

use super::activity::first_rows;
use super::reads::{ATTEMPTS_MAX, Counts, answered, cancelled};
use super::repeats::answer;
use super::signals::{arrived, listener};
use super::{Differences, values};
use crate::harness::group::Group;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::{REACH_MAX, eventually_within};
use crate::harness::wire::{Login, authenticate, connect, message, read_message};

/// The number of changes that must be seen at once on the other node.
const CHANGES: usize = 20;

pub(super) const CREATE: &str = "CREATE TABLE notes (id int PRIMARY KEY, at timestamptz);
    INSERT INTO notes VALUES (1)";

/// The requests of a session, separated by `|`, how many queries its node answers itself, and the
/// values or SQLSTATEs.
#[rustfmt::skip]
pub(super) const CASES: [(&str, &str); 32] = [
    ("BEGIN | SELECT id FROM notes | SELECT 2 | COMMIT", "2: 1 2"),
    ("START TRANSACTION READ ONLY | /* a */ TABLE notes | ROLLBACK", "1: 1 NULL"),
    ("BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SELECT 1 | SELECT 2; END", "2: 1 2"),
    ("BEGIN READ ONLY | COMMIT AND CHAIN | SELECT 1 | DELETE FROM notes | ROLLBACK", "1: 1 25006"),
    ("BEGIN | SET LOCAL a.b = 1 | RESET a.c | SELECT 2 | ROLLBACK | SELECT current_setting('a.b') = ''", "2: 2 t"),
    ("BEGIN | SELECT set_config('a.d', 'x', true) | SELECT current_setting('a.d') | COMMIT
        | SELECT current_setting('a.d') = '' | SELECT current_setting('a.d') = '', random() < 2", "3: x x t t t"),
    ("BEGIN | SELECT set_config('a.e', 'x', true), set_config('role', 'demo', true) | SAVEPOINT a
        | SELECT set_config('a.e', 'y', true) | DELETE FROM notes | SHOW a.e | ROLLBACK TO a | SHOW a.e | SHOW role | END", "2: x demo y y x demo"),
    ("SELECT set_config('a.f', 'x', true); SELECT current_setting('a.f') | SELECT current_setting('a.f') = ''", "3: x x t"),
    ("BEGIN | SELECT set_config('a.g', 'x', false) | COMMIT | SELECT current_setting('a.g'), random() < 2", "1: x x t"),
    ("BEGIN | SELECT set_config('a.h', (random() < 2)::text, true) | END", "0: true"),
    ("BEGIN | SELECT set_config('role', 'admin', true) | END", "0: 42501"),
    ("BEGIN | SET LOCAL a.b = 1 | SHOW a.b | SELECT 2 | COMMIT | SELECT current_setting('a.b') = ''", "2: 1 2 t"),
    ("BEGIN | SET a.c = 1 | SELECT 2 | COMMIT | SELECT current_setting('a.c'), random() < 2", "1: 2 1 t"),
    ("BEGIN | SET a.c = 3 | SELECT 2 | ROLLBACK | SELECT current_setting('a.c')", "2: 2 1"),
    ("BEGIN | SELECT 1 / (id - 1) FROM notes | SELECT 1 | ROLLBACK | SELECT 2", "1: 22012 25P02 2"),
    ("BEGIN | SAVEPOINT a | TABLE missing | ROLLBACK TO a | RELEASE a | SELECT 1 | COMMIT", "1: 42P01 1"),
    ("BEGIN | SELECT 1 / 0 | DELETE FROM notes | COMMIT | SELECT id FROM notes", "1: 22012 25P02 1"),
    ("BEGIN | SET LOCAL a.b = 1 | SAVEPOINT a | SET LOCAL a.b = 2 | SELECT 3 | DELETE FROM notes
        | SHOW a.b | ROLLBACK TO a | SHOW a.b | SELECT id FROM notes | COMMIT", "1: 3 2 1 1"),
    ("BEGIN | SAVEPOINT a | SELECT 1 / 0 | ROLLBACK TO a; DELETE FROM notes RETURNING id | ROLLBACK", "0: 22012 1"),
    ("BEGIN | SELECT 1 | SELECT id FROM notes FOR UPDATE | SELECT 2 | COMMIT", "1: 1 1 2"),
    ("BEGIN | SELECT 1 | SELECT 2; COMMIT; SELECT random() < 2 | SELECT 3", "2: 1 2 t 3"),
    ("BEGIN ISOLATION LEVEL REPEATABLE READ | SELECT 1 | COMMIT", "0: 1"),
    ("BEGIN ISOLATION LEVEL REPEATABLE READ | SELECT id FROM notes | COMMIT", "0: 1"),
    ("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY | SELECT id FROM notes | SELECT 2 | COMMIT", "2: 1 2"),
    ("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY | SELECT 2 | SELECT id FROM notes | COMMIT", "0: 2 1"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE | SET TRANSACTION READ ONLY | SELECT id FROM notes | DELETE FROM notes | END", "1: 1 25006"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE | SAVEPOINT a | SET TRANSACTION READ ONLY | SELECT id FROM notes | END", "0: 1"),
    ("BEGIN | SET TRANSACTION ISOLATION LEVEL SERIALIZABLE | SELECT 1 | SHOW transaction_isolation | COMMIT", "0: 1 serializable"),
    ("BEGIN | SELECT 1 | SET TRANSACTION ISOLATION LEVEL SERIALIZABLE | ROLLBACK", "1: 1 25001"),
    ("SET default_transaction_isolation = serializable | BEGIN | SELECT 1 | COMMIT | RESET ALL", "0: 1"),
    ("SELECT relkind FROM pg_class WHERE relname = 'notes' | BEGIN
        | SELECT count(*) FROM information_schema.columns, notes WHERE table_name = 'notes' | END", "2: r 2"),
    ("SELECT count(*) > 0 FROM pg_stat_activity | SELECT count(*) FROM pyql.nodes | TABLE pg_cursors", "0: t 2"),
];

pub(crate) async fn are_run_by_their_node(group: &Group) -> Vec<String> {
    let mut wrong = Differences::default();
    let leader = group.nodes[0].client().await;
    let node = &group.nodes[1];
    leader.batch_execute(CREATE).await.expect("it is new");
    // Each case is repeated alone, since any of them may meet a lease that has run out.
    let client = node.client().await;
    for (requests, expected) in CASES {
        let run = async |counts: &mut Counts| {
            counts.check(requests, &counted(node, &client, requests).await, expected)
        };
        repeat(&mut wrong, run).await;
    }
    repeat(&mut wrong, async |wrong| drivers(wrong, node).await).await;
    repeat(&mut wrong, async |wrong| {
        listens(wrong, node, &leader).await
    })
    .await;
    moves_with_its_time(&mut wrong, node, &client).await;
    keeps_its_snapshot(&mut wrong, node, &leader).await;
    sees_changes_at_once(&mut wrong, group, &client).await;
    is_shown_and_stopped(&mut wrong, node, &leader).await;
    let mut forger = session(node).await;
    let found = exchange(&mut forger, &message(b'>', b"\x80"), b'Z').await;
    wrong.check("a message that only nodes send", &found, "");
    let skipped = [
        message(b'P', b"\0bad\0\0\0"),
        message(b'p', b""),
        message(b'S', b""),
    ];
    let found = exchange(&mut session(node).await, &skipped.concat(), b'Z').await;
    wrong.check("a password after the login", found.trim_matches('E'), "");
    values(&leader, "DROP TABLE notes").await;
    wrong.0
}

/// Repeats a check while the node has answered too few queries itself.
async fn repeat(wrong: &mut Differences, check: impl AsyncFn(&mut Counts)) {
    for attempt in 1..=ATTEMPTS_MAX {
        let mut counts = Counts::default();
        check(&mut counts).await;
        wrong.0.extend(counts.wrong.0);
        if counts.relayed.0.is_empty() || attempt == ATTEMPTS_MAX {
            return wrong.0.extend(counts.relayed.0);
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

async fn counted(node: &Sandbox, client: &Client, requests: &str) -> String {
    let before = answered(node).await;
    let mut found = Vec::new();
    for request in requests.split('|') {
        found.push(answer(client, request).await);
    }
    found.retain(|reads| !reads.is_empty());
    format!("{}: {}", answered(node).await - before, found.join(" "))
}

/// Sends a request that opens a block and has one query, until the node has answered it itself.
/// Returns its values.
pub(super) async fn begin_on_follower(node: &Sandbox, client: &Client, request: &str) -> String {
    let deadline = Instant::now() + REACH_MAX;
    loop {
        let found = counted(node, client, request).await;
        if let Some(values) = found.strip_prefix("1: ") {
            return values.to_owned();
        }
        assert!(Instant::now() < deadline, "{request}: {found}");
        values(client, "ROLLBACK").await;
    }
}

async fn session(node: &Sandbox) -> TcpStream {
    let mut stream = connect(node.pg).await.expect("it listens");
    let login = authenticate(&mut stream, &Login::demo()).await;
    login.expect("the user can log in");
    stream
}

/// Returns the types of the responses up to `last`, with the status of ReadyForQuery.
async fn exchange(stream: &mut TcpStream, request: &[u8], last: u8) -> String {
    stream.write_all(request).await.expect("it is connected");
    let mut all = String::new();
    while let Ok((tag, body)) = read_message(stream).await {
        all.push(tag.into());
        if tag == b'Z'
            && let Some(status) = body.first()
        {
            all.push(char::from(*status));
        }
        if tag == last {
            break;
        }
    }
    all
}

/// The messages of JDBC, asyncpg, pg8000 and psycopg, and what the leader knows of them afterwards.
async fn drivers(counts: &mut Counts, node: &Sandbox) {
    let parse = |name: &str, sql: &str| message(b'P', format!("{name}\0{sql}\0\0\0").as_bytes());
    let bind = |name: &str| message(b'B', format!("\0{name}\0\0\0\0\0\0\0").as_bytes());
    let execute = |limit| message(b'E', &[0, 0, 0, 0, limit]);
    let run = |name, limit| [bind(name), execute(limit)].concat();
    let query = |sql: &str| message(b'Q', format!("{sql}\0").as_bytes());
    let sync = || message(b'S', b"");
    let flush = || message(b'H', b"");
    let bind_named = message(b'B', b"p\0a\0\0\0\0\0\0\0");
    let fetch = || message(b'E', b"p\0\0\0\0\x05");
    let read = "SELECT id FROM notes";
    let many = "SELECT generate_series(1, 3)";
    let large = "SELECT repeat('x', 100000)";
    #[rustfmt::skip]
    let requests = [
        (vec![parse("", "BEGIN"), run("", 1), parse("a", read), run("a", 0), sync()], "1: 12C12DCZT"),
        (vec![parse("end", "COMMIT"), run("end", 1), sync()], "0: 12CZI"),
        (vec![query("BEGIN")], "0: CZT"),
        (vec![bind("a"), flush(), execute(0), flush(), sync()], "1: 2DCZT"),
        (vec![bind_named, fetch(), sync()], "1: 2DCZT"),
        (vec![fetch(), parse("", "COMMIT"), run("", 0), sync()], "0: C12CZI"),
        (vec![query("BEGIN")], "0: CZT"),
        (vec![parse("", many), message(b'B', b"p\0\0\0\0\0\0\0\0"), message(b'E', b"p\0\0\0\0\x01"),
            parse("", large), run("", 0), sync()], "0: 12Ds12DCZT"),
        (vec![fetch(), parse("", "COMMIT"), run("", 0), sync()], "0: DDC12CZI"),
        (vec![query(read)], "1: TDCZI"),
        (vec![run("", 0), sync()], "0: EZI"),
        (vec![query("BEGIN")], "0: CZT"),
        (vec![parse("b", read), message(b'D', b"Sb\0"), message(b'H', b"")], "0: 1tT"),
        (vec![run("b", 1), sync()], "1: 2DsZT"),
        (vec![execute(1), sync()], "0: CZT"),
        (vec![run("a", 0), run("end", 0), sync()], "0: 2DC2CZI"),
        (vec![run("b", 0), message(b'C', b"Sb\0"), sync()], "1: 2DC3ZI"),
        (vec![run("b", 0), sync()], "0: EZI"),
        (vec![parse("a", read), sync()], "0: EZI"),
        (vec![parse("c", read), run("c", 0), parse("", "SELECT random()"), run("", 0), sync()], "0: 12DC12DCZI"),
        (vec![query("BEGIN")], "0: CZT"),
        (vec![parse("", "TABLE missing"), run("", 0), sync()], "0: EZE"),
        (vec![parse("", "ROLLBACK"), run("", 0), sync()], "0: 12CZI"),
        (vec![query(&format!("BEGIN; {large}"))], "1: CTDCZT"),
        (vec![parse("", many), run("", 2), sync()], "0: 12DDsZT"),
        (vec![execute(0), run("end", 0), sync()], "0: DC2CZI"),
        (vec![query(&format!("{large}; SELECT random()"))], "0: TDCTDCZI"),
    ];
    let mut stream = session(node).await;
    for (number, (messages, expected)) in requests.into_iter().enumerate() {
        let before = answered(node).await;
        let last = if expected.contains('Z') { b'Z' } else { b'T' };
        let found = exchange(&mut stream, &messages.concat(), last).await;
        let found = format!("{}: {found}", answered(node).await - before);
        counts.check(&format!("request {number}"), &found, expected);
    }
}

/// A listener reads on its node, and hears of every acknowledged NOTIFY between transactions.
async fn listens(counts: &mut Counts, node: &Sandbox, leader: &Client) {
    let (client, mut heard, _tasks) = listener(node).await;
    let found = counted(node, &client, "LISTEN notes | SELECT 1 | BEGIN | SELECT 2").await;
    counts.check("a listener", &found, "2: 1 2");
    for (notify, request, expected) in [
        (true, "SELECT 1", ""),
        (false, "COMMIT", "heard"),
        (true, "SELECT 1", "heard"),
        (false, "BEGIN", ""),
        (true, "DELETE FROM notes WHERE id = 0", ""),
        (true, "COMMIT", "heard heard"),
    ] {
        if notify {
            values(leader, "NOTIFY notes, 'heard'").await;
        }
        values(&client, request).await;
        counts.wrong.check(request, &arrived(&mut heard), expected);
    }
}

async fn moves_with_its_time(wrong: &mut Differences, node: &Sandbox, client: &Client) {
    let begin = "BEGIN; SET LOCAL TimeZone = 'Asia/Tokyo'; SELECT now()";
    let time = begin_on_follower(node, client, begin).await;
    let write = "UPDATE notes SET at = now() RETURNING at; ROLLBACK";
    wrong.check("now()", &values(client, write).await, &time);
}

/// A read-only transaction sees the same rows on its node and after it has moved to the leader.
async fn keeps_its_snapshot(wrong: &mut Differences, node: &Sandbox, leader: &Client) {
    let client = node.client().await;
    let create = "CREATE TABLE sums (id int PRIMARY KEY, v int);
        INSERT INTO sums SELECT g, 1 FROM generate_series(1, 5000) g";
    values(leader, create).await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT sum(v) FROM sums";
    for change in [
        "SELECT",
        "UPDATE sums SET v = v + 1 WHERE id < 9",
        "DELETE FROM sums WHERE id = 7; CREATE TABLE later ()",
        "TRUNCATE sums",
    ] {
        let sum = begin_on_follower(node, &client, begin).await;
        for request in [
            "SAVEPOINT a; SELECT sum(v) FROM sums",
            "DECLARE c CURSOR FOR SELECT sum(v) FROM sums; FETCH c",
            "ROLLBACK TO a; SELECT sum(v) FROM sums; COMMIT",
        ] {
            values(leader, change).await;
            wrong.check(change, &answer(&client, request).await, &sum);
        }
    }
    values(leader, "DROP TABLE sums, later").await;
}

/// Rows and definitions that the leader has acknowledged are seen by the next statement of an open
/// transaction, which holds no lock against them.
async fn sees_changes_at_once(wrong: &mut Differences, group: &Group, client: &Client) {
    let leader = group.nodes[0].client().await;
    let read = "SELECT max(id), (SELECT count(*) FROM pg_attribute
        WHERE attrelid = 'notes'::regclass AND attnum > 0 AND NOT attisdropped) FROM notes";
    let columns = "SELECT count(*) FROM information_schema.columns WHERE table_name = 'notes'";
    for count in 3..3 + CHANGES {
        begin_on_follower(&group.nodes[1], client, "BEGIN; SELECT id FROM notes").await;
        let change = format!("ALTER TABLE notes ADD c{count} int; UPDATE notes SET id = {count}");
        values(&leader, &change).await;
        let found = values(client, columns).await + " " + &values(client, read).await;
        wrong.check("a change", &found, &format!("{count} {count} {count}"));
        values(client, "COMMIT").await;
    }
    let admin = group.admin(0).await;
    let names = "SELECT datname FROM pg_database WHERE datname LIKE 'fresh%'";
    for (change, expected) in [
        ("CREATE DATABASE fresh OWNER demo", "fresh"),
        ("DROP DATABASE fresh", ""),
    ] {
        wrong.check(change, &values(&admin, change).await, "");
        wrong.check(change, &values(client, names).await, expected);
    }
}

async fn is_shown_and_stopped(wrong: &mut Differences, node: &Sandbox, leader: &Client) {
    let client = node.client().await;
    let process = begin_on_follower(node, &client, "BEGIN; SELECT pg_backend_pid()").await;
    let state = format!("SELECT state FROM pg_stat_activity WHERE pid = {process}");
    wrong.check(
        "the state",
        &values(leader, &state).await,
        "idle in transaction",
    );
    let found = cancelled(&client, node).await;
    wrong.check("cancel", &found, "Some(SqlState(E57014))");
    let found = values(leader, &state).await;
    wrong.check("the state", &found, "idle in transaction (aborted)");
    let rollbacks = "SELECT xact_rollback FROM pg_stat_database WHERE datname = 'company'";
    let before: u64 = values(leader, rollbacks).await.parse().expect("a number");
    values(&client, "ROLLBACK").await;
    let found = values(leader, rollbacks).await;
    wrong.check("rollbacks", &found, &(before + 1).to_string());
    let begin = "BEGIN; SELECT 1";
    begin_on_follower(node, &client, begin).await;
    values(
        &client,
        "SET LOCAL idle_in_transaction_session_timeout = 20",
    )
    .await;
    let ended = format!("SELECT 'ended' WHERE NOT EXISTS ({state})");
    wrong.check("an idle client", &first_rows(leader, &ended).await, "ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn follower_snapshot_counts_towards_storage_nightly() {
    let group = Group::start(2).await;
    let admin = group.admin(0).await;
    let writer = group.nodes[0].client().await;
    let reader = group.nodes[1].client().await;
    let limit =
        |bytes: u32| format!("CALL pyql.set_limit('storage_bytes_per_user', {bytes}, 'demo')");
    values(&admin, &limit(1_000_000_000)).await;
    values(&writer, "CREATE TABLE t (id int PRIMARY KEY, a text)").await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM t";
    begin_on_follower(&group.nodes[1], &reader, begin).await;
    // More than the usual size of the write-ahead log.
    for id in 0..14 {
        values(
            &writer,
            &format!("INSERT INTO t VALUES ({id}, repeat('x', 4000000))"),
        )
        .await;
    }
    values(&admin, &limit(1000)).await;
    for (request, expected) in [("SELECT 1", "53400"), ("COMMIT", "")] {
        values(&reader, request).await;
        eventually_within(
            2 * REACH_MAX,
            &format!("{expected:?} after {request}"),
            async || answer(&writer, "DELETE FROM t WHERE id = 0").await == expected,
        )
        .await;
    }
}
