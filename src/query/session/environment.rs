//! The state of a session that statements see, and the values derived from several of its parts.
//!
//! Nothing here runs a statement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::{Error, ErrorCause, Result, SqlState, StatementNotice};
use pyql_base::runtime::Instant;
use pyql_catalog::actor::{Actor, Roles};
use pyql_catalog::api_key::ApiKey;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{Catalog, User};
use pyql_endpoint::ReadLevel;
use pyql_expression::context::{Context, FOLDING_UNITS, RandomState};
use pyql_expression::evaluate::cast::prints_names;
use pyql_manager::GroupServices;
use pyql_manager::admin::CatalogAdmin;
use pyql_plan::Plan;
use pyql_replication::cluster::DataCluster;
use pyql_replication::transaction::{OpenTransaction, WaitLimits};
use pyql_transaction::error::no_access;
use pyql_transaction::sequence::OwnSequences;
use pyql_types::Type;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::UserId;
use pyql_types::packed::Kind;
use pyql_types::settings::Io;

use crate::call_stack::CallStack;
use crate::control::SessionControl;
use crate::database::SessionDatabase;
use crate::effects::OwnEffects;
use crate::effects::monitor::SessionMonitor;
use crate::identity::SessionIdentity;
use crate::notices::Notices;
use crate::reply::{Notice, TransactionStatus};
use crate::settings::SessionSettings;
use crate::settings::modes::WithModes;
use crate::settings::parsed::Consistency;
use crate::settings::variables::SessionVariables;
use crate::transaction::block::TransactionBlock;

/// The state in which a session's statements run: data cluster, identity, settings and
/// transaction.
pub struct Environment {
    // These need only the node.
    pub(crate) services: Arc<GroupServices>,
    pub(crate) identity: SessionIdentity,
    pub(crate) settings: SessionSettings,
    pub(crate) control: SessionControl,
    pub(crate) calls: CallStack,
    pub(crate) notices: Notices,
    // These belong to one data cluster. The block is dropped before the effects, so that whoever
    // gets an advisory lock finds the transaction rolled back.
    pub(crate) database: SessionDatabase,
    pub(crate) block: TransactionBlock,
    pub(crate) effects: OwnEffects,
}

impl Environment {
    pub(crate) fn new(
        services: Arc<GroupServices>,
        cluster: Arc<DataCluster>,
        user: Arc<User>,
        database: Arc<str>,
        variables: SessionVariables,
    ) -> Environment {
        let runtime = services.runtime().clone();
        let catalog = services.catalog();
        let control = SessionControl::new(
            runtime,
            services.limits().clone(),
            catalog.quota_user(&user),
        );
        let roles = Roles::of(&catalog, cluster.id, user.id);
        let observer = SessionMonitor {
            services: services.clone(),
            cluster: cluster.clone(),
            user: user.clone(),
            has_api_key: false,
        };
        Environment {
            services,
            identity: SessionIdentity::new(user, &roles, &variables),
            settings: SessionSettings::new(variables, control.limits().clone()),
            calls: CallStack::default(),
            notices: Notices::default(),
            database: SessionDatabase::new(cluster, database, control.limits()),
            block: TransactionBlock::default(),
            effects: OwnEffects::new(observer, None),
            control,
        }
    }

    /// Applies the limits of an API key. No statement may have run yet.
    pub(crate) fn limit_to(&mut self, key: Arc<ApiKey>) {
        self.identity.set_api_key(key);
        // The default modes of transactions depend on the key.
        self.settings.change(&mut self.identity, |_| ());
        let observer = SessionMonitor {
            services: self.services.clone(),
            cluster: self.database.cluster().clone(),
            user: self.identity.user().clone(),
            has_api_key: true,
        };
        self.effects = OwnEffects::new(observer, None);
    }

