//! Following is right, or says that it is not.

use std::process::Command;

use pyql_fixtures::Mysql;
use tokio_postgres::Client;

use super::{FOLLOW, Kind, Move, PHASE, failure, output, refused};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::has_logged;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
const ROWS: &str = "SELECT id FROM t ORDER BY id";

async fn error_has(client: &Client, text: &str) {
    let sql = format!("SELECT coalesce(substring(error FROM '{text}'), error) FROM pyql.source");
    becomes(client, &sql, text).await;
}

/// The restored server has passed the followed position before the agent is back.
pub(crate) async fn restored_server(kind: Kind) -> Vec<String> {
    let mut moved = Move::new(kind, "restored", TABLE).await;
    moved.join(FOLLOW).await;
    assert_eq!(moved.followed(ROWS).await, "1");
    moved.agent = None;
    match moved.bed.server.get_mut() {
        Some(server) => server.save(),
        None => moved.bed.mysql().save(),
    }
    moved.join(FOLLOW).await;
    moved.direct().await.run("INSERT INTO t VALUES (2)").await;
    let client = moved.client().await;
    becomes(&client, ROWS, "1 2").await;
    assert!(!has_logged("imported again"), "a restart is no restore");
    moved.agent = None;
    match moved.bed.server.get_mut() {
        Some(server) => server.restore(),
        None => moved.bed.mysql().restore(),
    }
    let mut source = moved.direct().await;
    source.run("INSERT INTO t VALUES (3)").await;
    let filler = "CREATE TABLE filler (n int); DROP TABLE filler;".repeat(30);
    source.run(filler.trim_end_matches(';')).await;
    if kind == Kind::Postgres {
        run(
            &moved.bed.database("restored").await,
            "SELECT pg_switch_wal()",
        )
        .await;
    }
    source.run("INSERT INTO t VALUES (4)").await;
    moved.join(FOLLOW).await;
    becomes(&client, ROWS, "1 3 4").await;
    assert!(has_logged("imported again"));
    if kind == Kind::Mysql && std::env::var_os("MYSQL_BIN").is_none() {
        // Another server has taken the address. Its log has the same offsets, but not the same rows.
        moved.agent = None;
        let other = "SET GLOBAL server_id = 2; SET sql_log_bin = 0; DELETE FROM t WHERE id = 3";
        moved.bed.mysql().run("restored", other);
        moved.join(FOLLOW).await;
        becomes(&client, ROWS, "1 4").await;
    }
    Vec::new()
}

/// While the node is down, the agent keeps the slot from filling the server's disk.
pub(crate) async fn backlog() {
    let mut moved = Move::new(Kind::Postgres, "behind", TABLE).await;
    moved
        .join(&[FOLLOW, &["--retained-max", "8MB"]].concat())
        .await;
    assert_eq!(moved.followed(ROWS).await, "1");
    moved.bed.node.kill();
    let server = moved.bed.database("behind").await;
    run(
        &server,
        "INSERT INTO t VALUES (2); SELECT pg_logical_emit_message(true, '', repeat('x', 10000000))",
    )
    .await;
    becomes(&server, "SELECT count(*) FROM pg_replication_slots", "0").await;
    moved.bed.node.restart();
    becomes(&moved.client().await, ROWS, "1 2").await;
}

