//! The startup phase of a connection: encryption, parameters, authentication
//! and the creation of the session.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use pgwire::messages::response::SslResponse;
use pgwire::messages::startup::{
    Authentication, BackendKeyData, GssEncRequest, NegotiateProtocolVersion, SecretKey, SslRequest,
    Startup,
};
use pyql_auth::audit::{AuditEntry, AuditOutcome};
use pyql_auth::{account, host_rules};
use pyql_base::error::{Error, SqlState};
use pyql_base::limits::{PoolPermit, QuotaUser, watchdog};
use pyql_base::tls::ServerTls;
use pyql_catalog::User;
use pyql_listener::waiting::ConnectionSlot;
use pyql_manager::{GroupServices, Leader, NodeParts, resolve_name};
use pyql_rpc::SessionStream;
use pyql_session::{ClientInfo, Session};
use pyql_types::id::{ClusterId, NodeId};

use super::Server;
use super::authenticate::authenticate;
use super::client_socket::ClientSocket;
use super::connection::Connection;
use super::error::{Stop, put_error, too_many_clients};
use super::frame::put;
use super::introduction::{self, Introduction};
use super::message::MessageReader;
use super::relay::{ClientSlot, Relay};
use super::wire::{Wire, protocol_fatal};

/// Request codes that are sent instead of a protocol version.
const CANCEL_REQUEST: u32 = (1234 << 16) | 5678;
const SSL_REQUEST: u32 = SslRequest::BODY_MAGIC_NUMBER as u32;
const GSS_REQUEST: u32 = GssEncRequest::BODY_MAGIC_NUMBER as u32;

/// The supported protocol versions. 3.1 never existed; 3.2 has longer cancel
/// keys.
const VERSION_3_0: u32 = Startup::PROTOCOL_VERSION_3_0 as u32;
const VERSION_3_2: u32 = Startup::PROTOCOL_VERSION_3_2 as u32;

/// How often, and at which interval, a session is opened at the leader before
/// the client gets an error.
const LEADER_TRIES: u32 = 100;
const LEADER_RETRY: Duration = Duration::from_millis(30);

/// The content of a startup message.
#[derive(Debug, Default, PartialEq)]
struct StartupParameters {
    version: u32,
    user: String,
    database: String,
    settings: Vec<(String, String)>,
    /// Protocol options that the server does not support.
    unknown: Vec<String>,
}

/// The result of the startup phase.
pub(super) enum StartupResult {
    Session(Box<Connection>),
    /// The session is at the node that leads.
    Relayed(Box<Relay>),
    /// This was a cancel request, or the client left.
    Ended,
}

/// How the client's connection is protected.
pub(super) enum Protection {
    Plain,
    /// TLS, with the configuration of its handshake, since the certificate may be reloaded.
    Tls(Arc<ServerTls>),
    /// The client is connected to another node, which has described the connection.
    Told(Introduction),
}

/// Runs the startup phase. On an error, the client is told the reason if it is
/// still connected.
pub(super) async fn start(
    server: &Arc<Server>,
    wire: Wire,
    protection: Protection,
    client: ClientSocket,
    slot: &Arc<ConnectionSlot>,
) -> Result<StartupResult, Stop> {
    let started = start_in_time(server, wire, protection, client, slot);
    tokio::select! {
        biased;
        started = tokio::time::timeout(server.limits.authentication, started) => {
            // Like PostgreSQL, this closes the connection without an error
            // message if the client exceeds the timeout.
            started.unwrap_or(Ok(StartupResult::Ended))
        }
        () = server.parts().stopped.cancelled() => Ok(StartupResult::Ended),
        () = slot.dropped() => Ok(StartupResult::Ended),
    }
}

