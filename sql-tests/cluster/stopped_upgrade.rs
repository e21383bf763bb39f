//! Clusters of earlier releases that stop as a whole, and start with this version.

use std::process::{Child, Command};

use pyql_catalog::group::Format;

use super::changes::{data, run as run_node};
use super::previous_release::{join, start};
use super::upgrades::{
    NODE, THIS_RELEASE, assert_no_divergence, assert_refused, await_format, oldest_program,
    previous_program, release_of, restart_as,
};
use crate::backup::old::{ITEMS, ITEMS_DIGEST};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, ServerLog, has_logged};
use crate::harness::tests;
use crate::harness::wait::eventually;

const THE_WAY: &str = "or upgrade them to 0.6.0 first";

/// A node that never gets ready, and is killed on drop.
struct Unready(Child);

impl Drop for Unready {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts stopped nodes with this version, all at once, because none is ready without a majority.
fn start_together(nodes: &mut [Sandbox]) {
    // The name of the thread is that of the log files.
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    std::thread::scope(|scope| {
        for node in nodes {
            let thread = std::thread::Builder::new().name(name.clone());
            let started = thread.spawn_scoped(scope, || node.restart_after(THIS_RELEASE));
            started.expect("a thread starts");
        }
    });
}

/// Starts three nodes with rows, and returns the digest of the rows too.
async fn three_nodes(release: &str) -> (Group, String) {
    let mut group = start(release).await;
    join(&mut group, release).await;
    join(&mut group, release).await;
    let client = group.nodes[0].client().await;
    run(&client, ITEMS).await;
    let digest = answer(&client, ITEMS_DIGEST).await;
    (group, digest)
}

/// Checks that the upgrade is complete, and that each node has the rows and takes writes.
async fn assert_upgraded(group: &Group, digest: &str) {
    group.is_whole().await;
    for (number, node) in group.nodes.iter().enumerate() {
        await_format(group, number, Format::own()).await;
        let client = node.client().await;
        assert_eq!(answer(&client, ITEMS_DIGEST).await, digest);
        run(
            &client,
            &format!("CREATE TABLE after_{number} AS TABLE items"),
        )
        .await;
    }
    for node in &group.nodes {
        if node.metrics().await.contains("\npyql_replica_divergences{") {
            assert_no_divergence(node).await;
        }
    }
}

async fn stopped_cluster(program: String) {
    let (mut group, digest) = three_nodes(&release_of(&program)).await;
    group.nodes.iter_mut().for_each(|node| node.kill());
    start_together(&mut group.nodes);
    assert_upgraded(&group, &digest).await;
}

/// Neither a restarted node nor a new one changes anything in a running cluster of 0.5.0.
async fn running_cluster_of_0_5() {
    let old = release_of(&oldest_program());
    let (mut group, digest) = three_nodes(&old).await;
    assert!(group.nodes[2].terminate(), "it stops cleanly");
    assert_refused(&group, "2", NODE, THE_WAY);
    restart_as(&mut group, 2, &old).await;

    let url = group.nodes[0].url();
    let joins = format!("{NODE} --join {url} --admin-password {PASSWORD}");
    let (has_joined, said) = run_node(&group, "new", &joins);
    assert!(!has_joined && said.contains(THE_WAY), "{said}");
    let nodes = "SELECT count(*) FROM pyql.nodes";
    assert_eq!(answer(&group.admin(0).await, nodes).await, "3");

    // The advice works.
    for release in [release_of(&previous_program()).as_str(), THIS_RELEASE] {
        for node in 0..3 {
            restart_as(&mut group, node, release).await;
        }
    }
    assert_upgraded(&group, &digest).await;
}

/// One node comes back with 0.5.0 after the stop, and then with 0.6.0.
async fn forgotten_node() {
    let (mut group, _) = three_nodes(&release_of(&oldest_program())).await;
    group.nodes.iter_mut().for_each(|node| node.kill());
    start_together(&mut group.nodes[..2]);
    for node in 0..2 {
        await_format(&group, node, Format::OLDEST).await;
    }
    let log = ServerLog::create();
    let spawned = Command::new(oldest_program())
        .args(NODE.split(' '))
        .arg("--data")
        .arg(data(&group, "2"))
        .stdout(log.writer())
        .stderr(log.writer())
        .spawn();
    let old_node = Unready(spawned.expect("it starts"));
    eventually("the old node is refused", async || has_logged(THE_WAY)).await;

    let client = group.nodes[0].client().await;
    becomes(
        &client,
        "UPDATE items SET price = price + 1 WHERE id = 1",
        "",
    )
    .await;
    becomes(&client, "CREATE TABLE later ()", "").await;
    let digest = answer(&client, ITEMS_DIGEST).await;
    let is_alone = async || log.text().contains("node 3 is not in quorum");
    eventually("the old node reports that it is alone", is_alone).await;
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    assert_eq!(answer(&client, in_sync).await, "2");
    drop(old_node);
    let format = std::fs::read_to_string(data(&group, "2").join("format"));
    assert_eq!(
        format.expect("it exists"),
        Format::OLDEST_STORED.to_string()
    );

    for release in [release_of(&previous_program()).as_str(), THIS_RELEASE] {
        group.nodes[2].kill();
        group.nodes[2].restart_after(release);
        group.is_whole().await;
    }
    assert_upgraded(&group, &digest).await;
}

tests! {
    #![ignore = "run by ./test all"]
    stopped_cluster_of_0_5_keeps_its_rows_nightly: stopped_cluster(oldest_program()).await,
    stopped_cluster_of_the_previous_release_keeps_its_rows_nightly: stopped_cluster(previous_program()).await,
    node_does_not_start_beside_0_5_nightly: running_cluster_of_0_5().await,
    node_of_0_5_takes_no_part_until_it_is_upgraded_nightly: forgotten_node().await,
}
