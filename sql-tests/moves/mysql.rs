//! The rules of a move whose breach would lose rows of a MySQL source, or harm it.

use super::{FOLLOW, Kind, Move, PHASE, STATE, failure, refused};
use crate::harness::query::{answer, becomes, run};

const TABLES: &str = "
    CREATE TABLE parent (id int PRIMARY KEY, small tinyint, code char(4), latin varchar(9) CHARSET latin1,
        name varchar(9) UNIQUE, flags set('a', 'b'), day date, big longblob) CHARSET utf8mb4 COLLATE utf8mb4_general_ci;
    CREATE TABLE child (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE leaf (child int, FOREIGN KEY (child) REFERENCES child (id) ON DELETE SET NULL);
    CREATE TABLE odd (id uuid, four inet4, six inet6, spot point, doc json, swedish varchar(9) CHARSET latin1 UNIQUE);
    CREATE TABLE lax (doc json); INSERT INTO lax VALUES ('[1.]');
    INSERT INTO odd (six, swedish) VALUES ('::1.2.3.4', 'y');
    CREATE TABLE Tt (id int PRIMARY KEY); CREATE TABLE tt (id int PRIMARY KEY);
    INSERT INTO parent (id, name, big) VALUES (1, 'Ann', repeat('x', 10000000)), (2, 'Bob', NULL), (3, 'Eve', NULL);
    INSERT INTO child VALUES (1, 1), (2, 2), (3, 3); INSERT INTO leaf VALUES (1), (2), (2)";

pub(crate) async fn rules_of_mysql() -> Vec<String> {
    let mut moved = Move::new(Kind::Mysql, "rules", TABLES).await;
    for (name, wrong, right) in [
        ("binlog_format", "MIXED", "ROW"),
        ("binlog_row_image", "MINIMAL", "FULL"),
    ] {
        let set = |value| format!("SET GLOBAL {name} = '{value}'");
        moved.bed.mysql().run("mysql", &set(wrong));
        refused(moved.try_join(FOLLOW).await, name);
        moved.bed.mysql().run("mysql", &set(right));
    }
    moved.doctor().expect("nothing is refused");
    moved.join(FOLLOW).await;
    what_the_binlog_leaves_out_is_derived(&moved).await;
    a_collation_does_not_hide_a_cascade(&moved).await;
    a_written_table_without_transactions_is_copied(&moved).await;
    a_statement_in_the_binlog_stops_following(&moved).await;
    a_part_of_a_row_stops_following(&moved).await;
    a_purged_binlog_means_a_new_import(&mut moved).await;
    an_open_writer_keeps_the_source_open(&moved).await;
    what_the_source_would_alter_is_refused(&moved).await;
    odd_values_are_refused_or_kept(&moved).await;
    triggers_are_set_aside_unnoticed(&moved).await;
    Vec::new()
}

async fn what_the_binlog_leaves_out_is_derived(moved: &Move) {
    let mut source = moved.direct().await;
    source
        .run("UPDATE parent SET id = 10 WHERE id = 1; DELETE FROM parent WHERE id = 2")
        .await;
    source.run("SET foreign_key_checks = 0; DELETE FROM parent WHERE id = 3; SET foreign_key_checks = 1").await;
    let rows = "SELECT id, parent FROM child ORDER BY 1; SELECT child FROM leaf ORDER BY 1; SELECT length(big) FROM parent";
    assert_eq!(moved.followed(rows).await, "1 10 3 3 1 NULL NULL 10000000");
    source
        .run("DELETE FROM child WHERE id = 3; UPDATE parent SET big = NULL")
        .await;
    for (id, end, expected) in [(1, "ROLLBACK", "0"), (2, "COMMIT", "1")] {
        source
            .run(&format!(
                "XA START 'x'; INSERT INTO tt VALUES ({id}); XA END 'x'; XA PREPARE 'x'"
            ))
            .await;
        moved
            .direct()
            .await
            .run(&format!("INSERT INTO Tt VALUES ({id})"))
            .await;
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        assert_eq!(
            answer(&moved.client().await, "SELECT count(*) FROM tt").await,
            "0"
        );
        source.run(&format!("XA {end} 'x'")).await;
        assert_eq!(moved.followed("SELECT count(*) FROM tt").await, expected);
    }
    source.run(r"SET sql_mode = ''; INSERT INTO parent (id, name, day) VALUES (4, 'a\0b', '0000-00-00'); TRUNCATE Tt").await;
    assert_eq!(
        moved
            .followed(r#"SELECT count(*), (SELECT count(*) FROM "Tt") FROM parent"#)
            .await,
        "2 0"
    );
    run(&moved.client().await, "CALL pyql.verify()").await;
}

async fn a_collation_does_not_hide_a_cascade(moved: &Move) {
    let mut source = moved.direct().await;
    let tables = "CREATE TABLE word (k varchar(9) PRIMARY KEY, e enum('a') CHARSET binary) CHARSET utf8mb4;
        CREATE TABLE uses (k varchar(9), FOREIGN KEY (k) REFERENCES word (k) ON DELETE CASCADE) CHARSET utf8mb4";
    source
        .run(&format!(
            "{tables}; INSERT INTO word VALUES ('e', 'a'), ('f', 'a')"
        ))
        .await;
    assert_eq!(moved.followed("SELECT count(*) FROM word").await, "2");
    source
        .run("INSERT INTO uses VALUES ('\u{e9}'), ('f'); DELETE FROM word WHERE k = 'e'")
        .await;
    assert_eq!(moved.followed("SELECT * FROM uses").await, "f");
}

async fn a_written_table_without_transactions_is_copied(moved: &Move) {
    let client = moved.client().await;
    let mut source = moved.direct().await;
    source
        .run("CREATE TABLE search (id int PRIMARY KEY) ENGINE = MyISAM")
        .await;
    let writing = async {
        loop {
            source
                .run("REPLACE INTO search VALUES (1); DO sleep(0.002)")
                .await;
        }
    };
    tokio::select! {
        () = run(&client, "CALL pyql.verify()") => {}
        () = writing => unreachable!(),
    }
    moved.direct().await.run("DROP TABLE search").await;
}

async fn a_statement_in_the_binlog_stops_following(moved: &Move) {
    let client = moved.client().await;
    moved.bed.mysql().run(
        "mysql", "CREATE DATABASE other; USE other; CREATE VIEW v AS SELECT * FROM rules.tt; SET binlog_format = STATEMENT; INSERT INTO v VALUES (3)",
    );
    becomes(&client, "SELECT error IS NOT NULL FROM pyql.source", "t").await;
    refused(failure(&client, "CALL pyql.cutover()").await, "55000");
    run(&client, "CALL pyql.reimport()").await;
    assert_eq!(moved.followed("SELECT count(*) FROM tt").await, "2");
}

async fn a_part_of_a_row_stops_following(moved: &Move) {
    let client = moved.client().await;
    // Whatever its result, it must not be shown for a later verification that fails.
    let _ = moved.step(&["verify"]);
    let update = "SET binlog_row_image = MINIMAL; UPDATE parent SET small = 5 WHERE id = 10";
    moved.bed.mysql().run("rules", update);
    becomes(
        &client,
        "SELECT error ~ 'parts of rows' FROM pyql.source",
        "t",
    )
    .await;
    let said = moved.step(&["verify"]).expect_err("it cannot catch up");
    assert!(!said.contains("CHECKSUM"), "{said}");
    run(&client, "CALL pyql.reimport()").await;
    let row = "SELECT small, name FROM parent WHERE id = 10";
    assert_eq!(moved.followed(row).await, "5 Ann");
}

async fn a_purged_binlog_means_a_new_import(moved: &mut Move) {
    moved.agent = None;
    let server = moved.bed.mysql();
    server.run("rules", "INSERT INTO tt VALUES (4); FLUSH BINARY LOGS");
    while server
        .rows("mysql", "SHOW BINARY LOGS")
        .expect("root may")
        .len()
        > 1
    {
        server.run(
            "mysql",
            "DO sleep(0.2); PURGE BINARY LOGS BEFORE now() + INTERVAL 1 DAY",
        );
    }
    moved.join(FOLLOW).await;
    becomes(&moved.client().await, "SELECT count(*) FROM tt", "3").await;
}

async fn an_open_writer_keeps_the_source_open(moved: &Move) {
    let client = moved.client().await;
    let mut open = moved.direct().await;
    let mut old = moved.direct().await;
    open.run("BEGIN; INSERT INTO tt VALUES (5)").await;
    refused(failure(&client, "CALL pyql.cutover()").await, "55P03");
    assert_eq!(answer(&client, PHASE).await, "following");
    open.run("COMMIT").await;
    old.run("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    run(&client, "CALL pyql.cutover()").await;
    assert!(
        old.answer("INSERT INTO tt VALUES (6)").await.is_err(),
        "an old snapshot does not pass the guard"
    );
    assert_eq!(answer(&client, "SELECT max(id) FROM tt").await, "5");
}

async fn what_the_source_would_alter_is_refused(moved: &Move) {
    let client = moved.client().await;
    for change in [
        "small = 128",
        "latin = '\u{20ac}\u{4e2d}'",
        "flags = 'b,a'",
        "name = 'ANN'",
        "name = '\u{c4}nn'",
        "name = 'Ann '",
    ] {
        refused(
            failure(&client, &format!("UPDATE parent SET {change} WHERE id = 4")).await,
            "23",
        );
    }
    refused(
        failure(&client, "INSERT INTO word VALUES ('\u{e4}'), ('a')").await,
        "23505",
    );
    refused(
        failure(&client, "ALTER TABLE parent ADD EXCLUDE (id WITH =)").await,
        "0A000",
    );
    run(
        &client,
        "UPDATE parent SET small = 127, latin = '\u{e4}', flags = 'a,b', code = 'x' WHERE id = 4",
    )
    .await;
    run(&client, "BEGIN; UPDATE parent SET name = 'x' WHERE id = 4; UPDATE parent SET name = 'y' WHERE id = 10;
        UPDATE parent SET name = 'Ann' WHERE id = 4; COMMIT").await;
    assert_eq!(
        moved.direct().await.run("SELECT count(*) FROM child").await,
        "1"
    );
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(answer(&client, STATE).await, "in_sync");
}

async fn odd_values_are_refused_or_kept(moved: &Move) {
    let client = moved.client().await;
    let nested = |depth| format!("(repeat('[', {depth}) || repeat(']', {depth}))::json");
    let point = r"'\x000000000101000000000000000000f03f0000000000000040'";
    for (column, kept, refusals) in [
        (
            "id",
            "'00000000-0000-8000-8100-000000000000'",
            &["'00000000-0000-8000-0100-000000000000'"][..],
        ),
        ("four", "'1.2.3.4'", &["'::1'", "'1.2.3.4/8'", "'x'"]),
        (
            "six",
            "'2001:db8::1'",
            &["'2001:0DB8::1'", "'1.2.3.4'", "'::1.2.3.4'"],
        ),
        ("six", "'::ffff:1.2.3.4'", &["'::ffff:102:304'"]),
        (
            "spot",
            point,
            &[
                r"'\x00'",
                &point.replace("0101", "0102"),
                &point.replace("40'", "'"),
            ],
        ),
        ("doc", &nested(31), &[&nested(32)]),
        (
            "doc",
            r#"'["\ud83d\ude00 \\ud800 [[", 1e999999]'"#,
            &[r#"'"\ud83d"'"#, r#"'"\uDC00"'"#],
        ),
        ("swedish", "'\u{e4}'", &["'\u{dc}'", "'\u{c6}'"]),
    ] {
        let insert = |value| format!("INSERT INTO odd ({column}) VALUES ({value})");
        run(&client, &insert(kept)).await;
        for value in refusals {
            refused(failure(&client, &insert(value)).await, "2");
        }
    }
    run(&client, "UPDATE odd SET four = '0.0.0.0'").await;
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(answer(&client, STATE).await, "in_sync");
}

async fn triggers_are_set_aside_unnoticed(moved: &Move) {
    let client = moved.client().await;
    let mut source = moved.direct().await;
    run(&client, "CALL pyql.cutback()").await;
    for (number, (table, event)) in [
        ("tt", "INSERT"),
        ("tt", "UPDATE"),
        ("child", "INSERT"),
        ("child", "UPDATE"),
    ]
    .iter()
    .enumerate()
    {
        source.run(&format!("CREATE TRIGGER t{number} BEFORE {event} ON {table} FOR EACH ROW SET NEW.id = NEW.id")).await;
    }
    for _ in 0..3 {
        run(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
        run(&client, "UPDATE tt SET id = id + 100").await;
        assert_eq!(answer(&client, STATE).await, "in_sync");
        run(&client, "CALL pyql.cutback()").await;
    }
    assert!(!crate::harness::sandbox::has_logged("is missing"));
}
