//! Logs the statements with which an emptied MySQL source gets its tables, views and triggers again.
//!
//! An agent keeps these in its directory, which is enough if it sees every schema change. Of several
//! proxies only the leader does, and any of them may have to refill the source.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::original::SourceDefinitions;
use pyql_catalog::{ClusterState, Replica};
use pyql_engine::source::message::{SourceAnswer, SourceRequest};
use pyql_raft::command::Command;

use crate::cluster::DataCluster;
use crate::originals::{BYTES_MAX, ask, source_to_ask, unanswered};
use crate::replica::ReplicaHandle;

/// Logs the definitions for the present schema, unless the log has them or the agent's own suffice.
/// After a failure the task of the source tries again.
pub async fn save(cluster: &DataCluster) {
    if let Err(error) = Box::pin(try_save(cluster)).await {
        tracing::debug!(
            database = cluster.log.database(),
            %error,
            "the definitions for a refill of the source were not logged yet"
        );
    }
}

/// The source, if it has the present schema and its definitions are due.
fn due(cluster: &DataCluster, state: &ClusterState) -> Option<Arc<ReplicaHandle>> {
    let source = source_to_ask(cluster, &state.schema)?;
    let logged = state.source_definitions.as_ref();
    let is_due = (state.replicas.get(&source.id)).is_some_and(Replica::follows_leader)
        && logged.is_none_or(|logged| logged.version < state.schema.version);
    is_due.then_some(source)
}

async fn try_save(cluster: &DataCluster) -> Result<()> {
    let state = cluster.definition()?;
    let Some(source) = due(cluster, &state) else {
        return Ok(());
    };
    let request = SourceRequest::Creation(state.schema.clone());
    let SourceAnswer::Creation(read) = ask(cluster, &source, request).await? else {
        return Err(unanswered());
    };
    // The source may have just lost a table, which is when its definition is needed.
    let logged = state.source_definitions.as_ref();
    let mut statements = logged.map_or_else(Default::default, |own| own.statements.clone());
    statements.extend(read);
    let mut bytes = 0;
    statements.retain(|id, texts| {
        bytes += texts.iter().map(String::len).sum::<usize>();
        bytes <= BYTES_MAX && state.schema.heading(*id).is_some()
    });
    let command = Command::SaveDefinitions {
        cluster: cluster.id,
        definitions: Arc::new(SourceDefinitions {
            version: state.schema.version,
            statements,
        }),
    };
    cluster.log.propose(command).await?.answer.check()
}
