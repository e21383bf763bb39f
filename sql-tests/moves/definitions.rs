//! No detail of a definition gets lost on its way through pyql. The oracle is the server's own catalog, or
//! the dump of a database that has got the same statements directly.

use std::process::Command;

use pyql_fixtures::{Mysql, Postgres};

use super::proxy::{Server, directly, superuser};
use super::{Kind, failure, output, refused};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::tests;

/// The objects of one schema, whose name takes the place of `S`.
const DETAILS: &str = "
    CREATE SCHEMA S;
    ALTER DEFAULT PRIVILEGES IN SCHEMA S GRANT USAGE ON TYPES TO clerk;
    CREATE FUNCTION S.seconds(time, time) RETURNS float8 LANGUAGE sql IMMUTABLE STRICT AS 'SELECT extract(epoch FROM $1 - $2)::float8';
    CREATE TYPE S.hours AS RANGE (subtype = time, subtype_diff = S.seconds);
    CREATE TYPE S.period AS RANGE (subtype = timestamp, subtype_diff = tsrange_subdiff);
    CREATE TYPE S.span AS RANGE (subtype = float8, subtype_diff = float8mi);
    CREATE TYPE S.mood AS ENUM ('calm');
    CREATE TABLE S.shifts (id int PRIMARY KEY, during S.hours);

    CREATE TABLE S.pair (a int, b int);
    CREATE STATISTICS S.together (ndistinct) ON a, b FROM S.pair;
    CREATE STATISTICS S.computed ON (a + b), b FROM S.pair;
    COMMENT ON STATISTICS S.together IS 'both';
    CREATE TABLE S.copied (first text, LIKE S.pair INCLUDING ALL);

    CREATE TABLE S.events (id int NOT NULL, day int NOT NULL, code int NOT NULL, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
    CREATE TABLE S.first_events PARTITION OF S.events FOR VALUES IN (1);
    CREATE TABLE S.second_events PARTITION OF S.events FOR VALUES IN (2);
    CREATE UNIQUE INDEX by_code ON S.events (code, day);
    ALTER TABLE S.first_events REPLICA IDENTITY USING INDEX first_events_code_day_idx, CLUSTER ON first_events_pkey;
    ALTER TABLE S.second_events REPLICA IDENTITY USING INDEX second_events_pkey";

/// A server prints this literal with a cast, which an import refuses.
const ROW_LITERAL: &str = "
    CREATE FUNCTION total(created.pair) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1.a + $1.b';
    CREATE TABLE sums (id int PRIMARY KEY, n int DEFAULT total('(1,2)'))";

fn details(schema: &str) -> String {
    DETAILS
        .replace("SCHEMA S", &format!("SCHEMA {schema}"))
        .replace(" S.", &format!(" {schema}."))
        .replace("(S.", &format!("({schema}."))
}

/// The statements of a dump. Their order depends on oids, and so they are sorted.
pub(super) fn dumped(url: &str, options: &[&str]) -> Vec<String> {
    let printed = output(
        Command::new(Postgres::program("pg_dump"))
            .args(options)
            .arg(url),
    );
    let printed = printed.unwrap_or_else(|said| panic!("{said}"));
    let lines = printed
        .lines()
        .filter(|line| !line.starts_with("--") && !line.contains("restrict "));
    let text = lines.collect::<Vec<_>>().join("\n");
    let mut statements: Vec<_> = text.split(";\n").map(|sql| sql.trim().to_owned()).collect();
    statements.sort();
    statements
}

/// Describes the statements that only one of two dumps has.
fn differences(name: &str, found: &[String], expected: &[String]) -> Vec<String> {
    let lacking = expected.iter().filter(|sql| !found.contains(sql));
    let added = found.iter().filter(|sql| !expected.contains(sql));
    let lacking = lacking.map(|sql| format!("{name} lacks {sql}"));
    lacking
        .chain(added.map(|sql| format!("{name} has {sql}")))
        .collect()
}

async fn details_in_postgresql() -> Vec<String> {
    let mut server = Server::start(Kind::Postgres).await;
    directly(&superuser(server.postgres()), "CREATE ROLE clerk").await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let oracle = server.create("oracle").await;
    directly(&source, &details("imported")).await;
    for schema in ["imported", "created"] {
        directly(&oracle, &details(schema)).await;
    }
    directly(&oracle, ROW_LITERAL).await;
    let expected = dumped(&oracle, &["--schema-only"]);

    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    for sql in details("created").split(";\n") {
        run(&client, sql).await;
    }
    run(&client, ROW_LITERAL).await;
    for ty in ["int4", "created.pair"] {
        let grant = format!("GRANT USAGE ON TYPE {ty} TO clerk");
        refused(failure(&client, &grant).await, "0A000");
    }
    refused(
        failure(&client, "DROP FUNCTION created.seconds").await,
        "2BP01",
    );
    let dropped = "CREATE FUNCTION days(date, date) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT ($1 - $2)::float8';
        CREATE TYPE stay AS RANGE (subtype = date, subtype_diff = days); DROP FUNCTION days CASCADE";
    run(&client, dropped).await;

    let mut wrong = differences("pyql", &dumped(&proxy.url(), &["--schema-only"]), &expected);
    proxy.await_sync().await;
    let data = format!("--data={}", proxy.data().display());
    proxy.release(&[&data]).expect("both are released");
    for (name, url) in [("the source", &source), ("the mirror", &mirror)] {
        wrong.extend(differences(
            name,
            &dumped(url, &["--schema-only"]),
            &expected,
        ));
    }
    wrong
}

/// The size of an index shows the `fillfactor` with which it was built.
async fn parameters_of_large_indexes() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let table = "CREATE TABLE big (id int PRIMARY KEY, a int, b int); INSERT INTO big SELECT n, n, n FROM generate_series(1, 30000) n;
        CREATE INDEX direct ON big (id) WITH (fillfactor = 20)";
    directly(&source, table).await;
    let size = |index: &str| format!("SELECT pg_relation_size('{index}')");
    let expected = directly(&source, &size("direct")).await;
    let proxy = Proxied::start(&source, &[&mirror]).await;
    let client = proxy.client().await;
    run(
        &client,
        "CREATE INDEX plain ON big (a) WITH (fillfactor = 20)",
    )
    .await;
    run(
        &client,
        "ALTER TABLE big ADD CONSTRAINT single UNIQUE (b) WITH (fillfactor = 20)",
    )
    .await;
    proxy.await_sync().await;
    for url in [&source, &mirror] {
        for index in ["plain", "single"] {
            assert_eq!(
                directly(url, &size(index)).await,
                expected,
                "{index} in {url}"
            );
        }
    }
}

