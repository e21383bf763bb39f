//! Databases that join again, in other circumstances than at first.

use pyql_fixtures::Postgres;

use crate::harness::agent::Agent;
use crate::harness::query::{becomes, check, run};
use crate::harness::testbed::Testbed;

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2);
    CREATE TABLE u (id int PRIMARY KEY, t int REFERENCES t (id)); INSERT INTO u VALUES (5, 2)";

const BOTH: [(&str, &str); 1] = [("SELECT u.id FROM u JOIN t ON t.id = u.t", "5")];

pub(crate) async fn databases_join_again() -> Result<Vec<String>, String> {
    let testbed = Testbed::start().await;
    let mut wrong = Vec::new();
    testbed.create("server", TABLES).await;
    testbed.create_file("file", TABLES);
    let server = format!("postgres://test@127.0.0.1:{}/server", testbed.port());
    let file = format!("sqlite:{}", testbed.file("file").display());
    let successor = Testbed::start().await;
    for (url, name) in [(&server, "server"), (&file, "file")] {
        let join = async |testbed: &Testbed, flag| {
            let agent = testbed
                .join_at(url, name, name, &["--action=init", flag])
                .await?;
            testbed.is_in_sync(name).await.map(|_| agent)
        };
        join(&testbed, "--tables=t,u").await?;
        check(&testbed.client(name).await, &BOTH, &mut wrong).await;
        check(
            &testbed.client(name).await,
            &[("DELETE FROM t", "23503")],
            &mut wrong,
        )
        .await;
        // The nodes are lost, and the database has the last copy of the rows.
        let report = join(&successor, "--tables=ALL")
            .await
            .err()
            .unwrap_or_default();
        if !report.contains("rows of another pyql database") {
            wrong.push(format!("{name} joins other nodes: {report}"));
        }
        join(&successor, "--replace").await?;
        check(&successor.client(name).await, &BOTH, &mut wrong).await;
    }
    wrong.extend(replaces(&testbed).await?);
    wrong.extend(made_again(&testbed).await?);
    Ok(wrong)
}

/// The database has tables with the names of the data cluster's, and one that it lacks.
async fn replaces(testbed: &Testbed) -> Result<Vec<String>, String> {
    let mut wrong = Vec::new();
    testbed.create_cluster("clash", TABLES).await;
    let database = testbed
        .create("clash", &format!("{TABLES}; CREATE TABLE own (a int)"))
        .await;
    let report = testbed
        .join("clash", &["--action=init", "--replace"])
        .await
        .err();
    if !report
        .as_ref()
        .is_some_and(|report| report.contains("table own cannot be imported"))
    {
        wrong.push(format!(
            "a table for a data cluster that has others: {report:?}"
        ));
    }
    run(
        &database,
        "CREATE USER reader; GRANT SELECT ON t, u TO reader",
    )
    .await;
    let _agent = testbed.join("clash", &["--replace"]).await?;
    wrong.extend(testbed.differences("clash", &["t", "u"]).await);
    let granted = "SELECT has_table_privilege('reader', 't', 'SELECT'), has_table_privilege('reader', 'u', 'SELECT')";
    check(&database, &[(granted, "t t")], &mut wrong).await;
    Ok(wrong)
}

/// The database is dropped and made again. Later the token is no longer valid.
async fn made_again(testbed: &Testbed) -> Result<Vec<String>, String> {
    run(
        &testbed.database("postgres").await,
        "DROP DATABASE clash (FORCE)",
    )
    .await;
    let database = testbed.create("clash", "").await;
    let agent = testbed.join("clash", &[]).await?;
    becomes(&database, BOTH[0].0, BOTH[0].1).await;
    let count = "SELECT count(*) FROM pyql.replicas";
    let mut wrong = Vec::new();
    check(&testbed.client("clash").await, &[(count, "2")], &mut wrong).await;
    drop(agent);
    let url = format!("postgres://test@127.0.0.1:{}/clash", testbed.port());
    let flags = [
        "--cluster-svc",
        &testbed.node.url(),
        "--database=clash",
        "--join-token=expired",
    ];
    testbed
        .serve(&url, "clash", &flags)
        .says("the replica is served")
        .await?;
    Ok(wrong)
}

/// 0.6.0 ignored the variable, so it must not lead an upgraded agent to another server.
pub(crate) async fn variable_meets_a_directory_of_0_6() {
    let server = Postgres::start();
    let url = format!("postgres://test@localhost:{}/postgres", server.port);
    let directory = crate::directory();
    let data = directory.path().join("agent");
    let start = async |variables: &[(&str, &str)]| {
        let mut agent = Agent::spawn(|command| {
            let command = command.args(["--db", &url, "--data"]).arg(&data);
            command.envs(variables.iter().copied())
        });
        agent.says("is ready").await
    };
    let redirected = [("PGHOSTADDR", "127.0.0.1")];
    start(&[]).await.expect("it starts");
    std::fs::remove_file(data.join("agent_format")).expect("only 0.6.0 lacks the file");

    for _ in 0..2 {
        let said = start(&redirected).await.expect_err("it is refused");
        assert!(said.contains("that ignored PGHOSTADDR"), "{said}");
    }
    start(&[]).await.expect("it starts without the variable");
    start(&redirected).await.expect("the directory is upgraded");
}
