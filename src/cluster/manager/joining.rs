//! Adds databases of other processes to data clusters, and removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_catalog::{Agent, ClusterState, EngineKind, Replica, ReplicaLocation, SequenceValues};
use pyql_endpoint::message::DatabaseDescription;
use pyql_endpoint::{AgentEndpoint, Fault};
use pyql_raft::command::Command;
use pyql_remote_endpoint::{CONNECT_MAX, Remote, is_address};
use pyql_types::id::{ClusterId, Index, ReplicaId, UserId};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use super::copies::place_of;
use super::endpoints::{NO_REPLICA, ask_agent, to_agent};
use super::group::GroupHandle;
use super::open_cluster::OpenCluster;

/// An agent that asks to serve a replica, or for which a user asks.
#[derive(Clone)]
pub struct Applicant {
    /// The host and port of the agent's HTTP interface.
    pub address: String,
    /// The token that the agent accepts.
    pub token: String,
    /// The uuid of the agent's database; `None` accepts any database.
    pub database: Option<uuid::Uuid>,
    /// Whether conflicting tables in the database may be moved aside.
    pub replace: bool,
    /// Whether the request comes from an admin, who may learn why nothing answers at the address.
    pub by_admin: bool,
    /// What the flags say about the database.
    pub intent: Intent,
}

/// What the operator has given a database as.
#[derive(Clone)]
pub enum Intent {
    /// An agent brings no tables.
    Mirror,
    /// An agent brings the database's tables, so it is meant to be a source.
    Import,
    /// It is one of a proxy's databases.
    Proxy {
        /// The locations of all its databases, with the source's first.
        locations: Vec<String>,
        /// See [`pyql_catalog::DatabasePlace::follows_leader`].
        follows_leader: bool,
    },
}

impl Intent {
    /// The intent of an agent that is to import these tables; `None` stands for all.
    pub fn of_tables(tables: Option<&[String]>) -> Intent {
        match tables {
            Some([]) => Intent::Mirror,
            _ => Intent::Import,
        }
    }
}

impl Applicant {
    pub(super) fn agent(&self) -> Agent {
        let address = self.address.trim_start_matches("http://");
        Agent {
            address: address.trim_end_matches('/').to_owned(),
            // The agent tells which it is.
            engine: EngineKind::Postgres,
            token: self.token.clone(),
            place: None,
        }
    }
}

/// The timeout for the previous agent of a database to answer. It has usually stopped.
pub(super) const SECOND_MAX: Duration = Duration::from_secs(2);

/// The maximum number of joins of one user that run on a node at the same time. Each holds answers in memory.
const JOINS_PER_USER_MAX: usize = 16;

/// The delay before a user who is not an admin learns that nothing answers at an address, so that
/// closed ports cannot be told from filtered ones. It equals the timeout for connecting.
const UNREACHABLE_AFTER: Duration = CONNECT_MAX.saturating_add(Duration::from_millis(200));

/// The timeout for a source to store the list of the other replicas.
const LIST_MAX: Duration = Duration::from_secs(10);

/// Examines the databases that ask to join, and adds them as replicas.
pub struct JoinManager {
    pub(super) group: Arc<GroupHandle>,
    pub(super) open: Arc<OpenCluster>,
    listed: Mutex<BTreeMap<uuid::Uuid, Listing>>,
}

/// The replicas at the time when a source last stored its list of them, and the index at which the
/// source had entered its state. A source that has left that state may have been emptied or restored.
type Listing = (Vec<ReplicaId>, Option<Index>);

impl JoinManager {
    pub(super) fn new(open: &Arc<OpenCluster>) -> JoinManager {
        JoinManager {
            group: open.group.clone(),
            open: open.clone(),
            listed: Mutex::default(),
        }
    }

