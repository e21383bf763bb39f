//! `pyql recover`: one node of three is left.

use super::changes::{IDS, VOTERS, data, join, run, shows};
use super::values;
use crate::harness::agent::Agent;
use crate::harness::group::Group;
use crate::harness::query::becomes;

/// Tries to recover from the third node, which must print a text.
fn recover(group: &Group, expected: &str) {
    let (is_done, told) = run(group, "2", "recover");
    assert!(told.contains(expected), "{told}");
    assert_eq!(
        is_done,
        told.contains("epoch 1") && told.contains("may cost")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn last_node_recovers_cluster_in_new_epoch() {
    let mut group = Group::start(3).await;
    shows(&group.nodes[0], VOTERS, "1 2 3").await;
    let file = data(&group, "joined.db");
    let database = format!("sqlite:{}", file.display());
    let url = group.nodes[0].url();
    let flags = [
        "--cluster-svc",
        &url,
        "--database=company",
        "--user=demo",
        "--password=demo1234",
    ];
    let _agent = Agent::start(&database, &data(&group, "rest"), &flags);
    let client = group.nodes[0].client().await;
    assert_eq!(
        values(
            &client,
            "CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)"
        )
        .await,
        ""
    );
    group.replicas = 4;
    group.is_whole().await;
    recover(&group, "cannot use");
    group.nodes[2].kill();
    // The joined database gets ahead of the survivor.
    assert_eq!(values(&client, "INSERT INTO t VALUES (2)").await, "");
    recover(&group, "the majority is not lost");
    group.nodes[0].kill();
    group.nodes[1].kill();
    assert!(
        run(&group, "2", "recover --dry-run")
            .1
            .contains("Nothing was changed")
    );
    recover(&group, "which was in sync");
    group.nodes[2].restart();
    let client = group.nodes[2].client().await;
    assert_eq!(
        values(&client, "INSERT INTO t VALUES (3); SELECT sum(a) FROM t").await,
        "4"
    );
    let new = join(&group, "new", 2, "127.0.0.1:0");
    shows(&new, IDS, "3 104").await;
    becomes(
        &client,
        "SELECT state FROM pyql.replicas",
        "in_sync in_sync in_sync",
    )
    .await;
    let joined = rusqlite::Connection::open(file).expect("it is there");
    assert_eq!(
        joined.query_row("SELECT sum(a) FROM t", [], |row| row.get(0)),
        Ok(4)
    );
    becomes(&client, "SELECT count(*) > 0 FROM pyql.differences", "t").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test all"]
async fn survivor_out_of_sync_refuses_the_old_nodes_nightly() {
    let mut group = Group::start(2).await;
    let free = std::net::TcpListener::bind(pyql_base::platform::testing::private_loopback(8))
        .and_then(|listener| listener.local_addr())
        .expect("a port is free");
    group.nodes.push(join(&group, "2", 0, &free.to_string()));
    group.replicas = 3;
    group.is_whole().await;
    let files = std::fs::read_dir(data(&group, "2/replicas")).expect("there are replicas");
    let file = files
        .flatten()
        .map(|entry| entry.path())
        .find(|path| path.extension().is_some_and(|extension| extension == "db"))
        .expect("there is one");
    // Nothing can be stored at the path of a directory.
    std::fs::remove_file(&file)
        .and_then(|()| std::fs::create_dir(&file))
        .expect("it can be replaced");
    assert_eq!(
        values(
            &group.nodes[0].client().await,
            "CREATE TABLE t AS SELECT 7 AS a"
        )
        .await,
        ""
    );
    shows(&group.nodes[0], "SELECT max(behind) FROM pyql.nodes", "0").await;
    group.nodes[0].signal("-STOP");
    group.nodes[1].signal("-STOP");
    group.nodes[2].kill();
    std::fs::remove_dir_all(data(&group, "2/replicas")).expect("it is there");
    recover(&group, "which was not in sync");
    group.nodes[2].restart();
    for (id, old) in (1..).zip(&group.nodes[..2]) {
        old.signal("-CONT");
        shows(old, IDS, &format!("node {id} was removed")).await;
    }
    becomes(&group.nodes[2].client().await, "SELECT a FROM t", "7").await;
}
