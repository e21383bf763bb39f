//! `pyql proxy` while its databases fail, or are changed directly.

use std::cell::Cell;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;

use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::direct::Direct;
use super::proxy::{NAMES, Server, directly, insert, port, try_directly, with_port};
use super::{Kind, SLEEPERS, refused};
use crate::harness::group::{PASSWORD, join_flags};
use crate::harness::proxied::Proxied;
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::Sandbox;
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::transparency::case_file::Engine;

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
    let client = proxy.client().await;
    let mut rows = 1;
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

/// What happens between the proxy and one database.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Cut,
    /// The open connections pass nothing on, and stay open.
    Silent,
    Slow,
}

/// How often a replica was taken out of sync.
async fn failures(proxy: &Proxied) -> f64 {
    proxy.metric_sum("pyql_replica_failures_total").await
}

/// Each write succeeds exactly once, and each read sees it.
async fn each_network_fails(engine: Engine, of_mirror: Engine, faults: &[Link]) {
    let server = Server::start_engine(engine).await;
    let other = if of_mirror == engine {
        None
    } else {
        Some(Server::start_engine(of_mirror).await)
    };
    let mirror_server = other.as_ref().unwrap_or(&server);
    let urls = [server.shop().await, mirror_server.create("copy").await];
    let links = [
        Proxy::to(port(&urls[0])).await,
        Proxy::to(port(&urls[1])).await,
    ];
    let [source, mirror] = [0, 1].map(|server| with_port(&urls[server], links[server].port));
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    let mut rows = 1;
    let is_over = Cell::new(false);
    let working = async {
        while !is_over.get() {
            write_and_read(&client, &mut rows).await;
        }
    };
    let failing = async {
        for fault in faults {
            for link in &links {
                let before = failures(&proxy).await;
                link.is_cut.store(*fault == Link::Cut, SeqCst);
                link.silences
                    .fetch_add(u64::from(*fault == Link::Silent), SeqCst);
                link.delay
                    .store(1500 * u64::from(*fault == Link::Slow), SeqCst);
                eventually("the fault is noticed", async || {
                    failures(&proxy).await > before
                })
                .await;
                link.is_cut.store(false, SeqCst);
                link.delay.store(0, SeqCst);
                proxy.await_sync().await;
            }
        }
        is_over.set(true);
    };
    tokio::join!(working, failing);
    proxy.await_sync().await;
    for url in &urls {
        assert_eq!(
            directly(url, "SELECT count(*) FROM items").await,
            rows.to_string()
        );
    }
}

/// A SQLite file has no network to lose, but another program can keep its write lock.
async fn each_file_is_locked() {
    const COUNT: &str = "SELECT count(*) FROM items";
    let files = Server::start(Kind::File).await;
    let urls = [files.shop().await, files.create("copy").await];
    let proxy = Proxied::start(&urls[0], &[&urls[1]]).await;
    let client = proxy.client().await;
    let mut rows = 1;
    for locked in &urls {
        let mut holder = Direct::open(locked).await.expect("it opens");
        holder.run("BEGIN IMMEDIATE").await;
        let before = rows.to_string();
        write_and_read(&client, &mut rows).await;
        write_and_read(&client, &mut rows).await;
        assert_eq!(holder.run(COUNT).await, before, "{locked}");
        holder.run("ROLLBACK").await;
        proxy.await_sync().await;
        for url in &urls {
            assert_eq!(directly(url, COUNT).await, rows.to_string(), "{url}");
        }
    }
}

async fn forced_release_stops_a_running_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    crate::harness::proxied::release_command(&["--force", "--db", &source])
        .expect("it is released");
    assert_ne!(answer(&client, &insert("late")).await, "");
    directly(&source, &insert("c")).await;
    assert_eq!(directly(&source, NAMES).await, "a b c");
}

