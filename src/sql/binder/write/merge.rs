//! MERGE: becomes a query that joins the source and the table and chooses a WHEN clause for
//! each row, and an ordinary INSERT, UPDATE or DELETE for each clause.
//!
//! The values of these statements are computed from the query's result when the row is written.
//! The query itself computes those with subqueries, for the chosen clause only.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_expression::evaluate::is_evaluable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{From, OutputColumn, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain, whole_row};
use pyql_parser::keywords::JoinKind;
use pyql_parser::syntax::{Location, Merge, MergeAction, MergeClause};
use pyql_plan::row_by_row::over_results;
use pyql_plan::statement::{
    CheckedRow, Compound, InsertColumn, InsertSource, Merge as Planned, Statement, ViewCheck,
};
use pyql_types::{Type, Value};

use super::view::Written;
use crate::Binder;
use crate::expression::node::boolean;
use crate::names::scope::{Clause, Scope, clashes};

/// The actions of the WHEN clauses, and what the query computes for them.
struct Actions {
    statements: Vec<Statement>,
    checks: Vec<Vec<ViewCheck>>,
    results: RelationId,
    /// The columns of `results`. The first stands for the CASE of `branches`.
    columns: Vec<Expression>,
    branches: Vec<(Expression, Expression)>,
}

impl Binder<'_> {
    pub(crate) fn merge(&mut self, merge: &Merge) -> Result<(Statement, Vec<OutputColumn>)> {
        check_clauses(merge)?;
        let outside = self.commons.len();
        let with = self.with(merge.with.as_ref())?;
        let written = self.enter_merged(merge)?;
        let join = self.merge_join(merge, &written)?;
        let mut actions = Actions {
            statements: Vec::new(),
            checks: Vec::new(),
            results: self.relation(),
            columns: vec![Expression::constant(Value::Null, Type::Record)],
            branches: Vec::new(),
        };
        for clause in &merge.clauses {
            let condition = self.merge_condition(clause, &written)?;
            let choice = self.merge_action(&clause.action, &written, &mut actions)?;
            actions.branches.push((condition, choice));
        }
        self.scopes.pop();
        self.commons.truncate(outside);
        actions.columns[0].kind = ExpressionKind::Case {
            operand: None,
            branches: actions.branches,
            otherwise: None,
        };
        let mut projection = whole_row(&written.table, written.relation);
        projection.append(&mut actions.columns);
        let mut query = of_select(plain(projection, vec![join], None));
        query.with = with;
        let statements = std::iter::once(Statement::Query(Box::new(query)));
        let steps = statements.chain(actions.statements);
        let compound = Compound {
            steps: steps.map(|it| self.step_of(it, Vec::new(), None)).collect(),
            main: 0,
            merge: Some(Planned {
                table: written.table,
                relation: written.relation,
                checks: actions.checks,
                results: actions.results,
            }),
        };
        Ok((Statement::Compound(Box::new(compound)), Vec::new()))
    }

    /// Opens the scope of a MERGE. The table is its first item.
    fn enter_merged(&mut self, merge: &Merge) -> Result<Written> {
        let schema = self.binding.schema;
        let view = self.find_view(&merge.table)?;
        let found = self.find_table(&merge.table)?.or(view.map(|it| it.1));
        if let Some(view) = found.filter(|it| schema.views.contains_key(&it.id)) {
            let message = format!("cannot execute MERGE on relation \"{}\"", view.name);
            let kind = schema.kind_of(view.id.0);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("This operation is not supported for {kind}s.")));
        }
        let relation = self.relation();
        let written = self.written(
            (&merge.table, false),
            merge.alias.as_ref(),
            relation,
            "merge into",
        )?;
        // The join reads whole rows.
        let columns = Vec::from_iter(0..written.table.columns.len());
        self.secure(&written, Privileges::SELECT, &columns)?;
        self.scopes.push(Scope {
            items: vec![written.item.clone()],
            relations: vec![relation],
            merged: Some(relation),
            ..Scope::default()
        });
        Ok(written)
    }

    fn merge_join(&mut self, merge: &Merge, written: &Written) -> Result<From> {
        self.show_merged(false);
        let source = self.bind_from(std::slice::from_ref(&merge.source))?.pop();
        let source = source.ok_or_else(|| Error::internal("MERGE without a source"))?;
        self.show_merged(true);
        let mut sources = self.items().iter().skip(1);
        if let Some(item) = sources.find(|it| clashes(it, &written.item)) {
            let message = format!("name \"{}\" specified more than once", item.alias);
            return Err(Error::new(SqlState::DUPLICATE_ALIAS, message)
                .detail("The name is used both as MERGE target table and data source."));
        }
        self.enter_clause(Clause::On);
        let on = self.condition(&merge.on, "JOIN/ON")?;
        let kind = if merge.clauses.iter().all(|it| it.is_matched) {
            JoinKind::Inner
        } else {
            JoinKind::Left
        };
        let visible = self.rows_to_change(written, &[Privileges::SELECT])?;
        let all = || From::Table {
            relation: written.relation,
            table: written.table.clone(),
            alias: written.item.alias.clone(),
        };
        Ok(From::Join {
            kind,
            left: Box::new(source),
            right: Box::new(visible.unwrap_or_else(all)),
            on: written.restricted(Some(on)),
        })
    }

    /// Sets whether expressions can refer to the table.
    fn show_merged(&mut self, is_visible: bool) {
        if let Some(table) = self.items().first_mut() {
            (table.lateral_only, table.lateral_allowed) = (!is_visible, is_visible);
        }
    }

    /// The condition under which a clause applies to a row of the join.
    fn merge_condition(&mut self, clause: &MergeClause, written: &Written) -> Result<Expression> {
        // The last column of a partitioned table has the oid of the partition.
        let key = if written.table.includes_partitions() {
            written.table.columns.len().checked_sub(1)
        } else {
            written.table.key_positions().first().copied()
        };
        let key = key.ok_or_else(|| Error::unsupported("MERGE into a table without a key"))?;
        let ty = written.table.columns[key].ty.clone();
        let applies = boolean(ExpressionKind::IsNull {
            operand: Box::new(Expression::column(written.relation, key, ty)),
            negated: clause.is_matched,
        });
        self.show_merged(clause.is_matched);
        let Some(condition) = &clause.condition else {
            return Ok(applies);
        };
        self.enter_clause(Clause::MergeWhen);
        // Unlike AND, CASE evaluates the condition for no other rows.
        Ok(boolean(ExpressionKind::Case {
            operand: None,
            branches: vec![(applies, self.condition(condition, "WHEN")?)],
            otherwise: None,
        }))
    }

    /// Adds the statement of a clause. Returns the record with which the query chooses it.
    fn merge_action(
        &mut self,
        action: &MergeAction,
        written: &Written,
        actions: &mut Actions,
    ) -> Result<Expression> {
        // Aggregates over the source belong to this scope.
        self.enter_clause(match action {
            MergeAction::Insert(_) => Clause::Values,
            _ => Clause::Set,
        });
        let (mut statement, _) = match action {
            MergeAction::Insert(insert) => self.insert(insert)?,
            MergeAction::Update(update) => self.update(update)?,
            MergeAction::Delete(delete) => self.delete(delete)?,
            MergeAction::Nothing => return Ok(Expression::constant(Value::Null, Type::Record)),
        };
        actions
            .checks
            .push(self.merge_checks(&mut statement, written)?);
        let step = Value::Int(actions.statements.len() as i64 + 1);
        let mut fields = vec![Expression::constant(step, Type::Int4)];
        for value in values_of(&mut statement, written, actions.results)? {
            if is_evaluable(value) {
                over_results(value, actions.results, &mut actions.columns);
                continue;
            }
            let choice = Expression::column(actions.results, 0, Type::Record);
            let field = self.field_at(choice, fields.len(), value.ty.clone(), Location(0))?;
            fields.push(std::mem::replace(value, field));
        }
        actions.statements.push(statement);
        Ok(Expression {
            kind: ExpressionKind::Record(fields),
            ty: Type::Record,
        })
    }

    /// Returns the checks by policies of the row that an action changes. Unlike UPDATE and DELETE,
    /// it fails for a row that it can see but must not change.
    fn merge_checks(
        &mut self,
        action: &mut Statement,
        written: &Written,
    ) -> Result<Vec<ViewCheck>> {
        let command = match action {
            Statement::Update(update) => {
                let commands = [Privileges::UPDATE, Privileges::SELECT];
                update.checks = self.policy_checks(written, CheckedRow::New, &commands)?;
                Privileges::UPDATE
            }
            Statement::Delete(_) => Privileges::DELETE,
            _ => return Ok(Vec::new()),
        };
        self.policy_checks(written, CheckedRow::Merged, &[command])
    }
}

