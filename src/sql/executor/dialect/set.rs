//! Renders UNION, INTERSECT and EXCEPT, with and without ALL, and set-returning
//! functions in a select list.

use std::borrow::Cow;

use pyql_base::error::{Error, Result};
use pyql_expression::evaluate::walk::{children, each_child};
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, From, Query, RelationId, Select};
use pyql_parser::keywords::SetOperator;
use pyql_types::Type;

use super::select::{is_bare_select, with_collation};
use super::{Renderer, alias, walk};
use crate::values::collation;

/// The maximum number of operands in one compound SELECT, which SQLite limits to 500. Earlier
/// operands become a subquery.
const OPERANDS_MAX: usize = 400;

impl Renderer<'_> {
    /// Renders a set operation with its ORDER BY.
    pub(super) fn set_query(&mut self, query: &Query) -> Result<String> {
        let body = self.set_operation(query)?;
        Ok(body + &self.order_by(&query.order_by, query, None)?)
    }

    fn set_operation(&mut self, query: &Query) -> Result<String> {
        let Body::SetOperation {
            operator,
            all,
            left,
            right,
        } = &query.body
        else {
            return self.operand(query);
        };
        let word = match (operator, all) {
            (SetOperator::Union, true) => "UNION ALL",
            (SetOperator::Union, false) if has_many_forms(query) => {
                // Of equal rows, SQLite's UNION returns the last one, but
                // PostgreSQL's the first.
                let rows = self.with_duplicates(query, left, right)?;
                let columns = columns_again(query);
                return Ok(format!("SELECT DISTINCT {columns} FROM ({rows})"));
            }
            (SetOperator::Union, false) => "UNION",
            (SetOperator::Intersect, false) => "INTERSECT",
            (SetOperator::Except, false) => "EXCEPT",
            (SetOperator::Intersect, true) => return self.counted("INTERSECT", left, right),
            (SetOperator::Except, true) => return self.counted("EXCEPT", left, right),
        };
        // In SQLite, all set operators have the same precedence and are
        // left-associative.
        let left = if continues_chain(left) {
            self.set_operation(left)?
        } else {
            self.operand(left)?
        };
        Ok(format!("{left} {word} {}", self.operand(right)?))
    }

    /// Renders the operands of a UNION with UNION ALL between them. The unions to its left keep
    /// their duplicates too, since a subquery for each would nest deeper than SQLite allows.
    fn with_duplicates(&mut self, union: &Query, left: &Query, right: &Query) -> Result<String> {
        let mut columns = left.columns.iter().zip(&union.columns);
        let compares_alike = columns.all(|(inner, outer)| inner.ty == outer.ty);
        let left = if let Body::SetOperation {
            operator: SetOperator::Union,
            left: earlier,
            right: last,
            ..
        } = &left.body
            && compares_alike
            && continues_chain(left)
        {
            self.with_duplicates(union, earlier, last)?
        } else {
            self.operand(left)?
        };
        Ok(format!("{left} UNION ALL {}", self.operand(right)?))
    }

    /// Renders an operand of a set operation, with the collations of its
    /// columns.
    pub(super) fn operand(&mut self, query: &Query) -> Result<String> {
        let query = &*self.layered(query);
        match &query.body {
            // If ORDER BY has a collation, SQLite moves the operation into a subquery, but
            // leaves the GROUP BY and HAVING of its last operand outside.
            Body::Select(select) if is_bare_select(query) && !select.grouped => {
                let distinct = matches!(select.distinct, pyql_expression::query::Distinct::Rows);
                self.select(query, select, distinct, true)
            }
            Body::Values(rows) if is_bare_select(query) => self.values(rows, true),
            _ => {
                let inner = self.inner_query(query)?;
                Ok(format!("SELECT {} FROM ({inner})", columns_again(query)))
            }
        }
    }

    /// Renders INTERSECT ALL and EXCEPT ALL, by numbering the repetitions of
    /// each row.
    fn counted(&mut self, word: &str, left: &Query, right: &Query) -> Result<String> {
        let names: Vec<String> = (0..left.columns.len().max(1))
            .map(|n| format!("c{n}"))
            .collect();
        let names = names.join(", ");
        let mut numbered = |query: &Query| -> Result<String> {
            let keys: Vec<String> = query
                .columns
                .iter()
                .enumerate()
                .map(|(position, c)| with_collation(format!("c{position}"), &c.ty))
                .collect();
            // Rows without columns are rendered with one that is NULL.
            let keys = if keys.is_empty() {
                "c0".to_owned()
            } else {
                keys.join(", ")
            };
            let mut arm = self.operand(query)?;
            if self.is_volatile {
                // SQLite would otherwise evaluate the columns again for PARTITION BY.
                arm.push_str(" LIMIT -1 OFFSET 0");
            }
            Ok(format!(
                "SELECT {keys}, row_number() OVER (PARTITION BY {keys}) AS n FROM ({arm})"
            ))
        };
        let left = numbered(left)?;
        let right = numbered(right)?;
        let output_columns: Vec<String> =
            names.split(", ").map(|n| format!("{n} AS {n}")).collect();
        let output_columns = output_columns.join(", ");
        let names = format!("{names}, n");
        Ok(format!(
            "SELECT {output_columns} FROM (WITH s({names}) AS ({left} {word} {right}) SELECT * FROM s)"
        ))
    }

    /// Moves the set-returning functions in a select list into FROM, where they
    /// run in parallel.
    pub(super) fn without_set_calls<'a>(&mut self, select: &'a Select) -> Result<Cow<'a, Select>> {
        let has_set_call = |e: &Expression| walk::any(e, &Expression::is_set_call);
        if !select.projection.iter().any(has_set_call) {
            return Ok(Cow::Borrowed(select));
        }
        if select.grouped {
            return Err(Error::unsupported(
                "a set-returning function in a grouped query's select list",
            ));
        }
        let mut changed = select.clone();
        // Calls in the arguments of other calls run first, as a separate item
        // of FROM.
        while changed.projection.iter().any(has_set_call) {
            self.made += 1;
            let relation = self.last_made();
            let mut calls = Vec::new();
            for column in &mut changed.projection {
                take_set_calls(column, relation, &mut calls);
            }
            let Some(first) = calls.first().cloned() else {
                return Err(Error::internal("a function that yields rows is not found"));
            };
            self.side_by_side.insert(relation, calls);
            changed.from.push(From::Function {
                relation,
                call: first,
                more: Vec::new(),
                alias: alias(relation),
                columns: Vec::new(),
                ordinality: false,
                lateral: true,
            });
        }
        Ok(Cow::Owned(changed))
    }
}

