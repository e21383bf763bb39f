//! Finds the tables whose rows a statement reads, at any depth.
//!
//! A serializable transaction must not commit if such a table has changed.
//!
//! Not included: rows that constraints look up (unique and foreign keys), since
//! their keys stay locked, and sequences, which PostgreSQL excludes as well.

use std::collections::BTreeSet;

use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, Distinct, From, Query, Select, SortBy};
use pyql_expression::replay::Repetition;
use pyql_expression::visit;
use pyql_types::id::TableId;

use super::statement::{
    CopyDirection, Insert, InsertColumn, InsertSource, Returning, SchemaCheck, Statement,
};

/// Returns the tables whose rows a statement reads.
pub(crate) fn tables_read(statement: &Statement) -> BTreeSet<TableId> {
    let mut reads = ReadCollector::default();
    reads.statement(statement);
    reads.tables
}

/// What kinds of functions a statement calls.
#[derive(Default)]
pub(crate) struct CallProperties {
    /// Whether a built-in function acts on the session or transaction.
    pub has_effects: bool,
    /// Whether a routine needs the session.
    pub needs_session: bool,
    /// Whether a routine that needs the session may write.
    pub has_writer: bool,
    /// Whether a routine that needs the session is not volatile.
    pub has_stable: bool,
}

pub(crate) fn calls(statement: &Statement) -> CallProperties {
    let mut reads = ReadCollector::default();
    reads.statement(statement);
    reads.calls
}

#[derive(Default)]
struct ReadCollector {
    tables: BTreeSet<TableId>,
    calls: CallProperties,
}

impl ReadCollector {
    fn statement(&mut self, statement: &Statement) {
        match statement {
            Statement::Query(query) => self.query(query),
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => {
                self.tables.insert(update.table.id);
                self.common_tables(&update.with);
                self.expressions(update.checks.iter().map(|it| &it.condition));
                self.expressions(update.set.iter().map(|(_, value)| value));
                self.from(update.visible.as_slice());
                self.from(&update.from);
                self.expressions(&update.filter);
                self.returning(update.returning.as_ref());
            }
            Statement::Delete(delete) => {
                self.tables.insert(delete.table.id);
                self.common_tables(&delete.with);
                self.from(delete.visible.as_slice());
                self.from(&delete.using);
                self.expressions(&delete.filter);
                self.returning(delete.returning.as_ref());
            }
            Statement::Compound(compound) => {
                for step in &compound.steps {
                    self.statement(&step.plan.statement);
                }
            }
            Statement::Schema(schema) => {
                schema.fill.iter().for_each(|query| self.query(query));
                self.expressions(schema.column_fills.iter().map(|fill| &fill.value));
                for check in schema.checks.iter().chain(&schema.later_checks) {
                    if let SchemaCheck::Holds { condition, .. } = check {
                        self.expression(condition);
                    }
                }
            }
            Statement::Copy(copy) => match &copy.direction {
                CopyDirection::In { defaults, .. } => {
                    self.expressions(defaults.iter().map(|(_, value)| value));
                }
                CopyDirection::Out { query } => self.query(query),
            },
            Statement::Explain { plan, analyze, .. } => {
                if *analyze {
                    self.statement(&plan.statement);
                }
            }
            Statement::Truncate { .. }
            | Statement::Transaction(_)
            | Statement::Session(_)
            | Statement::Admin(_)
            | Statement::Call(_)
            | Statement::Procedure(_)
            | Statement::Maintenance { .. }
            | Statement::Nothing { .. }
            | Statement::Empty => {}
        }
    }

    fn insert(&mut self, insert: &Insert) {
        self.common_tables(&insert.with);
        self.expressions(insert.checks.iter().map(|it| &it.condition));
        match &insert.source {
            InsertSource::Values(rows) => self.expressions(rows.iter().flatten()),
            InsertSource::Query {
                query,
                computed,
                columns,
                ..
            } => {
                self.query(query);
                self.expressions(computed.iter().map(|(_, value)| value));
                self.expressions(columns.iter().filter_map(|column| match column {
                    InsertColumn::Default(value) => Some(value),
                    InsertColumn::Result(_) => None,
                }));
            }
        }
        let update = insert
            .on_conflict
            .iter()
            .filter_map(|it| it.update.as_ref());
        for update in update {
            self.expressions(update.set.iter().map(|(_, value)| value));
            self.expressions(&update.filter);
        }
        self.returning(insert.returning.as_ref());
    }

    fn returning(&mut self, returning: Option<&Returning>) {
        self.expressions(returning.iter().flat_map(|it| &it.expressions));
    }

    fn common_tables(&mut self, with: &[CommonTable]) {
        with.iter().for_each(|common| self.query(&common.query));
    }

    fn query(&mut self, query: &Query) {
        self.common_tables(&query.with);
        match &query.body {
            Body::Select(select) => self.select(select),
            Body::Values(rows) => self.expressions(rows.iter().flatten()),
            Body::SetOperation { left, right, .. } => {
                self.query(left);
                self.query(right);
            }
        }
        self.expressions(query.order_by.iter().filter_map(|key| match &key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        }));
        self.expressions(query.limit.iter().chain(&query.offset));
    }

    fn select(&mut self, select: &Select) {
        if let Distinct::On(keys) = &select.distinct {
            self.expressions(keys);
        }
        self.expressions(&select.projection);
        self.from(&select.from);
        self.expressions(select.filter.iter().chain(&select.group_by));
        self.expressions(&select.having);
    }

    fn from(&mut self, items: &[From]) {
        for item in items {
            self.relation(item);
        }
    }

    fn relation(&mut self, item: &From) {
        match item {
            From::Table { table, .. } => {
                self.tables.insert(table.id);
            }
            From::Common { .. } => {}
            From::Subquery { query, .. } => self.query(query),
            From::Function { call, more, .. } => {
                self.expression(call);
                self.expressions(more);
            }
            From::Join {
                left, right, on, ..
            } => {
                self.relation(left);
                self.relation(right);
                self.expressions(on);
            }
        }
    }

    fn expressions<'a>(&mut self, expressions: impl IntoIterator<Item = &'a Expression>) {
        for expression in expressions {
            self.expression(expression);
        }
    }

    fn expression(&mut self, expression: &Expression) {
        if let ExpressionKind::Call { function, .. } = &expression.kind {
            self.calls.has_effects |= function.has_effects;
            self.calls.needs_session |= function.needs_session();
            self.calls.has_stable |= matches!(
                function.repetition(),
                Some(Repetition::Same | Repetition::StableChanging)
            );
            self.calls.has_writer |= function.needs_session() && function.changes_state;
        }
        self.expressions(walk::children(expression));
        if let Some(query) = visit::subquery(expression) {
            self.query(query);
        }
    }
}
