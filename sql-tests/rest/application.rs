//! What an application needs of PYQL JSON beyond the original: results of writes, upserts, groups of
//! conditions, aggregates, cursors, batches, problems and a description of its tables.

use std::cell::Cell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{everyday_input, random_requests};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::tests;
use crate::moves::direct::Direct;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

const PROBLEM: (&str, &str) = ("accept", "application/problem+json");

/// Tables that every engine can have.
pub(super) const SHOP: &str = "
    CREATE TABLE products (id serial PRIMARY KEY, sku varchar(20) NOT NULL UNIQUE, price int, stock int NOT NULL DEFAULT 0);
    CREATE TABLE lines (cart varchar(20), product int REFERENCES products, qty int NOT NULL CHECK (qty > 0), PRIMARY KEY (cart, product))";

/// One request per line, in order: the request below the database with an optional idempotency key,
/// its body, the status, and the whole answer or a part of its text.
const SHOP_CASES: &str = r#"
POST table/products?returning=id,stock | [{"sku": "pen", "price": 2}, {"sku": "ink", "price": 5}] | 200 | {"count": 2, "data": [{"id": 1, "stock": 0}, {"id": 2, "stock": 0}]}
POST table/products/insert?count=true | {"sku": "cap"} | 200 | {"count": 1}
POST table/products/update?returning=sku | {"set": {"stock": 9}, "where": {"price": 5}} | 200 | {"count": 1, "data": [{"sku": "ink"}]}
POST table/products/delete?returning=* | {"where": {"id": 77}} | 200 | {"count": 0, "data": []}
PATCH table/products/1 | {"stock": 4} | 200 | {"count": 1}
PATCH table/products/77 | {"stock": 4} | 200 | {"count": 0}
POST table/products/1 | {"stock": 4} | 200 | consistency
PUT table/products?on_conflict=update&returning=* | {"id": 1, "sku": "pen", "price": 3} | 200 | {"count": 1, "data": [{"id": 1, "sku": "pen", "price": 3, "stock": 4}]}
POST table/products?on_conflict=update&conflict_columns=sku&returning=id,price | {"id": null, "sku": "ink", "price": 6} | 200 | {"count": 1, "data": [{"id": 2, "price": 6}]}
POST table/products?on_conflict=update&conflict_columns=sku&returning=id | {"sku": "ink"} | 200 | {"count": 1, "data": [{"id": 2}]}
POST table/products?on_conflict=ignore | {"sku": "ink", "price": 7} | 200 | {"count": 0}
POST table/products?on_conflict=update&conflict_columns=sku | [{"sku": "ink", "price": 1}, {"sku": "pen"}] | 400 | same columns
POST table/products?on_conflict=update&conflict_columns=price | {"sku": "x", "price": 1} | 400 | 42P10
POST table/products?conflict_columns=sku | {"sku": "x"} | 400 | 42601
POST table/products/delete?on_conflict=ignore | {"where": {"id": 1}} | 400 | 42601
POST table/products?returning=nope | {"sku": "x"} | 400 | 42703
POST table/products?count=false | {"sku": "x"} | 400 | unknown query parameter
POST table/products/select?returning=id | {"select": ["id"]} | 400 | unknown query parameter
POST table/lines?count=true | [{"cart": "a", "product": 1, "qty": 1}, {"cart": "a", "product": 2, "qty": 2}, {"cart": "b,c", "product": 1, "qty": 3}] | 200 | {"count": 3}
GET table/lines/a,2 | | 200 | {"data": [{"cart": "a", "product": 2, "qty": 2}]}
PATCH table/lines/["b,c",1]?returning=qty | {"qty": 4} | 200 | {"count": 1, "data": [{"qty": 4}]}
DELETE table/lines/a | | 400 | cart, product
POST table/lines?on_conflict=update&returning=qty | {"cart": "a", "product": 1, "qty": 5} | 200 | {"count": 1, "data": [{"qty": 5}]}
POST table/lines/select | {"select": ["products.sku"], "join": "products", "aggregate": {"n": ["count", "*"], "sold": ["sum", "qty"]}, "order": [{"sold": "desc"}]} | 200 | {"data": [{"products.sku": "pen", "n": 2, "sold": 9}, {"products.sku": "ink", "n": 1, "sold": 2}]}
POST table/lines/select | {"aggregate": {"most": ["max", "qty"]}, "where": {"cart": "z"}} | 200 | {"data": [{"most": null}]}
POST table/lines/select | {"aggregate": {"x": ["pg_sleep", "qty"]}} | 400 | 42883
POST table/lines/select | {"select": ["qty"], "aggregate": {"qty": ["sum", "qty"]}} | 400 | 42701
POST table/lines/select | {"select": ["cart"], "aggregate": {"n": ["count", "*"]}, "order": ["n"], "limit": 1, "after": null} | 400 | 0A000
POST table/lines/delete?count=true | {"where": [["or", []]]} | 400 | 42601
POST table/lines/delete?count=true | {"where": [["or", [{"qty": 1}, {}]]]} | 400 | 42601
POST table/lines/delete?count=true | {"where": [["not", [["qty", "in", []]]]]} | 400 | every row
POST table/lines/update | {"set": {"qty": 1.00000000000000000001}, "where": {"cart": "a"}} | 400 | 22P02
GET table/products?after= | | 400 | needs a limit
GET table/products?limit=1&offset=1&after= | | 400 | no offset
GET table/products?limit=1&after=x | | 400 | 22023
DELETE table/lines/a,2?returning=qty | | 200 | {"count": 1, "data": [{"qty": 2}]}
POST batch | {"requests": [{"table": "products", "action": "update", "body": {"set": {"stock": 0}, "where": {"id": 1}}}, {"table": "lines", "action": "insert", "body": {"cart": "d", "product": 1, "qty": 0}}]} | 400 | "request":1
POST batch | {"requests": [{"table": "products", "action": "update", "body": {"set": {"stock": 0}, "where": {"id": 1}}}, {"table": "nope", "action": "select", "body": {}}]} | 400 | 42P01
POST batch | {"requests": [{"table": "lines", "action": "delete", "body": {"where": {"qty": 5}}, "limit": 1}]} | 400 | unknown member
POST batch | {"requests": []} | 400 | 42601
POST table/products/select | {"select": ["stock"], "where": {"id": 1}} | 200 | {"data": [{"stock": 4}]}
POST batch order-1 | {"requests": [{"table": "products", "action": "insert", "body": {"id": 50, "sku": "box"}, "returning": ["id"]}, {"table": "lines", "action": "insert", "body": {"cart": "d", "product": 50, "qty": 1}}, {"table": "lines", "action": "select", "body": {"count": true}}]} | 200 | {"results": [{"count": 1, "data": [{"id": 50}]}, {"count": 1}, {"data": [{"count": 3}]}]}
POST batch order-1 | {"requests": [{"table": "products", "action": "insert", "body": {"id": 50, "sku": "box"}, "returning": ["id"]}, {"table": "lines", "action": "insert", "body": {"cart": "d", "product": 50, "qty": 1}}, {"table": "lines", "action": "select", "body": {"count": true}}]} | 200 | {"results": [{"count": 1, "data": [{"id": 50}]}, {"count": 1}, {"data": [{"count": 3}]}]}
POST batch order-1 | {"requests": [{"table": "products", "action": "insert", "body": {"id": 51, "sku": "bag"}}]} | 400 | 42710
DELETE table/lines/d,50?returning=qty gone-1 | | 200 | {"count": 1, "data": [{"qty": 1}]}
DELETE table/lines/d,50?returning=qty gone-1 | | 200 | {"count": 1, "data": [{"qty": 1}]}
GET table/products?count=true | | 200 | {"data": [{"count": 4}]}
POST table/create | {"pairs": {"columns": [{"name": "a", "type": "int"}, {"name": "b", "type": "int"}], "primary_key": ["b", "a"]}} | 200 | created
GET table/pairs/config | | 200 | "primary_key":["b","a"]
GET openapi.json | | 200 | /table/lines/{key}
"#;

