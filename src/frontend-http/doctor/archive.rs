//! The check of the archive.

use super::findings::{Finding, or_ok};
use super::machines::reporting_nodes;
use crate::checkup::Checkup;

/// The time for which changes may wait to be archived, and for which a backup may be due.
const LAG_SECONDS_MAX: f64 = 300.0;
const OVERDUE_SECONDS_MAX: f64 = 6.0 * 3600.0;

pub(super) fn archive(checkup: &Checkup) -> Vec<Finding> {
    const SLOW: &str = "pyql.jobs shows its progress. Check the network to the store.";
    let archiving = || reporting_nodes(checkup).filter_map(|(_, it)| it.archive.as_ref());
    if archiving().next().is_none() {
        return or_ok(
            Vec::new(),
            "none; with --archive a lost group can be restored",
        );
    }
    let findings = reporting_nodes(checkup).filter_map(|(id, vitals)| {
        let Some(archive) = &vitals.archive else {
            let text = format!("node {id} archives nothing, unlike others");
            return Some(Finding::problem(text, "Give all nodes the same --archive."));
        };
        let (lag, overdue) = (archive.lag_seconds, archive.backup_overdue_seconds);
        if let Some(failure) = &archive.failure {
            let advice = "It keeps trying. Check the store, its credentials and the key; see docs/archive.md.";
            Some(Finding::problem(format!("node {id} cannot archive: {failure}"), advice))
        } else if lag > LAG_SECONDS_MAX {
            Some(Finding::warning(format!("the archive of node {id} is {lag:.0} s behind"), SLOW))
        } else {
            let text = format!("a backup on node {id} has been due for {:.0} h", overdue / 3600.0);
            (overdue > OVERDUE_SECONDS_MAX).then(|| Finding::warning(text, SLOW))
        }
    });
    let lag = archiving().map(|it| it.lag_seconds).fold(0.0, f64::max);
    or_ok(findings.collect(), format!("at most {lag:.0} s behind"))
}
