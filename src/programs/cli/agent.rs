//! The command `pyql agent`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pyql_agent::{
    AgentOptions, Config, DatabaseConfig, DatabaseLocation, JoinConfig, LocalLogin, RunningAgent,
    TablesToImport,
};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_base::tls::ListenerTls;
use pyql_catalog::consent::Consent;
use pyql_rpc::joining::JoinCredentials;

use super::config::ConfigFlags;
use super::listen::address;
use super::original::{self, variable};
use super::pool::PoolFlags;
use super::run::{print, print_notes, wait_for_signal};
use super::secret::{Login as User, secret};
use super::tls::{ClientFlags, Hangups, ServerFlags};

/// The address for clients if neither --http nor PYQL_PORT is set.
const HTTP: &str = "127.0.0.1:8080";

/// A join that takes longer is reported as under way.
const JOIN_PATIENCE: Duration = Duration::from_secs(5);

const EXAMPLES: &str = "\
Examples:
  # Serve a SQLite file, without any node
  pyql agent --db sqlite:shop.db --data state --user ann --password-file password

  # Import the tables of a PostgreSQL database into the pyql database \"shop\"
  pyql agent --db postgres://ann@localhost/shop --data state \\
      --http 0.0.0.0:8081 --advertise db1.example:8081 --action init \\
      --cluster-svc node1.example:8080 --database shop --join-token TOKEN";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Agent {
    #[command(flatten)]
    settings: ConfigFlags,
    /// Your database: sqlite:PATH, postgres://user:password@host:5432/name, or
    /// mysql://user:password@host:3306/name for MariaDB and MySQL
    ///
    /// For TLS, add ?sslmode=verify-full&sslrootcert=FILE. Instead of a URL, you can set DB_TYPE,
    /// DB_HOST, DB_PORT, DB_USER, DB_PASSWORD or DB_PASSWORD_FILE, DB_NAMES, DB_SSLMODE and
    /// DB_SSLROOTCERT. To serve several databases, repeat --db, or separate DB_NAMES by commas.
    #[arg(long, env = "PYQL_DB", value_name = "URL", hide_env_values = true)]
    db: Vec<String>,
    /// The address on which to listen for REST clients and nodes [default: 127.0.0.1:8080, or
    /// 0.0.0.0:$PYQL_PORT if that variable is set]
    #[arg(
        long,
        env = "PYQL_HTTP",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    http: Option<String>,
    /// The directory in which the agent stores its keys and state
    #[arg(long, env = "PYQL_VOLUME_PATH", value_name = "DIR")]
    data: PathBuf,
    /// The address at which nodes reach this agent [default: $PYQL_HOST with the port of --http]
    #[arg(
        long,
        env = "PYQL_ADVERTISE",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    advertise: Option<String>,
    /// Gives the tables back to their owner. Use this if your database still refuses writes after
    /// you removed it from pyql. If several pyql databases share it, choose one with --database
    #[arg(long, conflicts_with = "cluster_svc", help_heading = "Replication")]
    release: bool,
    /// Joins MariaDB or MySQL without a write fence, if the user cannot create triggers. Other
    /// programs can then write to the tables, and a repair erases their writes
    #[arg(long, env = "PYQL_ALLOW_UNGUARDED", help_heading = "Replication")]
    allow_unguarded: bool,
    /// Refills a source that has lost all its tables or rows, without waiting for "pyql move repair".
    /// Stop this agent before you restore a backup into its database
    #[arg(long, env = "PYQL_REFILL", help_heading = "Replication")]
    refill: bool,
    /// Gives a PostgreSQL mirror the functions of the database's owner, with the views, indexes and
    /// checks that call them. The server runs these functions with the privileges of the agent's user
    #[arg(long, env = "PYQL_TRUST_FUNCTIONS", help_heading = "Replication")]
    trust_functions: bool,
    #[command(flatten)]
    approvals: crate::approvals::ApprovalFlags,
    /// How far pyql may fall behind a PostgreSQL source's write-ahead log. Beyond this size, the
    /// replication slot is dropped and all tables are imported again
    #[arg(long, env = "PYQL_RETAINED_MAX", value_name = "SIZE", default_value = "10GB",
        value_parser = super::quantities::bytes, help_heading = "Replication")]
    retained_max: usize,
    #[command(flatten)]
    pool: PoolFlags,
    #[command(flatten)]
    tls: ServerFlags,
    #[command(flatten)]
    login: User,
    #[command(flatten)]
    local: LocalUser,
    #[command(flatten)]
    cluster: Cluster,
}

