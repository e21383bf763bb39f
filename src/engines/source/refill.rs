//! Prepares a source that has lost its tables for a repair, which then copies the rows.
//!
//! A restore in progress looks exactly like lost tables. So this needs the owner's command or the
//! agent's flag, and never touches a table that has rows.

use std::collections::BTreeSet;
use std::path::PathBuf;

use pyql_base::error::SqlState;
use pyql_base::runtime::Runtime;
use pyql_catalog::EngineKind;
use pyql_catalog::original::SourceDefinitions;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::ownership::ObjectName;
use pyql_engine::position::{LogPosition, pack, unpack};
use pyql_engine::source::message::{Refill, SourceError};
use pyql_engine::{ErrorCode, StorageError};
use pyql_types::id::{ClusterId, SchemaVersion, TableId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::engine::{Connection, Creation, Engine, NO_TABLE};
use crate::state::{self, Claim, claim_of, entry};
use crate::switch::{Switch, run_each};
use crate::{ownership, shard_tables};

/// The file in which the agent keeps what an emptied source no longer knows.
pub struct SavedSchema {
    path: PathBuf,
    database: Uuid,
    content: Mutex<Option<Remembered>>,
}

#[derive(Serialize, Deserialize)]
struct Remembered {
    database: Uuid,
    cluster: ClusterId,
    /// The schema for which `creation` was read.
    version: Option<SchemaVersion>,
    /// The source's own statements. A data cluster has only translations of those of MySQL and SQLite.
    creation: Creation,
}

impl SavedSchema {
    /// Reads the file, unless it is missing or describes another database.
    pub fn load(path: PathBuf, database: Uuid, runtime: &Runtime) -> SavedSchema {
        let stored = runtime.disk().read(&path).ok();
        let stored = stored.and_then(|bytes| unpack::<Remembered>(&bytes).ok());
        SavedSchema {
            path,
            database,
            content: Mutex::new(stored.filter(|remembered| remembered.database == database)),
        }
    }

    /// The data cluster whose source the database was when it was last seen intact.
    pub async fn cluster(&self) -> Option<ClusterId> {
        self.content
            .lock()
            .await
            .as_ref()
            .map(|remembered| remembered.cluster)
    }

    /// Records what only the log knows: that an emptied database is the source of this data cluster.
    pub async fn assume(&self, cluster: ClusterId) {
        self.content.lock().await.get_or_insert(Remembered {
            database: self.database,
            cluster,
            version: None,
            creation: Creation::new(),
        });
    }

    /// The agent's own statements, or those of the log if they belong to a later schema.
    async fn latest(&self, logged: Option<&SourceDefinitions>) -> Creation {
        let content = self.content.lock().await;
        let own = content.as_ref();
        match logged {
            Some(logged) if Some(logged.version) > own.and_then(|own| own.version) => {
                logged.statements.clone()
            }
            _ => own.map(|own| own.creation.clone()).unwrap_or_default(),
        }
    }

    /// Records that the database is no source any more.
    pub async fn forget(&self, runtime: &Runtime) {
        if self.content.lock().await.take().is_some()
            && let Err(error) = runtime.disk().remove(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "a file was not removed");
        }
    }

    /// Follows the source's claim and schema. It keeps the statements of the tables that are lost.
    pub async fn update(
        &self,
        connection: &mut dyn Connection,
        runtime: &Runtime,
    ) -> Result<(), StorageError> {
        let mut content = self.content.lock().await;
        let Some(Claim {
            cluster,
            is_ended: false,
        }) = claim_of(connection).await?
        else {
            return Ok(());
        };
        let position = state::get::<LogPosition>(connection, entry::POSITION).await?;
        let version = position.map(|entry| entry.1.schema);
        let mut creation = match content.as_ref() {
            Some(known) if known.cluster == cluster && known.version == version => return Ok(()),
            Some(known) if known.cluster == cluster => known.creation.clone(),
            _ => Creation::new(),
        };
        if version.is_some() && connection.syntax().engine != EngineKind::Postgres {
            let schema = ownership::stored_schema(connection).await?;
            creation.retain(|id, _| schema.heading(*id).is_some());
            creation.extend(connection.creation(&schema).await?);
        }
        let new = Remembered {
            database: self.database,
            cluster,
            version,
            creation,
        };
        let disk = runtime.disk();
        let path = self.path.clone();
        let bytes = pack(&new)?;
        let written = runtime.blocking(move || disk.write(&path, &bytes)).await;
        written
            .map_err(|error| StorageError::failed(format!("{}: {error}", self.path.display())))?;
        *content = Some(new);
        Ok(())
    }
}

