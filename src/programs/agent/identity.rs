//! Finds the [shard](Shard) that the agent serves in a database, and its endpoint id.
//!
//! The data directory remembers both, so that a database which was emptied stays the same endpoint.
//! Several proxies ask their log instead, since a proxy may have been away, or may be new.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable_list;
use pyql_catalog::EngineKind;
use pyql_catalog::consent::{Consent, Finding, flags_for};
use pyql_endpoint::directory::keep;
use pyql_engine::StorageError;
use pyql_engine::database::Database;
use pyql_source::engine::Connection;
use pyql_source::shard::Shard;
use pyql_source::shard_tables::{self, Holding};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::{Config, DatabaseConfig, DatabaseLocation};
use crate::pairing::PAIRING_FILE;

/// The file with the uuid and the location of the agent's first database, which may join through SQL.
const DATABASE_FILE: &str = "database";

/// The file with the endpoints that the agent has joined by itself.
pub(super) const ENDPOINTS_FILE: &str = "endpoints";

/// The file with the format of the version that has last started. 0.6.0 has written none.
pub(super) const FORMAT_FILE: &str = "agent_format";

/// A database's part in one data cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Identity {
    location: String,
    cluster: Option<String>,
    pub(super) shard: Shard,
    pub(super) uuid: Uuid,
}

impl Identity {
    /// Whether both are shards of one database.
    pub(super) fn is_beside(&self, other: &Identity) -> bool {
        self.location == other.location
    }
}

/// What the data directory remembers.
pub(super) struct Identities {
    data: PathBuf,
    /// The endpoint that each database of the configuration was at its last join.
    joined: Mutex<Vec<Option<Identity>>>,
}

impl Identities {
    pub(super) fn load(config: &Config, runtime: &Runtime) -> Identities {
        let stored = stored_identities(&config.data, runtime);
        let find = |wanted: &DatabaseConfig| {
            let location = wanted.location.path();
            let here: Vec<_> = stored
                .iter()
                .filter(|identity| identity.location == location)
                .collect();
            let served = config
                .databases
                .iter()
                .filter(|database| database.location == wanted.location);
            // The data cluster may have been renamed.
            let is_alone = here.len() == 1
                && served.count() == 1
                && !(wanted.is_released && wanted.cluster.is_some());
            here.into_iter()
                .find(|identity| is_alone || identity.cluster == wanted.cluster)
                .cloned()
        };
        Identities {
            data: config.data.clone(),
            joined: Mutex::new(config.databases.iter().map(find).collect()),
        }
    }

    /// Identifies the database at a position of the configuration. Some errors may be retried.
    pub(super) async fn find(
        &self,
        config: &Config,
        position: usize,
        database: &dyn Database,
        runtime: &Runtime,
    ) -> Result<Identity> {
        let wanted = &config.databases[position];
        let location = wanted.location.path();
        let is_paired = runtime.disk().exists(&self.data.join(PAIRING_FILE));
        let joined = self.joined.lock()[position]
            .as_ref()
            .map(|identity| (identity.shard, identity.uuid));
        let first = first_uuid(&self.data, &location, runtime);
        let first = first.filter(|uuid| position == 0 && !self.has_joined(*uuid));
        let logged = wanted.logged.map(|logged| (Shard::FIRST, logged.uuid));
        let known = logged.or(joined).or(first.map(|uuid| (Shard::FIRST, uuid)));
        let (former, uuid) = known.unwrap_or((Shard::FIRST, runtime.random_uuid()));
        database.check_login().await?;
        shield_other_users(&wanted.location, &config.consent, runtime).await?;
        database.identify(for_first(former, uuid)).await?;
        let (mut connection, is_mirror) = connect(&wanted.location, runtime).await?;
        let connection = &mut *connection;
        if known.is_none() && !is_mirror && !wanted.is_released {
            refuse_reserved(connection).await?;
        }
        let held = shard_tables::read(connection).await.map_err(unread)?;
        let stored = shard_tables::identity(connection, former)
            .await
            .map_err(unread)?;
        let is_back = known.is_some() && is_paired && stored.is_none_or(|stored| stored == uuid);
        let named = held
            .iter()
            .find(|holding| wanted.cluster.as_ref() == Some(&holding.data_cluster));
        let shard = match named {
            _ if is_mirror => Shard::FIRST,
            Some(named) => named.shard,
            None if wanted.is_released && joined.is_none() => without_list(wanted, &held)?,
            None if is_back => former,
            None if wanted.tables.is_empty() => without_list(wanted, &held)?,
            None => for_list(connection, wanted, &held).await?,
        };
        let new = if shard == former {
            uuid
        } else {
            runtime.random_uuid()
        };
        let uuid = shard_tables::identify(connection, shard, new)
            .await
            .map_err(unread)?;
        let identity = Identity {
            location,
            cluster: wanted.cluster.clone(),
            shard,
            uuid,
        };
        // A copy has the id of its original, which must not return after the copy was emptied.
        if position == 0 && uuid == new {
            self.remember_first(&identity, runtime)?;
        }
        Ok(identity)
    }