/// Waits until the data cluster reports something about its source.
async fn advises(client: &Client, text: &str) {
    eventually(text, async || {
        let error = answer(client, "SELECT error FROM pyql.source").await;
        if error.contains(text) {
            Ok(())
        } else {
            Err(error)
        }
    })
    .await;
}

/// Replaying the log onto other rows can lose acknowledged writes, so the owner has to ask for it.
/// The restored source also lacks `migration`.
async fn restored_and_changed(migration: &str) {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let link = Proxy::to(port(&source)).await;
    let proxy = Proxied::start(&with_port(&source, link.port), &[]).await;
    let client = proxy.client().await;
    server.postgres().save();
    becomes(&client, NAMES, "a").await;
    run(&client, migration).await;
    for row in ["2, 'lost'", "3, 'replayed'"] {
        run(&client, &format!("INSERT INTO items VALUES ({row})")).await;
    }
    link.is_cut.store(true, SeqCst);
    server.postgres().restore();
    let write = "UPDATE pyql.guard SET refuses = false; INSERT INTO items VALUES (2, 'direct'); UPDATE pyql.guard SET refuses = true";
    directly(&source, write).await;
    link.is_cut.store(false, SeqCst);
    advises(&client, "lacks acknowledged writes").await;
    assert_eq!(answer(&client, NAMES).await, "57P03");
    assert_eq!(directly(&source, NAMES).await, "a direct");
    run(&client, "CALL pyql.reimport()").await;
    run(&client, "INSERT INTO items VALUES (4, 'new')").await;
    assert_eq!(answer(&client, NAMES).await, "a direct replayed new");
}

/// A new leader cannot know whether the last write was acknowledged.
async fn restored_during_a_restart() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let write = "UPDATE pyql.guard SET refuses = false; INSERT INTO items VALUES (2, 'direct'); UPDATE pyql.guard SET refuses = true";
    for (id, change) in [(2, write), (3, "ALTER TABLE items ADD CHECK (id < 3)")] {
        let client = proxy.client().await;
        server.postgres().save();
        becomes(
            &client,
            &format!("INSERT INTO items VALUES ({id}, 'last')"),
            "",
        )
        .await;
        proxy.kill();
        server.postgres().restore();
        directly(&source, change).await;
        proxy.restart().await;
        let client = proxy.client().await;
        eventually("the owner is asked", async || {
            let said = format!("{:?}", client.batch_execute(NAMES).await);
            if said.contains("pyql.reimport()") {
                Ok(())
            } else {
                Err(said)
            }
        })
        .await;
        run(&client, "CALL pyql.reimport()").await;
        assert_eq!(answer(&client, NAMES).await, "a direct");
    }
}

/// Both databases are restored, so only the log has the last write.
async fn release_after_a_restore() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    directly(&source, "CREATE SEQUENCE free").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    proxy.kill();
    server.postgres().save();
    proxy.restart().await;
    becomes(
        &proxy.client().await,
        "INSERT INTO items VALUES (setval('free', 7), 'b')",
        "",
    )
    .await;
    proxy.kill();
    server.postgres().restore();
    let data = format!("--data={}", proxy.data().display());
    refused(proxy.release(&[&data]), "log has later writes");
    refused(proxy.release(&[&format!("{data}-typo")]), "does not exist");
    proxy.restart().await;
    becomes(&proxy.client().await, &insert("c"), "").await;
    proxy.await_sync().await;
    proxy.release(&[&data]).expect("it is released");
    for url in [&source, &mirror] {
        assert_eq!(
            directly(url, "SELECT count(*), nextval('free') FROM items").await,
            "3 8",
            "{url}"
        );
    }
}

