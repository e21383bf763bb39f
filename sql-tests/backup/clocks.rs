//! A wrong clock causes neither a wrong point-in-time recovery nor the deletion of history.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pyql_fixtures::require;
use tokio_postgres::Client;

use super::archive::{ARCHIVE, as_admin, directory, files, flags, founder, is_archived, tool};
use super::{Tool, demo};
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

const LIBRARY: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// Restarts a node with a wall clock that is off by what the file says at any time.
fn restart_with_clock(node: &mut Sandbox, file: &Path, offset: &str) {
    require("faketime");
    node.kill();
    set_clock(file, offset);
    node.restart_after(&format!(
        "export LD_PRELOAD='{LIBRARY}' FAKETIME_TIMESTAMP_FILE={} FAKETIME_CACHE_DURATION=1 \
        FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1",
        file.display()
    ));
}

fn set_clock(file: &Path, offset: &str) {
    let new = file.with_extension("new");
    std::fs::write(&new, offset).expect("it can be written");
    std::fs::rename(new, file).expect("it can be moved");
}

/// The real time, well apart from the writes before and after it.
async fn real_time(client: &Client) -> String {
    let margin = Duration::from_millis(600);
    tokio::time::sleep(margin).await;
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("it is after 1970");
    tokio::time::sleep(margin).await;
    answer(
        client,
        &format!("SELECT to_timestamp({})", now.as_secs_f64()),
    )
    .await
}

/// Starts a single node with the table `t` in the database `company`, and backs that up.
async fn single_node(directory: &Path) -> [Sandbox; 1] {
    let nodes = [founder(
        &directory.join("data"),
        &flags(directory, &["--keep-log=1d"]),
    )];
    run(
        &as_admin(&nodes[0], "pyql").await,
        "CREATE DATABASE company",
    )
    .await;
    run(
        &as_admin(&nodes[0], "company").await,
        "CREATE TABLE t (a int)",
    )
    .await;
    is_archived(&nodes).await;
    nodes
}

/// The two commands that restore `company` to a time, as `a` and `b`.
fn restores(owner: &str, at: &str) -> [(&'static str, String); 2] {
    [
        (
            "a",
            format!("archive restore {ARCHIVE} --database {owner}/company --as a --at '{at}'"),
        ),
        (
            "b",
            format!("restore --from here --database {owner}/b --at '{at}'"),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn other_nodes_outvote_the_clock_of_a_leader() {
    let directory = directory();
    let clock = directory.path().join("clock");
    let mut group = Group::start_with(3, &flags(directory.path(), &["--keep-log=1d"])).await;
    let admin = group.admin(0).await;
    run(&admin, "CALL pyql.pause_balancer()").await;
    let mut tool = tool(&directory, &group.nodes[0]);
    tool.on(&group.nodes[0], "demo", "demo1234").backup("here");
    is_archived(&group.nodes).await;
    restart_with_clock(&mut group.nodes[2], &clock, "+8d");
    group.is_whole().await;
    let leader = "SELECT node FROM pyql.members WHERE cluster = 'company' AND state = 'leader'";
    eventually("the new leader", async || {
        answer(&admin, "CALL pyql.move_leader(3, 'company')").await;
        answer(&admin, leader).await == "3"
    })
    .await;
    let company = group.nodes[2].client().await;
    run(&company, "CREATE TABLE t AS SELECT 1 AS a").await;
    let at = real_time(&company).await;
    set_clock(&clock, "-1h");
    becomes(&company, &format!("SELECT now() < '{at}'"), "t").await;
    run(&company, "INSERT INTO t VALUES (2)").await;

    // The clock of the client does not matter either.
    let behind = [
        ("LD_PRELOAD", LIBRARY),
        ("FAKETIME", "-1h"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    tool.variables
        .extend(behind.map(|(name, value)| (name, value.to_owned())));
    for (name, restore) in restores("demo", &at) {
        tool.says(&restore, "has the state");
        assert_eq!(
            answer(&demo(&group.nodes[0], name).await, "TABLE t").await,
            "1"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn single_node_ignores_a_short_jump_of_its_clock() {
    let directory = directory();
    let clock = directory.path().join("clock");
    let mut nodes = single_node(directory.path()).await;
    restart_with_clock(&mut nodes[0], &clock, "+0");
    let tool = tool(&directory, &nodes[0]);
    let company = as_admin(&nodes[0], "company").await;
    tool.backup("here");
    for (offset, is_failing) in [("+1h", 1), ("+0", 0)] {
        set_clock(&clock, offset);
        let metric = format!("\npyql_archive_failing {is_failing}.0\n");
        eventually(&metric, async || nodes[0].metrics().await.contains(&metric)).await;
        run(&company, "INSERT INTO t VALUES (1)").await;
    }
    for (name, restore) in restores("admin", &real_time(&company).await) {
        tool.says(&restore, "has the state");
        assert_eq!(
            answer(&as_admin(&nodes[0], name).await, "TABLE t").await,
            "1 1"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn restart_with_a_wrong_clock_keeps_history_and_makes_times_ambiguous() {
    let directory = directory();
    let clock = directory.path().join("clock");
    let store = directory.path().join("store");
    let mut nodes = single_node(directory.path()).await;
    tool(&directory, &nodes[0]).backup("here");
    let mut history = files(&store, "");
    history.retain(|path| path.extension().is_none());
    let mut at = String::new();
    for offset in ["+8d", "+0"] {
        restart_with_clock(&mut nodes[0], &clock, offset);
        let company = as_admin(&nodes[0], "company").await;
        run(&company, "INSERT INTO t VALUES (1)").await;
        at = real_time(&company).await;
        is_archived(&nodes).await;
        assert!(
            history.iter().all(|path| path.exists()),
            "history was deleted"
        );
        tool(&directory, &nodes[0]).fails(&restores("admin", &at)[0].1, "is ambiguous");
    }
    let tool = tool(&directory, &nodes[0]);
    for (name, restore) in restores("admin", &at) {
        tool.fails(&restore, "is ambiguous");
        tool.says(&format!("{restore} --occurrence last"), "has the state");
        assert_eq!(
            answer(&as_admin(&nodes[0], name).await, "TABLE t").await,
            "1 1"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn backups_are_ordered_by_the_log_and_not_by_the_clock() {
    let directory = directory();
    let mut node = Sandbox::on(&directory.path().join("data"));
    let mut tool = Tool::new(&node, "demo", "demo1234");
    let mut names = Vec::new();
    for (number, offset) in ["+8d", "+0"].into_iter().enumerate() {
        restart_with_clock(&mut node, &directory.path().join("clock"), offset);
        run(
            &node.client().await,
            &format!("CREATE TABLE t{number} AS SELECT 1 AS a"),
        )
        .await;
        tool = tool.on(&node, "demo", "demo1234");
        names.push(tool.backup("here"));
    }
    tool.says("restore --from here --database copy", "has the state");
    assert_eq!(answer(&demo(&node, "copy").await, "TABLE t1").await, "1");
    tool.says(
        "backup --database company --to here --keep 2",
        &format!("deleted {}", names[0]),
    );
}