/// A user of the agent's own REST API.
#[derive(Args)]
struct LocalUser {
    /// Gives the agent's own REST API a user, who can read the tables of --tables without asking
    /// a node. Without this flag, --user is that user only until the agent joins a cluster
    #[arg(
        long,
        env = "PYQL_LOCAL_USER",
        value_name = "NAME",
        help_heading = "Login"
    )]
    local_user: Option<String>,
    /// The password of --local-user
    #[arg(
        long,
        env = "PYQL_LOCAL_PASSWORD",
        value_name = "PASSWORD",
        requires = "local_user",
        hide_env_values = true,
        help_heading = "Login"
    )]
    local_password: Option<String>,
    /// Reads the password of --local-user from a file
    #[arg(
        long,
        env = "PYQL_LOCAL_PASSWORD_FILE",
        value_name = "FILE",
        requires = "local_user",
        help_heading = "Login"
    )]
    local_password_file: Option<PathBuf>,
}

impl LocalUser {
    /// `user` is from --user. If the agent `joins`, that is a user of the cluster.
    fn login(self, user: Option<(String, String)>, joins: bool) -> Result<LocalLogin> {
        let password = secret(self.local_password, self.local_password_file.as_deref())?;
        Ok(match (self.local_user, password, user) {
            (Some(name), Some(password), _) => LocalLogin::Requested(name, password),
            (Some(_), None, _) => {
                let message = "--local-user needs --local-password or --local-password-file";
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            (None, ..) if joins => LocalLogin::Refused,
            // This is how the original asks for a local user.
            (None, _, Some((name, password)))
                if variable("PYQL_TYPE").as_deref() == Some("STANDALONE") =>
            {
                LocalLogin::Requested(name, password)
            }
            (None, _, user) => LocalLogin::UntilJoined(user),
        })
    }
}

/// The data cluster that the database joins.
#[derive(Args)]
struct Cluster {
    /// Joins a cluster. Give the --http addresses of one or more of its nodes, separated by commas
    #[arg(
        long,
        env = "PYQL_CLUSTER_SVC",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        requires = "cluster",
        help_heading = "Cluster"
    )]
    cluster_svc: Option<Vec<String>>,
    #[command(flatten)]
    trust: ClientFlags,
    /// The name of your pyql database, which is created if it does not exist. Admins name another
    /// user's as OWNER/NAME. Repeat it to give each --db, or each --tables of one --db, to another
    /// pyql database
    #[arg(
        long = "database",
        env = "PYQL_DATABASE",
        value_name = "NAME",
        help_heading = "Cluster"
    )]
    cluster: Vec<String>,
    /// A join token of the pyql database's owner, from "pyql tokens create". You can use --user and
    /// --password instead
    #[arg(
        long,
        env = "PYQL_CLUSTER_JOIN_TOKEN",
        value_name = "TOKEN",
        requires = "cluster_svc",
        hide_env_values = true,
        help_heading = "Cluster"
    )]
    join_token: Option<String>,
    /// Reads the join token from a file
    #[arg(
        long,
        env = "PYQL_CLUSTER_JOIN_TOKEN_FILE",
        value_name = "FILE",
        requires = "cluster_svc",
        help_heading = "Cluster"
    )]
    join_token_file: Option<PathBuf>,
    /// What pyql does with your database
    #[arg(long, env = "PYQL_CLUSTER_ACTION", value_enum, default_value_t = Action::Join,
        help_heading = "Replication")]
    action: Action,
    /// The tables to import: ALL, or names separated by commas. Names are also imported without
    /// --action init, and you can add names later. Give it once, or once for each --db or --database
    #[arg(
        long,
        env = "PYQL_CLUSTER_TABLES",
        value_name = "TABLES",
        default_value = "ALL",
        help_heading = "Replication"
    )]
    tables: Vec<String>,
    /// Moves your table aside instead of failing, whenever pyql needs its name. The table moves to
    /// the schema pyql_kept in PostgreSQL, and is renamed in SQLite and MySQL
    #[arg(long, help_heading = "Replication")]
    replace: bool,
    /// Accepts that something stops working. Give the name that the error shows in
    /// brackets, such as job:nightly, or a whole kind, such as job. Repeat the flag for more names
    #[arg(
        long,
        env = "PYQL_ACCEPT",
        value_name = "NAME",
        value_delimiter = ',',
        help_heading = "Replication"
    )]
    accept: Vec<String>,
    /// Stores the tables only in external replicas, and not on the nodes
    #[arg(long, env = "PYQL_NO_EMBEDDED", help_heading = "Replication")]
    no_embedded: bool,
    /// Lets a released database join again with the same flags, or a copy replace its original. Give the
    /// code that the error message names. A code works only once, so you can leave this flag in place
    #[arg(
        long,
        env = "PYQL_REJOIN",
        value_name = "CODE",
        value_delimiter = ',',
        help_heading = "Replication"
    )]
    rejoin: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Action {
    /// Imports your tables and cuts over, so that all writes go through pyql
    Init,
    /// Imports your tables and follows their changes, while you keep writing to your database
    Follow,
    /// Copies pyql's tables into your database, which becomes a mirror
    Join,
    /// Only serves the REST API, and joins no cluster
    Test,
}

