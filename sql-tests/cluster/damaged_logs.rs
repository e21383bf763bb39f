//! Damage to the state of one database takes out only that member.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::changes::shows;
use super::doctor::reports;
use super::labelled::Nodes;
use super::monitoring::metric_becomes;
use super::values;
use crate::backup::BANK;
use crate::harness::group::PASSWORD;
use crate::harness::replicas::open_sealing;
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::REACH_MAX;

/// Statements that damage the log in the slot `?1` of a node's file. A node numbers its slots from 1
/// in the order in which it gets its databases.
const OLD_ENTRY: &str = "UPDATE entries SET data = substr(data, 1, 20) WHERE idx = (?1 << 44) + 2";
const VOTE: &str = "UPDATE meta SET data = substr(data, 1, 12) WHERE slot = ?1 AND name = 'vote'";
const DAMAGES: [(&str, &str); 7] = [
    ("entry", OLD_ENTRY),
    ("vote", VOTE),
    (
        "no_vote",
        "DELETE FROM meta WHERE slot = ?1 AND name = 'vote'",
    ),
    (
        "bad_snapshot",
        "REPLACE INTO snapshot VALUES (?1, x'01', x'01')",
    ),
    ("gap", "DELETE FROM entries WHERE idx = (?1 << 44) + 2"),
    (
        "lost_end",
        "DELETE FROM entries WHERE idx >> 44 = ?1 AND idx > (?1 << 44) + 2",
    ),
    // The newest member of a node must not be taken for one that is still to be created.
    (
        "no_member",
        "DELETE FROM meta WHERE slot = ?1 AND name = 'member'",
    ),
];

const WRITE_AND_COUNT: &str = "INSERT INTO t SELECT 0, count(*) FROM t; SELECT count(*) FROM t";

fn damage(node: &Sandbox, slot: i64, statement: &str) {
    let log = open_sealing(&node.data().join("log/log.db"));
    assert!(
        log.execute(statement, [slot]).expect("it runs") > 0,
        "{statement}"
    );
}

async fn replica_file(nodes: &Nodes, id: usize, database: &str) -> PathBuf {
    let sql = format!("SELECT id FROM pyql.clusters WHERE name = '{database}'");
    let cluster = values(&nodes.client(id, "pyql").await, &sql).await;
    let files = nodes
        .data(id)
        .join("replicas")
        .read_dir()
        .expect("it exists");
    let mut names = files
        .flatten()
        .map(|entry| entry.path().display().to_string());
    let found = names.find(|name| name.contains(&cluster) && name.ends_with(".db"));
    found.expect("the node has a replica").into()
}

