//! Client sessions: user, database, settings, prepared statements and
//! transaction.
//!
//! Front ends decode requests, call the session and encode the results. The
//! code behind the session does not know whether a plan was created from SQL or
//! from PYQL JSON.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod activity;
mod ahead;
mod arrival;
mod audit;
mod block;
mod cancel;
mod constraint;
mod copy;
mod counting;
mod cursor;
mod defaults;
mod deferred;
mod definition;
mod definitions;
mod effects;
mod fetch;
mod following;
pub mod joining;
mod limit;
mod listing;
mod logged;
mod modes;
mod monitor;
mod names;
mod notices;
mod notifications;
mod ownership;
mod parsed;
mod planning;
mod plans;
mod prepared;
mod procedures;
mod quantity;
mod read_now;
mod receipt;
mod repeat;
mod reply;
mod restricted;
mod role;
mod role_changes;
mod routines;
mod running;
mod script;
mod script_control;
mod session_functions;
mod signals;
mod trace;
mod transaction;
mod tuning;
mod two_phase;
mod users;
mod utility;
mod value;
mod variables;
mod with_effects;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{Kept, Limits};
use pyql_base::runtime::Instant;
use pyql_catalog::User;
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::authors::Authors;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::Schema;
use pyql_dispatch::Dispatch;
use pyql_dispatch::evaluate::copy::Copying;
use pyql_dispatch::presence::Present;
use pyql_expression::context::{Calling, Context, FOLDING_UNITS, RandomState};
use pyql_leader::channels::Inbox;
use pyql_leader::cluster::DataCluster;
use pyql_leader::sequence::{Drawn, OwnSequences, SessionSequences};
use pyql_leader::temporary::Temporary;
use pyql_leader::transaction::WaitLimits;
use pyql_parser::call_stack::Frame;
use pyql_parser::parse::Parameterized;
use pyql_planner::Plan;
use pyql_planner::interpreter::Programs;
use pyql_planner::statement::Statement;
use pyql_system::PreparedView;
pub use pyql_system::work::Client;
use pyql_types::Value;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::Index;
use pyql_types::receipt::Relayed;
use pyql_types::settings::Settings;
use pyql_types::signal::Turn;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

pub use ahead::has_committed_after;
use arrival::hiding::Hiding;
pub use audit::LOGGED_STATEMENTS;
use block::{Block, Resent};
use cancel::Cancel;
pub use cancel::Canceller;
use counting::Counting;
use cursor::{Budget, Cursor};
pub use defaults::checked_default;
use effects::{LockStep, OwnEffects};
pub use following::SessionState;
pub use logged::LoggedStatements;
use monitor::Observer;
use parsed::ParsedSettings;
use plans::Plans;
use prepared::Prepared;
pub use repeat::Recalled;
pub use reply::{Notice, Reply, Tag, TransactionStatus};
pub use trace::SPANS;
use variables::{LOG_STATEMENT, REPLICATION_ROLE, SessionVariables};

