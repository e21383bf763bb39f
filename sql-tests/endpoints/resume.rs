//! The node and the agent are killed while tables are imported into a data cluster
//! that is in use.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use super::called::Served;
use super::proxy::Proxy;
use super::{LOOK_EVERY, Testbed, answer, check, run};

/// Table `a` has some 300 kB.
const TABLES: &str = "
CREATE SEQUENCE tickets; SELECT setval('tickets', 7);
CREATE TABLE a (id serial PRIMARY KEY, v text DEFAULT ' FOREIGN KEY ');
CREATE TABLE b (a int REFERENCES a, n int DEFAULT nextval('tickets') UNIQUE);
INSERT INTO a (v) SELECT repeat('x', CASE WHEN i < 61 THEN 5000 END) FROM generate_series(1, 200) AS i;
INSERT INTO b VALUES (1), (2)";

const RELATIONS: &str =
    "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1";

const INTERRUPTED: &str = "SELECT endpoint FROM pyql.replicas WHERE phase = 'join interrupted'";

/// The requests at which the processes are killed: within the first table, and after the
/// tables have got their names.
const EARLY: (u32, &str) = (2, "Read");
const LATE: (u32, &str) = (0, "Close");

const EDIT: &str = "UPDATE a SET v = 'edited' WHERE id = 3";

/// A data cluster, when its join ends, and what happens in its database before the next.
const CASES: [(&str, (u32, &str), &str); 7] = [
    ("resumed", EARLY, ""),
    ("edited", EARLY, EDIT),
    ("altered", EARLY, "ALTER TABLE a ADD COLUMN w int DEFAULT 5"),
    ("named", LATE, ""),
    ("diverged", LATE, EDIT),
    ("abandoned", EARLY, ""),
    ("further", EARLY, ""),
];

pub(crate) async fn joins_resume() -> Vec<String> {
    let mut testbed = Testbed::start().await;
    let mut agents = Vec::new();
    let mut wrong = Vec::new();
    for (name, stall, _) in CASES {
        testbed.create(name, TABLES).await;
        run(
            &testbed.client("pyql").await,
            &format!("CREATE DATABASE {name}"),
        )
        .await;
        let client = testbed.client(name).await;
        let (served, proxy) = serve(&testbed, name).await;
        run(&client, "CREATE TABLE own (x int)").await;
        let mut call = served.call("");
        if name == "further" {
            run(&client, &served.call(", tables => '{}'")).await;
            testbed.is_in_sync(name).await.expect("it is filled");
            call = served.call(", tables => '{a,b}'");
        }
        *proxy.stall.lock() = Some(stall);
        let call = tokio::spawn(async move { run(&client, &call).await });
        while proxy.stall.lock().is_some() {
            assert!(!call.is_finished(), "{name}: the join waits");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        agents.push((served, call));
    }
    agents.iter().for_each(|(_, call)| call.abort());
    testbed.node.kill();
    drop(agents);
    testbed.node.restart();
    for (name, stall, change) in CASES {
        if stall == EARLY {
            check(
                &testbed.client(name).await,
                &[(RELATIONS, "own")],
                &mut wrong,
            )
            .await;
        }
        run(&testbed.database(name).await, change).await;
        let found = match name {
            "abandoned" => abandon(&testbed, name).await,
            "further" => remove_twice(&testbed, name).await,
            _ => resume(&testbed, name).await,
        };
        wrong.extend(found.iter().map(|it| format!("{name}: {it}")));
    }
    wrong
}

async fn serve(testbed: &Testbed, name: &str) -> (Served, Arc<Proxy>) {
    let database = format!("postgres://test@127.0.0.1:{}/{name}", testbed.port());
    let mut served = Served::start(testbed, &database, name).await;
    let proxy = served.intercept(testbed, name).await;
    (served, proxy)
}

async fn resume(testbed: &Testbed, name: &str) -> Vec<String> {
    let client = testbed.client(name).await;
    let mut wrong = Vec::new();
    let all = "SELECT * FROM a ORDER BY id";
    let mut expected = answer(&testbed.database(name).await, all).await;
    let (served, proxy) = serve(testbed, name).await;
    let replace = name == "diverged";
    if replace {
        check(&client, &[(&served.call(""), "42P07")], &mut wrong).await;
        expected = answer(&client, all).await;
    }
    run(&client, &served.call(&format!(", replace => {replace}"))).await;
    let bytes = proxy.answered_bytes.load(SeqCst);
    if (bytes > 200_000) != matches!(name, "edited" | "altered") {
        wrong.push(format!("{bytes} bytes were sent"));
    }
    let checks = [
        (all, expected.as_str()),
        (RELATIONS, "a a_id_seq a_pkey b b_n_key own tickets"),
        (INTERRUPTED, ""),
        ("INSERT INTO a DEFAULT VALUES RETURNING id", "201"),
        ("INSERT INTO b VALUES (201) RETURNING n", "10"),
        ("INSERT INTO b VALUES (999, 0)", "23503"),
    ];
    check(&client, &checks, &mut wrong).await;
    wrong.extend(testbed.differences(name, &["a", "b"]).await);
    wrong
}

/// Another database shows which tables the replicas have.
async fn abandon(testbed: &Testbed, name: &str) -> Vec<String> {
    let client = testbed.client(name).await;
    let other = testbed.create("other", "").await;
    let _agent = testbed.join_as("other", name, &[]).await.expect("it joins");
    super::becomes(
        &client,
        "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'",
        "2",
    )
    .await;
    let tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1 LIMIT 1";
    let hidden = answer(&other, tables).await;
    let mut wrong = Vec::new();
    let oid = hidden.trim_start_matches("_pyql_arriving_");
    let remove = format!("CALL pyql.remove('{}')", answer(&client, INTERRUPTED).await);
    let checks = [
        (&*format!("DELETE FROM {hidden}"), "42P01"),
        (&format!("SELECT {oid}::regclass"), oid),
        ("CREATE TYPE e AS ENUM ()", ""),
        ("DROP TYPE e", "55006"),
        (&remove, ""),
        ("DROP TYPE e", ""),
        (INTERRUPTED, ""),
    ];
    check(&client, &checks, &mut wrong).await;
    check(&other, &[(tables, "own")], &mut wrong).await;
    wrong
}

/// The interrupted join of a replica is removed before the replica is.
async fn remove_twice(testbed: &Testbed, name: &str) -> Vec<String> {
    let client = testbed.client(name).await;
    let mut wrong = Vec::new();
    let remove = format!("CALL pyql.remove('{}')", answer(&client, INTERRUPTED).await);
    let engines = "SELECT engine FROM pyql.replicas ORDER BY 1";
    for left in ["postgres sqlite", "sqlite"] {
        check(
            &client,
            &[(&remove, ""), (INTERRUPTED, ""), (engines, left)],
            &mut wrong,
        )
        .await;
    }
    wrong
}
