//! The way through the README of the original, with its environment variables and curl: a
//! new user, a seed database, a replica, and a restart of the seed.

use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use pyql_fixtures::require;
use pyql_node::sandbox::{ROWS, TABLES};
use serde_json::{Value, json};

use crate::engines::files::value;
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes};
use crate::harness::testbed::Testbed;

const USER: &str = "aNewUser:abcd1234";

fn curl(testbed: &Testbed, login: &str, path: &str, body: Option<Value>) -> Value {
    // `echo` adds the line break.
    let header = format!(
        "Authentication: Basic {}",
        BASE64_STANDARD.encode(format!("{login}\n"))
    );
    let mut curl = Command::new(require("curl"));
    curl.args([
        "--silent",
        "--noproxy",
        "*",
        "--fail-with-body",
        "-H",
        &header,
    ]);
    if let Some(body) = body {
        curl.args([
            "-H",
            "Content-Type: application/json",
            "--data",
            &body.to_string(),
        ]);
    }
    let ran = curl
        .arg(testbed.node.url() + path)
        .output()
        .expect("curl is installed");
    assert!(ran.status.success(), "{path}: {ran:?}");
    serde_json::from_slice(&ran.stdout).expect("it is JSON")
}

async fn endpoint(testbed: &Testbed, token: &str, [kind, name, action]: [&str; 3]) -> Agent {
    let port = testbed.port().to_string();
    let url = testbed.node.url();
    let mut agent = Agent::spawn(|command| {
        command
            .env("PYQL_VOLUME_PATH", testbed.directory.path().join(kind))
            .envs([
                ("DB_TYPE", kind),
                ("DB_NAMES", name),
                ("DB_HOST", "127.0.0.1"),
                ("DB_PORT", &port),
                ("DB_USER", "test"),
                ("PYQL_CLUSTER_SVC", url.trim_start_matches("http://")),
                ("PYQL_CLUSTER_NAME", "company"),
                ("PYQL_CLUSTER_ACTION", action),
                ("PYQL_CLUSTER_TABLES", "ALL"),
                ("PYQL_CLUSTER_JOIN_TOKEN", token),
            ])
    });
    agent.says("It joined").await.expect("it can join");
    agent
}

pub(crate) async fn the_original_journey() {
    let testbed = Testbed::start().await;
    let user =
        json!({"username": "aNewUser", "email": "new@company.example", "password": "abcd1234"});
    curl(
        &testbed,
        &format!("admin:{PASSWORD}"),
        "/auth/user/register",
        Some(user),
    );
    let token = curl(&testbed, USER, "/auth/token/join", None);
    let token = token["join"].as_str().expect("a token");
    let database = testbed.create("company", &format!("{TABLES} {ROWS}")).await;
    let seed = endpoint(&testbed, token, ["postgres", "company", "init"]).await;
    let file = testbed.file("company");
    let _replica = endpoint(
        &testbed,
        token,
        ["sqlite3", &file.to_string_lossy(), "join"],
    )
    .await;
    let admin = testbed.client("pyql").await;
    let states = "SELECT state FROM pyql.replicas";
    becomes(&admin, states, "in_sync in_sync in_sync").await;

    let employees = "/cluster/company/table/employees";
    let query =
        json!({"select": ["positions.name"], "join": "positions", "where": {"employees.id": 1000}});
    let found = curl(&testbed, USER, &format!("{employees}/select"), Some(query));
    assert_eq!(found["data"], json!([{"positions.name": "Director"}]));

    let oid = "SELECT 'employees'::regclass::oid";
    let table = answer(&database, oid).await;
    drop(seed);
    let change = json!({"set": {"name": "Meanwhile"}, "where": {"id": 1000}});
    curl(&testbed, USER, &format!("{employees}/update"), Some(change));
    let name = "SELECT name FROM employees WHERE id = 1000";
    let _seed = endpoint(&testbed, token, ["postgres", "company", "join"]).await;
    becomes(&admin, states, "in_sync in_sync in_sync").await;
    assert_eq!(value(&file, name), "Meanwhile");
    assert_eq!(answer(&database, name).await, "Meanwhile");
    assert_eq!(
        answer(&database, oid).await,
        table,
        "it got only what it missed"
    );
}