pub(crate) async fn other_users() -> Vec<String> {
    let mut moved = Move::new(Kind::Postgres, "shared", TABLE).await;
    moved
        .join(&[FOLLOW, &["--retained-max", "8MB"]].concat())
        .await;
    let client = moved.client().await;
    let mut source = moved.direct().await;
    let other = moved.bed.database("shared").await;
    let elsewhere = moved.bed.database("postgres").await;
    run(&elsewhere, "BEGIN; SELECT pg_current_xact_id()").await;
    let mut open = moved.direct().await;
    open.run("BEGIN; INSERT INTO t VALUES (2)").await;
    // The two transactions retain more than the limit, while the backlog stays below it.
    for _ in 0..5 {
        run(
            &other,
            "SELECT pg_logical_emit_message(false, '', repeat('x', 2000000))",
        )
        .await;
        moved.followed("").await;
        source.run("UPDATE t SET id = id").await;
        let backlog = "SELECT bool_and(pg_current_wal_lsn() - confirmed_flush_lsn < 3000000) FROM pg_replication_slots";
        becomes(&other, backlog, "t").await;
    }
    let scratch = "CREATE TABLE scratch (id serial PRIMARY KEY); CREATE SCHEMA private; CREATE TABLE private.notes (id serial)";
    run(&other, scratch).await;
    source
        .run("CREATE TABLE later (n int); INSERT INTO t VALUES (3)")
        .await;
    let writing = async {
        loop {
            source
                .run("INSERT INTO later SELECT 1 FROM pg_sleep(0.02)")
                .await;
        }
    };
    let verifying = async {
        assert_eq!(moved.followed(ROWS).await, "1 3");
        run(&client, "CALL pyql.verify()").await;
    };
    tokio::select! {
        () = verifying => {}
        () = writing => unreachable!(),
    }
    crate::harness::wait::eventually("the agent warns", async || {
        let log = &moved.agent.as_ref().expect("it runs").log;
        log.text().contains("oldest open transaction")
    })
    .await;
    open.run("COMMIT").await;
    assert_eq!(moved.followed(ROWS).await, "1 2 3");
    assert!(!has_logged("imported again"));
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "table scratch: it belongs to",
    );
    run(&other, "DROP TABLE scratch; DROP SCHEMA private CASCADE").await;
    run(&client, "CALL pyql.cutover()").await;
    Vec::new()
}

pub(crate) async fn gaps_of_postgres() -> Vec<String> {
    let days = "CREATE TABLE days (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE one PARTITION OF days FOR VALUES IN (1)";
    let mut moved = Move::new(Kind::Postgres, "gaps", &format!("{TABLE}; {days}")).await;
    moved.join(FOLLOW).await;
    let client = moved.client().await;
    let mut source = moved.direct().await;
    source
        .run("ALTER PUBLICATION pyql_source DROP TABLE t; INSERT INTO t VALUES (2)")
        .await;
    becomes(&client, ROWS, "1 2").await;

    source
        .run("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        .await;
    error_has(&client, "row security hides rows").await;
    source.run("ALTER TABLE t DISABLE ROW LEVEL SECURITY").await;

    source
        .run("BEGIN; INSERT INTO t VALUES (3); PREPARE TRANSACTION 'pending'")
        .await;
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "roll them back: pending",
    );
    source.run("COMMIT PREPARED 'pending'").await;
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(answer(&client, ROWS).await, "1 2 3");
    run(
        &client,
        "CREATE TABLE three PARTITION OF days FOR VALUES IN (3)",
    )
    .await;
    for write in [
        "INSERT INTO one VALUES (1)",
        "INSERT INTO three VALUES (3)",
        "INSERT INTO days VALUES (3)",
        "TRUNCATE one",
    ] {
        refused(source.answer(write).await, "is a replica");
    }

    source
        .run("CREATE TABLE two PARTITION OF days FOR VALUES IN (2); INSERT INTO two VALUES (2)")
        .await;
    error_has(&client, "partition two of table days was added").await;
    refused(
        failure(&client, "CALL pyql.verify()").await,
        "partition two",
    );
    run(&client, "CALL pyql.cutback()").await;
    assert_eq!(moved.followed("TABLE days").await, "2");
    Vec::new()
}

