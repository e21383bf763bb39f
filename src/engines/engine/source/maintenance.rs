//! VACUUM, ANALYZE and REINDEX in the database of an external replica. They change no row, so they are
//! not logged.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// A statement for the server. It has no text of the client.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Maintenance {
    /// What is done.
    pub kind: MaintenanceKind,
    /// Each option with its value, such as `full` and `true`. Both are single words.
    pub options: Vec<[String; 2]>,
    /// What it is done to; `None` for the whole database, with its catalogs and pyql's own tables.
    pub relations: Option<Vec<MaintainedRelation>>,
}

/// The first word of a [`Maintenance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum MaintenanceKind {
    /// `ANALYZE`
    Analyze,
    /// `REINDEX`
    Reindex,
    /// `VACUUM`
    Vacuum,
}

/// A table or an index. A mirror that lacks it leaves it out.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct MaintainedRelation {
    /// The name of its schema.
    pub namespace: String,
    /// Its name, without quotes.
    pub name: String,
    /// The columns to analyze; all if there are none.
    pub columns: Vec<String>,
}

/// A message that the server has sent during a statement.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct ServerMessage {
    /// Whether it is a warning, and not a report that VERBOSE has asked for.
    pub is_warning: bool,
    /// The message, with its detail.
    pub text: String,
}
