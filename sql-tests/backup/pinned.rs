//! A backup reads the replica itself, unless clients write much while it waits for its reader.

use std::io::Read;
use std::process::Stdio;

use super::{Tool, demo};
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;
use crate::harness::wait::eventually;

/// A heap that takes several parts, each too large for a pipe.
const NOTES: &str = "CREATE TABLE notes (id uuid PRIMARY KEY, body text); INSERT INTO notes
    SELECT gen_random_uuid(), repeat(md5(n::text), 40) FROM generate_series(1, 10000) n";
const TOTAL: &str = "SELECT count(*), sum(hashtext(id || body)) FROM notes";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn stalled_backup_copies_its_snapshot_only_after_many_writes() {
    let data = crate::directory();
    let sandbox = Sandbox::with(data.path(), &["--replicas=1".to_owned()]);
    let client = sandbox.client().await;
    let tool = Tool::new(&sandbox, "demo", "demo1234");
    run(&client, NOTES).await;
    run(&client, TOTAL).await;
    let total = answer(&client, TOTAL).await;
    let has_copy = || {
        let files = std::fs::read_dir(data.path().join("replicas")).expect("it exists");
        files
            .flatten()
            .any(|entry| entry.path().to_string_lossy().contains(".copy-"))
    };
    let mut command = tool.command("backup --database company --to -");
    let mut backup = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut output = backup.stdout.take().expect("it is piped");
    let mut bytes = vec![0];
    output.read_exact(&mut bytes).expect("the backup begins");
    let began_with_copy = has_copy();
    run(&client, "UPDATE notes SET body = upper(body)").await;
    eventually("the snapshot is copied", async || has_copy()).await;
    output.read_to_end(&mut bytes).expect("the backup goes on");
    assert!(backup.wait().expect("it ends").success() && !began_with_copy);
    eventually("the copy is deleted", async || !has_copy()).await;
    std::fs::write(tool.path("piped"), bytes).expect("it can be written");
    tool.says(
        "restore --from - --database copy < piped",
        "copy has the state",
    );
    assert_eq!(answer(&demo(&sandbox, "copy").await, TOTAL).await, total);
}
