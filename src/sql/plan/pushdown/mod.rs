//! Predicate pushdown: derives searches from a query's conditions, so that only matching rows
//! are fetched from a replica in another process.
//!
//! Only terms are used that every needed row satisfies: those that are joined by AND
//! in the WHERE or in an inner join of the SELECT that names the table, or of one that has
//! this SELECT in its FROM. If an outer
//! join may replace the table's row by NULLs, only its own ON counts. Of these
//! terms, those that compare columns with values that are known before the query
//! runs: the equality of indexed columns, otherwise all comparisons. If there are none,
//! the equality of an indexed column with a column of a table whose rows are known.
//!
//! ORDER BY with LIMIT, `min` and `max` need only the first of these rows; see [`LimitedScan`].
//!
//! Not handled: keys that come from subqueries, CTEs and outer queries.

mod collated;
mod joined;
mod limit;
mod prefix;
mod subquery;
mod table_use;

use std::collections::BTreeMap;

use pyql_catalog::schema::Table;
use pyql_expression::context::Context;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::fetch::{Comparison, Condition, RowFilter};
use pyql_types::id::TableId;
use pyql_types::{Row, Type, Value};

use crate::point::{self, comparison, equality, is_fixed, own_column};
use crate::scan::Scan;
use limit::Limit;
pub(crate) use table_use::may_search;
use table_use::{TableUse, indexes, is_unique, may_order};

pub use joined::IndexedJoin;
pub use limit::{LimitedScan, has_limit, with_key_order};
pub(crate) use subquery::passed_terms;
pub use table_use::{VALUES_MAX, is_ordered_alike, is_searchable};

/// The searches that cover all rows that a query can read.
#[derive(Default)]
pub struct Pushdown {
    /// For each table one or more searches, or all rows.
    pub rows: BTreeMap<TableId, Vec<RowFilter>>,
    /// Searches of which only the first rows in an order are needed.
    pub limited: Vec<LimitedScan>,
    /// Additional rows, whose keys are in the rows before them.
    pub joined: Vec<IndexedJoin>,
}

/// Returns searches for a superset of the rows that a query reads.
pub fn required_rows(query: &Query, parameters: &[Value], context: &Context) -> Pushdown {
    let mut analyzer = Analyzer {
        parameters,
        context,
        found: Pushdown::default(),
    };
    analyzer.query(query, &[], None);
    analyzer.found
}

/// A query that returns columns of the row with a primary key, as they are stored.
pub struct ByKey<'a> {
    /// The table that is read.
    pub table: &'a Table,
    /// One value for each column of the primary key.
    pub key: Row,
    /// The positions of the returned columns.
    pub columns: Vec<usize>,
}

/// Returns `None` if the query does more, or its key cannot be searched for.
pub fn by_key<'a>(query: &'a Query, parameters: &[Value], context: &Context) -> Option<ByKey<'a>> {
    let read = point::read(query)?;
    let column = |expression: &Expression| match expression.kind {
        ExpressionKind::Column { relation, column } if relation == read.relation => Some(column),
        _ => None,
    };
    let columns = read.projection.iter().map(column).collect::<Option<_>>()?;
    let analyzer = Analyzer {
        parameters,
        context,
        found: Pushdown::default(),
    };
    let parts = read.table.key_positions().into_iter().zip(read.key);
    let key = parts.map(|(position, part)| {
        let value = may_search(read.table, position, &part.ty).then(|| analyzer.value(part))?;
        value.filter(|value| !value.is_null())
    });
    Some(ByKey {
        table: read.table,
        key: key.collect::<Option<_>>()?,
        columns,
    })
}

/// Returns lists of conditions. Each row that a scan reads satisfies all conditions of some list.
pub fn ranges(scan: &Scan, parameters: &[Value], context: &Context) -> Vec<Vec<Condition>> {
    let analyzer = Analyzer {
        parameters,
        context,
        found: Pushdown::default(),
    };
    let conditions = analyzer.conditions(&TableUse {
        relation: scan.relation,
        table: &scan.table,
        terms: scan.terms.iter().collect(),
    });
    let mut terms = scan.terms.iter();
    match terms.find_map(|term| analyzer.list(&scan.table, scan.relation, term)) {
        Some((position, values)) => {
            let range = |row: &Row| [Condition::all_equal(&[position], row), conditions.clone()];
            values.iter().map(|value| range(value).concat()).collect()
        }
        None => vec![conditions],
    }
}

