//! Asks all nodes about their sessions and the groups that they lead, and answers such questions.
//!
//! Nodes tell each other nothing of this unasked. A statement that needs it waits for the answers,
//! and what does not answer in time is shown as unknown.

use std::collections::{BTreeMap, HashMap};
use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pyql_base::msgpack;
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::ClusterState;
use pyql_catalog::privilege::Role;
use pyql_expression::monitor::Interrupt;
use pyql_replication::statistics::StatisticsEvent;
use pyql_rpc::{Peers, Service};
use pyql_system_views::ClusterSummary;
use pyql_transaction::lock::Owner;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, Index, NodeId, Term, UserId};

use super::counters::NodeCounters;
use super::open_transactions;
use super::registry::SessionEntry;
use super::report::{
    ClusterDetails, ClusterReport, ClusterScope, FollowerReads, Gathered, MemberReport, NodeReport,
    ReportRequest, SystemReport,
};
use crate::hibernation::closed;
use crate::recovery::{RecoverySource, Remains};
use crate::{GroupId, GroupServices, NodeServices};

/// How long a node's report is waited for.
const ANSWER_MAX: Scaled = Scaled::from_secs(2);

/// How long a node waits for the end of a session that another has terminated, and how often it looks.
const TERMINATION_MAX: Duration = Duration::from_secs(1);
const TERMINATION_POLL: Duration = Duration::from_millis(2);

/// The ends of transactions that a follower reports.
const ENDS: [StatisticsEvent; 2] = [StatisticsEvent::Commit, StatisticsEvent::Rollback];

impl GroupServices {
    /// Collects what the system relations show of other nodes and groups, for the next statements.
    pub async fn gather(&self) -> Arc<Gathered> {
        let asked_at = self.runtime().unix_micros() + UNIX_EPOCH;
        let group = self.group.log.cluster_id();
        let mut reports = self
            .node_services
            .ask_others(ReportRequest::Activity(group))
            .await;
        for (node, report) in &mut reports {
            self.metrics()
                .reads
                .learn(node.0, std::mem::take(&mut report.reads.replicas));
        }
        // Its clients from before its election are still relayed, so this node follows too.
        reports.push((self.node(), self.node_services.activity(group)));
        let mut gathered = Gathered::default();
        let mut reads = HashMap::new();
        let mut sessions = Vec::new();
        for (node, report) in reports {
            if let Some(cluster) = self.cluster.opened() {
                for (event, count) in ENDS.into_iter().zip(report.reads.ends) {
                    cluster.statistics.add(Owner(0), event, count);
                }
                cluster.statistics.statements.add(report.reads.statements);
            }
            reads.extend(report.reads.sessions);
            let is_listed =
                |process| node == self.node() && self.registry().local(process).is_some();
            sessions.extend(
                report
                    .sessions
                    .into_iter()
                    .filter(|session| !is_listed(session.process)),
            );
            gathered.add(report.clusters, report.system);
        }
        self.registry().learn_reads(asked_at, reads, sessions);
        let catalog = self.catalog();
        let neighbours = &self.group.log.node.neighbours;
        let closed = catalog.clusters.values().filter_map(|cluster| {
            Some((cluster.id, closed::report(&catalog, cluster, neighbours)?))
        });
        gathered.add(closed.collect(), None);
        self.node_services.count_reads(&mut gathered);
        let gathered = Arc::new(gathered);
        *self.gathered.lock() = gathered.clone();
        gathered
    }

    fn report(&self, has_details: bool) -> Option<(ClusterId, ClusterReport)> {
        let manager = self.manager().ok()?;
        self.group.check_term().ok()?;
        let cluster = &manager.cluster;
        let state = cluster.definition().ok()?;
        let details = || ClusterDetails {
            replicas: manager.replicas(),
            jobs: manager.jobs(),
            transactions: open_transactions(
                std::slice::from_ref(cluster),
                &self.registry().views(),
            ),
            differences: cluster
                .replicas
                .handles()
                .iter()
                .flat_map(|member| {
                    member
                        .endpoint
                        .saved_rows()
                        .into_iter()
                        .map(|row| (member.id, row))
                })
                .collect(),
            has_privileges: !state.schema.privileges.is_empty(),
        };
        let report = ClusterReport {
            fencing_index: self.group.fencing_index()?,
            summary: ClusterSummary {
                leader: Some(self.node()),
                replicas: state.replicas.len() as u64,
                in_sync: state.in_sync().count() as u64,
                members: self.group.log.members().into_iter().collect(),
            },
            counts: cluster
                .statistics
                .counts(|table| state.schema.table(table).is_some()),
            prepared_transactions: self
                .group
                .log
                .with_signals(|signals| signals.prepared.all().len()),
            details: has_details.then(details),
        };
        Some((cluster.id, report))
    }
}

