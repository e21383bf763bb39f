//! DROP DATABASE: drops a database that was created through the proxy, and releases any other.
//!
//! A data cluster can also be dropped through another node, or by `pyql release --database`. That only
//! releases its databases, and the proxy then stops their agents.

use std::time::Duration;

use futures::future::join_all;
use pyql_agent::{DatabaseLocation, ServerDatabases};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::ClusterState;
use pyql_catalog::consent::Consent;
use pyql_catalog::source::Phase;
use pyql_manager::source::{Order, ReleaseOptions};
use pyql_types::id::{ClusterId, UserId};

use super::checks::SOURCE_WAIT;
use super::database::Database;
use super::origin::is_copied;
use super::progress::{Creation, Progress};
use super::refused;
use super::serving::Databases;
use super::setup::{entry, lead};
use super::urls::{Urls, with_database};
use crate::explained;

/// The interval at which the proxy looks for data clusters that were dropped.
const DROP_POLL: Duration = Duration::from_millis(500);

/// How long the agents of a dropped data cluster go on, so that its leader can release their databases.
const RELEASE_MAX: Duration = Duration::from_secs(40);

/// The time for which DROP DATABASE waits for sessions that are just ending, as in PostgreSQL.
const SESSIONS_END_MAX: Duration = Duration::from_secs(5);

/// The interval at which these two waits look.
const POLL: Duration = Duration::from_millis(20);

