//! The connections to the agent beside a database.
//!
//! They use mutual TLS; see [`pyql_rpc::keys`].

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use pyql_base::limits::NodeLimits;
use pyql_base::tls::tls_error;
use pyql_catalog::group::{Format, UPGRADE_HINT};
use pyql_catalog::{Agent, Catalog};
use pyql_endpoint::Fault;
use pyql_endpoint::channel::{Channel, PROTOCOL};
use pyql_endpoint::message::{
    CallResult, FORMAT_HEADER, KEY_ROTATIONS, PAIRING_KEY, PATH, format_in,
};
use pyql_rpc::joining;
use pyql_rpc::joining::AnyError;
use pyql_rpc::keys::{CallerKeys, ExpectedPeer, with_tls};
use reqwest::header::{CONNECTION, UPGRADE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Upgraded};
use uuid::Uuid;

use super::bounds;
use super::forwarding::ForwardingCharge;
use super::in_process::{self, InProcessAgent};
use super::resolver::{Admits, FORBIDDEN, Resolver, literal};

/// The timeout for connecting to an agent, including the TLS handshake.
pub const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Longer answers are read only while the node has memory for decoding them, too.
const LARGE_ANSWER_BYTES: usize = 2 << 20;

/// The number of times that a call is sent again because the agent has changed the key that
/// it accepts: it may be released and then paired.
const RESENDS_MAX: usize = 2;

/// Tells whether an agent has joined. Only a joined agent is paired.
type HasJoined = Box<dyn Fn(&Agent) -> bool + Send + Sync>;

/// Returns this node's catalog, which has the cluster keys.
type CurrentCatalog = Box<dyn Fn() -> Arc<Catalog> + Send + Sync>;

/// The HTTPS client and the idle channels for one agent.
pub struct AgentTransport {
    target: ArcSwap<Target>,
    catalog: CurrentCatalog,
    has_joined: HasJoined,
    admits: Admits,
    pub(super) database: Option<Uuid>,
    limits: Arc<NodeLimits>,
    /// The idle channels: at most as many as were in use at once.
    channels: Mutex<Vec<Channel<Upgraded>>>,
    /// Whether even an agent in this process is called over the network.
    needs_network: bool,
    /// The format that the agent's last answer has named, on any route. It outlasts a change of the
    /// target, since that must not make an upgraded agent look old in the middle of a repair.
    format: AtomicU32,
}

/// An agent, and the client for its address and token.
struct Target {
    agent: Agent,
    client: reqwest::Client,
    url: reqwest::Url,
    keys: Arc<CallerKeys>,
    /// The version of the cluster keys from which `keys` derive.
    key_version: u64,
    /// The number of completed rotations at that version.
    rotations: u64,
    /// The agent, once it was found in this process.
    in_process: OnceLock<Arc<dyn InProcessAgent>>,
    /// Whether the agent has answered a request with these keys.
    has_sent_keys: AtomicBool,
}

impl Target {
    fn new(agent: Agent, catalog: &Catalog, admits: &Admits) -> Result<Target, AnyError> {
        let url = reqwest::Url::parse(&format!("http://{}{PATH}", agent.address))?;
        let server = ExpectedPeer::issuer_of(&agent.token).unwrap_or(ExpectedPeer::Nobody);
        let secrets = catalog
            .token_key
            .iter()
            .chain(catalog.key_rotation.other_keys());
        let keys = CallerKeys::new(&agent.token, secrets.map(|secret| &*secret.0))?;
        let client = joining::builder(CONNECT_MAX)
            .dns_resolver(Resolver(admits.clone()))
            .https_only(true)
            .tls_backend_preconfigured(server.client(Some(keys.clone()))?)
            .build()?;
        Ok(Target {
            agent,
            client,
            url: with_tls(url).ok_or("the address has no host")?,
            keys,
            key_version: catalog.key_rotation.version,
            rotations: catalog.key_rotation.completed,
            in_process: OnceLock::new(),
            has_sent_keys: AtomicBool::new(false),
        })
    }
}

impl AgentTransport {
    /// Creates the transport. With `database`, the agent refuses all calls if it serves another
    /// one.
    pub fn new(
        agent: Agent,
        database: Option<Uuid>,
        limits: &Arc<NodeLimits>,
        catalog: CurrentCatalog,
        has_joined: HasJoined,
        admits: Admits,
    ) -> Result<AgentTransport, Fault> {
        let target = Target::new(agent, &catalog(), &admits);
        let target = target.map_err(|error| Fault::Failed(error.to_string()))?;
        Ok(AgentTransport {
            target: ArcSwap::from_pointee(target),
            catalog,
            has_joined,
            admits,
            database,
            limits: limits.clone(),
            channels: Mutex::default(),
            needs_network: false,
            format: AtomicU32::new(Format::OLDEST.0),
        })
    }

