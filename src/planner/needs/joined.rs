//! Finds tables of which only rows are needed that are joined with known rows of
//! another table.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::{is_evaluable, volatility};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Volatility;
use pyql_expression::query::{Distinct, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_types::fetch::Which;
use pyql_types::id::TableId;
use pyql_types::{Row, Type, Value};

use super::place::{Place, VALUES_MAX, indexes, may_search};
use crate::evaluation::of_select;
use crate::point::own_column;

/// Rows of a table that have certain values in an indexed column.
#[derive(Clone, Debug)]
pub struct Joined {
    pub table: TableId,
    /// The position of the column.
    pub place: usize,
    /// Returns the values. If there are more than [`VALUES_MAX`], all rows are needed.
    pub keys: Arc<Query>,
}

impl Joined {
    /// The rows with these values.
    pub fn with(&self, values: Vec<Row>) -> Which {
        let places = vec![self.place];
        Which::With { places, values }
    }
}

/// Removes the places whose rows are joined with those of `known` places, or of places
/// that were removed before.
pub(super) fn take<'a>(others: &mut Vec<Place<'a>>, mut known: Vec<Place<'a>>) -> Vec<Joined> {
    let mut taken = Vec::new();
    loop {
        let find = |(at, place): (usize, &Place<'a>)| Some((at, joined(place, &known)?));
        let Some((at, joined)) = others.iter().enumerate().find_map(find) else {
            return taken;
        };
        known.push(others.remove(at));
        taken.push(joined);
    }
}

/// Finds a term that compares an indexed column of the place with a column of a known
/// one.
fn joined(place: &Place<'_>, known: &[Place<'_>]) -> Option<Joined> {
    let indexes = indexes(place.table);
    place.terms.iter().find_map(|term| {
        let (function, left, right) = term.as_binary_call()?;
        if function.operator != Some("=") {
            return None;
        }
        let sides = [(left, right), (right, left)];
        let own = |expression| own_column(expression, place.relation);
        let (column, other) = sides
            .into_iter()
            .find_map(|(own_side, other)| Some((own(own_side)?, other)))?;
        let is_indexed = indexes.iter().any(|index| index.first() == Some(&column));
        let source = known
            .iter()
            .find_map(|source| Some((source, own_column(other, source.relation)?)));
        let (source, key) = source.filter(|_| is_indexed)?;
        let ty = &source.table.columns[key].ty;
        may_search(place.table, column, ty).then(|| Joined {
            table: place.table.id,
            place: column,
            keys: Arc::new(keys(source, key, ty)),
        })
    })
}

/// Selects the values of a column from the rows that satisfy the place's own terms.
fn keys(place: &Place<'_>, column: usize, ty: &Type) -> Query {
    let (relation, table): (RelationId, &Arc<Table>) = (place.relation, place.table);
    let is_own = |term: &&&Expression| {
        let mut own = is_evaluable(term) && volatility(term) < Volatility::Volatile;
        visit::columns(term, &mut |of, _| own &= of == relation);
        own
    };
    let terms = place.terms.iter().filter(is_own);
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
