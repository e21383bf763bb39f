//! A client for the replication mode of the protocol, which the driver does not have.
//!
//! Source: PostgreSQL's documentation, "Streaming Replication Protocol".

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postgres_protocol::authentication::{md5_hash, sasl};
use postgres_protocol::message::frontend;
use pyql_base::error::SqlState;
use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Result;
use pyql_db_server::tls::Encryption;
use pyql_engine::StorageError;
use pyql_engine::source::message::Position;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::config::{ChannelBinding, Host};
use tokio_rustls::TlsConnector;

use super::connection::FORMATS;
use crate::Config;
use crate::errors::{reason, state_named};
use crate::pipeline::Socket;

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The timeout for the transactions that are open when a slot is created.
const SLOT_MAX: Duration = Duration::from_secs(3600);

/// The size of the largest message, which has a row.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The room in bytes that each read has at least.
const READ_BYTES: usize = 64 << 10;

pub(super) struct Replication {
    socket: Box<dyn Socket>,
    received: BytesMut,
    runtime: Runtime,
}

/// A message of a running stream.
pub(super) enum Streamed {
    /// A message of the output plugin.
    Data(Bytes),
    /// The server has read its log up to this offset.
    KeepAlive(u64),
}

fn broken(error: io::Error) -> StorageError {
    StorageError::failed(format!("replication connection: {error}"))
}

pub(super) fn malformed() -> StorageError {
    StorageError::failed("PostgreSQL has sent a message that cannot be read")
}

impl Replication {
    pub(super) async fn connect(config: &Config, runtime: &Runtime) -> Result<Replication> {
        let with = async |is_encrypted| -> Result<Replication> {
            let socket = open(config, is_encrypted).await.map_err(broken)?;
            let mut replication = Replication {
                socket,
                received: BytesMut::new(),
                runtime: runtime.clone(),
            };
            replication.log_in(config).await?;
            replication
                .query(&format!(
                    "{FORMATS}; SET idle_in_transaction_session_timeout = 0; SET lock_timeout = 0"
                ))
                .await?;
            Ok(replication)
        };
        let connected = async {
            let encryption = config.tls.encryption;
            let first = matches!(encryption, Encryption::Preferred | Encryption::Required);
            match with(first).await {
                Err(error) if matches!(encryption, Encryption::Preferred | Encryption::Allowed) => {
                    let is_of_server = error.code().is_some();
                    with(!first)
                        .await
                        .map_err(|second| if is_of_server { error } else { second })
                }
                connected => connected,
            }
        };
        let connected = runtime.timeout(CONNECT_MAX, Box::pin(connected)).await;
        connected.map_err(|_| StorageError::failed("PostgreSQL does not answer"))?
    }

    async fn log_in(&mut self, config: &Config) -> Result<()> {
        let driver = &config.driver;
        if driver.get_channel_binding() == ChannelBinding::Require {
            return Err(StorageError::failed(reason(
                "channel_binding=require is not supported for replication",
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            )));
        }
        let user = driver.get_user().unwrap_or_default();
        let password = &config.password().unwrap_or_default()[..];
        let parameters = [
            ("user", user),
            ("database", driver.get_dbname().unwrap_or(user)),
            ("replication", "database"),
            ("application_name", "pyql"),
            ("client_encoding", "UTF8"),
        ];
        self.send(|out| frontend::startup_message(parameters, out))
            .await?;
        let mut scram = sasl::ScramSha256::new(password, sasl::ChannelBinding::unsupported());
        loop {
            let (tag, mut body) = self.receive().await?;
            match (tag, body.try_get_u32().ok()) {
                (b'Z', _) => return Ok(()),
                (b'R', Some(3)) => {
                    self.send(|out| frontend::password_message(password, out))
                        .await?
                }
                (b'R', Some(5)) => {
                    let hash = md5_hash(
                        user.as_bytes(),
                        password,
                        body[..].try_into().map_err(|_| malformed())?,
                    );
                    self.send(|out| frontend::password_message(hash.as_bytes(), out))
                        .await?;
                }
                (b'R', Some(10)) => {
                    self.send(|out| {
                        frontend::sasl_initial_response(sasl::SCRAM_SHA_256, scram.message(), out)
                    })
                    .await?
                }
                (b'R', Some(11)) => {
                    scram.update(&body).map_err(broken)?;
                    self.send(|out| frontend::sasl_response(scram.message(), out))
                        .await?;
                }
                (b'R', Some(12)) => scram.finish(&body).map_err(broken)?,
                (b'R', Some(1..)) => {
                    return Err(StorageError::failed(reason(
                        "the server asks for an unknown kind of login",
                        SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    )));
                }
                _ => {}
            }
        }
    }

