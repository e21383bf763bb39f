//! Generates the endpoints of a data cluster: a seed for an existing database, and for MySQL also
//! replicas that have their database as a side-car.

use clap::Args;
use pyql_base::error::{Error, Result, SqlState};

use super::objects::{
    CPU_PERCENT, ENDPOINTS, Manifest, REPLICA_CLASS, autoscaler, config_map, secret, volume,
};
use super::workload::{PodSet, Workload};

/// The maximum length of a StatefulSet's name. Kubernetes adds 11 characters to it for a label,
/// which can have 63.
const SET_NAME_MAX: usize = 52;

/// The name of a side-car's database has 18 more characters, and can have 64.
const NAME_MAX: usize = 46;

/// The number of replicas with a side-car, and the minimum of their autoscaler.
const REPLICAS: u16 = 2;

/// The user of a side-car's database.
const REPLICA_USER: &str = "pyql";

const EXAMPLES: &str = "\
Examples:
  pyql k8s generate-pyql-rest --clusterid shop --tag main --clustername shop \\
      --tables ALL --databases shop --dbtype postgres --dbhost db1.example \\
      --dbport 5432 --dbuser ann --dbpassword PASSWORD --token TOKEN";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Endpoints {
    /// An ID for the pyql database, used in the names of the Kubernetes objects
    #[arg(long, value_parser = name_part)]
    clusterid: String,
    /// Distinguishes this seed, the agent that imports your database, from other seeds
    #[arg(long, value_parser = name_part)]
    tag: String,
    /// The name of the pyql database
    #[arg(long, value_parser = |text: &str| label(text, "-_"))]
    clustername: String,
    /// The tables to import: ALL, or names separated by commas
    #[arg(long)]
    tables: String,
    /// The names of your databases or SQLite files, separated by commas. One agent serves them all
    #[arg(long)]
    databases: String,
    /// The type of your database
    #[arg(long, value_parser = ["mysql", "mariadb", "postgres", "postgresql", "sqlite", "sqlite3"])]
    dbtype: String,
    /// The user name for your database
    #[arg(long)]
    dbuser: String,
    /// The password for your database. The replicas' databases get the same password
    #[arg(
        long,
        env = "DB_PASSWORD",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    dbpassword: String,
    /// The host at which pods reach the database
    #[arg(long)]
    dbhost: String,
    /// The port of the database
    #[arg(long)]
    dbport: u16,
    /// A join token of the pyql database's owner
    #[arg(
        long,
        env = "PYQL_CLUSTER_JOIN_TOKEN",
        hide_env_values = true,
        required_unless_present = "token_file"
    )]
    token: Option<String>,
    /// Reads the join token from a file
    #[arg(long, value_name = "FILE")]
    token_file: Option<std::path::PathBuf>,
    /// The port on which the agents listen
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// The REST address of the nodes
    #[arg(long, default_value = "pyql-cluster-lb")]
    pyqlclustersvc: String,
    /// The container image of pyql
    #[arg(long, default_value = concat!("pyql:", env!("CARGO_PKG_VERSION")))]
    image: String,
    /// Adds a HorizontalPodAutoscaler, which keeps from 2 to this many MySQL replicas
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(3..))]
    max_replicas: Option<u16>,
}

fn name_part(text: &str) -> Result<String, String> {
    label(&text.to_ascii_lowercase(), "-")
}

fn label(text: &str, signs: &str) -> Result<String, String> {
    let is_plain = |character: char| character.is_ascii_alphanumeric();
    let is_valid = text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text
            .chars()
            .all(|character| is_plain(character) || signs.contains(character));
    if is_valid && text.len() <= NAME_MAX {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "expected up to {NAME_MAX} letters and digits, with any of \"{signs}\" in between"
        ))
    }
}

/// The namespace in the address of a Service, such as `pyql-cluster-lb.default.svc:80`.
fn namespace_of(address: &str) -> Option<&str> {
    let host = address.rsplit("://").next()?.split([':', '/']).next()?;
    match host.split('.').collect::<Vec<_>>()[..] {
        [_, namespace, "svc", ..] => Some(namespace),
        _ => None,
    }
}

