//! Gives queries over partitioned tables the form in which replicas can run them.

use std::sync::Arc;

use crate::catalog::schema::Table;
use crate::engine::sqlite::dialect::tables;
use crate::error::Result;
use crate::leader::cluster::DataCluster;
use crate::leader::refused::Refused;
use crate::plan::context::Context;
use crate::plan::partition::expand::{Expanded, expand};
use crate::plan::query::Query;
use crate::types::Value;

/// Returns the query itself if it names no partitioned table.
pub(super) fn for_replicas(
    cluster: &DataCluster,
    query: &Arc<Query>,
    parameters: &[Value],
    context: &Arc<Context>,
) -> Result<Arc<Query>> {
    let schema = &context.schema;
    if schema.partitioning.is_empty() || !tables(query).iter().any(|it| schema.is_partitioned(*it))
    {
        return Ok(query.clone());
    }
    Ok(Arc::new(
        expanded(cluster, query, parameters, context)?.query,
    ))
}

pub(super) fn expanded(
    cluster: &DataCluster,
    query: &Query,
    parameters: &[Value],
    context: &Arc<Context>,
) -> Result<Expanded> {
    let schema = context.schema.stored();
    let partitions_of = |whole: &Arc<Table>| {
        let outdated = || Refused::Replan.into_error();
        let table = schema
            .table(whole.id)
            .filter(|it| it.visible().eq(whole.visible()));
        let rules = cluster.rules(schema, table.ok_or_else(outdated)?, context)?;
        rules.partitions.clone().ok_or_else(outdated)
    };
    expand(query, parameters, context, &partitions_of)
}