/// Creates pyql's own tables and the user's, as far as they are missing. Returns notes on what is left
/// out, or `None` if there is nothing to refill.
#[pyql_macros::boxed_async]
pub async fn prepare(
    engine: &dyn Engine,
    memory: &SavedSchema,
    cluster: ClusterId,
    refill: &Refill,
    runtime: &Runtime,
) -> Result<Option<Vec<String>>, SourceError> {
    let mut connection = engine.connect(runtime).await?;
    let connection = &mut *connection;
    let schema = &refill.schema;
    let claim = claim_of(connection).await?;
    let is_own = match claim {
        Some(claim) => claim.cluster == cluster && !claim.is_ended,
        None => memory.cluster().await == Some(cluster),
    };
    if !is_own {
        return Err(SourceError::Refused(
            "your database is not the source of this pyql database any more".to_owned(),
        ));
    }
    let lost = missing(connection, schema).await?;
    if !is_due(connection, refill, &lost, claim.is_some()).await? {
        return Ok(None);
    }
    let mut creation = match engine.kind() {
        EngineKind::Postgres => connection.creation(schema).await?,
        _ => memory.latest(refill.logged.as_deref()).await,
    };
    creation.retain(|id, _| lost.contains(id) || *id == NO_TABLE && !lost.is_empty());
    if let Some(table) = tables(schema)
        .iter()
        .find(|table| lost.contains(&table.id) && !creation.contains_key(&table.id))
    {
        return Err(uncreated(
            table,
            "the agent's data directory lacks its definition",
        ));
    }
    if claim.is_none() {
        connection.enter().await?;
        let claim = Claim {
            cluster,
            is_ended: false,
        };
        state::create(connection, claim, memory.database, &refill.write_to).await?;
    }
    shard_tables::hold(connection, schema).await?;
    // Without a position, the new tables never pass for a replica before they have their rows.
    let syntax = connection.syntax();
    let reset = [
        state::removal(syntax, entry::POSITION),
        state::removal(syntax, entry::VERSIONS),
        state::put_statements(syntax, entry::SCHEMA, 0, schema)?,
    ];
    let mut switch = Switch {
        connection,
        engine,
        runtime,
    };
    switch.transaction(refill.number, &reset.join("; ")).await?;
    tracing::warn!(
        relations = lost.len(),
        "the source is refilled, as its owner has asked"
    );
    create(switch.connection, schema, creation, runtime)
        .await
        .map(Some)
}

fn tables(schema: &Schema) -> Vec<&Table> {
    let all = schema.tables.values().map(|table| &**table);
    all.filter(|table| !schema.views.contains_key(&table.id))
        .collect()
}

/// The tables and views of a schema whose names are free.
async fn missing(
    connection: &mut dyn Connection,
    schema: &Schema,
) -> Result<BTreeSet<TableId>, StorageError> {
    let (ids, names): (Vec<TableId>, Vec<ObjectName>) = schema
        .tables
        .keys()
        .chain(schema.views.keys())
        .filter_map(|id| schema.heading(*id))
        .map(|relation| {
            (
                relation.id,
                ObjectName::relation(relation.namespace, &relation.name),
            )
        })
        .unzip();
    let found = connection.inventory(&names).await?;
    Ok(ids
        .into_iter()
        .zip(&names)
        .filter(|pair| found.mark(pair.1).is_none())
        .map(|pair| pair.0)
        .collect())
}

