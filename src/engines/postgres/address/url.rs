//! Splits a URL into parameters, and finds those that it lacks in a service file or in the environment.
//!
//! No error quotes a value, since a mistyped password can end up in any of them.
//!
//! Source: PostgreSQL's documentation, "Connection URIs" and "The Connection Service File".

use std::collections::BTreeMap;
use std::path::PathBuf;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::text_file::TextFile;

/// The parameters of libpq 17, each with the variable that stands in for it, if any.
const KNOWN: [(&str, &str); 41] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("client_encoding", "PGCLIENTENCODING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("fallback_application_name", ""),
    ("gssdelegation", "PGGSSDELEGATION"),
    ("gssencmode", "PGGSSENCMODE"),
    ("gsslib", "PGGSSLIB"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("keepalives", ""),
    ("keepalives_count", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("krbsrvname", "PGKRBSRVNAME"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("replication", ""),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcompression", "PGSSLCOMPRESSION"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslpassword", ""),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("tcp_user_timeout", ""),
    ("user", "PGUSER"),
];

/// The directory of the system's service file in Debian's libpq.
const SYSTEM_DIRECTORY: &str = "/etc/postgresql-common";

/// Returns the value of an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The parts of a URL, still encoded.
pub(super) struct Url<'a> {
    pub(super) login: &'a str,
    pub(super) hosts: &'a str,
    pub(super) database: &'a str,
    pub(super) query: Option<&'a str>,
}

impl Url<'_> {
    pub(super) fn split(url: &str) -> Result<Url<'_>> {
        let rest = url.strip_prefix("postgresql://");
        let rest = rest.or_else(|| url.strip_prefix("postgres://"));
        let rest = rest.ok_or_else(malformed)?;
        // A password may have a question mark, but no slash.
        let login = rest.split_once('@');
        let login = login.filter(|(login, _)| !login.contains('/'));
        let (login, rest) = login.unwrap_or(("", rest));
        let query = rest.split_once('?');
        let rest = query.map_or(rest, |(before, _)| before);
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        // `user:12/rest@host` has a password with a slash, which errors would show as a port and a name.
        if login.is_empty() && hosts.contains(':') && database.contains('@') {
            return Err(malformed());
        }
        Ok(Url {
            login,
            hosts,
            database,
            query: query.map(|(_, query)| query),
        })
    }
}

/// Returns the URL of another database of the same server. The last `dbname` overrides all others.
pub fn with_database(url: &str, name: &str) -> String {
    let separator = match Url::split(url).ok().and_then(|url| url.query) {
        None => "?",
        Some(query) if query.is_empty() || query.ends_with('&') => "",
        Some(_) => "&",
    };
    let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
    format!("{url}{separator}dbname={name}")
}

/// The parameters of a connection, by name.
pub(super) struct Parameters<'a> {
    /// Those of the URL and of its service. Only a password may be other than UTF-8.
    given: BTreeMap<&'static str, Vec<u8>>,
    environment: Environment<'a>,
    /// Whether the URL has hosts before its path.
    pub(super) has_authority: bool,
}

impl<'a> Parameters<'a> {
    pub(super) fn read(url: &str, environment: Environment<'a>) -> Result<Parameters<'a>> {
        let url = Url::split(url)?;
        let mut parameters = Parameters {
            given: BTreeMap::new(),
            environment,
            has_authority: !url.hosts.is_empty(),
        };
        let (user, password) = url.login.split_once(':').unwrap_or((url.login, ""));
        let (hosts, ports) = hosts_and_ports(url.hosts)?;
        for (name, value) in [
            ("user", user),
            ("password", password),
            ("host", hosts.as_str()),
            ("port", ports.as_str()),
            ("dbname", url.database),
        ] {
            if !value.is_empty() {
                parameters.set(name, decoded(value)?)?;
            }
        }
        for pair in url.query.unwrap_or_default().split_terminator('&') {
            let pair = pair.split_once('=');
            let pair = pair.filter(|(_, value)| !value.contains('='));
            let (name, value) = pair.ok_or_else(malformed_parameter)?;
            let name = String::from_utf8_lossy(&decoded(name)?).into_owned();
            match (name.as_str(), &decoded(value)?[..]) {
                ("ssl", b"true") | ("requiressl", [b'1', ..]) => {
                    parameters.set("sslmode", "require".into())?;
                }
                ("requiressl", _) => parameters.set("sslmode", "prefer".into())?,
                (name, value) => parameters.set(name, value.to_vec())?,
            }
        }
        if let Some(service) = parameters.get("service") {
            parameters.add_service(&service)?;
        }
        Ok(parameters)
    }

    fn set(&mut self, name: &str, value: Vec<u8>) -> Result<()> {
        let name = known(name).ok_or_else(|| unknown_parameter(name))?;
        if name != "password" && str::from_utf8(&value).is_err() {
            return Err(wrong(format!("{name} is not valid UTF-8")));
        }
        self.given.insert(name, value);
        Ok(())
    }

    /// Adds what the URL lacks from the first file that defines a service.
    fn add_service(&mut self, service: &str) -> Result<()> {
        let of_user = self.variable("PGSERVICEFILE").map(PathBuf::from);
        let system = self.variable("PGSYSCONFDIR");
        let system = PathBuf::from(system.as_deref().unwrap_or(SYSTEM_DIRECTORY));
        let files = [
            of_user.or_else(|| self.existing_at_home(".pg_service.conf")),
            Some(system.join("pg_service.conf")).filter(|path| path.exists()),
        ];
        let heading = format!("[{service}]");
        for path in files.into_iter().flatten() {
            let unread = |cause: String| wrong(format!("service file {}: {cause}", path.display()));
            let file = TextFile::read(&path)?;
            let mut lines = file.lossy_text().lines().map(str::trim).zip(1..);
            if !lines.any(|(line, _)| line.starts_with(&heading)) {
                continue;
            }
            for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
                if line.is_empty() || line.starts_with('#') {
                    continue;
                }
                file.check_line(number - 1)?;
                let pair = line.split_once('=').filter(|(name, _)| *name != "service");
                let pair = pair.and_then(|(name, value)| Some((known(name)?, value)));
                let (name, value) =
                    pair.ok_or_else(|| unread(format!("line {number} sets no known parameter")))?;
                self.given.entry(name).or_insert_with(|| value.into());
            }
            return Ok(());
        }
        Err(wrong("no service file defines the service of the address"))
    }

