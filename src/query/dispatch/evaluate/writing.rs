//! Writing statements in the form that the evaluation uses.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Query, RelationId};
use pyql_plan::Plan;
use pyql_plan::evaluation::{self, Evaluation};
use pyql_plan::statement::{Compound, Delete, Insert, Returning, Statement, Update, ViewCheck};
use pyql_types::id::TableId;

/// A statement that writes rows, or one step of a statement with a
/// data-modifying WITH.
pub(crate) enum WriteStatement<'a> {
    Insert(&'a Insert),
    Change(UpdateOrDelete<'a>),
    Compound(&'a Compound),
    /// A step that only reads.
    Query(Arc<Query>),
}

impl<'a> WriteStatement<'a> {
    pub(crate) fn of(plan: &'a Plan) -> Result<WriteStatement<'a>> {
        Ok(match &plan.statement {
            Statement::Insert(insert) => WriteStatement::Insert(insert),
            Statement::Update(update) => {
                let evaluation = plan.evaluation(|| evaluation::of_update(update))?;
                WriteStatement::Change(UpdateOrDelete::of_update(update, evaluation))
            }
            Statement::Delete(delete) => {
                let evaluation = plan.evaluation(|| evaluation::of_delete(delete))?;
                WriteStatement::Change(UpdateOrDelete::of_delete(delete, evaluation))
            }
            Statement::Compound(compound) => WriteStatement::Compound(compound),
            Statement::Query(query) => WriteStatement::Query(plan.shared_query(query)),
            _ => return Err(Error::internal("no writing statement")),
        })
    }

    /// Returns the tables that the statement writes to.
    pub(super) fn tables(&self) -> Result<Vec<TableId>> {
        Ok(match self {
            WriteStatement::Insert(insert) => vec![insert.table.id],
            WriteStatement::Change(change) => vec![change.table.id],
            WriteStatement::Query(_) => Vec::new(),
            WriteStatement::Compound(compound) => {
                let mut tables = Vec::with_capacity(compound.steps.len());
                for step in &compound.steps {
                    tables.extend(WriteStatement::of(&step.plan)?.tables()?);
                }
                tables.sort();
                tables.dedup();
                tables
            }
        })
    }

    /// Whether parts of the statement must all read the snapshot from its
    /// beginning.
    pub(super) fn needs_snapshot(&self) -> bool {
        let queries = |returning: Option<&Returning>| {
            returning.is_some_and(|returning| returning.query.is_some())
        };
        match self {
            WriteStatement::Compound(_) => true,
            WriteStatement::Query(_) => false,
            WriteStatement::Change(change)
                if change.checks.iter().any(|check| check.query.is_some()) =>
            {
                true
            }
            WriteStatement::Insert(insert)
                if insert.checks.iter().any(|check| check.query.is_some()) =>
            {
                true
            }
            WriteStatement::Change(change) => queries(change.returning),
            WriteStatement::Insert(insert) => {
                let conflict = insert.on_conflict.as_ref();
                let update = conflict.and_then(|conflict| conflict.update.as_ref());
                queries(insert.returning.as_ref())
                    || update.is_some_and(|update| update.query.is_some())
            }
        }
    }
}

/// An UPDATE or a DELETE.
pub(crate) struct UpdateOrDelete<'a> {
    pub(crate) table: &'a Arc<Table>,
    pub(crate) relation: RelationId,
    /// The columns that an UPDATE sets; `None` for DELETE.
    pub(crate) set: Option<&'a [(usize, Expression)]>,
    pub(crate) checks: &'a [ViewCheck],
    pub(crate) returning: Option<&'a Returning>,
    pub(crate) evaluation: Arc<Evaluation>,
}

impl<'a> UpdateOrDelete<'a> {
    pub(crate) fn of_update(update: &'a Update, evaluation: Arc<Evaluation>) -> UpdateOrDelete<'a> {
        UpdateOrDelete {
            table: &update.table,
            relation: update.relation,
            set: Some(&update.set),
            checks: &update.checks,
            returning: update.returning.as_ref(),
            evaluation,
        }
    }

    pub(crate) fn of_delete(delete: &'a Delete, evaluation: Arc<Evaluation>) -> UpdateOrDelete<'a> {
        UpdateOrDelete {
            table: &delete.table,
            relation: delete.relation,
            set: None,
            checks: &[],
            returning: delete.returning.as_ref(),
            evaluation,
        }
    }
}

/// The positions of the columns that SET names.
pub(super) fn assigned_positions(set: &[(usize, Expression)]) -> Vec<usize> {
    set.iter().map(|(position, _)| *position).collect()
}