    /// Counts a join until the result is dropped. Fails with 57P03, after which agents ask
    /// again, if the user has too many.
    pub fn begin_join(&self, user: UserId) -> Result<OwnedSemaphorePermit> {
        let join_turns = &self.group.parts.join_turns;
        join_turns.retain(|_, turns| Arc::strong_count(turns) > 1);
        let all = || Arc::new(Semaphore::new(JOINS_PER_USER_MAX));
        let account = self.group.catalog().account_of(user);
        let turns = join_turns.entry(account).or_insert_with(all).clone();
        turns.try_acquire_owned().map_err(|_| {
            Error::unavailable(format!(
                "a user can run {JOINS_PER_USER_MAX} joins at a time"
            ))
        })
    }

    /// Adds the database of an agent to a data cluster, as a replica that is then
    /// filled in the background. `found` is what [`JoinManager::examine`] has returned. An
    /// agent that has a replica tells its new address. Fails with 42P07 if the
    /// database has tables with the names of the data cluster's, unless they may be
    /// replaced.
    pub async fn add_agent(
        &self,
        cluster: &ClusterState,
        applicant: &Applicant,
        found: &DatabaseDescription,
    ) -> Result<()> {
        let mut agent = applicant.agent();
        agent.engine = found.engine;
        agent.place = Some(place_of(cluster, applicant, found));
        let is_imported = cluster.schema.is_source(found.database);
        if !is_imported {
            if known_replica(cluster, found.database).is_none() && !applicant.replace {
                refuse_clash(cluster, found)?;
            }
            self.tell_where_to_write(applicant, found).await?;
            let told = self
                .connect(applicant, found)?
                .allow_replace(applicant.replace)
                .await;
            told.map_err(|fault| Error::unavailable(cannot_join(&agent, &fault).message()))?;
        }
        let location = ReplicaLocation::Remote(agent);
        self.open
            .add_replica(location, Some(found.database), is_imported)
            .await?;
        self.listed.lock().await.clear();
        Ok(())
    }

    /// Updates each source's list of the other replicas, from which a release without the nodes
    /// learns who may have later writes. After a failure, the next call tries again.
    pub async fn list_replicas_in_source(&self) -> Result<()> {
        let mut listed = self.listed.lock().await;
        let cluster = self.open.get()?.definition()?;
        let ids: Vec<_> = cluster.replicas.keys().copied().collect();
        listed.retain(|source, _| cluster.schema.is_source(*source));
        for source in cluster
            .schema
            .sources()
            .map(|source| source.database)
            .collect::<Vec<_>>()
        {
            let is_away = cluster.schema.is_shared()
                && cluster.in_sync().all(|replica| replica.endpoint != source);
            let own = cluster.replicas.values().find(|own| own.endpoint == source);
            let listing = (ids.clone(), own.map(|own| own.since));
            if !is_away
                && listed.get(&source) != Some(&listing)
                && self.list_replicas_in(&cluster, source).await?
            {
                listed.insert(source, listing);
            }
        }
        Ok(())
    }

    async fn list_replicas_in(&self, cluster: &ClusterState, source: uuid::Uuid) -> Result<bool> {
        let mut others = Vec::new();
        for replica in cluster.replicas.values() {
            let name = match &replica.location {
                _ if replica.endpoint == source => continue,
                ReplicaLocation::Embedded(node) => format!("the embedded replica on node {node}"),
                ReplicaLocation::Remote(agent) => {
                    format!("the {} mirror {}", agent.engine.name(), replica.endpoint)
                }
            };
            others.push((replica.endpoint, name));
        }
        let remote = self.connect_to_replica(cluster, source)?;
        let handle = self.open.get()?.replicas.source_in(source);
        let transit = handle.map_or(Duration::ZERO, |handle| handle.distance.transit());
        let stored = self
            .group
            .runtime
            .timeout(LIST_MAX + transit, remote.list_replicas(others));
        Ok(matches!(stored.await, Ok(true)))
    }

    /// Where clients write, for the error with which a database refuses other programs.
    pub fn write_location(&self) -> Result<String> {
        let catalog = self.group.catalog();
        let address = catalog
            .nodes
            .get(&self.group.node)
            .map_or("", |node| &node.address);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(format!(
            "database {} of pyql at {host}",
            self.open.get()?.entry()?.name
        ))
    }

