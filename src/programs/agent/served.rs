//! A database that the agent serves, and the state that its requests share.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use pyql_base::error::{Error, Result};
use pyql_base::runtime::TaskSet;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::database::Database;
use pyql_http::body::with_io;
use pyql_http::error::Failure;
use pyql_json::{Json, Spellings, StoredJson, WriteKind};
use serde_json::json;
use tokio::sync::{Mutex, Semaphore};
use uuid::Uuid;

use super::access::Access;
use super::identity::{Identity, for_first};
use super::transactions::Transactions;
use crate::replica::AgentReplica;
use crate::terms::Terms;

/// How long the schema is cached. Other programs may change the tables.
const SCHEMA_AGE: Duration = Duration::from_secs(1);

/// How long the failure to read the tables is reported, so that waiting requests do
/// not repeat the attempt one after the other.
const FAILURE_AGE: Duration = Duration::from_millis(500);

/// How long the schema is cached when a requested table is missing from it.
const SCHEMA_AGE_MISSING: Duration = Duration::from_millis(50);

/// The maximum number of channels for each database. A node uses one for each read that is under way, and may leave
/// some behind.
pub(super) const CHANNELS_MAX: usize = 128;

pub(super) struct ServedDatabase {
    pub(super) database: Arc<dyn Database>,
    /// The name of the database in paths.
    pub(super) name: String,
    pub(super) identity: Identity,
    pub(super) access: Arc<Access>,
    /// All databases of the agent, in the order of its configuration.
    pub(super) all: OnceLock<Vec<Weak<ServedDatabase>>>,
    pub(super) transactions: Transactions,
    /// The replica in the database, which need not have joined yet.
    pub(super) replica: Arc<AgentReplica>,
    /// Set in one of several proxies, where it takes the place of `replica` for the calls of the node.
    pub(super) terms: Option<Terms>,
    /// Has one permit for each channel of a leader.
    pub(super) channels: Arc<Semaphore>,
    pub(super) tasks: TaskSet,
    /// See [`crate::DatabaseConfig::served_tables`].
    served_tables: Option<Vec<String>>,
    /// The cached schema. It is locked while a new one is read, so that concurrent requests wait
    /// for the same one.
    schema: Mutex<Option<CachedSchema>>,
}

/// The schema of the database, and when it was read.
struct CachedSchema {
    at: Instant,
    schema: Result<Arc<Schema>>,
}

impl ServedDatabase {
    pub(super) fn new(
        database: Arc<dyn Database>,
        name: String,
        identity: Identity,
        access: Arc<Access>,
        replica: Arc<AgentReplica>,
        served_tables: Option<Vec<String>>,
        tasks: &TaskSet,
    ) -> ServedDatabase {
        ServedDatabase {
            database,
            name,
            identity,
            all: OnceLock::new(),
            access,
            transactions: Transactions::default(),
            replica,
            terms: None,
            channels: Arc::new(Semaphore::new(CHANNELS_MAX)),
            tasks: tasks.clone(),
            served_tables,
            schema: Mutex::default(),
        }
    }

