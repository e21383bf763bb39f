//! The command `pyql recover`.

use std::path::PathBuf;

use clap::Args;
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_node::recover::{Recovery, RecoverySource, recover};

use super::run::print;

const COSTS: &str = "
What this may cost:
- Writes that only the lost nodes had are gone, even if they were acknowledged. That includes
  changes of users and rights. Sequences may return their values again.
- Writes whose clients got no answer, or 08007, may take effect.
- A joined database that has later writes than this node is copied afresh. The rows in which it
  differs are kept first (SELECT * FROM pyql.differences). To keep all of it, back it up now.
- The removed nodes refuse clients once they reach this one. If most of them run and cannot reach
  it, or have removed it, they go on as a second group. Keep them stopped, or empty their data
  directories.
";

const EXAMPLES: &str = "\
Examples:
  # See where the log ends, and what would become of each database
  pyql recover --data /var/lib/pyql --dry-run

  # Then, beside one survivor only
  pyql recover --data /var/lib/pyql";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Recover {
    /// The data directory of the surviving node, which must be stopped
    #[arg(long, env = "PYQL_DATA")]
    data: PathBuf,
    /// Only tells what would be done
    #[arg(long)]
    dry_run: bool,
}

impl Recover {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let Recovery {
            survivor,
            epoch,
            end: (term, end),
            removed,
            clusters,
        } = recover(&self.data, self.dry_run, &runtime).await?;
        print(&format!(
            "The log of node {survivor} ends in term {term} at entry {end}.\n\
             Of several survivors, recover the one with the highest term, and of those the one with the highest entry.\n"
        ));
        for (id, address) in removed {
            print(&format!("Node {id} at {address} is given up.\n"));
        }
        for (name, source) in clusters {
            print(&format!("Database {name} {}.\n", explained(source)));
        }
        print(COSTS);
        print(&if self.dry_run {
            "\nNothing was changed.\n".to_owned()
        } else {
            format!(
                "\nNode {survivor} is the only node of epoch {epoch}. Start it, and let new nodes join.\n"
            )
        });
        Ok(())
    }
}

fn explained(source: RecoverySource) -> &'static str {
    match source {
        RecoverySource::InSync => "continues from this node's replica, which was in sync",
        RecoverySource::Replayed => {
            "continues from this node's replica, which was not in sync: it is completed from the log, \
             and any damage to its rows remains"
        }
        RecoverySource::Joined => {
            "continues from its joined databases. If all are ahead of the log, it is not served: \
             drop it, which leaves them their tables, and let one of them found it again"
        }
        RecoverySource::Nothing => {
            "CANNOT BE SERVED: this node lacks rows that are no longer in the log. Put back the file \
             of a replica, or drop the database"
        }
    }
}
