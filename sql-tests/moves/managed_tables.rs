//! Managed tables, which pyql keeps in a database beside that database's own tables, and lists of
//! tables that change.

use tokio_postgres::Client;

use super::direct::Direct;
use super::sources::{ASKS_FOR_CONSENT, INIT, OWN, Other, STOCKS, UNSYNCED, expect, shows};
use super::{Kind, Move, failure, refused};
use crate::harness::query::{answer, becomes, run};
use crate::harness::tests;
use crate::harness::wait::eventually;

/// A table with values that MySQL and SQLite have no type for.
const MANAGED: &str = "CREATE TABLE m (k text PRIMARY KEY, n int UNIQUE, x float8, t timestamp, list int[]);
    INSERT INTO m VALUES ('k', 1, 'NaN', '-infinity', '{1}'), ('k ', 2, 0.5, '2020-01-01', NULL), ('K', 3, NULL, NULL, NULL)";

/// The comparison of a readable table must not take any of these values for a change.
const EDGES: &str = r#"CREATE TYPE mood AS ENUM ('ok'); CREATE TYPE pair AS (a int, b text);
    CREATE TABLE edges (m mood, k numeric, c char(3), PRIMARY KEY (m, k, c), b bpchar, f real, d float8, n numeric(9, 2), y bool, z timestamptz,
        day date, i interval, j json, jb jsonb, p pair, ms mood[], cs char(2)[], raw bytea, t text, r int4range, v tsvector, ip inet, tz timetz);
    INSERT INTO edges VALUES ('ok', 1.50, 'a', 'b ', 0.1, '-0', 1.5, true, '0001-01-01 00:00:00.5+00', '0044-03-15 BC', '-1 mon 25:00', '{"a":  1}', '[1.0]',
        '(,)', '{ok,NULL}', '{a}', '\x00ff', '␀😀\ ', '[1,3]', 'a:1', '::1', '01:00+02');
    INSERT INTO edges (m, k, c, f, d, n, raw, t) VALUES ('ok', 'NaN', '', 3.4028235e38, 5e-324, 'NaN', '', ''), ('ok', 0, '', 1e-45, '-inf', 0, NULL, '1')"#;

/// These run while the source is the only replica, so that its managed tables give the answers.
const ALONE: &[(&str, &str)] = &[
    (
        "SELECT x, t, list FROM m WHERE k = 'k'",
        "NaN -infinity {1}",
    ),
    ("INSERT INTO m VALUES ('z', 2)", "23505"),
    (
        "SELECT n FROM m WHERE k > 'K' AND k <= 'k ' ORDER BY n",
        "1 2",
    ),
    ("DELETE FROM m WHERE k = 'k '", ""),
    (
        "ALTER TABLE m DROP CONSTRAINT m_pkey, DROP list, ALTER n TYPE numeric USING n * 2",
        "",
    ),
    (
        "UPDATE m SET k = 'q' WHERE n = 6.0; SELECT k FROM m ORDER BY n",
        "k q",
    ),
    (
        "ALTER TABLE m ADD PRIMARY KEY (n); ALTER TABLE m RENAME TO renamed; INSERT INTO renamed VALUES ('r', 9)",
        "",
    ),
    ("SELECT k FROM renamed, c WHERE n = b", "k k"),
];

async fn altered_managed_table() {
    let mut file = Move::new(Kind::File, "company", STOCKS).await;
    let mut shop = Other::new(&file, "shop", Some(""), "CREATE TABLE own (id int)").await;
    file.join(&[INIT]).await;
    shop.join(&file, &[INIT]).await.expect("it joins");
    let client = file.client().await;
    run(&client, "CREATE TABLE m (id int PRIMARY KEY, a int, b int, c int); INSERT INTO m VALUES (1, 2, 3, 4)").await;
    becomes(&client, UNSYNCED, "").await;
    let mut owner = shop.direct().await;
    owner
        .run("GRANT SELECT ON m TO PUBLIC; CREATE VIEW mine AS SELECT id FROM m")
        .await;
    let changes = "ALTER TABLE m DROP c; ALTER TABLE m RENAME a TO c; ALTER TABLE m RENAME b TO a; ALTER TABLE m ALTER c TYPE text";
    run(&client, changes).await;
    becomes(&client, UNSYNCED, "").await;
    let kept = "SELECT a, upper(c), has_table_privilege('public', 'm', 'SELECT') FROM m JOIN mine USING (id)";
    assert_eq!(owner.run(kept).await, "3 2 t");
}

