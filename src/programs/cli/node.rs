//! The command `pyql node`.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use pyql_auth::password::random_verifier;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, TIMEOUT_SCALE_MAX};
use pyql_catalog::UserKind;
use pyql_catalog::placement::parse_labels;
use pyql_manager::NodeRole;
use pyql_manager::ScalingConfig;
use pyql_node::{Bootstrap, GroupConfig, Node as Running};
use pyql_rpc::joining::JoinCredentials;

use super::archive::ArchiveFlags;
use super::config::ConfigFlags;
use super::listen::{Listen, address};
use super::quantities::{duration, in_minutes};
use super::run::{print, until_stopped, wait_for_signal};
use super::secret::secret;
use super::tls::{ClientFlags, Hangups};

/// The interval at which a node that has started warns that it knows no leader.
const LEADER_PATIENCE: Duration = Duration::from_secs(10);

/// The name of the first administrator.
pub(super) const ADMIN: &str = "admin";

/// The number of random bytes in a generated password.
const PASSWORD_BYTES: usize = 15;

const EXAMPLES: &str = "\
Examples:
  # Create a cluster; the password of \"admin\" is printed once
  pyql node --init --data /var/lib/pyql --advertise node1.example \\
      --pg 0.0.0.0:5433 --http 0.0.0.0:8080 --peer 0.0.0.0:7433

  # Add a node, with a token from \"pyql tokens create\"
  pyql node --join http://node1.example:8080 --join-token TOKEN \\
      --data /var/lib/pyql --advertise node2.example \\
      --pg 0.0.0.0:5433 --http 0.0.0.0:8080 --peer 0.0.0.0:7433

  # Check a configuration file, and print the effective values
  pyql node --data node1 --config pyql.toml --check-config";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Node {
    #[command(flatten)]
    settings: ConfigFlags,
    /// The directory in which this node stores its data
    #[arg(long, env = "PYQL_DATA", value_name = "DIR")]
    data: PathBuf,
    /// Creates a new cluster. Ignored if this node already has data
    #[arg(long, conflicts_with = "join", help_heading = "Cluster")]
    init: bool,
    /// Joins an existing cluster. Give the --http addresses of one or more of its nodes, separated
    /// by commas. Ignored if this node already has data
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    join: Vec<String>,
    /// Runs as a pod of a Kubernetes StatefulSet. The cluster forms and scales with the StatefulSet
    #[arg(long, conflicts_with_all = ["init", "join"], help_heading = "Cluster")]
    stateful_set: bool,
    /// An admin's join token, from "pyql tokens create". You can use --admin-password instead
    #[arg(
        long,
        env = "PYQL_CLUSTER_JOIN_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true,
        help_heading = "Cluster"
    )]
    join_token: Option<String>,
    /// Reads the join token from a file
    #[arg(
        long,
        env = "PYQL_CLUSTER_JOIN_TOKEN_FILE",
        value_name = "FILE",
        help_heading = "Cluster"
    )]
    join_token_file: Option<PathBuf>,
    /// The password of the user "admin", for creating or joining a cluster [default with --init:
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
    /// The address on which to listen for other nodes
    #[arg(
        long,
        env = "PYQL_PEER",
        default_value = "127.0.0.1:7433",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    peer: String,
    /// The host name at which other nodes and REST clients reach this node. Required if you listen
    /// on 0.0.0.0 [default: the address on which the node listens]
    #[arg(
        long,
        env = "PYQL_ADVERTISE",
        value_name = "HOST",
        help_heading = "Network"
    )]
    advertise: Option<String>,
    /// Stores no tables on this node, once other nodes or external replicas have them
    #[arg(long, env = "PYQL_NO_EMBEDDED", help_heading = "Replica placement")]
    no_embedded: bool,
    /// The failure domain of this node, such as a rack or an availability zone. The replicas of
    /// each database are spread over zones
    #[arg(
        long,
        env = "PYQL_ZONE",
        value_name = "NAME",
        help_heading = "Replica placement"
    )]
    zone: Option<String>,
    /// A label that a database's placement can require. Repeat the flag for more labels
    #[arg(
        long = "label",
        env = "PYQL_LABELS",
        value_name = "KEY=VALUE",
        value_delimiter = ',',
        help_heading = "Replica placement"
    )]
    labels: Vec<String>,
    /// How long a node can be unreachable before its replicas are rebuilt on other nodes
    #[arg(long, env = "PYQL_REPLACE_AFTER", value_name = "DURATION", value_parser = duration,
        default_value = in_minutes(pyql_manager::REPLACE_AFTER),
        help_heading = "Replica placement")]
    replace_after: Duration,
    /// How long the replicas of a database must be busy before it gets another read replica
    #[arg(long, env = "PYQL_SCALE_OUT_AFTER", value_name = "DURATION", value_parser = duration,
        default_value = in_minutes(ScalingConfig::DEFAULT.out_after),
        help_heading = "Replica placement")]
    scale_out_after: Duration,
    /// How long the replicas of a database must be quiet before it loses a read replica
    #[arg(long, env = "PYQL_SCALE_IN_AFTER", value_name = "DURATION", value_parser = duration,
        default_value = in_minutes(ScalingConfig::DEFAULT.in_after),
        help_heading = "Replica placement")]
    scale_in_after: Duration,
    /// Refuses placements with more voters. Set it to the number of nodes that your autoscaler
    /// always keeps
    #[arg(long, env = "PYQL_MAX_VOTERS", value_name = "COUNT",
        default_value_t = ScalingConfig::DEFAULT.max_voters,
        value_parser = clap::value_parser!(u32).range(3..),
        help_heading = "Replica placement")]
    max_voters: u32,
    /// Multiplies all timeouts between nodes. Use 1 for each 30 ms of the longest round trip, and
    /// the same value on all nodes
    #[arg(long, env = "PYQL_TIMEOUT_SCALE", value_name = "FACTOR", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(TIMEOUT_SCALE_MAX)),
        help_heading = "Network")]
    timeout_scale: u32,
    #[command(flatten)]
    archive: ArchiveFlags,
}

