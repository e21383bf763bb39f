//! `pyql doctor` and `pyql status` on a group with faults.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use pyql_fixtures::require;

use crate::harness::group::{Group, PASSWORD, join_flags};
use crate::harness::sandbox::{Sandbox, http};

/// The time limit for a fault to be reported.
const REPORT_MAX: Duration = Duration::from_secs(60);

/// Returns whether a command succeeds, and all that it prints with single blanks.
fn run(command: &str, urls: &str, (user, password): (&str, &str)) -> (bool, String) {
    let ran = Command::new(crate::program())
        .args([
            command,
            "--url",
            urls,
            "--user",
            user,
            "--password",
            password,
        ])
        .output()
        .expect("it starts");
    let told = String::from_utf8([ran.stdout, ran.stderr].concat()).expect("it is text");
    let words: Vec<&str> = told.split_whitespace().collect();
    (ran.status.success(), words.join(" "))
}

/// Runs the doctor until it prints these texts. The disk of the test's machine may add a finding.
pub(crate) fn reports(urls: &str, expected: &[&str]) {
    let deadline = Instant::now() + REPORT_MAX;
    loop {
        let (is_fine, told) = run("doctor", urls, ("admin", PASSWORD));
        if expected.iter().all(|text| told.contains(text)) {
            let has_findings = told.contains("WARNING") || told.contains("PROBLEM");
            return assert_eq!(is_fine, !has_findings, "{told}");
        }
        assert!(Instant::now() < deadline, "{told}, not {expected:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Waits until the doctor advises a command, and runs it in a shell with these additional flags.
pub(crate) fn follow_advice(url: &str, command: &str, flags: &str) {
    let command = format!("{command} --url {url} --user admin");
    reports(url, &[&command]);
    let ran = Command::new("sh")
        .args([
            "-c",
            &format!("pyql() {{ \"$PROGRAM\" \"$@\"; }}; {command} {flags}"),
        ])
        .env("PROGRAM", crate::program())
        .env("PYQL_PASSWORD", PASSWORD)
        .output()
        .expect("it starts");
    assert!(ran.status.success(), "{ran:?}");
}

/// Adds a node whose clock is an hour ahead, and whose certificate has ended.
fn join_neglected(group: &Group, directory: &Path) -> Sandbox {
    let key = rcgen::KeyPair::generate().expect("a key can be made");
    let mut wanted = rcgen::CertificateParams::default();
    wanted.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let certificate = wanted.self_signed(&key).expect("it can be signed");
    let mut flags = join_flags(&group.nodes[0].url());
    for (name, pem) in [("cert", certificate.pem()), ("key", key.serialize_pem())] {
        let file = directory.join(name);
        std::fs::write(&file, pem).expect("it can be written");
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).expect("it exists");
        flags.push(format!("--tls-{name}={}", file.display()));
    }
    require("faketime");
    let clock = "export LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' FAKETIME=+1h \
        FAKETIME_DONT_FAKE_MONOTONIC=1";
    Sandbox::node_after(clock, &directory.join("data"), &flags)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn doctor_finds_cluster_faults() {
    let mut group = Group::start(2).await;
    let url = group.nodes[1].url();
    let fine = [
        "ok nodes 2 of 2",
        "ok clocks",
        "ok versions",
        "ok replicas 2 of 2",
    ];
    reports(&url, &fine);
    let (is_fine, told) = run("doctor", &url, ("demo", "demo1234"));
    assert!(!is_fine && told.contains("of an admin"), "{told}");

    let directory = crate::directory();
    let third = join_neglected(&group, directory.path());
    let node = format!("node 3 ({})", third.url().trim_start_matches("http://"));
    let neglected = [
        "ok nodes 3 of 3 ready; the cluster survives the loss of 1",
        &format!("WARNING clocks the clock of {node} is 3"),
        &format!("PROBLEM certificates the certificate of {node} has expired Impact:"),
        "Next step: Renew",
    ];
    reports(&url, &neglected);
    let ends = third.metric("pyql_certificate_end_seconds").await;
    assert_eq!(ends, Some(1_577_836_800));

    third.signal("-STOP");
    let urls = format!("{},{url}", third.url());
    let hung = [
        "PROBLEM nodes node 3 (",
        "is unreachable Impact:",
        "Next step: Start the node",
    ];
    reports(&urls, &hung);
    let (is_fine, told) = run("status", &urls, ("admin", PASSWORD));
    assert!(is_fine && told.contains("2 of 3, 2 needed"), "{told}");
    assert!(hung.iter().all(|text| told.contains(text)), "{told}");
    assert!(!told.contains("WARNING replicas"), "{told}");

    third.signal("-KILL");
    group.nodes[0].kill();
    reports(&urls, &["Voters reachable: 1 of 3", "pyql recover"]);
    let request = http().get(format!("{url}/cluster/company/table/employees"));
    let answer = request.header("x-request-id", "mine").send().await;
    let answer = answer.expect("it answers");
    assert_eq!(answer.status(), 503);
    assert_eq!(answer.headers()["x-request-id"], "mine");
}