/// A mirror brings tables later, and then more. Its managed tables are repaired, its own are not.
async fn later_tables(kind: Kind) {
    let mut moved = Move::new(kind, "shop", OWN).await;
    moved
        .bed
        .create_cluster("shop", &format!("{MANAGED}; {EDGES}"))
        .await;
    let client = moved.client().await;
    if kind == Kind::Mysql {
        // Table m has an index of this name.
        moved
            .direct()
            .await
            .run("CREATE UNIQUE INDEX m_n_key ON a (n)")
            .await;
    }
    moved.join(&[]).await;
    becomes(&client, UNSYNCED, "").await;
    moved.join(&["--tables=a"]).await;
    refused(
        moved.try_join(&["--tables=a,b"]).await,
        "only one of its two tables",
    );
    refused(
        moved.try_join(&["--tables=a,none"]).await,
        "the database has none",
    );
    moved.join(&[INIT, "--tables=a,b,c"]).await;
    expect(
        &client,
        &[
            ("TABLE a; TABLE c", "1 1 2 2"),
            ("DELETE FROM b", "23503"),
            ("CREATE TABLE private ()", "42P07"),
        ],
    )
    .await;
    let mut direct = moved.direct().await;
    refused(direct.answer("DELETE FROM c").await, "is a replica");

    // A clash that only shows when the entry is applied.
    moved.agent = None;
    run(&client, "CREATE TABLE late AS SELECT 1 AS n").await;
    direct
        .run("CREATE TABLE late (n int); INSERT INTO late VALUES (7)")
        .await;
    moved.join(&[]).await;
    becomes(
        &client,
        "SELECT error LIKE '%needs the name%' FROM pyql.source",
        "t",
    )
    .await;
    assert_eq!(direct.run("SELECT n FROM late").await, "7");
    direct
        .run("ALTER TABLE late RENAME TO mine; DROP TABLE m")
        .await;
    shows(
        &mut direct,
        "SELECT count(*), max(late.n) FROM m, late",
        "3 1",
    )
    .await;
    becomes(&client, UNSYNCED, "").await;

    unmarked_edits(&client, moved.direct().await, kind).await;
    repairs(&client, direct, kind).await;
}

/// Only the background comparison can find what passes the write fence as pyql's writer does.
async fn unmarked_edits(client: &Client, mut direct: Direct, kind: Kind) {
    let edits = [
        "UPDATE m SET n = 7 WHERE n = 1",
        "INSERT INTO m (k, n) VALUES ('more', 7)",
    ];
    match kind {
        Kind::Postgres => direct.run("SET pyql.writer = on").await,
        Kind::Mysql => direct.run("SET @pyql_writer = true").await,
        Kind::File => return,
    };
    for edit in edits {
        direct.run(edit).await;
        eventually("the edit is undone", async || {
            // An idle data cluster is compared less often.
            run(client, "TABLE a").await;
            direct
                .answer("SELECT sum(n) FROM m")
                .await
                .is_ok_and(|sum| sum == "6")
        })
        .await;
        becomes(client, UNSYNCED, "").await;
    }
}

/// A transaction with which the owner writes past the write fence.
fn past_the_fence(kind: Kind, sql: &str) -> String {
    let prefix = if kind == Kind::Postgres {
        "pyql."
    } else {
        "_pyql_"
    };
    format!(
        "BEGIN; UPDATE {prefix}guard SET refuses = false; {sql}; UPDATE {prefix}guard SET refuses = true; COMMIT"
    )
}

