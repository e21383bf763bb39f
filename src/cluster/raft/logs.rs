//! The logs of all groups of which a node is a member.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use openraft::EntryPayload;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, Scaled};
use pyql_catalog::placement::{Founder, MemberId};
use pyql_types::id::{Boot, ClusterId, Index, NodeId};
use tokio::sync::watch;

use super::catalog_lease::CatalogLease;
use super::clock::ClusterClock;
use super::damaged_members::{Damage, DamagedMembers};
use super::demand::Demand;
use super::local::LocalNode;
use super::message::{LogPosition, Pulse, Question, ShortAnswer};
use super::network::Network;
use super::raft::{Entry, log_id, only_voters};
use super::start::{LogConfig, identify};
use super::state_machine::StateMachine;
use super::store::{self, LogFile, Store, StoredMember};
use super::witness::Witness;
use super::{Log, SHUTDOWN_LIMIT, fatal};

/// The timeout for the members of a group to say who leads it.
const SEEK_MAX: Scaled = Scaled::from_millis(300);

/// The timeout for a closed member to be opened.
const WAKE_MAX: Scaled = Scaled::from_secs(1);

/// The time for which only the first founder of a group campaigns. A restore may wait on its node.
const FIRST_FOUNDER_MAX: Scaled = Scaled::from_secs(3);

/// The logs of a node: that of the system group, and those of the data clusters that are open.
pub struct Logs {
    /// The state that all groups of this node share.
    pub node: Arc<LocalNode>,
    /// The log of the system group, which is always open.
    pub system: Arc<Log>,
    /// The data clusters that must not hibernate now.
    pub demand: Demand,
    pub(super) network: Arc<Network>,
    pub(super) open: watch::Sender<OpenLogs>,
}

/// The open logs of data clusters, by their ids and by the numbers of their members.
#[derive(Default)]
pub(super) struct OpenLogs {
    by_cluster: BTreeMap<ClusterId, Arc<Log>>,
    pub(super) by_number: BTreeMap<u64, Arc<Log>>,
}

impl Logs {
    /// Whether a directory has a log.
    pub fn exist(runtime: &Runtime, directory: &Path) -> bool {
        store::exists(&runtime.disk(), directory)
    }

