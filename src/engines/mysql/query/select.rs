//! Translates the clauses of SELECT, and subqueries.

use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy};
use pyql_expression::visit;
use pyql_parser::keywords::JoinKind;
use pyql_types::name::joined;
use pyql_types::{Type, Value};

use super::exact::ORDERED;
use super::local::is_fixed;
use super::translator::{Level, Relation, Result, Term, Translator, refuse};
use crate::layout::ORDER;
use crate::names::backquoted;

/// All of a SELECT but its select list.
pub(super) struct Clauses<'q> {
    pub(super) select: &'q Select,
    /// The expressions of the query's columns.
    pub(super) columns: &'q [Expression],
    from: String,
    filter: Option<String>,
    /// GROUP BY and HAVING.
    groups: String,
    order: Vec<SortTerm>,
    limit: Option<i64>,
    offset: i64,
}

#[derive(Clone)]
struct SortTerm {
    sql: String,
    descending: bool,
    /// Whether the key may be NULL, and the server would put that at the other end.
    misplaces_nulls: bool,
    is_indexed: bool,
}

impl Translator<'_> {
    /// Translates the clauses of a query, and makes it the current [`Level`].
    pub(super) fn clauses<'q>(&mut self, query: &'q Query) -> Result<Clauses<'q>> {
        let select = select_of(query)?;
        let Some(columns) = select.projection.get(..query.columns.len()) else {
            return refuse("a select list of this form");
        };
        let relations = visit::relations_of(&select.from);
        self.level = Level {
            relations: relations.clone(),
            having_keys: None,
        };
        let items = select.from.iter().map(|from_item| self.item(from_item));
        let mut from = joined(items.collect::<Result<Vec<_>>>()?);
        if from.is_empty() {
            // As in `SELECT EXISTS (…)`.
            if self.has_subquery || select.grouped {
                return refuse("a query without FROM");
            }
            from = "DUAL".to_owned();
        }
        let filter = select.filter.as_ref();
        let filter = filter.map(|filter| self.condition(filter, &relations));
        Ok(Clauses {
            select,
            columns,
            from,
            filter: filter.transpose()?,
            groups: self.groups(select)?,
            order: self.order(query, select)?,
            limit: self.row_count(query.limit.as_ref())?,
            offset: self.row_count(query.offset.as_ref())?.unwrap_or(0),
        })
    }

    /// Translates the expressions of the query's columns.
    pub(super) fn columns(&mut self, clauses: &Clauses<'_>) -> Result<Vec<Term>> {
        let columns = clauses.columns.iter().map(|column| {
            let mut term = self.term(column)?;
            let filter = clauses.select.filter.as_ref();
            term.is_nullable &= clauses.is_one_group() || !excludes_null(filter, column);
            match clauses.select.distinct {
                Distinct::No => Ok(term),
                _ => self.key(term, &column.ty),
            }
        });
        columns.collect()
    }

    /// Puts a SELECT together.
    pub(super) fn assemble(&mut self, clauses: &Clauses<'_>, list: &[String]) -> String {
        let distinct = match clauses.select.distinct {
            Distinct::No => "",
            _ => "DISTINCT ",
        };
        let filter = clauses.filter.as_ref();
        format!(
            "SELECT {distinct}{} FROM {}{}{}{}{}",
            aliased(list),
            clauses.from,
            filter
                .map(|filter| format!(" WHERE {filter}"))
                .unwrap_or_default(),
            clauses.groups,
            order_by(&clauses.order),
            self.limit(clauses.limit, clauses.offset)
        )
    }

    /// Like [`Translator::assemble`], but the statement may have more columns.
    ///
    /// The server sorts NULLs before all values, and pyql after them. Sorting by `IS NULL` first
    /// would read all rows, so the first rows with and without NULL are each taken from the index.
    pub(super) fn assemble_outermost(&mut self, clauses: &Clauses<'_>, list: &[String]) -> String {
        let is_plain = !clauses.select.grouped && clauses.select.distinct == Distinct::No;
        let (first, limit) = match (clauses.order.first(), clauses.limit) {
            (Some(first), Some(limit)) if is_plain && first.is_indexed && first.misplaces_nulls => {
                (&first.sql, limit)
            }
            _ => return self.assemble(clauses, list),
        };
        let mut inner = clauses.order.clone();
        inner[0].misplaces_nulls = false;
        let mut outer = clauses.order.clone();
        let mut list = list.to_vec();
        for key in &mut outer {
            let alias = format!("c{}", list.len());
            list.push(std::mem::replace(&mut key.sql, alias));
        }
        let filter = clauses
            .filter
            .as_ref()
            .map(|filter| format!("{filter} AND "));
        let head = format!(
            "SELECT {} FROM {} WHERE {}{first} IS",
            aliased(&list),
            clauses.from,
            filter.unwrap_or_default()
        );
        let needed = self.limit(Some(limit.saturating_add(clauses.offset)), 0);
        format!(
            "({head} NULL{}{needed}) UNION ALL ({head} NOT NULL{}{needed}){}{}",
            order_by(&inner[1..]),
            order_by(&inner),
            order_by(&outer),
            self.limit(clauses.limit, clauses.offset)
        )
    }

    fn item(&mut self, item: &From) -> Result<String> {
        match item {
            From::Table {
                relation, table, ..
            } => self.table(*relation, table),
            From::Subquery {
                relation, query, ..
            } => {
                if visit::depends_on_outside(query) {
                    return refuse("a subquery in FROM that uses outer columns");
                }
                // The server drops such an order, on which the outer query may rely.
                if !query.order_by.is_empty() && query.limit.is_none() {
                    return refuse("ORDER BY without LIMIT in a subquery");
                }
                let (sql, columns) = self.subquery(query, |_| Ok(true))?;
                self.relations.insert(*relation, Relation::Derived(columns));
                Ok(format!("{sql} AS r{}", relation.0))
            }
            From::Join {
                kind,
                left,
                right,
                on,
            } => self.nested(|translator| translator.join(*kind, [left, right], on.as_ref())),
            From::Common { .. } => refuse("WITH"),
            From::Function { .. } => refuse("a function in FROM"),
        }
    }

    fn table(&mut self, relation: RelationId, table: &Table) -> Result<String> {
        let schema: &Arc<_> = self.call.schema;
        let stored = schema.table(table.id);
        let Some(stored) =
            stored.filter(|table| !schema.is_partitioned(table.id) && self.layouts.has(table.id))
        else {
            return refuse("a table that the replica does not store");
        };
        let positions = table.columns.iter().map(|column| {
            let position = stored.position(column.id);
            position.filter(|position| stored.columns[*position].ty == column.ty)
        });
        let Some(positions) = positions.collect() else {
            return refuse("a table that has changed");
        };
        let layout = self.layouts.of(stored);
        let sql = format!("{} AS r{}", backquoted(&layout.name), relation.0);
        self.relations
            .insert(relation, Relation::Table(layout, positions));
        Ok(sql)
    }

    fn join(
        &mut self,
        kind: JoinKind,
        sides: [&From; 2],
        on: Option<&Expression>,
    ) -> Result<String> {
        let (word, optional) = match kind {
            JoinKind::Cross | JoinKind::Inner => ("JOIN", None),
            JoinKind::Left => ("LEFT JOIN", Some(sides[1])),
            JoinKind::Right => ("RIGHT JOIN", Some(sides[0])),
            JoinKind::Full => return refuse("FULL JOIN"),
        };
        let left = self.item(sides[0])?;
        let right = self.item(sides[1])?;
        let optional = optional.map(|side| visit::relations_of(from_ref(side)));
        self.optional.extend(optional.iter().flatten());
        // MySQL makes it a semijoin, and then skips conditions on the rows that have no partner.
        let mut is_subquery = |expression: &Expression| visit::subquery(expression).is_some();
        if !self.is_mariadb
            && optional.is_some()
            && on.is_some_and(|condition| visit::any(condition, &mut is_subquery))
        {
            return refuse("a subquery in the condition of an outer join");
        }
        let searched = optional.unwrap_or_else(|| self.level.relations.clone());
        let on = on
            .map(|condition| self.condition(condition, &searched))
            .transpose()?;
        let on = on.as_deref().unwrap_or("TRUE");
        Ok(format!("({left} {word} {right} ON {on})"))
    }

    /// Translates WHERE or ON, and notes the joins in it. `searched` are the relations in which
    /// the server could look up the rows for those of another one.
    fn condition(&mut self, all: &Expression, searched: &BTreeSet<RelationId>) -> Result<String> {
        let mut parts = Vec::new();
        for part in conjuncts(all) {
            parts.push(match part.kind {
                Kind::AnyQuery { .. } => {
                    self.nested(|translator| translator.membership(part, true))?
                }
                _ => self.term(part)?.sql,
            });
            parts.extend(self.index_search(part)?);
            if let Some((function, left, right)) = part.as_binary_call()
                && function.operator == Some("=")
                && let (Some(left), Some(right)) = (self.stored(left), self.stored(right))
                && left.0 != right.0
            {
                let is_served = [left, right].iter().any(|(relation, layout, position)| {
                    searched.contains(relation) && layout.is_indexed(*position)
                });
                let pair = (left.0.min(right.0), left.0.max(right.0));
                *self.joins.entry(pair).or_default() |= is_served;
            }
        }
        Ok(parts.join(" AND "))
    }

    fn groups(&mut self, select: &Select) -> Result<String> {
        let mut sql = String::new();
        for key in &select.group_by {
            let mut is_own = false;
            visit::columns(key, &mut |relation, _| {
                is_own |= self.level.relations.contains(&relation)
            });
            if !is_own {
                return refuse("a constant in GROUP BY");
            }
            let term = self.term(key)?;
            sql += if sql.is_empty() { " GROUP BY " } else { ", " };
            sql += &self.key(term, &key.ty)?.sql;
        }
        if let Some(having) = &select.having {
            self.level.having_keys = Some(select.group_by.clone());
            sql += &format!(" HAVING {}", self.term(having)?.sql);
            self.level.having_keys = None;
        }
        Ok(sql)
    }

    fn order(&mut self, query: &Query, select: &Select) -> Result<Vec<SortTerm>> {
        let mut order = Vec::new();
        for key in &query.order_by {
            let by = match &key.by {
                SortBy::Expression(by) => Some(by),
                SortBy::Column(position) => select.projection.get(*position),
            };
            let Some(by) = by.filter(|expression| !is_fixed(expression)) else {
                return refuse("a constant in ORDER BY");
            };
            let mut term = self.term(by)?;
            if !ORDERED.contains(&term.class) {
                return refuse(format!("sorting values of type {}", by.ty));
            }
            let mut is_indexed = false;
            if let Some((relation, layout, position)) = self.stored(by) {
                is_indexed = !term.is_long && layout.is_indexed(position);
                // The index of a long text has only a prefix, but the encoded key is complete.
                let is_plain = !select.grouped && select.distinct == Distinct::No;
                if term.is_long && is_plain && layout.is_ordered && layout.key == [position] {
                    (term.sql, term.is_long) = (format!("r{}.{ORDER}", relation.0), false);
                }
            }
            let is_nullable = term.is_nullable && !excludes_null(select.filter.as_ref(), by);
            order.push(SortTerm {
                sql: self.key(term, &by.ty)?.sql,
                descending: key.descending,
                misplaces_nulls: is_nullable && key.nulls_first == key.descending,
                is_indexed,
            });
        }
        Ok(order)
    }

    fn row_count(&self, count: Option<&Expression>) -> Result<Option<i64>> {
        let Some(count) = count else { return Ok(None) };
        match is_fixed(count).then(|| self.evaluate(count)).transpose()? {
            Some(Value::Null) => Ok(None),
            Some(Value::Int(count @ 0..)) => Ok(Some(count)),
            _ => refuse("LIMIT or OFFSET of this form"),
        }
    }

    fn limit(&mut self, limit: Option<i64>, offset: i64) -> String {
        let mut count = |count| self.placeholder(Value::Int(count), Type::Int8);
        match (limit, offset) {
            (None, 0) => String::new(),
            (Some(limit), 0) => format!(" LIMIT {}", count(limit)),
            _ => format!(
                " LIMIT {} OFFSET {}",
                count(limit.unwrap_or(i64::MAX)),
                count(offset)
            ),
        }
    }

    /// Translates a query in parentheses, and its columns. `adapt` checks the clauses, and returns
    /// whether the columns are needed.
    fn subquery(
        &mut self,
        query: &Query,
        adapt: impl FnOnce(&mut Clauses<'_>) -> Result<bool>,
    ) -> Result<(String, Vec<Term>)> {
        self.has_subquery = true;
        let outer = std::mem::take(&mut self.level);
        let translated = self.nested(|translator| {
            let mut clauses = translator.clauses(query)?;
            if !adapt(&mut clauses)? {
                return Ok((translator.assemble(&clauses, &[]), Vec::new()));
            }
            if clauses.lacks_aggregate() {
                return refuse("a subquery with one group that selects no aggregate");
            }
            let columns = translator.columns(&clauses)?;
            let list: Vec<String> = columns.iter().map(|column| column.sql.clone()).collect();
            Ok((translator.assemble(&clauses, &list), columns))
        });
        self.level = outer;
        translated.map(|(sql, columns)| (format!("({sql})"), columns))
    }

    pub(super) fn exists(&mut self, query: &Query) -> Result<String> {
        let translated = self.subquery(query, |clauses| {
            // The server replaces the limit by its own.
            if clauses.limit.take() == Some(0) || clauses.offset > 0 {
                return refuse("LIMIT or OFFSET in EXISTS");
            }
            clauses.order.clear();
            Ok(clauses.select.grouped)
        });
        Ok(translated?.0)
    }

    /// Translates the subquery of IN.
    pub(super) fn set(&mut self, query: &Query) -> Result<Term> {
        only_column(self.subquery(query, |clauses| {
            if clauses.limit.is_some() || clauses.offset > 0 {
                return refuse("LIMIT or OFFSET in the subquery of IN");
            }
            Ok(true)
        })?)
    }

    /// Translates a subquery that is used as a value. It fails if it has several rows.
    pub(super) fn scalar(&mut self, query: &Query) -> Result<Term> {
        let mut has_one_row = false;
        let translated = self.subquery(query, |clauses| {
            has_one_row = clauses.is_one_group() || clauses.limit == Some(1);
            Ok(true)
        })?;
        self.can_fail |= !has_one_row;
        let mut value = only_column(translated)?;
        value.is_nullable = true;
        Ok(value)
    }
}