struct Analyzer<'a> {
    parameters: &'a [Value],
    context: &'a Context,
    found: Pushdown,
}

impl Analyzer<'_> {
    /// Visits a query of whose rows only those are needed that satisfy `passed`. `outer` is the
    /// limit of a query that has this one in its FROM, at any depth.
    fn query(&mut self, query: &Query, passed: &[Expression], outer: Option<&Limit<'_>>) {
        for common in &query.with {
            self.query(&common.query, &terms_of_common(query, common), None);
        }
        match &query.body {
            Body::Select(select) => {
                let own = Limit::of(query, select, &|expression| self.value(expression));
                // Without an order the rows depend on what is cached. A query that calls routines runs
                // several times, and must find the same ones.
                let is_repeatable = select.grouped || !query.order_by.is_empty();
                let own = if is_repeatable || self.context.calling.replay.is_none() {
                    own
                } else {
                    None
                };
                self.select(select, passed, own.as_ref().or(outer));
            }
            Body::Values(_) => {}
            Body::SetOperation { left, right, .. } => {
                self.query(left, &[], None);
                self.query(right, &[], None);
            }
        }
        // The queries in FROM and WITH are visited above, those in expressions here.
        visit::own_expressions(query, &mut |expression| self.subqueries(expression));
    }

    fn select(&mut self, select: &Select, passed: &[Expression], limit: Option<&Limit<'_>>) {
        let mut terms = Vec::new();
        select
            .filter
            .iter()
            .for_each(|filter| add_terms(filter, &mut terms));
        for term in passed {
            if !terms.contains(&term) {
                terms.push(term);
            }
        }
        let mut others = Vec::new();
        for item in &select.from {
            self.from(item, &terms, limit, &mut others);
        }
        let mut known = Vec::new();
        for is_last_resort in [false, true] {
            let is_restricted =
                |table_use: &mut TableUse<'_>| self.restrict(table_use, limit, is_last_resort);
            known.extend(others.extract_if(.., is_restricted));
            let joined = joined::take(&mut others, &mut known, &self.context.schema);
            self.found.joined.extend(joined);
        }
        for table_use in others {
            self.add(table_use.table, RowFilter::All { after: None });
        }
    }

    /// Adds a search for some rows of a table, and returns whether there is one. A limit alone
    /// and ranges of texts are a last resort, since the keys of a join usually select fewer rows.
    fn restrict(
        &mut self,
        table_use: &TableUse<'_>,
        limit: Option<&Limit<'_>>,
        is_last_resort: bool,
    ) -> bool {
        let table = table_use.table;
        let search = self.search(table, table_use.relation, &table_use.terms);
        let mut conditions = self.conditions(table_use);
        let mut limit = limit.filter(|limit| limit.applies_to(table));
        let has_others = limit.is_some() || !conditions.is_empty();
        if let Some(collated) = self.collated_search(table_use, search.as_ref(), has_others) {
            self.add(table, collated);
            return true;
        }
        let is_text_range = |condition: &Condition| {
            condition.comparison != Comparison::Equal && matches!(condition.value, Value::Text(_))
        };
        if !is_last_resort && search.is_none() && conditions.iter().all(is_text_range) {
            return false;
        }
        if let Some(RowFilter::With { positions, values }) = &search {
            match &values[..] {
                [values] if limit.is_some() && !is_unique(table, positions) => {
                    let equal = Condition::all_equal(positions, values);
                    conditions.retain(|condition| !equal.contains(condition));
                    conditions = [equal, conditions].concat();
                }
                _ => limit = None,
            }
        }
        match (limit, search) {
            (Some(limit), _) => self.found.limited.extend(limit.scans(&conditions)),
            (None, Some(search)) => self.add(table, search),
            (None, None) if conditions.is_empty() => return false,
            (None, None) => self.add(table, RowFilter::Where(conditions)),
        }
        true
    }

    fn add(&mut self, table: &Table, rows: RowFilter) {
        let all = RowFilter::All { after: None };
        let known = self.found.rows.entry(table.id).or_default();
        if rows == all {
            known.clear();
        }
        if !known.contains(&all) {
            known.push(rows);
        }
    }

    /// Visits an item of FROM, of which only rows are needed that satisfy the terms.
    /// Adds the tables in it to `uses`.
    fn from<'a>(
        &mut self,
        item: &'a From,
        terms: &[&'a Expression],
        limit: Option<&Limit<'_>>,
        uses: &mut Vec<TableUse<'a>>,
    ) {
        match item {
            From::Table {
                relation, table, ..
            } => uses.push(TableUse {
                relation: *relation,
                table,
                terms: terms.to_vec(),
            }),
            From::Common { .. } | From::Function { .. } => {}
            From::Subquery {
                relation, query, ..
            } => self.query(query, &passed_terms(query, *relation, terms), limit),
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let [of_left, of_right] = terms_of_sides(*kind, on.as_ref(), terms);
                self.from(left, &of_left, limit, uses);
                self.from(right, &of_right, limit, uses);
            }
        }
    }

    fn subqueries(&mut self, expression: &Expression) {
        if let Some(query) = visit::subquery(expression) {
            self.query(query, &[], None);
        }
        visit::children(expression, &mut |child| self.subqueries(child));
    }

    /// Returns the search by the best index whose first columns the terms compare
    /// with values. `None` if there is none.
    fn search(
        &self,
        table: &Table,
        relation: RelationId,
        terms: &[&Expression],
    ) -> Option<RowFilter> {
        let equal = terms.iter().filter_map(|term| equality(term, relation));
        let equal = equal.filter(|(position, value)| may_search(table, *position, &value.ty));
        let equal: BTreeMap<usize, &Expression> = equal.collect();
        let columns = |index: &Vec<usize>| {
            let known = index
                .iter()
                .take_while(|position| equal.contains_key(position));
            known.count()
        };
        let indexes = indexes(table);
        // A complete key comes first, then the index with the most known columns.
        let best = indexes.iter().max_by_key(|index| {
            let known = columns(index);
            (known == index.len(), known)
        });
        let positions: Vec<usize> =
            best.map_or_else(Vec::new, |index| index[..columns(index)].to_vec());
        if positions.is_empty() {
            let mut lists = terms
                .iter()
                .filter_map(|term| self.list(table, relation, term));
            return lists
                .find(|(position, _)| indexes.iter().any(|index| index.first() == Some(position)))
                .map(|(position, values)| RowFilter::With {
                    positions: vec![position],
                    values,
                });
        }
        let values = positions.iter().map(|position| self.value(equal[position]));
        let values = values.collect::<Option<Row>>()?;
        // Nothing is equal to NULL.
        let is_possible = !values.iter().any(Value::is_null);
        Some(RowFilter::With {
            positions,
            values: is_possible.then_some(values).into_iter().collect(),
        })
    }

    /// Matches `column IN (values)`, `column = ANY (array)` and `column = a OR column = b`.
    /// Returns the column and the values.
    fn list(
        &self,
        table: &Table,
        relation: RelationId,
        term: &Expression,
    ) -> Option<(usize, Vec<Row>)> {
        let (operand, values) = match &term.kind {
            ExpressionKind::Or(terms) if terms.len() <= VALUES_MAX => {
                let (position, _) = equality(terms.first()?, relation)?;
                let values = terms.iter().map(|term| {
                    let (column, value) = equality(term, relation)?;
                    let is_usable = column == position && may_search(table, column, &value.ty);
                    let value = is_usable.then(|| self.value(value))??;
                    (!value.is_null()).then(|| vec![value])
                });
                return Some((position, values.collect::<Option<_>>()?));
            }
            ExpressionKind::InList {
                operand,
                list,
                equal,
                negated: false,
            } if equal.operator == Some("=") && list.len() <= VALUES_MAX => {
                let position = own_column(operand, relation)?;
                let usable = |element: &Expression| {
                    is_fixed(element) && may_search(table, position, &element.ty)
                };
                if !list.iter().all(usable) {
                    return None;
                }
                let values = list.iter().map(|value| self.value(value));
                (operand, values.collect::<Option<Vec<Value>>>()?)
            }
            ExpressionKind::AnyArray {
                operand,
                array,
                operator,
                all: false,
            } if operator.operator == Some("=") && is_fixed(array) => {
                let Type::Array(element) = &array.ty else {
                    return None;
                };
                let position = own_column(operand, relation)?;
                if !may_search(table, position, element) {
                    return None;
                }
                match self.value(array)? {
                    Value::Array(array) => (operand, array.unpadded().values.clone()),
                    Value::Null => (operand, Vec::new()),
                    _ => return None,
                }
            }
            _ => return None,
        };
        let values = values.into_iter().filter(|value| !value.is_null());
        let values: Vec<Row> = values.map(|value| vec![value]).collect();
        let position = own_column(operand, relation)?;
        (values.len() <= VALUES_MAX).then_some((position, values))
    }

    /// Returns the terms that databases can evaluate, as conditions.
    fn conditions(&self, table_use: &TableUse<'_>) -> Vec<Condition> {
        let TableUse {
            relation,
            table,
            terms,
        } = table_use;
        let conditions = terms.iter().filter_map(|term| {
            let (position, comparison, value) = comparison(term, *relation)?;
            let may_travel = match comparison {
                Comparison::Equal => may_search(table, position, &value.ty),
                _ => may_order(table, position, &value.ty),
            };
            let value = may_travel.then(|| self.value(value))??;
            (!value.is_null()).then_some(Condition {
                position,
                comparison,
                value,
            })
        });
        let prefixes = terms.iter().filter_map(|term| {
            prefix::range(term, table_use, &|expression| self.value(expression))
        });
        conditions.chain(prefixes.flatten()).collect()
    }

    /// Evaluates a value. Returns `None` on an error, which the query will report, and for
    /// infinite numbers, which PostgreSQL 13 does not have.
    fn value(&self, expression: &Expression) -> Option<Value> {
        let value = evaluate(expression, self.parameters, self.context).ok()?;
        let is_infinite = matches!(&value, Value::Numeric(number) if number.is_infinite());
        (!is_infinite).then_some(value)
    }
}

