//! INSERT: computes the rows and inserts them one after the other.

use std::borrow::Cow;
use std::collections::HashSet;
use std::iter::once;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::trigger::Event;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, Total, is_evaluable};
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, OutputColumn, Query};
use pyql_plan::constraints::Rules;
use pyql_plan::statement::{CheckedRow, Insert, InsertColumn, InsertSource, Statement};
use pyql_transaction::prediction::Lookahead;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value, row_bytes};

use super::executor::{EvaluationResult, WriteExecutor, WriteOutput};
use super::found::{BATCH_BYTES, RowBatches};
use super::server_calls::rehearsed;
use super::triggers::RowEvent;
use super::upcoming::{batch_at, foreseen};
use super::writing::assigned_positions;

/// The state of an INSERT while its rows are inserted one after the other.
pub(super) struct InsertState<'a> {
    insert: &'a Insert,
    rules: Arc<Rules>,
    /// The keys of the rows that ON CONFLICT has inserted or updated.
    touched: HashSet<(TableId, Vec<u8>)>,
    pub(super) done: WriteOutput,
}

impl<'a> InsertState<'a> {
    pub(super) fn new(insert: &'a Insert, rules: Arc<Rules>) -> InsertState<'a> {
        InsertState {
            insert,
            rules,
            touched: HashSet::new(),
            done: WriteOutput::default(),
        }
    }
}

impl WriteExecutor<'_> {
    pub(super) async fn insert(&mut self, insert: &Insert) -> EvaluationResult<WriteOutput> {
        let mut inserting = InsertState::new(insert, self.named_rules(&insert.table)?);

        // As in PostgreSQL, ON CONFLICT DO UPDATE also fires the statement triggers for UPDATE,
        // whether or not a row conflicts.
        let update = insert
            .on_conflict
            .as_ref()
            .and_then(|conflict| conflict.update.as_ref());
        let events: &[Event] = if update.is_some() {
            &[Event::Insert, Event::Update]
        } else {
            &[Event::Insert]
        };
        let set = assigned_positions(update.map_or(&[], |update| &update.set));
        self.begin_statement(&inserting.rules, events, &set).await?;

        match &insert.source {
            // Without subqueries, no replica has to be asked for the rows.
            InsertSource::Values(rows) if rows.iter().flatten().all(is_evaluable) => {
                self.insert_values(&mut inserting, rows).await?;
            }
            InsertSource::Values(rows) => {
                let mut lookahead = Lookahead::default();
                let mut rows = self.rows_by_query(insert, rows).await?.into_iter();
                while let Some(row) = rows.next() {
                    let upcoming = once(&row).chain(rows.as_slice());
                    self.look_ahead(&mut lookahead, upcoming, |_, row| row.clone());
                    self.insert_one(&mut inserting, row).await?;
                }
            }
            InsertSource::Query { query, .. } => {
                // Replicas recognize the plan's own query, and do not render it again.
                let query = match self.plan {
                    Some(plan)
                        if insert.with.is_empty()
                            && matches!(plan.statement, Statement::Insert(_)) =>
                    {
                        plan.shared_query(query)
                    }
                    _ => with_of(insert, query),
                };

                // A query that locks rows may have to run again, so its result cannot be streamed.
                let mut found = if query.locks.is_empty() {
                    let query = self.inline_locking_subqueries(query).await?;
                    self.found(insert.table.id, &query, true).await?
                } else {
                    RowBatches::at_once(Index(0), self.rows_locked(query).await?)
                };

                // If nothing observes the single rows, they need not be locked and looked up one by
                // one.
                if found.is_large() && self.can_load(&inserting) {
                    return Box::pin(self.load_results(inserting, found)).await;
                }
                loop {
                    let results = found.next().await?;
                    if results.is_empty() {
                        break;
                    }
                    let mut lookahead = Lookahead::default();
                    for (at, result) in results.iter().enumerate() {
                        self.prefetch_calls_of(insert, &inserting.rules, batch_at(&results, at))?;
                        self.look_ahead(&mut lookahead, results[at..].iter(), |_, row| row.clone());
                        self.insert_result(&mut inserting, result).await?;
                    }
                }
            }
        }

        let mut done = inserting.done;
        self.finish_returning(insert.returning.as_ref(), &mut done)
            .await?;
        Ok(done)
    }

