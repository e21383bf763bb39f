//! The queries that look up keys on a replica.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::entry_table::EntryTable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Body, Query, RelationId};
use pyql_expression::query_builder::{from_table, of_select, plain, whole_row};
use pyql_expression::{collated, visit};
use pyql_parser::keywords::SetOperator;
use pyql_types::collation::Collator;
use pyql_types::{Type, Value};

/// The relation id of the table in lookup queries.
pub const LOOKUP: RelationId = RelationId(0);

/// Checks that a stored expression uses the relation id of lookup queries.
pub(super) fn over_lookup(expression: &Expression, relation: RelationId) -> Result<Expression> {
    if relation == LOOKUP {
        Ok(expression.clone())
    } else {
        Err(Error::internal(
            "a stored expression is bound over another relation",
        ))
    }
}

/// Returns a query for the rows whose columns at these positions equal the
/// parameters.
pub fn lookup(table: &Arc<Table>, positions: &[usize]) -> Result<Arc<Query>> {
    collated_lookup(table, positions, &[])
}

/// Like [`lookup`], but the columns that have a collator are compared by it.
pub(super) fn collated_lookup(
    table: &Arc<Table>,
    positions: &[usize],
    collators: &[Option<Collator>],
) -> Result<Arc<Query>> {
    let sides = positions.iter().enumerate().map(|(number, position)| {
        let column = Expression::column(LOOKUP, *position, table.columns[*position].ty.clone());
        compared(column, collators, number)
    });
    lookup_by(table, sides.collect(), None, false)
}

/// The form in which a part of a key is compared: its key, if that part has a collator.
pub fn compared(value: Expression, collators: &[Option<Collator>], part: usize) -> Expression {
    match collators.get(part) {
        Some(Some(collator)) => collated::key(value, collator),
        _ => value,
    }
}

/// The parameter that a side of a lookup must equal. For the key of a text, the parameter is a text
/// too, since a server can only search for that.
fn parameter_for(side: &Expression, number: usize) -> Expression {
    let parameter = |ty: &Type| Expression {
        kind: ExpressionKind::Parameter(number),
        ty: ty.clone(),
    };
    let Some(text) = collated::as_key(side) else {
        return parameter(&side.ty);
    };
    let mut key = side.clone();
    if let ExpressionKind::Call { arguments, .. } = &mut key.kind {
        arguments[0] = parameter(&text.ty);
    }
    key
}

/// Returns a query for the rows whose column is in the array that is passed as
/// the parameter.
pub fn lookup_any(table: &Arc<Table>, position: usize) -> Result<Arc<Query>> {
    let column = Expression::column(LOOKUP, position, table.columns[position].ty.clone());
    let ty = column.ty.without_modifier();
    let array = Expression {
        kind: ExpressionKind::Parameter(0),
        ty: Type::Array(Box::new(ty.clone())),
    };
    let filter = Expression {
        kind: ExpressionKind::AnyArray {
            operand: Box::new(column),
            array: Box::new(array),
            operator: resolve::operator("=", &[ty.clone(), ty])?.function,
            all: false,
        },
        ty: Type::Bool,
    };
    let from = from_table(table, LOOKUP);
    let select = plain(whole_row(table, LOOKUP), vec![from], Some(filter));
    Ok(Arc::new(of_select(select)))
}

/// Returns a query for the rows that any of `count` runs of a lookup would find. It takes the
/// parameters of these runs one after the other, `width` for each.
pub fn repeated(lookup: &Query, width: usize, count: usize) -> Query {
    let mut query = lookup.clone();
    if let Body::Select(select) = &mut query.body
        && let Some(filter) = &mut select.filter
    {
        let of_run = |run: usize| {
            let mut arm = filter.clone();
            visit::each_part_mut(&mut arm, &mut |part| {
                if let ExpressionKind::Parameter(number) = &mut part.kind {
                    *number += run * width;
                }
            });
            arm
        };
        filter.kind = ExpressionKind::Or((0..count).map(of_run).collect());
    }
    query
}

/// Whether a lookup needs a whole table if its rows are fetched, although a server has an index for it.
pub fn needs_server_index(lookup: &Query) -> bool {
    visit::any_within(lookup, &mut |part| match part.as_binary_call() {
        Some((_, side, value)) => {
            matches!(value.kind, ExpressionKind::Parameter(_))
                && !matches!(side.kind, ExpressionKind::Column { .. })
        }
        None => matches!(part.kind, ExpressionKind::Or(_)),
    })
}

pub(super) fn lookup_by(
    table: &Arc<Table>,
    sides: Vec<Expression>,
    condition: Option<Expression>,
    nulls_equal: bool,
) -> Result<Arc<Query>> {
    let mut conditions = Vec::with_capacity(sides.len() + 1);
    for (number, side) in sides.into_iter().enumerate() {
        let parameter = parameter_for(&side, number);
        conditions.push(if nulls_equal {
            Expression {
                kind: ExpressionKind::IsDistinct {
                    left: Box::new(side),
                    right: Box::new(parameter),
                    negated: true,
                },
                ty: Type::Bool,
            }
        } else {
            comparison("=", side, parameter)?
        });
    }
    conditions.extend(condition);
    let filter = Expression {
        kind: ExpressionKind::And(conditions),
        ty: Type::Bool,
    };
    let from = from_table(table, LOOKUP);
    Ok(Arc::new(of_select(plain(
        whole_row(table, LOOKUP),
        vec![from],
        Some(filter),
    ))))
}

/// Returns a query for the rows whose entries in a sorted index have the parameters as their keys, and
/// for those that have only a marker.
pub(super) fn lookup_in_entries(table: &Arc<Table>, index: &EntryTable) -> Result<Arc<Query>> {
    let arm = |is_computed: bool, rows: RelationId, entries: RelationId| -> Result<Query> {
        let row = whole_row(table, rows);
        let entry = whole_row(&index.table, entries);
        let mut equal = vec![(
            0,
            Expression::constant(Value::Bool(is_computed), Type::Bool),
        )];
        if is_computed {
            for (number, key) in index.keys.iter().enumerate() {
                let kind = ExpressionKind::Parameter(number);
                equal.push((
                    1 + number,
                    Expression {
                        kind,
                        ty: key.ty.clone(),
                    },
                ));
            }
        }
        equal.extend(
            (1 + index.keys.len()..)
                .zip(index.row_key.iter().map(|position| row[*position].clone())),
        );
        let terms = equal
            .into_iter()
            .map(|(at, value)| comparison("=", entry[at].clone(), value));
        let filter = Expression {
            kind: ExpressionKind::And(terms.collect::<Result<_>>()?),
            ty: Type::Bool,
        };
        let from = vec![from_table(&index.table, entries), from_table(table, rows)];
        Ok(of_select(plain(row, from, Some(filter))))
    };
    let found = arm(true, LOOKUP, RelationId(1))?;
    Ok(Arc::new(Query {
        columns: found.columns.clone(),
        body: Body::SetOperation {
            operator: SetOperator::Union,
            all: true,
            left: Box::new(found),
            right: Box::new(arm(false, RelationId(2), RelationId(3))?),
        },
        ..Query::nothing()
    }))
}

/// Applies an operator to two values that need no conversion for it.
pub fn comparison(operator: &str, left: Expression, right: Expression) -> Result<Expression> {
    let function = resolve::operator(operator, &[left.ty.clone(), right.ty.clone()])?.function;
    Ok(Expression {
        kind: ExpressionKind::Call {
            function,
            arguments: vec![left, right],
        },
        ty: Type::Bool,
    })
}
