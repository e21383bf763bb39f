//! The log is compacted while the program runs. The deleted entries must not be
//! needed at the next start, nor by a replica whose file was lost.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rusqlite::{Connection, OpenFlags};

use crate::backup::Tool;
use crate::harness::query::{answer, run};
use crate::harness::replicas;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually_within;

/// More entries than the log keeps if no replica needs them.
const ENTRIES: i64 = 5000;

/// The time limit for the next compaction.
const COMPACT_MAX: Duration = Duration::from_secs(60);

const HEAL_MAX: Duration = Duration::from_secs(30);

/// Finds the log's file below the data directory.
fn log_file(directory: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(directory).ok()?;
    let paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    let here = paths.iter().find(|path| path.ends_with("log.db")).cloned();
    let below = || paths.iter().find_map(|path| log_file(path));
    here.or_else(below)
}

/// The first index and the number of entries in the log of the first data cluster.
fn length(file: &Path) -> (i64, i64) {
    let log = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_WRITE);
    let log = log.expect("the log opens");
    log.busy_timeout(Duration::from_secs(5))
        .expect("a time limit");
    let asked =
        "SELECT coalesce(min(idx) - (1 << 44), 0), count(*) FROM entries WHERE idx >> 44 = 1";
    let read = log.query_row(asked, [], |row| Ok((row.get(0)?, row.get(1)?)));
    read.expect("the log is readable")
}

pub(crate) async fn the_log_is_compacted(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    let made = client
        .batch_execute("CREATE TABLE marks (n bigint PRIMARY KEY)")
        .await;
    made.expect("a table is made");
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    tool.backup("here");
    let moment = answer(&client, "SELECT now()").await;
    let mut wrong = Vec::new();
    for n in 0..ENTRIES {
        if let Err(error) = client.execute("INSERT INTO marks VALUES ($1)", &[&n]).await {
            wrong.push(format!("write {n}: {error:?}"));
        }
    }
    let log = log_file(data).expect("there is a log");
    let deadline = Instant::now() + COMPACT_MAX;
    while length(&log).1 >= ENTRIES && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let (first, count) = length(&log);
    if first <= 1 || count >= ENTRIES {
        wrong.push(format!("the log begins at {first} and has {count} entries"));
    }
    let restore = format!("restore --from here --database lost --at '{moment}'");
    let admin = tool.on(&sandbox, "admin", "abcd1234");
    admin.fails(&restore, "the log does not reach back");
    drop(client);
    // The remaining entries are sufficient for a restart; a replica without its
    // file is copied.
    for lost in [None, Some(1)] {
        sandbox.kill();
        if let Some(lost) = lost {
            std::fs::remove_file(replicas::file(data, lost)).expect("it was there");
        }
        sandbox.restart();
        let client = sandbox.client().await;
        let found = client.query_one("SELECT count(*) FROM marks", &[]).await;
        match found.map(|row| row.get::<_, i64>(0)) {
            Ok(ENTRIES) => {}
            other => wrong.push(format!("after a restart without {lost:?}: {other:?}")),
        }
        if !replicas::heals(&client, HEAL_MAX).await {
            wrong.push(format!("not healed without {lost:?}"));
        }
    }
    let client = sandbox.client().await;
    if let Err(error) = client.execute("INSERT INTO marks VALUES (-1)", &[]).await {
        wrong.push(format!("a write afterwards: {error:?}"));
    }
    drop(client);
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        wrong.push("the program did not exit cleanly".to_owned());
    }
    wrong.extend(replicas::differences(data));
    wrong
}

/// Each database alone would fit into the budget, and is idle when the next one needs room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn databases_share_one_budget_for_retained_log() {
    const ENTRY_MEGABYTES: usize = 2;
    let directory = crate::directory();
    let flags = ["--replicas=1", "--keep-log=1h", "--keep-log-bytes=30MB"];
    let sandbox = Sandbox::with(directory.path(), &flags.map(str::to_owned));
    let log = Connection::open(log_file(directory.path()).expect("there is a log"));
    let log = log.expect("the log opens");
    let largest_log = || {
        let large = "SELECT count(*) FROM entries WHERE length(data) > 1000000 GROUP BY idx >> 44 ORDER BY 1 DESC";
        let count = log.query_row(large, [], |row| row.get::<_, u32>(0));
        count.expect("the log is readable") as usize * ENTRY_MEGABYTES
    };
    let mut sessions = Vec::new();
    for name in ["first", "second", "third"] {
        run(&sandbox.client().await, &format!("CREATE DATABASE {name}")).await;
        let client = sandbox.client_as("demo", "demo1234", name).await;
        let client = client.expect("its owner may connect");
        run(&client, "CREATE TABLE large (filling text)").await;
        let insert = format!("INSERT INTO large VALUES (repeat('x', {ENTRY_MEGABYTES}000000))");
        for _ in 0..26 / ENTRY_MEGABYTES {
            run(&client, &insert).await;
        }
        if sessions.is_empty() {
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(largest_log(), 26, "one database may use the whole budget");
        }
        sessions.push(client);
    }
    // A share is at most 14 MB, and up to 8 MiB more are not worth a compaction yet.
    eventually_within(COMPACT_MAX, "the logs are compacted", async || {
        let kept = largest_log();
        if kept <= 22 {
            Ok(())
        } else {
            Err(kept.to_string())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn idle_database_keeps_no_large_entries() {
    let directory = crate::directory();
    let sandbox = Sandbox::with(directory.path(), &["--replicas=1".to_owned()]);
    let client = sandbox.client().await;
    for sql in [
        "CREATE DATABASE idle",
        "CREATE TABLE large (id int PRIMARY KEY, filling text); INSERT INTO large VALUES (1)",
    ] {
        client.batch_execute(sql).await.expect(sql);
    }
    let entries = async || sandbox.metric("pyql_log_entries ").await.expect("a metric");
    let before = entries().await;
    for _ in 0..20 {
        let rewrite = "UPDATE large SET filling = repeat('x', 4000000) WHERE id = 1";
        client.batch_execute(rewrite).await.expect(rewrite);
    }
    eventually_within(COMPACT_MAX, "the log is compacted", async || {
        entries().await < before + 15
    })
    .await;
}
