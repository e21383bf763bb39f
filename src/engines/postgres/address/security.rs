//! The parameters that say what a client requires of a server before it trusts the connection.

use std::path::PathBuf;

use pyql_base::error::Result;
use pyql_db_server::tls::{ClientTls, Encryption, TlsParameters};

use super::url::{Parameters, wrong};

/// How connections are encrypted and authenticated.
#[derive(Clone)]
pub(crate) struct Security {
    pub(crate) tls: ClientTls,
    pub(crate) negotiation: Negotiation,
    /// `sslsni`
    pub(crate) sends_host_name: bool,
    /// `sslcertmode`
    pub(crate) client_certificate: Wish,
    /// The versions from `ssl_min_protocol_version` to `ssl_max_protocol_version`.
    pub(crate) versions: Vec<TlsVersion>,
    /// `sslcrl` and `sslcrldir`
    pub(crate) revocation_file: Option<PathBuf>,
    pub(crate) revocation_directory: Option<PathBuf>,
    pub(crate) channel_binding: Wish,
    /// The methods that `require_auth` allows.
    pub(crate) methods: Vec<Method>,
    /// `requirepeer`: the user who must run the server at a Unix socket.
    pub(crate) peer: Option<String>,
}

/// `sslnegotiation`
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Negotiation {
    /// The client first asks whether the server has TLS.
    Postgres,
    Direct,
}

/// Whether a feature is used.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Wish {
    Never,
    IfPossible,
    Required,
}

/// The versions that libpq knows. Only the last two are still in use.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum TlsVersion {
    V1_0,
    V1_1,
    V1_2,
    V1_3,
}

/// A way in which a server authenticates its client.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Method {
    None,
    Password,
    Md5,
    Scram,
    Gss,
    Sspi,
}

const METHODS: [(&str, Method); 6] = [
    ("none", Method::None),
    ("password", Method::Password),
    ("md5", Method::Md5),
    ("scram-sha-256", Method::Scram),
    ("gss", Method::Gss),
    ("sspi", Method::Sspi),
];

impl Method {
    /// The name in `require_auth`.
    pub(crate) fn name(self) -> &'static str {
        let found = METHODS.iter().find(|(_, method)| *method == self);
        found.map_or("", |(name, _)| name)
    }
}

impl Security {
    pub(super) fn of(parameters: &Parameters<'_>) -> Result<Security> {
        let wish = |name, if_possible| {
            let words = [
                ("disable", Wish::Never),
                (if_possible, Wish::IfPossible),
                ("require", Wish::Required),
            ];
            let found = parameters.choice(name, &words);
            found.map(|wish| wish.unwrap_or(Wish::IfPossible))
        };
        if wish("gssencmode", "prefer")? == Wish::Required {
            return Err(wrong("gssencmode=require needs GSSAPI, which pyql lacks"));
        }
        let client_certificate = wish("sslcertmode", "allow")?;
        let tls = tls(parameters, client_certificate)?;
        let words = [
            ("postgres", Negotiation::Postgres),
            ("direct", Negotiation::Direct),
        ];
        let negotiation = parameters.choice("sslnegotiation", &words)?;
        if negotiation == Some(Negotiation::Direct) && tls.encryption != Encryption::Required {
            return Err(wrong(
                "sslnegotiation=direct needs sslmode=require, verify-ca or verify-full",
            ));
        }
        let revocation_directory = parameters.text("sslcrldir").map(PathBuf::from);
        let revocation_file = match (parameters.text("sslcrl"), &revocation_directory) {
            (None, None) => parameters.existing_at_home(".postgresql/root.crl"),
            (named, _) => named.map(PathBuf::from),
        };
        Ok(Security {
            tls,
            negotiation: negotiation.unwrap_or(Negotiation::Postgres),
            sends_host_name: (parameters.get("sslsni")).is_none_or(|flag| flag.starts_with('1')),
            client_certificate,
            versions: versions(parameters)?,
            revocation_file,
            revocation_directory,
            channel_binding: wish("channel_binding", "prefer")?,
            methods: methods(&parameters.list("require_auth"))?,
            peer: parameters.text("requirepeer"),
        })
    }
}

fn tls(parameters: &Parameters<'_>, client_certificate: Wish) -> Result<ClientTls> {
    // Only a file that the URL names has to exist.
    let is_named = |name| parameters.given(name).is_some_and(|path| !path.is_empty());
    let file = |name, at_home| match parameters.text(name) {
        Some(path) if is_named(name) => Some(path),
        Some(path) => std::fs::File::open(&path).is_ok().then_some(path),
        None => Some(parameters.existing_at_home(at_home)?.display().to_string()),
    };
    let certificate = file("sslcert", ".postgresql/postgresql.crt");
    let key = file("sslkey", ".postgresql/postgresql.key");
    let is_wanted = certificate.is_some() && key.is_some() || is_named("sslcert");
    let is_used = is_wanted && client_certificate != Wish::Never;
    let (certificate, key) = if is_used {
        (certificate, key)
    } else {
        (None, None)
    };
    let tls = TlsParameters {
        mode: parameters.get("sslmode"),
        roots: parameters.get("sslrootcert"),
        certificate,
        key,
        password_file: None,
    };
    let resolved = tls.resolve(parameters.existing_at_home(".postgresql/root.crt"));
    match parameters.text("sslpassword") {
        Some(_) if is_used => resolved.map_err(|error| {
            error.hint("pyql cannot decrypt a key with sslpassword. Decrypt it with openssl pkey.")
        }),
        _ => resolved,
    }
}

fn versions(parameters: &Parameters<'_>) -> Result<Vec<TlsVersion>> {
    let version = |name| match parameters.text(name).map(|text| text.to_lowercase()) {
        None => Ok(None),
        Some(text) => match text.as_str() {
            "tlsv1" => Ok(Some(TlsVersion::V1_0)),
            "tlsv1.1" => Ok(Some(TlsVersion::V1_1)),
            "tlsv1.2" => Ok(Some(TlsVersion::V1_2)),
            "tlsv1.3" => Ok(Some(TlsVersion::V1_3)),
            _ => Err(wrong(format!("{name} must be like TLSv1.2"))),
        },
    };
    let min = version("ssl_min_protocol_version")?.unwrap_or(TlsVersion::V1_2);
    let max = version("ssl_max_protocol_version")?.unwrap_or(TlsVersion::V1_3);
    let mut versions = vec![TlsVersion::V1_3, TlsVersion::V1_2];
    versions.retain(|version| (min..=max).contains(version));
    if versions.is_empty() {
        return Err(wrong(
            "ssl_min_protocol_version and ssl_max_protocol_version must allow TLSv1.2 or TLSv1.3",
        ));
    }
    Ok(versions)
}

/// Reads a list of the methods that are allowed, or of those that are not, each after `!`.
fn methods(list: &[String]) -> Result<Vec<Method>> {
    let is_negated = list.first().is_none_or(|first| first.starts_with('!'));
    let mut listed = Vec::new();
    for item in list {
        if item.starts_with('!') != is_negated {
            return Err(wrong("require_auth cannot mix methods with and without !"));
        }
        let name = item.strip_prefix('!').unwrap_or(item);
        match METHODS.iter().find(|(known, _)| *known == name) {
            Some((_, method)) if !listed.contains(method) => listed.push(*method),
            _ => return Err(wrong("require_auth has an unknown or repeated method")),
        }
    }
    let all = METHODS.iter().map(|(_, method)| *method);
    Ok(all
        .filter(|method| listed.contains(method) != is_negated)
        .collect())
}
