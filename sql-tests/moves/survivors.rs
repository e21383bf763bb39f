//! Parts that never return, or that return with an earlier state: servers, agents and nodes.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::proxy::{NAMES, Server, directly, insert, port, superuser, with_port};
use super::{Kind, STATE, output};
use crate::cluster::doctor::reports;
use crate::harness::agent::Agent;
use crate::harness::group::{Group, join_token};
use crate::harness::proxied::{Proxied, release_command};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

const STATES: &str = "SELECT state FROM pyql.replicas ORDER BY id";

/// What the doctor advises if the log has gone back in time.
pub(super) const RELEASE: &str = "pyql release --db SOURCE_URL --mirror MIRROR_URL";

/// Unlogged tables with and without a key, and a table that is never written.
const UNLOGGED: &str = "CREATE UNLOGGED TABLE cache (id int PRIMARY KEY, hits int);
    CREATE UNLOGGED TABLE notes (line int); CREATE TABLE fixed (id int PRIMARY KEY);
    INSERT INTO cache SELECT generate_series(1, 50), 0; INSERT INTO notes VALUES (1), (1), (2)";

const UNLOGGED_ROWS: &str = "SELECT count(*), (SELECT count(*) FROM notes) FROM cache";

/// The proxy's source and mirror, each behind a link that can be cut.
struct Pair {
    urls: [String; 2],
    links: [Arc<Proxy>; 2],
    proxy: Proxied,
}

impl Pair {
    async fn start(urls: [String; 2], flags: &[&str]) -> Pair {
        let links = [
            Proxy::to(port(&urls[0])).await,
            Proxy::to(port(&urls[1])).await,
        ];
        let [source, mirror] = [0, 1].map(|at| with_port(&urls[at], links[at].port));
        let proxy = Proxied::try_start(&source, &[&mirror], flags).await;
        let proxy = proxy.expect("it starts");
        Pair { urls, links, proxy }
    }

    async fn on(server: &Server, flags: &[&str]) -> Pair {
        Pair::start([server.shop().await, server.create("copy").await], flags).await
    }

    fn cut(&self, [source, mirror]: [bool; 2]) {
        self.links[0].is_cut.store(source, SeqCst);
        self.links[1].is_cut.store(mirror, SeqCst);
    }

    /// Ends all faults, and checks an answer of both databases.
    async fn heals(&self, sql: &str, expected: &str) {
        self.cut([false, false]);
        self.proxy.await_sync().await;
        for url in &self.urls {
            assert_eq!(directly(url, sql).await, expected, "{url}");
        }
    }

    /// A number that changes when the PostgreSQL mirror is copied.
    async fn mirror_file(&self) -> String {
        directly(&self.urls[1], "SELECT pg_relation_filenode('items')").await
    }
}

/// The survivor was out of sync at the power cut, and the only replica in sync stays away.
async fn each_database_survives(kind: Kind) {
    let server = Server::start(kind).await;
    let mut pair = Pair::on(&server, &[]).await;
    let mut names = "a".to_owned();
    for source_survives in [false, true] {
        pair.cut([source_survives, !source_survives]);
        run(&pair.proxy.client().await, &insert("missed")).await;
        pair.proxy.kill();
        pair.cut([!source_survives, source_survives]);
        pair.proxy.restart().await;
        let client = pair.proxy.client().await;
        becomes(&client, NAMES, &format!("{names} missed")).await;
        becomes(&client, &insert("new"), "").await;
        names.push_str(" missed new");
        assert_eq!(answer(&client, NAMES).await, names);
        pair.heals(NAMES, &names).await;
    }
}