    /// Remembers the id of the first database, which may join without the agent's knowledge.
    pub(super) fn remember_first(&self, identity: &Identity, runtime: &Runtime) -> Result<()> {
        let Identity { location, uuid, .. } = identity;
        if identity.shard != Shard::FIRST
            || first_uuid(&self.data, location, runtime) == Some(*uuid)
        {
            return Ok(());
        }
        let content = format!("{uuid} {location}");
        keep(runtime, &self.data.join(DATABASE_FILE), content.as_bytes())
    }

    fn has_joined(&self, endpoint: Uuid) -> bool {
        self.joined
            .lock()
            .iter()
            .flatten()
            .any(|identity| identity.uuid == endpoint)
    }

    /// Remembers that the database at a position has joined.
    pub(super) fn remember(
        &self,
        position: usize,
        identity: &Identity,
        runtime: &Runtime,
    ) -> Result<()> {
        let mut joined = self.joined.lock();
        joined[position] = Some(identity.clone());
        let content = serde_json::to_vec(&joined.iter().flatten().collect::<Vec<_>>());
        let content = content.map_err(|error| Error::internal(error.to_string()))?;
        keep(runtime, &self.data.join(ENDPOINTS_FILE), &content)
    }
}

fn stored_identities(data: &Path, runtime: &Runtime) -> Vec<Identity> {
    let stored = runtime.disk().read(&data.join(ENDPOINTS_FILE));
    serde_json::from_slice(&stored.unwrap_or_default()).unwrap_or_default()
}

