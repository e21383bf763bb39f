//! Creates and drops the databases of a server, for the clients of a proxy.
//!
//! All statements run as the user of the URL. The caller asks first what the client's own role may do.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Server;
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_parser::parse::literal;
use pyql_types::name::quote;

use crate::Config;
use crate::errors::RowFields;
use crate::session::Session;

/// The timeout for a query of the server's catalog, and for its locks.
const QUERY_MAX: Duration = Duration::from_secs(30);

/// The timeout for a statement that copies or removes the files of a database.
const STATEMENT_MAX: Duration = Duration::from_secs(3600);

/// The sessions of pyql itself in `pg_stat_activity`.
const IS_OWN: &str = "usename = session_user AND application_name LIKE 'pyql%'";

/// The first version with `LOCALE_PROVIDER`, and the first with the privilege `SET` on a role.
const WITH_PROVIDERS: i32 = 15;
const WITH_SET_OPTION: i32 = 16;

/// A connection to a server, through one of its databases.
pub struct ServerDatabases {
    session: Session,
    address: String,
    runtime: Runtime,
}

/// The locale of a database.
#[derive(PartialEq)]
pub struct Locale {
    collate: String,
    ctype: String,
    /// Set if the provider is ICU.
    icu: Option<String>,
}

#[boxed_async]
impl ServerDatabases {
    /// Connects, and waits until no other session has connected with the same `lock`. A server goes on
    /// with the statement of a client that has died, and the next session must see its outcome.
    pub async fn connect(config: &Config, lock: i64, runtime: &Runtime) -> Result<ServerDatabases> {
        let address = config.server_address();
        let connected = runtime.timeout(QUERY_MAX, Session::connect(config, runtime));
        let session = connected.await.unwrap_or_else(|_| Err(silent()));
        let mut server = ServerDatabases {
            session: session.map_err(|error| unreached(&address, &error))?,
            address,
            runtime: runtime.clone(),
        };
        let sql = format!(
            "SET lock_timeout = {}; SELECT pg_advisory_lock({lock})",
            QUERY_MAX.as_millis()
        );
        server.run(&sql, QUERY_MAX).await?;
        Ok(server)
    }

    /// The host and the port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The role as which the statements run.
    pub async fn own_role(&mut self) -> Result<String> {
        let found = self.value("SELECT current_user::text").await?;
        Ok(found.unwrap_or_default())
    }

    /// Returns a text that tells a database from any other of the same name, also after a failover.
    /// `None` if there is no such database.
    pub async fn identity(&mut self, name: &str) -> Result<Option<String>> {
        let may_ask = "SELECT has_function_privilege('pg_control_system()', 'EXECUTE')::text";
        let server = if self.holds(may_ask).await? {
            "(SELECT system_identifier FROM pg_control_system())"
        } else {
            "0"
        };
        self.value(&format!(
            "SELECT concat({server}, ' ', oid) FROM pg_database WHERE datname = {}",
            literal(name)
        ))
        .await
    }

    /// Whether a role exists, and may create databases.
    pub async fn creates_databases(&mut self, role: &str) -> Result<bool> {
        self.holds(&format!(
            "SELECT (rolcreatedb OR rolsuper)::text FROM pg_roles WHERE rolname = {}",
            literal(role)
        ))
        .await
    }

    /// Whether `member` has the privileges of `role`. Fails with 42704 if either does not exist.
    pub async fn inherits(&mut self, member: &str, role: &str) -> Result<bool> {
        self.has_role(member, role, "USAGE").await
    }

    /// Whether `member` may give its objects to `role`. Fails with 42704 if either does not exist.
    pub async fn may_become(&mut self, member: &str, role: &str) -> Result<bool> {
        let has_option = self.session.version() >= WITH_SET_OPTION;
        let privilege = if has_option { "SET" } else { "MEMBER" };
        self.has_role(member, role, privilege).await
    }

    /// Whether a role may put a database into a tablespace.
    pub async fn may_use_tablespace(&mut self, role: &str, tablespace: &str) -> Result<bool> {
        self.holds(&format!(
            "SELECT has_tablespace_privilege({}, {}, 'CREATE')::text",
            literal(role),
            literal(tablespace)
        ))
        .await
    }

    /// Whether a role has the privileges of a database's owner.
    pub async fn owns(&mut self, role: &str, database: &str) -> Result<bool> {
        self.holds(&format!(
            "SELECT pg_has_role(r.oid, datdba, 'USAGE')::text FROM pg_roles r, pg_database \
             WHERE rolname = {} AND datname = {}",
            literal(role),
            literal(database)
        ))
        .await
    }

    /// Whether a database is a template for everybody, and its owner has the privileges of this session.
    pub async fn is_trusted_template(&mut self, database: &str) -> Result<bool> {
        self.holds(&format!(
            "SELECT (datistemplate AND pg_has_role(datdba, current_user, 'USAGE'))::text \
             FROM pg_database WHERE datname = {}",
            literal(database)
        ))
        .await
    }