    /// Opens a node's file and joins the system group. With `single_voter_init`
    /// this node leads that group when the function returns, unless there are other
    /// voters. Fails with XX001 if the whole file is missing or older than the replicas.
    pub fn open(config: LogConfig, runtime: Runtime) -> BoxFuture<'static, Result<Arc<Logs>>> {
        Box::pin(async move {
            let node = open_node(&config, &runtime).await?;
            let network = Network::new(&node, config.transport.clone());
            let member = MemberId::of_system(node.id());
            let system = Log::start(&network, (None, member), node.system.clone(), false).await?;
            let logs = Arc::new(Logs {
                node,
                system,
                demand: Demand::default(),
                network,
                open: watch::Sender::default(),
            });
            logs.watch_node();
            if config.single_voter_init {
                if !logs.system.raft.is_initialized().await.map_err(fatal)? {
                    logs.system.form([config.node]).await?;
                }
                logs.system.lead_alone().await?;
            }
            Ok(logs)
        })
    }

    /// The data clusters and the numbers of the members that have a log here, open or not.
    pub fn stored(&self) -> Vec<(ClusterId, u64)> {
        let members = self.node.file.members().into_iter();
        members
            .map(|member| (member.cluster, member.number))
            .collect()
    }

    /// Whether the member with this number has a log here.
    pub fn has(&self, number: u64) -> bool {
        self.node.file.cluster_of(number).is_some()
    }

    /// Whether the member with this number has no log here, and will never get one.
    pub fn was_deleted(&self, number: u64) -> bool {
        !self.node.file.is_new(number) && !self.has(number)
    }

    /// Whether the member with this number is barred, because this node was rolled back.
    pub fn is_barred(&self, number: u64) -> bool {
        self.node.witness.is_barred(number)
    }

    /// The open log of a data cluster.
    pub fn get(&self, cluster: ClusterId) -> Option<Arc<Log>> {
        self.open.borrow().by_cluster.get(&cluster).cloned()
    }

    /// Waits until the log of a data cluster is open.
    pub async fn opened(&self, cluster: ClusterId) -> Arc<Log> {
        let mut open = self.open.subscribe();
        loop {
            if let Some(log) = open.borrow_and_update().by_cluster.get(&cluster) {
                return log.clone();
            }
            // This object has the sender.
            let _ = open.changed().await;
        }
    }

    /// Returns the log of a data cluster, and has it opened if it is closed.
    pub async fn wake(&self, cluster: ClusterId) -> Option<Arc<Log>> {
        self.stored().iter().find(|stored| stored.0 == cluster)?;
        self.demand.note(cluster);
        self.node
            .runtime
            .timeout(WAKE_MAX.get(), self.opened(cluster))
            .await
            .ok()
    }

    /// The number of open logs, without the system log.
    pub fn open_count(&self) -> usize {
        self.open.borrow().by_cluster.len()
    }

    /// The open logs of data clusters.
    pub fn all(&self) -> Vec<Arc<Log>> {
        self.open.borrow().by_cluster.values().cloned().collect()
    }

    /// Opens the log of a member that the directory has assigned to this node, and creates it if
    /// it is new. Returns `None` if the member was deleted, or is barred or damaged.
    ///
    /// Members must be opened and deleted one at a time, and new ones in the order of their numbers.
    pub fn open_member<'a>(
        &'a self,
        cluster: ClusterId,
        number: u64,
        founders: &'a [Founder],
    ) -> BoxFuture<'a, Result<Option<Arc<Log>>>> {
        Box::pin(async move {
            let LocalNode { file, runtime, .. } = &*self.node;
            let member = MemberId {
                node: self.node.id(),
                number,
            };
            let stored = StoredMember { cluster, number };
            let is_new = file.is_new(number);
            // Each of these members may have forgotten votes or entries. Under its old id it could
            // vote twice in a term, or elect a leader that lacks committed entries.
            if self.node.damaged.has(number)
                || self.node.witness.is_barred(number)
                || !is_new && !file.members().contains(&stored)
            {
                return Ok(None);
            }
            if is_new {
                // A member that is added later starts empty, and gets its membership from the
                // leader.
                let is_founder = founders.iter().any(|founder| founder.member == member);
                let first = is_founder.then(|| first_entry(founders));
                file.create(stored, first.as_ref()).await.map_err(fatal)?;
            }
            let store = Store::open(file, number).await.map_err(fatal)?;
            store.check_vote().map_err(fatal)?;
            let machine = StateMachine::load(runtime, &store).await.map_err(fatal)?;
            #[cfg(debug_assertions)]
            if pyql_base::runtime::Rule::EntrySuffices.is_off() {
                machine.check_roles_in(&self.node.system);
            }
            let ids = (Some(cluster), member);
            let log = Log::start(&self.network, ids, machine.clone(), is_new).await?;
            self.node.clusters.write().insert(cluster, machine);
            self.open.send_modify(|open| {
                open.by_cluster.insert(cluster, log.clone());
                open.by_number.insert(number, log.clone());
            });
            let is_first = is_new
                && founders
                    .first()
                    .is_some_and(|founder| founder.member == member);
            // No leader exists that a campaign could disturb, so the pre-vote is skipped.
            if is_first || log.is_alone() && !log.is_leader() {
                log.campaign(None).await;
            } else if is_new {
                log.election.yield_for(FIRST_FOUNDER_MAX.get());
            }
            Ok(Some(log))
        })
    }

    /// Shuts the log of a member down, if it is open.
    pub async fn close_member(&self, number: u64) {
        let mut closed = None;
        self.open.send_modify(|open| {
            closed = open.by_number.remove(&number);
            open.by_cluster.retain(|_, log| log.member.number != number);
        });
        if let Some(log) = closed {
            if let Some(cluster) = log.cluster_id {
                self.node.clusters.write().remove(&cluster);
            }
            log.shutdown().await;
            if self.node.damaged.has(number) {
                // Its followers would trust it as long as this node answers.
                self.node.note_resignation();
            }
        }
    }

    /// Deletes the log of a member for which the directory has a tombstone.
    pub async fn delete_member(&self, number: u64) -> Result<()> {
        self.close_member(number).await;
        self.node.file.delete(number).await.map_err(fatal)?;
        self.node.damaged.remove(number);
        Ok(())
    }

    /// Asks the members of a data cluster which of them leads. Those that do not lead then check
    /// whether their leader is still there.
    pub async fn seek_leader(&self, cluster: ClusterId) -> Option<(NodeId, LogPosition)> {
        let members = self.node.with_catalog(|catalog| {
            let entry = catalog.cluster(cluster)?;
            Some(entry.group.members().collect::<Vec<_>>())
        });
        let others = members?
            .into_iter()
            .filter(|member| member.node != self.node.id());
        let ask =
            async |member: MemberId| (member.node, self.network.ask(member, Question::Seek).await);
        let mut answers: FuturesUnordered<_> = others.map(ask).collect();
        let found = async {
            while let Some((node, answer)) = answers.next().await {
                if let Some(ShortAnswer::Pulse(Pulse::Leads(position))) = answer {
                    return Some((node, position));
                }
            }
            None
        };
        self.node
            .runtime
            .timeout(SEEK_MAX.get(), found)
            .await
            .ok()?
    }

    /// Stops all logs on this node. The outcome of unanswered proposals is unknown.
    pub async fn shutdown(&self) {
        self.network.tasks.shutdown(SHUTDOWN_LIMIT).await;
        let open = self.open.send_replace(OpenLogs::default()).by_number;
        join_all(
            open.values()
                .chain([&self.system])
                .map(|log| log.shutdown()),
        )
        .await;
        self.node.clusters.write().clear();
        self.node.file.close().await;
    }
}

