//! The checks for damaged logs, violated invariants, copies of replicas, and a node that has founded
//! a second cluster after the loss of its disk. They find nothing in a healthy cluster.

use pyql_rpc::SECOND_CLUSTER_ADVICE;

use super::findings::Finding;
use super::machines::reporting_nodes;
use crate::checkup::Checkup;

pub(super) fn damage(checkup: &Checkup) -> Vec<Finding> {
    const REBUILT: &str = "Wait: the database's leader rebuilds the copy. If the database has no leader, \
        see docs/guides/disaster-recovery.md.";
    let mut findings: Vec<Finding> = Vec::new();
    for (node, vitals) in reporting_nodes(checkup) {
        for damage in &vitals.damaged {
            let text = damage.text.clone();
            let way_out = &damage.way_out;
            let impact = if damage.is_stopped {
                "Reads and writes fail in the database."
            } else {
                "The database has fewer intact copies."
            };
            findings.push(if damage.is_stopped {
                Finding::problem(text, impact, way_out)
            } else {
                Finding::warning(text, impact, REBUILT)
            });
        }
        for (database, directory) in &vitals.kept_files {
            findings.push(Finding::warning(
                format!("{node} keeps damaged files of database {database} in {directory}"),
                "The files take disk space, and the disk may be failing.",
                "Check the node's disk. Delete the directory once the database is in sync again. See docs/guides/disaster-recovery.md.",
            ));
        }
    }
    findings
}

pub(super) fn invariants(checkup: &Checkup) -> Vec<Finding> {
    const ADVICE: &str = "Keep the node's log and report the bug. See docs/guides/disaster-recovery.md. A restart clears this finding.";
    let findings = reporting_nodes(checkup).filter_map(|(node, vitals)| {
        let first = &vitals.violations.as_ref()?.first;
        let text = format!("{node} has detected a bug in pyql: {first}");
        Some(Finding::problem(
            text,
            "An operation may have failed.",
            ADVICE,
        ))
    });
    findings.collect()
}

pub(super) fn second_cluster(checkup: &Checkup) -> Vec<Finding> {
    let findings = reporting_nodes(checkup).filter_map(|(node, vitals)| {
        let caller = vitals.foreign_caller?;
        let text = format!("{node} may have created a second cluster: a node at {caller} expects a node of another cluster at its address");
        Some(Finding::problem(text, "Clients may write to two separate clusters.", SECOND_CLUSTER_ADVICE))
    });
    findings.collect()
}

pub(super) fn refused_copies(checkup: &Checkup) -> Vec<Finding> {
    let refusals = reporting_nodes(checkup).flat_map(|(_, vitals)| &vitals.refused_copies);
    let findings = refusals.map(|refusal| {
        Finding::warning(
            refusal.clone(),
            "The copy is not a replica, and gets no writes.",
            "Take one of these steps, or leave the copy out. The finding ends a few minutes after the copy has last asked to join.",
        )
    });
    findings.collect()
}
