//! The command `pyql proxy`: a node without embedded replicas, and an agent for each database, in
//! one process.
//!
//! The data directory is a node's, so `pyql node` can continue with it.

mod checks;
mod creation;
mod database;
mod origin;
mod owner;
mod peers;
mod progress;
mod release;
mod removal;
mod serving;
mod setup;
mod startup;
mod trial;
mod urls;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use futures::future::try_join_all;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_endpoint::directory;
use pyql_node::{Bootstrap, GroupConfig, Node, NodeConfig};
use pyql_rpc::joining::JoinCredentials;

use super::archive::ArchiveFlags;
use super::config::ConfigFlags;
use super::consent::ConsentFlags;
use super::listen::{Listen, address};
use super::pool::PoolFlags;
use super::run::{until_stopped, wait_for_signal};
use super::secret::secret;
use super::tls::{ClientFlags, Hangups};
use peers::Peers;
use progress::Progress;
pub(crate) use release::OfflineRelease;
use serving::Databases;
use setup::{OTHER_DIRECTORY, Settings, Setup, admin_name};
use startup::Admitted;
use urls::Urls;

/// How long the node waits for the agents before it starts. It takes the replicas of later agents
/// out of sync.
const AGENTS_WAIT: Duration = Duration::from_secs(5);

const AUTH_QUERY: &str = "SELECT rolname, rolpassword FROM pg_authid WHERE rolname = $1";

const EXAMPLES: &str = "\
Examples:
  # See how the proxy would serve a database and its statements, without changing anything
  pyql proxy --check --db postgres://ann:password@db1/shop

  # Serve a database on port 5433, and keep a copy on a second server
  pyql proxy --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql

  # Serve two databases, each with the mirror of its name
  pyql proxy --db postgres://ann:password@db1/shop --db postgres://ann:password@db1/crm \\
    --mirror postgres://ann:password@db2/shop --mirror postgres://ann:password@db2/crm \\
    --data /var/lib/pyql

  # For high availability, run this same command on three machines
  pyql proxy --db postgres://ann:password@db1/shop --data /var/lib/pyql \\
    --pg 0.0.0.0:5433 --http 0.0.0.0:8080 --peer 0.0.0.0:7433 \\
    --proxies proxy1:8080,proxy2:8080,proxy3:8080 \\
    --admin-password-file /etc/pyql/admin-password --yes

  # After you have stopped the proxy, give the databases back
  pyql release --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Proxy {
    #[command(flatten)]
    settings: ConfigFlags,
    /// Your database: postgres://user:password@host:5432/name, mysql://user:password@host:3306/name
    /// or sqlite:PATH. Repeat the flag for more databases
    #[arg(
        long,
        env = "PYQL_DB",
        value_name = "URL",
        hide_env_values = true,
        required = true
    )]
    db: Vec<String>,
    /// An empty database in which pyql keeps a copy. Repeat the flag for more mirrors. With several
    /// --db, it is a mirror of the database of the same name, unless you write NAME=URL
    #[arg(long, env = "PYQL_MIRROR", value_name = "URL", hide_env_values = true)]
    mirror: Vec<String>,
    /// The directory for the replication log, the users and the keys
    #[arg(
        long,
        env = "PYQL_DATA",
        value_name = "DIR",
        required_unless_present = "check"
    )]
    data: Option<PathBuf>,
    /// Lets the roles of a PostgreSQL server log in with their own passwords, and follows their changes.
    /// As for PgBouncer, the query returns the name and the password's hash for the role $1 [default:
    /// a query of pg_authid, which needs a superuser]
    #[arg(long, env = "PYQL_AUTH_QUERY", value_name = "SQL", num_args = 0..=1,
        default_missing_value = AUTH_QUERY)]
    auth_query: Option<String>,
    #[command(flatten)]
    approvals: crate::approvals::ApprovalFlags,
    #[command(flatten)]
    trial: TrialFlags,
    #[command(flatten)]
    consent: Consent,
    /// Lets a database that was released or removed join again, or a copy replace its original. Give the code
    /// that the error message names
    #[arg(long, env = "PYQL_REJOIN", value_name = "CODE", value_delimiter = ',')]
    rejoin: Vec<String>,
    #[command(flatten)]
    accepted: ConsentFlags,
    /// The --http addresses of all proxies that serve these databases, including this one, separated
    /// by commas. Three proxies survive the loss of one
    #[arg(
        long,
        env = "PYQL_PROXIES",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    proxies: Vec<String>,
    /// The password of the user "admin", with which new proxies also join [default without --proxies:
    /// generated and printed once]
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
    #[command(flatten)]
    trust: ClientFlags,
    /// The address on which to listen for other nodes. Without --proxies, the agents take free ports
    /// of the same host
    #[arg(
        long,
        env = "PYQL_PEER",
        default_value = "127.0.0.1:7433",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    peer: String,
    /// The host name at which other nodes and REST clients reach the proxy. Required if --http or
    /// --peer is 0.0.0.0, unless --proxies has an address of this machine
    #[arg(
        long,
        env = "PYQL_ADVERTISE",
        value_name = "HOST",
        help_heading = "Network"
    )]
    advertise: Option<String>,
    #[command(flatten)]
    archive: ArchiveFlags,
    #[command(flatten)]
    pool: PoolFlags,
}

