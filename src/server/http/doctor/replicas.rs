//! The checks of what the leader knows: the replicas and the open transactions.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::Replica;
use serde::Deserialize;

use super::findings::{Finding, argument, databases, or_ok};
use super::servers::slow_mirror;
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
    /// `None` in the only row of a database whose leader has not answered.
    id: Option<u64>,
    cluster: String,
    endpoint: String,
    address: String,
    role: Option<String>,
    location: Option<String>,
    #[serde(default)]
    is_slow: bool,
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
    Lost,
    Ahead,
    Failing,
    Quarantined,
    /// It is in sync, but statements wait for it or fail on it.
    Impeding,
    Behind,
}

impl ReplicaReport {
    fn trouble(&self) -> Option<Trouble> {
        let reason = self.reason.as_deref();
        let has_reason = reason.is_some_and(|reason| reason != Replica::UNCOMPARED);
        Some(match (self.id, self.state.as_str()) {
            (_, "in_sync") if has_reason => Trouble::Impeding,
            (_, "in_sync" | "followed") => return None,
            (None, _) => Trouble::NoLeader,
            (_, "quarantined") => Trouble::Quarantined,
            (_, "lost") => Trouble::Lost,
            (_, "failing") => Trouble::Failing,
            (_, "ahead") => Trouble::Ahead,
            _ => Trouble::Behind,
        })
    }
}

/// Checks that each agent answers and reaches its database.
pub(super) fn agents(checkup: &Checkup) -> Vec<Finding> {
    let agents = checkup
        .agents
        .iter()
        .filter(|agent| agent.proxied.is_none());
    let findings = agents.clone().filter_map(|agent| {
        let address = &agent.address;
        let failure = agent.failure.as_ref()?;
        let (database, id) = &agent.replica;
        let removal =
            argument(database).map(|database| format!("pyql replicas remove {database} {id}"));
        let finding = Finding::warning(
            format!("the agent of database {database} at {address} is unavailable ({failure})"),
            "Replication to or from the external replica has stopped.",
            "Start the agent and its database server. If they run, restore the leader's network link \
             to the agent. The replica then catches up automatically. \
             Remove the replica only if it is gone for good:",
        );
        Some(finding.with_commands(removal).explaining(address))
    });
    match agents.count() {
        0 => Vec::new(),
        count => or_ok(findings.collect(), format!("{count} of {count} answer")),
    }
}

/// Reports the mirrors that delay all writes.
pub(super) fn slow_mirrors(status: &StatusReport) -> Vec<Finding> {
    let slow = status.replicas.iter().filter(|replica| {
        replica.is_slow && replica.state == "in_sync" && replica.role.as_deref() == Some("mirror")
    });
    let findings = slow.map(|mirror| {
        let place = mirror.location.as_ref().unwrap_or(&mirror.address);
        slow_mirror(&mirror.cluster, place)
    });
    findings.collect()
}

/// Reports the replicas whose trouble none of `causes` explains, grouped by node or agent.
pub(super) fn replicas(
    status: &StatusReport,
    checkup: &Checkup,
    causes: &[Finding],
) -> Vec<Finding> {
    let is_explained = |replica: &ReplicaReport| {
        let mut explained = causes.iter().flat_map(|cause| &cause.explains);
        explained.any(|place| *place == replica.address || *place == replica.endpoint)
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
            let place = node.map_or(format!("at {address}"), |node| format!("on {node}"));
            let finding = replica_group(trouble, &place, &replicas);
            if trouble != Trouble::Quarantined {
                return finding;
            }
            finding.with_commands(replicas.iter().filter_map(|replica| {
                let database = database_argument(checkup, &replica.endpoint, &replica.cluster)?;
                Some(format!("pyql replicas repair {database} {}", replica.id?))
            }))
        })
        .collect();
    for source in &status.source {
        let mut replicas = status.replicas.iter();
        let replica = replicas.find(|replica| replica.endpoint == source.endpoint);
        if replica.and_then(ReplicaReport::trouble) == Some(Trouble::Quarantined) {
            findings.push(quarantined_source(source, checkup));
            continue;
        }
        let is_reported = replica.is_some_and(is_explained)
            || replica.and_then(ReplicaReport::trouble) == Some(Trouble::Ahead);
        if !is_reported && let Some(error) = source.error.as_ref() {
            findings.push(Finding::problem(
                format!("the source of database {} fails: {error}", source.cluster),
                "The move makes no progress.",
                "Fix the cause in the source database. See docs/guides/move.md.",
            ));
        }
    }
    // The finding of an agent may be all that is known of its replica so far.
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

