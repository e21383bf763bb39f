//! The triggers of a table, ready to be fired.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::Table;
use pyql_catalog::stored_sql::StoredSql;
use pyql_catalog::trigger::{Event, Trigger};
use pyql_expression::binding::{self, Binding};
use pyql_expression::expression::Expression;
use pyql_expression::visit;
use pyql_types::{Row, Type, Value};

use crate::routine_effects::RoutineEffects;

/// An enabled trigger.
pub struct EnabledTrigger {
    /// The definition, with its timing and events.
    pub trigger: Arc<Trigger>,
    /// The table whose changes fire the trigger.
    pub table: Arc<Table>,
    /// The type of OLD and NEW.
    pub row_type: Type,
    /// The trigger's function; `None` if it is built in.
    pub routine: Option<Arc<Routine>>,
    /// Whether the trigger can run only in a session, for example because it runs statements.
    pub needs_session: bool,
    /// The WHEN condition, over [`binding::OLD`] and [`binding::NEW`].
    pub condition: Option<Expression>,
    /// Whether the condition calls a routine.
    pub condition_calls: bool,
    /// The positions of the columns whose assignment fires the trigger. Empty if any does.
    watched: Vec<usize>,
}

impl EnabledTrigger {
    /// The enabled triggers of a table, in the order in which they fire.
    pub(super) fn all(
        table: &Arc<Table>,
        binding: &Binding<'_>,
    ) -> Result<Vec<Arc<EnabledTrigger>>> {
        let schema = binding.schema;
        let armed = |trigger: &Arc<Trigger>| {
            let routine = schema.routines.get(&trigger.routine);
            let row_type = match table.row_type() {
                Some(row_type) if routine.is_some() || trigger.calls_built_in() => row_type,
                _ => return Err(Error::internal("a trigger without a function")),
            };
            let text = trigger.condition.as_ref();
            Ok(Arc::new(EnabledTrigger {
                trigger: trigger.clone(),
                table: table.clone(),
                row_type,
                routine: routine.cloned(),
                needs_session: routine
                    .is_some_and(|routine| RoutineEffects::of(routine, schema).needs_session),
                condition: text
                    .map(|condition| binding::trigger_condition(condition, table, binding))
                    .transpose()?,
                condition_calls: text.is_some_and(StoredSql::has_calls),
                watched: watched(trigger, table, binding)?,
            }))
        };
        schema
            .triggers_of(table.id)
            .iter()
            .filter(|trigger| trigger.is_enabled())
            .map(armed)
            .collect()
    }

    /// Whether the trigger fires for an event. `set` has the positions of the columns that an
    /// UPDATE names.
    pub fn fires(&self, event: Event, set: &[usize]) -> bool {
        let is_named = |position: &usize| self.watched.contains(position);
        let is_set = |name: &str| {
            set.iter()
                .any(|position| self.table.columns[*position].name == name)
        };
        self.trigger.events.contains(&event)
            && (event != Event::Update || self.trigger.acts_on_update(is_set))
            && (event != Event::Update || self.watched.is_empty() || set.iter().any(is_named))
    }

    /// The value of NEW or OLD.
    pub fn record(&self, row: Option<&Row>) -> Value {
        row.map_or(Value::Null, |row| {
            Value::Record(
                self.table
                    .visible()
                    .map(|(position, _)| row[position].clone())
                    .collect(),
            )
        })
    }

    /// The value of NEW. A routine that runs before the row sees no generated values, since they
    /// are computed after it.
    pub fn new_record(&self, row: Option<&Row>) -> Value {
        let (Some(row), true) = (row, self.trigger.is_before && self.routine.is_some()) else {
            return self.record(row);
        };
        let fields = self
            .table
            .visible()
            .map(|(position, column)| match column.generated {
                Some(_) => Value::Null,
                None => row[position].clone(),
            });
        Value::Record(fields.collect())
    }

    /// The value of NEW or OLD for a row of a partition, whose columns may have another order.
    pub fn record_of(&self, partition: &Table, row: &Row) -> Value {
        let positions = self
            .table
            .visible()
            .filter_map(|column| partition.column_named(&column.1.name));
        Value::Record(
            positions
                .map(|(position, _)| row[position].clone())
                .collect(),
        )
    }

    /// Writes the fields that the routine has returned to a row.
    pub fn take_record(&self, fields: &[Value], row: &mut Row) {
        for ((position, _), value) in self.table.visible().zip(fields) {
            row[position] = value.clone();
        }
    }
}

/// The positions of the columns of UPDATE OF, and of those that may change a generated one of them.
fn watched(trigger: &Trigger, table: &Arc<Table>, binding: &Binding<'_>) -> Result<Vec<usize>> {
    let may_change_any = |other: &Arc<Trigger>| {
        other.is_before && other.is_for_rows && other.events.contains(&Event::Update)
    };
    let mut watched = Vec::new();
    for position in trigger.columns.iter().filter_map(|id| table.position(*id)) {
        watched.push(position);
        let Some(text) = &table.columns[position].generated else {
            continue;
        };
        if binding
            .schema
            .triggers_of(table.id)
            .iter()
            .any(may_change_any)
        {
            return Ok(Vec::new());
        }
        let (value, _) = binding::table_expression(text, table, binding)?;
        visit::columns(&value, &mut |_, input| watched.push(input));
    }
    Ok(watched)
}