async fn virtual_column() {
    let postgres = Postgres::of_version(18);
    let role = "CREATE ROLE app LOGIN; GRANT SET ON PARAMETER session_replication_role TO app";
    directly(&superuser(&postgres), role).await;
    let server = Server::Postgres(postgres);
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) VIRTUAL)";
    directly(&source, table).await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    let data = format!("--data={}", proxy.data().display());
    let said = proxy.release(&[&data]).expect("both are released");
    assert!(said.contains("VIRTUAL of column twice"), "{said}");
}

/// The index was created without strict mode, in which the server refuses it for the table's row.
async fn refused_undo() {
    let server = Mysql::start();
    let tables = "SET sql_mode = ''; CREATE TABLE t (id int PRIMARY KEY, s varchar(9), ratio float DEFAULT 1234.5677,
            n tinyint AS (length(s) * 100) VIRTUAL, KEY by_n (n));
        INSERT INTO t (id, s) VALUES (1, 'abc')";
    server.create("shop", tables);
    let started = Proxied::try_start(&server.url("shop"), &[], &["--accept=source-rules"]).await;
    let proxy = started.expect("it joins");
    let client = proxy.client().await;
    let inserted = "INSERT INTO t (id, s) VALUES (2, 'a') RETURNING ratio";
    assert_eq!(answer(&client, inserted).await, "1234.5677");

    let failing = "DROP INDEX by_n; CREATE TABLE y (k varchar(2000) PRIMARY KEY)";
    assert_eq!(answer(&client, failing).await, "54000");
    let next = "CREATE TABLE later (id int PRIMARY KEY)";
    refused(failure(&client, next).await, "by_n");
    run(&client, "DELETE FROM t WHERE id = 1").await;
    run(&client, next).await;
    let definition = server.run("shop", "SHOW CREATE TABLE t");
    assert!(definition.contains("KEY `by_n`"), "{definition}");
}

