//! Replicas get new files or trees, by a conversion, a copy of pages or a load, while clients go on.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::cluster::changes::under_load;
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::eventually;
use crate::harness::{directory, replicas};

const NOTES: &str = "CREATE TABLE notes (id uuid PRIMARY KEY, n int UNIQUE);
    INSERT INTO notes SELECT md5(n::text)::uuid, n FROM generate_series(1, 7000) n";
const WIDEN: &str = "ALTER TABLE notes ADD body text";
const FILL: &str = "UPDATE notes SET body = repeat('x', 1200) WHERE n <= 2000";
const TOTAL: &str = "SELECT count(*), sum(length(body)) FROM notes";

fn inode(data: &Path) -> u64 {
    replicas::file(data, 0).metadata().expect("it exists").ino()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn table_that_outgrows_its_layout_is_converted_unnoticed() {
    let group = Group::start(3).await;
    let client = group.nodes[0].client().await;
    let reader = group.nodes[0].client().await;
    run(&client, NOTES).await;
    run(&client, WIDEN).await;
    // The reader waits for three conversions, whose threads get little time on a busy machine.
    run(&reader, "SET idle_in_transaction_session_timeout = 0").await;
    let before: Vec<_> = group.nodes.iter().map(|node| inode(node.data())).collect();
    under_load(group.nodes[1].client().await, async {
        run(&reader, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        assert_eq!(answer(&reader, TOTAL).await, "7000 NULL");
        run(&client, FILL).await;
        for (node, old) in group.nodes.iter().zip(before) {
            eventually("the file is converted", async || inode(node.data()) != old).await;
            assert_eq!(answer(&node.client().await, TOTAL).await, "7000 2400000");
        }
        assert_eq!(answer(&reader, TOTAL).await, "7000 NULL");
    })
    .await;
    assert!(!has_logged("cannot be converted"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn only_replica_in_the_old_format_is_converted_under_writes() {
    let directory = directory();
    let data = directory.path();
    let mut sandbox = Sandbox::with(data, &["--replicas=1".to_owned()]);
    let client = sandbox.client().await;
    run(&client, &[NOTES, WIDEN, FILL].join(";")).await;
    assert!(sandbox.terminate());
    let file = replicas::file(data, 0);
    let old = data.join("old");
    pyql_sqlite::transfer::copy_out(&file, &old, &|_, _| {}).expect("it is copied");
    pyql_sqlite::copy::replace(&file, &old).expect("it is replaced");
    let old = inode(data);
    sandbox.restart();
    let converted = eventually("the file is converted", async || inode(data) != old);
    under_load(sandbox.client().await, converted).await;
    let all = format!("{TOTAL}; SELECT count(*) FROM numbers");
    let rows = answer(&sandbox.client().await, &all).await;
    assert!(rows.starts_with("7000 2400000"), "{rows}");
    sandbox.kill();
    sandbox.restart();
    assert_eq!(answer(&sandbox.client().await, &all).await, rows);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn large_copy_of_a_compared_replica_is_compared_once_it_is_in_sync() {
    let directory = directory();
    let sandbox = Sandbox::after(
        "export RUST_LOG=warn,pyql_replication=info",
        directory.path(),
    );
    let client = sandbox.client().await;
    let large = "CREATE TABLE large AS SELECT repeat('x', 100000) FROM generate_series(1, 90)";
    run(&client, large).await;
    eventually("the replicas are compared", async || {
        run(&client, "SELECT count(*) FROM large").await;
        sandbox.metric("pyql_comparison_seconds_count").await > Some(0)
    })
    .await;
    std::fs::remove_file(replicas::file(directory.path(), 0)).expect("it exists");
    eventually("the copy gets its vote", async || {
        has_logged("a copy has passed its comparison")
    })
    .await;
    let whole = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync' AND reason IS NULL";
    becomes(&client, whole, "3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test all"]
async fn next_leader_compares_an_uncompared_copy_nightly() {
    let mut group = Group::start(3).await;
    let client = group.nodes[1].client().await;
    let leader = "SELECT node FROM pyql.members WHERE cluster = 'company' AND state = 'leader'";
    becomes(&client, leader, "1").await;
    eventually("the replicas are compared", async || {
        run(&client, "CREATE TABLE busy (); DROP TABLE busy").await;
        group.nodes[0].metric("pyql_comparison_seconds_count").await > Some(0)
    })
    .await;
    let large = "CREATE TABLE large AS SELECT md5(n::text) FROM generate_series(1, 200000) n;
        CREATE INDEX ON large (md5)";
    run(&client, large).await;
    std::fs::remove_file(replicas::file(group.nodes[2].data(), 0)).expect("it exists");
    let uncompared = "SELECT count(*) FROM pyql.replicas WHERE reason LIKE '%being compared%'";
    becomes(&client, uncompared, "1").await;
    group.nodes[0].kill();
    let client = group.nodes[2].client().await;
    assert_eq!(
        answer(&client, "SELECT count(*) FROM large").await,
        "200000"
    );
    let whole = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync' AND reason IS NULL";
    becomes(&client, &format!("{uncompared}; {whole}"), "0 2").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn load_into_an_empty_table_is_built_while_others_write() {
    let group = Group::start(3).await;
    let client = group.nodes[1].client().await;
    let table = "CREATE TABLE notes (id uuid PRIMARY KEY, n int UNIQUE, body text)";
    run(&client, table).await;
    let root_page = |node: &Sandbox| -> i64 {
        let file = replicas::open_sealing(&replicas::file(node.data(), 0));
        let sql = "SELECT rootpage FROM sqlite_schema WHERE name = 'notes'";
        file.query_row(sql, [], |row| row.get(0))
            .expect("it exists")
    };
    let before = root_page(&group.nodes[0]);
    let load = "BEGIN; INSERT INTO notes
        SELECT md5(n::text)::uuid, n, repeat('x', 4000) FROM generate_series(1, 5000) n";
    let other = group.nodes[0].client().await;
    under_load(group.nodes[2].client().await, async {
        run(&client, load).await;
        run(&other, "UPDATE stocks SET qty = qty + 1").await;
        run(&client, "COMMIT").await;
    })
    .await;
    assert_ne!(root_page(&group.nodes[0]), before);
    for node in &group.nodes {
        assert_eq!(answer(&node.client().await, TOTAL).await, "5000 20000000");
    }
    let twin = "INSERT INTO notes VALUES (gen_random_uuid(), 7)";
    assert_eq!(answer(&client, twin).await, "23505");
    assert!(!has_logged("differ"));
}
