//! Rules in the format of PostgreSQL's `pg_hba.conf`, which limit who connects from where.
//!
//! The first rule that matches decides, and a client that matches none is refused. A rule that admits a
//! client does not replace its password. Source: PostgreSQL manual, "The pg_hba.conf File".
//!
//! Not handled, and refused with their line: host names, patterns, included files, options, and methods
//! without a password.

use std::net::IpAddr;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::text_file::INVALID_BYTES;
use pyql_catalog::Catalog;
use pyql_catalog::actor::memberships;
use pyql_catalog::joins::Network;

/// The rules of one file, in their order.
#[derive(Debug)]
pub struct HostRules(Vec<Rule>);

/// A client that has not proven who it is yet.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    /// Where it connects from.
    pub address: IpAddr,
    /// Whether its connection has TLS.
    pub is_encrypted: bool,
    /// The user that it claims to be, who may not exist.
    pub user: &'a str,
}

#[derive(Debug)]
struct Rule {
    /// Whether a connection must have TLS, or must lack it.
    is_encrypted: Option<bool>,
    databases: Vec<Name>,
    users: Vec<Name>,
    /// `None` stands for all addresses.
    network: Option<Network>,
    admits: bool,
}

/// An item of the field for databases or for users.
#[derive(Debug)]
enum Name {
    All,
    Exact(String),
    /// `+role`: the role and its members.
    MemberOf(String),
    /// `sameuser`: the database with the user's name.
    SameUser,
    /// `samerole`: the databases with the names of the user's roles.
    SameRole,
}

/// An item of a line. Quotes make a keyword an ordinary name.
#[derive(Default)]
struct Token {
    text: String,
    is_quoted: bool,
}

impl HostRules {
    /// Parses the text of a file. Fails with F0000 and the number of the first line that is wrong.
    /// U+FFFD stands for invalid bytes, which only comments may have.
    pub fn parse(text: &str) -> Result<HostRules> {
        let mut rules = Vec::new();
        let mut record = String::new();
        // The empty line ends a record whose last line is continued.
        for (number, line) in (1..).zip(text.lines().chain([""])) {
            if let Some(start) = line.strip_suffix('\\') {
                record.push_str(start);
                continue;
            }
            record.push_str(line);
            let rule = Rule::parse(&fields(&std::mem::take(&mut record))).map_err(|reason| {
                Error::new(
                    SqlState::CONFIG_FILE_ERROR,
                    format!("line {number}: {reason}"),
                )
            })?;
            rules.extend(rule);
        }
        if rules.is_empty() {
            let message = "it has no rule for TCP connections, so nobody could connect";
            return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message));
        }
        Ok(HostRules(rules))
    }

    /// Fails with 28000 unless the client may connect to a database. `database` has all names of that
    /// database, first the name that the client has given.
    pub fn check(&self, catalog: &Catalog, client: Client<'_>, database: &[&str]) -> Result<()> {
        let user = catalog.user_named(client.user);
        let ids = user.map_or(Vec::new(), |user| {
            memberships(&catalog.users, user.id, false)
        });
        let roles = ids.iter().filter_map(|id| catalog.users.get(id));
        let roles: Vec<_> = roles.map(|role| role.name.as_str()).collect();
        let address = client.address.to_canonical();
        let has = |names: &[Name], name: &str| {
            names.iter().any(|own| match own {
                Name::All => true,
                Name::Exact(own) => own == name,
                Name::MemberOf(role) => roles.contains(&role.as_str()),
                Name::SameUser => name == client.user,
                Name::SameRole => roles.contains(&name),
            })
        };
        // The role may exist only in a source. Nobody can tell that the client is not a member of it.
        let is_unknown = |name: &Name| matches!(name, Name::MemberOf(role) if catalog.user_named(role).is_none());
        let first = self.0.iter().find(|rule| {
            rule.is_encrypted
                .is_none_or(|own| own == client.is_encrypted)
                && rule.network.is_none_or(|own| own.contains(address))
                && (has(&rule.users, client.user)
                    || !rule.admits && rule.users.iter().any(is_unknown))
                && database.iter().any(|name| has(&rule.databases, name))
        });
        // Drivers and monitoring look for PostgreSQL's words.
        let verdict = match first {
            Some(rule) if rule.admits => return Ok(()),
            Some(_) => "pg_hba.conf rejects connection",
            None => "no pg_hba.conf entry",
        };
        let message = format!(
            "{verdict} for host \"{address}\", user \"{}\", database \"{}\", {} encryption",
            client.user,
            database.first().unwrap_or(&""),
            if client.is_encrypted { "SSL" } else { "no" }
        );
        let error = Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message);
        Err(
            if first.is_some_and(|rule| rule.users.iter().any(is_unknown)) {
                error
                    .detail("A rule that rejects the members of an unknown role rejects everybody.")
            } else {
                error
            },
        )
    }
}

