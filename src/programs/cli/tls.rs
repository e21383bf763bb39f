//! The flags for TLS, and the signal that reloads certificates.

use std::path::PathBuf;

use clap::Args;
use pyql_auth::audit;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::tls::client::Roots;
use pyql_base::tls::{TlsConfig, TlsError};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The flags of a command that serves clients.
#[derive(Args)]
pub(super) struct ServerFlags {
    /// The certificate chain (PEM) to present to clients. SIGHUP reloads the file [default: a
    /// self-signed certificate]
    #[arg(
        long,
        env = "PYQL_TLS_CERT",
        requires = "tls_key",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    tls_cert: Option<PathBuf>,
    /// The private key of the certificate (PEM)
    #[arg(
        long,
        env = "PYQL_TLS_KEY",
        requires = "tls_cert",
        value_name = "FILE",
        help_heading = "TLS"
    )]
    tls_key: Option<PathBuf>,
    /// Refuses clients without TLS, except for health probes and metrics
    #[arg(long, env = "PYQL_REQUIRE_TLS", help_heading = "TLS")]
    require_tls: bool,
}

impl ServerFlags {
    pub(super) fn config(self) -> TlsConfig {
        TlsConfig {
            files: self.tls_cert.zip(self.tls_key),
            is_required: self.require_tls,
        }
    }
}

/// The flag of a command that calls nodes.
#[derive(Args)]
pub(super) struct ClientFlags {
    /// Connects to nodes only by HTTPS, and trusts the CA certificates in this file (PEM) instead
    /// of the system's
    #[arg(long, env = "PYQL_TLS_CA", value_name = "FILE", help_heading = "TLS")]
    tls_ca: Option<PathBuf>,
}

impl ClientFlags {
    /// Fails if the file has no certificates.
    pub(super) fn roots(&self) -> Result<Option<Roots>> {
        let roots = self.tls_ca.clone().map(Roots::File);
        if let Some(Err(error)) = roots.as_ref().map(Roots::read) {
            let message = format!("--tls-ca: {error}");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Ok(roots)
    }
}

/// The stream of SIGHUP signals that the process receives.
pub(super) struct Hangups(Signal);

impl Hangups {
    /// From now on, SIGHUP does not end the process, even after the result is dropped.
    pub(super) fn catch() -> Result<Hangups> {
        let failed = |error| Error::internal(format!("cannot install a signal handler: {error}"));
        signal(SignalKind::hangup()).map(Hangups).map_err(failed)
    }

    /// Calls `reload` for each signal, also for one that came before this call.
    pub(super) async fn serve(mut self, reload: impl Fn() -> Result<bool, TlsError>) -> ! {
        while self.0.recv().await.is_some() {
            match reload() {
                Ok(true) => tracing::info!(target: audit::TARGET, "the certificate was reloaded"),
                Ok(false) => {
                    tracing::info!("SIGHUP: without --tls-cert there is no certificate to reload")
                }
                Err(error) => {
                    tracing::warn!(%error, "the certificate was not reloaded; the old one stays");
                }
            }
        }
        std::future::pending().await
    }
}
