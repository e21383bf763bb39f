//! Recognizes recursive CTEs without a termination condition, and the queries that read them.

use std::collections::BTreeSet;

use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, CommonTable, CommonTableId, From, Query};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;

/// The CTEs that produce infinitely many rows.
#[derive(Default)]
pub struct Endless(BTreeSet<CommonTableId>);

impl Endless {
    /// Records a table if it is endless, by its own recursion or by one that it reads.
    pub(crate) fn note(&mut self, common: &CommonTable) {
        if recurses_unconditionally(common) || self.is_query(&common.query) {
            self.0.insert(common.id);
        }
    }

    /// Whether a CTE is endless.
    pub fn contains(&self, table: CommonTableId) -> bool {
        self.0.contains(&table)
    }

    /// Whether the query returns rows of an endless table and has no LIMIT.
    fn is_query(&self, query: &Query) -> bool {
        query.limit.is_none() && self.is_read_by(query)
    }

    /// Whether the query reads an endless table, with or without a LIMIT.
    pub fn is_read_by(&self, query: &Query) -> bool {
        if self.0.is_empty() {
            return false;
        }
        match &query.body {
            Body::Select(select) => select.from.iter().any(|item| self.is_item(item)),
            Body::SetOperation { left, right, .. } => self.is_query(left) || self.is_query(right),
            Body::Values(_) => false,
        }
    }

    /// Whether an item of FROM has infinitely many rows.
    pub fn is_item(&self, item: &From) -> bool {
        match item {
            From::Common { common, .. } => self.0.contains(common),
            From::Subquery { query, .. } => self.is_query(query),
            From::Join { left, right, .. } => self.is_item(left) || self.is_item(right),
            From::Table { .. } | From::Function { .. } => false,
        }
    }
}

/// Whether each row of a recursive table leads to another one. With UNION it may lead to one that
/// is there already, so such a table counts only if it is cheap to compute again for each reader.
fn recurses_unconditionally(common: &CommonTable) -> bool {
    let Body::SetOperation {
        operator: SetOperator::Union,
        all,
        left,
        right,
    } = &common.query.body
    else {
        return false;
    };
    let Body::Select(step) = &right.body else {
        return false;
    };
    let starts_without_tables =
        matches!(left.body, Body::Values(_)) || left.without_clauses().is_some();
    (*all || starts_without_tables)
        && step.filter.is_none()
        && matches!(step.from[..], [From::Common { common: read, .. }] if read == common.id)
        && !(step.projection.iter()).any(|column| visit::any(column, &mut Expression::is_set_call))
}
