//! The foreign keys and triggers that a mirror lacks while its user may not silence them.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::source::WithheldTriggers;
use pyql_source::engine::Queries;
use pyql_source::state;

use super::Editor;
use crate::source::connection::{SourceConnection, text};
use crate::source::requirements::may_silence_triggers;

/// Why such a part is pending. Mirrors store this text, so it must not change.
pub(super) const WITHHELD: &str = "the agent's user may not set session_replication_role";

/// The maximum number of objects that are named.
const NAMED_MAX: usize = 3;

/// See [`pyql_source::mirror::Mirror::withheld_triggers`].
pub(super) async fn read(connection: &mut SourceConnection) -> Result<WithheldTriggers> {
    let mut withheld = WithheldTriggers::default();
    let shard = connection.syntax().shard;
    if state::exists(connection, shard, "pending").await? {
        let sql = format!(
            "SELECT object, count(*) OVER () FROM {} WHERE reason = {} ORDER BY id LIMIT {NAMED_MAX}",
            connection.syntax().own("pending"),
            text(WITHHELD)
        );
        for [object, count] in connection.texts(&sql).await? {
            withheld.first.push(object);
            withheld.count = count.parse().unwrap_or_default();
        }
    }
    if !may_silence_triggers(connection).await? {
        let user = connection.list("SELECT pg_catalog.quote_ident(current_user)");
        withheld.lacking_user = user.await?.pop();
    }
    Ok(withheld)
}

impl Editor<'_> {
    /// Makes the withheld parts due again, with the parts that need them.
    pub(super) fn resume_withheld(&mut self, logged: &Arc<Schema>) {
        self.account.learn(logged);
        let schema = self.account.view(logged);
        let pending = self.account.pending();
        let withheld: Vec<_> = pending
            .filter_map(|(part, reason)| (reason == WITHHELD).then_some(part))
            .collect();
        let dependents: Vec<_> = (self.account.pending().map(|(part, _)| part))
            .filter(|part| {
                part.needs(&schema)
                    .iter()
                    .any(|need| withheld.contains(need))
            })
            .collect();
        for part in withheld.into_iter().chain(dependents) {
            self.account.set_due(part);
        }
    }
}
