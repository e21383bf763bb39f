//! Situations that operators meet: a data directory with a missing or old log,
//! data clusters that are created and dropped, a schema that changes
//! constantly.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use pyql_fixtures::require;

use crate::harness::sandbox::Sandbox;

/// The time limit in seconds for a start that is refused.
const REFUSED_MAX: &str = "30";

/// The time limit for removing the files of a dropped data cluster.
const REMOVED_MAX: Duration = Duration::from_secs(10);

/// The memory that a sort of 300 MB may use.
const SORT_MIB_MAX: u64 = 100;

/// Starts the program, which must exit by itself. Returns whether it failed,
/// and its error output. `--pg` in `extra` replaces the default.
fn start(data: &Path, extra: &[&str]) -> (bool, String) {
    let mut flags = vec!["sandbox", "--http", "127.0.0.1:0"];
    if !extra.contains(&"--pg") {
        flags.extend(["--pg", "127.0.0.1:0"]);
    }
    flags.extend(extra);
    let output = Command::new(require("timeout"))
        .args([REFUSED_MAX, crate::program()])
        .args(flags)
        .arg("--data")
        .arg(data)
        .output()
        .expect("pyql starts");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code() == Some(1), said)
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()));
}

/// A node does not start if its log is missing, empty or older than the
/// replicas, since acknowledged writes would be lost. With the right log all
/// rows exist again.
pub(crate) async fn a_lost_log_is_reported(data: &Path) -> Vec<String> {
    let log = data.join("log");
    let kept = data.join("kept");
    let old = data.join("old");
    let mut sandbox = Sandbox::on(data);
    sandbox.terminate();
    copy(&log, &old);
    sandbox.restart();
    let client = sandbox.client().await;
    client
        .batch_execute("CREATE TABLE t (a int); INSERT INTO t SELECT generate_series(1, 100)")
        .await
        .expect("rows are written");
    for number in 0..50 {
        let insert = format!("INSERT INTO t VALUES ({number})");
        client
            .batch_execute(&insert)
            .await
            .expect("rows are written");
    }
    drop(client);
    sandbox.terminate();
    std::fs::rename(&log, &kept).expect("the log is there");
    let mut wrong = Vec::new();
    let mut refused = |what: &str, said: &str| {
        // This starts the program twice, because a refused start must not write
        // anything.
        for _ in 0..2 {
            let (failed, output) = start(data, &[]);
            if !failed || !output.contains(said) {
                wrong.push(format!("{what}: ended {failed}, said {output}"));
            }
        }
    };
    refused("gone", "there is no log in");
    std::fs::create_dir_all(&log).expect("a directory can be made");
    std::fs::write(log.join("log.db"), "").expect("a file can be made");
    refused("emptied", "there is no log in");
    std::fs::write(log.join("log.db"), "no log").expect("a file can be made");
    refused("foreign", "not a database");
    std::fs::remove_dir_all(&log).expect("it is there");
    copy(&old, &log);
    refused("old", "entries that were acknowledged are lost");
    std::fs::remove_dir_all(&log).expect("it is there");
    std::fs::rename(&kept, &log).expect("the log is there");
    sandbox.restart();
    let client = sandbox.client().await;
    let count = client.query_one("SELECT count(*) FROM t", &[]).await;
    let count: i64 = count.expect("rows are read").get(0);
    if count != 150 {
        wrong.push(format!("put back: {count} rows"));
    }
    wrong
}

/// The error message names a directory or port that is not available.
pub(crate) fn a_failed_start_reports_the_reason(data: &Path) -> Vec<String> {
    let sandbox = Sandbox::on(data);
    let other = data.join("other");
    let port = format!("127.0.0.1:{}", sandbox.pg);
    let file = data.join("file");
    std::fs::write(&file, "").expect("a file can be made");
    let cases: [(&Path, &[&str], &str); 4] = [
        (data, &[], "is in use by another process"),
        (&file, &[], "cannot make"),
        (&other, &["--pg", &port], "Address already in use"),
        (&other, &["--pg", "nowhere"], "is not an address"),
    ];
    let mut wrong = Vec::new();
    for (data, extra, expected) in cases {
        let (failed, said) = start(data, extra);
        if !failed || !said.contains(expected) {
            wrong.push(format!("{expected}: ended {failed}, said {said}"));
        }
    }
    wrong
}

