//! Lets several proxies with the same flags form exactly one cluster.
//!
//! The source decides: a proxy with an empty directory founds the cluster only if the source belongs
//! to none, no other proxy answers, and its own address sorts first. Any other proxy waits until one
//! serves, checks that both have the same databases, and joins it as a node.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use futures::future::join_all;
use pyql_agent::DatabaseLocation;
use pyql_base::error::{Error, Result, SqlState};
use pyql_manager::proxies::ProxyIdentity;
use pyql_rpc::joining::{plain_client, with_scheme};
use pyql_source::lineage;
use pyql_types::id::ClusterId;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use super::checks::of_another_cluster;
use super::database::{Database, Role};
use super::refused;
use super::setup::{Settings, Setup};

/// The timeout for another proxy, or a database, to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The pause between two rounds of asking the other proxies.
const PAUSE: Duration = Duration::from_millis(500);

/// The proxies of `--proxies`.
pub(super) struct Peers {
    /// The host at which the others reach this proxy; `None` if each listener has an address of its own.
    pub(super) host: Option<String>,
    /// The REST addresses of the other proxies.
    pub(super) others: Vec<String>,
    /// The address of the proxy that may found the cluster; `None` if that is this proxy.
    founder: Option<String>,
}

/// What a node answers at `/pyql/node`.
#[derive(Deserialize)]
struct Greeting {
    proxy: Option<ProxyIdentity>,
}

/// An entry of `--proxies`.
struct Listed<'a> {
    address: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> Listed<'a> {
    fn parse(address: &'a str) -> Result<Listed<'a>> {
        let parts = address.rsplit_once(':').and_then(|(host, port)| {
            let host = host.trim_matches(['[', ']']);
            let is_host = !host.is_empty() && !host.contains('/');
            is_host.then_some(host).zip(port.parse().ok())
        });
        let wrong = || {
            invalid(format!(
                "--proxies has \"{address}\", which is not like host:8080"
            ))
        };
        let (host, port) = parts.ok_or_else(wrong)?;
        Ok(Listed {
            address,
            host,
            port,
        })
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let found = (self.host, self.port).to_socket_addrs();
        found.into_iter().flatten().map(|own| own.ip()).collect()
    }

    /// Whether the entry names a listener of this machine.
    fn is_at(&self, http: SocketAddr, advertise: Option<&str>) -> bool {
        let is_own = |ip: IpAddr| {
            ip == http.ip() || http.ip().is_unspecified() && UdpSocket::bind((ip, 0)).is_ok()
        };
        self.port == http.port()
            && match advertise {
                Some(host) => host == self.host,
                None => self.addresses().into_iter().any(is_own),
            }
    }

    fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

impl Peers {
    /// Finds this proxy in the list, by its listeners for REST and for other nodes. `None` if the list
    /// is empty. Fails if the proxies could not share these databases.
    pub(super) fn find(
        list: &[String],
        [http, peer]: [SocketAddr; 2],
        advertise: Option<&str>,
        databases: &[Database],
    ) -> Result<Option<Peers>> {
        let listed = list.iter().map(|address| Listed::parse(address.trim()));
        let mut listed = listed.collect::<Result<Vec<_>>>()?;
        listed.sort_by_key(|entry| entry.address);
        listed.dedup_by_key(|entry| entry.address);
        let Some(first) = listed.first() else {
            return Ok(None);
        };
        let is_one_machine = listed.iter().all(Listed::is_loopback);
        for database in databases {
            check_shared(database, is_one_machine)?;
        }
        if !is_one_machine && (peer.ip().is_loopback() || http.ip().is_loopback()) {
            return Err(
                invalid("the other proxies cannot connect to a loopback address")
                    .hint("Add --http 0.0.0.0:8080 --peer 0.0.0.0:7433."),
            );
        }
        let (own, others): (Vec<_>, Vec<_>) = listed
            .iter()
            .partition(|entry| entry.is_at(http, advertise));
        let [own] = own[..] else {
            let message = format!(
                "--proxies must name this proxy exactly once, with port {}",
                http.port()
            );
            return Err(invalid(message).hint(
                "List the --http address of each proxy. If this machine is known by an address that it does not have itself, give that host with --advertise.",
            ));
        };
        Ok(Some(Peers {
            host: (http.ip().is_unspecified() || peer.ip().is_unspecified())
                .then(|| own.host.to_owned()),
            others: others
                .iter()
                .map(|entry| entry.address.to_owned())
                .collect(),
            founder: (own.address != first.address).then(|| first.address.to_owned()),
        }))
    }

    /// For a proxy with an empty directory, waits until another proxy serves, and returns its data
    /// cluster. Returns `None` if this proxy is to found the cluster. There is no timeout, since a new
    /// start would only wait again.
    pub(super) async fn enter(&self, setup: &Setup<'_>) -> Result<Option<ClusterId>> {
        let client =
            plain_client(ANSWER_MAX).map_err(|error| Error::internal(error.to_string()))?;
        let mut said = String::new();
        loop {
            let asked = self.others.iter().map(|address| async {
                let url = format!("{}/pyql/node", with_scheme(address));
                let answer = client.get(url).timeout(ANSWER_MAX).send().await.ok()?;
                Some((
                    address.as_str(),
                    answer.json::<Greeting>().await.ok()?.proxy,
                ))
            });
            let answers: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
            let serving: Vec<_> = answers
                .iter()
                .filter_map(|answer| answer.1.as_ref())
                .collect();
            if !serving.is_empty() {
                return check_same_databases(setup, &serving).await.map(Some);
            }
            let reason = match (answers.first(), &self.founder) {
                (Some((address, _)), _) => {
                    format!("the node at {address} is still starting, or runs without --proxies")
                }
                (None, Some(founder)) => {
                    format!("no other proxy answers; a new cluster begins with {founder}")
                }
                (None, None) => match setup.source.role(setup.runtime).await? {
                    Role::Free => return Ok(None),
                    _ => format!(
                        "{} belongs to a pyql cluster, and no other proxy answers. If all their directories are lost, run `pyql release` first",
                        setup.source.name
                    ),
                },
            };
            if reason != said {
                tracing::warn!(reason, "this proxy waits for another");
                said = reason;
            }
            setup.runtime.sleep(PAUSE).await;
        }
    }
}

/// Fails if a URL would reach another database from each machine.
fn check_shared(database: &Database, is_one_machine: bool) -> Result<()> {
    let name = &database.name;
    if matches!(database.location, DatabaseLocation::Sqlite(_)) {
        let message =
            format!("several proxies cannot share {name}: a SQLite file belongs to one machine");
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .hint("Run one proxy, or run nodes, and an agent beside the file."));
    }
    if !is_one_machine && lineage::is_local(&*database.engine.source()) {
        return Err(
            invalid(format!("{name} would be another database for each proxy"))
                .hint("Use an address at which all proxies reach the server."),
        );
    }
    Ok(())
}

