//! Runs the statements of the REST API on a MariaDB or MySQL database.

mod define;
mod failure;
mod statement;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::database::{
    BATCHES, Database, RowBatch, STATEMENT_LIMIT, Selected, StatementSlots, outcome_unknown,
    stored_uuid, too_slow, unreadable,
};
use pyql_introspection::Existing;
use pyql_json::Translation;
use pyql_macros::boxed_async;
use pyql_types::{Row, Type};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, mpsc, oneshot};
use uuid::Uuid;

use super::config::{Config, SessionName};
use super::errors::error_number;
use super::session::Session;
use super::{existing, pooler, release};
use crate::errors::storage_error;
use failure::reported;

/// The timeout for getting a working connection. After it, the request fails.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The time zone of queries.
const IN_UTC: &str = "SET time_zone = '+00:00'";

/// The time zone of writes, whose defaults and triggers must see the same clock as those of
/// other programs. It is an offset, in which no hour occurs twice.
const IN_SERVER_ZONE: &str = "SET time_zone = DEFAULT; SET time_zone = \
    time_format(timediff(now(), utc_timestamp()), if(now() < utc_timestamp(), '%H:%i', '+%H:%i'))";

const FIND_IDENTITY: &str = "SELECT uuid FROM _pyql_identity WHERE id = 0";

const CREATE_IDENTITY: &str = "CREATE TABLE IF NOT EXISTS _pyql_identity \
    (id INT PRIMARY KEY, uuid CHAR(36) NOT NULL) ENGINE = InnoDB";

/// A MariaDB or MySQL database with a limited number of connections.
pub struct MysqlDatabase {
    pool: Arc<Pool>,
    /// Reads the schema. It does not wait for the connections of the pool.
    schema: tokio::sync::Mutex<Option<Session>>,
    /// The statements that run. They outlive their requests, until the server has ended them.
    tasks: TaskSet,
    prepared: OnceCell<()>,
}

struct Pool {
    config: Config,
    runtime: Runtime,
    slots: StatementSlots,
    idle: Mutex<Vec<Session>>,
    /// The duration of the check for a pooler. It takes more round trips than a login, and so gives a
    /// distant server enough time.
    transit: OnceLock<Duration>,
}

/// A connection that a request uses.
struct PooledSession {
    session: Session,
    _slot: OwnedSemaphorePermit,
}

impl MysqlDatabase {
    /// Returns the database at `mysql://user@host/name` with its name. Does not connect.
    pub fn at(url: &str, runtime: &Runtime) -> Result<(MysqlDatabase, String)> {
        let config = Config::parse(url)?;
        let name = config.database().to_owned();
        let pool = Pool {
            config,
            runtime: runtime.clone(),
            slots: StatementSlots::new(runtime),
            idle: Mutex::default(),
            transit: OnceLock::new(),
        };
        let database = MysqlDatabase {
            pool: Arc::new(pool),
            schema: tokio::sync::Mutex::default(),
            tasks: TaskSet::new(runtime),
            prepared: OnceCell::new(),
        };
        Ok((database, name))
    }

    /// Starts work that goes on if the returned future is dropped.
    fn start<F>(&self, work: F) -> impl Future<Output = Result<()>> + use<F>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (sender, outcome) = oneshot::channel();
        self.tasks
            .spawn("statement", async move { drop(sender.send(work.await)) });
        async {
            outcome
                .await
                .map_err(|_| Error::internal("the statement was not finished"))?
        }
    }
}

impl Pool {
    async fn with_connect_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let transit = self.transit.get().copied().unwrap_or_default();
        let done = self.runtime.timeout(CONNECT_MAX + transit, work).await;
        done.map_err(|_| StorageError::failed("MySQL does not answer"))?
    }

    async fn connect(&self) -> Result<Session, StorageError> {
        self.with_connect_timeout(Session::connect(&self.config, &self.runtime))
            .await
    }

    /// Connects for the first time, and removes what a killed agent has left. Unlike later
    /// errors, those of this login are for the operator. Fails with 0A000 if connections share the
    /// sessions of the server.
    async fn prepare(&self) -> Result<()> {
        let not_connected = |error: StorageError| match error_number(&error) {
            Some(_) => reported(error),
            None => Error::unavailable(format!("the database cannot be reached: {error}")),
        };
        let began = self.runtime.now();
        let probed = pooler::probe(&self.config, &self.runtime).await;
        probed.map_err(not_connected)?.check_at_start()?;
        self.transit.get_or_init(|| self.runtime.now().since(began));
        let mut session = self.connect().await.map_err(not_connected)?;
        release::finish(&mut session).await;
        Ok(())
    }

    /// Returns a connection with a time zone. Setting it shows whether an idle one is still open.
    async fn acquire_connection(&self, zone: &str) -> Result<PooledSession> {
        let _slot = self.slots.take().await?;
        let session = self.with_connect_timeout(async {
            let idle = || self.idle.lock().pop();
            while let Some(mut session) = idle() {
                if session.run(zone).await.is_ok() {
                    return Ok(session);
                }
            }
            let mut session = self.connect().await?;
            session.run(zone).await?;
            Ok(session)
        });
        Ok(PooledSession {
            session: session.await.map_err(unusable)?,
            _slot,
        })
    }

    /// Ends a session whose statement is not waited for any more.
    async fn end(&self, name: SessionName) {
        let ended =
            self.with_connect_timeout(async { self.connect().await?.end(name, None).await });
        if let Err(error) = ended.await {
            tracing::warn!(%error, "an abandoned statement may still run");
        }
    }

    async fn select(
        self: Arc<Self>,
        mut lent: PooledSession,
        sql: String,
        types: Vec<Type>,
        sender: mpsc::Sender<Result<Vec<Row>>>,
    ) -> Result<()> {
        let sent = tokio::select! {
            biased;
            sent = send_rows(&mut lent.session, &sql, &types, &sender) => sent,
            () = sender.closed() => Err(too_slow()),
            () = self.runtime.sleep(STATEMENT_LIMIT) => Err(too_slow()),
        };
        match &sent {
            Ok(()) => self.idle.lock().push(lent.session),
            Err(error) => {
                // If the queue is full, the client learns of it after the last rows.
                let _ = sender.try_send(Err(error.clone()));
                self.end(lent.session.name).await;
            }
        }
        sent
    }

    async fn execute(self: Arc<Self>, mut lent: PooledSession, sql: String) -> Result<()> {
        match self
            .runtime
            .timeout(STATEMENT_LIMIT, lent.session.run(&sql))
            .await
        {
            Err(_) => {
                self.end(lent.session.name).await;
                Err(outcome_unknown("the database does not answer"))
            }
            Ok(Err(error)) if failure::has_ended(&error) => Err(outcome_unknown(error)),
            Ok(done) => {
                self.idle.lock().push(lent.session);
                done.map_err(reported)
            }
        }
    }
}

