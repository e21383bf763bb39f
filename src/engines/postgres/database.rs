//! Runs the statements of the REST API on a PostgreSQL database.
//!
//! Parameters are sent as text, whose type the server infers from the column, so
//! that columns of any type can be written. Results of types that pyql does not
//! know are read as text.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use postgres_protocol::Oid;
use postgres_types::Type as ServerType;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_db_server::pooler::PROBE_TIMED_OUT;
use pyql_engine::StorageError;
use pyql_engine::database::{
    BATCHES, Database, RowBatch, STATEMENT_LIMIT, Selected, StatementSlots, outcome_unknown,
    stored_uuid, too_slow, unreadable,
};
use pyql_expression::function::names::with_modifier;
use pyql_introspection::Existing;
use pyql_json::Translation;
use pyql_macros::boxed_async;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Row, Type, Value, text};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, mpsc};
use uuid::Uuid;

use super::config::Config;
use super::protocol::{
    Answer, ClientError, Column, Connection, Parameter, Reply, Request, Statement,
};
use super::search_path::{self, Until};
use super::session::Session;
use super::settings::{self, WATCH_CLIENT};
use super::values::receive;
use super::{existing, pooler};
use crate::errors::storage_error;
use crate::source::publications::OF_ALL_TABLES;

/// The timeout for a connection. Requests fail after it while the server is away.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The timeout for an answer of the server, which is longer than the one that the
/// server itself applies to a statement.
const ANSWER_MAX: Duration = Duration::from_secs(STATEMENT_LIMIT.as_secs() + 5);

const NO_ANSWER: &str = "the database does not answer";

const FIND_IDENTITY: &str = "SELECT uuid FROM pyql.identity WHERE id = 0";

const CREATE_IDENTITY: &str = "
CREATE TABLE IF NOT EXISTS pyql.identity (
    id int PRIMARY KEY CHECK (id = 0),
    uuid text NOT NULL
)";

/// A PostgreSQL database with a limited number of connections.
pub struct PostgresDatabase {
    config: Config,
    runtime: Runtime,
    slots: StatementSlots,
    idle: Arc<Mutex<Vec<Connection>>>,
    /// The connection that reads the schema, with different settings than the others.
    schema: tokio::sync::Mutex<Option<Session>>,
    /// Set once connections are known to keep their sessions, to the duration of that check.
    probed: OnceCell<Duration>,
    /// Set once the database has had its identity.
    was_identified: OnceCell<()>,
}

/// A connection that a request uses.
struct PooledConnection {
    connection: Connection,
    slot: OwnedSemaphorePermit,
}

impl PostgresDatabase {
    /// Reads the address of a database, such as `postgres://user@host/name`, and
    /// returns the database with its name. Does not connect.
    pub fn at(url: &str, runtime: &Runtime) -> Result<(PostgresDatabase, String)> {
        let mut config = Config::parse(url)?;
        config.address.application_name = Some("pyql agent".to_owned());
        let name = config.database().to_owned();
        let database = PostgresDatabase {
            config,
            runtime: runtime.clone(),
            slots: StatementSlots::new(runtime),
            idle: Arc::default(),
            schema: tokio::sync::Mutex::default(),
            probed: OnceCell::new(),
            was_identified: OnceCell::new(),
        };
        Ok((database, name))
    }

    /// Fails with 0A000 if connections share the sessions of the server. Returns the time of the check.
    async fn refuse_pooler(&self) -> Result<Duration> {
        let began = self.runtime.now();
        let probed = pooler::probe(&self.config, &self.runtime).await;
        let seen = probed.map_err(not_connected)?;
        seen.ok_or_else(|| Error::unavailable(PROBE_TIMED_OUT))?
            .check_at_start()?;
        Ok(self.runtime.now().since(began))
    }

    /// Gives a distant server more time: the check for a pooler takes more round trips than a login.
    fn connect_timeout(&self) -> Duration {
        let probe = self.probed.get().copied().unwrap_or_default();
        self.config.address.time_to_connect(CONNECT_MAX + probe)
    }

    /// Returns an idle connection, or opens one.
    async fn acquire_connection(&self) -> Result<PooledConnection> {
        let slot = self.slots.take().await?;
        loop {
            let idle = self.idle.lock().pop();
            match idle {
                Some(connection) if connection.is_closed() => {}
                Some(connection) => return Ok(PooledConnection { connection, slot }),
                None => break,
            }
        }
        let connected = self
            .runtime
            .timeout(self.connect_timeout(), self.connect())
            .await;
        let connected = connected.map_err(|_| Error::unavailable(NO_ANSWER));
        let connection = connected??;
        Ok(PooledConnection { connection, slot })
    }

    async fn connect(&self) -> Result<Connection> {
        let connected = Connection::open(&self.config.address, &self.runtime).await;
        let connection = connected.map_err(not_connected)?;
        let limit = STATEMENT_LIMIT.as_millis();
        let settings = format!(
            "{}; {}; SET statement_timeout = {limit}",
            settings::of_requests(),
            search_path::usual(Until::SessionEnds)
        );
        connection.run(&settings).await.map_err(reported)?;
        let _ = connection.run(WATCH_CLIENT).await;
        Ok(connection)
    }

