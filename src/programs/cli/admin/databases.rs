//! The command `pyql databases`.

use clap::{Args, Subcommand};
use pyql_base::error::Result;
use serde::Serialize;
use serde_json::json;

use super::client::{Client, Confirmation, identifier, route, table};
use super::examples;

const COLUMNS: &str = "name, owner, leader, (SELECT address FROM pyql.nodes AS n WHERE n.id = leader) AS leader_address, \
    nodes, replicas, in_sync, voters, read_replicas, labels, access";
const FROM: &str = "pyql.clusters WHERE name <> 'pyql' ORDER BY name, owner";

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Lists the databases with their leaders, placement and users
    #[command(after_help = examples(&["databases list --json"]))]
    List,
    /// Creates a database
    #[command(after_help = examples(&["databases create shop --owner ann"]))]
    Create {
        /// The name of the new database
        database: String,
        /// The user who owns the database [default: you]
        #[arg(long, value_name = "NAME")]
        owner: Option<String>,
    },
    /// Drops a database with all its data. External replicas keep their tables, unless a proxy has created them
    #[command(after_help = examples(&["databases drop shop"]))]
    Drop {
        /// The database, as NAME or OWNER/NAME
        database: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Gives a user the owner's privileges in a database
    #[command(after_help = examples(&["databases share shop bob"]))]
    Share(Sharing),
    /// Stops sharing a database with a user
    #[command(after_help = examples(&["databases unshare shop bob"]))]
    Unshare(Sharing),
    /// Sets on how many nodes, and on which, a database has replicas
    #[command(after_help = examples(&[
        "databases set-placement shop --voters 5 --labels disk=ssd",
        "databases set-placement shop --read-replicas 0 --max-read-replicas 3",
    ]))]
    SetPlacement {
        /// The database, as NAME or OWNER/NAME
        database: String,
        #[command(flatten)]
        placement: Placement,
    },
    /// Shows when and why read replicas were added or removed
    #[command(after_help = examples(&["databases scaling shop"]))]
    Scaling {
        /// The database, as NAME or OWNER/NAME
        database: String,
    },
    /// Sets the number of voters of new databases
    #[command(after_help = examples(&["databases set-default-voters 5 --existing"]))]
    SetDefaultVoters {
        /// From 1 to 7. Five voters survive the loss of two nodes
        voters: u32,
        /// Also raises the voters of all databases that have fewer
        #[arg(long)]
        existing: bool,
    },
    /// Transfers the leadership of a database to another of its voters
    #[command(after_help = examples(&["databases move-leader shop --to 2"]))]
    MoveLeader {
        /// The database, as NAME or OWNER/NAME
        database: String,
        /// The id of the node that is to lead
        #[arg(long, value_name = "NODE")]
        to: u64,
    },
}

#[derive(Args)]
pub(crate) struct Sharing {
    /// The database, as NAME or OWNER/NAME
    database: String,
    /// The name of the other user
    #[arg(value_name = "USER")]
    name: String,
}

#[derive(Args, Serialize)]
#[group(required = true, multiple = true)]
pub(crate) struct Placement {
    /// The number of nodes that vote on writes
    #[arg(long, value_name = "COUNT")]
    voters: Option<u32>,
    /// The number of additional nodes that only serve reads; -1 for all
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    read_replicas: Option<i32>,
    /// Adds read replicas under load, up to this number
    #[arg(long, value_name = "COUNT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_read_replicas: Option<u32>,
    /// The labels that the nodes must have, with commas in between. Without a value: any node
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', num_args = 0..=1)]
    labels: Option<Vec<String>>,
}

impl Action {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Action::List => client.list(COLUMNS, FROM, json!([])).await,
            Action::Create { database, owner } => {
                let owner = match owner {
                    Some(owner) => format!(" OWNER {}", identifier(&owner)?),
                    None => String::new(),
                };
                let sql = format!("CREATE DATABASE {}{owner}", identifier(&database)?);
                client
                    .execute(&sql, &format!("Created database {database}."))
                    .await
            }
            Action::Drop {
                database,
                confirmation,
            } => {
                confirmation.ask(&format!("drops database {database} with all its data"))?;
                let sql = format!("DROP DATABASE {}", identifier(&database)?);
                client
                    .execute(&sql, &format!("Dropped database {database}."))
                    .await
            }
            Action::Share(Sharing { database, name }) => {
                let message = format!("Shared database {database} with {name}.");
                let database = identifier(&database)?;
                let name = identifier(&name)?;
                let sql = format!("GRANT SHARE ON DATABASE {database} TO {name}");
                client.execute(&sql, &message).await
            }
            Action::Unshare(Sharing { database, name }) => {
                let message = format!("Database {database} is no longer shared with {name}.");
                let database = identifier(&database)?;
                let name = identifier(&name)?;
                let sql = format!("REVOKE SHARE ON DATABASE {database} FROM {name}");
                client.execute(&sql, &message).await
            }
            Action::SetPlacement {
                database,
                placement,
            } => {
                let path = route(&database, "placement");
                let message =
                    format!("Set the placement of {database}. Replicas move in the background.");
                client.report(&message, client.post(&path, json!(placement)).await)
            }
            Action::Scaling { database } => show_scaling(client, &database).await,
            Action::SetDefaultVoters { voters, existing } => {
                let body = json!({"voters": voters, "existing": existing});
                let message = format!("Set the default number of voters to {voters}.");
                client.report(&message, client.post("/pyql/placement", body).await)
            }
            Action::MoveLeader { database, to } => {
                let path = route(&database, "placement/leader");
                let node = client.node_label(to).await?;
                let message = format!("The leadership of {database} is moving to {node}.");
                client.report(&message, client.post(&path, json!({"node": to})).await)
            }
        }
    }
}

async fn show_scaling(client: &Client, database: &str) -> Result<()> {
    let placement = client.get(&route(database, "placement")).await?;
    let min = &placement["read_replicas"];
    let range = match placement["max_read_replicas"].as_u64() {
        Some(max) => format!("{database} has {min} to {max} read replicas, depending on the load."),
        None => format!(
            "Autoscaling is off for {database}. To turn it on, use set-placement --max-read-replicas."
        ),
    };
    let decisions = placement["scaling"].as_array().map(Vec::as_slice);
    let columns = ["decided", "action", "node", "read_replicas", "reason"];
    let decisions = table(&columns, decisions.unwrap_or_default());
    client.show(&placement, &format!("{range}\n\n{decisions}"));
    Ok(())
}
