//! Another program's lock in a source or a mirror stops only the statements that need it.

use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls};

use super::Kind;
use super::direct::Direct;
use super::failing_alone::{doctor, doctor_reports, readiness};
use super::proxy::{NAMES, Server, directly, insert, superuser};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::{REACH_MAX, eventually};

const STATES: &str = "SELECT state FROM pyql.replicas";
const COUNT: &str = "SELECT count(*) FROM items";

/// A proxy for the tables `items` and `other`.
struct Shop {
    proxy: Proxied,
    source: String,
    mirror: Option<String>,
    _server: Server,
}

impl Shop {
    async fn start(kind: Kind, has_mirror: bool, flags: &[&str]) -> Shop {
        let server = Server::start(kind).await;
        let source = server.shop().await;
        let other = "CREATE TABLE other (id int PRIMARY KEY, n int); INSERT INTO other VALUES (1, 0), (2, 0)";
        directly(&source, other).await;
        let mut mirror = None;
        if has_mirror {
            mirror = Some(server.create("copy").await);
        }
        let mirrors: Vec<_> = mirror.iter().map(String::as_str).collect();
        let proxy = Proxied::try_start(&source, &mirrors, flags).await;
        Shop {
            proxy: proxy.expect("it starts"),
            source,
            mirror,
            _server: server,
        }
    }

    /// Runs statements in a session of their own.
    async fn begin(&self, sql: &str) -> JoinHandle<String> {
        let client = self.proxy.client().await;
        let sql = sql.to_owned();
        tokio::spawn(async move { answer(&client, &sql).await })
    }

    /// Checks that all databases are in sync, and have this answer.
    async fn has_everywhere(&self, sql: &str, expected: &str) {
        self.proxy.await_sync().await;
        assert_eq!(answer(&self.proxy.client().await, sql).await, expected);
        for url in self.mirror.iter().chain([&self.source]) {
            assert_eq!(directly(url, sql).await, expected, "{url}");
        }
    }
}

/// Returns the session that holds a lock until it is dropped.
async fn holding(url: &str, sql: &str) -> Direct {
    let mut holder = Direct::open(url).await.expect("it connects");
    holder.run(sql).await;
    holder
}

/// A lock that keeps both readers and writers from `items`.
fn exclusive_lock(kind: Kind) -> &'static str {
    match kind {
        Kind::Postgres => "BEGIN; LOCK TABLE items",
        _ => "LOCK TABLES items WRITE",
    }
}

/// Like [`answer`], but fails the test instead of hanging.
async fn answered(client: &Client, sql: &str) -> String {
    let found = tokio::time::timeout(REACH_MAX, answer(client, sql)).await;
    found.unwrap_or_else(|_| panic!("it hangs: {sql}"))
}

async fn ended(statement: JoinHandle<String>) -> String {
    let found = tokio::time::timeout(REACH_MAX, statement).await;
    found.expect("it ends").expect("it does not panic")
}

/// Checks that the timeouts and a cancellation end a statement that waits.
async fn limits_apply(proxy: &Proxied, sql: &str) {
    for (setting, state) in [("statement_timeout", "57014"), ("lock_timeout", "55P03")] {
        let client = proxy.client().await;
        run(&client, &format!("SET {setting} = '300ms'")).await;
        assert_eq!(answered(&client, sql).await, state, "{setting}: {sql}");
    }
    let client = proxy.client().await;
    let cancelling = async {
        loop {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let _ = client.cancel_token().cancel_query(NoTls).await;
        }
    };
    tokio::select! {
        state = answered(&client, sql) => assert_eq!(state, "57014", "{sql}"),
        () = cancelling => {}
    }
}

async fn locked_source(kind: Kind, has_mirror: bool) {
    let shop = Shop::start(kind, has_mirror, &[]).await;
    let client = shop.proxy.client().await;
    let in_sync = answer(&client, STATES).await;
    let locks = match kind {
        Kind::Postgres => ["BEGIN; REINDEX TABLE items", exclusive_lock(kind)],
        _ => ["LOCK TABLES items READ", exclusive_lock(kind)],
    };
    let mut rows = 1;
    for lock in locks {
        let holder = holding(&shop.source, lock).await;
        let both = format!("UPDATE other SET n = n + 1 WHERE id = 2; {}", insert("b"));
        let mut waiting = vec![shop.begin(&both).await];
        for _ in 0..10 {
            waiting.push(shop.begin(&insert("b")).await);
            let search = "UPDATE items SET name = 'none' WHERE name = 'missing'";
            waiting.push(shop.begin(search).await);
        }
        limits_apply(&shop.proxy, &insert("never")).await;
        for sql in [
            "UPDATE other SET n = n + 1 WHERE id = 1",
            "UPDATE other SET n = n + 1 WHERE id < 2",
        ] {
            assert_eq!(answered(&client, sql).await, "", "{lock}: {sql}");
        }
        if has_mirror {
            for _ in 0..10 {
                assert_eq!(answered(&client, COUNT).await, rows.to_string(), "{lock}");
            }
        } else if lock == exclusive_lock(kind) {
            limits_apply(&shop.proxy, COUNT).await;
            waiting.push(shop.begin("SELECT 1 FROM items WHERE id < 0").await);
            doctor_reports(&shop.proxy, "held on table items").await;
            assert_eq!(readiness(&shop.proxy).await, 200);
        }
        assert_eq!(answer(&client, STATES).await, in_sync, "{lock}");
        assert!(!waiting[0].is_finished(), "{lock}");

        drop(holder);
        for found in join_all(waiting.into_iter().map(ended)).await {
            assert_eq!(found, "", "{lock}");
        }
        rows += 11;
    }
    shop.has_everywhere(COUNT, &rows.to_string()).await;
    shop.has_everywhere("SELECT n FROM other ORDER BY id", "4 2")
        .await;
    eventually("the doctor finds nothing", async || doctor(&shop.proxy)).await;
}