/// A client's session. It runs one statement at a time.
pub struct Session {
    dispatch: Arc<Dispatch>,
    cluster: Arc<DataCluster>,
    /// The user who has logged in.
    user: Arc<User>,
    /// The role with whose rights statements run now.
    actor: Arc<Actor>,
    /// The role of the running function with SECURITY DEFINER.
    definer: Option<Role>,
    /// Those who have written the stored code that is running.
    authors: Authors,
    /// See [`restricted`].
    is_restricted: bool,
    database: Arc<str>,
    variables: SessionVariables,
    /// A copy of the variables for expression contexts. It is created when it
    /// is first needed.
    shared_variables: OnceLock<Arc<SessionVariables>>,
    /// The settings for reading and printing values. Like `parsed`, they are
    /// parsed from the variables by [`Session::settings_changed`].
    settings: Arc<Settings>,
    parsed: ParsedSettings,
    drawn: Arc<Drawn>,
    temporary: Arc<Temporary>,
    /// Whether there were temporary objects at the last [`Session::take_state`].
    had_temporary: bool,
    /// Whether the running statement has changed a sequence and this is not
    /// logged yet.
    used_sequence: Arc<AtomicBool>,
    block: Block,
    effects: OwnEffects,
    /// `None` unless the session listens on a channel.
    inbox: Option<Arc<Inbox>>,
    /// Up to which turn it has taken its notifications.
    heard: Option<Turn>,
    plans: Plans,
    /// A reused buffer for replacing literals in a statement by parameters.
    parameterized: Parameterized,
    prepared: HashMap<String, Prepared>,
    /// Statements that the client prepared by Parse messages, for
    /// `pg_prepared_statements`.
    listed_statements: BTreeMap<String, PreparedView>,
    cursors: HashMap<String, Cursor>,
    cursors_opened: u64,
    cursor_budget: Budget,
    copying: Option<Copying>,
    /// The deadline of the COPY that is about to begin.
    copy_deadline: Option<Instant>,
    notices: Vec<Notice>,
    /// The size of those that scripts have raised.
    notice_bytes: usize,
    programs: Arc<Programs>,
    /// The number of routines that are running, and of those that triggers have called.
    call_depth: u32,
    trigger_depth: u32,
    /// The innermost routine or DO block that is running.
    frame: Option<Arc<Frame>>,
    /// What routines have done to advisory locks in the client's statement.
    lock_steps: Vec<LockStep>,
    /// Whether the running script may end the transaction.
    may_commit: bool,
    /// Whether a script has committed changes in the client's last statement.
    has_committed_part: bool,
    /// When the client's statement began, while it may call routines.
    statement_time: Option<i64>,
    /// Hashes of the settings, with their names, as the client knows them.
    reported: Vec<u64>,
    reports_due: bool,
    /// Whether the settings have changed since [`Session::take_state`].
    state_due: bool,
    cancel: Arc<Cancel>,
    /// The limits on memory and temporary files for the session's statements.
    limits: Arc<Limits>,
    /// The last log entry that this session has seen, for reads with `session`
    /// consistency.
    seen: Index,
    /// Lists the session in `pg_stat_activity` until it is dropped.
    present: Option<Present>,
    /// The number of statements that it has run.
    statements: u64,
    counting: Counting,
    hiding: Hiding,
    /// The current request, if the client is at another node.
    relayed: Option<Relayed>,
    resent: Resent,
}

impl Session {
    /// Opens a session on the data cluster that the user sees under this name.
    /// Fails with 3D000 if there is none. `startup` has the settings from the
    /// startup message.
    pub fn open(
        dispatch: Arc<Dispatch>,
        user: Arc<User>,
        database: &str,
        startup: &[(String, String)],
    ) -> Result<Session> {
        Session::open_with(dispatch, user, database, startup, false)
    }

    /// The same, with `has_defaults` also with the settings of ALTER DATABASE and ALTER ROLE.
    pub fn open_with(
        dispatch: Arc<Dispatch>,
        user: Arc<User>,
        database: &str,
        startup: &[(String, String)],
        has_defaults: bool,
    ) -> Result<Session> {
        let cluster = dispatch.clusters.named(database, &user)?;
        let found = cluster.definition()?;
        let mut variables = SessionVariables::default();
        variables.start_limits(dispatch.limits());
        variables.know_user(&user);
        let catalog = dispatch.catalog();
        // No user escapes the log by choosing another interface.
        let defaults = catalog.defaults_for(cluster.id, user.id);
        variables
            .start_defaults(defaults.filter(|(name, _)| has_defaults || name == LOG_STATEMENT));
        for (name, value) in startup {
            variables.start(name, value)?;
        }
        let name = Arc::from(catalog.name_for(&found, &user));
        let session = Session::over(dispatch, cluster, user, name, variables);
        session.check_role("role", Some(session.variables.role()))?;
        session.check_role(
            REPLICATION_ROLE,
            session.parsed.is_replica.then_some("replica"),
        )?;
        Ok(session)
    }

