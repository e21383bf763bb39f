//! Finds the scans of a statement, at any depth: the tables that it reads, with their conditions.
//!
//! A serializable transaction must not commit if a row of such a scan has changed.
//!
//! Not included: rows that constraints look up (unique and foreign keys), since
//! their keys stay locked, and sequences, which PostgreSQL excludes as well.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{
    Body, CommonTable, Distinct, From, Query, RelationId, Select, SortBy,
};
use pyql_expression::replay::Repetition;
use pyql_expression::visit;

use crate::pushdown::{add_terms, passed_terms, terms_of_sides};
use crate::scan::Scan;
use crate::statement::{Insert, InsertColumn, InsertSource, Returning, SchemaCheck, Statement};

/// Returns one scan for each occurrence of a table whose rows a statement reads.
pub(crate) fn scans(statement: &Statement) -> Vec<Scan> {
    let mut reads = ReadCollector {
        scans: Some(Vec::new()),
        calls: CallProperties::default(),
    };
    reads.statement(statement);
    reads.scans.unwrap_or_default()
}

/// What kinds of functions a statement calls.
#[derive(Default)]
pub struct CallProperties {
    /// Whether a built-in function acts on the session or transaction.
    pub has_effects: bool,
    /// Whether a routine needs the session.
    pub needs_session: bool,
    /// Whether a routine that needs the session may write.
    pub has_writer: bool,
    /// Whether a routine that needs the session is not volatile.
    pub has_stable: bool,
}

/// Summarizes the calls of functions and routines in a statement, at any depth.
pub fn calls(statement: &Statement) -> CallProperties {
    let mut reads = ReadCollector::default();
    reads.statement(statement);
    reads.calls
}

#[derive(Default)]
struct ReadCollector {
    /// `None` if only the calls are wanted.
    scans: Option<Vec<Scan>>,
    calls: CallProperties,
}

impl ReadCollector {
    fn statement(&mut self, statement: &Statement) {
        match statement {
            Statement::Query(query) => self.query(query),
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => {
                self.common_tables(&update.with);
                self.expressions(update.checks.iter().map(|check| &check.condition));
                self.expressions(update.set.iter().map(|(_, value)| value));
                let terms = self.terms(update.filter.as_ref());
                self.target(
                    (&update.table, update.relation),
                    update.visible.as_ref(),
                    &terms,
                );
                self.from(&update.from, &terms);
                self.expressions(&update.filter);
                self.returning(update.returning.as_ref());
            }
            Statement::Delete(delete) => {
                self.common_tables(&delete.with);
                let terms = self.terms(delete.filter.as_ref());
                self.target(
                    (&delete.table, delete.relation),
                    delete.visible.as_ref(),
                    &terms,
                );
                self.from(&delete.using, &terms);
                self.expressions(&delete.filter);
                self.returning(delete.returning.as_ref());
            }
            Statement::Compound(compound) => {
                for step in &compound.steps {
                    self.statement(&step.plan.statement);
                }
                self.returning(
                    compound
                        .merge
                        .as_ref()
                        .and_then(|merge| merge.returning.as_ref()),
                );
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
            Statement::Copy(copy) => self.expressions(copy.expressions()),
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
            | Statement::Maintenance(_)
            | Statement::Nothing { .. }
            | Statement::Empty => {}
        }
    }

    fn insert(&mut self, insert: &Insert) {
        self.common_tables(&insert.with);
        self.expressions(insert.checks.iter().map(|check| &check.condition));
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
            .filter_map(|conflict| conflict.update.as_ref());
        for update in update {
            self.expressions(update.set.iter().map(|(_, value)| value));
            self.expressions(&update.filter);
        }
        self.returning(insert.returning.as_ref());
    }

    fn returning(&mut self, returning: Option<&Returning>) {
        self.expressions(
            returning
                .iter()
                .flat_map(|returning| &returning.expressions),
        );
    }

    fn common_tables(&mut self, with: &[CommonTable]) {
        with.iter().for_each(|common| self.query(&common.query));
    }

    fn query(&mut self, query: &Query) {
        self.filtered_query(query, &[]);
    }

    /// Visits a query of whose rows only those are needed that satisfy `passed`.
    fn filtered_query(&mut self, query: &Query, passed: &[Expression]) {
        self.common_tables(&query.with);
        match &query.body {
            Body::Select(select) => self.select(select, passed),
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

    fn select(&mut self, select: &Select, passed: &[Expression]) {
        if let Distinct::On(keys) = &select.distinct {
            self.expressions(keys);
        }
        self.expressions(&select.projection);
        let mut terms = self.terms(select.filter.as_ref());
        terms.extend(passed);
        self.from(&select.from, &terms);
        self.expressions(select.filter.iter().chain(&select.group_by));
        self.expressions(&select.having);
    }

    fn terms<'a>(&self, filter: Option<&'a Expression>) -> Vec<&'a Expression> {
        let mut terms = Vec::new();
        if self.scans.is_some()
            && let Some(filter) = filter
        {
            add_terms(filter, &mut terms);
        }
        terms
    }

    /// Visits the table of an UPDATE or DELETE, or the query for its visible rows.
    fn target(
        &mut self,
        (table, relation): (&Arc<Table>, RelationId),
        visible: Option<&From>,
        terms: &[&Expression],
    ) {
        match (visible, &mut self.scans) {
            (Some(visible), _) => self.relation(visible, terms),
            (None, Some(scans)) => scans.push(Scan::new(table, relation, terms)),
            (None, None) => {}
        }
    }

    fn from(&mut self, items: &[From], terms: &[&Expression]) {
        for item in items {
            self.relation(item, terms);
        }
    }

    /// Visits an item of FROM, of which only rows are needed that satisfy the terms.
    fn relation(&mut self, item: &From, terms: &[&Expression]) {
        match item {
            From::Table {
                relation, table, ..
            } => self.target((table, *relation), None, terms),
            From::Common { .. } => {}
            From::Subquery {
                relation, query, ..
            } => self.filtered_query(query, &passed_terms(query, *relation, terms)),
            From::Function { call, more, .. } => {
                self.expression(call);
                self.expressions(more);
            }
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let condition = if self.scans.is_some() {
                    on.as_ref()
                } else {
                    None
                };
                let [of_left, of_right] = terms_of_sides(*kind, condition, terms);
                self.relation(left, &of_left);
                self.relation(right, &of_right);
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
