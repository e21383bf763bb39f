//! Tests that each fault gets one finding.

use pyql_catalog::group::Version;
use pyql_endpoint::message::AgentInfo;

use super::machines::{DAY, SECOND, client_clock};
use super::*;
use crate::checkup::{ExaminedAgent, ExaminedNode};
use crate::vitals::Vitals;

/// Three healthy nodes, of which the last one is changed.
fn group(change: impl FnOnce(&mut ExaminedNode, &mut Vitals)) -> Checkup {
    let node = |id| ExaminedNode {
        id,
        address: format!("n{id}:8080"),
        is_voter: true,
        version: Version::current(),
        answers: true,
        vitals: Some(Vitals {
            in_quorum: true,
            ready: true,
            disk: Some([200 << 30, 4000 << 30]),
            ..Vitals::default()
        }),
        clock: Some([-1000, 1000]),
    };
    let mut last = node(3);
    let mut vitals = last.vitals.take().unwrap();
    change(&mut last, &mut vitals);
    last.vitals = last.answers.then_some(vitals);
    let nodes = vec![node(1), node(2), last];
    Checkup {
        nodes,
        ..Checkup::default()
    }
}

/// The findings that need attention, with 100 databases whose replicas on node 3 have this state.
fn findings(checkup: &Checkup, state: &str) -> Vec<Finding> {
    let replicas: Vec<_> = (0..100).map(|id| {
        let cluster = format!("d{id:02}");
        json!({"id": id, "cluster": cluster, "endpoint": "e", "address": "n3:8080", "state": state})
    }).collect();
    let status =
        serde_json::from_value(json!({"replicas": replicas, "transactions": [], "source": []}))
            .unwrap();
    let mut findings = diagnose(checkup, Some(&status));
    findings.retain(|finding| finding.severity != Severity::Ok);
    findings
}

