//! The address of a database, and the state that an agent's connections to it share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use mysql_async::{ClientIdentity, Conn, DriverError, Opts, OptsBuilder, SslOpts};
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::tls::client::Verification;
use pyql_db_server::password_file::PasswordFile;
use pyql_db_server::tls::{ClientTls, Encryption, TlsParameters};
use pyql_source::shard::Shard;
use pyql_types::id::Term;
use tokio::sync::RwLock;

/// The time without traffic after which TCP checks a connection.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The largest message of the protocol. The server sends rows beyond its own limit.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// The parameters of a URL that the driver reads.
const OF_DRIVER: &[&str] = &[
    "built_in_roots",
    "compression",
    "enable_cleartext_plugin",
    "require_ssl",
    "secure_auth",
    "socket",
    "stmt_cache_size",
    "tcp_nodelay",
    "verify_ca",
    "verify_identity",
];

/// The server's errors for a refused login, and for a connection that needs TLS.
const NOT_ADMITTED: [u16; 2] = [1045, 3159];

/// The host for which `verify-ca` asks. The driver skips the check of the name only if the message
/// of rustls has this word, and that message quotes the host. The issuer is checked before.
const ANY_HOST: &str = "NotValidForName";

/// The address of a database, with user and password.
#[derive(Clone)]
pub struct Config {
    pub(super) options: Opts,
    /// The part of a source that connections work with.
    pub shard: Shard,
    /// The [term](pyql_db_server::term) with which each session claims the database, if any.
    pub term: Option<Term>,
    tls: ClientTls,
    password_file: Option<PasswordFile>,
    pub(super) shared: Arc<SessionDirectory>,
}

/// The state that the sessions of an agent share, to find each other on the server.
#[derive(Default)]
pub(super) struct SessionDirectory {
    /// The session that wrote last. The server may not know yet that its connection is lost.
    pub(super) writer: Mutex<Option<SessionName>>,
    /// The sessions that have snapshots, and with them locks on the definitions of tables.
    pub(super) snapshots: Mutex<BTreeSet<SessionName>>,
    /// The readers that were last dropped during a statement. The server may not notice that before
    /// it has a row to send, and keeps their locks until then.
    pub(super) abandoned: Mutex<VecDeque<SessionName>>,
    /// Shared while a snapshot is opened, and exclusive while tables are changed.
    pub(super) tables: RwLock<()>,
    pub(super) prepared: Mutex<super::xa::PreparedTransactions>,
    pub(super) fills: Mutex<Fills>,
    pub(super) trigger_error: Mutex<super::trigger_error::TriggerError>,
    /// Whether the log already says that triggers cannot be created.
    pub(super) has_warned_of_triggers: AtomicBool,
    /// Whether the server had no TLS at the last attempt. The driver learns that only by giving up
    /// a connection, which the server logs and counts against the host.
    lacks_tls: AtomicBool,
}

/// The value that a source's older rows have in each new column, by the names of the table and the
/// column. It is the text that the server prints, or `None` for NULL.
pub(super) type Fills = BTreeMap<(String, String), Option<String>>;

/// A random name of a session, which holds a lock of this name. The server's own numbers
/// are used again after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionName(pub(super) u64);