    fn over(
        dispatch: Arc<Dispatch>,
        cluster: Arc<DataCluster>,
        user: Arc<User>,
        database: Arc<str>,
        variables: SessionVariables,
    ) -> Session {
        let settings = Arc::new(variables.settings());
        let cancel = Arc::<Cancel>::default();
        let cancelled = cancel.clone();
        let limits = Limits::new(dispatch.limits().clone(), move || cancelled.is_unwanted());
        let limits = limits.of_user(&user.name);
        variables.apply_limits(&limits);
        let limits = Arc::new(limits);
        let observer = Observer {
            dispatch: dispatch.clone(),
            cluster: cluster.clone(),
            user: user.clone(),
        };
        let roles = Roles::of(&dispatch.catalog(), cluster.id, user.id);
        let mut session = Session {
            actor: Actor::system(),
            definer: None,
            authors: Authors::default(),
            is_restricted: false,
            temporary: Arc::new(Temporary::new(&cluster, &limits)),
            had_temporary: false,
            effects: OwnEffects::new(observer, None),
            inbox: None,
            heard: None,
            dispatch,
            cluster,
            user,
            database,
            parsed: ParsedSettings::of(&variables),
            variables,
            shared_variables: OnceLock::new(),
            settings,
            drawn: Arc::default(),
            used_sequence: Arc::default(),
            block: Block::default(),
            plans: Plans::default(),
            parameterized: Parameterized::default(),
            prepared: HashMap::new(),
            listed_statements: BTreeMap::new(),
            cursors: HashMap::new(),
            cursors_opened: 0,
            cursor_budget: Budget::new(&limits),
            copying: None,
            copy_deadline: None,
            notices: Vec::new(),
            notice_bytes: 0,
            programs: Arc::default(),
            call_depth: 0,
            trigger_depth: 0,
            frame: None,
            lock_steps: Vec::new(),
            may_commit: false,
            has_committed_part: false,
            statement_time: None,
            reported: Vec::new(),
            reports_due: true,
            state_due: true,
            cancel,
            limits,
            seen: Index(0),
            present: None,
            statements: 0,
            counting: Counting::default(),
            hiding: Hiding::default(),
            relayed: None,
            resent: Resent::default(),
        };
        session.choose_actor(&roles);
        session
    }

    /// Sets a value that the front end provides, such as `max_connections`, for
    /// SHOW.
    pub fn set_server_value(&mut self, name: &str, value: &str) {
        self.variables.fix(name, value);
        self.shared_variables = OnceLock::new();
    }

    /// Creates the context for expressions of a statement that begins now.
    fn context(&self, schema: &Arc<Schema>) -> Arc<Context> {
        let own = self.block.sequences();
        self.context_with(schema, own)
    }

    fn context_with(&self, schema: &Arc<Schema>, own: Option<Arc<OwnSequences>>) -> Arc<Context> {
        let statement_time = self.statement_time.unwrap_or_else(|| self.now());
        Arc::new(Context {
            settings: self.settings.clone(),
            transaction_time: self.block.time().unwrap_or(statement_time),
            statement_time,
            actor: self.actor.clone(),
            database: self.database.clone(),
            database_oid: self.cluster.id.oid(),
            schema: self.hiding.visible(schema),
            system: self.dispatch.system().schema().clone(),
            catalog: self.catalog(),
            random: Mutex::new(RandomState(self.dispatch.runtime().random_u64())),
            sequences: Some(Arc::new(SessionSequences {
                counters: self.cluster.counters.clone(),
                temporary: self.temporary.counters.clone(),
                own,
                drawn: self.drawn.clone(),
                schema: schema.clone(),
                moved: self.used_sequence.clone(),
                read_only: self.block.is_read_only(&self.parsed),
            })),
            variables: self.with_modes().shared(),
            effects: Some(self.effects.0.clone()),
            calling: Calling {
                routines: Some(self.programs.clone()),
                replay: None,
                is_replica: self.parsed.is_replica,
                trigger_depth: self.trigger_depth,
                step_time: self.statement_time.map(|_| self.now()),
                authors: self.authors.clone(),
                frame: self.frame.clone(),
            },
            limits: self.limits.clone(),
            folding_units: AtomicUsize::new(FOLDING_UNITS),
            clock_read: AtomicBool::new(false),
        })
    }

    fn shared_variables(&self) -> Arc<SessionVariables> {
        let share = || Arc::new(self.variables.clone());
        self.shared_variables.get_or_init(share).clone()
    }

    /// Whether the open transaction has changed the schema, so that plans are
    /// only valid in it.
    pub fn changes_schema(&self) -> bool {
        self.block.changes_schema()
    }

    /// Returns how long the client may currently be idle. After that, the
    /// session ends with [`Session::idle_error`].
    pub fn idle_limit(&self) -> Option<Duration> {
        match self.status() {
            TransactionStatus::Idle => self.parsed.idle_session_timeout,
            _ => self.parsed.idle_in_transaction_timeout,
        }
    }