impl Rule {
    /// Returns `None` for an empty line, and for a rule that no client of pyql can match.
    fn parse(fields: &[Vec<Token>]) -> Result<Option<Rule>, String> {
        let Some((kind, rest)) = fields.split_first() else {
            return Ok(None);
        };
        let mut tokens = fields.iter().flatten();
        if tokens.any(|token| token.text.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(INVALID_BYTES.to_owned());
        }
        let is_encrypted = match single(kind)? {
            "local" | "hostgssenc" => return Ok(None),
            "host" | "hostnogssenc" => None,
            "hostssl" => Some(true),
            "hostnossl" => Some(false),
            other => return Err(format!("the connection type \"{other}\" is not supported")),
        };
        let [databases, users, address, rest @ ..] = rest else {
            return Err("expected a database, a user, an address and a method".to_owned());
        };
        let databases = databases
            .iter()
            .filter(|own| !own.is_keyword("replication"));
        let databases: Vec<_> = databases.map(Token::database).collect::<Result<_, _>>()?;
        if databases.is_empty() {
            return Ok(None);
        }
        let (network, rest) = match (single(address)?, rest) {
            ("all", _) => (None, rest),
            (cidr, _) if cidr.contains('/') => (Some(network(cidr)?), rest),
            (host, [mask, rest @ ..]) if host.parse::<IpAddr>().is_ok() => {
                let prefix = prefix_of(single(mask)?)?;
                (Some(network(&format!("{host}/{prefix}"))?), rest)
            }
            (other, _) => return Err(not_a_network(other)),
        };
        let admits = match rest {
            [] => return Err("expected a method".to_owned()),
            [method] => admits(single(method)?)?,
            _ => return Err("options after the method are not supported".to_owned()),
        };
        Ok(Some(Rule {
            is_encrypted,
            databases,
            users: users.iter().map(Token::user).collect::<Result<_, _>>()?,
            network,
            admits,
        }))
    }
}

impl Token {
    fn is_keyword(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text == keyword
    }

    fn database(&self) -> Result<Name, String> {
        if self.is_keyword("sameuser") {
            Ok(Name::SameUser)
        } else if self.is_keyword("samerole") || self.is_keyword("samegroup") {
            Ok(Name::SameRole)
        } else {
            self.name()
        }
    }

    fn user(&self) -> Result<Name, String> {
        match self.text.strip_prefix('+') {
            Some(role) if !self.is_quoted => Ok(Name::MemberOf(role.to_owned())),
            _ => self.name(),
        }
    }

    fn name(&self) -> Result<Name, String> {
        let text = &self.text;
        if text.starts_with('/') || text.starts_with('@') && !self.is_quoted {
            return Err(format!(
                "patterns and files such as \"{text}\" are not supported: list the names"
            ));
        }
        Ok(if self.is_keyword("all") {
            Name::All
        } else {
            Name::Exact(text.clone())
        })
    }
}

/// Splits a record at blanks into fields, and each field at commas. A comma joins across blanks.
fn fields(record: &str) -> Vec<Vec<Token>> {
    let mut fields: Vec<Vec<Token>> = Vec::new();
    let mut characters = record.chars().peekable();
    let mut continues = false;
    loop {
        while characters.next_if(|own| own.is_whitespace()).is_some() {}
        if characters.peek().is_none_or(|own| *own == '#') {
            return fields;
        }
        let mut token = Token {
            is_quoted: characters.peek() == Some(&'"'),
            ..Token::default()
        };
        let mut in_quotes = false;
        let ends = |own: &char| own.is_whitespace() || ",#".contains(*own);
        while let Some(character) = characters.next_if(|own| in_quotes || !ends(own)) {
            if character != '"' || in_quotes && characters.next_if_eq(&'"').is_some() {
                token.text.push(character);
            } else {
                in_quotes = !in_quotes;
            }
        }
        match fields.last_mut() {
            Some(field) if continues => field.push(token),
            _ => fields.push(vec![token]),
        }
        continues = characters.next_if_eq(&',').is_some();
    }
}

