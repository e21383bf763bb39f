//! What 0.6.0 took a URL for, which the directories of its proxies and agents remember.
//!
//! That version read no host, port, user or database from the environment, and added the parameters `host`
//! and `port` to the hosts before the path instead of replacing these.

use percent_encoding::percent_decode_str;
use pyql_base::error::{Error, SqlState};
use pyql_base::platform;

use super::url::{Url, hosts_and_ports};
use super::{Address, DEFAULT_PORT, stored_form};

/// The names that 0.6.0 has given to the database of a URL.
pub struct FormerLocation {
    /// Its `Server::location`, after which a proxy names the directory of the agent.
    pub shown: String,
    /// Its [`Config::stored_location`](crate::Config::stored_location).
    pub stored: String,
    /// Set if the URL leads elsewhere now. A directory that has one of the two names must not go on with it.
    pub refusal: Option<Error>,
    /// Set if the environment gives the URL another user or IP address now. The names show neither, so only
    /// the age of a directory tells whether it may go on.
    pub refusal_if_old: Option<Error>,
}

#[derive(Default)]
struct Reading {
    names: Vec<String>,
    ports: Vec<u16>,
    database: String,
    /// Empty for the user of the process.
    user: String,
    has_ip: bool,
}

impl FormerLocation {
    /// `address` is what the URL means now. Returns `None` if 0.6.0 has refused the URL.
    pub(crate) fn of(url: &str, address: &Address) -> Option<FormerLocation> {
        let former = Reading::of(url)?;
        let database = &former.database;
        let host = former.names.first().map_or("", String::as_str);
        let shown = format!(
            "PostgreSQL database {database} at {host}:{}",
            former.port(0)
        );
        let refusal = (!former.reaches(address)).then(|| {
            let message = format!(
                "this directory was used for {shown}, but its URL now means database {} at {}",
                address.database, address.hosts[0]
            );
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .detail("Unlike in pyql 0.6.0, ?host= and ?port= replace the host and port before them, and variables such as PGPORT supply what a URL lacks. Nothing was changed.")
                .hint("Name each host with its port, and the database, only once and in the URL itself, as in postgres://user@host:5432/name.")
        });
        let refusal_if_old = former.supplied_to(address).map(|(parameter, variable)| {
            let message = format!(
                "this directory was used for {shown} by a version that ignored {variable}, which now changes its {parameter}"
            );
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .detail("Nothing was changed.")
                .hint(format!("Unset {variable} and PGSERVICE, or write the {parameter} into the URL."))
        });
        Some(FormerLocation {
            refusal_if_old,
            stored: format!("{} {database}", stored_form(&former.names, &former.ports)),
            shown,
            refusal,
        })
    }
}

impl Reading {
    fn of(url: &str) -> Option<Reading> {
        let text = |encoded: &str| percent_decode_str(encoded).decode_utf8_lossy().into_owned();
        let url = Url::split(url).ok()?;
        let mut reading = Reading {
            database: text(url.database),
            user: text(url.login.split(':').next()?),
            ..Reading::default()
        };
        if !url.hosts.is_empty() {
            let (names, ports) = hosts_and_ports(url.hosts).ok()?;
            reading.names.extend(names.split(',').map(text));
            reading.add_ports(&text(&ports))?;
        }
        for pair in url.query.unwrap_or_default().split_terminator('&') {
            match pair.split_once('=')? {
                ("host", name) => reading.names.push(text(name)),
                ("port", ports) => reading.add_ports(&text(ports))?,
                ("dbname", name) => reading.database = text(name),
                ("user", name) => reading.user = text(name),
                ("hostaddr", _) => reading.has_ip = true,
                ("service", _) => return None,
                _ => {}
            }
        }
        if reading.database.is_empty() {
            reading.database.clone_from(&reading.user);
        }
        Some(reading)
    }

    fn add_ports(&mut self, list: &str) -> Option<()> {
        for port in list.split(',') {
            self.ports.push(match port {
                "" => DEFAULT_PORT,
                port => port.parse().ok()?,
            });
        }
        Some(())
    }

    fn port(&self, position: usize) -> u16 {
        let port = self.ports.get(position).or(self.ports.first());
        port.copied().unwrap_or(DEFAULT_PORT)
    }

    /// The parameter in which an address differs without a change of its names, and the variable for it.
    fn supplied_to(&self, address: &Address) -> Option<(&'static str, &'static str)> {
        let own = platform::user_name(platform::user_id());
        if self.user.is_empty() && own.is_some_and(|own| own != address.user) {
            return Some(("user", "PGUSER"));
        }
        (!self.has_ip && address.hosts[0].ip.is_some()).then_some(("hostaddr", "PGHOSTADDR"))
    }

    /// Whether the first host that this reading could connect to, and its database, are those of an address.
    fn reaches(&self, address: &Address) -> bool {
        let first = &address.hosts[0];
        let is_same_server = match self.names.iter().position(|name| !name.is_empty()) {
            Some(at) => self.names[at] == first.name && self.port(at) == first.port,
            // Only `hostaddr` names the host.
            None => self.port(0) == first.port,
        };
        is_same_server && self.database == address.database
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_that_change_the_user_or_the_ip_address_are_noticed() {
        for (url, variable, value, is_refused) in [
            ("a/db", "PGUSER", "not the user of the process", true),
            ("ann@a/db", "PGUSER", "bob", false),
            ("ann@a/db", "PGHOSTADDR", "::1", true),
            ("ann@a/db?hostaddr=127.0.0.1", "PGHOSTADDR", "::1", false),
        ] {
            let url = format!("postgres://{url}");
            let environment = |name: &str| (name == variable).then(|| value.to_owned());
            let address = Address::parse(&url, &environment).unwrap();
            let former = FormerLocation::of(&url, &address).unwrap();
            assert_eq!(former.refusal_if_old.is_some(), is_refused, "{url}");
        }
    }

    #[test]
    fn urls_that_lead_elsewhere_than_in_0_6_are_refused() {
        let variables = [("PGPORT", "7"), ("PGDATABASE", "crm")];
        let environment = |name: &str| {
            let found = variables.iter().find(|(own, _)| *own == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        for (url, shown, stored, is_refused) in [
            ("a:1/db", "db at a:1", r#"[Tcp("a")] [1] db"#, false),
            ("a:1?dbname=db", "db at a:1", r#"[Tcp("a")] [1] db"#, false),
            ("/db?hostaddr=::1&port=1", "db at :1", "[] [1] db", false),
            (
                ":1/db?host=/run",
                "db at :1",
                r#"[Tcp(""), Unix("/run")] [1] db"#,
                false,
            ),
            ("/db?hostaddr=::1", "db at :5432", "[] [] db", true),
            ("a/db", "db at a:5432", r#"[Tcp("a")] [5432] db"#, true),
            ("a:1", "ann at a:1", r#"[Tcp("a")] [1] ann"#, true),
            (
                "a:1/db?host=b&port=2",
                "db at a:1",
                r#"[Tcp("a"), Tcp("b")] [1, 2] db"#,
                true,
            ),
        ] {
            let url = format!("postgres://ann@{url}");
            let address = Address::parse(&url, &environment).unwrap();
            let former = FormerLocation::of(&url, &address).unwrap();
            assert_eq!(former.shown, format!("PostgreSQL database {shown}"));
            assert_eq!(former.stored, stored);
            assert_eq!(former.refusal.is_some(), is_refused, "{url}");
        }
    }
}
