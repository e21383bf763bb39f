//! The checks of what the leader knows: the replicas and the open transactions.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::findings::{Finding, argument, databases, or_ok};
use crate::checkup::Checkup;

/// The system views in a [`StatusReport`], and their sort orders.
pub(super) const VIEWS: [(&str, &str); 3] = [
    ("replicas", "cluster, id"),
    ("transactions", "seconds DESC"),
    ("source", "cluster"),
];

/// The number of seconds after which an open transaction is reported.
const TRANSACTION_SECONDS_MAX: f64 = 300.0;

/// The columns of the system views that are checked.
#[derive(Deserialize)]
pub(super) struct StatusReport {
    replicas: Vec<ReplicaReport>,
    transactions: Vec<TransactionReport>,
    source: Vec<SourceReport>,
}

#[derive(Deserialize)]
struct SourceReport {
    cluster: String,
    endpoint: String,
    error: Option<String>,
}

#[derive(Deserialize)]
struct ReplicaReport {
    /// `None` for a database that is no replica.
    id: Option<u64>,
    cluster: String,
    endpoint: String,
    address: String,
    state: String,
    reason: Option<String>,
    seconds_left: Option<f64>,
}

#[derive(Deserialize)]
struct TransactionReport {
    cluster: Option<String>,
    pid: Option<i64>,
    state: String,
    seconds: Option<f64>,
}

/// Why a replica needs attention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    NoLeader,
    FailedJoin,
    Lost,
    Quarantined,
    Behind,
}

impl ReplicaReport {
    fn trouble(&self) -> Option<Trouble> {
        Some(match (self.id, self.state.as_str()) {
            (_, "in_sync" | "followed") => return None,
            (None, "unknown") => Trouble::NoLeader,
            (None, _) => Trouble::FailedJoin,
            (_, "quarantined") => Trouble::Quarantined,
            (_, "lost") => Trouble::Lost,
            _ => Trouble::Behind,
        })
    }
}

/// Checks that each agent answers and reaches its database.
pub(super) fn agents(checkup: &Checkup) -> Vec<Finding> {
    let findings = checkup.agents.iter().filter_map(|agent| {
        let address = &agent.address;
        let failure = agent.failure.as_ref()?;
        let (database, id) = &agent.replica;
        let removal =
            argument(database).map(|database| format!("pyql replicas remove {database} {id}"));
        let finding = Finding::warning(
            format!("the agent of database {database} at {address} is unavailable ({failure})"),
            "Replication to or from the external replica has stopped.",
            "Start the agent and its database server. The replica then catches up automatically. \
             Remove the replica only if it is gone for good:",
        );
        Some(finding.with_commands(removal).explaining(address))
    });
    match checkup.agents.len() {
        0 => Vec::new(),
        count => or_ok(findings.collect(), format!("{count} of {count} answer")),
    }
}

/// Reports the replicas whose trouble none of `causes` explains, grouped by node or agent.
pub(super) fn replicas(
    status: &StatusReport,
    checkup: &Checkup,
    causes: &[Finding],
) -> Vec<Finding> {
    let is_explained = |replica: &ReplicaReport| {
        causes
            .iter()
            .any(|cause| cause.explains.contains(&replica.address))
    };
    let is_source = |endpoint: &str| {
        status
            .source
            .iter()
            .any(|source| source.endpoint == endpoint)
    };
    let mut groups = BTreeMap::<_, Vec<&ReplicaReport>>::new();
    for replica in &status.replicas {
        match replica.trouble() {
            None => {}
            Some(Trouble::Behind) if is_explained(replica) => {}
            Some(Trouble::Quarantined) if is_source(&replica.endpoint) => {}
            Some(Trouble::NoLeader) if checkup.stopped.contains(&replica.cluster) => {}
            Some(trouble) => groups
                .entry((trouble, &replica.address))
                .or_default()
                .push(replica),
        }
    }
    let mut findings: Vec<_> = groups
        .into_iter()
        .map(|((trouble, address), replicas)| {
            let node = checkup.nodes.iter().find(|node| node.address == *address);
            let place = node.map_or(format!("at {address}"), |node| {
                format!("on node {}", node.id)
            });
            replica_group(trouble, &place, &replicas)
        })
        .collect();
    for source in &status.source {
        let mut replicas = status.replicas.iter();
        let replica = replicas.find(|replica| replica.endpoint == source.endpoint);
        if replica.and_then(ReplicaReport::trouble) == Some(Trouble::Quarantined) {
            findings.push(quarantined_source(source));
            continue;
        }
        let is_reported = replica.is_some_and(is_explained);
        if !is_reported && let Some(error) = source.error.as_ref() {
            findings.push(Finding::problem(
                format!("the source of database {} fails: {error}", source.cluster),
                "The move makes no progress.",
                "Fix the cause in the source database. See docs/guides/move.md.",
            ));
        }
    }
    // The last replica stays in sync even while it fails.
    if status
        .replicas
        .iter()
        .any(|replica| replica.trouble().is_some() || is_explained(replica))
    {
        return findings;
    }
    let count = status.replicas.len();
    or_ok(findings, format!("{count} of {count} in sync"))
}

