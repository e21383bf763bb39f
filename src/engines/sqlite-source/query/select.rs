//! Translates the clauses of a query.

use std::collections::HashMap;

use pyql_db_server::query::{QueryCall, Untranslatable};
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_source::layout::{Layouts, StoredColumn};
use pyql_types::Value;

use super::expression::{Computation, Output};

pub(super) type Translated<T = String> = Result<T, Untranslatable>;

/// A translated expression. Its name is its SQL, and the rest says how its values are stored.
pub(super) type Term = StoredColumn;

pub(super) struct Translator<'a> {
    pub(super) call: QueryCall<'a>,
    layouts: &'a Layouts,
    /// The columns of the items of FROM so far.
    pub(super) relations: HashMap<RelationId, Vec<Term>>,
    pub(super) computations: Vec<Computation>,
    pub(super) has_subquery: bool,
}

pub(super) fn refuse<T>(construct: &str) -> Translated<T> {
    Err(Untranslatable(construct.to_owned()))
}

impl<'a> Translator<'a> {
    pub(super) fn new(call: QueryCall<'a>, layouts: &'a Layouts) -> Translator<'a> {
        Translator {
            call,
            layouts,
            relations: HashMap::new(),
            computations: Vec::new(),
            has_subquery: false,
        }
    }

    /// Returns the SQL of a query, and its columns.
    pub(super) fn query(
        &mut self,
        query: &Query,
        output: Output,
    ) -> Translated<(String, Vec<Term>)> {
        let select = match &query.body {
            _ if !query.with.is_empty() => return refuse("WITH"),
            _ if !query.locks.is_empty() => return refuse("a locking clause"),
            Body::Select(select) => select,
            _ => return refuse("VALUES or a set operation"),
        };
        let from = select.from.iter().map(|from_item| self.item(from_item));
        let mut rest = clause("FROM", from.collect::<Translated<_>>()?);
        if let Some(filter) = &select.filter {
            rest += &format!(" WHERE {}", self.condition(filter)?);
        }
        let shown = select
            .projection
            .get(..query.columns.len())
            .unwrap_or(&select.projection);
        rest += &self.groups(select, shown)?;
        rest += &self.order(query, select)?;
        if query.limit.is_some() || query.offset.is_some() {
            let limit = self.row_count(query.limit.as_ref())?.unwrap_or(-1);
            let offset = self.row_count(query.offset.as_ref())?.unwrap_or(0);
            rest += &format!(" LIMIT {limit} OFFSET {offset}");
        }
        let columns = shown
            .iter()
            .map(|expression| self.term_as(expression, output));
        let columns: Vec<Term> = columns.collect::<Translated<_>>()?;
        let list = columns.iter().enumerate();
        let mut list: Vec<_> = list
            .map(|(at, column)| format!("{} AS c{at}", column.name))
            .collect();
        if list.is_empty() {
            list.push("1".to_owned());
        }
        Ok((format!("SELECT {}{rest}", list.join(", ")), columns))
    }

    fn item(&mut self, item: &From) -> Translated {
        let (relation, sql, mut columns) = match item {
            From::Table {
                relation, table, ..
            } => {
                let Some(layout) = self.layouts.get(&table.id) else {
                    return refuse("a table that the replica does not store");
                };
                (relation, layout.name.clone(), layout.columns.to_vec())
            }
            From::Subquery {
                relation, query, ..
            } => {
                // SQLite drops an order without a limit, on which the outer query may rely.
                let is_only_sorted = !query.order_by.is_empty() && query.limit.is_none();
                if is_only_sorted || visit::depends_on_outside(query) {
                    return refuse("a sorted or lateral subquery in FROM");
                }
                self.has_subquery = true;
                let (sql, mut columns) = self.query(query, Output::Value)?;
                for (at, column) in columns.iter_mut().enumerate() {
                    column.name = format!("c{at}");
                }
                (relation, format!("({sql})"), columns)
            }
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let word = match kind {
                    _ if matches!(**right, From::Join { .. }) => return refuse("nested joins"),
                    JoinKind::Cross | JoinKind::Inner => "JOIN",
                    JoinKind::Left => "LEFT JOIN",
                    JoinKind::Right | JoinKind::Full => return refuse("RIGHT or FULL JOIN"),
                };
                let left = self.item(left)?;
                let right = self.item(right)?;
                let on = on
                    .as_ref()
                    .map(|condition| self.condition(condition))
                    .transpose()?;
                return Ok(format!(
                    "{left} {word} {right} ON {}",
                    on.as_deref().unwrap_or("1")
                ));
            }
            From::Common { .. } | From::Function { .. } => return refuse("a function in FROM"),
        };
        for column in &mut columns {
            column.name = format!("r{}.{}", relation.0, column.name);
        }
        self.relations.insert(*relation, columns);
        Ok(format!("{sql} AS r{}", relation.0))
    }

    /// Translates GROUP BY, HAVING and DISTINCT. Equal values may be stored differently, so rows are
    /// grouped by keys, and SQLite takes the values from any row of a group.
    fn groups(&mut self, select: &Select, shown: &[Expression]) -> Translated {
        let keys = match &select.distinct {
            Distinct::No => &select.group_by[..],
            Distinct::Rows if !select.grouped => shown,
            _ => return refuse("DISTINCT of this form"),
        };
        if select.grouped && keys.is_empty() && !shown.iter().any(visit::contains_aggregate) {
            return refuse("a query with one group that selects no aggregate");
        }
        let keys = keys.iter().map(|key| self.sort_key(key));
        let mut sql = clause("GROUP BY", keys.collect::<Translated<_>>()?);
        if let Some(having) = &select.having {
            sql += &format!(" HAVING {}", self.term(having)?.name);
        }
        Ok(sql)
    }

    fn order(&mut self, query: &Query, select: &Select) -> Translated {
        let mut keys = Vec::with_capacity(query.order_by.len());
        for key in &query.order_by {
            let by = match &key.by {
                SortBy::Expression(by) => Some(by),
                SortBy::Column(position) => select.projection.get(*position),
            };
            let Some(by) = by else {
                return refuse("a sort key outside of the select list");
            };
            let direction = if key.descending { "DESC" } else { "ASC" };
            let nulls = if key.nulls_first { "FIRST" } else { "LAST" };
            keys.push(format!("{} {direction} NULLS {nulls}", self.sort_key(by)?));
        }
        Ok(clause("ORDER BY", keys))
    }

    pub(super) fn row_count(&self, count: Option<&Expression>) -> Translated<Option<i64>> {
        match count.map(|count| self.fixed(count)) {
            None | Some(Some(Value::Null)) => Ok(None),
            Some(Some(Value::Int(count @ 0..))) => Ok(Some(count)),
            _ => refuse("LIMIT or OFFSET of this form"),
        }
    }
}

fn clause(keyword: &str, parts: Vec<String>) -> String {
    if parts.is_empty() {
        return String::new();
    }
    format!(" {keyword} {}", parts.join(", "))
}
