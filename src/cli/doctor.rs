//! `pyql doctor`: checks a running group, or tells what would become of a database's tables in a
//! data cluster.

mod findings;
mod group;
mod machines;
mod replicas;

use std::io::Write;

use clap::Args;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_endpoint::user_database::room_needed;
use pyql_existing::{Existing, Table};
use pyql_rest::DatabaseLocation;
use pyql_sqlite::StorageError;

use super::ask::{Nodes, URL};
use super::original::variable;
use super::secret::Login;
use super::tls::ClientFlags;

const EXAMPLES: &str = "\
Examples:
  # Check a group through any of its nodes
  pyql doctor --url node1.example:8080 --user admin --password-file admin-password

  # Examine a database before it joins
  pyql doctor --db mysql://ann@localhost:3306/shop";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Doctor {
    /// The REST addresses of nodes, with commas in between; one that answers is enough [default:
    /// 127.0.0.1:8080]
    #[arg(long, env = "PYQL_URL", value_delimiter = ',')]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    /// Examines this database instead: sqlite:PATH, postgres://user@host:5432/name or
    /// mysql://user@host:3306/name
    #[arg(long, env = "PYQL_DB", value_name = "URL", hide_env_values = true)]
    db: Option<String>,
}

impl Doctor {
    /// Prints the report. Fails if something needs attention.
    pub(super) async fn run(mut self, runtime: Runtime) -> Result<()> {
        // Beside `pyql rest`, the variable is set for that agent.
        let is_inherited = self.db == variable("PYQL_DB") && !self.url.is_empty();
        if let Some(url) = self.db.filter(|_| !is_inherited) {
            let mut free = None;
            if !self.url.is_empty()
                && let Some(login) = self.login.read()?
            {
                let nodes = Nodes::new(&self.url, self.trust.roots()?, &runtime)?;
                free = group::free_disk(&nodes, &login).await?;
            }
            return examine_database(&url, free, &runtime).await;
        }
        if self.url.is_empty() {
            self.url.push(URL.to_owned());
        }
        let nodes = Nodes::new(&self.url, self.trust.roots()?, &runtime)?;
        let login = self.login.required()?;
        group::examine(&nodes, &login, &runtime).await
    }
}

/// Prints what an import would do with a database's tables. `free` is the disk space of the nodes
/// in bytes, if it is known.
async fn examine_database(url: &str, free: Option<u64>, runtime: &Runtime) -> Result<()> {
    let database = DatabaseLocation::parse(url)?.user_database()?;
    let unread = |error: StorageError| {
        Error::new(
            SqlState::CONNECTION_FAILURE,
            format!("the database cannot be examined: {error}"),
        )
    };
    database.refuse_pooler(runtime).await.map_err(unread)?;
    let replica = database.replica_schema(runtime).await.map_err(unread)?;
    let known = replica.map_or_else(|| Schema::empty().into(), |(_, schema)| schema);
    let own: Vec<String> = known
        .tables
        .values()
        .map(|it| it.flat_name().into_owned())
        .collect();
    let mut found = database.examine(&own, runtime).await.map_err(unread)?;
    found.leave_out_sequences_of(&known);
    found.leave_out_types_of(&known);
    let names: Vec<String> = found
        .tables
        .iter()
        .map(|table| table.name.clone())
        .collect();
    let needed = room_needed(
        database
            .sizes(&names, runtime)
            .await
            .map_err(unread)?
            .values(),
    );
    if free.is_none() && needed >> 20 > 0 {
        found.notes.push(format!(
            "the join is refused unless the nodes have {} MiB of disk space free",
            needed >> 20
        ));
    }
    let mut refused: Vec<String> = found
        .refusals_beside(&known)
        .iter()
        .map(ToString::to_string)
        .collect();
    if let Some(free) = free.filter(|free| *free < needed) {
        refused.push(format!(
            "the tables: they need about {} MiB on each node, and one has {} MiB free. Add disk space.",
            needed >> 20,
            free >> 20
        ));
    }
    if let Err(unmet) = database.describe(runtime).await {
        refused.extend(
            unmet
                .to_string()
                .lines()
                .map(|it| format!("the database: {it}")),
        );
    }
    // The exit code tells the outcome even if nobody reads the report.
    let _ = std::io::stdout().write_all(report(&own, &found, &refused).as_bytes());
    match refused.len() {
        0 => Ok(()),
        count => Err(Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("the database cannot join as it is: {count} refused"),
        )),
    }
}

fn report(own: &[String], found: &Existing, refused: &[String]) -> String {
    let tables: Vec<String> = found.tables.iter().map(describe_table).collect();
    let sections = [
        ("In its data cluster already", own),
        (
            if refused.is_empty() {
                "Carried"
            } else {
                "Carried, once nothing is refused"
            },
            &tables,
        ),
        ("Limited, altered or ignored", &found.notes),
        ("Refused", refused),
    ];
    let sections = sections.iter().filter(|(_, lines)| !lines.is_empty());
    let text: String = sections
        .map(|(title, lines)| format!("{title}:\n  {}\n\n", lines.join("\n  ")))
        .collect();
    text + if refused.is_empty() {
        "Nothing is refused.\n"
    } else {
        ""
    }
}

/// A table with the types that its columns will have.
fn describe_table(table: &Table) -> String {
    let columns = table.columns.iter().map(|column| match &column.ty {
        Some(ty) => format!("{} {ty}", column.name),
        None => format!("{} {}", column.name, column.declared),
    });
    format!(
        "table {} ({})",
        table.name,
        columns.collect::<Vec<_>>().join(", ")
    )
}