impl NodeServices {
    /// Returns the states of the data clusters that have a member here or whose leader answers.
    pub async fn gather_states(
        &self,
        scope: ClusterScope,
    ) -> BTreeMap<ClusterId, Arc<ClusterState>> {
        let own = self
            .parts
            .logs
            .all()
            .into_iter()
            .filter_map(|log| log.cluster());
        let others = self
            .ask_others(ReportRequest::States(scope))
            .await
            .into_iter();
        let told = others.flat_map(|(_, report)| report.states);
        let mut states: Vec<_> = own.chain(told).collect();
        states.extend(self.states(scope, identity).await);
        states.sort_by_key(|state| state.defined_at);
        states.into_iter().map(|state| (state.id, state)).collect()
    }

    /// Returns for each data cluster whose leader answers whether its definitions name a role.
    pub async fn gather_dependents(&self, role: UserId) -> BTreeMap<ClusterId, bool> {
        let others = self
            .ask_others(ReportRequest::Dependents(role))
            .await
            .into_iter();
        let mut all: Vec<_> = others.flat_map(|(_, report)| report.dependents).collect();
        all.extend(self.dependents(role).await);
        // A former leader may answer too, and a yes counts.
        all.sort();
        all.into_iter().collect()
    }

    /// Returns what the members of a data cluster that answer have of it.
    pub(crate) async fn gather_members(&self, cluster: ClusterId) -> Vec<MemberReport> {
        let others = self.ask_others(ReportRequest::Member(cluster)).await;
        let others = others.into_iter().filter_map(|(_, report)| report.member);
        others.chain(self.member(cluster).await).collect()
    }

    /// Interrupts a session that runs on another node, or whose reads do.
    pub async fn interrupt_elsewhere(&self, process: i32, session: &SessionEntry, how: Interrupt) {
        let host = session.elsewhere.as_ref().map(|elsewhere| elsewhere.node);
        let mut nodes: Vec<_> = host.into_iter().chain(session.reader).collect();
        if session.reader.is_some() {
            // A node without a replica sends the session's reads to the members.
            let node = &self.parts.logs.node;
            let catalog = node.catalog();
            if let Some(cluster) = catalog
                .clusters
                .values()
                .find(|cluster| cluster.id.oid() == session.database)
            {
                let members = cluster.group.members().map(|member| member.node);
                nodes.extend(members.filter(|member| !node.neighbours.is_quiet(*member)));
            }
        }
        nodes.sort();
        nodes.dedup();
        join_all(nodes.into_iter().map(async |node| {
            if node == self.parts.logs.node.id() {
                self.interrupt(process, how, host == Some(node)).await;
            } else {
                self.ask(node, ReportRequest::Interrupt(process, how)).await;
            }
        }))
        .await;
        if how == Interrupt::Terminate {
            self.sessions.forget(process);
        }
    }

    /// The process ids of the sessions for whose locks a session waits; 0 for one without an id.
    pub fn blockers(&self, session: &SessionEntry) -> Vec<i32> {
        if let Some(elsewhere) = &session.elsewhere {
            return elsewhere.blockers.clone();
        }
        let led = self.parts.all_led().into_iter();
        let mut clusters = led.chain(
            self.leading(None)
                .and_then(|services| services.cluster.opened().cloned()),
        );
        let cluster = clusters.find(|cluster| cluster.id.oid() == session.database);
        let owners = cluster.map(|cluster| cluster.locks.blockers_of(Owner(session.owner)));
        let process = |owner: Owner| {
            self.sessions
                .process_of(session.database, owner.0)
                .unwrap_or(0)
        };
        owners.into_iter().flatten().map(process).collect()
    }

    /// Answers the request of another node. `None` if it cannot be decoded.
    pub async fn answer_node(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut report = NodeReport::default();
        match msgpack::decode(bytes).ok()? {
            ReportRequest::Activity(group) => report = self.activity(group),
            ReportRequest::States(scope) => report.states = self.states(scope, identity).await,
            ReportRequest::Dependents(role) => report.dependents = self.dependents(role).await,
            ReportRequest::Member(cluster) => report.member = self.member(cluster).await,
            ReportRequest::Load => report.load = Some(NodeCounters::read(self)),
            ReportRequest::SystemEnd => report.system_end = self.parts.logs.system.end(),
            ReportRequest::Interrupt(process, how) => self.interrupt(process, how, true).await,
        }
        msgpack::encode(&report).ok()
    }

    /// Returns the counters of this node or another. `None` if it does not answer.
    pub(crate) async fn ask_load(&self, node: NodeId) -> Option<NodeCounters> {
        if node == self.parts.logs.node.id() {
            return Some(NodeCounters::read(self));
        }
        self.ask(node, ReportRequest::Load).await?.load
    }

    async fn ask_others(&self, request: ReportRequest) -> Vec<(NodeId, NodeReport)> {
        let node = &self.parts.logs.node;
        let catalog = node.catalog();
        let others = catalog.nodes.keys().filter(|id| **id != node.id());
        let answers = join_all(others.map(async |id| Some((*id, self.ask(*id, request).await?))));
        answers.await.into_iter().flatten().collect()
    }

    async fn ask(&self, node: NodeId, request: ReportRequest) -> Option<NodeReport> {
        if self.parts.logs.node.neighbours.is_quiet(node) {
            return None;
        }
        let peers = self.parts.peers.as_ref()?;
        ask_node(&self.parts.runtime, peers, node, request).await
    }

