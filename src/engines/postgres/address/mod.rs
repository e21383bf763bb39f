//! What a URL means, by the rules of libpq. No other code takes a PostgreSQL URL apart.
//!
//! pyql is like a libpq without GSSAPI and TLS compression, so their parameters have no effect.
//!
//! Not handled: `sslpassword` decrypts no key.

mod former;
mod security;
#[cfg(test)]
mod tests;
mod url;

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use pyql_base::error::Result;
use pyql_base::platform;
use pyql_db_server::password_file::PasswordFile;

pub use self::former::FormerLocation;
pub(crate) use self::security::{Method, Negotiation, Security, TlsVersion, Wish};
pub use self::url::with_database;
use self::url::{Environment, Parameters, malformed, wrong};

const DEFAULT_PORT: u16 = 5432;

/// The directories of the server's socket in the packages of Linux, and in a build from source.
const PACKAGED_SOCKETS: &str = "/var/run/postgresql";
const BUILT_SOCKETS: &str = "/tmp";

/// The time after which the next host is tried, unless the URL has `connect_timeout`.
pub(crate) const HOST_MAX: Duration = Duration::from_secs(3);

/// Unless the URL says otherwise, a connection is lost after ten seconds without an answer.
const KEEP_ALIVE_IDLE_SECONDS: u32 = 5;
const KEEP_ALIVE_INTERVAL_SECONDS: u32 = 2;
const KEEP_ALIVE_COUNT: u32 = 2;
const USER_TIMEOUT_MILLISECONDS: u32 = 10_000;

/// Where and how to connect.
#[derive(Clone)]
pub(crate) struct Address {
    /// There is at least one.
    pub(crate) hosts: Vec<Host>,
    /// `load_balance_hosts=random`
    pub(crate) is_shuffled: bool,
    pub(crate) target: Target,
    /// The timeout for each address of each host.
    pub(crate) connect_timeout: Option<Duration>,
    /// `None` with `keepalives=0`.
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) security: Security,
    pub(crate) user: String,
    password: Option<Vec<u8>>,
    /// Whether only `PGPASSWORD` or `~/.pgpass` can supply a password.
    pub(crate) is_password_implicit: bool,
    pub(crate) database: String,
    pub(crate) options: Option<String>,
    pub(crate) application_name: Option<String>,
    /// The server checks this name, but sends UTF-8.
    pub(crate) client_encoding: Option<String>,
    /// The caller chooses it, whatever the parameter `replication` says.
    pub(crate) mode: Mode,
    /// The hosts and ports in the form in which agents have stored them.
    pub(crate) stored_hosts: String,
}

/// One entry of the lists `host`, `hostaddr` and `port`.
#[derive(Clone)]
pub(crate) struct Host {
    /// A name, an IP address, or the directory of a Unix socket.
    pub(crate) name: String,
    /// `hostaddr`. With it, the name serves only for TLS and the password file.
    pub(crate) ip: Option<IpAddr>,
    pub(crate) port: u16,
    password_file: Option<PasswordFile>,
}

/// `target_session_attrs`
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

/// The options of a TCP socket. Zero leaves the system's default.
#[derive(Clone, Copy)]
pub(crate) struct KeepAlive {
    pub(crate) idle_seconds: u32,
    pub(crate) interval_seconds: u32,
    pub(crate) count: u32,
    pub(crate) user_timeout_milliseconds: u32,
}

/// The kind of process that serves a connection.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    Ordinary,
    /// A WAL sender, which takes replication commands and simple queries, but no prepared statements.
    Replication,
}

