//! Keeps the databases of a running proxy: takes them over, lets them join, and notices when they leave.
//!
//! Each database has a future of its own, so that a server which is down delays no other database.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{LocalBoxFuture, Shared, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pyql_base::error::{Error, Result};
use pyql_catalog::source::Phase;
use pyql_catalog::{Catalog, Replica};
use pyql_manager::proxied::{DatabaseOrder, ProxiedDatabase};
use pyql_node::Node;
use pyql_types::id::ClusterId;

use super::checks::{self, SOURCE_WAIT};
use super::database::is_lasting;
use super::owner::is_created_here;
use super::progress::Progress;
use super::refused;
use super::setup::{RETRY_PAUSE, Settings, Setup, admin_name, entry, show_password};
use crate::explained;
use crate::node::first_admin;
use crate::run::print;

/// How long the import of a new database waits for that of another. The order decides which of two
/// servers keeps the name of a role.
const TURN_MAX: Duration = Duration::from_secs(60);

/// The pause between two checks of a new database that could not be checked at the start.
const LATE_PAUSE: Duration = Duration::from_secs(2);

/// The interval at which a proxy looks whether another has taken a database over. It may soon have to lead.
const PEER_POLL: Duration = Duration::from_millis(100);

/// The start of a database's agents, which begins before the node runs.
pub(super) type AgentStart<'a> = Shared<LocalBoxFuture<'a, Result<()>>>;

/// The databases of a proxy whose node runs.
pub(super) struct Databases<'a> {
    pub(super) settings: &'a Settings<'a>,
    pub(super) node: &'a Node,
    /// Those whose agents may run, by name.
    pub(super) running: RefCell<BTreeMap<String, Rc<Setup<'a>>>>,
    /// The names of those that are being created or dropped.
    busy: RefCell<BTreeSet<String>>,
    import_turn: tokio::sync::Mutex<()>,
}

/// The right to create or drop the database of a name.
pub(super) struct NameClaim<'a> {
    busy: &'a RefCell<BTreeSet<String>>,
    name: String,
}

impl Drop for NameClaim<'_> {
    fn drop(&mut self) {
        self.busy.borrow_mut().remove(&self.name);
    }
}

impl<'a> Databases<'a> {
    pub(super) fn new(
        settings: &'a Settings<'a>,
        node: &'a Node,
        setups: &[Rc<Setup<'a>>],
    ) -> Databases<'a> {
        let running = setups.iter().map(|own| (own.name.clone(), own.clone()));
        Databases {
            settings,
            node,
            running: RefCell::new(running.collect()),
            busy: RefCell::default(),
            import_turn: tokio::sync::Mutex::default(),
        }
    }

    /// Returns only with an error that ends the proxy. `starts` has an element for each of `now`.
    pub(super) async fn run(
        &self,
        (now, starts): (&[Rc<Setup<'a>>], Vec<AgentStart<'_>>),
        later: Vec<Setup<'a>>,
        admin_password: Option<String>,
    ) -> Result<()> {
        let starting = join_all(starts.clone()).then(|_| std::future::pending());
        tokio::select! {
            begun = self.begin(now, admin_password) => begun?,
            () = starting => {}
        }

        let is_alone = now.len() == 1 && later.is_empty();
        let mut tasks = FuturesUnordered::new();
        let mut pending = Vec::new();
        for (setup, agents) in now.iter().zip(starts) {
            let (ready, awaited) = oneshot::channel();
            pending.push(awaited);
            tasks.push(self.attend(setup, agents, ready, is_alone).boxed_local());
        }
        let has_later = !later.is_empty();
        for setup in later {
            tasks.push(self.attend_later(setup).map(Ok).boxed_local());
        }
        let greeting = join_all(pending).map(move |_| self.greet(now, has_later));
        tasks.push(greeting.boxed_local());
        tasks.push(self.remove_unfinished().boxed_local());
        tasks.push(self.keep_retiring().boxed_local());

        let orders = self.node.groups.parts().proxied.take_orders();
        let mut orders = orders.ok_or_else(|| Error::internal("the proxy runs twice"))?;
        loop {
            tokio::select! {
                Some(ended) = tasks.next() => ended?,
                Some((order, reply)) = orders.recv() => {
                    let answered = self.carry_out(order).map(|answer| {
                        let _ = reply.send(answer);
                        Ok(())
                    });
                    tasks.push(answered.boxed_local());
                }
            }
        }
    }

    pub(super) async fn stop_agents(&self) {
        let running = self.running.take();
        join_all(running.values().map(|setup| setup.stop_agents())).await;
    }

    /// `None` if the database is being created or dropped.
    pub(super) fn claim(&self, name: &str) -> Option<NameClaim<'_>> {
        let is_free = self.busy.borrow_mut().insert(name.to_owned());
        is_free.then(|| NameClaim {
            busy: &self.busy,
            name: name.to_owned(),
        })
    }

