//! A source decides first: what it refuses fails on all replicas, and for good.

use std::path::Path;

use futures::future::join_all;
use pyql_fixtures::Postgres;
use tokio_postgres::Client;

use super::bank::{further_node, leader};
use super::proxy::{NAMES, Server, directly, insert};
use super::{Kind, Move, SLEEPERS, STATE, failure, refused};
use crate::backup::archive;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

const TABLES: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int, k text); CREATE TABLE notes (n int);
    INSERT INTO t VALUES (1, 1, 'a'), (2, 2, 'b')";
const IDS: &str = "SELECT id FROM t ORDER BY id";
const DUPLICATE: &str = "INSERT INTO t VALUES (3, 1, 'c')";

/// Joins, and then gives the source a unique index that pyql does not know.
async fn serve(moved: &mut Move) -> Client {
    moved.join(&["--action=init"]).await;
    moved
        .direct()
        .await
        .run("CREATE UNIQUE INDEX own ON t (n)")
        .await;
    moved
        .bed
        .is_in_sync(moved.name)
        .await
        .expect("the source is a replica");
    moved.client().await
}

async fn refusals(kind: Kind) {
    let mut moved = Move::new(kind, "strict", TABLES).await;
    let client = serve(&mut moved).await;
    for sql in [
        DUPLICATE,
        "UPDATE t SET n = 1 WHERE id = 2",
        "INSERT INTO notes VALUES (1); DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (4, 1, 'd')",
        "INSERT INTO t SELECT i, 40 - i, repeat('x', 60000) FROM generate_series(10, 39) AS i",
    ] {
        assert_eq!(answer(&client, sql).await, "23505", "{sql}");
    }
    // Only the order in which the rows are written would violate the index.
    run(&client, "UPDATE t SET n = 3 - n").await;

    // These share log entries, and every second one fails.
    let clients = join_all((0..6).map(|_| moved.client())).await;
    let inserts = clients.iter().zip(10_usize..).map(async |(client, id)| {
        answer(
            client,
            &format!("INSERT INTO t VALUES ({id}, {}, '')", [id, 1][id % 2]),
        )
        .await
    });
    assert_eq!(join_all(inserts).await, ["", "23505"].repeat(3));

    if kind == Kind::Postgres {
        refusals_of_postgres(&moved, &client).await;
    }
    if kind == Kind::Mysql {
        values_need_privileges(&moved, &client).await;
        // MySQL allows no blank at the end of a name.
        assert!(
            failure(&client, "CREATE TABLE \"blank \" (id int)")
                .await
                .is_err()
        );
    }
    if kind != Kind::File {
        let mut reader = moved.direct().await;
        reader.run("BEGIN; SELECT count(*) FROM t").await;
        refused(
            failure(&client, "ALTER TABLE t ADD late int").await,
            "55P03",
        );
        run(&client, "UPDATE t SET k = 'meanwhile'").await;
        reader.run("COMMIT").await;
        run(&client, "ALTER TABLE t ADD late int").await;
    }
    assert_eq!(answer(&client, STATE).await, "in_sync");
    for (sql, expected) in [(IDS, "1 2 10 12 14"), ("SELECT count(*) FROM notes", "0")] {
        assert_eq!(answer(&client, sql).await, expected);
        assert_eq!(moved.direct().await.run(sql).await, expected);
    }
}

async fn values_need_privileges(moved: &Move, owner: &Client) {
    let grants = "CREATE USER clerk PASSWORD 'clerk-one'; GRANT CONNECT ON DATABASE strict TO clerk; GRANT INSERT ON t TO clerk";
    run(owner, grants).await;
    let clerk = moved
        .bed
        .node
        .client_as("clerk", "clerk-one", "strict")
        .await;
    for (client, sees_values) in [(owner, true), (&clerk.expect("it may connect"), false)] {
        let said = format!("{:?}", client.batch_execute(DUPLICATE).await);
        assert!(said.contains("23505"), "{said}");
        assert_eq!(said.contains("entry '1'"), sees_values, "{said}");
    }
}