/// The value of a flag that is given once, or once for each database.
fn value_at(values: &[String], position: usize) -> Option<String> {
    values.get(position).or(values.first()).cloned()
}

/// Splits a value of --tables.
fn table_names(listed: &str) -> Vec<String> {
    listed
        .split(',')
        .map(|name| name.trim().to_owned())
        .collect()
}

impl Cluster {
    /// Pairs the databases with the values of --database and --tables. `user` is used without a join token.
    fn databases(
        &self,
        locations: &[DatabaseLocation],
        is_released: bool,
        user: Option<&(String, String)>,
    ) -> Result<(Vec<DatabaseConfig>, Vec<JoinConfig>)> {
        let count = locations.len().max(self.cluster.len());
        if [locations.len(), self.cluster.len(), self.tables.len()]
            .iter()
            .any(|length| *length > 1 && *length != count)
        {
            let message = "give --db, --database and --tables either once or equally often";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let mut databases = Vec::new();
        let mut joins = Vec::new();
        for (position, location) in locations.iter().cycle().take(count).enumerate() {
            let joining = self.joining(position, user.cloned())?;
            databases.push(DatabaseConfig {
                location: location.clone(),
                logged: None,
                cluster: if is_released || joining.is_some() {
                    value_at(&self.cluster, position)
                } else {
                    None
                },
                tables: match joining.as_ref().map(|joining| &joining.tables) {
                    Some(TablesToImport::Some(names)) => names.clone(),
                    _ => Vec::new(),
                },
                served_tables: value_at(&self.tables, position)
                    .filter(|listed| !["ALL", ""].contains(&listed.as_str()))
                    .map(|listed| table_names(&listed)),
                is_released,
            });
            joins.extend(joining);
        }
        Ok((databases, joins))
    }

    /// Returns the data cluster that the database at a position joins, if any.
    fn joining(
        &self,
        position: usize,
        user: Option<(String, String)>,
    ) -> Result<Option<JoinConfig>> {
        if self.action == Action::Test {
            return Ok(None);
        }
        let service = self.cluster_svc.as_ref();
        let Some((service, cluster)) = service.zip(value_at(&self.cluster, position)) else {
            return Ok(None);
        };
        let listed = value_at(&self.tables, position).unwrap_or_default();
        let user = user.map(|(user, password)| JoinCredentials::Password { user, password });
        let token = secret(self.join_token.clone(), self.join_token_file.as_deref())?;
        let login = token.map(JoinCredentials::Token).or(user);
        let login = login.ok_or_else(|| {
            let message = "--database needs --join-token, or --user and --password";
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })?;
        let tables = match (self.action, listed.as_str()) {
            (Action::Join, "ALL" | "") | (Action::Test, _) => TablesToImport::None,
            (Action::Init | Action::Follow, "ALL") => TablesToImport::All,
            (Action::Join | Action::Init | Action::Follow, names) => {
                TablesToImport::Some(table_names(names))
            }
        };
        Ok(Some(JoinConfig {
            service: service.join(","),
            roots: self.trust.roots()?,
            cluster,
            login,
            address: String::new(),
            tables,
            replace: self.replace,
            follow: self.action == Action::Follow,
            consent: Consent::new(self.accept.clone()),
            embedded: self.no_embedded.then_some(false),
            rejoin: self.rejoin.clone(),
        }))
    }
}

impl Agent {
    pub(super) async fn run(self, runtime: Runtime) -> Result<()> {
        let hangups = Hangups::catch()?;
        self.pool.apply();
        let locations = if self.db.is_empty() {
            from_variables(&variable)?
        } else {
            self.db
                .iter()
                .map(|url| DatabaseLocation::parse(url))
                .collect::<Result<Vec<_>>>()?
        };
        let http = self
            .http
            .or_else(|| Some(format!("0.0.0.0:{}", original::port()?)));
        let user = self.login.read()?;
        let (databases, mut joins) =
            self.cluster
                .databases(&locations, self.release, user.as_ref())?;
        let shares_list = locations.len() > 1 && self.cluster.tables.len() == 1;
        let config = Config {
            databases,
            http: address(http.as_deref().unwrap_or(HTTP))?,
            leadership: None,
            tls: self.tls.config(),
            data: self.data,
            login: self.local.login(user, !joins.is_empty())?,
            consent: Consent::new(self.cluster.accept.clone()),
            options: AgentOptions {
                auth_query: None,
                allows_unguarded: self.allow_unguarded,
                refills: self.refill,
                trusts_functions: self.trust_functions,
                approvals: self.approvals.approvals(),
                retained_bytes_max: self.retained_max as u64,
            },
        };
        config.refuse_redirected(&runtime)?;
        // The original's seeds, which DB_NAMES configures, begin with an empty volume.
        let imports =
            !self.db.is_empty() && matches!(self.cluster.action, Action::Init | Action::Follow);
        if imports || self.release {
            config.require_existing_database(&runtime)?;
        }
        if self.settings.check_config {
            return check(&config);
        }
        let agent = RunningAgent::start(config, &runtime).await?;
        if self.release {
            agent.release().await?;
            print("The tables were released.\n");
            crate::release::print_notes_without_log();
        }
        let address = agent.http;
        let host = variable("PYQL_HOST").map(|host| format!("{host}:{}", address.port()));
        let reached = self.advertise.or(host).unwrap_or(address.to_string());
        greet(&agent, &reached, joins.first());
        let joined = async {
            if shares_list && !joins.is_empty() {
                divide_list(&mut joins, &agent.table_names().await?);
            }
            join_all(&agent, &mut joins, &reached, &runtime).await?;
            std::future::pending().await
        };
        let stopped = tokio::select! {
            stopped = wait_for_signal() => stopped,
            refused = joined => refused,
            never = hangups.serve(|| agent.tls.reload()) => match never {},
        };
        agent.stop().await;
        stopped
    }
}

/// Leaves each database those tables of a common list that it has. A table that none has stays, so
/// that the nodes refuse it.
fn divide_list(joins: &mut [JoinConfig], found: &[Vec<String>]) {
    for (joining, own) in joins.iter_mut().zip(found) {
        if let TablesToImport::Some(names) = &mut joining.tables {
            names.retain(|name| {
                own.contains(name) || found.iter().all(|tables| !tables.contains(name))
            });
        }
    }
}

/// Checks the database's URL and the certificate, without connecting to anything.
fn check(config: &Config) -> Result<()> {
    for database in &config.databases {
        database.location.user_database()?;
    }
    let loaded = ListenerTls::load(&config.tls).map(drop);
    loaded.map_err(|error| Error::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string()))
}

