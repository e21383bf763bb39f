//! Changes users, data clusters and privileges in the catalog.
//!
//! If a change is for a client of another node, the log keeps an idempotency record of its
//! `request`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::role::RoleOptions;
use pyql_catalog::{ReplicaLocation, ScramVerifier, UserKind};

use pyql_log::command::Command;
use pyql_types::datetime::format::write_date;
use pyql_types::datetime::{MICROSECONDS_PER_DAY, UNIX_EPOCH_DAYS};
use pyql_types::id::{ClusterId, UserId};
use pyql_types::idempotency::Relayed;
use pyql_types::settings::Settings;

use super::clusters::OpenClusters;
use super::group::GroupHandle;

/// The maximum time until a new data cluster is usable.
const CLUSTER_READY_MAX: Duration = Duration::from_secs(10);

/// Changes users, data clusters and privileges.
pub struct CatalogAdmin {
    group: Arc<GroupHandle>,
    clusters: Arc<OpenClusters>,
}

impl CatalogAdmin {
    pub(super) fn new(clusters: &Arc<OpenClusters>) -> CatalogAdmin {
        CatalogAdmin {
            group: clusters.group.clone(),
            clusters: clusters.clone(),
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
        request: Option<Relayed>,
    ) -> Result<UserId> {
        let id = UserId(self.group.runtime.random_uuid());
        let command =
            self.role_creation(id, (name, email), kind, verifier, RoleOptions::default())?;
        self.clusters.agree_everywhere(command, request).await?;
        Ok(id)
    }

    /// The command that creates a user with attributes and memberships.
    pub fn role_creation(
        &self,
        id: UserId,
        (name, email): (&str, Option<&str>),
        kind: UserKind,
        verifier: Option<ScramVerifier>,
        options: RoleOptions,
    ) -> Result<Command> {
        check_user_name(name)?;
        Ok(Command::CreateUser {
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
        let command = Command::CreateUser {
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
        let created = self.group.agree(command).await;
        if exists() { Ok(()) } else { created }
    }

    /// Creates a data cluster with embedded replicas on this node. Fails with
    /// 42P04 if the owner already has a data cluster with this name. The data
    /// cluster is usable when this function returns.
    pub fn create_cluster<'a>(
        &'a self,
        name: &'a str,
        owner: UserId,
        request: Option<Relayed>,
    ) -> BoxFuture<'a, Result<ClusterId>> {
        Box::pin(async move {
            check_cluster_name(name)?;
            let id = ClusterId(self.group.runtime.random_uuid());
            let catalog = self.group.catalog();
            let node = catalog.nodes.get(&self.group.node);
            // Replicas on other nodes are added later, so that a node that does not
            // answer delays nothing.
            let location = ReplicaLocation::Embedded(self.group.node);
            let count = node.map_or(1, |node| node.replicas.max(1));
            let replicas = (0..count).map(|_| (self.group.runtime.random_uuid(), location.clone()));
            let days = self
                .group
                .runtime
                .unix_micros()
                .div_euclid(MICROSECONDS_PER_DAY);
            let created_by = node.map(|node| node.name.clone());
            let command = Command::CreateCluster {
                id,
                name: name.to_owned(),
                owner,
                created: iso_date(days),
                created_by: created_by.unwrap_or_default(),
                replicas: replicas.collect(),
            };
            self.group.agree_for(command, request).await?;
            if let Err(error) = self.clusters.refresh().await
                && self.clusters.get(id).is_err()
            {
                return Err(error);
            }
            let deadline = self.group.runtime.now() + CLUSTER_READY_MAX;
            while !self.clusters.is_served(id) {
                if self.group.runtime.now() >= deadline {
                    return Err(Error::unavailable(
                        "the data cluster exists but does not serve yet",
                    ));
                }
                self.group.runtime.sleep(Duration::from_millis(2)).await;
            }
            self.clusters.spread_catalog().await;
            Ok(id)
        })
    }

    pub fn drop_cluster(
        &self,
        id: ClusterId,
        request: Option<Relayed>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let replicas = self.clusters.get(id).ok().map(|it| it.replicas.clone());
            self.group
                .agree_for(Command::DropCluster { id }, request)
                .await?;
            // An error concerns another data cluster and was already logged.
            let _ = self.clusters.refresh().await;
            self.clusters
                .spread_catalog_after(replicas.as_deref())
                .await;
            Ok(())
        })
    }

    /// Renames a data cluster. Fails with 42P04 if its owner has another one
    /// with this name.
    pub async fn rename_cluster(
        &self,
        id: ClusterId,
        name: &str,
        request: Option<Relayed>,
    ) -> Result<()> {
        check_cluster_name(name)?;
        let name = name.to_owned();
        self.clusters
            .agree_everywhere(Command::RenameCluster { id, name }, request)
            .await
    }

    /// Gives data clusters to another user, all or none of them.
    pub async fn set_owner(
        &self,
        clusters: Vec<ClusterId>,
        owner: UserId,
        request: Option<Relayed>,
    ) -> Result<()> {
        let command = Command::SetOwner { clusters, owner };
        self.clusters.agree_everywhere(command, request).await
    }

    /// Sets the users that have access to a data cluster.
    pub async fn set_access(
        &self,
        cluster: ClusterId,
        access: Vec<UserId>,
        request: Option<Relayed>,
    ) -> Result<()> {
        let command = Command::SetAccess { cluster, access };
        self.clusters.agree_everywhere(command, request).await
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

pub fn check_user_name(name: &str) -> Result<()> {
    if RESERVED_USERS.contains(&name) {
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

fn check_cluster_name(name: &str) -> Result<()> {
    if name.is_empty() || name.contains('/') {
        Err(Error::new(
            SqlState::INVALID_NAME,
            "a data cluster's name is not empty and has no /",
        ))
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
