//! Data clusters with different members and leaders, which move while clients work.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::changes::shows;
use super::labelled::{Nodes, Writers};
use super::{cancelled, values};
use crate::harness::group::PASSWORD;
use crate::harness::sandbox::{SHORT_WAITS, Sandbox};
use crate::harness::wait::{REACH_MAX, eventually};
use crate::harness::wire::{self, Login};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn any_node_serves_databases_that_live_elsewhere() {
    let mut nodes = Nodes::start(3, &["a", "b"]).await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    nodes.add();
    let mut writers = Writers::default();
    for (id, database) in [(2, "a"), (3, "a"), (4, "a"), (2, "b"), (3, "b"), (4, "b")] {
        writers.add(nodes.client(id, database).await);
    }
    nodes.admin("CALL pyql.move_replica(1, 4, 'b')").await;
    nodes.admin("CALL pyql.move_leader(4, 'b')").await;
    nodes
        .has_members("a", "1:leader 2:follower 3:follower")
        .await;
    nodes
        .has_members("b", "2:follower 3:follower 4:leader")
        .await;
    for (id, replicas) in [(1, 1), (2, 2), (4, 1)] {
        nodes.has_replicas(id, replicas).await;
    }
    sessions_are_seen_across_groups(&nodes).await;
    a_dropped_role_is_checked_again_at_commit(&nodes).await;
    rest_and_backups_find_the_leader(&nodes).await;
    let locker = nodes.client(4, "a").await;
    assert_eq!(values(&locker, "SELECT pg_try_advisory_lock(7)").await, "t");
    nodes.all[0].kill();
    assert_eq!(values(&locker, "SELECT 1").await, "1");
    let other = nodes.client(2, "a").await;
    assert_eq!(values(&other, "SELECT pg_try_advisory_lock(7)").await, "f");
    let members = "SELECT node FROM pyql.members WHERE cluster = 'a' ORDER BY 1";
    shows(&nodes.all[1], members, "2 3 4").await;
    writers.end().await;
}

