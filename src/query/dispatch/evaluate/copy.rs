//! COPY FROM STDIN: bulk inserts in an open transaction.
//!
//! If the table is empty, COPY locks all of it. It then only has to look up
//! referenced rows on a replica, and checks unique keys among the copied rows.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::vec::IntoIter;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_catalog::authors::Authors;
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::Event;
use pyql_copy::{InputRow, Origin};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{NoScope, RowScope, Total, holds};
use pyql_expression::expression::Expression;
use pyql_expression::query_builder::{from_table, plain};
use pyql_expression::{server, visit};
use pyql_parser::keywords::{CopyOnError, CopyVerbosity};
use pyql_plan::constraints::Rules;
use pyql_plan::constraints::lookup::lookup_any;
use pyql_plan::statement::CopyFrom;
use pyql_replication::transaction::ReadState;
use pyql_transaction::deferral::PendingChecks;
use pyql_transaction::error::{StatementError, cancelled};
use pyql_transaction::lock::Mode;
use pyql_transaction::prediction::Lookahead;
use pyql_types::id::TableId;
use pyql_types::{Array, Row, Type, Value, row_bytes};

use super::executor::{EvaluationResult, Interrupted, WriteExecutor};
use super::fired::AfterTriggerQueue;
use super::found::BATCH_BYTES;
use super::queries::CHILD;
use super::server_calls::rehearsed;
use super::target::TargetTable;
use super::triggers::RowEvent;

/// The state of a COPY.
pub struct CopyState {
    /// The statement.
    pub plan: Arc<CopyFrom>,
    /// The authors of the table's defaults, checks and triggers.
    pub authors: Authors,
    /// The number of rows inserted so far.
    pub rows: u64,
    /// The notices about skipped rows that the session has not taken yet.
    pub notices: Vec<String>,
    /// The number of rows that `ON_ERROR ignore` has skipped.
    skipped: u64,
    /// The tables or partitions that have received rows, each with whether it was empty when it
    /// was locked.
    empty: BTreeMap<TableId, bool>,
    /// The foreign keys to be checked when the COPY ends.
    pending: PendingChecks,
    /// The AFTER triggers to fire when the COPY ends.
    fired: AfterTriggerQueue,
}

/// The complete rows of a batch for one table or partition.
struct TableRows {
    rules: Arc<Rules>,
    rows: Vec<Row>,
    origins: Vec<Origin>,
}

impl CopyState {
    /// The state before the first row.
    pub fn new(plan: Arc<CopyFrom>, authors: Authors) -> CopyState {
        CopyState {
            plan,
            authors,
            rows: 0,
            notices: Vec::new(),
            skipped: 0,
            empty: BTreeMap::new(),
            pending: PendingChecks::default(),
            fired: AfterTriggerQueue::default(),
        }
    }

    /// The notice with the number of skipped rows, if there are any.
    pub fn skip_summary(&self) -> Option<String> {
        let rows = match self.skipped {
            0 => return None,
            1 => "1 row was".to_owned(),
            count => format!("{count} rows were"),
        };
        Some(format!("{rows} skipped due to data type incompatibility"))
    }

    /// The row with the values of a line, and NULL in the other columns.
    fn spread(&self, values: Row) -> Row {
        let mut row = vec![Value::Null; self.plan.table.columns.len()];
        for (position, value) in self.plan.columns.iter().zip(values) {
            row[*position] = value;
        }
        row
    }

    /// Adds the defaults to the values of a line. `None` if the WHERE condition is not true.
    fn complete(&self, values: Row, defaulted: &[usize], context: &Context) -> Result<Option<Row>> {
        let plan = &self.plan;
        let mut row = self.spread(values);
        let mut total = Total::default();
        for field in defaulted {
            if let Some(default) = &plan.field_defaults[*field] {
                row[plan.columns[*field]] = total.evaluate(default, &NoScope, context)?;
            }
        }
        for (position, default) in &plan.defaults {
            row[*position] = total.evaluate(default, &NoScope, context)?;
        }
        let Some((filter, relation)) = &plan.filter else {
            return Ok(Some(row));
        };
        let scope = RowScope {
            relation: *relation,
            row: &row,
            parameters: &[],
        };
        Ok(holds(filter, &scope, context)?.then_some(row))
    }

