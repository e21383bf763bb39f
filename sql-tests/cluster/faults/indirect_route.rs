//! A leader that has only ever reached an agent through another node.

use super::connection::{DATABASE, ask, require, until};
use super::network::{self, cut, from, to};
use super::stage::{ENDPOINT, Stage};

/// pyql refuses this while it takes an agent for one of 0.5.0.
const NEW_FEATURE: &str = "CREATE FUNCTION is_near(int, int) RETURNS bool IMMUTABLE RETURN abs($1 - $2) < 2; \
                           CREATE OPERATOR =~= (LEFTARG = int, RIGHTARG = int, FUNCTION = is_near)";

async fn move_leader(host: usize) -> Result<(), String> {
    let node = host + 1;
    let leader = format!("SELECT leader FROM pyql.clusters WHERE name = '{DATABASE}'");
    let transfer = format!("CALL pyql.move_leader({node}, '{DATABASE}')");
    until("the leader has moved", async || {
        ask(0, "pyql", &transfer).await?;
        let found = ask(0, "pyql", &leader).await?;
        require(found == [node.to_string()], found)
    })
    .await
}

async fn use_new_feature() -> Result<(), String> {
    let stage = Stage::new(false);
    stage.found().await?;
    ask(0, "pyql", "CALL pyql.pause_balancer()").await?;
    move_leader(0).await?;
    stage.move_to_endpoint().await?;

    cut(&[from(1) + &to(ENDPOINT)]);
    move_leader(1).await?;
    until("the leader knows the agent's version", async || {
        ask(1, DATABASE, NEW_FEATURE).await.map(drop)
    })
    .await
}

#[test]
#[ignore = "run by ./test"]
fn leader_learns_the_version_of_an_agent_through_another_node() {
    let scenario = async || use_new_feature().await.expect("it works");
    assert!(network::run("the indirect route".to_owned(), scenario));
}
