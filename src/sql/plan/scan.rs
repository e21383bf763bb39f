//! The rows of one table that a statement may read.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_expression::visit;

/// One occurrence of a table in a statement, and terms that the rows which it reads satisfy.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The table that is read.
    pub table: Arc<Table>,
    /// The id by which expressions refer to the columns of the row.
    pub relation: RelationId,
    /// Conditions that are joined by AND. Without any, all rows may be read.
    pub terms: Vec<Expression>,
}

impl Scan {
    /// Keeps the terms that concern only this table and run no statements.
    pub fn new(table: &Arc<Table>, relation: RelationId, terms: &[&Expression]) -> Scan {
        let mut is_foreign = |part: &Expression| match part.kind {
            ExpressionKind::Column { relation: of, .. } => of != relation,
            _ => part.is_session_call() || visit::subquery(part).is_some(),
        };
        let own = terms
            .iter()
            .filter(|term| !visit::any(term, &mut is_foreign));
        Scan {
            table: table.clone(),
            relation,
            terms: own.map(|term| Expression::clone(term)).collect(),
        }
    }
}
