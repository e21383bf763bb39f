//! Databases that join data clusters: `pyql rest` runs beside a PostgreSQL or MariaDB
//! database or a SQLite file and serves it to a node as a replica.
//!
//! Rows are compared between clients of the data cluster and the database itself.

mod absent;
mod again;
mod alone;
mod called;
mod captured;
mod contract;
pub(crate) mod delegated;
mod doctor;
mod encrypted;
mod faults;
mod fetched;
mod files;
mod guarded;
mod joining;
mod journey;
mod large;
mod mixed;
pub(crate) mod moves;
pub(crate) mod mysql;
mod network;
mod objects;
mod pooled;
mod proxy;
mod spread;
mod tpch;
mod typed;

use std::collections::HashMap;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::{self, Sandbox};
use crate::isolation::postgres::Postgres;
use crate::mysql::Mysql;
use crate::nodes::{PASSWORD, join_token};

pub(crate) use again::databases_join_again;
pub(crate) use alone::{Joined, alone_behind_nodes, databases_alone, scripts_alone};
pub(crate) use called::databases_join_over_sql;
pub(crate) use contract::faults_of_the_original;
pub(crate) use faults::{faults_lose_nothing, interference_is_repaired};
pub(crate) use fetched::first_rows_are_fetched;
pub(crate) use files::{faults_of_files, files_join};
pub(crate) use joining::databases_join;
pub(crate) use journey::the_original_journey;
pub(crate) use large::{large_tables_are_copied, writers_pass_a_slow_index};
pub(crate) use mixed::{clients_of_mixed, replicas_agree};
pub(crate) use network::{a_source_behind_a_bad_network, networks_lose_nothing};
pub(crate) use objects::listings::{listings_match, pgadmin_works};
pub(crate) use objects::objects_match;
pub(crate) use spread::{followers_read_joined_databases, long_reads_spread};
pub(crate) use tpch::postgres_runs_whole_queries;
pub(crate) use typed::types_are_imported;

/// The time limit for an agent to join, and for replicas to be repaired.
const REACH_MAX: Duration = Duration::from_secs(60);

/// The pause between two looks at a state.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A kind of database server.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Engine {
    Postgres,
    Mysql,
}

impl Engine {
    /// Its name in `pyql.replicas`.
    fn name(self) -> &'static str {
        match self {
            Engine::Postgres => "postgres",
            Engine::Mysql => "mysql",
        }
    }

    fn url(self, port: u16, database: &str) -> String {
        let user = if self == Engine::Mysql {
            "root"
        } else {
            "test"
        };
        format!("{}://{user}@127.0.0.1:{port}/{database}", self.name())
    }
}

/// A node and database servers, whose databases join data clusters.
struct Testbed {
    node: Sandbox,
    /// Started when it is first needed.
    server: OnceLock<Postgres>,
    mysql: OnceLock<Mysql>,
    /// The server whose databases join, unless a test names another.
    engine: Engine,
    token: String,
    /// For each data cluster its newest replica, and its failures before the last load.
    failures: parking_lot::Mutex<HashMap<String, (String, u64)>>,
    directory: tempfile::TempDir,
}

impl Testbed {
    async fn start() -> Testbed {
        Testbed::start_with(&[]).await
    }