/// The mirror reports an edit only once, to a proxy that is then killed.
async fn edited_mirror_does_not_serve() {
    let server = Server::start(Kind::Postgres).await;
    let mut pair = Pair::on(&server, &[]).await;
    let client = pair.proxy.client().await;
    pair.cut([false, true]);
    run(&client, &insert("b")).await;
    pair.cut([true, true]);
    becomes(&client, NAMES, "57P03").await;
    let edit = "UPDATE pyql.guard SET refuses = false; UPDATE items SET name = 'edited'";
    directly(&pair.urls[1], edit).await;
    pair.cut([true, false]);
    eventually("the edit is reported", async || {
        directly(&pair.urls[1], "SELECT count(*) FROM pyql.edits").await == "0"
    })
    .await;

    pair.proxy.restart().await;
    let client = pair.proxy.client().await;
    let mirror = "SELECT state, behind FROM pyql.replicas ORDER BY id DESC LIMIT 1";
    becomes(&client, mirror, "catching_up 0").await;
    assert_eq!(answer(&client, NAMES).await, "57P03");
    pair.heals(NAMES, "a b").await;
}

/// The leader and the agent of the only replica in sync are lost together.
async fn mirror_survives_behind_three_nodes() {
    let mut group = Group::start(3).await;
    let server = Server::start(Kind::Postgres).await;
    let urls = [server.create("first").await, server.create("second").await];
    let service = group.nodes[1].url();
    let token = join_token(&group.nodes[0]).await;
    let flags = [
        "--cluster-svc",
        &service,
        "--database=demo/company",
        "--join-token",
        &token,
        "--no-embedded",
    ];
    let directory = crate::directory();
    let start = |at: usize| Agent::start(&urls[at], &directory.path().join(at.to_string()), &flags);
    let [survivor, lost] = [start(0), start(1)];
    let client = group.nodes[1].client().await;
    let replicas = "SELECT engine, state FROM pyql.replicas";
    becomes(&client, replicas, "postgres in_sync postgres in_sync").await;
    drop(survivor);
    run(
        &client,
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    )
    .await;

    drop(lost);
    group.nodes[0].kill();
    let _survivor = start(0);
    becomes(&client, "SELECT id FROM t", "1").await;
    becomes(&client, "INSERT INTO t VALUES (2)", "").await;
    assert_eq!(directly(&urls[0], "SELECT sum(id) FROM t").await, "3");
}

/// Writes more than is worth a compaction, and leaves the proxy time for that.
pub(super) async fn fill_the_log(proxy: &Proxied) {
    let client = proxy.client().await;
    run(
        &client,
        "CREATE TABLE filler (id int PRIMARY KEY, text text)",
    )
    .await;
    for id in 0..12 {
        let row = format!("INSERT INTO filler VALUES ({id}, repeat('x', 1000000))");
        run(&client, &row).await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
}

/// The standby lacks the last writes, and as always the rows of unlogged tables.
async fn only_source_fails_over() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    directly(&source, UNLOGGED).await;
    let link = Proxy::to(port(&source)).await;
    let proxy = Proxied::start(&with_port(&source, link.port), &[]).await;
    let client = proxy.client().await;
    let standby = server.postgres().standby();
    directly(&superuser(&standby), "SELECT pg_promote()").await;
    let mixed = "UPDATE cache SET hits = hits + 1; DELETE FROM notes WHERE line = 2";
    run(&client, &format!("{mixed}; {}", insert("b"))).await;
    fill_the_log(&proxy).await;

    link.diverted.store(standby.port, SeqCst);
    server.postgres().stop("-QUIT").await;
    becomes(&client, NAMES, "a b").await;
    assert_eq!(answer(&client, "SELECT count(*) FROM filler").await, "12");
    assert_eq!(answer(&client, UNLOGGED_ROWS).await, "0 0");
    becomes(
        &client,
        "INSERT INTO cache VALUES (1, 0); INSERT INTO notes VALUES (1)",
        "",
    )
    .await;
    let promoted = with_port(&source, standby.port);
    assert_eq!(directly(&promoted, UNLOGGED_ROWS).await, "1 1");
}

