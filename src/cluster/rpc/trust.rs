//! Verifies the other end of a TLS 1.3 connection. Nodes accept the certificates of the other
//! nodes, compared byte by byte. Names and dates in certificates never matter.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use pyql_base::tls;
use pyql_catalog::KnownNode;
use pyql_types::id::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// Where the other nodes are, and their certificates.
pub(super) type KnownNodes = RwLock<BTreeMap<NodeId, KnownNode>>;

/// The name in certificates and handshakes, which nobody checks.
pub(super) const NAME: &str = "node.pyql";

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(tls::provider())
}

pub(super) fn server_name() -> io::Result<ServerName<'static>> {
    ServerName::try_from(NAME).map_err(io::Error::other)
}

fn refused() -> Error {
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

/// Decides who may be at the other end of a connection.
pub(super) trait Trust: Debug + Send + Sync {
    fn accepts(&self, certificate: &CertificateDer<'_>) -> bool;

    /// Checks the signature of a handshake, by default against the key of the certificate.
    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = tls::provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = tls::provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

/// Accepts only the node with this certificate.
#[derive(Debug)]
pub(super) struct OneServer(pub(super) Vec<u8>);

impl Trust for OneServer {
    fn accepts(&self, certificate: &CertificateDer<'_>) -> bool {
        certificate.as_ref() == self.0
    }
}

/// Accepts the nodes that are known at the time of the handshake.
impl Trust for Arc<KnownNodes> {
    fn accepts(&self, certificate: &CertificateDer<'_>) -> bool {
        let known = self.read();
        known
            .values()
            .any(|node| certificate.as_ref() == node.peer.certificate)
    }
}

/// Lets rustls verify servers or clients by a [`Trust`].
#[derive(Debug)]
pub(super) struct TlsVerifier<T> {
    trust: T,
    /// Tells a client which certificate the server asks for.
    hint: Option<DistinguishedName>,
}

impl<T: Trust> TlsVerifier<T> {
    pub(super) fn new(trust: T, hint: Option<DistinguishedName>) -> Arc<TlsVerifier<T>> {
        Arc::new(TlsVerifier { trust, hint })
    }
}

impl<T: Trust> ServerCertVerifier for TlsVerifier<T> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_accepted = self.trust.accepts(certificate);
        is_accepted
            .then(ServerCertVerified::assertion)
            .ok_or_else(refused)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(refused())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.schemes()
    }
}

impl<T: Trust> ClientCertVerifier for TlsVerifier<T> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.hint.as_slice()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_accepted = self.trust.accepts(certificate);
        is_accepted
            .then(ClientCertVerified::assertion)
            .ok_or_else(refused)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(refused())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.schemes()
    }
}
