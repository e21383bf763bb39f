//! Every interface has the settings of the role and the database, and shows the same values.

use std::time::Duration;

use reqwest::header::{COOKIE, SET_COOKIE};
use serde_json::{Value as Json, json};

use crate::backup::Tool;
use crate::engines::files::ask;
use crate::harness::group::Group;
use crate::harness::query::{answer, run};
use crate::harness::sandbox::{Sandbox, http};

const DEMO: (&str, &str) = ("demo", "demo1234");

const TABLE: &str = "CREATE TABLE events (id int PRIMARY KEY, at timestamptz)";

async fn post(node: &Sandbox, path: &str, body: Json) -> (u16, Json) {
    let url = format!("{}/cluster/company/{path}", node.url());
    ask("POST", &url, DEMO, Some(body)).await
}

/// Sends PYQL JSON for the table `events` through the console.
async fn in_console(node: &Sandbox, action: &str, body: Json) -> Json {
    let login = json!({"user": DEMO.0, "password": DEMO.1, "seconds": 600});
    let request = http().post(format!("{}/console/node/session", node.url()));
    let session = request.json(&login).send().await.expect("it answers");
    let cookie = session.headers()[SET_COOKIE].to_str().expect("it is ASCII");
    let cookie = cookie.split(';').next().unwrap_or_default().to_owned();
    let session: Json = session.json().await.expect("it is JSON");
    let query = json!({"database": "company", "text": body.to_string(), "rows": 10,
        "pyql": {"table": "events", "action": action}});
    let request = http()
        .post(format!("{}/console/leader/query", node.url()))
        .header(COOKIE, cookie)
        .header("pyql-ticket", session["ticket"].as_str().expect("a ticket"));
    let response = request.json(&query).send().await.expect("it answers");
    response.json().await.expect("it is JSON")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn every_interface_has_the_settings_of_role_and_database() {
    let group = Group::start(2).await;
    let follower = &group.nodes[1];
    let owner = group.nodes[0].client().await;
    run(&owner, TABLE).await;
    let noon = "2026-01-01 12:00";
    for (setting, instants) in [
        ("", "1 2026-01-01 12:00:00+00"),
        (
            "ALTER DATABASE company SET TimeZone = 'Asia/Tokyo'",
            "1 2026-01-01 03:00:00+00",
        ),
        (
            "ALTER ROLE demo SET TimeZone = 'America/Lima'",
            "1 2026-01-01 17:00:00+00",
        ),
    ] {
        run(&owner, &format!("DELETE FROM events; {setting}")).await;
        post(follower, "table/events", json!({"id": 1, "at": noon})).await;
        in_console(follower, "insert", json!({"id": 2, "at": noon})).await;
        let sql = "INSERT INTO events VALUES (3, $1)";
        post(follower, "sql", json!({"sql": sql, "parameters": [noon]})).await;
        let insert = format!("INSERT INTO events VALUES (4, '{noon}')");
        run(&follower.client().await, &insert).await;
        let stored = "SELECT count(DISTINCT at), max(at) FROM events HAVING count(*) = 4";
        assert_eq!(answer(&owner, stored).await, instants, "{setting}");
        // The follower answers these itself, from the second request on.
        for node in [follower, follower, &group.nodes[0]] {
            let count = json!({"count": true, "where": {"at": noon}});
            let counted = post(node, "table/events/select", count).await;
            assert_eq!(counted.1, json!({"data": [{"count": 4}]}), "{setting}");
        }
    }

    run(&owner, "ALTER ROLE demo SET statement_timeout = '500ms'").await;
    run(&owner, "BEGIN; LOCK events").await;
    let waiting = post(follower, "table/events", json!({"id": 5}));
    let waited = tokio::time::timeout(Duration::from_secs(30), waiting).await;
    assert_eq!(waited.expect("the role's timeout applies").0, 408);
    run(&owner, "ROLLBACK").await;
    run(&owner, "ALTER ROLE demo RESET statement_timeout").await;
    run(
        &owner,
        "ALTER ROLE demo SET default_transaction_read_only = on",
    )
    .await;
    let delete = json!({"where": {"id": 1}});
    let table = json!({"more": {"columns": [{"name": "id", "type": "int"}], "primary_key": "id"}});
    for (path, body) in [
        ("table/events/delete", delete.clone()),
        ("table/create", table),
    ] {
        let refused = post(follower, path, body).await;
        assert_eq!(refused.1["code"], "25006", "{refused:?}");
    }
    let refused = in_console(follower, "delete", delete.clone()).await;
    assert_eq!(refused["error"]["code"], "25006");
    run(
        &owner,
        "ALTER ROLE demo RESET default_transaction_read_only",
    )
    .await;
    assert_eq!(post(follower, "table/events/delete", delete).await.0, 200);
    command_prints_as_psql(follower);
}

/// `pyql sql` keeps the order and the names of columns, and the texts of values.
fn command_prints_as_psql(node: &Sandbox) {
    let tool = Tool::new(node, DEMO.0, DEMO.1);
    let select = r#"SELECT '[1, 2]' AS z, '{"b": 1,  "a": 2}'::json AS a, ARRAY['x y', NULL] AS z,
        1.10 AS n, 5::float8 AS f, true AS b, NULL AS nothing, '\x01'::bytea AS bytes, E'a\x1b' AS e,
        '2026-01-01 17:00+00'::timestamptz AS at"#;
    let select = select.replace('"', "\\\"");
    let printed = tool.run(&format!("sql --database company \"{select}\""));
    let printed = printed.expect("it runs");
    let lines: Vec<Vec<_>> = printed
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(lines[0].join(" "), "z a z n f b nothing bytes e at");
    assert_eq!(
        lines[1].join(" "),
        r#"[1, 2] {"b": 1, "a": 2} {"x y",NULL} 1.10 5 t \x01 a\x1B 2026-01-01 12:00:00-05"#
    );
}