/// The terms of WHERE that can be passed to a CTE. There are some only if the CTE is the whole
/// FROM of its query, and nothing else can name it.
fn terms_of_common(query: &Query, table: &CommonTable) -> Vec<Expression> {
    let mut is_used_once = query.with.len() == 1 && !table.recursive;
    visit::own_expressions(query, &mut |expression| {
        is_used_once &= !visit::any(expression, &mut |part| visit::subquery(part).is_some());
    });
    if let Body::Select(select) = &query.body
        && let (
            [
                From::Common {
                    relation, common, ..
                },
            ],
            Some(filter),
        ) = (&select.from[..], &select.filter)
        && is_used_once
        && *common == table.id
    {
        let mut terms = Vec::new();
        add_terms(filter, &mut terms);
        return passed_terms(&table.query, *relation, &terms);
    }
    Vec::new()
}

/// The terms that the needed rows of each side of a join satisfy, if its own satisfy `terms`.
pub fn terms_of_sides<'a>(
    kind: JoinKind,
    on: Option<&'a Expression>,
    terms: &[&'a Expression],
) -> [Vec<&'a Expression>; 2] {
    let mut own = Vec::new();
    on.into_iter()
        .for_each(|condition| add_terms(condition, &mut own));
    match kind {
        JoinKind::Cross | JoinKind::Inner => [[terms, &own].concat(), [terms, &own].concat()],
        JoinKind::Left => [terms.to_vec(), own],
        JoinKind::Right => [own, terms.to_vec()],
        JoinKind::Full => [Vec::new(), Vec::new()],
    }
}

/// Adds the terms that are joined by AND.
pub fn add_terms<'a>(condition: &'a Expression, terms: &mut Vec<&'a Expression>) {
    match &condition.kind {
        ExpressionKind::And(conditions) => {
            conditions
                .iter()
                .for_each(|condition| add_terms(condition, terms));
        }
        _ => terms.push(condition),
    }
}
