//! `pyql sandbox --nodes 3`, driven by the commands that it prints.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use crate::harness::sandbox::ServerLog;
use crate::harness::wait::eventually;
use crate::harness::{directory, program};

/// Sends SIGKILL when it is dropped.
struct Supervisor(Child);

impl Drop for Supervisor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn shell(command: &str) -> Result<String, String> {
    let ran = Command::new("sh")
        .args(["-c", command])
        .output()
        .expect("there is a shell");
    let text = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    if ran.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Starts a sandbox, and waits until it is ready.
async fn start(data: &Path) -> (Supervisor, ServerLog) {
    // A node binds its ports seconds after they were chosen. On 127.0.0.1, other tests may take them first.
    let mut hosts = ["127.0.0.77", "127.0.0.1"].into_iter();
    let host = hosts
        .find(|host| TcpListener::bind((*host, 0)).is_ok())
        .expect("there is a loopback address");
    let log = ServerLog::create();
    let started = Command::new(program())
        .args(["sandbox", "--nodes=3", "--data"])
        .arg(data)
        .args(["pg", "http", "peer"].map(|flag| format!("--{flag}={host}:0")))
        .stdout(log.writer())
        .stderr(log.writer())
        .spawn();
    let supervisor = Supervisor(started.expect("pyql starts"));
    eventually("the greeting", async || log.text().contains("Press Ctrl-C")).await;
    (supervisor, log)
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn sandbox_survives_a_killed_node_leaves_no_orphans_and_starts_again() {
    pyql_fixtures::require("psql");
    let data = directory();
    let (supervisor, log) = start(data.path()).await;
    let says = async |text: &str| eventually(text, async || log.text().contains(text)).await;
    let greeting = log.text();
    let printed = |start: &str| {
        greeting
            .lines()
            .find(|line| line.trim().starts_with(start))
            .expect(start)
    };
    let hosts = printed("psql").split_once('@').unwrap().1;
    let hosts: Vec<_> = hosts.trim_end_matches("/company").split(',').collect();
    assert_eq!(hosts.len(), 3);

    shell(printed("kill -9")).unwrap();
    says("Node 1 has stopped").await;
    let write = format!(
        "{} -Xc \"UPDATE departments SET name = 'new ' || id\"",
        printed("psql")
    );
    eventually("two nodes accept a write", async || shell(&write)).await;

    shell(printed("kill -USR1")).unwrap();
    let first = printed("psql").replace(&hosts.join(","), hosts[0]);
    let read = format!("{first} -XAtc 'SELECT name FROM departments'");
    let names = eventually("node 1 is back", async || shell(&read)).await;
    assert!(names.starts_with("new "), "{names}");

    drop(supervisor);
    eventually("all nodes have exited", async || {
        hosts.iter().all(|host| TcpStream::connect(host).is_err())
    })
    .await;

    let (_supervisor, log) = start(data.path()).await;
    let greeting = log.text();
    let psql = greeting
        .lines()
        .find(|line| line.trim().starts_with("psql"));
    let read = format!("{} -XAtc 'SELECT name FROM departments'", psql.unwrap());
    let names = eventually("the second start serves", async || shell(&read)).await;
    assert!(names.starts_with("new "), "{names}");
}