async fn absent_mirror_gets_only_the_budget() {
    let server = Server::start(Kind::Postgres).await;
    let pair = Pair::on(&server, &["--keep-log-bytes=2MB"]).await;
    let file = pair.mirror_file().await;
    pair.cut([false, true]);
    fill_the_log(&pair.proxy).await;
    let compactions = "SELECT count(*) FROM pyql.jobs WHERE cluster = 'shop' AND kind = 'compact_log' AND finished IS NOT NULL";
    becomes(&pair.proxy.admin().await, compactions, "1").await;
    pair.heals("SELECT count(*) FROM filler", "12").await;
    assert_ne!(pair.mirror_file().await, file);
}

async fn mirror_replays_many_writes() {
    let server = Server::start(Kind::Postgres).await;
    let pair = Pair::on(&server, &[]).await;
    let file = pair.mirror_file().await;
    pair.cut([false, true]);
    let client = pair.proxy.client().await;
    for id in 2..=21_001 {
        run(&client, &format!("INSERT INTO items VALUES ({id}, 'x')")).await;
    }
    pair.heals("SELECT count(*) FROM items", "21001").await;
    assert_eq!(pair.mirror_file().await, file);
}

async fn unlogged_tables_are_refilled() {
    let mut server = Server::start(Kind::Postgres).await;
    let other = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    directly(&source, UNLOGGED).await;
    let pair = Pair::start([source.clone(), other.create("copy").await], &[]).await;
    // The mirror keeps these rows through a crash of its own.
    let logged = "SELECT relpersistence, (SELECT count(*) FROM pyql.pending WHERE object LIKE 'UNLOGGED%.cache') \
        FROM pg_class WHERE oid = 'cache'::regclass";
    assert_eq!(directly(&pair.urls[1], logged).await, "p 1");
    let client = pair.proxy.client().await;
    server.postgres().stop("-QUIT").await;
    run(
        &client,
        &format!("DELETE FROM cache WHERE id = 1; {}", insert("b")),
    )
    .await;
    server.postgres().wait();
    eventually("the source is in sync", async || {
        assert_eq!(answer(&client, UNLOGGED_ROWS).await, "49 3");
        answer(&client, STATES).await == "in_sync in_sync"
    })
    .await;
    pair.heals(&format!("{UNLOGGED_ROWS}; {NAMES}"), "49 3 a b")
        .await;

    // The refill does not overwrite what the log has not written.
    pair.cut([true, false]);
    server.postgres().crash("-QUIT", Duration::ZERO).await;
    directly(
        &source,
        "SET pyql.writer = on; INSERT INTO fixed VALUES (1)",
    )
    .await;
    pair.cut([false, false]);
    becomes(&client, STATE, "quarantined").await;
    assert_eq!(directly(&source, "TABLE fixed").await, "1");
    run(&client, "CALL pyql.repair_source()").await;
    pair.heals(UNLOGGED_ROWS, "49 3").await;

    // Without the mirror, the rows are lost. The table was made unlogged through pyql.
    run(
        &client,
        "DROP TABLE cache, notes; CREATE UNLOGGED TABLE cache (id int PRIMARY KEY)",
    )
    .await;
    run(&client, "INSERT INTO cache VALUES (1)").await;
    server.postgres().stop("-QUIT").await;
    run(
        &client,
        &format!("UPDATE cache SET id = id + 1; {}", insert("c")),
    )
    .await;
    pair.cut([false, true]);
    server.postgres().wait();
    becomes(&client, "INSERT INTO cache VALUES (7)", "").await;
    pair.heals(&format!("TABLE cache; {NAMES}"), "7 a b c")
        .await;
}

/// Replaces a directory by a copy of another.
fn copy_directory(from: &Path, to: &Path) {
    std::fs::remove_dir_all(to).expect("it exists");
    output(Command::new("cp").arg("-a").arg(from).arg(to)).expect("it is copied");
}

/// Runs [`RELEASE`] for these databases.
pub(super) fn release_as_advised(source: &str, mirror: Option<&str>) {
    let command = match mirror {
        Some(mirror) => RELEASE.replace("MIRROR_URL", mirror),
        None => RELEASE.replace(" --mirror MIRROR_URL", ""),
    };
    let command = command.replace("SOURCE_URL", source);
    release_command(&command.split(' ').skip(2).collect::<Vec<_>>()).expect("it is released");
}

