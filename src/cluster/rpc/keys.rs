//! TLS 1.3 with keys that tokens introduce, for the HTTP ports of nodes and agents.
//!
//! A token names the public key of the server that has issued it, so its holder knows both
//! that the server speaks TLS and how to recognise it. Nothing is negotiated. All keys are
//! Ed25519 keys derived from secrets that exist anyway. Certificates only wrap them: the
//! signature of the handshake is checked against the expected key itself.
//!
//! Nodes have two keys for an agent. The one that derives from its token only introduces them.
//! They then *pair* it: they hand it the public part of a key that derives from the secret of
//! their cluster, and it accepts no other. After a key rotation they connect with the old key
//! once more, and hand over the new key in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pyql_base::tls::TlsError;
use ring::hmac;
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, UnparsedPublicKey};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::trust::{NAME, TlsVerifier, Trust, provider};

/// The PKCS #8 prefix of a 32-byte Ed25519 key (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The prefix of an X.501 distinguished name whose common name is a public key of 43 characters.
const NAME_HEAD: &[u8] = b"\x31\x34\x30\x32\x06\x03\x55\x04\x03\x0c\x2b";

/// Precedes the random suffix with which an agent replaces its token at a key rotation. The pairing
/// ignores the suffix, so the nodes need not learn the new token.
pub const TOKEN_SUFFIX_SEPARATOR: char = '~';

/// A private key.
pub struct Key(rcgen::KeyPair);

impl Key {
    /// The key of the agent or the cluster that signs its tokens with this secret.
    pub fn of_server(secret: &[u8]) -> Result<Key, TlsError> {
        Key::derive(secret, b"pyql tls server 1")
    }

    /// The key with which nodes introduce themselves to the agent that has issued this token.
    pub fn of_caller(token: &str) -> Result<Key, TlsError> {
        Key::derive(token.trim().as_bytes(), b"pyql tls caller 1")
    }

    /// The key with which the cluster that has this secret pairs that agent. It
    /// depends on the token's signature, so that no user can have an agent called without knowing
    /// it, but not on its [suffix](TOKEN_SUFFIX_SEPARATOR).
    pub fn of_group(secret: &[u8], token: &str) -> Result<Key, TlsError> {
        let token = token.split(TOKEN_SUFFIX_SEPARATOR).next().unwrap_or(token);
        Key::derive(
            secret,
            &[b"pyql tls group 1 ", token.trim().as_bytes()].concat(),
        )
    }

    fn derive(secret: &[u8], purpose: &[u8]) -> Result<Key, TlsError> {
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose);
        Ok(Key([PKCS8_HEAD, seed.as_ref()].concat().try_into()?))
    }

    /// The public key, as tokens name it.
    pub fn public(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0.public_key_raw())
    }

    /// Returns a TLS acceptor with this key. It accepts only `client` if one is given, otherwise
    /// all clients.
    pub fn acceptor(&self, client: Option<AcceptedClient>) -> Result<TlsAcceptor, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = match client {
            Some(client) => {
                builder.with_client_cert_verifier(TlsVerifier::new(client.key, client.hint))
            }
            None => builder.with_no_client_auth(),
        };
        Ok(Arc::new(builder.with_single_cert(self.chain()?, self.private())?).into())
    }

    fn certified(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        Ok(CertifiedKey::from_der(self.chain()?, self.private(), &provider())?.into())
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificate = rcgen::CertificateParams::new([NAME.to_owned()])?.self_signed(&self.0)?;
        Ok(vec![certificate.der().clone()])
    }

    fn private(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.0.serialize_der().into())
    }
}

/// The only client that an agent accepts.
#[derive(Debug)]
pub struct AcceptedClient {
    key: ExpectedPeer,
    /// Tells callers in the handshake which key has paired the agent.
    hint: Option<DistinguishedName>,
}

impl AcceptedClient {
    /// Accepts any client that has the token.
    pub fn with_token(token: &str) -> Result<AcceptedClient, TlsError> {
        Ok(AcceptedClient {
            key: ExpectedPeer::Key(Key::of_caller(token)?.public()),
            hint: None,
        })
    }

