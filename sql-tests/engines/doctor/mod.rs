//! `pyql doctor` reports what a join does, and its statements mend what is refused.

use std::process::Command;

use crate::harness::query::{answer, run};
use crate::harness::testbed::{Engine, Testbed};

const INIT: &str = "--action=init";

/// Parts of the report about `doctor/carried.sql`.
const NOTED: [&str; 10] = [
    "table Numbers (ID bigint, tiny smallint, medium integer, filled bigint, huge numeric(20,0), flag boolean, level smallint,",
    "column size of table texts is limited: the enum type texts_size",
    "column zero of table times is altered: NULL takes the place",
    "index name of table texts is altered: it is named texts_name",
    "index words of table texts is ignored",
    "table keyless is limited: MyISAM",
    "table digits is altered: its partitions",
    "column made of table times is altered: its default is in each client's TimeZone",
    "table copies (file numeric(20,0))",
    "procedure idle is not carried",
];

/// A part of each refusal of `doctor/refused.sql`.
const REFUSED: [&str; 4] = [
    "column faces of table bad: it has values",
    "table merged: its engine",
    "table special: it",
    "name a_name_with_sixty_four",
];

/// What else it says of that file.
const LEFT_OUT: [&str; 6] = [
    "default of column hashed of table bad is not carried",
    "constraint mail of table bad is not carried",
    "constraint loose of table children is not carried",
    "constraint gone of table children: only one of its two tables",
    "AUTO_INCREMENT of column n of table grouped",
    "trigger audit of table bad is removed from the source",
];

/// Mends what the report has no statement for.
const BY_HAND: &str =
    "SET sql_mode = 'ALLOW_INVALID_DATES'; ALTER TABLE children DROP FOREIGN KEY gone;
    ALTER TABLE bad DROP a_name_with_sixty_four_characters_which_is_one_more_than_allowed";

/// Statements for the data cluster, and their answers.
const ANSWERS: [(&str, &str); 15] = [
    (
        "INSERT INTO files SELECT id FROM hashes RETURNING hash",
        "18446744073709551615",
    ),
    (
        "SELECT changed FROM bad UNION SELECT changed FROM children",
        "2020-01-01 00:00:00",
    ),
    (
        "SELECT * FROM \"Numbers\"",
        "1 -128 16777215 42 18446744073709551615 f 2 f 1023 18446744073709551615 2155 1.50 1.2345678 1.1 -192.00 -3",
    ),
    (
        "INSERT INTO \"Numbers\" (tiny) VALUES (3) RETURNING \"ID\", filled, flag, one, bits, total",
        "100 7 t t 5 4.50",
    ),
    (
        "SELECT obj_description('\"Numbers\"'::regclass), col_description('\"Numbers\"'::regclass, 12)",
        "it's numbers in €",
    ),
    (
        "SELECT latin, three, size, tags, doc, label FROM texts WHERE code = 'a'",
        "é€ ü  a\\b b,c {\"a\": 1} a é'",
    ),
    (
        "INSERT INTO texts (code) VALUES ('C') RETURNING said, lower(word), size, tags, fixed, raw, doc, length(token)",
        "it's \\ é😀 null small a,c \\x610000 \\xff00 [] 36",
    ),
    ("SELECT code FROM texts ORDER BY size", "C b a"),
    (
        "SELECT day, zero IS NULL, exact, changed, clock, span FROM times",
        "2024-02-29 t 9999-12-31 23:59:59.999999 2024-01-01 10:00:00+00 23:59:59.5 -838:59:59",
    ),
    (
        "INSERT INTO times (day, number) VALUES ('2024-01-01', 1) RETURNING zero IS NULL, changed <= now(), made <= now()",
        "t t t",
    ),
    (
        "SELECT length(spot), id, address FROM places",
        "25 123e4567-e89b-12d3-a456-426614174000 ::1",
    ),
    ("SELECT count(*), sum(n) FROM keyless", "10000 45000"),
    ("SELECT count(*) FROM merged", "10000"),
    ("SELECT day IS NULL, nul, faces FROM bad", "t é␀b 😀"),
    ("SELECT lower(max(spelled)) FROM children", "abc"),
];