/// The readers of a locked table take no connections, and do not hold up the fetching of rows.
async fn readers_wait_outside_the_server() {
    let shop = Shop::start(Kind::Postgres, false, &[]).await;
    let client = shop.proxy.client().await;
    let function = "CREATE FUNCTION is_set(value int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN value >= 0; END'";
    run(&client, function).await;
    let waiters = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation'";
    for _ in 0..2 {
        let holder = holding(&shop.source, exclusive_lock(Kind::Postgres)).await;
        let mut waiting = Vec::new();
        for _ in 0..10 {
            for condition in ["id = 1", "id > 0", "is_set(id)"] {
                let sql = format!("SELECT name FROM items WHERE {condition}");
                waiting.push(shop.begin(&sql).await);
            }
        }
        eventually("only the probe waits", async || {
            directly(&shop.source, waiters).await == "1"
        })
        .await;
        for condition in ["id = 1", "id < 2", "is_set(1 - id)"] {
            let sql = format!("SELECT n FROM other WHERE {condition}");
            assert_eq!(answered(&client, &sql).await, "0", "{sql}");
        }
        drop(holder);
        assert_eq!(join_all(waiting.into_iter().map(ended)).await, ["a"; 30]);
    }
}

async fn locked_row(kind: Kind) {
    let shop = Shop::start(kind, true, &[]).await;
    let client = shop.proxy.client().await;
    let lock = "BEGIN; SELECT n FROM other WHERE id = 1 FOR UPDATE";
    let holder = holding(&shop.source, lock).await;
    let update = "UPDATE other SET n = n + 1 WHERE id = 1";
    let waiting = shop.begin(update).await;
    limits_apply(&shop.proxy, update).await;
    // Without a probe of the row, its retries would be used up by now.
    doctor_reports(&shop.proxy, "held on table other").await;
    let free = "UPDATE other SET n = 7 WHERE id = 2";
    assert_eq!(answered(&client, free).await, "");
    drop(holder);
    assert_eq!(ended(waiting).await, "");
    shop.has_everywhere("SELECT n FROM other ORDER BY id", "1 7")
        .await;
}

