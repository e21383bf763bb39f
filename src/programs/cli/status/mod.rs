//! The command `pyql status`.

pub(super) mod table;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_http::doctor::{FINDINGS, FINDINGS_OF_NODE};

use super::ask::{Nodes, URL};
use super::doctor::urgent_findings;
use super::run::{print, print_data};
use super::secret::Login;
use super::tls::ClientFlags;

/// Clears the terminal and goes to its first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

const EXAMPLES: &str = "\
Examples:
  # Watch the progress of a repair
  pyql status --user admin --password-file admin-password --watch

  # Show the databases whose names contain \"shop\"
  pyql status --user admin --password-file admin-password --filter shop

  # Get JSON from the first node that answers
  pyql status --url node1.example:8080,node2.example:8080 --json \\
      --user admin --password-file admin-password

  # Check that the node on this machine serves clients
  pyql status --ready";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Status {
    /// The REST addresses of one or more nodes, separated by commas
    #[arg(
        long,
        env = "PYQL_URL",
        value_delimiter = ',',
        default_value = URL
    )]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    /// Prints JSON instead of tables
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selection: table::Selection,
    /// Refreshes the output at this interval [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
        value_parser = clap::value_parser!(u64).range(1..=86400))]
    watch: Option<u64>,
    /// Only checks that the node can serve clients, and exits with 1 if not. Needs no login
    #[arg(long, conflicts_with_all = ["json", "watch", "all", "filter"])]
    ready: bool,
}

impl Status {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        // A container's health check inherits the authority, but its address is in no certificate.
        let is_local_probe = self.ready && self.url == [URL];
        let roots = self.trust.roots()?;
        let roots = if is_local_probe { None } else { roots };
        let nodes = Nodes::new(&self.url, roots, &runtime)?;
        if self.ready {
            nodes.ask("/cluster/pyql/ready", None).await?;
            print("ready\n");
            return Ok(());
        }
        let login = self.login.required()?;
        let mut shows_findings = !self.json;
        let print = if self.json { print_data } else { print };
        loop {
            let show = |path| shown(&nodes, path, &login, self.json, &self.selection);
            let (mut text, failure) = match show("/pyql/status").await {
                Ok(text) => (text, None),
                Err(error) if error.kind().is_retryable() => (
                    show("/pyql/status/node").await.unwrap_or_default(),
                    Some(error),
                ),
                Err(error) => return Err(error),
            };
            if shows_findings && !text.is_empty() {
                let path = if failure.is_none() {
                    FINDINGS
                } else {
                    FINDINGS_OF_NODE
                };
                match urgent_findings(&nodes, path, &login).await {
                    Ok(findings) if findings.is_empty() => {}
                    Ok(findings) => text = format!("{findings}\n{text}"),
                    Err(error) if error.kind().is_retryable() => {
                        text = format!(
                            "The health checks did not run: {}\n\n{text}",
                            error.message()
                        )
                    }
                    // Only admins get findings.
                    Err(_) => shows_findings = false,
                }
            }
            let Some(seconds) = self.watch else {
                print(&text);
                return failure.map_or(Ok(()), Err);
            };
            // The nodes may be there again the next time.
            match failure {
                Some(error) if !self.json => text.push_str(&format!("{error}\n")),
                Some(error) if text.is_empty() => {
                    text = format!("{}\n", serde_json::json!({"error": error.message()}))
                }
                _ => {}
            }
            if !self.json && std::io::stdout().is_terminal() {
                print_data(CLEAR);
            }
            print(&text);
            runtime.sleep(Duration::from_secs(seconds)).await;
        }
    }
}

/// Asks for the state and returns it as tables or JSON.
async fn shown(
    nodes: &Nodes,
    path: &str,
    login: &(String, String),
    json: bool,
    selection: &table::Selection,
) -> Result<String> {
    let (url, text) = nodes.ask(path, Some(login)).await?;
    if json {
        return Ok(format!("{}\n", text.trim_end()));
    }
    table::tables(&text, selection).map_err(|error| {
        Error::internal(format!("{url} gives another answer than expected: {error}"))
    })
}