impl Databases<'_> {
    /// Returns the notices for the client. See [`pyql_manager::proxied::DatabaseOrder::Drop`].
    pub(super) async fn drop_database(
        &self,
        id: ClusterId,
        claimant: Option<UserId>,
        force: bool,
    ) -> Result<Vec<String>> {
        let gone = || {
            Error::new(
                SqlState::INVALID_CATALOG_NAME,
                "the database was just dropped",
            )
        };
        let progress = Progress::of_cluster(&self.settings.config.data, id)?;
        let mut progress = progress.ok_or_else(gone)?;
        let name = progress.name.clone();
        let _claim = self.claim(&name).ok_or_else(|| {
            let message = format!("database \"{name}\" is being created or dropped");
            Error::new(SqlState::OBJECT_IN_USE, message)
        })?;
        if let Some((creation, user)) = progress.creation.as_ref().zip(claimant) {
            self.check_owner(creation, user).await?;
        }
        // The advice for a damaged log is to drop the database, and the servers then have its only copies.
        let damage = self.node.groups.parts().logs.node.damage_summary(id);
        if damage.is_some_and(|damage| damage.is_stopped) {
            return self.abandon(&name, id).await;
        }
        let Some(creation) = &mut progress.creation else {
            let is_served = self.running.borrow().contains_key(&name);
            return match (is_served, force) {
                (true, _) => self.release(&name, id).await,
                (false, true) => self.abandon(&name, id).await,
                (false, false) => Err(not_served(&name)),
            };
        };
        self.spare_released(creation, id).await?;
        if !force {
            self.await_no_sessions(creation).await?;
        }
        let notes = self.remove_created(progress, force).await?;
        tracing::info!(database = name, "a database was dropped");
        Ok(notes)
    }

    async fn release(&self, name: &str, id: ClusterId) -> Result<Vec<String>> {
        let shown = self.catalog().unambiguous_name(&*entry(self.node, id)?);
        let order = Order::ReleaseAll(ReleaseOptions {
            is_dry_run: false,
            force: false,
            consent: Consent::default(),
            drops_database: true,
        });
        let services = lead(self.node, id).await?;
        let manager = services.manager()?;
        // The release drops the data cluster, and must still be answered.
        let kept = (
            manager.cluster.replicas.hold(),
            services.group.pin_leadership(),
        );
        let released = manager.source.order(order).await;
        drop(kept);
        let mut notes = released.map_err(|error| {
            error.hint(format!(
                "DROP DATABASE releases a database that was not created through pyql. For more options, run: pyql release --database {shown} --drop-database"
            ))
        })?;
        self.retire(name, id).await?;
        notes.insert(0, format!(
            "database \"{name}\" was not created through pyql, so it was released and not dropped: your server keeps all its data, and accepts direct writes"
        ));
        Ok(notes)
    }

    /// Forgets a database that cannot be released, and leaves it on its servers.
    async fn abandon(&self, name: &str, id: ClusterId) -> Result<Vec<String>> {
        self.retire(name, id).await?;
        Ok(vec![format!(
            "pyql has forgotten database \"{name}\". If it still exists, it keeps its data, and refuses direct writes until you run `pyql release --db URL`"
        )])
    }

    /// Fails with 42501 unless a user owns the source on its server.
    async fn check_owner(&self, creation: &Creation, user: UserId) -> Result<()> {
        let parent = self.parent_of(creation)?;
        let name = &creation.copies[0].name;
        let mut source = self.connect(&parent.source, creation).await?;
        let owns = match self.role_on(parent, user)? {
            Some(role) => source.owns(&role, name).await?,
            None => false,
        };
        if !owns || source.identity(name).await? != creation.copies[0].identity {
            let message = format!("must be owner of database {name}");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }

    /// Forgets the identity of each copy that was given back to its owner, so that it is never dropped.
    /// It may have rows that pyql has not seen.
    async fn spare_released(&self, creation: &mut Creation, id: ClusterId) -> Result<()> {
        let parent = self.parent_of(creation)?;
        let runtime = self.settings.runtime;
        let log = self.node.groups.parts().logs.get(id);
        let state = log.and_then(|log| log.cluster());
        for copy in &mut creation.copies {
            let Some(url) = parent.server_of(copy) else {
                continue;
            };
            let database = Database::new(&with_database(url, &copy.name))?;
            let is_logged = state.as_ref().is_some_and(|own| is_fenced(own, &database));
            let asked = runtime.timeout(SOURCE_WAIT, has_left(&database, id, runtime));
            if !is_logged || asked.await.unwrap_or(false) {
                copy.identity = None;
            }
        }
        Ok(())
    }

    /// Fails with 55006 as the servers would. One that is down does not prevent the drop.
    async fn await_no_sessions(&self, creation: &Creation) -> Result<()> {
        let parent = self.parent_of(creation)?;
        let name = &creation.copies[0].name;
        let runtime = self.settings.runtime;
        for copy in creation.copies.iter().filter(|own| own.identity.is_some()) {
            let Some(url) = parent.server_of(copy) else {
                continue;
            };
            let Ok(mut server) = self.connect(url, creation).await else {
                continue;
            };
            let deadline = runtime.now() + SESSIONS_END_MAX;
            while server.other_sessions(&copy.name).await? > 0 {
                if runtime.now() >= deadline {
                    let message = format!("database \"{name}\" is being accessed by other users");
                    let detail = format!("They are connected directly to {}.", server.address());
                    return Err(Error::new(SqlState::OBJECT_IN_USE, message).detail(detail));
                }
                runtime.sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Removes whatever CREATE DATABASE has made, and returns notes on what stays. It can be repeated
    /// after any failure, because the directory forgets the database last.
    pub(super) async fn remove_created(
        &self,
        mut progress: Progress,
        force: bool,
    ) -> Result<Vec<String>> {
        let Some(creation) = progress.creation.as_mut() else {
            return Ok(Vec::new());
        };
        let was_complete = std::mem::take(&mut creation.is_complete);
        let creation = creation.clone();
        let parent = self.parent_of(&creation)?;
        self.settings.store(&progress)?;

        // The id is stored only after the data cluster exists. No other can have taken its name.
        let catalog = self.catalog();
        let mut clusters = catalog.clusters.values();
        let named = clusters.find(|own| own.name == progress.name && own.joined.is_empty());
        let id = progress.cluster.or(named.map(|cluster| cluster.id));
        self.end_cluster(&progress.name, id).await?;
        let urls = parent.of_created(&progress.name, &creation);
        let setup = self.settings.created_setup(&urls, progress.file.clone())?;
        setup.forget_agents()?;

        let mut notes = Vec::new();
        let mut is_removed = true;
        for (position, copy) in creation.copies.iter().enumerate() {
            let name = &copy.name;
            let Some(url) = parent.server_of(copy) else {
                let mirror = copy.beside_mirror.as_deref().unwrap_or_default();
                notes.push(format!(
                    "the mirror \"{name}\" stays beside {mirror}, which is no longer a --mirror: drop it directly"
                ));
                continue;
            };
            match self.remove_copy(url, &creation, position, force).await {
                Ok(Some(address)) if was_complete => notes.push(format!(
                    "database \"{name}\" stays on {address}, because it was released, or is not the database that pyql has created"
                )),
                Ok(_) => {}
                Err(error) => {
                    is_removed = false;
                    notes.push(format!(
                        "a copy of database \"{name}\" stays until the proxy restarts, or the database is created again: {}",
                        error.message()
                    ));
                }
            }
        }
        if is_removed {
            self.settings.forget(&progress)?;
        }
        Ok(notes)
    }

    /// Like [`Databases::remove_created`], without a client.
    pub(super) async fn remove_quietly(&self, progress: Progress) {
        let database = progress.name.clone();
        let removed = self.remove_created(progress, false).await;
        for reason in removed.unwrap_or_else(|error| vec![explained(&error)]) {
            tracing::warn!(database, reason, "a database is not removed completely");
        }
    }

    /// Finishes the statements that the end of an earlier process has interrupted.
    pub(super) async fn remove_unfinished(&self) -> Result<()> {
        let data = &self.settings.config.data;
        let mut all = Progress::all(data)?;
        all.retain(Progress::is_unfinished);
        // The original directory may have finished a CREATE DATABASE after it was copied.
        for progress in all.iter_mut().filter(|own| is_copied(own, data)) {
            tracing::warn!(
                database = progress.name,
                "the directory was copied during a CREATE DATABASE or DROP DATABASE, so that database stays on its servers: drop it directly, or run `pyql release --force --db URL`"
            );
            let copies = progress.creation.iter_mut().flat_map(|own| &mut own.copies);
            copies.for_each(|copy| copy.identity = None);
        }
        let removals = all.into_iter().filter_map(|progress| {
            let claim = self.claim(&progress.name)?;
            Some(async move {
                Box::pin(self.remove_quietly(progress)).await;
                drop(claim);
            })
        });
        join_all(removals).await;
        Ok(())
    }

    /// Returns the server's address if somebody else's database has the name of the copy.
    async fn remove_copy(
        &self,
        url: &str,
        creation: &Creation,
        position: usize,
        force: bool,
    ) -> Result<Option<String>> {
        let copy = &creation.copies[position];
        let mut server = self.connect(url, creation).await?;
        let temporary = creation.temporary_name(position);
        server.remove(&temporary, false).await?;
        match server.identity(&copy.name).await? {
            None => Ok(None),
            found if found == copy.identity => server.remove(&copy.name, force).await.and(Ok(None)),
            Some(_) => Ok(Some(server.address().to_owned())),
        }
    }

    /// Retires each database whose data cluster was dropped without the proxy. Never returns.
    pub(super) async fn keep_retiring(&self) -> Result<()> {
        loop {
            self.settings.runtime.sleep(DROP_POLL).await;
            let all = self.node.groups.parts().proxied.all();
            let catalog = self.catalog();
            let dropped = all.iter().filter_map(|(name, database)| {
                let id = database.id?;
                if !database.is_ready || catalog.clusters.contains_key(&id) {
                    return None;
                }
                Some((name, id, self.claim(name)?))
            });
            for (name, id, _claim) in dropped.collect::<Vec<_>>() {
                match self.retire(name, id).await {
                    Ok(()) => tracing::warn!(
                        database = name,
                        "a database was dropped in pyql, and stays on its server. If it still refuses direct writes, run `pyql release --force --db URL`"
                    ),
                    Err(error) => {
                        tracing::error!(database = name, %error, "a release was not recorded");
                    }
                }
            }
        }
    }

    /// Drops the data cluster that a release without the node has left in the log.
    pub(super) async fn drop_released(&self, progress: &Progress) -> Result<()> {
        if let Some(former) = progress.former_cluster {
            self.drop_cluster(former).await?;
        }
        match progress.cluster {
            Some(id) if progress.is_released => self.retire(&progress.name, id).await,
            _ => Ok(()),
        }
    }

    /// Ends a database that stays on its servers, and makes sure that a restart does not take it back.
    async fn retire(&self, name: &str, id: ClusterId) -> Result<()> {
        self.end_cluster(name, Some(id)).await?;
        let Some(mut progress) = Progress::of_cluster(&self.settings.config.data, id)? else {
            return Ok(());
        };
        if progress.creation.is_some() {
            return self.settings.forget(&progress);
        }
        progress.is_released = true;
        self.settings.store(&progress)?;
        if self.node.groups.parts().proxy_identity.lock().is_some() {
            self.settings.admit_proxies()?;
        }
        Ok(())
    }

    /// Drops a data cluster if it exists, lets its leader release the databases, and stops their agents.
    async fn end_cluster(&self, name: &str, id: Option<ClusterId>) -> Result<()> {
        let runtime = self.settings.runtime;
        if let Some(id) = id {
            self.drop_cluster(id).await?;
        }
        let Some(setup) = self.running.borrow().get(name).cloned() else {
            return Ok(());
        };
        setup.ended.cancel();
        let parts = self.node.groups.parts();
        let released = runtime.timeout(RELEASE_MAX, async {
            while let Some(led) = id.and_then(|id| parts.led(id))
                && !led.replicas.release_all()
            {
                runtime.sleep(POLL).await;
            }
        });
        let _ = released.await;
        setup.stop_agents().await;
        self.running.borrow_mut().remove(name);
        setup.forget_agents()
    }

    async fn drop_cluster(&self, id: ClusterId) -> Result<()> {
        let exists = || self.catalog().clusters.contains_key(&id);
        if !exists() {
            return Ok(());
        }
        let admin = self.node.groups.system.following().admin();
        let dropped = admin.drop_cluster(id).await;
        if exists() { dropped } else { Ok(()) }
    }

    fn parent_of(&self, creation: &Creation) -> Result<&Urls> {
        self.settings.urls_of(&creation.parent).ok_or_else(|| {
            let message = format!(
                "the database was created on the servers of database \"{}\", which no --db names",
                creation.parent
            );
            refused(message).hint("Restart the proxy with that --db.")
        })
    }

    async fn connect(&self, url: &str, creation: &Creation) -> Result<ServerDatabases> {
        let location = DatabaseLocation::parse(url)?;
        location
            .server_databases(creation.number, self.settings.runtime)
            .await
    }
}

fn not_served(name: &str) -> Error {
    let message =
        format!("database \"{name}\" cannot be released, because the proxy does not serve it");
    refused(message).hint(
        "Restart the proxy with its --db. If its servers are lost, add WITH (FORCE), so that pyql forgets it.",
    )
}

/// Whether the log has a database as a replica that refuses direct writes.
fn is_fenced(state: &ClusterState, database: &Database) -> bool {
    let schema = &state.schema;
    let serves = (schema.source.as_ref()).is_some_and(|source| source.phase == Phase::Serving);
    state.replicas.values().any(|replica| {
        let place = replica.place();
        place.is_some_and(|place| place.location == database.name)
            && (serves || !schema.is_source(replica.endpoint))
    })
}

/// Whether a database shows a release that the log does not know. A new mirror has no marks either,
/// and no tables.
async fn has_left(database: &Database, id: ClusterId, runtime: &Runtime) -> bool {
    let Ok(role) = database.role(runtime).await else {
        return false;
    };
    if let Some(cluster) = role.cluster() {
        return cluster != id;
    }
    let described = database.engine.describe(runtime).await;
    described.is_ok_and(|(_, tables)| !tables.is_empty())
}
