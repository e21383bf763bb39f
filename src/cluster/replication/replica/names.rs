//! Refuses a schema change before it is logged if an external replica's owner uses one of its names.
//!
//! Each replica checks again when it applies the entry. So a replica that does not answer need not
//! block the change.

use futures::future::try_join_all;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Scaled;
use pyql_catalog::Replica;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_engine::ownership::{Footprint, NameClass, ObjectName, ReplicaKind};

use super::Replicas;

/// The time for which a schema change waits for a replica to look up its names.
const LOOKUP_MAX: Scaled = Scaled::from_secs(3);

/// Checks new names against the objects that exist in external replicas.
#[derive(Clone, Copy)]
pub struct NameCheck<'a> {
    pub(super) replicas: &'a Replicas,
}

impl NameCheck<'_> {
    /// Checks the new names of `changes`, which follow the `earlier` changes of their transaction.
    /// `stored` is the schema before the transaction.
    pub async fn check_names(
        self,
        stored: &Schema,
        earlier: &[SchemaChange],
        changes: &[SchemaChange],
    ) -> Result<()> {
        let Some(definition) = self.replicas.definition() else {
            return Ok(());
        };
        let mut checks = Vec::new();
        for replica in definition
            .in_sync()
            .filter(|replica| replica.location.is_remote())
        {
            let source = Some(replica.endpoint).filter(|endpoint| stored.is_source(*endpoint));
            let kind = if source.is_some() {
                ReplicaKind::Source(replica.location.engine())
            } else {
                ReplicaKind::Mirror(replica.location.engine())
            };
            // Invalid changes get their proper error when the transaction applies them.
            let Ok(mut footprint) = Footprint::in_source(kind, source, stored, earlier) else {
                continue;
            };
            footprint.needed.clear();
            footprint.managed.clear();
            if changes
                .iter()
                .all(|change| footprint.add(change, stored).is_ok())
                && !(footprint.needed.is_empty() && footprint.managed.is_empty())
            {
                checks.push(self.check_names_in(replica, footprint));
            }
        }
        try_join_all(checks).await.map(drop)
    }

    async fn check_names_in(self, replica: &Replica, footprint: Footprint) -> Result<()> {
        let Some(handle) = self.replicas.handle(replica.id) else {
            return Ok(());
        };
        let lookup = handle
            .endpoint
            .inventory([&footprint.needed[..], &footprint.managed].concat());
        let Ok(Some(inventory)) = self
            .replicas
            .runtime
            .timeout(LOOKUP_MAX.get() + handle.distance.transit(), lookup)
            .await
        else {
            return Ok(());
        };
        let place = match footprint.kind {
            ReplicaKind::Mirror(_) if inventory.may_replace => return Ok(()),
            ReplicaKind::Mirror(_) => format!("the database of replica {}", replica.id),
            ReplicaKind::Source(_) => "the source".to_owned(),
        };
        let managed = footprint
            .managed
            .iter()
            .filter(|name| inventory.check_table(name).is_err());
        let taken = inventory.taken(&footprint).chain(managed).next();
        taken.map_or(Ok(()), |name| Err(name_is_taken(name, &place)))
    }
}

fn name_is_taken(name: &ObjectName, place: &str) -> Error {
    let state = match name.class {
        NameClass::Relation => SqlState::DUPLICATE_TABLE,
        NameClass::Function => SqlState::DUPLICATE_FUNCTION,
        NameClass::Schema => SqlState::DUPLICATE_SCHEMA,
        _ => SqlState::DUPLICATE_OBJECT,
    };
    let message = format!("{name} already exists in {place}, and pyql did not import or create it");
    Error::new(state, message)
        .hint("Choose another name, or rename the object directly in that database.")
}
