//! No client can use up the memory or the connections of a node.

use std::time::Duration;

use base64::Engine;
use futures::StreamExt;
use futures::future::{join_all, select_ok};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::harness::group::Group;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::eventually_within;
use crate::harness::wire::{self, Login};

const MIB: usize = 1 << 20;

/// The time limit for a node to reach a state. It is shorter than the timeouts after which a node
/// would drop unfinished requests anyway.
const REACH_MAX: Duration = Duration::from_secs(25);

const SQL_ROUTE: &str = "/cluster/company/sql";

fn sandbox_with_memory(mebibytes: usize) -> (TempDir, Sandbox) {
    let data = crate::directory();
    let sandbox = Sandbox::with(data.path(), &[format!("--memory={}", mebibytes * MIB)]);
    (data, sandbox)
}

async fn admin(sandbox: &Sandbox) -> Client {
    let login = sandbox.client_as("admin", "abcd1234", "pyql").await;
    login.expect("the admin can log in")
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

async fn allocated_mib(sandbox: &Sandbox) -> usize {
    let bytes = sandbox.metric("pyql_memory_allocated_bytes").await;
    bytes.expect("the node answers") as usize / MIB
}

/// Opens connections that each send these bytes and then wait.
async fn unfinished(port: u16, count: usize, bytes: &[u8]) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = wire::connect(port).await.expect("the port is open");
        // The node may close the connection early.
        let _ = stream.write_all(bytes).await;
        streams.push(stream);
    }
    streams
}

/// A request of the user `demo` whose body lacks its last byte.
fn post_without_end(path: &str, length: usize) -> Vec<u8> {
    let login = base64::engine::general_purpose::STANDARD.encode("demo:demo1234");
    let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nAuthorization: Basic {login}\r\n");
    let body = " ".repeat(length - 1);
    format!("{head}Content-Length: {length}\r\n\r\n{body}").into_bytes()
}

