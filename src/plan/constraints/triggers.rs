//! The triggers of a table, ready to be fired.

use std::sync::Arc;

use crate::catalog::routine::{Routine, has_calls};
use crate::catalog::schema::Table;
use crate::catalog::trigger::{Event, Trigger};
use crate::error::{Error, Result};
use crate::plan::bind::{self, Binding};
use crate::plan::expression::Expression;
use crate::plan::reach::Reach;
use crate::types::{Row, Type, Value};

/// An enabled trigger.
pub struct Armed {
    pub trigger: Arc<Trigger>,
    pub table: Arc<Table>,
    pub row_type: Type,
    /// `None` if the function is built in.
    pub routine: Option<Arc<Routine>>,
    pub needs_session: bool,
    /// That of WHEN, over [`bind::OLD`] and [`bind::NEW`].
    pub condition: Option<Expression>,
    /// Whether the condition calls a routine.
    pub condition_calls: bool,
}

impl Armed {
    /// Those of a table, in the order in which they fire.
    pub(super) fn all(table: &Arc<Table>, binding: &Binding<'_>) -> Result<Vec<Arc<Armed>>> {
        let schema = binding.schema;
        let armed = |trigger: &Arc<Trigger>| {
            let routine = schema.routines.get(&trigger.routine);
            let row_type = (table.row_type())
                .filter(|_| routine.is_some() || trigger.calls_built_in())
                .ok_or_else(|| Error::internal("a trigger without a function"))?;
            let text = trigger.condition.as_deref();
            Ok(Arc::new(Armed {
                trigger: trigger.clone(),
                table: table.clone(),
                row_type,
                routine: routine.cloned(),
                needs_session: routine.is_some_and(|it| Reach::of(it, schema).needs_session),
                condition: text
                    .map(|it| bind::trigger_condition(it, table, binding))
                    .transpose()?,
                condition_calls: text.is_some_and(has_calls),
            }))
        };
        schema
            .triggers_of(table.id)
            .iter()
            .filter(|it| it.is_enabled())
            .map(armed)
            .collect()
    }

    /// Whether it fires for an event. `set` has the positions of the columns that an UPDATE names.
    pub fn fires(&self, event: Event, set: &[usize]) -> bool {
        let Trigger {
            events, columns, ..
        } = &*self.trigger;
        let is_named = |place: &usize| columns.contains(&self.table.columns[*place].id);
        let is_set = |name: &str| set.iter().any(|it| self.table.columns[*it].name == name);
        events.contains(&event)
            && (event != Event::Update || self.trigger.acts_on_update(is_set))
            && (event != Event::Update || columns.is_empty() || set.iter().any(is_named))
    }

    /// The value of NEW or OLD.
    pub fn record(&self, row: Option<&Row>) -> Value {
        row.map_or(Value::Null, |row| {
            Value::Record(
                self.table
                    .visible()
                    .map(|(place, _)| row[place].clone())
                    .collect(),
            )
        })
    }

    /// The same for a row of a partition, whose columns may have another order.
    pub fn record_of(&self, partition: &Table, row: &Row) -> Value {
        let places = self
            .table
            .visible()
            .filter_map(|it| partition.column_named(&it.1.name));
        Value::Record(places.map(|(place, _)| row[place].clone()).collect())
    }

    /// Writes the fields that the routine has returned to a row.
    pub fn take_record(&self, fields: &[Value], row: &mut Row) {
        for ((place, _), value) in self.table.visible().zip(fields) {
            row[place] = value.clone();
        }
    }
}
