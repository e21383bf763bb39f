//! Sessions that answer reads for clients whose session is on the node that leads, and
//! sessions that continue one of an earlier leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_catalog::group::FORMAT_ENCODINGS;
use pyql_dispatch::Dispatch;
use pyql_leader::refused::{dropped, no_access};
use pyql_parser::command::TransactionModes;
use pyql_planner::Plan;
use pyql_types::id::{ClusterId, Index, UserId};
use pyql_types::signal::{HeldLock, Turn};
use serde::{Deserialize, Serialize};

use super::Session;
use super::block::Kind;
use super::effects::{Action, Pending};
use super::parsed::Consistency;
use super::reply::TransactionStatus;
use super::variables::SessionVariables;

/// What another node must know of a session to answer its reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionState {
    user: UserId,
    pub cluster: ClusterId,
    /// The name under which the user sees the data cluster.
    database: Arc<str>,
    settings: Vec<(String, String)>,
    #[serde(default)]
    initial_settings: Vec<(String, String)>,
    /// Whether it has temporary objects, which may hide any table. Only the leader knows them.
    #[serde(default)]
    has_temporary: bool,
    /// Whether it listens. Earlier notifications must then come before an answer.
    #[serde(default)]
    listens: bool,
    #[serde(default)]
    channels: Vec<String>,
    #[serde(default)]
    locks: Vec<HeldLock>,
}

impl SessionState {
    /// The name of the client's encoding, if it was set.
    pub fn encoding(&self) -> Option<&str> {
        let mut all = self.settings.iter().chain(&self.initial_settings);
        Some(&all.find(|(name, _)| name == "client_encoding")?.1)
    }

    /// Whether the session needs a leader even while its client is idle.
    pub fn has_signals(&self) -> bool {
        self.listens || !self.locks.is_empty()
    }

    /// Removes the advisory locks and channels, for a session that is about to end.
    pub fn drop_signals(&mut self) {
        (self.listens, self.channels, self.locks) = Default::default();
    }

    fn needs_leader(&self) -> bool {
        self.has_temporary || self.listens
    }
}

impl Session {
    /// Returns the state of the session if it has changed since the last call.
    pub fn take_state(&mut self) -> Option<SessionState> {
        let has_temporary = self.temporary.is_used();
        self.state_due |=
            std::mem::replace(&mut self.had_temporary, has_temporary) != has_temporary;
        std::mem::take(&mut self.state_due).then(|| self.state())
    }

    /// Returns the state that the session has if its transaction is rolled back.
    pub fn state(&self) -> SessionState {
        let variables = self
            .block
            .outside
            .as_ref()
            .map_or(&self.variables, |(before, _)| before);
        // An older node would ignore the encoding. It leaves a session with temporary objects alone.
        let is_unknown = self.settings().encoding.converts()
            && !self.dispatch.catalog().all_nodes_know(FORMAT_ENCODINGS);
        SessionState {
            user: self.user.id,
            cluster: self.cluster.id,
            database: self.database.clone(),
            settings: variables.values(),
            initial_settings: variables.initial_values(),
            // One that was not restored may have had some.
            has_temporary: self.temporary.is_used() || self.resent.only_answers || is_unknown,
            listens: self.inbox.is_some(),
            locks: self.held_locks(),
            channels: self.effects.state.lock().channels.clone(),
        }
    }

    /// Whether the session has something, now or after its commit, that no other leader can restore.
    pub fn is_bound(&self) -> bool {
        let listens = |it: &Pending| {
            matches!(
                it,
                Pending::Commit {
                    action: Action::Listen(_) | Action::Unlisten(_),
                    ..
                }
            )
        };
        self.resent.only_answers
            || self.temporary.is_used()
            || self.inbox.is_some() && self.heard().is_none()
            || !self.prepared.is_empty()
            || self.cursors.values().any(|it| it.hold)
            || self
                .block
                .outside
                .as_ref()
                .is_some_and(|(before, after)| before != after)
            || self.has_unlogged_locks()
            || self.in_block() && self.effects.state.lock().pending.iter().any(listens)
    }

    /// The modes of the open transaction, which AND CHAIN gives to the next.
    pub fn modes(&self) -> Option<TransactionModes> {
        self.in_block().then_some(self.block.modes)
    }