async fn start_in_time(
    server: &Arc<Server>,
    mut wire: Wire,
    mut protection: Protection,
    client: ClientSocket,
    slot: &Arc<ConnectionSlot>,
) -> Result<StartupResult, Stop> {
    let packet = loop {
        let packet = match wire.startup_packet().await {
            Err(error) => return send_startup_error(wire, error).await,
            Ok(packet) => packet,
        };
        match u32::from_be_bytes([packet[0], packet[1], packet[2], packet[3]]) {
            SSL_REQUEST if matches!(protection, Protection::Plain) => {
                if let Err(error) = wire.is_drained() {
                    return send_startup_error(wire, error).await;
                }
                let tls = server.tls.current();
                wire = encrypt(&tls, wire).await?;
                protection = Protection::Tls(tls);
            }
            SSL_REQUEST | GSS_REQUEST => {
                wire.out.push(SslResponse::BYTE_REFUSE);
                wire.flush().await?;
            }
            // Before version 17, libpq sends these without TLS, whatever the session has.
            CANCEL_REQUEST => {
                cancel(server, &protection, &packet).await;
                wire.close().await?;
                return Ok(StartupResult::Ended);
            }
            _ => break packet,
        }
    };
    slot.heard();
    let mut introduction = protection.introduction(server, &client);
    if let Err(refused) = screen(server, &protection, &mut wire, &packet, &mut introduction).await {
        audit_login(&packet, &introduction, &refused);
        return send_startup_error(wire, refused).await;
    }
    let services = match find_leader(server, &protection, &mut introduction, &packet).await {
        Ok(SessionLocation::Here(services)) => services,
        Ok(SessionLocation::There(session)) => {
            let standing = ClientSlot::LoggingIn(slot.clone(), claimed_user(server, &packet));
            let relay = Relay::new(server, introduction.group, wire, client, standing)
                .with_leader(&introduction, *session);
            return Ok(StartupResult::Relayed(Box::new(relay)));
        }
        Err(error) => return send_startup_error(wire, Stop::Fatal(error)).await,
    };
    match establish(server, &services, &mut wire, &packet, &introduction).await {
        Ok((session, permit, long_keys)) => {
            let registration = server.cancels.register(session.canceller(), long_keys);
            let mut connection = Box::new(Connection::new(
                &services,
                wire,
                session,
                Some(permit),
                registration,
            ));
            if let Protection::Told(introduction) = &protection {
                connection.attach(server, introduction, 0..0).await;
            }
            connection.register(introduction.client);
            connection.greet().await?;
            Ok(StartupResult::Session(connection))
        }
        Err(error) => {
            audit_login(&packet, &introduction, &error);
            send_startup_error(wire, error).await
        }
    }
}

/// Refuses a client of this node that lacks TLS, that the host rules exclude, or that would wake a data
/// cluster without a valid password.
async fn screen(
    server: &Server,
    protection: &Protection,
    wire: &mut Wire,
    packet: &[u8],
    introduction: &mut Introduction,
) -> Result<(), Stop> {
    match protection {
        Protection::Told(_) => return Ok(()),
        Protection::Plain if server.tls.is_required() => return Err(Stop::Fatal(needs_tls())),
        _ => {}
    }
    let named = named_cluster(server, packet).await.map_err(Stop::Fatal)?;
    let catalog = server.parts().logs.node.catalog();
    if let Some(rules) = &server.parts().host_rules {
        let parameters = StartupParameters::decode(packet)?;
        let ClientInfo {
            address,
            is_encrypted,
            ..
        } = introduction.client;
        let unknown = || Stop::Fatal(Error::unavailable("the client's address is unknown"));
        let client = host_rules::Client {
            address: address.ok_or_else(unknown)?.ip(),
            is_encrypted,
            user: &parameters.user,
        };
        let checked = rules.check(&catalog, client, &parameters.database, named);
        checked.map_err(Stop::Fatal)?;
    }
    let cluster = named.and_then(|id| catalog.cluster(id));
    if cluster.is_none_or(|cluster| cluster.group.report.closure.is_none()) {
        return Ok(());
    }
    let parameters = StartupParameters::decode(packet)?;
    parameters.negotiate(wire);
    let user = Box::pin(authenticate(
        server,
        &catalog,
        wire,
        &parameters.user,
        introduction,
    ))
    .await?;
    introduction.authenticated = Some(user.id);
    wire.flush().await
}