impl Clauses<'_> {
    fn is_one_group(&self) -> bool {
        self.select.grouped && self.select.group_by.is_empty()
    }

    /// Whether all rows form one group, which the server could not tell from the select list.
    pub(super) fn lacks_aggregate(&self) -> bool {
        self.is_one_group() && !self.columns.iter().any(visit::contains_aggregate)
    }
}

fn select_of(query: &Query) -> Result<&Select> {
    match &query.body {
        _ if !query.with.is_empty() => refuse("WITH"),
        _ if !query.locks.is_empty() => refuse("a locking clause"),
        Body::Values(_) => refuse("VALUES"),
        Body::SetOperation { .. } => refuse("a set operation"),
        Body::Select(select) if matches!(select.distinct, Distinct::On(_)) => refuse("DISTINCT ON"),
        Body::Select(select) => Ok(select),
    }
}

fn only_column((sql, mut columns): (String, Vec<Term>)) -> Result<Term> {
    match columns.pop() {
        Some(column) if columns.is_empty() => Ok(Term { sql, ..column }),
        _ => refuse("a subquery with several columns"),
    }
}

fn aliased(list: &[String]) -> String {
    if list.is_empty() {
        return "1".to_owned();
    }
    let list = list.iter().enumerate();
    joined(list.map(|(at, sql)| format!("{sql} AS c{at}")))
}

fn order_by(keys: &[SortTerm]) -> String {
    let mut clause = String::new();
    for key in keys {
        let direction = if key.descending { " DESC" } else { "" };
        clause += if clause.is_empty() {
            " ORDER BY "
        } else {
            ", "
        };
        if key.misplaces_nulls {
            clause += &format!("{} IS NULL{direction}, ", key.sql);
        }
        clause += &format!("{}{direction}", key.sql);
    }
    clause
}

fn conjuncts(condition: &Expression) -> Vec<&Expression> {
    match &condition.kind {
        Kind::And(all) => all.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

/// Whether no row in which the expression is NULL passes the filter.
fn excludes_null(filter: Option<&Expression>, expression: &Expression) -> bool {
    let mut parts = filter.into_iter().flat_map(conjuncts);
    parts.any(|part| match &part.kind {
        Kind::Call {
            function,
            arguments,
        } => function.strict && arguments.contains(expression),
        Kind::IsNull { operand, negated } => *negated && **operand == *expression,
        _ => false,
    })
}