    /// Interrupts the reads of a session on this node and, `with_session`, the session itself.
    async fn interrupt(&self, process: i32, how: Interrupt, with_session: bool) {
        let session = || {
            if with_session {
                self.sessions.local(process)
            } else {
                None
            }
        };
        for found in session().into_iter().chain(self.reads.local(process)) {
            (found.interrupt)(how);
        }
        let runtime = &self.parts.runtime;
        let deadline = runtime.now() + TERMINATION_MAX;
        while how == Interrupt::Terminate && session().is_some() && runtime.now() < deadline {
            runtime.sleep(TERMINATION_POLL).await;
        }
    }

    async fn member(&self, cluster: ClusterId) -> Option<MemberReport> {
        let log = self.parts.logs.wake(cluster).await?;
        let state = log.cluster();
        let remains = Remains {
            member: log.member(),
            state: state.as_deref(),
            first_index: log.first_index(),
            directory: self.parts.host.directory(),
        };
        Some(MemberReport {
            member: log.member(),
            end: log.end(),
            quorum_sets: log.quorum_sets(),
            // A new member that has received nothing yet cannot tell what there was.
            source: match state {
                None if log.voters().is_empty() => RecoverySource::Nothing,
                _ => remains.source(),
            },
        })
    }

    /// Passes the states of the data clusters for which this node answers to `read`.
    async fn states<T>(
        &self,
        scope: ClusterScope,
        read: impl Fn(Arc<ClusterState>) -> T,
    ) -> Vec<T> {
        let led = self.parts.all_led();
        let mut all: Vec<_> = led
            .iter()
            .filter_map(|cluster| cluster.definition().ok())
            .map(&read)
            .collect();
        if scope == ClusterScope::All {
            all.extend(closed::read_states(&self.parts, read).await);
        }
        all
    }

    async fn dependents(&self, role: UserId) -> Vec<(ClusterId, bool)> {
        let names_it = |state: &ClusterState| {
            state
                .schema
                .named_roles()
                .any(|named| named == Role::User(role))
        };
        self.states(ClusterScope::All, |state| (state.id, names_it(&state)))
            .await
    }

    fn activity(&self, asking: GroupId) -> NodeReport {
        let node = self.parts.logs.node.id();
        let mut sessions = self
            .sessions
            .report(node, |session| Some(self.blockers(session)));
        // The others mirror a session at a leader.
        sessions.extend(
            self.reads
                .report(node, |session| session.reader.map(|_| Vec::new())),
        );
        let report = |services: &Arc<GroupServices>| {
            services.report(asking.is_none() || services.group.log.cluster_id() == asking)
        };
        let system = self
            .leading(None)
            .filter(|services| services.group.check_term().is_ok());
        NodeReport {
            reads: self.take_reads(asking),
            sessions,
            clusters: self.all_leading().iter().filter_map(report).collect(),
            system: system.and_then(|services| {
                let manager = services.system_manager().ok()?;
                Some(SystemReport {
                    fencing_index: services.group.fencing_index()?,
                    nodes: manager.nodes.views(),
                    jobs: manager.jobs(),
                })
            }),
            ..NodeReport::default()
        }
    }

    fn take_reads(&self, group: GroupId) -> FollowerReads {
        let following = self
            .following
            .lock()
            .get(&group)
            .and_then(|following| following.upgrade());
        let statistics = following
            .as_ref()
            .and_then(|services| services.cluster.opened())
            .map(|cluster| &cluster.statistics);
        FollowerReads {
            sessions: self.reads.with_statements(),
            ends: ENDS.map(|event| statistics.map_or(0, |statistics| statistics.take(event))),
            statements: statistics
                .map(|statistics| statistics.statements.take())
                .unwrap_or_default(),
            replicas: self.parts.metrics.reads.of_this_node(),
        }
    }

    /// Fills in the reads of each replica, which every node counts for itself.
    fn count_reads(&self, gathered: &mut Gathered) {
        let details = gathered
            .clusters
            .values_mut()
            .filter_map(|cluster| cluster.details.as_mut());
        for replica in details.flat_map(|details| &mut details.replicas) {
            if let Some(id) = replica.id {
                let reads = self.parts.metrics.reads.of_all_nodes(id.0);
                (replica.reads, replica.whole_reads) = (reads.whole + reads.fetched, reads.whole);
            }
        }
    }
}

/// Asks a node for the last entry of its system log. `None` if it does not answer.
pub async fn ask_system_end(
    runtime: &Runtime,
    peers: &Peers,
    node: NodeId,
) -> Option<(Term, Index)> {
    let report = ask_node(runtime, peers, node, ReportRequest::SystemEnd).await?;
    Some(report.system_end)
}

async fn ask_node(
    runtime: &Runtime,
    peers: &Peers,
    node: NodeId,
    request: ReportRequest,
) -> Option<NodeReport> {
    let call = peers.call(node, Service::Report, msgpack::encode(&request).ok()?);
    let answer = runtime.timeout(ANSWER_MAX.get(), call).await.ok()?;
    msgpack::decode(&answer.ok()?).ok()
}
