//! The rules of a move whose breach would lose rows of a PostgreSQL source, or harm it.

use std::time::{Duration, Instant};

use super::{FOLLOW, Kind, Move, PHASE, STATE, failure, refused};
use crate::harness::query::{answer, becomes, run};

const TABLES: &str = r#"
    CREATE TABLE t (id serial PRIMARY KEY, n int, big text);
    CREATE UNLOGGED TABLE cache (k int, v text); CREATE TABLE tree (id int PRIMARY KEY, up int REFERENCES tree);
    CREATE TABLE "Tt" (id int PRIMARY KEY); CREATE TABLE tt (id int PRIMARY KEY);
    INSERT INTO "Tt" VALUES (1); INSERT INTO tt VALUES (2);
    INSERT INTO t (n, big) SELECT 0, string_agg(md5(i::text), '') FROM generate_series(1, 330000) i"#;

const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary";

pub(crate) async fn rules_of_postgres() -> Vec<String> {
    let mut moved = Move::new(Kind::Postgres, "rules", TABLES).await;
    moved.doctor().expect("nothing is refused");
    moved.join(FOLLOW).await;
    what_is_not_streamed_arrives(&moved).await;
    a_slot_that_is_ahead_is_not_trusted(&mut moved).await;
    a_dropped_slot_means_a_new_import(&mut moved).await;
    differences_are_named(&moved).await;
    a_cutover_neither_stalls_nor_cascades(&moved).await;
    others_run_no_code_in_the_source(&moved).await;
    an_opened_guard_is_left_to_the_owner(&moved).await;
    moved.remove().await;
    assert_eq!(moved.direct().await.run(SLOTS).await, "0");
    run(
        &moved.client().await,
        "INSERT INTO t (n) VALUES (9); INSERT INTO bare VALUES (9)",
    )
    .await;
    Vec::new()
}

