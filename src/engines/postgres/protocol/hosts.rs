//! Tries the hosts of an address until one gives a session that suits `target_session_attrs`.
//!
//! As in libpq, a server that refuses the login ends the search, unless it is starting or stopping.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::error::SqlState;
use pyql_base::runtime::{Instant, Runtime};
use pyql_db_server::tls::Encryption;

use super::login::{self, Admission};
use super::socket::{self, CancelKey, Endpoint};
use super::{ClientError, Connection, Result};
use crate::address::{Address, HOST_MAX, Host, Target};

/// The time for which a host that has not answered is tried last.
const SILENT_MAX: Duration = Duration::from_secs(60);

/// When hosts have last failed to answer. The parts of a process parse the same URL separately and open
/// many connections, each of which would wait for a frozen first host.
static SILENT: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Asks for what servers report at the login from version 14 on.
const KIND_OF_SESSION: &str =
    "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')";

/// A session that the server has admitted.
enum Reached {
    Suitable(Connection),
    /// With what the session is not.
    Unsuitable(Connection, &'static str),
}

pub(super) async fn connect(address: &Address, runtime: &Runtime) -> Result<Connection> {
    let hosts = in_order(address, runtime);
    let mut fallback = None;
    let mut refusal = None;
    let mut causes = Vec::new();
    for (position, host) in hosts.iter().enumerate() {
        let has_next = position + 1 < hosts.len();
        let limit = address.connect_timeout.or(has_next.then_some(HOST_MAX));
        match noting_silence(host, runtime, reach_host(address, host, limit, runtime)).await {
            Ok(Reached::Suitable(connection)) => return Ok(connection),
            Ok(Reached::Unsuitable(connection, _)) if address.target == Target::PreferStandby => {
                fallback.get_or_insert(connection);
            }
            Ok(Reached::Unsuitable(_, wanted)) => causes.push(format!("{host}: not {wanted}")),
            Err(ClientError::Network(cause)) => causes.push(format!("{host}: {cause}")),
            Err(error) if error.state() == Some(SqlState::CANNOT_CONNECT_NOW) => {
                refusal.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    let unreached = || ClientError::Network(format!("cannot connect to {}", causes.join("; ")));
    fallback.ok_or_else(|| refusal.unwrap_or_else(unreached))
}

fn in_order<'a>(address: &'a Address, runtime: &Runtime) -> Vec<&'a Host> {
    let mut hosts: Vec<_> = address.hosts.iter().collect();
    if address.is_shuffled {
        hosts.sort_by_cached_key(|_| runtime.random_u64());
    }
    let mut silent = SILENT.lock();
    silent.retain(|_, since| runtime.now().since(*since) < SILENT_MAX);
    hosts.sort_by_key(|host| silent.contains_key(&key_of(host)));
    hosts
}

fn key_of(host: &Host) -> String {
    format!("{host} {:?}", host.ip)
}

/// Notes a slow host while the attempt still runs, since the caller may give up before its end.
async fn noting_silence(
    host: &Host,
    runtime: &Runtime,
    attempt: impl Future<Output = Result<Reached>>,
) -> Result<Reached> {
    let mut attempt = std::pin::pin!(attempt);
    let reached = match runtime.timeout(HOST_MAX, &mut attempt).await {
        Ok(reached) => reached,
        Err(_) => {
            note_silence(host, runtime);
            attempt.await
        }
    };
    if reached.is_ok() {
        SILENT.lock().remove(&key_of(host));
    }
    reached
}

fn note_silence(host: &Host, runtime: &Runtime) {
    SILENT.lock().insert(key_of(host), runtime.now());
}

/// Tries each IP address of a host, each for the time `limit`.
async fn reach_host(
    address: &Address,
    host: &Host,
    limit: Option<Duration>,
    runtime: &Runtime,
) -> Result<Reached> {
    let mut endpoints = within(limit, host, runtime, socket::endpoints(host)).await?;
    if address.is_shuffled {
        endpoints.sort_by_cached_key(|_| runtime.random_u64());
    }
    let mut failure = ClientError::Network("the name has no address".to_owned());
    for endpoint in &endpoints {
        let attempt = Box::pin(reach(address, host, endpoint, runtime));
        match within(limit, host, runtime, attempt).await {
            Err(error @ ClientError::Network(_)) => failure = error,
            reached => return reached,
        }
    }
    Err(failure)
}

async fn within<T>(
    limit: Option<Duration>,
    host: &Host,
    runtime: &Runtime,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(limit) = limit else {
        return work.await;
    };
    runtime.timeout(limit, work).await.unwrap_or_else(|_| {
        note_silence(host, runtime);
        Err(ClientError::Network("it does not answer".to_owned()))
    })
}

async fn reach(
    address: &Address,
    host: &Host,
    endpoint: &Endpoint,
    runtime: &Runtime,
) -> Result<Reached> {
    let admission = enter(address, host, endpoint).await?;
    let cancel_key = CancelKey {
        endpoint: endpoint.clone(),
        encryption: admission.encryption,
        process: admission.process,
        secret: admission.secret,
    };
    let connection = Connection::new(admission.wire, cancel_key, runtime);
    let reported = admission.is_standby.zip(admission.is_read_only);
    let (is_standby, is_read_only) = match reported {
        _ if address.target == Target::Any => return Ok(Reached::Suitable(connection)),
        Some((is_standby, by_default)) => (is_standby, is_standby || by_default),
        None => {
            let rows = connection.query(KIND_OF_SESSION).await?;
            let row = rows.first().ok_or_else(ClientError::unexpected)?;
            (row.text(0)? == Some("t"), row.text(1)? == Some("on"))
        }
    };
    let wanted = match address.target {
        Target::Any => None,
        Target::ReadWrite => is_read_only.then_some("writable"),
        Target::ReadOnly => (!is_read_only).then_some("read-only"),
        Target::Primary => is_standby.then_some("a primary"),
        Target::Standby | Target::PreferStandby => (!is_standby).then_some("a standby"),
    };
    Ok(match wanted {
        None => Reached::Suitable(connection),
        Some(wanted) => Reached::Unsuitable(connection, wanted),
    })
}

/// Logs in. With `sslmode=allow` and `prefer`, a second attempt makes the other choice about TLS.
async fn enter(address: &Address, host: &Host, endpoint: &Endpoint) -> Result<Admission> {
    let encryption = address.security.tls.encryption;
    let (first, used) = match socket::open(address, endpoint, encryption).await {
        Ok(opened) => {
            let used = opened.encryption;
            match login::log_in(opened, address, host).await {
                Err(error) if is_not_admitted(&error) => (error, used),
                Err(error @ ClientError::Tls(_)) => (error, used),
                entered => return entered,
            }
        }
        Err(error @ ClientError::Tls(_)) => (error, Encryption::Required),
        Err(error) => return Err(error),
    };
    let other = match (encryption, used) {
        (Encryption::Allowed, _) if !host.is_socket() => Encryption::Preferred,
        (Encryption::Preferred, Encryption::Required) => Encryption::Disabled,
        _ => return Err(first),
    };
    let opened = socket::open(address, endpoint, other).await?;
    match login::log_in(opened, address, host).await {
        Err(second) if is_not_admitted(&second) || second.is_mismatch() => Err(first),
        entered => entered,
    }
}

/// Whether `pg_hba.conf` does not admit this kind of connection.
fn is_not_admitted(error: &ClientError) -> bool {
    error.state() == Some(SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}