impl Node {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let hangups = Hangups::catch()?;
        let mut config = self.listen.config(self.data)?;
        config.replicas = u32::from(!self.no_embedded);
        config.zone = self.zone.filter(|zone| !zone.is_empty());
        config.labels = parse_labels(
            self.labels
                .iter()
                .map(String::as_str)
                .filter(|label| !label.is_empty()),
        )?;
        config.replace_after = self.replace_after;
        config.scaling = ScalingConfig {
            out_after: self.scale_out_after,
            in_after: self.scale_in_after,
            max_voters: self.max_voters,
        };
        config.archive = self.archive.config()?;
        config.timeout_scale = self.timeout_scale;
        let password = secret(self.admin_password, self.admin_password_file.as_deref())?;
        let login =
            secret(self.join_token, self.join_token_file.as_deref())?.map(JoinCredentials::Token);
        let login = login.or_else(|| {
            let user = ADMIN.to_owned();
            let password = password.clone()?;
            Some(JoinCredentials::Password { user, password })
        });
        let join = (!self.join.is_empty()).then(|| self.join.join(","));
        config.group = Some(GroupConfig {
            listen: address(&self.peer)?,
            advertise: self.advertise,
            roots: self.trust.roots()?,
            joining: match (self.init, join, login) {
                (_, _, login) if self.stateful_set => Bootstrap::Pod { login },
                (_, Some(url), Some(login)) => Bootstrap::Join { url, login },
                (true, None, _) => Bootstrap::Found,
                (false, None, _) => Bootstrap::Nothing,
                _ => {
                    let message = "to join, a node needs --join-token, --admin-password or --admin-password-file";
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
            },
        });
        if self.settings.check_config {
            return config.check();
        }
        let node = tokio::select! {
            started = Running::start(&config, &runtime) => started?,
            // A pod may wait for long, and the first process of a container has no default
            // handlers.
            stopped = wait_for_signal(), if self.stateful_set => return stopped,
        };
        let greeted = greet(&node, &runtime, password);
        until_stopped(&node, hangups, greeted).await
    }
}

/// Says where the node can be reached, as soon as there is a leader.
async fn greet(node: &Running, runtime: &Runtime, password: Option<String>) -> Result<()> {
    let role = loop {
        match runtime
            .timeout(LEADER_PATIENCE, node.groups.system.leader())
            .await
        {
            Ok(role) => break role,
            Err(_) => tracing::warn!(
                "no leader has reached node {} yet: most nodes must run, and reach this one at the host of \
                 --advertise and the port of --peer",
                node.id()
            ),
        }
        // After a slow start, the node may have been cut off before this began to wait.
        let known = node.groups.system.log.leader();
        if let Some(leader) = known.filter(|leader| *leader != node.id()) {
            break NodeRole::Follows(leader);
        }
    };
    let leader = match role {
        NodeRole::Follows(leader) => {
            let leader = node.groups.system.log.node.catalog().node_label(leader);
            format!("The last known leader is {leader}.")
        }
        _ => "It leads.".to_owned(),
    };
    let generated = first_admin(node, runtime, ADMIN, password).await?;
    let id = node.id();
    let pg = node.pg;
    let http = node.http;
    print(&format!(
        "pyql node {id} has started. {leader} PostgreSQL: {pg}. REST: {}://{http}\n",
        node.tls.scheme()
    ));
    if let Some(password) = generated {
        print(&format!(
            "The password of \"{ADMIN}\" is {password}; it is not shown again.\n"
        ));
    }
    Ok(())
}

/// Creates the first administrator in a new group. Returns the password if it
/// was generated.
pub(super) async fn first_admin(
    node: &Running,
    runtime: &Runtime,
    name: &str,
    password: Option<String>,
) -> Result<Option<String>> {
    let Some(services) = node.groups.system.services() else {
        return Ok(None);
    };
    if !services.catalog().users.is_empty() {
        return Ok(None);
    }
    let generated = password.is_none().then(|| random_password(runtime));
    let chosen = password.as_ref().or(generated.as_ref());
    let verifier = chosen.map(|chosen| random_verifier(chosen, services.runtime()));
    services
        .admin()
        .create_user(name, None, UserKind::Admin, verifier)
        .await?;
    Ok(generated)
}

pub(super) fn random_password(runtime: &Runtime) -> String {
    let mut bytes = [0; PASSWORD_BYTES];
    runtime.random_bytes(&mut bytes);
    URL_SAFE_NO_PAD.encode(bytes)
}
