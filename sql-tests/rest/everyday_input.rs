//! What ordinary clients send: bodies from files, empty lists, nulls, and rows that they have read.

use serde_json::{Value, json};
use tokio_postgres::Client;

use super::application::Api;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::{answer, run};
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::tests;

/// A table that every engine can have.
const MEMOS: &str = r#"CREATE TABLE memos (id int PRIMARY KEY, note text, n int);
    INSERT INTO memos VALUES (1, '{"b":"é","a":1.10}', 0), (2, ' [1] ', 0), (3, NULL, 0), (4, '[1.0]', 0)"#;

/// See [`Api::check`].
const EMPTY_AND_NULL: &str = r#"
POST table/memos | [] | 200 | "count":0
PUT table/memos?count=true | [] | 200 | {"count": 0}
POST table/memos/insert?on_conflict=update&returning=id | [] | 200 | {"count": 0, "data": []}
POST table/memos?returning=nope | [] | 400 | 42703
POST batch | {"requests": [{"table": "memos", "action": "insert", "body": []}]} | 200 | {"results": [{"count": 0}]}
POST table/memos/select | {"count": true, "where": [["note", "not in", []]]} | 200 | {"data": [{"count": 4}]}
POST table/memos/select | {"count": true, "where": [["not", [["note", "in", []]]]]} | 200 | {"data": [{"count": 4}]}
POST table/memos/select | {"count": true, "where": [["not", [["note", "not in", []]]]]} | 200 | {"data": [{"count": 0}]}
POST table/memos/select | {"count": true, "where": [["or", [["id", "in", []], {"id": 1}]]]} | 200 | {"data": [{"count": 1}]}
POST table/memos/delete?count=true | {"where": [["id", "in", []]]} | 200 | {"count": 0}
POST table/memos/delete | {"where": [["id", "not in", []]]} | 400 | every row
POST table/memos/update | {"set": {"n": 9}, "where": [{"id": 1}, ["or", [["not", [["and", [["id", "in", []]]]]]]]]} | 400 | every row
POST batch | {"requests": [{"table": "memos", "action": "delete", "body": {"where": [["id", "not in", []]]}}]} | 400 | every row
POST table/memos/select | {"count": true, "where": [["note", "!=", null]]} | 400 | [\"not\", [{\"note\": null}]]
POST table/memos/select | {"count": true, "where": [["id", "not in", [1, null]]]} | 400 | IS NOT NULL
POST table/memos/select | {"count": true, "where": [["not", [["note", "=", null]]]]} | 400 | IS NOT NULL
POST table/memos/select | {"count": true, "where": [["not", [{"note": null}]]]} | 200 | {"data": [{"count": 3}]}
POST table/memos/select | {"count": true, "where": [["note", "=", null]]} | 200 | {"data": [{"count": 0}]}
"#;

/// Each write is followed by a look at the stored bytes.
const WRITTEN_BACK: &str = r#"
GET table/memos/2 | | 200 | {"data": [{"id": 2, "note": [1], "n": 0}]}
POST sql | {"sql": "SELECT '[1]' AS a, ROW('[1]'::text) AS b, '[1]'::json AS c"} | 200 | "a":"[1]"
POST table/memos/1 | {"id": 1, "note": {"b": "é", "a": 1.10}, "n": 1} | 200 | consistency
PATCH table/memos/1?returning=n | {"note": {"a": 1.1, "b": "\u00e9"}, "n": 2} | 200 | {"count": 1, "data": [{"n": 2}]}
PUT table/memos?on_conflict=update | [{"id": 1, "note": {"a": 1.1, "b": "é"}}, {"id": 2, "note": [1]}] | 200 | {"count": 2}
POST batch | {"requests": [{"table": "memos", "action": "update", "body": {"set": {"note": {"a": 1.1, "b": "é"}}, "where": {"n": 2}}}]} | 200 | {"results": [{"count": 1}]}
POST sql | {"sql": "SELECT note FROM memos WHERE id = 1"} | 200 | {"data": [{"note": "{\"b\":\"é\",\"a\":1.10}"}]}
POST table/memos/update?count=true | {"set": {"note": [1]}, "where": [["id", ">", 0]]} | 200 | {"count": 4}
POST sql | {"sql": "SELECT string_agg(note, ';' ORDER BY id) AS notes FROM memos"} | 200 | {"data": [{"notes": "[1]; [1] ;[1];[1.0]"}]}
PUT table/memos?on_conflict=update | [{"id": 1, "note": [2]}, {"id": 2, "note": "[ 1]"}, {"id": 3, "note": null}, {"id": 4, "note": [1]}, {"id": 5, "note": {}}] | 200 | {"count": 5}
PUT table/memos?on_conflict=update&conflict_columns=note | {"id": 9, "note": [1]} | 400 | send it as a string
PATCH table/memos/1 | {"note": "[2.0]"} | 200 | {"count": 1}
POST sql | {"sql": "SELECT string_agg(note, ';' ORDER BY id) AS notes FROM memos"} | 200 | {"data": [{"notes": "[2.0];[ 1];[1.0];{}"}]}
"#;

/// Sends the requests whose answers depend on the engine that stores the rows.
pub(super) async fn check_rows(api: &Api, client: &Client) -> Vec<String> {
    run(client, MEMOS).await;
    let mut wrong = api.check(EMPTY_AND_NULL).await;
    wrong.extend(api.check(WRITTEN_BACK).await);
    wrong
}

const OF_EACH_TYPE: &str = r#"
    CREATE EXTENSION citext;
    CREATE DOMAIN document AS text CHECK (VALUE <> '');
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE SCHEMA other;
    CREATE TABLE other.texts (id int PRIMARY KEY, a varchar(7), b char(9), c citext, d document,
        e text COLLATE caseless, f json, g json, h text, i text);
    INSERT INTO other.texts VALUES (1, '["é",1]', '[1,2]', '["É"]', '{"a":1,"a":2}', '["A",1]', '{"b":"é" }',
        '"é"', '["\u0000",1]', repeat('[', 2000) || repeat(']', 2000));
    CREATE VIEW shown AS TABLE other.texts;
    GRANT CONNECT ON DATABASE company TO ann;
    GRANT USAGE ON SCHEMA other TO ann;
    GRANT SELECT (id), UPDATE (c) ON other.texts TO ann"#;

async fn texts_of_each_type() -> Vec<String> {
    let group = Group::start(1).await;
    let client = group.nodes[0].client().await;
    let ann = format!("CREATE USER ann PASSWORD '{PASSWORD}'");
    run(&group.admin(0).await, &ann).await;
    run(&client, OF_EACH_TYPE).await;
    let url = group.nodes[0].url();
    let api = Api::new(&url, "company", "demo", "demo1234");
    let stored = answer(&client, "TABLE other.texts").await;
    let mut row = api.send("GET table/shown", "", &[]).await.1["data"][0].take();
    api.post("table/other.texts/1", &row).await;
    let update = json!({"set": row, "where": {"id": 1}});
    api.post("table/shown/update", &update).await;
    // An upsert checks the length of the new row before it finds the old one.
    row.as_object_mut().expect("it has members").remove("a");
    api.post("table/other.texts?on_conflict=update", &row).await;
    assert_eq!(answer(&client, "TABLE other.texts").await, stored);

    let changes = r#"
PATCH table/other.texts/1?returning=e,g,i | {"e": ["a", 1], "g": "e", "i": []} | 200 | {"count": 1, "data": [{"e": ["a", 1], "g": "e", "i": []}]}
PATCH table/other.texts/1 | {"h": [1e999999]} | 200 | {"count": 1}
"#;
    let mut wrong = api.check(changes).await;
    let without_reading = r#"
PATCH table/other.texts/1 | {"c": [1]} | 200 | {"count": 1}
POST table/other.texts | [] | 403 | 42501
"#;
    let ann = Api::new(&url, "company", "ann", PASSWORD);
    wrong.extend(ann.check(without_reading).await);
    wrong
}

async fn post(node: &Sandbox, path: &str, body: impl Into<Vec<u8>>) -> (u16, Value) {
    let request = http().post(format!("{}{path}", node.url()));
    let request = request.basic_auth("demo", Some("demo1234"));
    let response = request.body(body.into()).send().await;
    let response = response.expect("it answers");
    let status = response.status().as_u16();
    (status, response.json().await.expect("it is JSON"))
}

async fn bodies_from_files() {
    let group = Group::start(2).await;
    let node = &group.nodes[1];
    let sign_in = r#"{"user": "demo", "password": "demo1234", "seconds": 9}"#;
    for (path, body) in [
        ("/cluster/company/table/stocks/select", r#"{"count": true}"#),
        ("/cluster/company/table/stocks", r#"{"symbol": "é"}"#),
        ("/cluster/company/sql", r#"{"sql": "SELECT 1"}"#),
        ("/auth/api-keys", r#"{"name": "é"}"#),
        ("/auth/token/join", "{}"),
        ("/console/node/session", sign_in),
    ] {
        let marked = format!("\u{feff}{body}\r\n");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.into_bytes(), utf16] {
            let (status, answer) = post(node, path, bytes).await;
            assert!([200, 201].contains(&status), "{path}: {answer}");
        }
    }
    let count = "SELECT count(*) FROM stocks WHERE symbol = 'é'";
    assert_eq!(answer(&node.client().await, count).await, "2");

    let deep = "[".repeat(128) + &"]".repeat(128);
    for (body, cause) in [
        (
            &br#"[{"id": 1},]"#[..],
            "trailing comma at line 1 column 12",
        ),
        (b"id,name\n1,a\n", "expected value at line 1 column 1"),
        (
            deep.as_bytes(),
            "recursion limit exceeded at line 1 column 128",
        ),
        (
            b"{\n\"name\": \"\xe9\"}",
            "invalid UTF-8 at line 2 column 10",
        ),
        (b"\xef\xbb\xbf", "empty body"),
    ] {
        for route in ["", "/insert", "/select", "/1"] {
            let path = format!("/cluster/company/table/stocks{route}");
            let error = format!("expected json input for request: {cause}");
            let expected = (400, json!({ "error": error }));
            assert_eq!(post(node, &path, body).await, expected, "{path}");
        }
    }
}

/// The schemes that a refusal offers.
pub(super) async fn challenges(request: reqwest::RequestBuilder) -> String {
    let response = request.send().await.expect("it answers");
    assert_eq!(response.status(), 401);
    let values = response.headers().get_all("www-authenticate").into_iter();
    let schemes = values.filter_map(|value| value.to_str().ok()?.split(' ').next());
    schemes.collect::<Vec<_>>().join(" ")
}

async fn refusals() {
    let group = Group::start(2).await;
    for node in &group.nodes {
        let get = |path: &str| http().get(format!("{}{path}", node.url()));
        for path in ["/cluster/company/tables", "/pyql/status/node"] {
            assert_eq!(challenges(get(path)).await, "Basic Bearer", "{path}");
        }
        let token = || get("/auth/token/user");
        for (request, expected) in [
            (token().basic_auth("nobody", Some("x")), "Basic Bearer"),
            (
                token().header("accept", "application/problem+json"),
                "Basic Bearer",
            ),
            (token().header("accept-language", "en"), "Bearer"),
            (token().header("sec-fetch-mode", "cors"), "Bearer"),
            (token().header("authentication", "Token x"), "Bearer"),
            (get("/console/node/status"), "Ticket"),
        ] {
            assert_eq!(challenges(request).await, expected);
        }
    }
}

tests! {
    #![ignore = "run by ./test"]
    row_that_is_written_back_keeps_its_bytes: texts_of_each_type().await,
    body_may_have_a_byte_order_mark_and_errors_have_a_position: bodies_from_files().await,
    refusal_has_a_challenge_that_opens_no_dialog: refusals().await,
}