    /// Returns the schema that statements are currently planned against.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        self.database.schema(self.block.schema())
    }

    /// Returns the role with whose privileges statements run now.
    pub fn actor(&self) -> &Arc<Actor> {
        self.identity.actor()
    }

    /// Returns the catalog with the role changes of the open transaction.
    pub fn catalog(&self) -> Arc<Catalog> {
        let draft = self.block.roles.catalog().cloned();
        draft.unwrap_or_else(|| self.services.catalog())
    }

    /// Returns the means to change the catalog as long as the session's roles keep the privileges
    /// that they have now. [`Environment::check_access`] must follow.
    pub(crate) fn catalog_admin(&self) -> CatalogAdmin {
        self.services.admin().on_behalf_of(self.acting_users())
    }

    /// The users whose privileges a statement needs: the user who has logged in, followed by the
    /// current role and the authors of the running code.
    pub(crate) fn acting_users(&self) -> Vec<UserId> {
        let login = self.identity.user().id;
        let current = self.identity.actor().user.as_ref().map(|user| user.id);
        let others = current.into_iter().chain(self.identity.authors().iter());
        let mut users = vec![login];
        users.extend(others.filter(|user| *user != login));
        users
    }

    /// Whether a plan is still valid: neither the schema nor the search path
    /// nor the role has changed since it was made.
    pub fn is_current(&self, plan: &Plan) -> bool {
        let version = self.database.schema_version(self.block.schema());
        version.is_ok_and(|version| version == plan.schema_version)
            && self.settings.formats().search_path == plan.search_path
            && plan.is_for(self.identity.actor())
    }

    /// Creates the context for expressions of a statement that begins now.
    pub(crate) fn context(&self, schema: &Arc<Schema>) -> Arc<Context> {
        self.context_with(schema, self.block.sequences())
    }

    /// Creates a context in which `own` has the sequences that the transaction has changed.
    pub(crate) fn context_with(
        &self,
        schema: &Arc<Schema>,
        own: Option<Arc<OwnSequences>>,
    ) -> Arc<Context> {
        let statement_time = self.calls.statement_time().unwrap_or_else(|| self.now());
        let sequences = self.database.sequences(schema, own, self.is_read_only());
        let authors = self.identity.authors().clone();
        let is_replica = self.settings.parsed().is_replica;
        let mut calling = self.calls.calling(authors, is_replica, || self.now());
        pyql_dispatch::connect_servers(&mut calling, self.database.cluster(), schema);
        Arc::new(Context {
            settings: self.settings.formats().clone(),
            transaction_time: self.block.time().unwrap_or(statement_time),
            statement_time,
            actor: self.identity.actor().clone(),
            database: self.database.name().clone(),
            database_oid: self.database.cluster().id.oid(),
            schema: self.database.visible(schema),
            system: self.services.system().schema().clone(),
            catalog: self.catalog(),
            random: Mutex::new(RandomState(self.services.runtime().random_u64())),
            sequences: Some(Arc::new(sequences)),
            variables: self.with_modes().shared(),
            effects: Some(self.effects.shared()),
            binder: &pyql_binder::Stored,
            calling,
            limits: self.control.limits().clone(),
            folding_units: AtomicUsize::new(FOLDING_UNITS),
            clock_read: AtomicBool::new(false),
            prints_for_server: false,
        })
    }

    /// Returns a context for printing values of types such as regclass, which
    /// are stored as numbers and printed as names. Returns `None` if there are
    /// no such types.
    pub fn naming(
        &self,
        mut types: &mut (dyn Iterator<Item = &Type> + '_),
    ) -> Result<Option<Arc<Context>>> {
        let has_names = |ty: &Type| prints_names(ty) || ty.kind() == Some(Kind::Regconfig);
        if !Iterator::any(&mut types, has_names) {
            return Ok(None);
        }
        Ok(Some(self.context(&self.schema()?)))
    }

    /// Returns the settings together with the modes of the transaction.
    pub(crate) fn with_modes(&self) -> WithModes {
        let default = self.settings.parsed().deferrable;
        WithModes {
            variables: self.settings.shared(),
            isolation: self.block.isolation(self.settings.parsed()),
            is_read_only: self.is_read_only(),
            is_deferrable: self.block.deferrable().unwrap_or(default),
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.block.is_read_only(self.settings.parsed())
    }

    /// Returns the current time in microseconds since 2000-01-01 UTC.
    pub(crate) fn now(&self) -> i64 {
        self.services.runtime().unix_micros() + UNIX_EPOCH
    }

    /// Returns the value of `now()` in this transaction, in microseconds since
    /// 2000-01-01 UTC.
    pub fn transaction_time(&self) -> i64 {
        self.block.time().unwrap_or_else(|| self.now())
    }

    /// Returns the settings for parsing values of any type.
    pub fn io(&self) -> Io<'_> {
        Io {
            settings: self.settings.formats(),
            transaction_time: self.transaction_time(),
        }
    }

    /// Returns the settings for parsing values of these types. The clock is not read for the most
    /// common types, which do not accept `'now'`.
    pub fn io_for(&self, types: &[Type]) -> Io<'_> {
        let is_timeless = |ty: &Type| {
            matches!(
                ty,
                Type::Int2 | Type::Int4 | Type::Int8 | Type::Text | Type::Varchar(_) | Type::Uuid
            )
        };
        Io {
            settings: self.settings.formats(),
            transaction_time: if types.iter().all(is_timeless) {
                0
            } else {
                self.transaction_time()
            },
        }
    }

    /// Runs parsing or planning within the session's limits. The work gets a `statement_timeout`
    /// of its own, unless a statement is already running.
    pub(crate) fn within_limits<T: Send>(
        &self,
        sql: &str,
        work: impl Fn() -> Result<T> + Sync,
    ) -> Result<T> {
        let timeout = self.settings.parsed().statement_timeout;
        self.control
            .with_timeout(timeout, |limits| limits.run_on(sql.len(), work))
    }

    /// Runs work that parses values of these types, within the session's limits if that is costly.
    pub fn read_values<T: Send>(
        &self,
        types: &[Type],
        work: impl Fn() -> Result<T> + Sync,
    ) -> Result<T> {
        if !types.iter().any(Type::is_costly_to_read) {
            return work();
        }
        let timeout = self.settings.parsed().statement_timeout;
        self.control
            .with_timeout(timeout, |limits| limits.run(work))
    }

    pub(crate) fn wait_limits(&self) -> WaitLimits {
        WaitLimits {
            cancel: self.control.token(),
            lock_timeout: self.settings.parsed().lock_timeout,
            session: self.effects.owner(),
        }
    }

    /// Returns how long the client may currently be idle. After that, the
    /// session ends with [`Environment::idle_error`].
    pub fn idle_limit(&self) -> Option<Duration> {
        match self.block.status() {
            TransactionStatus::Idle => self.settings.parsed().idle_session_timeout,
            _ => {
                let idle = self.settings.parsed().idle_in_transaction_timeout;
                idle.into_iter()
                    .chain(self.time_until(self.block.deadline))
                    .min()
            }
        }
    }

    fn time_until(&self, deadline: Option<Instant>) -> Option<Duration> {
        deadline.map(|deadline| deadline.since(self.services.runtime().now()))
    }

    /// Starts `transaction_timeout` unless it runs already. Returns its end.
    pub(crate) fn time_transaction(&mut self) -> Option<Instant> {
        let end = |timeout: Duration| {
            self.block
                .deadline
                .unwrap_or(self.services.runtime().now() + timeout)
        };
        let deadline = self.settings.parsed().transaction_timeout.map(end);
        self.block.deadline = if self.block.is_open() { deadline } else { None };
        deadline
    }

    /// Returns how long the next statement may run.
    pub(crate) fn time_statement(&mut self) -> Option<Duration> {
        self.control.transaction_deadline = self.time_transaction();
        let left = self.time_until(self.control.transaction_deadline);
        left.into_iter()
            .chain(self.settings.parsed().statement_timeout)
            .min()
    }

    /// Returns the error that ends the session if `transaction_timeout` has cancelled a statement.
    pub fn expiry(&self, error: &Error) -> Option<Error> {
        let has_expired = self
            .time_until(self.control.transaction_deadline)?
            .is_zero();
        let message = "terminating connection due to transaction timeout";
        (has_expired && error.state() == SqlState::QUERY_CANCELED)
            .then(|| Error::new(SqlState::TRANSACTION_TIMEOUT, message))
    }

    /// Returns the error for a client that was idle for its [`Environment::idle_limit`].
    pub fn idle_error(&self, limit: Duration) -> Error {
        let idle = self.settings.parsed().idle_in_transaction_timeout;
        let (state, what) = match self.block.status() {
            TransactionStatus::Idle => (SqlState::IDLE_SESSION_TIMEOUT, "idle-session"),
            _ if idle != Some(limit) => (SqlState::TRANSACTION_TIMEOUT, "transaction"),
            _ => (
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "idle-in-transaction",
            ),
        };
        let message = format!("terminating connection due to {what} timeout");
        Error::new(state, message)
    }

    /// Fails with 57P03 if the catalog of this node may be out of date. A session that accepts stale
    /// reads also accepts an old schema, but no old privileges.
    pub async fn confirm_catalog(&self) -> Result<()> {
        match self.settings.parsed().consistency {
            Consistency::Any | Consistency::Session => {
                self.services.group.log.node.lease.confirm().await
            }
            Consistency::Strong | Consistency::Quorum => {
                self.services.confirm_catalog(self.database.cluster()).await
            }
        }
    }

    /// Whether a plan is a query for which an external replica confirms the catalog.
    pub fn is_confirmed_by_replica(&self, plan: &Plan) -> bool {
        self.database
            .cluster()
            .replicas
            .readers()
            .reads_only_external()
            && !plan.system
            && plan.is_stable_query()
    }

    /// Returns the consistency level that a read needs now.
    pub(crate) async fn level(&self) -> Result<ReadLevel> {
        Ok(match self.settings.parsed().consistency {
            Consistency::Any => ReadLevel::Any,
            Consistency::Session => ReadLevel::Session(self.database.seen()),
            Consistency::Quorum => {
                // All in-sync replicas have applied what was acknowledged before this check.
                Box::pin(self.services.group.prove_leadership()).await?;
                ReadLevel::Quorum(self.database.cluster().replicas.evaluation_index())
            }
            Consistency::Strong => ReadLevel::Strong,
        })
    }

    /// Fails if the session's user was dropped or has lost access to the data cluster. Otherwise
    /// brings its privileges up to date.
    pub(crate) fn check_access(&mut self) -> Result<()> {
        if let Some(error) = self.block.revoked() {
            return Err(error.clone());
        }
        let own = self.identity.user();
        let roles = &mut self.block.roles;
        roles.refresh(&self.services, &self.effects, self.control.limits())?;
        let id = self.database.cluster().id;
        let changed = self.database.cluster().log.node.with_catalog(|logged| {
            let catalog = roles.catalog().unwrap_or(logged);
            let Some(user) = catalog.users.get(&own.id) else {
                let message = format!("role \"{}\" does not exist", own.name);
                return Err(Error::new(
                    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    message,
                ));
            };
            // If the data cluster was dropped, accessing its tables returns a more specific error.
            let cluster = catalog.cluster(id).map(|cluster| &**cluster);
            if let Some(cluster) = cluster.filter(|cluster| !cluster.admits(own.id)) {
                return Err(no_access(&cluster.name));
            }
            let is_current =
                self.identity.actor().roles.is_current(catalog, cluster) && Arc::ptr_eq(user, own);
            Ok((!is_current).then(|| (user.clone(), Roles::of(catalog, id, user.id))))
        })?;
        if let Some((user, roles)) = changed {
            if !Arc::ptr_eq(&user, own) {
                self.identity.follow_user(user.clone());
                self.settings
                    .change(&mut self.identity, |variables| variables.know_user(&user));
            }
            self.identity.follow_roles(&roles);
        }
        Ok(())
    }

    /// Removes the values of rows from the error of a constraint, unless the role could read them.
    pub(crate) fn redact(&self, error: Error) -> Error {
        let report = error.report();
        let may_have_values = matches!(&error.state().class(), b"23" | b"44")
            || error.is_caused_by(ErrorCause::RefusedBySource);
        if report.detail.is_none() || !may_have_values {
            return error;
        }
        let Ok(schema) = self.schema() else {
            return error.without_detail();
        };
        let is_meant =
            |table: &&Arc<Table>| report.table.as_ref().is_none_or(|name| table.name == *name);
        let mut tables = schema.tables.values().filter(is_meant).flat_map(|table| {
            let keys = table.foreign_keys.iter();
            let violated = keys.filter(|key| report.constraint.as_ref() == Some(&key.name));
            violated.map(|key| key.parent).chain([table.id])
        });
        if tables.all(|table| self.identity.actor().sees_all_of(&schema, table)) {
            error.clone()
        } else {
            error.clone().without_detail()
        }
    }

    /// Begins an implicit transaction block unless a block is open. Returns whether it has.
    pub(crate) fn begin_implicit(&mut self) -> bool {
        let begins = !self.block.is_open();
        if begins {
            // A transaction begins with its statement, unless a script has ended the one before.
            let now = match self.calls.statement_time() {
                Some(began) if self.calls.is_empty() => began,
                _ => self.now(),
            };
            self.block.begin_implicit(now, self.settings.parsed());
        }
        begins
    }

    /// Opens the block's transaction for a statement that counts as a query.
    pub(crate) fn enter_transaction(&mut self) {
        self.block.note_query();
        self.open_transaction();
    }

    /// Opens the transaction of the block, if a block is open and has none yet.
    pub(crate) fn open_transaction(&mut self) {
        if !self.block.is_open() || self.block.transaction().is_some() {
            return;
        }
        let parsed = self.settings.parsed();
        let cluster = self.database.cluster().clone();
        let isolation = self.block.isolation(parsed);
        let mut transaction = OpenTransaction::new(cluster, isolation, self.is_read_only());
        transaction.run_as(self.identity.user().id);
        transaction.attach_temporary(self.database.temporary());
        transaction.read_from(parsed.replica);
        self.block.start(transaction);
    }

    /// Makes the open transaction, if there is one, log the allocated sequence values when it
    /// commits.
    pub(crate) fn log_sequences_at_commit(&mut self) {
        if let Some(transaction) = self.block.transaction_mut()
            && self.database.take_used_sequence()
        {
            transaction.log_sequences_at_commit();
        }
    }

    /// Marks the block as failed, and releases what it has locked since its last savepoint.
    pub(crate) fn fail(&mut self) {
        let effects = self.block.fail();
        self.effects.roll_back(effects);
    }

    pub(crate) fn notice(&mut self, notice: impl Into<StatementNotice>) {
        self.notices
            .notice(self.settings.variables(), notice.into());
    }

    pub(crate) fn warning(&mut self, state: SqlState, message: &str) {
        let warning = Notice::new("WARNING", state, message.to_owned());
        self.notices.add(self.settings.variables(), warning);
    }
}
