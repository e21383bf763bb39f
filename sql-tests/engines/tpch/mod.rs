//! A PostgreSQL replica runs the queries of TPC-H and of applications whole, and its answers are
//! those of an embedded replica.

use tokio_postgres::Client;

use crate::harness::query::{answer, rows, run};
use crate::harness::testbed::{Engine, Testbed};

const TABLES: &str = include_str!("tables.sql");
const TPC_H: &str = include_str!("queries.sql");
const APPLICATIONS: &str = include_str!("applications.sql");

/// Queries that fail while they run, each with its SQLSTATE.
const FAILING: [(&str, &str); 3] = [
    ("SELECT 1 / (id - 2) FROM people", "22012"),
    ("SELECT name::int FROM people", "22P02"),
    ("SELECT (SELECT id FROM people) FROM people", "21000"),
];

pub(crate) async fn postgres_runs_whole_queries() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    run(&testbed.client("pyql").await, "CREATE DATABASE tpch").await;
    run(&testbed.client("tpch").await, TABLES).await;
    let _agent = testbed
        .join_new(Engine::Postgres, "tpch", "tpch", &[])
        .await?;
    testbed.is_in_sync("tpch").await?;
    let embedded = client_of(&testbed, "sqlite").await;
    let postgres = client_of(&testbed, "postgres").await;
    let mut wrong = Vec::new();
    assert_eq!(queries(TPC_H).count(), 22);
    for sql in queries(TPC_H).chain(queries(APPLICATIONS)) {
        let plan = answer(&postgres, &format!("EXPLAIN {sql}")).await;
        if !plan.contains("Sent: whole") {
            wrong.push(format!("{sql}: {plan}"));
        }
        // A query that fails, or finds nothing, would show little.
        if !embedded
            .query(sql, &[])
            .await
            .is_ok_and(|rows| !rows.is_empty())
        {
            wrong.push(format!("{sql}: no rows"));
        }
        let expected = rows(&embedded, sql).await;
        let found = rows(&postgres, sql).await;
        if found != expected {
            wrong.push(format!("{sql}: {found:?}, not {expected:?}"));
        }
    }
    // The server may refuse a translation, after which the rows are fetched.
    let counted = "SELECT reads - whole_reads FROM pyql.replicas WHERE engine = 'postgres'";
    let fetched = answer(&embedded, counted).await;
    if fetched != "0" {
        wrong.push(format!("{fetched} queries ran on fetched rows"));
    }
    for (sql, state) in FAILING {
        let found = [answer(&embedded, sql).await, answer(&postgres, sql).await];
        if found != [state; 2] {
            wrong.push(format!("{sql}: {found:?}, not {state}"));
        }
    }
    Ok(wrong)
}

/// Connects a client whose reads go to the replica with this engine.
async fn client_of(testbed: &Testbed, engine: &str) -> Client {
    let client = testbed.client("tpch").await;
    let id = format!("SELECT id FROM pyql.replicas WHERE engine = '{engine}'");
    let id = answer(&client, &id).await;
    let settings = format!("SET timezone = 'UTC'; SET pyql.replica = {id}");
    run(&client, &settings).await;
    client
}

fn queries(script: &str) -> impl Iterator<Item = &str> {
    script.split_terminator(";\n")
}
