//! Checks the clocks, disks, memory, versions and certificates of the nodes and agents.

use std::collections::BTreeMap;

use crate::checkup::{Checkup, ExaminedAgent, ExaminedNode};
use crate::vitals::Vitals;
use pyql_catalog::group::Version;

use super::findings::{Finding, or_ok};

/// One second in microseconds, the unit of all times here.
pub(super) const SECOND: i64 = 1_000_000;
pub(super) const DAY: i64 = 86_400 * SECOND;

/// The tolerated difference between two clocks.
const SKEW_MAX: i64 = SECOND;

/// The minimum free space of a disk in bytes. A percentage of its size is required, too, unless
/// that is plenty.
const FREE_BYTES_MIN: u64 = 1 << 30;
const FREE_PERCENT_MIN: u64 = 10;
const PLENTY_BYTES: u64 = 100 << 30;

/// The share of its memory that a node should use at most.
const MEMORY_PERCENT_MAX: u64 = 90;

/// The number of days before its expiry at which a certificate should be renewed.
const RENEWAL_DAYS: i64 = 30;

/// The nodes that have reported their vitals.
pub(super) fn reporting_nodes(checkup: &Checkup) -> impl Iterator<Item = (&ExaminedNode, &Vitals)> {
    let nodes = checkup.nodes.iter();
    nodes.filter_map(|node| Some((node, node.vitals.as_ref()?)))
}

fn name_of(agent: &ExaminedAgent) -> String {
    format!("the agent at {}", agent.address)
}

/// Checks the clock of a client, which is ahead of the cluster by `least` to `most` microseconds.
pub(super) fn client_clock([least, most]: [i64; 2]) -> Option<Finding> {
    let ahead = least.max(0) + most.min(0);
    (ahead.unsigned_abs() > SKEW_MAX as u64).then(|| skew("this machine", "the cluster", ahead))
}

fn skew(name: &str, other: &str, ahead: i64) -> Finding {
    let seconds = ahead.unsigned_abs() as f64 / SECOND as f64;
    let side = if ahead > 0 { "ahead of" } else { "behind" };
    Finding::warning(
        format!("the clock of {name} is {seconds:.1} s {side} {other}"),
        "now() may be wrong, and tokens may expire early or late.",
        "Synchronize the clocks with NTP.",
    )
}

/// The clocks that differ from the most other clocks are taken to be wrong.
pub(super) fn clocks(checkup: &Checkup) -> Vec<Finding> {
    let nodes = checkup.nodes.iter();
    let nodes = nodes.filter_map(|node| Some((node.to_string(), node.clock?)));
    let agents = checkup
        .agents
        .iter()
        .filter_map(|agent| Some((name_of(agent), agent.clock?)));
    let clocks: Vec<_> = nodes.chain(agents).collect();
    // How far a clock is certainly ahead of each other one, or behind it.
    let differences = |[least, most]: [i64; 2]| {
        let all = clocks.iter().map(|(name, other)| {
            let ahead = least.saturating_sub(other[1]).max(0);
            (name, ahead + most.saturating_sub(other[0]).min(0))
        });
        all.filter(|(_, skew)| skew.unsigned_abs() > SKEW_MAX as u64)
            .collect::<Vec<_>>()
    };
    let all: Vec<_> = clocks
        .iter()
        .map(|(name, clock)| (name, differences(*clock)))
        .collect();
    let most = all.iter().map(|(_, others)| others.len()).max();
    let wrong = all.iter().filter(|(_, others)| Some(others.len()) == most);
    // Of only two clocks, each differs from the other.
    let findings = wrong
        .take(clocks.len().saturating_sub(1))
        .filter_map(|(name, others)| {
            let (other, difference) = others.first()?;
            Some(skew(name, other, *difference))
        });
    or_ok(findings.collect(), "none differs by more than a second")
}

