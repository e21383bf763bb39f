//! Checks a command against the [limits](pyql_catalog::budget) before it is proposed.
//!
//! Only the leader checks. The state machine accepts whatever is in the log, so a node whose state
//! exceeds the limits still starts, and commands that make the state smaller always pass.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::budget::Limit;
use pyql_catalog::defaults::DefaultChange;
use pyql_catalog::{Catalog, Cluster};
use pyql_types::id::{ClusterId, SchemaVersion};
use serde::Serialize;

use super::apply::preview;
use super::command::{Command, SchemaEntry};

/// The maximum encoded size of a command that describes a user, a data cluster or a replica.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// The maximum size of the names and values of the settings for the same sessions.
const DEFAULTS_BYTES_MAX: usize = 16 << 10;

/// The maximum number of joined databases in a data cluster.
const JOINED_MAX: usize = 32;

/// The maximum number of bytes that each step of a schema change adds to a schema beyond its own
/// size.
const STEP_BYTES: u64 = 64;

/// The leader's cache of the encoded size of each schema.
#[derive(Default)]
pub(super) struct SchemaSizes(HashMap<ClusterId, SchemaSize>);

#[derive(Clone, Copy)]
struct SchemaSize {
    version: SchemaVersion,
    bytes: u64,
    /// Whether `bytes` is exact rather than an upper bound. Measuring takes time in proportion to
    /// the schema, so it is done only when the bound reaches a limit.
    is_exact: bool,
}

impl SchemaSizes {
    /// Whether a command can make the catalog larger.
    pub(super) fn concerns(command: &Command) -> bool {
        matches!(
            command,
            Command::Schema(_)
                | Command::CreateUser { .. }
                | Command::AlterUser { .. }
                | Command::RenameUser { .. }
                | Command::Defaults(_, DefaultChange::Set(..))
                | Command::CreateCluster { .. }
                | Command::RenameCluster { .. }
                | Command::AddReplica { .. }
        )
    }

    /// Fails with 53400 or 54000 if a command of `bytes` bytes would make the catalog exceed a
    /// limit.
    pub(super) fn check(
        &mut self,
        catalog: &Arc<Catalog>,
        command: &Command,
        bytes: usize,
    ) -> Result<()> {
        let too_large =
            |message: String| Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        match command {
            Command::Schema(entry) => return self.check_schema(catalog, entry),
            Command::CreateCluster { owner, .. } => {
                for limit in [Limit::DatabasesPerUser, Limit::Databases] {
                    let count = catalog.counted(limit, *owner).count() as u64;
                    if let Some(value) = catalog.limit(limit, *owner, None)
                        && count >= value
                    {
                        return Err(limit.exceeded(value));
                    }
                }
            }
            Command::Defaults(of, _) => {
                let after = preview(catalog.clone(), [command])?;
                let settings = after.defaults_of(*of).iter();
                let sizes = settings.map(|(name, value)| name.len() + value.len());
                if sizes.sum::<usize>() > DEFAULTS_BYTES_MAX {
                    return too_large(format!(
                        "the settings of a role or database have at most {DEFAULTS_BYTES_MAX} bytes"
                    ));
                }
            }
            Command::AddReplica {
                cluster,
                endpoint,
                location,
                ..
            } if location.is_remote() => {
                let replicas = catalog
                    .cluster(*cluster)
                    .into_iter()
                    .flat_map(|it| it.replicas.values());
                let others =
                    replicas.filter(|it| it.location.is_remote() && it.endpoint != *endpoint);
                if others.count() >= JOINED_MAX {
                    return too_large(format!(
                        "at most {JOINED_MAX} databases can join a data cluster"
                    ));
                }
            }
            _ => {}
        }
        if bytes > RECORD_BYTES_MAX {
            return too_large(format!(
                "a user, a database or an endpoint is described by at most {RECORD_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    fn check_schema(&mut self, catalog: &Catalog, entry: &SchemaEntry) -> Result<()> {
        self.0.retain(|id, _| catalog.clusters.contains_key(id));
        let cluster = catalog.cluster(entry.cluster);
        // The state machine refuses an entry for another version.
        let Some(cluster) = cluster.filter(|it| it.schema.version == entry.before) else {
            return Ok(());
        };
        let changes = entry.all_changes();
        let growth = encoded_size(&changes) + STEP_BYTES * changes.len() as u64;
        let mut after = SchemaSize {
            version: SchemaVersion(entry.before.0 + 1),
            bytes: self.size(cluster, false) + growth,
            is_exact: false,
        };
        for limit in [Limit::DefinitionBytesPerUser, Limit::DefinitionBytes] {
            let Some(value) = catalog.limit(limit, cluster.owner, None) else {
                continue;
            };
            let mut others = |exactly| -> u64 {
                let counted = catalog.counted(limit, cluster.owner);
                let others = counted.filter(|other| other.id != cluster.id);
                others.map(|other| self.size(other, exactly)).sum()
            };
            if others(false) + after.bytes <= value {
                continue;
            }
            after.bytes = encoded_size(&cluster.schema.apply(&changes)?);
            after.is_exact = true;
            if others(true) + after.bytes > value && after.bytes > self.size(cluster, true) {
                return Err(limit.exceeded(value));
            }
        }
        // If the entry fails, the version does not match, and the schema is measured again.
        self.0.insert(cluster.id, after);
        Ok(())
    }

    /// The encoded size of a schema. Unless `exactly` is set, it may be an upper bound.
    fn size(&mut self, cluster: &Cluster, exactly: bool) -> u64 {
        let version = cluster.schema.version;
        let is_usable = |size: &&SchemaSize| size.version == version && (size.is_exact || !exactly);
        if let Some(known) = self.0.get(&cluster.id).filter(is_usable) {
            return known.bytes;
        }
        let bytes = encoded_size(&*cluster.schema);
        self.0.insert(
            cluster.id,
            SchemaSize {
                version,
                bytes,
                is_exact: true,
            },
        );
        bytes
    }
}

/// The size in bytes with which definitions count towards the limits.
pub fn encoded_size(value: &impl Serialize) -> u64 {
    super::codec::encode(value).map_or(0, |bytes| bytes.len() as u64)
}
