//! Lets a source and its mirrors join their data cluster. Each step can be repeated, so a start
//! continues where an earlier one was interrupted.

use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use pyql_agent::Leadership;
use pyql_auth::password::{self, random_verifier};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable_list;
use pyql_catalog::consent;
use pyql_catalog::server_objects::Approvals;
use pyql_catalog::source::Phase;
use pyql_catalog::{Cluster, ClusterState, EngineKind, ReplicaLocation, UserKind};
use pyql_endpoint::directory::failed;
use pyql_manager::joining::{Applicant, Intent, known_replica};
use pyql_manager::proxied::ProxiedDatabase;
use pyql_manager::proxies::ProxyIdentity;
use pyql_manager::source::Order;
use pyql_manager::{GroupServices, NodeParts};
use pyql_moves::role_id;
use pyql_node::{Node, NodeConfig};
use pyql_session::joining::{self, JoinOptions, StartFlags};
use pyql_source::auth_query::AuthQuery;
use pyql_types::id::ClusterId;
use tokio_util::sync::CancellationToken;

use super::checks::{native_obstacle, of_another_cluster};
use super::database::{Database, is_lasting};
use super::origin::origin;
use super::peers::{Peers, servers_hash};
use super::progress::Progress;
use super::urls::Urls;
use super::{Consent, refused};
use crate::agent::encoded;
use crate::explained;
use crate::node::ADMIN;
use crate::run::print;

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
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time that the leading proxy has to let a new database join, before another proxy takes the
/// leadership for that. New proxies are also kept waiting for at most this time.
const LEADER_PATIENCE: Duration = Duration::from_secs(10);

/// What all databases of a proxy have in common.
pub(super) struct Settings<'a> {
    /// The databases of `--db` and `--mirror`.
    pub(super) given: &'a [Urls],
    pub(super) config: &'a NodeConfig,
    /// The address on which the agents listen.
    pub(super) host: IpAddr,
    pub(super) consent: Consent,
    pub(super) accepted: consent::Consent,
    pub(super) approvals: Arc<Approvals>,
    pub(super) auth_query: Option<&'a str>,
    pub(super) rejoin: &'a [String],
    /// `None` for a proxy that runs alone.
    pub(super) peers: Option<&'a Peers>,
    /// Set once the node has started.
    pub(super) node: Arc<OnceLock<Arc<NodeParts>>>,
    pub(super) runtime: &'a Runtime,
}

/// One database of a proxy: a source and its mirrors.
pub(super) struct Setup<'a> {
    pub(super) settings: &'a Settings<'a>,
    /// The name of the source.
    pub(super) name: String,
    pub(super) source: Database,
    pub(super) mirrors: Vec<Database>,
    /// The file with the [`Progress`].
    pub(super) file: PathBuf,
    pub(super) config: &'a NodeConfig,
    pub(super) consent: Consent,
    pub(super) auth_query: Option<AuthQuery>,
    /// Whether the owner's password follows the server's password, and not the URL's.
    pub(super) follows_own_password: bool,
    /// The findings that the owner has accepted, by flags or on the terminal.
    pub(super) accepted: consent::Consent,
    /// Whether the checks may print a report, and wait for answers on the terminal.
    pub(super) is_attended: bool,
    /// Cancelled when the database leaves the proxy.
    pub(super) ended: CancellationToken,
    pub(super) peers: Option<&'a Peers>,
    pub(super) runtime: &'a Runtime,
}

