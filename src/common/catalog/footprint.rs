//! Estimates the size of the catalog, and how much of it each user has caused.
//!
//! Applying a change of the catalog takes time in proportion to this size. So the limits
//! `catalog_bytes` and `catalog_bytes_per_user` bound both memory and work.

use std::collections::{BTreeMap, BTreeSet};

use pyql_types::id::UserId;

use super::budget::Limit;
use super::{Catalog, UserKind};

/// A role with its service account and a usual password verifier.
const ROLE_BYTES: usize = 512;
/// The bytes of a verifier's salt that [`ROLE_BYTES`] includes. A client can choose a longer salt.
const SALT_BYTES: usize = 64;
const MEMBERSHIP_BYTES: usize = 64;
/// A user in a list, or a tombstone.
const ENTRY_BYTES: usize = 32;
/// A setting, beside its name and value.
const SETTING_BYTES: usize = 128;
/// A join token or an API key.
const TOKEN_BYTES: usize = 256;
/// The name of a dropped or renamed data cluster. It weighs more than its size, because it passes
/// to all new members of the roles that know it.
const RETIRED_NAME_BYTES: usize = 1024;

/// The estimated size of a catalog in bytes.
pub struct Footprint<'a> {
    catalog: &'a Catalog,
    total: u64,
    by_holder: BTreeMap<UserId, u64>,
}

impl<'a> Footprint<'a> {
    /// Measures the whole catalog.
    pub fn of(catalog: &'a Catalog) -> Footprint<'a> {
        let mut by_user = BTreeMap::<Option<UserId>, u64>::new();
        measure(catalog, |user, bytes| {
            *by_user.entry(user).or_default() += bytes as u64;
        });
        let mut by_holder = BTreeMap::new();
        for (user, bytes) in &by_user {
            if let Some(user) = user {
                let holder = catalog.quota_holder(Limit::CatalogBytesPerUser, *user);
                *by_holder.entry(holder).or_default() += bytes;
            }
        }
        Footprint {
            catalog,
            total: by_user.values().sum(),
            by_holder,
        }
    }

    /// The bytes that count towards [`Limit::CatalogBytes`], or towards a user's
    /// [`Limit::CatalogBytesPerUser`].
    pub fn used(&self, limit: Limit, user: UserId) -> u64 {
        if !limit.is_per_user() {
            return self.total;
        }
        let holder = self.catalog.quota_holder(limit, user);
        self.by_holder.get(&holder).copied().unwrap_or(0)
    }

    /// The part of a quota holder's usage that unrelated users take by having access to its data
    /// clusters. Whoever manages a role with such access can raise it.
    pub fn used_by_strangers(&self, holder: UserId) -> u64 {
        let catalog = self.catalog;
        let is_own = |user| catalog.quota_holder(Limit::CatalogBytesPerUser, user) == holder;
        let users = catalog.users.values();
        let related = users.filter(|user| user.kind == UserKind::Admin || is_own(user.id));
        let related: BTreeSet<_> = related.map(|user| user.id).collect();
        let guests = catalog
            .clusters
            .values()
            .map(|cluster| (cluster.owner, &cluster.guests));
        let lists = guests.chain(catalog.names.iter().map(|name| (name.owner, &name.users)));
        let entries = lists
            .filter(|list| is_own(list.0))
            .flat_map(|list| list.1.difference(&related));
        (entries.count() * ENTRY_BYTES) as u64
    }
}

/// Passes each part of the catalog to `charge`, with the user who controls it. A grant is never
/// charged to the grantee, who cannot refuse it.
fn measure(catalog: &Catalog, mut charge: impl FnMut(Option<UserId>, usize)) {
    // The pattern names every field, so that a new collection does not stay unbounded by mistake.
    let Catalog {
        nodes,
        users,
        clusters,
        defaults,
        joins,
        api_keys,
        names,
        // Only admins add to these, at most once for each node, or each user and limit.
        removed: _,
        limits: _,
        // These have a bounded size.
        archive: _,
        token_key: _,
        key_rotation: _,
        system_cluster: _,
        next_replica: _,
        last_member: _,
        is_balancer_paused: _,
        default_voters: _,
        recoveries: _,
        skipped_node: _,
        defined_at: _,
        revoked_at: _,
    } = catalog;
    for user in users.values().filter(|user| user.parent.is_none()) {
        let salt = user
            .verifier
            .as_ref()
            .map_or(0, |verifier| verifier.salt.len());
        charge(Some(user.id), ROLE_BYTES + salt.saturating_sub(SALT_BYTES));
        for role in user.options.member_of.keys() {
            charge(Some(*role), MEMBERSHIP_BYTES);
        }
    }
    // The limit `databases` bounds the rest of a data cluster's record.
    for cluster in clusters.values() {
        let entries = cluster.access.len() + cluster.granted.len() + cluster.guests.len();
        charge(Some(cluster.owner), entries * ENTRY_BYTES);
    }
    let live: BTreeSet<_> = clusters
        .values()
        .map(|cluster| (cluster.owner, &cluster.name))
        .collect();
    for binding in names.iter() {
        charge(Some(binding.owner), binding.users.len() * ENTRY_BYTES);
        if !live.contains(&(binding.owner, &binding.name)) {
            charge(Some(binding.owner), RETIRED_NAME_BYTES);
        }
    }
    for defaults in defaults.iter() {
        let owner = || Some(clusters.get(&defaults.of.cluster?)?.owner);
        let settings = defaults.settings.iter();
        let sizes = settings.map(|(name, value)| SETTING_BYTES + name.len() + value.len());
        charge(defaults.of.user.or_else(owner), sizes.sum());
    }
    for token in joins.tokens.values() {
        charge(Some(token.user), TOKEN_BYTES);
    }
    for key in api_keys.values() {
        charge(Some(key.user), TOKEN_BYTES);
    }
    for tombstone in nodes.values().flat_map(|node| &node.tombstones) {
        charge(tombstone.charged_to, ENTRY_BYTES);
    }
}
