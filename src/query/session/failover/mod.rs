//! The state with which a session can answer reads on a follower, or survive a failover.

pub(crate) mod request;
mod statements;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::{Error, Result};
use pyql_catalog::User;
use pyql_dispatch::runs_on_follower;
use pyql_expression::effects::Effects;
use pyql_macros::Msgpack;
use pyql_manager::GroupServices;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_replication::cluster::DataCluster;
use pyql_replication::replica::TransactionEffect;
use pyql_types::id::{ClusterId, Index, UserId};
use pyql_types::signal::{HeldLock, Turn};
use serde::{Deserialize, Serialize};

use crate::cursor::Cursors;
use crate::effects::ChannelAction;
use crate::effects::listener::ChannelListener;
use crate::environment::Environment;
use crate::planning::prepared::PreparedStatements;
use crate::session_functions::only_sets;
use crate::settings::parsed::Consistency;
use crate::settings::variables::SessionVariables;
use request::ClientRequest;

/// The transferable state of a session: what another node needs to answer its reads, or to resume
/// it as the next leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SessionState {
    pub(crate) user: UserId,
    /// The data cluster of the session. Unlike its name, the id cannot pass to another database.
    pub cluster: ClusterId,
    /// The name under which the user sees the data cluster.
    pub(crate) database: Arc<str>,
    settings: Vec<(String, String)>,
    initial_settings: Vec<(String, String)>,
    /// Whether the session has temporary objects, which may hide any table. Only the leader knows
    /// them.
    has_temporary: bool,
    /// Whether the session listens on a channel.
    listens: bool,
    pub(crate) channels: Vec<String>,
    pub(crate) locks: Vec<HeldLock>,
}

impl SessionState {
    /// Whether the session needs a leader even while its client is idle.
    pub fn has_signals(&self) -> bool {
        self.listens || !self.locks.is_empty()
    }

    /// Adds a custom setting that a follower has defined, with an empty value.
    pub fn define_setting(&mut self, name: &str) {
        if self.settings.iter().all(|setting| setting.0 != name) {
            self.settings.push((name.to_owned(), String::new()));
        }
    }

    /// Removes the advisory locks and channels, for a session that is about to end.
    pub fn drop_signals(&mut self) {
        (self.listens, self.channels, self.locks) = Default::default();
    }

    /// Whether only the leader can answer the session's reads.
    pub fn needs_leader(&self) -> bool {
        self.has_temporary
    }

    /// Returns the environment in which the session continues on this node.
    pub(crate) fn environment(
        &self,
        services: &Arc<GroupServices>,
        cluster: Arc<DataCluster>,
        user: Arc<User>,
    ) -> Environment {
        let name = self.database.clone();
        let mut env = Environment::new(services.clone(), cluster, user, name, self.variables());
        // The client knows the settings already.
        env.settings.take_reports();
        env
    }

    /// Updates the environment of a follower's read session. Returns `false` if that is not
    /// possible.
    pub(crate) fn apply_to(&self, env: &mut Environment) -> bool {
        let can_follow = !self.needs_leader()
            && self.user == env.identity.user().id
            && self.cluster == env.database.cluster().id;
        if can_follow {
            env.database.rename(self.database.clone());
            env.settings
                .change(&mut env.identity, |variables| *variables = self.variables());
            env.settings.take_reports();
        }
        can_follow
    }

    fn variables(&self) -> SessionVariables {
        SessionVariables::of(&self.settings, &self.initial_settings)
    }
}

/// Tells whether and how a session can be resumed on another node.
pub struct Failover<'a> {
    pub(crate) env: &'a Environment,
    pub(crate) request: &'a ClientRequest,
    pub(crate) prepared: &'a PreparedStatements,
    pub(crate) cursors: &'a Cursors,
    pub(crate) listener: &'a ChannelListener,
}