/// Changes that the data cluster refuses, and their SQLSTATEs.
const VIOLATIONS: [(&str, &str); 14] = [
    ("\"Numbers\" SET tiny = 129", "23514"),
    ("\"Numbers\" SET filled = -1 WHERE \"ID\" = 1", "23514"),
    ("\"Numbers\" SET bits = 1024", "23514"),
    ("\"Numbers\" SET born = 1900", "23514"),
    ("\"Numbers\" SET price = -1", "23514"),
    ("\"Numbers\" SET tiny = 6", "23514"),
    ("texts SET three = repeat('é', 128)", "23514"),
    ("texts SET word = 'longer'", "23514"),
    ("texts SET raw = 'longer'", "23514"),
    ("texts SET size = 'other'", "22P02"),
    ("texts SET tags = 'a,d'", "23514"),
    ("texts SET said = 'tschü!'", "23514"),
    ("texts SET latin = 'é€x' WHERE code = 'b'", "23505"),
    ("times SET numbers_id = 2", "23503"),
];

/// Runs the doctor, checks its exit code, and returns all that it has printed.
pub(super) fn doctor(url: &str, code: i32) -> String {
    let output = Command::new(crate::program())
        .args(["doctor", "--db", url])
        .output()
        .expect("pyql starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn refusals(report: &str) -> Vec<&str> {
    let lines = report
        .lines()
        .skip_while(|line| *line != "Refused:")
        .skip(1);
    lines.map_while(|line| line.strip_prefix("  ")).collect()
}

fn statements(report: &str) -> Vec<&str> {
    refusals(report)
        .iter()
        .filter_map(|refusal| Some(refusal.split_once(" Run: ")?.1))
        .collect()
}

fn assert_has(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "{missing:#?} missing in {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn mysql_schemas_are_fixed_and_imported() {
    let testbed = Testbed::with(Engine::Mysql).await;
    let server = testbed.mysql();
    let url = testbed.mysql().url("shop");
    server.create("shop", include_str!("carried.sql"));
    let tables = server.run("shop", "SHOW TABLES");
    assert_has(&doctor(&url, 0), &NOTED);
    assert_eq!(server.run("shop", "SHOW TABLES"), tables);

    server.run("shop", include_str!("refused.sql"));
    let report = doctor(&url, 1);
    assert_has(&report, &REFUSED);
    assert_has(&report, &LEFT_OUT);
    assert_eq!(refusals(&report).len(), REFUSED.len(), "{report}");
    let said = testbed
        .join("shop", &[INIT])
        .await
        .err()
        .expect("it is refused");
    assert_has(&said, &refusals(&report));
    for sql in statements(&report) {
        server.run("shop", sql);
    }
    server.run("shop", BY_HAND);
    doctor(&url, 0);
    let mut agent = testbed
        .join("shop", &[INIT, "--accept=source-rules"])
        .await
        .expect("it joins");
    agent
        .says(NOTED[2])
        .await
        .expect("the join reports the same");
    let client = testbed.client("shop").await;
    run(&client, "SET timezone = 'UTC'").await;
    let mut wrong = Vec::new();
    crate::harness::query::check(&client, &ANSWERS, &mut wrong).await;
    for (change, state) in VIOLATIONS {
        crate::harness::query::check(&client, &[(&format!("UPDATE {change}"), state)], &mut wrong)
            .await;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    testbed
        .is_in_sync("shop")
        .await
        .expect("it becomes a replica");
    assert_eq!(
        server.run(
            "shop",
            "SELECT count(*) FROM texts; SELECT count(*) FROM few"
        ),
        "3 3"
    );

    no_write_is_lost(&testbed).await;
    requirements_are_mended(&testbed);
}

/// A program writes until the guard refuses it.
async fn no_write_is_lost(testbed: &Testbed) {
    let tables = "CREATE TABLE visits (id int AUTO_INCREMENT PRIMARY KEY);
        DELIMITER //
        CREATE PROCEDURE visit() LOOP INSERT INTO visits VALUES (NULL); DO sleep(0.001); END LOOP//";
    let server = testbed.mysql();
    server.create("busy", tables);
    let mut writer = server
        .client("mariadb")
        .args(["busy", "-e", "CALL visit"])
        .spawn()
        .expect("the client starts");
    let _agent = testbed.join("busy", &[INIT]).await.expect("it joins");
    assert!(!writer.wait().expect("it ends").success());
    assert_eq!(testbed.differences("busy", &["visits"]).await, [""; 0]);
}

fn requirements_are_mended(testbed: &Testbed) {
    let server = testbed.mysql();
    let weak = "CREATE USER weak@localhost IDENTIFIED BY 'sesame'; GRANT SELECT ON plain.* TO weak@localhost;
        SET GLOBAL max_allowed_packet = 1048576; SET GLOBAL read_only = ON";
    server.create("plain", weak);
    let url = server.url("plain").replace("root", "weak:sesame");
    let report = doctor(&url, 1);
    assert_has(&report, &["max_allowed_packet", "read-only"]);
    server.run("plain", &statements(&report).concat());
    let report = doctor(&url, 1);
    assert_has(
        &report,
        &["GRANT INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, LOCK TABLES ON"],
    );
    server.run("plain", &statements(&report).concat());
    assert_has(&doctor(&url, 0), &["may not create triggers"]);
    assert!(!(report + &doctor(&url.replace("sesame", "sesame2"), 1)).contains("sesame"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn postgresql_and_sqlite_are_fixed() {
    let testbed = Testbed::start().await;
    let tables = "CREATE UNLOGGED TABLE \"T\" (a int, p polygon); CREATE VIEW v AS SELECT a FROM \"T\";
        CREATE TABLE u (a int PRIMARY KEY, EXCLUDE (a WITH =)); CREATE TABLE heir () INHERITS (u);
        CREATE SCHEMA o; CREATE TABLE o.child (a int REFERENCES u); CREATE PUBLICATION p FOR TABLE ONLY u;
        ALTER TABLE \"T\" FORCE ROW LEVEL SECURITY, ADD CHECK (a > 0) NOT VALID;
        CREATE TRIGGER g BEFORE UPDATE ON u FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        CREATE RULE r AS ON DELETE TO u DO INSTEAD NOTHING";
    let database = testbed.create("old", tables).await;
    let url = Engine::Postgres.url(testbed.port(), "old");
    assert_has(
        &doctor(&url, 0),
        &[
            "table o.child",
            "rule r of table u is not carried",
            "table T is not followed",
        ],
    );
    run(
        &database,
        "CREATE TABLE huge AS SELECT repeat('x', 40000000) AS a",
    )
    .await;
    assert_has(&doctor(&url, 1), &["table huge: it has a row of more than"]);

    let path = testbed.directory.path().join("file.db");
    let url = format!("sqlite:{}", path.display());
    doctor(&url, 1);
    assert!(!path.exists());
    let file = rusqlite::Connection::open(&path).expect("a file can be made");
    let change = |sql: &str| file.execute_batch(sql).expect(sql);
    change(
        "CREATE TABLE t (a INT PRIMARY KEY CHECK (abs(a) < 9), b TEXT AS ('no. ' || (a / 2)), c TEXT AS (hex(a)), d INT REFERENCES t);
        CREATE TABLE timers (interval INT CHECK (interval > 0));
        CREATE UNIQUE INDEX i ON t (a) WHERE a > 0; CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END",
    );
    change("INSERT INTO t VALUES (5, 5)");
    assert_has(
        &doctor(&url, 0),
        &[
            "generated column c of table t is not carried",
            "trigger g of table t is not carried",
        ],
    );
    drop(file);
    doctor(&url, 0);
    let _agent = testbed
        .join_at(&url, "file", "file", &[INIT, "--accept=source-rules"])
        .await
        .expect("it joins");
    let client = testbed.client("file").await;
    run(&client, "INSERT INTO t (a) VALUES (7)").await;
    assert_eq!(
        answer(&client, "SELECT b FROM t ORDER BY a").await,
        "no. 2 no. 3"
    );
}