    async fn tell_where_to_write(
        &self,
        applicant: &Applicant,
        found: &DatabaseDescription,
    ) -> Result<()> {
        let location = self.write_location()?;
        let remote = self.connect(applicant, found)?;
        // The text only improves an error message, so the join does not depend on it.
        if let Err(fault) = remote.set_write_to(location).await {
            tracing::warn!(%fault, "a database was not told where other programs must write");
        }
        Ok(())
    }

    /// Asks an agent to describe its database. Fails if the database cannot join the data cluster
    /// for a reason other than its tables.
    pub async fn examine(
        &self,
        cluster: &ClusterState,
        applicant: &Applicant,
    ) -> Result<DatabaseDescription> {
        let agent = applicant.agent();
        if !is_address(&agent.address) {
            let message = "the address of the agent is not like host:8081";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let began = self.group.runtime.now();
        let mut described =
            ask_agent(&self.group, cluster.id, agent.clone(), applicant.database).await;
        if described.as_ref().is_err_and(Fault::is_other_database) {
            described = ask_agent(&self.group, cluster.id, agent.clone(), None).await;
        }
        if described.as_ref().is_err_and(Fault::is_unreachable) && !applicant.by_admin {
            let passed = self.group.runtime.now().since(began);
            self.group
                .runtime
                .sleep(UNREACHABLE_AFTER.saturating_sub(passed))
                .await;
        }
        let found = described.map_err(|fault| undescribed(&agent, &fault, applicant.by_admin))?;
        if found.is_unguarded && known_replica(cluster, found.database).is_none() {
            let message = "the database's user may not create triggers, so writes of other programs would be \
                           accepted and then erased: grant TRIGGER, or use `pyql agent --allow-unguarded`";
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        if let Some(expected) = applicant
            .database
            .filter(|database| *database != found.database)
        {
            let message = format!(
                "{} serves database {}, not {expected}",
                agent.address, found.database
            );
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let catalog = self.group.catalog();
        let mut others = catalog
            .clusters
            .values()
            .filter(|other| other.id != cluster.id);
        if let Some(other) = others.find(|other| other.joined.contains(&found.database)) {
            let message = format!(
                "your database is a replica of pyql database \"{}\": remove it there first, or give the two pyql databases different tables with `pyql agent --tables`. \
                 If it is only a copy of that replica, such as a restored dump, run `pyql release --force --db URL` on the copy instead",
                other.name
            );
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        if known_replica(cluster, found.database).is_none() && !applicant.by_admin {
            self.refuse_other_owner(cluster.id, &found)?;
        }
        Ok(found)
    }

    /// Refuses a shard beside the shard of another owner. Both would use the database as the same user.
    fn refuse_other_owner(&self, cluster: ClusterId, found: &DatabaseDescription) -> Result<()> {
        let catalog = self.group.catalog();
        let owner = catalog.cluster(cluster).map(|cluster| cluster.owner);
        let others = catalog
            .clusters
            .values()
            .filter(|cluster| Some(cluster.owner) != owner);
        let of_others: BTreeSet<_> = others.flat_map(|cluster| &cluster.joined).collect();
        if found.shards.iter().any(|shard| of_others.contains(shard)) {
            let message = "the database has a table shard of another owner: only an admin can let them share it";
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        Ok(())
    }

    /// Leaves a database's tables to its owner, if the data cluster that had them does not know it.
    pub async fn release_from(&self, other: ClusterId, applicant: &Applicant) -> Result<()> {
        let remote = to_agent(
            &self.group,
            applicant.agent(),
            applicant.database,
            (other, NO_REPLICA),
        )?;
        remote.release(SequenceValues::default()).await;
        match remote.describe().await {
            Ok(found) if found.cluster.is_none() && found.source_of.is_none() => Ok(()),
            _ => Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the tables of another pyql database were not released; see the agent's log",
            )),
        }
    }

    /// Connects to the agent of a database that need not be a replica.
    pub fn connect(&self, applicant: &Applicant, found: &DatabaseDescription) -> Result<Remote> {
        let agent = Agent {
            engine: found.engine,
            ..applicant.agent()
        };
        to_agent(
            &self.group,
            agent,
            Some(found.database),
            (self.open.get()?.id, NO_REPLICA),
        )
    }

    /// Connects to the agent of an external replica.
    pub fn connect_to_replica(
        &self,
        cluster: &ClusterState,
        database: uuid::Uuid,
    ) -> Result<Remote> {
        match known_replica(cluster, database).map(|replica| &replica.location) {
            Some(ReplicaLocation::Remote(agent)) => to_agent(
                &self.group,
                agent.clone(),
                Some(database),
                (cluster.id, NO_REPLICA),
            ),
            _ => Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("no external replica has the endpoint {database}"),
            )),
        }
    }

    /// Sets whether nodes keep replicas of a data cluster. Existing ones are removed
    /// once an external replica has one in sync.
    pub async fn set_embedded(&self, cluster: &ClusterState, embedded: bool) -> Result<()> {
        if cluster.no_embedded != embedded {
            return Ok(());
        }
        let cluster = cluster.id;
        self.group
            .agree(Command::SetEmbedded { cluster, embedded })
            .await
    }

    /// Removes the replica in the database of an agent from its data cluster.
    pub async fn remove_endpoint(
        &self,
        cluster: &ClusterState,
        endpoint: uuid::Uuid,
    ) -> Result<()> {
        let replica = known_replica(cluster, endpoint).ok_or_else(|| {
            let name = self
                .open
                .get()
                .and_then(|cluster| cluster.entry())
                .map(|entry| entry.name.clone());
            let name = name.unwrap_or_default();
            let message = format!("endpoint {endpoint} was not found in cluster {name}");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })?;
        if let ReplicaLocation::Embedded(node) = replica.location {
            let message = format!("node {node} keeps this replica itself");
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        self.open.remove_replica(replica.id).await
    }

    /// Sets a replica's share of the reads. Fails with 22023 if the weight is out of range, and
    /// with 42704 if the data cluster has no such replica.
    pub async fn set_weight(
        &self,
        cluster: &ClusterState,
        replica: ReplicaId,
        weight: i64,
    ) -> Result<()> {
        let weight = u32::try_from(weight).ok();
        let weight = weight
            .filter(|weight| *weight <= Replica::WEIGHT_MAX)
            .ok_or_else(|| {
                let message = format!("a weight is between 0 and {}", Replica::WEIGHT_MAX);
                Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
            })?;
        let command = Command::SetWeight {
            cluster: cluster.id,
            replica,
            weight,
        };
        self.group.agree(command).await?;
        self.open
            .get()?
            .replicas
            .leases()
            .await_catalog_on_readers()
            .await;
        Ok(())
    }

    /// Makes a PostgreSQL mirror decide first, or with the source's id, the source again. Fails with
    /// 42704 if there is no such replica, and with 55000 if it cannot decide.
    pub async fn promote(&self, cluster: &ClusterState, id: ReplicaId) -> Result<()> {
        let unknown = || {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("replica {id} does not exist"),
            )
        };
        let replica = cluster.replicas.get(&id).ok_or_else(unknown)?;
        cluster.schema.check_open()?;
        let obstacle = if replica.state.needs_repair() {
            "it is not in sync"
        } else if cluster.schema.is_shared() {
            "the tables come from several databases, each of which decides about its own"
        } else if replica.engine != EngineKind::Postgres
            && !cluster.schema.is_source(replica.endpoint)
        {
            "only a PostgreSQL mirror has the definitions of the tables"
        } else {
            let cluster = cluster.id;
            return self
                .group
                .agree(Command::Promote {
                    cluster,
                    replica: id,
                })
                .await;
        };
        let message = format!("replica {id} cannot be promoted: {obstacle}");
        Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ))
    }

    /// Removes a replica without telling its agent, which may start again at any time. Its tables
    /// are then still known as a copy, and do not keep it from joining again.
    pub async fn remove_keeping_tables(&self, replica: ReplicaId) -> Result<()> {
        let member = self.open.get()?.replicas.handle(replica);
        let member = member.ok_or_else(|| Error::unavailable("the replica is not served"))?;
        member.update(|status| status.keeps_tables = true);
        let removed = self.open.remove_replica(replica).await;
        member.update(|status| status.keeps_tables = removed.is_ok());
        removed
    }
}

