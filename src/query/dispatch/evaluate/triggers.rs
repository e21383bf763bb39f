//! Fires triggers, in PostgreSQL's order: those BEFORE the statement, those BEFORE each row as
//! it is written, then those AFTER the rows and AFTER the statement.
//!
//! Their routines run here, once. What they write becomes part of the transaction, so replicas
//! only ever get rows.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_catalog::generated::ASSIGNING_TRIGGER;
use pyql_catalog::trigger::{Event, SET_TIME, SUPPRESS_REDUNDANT};
use pyql_expression::binding::{NEW, OLD};
use pyql_expression::context::Context;
use pyql_expression::evaluate::holds;
use pyql_expression::function::search::trigger::update_vector;
use pyql_expression::invocation::{Firing, Invocation};
use pyql_plan::constraints::Rules;
use pyql_plan::constraints::triggers::EnabledTrigger;
use pyql_replication::transaction::ReadState;
use pyql_transaction::lock::{LockKey, Mode};
use pyql_transaction::prediction::Lookahead;
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;
use pyql_types::{Array, Row, Type, Value, cast, row_bytes};

use super::executor::{EvaluationResult, WriteExecutor};
use super::fired::QueuedTrigger;
use super::scope::WriteScope;
use super::upcoming::flattened;

/// The change of one row for triggers. An insert has no old row, and a delete no new one.
#[derive(Clone, Copy)]
pub(super) struct RowEvent<'a> {
    pub(super) old: Option<&'a Row>,
    pub(super) new: Option<&'a Row>,
    /// The positions of the columns that an UPDATE names.
    pub(super) set: &'a [usize],
}

impl<'a> RowEvent<'a> {
    pub(super) fn insert(row: &'a Row) -> RowEvent<'a> {
        RowEvent {
            old: None,
            new: Some(row),
            set: &[],
        }
    }

    fn event(self) -> Event {
        match (self.old, self.new) {
            (None, _) => Event::Insert,
            (_, None) => Event::Delete,
            _ => Event::Update,
        }
    }
}

impl WriteExecutor<'_> {
    /// Whether each row must be written before the next is computed, because routines may read the
    /// table.
    pub(super) fn is_stepwise(&self, rules: &Rules) -> bool {
        self.caller.is_some() || !rules.triggers.is_empty()
    }

    /// Fires the triggers BEFORE a statement, and queues those AFTER it. Each fires only once,
    /// however often foreign keys lead to its table.
    pub(super) async fn begin_statement(
        &mut self,
        rules: &Rules,
        events: &[Event],
        set: &[usize],
    ) -> Result<()> {
        if rules.triggers.is_empty() {
            return Ok(());
        }
        let later = self.fired.statements.len();
        for &event in events {
            if self.fired.begun.contains(&(rules.table.id, event)) {
                continue;
            }
            self.fired.begun.push((rules.table.id, event));
            let mut after = Vec::new();
            for armed in rules
                .triggers
                .iter()
                .filter(|trigger| !trigger.trigger.is_for_rows && trigger.fires(event, set))
            {
                match self.due(armed, event, (None, None)).await? {
                    Some(due) if armed.trigger.is_before => drop(self.fire(due, Vec::new()).await?),
                    due => after.extend(due),
                }
            }
            self.fired.statements.splice(later..later, after);
        }
        Ok(())
    }

