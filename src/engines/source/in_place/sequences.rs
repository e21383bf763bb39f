//! Stores the positions of free-standing sequences together with the rows. An application may put
//! their numbers into any column, so a release could not find the positions from the rows.

use std::collections::BTreeMap;

use pyql_catalog::SequenceValue;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::position::pack;
use pyql_types::id::ObjectId;
use pyql_types::{Row, Value};

use crate::engine::Connection;
use crate::state::{self, entry};

#[derive(Default)]
pub(crate) struct FreeSequences {
    pub(crate) positions: BTreeMap<ObjectId, SequenceValue>,
    /// Whether `positions` is ahead of the stored entry.
    pub(super) has_moved: bool,
}

impl FreeSequences {
    /// Reads the entry, and creates it if it is missing.
    pub(crate) async fn load(connection: &mut dyn Connection) -> Result<FreeSequences> {
        let mut sequences = FreeSequences::default();
        match state::get(connection, entry::SEQUENCES).await? {
            Some((_, positions)) => sequences.positions = positions,
            None => state::put(connection, entry::SEQUENCES, &sequences.positions).await?,
        }
        Ok(sequences)
    }

    pub(super) fn note(&mut self, schema: &Schema, moved: &[(ObjectId, SequenceValue)]) {
        for (id, value) in moved {
            // The entry may create the sequence.
            if schema
                .sequences
                .get(id)
                .is_none_or(|sequence| sequence.owner.is_none() && !sequence.hidden)
            {
                self.positions.insert(*id, *value);
                self.has_moved = true;
            }
        }
    }

    /// Forgets the sequences that a schema change has dropped.
    pub(super) fn forget_dropped(&mut self, schema: &Schema) {
        self.positions
            .retain(|id, _| schema.sequences.contains_key(id));
    }

    /// The new row of the entry, if it has to be written.
    pub(super) fn row(&self) -> Result<Option<Row>> {
        if !self.has_moved {
            return Ok(None);
        }
        let content = Value::Bytes(pack(&self.positions)?.into());
        Ok(Some(vec![
            Value::text(entry::SEQUENCES),
            Value::Int(0),
            content,
        ]))
    }
}
