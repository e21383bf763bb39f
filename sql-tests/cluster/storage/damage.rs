//! Missing, empty, truncated or damaged files in the data directory. The
//! program must continue or start with the remaining files, or report how to
//! recover.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use crate::harness::replicas;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually_within;

/// The time limit for a repair on a busy machine.
const HEAL_MAX: Duration = Duration::from_secs(120);

/// More entries than the log keeps if no replica needs them.
const ENTRIES: i64 = 5000;

/// The time limit for the next compaction of the log.
const COMPACT_MAX: Duration = Duration::from_secs(60);

/// The number of first starts that are killed, each a little later than the
/// previous one.
const KILLS: u32 = 10;

/// The sample tables of a sandbox, with their numbers of rows.
const SAMPLES: [(&str, i64); 4] = [
    ("departments", 4),
    ("positions", 16),
    ("employees", 6),
    ("stocks", 3),
];

/// The time limit for refusing a statement that no replica can answer.
const REFUSED_MAX: Duration = Duration::from_secs(3);

fn files(directory: &Path, ending: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).expect("the directory is there");
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let ends = |path: &PathBuf| path.to_string_lossy().ends_with(ending);
    paths.filter(ends).collect()
}

fn clear(directory: &Path) {
    for file in files(directory, "") {
        std::fs::remove_file(file).expect("it can be removed");
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory can be made");
    for file in files(from, "") {
        let name = file.file_name().expect("a file has a name");
        std::fs::copy(&file, to.join(name)).expect("it can be copied");
    }
}

async fn count(client: &Client) -> Result<i64, tokio_postgres::Error> {
    let counted = client.query_one("SELECT count(*) FROM marks", &[]).await;
    counted.map(|row| row.get(0))
}

/// Fills a table until the log has removed its first entries.
async fn fill(data: &Path, client: &Client) {
    let make = "CREATE TABLE marks (n bigint PRIMARY KEY)";
    client.batch_execute(make).await.expect("a table is made");
    for n in 0..ENTRIES {
        let insert = client.execute("INSERT INTO marks VALUES ($1)", &[&n]).await;
        insert.expect("a row is written");
    }
    let log = data.join("log/log.db");
    let flags = rusqlite::OpenFlags::SQLITE_OPEN_READ_WRITE;
    eventually_within(COMPACT_MAX, "the log is compacted", async || {
        let log = rusqlite::Connection::open_with_flags(&log, flags).expect("the log opens");
        let first = "SELECT coalesce(min(idx) - (1 << 44), 0) FROM entries WHERE idx >> 44 = 1";
        let first = log.query_row(first, [], |row| row.get::<_, i64>(0));
        first.is_ok_and(|first| first > 1)
    })
    .await;
}

async fn ready(sandbox: &Sandbox) -> (bool, String) {
    let url = format!("{}/cluster/pyql/ready", sandbox.url());
    let answer = crate::harness::sandbox::http()
        .get(url)
        .send()
        .await
        .expect("it answers");
    let well = answer.status().is_success();
    (well, answer.text().await.expect("it has a body"))
}

/// Checks that `pyql.replicas` reports the loss and a way out.
async fn not_shown_as_lost(client: &Client) -> Option<String> {
    let shown = "SELECT state, reason FROM pyql.replicas";
    let shown = client.query(shown, &[]).await.expect("the replicas");
    let shown: Vec<(String, Option<String>)> =
        shown.iter().map(|row| (row.get(0), row.get(1))).collect();
    let advises = |(state, reason): &(String, Option<String>)| {
        let reason = reason.as_deref().unwrap_or_default();
        state == "lost" && reason.contains("put back")
    };
    let right = shown.iter().any(advises) && shown.iter().all(|(state, _)| state != "in_sync");
    (!right).then(|| format!("the replicas are shown as {shown:?}"))
}

/// The files of all replicas are missing, and the log no longer has all of
/// their content. Reads, writes and the readiness check must report how to
/// recover, and both ways must work.
pub(crate) async fn lost_replicas_name_a_way_out(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    fill(data, &client).await;
    drop(client);
    assert!(tokio::task::block_in_place(|| sandbox.terminate()));
    let location = data.join("replicas");
    let kept = data.join("kept");
    copy(&location, &kept);
    clear(&location);
    let mut wrong = Vec::new();
    sandbox.restart();
    let client = sandbox.client().await;
    for statement in [
        "SELECT count(*) FROM marks",
        "INSERT INTO marks VALUES (-1)",
    ] {
        // The first error may take longer, until it is known that no replica
        // has the rows.
        let _ = client.batch_execute(statement).await;
        let began = Instant::now();
        let refused = client.batch_execute(statement).await;
        let error = refused.expect_err("there are no rows to answer from");
        let told = error
            .as_db_error()
            .map(|error| (error.code().code(), error.hint()));
        let named = matches!(told, Some(("57P03", Some(hint))) if hint.contains("put back") && hint.contains("DROP DATABASE company"));
        if !named || began.elapsed() > REFUSED_MAX {
            wrong.push(format!("{statement}: {told:?} after {:?}", began.elapsed()));
        }
    }
    if let (true, said) = ready(&sandbox).await {
        wrong.push(format!("it is ready: {said}"));
    }
    wrong.extend(not_shown_as_lost(&client).await);
    drop(client);
    assert!(tokio::task::block_in_place(|| sandbox.terminate()));
    // A single file is sufficient, under the name of any replica.
    let one = files(&kept, ".db").pop().expect("there were files");
    let name = one.file_name().expect("a file has a name");
    std::fs::copy(&one, location.join(name)).expect("it can be copied");
    sandbox.restart();
    let client = sandbox.client().await;
    if !replicas::heals(&client, HEAL_MAX).await {
        wrong.push("not healed after a file was put back".to_owned());
    }
    match count(&client).await {
        Ok(ENTRIES) => {}
        other => wrong.push(format!("after a file was put back: {other:?}")),
    }
    drop(client);
    sandbox.kill();
    clear(&location);
    sandbox.restart();
    let system = sandbox.client_as("demo", "demo1234", "pyql").await;
    let system = system.expect("the system answers");
    let anew = ["DROP DATABASE company", "CREATE DATABASE company"];
    for statement in anew {
        if let Err(error) = system.batch_execute(statement).await {
            wrong.push(format!("{statement}: {error:?}"));
        }
    }
    let client = sandbox.client().await;
    if let Err(error) = client.batch_execute("CREATE TABLE marks (n int)").await {
        wrong.push(format!("in the new database: {error:?}"));
    }
    if let (false, said) = ready(&sandbox).await {
        wrong.push(format!("it is not ready again: {said}"));
    }
    wrong
}

/// All replicas' files are deleted while they are in use.
pub(crate) async fn deleted_files_are_put_back(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    fill(data, &client).await;
    let mut wrong = Vec::new();
    clear(&data.join("replicas"));
    let deadline = Instant::now() + HEAL_MAX;
    while replicas::states(&client)
        .await
        .iter()
        .all(|state| state == "in_sync")
    {
        assert!(Instant::now() < deadline, "nobody notices");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    if !replicas::heals(&client, HEAL_MAX).await {
        wrong.push("not healed".to_owned());
    }
    drop(client);
    sandbox.kill();
    sandbox.restart();
    let client = sandbox.client().await;
    match count(&client).await {
        Ok(ENTRIES) => {}
        other => wrong.push(format!("after the files were deleted: {other:?}")),
    }
    drop(client);
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        wrong.push("the end was not clean".to_owned());
    }
    wrong.extend(replicas::differences(data));
    wrong
}

/// The log and most replicas are restored from an older backup. The remaining
/// replica is ahead of the log: its additional rows are not used, but its file
/// is kept.
pub(crate) async fn a_replica_ahead_of_the_log_is_kept(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    let make = "CREATE TABLE marks (n bigint PRIMARY KEY); INSERT INTO marks VALUES (1)";
    client.batch_execute(make).await.expect("a row is written");
    drop(client);
    assert!(tokio::task::block_in_place(|| sandbox.terminate()));
    let log = data.join("log");
    let old = data.join("old");
    copy(&log, &old.join("log"));
    copy(&data.join("replicas"), &old.join("replicas"));
    sandbox.restart();
    let client = sandbox.client().await;
    for n in 2..=40_i64 {
        let insert = client.execute("INSERT INTO marks VALUES ($1)", &[&n]).await;
        insert.expect("a row is written");
    }
    drop(client);
    assert!(tokio::task::block_in_place(|| sandbox.terminate()));
    let ahead = replicas::file(data, 1);
    let kept = data.join("ahead.db");
    std::fs::rename(&ahead, &kept).expect("it is there");
    clear(&log);
    clear(&data.join("replicas"));
    copy(&old.join("log"), &log);
    copy(&old.join("replicas"), &data.join("replicas"));
    std::fs::rename(&kept, &ahead).expect("its place is there");
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    // Until the node has looked at the replica, it has the state from the old log.
    crate::harness::query::becomes(&client, "SELECT count(*) > 0 FROM pyql.differences", "t").await;
    let mut wrong = Vec::new();
    if !replicas::heals(&client, HEAL_MAX).await {
        wrong.push("not healed".to_owned());
    }
    match count(&client).await {
        Ok(1) => {}
        other => wrong.push(format!("the old log has one row: {other:?}")),
    }
    let held =
        "SELECT count(*) FROM pyql.differences WHERE table_name = 'marks' AND agreed IS NULL";
    let held: i64 = client
        .query_one(held, &[])
        .await
        .expect("it answers")
        .get(0);
    if held != 39 {
        wrong.push(format!("{held} rows of 39 are kept"));
    }
    let said = sandbox.log.text();
    if !said.contains("but the log ended at entry") || !said.contains("pyql.differences") {
        wrong.push(format!("it said {said}"));
    }
    drop(client);
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        wrong.push("the end was not clean".to_owned());
    }
    wrong.extend(replicas::differences(data));
    wrong
}

