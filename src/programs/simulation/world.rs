//! The machines of a simulation: how they form a group, crash, and must heal.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_base::runtime::scheduler::Pid;
use pyql_base::runtime::{Runtime, Sleep, TaskSet};
use pyql_catalog::group::Version;
use pyql_catalog::placement::Placement;
use pyql_catalog::{Agent, ClusterState, DatabasePlace, EngineKind, ReplicaLocation, ReplicaState};
use pyql_endpoint::replica_files;
use pyql_manager::admission::NodeRecord;
use pyql_manager::{GroupServices, Groups, Serving};
use pyql_raft::command::{CatalogCommand, Command};
use pyql_raft::testing::{create_cluster, create_user};
use pyql_replication::replica::Replicas;
use pyql_session::SessionState;
use pyql_types::id::{ClusterId, NodeId, UserId};
use uuid::Uuid;

use super::client::{KEYS, WriteMethod, session, session_with, sql};
use super::history::{Effect, Operation};
use super::network::{Message, Network, transport};
use super::process::{AGENT, DATABASE, Process, copy_files};
use super::{Verdict, history};

/// The name of the user and of the first data cluster.
pub(super) const NAME: &str = "lists";
pub(super) const USER: UserId = UserId(Uuid::from_u128(2));
pub(super) const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(3));

/// The time limit for any operation of a group without faults. A lost call is abandoned after 20
/// s.
pub(super) const HEAL_MAX: Duration = Duration::from_secs(30);

/// A user to whom a data cluster is given, so that the clients' user loses its access.
pub(super) const HEIR: UserId = UserId(Uuid::from_u128(7));

/// One data cluster with its history. It shares the machines with its [siblings](World::sibling).
pub(super) struct World {
    pub(super) runtime: Runtime,
    pub(super) cluster: ClusterId,
    pub(super) network: Arc<Mutex<Network>>,
    pub(super) history: Mutex<Vec<Operation>>,
    pub(super) trace: Arc<Mutex<Vec<String>>>,
    /// The next number to append.
    pub(super) items: AtomicU64,
    /// A session at the leader, for which other nodes read.
    pub(super) session: OnceLock<SessionState>,
    /// The same for a session that accepts stale reads.
    pub(super) stale_session: OnceLock<SessionState>,
    directory: PathBuf,
    /// The last process of each machine.
    processes: Arc<Mutex<BTreeMap<u64, Arc<Process>>>>,
    tasks: TaskSet,
}

impl World {
    pub(super) fn new(runtime: &Runtime, directory: &Path) -> World {
        World {
            runtime: runtime.clone(),
            cluster: CLUSTER,
            network: Arc::default(),
            history: Mutex::default(),
            trace: Arc::default(),
            items: AtomicU64::new(1),
            session: OnceLock::new(),
            stale_session: OnceLock::new(),
            directory: directory.to_owned(),
            processes: Arc::default(),
            tasks: TaskSet::new(runtime),
        }
    }

    /// Founds a further data cluster on the same machines. The first of its `voters` leads it.
    pub(super) async fn sibling(&self, name: &str, voters: [u64; 3]) -> Verdict<Arc<World>> {
        let sibling = Arc::new(World {
            cluster: ClusterId(self.runtime.random_uuid()),
            network: self.network.clone(),
            trace: self.trace.clone(),
            processes: self.processes.clone(),
            tasks: self.tasks.clone(),
            ..World::new(&self.runtime, &self.directory)
        });
        let creation = create_cluster(sibling.cluster, name, USER, &voters.map(|voter| (voter, 1)));
        self.change(1, creation).await.unwrap().unwrap();
        sibling.fill(voters[0]).await.map(|()| sibling)
    }

    /// Has the data cluster opened, as clients of all nodes would.
    pub(super) fn note_demand(&self) {
        for process in self.processes.lock().values() {
            if let Some(groups) = process.node.get() {
                groups.parts().logs.demand.note(self.cluster);
            }
        }
    }

    pub(super) fn shut_down(&self) {
        self.processes.lock().clear();
    }

    pub(super) fn note(&self, event: String) {
        tracing::info!("{event}");
        self.trace
            .lock()
            .push(format!("{:?} {event}", self.runtime.now()));
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.runtime.random_u64() % end
    }

    pub(super) fn chance(&self, percent: u64) -> bool {
        percent > 0 && self.below(100) < percent
    }

    pub(super) fn any<T: Copy>(&self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }

    pub(super) fn sleep(&self, millis: u64) -> Sleep {
        self.runtime.sleep(Duration::from_millis(millis))
    }