/// Whether to refill. Fails if the owner has asked, but a table may not be pyql's.
async fn is_due(
    connection: &mut dyn Connection,
    refill: &Refill,
    lost: &BTreeSet<TableId>,
    is_claimed: bool,
) -> Result<bool, SourceError> {
    let mut stored = Schema::empty();
    if is_claimed {
        stored = ownership::stored_schema(connection).await?;
    }
    let has_state = stored.source.is_some();
    if has_state && stored.version != refill.schema.version && connection.mirror().is_some() {
        // The repair needs the stored schema, from which it also creates the lost tables.
        return Ok(false);
    }
    if has_state && refill.is_commanded {
        // A table that the source has never had comes from the log.
        let dropped = missing(connection, &stored).await?;
        if tables(&stored)
            .iter()
            .all(|table| !(dropped.contains(&table.id) && lost.contains(&table.id)))
        {
            return Ok(false);
        }
    } else {
        // A released source also has all its tables and none of pyql's, and they may be empty.
        let mut all = tables(&refill.schema).into_iter();
        if !refill.is_commanded && !is_claimed && !all.any(|table| lost.contains(&table.id)) {
            return Ok(false);
        }
        for table in tables(&refill.schema) {
            if lost.contains(&table.id) || ownership::is_empty(connection, table).await? {
                continue;
            }
            let reason = format!(
                "the source has lost pyql's own tables, but table {} has rows, which pyql leaves untouched. \
                 Let a restore finish, or rename the table directly in the database",
                table.flat_name()
            );
            return if refill.is_commanded {
                Err(SourceError::Refused(reason))
            } else {
                Ok(false)
            };
        }
    }
    if has_state
        && let Some(obstacle) = ownership::repair_obstacle(connection, &refill.schema).await?
    {
        return Err(SourceError::Refused(obstacle));
    }
    Ok(true)
}

fn uncreated(table: &Table, reason: &str) -> SourceError {
    SourceError::Refused(format!(
        "table {} cannot be created again: {reason}. Create it empty in the source, and repeat the repair",
        table.flat_name()
    ))
}

/// Runs the statements, in one transaction if the engine allows that. A statement may need a later one,
/// so those that fail are repeated while any succeeds.
async fn create(
    connection: &mut dyn Connection,
    schema: &Schema,
    creation: Creation,
    runtime: &Runtime,
) -> Result<Vec<String>, SourceError> {
    let syntax = connection.syntax();
    let mut waiting = Vec::new();
    for (id, statements) in creation {
        waiting.extend(
            statements
                .into_iter()
                .enumerate()
                .map(|(at, sql)| (id, at == 0, sql, String::new())),
        );
    }
    let mut created = BTreeSet::from([NO_TABLE]);
    connection.run(syntax.begin_write).await?;
    let mut before = usize::MAX;
    while waiting.len() < before {
        before = waiting.len();
        for (id, is_first, sql, mut reason) in std::mem::take(&mut waiting) {
            if is_first || created.contains(&id) {
                match attempt(connection, &sql, runtime).await? {
                    Some(error) if id != NO_TABLE || !exists_already(&error) => {
                        reason = error.to_string()
                    }
                    _ => {
                        created.insert(id);
                        continue;
                    }
                }
            }
            waiting.push((id, is_first, sql, reason));
        }
    }
    let mut notes = Vec::new();
    for (id, is_first, _, reason) in waiting {
        notes.push(match schema.heading(id) {
            _ if reason.is_empty() => continue,
            Some(table) if is_first && !schema.views.contains_key(&id) => {
                return Err(uncreated(table, &reason));
            }
            Some(table) => format!(
                "the source lacks {} or a part of it: {reason}",
                table.flat_name()
            ),
            None => format!("the source lacks an object: {reason}"),
        });
    }
    connection.run("COMMIT").await?;
    Ok(notes)
}

/// Returns the error of a statement that the database has refused.
async fn attempt(
    connection: &mut dyn Connection,
    sql: &str,
    runtime: &Runtime,
) -> Result<Option<StorageError>, StorageError> {
    if !connection.syntax().has_transactional_ddl {
        return Ok(run_each(connection, &[sql.to_owned()], runtime).await.err());
    }
    connection.run("SAVEPOINT refill").await?;
    let error = connection.run(sql).await.err();
    if error.is_some() {
        connection.run("ROLLBACK TO refill").await?;
    }
    connection.run("RELEASE refill").await?;
    Ok(error)
}

fn exists_already(error: &StorageError) -> bool {
    let states = [
        SqlState::DUPLICATE_FUNCTION,
        SqlState::DUPLICATE_OBJECT,
        SqlState::DUPLICATE_SCHEMA,
        SqlState::DUPLICATE_TABLE,
    ];
    matches!(error.code(), Some(ErrorCode::Postgres(state)) if states.contains(&state))
}