/// A crash can take back the copy, which a mirror commits without a sync. The log lacks the row `a`.
async fn mirror_loses_its_copy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let link = Proxy::to(port(&source)).await;
    let mut proxy = Proxied::start(&with_port(&source, link.port), &[&mirror]).await;
    for (is_last_in_sync, name, names) in [(false, "b", "a b"), (true, "c", "a b c")] {
        link.is_cut.store(is_last_in_sync, SeqCst);
        run(&proxy.client().await, &insert(name)).await;
        proxy.kill();
        link.is_cut.store(false, SeqCst);
        for table in ["items", "pyql.source", "pyql.source_outcomes"] {
            directly(&mirror, &format!("DROP TABLE {table}")).await;
        }
        proxy.restart().await;
        proxy.await_sync().await;
        for url in [&source, &mirror] {
            assert_eq!(directly(url, NAMES).await, names, "{url}");
        }
    }
}

/// Changes the rows `a` and `b` of a MySQL database behind its write fence.
async fn damage(url: &str) {
    let edit = "BEGIN; UPDATE _pyql_guard SET refuses = false; DELETE FROM items WHERE id = 1;
        UPDATE items SET name = 'edited'; UPDATE _pyql_guard SET refuses = true";
    let mut owner = Direct::open(url).await.expect("it serves");
    owner.run(edit).await;
    assert_eq!(owner.run(NAMES).await, "edited");
    owner.run("COMMIT").await;
}

/// The mirror is repaired without a question. The source keeps its rows until its owner consents.
async fn each_database_is_repaired(engine: Engine) {
    let server = Server::start_engine(engine).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, &insert("b")).await;
    proxy.await_sync().await;

    damage(&mirror).await;
    eventually("the mirror is repaired", async || {
        try_directly(&mirror, NAMES).await.as_deref() == Ok("a b")
    })
    .await;
    proxy.await_sync().await;

    damage(&source).await;
    becomes(&client, super::STATE, "quarantined").await;
    run(&client, &insert("c")).await;
    assert_eq!(answer(&client, NAMES).await, "a b c");
    assert_eq!(directly(&source, NAMES).await, "edited");
    run(&client, "CALL pyql.repair_source()").await;
    proxy.await_sync().await;
    for url in [&source, &mirror] {
        assert_eq!(directly(url, NAMES).await, "a b c", "{url}");
        refused(try_directly(url, "DELETE FROM items").await, "is a replica");
    }
}

/// Sends a statement, and waits until the source is blocked by another session.
async fn blocked(proxy: &Proxied, source: &str, sql: &'static str) -> JoinHandle<String> {
    let client = proxy.client().await;
    let running = tokio::spawn(async move { answer(&client, sql).await });
    let waits = "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted";
    eventually("the source waits", async || {
        directly(source, waits).await == "t"
    })
    .await;
    running
}

/// The source has not been restored, so nobody has to be asked.
async fn killed_during_a_refusal() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let mut owner = Direct::open(&source).await.expect("it serves");
    let known = "SELECT count(*) FROM pyql.source WHERE name = 'run'";
    eventually("the run is recorded", async || {
        owner.run(known).await == "1"
    })
    .await;
    owner.run("ALTER TABLE items ADD CHECK (id < 3)").await;
    owner.run("BEGIN; LOCK items IN SHARE MODE").await;
    let _running = blocked(&proxy, &source, "INSERT INTO items VALUES (3, 'refused')").await;
    proxy.kill();
    owner.run("COMMIT").await;
    proxy.restart().await;
    let client = proxy.client().await;
    becomes(&client, "INSERT INTO items VALUES (2, 'b')", "").await;
    assert_eq!(answer(&client, NAMES).await, "a b");
}