impl Config {
    /// Parses `mysql://user:password@host:3306/name`, or the same with `mariadb:`. Fails with
    /// 22023, in a message without the address.
    pub fn parse(url: &str) -> Result<Config> {
        let (mut parameters, url) = TlsParameters::split(url, OF_DRIVER)?;
        let url = format!("mysql:{}", url.split_once(':').unwrap_or_default().1);
        let options = Opts::from_url(&url)
            .ok()
            .filter(|options| options.db_name().is_some_and(|name| !name.is_empty()));
        let message = "the address of the database must be mysql://user:password@host:3306/name";
        let options =
            options.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, message))?;
        if let Some(asked) = options.ssl_opts() {
            if parameters.mode.is_some() {
                let message = "the address of the database has both sslmode and require_ssl";
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            let mode = match (asked.accept_invalid_certs(), asked.skip_domain_validation()) {
                (true, _) => "require",
                (false, true) => "verify-ca",
                (false, false) => "verify-full",
            };
            parameters.mode = Some(mode.to_owned());
            if mode == "verify-full" && !asked.disable_built_in_roots() {
                parameters.roots.get_or_insert("system".to_owned());
            }
        }
        let password_file = match parameters.password_file.take() {
            Some(path) if options.pass().is_none() => {
                Some(PasswordFile::open(path.into(), login_of(&options))?)
            }
            _ => None,
        };
        let mut tls = parameters.resolve(None)?;
        if options.socket().is_some() {
            // The driver has no TLS on a Unix socket.
            tls.encryption = Encryption::Disabled;
        }
        let options = OptsBuilder::from_opts(options)
            .ssl_opts(None::<SslOpts>)
            .prefer_socket(false)
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .tcp_keepalive(Some(KEEP_ALIVE))
            .client_found_rows(true);
        Ok(Config {
            options: options.into(),
            shard: Shard::FIRST,
            term: None,
            tls,
            password_file,
            shared: Arc::default(),
        })
    }

    /// Opens a connection. With `allow` and `prefer`, a second attempt uses the opposite TLS mode
    /// if the server has refused the first.
    pub(super) async fn connect(&self) -> mysql_async::Result<Conn> {
        let plain = || log_in(self.options_with_password());
        let lacks_tls = self.shared.lacks_tls.load(Ordering::Relaxed);
        match self.tls.encryption {
            Encryption::Disabled => plain().await,
            Encryption::Required => self.connect_with_tls().await,
            Encryption::Preferred if !lacks_tls => match self.connect_with_tls().await {
                // A server that has answered the login has no objection to TLS.
                Err(error) if error.is_fatal() => match plain().await {
                    Err(second) if is_not_admitted(&second) && !is_without_tls(&error) => {
                        Err(error)
                    }
                    connected => connected,
                },
                connected => connected,
            },
            Encryption::Preferred | Encryption::Allowed => match plain().await {
                Err(error) if is_not_admitted(&error) => match self.connect_with_tls().await {
                    Err(second) if is_without_tls(&second) => Err(error),
                    connected => connected,
                },
                connected => connected,
            },
        }
    }

    async fn connect_with_tls(&self) -> mysql_async::Result<Conn> {
        pyql_base::tls::install_provider();
        let mut tls = match self.tls.verification.roots() {
            None => SslOpts::default().with_danger_accept_invalid_certs(true),
            Some(roots) => {
                let roots = roots.read();
                let roots = roots.map_err(|error| mysql_async::Error::Other(error.into()))?;
                SslOpts::default()
                    .with_disable_built_in_roots(true)
                    .with_root_certs(roots.iter().map(|root| root.to_vec().into()).collect())
            }
        };
        if let Verification::Issuer(_) = self.tls.verification {
            tls = tls
                .with_danger_skip_domain_validation(true)
                .with_danger_tls_hostname_override(Some(ANY_HOST));
        }
        let identity = self.tls.certificate.clone();
        let identity =
            identity.map(|own| ClientIdentity::new(own.certificate.into(), own.key.into()));
        let options = self
            .options_with_password()
            .ssl_opts(tls.with_client_identity(identity));
        let connected = log_in(options).await;
        let lacks_tls = connected.as_ref().is_err_and(is_without_tls);
        self.shared.lacks_tls.store(lacks_tls, Ordering::Relaxed);
        connected
    }

    fn options_with_password(&self) -> OptsBuilder {
        OptsBuilder::from_opts(self.options.clone()).pass(self.login().1)
    }

    /// The name of the database in the URL.
    pub fn database(&self) -> &str {
        self.options.db_name().unwrap_or_default()
    }

    /// The user, and the password that the URL or its password file has now.
    pub fn login(&self) -> (Option<&str>, Option<String>) {
        let password = match &self.password_file {
            Some(file) => file.password(),
            None => self.options.pass().map(str::to_owned),
        };
        (self.options.user(), password)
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

/// Connects and logs in. The driver panics if PARSEC has no password, or if a password is too long for
/// the server's RSA key. Only the server's answer tells whether either is needed.
async fn log_in(options: OptsBuilder) -> mysql_async::Result<Conn> {
    let connected = AssertUnwindSafe(Conn::new(options)).catch_unwind().await;
    connected.unwrap_or_else(|_| {
        let message =
            "the account's authentication plugin needs a password, or TLS for one so long";
        Err(mysql_async::Error::Other(message.into()))
    })
}

/// The host, port, database and user by which a password file is searched.
fn login_of(options: &Opts) -> [String; 4] {
    let port = options.tcp_port().to_string();
    let names = [
        Some(options.ip_or_hostname()),
        Some(&port),
        options.db_name(),
        options.user(),
    ];
    names.map(|name| name.unwrap_or_default().to_owned())
}

fn is_without_tls(error: &mysql_async::Error) -> bool {
    matches!(
        error,
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer)
    )
}

