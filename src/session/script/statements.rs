//! Runs the SQL of a script, and computes its expressions.

use std::sync::Arc;

use super::variables::Typed;
use super::{Script, null};
use crate::endpoint::RowStream;
use crate::error::{Error, Result, SqlState};
use crate::plan::Plan;
use crate::plan::evaluate::{evaluate, is_evaluable, volatility};
use crate::plan::expression::Expression;
use crate::plan::function::Volatility;
use crate::plan::query::Body;
use crate::plan::script::{Destination, Source};
use crate::plan::statement::{SessionStatement, Statement, TransactionStatement};
use crate::session::cancel::check_cancel;
use crate::session::reply::{Reply, Tag};
use crate::types::{Row, Type, Value, row_bytes};

/// The result of a statement.
#[derive(Default)]
pub(super) struct Found {
    /// The type of its rows; `None` if it returns none.
    pub(super) ty: Option<Type>,
    /// As many as were asked for.
    pub(super) rows: Vec<Row>,
    /// The number of rows that it has written or returned.
    count: u64,
    /// Whether it is an INSERT, UPDATE or DELETE.
    writes_rows: bool,
}

impl Script<'_> {
    pub(super) async fn statement(
        &mut self,
        source: &Source,
        destination: Option<&Destination>,
    ) -> Result<()> {
        let found = self
            .rows_of(source, usize::from(destination.is_some()))
            .await?;
        let is_written = matches!(source, Source::Written(_));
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
        if found.count > 1 && (destination.is_strict || found.writes_rows && is_written) {
            return Err(Error::new(
                SqlState::TOO_MANY_ROWS,
                "query returned more than one row",
            ));
        }
        self.row_count = self.row_count.min(1);
        let row = found.rows.into_iter().next();
        self.store_row(
            &destination.targets,
            (row.map_or(Value::Null, |it| Value::Record(it.into())), ty),
        )
    }

    pub(super) async fn perform(&mut self, query: &str) -> Result<()> {
        self.row_count = self.run_written(query, 0).await?.count;
        self.variables.set_found(self.row_count > 0);
        Ok(())
    }

    /// Runs a statement, and keeps so many of its rows.
    pub(super) async fn rows_of(&mut self, source: &Source, kept: usize) -> Result<Found> {
        let (text, parameters) = match source {
            Source::Written(sql) => return self.run_written(sql, kept).await,
            Source::Computed { text, parameters } => (text, parameters),
        };
        let sql = self.printed(text).await?;
        let sql = sql.ok_or_else(|| null("query string argument of EXECUTE is null"))?;
        let mut values = Vec::with_capacity(parameters.len());
        for parameter in parameters {
            values.push(self.value(parameter).await?);
        }
        let mut found = Found::default();
        for statement in self.session.split(&sql)? {
            found = self.run_with(&statement, &values, kept).await?;
        }
        Ok(found)
    }

    /// Runs a statement that sees no variables.
    pub(super) async fn run_text(&mut self, sql: &str) -> Result<()> {
        self.run_with(sql, &[], 0).await.map(drop)
    }

    pub(super) async fn run_with(
        &mut self,
        sql: &str,
        parameters: &[Typed],
        kept: usize,
    ) -> Result<Found> {
        let (values, types): (Vec<_>, Vec<_>) = parameters
            .iter()
            .map(|(value, ty)| (value.clone(), Some(ty.clone())))
            .unzip();
        let plan = self.session.plan(sql, &types)?;
        self.run(&plan, values, kept).await
    }

    async fn run_written(&mut self, sql: &str, kept: usize) -> Result<Found> {
        let (plan, values) = self.plan(sql)?;
        self.run(&plan, values, kept).await
    }

    /// Computes an expression.
    pub(super) async fn value(&mut self, query: &str) -> Result<Typed> {
        let found = self.run_written(query, 1).await?;
        let columns = found
            .ty
            .as_ref()
            .and_then(Type::fields)
            .map_or(&[][..], |it| it);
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
        let (names, mut values) = self.variables.visible();
        let is_valid = |plan: &&Arc<Plan>| {
            plan.variables.as_deref().is_none_or(|it| *it == *names)
                && self.session.is_current(plan)
                && !self.session.changes_schema()
        };
        let plan = match self.plans.get(sql).filter(is_valid) {
            Some(plan) => plan.clone(),
            None => {
                let (plan, lasts) = self.session.plan_in_script(sql, &names.into())?;
                self.plans.extend(lasts.then(|| (sql.into(), plan.clone())));
                plan
            }
        };
        values.truncate(plan.variables.as_ref().map_or(0, |it| it.len()));
        Ok((plan, values))
    }

    /// Lets other tasks run. Statements that never wait would keep cancel requests and the time
    /// limit from being noticed. A script also ends with the rights of its user.
    pub(super) async fn pause(&mut self) -> Result<()> {
        tokio::task::yield_now().await;
        self.session.check_access()?;
        self.session.definition()?;
        check_cancel(&self.session.token())
    }

    async fn run(
        &mut self,
        plan: &Arc<Plan>,
        parameters: Vec<Value>,
        kept: usize,
    ) -> Result<Found> {
        check_allowed(plan, parameters.len())?;
        let columns = plan
            .columns
            .iter()
            .map(|it| (it.name.clone(), it.ty.clone()));
        let mut found = Found {
            ty: (!plan.columns.is_empty()).then(|| Type::Row(columns.collect())),
            ..Found::default()
        };
        if let Some(expressions) = without_tables(plan) {
            let context = self.session.context(&self.session.schema()?);
            let row = expressions
                .iter()
                .map(|it| evaluate(it, parameters.as_slice(), &context));
            (found.rows, found.count) = (vec![row.collect::<Result<_>>()?], 1);
            return Ok(found);
        }
        self.pause().await?;
        let (rows, tag) = match Box::pin(self.session.execute_plan(plan, parameters.into())).await?
        {
            Reply::Rows { rows, tag } => (rows, tag),
            Reply::Done { tag } => (RowStream::Ready(Vec::new()), tag),
            _ => return Ok(found),
        };
        self.gather(rows, kept, &mut found).await?;
        if let Tag::Complete(tag) = tag {
            found.writes_rows = ["INSERT", "UPDATE", "DELETE"]
                .iter()
                .any(|it| tag.starts_with(it));
            found.count = tag
                .rsplit(' ')
                .next()
                .and_then(|it| it.parse().ok())
                .unwrap_or(found.count);
        }
        Ok(found)
    }

    /// Counts all rows, and keeps the first ones.
    async fn gather(&self, rows: RowStream, kept: usize, found: &mut Found) -> Result<()> {
        let mut bytes = 0;
        let mut add = |mut batch: Vec<Row>| {
            found.count += batch.len() as u64;
            batch.truncate(kept - found.rows.len());
            bytes += batch.iter().map(|row| row_bytes(row)).sum::<usize>();
            found.rows.extend(batch);
            self.session.limits.check_gathered(bytes)
        };
        match rows {
            RowStream::Ready(all) => add(all),
            RowStream::Flowing(mut batches) => {
                while let Some(batch) = batches.recv().await {
                    add(batch?)?;
                }
                Ok(())
            }
        }
    }
}

