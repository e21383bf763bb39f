//! Columns whose types only the source knows, and the comparison of an import with the source.
//! `transparency/cases/types.sql` has the SQL on such columns.

use std::pin::pin;

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use serde_json::json;
use tokio_postgres::Client;

use super::proxy::{Server, directly};
use super::{FOLLOW, Kind, Move, failure, refused};
use crate::cluster::upgrades::oldest_program;
use crate::engines::files::ask;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::testbed::Engine;
use crate::harness::tests;

const SHAPES: &str = "
    CREATE EXTENSION cube; CREATE DOMAIN area AS polygon; CREATE TYPE spot AS (name text, b box);
    CREATE TABLE shapes (id int PRIMARY KEY, b box, bs box[], a area, p spot, c cube);
    INSERT INTO shapes VALUES
        (1, '(0,0),(1,1)', '{(1,1),(0,0);(2,2),(0,0)}', '(0,0),(1,1)', ROW('x', '(3,3),(0,0)'), '1,2')";

const ALL: &str = "SELECT * FROM shapes ORDER BY id";

const COPY_ROW: &str = "INSERT INTO shapes SELECT 2, b, bs, a, p, c FROM shapes WHERE id = 1";

const TYPES: &str = "SELECT atttypid::regtype FROM pg_attribute
    WHERE attrelid = 'shapes'::regclass AND attnum > 1 ORDER BY attnum";

/// A partition whose columns have another order than its parent's.
const PARTITION: &str = "
    CREATE TABLE p (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
    CREATE TABLE part (v int, id int PRIMARY KEY); ALTER TABLE p ATTACH PARTITION part DEFAULT;
    INSERT INTO part VALUES (100, 1)";

/// Returns the number of rows that COPY stores, or its SQLSTATE.
async fn copy_in(client: &Client, line: &'static str) -> String {
    let copied = async {
        let mut sink = pin!(client.copy_in("COPY shapes (id, b) FROM STDIN").await?);
        sink.send(Bytes::from_static(line.as_bytes())).await?;
        sink.finish().await
    };
    match copied.await {
        Ok(count) => count.to_string(),
        Err(error) => error.code().expect("it is refused").code().to_owned(),
    }
}

async fn use_copy(client: &Client) {
    let sql = "COPY (SELECT b, bs FROM shapes WHERE id = 1) TO STDOUT";
    let stream = client.copy_out(sql).await.expect("it begins");
    let lines: Vec<Bytes> = stream.try_collect().await.expect("it ends");
    assert_eq!(lines.concat(), b"(1,1),(0,0)\t{(1,1),(0,0);(2,2),(0,0)}\n");
    assert_eq!(copy_in(client, "3\tnonsense\n").await, "22P02");
    assert_eq!(copy_in(client, "3\t\\N\n").await, "1");

    // Only the server knows the binary format, in which this driver asks for all results.
    let binary = client.query("SELECT b FROM shapes", &[]).await;
    let error = binary.expect_err("it is refused");
    assert_eq!(error.code().map(|state| state.code()), Some("0A000"));
}

async fn use_json(proxy: &Proxied) {
    let table = format!("http://127.0.0.1:{}/cluster/shop/table/shapes", proxy.http);
    let login = ("app", "s3cr@t");
    let (_, found) = ask("GET", &format!("{table}/1"), login, None).await;
    let row = json!({
        "id": 1, "b": "(1,1),(0,0)", "bs": ["(1,1),(0,0)", "(2,2),(0,0)"], "a": "((0,0),(1,1))",
        "p": {"name": "x", "b": "(3,3),(0,0)"}, "c": "(1, 2)",
    });
    assert_eq!(found, json!({"data": [row]}));
    for (path, body, state) in [
        ("", json!({"id": 4, "b": "nonsense"}), "22P02"),
        ("", json!({"id": 4, "bs": ["nonsense"]}), "22P02"),
        ("", json!({"id": 4, "p": {"b": "nonsense"}}), "22P02"),
        (
            "/update",
            json!({"set": {"c": "1"}, "where": {"id": 1}}),
            "42501",
        ),
        (
            "/select",
            json!({"select": ["id"], "order": ["a"]}),
            "42883",
        ),
    ] {
        let (_, said) = ask("POST", &format!("{table}{path}"), login, Some(body)).await;
        assert_eq!(said["code"], state, "{said}");
    }
    let (status, said) = ask("POST", &table, login, Some(json!({"id": 4, "b": null}))).await;
    assert_eq!(status, 200, "{said}");
}

async fn through_the_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    directly(&source, SHAPES).await;
    let started = Proxied::try_start(&source, &[&mirror], &["--accept=extension:cube"]).await;
    let mut proxy = started.expect("it starts");
    let client = proxy.client().await;
    run(&client, COPY_ROW).await;
    use_copy(&client).await;
    use_json(&proxy).await;

    let expected = answer(&client, ALL).await;
    proxy.await_sync().await;
    proxy.release(&[]).expect("it is released");
    for url in [&source, &mirror] {
        assert_eq!(directly(url, ALL).await, expected);
        assert_eq!(directly(url, TYPES).await, "box box[] area spot cube");
    }
}

