//! The checks of the archive, and of the databases that have only one copy.

use pyql_backup::snapshot::COPY_FAILED;

use super::findings::{Finding, or_ok};
use super::machines::reporting_nodes;
use crate::checkup::Checkup;

/// The time for which changes may wait to be archived, and for which a backup may be due.
const LAG_SECONDS_MAX: f64 = 300.0;
const OVERDUE_SECONDS_MAX: f64 = 6.0 * 3600.0;

const IMPACT: &str = "Recent writes may be missing if you have to restore from the archive.";

const MISMATCH_ADVICE: &str = "Give all nodes the same --archive and key. If you have moved to a new store, \
    CALL pyql.accept_archive(). If you want no more backups, CALL pyql.end_archiving().";

const OTHER_CLUSTER_ADVICE: &str = "If that cluster still runs, stop this node, keep its data directory, and \
    start it with a new directory and --join. If it is lost, run pyql archive restore. To keep both, CALL pyql.accept_archive().";

const STORE_ADVICE: &str = "Check the store, its credentials and the key. The node keeps trying. See docs/guides/archive.md.";

const COPY_ADVICE: &str = "The store is not the cause. Check the database's replicas, and the free disk space of the node. \
    The node keeps trying.";

/// Reports the databases that are lost with a proxy's directory.
pub(super) fn only_in_directory(checkup: &Checkup) -> Vec<Finding> {
    let names = reporting_nodes(checkup).flat_map(|(_, vitals)| &vitals.only_in_directory);
    let finding = |name| {
        Finding::warning(
            format!("database {name} exists only in the proxy's directory"),
            "Its rows are not on your server, and pyql release does not give them back.",
            "Copy out what you need with pg_dump, and drop the database. Until then, keep the directory.",
        )
    };
    names.map(finding).collect()
}

pub(super) fn archive(checkup: &Checkup) -> Vec<Finding> {
    const SLOW: &str = "Check the network to the store. pyql.jobs shows the progress.";
    let archiving = || reporting_nodes(checkup).filter_map(|(_, vitals)| vitals.archive.as_ref());
    let is_archived = archiving().next().is_some();
    let findings = reporting_nodes(checkup).filter_map(|(node, vitals)| {
        if let Some(mismatch) = &vitals.archive_mismatch {
            return Some(Finding::problem(mismatch.clone(), IMPACT, MISMATCH_ADVICE));
        }
        let Some(archive) = &vitals.archive else {
            let text = format!("{node} archives nothing, unlike the other nodes");
            return is_archived
                .then(|| Finding::problem(text, IMPACT, "Give all nodes the same --archive."));
        };
        let lag = archive.lag_seconds;
        let overdue = archive.backup_overdue_seconds;
        if let Some(failure) = &archive.failure {
            let advice = if failure.contains(COPY_FAILED) {
                COPY_ADVICE
            } else {
                STORE_ADVICE
            };
            Some(Finding::problem(
                format!("{node} cannot archive: {failure}"),
                IMPACT,
                advice,
            ))
        } else if lag > LAG_SECONDS_MAX {
            Some(Finding::warning(
                format!("the archive of {node} is {lag:.0} s behind"),
                IMPACT,
                SLOW,
            ))
        } else {
            let text = format!(
                "a backup on {node} has been due for {:.0} h",
                overdue / 3600.0
            );
            (overdue > OVERDUE_SECONDS_MAX).then(|| Finding::warning(text, IMPACT, SLOW))
        }
    });
    let mut findings: Vec<_> = findings.into_iter().collect();
    if let Some(other) =
        reporting_nodes(checkup).find_map(|(_, vitals)| vitals.archive_other_cluster)
    {
        let text = format!(
            "this may be a second cluster by mistake: its store already had the archive of cluster {other}"
        );
        findings.push(Finding::problem(
            text,
            "Clients may write to two separate clusters.",
            OTHER_CLUSTER_ADVICE,
        ));
    }
    if !is_archived {
        return or_ok(
            findings,
            "not configured; --archive enables point-in-time recovery",
        );
    }
    let lag = archiving()
        .map(|archive| archive.lag_seconds)
        .fold(0.0, f64::max);
    or_ok(findings, format!("at most {lag:.0} s behind"))
}