/// Returns the values that an action writes. An INSERT is changed to take its rows from
/// `results`. Fails if the action has a part that only its own query would evaluate.
fn values_of<'s>(
    action: &'s mut Statement,
    written: &Written,
    results: RelationId,
) -> Result<Vec<&'s mut Expression>> {
    let restriction = written.restricted(None);
    match action {
        Statement::Insert(insert) => {
            let InsertSource::Values(rows) = &mut insert.source else {
                let message = "set-valued function called in context that cannot accept a set";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            };
            let row = rows.pop().into_iter().flatten();
            insert.source = InsertSource::Query {
                query: Box::new(Query::nothing()),
                results,
                computed: Vec::new(),
                columns: row.map(InsertColumn::Default).collect(),
            };
            Ok(insert.source.computed_columns().collect())
        }
        Statement::Update(update) if !update.from.is_empty() => Err(Error::unsupported(
            "a volatile query for several columns in MERGE",
        )),
        Statement::Update(update) if update.filter == restriction => {
            Ok(update.set.iter_mut().map(|(_, value)| value).collect())
        }
        Statement::Delete(delete) if delete.filter == restriction => Ok(Vec::new()),
        _ => Err(Error::unsupported(
            "MERGE into a table of which only some rows may be changed",
        )),
    }
}

fn check_clauses(merge: &Merge) -> Result<()> {
    let refused = |message| Err(Error::new(SqlState::SYNTAX_ERROR, message));
    if merge.with.as_ref().is_some_and(|it| it.recursive) {
        return refused("WITH RECURSIVE is not supported for MERGE statement");
    }
    for is_matched in [true, false] {
        let clauses = merge
            .clauses
            .iter()
            .filter(|it| it.is_matched == is_matched);
        if clauses.rev().skip(1).any(|it| it.condition.is_none()) {
            return refused("unreachable WHEN clause specified after unconditional WHEN clause");
        }
    }
    Ok(())
}