/// The entry with the first voters of a group. All of them begin with the same one.
fn first_entry(founders: &[Founder]) -> Entry {
    Entry {
        log_id: log_id(0, 0, 0),
        payload: EntryPayload::Membership(only_voters(
            founders.iter().map(|founder| founder.member),
        )),
    }
}

async fn open_node(config: &LogConfig, runtime: &Runtime) -> Result<Arc<LocalNode>> {
    let directory = &config.directory;
    let unreadable = |error: String| unreadable(directory, &error);
    let mut applied = config.at_least.values().filter(|index| **index > Index(0));
    if let Some(applied) = applied.next()
        && !Logs::exist(runtime, directory)
    {
        return Err(lost_entries(directory, *applied, None));
    }
    let node = config.node.0;
    let group = config.group;
    let fresh = config.single_voter_init.then(|| runtime.random_uuid());
    let identity = move |stored| identify(stored, node, group, fresh);
    let (file, identity) = LogFile::open(runtime, directory, identity)
        .await
        .map_err(unreadable)?;
    let damaged = compare_with_replicas(&file, config).await?;
    let boot = Boot(runtime.random_u64());
    let witness = Witness::load(&file, boot).await.map_err(fatal)?;
    let store = Store::open(&file, 0).await.map_err(unreadable)?;
    Ok(Arc::new(LocalNode {
        neighbours: Default::default(),
        lease: CatalogLease::new(runtime),
        clock: ClusterClock::new(runtime),
        system: StateMachine::load(runtime, &store)
            .await
            .map_err(unreadable)?,
        runtime: runtime.clone(),
        identity,
        boot,
        closed_support: runtime.now().into(),
        file,
        witness,
        damaged,
        clusters: Default::default(),
        schema_sizes: Default::default(),
        condition: Default::default(),
    }))
}

/// Returns the members whose logs end before an entry that their replicas have applied. Fails if
/// the reason is that the whole file went back, since the system log has then lost votes too.
async fn compare_with_replicas(file: &LogFile, config: &LogConfig) -> Result<DamagedMembers> {
    let unreadable = |error: String| unreadable(&config.directory, &error);
    let ends = file.ends().await.map_err(unreadable)?;
    let damaged = DamagedMembers::default();
    for (&cluster, &applied) in &config.at_least {
        let end = ends.get(&cluster).copied().unwrap_or(0);
        if applied == Index(0) || applied.0 < end {
            continue;
        }
        if file.generation().await.map_err(unreadable)? < config.generation {
            return Err(lost_entries(&config.directory, applied, Some(end)));
        }
        let Some(newest) = file
            .members()
            .into_iter()
            .rfind(|member| member.cluster == cluster)
        else {
            tracing::warn!(%cluster, "the file of a replica belongs to no log, and is not used");
            continue;
        };
        let damage = Damage {
            cluster,
            reason: format!(
                "the log ends before entry {end}, but its replica has applied entry {applied}"
            ),
            lost_entry: Some(applied),
        };
        damaged.add(newest.number, damage);
    }
    Ok(damaged)
}

/// The error if the log has fewer entries than the replicas have applied. The
/// operator must decide before anything is written. `end` is the index after
/// the last entry; `None` means that there is no log.
fn lost_entries(directory: &Path, at_least: Index, end: Option<u64>) -> Error {
    let location = directory.display();
    let what = match end {
        None => format!("there is no log in {location}"),
        Some(end) => format!("the log in {location} ends before entry {end}"),
    };
    let message = format!(
        "{what}, but replicas beside it have applied entry {at_least}: entries that were \
         acknowledged are lost. Put the log back, or move the replicas' files away to go on without \
         them. Nothing was changed"
    );
    Error::new(SqlState::DATA_CORRUPTED, message)
}

/// The error if the log cannot be opened, with what an operator can do if it is
/// damaged.
fn unreadable(directory: &Path, error: &str) -> Error {
    let location = directory.display();
    fatal(format!(
        "{error}. If a file in {location} is damaged, restore the directory from a backup; without one, \
         move it and the files of the replicas away to start with an empty database"
    ))
}
