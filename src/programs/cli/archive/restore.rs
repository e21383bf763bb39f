//! The command `pyql archive restore`.
//!
//! It builds each data cluster in a file on this machine, and sends that like any backup. So the
//! nodes need neither the store nor the key, and check all that they get.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;
use pyql_archive::Coverage;
use pyql_archive::RestorePlan;
use pyql_archive::build_snapshot;
use pyql_archive::inspect::ArchivedCatalog;
use pyql_archive::{Archive, excerpt};
use pyql_backup::catalog::{CatalogRestore, GroupDirectory, RestoreStep, interim_name};
use pyql_backup::export::Export;
use pyql_backup::format::shown_time;
use pyql_backup::message::ExistingDatabase;
use pyql_backup::point_in_time::{Occurrence, PointInTime};
use pyql_backup::{check_name, message};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::{Catalog, Cluster};
use pyql_manager::proxied::proxied_name_error;
use pyql_store::invalid_argument;

use super::choose::{ambiguous, choose, describe, last_time_before_drop, named};
use super::flags::SourceFlags;
use crate::backup::in_place::{InPlaceFlags, Permission};
use crate::backup::meter::{Meter, say};
use crate::backup::node::{BackupClient, NodeFlags};
use crate::backup::parts::{PartSource, scratch_directory};
use crate::backup::restore::{
    DRY_RUN, Mode, Order, overwritten, restore_persistently, say_restored,
};
use crate::quantities::{moment, occurrence};
use crate::s3::S3Flags;

/// The time for which a restore waits for the running cluster to archive the wanted time, and the
/// pause between two looks.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  # Restore everything into a new cluster
  pyql archive restore --from archive --key-file archive.key --user admin --password-file password

  # Restore one database as it was before a mistake, under a new name
  pyql archive restore --from archive --key-file archive.key --user admin --password-file password \\
      --database ann/shop --as shop_before --at 2026-03-01T14:29:58+01

  # Set a database back, with its source and its mirrors
  pyql archive restore --from archive --key-file archive.key --user admin --password-file password \\
      --database ann/shop --replace --at 2026-03-01T14:29:58+01";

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
    /// The point in time to restore (UTC unless you give a time zone) [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<i64>,
    /// Selects the first or last occurrence of --at, if a clock jump has made the time ambiguous
    #[arg(long, value_name = "WHICH", value_parser = occurrence, requires = "at")]
    occurrence: Option<Occurrence>,
    /// Shows what would be restored and overwritten, and changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Restores only this database, OWNER/NAME or your own NAME, and the roles that it needs
    #[arg(long = "database", value_name = "NAME")]
    cluster: Option<String>,
    /// Restores the database under another name
    #[arg(long = "as", value_name = "NAME", requires = "cluster")]
    new_name: Option<String>,
    /// Overwrites existing databases, which keep their access and placement settings
    #[arg(long)]
    replace: bool,
    /// Continues an interrupted restore. Existing databases keep their contents
    #[arg(long, conflicts_with = "replace")]
    resume: bool,
    /// A directory with room for the largest database [default: the temporary directory]
    #[arg(long, value_name = "DIRECTORY")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    in_place: InPlaceFlags,
}

/// A restore whose source and target are known.
struct Restoring<'a> {
    flags: &'a Wanted,
    s3: &'a S3Flags,
    node: BackupClient,
    target: GroupDirectory,
    archive: Archive,
    old: ArchivedCatalog,
}

