//! Requests that are in the log but not answered when the leader is lost.
//!
//! A paused node keeps the leader from acknowledging them. Each has a data cluster of its own, so
//! that none waits for another. On a slow machine some are not committed in time, which changes
//! nothing for a client that can be resumed.

use std::time::Duration;

use futures::SinkExt;
use futures::future::join_all;
use serde_json::json;
use tokio_postgres::Client;

use super::activity::first_rows;
use super::failover::is_replaced;
use super::repeats::answer;
use super::{Differences, common_leader, leader, values};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::sandbox::{Sandbox, http};

/// The time for requests to reach the log. It is shorter than the lease of the paused node.
const LOG_TIME: Duration = Duration::from_millis(400);

/// More bytes than a node keeps of the rows of a COPY.
const LARGE: usize = 1_200_000;

/// More bytes than the log keeps of a result.
const LARGE_RESULT: usize = 100_000;

/// A way to insert one row into the table `t`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Script,
    LastOfTransaction,
    LargeRequest,
    Copy,
    LargeCopy,
    BesideTemporaryTable,
    LargeBody,
    WithQuery,
    WithQueryAndCommit,
    LargeResult,
    LargeResultOfPrepared,
    SecondTransaction,
    SecondRequest,
    ScriptThatSets,
    Execute,
    Merge,
    PrepareTransaction,
    CommitPrepared,
}

const WAYS: [Way; 18] = [
    Way::Script,
    Way::LastOfTransaction,
    Way::LargeRequest,
    Way::Copy,
    Way::LargeCopy,
    Way::BesideTemporaryTable,
    Way::LargeBody,
    Way::WithQuery,
    Way::WithQueryAndCommit,
    Way::LargeResult,
    Way::LargeResultOfPrepared,
    Way::SecondTransaction,
    Way::SecondRequest,
    Way::ScriptThatSets,
    Way::Execute,
    Way::Merge,
    Way::PrepareTransaction,
    Way::CommitPrepared,
];

/// So many ways are tried at once, since a small machine cannot keep more data clusters in sync.
const AT_ONCE: usize = 6;

impl Way {
    /// Whether its session may end with the leader.
    fn may_end(self) -> bool {
        use Way::*;
        matches!(
            self,
            LargeCopy
                | BesideTemporaryTable
                | LargeResult
                | LargeResultOfPrepared
                | SecondTransaction
                | ScriptThatSets
                | Execute
        )
    }

    /// The name of its data cluster.
    fn database(self) -> String {
        format!("way_{}", self as usize % AT_ONCE)
    }
}

/// Clients of a follower get their answers after the leader was killed.
pub(crate) async fn reach_other_nodes(group: &mut Group) -> Vec<String> {
    let admin = group.admin(leader(group).await).await;
    let mut wrong = Differences::default();
    for way in &WAYS[..AT_ONCE] {
        values(&admin, &format!("CREATE DATABASE {}", way.database())).await;
    }
    for ways in WAYS.chunks(AT_ONCE) {
        let lost = outlast_the_leader(group, ways, &mut wrong).await;
        group.nodes[lost].kill();
        group.nodes[lost].restart();
        group.is_whole().await;
    }
    let interrupted = interrupt_a_procedure(group).await;
    wrong.check("a procedure that commits", &interrupted, "08007, 1 row");
    wrong.check("a new data cluster", &survives_its_leader(group).await, "1");
    wrong.0
}

/// Returns the node that was killed.
async fn outlast_the_leader(group: &Group, ways: &[Way], wrong: &mut Differences) -> usize {
    let lost = common_leader(group).await;
    let own = &group.nodes[(lost + 1) % 3];
    let paused = &group.nodes[(lost + 2) % 3];
    let admin = group.admin((lost + 1) % 3).await;
    let watcher = own.client().await;
    let all = 3 * (AT_ONCE + 1);
    let in_sync = format!(
        "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync' HAVING count(*) = {all}"
    );
    assert_ne!(
        first_rows(&admin, &in_sync).await,
        "",
        "the data clusters lack replicas"
    );
    let clients = join_all(ways.iter().map(|way| prepare(own, *way))).await;
    values(&admin, "CREATE USER dropped").await;
    values(&watcher, "DROP TABLE IF EXISTS made").await;
    paused.signal("-STOP");
    let inserts = ways
        .iter()
        .zip(&clients)
        .map(|(way, client)| insert(client, own, *way));
    let table = json!({"made": {"columns": [{"name": "id", "type": "int", "mods": ""}], "primary_key": "id"}});
    let (inserted, dropped, created, ()) = tokio::join!(
        join_all(inserts),
        answer(&admin, "DROP USER dropped"),
        post(own, "company/table/create", &table),
        async {
            tokio::time::sleep(LOG_TIME).await;
            group.nodes[lost].signal("-KILL");
            paused.signal("-CONT");
            is_replaced(&watcher, lost).await;
        }
    );
    wrong.check("DROP USER", &dropped, "");
    wrong.check("a table over REST", &created, "1");
    for ((&way, inserted), client) in ways.iter().zip(inserted).zip(&clients) {
        println!("{way:?}: {inserted}");
        let expected = match inserted.as_str() {
            "57P01" if way.may_end() => "0",
            "40001" if matches!(way, Way::LastOfTransaction | Way::PrepareTransaction) => "0",
            rows => rows,
        };
        let rows = values(&connect(own, way).await, "SELECT count(*) FROM t").await;
        wrong.check(&format!("{way:?}"), &rows, expected);
        if !way.may_end() {
            let later = answer(client, "ROLLBACK; SELECT count(*) FROM t").await;
            wrong.check(&format!("the session of {way:?}"), &later, expected);
        }
    }
    lost
}

