//! The configuration of the agent.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::TlsConfig;
use pyql_endpoint::directory::{failed, keep};
use pyql_json::database::Database;
use pyql_mysql as mysql;
use pyql_mysql::database::MysqlDatabase;
use pyql_postgres as postgres;
use pyql_postgres::database::PostgresDatabase;
use pyql_sqlite::database::SqliteDatabase;
use uuid::Uuid;

use super::user_database::mysql::MysqlServer;
use super::user_database::postgres::PostgresServer;
use crate::replica::{AgentOptions, AgentReplica};
use crate::user_database::{SqliteFile, UserDatabase};

/// The file in the data directory that remembers the uuid of the database, in case
/// that is deleted, with its location.
const DATABASE_FILE: &str = "database";

/// The settings with which an agent starts.
pub struct Config {
    /// The database to serve.
    pub location: DatabaseLocation,
    /// The address to listen on, for REST clients and for nodes.
    pub http: SocketAddr,
    /// The certificate for REST clients. Nodes verify the agent by its token instead.
    pub tls: TlsConfig,
    /// The directory for the key that signs tokens, and the user.
    pub data: PathBuf,
    /// The name and password of the local user. If unset, the user of an earlier start is kept.
    pub user: Option<(String, String)>,
    /// What the owner permits pyql to do with the database.
    pub options: AgentOptions,
}

/// The location of a database. It may contain a password.
#[derive(Clone, PartialEq)]
pub enum DatabaseLocation {
    /// The path of a SQLite file.
    Sqlite(PathBuf),
    /// A URL such as `postgres://user@host:5432/name`.
    Postgres(String),
    /// A URL such as `mysql://user@host:3306/name`, also for MariaDB.
    Mysql(String),
}

/// The names and the password with which an application connects to a database.
pub struct DatabaseLogin {
    /// The name of the database, or of the file without its extension.
    pub database: String,
    /// `None` for a SQLite file.
    pub user: Option<String>,
    /// The password in plain text, which must never be logged.
    pub password: Option<String>,
}

impl Config {
    /// Returns the agent's replica for the database, which need not have joined yet.
    pub(super) async fn replica(&self, uuid: Uuid, runtime: &Runtime) -> Result<Arc<AgentReplica>> {
        let database = self.location.user_database()?;
        AgentReplica::start(
            runtime,
            database,
            uuid,
            self.data.join("replica"),
            self.options,
        )
        .await
    }

    /// Fails if the database is a SQLite file that does not exist, which opening it would create.
    /// A file that this agent has served before may be missing, because the nodes repair it.
    pub fn require_existing_database(&self, runtime: &Runtime) -> Result<()> {
        if let DatabaseLocation::Sqlite(path) = &self.location
            && !runtime.disk().exists(path)
            && self.remembered_uuid(runtime).is_none()
        {
            let path = self.path().unwrap_or_default();
            let message = format!("the SQLite file {path} does not exist");
            let hint = "Check the path in --db. To create an empty replica, use --action join.";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).hint(hint));
        }
        Ok(())
    }

    /// Returns the uuid for a database that has stored none.
    pub(super) fn uuid(&self, runtime: &Runtime) -> Uuid {
        self.remembered_uuid(runtime)
            .unwrap_or_else(|| runtime.random_uuid())
    }

    fn remembered_uuid(&self, runtime: &Runtime) -> Option<Uuid> {
        let stored = runtime.disk().read(&self.data.join(DATABASE_FILE));
        let text = String::from_utf8(stored.ok()?).ok()?;
        let (uuid, path) = text.split_once(' ')?;
        (Some(path) == self.path().as_deref()).then(|| Uuid::parse_str(uuid).ok())?
    }

    /// Remembers the uuid that the database has stored.
    pub(super) fn remember(&self, uuid: Uuid, runtime: &Runtime) -> Result<()> {
        let Some(path) = self.path() else {
            return Ok(());
        };
        let content = format!("{uuid} {path}");
        keep(runtime, &self.data.join(DATABASE_FILE), content.as_bytes())
    }

    /// The location of the database without any password.
    fn path(&self) -> Option<String> {
        match &self.location {
            DatabaseLocation::Sqlite(path) => Some(
                std::path::absolute(path)
                    .ok()?
                    .to_string_lossy()
                    .into_owned(),
            ),
            DatabaseLocation::Mysql(url) => {
                let server = mysql::Config::parse(url).ok()?;
                Some(format!("{} {}", server.address(), server.database()))
            }
            DatabaseLocation::Postgres(url) => {
                let server = postgres::Config::parse(url).ok()?.driver;
                let name = server.get_dbname().or(server.get_user())?;
                Some(format!(
                    "{:?} {:?} {name}",
                    server.get_hosts(),
                    server.get_ports()
                ))
            }
        }
    }
}

