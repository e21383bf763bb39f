//! A source among other servers: its URL may name several hosts, and pyql is none of its standbys.

use std::process::Command;

use pyql_fixtures::free_port;
use tokio::task::JoinSet;
use tokio_postgres::Client;

use super::proxy::{NAMES, Server, directly, insert, superuser};
use super::{FOLLOW, Kind, Move, output};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::has_logged;
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES";
const INSERT: &str = "INSERT INTO t DEFAULT VALUES";
const COUNT: &str = "SELECT count(*) FROM t";

const WAITING: &str = "SELECT count(*) FROM pg_stat_activity \
    WHERE wait_event = 'SyncRep' AND datname = 'postgres'";

async fn require_standbys(admin: &Client, names: &str) {
    let setting = format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'");
    run(admin, &setting).await;
    run(admin, "SELECT pg_reload_conf()").await;
    becomes(admin, "SHOW synchronous_standby_names", names).await;
}

/// Commits in another database still wait after the slot has passed them.
async fn never_a_standby() {
    let mut moved = Move::new(Kind::Postgres, "strict", TABLE).await;
    moved.join(FOLLOW).await;
    assert_eq!(moved.followed(COUNT).await, "1");
    let admin = moved.bed.database("postgres").await;
    let source = moved.bed.database("strict").await;
    run(&source, "SET synchronous_commit = local").await;
    let client = moved.client().await;
    let mut commits = JoinSet::new();
    let mut commit = async |level: &str| {
        let session = moved.bed.database("postgres").await;
        let sql = format!("SET synchronous_commit = {level}; SELECT lo_create(0)");
        commits.spawn(async move { session.batch_execute(&sql).await });
        let ended = std::iter::from_fn(|| commits.try_join_next()).count();
        (ended, commits.len())
    };

    // Commits wait only once the checkpointer has read the setting too.
    require_standbys(&admin, "gone").await;
    eventually("a commit waits", async || {
        commit("on").await;
        answer(&admin, WAITING).await != "0"
    })
    .await;
    let mut started = 0;
    for names in ["pyql", "ANY 1 (gone, *)", "FIRST 1 (PYQL, gone)", "*"] {
        require_standbys(&admin, names).await;
        for level in ["remote_write", "on", "remote_apply"].repeat(2) {
            let ended;
            (ended, started) = commit(level).await;
            assert_eq!(ended, 0, "{names} has confirmed a commit");
            run(&source, INSERT).await;
            becomes(&client, COUNT, &answer(&source, COUNT).await).await;
        }
    }

    let end = answer(&admin, "SELECT pg_current_wal_insert_lsn()").await;
    let has_passed = format!("SELECT confirmed_flush_lsn > '{end}' FROM pg_replication_slots");
    eventually("the slot advances", async || {
        run(&source, INSERT).await;
        let counted = "SELECT count(*) FROM pg_stat_replication WHERE sync_state <> 'async'";
        assert_eq!(answer(&admin, counted).await, "0");
        answer(&admin, &has_passed).await == "t"
    })
    .await;
    run(&source, INSERT).await;
    becomes(&client, COUNT, &answer(&source, COUNT).await).await;
    assert_eq!(answer(&admin, WAITING).await, started.to_string());
    assert!(!has_logged("imported again"));
    let server = moved.bed.server.get_mut().expect("it runs");
    server.stop("-INT").await;
}

/// The hosts before the source are down, frozen and a standby, and the login needs channel binding.
async fn followed_behind_other_hosts() {
    let mut moved = Move::new(Kind::Postgres, "listed", TABLE).await;
    let admin = moved.bed.database("postgres").await;
    run(&admin, "ALTER ROLE app PASSWORD 'secret'").await;
    run(&admin, "ALTER SYSTEM SET ssl = on").await;
    let data = answer(&admin, "SHOW data_directory").await;
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("it has a name");
    let rules = "hostssl all app all scram-sha-256\nhost all,replication test all trust\n";
    for (name, text) in [
        ("server.crt", made.cert.pem()),
        ("server.key", made.signing_key.serialize_pem()),
        ("pg_hba.conf", rules.to_owned()),
    ] {
        // The server writes the file, and so owns it.
        let lines = format!("SELECT string_to_table('{text}', E'\\n')");
        let program = format!("umask 077; cat > {data}/{name}");
        run(&admin, &format!("COPY ({lines}) TO PROGRAM '{program}'")).await;
    }
    let server = moved.bed.server.get_mut().expect("it runs");
    server.stop("-INT").await;
    server.wait();
    let standby = server.standby();
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let frozen_port = frozen.local_addr().expect("it listens").port();
    let hosts = [free_port(), frozen_port, standby.port, server.port];
    let hosts = hosts.map(|port| format!("127.0.0.1:{port}")).join(",");
    let url = format!("postgres://app:secret@{hosts}/listed?channel_binding=require");

    let agent = moved.bed.join_at(&url, "listed", "listed", FOLLOW).await;
    let _agent = agent.expect("it joins");
    assert_eq!(moved.followed(COUNT).await, "1");
    run(&moved.bed.database("listed").await, INSERT).await;
    assert_eq!(moved.followed(COUNT).await, "2");
}

/// The role may replicate, but a standby has the only WAL sender. The query names the server.
async fn proxy_without_a_wal_sender() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let postgres = server.postgres();
    let admin = superuser(postgres);
    directly(&admin, "ALTER ROLE app REPLICATION").await;
    let _standby = postgres.standby();
    directly(&admin, "ALTER SYSTEM SET max_wal_senders = 1").await;
    postgres.stop("-INT").await;
    postgres.wait();
    eventually("the standby streams", async || {
        directly(&admin, "SELECT count(*) FROM pg_stat_replication").await == "1"
    })
    .await;

    let port = postgres.port;
    let elsewhere = source.replace(
        &format!("127.0.0.1:{port}"),
        &format!("localhost:{}", free_port()),
    );
    let url = format!("{elsewhere}?host=127.0.0.1&port={port}&target_session_attrs=primary");
    let checked = output(Command::new(crate::program()).args(["proxy", "--check", "--db", &url]));
    checked.expect("nothing is refused");
    let proxy = Proxied::start(&url, &[]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    assert_eq!(directly(&source, NAMES).await, "a b");
    let location = answer(&client, "SELECT location FROM pyql.source").await;
    assert!(
        location.ends_with(&format!("127.0.0.1:{port}")),
        "{location}"
    );
}

tests! {
    #![ignore = "run by ./test"]
    following_agent_is_no_synchronous_standby: never_a_standby().await,
    source_is_followed_behind_other_hosts: followed_behind_other_hosts().await,
    proxy_needs_no_wal_sender: proxy_without_a_wal_sender().await,
}