fn needs_tls() -> Error {
    let message = "this server accepts only connections with TLS";
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
        .hint("Connect with sslmode=require or verify-full.")
}

/// Logs why a login has failed. A client that disconnects has made no attempt: psql does so to
/// prompt for the password.
fn audit_login(packet: &[u8], introduction: &Introduction, stop: &Stop) {
    let (Stop::Fatal(error) | Stop::Statement(error)) = stop else {
        return;
    };
    let Ok(parameters) = StartupParameters::decode(packet) else {
        return;
    };
    let mut entry = AuditEntry::login(Some(&parameters.user), introduction.client.address);
    entry.database = Some(parameters.database);
    entry.end(AuditOutcome::Refused, Some(error.state().as_str()));
}

/// Cancels a statement. It runs at the leader of its data cluster, or as a read at the client's node.
async fn cancel(server: &Server, protection: &Protection, packet: &[u8]) {
    let key = &packet[4..];
    server.recent_cancels.note(key);
    let (_, is_done) = tokio::join!(
        server.read_cancels.request(key),
        server.cancels.request(key)
    );
    let NodeParts { peers, logs, .. } = server.parts();
    if let (false, false, Some(peers)) = (is_done, matches!(protection, Protection::Told(_)), peers)
    {
        let catalog = logs.node.catalog();
        let is_asked =
            |node: &&NodeId| **node != logs.node.id() && !logs.node.neighbours.is_quiet(**node);
        let others = catalog.nodes.keys().filter(is_asked);
        join_all(others.map(|node| introduction::cancel(peers, *node, packet))).await;
    }
}

/// Where the client's session will be.
enum SessionLocation {
    Here(Arc<GroupServices>),
    There(Box<(NodeId, SessionStream)>),
}

/// Returns the data cluster that a startup message names. If there is none that its user may
/// connect to, the leader of the system group says so, once the client has authenticated.
async fn named_cluster(server: &Server, packet: &[u8]) -> Result<Option<ClusterId>, Error> {
    let node = &server.parts().logs.node;
    node.lease.confirm().await?;
    let catalog = node.catalog();
    let parameters = StartupParameters::decode(packet).ok();
    Ok(parameters.and_then(|parameters| {
        resolve_name(
            &catalog,
            &parameters.database,
            catalog.user_named(&parameters.user)?,
        )
        .ok()
    }))
}

/// The user whom a startup message names, whose password the leader has yet to check.
fn claimed_user(server: &Server, packet: &[u8]) -> QuotaUser {
    let catalog = server.parts().logs.node.catalog();
    let parameters = StartupParameters::decode(packet).ok();
    let user = parameters.and_then(|parameters| catalog.user_named(&parameters.user));
    user.map(|user| catalog.quota_user(user))
        .unwrap_or_default()
}

