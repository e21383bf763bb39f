//! Statements that read system relations and user tables at once.
//!
//! Replicas do not have the system relations. Before a statement is sent to a
//! replica, the rows of the system relations are therefore inserted into it as
//! constants, but only the columns that it uses. They are read once, when the
//! statement runs, so that a write has the same rows on every replica.
//!
//! Not handled: more than [`MAX_VALUES`] values from system relations.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, From, OutputColumn, Query, RelationId};
use pyql_expression::visit;
use pyql_plan::statement::{InsertSource, Statement};
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

use super::{CatalogView, System, registry, server_figures};

/// The maximum number of values from system relations in one statement.
const MAX_VALUES: usize = 200_000;

impl System {
    /// Replaces the system relations of a statement by their rows.
    pub fn inline(&self, view: &CatalogView, statement: &mut Statement) -> Result<()> {
        let mut inlining = Inlining {
            view,
            read: HashMap::new(),
            values: 0,
        };
        let mut used = BTreeSet::new();
        expressions(statement, &mut |expression| {
            visit::columns(expression, &mut |relation, column| {
                used.insert((relation, column));
            });
        });
        let mut outcome = Ok(());
        each_from(statement, &mut |from| {
            if outcome.is_ok() {
                outcome = inlining.replace(from, &used);
            }
        });
        outcome
    }
}

type Used = BTreeSet<(RelationId, usize)>;

struct Inlining<'a> {
    view: &'a CatalogView,
    /// The rows of the relations read so far, for relations that are used more
    /// than once.
    read: HashMap<TableId, Arc<Vec<Row>>>,
    values: usize,
}

impl Inlining<'_> {
    fn replace(&mut self, from: &mut From, used: &Used) -> Result<()> {
        let From::Table {
            relation,
            table,
            alias,
        } = &*from
        else {
            return Ok(());
        };
        if !table.namespace.is_system() {
            return Ok(());
        }
        let mut rows = self.rows(table)?;
        if server_figures::positions(table).any(|(_, at)| used.contains(&(*relation, at))) {
            server_figures::add(self.view, table, Arc::make_mut(&mut rows).as_mut_slice());
        }
        let named = (0..table.columns.len()).filter(|at| used.contains(&(*relation, *at)));
        self.values += rows.len() * named.count().max(1);
        if self.values > MAX_VALUES {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!(
                    "{} is too large for a query that also reads tables",
                    table.name
                ),
            )
            .detail(format!(
                "At most {MAX_VALUES} values of system relations are allowed in one statement."
            )));
        }
        let cells = |row: &Row| {
            let cells = table.columns.iter().enumerate();
            let cell = |(at, column): (usize, &pyql_catalog::schema::Column)| {
                let value = if used.contains(&(*relation, at)) {
                    row[at].clone()
                } else {
                    Value::Null
                };
                Expression::constant(value, column.ty.clone())
            };
            cells.map(cell).collect::<Vec<_>>()
        };
        let columns = table.columns.iter().map(|column| OutputColumn {
            name: column.name.clone(),
            ty: column.ty.clone(),
            collation: Default::default(),
            origin: None,
            domain: None,
        });
        let query = if rows.is_empty() {
            no_rows(table)
        } else {
            Query {
                body: Body::Values(rows.iter().map(cells).collect()),
                columns: columns.collect(),
                ..Query::nothing()
            }
        };
        *from = From::Subquery {
            relation: *relation,
            query: Box::new(query),
            alias: alias.clone(),
            lateral: false,
        };
        Ok(())
    }

    fn rows(&mut self, table: &Table) -> Result<Arc<Vec<Row>>> {
        if let Some(rows) = self.read.get(&table.id) {
            return Ok(rows.clone());
        }
        let Some(relation) = registry::find(table.id) else {
            return Err(Error::internal("unknown system relation"));
        };
        let rows = Arc::new(relation.rows(self.view));
        self.read.insert(table.id, rows.clone());
        Ok(rows)
    }
}

/// A query with the table's columns that returns no rows.
fn no_rows(table: &Table) -> Query {
    let nulls = table
        .columns
        .iter()
        .map(|column| Expression::constant(Value::Null, column.ty.clone()));
    let columns = table.columns.iter().map(|column| OutputColumn {
        name: column.name.clone(),
        ty: column.ty.clone(),
        collation: Default::default(),
        origin: None,
        domain: None,
    });
    Query {
        body: Body::Values(vec![nulls.collect()]),
        limit: Some(Expression::constant(Value::Int(0), pyql_types::Type::Int8)),
        columns: columns.collect(),
        ..Query::nothing()
    }
}

