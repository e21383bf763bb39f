//! Tests of what only MySQL has. The others are those of all servers.

use pyql_base::runtime::Runtime;
use pyql_conformance::{TestServer, batch_of, insert};
use pyql_db_server::writer::Writer;
use pyql_engine::StorageError;
use pyql_sqlite::apply::partial_replica;
use pyql_types::id::Index;

use super::name_conflicts;
use super::table_cache::evict_broken;
use super::testing::{Server, session};
use super::trigger_error::TriggerError;

type Pair = pyql_conformance::ReplicaPair<Server>;

pyql_conformance::conformance_tests!(Server);

/// Inserts a row into both replicas, and returns whether they accept it.
async fn add(pair: &mut Pair, table: &str, row: &[&str]) -> bool {
    let write = insert(&pair.table(table), row);
    let transactions = [pair.transaction(vec![write])];
    pair.apply(&transactions).await[0].result.is_ok()
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn other_programs_read_native_values() {
    let mut pair = Pair::new("CREATE TABLE t (id text PRIMARY KEY, at timestamptz(0), day date, price numeric(5,2), ok bool, tags int[])").await;
    assert!(
        add(
            &mut pair,
            "t",
            &["a", "2024-02-29 13:00+01", "0001-01-01", "1.5", "t", "{1}"]
        )
        .await
    );
    assert!(
        add(
            &mut pair,
            "t",
            &["a ", "infinity", "-infinity", "NaN", "f", "{}"]
        )
        .await
    );
    let rows = session(&pair.config)
        .await
        .fetch("SELECT * FROM t")
        .await
        .unwrap();
    let rows: Vec<String> = rows
        .iter()
        .map(|row| {
            (0..9)
                .filter_map(|position| row.text(position))
                .collect::<Vec<_>>()
                .join("|")
        })
        .collect();
    assert_eq!(
        rows,
        [
            "a|2024-02-29 12:00:00|0001-01-01|1.50|1|{1}",
            "a |9999-12-31 23:59:59|0001-01-01|999.99|0|{}"
        ]
    );
    pair.compare("two rows").await;
}

/// The server has less room for columns, indexes and names than PostgreSQL.
#[tokio::test]
#[ignore = "run by ./test"]
async fn tables_may_exceed_the_limits_of_the_server() {
    let mut pair = Pair::new("").await;
    let short = "x".repeat(39);
    let wide = "\u{1f600}".repeat(63);
    for (ty, count, value) in [
        ("text", 300, &*short),
        ("varchar(63)", 200, &wide),
        ("varchar(9000)", 20, "x"),
        ("bool", 1200, "t"),
    ] {
        let columns: String = (0..count)
            .map(|number| format!(", c{number} {ty}"))
            .collect();
        let indexed: Vec<String> = (0..if value == wide { 9 } else { 20 })
            .map(|number| format!("c{number}"))
            .collect();
        pair.define(&format!(
            "CREATE TABLE t (id text PRIMARY KEY {columns} UNIQUE); CREATE INDEX ON t ({}, c0)",
            indexed.join(",")
        ))
        .await;
        for (key, is_new) in [("a", true), ("b", false)] {
            let key = key.repeat(2600);
            let row = [vec![key.as_str()], vec![value; count]].concat();
            assert_eq!(add(&mut pair, "t", &row).await, is_new);
        }
        pair.define("ALTER TABLE t ADD last int DEFAULT 7; ALTER TABLE t DROP c1; DROP TABLE t")
            .await;
    }
    let name = "\u{1f600} ";
    pair.define(&format!(r#"CREATE TABLE "{name}" (db_row_id int PRIMARY KEY, "ä" int, "Ä" int, a int, "b " int, "`\" int CONSTRAINT "primary" UNIQUE)"#)).await;
    assert!(add(&mut pair, name, &["1", "2", "3", "4", "5", "6"]).await);
    pair.define(&format!(
        r#"ALTER TABLE "{name}" DROP "ä"; ALTER TABLE "{name}" RENAME TO "a/.b""#
    ))
    .await;
}

/// As literals, these values would exceed `max_allowed_packet`.
#[tokio::test]
#[ignore = "run by ./test"]
async fn large_values_are_stored() {
    let mut pair =
        Pair::new("CREATE TABLE t (id numeric PRIMARY KEY, f float4, t text, b bytea, a text[])")
            .await;
    let quotes = "'".repeat(8 << 20);
    let array = format!("{{{}}}", "x".repeat(1 << 20));
    assert!(add(&mut pair, "t", &["-1", "0.1", &quotes, "\\xff00", &array]).await);
    assert_eq!(pair.compare("a large row").await, 1);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn edits_and_other_writers_are_noticed() {
    let mut pair =
        Pair::new("CREATE TABLE t (id int PRIMARY KEY, n int); ALTER TABLE t ALTER n TYPE int8")
            .await;
    pair.server
        .run(&pair.config, "UPDATE _pyql_guard SET refuses = false")
        .await;
    for edit in [
        "INSERT INTO t VALUES (1, 1)",
        "UPDATE t SET n = 2",
        "DELETE FROM t",
    ] {
        assert_eq!(pair.writer.check().await, Ok(()));
        pair.server.run(&pair.config, edit).await;
        let expected =
            StorageError::tampered("another program has written to table \"t\"".to_owned());
        assert_eq!(pair.writer.check().await, Err(expected));
        pair.writer.forget_edits().await.unwrap();
    }
    let other = Writer::open(
        &pair.server.config(pair.config.database()),
        &Runtime::real(),
        Index(0),
        partial_replica,
    )
    .await;
    assert_eq!(other.err(), Some(StorageError::other_writer()));
}

/// See [`super::table_cache`]. The trigger is long, so that the reader is interrupted in it.
#[tokio::test]
#[ignore = "run by ./test"]
async fn writes_go_on_after_a_reader_was_interrupted_in_a_trigger() {
    for trigger in ["mine", "_pyql_long"] {
        let mut pair = Pair::new("CREATE TABLE t (id int PRIMARY KEY)").await;
        let body = "SET @a = 1;".repeat(10_000);
        let mut other = session(&pair.config).await;
        let sql = format!(
            "CREATE TRIGGER {trigger} BEFORE INSERT ON t FOR EACH ROW BEGIN {body} END; FLUSH TABLES t"
        );
        other.run(&sql).await.unwrap();
        let read = "/*M! SET STATEMENT max_statement_time = 0.002 FOR */ SELECT * FROM t";
        let _ = other.run(read).await;

        let transactions = [pair.transaction(vec![insert(&pair.table("t"), &["1"])])];
        let applied = pair.writer.log_position().applied;
        let batch = batch_of(applied, &[pair.batch(&transactions)]);
        // Only the first attempt may fail.
        let _ = pair.writer.apply(&batch, &mut |_| {}).await;
        assert!(pair.apply(&transactions).await[0].result.is_ok());
        assert_eq!(pair.compare("one row").await, 1);
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn a_broken_trigger_leaves_foreign_and_locked_tables_alone() {
    let tables = "CREATE TABLE held (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY)";
    let pair = Pair::new(tables).await;
    let mut owner = session(&pair.config).await;
    let sql = "CREATE TABLE audit (id int); \
        CREATE TRIGGER on_audit BEFORE INSERT ON audit FOR EACH ROW SET @a = 1; \
        CREATE TRIGGER on_t BEFORE INSERT ON t FOR EACH ROW SET @a = 1; \
        BEGIN; SELECT * FROM held";
    owner.run(sql).await.unwrap();
    let cases = [
        ("Trigger 'on_audit'", 0),
        ("Trigger 'on_t'", 1),
        // The third table is `_pyql_edits`.
        ("Unknown trigger", 3),
    ];
    for (subject, alterations) in cases {
        let mut error = TriggerError::default();
        error.report(&format!("{subject} has an error in its body"));
        *pair.config.shared.trigger_error.lock() = error;
        let mut writer = session(&pair.config).await;
        // A wait for the lock ends with an error that is not one of a lock.
        let limits = "/*M! SET lock_wait_timeout = 60, max_statement_time = 20 */";
        writer.run(limits).await.unwrap();
        evict_broken(&mut writer).await.unwrap();
        let status = writer.fetch("SHOW STATUS LIKE 'Com_alter_table'").await;
        let expected = if writer.is_mariadb { alterations } else { 0 };
        assert_eq!(status.unwrap()[0].parsed::<u8>(1).unwrap(), expected);
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn tables_of_other_programs_are_kept() {
    let mut pair = Pair::new("").await;
    pair.server
        .run(&pair.config, "CREATE TABLE _pyql_may_replace (id int)")
        .await;
    for _ in 0..2 {
        pair.server
            .run(&pair.config, "CREATE TABLE t AS SELECT 1 AS mine")
            .await;
        pair.define("CREATE TABLE t (id int); ALTER TABLE t ADD b int; DROP TABLE t")
            .await;
    }
    let mut names = name_conflicts::tables(&mut session(&pair.config).await)
        .await
        .unwrap();
    names.retain(|name| !super::position::TABLES.iter().any(|(own, _)| own == name));
    assert_eq!(
        names,
        ["_pyql_kept_2_t", "_pyql_kept_t", "_pyql_may_replace"]
    );
}

/// An empty copy of the table has neither the dropped columns nor the foreign key.
#[tokio::test]
#[ignore = "run by ./test"]
async fn committed_changes_are_finished() {
    let mut pair = Pair::new("CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE)").await;
    assert!(add(&mut pair, "t", &["1", "1"]).await);
    pair.define(&"ALTER TABLE t ADD c varchar(60); ALTER TABLE t DROP c;".repeat(36))
        .await;
    pair.server
        .run(
            &pair.config,
            "CREATE TABLE mine (u int, FOREIGN KEY (u) REFERENCES t (u))",
        )
        .await;
    pair.define("ALTER TABLE t DROP u").await;
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn rows_may_exceed_a_packet() {
    let mut pair = Pair::new("CREATE TABLE t (id int PRIMARY KEY, a text, b text)").await;
    let long = "x".repeat(9 << 20);
    assert!(add(&mut pair, "t", &["1", &long, &long]).await);
    assert!(!add(&mut pair, "t", &["1", "", ""]).await);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn table_does_not_look_dropped_while_its_owner_alters_it() {
    let pair = Pair::new("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut owner = session(&pair.config).await;
    let mut reader = session(&pair.config).await;
    owner.run("CREATE TABLE own (n int)").await.unwrap();
    reader.run("BEGIN; SELECT * FROM t").await.unwrap();
    let altering = async {
        for _ in 0..20 {
            let sql = "CREATE INDEX i ON own (n); DROP INDEX i ON own";
            owner.run(sql).await.unwrap();
        }
    };
    let reading = async {
        let sql = "SELECT column_name FROM information_schema.columns \
            WHERE table_schema = database() AND table_name = 'own'";
        loop {
            match reader.fetch(sql).await {
                Ok(columns) => assert_eq!(columns.len(), 1),
                Err(error) => assert!(error.to_string().contains("was skipped"), "{error}"),
            }
        }
    };
    tokio::select! {
        () = altering => {}
        () = reading => {}
    }
}