async fn status_of(request: reqwest::RequestBuilder) -> u16 {
    let response = request.timeout(REACH_MAX).send().await;
    response.map_or(0, |response| response.status().as_u16())
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn unauthenticated_clients_hold_little_memory() {
    let (_data, sandbox) = sandbox_with_memory(128);
    let before = allocated_mib(&sandbox).await;
    let sign_in = post_without_end("/console/node/session", 15 * MIB);
    let head = format!("GET / HTTP/1.1\r\nHost: {}", "a".repeat(120_000));
    for (count, bytes) in [(8, &sign_in[..]), (600, head.as_bytes())] {
        let _streams = unfinished(sandbox.http, count, bytes).await;
        let is_small = async || allocated_mib(&sandbox).await < before + 60;
        eventually_within(REACH_MAX, "unfinished requests hold little", is_small).await;
        run(&sandbox.client().await, "TABLE departments").await;
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn small_inputs_cannot_make_one_step_use_all_memory() {
    let (_data, sandbox) = sandbox_with_memory(128);
    let client = sandbox.client().await;
    run(&client, "SET work_mem = '16MB'").await;
    let wide: Vec<_> = (0..30)
        .map(|number| format!("'a'::char(10000000) c{number}"))
        .collect();
    let padded = format!("SELECT {}", wide.join(", "));
    let copy = format!("COPY ({padded}) TO STDOUT");
    let columns = (0..1000)
        .map(|number| format!("c{number} int"))
        .collect::<Vec<_>>()
        .join(", ");
    let records = format!(
        "SELECT FROM json_to_recordset(('[' || repeat('{{}},', 20000) || '1]')::json) t({columns})"
    );
    // Some inputs end with an invalid part, which is reached only if nothing stops the step.
    for sql in [
        padded.as_str(),
        records.as_str(),
        "SELECT (repeat('1 ', 2000000) || 'x')::int2vector",
        "SELECT cardinality(array_fill(numrange(1e-16000, 2e-16000), ARRAY[30000]))",
        "SELECT 'a' ~ repeat('.', 300000)",
        r"SELECT 'a' ~ repeat('\w', 20000)",
        r"SELECT 'a' ~ ('(?=' || repeat('\w', 20000) || ')')",
        "SELECT regexp_match('a', repeat('(a?)', 2000))",
    ] {
        let refused = client.batch_execute(sql).await.expect_err(sql);
        assert_eq!(refused.code(), Some(&SqlState::OUT_OF_MEMORY), "{sql}");
    }
    let copied = client.copy_out(copy.as_str()).await.expect("COPY starts");
    let first = Box::pin(copied).next().await.expect("COPY answers");
    let refused = first.map(drop).expect_err("the row is too large");
    assert_eq!(refused.code(), Some(&SqlState::OUT_OF_MEMORY));

    let request = http()
        .post(sandbox.url() + SQL_ROUTE)
        .body(format!(r#"{{"sql": "{padded}"}}"#));
    let response = request.basic_auth("demo", Some("demo1234")).send().await;
    let body = response.expect("the node answers").text().await;
    assert!(body.expect("it is complete").contains("out of memory"));
    run(
        &client,
        "SELECT 'a'::char(2000000), regexp_match('a', repeat('(a?)', 40))",
    )
    .await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn json_is_limited_by_its_parsed_size() {
    let (_data, sandbox) = sandbox_with_memory(256);
    let post = |parameter: String| {
        let body = format!(r#"{{"sql": "SELECT length($1)", "parameters": [{parameter}]}}"#);
        let request = http().post(sandbox.url() + SQL_ROUTE).body(body);
        status_of(request.basic_auth("demo", Some("demo1234")))
    };
    for item in ["[[[[[[0]]]]]],", r#"{"":{"":0}},"#, "0,"] {
        let items = item.repeat(3 * MIB / item.len());
        assert_eq!(post(format!("[{items}0]")).await, 413, "{item}");
    }
    assert_eq!(post(format!("\"{}\"", "[".repeat(3 * MIB))).await, 200);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn uncommitted_and_temporary_definitions_count_as_memory() {
    let (_data, sandbox) = sandbox_with_memory(128);
    let client = sandbox.client().await;
    let comment = "x".repeat(MIB);
    let original = format!("CREATE TEMP TABLE t (a int); COMMENT ON COLUMN t.a IS '{comment}'");
    run(&client, &original).await;
    for kind in ["TEMP", ""] {
        let copy = |number| format!("CREATE {kind} TABLE t{number} (LIKE t INCLUDING COMMENTS);");
        let copies = |count| format!("BEGIN; {}", (0..count).map(copy).collect::<String>());
        let refused = client.batch_execute(&copies(40)).await.expect_err(kind);
        assert_eq!(refused.code(), Some(&SqlState::OUT_OF_MEMORY), "{kind}");
        run(&client, &format!("ROLLBACK; {} ROLLBACK", copies(10))).await;
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn short_statements_cannot_expand_without_limit() {
    let (_data, sandbox) = sandbox_with_memory(128);
    let client = sandbox.client().await;
    let columns = |suffix: &str| {
        let names = (0..1000).map(|number| format!("c{number}{suffix},"));
        names.collect::<String>()
    };
    let create = format!("CREATE TEMP TABLE wide ({} z int)", columns(" int"));
    run(&client, &create).await;
    run(&client, "SET work_mem = '16MB'").await;
    // Each statement has another error at its end, which the planner must not reach.
    for sql in [
        format!("SELECT {} * FROM wide", "*,".repeat(1000)),
        format!("SELECT ROW({} missing.*) FROM wide w", "w.*,".repeat(1000)),
        format!(
            "INSERT INTO wide VALUES {} (1, 2)",
            "(DEFAULT),".repeat(1000)
        ),
        format!(
            "UPDATE wide SET ({} missing) = (SELECT * FROM wide)",
            columns("")
        ),
    ] {
        let start = &sql[..30];
        let refused = client.batch_execute(&sql).await.expect_err(start);
        assert_eq!(refused.code(), Some(&SqlState::OUT_OF_MEMORY), "{start}");
    }
}

/// Opens a session of `demo` that holds about 1 MiB in an unfinished message, which no limit counts.
async fn hoarding_session(sandbox: &Sandbox) -> TcpStream {
    let mut stream = wire::connect(sandbox.pg).await.expect("the port is open");
    let login = wire::authenticate(&mut stream, &Login::demo()).await;
    login.expect("a new session holds nothing");
    let query = wire::message(b'Q', &vec![b' '; 1_000_000]);
    // The node may end the session early.
    let _ = stream.write_all(&query[..1_000_000]).await;
    stream
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn sessions_with_uncounted_memory_are_ended() {
    let (_data, sandbox) = sandbox_with_memory(96);
    run(
        &admin(&sandbox).await,
        "CREATE USER bob PASSWORD 'bob12345'",
    )
    .await;
    run(
        &sandbox.client().await,
        "GRANT SHARE ON DATABASE company TO bob",
    )
    .await;
    let innocent = sandbox.client_as("bob", "bob12345", "company").await;
    let innocent = innocent.expect("bob has access");
    run(&innocent, "CREATE TABLE kept (n int)").await;
    let mut hoarders = Vec::new();
    for _ in 0..18 {
        hoarders.extend(join_all((0..10).map(|_| hoarding_session(&sandbox))).await);
        run(&innocent, "INSERT INTO kept VALUES (1)").await;
    }
    let is_released = async || allocated_mib(&sandbox).await <= 160;
    eventually_within(REACH_MAX, "memory is released", is_released).await;
    let messages = hoarders
        .iter_mut()
        .map(|hoarder| Box::pin(wire::read_message(hoarder)));
    let first = tokio::time::timeout(REACH_MAX, select_ok(messages)).await;
    let ((_, error), _) = first.expect("a session ends").expect("it is told why");
    assert!(String::from_utf8_lossy(&error).contains("C53200"));

    // The rest still fill `--memory`, until another user needs some of it.
    let large = "x".repeat(10 * MIB);
    let is_served = async || {
        let bob = sandbox.client_as("bob", "bob12345", "company").await;
        let bob = bob.expect("bob has access");
        bob.query("SELECT $1::text IS NULL", &[&large])
            .await
            .is_ok()
    };
    eventually_within(REACH_MAX, "bob gets memory", is_served).await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn shared_caches_do_not_keep_the_memory_of_closed_sessions() {
    let (_data, sandbox) = sandbox_with_memory(32);
    let constant = "x".repeat(500_000);
    for round in 0..10 {
        let client = sandbox.client().await;
        for number in 0..8 {
            let query = format!("SELECT FROM departments WHERE name = '{round}{number}{constant}'");
            client.batch_execute(&query).await.expect("one query fits");
        }
    }
    eventually_within(REACH_MAX, "caches are emptied", async || {
        allocated_mib(&sandbox).await < 32
    })
    .await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn one_account_cannot_take_all_sessions() {
    let group = Group::start_with(2, &["--max-connections=23".to_owned()]).await;
    let admin = group.admin(0).await;
    run(&admin, "CREATE USER eve PASSWORD 'eve12345' CREATEROLE").await;
    let login = async |node: &Sandbox, user| node.client_as(user, "eve12345", "pyql").await;
    let eve = login(&group.nodes[0], "eve").await.expect("eve exists");
    run(&eve, "CREATE USER twin PASSWORD 'eve12345'").await;
    let mut sessions = Vec::new();
    // The sessions through the follower count on both nodes.
    for node in group.nodes.iter().rev() {
        for user in ["eve", "twin"] {
            let refused = loop {
                match login(node, user).await {
                    Ok(session) => sessions.push(session),
                    Err(error) => break error,
                }
            };
            assert_eq!(refused.code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
        }
    }
    assert!((12..=15).contains(&sessions.len()), "{}", sessions.len());
    for (number, node) in group.nodes.iter().enumerate() {
        run(&node.client().await, "TABLE departments").await;
        run(&group.admin(number).await, "SELECT 1").await;
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn unfinished_requests_do_not_block_other_users() {
    let data = crate::directory();
    // This allows 86 HTTP connections.
    let sandbox = Sandbox::after("ulimit -n 600", data.path());
    run(
        &admin(&sandbox).await,
        "CREATE USER bob PASSWORD 'bob12345'",
    )
    .await;
    let ask = |user: &str, password: &str| {
        let request = http().get(sandbox.url() + "/auth/token/user");
        status_of(request.basic_auth(user, Some(password)))
    };
    assert_eq!(ask("demo", "demo1234").await, 200);
    let _of_user = unfinished(sandbox.http, 70, &post_without_end(SQL_ROUTE, 9)).await;
    eventually_within(REACH_MAX, "demo has its share", async || {
        ask("demo", "demo1234").await == 503
    })
    .await;
    let sign_in = post_without_end("/console/node/session", 9);
    let _anonymous = unfinished(sandbox.http, 70, &sign_in).await;
    for (user, password) in [("bob", "bob12345"), ("admin", "abcd1234")] {
        eventually_within(REACH_MAX, user, async || ask(user, password).await == 200).await;
    }
}
