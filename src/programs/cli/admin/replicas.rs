//! The command `pyql replicas`.

use clap::{Args, Subcommand};
use pyql_base::error::{Error, Result, SqlState};
use serde_json::{Value as Json, json};

use super::client::{Client, Confirmation, route};
use super::examples;
use crate::status::table::cell;

const COLUMNS: &str =
    "cluster AS database, id, role, engine, address, state, behind, weight, reason";
const FROM: &str = "pyql.replicas WHERE $1::text IS NULL OR cluster = $1 ORDER BY cluster, id";

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Lists the replicas on nodes and the external replicas
    #[command(after_help = examples(&["replicas list shop"]))]
    List {
        /// Lists only the replicas of databases with this name
        database: Option<String>,
    },
    /// Moves a database's replica from one node to another
    #[command(after_help = examples(&["replicas move shop --from 1 --to 4"]))]
    Move {
        /// The database, as NAME or OWNER/NAME
        database: String,
        /// The id of the node that has the replica
        #[arg(long, value_name = "NODE")]
        from: u64,
        /// The id of the node that gets the replica
        #[arg(long, value_name = "NODE")]
        to: u64,
    },
    /// Stops replicating to an external replica, which keeps its tables
    #[command(after_help = examples(&["replicas remove shop 7"]))]
    Remove {
        #[command(flatten)]
        replica: Replica,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Repairs a quarantined replica, which overwrites its rows
    #[command(after_help = examples(&["replicas repair shop 7"]))]
    Repair {
        #[command(flatten)]
        replica: Replica,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Makes a PostgreSQL mirror take the source's place, or gives that place back to the source
    #[command(after_help = examples(&["replicas promote shop 7"]))]
    Promote {
        #[command(flatten)]
        replica: Replica,
    },
    /// Sets a replica's share of the reads
    #[command(after_help = examples(&["replicas set-weight shop 7 0"]))]
    SetWeight {
        #[command(flatten)]
        replica: Replica,
        /// The share, relative to the weights of the other replicas
        weight: u32,
    },
    /// Deletes a database's replicas on the nodes, once an external replica is in sync
    #[command(after_help = examples(&["replicas disable-embedded shop"]))]
    DisableEmbedded {
        /// The database, as NAME or OWNER/NAME
        database: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Keeps replicas of a database on the nodes again
    #[command(after_help = examples(&["replicas enable-embedded shop"]))]
    EnableEmbedded {
        /// The database, as NAME or OWNER/NAME
        database: String,
    },
}

#[derive(Args)]
pub(crate) struct Replica {
    /// The database, as NAME or OWNER/NAME
    database: String,
    /// The id that "pyql replicas list" shows
    id: u64,
}

impl Replica {
    /// Returns the path of the replica's REST route, and its address.
    async fn find(&self, client: &Client) -> Result<(String, String)> {
        let Replica { database, id } = self;
        let sql = "SELECT endpoint, address FROM pyql.replicas \
                   WHERE id = $1 AND cluster IN ($2::text, $3::text)";
        let name = database
            .split_once('/')
            .map_or(database.as_str(), |parts| parts.1);
        let found = client.sql(sql, json!([id, database, name])).await?;
        let row = found["data"].get(0).ok_or_else(|| {
            let message = format!("database {database} has no replica {id}");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
                .hint("`pyql replicas list` shows the ids.")
        })?;
        let endpoint = format!("endpoint/{}", cell(row, "endpoint"));
        Ok((route(database, &endpoint), cell(row, "address")))
    }
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Action::List { database } => list(client, database).await,
            Action::Move { database, from, to } => {
                let path = route(&database, "placement/replica");
                let node = client.node_label(to).await?;
                let moved = client.post(&path, json!({"from_node": from, "to_node": to}));
                let message = format!("The replica of {database} is moving to {node}.");
                client.report(&message, moved.await)
            }
            Action::Remove {
                replica,
                confirmation,
            } => {
                let (path, address) = replica.find(client).await?;
                let what = format!(
                    "replica {} at {address} from {}",
                    replica.id, replica.database
                );
                confirmation.ask(&format!("removes {what}"))?;
                client.report(&format!("Removed {what}."), client.delete(&path).await)
            }
            Action::Repair {
                replica,
                confirmation,
            } => {
                let (path, address) = replica.find(client).await?;
                let id = replica.id;
                confirmation.ask(&format!("overwrites the rows of replica {id} at {address}"))?;
                let response = client.post(&format!("{path}/repair"), json!({})).await?;
                let message = cell(&response, "message");
                client.report(&message, Ok(response))
            }
            Action::Promote { replica } => {
                let path = format!("{}/promote", replica.find(client).await?.0);
                let promoted = client.post(&path, json!({})).await;
                client.report(&format!("Replica {} decides first.", replica.id), promoted)
            }
            Action::SetWeight { replica, weight } => {
                let path = format!("{}/weight", replica.find(client).await?.0);
                let set = client.post(&path, json!({"weight": weight})).await;
                client.report(&format!("Replica {} has weight {weight}.", replica.id), set)
            }
            Action::DisableEmbedded {
                database,
                confirmation,
            } => {
                confirmation.ask(&format!("deletes the replicas of {database} on all nodes"))?;
                let message = format!("Only external replicas will store {database}.");
                client.report(&message, set_embedded(client, &database, false).await)
            }
            Action::EnableEmbedded { database } => {
                let message = format!("The nodes keep replicas of {database}.");
                client.report(&message, set_embedded(client, &database, true).await)
            }
        }
    }
}

/// Fails for an unknown database, which would otherwise seem to have lost its replicas.
async fn list(client: &Client, database: Option<String>) -> Result<()> {
    if let Some(name) = &database {
        let sql = "SELECT name FROM pyql.clusters WHERE name = $1";
        if client.sql(sql, json!([name])).await?["data"][0].is_null() {
            let message = format!("no database is named {name}");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message)
                .hint("Give a name from `pyql databases list`, without its owner."));
        }
    }
    client.list(COLUMNS, FROM, json!([database])).await
}

async fn set_embedded(client: &Client, database: &str, embedded: bool) -> Result<Json> {
    client
        .post(&route(database, "embedded"), json!({"embedded": embedded}))
        .await
}