/// Waits until a login fails with an error that contains a text, or with `None` until it succeeds.
async fn login_becomes(node: &Sandbox, database: &str, expected: Option<&str>) {
    let began = Instant::now();
    loop {
        let error = node.client_as("admin", PASSWORD, database).await.err();
        let error = error.map(|error| format!("{error:?}").replace('\\', ""));
        match (&error, expected) {
            (None, None) => return,
            (Some(error), Some(text)) if error.contains(text) => {
                return assert!(error.contains("57P03"), "{error}");
            }
            _ => assert!(began.elapsed() < REACH_MAX, "{database}: {error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Adds a row, after which the table must have this many.
async fn add_row(nodes: &Nodes, id: usize, database: &str, count: &str) {
    login_becomes(&nodes.all[id - 1], database, None).await;
    let client = nodes.client(id, database).await;
    assert_eq!(values(&client, WRITE_AND_COUNT).await, count, "{database}");
}

/// Waits until a database has replaced a damaged member, and has three intact ones.
async fn is_rebuilt(nodes: &Nodes, database: &str) {
    let sql = format!(
        "SELECT count(*), bool_and(state IN ('leader', 'follower', 'closed') AND reason LIKE '%damaged') \
         FROM pyql.members WHERE cluster = '{database}'"
    );
    shows(&nodes.all[0], &sql, "3 t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn members_that_are_damaged_at_the_start_are_rebuilt() {
    let names = [&["intact", "ahead"][..], &DAMAGES.map(|damage| damage.0)].concat();
    let mut nodes = Nodes::start(3, &names).await;
    for name in &names {
        add_row(&nodes, 3, name, "1").await;
    }
    let in_sync = "SELECT bool_and(state = 'in_sync') FROM pyql.replicas";
    shows(&nodes.all[0], in_sync, "t").await;
    let ahead = replica_file(&nodes, 3, "ahead").await;
    assert!(nodes.all[2].terminate());
    for (slot, (_, statement)) in (3..).zip(DAMAGES) {
        damage(&nodes.all[2], slot, statement);
    }
    let flip = "UPDATE _pyql_position SET applied = applied | (1 << 30)";
    let flipped = open_sealing(&ahead).execute(flip, []);
    assert_eq!(flipped, Ok(1));

    nodes.all[2].restart();
    for name in &names[1..] {
        is_rebuilt(&nodes, name).await;
    }
    // Three of the damaged databases are named.
    let others = format!("and {} more", names.len() - 4);
    let kept = [
        "3 of 3 ready",
        "WARNING damage node 3 (",
        ") keeps damaged files of database",
        &others,
    ];
    reports(&nodes.all[0].url(), &kept);
    let directories = nodes.all[2].metric("pyql_damaged_directories").await;
    assert_eq!(directories, Some(names.len() as u64 - 1));
    metric_becomes(&nodes.all[2], "pyql_damaged_members", |value| value == 0).await;
    // From here on, every write needs the vote of the new member.
    assert!(nodes.all[1].terminate());
    for name in &names {
        add_row(&nodes, 3, name, "2").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn leader_that_is_damaged_during_hibernation_is_rebuilt() {
    let nodes = Nodes::start_with(3, &["a"], "--close-after=1s").await;
    add_row(&nodes, 1, "a", "1").await;
    metric_becomes(&nodes.all[0], "pyql_clusters_open", |value| value == 0).await;
    damage(&nodes.all[0], 1, VOTE);
    add_row(&nodes, 1, "a", "2").await;
    is_rebuilt(&nodes, "a").await;
}

/// The leader reads its old entries when it sends them to a new member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn running_leader_with_a_damaged_entry_is_rebuilt() {
    let mut nodes = Nodes::start(3, &["a"]).await;
    nodes.admin("CALL pyql.pause_balancer()").await;
    add_row(&nodes, 1, "a", "1").await;
    // After a restart it no longer has the entry in memory.
    assert!(nodes.all[1].terminate());
    nodes.all[1].restart();
    nodes.add();
    metric_becomes(&nodes.all[1], "pyql_ready", |value| value == 1).await;
    nodes.admin("CALL pyql.move_leader(2, 'a')").await;
    nodes
        .has_members("a", "1:follower 2:leader 3:follower")
        .await;
    damage(&nodes.all[1], 1, OLD_ENTRY);
    nodes.admin("CALL pyql.move_replica(3, 4, 'a')").await;
    is_rebuilt(&nodes, "a").await;
    add_row(&nodes, 2, "a", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn damaged_database_without_a_majority_is_recovered_as_advised() {
    let mut nodes = Nodes::start(2, &["a", "intact"]).await;
    add_row(&nodes, 1, "a", "1").await;
    assert!(nodes.all[1].terminate());
    damage(&nodes.all[1], 1, OLD_ENTRY);
    nodes.all[1].restart();
    for node in &nodes.all {
        login_becomes(node, "a", Some("pyql recover --database a ")).await;
    }
    add_row(&nodes, 2, "intact", "1").await;
    let problem = "PROBLEM damage the log of database \"a\" is damaged on node 2";
    reports(&nodes.all[0].url(), &["2 of 2 ready", problem]);
    let told = nodes.recover(1, "--database a");
    assert!(told.contains("served again"), "{told}");
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    shows(&nodes.all[0], in_sync, "4").await;
    add_row(&nodes, 2, "a", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn single_node_serves_its_other_databases_and_takes_files_back() {
    let mut nodes = Nodes::start(1, &["a", "b", "intact"]).await;
    add_row(&nodes, 1, "a", "1").await;
    let backups = nodes.directory.path().join("backups").display().to_string();
    nodes.run(1, &format!("backup --database=a --to={backups}"));
    nodes.admin("CREATE ROLE reader").await;
    let later = format!("{BANK} GRANT SELECT ON audit TO reader; CALL transfer()");
    assert_eq!(values(&nodes.client(1, "a").await, &later).await, "");
    assert!(nodes.all[0].terminate());
    damage(&nodes.all[0], 1, OLD_ENTRY);
    damage(
        &nodes.all[0],
        2,
        "UPDATE meta SET name = 'vose' WHERE slot = ?1 AND name = 'vote'",
    );
    nodes.all[0].restart();
    login_becomes(&nodes.all[0], "a", Some("DROP DATABASE \"a\"")).await;
    let damaged = "SELECT cluster FROM pyql.members WHERE state = 'damaged' ORDER BY 1";
    shows(&nodes.all[0], damaged, "a b").await;
    assert_eq!(nodes.rest(1, "/cluster/a/tables", None).await.0, 503);
    assert_eq!(nodes.rest(1, "/cluster/pyql/ready", None).await.0, 200);
    add_row(&nodes, 1, "intact", "1").await;

    nodes.admin("DROP DATABASE \"a\"").await;
    nodes.run(1, &format!("restore --database=a --from={backups}"));
    add_row(&nodes, 1, "a", "2").await;
    let directories = nodes.data(1).join("damaged").read_dir().expect("it exists");
    let files = directories
        .flatten()
        .flat_map(|entry| entry.path().read_dir())
        .flatten()
        .flatten();
    let kept = files.filter(|entry| {
        entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "db")
    });
    let mut kept: Vec<_> = kept.map(|entry| entry.path()).collect();
    assert_eq!(kept.len(), 3, "both logs, and the dropped replica");

    // The replica has the rows that the backup lacks.
    kept.retain(|path| !path.ends_with("log.db"));
    nodes.run(
        1,
        &format!(
            "restore --database=admin/a --replace --from={}",
            kept[0].display()
        ),
    );
    let next = "CALL transfer(); SELECT sum(id), has_table_privilege('reader', 'audit', 'SELECT') FROM transfers";
    assert_eq!(values(&nodes.client(1, "a").await, next).await, "3 t");

    assert!(nodes.all[0].terminate());
    damage(
        &nodes.all[0],
        2,
        "UPDATE meta SET name = 'vote' WHERE slot = ?1 AND name = 'vose'",
    );
    nodes.all[0].restart();
    shows(&nodes.all[0], damaged, "").await;
    add_row(&nodes, 1, "b", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn replica_file_that_outlives_its_member_is_no_lost_log() {
    let mut nodes = Nodes::start(1, &["a"]).await;
    let file = replica_file(&nodes, 1, "a").await;
    assert!(nodes.all[0].terminate());
    let stray = file.with_file_name("00000000-0000-0000-0000-000000000007-99.db");
    std::fs::copy(file, stray).expect("it can be copied");
    nodes.all[0].restart();
    add_row(&nodes, 1, "a", "1").await;
    assert!(has_logged("belongs to no log") && !has_logged("is damaged"));
}