    /// Returns the error for a client that was idle for too long.
    pub fn idle_error(&self) -> Error {
        let (state, what) = match self.status() {
            TransactionStatus::Idle => (SqlState::IDLE_SESSION_TIMEOUT, "idle-session"),
            _ => (
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "idle-in-transaction",
            ),
        };
        Error::new(
            state,
            format!("terminating connection due to {what} timeout"),
        )
    }

    /// Runs a plan.
    pub async fn execute(&mut self, plan: &Arc<Plan>, parameters: Vec<Value>) -> Result<Reply> {
        if self.block.is_failed() && !ends_block(&plan.statement) {
            return Err(Error::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            ));
        }
        if !ends_block(&plan.statement)
            && let Err(error) = self
                .confirm_catalog()
                .await
                .and_then(|()| self.check_access())
        {
            self.fail();
            return Err(error);
        }
        self.cluster.replicas.rest.note_use();
        (self.counting.has_ended, self.has_committed_part) = (false, false);
        let began = self.begin_timing();
        // Rows of the previous statement may still be computed and change
        // sequences.
        match Arc::get_mut(&mut self.used_sequence) {
            Some(unshared) => *unshared.get_mut() = false,
            None => self.used_sequence = Arc::default(),
        }
        let limit = self.parsed.statement_timeout;
        let parameters: Arc<[Value]> = parameters.into();
        let mut reply = match limit {
            None => Box::pin(self.execute_plan(plan, parameters)).await,
            Some(limit) => Box::pin(self.execute_within(limit, plan, parameters)).await,
        };
        if reply.is_ok()
            && self.used_sequence.swap(false, Ordering::Relaxed)
            && let Err(error) = Box::pin(self.keep_drawn()).await
        {
            reply = Err(error);
        }
        if reply.is_err() {
            self.fail();
        }
        self.lock_steps = Vec::new();
        self.count_outcome(reply.as_ref().err());
        self.end_timing(plan, began);
        reply.map_err(|error| self.unless_partly_committed(error))
    }

    /// Logs the sequence values that a statement used, before the client sees
    /// them, so that they are not used again.
    async fn keep_drawn(&mut self) -> Result<()> {
        match self.block.open_transaction() {
            Some(transaction) => {
                transaction.used_sequence = true;
                Ok(())
            }
            None => pyql_dispatch::keep_counters(&self.cluster).await,
        }
    }

    async fn execute_plan(&mut self, plan: &Arc<Plan>, parameters: Arc<[Value]>) -> Result<Reply> {
        let renewed;
        let plan = if plan.is_for(&self.actor) {
            plan
        } else {
            renewed = self.plan_again(plan)?;
            &renewed
        };
        let callers = self.add_authors(&plan.authors);
        let reply = if self.resent.is_current
            || self.resent.only_answers
            || self.parsed.request_id.is_some()
            || self.block.recorded.client.is_some()
        {
            Box::pin(self.execute_once(plan, parameters)).await
        } else {
            self.execute_any(plan, parameters).await
        };
        self.authors = callers;
        reply.map_err(|error| self.discreet(error))
    }

    async fn execute_statement(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        self.check_leaves_nothing(&plan.statement)?;
        match &plan.statement {
            Statement::Transaction(statement) => Box::pin(self.transaction(statement)).await,
            Statement::Session(statement) if statement.has_statements() => {
                Box::pin(self.run_as_one(plan, parameters)).await
            }
            Statement::Procedure(_) => Box::pin(self.run_as_one(plan, parameters)).await,
            Statement::Session(statement) => {
                Box::pin(self.utility(statement, &plan.parameters, parameters)).await
            }
            Statement::Admin(statement) => Box::pin(self.admin(statement)).await,
            Statement::Call(call) => {
                let reply = Box::pin(self.call(call, &parameters)).await;
                self.end_part_of_request();
                reply
            }
            Statement::Maintenance {
                tag,
                needs_own_transaction,
            } => self.maintain(tag, *needs_own_transaction),
            Statement::Nothing { tag, notice } => Ok(self.nothing(plan, tag, notice.as_ref())),
            Statement::Empty => Ok(Reply::Empty),
            Statement::Copy(copy) if copy.is_in() => self.begin_copy(copy),
            _ if plan.needs_session || plan.has_effects() => {
                Box::pin(self.run_with_effects(plan, parameters)).await
            }
            Statement::Query(query) => match self.run_own(query, &parameters).await? {
                Some(reply) => Ok(reply),
                None => self.run(plan, parameters).await,
            },
            _ => self.run(plan, parameters).await,
        }
    }

    /// Registers memory that the front end keeps between statements.
    pub fn keep(&self, bytes: usize) -> Result<Kept> {
        let mut kept = Kept::new(&self.limits);
        kept.resize(bytes).map(|()| kept)
    }

    /// Returns a handle with which another task can cancel the running
    /// statement.
    pub fn canceller(&self) -> Canceller {
        self.cancel.canceller()
    }

    /// Sets how long calculations learn that the client has disconnected, since
    /// the front end cannot notice it while they run.
    pub fn watch_client(&mut self, is_gone: impl Fn() -> bool + Send + Sync + 'static) {
        self.cancel.watch_client(Box::new(is_gone));
    }

    /// Resets a cancellation after the statement has ended.
    pub fn forget_cancel(&mut self) {
        self.cancel.forget();
    }

    /// Records whether the front end waits for the client or has received a
    /// message.
    pub fn set_idle(&mut self, idle: bool) {
        self.cancel.set_idle(idle);
    }

    fn token(&self) -> CancellationToken {
        self.cancel.token()
    }

    fn wait_limits(&self) -> WaitLimits {
        WaitLimits {
            cancel: self.token(),
            lock_timeout: self.parsed.lock_timeout,
            session: self.effects.owner,
        }
    }

    /// Marks the transaction as failed after an error of the front end, such as
    /// an invalid Bind message.
    pub fn fail(&mut self) {
        self.block.fail();
        let savepoint = self.block.savepoints.last();
        self.effects.roll_back(savepoint.map_or(0, |it| it.effects));
    }

    pub fn status(&self) -> TransactionStatus {
        self.block.status()
    }

    /// Returns the messages since the last call, in order.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.notice_bytes = 0;
        std::mem::take(&mut self.notices)
    }

    /// Returns the reported settings that have changed since the last call. The
    /// first call returns all of them.
    pub fn take_reports(&mut self) -> Vec<(String, String)> {
        if !std::mem::take(&mut self.reports_due) {
            return Vec::new();
        }
        let mut changed = self.variables.reports();
        let hash = |(name, value): &(String, String)| xxh3_64(format!("{name}={value}").as_bytes());
        let known = std::mem::replace(&mut self.reported, changed.iter().map(hash).collect());
        changed.retain(|it| !known.contains(&hash(it)));
        changed
    }

    /// Updates everything that depends on the settings.
    fn settings_changed(&mut self) {
        self.parsed = ParsedSettings::of(&self.variables);
        let settings = self.variables.settings();
        if settings != *self.settings {
            self.settings = Arc::new(settings);
            // Plans may have constants that were parsed under the old settings.
            self.plans.clear();
        }
        self.choose_actor(&self.actor.roles.clone());
        self.variables.apply_limits(&self.limits);
        if let Some(present) = &self.present {
            *present.presence.application.lock() = self.application();
        }
        self.shared_variables = OnceLock::new();
        self.reports_due = true;
        self.state_due = true;
    }

    /// Returns the current settings for reading and printing values.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// Returns the value of `now()` in this transaction, in microseconds since
    /// 2000-01-01 UTC.
    pub fn transaction_time(&self) -> i64 {
        self.block.time().unwrap_or_else(|| self.now())
    }

    /// Returns the current time in microseconds since 2000-01-01 UTC.
    fn now(&self) -> i64 {
        self.dispatch.runtime().unix_micros() + UNIX_EPOCH
    }

    pub fn user(&self) -> &Arc<User> {
        &self.user
    }

    pub fn database(&self) -> &str {
        &self.database
    }

    /// Returns the ids of the endpoints that have an in-sync replica of this
    /// data cluster.
    pub fn in_sync_endpoints(&self) -> Result<Vec<uuid::Uuid>> {
        Ok(self
            .definition()?
            .in_sync()
            .map(|replica| replica.endpoint)
            .collect())
    }

    /// Ends the session and rolls back an open transaction.
    pub async fn close(mut self) {
        self.block.abandon();
    }
}

fn ends_block(statement: &Statement) -> bool {
    use pyql_parser::command::TransactionStatement as T;
    matches!(
        statement,
        Statement::Transaction(
            T::Commit { .. } | T::Rollback { .. } | T::RollbackTo(_) | T::Prepare(_)
        ) | Statement::Empty
    )
}
