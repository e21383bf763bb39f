//! Monitoring and cancellation of follower reads, which nodes answer without the leader.
//!
//! A follower read sends no message to the leader. The leader polls the nodes when a statement
//! needs their activity or statistics.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::metrics::ReadCounts;
use pyql_base::msgpack;
use pyql_expression::monitor::Interrupt;
use pyql_leader::lock::Owner;
use pyql_leader::statistics::StatisticsEvent;
use pyql_peer::READS;
use pyql_system::statistics::StatementCounts;
use pyql_system::work::Activity;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::Dispatch;
use super::registry::RemoteSession;

/// How long the leader waits for a node's report. After that, the node's reads are not shown.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The ends of transactions that a follower reports.
const ENDS: [StatisticsEvent; 2] = [StatisticsEvent::Commit, StatisticsEvent::Rollback];

#[derive(Serialize, Deserialize)]
enum FollowerRequest {
    /// Asks for a [`FollowerReadReport`] with the statements of this data cluster.
    Report(ClusterId),
    /// Interrupts the session with this process id.
    Interrupt(i32, Interrupt),
}

/// A follower's read activity and statistics. The follower resets the counts that it reports, and
/// the leader adds them to its own.
#[derive(Default, Serialize, Deserialize)]
struct FollowerReadReport {
    /// The sessions whose running or last statement is a read on this node, by process id.
    sessions: Vec<(i32, Activity)>,
    /// The commits and the rollbacks in each data cluster.
    ends: Vec<(ClusterId, [u64; 2])>,
    statements: Vec<StatementCounts>,
    /// The reads of each replica since the node's start, which are not reset.
    replicas: Vec<(u64, ReadCounts)>,
    /// The sessions that only this node has.
    #[serde(default)]
    remote: Vec<RemoteSession>,
}

impl Dispatch {
    /// Collects the reads of all nodes for a statement in this data cluster.
    pub async fn gather_reads(&self, own: ClusterId) {
        let asked_at = self.group.runtime.unix_micros() + UNIX_EPOCH;
        let catalog = self.group.catalog();
        let request = FollowerRequest::Report(own);
        // This node is among them, since its clients from before its election are still relayed.
        let nodes = catalog.nodes.keys();
        let reports = join_all(nodes.map(|it| self.ask_about_reads(*it, &request))).await;
        let mut sessions = HashMap::new();
        let mut remote = Vec::new();
        for (node, report) in catalog.nodes.keys().zip(reports) {
            let Some(report) = report else { continue };
            if *node != self.node() {
                self.metrics().reads.learn(node.0, report.replicas);
            }
            sessions.extend(report.sessions);
            remote.extend(report.remote);
            for (id, counts) in report.ends {
                if let Ok(cluster) = self.clusters.get(id) {
                    for (event, count) in ENDS.into_iter().zip(counts) {
                        cluster.statistics.add(Owner(0), event, count);
                    }
                }
            }
            if let Ok(cluster) = self.clusters.get(own) {
                cluster.statistics.statements.add(report.statements);
            }
        }
        self.registry.learn_reads(asked_at, sessions, remote);
    }

    /// Interrupts the read that a node may be answering for a session.
    pub async fn interrupt_read(&self, node: NodeId, process: i32, how: Interrupt) {
        let request = FollowerRequest::Interrupt(process, how);
        self.ask_about_reads(node, &request).await;
    }

    async fn ask_about_reads(
        &self,
        node: NodeId,
        request: &FollowerRequest,
    ) -> Option<FollowerReadReport> {
        let peers = self.group.parts.peers.as_ref()?;
        if !self.group.catalog().nodes.contains_key(&node) || self.group.log.is_quiet(node) {
            return None;
        }
        let call = peers.call(node, READS, msgpack::encode(request).ok()?);
        let answer = self.group.runtime.timeout(ANSWER_MAX, call).await.ok()?;
        msgpack::decode(&answer.ok()?).ok()
    }

    /// Answers the leader's request about the reads of this node. `None` if the request cannot be
    /// decoded.
    pub fn answer_about_reads(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut report = FollowerReadReport::default();
        match msgpack::decode(bytes).ok()? {
            FollowerRequest::Interrupt(process, how) => {
                if let Some(session) = self.registry.get(process) {
                    (session.interrupt)(how);
                }
            }
            FollowerRequest::Report(own) => {
                report.replicas = self.metrics().reads.of_this_node();
                report.sessions = self.registry.with_statements();
                report.remote = self.registry.unknown_to_leader();
                for cluster in self.clusters.all() {
                    let statistics = &cluster.statistics;
                    let counts = ENDS.map(|event| statistics.take(event));
                    report.ends.push((cluster.id, counts));
                    if cluster.id == own {
                        report.statements = statistics.statements.take();
                    }
                }
            }
        }
        msgpack::encode(&report).ok()
    }
}