/// Returns the files and directories below a directory, including itself, to
/// which users other than the owner have access.
fn exposed(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut paths = vec![directory.to_owned()];
    while let Some(path) = paths.pop() {
        // A temporary file may have been removed in the meantime.
        let Ok(metadata) = std::fs::symlink_metadata(&path) else {
            continue;
        };
        let mode = metadata.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            found.push(format!("{} has mode {mode:o}", path.display()));
        }
        if metadata.is_dir() {
            let entries = std::fs::read_dir(&path).into_iter().flatten();
            paths.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    found
}

/// Other users of the machine cannot read any data of the program, and it does
/// not start with a directory to which they have access.
pub(crate) async fn data_are_private(directory: &Path) -> Vec<String> {
    let data = directory.join("data");
    let temporary = directory.join("temporary");
    std::fs::create_dir(&temporary).expect("a directory can be made");
    std::fs::set_permissions(&temporary, Permissions::from_mode(0o700)).expect("it is ours");
    let mut sandbox = Sandbox::with(&data, &["--transaction-memory=100000".to_owned()]);
    let client = sandbox.client().await;
    // The transaction's rows are in a scratch file while it is open.
    let large = "BEGIN; CREATE TABLE t (a int, b text); \
                 INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1, 5000) g";
    client.batch_execute(large).await.expect("rows are written");
    let mut wrong = exposed(&data);
    client.batch_execute("COMMIT").await.expect("it commits");
    drop(client);
    sandbox.terminate();
    wrong.extend(exposed(&data));

    let forgetful = Sandbox::start_in(&temporary);
    drop(forgetful.client().await);
    wrong.extend(exposed(&temporary));
    drop(forgetful);

    for mode in [0o755, 0o770, 0o701] {
        std::fs::set_permissions(&data, Permissions::from_mode(mode)).expect("it is ours");
        let (failed, said) = start(&data, &[]);
        let told = said.contains("has invalid permissions") && said.contains("chmod 700");
        if !failed || !told {
            wrong.push(format!("mode {mode:o}: ended {failed}, said {said}"));
        }
    }
    std::fs::set_permissions(&data, Permissions::from_mode(0o700)).expect("it is ours");
    sandbox.restart();
    wrong
}

/// The files of a data cluster are removed when it is dropped.
pub(crate) async fn dropped_clusters_leave_no_files(data: &Path) -> Vec<String> {
    let sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    let files = || -> Vec<_> {
        let found = std::fs::read_dir(data.join("replicas")).expect("a directory of replicas");
        found.flatten().map(|entry| entry.file_name()).collect()
    };
    let before = files().len();
    for name in ["one", "two", "three"] {
        let make = format!("CREATE DATABASE {name}");
        client.batch_execute(&make).await.expect("it is made");
        let own = sandbox.client_as("demo", "demo1234", name).await;
        let own = own.expect("it is served");
        own.batch_execute("CREATE TABLE t (a int); INSERT INTO t SELECT generate_series(1, 1000)")
            .await
            .expect("rows are written");
        drop(own);
        let drop = format!("DROP DATABASE {name}");
        client.batch_execute(&drop).await.expect("it is dropped");
    }
    let deadline = Instant::now() + REMOVED_MAX;
    while files().len() > before && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    match files() {
        left if left.len() == before => Vec::new(),
        left => vec![format!("{before} files before, then {left:?}")],
    }
}

/// Long statements succeed while another session creates and drops tables.
pub(crate) async fn schema_changes_do_not_stop_other_statements(data: &Path) -> Vec<String> {
    let sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    client
        .batch_execute("CREATE TABLE kept (id int PRIMARY KEY, v text UNIQUE)")
        .await
        .expect("it is made");
    let stopped = Arc::new(AtomicBool::new(false));
    let busy = sandbox.client().await;
    let stop = stopped.clone();
    let changes = tokio::task::spawn(async move {
        let mut made = 0;
        while !stop.load(Ordering::Relaxed) {
            busy.batch_execute("CREATE TABLE passing (id int PRIMARY KEY); DROP TABLE passing")
                .await
                .expect("a table comes and goes");
            made += 1;
        }
        made
    });
    let mut wrong = Vec::new();
    for _ in 0..2 {
        for statement in [
            "INSERT INTO kept SELECT g, 'v' || g FROM generate_series(1, 4000) AS g",
            "UPDATE kept SET v = v || '!' WHERE id % 2 = 0",
            "BEGIN; DELETE FROM kept WHERE id <= 2000; SELECT count(*) FROM kept; COMMIT",
            "DELETE FROM kept",
        ] {
            if let Err(error) = client.batch_execute(statement).await {
                let told = error.as_db_error().map(ToString::to_string);
                wrong.push(format!("{statement}: {told:?}"));
                let _ = client.batch_execute("ROLLBACK").await;
            }
        }
    }
    stopped.store(true, Ordering::Relaxed);
    let made = changes.await.expect("it ends");
    println!("{made} tables were created and dropped");
    wrong
}

/// A sort that exceeds the memory limit uses the disk and returns the right
/// rows.
pub(crate) async fn a_large_sort_uses_little_memory() -> Vec<String> {
    let sandbox = Sandbox::start();
    let client = sandbox.client().await;
    let query = "SELECT length(r), g FROM (
        SELECT g, repeat('x', 2000) AS r FROM generate_series(1, 150000) AS g ORDER BY g % 977, r, g
        ) AS sorted OFFSET 149999";
    let before = sandbox.memory_mib();
    let asked = client.query_one(query, &[]);
    tokio::pin!(asked);
    let mut most = before;
    let last = loop {
        tokio::select! {
            last = &mut asked => break last,
            () = tokio::time::sleep(Duration::from_millis(20)) => most = most.max(sandbox.memory_mib()),
        }
    };
    let mut wrong = Vec::new();
    match last {
        Ok(row) if (row.get::<_, i32>(0), row.get::<_, i32>(1)) == (2000, 149_480) => {}
        other => wrong.push(format!("{other:?}")),
    }
    if most > before + SORT_MIB_MAX {
        wrong.push(format!("{before} MiB before the sort, then {most}"));
    }
    wrong
}
