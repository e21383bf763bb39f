//! Damage that can only be seen in the bytes: a change that preserves the size,
//! modification time and checksum, or one made while the program was not running. The
//! comparison of table hashes must detect it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use super::heal::Load;
use crate::harness::replicas;
use crate::harness::sandbox::{SHORT_WAITS, Sandbox};

/// The number of complete background comparisons within which damage must be detected:
/// the one that is under way may have passed the damaged rows.
const COMPARISONS_MAX: u64 = 3;

/// The time limit for them on a slow machine under load.
const NOTICE_MAX: Duration = Duration::from_secs(240);

const HEAL_MAX: Duration = Duration::from_secs(30);

/// The time limit for detecting and repairing all damage on a busy machine.
const SETTLES_MAX: Duration = Duration::from_secs(240);

/// The time within which any remaining damage would be detected.
const SETTLED: Duration = Duration::from_secs(15);

const TABLES: [&str; 4] = [
    "CREATE TABLE marks (client bigint, n bigint, PRIMARY KEY (client, n))",
    "CREATE TABLE facts (id text PRIMARY KEY, fact text)",
    "INSERT INTO facts SELECT 'key' || g, 'fact-' || g || '-' || repeat('x', 300) FROM generate_series(1, 9000) AS g",
    "CREATE TABLE numbers (id bigint PRIMARY KEY, n numeric)",
];

async fn make_tables(client: &Client) {
    for statement in TABLES {
        let made = client.batch_execute(statement).await;
        made.expect("tables are made");
    }
}

/// Changes a byte of one row in every copy on disk, and preserves the
/// modification time.
fn flip(file: &Path, fact: u32) {
    assert!(
        flip_all(file, fact) > 0,
        "the row is in the file or the WAL"
    );
    // A checkpoint that has already read the intact page may write it to the
    // file afterwards, while the damaged page in the WAL is no longer used.
    let inode = || std::fs::metadata(file).map(|metadata| metadata.ino()).ok();
    let damaged = inode();
    for _ in 0..5 {
        std::thread::sleep(Duration::from_millis(100));
        if inode() == damaged {
            flip_all(file, fact);
        }
    }
}

/// Returns the number of copies of the row.
fn flip_all(file: &Path, fact: u32) -> usize {
    let wanted = format!("fact-{fact}-xxxx").into_bytes();
    replicas::change_pages(file, &wanted, |page, at| {
        page[at + 3] = b'e';
        pyql_vfs::checksum::seal(page);
    })
}

/// Changes a row with SQLite.
fn edit(file: &Path, statement: &str) {
    let file = replicas::open_sealing(file);
    let changed = file.execute(statement, []);
    assert!(changed.expect("it can be written") > 0);
}

/// Damages a replica, and waits until a replica is out of sync.
async fn flip_and_notice(sandbox: &Sandbox, client: &Client, file: PathBuf, fact: u32) -> bool {
    // The damage may be detected and repaired before this function has
    // finished.
    let flipped = tokio::task::spawn_blocking(move || flip(&file, fact));
    let noticed = is_noticed(sandbox, client).await;
    flipped.await.expect("a row is damaged");
    noticed
}