    /// Computes and inserts the rows of a VALUES list, one after the other.
    async fn insert_values(
        &mut self,
        inserting: &mut InsertState<'_>,
        rows: &[Vec<Expression>],
    ) -> EvaluationResult<()> {
        let insert = inserting.insert;
        let mut lookahead = Lookahead::default();
        for (at, row) in rows.iter().enumerate() {
            let batch = batch_at(rows, at);
            self.prefetch_calls(
                &inserting.rules,
                batch.iter().flatten(),
                batch,
                |row, quiet| {
                    let value = |value| rehearsed(value, &*self.parameters, quiet);
                    row.iter().map(value).collect()
                },
            )?;
            self.look_ahead(&mut lookahead, rows[at..].iter(), |this, row| {
                let value = |value| foreseen(value, &*this.parameters, &this.context);
                row.iter().map(value).collect()
            });
            let values = self
                .computed(|context, parameters| row_of_values(insert, row, parameters, context))
                .await?;
            self.note_new_uuids(row.iter().map(Some), &values);
            self.insert_one(inserting, values).await?;
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// Whether nothing observes the single rows of an INSERT, and nobody else writes to its table.
    fn can_load(&self, inserting: &InsertState<'_>) -> bool {
        let InsertState { insert, rules, .. } = inserting;
        let table = insert.table.id;
        insert.on_conflict.is_none()
            && insert.returning.is_none()
            && insert.checks.is_empty()
            && rules.triggers.is_empty()
            && rules.partitions.is_none()
            && self.caller.is_none()
            && self.snapshot.is_none()
            && !table.is_temporary()
            && !self.schema.views.contains_key(&table)
            && self.transaction.locks().has_exclusive(table)
    }

    /// Inserts the results of a large query in batches, as COPY does.
    async fn load_results(
        &mut self,
        inserting: InsertState<'_>,
        mut found: RowBatches,
    ) -> EvaluationResult<WriteOutput> {
        let InsertState {
            insert,
            rules,
            mut done,
            ..
        } = inserting;
        self.load_for_lookups(&[rules.table.id]).await?;
        let was_empty = self.is_empty(&rules.table).await?;
        self.transaction.note_search(rules.table.id);
        // The rows would only pass through memory.
        let written = self.transaction.write_set_mut();
        if written.bulk().is_none()
            && written
                .tables()
                .iter()
                .all(|table| *table == rules.table.id)
        {
            self.transaction.spill()?;
        }
        let mut results = Vec::<Row>::new().into_iter();
        loop {
            if results.len() == 0 {
                results = found.next().await?.into_iter();
                self.prefetch_calls_of(insert, &rules, results.as_slice())?;
            }
            if results.len() == 0 {
                return Ok(done);
            }
            let mut rows = Vec::new();
            let completed = self.complete_batch(insert, &rules, &mut results, &mut rows);
            done.rows += rows.len() as u64;
            // An error of an earlier row comes first.
            self.add_batch(&rules, rows, was_empty, |_, error| error)
                .await?;
            completed?;
            self.spill_if_large().await?;
        }
    }

    /// Prepares the calls of a server's functions for results of the statement's query.
    fn prefetch_calls_of(&self, insert: &Insert, rules: &Rules, batch: &[Row]) -> Result<()> {
        let InsertSource::Query {
            results,
            computed,
            columns,
            ..
        } = &insert.source
        else {
            return Ok(());
        };
        let expressions = computed.iter().map(|(_, value)| value);
        self.prefetch_calls(rules, expressions, batch, |result, quiet| {
            let scope = RowScope {
                relation: *results,
                row: result,
                parameters: &self.parameters,
            };
            let value = |column: &InsertColumn| match column {
                InsertColumn::Default(default) => rehearsed(default, &scope, quiet),
                InsertColumn::Result(position) => {
                    match computed.iter().find(|own| own.0 == *position) {
                        Some((_, value)) => rehearsed(value, &scope, quiet),
                        None => result[*position].clone(),
                    }
                }
            };
            columns.iter().map(value).collect()
        })
    }

    /// Appends the rows for the next results. Defaults may make them much larger than these.
    fn complete_batch(
        &self,
        insert: &Insert,
        rules: &Rules,
        results: &mut impl Iterator<Item = Row>,
        rows: &mut Vec<Row>,
    ) -> Result<()> {
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(result) = results.next()
        {
            let mut row = row_of_result(&insert.source, &result, &self.parameters, &self.context)?;
            rules.generated.fill(None, &mut row, &self.context)?;
            bytes += row_bytes(&row);
            rows.push(row);
        }
        Ok(())
    }

    /// Inserts the row for a result of the statement's query.
    pub(super) async fn insert_result(
        &mut self,
        inserting: &mut InsertState<'_>,
        result: &[Value],
    ) -> EvaluationResult<()> {
        let source = &inserting.insert.source;
        let row = self
            .computed(|context, parameters| row_of_result(source, result, parameters, context))
            .await?;
        self.note_new_uuids((0..row.len()).map(|at| origin(source, at)), &row);
        self.insert_one(inserting, row).await
    }

    /// Inserts a complete row.
    async fn insert_one(
        &mut self,
        inserting: &mut InsertState<'_>,
        row: Row,
    ) -> EvaluationResult<()> {
        let InsertState {
            insert,
            rules,
            touched,
            done,
        } = inserting;

        // A view stores no rows, so its INSTEAD OF triggers take the row.
        if self.schema.views.contains_key(&insert.table.id) {
            return Box::pin(self.insert_into_view(insert, rules, row, done)).await;
        }

        // BEFORE triggers may change or skip the row, so policies are checked after them.
        let (target, mut row) = self.route(rules, row).await?;
        if !self.before_insert(&target, &mut row).await? {
            return Ok(());
        }
        let rules = &target.rules;
        let checks = &insert.checks[..];
        let named = (insert.relation, &*insert.table);
        if !checks.is_empty() {
            let whole = target.widen(Cow::Borrowed(&row));
            self.check_row((checks, CheckedRow::New), named, &whole)
                .await?;
        }

        let inserted = match &insert.on_conflict {
            None => Some((self.insert_row(rules, row).await?, false)),
            Some(conflict) => {
                self.insert_or(&target, insert, conflict, row, touched)
                    .await?
            }
        };
        self.spill_if_large().await?;

        // There is no row if ON CONFLICT has skipped it. An updated row has queued its AFTER
        // triggers already.
        if let Some((row, is_updated)) = inserted {
            if !is_updated {
                self.after_row(rules, RowEvent::insert(&row)).await?;
            }
            let mut row = target.widen(Cow::Owned(row)).into_owned();
            self.check_row((checks, CheckedRow::OfView), named, &row)
                .await?;
            done.rows += 1;
            let returning = insert.returning.as_ref();
            if returning.is_some() {
                // The value of `xmax`.
                row.push(Value::Int(is_updated.into()));
            }
            self.return_row(returning, insert.relation, &row, &[], done)
                .await?;
        }
        Ok(())
    }

    /// Passes a row to the INSTEAD OF triggers of a view.
    async fn insert_into_view(
        &mut self,
        insert: &Insert,
        rules: &Rules,
        mut row: Row,
        done: &mut WriteOutput,
    ) -> EvaluationResult<()> {
        if self.before_row(rules, None, Some(&mut row), &[]).await? {
            let checks = (&insert.checks[..], CheckedRow::OfView);
            self.check_row(checks, (insert.relation, &insert.table), &row)
                .await?;
            done.rows += 1;
            row.push(Value::Int(0));
            self.return_row(insert.returning.as_ref(), insert.relation, &row, &[], done)
                .await?;
        }
        Ok(())
    }

    /// Computes the complete rows of a VALUES list that has subqueries.
    async fn rows_by_query(
        &mut self,
        insert: &Insert,
        rows: &[Vec<Expression>],
    ) -> EvaluationResult<Vec<Row>> {
        let columns = insert.table.columns.iter().map(|column| {
            let ty = column.ty.clone();
            OutputColumn {
                name: column.name.clone(),
                ty,
                collation: Default::default(),
                origin: None,
                domain: None,
            }
        });
        let query = Query {
            with: insert.with.clone(),
            body: Body::Values(rows.to_vec()),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns: columns.collect(),
            locks: Vec::new(),
        };
        // Replicas recognize the plan's own query, and do not render it again.
        let query = match self.plan {
            Some(plan) if matches!(plan.statement, Statement::Insert(_)) => {
                plan.shared_query(&query)
            }
            _ => Arc::new(query),
        };
        let query = self.inline_locking_subqueries(query).await?;
        Ok(self.rows_of(query).await?.1)
    }
}

/// The expression that gives a column its value in each row of an INSERT's query, if there is only one.
fn origin(source: &InsertSource, column: usize) -> Option<&Expression> {
    let InsertSource::Query {
        query,
        computed,
        columns,
        ..
    } = source
    else {
        return None;
    };
    let position = match columns.get(column)? {
        InsertColumn::Default(expression) => return Some(expression),
        InsertColumn::Result(position) => *position,
    };
    match (computed.iter().find(|(at, _)| *at == position), &query.body) {
        (Some((_, expression)), _) => Some(expression),
        (None, Body::Select(select)) => select.projection.get(position),
        (None, _) => None,
    }
}

/// Builds a complete row from a result of an INSERT's query.
fn row_of_result(
    source: &InsertSource,
    result: &[Value],
    parameters: &[Value],
    context: &Context,
) -> Result<Row> {
    let InsertSource::Query {
        results,
        computed,
        columns,
        ..
    } = source
    else {
        return Ok(result.to_vec());
    };
    let mut result = Cow::Borrowed(result);
    let mut total = Total::default();
    for (position, expression) in computed {
        let scope = RowScope {
            relation: *results,
            row: &result,
            parameters,
        };
        result.to_mut()[*position] = total.evaluate(expression, &scope, context)?;
    }
    let scope = RowScope {
        relation: *results,
        row: &result,
        parameters,
    };
    let row = columns.iter().map(|column| match column {
        InsertColumn::Result(position) => Ok(result[*position].clone()),
        InsertColumn::Default(expression) => total.evaluate(expression, &scope, context),
    });
    row.collect()
}

/// Computes one row of a VALUES list.
pub(crate) fn row_of_values(
    insert: &Insert,
    row: &[Expression],
    parameters: &[Value],
    context: &Context,
) -> Result<Row> {
    let mut values = vec![Value::Null; row.len()];
    let mut total = Total::default();
    let is_last = |position: &usize| insert.defaults_last.contains(position);
    let first = (0..row.len()).filter(|position| !is_last(position));
    for position in first.chain(insert.defaults_last.iter().copied()) {
        values[position] = total.evaluate(&row[position], parameters, context)?;
    }
    Ok(values)
}

/// Returns the query of an INSERT … SELECT with the CTEs of the INSERT and of
/// the SELECT.
fn with_of(insert: &Insert, query: &Query) -> Arc<Query> {
    let mut query = query.clone();
    let mut with = insert.with.clone();
    with.append(&mut query.with);
    query.with = with;
    Arc::new(query)
}