impl DatabaseLocation {
    /// The database as one that can join a data cluster. Nothing is opened yet.
    pub fn user_database(&self) -> Result<Box<dyn UserDatabase>> {
        Ok(match self {
            DatabaseLocation::Sqlite(path) => {
                let file = SqliteFile::new(path);
                Box::new(file.map_err(|error| failed("use", path, &error))?)
            }
            DatabaseLocation::Postgres(url) => {
                Box::new(PostgresServer(postgres::Config::parse(url)?))
            }
            DatabaseLocation::Mysql(url) => Box::new(MysqlServer(mysql::Config::parse(url)?)),
        })
    }

    /// Returns the login that the URL has.
    pub fn login(&self) -> Result<DatabaseLogin> {
        let login =
            |database: Option<&str>, user: Option<&str>, password: Option<&str>| DatabaseLogin {
                database: database.or(user).unwrap_or_default().to_owned(),
                user: user.map(str::to_owned),
                password: password.filter(|it| !it.is_empty()).map(str::to_owned),
            };
        Ok(match self {
            DatabaseLocation::Sqlite(path) => {
                login(path.file_stem().and_then(|it| it.to_str()), None, None)
            }
            DatabaseLocation::Postgres(url) => {
                let server = postgres::Config::parse(url)?.driver;
                let password = server.get_password().and_then(|it| str::from_utf8(it).ok());
                login(server.get_dbname(), server.get_user(), password)
            }
            DatabaseLocation::Mysql(url) => {
                let server = mysql::Config::parse(url)?;
                let (user, password) = server.login();
                login(Some(server.database()), user, password)
            }
        })
    }

    /// Parses `sqlite:PATH`, `postgres://…` or `mysql://…`.
    pub fn parse(text: &str) -> Result<DatabaseLocation> {
        let (scheme, rest) = text.split_once(':').unwrap_or_default();
        match scheme {
            "sqlite" if !rest.is_empty() => {
                let path = rest.strip_prefix("//").unwrap_or(rest);
                Ok(DatabaseLocation::Sqlite(PathBuf::from(path)))
            }
            "postgres" | "postgresql" => Ok(DatabaseLocation::Postgres(text.to_owned())),
            "mysql" | "mariadb" => Ok(DatabaseLocation::Mysql(text.to_owned())),
            _ => {
                let message = "the database must be sqlite:PATH, postgres://user@host:5432/name \
                               or mysql://user@host:3306/name";
                Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
            }
        }
    }

    /// Returns the database with the name that it has in the paths of requests.
    pub(super) fn open(&self, runtime: &Runtime) -> Result<(Arc<dyn Database>, String)> {
        Ok(match self {
            DatabaseLocation::Sqlite(path) => {
                let (database, name) = SqliteDatabase::at(path, runtime)?;
                (Arc::new(database), name)
            }
            DatabaseLocation::Mysql(url) => {
                let (database, name) = MysqlDatabase::at(url, runtime)?;
                (Arc::new(database), name)
            }
            DatabaseLocation::Postgres(url) => {
                let (database, name) = PostgresDatabase::at(url, runtime)?;
                (Arc::new(database), name)
            }
        })
    }
}
