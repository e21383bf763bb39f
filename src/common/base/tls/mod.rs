//! TLS certificates and keys for listeners.
//!
//! A certificate is read from PEM files or generated at startup. A generated
//! certificate is self-signed: it protects against eavesdropping, but does not
//! prove the server's identity.
//!
//! Not handled: client certificates.

pub mod client;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::TlsAcceptor;
use x509_certificate::{DigestAlgorithm, X509Certificate};

use crate::runtime::{Runtime, Unprotected};
use crate::text_file::{TextFile, TextFileError};

/// Returns the cryptography of all TLS connections. It has no post-quantum key exchange.
#[expect(
    deprecated,
    reason = "archives, tokens and SCRAM use ring too, and aws-lc would be a second library"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of the process, which reqwest and MySQL's driver need.
pub fn install_provider() {
    // Only the first call succeeds.
    let _ = provider().install_default();
}

/// The reason why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be opened, or is not valid PEM.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file of the certificate or key.
        path: PathBuf,
        /// The I/O or syntax error.
        source: rustls_pki_types::pem::Error,
    },
    /// A user's file cannot be read as text.
    #[error(transparent)]
    Text(#[from] TextFileError),
    /// The key file belongs to neither this user nor root.
    #[error("private key file \"{0}\" must be owned by the user that runs the server, or by root")]
    KeyOwner(PathBuf),
    /// Other users can access the key file.
    #[error(
        "private key file \"{0}\" has group or world access: its permissions must be u=rw (0600) or less, or u=rw,g=r (0640) or less if root owns it"
    )]
    KeyPermissions(PathBuf),
    /// The file has no `CERTIFICATE` section.
    #[error("{0} holds no certificate")]
    Empty(PathBuf),
    /// The operating system's trust store is empty, as in small containers.
    #[error("the system has no root certificates")]
    NoSystemRoots,
    /// Generating a self-signed certificate has failed.
    #[error("cannot make a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// rustls rejects the configuration, for example because the key does not match the certificate.
    #[error("cannot use the certificate: {0}")]
    Use(#[from] rustls::Error),
}

/// The command-line options for TLS on the ports for clients.
#[derive(Clone, Debug, Default)]
pub struct TlsConfig {
    /// The files of the certificate and its key. Without them, a certificate is generated.
    pub files: Option<(PathBuf, PathBuf)>,
    /// Whether clients without TLS are refused.
    pub is_required: bool,
}

/// The TLS of all ports for clients. Its certificate can be replaced while they are served.
pub struct ListenerTls {
    config: TlsConfig,
    current: ArcSwap<ServerTls>,
}

impl ListenerTls {
    /// Reads the configured certificate, or generates a self-signed certificate for `localhost`.
    pub fn load(config: &TlsConfig) -> Result<ListenerTls, TlsError> {
        let identity = match &config.files {
            Some((certificate, key)) => Identity::from_files(certificate, key)?,
            None => Identity::self_signed(vec!["localhost".to_owned()])?,
        };
        Ok(ListenerTls {
            config: config.clone(),
            current: ArcSwap::from_pointee(identity.server()?),
        })
    }

    /// Reads the files again, for later connections. Returns `false` if there are none. After an
    /// error the old certificate stays.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let Some((certificate, key)) = &self.config.files else {
            return Ok(false);
        };
        let renewed = Identity::from_files(certificate, key)?.server()?;
        self.current.store(Arc::new(renewed));
        Ok(true)
    }

    /// The configuration for a new connection. A later reload does not change it.
    pub fn current(&self) -> Arc<ServerTls> {
        self.current.load_full()
    }

    /// Whether clients without TLS are refused.
    pub fn is_required(&self) -> bool {
        self.config.is_required
    }

    /// The scheme of the URLs that are given to clients.
    pub fn scheme(&self) -> &'static str {
        if self.is_required() { "https" } else { "http" }
    }

    /// When the certificate expires, in microseconds since 1970. `None` if it was generated.
    pub fn ends(&self) -> Option<i64> {
        self.config.files.as_ref().and(self.current.load().ends)
    }
}

/// A certificate chain with its key.
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// The TLS configuration for one certificate.
#[derive(Clone)]
pub struct ServerTls {
    /// Performs the server's side of handshakes.
    pub acceptor: TlsAcceptor,
    /// The server's own certificate, which SCRAM uses for channel binding.
    pub certificate: Option<CertificateDer<'static>>,
    /// When the chain is no longer valid, in microseconds since 1970.
    pub ends: Option<i64>,
}