/// Finds the leader of the client's data cluster, and opens the session there if it is another
/// node. During an election this waits a little.
async fn find_leader(
    server: &Server,
    protection: &Protection,
    introduction: &mut Introduction,
    packet: &[u8],
) -> Result<SessionLocation, Error> {
    let is_relayed = matches!(protection, Protection::Told(_));
    let mut tries = 0;
    loop {
        let cluster = if is_relayed {
            introduction.group
        } else {
            named_cluster(server, packet).await?
        };
        let finder = server.leaders.of(cluster);
        introduction.group = finder.group;
        let error = match finder.find().await {
            Err(error) if error.state() == SqlState::DATABASE_DROPPED && !is_relayed => error,
            Err(error) => return Err(error),
            // A deposed leader would check the password against outdated users.
            Ok(Leader::Here(services)) => match services.group.confirm_lead().await {
                Ok(()) => return Ok(SessionLocation::Here(services)),
                Err(error) if services.group.check_term().is_ok() => return Err(error),
                Err(error) => error,
            },
            Ok(Leader::There(_)) if is_relayed => {
                return Err(Error::unavailable("this node no longer leads"));
            }
            Ok(Leader::There(_)) if server.sessions.is_full() => {
                return Err(too_many_clients());
            }
            Ok(Leader::There(leader)) => {
                let peers = server.parts().peers.as_ref();
                let peers = peers.ok_or_else(|| Error::unavailable("this node works alone"))?;
                let opened = tokio::select! {
                    opened = introduction::open(peers, leader, introduction, packet) => opened,
                    () = finder.replaced(leader) => Err(std::io::Error::other("it was replaced")),
                };
                match opened {
                    Ok(session) => return Ok(SessionLocation::There(Box::new((leader, session)))),
                    Err(error) => {
                        finder.refused(leader);
                        Error::unavailable(format!(
                            "the leader, node {leader}, cannot be reached: {error}"
                        ))
                    }
                }
            }
        };
        if tries == LEADER_TRIES {
            return Err(error);
        }
        tries += 1;
        tokio::time::sleep(LEADER_RETRY).await;
    }
}

impl Protection {
    /// Describes the client's connection for the node that runs its session.
    fn introduction(&self, server: &Server, client: &ClientSocket) -> Introduction {
        let certificate = match self {
            Protection::Told(introduction) => return introduction.clone(),
            Protection::Plain => None,
            Protection::Tls(tls) => tls
                .certificate
                .as_ref()
                .map(|certificate| certificate.to_vec().into()),
        };
        Introduction {
            certificate,
            reader: Some(server.parts().logs.node.id()),
            session: Some(rand::random()),
            client: ClientInfo {
                address: client.addresses().map(|addresses| addresses.0),
                server: client.addresses().map(|addresses| addresses.1),
                is_encrypted: matches!(self, Protection::Tls(_)),
            },
            ..Introduction::default()
        }
    }
}

/// Sends the reason of the failure to the client.
async fn send_startup_error(mut wire: Wire, stop: Stop) -> Result<StartupResult, Stop> {
    if let Stop::Fatal(error) | Stop::Statement(error) = &stop {
        put_error(&mut wire.out, "FATAL", error);
        wire.close().await?;
        wire.linger().await;
    }
    Err(stop)
}

/// Answers an SSLRequest and performs the TLS handshake.
async fn encrypt(tls: &ServerTls, mut wire: Wire) -> Result<Wire, Stop> {
    wire.out.push(SslResponse::BYTE_ACCEPT);
    wire.flush().await?;
    let stream = tls.acceptor.accept(wire.into_stream()).await;
    Ok(Wire::new(Box::new(stream.map_err(Stop::Gone)?)))
}

/// Processes the startup message, authenticates the client and opens the
/// session.
async fn establish(
    server: &Arc<Server>,
    services: &Arc<GroupServices>,
    wire: &mut Wire,
    packet: &[u8],
    introduction: &Introduction,
) -> Result<(Session, PoolPermit, bool), Stop> {
    let parameters = StartupParameters::decode(packet)?;
    let long_keys = parameters.version >= VERSION_3_2;
    if server.sessions.is_full() {
        return Err(Stop::Fatal(too_many_clients()));
    }
    let catalog = services.catalog();
    let user = if let Some(id) = introduction.authenticated {
        let message = "the role was dropped or has lost LOGIN";
        let refused = Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message);
        let user = catalog.users.get(&id).filter(|user| !user.options.no_login);
        user.cloned().ok_or(Stop::Fatal(refused))?
    } else {
        parameters.negotiate(wire);
        authenticate(server, &catalog, wire, &parameters.user, introduction).await?
    };
    check_connection_limit(services, &user)
        .await
        .map_err(Stop::Fatal)?;
    let quota_user = catalog.quota_user(&user);
    let permit = server.session_permit(&quota_user).map_err(Stop::Fatal)?;
    watchdog::set_user(&quota_user.key);
    put(&mut wire.out, &Authentication::Ok);
    let mut session = Session::open(
        services.clone(),
        user,
        &parameters.database,
        &parameters.settings,
    )?;
    let limits = &server.limits;
    session.set_server_value("max_connections", &limits.sessions.to_string());
    let wait_limits = limits.authentication.as_millis();
    session.set_server_value("authentication_timeout", &wait_limits.to_string());
    Ok((session, permit, long_keys))
}

