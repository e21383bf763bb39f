//! The rules for joining databases to data clusters: allowed users, networks and tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::UserId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The maximum number of join tokens of one user that have not expired.
const TOKENS_MAX: usize = 100;

/// The maximum number of [`UsedConsent`]s of one user, and of those with the same flags, which the
/// pods of one deployment share. The oldest are forgotten.
const CONSENTS_MAX: usize = 1024;
const EQUAL_CONSENTS_MAX: usize = 32;

/// The maximum number of networks in the rules.
const NETWORKS_MAX: usize = 256;

/// Addresses of clouds' metadata services that are not link-local.
const METADATA: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
];

/// The replicated rules and tokens for joins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Joins {
    /// The users who may join databases, beside admins. `None` stands for all.
    pub users: Option<BTreeSet<UserId>>,
    /// The networks in which nodes may call endpoints. `None` stands for all.
    pub networks: Option<Vec<Network>>,
    /// The issued tokens, by id.
    pub tokens: BTreeMap<Uuid, JoinToken>,
    /// The flags with which databases have joined, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consents: Vec<UsedConsent>,
}

/// Records that the flags of an agent have made its database a replica.
///
/// It outlasts the replica and its data cluster. A released database keeps nothing of pyql's, and
/// its agent may lose its directory, so nothing else could tell a restart from a first join.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct UsedConsent {
    /// The account on whose behalf the agent has joined.
    pub user: UserId,
    /// The hash of the flags, with the database's location.
    pub flags: u64,
    /// The endpoint id that the database had as a replica.
    pub endpoint: Uuid,
    /// The random number with which the owner lets the database join once more.
    pub code: u32,
}

/// A join token that was issued. Its text is not stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct JoinToken {
    /// The user on whose behalf the token joins databases.
    pub user: UserId,
    /// The name of the only data cluster for which the token is valid; `None` for all of its
    /// user's.
    pub cluster: Option<String>,
    /// The time of creation in microseconds since 1970, the same unit as `expires`.
    pub created: i64,
    /// When the token expires.
    pub expires: i64,
}

/// A change to [`Joins`], as the system log carries it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum JoinChange {
    /// Replaces [`Joins::users`].
    SetUsers(Option<BTreeSet<UserId>>),
    /// Replaces [`Joins::networks`].
    SetNetworks(Option<Vec<Network>>),
    /// Adds a token, and removes those that had expired when it was created.
    AddToken(Uuid, JoinToken),
    /// Removes the token with this id.
    RevokeToken(Uuid),
    /// Adds a consent. It replaces those with the same flags that have its endpoint or this code.
    UseConsent(UsedConsent, Option<u32>),
}

/// An IP network: the addresses whose first `prefix` bits are those of `address`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Network {
    address: IpAddr,
    prefix: u32,
}

impl Joins {
    /// Applies a change. Fails with `program_limit_exceeded` if a list would be too long.
    pub fn change(&mut self, change: &JoinChange) -> Result<()> {
        let limit = |message| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
        match change {
            JoinChange::SetUsers(users) => self.users.clone_from(users),
            JoinChange::SetNetworks(Some(networks)) if networks.len() > NETWORKS_MAX => {
                return Err(limit(format!(
                    "at most {NETWORKS_MAX} networks can be named"
                )));
            }
            JoinChange::SetNetworks(networks) => self.networks.clone_from(networks),
            JoinChange::AddToken(id, new) => {
                let counts =
                    |token: &&JoinToken| token.user == new.user && token.expires > new.created;
                if self.tokens.values().filter(counts).count() >= TOKENS_MAX {
                    return Err(limit(format!(
                        "a user has at most {TOKENS_MAX} join tokens: revoke some with pyql.revoke_join_token"
                    )));
                }
                self.tokens.retain(|_, token| token.expires > new.created);
                self.tokens.insert(*id, new.clone());
            }
            JoinChange::RevokeToken(id) => drop(self.tokens.remove(id)),
            JoinChange::UseConsent(new, replaced) => self.use_consent(*new, *replaced),
        }
        Ok(())
    }

    fn use_consent(&mut self, new: UsedConsent, replaced: Option<u32>) {
        let is_equal = |old: &UsedConsent| old.user == new.user && old.flags == new.flags;
        self.consents.retain(|old| {
            !is_equal(old) || old.endpoint != new.endpoint && Some(old.code) != replaced
        });
        self.make_room(is_equal, EQUAL_CONSENTS_MAX);
        self.make_room(|old| old.user == new.user, CONSENTS_MAX);
        self.consents.push(new);
    }

    /// Forgets the oldest of the consents that count, if there are `limit` of them.
    fn make_room(&mut self, counts: impl Fn(&UsedConsent) -> bool, limit: usize) {
        if self.consents.iter().filter(|old| counts(old)).count() >= limit
            && let Some(oldest) = self.consents.iter().position(counts)
        {
            self.consents.remove(oldest);
        }
    }

    /// Removes the join tokens of a user, which a change of the password has invalidated.
    pub fn forget_tokens(&mut self, user: UserId) {
        self.tokens.retain(|_, token| token.user != user);
    }

    /// Whether a user who is no admin may join databases.
    pub fn admits_user(&self, user: UserId) -> bool {
        self.users
            .as_ref()
            .is_none_or(|users| users.contains(&user))
    }

    /// Whether nodes may call an endpoint at this address. No rule permits link-local,
    /// multicast or metadata addresses.
    pub fn admits_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_special = match address {
            IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        if is_special || address.is_multicast() || METADATA.contains(&address) {
            return false;
        }
        let networks = self.networks.as_ref();
        networks.is_none_or(|all| all.iter().any(|network| network.contains(address)))
    }
}

impl Network {
    /// Parses `10.0.0.0/8`, `fd00::/8` or a single address. Fails with 22023.
    pub fn parse(text: &str) -> Result<Network> {
        let parsed = || {
            let mut parts = text.splitn(2, '/');
            let address: IpAddr = parts.next()?.parse().ok()?;
            let (_, width) = bits(address);
            let prefix = parts
                .next()
                .map_or(Some(width), |prefix| prefix.parse().ok())?;
            (prefix <= width).then_some(Network { address, prefix })
        };
        parsed().ok_or_else(|| {
            let message = format!("\"{text}\" is not a network like 10.0.0.0/8");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }

    /// Whether the network has an address of its own family.
    pub fn contains(self, address: IpAddr) -> bool {
        let (own, width) = bits(self.address);
        let (other, other_width) = bits(address);
        width == other_width && (own ^ other).checked_shr(width - self.prefix).unwrap_or(0) == 0
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

/// An address as a number, and the number of its bits.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), Ipv4Addr::BITS),
        IpAddr::V6(address) => (address.to_bits(), Ipv6Addr::BITS),
    }
}
