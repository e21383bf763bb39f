//! The command `pyql release`.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::consent::Consent;
use pyql_catalog::leaving::NOT_CARRIED;
use serde::Deserialize;
use serde_json::json;

use super::ask::{Nodes, URL};
use super::proxy::OfflineRelease;
use super::run::{print, print_notes};
use super::secret::Login;
use super::tls::ClientFlags;

/// The time limit for a release through the nodes. A mirror may have to rewrite all its rows.
const RELEASE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The flags for a stopped proxy, and those for a running cluster.
const OFFLINE_FLAGS: [&str; 4] = ["config", "db", "mirror", "data"];
const CLUSTER_FLAGS: [&str; 6] = [
    "url",
    "drop_database",
    "user",
    "password",
    "password_file",
    "tls_ca",
];

const EXAMPLES: &str = "\
Examples:
  # After you have stopped the proxy, check what a release would do
  pyql release --dry-run --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql

  # Give the databases of the stopped proxy back
  pyql release --db postgres://ann:password@db1/shop \\
    --mirror postgres://ann:password@db2/shop --data /var/lib/pyql

  # The same, for a proxy with a configuration file
  pyql release --config /etc/pyql/proxy.toml

  # Give back the databases of \"shop\", while its nodes and agents are running
  pyql release --database shop --user ann --password-file password";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Release {
    /// Reads db, mirror, data and accept from the proxy's configuration file. Flags and environment
    /// variables override the file
    #[arg(
        long,
        env = "PYQL_CONFIG",
        value_name = "FILE",
        help_heading = "A stopped proxy"
    )]
    config: Option<PathBuf>,
    /// Your database, as you gave it to the proxy. Repeat the flag for each database
    #[arg(
        long,
        env = "PYQL_DB",
        value_name = "URL",
        hide_env_values = true,
        help_heading = "A stopped proxy"
    )]
    db: Vec<String>,
    /// A mirror, as you gave it to the proxy. Repeat the flag for each mirror
    #[arg(
        long,
        env = "PYQL_MIRROR",
        value_name = "URL",
        hide_env_values = true,
        help_heading = "A stopped proxy"
    )]
    mirror: Vec<String>,
    /// The proxy's directory. Leave it out only if it is lost
    #[arg(
        long,
        env = "PYQL_DATA",
        value_name = "DIR",
        help_heading = "A stopped proxy"
    )]
    data: Option<PathBuf>,
    /// The pyql database whose source and mirrors you get back, as NAME or OWNER/NAME
    #[arg(
        long = "database",
        value_name = "NAME",
        help_heading = "A running cluster"
    )]
    cluster: Option<String>,
    /// The REST addresses of one or more nodes, separated by commas
    #[arg(long, env = "PYQL_URL", value_delimiter = ',', default_value = URL,
        help_heading = "A running cluster")]
    url: Vec<String>,
    /// Accepts that the pyql database is dropped if the nodes have no copy of its rows. Otherwise it stays, read-only
    #[arg(long, help_heading = "A running cluster")]
    drop_database: bool,
    /// Accepts that a mirror lacks something that no source has. Give the name that the error shows in
    /// brackets, such as primary-key:pages. Repeat the flag for more names
    #[arg(long, env = "PYQL_ACCEPT", value_name = "NAME", value_delimiter = ',')]
    accept: Vec<String>,
    /// Makes all checks, lists what exists only in pyql, and changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Releases the databases even if writes could be lost, or if your database is a restored copy
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
}

/// A node's answer to a step.
#[derive(Deserialize)]
struct Answer {
    notes: Vec<String>,
}

impl Release {
    /// `flags` has the flags of this command.
    pub(super) async fn run(mut self, flags: &ArgMatches, runtime: Runtime) -> Result<()> {
        if let Some(cluster) = self.cluster.take() {
            refuse_flags(flags, &OFFLINE_FLAGS, "cannot be used with --database")?;
            return self.through_nodes(&cluster, &runtime).await;
        }
        refuse_flags(flags, &CLUSTER_FLAGS, "needs --database")?;
        // The variables describe the proxy's databases, and --db may name a copy.
        if flags.value_source("db") == Some(ValueSource::CommandLine)
            && flags.value_source("mirror") == Some(ValueSource::EnvVariable)
            && std::env::var("PYQL_DB").is_ok_and(|own| !self.db.contains(&own))
        {
            self.mirror.clear();
        }
        if self.db.is_empty() {
            return Err(
                Error::new(SqlState::INVALID_PARAMETER_VALUE, "the database is missing")
                    .hint("Set --db for a stopped proxy, or --database for a running cluster."),
            );
        }
        let release = OfflineRelease {
            sources: &self.db,
            mirrors: &self.mirror,
            data: self.data.as_deref(),
            force: self.force,
            consent: Consent::new(self.accept.clone()),
            is_dry_run: self.dry_run,
            runtime: &runtime,
        };
        release.run().await
    }

    async fn through_nodes(self, cluster: &str, runtime: &Runtime) -> Result<()> {
        let mut nodes = Nodes::new(&self.url, self.trust.roots()?, runtime)?;
        nodes.post_max = RELEASE_MAX;
        let login = self.login.required()?;
        let name = utf8_percent_encode(cluster, NON_ALPHANUMERIC);
        let path = format!("/cluster/{name}/source/step");
        let step = json!({
            "step": "release",
            "dry_run": self.dry_run,
            "force": self.force,
            "accept": self.accept,
            "drop_database": self.drop_database,
        });
        let answer = nodes.post(&path, &login, &step).await?;
        let answer: Answer = serde_json::from_str(&answer).map_err(|error| {
            Error::internal(format!(
                "the node gives another answer than expected: {error}"
            ))
        })?;
        print_notes(&answer.notes);
        print(if self.dry_run {
            "This was a dry run. Nothing was changed.\n"
        } else {
            "You can stop the agents of the released databases.\n"
        });
        Ok(())
    }
}

/// Fails if the command line has one of these flags. Variables may be meant for other commands.
fn refuse_flags(flags: &ArgMatches, ids: &[&str], problem: &str) -> Result<()> {
    let is_given = |id: &&&str| flags.value_source(id) == Some(ValueSource::CommandLine);
    let Some(id) = ids.iter().find(is_given) else {
        return Ok(());
    };
    let message = format!("--{} {problem}", id.replace('_', "-"));
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .hint("Set --db for a stopped proxy, or --database for a running cluster."))
}

/// Prints what a release that cannot read the log has to say.
pub(super) fn print_notes_without_log() {
    let unchecked = "without pyql's log, the release cannot look for later writes, and sequences may skip some numbers";
    print_notes(&[unchecked, NOT_CARRIED].map(str::to_owned));
}
