//! `pyql proxy` under overload and with distant servers, and what it tells operators about them.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio_postgres::Client;

use super::proxy::{NAMES, Server, directly, insert, port, with_port};
use super::{Kind, output};
use crate::harness::group::PASSWORD;
use crate::harness::proxied::{Proxied, connect};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::{REACH_MAX, eventually, eventually_within};

const COUNT: &str = "SELECT count(*) FROM items";
const BY_KEY: &str = "SELECT name FROM items WHERE id = 1";
const STATES: &str = "SELECT state FROM pyql.replicas ORDER BY id";

async fn metric_becomes(proxy: &Proxied, name: &str, is_right: impl Fn(f64) -> bool) {
    eventually(name, async || {
        let value = proxy.metric_sum(name).await;
        is_right(value).then_some(()).ok_or(value.to_string())
    })
    .await;
}

/// Runs a command of the admin. Returns what it prints, also if it fails.
async fn as_admin(proxy: &Proxied, words: &[&str]) -> String {
    let mut command = Command::new(crate::program());
    command.args(words).env("PYQL_PASSWORD", PASSWORD);
    command.args(["--user=admin", &format!("--url=127.0.0.1:{}", proxy.http)]);
    let printed = tokio::task::spawn_blocking(move || output(&mut command)).await;
    printed.expect("it runs").unwrap_or_else(|printed| printed)
}

/// A proxy whose only mirror is behind a link of its own.
async fn with_mirror(server: &Server) -> (Proxied, Arc<Proxy>, String) {
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let link = Proxy::to(port(&mirror)).await;
    let proxy = Proxied::start(&source, &[&with_port(&mirror, link.port)]).await;
    (proxy, link, mirror)
}

/// Runs queries, and returns how many of them the mirror has answered.
async fn on_mirror(client: &Client, queries: &[String]) -> u64 {
    let sql = "SELECT reads FROM pyql.replicas WHERE role = 'mirror'";
    let count = |text: String| text.parse::<u64>().expect("it is a number");
    let before = count(answer(client, sql).await);
    for query in queries {
        run(client, query).await;
    }
    count(answer(client, sql).await) - before
}

async fn clients(proxy: &Proxied, count: usize) -> Vec<Client> {
    let logins = stream::iter(0..count).map(|_| proxy.client());
    logins.buffered(8).collect().await
}

async fn slow_queries_leave_room() {
    let server = Server::start(Kind::Postgres).await;
    let url = server.shop().await;
    let started = Proxied::try_start(&url, &[], &["--read-connections=15"]).await;
    let proxy = started.expect("it starts");
    let client = proxy.client().await;
    let endless = "SELECT count(*) FROM items, generate_series(1, 100000) a, \
                   generate_series(1, 100000) b WHERE a + b > id";
    let slow = clients(&proxy, 10).await;
    let meanwhile = async {
        // Four of them have regular turns, and the others have outlasted their short turns.
        metric_becomes(&proxy, "pyql_reader_restarts_total", |count| count == 6.0).await;
        metric_becomes(&proxy, "pyql_reader_queries_waiting", |count| count == 6.0).await;
        metric_becomes(&proxy, "pyql_reader_queries_running", |count| count == 4.0).await;
        assert_eq!(
            proxy.metric_sum("pyql_reader_connections_limit").await,
            15.0
        );
        assert!(proxy.metric_sum("pyql_reader_connections").await >= 4.0);
        assert_eq!(answer(&client, COUNT).await, "1");
        run(&client, "SET statement_timeout = '3s'").await;
        assert_eq!(answer(&client, endless).await, "57014");
        for client in &slow {
            let cancelled = client.cancel_token();
            let cancelled = cancelled.cancel_query(tokio_postgres::NoTls).await;
            cancelled.expect("the proxy takes the request");
        }
    };
    let answers = join_all(slow.iter().map(|client| answer(client, endless)));
    assert_eq!(tokio::join!(answers, meanwhile).0, ["57014"; 10]);
    metric_becomes(&proxy, "pyql_reader_queries_running", |count| count == 0.0).await;
}