pub(crate) async fn gaps_of_mysql() -> Vec<String> {
    let mut moved = Move::new(Kind::Mysql, "gaps", TABLE).await;
    moved.join(FOLLOW).await;
    let client = moved.client().await;
    let server = moved.bed.mysql();
    run(&client, "CALL pyql.verify()").await;
    server.run("gaps", "SET sql_log_bin = 0; INSERT INTO t VALUES (2)");
    refused(failure(&client, "CALL pyql.cutover()").await, "differ in t");
    // This is how a time without logging looks.
    server.run(
        "gaps",
        "SET sql_log_bin = 0; UPDATE _pyql_heartbeat SET number = number + 1",
    );
    becomes(&client, "SELECT count(*) FROM t", "2").await;

    server.run("gaps", "ALTER TABLE t ADD packed text COMPRESSED");
    error_has(&client, "column packed of table t").await;
    server.run("gaps", "ALTER TABLE t DROP packed");
    assert_eq!(moved.followed(ROWS).await, "1 2");
    server.run("gaps", "SET GLOBAL read_only = 1; INSERT INTO t VALUES (9)");
    assert_eq!(moved.followed(ROWS).await, "1 2 9");
    server.run(
        "gaps",
        "SET GLOBAL read_only = 0; DELETE FROM t WHERE id = 9",
    );

    let primary =
        "CHANGE MASTER TO master_host = '127.0.0.1', master_port = 1, master_user = 'none'";
    server.run("mysql", &format!("{primary}; START SLAVE"));
    error_has(&client, "--log-slave-updates").await;
    let (Ok(report) | Err(report)) = moved.doctor();
    assert!(report.contains("--log-slave-updates"), "{report}");
    server.run("mysql", "STOP SLAVE; RESET SLAVE ALL");
    run(&client, "CALL pyql.reimport()").await;

    // Without its session, the transaction no longer keeps triggers from being created.
    server.run(
        "gaps",
        "XA START 'pending'; INSERT INTO t VALUES (3); XA END 'pending'; XA PREPARE 'pending'",
    );
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "roll them back: pending",
    );
    assert_eq!(answer(&client, PHASE).await, "following");
    server.run("gaps", "XA COMMIT 'pending'");
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(answer(&client, ROWS).await, "1 2 3");
    Vec::new()
}

/// After a restart, a prepared transaction no longer locks the write fence. MySQL does not list it
/// for this user either.
pub(crate) async fn recovered_transaction() {
    let mut moved = Move::new(Kind::Mysql, "pending", TABLE).await;
    let no_stream = "REVOKE REPLICATION SLAVE ON *.* FROM app@'127.0.0.1'";
    moved.bed.mysql().run("mysql", no_stream);
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    let server = moved.bed.mysql();
    run(&client, "CALL pyql.cutback()").await;
    assert_eq!(answer(&client, PHASE).await, "standby");
    let prepare = "XA START 'x'; INSERT INTO t VALUES (2); XA END 'x'; XA PREPARE 'x'";
    server.run("pending", prepare);
    server.save();
    moved.join(&["--action=init"]).await;
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "prepared (XA)",
    );
    moved.bed.mysql().run("pending", "XA COMMIT 'x'");
    run(&client, "CALL pyql.cutover()").await;
    assert_eq!(answer(&client, ROWS).await, "1 2");
}

/// The binary log has a generated primary key even if the server lists no such column.
pub(crate) fn hidden_keys() {
    let setting = "show_gipk_in_create_table_and_information_schema";
    let server = Mysql::version_8();
    let script = format!("CREATE DATABASE hidden; USE hidden; {TABLE}; SET GLOBAL {setting} = OFF");
    server.run("mysql", &script);
    let url = format!("mysql://root@127.0.0.1:{}/hidden", server.port);
    let (Ok(report) | Err(report)) =
        output(Command::new(crate::program()).args(["doctor", "--db", &url]));
    assert!(report.contains(setting), "{report}");
}

