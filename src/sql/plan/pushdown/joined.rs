//! Finds tables of which only rows are needed that are joined with known rows of
//! another table.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table};
use pyql_expression::collated::{as_equality, texts_in};
use pyql_expression::evaluate::{is_evaluable, volatility};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Volatility;
use pyql_expression::query::{Distinct, From, Query, RelationId, Select};
use pyql_expression::query_builder::of_select;
use pyql_expression::visit;
use pyql_types::fetch::RowFilter;
use pyql_types::id::TableId;
use pyql_types::{Row, Type, Value};

use super::collated;
use super::table_use::{TableUse, VALUES_MAX, indexes, may_search};
use crate::point::own_column;

/// Rows of a table that have certain values in an indexed column.
#[derive(Clone, Debug)]
pub struct IndexedJoin {
    /// The table that is read.
    pub table: TableId,
    /// The position of the column.
    pub position: usize,
    /// The query for the values. If there are more than [`VALUES_MAX`], all rows are needed.
    pub keys: Arc<Query>,
    /// Whether the column is compared by its collation of MySQL.
    pub is_collated: bool,
}

impl IndexedJoin {
    /// The rows with these values.
    pub fn with(&self, values: Vec<Row>) -> RowFilter {
        let positions = vec![self.position];
        if self.is_collated && !values.is_empty() {
            let texts = values.into_iter().flatten().map(texts_in);
            let values = texts.collect();
            return RowFilter::Collated { positions, values };
        }
        RowFilter::With { positions, values }
    }
}

/// Moves each table from `others` to `known` that is joined by an index with a table in `known`,
/// and returns these joins.
pub(super) fn take<'a>(
    others: &mut Vec<TableUse<'a>>,
    known: &mut Vec<TableUse<'a>>,
    schema: &Schema,
) -> Vec<IndexedJoin> {
    let mut taken = Vec::new();
    loop {
        let find =
            |(at, table_use): (usize, &TableUse<'a>)| Some((at, joined(table_use, known, schema)?));
        let Some((at, joined)) = others.iter().enumerate().find_map(find) else {
            return taken;
        };
        known.push(others.remove(at));
        taken.push(joined);
    }
}

/// Finds a term that compares an indexed column of the table with a column of a known
/// one.
fn joined(
    table_use: &TableUse<'_>,
    known: &[TableUse<'_>],
    schema: &Schema,
) -> Option<IndexedJoin> {
    let indexes = indexes(table_use.table);
    table_use.terms.iter().find_map(|term| {
        let (function, left, right) = term.as_binary_call()?;
        if function.operator != Some("=") {
            return None;
        }
        let (left, right, tag) = match as_equality(term) {
            Some(equality) => (equality.text, *equality.others.first()?, Some(equality.tag)),
            None => (left, right, None),
        };
        let sides = [(left, right), (right, left)];
        let own = |expression: &Expression| match tag {
            Some(tag) => collated::column(table_use, expression, tag, schema),
            None => own_column(expression, table_use.relation),
        };
        let (column, other) = sides
            .into_iter()
            .find_map(|(own_side, other)| Some((own(own_side)?, other)))?;
        let is_indexed = indexes.iter().any(|index| index.first() == Some(&column));
        let source = known
            .iter()
            .find_map(|source| Some((source, own_column(other, source.relation)?)));
        if !is_indexed {
            return None;
        }
        let (source, key) = source?;
        let ty = &source.table.columns[key].ty;
        let is_searched = match tag {
            // The keys of a citext column have only one spelling of each text.
            Some(_) => !ty.is_citext() || table_use.table.columns[column].ty.is_citext(),
            None => may_search(table_use.table, column, ty),
        };
        is_searched.then(|| IndexedJoin {
            is_collated: tag.is_some(),
            table: table_use.table.id,
            position: column,
            keys: Arc::new(keys(source, key, ty)),
        })
    })
}

/// Selects the values of a column from the rows that satisfy the table's own terms.
fn keys(table_use: &TableUse<'_>, column: usize, ty: &Type) -> Query {
    let relation: RelationId = table_use.relation;
    let table: &Arc<Table> = table_use.table;
    let is_own = |term: &&&Expression| {
        let mut own = is_evaluable(term) && volatility(term) < Volatility::Volatile;
        visit::columns(term, &mut |of, _| own &= of == relation);
        own
    };
    let terms = table_use.terms.iter().filter(is_own);
    let terms: Vec<Expression> = terms.map(|term| (*term).clone()).collect();
    let mut query = of_select(Select {
        distinct: Distinct::Rows,
        projection: vec![Expression::column(relation, column, ty.clone())],
        from: vec![From::Table {
            relation,
            table: table.clone(),
            alias: table.name.clone(),
        }],
        filter: (!terms.is_empty()).then_some(Expression {
            kind: ExpressionKind::And(terms),
            ty: Type::Bool,
        }),
        group_by: Vec::new(),
        grouped: false,
        having: None,
    });
    let limit = Value::Int(VALUES_MAX as i64 + 1);
    query.limit = Some(Expression::constant(limit, Type::Int8));
    query
}
