//! `pyql doctor`: checks a running group, or tells what would become of a database's tables in a
//! data cluster.

mod database;
mod group;

use clap::Args;
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;

pub(crate) use database::{findings, forecast, section};
pub(crate) use group::urgent_findings;

use super::ask::{Nodes, URL};
use super::original::variable;
use super::secret::Login;
use super::tls::ClientFlags;

const EXAMPLES: &str = "\
Examples:
  # Check a cluster through any of its nodes
  pyql doctor --url node1.example:8080 --user admin --password-file admin-password

  # Check your database before you import it
  pyql doctor --db mysql://ann@localhost:3306/shop";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Doctor {
    /// The REST addresses of one or more nodes, separated by commas [default: 127.0.0.1:8080]
    #[arg(long, env = "PYQL_URL", value_delimiter = ',')]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    /// Checks your own database instead of the cluster: sqlite:PATH, postgres://user@host:5432/name
    /// or mysql://user@host:3306/name
    #[arg(long, env = "PYQL_DB", value_name = "URL", hide_env_values = true)]
    db: Option<String>,
    /// The tables to check, separated by commas [default: all]
    #[arg(long, value_name = "TABLES", value_delimiter = ',', requires = "db")]
    tables: Vec<String>,
}

impl Doctor {
    /// Prints the report. Fails if something needs attention.
    pub(super) async fn run(mut self, runtime: Runtime) -> Result<()> {
        // Beside `pyql agent`, the variable is set for that agent.
        let is_inherited = self.db == variable("PYQL_DB") && !self.url.is_empty();
        if !is_inherited && let Some(url) = self.db {
            let mut free = None;
            if !self.url.is_empty()
                && let Some(login) = self.login.read()?
            {
                let nodes = Nodes::new(&self.url, self.trust.roots()?, &runtime)?;
                free = group::free_disk(&nodes, &login).await?;
            }
            return database::examine(&url, &self.tables, free, &runtime).await;
        }
        if self.url.is_empty() {
            self.url.push(URL.to_owned());
        }
        let nodes = Nodes::new(&self.url, self.trust.roots()?, &runtime)?;
        let login = self.login.required()?;
        group::examine(&nodes, &login, &runtime).await
    }
}
