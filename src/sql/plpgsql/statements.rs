//! Runs the SQL of a script, and computes its expressions.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_expression::evaluate::{Total, evaluate_all, is_evaluable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::visit;
use pyql_parser::command::{SessionStatement, TransactionStatement};
use pyql_parser::parse;
use pyql_parser::script::{Conflict, Destination, StatementSource, VariablePath, VisibleVariable};
use pyql_plan::Plan;
use pyql_plan::statement::{RoutineCall, Statement};
use pyql_types::{Type, Value};

use crate::host::{StatementRows, rows_type};
use crate::variables::{Typed, field_at, fields};
use crate::{Script, null};

/// The maximum number of names of variables and of their fields that a statement can see.
const NAMES_MAX: usize = 20_000;

impl Script<'_> {
    pub(super) async fn statement(
        &mut self,
        source: &StatementSource,
        destination: Option<&Destination>,
    ) -> Result<()> {
        let is_written = matches!(source, StatementSource::Written(_));
        let wants_one_row = destination.is_some_and(|destination| {
            destination.is_strict || is_written && self.context.has_extra_error("too_many_rows")
        });
        let max_rows = usize::from(destination.is_some()) + usize::from(wants_one_row);
        let found = self.rows_of(source, max_rows).await?;
        if let (Some(targets), Some(ty)) = (&found.targets, &found.ty) {
            let row = Value::Record(found.rows.concat().into());
            for (at, (target, (_, ty))) in targets.iter().zip(fields(ty)).enumerate() {
                self.store(target, (field_at(&row, at), ty.clone()))?;
            }
            return Ok(());
        }
        self.row_count = found.count;
        if is_written && (found.writes_rows || found.ty.is_some()) {
            self.variables.set_found(found.count > 0);
        }
        let syntax = |message| Error::new(SqlState::SYNTAX_ERROR, message);
        let (destination, ty) = match (destination, found.ty) {
            (Some(destination), Some(ty)) => (destination, ty),
            (Some(_), None) => {
                return Err(syntax("INTO used with a command that cannot return data"));
            }
            (None, Some(_)) if is_written => {
                let error = syntax("query has no destination for result data");
                return Err(error
                    .hint("If you want to discard the results of a SELECT, use PERFORM instead."));
            }
            (None, _) => return Ok(()),
        };
        if found.count == 0 && destination.is_strict {
            return Err(Error::new(
                SqlState::NO_DATA_FOUND,
                "query returned no rows",
            ));
        }
        if found.count > 1 && (wants_one_row || found.writes_rows && is_written) {
            return Err(Error::new(
                SqlState::TOO_MANY_ROWS,
                "query returned more than one row",
            ));
        }
        self.row_count = self.row_count.min(1);
        self.variables
            .take_collations(&destination.targets, found.plan.as_deref());
        let row = found.rows.into_iter().next();
        self.store_row(
            &destination.targets,
            (row.map_or(Value::Null, |row| Value::Record(row.into())), ty),
        )
    }

    pub(super) async fn perform(&mut self, query: &str) -> Result<()> {
        self.row_count = self.run_written(query, 0).await?.count;
        self.variables.set_found(self.row_count > 0);
        Ok(())
    }

    /// Runs a statement, and returns at most the given number of its rows.
    pub(super) async fn rows_of(
        &mut self,
        source: &StatementSource,
        max_rows: usize,
    ) -> Result<StatementRows> {
        let (text, parameters) = match source {
            StatementSource::Written(sql) => return self.run_written(sql, max_rows).await,
            StatementSource::Computed { text, parameters } => (text, parameters),
        };
        let (sql, values) = self.computed(text, parameters).await?;
        self.run_text(&sql, &values, max_rows).await
    }

    /// Runs the statements of EXECUTE, and returns at most the given number of rows of the last.
    pub(super) async fn run_text(
        &mut self,
        sql: &str,
        values: &[Typed],
        max_rows: usize,
    ) -> Result<StatementRows> {
        let mut found = StatementRows::default();
        for statement in self
            .context
            .limits
            .run_on(sql.len(), || parse::parse(sql))?
        {
            found = self.run_with(&statement.text, values, max_rows).await?;
        }
        Ok(found)
    }

    /// Computes the text and the parameters of EXECUTE.
    pub(super) async fn computed(
        &mut self,
        text: &str,
        parameters: &[String],
    ) -> Result<(String, Vec<Typed>)> {
        let sql = self.printed(text).await?;
        let sql = sql.ok_or_else(|| null("query string argument of EXECUTE is null"))?;
        let mut values = Vec::with_capacity(parameters.len());
        let mut total = Total::default();
        for parameter in parameters {
            let value = self.value(parameter).await?;
            total.add(value.0.heap_bytes(), &self.context)?;
            values.push(value);
        }
        Ok((sql, values))
    }

    /// Runs a statement that sees no variables, but the transition tables of a trigger.
    pub(super) async fn run_with(
        &mut self,
        sql: &str,
        parameters: &[Typed],
        max_rows: usize,
    ) -> Result<StatementRows> {
        let (plan, values) = self.plan_with(sql, parameters)?;
        self.run(&plan, values, max_rows).await
    }

    pub(super) fn plan_with(
        &mut self,
        sql: &str,
        parameters: &[Typed],
    ) -> Result<(Arc<Plan>, Vec<Value>)> {
        let tables = self.variables.transition_tables();
        let (mut values, types): (Vec<_>, Vec<_>) = parameters.iter().cloned().unzip();
        if tables.is_empty() {
            let types: Vec<_> = types.into_iter().map(Some).collect();
            return Ok((self.host.plan_with(sql, &types)?, values));
        }
        let numbered = (1..)
            .zip(types)
            .map(|(number, ty)| (format!("${number}"), ty));
        let named = numbered.chain(
            tables
                .iter()
                .map(|table| (table.name.clone(), table.ty.clone())),
        );
        let named = named.map(|(name, ty)| VisibleVariable {
            path: vec![name],
            ty,
            collation: Collation::Default,
            conflict: Conflict::Column,
        });
        values.extend(tables.iter().map(|table| table.value.clone()));
        let (plan, _) = self.host.plan(sql, &named.collect())?;
        values.truncate(plan.parameters.len());
        Ok((plan, values))
    }

    async fn run_written(&mut self, sql: &str, max_rows: usize) -> Result<StatementRows> {
        let (plan, values) = self.plan(sql)?;
        let Statement::Procedure(call) = &plan.statement else {
            return self.run(&plan, values, max_rows).await;
        };
        let targets = Some(targets_of(
            call,
            plan.variables.as_deref().unwrap_or_default(),
        )?);
        let found = self.run(&plan, values, 1).await?;
        Ok(StatementRows { targets, ..found })
    }

    pub(super) fn check_allowed(&self, plan: &Plan, parameters: usize) -> Result<()> {
        check_allowed(plan, parameters, self.output.is_volatile)
    }

    /// Computes an expression.
    pub(super) async fn value(&mut self, query: &str) -> Result<Typed> {
        let found = self.run_written(query, 2).await?;
        let columns = found
            .ty
            .as_ref()
            .and_then(Type::fields)
            .map_or(&[][..], |fields| fields);
        let [(_, ty)] = columns else {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                format!("query returned {} columns", columns.len()),
            ));
        };
        if found.count > 1 {
            return Err(Error::new(
                SqlState::CARDINALITY_VIOLATION,
                "query returned more than one row",
            ));
        }
        Ok((
            found
                .rows
                .into_iter()
                .flatten()
                .next()
                .unwrap_or(Value::Null),
            ty.clone(),
        ))
    }

    pub(super) async fn holds(&mut self, condition: &str) -> Result<bool> {
        let value = self.value(condition).await?;
        Ok(self.converted(value, &Type::Bool)? == Value::Bool(true))
    }

    /// Computes an integer, which `what` names in the error if it is NULL.
    pub(super) async fn integer(&mut self, query: &str, what: &str) -> Result<i64> {
        let value = self.value(query).await?;
        match self.converted(value, &Type::Int4)? {
            Value::Int(number) => Ok(number),
            _ => Err(null(&format!("{what} cannot be null"))),
        }
    }

    /// The value of an expression as a client would see it; `None` for NULL.
    pub(super) async fn printed(&mut self, query: &str) -> Result<Option<String>> {
        let value = self.value(query).await?;
        self.output(value)
    }

    /// Plans a statement of the script's text. Returns the values of its variables, too.
    pub(super) fn plan(&mut self, sql: &str) -> Result<(Arc<Plan>, Vec<Value>)> {
        let (names, mut values) = self.variables.visible(&self.plans.names);
        if names.len() > NAMES_MAX {
            let message = format!("a script can have at most {NAMES_MAX} variables and fields");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.work += names.len();
        let plan = match self.plans.get(sql, &names, &self.context) {
            Some(plan) => plan,
            None => {
                let (plan, lasts) = self.host.plan(sql, &names)?;
                if lasts {
                    self.plans.keep(sql, &plan, &self.context);
                }
                plan
            }
        };
        values.truncate(
            plan.variables
                .as_ref()
                .map_or(0, |variables| variables.len()),
        );
        Ok((plan, values))
    }

    pub(super) async fn run(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Vec<Value>,
        max_rows: usize,
    ) -> Result<StatementRows> {
        self.check_allowed(plan, parameters.len())?;
        let ty = rows_type(plan);
        if let Some(expressions) = without_tables(plan) {
            let rows = vec![evaluate_all(
                expressions,
                parameters.as_slice(),
                &self.context,
            )?];
            return Ok(StatementRows {
                ty,
                rows,
                count: 1,
                plan: Some(plan.clone()),
                ..StatementRows::default()
            });
        }
        let limited = match max_rows {
            1 | 2 => plan.limited(max_rows),
            _ => None,
        };
        let found = self
            .host
            .run(limited.as_ref().unwrap_or(plan), parameters, max_rows)
            .await?;
        self.context = self.host.context()?;
        Ok(StatementRows {
            ty: found.ty.or(ty),
            plan: found.plan.or_else(|| Some(plan.clone())),
            ..found
        })
    }
}