/// Says where the agent can be reached.
fn greet(agent: &RunningAgent, reached: &str, joining: Option<&JoinConfig>) {
    let scheme = agent.tls.scheme();
    print(&match &agent.user {
        Some(user) => format!(
            "pyql agent is ready: curl --user '{user}' {scheme}://{reached}/db/{}/tables\n",
            encoded(&agent.database)
        ),
        None => {
            // A replica needs no user.
            let advice = match joining {
                None => " No user can log in: set --local-user and --local-password-file.",
                Some(_) => "",
            };
            format!("pyql agent is ready: {scheme}://{reached}/pyql/node.{advice}\n")
        }
    });
}

/// Lets each database join. One that was released ends the agent only if all were.
async fn join_all(
    agent: &RunningAgent,
    joins: &mut [JoinConfig],
    address: &str,
    runtime: &Runtime,
) -> Result<()> {
    let count = joins.len();
    let mut released = 0;
    for (position, joining) in joins.iter_mut().enumerate() {
        address.clone_into(&mut joining.address);
        match join(agent, position, joining, runtime).await {
            Err(error) if error.state() == SqlState::WAS_RELEASED && released + 1 < count => {
                released += 1;
                tracing::error!(%error, "a database has not joined");
            }
            joined => joined?,
        }
    }
    Ok(())
}

async fn join(
    agent: &RunningAgent,
    position: usize,
    joining: &JoinConfig,
    runtime: &Runtime,
) -> Result<()> {
    let JoinConfig {
        cluster, service, ..
    } = joining;
    let notes = tokio::select! {
        notes = agent.join(position, joining, runtime) => notes?,
        never = point_to_progress(service, runtime) => match never {},
    };
    if let Some(notes) = notes {
        print_notes(&notes);
        print(&format!("It joined database {cluster} at {service}.\n"));
    }
    Ok(())
}