async fn proxy_goes_back_in_time() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let saved = crate::directory();
    proxy.kill();
    copy_directory(&proxy.data(), saved.path());
    proxy.restart().await;
    proxy.await_sync().await;
    becomes(&proxy.client().await, &insert("b"), "").await;
    proxy.kill();
    copy_directory(saved.path(), &proxy.data());

    // The log soon grows past the positions of the databases.
    for _ in 0..3 {
        proxy.restart().await;
        let client = proxy.client().await;
        becomes(&client, STATES, "ahead ahead").await;
        becomes(&client, &insert("refused"), "57P03").await;
    }
    let url = format!("http://127.0.0.1:{}", proxy.http);
    reports(&url, &["PROBLEM replicas", "do not restore them", RELEASE]);
    proxy.kill();
    release_as_advised(&source, Some(&mirror));
    let proxy = Proxied::try_start(&source, &[&mirror], &["--replace"]).await;
    let proxy = proxy.expect("it starts");
    run(&proxy.client().await, &insert("c")).await;
    for url in [&source, &mirror, &proxy.url()] {
        assert_eq!(directly(url, NAMES).await, "a b c");
    }
}

/// The agent keeps running, and so knows a later term.
async fn nodes_go_back_in_time() {
    let mut bed = Testbed::start().await;
    let source = bed
        .create("shop", "CREATE TABLE t (id int PRIMARY KEY)")
        .await;
    let agent = bed.join("shop", &["--action=init", "--no-embedded"]).await;
    let agent = agent.expect("it joins");
    becomes(&bed.client("shop").await, "INSERT INTO t VALUES (1)", "").await;
    let saved = crate::directory();
    bed.node.kill();
    copy_directory(bed.node.data(), saved.path());
    for id in [2, 3] {
        bed.node.restart();
        becomes(
            &bed.client("shop").await,
            &format!("INSERT INTO t VALUES ({id})"),
            "",
        )
        .await;
        bed.node.kill();
    }
    copy_directory(saved.path(), bed.node.data());

    bed.node.restart();
    reports(
        &bed.node.url(),
        &["PROBLEM replicas", "do not restore them", RELEASE],
    );
    becomes(
        &bed.client("shop").await,
        "INSERT INTO t VALUES (9)",
        "57P03",
    )
    .await;
    drop(agent);
    release_command(&["--db", &bed.engine.url(bed.port(), "shop")]).expect("it is released");
    run(&bed.client("pyql").await, "DROP DATABASE shop").await;
    run(&source, "INSERT INTO t VALUES (4)").await;
    assert_eq!(
        answer(&source, "SELECT id FROM t ORDER BY id").await,
        "1 2 3 4"
    );
}

tests! {
    #![ignore = "run by ./test"]
    survivor_serves_after_a_power_cut: rotate(Kind::SERVERS, each_database_survives),
    edited_mirror_does_not_take_over_after_a_restart: edited_mirror_does_not_serve().await,
    mirror_takes_over_after_the_loss_of_the_leader_and_an_agent: mirror_survives_behind_three_nodes().await,
    lagging_standby_of_the_only_source_replays_the_log: only_source_fails_over().await,
    log_for_an_absent_mirror_stays_within_the_budget: absent_mirror_gets_only_the_budget().await,
    crashed_source_gets_its_unlogged_rows_back: unlogged_tables_are_refilled().await,
    advice_for_a_restored_proxy_keeps_all_rows: proxy_goes_back_in_time().await,
    restored_node_refuses_writes_and_the_doctor_says_why: nodes_go_back_in_time().await,
}

tests! {
    #![ignore = "run by ./test all"]
    mirror_that_missed_many_writes_is_not_copied_nightly: mirror_replays_many_writes().await,
}