    /// Prepares a statement. Another connection is tried if the server has closed
    /// the first one in the meantime, which has no effect.
    async fn prepare(&self, statement: &Translation) -> Result<(PooledConnection, Statement)> {
        let types: Vec<Oid> = statement.types.iter().map(declared_type).collect();
        loop {
            // It is not the fault of a request if the server refuses the login.
            let lent = self.acquire_connection().await.map_err(|error| {
                tracing::warn!(%error, "no connection to the database");
                Error::unavailable("the database cannot be used")
            })?;
            let client = &lent.connection;
            let prepared = client.prepare(&statement.sql, &types);
            let prepared = self.runtime.timeout(ANSWER_MAX, prepared).await;
            let prepared = prepared.map_err(|_| Error::unavailable(NO_ANSWER))?;
            match prepared {
                Ok(prepared) => return Ok((lent, prepared)),
                Err(error) if has_ended(&error, client) => {}
                Err(error) => {
                    let error = reported(error);
                    self.release(lent);
                    return Err(error);
                }
            }
        }
    }

    fn release(&self, lent: PooledConnection) {
        self.idle.lock().push(lent.connection);
        drop(lent.slot);
    }
}

#[boxed_async]
impl Database for PostgresDatabase {
    async fn check_login(&self) -> Result<()> {
        self.probed.get_or_try_init(|| self.refuse_pooler()).await?;
        self.release(self.acquire_connection().await?);
        Ok(())
    }

    async fn identify(&self, new: Uuid) -> Result<Uuid> {
        self.probed.get_or_try_init(|| self.refuse_pooler()).await?;
        let lent = self.acquire_connection().await?;
        let client = &lent.connection;
        let found = async {
            // Not every user may create a schema, even if it exists.
            if let Ok(Some(found)) = client.value(FIND_IDENTITY).await {
                return Ok(found);
            }
            // After a release, a health check must not stop the subscribers of all tables.
            let published = format!("SELECT FROM {OF_ALL_TABLES} LIMIT 1");
            if self.was_identified.initialized() && !client.query(&published).await?.is_empty() {
                return Ok(new.to_string());
            }
            // The requests of this session may be read-only by default.
            let create = format!(
                "SET TRANSACTION READ WRITE; {}; {CREATE_IDENTITY}; \
                 INSERT INTO pyql.identity VALUES (0, '{new}') ON CONFLICT DO NOTHING",
                search_path::create_schema()
            );
            client.run(&create).await?;
            client
                .value(FIND_IDENTITY)
                .await
                .map(Option::unwrap_or_default)
        };
        let found = found.await.map_err(reported)?;
        self.release(lent);
        self.was_identified.get_or_init(|| async {}).await;
        stored_uuid(&found, "pyql.identity")
    }

    async fn yield_to_shutdown(&self) -> bool {
        let is_shutting_down = self.config.is_shutting_down(&self.runtime).await;
        if is_shutting_down {
            self.idle.lock().clear();
            *self.schema.lock().await = None;
        }
        is_shutting_down
    }

    async fn existing(&self) -> Result<Existing> {
        let mut cached = self.schema.lock().await;
        let read = async {
            let mut session = match cached.take() {
                Some(session) if !session.is_closed() => session,
                _ => Session::connect(&self.config, &self.runtime).await?,
            };
            let found = existing::read(&mut session).await?;
            Ok::<_, StorageError>((session, found))
        };
        let read = self.runtime.timeout(2 * self.connect_timeout(), read).await;
        let (session, found) = read
            .map_err(|_| unreadable("no answer"))?
            .map_err(unreadable)?;
        *cached = Some(session);
        Ok(found)
    }

    async fn create(&self, _: &str, _: &Schema, sql: &str) -> Result<()> {
        self.execute(Translation::of(sql.to_owned())).await
    }

    async fn select(&self, mut statement: Translation) -> Result<Selected> {
        let (mut lent, mut prepared) = self.prepare(&statement).await?;
        if let Some(sql) = with_known_types(&statement.sql, &prepared) {
            self.release(lent);
            statement.sql = sql;
            (lent, prepared) = self.prepare(&statement).await?;
        }
        let types: Vec<Type> = prepared.columns().iter().map(result_type).collect();
        let request = Request::pipeline().execute(&prepared, &parameters(&statement));
        let mut rows = lent.connection.send(request);
        let begun = self.runtime.timeout(ANSWER_MAX, rows.next()).await;
        let begun = begun.map_err(|_| Error::unavailable(NO_ANSWER))?;
        begun.map_err(reported)?;
        let (sender, receiver) = mpsc::channel(BATCHES);
        let idle = self.idle.clone();
        let known = types.clone();
        let clock = self.runtime.clone();
        // The task ends with the response. The connection is closed if it still has
        // rows.
        let sending = self.runtime.spawn("rows", async move {
            let _slot = lent.slot;
            let sent = clock.timeout(STATEMENT_LIMIT, send_rows(rows, &known, &sender));
            if sent.await.map_err(|_| too_slow())? {
                idle.lock().push(lent.connection);
            }
            Ok(())
        });
        Ok(Selected {
            types,
            rows: receiver,
            sending,
        })
    }