    /// Returns the server's identity and the end of its log.
    pub(super) async fn identify(&mut self) -> Result<Position> {
        match &self.query("IDENTIFY_SYSTEM").await?[..] {
            [origin, _, end, ..] => Ok(Position {
                origin: origin.clone(),
                offset: offset_of(end)?,
            }),
            _ => Err(malformed()),
        }
    }

    /// Returns an offset and the name of a snapshot that has all transactions before it. The snapshot
    /// can be imported until this connection is used or closed.
    ///
    /// It waits for the open transactions of the server, each for `lock_timeout` unless that is zero.
    pub(super) async fn export_snapshot(
        &mut self,
        lock_timeout: Duration,
    ) -> Result<(u64, String)> {
        let setting = format!("SET lock_timeout = {}", lock_timeout.as_millis());
        self.query(&setting).await?;
        let random = self.runtime.random_u64();
        let sql = format!(
            "CREATE_REPLICATION_SLOT pyql_snapshot_{random:x} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        );
        let created = self
            .runtime
            .clone()
            .timeout(SLOT_MAX, self.query(&sql))
            .await;
        match &created
            .map_err(|_| StorageError::failed("a transaction of the server stays open"))??[..]
        {
            [_, offset, name, ..] => Ok((offset_of(offset)?, name.clone())),
            _ => Err(malformed()),
        }
    }

    /// Starts the stream of the transactions that commit at or after an offset.
    pub(super) async fn start(&mut self, slot: &str, publication: &str, from: u64) -> Result<()> {
        let sql = format!(
            "START_REPLICATION SLOT {slot} LOGICAL {:X}/{:X} (proto_version '1', publication_names '{publication}')",
            from >> 32,
            from as u32
        );
        self.send(|out| frontend::query(&sql, out)).await?;
        while self.receive().await?.0 != b'W' {}
        Ok(())
    }

    /// Waits for a message of the stream. Nothing is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Result<Streamed> {
        const HEADER_BYTES: usize = 24;
        loop {
            let (tag, mut body) = self.receive().await?;
            match (tag, body.try_get_u8()) {
                (b'd', Ok(b'w')) if body.len() > HEADER_BYTES => {
                    return Ok(Streamed::Data(body.slice(HEADER_BYTES..)));
                }
                (b'd', Ok(b'k')) => {
                    return body
                        .try_get_u64()
                        .map(Streamed::KeepAlive)
                        .map_err(|_| malformed());
                }
                (b'N' | b'S', _) => {}
                _ => return Err(StorageError::failed("PostgreSQL has ended the stream")),
            }
        }
    }

    /// Lets the server forget its log before `logged`, and asks it how far it has read.
    ///
    /// A server that shuts down waits until its client has flushed all that was sent, or has
    /// received it if the client reports no flushed offset. So a second update reports none. That
    /// also keeps the server from choosing pyql as a synchronous standby.
    pub(super) async fn acknowledge(&mut self, logged: u64, received: u64) -> Result<()> {
        let update = |flushed: u64, wants_reply: bool, out: &mut BytesMut| {
            let mut update = vec![b'r'];
            for field in [received, flushed, logged, 0] {
                update.put_u64(field);
            }
            update.push(u8::from(wants_reply));
            frontend::CopyData::new(&update[..]).map(|message| message.write(out))
        };
        self.send(|out| {
            update(logged, false, out)?;
            update(0, true, out)
        })
        .await
    }