    /// Starts a task that no crash ends.
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        Pid::default().enter(|| self.tasks.spawn("world", future));
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn() -> bool) -> Verdict {
        let deadline = self.runtime.now() + HEAL_MAX;
        while !holds() {
            if self.runtime.now() > deadline {
                return Err(format!(
                    "waited in vain for {what}: {:?}",
                    self.leaders()
                        .into_iter()
                        .map(|leader| (leader, self.definition(leader).replicas.clone()))
                        .collect::<Vec<_>>()
                ));
            }
            self.sleep(5).await;
        }
        Ok(())
    }

    pub(super) fn machines(&self) -> Vec<u64> {
        self.processes.lock().keys().copied().collect()
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        self.machines()
            .into_iter()
            .filter(|machine| *machine != AGENT)
            .collect()
    }

    pub(super) fn process(&self, machine: u64) -> Arc<Process> {
        self.processes.lock()[&machine].clone()
    }

    pub(super) fn groups(&self, node: u64) -> Arc<Groups> {
        self.process(node)
            .node
            .get()
            .expect("it has started")
            .clone()
    }

    /// The role of a node in the group of the data cluster, if it has a member.
    pub(super) fn serving(&self, node: u64) -> Option<Arc<Serving>> {
        self.process(node).node.get()?.serving(Some(self.cluster))
    }

    /// The services of a node that runs and believes that it leads the data cluster.
    pub(super) fn services(&self, node: u64) -> Option<Arc<GroupServices>> {
        let is_running = !self.process(node).crashed.is_cancelled();
        if !is_running {
            return None;
        }
        self.serving(node)?.services()
    }

    pub(super) fn replicas(&self, leader: u64) -> Option<Arc<Replicas>> {
        Some(self.services(leader)?.cluster.opened()?.replicas.clone())
    }

    /// The data cluster, as a node with a member knows it.
    pub(super) fn definition(&self, node: u64) -> Arc<ClusterState> {
        let log = &self.serving(node).expect("it has a member").log;
        log.state().cluster.clone().expect("it was founded")
    }

    /// Changes the catalog through a node. `None` if that crashes meanwhile.
    pub(super) async fn change(&self, node: u64, command: CatalogCommand) -> Option<Result<()>> {
        let groups = self.groups(node);
        let changed = async move { groups.system.following().admin().change(command).await };
        self.process(node).run(changed.boxed()).await
    }

    /// Asks through a node for a member to be moved. That may be refused.
    pub(super) async fn move_replica(&self, node: u64, from: u64, to: u64) {
        let services = self
            .process(node)
            .pid
            .enter(|| self.groups(node).system.following().clone());
        let id = self.cluster;
        let moved = async move {
            let cluster = services.catalog().cluster(id)?.clone();
            Some(
                services
                    .admin()
                    .move_replica(&cluster, NodeId(from), NodeId(to))
                    .await,
            )
        };
        let moved = self.process(node).run(moved.boxed()).await.flatten();
        self.note(format!(
            "move from {from} to {to}: {:?}",
            moved.map(|result| result.map_err(|error| error.state()))
        ));
    }

    pub(super) fn leaders(&self) -> Vec<u64> {
        self.nodes()
            .into_iter()
            .filter(|node| self.services(*node).is_some())
            .collect()
    }

    /// Waits for any node that believes that it leads.
    pub(super) async fn leader(&self) -> u64 {
        while self.leaders().is_empty() {
            self.note_demand();
            self.sleep(5).await;
        }
        self.any(&self.leaders())
    }

    /// Loses the selected messages from now on.
    pub(super) fn cut(&self, selects: impl Fn(Message) -> bool + Send + 'static) {
        self.network.lock().cuts.push(Box::new(selects));
    }

    /// The directory for the next start of a machine.
    pub(super) fn next_directory(&self, machine: u64) -> (Pid, PathBuf) {
        let start = self
            .processes
            .lock()
            .get(&machine)
            .map_or(0, |process| process.pid.start + 1);
        (
            Pid { machine, start },
            self.directory.join(format!("{machine}.{start}")),
        )
    }

    pub(super) async fn start(self: &Arc<Self>, machine: u64) {
        self.note(format!("start {machine}"));
        let (pid, directory) = self.next_directory(machine);
        let process = Process::new(pid, directory);
        self.processes.lock().insert(machine, process.clone());
        let started = match machine {
            AGENT => process.clone().start_agent().boxed(),
            _ => process
                .clone()
                .start_node(transport(self, false), transport(self, true))
                .boxed(),
        };
        process.run(started).await.expect("it starts");
    }

    /// Stops a process permanently. The next one gets a copy of its files, which no destructor has
    /// touched.
    pub(super) fn crash(&self, machine: u64) {
        let process = self.process(machine);
        if !process.crashed.is_cancelled() {
            self.note(format!("crash {machine}"));
            process.pid.hold(None);
            copy_files(&process.directory, &self.next_directory(machine).1);
            process.crashed.cancel();
        }
    }

    pub(super) fn back_up(&self, machine: u64) {
        copy_files(
            &self.process(machine).directory.join("replicas"),
            &self.directory.join(format!("backup {machine}")),
        );
    }

    /// Crashes a machine and puts back the backup of its replica, or nothing if there is none.
    pub(super) fn go_back(&self, machine: u64) {
        self.crash(machine);
        let directory = self.next_directory(machine).1.join("replicas");
        let current = replica_files::replicas(&directory);
        copy_files(
            &self.directory.join(format!("backup {machine}")),
            &directory,
        );
        // A replica that has moved away may have no log here any more. The node would take that for
        // lost entries, and refuse to start.
        for (cluster, id) in replica_files::replicas(&directory) {
            if !current.contains(&(cluster, id)) {
                replica_files::remove(&self.runtime, &replica_files::path(&directory, cluster, id))
                    .unwrap();
            }
        }
    }

    /// Ends the faults of a machine.
    pub(super) async fn recover(self: &Arc<Self>, machine: u64) {
        let process = self.process(machine);
        if process.crashed.is_cancelled() {
            self.start(machine).await
        } else {
            process.pid.recover()
        }
    }

    /// Ends all faults.
    pub(super) async fn calm(self: &Arc<Self>) {
        self.note("calm".to_owned());
        *self.network.lock() = Network::default();
        for machine in self.machines() {
            self.recover(machine).await;
        }
    }

    /// Starts nodes that all have a replica of empty lists. Node 1 leads both groups.
    pub(super) async fn found(self: &Arc<Self>, nodes: u64) -> Verdict {
        self.found_on(nodes, nodes).await
    }

    /// Like [`World::found`], but only the first `voters` nodes have a replica.
    pub(super) async fn found_on(self: &Arc<Self>, nodes: u64, voters: u64) -> Verdict {
        for node in 1..=nodes {
            self.start(node).await;
        }
        let founder = self.process(1);
        let system = self.groups(1).system.clone();
        self.until("a leader", || system.services().is_some())
            .await?;
        founder
            .run(self.clone().register().boxed())
            .await
            .unwrap()
            .unwrap();
        self.until("all voters", || system.log.voters().len() as u64 == nodes)
            .await?;
        let founders: Vec<_> = (1..=voters).map(|node| (node, 1)).collect();
        let placement = Placement {
            voters: voters as u32,
            ..Placement::default()
        };
        let commands = [
            CatalogCommand::PauseBalancer(true),
            create_user(USER.0.as_u128(), NAME, None),
            create_user(HEIR.0.as_u128(), "heir", None),
            create_cluster(CLUSTER, NAME, USER, &founders),
            CatalogCommand::SetPlacement {
                cluster: CLUSTER,
                placement,
            },
        ];
        // It must not see the default placement.
        founder.pid.hold(Some("balance"));
        for command in commands {
            system
                .log
                .propose(command.into())
                .await
                .unwrap()
                .answer
                .check()
                .unwrap();
        }
        founder.pid.recover();
        self.fill(1).await
    }

    /// Creates the lists of a new data cluster.
    async fn fill(self: &Arc<Self>, leader: u64) -> Verdict {
        self.until("the first leader", || self.services(leader).is_some())
            .await?;
        self.process(leader)
            .run(self.clone().create(leader).boxed())
            .await
            .unwrap()
            .unwrap();
        self.settled().await
    }

    async fn register(self: Arc<Self>) -> Result<()> {
        let services = self.groups(1).system.services().unwrap();
        for node in self.nodes() {
            let name = format!("node{node}:1");
            let peer = self
                .groups(node)
                .parts()
                .peers
                .as_ref()
                .map(|peers| peers.own(name.clone()));
            let record = NodeRecord {
                address: name.clone(),
                name,
                peer,
                replicas: 1,
                memory: 0,
                version: Version::current(),
                zone: None,
                labels: Default::default(),
                timeout_scale: 1,
            };
            services
                .system_manager()?
                .nodes
                .register(NodeId(node), &record)
                .await?;
        }
        Ok(())
    }

    async fn create(self: Arc<Self>, leader: u64) -> Result<()> {
        let services = self.services(leader).unwrap();
        let stale = || session_with(&services, "any").unwrap().failover().state();
        self.stale_session.get_or_init(stale);
        let session = &mut session(&services);
        self.session.get_or_init(|| session.failover().state());
        sql(
            session,
            "CREATE TABLE lists (id int PRIMARY KEY, items text NOT NULL)",
        )
        .await?;
        let rows: Vec<_> = (0..KEYS).map(|key| format!("({key}, '')")).collect();
        sql(
            session,
            &format!("INSERT INTO lists VALUES {}", rows.join(", ")),
        )
        .await
        .map(drop)
    }

    /// Adds the replica of an agent, beside those of the nodes or instead of them.
    pub(super) async fn add_agent(self: &Arc<Self>, embedded: bool) -> Verdict {
        self.add_agent_at(None, embedded).await
    }

    /// Like [`World::add_agent`], for an agent that says where its database is.
    pub(super) async fn add_agent_at(
        self: &Arc<Self>,
        place: Option<DatabasePlace>,
        embedded: bool,
    ) -> Verdict {
        self.start(AGENT).await;
        let services = self.services(1).unwrap();
        let cluster = self.definition(1).id;
        let location = ReplicaLocation::Remote(Agent {
            address: "agent:1".to_owned(),
            engine: EngineKind::Sqlite,
            token: String::new(),
            place,
        });
        let added = async move {
            services
                .cluster
                .add_replica(location, Some(DATABASE), false)
                .await?;
            services
                .group
                .agree(Command::SetEmbedded { cluster, embedded })
                .await
        };
        self.process(1).run(added.boxed()).await.unwrap().unwrap();
        self.settled().await
    }

    /// Whether there is one leader, and all replicas are in sync and have all writes.
    fn is_settled(&self) -> bool {
        let [leader] = self.leaders()[..] else {
            return false;
        };
        let cluster = self.definition(leader);
        let replicas = self.replicas(leader).unwrap();
        let wanted = if cluster.no_embedded {
            1
        } else {
            cluster.assignment.members.len()
                + usize::from(self.cluster == CLUSTER && self.machines().contains(&AGENT))
        };
        cluster.replicas.len() == wanted
            && cluster.replicas.values().all(|replica| {
                replica.state == ReplicaState::InSync && replica.since <= replicas.stable()
            })
            && cluster.last_write <= replicas.stable()
            && !replicas.health.is_stalled()
            && self.nodes().into_iter().all(|node| {
                let catalog = self.groups(node).parts().logs.node.catalog();
                let group = catalog.cluster(self.cluster).map(|cluster| &cluster.group);
                group.is_some_and(|group| {
                    !group.is_moving() && group.assignment == cluster.assignment
                })
            })
    }

    async fn settled(&self) -> Verdict {
        self.until("replicas in sync", || {
            self.note_demand();
            self.is_settled()
        })
        .await?;
        // Leases come with the next deliveries.
        self.sleep(250).await;
        Ok(())
    }

    /// Ends all faults. The history must be linearizable, and the group must heal: take writes,
    /// have all replicas in sync, and answer strong reads on each node that has one, with the same
    /// rows.
    pub(super) async fn judge(self: &Arc<Self>) -> Verdict {
        self.calm().await;
        let deadline = self.runtime.now() + HEAL_MAX;
        while self.runtime.now() < deadline {
            self.settled().await?;
            let leader = self.leader().await;
            let Effect::Appended(_) = self.clone().append(leader, WriteMethod::Point, 0).await
            else {
                continue;
            };
            let Some(lists) = self.read(leader).await else {
                continue;
            };
            (0..KEYS).try_for_each(|key| history::check(&self.history.lock(), key, &lists[key]))?;
            let cluster = self.definition(leader);
            // A repair would hide that replicas have differed.
            if let Some(loser) = cluster
                .replicas
                .values()
                .find(|replica| !replica.diverged_at.is_empty())
            {
                return Err(format!("replicas have differed: {loser:?}"));
            }
            let mut all_answer = true;
            let members = cluster
                .assignment
                .members
                .keys()
                .map(|member| member.node.0);
            if !cluster.no_embedded {
                for node in members {
                    match self.read(node).await {
                        Some(own) if own != lists => {
                            return Err(format!(
                                "replicas differ: {own:?} at {node}, {lists:?} at {leader}"
                            ));
                        }
                        own => all_answer &= own.is_some(),
                    }
                }
            }
            if all_answer {
                return Ok(());
            }
        }
        Err("the group does not heal".to_owned())
    }
}
