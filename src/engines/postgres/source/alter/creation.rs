//! The statements that create all objects of a schema, for a source that has lost them.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, Creation, NO_TABLE, SchemaStep, Translation};
use pyql_types::name::quote;

use super::{create_extension, policies, sequence, table, user_type, view};
use crate::{named_objects, objects, release_partitions};

pub(in crate::source) fn creation(schema: &Schema) -> Creation {
    let (empty, schema) = (&Arc::new(Schema::empty()), &Arc::new(schema.clone()));
    let context = &constant_context(schema);
    let step = SchemaStep {
        change: &SchemaChange::Source(None),
        first: empty,
        before: empty,
        after: schema,
        last: schema,
    };
    let mut creation = Creation::from([(NO_TABLE, other_objects(step, context))]);
    for it in schema.views.values() {
        creation.insert(it.id, or_failure(view(it, step, context)));
    }
    for it in schema.tables.values() {
        let mut out = Alteration::default();
        if schema.views.contains_key(&it.id) {
            out.now.extend(
                it.indexes
                    .iter()
                    .map(|index| table::add_index(it, index, context)),
            );
        } else {
            table::create(it, step, context, &mut out);
            out.now.extend(release_partitions::attachment(it, context));
            let privileges = schema.privileges_of(it.id.0);
            // Without its policies, the table must show no rows rather than all.
            out.now.extend(
                privileges
                    .has_row_security
                    .then(|| objects::row_security(it, privileges)),
            );
            let mut unforced = privileges.clone();
            (unforced.has_row_security, unforced.is_forced) = (false, false);
            out.now
                .extend(or_failure(policies(it.id, &unforced, step, context)));
        }
        creation.entry(it.id).or_default().extend(out.now);
    }
    for (on, trigger) in schema.all_triggers() {
        if !table::is_inherited(step, on.id, trigger.id) {
            creation
                .entry(on.id)
                .or_default()
                .push(objects::create_trigger(trigger, on, context));
        }
    }
    for sql in creation.values_mut().flatten() {
        // What exists may be the owner's, or in use by another shard.
        if let Some(rest) = sql.strip_prefix("CREATE OR REPLACE ") {
            *sql = format!("CREATE {rest}");
        }
    }
    creation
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
            .map(|it| format!("CREATE SCHEMA {}", quote(it.name()))),
    );
    statements.extend(
        schema
            .extensions
            .iter()
            .map(|(name, it)| create_extension(name, it.namespace.name())),
    );
    statements.extend(
        schema
            .objects
            .values()
            .map(|it| named_objects::create(it, context).join("; ")),
    );
    statements.extend(
        schema
            .types
            .values()
            .map(|it| or_failure(user_type(it, step.before, context)).join("; ")),
    );
    statements.extend(schema.sequences.values().flat_map(|it| sequence(it, step)));
    let routines = schema.routines.values().filter(|it| !it.is_constructor());
    // A routine that the source still has keeps its body and its grants.
    statements.extend(
        routines
            .map(|it| objects::create_routine(it, None, context).replacen(" OR REPLACE", "", 1)),
    );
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
