//! A database's own types are imported. It leaves with them, and joins another data cluster.

use crate::harness::query::{answer, becomes, check, run};
use crate::harness::testbed::Testbed;

const TABLES: &str = r#"
CREATE EXTENSION citext; CREATE EXTENSION hstore;
CREATE TYPE mood AS ENUM ('sad', 'it''s ok'); ALTER TYPE mood ADD VALUE 'bad' BEFORE 'sad'; COMMIT;
CREATE DOMAIN few AS int NOT NULL DEFAULT 2 CHECK (VALUE < 5); COMMENT ON DOMAIN few IS 'small';
CREATE DOMAIN flag AS bool; CREATE DOMAIN code AS char(3); CREATE DOMAIN unused AS polygon;
CREATE TYPE "A Pack" AS (m mood[], at timestamptz, raw bytea, c char(2), x numeric(4, 2), f float8);
CREATE TABLE t (id int, twice int GENERATED ALWAYS AS (id * 2) STORED, m mood DEFAULT 'sad', n few,
    ns few[], f flag, c code, p "A Pack", ps "A Pack"[], mail citext UNIQUE CHECK (mail <> 'x'), h hstore, v text,
    PRIMARY KEY (id) INCLUDE (v));
CREATE INDEX wide ON t (v text_pattern_ops) INCLUDE (id);
INSERT INTO t (id, m, ns, f, c, p, mail, h) VALUES
    (1, 'it''s ok', '{1,2}', true, 'a', ('{sad,NULL}', '2020-01-01 10:00+02', 'a', 'b', 1.5, 0.1), 'Ann@X', 'bb=>1, a=>NULL'),
    (2, 'bad', NULL, NULL, NULL, '(,,,,,)', NULL, ''), (3, NULL, '{}', false, '', NULL, '', NULL);
UPDATE t SET ps = ARRAY[p, NULL];
ALTER TABLE t ADD ip inet DEFAULT '10.1.2.3/8' CHECK (ip << '0/0'),
    ADD during tstzmultirange DEFAULT '{[2020-01-01 10:00+00,)}', ADD flags bit(3)[] DEFAULT '{101}', ADD price money DEFAULT 1.5,
    ADD page xml DEFAULT '<a/>', ADD place point DEFAULT '(1,2)', ADD saved tsquery DEFAULT 'a <-> !b',
    ADD words tsvector GENERATED ALWAYS AS (to_tsvector('english', id::text || ' cats')) STORED;
CREATE INDEX ON t USING gin (words);
CREATE TABLE later (m mood PRIMARY KEY); INSERT INTO later VALUES ('bad');
CREATE SCHEMA more; CREATE TABLE more.aside (a int)"#;

/// What the database and the data clusters must answer alike.
const STATE: &str = "SELECT * FROM t ORDER BY m, id; SELECT id FROM t WHERE mail = 'ann@x';
    SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
    SELECT pg_get_indexdef('wide'::regclass), pg_get_indexdef('t_pkey'::regclass), obj_description('few'::regtype, 'pg_type')";

const WRITES: [(&str, &str); 5] = [
    ("SELECT * FROM later", "bad"),
    (
        "INSERT INTO t (id) VALUES (4) RETURNING twice, m, n",
        "8 sad 2",
    ),
    ("INSERT INTO t (id, n) VALUES (5, 5)", "23514"),
    ("INSERT INTO t (id, mail) VALUES (5, 'ANN@X')", "23505"),
    (
        "ALTER TYPE mood ADD VALUE 'new'; INSERT INTO t (id, m) VALUES (5, 'new')",
        "",
    ),
];

pub(crate) async fn types_are_imported() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let mut wrong = Vec::new();
    let database = testbed.create("typed", TABLES).await;
    run(&database, STATE).await;
    let state = answer(&database, STATE).await;
    let mut tried = testbed.serve(
        &format!("postgres://test@127.0.0.1:{}/typed", testbed.port()),
        "typed",
        &[
            "--action=test",
            "--cluster-svc=127.0.0.1:1",
            "--database=typed",
        ],
    );
    // Only an agent that joins nothing says this.
    tried.says("No user can log in").await?;
    drop(tried);
    let agent = testbed.join("typed", &["--action=init"]).await?;
    let client = testbed.client("typed").await;
    check(&client, &[(STATE, &state)], &mut wrong).await;
    check(&client, &WRITES, &mut wrong).await;
    testbed.is_in_sync("typed").await?;
    let state = answer(&client, STATE).await;
    let endpoint = answer(
        &client,
        "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'",
    )
    .await;
    run(&client, &format!("CALL pyql.remove('{endpoint}')")).await;
    becomes(&database, "SELECT to_regnamespace('pyql')", "NULL").await;
    check(&database, &[(STATE, &state)], &mut wrong).await;
    drop(agent);
    let _agent = testbed
        .join_as("typed", "second", &["--action=init"])
        .await?;
    check(
        &testbed.client("second").await,
        &[(STATE, &state)],
        &mut wrong,
    )
    .await;
    Ok(wrong)
}
