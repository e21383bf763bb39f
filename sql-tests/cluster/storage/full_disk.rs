//! A full disk: writes are refused and reads continue. When there is free space
//! again, writes are accepted and all replicas return to in_sync with equal
//! rows.
//!
//! The test needs a file system of its own. Where none can be mounted it prints
//! a message and passes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tokio_postgres::error::SqlState;

use crate::harness::replicas;
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually_within;

/// The size of the file system in bytes.
const SIZE: u64 = 160 << 20;

/// The time limit for the program to notice that the disk is full or has free
/// space.
const NOTICE_MAX: Duration = Duration::from_secs(10);

/// The size of all write-ahead logs that remains while the disk is full.
const LOGS_MAX: u64 = 8 << 20;

/// The size of all write-ahead logs in bytes.
fn logs(data: &Path) -> u64 {
    let directories = ["log", "replicas"].map(|name| std::fs::read_dir(data.join(name)));
    let files = directories.into_iter().flatten().flatten().flatten();
    let logs = files.filter(|file| file.file_name().to_string_lossy().ends_with("-wal"));
    logs.map(|file| file.metadata().map_or(0, |metadata| metadata.len()))
        .sum()
}

/// A small file system in memory, which is unmounted on drop.
pub(crate) struct Mounted(PathBuf);

impl Mounted {
    pub(crate) fn new(at: &Path) -> Option<Mounted> {
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={SIZE}"), "pyql-test"])
            .arg(at)
            .output();
        let done = mounted.is_ok_and(|output| output.status.success());
        done.then(|| Mounted(at.to_owned()))
    }

    pub(crate) fn grow(&self) {
        let larger = format!("remount,size={}", SIZE * 4);
        let mut grown = Command::new("mount");
        let grown = grown.args(["-o", &larger]).arg(&self.0).status();
        assert!(grown.is_ok_and(|status| status.success()));
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Simulates another program that uses all free space.
pub(crate) fn fill(path: &Path) {
    use std::io::Write;
    let mut file = std::fs::File::create(path).expect("a file can be made");
    let block = vec![7; 64 << 10];
    while file.write_all(&block).is_ok() {}
    while file.write_all(&block[..512]).is_ok() {}
}

/// A client that writes rows of 100 kB.
struct Writing {
    client: tokio_postgres::Client,
    sent: i32,
    told: i64,
}

impl Writing {
    async fn add(&mut self) -> Result<(), tokio_postgres::Error> {
        self.sent += 1;
        let sql = "INSERT INTO full_t VALUES ($1, repeat('x', 100000))";
        self.client.execute(sql, &[&self.sent]).await?;
        self.told += 1;
        Ok(())
    }

    async fn rows(&self) -> i64 {
        let rows = self
            .client
            .query_one("SELECT count(*) FROM full_t", &[])
            .await;
        rows.expect("reads continue").get(0)
    }

    /// Writes until a write fails with 53100. A write that was already in the
    /// log may have an unknown outcome, and the replicas may run out of space
    /// before the log does.
    async fn until_refused(&mut self) {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            assert!(Instant::now() < deadline, "writes are never refused");
            match self.add().await.map_err(|error| error.code().cloned()) {
                Err(Some(code)) if code == SqlState::DISK_FULL => return,
                Err(Some(code)) => assert!(["08007", "57P03"].contains(&code.code()), "{code:?}"),
                Err(None) => panic!("the connection was lost"),
                Ok(()) => {}
            }
        }
    }

    /// Reads for longer than a lease is valid, so that earlier leases are not
    /// sufficient.
    async fn reads_go_on(&self) {
        let reading = Instant::now();
        while reading.elapsed() < Duration::from_secs(2) {
            let rows = self.rows().await;
            assert!(rows >= self.told, "{rows} rows of {}", self.told);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until_taken(&mut self) {
        eventually_within(NOTICE_MAX, "writes are accepted", async || {
            self.add().await.is_ok()
        })
        .await;
    }
}

pub(crate) async fn a_full_disk_stops_only_writes(directory: &Path) {
    let Some(mounted) = Mounted::new(directory) else {
        return crate::left_out("a full disk, because no file system can be mounted");
    };
    let data = mounted.0.join("data");
    let mut sandbox = Sandbox::on(&data);
    // Otherwise the user's limit would be reached before the disk is full.
    let admin = sandbox.client_as("admin", "abcd1234", "pyql").await;
    let unlimited = format!(
        "CALL pyql.set_limit('storage_bytes_per_user', {})",
        i64::MAX
    );
    let raised = admin
        .expect("the admin gets in")
        .batch_execute(&unlimited)
        .await;
    raised.expect("admins may");
    let client = sandbox.client().await;
    client
        .batch_execute("CREATE TABLE full_t (id int PRIMARY KEY, filling text)")
        .await
        .expect("there is free space");
    let mut writing = Writing {
        client,
        sent: 0,
        told: 0,
    };
    writing.add().await.expect("there is free space");
    // First another program fills the disk, then the client itself.
    let filler = mounted.0.join("filler");
    fill(&filler);
    writing.until_refused().await;
    writing.reads_go_on().await;
    std::fs::remove_file(&filler).expect("the file can be removed");
    writing.until_taken().await;
    writing.until_refused().await;
    eventually_within(NOTICE_MAX, "the logs shrink", async || {
        logs(&data) <= LOGS_MAX
    })
    .await;
    writing.reads_go_on().await;
    mounted.grow();
    writing.until_taken().await;
    let healed = replicas::heals(&writing.client, Duration::from_secs(60)).await;
    assert!(healed, "all replicas are in sync again");
    let rows = writing.rows().await;
    let Writing { client, sent, told } = writing;
    assert!(
        (told..=sent.into()).contains(&rows),
        "{rows} rows, expected {told} to {sent}"
    );
    drop(client);
    assert!(sandbox.terminate(), "the program exits cleanly");
    assert_eq!(replicas::differences(&data), Vec::<String>::new());
}