impl Restore {
    pub(super) async fn run(self, runtime: &Runtime) -> Result<()> {
        let mut archives = self.source.archives(runtime).await?;
        let node = self.node.connect(runtime)?;
        let target = node.directory().await?;
        let name = self.wanted.cluster.as_deref();
        let at = self.wanted.point_in_time();
        let rebuilds = self.wanted.rebuilds(&target);
        if rebuilds && at.is_end() && archives.len() > 1 {
            archives.retain(|archive| archive.group != target.group);
        }
        let (archive, mut old) = match choose(&archives, target.group, name, at).await? {
            // After a disaster recovery, the lost cluster has databases with the same names.
            (archive, _)
                if self.wanted.replace
                    && !rebuilds
                    && archives.len() > 1
                    && archive.group != target.group =>
            {
                return Err(ambiguous(&archives, target.group).await);
            }
            chosen => chosen,
        };
        // Only the cluster that writes an archive can say what is in its future.
        if archive.group == target.group
            && let Some(now) = target.time
            && self.wanted.at > Some(now)
            && at.occurrence.is_none()
        {
            let now = shown_time(now);
            return Err(invalid_argument(format!(
                "that point in time is in the future: the cluster time is {now}"
            )));
        }
        if let Some(name) = name
            && let Some(time) = last_time_before_drop(&archive, &old.catalog, Some(name)).await?
            && time < at.time
        {
            let time = shown_time(time);
            let hint = format!(
                "A database that was dropped needs --at. For its last state, choose --at '{time}'."
            );
            return Err(no_database(name).hint(hint));
        }
        // They are chosen by the names that their owners had then.
        let clusters = self.wanted.clusters(&old.catalog, node.user())?;
        for catalog in [&mut old.catalog, &mut old.with_later_roles] {
            target.rename_roles(archive.group, catalog);
        }
        say(&format!(
            "the users and databases are those of {} as of {}",
            describe(&archive, target.group),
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
            s3: &self.source.s3,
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
    /// The data clusters to restore, with the names that they are to have. A name without an owner
    /// means a data cluster of `user`.
    fn clusters(&self, catalog: &Catalog, user: &str) -> Result<Vec<Arc<Cluster>>> {
        let Some(name) = &self.cluster else {
            return Ok(catalog.clusters.values().cloned().collect());
        };
        let candidates = named(catalog, name);
        let own = format!("{user}/{name}");
        let is_meant =
            |cluster: &&&Arc<Cluster>| name.contains('/') || catalog.qualified_name(cluster) == own;
        match (candidates.iter().find(is_meant), &candidates[..]) {
            (Some(found), _) => {
                self.new_name.as_deref().map_or(Ok(()), check_name)?;
                let name = self.new_name.as_ref().unwrap_or(&found.name).clone();
                Ok(vec![Arc::new(Cluster {
                    name,
                    ..Cluster::clone(found)
                })])
            }
            (None, []) => Err(no_database(name)
                .hint("To restore a dropped database, set --at to a time before it was dropped.")),
            (None, others) => {
                let others = others.iter().map(|other| catalog.qualified_name(other));
                let others = others.collect::<Vec<_>>().join(", ");
                Err(no_database(&own).hint(format!(
                    "To restore another user's database, name its owner. The archive has {others}."
                )))
            }
        }
    }

    /// Whether the restore fills the empty source of a new proxy. Nothing can be lost then, and the
    /// proxy's own archive has nothing to restore.
    fn rebuilds(&self, target: &GroupDirectory) -> bool {
        let is_blank = |database: &ExistingDatabase| database.has_source && database.is_empty;
        self.replace && !target.databases.is_empty() && target.databases.iter().all(is_blank)
    }

    fn point_in_time(&self) -> PointInTime {
        PointInTime::new(self.at, self.occurrence)
    }
}

fn no_database(name: &str) -> Error {
    invalid_argument(format!(
        "the archive has no database {name} at that point in time"
    ))
}

/// A database with the plan to restore it, or with the reason why it cannot be restored.
type Planned<'a> = (&'a Arc<Cluster>, Result<RestorePlan>);

impl Restoring<'_> {
    async fn run(&self, clusters: &[Arc<Cluster>]) -> Result<()> {
        let mut names = clusters
            .iter()
            .map(|cluster| self.old.catalog.qualified_name(cluster));
        let Wanted {
            replace, resume, ..
        } = self.flags;
        if let Some(name) =
            names.find(|name| self.target.clusters.contains(name) && !replace && !resume)
        {
            return Err(Error::new(SqlState::DUPLICATE_DATABASE, format!("database {name} already exists"))
                .hint("--replace replaces its contents, --as gives another name, and --resume continues a restore."));
        }
        for cluster in clusters {
            let is_new = self.existing(cluster).is_none();
            if is_new && self.target.proxied_names.contains(&cluster.name) {
                return Err(proxied_name_error(&cluster.name));
            }
        }
        let plans = self.plan_all(clusters).await?;
        // A disaster recovery brings back what it can, but a running cluster is not set back in part.
        let must_be_whole =
            *replace || self.flags.dry_run || plans.iter().all(|plan| plan.1.is_err());
        if must_be_whole && let Some(error) = plans.iter().find_map(|plan| plan.1.as_ref().err()) {
            say("nothing was changed");
            return Err(error.clone());
        }
        if self.flags.dry_run {
            for (cluster, plan) in plans {
                if let Some(existing) = self.existing(cluster).filter(|own| own.has_source) {
                    self.restore_contents(cluster, plan?, &existing.name)
                        .await?;
                }
            }
            say(DRY_RUN);
            return Ok(());
        }
        if self.flags.cluster.is_some() {
            return self.restore_clusters(plans).await;
        }
        let mut shared = CatalogRestore {
            group: self.archive.group,
            catalog: excerpt::without_clusters(&self.old.catalog),
            step: RestoreStep::Definitions,
        };
        self.node.restore_catalog(&shared).await?;
        let restored = self.restore_clusters(plans).await;
        shared.step = RestoreStep::Limits;
        restored.and(self.node.restore_catalog(&shared).await)
    }

    /// The database of the target that has the name of an archived one.
    fn existing(&self, cluster: &Cluster) -> Option<&ExistingDatabase> {
        let name = self.old.catalog.qualified_name(cluster);
        self.target
            .databases
            .iter()
            .find(|database| database.name == name)
    }

    /// Plans the restore of each database, and shows what it will do.
    async fn plan_all<'c>(&self, clusters: &'c [Arc<Cluster>]) -> Result<Vec<Planned<'c>>> {
        let mut coverage = Coverage::read(&self.archive).await?;
        self.warn_of(&coverage);
        let deadline = self.node.runtime.now() + CATCH_UP_MAX;
        let mut plans = Vec::new();
        for cluster in clusters {
            let name = self.old.catalog.qualified_name(cluster);
            let exists = self.target.clusters.contains(&name);
            if exists && self.flags.resume {
                say(&format!("{name} exists, and keeps its contents"));
                continue;
            }
            let action = if exists {
                self.check_not_renamed(cluster, &name)?;
                let existing = self.existing(cluster);
                let what =
                    existing.map_or(name.clone(), |database| overwritten(database, cluster.id));
                format!("overwrite {what}")
            } else {
                format!("create {name}")
            };
            let plan = self.plan(cluster, exists, &mut coverage, deadline).await;
            say(&match &plan {
                Ok(plan) => format!(
                    "will {action} with the archived state of {}",
                    shown_time(plan.time)
                ),
                Err(error) => format!("cannot restore {name}: {}", error.message()),
            });
            if plan.as_ref().is_ok_and(RestorePlan::restores_no_rows) {
                say(&format!(
                    "warning: {name} had no rows at that time. If it was about to import a source, keep the source, because the result lacks its rows."
                ));
            }
            // With --at, an archive that ends too early has been refused.
            if let Ok(plan) = &plan
                && self.flags.at.is_none()
                && coverage.ran_long_after(plan.complete_until)
            {
                let [until, seen] = [plan.complete_until, coverage.last_seen].map(shown_time);
                say(&format!(
                    "warning: the archive of {name} stopped at {until}, but its cluster ran until {seen}. Any writes in between are not restored."
                ));
            }
            plans.push((cluster, plan));
        }
        Ok(plans)
    }

    /// Prints the doubts that concern all databases.
    fn warn_of(&self, coverage: &Coverage) {
        if let Some((from, to)) = self.flags.at.and_then(|time| coverage.jumps.around(time)) {
            let [from, to] = [from, to].map(shown_time);
            say(&format!(
                "warning: a clock has jumped between {from} and {to}. Check users and the names of databases."
            ));
        }
        if let Some(time) = coverage.lost_catalog.map(shown_time) {
            say(&format!(
                "warning: the archive has lost the users and databases as of {time}. Check passwords and access; newer databases are not restored."
            ));
        }
        if coverage.lacks_heartbeats {
            say(
                "warning: this archive has no heartbeats, which record up to which time each database is complete. Check the times below.",
            );
        }
    }

    /// Fails if either of two databases could be meant: the archived database under its new name,
    /// or the database that has taken its old name.
    fn check_not_renamed(&self, cluster: &Cluster, name: &str) -> Result<()> {
        match self
            .target
            .databases
            .iter()
            .find(|database| database.id == cluster.id)
        {
            Some(same) if same.name != name && self.flags.new_name.is_none() => {
                let message = format!(
                    "{name} was renamed to {}, and another database has its name now",
                    same.name
                );
                Err(invalid_argument(message)
                    .hint("Name the database to overwrite with --database and --as."))
            }
            _ => Ok(()),
        }
    }

    /// Plans the restore of a database. Fails with 55000 unless the archive covers the wanted time,
    /// for which the running cluster gets until `deadline`.
    async fn plan(
        &self,
        cluster: &Cluster,
        overwrites: bool,
        coverage: &mut Coverage,
        deadline: Instant,
    ) -> Result<RestorePlan> {
        let runtime = &self.node.runtime;
        let at = self.flags.point_in_time();
        let is_own = self.archive.group == self.target.group;
        // Without --at, an archive that has stopped would silently set its own cluster back.
        let needed = if is_own && overwrites {
            self.flags.at.or(self.target.time)
        } else {
            self.flags.at
        };
        let is_dropped = self.old.dropped_unobserved.contains(&cluster.id);
        let may_catch_up = is_own && self.target.is_archived && !is_dropped;
        loop {
            let mut plan = RestorePlan::new(&self.archive, coverage, cluster.id, at).await?;
            if is_dropped {
                plan.distrust_end(self.old.time);
            }
            let covered = needed.map_or(Ok(()), |time| plan.check_covers(time));
            if covered.is_ok() || !may_catch_up || runtime.now() >= deadline {
                return covered.map(|()| plan);
            }
            runtime.sleep(CATCH_UP_PAUSE).await;
            *coverage = Coverage::read(&self.archive).await?;
        }
    }

    async fn restore_clusters(&self, plans: Vec<Planned<'_>>) -> Result<()> {
        let mut failures = Vec::new();
        let count = plans.len();
        for (cluster, plan) in plans {
            let restored = async { self.restore_cluster(cluster, plan?).await };
            // One that is damaged must not keep the others from coming back.
            if let Err(error) = restored.await {
                if count == 1 {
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
        let message = format!("{} of {} databases are not restored", failures.len(), count);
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

    async fn restore_cluster(&self, cluster: &Arc<Cluster>, plan: RestorePlan) -> Result<()> {
        let name = self.old.catalog.qualified_name(cluster);
        if let Some(existing) = self.existing(cluster) {
            let time = self.restore_contents(cluster, plan, &name).await?;
            if self.flags.rebuilds(&self.target) && existing.id != cluster.id {
                self.restore_catalog(excerpt::of_cluster(&self.old.catalog, cluster))
                    .await?;
            }
            say_restored(&name, time);
            return Ok(());
        }
        let interim = self.old.catalog.qualified_name(&Cluster {
            name: interim_name(cluster),
            ..Cluster::clone(cluster)
        });
        let time = self.restore_contents(cluster, plan, &interim).await?;
        self.restore_catalog(excerpt::of_cluster(&self.old.catalog, cluster))
            .await?;
        say_restored(&name, time);
        if !cluster.joined.is_empty() {
            say(&format!(
                "note: {name} had external replicas, which this restore has not changed. Mirrors must be emptied before they join again"
            ));
        }
        Ok(())
    }

    /// Creates or replaces the data cluster with this name. Returns the time of its state.
    async fn restore_contents(
        &self,
        cluster: &Arc<Cluster>,
        plan: RestorePlan,
        name: &str,
    ) -> Result<i64> {
        let runtime = &self.node.runtime;
        let scratch = self.flags.scratch.clone();
        let directory = scratch_directory(&scratch.unwrap_or_else(std::env::temp_dir))?;
        let mut meter = Meter::new(runtime);
        let mut progress = |phase: &str, counts| meter.show(phase, counts, "files");
        let mut snapshot =
            build_snapshot(&self.archive, plan, directory.path(), &mut progress).await?;
        drop(meter);
        // The data cluster may have had another name or owner at the time of its backup.
        let owner = self.old.catalog.principal(cluster.owner);
        snapshot.head.owner = owner.map(|owner| owner.name.clone()).unwrap_or_default();
        snapshot.head.name.clone_from(&cluster.name);
        let id = runtime.random_uuid();
        let catalog = self.old.with_later_roles.clone();
        let own = cluster.clone();
        let mut export = runtime
            .blocking(move || Export::open(id, snapshot, &catalog, &own))
            .await?;
        // Access is restored with the catalog.
        let definitions = &mut export.definitions;
        (definitions.sharers, definitions.granted) = Default::default();
        let roles: Vec<_> = definitions.roles.keys().copied().collect();
        let is_dry_run = self.flags.dry_run;
        let mut names = definitions.roles.values();
        let lacks_roles = names.any(|name| self.target.roles.values().all(|own| own != name));
        if !is_dry_run {
            let roles = roles.into_iter().chain([cluster.owner]);
            self.restore_catalog(excerpt::of_roles(&self.old.with_later_roles, roles))
                .await?;
        }
        let request = message::Restore {
            cluster: name.to_owned(),
            replace: true,
            // A dry run has not created the roles.
            no_owner: is_dry_run && lacks_roles,
            at: None,
            occurrence: None,
            source: None,
        };
        let export = Arc::new(Mutex::new(export));
        let with_source = self
            .existing(cluster)
            .filter(|own| own.has_source && !own.is_empty);
        let is_archived = match with_source {
            Some(existing) => self.is_archived(existing).await?,
            None => false,
        };
        let order = Order {
            request: &request,
            mode: if is_dry_run {
                Mode::PlannedDryRun
            } else {
                Mode::Planned
            },
            permission: Permission {
                flags: &self.flags.in_place,
                s3: self.s3,
                is_archived,
                is_authentic: true,
            },
        };
        let parts = || PartSource::Snapshot(&export, runtime);
        restore_persistently(&self.node, parts, order).await
    }

    /// Waits until the archive has the state that a database had when the command began. Returns false
    /// if the target does not archive the database here.
    async fn is_archived(&self, existing: &ExistingDatabase) -> Result<bool> {
        let is_own = self.archive.group == self.target.group && self.target.is_archived;
        let (true, Some(now)) = (is_own, self.target.time) else {
            return Ok(false);
        };
        let runtime = &self.node.runtime;
        let deadline = runtime.now() + CATCH_UP_MAX;
        let end = PointInTime::new(None, None);
        while runtime.now() < deadline {
            let coverage = Coverage::read(&self.archive).await?;
            let plan = RestorePlan::new(&self.archive, &coverage, existing.id, end).await;
            if plan.is_ok_and(|plan| plan.check_covers(now).is_ok()) {
                return Ok(true);
            }
            runtime.sleep(CATCH_UP_PAUSE).await;
        }
        Ok(false)
    }
}
