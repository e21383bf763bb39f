//! The command `pyql nodes`.

use clap::Subcommand;
use pyql_base::error::{Error, Result, SqlState};
use serde_json::json;

use super::client::{Client, Confirmation};
use super::examples;
use crate::status::table::cell;

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Lists the nodes. Without a quorum, use "pyql status"
    #[command(after_help = examples(&["nodes list --json"]))]
    List,
    /// Decommissions a running or dead node: moves its replicas away and removes it for good
    #[command(after_help = examples(&["nodes remove 3"]))]
    Remove {
        /// The id that "pyql nodes list" shows
        id: u64,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Stops the moves that even out the load. Lost replicas are still replaced
    #[command(after_help = examples(&["nodes pause-balancer"]))]
    PauseBalancer,
    /// Lets the balancer even out the load again
    #[command(after_help = examples(&["nodes resume-balancer"]))]
    ResumeBalancer,
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let pause = |paused: bool| client.post("/pyql/balancer", json!({"paused": paused}));
        match self {
            Action::List => {
                let columns = "id, address, state, behind, version, zone, labels";
                client
                    .list(columns, "pyql.nodes ORDER BY id", json!([]))
                    .await
            }
            Action::Remove { id, confirmation } => remove(client, id, &confirmation).await,
            Action::PauseBalancer => client.report("Paused the balancer.", pause(true).await),
            Action::ResumeBalancer => client.report("Resumed the balancer.", pause(false).await),
        }
    }
}

async fn remove(client: &Client, id: u64, confirmation: &Confirmation) -> Result<()> {
    let sql = "SELECT address, state FROM pyql.nodes WHERE id = $1";
    let found = client.sql(sql, json!([id])).await?;
    let node = found["data"].get(0).ok_or_else(|| {
        Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("node {id} does not exist"),
        )
        .hint("`pyql nodes list` shows the ids.")
    })?;
    let address = cell(node, "address");
    let state = cell(node, "state");
    confirmation.ask(&format!(
        "removes node {id} at {address} ({state}) for good"
    ))?;
    let response = client.delete(&format!("/cluster/pyql/node/{id}")).await?;
    let note = "its disk still holds data and keys. Erase the disk, or run `pyql keys rotate` once the node is gone.";
    client.report(&cell(&response, "message"), Ok(json!({"note": note})))
}