async fn refusals_of_postgres(moved: &Move, client: &Client) {
    let mut owner = moved.direct().await;
    owner.run("CREATE INDEX ON t (lower(k)); CREATE INDEX ON notes ((1 / n)); CREATE VIEW mine AS SELECT k FROM t").await;
    for (sql, state) in [
        (
            "INSERT INTO t SELECT 5, 5, string_agg(md5(i::text), '') FROM generate_series(1, 400) AS i",
            "54000",
        ),
        ("INSERT INTO notes VALUES (0)", "22012"),
        (
            "CREATE TABLE undone (id int); INSERT INTO notes VALUES (0)",
            "22012",
        ),
        ("TABLE undone", "42P01"),
        ("ALTER TABLE t DROP k", "2BP01"),
    ] {
        assert_eq!(answer(client, sql).await, state, "{sql}");
    }
    let error = client
        .batch_execute(DUPLICATE)
        .await
        .expect_err("it is refused");
    let error = error.as_db_error().expect("it has fields");
    assert_eq!((error.constraint(), error.detail()), (Some("own"), None));
}

/// Makes a row whose name is a SQLSTATE raise it, and the row `flaky` fail twice.
const RAISING: &str = "CREATE SEQUENCE tries;
    CREATE FUNCTION raising(name text) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
        IF name = 'flaky' AND nextval('public.tries') <= 2 THEN RAISE USING ERRCODE = '40001'; END IF;
        IF name ~ '^[0-9A-Z]{5}$' THEN RAISE 'secret %', name USING ERRCODE = name; END IF;
        RETURN true; END $$;
    ALTER TABLE items ADD CONSTRAINT raising CHECK (raising(name)) NOT VALID";

const AT_COMMIT: &str = "CREATE FUNCTION late() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE USING ERRCODE = '42501'; END $$;
    CREATE CONSTRAINT TRIGGER late AFTER INSERT ON items INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.name = 'late') EXECUTE FUNCTION late();
    ALTER TABLE items ENABLE ALWAYS TRIGGER late";

async fn errors_of_any_class() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    directly(&source, &format!("{RAISING}; {AT_COMMIT}")).await;
    for state in [
        "0A000", "23000", "25006", "40001", "40P01", "42501", "53200", "55000", "57014", "XX000",
    ] {
        assert_eq!(answer(&client, &insert(state)).await, state);
    }
    assert_eq!(answer(&client, &insert("08007")).await, "58000");
    assert_eq!(answer(&client, &insert("late")).await, "42501");
    let with_table = format!("CREATE TABLE undone (id int); {}", insert("53200"));
    assert_eq!(answer(&client, &with_table).await, "53200");
    run(&client, &insert("flaky")).await;

    let prepare = format!("BEGIN; {}; PREPARE TRANSACTION 'p'", insert("42501"));
    run(&client, &prepare).await;
    assert_eq!(answer(&client, "COMMIT PREPARED 'p'").await, "42501");
    run(&client, "ROLLBACK PREPARED 'p'").await;

    let clerk = "CREATE USER clerk PASSWORD 'clerk-one'";
    run(&proxy.admin().await, clerk).await;
    let grants = "GRANT CONNECT ON DATABASE shop TO clerk; GRANT INSERT ON items TO clerk";
    run(&client, grants).await;
    let url = format!("postgres://clerk:clerk-one@127.0.0.1:{}/shop", proxy.pg);
    let connected = tokio_postgres::connect(&url, tokio_postgres::NoTls).await;
    let (clerk, connection) = connected.expect("it may connect");
    tokio::spawn(connection);
    for (client, sees_values) in [(&client, true), (&clerk, false)] {
        let sql = "INSERT INTO items VALUES (99, '57014')";
        let said = format!("{:?}", client.batch_execute(sql).await);
        assert!(said.contains("57014"), "{said}");
        assert_eq!(said.contains("secret"), sees_values, "{said}");
    }
    let log = proxy.log.text();
    assert!(!log.contains("out of sync"), "{log}");
    failing_server(&proxy, &source, &mirror).await;
}

