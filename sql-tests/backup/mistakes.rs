//! Mistakes of operators: restores that would overwrite the wrong data, and wrong flags.

use super::Tool;
use super::archive::{ARCHIVE, as_admin, directory, files, flags, founder, is_archived, now, tool};
use crate::harness::group::join_flags;
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

const DROP_SHOP: &str = "DROP DATABASE shop WITH (FORCE)";

async fn flag_becomes(node: &Sandbox, name: &str, value: u8) {
    let line = format!("\npyql_archive_{name} {value}.0\n");
    eventually(&line, async || node.metrics().await.contains(&line)).await;
}

async fn create_shop(nodes: &[Sandbox]) {
    run(&as_admin(&nodes[0], "pyql").await, "CREATE DATABASE shop").await;
    run(
        &as_admin(&nodes[0], "shop").await,
        "CREATE TABLE t AS SELECT 1 AS a",
    )
    .await;
    is_archived(nodes).await;
}

/// Finds the time that an error advises.
fn advised_time(printed: &str) -> &str {
    let (_, rest) = printed.split_once("--at '").expect("a time is advised");
    rest.split('\'').next().unwrap_or_default()
}

/// Finds the id in the text `archive ID (WHICH cluster)`.
pub(super) fn group_in(printed: &str, which: &str) -> String {
    let (before, _) = printed
        .split_once(&format!(" ({which} cluster)"))
        .expect("it is named");
    before.rsplit(' ').next().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_of_a_lost_cluster_does_not_overwrite_its_successor() {
    let directory = directory();
    let start = |name| {
        [founder(
            &directory.path().join(name),
            &flags(directory.path(), &[]),
        )]
    };
    create_shop(&start("old")).await;
    let nodes = start("new");
    let tool = tool(&directory, &nodes[0]);
    let restore = format!("archive restore {ARCHIVE}");
    is_archived(&nodes).await;
    tool.says(&restore, "admin/shop has");
    flag_becomes(&nodes[0], "other_cluster", 0).await;
    let shop = as_admin(&nodes[0], "shop").await;
    run(&shop, "INSERT INTO t VALUES (2)").await;
    is_archived(&nodes).await;
    let replace = format!("{restore} --replace --at '{}'", now(&shop).await);
    run(&shop, "INSERT INTO t VALUES (3)").await;

    let choices = tool.fails(&replace, "choose one with --archive-id");
    let [lost, own] = ["another", "this"]
        .map(|word| format!("{replace} --archive-id {}", group_in(&choices, word)));
    tool.fails(&lost, "is complete only up to");
    tool.says(&format!("{own} --dry-run"), "will overwrite admin/shop");
    assert_eq!(answer(&shop, "SELECT sum(a) FROM t").await, "6");
    tool.says(&own, "will overwrite admin/shop");
    assert_eq!(answer(&shop, "SELECT sum(a) FROM t").await, "3");

    drop(shop);
    let admin = as_admin(&nodes[0], "pyql").await;
    let rename = "ALTER DATABASE shop RENAME TO former";
    eventually("the new name", async || {
        answer(&admin, rename).await.is_empty()
    })
    .await;
    run(&admin, "CREATE DATABASE shop").await;
    tool.fails(&own, "was renamed to admin/former");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn restore_in_place_does_not_guess_its_backup() {
    let sandbox = Sandbox::start();
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    let company = sandbox.client().await;
    let restore = "restore --from here --replace --database";
    run(&company, "CREATE DATABASE shop").await;
    let printed = tool.says("backup --database shop --to here", "backed up");
    let name = printed.lines().last().unwrap_or_default();
    tool.fails(&format!("{restore} company"), "only of demo/shop");
    let shown = tool.says(
        &format!("{restore} company --backup {name} --dry-run"),
        "will overwrite demo/company",
    );
    assert!(
        shown.contains("not the database that was backed up"),
        "{shown}"
    );
    run(&company, "TABLE stocks").await;
    run(&company, "DROP DATABASE shop").await;
    run(&company, "CREATE DATABASE shop").await;
    tool.says("backup --database shop --to here", "backed up");
    tool.fails(&format!("{restore} shop"), "that had the same name");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn cluster_remembers_its_archive_until_an_admin_ends_it() {
    let first = directory();
    let second = directory();
    let data = first.path().join("data");
    create_shop(&[founder(&data, &flags(first.path(), &[]))]).await;

    let nodes = [founder(&data, &flags(second.path(), &[]))];
    let admin = as_admin(&nodes[0], "pyql").await;
    is_archived(&nodes).await;
    tool(&first, &nodes[0]).fails("doctor", "writes to another store");
    assert_eq!(answer(&admin, "CALL pyql.end_archiving()").await, "55000");
    run(&admin, "CALL pyql.accept_archive()").await;
    flag_becomes(&nodes[0], "mismatch", 0).await;
    is_archived(&nodes).await;
    drop(nodes);

    let node = founder(&data, &[]);
    let tool = tool(&second, &node);
    let admin = as_admin(&node, "pyql").await;
    let told = tool.fails("doctor", ") runs without --archive");
    assert!(told.contains("but node 1 ("), "{told}");
    flag_becomes(&node, "mismatch", 1).await;
    tool.fails(
        &format!("archive restore {ARCHIVE} --replace"),
        "is complete only up to",
    );
    run(&admin, "CREATE USER demo PASSWORD 'demo1234'").await;
    run(&admin, "GRANT SHARE ON DATABASE shop TO demo").await;
    let user = super::demo(&node, "shop").await;
    assert_eq!(answer(&user, "CALL pyql.end_archiving()").await, "42501");
    run(&admin, "CALL pyql.end_archiving()").await;
    flag_becomes(&node, "mismatch", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn second_cluster_in_a_store_raises_an_alert() {
    let directory = directory();
    let start = |name| {
        [founder(
            &directory.path().join(name),
            &flags(directory.path(), &[]),
        )]
    };
    let first = start("first");
    is_archived(&first).await;
    let second = start("second");
    flag_becomes(&second[0], "other_cluster", 1).await;
    tool(&directory, &second[0]).fails("doctor", "may be a second cluster");
    flag_becomes(&first[0], "other_cluster", 0).await;
    run(
        &as_admin(&second[0], "pyql").await,
        "CALL pyql.accept_archive()",
    )
    .await;
    flag_becomes(&second[0], "other_cluster", 0).await;

    // The empty archive of the second cluster does not hide the archive of the first cluster.
    is_archived(&second).await;
    create_shop(&first).await;
    let restore = format!("archive restore {ARCHIVE} --replace --dry-run");
    tool(&directory, &first[0]).says(&restore, "will overwrite admin/shop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn dropped_database_does_not_come_back_from_a_lost_cluster() {
    let directory = directory();
    let flags = flags(directory.path(), &[]);
    let start = |name| [founder(&directory.path().join(name), &flags)];
    create_shop(&start("old")).await;
    let nodes = start("new");
    create_shop(&nodes).await;
    run(&as_admin(&nodes[0], "shop").await, "UPDATE t SET a = 2").await;
    run(&as_admin(&nodes[0], "pyql").await, DROP_SHOP).await;
    let tool = tool(&directory, &nodes[0]);
    let all = format!("archive restore {ARCHIVE}");
    eventually("the drop", async || {
        tool.run(&format!("{all} --dry-run")).is_err()
    })
    .await;

    tool.fails(&all, "choose one with --archive-id");
    let choices = tool.fails(
        &format!("{all} --database shop"),
        "choose one with --archive-id",
    );
    let own = format!(
        "{all} --database shop --archive-id {}",
        group_in(&choices, "this")
    );
    let advice = tool.fails(&own, "has no database shop");
    tool.says(
        &format!("{own} --at '{}'", advised_time(&advice)),
        "admin/shop has",
    );
    assert_eq!(
        answer(&as_admin(&nodes[0], "shop").await, "TABLE t").await,
        "2"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_covers_a_hibernating_database() {
    let directory = directory();
    let flags = flags(directory.path(), &["--close-after=1s"]);
    let nodes = [founder(&directory.path().join("data"), &flags)];
    create_shop(&nodes).await;
    run(&as_admin(&nodes[0], "shop").await, "UPDATE t SET a = 2").await;
    run(&as_admin(&nodes[0], "pyql").await, "CREATE ROLE late").await;
    is_archived(&nodes).await;
    eventually("hibernation", async || {
        nodes[0].metric("pyql_clusters_open").await == Some(0)
    })
    .await;
    let at = now(&as_admin(&nodes[0], "pyql").await).await;
    let restore = format!("archive restore {ARCHIVE} --replace --dry-run --at '{at}'");
    tool(&directory, &nodes[0]).says(&restore, "will overwrite admin/shop");

    // Somebody deletes the newest files.
    drop(nodes);
    let node = founder(&directory.path().join("new"), &[]);
    let tool = tool(&directory, &node);
    let verify = format!("archive verify {ARCHIVE}");
    let delete_newest = |kind: &str| {
        let newest = files(&directory.path().join("store"), kind).pop();
        std::fs::remove_file(newest.expect("it exists")).expect("it can be deleted");
    };
    tool.says(&verify, "intact");
    delete_newest("log");
    tool.fails(&verify, "lacks the newest files");
    tool.fails(&restore, "is complete only up to");
    delete_newest("catalog");
    tool.fails(&verify, "is missing");
    tool.fails(&restore, "has lost the users and databases");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn database_that_was_dropped_without_the_archive_is_not_complete() {
    let directory = directory();
    let data = directory.path().join("data");
    let flags = flags(directory.path(), &[]);
    create_shop(&[founder(&data, &flags)]).await;
    let node = founder(&data, &[]);
    let shop = as_admin(&node, "shop").await;
    run(&shop, "UPDATE t SET a = 2").await;
    let at = now(&shop).await;
    run(&as_admin(&node, "pyql").await, DROP_SHOP).await;
    drop(node);

    let nodes = [founder(&data, &flags)];
    as_admin(&nodes[0], "pyql").await;
    is_archived(&nodes).await;
    let tool = tool(&directory, &nodes[0]);
    let restore = |at: &str| format!("archive restore {ARCHIVE} --database shop --at '{at}'");
    let advice = tool.fails(&restore(&at), "is complete only up to");
    tool.says(&restore(advised_time(&advice)), "admin/shop has");
    assert_eq!(
        answer(&as_admin(&nodes[0], "shop").await, "TABLE t").await,
        "1"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn restore_reports_writes_that_a_leader_without_the_archive_has_accepted() {
    let directory = directory();
    let data = |name: &str| directory.path().join(name);
    let nodes = [founder(&data("first"), &flags(directory.path(), &[]))];
    create_shop(&nodes).await;
    let tool = tool(&directory, &nodes[0]);
    let restore = format!("archive restore {ARCHIVE} --database shop --as copy");
    let warns = || {
        tool.says(&format!("{restore} --dry-run"), "will create")
            .contains("stopped at")
    };
    assert!(!warns());

    let _without_archive = Sandbox::node(&data("second"), &join_flags(&nodes[0].url()));
    let admin = as_admin(&nodes[0], "pyql").await;
    run(&admin, "CALL pyql.set_placement(5, -1, database => 'shop')").await;
    eventually("the leadership transfer", async || {
        answer(&admin, "CALL pyql.move_leader(2, 'shop')").await;
        answer(
            &admin,
            "SELECT leader FROM pyql.clusters WHERE name = 'shop'",
        )
        .await
            == "2"
    })
    .await;
    let shop = as_admin(&nodes[0], "shop").await;
    run(&shop, "UPDATE t SET a = 2").await;
    let at = now(&shop).await;
    eventually("the warning", async || warns()).await;

    run(&admin, DROP_SHOP).await;
    is_archived(&nodes).await;
    let advice = tool.fails(&format!("{restore} --at '{at}'"), "is complete only up to");
    tool.says(
        &format!("{restore} --at '{}'", advised_time(&advice)),
        "admin/copy has",
    );
    assert_eq!(
        answer(&as_admin(&nodes[0], "copy").await, "TABLE t").await,
        "1"
    );
}
