//! TLS 1.3 with keys that tokens introduce, for the HTTP ports of nodes and programs.
//!
//! A token names the public key of the server that has issued it, so its holder knows both
//! that the server speaks TLS and how to recognise it. Nothing is negotiated. All keys are
//! Ed25519 keys derived from secrets that exist anyway. Certificates only wrap them: the
//! signature of the handshake is checked against the expected key itself.
//!
//! Nodes have two keys for a program. The one that derives from its token only introduces them.
//! They then *pair* it: they hand it the public part of a key that derives from the secret of
//! their group, and it accepts no other.

use std::error::Error as StdError;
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

/// What precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// What precedes the 43 characters of a public key in a distinguished name (X.501) that has
/// them as its common name.
const NAME_HEAD: &[u8] = b"\x31\x34\x30\x32\x06\x03\x55\x04\x03\x0c\x2b";

/// A private key.
pub struct Key(rcgen::KeyPair);

impl Key {
    /// The key of the program or the group of nodes that signs its tokens with this secret.
    pub fn of_server(secret: &[u8]) -> Result<Key, TlsError> {
        Key::derive(secret, b"pyql tls server 1")
    }

    /// The key with which nodes introduce themselves to the program that has issued this token.
    pub fn of_caller(token: &str) -> Result<Key, TlsError> {
        Key::derive(token.trim().as_bytes(), b"pyql tls caller 1")
    }

    /// The key with which the group of nodes that has this secret pairs that program. It
    /// depends on the whole token, so that no user can have a program called without knowing it.
    pub fn of_group(secret: &[u8], token: &str) -> Result<Key, TlsError> {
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

    /// Serves with this key: only `client`, or else all.
    pub fn acceptor(&self, client: Option<Client>) -> Result<TlsAcceptor, TlsError> {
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

/// The only client that a program accepts.
#[derive(Debug)]
pub struct Client {
    key: Expected,
    /// Tells callers in the handshake which key has paired the program.
    hint: Option<DistinguishedName>,
}

impl Client {
    /// Whoever has the token.
    pub fn with_token(token: &str) -> Result<Client, TlsError> {
        Ok(Client {
            key: Expected::Key(Key::of_caller(token)?.public()),
            hint: None,
        })
    }

    /// The nodes that have handed over this public key. `None` if it is none.
    pub fn paired(key: &str) -> Option<Client> {
        let bytes = URL_SAFE_NO_PAD.decode(key).ok()?;
        (bytes.len() == ED25519_PUBLIC_KEY_LEN).then(|| Client {
            key: Expected::Key(key.to_owned()),
            hint: Some(name(key)),
        })
    }
}

fn name(key: &str) -> DistinguishedName {
    DistinguishedName::in_sequence(&[NAME_HEAD, key.as_bytes()].concat())
}

/// The keys of nodes for one program. Each handshake uses the one that the program asks for.
#[derive(Debug)]
pub struct Caller {
    of_token: Arc<CertifiedKey>,
    /// With its public part.
    of_group: Option<(String, Arc<CertifiedKey>)>,
    is_stranger: AtomicBool,
}

impl Caller {
    /// `secret` is that of the group of nodes.
    pub fn new(token: &str, secret: Option<&[u8]>) -> Result<Arc<Caller>, TlsError> {
        let of_group = match secret.map(|it| Key::of_group(it, token)).transpose()? {
            Some(key) => Some((key.public(), key.certified()?)),
            None => None,
        };
        Ok(Arc::new(Caller {
            of_token: Key::of_caller(token)?.certified()?,
            of_group,
            is_stranger: AtomicBool::new(false),
        }))
    }

    /// The public key that pairs the program.
    pub fn pairing_key(&self) -> Option<&str> {
        self.of_group.as_ref().map(|(public, _)| public.as_str())
    }

    /// Whether the program has asked for the key of other nodes in the last handshake.
    pub fn is_stranger(&self) -> bool {
        self.is_stranger.load(Ordering::Relaxed)
    }
}

impl ResolvesClientCert for Caller {
    fn resolve(&self, hints: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let of_group = self.of_group.as_ref();
        let asked = of_group.filter(|(public, _)| hints.contains(&name(public).as_ref()));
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
pub enum Expected {
    /// The owner of this public key.
    Key(String),
    /// This protects only against those who cannot alter the traffic.
    Anybody,
    /// Every handshake fails.
    Nobody,
}

impl Expected {
    /// The server that has issued a token. `None` if the token names no key.
    pub fn issuer_of(token: &str) -> Option<Expected> {
        let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        Some(Expected::Key(claims.get("tls")?.as_str()?.to_owned()))
    }

    /// The configuration for a client of this server, which may have keys of its own.
    pub fn client(self, own: Option<Arc<Caller>>) -> Result<ClientConfig, TlsError> {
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

impl Trust for Expected {
    /// A certificate only wraps a key, which the signature proves.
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
            Expected::Key(key) => {
                let key = URL_SAFE_NO_PAD
                    .decode(key)
                    .map_err(|_| CertificateError::BadEncoding)?;
                let checked =
                    UnparsedPublicKey::new(&ED25519, key).verify(message, signed.signature());
                checked.map_err(|_| CertificateError::BadSignature)?;
            }
            Expected::Anybody => {}
            Expected::Nobody => return Err(CertificateError::BadSignature.into()),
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

/// The error of TLS that has caused an error, if there is one.
pub fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a Error> {
    match error.downcast_ref::<std::io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(wrapper) => tls_error(wrapper.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}
