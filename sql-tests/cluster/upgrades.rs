//! Nodes and directories of other formats: rolling upgrades, and the refusal of versions before 0.5.0.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pyql_catalog::group::Format;
use serde_json::json;

use super::changes::{data, run, under_load};
use super::values;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::sandbox::{Sandbox, has_logged, http};
use crate::harness::wait::eventually;

/// Shell commands after which the program acts as this release, and as the next one.
pub(super) const THIS_RELEASE: &str = ":";
const NEXT_RELEASE: &str = "export PYQL_TEST_NEXT_FORMAT=1";

/// The statement that stands for a feature of the next release. A node of this one stops if it has
/// to apply it.
const NEW_FEATURE: &str = "CREATE DATABASE next_format";

/// The command that starts a node on free ports.
pub(super) const NODE: &str = "node --pg 127.0.0.1:0 --http 127.0.0.1:0 --peer 127.0.0.1:0";

/// The path of the binary of the previous release. Skips the test without it.
pub(crate) fn previous_program() -> String {
    std::env::var("PYQL_PREVIOUS")
        .unwrap_or_else(|_| pyql_fixtures::skip("PYQL_PREVIOUS is not set"))
}

/// The path of the binary of 0.5.0, the oldest release whose data open. Skips the test without it.
pub(crate) fn oldest_program() -> String {
    std::env::var("PYQL_TEST_OLDEST")
        .unwrap_or_else(|_| pyql_fixtures::skip("PYQL_TEST_OLDEST is not set"))
}

/// The shell command with which a node runs another binary.
pub(crate) fn release_of(program: &str) -> String {
    format!("exec '{program}' \"$@\"")
}

/// Asks a group to admit a node that never comes. Returns the status and the text of the answer.
pub(super) async fn register_absent(member: &Sandbox, format: u32) -> (u16, String) {
    let absent = json!({"name": "absent", "address": "127.0.0.1:1", "replicas": 1, "timeout_scale": 1,
        "peer": {"address": "127.0.0.1:1", "certificate": "AAAA"},
        "version": {"release": "other", "format": format}});
    let request = http().post(format!("{}/cluster/pyql/join", member.url()));
    let answer = request
        .basic_auth("admin", Some(PASSWORD))
        .json(&absent)
        .send()
        .await;
    let answer = answer.expect("it answers");
    (
        answer.status().as_u16(),
        answer.text().await.expect("it is text"),
    )
}

pub(super) async fn restart_as(group: &mut Group, node: usize, release: &str) {
    assert!(group.nodes[node].terminate(), "it stops cleanly");
    group.nodes[node].restart_after(release);
    group.is_whole().await;
}

/// Waits until the directory of a node is marked with a format.
pub(super) async fn await_format(group: &Group, node: usize, format: Format) {
    let path = data(group, &node.to_string()).join("format");
    eventually(&format!("node {node} has format {format}"), async || {
        std::fs::read_to_string(&path).expect("it exists") == format.to_string()
    })
    .await;
}

/// Checks that no replica has differed from the others. The log keeps that count through restarts.
pub(crate) async fn assert_no_divergence(leader: &Sandbox) {
    let metrics = leader.metrics().await;
    let counts: Vec<&str> = metrics
        .lines()
        .filter(|line| line.starts_with("pyql_replica_divergences{"))
        .collect();
    assert!(
        !counts.is_empty() && counts.iter().all(|line| line.ends_with(" 0")),
        "{counts:?}"
    );
    assert!(!has_logged("quarantine"));
}

/// The contents of all files below a directory. Those of directories are empty.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).expect("it is a directory") {
        let path = entry.expect("it can be listed").path();
        if path.is_dir() {
            all.extend(contents(&path));
        }
        all.insert(path.clone(), std::fs::read(path).unwrap_or_default());
    }
    all
}

/// Runs a command that must fail with a text, and leave the directory of a node as it is.
#[track_caller]
pub(super) fn assert_refused(group: &Group, name: &str, command: &str, expected: &str) {
    let before = contents(&data(group, name));
    let (has_succeeded, said) = run(group, name, command);
    assert!(
        !has_succeeded && said.contains(expected),
        "{command}: {said}"
    );
    assert!(
        contents(&data(group, name)) == before,
        "{command} has changed the directory"
    );
}

pub(crate) async fn rolling_upgrade() {
    let mut group = Group::start(3).await;
    under_load(group.nodes[2].client().await, async {
        restart_as(&mut group, 0, NEXT_RELEASE).await;
        restart_as(&mut group, 1, NEXT_RELEASE).await;
        // Until the last node is upgraded, the others can go back.
        restart_as(&mut group, 1, THIS_RELEASE).await;
        restart_as(&mut group, 1, NEXT_RELEASE).await;
        for node in 0..3 {
            let refusal = values(&group.admin(node).await, NEW_FEATURE).await;
            assert!(refusal.contains("once all nodes are upgraded"), "{refusal}");
        }
    })
    .await;

    let client = group.nodes[0].client().await;
    assert_eq!(values(&client, "DROP TABLE numbers").await, "");
    under_load(client, async {
        restart_as(&mut group, 2, NEXT_RELEASE).await;
        for node in 0..3 {
            await_format(&group, node, Format::SIMULATED).await;
        }
        assert_eq!(values(&group.admin(2).await, NEW_FEATURE).await, "");
        group.is_whole().await;
    })
    .await;

    let join = format!(
        "{NODE} --join {} --admin-password {PASSWORD}",
        group.nodes[0].url()
    );
    let (has_joined, said) = run(&group, "late", &join);
    assert!(
        !has_joined && said.contains("too old for this cluster"),
        "{said}"
    );
    assert!(group.nodes[1].terminate(), "it stops cleanly");
    assert_refused(&group, "1", NODE, "none can go back");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn nodes_before_0_6_and_directories_before_0_5_are_refused() {
    let mut group = Group::start(1).await;
    let (status, text) = register_absent(&group.nodes[0], Format::OLDEST.0 - 1).await;
    assert!(
        status == 400 && text.contains("too old for this cluster"),
        "{status} {text}"
    );

    // A node that was killed leaves write-ahead logs, which opening a file would change.
    group.nodes[0].kill();
    let format = data(&group, "0").join("format");
    std::fs::write(&format, "12").expect("it can be written");
    for command in [
        NODE,
        "sandbox --pg 127.0.0.1:0 --http 127.0.0.1:0",
        "recover --dry-run",
    ] {
        assert_refused(&group, "0", command, "dump each database with pg_dump");
    }
    std::fs::remove_file(&format).expect("it exists");
    assert_refused(&group, "0", NODE, "older than 0.5.0");
}