/// The automatic copy of the managed tables must not use the permission of a repair that failed earlier.
async fn edit_after_a_refused_repair() {
    let mut moved = Move::new(Kind::File, "shop", OWN).await;
    moved.bed.create_cluster("shop", MANAGED).await;
    moved.join(&[INIT, "--tables=a"]).await;
    let client = moved.client().await;
    let states = "SELECT state FROM pyql.replicas";
    becomes(&client, states, "in_sync in_sync").await;
    run(&client, "CALL pyql.set_embedded(false)").await;
    becomes(&client, states, "in_sync").await;
    refused(
        failure(&client, "CALL pyql.repair_source()").await,
        "the last one in sync",
    );
    run(&client, "CALL pyql.set_embedded(true)").await;
    becomes(&client, states, "in_sync in_sync").await;

    let mut direct = moved.direct().await;
    let edit = past_the_fence(Kind::File, "UPDATE a SET n = 5");
    direct.run(&edit).await;

    eventually("the source is quarantined", async || {
        assert_eq!(direct.run("SELECT n FROM a").await, "5");
        answer(&client, UNSYNCED).await == "quarantined"
    })
    .await;
}

async fn repairs(client: &Client, mut direct: Direct, kind: Kind) {
    let edit = |sql: &str| past_the_fence(kind, sql);
    direct.run(&edit("UPDATE m SET n = n + 10")).await;
    shows(&mut direct, "SELECT sum(n) FROM m", "6").await;
    becomes(client, UNSYNCED, "").await;
    direct
        .run(&edit("UPDATE m SET n = n + 10; UPDATE a SET n = 5"))
        .await;
    becomes(client, UNSYNCED, "quarantined").await;
    let both = "SELECT sum(m.n), max(a.n) FROM m, a";
    assert_eq!(direct.run(both).await, "36 5");
    run(client, "CALL pyql.repair_source()").await;
    shows(&mut direct, both, "6 1").await;

    expect(client, &[("CALL pyql.set_embedded(false)", "")]).await;
    becomes(client, "SELECT count(*) FROM pyql.replicas", "1").await;
    expect(client, ALONE).await;
    shows(&mut direct, "SELECT k FROM renamed ORDER BY k", "k q r").await;
    direct.run("INSERT INTO private VALUES (1)").await;

    // The only replica is right about its own tables.
    run(client, "CREATE VIEW of_a AS TABLE a").await;
    direct
        .run(&edit("DELETE FROM renamed; UPDATE a SET n = 8"))
        .await;
    becomes(client, ASKS_FOR_CONSENT, "1").await;
    assert_eq!(direct.run("SELECT count(*) FROM renamed").await, "0");
    run(client, "CALL pyql.reimport()").await;
    // PostgreSQL has no second copy from which the rows could return.
    let rows = if kind == Kind::Postgres { 0 } else { 3 };
    let both = "SELECT (SELECT count(*) FROM renamed), n FROM a";
    becomes(client, both, &format!("{rows} 8")).await;
    shows(&mut direct, both, &format!("{rows} 8")).await;
    direct.run("ALTER TABLE a ADD more int DEFAULT 4").await;
    becomes(
        client,
        "SELECT error LIKE '%of_a depends%' FROM pyql.source",
        "t",
    )
    .await;
    becomes(client, "DROP VIEW of_a", "").await;
    refused(
        failure(client, "CALL pyql.reimport('{renamed}')").await,
        "does not come from",
    );
    run(client, "CALL pyql.reimport()").await;
    becomes(client, "UPDATE a SET n = more", "").await;
    assert_eq!(direct.run("SELECT n FROM a").await, "4");
}

tests! {
    #![ignore = "run by ./test"]
    altered_managed_table_keeps_grants_and_views: altered_managed_table().await,
    refused_repair_gives_no_permission_for_later: edit_after_a_refused_repair().await,
    sqlite_mirror_brings_tables_later: later_tables(Kind::File).await,
}

tests! {
    #![ignore = "run by ./test all"]
    postgresql_mirror_brings_tables_later_nightly: later_tables(Kind::Postgres).await,
    mysql_mirror_brings_tables_later_nightly: later_tables(Kind::Mysql).await,
}