    /// All databases of the agent, this one included.
    pub(super) fn all(&self) -> Vec<Arc<ServedDatabase>> {
        self.all
            .get()
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Whether the operator has limited the REST API to some tables.
    pub(super) fn lists_tables(&self) -> bool {
        self.served_tables.is_some()
    }

    /// Fails unless the database can be reached. Returns its endpoint id.
    pub(super) async fn reach(&self) -> Result<Uuid, Failure> {
        let Identity { shard, uuid, .. } = self.identity;
        let first = for_first(shard, uuid);
        let found = self.database.identify(first).await;
        let found = found.map_err(|error| Failure::read(&error))?;
        Ok(if first.is_nil() { uuid } else { found })
    }

    /// Ends the pairing if this database was released, and the nodes need no other.
    pub(super) async fn unpair_if_released(&self) {
        if self.replica.take_release()
            && self.all().iter().all(|served| !served.replica.is_replica())
        {
            self.access.pairing.end().await;
        }
    }

    /// Closes what nodes have abandoned, or all connections if the server waits for them to end.
    pub(super) async fn tend(&self) {
        if self.database.yield_to_shutdown().await {
            self.close().await;
        } else if let Some(serving) = self.serving() {
            serving.tend().await;
        }
    }

    /// The replica that answers the leader; `None` in a proxy that follows another.
    pub(super) fn serving(&self) -> Option<Arc<AgentReplica>> {
        match &self.terms {
            Some(terms) => terms.serving(),
            None => Some(self.replica.clone()),
        }
    }

    /// Closes all connections of the replica.
    pub(super) async fn close(&self) {
        if let Some(serving) = self.terms.as_ref().and_then(Terms::serving) {
            serving.close().await;
        }
        self.replica.close().await;
    }

    /// Fails if a path names another database.
    pub(super) fn check_name(&self, name: &str) -> Result<(), Failure> {
        if name == self.name {
            Ok(())
        } else {
            Err(missing(format!("database {name} was not found")))
        }
    }

    /// Refuses changes of a replica, which would be undone.
    pub(super) fn refuse_replica(&self) -> Result<(), Failure> {
        if self.replica.is_replica() {
            Err(Failure::error(
                StatusCode::CONFLICT,
                "this database is a replica: send writes to a node of pyql",
            ))
        } else {
            Ok(())
        }
    }

    pub(super) async fn schema(&self) -> Result<Arc<Schema>> {
        self.schema_since(SCHEMA_AGE).await
    }

    async fn schema_since(&self, age: Duration) -> Result<Arc<Schema>> {
        let mut known = self.schema.lock().await;
        if let Some(known) = &*known {
            let age = if known.schema.is_ok() {
                age
            } else {
                FAILURE_AGE
            };
            if known.at.elapsed() < age {
                return known.schema.clone();
            }
        }
        let began = Instant::now();
        let schema = self.read_schema().await;
        let at = if schema.is_ok() {
            began
        } else {
            Instant::now()
        };
        let read = CachedSchema { at, schema };
        known.insert(read).schema.clone()
    }

    /// Reads the tables that requests may use. No request can name or join another table.
    async fn read_schema(&self) -> Result<Arc<Schema>> {
        let whole = match self.replica.schema().await? {
            Some(schema) => schema,
            None => Arc::new(self.database.existing().await?.schema()),
        };
        // Requests reach only the first of the shards that the agent serves in one database.
        let mut shards = self.all();
        shards.retain(|served| served.identity.is_beside(&self.identity));
        let mut listed: Vec<String> = Vec::new();
        for served in shards {
            let tables = match &served.served_tables {
                Some(tables) => Some(tables.clone()),
                None => served.replica.held_tables(&whole).await?,
            };
            match tables {
                Some(tables) => listed.extend(tables),
                None => return Ok(whole),
            }
        }
        let is_listed = |table: &Arc<Table>| listed.iter().any(|name| *name == table.flat_name());
        let mut schema = Schema::clone(&whole);
        schema
            .tables
            .retain(|id| whole.tables.get(id).is_some_and(is_listed));
        Ok(Arc::new(schema))
    }

    /// Makes the next request read the tables again.
    pub(super) async fn forget_schema(&self) {
        *self.schema.lock().await = None;
    }

    /// Executes a write. Returns the body of the response.
    pub(super) async fn write(
        &self,
        change: WriteKind<'_>,
        table: &Arc<Table>,
        input: &Json,
    ) -> Result<serde_json::Value, Failure> {
        self.refuse_replica()?;
        if change.inserts_nothing(input) {
            return Ok(json!({"message": change.done(), "count": 0}));
        }
        let written = async {
            let stored = StoredJson::Read(self.spellings(change, table, input).await?);
            let statement = with_io(|io| change.statement(table, input, &stored, io))?;
            self.database.execute(statement).await
        };
        let written = written.await.map_err(|error| Failure::request(&error));
        written.map(|()| json!({"message": change.done()}))
    }

    /// Reads how the rows of an update spell the JSON that it assigns. Not every database can
    /// compare texts as JSON itself.
    async fn spellings(
        &self,
        change: WriteKind<'_>,
        table: &Arc<Table>,
        input: &Json,
    ) -> Result<Spellings> {
        let mut spellings = Spellings::default();
        if let Some(query) = with_io(|io| spellings.query(change, table, input, io))? {
            let mut selected = self.database.select(query).await?;
            while let Some(rows) = selected.rows.recv().await {
                rows?.into_iter().try_for_each(|row| spellings.add(row))?;
            }
            let sent = selected.sending.await;
            sent.map_err(|error| Error::internal(error.to_string()))??;
        }
        Ok(spellings)
    }

    /// Finds the table that a path names.
    pub(super) async fn table(
        &self,
        database: &str,
        name: &str,
    ) -> Result<(Arc<Schema>, Arc<Table>), Failure> {
        self.check_name(database)?;
        for age in [SCHEMA_AGE, SCHEMA_AGE_MISSING] {
            let schema = self.schema_since(age).await;
            let schema = schema.map_err(|error| Failure::request(&error))?;
            if let Ok(table) = pyql_json::table(&schema, name) {
                let table = table.clone();
                return Ok((schema, table));
            }
        }
        Err(missing(format!("{name} not found in database {database}")))
    }
}

/// The error for a database or table that does not exist.
fn missing(text: String) -> Failure {
    let status = StatusCode::NOT_FOUND;
    Failure::new(status, json!({"message": text, "status": status.as_u16()}))
}