    /// Starts the node with further flags.
    async fn start_with(extra: &[&str]) -> Testbed {
        let directory = crate::directory();
        let password = format!("--admin-password={PASSWORD}");
        let flags = ["--peer", "127.0.0.1:0", "--init", &password];
        let flags = Vec::from_iter(flags.iter().chain(extra).map(|flag| (*flag).to_owned()));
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

    async fn with(engine: Engine) -> Testbed {
        Testbed {
            engine,
            ..Testbed::start().await
        }
    }

    fn mysql(&self) -> &Mysql {
        self.mysql.get_or_init(Mysql::start)
    }

    fn port_of(&self, engine: Engine) -> u16 {
        match engine {
            Engine::Postgres => self.port(),
            Engine::Mysql => self.mysql().port,
        }
    }

    /// Creates an empty database, which joins a data cluster.
    async fn join_new(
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
    async fn create_cluster(&self, name: &str, sql: &str) {
        run(
            &self.client("pyql").await,
            &format!("CREATE DATABASE {name}"),
        )
        .await;
        run(&self.client(name).await, sql).await;
    }

    /// Creates a data cluster with the objects of a script, and fills a new database with them.
    async fn fill(&self, name: &str, sql: &str) -> Agent {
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
    async fn directly(&self, name: &str, sql: &str) -> Result<Vec<Vec<String>>, String> {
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
    async fn accept_direct_writes(&self, name: &str) {
        let switch = match self.engine {
            Engine::Postgres => "UPDATE pyql.guard SET refuses = false",
            Engine::Mysql => "UPDATE _pyql_guard SET refuses = false",
        };
        self.directly(name, switch).await.expect("it has a guard");
    }

    fn port(&self) -> u16 {
        self.server.get_or_init(Postgres::start).port
    }

    /// Connects to a data cluster as the user who owns it. Tries again while it has no leader.
    async fn client(&self, cluster: &str) -> Client {
        let began = Instant::now();
        loop {
            let login = self.node.client_as("admin", PASSWORD, cluster).await;
            let state = login.as_ref().err().and_then(|it| it.code());
            if state.is_none_or(|it| it.code() != "57P03") || began.elapsed() > REACH_MAX {
                return login.expect("the admin can log in");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Connects to a database directly.
    async fn database(&self, name: &str) -> Client {
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(self.port()).user("test");
        let connected = config.dbname(name).connect(tokio_postgres::NoTls);
        let (client, connection) = connected.await.expect("the server serves");
        tokio::spawn(connection);
        run(&client, "SET timezone = 'UTC'; SET lock_timeout = '5s'").await;
        client
    }

    /// Creates a database with the objects of a script.
    async fn create(&self, name: &str, sql: &str) -> Client {
        let create = format!("CREATE DATABASE {name}");
        run(&self.database("postgres").await, &create).await;
        let database = self.database(name).await;
        run(&database, sql).await;
        database
    }

    /// Starts the agent beside a database, which joins the data cluster of the
    /// same name. Returns the agent's messages if it ends.
    async fn join(&self, name: &str, extra: &[&str]) -> Result<Agent, String> {
        self.join_as(name, name, extra).await
    }

    /// Starts the agent beside a database, which joins a data cluster.
    async fn join_as(&self, name: &str, cluster: &str, extra: &[&str]) -> Result<Agent, String> {
        let database = self.engine.url(self.port_of(self.engine), name);
        self.join_at(&database, name, cluster, extra).await
    }

    async fn join_at(
        &self,
        database: &str,
        name: &str,
        cluster: &str,
        extra: &[&str],
    ) -> Result<Agent, String> {
        let url = self.node.url();
        let joins = ["--cluster-svc", &url, "--cluster", cluster];
        let token = ["--join-token", &self.token];
        let flags = [&joins[..], &token, extra].concat();
        let mut agent = self.serve(database, name, &flags);
        let joined = agent.says("It joined data cluster").await;
        joined.map(|()| agent)
    }

    /// Starts the agent beside a database.
    fn serve(&self, database: &str, name: &str, extra: &[&str]) -> Agent {
        Agent::start(database, &self.directory.path().join(name), extra)
    }

    /// Waits until all replicas of a data cluster are in sync. Returns how long that
    /// took.
    async fn is_in_sync(&self, cluster: &str) -> Result<Duration, String> {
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
    async fn differences(&self, name: &str, tables: &[&str]) -> Vec<String> {
        let mut wrong: Vec<String> = self.is_in_sync(name).await.err().into_iter().collect();
        let client = self.client(name).await;
        for table in tables {
            let all = format!("SELECT * FROM public.{table}");
            let all = client.prepare(&all).await.expect("the table exists");
            let columns = all.columns().iter().map(|it| format!("\"{}\"", it.name()));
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

/// A running `pyql rest`.
pub(crate) struct Agent {
    child: Child,
    log: cluster::ServerLog,
}

impl Agent {
    pub(crate) fn start(database: &str, data: &Path, extra: &[&str]) -> Agent {
        Agent::spawn(|command| {
            command
                .args(["--db", database, "--data"])
                .arg(data)
                .args(extra)
        })
    }

    fn spawn(configure: impl FnOnce(&mut Command) -> &mut Command) -> Agent {
        let log = cluster::ServerLog::create();
        let mut command = Command::new(crate::program());
        let child = configure(command.args(["rest", "--http", "127.0.0.1:0"]))
            .stdout(log.writer())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        Agent { child, log }
    }

    /// Waits until the agent has printed a text. Returns its messages if it ends.
    async fn says(&mut self, expected: &str) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let ended = !matches!(self.child.try_wait(), Ok(None));
            let said = self.log.text();
            if said.contains(expected) {
                return Ok(());
            }
            if ended || began.elapsed() > REACH_MAX {
                return Err(said);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Sends a signal, such as `-STOP`.
    fn signal(&self, signal: &str) {
        cluster::send_signal(&self.child, signal);
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs statements that must succeed.
pub(crate) async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

/// All values of the rows that statements return, separated by blanks, or the
/// SQLSTATE of their error.
pub(crate) async fn answer(client: &Client, sql: &str) -> String {
    match client.simple_query(sql).await {
        Ok(messages) => values(messages).concat().join(" "),
        Err(error) => match error.code() {
            Some(code) => code.code().to_owned(),
            None => error.to_string(),
        },
    }
}

async fn rows(client: &Client, sql: &str) -> Vec<Vec<String>> {
    match client.simple_query(sql).await {
        Ok(messages) => values(messages),
        Err(error) => vec![vec![format!("{error:?}")]],
    }
}

fn values(messages: Vec<SimpleQueryMessage>) -> Vec<Vec<String>> {
    let rows = messages.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    let texts = |row: tokio_postgres::SimpleQueryRow| {
        let values = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL").to_owned());
        values.collect()
    };
    rows.map(texts).collect()
}

/// Adds the differences between answers and what they should be.
async fn check(client: &Client, expected: &[(&str, &str)], wrong: &mut Vec<String>) {
    for (sql, expected) in expected {
        let found = answer(client, sql).await;
        if found != *expected {
            wrong.push(format!("{sql}: {found}, not {expected}"));
        }
    }
}

/// Repeats a statement until it has this answer.
pub(crate) async fn becomes(client: &Client, sql: &str, expected: &str) {
    let began = Instant::now();
    loop {
        let found = answer(client, sql).await;
        if found == expected {
            return;
        }
        assert!(
            began.elapsed() < REACH_MAX,
            "{sql}: {found}, not {expected}\n{}",
            cluster::logs()
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