    /// Returns the first field that its type or domain refuses.
    fn refused_field(
        &self,
        rules: &Rules,
        sent: &InputRow,
        context: &Context,
    ) -> Result<Option<usize>> {
        let columns = &self.plan.columns;
        for (field, (value, column)) in sent.values.iter().zip(columns).enumerate() {
            let guard = rules.guards.iter().find(|(position, _)| position == column);
            if let Some((_, guard)) = guard
                && !sent.defaulted.contains(&field)
            {
                match guard.check(value, context) {
                    Ok(()) => {}
                    // Any other error comes from evaluating a constraint.
                    Err(error) if error.report().data_type.is_some() => return Ok(Some(field)),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok((sent.values.len() < columns.len()).then_some(sent.values.len()))
    }

    /// Lets a server read the values that only it understands, which have arrived unchecked.
    fn read_opaque_values(&self, sent: &mut [InputRow], context: &Context) -> Result<()> {
        let plan = &self.plan;
        let types = (0..plan.columns.len()).map(|field| (field, &plan.column_of(field).ty));
        let opaque: Vec<_> = types.filter(|(_, ty)| ty.opaque_part().is_some()).collect();
        if opaque.is_empty() {
            return Ok(());
        }
        let read = |rows: &mut [Row], types: &[(usize, &Type)]| {
            let read_all = || server::read_columns(rows, types, context);
            context.limits.run_long(read_all)
        };
        let mut rows: Vec<_> = sent.iter().map(|row| row.values.clone()).collect();
        match read(&mut rows, &opaque) {
            Ok(()) => {
                for (row, values) in sent.iter_mut().zip(rows) {
                    row.values = values;
                }
                return Ok(());
            }
            Err(error) if !error.is_of_input() => return Err(error),
            Err(_) => {}
        }

        // The server does not say which value it has refused.
        let skips = plan.options.on_error == CopyOnError::Ignore;
        for row in sent {
            for &(field, ty) in &opaque {
                match read(std::slice::from_mut(&mut row.values), &[(field, ty)]) {
                    Ok(()) => {}
                    Err(error) if skips && error.is_of_input() => row.values.truncate(field),
                    Err(error) => return Err(row.origin.locate_field(plan, field, error)),
                }
            }
        }
        Ok(())
    }

    fn calls_session(&self) -> bool {
        let mut all = self.plan.expressions();
        all.any(|expression| visit::any(expression, &mut Expression::is_session_call))
    }

    fn locate(&self, origin: &Origin, interrupted: Interrupted) -> Interrupted {
        interrupted.map_error(|error| origin.locate(&self.plan, error))
    }
}

impl WriteExecutor<'_> {
    /// Inserts the next rows. An error names the line that has caused it.
    pub fn copy_rows<'a>(
        &'a mut self,
        copying: &'a mut CopyState,
        mut rows: Vec<InputRow>,
    ) -> BoxFuture<'a, Result<(), StatementError>> {
        Box::pin(async move {
            copying.read_opaque_values(&mut rows, &self.context)?;
            let rules = self.rules_of_copy(copying)?;
            let defaults = &copying.plan.defaults;
            let expressions = defaults.iter().map(|(_, default)| default);
            self.prefetch_calls(&rules, expressions, &rows, |sent, quiet| {
                let mut row = copying.spread(sent.values.clone());
                for (position, default) in defaults {
                    row[*position] = rehearsed(default, &NoScope, quiet);
                }
                row
            })?;
            self.load_for_lookups(&[copying.plan.table.id]).await?;
            std::mem::swap(&mut self.pending, &mut copying.pending);
            std::mem::swap(&mut self.fired, &mut copying.fired);
            let mut rows = rows.into_iter();
            let mut taken = Ok(());
            while rows.len() > 0 && taken.is_ok() {
                taken = self.take_rows(copying, &mut rows).await;
            }
            std::mem::swap(&mut self.pending, &mut copying.pending);
            std::mem::swap(&mut self.fired, &mut copying.fired);
            taken.map_err(Interrupted::into_refused)
        })
    }

    /// Inserts a batch of the rows. Defaults may make them much larger than they were sent.
    async fn take_rows(
        &mut self,
        copying: &mut CopyState,
        sent: &mut IntoIter<InputRow>,
    ) -> EvaluationResult<()> {
        let table = copying.plan.table.clone();
        // The session has locked a partitioned table.
        if !table.includes_partitions() {
            self.was_empty(copying, &table).await?;
        }
        let rules = self.rules_of_copy(copying)?;
        let has_triggers = rules
            .partitions
            .as_ref()
            .is_some_and(|partitions| partitions.has_triggers);
        if has_triggers
            || !rules.triggers.is_empty()
            || rules.needs_session
            || copying.calls_session()
        {
            return Box::pin(self.take_each(copying, &rules, sent)).await;
        }
        let mut tables = BTreeMap::new();
        let completed = self.complete_rows(copying, &rules, sent, &mut tables).await;
        // An error of an earlier row comes first.
        for TableRows {
            rules,
            rows,
            origins,
        } in tables.into_values()
        {
            let was_empty = self.was_empty(copying, &rules.table).await?;
            copying.rows += rows.len() as u64;
            let plan = &*copying.plan;
            let locate = |position: usize, error| origins[position].locate(plan, error);
            self.add_batch(&rules, rows, was_empty, locate).await?;
        }
        completed?;
        self.transaction.note_schema(&self.schema);
        self.spill_if_large().await
    }

