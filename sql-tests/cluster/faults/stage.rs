//! The processes of a run. Each has a host, a small disk and, if wanted, a clock of its own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ExitStatus};

use pyql_fixtures::send_signal;

use super::connection::{DATABASE, ask, json, require, send, until, url};
use super::load;
use super::network::{self, HOSTS, HTTP, PEER, address};
use crate::cluster::storage::full_disk::Mounted;
use crate::harness::group::PASSWORD;
use crate::harness::replicas;
use crate::harness::sandbox::{http, log_path};

/// The hosts of the nodes that have clients, of the node that comes and goes, and of `pyql agent`.
pub(super) const NODES: [usize; 3] = [0, 1, 2];
pub(super) const GUEST: usize = 3;
pub(super) const ENDPOINT: usize = 4;

/// The hosts of the nodes without clients, in a run with five nodes.
pub(super) const FURTHER_NODES: [usize; 2] = [GUEST, 5];

/// All hosts that may have a node.
pub(super) const ALL_NODES: [usize; 5] = [0, 1, 2, GUEST, 5];

#[derive(Clone, Copy)]
pub(super) enum Release {
    /// The program in `PYQL_PREVIOUS`, or else the one under test.
    Previous,
    UnderTest,
    /// The program under test, which acts as if it knew the next format.
    Next,
}

pub(super) struct Stage {
    /// The release that is started from now on.
    pub(super) release: Cell<Release>,
    running: RefCell<BTreeMap<usize, Child>>,
    has_endpoint: Cell<bool>,
    /// Whether there are five nodes, between which data clusters move.
    pub(super) is_sharded: bool,
    /// Whether [`Stage::is_whole`] waits for the replicas. No move may be ordered meanwhile.
    pub(super) is_settling: Cell<bool>,
    log: File,
    _disks: Vec<Mounted>,
}

/// Only this run sees the directory.
pub(super) fn disk(host: usize) -> PathBuf {
    PathBuf::from(format!("/run/disk{host}"))
}

/// The SQLite database that the agent serves.
pub(super) fn agent_file() -> PathBuf {
    disk(ENDPOINT).join("shop.db")
}

/// Sets the wall clock of a host off. This must first be called before its process starts.
pub(super) fn set_clock(host: usize, offset_seconds: i64) {
    let next = disk(host).join("next-clock");
    std::fs::write(&next, format!("{offset_seconds:+}\n"))
        .and_then(|()| std::fs::rename(next, disk(host).join("clock")))
        .expect("the disk has room");
}

pub(super) async fn get(node: usize, path: &str) -> Result<String, String> {
    Ok(send(http().get(url(node, path))).await?)
}

pub(super) async fn is_ready(node: usize) -> Result<(), String> {
    until(&format!("host {node} is ready"), async || {
        get(node, "/cluster/pyql/ready").await.map(drop)
    })
    .await
}

pub(super) async fn leader() -> Result<usize, String> {
    leader_among(&NODES).await
}

pub(super) async fn leader_among(nodes: &[usize]) -> Result<usize, String> {
    until("one of the nodes leads", async || {
        for &node in nodes {
            if get(node, "/metrics").await.is_ok_and(|metrics| {
                metrics
                    .split_once("\npyql_clusters_led ")
                    .is_some_and(|(_, count)| !count.starts_with('0'))
            }) {
                return Ok(node);
            }
        }
        Err("none does".to_owned())
    })
    .await
}

impl Stage {
    pub(super) fn new(is_sharded: bool) -> Stage {
        let mount = |host| {
            std::fs::create_dir(disk(host)).expect("it is new");
            Mounted::new(&disk(host)).expect("a disk can be mounted")
        };
        let log = File::create(log_path()).expect("a log can be made");
        Stage {
            release: Release::UnderTest.into(),
            running: RefCell::default(),
            has_endpoint: false.into(),
            is_sharded,
            is_settling: false.into(),
            log,
            _disks: (0..HOSTS).map(mount).collect(),
        }
    }

