//! The commands `pyql backup` and `pyql restore`.
//!
//! They move the parts of a backup between a node ([`node`]) and a [store](pyql_store). Only
//! they know that store and its credentials.

pub(crate) mod in_place;
pub(crate) mod meter;
pub(crate) mod node;
pub(crate) mod parts;
pub(crate) mod restore;
mod shelf;
mod take;

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{Args, Subcommand};
use pyql_backup::format::{DAMAGED, shown_time};
use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;

use super::quantities::duration;
use super::run::print;

use crate::s3::S3Flags;
use meter::{print_columns, say};
use node::NodeFlags;
use parts::{PartSource, is_unusable};
use pyql_store::invalid_argument;
pub(super) use restore::Restore;
use shelf::{STANDARD, StoredBackup};
use take::BackupRun;

const EXAMPLES: &str = "\
Examples:
  pyql backup --database company --to backups
  pyql backup --database company --to s3://backups/pyql --every 6h --keep 28
  pyql backup --database company --to - > company.backup";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct Backup {
    #[command(subcommand)]
    action: Option<Action>,
    /// The database to back up
    #[arg(long = "database", required = true, value_name = "NAME")]
    cluster: Option<String>,
    /// The destination: a directory, s3://BUCKET/PREFIX, or - for standard output. An unfinished
    /// backup at the destination is resumed
    #[arg(long, required = true, value_name = "STORE")]
    to: Option<String>,
    /// Keeps running, and takes a backup at this interval, such as 6h or 1d
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    every: Option<Duration>,
    /// Keeps this many backups of the database at the destination, and deletes older backups
    #[arg(long, value_name = "NUMBER")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    s3: S3Flags,
}

#[derive(Subcommand)]
enum Action {
    /// Lists the backups in a directory or in S3.
    #[command(after_help = "Examples:\n  pyql backup list --from backups")]
    List(StoreFlags),
    /// Reads backups completely, and checks them as a restore does. Needs room for the largest
    /// in the temporary directory.
    #[command(after_help = "Examples:\n  pyql backup verify --from backups")]
    Verify {
        #[command(flatten)]
        store_flags: StoreFlags,
        /// Verifies only the backup with this name
        #[arg(long, value_name = "NAME")]
        backup: Option<String>,
    },
}

#[derive(Args)]
struct StoreFlags {
    /// A directory or s3://BUCKET/PREFIX. "verify" also accepts - for standard input
    #[arg(long, value_name = "STORE")]
    from: String,
    #[command(flatten)]
    s3: S3Flags,
}

impl Backup {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        match self.action {
            Some(Action::List(store_flags)) => return list(&store_flags, &runtime).await,
            Some(Action::Verify {
                store_flags,
                backup,
            }) => {
                return verify(&store_flags, backup.as_deref(), &runtime).await;
            }
            None => {}
        }
        let cluster = self.cluster.unwrap_or_default();
        let to = self.to.unwrap_or_default();
        let node = self.node.connect(&runtime)?;
        let taking = BackupRun {
            node: &node,
            cluster,
            keep: self.keep,
        };
        if to == STANDARD {
            return if self.every.is_some() || self.keep.is_some() {
                Err(invalid_argument(
                    "--every and --keep need a directory or S3",
                ))
            } else {
                taking.write_output().await
            };
        }
        if self.every.is_some() {
            // It has nothing to reload, since it reads --tls-ca for each connection.
            super::tls::Hangups::catch()?;
        }
        let store = shelf::open(&to, &self.s3, &runtime)?;
        match self.every {
            Some(interval) => taking.repeat(&store, interval).await,
            None => taking.write_to(&store).await.map(drop),
        }
    }
}

async fn list(store_flags: &StoreFlags, runtime: &Runtime) -> Result<()> {
    let all = shelf::list(&shelf::open_existing(
        &store_flags.from,
        &store_flags.s3,
        runtime,
    )?)
    .await?;
    let heading = ["backup", "database", "time", "index", "rows", "state"];
    let mut lines = vec![heading.map(str::to_owned)];
    lines.extend(all.iter().map(line));
    print_columns(&lines);
    Ok(())
}

fn line(stored: &StoredBackup) -> [String; 6] {
    let mut line = <[String; 6]>::default();
    let state = match &stored.head {
        Ok((_, head)) => {
            (line[1], line[2]) = (
                format!("{}/{}", head.owner, head.name),
                shown_time(head.time),
            );
            (line[3], line[4]) = (head.index.to_string(), head.rows.to_string());
            if stored.is_complete {
                "complete"
            } else {
                "unfinished"
            }
        }
        Err(_) => "damaged",
    };
    (line[0], line[5]) = (stored.name().to_owned(), state.to_owned());
    line
}

/// Verifies the backups in a store. Unfinished ones are only checked if they are named.
async fn verify(store_flags: &StoreFlags, name: Option<&str>, runtime: &Runtime) -> Result<()> {
    if store_flags.from == STANDARD {
        let rows = PartSource::of_input()
            .verify(&std::env::temp_dir(), runtime)
            .await?;
        print(&format!("intact, {rows} rows\n"));
        return Ok(());
    }
    let store = shelf::open_existing(&store_flags.from, &store_flags.s3, runtime)?;
    let mut all = shelf::list(&store).await?;
    all.retain(|backup| {
        name.map_or(backup.is_complete || backup.head.is_err(), |name| {
            name == backup.name()
        })
    });
    if all.is_empty() {
        return Err(invalid_argument(format!(
            "there is no such backup in {}",
            store_flags.from
        )));
    }
    let mut damaged = 0;
    for stored in &all {
        match PartSource::of(&store, &stored.folder)
            .verify(&std::env::temp_dir(), runtime)
            .await
        {
            Ok(rows) => print(&format!(
                "{}: intact, {rows} rows\n",
                printable(stored.name())
            )),
            Err(error) if is_unusable(&error) => {
                say(&format!("{}: {}", stored.name(), error.message()));
                damaged += 1;
            }
            Err(error) => return Err(error),
        }
    }
    match damaged {
        0 => Ok(()),
        _ => Err(Error::new(
            DAMAGED,
            format!("damaged backups: {damaged} of {}", all.len()),
        )),
    }
}