/// Only pyql has the policies and views that were created while it served.
pub(crate) async fn row_security(kind: Kind) -> Vec<String> {
    let script =
        "CREATE TABLE a (id integer PRIMARY KEY, n int); INSERT INTO a VALUES (1, 1), (2, 2);
        CREATE TABLE b (id integer PRIMARY KEY, n int); INSERT INTO b VALUES (1, 1), (2, 2)";
    let mut moved = Move::new(kind, "secured", script).await;
    moved.join(&["--action=init"]).await;
    let client = moved.client().await;
    for sql in [
        "CREATE ROLE reader",
        "GRANT SELECT ON a, b TO reader",
        "ALTER TABLE a ENABLE ROW LEVEL SECURITY",
        "ALTER TABLE b ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY one ON a TO reader USING (id = 1)",
        "CREATE POLICY everything ON b USING (true)",
        "CREATE POLICY small ON b AS RESTRICTIVE USING (n = 1)",
        "CREATE VIEW ids AS SELECT id FROM a",
        "CALL pyql.cutback()",
    ] {
        run(&client, sql).await;
    }
    let change = "ALTER TABLE a DROP COLUMN n; ALTER TABLE b DROP COLUMN n";
    moved.direct().await.run(change).await;
    run(&client, "CALL pyql.cutover()").await;
    let policies = "SELECT policyname, roles FROM pg_policies";
    assert_eq!(answer(&client, policies).await, "one {reader}");
    let notes = answer(&client, "SELECT * FROM pyql.source_notes").await;
    for lost in ["policy small of", "policy everything of", "view ids was"] {
        assert!(notes.contains(lost), "{notes}");
    }
    run(&client, "SET ROLE reader").await;
    assert_eq!(answer(&client, "SELECT id FROM a").await, "1");
    assert_eq!(answer(&client, "SELECT count(*) FROM b").await, "0");
    Vec::new()
}

/// The URL spells the database in another case, and the table has each character set of the server.
pub(crate) async fn names_and_values() -> Vec<String> {
    // Unlike MariaDB, MySQL takes this setting only when its directory is initialised.
    let ignores_case = std::env::var_os("MYSQL_BIN").is_none();
    let options: Vec<_> = ignores_case
        .then_some("--lower-case-table-names=1")
        .into_iter()
        .collect();
    let spelled = if ignores_case { "Spelled" } else { "spelled" };
    let mut moved = Move::with_options(Kind::Mysql, "spelled", TABLE, &options).await;
    let mut source = moved.direct().await;
    let all = "SELECT character_set_name FROM information_schema.character_sets WHERE character_set_name NOT IN ('binary', 'gb18030')";
    let charsets = source.run(all).await;
    let each = |pattern: &str| {
        charsets
            .split(' ')
            .map(|charset| pattern.replace('%', charset))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let columns = each("in_% text CHARSET % COLLATE %_bin");
    source
        .run(&format!(
            "CREATE TABLE texts (id int PRIMARY KEY, doc json, {columns})"
        ))
        .await;
    let url = moved.url().replace("spelled", spelled);
    let joined = moved
        .bed
        .join_at(&url, moved.name, moved.name, FOLLOW)
        .await;
    moved.agent = Some(joined.expect("it joins"));
    let before = moved.followed("SELECT 'texts'::regclass::oid").await;
    let blocks = [
        '\u{5d}'..'\u{6ff}',
        '\u{2010}'..'\u{2270}',
        '\u{3000}'..'\u{30ff}',
        '\u{4e00}'..'\u{4eff}',
        '\u{ff00}'..'\u{ffef}',
    ];
    let text: String = blocks.into_iter().flatten().collect();
    let document =
        "json_object('price', 19.99, 'whole', 100e0, 'large', 1e15, 'day', DATE '2020-01-02')";
    let values = each("CONVERT(@text USING %)");
    source.run(&format!("SET sql_mode = '', @text = '{text}\u{1f600}'; INSERT INTO texts VALUES (1, {document}, {values})")).await;
    let found = moved
        .followed("SELECT 'texts'::regclass::oid, doc -> 'price' FROM texts")
        .await;
    assert_eq!(found, format!("{before} 19.99"), "it comes from the stream");
    run(&moved.client().await, "CALL pyql.verify()").await;
    Vec::new()
}
