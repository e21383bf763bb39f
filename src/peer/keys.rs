//! TLS 1.3 with keys that tokens introduce, for the HTTP ports of nodes and programs.
//!
//! A token names the public key of the server that has issued it, so its holder knows both
//! that the server speaks TLS and how to recognise it. Nothing is negotiated. All keys are
//! Ed25519 keys derived from secrets that exist anyway. Certificates only wrap them: the
//! signature of the handshake is checked against the expected key itself.

use std::error::Error as StdError;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{ED25519, UnparsedPublicKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::TlsAcceptor;

use super::trust::{NAME, provider};
use crate::tls::TlsError;

/// What precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A private key.
pub struct Key(rcgen::KeyPair);

impl Key {
    /// The key of the program or the group of nodes that signs its tokens with this secret.
    pub fn of_server(secret: &[u8]) -> Result<Key, TlsError> {
        Key::derive(secret, b"pyql tls server 1")
    }

    /// The key with which nodes call the program that has issued this token.
    pub fn of_caller(token: &str) -> Result<Key, TlsError> {
        Key::derive(token.trim().as_bytes(), b"pyql tls caller 1")
    }

    fn derive(secret: &[u8], purpose: &[u8]) -> Result<Key, TlsError> {
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose);
        Ok(Key([PKCS8_HEAD, seed.as_ref()].concat().try_into()?))
    }

    /// The public key, as tokens name it.
    pub fn public(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0.public_key_raw())
    }

    /// Serves with this key: only the client with the public key `client`, or else all.
    pub fn acceptor(&self, client: Option<String>) -> Result<TlsAcceptor, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = match client {
            Some(key) => builder.with_client_cert_verifier(Arc::new(Expected::Key(key))),
            None => builder.with_no_client_auth(),
        };
        Ok(Arc::new(builder.with_single_cert(self.chain()?, self.private())?).into())
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificate = rcgen::CertificateParams::new([NAME.to_owned()])?.self_signed(&self.0)?;
        Ok(vec![certificate.der().clone()])
    }

    fn private(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.0.serialize_der().into())
    }
}

/// Who may be at the other end of a connection.
#[derive(Debug)]
pub enum Expected {
    /// The owner of this public key.
    Key(String),
    /// This protects only against those who cannot alter the traffic.
    Anybody,
}

impl Expected {
    /// The server that has issued a token. `None` for tokens of earlier versions.
    pub fn issuer_of(token: &str) -> Option<Expected> {
        let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        Some(Expected::Key(claims.get("tls")?.as_str()?.to_owned()))
    }

    /// The configuration for a client of this server, which may have a key of its own.
    pub fn client(self, own: Option<&Key>) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));
        Ok(match own {
            Some(key) => builder.with_client_auth_cert(key.chain()?, key.private())?,
            None => builder.with_no_client_auth(),
        })
    }

    fn check(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if let Expected::Key(key) = self {
            let key = URL_SAFE_NO_PAD
                .decode(key)
                .map_err(|_| CertificateError::BadEncoding)?;
            let checked = UnparsedPublicKey::new(&ED25519, key).verify(message, signed.signature());
            checked.map_err(|_| CertificateError::BadSignature)?;
        }
        Ok(HandshakeSignatureValid::assertion())
    }
}

impl ServerCertVerifier for Expected {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check(message, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

impl ClientCertVerifier for Expected {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check(message, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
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
