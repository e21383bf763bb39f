//! The commands that administer a cluster, and the reset of a lost admin password.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value as Json, json};

use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

/// The standard input of every command.
const NEW_PASSWORD: &str = "it's a \\new one";

/// Runs a command as the admin. Returns its exit code, standard output and standard error.
pub(super) fn pyql(node: &Sandbox, line: &str) -> (Option<i32>, String, String) {
    let mut child = Command::new(crate::program())
        .args(line.split(' '))
        .envs([("PYQL_USER", "admin"), ("PYQL_PASSWORD", PASSWORD)])
        .env("PYQL_URL", node.url())
        .env("PYQL_DATA", node.data())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("pyql starts");
    // The command may have ended without reading.
    let _ = writeln!(child.stdin.take().expect("a pipe"), "{NEW_PASSWORD}");
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("it is text");
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[track_caller]
pub(super) fn succeeds(node: &Sandbox, line: &str) -> String {
    let (code, output, errors) = pyql(node, line);
    assert_eq!(code, Some(0), "{line}: {output}{errors}");
    output
}

#[track_caller]
pub(super) fn fails(node: &Sandbox, line: &str, expected: &str) {
    let (code, output, errors) = pyql(node, line);
    assert!(
        code == Some(1) && errors.contains(expected),
        "{line}: {code:?} {output}{errors}"
    );
}

#[track_caller]
pub(super) fn as_json(node: &Sandbox, line: &str) -> Json {
    serde_json::from_str(&succeeds(node, &format!("{line} --json"))).expect("it is JSON")
}

/// Removes a node, and waits until it is gone.
pub(super) async fn remove_node(node: &Sandbox, id: u64) {
    succeeds(node, &format!("nodes remove {id} --yes"));
    let query = format!("sql SELECT id FROM pyql.nodes WHERE id = {id}");
    eventually("the node is gone", async || {
        as_json(node, &query) == json!([])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn commands_manage_users_and_databases() {
    let group = Group::start(1).await;
    let node = &group.nodes[0];
    let connects = async |user| node.client_as(user, NEW_PASSWORD, "shop").await.is_ok();
    fails(node, "users create ann", "--new-password-file");
    succeeds(node, "users create A\"nn --new-password-file -");
    fails(node, "users create demo --new-password-file -", "42710");
    succeeds(node, "users set-password demo --new-password-file -");
    assert_eq!(
        succeeds(node, "users list"),
        "NAME   KIND   EMAIL\nA\"nn   user\nadmin  admin\ndemo   user\n"
    );
    succeeds(node, "databases create shop --owner A\"nn");
    assert!(connects("A\"nn").await && !connects("demo").await);
    succeeds(node, "databases share shop demo");
    assert!(connects("demo").await);
    succeeds(node, "databases unshare shop demo");
    assert!(!connects("demo").await);

    succeeds(node, "users set-limit databases_per_user 1 --for demo");
    fails(node, "databases create two --owner demo", "53400");
    assert!(succeeds(node, "users limits").contains("databases_per_user"));
    succeeds(
        node,
        "users set-limit databases_per_user --reset --for demo",
    );
    succeeds(node, "databases create two --owner demo");

    fails(node, "databases drop shop", "--yes");
    assert_eq!(as_json(node, "databases list")[1]["name"], "shop");
    assert!(as_json(node, "databases list")[0]["leader_address"].is_string());
    succeeds(node, "databases drop A\"nn/shop --yes");
    succeeds(node, "users drop A\"nn --yes");
    fails(node, "users drop A\"nn --yes", "does not exist");
    succeeds(node, "users create root --admin --new-password-file -");
    assert_eq!(as_json(node, "users list")[2]["kind"], "admin");
    fails(node, "users list --password wrong", "28000");
    assert_eq!(pyql(node, "users drop").0, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn users_administer_only_their_own_databases() {
    let group = Group::start(1).await;
    let node = &group.nodes[0];
    succeeds(node, "sql CREATE USER ann PASSWORD 'ann-secret'");
    let as_ann = |line: &str| format!("{line} --user ann --password ann-secret");
    succeeds(node, &as_ann("databases create shop"));
    for (line, column, expected) in [
        ("users list", "name", "ann"),
        ("databases list", "name", "shop"),
        ("replicas list", "database", "shop"),
    ] {
        let rows = as_json(node, &as_ann(line));
        assert!(rows[0][column] == expected && rows[1].is_null(), "{rows}");
    }
    for (line, error) in [
        ("users create eve --new-password-file -", "42501"),
        ("users set-limit databases 9", "42501"),
        ("nodes pause-balancer", "as an admin"),
        ("sql --database company SELECT 1", "you have no access"),
        ("replicas list company", "no database is named company"),
        ("databases drop demo/company --yes", "does not exist"),
    ] {
        fails(node, &as_ann(line), error);
    }
    succeeds(node, &as_ann("databases drop shop --yes"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn commands_manage_tokens_and_replicas() {
    let group = Group::start(2).await;
    let node = &group.nodes[1];
    let shows = async |line: &str, pointer: &str, expected: Json| {
        eventually(&format!("{line}: {pointer} is {expected}"), async || {
            let found = as_json(node, line);
            let is_expected = found.pointer(pointer).unwrap_or(&Json::Null) == &expected;
            if is_expected {
                Ok(())
            } else {
                Err(found.to_string())
            }
        })
        .await;
    };
    succeeds(node, "nodes pause-balancer");
    succeeds(node, "databases create shop");
    succeeds(
        node,
        "databases set-placement shop --voters 1 --read-replicas 0",
    );
    shows("databases list", "/1/nodes/1", Json::Null).await;
    let from = as_json(node, "databases list")[1]["nodes"][0]
        .as_u64()
        .expect("a node");
    let to = 3 - from;
    let moving = format!("replicas move shop --from {from} --to {to}");
    eventually("the move begins", async || pyql(node, &moving).0 == Some(0)).await;
    shows("databases list", "/1/nodes", json!([to])).await;
    shows("databases list", "/1/replicas", json!(1)).await;

    let token = as_json(node, "tokens create --database shop --valid-for 1h");
    let text = |member: &str| token[member].as_str().expect("it is text");
    let data = group.directory.path().join("agent");
    let flags = [
        "--cluster-svc",
        &node.url(),
        "--database=shop",
        "--join-token",
        text("token"),
    ];
    let mut agent = Agent::start(&format!("sqlite:{}.db", data.display()), &data, &flags);
    agent.says("It joined").await.expect("the token is valid");
    assert!(succeeds(node, "tokens list").contains(text("id")));
    succeeds(node, &format!("tokens revoke {} --yes", text("id")));
    assert!(!succeeds(node, "tokens list").contains(text("id")));

    succeeds(node, "replicas disable-embedded shop --yes");
    shows("replicas list shop", "/1", Json::Null).await;
    let id = &as_json(node, "replicas list shop")[0]["id"];
    succeeds(node, &format!("replicas set-weight shop {id} 7"));
    shows("replicas list shop", "/0/weight", json!(7)).await;
    let repair = format!("replicas repair shop {id} --yes");
    assert!(succeeds(node, &repair).contains("needs no repair"));
    succeeds(node, "replicas enable-embedded shop");
    shows("replicas list shop", "/1/state", json!("in_sync")).await;
    fails(node, "replicas remove shop 999 --yes", "no replica 999");
    fails(
        node,
        &format!("replicas remove other {id}"),
        "has no replica",
    );
    succeeds(node, &format!("replicas remove shop {id} --yes"));
    shows("replicas list shop", "/1", Json::Null).await;
    succeeds(node, "nodes resume-balancer");
    assert_eq!(as_json(node, "nodes list")[1]["id"], 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn only_a_current_node_resets_an_admin_password() {
    const RESET: &str = "reset-password --new-password-file -";
    let group = Group::start(3).await;
    let [first, second, removed] = &group.nodes[..] else {
        panic!("there are three nodes")
    };
    let logs_in = async |password| first.client_as("admin", password, "pyql").await.is_ok();
    succeeds(first, "databases move-leader company --to 2");
    eventually("node 2 leads", async || {
        as_json(first, "databases list")[0]["leader"] == 2
    })
    .await;
    remove_node(first, 3).await;
    eventually("node 3 knows of its removal", async || {
        removed.log.text().contains("this node was removed")
    })
    .await;
    fails(removed, RESET, "was removed");
    // Without this file the command hands its request to the node.
    std::fs::remove_file(removed.data().join("group.json")).expect("it exists");
    fails(removed, RESET, "was removed");
    fails(second, &format!("{RESET} demo"), "the admins are: admin");
    assert!(logs_in(PASSWORD).await);

    succeeds(first, "users create root --admin --new-password-file -");
    succeeds(
        first,
        "sql ALTER USER root NOLOGIN VALID UNTIL '2001-01-01'",
    );
    succeeds(first, &format!("{RESET} root"));
    assert!(second.client_as("root", NEW_PASSWORD, "pyql").await.is_ok());
    succeeds(second, RESET);
    assert!(logs_in(NEW_PASSWORD).await && !logs_in(PASSWORD).await);
}