/// Each database in turn needs 10 of the 15 readers. Idle readers stay open until their place is needed.
async fn databases_share_the_pool() {
    let server = Server::start(Kind::Postgres).await;
    let shop = server.shop().await;
    let crm = server.create("crm").await;
    let items = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)";
    directly(&crm, items).await;
    let flags = [format!("--db={crm}"), "--read-connections=15".to_owned()];
    let started = Proxied::try_launch(crate::program(), &shop, &[], &flags[..]).await;
    let proxy = started.expect("it starts");
    let watcher = connect(&shop).await;
    for database in ["shop", "crm"] {
        let url = proxy.url().replace("/shop", &format!("/{database}"));
        let clients = join_all((0..10).map(|_| connect(&url))).await;
        let state = format!("SELECT state FROM pyql.replicas WHERE cluster = '{database}'");
        becomes(&clients[0], &state, "in_sync").await;
        for client in &clients {
            run(client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
            assert_eq!(answer(client, COUNT).await, "1");
        }

        // Outside of the pool, each database has a reader for heartbeats, and may have another for locks.
        let readers = format!(
            "SELECT count(*) FILTER (WHERE datname = '{database}') >= 10, count(*) <= 15 + 2 * 2
            FROM pg_stat_activity WHERE application_name = 'pyql reader'"
        );
        becomes(&watcher, &readers, "t t").await;
        for client in &clients {
            run(client, "COMMIT").await;
        }
    }
}

