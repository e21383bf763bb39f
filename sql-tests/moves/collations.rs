//! A source's collations give the same answers in the data cluster, and after a hand-over.

use super::{FOLLOW, Kind, Move, failure, refused};
use crate::harness::query::{answer, run};
use crate::harness::testbed::Engine;

const POSTGRES: &str = r#"
    CREATE EXTENSION unaccent;
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE DOMAIN german AS text COLLATE "de-x-icu"; CREATE TYPE span AS RANGE (subtype = float8);
    CREATE TEXT SEARCH CONFIGURATION plain (COPY = french);
    ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR word WITH unaccent, french_stem;
    CREATE TABLE words (id int PRIMARY KEY, word text, german german, bytes text COLLATE "C", mail varchar(9) COLLATE caseless UNIQUE, span span);
    CREATE INDEX ON words (word COLLATE "en-x-icu"); CREATE STATISTICS both_words ON word, german FROM words;
    CREATE TABLE sizes (word text, size int GENERATED ALWAYS AS (length(word)) STORED, later int);
    CREATE TABLE codes (code text COLLATE caseless PRIMARY KEY);
    CREATE TABLE parts (name text) PARTITION BY RANGE (name); CREATE TABLE rest PARTITION OF parts DEFAULT;
    CREATE TABLE early PARTITION OF parts FOR VALUES FROM ('a') TO ('N'); INSERT INTO parts VALUES ('B'), ('m'), ('o'), ('ä');
    INSERT INTO words SELECT n, w, w, w, w || n, span(n, 9) FROM unnest(ARRAY['z', 'Ä', 'B', 'a']) WITH ORDINALITY AS u (w, n);
    INSERT INTO codes VALUES ('Ab')"#;

const QUERIES: &str = "
    SELECT word FROM words ORDER BY 1; SELECT german FROM words ORDER BY 1; SELECT bytes FROM words ORDER BY 1;
    SELECT span FROM words WHERE mail = 'b3'; SELECT count(*) FROM codes WHERE code = 'aB';
    SELECT name FROM parts WHERE name IN ('B', 'm') ORDER BY 1; SELECT name FROM parts WHERE name > 'n' ORDER BY 1;
    SELECT to_tsvector('plain', 'Hôtels'); SELECT stxname FROM pg_statistic_ext";