/// Fails with 53300 if a user has as many sessions as its CONNECTION LIMIT allows, on all nodes that
/// answer. As in PostgreSQL, simultaneous logins may exceed the limit, and admins have none.
async fn check_connection_limit(services: &GroupServices, user: &User) -> Result<(), Error> {
    let limit = user.options.connection_limit;
    if account::is_admin(user) {
        return Ok(());
    }
    let Some(limit) = limit else {
        return Ok(());
    };
    Box::pin(services.gather()).await;
    let sessions = services.registry().views_with_reads();
    if sessions
        .iter()
        .filter(|session| session.user == user.name)
        .count()
        >= limit as usize
    {
        let message = format!("too many connections for role \"{}\"", user.name);
        return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, message));
    }
    Ok(())
}

impl Connection {
    /// Sends the settings, the cancel key and ReadyForQuery.
    async fn greet(&mut self) -> Result<(), Stop> {
        self.put_reports();
        let key = BackendKeyData::new(
            self.registration.process,
            SecretKey::Bytes(Bytes::copy_from_slice(&self.registration.secret)),
        );
        put(&mut self.wire.out, &key);
        match self.ready().await {
            // The leadership has moved during the login. `Connection::run` passes the session on.
            Err(Stop::Fatal(_)) if self.must_leave() => Ok(()),
            greeted => greeted,
        }
    }
}

impl StartupParameters {
    fn decode(packet: &[u8]) -> Result<StartupParameters, Stop> {
        let mut reader = MessageReader::new(packet);
        let mut parameters = StartupParameters {
            version: reader.i32()? as u32,
            ..StartupParameters::default()
        };
        let major = parameters.version >> 16;
        let minor = parameters.version & 0xffff;
        if major != 3 {
            return Err(Stop::Fatal(Error::unsupported(format_args!(
                "frontend protocol {major}.{minor}"
            ))));
        }
        let layout =
            || protocol_fatal("invalid startup packet layout: expected terminator as last byte");
        loop {
            let name = reader.terminated().map_err(|_| layout())?;
            if name.is_empty() {
                break;
            }
            let value = reader.terminated().map_err(|_| layout())?;
            parameters.take(&startup_text(name), value)?;
        }
        if !reader.is_empty() {
            return Err(layout());
        }
        if parameters.user.is_empty() {
            return Err(Stop::Fatal(Error::new(
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "no PostgreSQL user name specified in startup packet",
            )));
        }
        if parameters.database.is_empty() {
            parameters.database.clone_from(&parameters.user);
        }
        Ok(parameters)
    }

    fn take(&mut self, name: &str, value: &[u8]) -> Result<(), Stop> {
        match name {
            "user" => self.user = startup_text(value),
            "database" => self.database = startup_text(value),
            "options" => self.settings.extend(options(value)?),
            "replication" => replication(&startup_text(value))?,
            _ if name.starts_with("_pq_.") => self.unknown.push(name.to_owned()),
            _ => self.settings.push((name.to_owned(), startup_text(value))),
        }
        Ok(())
    }