/// The server is busy for longer than a read is tried again.
async fn many_clients_queue(count: usize) {
    let server = Server::start(Kind::Postgres).await;
    let url = server.shop().await;
    let link = Proxy::to(port(&url)).await;
    let proxy = Proxied::start(&with_port(&url, link.port), &[]).await;
    let clients = clients(&proxy, count).await;
    link.delay.store(200_000 / count as u64, SeqCst);
    let answers = join_all(clients.iter().map(|client| answer(client, COUNT))).await;
    assert_eq!(answers, vec!["1"; count]);
    metric_becomes(&proxy, "pyql_reader_waits_total", |waits| waits > 0.0).await;

    // There are more transactions than the server has snapshots, and its table is too large to copy.
    link.delay.store(0, SeqCst);
    let fill = "INSERT INTO items (name) SELECT 'b' FROM generate_series(2, 20000)";
    run(&clients[0], fill).await;
    link.delay.store(50, SeqCst);
    let transactions = clients[..100].iter().map(async |client| {
        run(client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        let found = answer(client, BY_KEY).await;
        run(client, "COMMIT").await;
        found
    });
    assert_eq!(join_all(transactions).await, ["a"; 100]);
}

async fn distant_sole_server(kind: Kind) {
    let server = Server::start(kind).await;
    let url = server.shop().await;
    let link = Proxy::to(port(&url)).await;
    let proxy = Proxied::start(&with_port(&url, link.port), &[]).await;
    let client = proxy.client().await;
    assert_eq!(answer(&client, COUNT).await, "1");
    link.delay.store(600, SeqCst);
    for rows in ["2", "3"] {
        run(&client, &insert("b")).await;
        assert_eq!(answer(&client, COUNT).await, rows);
        assert_eq!(answer(&client, BY_KEY).await, "a");
    }
    let report = as_admin(&proxy, &["doctor"]).await;
    assert!(report.contains("servers       1 of 1 answer"), "{report}");
    assert!(!proxy.log.text().contains("the last replica in sync fails"));
}

async fn distant_from_the_start(kind: Kind) {
    let server = Server::start(kind).await;
    let url = server.shop().await;
    let link = Proxy::to(port(&url)).await;
    let mut proxy = Proxied::start(&with_port(&url, link.port), &[]).await;
    proxy.terminate();
    link.delay.store(600, SeqCst);
    proxy.restart().await;
    let client = proxy.client().await;
    eventually_within(2 * REACH_MAX, "the server is opened", async || {
        answer(&client, COUNT).await == "1"
    })
    .await;
    becomes(&client, &insert("b"), "").await;
    assert_eq!(answer(&client, COUNT).await, "2");
}

/// The mirror stays in sync and gets no reads. It is reported as slow, until a setting takes it out.
async fn distant_mirror() {
    let server = Server::start(Kind::Postgres).await;
    let (proxy, link, mirror) = with_mirror(&server).await;
    let client = proxy.client().await;
    let set_distance = async |millis: u64| {
        link.delay.store(millis, SeqCst);
        let least = millis as f64 / 1000.0;
        eventually("the distance is measured", async || {
            run(&client, BY_KEY).await;
            proxy.metric_sum("pyql_replica_round_trip_seconds").await >= least
        })
        .await;
    };

    // Pages are spread by their hash alone, since the distance may change between two pages.
    let page = |id| format!("SELECT name FROM items WHERE id > -{id} LIMIT 1");
    let pages: Vec<_> = (1..30).map(page).collect();
    let paged = on_mirror(&client, &pages).await;
    set_distance(20).await;
    let reads: Vec<_> = [BY_KEY, COUNT].repeat(50);
    let reads: Vec<_> = reads.into_iter().map(str::to_owned).collect();
    eventually("only the source is read", async || {
        on_mirror(&client, &reads).await == 0
    })
    .await;
    assert!(paged > 0);
    assert_eq!(on_mirror(&client, &pages).await, paged);

    set_distance(600).await;
    proxy.await_sync().await;
    let failures = proxy.metric_sum("pyql_replica_failures_total").await;
    eventually("the mirror is reported", async || {
        run(&client, "UPDATE items SET name = 'b' WHERE id = 1").await;
        proxy.metric_sum("pyql_replica_slow").await == 1.0
    })
    .await;
    assert_eq!(answer(&client, STATES).await, "in_sync in_sync");
    assert_eq!(
        proxy.metric_sum("pyql_replica_failures_total").await,
        failures
    );

    let advice = "ALTER DATABASE \"shop\" SET pyql.max_mirror_delay = 200";
    let report = as_admin(&proxy, &["doctor"]).await;
    assert!(report.contains(&format!("pyql sql '{advice}'")), "{report}");
    assert_eq!(
        answer(&client, "SET pyql.max_mirror_delay = 200").await,
        "55P02"
    );
    as_admin(&proxy, &["sql", advice]).await;
    assert_eq!(
        answer(&proxy.client().await, "SHOW pyql.max_mirror_delay").await,
        "200ms"
    );
    becomes(&client, STATES, "in_sync catching_up").await;
    run(&client, "UPDATE items SET name = 'c' WHERE id = 1").await;
    assert_ne!(answer(&client, STATES).await, "in_sync in_sync");

    link.delay.store(0, SeqCst);
    eventually("the mirror returns", async || {
        run(&client, "UPDATE items SET name = 'd' WHERE id = 1").await;
        answer(&client, STATES).await == "in_sync in_sync"
    })
    .await;
    assert_eq!(directly(&mirror, NAMES).await, "d");
}

async fn servers_are_named() {
    let server = Server::start(Kind::Postgres).await;
    let (mut proxy, link, mirror) = with_mirror(&server).await;
    let source_address = format!("127.0.0.1:{}", port(&mirror));
    let mirror_address = format!("127.0.0.1:{}", link.port);
    let listed = as_admin(&proxy, &["replicas", "list"]).await;
    for (role, address) in [("source", &source_address), ("mirror", &mirror_address)] {
        let is_it = |line: &str| line.contains(role) && line.contains(address);
        assert!(listed.lines().any(is_it), "{listed}");
    }

    // After the restart, the mirror's agent does not listen either.
    link.is_cut.store(true, SeqCst);
    for is_restarted in [false, true] {
        if is_restarted {
            proxy.restart().await;
        }
        becomes(&proxy.client().await, STATES, "in_sync out_of_sync").await;
        let report = as_admin(&proxy, &["doctor"]).await;
        let finding = format!(
            "the mirror of database shop, PostgreSQL database copy at {mirror_address}, is unavailable"
        );
        assert!(report.contains(&finding), "{report}");
        let shown = report + &as_admin(&proxy, &["replicas", "list"]).await;
        assert!(
            !shown.contains("agent") && !shown.contains("s3cr"),
            "{shown}"
        );
        let known = [port(&mirror), link.port, proxy.http].map(|port| port.to_string());
        let is_known = |rest: &str| known.iter().any(|port| rest.starts_with(port));
        assert!(shown.split("127.0.0.1:").skip(1).all(is_known), "{shown}");
    }
}

tests! {
    #![ignore = "run by ./test"]
    slow_queries_leave_room_for_short_queries: slow_queries_leave_room().await,
    databases_of_a_server_share_one_pool_of_readers: databases_share_the_pool().await,
    many_clients_queue_instead_of_failing: many_clients_queue(400).await,
    distant_sole_server_serves_reads_and_writes: rotate(&[Kind::Postgres, Kind::Mysql], distant_sole_server),
    distant_mirror_stays_in_sync_until_a_setting_takes_it_out: distant_mirror().await,
    proxy_names_each_server_and_its_role: servers_are_named().await,
}

tests! {
    #![ignore = "run by ./test all"]
    thousand_clients_queue_instead_of_failing_nightly: many_clients_queue(1000).await,
    proxy_starts_with_a_distant_server_nightly: rotate(&[Kind::Postgres, Kind::Mysql], distant_from_the_start),
}