async fn what_is_not_streamed_arrives(moved: &Move) {
    let mut source = moved.direct().await;
    source
        .run("UPDATE t SET id = 100, n = 1; SELECT setval('t_id_seq', 100)")
        .await;
    assert_eq!(
        moved
            .followed(r#"SELECT t.id, length(big), a.id, b.id FROM t, "Tt" a, tt b"#)
            .await,
        "100 10560000 1 2"
    );
    source
        .run("UPDATE t SET big = NULL; INSERT INTO cache VALUES (1, 'kept')")
        .await;
    // With a publication of all tables, this update would fail.
    source
        .run("CREATE TABLE bare (a int); INSERT INTO bare VALUES (1), (1); UPDATE bare SET a = 2")
        .await;
    source.run("ALTER TABLE t ADD later int DEFAULT 7; CREATE VIEW v AS SELECT later FROM t; DROP TABLE tt").await;
    assert_eq!(
        moved
            .followed("SELECT later, (SELECT sum(a) FROM bare), to_regclass('tt') FROM v")
            .await,
        "7 4 NULL"
    );
    source
        .run("DELETE FROM bare WHERE ctid = (SELECT min(ctid) FROM bare)")
        .await;
    assert_eq!(moved.followed("SELECT a FROM bare").await, "2");
    source.run("DROP VIEW v; ALTER TABLE t DROP later; ALTER TABLE t ADD later int DEFAULT 7; UPDATE t SET later = 8").await;
    source
        .run("ALTER TABLE bare REPLICA IDENTITY DEFAULT")
        .await;
    moved.followed("").await;
    source.run("UPDATE bare SET a = 2").await;
    source
        .run("ALTER TABLE t DROP later; ALTER TABLE t ADD later int DEFAULT 7")
        .await;
    assert_eq!(moved.followed("SELECT later FROM t").await, "7");
    // Only the table's new file shows this.
    source
        .run("ALTER TABLE t ALTER n TYPE int USING n + 10")
        .await;
    assert_eq!(moved.followed("SELECT n FROM t").await, "11");
}

async fn a_slot_that_is_ahead_is_not_trusted(moved: &mut Move) {
    let mut source = moved.direct().await;
    moved.agent = None;
    source.run("INSERT INTO t (n) VALUES (2)").await;
    let advance = "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots";
    while source.answer(advance).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    moved.join(FOLLOW).await;
    becomes(&moved.client().await, "SELECT count(*) FROM t", "2").await;
    assert!(crate::harness::sandbox::has_logged(
        "all tables of the source are imported again"
    ));
    becomes(
        &moved.client().await,
        "SELECT lag_seconds < 5 AND retained_bytes >= 0 FROM pyql.source",
        "t",
    )
    .await;
    assert!(
        moved
            .bed
            .node
            .metrics()
            .await
            .contains("pyql_source_lag_seconds{")
    );
}

async fn a_dropped_slot_means_a_new_import(moved: &mut Move) {
    let mut source = moved.direct().await;
    moved.agent = None;
    source.run("INSERT INTO t (n) VALUES (4)").await;
    let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
    while source.answer(drop).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    moved.join(FOLLOW).await;
    becomes(&moved.client().await, "SELECT count(*) FROM t", "3").await;
    source.run("DELETE FROM t WHERE n = 4").await;
    assert_eq!(moved.followed("SELECT count(*) FROM t").await, "2");
}

async fn differences_are_named(moved: &Move) {
    let client = moved.client().await;
    let server = moved.bed.database("rules").await;
    // The stream does not have what is written while a table is not published.
    let publication = answer(&server, "SELECT pubname FROM pg_publication").await;
    let hidden = format!("ALTER PUBLICATION {publication} SET (publish = 'insert'); UPDATE t SET n = 5 WHERE id = 100;
        ALTER PUBLICATION {publication} SET (publish = 'insert, update, delete, truncate')");
    run(&server, &hidden).await;
    refused(moved.step(&["verify"]), "(id)=(100) differs");
    refused(failure(&client, "CALL pyql.cutover()").await, "differ in t");
    run(&client, "CALL pyql.reimport('{t}')").await;
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(
        answer(
            &client,
            "SELECT count(*), bool_and(is_equal) FROM pyql.verification"
        )
        .await,
        "4 t"
    );
}

async fn a_cutover_neither_stalls_nor_cascades(moved: &Move) {
    let client = moved.client().await;
    let server = moved.bed.database("rules").await;
    run(
        &server,
        "REVOKE SET ON PARAMETER session_replication_role FROM app",
    )
    .await;
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "session_replication_role",
    );
    run(
        &server,
        "GRANT SET ON PARAMETER session_replication_role TO app",
    )
    .await;
    let mut open = moved.direct().await;
    let mut other = moved.direct().await;
    open.run("BEGIN; INSERT INTO t (n) VALUES (3)").await;
    let writing = async {
        let mut count = 0;
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(3) {
            other
                .run("SET statement_timeout = '2s'; INSERT INTO t (n) VALUES (-1)")
                .await;
            count += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        count
    };
    let (cutover, count) = tokio::join!(failure(&client, "CALL pyql.cutover()"), writing);
    refused(cutover, "55P03");
    assert_eq!(answer(&client, PHASE).await, "following");
    open.run("COMMIT").await;
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(
        answer(
            &client,
            "SELECT count(*), (SELECT v FROM cache) FROM t WHERE n IN (3, -1)"
        )
        .await,
        format!("{} kept", count + 1)
    );
    assert_eq!(other.run(SLOTS).await, "0");
    run(
        &client,
        "CREATE TABLE pages (page xml, n int); INSERT INTO pages VALUES ('<a/>', 1)",
    )
    .await;
    run(&client, "UPDATE pages SET n = 2").await;
    assert_eq!(other.run("SELECT n FROM pages").await, "2");
    refused(other.answer("TRUNCATE t").await, "database rules of pyql");
    refused(
        other
            .answer("SET session_replication_role = replica; DELETE FROM t")
            .await,
        "database rules of pyql",
    );
}

async fn others_run_no_code_in_the_source(moved: &Move) {
    let grants = "CREATE USER bob PASSWORD 'bob12345'; GRANT CONNECT ON DATABASE rules TO bob";
    run(&moved.bed.client("pyql").await, grants).await;
    run(
        &moved.client().await,
        "GRANT CREATE ON SCHEMA public TO bob",
    )
    .await;
    let bob = moved.bed.node.client_as("bob", "bob12345", "rules").await;
    let bob = bob.expect("he may connect");
    let function = "CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'";
    refused(failure(&bob, function).await, "42501 only the owner");
    run(&bob, "CREATE TEMPORARY TABLE own (n int)").await;
}

async fn an_opened_guard_is_left_to_the_owner(moved: &Move) {
    let client = moved.client().await;
    let mut source = moved.direct().await;
    for (side, step, expected) in [
        (1, "CALL pyql.repair_source()", "-1"),
        (2, "CALL pyql.cutback(discard => true)", "2"),
    ] {
        source
            .run(&format!(
                "UPDATE pyql.guard SET refuses = false; UPDATE t SET n = {side} WHERE id = 100"
            ))
            .await;
        run(&client, &format!("UPDATE t SET n = -{side} WHERE id = 100")).await;
        becomes(&client, STATE, "quarantined").await;
        let reasons = "SELECT error ~ 'other programs', reason ~ 'other programs' FROM pyql.source JOIN pyql.replicas USING (endpoint)";
        assert_eq!(answer(&client, reasons).await, "t f");
        assert_eq!(
            source.run("SELECT n FROM t WHERE id = 100").await,
            side.to_string()
        );
        refused(failure(&client, "CALL pyql.cutback()").await, "not in sync");
        // Migrations go on without the source.
        run(&client, "ALTER TABLE t RENAME TO u").await;
        run(&client, "ALTER TABLE u RENAME TO t").await;
        run(&client, step).await;
        becomes(
            &client,
            STATE,
            if side == 1 { "in_sync" } else { "followed" },
        )
        .await;
        becomes(&client, "SELECT n FROM t WHERE id = 100", expected).await;
        assert_eq!(source.run("SELECT n FROM t WHERE id = 100").await, expected);
    }
}