impl Address {
    /// Fails with 22023.
    pub(crate) fn parse(url: &str, environment: Environment<'_>) -> Result<Address> {
        let parameters = Parameters::read(url, environment)?;
        let user = parameters.text("user");
        let user = user.or_else(|| platform::user_name(platform::user_id()));
        let user = user.ok_or_else(|| wrong("the address of the database names no user"))?;
        let hosts = hosts(&parameters)?;
        let seconds = parameters.number("connect_timeout")?;
        let seconds = seconds.filter(|seconds| *seconds > 0);
        let balancing = [("disable", false), ("random", true)];
        let application_name = parameters.get("application_name");
        let mut address = Address {
            is_shuffled: parameters.choice("load_balance_hosts", &balancing)? == Some(true),
            target: target(&parameters, &hosts)?,
            connect_timeout: seconds.map(|seconds| Duration::from_secs(seconds.into())),
            keep_alive: keep_alive(&parameters)?,
            security: Security::of(&parameters)?,
            password: None,
            is_password_implicit: false,
            database: parameters.text("dbname").unwrap_or_else(|| user.clone()),
            user,
            options: parameters.text("options"),
            application_name: application_name.or(parameters.get("fallback_application_name")),
            client_encoding: (parameters.text("client_encoding")).filter(|name| name != "auto"),
            mode: Mode::Ordinary,
            stored_hosts: stored_hosts(&parameters, &hosts),
            hosts,
        };
        address.find_password(&parameters)?;
        Ok(address)
    }

    /// A file that the URL names must have a password, and goes before `PGPASSWORD`. The other files
    /// are not about this server alone, which may need no password.
    fn find_password(&mut self, parameters: &Parameters<'_>) -> Result<()> {
        let is_named = (parameters.given("passfile")).is_some_and(|path| !path.is_empty());
        self.password = match parameters.given("password") {
            Some(password) => (!password.is_empty()).then(|| password.to_vec()),
            None if is_named => None,
            None => parameters.text("password").map(String::into_bytes),
        };
        let path = parameters.text("passfile").map(Into::into);
        let open_file = if path.is_some() {
            PasswordFile::open
        } else {
            PasswordFile::open_shared
        };
        self.is_password_implicit =
            parameters.given("password").is_none() && (self.password.is_some() || path.is_none());
        let path = path.or_else(|| parameters.existing_at_home(".pgpass"));
        let (None, Some(path)) = (&self.password, path) else {
            return Ok(());
        };
        let mut failures = Vec::new();
        for host in &mut self.hosts {
            let open = |name: &str| {
                let login = [name, &host.port.to_string(), &self.database, &self.user];
                open_file(path.clone(), login.map(str::to_owned))
            };
            let opened = match open(&host.name) {
                Err(_) if host.is_socket() => open("localhost"),
                opened => opened,
            };
            match opened {
                Ok(file) => host.password_file = Some(file),
                Err(error) => failures.push(error),
            }
        }
        if is_named && failures.len() == self.hosts.len() {
            return Err(failures.swap_remove(0));
        }
        Ok(())
    }

    /// The given password, or else the one that the password file has now.
    pub(crate) fn password(&self, host: &Host) -> Option<Vec<u8>> {
        let of_file = || Some(host.password_file.as_ref()?.password()?.into_bytes());
        self.password.clone().or_else(of_file)
    }

    /// The timeout for a connection, if the last host gets `usual` and the others do not answer.
    pub(crate) fn time_to_connect(&self, usual: Duration) -> Duration {
        let others = u32::try_from(self.hosts.len() - 1).unwrap_or(u32::MAX);
        let waited = self.connect_timeout.unwrap_or(HOST_MAX);
        let last = usual.max(self.connect_timeout.unwrap_or_default());
        waited.saturating_mul(others).saturating_add(last)
    }
}

impl Host {
    /// Whether the name is the directory of a Unix socket, which is abstract if it begins with `@`.
    pub(crate) fn is_socket(&self) -> bool {
        self.ip.is_none() && self.name.starts_with(['/', '@'])
    }
}

impl fmt::Display for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.name, self.port)
    }
}