impl<'a> Settings<'a> {
    pub(super) fn setup(&'a self, urls: &Urls, file: PathBuf) -> Result<Setup<'a>> {
        let database = |url: &String| Ok(Database::new(url)?.with_approvals(&self.approvals));
        let source = database(&urls.source)?;
        let auth_query = self.auth_query_of(&source)?;
        Ok(Setup {
            settings: self,
            name: urls.name.clone(),
            source,
            mirrors: urls.mirrors.iter().map(database).collect::<Result<_>>()?,
            file,
            config: self.config,
            consent: self.consent,
            follows_own_password: auth_query.is_some(),
            auth_query,
            accepted: self.accepted.clone(),
            is_attended: true,
            ended: CancellationToken::new(),
            peers: self.peers,
            runtime: self.runtime,
        })
    }

    /// Like [`Settings::setup`] for a created database, which `--replace` and `--force` do not mean.
    pub(super) fn created_setup(&'a self, urls: &Urls, file: PathBuf) -> Result<Setup<'a>> {
        let mut setup = self.setup(urls, file)?;
        setup.consent.replace = false;
        setup.consent.force = false;
        setup.is_attended = false;
        Ok(setup)
    }

    pub(super) fn urls_of(&self, name: &str) -> Option<&'a Urls> {
        self.given.iter().find(|urls| urls.name == name)
    }

    /// The query of `--auth-query`, which runs in the first `--db` of the source's server.
    fn auth_query_of(&self, source: &Database) -> Result<Option<AuthQuery>> {
        let Some(text) = self.auth_query else {
            return Ok(None);
        };
        let given = self.given.iter().map(|urls| Database::new(&urls.source));
        let given = given.collect::<Result<Vec<_>>>()?;
        let is_postgres = |database: &Database| database.engine.engine() == EngineKind::Postgres;
        if !is_postgres(source) && given.iter().any(is_postgres) {
            return Ok(None);
        }
        let first = given.iter().find(|first| first.server() == source.server());
        let other = first.filter(|first| first.name != source.name);
        Ok(Some(AuthQuery {
            text: Arc::from(text),
            database: other.map(|other| other.engine.source()),
        }))
    }

    /// Writes the progress of a database, and tells the node.
    pub(super) fn store(&self, progress: &Progress) -> Result<()> {
        progress.store(self.runtime)?;
        self.register(progress);
        Ok(())
    }

    /// Tells the node about a database, if the node runs.
    pub(super) fn register(&self, progress: &Progress) {
        let Some(parts) = self.node.get() else {
            return;
        };
        if progress.is_released && self.urls_of(&progress.name).is_none() {
            return;
        }
        let is_ready = progress.is_released || progress.has_served && !progress.is_unfinished();
        let database = ProxiedDatabase {
            id: if progress.is_released {
                None
            } else {
                progress.cluster
            },
            is_ready,
            is_created: progress.creation.is_some(),
            role_origin: progress.role_origin.clone(),
        };
        parts.proxied.set(&progress.name, database);
    }

    /// Removes all that the directory and the node know of a created database.
    pub(super) fn forget(&self, progress: &Progress) -> Result<()> {
        let file = &progress.file;
        let disk = self.runtime.disk();
        let removed = disk.remove(file).and_then(|()| disk.sync_parent(file));
        removed.map_err(|error| failed("remove", file, &error))?;
        if let Some(parts) = self.node.get() {
            parts.proxied.remove(&progress.name);
        }
        Ok(())
    }

    /// The databases of the flags that were not released, each with its data cluster if that has served.
    pub(super) fn unreleased(&self) -> Result<Vec<(&'a Urls, Option<ClusterId>)>> {
        let known = Progress::all(&self.config.data)?;
        let all = self.given.iter().filter_map(|urls| {
            match known.iter().find(|progress| progress.name == urls.name) {
                Some(progress) if progress.is_released => None,
                Some(progress) if progress.has_served => Some((urls, progress.cluster)),
                _ => Some((urls, None)),
            }
        });
        Ok(all.collect())
    }

    /// Lets further proxies join, if they have the same databases. They must leave out the released
    /// databases, which they would take back.
    pub(super) fn admit_proxies(&self) -> Result<()> {
        let first = self.unreleased()?.first().and_then(|(_, id)| *id);
        if let (Some(id), Some(parts), Some(_)) = (first, self.node.get(), self.peers) {
            let identity = ProxyIdentity {
                database: id.0,
                servers: servers_hash(self)?,
            };
            *parts.proxy_identity.lock() = Some(identity);
        }
        Ok(())
    }
}

/// The name of pyql's admin, which differs from the user of the source's URL.
pub(super) fn admin_name(source: &Database) -> Result<&'static str> {
    let is_taken = source.location.login()?.user.as_deref() == Some(ADMIN);
    Ok(if is_taken { OTHER_ADMIN } else { ADMIN })
}

