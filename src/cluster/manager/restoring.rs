//! The names and files of restores and clones that are not complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::runtime::Scaled;
use pyql_catalog::Cluster;

use super::admin::CatalogAdmin;
use super::group::GroupHandle;

/// The time within which the job that has created a data cluster pins its leadership.
const PIN_MAX: Scaled = Scaled::from_secs(30);

/// The interval at which the leader checks that the job still runs.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The beginning of the name that a new data cluster has until its restore is complete.
const RESTORING: &str = "_pyql_restoring_";

/// The temporary name of a data cluster that is being restored.
pub fn restoring_name(random: u64) -> String {
    format!("{RESTORING}{random:016x}")
}

/// Whether this is the temporary name of a data cluster whose restore is not complete.
pub fn is_restoring(name: &str) -> bool {
    let number = name
        .strip_prefix(RESTORING)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok());
    number.is_some_and(|number| restoring_name(number) == name)
}

/// The directory for the rows of restores, within that for temporary files.
pub fn restores_in(scratch: &Path) -> PathBuf {
    scratch.join("restores")
}

/// Drops the data cluster with this temporary name, unless it gets its final name first.
pub async fn drop_unfinished(group: &Arc<GroupHandle>, name: &str) -> Result<()> {
    // This makes the name a condition of the change.
    let admin = CatalogAdmin::new(group).on_behalf_of(Vec::new());
    let catalog = group.catalog();
    match catalog
        .clusters
        .values()
        .find(|cluster| cluster.name == name)
    {
        Some(left) => admin.drop_cluster(left.id).await,
        None => Ok(()),
    }
}

/// Drops the data cluster of a term if it has a temporary name and no job fills it any more. A job
/// runs only in the first term, and pins the leadership.
pub(super) fn drop_if_abandoned(group: &Arc<GroupHandle>, entry: &Cluster, is_first: bool) {
    if !is_restoring(&entry.name) {
        return;
    }
    let own = group.clone();
    let id = entry.id;
    let name = entry.name.clone();
    group.spawn("drop an unfinished restore", async move {
        let mut expected_until = is_first.then(|| own.runtime.now() + PIN_MAX.get());
        let mut failure = None;
        while own
            .catalog()
            .cluster(id)
            .is_some_and(|cluster| cluster.name == name)
        {
            if is_first && own.is_leadership_pinned() {
                expected_until = None;
            } else if expected_until.is_none_or(|deadline| own.runtime.now() >= deadline) {
                let dropped = drop_unfinished(&own, &name).await;
                own.warn_once("drop an unfinished database", &mut failure, dropped);
            }
            own.runtime.sleep(CHECK_EVERY).await;
        }
    });
}
