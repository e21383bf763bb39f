//! Makes a release final: the flags of an agent let its database join only once.
//!
//! An agent repeats its flags at each start. The catalog remembers which flags have made a database
//! a replica, and they do not bring it back after it has left.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::joins::{JoinChange, UsedConsent};
use pyql_catalog::source::Phase;
use pyql_catalog::{ClusterState, ReplicaLocation};
use pyql_endpoint::message::DatabaseDescription;
use pyql_expression::function::large_object::STORAGE;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::UserId;

use super::admin::CatalogAdmin;
use super::endpoints::ask_agent;
use super::joining::{JoinManager, SECOND_MAX, has_name, known_replica, refuse_clash};

/// What the flags of a starting agent permit.
pub struct Consent {
    /// See [`UsedConsent::user`].
    pub user: UserId,
    /// See [`UsedConsent::flags`].
    pub flags: u64,
    /// Whether the database's tables may be moved aside.
    pub replace: bool,
    /// The values of `--rejoin`.
    pub rejoin: Vec<String>,
}

impl Consent {
    fn renews(&self, used: &UsedConsent) -> bool {
        self.rejoin.contains(&code(used))
    }
}

fn code(used: &UsedConsent) -> String {
    format!("r{:08x}", used.code)
}

/// Whether the database still is a source or a mirror, as far as it knows.
fn is_marked(found: &DatabaseDescription) -> bool {
    found.cluster.is_some() || found.source_of.is_some()
}

fn is_handed_over(cluster: &ClusterState) -> bool {
    let source = cluster.schema.source.as_ref();
    source.is_some_and(|source| source.phase == Phase::HandedOver)
}

/// Whether a join would move tables of the database aside.
fn would_replace(cluster: &ClusterState, found: &DatabaseDescription, consent: &Consent) -> bool {
    consent.replace && refuse_clash(cluster, found).is_err()
}

/// Whether a source has tables, and among them all ordinary tables that it has brought.
fn has_all_tables(cluster: &ClusterState, found: &DatabaseDescription) -> bool {
    let schema = &cluster.schema;
    let mut brought = schema.tables.values().filter(|table| {
        schema.adopter(table.id.0) == Some(found.database)
            && !schema.views.contains_key(&table.id)
            && !schema.is_partitioned(table.id)
            && table.namespace.name() != STORAGE
    });
    refuse_clash(cluster, found).is_err()
        && brought.all(|table| {
            let mut names = found.tables.iter();
            names.any(|name| has_name(table, name, found.engine))
        })
}

impl JoinManager {
    /// The earlier uses of the same flags, the newest first.
    fn uses_of(&self, consent: &Consent) -> Vec<UsedConsent> {
        let catalog = self.group.catalog();
        let all = catalog.joins.consents.iter().rev();
        all.filter(|used| used.user == consent.user && used.flags == consent.flags)
            .copied()
            .collect()
    }

    /// Fails with 55Q02 if the database has joined with the same flags before and has left since,
    /// unless the owner has renewed the consent.
    pub async fn refuse_released(
        &self,
        cluster: &ClusterState,
        found: &DatabaseDescription,
        consent: &Consent,
    ) -> Result<()> {
        let mut uses = self.uses_of(consent);
        if uses.iter().any(|used| consent.renews(used)) {
            return Ok(());
        }
        // Other uses concern other databases at the same location, as the pods of one deployment have.
        if uses.iter().any(|used| used.endpoint == found.database) {
            uses.retain(|used| used.endpoint == found.database);
        }
        for used in &uses {
            if self.has_left(cluster, found, consent, used).await {
                let next_step = if is_marked(found) {
                    "Its agent has missed the release, so it still refuses direct writes: run `pyql release --force --db URL`"
                } else {
                    "Take the database out of the flags, or stop its agent"
                };
                let message = format!(
                    "{} was released, and a restart with the same flags does not take it back. \
                     {next_step}. To let it join again, add --rejoin {}",
                    found.location,
                    code(used)
                );
                return Err(Error::new(SqlState::WAS_RELEASED, message));
            }
        }
        // The flags may differ only in the spelling of an address.
        if is_handed_over(cluster)
            && would_replace(cluster, found, consent)
            && known_replica(cluster, found.database).is_none()
        {
            let message = format!(
                "the pyql database was released, and --replace would set {} back to its old rows. \
                 Stop this agent, or give it an empty database",
                found.location
            );
            return Err(Error::new(SqlState::WAS_RELEASED, message));
        }
        Ok(())
    }

    /// Whether the database is the one that has used a consent, and was released since.
    async fn has_left(
        &self,
        cluster: &ClusterState,
        found: &DatabaseDescription,
        consent: &Consent,
        used: &UsedConsent,
    ) -> bool {
        let would_replace = would_replace(cluster, found, consent);
        if known_replica(cluster, found.database).is_some() {
            // A release without the nodes leaves the replica in their log. A source that was emptied
            // has lost its marks too, but lacks tables until it is restored.
            let has_left = if cluster.schema.is_source(found.database) {
                !is_marked(found) && has_all_tables(cluster, found)
            } else {
                found.forbids_replace && would_replace
            };
            return has_left && used.endpoint == found.database;
        }
        let is_empty = !is_marked(found) && found.tables.is_empty();
        // The nodes remove a mirror that stays away, without releasing it.
        let returns = found.cluster == Some(cluster.id)
            && found.source_of.is_none()
            && !is_handed_over(cluster);
        if is_empty || returns {
            return false;
        }
        let earlier = known_replica(cluster, used.endpoint).map(|replica| &replica.location);
        let Some(ReplicaLocation::Remote(agent)) = earlier else {
            return true;
        };
        if !would_replace {
            return false;
        }

        // The database may have lost its endpoint id in a release without the nodes.
        let described = ask_agent(&self.group, cluster.id, agent.clone(), Some(used.endpoint));
        let described = self.group.runtime.timeout(SECOND_MAX, described).await;
        !matches!(described, Ok(Ok(other)) if other.database == used.endpoint)
    }

    /// Records that the flags have made the database with this endpoint id a replica.
    pub async fn use_consent(&self, endpoint: uuid::Uuid, consent: &Consent) -> Result<()> {
        let uses = self.uses_of(consent);
        let renewed = uses.iter().find(|used| consent.renews(used));
        let is_recorded = renewed.is_none() && uses.iter().any(|used| used.endpoint == endpoint);
        if is_recorded {
            return Ok(());
        }
        let used = UsedConsent {
            user: consent.user,
            flags: consent.flags,
            endpoint,
            code: self.group.runtime.random_u64() as u32,
        };
        let change = JoinChange::UseConsent(used, renewed.map(|used| used.code));
        CatalogAdmin::new(&self.group)
            .change(CatalogCommand::Joins(change))
            .await
    }
}
