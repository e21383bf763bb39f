//! Connects to the databases of the cluster, and creates them.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_base::runtime::Runtime;
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_parser::parse::Parsed;
use pyql_parser::syntax::Statement;
use pyql_postgres::Config;
use pyql_postgres::client::Client;
use pyql_types::name::quote;

use super::schema::{Schema, Table, fixed};
use super::{at, refuse, say};
use crate::sql_file::SqlFile;

/// The time after which a connection goes to the next node.
pub(super) const CONNECT_SECONDS: u32 = 3;

#[derive(Clone)]
pub(super) struct NodeAddress {
    /// An IPv6 address has no brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl FromStr for NodeAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<NodeAddress, Self::Err> {
        let expected = "expected a host and a port, such as node1:5433";
        let (host, port) = text.rsplit_once(':').ok_or(expected)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._:".contains(letter);
        if host.is_empty() || !host.chars().all(is_plain) {
            return Err(expected);
        }
        Ok(NodeAddress {
            host: host.to_owned(),
            port: port.parse().map_err(|_| expected)?,
        })
    }
}

/// The nodes, and the user who owns the shards of one sharded database.
pub(super) struct Cluster {
    pub(super) database: String,
    pub(super) nodes: Vec<NodeAddress>,
    pub(super) tls_ca: Option<PathBuf>,
    pub(super) login: (String, String),
    pub(super) runtime: Runtime,
}

impl Cluster {
    /// The name of a shard's database, and of its foreign server.
    pub(super) fn shard_name(&self, number: u32) -> String {
        format!("{}_{number}", self.database)
    }

    pub(super) async fn connect(&self, database: &str) -> Result<Client> {
        if database.len() > MAX_IDENTIFIER_BYTES {
            let message =
                format!("the name {database} is longer than {MAX_IDENTIFIER_BYTES} bytes");
            return Err(Error::new(SqlState::INVALID_NAME, message));
        }
        let address = |node: &NodeAddress| format!("[{}]:{}", node.host, node.port);
        let addresses: Vec<_> = self.nodes.iter().map(address).collect();
        let addresses = addresses.join(",");
        let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let [user, password, name] =
            [self.login.0.as_str(), self.login.1.as_str(), database].map(encoded);
        let mut url = format!(
            "postgres://{user}:{password}@{addresses}/{name}?connect_timeout={CONNECT_SECONDS}&target_session_attrs=any"
        );
        if let Some(file) = &self.tls_ca {
            let file = encoded(&file.to_string_lossy());
            url += &format!("&sslmode=verify-full&sslrootcert={file}");
        }
        let config = Config::parse(&url)?;
        let connected = Client::connect(&config, &self.runtime).await;
        connected.map_err(at(&format!("database {database}")))
    }

    /// Returns the names of the user's own databases.
    pub(super) async fn own_databases(&self) -> Result<Vec<String>> {
        let system = self.connect(SYSTEM_CLUSTER).await?;
        let sql = "SELECT name FROM pyql.clusters WHERE owner = current_user";
        Ok(system.run(sql).await?.concat())
    }

    /// Returns the nodes in the order in which a coordinator should try them for each shard.
    ///
    /// The shard's leader comes first, because any other node has to forward a write. It is known only
    /// if `--nodes` has the host that it advertises. Otherwise each shard begins with another node.
    pub(super) async fn routes(&self, count: u32) -> Result<Vec<Vec<NodeAddress>>> {
        let system = self.connect(SYSTEM_CLUSTER).await?;
        let sql = "SELECT c.name, n.address FROM pyql.clusters c JOIN pyql.nodes n ON n.id = c.leader \
            WHERE c.owner = current_user";
        let leaders: Vec<[String; 2]> = fixed(system.run(sql).await?)?;
        let route = |number: u32| {
            let name = self.shard_name(number);
            let leader = leaders.iter().find(|[database, _]| *database == name);
            let leader = leader.and_then(|[_, address]| address.parse::<NodeAddress>().ok());
            let mut nodes = self.nodes.clone();
            nodes.rotate_left(number as usize % self.nodes.len().max(1));
            nodes.sort_by_key(|node| leader.as_ref().is_none_or(|own| own.host != node.host));
            nodes
        };
        Ok((0..count).map(route).collect())
    }

    pub(super) async fn create(&self, database: &str) -> Result<()> {
        self.administer(&format!("CREATE DATABASE {}", quote(database)))
            .await
    }

    async fn administer(&self, sql: &str) -> Result<()> {
        let system = self.connect(SYSTEM_CLUSTER).await?;
        system.run(sql).await.map(drop).map_err(at(sql))
    }

    /// Runs a file in a new database, reads the schema that results, and drops that database.
    pub(super) async fn schema_of_file(&self, file: &Path) -> Result<Schema> {
        let place = file.display().to_string();
        let statements = SqlFile::read(file)?.statements()?;
        let all = statements.iter().map(|(_, parsed)| parsed);
        let others: Vec<_> = all
            .filter(|parsed| !is_of_schema(parsed))
            .map(beginning)
            .collect();
        refuse(&format!("{place} does more than define a schema"), &others)?;

        let scratch = format!("pyql_shard_{:016x}", self.runtime.random_u64());
        self.create(&scratch).await?;
        let read = async {
            let client = self.connect(&scratch).await?;
            for (position, parsed) in &statements {
                let ran = client.run(&parsed.text).await;
                ran.map_err(at(&format!("{position}: {}", beginning(parsed))))?;
            }
            let schema = Schema::read(&client).await?;
            let mut filled = Vec::new();
            for Table { name, .. } in &schema.tables {
                let sql = format!("SELECT FROM {name} LIMIT 1");
                if !client.run(&sql).await?.is_empty() {
                    filled.push(format!("it writes rows to table {name}"));
                }
            }
            refuse(&format!("{place} does more than define a schema"), &filled)?;
            Ok(schema)
        };
        let schema = read.await;
        let removal = format!("DROP DATABASE {scratch} WITH (FORCE)");
        if let Err(error) = self.administer(&removal).await {
            say(&format!("Warning: an empty database remains. {error}"));
        }
        schema
    }
}

/// Rows would not reach the shards, and roles and databases would outlast the scratch database.
fn is_of_schema(parsed: &Parsed) -> bool {
    use Statement as S;
    !matches!(
        parsed.statement,
        S::Insert(_)
            | S::Update(_)
            | S::Delete(_)
            | S::Merge(_)
            | S::Copy(_)
            | S::CreateTableAs(_)
            | S::Admin(_)
            | S::Call(..)
    )
}

/// The first words of a statement. Later words could be a password.
fn beginning(parsed: &Parsed) -> String {
    let words: Vec<_> = parsed.text.split_whitespace().take(3).collect();
    format!("{} ...", words.join(" "))
}
