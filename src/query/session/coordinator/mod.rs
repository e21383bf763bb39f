//! The [`Session`]: it owns the parts of a session, and runs the statements that need all of them.
//!
//! Statements can run other statements, through routines, triggers, EXECUTE or a commit. The files
//! of this folder are that recursion, and only they see the fields of a session.

mod copy;
mod cursors;
mod execute;
mod follower_reads;
mod forwarding;
mod large_object_store;
mod large_objects;
mod maintenance;
mod node;
mod prepared;
mod read_now;
mod resume;
mod routines;
mod running;
mod script;
mod transactions;
mod utility;
mod with_effects;

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_catalog::api_key::ApiKey;
use pyql_catalog::{SYSTEM_CLUSTER, User};
use pyql_dispatch::CopyState;
use pyql_expression::function::older_version;
use pyql_manager::GroupServices;
use pyql_plan::Plan;
use pyql_transaction::notifications::Inbox;
use pyql_transaction::prediction::Lookahead;
use pyql_types::Type;
use pyql_types::settings::Settings;
use pyql_types::signal::Notification;

use crate::activity::{ActivityReporter, SessionActivity};
use crate::control::{Canceller, SessionControl};
use crate::cursor::Cursors;
use crate::database::SessionDatabase;
use crate::effects::listener::ChannelListener;
use crate::environment::Environment;
use crate::failover::Failover;
use crate::failover::request::ClientRequest;
use crate::identity::SessionIdentity;
use crate::planning::SessionPlanner;
use crate::planning::plans::SessionPlanCache;
use crate::planning::prepared::PreparedStatements;
use crate::reply::{Notice, TransactionStatus};
use crate::settings::variables::{REPLICATION_ROLE, ROLE, SessionVariables};
use crate::transaction::block::TransactionBlock;
use crate::transaction::control::TransactionControl;

/// A client's session. It runs one statement at a time. Dropping it rolls its transaction back and
/// releases its locks.
pub struct Session {
    env: Environment,
    request: ClientRequest,
    plans: SessionPlanCache,
    prepared: PreparedStatements,
    cursors: Cursors,
    listener: ChannelListener,
    /// The COPY FROM STDIN whose rows are being received.
    copying: Option<CopyState>,
    /// Dropped last, so that the session is listed as long as it has locks.
    activity: SessionActivity,
}

impl Session {
    /// Opens a session on the data cluster that the user sees under this name.
    /// Fails with 3D000 if there is none. The session has the settings of ALTER DATABASE and
    /// ALTER ROLE, which the client's settings in `startup` override.
    pub fn open(
        services: Arc<GroupServices>,
        user: Arc<User>,
        database: &str,
        startup: &[(String, String)],
    ) -> Result<Session> {
        if database != SYSTEM_CLUSTER {
            services.group.parts.check_taken_over()?;
        }
        let cluster = services.cluster.named(database, &user)?;
        let found = cluster.entry()?;
        services.group.parts.proxied.check_ready(&found)?;
        let mut variables = SessionVariables::default();
        variables.start_limits(services.limits());
        variables.know_user(&user);
        variables.know_locale(found.locale.as_deref());
        let definition = cluster.definition()?;
        if definition.schema.source.is_some() {
            // The applications of an existing database do not expect pyql's limit.
            variables.fix("idle_in_transaction_session_timeout", "0");
        }
        if let Some((text, number)) = older_version(&definition.schema) {
            variables.fix("server_version", &text);
            variables.fix("server_version_num", &number.to_string());
        }
        let catalog = services.catalog();
        variables.start_defaults(catalog.defaults_for(cluster.id, user.id));
        for (name, value) in startup {
            variables.start(name, value)?;
        }
        let name = Arc::from(catalog.name_for(&found, &user));
        let mut env = Environment::new(services, cluster, user, name, variables);
        env.database.requested_name = Arc::from(database);
        let role = env.settings.variables().role();
        env.identity.check_setting(&catalog, ROLE, Some(role))?;
        let replication_role = env.settings.parsed().is_replica.then_some("replica");
        env.identity
            .check_setting(&catalog, REPLICATION_ROLE, replication_role)?;
        Ok(Session::over(env))
    }

    fn over(env: Environment) -> Session {
        Session {
            cursors: Cursors::new(env.control.limits()),
            env,
            request: ClientRequest::default(),
            plans: SessionPlanCache::default(),
            prepared: PreparedStatements::default(),
            listener: ChannelListener::default(),
            copying: None,
            activity: SessionActivity::default(),
        }
    }

    /// Ends the session and rolls back an open transaction.
    pub async fn close(mut self) {
        let open = self.env.block.transaction();
        let had_drawn = open.is_some_and(|transaction| transaction.has_used_sequence());
        self.env.block = TransactionBlock::default();
        if had_drawn {
            let cluster = self.env.database.cluster().clone();
            Box::pin(cluster.log_moved_sequences()).await;
        }
    }

    /// Whether a transaction is open whose lookups take round trips to an external replica.
    pub fn prefetches(&self) -> bool {
        let transaction = self.env.block.transaction();
        transaction.is_some_and(|open| open.cluster.replicas.readers().looks_up_externally())
    }

    /// Lets the open transaction predict its lookups from the parameters of pipelined statements.
    pub fn expect_parameters(&mut self, parameters: &Lookahead) {
        if let Some(transaction) = self.env.block.transaction_mut()
            && !parameters.is_empty()
        {
            transaction.prefetched_mut().predictor.follow(parameters);
        }
    }

