//! The command `pyql proxy`: a node without embedded replicas, and an agent for each database, in
//! one process.
//!
//! The data directory is a node's, so `pyql node` can continue with it.

mod checks;
mod database;
mod release;
mod setup;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory;
use pyql_node::{Bootstrap, GroupConfig, Node, NodeConfig};

use super::archive::ArchiveFlags;
use super::config::ConfigFlags;
use super::consent::ConsentFlags;
use super::listen::{Listen, address};
use super::run::until_stopped;
use super::secret::secret;
use super::tls::Hangups;
use database::Database;
pub(crate) use release::OfflineRelease;
use setup::{OTHER_DIRECTORY, Setup};

/// How long the node waits for the agents before it starts. It takes the replicas of later agents
/// out of sync.
const AGENTS_WAIT: Duration = Duration::from_secs(5);

const EXAMPLES: &str = "\
Examples:
  # Serve a database on port 5433, and keep a copy on a second server
  pyql proxy --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql

  # After you have stopped the proxy, give the databases back
  pyql release --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Proxy {
    #[command(flatten)]
    settings: ConfigFlags,
    /// Your database: postgres://user:password@host:5432/name, mysql://user:password@host:3306/name
    /// or sqlite:PATH
    #[arg(long, env = "PYQL_DB", value_name = "URL", hide_env_values = true)]
    db: String,
    /// An empty database in which pyql keeps a copy. Repeat the flag for more mirrors
    #[arg(long, env = "PYQL_MIRROR", value_name = "URL", hide_env_values = true)]
    mirror: Vec<String>,
    /// The directory for the replication log, the users and the keys
    #[arg(
        long,
        env = "PYQL_DATA",
        value_name = "DIR",
        required_unless_present = "release"
    )]
    data: Option<PathBuf>,
    /// Does the same as "pyql release" with these --db, --mirror and --data, and exits
    #[arg(long)]
    release: bool,
    #[command(flatten)]
    consent: Consent,
    /// Lets a mirror that you have removed join again, or a copy replace its original. Give the code
    /// that the error message names
    #[arg(long, env = "PYQL_REJOIN", value_name = "CODE", value_delimiter = ',')]
    rejoin: Vec<String>,
    #[command(flatten)]
    accepted: ConsentFlags,
    /// The password of the user "admin" [default: generated and printed once]
    #[arg(
        long,
        env = "PYQL_CLUSTER_INIT_ADMIN_PW",
        value_name = "PASSWORD",
        hide_env_values = true,
        help_heading = "Cluster"
    )]
    admin_password: Option<String>,
    /// Reads the password of the user "admin" from a file
    #[arg(
        long,
        env = "PYQL_CLUSTER_INIT_ADMIN_PW_FILE",
        value_name = "FILE",
        help_heading = "Cluster"
    )]
    admin_password_file: Option<PathBuf>,
    #[command(flatten)]
    listen: Listen,
    /// The address on which to listen for other nodes. The agents take free ports of the same host
    #[arg(
        long,
        env = "PYQL_PEER",
        default_value = "127.0.0.1:7433",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    peer: String,
    /// The host name at which other nodes and REST clients reach the proxy. Required if --http or
    /// --peer is 0.0.0.0
    #[arg(
        long,
        env = "PYQL_ADVERTISE",
        value_name = "HOST",
        help_heading = "Network"
    )]
    advertise: Option<String>,
    #[command(flatten)]
    archive: ArchiveFlags,
}

/// What the owner of the databases permits.
#[derive(Args, Clone, Copy)]
struct Consent {
    /// Does not ask before your database begins to refuse direct writes. It does not replace --accept
    #[arg(long)]
    yes: bool,
    /// Moves a mirror's own tables aside if pyql needs their names
    #[arg(long)]
    replace: bool,
    /// With --release: accepts the loss of writes that only a mirror has. Otherwise: serves from the
    /// mirrors although your database was emptied or replaced
    #[arg(long)]
    force: bool,
}

impl Proxy {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let hangups = Hangups::catch()?;
        let source = Database::new(&self.db)?;
        let mirrors = self.mirror.iter().map(|url| Database::new(url));
        let mirrors = mirrors.collect::<Result<Vec<_>>>()?;
        let all: Vec<_> = [&source].into_iter().chain(&mirrors).collect();
        checks::refuse_repeated(&all)?;
        let peer = address(&self.peer)?;
        let config = NodeConfig {
            archive: self.archive.config()?,
            is_proxy: true,
            group: Some(GroupConfig {
                listen: peer,
                advertise: self.advertise,
                joining: Bootstrap::Found,
                roots: None,
            }),
            ..self.listen.config(self.data.clone().unwrap_or_default())?
        };
        config.check()?;
        if self.settings.check_config {
            return Ok(());
        }
        if self.release {
            let release = OfflineRelease {
                db: &self.db,
                mirrors: &self.mirror,
                data: self.data.as_deref(),
                force: self.consent.force,
                consent: self.accepted.consent(),
                is_dry_run: false,
                runtime: &runtime,
            };
            return release.run().await;
        }
        if self.data.is_none() {
            return Err(refused("the data directory is missing: set --data"));
        }
        let admin_password = secret(self.admin_password, self.admin_password_file.as_deref())?;
        // The agents start before the node, and must not touch the databases of a refused directory.
        pyql_node::check_format(&config.data, &runtime)?;
        drop(directory::open(&config.data, &runtime)?);
        config.prepare_process()?;
        let mut setup = Setup {
            source: &source,
            mirrors: &mirrors,
            config: &config,
            consent: self.consent,
            rejoin: &self.rejoin,
            accepted: self.accepted.consent(),
            runtime: &runtime,
        };
        let served = match checks::before_start(&mut setup).await {
            Ok(()) => serve(&setup, &all, peer.ip(), hangups, admin_password).await,
            refused => refused,
        };
        let hint = served
            .as_ref()
            .err()
            .and_then(|error| error.report().hint.as_ref());
        if hint.is_some_and(|hint| hint.starts_with(OTHER_DIRECTORY)) {
            release::print_abandoned(&config.data, &runtime).await;
        }
        served
    }
}

/// Starts the agents of all databases on `host`, and runs the node until it is stopped.
async fn serve(
    setup: &Setup<'_>,
    all: &[&Database],
    host: IpAddr,
    hangups: Hangups,
    admin_password: Option<String>,
) -> Result<()> {
    let runtime = setup.runtime;
    let starts = all.iter().map(|database| database.start_agent(setup, host));
    let mut starting = Box::pin(try_join_all(starts));
    let started = runtime
        .timeout(AGENTS_WAIT, &mut starting)
        .await
        .ok()
        .transpose()?;
    let node = Node::start(setup.config, runtime).await?;
    let late_agents = async {
        match started {
            Some(_) => Ok(()),
            None => starting.await.map(drop),
        }
    };
    let served = async {
        tokio::try_join!(late_agents, Box::pin(setup.run(&node, admin_password))).map(drop)
    };
    let stopped = until_stopped(&node, hangups, served).await;
    for database in all {
        database.stop_agent().await;
    }
    stopped
}

fn refused(message: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message.into())
}
