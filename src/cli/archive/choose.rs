//! Chooses the archive to restore from, in a store that several clusters may have used.

use std::sync::Arc;

use pyql_archive::Archive;
use pyql_archive::coverage::Coverage;
use pyql_archive::inspect::{self, ArchivedCatalog};
use pyql_backup::format::shown_time;
use pyql_backup::point_in_time::PointInTime;
use pyql_base::error::{Error, Result};
use pyql_catalog::{Catalog, Cluster};
use pyql_store::transport::wrong;
use uuid::Uuid;

/// Returns the only archive that had databases at a time, or the database `name`. `target` is the
/// cluster that is restored into, which may have begun its own archive in the store.
pub(super) async fn choose(
    archives: &[Archive],
    target: Uuid,
    name: Option<&str>,
    at: PointInTime,
) -> Result<(Archive, ArchivedCatalog)> {
    let (mut found, mut failure) = (Vec::new(), None);
    for archive in archives {
        match inspect::catalog(archive, at).await {
            Ok(catalog) => found.extend(catalog.map(|it| (archive.clone(), it))),
            Err(error) if archive.group == target => failure = Some(error),
            Err(error) => return Err(error),
        }
    }
    if found.len() > 1 {
        found.retain(|(archive, old)| match name {
            Some(name) => !named(&old.catalog, name).is_empty(),
            None => archive.group != target && !old.catalog.clusters.is_empty(),
        });
    }
    if found.len() > 1 {
        return Err(ambiguous(archives, target).await);
    }
    let missing = || {
        wrong("the archive has no such databases at that moment")
            .hint("pyql archive list shows what it has.")
    };
    found.pop().ok_or_else(|| failure.unwrap_or_else(missing))
}

/// The error that asks for `--group`, with what the operator needs to choose.
pub(super) async fn ambiguous(archives: &[Archive], target: Uuid) -> Error {
    let mut choices = Vec::new();
    for archive in archives {
        let state = match Coverage::read(archive).await {
            Ok(coverage) => format!("was last written at {}", shown_time(coverage.last_seen)),
            Err(error) => format!("cannot be read: {}", error.message()),
        };
        choices.push(format!(
            "The archive of {} {state}.",
            describe(archive, target)
        ));
    }
    wrong("the store has the archives of several groups; choose one with --group")
        .detail(choices.join(" "))
        .hint("Nothing was changed. pyql archive list shows their databases.")
}

pub(super) fn describe(archive: &Archive, target: Uuid) -> String {
    let which = if archive.group == target {
        "this"
    } else {
        "another"
    };
    format!("group {} ({which} cluster)", archive.group)
}

/// The databases with a name, which is `NAME` or `OWNER/NAME`.
pub(super) fn named<'a>(catalog: &'a Catalog, name: &str) -> Vec<&'a Arc<Cluster>> {
    let all = catalog.clusters.values();
    all.filter(|it| it.name == name || catalog.qualified_name(it) == name)
        .collect()
}
