//! Flipped bits, which the checksums of pages detect.

use std::cell::Cell;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use tokio_postgres::Client;

use crate::backup::Tool;
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run, values};
use crate::harness::replicas::{self, flip_bits};
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::eventually;

/// The row that is damaged comes after the first batches of a result, and ends on an overflow page.
const FACTS: &str =
    "CREATE TABLE facts (id int PRIMARY KEY, fact text); CREATE TABLE other (n int);
    INSERT INTO facts SELECT g, CASE g WHEN 2900 THEN repeat('x', 9000) || 'needle' ELSE 'hay' END
    FROM generate_series(1, 3000) g";
const COUNT: &str = "SELECT count(*) FROM facts WHERE fact LIKE '%needle'";
const POINT_WRITE: &str = "UPDATE facts SET fact = 'y' || fact WHERE id = 2900";

/// Statements that read the damaged row, and a part of their answer.
const STATEMENTS: [(&str, &str); 7] = [
    (
        "SELECT id, right(fact, 6) FROM facts",
        "2899 hay 2900 needle 2901 hay",
    ),
    (
        "INSERT INTO other SELECT id FROM facts WHERE fact LIKE '%needle' RETURNING n",
        "2900",
    ),
    ("SELECT fact FROM facts WHERE id = 2900", "needle"),
    (
        "SELECT max(right(fact, 6)) FROM facts, generate_series(1, 20)",
        "needle",
    ),
    (
        "UPDATE facts SET fact = 'y' || fact WHERE id = 2900 RETURNING right(fact, 6)",
        "needle",
    ),
    ("CREATE INDEX ON facts (md5(fact)); SELECT 'done'", "done"),
    ("CREATE DATABASE copy TEMPLATE company", ""),
];

/// Damages a replica, runs a statement, and waits until a copy has replaced the file.
async fn survives(client: &Client, file: &Path, (sql, expected): (&str, &str)) {
    let inode = || file.metadata().map(|metadata| metadata.ino()).ok();
    // A commit empties the caches of the readers.
    run(client, "INSERT INTO other VALUES (0)").await;
    let damaged = inode();
    assert!(flip_bits(file, b"needle") > 0);
    let rows = values(client.simple_query(sql).await.expect(sql));
    assert!(
        rows.concat().join(" ").contains(expected),
        "{sql}: {rows:?}"
    );
    assert!([0, 1, 3000].contains(&rows.len()), "{sql}");
    eventually(sql, async || inode() != damaged).await;
    becomes(
        client,
        "SELECT bool_and(state = 'in_sync') FROM pyql.replicas",
        "t",
    )
    .await;
    assert_eq!(answer(client, COUNT).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn flipped_bit_costs_a_retry_and_a_repair() {
    let data = crate::directory();
    let sandbox = Sandbox::on(data.path());
    let client = sandbox.client().await;
    run(&client, FACTS).await;
    let file = replicas::file(data.path(), 0);
    for statement in STATEMENTS {
        survives(&client, &file, statement).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn flipped_bit_on_a_follower_or_the_leader_is_repaired_nightly() {
    let group = Group::start(3).await;
    run(&group.nodes[0].client().await, FACTS).await;
    for (node, statements) in [(1, &[0, 2, 3, 4][..]), (0, &[0, 1, 2, 3, 4, 5])] {
        let node = &group.nodes[node];
        let client = node.client().await;
        let file = replicas::file(node.data(), 0);
        for number in statements {
            survives(&client, &file, STATEMENTS[*number]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn lone_damaged_replica_fails_only_what_needs_the_page() {
    let data = crate::directory();
    let mut sandbox = Sandbox::with(data.path(), &["--replicas=1".to_owned()]);
    run(&sandbox.client().await, FACTS).await;
    assert!(sandbox.terminate());
    assert!(flip_bits(&replicas::file(data.path(), 0), b"needle") > 0);
    sandbox.restart();
    let client = sandbox.client().await;
    for sql in STATEMENTS
        .map(|statement| statement.0)
        .into_iter()
        .chain([POINT_WRITE])
    {
        assert_eq!(answer(&client, sql).await, "XX001", "{sql}");
    }
    Tool::new(&sandbox, "demo", "demo1234").fails("backup --database company --to here", "damaged");
    let intact =
        "INSERT INTO other VALUES (1); SELECT fact FROM facts JOIN other ON id = n WHERE id = 1";
    assert_eq!(answer(&client, intact).await, "hay");

    let file = replicas::file(data.path(), 0);
    let restore = format!("restore --database demo/saved --from {}", file.display());
    // The node may still be writing the file.
    eventually(&restore, async || {
        Tool::new(&sandbox, "demo", "demo1234").run(&restore)
    })
    .await;
    let saved = sandbox.client_as("demo", "demo1234", "saved").await;
    assert_eq!(answer(&saved.expect("it exists"), COUNT).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn damage_in_the_wal_of_the_log_loses_no_write() {
    let data = crate::directory();
    let mut sandbox = Sandbox::on(data.path());
    run(&sandbox.client().await, "CREATE TABLE kept AS SELECT 7").await;
    sandbox.kill();
    // Only the log knows of the table now.
    std::fs::remove_dir_all(data.path().join("replicas")).expect("it exists");
    let wal = data.path().join("log/log.db-wal");
    let intact = std::fs::read(&wal).expect("it exists");
    let flip = |at: usize, bits: u8| {
        let mut bytes = intact.clone();
        bytes[at] ^= bits;
        std::fs::write(&wal, bytes).expect("it can be written");
    };
    // This is the page number of the first frame.
    flip(35, 0x55);
    let mut start = Command::new(crate::program());
    start.args([
        "sandbox",
        "--pg=127.0.0.1:0",
        "--http=127.0.0.1:0",
        "--data",
    ]);
    let refused = start.arg(data.path()).output().expect("it starts");
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("log.db-wal is damaged"), "{said}");
    flip(35, 1);
    sandbox.restart();
    becomes(&sandbox.client().await, "TABLE kept", "7").await;
    assert!(has_logged("wrong checksum"));

    sandbox.kill();
    std::fs::remove_dir_all(data.path().join("replicas")).expect("it exists");
    let log = data.path().join("log/log.db");
    let pages = Cell::new(0);
    // Each page gets one flipped bit.
    replicas::change_pages(&log, b"", |page, at| {
        if at == 0 {
            page[pages.replace(pages.get() + 1) * 17 % 512] ^= 0x80;
        }
    });
    assert!(pages.get() > 4);
    sandbox.restart();
    becomes(&sandbox.client().await, "TABLE kept", "7").await;
}