fn found(checkup: &Checkup, state: &str) -> String {
    let all = findings(checkup, state).into_iter();
    all.map(|finding| format!("{:?}: {}", finding.severity, finding.text))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn each_fault_has_one_finding() {
    let check = |change: fn(&mut ExaminedNode, &mut Vitals), expected: &str| {
        let found = found(&group(change), "in_sync");
        let is_expected = found.starts_with(expected) && found.lines().count() == 1;
        assert!(is_expected, "{found}, not {expected}");
    };
    check(
        |node, _| node.answers = false,
        "Problem: node 3 (n3:8080) is unreachable",
    );
    check(
        |_, vitals| vitals.ready = false,
        "Warning: node 3 (n3:8080) is not ready",
    );
    check(
        |node, _| node.clock = Some([-9 * SECOND, -5 * SECOND]),
        "Warning: the clock of node 3 (n3:8080) is 5.0 s behind node 1 (n1:8080)",
    );
    check(
        |_, vitals| vitals.disk = Some([5 << 30, 100 << 30]),
        "Warning: the disk of node 3 (n3:8080) has 5.0 GiB of 100.0 GiB free",
    );
    check(
        |_, vitals| vitals.disk = Some([500 << 20, 1 << 30]),
        "Warning: the disk of node 3 (n3:8080) has 500 MiB",
    );
    check(
        |_, vitals| vitals.memory = Some([1000 << 20, 1 << 30]),
        "Warning: node 3 (n3:8080) uses 1000 MiB of its 1.0 GiB",
    );
    check(
        |_, vitals| vitals.refuses_writes = true,
        "Problem: the disk of node 3 (n3:8080)",
    );
    check(
        |node, _| node.version.release = "0.0.1".to_owned(),
        "Warning: 0.0.1 (format ",
    );
    check(
        |_, vitals| vitals.certificate_ends = Some(-1),
        "Problem: the certificate of node 3 (n3:8080) has expired",
    );
    check(
        |_, vitals| vitals.certificate_ends = Some(29 * DAY),
        "Warning: the certificate of node 3 (n3:8080) expires in 29 days",
    );
}

#[test]
fn agents_beside_databases_are_checked() {
    let mut checkup = group(|_, _| {});
    let agent = |address: &str, machine, clock| ExaminedAgent {
        address: address.to_owned(),
        endpoint: "e".to_owned(),
        proxied: None,
        lack: None,
        replica: ("shop".to_owned(), 7),
        failure: address.starts_with('c').then(|| "no answer".to_owned()),
        machine,
        clock,
    };
    let neglected = AgentInfo {
        version: Version::current(),
        time: 0,
        disk: Some([5 << 20, 1 << 30]),
    };
    let mut outdated = neglected.clone();
    outdated.version.release = "0.0.1".to_owned();
    outdated.disk = None;
    checkup.agents = vec![
        agent("a:1", Some(neglected), Some([9 * SECOND; 2])),
        agent("b:1", Some(outdated), None),
        agent("c:1", None, None),
    ];
    let expected = "\
Warning: the agent of database shop at c:1 is unavailable (no answer)
Warning: the clock of the agent at a:1 is 9.0 s ahead of node 1 (n1:8080)
Warning: the disk of the agent at a:1 has 5 MiB of 1.0 GiB free
Warning: the agent at b:1 has version 0.0.1, unlike the nodes";
    assert_eq!(found(&checkup, "in_sync"), expected);
}

#[test]
fn slow_answers_are_not_taken_for_wrong_clocks() {
    let slow = group(|node, _| node.clock = Some([0, 3 * SECOND]));
    assert_eq!(found(&slow, "in_sync"), "");
    assert!(client_clock([-4 * SECOND, 0]).is_none());
    let expected = "the clock of this machine is 6.0 s ahead of the cluster";
    assert_eq!(
        client_clock([6 * SECOND, 7 * SECOND]).unwrap().text,
        expected
    );
}

#[test]
fn quarantined_source_has_one_finding() {
    let replica = json!({"id": 9, "cluster": "app", "endpoint": "e", "address": "db:8081", "state": "quarantined"});
    let source = json!({"cluster": "app", "endpoint": "e", "error": "rows differ"});
    let status = json!({"replicas": [replica], "source": [source], "transactions": []});
    let status = serde_json::from_value(status).unwrap();
    let mut findings = diagnose(&group(|_, _| {}), Some(&status));
    findings.retain(|finding| finding.severity != Severity::Ok);
    let texts: Vec<_> = findings
        .iter()
        .map(|finding| finding.text.as_str())
        .collect();
    assert_eq!(
        texts,
        ["the source of database app is quarantined: rows differ"]
    );
}

#[test]
fn dead_node_explains_its_replicas() {
    let mut checkup = group(|node, _| node.answers = false);
    checkup.degraded = (0..100).map(|id| format!("d{id:02}")).collect();
    let [finding] = findings(&checkup, "out_of_sync").try_into().unwrap();
    assert!(
        finding
            .impact
            .contains("100 databases (d00, d01, d02 and 97 more)")
    );
    assert_eq!(finding.commands, ["pyql nodes remove 3"]);
    // Starting the node would not end a quarantine.
    assert_eq!(findings(&checkup, "quarantined").len(), 2);

    checkup.stopped = vec!["shop".to_owned()];
    let [finding] = findings(&checkup, "out_of_sync").try_into().unwrap();
    assert!(
        finding
            .impact
            .starts_with("Reads and writes fail in database shop.")
    );
    assert!(finding.commands.is_empty());
}

#[test]
fn replicas_of_a_node_share_a_finding() {
    let subject = "the replicas of 100 databases (d00, d01, d02 and 97 more) on node 3 (n3:8080)";
    let healthy = group(|_, _| {});
    assert_eq!(
        found(&healthy, "copying"),
        format!("Warning: {subject} are not in sync")
    );
    assert_eq!(
        found(&healthy, "lost"),
        format!("Problem: {subject} are lost")
    );
    let full = group(|_, vitals| vitals.refuses_writes = true);
    assert_eq!(
        found(&full, "out_of_sync"),
        "Problem: the disk of node 3 (n3:8080) is too full for writes"
    );
}

#[test]
fn similar_findings_are_merged() {
    let open =
        |pid: u32| json!({"cluster": "a\nb", "pid": pid, "state": "idle", "seconds": pid * 100});
    let status =
        json!({"replicas": [], "source": [], "transactions": (1..9).map(open).collect::<Vec<_>>()});
    let findings = replicas::transactions(&serde_json::from_value(status).unwrap());
    let expected = "\
WARNING  transactions  a transaction in database a\\nb has been open for 400 s (idle)
                       a transaction in database a\\nb has been open for 500 s (idle)
                       a transaction in database a\\nb has been open for 600 s (idle)
                       and 2 more
                       Impact: Its locks can block other sessions.
                       Next step: Look up the transaction in pyql.transactions, and end it if it
                       was forgotten.
                         pyql sql 'SELECT pg_terminate_backend(4)' --url n1:80 --user ann
                         pyql sql 'SELECT pg_terminate_backend(5)' --url n1:80 --user ann
                         pyql sql 'SELECT pg_terminate_backend(6)' --url n1:80 --user ann
";
    assert_eq!(
        report(&merged("transactions", findings), "n1:80", "ann"),
        expected
    );
}

#[test]
fn names_cannot_change_a_command() {
    assert_eq!(findings::argument("a; b").unwrap(), "'a; b'");
    assert_eq!(findings::argument("--url=elsewhere"), None);
}
