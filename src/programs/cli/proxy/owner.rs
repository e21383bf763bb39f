//! Creates the data cluster of a source, and the user who owns it.
//!
//! The databases of one server get the same [`RoleOrigin`], from which the ids of all their roles are
//! derived. A role of another server has another id, and so gets another name if its own is taken.

use std::sync::Arc;
use std::time::Duration;

use pyql_auth::password::random_verifier;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Definition;
use pyql_catalog::role::RoleOptions;
use pyql_catalog::source::RoleOrigin;
use pyql_catalog::{Cluster, UserKind};
use pyql_moves::role_id;
use pyql_node::Node;
use pyql_types::id::{ClusterId, UserId};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::progress::Progress;
use super::refused;
use super::setup::{OTHER_DIRECTORY, Setup, lead, show_password};
use crate::node::random_password;
use crate::run::print;

/// How long a new database waits for the log of another database of its server, and the interval at
/// which it looks.
const LOG_WAIT: Duration = Duration::from_secs(30);
const LOG_POLL: Duration = Duration::from_millis(50);

/// The bytes of a name that leave room for a number within the limit of 63.
const STEM_BYTES_MAX: usize = 56;

impl Setup<'_> {
    /// Creates the application's user and the data cluster of that user, unless an earlier start has.
    /// `locale` is what `pg_database` shows. The import brings the locale that applies.
    pub(super) async fn create(
        &self,
        node: &Node,
        locale: Option<Arc<Definition>>,
    ) -> Result<ClusterId> {
        let services = node.groups.system.following();
        let catalog = services.catalog();
        let stored = self.progress()?.cluster;
        if let Some(id) = stored.filter(|id| catalog.clusters.contains_key(id)) {
            return Ok(id);
        }
        let origin = self.role_origin(node).await?;
        let owner = role_id(&origin, &self.user()?);
        let mut clusters = catalog.clusters.values();
        let id = match clusters.find(|cluster| cluster.name == self.name) {
            Some(known) if is_left_over(node, known, owner).await? => known.id,
            Some(_) => {
                let data = self.config.data.display();
                let message = format!("{data} was used for another database named {}", self.name);
                return Err(Error::new(SqlState::DUPLICATE_DATABASE, message).hint(OTHER_DIRECTORY));
            }
            None => {
                self.create_owner(node, owner).await?;
                let admin = services.admin();
                admin
                    .create_cluster(&self.name, owner, Some(node.id()), locale)
                    .await?
            }
        };
        self.update(|progress| {
            progress.cluster = Some(id);
            progress.role_origin = Some(origin);
        })?;
        Ok(id)
    }

    /// Stores the origin of the roles, if an earlier version or another proxy has chosen it.
    pub(super) fn remember_role_origin(&self, node: &Node, id: ClusterId) -> Result<()> {
        self.update(|progress| {
            progress.role_origin = logged_origin(node, id).or(progress.role_origin.take());
        })
    }

    /// The origin that the other databases of the server have, or else a new origin.
    async fn role_origin(&self, node: &Node) -> Result<RoleOrigin> {
        let all = Progress::all(&self.config.data)?;
        let server = self.source.server();
        let catalog = node.groups.system.following().catalog();
        let mut siblings = all.iter().filter(|other| other.server == server);
        if let Some(origin) = siblings.clone().find_map(|other| other.role_origin.clone()) {
            return Ok(origin);
        }
        let exists = |id: &ClusterId| catalog.clusters.contains_key(id);
        if let Some(id) = siblings.find_map(|other| other.cluster.filter(exists)) {
            return self.await_origin(node, id).await;
        }

        // After a failover, another server may have had this address.
        let mut cluster = Uuid::from_u128(xxh3_128(server.as_bytes()));
        let taken = all.iter().filter_map(|other| other.role_origin.as_ref());
        while taken.clone().any(|origin| origin.cluster == cluster) {
            cluster = Uuid::from_u128(xxh3_128(cluster.as_bytes()));
        }

        // An earlier version may have been interrupted after it had created the user.
        let is_first = all.iter().all(|other| other.file == self.file)
            && catalog.clusters.values().all(|own| own.name == self.name);
        let first_owner = catalog
            .user_named(&self.user()?)
            .filter(|user| is_first && user.kind == UserKind::User);
        Ok(RoleOrigin {
            cluster,
            source: Uuid::nil(),
            first_owner: first_owner.map(|user| (user.name.clone(), user.id)),
        })
    }

    async fn await_origin(&self, node: &Node, id: ClusterId) -> Result<RoleOrigin> {
        let found = self.runtime.timeout(LOG_WAIT, async {
            loop {
                match logged_origin(node, id) {
                    Some(origin) => return origin,
                    None => self.runtime.sleep(LOG_POLL).await,
                }
            }
        });
        found.await.map_err(|_| {
            let name = &self.source.name;
            refused(format!(
                "{name} cannot share the roles of its server, because another database of that server has no source"
            ))
            .hint("Start the proxy without this --db, until the other database is served.")
        })
    }

    /// Creates the user of the URL, unless another database of the server has brought that role.
    async fn create_owner(&self, node: &Node, id: UserId) -> Result<()> {
        let services = node.groups.system.following();
        let catalog = services.catalog();
        if catalog.users.contains_key(&id) {
            return Ok(());
        }
        let user = self.user()?;
        let stem = format!("{user}_{}", self.name);
        let stem = &stem[..stem.floor_char_boundary(STEM_BYTES_MAX)];
        let numbered = (2..u32::MAX).map(|number| format!("{stem}_{number}"));
        let mut names = [user.clone(), stem.to_owned()].into_iter().chain(numbered);
        let name = names.find(|name| catalog.user_named(name).is_none());
        let name = name.unwrap_or_default();

        let given = self.source.location.login()?.password;
        let password = given
            .clone()
            .unwrap_or_else(|| random_password(self.runtime));
        if given.is_none() {
            show_password(&name, &password);
        }
        let verifier = Some(random_verifier(&password, self.runtime));
        let admin = services.admin();
        let options = RoleOptions::default();
        let command = admin.role_creation(id, (&name, None), UserKind::User, verifier, options)?;
        let created = admin.change(command).await;
        // Another database of the server may have brought the role in the meantime.
        if !services.catalog().users.contains_key(&id) {
            return created;
        }
        if name != user {
            print(&format!(
                "The user \"{user}\" of {} logs in to pyql as \"{name}\", because pyql has another role named \"{user}\".\n",
                self.source.name
            ));
        }
        Ok(())
    }
}

