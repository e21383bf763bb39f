//! The relation of a data cluster to its source: the database from which its tables were imported.
//!
//! It is part of the schema, so that each change of it has its place among the writes.

use std::collections::{BTreeMap, BTreeSet};

use pyql_macros::Msgpack;
use pyql_types::digest::Digest;
use pyql_types::id::{TableId, UserId};
use pyql_types::write::Write;
use serde::{Deserialize, Serialize};

use super::adoption::Share;
use super::consent::{Consent, DIFFERENT_VIEWS, SOURCE_RULES};
use super::role::PREDEFINED;
use super::schema::Schema;

/// The state of a data cluster that has a source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Source {
    /// The uuid of the database, which is also that of its replica's endpoint.
    pub database: uuid::Uuid,
    /// The stage of the migration, which decides the side that accepts writes.
    pub phase: Phase,
    /// It rises with each cutover and cutback. The source refuses steps with a lower number.
    pub number: u64,
    /// The database's address without a password, for the errors that say where to write.
    pub location: String,
    /// Whether the database's changes can be followed.
    pub has_stream: bool,
    /// The tables to import; all if there are none.
    pub chosen: Vec<String>,
    /// The cutover that is to follow the import without another command.
    pub automatic: Option<CutoverOptions>,
    /// The definitions that were imported, by the names of their objects.
    pub imported: BTreeMap<String, ImportedObject>,
    /// The hidden table whose only row has the position in the change stream. It exists while the
    /// source may be written.
    pub progress_table: Option<TableId>,
    /// The result of the last comparison; `None` before the first.
    pub verification: Option<Verification>,
    /// What was carried besides the definitions.
    #[serde(default, skip_serializing_if = "Carried::is_empty")]
    pub carried: Carried,
    /// The source's part of the objects.
    #[serde(default, skip_serializing_if = "Share::is_whole")]
    pub share: Share,
    /// Whether the following changes are those of a restore in place, which creates tables from their
    /// [originals](crate::original). It is only set within a log entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
}

/// The hash that each item had in the source when it was last carried. An import skips the items that
/// are unchanged, so it does not undo a REVOKE or an ALTER ROLE that was run in pyql.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(default)]
pub struct Carried {
    /// The admin who has joined the source. Without one, roles are created as the database's owner.
    pub admin: Option<UserId>,
    /// The roles that the import has created.
    pub roles: BTreeMap<UserId, u64>,
    /// The owners and grants of objects, and the default privileges, by oid.
    pub privileges: BTreeMap<u32, u64>,
    /// The default settings, by user and name.
    pub settings: Vec<(Option<UserId>, String, u64)>,
    /// The last refresh of each materialized view.
    pub views: BTreeMap<TableId, u64>,
    /// The tables that are known not to be [published](Schema::is_published), so that a new table
    /// counts as published. `None` if the source publishes nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unpublished: Option<BTreeSet<TableId>>,
    /// The names that roles have in a PostgreSQL source: those of the imported roles, of the data
    /// cluster's owner, and of the roles that an admin has mapped. Only their privileges reach it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub role_names: BTreeMap<UserId, String>,
    /// The passwords that an authentication query has found, by role.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub passwords: BTreeMap<UserId, u64>,
    /// The `server_version_num` of a PostgreSQL source at its import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_version: Option<u32>,
    /// The generated columns that pyql cannot compute, by table.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub omitted_columns: BTreeMap<TableId, Vec<OmittedColumn>>,
    /// Set by a proxy. Without it, the ids of roles are derived from this data cluster and its source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_origin: Option<RoleOrigin>,
}

/// What the ids of a server's roles are derived from. Data clusters with the same origin share their roles.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct RoleOrigin {
    /// The data cluster that has first imported the roles, or else a hash of the server's address.
    pub cluster: uuid::Uuid,
    /// The source of that data cluster, or else nil.
    pub source: uuid::Uuid,
    /// The server's name for a user whose id is not derived, because that user is older than the origin.
    pub first_owner: Option<(String, UserId)>,
}

/// A generated column that only the source has. Its values are copied when the source is removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct OmittedColumn {
    /// The name, without quotes.
    pub name: String,
    /// The column as ADD COLUMN takes it, without its expression and its constraints.
    pub definition: String,
}

impl Carried {
    fn is_empty(&self) -> bool {
        *self == Carried::default()
    }
}