/// The owner follows the source, cuts over, removes the source and converts the columns.
async fn off_postgresql() {
    let mut moved = Move::new(Kind::Postgres, "shop", SHAPES).await;
    let mut source = moved.direct().await;
    source
        .run("CREATE TABLE notes (id int PRIMARY KEY, n text)")
        .await;
    moved.join(FOLLOW).await;
    source.run(COPY_ROW).await;
    source
        .run("ALTER TABLE shapes ADD l line DEFAULT '{1,2,3}'")
        .await;
    source
        .run("ALTER TABLE notes ALTER n TYPE box USING n::box")
        .await;
    source.run(PARTITION).await;
    let expected = source.run(ALL).await;
    assert_eq!(moved.followed(ALL).await, expected);
    let client = moved.client().await;
    assert_eq!(
        answer(&client, "SELECT id FROM notes ORDER BY n").await,
        "42883"
    );
    source
        .run("ALTER TABLE p ADD w int DEFAULT 7; INSERT INTO part VALUES (200, 2, 8)")
        .await;
    assert_eq!(
        moved.followed("SELECT * FROM part ORDER BY id").await,
        "100 1 7 200 2 8"
    );

    let unaccepted = failure(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    refused(unaccepted, "--accept extension:cube");
    run(
        &client,
        "CALL pyql.cutover(accept => '{source-rules,extension:cube}')",
    )
    .await;
    let bed = &moved.bed;
    let _mirror = bed
        .join_new(Engine::Mysql, "target", "shop", &[])
        .await
        .expect("it joins");
    bed.is_in_sync("shop").await.expect("it is filled");
    run(
        &bed.client("pyql").await,
        "CREATE DATABASE cloned TEMPLATE shop",
    )
    .await;
    assert_eq!(answer(&bed.client("cloned").await, ALL).await, expected);
    moved.remove().await;

    let convert = "ALTER TABLE shapes ALTER b TYPE text, ALTER bs TYPE text, ALTER a TYPE text,
        ALTER p TYPE text, ALTER c TYPE text, ALTER l TYPE text";
    run(&client, convert).await;
    bed.is_in_sync("shop").await.expect("it stays in sync");
    assert_eq!(answer(&client, ALL).await, expected);
    let update = "UPDATE shapes SET c = 'any text' WHERE b = '(1,1),(0,0)' AND id = 2 RETURNING c";
    assert_eq!(answer(&client, update).await, "any text");
}

/// Before version 16, a column can be generated in a partition alone, which pyql cannot express.
async fn differing_catalog() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let version = "SELECT current_setting('server_version_num')::int < 160000";
    if directly(&source, version).await != "t" {
        pyql_fixtures::skip("PostgreSQL refuses such a partition");
    }
    let tables = "CREATE TABLE p (id int, v int) PARTITION BY RANGE (id);
        CREATE TABLE part (id int, v int GENERATED ALWAYS AS (id * 2) STORED);
        ALTER TABLE p ATTACH PARTITION part DEFAULT";
    directly(&source, tables).await;
    let started = Proxied::try_start(&source, &[], &["--accept=source-rules"]).await;
    refused(
        started.map(|_| String::new()),
        "column v is integer instead of integer GENERATED",
    );
    directly(&source, "INSERT INTO p VALUES (1)").await;
}

/// Version 0.5.0 has imported unknown types as text, and has given partitions their parent's order.
async fn upgraded_proxy() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let mirror = server.create("copy").await;
    directly(&source, &format!("{SHAPES}; {PARTITION}")).await;
    let started = Proxied::try_start_program(&oldest_program(), &source, &[], &[]).await;
    let mut proxy = started.expect("0.5.0 starts");
    proxy.databases.push(format!("--mirror={mirror}"));
    proxy.restart().await;
    proxy.await_sync().await;
    let client = proxy.client().await;
    run(&client, COPY_ROW).await;
    run(&client, "INSERT INTO p VALUES (2, 200)").await;
    run(&client, "CALL pyql.verify()").await;
    let expected = directly(&source, ALL).await;
    for id in answer(&client, "SELECT id FROM pyql.replicas")
        .await
        .split(' ')
    {
        let sql = format!("SET pyql.replica = {id}; {ALL}");
        assert_eq!(answer(&client, &sql).await, expected);
    }
    proxy.release(&[]).expect("it is released");
    assert_eq!(directly(&source, ALL).await, expected);
    assert_eq!(directly(&source, "SELECT sum(v) FROM part").await, "300");
}

tests! {
    #![ignore = "run by ./test"]
    proxy_passes_unknown_types_on_and_accepts_no_invalid_value: through_the_proxy().await,
    unknown_types_become_text_after_a_move: off_postgresql().await,
    unexplained_difference_of_catalogs_refuses_the_join: differing_catalog().await,
}

tests! {
    #![ignore = "run by ./test all"]
    upgraded_proxy_reads_unknown_types_as_text_nightly: upgraded_proxy().await,
}
