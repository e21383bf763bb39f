//! The statements that create all objects of a schema, for a source that has lost them.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::properties::Properties;
use pyql_catalog::schema::Schema;
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, Creation, NO_TABLE, SchemaStep, Translation};
use pyql_types::id::TableId;
use pyql_types::name::quote;

use super::roles::ServerRoles;
use super::{create_extension, privileges, properties, sequence, table, types, views};
use crate::{named_objects, objects, release_partitions};

pub(in crate::source) fn creation(schema: &Schema, server: &ServerRoles) -> Creation {
    let empty = &Arc::new(Schema::empty());
    let schema = &Arc::new(schema.clone());
    let context = &constant_context(schema);
    let step = SchemaStep {
        change: &SchemaChange::Source(None),
        first: empty,
        before: empty,
        after: schema,
        last: schema,
        end: schema,
    };
    let mut creation = Creation::from([(NO_TABLE, other_objects(step, context))]);
    for stored_view in schema.views.values() {
        creation.insert(
            stored_view.id,
            or_failure(views::put_view(stored_view, step, context)),
        );
    }
    for stored_table in schema.tables.values() {
        let mut out = Alteration::default();
        if schema.views.contains_key(&stored_table.id) {
            out.now.extend(
                stored_table
                    .indexes
                    .iter()
                    .map(|index| table::add_index(stored_table, index, context)),
            );
        } else {
            table::create(stored_table, step, context, &mut out);
            out.now
                .extend(release_partitions::attachment(stored_table, context));
            // Without its policies, the table must show no rows rather than all.
            let privileges = schema.privileges_of(stored_table.id.0);
            out.now.extend(
                privileges
                    .has_row_security
                    .then(|| objects::row_security(stored_table, privileges)),
            );
        }
        creation.entry(stored_table.id).or_default().extend(out.now);
    }
    for (on, trigger) in schema.all_triggers() {
        if !table::is_inherited(step, on.id, trigger.id) {
            creation
                .entry(on.id)
                .or_default()
                .push(objects::create_trigger(trigger, on, context));
        }
    }
    for (id, statements) in creation.iter_mut().filter(|(id, _)| **id != NO_TABLE) {
        statements.extend(access(*id, step, server, context));
    }
    add_remarks(schema, &mut creation);
    for sql in creation.values_mut().flatten() {
        // What exists may be the owner's, or in use by another shard.
        if let Some(rest) = sql.strip_prefix("CREATE OR REPLACE ") {
            *sql = format!("CREATE {rest}");
        }
    }
    creation
}

/// The owner, policies and grants of a relation and its sequences. They succeed or fail together, so
/// that no grant lacks the policy that limits it.
fn access(
    id: TableId,
    step: SchemaStep<'_>,
    server: &ServerRoles,
    context: &Context,
) -> Option<String> {
    let mut out = Alteration::default();
    let sequences = step.after.sequences_of(id).map(|sequence| sequence.id.0);
    let translated = [id.0]
        .into_iter()
        .chain(sequences)
        .try_for_each(|oid| privileges::translate(oid, step, (server, context), &mut out));
    let statements = or_failure(translated.map(|()| [out.now, out.at_end].concat()));
    (!statements.is_empty()).then(|| statements.join("; "))
}

/// Adds the storage options and comments of the relations and their parts.
fn add_remarks(schema: &Schema, creation: &mut Creation) {
    let usual = Properties::default();
    let options = schema.properties.iter().map(|(on, own)| {
        let statements = properties::properties(*on, &usual, own, schema);
        (*on, or_failure(statements))
    });
    let comments = schema.comments.iter().map(|(on, text)| {
        let statements = properties::comment_on_target(*on, Some(&**text), schema);
        (*on, statements)
    });
    for (on, statements) in options.chain(comments) {
        let relation = schema.subject_of_remark(on).map(TableId);
        if let Some(all) = relation.and_then(|id| creation.get_mut(&id)) {
            all.extend(statements);
        }
    }
}

fn other_objects(step: SchemaStep<'_>, context: &Context) -> Vec<String> {
    let schema = step.after;
    let mut statements = vec![
        objects::settings(schema),
        "CREATE SCHEMA IF NOT EXISTS public".to_owned(),
    ];
    statements.extend(
        schema
            .created_namespaces
            .iter()
            .map(|namespace| format!("CREATE SCHEMA {}", quote(namespace.name()))),
    );
    statements.extend(
        schema
            .extensions
            .iter()
            .map(|(name, extension)| create_extension(name, extension.namespace.name())),
    );
    statements.extend(
        schema
            .objects
            .values()
            .map(|object| named_objects::create(object, context).join("; ")),
    );
    statements.extend(
        schema
            .types
            .values()
            .map(|ty| types::put_type(ty, step.before, context).join("; ")),
    );
    statements.extend(
        schema
            .sequences
            .values()
            .flat_map(|stored_sequence| sequence(stored_sequence, step)),
    );
    let routines = schema
        .routines
        .values()
        .filter(|routine| !routine.is_constructor());
    // A routine that the source still has keeps its body and its grants.
    statements.extend(routines.map(|routine| {
        objects::create_unowned_routine(routine, context).replacen(" OR REPLACE", "", 1)
    }));
    statements
}

/// What has no translation becomes a statement that fails, and so is reported like all other omissions.
fn or_failure(translated: Translation<Vec<String>>) -> Vec<String> {
    translated.unwrap_or_else(|what| {
        let block = format!(
            "BEGIN RAISE 'pyql cannot create %', {}; END",
            quote_literal(&what)
        );
        vec![format!("DO {}", quote_literal(&block))]
    })
}