async fn conversions_in_sqlite() {
    let server = Server::start(Kind::File).await;
    let file = server.create("shop").await;
    let tables = "CREATE TABLE t (id integer PRIMARY KEY, body text, shown text, n int, code text DEFAULT (hex('A')), twice int AS (id * 2) VIRTUAL);
        CREATE TABLE u (id integer PRIMARY KEY, title text); CREATE VIEW inner_view AS SELECT id, hex(title) AS title FROM u; CREATE VIEW titles AS SELECT * FROM inner_view;
        CREATE VIRTUAL TABLE search USING fts5(body, content=t, content_rowid=id);
        CREATE VIRTUAL TABLE by_title USING fts5(title, content='titles', content_rowid=id);
        INSERT INTO t (id, body, shown) VALUES (1, 'a', 'b'); INSERT INTO u VALUES (1, 'c')";
    directly(&file, tables).await;
    let flags = ["--accept=source-rules,missing-objects"];
    let mut proxy = Proxied::try_start(&file, &[], &flags)
        .await
        .expect("it joins");
    let client = proxy.client().await;
    for (sql, named) in [
        (
            "ALTER TABLE t ALTER body TYPE text USING body || 'x'",
            "full-text index search",
        ),
        (
            "ALTER TABLE u ALTER title TYPE text USING title || 'x'",
            "full-text index by_title",
        ),
        (
            "ALTER TABLE t ALTER code TYPE int USING code::int",
            "column code has a default",
        ),
    ] {
        refused(failure(&client, sql).await, named);
    }
    for sql in [
        "ALTER TABLE t ALTER shown TYPE text USING shown || 'x'",
        "ALTER TABLE t ALTER code DROP DEFAULT, ALTER code TYPE int USING code::int",
        "ALTER TABLE t ALTER twice TYPE float8",
        "CREATE TABLE made (id uuid DEFAULT gen_random_uuid(), share float8 DEFAULT random(), token text DEFAULT md5(random()::text), \
         name text CHECK (name LIKE 'a_*\\%%' AND name NOT LIKE '%z'))",
    ] {
        run(&client, sql).await;
    }
    proxy.release(&[]).expect("it is released");
    let kinds =
        "SELECT name, hidden FROM pragma_table_xinfo('t') WHERE hidden OR dflt_value IS NOT NULL";
    assert_eq!(directly(&file, kinds).await, "twice 2");

    let rejoined = Proxied::try_start(&file, &[], &flags)
        .await
        .expect("it joins again");
    let client = rejoined.client().await;
    let inserted =
        "INSERT INTO made (name) VALUES ('ab*%c') RETURNING length(id), share < 1, length(token)";
    assert_eq!(answer(&client, inserted).await, "36 t 32");
    let checks =
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'made_name_check'";
    let check = answer(&client, checks).await;
    assert!(
        check.contains("'a_*\\%%'") && check.contains("'%z'"),
        "{check}"
    );
}

tests! {
    #![ignore = "run by ./test"]
    details_of_definitions_reach_source_mirror_and_dump: details_in_postgresql().await,
    index_of_a_large_table_is_built_with_its_parameters: parameters_of_large_indexes().await,
    index_that_an_undo_cannot_create_is_not_forgotten: refused_undo().await,
    sqlite_keeps_what_a_conversion_does_not_name: conversions_in_sqlite().await,
}

tests! {
    #![ignore = "run by ./test all"]
    release_names_a_virtual_column_of_postgresql_18_nightly: virtual_column().await,
}
