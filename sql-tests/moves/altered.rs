//! Schema changes in a followed source copy a table again only if they may have changed its rows.

use super::{FOLLOW, Kind, Move, failure};
use crate::harness::query::becomes;

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, n decimal(5,2)); CREATE TABLE bare (n int);
    CREATE TABLE other (id int PRIMARY KEY); INSERT INTO t VALUES (1, 1.25), (2, 2); INSERT INTO bare VALUES (1), (1), (2)";

const PARTITIONED: &str = "CREATE TABLE days (id int PRIMARY KEY) PARTITION BY LIST (id);
    CREATE TABLE day PARTITION OF days DEFAULT; INSERT INTO days VALUES (1)";

/// A table that is copied again gets a new oid.
const OIDS: &str =
    "SELECT oid FROM pg_class WHERE relname IN ('t', 'bare', 'day') ORDER BY relname";

/// Rows before, between and after new columns, and a default that does not last.
const BACKLOG: &str = "INSERT INTO t (id) VALUES (4); ALTER TABLE t ADD b int NOT NULL DEFAULT 5; INSERT INTO t (id, b) VALUES (5, 6);
    ALTER TABLE t ALTER b SET DEFAULT 7; ALTER TABLE t ADD c varchar(9) DEFAULT 'It''s', ADD d decimal(5,2) DEFAULT 1.5;
    UPDATE t SET c = NULL WHERE id = 2; UPDATE bare SET n = 3 WHERE n = 2; ALTER TABLE bare ADD e boolean DEFAULT true;
    DELETE FROM bare WHERE n = 1";

const IN_POSTGRES: &str = "COMMENT ON TABLE t IS 'noted'; CREATE TYPE mood AS ENUM ('a', 'b');
    ALTER TABLE t ADD f mood DEFAULT 'b', ADD g timestamptz DEFAULT now(), ADD h int[] DEFAULT '{1,2}';
    INSERT INTO days VALUES (2); ALTER TABLE days ADD i text NOT NULL DEFAULT ''; INSERT INTO days VALUES (3, 'x')";

const IN_MYSQL: &str = "ALTER TABLE t COMMENT 'noted'; ALTER TABLE t MODIFY n decimal(5,2) COMMENT 'price', ADD INDEX (n);
    ALTER TABLE t ADD f enum('a', 'b') NOT NULL AFTER d, ADD g datetime, ADD h json, ADD i bigint unsigned NOT NULL";

pub(crate) async fn columns(kind: Kind) -> Vec<String> {
    let mut moved = Move::new(kind, "altered", TABLES).await;
    let mut source = moved.direct().await;
    let (own, rewriting) = if kind == Kind::Postgres {
        source.run(PARTITIONED).await;
        (IN_POSTGRES, "ALTER TABLE t ADD r float8 DEFAULT random()")
    } else {
        (
            IN_MYSQL,
            "ALTER TABLE t MODIFY n decimal(5,0); ALTER TABLE t MODIFY n decimal(5,2)",
        )
    };
    moved.join(FOLLOW).await;
    let mut failures = Vec::new();
    let replaced = "ALTER TABLE bare ADD x int DEFAULT 1; INSERT INTO bare (x) VALUES (2); ALTER TABLE bare DROP x;
        ALTER TABLE bare ADD x int DEFAULT 3";
    for (script, is_backlog, keeps_rows) in [
        (
            "ALTER TABLE t ADD a int; INSERT INTO t VALUES (3, 3, 3)",
            false,
            true,
        ),
        (BACKLOG, true, true),
        (own, false, true),
        (&*format!("{rewriting}; {replaced}"), true, false),
    ] {
        let before = moved.followed(OIDS).await;
        if is_backlog {
            moved.agent = None;
        }
        source.run(script).await;
        if is_backlog {
            moved.join(FOLLOW).await;
            becomes(&moved.client().await, "CALL pyql.catch_up()", "").await;
        }
        if keeps_rows != (moved.followed(OIDS).await == before) {
            failures.push(format!("keeping the rows is not {keeps_rows}: {script}"));
        }
        let verified = failure(&moved.client().await, "CALL pyql.verify()").await;
        failures.extend(verified.err().map(|error| format!("{error}: {script}")));
    }
    let found =
        "SELECT obj_description('t'::regclass, 'pg_class'), sum(a), sum(b), count(c) FROM t";
    assert_eq!(moved.followed(found).await, "noted 3 26 4", "{failures:?}");
    failures
}