/// The error for an agent that has not described its database. Only admins learn why nothing
/// answers, since others could explore the nodes' network that way.
fn undescribed(agent: &Agent, fault: &Fault, by_admin: bool) -> Error {
    match fault {
        Fault::PairedElsewhere(_) => {
            let message = format!(
                "the agent at {} cannot join: it belongs to another cluster",
                agent.address
            );
            Error::new(SqlState::PAIRED_ELSEWHERE, message).hint(
                "Remove it there, or stop the agent and remove the file pairing_key from its data directory.",
            )
        }
        Fault::Unreachable(reason) if !by_admin => {
            tracing::warn!(address = agent.address, reason, "an agent cannot join");
            let reason = "no pyql agent with this token is at a permitted address; the leader's log has details";
            cannot_join(agent, &Fault::Unreachable(reason.to_owned()))
        }
        _ => cannot_join(agent, fault),
    }
}

/// The replica that a data cluster has in a database.
pub fn known_replica(cluster: &ClusterState, database: uuid::Uuid) -> Option<&Replica> {
    let mut replicas = cluster.replicas.values();
    replicas.find(|replica| replica.endpoint == database)
}

/// Whether a data cluster has a table whose name is that of a table in a database of
/// this engine.
pub fn has_table(cluster: &ClusterState, name: &str, engine: EngineKind) -> bool {
    let mut tables = cluster.schema.tables.values();
    tables.any(|table| has_name(table, name, engine))
}

