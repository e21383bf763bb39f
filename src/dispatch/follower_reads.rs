//! Shows, counts and interrupts the reads that nodes answer without the leader.
//!
//! Such a read causes no message. The leader asks the nodes when a statement needs to know.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::msgpack;
use pyql_expression::monitor::Interrupt;
use pyql_leader::claim::Owner;
use pyql_leader::statistics::Event;
use pyql_peer::READS;
use pyql_system::statistics::StatementCounts;
use pyql_system::work::Activity;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::Dispatch;

/// The time for which the leader waits for a node. After that, its reads are not shown.
const ANSWER_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
enum Request {
    /// Asks for a [`Report`] with the statements of this data cluster.
    Report(ClusterId),
    /// Interrupts the session with this process id.
    Interrupt(i32, Interrupt),
}

/// A node forgets the counts that it reports, and the leader adds them to its own.
#[derive(Default, Serialize, Deserialize)]
struct Report {
    /// By process id, the sessions whose running or last statement is a read at this node.
    sessions: Vec<(i32, Activity)>,
    commits: Vec<(ClusterId, u64)>,
    statements: Vec<StatementCounts>,
}

impl Dispatch {
    /// Collects the reads of all nodes for a statement in this data cluster.
    pub async fn gather_reads(&self, own: ClusterId) {
        let asked_at = self.group.runtime.unix_micros() + UNIX_EPOCH;
        let catalog = self.group.catalog();
        let request = Request::Report(own);
        // This node is among them, since its clients from before its election are still relayed.
        let nodes = catalog.nodes.keys();
        let reports = join_all(nodes.map(|it| self.ask_about_reads(*it, &request))).await;
        let mut sessions = HashMap::new();
        for report in reports.into_iter().flatten() {
            sessions.extend(report.sessions);
            for (id, commits) in report.commits {
                if let Ok(cluster) = self.clusters.get(id) {
                    cluster.statistics.add(Owner(0), Event::Commit, commits);
                }
            }
            if let Ok(cluster) = self.clusters.get(own) {
                cluster.statistics.statements.add(report.statements);
            }
        }
        self.presences.learn_reads(asked_at, sessions);
    }

    /// Interrupts the read that a node may be answering for a session.
    pub async fn interrupt_read(&self, node: NodeId, process: i32, how: Interrupt) {
        let request = Request::Interrupt(process, how);
        self.ask_about_reads(node, &request).await;
    }

    async fn ask_about_reads(&self, node: NodeId, request: &Request) -> Option<Report> {
        let peers = self.group.parts.peers.as_ref()?;
        if !self.group.catalog().nodes.contains_key(&node) || self.group.log.is_quiet(node) {
            return None;
        }
        let call = peers.call(node, READS, msgpack::encode(request).ok()?);
        let answer = self.group.runtime.timeout(ANSWER_MAX, call).await.ok()?;
        msgpack::decode(&answer.ok()?).ok()
    }

    /// Answers the leader's request about the reads of this node. `None` if it cannot be read.
    pub fn answer_about_reads(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut report = Report::default();
        match msgpack::decode(bytes).ok()? {
            Request::Interrupt(process, how) => {
                if let Some(session) = self.presences.get(process) {
                    (session.interrupt)(how);
                }
            }
            Request::Report(own) => {
                report.sessions = self.presences.with_statements();
                for cluster in self.clusters.all() {
                    let statistics = &cluster.statistics;
                    report
                        .commits
                        .push((cluster.id, statistics.take(Event::Commit)));
                    if cluster.id == own {
                        report.statements = statistics.statements.take();
                    }
                }
            }
        }
        msgpack::encode(&report).ok()
    }
}
