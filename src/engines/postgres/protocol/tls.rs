//! The TLS handshake with a server. All files are read for each handshake.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pyql_base::text_file::TextFile;
use pyql_base::tls::channel_binding_hash;
use pyql_base::tls::client::Verification;
use pyql_db_server::tls::Encryption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::socket::Opened;
use super::{ClientError, Result};
use crate::address::{Negotiation, Security, TlsVersion};

/// The name of the protocol in a handshake.
const PROTOCOL: &[u8] = b"postgresql";

pub(super) async fn handshake(
    socket: TcpStream,
    host: &str,
    security: &Security,
) -> Result<Opened> {
    let usual = security.tls.client().map_err(failed)?;
    let provider = usual.crypto_provider().clone();
    let certificate = Arc::new(NotingResolver {
        resolver: usual.client_auth_cert_resolver,
        has_resolved: AtomicBool::new(false),
    });
    let versions = security.versions.iter().map(|version| match version {
        TlsVersion::V1_3 => &TLS13,
        _ => &TLS12,
    });
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions.collect::<Vec<_>>())
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(verifier(security, provider)?)
        .with_client_cert_resolver(certificate.clone());
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.enable_sni = security.sends_host_name;

    let host = ServerName::try_from(host.to_owned()).map_err(failed)?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(host, socket);
    let stream = connecting.await.map_err(ClientError::of_socket)?;
    let session = stream.get_ref().1;
    // Without the first question, only this shows that the server is PostgreSQL.
    if security.negotiation == Negotiation::Direct && session.alpn_protocol() != Some(PROTOCOL) {
        return Err(failed("the server does not support sslnegotiation=direct"));
    }
    let chain = session.peer_certificates();
    Ok(Opened {
        encryption: Encryption::Required,
        certificate_hash: chain.and_then(|chain| channel_binding_hash(chain.first()?)),
        has_sent_certificate: certificate.has_resolved.load(Ordering::Relaxed),
        socket: Box::new(stream),
    })
}

fn failed(cause: impl Display) -> ClientError {
    ClientError::Tls(cause.to_string())
}

/// Notes whether the server has asked for a certificate, and has got one.
#[derive(Debug)]
struct NotingResolver {
    resolver: Arc<dyn ResolvesClientCert>,
    has_resolved: AtomicBool,
}

impl ResolvesClientCert for NotingResolver {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let key = self.resolver.resolve(issuers, schemes);
        self.has_resolved.store(key.is_some(), Ordering::Relaxed);
        key
    }

    fn has_certs(&self) -> bool {
        self.resolver.has_certs()
    }
}

/// As in libpq, revocation lists count only together with root certificates.
fn verifier(
    security: &Security,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>> {
    let usual = security.tls.verification.clone();
    let files = revocation_files(security);
    let (Some(roots), [_, ..]) = (usual.roots(), &files[..]) else {
        return Ok(Arc::new(usual));
    };
    let mut lists = Vec::new();
    for path in files {
        let unread = |error| failed(format!("cannot read {}: {error}", path.display()));
        let file = TextFile::read(&path).map_err(failed)?;
        for list in CertificateRevocationListDer::pem_slice_iter(file.lossy_text().as_bytes()) {
            lists.push(list.map_err(unread)?);
        }
    }
    if lists.is_empty() {
        return Err(failed("sslcrl and sslcrldir have no revocation list"));
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.read().map_err(failed)?);
    let revocation = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider)
        .with_crls(lists)
        .enforce_revocation_expiration()
        .build()
        .map_err(failed)?;
    Ok(Arc::new(RevocationVerifier { usual, revocation }))
}

/// The files that exist. In a directory, `openssl rehash` gives lists names like `1a2b3c4d.r0`.
fn revocation_files(security: &Security) -> Vec<PathBuf> {
    let is_list = |path: &PathBuf| {
        let number = path
            .extension()
            .and_then(|end| end.to_str()?.strip_prefix('r'));
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let entries = security.revocation_directory.iter();
    let entries = entries.flat_map(std::fs::read_dir).flatten().flatten();
    let listed = entries.map(|entry| entry.path()).filter(is_list);
    let named = security.revocation_file.clone();
    listed.chain(named.filter(|path| path.exists())).collect()
}

/// Also refuses a certificate that is revoked, or whose issuer has no list.
#[derive(Debug)]
struct RevocationVerifier {
    usual: Verification,
    revocation: Arc<WebPkiServerVerifier>,
}

type Verdict<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for RevocationVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        let verify = |verifier: &dyn ServerCertVerifier| {
            verifier.verify_server_cert(certificate, intermediates, host, ocsp, now)
        };
        match verify(&*self.revocation) {
            // rustls checks the name last, and `sslmode` says whether it matters.
            Ok(_)
            | Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => verify(&self.usual),
            Err(error) => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        self.usual
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        self.usual
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