    /// Continues a session of an earlier leader. A transaction that was open fails with 40001.
    pub async fn resume(
        dispatch: &Arc<Dispatch>,
        number: u64,
        heard: Option<Turn>,
        state: &SessionState,
        (status, modes): (TransactionStatus, Option<TransactionModes>),
    ) -> Result<Session> {
        let catalog = dispatch.catalog();
        let user = catalog
            .users
            .get(&state.user)
            .cloned()
            .ok_or_else(|| no_access(&state.database))?;
        let cluster = if catalog.system_cluster == Some(state.cluster) {
            dispatch.clusters.named(SYSTEM_CLUSTER, &user)?
        } else {
            dispatch
                .clusters
                .get(state.cluster)
                .map_err(|_| dropped())?
        };
        let variables = SessionVariables::of(&state.settings, &state.initial_settings);
        let mut session = Session::over(
            dispatch.clone(),
            cluster,
            user,
            state.database.clone(),
            variables,
        );
        session.take_reports();
        session.resume_locks(number, &state.locks)?;
        session.resume_listening(&state.channels, heard).await?;
        session.seen = session.cluster.replicas.unclaimed();
        if status != TransactionStatus::Idle {
            let error = Error::new(
                SqlState::SERIALIZATION_FAILURE,
                "could not complete the transaction because the leader has changed",
            );
            session.block.kind = Kind::Explicit;
            session.block.modes = modes.unwrap_or_default();
            session.block.failed = status == TransactionStatus::Failed;
            session.block.revoked = Some(error.hint("The transaction might succeed if retried."));
        }
        Ok(session)
    }

    /// How far all replicas of the data cluster have applied the log.
    pub fn stable(&self) -> Index {
        self.cluster.replicas.stable()
    }

    /// Takes note of what [`Session::stable`] returned at the leader.
    pub fn learn_stable(&self, stable: Index) {
        self.cluster.replicas.learn_stable(stable);
    }

    /// Opens a session that answers reads for one at the leader. Returns `None` if
    /// this node has no replica of the data cluster, or the session needs the leader.
    pub fn following(dispatch: &Arc<Dispatch>, state: &SessionState) -> Option<Session> {
        if state.needs_leader() {
            return None;
        }
        let cluster = dispatch.clusters.followed(state.cluster)?;
        let user = dispatch.catalog().users.get(&state.user)?.clone();
        let variables = SessionVariables::of(&state.settings, &state.initial_settings);
        let database = state.database.clone();
        let dispatch = dispatch.clone();
        let cluster = cluster.clone();
        let mut session = Session::over(dispatch, cluster, user, database, variables);
        // The leader has already reported the settings.
        session.take_reports();
        Some(session)
    }

    /// Follows a change of the session at the leader. Returns `false` if a new session is
    /// needed.
    pub fn adopt(&mut self, state: &SessionState) -> bool {
        let is_same =
            !state.needs_leader() && (state.user, state.cluster) == (self.user.id, self.cluster.id);
        if is_same {
            self.database = state.database.clone();
            self.variables = SessionVariables::of(&state.settings, &state.initial_settings);
            self.settings_changed();
            self.take_reports();
        }
        is_same
    }

    /// Whether another node than the leader can run a plan: a read that changes
    /// nothing, outside of a transaction.
    pub fn reads_anywhere(&self, plan: &Plan) -> bool {
        // The leader ends sessions that seem to be idle for too long.
        let may_be_idle = self.parsed.idle_session_timeout.is_none();
        // It also knows what the session has written.
        let is_known = matches!(
            self.parsed.consistency,
            Consistency::Strong | Consistency::Any
        );
        // Only the leader reaches all replicas.
        let is_any = self.parsed.replica.is_none();
        let is_plain = may_be_idle && is_known && is_any && plan.is_stable_query();
        is_plain && self.cluster.replicas.is_informed()
    }

    /// Counts a read that this node has answered while another one leads.
    pub fn count_follower_read(&self) {
        let metrics = self.dispatch.metrics();
        metrics.follower_reads.fetch_add(1, Ordering::Relaxed);
    }
}