fn single(field: &[Token]) -> Result<&str, String> {
    match field {
        [only] => Ok(&only.text),
        _ => Err("only databases and users can be lists".to_owned()),
    }
}

fn network(cidr: &str) -> Result<Network, String> {
    Network::parse(cidr).map_err(|_| not_a_network(cidr))
}

fn not_a_network(text: &str) -> String {
    format!("the address \"{text}\" is not supported: write a network such as 10.0.0.0/8, or all")
}

/// The length of the prefix that a mask such as 255.255.0.0 keeps.
fn prefix_of(mask: &str) -> Result<u32, String> {
    let bits = match mask.parse() {
        Ok(IpAddr::V4(mask)) => Some(u128::from(mask.to_bits()) << 96),
        Ok(IpAddr::V6(mask)) => Some(mask.to_bits()),
        Err(_) => None,
    };
    let whole = bits.filter(|bits| bits.leading_ones() == bits.count_ones());
    let wrong = || format!("expected a mask such as 255.255.0.0 instead of \"{mask}\"");
    whole.map(u128::leading_ones).ok_or_else(wrong)
}

fn admits(method: &str) -> Result<bool, String> {
    match method {
        "scram-sha-256" | "md5" | "password" => Ok(true),
        "reject" => Ok(false),
        _ => Err(format!(
            "the method \"{method}\" is not supported, since pyql always asks for a password: write scram-sha-256 or reject"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str = r#"
        local all postgres peer
        host replication all 127.0.0.1/32 trust  # No client of pyql replicates.
        host all mallory all reject
        host locked +unknown all reject
        hostssl shop, "a ""b""" ann,bob 10.0.0.0 255.0.0.0 md5
        hostnossl sameuser all \
            192.168.1.7/24 scram-sha-256
        host "all" "+x" ::1/128 password"#;

    #[test]
    fn first_matching_rule_decides() {
        let rules = HostRules::parse(RULES).unwrap();
        for (user, database, address, is_encrypted, expected) in [
            ("ann", "shop", "10.1.2.3", true, ""),
            ("bob", "a \"b\"", "::ffff:10.1.2.3", true, ""),
            ("ann", "shop", "10.1.2.3", false, "no pg_hba.conf entry"),
            ("ann", "shop", "11.1.2.3", true, "no pg_hba.conf entry"),
            ("ann", "ann", "192.168.1.200", false, ""),
            ("ann", "bob", "192.168.1.200", false, "no pg_hba.conf entry"),
            (
                "mallory",
                "mallory",
                "192.168.1.200",
                false,
                "pg_hba.conf rejects connection",
            ),
            (
                "locked",
                "locked",
                "192.168.1.200",
                false,
                "pg_hba.conf rejects connection",
            ),
            ("+x", "all", "::1", false, ""),
            ("+x", "shop", "::1", false, "no pg_hba.conf entry"),
            (
                "ann",
                "replication",
                "127.0.0.1",
                false,
                "no pg_hba.conf entry",
            ),
        ] {
            let client = Client {
                address: address.parse().unwrap(),
                is_encrypted,
                user,
            };
            let refusal = rules.check(&Catalog::default(), client, &[database]).err();
            let message = refusal.as_ref().map_or("", Error::message);
            assert_eq!(
                message.split(" for ").next(),
                Some(expected),
                "{user} {database} {address}"
            );
        }
    }

    #[test]
    fn rules_that_would_be_weaker_or_ignored_are_refused() {
        for (rule, expected) in [
            ("host all all all trust", "line 2: the method \"trust\""),
            ("hostssl all all all md5 clientcert=verify-full", "options"),
            ("host all all db.example md5", "the address"),
            ("host all all samenet md5", "the address"),
            ("host all all 10.0.0.0/33 md5", "the address"),
            ("host all all 10.0.0.0 md5", "a mask"),
            ("host all all 10.0.0.0 255.0.255.0 md5", "a mask"),
            ("host all @admins all md5", "patterns and files"),
            ("host \"/^db\" all all md5", "patterns and files"),
            ("host all all all", "expected a method"),
            ("include other.conf", "the connection type"),
            ("local all all peer", "no rule"),
        ] {
            let error = HostRules::parse(&format!("\n{rule}")).unwrap_err();
            assert!(error.message().contains(expected), "{rule}: {error}");
        }
    }
}
