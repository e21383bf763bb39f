//! The command `pyql archive restore`.
//!
//! It builds each data cluster in a file on this machine, and sends that like any backup. So the
//! nodes need neither the store nor the key, and check all that they get.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use parking_lot::Mutex;
use pyql_archive::inspect::{self, ArchivedCatalog};
use pyql_archive::rewind::rewind;
use pyql_archive::{Archive, excerpt};
use pyql_backup::catalog::{CatalogRestore, GroupDirectory, RestoreStep, interim_name};
use pyql_backup::export::Export;
use pyql_backup::format::shown_time;
use pyql_backup::{check_name, message};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::{Catalog, Cluster};
use pyql_store::transport::wrong;

use super::flags::SourceFlags;
use crate::backup::meter::{Meter, say};
use crate::backup::node::{BackupClient, NodeFlags};
use crate::backup::parts::PartSource;
use crate::backup::restore::{restore_persistently, say_restored};
use crate::quantities::moment;

const EXAMPLES: &str = "\
Examples:
  # Everything, into a new group
  pyql archive restore --from archive --key-file archive.key --user admin --password-file password

  # One data cluster as it was before a mistake, beside the current one
  pyql archive restore --from archive --key-file archive.key --user admin --password-file password \\
      --cluster shop --as shop_before --at 2026-03-01T14:29:58+01";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Restore {
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    wanted: Wanted,
    #[command(flatten)]
    node: NodeFlags,
}

/// What is restored, and how.
#[derive(Args)]
struct Wanted {
    /// The moment; without it all that is archived. In UTC unless it has a time zone
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<i64>,
    /// Restores only this data cluster, NAME or OWNER/NAME, and the roles that it needs
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Gives it another name
    #[arg(long = "as", value_name = "NAME", requires = "cluster")]
    new_name: Option<String>,
    /// Replaces the contents of data clusters that exist. They keep their access and placement
    #[arg(long)]
    replace: bool,
    /// Continues a restore that has broken off: data clusters that exist keep their contents
    #[arg(long, conflicts_with = "replace")]
    resume: bool,
    /// A directory with room for the largest data cluster [default: that for temporary files]
    #[arg(long, value_name = "DIRECTORY")]
    scratch: Option<PathBuf>,
}

/// A restore whose source and target are known.
struct Restoring<'a> {
    flags: &'a Wanted,
    node: BackupClient,
    target: GroupDirectory,
    archive: Archive,
    old: ArchivedCatalog,
}

impl Restore {
    pub(super) async fn run(self, runtime: &Runtime) -> Result<()> {
        if self.wanted.at.is_some_and(|it| it > runtime.unix_micros()) {
            return Err(wrong("that moment is still to come"));
        }
        let archives = self.source.archives(runtime).await?;
        let node = self.node.connect(runtime)?;
        let target = node.directory().await?;
        let (archive, mut old) = self.wanted.choose(archives, &target).await?;
        // They are chosen by the names that their owners had then.
        let clusters = self.wanted.clusters(&old.catalog)?;
        for catalog in [&mut old.catalog, &mut old.with_later_roles] {
            target.rename_roles(archive.group, catalog);
        }
        say(&format!(
            "the users and databases are those of group {} as of {}",
            archive.group,
            shown_time(old.time)
        ));
        if let Some(until) = old.uncertain_until {
            say(&format!(
                "warning: they have changed at an unknown time before {}. Check passwords, access and the names of databases.",
                shown_time(until)
            ));
        }
        Restoring {
            flags: &self.wanted,
            node,
            target,
            archive,
            old,
        }
        .run(&clusters)
        .await
    }
}

impl Wanted {
    /// The data clusters to restore, with the names that they are to have.
    fn clusters(&self, catalog: &Catalog) -> Result<Vec<Arc<Cluster>>> {
        let Some(name) = &self.cluster else {
            return Ok(catalog.clusters.values().cloned().collect());
        };
        match named(catalog, name)[..] {
            [found] => {
                self.new_name.as_deref().map_or(Ok(()), check_name)?;
                let name = self.new_name.as_ref().unwrap_or(&found.name).clone();
                Ok(vec![Arc::new(Cluster {
                    name,
                    ..Cluster::clone(found)
                })])
            }
            [] => Err(
                wrong(format!("the archive has no database {name} at that moment"))
                    .hint("A database that was dropped needs --at with a moment before that."),
            ),
            _ => Err(wrong(format!(
                "several users had a database {name}; name it OWNER/{name}"
            ))),
        }
    }

    /// Chooses among the archives in a store. A new group may have begun one there, too.
    async fn choose(
        &self,
        archives: Vec<Archive>,
        target: &GroupDirectory,
    ) -> Result<(Archive, ArchivedCatalog)> {
        let (mut found, mut failure) = (Vec::new(), None);
        for archive in archives {
            match inspect::catalog(&archive, self.at).await {
                Ok(catalog) => found.extend(catalog.map(|it| (archive, it))),
                Err(error) if archive.group == target.group => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
        if found.len() > 1 {
            found.retain(|(archive, old)| match &self.cluster {
                Some(name) => !named(&old.catalog, name).is_empty(),
                None => archive.group != target.group && !old.catalog.clusters.is_empty(),
            });
        }
        if found.len() > 1 {
            let error =
                wrong("the store has the archives of several groups; choose one with --group");
            return Err(error.hint("pyql archive list shows them."));
        }
        let missing = || {
            wrong("the archive has no such databases at that moment")
                .hint("pyql archive list shows what it has.")
        };
        found.pop().ok_or_else(|| failure.unwrap_or_else(missing))
    }
}

fn named<'a>(catalog: &'a Catalog, name: &str) -> Vec<&'a Arc<Cluster>> {
    let all = catalog.clusters.values();
    all.filter(|it| it.name == name || catalog.qualified_name(it) == name)
        .collect()
}

