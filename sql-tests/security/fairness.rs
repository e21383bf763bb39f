//! One client must not block others: by endless queries, idle connections or
//! too many sessions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use tokio_postgres::error::SqlState;

use crate::harness::query::run;
use crate::harness::sandbox::{Sandbox, http};
use crate::rest::basic;

/// The time limit for an answer on a busy machine. Without the limits that are
/// tested here, there would be no answer at all.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// More queries than can run or be queued at the same time on any machine.
const ENDLESS: usize = 60;

/// A query that does not finish in any reasonable time.
const ENDLESS_QUERY: &str =
    "SELECT count(*) FROM numbers a, numbers b, numbers c WHERE a.n + b.n + c.n < 0";

/// Endless queries do not block others, and each ends at its time limit even if
/// it is still queued.
pub(crate) async fn endless_queries_stop_nobody() -> Vec<String> {
    let sandbox = Sandbox::start();
    let client = sandbox.client().await;
    client
        .batch_execute(
            "CREATE TABLE numbers (n int); INSERT INTO numbers SELECT generate_series(1, 20000)",
        )
        .await
        .expect("rows are written");
    let mut endless = Vec::new();
    for _ in 0..ENDLESS {
        let client = sandbox.client().await;
        let cancel = client.cancel_token();
        let running = tokio::spawn(async move { client.batch_execute(ENDLESS_QUERY).await });
        endless.push((cancel, running));
    }
    let mut wrong = Vec::new();
    let scan = client.query_one("SELECT count(*) FROM numbers WHERE n::text LIKE '%7%'", &[]);
    match tokio::time::timeout(ANSWER_MAX, scan).await {
        Ok(Ok(row)) if row.get::<_, i64>(0) == 6_878 => {}
        other => wrong.push(format!("a scan: {other:?}")),
    }
    let limited = format!("SET statement_timeout = 500; {ENDLESS_QUERY}");
    let limited = client.batch_execute(&limited);
    match tokio::time::timeout(ANSWER_MAX, limited).await {
        Ok(Err(error)) if error.code() == Some(&SqlState::QUERY_CANCELED) => {}
        other => wrong.push(format!("a time limit: {other:?}")),
    }
    for (cancel, running) in endless {
        let sent = cancel.cancel_query(tokio_postgres::NoTls).await;
        match tokio::time::timeout(ANSWER_MAX, running).await {
            Ok(Ok(Err(error))) if error.code() == Some(&SqlState::QUERY_CANCELED) => {}
            other => wrong.push(format!("a cancel request ({sent:?}): {other:?}")),
        }
    }
    wrong
}

/// Idle connections, and connections with incomplete requests, do not prevent
/// others from connecting.
pub(crate) async fn silent_clients_keep_nobody_out(data: &Path) -> Vec<String> {
    // A low limit on open files means that only a few connections are possible.
    let sandbox = Sandbox::after("ulimit -n 600", data);
    let open = |port: u16, sent: &[u8]| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
        stream.write_all(sent).expect("it takes a few bytes");
        stream
    };
    let mut silent = Vec::new();
    for _ in 0..90 {
        silent.push(open(sandbox.pg, b""));
        silent.push(open(sandbox.pg, b"\0\0\0"));
        // An SSLRequest followed by an incomplete TLS handshake.
        silent.push(open(sandbox.pg, b"\0\0\0\x08\x04\xd2\x16\x2f\x16\x03"));
        silent.push(open(
            sandbox.http,
            b"GET /cluster/pyql/ready HTTP/1.1\r\nHost",
        ));
        silent.push(open(sandbox.http, b""));
        silent.push(open(
            sandbox.http,
            b"GET /pyql/node HTTP/1.1\r\nHost: a\r\n\r\n",
        ));
    }
    let mut wrong = Vec::new();
    let login = sandbox.client_as("demo", "demo1234", "company");
    if let Ok(Ok(_)) = tokio::time::timeout(ANSWER_MAX, login).await {
    } else {
        wrong.push("nobody can log in".to_owned());
    }
    let probe = format!("{}/cluster/pyql/ready", sandbox.url());
    let probe = crate::harness::sandbox::http().get(probe).send();
    match tokio::time::timeout(ANSWER_MAX, probe).await {
        Ok(Ok(response)) if response.status().is_success() => {}
        other => wrong.push(format!("readiness: {other:?}")),
    }
    drop(silent);
    wrong
}

/// A client that does not log in in time is disconnected, and the last sessions
/// are reserved for administrators.
pub(crate) async fn connections_run_out_in_order(data: &Path) -> Vec<String> {
    let flags = ["--max-connections", "5", "--authentication-timeout", "1"];
    let sandbox = Sandbox::with(data, &flags.map(str::to_owned));
    let mut wrong = Vec::new();
    for begun in [&b""[..], b"\0\0\0\x08\x04\xd2\x16\x2f\x16\x03", b"\0\0"] {
        let mut silent = TcpStream::connect(("127.0.0.1", sandbox.pg)).expect("the port is open");
        silent.write_all(begun).expect("it takes a few bytes");
        silent
            .set_read_timeout(Some(ANSWER_MAX))
            .expect("a time limit can be set");
        if let Err(error) = silent.read_to_end(&mut Vec::new()) {
            wrong.push(format!("after {begun:?}: {error}"));
        }
    }
    let mut open = Vec::new();
    let users = [
        ("demo", "demo1234", "company"),
        ("admin", "abcd1234", "pyql"),
    ];
    // Two sessions are available for all users, and three more for
    // administrators.
    for (user, allowed) in [(users[0], 2), (users[1], 3)] {
        let (name, password, database) = user;
        for _ in 0..allowed {
            match sandbox.client_as(name, password, database).await {
                Ok(client) => open.push(client),
                Err(error) => wrong.push(format!("{name} with {} open: {error}", open.len())),
            }
        }
        let refused = sandbox.client_as(name, password, database).await;
        let state = refused.err().and_then(|error| error.code().cloned());
        if state != Some(SqlState::TOO_MANY_CONNECTIONS) {
            wrong.push(format!("{name} with {} open: {state:?}", open.len()));
        }
    }
    let shown = open[0].query_one("SELECT current_setting('max_connections')", &[]);
    if shown.await.ok().and_then(|row| row.try_get(0).ok()) != Some("5".to_owned()) {
        wrong.push("max_connections is not shown".to_owned());
    }
    wrong
}

/// A user stores the slowest verifier, and sends many passwords for it.
pub(crate) async fn slow_passwords_keep_nobody_out() -> Vec<String> {
    let sandbox = Sandbox::start();
    let key = format!("{}=", "A".repeat(43));
    let slow = format!("ALTER ROLE demo PASSWORD 'SCRAM-SHA-256$1000000:c2FsdA==${key}:{key}'");
    run(&sandbox.client().await, &slow).await;
    let guess = format!(
        "GET /auth/token/user HTTP/1.1\r\nHost: node\r\nAuthorization: {}\r\n\r\n",
        basic("demo", "a guess")
    );
    let _guesses: Vec<_> = (0..100)
        .map(|_| {
            let mut stream = TcpStream::connect(("127.0.0.1", sandbox.http)).expect("it listens");
            stream.write_all(guess.as_bytes()).expect("it reads");
            stream
        })
        .collect();
    // The password of an unknown user is hashed like any other.
    let other = http().get(format!("{}/auth/token/user", sandbox.url()));
    let other = other.header("Authorization", basic("ann", "secret1234"));
    let status = other.send().await.expect("it answers").status();
    (status != 401)
        .then(|| format!("another password was not checked: {status}"))
        .into_iter()
        .collect()
}
