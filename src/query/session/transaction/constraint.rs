//! Finds the constraints that SET CONSTRAINTS names.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{PrimaryKey, Schema, Table};
use pyql_catalog::trigger::Trigger;
use pyql_expression::context::Context;
use pyql_expression::function::names::{searched, unknown_schema};
use pyql_types::id::ObjectId;

/// Returns the ids of the constraints with these names. Several constraints may
/// have the same name.
pub(crate) fn deferrable_keys(
    context: &Context,
    names: &[(Option<String>, String)],
    deferred: bool,
) -> Result<Vec<ObjectId>> {
    let mut found = Vec::new();
    for (qualifier, name) in names {
        let schema = &context.schema;
        let searched = match qualifier {
            Some(name) => vec![
                schema
                    .namespace_named(name)
                    .ok_or_else(|| unknown_schema(name))?,
            ],
            None => searched(context),
        };
        let tables = |namespace| {
            schema
                .tables
                .values()
                .filter(move |table| table.namespace == namespace)
        };
        let home = searched
            .into_iter()
            .find(|namespace| tables(*namespace).any(|table| has_constraint(schema, table, name)));
        let before = found.len();
        let mut fixed = false;
        for table in home.into_iter().flat_map(tables) {
            for key in table.foreign_keys.iter().filter(|key| key.name == *name) {
                if key.deferrable {
                    found.push(key.id)
                } else {
                    fixed = true;
                }
            }
            for trigger in constraint_triggers(schema, table, name) {
                if trigger.options.deferrable {
                    found.push(trigger.id)
                } else {
                    fixed = true;
                }
            }
            let primary = match &table.key {
                PrimaryKey::Declared { name, .. } => Some(name),
                _ => None,
            };
            let mut unique = Vec::new();
            for index in table.indexes.iter().filter(|index| index.constraint) {
                match index.options.deferrable {
                    true if index.name == *name => found.push(index.id),
                    true => {}
                    false => unique.push(index),
                }
            }
            let unique = unique.into_iter();
            let unique = unique.map(|index| &index.name);
            let checks = table.checks.iter().map(|check| &check.name);
            let mut others = unique.chain(checks).chain(primary);
            fixed |= others.any(|other| other == name);
        }
        if fixed && deferred {
            let message = format!("constraint \"{name}\" is not deferrable");
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        if !fixed && found.len() == before {
            let message = format!("constraint \"{name}\" does not exist");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
    }
    Ok(found)
}

fn constraint_triggers<'a>(
    schema: &'a Schema,
    table: &Table,
    name: &'a str,
) -> impl Iterator<Item = &'a Arc<Trigger>> + use<'a> {
    let triggers = schema.triggers_of(table.id).iter();
    triggers.filter(move |trigger| trigger.options.is_constraint && trigger.name == name)
}

fn has_constraint(schema: &Schema, table: &Table, name: &str) -> bool {
    constraint_triggers(schema, table, name).next().is_some()
        || matches!(&table.key, PrimaryKey::Declared { name: key, .. } if key == name)
        || table
            .indexes
            .iter()
            .any(|index| index.constraint && index.name == name)
        || table.foreign_keys.iter().any(|key| key.name == name)
        || table.checks.iter().any(|check| check.name == name)
}
