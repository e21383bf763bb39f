//! Clusters with nodes of the release in `PYQL_PREVIOUS`: a rolling upgrade, Raft snapshots, and a downgrade.

use pyql_catalog::group::Format;
use pyql_vfs::checksum::UNCHECKED_VFS;
use rusqlite::{Connection, OpenFlags};
use tokio_postgres::Client;

use super::administration::{fails, pyql};
use super::changes::under_load;
use super::key_rotation::{accepts_api_key, create_api_key};
use super::upgrades::{
    THIS_RELEASE, assert_no_divergence, await_format, previous_program, release_of, restart_as,
};
use crate::backup::BANK;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::{answer, run};
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::eventually;

/// Several times as many entries as a log gets before it is compacted.
const ENTRIES_MAX: usize = 20_000;

/// The length of a comment with which a snapshot has more than one chunk.
const COMMENT_BYTES: usize = 1_200_000;

const WORDS: &str = r#"CREATE TABLE words (id int PRIMARY KEY, v text, is_lowered boolean, padded char(3)[], bytes int, n int);
    CREATE TABLE codes (id int PRIMARY KEY, v text COLLATE "C", is_lowered boolean);
    INSERT INTO words (id, padded) VALUES (1, '{a}'); INSERT INTO codes (id) VALUES (1)"#;

/// Updates by key, whose result depends on a collation or on the padding in an array.
const POINT_WRITES: [&str; 8] = [
    "UPDATE words SET v = 'ÖA', is_lowered = NULL, bytes = NULL, n = 0 WHERE id = 1",
    r#"UPDATE words SET is_lowered = (lower(v COLLATE "C") = 'Öa') WHERE id = 1"#,
    r#"UPDATE words SET v = lower(v COLLATE "C") WHERE id = 1"#,
    "UPDATE words SET bytes = octet_length(padded::text) WHERE id = 1",
    "UPDATE words SET n = n + 1 WHERE id = 1",
    "UPDATE codes SET v = 'ÖA', is_lowered = NULL WHERE id = 1",
    "UPDATE codes SET is_lowered = (lower(v) = 'Öa') WHERE id = 1",
    "UPDATE codes SET v = lower(v) WHERE id = 1",
];

/// Conversions whose expressions all replicas must bind alike.
const CONVERSIONS: [&str; 7] = [
    "DROP TABLE IF EXISTS converted",
    "CREATE TABLE converted (id int PRIMARY KEY, v text, padded char(3)[], r real, n text)",
    "INSERT INTO converted VALUES (1, 'ÖA', '{a}', 0.1, '5')",
    r#"ALTER TABLE converted ALTER v TYPE text USING lower(v COLLATE "C")"#,
    "ALTER TABLE converted ALTER padded TYPE int USING octet_length(padded::text)",
    "ALTER TABLE converted ALTER r TYPE boolean USING r IN (0.1)",
    "ALTER TABLE converted ALTER id TYPE numeric, ALTER n TYPE int USING n::int",
];

/// Nodes that all stop at once can only find each other again at the same addresses.
fn lasting_peer_flag() -> String {
    format!("--peer=127.0.0.1:{}", pyql_fixtures::free_port())
}

/// Starts a cluster of one node, with an empty database that every new node will store.
pub(super) async fn start(release: &str) -> Group {
    let directory = crate::directory();
    let founds = [
        lasting_peer_flag().as_str(),
        "--init",
        "--admin-password",
        PASSWORD,
    ]
    .map(str::to_owned);
    let first = Sandbox::node_after(release, &directory.path().join("0"), &founds);
    let group = Group {
        nodes: vec![first],
        replicas: 1,
        directory,
    };
    let admin = group.admin(0).await;
    for sql in [
        "CREATE USER demo PASSWORD 'demo1234'",
        "CREATE DATABASE company OWNER demo",
        "CALL pyql.set_placement(5, -1, database => 'company')",
    ] {
        run(&admin, sql).await;
    }
    group
}

