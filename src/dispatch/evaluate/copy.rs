//! COPY FROM STDIN: bulk inserts in an open transaction.
//!
//! If the table is empty, COPY claims all of it. It then only has to look up
//! referenced rows on a replica, and checks unique keys among the copied rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::authors::Authors;
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::Event;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{NoScope, RowScope, Total, holds};
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_expression::visit;
use pyql_leader::claim::Mode;
use pyql_leader::deferral::Pending;
use pyql_leader::refused::{Refused, cancelled};
use pyql_leader::transaction::ReadState;
use pyql_planner::constraints::Rules;
use pyql_planner::constraints::lookup::lookup_any;
use pyql_planner::evaluation::{from_table, plain};
use pyql_types::id::TableId;
use pyql_types::{Array, Row, Type, Value, row_bytes};

use super::evaluator::{Attempt, Evaluator, Interrupted};
use super::fired::Fired;
use super::found::PORTION_BYTES;
use super::queries::CHILD;
use super::target::Target;
use super::triggers::RowEvent;

/// The state of a COPY.
pub struct Copying {
    /// Those who have written the defaults, checks and triggers of the table.
    pub authors: Authors,
    pub table: Arc<Table>,
    pub columns: Vec<usize>,
    pub filter: Option<Box<(Expression, RelationId)>>,
    pub defaults: Vec<(usize, Expression)>,
    /// The table or its partitions that have got rows, each with whether it had none when it was
    /// claimed.
    pub empty: BTreeMap<TableId, bool>,
    pub rows: u64,
    /// The foreign keys to be checked when the COPY ends.
    pub pending: Pending,
    pub fired: Fired,
}

impl Copying {
    /// Adds the defaults to the values of a line. `None` if the WHERE condition is not true.
    fn complete(&self, values: Row, context: &Context) -> Result<Option<Row>> {
        let mut row = vec![Value::Null; self.table.columns.len()];
        for (place, value) in self.columns.iter().zip(values) {
            row[*place] = value;
        }
        let mut total = Total::default();
        for (place, default) in &self.defaults {
            row[*place] = total.evaluate(default, &NoScope, context)?;
        }
        let Some((filter, relation)) = self.filter.as_deref() else {
            return Ok(Some(row));
        };
        let scope = RowScope {
            relation: *relation,
            row: &row,
            parameters: &[],
        };
        Ok(holds(filter, &scope, context)?.then_some(row))
    }

    fn calls_session(&self) -> bool {
        let mut all = self
            .defaults
            .iter()
            .map(|it| &it.1)
            .chain(self.filter.as_deref().map(|it| &it.0));
        all.any(|it| visit::any(it, &mut Expression::is_session_call))
    }
}

