//! The configuration of the agent.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::TlsConfig;
use pyql_catalog::consent::Consent;
use pyql_endpoint::directory::failed;
use pyql_engine::database::Database;
use pyql_mysql as mysql;
use pyql_mysql::database::MysqlDatabase;
use pyql_postgres as postgres;
use pyql_postgres::database::PostgresDatabase;
use pyql_postgres::databases::ServerDatabases;
use pyql_source::shard::Shard;
use pyql_sqlite::database::SqliteDatabase;
use pyql_types::id::{ClusterId, Term};

use super::user_database::mysql::MysqlServer;
use super::user_database::postgres::PostgresServer;
use crate::replica::AgentOptions;
use crate::terms::Leadership;
use crate::user_database::{SqliteFile, UserDatabase};

/// The settings with which an agent starts.
pub struct Config {
    /// The databases to serve, at least one. A database appears once for each of its data clusters.
    pub databases: Vec<DatabaseConfig>,
    /// The address to listen on, for REST clients and for nodes.
    pub http: SocketAddr,
    /// Set in one of several proxies. The agent then does not listen, and only serves the node of its
    /// own process, while that node leads.
    pub leadership: Option<Leadership>,
    /// The certificate for REST clients. Nodes verify the agent by its token instead.
    pub tls: TlsConfig,
    /// The directory for the key that signs tokens, and the user.
    pub data: PathBuf,
    /// Who may use the agent's REST API.
    pub login: LocalLogin,
    /// What the owner permits pyql to do with the database.
    pub options: AgentOptions,
    /// What the owner accepts for the first table that pyql creates in a database.
    pub consent: Consent,
}

/// The name and password of the one user of an agent's REST API.
pub enum LocalLogin {
    /// The operator has asked for this login, so it also works after a join.
    Requested(String, String),
    /// The login of a standalone agent, which ends with a join. `None` keeps the login of an
    /// earlier start.
    UntilJoined(Option<(String, String)>),
    /// Nobody can use the REST API.
    Refused,
}

/// A database to serve, with what decides which of its shards the agent takes.
pub struct DatabaseConfig {
    /// Where the database is.
    pub location: DatabaseLocation,
    /// The name of the data cluster that the agent is going to join or to leave, if any.
    pub cluster: Option<String>,
    /// The tables that the database is going to give, if they are listed.
    pub tables: Vec<String>,
    /// The only tables that the REST API serves; `None` if the operator has not listed any.
    pub served_tables: Option<Vec<String>>,
    /// Whether the agent is going to release the tables.
    pub is_released: bool,
    /// What the log knows of a database that has lost pyql's own tables. It overrides the directory.
    pub logged: Option<LoggedEndpoint>,
}

/// A database as the log of several proxies has it.
#[derive(Clone, Copy)]
pub struct LoggedEndpoint {
    /// The endpoint id of its replica.
    pub uuid: uuid::Uuid,
    /// The data cluster, if the database is its source.
    pub source_of: Option<ClusterId>,
}

impl From<DatabaseLocation> for DatabaseConfig {
    fn from(location: DatabaseLocation) -> DatabaseConfig {
        DatabaseConfig {
            location,
            cluster: None,
            tables: Vec::new(),
            served_tables: None,
            is_released: false,
            logged: None,
        }
    }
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
    /// See [`postgres::Config::is_password_implicit`].
    pub is_password_implicit: bool,
}

impl DatabaseLocation {
    /// The location of the database without any password; empty if it is not valid.
    pub(super) fn path(&self) -> String {
        self.valid_path().unwrap_or_default()
    }

    fn valid_path(&self) -> Option<String> {
        match self {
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
                Some(postgres::Config::parse(url).ok()?.stored_location())
            }
        }
    }

    /// What 0.6.0 took the URL of a PostgreSQL database for.
    pub fn former(&self) -> Option<postgres::FormerLocation> {
        match self {
            DatabaseLocation::Postgres(url) => postgres::Config::former_location(url),
            _ => None,
        }
    }

    /// The database as one that can join a data cluster. Nothing is opened yet.
    pub fn user_database(&self) -> Result<Box<dyn UserDatabase>> {
        self.shard(Shard::FIRST)
    }

    /// Like [`DatabaseLocation::user_database`], for any shard of the database.
    pub fn shard(&self, shard: Shard) -> Result<Box<dyn UserDatabase>> {
        self.in_term(shard, None)
    }

    /// Like [`DatabaseLocation::shard`]. With a term, each session in a server ends the sessions of
    /// earlier leaders.
    pub(super) fn in_term(
        &self,
        shard: Shard,
        term: Option<Term>,
    ) -> Result<Box<dyn UserDatabase>> {
        Ok(match self {
            DatabaseLocation::Sqlite(path) => {
                let mut file =
                    SqliteFile::new(path).map_err(|error| failed("use", path, &error))?;
                file.shard = shard;
                Box::new(file)
            }
            DatabaseLocation::Postgres(url) => {
                let mut server = postgres::Config::parse(url)?;
                server.shard = shard;
                server.term = term;
                Box::new(PostgresServer(server))
            }
            DatabaseLocation::Mysql(url) => {
                let mut server = mysql::Config::parse(url)?;
                server.shard = shard;
                server.term = term;
                Box::new(MysqlServer(server))
            }
        })
    }

    /// Returns the login that the URL has.
    pub fn login(&self) -> Result<DatabaseLogin> {
        let login =
            |database: Option<&str>, user: Option<&str>, password: Option<&str>| DatabaseLogin {
                database: database.or(user).unwrap_or_default().to_owned(),
                user: user.map(str::to_owned),
                password: password
                    .filter(|password| !password.is_empty())
                    .map(str::to_owned),
                is_password_implicit: false,
            };
        Ok(match self {
            DatabaseLocation::Sqlite(path) => {
                login(path.file_stem().and_then(|stem| stem.to_str()), None, None)
            }
            DatabaseLocation::Postgres(url) => {
                let server = postgres::Config::parse(url)?;
                let password = server
                    .password()
                    .and_then(|bytes| String::from_utf8(bytes).ok());
                DatabaseLogin {
                    is_password_implicit: server.is_password_implicit(),
                    ..login(
                        Some(server.database()),
                        Some(server.user()),
                        password.as_deref(),
                    )
                }
            }
            DatabaseLocation::Mysql(url) => {
                let server = mysql::Config::parse(url)?;
                let (user, password) = server.login();
                login(Some(server.database()), user, password.as_deref())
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

    /// Fails if the server cannot be reached, or refuses the login. The error's kind tells which.
    pub async fn check_login(&self, runtime: &Runtime) -> Result<()> {
        self.open(runtime)?.0.check_login().await
    }

    /// Connects in order to create or drop other databases of the server; see [`ServerDatabases::connect`].
    /// Fails with 0A000 unless the server is PostgreSQL.
    pub async fn server_databases(&self, lock: i64, runtime: &Runtime) -> Result<ServerDatabases> {
        let DatabaseLocation::Postgres(url) = self else {
            return Err(Error::unsupported("CREATE DATABASE outside PostgreSQL"));
        };
        ServerDatabases::connect(&postgres::Config::parse(url)?, lock, runtime).await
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
