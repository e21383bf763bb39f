//! Queries that the evaluation of statements needs internally.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Query, RelationId, Select};
use pyql_expression::query_builder::{from_table, of_select, plain, whole_row};
use pyql_plan::partition::expand::expand;
use pyql_transaction::error::StatementError;
use pyql_types::{Row, Type, Value};

use super::executor::WriteExecutor;

/// The relation id of a table in the queries of this module. [`PARENT`] is the id of a table that
/// it references.
pub(super) const CHILD: RelationId = RelationId(u32::MAX - 1);
pub(super) const PARENT: RelationId = RelationId(u32::MAX - 2);

/// Returns the query for all rows of a table, with all stored columns.
pub(super) fn all_rows(table: &Arc<Table>) -> Arc<Query> {
    let from = vec![from_table(table, CHILD)];
    Arc::new(of_select(plain(whole_row(table, CHILD), from, None)))
}

/// Returns the expression `count(*)`.
pub(super) fn count_of_rows() -> Result<Expression> {
    Ok(Expression {
        kind: ExpressionKind::Aggregate(Box::new(Aggregate {
            function: resolve::function("count", &[])?.function,
            arguments: Vec::new(),
            direct: 0,
            distinct: false,
            filter: None,
            order_by: Vec::new(),
        })),
        ty: Type::Int8,
    })
}

impl WriteExecutor<'_> {
    /// Returns one of the rows that currently match, if there is one.
    pub(super) async fn first_now(
        &mut self,
        select: Select,
    ) -> Result<Option<Row>, StatementError> {
        let mut query = of_select(select);
        query.limit = Some(Expression::constant(Value::Int(1), Type::Int8));
        if !self.schema.partitioning.is_empty() {
            // The context does not know the partitions that this statement has attached.
            let partitions_of = |whole: &Arc<Table>| {
                let rules = self.rules(self.schema.without_partitions(whole))?;
                let partitions = rules.partitions.clone();
                partitions.ok_or_else(|| Error::internal("a table without partitions"))
            };
            query = expand(&query, &[], &self.context, &partitions_of)?.query;
        }
        Ok(self.rows_now(query).await?.into_iter().next())
    }
}