    /// Starts the three nodes and creates the tables.
    pub(super) async fn found(&self) -> Result<(), String> {
        self.start(0, &["--init"]);
        is_ready(0).await?;
        ask(0, "pyql", &format!("CREATE DATABASE {DATABASE}")).await?;
        ask(0, DATABASE, &load::tables()).await?;
        ask(0, DATABASE, "CALL pyql.set_placement(voters => 5)").await?;
        for node in [1, 2] {
            self.start(node, &["--join", &url(0, "")]);
            is_ready(node).await?;
        }
        self.is_whole().await
    }

    /// Moves the data cluster from the nodes to a SQLite file on another host.
    pub(super) async fn move_to_endpoint(&self) -> Result<(), String> {
        // With a large table, the agent keeps the snapshots of transactions.
        ask(
            0,
            DATABASE,
            "CREATE TABLE large AS SELECT generate_series(1, 5000)",
        )
        .await?;
        self.start_agent("--no-embedded --action join").await?;
        self.has_endpoint.set(true);
        self.is_whole().await
    }

    /// Starts the agent of [`agent_file`].
    pub(super) async fn start_agent(&self, flags: &str) -> Result<(), String> {
        let token = json(&get(0, "/auth/token/join").await?);
        let flags = format!(
            "rest --db sqlite:{} {flags} --database {DATABASE} --cluster-svc {} --join-token {}",
            agent_file().display(),
            url(0, ""),
            token["join"].as_str().unwrap_or_default()
        );
        self.spawn(ENDPOINT, &flags);
        Ok(())
    }

    pub(super) fn start(&self, node: usize, extra: &[&str]) {
        let host = address(node);
        self.spawn(
            node,
            &format!(
                "node --pg {host}:5432 --peer {host}:{PEER} --admin-password {PASSWORD} {}",
                extra.join(" ")
            ),
        );
    }