/// The mirror decides instead of a source that has a full disk, or accepts no write at all.
async fn failing_server(proxy: &Proxied, source: &str, mirror: &str) {
    let client = proxy.client().await;
    directly(mirror, RAISING).await;
    assert_eq!(answer(&client, &insert("53100")).await, "53100");
    proxy.await_sync().await;
    directly(mirror, "ALTER TABLE items DROP CONSTRAINT raising").await;

    run(&client, &insert("53100")).await;
    // It is too late to refuse this write, so the source waits for the privilege.
    directly(source, "REVOKE INSERT ON items FROM app").await;
    let is_denied = "SELECT error LIKE '%42501%' FROM pyql.source";
    becomes(&client, is_denied, "t").await;
    directly(source, "GRANT INSERT ON items TO app").await;
    let only_others = "ALTER TABLE items DROP CONSTRAINT raising, ADD CONSTRAINT raising CHECK (name = '53100' OR raising(name))";
    directly(source, only_others).await;
    proxy.await_sync().await;

    let broken =
        "ALTER TABLE pyql.source ADD CONSTRAINT raising CHECK (raising('53200')) NOT VALID";
    directly(source, broken).await;
    run(&client, &insert("53200")).await;
    let fixed = "ALTER TABLE items DROP CONSTRAINT raising; ALTER TABLE pyql.source DROP CONSTRAINT raising";
    directly(source, fixed).await;
    proxy.await_sync().await;
    for url in [source, mirror] {
        assert_eq!(directly(url, NAMES).await, "a flaky 53100 53200");
    }
}

/// The leader is lost after it has logged a row, and before the source has refused it.
async fn failover() {
    let mut moved = Move::new(Kind::Postgres, "strict", TABLES).await;
    let mut others = [1, 2].map(|number| further_node(&moved, number));
    let client = serve(&mut moved).await;
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    becomes(&client, in_sync, "4").await;
    assert_eq!(answer(&client, DUPLICATE).await, "23505");
    let owner = moved.bed.database("strict").await;
    let slow_check = "CREATE FUNCTION slow(n int) RETURNS bool LANGUAGE sql SET lock_timeout = 0
        AS 'SELECT pg_advisory_xact_lock_shared(7); SELECT n > 0';
        ALTER TABLE t ADD CHECK (slow(n)); SELECT pg_advisory_lock(7)";
    run(&owner, slow_check).await;
    let mut nodes: Vec<_> = others.iter_mut().chain([&mut moved.bed.node]).collect();
    let killed = nodes.remove(leader(&nodes).await);
    let client = nodes[0]
        .client_as("admin", PASSWORD, "strict")
        .await
        .expect("it serves");
    let killing = async {
        becomes(
            &owner,
            "SELECT count(*) FROM pg_locks WHERE objid = 7 AND NOT granted",
            "1",
        )
        .await;
        killed.kill();
        run(&owner, "SELECT pg_advisory_unlock(7)").await;
    };
    let (state, ()) = tokio::join!(
        answer(&client, "INSERT INTO t VALUES (4, -4, 'd')"),
        killing
    );
    assert_eq!(state, "23514");
    run(&client, "INSERT INTO t VALUES (5, 5, 'e')").await;
    killed.restart();
    becomes(&client, in_sync, "4").await;
    let replayed = killed
        .client_as("admin", PASSWORD, "strict")
        .await
        .expect("it serves");
    for side in [&client, &replayed, &owner] {
        assert_eq!(answer(side, IDS).await, "1 2 5");
    }
}