#[derive(Args)]
struct TrialFlags {
    /// Reports how the proxy would serve the database and its statements, and exits. It changes nothing,
    /// and fails if something is refused or a statement would fail
    #[arg(long, help_heading = "Trial")]
    check: bool,
    /// With --check: a file of SQL statements to plan [default: those in pg_stat_statements]
    #[arg(long, value_name = "FILE", requires = "check", help_heading = "Trial")]
    statements: Option<PathBuf>,
    /// With --check: prints the report as JSON
    #[arg(long, requires = "check", help_heading = "Trial")]
    json: bool,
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
    /// Serves from the mirrors although your database was emptied or replaced, or from a copied directory
    /// although a database does not answer
    #[arg(long)]
    force: bool,
}

impl Proxy {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let hangups = Hangups::catch()?;
        self.pool.apply();
        let given = Urls::group(&self.db, &self.mirror)?;
        let all = Urls::databases(&given)?;
        let peer = address(&self.peer)?;
        let mut config = NodeConfig {
            archive: self.archive.config()?,
            is_proxy: true,
            ..self.listen.config(self.data.clone().unwrap_or_default())?
        };
        let list = if self.trial.check {
            &[]
        } else {
            &self.proxies[..]
        };
        let peers = Peers::find(list, [config.http, peer], self.advertise.as_deref(), &all)?;
        config.group = Some(GroupConfig {
            listen: peer,
            advertise: self.advertise.or_else(|| peers.as_ref()?.host.clone()),
            joining: Bootstrap::Found,
            roots: self.trust.roots()?,
        });
        config.check()?;
        if self.settings.check_config {
            return Ok(());
        }
        if self.data.is_none() && !self.trial.check {
            return Err(refused("the data directory is missing: set --data"));
        }
        let admin_password = secret(self.admin_password, self.admin_password_file.as_deref())?;
        let settings = Settings {
            given: &given,
            config: &config,
            host: peer.ip(),
            consent: self.consent,
            accepted: self.accepted.consent(),
            approvals: self.approvals.approvals(),
            auth_query: self.auth_query.as_deref(),
            rejoin: &self.rejoin,
            peers: peers.as_ref(),
            node: Default::default(),
            runtime: &runtime,
        };
        if self.trial.check {
            return trial::run(&settings, self.trial.statements.as_deref(), self.trial.json).await;
        }
        let served = Box::pin(start(&settings, hangups, admin_password)).await;
        name_abandoned(&settings, &served).await;
        served
    }
}

/// Lists the databases in the directory, if the advice for an error is to use another directory.
async fn name_abandoned(settings: &Settings<'_>, served: &Result<()>) {
    let hint = served
        .as_ref()
        .err()
        .and_then(|error| error.report().hint.as_ref());
    if hint.is_some_and(|hint| hint.starts_with(OTHER_DIRECTORY)) {
        release::print_abandoned(&settings.config.data, settings.runtime).await;
    }
}