    fn spawn(&self, host: usize, flags: &str) {
        let mut command = network::on(host);
        super::slow_disk::preload(&mut command, host);
        let clock = disk(host).join("clock");
        if clock.exists() {
            command
                .arg("LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1")
                .env("FAKETIME_TIMESTAMP_FILE", clock);
            command.envs([
                ("FAKETIME_CACHE_DURATION", "1"),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
                ("NO_FAKE_STAT", "1"),
            ]);
        }
        let (output, input) = std::io::pipe().expect("a pipe can be made");
        let mut program = crate::program().into();
        match self.release.get() {
            Release::Previous => program = std::env::var_os("PYQL_PREVIOUS").unwrap_or(program),
            Release::UnderTest => {}
            Release::Next => {
                command.env("PYQL_TEST_NEXT_FORMAT", "1");
            }
        }
        let child = command
            .arg(program)
            .args(flags.split_whitespace())
            .args(["--http", &format!("{}:{HTTP}", address(host)), "--data"])
            .arg(disk(host).join("data"))
            .stdout(input.try_clone().expect("a pipe can be shared"))
            .stderr(input)
            .spawn();
        self.running
            .borrow_mut()
            .insert(host, child.expect("pyql starts"));
        let log = self.log.try_clone().expect("a file can be shared");
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                write_line(&log, &format!("host {host}: {line}"));
            }
        });
    }

    /// Adds a line to the messages of the processes.
    pub(super) fn note(&self, line: &str) {
        write_line(
            &self.log,
            &format!("test:   {:.6} {line}", jiff::Timestamp::now()),
        );
    }

    pub(super) fn signal(&self, host: usize, signal: &str) {
        self.note(&format!("kill {signal} on host {host}"));
        send_signal(&self.running.borrow()[&host], signal);
    }

    /// Kills the processes of these hosts at the same time.
    pub(super) fn kill(&self, hosts: &[usize]) {
        self.note(&format!("kill -9 on the hosts {hosts:?}"));
        let mut children: Vec<_> = hosts
            .iter()
            .filter_map(|host| self.running.borrow_mut().remove(host))
            .collect();
        children.iter_mut().for_each(|child| drop(child.kill()));
        children.iter_mut().for_each(|child| drop(child.wait()));
    }

    /// Whether the process of a host was started, and not killed since.
    pub(super) fn runs(&self, host: usize) -> bool {
        self.running.borrow().contains_key(&host)
    }

    /// How the process of a host has ended by itself, if it has.
    pub(super) fn exit(&self, host: usize) -> Option<ExitStatus> {
        self.running.borrow_mut().get_mut(&host)?.try_wait().ok()?
    }

    /// Waits until the three nodes are ready, and each data cluster has all its replicas in sync. A
    /// guest that is about to leave does not count.
    pub(super) async fn is_whole(&self) -> Result<(), String> {
        let count = if self.has_endpoint.get() {
            1
        } else {
            NODES.len()
        };
        let is_sharded = self.is_sharded;
        let guest = address(GUEST);
        let count = format!("CASE cluster WHEN '{DATABASE}' THEN {count} ELSE 3 END");
        let states = format!(
            "SELECT concat_ws(' ',
                 CASE WHEN count(*) FILTER (WHERE state = 'in_sync') = {count}
                     AND count(*) = {count} THEN 'whole:' ELSE 'not whole:' END,
                 cluster, string_agg(concat_ws(' ', state, reason), ', '))
             FROM pyql.replicas WHERE {is_sharded} OR address NOT LIKE '{guest}:%' OR id IS NULL
             GROUP BY cluster"
        );
        for node in NODES {
            is_ready(node).await?;
        }
        self.is_settling.set(true);
        let whole = until("all replicas are in sync", async || {
            let states = ask(0, "pyql", &states).await?;
            let is_listed = states
                .iter()
                .any(|state| state.contains(&format!(": {DATABASE} ")));
            require(
                is_listed && states.iter().all(|state| state.starts_with("whole:")),
                states,
            )
        })
        .await;
        self.is_settling.set(false);
        whole
    }

    /// Lets a node join until it votes, and removes it. Any node may fail meanwhile.
    pub(super) async fn add_and_remove_a_node(&self) -> Result<(), String> {
        let find = format!(
            "SELECT id FROM pyql.nodes WHERE address LIKE '{}:%'",
            address(GUEST)
        );
        let mut turn = 0;
        let mut ask_next = async |sql: &str| {
            if !self.runs(GUEST) {
                self.start(GUEST, &["--join", &url(1, "")]);
            }
            turn += 1;
            ask(turn % NODES.len(), "pyql", sql).await
        };
        let id = until("a new node votes", async || {
            ask_next(&format!("{find} AND state IN ('follower', 'leader')"))
                .await?
                .pop()
                .ok_or("it does not".to_owned())
        })
        .await?;
        self.note("the guest votes");
        until("the new node is removed", async || {
            let answer = ask_next(&format!("CALL pyql.remove_node({id})")).await;
            require(answer.is_ok() || ask_next(&find).await?.is_empty(), answer)
        })
        .await?;
        until("the new node is gone", async || {
            require(ask_next(&find).await?.is_empty(), "it is listed")
        })
        .await?;
        self.kill(&[GUEST]);
        Ok(())
    }

    /// Fails if a repair has kept rows other than the row whose bits are flipped on purpose.
    pub(super) async fn has_no_differences(&self) -> Result<(), String> {
        self.is_whole().await?;
        let kept = until("the differences are read", async || {
            ask(
                0,
                "pyql",
                "SELECT d::text FROM pyql.differences d WHERE table_name <> 'flipped'",
            )
            .await
        })
        .await?;
        require(kept.is_empty(), kept)
    }

    /// Ends the nodes and compares the files of their replicas.
    pub(super) async fn replicas_are_equal(&self) -> Result<(), String> {
        self.is_whole().await?;
        let files = "SELECT string_agg(format('/run/disk%s/data/replicas/%s-%s.db', split_part(r.address, '.', 3), c.id, r.id), ' ')
            FROM pyql.replicas r JOIN pyql.clusters c ON c.name = r.cluster GROUP BY c.id HAVING count(*) > 1";
        let clusters = ask(0, "pyql", files).await?;
        require(
            self.has_endpoint.get() || !clusters.is_empty(),
            "no replicas",
        )?;
        self.kill(&ALL_NODES);
        clusters.iter().try_for_each(|files| {
            let all: Vec<_> = files
                .split(' ')
                .map(|file| replicas::content(file.as_ref()))
                .collect();
            require(
                all.iter().all(|content| *content == all[0]),
                ("they differ", files),
            )
        })
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.kill(&(0..HOSTS).collect::<Vec<_>>());
    }
}

fn write_line(mut log: &File, line: &str) {
    log.write_all(format!("{line}\n").as_bytes())
        .expect("the log can be written");
}
