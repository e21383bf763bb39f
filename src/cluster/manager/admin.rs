//! Changes users, data clusters and privileges in the catalog, from any node.
//!
//! A session in a data cluster runs at that cluster's leader, which forwards its changes to the
//! leader of the system group. Such a change applies only while its [conditions](CheckedCommand)
//! hold. If it is for a client of another node, the data cluster's log first
//! records the intent, and the system log keeps an idempotency record with the change. A later
//! leader that finds the intent [bars](CatalogAdmin::was_logged) the change, and then knows its outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Scaled;
use pyql_catalog::collation::Definition;
use pyql_catalog::key_rotation::RotationStep;
use pyql_catalog::role::RoleOptions;
use pyql_catalog::{Catalog, ScramVerifier, TokenKey, UserKind};
use pyql_raft::command::{Answer, CatalogChange, CatalogCommand, CheckedCommand, Command};
use pyql_raft::{check_bounds, preview};
use pyql_types::datetime::format::write_date;
use pyql_types::datetime::{MICROSECONDS_PER_DAY, UNIX_EPOCH_DAYS};
use pyql_types::id::{ClusterId, Index, NodeId, ReplicaId, UserId};
use pyql_types::idempotency::Relayed;
use pyql_types::settings::Settings;

use super::balancer;
use super::call::CatalogCall;
use super::group::GroupHandle;
use super::restoring::is_restoring;

/// The maximum time until a new data cluster is usable.
const CLUSTER_READY_MAX: Scaled = Scaled::from_secs(10);

/// The time for which a client waits for the removal of a node to finish.
const REMOVAL_MAX: Scaled = Scaled::from_secs(10);

/// How often a change is sent if it is [outdated](CatalogChange::checked_at) each time.
const ATTEMPTS_MAX: u32 = 32;

/// The number of attempts after which a change [ignores revocations](CatalogChange::ignores_revocations).
const STRICT_ATTEMPTS: u32 = 2;

/// Changes the catalog on behalf of one statement or request. Each change returns when all nodes
/// know it, or can no longer serve clients.
pub struct CatalogAdmin {
    pub(super) group: Arc<GroupHandle>,
    request: Option<Relayed>,
    has_logged_intent: AtomicBool,
    /// `None` if no user's privileges matter.
    checked: Option<Mutex<CheckedRights>>,
}

/// The state in which some users had the right to a change.
struct CheckedRights {
    /// See [`CatalogChange::checked_at`].
    at: Index,
    /// The catalog at the check, with the caller's own changes since then but nobody else's.
    catalog: Arc<Catalog>,
    /// The caller's last change, which is added to `catalog` only if another change follows.
    logged: Option<CatalogCommand>,
    users: Vec<UserId>,
}

impl CatalogAdmin {
    /// Returns an admin whose changes do not depend on the privileges of any user.
    pub fn new(group: &Arc<GroupHandle>) -> CatalogAdmin {
        CatalogAdmin {
            group: group.clone(),
            request: None,
            has_logged_intent: AtomicBool::new(false),
            checked: None,
        }
    }

    /// Makes the changes depend on the privileges that these users have now, which the caller is
    /// about to check. The first user is the one who has logged in.
    pub fn on_behalf_of(self, users: Vec<UserId>) -> CatalogAdmin {
        let at = self.group.parts.logs.system.position().applied;
        let catalog = self.group.catalog();
        let checked = CheckedRights {
            at,
            catalog,
            users,
            logged: None,
        };
        CatalogAdmin {
            checked: Some(Mutex::new(checked)),
            ..self
        }
    }

    /// Lets the log keep an idempotency record of a request from another node.
    pub fn for_request(self, request: Option<Relayed>) -> CatalogAdmin {
        CatalogAdmin { request, ..self }
    }

    /// Logs a change. If the log refuses it, returns the reason as an error.
    pub async fn change(&self, command: CatalogCommand) -> Result<()> {
        self.change_checked(self.with_conditions(command)).await
    }

    /// Like [`CatalogAdmin::change`], for a command that already has its conditions.
    pub async fn change_checked(&self, command: CheckedCommand) -> Result<()> {
        self.send(command, self.request).await.map(drop)
    }

    /// Adds the conditions under which a command still means what the caller has checked.
    pub fn with_conditions(&self, command: CatalogCommand) -> CheckedCommand {
        let Some(mut checked) = self.checked.as_ref().map(Mutex::lock) else {
            let conditions = Vec::new();
            return CheckedCommand {
                command,
                conditions,
            };
        };
        // The preview fails if the change was about an object that is newer than the check.
        if let Some(logged) = checked.logged.take()
            && let Ok(catalog) = preview(checked.catalog.clone(), [&logged])
        {
            checked.catalog = catalog;
        }
        CheckedCommand::new(command, &checked.catalog, &checked.users)
    }

