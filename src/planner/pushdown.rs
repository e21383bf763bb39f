//! Predicate pushdown: derives searches from a query's conditions, so that only matching rows
//! are fetched from a replica in another process.
//!
//! Only terms are used that every needed row satisfies: those that are joined by AND
//! in the WHERE or in an inner join of the SELECT that names the table. If an outer
//! join may replace the table's row by NULLs, only its own ON counts. Of these
//! terms, those that compare columns with values that are known before the query
//! runs: the equality of indexed columns, otherwise all comparisons. If there are none,
//! the equality of an indexed column with a column of a table whose rows are known.
//!
//! Not handled: keys that come from subqueries, CTEs and outer queries.

mod joined;
mod table_use;

use std::collections::BTreeMap;

use pyql_catalog::schema::Table;
use pyql_expression::context::Context;
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::fetch::{Comparison, Condition, RowFilter};
use pyql_types::id::TableId;
use pyql_types::{Row, Type, Value};

use super::point::{self, comparison, equality, is_fixed, own_column};

pub use joined::IndexedJoin;
use table_use::{TableUse, indexes, may_order, may_search};
pub use table_use::{VALUES_MAX, is_ordered_alike};

/// The searches that cover all rows that a query can read.
#[derive(Default)]
pub struct Pushdown {
    /// For each table one or more searches, or all rows.
    pub rows: BTreeMap<TableId, Vec<RowFilter>>,
    /// Further rows, whose keys are in the rows before them.
    pub joined: Vec<IndexedJoin>,
}

/// Returns searches for a superset of the rows that a query reads.
pub fn required_rows(query: &Query, parameters: &[Value], context: &Context) -> Pushdown {
    let mut analyzer = Analyzer {
        parameters,
        context,
        found: Pushdown::default(),
    };
    analyzer.query(query);
    analyzer.found
}

/// A query that returns columns of the row with a primary key, as they are stored.
pub struct ByKey<'a> {
    pub table: &'a Table,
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

struct Analyzer<'a> {
    parameters: &'a [Value],
    context: &'a Context,
    found: Pushdown,
}

