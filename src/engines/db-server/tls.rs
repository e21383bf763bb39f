//! The parameters in the URL of a database server that protect its connections, as libpq has them.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::tls::TlsError;
use pyql_base::tls::client::{ClientCertificate, Roots, Verification};

/// How the connections to a server are protected.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientTls {
    /// Whether the connection uses TLS.
    pub encryption: Encryption,
    /// How the server's certificate is checked.
    pub verification: Verification,
    /// The certificate with which the client logs in, if any.
    pub certificate: Option<ClientCertificate>,
}

impl ClientTls {
    /// Reads the files, and builds the configuration for one handshake.
    pub fn client(&self) -> Result<rustls::ClientConfig, TlsError> {
        self.verification.client_with(self.certificate.as_ref())
    }
}

/// Whether connections use TLS.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Encryption {
    /// Never use TLS.
    Disabled,
    /// TLS is used only if the server refuses a plain connection.
    Allowed,
    /// TLS is used unless the server lacks or refuses it.
    Preferred,
    /// Fail unless the server supports TLS.
    Required,
}

/// The values of the parameters that no driver reads.
#[derive(Debug, Default, PartialEq)]
pub struct TlsParameters {
    /// The TLS mode as the URL spells it.
    pub mode: Option<String>,
    /// The trusted root certificates, as the URL names them.
    pub roots: Option<String>,
    /// `sslcert`: the file with the client's certificate.
    pub certificate: Option<String>,
    /// `sslkey`: the file with the client's key.
    pub key: Option<String>,
    /// `passfile`: see [`PasswordFile`](crate::password_file::PasswordFile).
    pub password_file: Option<String>,
}

impl TlsParameters {
    /// Removes the TLS parameters from a URL, and returns the rest of it. Fails with 22023 if it
    /// has a parameter that is not among the `others`. Error messages contain no values, since
    /// these may be passwords.
    pub fn split(url: &str, others: &[&str]) -> Result<(TlsParameters, String)> {
        let mut found = TlsParameters::default();
        // PostgreSQL's driver allows a question mark in the password.
        let host = url.find('@').unwrap_or(0);
        let Some(mark) = url[host..].find('?').map(|offset| host + offset) else {
            return Ok((found, url.to_owned()));
        };
        let mut kept = Vec::new();
        for parameter in url[mark + 1..].split('&').filter(|text| !text.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or_default();
            let field = match name {
                "sslmode" => &mut found.mode,
                "sslrootcert" => &mut found.roots,
                "sslcert" => &mut found.certificate,
                "sslkey" => &mut found.key,
                "passfile" => &mut found.password_file,
                _ if others.contains(&name) => {
                    kept.push(parameter);
                    continue;
                }
                _ => return Err(unknown_parameter(name, others)),
            };
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            if field.replace(value).is_some() {
                return Err(wrong(format!("the address has {name} twice")));
            }
        }
        let mut rest = url[..mark].to_owned();
        if !kept.is_empty() {
            rest = format!("{rest}?{}", kept.join("&"));
        }
        Ok((found, rest))
    }

    /// Validates the parameters. `default_roots` is used without `sslrootcert`, if that file
    /// exists.
    pub fn resolve(self, default_roots: Option<PathBuf>) -> Result<ClientTls> {
        let roots = match self.roots.as_deref() {
            Some("system") => Some(Roots::System),
            None | Some("") => default_roots.filter(|path| path.exists()).map(Roots::File),
            Some(path) => Some(Roots::File(path.into())),
        };
        let mode = match (self.mode.as_deref(), &roots) {
            (None | Some("verify-full"), Some(Roots::System)) => "verify-full",
            // Anybody can get a certificate of a public authority for some host.
            (Some(_), Some(Roots::System)) => {
                return Err(wrong("sslrootcert=system needs sslmode=verify-full"));
            }
            (mode, _) => mode.unwrap_or("prefer"),
        };
        let encryption = match mode {
            "disable" => Encryption::Disabled,
            "allow" => Encryption::Allowed,
            "prefer" => Encryption::Preferred,
            "require" | "verify-ca" | "verify-full" => Encryption::Required,
            _ => {
                return Err(wrong(
                    "sslmode must be disable, allow, prefer, require, verify-ca or verify-full",
                ));
            }
        };
        let verification = match (mode, roots) {
            ("verify-ca" | "verify-full", None) => {
                let hint = "Name a file with the certificate of the authority, or use \
                            sslrootcert=system with sslmode=verify-full.";
                return Err(wrong(format!("sslmode={mode} needs sslrootcert")).hint(hint));
            }
            ("disable", _) | (_, None) => Verification::None,
            ("verify-full", Some(roots)) => Verification::IssuerAndHost(roots),
            (_, Some(roots)) => Verification::Issuer(roots),
        };
        if let Some(roots) = verification.roots() {
            let read = roots.read();
            read.map_err(|error| wrong(format!("sslrootcert: {error}")))?;
        }
        let certificate = match (self.certificate, self.key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(ClientCertificate {
                certificate: certificate.into(),
                key: key.into(),
            }),
            _ => return Err(wrong("a client certificate needs both sslcert and sslkey")),
        };
        let tls = ClientTls {
            encryption,
            verification,
            certificate,
        };
        if tls.certificate.is_some() {
            tls.client()
                .map_err(|error| wrong(format!("sslcert and sslkey: {error}")))?;
        }
        Ok(tls)
    }
}

fn unknown_parameter(name: &str, others: &[&str]) -> Error {
    let is_word = |letter: char| letter.is_ascii_alphabetic() || "_-".contains(letter);
    let message = if !name.is_empty() && name.chars().all(is_word) {
        format!("the address of the database has the unknown parameter {name}")
    } else {
        "the parameters in the address of the database must be like name=value".to_owned()
    };
    wrong(message).hint(format!(
        "Known are passfile, sslcert, sslkey, sslmode, sslrootcert, {}.",
        others.join(", ")
    ))
}

fn wrong(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameters_are_taken_out() {
        let url = "postgres://u:a?b@h/d?sslmode=require&port=1&sslrootcert=%2Fa%20b";
        let (found, rest) = TlsParameters::split(url, &["port"]).unwrap();
        assert_eq!(rest, "postgres://u:a?b@h/d?port=1");
        assert_eq!(found.mode.as_deref(), Some("require"));
        assert_eq!(found.roots.as_deref(), Some("/a b"));
    }

    #[test]
    fn invalid_tls_parameters_are_refused() {
        for (query, expected) in [
            ("sslmod=require", "unknown parameter sslmod"),
            ("secret", "must be like name=value"),
            ("sslmode=require&sslmode=disable", "sslmode twice"),
            ("sslmode=required", "sslmode must be"),
            ("sslcert=/a", "both sslcert and sslkey"),
            ("sslcert=/no/such/file&sslkey=/b", "cannot read"),
            ("sslmode=verify-ca", "needs sslrootcert"),
            ("sslmode=require&sslrootcert=system", "needs sslmode"),
            ("sslmode=require&sslrootcert=/no/such/file", "cannot read"),
        ] {
            let split = TlsParameters::split(&format!("mysql://u@h/d?{query}"), &[]);
            let error = split.and_then(|(found, _)| found.resolve(None));
            let error = error.unwrap_err();
            assert!(error.message().contains(expected), "{query}: {error}");
        }
    }
}