    /// Like [`CatalogAdmin::change`], but the request does not count as done with it.
    pub async fn prepare(&self, command: CatalogCommand) -> Result<()> {
        self.send(self.with_conditions(command), None)
            .await
            .map(drop)
    }

    /// Logs an idempotency record for a request that is about to change things in several steps.
    pub async fn note_request(&self) -> Result<()> {
        match self.request {
            Some(_) => self.change(CatalogCommand::Nothing).await,
            None => Ok(()),
        }
    }

    /// Whether the system log has the change for which an earlier leader of this group has logged
    /// a request. If not, it never will.
    pub async fn was_logged(&self, request: Relayed) -> Result<bool> {
        let link = &self.group.parts.link;
        if self.group.log.cluster_id().is_some() {
            let barred = async {
                let bar = self.with_conditions(CatalogCommand::BarChanges);
                let (index, _) = self.send(bar, None).await?;
                link.apply(index).await
            };
            let barred = barred.await;
            barred.map_err(|error| Error::new(SqlState::OUTCOME_UNKNOWN, error.message()))?;
            let found = self
                .group
                .parts
                .logs
                .system
                .record_of_session(request.session, Index(0))?;
            let relayed = found.and_then(|logged| logged.record.relayed);
            if relayed.is_none_or(|relayed| relayed.request < request.request) {
                return Ok(false);
            }
        }
        // The earlier leader may have been lost before all nodes knew the change.
        let spread = link.call_leader(&CatalogCall::Spread).await;
        spread.map_err(|error| Error::new(SqlState::OUTCOME_UNKNOWN, error.message()))?;
        Ok(true)
    }

