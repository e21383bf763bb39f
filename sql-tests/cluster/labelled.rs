//! A group of nodes with labels, and clients that write through them.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

use super::changes::shows;
use super::values;
use crate::harness::group::PASSWORD;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::eventually;

/// Nodes whose ids are their positions plus one, and which have the label `id`.
pub(super) struct Nodes {
    pub(super) all: Vec<Sandbox>,
    /// Further flags for every node.
    pub(super) flags: &'static str,
    /// The shell command that precedes the start of every node.
    shell: &'static str,
    pub(super) directory: tempfile::TempDir,
}

impl Nodes {
    pub(super) async fn start(count: usize, databases: &[&str]) -> Nodes {
        Nodes::start_with(count, databases, "").await
    }

    pub(super) async fn start_with(count: usize, databases: &[&str], flags: &'static str) -> Nodes {
        Nodes::start_after(":", count, databases, flags).await
    }

    /// Starts each node after a shell command, which can set variables.
    pub(super) async fn start_after(
        shell: &'static str,
        count: usize,
        databases: &[&str],
        flags: &'static str,
    ) -> Nodes {
        let mut nodes = Nodes {
            flags,
            shell,
            all: Vec::new(),
            directory: crate::directory(),
        };
        (0..count).for_each(|_| nodes.add());
        let voters = "SELECT count(*) FROM pyql.nodes WHERE state IN ('leader', 'follower')";
        shows(&nodes.all[0], voters, &count.min(5).to_string()).await;
        for name in databases {
            nodes.admin(&format!("CREATE DATABASE {name}")).await;
            let create = "CREATE TABLE t (writer int, number int, PRIMARY KEY (writer, number))";
            assert_eq!(values(&nodes.client(1, name).await, create).await, "");
        }
        nodes
    }

    pub(super) fn add(&mut self) {
        self.add_with(&[]);
    }

    pub(super) fn add_with(&mut self, extra: &[&str]) {
        let id = self.all.len() + 1;
        let first = self.all.first();
        let role = first.map_or("--init".to_owned(), |node| format!("--join={}", node.url()));
        let flags = format!(
            "{role} --peer=127.0.0.1:0 --admin-password={PASSWORD} --label=id={id} --replace-after=8s {}",
            self.flags
        );
        let flags: Vec<_> = flags
            .split_whitespace()
            .chain(extra.iter().copied())
            .map(str::to_owned)
            .collect();
        self.all
            .push(Sandbox::node_after(self.shell, &self.data(id), &flags));
    }

    pub(super) fn data(&self, id: usize) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    pub(super) async fn client(&self, id: usize, database: &str) -> Client {
        let login = self.all[id - 1].client_as("admin", PASSWORD, database);
        login.await.expect("every node takes every client")
    }

    /// Runs a statement that must succeed.
    pub(super) async fn admin(&self, sql: &str) {
        assert_eq!(
            values(&self.client(1, "pyql").await, sql).await,
            "",
            "{sql}"
        );
    }

    /// Waits until a data cluster has these members, as in `1:leader 2:follower`.
    pub(super) async fn has_members(&self, database: &str, expected: &str) {
        let sql = format!(
            "SELECT node || ':' || state FROM pyql.members WHERE cluster = '{database}' ORDER BY node"
        );
        shows(&self.all[1], &sql, expected).await;
    }

    /// Waits until a node has the files of this many replicas.
    pub(super) async fn has_replicas(&self, id: usize, expected: usize) {
        eventually(&format!("node {id} has {expected} replicas"), async || {
            let files = std::fs::read_dir(self.data(id).join("replicas"))
                .into_iter()
                .flatten();
            let is_replica = |entry: &std::fs::DirEntry| {
                entry
                    .path()
                    .extension()
                    .is_some_and(|extension| extension == "db")
            };
            let found = files.flatten().filter(is_replica).count();
            if found == expected {
                Ok(())
            } else {
                Err(found.to_string())
            }
        })
        .await;
    }

    pub(super) fn recover(&self, id: usize, flags: &str) -> String {
        self.run(id, &format!("recover {flags}"))
    }

    /// Runs a command of `pyql` through a node, and returns all that it prints.
    pub(super) fn run(&self, id: usize, command: &str) -> String {
        let url = self.all[id - 1].url();
        let arguments = format!("{command} --user=admin --password={PASSWORD} --url={url}");
        let ran = Command::new(crate::program())
            .args(arguments.split_whitespace())
            .output();
        let ran = ran.expect("it starts");
        String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()
    }

    /// Sends a POST, or without a body a GET.
    pub(super) async fn rest(&self, id: usize, path: &str, body: Option<Json>) -> (u16, Json) {
        let url = format!("{}{path}", self.all[id - 1].url());
        let request = match body {
            Some(body) => http().post(url).json(&body),
            None => http().get(url),
        };
        let answer = request.basic_auth("admin", Some(PASSWORD)).send().await;
        let answer = answer.expect("the node answers");
        (
            answer.status().as_u16(),
            answer.json().await.unwrap_or_default(),
        )
    }
}

/// Clients that each insert numbers on one connection, and read them back. None may see an error.
#[derive(Default)]
pub(super) struct Writers {
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    pub(super) fn add(&mut self, client: Client) {
        let writer = self.tasks.len();
        let stop = self.stop.clone();
        self.tasks.push(tokio::spawn(async move {
            for number in 1.. {
                let insert = format!("INSERT INTO t VALUES ({writer}, {number})");
                assert_eq!(values(&client, &insert).await, "", "writer {writer}");
                let count = format!("SELECT count(*) FROM t WHERE writer = {writer}");
                assert_eq!(values(&client, &count).await, number.to_string());
                if stop.is_cancelled() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }));
    }

    pub(super) async fn end(self) {
        self.stop.cancel();
        for task in self.tasks {
            task.await.expect("the client notices nothing");
        }
    }
}