pub(super) async fn join(group: &mut Group, release: &str) {
    let data = group.directory.path().join(group.nodes.len().to_string());
    let url = group.nodes[0].url();
    let flags = [
        lasting_peer_flag().as_str(),
        "--join",
        &url,
        "--admin-password",
        PASSWORD,
    ]
    .map(str::to_owned);
    group
        .nodes
        .push(Sandbox::node_after(release, &data, &flags));
    group.replicas += 1;
    group.is_whole().await;
}

/// Writes until all nodes have deleted the first entry of a log, so that a new member needs a snapshot.
async fn compact(group: &Group, slot: i64, client: Client, write: impl Fn(usize) -> String) {
    let open = |node: &Sandbox| {
        let path = node.data().join("log/log.db");
        Connection::open_with_flags_and_vfs(path, OpenFlags::default(), UNCHECKED_VFS)
            .expect("it opens")
    };
    let logs: Vec<_> = group.nodes.iter().map(open).collect();
    let first = "SELECT count(*) FROM entries WHERE idx = ?1 << 44";
    for number in 0..ENTRIES_MAX {
        if logs
            .iter()
            .all(|log| log.query_row(first, [slot], |row| row.get::<_, i64>(0)) == Ok(0))
        {
            return;
        }
        answer(&client, &write(number)).await;
    }
    panic!("log {slot} is not compacted");
}

/// Restarts the leader of the system group until this node leads it.
async fn make_system_leader(group: &mut Group, node: usize) {
    const RESTARTS_MAX: usize = 30;
    for _ in 0..RESTARTS_MAX {
        let admin = group.admin(node).await;
        let sql = "SELECT id - 1 FROM pyql.nodes WHERE state = 'leader'";
        let leader = eventually("a leader", async || {
            let found = answer(&admin, sql).await;
            (0..group.nodes.len())
                .find(|node| node.to_string() == found)
                .ok_or(found)
        })
        .await;
        if leader == node {
            return;
        }
        assert!(group.nodes[leader].terminate());
        group.nodes[leader].restart();
        group.is_whole().await;
    }
    panic!("node {node} is never elected");
}

async fn make_leader(group: &Group, node: usize) {
    let admin = group.admin(node).await;
    let id = node + 1;
    let call = format!("CALL pyql.move_leader({id}, 'company')");
    let leader = "SELECT leader FROM pyql.clusters WHERE name = 'company'";
    eventually(&call, async || {
        let refusal = answer(&admin, &call).await;
        if answer(&admin, leader).await == id.to_string() {
            Ok(())
        } else {
            Err(refusal)
        }
    })
    .await;
    group.is_whole().await;
}

/// Has a node lead, and so use its own copy of the state, for one more transfer.
async fn transfer_on(group: &Group, node: usize, transfers: usize) {
    make_leader(group, node).await;
    run(&group.nodes[node].client().await, "CALL transfer()").await;
    let state =
        "SELECT count(*), length(obj_description('audit'::regclass, 'pg_class')) FROM audit";
    for node in &group.nodes {
        let found = answer(&node.client().await, state).await;
        assert_eq!(found, format!("{transfers} {COMMENT_BYTES}"));
    }
}

