//! Reads of REST clients and of the console that a node answers while another one leads.

use std::time::{Duration, Instant};

use futures::future::join_all;
use reqwest::header::{COOKIE, HeaderMap, SET_COOKIE};
use serde_json::{Value as Json, json};

use super::changes::{VOTERS, shows};
use super::values;
use crate::harness::group::Group;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::{REACH_MAX, eventually};

const EMPLOYEE: &str = "GET /cluster/company/table/employees/1000";

/// Reads that a follower answers itself.
const LOCAL: &str = r#"GET /cluster/company/table/employees
GET /cluster/company/table/employees?limit=1
GET /cluster/company/table/employees/select
GET /cluster/company/table/employees/1000
GET /cluster/demo%2Fcompany/table/employees/7
GET /cluster/company/table/employees/config
GET /cluster/company/tables
HEAD /cluster/company/tables
POST /cluster/company/table/employees/select {"select": ["id", "name"], "where": {"id": 1000}}
POST /cluster/company/table/employees/select {"select": ["*"], "join": "positions"}"#;

/// Requests that look like reads, and that the leader answers.
const RELAYED: &str = r#"GET /cluster/company/table/missing
GET /cluster/missing/tables
GET /cluster/company/table/employees/text
GET /cluster/company/table/employees/path
GET /cluster/company/table/employees?limit=-1
POST /cluster/company/table/employees/select {"select": ["missing"]}
POST /cluster/company/table/employees/select {"#;

/// The pause between two looks at a state.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A client with the headers that authenticate it.
struct Caller {
    http: reqwest::Client,
    headers: HeaderMap,
}

impl Caller {
    fn with_password(user: &str, password: &str) -> Caller {
        let http = http();
        let request = http.get("http://any").basic_auth(user, Some(password));
        let headers = request.build().expect("it is valid").headers().clone();
        Caller { http, headers }
    }

    async fn with_token(node: &Sandbox, user: &str, password: &str) -> Caller {
        let mut caller = Caller::with_password(user, password);
        let (_, body) = caller.ask(node, "GET /auth/token/user").await;
        let token = format!("Token {}", member(&body, "/token"));
        let token = token.parse().expect("it is ASCII");
        caller.headers.insert("authorization", token);
        caller
    }

    async fn of_console(node: &Sandbox, user: &str, password: &str) -> Caller {
        let http = http();
        let body = json!({"user": user, "password": password, "seconds": 600});
        let request = http.post(node.url() + "/console/node/session").json(&body);
        let answer = request.send().await.expect("it answers");
        let cookie = answer.headers()[SET_COOKIE].to_str().expect("it is ASCII");
        let cookie = cookie.split(';').next().unwrap_or_default();
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, cookie.parse().expect("it was a header"));
        let ticket = member(&answer.text().await.expect("it is text"), "/ticket");
        headers.insert("pyql-ticket", ticket.parse().expect("it is ASCII"));
        Caller { http, headers }
    }

    /// Sends a line with a method, a path and perhaps a body. Returns the status and the body.
    async fn ask(&self, node: &Sandbox, line: &str) -> (u16, String) {
        let mut words = line.splitn(3, ' ');
        let mut next = || words.next().unwrap_or_default();
        let method = next().parse().expect("it is a method");
        let request = self.http.request(method, node.url() + next());
        let request = request
            .headers(self.headers.clone())
            .body(next().to_owned());
        let answer = request.send().await.expect("it answers");
        let status = answer.status().as_u16();
        (status, answer.text().await.expect("it is text"))
    }

    /// Also returns whether the node has answered by itself.
    async fn ask_counted(&self, node: &Sandbox, line: &str) -> ((u16, String), bool) {
        let before = node.metric("pyql_follower_reads_total").await;
        let answer = self.ask(node, line).await;
        (
            answer,
            node.metric("pyql_follower_reads_total").await > before,
        )
    }

    /// Repeats a read until the node answers it by itself. It rightly relays the first read with a
    /// password, and any while its lease has run out.
    async fn ask_until_local(&self, node: &Sandbox, line: &str) -> (u16, String) {
        eventually(&format!("{line} is answered locally"), async || match self
            .ask_counted(node, line)
            .await
        {
            (answer, true) => Ok(answer),
            (answer, false) => Err(format!("{answer:?}")),
        })
        .await
    }
}

fn member(body: &str, pointer: &str) -> String {
    let body: Json = serde_json::from_str(body).unwrap_or_default();
    let text = body.pointer(pointer).and_then(Json::as_str);
    text.unwrap_or_else(|| panic!("no {pointer} in {body}"))
        .to_owned()
}

