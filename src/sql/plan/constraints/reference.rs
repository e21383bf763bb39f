//! Foreign keys, compiled once per schema version.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::{Action, ForeignKey, IndexKey, PrimaryKey, Schema, Table};
use pyql_expression::collated::texts_in;
use pyql_expression::context::Context;
use pyql_expression::query::Query;
use pyql_types::collation::{Collator, equality_keys};
use pyql_types::id::ObjectId;
use pyql_types::lock::{LockKey, PRIMARY_KEY};
use pyql_types::{Numeric, Row, Type, Value};

use super::lookup::collated_lookup;
use super::violation::{self, columns_text};
use super::{collated_id, same_values};

/// A foreign key with both of its tables. If it references a partitioned table, its child has one
/// reference to that table, and each partition has one of its own.
pub struct Reference {
    /// The definition, with its ON DELETE and ON UPDATE actions.
    pub key: ForeignKey,
    /// The referencing table.
    pub child: Arc<Table>,
    /// The positions of the referencing columns in `child`.
    pub child_positions: Vec<usize>,
    /// The referenced table.
    pub parent: Arc<Table>,
    /// The positions of the referenced columns in `parent`.
    pub parent_positions: Vec<usize>,
    /// The referenced unique key, as used in locks.
    pub unique: ObjectId,
    /// For each column of the referenced unique key, its position in `parent_positions`.
    pub unique_order: Vec<usize>,
    /// See [`Table::collators_of`].
    pub collators: Vec<Option<Collator>>,
    /// The query for the referencing rows, given the values of the foreign key.
    pub children: Arc<Query>,
    /// The query for the referenced row, given the values of the foreign key.
    pub parents: Arc<Query>,
}

impl Reference {
    /// The foreign keys of a table.
    pub(super) fn all_from(table: &Arc<Table>, schema: &Schema) -> Result<Vec<Arc<Reference>>> {
        let all = table.foreign_keys.iter().map(|key| {
            let parent = schema.table(key.parent).ok_or_else(|| missing(key))?;
            reference(&in_effect(key, table, schema), table, parent)
        });
        all.collect()
    }

    /// The foreign keys that reference a table, or a table of which it is a partition.
    pub(super) fn all_to(table: &Arc<Table>, schema: &Schema) -> Result<Vec<Arc<Reference>>> {
        let all = schema.references_to(table.id).map(|(child, key)| {
            let mut key = in_effect(key, child, schema);
            if key.parent != table.id {
                let whole = schema.table(key.parent);
                let own = whole.and_then(|whole| table.same_columns(whole, &key.parent_columns));
                key.parent_columns = own.ok_or_else(|| missing(&key))?;
            }
            reference(&key, child, table)
        });
        all.collect()
    }

    /// Returns a row of the parent that has only the referenced values.
    pub fn parent_row(&self, values: &[Value]) -> Row {
        let mut row = vec![Value::Null; self.parent.columns.len()];
        for (position, value) in self.parent_positions.iter().zip(values) {
            row[*position] = as_key_of(&self.parent.columns[*position].ty, value);
        }
        row
    }

    /// The positions of the columns that the action sets if the parent row is deleted or changed.
    pub fn set_positions(&self, is_deleted: bool) -> Vec<usize> {
        let named = &self.key.delete_columns;
        if is_deleted && !named.is_empty() {
            named
                .iter()
                .filter_map(|column| self.child.position(*column))
                .collect()
        } else {
            self.child_positions.clone()
        }
    }

    /// Returns the values of a referencing row in the foreign key. Returns
    /// `None` if the row references nothing because of a null.
    pub fn child_values(&self, row: &Row) -> Result<Option<Vec<Value>>> {
        let values: Vec<Value> = self
            .child_positions
            .iter()
            .map(|position| row[*position].clone())
            .collect();
        let nulls = values.iter().filter(|value| value.is_null()).count();
        if nulls == 0 {
            return Ok(Some(values));
        }
        if self.key.match_full && nulls < values.len() {
            return Err(violation::mixed_nulls(&self.child, &self.key.name));
        }
        Ok(None)
    }

    /// The referenced values in a row of the parent, in the order of the foreign key.
    pub fn parent_values(&self, row: &Row) -> Vec<Value> {
        self.parent_positions
            .iter()
            .map(|position| row[*position].clone())
            .collect()
    }

    /// Returns the lock key of the referenced row with these values.
    pub fn parent_lock_key(&self, values: &[Value]) -> Result<LockKey> {
        Ok(LockKey::of(
            self.parent.id,
            self.unique,
            &self.ordered(values)?,
        ))
    }

    /// The parameters of [`Reference::parents`] for these values.
    pub fn parent_parameters(&self, values: &[Value]) -> Row {
        self.parameters(values, &self.parent, &self.parent_positions)
    }

    /// The parameters of [`Reference::children`] for these values.
    pub fn child_parameters(&self, values: &[Value]) -> Row {
        self.parameters(values, &self.child, &self.child_positions)
    }

    /// Gives the values the types of the searched columns, which an external replica relies on.
    fn parameters(&self, values: &[Value], table: &Table, positions: &[usize]) -> Row {
        let parameter = |(at, value): (usize, &Value)| {
            if let Some(Some(_)) = self.collators.get(at) {
                return texts_in(value.clone());
            }
            let ty = &table.columns[positions[at]].ty;
            match as_key_of(ty, value) {
                // No integer equals this number, and nothing equals NULL.
                Value::Numeric(_) if ty.is_integer() => vec![Value::Null],
                value => vec![value],
            }
        };
        values.iter().enumerate().flat_map(parameter).collect()
    }