/// Kills the leader after a procedure has committed a row. It must neither run again nor succeed.
async fn interrupt_a_procedure(group: &mut Group) -> String {
    let lost = common_leader(group).await;
    let own = &group.nodes[(lost + 1) % 3];
    let client = own.client().await;
    let watcher = own.client().await;
    let create = "CREATE TABLE steps (a int); CREATE PROCEDURE work() LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO steps VALUES (1); COMMIT; PERFORM pg_sleep(30); END $$";
    values(&client, create).await;
    let (called, ()) = tokio::join!(answer(&client, "CALL work()"), async {
        first_rows(&watcher, "TABLE steps").await;
        group.nodes[lost].signal("-KILL");
        is_replaced(&watcher, lost).await;
    });
    let rows = first_rows(&watcher, "SELECT count(*) FROM steps").await;
    group.nodes[lost].kill();
    group.nodes[lost].restart();
    group.is_whole().await;
    format!("{called}, {rows} row")
}

/// Kills the leader as soon as it has created a data cluster, and returns a row of that.
async fn survives_its_leader(group: &Group) -> String {
    let lost = common_leader(group).await;
    let own = &group.nodes[(lost + 1) % 3];
    let admin = group.admin((lost + 1) % 3).await;
    values(&admin, "CREATE DATABASE young OWNER demo").await;
    group.nodes[lost].signal("-KILL");
    is_replaced(&own.client().await, lost).await;
    let mut found = String::new();
    for _ in 0..100 {
        found = match own.client_as("demo", "demo1234", "young").await {
            Ok(client) => answer(&client, "CREATE TABLE t AS SELECT 1; TABLE t").await,
            Err(error) => format!("{error:?}"),
        };
        if found == "1" {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    found
}

/// A client of a leader that is paused and replaced learns the outcome of its write.
pub(crate) async fn reach_a_former_leader(group: &Group) -> Vec<String> {
    let lost = common_leader(group).await;
    let mut wrong = Differences::default();
    let node = |number: usize| &group.nodes[(lost + number) % 3];
    let client = node(0).client().await;
    let watcher = node(1).client().await;
    values(&client, "CREATE TABLE t (a int PRIMARY KEY)").await;
    node(2).signal("-STOP");
    let (inserted, ()) = tokio::join!(
        answer(&client, "INSERT INTO t VALUES (1) RETURNING a"),
        async {
            tokio::time::sleep(LOG_TIME).await;
            node(0).signal("-STOP");
            node(2).signal("-CONT");
            is_replaced(&watcher, lost).await;
            node(0).signal("-CONT");
        }
    );
    group.is_whole().await;
    println!("on the former leader: {inserted}");
    let is_refused = ["40001", "57P03"].contains(&inserted.as_str());
    let expected = if is_refused { "0" } else { &inserted };
    wrong.check(
        "the former leader",
        &values(&watcher, "SELECT count(*) FROM t").await,
        expected,
    );
    wrong.0
}

async fn connect(node: &Sandbox, way: Way) -> Client {
    let client = node.client_as("admin", PASSWORD, &way.database()).await;
    client.expect("the admin owns it")
}

async fn prepare(node: &Sandbox, way: Way) -> Client {
    let client = connect(node, way).await;
    values(&client, "DROP TABLE IF EXISTS t; CREATE TABLE t (a text)").await;
    match way {
        Way::LastOfTransaction => values(&client, "BEGIN; DELETE FROM t").await,
        Way::BesideTemporaryTable => values(&client, "CREATE TEMP TABLE own (a int)").await,
        Way::Execute => {
            values(
                &client,
                "PREPARE p AS INSERT INTO t VALUES ('') RETURNING 1",
            )
            .await
        }
        Way::PrepareTransaction => values(&client, "BEGIN; INSERT INTO t VALUES ('')").await,
        Way::CommitPrepared => {
            values(
                &client,
                "BEGIN; INSERT INTO t VALUES (''); PREPARE TRANSACTION 'p'",
            )
            .await
        }
        _ => String::new(),
    };
    client
}

/// Returns the number of inserted rows, or the error.
async fn insert(client: &Client, node: &Sandbox, way: Way) -> String {
    let insert = "INSERT INTO t VALUES ('') RETURNING 1";
    let large = " ".repeat(LARGE);
    let with_query = "INSERT INTO t VALUES (''); SELECT count(*) FROM t";
    let large_result = format!("INSERT INTO t VALUES ('') RETURNING repeat('x', {LARGE_RESULT})");
    match way {
        Way::Script => {
            let script = "DO $$ BEGIN IF NOT EXISTS (TABLE t) THEN CREATE INDEX ON t (a); END IF; INSERT INTO t VALUES (''); END $$";
            one_if(answer(client, script).await, "")
        }
        Way::ScriptThatSets => {
            let script = "DO $$ BEGIN SET work_mem = '5MB'; INSERT INTO t VALUES (''); END $$";
            one_if(answer(client, script).await, "")
        }
        Way::WithQuery => answer(client, with_query).await,
        Way::WithQueryAndCommit => answer(client, &format!("BEGIN; {with_query}; COMMIT")).await,
        Way::LargeResult => one_if(
            answer(client, &large_result).await,
            &"x".repeat(LARGE_RESULT),
        ),
        Way::LargeResultOfPrepared => match client.query_one(&large_result, &[]).await {
            Ok(row) => one_if(row.get(0), &"x".repeat(LARGE_RESULT)),
            Err(error) => state(&error),
        },
        Way::SecondTransaction => answer(client, &format!("BEGIN; COMMIT; {insert}")).await,
        Way::SecondRequest => {
            let (first, second) =
                tokio::join!(answer(client, "DELETE FROM t"), answer(client, insert));
            first + &second
        }
        Way::PrepareTransaction => match answer(client, "PREPARE TRANSACTION 'p'").await.as_str() {
            "" => {
                let locked = answer(client, "BEGIN; LOCK t NOWAIT").await;
                assert_eq!(locked, "55P03", "the next leader has its locks");
                values(client, "ROLLBACK").await;
                one_if(answer(client, "COMMIT PREPARED 'p'").await, "")
            }
            error => error.to_owned(),
        },
        Way::CommitPrepared => one_if(answer(client, "COMMIT PREPARED 'p'").await, ""),
        Way::Merge => {
            let merge =
                "MERGE INTO t USING (SELECT) s ON false WHEN NOT MATCHED THEN INSERT VALUES ('')";
            client
                .execute(merge, &[])
                .await
                .map_or_else(|error| state(&error), |count| count.to_string())
        }
        Way::Execute => answer(client, "EXECUTE p").await,
        Way::LastOfTransaction => answer(client, &format!("{insert}; COMMIT")).await,
        Way::LargeRequest => answer(client, &format!("{insert}{large}")).await,
        Way::BesideTemporaryTable => answer(client, insert).await,
        Way::Copy => copy(client, "row\n".to_owned()).await,
        Way::LargeCopy => copy(client, format!("{large}\n")).await,
        Way::LargeBody => {
            let row = json!({"a": &large[..LARGE / 10]});
            post(node, &format!("{}/table/t", way.database()), &row).await
        }
    }
}

async fn copy(client: &Client, row: String) -> String {
    let copied = async {
        let mut sink = std::pin::pin!(client.copy_in("COPY t FROM STDIN").await?);
        sink.send(bytes::Bytes::from(row)).await?;
        sink.finish().await
    };
    match copied.await {
        Ok(rows) => rows.to_string(),
        Err(error) => state(&error),
    }
}

/// The driver does not show an error that ends the connection while it sends.
fn state(error: &tokio_postgres::Error) -> String {
    error
        .code()
        .map_or("57P01", |state| state.code())
        .to_owned()
}

/// Returns 1 for the answer of a success, and any other as it is.
fn one_if(answer: String, success: &str) -> String {
    if answer == success {
        "1".to_owned()
    } else {
        answer
    }
}

/// Returns 1 after a success, and otherwise the status.
async fn post(node: &Sandbox, path: &str, body: &serde_json::Value) -> String {
    let (user, password) = if path.starts_with("company") {
        ("demo", "demo1234")
    } else {
        ("admin", PASSWORD)
    };
    let request = http().post(format!("{}/cluster/{path}", node.url()));
    let sent = request
        .basic_auth(user, Some(password))
        .json(body)
        .send()
        .await;
    match sent.expect("the node answers").status().as_u16() {
        200 => "1".to_owned(),
        status => status.to_string(),
    }
}