fn is_not_admitted(error: &mysql_async::Error) -> bool {
    matches!(error, mysql_async::Error::Server(found) if NOT_ADMITTED.contains(&found.code))
}

impl SessionName {
    /// The name of the session's lock as a literal.
    pub(super) fn lock(self) -> String {
        format!("'pyql session {:016x}'", self.0)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::errors::storage_error;

    /// Sends a packet, and returns the client's answer.
    async fn exchange(
        stream: &mut TcpStream,
        number: u8,
        packet: &[u8],
    ) -> std::io::Result<Vec<u8>> {
        let header = packet.len() as u32 | u32::from(number) << 24;
        stream
            .write_all(&[&header.to_le_bytes(), packet].concat())
            .await?;
        let mut answer = vec![0; stream.read_u32_le().await? as usize & 0xff_ffff];
        stream.read_exact(&mut answer).await.map(|_| answer)
    }

    /// Asks a client to log in with a plugin, and then denies it, with the length of its proof.
    async fn deny(mut stream: TcpStream, plugin: &str) -> std::io::Result<Vec<u8>> {
        let greeting = [
            b"\x0a11.8.2-MariaDB\0\x01\0\0\x0012345678\0\xfe\xf7\x2d\x02\0\xff\x01\x15".as_slice(),
            &[0; 10],
            b"123456789012\0mysql_native_password\0",
        ];
        exchange(&mut stream, 0, &greeting.concat()).await?;
        let switch = [b"\xfe", plugin.as_bytes(), b"\0", &[7; 32]].concat();
        let mut proof = exchange(&mut stream, 2, &switch).await?;
        let mut number = 4;
        if plugin == "parsec" {
            proof = exchange(
                &mut stream,
                number,
                &[b"\x01P\0".as_slice(), &[9; 18]].concat(),
            )
            .await?;
            number += 2;
        }
        let denial = format!("#28000denied {} bytes", proof.len());
        exchange(
            &mut stream,
            number,
            &[b"\xff\x15\x04", denial.as_bytes()].concat(),
        )
        .await
    }

    #[tokio::test]
    async fn each_authentication_plugin_answers_or_is_refused() {
        let cases = [
            ("client_ed25519", ":secret", "", "denied 64 bytes"),
            ("client_ed25519", "", "", "denied 0 bytes"),
            ("parsec", ":secret", "", "denied 96 bytes"),
            ("parsec", "", "", "needs a password"),
            ("caching_sha2_password", ":secret", "", "denied 32 bytes"),
            (
                "mysql_clear_password",
                ":secret",
                "",
                "enable_cleartext_plugin=true",
            ),
            (
                "mysql_clear_password",
                ":secret",
                "&enable_cleartext_plugin=true",
                "denied 7 bytes",
            ),
            ("mysql_old_password", ":secret", "", "mysql_old_password"),
            (
                "dialog",
                ":secret",
                "",
                "plugin \"dialog\", which pyql lacks",
            ),
            ("sha256_password", ":secret", "", "which pyql lacks"),
            ("unheard_of", "", "", "which pyql lacks"),
        ];
        for (plugin, password, parameters, expected) in cases {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let url = format!("mysql://app{password}@{address}/shop?sslmode=disable{parameters}");
            let config = Config::parse(&url).unwrap();
            let _server = pyql_base::runtime::Runtime::real().spawn("test", async move {
                deny(listener.accept().await?.0, plugin).await
            });
            let message = storage_error(config.connect().await.unwrap_err()).to_string();
            assert!(message.contains(expected), "{plugin}: {message}");
        }
    }
}
