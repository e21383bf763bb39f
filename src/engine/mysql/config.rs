//! The address of a database, and what the connections of one program to it share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mysql_async::{Opts, OptsBuilder};
use parking_lot::Mutex;
use tokio::sync::RwLock;

use crate::error::{Error, Result, SqlState};

/// The time without traffic after which TCP checks a connection.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The largest message of the protocol. The server sends rows beyond its own limit.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// The address of a database, with user and password.
#[derive(Clone)]
pub struct Config {
    pub(super) options: Opts,
    pub(super) shared: Arc<Shared>,
}

/// What the sessions of this program know about each other.
#[derive(Default)]
pub(super) struct Shared {
    /// The session that wrote last. The server may not know yet that its connection is lost.
    pub(super) writer: Mutex<Option<SessionName>>,
    /// The sessions that have snapshots, and with them locks on the definitions of tables.
    pub(super) snapshots: Mutex<BTreeSet<SessionName>>,
    /// Shared while a snapshot is opened, and exclusive while tables are changed.
    pub(super) tables: RwLock<()>,
    /// Whether the log already says that triggers cannot be created.
    pub(super) has_warned_of_triggers: AtomicBool,
}

/// A random name of a session, which holds a lock of this name. The server's own numbers
/// are used again after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionName(pub(super) u64);

impl Config {
    /// Parses `mysql://user:password@host:3306/name`, or the same with `mariadb:`. Fails with
    /// 22023, in a message without the address.
    pub fn parse(url: &str) -> Result<Config> {
        let url = format!("mysql:{}", url.split_once(':').unwrap_or_default().1);
        let options = Opts::from_url(&url)
            .ok()
            .filter(|it| it.db_name().is_some_and(|name| !name.is_empty()));
        let message = "the address of the database must be mysql://user:password@host:3306/name";
        let options =
            options.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, message))?;
        let options = OptsBuilder::from_opts(options)
            .prefer_socket(false)
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .tcp_keepalive(Some(KEEP_ALIVE))
            .client_found_rows(true);
        Ok(Config {
            options: options.into(),
            shared: Arc::default(),
        })
    }

    pub fn database(&self) -> &str {
        self.options.db_name().unwrap_or_default()
    }

    /// The host and port, or the path of the socket.
    pub fn address(&self) -> String {
        match self.options.socket() {
            Some(path) => path.to_owned(),
            None => format!(
                "{}:{}",
                self.options.ip_or_hostname(),
                self.options.tcp_port()
            ),
        }
    }
}

impl SessionName {
    /// The name of its lock as a literal.
    pub(super) fn lock(self) -> String {
        format!("'pyql session {:016x}'", self.0)
    }
}