    /// Sends NegotiateProtocolVersion if the version or an option is not
    /// supported.
    fn negotiate(&self, wire: &mut Wire) {
        let spoken = match self.version {
            VERSION_3_0 => VERSION_3_0,
            VERSION_3_2.. => VERSION_3_2,
            _ => VERSION_3_0,
        };
        if spoken != self.version || !self.unknown.is_empty() {
            let unknown = self.unknown.clone();
            put(
                &mut wire.out,
                &NegotiateProtocolVersion::new(spoken as i32, unknown),
            );
        }
    }
}

/// Converts a part of the startup message, which has no declared encoding. A byte that is not UTF-8
/// becomes an escape such as `\xe9`, as PostgreSQL shows it in `application_name`.
fn startup_text(bytes: &[u8]) -> String {
    let parts = bytes.utf8_chunks();
    parts
        .map(|part| format!("{}{}", part.valid(), part.invalid().escape_ascii()))
        .collect()
}

/// Fails for replication connections, and for invalid values of the parameter
/// `replication`.
fn replication(value: &str) -> Result<(), Stop> {
    Err(Stop::Fatal(match value {
        "false" | "off" | "no" | "0" => return Ok(()),
        "true" | "on" | "yes" | "1" | "database" => Error::unsupported("replication"),
        other => Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"replication\": \"{other}\""),
        )
        .hint("Valid values are: \"false\", 0, \"true\", 1, \"database\"."),
    }))
}

/// Parses the parameter `options` like a command line: `-c name=value`,
/// `-cname=value` or `--name=value`. Spaces in values are escaped by a
/// backslash.
fn options(text: &[u8]) -> Result<Vec<(String, String)>, Stop> {
    let mut words = words(text).into_iter();
    let mut settings = Vec::new();
    while let Some(word) = words.next() {
        let setting = if word == "-c" {
            words.next()
        } else {
            let rest = word.strip_prefix("--").or_else(|| word.strip_prefix("-c"));
            rest.map(str::to_owned)
        };
        let setting = setting
            .as_deref()
            .and_then(|setting| setting.split_once('='));
        let Some((name, value)) = setting else {
            return Err(Stop::Fatal(Error::new(
                SqlState::SYNTAX_ERROR,
                format!("invalid command-line argument for server process: {word}"),
            )));
        };
        // As on PostgreSQL's command line, names may have dashes instead of
        // underscores.
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

fn words(text: &[u8]) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<Vec<u8>> = None;
    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            blank if blank.is_ascii_whitespace() => words.extend(word.take()),
            b'\\' => word.get_or_insert_default().extend(bytes.next()),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    words.iter().map(|word| startup_text(word)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &[u8]) -> Result<StartupParameters, String> {
        StartupParameters::decode(&[&VERSION_3_0.to_be_bytes(), body].concat()).map_err(|stop| {
            let (Stop::Fatal(error) | Stop::Statement(error)) = stop else {
                panic!("nobody left");
            };
            error.state().to_string()
        })
    }

    #[test]
    fn startup_packets() {
        let parameters = decode(
            b"user\0ann\0application_name\0x\0options\0-c a=b --work-mem=1\\ 2 -cc=d\0_pq_.x\0\0\0",
        )
        .unwrap();
        assert_eq!(parameters.database, "ann");
        assert_eq!(parameters.unknown, ["_pq_.x"]);
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            parameters.settings,
            [
                pair("application_name", "x"),
                pair("a", "b"),
                pair("work_mem", "1 2"),
                pair("c", "d")
            ]
        );
        for (body, state) in [
            (&b"\0"[..], "28000"),
            (b"user\0ann", "08P01"),
            (b"user\0ann\0", "08P01"),
            (b"user\0ann\0\0x", "08P01"),
            (b"user\0ann\0replication\0database\0\0", "0A000"),
            (b"user\0ann\0options\0-x\0\0", "42601"),
        ] {
            assert_eq!(decode(body).unwrap_err(), state, "{body:?}");
        }
    }
}
