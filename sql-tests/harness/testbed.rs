//! A node with PostgreSQL and MariaDB servers, for tests of external replicas.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use pyql_fixtures::{Mysql, Postgres};
use tokio_postgres::Client;

use super::agent::Agent;
use super::group::{PASSWORD, join_token};
use super::query::{answer, rows, run, values};
use super::sandbox::Sandbox;
use super::wait::{LOOK_EVERY, REACH_MAX};

/// A kind of database server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Engine {
    Postgres,
    Mysql,
}

impl Engine {
    /// Its name in `pyql.replicas`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Engine::Postgres => "postgres",
            Engine::Mysql => "mysql",
        }
    }

    pub(crate) fn url(self, port: u16, database: &str) -> String {
        let user = if self == Engine::Mysql {
            "root"
        } else {
            "test"
        };
        format!("{}://{user}@127.0.0.1:{port}/{database}", self.name())
    }
}

/// A node and database servers, whose databases join data clusters.
pub(crate) struct Testbed {
    pub(crate) node: Sandbox,
    /// Started when it is first needed.
    pub(crate) server: OnceLock<Postgres>,
    pub(crate) mysql: OnceLock<Mysql>,
    /// The server whose databases join, unless a test names another.
    pub(crate) engine: Engine,
    pub(crate) token: String,
    /// For each data cluster its newest replica, and its failures before the last load.
    pub(crate) failures: parking_lot::Mutex<HashMap<String, (String, u64)>>,
    pub(crate) directory: tempfile::TempDir,
}

impl Testbed {
    pub(crate) async fn start() -> Testbed {
        Testbed::start_with(&[]).await
    }

    /// Starts the node with further flags.
    pub(crate) async fn start_with(extra: &[&str]) -> Testbed {
        Testbed::start_at("127.0.0.1:0", extra).await
    }

    /// Like [`Testbed::start_with`], and listens for other nodes on this address.
    pub(crate) async fn start_at(peer: &str, extra: &[&str]) -> Testbed {
        let directory = crate::directory();
        let password = format!("--admin-password={PASSWORD}");
        let flags = ["--peer", peer, "--init", &password];
        let flags: Vec<_> = flags
            .iter()
            .chain(extra)
            .map(|flag| (*flag).to_owned())
            .collect();
        let node = Sandbox::node(&directory.path().join("node"), &flags);
        Testbed {
            token: join_token(&node).await,
            node,
            failures: parking_lot::Mutex::default(),
            server: OnceLock::new(),
            mysql: OnceLock::new(),
            engine: Engine::Postgres,
            directory,
        }
    }

    /// Like [`Testbed::start`], but its PostgreSQL is the [reference](Postgres::reference).
    pub(crate) async fn with_reference() -> Testbed {
        Testbed {
            server: OnceLock::from(Postgres::reference()),
            ..Testbed::start().await
        }
    }

    pub(crate) async fn with(engine: Engine) -> Testbed {
        Testbed {
            engine,
            ..Testbed::start().await
        }
    }

    pub(crate) fn mysql(&self) -> &Mysql {
        self.mysql.get_or_init(Mysql::start)
    }

    pub(crate) fn port_of(&self, engine: Engine) -> u16 {
        match engine {
            Engine::Postgres => self.port(),
            Engine::Mysql => self.mysql().port,
        }
    }

    /// Creates an empty database, which joins a data cluster.
    pub(crate) async fn join_new(
        &self,
        engine: Engine,
        name: &str,
        cluster: &str,
        extra: &[&str],
    ) -> Result<Agent, String> {
        match engine {
            Engine::Postgres => drop(self.create(name, "").await),
            Engine::Mysql => self.mysql().create(name, ""),
        }
        let directory = format!("{name}-{}", engine.name());
        self.join_at(
            &engine.url(self.port_of(engine), name),
            &directory,
            cluster,
            extra,
        )
        .await
    }

    /// Creates a data cluster with the objects of a script.
    pub(crate) async fn create_cluster(&self, name: &str, sql: &str) {
        run(
            &self.client("pyql").await,
            &format!("CREATE DATABASE {name}"),
        )
        .await;
        run(&self.client(name).await, sql).await;
    }

    /// Creates a data cluster with the objects of a script, and fills a new database with them.
    pub(crate) async fn fill(&self, name: &str, sql: &str) -> Agent {
        self.create_cluster(name, sql).await;
        match self.engine {
            Engine::Postgres => drop(self.create(name, "").await),
            Engine::Mysql => self.mysql().create(name, ""),
        }
        let agent = self.join(name, &[]).await.expect("it can join");
        self.is_in_sync(name).await.expect("it is filled");
        agent
    }

    /// Runs statements in a database directly.
    pub(crate) async fn directly(&self, name: &str, sql: &str) -> Result<Vec<Vec<String>>, String> {
        match self.engine {
            Engine::Postgres => self
                .database(name)
                .await
                .simple_query(sql)
                .await
                .map(values)
                .map_err(|error| format!("{error:?}")),
            Engine::Mysql => self
                .mysql()
                .rows(name, &format!("SET sql_mode = ANSI_QUOTES; {sql}")),
        }
    }