    /// Makes all calls use the network, so that the agent checks the keys.
    pub fn over_network(mut self) -> AgentTransport {
        self.needs_network = true;
        self
    }

    pub(super) fn in_process(&self) -> Option<Arc<dyn InProcessAgent>> {
        let target = self.target.load();
        if let Some(agent) = target.in_process.get() {
            return Some(agent.clone());
        }
        if self.needs_network {
            return None;
        }
        let found = in_process::find(&target.agent)?;
        Some(target.in_process.get_or_init(|| found).clone())
    }

    /// See [`Agent::follows_leader`].
    pub(super) fn follows_leader(&self) -> bool {
        self.target.load().agent.follows_leader()
    }

    /// Whether the agent still has to get the cluster's current key, which only requests carry.
    pub(super) fn lacks_keys(&self) -> bool {
        let target = self.target.load();
        !target.has_sent_keys.load(Ordering::Relaxed) || self.has_outdated_keys(&target)
    }

    /// A format that the agent is certain to know.
    pub(super) fn format(&self) -> Format {
        match self.in_process() {
            Some(_) => Format::own(),
            None => Format(self.format.load(Ordering::Relaxed)),
        }
    }

    /// Records the format that an answer has named, and fails if the agent is too old. It then counts
    /// as absent, so that its replica needs no new copy after the upgrade.
    pub(super) fn accept_format(&self, format: Option<Format>) -> Result<(), Fault> {
        let Some(format) = format.filter(|format| *format >= Format::OLDEST) else {
            let reason = format!("the agent runs a pyql older than 0.6.0. {UPGRADE_HINT}");
            return Err(self.unreachable(&reason));
        };
        self.format.store(format.0, Ordering::Relaxed);
        Ok(())
    }

    /// The address for messages to operators.
    pub(super) fn address(&self) -> String {
        self.target.load().agent.shown_address().to_owned()
    }

    /// Uses another address or token from now on.
    pub(crate) fn move_to(&self, to: &Agent) {
        if self.target.load().agent != *to {
            match Target::new(to.clone(), &(self.catalog)(), &self.admits) {
                Ok(target) => self.target.store(Arc::new(target)),
                Err(error) => tracing::warn!(%error, ?to, "the agent cannot be called"),
            }
            self.channels.lock().clear();
        }
    }

    /// Sends a call as a request of its own.
    pub(super) async fn post(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        self.post_charged(call, None).await
    }

    /// Like [`AgentTransport::post`]. If the call is forwarded, its `charge` must cover the answer.
    pub(super) async fn post_charged(
        &self,
        call: Vec<u8>,
        mut charge: Option<&mut ForwardingCharge>,
    ) -> Result<Vec<u8>, Fault> {
        if self.follows_leader() {
            let reason =
                "the leading node has no connection to this database: check its --db and --mirror";
            return Err(Fault::Unreachable(reason.to_owned()));
        }
        let broken = |error: reqwest::Error| self.unreachable(&reason(&error));
        let call = Bytes::from(call);
        let mut answer = self.send(call.clone()).await?;
        if !answer.status().is_success() {
            return Err(self.unreachable(&format!("it answers {}", answer.status())));
        }
        self.accept_format(format_in(answer.headers()))?;
        let mut bytes = Vec::new();
        // Only a long answer makes it worth looking at what was asked.
        let answer_max = std::sync::LazyLock::new(|| bounds::answer_max(&call, &self.limits));
        while let Some(part) = answer.chunk().await.map_err(broken)? {
            let length = bytes.len() + part.len();
            let has_room =
                length <= LARGE_ANSWER_BYTES || self.limits.check_available(length).is_ok();
            if !has_room || length > bounds::SHORT_BYTES && length > *answer_max {
                return Err(self.unreachable("its answer is too long"));
            }
            bytes.extend_from_slice(&part);
            if let Some(charge) = &mut charge {
                let covered = charge.cover_answer(length, bytes.capacity());
                covered.map_err(|refusal| self.unreachable(&refusal.to_string()))?;
            }
        }
        Ok(bytes)
    }

    fn unreachable(&self, reason: &str) -> Fault {
        Fault::Unreachable(format!("{}: {reason}", self.address()))
    }

    pub(super) fn decode(&self, answer: &[u8]) -> CallResult {
        bounds::decode(answer, &self.limits).map_err(|error| {
            let reason = bounds::shortened(&error.to_string());
            Fault::Unreachable(format!(
                "{}: its answer cannot be read: {reason}",
                self.address()
            ))
        })?
    }

