//! The archive: an encrypted copy of a whole cluster in a store, from which it can be restored as of
//! any point in time. `docs/guides/archive.md` describes what operators see.
//!
//! The leader of each data cluster writes its backups and its log (`cluster`), and the leader of
//! the system group writes the catalog and deletes what has expired (`system`). Their state is in
//! the store alone, so a new leader goes on where the last one has stopped. A deposed leader does no
//! harm, since it writes only what is committed, under names that say what that is (`layout`).
//!
//! Every node also writes a `heartbeat`, from which a restore learns the archive's [`Coverage`].
//!
//! A restore needs no node of the old cluster. It makes a [`RestorePlan`], [`build_snapshot`] builds
//! the database's file from that, and a client sends the file to a new cluster like any backup.
//!
//! It knows no protocol and no session.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod archive;
mod archiver;
mod catalogs;
mod cluster;
mod coverage;
pub mod excerpt;
mod generations;
mod heartbeat;
pub mod inspect;
mod key;
mod layout;
mod plan;
mod records;
mod restore;
mod segment_chain;
mod system;
mod timeline;
mod turns;
mod unlogged;
mod upload;

use std::sync::Arc;

use pyql_base::runtime::TaskSet;
use pyql_manager::Leaders;

pub use archive::{Archive, ArchiveStore};
pub use archiver::ArchiveConfig;
use archiver::Archiver;
pub use coverage::Coverage;
pub use key::ArchiveKey;
pub use plan::RestorePlan;
pub use restore::{Progress, build_snapshot};
pub use unlogged::UnloggedPeriod;

/// Starts to archive each group in each term in which this node leads it.
pub fn start(store: ArchiveStore, config: &ArchiveConfig, leaders: &Arc<Leaders>, tasks: &TaskSet) {
    let archive = store.of_group(leaders.groups.parts().logs.node.group());
    let archiver = Arc::new(Archiver::new(
        archive,
        config,
        leaders.groups.parts(),
        tasks,
    ));
    let beats = heartbeat::run(archiver.clone(), leaders.clone());
    let stop = tasks.token().clone();
    tasks.spawn("archive heartbeat", async move {
        stop.run_until_cancelled(beats).await;
    });
    let leaders = leaders.clone();
    let own_tasks = tasks.clone();
    tasks.spawn("start archiving", async move {
        let terms = leaders.groups.node_services.watch_terms(|services| {
            let Some(progress) = services
                .archive()
                .filter(|archiver| archiver.claim())
                .cloned()
            else {
                return;
            };
            let archiver = archiver.clone();
            if services.group.log.cluster_id().is_some() {
                own_tasks.spawn("archive", cluster::run(archiver, services, progress));
            } else {
                let group = services.group.clone();
                let run = system::run(archiver, group.clone(), leaders.clone(), progress);
                group.spawn("archive", run);
            }
        });
        own_tasks.token().run_until_cancelled(terms).await;
    });
}