impl Evaluator<'_> {
    /// Inserts the next rows. Each has the values of the COPY's columns in
    /// order.
    pub async fn copy_rows(
        &mut self,
        copying: &mut Copying,
        rows: Vec<Row>,
    ) -> Result<(), Refused> {
        self.load_converted_tables(&[copying.table.id]).await?;
        std::mem::swap(&mut self.pending, &mut copying.pending);
        std::mem::swap(&mut self.fired, &mut copying.fired);
        let mut rows = rows.into_iter();
        let mut taken = Ok(());
        while rows.len() > 0 && taken.is_ok() {
            taken = self.take_rows(copying, &mut rows).await;
        }
        std::mem::swap(&mut self.pending, &mut copying.pending);
        std::mem::swap(&mut self.fired, &mut copying.fired);
        taken
    }

    /// Inserts a portion of the rows. Defaults may make them much larger than they were sent.
    async fn take_rows(
        &mut self,
        copying: &mut Copying,
        sent: &mut impl Iterator<Item = Row>,
    ) -> Result<(), Refused> {
        let table = copying.table.clone();
        // The session has claimed a partitioned table.
        if !table.includes_partitions() {
            self.was_empty(copying, &table).await?;
        }
        let rules = self.rules_of_copy(copying)?;
        let has_triggers = rules.partitions.as_ref().is_some_and(|it| it.has_triggers);
        if has_triggers
            || !rules.triggers.is_empty()
            || rules.needs_session
            || copying.calls_session()
        {
            let taken = Box::pin(self.take_each(copying, &rules, sent)).await;
            return taken.map_err(Interrupted::into_refused);
        }
        let mut tables = BTreeMap::new();
        let mut bytes = 0;
        while bytes < PORTION_BYTES
            && let Some(row) = sent.next()
        {
            let Some(row) = copying.complete(row, &self.context)? else {
                continue;
            };
            let (Target { rules, .. }, mut row) = self.route(&rules, row).await?;
            self.generate(&rules, &mut row).await?;
            bytes += row_bytes(&row);
            let (_, rows) = tables.entry(rules.table.id).or_insert((rules, Vec::new()));
            rows.push(row);
        }
        for (rules, rows) in tables.into_values() {
            self.add_rows(copying, rules, rows).await?;
        }
        self.transaction.note_schema(&self.schema);
        self.spill_if_large()
            .await
            .map_err(Interrupted::into_refused)
    }

    /// Inserts complete rows into a table without triggers.
    async fn add_rows(
        &mut self,
        copying: &mut Copying,
        rules: Arc<Rules>,
        rows: Vec<Row>,
    ) -> Result<(), Refused> {
        let empty = self.was_empty(copying, &rules.table).await? && !rules.may_share_keys();
        let new = empty
            || self
                .are_new(&rules, &rows)
                .await
                .map_err(Interrupted::into_refused)?;
        for row in rows {
            copying.rows += 1;
            let line = copying.rows;
            let inserted = if new {
                self.add_row(&rules, row).await
            } else {
                self.insert_row(&rules, row).await.map(|_| ())
            };
            inserted.map_err(Interrupted::into_refused)?;
            if line.is_multiple_of(4096) && self.wait_limits.cancel.is_cancelled() {
                return Err(cancelled().into());
            }
        }
        Ok(())
    }

    /// Claims a table before its first rows. Returns whether it was empty then.
    async fn was_empty(
        &mut self,
        copying: &mut Copying,
        table: &Arc<Table>,
    ) -> Result<bool, Refused> {
        if let Some(empty) = copying.empty.get(&table.id) {
            return Ok(*empty);
        }
        let empty = self.claim_empty(table).await?;
        copying.empty.insert(table.id, empty);
        Ok(empty)
    }

    /// Fails if the table was altered since the COPY began. Its rules are shared with other sessions.
    fn rules_of_copy(&self, copying: &Copying) -> Result<Arc<Rules>> {
        let is_same = |table: &&Arc<Table>| {
            if copying.table.includes_partitions() {
                table.with_partitions() == *copying.table
            } else {
                **table == copying.table
            }
        };
        match self.schema.table(copying.table.id).filter(is_same) {
            Some(table) => self.rules(table),
            None => Err(Refused::Replan.into_error()),
        }
    }

    /// Inserts rows one after the other, with their triggers.
    async fn take_each(
        &mut self,
        copying: &mut Copying,
        rules: &Arc<Rules>,
        sent: &mut impl Iterator<Item = Row>,
    ) -> Attempt<()> {
        self.begin_statement(rules, &[Event::Insert], &[]).await?;
        for values in sent {
            let row = self
                .computed(|context, _| copying.complete(values.clone(), context))
                .await?;
            let Some(row) = row else { continue };
            let (target, mut row) = self.route(rules, row).await?;
            if self.before_insert(&target, &mut row).await? {
                let row = self.insert_row(&target.rules, row).await?;
                self.after_row(&target.rules, RowEvent::insert(&row))
                    .await?;
                self.spill_if_large().await?;
                copying.rows += 1;
            }
        }
        self.transaction.note_schema(&self.schema);
        Ok(())
    }

    /// Claims the unique keys of rows and looks all of them up at once. Returns
    /// `true` if no replica has any of them. `false` means that each row has to
    /// be checked individually.
    async fn are_new(&mut self, rules: &Arc<Rules>, rows: &[Row]) -> Attempt<bool> {
        let Some(places) = rules.single_places() else {
            return Ok(false);
        };
        for row in rows {
            for key in rules.unique_keys(row)? {
                let table = rules.table.id;
                self.claim_key(table, key.claim, Mode::Update, ReadState::Fresh)
                    .await?;
            }
        }
        for place in places {
            let ty = rules.table.columns[place].ty.without_modifier();
            let values = rows.iter().map(|row| row[place].clone());
            let values = values.filter(|value| !value.is_null()).collect();
            let array = Value::Array(Arc::new(Array::one_dimensional(ty, values)));
            let query = lookup_any(&rules.table, place)?;
            let found = self.committed(&rules.table, &query, &[array]).await?;
            if !found.1.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the foreign keys of all rows, and fires the triggers that wait.
    pub async fn copy_end(&mut self, copying: &mut Copying) -> Result<(), Refused> {
        self.pending = std::mem::take(&mut copying.pending);
        self.fired = std::mem::take(&mut copying.fired);
        let rules = self.rules_of_copy(copying)?;
        self.begin_statement(&rules, &[Event::Insert], &[]).await?;
        self.check_references()
            .await
            .map_err(Interrupted::into_refused)?;
        Ok(self.end_statement().await?)
    }

    /// Claims the whole table if it is empty, and otherwise only claims it for
    /// writing rows. Returns whether it is empty.
    async fn claim_empty(&mut self, table: &Arc<Table>) -> Result<bool, Refused> {
        if self.is_empty(table).await? && self.claim_unused(table.id).await? {
            // Another transaction may have inserted rows before the claim was
            // granted.
            return self.is_empty(table).await;
        }
        self.claim_table(table.id, Mode::Intent).await?;
        Ok(false)
    }

    async fn is_empty(&mut self, table: &Arc<Table>) -> Result<bool, Refused> {
        if self.transaction.written.is_truncated(table.id) {
            return Ok(self.transaction.written.count_rows(table.id)? == 0);
        }
        let one = Expression::constant(Value::Int(1), Type::Int4);
        let select = plain(vec![one], vec![from_table(table, CHILD)], None);
        // Rows that were committed after the transaction's snapshot count as
        // well.
        Ok(self.first_now(select).await?.is_none())
    }
}
