//! The branches and loops of a script.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Reservation;
use pyql_expression::visit;
use pyql_parser::command::FetchCount;
use pyql_parser::script::{CASE_OPERAND, Jump, Loop, Query, StatementSource, Step, VariablePath};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::{Array, Type, Value, row_bytes};

use crate::host::CursorRequest;
use crate::variables::Variable;
use crate::{Flow, Script, null};

/// The statements of a loop.
#[derive(Clone, Copy)]
struct LoopBody<'a> {
    label: Option<&'a str>,
    steps: &'a [Step],
}

impl Script<'_> {
    /// Returns the first branch whose condition is true.
    pub(super) async fn choose<'s>(
        &mut self,
        operand: Option<&str>,
        branches: &'s [(Query, Vec<Step>)],
    ) -> Result<Option<&'s [Step]>> {
        let outer = self.variables.count();
        if let Some(operand) = operand {
            let (value, ty) = self.value(operand).await?;
            self.variables.add(Variable::new(CASE_OPERAND, ty, value));
        }
        let mut chosen = None;
        for (condition, steps) in branches {
            if self.holds(condition).await? {
                chosen = Some(steps.as_slice());
                break;
            }
        }
        self.variables.keep(outer);
        Ok(chosen)
    }

    pub(super) async fn repeat(
        &mut self,
        label: Option<&str>,
        kind: &Loop,
        steps: &[Step],
    ) -> Flow {
        let body = LoopBody { label, steps };
        let jump = match kind {
            Loop::Endless => self.while_true(None, body).await?,
            Loop::While(condition) => self.while_true(Some(condition), body).await?,
            Loop::Integers {
                variable,
                is_reverse,
                bounds,
            } => {
                self.over_integers(variable, *is_reverse, bounds, body)
                    .await?
            }
            Loop::Rows(targets, source) => self.over_rows(targets, source, body).await?,
            Loop::Cursor {
                record,
                cursor,
                arguments,
            } => {
                let (slot, _) = self.variables.named(cursor)?;
                let before = self.variables.get((slot, None));
                let name = Box::pin(self.open_bound(cursor, arguments, true)).await?;
                let ran = self.over_cursor(record, &name, body).await;
                // A name that was chosen for the loop ends with it.
                if before.0.is_null() {
                    self.variables.put(slot, before);
                }
                // An error may have closed it already.
                let closed = self.host.close(&name, true);
                ran.and_then(|jump| closed.map(|()| jump))?
            }
            Loop::Elements(targets, array, dimensions) => {
                let (elements, ty) = self.elements(array, *dimensions).await?;
                self.over_values(targets, (elements, ty), targets.len() > 1, body)
                    .await?
            }
        };
        Ok(jump
            .filter(|jump| !matches!(jump, Jump::Exit(named) if body.is_named(named.as_deref()))))
    }

    /// Runs one iteration. Returns the jump that ends the loop, if any.
    async fn round(&mut self, body: LoopBody<'_>) -> Flow {
        self.work = 0;
        self.host.pause().await?;
        self.context = self.host.context()?;
        let jump = self.steps(body.steps).await?;
        Ok(jump.filter(
            |jump| !matches!(jump, Jump::Continue(named) if body.is_named(named.as_deref())),
        ))
    }

    async fn while_true(&mut self, condition: Option<&str>, body: LoopBody<'_>) -> Flow {
        loop {
            if let Some(condition) = condition
                && !self.holds(condition).await?
            {
                return Ok(None);
            }
            if let Some(jump) = self.round(body).await? {
                return Ok(Some(jump));
            }
        }
    }

    async fn over_integers(
        &mut self,
        name: &str,
        is_reverse: bool,
        [first, last, step]: &[Query; 3],
        body: LoopBody<'_>,
    ) -> Flow {
        let mut next = self.integer(first, "lower bound of FOR loop").await?;
        let last = self.integer(last, "upper bound of FOR loop").await?;
        let step = self.integer(step, "BY value of FOR loop").await?;
        if step <= 0 {
            let message = "BY value of FOR loop must be greater than zero";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let outer = self.variables.count();
        let direction = if is_reverse { -1 } else { 1 };
        let mut jump = None;
        let mut has_run = false;
        self.variables
            .add(Variable::new(name, Type::Int4, Value::Null).under(body.label));
        while jump.is_none() && (last - next) * direction >= 0 {
            self.variables.put(outer, (Value::Int(next), Type::Int4));
            jump = self.round(body).await?;
            (next, has_run) = (next + step * direction, true);
        }
        self.variables.keep(outer);
        self.variables.set_found(has_run);
        Ok(jump)
    }

    async fn over_rows(
        &mut self,
        targets: &[VariablePath],
        source: &StatementSource,
        body: LoopBody<'_>,
    ) -> Flow {
        let found = match source {
            StatementSource::Written(sql) => {
                let planned = self.plan(sql)?;
                if may_be_endless(&planned.0) {
                    return Box::pin(self.over_recursion(targets, planned, body)).await;
                }
                self.run(&planned.0, planned.1, usize::MAX).await?
            }
            StatementSource::Computed { text, parameters } => {
                let (sql, values) = self.computed(text, parameters).await?;
                // The text may have several statements, which cannot be planned together.
                if sql.to_ascii_lowercase().contains("recursive")
                    && let Ok(planned) = self.plan_with(&sql, &values)
                    && may_be_endless(&planned.0)
                {
                    return Box::pin(self.over_recursion(targets, planned, body)).await;
                }
                self.run_text(&sql, &values, usize::MAX).await?
            }
        };
        // All rows have been computed, so the loop does not see its own writes.
        let no_rows = || {
            Error::new(
                SqlState::INVALID_CURSOR_DEFINITION,
                "cannot open a statement without rows as cursor",
            )
        };
        self.variables
            .take_collations(targets, found.plan.as_deref());
        let ty = found.ty.ok_or_else(no_rows)?;
        if found.rows.is_empty() {
            self.store_row(targets, (Value::Null, ty.clone()))?;
        }
        let rows = found.rows.into_iter().map(|row| Value::Record(row.into()));
        self.over_values(targets, (rows.collect(), ty), true, body)
            .await
    }

    /// Reads the rows through a cursor, so that EXIT or RETURN can end a recursive query.
    async fn over_recursion(
        &mut self,
        targets: &[VariablePath],
        (plan, parameters): (Arc<Plan>, Vec<Value>),
        body: LoopBody<'_>,
    ) -> Flow {
        self.check_allowed(&plan, parameters.len())?;
        let opening = CursorRequest {
            name: None,
            plan,
            parameters,
            scroll: Some(false),
            is_of_loop: true,
        };
        let name = self.host.open(opening).await?;
        let ran = self.over_fetched(targets, &name, body).await;
        // An error may have closed it already.
        let closed = self.host.close(&name, true);
        ran.and_then(|jump| closed.map(|()| jump))
    }

    /// Loops over the rows of a cursor. Unlike FETCH, this leaves the last row in the targets when
    /// the cursor ends.
    async fn over_fetched(
        &mut self,
        targets: &[VariablePath],
        cursor: &str,
        body: LoopBody<'_>,
    ) -> Flow {
        let mut jump = None;
        let mut has_run = false;
        while jump.is_none() {
            let mut found = self.host.fetch(cursor, FetchCount::Rows(1), false).await?;
            self.variables
                .take_collations(targets, found.plan.as_deref());
            let ty = found.ty.unwrap_or(Type::Record);
            let Some(row) = found.rows.pop() else {
                if !has_run {
                    self.store_row(targets, (Value::Null, ty))?;
                }
                break;
            };
            self.store_row(targets, (Value::Record(row.into()), ty))?;
            has_run = true;
            jump = self.round(body).await?;
        }
        self.variables.set_found(has_run);
        Ok(jump)
    }

    async fn over_values(
        &mut self,
        targets: &[VariablePath],
        (values, ty): (Vec<Value>, Type),
        are_rows: bool,
        body: LoopBody<'_>,
    ) -> Flow {
        let mut jump = None;
        let has_run = !values.is_empty();
        let mut reservation = Reservation::new(&self.context.limits);
        reservation.resize(row_bytes(&values))?;
        for value in values {
            if are_rows {
                self.store_row(targets, (value, ty.clone()))?
            } else {
                self.store(&targets[0], (value, ty.clone()))?
            }
            jump = self.round(body).await?;
            if jump.is_some() {
                break;
            }
        }
        self.variables.set_found(has_run);
        Ok(jump)
    }

    async fn over_cursor(&mut self, record: &str, cursor: &str, body: LoopBody<'_>) -> Flow {
        let outer = self.variables.count();
        let targets = [vec![record.to_owned()]];
        let mut jump = None;
        let mut has_run = false;
        self.variables.add(Variable {
            is_record: true,
            ..Variable::new(record, Type::Record, Value::Null).under(body.label)
        });
        while jump.is_none() && self.fetch(cursor, FetchCount::Rows(1), &targets).await? > 0 {
            (jump, has_run) = (self.round(body).await?, true);
        }
        self.variables.keep(outer);
        self.variables.set_found(has_run);
        Ok(jump)
    }

    async fn elements(&mut self, array: &str, dimensions: usize) -> Result<(Vec<Value>, Type)> {
        match self.value(array).await? {
            (Value::Null, _) => Err(null("FOREACH expression must not be null")),
            (Value::Array(array), ty) if dimensions > 0 => Ok((slices(&array, dimensions)?, ty)),
            (Value::Array(array), ty) => {
                Ok((array.values.to_vec(), ty.element().by_itself().clone()))
            }
            (_, ty) => Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("FOREACH expression must yield an array, not type {ty}"),
            )),
        }
    }
}

/// Whether the plan is a recursive query that only reads.
fn may_be_endless(plan: &Plan) -> bool {
    let only_reads = !plan.calls_writer && !plan.locking && !plan.has_effects();
    only_reads && matches!(&plan.statement, Statement::Query(query) if visit::has_recursion(query))
}

/// Splits an array into those that have only its last dimensions.
fn slices(array: &Array, dimensions: usize) -> Result<Vec<Value>> {
    let all = array.dimensions.len();
    let Some(first) = all.checked_sub(dimensions) else {
        let message = format!("slice dimension ({dimensions}) is out of the valid range 0..{all}");
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    };
    let dimensions = &array.dimensions[first..];
    let length: usize = dimensions
        .iter()
        .map(|dimension| dimension.0 as usize)
        .product();
    let slice = |values: &[Value]| {
        let slice = Array {
            element: array.element.clone(),
            dimensions: dimensions.to_vec(),
            values: values.to_vec(),
        };
        Value::Array(slice.into())
    };
    Ok(array.values.chunks(length.max(1)).map(slice).collect())
}

impl LoopBody<'_> {
    /// Whether a jump with this label is meant for this loop.
    fn is_named(self, label: Option<&str>) -> bool {
        label.is_none() || label == self.label
    }
}