pub(super) const OTHER_RELATIONS: &str = "
    CREATE SCHEMA sales;
    CREATE TABLE sales.products (id int PRIMARY KEY, product int REFERENCES public.products, note text);
    CREATE VIEW stocked AS SELECT id, sku, stock FROM products WHERE stock > 0;
    CREATE VIEW sales.carts AS SELECT product FROM lines";

const OTHER_CASES: &str = r#"
POST table/sales.products?on_conflict=update&returning=note | {"id": 7, "product": 1, "note": "a"} | 200 | {"count": 1, "data": [{"note": "a"}]}
PATCH table/sales.products/7?returning=note | {"note": "b"} | 200 | {"count": 1, "data": [{"note": "b"}]}
POST table/sales.products/select | {"select": ["sales.products.id", "products.id", "note"], "join": "products"} | 200 | {"data": [{"sales.products.id": 7, "products.id": 1, "note": "b"}]}
DELETE table/sales.products/7?count=true | | 200 | {"count": 1}
GET table/stocked?order=-id&limit=1 | | 200 | {"data": [{"id": 2, "sku": "ink", "stock": 9}]}
POST table/stocked/update?returning=stock | {"set": {"stock": 8}, "where": {"sku": "ink"}} | 200 | {"count": 1, "data": [{"stock": 8}]}
POST table/sales.carts/select | {"aggregate": {"n": ["count", "stocked.sku"]}, "join": {"stocked": {"sales.carts.product": "stocked.id"}}} | 200 | {"data": [{"n": 2}]}
GET table/stocked?limit=1&after= | | 400 | needs an order
GET table/sales.carts?order=product&limit=1&after= | | 400 | 21000
GET table/pg_catalog.pg_class | | 404 | not found
"#;