impl Analyzer<'_> {
    fn query(&mut self, query: &Query) {
        for common in &query.with {
            self.query(&common.query);
        }
        match &query.body {
            Body::Select(select) => self.select(select),
            Body::Values(_) => {}
            Body::SetOperation { left, right, .. } => {
                self.query(left);
                self.query(right);
            }
        }
        // The queries in FROM and WITH are visited above, those in expressions here.
        visit::own_expressions(query, &mut |expression| self.subqueries(expression));
    }

    fn select(&mut self, select: &Select) {
        let mut terms = Vec::new();
        select
            .filter
            .iter()
            .for_each(|it| add_terms(it, &mut terms));
        let mut uses = Vec::new();
        for item in &select.from {
            self.from(item, &terms, &mut uses);
        }
        let mut known = Vec::new();
        let mut others = Vec::new();
        for table_use in uses {
            let rows = self.search(table_use.table, table_use.relation, &table_use.terms);
            let rows = rows.or_else(|| self.conditions(&table_use));
            match rows {
                Some(rows) => {
                    self.add(table_use.table, rows);
                    known.push(table_use);
                }
                None => others.push(table_use),
            }
        }
        self.found.joined.extend(joined::take(&mut others, known));
        for table_use in others {
            self.add(table_use.table, RowFilter::All { after: None });
        }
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
    fn from<'a>(&mut self, item: &'a From, terms: &[&'a Expression], uses: &mut Vec<TableUse<'a>>) {
        match item {
            From::Table {
                relation, table, ..
            } => uses.push(TableUse {
                relation: *relation,
                table,
                terms: terms.to_vec(),
            }),
            From::Common { .. } | From::Function { .. } => {}
            From::Subquery { query, .. } => self.query(query),
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let [of_left, of_right] = terms_of_sides(*kind, on.as_ref(), terms);
                self.from(left, &of_left, uses);
                self.from(right, &of_right, uses);
            }
        }
    }

    fn subqueries(&mut self, expression: &Expression) {
        if let Some(query) = visit::subquery(expression) {
            self.query(query);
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
        let positions: Vec<usize> = best.map_or_else(Vec::new, |it| it[..columns(it)].to_vec());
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
            values: Vec::from_iter(is_possible.then_some(values)),
        })
    }

    /// Matches `column IN (values)` and `column = ANY (array)`. Returns the column and
    /// the values.
    fn list(
        &self,
        table: &Table,
        relation: RelationId,
        term: &Expression,
    ) -> Option<(usize, Vec<Row>)> {
        let (operand, values) = match &term.kind {
            ExpressionKind::InList {
                operand,
                list,
                equal,
                negated: false,
            } if equal.operator == Some("=") && list.len() <= VALUES_MAX => {
                let position = own_column(operand, relation)?;
                let usable = |it: &Expression| is_fixed(it) && may_search(table, position, &it.ty);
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

    /// Returns the conditions on columns without a suitable index. `None` if there are
    /// none.
    fn conditions(&self, table_use: &TableUse<'_>) -> Option<RowFilter> {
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
        let conditions: Vec<Condition> = conditions.collect();
        (!conditions.is_empty()).then_some(RowFilter::Where(conditions))
    }

    /// Evaluates a value. Returns `None` on an error, which the query will report, and for
    /// infinite numbers, which PostgreSQL 13 does not have.
    fn value(&self, expression: &Expression) -> Option<Value> {
        let value = evaluate(expression, self.parameters, self.context).ok()?;
        let is_infinite = matches!(&value, Value::Numeric(number) if number.is_infinite());
        (!is_infinite).then_some(value)
    }
}

/// The terms that the needed rows of each side of a join satisfy, if its own satisfy `terms`.
pub fn terms_of_sides<'a>(
    kind: JoinKind,
    on: Option<&'a Expression>,
    terms: &[&'a Expression],
) -> [Vec<&'a Expression>; 2] {
    let mut own = Vec::new();
    on.into_iter().for_each(|it| add_terms(it, &mut own));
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
            conditions.iter().for_each(|it| add_terms(it, terms));
        }
        _ => terms.push(condition),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pyql_catalog::schema::Schema;
    use pyql_parser::parse::parse;

    use super::*;
    use crate::bind::{Binding, plan};
    use crate::statement::Statement;
    use crate::testing::context;

    const TABLES: &str = "
        CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE, kind int, x int);
        CREATE INDEX ON t (kind, x);
        CREATE TABLE u (a int, b int, PRIMARY KEY (a, b));";

    /// The searches of a query: the columns and the values, or `all`.
    fn searches(schema: &mut Arc<Schema>, sql: &str) -> String {
        let context = context();
        let system = Arc::new(Schema::empty());
        let mut described = Vec::new();
        for parsed in parse(sql).unwrap() {
            let binding = Binding {
                schema,
                system: &system,
                context: &context,
            };
            let statement = plan(&parsed, &binding, &[]).unwrap().statement;
            match statement {
                Statement::Schema(change) => {
                    *schema = Arc::new(schema.apply(&change.changes).unwrap());
                }
                Statement::Query(query) => {
                    let needed = required_rows(&query, &[], &context);
                    let name = |id| &schema.table(id).unwrap().name;
                    for (id, found) in needed.rows {
                        let found: Vec<String> = found.iter().map(describe).collect();
                        described.push(format!("{} {}", name(id), found.join(" ")));
                    }
                    for joined in needed.joined {
                        let Body::Select(keys) = &joined.keys.body else {
                            panic!("{:?}", joined.keys);
                        };
                        let From::Table { alias, .. } = &keys.from[0] else {
                            panic!("{:?}", keys.from);
                        };
                        let of = name(joined.table);
                        let position = joined.position;
                        described.push(format!("{of} [{position}] from {alias}"));
                    }
                }
                other => panic!("{other:?}"),
            }
        }
        described.join(", ")
    }

    fn describe(rows: &RowFilter) -> String {
        let text = |value: &Value| match value {
            Value::Int(number) => number.to_string(),
            Value::Text(text) => text.to_string(),
            other => format!("{other:?}"),
        };
        let condition = |it: &Condition| {
            let operator = it.comparison.operator();
            format!("[{}]{operator}{}", it.position, text(&it.value))
        };
        let (positions, values) = match rows {
            RowFilter::All { .. } => return "all".to_owned(),
            RowFilter::With { positions, values } => (positions, values),
            RowFilter::Where(conditions) => {
                let conditions: Vec<String> = conditions.iter().map(condition).collect();
                return conditions.join("&");
            }
        };
        let row = |row: &Row| row.iter().map(text).collect::<Vec<_>>().join("+");
        let values: Vec<String> = values.iter().map(row).collect();
        format!("{positions:?}={}", values.join("|"))
    }

    /// Queries, and the rows that are fetched for them.
    const SEARCHES: &[(&str, &str)] = &[
        ("SELECT * FROM t", "t all"),
        ("SELECT * FROM t WHERE id = 5 AND x > 1", "t [0]=5"),
        ("SELECT * FROM t WHERE name = 'a' AND kind = 2", "t [1]=a"),
        ("SELECT * FROM t WHERE kind = 2", "t [2]=2"),
        ("SELECT * FROM t WHERE kind = 2 AND x = 3", "t [2, 3]=2+3"),
        ("SELECT * FROM t WHERE x = 3", "t [3]=3"),
        ("SELECT * FROM t WHERE x > 3 AND 7 >= x", "t [3]>3&[3]<=7"),
        (
            "SELECT * FROM t WHERE id BETWEEN 2 AND 5",
            "t [0]>=2&[0]<=5",
        ),
        ("SELECT * FROM t WHERE x > 3 AND name > 'a'", "t [3]>3"),
        ("SELECT * FROM t WHERE name > 'a'", "t all"),
        ("SELECT * FROM t WHERE x > 3 OR x < 1", "t all"),
        ("SELECT * FROM t WHERE x > id", "t all"),
        ("SELECT * FROM t WHERE x > 1.5", "t all"),
        ("SELECT * FROM t WHERE x > NULL::int", "t all"),
        ("SELECT * FROM t WHERE id IN (1, 2, NULL)", "t [0]=1|2"),
        ("SELECT * FROM t WHERE id = NULL::int", "t [0]="),
        ("SELECT * FROM t WHERE id = 1 OR kind = 2", "t all"),
        ("SELECT * FROM t WHERE id <> 1", "t all"),
        ("SELECT * FROM t WHERE id NOT IN (1)", "t all"),
        ("SELECT * FROM u WHERE b = 2 AND a = 1", "u [0, 1]=1+2"),
        ("SELECT * FROM u WHERE b = 2", "u [1]=2"),
        // The terms of another table say nothing, except in its own place.
        (
            "SELECT * FROM t JOIN u ON a = id WHERE id = 1",
            "t [0]=1, u [0] from t",
        ),
        ("SELECT * FROM t JOIN u ON a = id", "t all, u all"),
        (
            "SELECT * FROM t, u WHERE b = id AND x = 1",
            "t [3]=1, u all",
        ),
        (
            "SELECT * FROM t LEFT JOIN u ON a = x AND b < 5 WHERE id = 1",
            "t [0]=1, u [1]<5",
        ),
        (
            "SELECT * FROM t LEFT JOIN u ON a = x WHERE id = 1",
            "t [0]=1, u [0] from t",
        ),
        (
            "SELECT * FROM t RIGHT JOIN u ON a = x WHERE id = 1",
            "t all, u all",
        ),
        (
            "SELECT * FROM t, u, t AS s WHERE t.id = 1 AND a = t.x AND s.id = b",
            "t [0]=1, u [0] from t, t [0] from u",
        ),
        (
            "SELECT * FROM t JOIN u ON a = 4 AND id = 3",
            "t [0]=3, u [0]=4",
        ),
        // Rows that an ON excludes are still returned by an outer join.
        (
            "SELECT * FROM t LEFT JOIN u ON a = 4 AND id = 3",
            "t all, u [0]=4",
        ),
        (
            "SELECT * FROM t LEFT JOIN u ON a = id WHERE a = 4",
            "t all, u all",
        ),
        (
            "SELECT * FROM t RIGHT JOIN u ON id = 3 WHERE a = 4",
            "t [0]=3, u [0]=4",
        ),
        (
            "SELECT * FROM t FULL JOIN u ON a = id WHERE id = 3",
            "t all, u all",
        ),
        // Each place where a table is named needs its own rows.
        (
            "SELECT * FROM t WHERE id = 1 AND EXISTS (SELECT FROM t AS s WHERE s.id = 2)",
            "t [0]=1 [0]=2",
        ),
        (
            "SELECT (SELECT count(*) FROM t) FROM t WHERE id = 1",
            "t all",
        ),
        (
            "WITH w AS (SELECT * FROM t WHERE id = 1) SELECT * FROM w UNION SELECT * FROM t WHERE id = 2",
            "t [0]=1 [0]=2",
        ),
    ];

    #[test]
    fn too_few_rows_are_never_enough() {
        let mut schema = Arc::new(Schema::empty());
        searches(&mut schema, TABLES);
        for (sql, expected) in SEARCHES {
            assert_eq!(searches(&mut schema, sql), *expected, "{sql}");
        }
    }
}