    /// Completes the next rows for tables without triggers, and sorts them by their partitions.
    async fn complete_rows(
        &mut self,
        copying: &mut CopyState,
        named: &Arc<Rules>,
        sent: &mut IntoIter<InputRow>,
        tables: &mut BTreeMap<TableId, TableRows>,
    ) -> EvaluationResult<()> {
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(input) = sent.next()
        {
            if self.skips(copying, named, &input).await? {
                continue;
            }
            let InputRow {
                values,
                defaulted,
                origin,
            } = input;
            let locate = |interrupted: Interrupted| copying.locate(&origin, interrupted);
            let row = copying.complete(values, &defaulted, &self.context);
            let Some(row) = row.map_err(|error| locate(error.into()))? else {
                continue;
            };
            let routed = self.route(named, row).await;
            let (TargetTable { rules, .. }, mut row) =
                routed.map_err(|error| locate(error.into()))?;
            let generated = self.generate(&rules, None, &mut row).await;
            generated.map_err(|error| locate(error.into()))?;

            bytes += row_bytes(&row);
            let table = tables.entry(rules.table.id).or_insert_with(|| TableRows {
                rules,
                rows: Vec::new(),
                origins: Vec::new(),
            });
            table.rows.push(row);
            table.origins.push(origin);
        }
        Ok(())
    }

    /// Whether `ON_ERROR ignore` skips a row, which is then counted.
    async fn skips(
        &mut self,
        copying: &mut CopyState,
        rules: &Rules,
        sent: &InputRow,
    ) -> Result<bool> {
        if copying.plan.options.on_error == CopyOnError::Stop {
            return Ok(false);
        }
        let refused = self.computed(|context, _| copying.refused_field(rules, sent, context));
        let refused = refused.await;
        let plan = &copying.plan;
        let Some(field) = refused.map_err(|error| sent.origin.locate(plan, error))? else {
            return Ok(false);
        };
        copying.skipped += 1;
        if plan.options.verbosity == CopyVerbosity::Verbose {
            copying.notices.push(sent.origin.skip_notice(plan, field));
        }
        Ok(true)
    }

    /// Inserts rows with at most one lookup for each unique index, unless there is a duplicate.
    /// `was_empty` tells that the table was empty when it was locked as a whole. `locate` completes
    /// the error of the row at a position.
    pub(super) async fn add_batch(
        &mut self,
        rules: &Arc<Rules>,
        rows: Vec<Row>,
        was_empty: bool,
        locate: impl Fn(usize, Error) -> Error + Send + Sync,
    ) -> EvaluationResult<()> {
        let are_new = was_empty && !rules.may_share_keys() || self.are_new(rules, &rows).await?;
        let mut lookahead = Lookahead::default();
        let mut rows = rows.into_iter();
        for position in 0_usize.. {
            let Some(row) = rows.next() else { break };
            if position.is_multiple_of(4096) && self.wait_limits.cancel.is_cancelled() {
                return Err(cancelled().into());
            }
            let added = if are_new {
                self.add_row(rules, row).await
            } else {
                let upcoming = once(&row).chain(rows.as_slice());
                self.look_ahead(&mut lookahead, upcoming, |_, row| row.clone());
                self.insert_row(rules, row).await.map(drop)
            };
            added.map_err(|interrupted| interrupted.map_error(|error| locate(position, error)))?;
        }
        Ok(())
    }

    /// Locks a table before its first rows. Returns whether it was empty then.
    async fn was_empty(
        &mut self,
        copying: &mut CopyState,
        table: &Arc<Table>,
    ) -> Result<bool, StatementError> {
        if let Some(empty) = copying.empty.get(&table.id) {
            return Ok(*empty);
        }
        let empty = self.lock_if_empty(table).await?;
        copying.empty.insert(table.id, empty);
        Ok(empty)
    }

    /// Returns the constraints of the COPY's table. Fails if the table was altered since the COPY
    /// began, because the cached rules are shared with other sessions.
    fn rules_of_copy(&self, copying: &CopyState) -> Result<Arc<Rules>> {
        let is_same = |table: &&Arc<Table>| {
            if copying.plan.table.includes_partitions() {
                table.with_partitions() == *copying.plan.table
            } else {
                **table == copying.plan.table
            }
        };
        match self.schema.table(copying.plan.table.id).filter(is_same) {
            Some(table) => self.rules(table),
            None => Err(StatementError::Replan.into_error()),
        }
    }