    /// Returns those of some rows of the child that reference these values.
    pub fn referencing(&self, rows: Vec<Row>, values: &[Value]) -> Result<Vec<Row>> {
        let wanted = equality_keys(values, &self.collators)?;
        let mut found = Vec::new();
        for row in rows {
            let own: Row = self
                .child_positions
                .iter()
                .map(|at| row[*at].clone())
                .collect();
            if same_values(&equality_keys(&own, &self.collators)?, &wanted) {
                found.push(row);
            }
        }
        Ok(found)
    }

    /// Returns the referenced values with the order, the types and the collations of the unique key.
    pub fn ordered(&self, values: &[Value]) -> Result<Vec<Value>> {
        let values = equality_keys(values, &self.collators)?;
        let converted = self.unique_order.iter().map(|position| {
            let ty = &self.parent.columns[self.parent_positions[*position]].ty;
            match self.collators.get(*position) {
                // A collation's key is the same for all types of text.
                Some(Some(_)) => values[*position].clone(),
                _ => as_key_of(ty, &values[*position]),
            }
        });
        Ok(converted.collect())
    }

    /// Returns the error 23503 for a row that references a missing row.
    pub fn no_parent(&self, values: &[Value], context: &Context) -> Error {
        let key = columns_text(&self.child, &self.child_positions, values, context.io());
        violation::no_parent(&self.child, &self.key.name, &self.parent, &key)
    }

    /// Returns the error 23503 for a referenced row that is changed or deleted.
    pub fn still_referenced(&self, values: &[Value], context: &Context) -> Error {
        let key = columns_text(&self.parent, &self.parent_positions, values, context.io());
        let (child, declared) = context.schema.declared_key(&self.child, &self.key);
        violation::still_referenced(&self.parent, child, &declared.name, &key)
    }
}

/// Returns the equal value of a type, if there is one. A foreign key may link an integer and a
/// numeric, whose keys are encoded differently.
fn as_key_of(ty: &Type, value: &Value) -> Value {
    match (value, ty) {
        (Value::Int(number), Type::Numeric(_)) => Value::Numeric(Numeric::from_i64(*number)),
        (Value::Citext(text), Type::Text | Type::Varchar(_)) => Value::Text(text.clone()),
        (Value::Text(text), _) if ty.is_citext() => Value::Citext(text.clone()),
        (Value::Numeric(number), _) if ty.is_integer() => {
            let integer = number.trimmed().to_string().parse();
            integer.map_or_else(|_| value.clone(), Value::Int)
        }
        _ => value.clone(),
    }
}

/// Returns a foreign key as DISABLE TRIGGER ALL leaves it. Replicas rely on every row having
/// its parent, so it is deferred where PostgreSQL would not check it at all.
fn in_effect(key: &ForeignKey, child: &Table, schema: &Schema) -> ForeignKey {
    let mut key = key.clone();
    let [of_child, of_parent] =
        [child.id, key.parent].map(|table| schema.disabled_triggers.contains(&table));
    if of_child || of_parent {
        (key.deferrable, key.initially_deferred) = (true, true);
    }
    if of_parent {
        (key.on_delete, key.on_update) = (Action::NoAction, Action::NoAction);
    }
    key
}

fn missing(key: &ForeignKey) -> Error {
    Error::internal(format!("foreign key \"{}\" refers to no table", key.name))
}

fn reference(key: &ForeignKey, child: &Arc<Table>, parent: &Arc<Table>) -> Result<Arc<Reference>> {
    let position = |table: &Table, id| table.position(id).ok_or_else(|| missing(key));
    let child_positions: Vec<usize> = key
        .columns
        .iter()
        .map(|id| position(child, *id))
        .collect::<Result<_>>()?;
    let parent_positions: Vec<usize> = key
        .parent_columns
        .iter()
        .map(|id| position(parent, *id))
        .collect::<Result<_>>()?;
    let collators = parent.collators_of(key);
    let (unique, order) = match parent.collated_key(&key.parent_columns) {
        Some(index) if key.is_collated => {
            let columns = index.plain_columns().unwrap_or_default();
            let order = columns.into_iter().map(|id| position(parent, id));
            (collated_id(index), order.collect::<Result<Vec<_>>>()?)
        }
        _ => referenced(parent, &parent_positions).ok_or_else(|| missing(key))?,
    };
    let unique_order = order
        .iter()
        .filter_map(|position| parent_positions.iter().position(|other| other == position))
        .collect();
    Ok(Arc::new(Reference {
        key: key.clone(),
        child: child.clone(),
        parent: parent.clone(),
        children: collated_lookup(child, &child_positions, &collators)?,
        parents: collated_lookup(parent, &parent_positions, &collators)?,
        collators,
        child_positions,
        parent_positions,
        unique,
        unique_order,
    }))
}

/// Returns the unique key that has exactly these columns, and its columns in
/// their own order.
fn referenced(parent: &Table, positions: &[usize]) -> Option<(ObjectId, Vec<usize>)> {
    let same = |columns: &[usize]| {
        columns.len() == positions.len() && columns.iter().all(|column| positions.contains(column))
    };
    let key = parent.key_positions();
    if matches!(parent.key, PrimaryKey::Declared { .. }) && same(&key) {
        return Some((PRIMARY_KEY, key));
    }
    parent
        .indexes
        .iter()
        .filter(|index| index.unique && index.predicate.is_none() && !index.options.deferrable)
        .find_map(|index| {
            let columns: Option<Vec<usize>> = index
                .columns
                .iter()
                .map(|column| match &column.key {
                    IndexKey::Column(id) => parent.position(*id),
                    IndexKey::Expression(..) => None,
                })
                .collect();
            columns
                .filter(|columns| same(columns))
                .map(|columns| (index.id, columns))
        })
}