fn console_query(sql: &str) -> String {
    let body = json!({"database": "company", "text": sql, "rows": 100});
    format!("POST /console/leader/query {body}")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn follower_answers_rest_reads_locally() {
    let group = Group::start(2).await;
    have_the_answers_of_the_leader(&group).await;
    see_each_write(&group).await;
    of_the_console_are_local_if_all_statements_read(&group).await;
    of_the_console_are_shown_and_cancelled(&group).await;
    lose_their_rights_at_once(&group).await;
    follow_the_names_of_databases(&group).await;
    are_throttled_by_the_leader(&group).await;
}

async fn have_the_answers_of_the_leader(group: &Group) {
    let leader = &group.nodes[0];
    let follower = &group.nodes[1];
    for caller in [
        Caller::with_password("demo", "demo1234"),
        Caller::with_token(leader, "demo", "demo1234").await,
    ] {
        for line in LOCAL.lines() {
            let found = caller.ask_until_local(follower, line).await;
            assert_eq!(found.0, 200, "{line}");
            assert_eq!(found, caller.ask(leader, line).await, "{line}");
        }
        for line in RELAYED.lines() {
            let expected = (caller.ask(leader, line).await, false);
            assert_eq!(caller.ask_counted(follower, line).await, expected, "{line}");
        }
    }
    let mut joiner = Caller::with_password("demo", "demo1234");
    let token = member(&joiner.ask(leader, "GET /auth/token/join").await.1, "/join");
    let token = format!("Token {token}").parse().expect("it is ASCII");
    joiner.headers.insert("authorization", token);
    assert_eq!(joiner.ask(follower, EMPLOYEE).await.0, 401);
}

async fn see_each_write(group: &Group) {
    let follower = &group.nodes[1];
    let caller = Caller::with_password("demo", "demo1234");
    let owner = group.nodes[0].client().await;
    for number in 0..50 {
        let write =
            format!(r#"POST /cluster/company/table/employees/1000 {{"name": "n{number}"}}"#);
        assert_eq!(caller.ask(&group.nodes[number % 2], &write).await.0, 200);
        let (_, row) = caller.ask(follower, EMPLOYEE).await;
        assert_eq!(member(&row, "/data/0/name"), format!("n{number}"));
    }
    let config = "GET /cluster/company/table/later/config";
    for (sql, status) in [
        ("CREATE TABLE later (a int)", 200),
        ("DROP TABLE later", 404),
    ] {
        assert_eq!(values(&owner, sql).await, "");
        assert_eq!(caller.ask(follower, config).await.0, status, "{sql}");
    }
    // The leader counts the follower's reads as transactions.
    let commits = async || -> u64 {
        let sql = "SELECT xact_commit FROM pg_stat_database WHERE datname = 'company'";
        values(&owner, sql).await.parse().expect("it is a number")
    };
    let before = commits().await;
    for _ in 0..20 {
        caller.ask_until_local(follower, EMPLOYEE).await;
    }
    assert!(commits().await >= before + 20);
}

async fn of_the_console_are_local_if_all_statements_read(group: &Group) {
    let leader = &group.nodes[0];
    let follower = &group.nodes[1];
    let console = Caller::of_console(follower, "demo", "demo1234").await;
    let json = json!({
        "database": "company",
        "text": r#"{"select": ["*"]}"#,
        "pyql": {"table": "positions", "action": "select"},
        "rows": 100,
    });
    for line in [
        console_query("SELECT * FROM employees ORDER BY id LIMIT 100"),
        console_query("SELECT count(*) FROM employees; SELECT count(*) FROM positions"),
        format!("POST /console/leader/query {json}"),
    ] {
        let found = console.ask_until_local(follower, &line).await;
        assert_eq!(found, console.ask(leader, &line).await, "{line}");
    }
    let insert = "SELECT 1; INSERT INTO departments VALUES (77, 'new') RETURNING name";
    for (sql, pointer, expected) in [
        (insert, "/results/1/rows/0/0", "new"),
        (
            "SELECT id FROM departments WHERE id = 77 FOR UPDATE",
            "/results/0/rows/0/0",
            "77",
        ),
        (
            "SELECT 1 / (id - 77) FROM departments",
            "/error/code",
            "22012",
        ),
    ] {
        let ((_, body), is_local) = console.ask_counted(follower, &console_query(sql)).await;
        assert_eq!(
            (&*member(&body, pointer), is_local),
            (expected, false),
            "{sql}"
        );
    }
}

async fn of_the_console_are_shown_and_cancelled(group: &Group) {
    let follower = &group.nodes[1];
    let console = Caller::of_console(follower, "demo", "demo1234").await;
    let watcher = group.nodes[0].client().await;
    let slow = console_query(
        "SELECT count(*) FROM generate_series(1, 30000) a, generate_series(1, 30000) b
        WHERE (a # b) % 7 = 3",
    );
    let running = "SELECT pid FROM pg_stat_activity
        WHERE application_name = 'console' AND state = 'active'";
    let cancelling = async {
        let began = Instant::now();
        while began.elapsed() < REACH_MAX {
            if let Ok(process) = values(&watcher, running).await.parse::<i32>() {
                values(&watcher, &format!("SELECT pg_cancel_backend({process})")).await;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        (_, body) = console.ask_until_local(follower, &slow) => {
            assert_eq!(member(&body, "/error/code"), "57014");
        }
        () = cancelling => panic!("the read is not shown, or cannot be cancelled"),
    }
}

async fn lose_their_rights_at_once(group: &Group) {
    let leader = &group.nodes[0];
    let follower = &group.nodes[1];
    let admin = group.admin(1).await;
    let owner = leader.client().await;
    let query = console_query("SELECT name FROM employees WHERE id = 1000");
    for (user, by, change, status) in [
        ("ann", &owner, "REVOKE SELECT ON employees FROM ann", 403),
        (
            "bob",
            &admin,
            "REVOKE CONNECT ON DATABASE company FROM bob",
            404,
        ),
        ("cat", &admin, "ALTER USER cat PASSWORD 'another1'", 401),
        ("dan", &admin, "DROP USER dan", 401),
    ] {
        let access = if user == "ann" { "CONNECT" } else { "SHARE" };
        for sql in [
            format!("CREATE USER {user} PASSWORD 'first123'"),
            format!("GRANT {access} ON DATABASE company TO {user}"),
        ] {
            assert_eq!(values(&admin, &sql).await, "");
        }
        if user == "ann" {
            assert_eq!(values(&owner, "GRANT SELECT ON employees TO ann").await, "");
        }
        let password = Caller::with_password(user, "first123");
        let token = Caller::with_token(follower, user, "first123").await;
        let console = Caller::of_console(leader, user, "first123").await;
        for (caller, line) in [
            (&password, EMPLOYEE),
            (&token, EMPLOYEE),
            (&console, &query),
        ] {
            assert_eq!(caller.ask_until_local(follower, line).await.0, 200);
        }
        assert_eq!(values(by, change).await, "");
        let (password, token, (_, rows)) = tokio::join!(
            password.ask(follower, EMPLOYEE),
            token.ask(follower, EMPLOYEE),
            console.ask(follower, &query),
        );
        assert_eq!((password.0, token.0), (status, status), "{change}");
        assert!(!rows.contains("\"rows\""), "{change}: {rows}");
    }
}

async fn follow_the_names_of_databases(group: &Group) {
    let follower = &group.nodes[1];
    let admin = group.admin(0).await;
    let caller = Caller::with_password("demo", "demo1234");
    let [shop, store] = ["shop", "store"].map(|database| format!("GET /cluster/{database}/tables"));
    for (sql, expected) in [
        ("CREATE DATABASE shop OWNER demo", (200, 404)),
        ("ALTER DATABASE shop RENAME TO store", (404, 200)),
        ("DROP DATABASE store (FORCE)", (404, 404)),
    ] {
        assert_eq!(values(&admin, sql).await, "");
        let found = tokio::join!(caller.ask(follower, &shop), caller.ask(follower, &store));
        assert_eq!((found.0.0, found.1.0), expected, "{sql}");
        super::common_leader(group).await;
        for (status, line) in [(expected.0, &shop), (expected.1, &store)] {
            if status == 200 {
                caller.ask_until_local(follower, line).await;
            }
        }
    }
}

/// After a wrong password, a quick answer of the follower would show which guess is correct.
async fn are_throttled_by_the_leader(group: &Group) {
    let follower = &group.nodes[1];
    let right = Caller::with_password("demo", "demo1234");
    let token = Caller::with_token(follower, "demo", "demo1234").await;
    let wrong = Caller::with_password("demo", "a guess");
    // A guess that comes without a lease is not looked at.
    for _ in 0..3 {
        right.ask_until_local(follower, EMPLOYEE).await;
        assert_eq!(wrong.ask(follower, EMPLOYEE).await.0, 401);
        token.ask_until_local(follower, EMPLOYEE).await;
        if let ((200, _), false) = right.ask_counted(follower, EMPLOYEE).await {
            return;
        }
    }
    panic!("the follower accepts a password right after a wrong one");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn partitioned_follower_refuses_rest_reads() {
    let group = Group::start(3).await;
    shows(&group.nodes[0], VOTERS, "1 2 3").await;
    let follower = &group.nodes[2];
    let caller = Caller::with_password("demo", "demo1234");
    let owner = group.nodes[0].client().await;
    let lines = [EMPLOYEE, "GET /cluster/company/tables"];
    for line in lines {
        caller.ask_until_local(follower, line).await;
    }
    follower.signal("-STOP");
    let change = "UPDATE employees SET name = 'new'; CREATE TABLE later (a int)";
    assert_eq!(values(&owner, change).await, "");
    // It wakes up alone, and believes for a moment that it has a leader.
    let others = |signal| group.nodes[..2].iter().for_each(|node| node.signal(signal));
    others("-STOP");
    follower.signal("-CONT");
    let answers = join_all(lines.map(|line| caller.ask(follower, line))).await;
    others("-CONT");
    for (status, body) in answers {
        assert_eq!(status, 503, "{body}");
    }
    group.is_whole().await;
    let (_, row) = caller.ask(follower, EMPLOYEE).await;
    assert_eq!(member(&row, "/data/0/name"), "new");
}
