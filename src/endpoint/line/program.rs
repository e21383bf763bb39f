//! The connections to the program beside a database.
//!
//! They use mutual TLS ([`crate::peer::keys`]), unless the token is from a program of an earlier
//! version. Only the token decides that, never an answer from the network.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use reqwest::header::{CONNECTION, UPGRADE};
use reqwest::{Method, RequestBuilder, Upgraded};
use uuid::Uuid;

use crate::catalog::Program;
use crate::endpoint::Fault;
use crate::endpoint::channel::{Channel, PROTOCOL};
use crate::endpoint::message::{PATH, TLS_ONLY};
use crate::limits::NodeLimits;
use crate::peer::joining::{self, AnyError};
use crate::peer::keys::{Expected, Key, tls_error, with_tls};

/// The time limit for connecting to a program, including the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Longer answers are read only while the node has memory for decoding them, too.
const LARGE_ANSWER_BYTES: usize = 16 << 20;

/// The maximum size of an answer. Rows come in parts of about 8 MiB, unless they are
/// much larger than those before them.
const ANSWER_BYTES_MAX: usize = 1 << 30;

/// Says whether every node that may lead would call this program with TLS.
type AllUseTls = Box<dyn Fn(&Program) -> bool + Send + Sync>;

pub struct ProgramLine {
    target: ArcSwap<Target>,
    all_use_tls: AllUseTls,
    pub(super) database: Option<Uuid>,
    limits: Arc<NodeLimits>,
    /// The idle channels: at most as many as were in use at once.
    channels: Mutex<Vec<Channel<Upgraded>>>,
}

/// A program, and the client for its address and token.
struct Target {
    program: Program,
    client: reqwest::Client,
    url: reqwest::Url,
}

impl Target {
    fn new(program: Program) -> Result<Target, AnyError> {
        let url = reqwest::Url::parse(&format!("http://{}{PATH}", program.address))?;
        let (client, url) = match Expected::issuer_of(&program.token) {
            Some(server) => (
                joining::tls_client(CONNECT_MAX, server, Some(&Key::of_caller(&program.token)?))?,
                with_tls(url).ok_or("the address has no host")?,
            ),
            None => (joining::plain_client(CONNECT_MAX)?, url),
        };
        Ok(Target {
            program,
            client,
            url,
        })
    }
}

impl ProgramLine {
    /// With `database`, the program refuses all calls if it serves another one.
    pub fn new(
        program: Program,
        database: Option<Uuid>,
        limits: &Arc<NodeLimits>,
        all_use_tls: AllUseTls,
    ) -> Result<ProgramLine, Fault> {
        let target = Target::new(program).map_err(|error| Fault::Failed(error.to_string()))?;
        Ok(ProgramLine {
            target: ArcSwap::from_pointee(target),
            all_use_tls,
            database,
            limits: limits.clone(),
            channels: Mutex::default(),
        })
    }

    pub(super) fn address(&self) -> String {
        self.target.load().program.address.clone()
    }

    /// Uses another address or token from now on.
    pub fn move_to(&self, to: &Program) {
        if self.target.load().program != *to {
            match Target::new(to.clone()) {
                Ok(target) => self.target.store(Arc::new(target)),
                Err(error) => tracing::warn!(%error, ?to, "the program cannot be called"),
            }
            self.channels.lock().clear();
        }
    }

    /// Sends a call as a request of its own.
    pub(super) async fn post(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        let failed = |reason: String| Fault::Unreachable(format!("{}: {reason}", self.address()));
        let broken = |error: reqwest::Error| failed(reason(&error));
        let mut answer = self
            .request(Method::POST)
            .body(call)
            .send()
            .await
            .map_err(broken)?;
        if !answer.status().is_success() {
            return Err(failed(format!("it answers {}", answer.status())));
        }
        let mut bytes = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(broken)? {
            let length = bytes.len() + part.len();
            let has_room =
                length <= LARGE_ANSWER_BYTES || self.limits.check_available(length).is_ok();
            if !has_room || length > ANSWER_BYTES_MAX {
                return Err(failed("its answer is too long".to_owned()));
            }
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }

    /// Sends a call that changes nothing over a channel. If that fails, or a proxy allows
    /// no channels, it is posted.
    pub(super) async fn exchange(&self, call: Vec<u8>) -> Result<Vec<u8>, Fault> {
        let mut channel = self.channels.lock().pop();
        if channel.is_none() {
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
        let request = self.request(Method::GET).header(CONNECTION, "upgrade");
        let answer = request.header(UPGRADE, PROTOCOL).send().await?;
        answer.upgrade().await.map(Channel::new)
    }

    fn request(&self, method: Method) -> RequestBuilder {
        let target = self.target.load();
        let request = target.client.request(method, target.url.clone());
        match target.url.scheme() {
            "http" => request.header("Authentication", format!("Token {}", target.program.token)),
            _ if (self.all_use_tls)(&target.program) => request.header(TLS_ONLY, "1"),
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

/// The innermost error, which says most.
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