/// A hash of where the sources and the mirrors are, in whatever order the mirrors are given. It covers the
/// users too, since a new leader can only end the sessions of its own user.
pub(super) fn servers_hash(settings: &Settings<'_>) -> Result<String> {
    let describe = |url: &String| {
        let database = Database::new(url)?;
        let user = database.location.login()?.user;
        Ok(format!("{} as {}", database.name, user.unwrap_or_default()))
    };
    let mut all = Vec::new();
    for (urls, _) in settings.unreleased()? {
        let names = urls.mirrors.iter().map(describe);
        let mut names = names.collect::<Result<Vec<_>>>()?;
        names.sort_unstable();
        names.insert(0, describe(&urls.source)?);
        all.push(names.join("\n"));
    }
    Ok(format!("{:016x}", xxh3_64(all.join("\n\n").as_bytes())))
}

/// Returns the data cluster of a proxy that has the same URLs. Fails if there is none, or if the URLs
/// reach other databases from here. A database that is down does not keep a proxy from joining.
async fn check_same_databases(setup: &Setup<'_>, serving: &[&ProxyIdentity]) -> Result<ClusterId> {
    let servers = servers_hash(setup.settings)?;
    let Some(same) = serving.iter().find(|other| other.servers == servers) else {
        return Err(
            refused("the other proxies have other databases in --db and --mirror")
                .hint("Give all proxies the same hosts, ports, users and database names, with --db in the same order. Leave out the databases that were released."),
        );
    };
    let id = ClusterId(same.database);
    for database in setup.all() {
        let read = setup
            .runtime
            .timeout(ANSWER_MAX, database.role(setup.runtime));
        match read
            .await
            .ok()
            .and_then(Result::ok)
            .map(|role| role.cluster())
        {
            Some(Some(other)) if other != id => return Err(of_another_cluster(database)),
            Some(None) if database.name == setup.source.name && !setup.consent.force => {
                let message = format!("{} is not the source of the other proxies", database.name);
                return Err(refused(message).hint(
                    "Check that its host name means the same server on all machines. If the source was emptied, add --force.",
                ));
            }
            _ => {}
        }
    }
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(list: &str, http: &str, advertise: Option<&str>, url: &str) -> Result<Peers> {
        let list: Vec<_> = list.split(',').map(str::to_owned).collect();
        let http = http.parse().unwrap();
        let database = Database::new(url).unwrap();
        Peers::find(&list, [http, http], advertise, &[database]).map(Option::unwrap)
    }

    #[test]
    fn all_proxies_choose_the_same_founder() {
        let url = "postgres://app@db1/shop";
        for list in ["b:80,a:80,c:80", "c:80,b:80,a:80,a:80"] {
            let found = |host| find(list, "0.0.0.0:80", Some(host), url).unwrap();
            assert_eq!(found("a").founder, None);
            assert_eq!(found("b").founder.as_deref(), Some("a:80"));
            assert_eq!(found("c").others, ["a:80", "b:80"]);
        }
    }

    #[test]
    fn proxy_finds_itself_by_its_address() {
        let list = "127.0.0.1:81,127.0.0.1:82,192.0.2.1:82";
        let found = find(list, "0.0.0.0:82", None, "mysql://app@db1/shop").unwrap();
        assert_eq!(found.others, ["127.0.0.1:81", "192.0.2.1:82"]);
        assert!(find(list, "0.0.0.0:83", None, "mysql://app@db1/shop").is_err());
    }

    #[test]
    fn databases_of_one_machine_are_refused() {
        for url in ["sqlite:shop.db", "postgres://app@localhost/shop"] {
            assert!(
                find("a:80,b:80", "0.0.0.0:80", Some("a"), url).is_err(),
                "{url}"
            );
        }
    }
}