/// The check of `items` needs a lock that no probe can see.
async fn unknown_lock() {
    let shop = Shop::start(Kind::Postgres, false, &[]).await;
    let client = shop.proxy.client().await;
    let check = "CREATE SEQUENCE tries; CREATE FUNCTION slow() RETURNS bool LANGUAGE sql
        AS $$ SELECT nextval('public.tries'); SELECT pg_advisory_xact_lock_shared(7); SELECT true $$;
        ALTER TABLE items ADD CHECK (slow()) NOT VALID; SELECT pg_advisory_lock(7)";
    let holder = holding(&shop.source, check).await;
    let waiting = shop.begin(&insert("never")).await;
    while !waiting.is_finished() {
        assert_eq!(answered(&client, "UPDATE other SET n = 1").await, "");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(ended(waiting).await, "55P03");
    // Each of the four attempts is repeated at most once, to tell it from the other transactions.
    let tries = "SELECT last_value BETWEEN 4 AND 8 FROM tries";
    assert_eq!(directly(&shop.source, tries).await, "t");
    drop(holder);
    run(&client, &insert("b")).await;
    shop.has_everywhere(NAMES, "a b").await;
}

/// Its rows are logged in chunks before its commit.
async fn large_transaction() {
    let shop = Shop::start(Kind::Postgres, true, &["--transaction-memory=1MiB"]).await;
    let client = shop.proxy.client().await;
    run(
        &client,
        "CREATE TABLE large (id int PRIMARY KEY, filler text)",
    )
    .await;
    let holder = holding(&shop.source, "BEGIN; LOCK large IN SHARE MODE").await;
    let load = "INSERT INTO large SELECT i, repeat('x', 2000) FROM generate_series(1, 3000) AS i";
    let waiting = shop.begin(load).await;
    let probes = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE 'LOCK%'";
    eventually("the lock is probed", async || {
        directly(&shop.source, probes).await == "1"
    })
    .await;
    assert_eq!(answered(&client, &insert("b")).await, "");
    drop(holder);
    assert_eq!(ended(waiting).await, "");
    shop.has_everywhere("SELECT count(*) FROM large", "3000")
        .await;
}

async fn locked_mirror(kind: Kind) {
    let shop = Shop::start(kind, true, &[]).await;
    let client = shop.proxy.client().await;
    let mirror = shop.mirror.as_deref().expect("it has one");
    let holder = holding(mirror, exclusive_lock(kind)).await;
    for _ in 0..20 {
        for sql in [NAMES, "SELECT name FROM items WHERE id = 1"] {
            assert_eq!(answered(&client, sql).await, "a", "{sql}");
        }
    }
    assert_eq!(answered(&client, "UPDATE other SET n = 1").await, "");
    assert_eq!(answer(&client, STATES).await, "in_sync in_sync");
    assert_eq!(answered(&client, &insert("b")).await, "");
    assert_eq!(answered(&client, NAMES).await, "a b");
    assert_ne!(answer(&client, STATES).await, "in_sync in_sync");
    drop(holder);
    shop.has_everywhere(NAMES, "a b").await;
}

/// A dump locks all tables, also those of pyql.
async fn locked_database(has_mirror: bool) {
    let shop = Shop::start(Kind::Mysql, has_mirror, &[]).await;
    let client = shop.proxy.client().await;
    let tables = directly(&shop.source, "SHOW TABLES").await;
    let locks: Vec<_> = tables
        .split(' ')
        .map(|name| format!("{name} READ"))
        .collect();
    let holder = holding(&shop.source, &format!("LOCK TABLES {}", locks.join(", "))).await;
    let waiting = shop.begin(&insert("b")).await;
    if has_mirror {
        assert_eq!(ended(waiting).await, "");
        drop(holder);
    } else {
        limits_apply(&shop.proxy, &insert("never")).await;
        // No probe watches this table yet, so its writers wait in the sequencer's queue.
        limits_apply(&shop.proxy, "UPDATE other SET n = 1 WHERE id = 1").await;
        assert_eq!(answered(&client, NAMES).await, "a");
        assert_eq!(answer(&client, STATES).await, "in_sync");
        drop(holder);
        assert_eq!(ended(waiting).await, "");
    }
    shop.has_everywhere(NAMES, "a b").await;
}

async fn dead_standby(has_mirror: bool) {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let other = Server::start(Kind::Postgres).await;
    let mirror = other.create("copy").await;
    let mirrors = [mirror.as_str()];
    let proxy = Proxied::start(&source, &mirrors[..usize::from(has_mirror)]).await;
    let client = proxy.client().await;
    let admin = superuser(server.postgres());
    let require = async |names: &str| {
        let setting = format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'");
        directly(&admin, &setting).await;
        directly(&admin, "SELECT pg_reload_conf()").await;
        eventually("the setting holds", async || {
            directly(&admin, "SHOW synchronous_standby_names").await == names
        })
        .await;
    };
    require("gone").await;
    let migration = answered(&client, "ALTER TABLE items ADD price int DEFAULT 3");
    if has_mirror {
        assert_eq!(migration.await, "");
        assert_eq!(answered(&client, &insert("b")).await, "");
        require("").await;
    } else {
        let ending = async {
            doctor_reports(&proxy, "waits for a synchronous standby").await;
            require("").await;
        };
        assert_eq!(tokio::join!(migration, ending).0, "");
        run(&client, &insert("b")).await;
    }
    proxy.await_sync().await;
    let prices = "SELECT price FROM items";
    becomes(&client, prices, "3 3").await;
    assert_eq!(directly(&source, prices).await, "3 3");
}

tests! {
    #![ignore = "run by ./test"]
    table_lock_stops_only_its_writers: rotate(Kind::SERVERS, async |kind| locked_source(kind, false).await),
    table_lock_stops_only_its_writers_with_a_mirror: rotate(Kind::SERVERS, async |kind| locked_source(kind, true).await),
    readers_of_a_locked_table_leave_room_for_others: readers_wait_outside_the_server().await,
    row_lock_stops_only_its_writers: rotate(Kind::SERVERS, locked_row),
    unknown_lock_fails_its_transaction_after_three_retries: unknown_lock().await,
    large_transaction_waits_outside_the_log: large_transaction().await,
    lock_in_a_mirror_stops_nobody: rotate(Kind::SERVERS, locked_mirror),
    lock_on_all_tables_lets_writers_wait: locked_database(false).await,
    lock_on_all_tables_lets_the_mirror_take_over: locked_database(true).await,
    dead_synchronous_standby_lets_the_mirror_take_over: dead_standby(true).await,
    dead_synchronous_standby_is_reported: dead_standby(false).await,
}