/// A user of the REST API of one database.
pub(super) struct Api {
    /// The URL of the database.
    pub(super) url: String,
    /// The value of the header `Authorization`.
    authorization: String,
}

impl Api {
    pub(super) fn new(node: &str, database: &str, user: &str, password: &str) -> Api {
        Api {
            url: format!("{node}/cluster/{database}"),
            authorization: format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))),
        }
    }

    pub(super) fn with_key(node: &str, database: &str, key: &str) -> Api {
        Api {
            url: format!("{node}/cluster/{database}"),
            authorization: format!("Bearer {key}"),
        }
    }

    /// Sends a request such as `GET tables`, and returns the status and the body of the answer.
    pub(super) async fn send(
        &self,
        request: &str,
        body: &str,
        headers: &[(&str, &str)],
    ) -> (u16, Value) {
        let (method, path) = request.split_once(' ').expect("it has both");
        let method = method.parse().expect("it is a method");
        let mut request = http().request(method, format!("{}/{path}", self.url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.header("authorization", &self.authorization);
        let answer = request.body(body.to_owned()).send().await;
        let answer = answer.expect("it answers");
        let status = answer.status().as_u16();
        (status, answer.json().await.expect("it is JSON"))
    }

    /// Creates an API key, and returns its description with its text.
    pub(super) async fn create_key(&self, wanted: Value) -> Value {
        let body = wanted.to_string();
        let (status, created) = self.send("POST ../../auth/api-keys", &body, &[]).await;
        assert_eq!(status, 201, "{wanted} gives {created}");
        created
    }

    /// Posts a request that must succeed.
    pub(super) async fn post(&self, path: &str, body: &Value) -> Value {
        let request = format!("POST {path}");
        let (status, answer) = self.send(&request, &body.to_string(), &[]).await;
        assert_eq!(status, 200, "{request} {body} gives {answer}");
        answer
    }

    pub(super) async fn check(&self, cases: &str) -> Vec<String> {
        let mut wrong = Vec::new();
        for line in cases.trim().lines() {
            let fields: Vec<_> = line.split('|').map(str::trim).collect();
            let [request, body, status, expected] = fields[..] else {
                panic!("{line} lacks a field");
            };
            let words: Vec<_> = request.split(' ').collect();
            let key = words.get(2).map(|key| ("idempotency-key", *key));
            let (found, answer) = self.send(&words[..2].join(" "), body, key.as_slice()).await;
            let is_expected = match serde_json::from_str(expected) {
                Ok(whole @ Value::Object(_)) => answer == whole,
                _ => answer.to_string().contains(expected),
            };
            if found.to_string() != status || !is_expected {
                wrong.push(format!("{line}\n  gives {found} {answer}"));
            }
        }
        wrong
    }
}

async fn shop_through_a_follower() -> Vec<String> {
    let group = Group::start(2).await;
    let client = group.nodes[0].client().await;
    run(&client, SHOP).await;
    run(&client, OTHER_RELATIONS).await;
    let api = Api::new(&group.nodes[1].url(), "company", "demo", "demo1234");
    let mut wrong = api.check(SHOP_CASES).await;
    wrong.extend(api.check(OTHER_CASES).await);
    wrong.extend(everyday_input::check_rows(&api, &client).await);
    check_problems(&api).await;
    random_requests::compare_with_sql(&api, &client, 150).await;
    wrong
}

/// Starts a proxy with the tables of [`SHOP`], and returns it with the API of its database's owner.
pub(super) async fn proxied_shop(servers: &Servers, engine: Engine) -> (Proxied, Api) {
    let source = servers.create(engine, engine).await;
    let mut direct = Direct::open(&source).await.expect("the source serves");
    direct.run("CREATE TABLE first (id int PRIMARY KEY)").await;
    drop(direct);
    let proxy = Proxied::start(&source, &[]).await;
    run(&proxy.client().await, SHOP).await;
    let url = reqwest::Url::parse(&proxy.url()).expect("it is a URL");
    let password = url.password().unwrap_or_default();
    let api = Api::new(&proxy.rest, &url.path()[1..], url.username(), password);
    (proxy, api)
}

async fn shop_through_the_proxy(engine: Engine) -> Vec<String> {
    let servers = Servers::default();
    let (proxy, api) = proxied_shop(&servers, engine).await;
    let client = proxy.client().await;
    let mut wrong = api.check(SHOP_CASES).await;
    if matches!(engine, Engine::Postgres) {
        run(&client, OTHER_RELATIONS).await;
        wrong.extend(api.check(OTHER_CASES).await);
    }
    wrong.extend(everyday_input::check_rows(&api, &client).await);
    random_requests::compare_with_sql(&api, &client, 60).await;
    wrong
}

async fn check_problems(api: &Api) {
    let twice = api.send("POST table/products", r#"{"sku": "pen"}"#, &[PROBLEM]);
    let expected = json!({
        "type": "about:blank", "title": "Bad Request", "status": 400, "code": "23505",
        "detail": "duplicate key value violates unique constraint \"products_sku_key\": Key (sku)=(pen) already exists.",
        "table": "products", "constraint": "products_sku_key",
    });
    assert_eq!(twice.await, (400, expected));
    for (request, body, status, code) in [
        ("GET table/nope", "", 404, "42P01"),
        ("GET ../nope/tables", "", 404, "3D000"),
        ("GET nope", "", 404, "42704"),
        ("PUT batch", "", 405, "0A000"),
        ("POST table/products/select", "{}", 400, "22023"),
        ("POST sql", r#"{"sql": "SELECT 1 / 0"}"#, 400, "22012"),
        ("GET ../../pyql/keys", "", 403, "42501"),
    ] {
        let (found, problem) = api.send(request, body, &[PROBLEM]).await;
        let shown = json!([found, problem["status"], problem["code"]]);
        assert_eq!(shown, json!([status, status, code]), "{request}: {problem}");
        assert!(problem["detail"].is_string(), "{request}: {problem}");
    }
}

async fn pages_under_writes() {
    let sandbox = Sandbox::start();
    let client = sandbox.client().await;
    let events = "CREATE TABLE events (id int PRIMARY KEY, at timestamptz, score float8, tag bytea, body text);
        INSERT INTO events SELECT n, '2024-01-01'::timestamptz + n % 3 * interval '1 microsecond',
            n % 2 / 3.0, int4send(n % 5), repeat('x', 1000) FROM generate_series(1, 3000) AS n";
    run(&client, events).await;
    let api = Api::new(&sandbox.url(), "company", "demo", "demo1234");
    let order = json!([{"at": "desc"}, "score", "tag"]);
    let mut body = json!({"select": ["id", "body"], "order": order, "limit": 700, "after": null});
    let mut seen = Vec::new();
    loop {
        let page = api.post("table/events/select", &body).await;
        let rows = page["data"].as_array().expect("it has rows");
        seen.extend(rows.iter().filter_map(|row| row["id"].as_i64()));
        if page["next"].is_null() {
            break;
        }
        body["after"] = page["next"].clone();
        // The row of the cursor goes, and two rows come before it.
        let last = seen.last().expect("the page has rows");
        let writes = format!(
            "DELETE FROM events WHERE id = {last};
             INSERT INTO events (id) VALUES (-{last}), (-{last} - 5000)"
        );
        run(&client, &writes).await;
    }
    seen.sort_unstable();
    assert_eq!(seen, (1..=3000).collect::<Vec<_>>());
    body["order"] = json!(["at", "score", "tag"]);
    let text = body.to_string();
    let (_, refused) = api.send("POST table/events/select", &text, &[]).await;
    assert_eq!(refused["code"], "22023");
}

/// Values that `IS NULL` or the bytes of a text compare in another way than ORDER BY does.
async fn pages_of_odd_values() {
    let group = Group::start(1).await;
    let tables = "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE TYPE pair AS (x int, y int);
        CREATE TABLE odd (id int PRIMARY KEY, pair pair, name text COLLATE caseless);
        INSERT INTO odd VALUES (1, '(1,2)', 'a'), (2, '(,)', 'A'), (3, NULL, 'b');
        CREATE VIEW names AS SELECT name FROM odd";
    run(&group.nodes[0].client().await, tables).await;
    let api = Api::new(&group.nodes[0].url(), "company", "demo", "demo1234");
    for (direction, expected) in [("asc", [1, 2, 3]), ("desc", [3, 2, 1])] {
        let mut body =
            json!({"select": ["id"], "order": [{"pair": direction}], "limit": 1, "after": null});
        for id in expected {
            let page = api.post("table/odd/select", &body).await;
            assert_eq!(page["data"], json!([{ "id": id }]), "{direction}");
            body["after"] = page["next"].clone();
        }
        assert!(body["after"].is_null());
    }
    let tie = "GET table/names?order=name&limit=1&after=";
    assert_eq!(api.send(tie, "", &[]).await.1["code"], "21000");
}

/// A write does not succeed without the protection that its client relies on.
async fn broken_safeguards() {
    let group = Group::start(1).await;
    let url = group.nodes[0].url();
    let api = Api::new(&url, "company", "demo", "demo1234");
    let insert = "POST table/departments?returning=id";
    let row = r#"{"id": 9001, "name": "New"}"#;
    for (header, status) in [(("idempotency-key", ""), 400), (("if-match", "\"1\""), 412)] {
        assert_eq!(api.send(insert, row, &[header]).await.0, status);
    }

    let files = crate::directory();
    let tool = |arguments: &str| {
        let ran = std::process::Command::new(crate::program())
            .args(arguments.split(' '))
            .args([
                "--database=company",
                "--user=demo",
                "--password=demo1234",
                "--url",
                &url,
            ])
            .current_dir(files.path())
            .output()
            .expect("it starts");
        assert!(ran.status.success(), "{ran:?}");
    };
    tool("backup --to before");
    let key = [("idempotency-key", "first")];
    assert_eq!(api.send(insert, row, &key).await.0, 200);

    let reader = api
        .create_key(json!({"name": "reader", "read_only": true}))
        .await;
    let reader = Api::with_key(
        &url,
        "company",
        reader["key"].as_str().expect("it has a key"),
    );
    let write = r#"{"sql": "DELETE FROM stocks"}"#;
    assert_eq!(
        reader.send("POST sql", write, &key).await.1["code"],
        "25006"
    );

    tool("restore --from before --replace");
    assert_eq!(api.send(insert, row, &key).await.1["code"], "42710");
    let other = [("idempotency-key", "second")];
    assert_eq!(api.send(insert, row, &other).await.0, 200);
}

async fn limited_user() -> Vec<String> {
    let group = Group::start(1).await;
    let create = format!("CREATE USER ann PASSWORD '{PASSWORD}'");
    run(&group.admin(0).await, &create).await;
    let notes = "CREATE TABLE notes (id int PRIMARY KEY, author text NOT NULL, secret text);
        INSERT INTO notes VALUES (1, 'ann', 'x'), (2, 'bob', 'y');
        ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON notes USING (author = current_user);
        GRANT CONNECT ON DATABASE company TO ann;
        GRANT SELECT (id, author), INSERT (id, author), UPDATE (author) ON notes TO ann";
    run(&group.nodes[0].client().await, notes).await;
    let api = Api::new(&group.nodes[0].url(), "company", "ann", PASSWORD);

    let (_, document) = api.send("GET openapi.json", "", &[]).await;
    let paths = document["paths"].as_object().expect("it has paths");
    let paths: Vec<_> = paths.keys().map(String::as_str).collect();
    let expected =
        "/batch /table/notes/insert /table/notes/select /table/notes/update /table/notes/{key}";
    assert_eq!(paths.join(" ").replace("/cluster/company", ""), expected);
    let new = &document["components"]["schemas"]["notes.new"];
    assert_eq!(new["required"], json!(["id", "author"]));
    let text = document.to_string();
    assert!(
        !text.contains("secret") && !text.contains("remove_"),
        "{text}"
    );
    for after in text.split("\"$ref\":\"#").skip(1) {
        let pointer = after.split('"').next().unwrap_or_default();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }

    api.check(r#"
POST table/notes/select | {"aggregate": {"n": ["count", "*"]}, "where": [["or", [{"id": 1}, {"id": 2}]]]} | 200 | {"data": [{"n": 1}]}
POST table/notes/select | {"select": ["id"], "limit": 1, "after": null} | 200 | {"data": [{"id": 1}], "next": null}
POST table/notes/select | {"select": ["id"], "order": ["secret"], "limit": 1, "after": null} | 403 | 42501
PATCH table/notes/2 | {"author": "ann"} | 200 | {"count": 0}
PATCH table/notes/1?returning=secret | {"author": "ann"} | 403 | 42501
POST table/notes?on_conflict=update | {"id": 2, "author": "ann"} | 403 | 42501
POST batch | {"requests": [{"table": "stocks", "action": "select", "body": {"count": true}}]} | 403 | 42501
"#).await
}

/// The follower sends a batch again if it loses the leader, and the client has no idempotency key.
async fn batches_during_a_failover() {
    let mut group = Group::start(3).await;
    let entries = "CREATE TABLE entries (id serial PRIMARY KEY, batch int)";
    run(&group.nodes[0].client().await, entries).await;
    let api = Api::new(&group.nodes[1].url(), "company", "demo", "demo1234");
    let sent = Cell::new(0);
    let leader = &group.nodes[0];
    let send_batches = async || {
        let mut answers = Vec::new();
        while sent.get() < 120 {
            let batch = sent.replace(sent.get() + 1);
            if batch == 60 {
                leader.signal("-KILL");
            }
            let insert = json!({"table": "entries", "action": "insert", "body": {"batch": batch}, "returning": ["id"]});
            let body = json!({"requests": [insert, insert]}).to_string();
            answers.push((batch, api.send("POST batch", &body, &[]).await));
        }
        answers
    };
    let answers = futures::future::join_all((0..8).map(|_| send_batches())).await;
    group.nodes[0].restart();
    group.is_whole().await;

    let client = group.nodes[1].client().await;
    for (batch, (status, body)) in answers.concat() {
        let sql = format!("SELECT id FROM entries WHERE batch = {batch} ORDER BY id");
        let stored = answer(&client, &sql).await;
        let id = |request: usize| &body["results"][request]["data"][0]["id"];
        match status {
            200 => assert_eq!(stored, format!("{} {}", id(0), id(1))),
            503 => assert_eq!(stored, "", "{body}"),
            504 => assert!([0, 2].contains(&stored.split_whitespace().count())),
            _ => panic!("batch {batch} gives {status} {body}"),
        }
    }
}

async fn bearer_tokens() {
    let sandbox = Sandbox::start();
    let get = |path: &str| http().get(format!("{}{path}", sandbox.url()));
    let login = get("/auth/token/user").basic_auth("demo", Some("demo1234"));
    let login = login.send().await.expect("it answers");
    let login: Value = login.json().await.expect("it is JSON");
    let token = login["token"].as_str().expect("it has a token");
    for (token, status, kind) in [(token, 200, "application/json"), ("x", 401, PROBLEM.1)] {
        let request = get("/cluster/company/tables").bearer_auth(token);
        let request = request.header("accept", "application/json, application/problem+json;q=0.9");
        let answer = request.send().await.expect("it answers");
        assert_eq!(answer.status(), status);
        assert_eq!(answer.headers()["content-type"], kind);
    }
}

tests! {
    #![ignore = "run by ./test"]
    shop_runs_through_a_follower: shop_through_a_follower().await,
    shop_runs_through_the_proxy:
        rotate(&[Engine::Postgres, Engine::MariaDb, Engine::Sqlite], shop_through_the_proxy),
    cursor_returns_each_row_once_under_writes: pages_under_writes().await,
    cursor_compares_as_order_by_does: pages_of_odd_values().await,
    write_fails_without_its_safeguard: broken_safeguards().await,
    privileges_and_policies_limit_requests_and_the_description: limited_user().await,
    batch_is_applied_once_during_a_failover: batches_during_a_failover().await,
    bearer_is_a_scheme_for_tokens: bearer_tokens().await,
}

tests! {
    #![ignore = "run by ./test all"]
    shop_runs_through_the_proxy_on_mysql_8_nightly: shop_through_the_proxy(Engine::Mysql).await,
}
