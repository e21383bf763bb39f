//! Extracts a subquery that locks rows from its query, so that it can run first, and substitutes
//! its result.

use pyql_base::error::{Error, Result};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query::{Body, CommonTable, Distinct, From, OutputColumn, Query};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_types::{Array, Row, Type, Value};

use crate::evaluation::columns_of_others;

/// The maximum number of values that a query gets as single constants.
pub const CONSTANTS_MAX: usize = 10_000;

/// What a LATERAL subquery uses of the FROM items before it.
pub struct Lateral {
    /// The referenced columns, and what else tells their rows apart. A key is a row of values for
    /// these.
    columns: Vec<Expression>,
    before: Vec<From>,
    /// The parts of WHERE that need only these items.
    conditions: Vec<Expression>,
}

impl Lateral {
    /// Analyses a LATERAL subquery. Returns `None` if it uses no preceding item, or if its keys
    /// cannot be listed reliably.
    pub fn of(query: &Query, before: Vec<From>, filter: Option<&Expression>) -> Option<Lateral> {
        let mut parts = Vec::new();
        visit::expressions(query, &mut |expression| parts.push(expression.clone()));
        let columns = columns_of_others(&before, &parts).into_iter();
        let mut columns: Vec<_> = columns.map(|column| column.0).collect();
        if visit::is_volatile_query(query) {
            // The subquery must run for each row, even if two rows have the same values.
            before
                .iter()
                .for_each(|expression| add_row_keys(expression, &mut columns));
        }
        columns.extend(exact_form(&columns));
        let relations = visit::relations_of(&before);
        let is_early = |condition: &&Expression| {
            let mut is_known = !visit::is_volatile(condition);
            visit::columns(condition, &mut |relation, _| {
                is_known &= relations.contains(&relation)
            });
            is_known
        };
        let conditions = filter
            .into_iter()
            .flat_map(|condition| match &condition.kind {
                ExpressionKind::And(all) => &all[..],
                _ => std::slice::from_ref(condition),
            });
        let lateral = Lateral {
            conditions: conditions.filter(is_early).cloned().collect(),
            columns,
            before,
        };
        let is_possible = !lateral.columns.is_empty()
            && !lateral.columns.iter().any(|column| column.ty.lacks_order())
            && !visit::is_volatile_query(&lateral.keys());
        is_possible.then_some(lateral)
    }

    /// The query that returns each key once.
    pub fn keys(&self) -> Query {
        let filter = all_of(self.conditions.clone());
        let mut select = plain(self.columns.clone(), self.before.clone(), filter);
        select.distinct = Distinct::Rows;
        of_select(select)
    }

    /// The subquery with the values of a key in the place of the columns.
    pub fn for_key(&self, query: &Query, key: &[Value]) -> Query {
        let mut query = query.clone();
        visit::each_expression_mut(&mut query, &mut |part| {
            let is_it = |pair: &(&Expression, &Value)| pair.0.kind == part.kind;
            if let Some((_, value)) = self.columns.iter().zip(key).find(is_it) {
                part.kind = ExpressionKind::Constant(value.clone());
            }
        });
        query
    }

    /// A replacement for the subquery, which selects from its rows. Each ends with its key.
    pub fn lookup(&self, query: &Query, rows: Vec<Row>) -> Result<Query> {
        // The subquery is dropped, so its relations are free.
        let relation = visit::relations_within(query).pop_first();
        let relation = relation.ok_or_else(|| Error::internal("a lock without a relation"))?;
        let columns = [query.columns.clone(), self.keys().columns].concat();
        let own = columns.iter().enumerate();
        let own = own.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
        let mut output_columns: Vec<_> = own.collect();
        let keys = output_columns.split_off(query.columns.len()).into_iter();
        let matches = keys.zip(&self.columns).map(|(own, outer)| Expression {
            kind: ExpressionKind::IsDistinct {
                left: Box::new(own),
                right: Box::new(outer.clone()),
                negated: true,
            },
            ty: Type::Bool,
        });
        let from = From::Subquery {
            relation,
            query: Box::new(constant_rows(rows, columns)),
            alias: "locked".to_owned(),
            lateral: false,
        };
        Ok(Query {
            columns: query.columns.clone(),
            ..of_select(plain(output_columns, vec![from], all_of(matches.collect())))
        })
    }
}

/// Adds the primary key of each table of which a column is listed.
fn add_row_keys(item: &From, columns: &mut Vec<Expression>) {
    match item {
        From::Join { left, right, .. } => {
            add_row_keys(left, columns);
            add_row_keys(right, columns);
        }
        From::Table {
            relation, table, ..
        } if !columns_of_others(std::slice::from_ref(item), columns).is_empty() => {
            for position in table.key_positions() {
                let column =
                    Expression::column(*relation, position, table.columns[position].ty.clone());
                if !columns.contains(&column) {
                    columns.push(column);
                }
            }
        }
        _ => {}
    }
}