/// Adds two nodes, and a database `copy` whose leader is a follower of `shop`.
async fn lead_copy_on_a_follower(proxy: &Proxied, directory: &std::path::Path) -> [Sandbox; 2] {
    let flags = join_flags(&format!("127.0.0.1:{}", proxy.http));
    let nodes = ["2", "3"].map(|name| Sandbox::node(&directory.join(name), &flags));
    let admin = proxy.admin().await;
    run(&admin, "CREATE DATABASE copy OWNER app").await;
    let voters = "SELECT count(*) FROM pyql.members
        WHERE cluster IN ('shop', 'copy') AND state IN ('leader', 'follower')";
    becomes(&admin, voters, "6").await;
    run(&admin, "CALL pyql.pause_balancer()").await;
    for (node, name) in [("1", "shop"), ("2", "copy")] {
        becomes(
            &admin,
            &format!("CALL pyql.move_leader({node}, '{name}')"),
            "",
        )
        .await;
        let leader = format!("SELECT leader FROM pyql.clusters WHERE name = '{name}'");
        becomes(&admin, &leader, node).await;
    }
    let copy = proxy.url().replace("/shop", "/copy");
    directly(&copy, "GRANT SHARE ON DATABASE copy TO admin").await;
    nodes
}

/// Sends `sql`, which must write to `items`, and returns once the source is busy with refusing it.
async fn start_slow_refusal(client: Client, source: &str, sql: String) -> JoinHandle<String> {
    let check = "ALTER TABLE items ADD CHECK (pg_sleep(2) IS NULL) NOT VALID";
    directly(source, check).await;
    let running = tokio::spawn(async move { answer(&client, &sql).await });
    eventually("the source has the write", async || {
        running.is_finished() || directly(source, SLEEPERS).await == "1"
    })
    .await;
    running
}

/// The proxy restarts while its log has a migration that drops sequences, which the source then refuses.
async fn restart_during_a_refused_drop() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    let tables = "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE visits (n int)";
    let writes = "INSERT INTO orders DEFAULT VALUES; INSERT INTO visits VALUES (1)";
    run(&client, tables).await;
    run(&client, writes).await;

    let migration = format!("DROP TABLE orders, visits; {}", insert("refused"));
    let running = start_slow_refusal(client, &source, migration).await;
    proxy.restart().await;
    running.abort();

    let client = proxy.client().await;
    becomes(&client, "SELECT id FROM orders", "1").await;
    run(&client, writes).await;
    assert_eq!(directly(&source, "SELECT count(*) FROM orders").await, "2");
    assert_eq!(directly(&source, "SELECT count(*) FROM visits").await, "2");
}

/// The killed proxy leaves a running statement with locks in the source, which its successor needs.
async fn restart_during_a_slow_refusal() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(&client, "CREATE TABLE visits AS SELECT 1 AS n").await;
    proxy.await_sync().await;
    // Only the first attempt takes long.
    let check = "CREATE SEQUENCE attempts; ALTER TABLE items ADD CHECK \
        (pg_sleep(CASE nextval('attempts') WHEN 1 THEN 60 ELSE 0 END) IS NULL) NOT VALID";
    directly(&source, check).await;
    let refused = format!("TRUNCATE visits; {}", insert("refused"));
    let running = tokio::spawn(async move { answer(&client, &refused).await });
    eventually("the source has the write", async || {
        directly(&source, SLEEPERS).await == "1"
    })
    .await;
    proxy.restart().await;
    running.abort();

    becomes(&proxy.client().await, "INSERT INTO visits VALUES (2)", "").await;
    proxy.await_sync().await;
    for url in [&source, &mirror] {
        assert_eq!(
            directly(url, "SELECT n FROM visits ORDER BY n").await,
            "1 2"
        );
    }
}