    /// Inserts rows one after the other, with their triggers.
    async fn take_each(
        &mut self,
        copying: &mut CopyState,
        rules: &Arc<Rules>,
        sent: &mut IntoIter<InputRow>,
    ) -> EvaluationResult<()> {
        self.begin_statement(rules, &[Event::Insert], &[]).await?;
        let mut lookahead = Lookahead::default();
        while let Some(input) = sent.next() {
            let upcoming = once(&input).chain(sent.as_slice());
            self.look_ahead(&mut lookahead, upcoming, |_, input| input.values.clone());
            if self.skips(copying, rules, &input).await? {
                continue;
            }
            let taken = self.take_one(copying, rules, &input).await;
            taken.map_err(|interrupted| copying.locate(&input.origin, interrupted))?;
            self.spill_if_large().await?;
        }
        self.transaction.note_schema(&self.schema);
        Ok(())
    }

    async fn take_one(
        &mut self,
        copying: &mut CopyState,
        rules: &Arc<Rules>,
        sent: &InputRow,
    ) -> EvaluationResult<()> {
        let row = self
            .computed(|context, _| copying.complete(sent.values.clone(), &sent.defaulted, context))
            .await?;
        let Some(row) = row else { return Ok(()) };
        let (target, mut row) = self.route(rules, row).await?;
        if self.before_insert(&target, &mut row).await? {
            let row = self.insert_row(&target.rules, row).await?;
            self.after_row(&target.rules, RowEvent::insert(&row))
                .await?;
            copying.rows += 1;
        }
        Ok(())
    }

    /// Locks the unique keys of rows and looks all of them up at once. Returns
    /// `true` if no replica has any of them. `false` means that each row has to
    /// be checked individually.
    async fn are_new(&mut self, rules: &Arc<Rules>, rows: &[Row]) -> EvaluationResult<bool> {
        let Some(positions) = rules.single_positions() else {
            return Ok(false);
        };
        let is_locked = self.transaction.locks().has_exclusive(rules.table.id);
        let unlocked = if is_locked { &[] } else { rows };
        for row in unlocked {
            // The error is reported when it is that row's turn.
            let Ok(keys) = rules.unique_keys(row) else {
                return Ok(false);
            };
            for key in keys {
                let table = rules.table.id;
                self.lock_key(table, key.lock, Mode::Update, ReadState::Fresh)
                    .await?;
            }
        }
        for position in positions {
            let ty = rules.table.columns[position].ty.without_modifier();
            let values = rows.iter().map(|row| row[position].clone());
            let values = values.filter(|value| !value.is_null()).collect();
            let array = Value::Array(Arc::new(Array::one_dimensional(ty, values)));
            let query = lookup_any(&rules.table, position)?;
            let found = self.committed(&rules.table, None, &query, &[array]).await?;
            if !found.1.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the foreign keys of all rows, and fires the queued AFTER triggers.
    pub fn copy_end<'a>(
        &'a mut self,
        copying: &'a mut CopyState,
    ) -> BoxFuture<'a, Result<(), StatementError>> {
        Box::pin(async move {
            self.pending = std::mem::take(&mut copying.pending);
            self.fired = std::mem::take(&mut copying.fired);
            let rules = self.rules_of_copy(copying)?;
            self.begin_statement(&rules, &[Event::Insert], &[]).await?;
            self.check_references()
                .await
                .map_err(Interrupted::into_refused)?;
            Ok(self.end_statement().await?)
        })
    }

    /// Locks the whole table if it is empty, and otherwise only locks it for
    /// writing rows. Returns whether it is empty.
    async fn lock_if_empty(&mut self, table: &Arc<Table>) -> Result<bool, StatementError> {
        if self.is_empty(table).await? && self.try_lock_whole_table(table.id).await? {
            // Another transaction may have inserted rows before the lock was
            // granted.
            return self.is_empty(table).await;
        }
        self.lock_table(table.id, Mode::Intent).await?;
        Ok(false)
    }

    pub(super) async fn is_empty(&mut self, table: &Arc<Table>) -> Result<bool, StatementError> {
        if self.transaction.write_set().is_truncated(table.id) {
            return Ok(self.transaction.write_set().count_rows(table.id)? == 0);
        }
        let one = Expression::constant(Value::Int(1), Type::Int4);
        let select = plain(vec![one], vec![from_table(table, CHILD)], None);
        // Rows that were committed after the transaction's snapshot count as
        // well.
        Ok(self.first_now(select).await?.is_none())
    }
}