    /// Whether the network rules permit the agent's IP address. Host names are checked by
    /// [`Resolver`].
    fn may_call(&self, target: &Target) -> bool {
        literal(&target.url).is_none_or(|address| (self.admits)(address))
    }

    fn has_outdated_keys(&self, target: &Target) -> bool {
        target.key_version != (self.catalog)().key_rotation.version
    }

    /// Replaces the client and its connections, unless another call has done so.
    fn reconnect(&self, old: &Arc<Target>) -> Result<(), Fault> {
        let new = Target::new(old.agent.clone(), &(self.catalog)(), &self.admits);
        let new = new.map_err(|error| self.unreachable(&error.to_string()))?;
        self.target.compare_and_swap(old, Arc::new(new));
        self.channels.lock().clear();
        Ok(())
    }

    /// Sends a call, and again over a new connection if the agent has not carried it out
    /// because it now accepts another key.
    async fn send(&self, call: Bytes) -> Result<Response, Fault> {
        for _ in 0..=RESENDS_MAX {
            let mut target = self.target.load_full();
            if self.has_outdated_keys(&target) {
                self.reconnect(&target)?;
                target = self.target.load_full();
            }
            if !self.may_call(&target) {
                return Err(self.unreachable(FORBIDDEN));
            }
            let sent = self
                .request(&target, Method::POST)
                .body(call.clone())
                .send();
            let answer = match sent.await {
                Ok(answer) => answer,
                Err(_) if target.keys.is_stranger() && !self.has_outdated_keys(&target) => {
                    return Err(Fault::PairedElsewhere(self.address()));
                }
                Err(error) => return Err(self.unreachable(&reason(&error))),
            };
            if answer.status() != StatusCode::MISDIRECTED_REQUEST {
                target.has_sent_keys.store(true, Ordering::Relaxed);
                return Ok(answer);
            }
            // The other connections of the client are as useless as this one.
            self.reconnect(&target)?;
        }
        Err(self.unreachable("it keeps changing the key that it accepts"))
    }

    /// Sends a call that changes nothing over a channel. If that fails, or a proxy allows
    /// no channels, it is posted.
    pub(super) async fn exchange(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        if self.has_outdated_keys(&self.target.load()) {
            // Only a new request hands the new key to the agent.
            return Box::pin(self.post(call)).await;
        }
        let mut channel = self.channels.lock().pop();
        if channel.is_none() && self.may_call(&self.target.load()) {
            channel = Box::pin(self.open_channel()).await.ok();
        }
        if let Some(mut channel) = channel
            && channel.send(&call).await.is_ok()
            && let Some(answer) = channel.receive().await
        {
            self.channels.lock().push(channel);
            return Ok(answer);
        }
        Box::pin(self.post(call)).await
    }

    async fn open_channel(&self) -> reqwest::Result<Channel<Upgraded>> {
        let request = self.request(&self.target.load(), Method::GET);
        let request = request.header(CONNECTION, "upgrade");
        let answer = request.header(UPGRADE, PROTOCOL).send().await?;
        answer.upgrade().await.map(Channel::new)
    }

    fn request(&self, target: &Target, method: Method) -> RequestBuilder {
        let request = target.client.request(method, target.url.clone());
        let request = request.header(FORMAT_HEADER, Format::own().0);
        match target.keys.pairing_key() {
            Some(key) if (self.has_joined)(&target.agent) => request
                .header(PAIRING_KEY, key)
                .header(KEY_ROTATIONS, target.rotations),
            _ => request,
        }
    }
}

/// Whether a text is only a host with its port. Anything more would let users choose
/// what the nodes ask of other servers.
pub fn is_address(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    text.chars().all(is_allowed) && reqwest::Url::parse(&format!("http://{text}")).is_ok()
}

/// Returns the innermost error, which is the most specific.
fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            return "it has not issued the token".to_owned();
        }
        Some(rustls::Error::AlertReceived(_)) => return "it refuses the token".to_owned(),
        Some(rustls::Error::InvalidMessage(_)) => return "it does not answer with TLS".to_owned(),
        _ => {}
    }
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_no_path() {
        for right in ["db1.example:8081", "10.0.0.1:80", "[::1]:8081", "shop_db"] {
            assert!(is_address(right), "{right}");
        }
        for wrong in [
            "",
            "host:port",
            "host:1/stop#",
            "host?x=",
            "a@host:1",
            "host\\x",
        ] {
            assert!(!is_address(wrong), "{wrong}");
        }
    }
}
