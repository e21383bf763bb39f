//! Recreates the partitioning of a released replica's tables. In a replica partitioned tables are
//! empty plain tables, and their partitions are not attached.

use pyql_catalog::schema::{PrimaryKey, Table};
use pyql_expression::context::Context;
use pyql_expression::function::definitions;
use pyql_expression::function::partition::key_text;
use pyql_expression::function::partition_text::bound_text;
use pyql_types::name::quote;

use super::privileges;

const MODEL: &str = "pg_temp._pyql_model";

/// Replaces a table by a partitioned one with its columns and indexes. `None` if it is not
/// partitioned.
pub(super) fn replacement(table: &Table, context: &Context) -> Option<Vec<String>> {
    let name = table.qualified();
    let key = key_text(table.id, context)?;
    let mut statements = vec![
        format!(
            "CREATE TABLE {MODEL} (LIKE {name}); DROP TABLE {name}; \
             CREATE TABLE {name} (LIKE {MODEL}) PARTITION BY {key}; DROP TABLE {MODEL}"
        ),
        privileges::restore(table.namespace, &table.name),
    ];
    let primary = match &table.key {
        PrimaryKey::Declared { id, name, .. } => Some((*id, name)),
        _ => None,
    };
    for (id, index) in primary
        .into_iter()
        .chain(table.indexes.iter().map(|index| (index.id, &index.name)))
    {
        let constraint = definitions::constraint(context, table, id);
        let constraint = constraint.map(|constraint| {
            format!(
                "ALTER TABLE {name} ADD CONSTRAINT {} {constraint}",
                quote(index)
            )
        });
        statements.extend(constraint.or_else(|| definitions::index(context, id)));
    }
    Some(statements)
}

/// Attaches a table to its parent, if any. The server finds its indexes and constraints.
pub(super) fn attachment(table: &Table, context: &Context) -> Option<String> {
    let schema = &context.schema;
    if let Some(parent) = schema.inherits_from(table.id) {
        let name = table.qualified();
        let parent = schema.table(parent)?.qualified();
        return Some(format!("ALTER TABLE {name} INHERIT {parent}"));
    }
    let parent = schema
        .table(schema.partition_parent(table.id)?.0)?
        .qualified();
    let name = table.qualified();
    let bound = bound_text(schema, table.id, context.io())?;
    Some(format!(
        "ALTER TABLE {parent} ATTACH PARTITION {name} {bound}"
    ))
}
