//! Read replicas that follow the load, and the default number of voters.

use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::changes::shows;
use super::labelled::{Nodes, Writers};
use super::values;
use crate::harness::group::PASSWORD;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

const CHANGES: &str =
    "SELECT action, read_replicas FROM pyql.scaling WHERE action <> 'hold' ORDER BY decided";

pub(crate) async fn replicas_follow_the_load() {
    let flags = "--scale-out-after=1s --scale-in-after=3s --max-voters=3";
    let mut nodes = Nodes::start_with(3, &[], flags).await;
    let printed = nodes.run(2, "databases set-default-voters 1");
    assert!(printed.contains("voters to 1"), "{printed}");
    nodes.admin("CREATE DATABASE a").await;
    let placement = "SELECT voters, cardinality(nodes) FROM pyql.clusters WHERE name = 'a'";
    shows(&nodes.all[1], placement, "1 1").await;
    let create = "CREATE TABLE t (writer int, number int, PRIMARY KEY (writer, number));
        CREATE TABLE numbers (n int PRIMARY KEY); INSERT INTO numbers SELECT generate_series(1, 200)";
    assert_eq!(values(&nodes.client(1, "a").await, create).await, "");
    let printed = nodes.run(2, "databases set-placement a --max-read-replicas 1");
    assert!(printed.contains("Set the placement"), "{printed}");

    read_until_scaled_out(&nodes).await;
    let leader = values(
        &nodes.client(1, "pyql").await,
        "SELECT leader FROM pyql.quorum",
    )
    .await;
    let leader: usize = leader.parse().expect("a node leads");
    nodes.all[leader - 1].kill();
    shows(&nodes.all[leader % 3], CHANGES, "add 1").await;
    nodes.all[leader - 1].restart();
    let in_sync = "SELECT in_sync FROM pyql.clusters WHERE name = 'a'";
    shows(&nodes.all[leader - 1], in_sync, "2").await;

    let mut writers = Writers::default();
    for id in 1..=3 {
        writers.add(nodes.client(id, "a").await);
    }
    nodes.admin("CALL pyql.pause_balancer(false)").await;
    shows(&nodes.all[1], CHANGES, "add 1 remove 0").await;
    shows(&nodes.all[1], "SELECT count(*) FROM pyql.members", "1").await;
    writers.end().await;
    let printed = nodes.run(3, "databases scaling a");
    for part in ["0 to 1 read replicas", "were busy for", "were quiet for"] {
        assert!(printed.contains(part), "{printed}");
    }

    check_refusals(&nodes).await;
    let change = json!({"voters": 3, "existing": true});
    assert_eq!(nodes.rest(2, "/pyql/placement", Some(change)).await.0, 200);
    assert_eq!(nodes.rest(3, "/pyql/placement", None).await.1["voters"], 3);
    shows(&nodes.all[1], placement, "3 3").await;
}

/// Pauses the balancer before the load ends, so that the new replica stays.
async fn read_until_scaled_out(nodes: &Nodes) {
    let stop = CancellationToken::new();
    let mut readers = JoinSet::new();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    for number in 0..3 * cores {
        let client = nodes.client(number % 3 + 1, "a").await;
        let stop = stop.clone();
        readers.spawn(async move {
            let query = "SELECT count(*) FROM numbers a, numbers b WHERE (a.n + b.n) % 2 = 0";
            while !stop.is_cancelled() {
                assert_eq!(values(&client, query).await, "20000");
            }
        });
    }
    shows(&nodes.all[1], CHANGES, "add 1").await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    let reading = "SELECT count(*) FROM pyql.replicas WHERE cluster = 'a' AND reads > 0";
    shows(&nodes.all[1], reading, "2").await;
    stop.cancel();
    readers.join_all().await;
}

async fn check_refusals(nodes: &Nodes) {
    nodes
        .admin(&format!("CREATE USER ann PASSWORD '{PASSWORD}'"))
        .await;
    let ann = nodes.all[1].client_as("ann", PASSWORD, "pyql").await;
    let ann = ann.expect("she may");
    let admin = nodes.client(2, "a").await;
    assert_eq!(values(&ann, "SELECT count(*) FROM pyql.scaling").await, "0");
    for (client, call, state) in [
        (
            &admin,
            "set_placement(1, 2, max_read_replicas => 1)",
            "22023",
        ),
        (&admin, "set_placement(voters => 5)", "55000"),
        (&admin, "set_default_voters(5)", "55000"),
        (&admin, "set_default_voters(0)", "22023"),
        (&ann, "set_default_voters(3)", "42501"),
    ] {
        let found = values(client, &format!("CALL pyql.{call}")).await;
        assert!(found.contains(state), "{call}: {found}");
    }
}

/// The two nodes that are lost both vote for the database, and one of them leads it.
pub(crate) async fn six_nodes_lose_two() {
    let mut nodes = Nodes::start(6, &[]).await;
    nodes.admin("CALL pyql.set_default_voters(5)").await;
    nodes.admin("CREATE DATABASE a").await;
    let create = "CREATE TABLE t AS SELECT 1 AS n";
    assert_eq!(values(&nodes.client(1, "a").await, create).await, "");
    let voters = "FROM pyql.members WHERE cluster = 'a' AND state IN ('leader', 'follower')";
    shows(&nodes.all[0], &format!("SELECT count(*) {voters}"), "5").await;
    let in_sync = "SELECT in_sync FROM pyql.clusters WHERE name = 'a'";
    shows(&nodes.all[0], in_sync, "5").await;
    let lost = format!("SELECT node {voters} ORDER BY state DESC, node LIMIT 2");
    for id in values(&nodes.client(1, "pyql").await, &lost)
        .await
        .split(' ')
    {
        nodes.all[id.parse::<usize>().expect("an id") - 1].kill();
    }
    nodes.all.retain_mut(Sandbox::lives);
    assert_eq!(nodes.all.len(), 4);
    for node in &nodes.all {
        eventually("the node serves writes", async || {
            let login = node.client_as("admin", PASSWORD, "a").await;
            let client = login.map_err(|error| format!("{error:?}"))?;
            let found = values(&client, "UPDATE t SET n = 2 RETURNING n").await;
            if found == "2" { Ok(()) } else { Err(found) }
        })
        .await;
    }
}