    async fn execute(&self, statement: Translation) -> Result<()> {
        let (lent, prepared) = self.prepare(&statement).await?;
        let request = Request::pipeline().execute(&prepared, &parameters(&statement));
        let mut answer = lent.connection.send(request);
        match self.runtime.timeout(ANSWER_MAX, answer.finish()).await {
            Err(_) => Err(outcome_unknown(NO_ANSWER)),
            Ok(Ok(())) => {
                self.release(lent);
                Ok(())
            }
            Ok(Err(error)) if error.state().is_none() => Err(outcome_unknown(storage_error(error))),
            Ok(Err(error)) => {
                self.release(lent);
                Err(reported(error))
            }
        }
    }
}

/// The error for a connection that could not be opened.
fn not_connected(error: ClientError) -> Error {
    match error.state() {
        Some(_) => reported(error),
        None if error.is_mismatch() => Error::new(
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            format!("cannot connect to the database: {}", storage_error(error)),
        ),
        None => {
            tracing::warn!(error = %storage_error(error), "cannot connect to the database");
            Error::unavailable("the database cannot be reached")
        }
    }
}

/// Whether a connection has ended, with or without a final error from the server.
fn has_ended(error: &ClientError, client: &Connection) -> bool {
    match error.state() {
        // The second is `crash_shutdown`.
        Some(state) => matches!(&state.0, b"57P01" | b"57P02"),
        None => client.is_closed(),
    }
}

/// Sends all rows. Returns whether the result was read to its end.
async fn send_rows(
    mut rows: Answer,
    types: &[Type],
    sender: &mpsc::Sender<Result<Vec<Row>>>,
) -> bool {
    let mut batch = RowBatch::default();
    let failure = loop {
        let row = match rows.next().await {
            Ok(Some(Reply::Row(row))) => row,
            Ok(Some(_)) => continue,
            Ok(None) => return sender.send(Ok(batch.rest())).await.is_ok(),
            Err(error) => break reported(error),
        };
        let positions = types.iter().enumerate();
        let values = positions.map(|(position, ty)| receive(&row, position, ty));
        match values.collect::<Result<Row, StorageError>>() {
            Ok(row) => {
                if let Some(full) = batch.add(row)
                    && sender.send(Ok(full)).await.is_err()
                {
                    return false;
                }
            }
            Err(error) => break Error::of_database(SqlState::INTERNAL_ERROR, error.to_string()),
        }
    };
    let _ = sender.send(Err(failure)).await;
    false
}

/// Returns a query that reads columns of unknown types as text, if there are any.
fn with_known_types(sql: &str, prepared: &Statement) -> Option<String> {
    let columns = prepared.columns();
    let is_known = |column: &Column| Type::from_oid(column.type_oid).is_some();
    if columns.iter().all(is_known) {
        return None;
    }
    let names: Vec<String> = (1..=columns.len())
        .map(|position| format!("c{position}"))
        .collect();
    let selected = names.iter().zip(columns).map(|(name, column)| {
        if is_known(column) {
            name.clone()
        } else {
            format!("{name}::text")
        }
    });
    let selected = selected.collect::<Vec<_>>().join(", ");
    let names = names.join(", ");
    Some(format!("SELECT {selected} FROM ({sql}) AS r ({names})"))
}

/// The type of a result column, with its modifier.
fn result_type(column: &Column) -> Type {
    let ty = Type::from_oid(column.type_oid).unwrap_or(Type::Text);
    with_modifier(ty, column.type_modifier)
}

/// The type that a parameter has for the server. Texts get the type of the column
/// that they are compared with or assigned to.
fn declared_type(ty: &Option<Type>) -> Oid {
    let ty = ty.as_ref().filter(|ty| !ty.is_string());
    let found = ty.and_then(|ty| ServerType::from_oid(ty.oid()));
    found.unwrap_or(ServerType::UNKNOWN).oid()
}

fn parameters(statement: &Translation) -> Vec<Parameter> {
    let settings = Settings::default();
    let io = Io {
        settings: &settings,
        transaction_time: 0,
    };
    let pairs = statement.parameters.iter().zip(&statement.types);
    let texts = pairs.map(|(value, ty)| {
        let ty = ty.as_ref().unwrap_or(&Type::Text);
        Parameter::Text((*value != Value::Null).then(|| text::to_text(value, ty, io)))
    });
    texts.collect()
}

/// Converts the error of a connection. One without a server message means that it was lost.
fn reported(error: ClientError) -> Error {
    let Some(found) = error.of_server() else {
        tracing::warn!(%error, "the connection broke off");
        return Error::unavailable("the connection to the database was lost");
    };
    let mut reported = Error::of_database(found.state, found.message.clone());
    if reported.kind() == pyql_base::error::Kind::Internal {
        return reported;
    }
    if let Some(column) = &found.column {
        reported = reported.column(column);
    }
    if let Some(constraint) = &found.constraint {
        reported = reported.constraint(constraint);
    }
    found.explaining(reported)
}