/// Tells where the progress of a join is shown, if it takes long.
async fn point_to_progress(service: &str, runtime: &Runtime) -> ! {
    runtime.sleep(JOIN_PATIENCE).await;
    print(&format!(
        "The join is under way. `pyql status --url {service} --watch` shows the time left.\n"
    ));
    std::future::pending().await
}

/// Reads the locations of the databases from the variables of the original.
fn from_variables(variable: &impl Fn(&str) -> Option<String>) -> Result<Vec<DatabaseLocation>> {
    let names = variable("DB_NAMES").unwrap_or_default();
    names
        .split(',')
        .map(|name| named_by_variables(name.trim(), variable))
        .collect()
}

fn named_by_variables(
    name: &str,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<DatabaseLocation> {
    let wrong = |message: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let kind = variable("DB_TYPE").ok_or_else(|| wrong("--db is missing"))?;
    if name.is_empty() {
        return Err(wrong("DB_NAMES is missing, or has an empty name"));
    }
    let port = match kind.as_str() {
        "sqlite" | "sqlite3" => return Ok(DatabaseLocation::Sqlite(PathBuf::from(name))),
        "postgres" | "postgresql" => "5432",
        "mysql" | "mariadb" => "3306",
        _ => return Err(wrong("DB_TYPE must be sqlite3, postgres or mysql")),
    };
    let host = variable("DB_HOST").unwrap_or("localhost".to_owned());
    let port = variable("DB_PORT").unwrap_or(port.to_owned());
    let user = variable("DB_USER").ok_or_else(|| wrong("DB_USER is missing"))?;
    let mut login = encoded(&user);
    let file = variable("DB_PASSWORD_FILE").map(PathBuf::from);
    if let Some(password) = secret(variable("DB_PASSWORD"), file.as_deref())? {
        login.push(':');
        login.push_str(&encoded(&password));
    }
    let mut url = format!("{kind}://{login}@{host}:{port}/{}", encoded(name));
    for (parameter, name) in [("sslmode", "DB_SSLMODE"), ("sslrootcert", "DB_SSLROOTCERT")] {
        if let Some(value) = variable(name) {
            let separator = if url.contains('?') { '&' } else { '?' };
            url.push_str(&format!("{separator}{parameter}={}", encoded(&value)));
        }
    }
    DatabaseLocation::parse(&url)
}

/// Encodes a part of a URL.
pub(super) fn encoded(text: &str) -> String {
    let bytes = text.bytes().map(|byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    });
    bytes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(variables: &[(&str, &str)]) -> Result<Vec<DatabaseLocation>, String> {
        let variable = |name: &str| {
            let mut variables = variables.iter();
            let found = variables.find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        from_variables(&variable).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn the_original_s_variables() {
        let sqlite = location(&[("DB_TYPE", "sqlite3"), ("DB_NAMES", "a, b")]);
        assert!(
            sqlite
                == Ok(["a", "b"]
                    .map(|path| DatabaseLocation::Sqlite(path.into()))
                    .to_vec())
        );
        let login = [
            ("DB_USER", "a@b"),
            ("DB_PASSWORD", "c:/d"),
            ("DB_HOST", "h"),
        ];
        let postgres = [
            [("DB_TYPE", "postgres"), ("DB_NAMES", "x")].as_slice(),
            &login,
        ]
        .concat();
        let expected = "postgres://a%40b:c%3A%2Fd@h:5432/x".to_owned();
        assert!(location(&postgres) == Ok(vec![DatabaseLocation::Postgres(expected)]));
        let mysql = [[("DB_TYPE", "mysql"), ("DB_NAMES", "x")].as_slice(), &login].concat();
        let expected = "mysql://a%40b:c%3A%2Fd@h:3306/x".to_owned();
        assert!(location(&mysql) == Ok(vec![DatabaseLocation::Mysql(expected)]));
        let refused = [
            (vec![], "--db is missing"),
            (vec![("DB_TYPE", "sqlite")], "DB_NAMES is missing"),
            (
                vec![("DB_TYPE", "sqlite"), ("DB_NAMES", "a,")],
                "DB_NAMES is missing, or has an empty name",
            ),
            (
                vec![("DB_TYPE", "mysql"), ("DB_NAMES", "a")],
                "DB_USER is missing",
            ),
        ];
        for (variables, expected) in refused {
            let error = location(&variables).err().unwrap();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