    pub(super) fn catalog(&self) -> Arc<Catalog> {
        self.node.groups.parts().logs.node.catalog()
    }

    async fn carry_out(&self, order: DatabaseOrder) -> Result<Vec<String>> {
        match order {
            DatabaseOrder::Create(wanted) => Box::pin(self.create(&wanted)).await,
            DatabaseOrder::Drop {
                id,
                claimant,
                force,
            } => Box::pin(self.drop_database(id, claimant, force)).await,
        }
    }

    /// Tells the node about the databases, and creates the users and data clusters that are missing.
    async fn begin(&self, now: &[Rc<Setup<'a>>], admin_password: Option<String>) -> Result<()> {
        let node = self.node;
        let parts = node.groups.parts();
        let runtime = self.settings.runtime;
        for setup in now {
            setup.note_start()?;
        }
        let known = Progress::all(&self.settings.config.data)?;
        for urls in self.settings.given {
            parts.proxied.set(&urls.name, ProxiedDatabase::default());
        }
        for progress in &known {
            self.settings.register(progress);
        }
        let has_served = known.iter().any(|progress| progress.has_served);
        parts.is_taking_over.store(!has_served, Ordering::Relaxed);

        node.groups.system.leader().await;
        // A follower may not have applied the system log yet.
        while let Err(error) = parts.logs.node.lease.confirm().await {
            tracing::warn!(%error, "the proxy waits for the other nodes");
            runtime.sleep(RETRY_PAUSE).await;
        }
        for progress in &known {
            self.drop_released(progress).await?;
        }

        if !has_served && let Some(first) = now.first() {
            let admin = admin_name(&first.source)?;
            if let Some(password) = first_admin(node, runtime, admin, admin_password).await? {
                show_password(admin, &password);
            }
        }
        // In the order of the flags, so that the user of the first server keeps its name.
        for setup in now {
            if !setup.progress()?.has_served {
                setup.create(node, None).await?;
            }
        }
        Ok(())
    }

    /// Serves a database that has passed its checks. `ready` is dropped once clients can use it, or never will.
    async fn attend(
        &self,
        setup: &Setup<'a>,
        agents: AgentStart<'_>,
        ready: oneshot::Sender<()>,
        is_alone: bool,
    ) -> Result<()> {
        let served = async {
            let id = match self.make_ready(setup).await {
                Ok(id) => id,
                Err(error) if is_alone => return Err(error),
                Err(error) => {
                    log_unserved(&setup.name, &error);
                    return Ok(());
                }
            };
            drop(ready);
            match setup.join_all(self.node, id).await {
                Err(_) if entry(self.node, id).is_err() => Ok(()),
                joined => joined,
            }
        };
        let both = async { tokio::try_join!(agents, Box::pin(served)).map(drop) };
        let ended = setup.ended.run_until_cancelled(both).await;
        ended.unwrap_or(Ok(()))
    }

    /// Takes the source over, unless an earlier start has.
    async fn make_ready(&self, setup: &Setup<'a>) -> Result<ClusterId> {
        let node = self.node;
        let progress = setup.progress()?;
        let id = progress.cluster;
        let id = id.ok_or_else(|| Error::internal("the source has no pyql database"))?;
        entry(node, id)?;
        if !progress.has_served {
            let _turn = setup
                .runtime
                .timeout(TURN_MAX, self.import_turn.lock())
                .await;
            setup.take_over(node, id).await?;
        }
        if !setup.follows_own_password
            && progress.creation.is_none()
            && let Err(error) = setup.update_password(node, id).await
        {
            tracing::warn!(database = setup.name, %error, "the user and password of --db may not work on pyql's port");
        }
        Ok(id)
    }

    /// Serves a new database as soon as it passes its checks. Its failure does not end the proxy.
    async fn attend_later(&self, mut setup: Setup<'a>) {
        setup.is_attended = false;
        let mut said = String::new();
        while let Err(error) = Box::pin(self.admit_later(&mut setup)).await {
            // Another proxy may just have begun to take the database over.
            let is_of_peer = self.cluster_of_peer(&setup).is_some();
            if is_lasting(&error) && !is_of_peer {
                return log_unserved(&setup.name, &error);
            }
            if error.message() != said {
                tracing::warn!(database = setup.name, %error, "a database is not served yet; the proxy keeps trying");
                said = error.message().to_owned();
            }
            let pause = if is_of_peer { PEER_POLL } else { LATE_PAUSE };
            setup.runtime.sleep(pause).await;
        }
        let setup = Rc::new(setup);
        let name = setup.name.clone();
        self.running.borrow_mut().insert(name, setup.clone());
        let served = async {
            let id = self.make_ready(&setup).await?;
            let command = setup.psql_command(self.node).unwrap_or_default();
            print(&format!("Database {} is ready.\n\n{command}\n", setup.name));
            setup.join_all(self.node, id).await
        };
        let both = async { tokio::try_join!(setup.start_agents(), Box::pin(served)) };
        if let Some(Err(error)) = setup.ended.run_until_cancelled(both).await {
            log_unserved(&setup.name, &error);
        }
    }

    async fn admit_later(&self, setup: &mut Setup<'a>) -> Result<()> {
        let parts = self.node.groups.parts();
        parts.logs.node.lease.confirm().await?;
        if let Some(id) = self.cluster_of_peer(setup) {
            let state = parts.logs.get(id).and_then(|log| log.cluster());
            let is_served = state.is_some_and(|state| {
                let source = state.schema.source.as_ref();
                let is_given = |replica: &Replica| {
                    let place = replica.place();
                    state.schema.is_source(replica.endpoint)
                        && place.is_some_and(|place| place.location == setup.source.name)
                };
                source.is_some_and(|source| source.phase == Phase::Serving)
                    && state.replicas.values().any(is_given)
            });
            if !is_served {
                return Err(Error::unavailable(
                    "another proxy has a database of this name, and does not serve it from this URL yet",
                ));
            }
            setup.adopt(id)?;
            return setup.note_start();
        }
        for database in setup.all() {
            database.probe(SOURCE_WAIT, setup.runtime).await?;
        }
        checks::before_start(setup).await?;
        setup.note_start()?;
        setup.create(self.node, None).await.map(drop)
    }

    /// The data cluster that another proxy has created under the name of a database.
    fn cluster_of_peer(&self, setup: &Setup<'a>) -> Option<ClusterId> {
        setup.peers?;
        let catalog = self.catalog();
        let mut clusters = catalog.clusters.values();
        let found = clusters.find(|cluster| cluster.name == setup.name)?;
        (!is_created_here(self.node, found)).then_some(found.id)
    }

    /// Says that the proxy is ready. Fails if it has no database, and waits for none.
    fn greet(&self, now: &[Rc<Setup<'a>>], has_later: bool) -> Result<()> {
        let node = self.node;
        let commands = now.iter().filter_map(|setup| setup.psql_command(node));
        let commands: String = commands.collect();
        if commands.is_empty() && !has_later {
            let error = refused("the proxy cannot serve any of its databases");
            return Err(error.hint("The messages above say why."));
        }
        let availability = match self.settings.peers {
            Some(_) => "The proxies are highly available once `pyql status` shows three of them.",
            None => {
                "One process is not highly available: while it is down, nobody can write. The guide \"Run a proxy\" shows how to run three."
            }
        };
        print(&format!(
            "pyql proxy is ready. PostgreSQL: {pg}. REST: {scheme}://{http}\n\n{commands}\n{availability}\n",
            pg = node.pg,
            scheme = node.tls.scheme(),
            http = node.http,
        ));
        Ok(())
    }
}

fn log_unserved(database: &str, error: &Error) {
    let reason = explained(error);
    tracing::error!(
        database,
        reason,
        "the proxy has given up on a database until its next start"
    );
}
