//! `pyql agent`: the same requests over SQLite, PostgreSQL and MariaDB, which
//! must give the same answers.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pyql_fixtures::{Mysql, Postgres, send_signal};
use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::harness::sandbox::ServerLog;
use crate::rest;
use crate::rest::everyday_input::challenges;

/// The time limit for an answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// A table that exists before the agent is started.
const EXISTING: &str = "CREATE TABLE old (id integer PRIMARY KEY, made timestamp, day date,
    amount numeric(20, 5), doc json, name varchar(20) UNIQUE)";

/// One request per line, with its status and its answer, its SQLSTATE or a member that the
/// answer must have. Paths are those under `/db/company`.
const REQUESTS: &str = r#"
GET /tables => 200 tables
GET /table/nope => 404 message
GET /table/nope/config => 404 {"message": "nope not found in database company", "status": 404}
GET /table/stocks/config => 200 stocks
GET /table/old/config => 200 old
POST /table/stocks {"trans": "it's \"quoted\"; {not json}", "qty": 9007199254740993} => 200 {"message": "items added"}
PUT /table/stocks {"order_num": null, "price": "5", "after_hours": 0} => 200 {"message": "items added"}
POST /table/stocks/insert {"trans": "x'); DELETE FROM stocks; --", "after_hours": "true"} => 200 {"message": "items added"}
POST /table/stocks {"order_num": 4, "trans": [1, {"a": "b"}], "qty": "7"} => 200 {"message": "items added"}
POST /table/stocks/select {"select": ["order_num", "trans", "qty", "price", "after_hours"]} => 200 {"data": [{"order_num": 1, "trans": "it's \"quoted\"; {not json}", "qty": 9007199254740993, "price": null, "after_hours": null}, {"order_num": 2, "trans": null, "qty": null, "price": 5.0, "after_hours": false}, {"order_num": 3, "trans": "x'); DELETE FROM stocks; --", "qty": null, "price": null, "after_hours": true}, {"order_num": 4, "trans": [1, {"a": "b"}], "qty": 7, "price": null, "after_hours": null}]}
POST /table/stocks/select {"select": ["order_num"], "where": {"trans": "x' OR '1'='1"}} => 200 {"data": []}
POST /table/stocks/select {"select": ["order_num"], "where": [["trans", "like", "it's*"], ["order_num", "<", 1.5]]} => 200 {"data": [{"order_num": 1}]}
POST /table/stocks/select {"select": ["order_num"], "where": [["qty", "like", "*7"]]} => 200 {"data": [{"order_num": 4}]}
POST /table/stocks/select {"select": ["order_num"], "where": [["order_num", "in", [2, 3, 9]], {"qty": null}]} => 200 {"data": [{"order_num": 2}, {"order_num": 3}]}
POST /table/stocks/select {} => 400 {"warning": "table stocks select - missing selection"}
POST /table/stocks/select {"select": ["nope"]} => 400 error
POST /table/stocks/select {"select": ["*"], "where": "id=1"} => 400 error
POST /table/stocks/select {broken => 400 error
POST /table/stocks {"qty": "abc"} => 400 error
POST /table/stocks {"qty": 1.5} => 400 error
POST /table/stocks {"nope": 1} => 400 error
POST /table/stocks {"order_num": 1} => 400 error
POST /table/employees {"id": 7, "position_id": 1} => 400 error
POST /table/employees {"name": "x"} => 400 error
GET /table/stocks/abc => 400 error
GET /table/stocks/99 => 200 {"data": []}
POST /table/stocks/4 {"qty": 8} => 200 {"message": "OK"}
POST /table/stocks/99 {"qty": 8} => 200 {"message": "OK"}
POST /table/stocks/4 {} => 400 error
POST /table/stocks/update {"set": {"price": 1e300}, "where": [["qty", ">=", 8], ["qty", "<", 9]]} => 200 {"message": "OK"}
POST /table/stocks/update {"set": {"price": 1}, "where": {}} => 400 error
POST /table/stocks/update {"set": {"price": 1}} => 400 error
POST /table/stocks/delete {"where": {"nope": 1}} => 400 error
POST /table/stocks/delete {"where": {"order_num": 3}} => 200 {"message": "OK"}
DELETE /table/stocks/2 => 200 {"message": "OK"}
DELETE /table/stocks/2 => 200 {"message": "OK"}
POST /table/stocks/select {"select": ["order_num", "price"]} => 200 {"data": [{"order_num": 1, "price": null}, {"order_num": 4, "price": 1e300}]}
POST /table/old {"id": 1, "made": "2024-01-31T10:00:00", "day": "2024-01-31", "amount": 1.5, "doc": {"a": [1]}, "name": "é"} => 200 {"message": "items added"}
GET /table/old/1 => 200 {"data": [{"id": 1, "made": "2024-01-31T10:00:00", "day": "2024-01-31", "amount": 1.5, "doc": {"a": [1]}, "name": "é"}]}
POST /table/old {"id": 2, "name": "é"} => 400 error
POST /table/old [{"id": 5, "name": "a"}, {"name": "b", "id": 6}] => 200 {"message": "items added"}
POST /table/old [{"id": 7, "name": "c"}, {"id": 8, "name": "a"}] => 400 error
POST /table/old [{"id": 7, "name": "a"}, {"id": 8}] => 400 error
POST /table/old/select {"count": true} => 200 {"data": [{"count": 3}]}
POST /table/old/select {"select": ["id"], "order": [{"id": "desc"}], "offset": 1} => 200 {"data": [{"id": 5}, {"id": 1}]}
POST /table/old/select {"select": ["id"], "limit": 1, "offset": 1} => 200 {"data": [{"id": 5}]}
POST /table/old/delete {"where": [["id", ">", 1]]} => 200 {"message": "OK"}
POST /table/old [] => 200 {"message": "items added", "count": 0}
POST /table/old/select {"select": ["id"], "where": [["name", "not in", []], ["not", [["id", "in", []]]]]} => 200 {"data": [{"id": 1}]}
POST /table/old/delete {"where": [["name", "not in", []]]} => 400 42601
POST /table/old/select {"select": ["id"], "where": [["name", "!=", null]]} => 400 42601
POST /table/stocks [{"order_num": 11, "trans": "{\"b\":\"é\",\"a\":1.10}"}, {"order_num": 12, "trans": "{\"a\":1.1,\"b\":\"é\"}"}, {"order_num": 13, "trans": "{\"b\":\"É\",\"a\":1.10}"}] => 200 message
POST /table/stocks/update {"set": {"qty": 1, "trans": {"a": 1.1, "b": "é"}}, "where": [["order_num", ">", 10]]} => 200 message
POST /table/stocks/select {"select": ["order_num"], "where": [["trans", "in", ["{\"b\":\"é\",\"a\":1.10}", "{\"a\":1.1,\"b\":\"é\"}"]], {"qty": 1}, ["order_num", "<", 13]]} => 200 {"data": [{"order_num": 11}, {"order_num": 12}]}
POST /table/stocks/select {"select": ["order_num"], "where": {"order_num": 13, "trans": {"a": 1.1, "b": "é"}}} => 200 {"data": [{"order_num": 13}]}
POST /table/old/1 {"doc": {"a": [1.0]}} => 200 message
POST /table/old/select {"select": ["id"], "where": [["doc", "like", "[1]"]]} => 200 {"data": [{"id": 1}]}
POST /table/old {"id": 2, "day": "never"} => 400 error
POST /table/create {"made": {"columns": [{"name": "id", "type": "str", "mods": ""}, {"name": "ok", "type": "bool", "mods": "DEFAULT 1 NOT NULL"}, {"name": "bin", "type": "blob", "mods": "UNIQUE"}], "primary_key": "id"}} => 200 {"message": "table made created successfully "}
POST /table/made {"id": "a/b", "bin": "AQI="} => 200 {"message": "items added"}
GET /table/made/a%2Fb => 200 {"data": [{"id": "a/b", "ok": true, "bin": "AQI="}]}
GET /table/made/config => 200 {"made": {"columns": [{"name": "id", "type": "str", "mods": "NOT NULL"}, {"name": "ok", "type": "bool", "mods": "NOT NULL DEFAULT true"}, {"name": "bin", "type": "blob", "mods": "UNIQUE"}], "primary_key": "id", "foreign_keys": null}}
POST /table/made {"id": "\\' OR 1 -- $1 public.%"} => 200 {"message": "items added"}
POST /table/made/select {"select": ["id"], "where": [["id", "like", "\\'*.%"]]} => 200 {"data": [{"id": "\\' OR 1 -- $1 public.%"}]}
POST /table/made/select {"select": ["id"], "where": [["id", "like", "a_b"]]} => 200 {"data": []}
POST /table/made/select {"select": ["id"], "where": [["id", "in", ["A/B", "a/b ", "\\", ") OR (1"]]]} => 200 {"data": []}
POST /table/create {"made": {"columns": [{"name": "id", "type": "int", "mods": ""}], "primary_key": "id"}} => 400 error
POST /table/create {"made2": {"columns": [{"name": "id", "type": "int", "mods": ""}], "primary_key": "id", "foreign_keys": {"id": {"table": "nope", "ref": "id", "mods": ""}}}} => 400 error
POST /table/stocks/sync {"data": []} => 410 error
POST /cache/stocks/insert/00000000-0000-0000-0000-000000000001 {"txn": {"order_num": 50}, "time": 1.5} => 200 {"txn": "00000000-0000-0000-0000-000000000001"}
POST /cache/stocks/txn/commit {"txn": "00000000-0000-0000-0000-000000000001"} => 200 {"message": {"message": "items added"}, "status": 200}
POST /cache/stocks/txn/commit {"txn": "00000000-0000-0000-0000-000000000001"} => 404 {"message": "00000000-0000-0000-0000-000000000001 does not exist in cache"}
POST /cache/stocks/insert/00000000-0000-0000-0000-000000000002 {"txn": {"order_num": 50}, "time": 2} => 200 txn
POST /cache/stocks/txn/commit {"txn": "00000000-0000-0000-0000-000000000002"} => 400 message
POST /cache/stocks/delete/00000000-0000-0000-0000-000000000003 {"txn": {"where": {"order_num": 50}}, "time": 3} => 200 txn
POST /cache/stocks/txn/cancel {"txn": "00000000-0000-0000-0000-000000000003"} => 200 {"deleted": "00000000-0000-0000-0000-000000000003"}
GET /table/stocks/50 => 200 data
POST /cache/stocks/insert/5 {"txn": {}, "time": 2} => 400 error
"#;

/// A table with what only MySQL has, on a server that is not in UTC.
const OF_MYSQL: &str = "SET GLOBAL time_zone = '-03:30'; SET sql_mode = '';
    CREATE TABLE Own (Id int unsigned AUTO_INCREMENT PRIMARY KEY, big bigint unsigned, flag bit(1),
        f float, day date, at timestamp NULL, size enum('s', 'l'), made datetime DEFAULT now(),
        name varchar(5) CHARACTER SET latin1 CHECK (name <> 'it''s'));
    INSERT INTO Own (day, big) VALUES ('0000-00-00', 18446744073709551615)";

const OF_MYSQL_REQUESTS: &str = r#"
POST /table/Own {"flag": true, "f": 1234567.5, "at": "2024-01-31T10:00:00+01:00", "size": "l", "name": "é"} => 200 message
POST /table/Own/select {"select": ["Id", "flag", "f", "at", "size", "name"], "where": {"name": "É"}} => 200 {"data": [{"Id": 2, "flag": true, "f": 1234567.5, "at": "2024-01-31T09:00:00+00:00", "size": "l", "name": "é"}]}
POST /table/Own/select {"select": ["Id"], "where": {"big": 18446744073709551614}} => 200 {"data": []}
POST /table/Own/select {"select": ["day", "big"], "where": {"Id": 1}} => 200 {"data": [{"day": "0000-00-00", "big": 18446744073709551615}]}
POST /table/Own {} => 200 message
POST /table/Own {"Id": 1} => 400 23505
POST /table/Own {"Id": -1} => 400 22003
POST /table/Own {"f": "NaN"} => 400 22003
POST /table/Own {"size": "m"} => 400 22P02
POST /table/Own {"name": "longer"} => 400 22001
POST /table/Own {"name": "it's"} => 400 23514
POST /table/create {"a\\\"`": {"columns": [{"name": "$1\\", "type": "int"}], "primary_key": "$1\\", "foreign_keys": {"$1\\": {"table": "Own", "ref": "Id"}}}} => 200 message
POST /table/a%5C%22%60 {"$1\\": 9} => 400 23503
POST /table/a%5C%22%60 {"$1\\": 1} => 200 message
GET /table/a%5C%22%60/1 => 200 {"data": [{"$1\\": 1}]}
"#;

/// The flags that set the user of a [`Agent`].
pub(crate) const USER: [&str; 4] = ["--user", "demo", "--password", "demo1234"];

/// Runs all requests on an SQLite file.
pub(crate) async fn over_sqlite() -> Vec<String> {
    let directory = crate::directory();
    let path = directory.path().join("company.db");
    let file = rusqlite::Connection::open(&path).expect("a file can be made");
    file.execute_batch(EXISTING).expect("a table can be made");
    let url = format!("sqlite:{}", path.display());
    run(&url, directory.path(), async || {}).await
}

/// Runs all requests on a PostgreSQL database.
pub(crate) async fn over_postgresql() -> Vec<String> {
    let directory = crate::directory();
    let server = Postgres::start();
    let connect = async |database: &str| {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(server.port).user("test");
        let connected = config.dbname(database).connect(tokio_postgres::NoTls);
        let (client, connection) = connected.await.expect("the server serves");
        tokio::spawn(connection);
        client
    };
    let create = "CREATE DATABASE company";
    let created = connect("postgres").await.batch_execute(create).await;
    created.expect("a database can be made");
    let client = connect("company").await;
    let created = client.batch_execute(EXISTING).await;
    created.expect("a table can be made");
    let url = format!("postgres://test@127.0.0.1:{}/company", server.port);
    run(&url, directory.path(), async || {
        // Without a time limit the function returns before the connection has ended.
        let sql = "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity
            WHERE pid <> pg_backend_pid() AND datname = 'company'";
        let ended = client.execute(sql, &[]).await;
        ended.expect("connections can be ended");
    })
    .await
}

/// Runs all requests on a MariaDB database.
pub(crate) async fn over_mysql() -> Vec<String> {
    let directory = crate::directory();
    let server = Mysql::start();
    server.create("company", &EXISTING.replace("timestamp", "datetime"));
    let url = server.url("company");
    let kills =
        "SELECT concat('KILL ', id, ';') FROM information_schema.processlist WHERE db = 'company'";
    let mut wrong = run(&url, directory.path(), async || {
        server.run("mysql", &server.run("mysql", kills));
    })
    .await;
    server.run("company", OF_MYSQL);
    let agent = Agent::start(&url, &directory.path().join("data"), &[]);
    wrong.extend(agent.check_all(OF_MYSQL_REQUESTS).await);
    let ahead = server.run("company", "SELECT made > now() FROM Own WHERE Id = 2");
    assert_eq!(ahead, "0", "a default has the server's time zone");
    wrong
}

/// Sends all requests to a new agent, and some more after `disconnect`, which may
/// end its connections, and after a restart. Returns the differences.
async fn run(url: &str, directory: &Path, disconnect: impl AsyncFn()) -> Vec<String> {
    let data = directory.join("data");
    let mut agent = Agent::start(url, &data, &USER);
    let mut wrong = Vec::new();
    for table in rest::tables() {
        let answer = agent
            .send("POST", "/table/create", Some(table.to_string()))
            .await;
        if answer.0 != 200 {
            wrong.push(format!("{table}: {answer:?}"));
        }
    }
    for (table, rows) in rest::rows() {
        for row in rows {
            let path = format!("/table/{table}/insert");
            let answer = agent.send("POST", &path, Some(row.to_string())).await;
            if answer.0 != 200 {
                wrong.push(format!("{row}: {answer:?}"));
            }
        }
    }
    wrong.extend(agent.check_all(REQUESTS).await);
    wrong.extend(agent.joins().await);
    wrong.extend(agent.authentication().await);
    let uuid = agent.send("GET", "//pyql/node", None).await;
    disconnect().await;
    wrong.extend(agent.check("GET /table/stocks/1 => 200 data").await);
    if !agent.ends_cleanly() {
        wrong.push("the agent does not end cleanly".to_owned());
    }
    // The user, the key and the database's uuid are kept.
    let token = std::mem::take(&mut agent.auth);
    agent = Agent::start(url, &data, &[]);
    agent.auth = token;
    wrong.extend(agent.check("GET /table/stocks/1 => 200 data").await);
    let again = agent.send("GET", "//pyql/node", None).await;
    if uuid.0 != 200 || uuid != again {
        wrong.push(format!("the uuid changes: {uuid:?} {again:?}"));
    }
    wrong
}

pub(crate) struct Agent {
    child: Child,
    _log: ServerLog,
    client: Client,
    base: String,
    auth: String,
}

impl Agent {
    pub(crate) fn start(url: &str, data: &Path, extra: &[&str]) -> Agent {
        let log = ServerLog::create();
        let mut child = Command::new(crate::program())
            .args(["rest", "--db", url, "--http", "127.0.0.1:0", "--data"])
            .arg(data)
            .args(extra)
            .stdout(Stdio::piped())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        let out = child.stdout.take().expect("its output is piped");
        let mut line = String::new();
        let read = BufReader::new(out).read_line(&mut line);
        read.expect("the agent prints its address");
        let address = line
            .split_once("http://")
            .and_then(|(_, rest)| rest.split_once('/'));
        let (address, _) = address.unwrap_or_else(|| panic!("no address: {line}"));
        let client = crate::harness::sandbox::http_builder()
            .timeout(ANSWER_LIMIT)
            .build();
        Agent {
            child,
            _log: log,
            client: client.expect("the client's settings are valid"),
            base: format!("http://{address}"),
            auth: rest::basic("demo", "demo1234"),
        }
    }

    /// Sends a request with a path under `/db/company`, or after `//` a whole one.
    async fn send(&self, method: &str, path: &str, body: Option<String>) -> (u16, Value) {
        let method = Method::from_bytes(method.as_bytes()).expect("a known method");
        let path = match path.strip_prefix("//") {
            Some(path) => format!("/{path}"),
            None => format!("/db/company{path}"),
        };
        let mut request = self.client.request(method, format!("{}{path}", self.base));
        if !self.auth.is_empty() {
            request = request.header("Authentication", &self.auth);
        }
        let request = request.body(body.unwrap_or_default());
        let answer = match request.send().await {
            Ok(answer) => answer,
            Err(error) => return (0, json!(error.to_string())),
        };
        let status = answer.status().as_u16();
        let text = answer.text().await.unwrap_or_default();
        let body = serde_json::from_str(&text);
        (status, body.unwrap_or_else(|_| json!({ "not JSON": text })))
    }

    /// Sends the request in a line of [`REQUESTS`]. Returns the difference.
    async fn check(&self, line: &str) -> Option<String> {
        let (request, expected) = line.split_once(" => ").expect("a request and its answer");
        let (method, rest) = request.split_once(' ').expect("a method and a path");
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let (status, expected) = expected.split_once(' ').expect("a status and an answer");
        let answer = self.send(method, path, Some(body.to_owned())).await;
        let right = match serde_json::from_str::<Value>(expected) {
            _ if answer.1["code"] == expected => true,
            Ok(expected) => rest::normal(&expected) == rest::normal(&answer.1),
            Err(_) => answer.1.get(expected).is_some(),
        };
        let right = right && answer.0.to_string() == status;
        (!right).then(|| format!("{line}\n  got {answer:?}"))
    }

    pub(crate) async fn check_all(&self, lines: &str) -> Vec<String> {
        let mut wrong = Vec::new();
        for line in lines.lines().filter(|line| !line.is_empty()) {
            wrong.extend(self.check(line).await);
        }
        wrong
    }

    /// Repeats the recorded joins of the original.
    async fn joins(&self) -> Vec<String> {
        let file: Value = serde_json::from_str(rest::JOINS).expect("golden files are JSON");
        let mut wrong = Vec::new();
        for exchange in file["exchanges"].as_array().expect("a list of exchanges") {
            let name = exchange["name"].as_str().unwrap_or_default();
            let path = exchange["request"]["path"].as_str().unwrap_or_default();
            let body = exchange["request"]["body"].to_string();
            let answer = self.send("POST", &format!("/{path}"), Some(body)).await;
            let right = match rest::deviations(name) {
                Some((status, _)) => answer.0 == status,
                None => {
                    let expected = rest::normal(&exchange["response"]["body"]);
                    answer.0 == 200 && rest::normal(&answer.1) == expected
                }
            };
            if !right {
                wrong.push(format!("{name}: {answer:?}"));
            }
        }
        wrong
    }

    /// Tries other credentials, and keeps a token.
    async fn authentication(&mut self) -> Vec<String> {
        let token = self.send("GET", "//auth/token/local", None).await.1;
        let token = token["PYQL_LOCAL_SERVICE_TOKEN"]
            .as_str()
            .unwrap_or_default();
        let token = format!("Token {token}");
        let anonymous = self.client.get(format!("{}/db/company/tables", self.base));
        assert_eq!(challenges(anonymous).await, "Basic Bearer");
        let cases = [
            (rest::basic("demo", "demo1235"), 401),
            (rest::basic("other", "demo1234"), 401),
            (String::new(), 401),
            ("Token a.b.c".to_owned(), 401),
            ("Basic %%%".to_owned(), 400),
            (token, 200),
        ];
        let mut wrong = Vec::new();
        for (auth, status) in cases {
            self.auth = auth;
            let answer = self.send("GET", "/tables", None).await;
            if answer.0 != status {
                wrong.push(format!("{}: {answer:?}", self.auth));
            }
        }
        wrong
    }

    /// Sends SIGTERM, and returns whether the agent ends without an error.
    fn ends_cleanly(&mut self) -> bool {
        send_signal(&self.child, "-TERM");
        self.child.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