/// A text that tells equal values apart, such as 1 month and 30 days, or 1.0 and 1.00. `None` if all
/// columns have types whose equal values are identical.
fn exact_form(columns: &[Expression]) -> Option<Expression> {
    use Type as T;
    let has_one_form = |ty: &Type| {
        ty.is_integer()
            || ty.is_enum()
            || matches!(ty, T::Bool | T::Text | T::Varchar(_) | T::Uuid | T::Bytea)
            || matches!(ty, T::Date | T::Timestamp(_) | T::Timestamptz(_))
    };
    let fields: Vec<_> = columns
        .iter()
        .filter(|column| !has_one_form(&column.ty))
        .cloned()
        .collect();
    (!fields.is_empty()).then(|| Expression {
        kind: ExpressionKind::Cast {
            operand: Box::new(Expression {
                kind: ExpressionKind::Record(fields),
                ty: Type::Record,
            }),
            explicit: true,
        },
        ty: Type::Text,
    })
}

/// Whether a query or one inside it locks rows.
pub fn has_locks(query: &mut Query) -> bool {
    let mut found = !query.locks.is_empty();
    visit::subqueries_mut(query, &mut |inner| found = found || has_locks(inner));
    found
}

/// Gives a subquery the CTEs that it needs from those around it. Fails if it still
/// cannot run by itself.
pub fn self_contained(mut query: Query, commons: &[CommonTable]) -> Result<Query> {
    let mut needed = visit::outer_commons(&query);
    for common in commons.iter().rev() {
        // A volatile one could give the outer query other rows.
        if needed.contains(&common.id) && !visit::is_volatile_query(&common.query) {
            needed.extend(visit::outer_commons(&common.query));
            query.with.insert(0, common.clone());
        }
    }
    if visit::depends_on_outside(&query) {
        Err(Error::unsupported(
            "a subquery that locks rows and depends on the query around it",
        ))
    } else {
        Ok(query)
    }
}

/// Returns a replacement for a query, given its rows. Many rows become one array, since a
/// statement can have only so many constants.
pub fn with_rows(query: &Query, rows: Vec<Row>) -> Result<Query> {
    let columns = query.columns.clone();
    // The query is dropped, so its relations are free.
    let relation = visit::relations_within(query).pop_first();
    let relation = match relation {
        Some(relation) if rows.len() * columns.len() > CONSTANTS_MAX => relation,
        _ => return Ok(constant_rows(rows, columns)),
    };
    let ty = Type::Row(
        columns
            .iter()
            .map(|column| (column.name.clone(), column.ty.clone()))
            .collect(),
    );
    let records = rows.into_iter().map(|row| Value::Record(row.into()));
    let array = Value::Array(Array::one_dimensional(Type::Record, records.collect()).into());
    let array = Expression::constant(array, Type::Array(Box::new(ty.clone())));
    let kind = ExpressionKind::Call {
        function: resolve::function("unnest", std::slice::from_ref(&array.ty))?.function,
        arguments: vec![array],
    };
    let from = From::Function {
        relation,
        call: Expression { kind, ty },
        more: Vec::new(),
        alias: "locked".to_owned(),
        columns: columns.clone(),
        ordinality: false,
        lateral: false,
    };
    let own = columns.iter().enumerate();
    let own = own.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
    let select = of_select(plain(own.collect(), vec![from], None));
    Ok(Query { columns, ..select })
}

/// A query that returns these rows.
pub fn constant_rows(rows: Vec<Row>, columns: Vec<OutputColumn>) -> Query {
    let constants = |row: Row| {
        let typed = row.into_iter().zip(&columns);
        let typed = typed.map(|(value, column)| Expression::constant(value, column.ty.clone()));
        typed.collect::<Vec<_>>()
    };
    let body = if rows.is_empty() {
        let nulls = constants(vec![Value::Null; columns.len()]);
        let never = Expression::constant(Value::Bool(false), Type::Bool);
        Body::Select(Box::new(plain(nulls, Vec::new(), Some(never))))
    } else {
        Body::Values(rows.into_iter().map(constants).collect())
    };
    Query {
        body,
        columns,
        ..Query::nothing()
    }
}

fn all_of(conditions: Vec<Expression>) -> Option<Expression> {
    (!conditions.is_empty()).then_some(Expression {
        kind: ExpressionKind::And(conditions),
        ty: Type::Bool,
    })
}