    /// Fires the triggers BEFORE a row, which may change the new one. Returns `false` if the row
    /// is to be skipped.
    pub(super) async fn before_row(
        &mut self,
        rules: &Rules,
        old: Option<&Row>,
        mut new: Option<&mut Row>,
        set: &[usize],
    ) -> Result<bool> {
        let event = RowEvent {
            old,
            new: new.as_deref(),
            set,
        }
        .event();
        for armed in for_rows(rules, true, event, set) {
            let Some(due) = self.due(armed, event, (old, new.as_deref())).await? else {
                continue;
            };
            match (self.fire(due, Vec::new()).await?, &mut new) {
                (Value::Record(fields), Some(new)) => {
                    let kept = assigned_times(armed, new, set);
                    armed.take_record(&fields, new);
                    for (position, time) in kept {
                        new[position] = time;
                    }
                }
                (Value::Record(_), None) => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Locks an existing row and fires the BEFORE triggers for its change. Returns `false` if the
    /// row is to be skipped.
    pub(super) async fn before_change(
        &mut self,
        rules: &Rules,
        (old, new): (&Row, Option<&mut Row>),
        set: &[usize],
        read_state: ReadState,
    ) -> EvaluationResult<bool> {
        let table = rules.table.id;
        let key = rules.key_of(old);
        let verb = if new.is_some() { "updated" } else { "deleted" };
        let lock = LockKey::primary(table, &key);
        self.lock_key(table, lock, Mode::NoKeyUpdate, read_state)
            .await?;
        if !self.before_row(rules, Some(old), new, set).await? {
            return Ok(false);
        }
        let write_set = self.transaction.write_set();
        let is_outdated = self.has_called
            && match write_set.row_with(table, lock, Some(&key))? {
                Some(now) => row_hash(&now) != row_hash(old),
                None => table.is_temporary() || write_set.has_written(table, &key)?,
            };
        if is_outdated {
            let message = format!(
                "tuple to be {verb} was already modified by an operation triggered by the current command"
            );
            let hint = "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.";
            return Err(
                Error::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message)
                    .hint(hint)
                    .into(),
            );
        }
        Ok(true)
    }

    /// Queues the triggers AFTER a row that was written.
    pub(super) async fn after_row(&mut self, rules: &Rules, change: RowEvent<'_>) -> Result<()> {
        let event = change.event();
        let mut own = rules.triggers.iter();
        let own = own.find(|armed| {
            armed.trigger.options.has_transition_tables() && armed.fires(event, change.set)
        });
        if let Some(armed) = own {
            self.note_transition((armed, event), change, |row| armed.record(Some(row)))?;
        }
        if let Some((armed, event)) = self.ancestor_transition_trigger(rules.table.id, event) {
            self.note_transition((&armed, event), change, |row| {
                armed.record_of(&rules.table, row)
            })?;
        }
        for armed in for_rows(rules, false, event, change.set) {
            if let Some(due) = self.due(armed, event, (change.old, change.new)).await? {
                let rows = change.old.into_iter().chain(change.new);
                self.fired.bytes +=
                    size_of::<QueuedTrigger>() + rows.map(|row| row_bytes(row)).sum::<usize>();
                self.context.limits.check_collected(self.fired.bytes)?;
                self.fired.rows.push(due);
            }
        }
        Ok(())
    }

    /// Finds a queued trigger on an ancestor of a partition whose transition tables collect the
    /// partition's rows, and its event.
    fn ancestor_transition_trigger(
        &self,
        partition: TableId,
        event: Event,
    ) -> Option<(Arc<EnabledTrigger>, Event)> {
        let event = if self.fired.is_moving {
            Event::Update
        } else {
            event
        };
        let found = self.fired.statements.iter().find(|due| {
            due.event == event
                && due.armed.trigger.options.has_transition_tables()
                && self
                    .schema
                    .ancestry(partition)
                    .into_iter()
                    .skip(1)
                    .any(|ancestor| ancestor == due.armed.table.id)
        });
        found.map(|due| (due.armed.clone(), event))
    }

    /// Adds a change to the transition tables of a trigger's table.
    fn note_transition(
        &mut self,
        (armed, event): (&EnabledTrigger, Event),
        change: RowEvent<'_>,
        record: impl Fn(&Row) -> Value,
    ) -> Result<()> {
        let tables = self.fired.transitions.entry((armed.table.id, event));
        for (table, row) in tables.or_default().iter_mut().zip([change.old, change.new]) {
            table.extend(row.map(&record));
            self.fired.bytes += row.map_or(0, |row| row_bytes(row));
        }
        self.context.limits.check_collected(self.fired.bytes)
    }

    /// Fires the queued triggers, after the statement's foreign keys were checked.
    pub(super) async fn end_statement(&mut self) -> Result<()> {
        let fired = std::mem::take(&mut self.fired);
        let mut tables = BTreeMap::new();
        let mut transitions = fired.transitions;
        let mut lookahead = Lookahead::default();
        let mut queue = fired.rows;
        queue.extend(fired.statements);
        let mut queue = queue.into_iter();
        while let Some(due) = queue.next() {
            let upcoming = once(&due).chain(queue.as_slice());
            self.look_ahead(&mut lookahead, upcoming, |_, due| {
                flattened([&due.old, &due.new])
            });
            let armed = due.armed.clone();
            let mut named = Vec::new();
            let key = (armed.table.id, due.event);
            let options = &armed.trigger.options;
            if options.has_transition_tables() {
                let arrays = tables.entry(key).or_insert_with(|| {
                    let rows = transitions.remove(&key).unwrap_or_default();
                    rows.map(|rows| {
                        Value::Array(Arc::new(Array::one_dimensional(
                            armed.row_type.clone(),
                            rows,
                        )))
                    })
                });
                let pairs = options.transition_tables().into_iter().zip(arrays.iter());
                named.extend(
                    pairs.filter_map(|(name, rows)| Some((name?.to_owned(), rows.clone()))),
                );
            }
            self.fire(due, named).await?;
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// Prepares the call of a trigger. `None` if it is disabled in this session or its condition
    /// is not true.
    async fn due(
        &mut self,
        armed: &Arc<EnabledTrigger>,
        event: Event,
        (old, new): (Option<&Row>, Option<&Row>),
    ) -> Result<Option<QueuedTrigger>> {
        if !armed
            .trigger
            .is_enabled_for(self.context.calling.is_replica)
        {
            return Ok(None);
        }
        // MySQL's ON UPDATE CURRENT_TIMESTAMP ignores the actions of foreign keys.
        if self.fired.follows_key && armed.trigger.name == ASSIGNING_TRIGGER {
            return Ok(None);
        }
        if let Some(condition) = &armed.condition {
            let relations =
                [(OLD, old), (NEW, new)].map(|(id, row)| (id, row.map_or(&[][..], Vec::as_slice)));
            let scope = WriteScope {
                relations: &relations,
                others: &[],
                parameters: &[],
            };
            let is_true = if armed.condition_calls {
                Box::pin(self.computed(|context, _| holds(condition, &scope, context))).await?
            } else {
                holds(condition, &scope, &self.context)?
            };
            if !is_true {
                return Ok(None);
            }
        }
        Ok(Some(QueuedTrigger {
            armed: armed.clone(),
            event,
            old: armed.record(old),
            new: armed.new_record(new),
        }))
    }

    async fn fire(
        &mut self,
        QueuedTrigger {
            armed,
            event,
            old,
            new,
        }: QueuedTrigger,
        tables: Vec<(String, Value)>,
    ) -> Result<Value> {
        let firing = Firing {
            trigger: armed.trigger.clone(),
            table: armed.table.clone(),
            event,
            old,
            new,
            tables,
            is_as_owner: self.fired.follows_key,
        };

        // A built-in trigger has no routine to interpret.
        let Some(routine) = armed.routine.clone() else {
            return match armed.trigger.routine {
                SET_TIME => with_time(&firing, &self.context),
                SUPPRESS_REDUNDANT => unless_redundant(firing),
                _ => self
                    .context
                    .limits
                    .run(|| update_vector(&firing, &self.context)),
            };
        };

        let invocation = Invocation {
            collation: Collation::Default,
            routine,
            arguments: Vec::new(),
            result: armed.row_type.clone(),
            firing: Some(firing),
        };

        // A deferred trigger is kept by the session, which calls it at COMMIT.
        if self
            .transaction
            .constraints()
            .modes()
            .is_trigger_deferred(&armed.trigger)
        {
            let elsewhere = || Error::unsupported("a deferred trigger at this place");
            let caller = self.caller.as_mut().ok_or_else(elsewhere)?;
            return caller.defer(invocation).map(|()| Value::Null);
        }

        // Only a routine that runs statements or sends notices needs the session.
        if armed.needs_session {
            Ok(Box::pin(self.call(&invocation))
                .await?
                .pop()
                .unwrap_or(Value::Null))
        } else {
            self.context.run_alone(&invocation)
        }
    }
}

/// The values that a trigger must leave alone, with their positions. MySQL's ON UPDATE CURRENT_TIMESTAMP
/// spares a column that the statement assigns, which the function of its trigger cannot see.
fn assigned_times(armed: &EnabledTrigger, row: &Row, set: &[usize]) -> Vec<(usize, Value)> {
    if armed.trigger.name != ASSIGNING_TRIGGER {
        return Vec::new();
    }
    let is_time = |position: &usize| {
        let ty = &armed.table.columns[*position].ty;
        matches!(ty, Type::Timestamp(_) | Type::Timestamptz(_))
    };
    let times = set.iter().copied().filter(is_time);
    times
        .map(|position| (position, row[position].clone()))
        .collect()
}

/// `suppress_redundant_updates_trigger()`: returns the new row, or NULL if it equals the old one.
fn unless_redundant(firing: Firing) -> Result<Value> {
    if !(firing.trigger.is_before && firing.trigger.is_for_rows && firing.event == Event::Update) {
        let message =
            "suppress_redundant_updates_trigger: must be called before update for each row";
        return Err(Error::new(SqlState::TRIGGER_PROTOCOL_VIOLATED, message));
    }
    let [old, new] = [&firing.old, &firing.new].map(|row| row_hash(std::slice::from_ref(row)));
    Ok(if old == new { Value::Null } else { firing.new })
}

/// `moddatetime(column)`: returns the new row with the time of the transaction in that column.
fn with_time(firing: &Firing, context: &Context) -> Result<Value> {
    let Firing {
        trigger,
        table,
        event,
        new,
        ..
    } = firing;
    let (Value::Record(fields), [name], true, Event::Update) =
        (new, &trigger.arguments[..], trigger.is_before, event)
    else {
        let message = "moddatetime must be fired BEFORE UPDATE for each row, with one argument";
        return Err(Error::new(SqlState::TRIGGER_PROTOCOL_VIOLATED, message));
    };
    let refused = |message| Err(Error::new(SqlState(*b"09000"), message));
    let mut columns = table.visible().map(|entry| entry.1).enumerate();
    let Some((position, column)) = columns.find(|entry| entry.1.name == *name) else {
        return refused(format!("\"{}\" has no attribute \"{name}\"", table.name));
    };
    if !matches!(column.ty, Type::Timestamp(_) | Type::Timestamptz(_)) {
        return refused(format!(
            "attribute \"{name}\" of \"{}\" must be type TIMESTAMP or TIMESTAMPTZ",
            table.name
        ));
    }
    let now = Value::Timestamptz(context.transaction_time);
    let mut fields = fields.to_vec();
    fields[position] = cast::cast(
        &now,
        &Type::Timestamptz(None),
        &column.ty,
        false,
        context.io(),
    )?;
    Ok(Value::Record(fields.into()))
}

fn for_rows<'r>(
    rules: &'r Rules,
    is_before: bool,
    event: Event,
    set: &'r [usize],
) -> impl Iterator<Item = &'r Arc<EnabledTrigger>> {
    rules.triggers.iter().filter(move |trigger| {
        trigger.trigger.is_for_rows
            && trigger.trigger.is_before == is_before
            && trigger.fires(event, set)
    })
}
