//! The command `pyql recover`.

use std::path::PathBuf;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_manager::recovery::{ClusterRecovery, RecoverySource};
use pyql_node::recover::{Recovery, recover};
use pyql_types::id::NodeId;

use super::ask::{Nodes, URL};
use super::run::print;
use super::secret::Login;
use super::tls::ClientFlags;

const COSTS: &str = "
What this may cost:
- Writes that only the lost nodes had are gone, even if they were acknowledged.
  Sequences may return their values again.
- Writes whose clients got no answer, or 08007, may take effect.
- An external replica that has later writes than this node is overwritten. The rows in which it
  differs are kept first (SELECT * FROM pyql.differences). To keep all of it, back it up now.
";

const CLUSTER_COSTS: &str = "\
- A lost node that returns deletes what it has of the database. To keep that, copy its data
  directory before it starts.
";

const GROUP_COSTS: &str = "\
- Changes of users and privileges that only the lost nodes had are gone too: revoked privileges
  and old passwords may work again.
- The removed nodes refuse clients once they reach this one. If most of them run and cannot reach
  it, or have removed it, they go on as a second cluster. Keep them stopped, or empty their data
  directories.
";

const UNCHANGED: &str = "\nNothing was changed.\n";

const EXAMPLES: &str = "\
Examples:
  # Preview what would happen to each database
  pyql recover --data /var/lib/pyql --dry-run

  # Recover the cluster. Run this on only one surviving node
  pyql recover --data /var/lib/pyql

  # Recover one database while the other databases keep running
  pyql recover --database shop --user admin --password-file admin-password";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Recover {
    /// The data directory of one surviving node. Stop that node, and keep all other survivors
    /// running
    #[arg(
        long,
        env = "PYQL_DATA",
        required_unless_present = "cluster",
        value_name = "DIR"
    )]
    data: Option<PathBuf>,
    /// Recovers only this database, through a running node. Requires an admin
    #[arg(long = "database", value_name = "NAME")]
    cluster: Option<String>,
    /// With --database: the REST addresses of one or more nodes, separated by commas
    #[arg(long, env = "PYQL_URL", value_delimiter = ',', default_value = URL)]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    /// Shows what would be done, and changes nothing
    #[arg(long)]
    dry_run: bool,
}

impl Recover {
    pub(super) async fn run(mut self, runtime: Runtime) -> Result<()> {
        match self.cluster.take() {
            Some(name) => self.recover_cluster(&name, &runtime).await,
            None => self.recover_group(&runtime).await,
        }
    }

    async fn recover_cluster(self, name: &str, runtime: &Runtime) -> Result<()> {
        let nodes = Nodes::new(&self.url, self.trust.roots()?, runtime)?;
        let encoded = utf8_percent_encode(name, NON_ALPHANUMERIC);
        let path = format!("/cluster/{encoded}/placement/recover");
        let login = self.login.required()?;
        let body = |dry_run: bool| serde_json::json!({"dry_run": dry_run});
        let planned = describe_cluster(name, &nodes.post(&path, &login, &body(true)).await?)?;
        print(&format!("{planned}{COSTS}{CLUSTER_COSTS}"));
        if self.dry_run {
            print(UNCHANGED);
            return Ok(());
        }
        let done = describe_cluster(name, &nodes.post(&path, &login, &body(false)).await?)?;
        if done != planned {
            print(&format!(
                "\nThe replicas have changed meanwhile, so this was done instead:\n{done}"
            ));
        }
        print("\nThe database is served again shortly, and then gets new replicas.\n");
        Ok(())
    }

    async fn recover_group(self, runtime: &Runtime) -> Result<()> {
        let data = self.data.unwrap_or_default();
        let Recovery {
            survivor, epoch, ..
        } = recover(&data, self.dry_run, show_group, runtime).await?;
        print(&if self.dry_run {
            UNCHANGED.to_owned()
        } else {
            format!(
                "\nNode {survivor} is the first voter of epoch {epoch}. Start it, and let new nodes join.\n"
            )
        });
        Ok(())
    }
}

/// Turns a node's answer about the recovery of one database into lines of text.
fn describe_cluster(name: &str, answer: &str) -> Result<String> {
    let recovery: ClusterRecovery = serde_json::from_str(answer)
        .map_err(|error| Error::internal(format!("another answer than expected: {error}")))?;
    let with_address = |id: &NodeId| match recovery.addresses.get(id) {
        Some(address) => format!("{id} ({address})"),
        None => id.to_string(),
    };
    let removed = recovery.removed.iter().map(with_address).map(|node| {
        format!(
            "The replica on node {node} is given up; if that node runs, it may get a new one.\n"
        )
    });
    let survivor = with_address(&recovery.survivor);
    let source = explained(recovery.source);
    let continued = format!("On node {survivor}, database {name} {source}.\n");
    Ok(removed.chain([continued]).collect())
}

fn show_group(recovery: &Recovery) {
    let Recovery {
        survivor,
        end: (term, end),
        kept,
        removed,
        clusters,
        ..
    } = recovery;
    print(&format!(
        "The log of node {survivor} ends at entry {end}, after election {term}.\n"
    ));
    for (id, address) in kept {
        print(&format!("Node {id} at {address} answers, and stays.\n"));
    }
    for (id, address) in removed {
        print(&format!(
            "Node {id} at {address} does not answer, and is given up.\n"
        ));
    }
    for (name, source) in clusters {
        print(&format!("Database {name} {}.\n", explained(*source)));
    }
    print(&format!("{COSTS}{GROUP_COSTS}"));
}

fn explained(source: RecoverySource) -> &'static str {
    match source {
        RecoverySource::InSync => "continues from this node's replica, which was in sync",
        RecoverySource::Replayed => {
            "continues from this node's replica, which was not in sync: it is completed from the log, \
             and any damage to its rows remains"
        }
        RecoverySource::Joined => {
            "continues from its external replicas. If all are ahead of the log, it is not served: \
             drop the database (the replicas keep their tables), then import one replica again"
        }
        RecoverySource::Elsewhere => {
            "CANNOT BE SERVED: none of its nodes answers. If one exists, start it before the recovery"
        }
        RecoverySource::Damaged => {
            "CANNOT BE SERVED: its log on this node is damaged. Drop it, and restore its replica's kept file"
        }
        RecoverySource::Majority => "goes on, since most of its voters remain",
        RecoverySource::Minority => {
            "has lost its majority: use pyql recover --database once this node runs"
        }
        RecoverySource::Nothing => {
            "CANNOT BE SERVED: this node lacks rows that are no longer in the log. Put back the file \
             of a replica, or drop the database"
        }
    }
}