    /// The number of sessions in a database that are not pyql's.
    pub async fn other_sessions(&mut self, database: &str) -> Result<u64> {
        let sql = format!(
            "SELECT count(*)::text FROM pg_stat_activity WHERE datname = {} AND usename IS NOT NULL AND NOT ({IS_OWN})",
            literal(database)
        );
        let count = self.value(&sql).await?;
        Ok(count.and_then(|count| count.parse().ok()).unwrap_or(0))
    }

    /// Reads the locale of a database. Fails with 3D000 if there is no such database.
    pub async fn locale(&mut self, database: &str) -> Result<Locale> {
        let query = |value: &str| {
            format!(
                "SELECT {value} FROM pg_database AS listed, to_jsonb(listed) AS d WHERE datname = {}",
                literal(database)
            )
        };
        let icu = "CASE d ->> 'datlocprovider' WHEN 'i' THEN coalesce(d ->> 'datlocale', d ->> 'daticulocale') END";
        let collate = self.value(&query("datcollate::text")).await?;
        let ctype = self.value(&query("datctype::text")).await?;
        let (collate, ctype) = collate.zip(ctype).ok_or_else(|| {
            let message = format!("database \"{database}\" does not exist on {}", self.address);
            Error::new(SqlState::INVALID_CATALOG_NAME, message)
        })?;
        Ok(Locale {
            collate,
            ctype,
            icu: self.value(&query(icu)).await?,
        })
    }

    /// The options of CREATE DATABASE for an empty database, with the server's own locale if there is none.
    pub fn empty_options(&self, locale: Option<&Locale>) -> Vec<(String, String)> {
        let mut options = vec![("template", "template0"), ("encoding", "UTF8")];
        if let Some(locale) = locale {
            options.push(("lc_collate", &locale.collate));
            options.push(("lc_ctype", &locale.ctype));
            if self.session.version() >= WITH_PROVIDERS {
                let provider = if locale.icu.is_some() { "icu" } else { "libc" };
                options.push(("locale_provider", provider));
                options.extend(locale.icu.as_deref().map(|icu| ("icu_locale", icu)));
            }
        }
        let owned = options.into_iter();
        owned
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    /// Creates a database. The names of the options are in lower case.
    pub async fn create(&mut self, name: &str, options: &[(String, String)]) -> Result<()> {
        let mut sql = format!("CREATE DATABASE {}", quote(name));
        for (option, value) in options {
            sql += &format!(" {} = {}", quote(option), literal(value));
        }
        self.run(&sql, STATEMENT_MAX).await
    }

    /// Renames a database. Fails with 42P04 if the name is taken.
    pub async fn rename(&mut self, name: &str, to: &str) -> Result<()> {
        let sql = format!("ALTER DATABASE {} RENAME TO {}", quote(name), quote(to));
        self.run(&sql, QUERY_MAX).await
    }

    /// Drops a database if it exists, and ends pyql's sessions there. With `force` it ends all sessions.
    pub async fn remove(&mut self, name: &str, force: bool) -> Result<()> {
        let end = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = {} AND {IS_OWN}",
            literal(name)
        );
        self.run(&end, QUERY_MAX).await?;
        let option = if force { " WITH (FORCE)" } else { "" };
        let sql = format!("DROP DATABASE IF EXISTS {}{option}", quote(name));
        self.run(&sql, STATEMENT_MAX).await
    }

    async fn has_role(&mut self, member: &str, role: &str, privilege: &str) -> Result<bool> {
        self.holds(&format!(
            "SELECT pg_has_role({}, {}, '{privilege}')::text",
            literal(member),
            literal(role)
        ))
        .await
    }

    async fn holds(&mut self, sql: &str) -> Result<bool> {
        Ok(self.value(sql).await?.as_deref() == Some("true"))
    }

    /// The text in the first row of a query; `None` for NULL, and without a row.
    async fn value(&mut self, sql: &str) -> Result<Option<String>> {
        let fetched = self.session.fetch(sql, Vec::new());
        let rows = self.runtime.timeout(QUERY_MAX, fetched).await;
        let rows = rows.unwrap_or_else(|_| Err(silent()));
        let value = rows.and_then(|rows| rows.first().map_or(Ok(None), |row| row.field(0)));
        value.map_err(|error| self.for_client(&error))
    }

    async fn run(&mut self, sql: &str, limit: Duration) -> Result<()> {
        let done = self.runtime.timeout(limit, self.session.run(sql)).await;
        let done = done.unwrap_or_else(|_| Err(silent()));
        done.map_err(|error| self.for_client(&error))
    }

    fn for_client(&self, error: &StorageError) -> Error {
        let refusal = error.failure();
        // With such an error, the client would take its own connection for lost.
        match refusal.filter(|failure| !matches!(&failure.state[..2], b"08" | b"57")) {
            Some(failure) => Error::new(SqlState(failure.state), failure.message.clone())
                .detail(format!("The server at {} has refused that.", self.address)),
            None => unreached(&self.address, error),
        }
    }
}

fn silent() -> StorageError {
    StorageError::failed("PostgreSQL does not answer")
}

fn unreached(address: &str, error: &StorageError) -> Error {
    let message = format!("the proxy cannot reach the server at {address}: {error}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Run the statement again when the server is back.")
}
