//! Stores the positions of sequences together with the rows; see [`pyql_engine::sequences`].
//!
//! Each sequence has an entry of its own, so that a commit writes only those that it has moved.

use std::collections::BTreeSet;

use pyql_catalog::SequenceValues;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::position::{pack, unpack};
use pyql_types::id::ObjectId;
use pyql_types::{Row, Type, Value};

use crate::engine::Connection;
use crate::layout::Syntax;
use crate::state::{self, entry};

/// The sequences that have an entry in the open transaction.
#[derive(Default)]
pub(crate) struct SequenceEntries(BTreeSet<ObjectId>);

/// The rows of the table of entries that a commit writes.
#[derive(Default)]
pub(super) struct SequenceRows {
    pub(super) inserted: Vec<Row>,
    pub(super) updated: Vec<Row>,
}

fn name(id: ObjectId) -> String {
    format!("{}{}", entry::SEQUENCE, id.0)
}

/// The condition for the entries of all sequences.
fn is_entry() -> String {
    format!("name LIKE '{}%'", entry::SEQUENCE)
}

async fn read(connection: &mut dyn Connection) -> Result<SequenceValues> {
    let table = connection.syntax().own("source");
    let sql = format!("SELECT number, content FROM {table} WHERE {}", is_entry());
    let columns = state::columns([Type::Int8, Type::Bytea]);
    let mut stored = SequenceValues::default();
    for row in connection.fetch(&sql, &columns).await? {
        let id = ObjectId(state::integer(&row, 0)? as u32);
        stored.insert(id, unpack(state::bytes(&row, 1)?)?);
    }
    Ok(stored)
}

impl SequenceEntries {
    pub(super) async fn load(connection: &mut dyn Connection) -> Result<SequenceEntries> {
        let stored = read(connection).await?;
        Ok(SequenceEntries(stored.keys().copied().collect()))
    }

    /// The positions as of the applied index. Changes nothing.
    pub(crate) async fn positions(connection: &mut dyn Connection) -> Result<SequenceValues> {
        let earlier = state::get::<SequenceValues>(connection, entry::SEQUENCES).await?;
        let mut positions = earlier.unwrap_or_default().1;
        let stored = read(connection).await?;
        positions.extend(stored.iter().map(|(id, value)| (*id, *value)));
        Ok(positions)
    }

    /// The statement that removes all entries.
    pub(crate) fn removal(syntax: &Syntax) -> String {
        format!("DELETE FROM {} WHERE {}", syntax.own("source"), is_entry())
    }

    /// Returns the statements that remove the entries of dropped sequences, each after a semicolon.
    pub(super) fn forget_dropped(&mut self, syntax: &Syntax, schema: &Schema) -> String {
        let mut sql = String::new();
        self.0.retain(|id| {
            let exists = schema.sequences.contains_key(id);
            if !exists {
                sql.push_str(&format!("; {}", state::removal(syntax, &name(*id))));
            }
            exists
        });
        sql
    }

    /// Returns the rows that store these positions, which the caller must write.
    pub(super) fn rows(&self, moved: &SequenceValues) -> Result<SequenceRows> {
        let mut rows = SequenceRows::default();
        for (id, value) in moved {
            let row = vec![
                Value::text(name(*id).as_str()),
                Value::Int(id.0.into()),
                Value::Bytes(pack(value)?.into()),
            ];
            if self.0.contains(id) {
                rows.updated.push(row);
            } else {
                rows.inserted.push(row);
            }
        }
        Ok(rows)
    }

    /// Notes that the [rows](Self::rows) for these positions are committed.
    pub(super) fn note_stored(&mut self, moved: &SequenceValues) {
        self.0.extend(moved.keys());
    }
}