/// Replaces set-returning calls with columns, if their arguments contain no
/// other such call.
fn take_set_calls(expression: &mut Expression, relation: RelationId, calls: &mut Vec<Expression>) {
    let is_innermost = expression.is_set_call()
        && !children(expression)
            .into_iter()
            .any(|argument| walk::any(argument, &Expression::is_set_call));
    if !is_innermost {
        return each_child(expression, &mut |child| {
            take_set_calls(child, relation, calls);
        });
    }
    let column = Expression::column(relation, calls.len(), expression.ty.clone());
    calls.push(std::mem::replace(expression, column));
}

/// The select list that returns all columns of a query with their collations.
fn columns_again(query: &Query) -> String {
    if query.columns.is_empty() {
        return "NULL AS c0".to_owned();
    }
    let columns = query.columns.iter().enumerate().map(|(position, column)| {
        let name = with_collation(format!("c{position}"), &column.ty);
        format!("{name} AS c{position}")
    });
    columns.collect::<Vec<_>>().join(", ")
}

/// Whether equal values of some column can have different texts, such as 1.5
/// and 1.50, or 0 and -0.
fn has_many_forms(query: &Query) -> bool {
    query.columns.iter().any(|column| {
        let other = matches!(column.ty, Type::Char(None) | Type::Float4 | Type::Float8);
        other || collation(&column.ty).is_some()
    })
}

/// Whether a left operand is a set operation that needs no subquery around it.
fn continues_chain(left: &Query) -> bool {
    matches!(left.body, Body::SetOperation { .. })
        && left.with.is_empty()
        && left.order_by.is_empty()
        && left.limit.is_none()
        && left.offset.is_none()
        && !is_counted(left)
        && !chain_length(left).is_multiple_of(OPERANDS_MAX)
}

/// The number of operands in `a UNION b EXCEPT c …`.
fn chain_length(query: &Query) -> usize {
    let chain = std::iter::successors(Some(query), |query| match &query.body {
        Body::SetOperation { left, .. } => Some(&**left),
        _ => None,
    });
    chain.count()
}

fn is_counted(query: &Query) -> bool {
    matches!(
        query.body,
        Body::SetOperation {
            operator: SetOperator::Intersect | SetOperator::Except,
            all: true,
            ..
        }
    )
}