pub(super) fn disks(checkup: &Checkup) -> Vec<Finding> {
    const ADVICE: &str = "Free space on the disk of the --data directory, or enlarge the disk.";
    let nodes = checkup.nodes.iter().filter_map(|node| {
        let vitals = node.vitals.as_ref()?;
        let full_at = vitals.refuses_writes.then_some(&node.address);
        Some((node.to_string(), vitals.disk, full_at))
    });
    let agents = checkup.agents.iter();
    let agents =
        agents.filter_map(|agent| Some((name_of(agent), agent.machine.as_ref()?.disk, None)));
    let all: Vec<_> = nodes.chain(agents).collect();
    let findings = all.iter().filter_map(|(name, disk, full_at)| {
        if let Some(address) = full_at {
            let text = format!("the disk of {name} is too full for writes");
            let impact = "The node refuses writes, and its replicas can fall behind.";
            return Some(Finding::problem(text, impact, ADVICE).explaining(address));
        }
        let [free, size] = (*disk)?;
        let wanted = (size / 100 * FREE_PERCENT_MIN).clamp(FREE_BYTES_MIN, PLENTY_BYTES);
        let text = format!(
            "the disk of {name} has {} of {} free",
            bytes(free),
            bytes(size)
        );
        (free < wanted)
            .then(|| Finding::warning(text, "Writes fail once the disk is full.", ADVICE))
    });
    let least = all
        .iter()
        .filter_map(|(_, disk, _)| Some((*disk)?[0]))
        .min();
    let fine = least.map(|least| format!("at least {} free", bytes(least)));
    or_ok(
        findings.collect(),
        fine.unwrap_or("of unknown size".to_owned()),
    )
}

pub(super) fn memory(checkup: &Checkup) -> Vec<Finding> {
    let all = || reporting_nodes(checkup).filter_map(|(node, vitals)| Some((node, vitals.memory?)));
    let short = all().filter(|(_, [used, limit])| *used > limit / 100 * MEMORY_PERCENT_MAX);
    let findings = short.map(|(node, [used, limit])| {
        let text = format!(
            "{node} uses {} of its {} of memory",
            bytes(used),
            bytes(limit)
        );
        Finding::warning(
            text,
            "Statements may fail, or the operating system may kill the node.",
            "Give the node more memory, or lower --memory or --max-connections.",
        )
    });
    let most = all().map(|(_, [used, _])| used).max();
    let fine = most.map_or("of unknown size".to_owned(), |most| {
        format!("at most {} used", bytes(most))
    });
    or_ok(findings.collect(), fine)
}

fn bytes(count: u64) -> String {
    match count >> 20 {
        mib @ ..1024 => format!("{mib} MiB"),
        mib => format!("{:.1} GiB", mib as f64 / 1024.0),
    }
}

pub(super) fn versions(checkup: &Checkup) -> Vec<Finding> {
    let mut nodes_by_version = BTreeMap::<_, Vec<String>>::new();
    for node in &checkup.nodes {
        let version = (node.version.format, &*node.version.release);
        let nodes = nodes_by_version.entry(version).or_default();
        nodes.push(format!("{} ({})", node.id, node.address));
    }
    let versions = nodes_by_version.iter().map(|((format, release), nodes)| {
        let word = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("{release} (format {format}) on {word} {}", nodes.join(", "))
    });
    let text = versions.collect::<Vec<_>>().join("; ");
    let advice = "Finish the upgrade, one node at a time.";
    let impact = "New features stay off until everything is upgraded.";
    let mixed =
        (nodes_by_version.len() > 1).then(|| Finding::warning(text.clone(), impact, advice));
    let others = checkup.agents.iter().filter_map(|agent| {
        let Version { release, format } = &agent.machine.as_ref()?.version;
        let is_usual = nodes_by_version.contains_key(&(*format, release.as_str()));
        let text = format!("{} has version {release}, unlike the nodes", name_of(agent));
        (!is_usual).then(|| {
            Finding::warning(
                text,
                impact,
                "Restart the agent with the version of the nodes.",
            )
        })
    });
    or_ok(mixed.into_iter().chain(others).collect(), text)
}

/// Checks the certificates for clients. Nodes authenticate each other by keys that do not expire.
pub(super) fn certificates(checkup: &Checkup) -> Vec<Finding> {
    const ADVICE: &str = "Renew the files of --tls-cert and --tls-key, and send the node SIGHUP.";
    const IMPACT: &str = "Clients that verify certificates cannot connect after the expiry.";
    let left = || {
        reporting_nodes(checkup).filter_map(|(node, vitals)| {
            Some((node, vitals.certificate_ends?.saturating_sub(checkup.time)))
        })
    };
    let findings = left().filter_map(|(node, left)| {
        let name = format!("the certificate of {node}");
        let days = left / DAY;
        Some(match days {
            _ if left < 0 => Finding::problem(format!("{name} has expired"), IMPACT, ADVICE),
            ..2 => Finding::problem(format!("{name} expires within two days"), IMPACT, ADVICE),
            2..RENEWAL_DAYS => {
                Finding::warning(format!("{name} expires in {days} days"), IMPACT, ADVICE)
            }
            _ => return None,
        })
    });
    let fine = match left().map(|(_, left)| left / DAY).min() {
        Some(days) => format!("valid for at least {days} days"),
        None => "self-signed, so clients cannot verify them".to_owned(),
    };
    or_ok(findings.collect(), fine)
}
