//! Expands queries over partitioned tables into queries over their partitions, which replicas can
//! run.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_executor::dialect::tables;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_plan::partition::expand::{Expanded, expand};
use pyql_replication::cluster::DataCluster;
use pyql_transaction::error::StatementError;
use pyql_types::Value;

/// Expands the partitioned tables in a query. Returns the query unchanged if it has none.
pub(super) fn for_replicas(
    cluster: &DataCluster,
    query: &Arc<Query>,
    parameters: &[Value],
    context: &Arc<Context>,
) -> Result<Arc<Query>> {
    let schema = &context.schema;
    if schema.partitioning.is_empty()
        || !tables(query)
            .iter()
            .any(|id| schema.is_partitioned(*id) || schema.has_inheritors(*id))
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
        let outdated = || StatementError::Replan.into_error();
        let table = schema
            .table(whole.id)
            .filter(|table| table.visible().eq(whole.visible()));
        let rules = cluster.rules(schema, table.ok_or_else(outdated)?, context)?;
        rules.partitions.clone().ok_or_else(outdated)
    };
    expand(query, parameters, context, &partitions_of)
}