/// Whether this node has created a data cluster, and not another proxy.
pub(super) fn is_created_here(node: &Node, cluster: &Cluster) -> bool {
    let catalog = node.groups.system.following().catalog();
    let own = catalog.nodes.get(&node.id());
    own.is_some_and(|own| own.name == cluster.created_by)
}

/// Whether an interrupted start may have left this data cluster, which then is empty.
async fn is_left_over(node: &Node, cluster: &Cluster, owner: UserId) -> Result<bool> {
    if cluster.owner != owner || !cluster.joined.is_empty() || !is_created_here(node, cluster) {
        return Ok(false);
    }
    let services = lead(node, cluster.id).await?;
    let state = services.manager()?.cluster.definition()?;
    Ok(state.schema.tables.is_empty())
}

/// The origin of a data cluster's roles; `None` unless this node has its log, and it has a source.
fn logged_origin(node: &Node, id: ClusterId) -> Option<RoleOrigin> {
    let logs = &node.groups.parts().logs;
    let state = logs.get(id)?.cluster()?;
    let source = state.schema.source.as_ref()?;
    if source.hides_all() {
        return None;
    }
    source.carried.role_origin.clone().or_else(|| {
        let catalog = logs.node.catalog();
        let owner = catalog.users.get(&catalog.cluster(id)?.owner)?;
        Some(RoleOrigin {
            cluster: id.0,
            source: source.database,
            first_owner: (owner.kind == UserKind::User).then(|| (owner.name.clone(), owner.id)),
        })
    })
}