    fn send(
        &self,
        command: CheckedCommand,
        request: Option<Relayed>,
    ) -> BoxFuture<'_, Result<(Index, Answer)>> {
        Box::pin(async move {
            check_bounds(&command.command)?;
            for attempt in 0..ATTEMPTS_MAX {
                let change = CatalogChange {
                    id: Some(self.group.runtime.random_u64()),
                    checked_at: self.checked.as_ref().map(|checked| checked.lock().at),
                    command: command.command.clone(),
                    conditions: command.conditions.clone(),
                    ignores_revocations: attempt >= STRICT_ATTEMPTS,
                };
                let (index, answer) = self.log(change, request).await?;
                // A node that does not receive the entry loses its lease.
                let _ = self.group.parts.link.apply(index).await;
                let result = answer.check();
                self.advance(index, result.is_ok().then_some(&command.command));
                if !answer.is_outdated {
                    return result.map(|()| (index, answer));
                }
                // The change may have been barred by a later leader of this group.
                self.group.prove_leadership().await?;
            }
            let message = "could not serialize access due to concurrent changes of roles";
            Err(Error::new(SqlState::SERIALIZATION_FAILURE, message))
        })
    }

    async fn log(
        &self,
        change: CatalogChange,
        request: Option<Relayed>,
    ) -> Result<(Index, Answer)> {
        let GroupHandle { log, parts, .. } = &*self.group;
        if log.cluster_id().is_none() && self.group.leads() {
            // It must be fenced by this term, since the next leader answers the request again.
            let concerns_clients = change.command.concerns_clients();
            let logged = log
                .propose_for(Command::Catalog(Arc::new(change)), request)
                .await?;
            if concerns_clients && logged.answer.refused.is_none() {
                let spread = parts.link.call_leader(&CatalogCall::Spread).await;
                spread.map_err(|error| Error::new(SqlState::OUTCOME_UNKNOWN, error.message()))?;
            }
            return Ok((logged.index, logged.answer));
        }
        if request.is_some() && !self.has_logged_intent.swap(true, Ordering::Relaxed) {
            // The truncation index is never lowered, so this changes nothing.
            log.propose_for(Command::TruncateLog(Index(0)), request)
                .await?
                .answer
                .check()?;
        }
        parts
            .link
            .call_leader(&CatalogCall::Change(Arc::new(change), request))
            .await
    }

    /// Notes the entry of an attempt, and its command if that has taken effect.
    fn advance(&self, index: Index, logged: Option<&CatalogCommand>) {
        if let Some(mut checked) = self.checked.as_ref().map(Mutex::lock) {
            checked.at = index.min(self.group.parts.logs.system.position().applied);
            checked.logged = logged.cloned();
        }
    }

    pub(super) async fn allocate_replica(
        &self,
        cluster: ClusterId,
        joined: Option<uuid::Uuid>,
    ) -> Result<ReplicaId> {
        let command = self.with_conditions(CatalogCommand::AllocateReplica { cluster, joined });
        let (_, answer) = self.send(command, None).await?;
        answer
            .allocated
            .ok_or_else(|| Error::internal("no replica id was allocated"))
    }

    /// Waits until the catalog satisfies a condition. Returns `false` if that takes too long.
    pub async fn wait_for(&self, limit: Duration, holds: impl Fn(&Catalog) -> bool) -> bool {
        let node = &self.group.log.node;
        let mut applied = node.catalog_applied();
        let reached = async {
            applied
                .wait_for(|_| node.with_catalog(|catalog| holds(catalog)))
                .await
                .is_ok()
        };
        let reached = self.group.leaving(false).run_until_cancelled(reached);
        self.group.runtime.timeout(limit, reached).await == Ok(Some(true))
    }

    /// Begins the removal of a node, unless it has begun. Fails with 42704 if there never was such
    /// a node, and with 55000 if it is needed.
    pub async fn dismiss_node(&self, id: NodeId) -> Result<()> {
        let call = CatalogCall::Dismiss(id);
        self.group.parts.link.call_leader(&call).await.map(drop)
    }

    /// Removes a node for good. Returns a note for the client if that continues in the background.
    pub async fn remove_node(&self, id: NodeId) -> Result<Option<String>> {
        self.dismiss_node(id).await?;
        if id == self.group.node {
            return Ok(Some(format!(
                "node {id} hands the lead over, and is then removed"
            )));
        }
        let is_removed = self
            .wait_for(REMOVAL_MAX.get(), |catalog| catalog.was_removed(id))
            .await;
        Ok((!is_removed).then(|| format!("the removal of node {id} has begun, and continues")))
    }

    /// Replaces the cluster key; see [`pyql_catalog::key_rotation`]. Fails with 55000 during the
    /// removal of a node.
    pub async fn rotate_key(&self, key: [u8; 32]) -> Result<()> {
        let key = TokenKey(key.to_vec());
        self.prepare(CatalogCommand::RotateKey(RotationStep::Prepare(
            key.clone(),
        )))
        .await?;
        self.change(CatalogCommand::RotateKey(RotationStep::Activate(key)))
            .await
    }

    /// Returns the id for a new role or data cluster. Sessions and statistics name these by an oid, which
    /// is so short that a user could try until it equals somebody else's.
    pub fn new_id(&self) -> uuid::Uuid {
        let catalog = self.group.catalog();
        loop {
            let id = self.group.runtime.random_uuid();
            let mut clusters = catalog.clusters.keys().chain(&catalog.system_cluster);
            if clusters.all(|cluster| cluster.oid() != ClusterId(id).oid())
                && catalog
                    .users
                    .keys()
                    .all(|user| user.oid() != UserId(id).oid())
            {
                return id;
            }
        }
    }

    /// Creates a user and its service account. Fails with 42710 if the name or
    /// the email address is already in use.
    pub async fn create_user(
        &self,
        name: &str,
        email: Option<&str>,
        kind: UserKind,
        verifier: Option<ScramVerifier>,
    ) -> Result<UserId> {
        let id = UserId(self.new_id());
        let command =
            self.role_creation(id, (name, email), kind, verifier, RoleOptions::default())?;
        self.change(command).await?;
        Ok(id)
    }

    /// Replaces the password of a user.
    pub async fn set_password(&self, id: UserId, verifier: ScramVerifier) -> Result<()> {
        let command = CatalogCommand::AlterUser {
            id,
            verifier: Some(verifier),
            without_password: false,
            kind: None,
            attributes: Default::default(),
        };
        self.change(command).await
    }

    /// The command that creates a user with attributes and memberships.
    pub fn role_creation(
        &self,
        id: UserId,
        (name, email): (&str, Option<&str>),
        kind: UserKind,
        verifier: Option<ScramVerifier>,
        options: RoleOptions,
    ) -> Result<CatalogCommand> {
        check_user_name(name)?;
        Ok(CatalogCommand::CreateUser {
            id,
            service: UserId(self.group.runtime.random_uuid()),
            name: name.to_owned(),
            email: email.map(str::to_owned),
            kind,
            verifier,
            options,
        })
    }

    /// Creates a predefined role unless it exists. Fails if another role has its name.
    pub async fn ensure_predefined(&self, name: &str, id: UserId) -> Result<()> {
        let exists = || self.group.catalog().users.contains_key(&id);
        if exists() {
            return Ok(());
        }
        let command = CatalogCommand::CreateUser {
            id,
            service: UserId(self.group.runtime.random_uuid()),
            name: name.to_owned(),
            email: None,
            kind: UserKind::User,
            verifier: None,
            options: RoleOptions {
                no_login: true,
                ..RoleOptions::default()
            },
        };
        let created = self.prepare(command).await;
        if exists() { Ok(()) } else { created }
    }

    /// Creates a data cluster, which `leader` leads first if that is given. Fails with 42P04 if the
    /// owner already has a data cluster with this name. The data cluster is usable when this
    /// function returns.
    pub fn create_cluster<'a>(
        &'a self,
        name: &'a str,
        owner: UserId,
        leader: Option<NodeId>,
        locale: Option<Arc<Definition>>,
    ) -> BoxFuture<'a, Result<ClusterId>> {
        Box::pin(async move {
            check_cluster_name(name)?;
            self.create_unchecked(name, owner, leader, locale).await
        })
    }

    /// Creates a data cluster like [`Self::create_cluster`], also under a reserved name.
    pub fn create_unchecked<'a>(
        &'a self,
        name: &'a str,
        owner: UserId,
        leader: Option<NodeId>,
        locale: Option<Arc<Definition>>,
    ) -> BoxFuture<'a, Result<ClusterId>> {
        Box::pin(async move {
            let group = &self.group;
            let id = ClusterId(self.new_id());
            let catalog = group.catalog();
            let days = group.runtime.unix_micros().div_euclid(MICROSECONDS_PER_DAY);
            let created_by = catalog.nodes.get(&group.node).map(|node| node.name.clone());
            let health = balancer::health(group);
            let command = CatalogCommand::CreateCluster {
                id,
                name: name.to_owned(),
                owner,
                created: iso_date(days),
                created_by: created_by.unwrap_or_default(),
                locale,
                founders: balancer::founders(&catalog, &health, leader, Some(group.node)),
            };
            self.change(command).await?;
            let is_led = |catalog: &Catalog| {
                catalog
                    .cluster(id)
                    .is_none_or(|cluster| cluster.group.report.leader.is_some())
            };
            // A session that is asked to leave need not wait: its client will, for the new leader.
            if self.wait_for(CLUSTER_READY_MAX.get(), is_led).await
                || group.leaving(false).is_cancelled()
            {
                Ok(id)
            } else {
                Err(Error::unavailable(
                    "the database exists but does not serve yet",
                ))
            }
        })
    }

    /// Removes a data cluster from the catalog. Each node deletes its files when it sees the
    /// tombstone.
    pub async fn drop_cluster(&self, id: ClusterId) -> Result<()> {
        let at = self.group.log.node.clock.now();
        self.change(CatalogCommand::DropCluster { id, at }).await
    }

    /// Renames a data cluster. Fails with 42P04 if its owner has another one
    /// with this name.
    pub async fn rename_cluster(&self, id: ClusterId, name: &str) -> Result<()> {
        check_cluster_name(name)?;
        self.group.parts.check_not_proxied(name, Some(id))?;
        let name = name.to_owned();
        self.change(CatalogCommand::RenameCluster { id, name })
            .await
    }
}