pub(crate) async fn collations_of_postgres() -> Vec<String> {
    let mut moved = Move::new(Kind::Postgres, "unused", "").await;
    moved.bed.require_icu().await;
    let create =
        "CREATE DATABASE swedish OWNER app TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'";
    run(&moved.bed.database("postgres").await, create).await;
    moved.name = "swedish";
    let mut source = moved.direct().await;
    source.run(POSTGRES).await;
    let report = moved.doctor().expect("nothing is refused");
    let lost: Vec<_> = report
        .lines()
        .filter(|line| line.contains("not carried"))
        .collect();
    assert!(lost.len() == 1 && lost[0].contains("code"), "{report}");
    moved.join(FOLLOW).await;
    source
        .run("INSERT INTO words VALUES (5, 'ö', 'ö', 'ö', 'ö')")
        .await;
    assert_eq!(moved.followed(QUERIES).await, source.run(QUERIES).await);

    let client = moved.client().await;
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "--accept source-rules",
    );
    run(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    refused(
        failure(&client, r#"CREATE TABLE lacking (a text COLLATE "fo_FO")"#).await,
        "0A000",
    );
    refused(
        failure(&client, "INSERT INTO words (id, mail) VALUES (6, 'A4')").await,
        "23505",
    );
    let changes = r#"CREATE COLLATION numbers (provider = icu, locale = 'und-u-kn');
        ALTER TABLE words ADD code text COLLATE numbers, ALTER mail TYPE varchar(20) COLLATE caseless, ALTER bytes TYPE text COLLATE "en-x-icu";
        ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR word WITH unaccent, simple;
        UPDATE words SET code = 'a' || id * 4"#;
    run(&client, changes).await;
    let queries = format!("{QUERIES}; SELECT code FROM words ORDER BY 1");
    let expected = answer(&client, &queries).await;
    assert_eq!(source.run(&queries).await, expected);
    run(&client, "CALL pyql.cutback()").await;
    assert_eq!(moved.followed(&queries).await, expected);

    a_hand_over_keeps_them(&moved, &queries, &expected).await;
    Vec::new()
}

async fn a_hand_over_keeps_them(moved: &Move, queries: &str, expected: &str) {
    let client = &moved.client().await;
    let target = moved
        .bed
        .join_new(Engine::Postgres, "target", "swedish", &[])
        .await;
    let _target = target.expect("it joins");
    run(client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    moved
        .bed
        .is_in_sync("swedish")
        .await
        .expect("all are in sync");
    moved.remove().await;
    let endpoint = answer(
        client,
        "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'",
    )
    .await;
    moved
        .step(&["hand-over", &endpoint])
        .expect("it is handed over");
    assert_eq!(
        answer(&moved.bed.database("target").await, queries).await,
        expected
    );
    let generated = "INSERT INTO sizes (word) VALUES ('abc') RETURNING size";
    assert_eq!(
        answer(&moved.bed.database("target").await, generated).await,
        "3"
    );
}

const MYSQL: &str = "
    CREATE TABLE words (id int PRIMARY KEY, general varchar(9) COLLATE utf8mb3_general_ci UNIQUE, modern text COLLATE utf8mb4_unicode_ci,
        swedish char(9) COLLATE utf8mb4_swedish_ci, KEY (swedish));
    CREATE TABLE towns (id int PRIMARY KEY, name varchar(9) COLLATE utf8mb4_turkish_ci UNIQUE, owner varchar(9) COLLATE utf8mb4_unicode_ci UNIQUE);
    INSERT INTO towns VALUES (1, 'Isparta', 'O''Brien'), (2, 'isparta', 'O’Brien');
    CREATE VIEW listed AS SELECT group_concat(DISTINCT general) AS all_words FROM words WHERE general = modern AND id = 1;
    INSERT INTO words VALUES (1, 'José', 'José', 'José'), (2, 'Straße', 'Straße', 'Straße'), (3, 'strasse', 'strasse', 'strasse'),
        (4, 'Äpfel', 'Äpfel', 'Äpfel'), (5, 'zoo', 'zoo', 'zoo'), (6, '', '', ''),
        (8, 'Łoś', 'Łoś', 'Łoś'), (9, 'Los', 'Los', 'Los')";

pub(crate) async fn collations_of_mysql() -> Vec<String> {
    let mut moved = Move::new(Kind::Mysql, "words", MYSQL).await;
    let report = moved.doctor().expect("nothing is refused");
    assert!(!report.contains("not carried"), "{report}");
    moved.join(FOLLOW).await;
    let client = moved.client().await;
    let mut source = moved.direct().await;
    run(&client, "CALL pyql.catch_up()").await;
    for column in ["general", "modern", "swedish"] {
        let queries = format!(
            "SELECT id FROM words ORDER BY {column}, id; SELECT count(DISTINCT {column}) FROM words;
             SELECT id FROM words WHERE {column} IN ('JOSE ', 'apfel', 'strasse') ORDER BY 1;
             SELECT id FROM words WHERE {column} LIKE '%a_f%' OR {column} LIKE 'JOSE' ORDER BY 1;
             SELECT replace({column}, 'o', '0') FROM words WHERE {column} > 'y' AND id < 8 ORDER BY id"
        );
        assert_eq!(
            answer(&client, &queries).await,
            source.run(&queries).await,
            "{column}"
        );
    }
    assert_eq!(answer(&client, "SELECT * FROM listed").await, "José");
    run(&client, "CALL pyql.cutover()").await;
    for values in ["'ısparta', 'x'", "'x', 'O’Brien\u{a0}'"] {
        let insert = format!("INSERT INTO towns VALUES (3, {values})");
        refused(failure(&client, &insert).await, "23505");
    }
    refused(
        failure(
            &client,
            "INSERT INTO words (id, general) VALUES (7, 'ŻOO ')",
        )
        .await,
        "23505",
    );
    refused(
        failure(
            &client,
            r#"ALTER TABLE words ADD more text COLLATE "de-x-icu""#,
        )
        .await,
        "0A000",
    );
    run(&client, "CREATE INDEX later ON words (general, id); UPDATE words SET general = 'JOSE' WHERE general = 'josé'").await;
    run(&client, "CALL pyql.verify()").await;
    assert_eq!(
        source.run("SELECT general FROM words WHERE id = 1").await,
        "JOSE"
    );
    Vec::new()
}
