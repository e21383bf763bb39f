//! A leader that has only ever reached an agent through another node.

use super::connection::{DATABASE, ask, require, until};
use super::network::{self, cut, from, to};
use super::stage::{ENDPOINT, Stage, agent_file};

fn leader_query() -> String {
    format!("SELECT leader FROM pyql.clusters WHERE name = '{DATABASE}'")
}

async fn move_leader(host: usize) -> Result<(), String> {
    let node = host + 1;
    let transfer = format!("CALL pyql.move_leader({node}, '{DATABASE}')");
    until("the leader has moved", async || {
        ask(0, "pyql", &transfer).await?;
        let found = ask(0, "pyql", &leader_query()).await?;
        require(found == [node.to_string()], found)
    })
    .await
}

async fn led_by_first_host() -> Result<Stage, String> {
    let stage = Stage::new(false);
    stage.found().await?;
    ask(0, "pyql", "CALL pyql.pause_balancer()").await?;
    move_leader(0).await?;
    Ok(stage)
}

/// Waits until a column of `pyql.replicas` has this value for the source.
async fn source_has(column: &str, value: &str) -> Result<(), String> {
    let query = format!("SELECT {column} FROM pyql.replicas WHERE role = 'source'");
    until(&format!("the source's {column} is {value}"), async || {
        let found = ask(1, DATABASE, &query).await?;
        require(found == [value], found)
    })
    .await
}

/// The leader dies after it has permitted the agent to overwrite the source. The automatic repair
/// of the managed tables must not use that permission.
async fn edit_after_an_interrupted_repair() -> Result<(), String> {
    let stage = led_by_first_host().await?;
    let source = rusqlite::Connection::open(agent_file()).expect("it can be created");
    let run = |sql| source.execute_batch(sql).expect(sql);
    run(
        "CREATE TABLE own (id int PRIMARY KEY, n int, filler blob); \
         INSERT INTO own VALUES (1, 1, randomblob(2000000))",
    );
    stage.start_agent("--action init --tables own").await?;
    until("the import is complete", async || {
        let found = ask(0, DATABASE, "SELECT phase FROM pyql.source").await?;
        require(found == ["serving"], found)
    })
    .await?;
    source_has("state", "in_sync").await?;

    // The permission reaches the agent, but only a part of the copy does.
    let hidden = [1, 2].map(|host| from(host) + &to(ENDPOINT));
    cut(&[&hidden[..], &[to(ENDPOINT) + "quota over 500 kbytes"]].concat());
    tokio::spawn(ask(0, DATABASE, "CALL pyql.repair_source()"));
    source_has("phase", "loading").await?;
    stage.kill(&[0]);
    cut(&hidden);
    until("another node leads", async || {
        let found = ask(1, "pyql", &leader_query()).await?;
        require(found == ["2"] || found == ["3"], found)
    })
    .await?;
    stage.start(0, &[]);
    source_has("state", "in_sync").await?;

    run(
        "BEGIN IMMEDIATE; UPDATE _pyql_guard SET refuses = false; UPDATE own SET n = 5; \
         UPDATE _pyql_guard SET refuses = true; COMMIT",
    );
    let quarantined = source_has("state", "quarantined").await;
    let kept = source.query_row("SELECT n FROM own", [], |row| row.get(0));
    require(kept == Ok(5), ("the edit was overwritten", kept))?;
    quarantined
}

async fn write_and_lose_the_agent() -> Result<(), String> {
    let stage = led_by_first_host().await?;
    stage.move_to_endpoint().await?;

    cut(&[from(1) + &to(ENDPOINT)]);
    move_leader(1).await?;
    until("the leader reaches the agent", async || {
        ask(1, DATABASE, "CREATE TABLE later (id int)")
            .await
            .map(drop)
    })
    .await?;

    // Only the node that forwards the calls can see that the agent's port is closed.
    stage.kill(&[ENDPOINT]);
    until(
        "the leader knows why the agent does not answer",
        async || {
            let found = ask(1, "pyql", "SELECT concat(reason) FROM pyql.replicas").await?;
            require(found.concat().contains("Connection refused"), found)
        },
    )
    .await
}

#[test]
#[ignore = "run by ./test"]
fn leader_learns_the_fault_of_an_agent_through_another_node() {
    let scenario = async || write_and_lose_the_agent().await.expect("it works");
    assert!(network::run("the indirect route".to_owned(), scenario));
}

#[test]
#[ignore = "run by ./test"]
fn next_leader_withdraws_the_permission_of_an_interrupted_repair() {
    let scenario = async || edit_after_an_interrupted_repair().await.expect("it works");
    assert!(network::run("an interrupted repair".to_owned(), scenario));
}