/// Checks the directory and the databases, and serves until the proxy is stopped.
async fn start<'a>(
    settings: &'a Settings<'a>,
    hangups: Hangups,
    admin_password: Option<String>,
) -> Result<()> {
    let mut config = settings.config.clone();
    // The agents start before the node, and must not touch the databases of a refused directory.
    pyql_node::check_format(&config.data, settings.runtime)?;
    pyql_node::refuse_old_nodes(&config.data, settings.runtime).await?;
    checks::refuse_redirected(settings)?;
    checks::refuse_old_mirrors(settings).await?;
    let lock = directory::open(&config.data, settings.runtime)?;
    config.prepare_process()?;
    let all = startup::find(settings).await?;
    drop(lock);
    if let Some((peers, group)) = settings.peers.zip(config.group.as_mut()) {
        group.joining = tokio::select! {
            joining = bootstrap(&all[0], peers, admin_password.clone()) => joining?,
            // The first process of a container has no default handlers.
            stopped = wait_for_signal() => return stopped,
        };
    }
    let admitted = startup::admit(settings, all).await?;
    serve(settings, admitted, &config, hangups, admin_password).await
}

/// Returns how the node of one of several proxies finds its cluster, in case it has none yet.
async fn bootstrap(
    first: &Setup<'_>,
    peers: &Peers,
    password: Option<String>,
) -> Result<Bootstrap> {
    let data = &first.config.data;
    let known = Progress::all(data)?;
    let Some(password) = password else {
        // Only a directory whose node has started has an origin.
        let has_started = |progress: &Progress| progress.origin.is_some();
        if has_started(&first.progress()?) || known.iter().any(has_started) {
            return Ok(Bootstrap::Nothing);
        }
        let message = "with --proxies, a new proxy needs --admin-password or --admin-password-file";
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .hint("Give all proxies the same password. They admit each other with it."));
    };
    if known.is_empty() {
        match peers.enter(first).await? {
            Some(_) if origin::origin(data).is_some() => {
                let data = data.display();
                return Err(refused(format!("{data} has a node of another cluster"))
                    .hint("To join the other proxies, give --data an empty directory."));
            }
            Some(id) => first.adopt(id)?,
            None => return Ok(Bootstrap::Found),
        }
    }
    let user = admin_name(&first.source)?.to_owned();
    Ok(Bootstrap::Join {
        url: peers.others.join(","),
        login: JoinCredentials::Password { user, password },
    })
}

/// Starts the agents of all databases, and runs the node until it is stopped.
async fn serve<'a>(
    settings: &'a Settings<'a>,
    admitted: Admitted<'a>,
    config: &NodeConfig,
    hangups: Hangups,
    admin_password: Option<String>,
) -> Result<()> {
    let runtime = settings.runtime;
    let now: Vec<_> = admitted.now.into_iter().map(Rc::new).collect();
    let starts = now.iter().map(|setup| setup.start_agents());
    let starts: Vec<_> = starts.map(|start| start.boxed_local().shared()).collect();
    let started = runtime.timeout(AGENTS_WAIT, try_join_all(starts.clone()));
    started.await.ok().transpose()?;
    let node = Node::start(config, runtime).await?;
    settings.node.get_or_init(|| node.groups.parts().clone());
    let databases = Databases::new(settings, &node, &now);
    let served = Box::pin(databases.run((&now, starts), admitted.later, admin_password));
    let stopped = until_stopped(&node, hangups, served).await;
    databases.stop_agents().await;
    stopped
}

/// Makes one outcome of those of the named databases. `problem` describes the databases that have failed.
fn summarize(problem: &str, mut outcomes: Vec<(String, Result<()>)>) -> Result<()> {
    if outcomes.len() == 1 {
        return outcomes.remove(0).1;
    }
    let failures = outcomes.iter();
    let failures =
        failures.filter_map(|(name, outcome)| Some((name.as_str(), outcome.as_ref().err()?)));
    let (names, errors): (Vec<_>, Vec<_>) = failures.unzip();
    let Some(first) = errors.first() else {
        return Ok(());
    };
    let reasons: Vec<_> = errors.iter().copied().map(crate::explained).collect();
    let message = format!("{problem}: {}", names.join(", "));
    Err(Error::new(first.state(), message).detail(reasons.join("\n")))
}

fn refused(message: impl Into<String>) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message.into())
}
