//! `pyql proxy` while its databases fail, or are changed directly.

use tokio_postgres::Client;

use super::proxy::{NAMES, Server, directly, insert, try_directly};
use super::{Kind, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

/// Writes the next row, and reads all rows often enough to reach each replica.
async fn write_and_read(client: &Client, rows: &mut usize) {
    run(client, &insert("x")).await;
    *rows += 1;
    for _ in 0..10 {
        assert_eq!(
            answer(client, "SELECT count(*) FROM items").await,
            rows.to_string()
        );
    }
}

async fn each_database_fails() {
    let mut servers = [
        Server::start(Kind::Postgres).await,
        Server::start(Kind::Postgres).await,
    ];
    let urls = [servers[0].shop().await, servers[1].create("copy").await];
    let mut proxy = Proxied::start(&urls[0], &[&urls[1]]).await;
    let (client, mut rows) = (proxy.client().await, 1);
    for (server, url) in servers.iter_mut().zip(&urls) {
        let server = server.postgres();
        server.stop("-QUIT").await;
        write_and_read(&client, &mut rows).await;
        server.wait();
        server.save();
        write_and_read(&client, &mut rows).await;
        proxy.await_sync().await;
        server.restore();
        assert_eq!(
            answer(&client, "SELECT count(*) FROM items").await,
            rows.to_string()
        );
        write_and_read(&client, &mut rows).await;
        proxy.await_sync().await;
        assert_eq!(
            directly(url, "SELECT count(*) FROM items").await,
            rows.to_string()
        );
    }

    // A smart shutdown waits for all sessions. The proxy then starts without its source.
    servers[0].postgres().stop("-TERM").await;
    write_and_read(&client, &mut rows).await;
    proxy.restart().await;
    write_and_read(&proxy.client().await, &mut rows).await;
    proxy.kill();
    servers[0].postgres().wait();
    refused(proxy.release(&[]), "is ahead");
    servers[1].postgres().stop("-INT").await;
    refused(proxy.release(&[]), "cannot be examined");
    refused(try_directly(&urls[0], &insert("y")).await, "is a replica");
    proxy.release(&["--force"]).expect("it is released");
    directly(&urls[0], &insert("y")).await;
}

async fn forced_release_stops_a_running_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    crate::harness::proxied::proxy_command(&["--release", "--force", "--db", &source])
        .expect("it is released");
    assert_ne!(answer(&client, &insert("late")).await, "");
    directly(&source, &insert("c")).await;
    assert_eq!(directly(&source, NAMES).await, "a b c");
}

/// Waits until the data cluster reports something about its source.
async fn advises(client: &Client, text: &str) {
    eventually(text, async || {
        let error = answer(client, "SELECT error FROM pyql.source").await;
        error.contains(text).then_some(()).ok_or(error)
    })
    .await;
}

async fn direct_changes(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let tables = "CREATE TABLE log (line int); INSERT INTO log VALUES (1); CREATE VIEW ids AS SELECT id FROM items;
        CREATE TABLE sales (id int PRIMARY KEY, item int, FOREIGN KEY (item) REFERENCES items (id)); INSERT INTO sales VALUES (1, 1)";
    directly(&source, tables).await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    run(&client, "GRANT SELECT (name) ON items TO PUBLIC").await;
    let fence = if kind == Kind::Postgres {
        "pyql.guard"
    } else {
        "_pyql_guard"
    };
    directly(
        &source,
        &format!(
            "UPDATE {fence} SET refuses = false; {}; INSERT INTO log VALUES (2)",
            insert("b")
        ),
    )
    .await;
    advises(&client, "refuses = true").await;
    directly(&source, &format!("UPDATE {fence} SET refuses = true")).await;
    advises(&client, "NULL").await;
    run(
        &client,
        &format!("{}; INSERT INTO log VALUES (3)", insert("c")),
    )
    .await;
    assert_eq!(answer(&client, NAMES).await, "a b c");
    direct_schema_changes(client, source).await;
}