/// A statement waits for a lock at the leader when that is killed. Only the client's node, which
/// has no member, still knows the statement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn node_of_the_client_keeps_its_journal() {
    let mut nodes = Nodes::start(3, &["a"]).await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    nodes.add();
    nodes.admin("CALL pyql.move_leader(1, 'a')").await;
    let members = "1:leader 2:follower 3:follower";
    nodes.has_members("a", members).await;
    let holder = nodes.client(1, "a").await;
    let client = nodes.client(4, "a").await;
    assert_eq!(values(&holder, "INSERT INTO t VALUES (0, 0)").await, "");
    assert_eq!(values(&holder, "BEGIN; DELETE FROM t").await, "");
    let update = "UPDATE t SET number = number + 1 RETURNING number";
    let update = client.prepare(update).await.expect("it is valid");
    let (first, ()) = tokio::join!(client.query_one(&update, &[]), async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        shows(&nodes.all[1], waiting, "1").await;
        nodes.all[0].kill();
    });
    let second = client.query_one(&update, &[]).await;
    let numbers = [first, second].map(|row| row.expect("the session goes on").get::<_, i32>(0));
    assert_eq!(numbers, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn node_keeps_its_labels_and_missing_voters_are_reported() {
    let mut nodes = Nodes::start(3, &["a"]).await;
    nodes.all[2].kill();
    let flags = ["--peer=127.0.0.1:0", "--label=disk=ssd"].map(str::to_owned);
    nodes.all[2] = Sandbox::node(&nodes.data(3), &flags);
    let place = "CALL pyql.set_placement(labels => '{id=3,disk=ssd}', database => 'a')";
    shows(&nodes.all[0], place, "").await;
    nodes.has_members("a", "3:leader").await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    let report = nodes.run(1, "doctor");
    for finding in ["a has 1 of 3 voters", "the balancer is paused"] {
        assert!(report.contains(finding), "{report}");
    }
}

/// Node 4 has no member of `a`, and node 1 none of `b`.
async fn sessions_are_seen_across_groups(nodes: &Nodes) {
    assert_eq!(
        cancelled(&nodes.client(4, "a").await).await,
        "Some(SqlState(E57014)) true"
    );
    let victim = nodes.client(1, "b").await;
    let admin = nodes.client(3, "a").await;
    assert_eq!(values(&victim, "SET application_name = victim").await, "");
    assert!(values(&admin, "DROP DATABASE b").await.contains("55006"));
    let end = "SELECT datname, pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'victim'";
    assert_eq!(values(&admin, end).await, "b t");
    assert_eq!(values(&admin, end).await, "");
    assert!(victim.batch_execute("SELECT 1").await.is_err());
    assert_eq!(
        values(&admin, "CREATE USER ann; GRANT SELECT ON t TO ann").await,
        ""
    );
    let dropped = values(&nodes.client(2, "b").await, "DROP USER ann").await;
    assert!(
        dropped.contains("2BP01") && dropped.contains("in database a"),
        "{dropped}"
    );
}

async fn a_dropped_role_is_checked_again_at_commit(nodes: &Nodes) {
    nodes.admin("CREATE USER bob").await;
    let dropper = nodes.client(2, "b").await;
    let granter = nodes.client(2, "a").await;
    assert_eq!(values(&dropper, "BEGIN; DROP USER bob").await, "");
    assert_eq!(values(&granter, "GRANT SELECT ON t TO bob").await, "");
    assert!(values(&dropper, "COMMIT").await.contains("2BP01"));
}

async fn rest_and_backups_find_the_leader(nodes: &Nodes) {
    let row = json!({"writer": -1, "number": 1});
    assert_eq!(
        nodes
            .rest(1, "/cluster/b/table/t", Some(row.clone()))
            .await
            .0,
        200
    );
    let select = json!({"select": ["*"], "where": {"writer": -1}});
    let found = nodes
        .rest(1, "/cluster/b/table/t/select", Some(select))
        .await;
    assert_eq!(found.1["data"], json!([row]));
    back_up_and_restore(nodes);
    let copy = nodes.client(4, "copy").await;
    assert_eq!(
        values(&copy, "SELECT number FROM t WHERE writer = -1").await,
        "1"
    );
}

/// Restores a backup of `b` as `copy`.
fn back_up_and_restore(nodes: &Nodes) {
    let shelf = nodes.directory.path().join("backups");
    for arguments in [
        ["backup", "--database=b", "--to"],
        ["restore", "--database=copy", "--from"],
    ] {
        let login = [
            "--user=admin",
            "--password",
            PASSWORD,
            "--url",
            &nodes.all[2].url(),
        ];
        let ran = Command::new(crate::program())
            .args(arguments)
            .arg(&shelf)
            .args(login)
            .output();
        let ran = ran.expect("it starts");
        assert!(
            ran.status.success(),
            "{}",
            String::from_utf8_lossy(&ran.stderr)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn databases_follow_nodes_that_come_and_go() {
    let names = ["a", "b", "c", "d"];
    let mut nodes = Nodes::start_after(SHORT_WAITS, 3, &names, "").await;
    let mut writers = Writers::default();
    for name in names {
        writers.add(nodes.client(1, name).await);
    }
    let load = "SELECT count(*) || '/' || count(*) FILTER (WHERE state = 'leader') \
        FROM pyql.members GROUP BY node ORDER BY 1";
    nodes.add();
    shows(&nodes.all[0], load, "3/1 3/1 3/1 3/1").await;
    for id in 1..=4 {
        nodes.has_replicas(id, 3).await;
    }
    nodes.admin("CALL pyql.remove_node(2)").await;
    shows(
        &nodes.all[0],
        "SELECT id FROM pyql.nodes ORDER BY 1",
        "1 3 4",
    )
    .await;
    shows(&nodes.all[0], load, "4/1 4/1 4/2").await;
    writers.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn database_without_a_majority_stops_alone() {
    let mut nodes = Nodes::start(3, &["a", "b"]).await;
    nodes.admin("CREATE USER ann PASSWORD 'secret1234'").await;
    nodes.admin("GRANT SHARE ON DATABASE b TO ann").await;
    nodes
        .admin("CALL pyql.set_placement(voters => 1, labels => '{id=3}', database => 'b')")
        .await;
    nodes.has_members("b", "3:leader").await;
    let ann = nodes.all[2]
        .client_as("ann", PASSWORD, "b")
        .await
        .expect("she may");
    let mut writers = Writers::default();
    writers.add(nodes.client(2, "a").await);
    nodes.all[2].signal("-STOP");
    nodes.has_members("b", "3:unknown").await;
    let refused = nodes.all[0].client_as("admin", PASSWORD, "b").await.err();
    assert_eq!(
        refused
            .and_then(|error| Some(error.code()?.code().to_owned()))
            .as_deref(),
        Some("57P03")
    );
    assert_eq!(nodes.rest(1, "/cluster/b/tables", None).await.0, 503);
    assert_eq!(nodes.rest(1, "/cluster/pyql/ready", None).await.0, 200);
    nodes.admin("REVOKE SHARE ON DATABASE b FROM ann").await;
    // Her statement is the first thing that the node sees when it wakes.
    let read = tokio::spawn(async move { ann.simple_query("SELECT * FROM t").await.is_ok() });
    tokio::time::sleep(Duration::from_millis(100)).await;
    nodes.all[2].signal("-CONT");
    assert!(
        !read.await.expect("it ends"),
        "a revoked user reads nothing"
    );
    nodes.has_members("b", "3:leader").await;
    nodes.all[2].kill();
    nodes.admin("DROP DATABASE b").await;
    nodes.all[2].restart();
    nodes.has_replicas(3, 1).await;
    writers.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn placements_are_checked_and_followed() {
    let mut nodes = Nodes::start(2, &["a"]).await;
    nodes.admin("CREATE USER ann PASSWORD 'secret1234'").await;
    nodes.admin("GRANT SHARE ON DATABASE a TO ann").await;
    let admin = nodes.client(2, "a").await;
    let ann = nodes.all[1]
        .client_as("ann", PASSWORD, "a")
        .await
        .expect("she may");
    for (client, call, state) in [
        (&admin, "set_placement(0)", "22023"),
        (&admin, "set_placement(read_replicas => -2)", "22023"),
        (&admin, "set_placement(labels => '{ssd}')", "22023"),
        (&admin, "set_placement(labels => '{id=9}')", "55000"),
        (&admin, "set_placement(database => 'none')", "3D000"),
        (&admin, "move_leader(9)", "42704"),
        (&admin, "move_replica(1, 2)", "55000"),
        (&ann, "set_placement(1)", "42501"),
        (&ann, "move_leader(2)", "42501"),
        (&ann, "pause_balancer()", "42501"),
    ] {
        let found = values(client, &format!("CALL pyql.{call}")).await;
        assert!(found.contains(state), "{call}: {found}");
    }
    let path = "/cluster/a/placement";
    assert_eq!(nodes.rest(2, path, Some(json!({"voter": 1}))).await.0, 400);
    let change = json!({"voters": 1, "read_replicas": -1});
    assert_eq!(nodes.rest(2, path, Some(change)).await.0, 200);
    nodes.add();
    nodes
        .has_members("a", "1:leader 2:follower 3:follower")
        .await;
    let shown = nodes.rest(3, path, None).await.1;
    assert_eq!(shown["leader"], 1);
    assert_eq!(
        shown["members"][2],
        json!({"node": 3, "role": "read_replica"})
    );
    let reader = nodes.client(3, "a").await;
    let answered = "pyql_follower_reads_total ";
    let began = Instant::now();
    while nodes.all[2].metric(answered).await == Some(0) {
        assert_eq!(values(&reader, "SELECT count(*) FROM t").await, "0");
        assert!(began.elapsed() < REACH_MAX, "a read replica answers reads");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn database_is_recovered_while_the_others_go_on() {
    let mut nodes = Nodes::start(3, &["a", "b"]).await;
    nodes
        .admin("CALL pyql.set_placement(voters => 1, labels => '{id=3}', database => 'b')")
        .await;
    nodes.has_members("b", "3:leader").await;
    nodes
        .admin("CALL pyql.set_placement(read_replicas => -1, labels => '{}', database => 'b')")
        .await;
    nodes
        .has_members("b", "1:follower 2:follower 3:leader")
        .await;
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE cluster = 'b' AND state = 'in_sync'";
    shows(&nodes.all[0], in_sync, "3").await;
    assert_eq!(
        values(&nodes.client(1, "b").await, "INSERT INTO t VALUES (0, 1)").await,
        ""
    );
    let recover = |extra| nodes.recover(2, &format!("--database=b {extra}"));
    let refused = recover("");
    assert!(
        refused.contains("the majority is not lost") && refused.contains("55000"),
        "{refused}"
    );
    let mut writers = Writers::default();
    writers.add(nodes.client(2, "a").await);
    nodes.all[2].signal("-STOP");
    eventually("a dry run succeeds", async || {
        let found = recover("--dry-run");
        if found.contains("Nothing was changed") {
            Ok(())
        } else {
            Err(found)
        }
    })
    .await;
    nodes
        .has_members("b", "1:unknown 2:unknown 3:unknown")
        .await;
    let told = recover("");
    assert!(
        told.contains("The replica on node 3 (")
            && told.contains(") is given up")
            && told.contains("served again"),
        "{told}"
    );
    shows(&nodes.all[0], in_sync, "2").await;
    assert_eq!(
        values(&nodes.client(1, "b").await, "INSERT INTO t VALUES (0, 2)").await,
        ""
    );
    // The former leader gives its data up, and becomes a new member.
    nodes.all[2].signal("-CONT");
    shows(&nodes.all[0], in_sync, "3").await;
    writers.end().await;
    for node in &mut nodes.all {
        node.kill();
        node.restart();
        shows(node, in_sync, "3").await;
    }
    let rows = "SELECT number FROM t ORDER BY 1";
    assert_eq!(values(&nodes.client(3, "b").await, rows).await, "1 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn database_moves_with_its_rows_to_node_without_replicas() {
    let mut nodes = Nodes::start(1, &["a"]).await;
    assert_eq!(
        values(&nodes.client(1, "a").await, "INSERT INTO t VALUES (0, 1)").await,
        ""
    );
    nodes.add_with(&["--no-embedded"]);
    nodes
        .admin("CALL pyql.set_placement(voters => 1, labels => '{id=2}', database => 'a')")
        .await;
    nodes.has_members("a", "2:leader").await;
    nodes.has_replicas(1, 0).await;
    assert_eq!(
        values(&nodes.client(1, "a").await, "SELECT number FROM t").await,
        "1"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn idle_databases_hibernate_until_needed() {
    let names = ["a", "b", "c", "d", "e", "prepared", "kept"];
    let mut nodes = Nodes::start_with(3, &names, "--close-after=1s").await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    nodes.admin("CREATE USER ann").await;
    nodes.add();
    for name in names {
        let fill = "INSERT INTO t VALUES (0, 1); GRANT SELECT ON t TO ann";
        assert_eq!(values(&nodes.client(1, name).await, fill).await, "");
    }
    let kept = nodes.client(4, "kept").await;
    assert_eq!(values(&kept, "CREATE TEMP TABLE own AS SELECT 7").await, "");
    let open = "SELECT DISTINCT cluster FROM pyql.members WHERE state <> 'closed' ORDER BY 1";
    let prepare = "BEGIN; UPDATE t SET writer = 1; PREPARE TRANSACTION 'p'";
    assert_eq!(
        values(&nodes.client(1, "prepared").await, prepare).await,
        ""
    );
    shows(&nodes.all[0], open, "kept prepared").await;

    // None of this opens a data cluster.
    assert!(nodes.all[3].client_as("admin", "wrong", "a").await.is_err());
    let url = format!("{}/cluster/b/tables", nodes.all[3].url());
    let request = crate::harness::sandbox::http()
        .get(url)
        .basic_auth("admin", Some("wrong"));
    assert_eq!(request.send().await.expect("it answers").status(), 401);
    let admin = nodes.client(4, "pyql").await;
    assert!(values(&admin, "DROP USER ann").await.contains("2BP01"));
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    assert_eq!(values(&admin, in_sync).await, "21");
    assert_eq!(values(&admin, open).await, "kept prepared");
    assert_eq!(values(&kept, "TABLE own").await, "7");

    let read = "SELECT number FROM t";
    assert_eq!(values(&nodes.client(4, "a").await, read).await, "1");
    back_up_and_restore(&nodes);
    let row = json!({"writer": 1, "number": 2});
    assert_eq!(nodes.rest(1, "/cluster/a/table/t", Some(row)).await.0, 200);
    nodes.admin("DROP DATABASE copy").await;
    nodes.admin("CALL pyql.move_replica(2, 4, 'd')").await;
    nodes.has_replicas(2, 6).await;

    // Node 3 has led `c` last, and returns without its replicas.
    nodes.all[2].kill();
    assert_eq!(values(&nodes.client(1, "c").await, read).await, "1");
    shows(&nodes.all[0], in_sync, "14").await;
    let metrics = nodes.all[0].metrics().await;
    assert_eq!(metrics.matches("state=\"in_sync\"").count(), 14);
    std::fs::remove_dir_all(nodes.data(3).join("replicas")).expect("it exists");
    nodes.all[2].restart();
    nodes.has_replicas(3, 7).await;
    shows(&nodes.all[0], in_sync, "21").await;
    assert_eq!(values(&nodes.client(3, "e").await, read).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn system_group_is_recovered_without_harm_to_databases() {
    let names = ["a", "b", "c"];
    let mut nodes = Nodes::start(3, &names).await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    nodes.add();
    nodes
        .admin("CALL pyql.set_placement(voters => 1, labels => '{id=2}', database => 'b')")
        .await;
    nodes.admin("CALL pyql.move_replica(1, 4, 'c')").await;
    nodes.has_members("b", "2:leader").await;
    nodes
        .has_members("c", "2:follower 3:leader 4:follower")
        .await;
    for name in names {
        let client = nodes.client(1, name).await;
        assert_eq!(values(&client, "INSERT INTO t VALUES (0, 1)").await, "");
    }
    // Nodes 3 and 4 are lost, and node 2 has missed a change.
    nodes.all[1].kill();
    nodes.admin("CREATE USER late").await;
    nodes.all[2..].iter_mut().for_each(|node| node.kill());
    let told = nodes.recover(1, &format!("--data={}", nodes.data(2).display()));
    assert!(
        told.contains("node 1 (") && told.contains(") has a later log"),
        "{told}"
    );
    let roster = nodes.data(1).join("group.json");
    let before = std::fs::read(&roster).ok();
    nodes.all[1].restart();
    eventually("node 1 learns the new port", async || {
        std::fs::read(&roster).ok() != before
    })
    .await;
    nodes.all[0].kill();
    let told = nodes.recover(1, &format!("--data={}", nodes.data(1).display()));
    for expected in [
        "Node 2 at ",
        " answers, and stays",
        "a goes on",
        "b goes on",
        "c has lost",
    ] {
        assert!(told.contains(expected), "{told}");
    }
    nodes.all[0].restart();
    let states = "SELECT state FROM pyql.nodes ORDER BY id";
    shows(&nodes.all[1], states, "leader follower").await;
    let told = nodes.recover(1, "--database=c");
    assert!(told.contains("served again"), "{told}");
    let replicas = "SELECT cluster || ':' || state FROM pyql.replicas ORDER BY 1";
    let expected = "a:in_sync a:in_sync b:in_sync c:in_sync c:in_sync";
    shows(&nodes.all[0], replicas, expected).await;
    for name in names {
        let sum = "INSERT INTO t VALUES (0, 2); SELECT sum(number) FROM t";
        assert_eq!(values(&nodes.client(1, name).await, sum).await, "3");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn voters_spread_over_zones_and_outlast_the_loss_of_one() {
    let mut nodes = Nodes::start_with(3, &["a"], "--zone=x").await;
    nodes.flags = "";
    for zone in ["--zone=y", "--zone=y", "--zone=z"] {
        nodes.add_with(&[zone]);
    }
    let voters = "SELECT zone FROM pyql.nodes WHERE state IN ('leader', 'follower') ORDER BY 1";
    shows(&nodes.all[5], voters, "x x y y z").await;
    let members = "SELECT zone FROM pyql.members ORDER BY 1";
    shows(&nodes.all[5], members, "x y z").await;
    let mut writers = Writers::default();
    writers.add(nodes.client(6, "a").await);
    nodes.all[3..5].iter_mut().for_each(|node| node.kill());
    shows(&nodes.all[5], voters, "x x x z").await;
    shows(&nodes.all[5], members, "x x z").await;
    writers.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn sessions_and_long_transactions_survive_moves() {
    let nodes = Nodes::start(2, &["a"]).await;
    let client = nodes.client(2, "a").await;
    let listener = nodes.client(1, "a").await;
    assert_eq!(values(&listener, "LISTEN news").await, "");
    for (begin, end, to, members) in [
        (
            "BEGIN; INSERT INTO t VALUES (0, 1)",
            "COMMIT",
            2,
            "1:follower 2:leader",
        ),
        (
            "PREPARE p AS DELETE FROM t",
            "EXECUTE p; DEALLOCATE p",
            1,
            "1:leader 2:follower",
        ),
    ] {
        assert_eq!(values(&client, begin).await, "");
        tokio::time::sleep(Duration::from_secs(1)).await;
        nodes
            .admin(&format!("CALL pyql.move_leader({to}, 'a')"))
            .await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        assert_eq!(values(&client, end).await, "");
        nodes.has_members("a", members).await;
    }
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    let reader = nodes.client(2, "a").await;
    assert_eq!(values(&reader, begin).await, "");
    assert_eq!(values(&reader, "TABLE t").await, "");
    assert_eq!(values(&client, "INSERT INTO t VALUES (0, 2)").await, "");
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes
        .admin("CALL pyql.set_placement(labels => '{id=1}', database => 'a')")
        .await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(values(&reader, "TABLE t; COMMIT").await, "");
    nodes.has_members("a", "1:leader").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn login_survives_a_move_of_the_leader() {
    let nodes = Nodes::start(2, &["a"]).await;
    let login = Login {
        user: "admin",
        password: PASSWORD,
        database: "a".to_owned(),
    };
    let mut stream = wire::connect(nodes.all[0].pg).await.expect("it listens");
    stream
        .write_all(&wire::startup(&login))
        .await
        .expect("it is open");
    stream
        .peek(&mut [0])
        .await
        .expect("it asks for the password");
    nodes.admin("CALL pyql.move_leader(2, 'a')").await;
    nodes.has_members("a", "1:follower 2:leader").await;
    wire::finish_login(&mut stream, &login)
        .await
        .expect("it logs in");
    stream
        .write_all(&wire::message(b'Q', b"DELETE FROM t\0"))
        .await
        .expect("it is open");
    let answer = wire::read_message(&mut stream).await.expect("it answers");
    assert_eq!(answer, (b'C', b"DELETE 0\0".to_vec()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn sessions_follow_a_move_and_end_with_their_database() {
    let nodes = Nodes::start(2, &["a"]).await;
    let clients = [nodes.client(1, "a").await, nodes.client(2, "a").await];
    // This transaction begins on the follower, which must forget it.
    for sql in ["TABLE t", "BEGIN", "TABLE t", "DELETE FROM t", "COMMIT"] {
        assert_eq!(values(&clients[1], sql).await, "");
    }
    let states = "SELECT state FROM pg_stat_activity WHERE datname = 'a'";
    for (to, members) in [(2, "1:follower 2:leader"), (1, "1:leader 2:follower")] {
        tokio::time::sleep(Duration::from_secs(1)).await;
        nodes
            .admin(&format!("CALL pyql.move_leader({to}, 'a')"))
            .await;
        nodes.has_members("a", members).await;
        shows(&nodes.all[0], states, "idle idle").await;
    }
    let prepare = "BEGIN; DELETE FROM t; PREPARE TRANSACTION 'p'";
    assert_eq!(values(&clients[0], prepare).await, "");
    let admin = nodes.client(2, "pyql").await;
    let refused = values(&admin, "DROP DATABASE a (FORCE)").await;
    assert!(refused.contains("55006"), "{refused}");
    assert_eq!(values(&clients[1], "COMMIT PREPARED 'p'").await, "");
    let sleeps = clients.map(|client| {
        tokio::spawn(async move { client.batch_execute("SELECT pg_sleep(60)").await })
    });
    shows(&nodes.all[0], states, "active active").await;
    nodes.admin("DROP DATABASE a (FORCE)").await;
    for sleep in sleeps {
        assert!(sleep.await.expect("it ends").is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn all_nodes_need_the_same_timeout_scale() {
    let mut nodes = Nodes::start(3, &["a"]).await;
    let joined = Command::new(crate::program())
        .args([
            "node",
            "--pg=127.0.0.1:0",
            "--http=127.0.0.1:0",
            "--timeout-scale=2",
            "--data",
        ])
        .arg(nodes.data(4))
        .args(crate::harness::group::join_flags(&nodes.all[0].url()))
        .output()
        .expect("it starts");
    let told = String::from_utf8_lossy(&joined.stderr);
    assert!(told.contains("all nodes need --timeout-scale 1"), "{told}");

    nodes.all[2].kill();
    nodes.all[2].restart_after("export PYQL_TIMEOUT_SCALE=2");
    assert_eq!(nodes.rest(3, "/cluster/a/tables", None).await.0, 503);
    assert!(crate::harness::sandbox::has_logged(
        "has another --timeout-scale"
    ));
}
