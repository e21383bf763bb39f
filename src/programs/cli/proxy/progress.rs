//! Reads and stores the [`Progress`] of the proxy's databases.
//!
//! It is in the catalog. A [file](super::unlogged) has what the system log cannot take yet, and is
//! logged as soon as that is possible.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_catalog::Catalog;
use pyql_catalog::group::Format;
use pyql_catalog::proxied::{Progress, ProxiedChange, Stage};
use pyql_manager::GroupServices;
use pyql_node::recover::stopped_catalog;
use pyql_types::id::{ClusterId, NodeId};
use xxhash_rust::xxh3::xxh3_64;

use super::database::is_lasting;
use super::setup::RETRY_PAUSE;
use super::unlogged;

/// The records of a proxy's databases, before and after its node has started.
pub(super) struct Records<'a> {
    data: &'a Path,
    runtime: &'a Runtime,
    /// The node of the directory and its catalog before the start; unset if there is no such node.
    stopped: OnceLock<(NodeId, Arc<Catalog>)>,
    /// The system group, once the node has caught up with it.
    system: OnceLock<Arc<GroupServices>>,
    /// Held while records are stored, so that a file never follows a later record into the log.
    storing: tokio::sync::Mutex<()>,
}

impl<'a> Records<'a> {
    /// Knows only the files until [`Records::read_log`] is called.
    pub(super) fn new(data: &'a Path, runtime: &'a Runtime) -> Records<'a> {
        Records {
            data,
            runtime,
            stopped: OnceLock::new(),
            system: OnceLock::new(),
            storing: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the log of the stopped node. The caller has locked the directory.
    pub(super) async fn read_log(&self) -> Result<()> {
        if let Some(stopped) = stopped_catalog(self.data, self.runtime).await? {
            self.stopped.get_or_init(|| stopped);
        }
        Ok(())
    }

    /// Uses the running node from now on, once it has applied the records that its stopped log had.
    pub(super) async fn follow(&self, system: &Arc<GroupServices>) {
        while system.catalog().nodes.len() > 1
            && let Err(error) = system.admin().catch_up().await
        {
            tracing::warn!(%error, "the proxy waits for the other nodes");
            self.runtime.sleep(RETRY_PAUSE).await;
        }
        self.system.get_or_init(|| system.clone());
    }

    /// The node that the directory has had at the start.
    pub(super) fn stopped_node(&self) -> Option<NodeId> {
        self.stopped.get().map(|(node, _)| *node)
    }

    /// The latest catalog that the proxy knows. It is empty in a new directory.
    pub(super) fn catalog(&self) -> Arc<Catalog> {
        let running = self.system.get().map(|system| system.catalog());
        let stopped = || self.stopped.get().map(|(_, catalog)| catalog.clone());
        running.or_else(stopped).unwrap_or_default()
    }

    /// All databases that have got further than their checks.
    pub(super) fn all(&self) -> Result<Vec<Progress>> {
        all(self.data, &self.catalog())
    }

    pub(super) async fn store(&self, progress: &Progress) -> Result<()> {
        let _alone = self.storing.lock().await;
        match self.open_log().await? {
            Some(system) => self.log_new(system, progress.clone()).await,
            None => unlogged::store(self.data, progress, self.runtime),
        }
    }

    pub(super) async fn forget(&self, name: &str) -> Result<()> {
        let _alone = self.storing.lock().await;
        match self.open_log().await? {
            Some(system) => {
                self.log(system, ProxiedChange::Forget(name.to_owned()))
                    .await
            }
            None => unlogged::remove(self.data, name, self.runtime),
        }
    }

    /// Moves the files into the log. Returns `false` while a node of 0.6.0 remains, which needs them.
    pub(super) async fn log_files(&self) -> Result<bool> {
        let _alone = self.storing.lock().await;
        Ok(self.open_log().await?.is_some())
    }

    /// Returns the system group if its log takes records. It then has those of all files.
    async fn open_log(&self) -> Result<Option<&GroupServices>> {
        let Some(system) = self.system.get() else {
            return Ok(None);
        };
        if system.catalog().require_format(Format::V0_7).is_err() {
            return Ok(None);
        }
        for progress in unlogged::read(self.data, &system.catalog())? {
            self.log_new(system, progress).await?;
        }
        unlogged::remove_all(self.data, self.runtime)?;
        Ok(Some(system))
    }

    /// Logs a record unless the catalog has it.
    async fn log_new(&self, system: &GroupServices, progress: Progress) -> Result<()> {
        let progress = Arc::new(progress);
        if system.catalog().proxied.get(&progress.name) == Some(&progress) {
            return Ok(());
        }
        self.log(system, ProxiedChange::Store(progress)).await
    }

    /// Waits out an election. It does no harm if a change is logged twice.
    async fn log(&self, system: &GroupServices, change: ProxiedChange) -> Result<()> {
        loop {
            match system.admin().change_proxied(change.clone()).await {
                Err(error) if !is_lasting(&error) => {
                    tracing::warn!(%error, "the proxy waits for the other nodes");
                    self.runtime.sleep(RETRY_PAUSE).await;
                }
                logged => return logged,
            }
        }
    }
}

/// The databases in a catalog, with what the files of the directory add.
pub(super) fn all(data: &Path, catalog: &Catalog) -> Result<Vec<Progress>> {
    let mut catalog = catalog.clone();
    for progress in unlogged::read(data, &catalog)? {
        catalog.change_proxied(&ProxiedChange::Store(Arc::new(progress)));
    }
    let records = catalog.proxied.values();
    Ok(records.map(|progress| Progress::clone(progress)).collect())
}

/// The databases of a stopped proxy. Without a log that can be read, these are only those of its files.
pub(super) async fn of_stopped(data: &Path, runtime: &Runtime) -> Result<Vec<Progress>> {
    let records = Records::new(data, runtime);
    if data.exists()
        && let Ok(_lock) = runtime.disk().lock(data)
        && let Err(error) = records.read_log().await
    {
        tracing::debug!(%error, "the proxy's log cannot be read");
    }
    records.all()
}

/// Records the release of a data cluster's source, if `catalog` is that of its stopped proxy.
pub(super) fn note_release(
    data: &Path,
    catalog: &Catalog,
    cluster: ClusterId,
    runtime: &Runtime,
) -> Result<()> {
    let mut known = all(data, catalog)?.into_iter();
    let Some(mut progress) = known.find(|progress| progress.cluster == Some(cluster)) else {
        return Ok(());
    };
    progress.stage = Stage::Released;
    unlogged::store(data, &progress, runtime)
}

/// Whether clients have used the database through a proxy.
pub(super) fn has_served(progress: &Progress) -> bool {
    !matches!(progress.stage, Stage::Importing | Stage::Creating)
}

/// The value of `--rejoin` that takes a released source back. Its next data cluster has another code.
pub(super) fn rejoin_code(progress: &Progress) -> String {
    let id = progress.cluster.map(|id| id.0).unwrap_or_default();
    format!("d{:08x}", xxh3_64(id.as_bytes()) as u32)
}
