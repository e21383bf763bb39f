//! Checks that the nodes answer, have a leader and are ready.

use pyql_catalog::placement::majority_of;

use super::findings::{Finding, counted, databases, or_ok};
use super::machines::reporting_nodes;
use super::tolerance::tolerated_losses;
use crate::checkup::{Checkup, ExaminedNode};

/// Whether some node reports that it leads the system group or follows its leader.
pub(super) fn has_leader(checkup: &Checkup) -> bool {
    reporting_nodes(checkup).any(|(_, vitals)| vitals.in_quorum)
}

pub(super) fn nodes(checkup: &Checkup) -> Vec<Finding> {
    let has_leader = has_leader(checkup);
    let mut findings: Vec<_> = unreachable_nodes(checkup).into_iter().collect();
    if findings.is_empty() && !has_leader {
        findings.push(Finding::problem(
            "the cluster has no leader, although all nodes answer".to_owned(),
            "Statements wait or fail until a leader is elected.",
            "An election takes seconds. If this lasts, read the logs of the nodes.",
        ));
    }
    let answering = checkup.nodes.iter().filter(|node| node.answers);
    findings
        .extend(answering.filter_map(|examined| {
            Some(node(examined, has_leader)?.explaining(&examined.address))
        }));
    let count = checkup.nodes.len();
    let tolerated = counted(tolerated_losses(checkup), "node");
    or_ok(
        findings,
        format!("{count} of {count} ready; the cluster survives the loss of {tolerated}"),
    )
}

/// All unreachable nodes share a finding, because the impact depends on their combination.
fn unreachable_nodes(checkup: &Checkup) -> Option<Finding> {
    let down: Vec<_> = checkup.nodes.iter().filter(|node| !node.answers).collect();
    let names: Vec<_> = down
        .iter()
        .map(|node| format!("{} ({})", node.id, node.address))
        .collect();
    let (text, subject) = match names.split_last()? {
        (only, []) => (format!("node {only} is unreachable"), "the node"),
        (last, others) => (
            format!("nodes {} and {last} are unreachable", others.join(", ")),
            "each node",
        ),
    };
    let start = format!("Start {subject}, or check the network to its --peer port.");
    let voters = checkup.nodes.iter().filter(|node| node.is_voter);
    let all = voters.clone().count();
    let answering = voters.filter(|voter| voter.answers).count();
    let needed = majority_of(all);
    let recover = format!(
        "{start} If the data is lost for good, you need `pyql recover`: see docs/guides/disaster-recovery.md."
    );
    let finding = if answering < needed {
        let impact = format!(
            "The quorum is lost, so reads and writes fail. Voters reachable: {answering} of {all}, {needed} needed."
        );
        Finding::problem(text, &impact, &recover)
    } else if !has_leader(checkup) {
        Finding::problem(
            text,
            "Statements wait or fail until the other nodes have elected a leader.",
            &start,
        )
    } else if checkup.stopped.is_empty() {
        let advice = format!(
            "{start} Its replicas then catch up automatically. Remove a node only if it is lost for good:"
        );
        let removals = down
            .iter()
            .map(|node| format!("pyql nodes remove {}", node.id));
        Finding::problem(text, &impact(checkup), &advice).with_commands(removals)
    } else {
        Finding::problem(text, &impact(checkup), &recover)
    };
    Some(
        down.iter()
            .fold(finding, |finding, node| finding.explaining(&node.address)),
    )
}

/// What the unreachable nodes mean for the databases, while the system group has a leader.
fn impact(checkup: &Checkup) -> String {
    let mut sentences = Vec::new();
    if !checkup.stopped.is_empty() {
        sentences.push(format!(
            "Reads and writes fail in {}.",
            databases(&checkup.stopped)
        ));
    }
    if !checkup.degraded.is_empty() {
        sentences.push(format!(
            "Reads and writes continue with fewer replicas in {}.",
            databases(&checkup.degraded)
        ));
    }
    if sentences.is_empty() {
        sentences.push("No database is affected.".to_owned());
    }
    if checkup.stopped.is_empty() && tolerated_losses(checkup) == 0 {
        sentences.push("One more node failure can cause an outage.".to_owned());
    }
    sentences.join(" ")
}

fn node(node: &ExaminedNode, has_leader: bool) -> Option<Finding> {
    let says = |what| format!("{node} {what}");
    Some(match &node.vitals {
        None => Finding::warning(
            says("does not report its state"),
            "The node's clock, disk and certificate are not checked.",
            "Try again when the node has caught up.",
        ),
        Some(vitals) if vitals.is_rolled_back => Finding::problem(
            says("was started from an older copy of its data directory"),
            "The node does not vote, so the cluster survives fewer failures.",
            "Start any nodes that are down. The node is readmitted once the other voters are a majority.",
        ),
        Some(vitals) if vitals.ready || !has_leader => return None,
        Some(vitals) if vitals.in_quorum => Finding::warning(
            says("is not ready"),
            "Load balancers send the node no clients, and its replicas may still be catching up.",
            "Wait until the node is ready before you stop another node.",
        ),
        Some(_) => Finding::problem(
            says("has no contact with the leader"),
            "Clients of the node get errors, and its replicas fall behind.",
            "Check that the nodes reach each other at the host of --advertise and the port of --peer.",
        ),
    })
}