impl Restoring<'_> {
    async fn run(&self, clusters: &[Arc<Cluster>]) -> Result<()> {
        let mut names = clusters
            .iter()
            .map(|it| self.old.catalog.qualified_name(it));
        let Wanted {
            replace, resume, ..
        } = self.flags;
        if let Some(name) =
            names.find(|it| self.target.clusters.contains(it) && !replace && !resume)
        {
            return Err(Error::new(SqlState::DUPLICATE_DATABASE, format!("database {name} already exists"))
                .hint("--replace replaces its contents, --as gives another name, and --resume continues a restore."));
        }
        if self.flags.cluster.is_some() {
            return self.restore_clusters(clusters).await;
        }
        let mut shared = CatalogRestore {
            group: self.archive.group,
            catalog: excerpt::without_clusters(&self.old.catalog),
            step: RestoreStep::Definitions,
        };
        self.node.restore_catalog(&shared).await?;
        let restored = self.restore_clusters(clusters).await;
        shared.step = RestoreStep::Limits;
        restored.and(self.node.restore_catalog(&shared).await)
    }

    async fn restore_clusters(&self, clusters: &[Arc<Cluster>]) -> Result<()> {
        let mut failures = Vec::new();
        for cluster in clusters {
            // One that is damaged must not keep the others from coming back.
            if let Err(error) = self.restore_cluster(cluster).await {
                if clusters.len() == 1 {
                    return Err(error);
                }
                let hint = error.report().hint.as_deref().unwrap_or_default();
                say(&format!(
                    "{} is not restored: {}. {hint}",
                    self.old.catalog.qualified_name(cluster),
                    error.message()
                ));
                failures.push(error.state());
            }
        }
        let Some(state) = failures.first() else {
            return Ok(());
        };
        let message = format!(
            "{} of {} databases are not restored",
            failures.len(),
            clusters.len()
        );
        Err(Error::new(*state, message)
            .hint("With --resume the same command tries only those again."))
    }

    async fn restore_catalog(&self, catalog: Catalog) -> Result<()> {
        let group = self.archive.group;
        self.node
            .restore_catalog(&CatalogRestore {
                group,
                catalog,
                step: RestoreStep::Definitions,
            })
            .await
    }

    async fn restore_cluster(&self, cluster: &Arc<Cluster>) -> Result<()> {
        let name = self.old.catalog.qualified_name(cluster);
        let exists = self.target.clusters.contains(&name);
        if exists && self.flags.resume {
            say(&format!("{name} exists, and keeps its contents"));
            return Ok(());
        }
        if exists {
            say_restored(&name, self.restore_contents(cluster, &name).await?);
            return Ok(());
        }
        let interim = self.old.catalog.qualified_name(&Cluster {
            name: interim_name(cluster),
            ..Cluster::clone(cluster)
        });
        let time = self.restore_contents(cluster, &interim).await?;
        self.restore_catalog(excerpt::of_cluster(&self.old.catalog, cluster))
            .await?;
        say_restored(&name, time);
        if !cluster.joined.is_empty() {
            say(&format!(
                "note: {name} had joined databases; they must join again, empty"
            ));
        }
        Ok(())
    }

    /// Creates or replaces the data cluster with this name. Returns the time of its state.
    async fn restore_contents(&self, cluster: &Arc<Cluster>, name: &str) -> Result<i64> {
        let runtime = &self.node.runtime;
        let scratch = self
            .flags
            .scratch
            .clone()
            .unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::tempdir_in(&scratch).map_err(|error| {
            Error::new(
                SqlState::IO_ERROR,
                format!("{}: {error}", scratch.display()),
            )
        })?;
        let mut meter = Meter::new(runtime);
        let mut progress = |phase: &str, counts| meter.show(phase, counts, "files");
        let wanted = (cluster.id, self.flags.at);
        let mut snapshot = rewind(&self.archive, wanted, directory.path(), &mut progress).await?;
        drop(meter);
        // The data cluster may have had another name or owner at the time of its backup.
        let owner = self.old.catalog.principal(cluster.owner);
        snapshot.head.owner = owner.map(|it| it.name.clone()).unwrap_or_default();
        snapshot.head.name.clone_from(&cluster.name);
        let (id, catalog, own) = (
            runtime.random_uuid(),
            self.old.with_later_roles.clone(),
            cluster.clone(),
        );
        let mut export = runtime
            .blocking(move || Export::open(id, snapshot, &catalog, &own))
            .await?;
        // Access is restored with the catalog.
        let definitions = &mut export.definitions;
        (definitions.sharers, definitions.granted) = Default::default();
        let roles = definitions.roles.keys().copied().chain([cluster.owner]);
        self.restore_catalog(excerpt::of_roles(&self.old.with_later_roles, roles))
            .await?;
        let request = message::Restore {
            cluster: name.to_owned(),
            replace: true,
            no_owner: false,
            at: None,
            source: None,
        };
        let export = Arc::new(Mutex::new(export));
        restore_persistently(
            &self.node,
            || PartSource::Snapshot(&export, runtime),
            &request,
        )
        .await
    }
}