/// Which side accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Phase {
    /// Definitions and rows are being copied, and clients see none of them.
    Importing,
    /// The source accepts writes, and the data cluster receives them.
    Following,
    /// The source accepts writes that cannot be followed, so clients see no tables.
    Standby,
    /// The source's write fence may be closed. Neither side is sure to accept writes.
    CuttingOver,
    /// The data cluster accepts writes, and the source is a replica.
    Serving,
    /// The data cluster has stopped accepting writes, and the source's write fence is still closed.
    CuttingBack,
    /// The data cluster has left its tables to a former replica for good.
    HandedOver,
}

/// The options of `pyql.cutover`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct CutoverOptions {
    /// Whether the owner accepts that the source's triggers are set aside, and that the triggers and
    /// constraints which were not carried have no effect on the data cluster's writes.
    pub sets_aside: bool,
    /// Whether no rows are copied, so that the source becomes the only replica.
    pub copies_nothing: bool,
    /// Whether the owner accepts that views return other rows than in the source. Where 0.5.0
    /// has stored the options, this is `None` and `sets_aside` decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts_views: Option<bool>,
}

impl CutoverOptions {
    /// The options that a consent gives.
    pub fn new(consent: &Consent) -> CutoverOptions {
        CutoverOptions {
            sets_aside: consent.accepts(SOURCE_RULES),
            copies_nothing: false,
            accepts_views: Some(consent.accepts(DIFFERENT_VIEWS)),
        }
    }
}

/// What is remembered of a definition, to notice its change and to remove its object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct ImportedObject {
    /// The hash of the definition at the time of the import.
    pub hash: u64,
    /// The SQL that drops the object.
    pub drop: String,
}

/// The result of comparing the source with the data cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Verification {
    /// When both snapshots were taken, in microseconds since 1970.
    pub time: i64,
    /// The result for each table.
    pub tables: Vec<VerifiedTable>,
}

/// The result of comparing one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct VerifiedTable {
    /// The name of the table.
    pub name: String,
    /// The count and hash of the rows in the source.
    pub in_source: Digest,
    /// The count and hash of the rows in the data cluster.
    pub in_cluster: Digest,
    /// Some of the rows that differ, each as its key and the kind of difference, and the columns that
    /// were not compared.
    pub differences: Vec<String>,
}

impl Phase {
    /// The name that operators see, such as `cutting over`.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Importing => "importing",
            Phase::Following => "following",
            Phase::Standby => "standby",
            Phase::CuttingOver => "cutting over",
            Phase::Serving => "serving",
            Phase::CuttingBack => "cutting back",
            Phase::HandedOver => "handed over",
        }
    }
}

impl Source {
    /// The name of the source's role that stands for a role of pyql.
    pub fn role_name(&self, role: UserId) -> Option<&str> {
        let predefined = PREDEFINED.iter().find(|(_, id)| *id == role);
        let mapped = self.carried.role_names.get(&role).map(String::as_str);
        mapped.or(predefined.map(|(name, _)| *name))
    }

    /// Whether clients see none of the data cluster's objects.
    pub fn hides_all(&self) -> bool {
        matches!(self.phase, Phase::Importing | Phase::Standby)
    }
}

impl Schema {
    /// Whether a source that is a replica may have published tables.
    pub fn has_published(&self) -> bool {
        self.sources()
            .any(|source| source.phase == Phase::Serving && source.carried.unpublished.is_some())
    }

    /// Whether the table's source sends its changes to subscribers, who must get each of them.
    pub fn is_published(&self, table: TableId) -> bool {
        let source = self.adopter(table.0).and_then(|id| self.source_in(id));
        let serving = source.filter(|source| source.phase == Phase::Serving);
        let unpublished = serving.and_then(|source| source.carried.unpublished.as_ref());
        unpublished.is_some_and(|unpublished| !unpublished.contains(&table))
    }

    /// Whether one of the writes changes a published table.
    pub fn publishes(&self, writes: &[Write]) -> bool {
        let mut tables = writes.iter().flat_map(Write::tables);
        self.has_published() && tables.any(|table| self.is_published(*table))
    }
}

impl Verification {
    /// The tables that differ.
    pub fn unequal(&self) -> impl Iterator<Item = &VerifiedTable> {
        self.tables
            .iter()
            .filter(|table| table.in_source != table.in_cluster)
    }
}

impl VerifiedTable {
    /// Whether both sides have the same rows; `None` if nothing differs, but a column was not compared.
    pub fn is_equal(&self) -> Option<bool> {
        let is_equal = self.in_source == self.in_cluster;
        (!is_equal || self.differences.is_empty()).then_some(is_equal)
    }
}
