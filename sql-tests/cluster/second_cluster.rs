//! The first node is started with `--init` again after the loss of its disk.

use std::net::TcpListener;
use std::process::Command;

use pyql_fixtures::require;

use super::changes::{VOTERS, shows};
use super::doctor::reports;
use super::monitoring::metric_becomes;
use crate::harness::group::{PASSWORD, join_flags};
use crate::harness::sandbox::{Sandbox, has_logged};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn init_on_an_empty_disk_founds_no_second_cluster_unnoticed() {
    let directory = crate::directory();
    let data = |name: &str| directory.path().join(name);
    let free = TcpListener::bind(pyql_base::platform::testing::private_loopback(23))
        .and_then(|listener| listener.local_addr());
    let peer = format!("--peer={}", free.expect("a port is free"));
    let flags = |role: &str| {
        [
            role.to_owned(),
            peer.clone(),
            format!("--admin-password={PASSWORD}"),
        ]
    };
    let first = Sandbox::node(&data("first"), &flags("--init"));
    let others = ["2", "3"].map(|name| Sandbox::node(&data(name), &join_flags(&first.url())));
    shows(&first, VOTERS, "1 2 3").await;
    // A change of the voters takes two log entries, and the view shows it from the first one on.
    for statement in ["CREATE USER ann", "DROP USER ann"] {
        shows(&first, statement, "").await;
    }
    drop(first);

    // The node listens for a second, and for longer with a scale, which suits a busy machine.
    let refused = Command::new(require("timeout"))
        .args([
            "30",
            crate::program(),
            "node",
            "--pg=127.0.0.1:0",
            "--http=127.0.0.1:0",
        ])
        .args(flags("--init"))
        .args(["--timeout-scale=20", "--data"])
        .arg(data("refused"))
        .output()
        .expect("it starts");
    let told = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{told}");
    assert!(
        told.contains("would create a second cluster") && told.contains("--join URL"),
        "{told}"
    );

    // The first cluster is silent while the second one is founded.
    others.iter().for_each(|node| node.signal("-STOP"));
    let second = Sandbox::node(&data("second"), &flags("--init"));
    others.iter().for_each(|node| node.signal("-CONT"));
    reports(
        &second.url(),
        &[
            "PROBLEM cluster node 1 (",
            ") may have created a second cluster",
        ],
    );
    metric_becomes(&second, "pyql_ready", |value| value == 0).await;
    assert!(has_logged("may have created a second cluster"));

    // The callers could be strangers, who must not take a cluster with data out of service.
    shows(&second, "CREATE DATABASE shop", "").await;
    metric_becomes(&second, "pyql_ready", |value| value == 1).await;
    assert_eq!(second.metric("pyql_second_cluster").await, Some(1));
    drop(second);

    let joined = Sandbox::node(
        &data("joined"),
        &flags(&format!("--join={}", others[0].url())),
    );
    shows(&joined, VOTERS, "2 3 4").await;
    assert_eq!(joined.metric("pyql_second_cluster").await, Some(0));
}
