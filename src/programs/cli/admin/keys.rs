//! The command `pyql keys`.

use std::io::Write;
use std::time::Duration;

use clap::Subcommand;
use pyql_base::error::{Error, Result, SqlState};
use serde_json::{Value as Json, json};

use super::client::{Client, Confirmation, table};
use super::examples;

const STATUS: &str = "/pyql/keys";

/// How long a rotation waits for running agents to switch, and how often it checks them.
const SWITCH_MAX: Duration = Duration::from_secs(15);
const POLL_PERIOD: Duration = Duration::from_millis(500);

const EFFECT: &str = "invalidates all REST tokens, join tokens, agent tokens and console sessions";

const NEEDS: &str = "A rotation needs an admin and a quorum. It is safe to repeat.";

const ROTATED: &str = "\
Rotated the cluster key. Earlier tokens and console sessions are invalid.
A removed node's disk still holds its rows and all password hashes: change weak passwords.
";

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Replaces the cluster key, and the key and token of every agent
    ///
    /// Remove the node first. SQL connections, passwords, API keys and replication keep working. REST
    /// tokens, join tokens, agent tokens and console sessions become invalid, because the old disk
    /// could reveal or forge them. So do API keys of version 0.6.0, which are listed first. A node or
    /// agent that is down switches when it returns. The exit code is 1 if an agent has not switched
    /// yet.
    #[command(after_help = examples(&["nodes remove 3", "keys rotate"]))]
    Rotate(Confirmation),
    /// Shows which agents have the current key. The exit code is 1 unless all do
    #[command(after_help = examples(&["keys status"]))]
    Status,
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (status, heading) = match self {
            Action::Status => (client.get(STATUS).await?, ""),
            Action::Rotate(confirmation) => {
                let listed = client.get("/auth/api-keys").await;
                warn_of_ending_keys(&listed.map_err(|error| error.hint(NEEDS))?);
                confirmation.ask(EFFECT)?;
                let rotated = client.post("/pyql/keys/rotate", json!({})).await;
                rotated.map_err(|error| error.hint(NEEDS))?;
                let status = wait_for_agents(client).await;
                let hint = "The cluster key was rotated. Check the agents with `pyql keys status`.";
                (status.map_err(|error| error.hint(hint))?, ROTATED)
            }
        };
        let rows = agents(&status);
        let shown = if rows.is_empty() {
            "The cluster has no agents.".to_owned()
        } else {
            table(&["database", "address", "key", "note"], rows)
        };
        client.show(
            &status,
            &format!("{heading}Rotations: {}\n{shown}", status["rotations"]),
        );
        let pending = rows.iter().filter(|row| row["key"] != "current").count();
        if pending == 0 {
            return Ok(());
        }
        let message = format!(
            "{pending} of {} agents may still accept an old key",
            rows.len()
        );
        let hint =
            "An agent switches as soon as the nodes reach it. Check with `pyql keys status`.";
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
    }
}

/// Shows those of the listed API keys that a rotation ends. Standard output is left to the result.
fn warn_of_ending_keys(listed: &Json) {
    let keys = listed["keys"].as_array().into_iter().flatten();
    let ending = keys.filter(|key| key["survives_rotation"] != true);
    let ending: Vec<_> = ending.cloned().collect();
    if !ending.is_empty() {
        let _ = writeln!(
            std::io::stderr(),
            "The rotation ends these API keys of version 0.6.0. New keys survive it.\n{}",
            table(&["id", "name", "user", "database"], &ending)
        );
    }
}

async fn wait_for_agents(client: &Client) -> Result<Json> {
    let deadline = client.runtime.now() + SWITCH_MAX;
    loop {
        let status = client.get(STATUS).await?;
        if agents(&status).iter().all(|agent| agent["key"] != "old")
            || client.runtime.now() >= deadline
        {
            return Ok(status);
        }
        client.runtime.sleep(POLL_PERIOD).await;
    }
}

fn agents(status: &Json) -> &[Json] {
    status["agents"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default()
}
