//! A PostgreSQL server for the tests of this engine, on a free port. Tests that
//! run at the same time share it, each with its own databases.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_conformance::{TestServer, shared};
use pyql_fixtures::Postgres;

use super::config::Config;
use super::protocol::Connection;

static RUNNING: Mutex<Weak<Server>> = Mutex::new(Weak::new());

/// A running server. It is stopped when the last test that uses it ends, also if
/// that fails.
pub(crate) struct Server {
    process: Postgres,
    databases: AtomicU32,
}

impl Server {
    fn start() -> Server {
        Server {
            process: Postgres::start(),
            databases: AtomicU32::new(0),
        }
    }

    fn config(&self, database: &str) -> Config {
        let url = format!("postgres://test@127.0.0.1:{}/{database}", self.process.port);
        Config::parse(&url).unwrap()
    }
}

impl TestServer for Server {
    type Config = Config;

    const HAS_SIDE_TABLES: bool = false;

    fn get() -> Arc<Server> {
        shared(&RUNNING, Server::start)
    }

    fn in_term(config: &Config, term: pyql_types::id::Term) -> Config {
        let mut config = config.clone();
        config.term = Some(term);
        config
    }

    async fn run(&self, config: &Config, sql: &str) {
        let runtime = Runtime::real();
        let connection = Connection::open(&config.address, &runtime).await.unwrap();
        connection.run(sql).await.unwrap();
    }

    async fn database(&self) -> Config {
        let number = self.databases.fetch_add(1, Ordering::Relaxed);
        let name = format!("test_{number}");
        let create = format!("CREATE DATABASE {name} TEMPLATE template0 LC_CTYPE 'C'");
        self.run(&self.config("postgres"), &create).await;
        self.config(&name)
    }
}
