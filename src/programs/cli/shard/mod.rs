//! The command `pyql shard`: spreads tables over several databases, and sets up a PostgreSQL server
//! with postgres_fdw as their coordinator.
//!
//! It has two steps. The shards get the user's schema, and then the coordinator gets the schema that
//! the first shard has. So a new coordinator needs nothing but the shards.
//!
//! Not handled: copying rows, and changing the number of shards.

mod coordinator;
mod databases;
mod keys;
mod objects;
mod schema;
mod script;
mod shards;

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_postgres::Config;
use pyql_postgres::client::Client;

use crate::admin::Confirmation;
use crate::run::print_data;
use crate::secret::Login;
use coordinator::{Servers, server_option};
use databases::{Cluster, NodeAddress};
use keys::KeyName;
use schema::Schema;

/// The maximum number of shards. Each session of a coordinator keeps a connection to each shard.
const SHARDS_MAX: i64 = 64;

const EXAMPLES: &str = "\
Examples:
  export PYQL_USER=ann PYQL_PASSWORD_FILE=password

  # Create six shards, and set up the coordinator. Run the same command after each migration
  pyql shard --database shop --nodes node1:5433,node2:5433,node3:5433 \\
    --schema shop.sql --shards 6 --key customer_id --key customers.id \\
    --coordinator postgres://postgres@coordinator/shop

  # Print the SQL for another coordinator of these shards
  pyql shard --database shop --nodes node1:5433,node2:5433,node3:5433 > coordinator.sql";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
#[command(group(ArgGroup::new("tables").args(["schema", "from"]).requires_all(["shards", "key"])))]
pub(super) struct Shard {
    /// The name of the sharded database. Its shards are the databases NAME_0, NAME_1 and so on
    #[arg(long, value_name = "NAME")]
    database: String,
    /// The PostgreSQL addresses of nodes, with commas in between. The coordinator uses them too
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    nodes: Vec<NodeAddress>,
    /// Verifies the nodes' certificates with this CA (PEM). The coordinator needs it at the same path
    #[arg(long, env = "PYQL_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// A SQL file that creates the whole schema. Without --schema and --from, the shards stay as they are
    #[arg(long, value_name = "FILE", help_heading = "Shards")]
    schema: Option<PathBuf>,
    /// Takes the schema from this PostgreSQL or pyql database instead, but not its rows
    #[arg(long, value_name = "URL", help_heading = "Shards")]
    from: Option<String>,
    /// The number of shards, from 2 to 64. You cannot change it later
    #[arg(
        long,
        value_name = "COUNT",
        requires = "tables",
        help_heading = "Shards"
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(2..=SHARDS_MAX))]
    shards: Option<u32>,
    /// The shard key: COLUMN for all tables that have it, or TABLE.COLUMN for one table. Repeat the
    /// flag for more. Tables without a shard key are stored in the first shard
    #[arg(
        long,
        value_name = "COLUMN",
        requires = "tables",
        help_heading = "Shards"
    )]
    key: Vec<KeyName>,

    /// Sets up this database of PostgreSQL 15 or later as a coordinator, with a superuser's login
    /// [default: print the SQL]
    #[arg(long, env = "PYQL_COORDINATOR", value_name = "URL")]
    #[arg(hide_env_values = true, help_heading = "Coordinator")]
    coordinator: Option<String>,
    /// An option of postgres_fdw for all shards, such as fetch_size=5000. Repeat the flag for more
    #[arg(long, value_name = "NAME=VALUE", value_parser = server_option, help_heading = "Coordinator")]
    server_option: Vec<(String, String)>,
    /// Writes your password into the printed SQL [default: psql reads it from PYQL_PASSWORD]
    #[arg(long, conflicts_with = "coordinator", help_heading = "Coordinator")]
    show_password: bool,

    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    login: Login,
}

impl Shard {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let cluster = Cluster {
            database: self.database,
            nodes: self.nodes,
            tls_ca: self.tls_ca,
            login: self.login.required()?,
            runtime: runtime.clone(),
        };

        // A coordinator that cannot be used should fail the command before the shards change.
        let mut server = None;
        if let Some(url) = &self.coordinator {
            let client = connect(url, &runtime)
                .await
                .map_err(at("the coordinator"))?;
            let checked = client.run(coordinator::REQUIREMENTS).await;
            checked.map_err(at("the coordinator"))?;
            server = Some(client);
        }

        let schema = match (&self.schema, &self.from) {
            (Some(file), _) => Some(cluster.schema_of_file(file).await?),
            (None, Some(url)) => {
                let read = async { Schema::read(&connect(url, &runtime).await?).await };
                Some(read.await.map_err(at("--from"))?)
            }
            (None, None) => None,
        };
        if let Some((mut schema, count)) = schema.zip(self.shards) {
            keys::assign(&mut schema, &self.key)?;
            for note in &schema.notes {
                say(&format!("Note: {note}"));
            }
            let mut time_zone = None;
            if let Some(client) = &server {
                let servers = Servers::new(&cluster, count, &self.server_option).await?;
                let rehearsed = servers.rehearse(&schema, client).await;
                rehearsed.map_err(at("nothing was changed, because of the coordinator"))?;
                let shown = client.run("SHOW timezone").await;
                time_zone = shown.map_err(at("the coordinator"))?.concat().pop();
            }
            let time_zone = time_zone.as_deref();
            shards::update(&cluster, &schema, count, time_zone, &self.confirmation).await?;
        }

        let (schema, count) = shards::read_first(&cluster).await?;
        let servers = Servers::new(&cluster, count, &self.server_option).await?;
        match server {
            Some(client) => {
                let applied = servers.apply(&schema, &client).await;
                applied.map_err(at("the coordinator lacks the shards' schema"))?;
                say("The coordinator is up to date.");
            }
            None => print_data(&servers.script(&schema, self.show_password)),
        }
        Ok(())
    }
}

async fn connect(url: &str, runtime: &Runtime) -> Result<Client> {
    let client = Client::connect(&Config::parse(url)?, runtime).await?;
    // The session waits while the shards are migrated.
    client
        .run(&pyql_postgres::settings::without_timeouts())
        .await?;
    Ok(client)
}

/// Reports progress on standard error, because standard output may have the SQL.
fn say(line: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stderr(), "{}", printable(line));
}

/// Returns a function that says in an error where it has happened.
fn at(place: &str) -> impl Fn(Error) -> Error {
    move |error| {
        let report = error.report();
        let mut placed = Error::new(error.state(), format!("{place}: {}", error.message()));
        if let Some(detail) = &report.detail {
            placed = placed.detail(detail.clone());
        }
        if let Some(hint) = &report.hint {
            placed = placed.hint(hint.clone());
        }
        placed
    }
}

/// Fails with 0A000 and all reasons, if there are any.
fn refuse(what: &str, reasons: &[String]) -> Result<()> {
    if reasons.is_empty() {
        return Ok(());
    }
    let lines: String = reasons
        .iter()
        .map(|line| format!("\n  {}", printable(line)))
        .collect();
    let message = format!("{what}, so nothing was changed:{lines}");
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}