    fn variable(&self, name: &str) -> Option<String> {
        (self.environment)(name).filter(|value| !value.is_empty())
    }

    /// The path of a file in the home directory, if that file exists.
    pub(super) fn existing_at_home(&self, name: &str) -> Option<PathBuf> {
        let path = PathBuf::from(self.variable("HOME")?).join(name);
        path.exists().then_some(path)
    }

    /// The value in the URL or its service.
    pub(super) fn given(&self, name: &str) -> Option<&[u8]> {
        debug_assert!(known(name).is_some(), "{name} is a parameter");
        self.given.get(name).map(Vec::as_slice)
    }

    /// The given value, or else that of the environment. An empty value hides the environment's.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        if let Some(value) = self.given(name) {
            return Some(String::from_utf8_lossy(value).into_owned());
        }
        let (_, variable) = KNOWN.iter().find(|(known, _)| *known == name)?;
        self.variable(variable)
    }

    /// Like [`Parameters::get`], where an empty value asks for the default.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// The items between the commas of a value.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let items = |text: String| text.split(',').map(str::to_owned).collect();
        self.text(name).map(items).unwrap_or_default()
    }

    /// An integer, where a negative number counts as zero.
    pub(super) fn number(&self, name: &str) -> Result<Option<u32>> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let number = text.trim().parse::<i32>();
        let number = number.map_err(|_| wrong(format!("{name} must be an integer")))?;
        Ok(Some(number.max(0).unsigned_abs()))
    }

    /// The meaning of a value that must be one of some words.
    pub(super) fn choice<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<Option<T>> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        match words.iter().find(|(word, _)| *word == value) {
            Some((_, meaning)) => Ok(Some(*meaning)),
            None => {
                let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
                Err(wrong(format!("{name} must be one of {}", words.join(", "))))
            }
        }
    }
}

fn known(name: &str) -> Option<&'static str> {
    KNOWN.iter().map(|entry| entry.0).find(|key| *key == name)
}

/// Turns `a:1,[::1]` into `a,::1` and `1,`.
pub(super) fn hosts_and_ports(list: &str) -> Result<(String, String)> {
    let mut hosts = Vec::new();
    let mut ports = Vec::new();
    for item in list.split(',') {
        let (host, port) = match item.strip_prefix('[').map(|rest| rest.split_once(']')) {
            None => item.split_once(':').unwrap_or((item, "")),
            Some(None | Some(("", _))) => return Err(malformed()),
            Some(Some((host, ""))) => (host, ""),
            Some(Some((host, rest))) => (host, rest.strip_prefix(':').ok_or_else(malformed)?),
        };
        hosts.push(host);
        ports.push(port);
    }
    Ok((hosts.join(","), ports.join(",")))
}

fn decoded(text: &str) -> Result<Vec<u8>> {
    let is_byte = |rest: &str| {
        let digits = rest.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit) && digits != b"00")
    };
    if !text.split('%').skip(1).all(is_byte) {
        let error = wrong("the address of the database has an invalid percent-encoding");
        return Err(error.hint("Write a percent sign as %25."));
    }
    Ok(percent_decode_str(text).collect())
}

pub(super) fn malformed() -> Error {
    wrong("the address of the database is not like postgres://user@host:5432/name")
        .hint("In a password, write @ as %40 and / as %2F.")
}

fn malformed_parameter() -> Error {
    wrong("the parameters in the address of the database must be like name=value")
        .hint("In a value, write = as %3D and & as %26.")
}

fn unknown_parameter(name: &str) -> Error {
    let is_word = |letter: char| letter.is_ascii_alphabetic() || "_-".contains(letter);
    if name.is_empty() || !name.chars().all(is_word) {
        return malformed_parameter();
    }
    wrong(format!(
        "the address of the database has the unknown parameter {name}"
    ))
    .hint("The parameters are those of PostgreSQL 17's libpq.")
}

pub(super) fn wrong(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