    /// Switches off the guard of a database that has joined.
    pub(crate) async fn accept_direct_writes(&self, name: &str) {
        let switch = match self.engine {
            Engine::Postgres => "UPDATE pyql.guard SET refuses = false",
            Engine::Mysql => "UPDATE _pyql_guard SET refuses = false",
        };
        self.directly(name, switch).await.expect("it has a guard");
    }

    /// Skips the test if PostgreSQL was built without ICU, as version 15 on conda-forge is.
    pub(crate) async fn require_icu(&self) {
        let count = "SELECT count(*) FROM pg_collation WHERE collprovider = 'i'";
        if answer(&self.database("postgres").await, count).await == "0" {
            pyql_fixtures::skip("PostgreSQL was built without ICU");
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.server.get_or_init(Postgres::start).port
    }

    /// Connects to a data cluster as the user who owns it. Tries again while it has no leader.
    pub(crate) async fn client(&self, cluster: &str) -> Client {
        let began = Instant::now();
        loop {
            let login = self.node.client_as("admin", PASSWORD, cluster).await;
            let state = login.as_ref().err().and_then(|error| error.code());
            if state.is_none_or(|state| state.code() != "57P03") || began.elapsed() > REACH_MAX {
                return login.expect("the admin can log in");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Connects to a database directly.
    pub(crate) async fn database(&self, name: &str) -> Client {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(self.port()).user("test");
        let connected = config.dbname(name).connect(tokio_postgres::NoTls);
        let (client, connection) = connected.await.expect("the server serves");
        tokio::spawn(connection);
        run(&client, "SET timezone = 'UTC'; SET lock_timeout = '5s'").await;
        client
    }

    /// Creates a database with the objects of a script.
    pub(crate) async fn create(&self, name: &str, sql: &str) -> Client {
        let create = format!("CREATE DATABASE {name}");
        run(&self.database("postgres").await, &create).await;
        let database = self.database(name).await;
        run(&database, sql).await;
        database
    }

    /// Starts the agent beside a database, which joins the data cluster of the
    /// same name. Returns the agent's messages if it ends.
    pub(crate) async fn join(&self, name: &str, extra: &[&str]) -> Result<Agent, String> {
        self.join_as(name, name, extra).await
    }

    /// Starts the agent beside a database, which joins a data cluster.
    pub(crate) async fn join_as(
        &self,
        name: &str,
        cluster: &str,
        extra: &[&str],
    ) -> Result<Agent, String> {
        let database = self.engine.url(self.port_of(self.engine), name);
        self.join_at(&database, name, cluster, extra).await
    }

    pub(crate) async fn join_at(
        &self,
        database: &str,
        name: &str,
        cluster: &str,
        extra: &[&str],
    ) -> Result<Agent, String> {
        let url = self.node.url();
        let joins = ["--cluster-svc", &url, "--database", cluster];
        let token = ["--join-token", &self.token];
        let flags = [&joins[..], &token, extra].concat();
        let mut agent = self.serve(database, name, &flags);
        let joined = agent.says("It joined").await;
        joined.map(|()| agent)
    }

    /// Starts the agent beside a database.
    pub(crate) fn serve(&self, database: &str, name: &str, extra: &[&str]) -> Agent {
        Agent::start(database, &self.directory.path().join(name), extra)
    }

    /// Waits until all replicas of a data cluster are in sync. Returns how long that
    /// took.
    pub(crate) async fn is_in_sync(&self, cluster: &str) -> Result<Duration, String> {
        let client = self.client(cluster).await;
        let began = Instant::now();
        loop {
            let states = answer(&client, "SELECT state FROM pyql.replicas").await;
            let states: Vec<&str> = states.split(' ').collect();
            let joined = "SELECT count(*) > 1 OR min(engine) <> 'sqlite' FROM pyql.replicas";
            let has_joined = answer(&client, joined).await == "t";
            if has_joined && states.iter().all(|state| *state == "in_sync") {
                return Ok(began.elapsed());
            }
            if began.elapsed() > REACH_MAX {
                let reasons = "SELECT state, reason, phase FROM pyql.replicas";
                let found = answer(&client, reasons).await;
                return Err(format!("replicas of {cluster}: {found}"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// The differences between the rows of a data cluster and those of the database
    /// of the same name. The replicas must be in sync, and nobody may write.
    pub(crate) async fn differences(&self, name: &str, tables: &[&str]) -> Vec<String> {
        let mut wrong: Vec<String> = self.is_in_sync(name).await.err().into_iter().collect();
        let client = self.client(name).await;
        for table in tables {
            let all = format!("SELECT * FROM public.{table}");
            let all = client.prepare(&all).await.expect("the table exists");
            let columns = all
                .columns()
                .iter()
                .map(|column| format!("\"{}\"", column.name()));
            let columns = columns.collect::<Vec<_>>().join(", ");
            let select = format!("SELECT {columns} FROM {table} ORDER BY {columns}");
            let agreed = rows(&client, &select).await;
            let held = self
                .directly(name, &select)
                .await
                .unwrap_or_else(|error| vec![vec![error]]);
            if agreed != held {
                let first = agreed.iter().zip(&held).find(|(one, other)| one != other);
                wrong.push(format!(
                    "{name}, table {table}: {} rows, {} in the database; first difference {first:?}",
                    agreed.len(),
                    held.len(),
                ));
            }
        }
        wrong
    }
}