/// Whether a database of this engine knows a table by this name.
pub(crate) fn has_name(table: &Table, name: &str, engine: EngineKind) -> bool {
    match engine {
        EngineKind::Sqlite => table.flat_name().eq_ignore_ascii_case(name),
        _ => table.flat_name() == name,
    }
}

/// The tables that a database asks to import, among those that are `chosen` or else among all. A source
/// only brings more tables by name, so that a restart of its agent fences nothing new.
pub fn new_tables(
    cluster: &ClusterState,
    found: &DatabaseDescription,
    chosen: &[String],
) -> Vec<String> {
    let source = cluster.schema.source_in(found.database);
    let wanted = if chosen.is_empty() && source.is_none() {
        &found.tables
    } else {
        chosen
    };
    // A table of an earlier list may have been renamed or dropped through pyql.
    let is_listed = |name: &String| source.is_some_and(|source| source.chosen.contains(name));
    let new = wanted
        .iter()
        .filter(|name| !has_table(cluster, name, found.engine) && !is_listed(name));
    new.cloned().collect()
}

/// Refuses a database with tables that would have to be moved out of the way.
pub(crate) fn refuse_clash(cluster: &ClusterState, found: &DatabaseDescription) -> Result<()> {
    let names = found.tables.iter().map(String::as_str);
    let clashes: Vec<&str> = names
        .filter(|name| has_table(cluster, name, found.engine))
        .collect();
    if clashes.is_empty() {
        return Ok(());
    }
    let moved = match found.engine {
        EngineKind::Sqlite | EngineKind::Mysql => "renamed, with _pyql_kept_ before their names",
        EngineKind::Postgres => "moved to the schema pyql_kept",
    };
    let message = format!(
        "the database has tables of its own named {}; with the option replace they are {moved}",
        clashes.join(", ")
    );
    Err(Error::new(SqlState::DUPLICATE_TABLE, message))
}

fn cannot_join(agent: &Agent, fault: &Fault) -> Error {
    let message = format!("the agent at {} cannot join: {fault}", agent.address);
    Error::new(SqlState::CONNECTION_FAILURE, message)
}
