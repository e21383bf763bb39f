//! What index builds, schema changes and foreign writes in MySQL do to the clients of `pyql proxy`.

use std::cell::Cell;

use tokio_postgres::Client;

use super::Kind;
use super::proxy::{Server, directly, port, with_port};
use super::writes::{expect_one_trip, recording};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

/// The table `large` is too large to be indexed while a schema change is applied.
const TABLES: &str = "CREATE TABLE accounts (id int PRIMARY KEY, note text COLLATE utf8mb4_bin, balance decimal(9, 2));
    CREATE TABLE pair (id int PRIMARY KEY, x int, y int); INSERT INTO pair VALUES (0, 1, 2);
    INSERT INTO accounts VALUES (0, '', 0);
    CREATE TABLE large (id int PRIMARY KEY, n int, owner int, FOREIGN KEY (owner) REFERENCES accounts (id));
    INSERT INTO large WITH RECURSIVE s (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 90)
    SELECT a.i * 100 + b.i, a.i * 100 + b.i, 0 FROM s a, s b";

/// Repeats a statement, which must always have the same answer, until the work is done.
async fn throughout(
    client: &Client,
    (sql, expected): (&str, &str),
    work: impl Future<Output = ()>,
) {
    let is_done = Cell::new(false);
    let repeating = async {
        while !is_done.get() {
            assert_eq!(answer(client, sql).await, expected, "{sql}");
        }
    };
    let working = async {
        work.await;
        is_done.set(true);
    };
    tokio::join!(repeating, working);
}

async fn clients_of_mysql() {
    let server = Server::start(Kind::Mysql).await;
    let urls = [server.create("shop").await, server.create("copy").await];
    directly(&urls[0], TABLES).await;
    let own = port(&urls[0]);
    let (relay, requests) = recording(own).await;
    let [source, mirror] = urls.each_ref().map(|url| with_port(url, relay));
    let proxy = Proxied::start(&source, &[&mirror]).await;
    expect_one_trip(&proxy.client().await, &requests).await;
    index_builds(&proxy, &format!("mysql://root@127.0.0.1:{own}/shop")).await;
    proxy.await_sync().await;

    // The source commits each step by itself. Only between the steps does `x` have another value.
    let client = proxy.client().await;
    let reader = proxy.client().await;
    let ids = answer(&client, "SELECT id FROM pyql.replicas ORDER BY 1").await;
    let (source, mirror) = ids.split_once(' ').expect("there are two");
    let swap = "ALTER TABLE pair RENAME x TO z; ALTER TABLE pair RENAME y TO x; ALTER TABLE pair RENAME z TO y";
    let twice = format!("{swap}; {swap}");
    let read = format!(
        "SET pyql.replica = {source}; SELECT max(x) FROM pair; SELECT x FROM pair WHERE id = 0"
    );
    throughout(&reader, (&read, "1 1"), run(&client, &twice)).await;
    proxy.await_sync().await;

    let foreign = "BEGIN; UPDATE _pyql_guard SET refuses = false; UPDATE pair SET x = 7; UPDATE _pyql_guard SET refuses = true; COMMIT";
    for (url, id) in [(&urls[1], mirror), (&urls[0], source)] {
        proxy.await_sync().await;
        run(
            &reader,
            &format!("SET pyql.replica = {id}; SET statement_timeout = '1s'"),
        )
        .await;
        directly(url, foreign).await;
        assert_ne!(answer(&reader, "SELECT max(x) FROM pair").await, "7");
        becomes(&client, "SELECT max(x) FROM pair", "1").await;
        if id == mirror {
            eventually("the mirror is repaired", async || {
                directly(url, "SELECT x FROM pair").await == "1"
            })
            .await;
        }
    }
}

async fn index_builds(proxy: &Proxied, root: &str) {
    let builder = proxy.client().await;
    let writer = proxy.client().await;
    let is_mariadb = directly(root, "SELECT version()").await.contains("MariaDB");
    let all = if is_mariadb {
        "innodb_sys_indexes"
    } else {
        "innodb_indexes"
    };
    let named = async |name: &str| {
        let sql = format!(
            "SELECT index_id FROM information_schema.{all} WHERE name LIKE '{name}' ORDER BY 1"
        );
        directly(root, &sql).await
    };
    // The new index displaces the foreign key's own, and must refuse no row after the rollback.
    let before = directly(root, "SHOW CREATE TABLE large").await;
    run(
        &builder,
        "BEGIN; CREATE UNIQUE INDEX ON large (owner, n); ROLLBACK",
    )
    .await;
    becomes(&writer, "INSERT INTO large VALUES (-1, 1, 0)", "").await;
    eventually("nothing is left", async || {
        named("_pyql_build%").await.is_empty()
    })
    .await;
    assert_eq!(directly(root, "SHOW CREATE TABLE large").await, before);
    proxy.await_sync().await;

    let building = async {
        run(&builder, "BEGIN; CREATE INDEX \"by n\" ON large (n)").await;
        let built = named("_pyql_build%").await;
        assert_eq!(
            built.split(' ').count(),
            2,
            "both have built it before the commit"
        );
        run(&builder, "COMMIT").await;
        proxy.await_sync().await;
        assert_eq!(named("by n").await, built);
    };
    throughout(
        &writer,
        ("UPDATE large SET n = n + 1 WHERE id = 5", ""),
        building,
    )
    .await;
}

tests! {
    #![ignore = "run by ./test"]
    mysql_builds_indexes_online_and_checks_each_read_in_its_round_trip: clients_of_mysql().await,
}