async fn direct_schema_changes(client: Client, source: String) {
    directly(&source, "CREATE TABLE own (id int PRIMARY KEY); ALTER TABLE items ADD price int DEFAULT 7; ALTER TABLE log ADD more int").await;
    becomes(
        &client,
        "SELECT sum(price) FROM items; SELECT count(more) FROM log",
        "21 0",
    )
    .await;
    becomes(
        &client,
        &format!(
            "{}; UPDATE log SET more = line; INSERT INTO log VALUES (4, 4)",
            insert("d")
        ),
        "",
    )
    .await;
    assert_eq!(directly(&source, "SELECT sum(more) FROM log").await, "10");
    let kept = "SELECT count(*), to_regclass('own'), has_column_privilege('public', 'items', 'name', 'SELECT') FROM ids";
    assert_eq!(answer(&client, kept).await, "4 NULL t");
    assert_eq!(answer(&client, "DELETE FROM items").await, "23503");

    directly(
        &source,
        "ALTER TABLE items DROP COLUMN price; DROP TABLE log",
    )
    .await;
    advises(&client, "pyql.reimport('{log}')").await;
    run(&client, "CALL pyql.reimport('{log,own}')").await;
    run(&client, "INSERT INTO own VALUES (1)").await;
    assert_eq!(
        answer(
            &client,
            "SELECT *, to_regclass('log') FROM items WHERE id = 1"
        )
        .await,
        "1 a NULL"
    );
    refused(
        try_directly(&source, "DELETE FROM own").await,
        "is a replica",
    );

    // A table with a policy keeps its definition until its owner confirms the change.
    run(&client, "CREATE POLICY own ON items USING (id = 1)").await;
    directly(&source, "ALTER TABLE items ADD note int").await;
    advises(&client, "pyql.reimport()").await;
    becomes(
        &client,
        "INSERT INTO sales VALUES (2, 1); SELECT count(*) FROM pg_policy",
        "1",
    )
    .await;
    assert_eq!(directly(&source, NAMES).await, "a b c d");
}

/// The log lacks the direct changes, so a mirror that replayed it would have an empty table.
async fn absent_mirror_is_copied() {
    let (files, mut server) = (
        Server::start(Kind::File).await,
        Server::start(Kind::Postgres).await,
    );
    let (source, mirror) = (files.shop().await, server.create("copy").await);
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    server.postgres().stop("-INT").await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    directly(&source, "ALTER TABLE items ADD price int DEFAULT 7").await;
    becomes(&client, "SELECT sum(price) FROM items", "14").await;
    proxy.kill();
    server.postgres().wait();
    proxy.restart().await;
    proxy.await_sync().await;
    assert_eq!(
        directly(&mirror, "SELECT sum(price) FROM items").await,
        "14"
    );
}

async fn emergency_write_with_a_mirror() {
    let server = Server::start(Kind::Postgres).await;
    let (source, mirror) = (server.shop().await, server.create("copy").await);
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    directly(
        &source,
        &format!("UPDATE pyql.guard SET refuses = false; {}", insert("b")),
    )
    .await;
    becomes(&client, super::STATE, "quarantined").await;
    run(&client, "CALL pyql.cutback(discard => true)").await;
    run(&client, "CALL pyql.cutover()").await;
    run(&client, &insert("c")).await;
    proxy.await_sync().await;
    assert_eq!(directly(&mirror, NAMES).await, "a b c");
}

tests! {
    #![ignore = "run by ./test"]
    proxy_survives_the_loss_and_the_restore_of_each_database: each_database_fails().await,
    forced_release_keeps_a_running_proxy_from_writing: forced_release_stops_a_running_proxy().await,
    only_replica_can_be_changed_directly_in_postgresql: direct_changes(Kind::Postgres).await,
    only_replica_can_be_changed_directly_in_mysql: direct_changes(Kind::Mysql).await,
    only_replica_can_be_changed_directly_in_sqlite: direct_changes(Kind::File).await,
    mirror_that_missed_a_direct_change_is_copied: absent_mirror_is_copied().await,
    emergency_write_can_be_kept_beside_a_mirror: emergency_write_with_a_mirror().await,
}
