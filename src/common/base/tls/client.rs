//! How a client checks the certificate of a server, by the rules of libpq.
//!
//! All certificates and keys are read for each handshake, so a renewed file needs no restart.
//!
//! Not handled: revocation lists.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_certificate::{CapturedX509Certificate, X509Certificate};

use super::{Identity, TlsError, read_certificates};

/// The certificates that a client trusts.
#[derive(Clone, Debug, PartialEq)]
pub enum Roots {
    /// The root certificates of the operating system.
    System,
    /// The certificates in a PEM file.
    File(PathBuf),
}

impl Roots {
    /// Loads the certificates. Fails if they cannot be read, or if there are none.
    pub fn read(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match self {
            Roots::File(path) => read_certificates(path),
            Roots::System => {
                let mut found = rustls_native_certs::load_native_certs().certs;
                found.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
                if found.is_empty() {
                    return Err(TlsError::NoSystemRoots);
                }
                Ok(found)
            }
        }
    }
}

/// What a client requires of the certificate of a server.
#[derive(Clone, Debug, PartialEq)]
pub enum Verification {
    /// Any certificate is accepted, which protects only against passive eavesdropping.
    None,
    /// The certificate must be issued by one of these roots.
    Issuer(Roots),
    /// The certificate must be issued by one of these roots, and match the host name.
    IssuerAndHost(Roots),
}

impl Verification {
    /// The trusted certificates; `None` if any certificate is accepted.
    pub fn roots(&self) -> Option<&Roots> {
        match self {
            Verification::None => None,
            Verification::Issuer(roots) | Verification::IssuerAndHost(roots) => Some(roots),
        }
    }

    /// Builds a configuration of rustls that verifies servers in this way.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        self.client_with(None)
    }

    /// Like [`Verification::client`], for a client that shows its own certificate to servers that ask.
    pub fn client_with(&self, own: Option<&ClientCertificate>) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(super::provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.clone()));
        let Some(own) = own else {
            return Ok(builder.with_no_client_auth());
        };
        let Identity { chain, key } = Identity::from_files(&own.certificate, &own.key)?;
        // `with_client_auth_cert` refuses the certificates of version 1 that PostgreSQL's manual makes.
        let key = ring::sign::any_supported_type(&key)?;
        let certified = SingleCertAndKey::from(CertifiedKey::new(chain, key));
        Ok(builder.with_client_cert_resolver(Arc::new(certified)))
    }
}

/// The PEM files with which a client proves who it is.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientCertificate {
    /// The certificate, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    /// The private key, which other users must not be able to read.
    pub key: PathBuf,
}

impl ServerCertVerifier for Verification {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = self.roots() {
            check_issuer(certificate, intermediates, roots, now)?;
        }
        if let Verification::IssuerAndHost(_) = self {
            check_host(certificate, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match of_version_1(certificate) {
            Some(old) => check_signature(message, &old, signed),
            None => {
                rustls::crypto::verify_tls12_signature(message, certificate, signed, &algorithms())
            }
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match of_version_1(certificate) {
            Some(old) => check_signature(message, &old, signed),
            None => {
                rustls::crypto::verify_tls13_signature(message, certificate, signed, &algorithms())
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    super::provider().signature_verification_algorithms
}

/// Parses a certificate of X.509 version 1, which rustls refuses. `openssl x509 -req` makes such
/// ones before OpenSSL 3.2, so many database servers have them.
fn of_version_1(certificate: &CertificateDer<'_>) -> Option<CapturedX509Certificate> {
    if ParsedCertificate::try_from(certificate).is_ok() {
        return None;
    }
    let parsed = CapturedX509Certificate::from_der(certificate.to_vec()).ok()?;
    let has_extensions = parsed.iter_extensions().next().is_some();
    (!has_extensions).then_some(parsed)
}

/// Checks that a handshake was signed with the key of the certificate.
fn check_signature(
    message: &[u8],
    certificate: &X509Certificate,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = certificate.public_key_data();
    let schemes = algorithms().mapping.iter();
    schemes
        .filter(|(scheme, _)| *scheme == signed.scheme)
        .flat_map(|(_, algorithms)| algorithms.iter())
        .find_map(|algorithm| {
            let verified = algorithm.verify_signature(&key, message, signed.signature());
            verified.ok()
        })
        .map(|()| HandshakeSignatureValid::assertion())
        .ok_or_else(|| CertificateError::BadSignature.into())
}

fn check_issuer(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &Roots,
    now: UnixTime,
) -> Result<(), Error> {
    let trusted = roots
        .read()
        .map_err(|error| Error::General(error.to_string()))?;
    // `openssl req -x509` marks a self-signed certificate as an authority, and rustls accepts no
    // authority as a server.
    let is_root = trusted.iter().any(|root| root[..] == certificate[..]);
    let is_old_and_issued = matches!(roots, Roots::File(_))
        && of_version_1(certificate).is_some_and(|old| {
            let mut issuers = trusted.iter().flat_map(parse);
            issuers.any(|issuer| old.verify_signed_by_certificate(&issuer).is_ok())
        });
    if is_root || is_old_and_issued {
        return check_dates(certificate, now);
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(trusted);
    let parsed = ParsedCertificate::try_from(certificate);
    let parsed = parsed.map_err(|_| CertificateError::UnknownIssuer)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, &store, intermediates, now, algorithms().all)
}

fn check_dates(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
    let parsed = parse(certificate)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity_not_before().timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity_not_after().timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}

/// Checks the alternative names of a certificate, or its common name if it has none.
fn check_host(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    if let Ok(parsed) = ParsedCertificate::try_from(certificate) {
        match verify_server_name(&parsed, host) {
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            })) if presented.is_empty() => {}
            verified => return verified,
        }
    }
    let name = parse(certificate)?.subject_common_name();
    if name.as_ref().is_some_and(|name| is_name_of(name, host)) {
        return Ok(());
    }
    Err(CertificateError::NotValidForNameContext {
        expected: host.to_owned(),
        presented: name.into_iter().collect(),
    }
    .into())
}

/// Whether a common name matches a host. A leading `*` stands for one label.
fn is_name_of(name: &str, host: &ServerName<'_>) -> bool {
    let text = host.to_str();
    match (name.strip_prefix("*."), host) {
        (Some(domain), ServerName::DnsName(_)) => text
            .split_once('.')
            .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        _ => name.eq_ignore_ascii_case(&text),
    }
}

fn parse(certificate: &CertificateDer<'_>) -> Result<CapturedX509Certificate, CertificateError> {
    CapturedX509Certificate::from_der(certificate.to_vec())
        .map_err(|_| CertificateError::BadEncoding)
}
