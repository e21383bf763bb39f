//! Restores to a moment between two backups. `cluster/storage/compaction.rs` tries one that the log has lost.

use std::time::Duration;

use super::{BANK, Tool, admin, demo, dumped};
use crate::harness::query::{answer, run};
use crate::harness::sampling::tries_all;
use crate::harness::sandbox::Sandbox;

/// A statement that makes the log long enough to be compacted.
const LONG: &str = "INSERT INTO long SELECT repeat('x', 1000000) FROM generate_series(1, 70)";

async fn start(directory: &tempfile::TempDir, flags: &[&str]) -> (Sandbox, Tool) {
    let flags: Vec<_> = ["--replicas=1"]
        .iter()
        .chain(flags)
        .map(|flag| flag.to_string())
        .collect();
    let sandbox = Sandbox::with(&directory.path().join("data"), &flags);
    let owner = Tool::new(&sandbox, "demo", "demo1234");
    run(&sandbox.client().await, "CREATE TABLE long (t text)").await;
    owner.backup("here");
    let tool = owner.on(&sandbox, "admin", "abcd1234");
    (sandbox, tool)
}

async fn now(sandbox: &Sandbox) -> String {
    answer(&admin(sandbox, "pyql").await, "SELECT clock_timestamp()").await
}

fn restore(name: &str, at: &str) -> String {
    format!("restore --from here --database demo/{name} --at '{at}'")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn point_in_time_recovery_uses_retained_log() {
    let directory = crate::directory();
    let (mut sandbox, tool) = start(&directory, &["--keep-log=1h"]).await;
    let company = sandbox.client().await;
    let mut moments = Vec::new();
    let in_chunks = "INSERT INTO long SELECT repeat('y', 300000) FROM generate_series(1, 4)";
    for sql in [
        BANK,
        "CALL transfer()",
        in_chunks,
        "ALTER TABLE audit ADD n serial; CALL transfer()",
    ] {
        run(&company, sql).await;
        // This reaches the log, and fails on the replicas.
        assert_eq!(
            answer(
                &company,
                "INSERT INTO departments SELECT * FROM departments"
            )
            .await,
            "23505"
        );
        moments.push((dumped(&sandbox, "company"), now(&sandbox).await));
    }
    if tries_all() {
        run(&company, LONG).await;
        // Without --keep-log the log is compacted in this time.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    run(
        &admin(&sandbox, "pyql").await,
        "DROP DATABASE company WITH (FORCE)",
    )
    .await;
    sandbox.kill();
    sandbox.restart();
    let tool = tool.on(&sandbox, "admin", "abcd1234");
    for (number, (expected, at)) in moments.iter().enumerate().skip(1) {
        tool.says(&restore(&format!("at{number}"), at), "has the state");
        assert!(
            dumped(&sandbox, &format!("at{number}")) == *expected,
            "moment {number}"
        );
    }
    run(&demo(&sandbox, "at3").await, "CALL transfer()").await;
    tool.fails(
        &restore("early", "2020-01-01"),
        "the backup was made at a later time",
    );
    tool.fails(&restore("late", "2999-01-01"), "on the leader");
    let other = Sandbox::start();
    let tool = tool.on(&other, "admin", "abcd1234");
    tool.fails(
        &restore("elsewhere", &moments[0].1),
        "not made from the log of this cluster",
    );
}
