//! The foreign keys and triggers that a PostgreSQL mirror lacks for a missing privilege.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// A mirror gets no foreign keys and triggers unless its user may keep them from firing a second time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct WithheldTriggers {
    /// The number of foreign keys and triggers that the mirror lacks for this reason.
    pub count: usize,
    /// The descriptions of the first few.
    pub first: Vec<String>,
    /// The quoted name of the user, if it still lacks the privilege.
    pub lacking_user: Option<String>,
}

impl WithheldTriggers {
    /// Says what is missing. The mirror's name must precede it.
    pub fn lack(&self) -> String {
        let listed = self.first.join(", ");
        match self.count.saturating_sub(self.first.len()) {
            0 => format!("lacks its foreign keys and triggers: {listed}"),
            more => format!("lacks its foreign keys and triggers: {listed} and {more} more"),
        }
    }

    /// The steps after which the mirror has them.
    pub fn remedy(&self) -> String {
        match &self.lacking_user {
            Some(user) => format!(
                "On the mirror's server, let a superuser run `GRANT SET ON PARAMETER session_replication_role TO {user}` \
                 (before PostgreSQL 15, connect as a superuser). Then restart the proxy or the agent."
            ),
            None => "The mirror's user has the privilege now, so restart the proxy or the agent."
                .to_owned(),
        }
    }
}