    /// Drops the rows that the open transaction has prefetched, unless a pipeline goes on.
    pub fn end_prefetching(&mut self) {
        if let Some(transaction) = self.env.block.transaction_mut() {
            transaction.end_prefetching();
        }
    }

    /// The user, the settings and the other state that statements see.
    pub fn env(&self) -> &Environment {
        &self.env
    }

    /// The data cluster to which the session is connected, with its temporary objects.
    pub fn database(&self) -> &SessionDatabase {
        &self.env.database
    }

    /// The modes and savepoints of the current transaction block.
    pub fn block(&self) -> &TransactionBlock {
        &self.env.block
    }

    /// Cancellation, and the limits on time and memory.
    pub fn control(&self) -> &SessionControl {
        &self.env.control
    }

    /// The cursors that are open, from DECLARE or from routines.
    pub fn cursors(&self) -> &Cursors {
        &self.cursors
    }

    /// What is recorded about the current request, so that a retry does not apply it twice.
    pub fn request(&mut self) -> &mut ClientRequest {
        &mut self.request
    }

    /// Borrows the parts that turn SQL into plans, and keep prepared statements.
    pub fn planner(&mut self) -> SessionPlanner<'_> {
        SessionPlanner {
            plans: &mut self.plans,
            prepared: &mut self.prepared,
            env: &mut self.env,
            request: &self.request,
        }
    }

    /// Borrows the parts that report to `pg_stat_activity`, the log and the metrics.
    pub fn activity(&mut self) -> ActivityReporter<'_> {
        ActivityReporter {
            activity: &mut self.activity,
            env: &mut self.env,
            prepared: &self.prepared,
            request: &self.request,
        }
    }

    /// Borrows the parts that decide whether the session can move to another node.
    pub fn failover(&self) -> Failover<'_> {
        Failover {
            env: &self.env,
            request: &self.request,
            prepared: &self.prepared,
            cursors: &self.cursors,
            listener: &self.listener,
        }
    }

    fn transactions(&mut self) -> TransactionControl<'_> {
        TransactionControl {
            env: &mut self.env,
            request: &mut self.request,
            cursors: &mut self.cursors,
            listener: &mut self.listener,
            activity: &mut self.activity,
        }
    }

    /// Returns the user who has logged in.
    pub fn user(&self) -> &Arc<User> {
        self.env.identity.user()
    }

    /// Returns the current settings for reading and printing values.
    pub fn settings(&self) -> &Arc<Settings> {
        self.env.settings.formats()
    }

    /// What the next ReadyForQuery message reports. An implicit block counts as idle.
    pub fn status(&self) -> TransactionStatus {
        self.env.block.status()
    }

    /// Returns a handle with which another task can cancel the running statement.
    pub fn canceller(&self) -> Canceller {
        self.env.control.canceller()
    }

    /// Plans a statement. `types` has the parameter types that the client specified.
    pub fn plan(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        self.planner().plan(sql, types)
    }

    /// Limits a new session to the statements that an API key may run, whatever its settings and
    /// roles become. The caller checks the key's database. The limit does not move to other nodes
    /// with a [`SessionState`](crate::SessionState).
    pub fn limit_to(&mut self, key: Arc<ApiKey>) {
        self.env.limit_to(key);
    }

    /// Sets `statement_timeout` to this limit, unless it is shorter already.
    pub fn limit_statement_timeout(&mut self, limit: Duration) {
        let Environment {
            settings, identity, ..
        } = &mut self.env;
        if settings
            .parsed()
            .statement_timeout
            .is_none_or(|timeout| timeout > limit)
        {
            let milliseconds = limit.as_millis().to_string();
            settings.change(identity, |variables| {
                variables.fix("statement_timeout", &milliseconds)
            });
        }
    }

    /// Sets a value that the front end provides, such as `max_connections`, for SHOW.
    pub fn set_server_value(&mut self, name: &str, value: &str) {
        self.env.settings.fix(name, value);
    }

    /// Fails if the session's user was dropped or has lost access to the data cluster. Statements
    /// check this themselves; call it before an open portal returns more rows.
    pub fn check_access(&mut self) -> Result<()> {
        self.env.check_access()
    }

    /// Returns the messages since the last call, in order.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.env.notices.take()
    }

    /// Returns the reported settings that have changed since the last call. The
    /// first call returns all of them.
    pub fn take_reports(&mut self) -> Vec<(String, String)> {
        self.env.settings.take_reports()
    }

    /// Returns the inbox for notifications, if the session listens and is between two
    /// transactions.
    pub fn inbox(&self) -> Option<Arc<Inbox>> {
        if self.env.block.is_open() {
            return None;
        }
        self.listener.inbox().cloned()
    }

    /// Returns the notifications to send now. After an error the session must end.
    pub fn take_notifications(&mut self) -> Result<Vec<Arc<Notification>>> {
        if self.env.block.is_open() {
            return Ok(Vec::new());
        }
        let notifications = self.listener.take(&self.env.effects)?;
        if !notifications.is_empty() {
            self.env.check_access()?;
        }
        Ok(notifications)
    }
}

/// Lets the scopes of [`crate::identity`] borrow a whole session.
impl AsMut<SessionIdentity> for Session {
    fn as_mut(&mut self) -> &mut SessionIdentity {
        &mut self.env.identity
    }
}
