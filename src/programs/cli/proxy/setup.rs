//! Creates the users and the data cluster, and lets the databases join. Each step can be repeated,
//! so a start continues where an earlier one was interrupted.

use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::try_join_all;
use pyql_agent::Leadership;
use pyql_auth::password::{self, random_verifier};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::consent;
use pyql_catalog::source::Phase;
use pyql_catalog::{Cluster, ClusterState, ReplicaLocation, ScramVerifier, UserKind};
use pyql_endpoint::directory::{failed, keep};
use pyql_manager::joining::{Applicant, Intent, known_replica};
use pyql_manager::proxies::ProxyIdentity;
use pyql_manager::source::Order;
use pyql_manager::{GroupServices, NodeParts};
use pyql_node::{Node, NodeConfig};
use pyql_session::joining::{self, JoinOptions, StartFlags};
use pyql_types::id::ClusterId;
use serde::{Deserialize, Serialize};

use super::checks::{native_obstacle, of_another_cluster};
use super::database::{Database, is_lasting};
use super::origin::origin;
use super::peers::{Peers, servers_hash};
use super::{Consent, refused};
use crate::agent::encoded;
use crate::explained;
use crate::node::{ADMIN, first_admin, random_password};
use crate::run::print;

/// The file in the data directory with the [`Progress`].
const PROGRESS_FILE: &str = "proxy";

/// The advice for a directory that cannot serve this source. It may hold the only copy of other
/// databases.
pub(super) const OTHER_DIRECTORY: &str =
    "To put pyql in front of your database, give --data a new directory, and keep this directory.";

/// The user of the application if the URL names none.
const DEFAULT_USER: &str = "app";

/// The name of the admin if the application has the usual name.
const OTHER_ADMIN: &str = "pyql_admin";

/// The interval at which a join looks whether its agent has started.
const AGENT_POLL: Duration = Duration::from_millis(100);

/// The pause after a failed join. It doubles with each failure, up to the second value.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time that the leading proxy has to let a new database join, before another proxy takes the
/// leadership for that. New proxies are also kept waiting for at most this time.
const LEADER_PATIENCE: Duration = Duration::from_secs(10);

/// How far the first start has come.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The data cluster. It is stored before any database joins.
    pub(super) cluster: Option<ClusterId>,
    /// Whether the data cluster has taken over the writes of the source.
    pub(super) has_served: bool,
    /// Whether the source was released, after which the proxy never starts again.
    #[serde(default)]
    pub(super) is_released: bool,
    /// The last password of the URL, so that a restart does not undo an ALTER USER.
    password: Option<ScramVerifier>,
    /// The directory's [`origin`] at the last start.
    #[serde(default)]
    pub(super) origin: Option<u64>,
    /// Whether the last start had `--proxies`.
    #[serde(default)]
    pub(super) has_peers: bool,
}

impl Progress {
    pub(super) fn read(data: &Path) -> Result<Progress> {
        let path = data.join(PROGRESS_FILE);
        match std::fs::read(&path) {
            Ok(text) => {
                serde_json::from_slice(&text).map_err(|error| failed("read", &path, &error.into()))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Progress::default()),
            Err(error) => Err(failed("read", &path, &error)),
        }
    }

    /// Records the release of a data cluster's source, if the directory is that of its proxy.
    pub(super) fn note_release(data: &Path, cluster: ClusterId, runtime: &Runtime) -> Result<()> {
        let mut progress = Progress::read(data)?;
        if progress.cluster != Some(cluster) {
            return Ok(());
        }
        progress.is_released = true;
        progress.store(data, runtime)
    }

    fn store(&self, data: &Path, runtime: &Runtime) -> Result<()> {
        let text = serde_json::to_vec(self).map_err(|error| Error::internal(error.to_string()))?;
        keep(runtime, &data.join(PROGRESS_FILE), &text)
    }
}