/// Starts a node that keeps its log, and has an archive in this directory.
async fn archived(kind: Kind, directory: &Path) -> Move {
    let flags = archive::flags(directory, &["--keep-log=1h"]);
    let bed = Testbed::start_with(&flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    Move::on(bed, kind, "strict", TABLES, &[]).await
}

async fn recovery() {
    let directory = archive::directory();
    let mut moved = archived(Kind::File, directory.path()).await;
    let client = serve(&mut moved).await;
    let tool = archive::tool(&directory, &moved.bed.node);
    let nodes = std::slice::from_ref(&moved.bed.node);
    tool.run("backup --database strict --to here")
        .expect("it is backed up");
    archive::is_archived(nodes).await;
    assert_eq!(answer(&client, DUPLICATE).await, "23505");
    run(&client, "INSERT INTO t VALUES (5, 5, 'e')").await;
    let now = answer(&client, "SELECT clock_timestamp()").await;
    archive::is_archived(nodes).await;
    for (copy, restore) in [
        (
            "from_log",
            format!("restore --from here --at '{now}' --database"),
        ),
        (
            "from_archive",
            "archive restore --from store --key-file key --database strict --as".to_owned(),
        ),
    ] {
        tool.run(&format!("{restore} {copy}"))
            .expect("it is restored");
        assert_eq!(
            answer(&moved.bed.client(copy).await, IDS).await,
            "1 2 5",
            "{copy}"
        );
    }
}

/// Backs up and restores to a moment at which the log has `migration`, and the source is still refusing it.
async fn recovery_during_a_refusal(migration: &str) {
    let directory = archive::directory();
    let mut moved = archived(Kind::Postgres, directory.path()).await;
    let client = serve(&mut moved).await;
    let writes = "INSERT INTO orders DEFAULT VALUES; INSERT INTO notes VALUES (1)";
    run(&client, "CREATE TABLE orders (id serial PRIMARY KEY)").await;
    let tool = archive::tool(&directory, &moved.bed.node);
    let nodes = std::slice::from_ref(&moved.bed.node);
    tool.run("backup --database strict --to before")
        .expect("it is backed up");
    archive::is_archived(nodes).await;
    run(&client, writes).await;

    let owner = moved.bed.database("strict").await;
    let clock = moved.client().await;
    run(
        &owner,
        "ALTER TABLE t ADD CHECK (pg_sleep(2) IS NULL) NOT VALID",
    )
    .await;
    let refused = format!("{migration}; INSERT INTO t VALUES (4, 4, 'd')");
    let refusing = tokio::spawn(async move { answer(&client, &refused).await });
    eventually("the source has the write", async || {
        refusing.is_finished() || answer(&owner, SLEEPERS).await == "1"
    })
    .await;
    let now = answer(&clock, "SELECT clock_timestamp()").await;
    tool.run("backup --database strict --to during")
        .expect("it is backed up");
    assert_eq!(refusing.await.expect("it ends"), "23514");
    run(&clock, "INSERT INTO notes VALUES (2)").await;
    archive::is_archived(nodes).await;

    let from_archive = "archive restore --from store --key-file key --database strict";
    for (copy, restore) in [
        ("from_backup", "restore --from during --database".to_owned()),
        (
            "from_log",
            format!("restore --from before --at '{now}' --database"),
        ),
        ("from_archive", format!("{from_archive} --at '{now}' --as")),
    ] {
        tool.run(&format!("{restore} {copy}"))
            .expect("it is restored");
        let restored = moved.bed.client(copy).await;
        assert_eq!(answer(&restored, writes).await, "", "{copy}");
        assert_eq!(
            answer(&restored, "SELECT max(id) FROM orders").await,
            "2",
            "{copy}"
        );
    }
}

async fn disabled_foreign_key() {
    let server = Postgres::of_version(15);
    let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
    let tables = "CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t ON DELETE CASCADE);
        ALTER TABLE t DISABLE TRIGGER ALL";
    directly(&url, tables).await;
    let started = Proxied::try_start(&url, &[], &[]).await;
    refused(started.map(|_| String::new()), "source-rules");
}

async fn unvalidated_not_null() {
    let server = Postgres::of_version(18);
    let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
    let tables = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, NULL);
        ALTER TABLE t ADD CONSTRAINT later NOT NULL n NOT VALID";
    directly(&url, tables).await;
    let started = Proxied::try_start(&url, &[], &[]).await;
    refused(started.map(|_| String::new()), "later is NOT VALID");
}

/// The catalog table of Citus stands in for the extension.
async fn distributed_table() {
    let server = Postgres::of_version(15);
    let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
    let tables = "CREATE TABLE t (id int PRIMARY KEY);
        CREATE TABLE pg_dist_partition AS SELECT 't'::regclass AS logicalrelid;
        ALTER TABLE pg_dist_partition SET SCHEMA pg_catalog";
    directly(&url, tables).await;
    let started = Proxied::try_start(&url, &[], &[]).await;
    refused(started.map(|_| String::new()), "Citus distributes it");
}

tests! {
    #![ignore = "run by ./test"]
    disabled_foreign_key_needs_consent: disabled_foreign_key().await,
    refusal_by_a_source_fails_only_its_transaction: rotate(Kind::ALL, refusals),
    error_of_any_class_fails_only_its_transaction: errors_of_any_class().await,
    refusal_survives_failover_and_replay: failover().await,
    refusal_survives_point_in_time_recovery: recovery().await,
    recovery_during_a_refused_restart_keeps_sequences: recovery_during_a_refusal("TRUNCATE orders, notes RESTART IDENTITY").await,
    recovery_during_a_refused_drop_keeps_sequences: recovery_during_a_refusal("DROP TABLE orders, notes").await,
    table_that_citus_distributes_refuses_the_join: distributed_table().await,
}

tests! {
    #![ignore = "run by ./test all"]
    unvalidated_not_null_refuses_the_join_nightly: unvalidated_not_null().await,
}