fn quarantined_source(source: &SourceReport) -> Finding {
    let reason = source.error.as_ref().map(|error| format!(": {error}"));
    let database = &source.cluster;
    let reason = reason.unwrap_or_default();
    Finding::problem(
        format!("the source of database {database} is quarantined{reason}"),
        "The source database differs from pyql, and receives no more writes.",
        "Decide which side has the right rows. `pyql move repair` keeps the rows of pyql, and \
         `pyql move` says how to keep the rows of the source. See docs/guides/move.md.",
    )
}

fn replica_group(trouble: Trouble, place: &str, replicas: &[&ReplicaReport]) -> Finding {
    let databases = databases(
        replicas
            .iter()
            .map(|replica| &replica.cluster)
            .collect::<BTreeSet<_>>(),
    );
    let reason = replicas.iter().find_map(|replica| replica.reason.as_ref());
    let is_shared = replicas
        .iter()
        .all(|replica| replica.reason.as_ref() == reason);
    let separator = if is_shared { ":" } else { "; one reason:" };
    let reason = reason
        .map(|reason| format!("{separator} {reason}"))
        .unwrap_or_default();
    let says = |state: &str| match replicas {
        [_] => format!("the replica of {databases} {place} is {state}{reason}"),
        _ => format!("the replicas of {databases} {place} are {state}{reason}"),
    };
    match trouble {
        Trouble::NoLeader => Finding::problem(
            format!("no leader answers for {databases}"),
            "Reads and writes wait or fail until a leader is elected.",
            "An election takes seconds. If this lasts, see docs/guides/troubleshooting.md.",
        ),
        Trouble::FailedJoin => Finding::problem(
            format!("an external replica has not finished joining {databases}{reason}"),
            "The replica is not in use.",
            "Remove the replica, and let it join again. See docs/guides/move.md.",
        ),
        Trouble::Quarantined => Finding::problem(
            says("quarantined"),
            "A quarantined replica serves no reads, and is not repaired automatically.",
            "Find the differing rows in pyql.differences, stop whatever changes them, and run \
             `pyql replicas repair`. See docs/guides/troubleshooting.md.",
        ),
        Trouble::Lost => Finding::problem(
            says("lost"),
            "No replica has the data, so reads and writes fail.",
            "Put back the replica's file, or restore a backup. See docs/guides/disaster-recovery.md.",
        ),
        Trouble::Behind => {
            let left = replicas
                .iter()
                .filter_map(|replica| replica.seconds_left)
                .reduce(f64::max);
            let state = left.map(|seconds| format!("catching up, about {seconds:.0} s left"));
            Finding::warning(
                says(state.as_deref().unwrap_or("not in sync")),
                "Fewer replicas serve reads and hold the latest writes.",
                "Wait for the automatic repair before you stop a node. If the repair makes no \
                 progress, check the replica's disk space and the log of its node or agent.",
            )
        }
    }
}

/// Finds nothing while every database has its voters and the balancer runs.
pub(super) fn placement(checkup: &Checkup) -> Vec<Finding> {
    let shortfalls = checkup.shortfalls.iter().map(|shortfall| {
        Finding::warning(
            format!("database {} has {} of {} voters", shortfall.cluster, shortfall.voters, shortfall.wanted),
            "The database survives fewer node failures than its placement asks for.",
            "Give more nodes the database's labels, or change its placement. See docs/guides/placement.md.",
        )
    });
    let paused = checkup.is_balancer_paused.then(|| {
        Finding::warning(
            "the balancer is paused".to_owned(),
            "Databases are not moved to even out the nodes.",
            "Resume the balancer when your maintenance is done:",
        )
        .with_commands(["pyql nodes resume-balancer".to_owned()])
    });
    shortfalls.chain(paused).collect()
}

pub(super) fn transactions(status: &StatusReport) -> Vec<Finding> {
    let findings = status.transactions.iter().filter_map(|transaction| {
        let seconds = transaction
            .seconds
            .filter(|seconds| *seconds > TRANSACTION_SECONDS_MAX)?;
        let database = transaction.cluster.as_deref().unwrap_or("pyql");
        let state = &transaction.state;
        let finding = Finding::warning(
            format!(
                "a transaction in database {database} has been open for {seconds:.0} s ({state})"
            ),
            "Its locks can block other sessions.",
            "Look up the transaction in pyql.transactions, and end it if it was forgotten.",
        );
        Some(
            finding.with_commands(
                transaction
                    .pid
                    .map(|pid| format!("pyql sql 'SELECT pg_terminate_backend({pid})'")),
            ),
        )
    });
    let fine = format!("none is older than {TRANSACTION_SECONDS_MAX} s");
    or_ok(findings.collect(), fine)
}