/// Names the database of a replica in a command. The views have only its name, which several owners may use.
fn database_argument(checkup: &Checkup, endpoint: &str, name: &str) -> Option<String> {
    let agent = checkup
        .agents
        .iter()
        .find(|agent| agent.endpoint == endpoint);
    argument(agent.map_or(name, |agent| &agent.replica.0))
}

fn quarantined_source(source: &SourceReport, checkup: &Checkup) -> Finding {
    let repair = database_argument(checkup, &source.endpoint, &source.cluster)
        .map(|database| format!("pyql move repair --database {database}"));
    let reason = source.error.as_ref().map(|error| format!(": {error}"));
    let database = &source.cluster;
    let reason = reason.unwrap_or_default();
    Finding::problem(
        format!("the source of database {database} is quarantined{reason}"),
        "The source database differs from pyql, and receives no more writes.",
        "Decide which side has the right rows. `pyql move` says how to keep the rows of the source. \
         See docs/guides/move.md. To overwrite them with the rows of pyql, run:",
    )
    .with_commands(repair)
}

fn ahead(text: String) -> Finding {
    Finding::problem(
        text,
        "pyql runs on an older copy of its data directory, and does not use a replica that has \
         later writes. Your databases still have these writes, so do not restore them.",
        "Stop pyql and its agents. If you have the current directory, put it back. Otherwise run \
         `pyql release --db SOURCE_URL --mirror MIRROR_URL`, with a --mirror for each mirror, and \
         let your databases join a new proxy or pyql database. See docs/guides/disaster-recovery.md.",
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
        [only] => {
            let role = only.role.as_deref().filter(|role| *role != "embedded");
            let role = role.unwrap_or("replica");
            format!("the {role} of {databases} {place} is {state}{reason}")
        }
        _ => format!("the replicas of {databases} {place} are {state}{reason}"),
    };
    match trouble {
        Trouble::NoLeader => Finding::problem(
            format!("no leader answers for {databases}"),
            "Reads and writes wait or fail until a leader is elected.",
            "An election takes seconds. If this lasts, see docs/guides/troubleshooting.md.",
        ),
        Trouble::Quarantined => Finding::problem(
            says("quarantined"),
            "A quarantined replica serves no reads, and is not repaired automatically.",
            "Find the differing rows in pyql.differences, and stop whatever changes them. See \
             docs/guides/troubleshooting.md. Then overwrite the replica:",
        ),
        Trouble::Lost => Finding::problem(
            says("lost"),
            "No replica has the latest writes, so reads and writes fail.",
            "Take one of the steps above. See docs/guides/disaster-recovery.md.",
        ),
        Trouble::Failing => Finding::problem(
            says("failing"),
            "No other replica is in sync, so writes fail, and reads may fail too.",
            "Fix the cause. Service then resumes by itself. See docs/guides/troubleshooting.md.",
        ),
        Trouble::Impeding => Finding::warning(
            says("holding up statements"),
            "Some reads or writes wait or fail.",
            "Fix the cause in the replica's server. See docs/guides/locks.md.",
        ),
        Trouble::Ahead => ahead(says("ahead")),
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
                 progress, check the replica's disk space and the log of its node, proxy or agent.",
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
