//! The limits on the size of rows and of index entries, for every kind of write.

use bytes::Bytes;
use futures::SinkExt;
use tokio_postgres::Client;

use super::proxy::{Server, directly};
use super::{Kind, Move, PHASE, STATE};
use crate::harness::proxied::{Proxied, connect, proxy_command};
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::tests;

/// 12 kB that PostgreSQL cannot compress.
const NOISE: &str = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 375) i)";

const INDEXED: &str = "
    CREATE FUNCTION is_open(state int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN state = 3; END';
    CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE TABLE partial (id int PRIMARY KEY, body text, state int, closed int DEFAULT 1);
    CREATE INDEX ON partial (body) WHERE state = 1;
    CREATE UNIQUE INDEX ON partial (body) WHERE state = 2;
    CREATE INDEX ON partial (body) WHERE is_open(state);
    CREATE TABLE nulls (id int PRIMARY KEY, body text, shown int);
    CREATE INDEX ON nulls (body) WHERE shown IS NOT NULL;
    CREATE TABLE kinds (numbers int[], words text[], document jsonb, number numeric, fast text COMPRESSION lz4,
        ranged text, hashed text, folded text COLLATE ci UNIQUE, EXCLUDE USING hash (lower(hashed) WITH =));
    CREATE INDEX ON kinds (numbers);
    CREATE INDEX ON kinds (words);
    CREATE INDEX ON kinds (document);
    CREATE INDEX ON kinds (number);
    CREATE INDEX ON kinds (fast);
    CREATE INDEX ON kinds USING brin (ranged)";

/// Statements with PostgreSQL's answers. `$noise` stands for [`NOISE`].
const INDEX_WRITES: &[(&str, &str)] = &[
    (
        "INSERT INTO partial VALUES (1, $noise, 0), (2, $noise, NULL), (3, 'short', 1)",
        "",
    ),
    ("INSERT INTO partial VALUES (4, $noise, 1)", "54000"),
    ("INSERT INTO partial VALUES (4, $noise, 2)", "54000"),
    ("INSERT INTO partial VALUES (4, $noise, 3)", "54000"),
    ("UPDATE partial SET state = 1 WHERE id = 1", "54000"),
    ("UPDATE partial SET state = 2", "54000"),
    ("UPDATE partial SET state = 3 WHERE id = 1", "54000"),
    (
        "CREATE INDEX ON partial (body) WHERE is_open(state + 3)",
        "54000",
    ),
    (
        "CREATE INDEX ON partial (body) WHERE is_open(state - 1)",
        "",
    ),
    ("UPDATE partial SET body = $noise WHERE id = 3", "54000"),
    (
        "UPDATE partial SET body = $noise, state = 0 WHERE id = 3",
        "",
    ),
    (
        "UPDATE partial SET body = 'short', state = 1 WHERE id = 2",
        "",
    ),
    ("CREATE INDEX ON partial (body) WHERE state = 0", "54000"),
    ("CREATE INDEX ON partial (body) WHERE closed IS NULL", ""),
    ("UPDATE partial SET closed = NULL WHERE id = 1", "54000"),
    (
        "CREATE INDEX ON partial (body) WHERE length(body) < 100",
        "",
    ),
    ("INSERT INTO nulls VALUES (1, $noise, NULL)", ""),
    ("UPDATE nulls SET shown = 1 WHERE id = 1", "54000"),
    (
        "INSERT INTO kinds (numbers) SELECT array_agg(i * 1234567) FROM generate_series(1, 668) i",
        "",
    ),
    (
        "INSERT INTO kinds (numbers) SELECT array_agg(i * 1234567) FROM generate_series(1, 669) i",
        "54000",
    ),
    (
        "INSERT INTO kinds (numbers) VALUES (array_fill(7, ARRAY[5000]))",
        "",
    ),
    (
        "INSERT INTO kinds (words) VALUES (array_fill('word'::text, ARRAY[2000]))",
        "",
    ),
    ("INSERT INTO kinds (words) VALUES (ARRAY[$noise])", "54000"),
    (
        "INSERT INTO kinds (document) VALUES (jsonb_build_object('a', repeat('x', 12000)))",
        "",
    ),
    (
        "INSERT INTO kinds (document) SELECT jsonb_agg(jsonb_build_object('kind', 'item', 'n', i % 5)) FROM generate_series(1, 500) i",
        "",
    ),
    (
        "INSERT INTO kinds (document) SELECT jsonb_agg(i * 1234567) FROM generate_series(1, 1500) i",
        "54000",
    ),
    (
        "INSERT INTO kinds (document) VALUES (to_jsonb($noise))",
        "54000",
    ),
    (
        "INSERT INTO kinds (number) VALUES (repeat('1234', 5000)::numeric)",
        "",
    ),
    ("INSERT INTO kinds (fast) VALUES (repeat('x', 400000))", ""),
    (
        "INSERT INTO kinds (fast) VALUES (repeat('x', 800000))",
        "54000",
    ),
    ("INSERT INTO kinds (fast) VALUES ($noise)", "54000"),
    ("INSERT INTO kinds (ranged) VALUES (left($noise, 4000))", ""),
    ("INSERT INTO kinds (ranged) VALUES ('z' || $noise)", "54000"),
    ("INSERT INTO kinds (hashed) VALUES ($noise)", ""),
    ("INSERT INTO kinds (folded) VALUES (left($noise, 2690))", ""),
    ("INSERT INTO kinds (folded) VALUES ($noise)", "54000"),
];

/// Fails if a replica has needed a repair, or has other rows.
async fn expect_equal_replicas(proxy: &Proxied) {
    proxy.await_sync().await;
    run(&proxy.client().await, "CALL pyql.verify()").await;
    let log = proxy.log.text();
    let mut departures = log.lines().filter(|line| line.contains(": out of sync "));
    assert!(
        departures.all(|line| line.contains("it is silent")),
        "{log}"
    );
}

async fn index_entries() -> Vec<String> {
    let server = Server::start(Kind::Postgres).await;
    let plain = connect(&server.create("plain").await).await;
    if answer(&plain, INDEXED).await == "0A000" {
        pyql_fixtures::skip("PostgreSQL was built without ICU or LZ4");
    }
    let source = server.create("shop").await;
    directly(&source, INDEXED).await;
    let proxy = Proxied::start(&source, &[&server.create("copy").await]).await;
    let client = proxy.client().await;
    let mut wrong = Vec::new();
    for (sql, expected) in INDEX_WRITES {
        let sql = sql.replace("$noise", NOISE);
        assert_eq!(answer(&plain, &sql).await, *expected, "{sql}");
        // The source sees a transaction only at its commit, so the first answer is pyql's own.
        let uncommitted = format!("BEGIN; {sql}");
        let steps = [
            (&*uncommitted, *expected),
            ("ROLLBACK", ""),
            (&*sql, *expected),
        ];
        check(&client, &steps, &mut wrong).await;
    }
    expect_equal_replicas(&proxy).await;
    wrong
}

async fn long_values_in_mysql() -> Vec<String> {
    let server = Server::start(Kind::Mysql).await;
    let source = server.create("shop").await;
    let table = "CREATE TABLE t (id int PRIMARY KEY, title varchar(768), body text, KEY (title)) CHARSET utf8mb4";
    directly(&source, table).await;
    let proxy = Proxied::start(&source, &[&server.create("copy").await]).await;
    let insert = format!("INSERT INTO t VALUES (1, repeat('😀', 768), {NOISE})");
    let steps = [
        (&*insert, ""),
        ("CREATE INDEX ON t (body)", ""),
        ("UPDATE t SET body = body || 'x' WHERE id = 1", ""),
        (
            "SELECT octet_length(title), length(body) FROM t",
            "3072 12001",
        ),
    ];
    let mut wrong = Vec::new();
    check(&proxy.client().await, &steps, &mut wrong).await;
    expect_equal_replicas(&proxy).await;
    wrong
}

async fn copy_row(client: &Client, id: u32, bytes: usize) -> Result<u64, tokio_postgres::Error> {
    let mut sink = Box::pin(client.copy_in("COPY docs (id, body) FROM STDIN").await?);
    let line = format!("{id}\t{}\n", "c".repeat(bytes));
    sink.send(Bytes::from(line)).await?;
    sink.as_mut().finish().await
}

/// Each kind of write must refuse a row of this many bytes with the same error. Row 1 must exist.
async fn expect_refusals(client: &Client, bytes: usize, expected: &str) {
    let long = format!("repeat('x', {bytes})");
    let mut outcomes = vec![(
        "COPY".to_owned(),
        copy_row(client, 9, bytes).await.map(drop),
    )];
    for sql in [
        format!("INSERT INTO docs (id, body) VALUES (9, {long})"),
        format!("INSERT INTO docs (id, body) SELECT 9, {long}"),
        format!("UPDATE docs SET body = {long} WHERE id = 1"),
        format!("UPDATE docs SET body = {long}"),
        format!("BEGIN; UPDATE docs SET body = {long} WHERE id = 1"),
    ] {
        let outcome = client.batch_execute(&sql).await;
        run(client, "ROLLBACK").await;
        outcomes.push((sql, outcome));
    }
    for (sql, outcome) in outcomes {
        let error = outcome.expect_err(&sql);
        let said = error
            .as_db_error()
            .map(|error| (error.code().code(), error.message()));
        assert_eq!(said, Some(("54000", expected)), "{sql}");
    }
}

async fn large_rows_of_a_source(kind: Kind) -> Vec<String> {
    let server = Server::start(kind).await;
    let source = server.create("shop").await;
    let (ty, long) = match kind {
        Kind::Postgres => ("varchar", "repeat('x', 9000000)"),
        Kind::Mysql => ("longtext", "repeat('x', 9000000)"),
        Kind::File => ("text", "hex(zeroblob(4500000))"),
    };
    let tables = format!(
        "CREATE TABLE docs (id int PRIMARY KEY, title text, body {ty}); INSERT INTO docs VALUES (1, 'a', {long}); \
         CREATE TABLE small (id int PRIMARY KEY, body text); INSERT INTO small VALUES (1, 'a')"
    );
    directly(&source, &tables).await;
    let checked = proxy_command(&["--check", "--db", &source]).expect("nothing is refused");
    let proxy = Proxied::start(&source, &[&server.create("copy").await]).await;
    for said in [checked, proxy.log.text()] {
        let note = "table docs has a row of 9 MiB. The limit for a row is 30 MiB";
        assert!(
            said.contains(note) && !said.contains("table small has"),
            "{said}"
        );
    }

    let client = proxy.client().await;
    let lengths = "SELECT id, title, length(body) FROM docs ORDER BY id";
    let steps = [
        ("UPDATE docs SET title = 'longer' WHERE id = 1", ""),
        ("UPDATE docs SET title = title || '!'", ""),
        (
            "BEGIN; UPDATE docs SET title = title || '?' WHERE id = 1; COMMIT",
            "",
        ),
        (
            "INSERT INTO docs VALUES (2, 'b', repeat('y', 9000000)) RETURNING id",
            "2",
        ),
        (
            "UPDATE docs SET body = repeat('z', 8900000) WHERE id = 2",
            "",
        ),
        (lengths, "1 longer!? 9000000 2 b 8900000"),
        ("UPDATE docs SET body = 'short' WHERE id = 1", ""),
        ("DELETE FROM docs WHERE id = 2", ""),
    ];
    let mut wrong = Vec::new();
    check(&client, &steps, &mut wrong).await;
    let insert = "INSERT INTO docs VALUES (3, 'c', repeat('y', 9000000))";
    assert_eq!(client.execute(insert, &[]).await.expect(insert), 1);
    assert_eq!(copy_row(&client, 4, 9_000_000).await.expect("it fits"), 1);
    run(&client, "DELETE FROM docs WHERE id > 2").await;
    let refusal = "row is too big for table \"docs\": the limit is 30 MiB";
    expect_refusals(&client, 31 << 20, refusal).await;
    assert_eq!(directly(&source, lengths).await, "1 longer!? 5");
    expect_equal_replicas(&proxy).await;
    wrong
}

async fn large_rows_without_a_source() -> Vec<String> {
    let sandbox = Sandbox::start();
    let client = sandbox.client().await;
    let table = "CREATE TABLE docs (id int PRIMARY KEY, body text, flags bool[]); INSERT INTO docs VALUES (1, 'a')";
    run(&client, table).await;
    let refusal = "row is too big for table \"docs\": the limit is 8 MiB";
    expect_refusals(&client, 9_000_000, refusal).await;

    let url = format!("{}/cluster/company/table/docs", sandbox.url());
    let row = serde_json::json!({"id": 9, "body": "x".repeat(9_000_000)});
    let request = http().post(url).basic_auth("demo", Some("demo1234"));
    let response = request.json(&row).send().await.expect("the node answers");
    let said = response.text().await.expect("it has a body");
    assert!(said.contains("the limit is 8 MiB"), "{said}");

    let steps = [
        (
            "UPDATE docs SET body = repeat('x', 8000000) WHERE id = 1",
            "",
        ),
        (
            "UPDATE docs SET body = body || repeat('x', 500000) WHERE id = 1",
            "54000",
        ),
        (
            "INSERT INTO docs (id, flags) VALUES (2, array_fill(true, ARRAY[1000000]))",
            "",
        ),
        (
            "CREATE TEMP TABLE scratch AS SELECT repeat('x', 9000000)",
            "",
        ),
    ];
    let mut wrong = Vec::new();
    check(&client, &steps, &mut wrong).await;
    wrong
}

async fn large_row_outlasts_its_source() -> Vec<String> {
    let table = "CREATE TABLE docs (id int PRIMARY KEY, n int, body text); \
        INSERT INTO docs VALUES (1, 0, hex(zeroblob(4500000)))";
    let mut moved = Move::new(Kind::File, "shop", table).await;
    moved.join(&["--action", "init"]).await;
    let client = moved.client().await;
    becomes(&client, PHASE, "serving").await;
    run(&client, "UPDATE docs SET body = body || 'x' WHERE id = 1").await;
    becomes(&client, STATE, "in_sync").await;
    moved.remove().await;

    let steps = [
        ("UPDATE docs SET body = body || 'x' WHERE id = 1", "54000"),
        ("UPDATE docs SET body = body || 'x'", "54000"),
        ("UPDATE docs SET n = n + 1 WHERE id = 1", ""),
        (
            "UPDATE docs SET n = n + 1, id = 2, body = left(body, -2)",
            "",
        ),
        ("SELECT id, n, length(body) FROM docs", "2 2 8999999"),
        ("DELETE FROM docs RETURNING id", "2"),
    ];
    let mut wrong = Vec::new();
    check(&client, &steps, &mut wrong).await;
    wrong
}

tests! {
    #![ignore = "run by ./test"]
    index_refuses_the_same_values_as_in_postgresql: index_entries().await,
    mysql_indexes_long_values_that_need_not_be_unique: long_values_in_mysql().await,
    large_row_of_a_source_has_one_limit_for_all_writes: rotate(Kind::ALL, large_rows_of_a_source),
    large_row_can_change_but_not_grow_after_its_source_has_left: large_row_outlasts_its_source().await,
    large_row_without_a_source_has_one_limit_for_all_writes: large_rows_without_a_source().await,
}