/// The file with the node's name can be missing or damaged, because the log has
/// the name.
pub(crate) async fn the_nodes_name_is_in_the_log(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let file = data.join("node");
    let name = std::fs::read(&file).expect("a node has a name");
    let mut wrong = Vec::new();
    for damage in [None, Some(""), Some("\u{0}\u{1}"), Some("another")] {
        sandbox.kill();
        match damage {
            None => std::fs::remove_file(&file).expect("it was there"),
            Some(text) => std::fs::write(&file, text).expect("it can be written"),
        }
        sandbox.restart();
        let found = std::fs::read(&file).unwrap_or_default();
        if found != name {
            wrong.push(format!("after {damage:?} it is {found:?}"));
        }
    }
    wrong
}

/// The shared-memory indexes of write-ahead logs are truncated while they are
/// in use, those of all replicas and of the log.
pub(crate) async fn truncated_indexes_end_nothing(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    let make = "CREATE TABLE marks (n bigint PRIMARY KEY)";
    client.batch_execute(make).await.expect("a table is made");
    let mut wrong = Vec::new();
    let mut rows = 0;
    for length in [0, 4096, 100, 0] {
        for _ in 0..50 {
            rows += 1;
            let insert = client
                .execute("INSERT INTO marks VALUES ($1)", &[&rows])
                .await;
            if let Err(error) = insert {
                wrong.push(format!("row {rows}: {error:?}"));
            }
        }
        for directory in ["replicas", "log"] {
            for index in files(&data.join(directory), "-shm") {
                let file = std::fs::File::options().write(true).open(index);
                let cut = file.and_then(|file| file.set_len(length));
                cut.expect("an index can be cut");
            }
        }
        for _ in 0..10 {
            match count(&client).await {
                Ok(found) if found == rows => {}
                other => wrong.push(format!("cut to {length}, {rows} rows: {other:?}")),
            }
        }
    }
    if !sandbox.lives() {
        wrong.push("it has ended".to_owned());
    }
    if !replicas::heals(&client, HEAL_MAX).await {
        wrong.push("not healed".to_owned());
    }
    drop(client);
    if !tokio::task::block_in_place(|| sandbox.terminate()) {
        wrong.push("the end was not clean".to_owned());
    }
    wrong.extend(replicas::differences(data));
    wrong
}