impl Setup<'_> {
    /// The source, and then the mirrors.
    pub(super) fn all(&self) -> impl Iterator<Item = &Database> {
        [&self.source].into_iter().chain(&self.mirrors)
    }

    /// The server's name for the user who owns the data cluster.
    pub(super) fn user(&self) -> Result<String> {
        let user = self.source.location.login()?.user;
        Ok(user.unwrap_or_else(|| DEFAULT_USER.to_owned()))
    }

    pub(super) fn progress(&self) -> Result<Progress> {
        Progress::read(&self.file)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Progress)) -> Result<()> {
        let mut progress = self.progress()?;
        change(&mut progress);
        progress.name.clone_from(&self.name);
        self.settings.store(&progress)
    }

    /// Records with what the database has passed its checks.
    pub(super) fn note_start(&self) -> Result<()> {
        self.update(|progress| {
            progress.server = self.source.server();
            progress.origin = origin(&self.config.data);
            progress.has_peers = self.peers.is_some();
        })
    }

    pub(super) async fn start_agents(&self) -> Result<()> {
        let starts = self.all().map(|database| database.start_agent(self));
        try_join_all(starts).await.map(drop)
    }

    pub(super) async fn stop_agents(&self) {
        join_all(self.all().map(Database::stop_agent)).await;
    }

    /// Removes the directories of the agents, so that a later database of the same name is a new replica.
    pub(super) fn forget_agents(&self) -> Result<()> {
        for database in self.all() {
            let directory = database.agent_directory(&self.config.data);
            let removed = self.runtime.disk().remove_directory(&directory);
            removed.map_err(|error| failed("remove", &directory, &error))?;
        }
        Ok(())
    }

    /// Tells the agents in which term this proxy leads; `None` for a proxy that runs alone.
    pub(super) fn leadership(&self) -> Option<Leadership> {
        self.peers?;
        let node = self.settings.node.clone();
        Some(Arc::new(move |cluster| {
            let log = node.get()?.logs.get(cluster)?;
            // In this order, the term cannot be one in which another node leads.
            let term = log.term();
            (log.is_leader() && log.term() == term).then_some(term)
        }))
    }

    pub(super) fn intent(&self) -> Intent {
        Intent::Proxy {
            locations: self.all().map(|given| given.name.clone()).collect(),
            follows_leader: self.peers.is_some(),
        }
    }

    /// Records that this proxy is going to join other proxies, which serve the source already.
    pub(super) fn adopt(&self, id: ClusterId) -> Result<()> {
        let password = self.source.location.login()?.password;
        self.update(|progress| {
            progress.cluster = Some(id);
            progress.has_served = true;
            progress.password = password.map(|password| random_verifier(&password, self.runtime));
        })
    }

    /// Makes the data cluster take over the writes of the source.
    pub(super) async fn take_over(&self, node: &Node, id: ClusterId) -> Result<()> {
        // The owner has confirmed this with the report.
        let ends_native_mode = native_obstacle(self).await?.is_some();
        self.import(node, id).await?;
        if ends_native_mode {
            let services = lead(node, id).await?;
            services
                .manager()?
                .source
                .order(Order::SetNativeMode(false))
                .await?;
        }
        self.update(|progress| progress.has_served = true)?;
        let is_taking_over = &node.groups.parts().is_taking_over;
        is_taking_over.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Lets the databases join, and then further proxies. Fails if a new database never can. A database
    /// that is down, or that has joined before, does not stop the proxy.
    pub(super) async fn join_all(&self, node: &Node, id: ClusterId) -> Result<()> {
        let joins = self
            .all()
            .map(|database| self.keep_joining(node, id, database));
        let mut joining = pin!(try_join_all(joins));
        let joined = self.runtime.timeout(LEADER_PATIENCE, &mut joining).await;
        let has_joined = joined.ok().transpose()?.is_some();
        self.remember_role_origin(node, id)?;
        self.settings.admit_proxies()?;
        if !has_joined {
            joining.await?;
        }
        Ok(())
    }

    /// Fences the source, and makes it the only replica.
    async fn import(&self, node: &Node, id: ClusterId) -> Result<()> {
        let applicant = self.applicant(&self.source).await;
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
                    .detail(printable_list(&notes))
                    .hint("It accepts direct writes. Start the proxy again."))
            }
        }
    }

    /// Follows a change of the password in the URL, once the database has accepted it.
    pub(super) async fn update_password(&self, node: &Node, id: ClusterId) -> Result<()> {
        let login = self.source.location.login()?;
        let (name, password) = match login.user.zip(login.password) {
            Some(credentials) if self.source.applicant().is_some() => credentials,
            _ => return Ok(()),
        };
        let progress = self.progress()?;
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
        let origin = progress.role_origin.as_ref();
        let is_renamed = origin.is_some_and(|origin| role_id(origin, &name) == owner);
        let user = catalog.users.get(&owner);
        let user = user.filter(|user| user.name == name || is_renamed);
        let user =
            user.ok_or_else(|| refused(format!("\"{name}\" does not own the pyql database")))?;
        let verifier = random_verifier(&password, self.runtime);
        if !user
            .verifier
            .as_ref()
            .is_some_and(|verifier| password::check(&password, verifier))
        {
            // The application uses a generated password, and the server may not even ask for this one.
            if login.is_password_implicit && progress.password.is_none() {
                return Ok(());
            }
            system.admin().set_password(owner, verifier.clone()).await?;
        }
        self.update(|progress| progress.password = Some(verifier))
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
                rejoin: self.settings.rejoin.to_vec(),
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

    /// The line that shows how to connect; `None` unless the proxy serves the database.
    pub(super) fn psql_command(&self, node: &Node) -> Option<String> {
        let progress = self.progress().ok()?;
        if !progress.has_served {
            return None;
        }
        let cluster = entry(node, progress.cluster?).ok()?;
        let catalog = node.groups.parts().logs.node.catalog();
        Some(format!(
            "  psql postgres://{user}@{pg}/{database}\n",
            user = encoded(&catalog.users.get(&cluster.owner)?.name),
            pg = node.pg,
            database = encoded(&cluster.name),
        ))
    }
}

pub(super) fn show_password(user: &str, password: &str) {
    print(&format!(
        "The password of \"{user}\" is {password}; it is not shown again.\n"
    ));
}

pub(super) fn entry(node: &Node, id: ClusterId) -> Result<Arc<Cluster>> {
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
pub(super) async fn lead(node: &Node, id: ClusterId) -> Result<Arc<GroupServices>> {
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
