//! A MariaDB server for the tests of this engine, on a free port.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_conformance::{TestServer, shared};
use pyql_fixtures::Mysql;

use super::config::Config;
use super::session::Session;

static RUNNING: Mutex<Weak<Server>> = Mutex::new(Weak::new());

/// A running server. It is stopped when the last test that uses it ends.
pub(crate) struct Server {
    process: Mysql,
    databases: AtomicU32,
}

impl Server {
    fn start() -> Server {
        Server {
            process: Mysql::start(),
            databases: AtomicU32::new(0),
        }
    }

    pub(super) fn config(&self, database: &str) -> Config {
        Config::parse(&format!(
            "mysql://root@127.0.0.1:{}/{database}",
            self.process.port
        ))
        .unwrap()
    }
}

/// Connects as another program would.
pub(super) async fn session(config: &Config) -> Session {
    Session::connect(config, &Runtime::real()).await.unwrap()
}

impl TestServer for Server {
    type Config = Config;

    const HAS_SIDE_TABLES: bool = true;

    fn get() -> Arc<Server> {
        shared(&RUNNING, Server::start)
    }

    async fn database(&self) -> Config {
        let name = format!("test_{}", self.databases.fetch_add(1, Ordering::Relaxed));
        self.run(&self.config("mysql"), &format!("CREATE DATABASE {name}"))
            .await;
        self.config(&name)
    }

    fn in_term(config: &Config, term: pyql_types::id::Term) -> Config {
        let mut config = config.clone();
        config.term = Some(term);
        // Another process would not know this one's sessions.
        config.shared = Arc::default();
        config
    }

    async fn run(&self, config: &Config, sql: &str) {
        session(config).await.run(sql).await.unwrap();
    }
}
