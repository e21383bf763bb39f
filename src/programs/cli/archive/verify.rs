//! The command `pyql archive verify`.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_archive::inspect::{self, ArchivedCatalog};
use pyql_archive::{Archive, Coverage, RestorePlan, build_snapshot};
use pyql_backup::export::Export;
use pyql_backup::format::DAMAGED;
use pyql_backup::point_in_time::PointInTime;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::Cluster;

use crate::backup::meter::{Meter, say};
use crate::backup::parts::{PartSource, is_unusable, scratch_directory};
use crate::run::print;

/// How often a state is built. A running cluster deletes the files that expire.
const ATTEMPTS_MAX: usize = 3;

pub(super) async fn run(archives: &[Archive], scratch: &Path, runtime: &Runtime) -> Result<()> {
    let mut files = 0;
    let mut faults = 0;
    for archive in archives {
        let mut errors = Vec::new();
        let mut notes = Vec::new();
        files += inspect::verify(archive, &mut |error| errors.push(error), &mut notes).await?;
        if errors.is_empty() {
            errors = unrestorable(archive, scratch, runtime).await?;
        }
        faults += errors.len();
        errors.iter().for_each(|error| say(error.message()));
        notes.iter().for_each(|note| say(note));
    }
    if faults > 0 {
        let message =
            format!("the archive is damaged or incomplete; faults: {faults}, files: {files}");
        return Err(Error::new(DAMAGED, message));
    }
    print(&format!("intact, {files} files\n"));
    Ok(())
}

/// Returns an error for each database whose latest state no restore would accept.
async fn unrestorable(archive: &Archive, scratch: &Path, runtime: &Runtime) -> Result<Vec<Error>> {
    let mut errors = Vec::new();
    let Some(last) = inspect::catalog(archive, PointInTime::new(None, None)).await? else {
        return Ok(errors);
    };
    for cluster in last.catalog.clusters.values() {
        let mut tried = try_latest(archive, &last, cluster, scratch, runtime).await;
        for _ in 1..ATTEMPTS_MAX {
            if tried.is_err() {
                tried = try_latest(archive, &last, cluster, scratch, runtime).await;
            }
        }
        let Err(error) = tried else { continue };
        if !is_unusable(&error) && error.state() != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE {
            return Err(error);
        }
        // It may have been dropped meanwhile.
        let now = inspect::catalog(archive, PointInTime::new(None, None)).await?;
        if now.is_some_and(|now| now.catalog.cluster(cluster.id).is_some()) {
            let name = last.catalog.qualified_name(cluster);
            let message = format!("{name} cannot be restored: {}", error.message());
            errors.push(Error::new(DAMAGED, message));
        }
    }
    Ok(errors)
}

/// Does all that a restore of the latest state does before it changes a database.
async fn try_latest(
    archive: &Archive,
    last: &ArchivedCatalog,
    cluster: &Arc<Cluster>,
    scratch: &Path,
    runtime: &Runtime,
) -> Result<()> {
    let coverage = Coverage::read(archive).await?;
    let plan =
        RestorePlan::new(archive, &coverage, cluster.id, PointInTime::new(None, None)).await?;
    let directory = scratch_directory(scratch)?;
    let mut meter = Meter::new(runtime);
    let mut progress = |phase: &str, counts| meter.show(phase, counts, "files");
    let snapshot = build_snapshot(archive, plan, directory.path(), &mut progress).await?;
    drop(meter);
    let id = runtime.random_uuid();
    let catalog = last.catalog.clone();
    let cluster = cluster.clone();
    let export = runtime.blocking(move || Export::open(id, snapshot, &catalog, &cluster));
    let export = Arc::new(Mutex::new(export.await?));
    let parts = PartSource::Snapshot(&export, runtime);
    parts.verify(directory.path(), runtime).await.map(drop)
}