    /// Runs a command, and returns the values of its last row.
    async fn query(&mut self, sql: &str) -> Result<Vec<String>> {
        self.send(|out| frontend::query(sql, out)).await?;
        let mut values = Vec::new();
        loop {
            match self.receive().await? {
                (b'Z', _) => return Ok(values),
                (b'D', mut row) => {
                    values.clear();
                    for _ in 0..row.try_get_u16().map_err(|_| malformed())? {
                        let length = row.try_get_i32().map_err(|_| malformed())?.max(0) as usize;
                        values.push(
                            String::from_utf8_lossy(row.get(..length).ok_or_else(malformed)?)
                                .into_owned(),
                        );
                        row.advance(length);
                    }
                }
                _ => {}
            }
        }
    }

    async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut bytes = BytesMut::new();
        write(&mut bytes).map_err(broken)?;
        self.socket.write_all(&bytes).await.map_err(broken)?;
        self.socket.flush().await.map_err(broken)
    }

    /// Returns the tag and the body of the next message, unless that is an error.
    async fn receive(&mut self) -> Result<(u8, Bytes)> {
        loop {
            if let Some(&[tag, a, b, c, d]) = self.received.first_chunk() {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
                    return Err(malformed());
                }
                if self.received.len() > length {
                    let body = self.received.split_to(length + 1).freeze().slice(5..);
                    return if tag == b'E' {
                        Err(server_error(&body))
                    } else {
                        Ok((tag, body))
                    };
                }
            }
            self.received.reserve(READ_BYTES);
            if self
                .socket
                .read_buf(&mut self.received)
                .await
                .map_err(broken)?
                == 0
            {
                return Err(broken(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }
}

fn server_error(body: &[u8]) -> StorageError {
    let field = |code: u8| {
        let found = body
            .split(|byte| *byte == 0)
            .find_map(|field| field.strip_prefix(&[code]));
        String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
    };
    StorageError::failed(reason(&field(b'M'), state_named(&field(b'C'))))
}

/// Reads `16/B374D848`.
fn offset_of(text: &str) -> Result<u64> {
    let half = |digits: &str| u64::from_str_radix(digits, 16).map_err(|_| malformed());
    let (high, low) = text.split_once('/').ok_or_else(malformed)?;
    Ok(half(high)? << 32 | half(low)?)
}

/// Connects to the first host of an address.
async fn open(config: &Config, is_encrypted: bool) -> io::Result<Box<dyn Socket>> {
    let driver = &config.driver;
    let port = driver.get_ports().first().copied().unwrap_or(5432);
    let address = driver.get_hostaddrs().first().map(ToString::to_string);
    let name = match (driver.get_hosts().first(), &address) {
        (Some(Host::Unix(directory)), None) => {
            return Ok(Box::new(
                UnixStream::connect(directory.join(format!(".s.PGSQL.{port}"))).await?,
            ));
        }
        (Some(Host::Tcp(name)), _) | (_, Some(name)) => name.clone(),
        (None, None) => return Err(io::Error::other("the address has no host")),
    };
    let mut socket = TcpStream::connect((address.as_deref().unwrap_or(&name), port)).await?;
    socket.set_nodelay(true)?;
    if !is_encrypted {
        return Ok(Box::new(socket));
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    if socket.read_u8().await? != b'S' {
        return Err(io::Error::other("the server has no TLS"));
    }
    let tls = config.tls.client().map_err(io::Error::other)?;
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    Ok(Box::new(
        TlsConnector::from(Arc::new(tls))
            .connect(name, socket)
            .await?,
    ))
}