/// With a limit on file sizes, writes that exceed it are refused, and
/// everything else continues.
pub(crate) async fn a_limit_of_file_sizes_ends_nothing(data: &Path) -> Vec<String> {
    // 40 MiB in blocks of 512 bytes.
    let mut sandbox = Sandbox::after("ulimit -f 81920", data);
    let client = sandbox.client().await;
    let make = "CREATE TABLE marks (n bigint PRIMARY KEY, filling text)";
    client.batch_execute(make).await.expect("a table is made");
    let mut wrong = Vec::new();
    let mut written = 0;
    let mut refused = None;
    for n in 0..2000_i64 {
        let insert = "INSERT INTO marks VALUES ($1, repeat('x', 100000))";
        match client.execute(insert, &[&n]).await {
            Ok(_) => written += 1,
            Err(error) => {
                refused = error.code().map(|code| code.code().to_owned());
                break;
            }
        }
    }
    if !matches!(
        refused.as_deref(),
        Some("53100" | "58030" | "57P03" | "08007")
    ) {
        wrong.push(format!("{written} rows were written, then {refused:?}"));
    }
    if !sandbox.lives() {
        wrong.push("it has ended".to_owned());
        return wrong;
    }
    match count(&client).await {
        Ok(found) if found >= written => {}
        other => wrong.push(format!("{written} rows were written: {other:?}")),
    }
    sandbox.kill();
    // With a higher limit, writes work again.
    let sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    if let Err(error) = client
        .execute("INSERT INTO marks VALUES (-1, '')", &[])
        .await
    {
        wrong.push(format!("without the limit: {error:?}"));
    }
    wrong
}

/// A sandbox that is killed at any time during its first start has its sample
/// tables after the next start.
pub(crate) async fn a_kill_at_the_first_start_leaves_a_sandbox(data: &Path) -> Vec<String> {
    let mut wrong = Vec::new();
    let began = Instant::now();
    drop(Sandbox::on(&data.join("whole")));
    let whole = began.elapsed();
    for step in 0..KILLS {
        let location = data.join(step.to_string());
        let mut started = std::process::Command::new(crate::program())
            .args(["sandbox", "--pg", "127.0.0.1:0", "--http", "127.0.0.1:0"])
            .arg("--data")
            .arg(&location)
            .stdout(std::process::Stdio::null())
            .spawn()
            .expect("pyql starts");
        tokio::time::sleep(whole * (step + 1) / KILLS).await;
        let _ = started.kill();
        let _ = started.wait();
        let sandbox = Sandbox::on(&location);
        let client = sandbox.client().await;
        for (table, rows) in SAMPLES {
            let sql = format!("SELECT count(*) FROM {table}");
            let found = client.query_one(&sql, &[]).await;
            match found.map(|row| row.get::<_, i64>(0)) {
                Ok(found) if found == rows => {}
                other => wrong.push(format!("killed at step {step}: {table}: {other:?}")),
            }
        }
    }
    wrong
}
