//! What the system log records of each database of `pyql proxy`. It never has a URL or a password.

use std::sync::Arc;

use pyql_macros::Msgpack;
use pyql_types::id::ClusterId;
use serde::{Deserialize, Serialize};

use super::source::RoleOrigin;
use super::{Catalog, ScramVerifier};

/// How far a database of the proxies has come.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Progress {
    /// The name of the source, which is the key in [`Catalog::proxied`].
    pub name: String,
    /// The address of the source's server at the last start.
    pub server: String,
    /// The data cluster. It is stored before any database joins.
    pub cluster: Option<ClusterId>,
    /// What the proxies do with the database.
    pub stage: Stage,
    /// The last password of the URL, so that a restart does not undo an ALTER USER.
    pub password: Option<ScramVerifier>,
    /// It outlasts the data cluster, so that later databases of the server get the same roles.
    pub role_origin: Option<RoleOrigin>,
    /// Set if CREATE DATABASE has created the database, and no `--db` has named it since.
    pub creation: Option<Creation>,
}

/// The stages of a database behind a proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Stage {
    /// A `--db` names the source, and the data cluster has not taken over its writes yet.
    #[default]
    Importing,
    /// CREATE DATABASE has not finished. The next start undoes it.
    Creating,
    /// The data cluster has taken over the writes of the source.
    Serving,
    /// A created database is being removed from its servers. The next start finishes that.
    Dropping,
    /// The source was released, and a restart does not take it back.
    Released,
}

/// What CREATE DATABASE has done on the servers. It is stored before each step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Creation {
    /// The name of the `--db` from whose URLs those of this database are derived.
    pub parent: String,
    /// A random number for the temporary names, and for a lock in the servers.
    pub number: i64,
    /// The source, and then the mirrors.
    pub copies: Vec<ServerCopy>,
}

/// The source or a mirror of a created database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ServerCopy {
    /// Describes the parent's mirror on whose server it is; `None` for the source.
    pub beside_mirror: Option<String>,
    /// Its name on its server.
    pub name: String,
    /// What tells it from a later database of its name. It is stored before the database gets its
    /// name. Without it, pyql never drops the database of that name.
    pub identity: Option<String>,
}

/// A change to [`Catalog::proxied`], as the system log carries it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum ProxiedChange {
    /// Replaces the record of this name, and that of this data cluster under another name. It has no
    /// effect if it is outdated, as from a proxy that has missed a release.
    Store(Arc<Progress>),
    /// Removes the record of this name.
    Forget(String),
}

impl Creation {
    /// The name of a copy until its identity is stored. Nobody else creates a database of that name.
    pub fn temporary_name(&self, position: usize) -> String {
        format!("pyql_creating_{:016x}_{position}", self.number)
    }
}

impl Progress {
    /// Whether a CREATE DATABASE or DROP DATABASE has begun, and has not finished.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.stage, Stage::Creating | Stage::Dropping)
    }
}

impl Catalog {
    /// Changes the records of the proxies' databases.
    pub fn change_proxied(&mut self, change: &ProxiedChange) {
        match change {
            ProxiedChange::Store(new) if self.is_outdated_progress(new) => {}
            ProxiedChange::Store(new) => {
                let all = Arc::make_mut(&mut self.proxied);
                all.retain(|_, known| known.cluster.is_none() || known.cluster != new.cluster);
                all.insert(new.name.clone(), new.clone());
            }
            ProxiedChange::Forget(name) => drop(Arc::make_mut(&mut self.proxied).remove(name)),
        }
    }

    /// Whether a record would undo a release, or take the name of a data cluster that is served.
    fn is_outdated_progress(&self, new: &Progress) -> bool {
        let Some(known) = self.proxied.get(&new.name) else {
            return false;
        };
        let exists = |id: ClusterId| self.clusters.contains_key(&id);
        match known.stage {
            Stage::Released => {
                new.cluster
                    .is_some_and(|id| !exists(id) || known.cluster == Some(id))
                    && new.stage != Stage::Released
            }
            _ => known.cluster.is_some_and(exists) && new.cluster != known.cluster,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn store(catalog: &mut Catalog, name: &str, cluster: Option<u128>, stage: Stage) {
        let progress = Progress {
            name: name.to_owned(),
            cluster: cluster.map(|id| ClusterId(Uuid::from_u128(id))),
            stage,
            ..Progress::default()
        };
        catalog.change_proxied(&ProxiedChange::Store(Arc::new(progress)));
    }

    #[test]
    fn only_a_new_import_follows_a_release() {
        let mut catalog = Catalog::default();
        store(&mut catalog, "shop", Some(1), Stage::Released);
        store(&mut catalog, "shop", Some(1), Stage::Serving);
        assert_eq!(catalog.proxied["shop"].stage, Stage::Released);
        store(&mut catalog, "shop", None, Stage::Importing);
        assert_eq!(catalog.proxied["shop"].stage, Stage::Importing);
    }

    #[test]
    fn renamed_database_has_one_record() {
        let mut catalog = Catalog::default();
        store(&mut catalog, "shop", Some(1), Stage::Serving);
        store(&mut catalog, "store", Some(1), Stage::Serving);
        assert!(catalog.proxied.keys().eq(["store"]));
    }
}