pub(super) struct Setup<'a> {
    pub(super) source: &'a Database,
    pub(super) mirrors: &'a [Database],
    pub(super) config: &'a NodeConfig,
    pub(super) consent: Consent,
    pub(super) auth_query: Option<&'a str>,
    /// Whether the owner's password follows the server's password, and not the URL's.
    pub(super) follows_own_password: bool,
    pub(super) rejoin: &'a [String],
    /// The findings that the owner has accepted, by flags or on the terminal.
    pub(super) accepted: consent::Consent,
    /// `None` for a proxy that runs alone.
    pub(super) peers: Option<&'a Peers>,
    /// Set once the node has started.
    pub(super) node: Arc<OnceLock<Arc<NodeParts>>>,
    pub(super) runtime: &'a Runtime,
}

/// The name of pyql's admin, which differs from the user of the source's URL.
pub(super) fn admin_name(source: &Database) -> Result<&'static str> {
    let is_taken = source.location.login()?.user.as_deref() == Some(ADMIN);
    Ok(if is_taken { OTHER_ADMIN } else { ADMIN })
}

impl Setup<'_> {
    /// Tells the agents in which term this proxy leads; `None` for a proxy that runs alone.
    pub(super) fn leadership(&self) -> Option<Leadership> {
        self.peers?;
        let node = self.node.clone();
        Some(Arc::new(move |cluster| {
            let log = node.get()?.logs.get(cluster)?;
            // In this order, the term cannot be one in which another node leads.
            let term = log.term();
            (log.is_leader() && log.term() == term).then_some(term)
        }))
    }

    pub(super) fn intent(&self) -> Intent {
        let all = [self.source].into_iter().chain(self.mirrors);
        Intent::Proxy {
            locations: all.map(|given| given.name.clone()).collect(),
            follows_leader: self.peers.is_some(),
        }
    }

    /// Records that this proxy is going to join other proxies, which serve the source already.
    pub(super) fn adopt(&self, id: ClusterId) -> Result<()> {
        let password = self.source.location.login()?.password;
        let progress = Progress {
            cluster: Some(id),
            has_served: true,
            password: password.map(|password| random_verifier(&password, self.runtime)),
            ..Progress::default()
        };
        progress.store(&self.config.data, self.runtime)
    }

    /// Returns when all databases have joined. Fails if a new database never can. A database that is
    /// down, or that has joined before, does not stop the proxy.
    pub(super) async fn run(&self, node: &Node, admin_password: Option<String>) -> Result<()> {
        let mut progress = Progress::read(&self.config.data)?;
        let start = (origin(&self.config.data), self.peers.is_some());
        if (progress.origin, progress.has_peers) != start {
            (progress.origin, progress.has_peers) = start;
            progress.store(&self.config.data, self.runtime)?;
        }
        let is_taking_over = &node.groups.parts().is_taking_over;
        is_taking_over.store(!progress.has_served, Ordering::Relaxed);
        node.groups.system.leader().await;
        // A follower may not have applied the system log yet.
        while let Err(error) = node.groups.parts().logs.node.lease.confirm().await {
            tracing::warn!(%error, "the proxy waits for the other nodes");
            self.runtime.sleep(RETRY_PAUSE).await;
        }
        let id = match progress.cluster {
            Some(id) => id,
            None => self.create(node, admin_password).await?,
        };
        let name = self.source.location.login()?.database;
        node.groups.parts().proxied.get_or_init(|| (id, name));
        if !progress.has_served {
            self.store_progress(id, false)?;
            // The owner has confirmed this with the report.
            let ends_native_mode = native_obstacle(self).await?.is_some();
            self.take_over(node, id).await?;
            if ends_native_mode {
                let services = lead(node, id).await?;
                services
                    .manager()?
                    .source
                    .order(Order::SetNativeMode(false))
                    .await?;
            }
            self.store_progress(id, true)?;
            is_taking_over.store(false, Ordering::Relaxed);
        }
        if !self.follows_own_password
            && let Err(error) = self.update_password(node, id).await
        {
            tracing::warn!(%error, "the user and password of --db may not work on pyql's port");
        }
        self.greet(node, id)?;
        self.join_all(node, id).await
    }

    /// Lets the databases join, and then further proxies.
    async fn join_all(&self, node: &Node, id: ClusterId) -> Result<()> {
        let all = [self.source].into_iter().chain(self.mirrors);
        let mut joining = pin!(try_join_all(
            all.map(|database| self.keep_joining(node, id, database))
        ));
        let joined = self.runtime.timeout(LEADER_PATIENCE, &mut joining).await;
        let has_joined = joined.ok().transpose()?.is_some();
        if self.peers.is_some() {
            node.groups
                .parts()
                .proxy_identity
                .get_or_init(|| ProxyIdentity {
                    database: id.0,
                    servers: servers_hash(self),
                });
        }
        if !has_joined {
            joining.await?;
        }
        Ok(())
    }

    fn store_progress(&self, id: ClusterId, has_served: bool) -> Result<()> {
        let progress = Progress {
            cluster: Some(id),
            has_served,
            origin: origin(&self.config.data),
            has_peers: self.peers.is_some(),
            ..Progress::default()
        };
        progress.store(&self.config.data, self.runtime)
    }

    /// Creates the admin, the application's user, and the data cluster of that user.
    async fn create(&self, node: &Node, admin_password: Option<String>) -> Result<ClusterId> {
        let login = self.source.location.login()?;
        let user = login.user.as_deref().unwrap_or(DEFAULT_USER);
        let admin = admin_name(self.source)?;
        if let Some(password) = first_admin(node, self.runtime, admin, admin_password).await? {
            show_password(admin, &password);
        }
        let services = node.services()?;
        let catalog = services.catalog();
        let owner = match catalog.user_named(user) {
            Some(known) => known.id,
            None => {
                let password = login
                    .password
                    .clone()
                    .unwrap_or_else(|| random_password(self.runtime));
                if login.password.is_none() {
                    show_password(user, &password);
                }
                let verifier = Some(random_verifier(&password, self.runtime));
                services
                    .admin()
                    .create_user(user, None, UserKind::User, verifier)
                    .await?
            }
        };
        if let Some(known) = catalog
            .clusters
            .values()
            .find(|cluster| cluster.owner == owner && cluster.name == login.database)
        {
            return Ok(known.id);
        }
        services
            .admin()
            .create_cluster(&login.database, owner, Some(node.id()), None)
            .await
    }

    /// Fences the source, and makes it the only replica.
    async fn take_over(&self, node: &Node, id: ClusterId) -> Result<()> {
        let applicant = self.applicant(self.source).await;
        let endpoint = applicant.database.unwrap_or_default();
        let services = lead(node, id).await?;
        let manager = services.manager()?;
        let schema = manager.cluster.definition()?.schema.clone();
        if !schema.is_source(endpoint) && (schema.source.is_some() || !schema.tables.is_empty()) {
            let message = format!(
                "{} was used for another database",
                self.config.data.display()
            );
            return Err(refused(message).hint(OTHER_DIRECTORY));
        }
        let options = JoinOptions {
            tables: None,
            embedded: Some(false),
            imports_empty: true,
            consent: self.accepted.clone(),
            ..self.options(applicant)
        };
        let notes = join(node, id, options).await?;
        let state = manager.cluster.definition()?;
        let serves = state
            .schema
            .source
            .as_ref()
            .is_some_and(|source| source.phase == Phase::Serving);
        match known_replica(&state, endpoint) {
            Some(replica) if serves => manager.joins.set_weight(&state, replica.id, 1).await,
            _ => {
                manager.source.order(Order::Detach(Some(endpoint))).await?;
                let error = refused(format!("{} was not taken over", self.source.name));
                Err(error
                    .detail(notes.join("\n"))
                    .hint("It accepts direct writes. Start the proxy again."))
            }
        }
    }

    /// Follows a change of the password in the URL, once the database has accepted it.
    async fn update_password(&self, node: &Node, id: ClusterId) -> Result<()> {
        let login = self.source.location.login()?;
        let (name, password) = match login.user.zip(login.password) {
            Some(credentials) if self.source.applicant().is_some() => credentials,
            _ => return Ok(()),
        };
        let progress = Progress::read(&self.config.data)?;
        if progress
            .password
            .as_ref()
            .is_some_and(|verifier| password::check(&password, verifier))
        {
            return Ok(());
        }
        let system = node.groups.system.following();
        let catalog = system.catalog();
        let owner = entry(node, id)?.owner;
        let user = catalog.user_named(&name).filter(|user| user.id == owner);
        let user =
            user.ok_or_else(|| refused(format!("\"{name}\" does not own the pyql database")))?;
        let verifier = random_verifier(&password, self.runtime);
        if !user
            .verifier
            .as_ref()
            .is_some_and(|verifier| password::check(&password, verifier))
        {
            system.admin().set_password(owner, verifier.clone()).await?;
        }
        let progress = Progress {
            password: Some(verifier),
            ..progress
        };
        progress.store(&self.config.data, self.runtime)
    }

    async fn keep_joining(&self, node: &Node, id: ClusterId, database: &Database) -> Result<()> {
        let mut pause = RETRY_PAUSE;
        while let Err(error) = self.announce(node, id, database).await {
            if error.state() == SqlState::WAS_RELEASED {
                tracing::error!(reason = explained(&error), "a database has not joined");
                break;
            }
            if database.name != self.source.name
                && is_lasting(&error)
                && is_new(node, id, database)?
            {
                return Err(database.cannot_join(&error));
            }
            tracing::error!(
                database = database.name,
                reason = explained(&error),
                "a database has not joined; the proxy keeps trying"
            );
            self.runtime.sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(pause * 2);
        }
        Ok(())
    }

    /// Adds a new mirror, or tells the data cluster the new address of an agent.
    async fn announce(&self, node: &Node, id: ClusterId, database: &Database) -> Result<()> {
        let mut applicant = self.applicant(database).await;
        applicant.replace = self.consent.replace && database.name != self.source.name;
        if !self.needs_join(node, id, database, &applicant).await? {
            database.note_accepted();
            return Ok(());
        }
        // With --replace, the join would take the database from its cluster.
        if database
            .role(self.runtime)
            .await?
            .cluster()
            .is_some_and(|cluster| cluster != id)
        {
            return Err(of_another_cluster(database));
        }
        let is_new = is_new(node, id, database)?;
        let options = JoinOptions {
            start: Some(StartFlags {
                cluster: id.0.to_string(),
                rejoin: self.rejoin.to_vec(),
            }),
            ..self.options(applicant)
        };
        join(node, id, options).await?;
        database.note_accepted();
        if is_new {
            print(&format!(
                "{} has joined as a mirror. `pyql status` shows when it is in sync.\n",
                database.name
            ));
        }
        Ok(())
    }

    /// Whether the log lacks the database as this proxy has it. Among several proxies, waits until this
    /// node has the log, and gives the leader time to let the database join.
    async fn needs_join(
        &self,
        node: &Node,
        id: ClusterId,
        database: &Database,
        applicant: &Applicant,
    ) -> Result<bool> {
        let mut missed_at = None;
        loop {
            let log = node.groups.parts().logs.get(id);
            match log.and_then(|log| Some((log.cluster()?, log.is_leader()))) {
                Some((state, _)) if self.is_logged(&state, database, applicant) => {
                    return Ok(false);
                }
                Some((_, leads)) => {
                    let now = self.runtime.now();
                    let waited = now.since(*missed_at.get_or_insert(now));
                    if self.peers.is_none() || leads || waited >= LEADER_PATIENCE {
                        return Ok(true);
                    }
                }
                None if self.peers.is_none() => {
                    return Err(Error::unavailable("the pyql database is not on this node"));
                }
                None => {}
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    fn is_logged(&self, state: &ClusterState, database: &Database, applicant: &Applicant) -> bool {
        let known = applicant
            .database
            .and_then(|endpoint| known_replica(state, endpoint));
        let Some(ReplicaLocation::Remote(agent)) = known.map(|replica| &replica.location) else {
            return false;
        };
        let is_same = agent.place.as_ref().is_some_and(|place| match self.peers {
            Some(_) => place.follows_leader && place.location == database.name,
            None => {
                !place.follows_leader
                    && agent.address == applicant.address
                    && agent.token == applicant.token
            }
        });
        // Only a join records that --replace is used up, also for a mirror that is older than the flag.
        is_same && !applicant.replace
    }

    /// Waits until the agent of a database has started.
    async fn applicant(&self, database: &Database) -> Applicant {
        loop {
            match database.applicant() {
                Some(applicant) => return applicant.clone(),
                None => self.runtime.sleep(AGENT_POLL).await,
            }
        }
    }

    /// The options of a join that imports nothing.
    fn options(&self, applicant: Applicant) -> JoinOptions {
        JoinOptions {
            applicant,
            tables: Some(Vec::new()),
            embedded: None,
            follow: false,
            consent: consent::Consent::default(),
            imports_empty: false,
            cancel: Default::default(),
            start: None,
        }
    }

    fn greet(&self, node: &Node, id: ClusterId) -> Result<()> {
        let login = self.source.location.login()?;
        let availability = match self.peers {
            Some(_) => "The proxies are highly available once `pyql status` shows three of them.",
            None => {
                "One process is not highly available: while it is down, nobody can write. The guide \"Run a proxy\" shows how to run three."
            }
        };
        print(&format!(
            "pyql proxy is ready. PostgreSQL: {pg}. REST: {scheme}://{http}\n\n  psql postgres://{user}@{pg}/{database}\n\n{availability}\n",
            pg = node.pg,
            scheme = node.tls.scheme(),
            http = node.http,
            user = encoded(login.user.as_deref().unwrap_or(DEFAULT_USER)),
            database = encoded(&entry(node, id)?.name),
        ));
        Ok(())
    }
}

fn show_password(user: &str, password: &str) {
    print(&format!(
        "The password of \"{user}\" is {password}; it is not shown again.\n"
    ));
}

fn entry(node: &Node, id: ClusterId) -> Result<Arc<Cluster>> {
    let catalog = node.groups.parts().logs.node.catalog();
    let dropped = || refused("the proxy's pyql database was dropped").hint(OTHER_DIRECTORY);
    catalog.clusters.get(&id).cloned().ok_or_else(dropped)
}

/// Whether a database, whose agent has started, is no replica of the data cluster yet.
fn is_new(node: &Node, id: ClusterId, database: &Database) -> Result<bool> {
    let endpoint = database
        .applicant()
        .and_then(|applicant| applicant.database);
    Ok(!entry(node, id)?
        .joined
        .contains(&endpoint.unwrap_or_default()))
}

/// Makes this node the leader of the data cluster, since only a leader lets databases join.
async fn lead(node: &Node, id: ClusterId) -> Result<Arc<GroupServices>> {
    let cluster = entry(node, id)?;
    node.groups.parts().logs.demand.note(id);
    if cluster
        .group
        .report
        .leader
        .is_some_and(|leader| leader != node.id())
    {
        node.groups
            .system
            .following()
            .admin()
            .move_leader(&cluster, node.id())
            .await?;
    }
    node.groups.node_services.first_term(id).await
}

async fn join(node: &Node, id: ClusterId, options: JoinOptions) -> Result<Vec<String>> {
    let services = lead(node, id).await?;
    // The source's roles are created with the privileges of this user.
    let catalog = services.catalog();
    let admin = catalog
        .users
        .values()
        .find(|user| user.kind == UserKind::Admin);
    let admin = admin.ok_or_else(|| refused("the cluster has no admin"))?;
    let state = services.manager()?.cluster.definition()?;
    joining::join(&services, admin, &state, options).await
}
