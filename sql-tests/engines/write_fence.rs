//! What joins may not do, and what other programs may not do to a database that has joined.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pyql_base::msgpack;
use pyql_catalog::group::Format;
use pyql_rpc::keys::Key;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::files::{ask, value};
use crate::harness::group::PASSWORD;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::http;
use crate::harness::testbed::{Engine, Testbed};

const ANN: (&str, &str) = ("ann", "ann12345");

/// A node with the user ann, who is connected to her data cluster `shop`.
async fn with_ann() -> (Testbed, tokio_postgres::Client) {
    let testbed = Testbed::start_with(&["--memory=268435456"]).await;
    let admin = testbed.client("pyql").await;
    run(&admin, "CREATE USER ann PASSWORD 'ann12345'").await;
    run(&admin, "CREATE DATABASE shop OWNER ann").await;
    let ann = testbed.node.client_as(ANN.0, ANN.1, "shop").await;
    let ann = ann.expect("ann can log in");
    run(&ann, "GRANT SHARE ON DATABASE shop TO admin").await;
    (testbed, ann)
}

/// The secret from which hostile agents derive their key.
const SECRET: [u8; 32] = [7; 32];

/// The address of a hostile agent that answers every request with these bytes.
async fn answering(body: Vec<u8>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let acceptor = Key::of_server(&SECRET).and_then(|key| key.acceptor(None));
    let acceptor = acceptor.expect("a key can be derived");
    let head = format!(
        "HTTP/1.1 200 OK\r\npyql-format: {}\r\ncontent-length: {}\r\n\r\n",
        Format::OLDEST,
        body.len()
    );
    let response = [head.into_bytes(), body].concat();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await
            && let Ok(mut stream) = acceptor.accept(stream).await
        {
            let _ = stream.read(&mut [0; 8192]).await;
            let _ = stream.write_all(&response).await;
            let _ = stream.flush().await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    address
}

/// The error of a join, without its address.
async fn refusal(client: &tokio_postgres::Client, address: &str) -> String {
    let public = Key::of_server(&SECRET)
        .expect("a key can be derived")
        .public();
    let claims = URL_SAFE_NO_PAD.encode(json!({"tls": public}).to_string());
    let call = format!("CALL pyql.join('{address}', 'x.{claims}.x')");
    let error = client.batch_execute(&call).await.expect_err(&call);
    let error = error.as_db_error().expect("the node answers");
    error.message().replace(address, "")
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn answers_of_endpoints_are_bounded() {
    let (testbed, ann) = with_ann().await;
    let admin = testbed.client("ann/shop").await;
    // Each byte becomes an empty text.
    let count = 5_000_000_u32;
    let mut expanding = b"\x81\xa2Ok\x81\xa9Described\x81\xa6tables\xdd".to_vec();
    expanding.extend(count.to_be_bytes());
    expanding.resize(expanding.len() + count as usize, 0xa0);
    let began = Instant::now();
    let closed = refusal(&ann, "127.0.0.1:1").await;
    // A filtered port takes as long.
    assert!(began.elapsed() >= Duration::from_secs(5));
    for (body, reason) in [
        (vec![0; 9 << 20], "too long"),
        (expanding, "too much memory"),
        (vec![0x91; 100_000], "cannot be read"),
        (b"<html>".to_vec(), "cannot be read"),
    ] {
        let address = answering(body).await;
        let told = refusal(&admin, &address).await;
        assert!(told.contains(reason), "{told}");
    }
    let web_server = answering(b"<html>".to_vec()).await;
    assert_eq!(refusal(&ann, &web_server).await, closed);
    let long = msgpack::encode(&json!({"Err": {"Failed": "x".repeat(50_000)}}));
    let told = refusal(&ann, &answering(long.expect("it is encoded")).await).await;
    assert!(told.contains("xxx") && told.len() < 3000, "{told}");
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn admins_restrict_joins() {
    let (testbed, ann) = with_ann().await;
    let admin = testbed.client("ann/shop").await;
    let is_forbidden = async |address| refusal(&admin, address).await.contains("not permitted");
    for address in [
        "169.254.169.254:80",
        "2852039166:80",
        "[::ffff:169.254.0.1]:80",
        "[fe80::1]:80",
    ] {
        assert!(is_forbidden(address).await, "{address}");
    }
    assert!(!is_forbidden("localhost:1").await);
    let networks = "CALL pyql.set_join_networks('{10.0.0.0/8}')";
    assert_eq!(answer(&ann, networks).await, "42501");
    assert_eq!(
        answer(&admin, "CALL pyql.set_join_networks('{10.0.0.0/33}')").await,
        "22023"
    );
    run(&admin, networks).await;
    assert!(is_forbidden("localhost:1").await && is_forbidden("127.0.0.1:1").await);
    run(&admin, "CALL pyql.set_join_networks('{127.0.0.0/8}')").await;
    assert!(!is_forbidden("127.0.0.1:1").await);

    let join = "CALL pyql.join('127.0.0.1:1', 'x')";
    run(&admin, "CALL pyql.set_join_users('{}')").await;
    assert_eq!(answer(&ann, join).await, "42501");
    let url = format!("{}/cluster/shop/join", testbed.node.url());
    let body = json!({"name": "a", "path": "127.0.0.1:1", "token": "x",
        "database": {"name": "a", "uuid": uuid::Uuid::nil()}});
    assert_eq!(ask("POST", &url, ANN, Some(body)).await.0, 403);
    run(&admin, "CALL pyql.set_join_users('{ann}')").await;
    assert_eq!(answer(&ann, join).await, "08006");
    assert_eq!(
        answer(&ann, "SELECT * FROM pyql.join_rules").await,
        "{ann} {127.0.0.0/8}"
    );
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn join_tokens_are_limited_and_expire() {
    let (testbed, ann) = with_ann().await;
    let issue = async |login, limits: Option<serde_json::Value>| {
        let url = format!("{}/auth/token/join", testbed.node.url());
        let method = if limits.is_some() { "POST" } else { "GET" };
        let (_, body) = ask(method, &url, login, limits).await;
        body["join"].as_str().expect("a token").to_owned()
    };
    let status = async |token: &str, path: &str| {
        let request = http().get(format!("{}{path}", testbed.node.url()));
        let request = request.header("Authentication", format!("Token {token}"));
        request.send().await.expect("an answer").status().as_u16()
    };
    let admins = issue(("admin", PASSWORD), Some(json!({"cluster": "shop"}))).await;
    let own = issue(ANN, Some(json!({"cluster": "shop"}))).await;
    let general = issue(ANN, None).await;
    for path in [
        "/cluster/other/join",
        "/cluster/pyql/join",
        "/cluster/shop/tables",
        "/auth/token/join",
    ] {
        assert_eq!(status(&admins, path).await, 401, "{path}");
    }
    let listed = "SELECT cluster, expires - created FROM pyql.join_tokens ORDER BY 1";
    assert_eq!(answer(&ann, listed).await, "shop 30 days NULL 30 days");
    for token in [&own, &general] {
        assert_eq!(status(token, "/cluster/shop/join").await, 200);
        let id = answer(
            &ann,
            "SELECT id FROM pyql.join_tokens ORDER BY cluster LIMIT 1",
        )
        .await;
        run(&ann, &format!("CALL pyql.revoke_join_token('{id}')")).await;
        assert_eq!(status(token, "/cluster/shop/join").await, 401);
    }
    let brief = issue(ANN, Some(json!({"seconds": 1}))).await;
    becomes(&ann, "SELECT expires < now() FROM pyql.join_tokens", "t").await;
    assert_eq!(status(&brief, "/cluster/shop/join").await, 401);
    for _ in 0..100 {
        issue(ANN, None).await;
    }
    let url = format!("{}/auth/token/join", testbed.node.url());
    assert_eq!(ask("GET", &url, ANN, None).await.1["code"], "54000");
}

const WRITES: [&str; 4] = [
    "INSERT INTO t VALUES (2)",
    "UPDATE t SET id = 3",
    "DELETE FROM t",
    "DELETE FROM later",
];
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
const LATER: &str = "CREATE TABLE later AS SELECT 1 AS a; ALTER TABLE later ALTER a TYPE text";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn direct_writes_to_servers_are_refused() {
    for engine in [Engine::Postgres, Engine::Mysql] {
        let testbed = Testbed::with(engine).await;
        let _agent = testbed.fill("shop", TABLE).await;
        run(&testbed.client("shop").await, LATER).await;
        testbed.is_in_sync("shop").await.expect("it is filled");
        let special = match engine {
            Engine::Postgres => ["TRUNCATE t", "INSERT INTO t DEFAULT VALUES"],
            Engine::Mysql => [
                "UPDATE IGNORE t SET id = 4",
                "SET sql_mode = STRICT_ALL_TABLES; INSERT INTO t () VALUES ()",
            ],
        };
        for write in WRITES.into_iter().chain(special) {
            let error = testbed.directly("shop", write).await.expect_err(write);
            assert!(
                error.contains("write to database shop of pyql at"),
                "{error}"
            );
        }
        assert_eq!(testbed.differences("shop", &["t", "later"]).await, [""; 0]);
        testbed.accept_direct_writes("shop").await;
        testbed
            .directly("shop", WRITES[0])
            .await
            .expect("the guard is off");
        if engine == Engine::Mysql {
            let user = "CREATE USER weak@localhost; GRANT ALL ON plain.* TO weak@localhost;
                REVOKE TRIGGER ON plain.* FROM weak@localhost";
            testbed.mysql().create("plain", user);
            let url = testbed.mysql().url("plain").replace("root", "weak");
            let report = testbed.join_at(&url, "plain", "plain", &[]).await.err();
            assert!(report.expect("it is refused").contains("--allow-unguarded"));
            let joined = testbed
                .join_at(&url, "plain", "plain", &["--allow-unguarded"])
                .await;
            joined.expect("it joins with the flag");
        }
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn direct_writes_to_files_are_refused() {
    let testbed = Testbed::start().await;
    testbed.create_cluster("shop", TABLE).await;
    let url = format!("sqlite:{}", testbed.file("shop").display());
    let joined = testbed.join_at(&url, "shop", "shop", &[]).await;
    let _agent = joined.expect("it joins");
    run(&testbed.client("shop").await, LATER).await;
    testbed.is_in_sync("shop").await.expect("it is filled");
    for write in WRITES {
        let error = value(&testbed.file("shop"), write);
        assert!(error.contains("write to the nodes"), "{write}: {error}");
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn tables_outside_public_are_imported() {
    let testbed = Testbed::start().await;
    testbed
        .create(
            "away",
            "CREATE SCHEMA app; CREATE TABLE app.t AS SELECT 7 AS a",
        )
        .await;
    let _agent = testbed
        .join("away", &["--action=init"])
        .await
        .expect("it joins");
    assert_eq!(
        crate::harness::query::answer(&testbed.client("away").await, "TABLE app.t").await,
        "7"
    );
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn databases_with_another_layout_are_refused() {
    const REFUSAL: &str = "but this version reads only layout 3";
    for (engine, downgrade, position, refusal) in [
        (
            Engine::Postgres,
            "CREATE TABLE pyql.position (id int)",
            "SELECT number FROM pyql.source WHERE name = 'position'",
            "was filled by pyql 0.5.0",
        ),
        (
            Engine::Mysql,
            "UPDATE _pyql_position SET layout = 1",
            "SELECT layout, applied FROM _pyql_position",
            REFUSAL,
        ),
    ] {
        let testbed = Testbed::with(engine).await;
        run(&testbed.client("pyql").await, "CREATE DATABASE shop").await;
        let agent = testbed
            .join_new(engine, "shop", "shop", &[])
            .await
            .expect("it joins");
        testbed.is_in_sync("shop").await.expect("it is filled");
        drop(agent);
        testbed
            .directly("shop", downgrade)
            .await
            .expect("it has the table");
        let before = testbed.directly("shop", position).await;
        let said = testbed.join("shop", &["--replace"]).await.err();
        assert!(
            said.as_ref().is_some_and(|said| said.contains(refusal)),
            "{said:?}"
        );
        assert_eq!(testbed.directly("shop", position).await, before);
    }

    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE shop").await;
    let url = format!("sqlite:{}", testbed.file("shop").display());
    let agent = testbed
        .join_at(&url, "shop", "shop", &[])
        .await
        .expect("it joins");
    testbed.is_in_sync("shop").await.expect("it is filled");
    drop(agent);
    drop(testbed.create_file("shop", "UPDATE _pyql_position SET layout = 2"));
    let before = std::fs::read(testbed.file("shop")).expect("it exists");
    let said = testbed
        .join_at(&url, "shop", "shop", &["--replace"])
        .await
        .err();
    assert!(
        said.as_ref().is_some_and(|said| said.contains(REFUSAL)),
        "{said:?}"
    );
    assert!(std::fs::read(testbed.file("shop")).expect("it exists") == before);
}
