//! The archive after setbacks: changes while its store fails, and a restore that breaks off.

use std::time::Duration;

use super::archive::{
    ARCHIVE, as_admin, directory, files, flags, founder, is_archived, now, point_to, tool,
};
use super::{databases, demo};
use crate::harness::group::{Group, PASSWORD, join_flags};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::{REACH_MAX, eventually};

/// The time within which a leader observes a change of the catalog.
const OBSERVED: Duration = Duration::from_secs(2);

/// Begins the name of the file which says that the archive has all writes of a dropped database.
const COMPLETE_FOR_EVER: &str = "complete-9223372036854775807";

async fn run_each(client: &tokio_postgres::Client, statements: &str) {
    for sql in statements.split(';') {
        run(client, sql).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn point_in_time_during_archive_outage_is_exact_or_reported() {
    let directory = directory();
    let store = directory.path().join("store");
    std::fs::create_dir(directory.path().join("disk")).expect("it is new");
    point_to(&store, "disk");
    let mut nodes = [founder(
        &directory.path().join("data"),
        &flags(directory.path(), &[]),
    )];
    let admin = as_admin(&nodes[0], "pyql").await;
    run_each(&admin, "CREATE DATABASE next; CREATE DATABASE gone").await;
    is_archived(&nodes).await;

    point_to(&store, "key");
    run(&admin, "CREATE ROLE first").await;
    run(&as_admin(&nodes[0], "gone").await, "CREATE TABLE t (a int)").await;
    tokio::time::sleep(OBSERVED).await;
    run(&admin, "ALTER DATABASE next RENAME TO shop").await;
    tokio::time::sleep(OBSERVED).await;
    let in_outage = now(&admin).await;
    run(&admin, "DROP DATABASE gone WITH (FORCE)").await;
    eventually("the warning", async || {
        has_logged("may lack its last writes")
    })
    .await;
    point_to(&store, "disk");
    eventually("the gap", async || !files(&store, "dropped").is_empty()).await;
    is_archived(&nodes).await;

    // A new leader finds the catalog unchanged, and the next one changed.
    let unchanged = now(&admin).await;
    nodes[0].kill();
    nodes[0].restart();
    let admin = as_admin(&nodes[0], "pyql").await;
    is_archived(&nodes).await;
    point_to(&store, "key");
    run(&admin, "DROP ROLE first").await;
    let unobserved = now(&admin).await;
    nodes[0].kill();
    point_to(&store, "disk");
    nodes[0].restart();
    as_admin(&nodes[0], "shop").await;
    is_archived(&nodes).await;

    let tool = tool(&directory, &nodes[0]);
    let restore = |what, at| format!("archive restore {ARCHIVE} --database {what} --at '{at}'");
    tool.fails(&restore("gone", &in_outage), "has a gap");
    for (what, at, warns) in [
        ("shop --as a", &in_outage, false),
        ("shop --as b", &unchanged, false),
        ("shop --as c", &unobserved, true),
    ] {
        let said = tool.says(&restore(what, at), "has the state");
        assert_eq!(said.contains("at an unknown time"), warns, "{said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn gap_after_recovery_is_not_damage() {
    let directory = directory();
    let store = directory.path().join("store");
    let mut group = Group::start_with(3, &flags(directory.path(), &[])).await;
    let voters = "SELECT id FROM pyql.nodes WHERE state IN ('leader', 'follower') ORDER BY 1";
    becomes(&group.admin(0).await, voters, "1 2 3").await;
    run(&group.admin(0).await, "CREATE DATABASE gone").await;
    is_archived(&group.nodes).await;
    run(&group.admin(0).await, "DROP DATABASE gone").await;
    eventually("the end of its log", async || {
        !files(&store, COMPLETE_FOR_EVER).is_empty()
    })
    .await;
    is_archived(&group.nodes).await;
    let tool = tool(&directory, &group.nodes[0]);
    for node in &mut group.nodes {
        node.kill();
    }
    let old_backups = files(&store, "backup");
    let data = group.directory.path().join("0");
    tool.says(&format!("recover --data {}", data.display()), "epoch 1");
    group.nodes[0].restart();
    run(&group.nodes[0].client().await, "CREATE TABLE t (a int)").await;
    let new_backup = || {
        files(&store, "backup")
            .into_iter()
            .find(|backup| !old_backups.contains(backup))
    };
    eventually("a new backup", async || new_backup().is_some()).await;
    is_archived(&group.nodes[..1]).await;
    group.nodes[0].kill();
    let verify = format!("archive verify {ARCHIVE}");
    tool.says(&verify, "needs no repair");
    while let Some(backup) = new_backup() {
        std::fs::remove_file(backup).expect("it can be deleted");
    }
    tool.fails(&verify, "You can restore to a time before the gap");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn last_writes_before_a_drop_are_archived() {
    let directory = directory();
    let mut flags = flags(directory.path(), &["--archive-log-every=1h"]);
    flags.retain(|flag| !flag.ends_with("=200ms"));
    let nodes = [founder(&directory.path().join("data"), &flags)];
    let admin = as_admin(&nodes[0], "pyql").await;
    run(&admin, "CREATE DATABASE shop").await;
    is_archived(&nodes).await;
    let shop = as_admin(&nodes[0], "shop").await;
    let segments = || files(&directory.path().join("store"), "log").len();
    run(&shop, "CREATE TABLE t (a int)").await;
    eventually("a segment", async || segments() == 1).await;
    run(&shop, "INSERT INTO t VALUES (7)").await;
    let before = now(&shop).await;
    run(&admin, "DROP DATABASE shop WITH (FORCE)").await;
    eventually("the last segment", async || segments() == 2).await;
    let restore = format!("archive restore {ARCHIVE} --database shop --at '{before}'");
    tool(&directory, &nodes[0]).says(&restore, "admin/shop has");
    assert_eq!(
        answer(&as_admin(&nodes[0], "shop").await, "TABLE t").await,
        "7"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn restore_of_an_archive_exceeds_limits_and_resumes_without_harm() {
    let directory = directory();
    let old = [founder(
        &directory.path().join("old"),
        &flags(directory.path(), &[]),
    )];
    let setup = format!(
        "CREATE USER demo PASSWORD 'demo1234'; CREATE USER eve PASSWORD '{PASSWORD}';
        CREATE USER dismissed; CALL pyql.set_limit('databases_per_user', 1, 'dismissed');
        CREATE DATABASE shop OWNER demo; CREATE DATABASE empty OWNER demo LOCALE 'sv_SE.UTF-8';
        GRANT SHARE ON DATABASE shop TO eve; CALL pyql.set_limit('databases_per_user', 1, 'demo')"
    );
    run_each(&as_admin(&old[0], "pyql").await, &setup).await;
    is_archived(&old).await;
    drop(old);

    let node = founder(&directory.path().join("new"), &[]);
    let tool = tool(&directory, &node);
    let admin = as_admin(&node, "pyql").await;
    let meanwhile = tokio::spawn(async move {
        let has_begun = async {
            while databases(&admin).await.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(REACH_MAX, has_begun).await;
        waited.expect("the restore creates a data cluster");
        run(&admin, "DROP USER dismissed").await;
        admin
    });
    tool.says(&format!("archive restore {ARCHIVE}"), "demo/shop has");
    let admin = meanwhile.await.expect("the user can be dropped");
    assert_eq!(answer(&admin, "DROP USER dismissed").await, "42704");
    assert!(node.client_as("eve", PASSWORD, "shop").await.is_ok());
    let changes = "REVOKE SHARE ON DATABASE shop FROM eve; DROP DATABASE empty;
        CALL pyql.set_limit('databases_per_user', 2, 'demo')";
    run_each(&admin, changes).await;
    tool.says(
        &format!("archive restore {ARCHIVE} --resume"),
        "demo/empty has",
    );
    assert!(node.client_as("eve", PASSWORD, "shop").await.is_err());
    assert_eq!(databases(&admin).await, "empty shop");
    let empty = demo(&node, "empty").await;
    assert_eq!(
        answer(&empty, "SHOW lc_collate; SELECT 'a' < 'B'").await,
        "sv_SE.UTF-8 t"
    );
    assert_eq!(answer(&empty, "CREATE DATABASE third").await, "53400");
    let reserved = "CREATE DATABASE _pyql_restoring_0000000000000001";
    assert_eq!(answer(&admin, reserved).await, "42939");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn frozen_leader_does_not_call_its_archive_complete_nightly() {
    let directory = directory();
    let path = |name: &str| directory.path().join(name);
    let first = [founder(&path("1"), &flags(directory.path(), &[]))];
    let others = ["2", "3"].map(|name| Sandbox::node(&path(name), &join_flags(&first[0].url())));
    let admin = as_admin(&others[0], "pyql").await;
    let voters = "SELECT id FROM pyql.nodes WHERE state IN ('leader', 'follower') ORDER BY 1";
    becomes(&admin, voters, "1 2 3").await;
    run(&admin, "CREATE DATABASE shop").await;
    becomes(&admin, "CALL pyql.move_leader(1, 'shop')", "").await;
    eventually("a backup", async || {
        !files(&path("store"), "backup").is_empty()
    })
    .await;
    let shop = as_admin(&others[0], "shop").await;
    is_archived(&first).await;

    first[0].signal("-STOP");
    becomes(&shop, "CREATE TABLE IF NOT EXISTS t (a int)", "").await;
    becomes(&admin, "DROP DATABASE IF EXISTS shop WITH (FORCE)", "").await;
    first[0].signal("-CONT");
    eventually("the drop", async || {
        !files(&path("store"), "complete").is_empty()
    })
    .await;
    tokio::time::sleep(OBSERVED).await;
    assert!(files(&path("store"), COMPLETE_FOR_EVER).is_empty());
}