impl Config {
    /// Fails if the directory knows a database by what 0.6.0 took its URL for, and the URL leads elsewhere now.
    pub fn refuse_redirected(&self, runtime: &Runtime) -> Result<()> {
        let stored = stored_identities(&self.data, runtime);
        let is_known = |location: &str| {
            stored.iter().any(|identity| identity.location == location)
                || first_uuid(&self.data, location, runtime).is_some()
        };
        let locations = self.databases.iter().map(|database| &database.location);
        let given: Vec<_> = locations.clone().map(DatabaseLocation::path).collect();
        let is_old = !runtime.disk().exists(&self.data.join(FORMAT_FILE));
        for (location, path) in locations.zip(&given) {
            let Some(former) = location.former().filter(|former| is_known(&former.stored)) else {
                continue;
            };
            if let Some(refusal) = former.refusal_if_old
                && is_old
            {
                return Err(refusal);
            }
            if let Some(refusal) = former.refusal
                && !given.contains(&former.stored)
                && !is_known(path)
            {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Fails if a database is a SQLite file that does not exist, which opening it would create.
    /// A file that this agent has served before may be missing, because the nodes repair it.
    pub fn require_existing_database(&self, runtime: &Runtime) -> Result<()> {
        let joined = Identities::load(self, runtime).joined.into_inner();
        for (database, joined) in self.databases.iter().zip(joined) {
            let location = database.location.path();
            if let DatabaseLocation::Sqlite(path) = &database.location
                && !runtime.disk().exists(path)
                && joined.is_none()
                && first_uuid(&self.data, &location, runtime).is_none()
            {
                let message = format!("the SQLite file {location} does not exist");
                let hint = "Check the path in --db. To create an empty replica, use --action join.";
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).hint(hint));
            }
        }
        Ok(())
    }
}

/// The argument for [`Database::identify`], which knows only the first shard. Nil stands for no id.
pub(super) fn for_first(shard: Shard, uuid: Uuid) -> Uuid {
    if shard == Shard::FIRST {
        uuid
    } else {
        Uuid::nil()
    }
}

fn first_uuid(data: &Path, location: &str, runtime: &Runtime) -> Option<Uuid> {
    let text = String::from_utf8(runtime.disk().read(&data.join(DATABASE_FILE)).ok()?).ok()?;
    let (uuid, path) = text.split_once(' ')?;
    if path != location {
        return None;
    }
    Uuid::parse_str(uuid).ok()
}

/// Also returns whether the database is a mirror.
async fn connect(
    location: &DatabaseLocation,
    runtime: &Runtime,
) -> Result<(Box<dyn Connection>, bool)> {
    let database = location.user_database()?;
    let connection = database.source().connect(runtime).await.map_err(unread)?;
    let mirrored = database.replica_schema(runtime).await;
    let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
    let mirrored = mirrored.map_err(|error| Error::new(state, error.to_string()))?;
    Ok((connection, mirrored.is_some()))
}

/// Must precede pyql's first table in a database. Fails without the consent that this needs.
async fn shield_other_users(
    location: &DatabaseLocation,
    consent: &Consent,
    runtime: &Runtime,
) -> Result<()> {
    let database = location.user_database()?;
    if database.engine() != EngineKind::Postgres {
        return Ok(());
    }
    let mut connection = database.source().connect(runtime).await.map_err(unread)?;
    let findings = connection.first_table_findings().await.map_err(unread)?;
    let missing = consent.missing(findings);
    if missing.is_empty() {
        return connection.shield_other_users().await.map_err(unread);
    }
    let texts: Vec<_> = missing.iter().map(Finding::to_string).collect();
    let message = "the database needs your consent, and nothing was changed";
    Err(
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(printable_list(&texts))
            .hint(format!("To accept that, add: {}", flags_for(&missing))),
    )
}

/// Fails if the database has an object that pyql would take for its own, and drop.
async fn refuse_reserved(connection: &mut dyn Connection) -> Result<()> {
    let found = pyql_source::state::reserved_object(connection)
        .await
        .map_err(unread)?;
    found.map_or(Ok(()), |name| {
        let message = format!("the database has {name}, whose name is reserved for pyql");
        let hint = "Rename it, or move it to another schema.";
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
    })
}

fn unread(error: StorageError) -> Error {
    Error::unavailable(error.to_string())
}

/// Returns the first shard, unless the agent would then act for the wrong data cluster.
fn without_list(wanted: &DatabaseConfig, held: &[Holding]) -> Result<Shard> {
    let claimed: Vec<_> = held.iter().filter(|holding| holding.is_claimed).collect();
    let is_shared = claimed.iter().any(|holding| holding.shard != Shard::FIRST);
    let names_another = wanted.cluster.is_some()
        && claimed
            .iter()
            .any(|holding| !holding.data_cluster.is_empty());
    let hint = if wanted.is_released && (is_shared || names_another) {
        "Name the pyql database whose tables you release with --database."
    } else if is_shared && wanted.cluster.is_some() {
        "Join with --action init, and name other tables with --tables."
    } else {
        return Ok(Shard::FIRST);
    };
    let holders = claimed
        .iter()
        .map(|holding| holding.holder())
        .collect::<Vec<_>>()
        .join(" and ");
    let message = format!("the database gives tables to {holders}");
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
}

/// Returns the shard that holds one of the tables, or else reserves a free shard. The nodes refuse a
/// shard that belongs to another data cluster.
async fn for_list(
    connection: &mut dyn Connection,
    wanted: &DatabaseConfig,
    held: &[Holding],
) -> Result<Shard> {
    if let Some(holder) = held
        .iter()
        .find(|holding| holding.any_of(&wanted.tables).is_some())
    {
        return Ok(holder.shard);
    }
    let free = Shard::each(|shard| shard)
        .into_iter()
        .find(|shard| held.iter().all(|holding| holding.shard != *shard));
    let Some(free) = free else {
        let message = format!(
            "a source can give tables to at most {} pyql databases",
            Shard::COUNT
        );
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .hint("Add the tables to one of them."));
    };
    let cluster = wanted.cluster.as_deref().unwrap_or_default();
    shard_tables::reserve(connection, free, cluster, &wanted.tables)
        .await
        .map_err(unread)?;
    Ok(free)
}
