//! The log of a node: slow statements, the ids of requests, and traces.

use std::path::Path;
use std::process::Command;

use pyql_fixtures::require;
use serde_json::Value as Json;

use crate::harness::sandbox::{Sandbox, http};

/// Starts a sandbox that logs JSON.
fn sandbox(directory: &Path, variables: &str) -> Sandbox {
    let shell = format!("export PYQL_LOG_FORMAT=json {variables}");
    Sandbox::after(&shell, &directory.join("data"))
}

/// Returns the only line of the log with this message that has a text.
fn logged(sandbox: &Sandbox, message: &str, text: &str) -> Json {
    let log = sandbox.log.text();
    assert!(!log.contains("secret"), "{log}");
    let lines = log.lines().filter(|line| line.contains(text));
    let lines = lines.map(|line| serde_json::from_str::<Json>(line).expect("each line is JSON"));
    let mut found: Vec<Json> = lines.filter(|line| line["message"] == message).collect();
    assert_eq!(found.len(), 1, "{message} with {text} in {log}");
    found.remove(0)
}

/// Runs commands as `demo`, and returns what psql prints about their errors.
fn psql(sandbox: &Sandbox, commands: &[&str]) -> String {
    let login = "host=127.0.0.1 user=demo password=demo1234 dbname=company";
    let ran = Command::new(require("psql"))
        .args(["-X", &format!("{login} port={}", sandbox.pg)])
        .args(commands.iter().flat_map(|command| ["-c", *command]))
        .output();
    String::from_utf8(ran.expect("psql starts").stderr).expect("it is text")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn statements_are_logged_without_their_values() {
    let directory = crate::directory();
    let directory = directory.path();
    let variables = "PYQL_LOG_MIN_DURATION_STATEMENT=0 RUST_LOG=warn,pyql::statement=info";
    let sandbox = sandbox(directory, variables);
    let client = sandbox.client().await;
    let select = "SELECT pg_backend_pid() /* secret */ WHERE $1 <> 'secret'";
    let row = client.query_one(select, &[&"another secret"]).await;
    let pid: i32 = row.expect("it runs").get(0);
    let slow = logged(&sandbox, "slow statement", "pg_backend_pid");
    assert_eq!(slow["statement"], "SELECT pg_backend_pid() WHERE $1 <> ?");
    assert_eq!((&slow["pid"], &slow["rows"]), (&pid.into(), &1.into()));
    assert_eq!(slow["user"], "demo");
    assert_eq!(slow["database"], "company");

    let told = psql(&sandbox, &["SELECT 'secret'::int"]);
    assert!(
        told.contains("ERROR") && !told.contains("request_id"),
        "{told}"
    );
    let insert = "INSERT INTO departments VALUES (1001, 'secret')";
    let told = psql(&sandbox, &[insert, "\\errverbose"]);
    let failed = logged(&sandbox, "statement failed", "INSERT INTO departments");
    assert_eq!(failed["code"], "23505");
    let id = failed["request_id"].as_str().expect("it has an id");
    assert!(told.contains(&format!("request_id={id}")), "{told}");
    assert_eq!(logged(&sandbox, "slow statement", id)["code"], "23505");
    let raise = "DO $$ BEGIN RAISE 'secret' USING ERRCODE = 'XX000'; END $$";
    let function =
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql SET app.key = secret AS 'SELECT 1'";
    psql(&sandbox, &[raise, function]);
    assert_eq!(
        logged(&sandbox, "statement failed", "DO ?")["code"],
        "XX000"
    );
    logged(&sandbox, "slow statement", "SET app.key = ?");
    let told = psql(&sandbox, &["SET log_min_duration_statement = -1"]);
    assert!(told.contains("permission denied"), "{told}");

    let url = format!("{}/cluster/company/table/employees/1000", sandbox.url());
    let request = http().get(url).basic_auth("demo", Some("demo1234"));
    let answer = request.send().await.expect("it answers");
    let id = answer.headers()["x-request-id"]
        .to_str()
        .expect("it is text");
    let slow = logged(&sandbox, "slow statement", id);
    assert!(
        slow["statement"].to_string().contains("employees"),
        "{slow}"
    );

    let admin = sandbox.client_as("admin", "abcd1234", "pyql").await;
    let statements = "CREATE USER ann PASSWORD 'secret1234'; SET app.key = secret;
        SET log_min_duration_statement = '1h'; SELECT version();
        SET log_min_duration_statement = 20; SELECT pg_sleep(0.05)";
    let admin = admin.expect("the admin can log in");
    admin.batch_execute(statements).await.expect("they run");
    logged(&sandbox, "slow statement", "\"CREATE ROLE\"");
    let slow = logged(&sandbox, "slow statement", "pg_sleep");
    assert!(slow["duration_ms"].as_f64() >= Some(50.0), "{slow}");
    let log = sandbox.log.text();
    assert!(!log.contains("version()"));
}

/// The collector is a server that keeps the bodies of requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn spans_reach_a_collector_nightly() {
    use axum::body::Bytes;
    use axum::routing::post;

    let (sender, mut bodies) = tokio::sync::mpsc::channel(100);
    let keep = async move |body: Bytes| sender.send(body).await.expect("the test runs");
    let routes = axum::Router::new().route("/v1/traces", post(keep));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port is free");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(axum::serve(listener, routes).into_future());

    let directory = crate::directory();
    let variables = format!("OTEL_EXPORTER_OTLP_ENDPOINT=http://{address} OTEL_SERVICE_NAME=shop");
    let mut sandbox = sandbox(directory.path(), &variables);
    let log = sandbox.log.text();
    if log.contains("built without the feature otel") {
        return crate::left_out("traces, because the program was built without the feature otel");
    }
    // In the bodies these ids are the texts "the whole trace." and "a client".
    let parent = "00-7468652077686f6c652074726163652e-6120636c69656e74-01";
    let url = format!("{}/cluster/company/table/employees/1000", sandbox.url());
    let request = http().get(url).basic_auth("demo", Some("demo1234"));
    let answer = request.header("traceparent", parent).send().await;
    assert_eq!(answer.expect("it answers").status(), 200);
    psql(
        &sandbox,
        &["SELECT 1 FROM stocks WHERE symbol = $$secret$$"],
    );
    assert!(sandbox.terminate());

    let bodies: Vec<Bytes> = std::iter::from_fn(|| bodies.try_recv().ok()).collect();
    let sent = String::from_utf8_lossy(&bodies.concat()).into_owned();
    for (text, count) in [
        // The request and its statement.
        ("the whole trace.", 2),
        ("a client", 1),
        ("GET /cluster/{cluster}/table/{table}/", 1),
        ("FROM stocks WHERE symbol = ?", 1),
        ("shop", bodies.len()),
        ("secret", 0),
    ] {
        assert_eq!(sent.matches(text).count(), count, "{text} in {sent:?}");
    }
}