    /// Accepts the nodes that paired the agent with this public key. `None` if the key is
    /// malformed.
    pub fn paired(key: &str) -> Option<AcceptedClient> {
        let bytes = URL_SAFE_NO_PAD.decode(key).ok()?;
        (bytes.len() == ED25519_PUBLIC_KEY_LEN).then(|| AcceptedClient {
            key: ExpectedPeer::Key(key.to_owned()),
            hint: Some(name(key)),
        })
    }
}

fn name(key: &str) -> DistinguishedName {
    DistinguishedName::in_sequence(&[NAME_HEAD, key.as_bytes()].concat())
}

/// The keys of nodes for one agent. Each handshake uses the one that the agent asks for.
#[derive(Debug)]
pub struct CallerKeys {
    of_token: Arc<CertifiedKey>,
    /// The cluster's keys for pairing, with their public parts. The current key comes first.
    of_group: Vec<(String, Arc<CertifiedKey>)>,
    is_stranger: AtomicBool,
}

impl CallerKeys {
    /// Derives the keys from an agent's token and the `secrets` of the cluster, of which the
    /// first is the current secret.
    pub fn new<'a>(
        token: &str,
        secrets: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Arc<CallerKeys>, TlsError> {
        let mut of_group = Vec::new();
        for secret in secrets {
            let key = Key::of_group(secret, token)?;
            of_group.push((key.public(), key.certified()?));
        }
        Ok(Arc::new(CallerKeys {
            of_token: Key::of_caller(token)?.certified()?,
            of_group,
            is_stranger: AtomicBool::new(false),
        }))
    }

    /// The public key that pairs the agent.
    pub fn pairing_key(&self) -> Option<&str> {
        self.of_group.first().map(|(public, _)| public.as_str())
    }

    /// Whether the last handshake showed that the agent is paired with another cluster.
    pub fn is_stranger(&self) -> bool {
        self.is_stranger.load(Ordering::Relaxed)
    }
}

impl ResolvesClientCert for CallerKeys {
    fn resolve(&self, hints: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut of_group = self.of_group.iter();
        let asked = of_group.find(|(public, _)| hints.contains(&name(public).as_ref()));
        let is_stranger = asked.is_none() && !hints.is_empty();
        self.is_stranger.store(is_stranger, Ordering::Relaxed);
        Some(asked.map_or(&self.of_token, |(_, key)| key).clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Who may be at the other end of a connection.
#[derive(Debug)]
pub enum ExpectedPeer {
    /// The owner of this public key.
    Key(String),
    /// Any peer. This protects only against passive eavesdroppers.
    Anybody,
    /// No peer: every handshake fails.
    Nobody,
}

impl ExpectedPeer {
    /// The server that has issued a token. `None` if the token names no key.
    pub fn issuer_of(token: &str) -> Option<ExpectedPeer> {
        let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        Some(ExpectedPeer::Key(claims.get("tls")?.as_str()?.to_owned()))
    }

    /// The configuration for a client of this server, which may have keys of its own.
    pub fn client(self, own: Option<Arc<CallerKeys>>) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(TlsVerifier::new(self, None));
        Ok(match own {
            Some(keys) => builder.with_client_cert_resolver(keys),
            None => builder.with_no_client_auth(),
        })
    }
}

impl Trust for ExpectedPeer {
    /// Accepts any certificate, since only the key that signs the handshake is checked.
    fn accepts(&self, _: &CertificateDer<'_>) -> bool {
        true
    }

    fn check_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            ExpectedPeer::Key(key) => {
                let key = URL_SAFE_NO_PAD
                    .decode(key)
                    .map_err(|_| CertificateError::BadEncoding)?;
                let checked =
                    UnparsedPublicKey::new(&ED25519, key).verify(message, signed.signature());
                checked.map_err(|_| CertificateError::BadSignature)?;
            }
            ExpectedPeer::Anybody => {}
            ExpectedPeer::Nobody => return Err(CertificateError::BadSignature.into()),
        }
        Ok(HandshakeSignatureValid::assertion())
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// Whether a client that accepts these signatures expects a [`Key`]. Such a client accepts no
/// others, whereas every browser and library does, so one port can serve both.
pub fn expects_key(schemes: &[SignatureScheme]) -> bool {
    schemes == [SignatureScheme::ED25519]
}

/// The URL for TLS on the same port.
pub fn with_tls(mut url: reqwest::Url) -> Option<reqwest::Url> {
    let port = url.port_or_known_default();
    url.set_scheme("https")
        .and(url.set_port(port))
        .ok()
        .map(|()| url)
}