/// Role names that have a special meaning in GRANT and similar statements.
const RESERVED_USERS: [&str; 5] = [
    "public",
    "none",
    "current_user",
    "current_role",
    "session_user",
];

/// Fails with `reserved_name` (42939) if no role may have this name, such as `pg_monitor`.
pub fn check_user_name(name: &str) -> Result<()> {
    if RESERVED_USERS.contains(&name) || name.starts_with("pg_") {
        let message = format!("role name \"{name}\" is reserved");
        return Err(Error::new(SqlState::RESERVED_NAME, message));
    }
    if name.is_empty() || name.contains('/') {
        Err(Error::new(
            SqlState::INVALID_NAME,
            "a user name is not empty and has no /",
        ))
    } else {
        Ok(())
    }
}

/// Fails unless a user may give a data cluster this name.
pub fn check_cluster_name(name: &str) -> Result<()> {
    if name.is_empty() || name.contains('/') {
        Err(Error::new(
            SqlState::INVALID_NAME,
            "a database's name is not empty and has no /",
        ))
    } else if is_restoring(name) {
        let message = format!("the name \"{name}\" is reserved for restores");
        Err(Error::new(SqlState::RESERVED_NAME, message))
    } else {
        Ok(())
    }
}

/// Formats days since 1970-01-01 as `YYYY-MM-DD`.
fn iso_date(unix_days: i64) -> String {
    let mut text = String::new();
    let days = i32::try_from(unix_days + i64::from(UNIX_EPOCH_DAYS)).unwrap_or(0);
    write_date(days, Settings::default().date_style, &mut text);
    text
}