/// The log has a write, which the source takes a while to refuse.
async fn restore_during_a_refusal(on_follower: bool) {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let peer = format!("--peer=127.0.0.1:{}", pyql_fixtures::free_port());
    let proxy = Proxied::try_start(&source, &[], &[&peer])
        .await
        .expect("it starts");
    let directory = crate::directory();
    let mut restore = vec!["restore", "--database=app/copy"];
    let _nodes = if on_follower {
        restore.push("--replace");
        Some(lead_copy_on_a_follower(&proxy, directory.path()).await)
    } else {
        None
    };
    let client = proxy.client().await;
    let admin = proxy.admin().await;
    run(&client, "GRANT SHARE ON DATABASE shop TO admin").await;
    let store = crate::directory();
    let pyql = |arguments: &[&str]| {
        let mut command = Command::new(crate::program());
        command.args(arguments).arg(store.path());
        command.env("PYQL_URL", format!("http://127.0.0.1:{}", proxy.http));
        command.envs([("PYQL_USER", "admin"), ("PYQL_PASSWORD", PASSWORD)]);
        super::output(&mut command).expect("it succeeds")
    };
    let printed = pyql(&["backup", "--database=app/shop", "--to"]);
    let backup = printed.lines().next().expect("its name is printed");
    let running = start_slow_refusal(client, &source, insert("refused")).await;
    let now = answer(&admin, "SELECT clock_timestamp()").await;
    restore.extend(["--backup", backup, "--at", &now, "--from"]);
    pyql(&restore);
    assert_eq!(running.await.expect("it ends"), "23514");
    let copy = proxy.url().replace("/shop", "/copy");
    assert_eq!(directly(&copy, NAMES).await, "a");
}

/// The application refers to a row from a table of its own, while a client of pyql deletes the row.
async fn concurrent_reference() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let mut owner = Direct::open(&source).await.expect("it serves");
    owner
        .run("CREATE TABLE own (item int REFERENCES items)")
        .await;
    // A new agent reads the foreign keys at once.
    proxy.restart().await;
    becomes(&proxy.client().await, &insert("b"), "").await;
    owner.run("BEGIN; INSERT INTO own VALUES (1)").await;
    let deleting = blocked(&proxy, &source, "DELETE FROM items WHERE id = 1").await;
    owner.run("COMMIT").await;
    assert_eq!(deleting.await.expect("it ends"), "23503");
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
    let files = Server::start(Kind::File).await;
    let mut server = Server::start(Kind::Postgres).await;
    let source = files.shop().await;
    let mirror = server.create("copy").await;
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

/// Neither the sequences, nor a mirror that is away, nor the archive get a direct write from the log.
async fn direct_write_reaches_the_rest() {
    let files = Server::start(Kind::File).await;
    let mut server = Server::start(Kind::Postgres).await;
    let source = files.shop().await;
    let mirror = server.create("copy").await;
    let archive = crate::directory();
    std::fs::write(archive.path().join("key"), "k".repeat(32)).expect("it is written");
    let directory = archive.path().display();
    let store = format!("--archive={directory}/store");
    let key = format!("--archive-key-file={directory}/key");
    let proxy = Proxied::try_start(&source, &[&mirror], &[&store, &key])
        .await
        .expect("it starts");
    let client = proxy.client().await;
    let backups = || {
        let found = super::output(
            Command::new("find")
                .arg(archive.path())
                .args(["-name", "*backup*"]),
        );
        found.unwrap_or_default().lines().count()
    };
    eventually("there is a backup", async || backups() > 0).await;
    server.postgres().stop("-INT").await;
    run(&client, &insert("b")).await;
    let before = backups();
    let write = format!(
        "UPDATE _pyql_guard SET refuses = false; DELETE FROM items WHERE id = 1; {}",
        insert("c")
    );
    directly(&source, &write).await;
    directly(
        &source,
        "UPDATE items SET id = 90000 WHERE id = 3; INSERT INTO items (name) VALUES ('d')",
    )
    .await;
    advises(&client, "refuses = true").await;
    directly(&source, "UPDATE _pyql_guard SET refuses = true").await;
    let drawn = eventually("writes go on", async || {
        let said = answer(&client, &format!("{} RETURNING id > 90001", insert("e"))).await;
        if said == "57P03" { Err(said) } else { Ok(said) }
    });
    assert_eq!(drawn.await, "t");
    eventually("there is a new backup", async || backups() > before).await;
    server.postgres().wait();
    proxy.await_sync().await;
    becomes(
        &client,
        "SELECT held::jsonb ->> 'name' FROM pyql.differences WHERE agreed IS NULL",
        "a",
    )
    .await;
}