impl Failover<'_> {
    /// Returns the state that the session has if its transaction is rolled back.
    pub fn state(&self) -> SessionState {
        let env = self.env;
        let variables = env.settings.after_rollback();
        SessionState {
            user: env.identity.user().id,
            cluster: env.database.cluster().id,
            database: env.database.name().clone(),
            settings: variables.values(),
            initial_settings: variables.initial_values(),
            // A session that was not restored may have had some.
            has_temporary: env.database.has_temporary() || self.request.only_answers(),
            listens: self.listener.inbox().is_some(),
            locks: env.effects.held_locks(),
            channels: env.effects.channels(),
        }
    }

    /// Whether the session has state, now or after its commit, that no other leader can restore.
    pub fn is_bound(&self) -> bool {
        let env = self.env;
        let changes_channels = |action: &ChannelAction| !matches!(action, ChannelAction::Notify(_));
        self.request.only_answers()
            || env.database.has_temporary()
            || self.listener.inbox().is_some() && self.notified_upto().is_none()
            || self.prepared.has_any_of_sql()
            || self.cursors.has_holdable()
            || env.settings.depend_on_commit()
            || self.has_unlogged_locks()
            || env.block.is_open() && env.effects.has_commit_action(changes_channels)
    }

    /// Returns the position of the last notification that the session has taken, if it listens.
    pub fn notified_upto(&self) -> Option<Turn> {
        self.listener.notified_upto(&self.env.effects)
    }

    /// Whether the session's advisory locks differ from those in the log.
    pub fn has_unlogged_locks(&self) -> bool {
        self.env.effects.has_unlogged_locks()
    }

    /// Prevents the logged locks from being released when the session is dropped at the end of the
    /// term.
    pub fn keep_locks(&self) {
        self.env.effects.keep_locks();
    }

    /// Whether a provisional answer must reach the client's node before the block is committed,
    /// because another leader could not rebuild the answer from the idempotency record.
    pub fn needs_answer_ahead(&self) -> bool {
        self.request.needs_answer_ahead(self.env)
    }

    /// Whether a transaction has ended in the current request, and no other has changed anything
    /// yet.
    pub fn has_answered_transaction(&self) -> bool {
        self.request.has_ended_transaction() && !self.request.has_changes(self.env)
    }

    /// Whether a follower can run a plan as a read, which changes at most the settings.
    pub fn reads_anywhere(&self, plan: &Plan) -> bool {
        self.suits_follower()
            && !plan.is_copy()
            && (runs_on_follower(plan) && self.suits_isolation(plan) || self.only_sets(plan))
    }

    /// Whether a plan only calls set_config(), in a way that the leader can repeat or need not know.
    fn only_sets(&self, plan: &Plan) -> bool {
        let block = &self.env.block;
        matches!(&plan.statement, Statement::Query(query) if only_sets(query, block.is_explicit()))
            && !plan.needs_session
            && block.steps.has_room()
    }

    /// Whether a follower may run a query at the isolation level of the open block.
    fn suits_isolation(&self, plan: &Plan) -> bool {
        let block = &self.env.block;
        if !block.is_open() || !block.isolation(self.env.settings.parsed()).keeps_snapshot() {
            return true;
        }
        // Tools such as pg_dump begin with other queries, and then copy whole tables. The leader
        // would have to fetch these from a snapshot here.
        let is_of_application = block.has_queried() || !plan.system && !plan.tables.is_empty();
        // Only the leader records the changes with which a write could conflict.
        block.stays_read_only() && is_of_application
    }

    /// Whether a follower can run statements with the session's settings now.
    pub(crate) fn suits_follower(&self) -> bool {
        let parsed = self.env.settings.parsed();
        // The leader ends sessions that seem to be idle for too long.
        let may_be_idle =
            parsed.idle_session_timeout.is_none() && parsed.transaction_timeout.is_none();
        // It also knows what the session has written.
        let is_known = matches!(parsed.consistency, Consistency::Strong | Consistency::Any);
        // Only the leader reaches all replicas.
        let is_any = parsed.replica.is_none();
        let is_suited = may_be_idle && is_known && is_any;
        is_suited && self.env.database.cluster().replicas.readers().is_informed()
    }

    /// Whether a follower can plan the session's statements, and run those that need no replica,
    /// as the leader would now.
    pub fn is_current(&self) -> bool {
        self.suits_follower()
            && self
                .env
                .database
                .cluster()
                .replicas
                .readers()
                .has_current_catalog()
    }

    /// Whether the session's reads may miss acknowledged writes, including its own.
    pub fn accepts_stale_reads(&self) -> bool {
        self.env.settings.parsed().consistency == Consistency::Any
    }

    /// Whether a follower has received, up to the position `received`, every notification for a
    /// session that was acknowledged before the call. These must precede its next answer.
    pub fn has_all_notifications(&self, state: &SessionState, received: Option<Turn>) -> bool {
        if !state.listens {
            return true;
        }
        let cluster = self.env.database.cluster();
        let Some(received) = received else {
            return false;
        };
        if !cluster.replicas.readers().has_current_log() {
            return false;
        }
        let end = Turn(Index(u64::MAX), u64::MAX);
        let later = cluster
            .log
            .with_signals(|signals| signals.between(received, end));
        later.is_some_and(|all| {
            all.iter()
                .all(|notification| !state.channels.contains(&notification.channel))
        })
    }

    /// Counts a read that this node has answered while another one leads.
    pub fn count_follower_read(&self) {
        let metrics = self.env.services.metrics();
        metrics.follower_reads.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whether a transaction of the relayed session with this number was committed after an entry. All
/// its earlier attempts must already be fenced off. Fails if the answer is unknown.
pub async fn has_committed_after(
    services: &GroupServices,
    number: u64,
    after: Index,
) -> Result<bool> {
    let cluster = services.cluster.get()?;
    let found = cluster.log.record_of_session(number, after)?;
    let Some(logged) = found.filter(|last| last.index > after) else {
        return Ok(false);
    };
    if logged.is_of_catalog() {
        return Err(Error::lost_answer());
    }
    let effect = cluster
        .replicas
        .outcomes()
        .effect_of(logged.index, logged.transaction);
    match effect.await? {
        TransactionEffect::Wrote(_) => Ok(true),
        TransactionEffect::Nothing => Ok(false),
        TransactionEffect::Forgotten => Err(Error::lost_answer()),
    }
}
