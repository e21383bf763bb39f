//! What a source knows about its data cluster, for commands that cannot ask a node.

use pyql_catalog::SequenceValues;
use pyql_db_server::connection::Result;
use pyql_engine::position::LogPosition;
use pyql_engine::source::message::Counter;
use pyql_types::id::ClusterId;
use uuid::Uuid;

use crate::engine::Connection;
use crate::in_place::FreeSequences;
use crate::ownership::stored_schema;
use crate::state::{self, entry};

/// The state that pyql has stored in a source.
pub struct Standing {
    /// The data cluster whose source the database is.
    pub cluster: ClusterId,
    /// The last entry that the source has applied; `None` unless the source is a replica.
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
        let replicas = state::get::<Vec<(Uuid, String)>>(connection, entry::REPLICAS).await?;
        Ok(Some(Standing {
            cluster: claim.cluster,
            position: position.map(|entry| entry.1),
            replicas: replicas.map(|entry| entry.1),
        }))
    }
}

/// The positions of the sequences that a source knows. Those of columns may be behind the rows.
pub async fn sequence_values(connection: &mut dyn Connection) -> Result<SequenceValues> {
    let schema = stored_schema(connection).await?;
    let (ids, counters): (Vec<_>, Vec<_>) = Counter::of(&schema).unzip();
    let found = connection.counters(&counters).await?;
    let free = FreeSequences::load(connection).await?.positions;
    let found = ids
        .into_iter()
        .zip(found)
        .filter_map(|(id, value)| Some((id, value?)));
    Ok(found.chain(free).collect())
}