fn hosts(parameters: &Parameters<'_>) -> Result<Vec<Host>> {
    let [names, ips, ports] = ["host", "hostaddr", "port"].map(|name| parameters.list(name));
    if !names.is_empty() && !ips.is_empty() && names.len() != ips.len() {
        return Err(wrong("host and hostaddr must have as many entries"));
    }
    let count = names.len().max(ips.len()).max(1);
    if ports.len() > 1 && ports.len() != count {
        return Err(wrong("port must have one entry, or one for each host"));
    }
    let host = |position: usize| {
        let ip = entry(&ips, position).map(str::parse::<IpAddr>).transpose();
        let ip = ip.map_err(|_| wrong("hostaddr must have numeric IP addresses"))?;
        let port = entry(&ports, if ports.len() == 1 { 0 } else { position });
        let port = port.map_or(Some(DEFAULT_PORT), |port| port.trim().parse().ok());
        let name = entry(&names, position).or(entry(&ips, position));
        let host = Host {
            name: name.unwrap_or(default_sockets()).to_owned(),
            ip,
            port: port.filter(|port| *port > 0).ok_or_else(malformed)?,
            password_file: None,
        };
        // Such a name begins with the end of a password, and must not be shown.
        if !host.is_socket() && host.name.contains('@') {
            return Err(malformed());
        }
        Ok(host)
    };
    (0..count).map(host).collect()
}

/// The entry of a list, unless it is missing or empty.
fn entry(list: &[String], position: usize) -> Option<&str> {
    let found = list.get(position).filter(|entry| !entry.is_empty());
    found.map(String::as_str)
}

fn default_sockets() -> &'static str {
    if Path::new(PACKAGED_SOCKETS).is_dir() {
        PACKAGED_SOCKETS
    } else {
        BUILT_SOCKETS
    }
}

/// pyql can do nothing with a standby, so by default it looks for the primary among several hosts.
fn target(parameters: &Parameters<'_>, hosts: &[Host]) -> Result<Target> {
    let words = [
        ("any", Target::Any),
        ("read-write", Target::ReadWrite),
        ("read-only", Target::ReadOnly),
        ("primary", Target::Primary),
        ("standby", Target::Standby),
        ("prefer-standby", Target::PreferStandby),
    ];
    Ok(match parameters.choice("target_session_attrs", &words)? {
        Some(target) => target,
        None if hosts.len() > 1 => Target::Primary,
        None => Target::Any,
    })
}

fn keep_alive(parameters: &Parameters<'_>) -> Result<Option<KeepAlive>> {
    let number = |name, usual| parameters.number(name).map(|given| given.unwrap_or(usual));
    let keep_alive = KeepAlive {
        idle_seconds: number("keepalives_idle", KEEP_ALIVE_IDLE_SECONDS)?,
        interval_seconds: number("keepalives_interval", KEEP_ALIVE_INTERVAL_SECONDS)?,
        count: number("keepalives_count", KEEP_ALIVE_COUNT)?,
        user_timeout_milliseconds: number("tcp_user_timeout", USER_TIMEOUT_MILLISECONDS)?,
    };
    Ok((number("keepalives", 1)? != 0).then_some(keep_alive))
}

fn stored_hosts(parameters: &Parameters<'_>, hosts: &[Host]) -> String {
    let mut ports: Vec<_> = hosts.iter().map(|host| host.port).collect();
    if !parameters.has_authority {
        ports.truncate(parameters.list("port").len());
    }
    stored_form(&parameters.list("host"), &ports)
}

/// An agent finds its identity by this text, such as `[Tcp("db1")] [5432]`, so its form must not change.
fn stored_form(names: &[String], ports: &[u16]) -> String {
    let stored = |name: &String| {
        let kind = if name.starts_with('/') { "Unix" } else { "Tcp" };
        format!("{kind}({name:?})")
    };
    let names: Vec<_> = names.iter().map(stored).collect();
    format!("[{}] {ports:?}", names.join(", "))
}