#[boxed_async]
impl Database for MysqlDatabase {
    async fn identify(&self, new: Uuid) -> Result<Uuid> {
        self.prepared
            .get_or_try_init(|| self.pool.prepare())
            .await?;
        let PooledSession { mut session, _slot } = self.pool.acquire_connection(IN_UTC).await?;
        // Not every user may create a table, even if it exists.
        let mut found: Option<String> = session.value(FIND_IDENTITY).await.unwrap_or_default();
        if found.is_none() {
            let sql = format!(
                "{CREATE_IDENTITY}; INSERT IGNORE INTO _pyql_identity VALUES (0, '{new}'); {FIND_IDENTITY}"
            );
            found = session.value(&sql).await.map_err(reported)?;
        }
        self.pool.idle.lock().push(session);
        stored_uuid(&found.unwrap_or_default(), "_pyql_identity")
    }

    async fn existing(&self) -> Result<Existing> {
        let mut cached = self.schema.lock().await;
        let session = self.pool.with_connect_timeout(async {
            if let Some(mut session) = cached.take()
                && session.run("DO 0").await.is_ok()
            {
                return Ok(session);
            }
            self.pool.connect().await
        });
        let mut session = session.await.map_err(unreadable)?;
        let read = self
            .pool
            .runtime
            .timeout(STATEMENT_LIMIT, existing::read(&mut session))
            .await;
        let found = read
            .map_err(|_| unreadable("no answer"))?
            .map_err(unreadable)?;
        *cached = Some(session);
        Ok(found)
    }

    async fn create(&self, table: &str, schema: &Schema, _: &str) -> Result<()> {
        let _slot = self.pool.slots.take().await?;
        let mut session = self.pool.connect().await.map_err(unusable)?;
        let sql = define::create_table(&mut session, table, schema).await?;
        session.run(&sql).await.map_err(|error| {
            if failure::has_ended(&error) {
                outcome_unknown(error)
            } else {
                failure::reported_or(&error, SqlState::INVALID_TABLE_DEFINITION)
            }
        })
    }

    async fn select(&self, statement: Translation) -> Result<Selected> {
        let lent = self.pool.acquire_connection(IN_UTC).await?;
        let sql = statement::text(&statement, lent.session.is_mariadb)?;
        let types: Vec<Type> = statement.selected.into_iter().map(|(_, ty)| ty).collect();
        let (sender, rows) = mpsc::channel(BATCHES);
        let sent = self.start(self.pool.clone().select(lent, sql, types.clone(), sender));
        Ok(Selected {
            types,
            rows,
            sending: self.pool.runtime.spawn("rows", sent),
        })
    }

    async fn execute(&self, statement: Translation) -> Result<()> {
        let lent = self.pool.acquire_connection(IN_SERVER_ZONE).await?;
        let sql = statement::text(&statement, lent.session.is_mariadb)?;
        self.start(self.pool.clone().execute(lent, sql)).await
    }
}

async fn send_rows(
    session: &mut Session,
    sql: &str,
    types: &[Type],
    sender: &mpsc::Sender<Result<Vec<Row>>>,
) -> Result<()> {
    let failed = |error: mysql_async::Error| reported(storage_error(error));
    let connection = session.connection().map_err(reported)?;
    let mut answer = connection.query_iter(sql).await.map_err(failed)?;
    let mut batch = RowBatch::default();
    while let Some(row) = answer.next().await.map_err(failed)? {
        if let Some(full) = batch.add(statement::received(&row, types)) {
            sender.send(Ok(full)).await.map_err(|_| too_slow())?;
        }
    }
    sender.send(Ok(batch.rest())).await.map_err(|_| too_slow())
}

/// Converts a failed login to an error that does not blame the request.
fn unusable(error: StorageError) -> Error {
    tracing::warn!(%error, "no connection to the database");
    Error::unavailable("the database cannot be used")
}