/// Runs [`POINT_WRITES`] and [`CONVERSIONS`] under a leader, and reads the result from the replica of each node.
async fn point_writes_on(group: &Group, leader: usize) {
    make_leader(group, leader).await;
    let client = group.nodes[leader].client().await;
    for sql in POINT_WRITES.into_iter().chain(CONVERSIONS) {
        run(&client, sql).await;
    }
    let state = "SELECT v, is_lowered, bytes, n FROM words; SELECT v, is_lowered FROM codes";
    for (number, node) in group.nodes.iter().enumerate() {
        let client = node.client().await;
        let found = answer(&client, state).await;
        assert_eq!(found, "Öa t 7 1 Öa t", "node {number}, leader {leader}");
        let found = answer(&client, "TABLE converted").await;
        assert_eq!(found, "1 Öa 7 f 5", "node {number}, leader {leader}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn upgrade_under_load_keeps_writes_and_their_meaning_nightly() {
    let previous = release_of(&previous_program());
    let mut group = start(&previous).await;
    join(&mut group, &previous).await;
    join(&mut group, &previous).await;
    run(&group.nodes[0].client().await, WORDS).await;
    under_load(group.nodes[2].client().await, async {
        for node in [0, 1] {
            restart_as(&mut group, node, THIS_RELEASE).await;
            point_writes_on(&group, node).await;
            point_writes_on(&group, 2).await;
        }
        // Until the last node is upgraded, the others can go back.
        for release in [previous.as_str(), THIS_RELEASE] {
            restart_as(&mut group, 1, release).await;
            point_writes_on(&group, 1).await;
        }
    })
    .await;

    let client = group.nodes[0].client().await;
    run(&client, "ALTER TABLE numbers RENAME TO earlier").await;
    let earlier = "SELECT count(*) FROM earlier";
    let acknowledged = answer(&client, earlier).await;
    under_load(client, async {
        restart_as(&mut group, 2, THIS_RELEASE).await;
        await_format(&group, 2, Format::own()).await;
        point_writes_on(&group, 2).await;
    })
    .await;
    for node in &group.nodes {
        assert_eq!(answer(&node.client().await, earlier).await, acknowledged);
    }
    assert_no_divergence(&group.nodes[2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn upgrade_sends_snapshots_both_ways_and_can_be_undone_nightly() {
    let previous = &*release_of(&previous_program());
    let mut group = start(previous).await;
    let admin = group.admin(0).await;
    let client = group.nodes[0].client().await;
    let text = "x".repeat(COMMENT_BYTES);
    run(&client, BANK).await;
    join(&mut group, THIS_RELEASE).await;

    // Each of the two versions builds its own snapshots.
    let comment = |number: usize| format!("COMMENT ON TABLE audit IS '{number:05}{}'", &text[5..]);
    compact(&group, 1, client, comment).await;
    let limit = |number: usize| format!("ALTER USER demo CONNECTION LIMIT {}", number + 100);
    compact(&group, 0, admin, limit).await;
    transfer_on(&group, 0, 1).await;
    join(&mut group, THIS_RELEASE).await;
    transfer_on(&group, 2, 2).await;
    make_system_leader(&mut group, 1).await;
    transfer_on(&group, 1, 3).await;
    join(&mut group, previous).await;
    transfer_on(&group, 3, 4).await;

    // After a kill, the other version must also recover the write-ahead logs.
    let old = previous;
    let new = THIS_RELEASE;
    let restarts = [(1, old), (0, new), (0, old), (1, new), (0, new), (3, new)];
    for (transfers, (node, release)) in (5..).zip(restarts) {
        group.nodes[node].kill();
        group.nodes[node].restart_after(release);
        group.is_whole().await;
        transfer_on(&group, node, transfers).await;
    }
    await_format(&group, 0, Format::own()).await;
    assert!(!has_logged("damaged") && !has_logged("wrong checksum"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn signed_api_key_works_after_an_upgrade_until_a_rotation_lists_it_nightly() {
    let previous = release_of(&previous_program());
    let mut group = start(&previous).await;
    join(&mut group, &previous).await;
    let signed = create_api_key(&group.nodes[0], "signed").await;
    let signed = signed.expect("it is created");

    // The old node could not check a new key.
    restart_as(&mut group, 0, THIS_RELEASE).await;
    make_system_leader(&mut group, 0).await;
    let refusal = create_api_key(&group.nodes[0], "early").await;
    let refusal = refusal.expect_err("it is refused");
    assert!(refusal.contains("once all nodes are upgraded"), "{refusal}");

    restart_as(&mut group, 1, THIS_RELEASE).await;
    await_format(&group, 1, Format::own()).await;
    let random = create_api_key(&group.nodes[1], "random").await;
    let random = random.expect("it is created");
    fails(&group.nodes[0], "keys rotate", "signed");
    for node in &group.nodes {
        assert!(accepts_api_key(node, &signed).await);
    }
    let (code, _, warning) = pyql(&group.nodes[0], "keys rotate --yes");
    assert_eq!(code, Some(0), "{warning}");
    assert!(warning.contains("signed") && !warning.contains("random"));
    for node in &group.nodes {
        assert!(!accepts_api_key(node, &signed).await);
        assert!(accepts_api_key(node, &random).await);
    }
}