async fn emergency_write_with_a_mirror() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let link = Proxy::to(port(&source)).await;
    let proxy = Proxied::start(&with_port(&source, link.port), &[&mirror]).await;
    let client = proxy.client().await;
    // Connecting and checking the tables then takes longer than writes would wait.
    link.delay.store(30, SeqCst);
    directly(
        &source,
        &format!("UPDATE pyql.guard SET refuses = false; {}", insert("b")),
    )
    .await;
    becomes(&client, super::STATE, "quarantined").await;
    link.delay.store(0, SeqCst);
    run(&client, "CALL pyql.cutback(discard => true)").await;
    run(&client, "CALL pyql.cutover()").await;
    run(&client, &insert("c")).await;
    proxy.await_sync().await;
    assert_eq!(directly(&mirror, NAMES).await, "a b c");
}

tests! {
    #![ignore = "run by ./test"]
    proxy_survives_the_loss_and_the_restore_of_each_database: each_database_fails().await,
    proxy_survives_a_cut_network_to_each_database: each_network_fails(Engine::Postgres, Engine::Postgres, &[Link::Cut]).await,
    proxy_survives_a_cut_network_to_each_of_two_engines: each_network_fails(Engine::MariaDb, Engine::Postgres, &[Link::Cut]).await,
    proxy_survives_a_lock_on_each_sqlite_file: each_file_is_locked().await,
    restored_and_changed_source_waits_for_its_owner: restored_and_changed("").await,
    reimport_replays_the_migrations_that_a_restored_source_lacks: restored_and_changed("CREATE INDEX ON items (name)").await,
    source_restored_during_a_restart_waits_for_its_owner: restored_during_a_restart().await,
    direct_write_moves_sequences_and_is_saved_and_archived: direct_write_reaches_the_rest().await,
    release_checks_the_log_and_advances_the_mirrors_sequences: release_after_a_restore().await,
    mirror_that_has_lost_its_copy_is_copied_again: mirror_loses_its_copy().await,
    edited_mirror_and_source_are_repaired_on_mariadb: each_database_is_repaired(Engine::MariaDb).await,
    proxy_that_is_killed_during_a_refusal_heals: killed_during_a_refusal().await,
    statement_of_a_killed_proxy_does_not_block_its_successor: restart_during_a_slow_refusal().await,
    refused_drop_keeps_sequences_across_a_restart: restart_during_a_refused_drop().await,
    restore_leaves_out_what_the_source_is_refusing: restore_during_a_refusal(false).await,
    restore_on_a_follower_leaves_out_what_the_source_is_refusing: restore_during_a_refusal(true).await,
    foreign_key_of_the_owner_holds_against_a_concurrent_insert: concurrent_reference().await,
    forced_release_keeps_a_running_proxy_from_writing: forced_release_stops_a_running_proxy().await,
    only_replica_can_be_changed_directly: rotate(Kind::ALL, direct_changes),
    mirror_that_missed_a_direct_change_is_copied: absent_mirror_is_copied().await,
    emergency_write_can_be_kept_beside_a_mirror: emergency_write_with_a_mirror().await,
}

tests! {
    #![ignore = "run by ./test all"]
    edited_mirror_and_source_are_repaired_on_mysql_8_nightly: each_database_is_repaired(Engine::Mysql).await,
    proxy_survives_bad_networks_to_postgresql_nightly: each_network_fails(Engine::Postgres, Engine::Postgres, &[Link::Silent, Link::Slow]).await,
    proxy_survives_bad_networks_to_mysql_nightly: each_network_fails(Engine::MariaDb, Engine::MariaDb, &[Link::Cut, Link::Silent, Link::Slow]).await,
    proxy_survives_bad_networks_to_mysql_8_nightly: each_network_fails(Engine::Mysql, Engine::Mysql, &[Link::Cut, Link::Silent, Link::Slow]).await,
}