impl Endpoints {
    pub(super) fn manifests(&self) -> Result<Vec<Manifest>> {
        let name = format!("pyql-rest-cluster-config-{}", self.clusterid);
        let shared = config_map(
            &name,
            &[
                ("PYQL_CLUSTER_SVC", &self.pyqlclustersvc),
                ("PYQL_PORT", &self.port.to_string()),
            ],
        );
        let mut all = vec![shared.written_to(&format!("{name}-{}", self.tag))];
        all.extend(self.seed()?);
        if matches!(self.dbtype.as_str(), "mysql" | "mariadb") {
            all.extend(self.replicas()?);
        } else if self.max_replicas.is_some() {
            let message = "--max-replicas needs --dbtype mysql: only then are replicas generated";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Ok(all)
    }

    fn token(&self) -> Result<String> {
        let token = crate::secret::secret(self.token.clone(), self.token_file.as_deref());
        token.map(Option::unwrap_or_default)
    }

    fn seed(&self) -> Result<Vec<Manifest>> {
        let named = |what: &str| format!("pyql-rest-{what}-{}-{}", self.clusterid, self.tag);
        let [config, secrets, disk, class] =
            ["seed-db-config", "seed-db-secrets", "seed-pv", "seed-sc"].map(named);
        let mut all = vec![
            config_map(
                &config,
                &[
                    ("PYQL_CLUSTER_NAME", &self.clustername),
                    ("PYQL_CLUSTER_TABLES", &self.tables),
                    ("DB_TYPE", &self.dbtype),
                    ("DB_NAMES", &self.databases),
                ],
            ),
            secret(
                ENDPOINTS,
                &secrets,
                &[
                    ("DB_HOST", &self.dbhost),
                    ("DB_PORT", &self.dbport.to_string()),
                    ("DB_USER", &self.dbuser),
                    ("DB_PASSWORD", &self.dbpassword),
                    ("PYQL_CLUSTER_JOIN_TOKEN", &self.token()?),
                ],
            ),
            volume(ENDPOINTS, &disk, &class).written_to(&disk),
        ];
        for action in ["init", "join"] {
            let set = PodSet {
                name: &named("seed-ss"),
                replicas: 1,
                action,
                config: &config,
                secret: &secrets,
                claim: "pyql-rest-seed-store",
                class: &class,
                has_sidecar: false,
            };
            let file = named(&format!("cluster-seed-ss-{action}"));
            all.push(self.stateful_set(set)?.written_to(&file));
        }
        Ok(all)
    }

    fn replicas(&self) -> Result<Vec<Manifest>> {
        let named = |what: &str| format!("pyql-rest-replica-{what}-{}", self.clusterid);
        let [config, secrets, claim] = ["config", "secrets", "mysql-store"].map(named);
        let database = format!("pyql_rest_{}_replica", self.clustername.replace('-', "_"));
        let password = self.dbpassword.as_str();
        let set = PodSet {
            name: &named("ss"),
            replicas: REPLICAS.into(),
            action: "join",
            config: &config,
            secret: &secrets,
            claim: &claim,
            class: REPLICA_CLASS,
            has_sidecar: true,
        };
        Ok(vec![
            secret(
                ENDPOINTS,
                &named("mysql-secrets"),
                &[
                    ("MYSQL_ROOT_PASSWORD", password),
                    ("MYSQL_PASSWORD", password),
                ],
            ),
            config_map(
                &named("mysql-config"),
                &[
                    ("MYSQL_DATABASE", &database),
                    ("MYSQL_USER", REPLICA_USER),
                    ("MYSQL_PORT", "3306"),
                ],
            ),
            config_map(
                &config,
                &[
                    ("PYQL_CLUSTER_NAME", &self.clustername),
                    ("PYQL_CLUSTER_TABLES", &self.tables),
                    ("DB_USER", REPLICA_USER),
                    ("DB_HOST", "localhost"),
                    ("DB_PORT", "3306"),
                    ("DB_NAMES", &database),
                    ("DB_TYPE", "mysql"),
                ],
            ),
            secret(
                ENDPOINTS,
                &secrets,
                &[
                    ("DB_PASSWORD", password),
                    ("PYQL_CLUSTER_JOIN_TOKEN", &self.token()?),
                ],
            ),
            self.stateful_set(set)?,
        ])
    }

    /// A StatefulSet with the objects that belong to it.
    fn stateful_set(&self, set: PodSet<'_>) -> Result<Manifest> {
        let name = set.name;
        if name.len() > SET_NAME_MAX {
            let message = format!("the name {name} has more than {SET_NAME_MAX} characters");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .hint("Shorten --clusterid or --tag."));
        }
        let workload = Workload {
            set,
            cluster_id: &self.clusterid,
            cluster_name: &self.clustername,
            image: &self.image,
            port: self.port,
            node_namespace: namespace_of(&self.pyqlclustersvc),
        };
        let mut objects = workload.objects();
        if workload.set.has_sidecar
            && let Some(max) = self.max_replicas
        {
            objects.push(autoscaler(ENDPOINTS, name, [REPLICAS, max], CPU_PERCENT));
        }
        Ok(Manifest {
            objects,
            file: Some(name.to_owned()),
            is_applied: false,
        })
    }
}
