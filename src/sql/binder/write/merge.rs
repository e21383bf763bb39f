//! MERGE: becomes a query that joins the source and the table and chooses a WHEN clause for
//! each row, and an ordinary INSERT, UPDATE or DELETE for each clause.
//!
//! The values of these statements are computed from the query's result when the row is written.
//! The query itself computes those with subqueries, for the chosen clause only.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_expression::evaluate::is_evaluable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{CommonTable, From, OutputColumn, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain, whole_row};
use pyql_parser::keywords::JoinKind;
use pyql_parser::syntax::{Location, Merge, MergeAction, MergeClause, MergeMatch};
use pyql_plan::evaluation::columns_of_others;
use pyql_plan::memory_table;
use pyql_plan::row_by_row::over_results;
use pyql_plan::statement::{
    CheckedRow, Compound, InsertColumn, InsertSource, Merge as Planned, Returning, Statement,
    ViewCheck,
};
use pyql_types::{Type, Value};

use super::returning::runs_twice;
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
    /// Whether the statements return their rows.
    has_returning: bool,
}

impl Binder<'_> {
    pub(crate) fn merge(&mut self, merge: &Merge) -> Result<(Statement, Vec<OutputColumn>)> {
        check_clauses(merge)?;
        let outside = self.commons.len();
        let with = self.with(merge.with.as_ref())?;
        let written = self.enter_merged(merge)?;
        let marker = self.relation();
        let join = self.merge_join(merge, &written, marker)?;
        let mut actions = Actions {
            statements: Vec::new(),
            checks: Vec::new(),
            results: self.relation(),
            columns: vec![Expression::constant(Value::Null, Type::Record)],
            branches: Vec::new(),
            has_returning: !merge.returning.is_empty(),
        };
        for clause in &merge.clauses {
            let condition = self.merge_condition(clause, &written, marker)?;
            let choice = self.merge_action(&clause.action, &written, &mut actions)?;
            actions.branches.push((condition, choice));
        }
        let mut planned = Planned {
            table: written.table.clone(),
            relation: written.relation,
            checks: actions.checks,
            results: actions.results,
            returning: None,
            returned: Vec::new(),
        };
        if actions.has_returning {
            actions
                .columns
                .extend(self.merge_returning(merge, &join, &with, &mut planned)?);
        }
        let columns = planned
            .returning
            .as_ref()
            .map(|returning| returning.columns.clone());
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
            steps: steps
                .map(|statement| self.step_of(statement, Vec::new(), None))
                .collect(),
            main: 0,
            merge: Some(planned),
        };
        Ok((
            Statement::Compound(Box::new(compound)),
            columns.unwrap_or_default(),
        ))
    }

    /// Binds RETURNING. Returns the source's columns that the query must add to its result.
    fn merge_returning(
        &mut self,
        merge: &Merge,
        join: &From,
        with: &[CommonTable],
        planned: &mut Planned,
    ) -> Result<Vec<Expression>> {
        let relation = planned.relation;
        let width = planned.table.columns.len();
        let action = Expression::column(relation, width, Type::Text);
        self.show_merged(MergeMatch::Both);
        if let Some(scope) = self.scopes.last_mut() {
            scope.merge_action = Some(action.clone());
            // `*` lists the source first.
            scope.items.rotate_left(1);
        }
        planned.returning = self.returning(&merge.returning)?;
        let Some(returning) = &mut planned.returning else {
            return Ok(Vec::new());
        };
        let mut others = columns_of_others(std::slice::from_ref(join), &returning.expressions);
        others.retain(|column| column.1.0 != relation);
        if !returning.expressions.iter().all(is_evaluable) {
            runs_twice(with)?;
            let all = [vec![(action, (relation, width))], others.clone()].concat();
            let id = self.new_memory_table();
            let row = (relation, &*planned.table);
            returning.query = Some(memory_table::beside(
                id,
                row,
                &all,
                &returning.expressions,
                with,
            ));
        }
        planned.returned = others.iter().map(|column| column.1).collect();
        Ok(others.into_iter().map(|column| column.0).collect())
    }

    /// Binds `merge_action()`.
    pub(crate) fn merge_action_call(&self, location: Location) -> Result<Expression> {
        let mut scopes = self.scopes.iter().rev();
        scopes
            .find_map(|scope| scope.merge_action.clone())
            .ok_or_else(|| {
                let message =
                    "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
                self.error(SqlState::SYNTAX_ERROR, location, message)
            })
    }

    /// Opens the scope of a MERGE. The table is its first item.
    fn enter_merged(&mut self, merge: &Merge) -> Result<Written> {
        let schema = self.binding.schema;
        let view = self.find_view(&merge.table)?;
        let found = self.find_table(&merge.table)?.or(view.map(|view| view.1));
        if let Some(view) = found.filter(|table| schema.views.contains_key(&table.id)) {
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
        // Columns are checked where the statement names them.
        self.secure(&written, Privileges::SELECT, &[])?;
        self.scopes.push(Scope {
            items: vec![written.item.clone()],
            relations: vec![relation],
            merged: Some(relation),
            merge_returns: !merge.returning.is_empty(),
            ..Scope::default()
        });
        Ok(written)
    }

    /// Joins the source and the table. If rows of the table can lack a source, the column of `marker`
    /// is NULL for them.
    fn merge_join(&mut self, merge: &Merge, written: &Written, marker: RelationId) -> Result<From> {
        self.show_merged(MergeMatch::SourceOnly);
        let source = self.bind_from(std::slice::from_ref(&merge.source))?.pop();
        let mut source = source.ok_or_else(|| Error::internal("MERGE without a source"))?;
        self.show_merged(MergeMatch::Both);
        let mut sources = self.items().iter().skip(1);
        if let Some(item) = sources.find(|source| clashes(source, &written.item)) {
            let message = format!("name \"{}\" specified more than once", item.alias);
            return Err(Error::new(SqlState::DUPLICATE_ALIAS, message)
                .detail("The name is used both as MERGE target table and data source."));
        }
        self.enter_clause(Clause::On);
        let on = self.condition(&merge.on, "JOIN/ON")?;
        let has = |sides| merge.clauses.iter().any(|clause| clause.sides == sides);
        let kind = match (has(MergeMatch::SourceOnly), has(MergeMatch::TargetOnly)) {
            (false, false) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (true, true) => JoinKind::Full,
        };
        if has(MergeMatch::TargetOnly) {
            let mark = vec![Expression::constant(Value::Bool(true), Type::Bool)];
            let mark = of_select(plain(mark, Vec::new(), None));
            if let Some(scope) = self.scopes.last_mut() {
                scope.nullable.extend(scope.relations.iter().skip(1));
                scope.nullable.insert(marker);
            }
            source = From::Join {
                kind: JoinKind::Cross,
                left: Box::new(source),
                right: Box::new(super::update::source(marker, mark, false)),
                on: None,
            };
        }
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

    /// Sets whether expressions can refer to the table and to the source.
    fn show_merged(&mut self, sides: MergeMatch) {
        for (at, item) in self.items().iter_mut().enumerate() {
            let is_visible =
                sides == MergeMatch::Both || (at == 0) == (sides == MergeMatch::TargetOnly);
            (item.lateral_only, item.lateral_allowed) = (!is_visible, is_visible);
        }
    }

    /// The condition under which a clause applies to a row of the join.
    fn merge_condition(
        &mut self,
        clause: &MergeClause,
        written: &Written,
        marker: RelationId,
    ) -> Result<Expression> {
        // The last column of a partitioned table has the oid of the partition.
        let key = if written.table.includes_partitions() {
            written.table.columns.len().checked_sub(1)
        } else {
            written.table.key_positions().first().copied()
        };
        let key = key.ok_or_else(|| Error::unsupported("MERGE into a table without a key"))?;
        let ty = written.table.columns[key].ty.clone();
        let mut applies = boolean(ExpressionKind::IsNull {
            operand: Box::new(Expression::column(written.relation, key, ty)),
            negated: clause.sides != MergeMatch::SourceOnly,
        });
        let has_marker = self
            .scopes
            .last()
            .is_some_and(|scope| scope.nullable.contains(&marker));
        if has_marker && clause.sides != MergeMatch::SourceOnly {
            let source = boolean(ExpressionKind::IsNull {
                operand: Box::new(Expression::column(marker, 0, Type::Bool)),
                negated: clause.sides == MergeMatch::Both,
            });
            let all = [applies, source]
                .into_iter()
                .chain(written.restricted(None));
            applies = boolean(ExpressionKind::And(all.collect()));
        }
        self.show_merged(clause.sides);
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
        if actions.has_returning {
            return_whole_row(&mut statement);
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

fn return_whole_row(action: &mut Statement) {
    let (expressions, returning) = match action {
        Statement::Insert(insert) => (
            whole_row(&insert.table, insert.relation),
            &mut insert.returning,
        ),
        Statement::Update(update) => (
            whole_row(&update.table, update.relation),
            &mut update.returning,
        ),
        Statement::Delete(delete) => (
            whole_row(&delete.table, delete.relation),
            &mut delete.returning,
        ),
        _ => return,
    };
    *returning = Some(Returning {
        expressions,
        columns: Vec::new(),
        query: None,
    });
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
    if merge.with.as_ref().is_some_and(|with| with.recursive) {
        return refused("WITH RECURSIVE is not supported for MERGE statement");
    }
    for sides in [
        MergeMatch::Both,
        MergeMatch::SourceOnly,
        MergeMatch::TargetOnly,
    ] {
        let clauses = merge.clauses.iter().filter(|clause| clause.sides == sides);
        if clauses
            .rev()
            .skip(1)
            .any(|clause| clause.condition.is_none())
        {
            return refused("unreachable WHEN clause specified after unconditional WHEN clause");
        }
    }
    Ok(())
}