impl Identity {
    pub(crate) fn from_files(certificate: &Path, key: &Path) -> Result<Identity, TlsError> {
        let chain = read_certificates(certificate)?;
        check_key(key)?;
        let file = TextFile::read(key)?;
        let parsed = PrivateKeyDer::from_pem_slice(file.lossy_text().as_bytes());
        let key = parsed.map_err(|source| TlsError::Read {
            path: key.to_owned(),
            source,
        })?;
        Ok(Identity { chain, key })
    }

    /// Creates a new key and a self-signed certificate for these host names.
    pub fn self_signed(names: Vec<String>) -> Result<Identity, TlsError> {
        let made = rcgen::generate_simple_self_signed(names)?;
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        Ok(Identity {
            chain: vec![made.cert.der().clone()],
            key: PrivateKeyDer::Pkcs8(key),
        })
    }

    /// Builds the configuration of a server. Fails if the key does not fit the certificate.
    pub fn server(self) -> Result<ServerTls, TlsError> {
        let certificate = self.chain.first().cloned();
        let parsed = self.chain.iter().flat_map(X509Certificate::from_der);
        let ends = parsed
            .map(|certificate| certificate.validity_not_after().timestamp_micros())
            .min();
        let config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(self.chain, self.key)?;
        Ok(ServerTls {
            acceptor: TlsAcceptor::from(Arc::new(config)),
            certificate,
            ends,
        })
    }
}

/// Returns the hash of a certificate (DER) for SCRAM's channel binding, as in RFC 5929, section 4.1.
/// `None` if its signature algorithm has no known hash function, as with Ed25519.
pub fn channel_binding_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let parsed = X509Certificate::from_der(certificate).ok()?;
    let algorithm = match parsed.signature_algorithm()?.digest_algorithm()? {
        DigestAlgorithm::Sha1 => DigestAlgorithm::Sha256,
        other => other,
    };
    Some(algorithm.digest_data(certificate))
}

/// Reads the certificates of a PEM file. Fails if it has none.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // Outside the sections, any bytes are a comment. Inside, they are not valid Base64.
    let file = TextFile::read(path)?;
    let found = CertificateDer::pem_slice_iter(file.lossy_text().as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|source| TlsError::Read {
            path: path.to_owned(),
            source,
        })?;
    if found.is_empty() {
        return Err(TlsError::Empty(path.to_owned()));
    }
    Ok(found)
}

/// Fails if other users can read the key, as PostgreSQL does.
fn check_key(path: &Path) -> Result<(), TlsError> {
    let outcome = Runtime::real().disk().check_private_key(path);
    outcome.map_err(|error| match error {
        Unprotected::Owner => TlsError::KeyOwner(path.to_owned()),
        Unprotected::Permissions => TlsError::KeyPermissions(path.to_owned()),
        Unprotected::Failed(error) => TlsError::Read {
            path: path.to_owned(),
            source: rustls_pki_types::pem::Error::Io(error),
        },
    })
}

/// Finds the TLS error among the causes of an error.
pub fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<std::io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(wrapper) => tls_error(wrapper.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn makes_and_reads_certificates() {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let certificate = directory.path().join("cert.pem");
        let key = directory.path().join("key.pem");
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let mut permissions = std::fs::metadata(&key).unwrap().permissions();
        permissions.set_mode(0o644);
        std::fs::set_permissions(&key, permissions.clone()).unwrap();
        let exposed = Identity::from_files(&certificate, &key);
        assert!(matches!(exposed, Err(TlsError::KeyPermissions(_))));
        permissions.set_mode(0o600);
        std::fs::set_permissions(&key, permissions).unwrap();
        let server = Identity::from_files(&certificate, &key)
            .and_then(Identity::server)
            .unwrap();
        assert_eq!(server.certificate.unwrap(), *made.cert.der());
        assert!(Identity::from_files(&key, &key).is_err());

        // As an editor on Windows saves them.
        for path in [&certificate, &key] {
            let text = std::fs::read_to_string(path).unwrap();
            std::fs::write(path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        }
        let marked = Identity::from_files(&certificate, &key).unwrap();
        assert_eq!(marked.chain, [made.cert.der().clone()]);
    }
}
