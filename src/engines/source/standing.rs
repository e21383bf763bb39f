//! What a source knows about its data cluster, for commands that cannot ask a node.

use pyql_catalog::SequenceValues;
use pyql_db_server::connection::Result;
use pyql_engine::position::LogPosition;
use pyql_engine::sequences::{at_release, later};
use pyql_engine::source::message::Counter;
use pyql_types::id::ClusterId;
use uuid::Uuid;

use crate::engine::Connection;
use crate::in_place::SequenceEntries;
use crate::ownership::stored_schema;
use crate::state::{self, entry};

/// The state that pyql has stored in a source.
pub struct Standing {
    /// The data cluster whose source the database is.
    pub cluster: ClusterId,
    /// Whether a release has begun, after which the database may accept direct writes.
    pub is_leaving: bool,
    /// The last entry that the source has applied; `None` unless the source is a replica, or was
    /// one when its release began.
    pub position: Option<LogPosition>,
    /// The endpoint id and a description of each other replica; `None` if no leader has stored
    /// the list.
    pub replicas: Option<Vec<(Uuid, String)>>,
}

impl Standing {
    /// Returns `None` if the database is no source. Changes nothing.
    pub async fn read(connection: &mut dyn Connection) -> Result<Option<Standing>> {
        let Some(claim) = state::claim_of(connection).await? else {
            return Ok(None);
        };
        let position = state::get::<LogPosition>(connection, entry::POSITION).await?;
        let last = state::get::<LogPosition>(connection, entry::LAST_POSITION).await?;
        let replicas = state::get::<Vec<(Uuid, String)>>(connection, entry::REPLICAS).await?;
        Ok(Some(Standing {
            cluster: claim.cluster,
            is_leaving: last.is_some() || claim.is_ended,
            position: position.or(last).map(|entry| entry.1),
            replicas: replicas.map(|entry| entry.1),
        }))
    }
}

/// The positions at which a source's sequences continue after its release. `logged` has those in
/// the log, and is empty without it. Changes nothing.
pub async fn sequences_at_release(
    connection: &mut dyn Connection,
    logged: &SequenceValues,
) -> Result<SequenceValues> {
    let schema = stored_schema(connection).await?;
    let mut known = SequenceEntries::positions(connection).await?;
    let (ids, counters): (Vec<_>, Vec<_>) = Counter::of(&schema).unzip();
    let found = connection.counters(&counters).await?;
    for (id, found) in ids.into_iter().zip(found) {
        let Some((found, sequence)) = found.zip(schema.sequences.get(&id)) else {
            continue;
        };
        // The database's own counter may be from before a RESTART. It counts unless the log and
        // the last commit agree.
        match known.get(&id).copied() {
            Some(stored) if logged.get(&id) == Some(&stored) => {}
            Some(stored) => known.insert(id, later(sequence, stored, found)),
            None => known.insert(id, found),
        }
    }
    Ok(at_release(&schema, logged, &known))
}
