//! The checks of the servers behind a proxy, and of mirrors that are incomplete or slow writes down.

use pyql_catalog::defaults::MAX_MIRROR_DELAY;

use super::findings::{Finding, argument, or_ok};
use crate::checkup::{Checkup, ExaminedNode};

/// Checks that each server of a proxy answers, and that all proxies can connect to it.
pub(super) fn servers(checkup: &Checkup) -> Vec<Finding> {
    let agents = checkup.agents.iter();
    let proxied: Vec<_> = agents
        .filter_map(|agent| Some((agent, agent.proxied.as_ref()?)))
        .collect();
    let findings = proxied.iter().filter_map(|(agent, server)| {
        let failure = agent.failure.as_ref()?;
        let (database, id) = &agent.replica;
        let text = |role: &str| {
            let location = &server.location;
            format!("the {role} of database {database}, {location}, is unavailable ({failure})")
        };
        let finding = if server.is_source {
            Finding::warning(
                text("source"),
                "The source gets no reads or writes. Unless a mirror is in sync, they fail.",
                "Start the server, or fix the network to it. The source then catches up \
                 automatically. After a failover, restart the proxy with the new server as --db.",
            )
        } else {
            let removal =
                argument(database).map(|database| format!("pyql replicas remove {database} {id}"));
            let finding = Finding::warning(
                text("mirror"),
                "The mirror gets no reads or writes, so it cannot take over from the source.",
                "Start the server, or fix the network to it. The mirror then catches up \
                 automatically. If it is gone for good, leave out its --mirror, and remove it:",
            );
            finding.with_commands(removal)
        };
        Some(finding.explaining(&agent.endpoint))
    });
    let links = proxied.iter().flat_map(|(_, server)| {
        let nodes = checkup.nodes.iter();
        let cut_off = nodes.filter(move |node| server.unreached_from.contains(&node.id));
        cut_off.map(move |node| missing_link(node, &server.location))
    });
    let findings = findings.chain(links);
    match proxied.len() {
        0 => Vec::new(),
        count => or_ok(findings.collect(), format!("{count} of {count} answer")),
    }
}

fn missing_link(node: &ExaminedNode, location: &str) -> Finding {
    Finding::warning(
        format!(
            "proxy {} ({}) cannot connect to {location}, although another proxy can",
            node.id, node.address
        ),
        "If the other proxies fail, this proxy cannot take over that database.",
        "Restart the proxy with the same --db and --mirror as the others, including the passwords. \
         If it has them, check its network, and which hosts the server admits.",
    )
}

/// Finds the mirrors that have no foreign keys and triggers for lack of a privilege.
pub(super) fn incomplete_mirrors(checkup: &Checkup) -> Vec<Finding> {
    let findings = checkup.agents.iter().filter_map(|agent| {
        let (lack, remedy) = agent.lack.as_ref()?;
        let database = &agent.replica.0;
        let place = (agent.proxied.as_ref()).map_or(&agent.address, |server| &server.location);
        Some(Finding::warning(
            format!("the mirror of database {database}, {place}, {lack}"),
            "pyql still enforces them, and a release creates them. A dump of the mirror lacks them.",
            remedy,
        ))
    });
    findings.collect()
}

/// The finding for a mirror that is in sync, and keeps taking much longer than the other replicas.
pub(super) fn slow_mirror(database: &str, place: &str) -> Finding {
    let name = database.replace('"', "\"\"");
    let statement = format!("ALTER DATABASE \"{name}\" SET {MAX_MIRROR_DELAY} = 200");
    let finding = Finding::warning(
        format!(
            "the mirror of database {database}, {place}, is much slower than the other replicas"
        ),
        "Every write waits for the mirror.",
        "Check the mirror's disk, load and network. To go on with one copy fewer for as long as a \
         mirror delays writes by more than 200 ms, run:",
    );
    finding.with_commands(argument(&statement).map(|statement| format!("pyql sql {statement}")))
}