/// The variables that get the outputs of a procedure.
fn targets_of(call: &RoutineCall, variables: &[VisibleVariable]) -> Result<Vec<VariablePath>> {
    let numbered = call.routine.parameters.iter().zip(1..);
    let outputs = call
        .targets
        .iter()
        .zip(numbered.filter(|entry| entry.0.mode.is_output()));
    let targets = outputs.map(|(target, (output, number)): (_, (_, usize))| {
        let variable = target.and_then(|at| variables.get(at));
        variable.map(|variable| variable.path.clone()).ok_or_else(|| {
            let name = match output.name.as_str() {
                "" => number.to_string(),
                name => format!("\"{name}\""),
            };
            let message = format!(
                "procedure parameter {name} is an output parameter but corresponding argument is not writable"
            );
            Error::new(SqlState::SYNTAX_ERROR, message)
        })
    });
    targets.collect()
}

fn check_allowed(plan: &Plan, parameters: usize, may_write: bool) -> Result<()> {
    use TransactionStatement::{Constraints, Lock, Modes};
    let verb = match &plan.statement {
        _ if plan.parameters.len() > parameters => {
            let message = format!("there is no parameter ${}", plan.parameters.len());
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        Statement::Transaction(Constraints { .. } | Lock { .. } | Modes(_)) => return Ok(()),
        Statement::Transaction(_) => {
            return Err(Error::unsupported(
                "this transaction command in DO or a function",
            ));
        }
        _ if plan.is_copy() => return Err(Error::unsupported("COPY in DO or a function")),
        _ if may_write => return Ok(()),
        Statement::Session(SessionStatement::Do(_)) => "DO",
        Statement::Procedure(_) => "CALL",
        Statement::Insert(_) => "INSERT",
        Statement::Update(_) => "UPDATE",
        Statement::Delete(_) => "DELETE",
        Statement::Compound(compound) if compound.is_merge() => "MERGE",
        Statement::Compound(_) => "SELECT",
        Statement::Truncate { .. } => "TRUNCATE TABLE",
        Statement::Schema(statement) => statement.tag,
        _ => return Ok(()),
    };
    let message = format!("{verb} is not allowed in a non-volatile function");
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// The columns of a query that is only a list of expressions without effects. It needs no replica.
fn without_tables(plan: &Plan) -> Option<&[Expression]> {
    let expressions = plan.plain_query()?.without_clauses()?;
    let mut waits = |part: &Expression| matches!(&part.kind, ExpressionKind::Call { function, .. } if function.is(Intrinsic::Sleep));
    let is_plain = expressions
        .iter()
        .all(|expression| is_evaluable(expression) && !visit::any(expression, &mut waits));
    (is_plain && !plan.has_effects()).then_some(expressions)
}