fn check_allowed(plan: &Plan, parameters: usize) -> Result<()> {
    use TransactionStatement::{Constraints, Lock};
    let refused = match &plan.statement {
        _ if plan.parameters.len() > parameters => {
            let message = format!("there is no parameter ${}", plan.parameters.len());
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        Statement::Transaction(Constraints { .. } | Lock { .. }) => return Ok(()),
        Statement::Transaction(_) => "transaction control",
        Statement::Copy(_) => "COPY",
        Statement::Session(SessionStatement::Do(_)) => "another DO",
        _ => return Ok(()),
    };
    Err(Error::unsupported(format!("{refused} in DO")))
}

/// The columns of a query that is only a list of expressions without effects. It needs no replica.
fn without_tables(plan: &Plan) -> Option<&[Expression]> {
    let query = plan.plain_query()?;
    let Body::Select(select) = &query.body else {
        return None;
    };
    let has_clauses = !select.from.is_empty()
        || select.filter.is_some()
        || select.grouped
        || query.limit.is_some()
        || query.offset.is_some()
        || !query.order_by.is_empty();
    let is_pure = |it| is_evaluable(it) && volatility(it) < Volatility::Volatile;
    (!has_clauses && !plan.has_effects() && select.projection.iter().all(is_pure))
        .then_some(&select.projection)
}