/// Waits until a replica is out of sync. Returns `false` if the comparisons do not
/// detect the damage.
async fn is_noticed(sandbox: &Sandbox, client: &Client) -> bool {
    let began = Instant::now();
    let before = comparisons(sandbox).await;
    for look in 1.. {
        let states = replicas::states(client).await;
        if states.iter().any(|state| state != "in_sync") {
            println!("noticed after {:.1} s", began.elapsed().as_secs_f64());
            return true;
        }
        if look % 100 == 0 {
            let made = comparisons(sandbox).await - before;
            if made >= COMPARISONS_MAX || began.elapsed() > NOTICE_MAX {
                println!("{made} comparisons found nothing");
                return false;
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    false
}

/// The number of complete comparisons since the program has started.
async fn comparisons(sandbox: &Sandbox) -> u64 {
    let count = sandbox.metric("pyql_comparison_seconds_count").await;
    count.expect("comparisons are counted")
}

/// Changes bytes under load, without load, and while the program is stopped.
pub(crate) async fn silent_damage_is_repaired(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::after(SHORT_WAITS, data);
    let mut client = sandbox.client().await;
    make_tables(&client).await;
    let mut wrong = Vec::new();
    let mut load = Some(Load::start(&sandbox).await);
    // Each replica diverges at most twice, because a third time would quarantine it.
    for (position, fact) in [(0, 7), (1, 8999), (2, 4097)] {
        let noticed =
            flip_and_notice(&sandbox, &client, replicas::file(data, position), fact).await;
        wrong.extend(healed(&client, noticed, &format!("fact {fact} of {position}")).await);
        if position == 1
            && let Some(load) = load.take()
        {
            let (written, met) = load.stop().await;
            println!("{written} marks written during repairs");
            wrong.extend(met);
        }
    }
    let edits = [
        "UPDATE facts SET fact = 'other' WHERE id = 'key77'",
        "DELETE FROM facts WHERE id = 'key9000'",
        "INSERT INTO facts (id, fact) VALUES ('kez', 'made up')",
    ];
    for (position, statement) in edits.into_iter().enumerate() {
        drop(client);
        sandbox.kill();
        edit(&replicas::file(data, position), statement);
        sandbox.restart();
        client = sandbox.client().await;
        let noticed = is_noticed(&sandbox, &client).await;
        wrong.extend(healed(&client, noticed, statement).await);
    }
    wrong.extend(facts_are_right(&client).await);
    drop(client);
    wrong.extend(stop_and_compare(&mut sandbox, data));
    wrong
}

async fn facts_are_right(client: &Client) -> Option<String> {
    let right = "SELECT count(*) FROM facts WHERE fact = 'fact-' || substr(id, 4) || '-' || repeat('x', 300)";
    let facts = client.query_one(right, &[]).await.expect("facts are there");
    let facts: i64 = facts.get(0);
    (facts != 9000).then(|| format!("{facts} facts are right"))
}

async fn healed(client: &Client, noticed: bool, what: &str) -> Option<String> {
    if !noticed {
        return Some(format!("{what}: not noticed"));
    }
    let healed = replicas::heals(client, HEAL_MAX).await;
    (!healed).then(|| format!("{what}: not repaired"))
}

/// Waits until all replicas are in sync and stay so for longer than a complete
/// comparison takes.
async fn settles(client: &Client) -> bool {
    let mut since = Instant::now();
    let deadline = since + SETTLES_MAX;
    while since.elapsed() < SETTLED {
        let states = replicas::states(client).await;
        if states.iter().any(|state| state != "in_sync") {
            since = Instant::now();
        }
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    true
}

/// Stops the program, which must exit cleanly and leave equal replicas.
fn stop_and_compare(sandbox: &mut Sandbox, data: &Path) -> Vec<String> {
    let is_clean = tokio::task::block_in_place(|| sandbox.terminate());
    let mut wrong = replicas::differences(data);
    if !is_clean {
        wrong.push("the program did not exit cleanly".to_owned());
    }
    wrong
}

/// A replica is copied from another one whose damage was not detected yet.
pub(crate) async fn damage_does_not_spread_by_copies(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    make_tables(&client).await;
    let mut wrong = Vec::new();
    // If all replicas are equally suitable, the last one is the source of the
    // copy. After this, it is also the one that has been in sync for the
    // shortest time.
    std::fs::remove_file(replicas::file(data, 2)).expect("it was there");
    if !is_noticed(&sandbox, &client).await || !replicas::heals(&client, HEAL_MAX).await {
        wrong.push("a file was removed and not repaired".to_owned());
    }
    for fact in [8999, 7] {
        assert!(flip_all(&replicas::file(data, 2), fact) > 0);
        std::fs::remove_file(replicas::file(data, 0)).expect("it was there");
        if !is_noticed(&sandbox, &client).await || !settles(&client).await {
            let states = replicas::states(&client).await;
            wrong.push(format!("fact {fact}: not repaired: {states:?}"));
        }
        wrong.extend(facts_are_right(&client).await);
    }
    drop(client);
    wrong.extend(stop_and_compare(&mut sandbox, data));
    wrong
}

/// Two replicas are damaged in different rows at the same time. For each row,
/// the two other replicas have the correct content.
pub(crate) async fn two_damaged_replicas_are_told_apart(data: &Path) -> Vec<String> {
    let mut sandbox = Sandbox::on(data);
    let client = sandbox.client().await;
    make_tables(&client).await;
    let mut wrong = Vec::new();
    for (one, other) in [(0, 1), (2, 0)] {
        // The rows are in the first and in the last part of the comparison.
        assert!(flip_all(&replicas::file(data, one), 1001) > 0);
        assert!(flip_all(&replicas::file(data, other), 8999) > 0);
        if !is_noticed(&sandbox, &client).await || !settles(&client).await {
            let states = replicas::states(&client).await;
            wrong.push(format!("{one} and {other}: not repaired: {states:?}"));
        }
        wrong.extend(facts_are_right(&client).await);
    }
    drop(client);
    wrong.extend(stop_and_compare(&mut sandbox, data));
    wrong
}

/// With two replicas, the one that has been in sync for longer wins. The
/// differing rows of the other are kept for the operator, and the third
/// divergence within an hour quarantines it until `pyql replicas repair`.
pub(crate) async fn a_lost_tie_keeps_the_differing_rows(data: &Path) -> Vec<String> {
    let sandbox = Sandbox::with(data, &["--replicas", "2"].map(str::to_owned));
    let client = sandbox.client().await;
    make_tables(&client).await;
    let mut wrong = Vec::new();
    // Removing the file of one replica determines which one has been in sync
    // for longer.
    std::fs::remove_file(replicas::file(data, 1)).expect("it was there");
    if !is_noticed(&sandbox, &client).await || !comes_to(&client, "in_sync").await {
        wrong.push("a file was removed and not repaired".to_owned());
    }
    for (time, fact) in [(1, 7), (2, 4000), (3, 9000)] {
        let before = sandbox_kept(&client).await.len();
        if !flip_and_notice(&sandbox, &client, replicas::file(data, 1), fact).await {
            wrong.push(format!("fact {fact}: not noticed"));
        }
        let mark = "INSERT INTO marks VALUES ($1, 0)";
        if let Err(error) = client.execute(mark, &[&i64::from(fact)]).await {
            wrong.push(format!("a write after the replica was removed: {error:?}"));
        }
        let wanted = if time == 3 { "quarantined" } else { "in_sync" };
        if !comes_to(&client, wanted).await {
            let states = replicas::states(&client).await;
            wrong.push(format!("after divergence {time}: {states:?}"));
            return wrong;
        }
        let kept = sandbox_kept(&client).await;
        let held = format!("\"fact\":\"face-{fact}-");
        let agreed = format!("\"fact\":\"fact-{fact}-");
        let shown = |row: &(String, String)| row.0.contains(&held) && row.1.contains(&agreed);
        // A quarantined replica is not replaced by a copy, so there is nothing to
        // keep.
        let more = if time == 3 { 0 } else { 1 };
        if kept.len() != before + more || more == 1 && !kept.iter().any(shown) {
            wrong.push(format!("kept after fact {fact}: {kept:?}"));
        }
    }
    wrong.extend(command_ends_quarantine(&sandbox, &client).await);
    wrong
}

/// Repairs the quarantined replica with `pyql replicas repair`.
async fn command_ends_quarantine(sandbox: &Sandbox, client: &Client) -> Option<String> {
    let query = "SELECT id::text FROM pyql.replicas WHERE state = 'quarantined'";
    let row = client.query_one(query, &[]).await;
    let id: String = row.expect("one replica is quarantined").get(0);
    let output = Command::new(crate::program())
        .args(["replicas", "repair", "demo/company", &id, "--yes"])
        .envs([("PYQL_USER", "admin"), ("PYQL_PASSWORD", "abcd1234")])
        .env("PYQL_URL", sandbox.url())
        .output()
        .expect("pyql starts");
    if !output.status.success() || !comes_to(client, "in_sync").await {
        let states = replicas::states(client).await;
        return Some(format!(
            "after pyql replicas repair: {states:?}, {output:?}"
        ));
    }
    facts_are_right(client).await
}

async fn comes_to(client: &Client, state: &str) -> bool {
    let deadline = Instant::now() + HEAL_MAX;
    while Instant::now() < deadline {
        let states = replicas::states(client).await;
        if states == ["in_sync", state] {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    false
}

async fn sandbox_kept(client: &Client) -> Vec<(String, String)> {
    let asked = "SELECT coalesce(held, ''), coalesce(agreed, '') FROM pyql.differences";
    let rows = client.query(asked, &[]).await.expect("the system answers");
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}