/// Visits the outermost expressions of a statement.
fn expressions(statement: &Statement, expression: &mut dyn FnMut(&Expression)) {
    match statement {
        Statement::Query(query) => visit::expressions(query, expression),
        Statement::Insert(insert) => {
            insert
                .with
                .iter()
                .for_each(|common| visit::expressions(&common.query, expression));
            match &insert.source {
                InsertSource::Query {
                    query, computed, ..
                } => {
                    visit::expressions(query, expression);
                    computed.iter().for_each(|(_, value)| expression(value));
                }
                InsertSource::Values(rows) => rows.iter().flatten().for_each(&mut *expression),
            }
            let updates = insert.on_conflict.iter().filter_map(|c| c.update.as_ref());
            for update in updates {
                update.set.iter().for_each(|(_, value)| expression(value));
                update.filter.iter().for_each(&mut *expression);
            }
            let returned = insert.returning.iter().flat_map(|r| &r.expressions);
            returned.for_each(expression);
        }
        Statement::Update(update) => {
            update
                .with
                .iter()
                .for_each(|common| visit::expressions(&common.query, expression));
            update.set.iter().for_each(|(_, value)| expression(value));
            for from in update.from.iter().chain(&update.visible) {
                visit::from_expressions(from, expression);
            }
            update.filter.iter().for_each(&mut *expression);
            let returned = update.returning.iter().flat_map(|r| &r.expressions);
            returned.for_each(expression);
        }
        Statement::Delete(delete) => {
            delete
                .with
                .iter()
                .for_each(|common| visit::expressions(&common.query, expression));
            for from in delete.using.iter().chain(&delete.visible) {
                visit::from_expressions(from, expression);
            }
            delete.filter.iter().for_each(&mut *expression);
            let returned = delete.returning.iter().flat_map(|r| &r.expressions);
            returned.for_each(expression);
        }
        Statement::Schema(schema) => {
            let fill = schema.fill.iter();
            fill.for_each(|fill| visit::expressions(fill, expression));
        }
        _ => {}
    }
}

/// Visits the FROM items of a statement at every level.
fn each_from(statement: &mut Statement, visit: &mut dyn FnMut(&mut From)) {
    match statement {
        Statement::Query(query) => query_from(query, visit),
        Statement::Insert(insert) => {
            for common in &mut insert.with {
                query_from(&mut common.query, visit);
            }
            match &mut insert.source {
                InsertSource::Query { query, .. } => query_from(query, visit),
                InsertSource::Values(rows) => {
                    let values = rows.iter_mut().flatten();
                    values.for_each(|value| expression_from(value, visit));
                }
            }
            let conflicts = insert.on_conflict.iter_mut();
            for update in conflicts.filter_map(|c| c.update.as_mut()) {
                for (_, value) in &mut update.set {
                    expression_from(value, visit);
                }
                let filter = update.filter.iter_mut();
                filter.for_each(|filter| expression_from(filter, visit));
            }
        }
        Statement::Update(update) => {
            for common in &mut update.with {
                query_from(&mut common.query, visit);
            }
            for (_, value) in &mut update.set {
                expression_from(value, visit);
            }
            let from = update.from.iter_mut().chain(&mut update.visible);
            from.for_each(|source| nested_from(source, visit));
            let filter = update.filter.iter_mut();
            filter.for_each(|filter| expression_from(filter, visit));
        }
        Statement::Delete(delete) => {
            for common in &mut delete.with {
                query_from(&mut common.query, visit);
            }
            delete
                .using
                .iter_mut()
                .chain(&mut delete.visible)
                .for_each(|source| nested_from(source, visit));
            let filter = delete.filter.iter_mut();
            filter.for_each(|filter| expression_from(filter, visit));
        }
        Statement::Schema(schema) => {
            let fill = schema.fill.iter_mut();
            fill.for_each(|fill| query_from(fill, visit));
        }
        _ => {}
    }
}

fn query_from(query: &mut Query, found: &mut dyn FnMut(&mut From)) {
    // Subqueries come first: the query that replaces a relation contains none.
    visit::subqueries_mut(query, &mut |inner| query_from(inner, found));
    if let Body::Select(select) = &mut query.body {
        for from in &mut select.from {
            leaf_from(from, found);
        }
    }
}

/// Visits a FROM item, including the queries in it.
fn nested_from(from: &mut From, found: &mut dyn FnMut(&mut From)) {
    match from {
        From::Subquery { query, .. } => query_from(query, found),
        From::Function { call, more, .. } => {
            expression_from(call, found);
            more.iter_mut()
                .for_each(|call| expression_from(call, found));
        }
        From::Join {
            left, right, on, ..
        } => {
            nested_from(left, found);
            nested_from(right, found);
            on.iter_mut().for_each(|on| expression_from(on, found));
        }
        From::Table { .. } | From::Common { .. } => found(from),
    }
}

/// Visits a FROM item whose subqueries have been visited before.
fn leaf_from(from: &mut From, found: &mut dyn FnMut(&mut From)) {
    match from {
        From::Join { left, right, .. } => {
            leaf_from(left, found);
            leaf_from(right, found);
        }
        other => found(other),
    }
}

fn expression_from(expression: &mut Expression, found: &mut dyn FnMut(&mut From)) {
    pyql_expression::evaluate::walk::each_child(expression, &mut |child| {
        expression_from(child, found);
    });
    if let Some(query) = visit::subquery_mut(expression) {
        query_from(query, found);
    }
}
