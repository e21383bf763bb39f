//! Logs which tables of a source are [published](pyql_catalog::schema::Schema::is_published).

use std::collections::BTreeSet;
use std::time::Duration;

use pyql_catalog::EngineKind;
use pyql_engine::source::message::SourceError;

use crate::failure::Result;
use crate::migration::Migration;

/// The timeout for the source's answer, during which orders wait.
const ANSWER_MAX: Duration = Duration::from_secs(10);

impl Migration {
    /// Asks the source, and logs the answer if it is news. Owners create publications in the source,
    /// so this is repeated while the data cluster serves.
    pub(crate) async fn note_published(&self) -> Result<()> {
        let agent = self.agent()?;
        if agent.0.engine() != EngineKind::Postgres {
            return Ok(());
        }
        let runtime = &self.site.cluster.runtime;
        let asked = runtime.timeout(ANSWER_MAX, agent.published()).await;
        let silent = |_| SourceError::Failed("it does not list its publications".to_owned());
        let listed = asked.map_err(silent)??;
        let source = self.site.source()?;
        let logged = source.carried.unpublished.as_ref();
        let schema = self.site.adopted()?;

        // A table that the source has not created yet counts as published until the next call.
        let tables = schema.tables.values();
        let unpublished: BTreeSet<_> = tables
            .filter(|table| listed.get(&*table.flat_name()) == Some(&false))
            .map(|table| table.id)
            .collect();
        let is_logged = match logged {
            Some(logged) => {
                let existing = logged.iter().filter(|id| schema.table(**id).is_some());
                !listed.is_empty() && existing.eq(&unpublished)
            }
            None => listed.is_empty(),
        };
        if is_logged {
            return Ok(());
        }
        let unpublished = (!listed.is_empty()).then_some(unpublished);
        self.site
            .update(|source| source.carried.unpublished = unpublished)
            .await
    }
}
