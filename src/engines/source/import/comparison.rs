//! Compares the result of an import with the source's catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::schema::{Column, PrimaryKey, Schema, Table};
use pyql_expression::context::Context;
use pyql_expression::function::type_names;
use pyql_introspection::definitions::Report;
use pyql_introspection::outline::{Outline, description};
use pyql_types::settings::Settings;

/// Returns a refusal for each relation that differs from its outline in a way which the report
/// does not explain.
pub fn unexplained(schema: &Arc<Schema>, outlines: &[Outline], report: &Report) -> Vec<String> {
    let context = Context {
        settings: Arc::new(Settings {
            search_path: Vec::new(),
            ..Settings::default()
        }),
        ..constant_context(schema)
    };
    let refusal = |outline: &Outline| {
        let difference = first_difference(outline, report, &context)?;
        let objects = [&outline.object, &outline.root];
        let is_refused = objects
            .iter()
            .any(|object| report.refusal_of(object).is_some());
        (!is_refused).then(|| {
            format!(
                "{}: pyql's copy of its definition differs: {difference}. Change it.",
                outline.object
            )
        })
    };
    outlines.iter().filter_map(refusal).collect()
}

fn first_difference(outline: &Outline, report: &Report, context: &Context) -> Option<String> {
    let schema = &context.schema;
    let found = schema
        .namespace_named(&outline.namespace)
        .and_then(|namespace| {
            let table = schema.table_named(namespace, &outline.name);
            table.or_else(|| schema.view_named(namespace, &outline.name))
        });
    let Some(table) = found else {
        return (!report.explains(&outline.object)).then(|| "it is missing".to_owned());
    };
    let is_explained = |part: String| {
        report.explains(&format!("{part} of table {}", table.flat_name()))
            || report.explains(&format!("{part} of {}", outline.root))
    };

    let mut expected = Vec::new();
    for (name, wanted) in &outline.columns {
        let Some((_, column)) = table.column_named(name) else {
            if is_explained(format!("generated column {name}")) {
                continue;
            }
            return Some(format!("column {name} is missing"));
        };
        expected.push(name.as_str());
        let own = describe(column, context);
        let subjects = ["column", "NOT NULL of column", "the collation of column"];
        if !wanted.is_empty()
            && own != *wanted
            && !subjects
                .iter()
                .any(|subject| is_explained(format!("{subject} {name}")))
        {
            return Some(format!("column {name} is {own} instead of {wanted}"));
        }
    }

    let own: Vec<&str> = table
        .visible()
        .map(|(_, column)| column.name.as_str())
        .collect();
    if own != expected && !is_explained("the order of the columns".to_owned()) {
        let [own, expected] = [own, expected].map(|names| names.join(", "));
        return Some(format!("its columns are ({own}) instead of ({expected})"));
    }

    let own = parts(schema, table);
    let mut missing = outline.parts.iter().filter(|part| !own.contains(*part));
    let part = missing.find(|part| !is_explained(part.to_string()))?;
    Some(format!("{part} is missing"))
}

fn describe(column: &Column, context: &Context) -> String {
    description(
        &type_names::display(column.declared(), context),
        column.not_null,
        column.generated.is_some(),
        column.identity.is_some(),
    )
}

/// All that [`Outline::parts`] can name.
fn parts(schema: &Schema, table: &Table) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let mut add = |kind: &str, name: &str| {
        all.insert(format!("{kind} {name}"));
    };
    if let PrimaryKey::Declared { name, .. } = &table.key {
        add("constraint", name);
    }
    for index in &table.indexes {
        // Constraints and indexes are in the same list.
        add("constraint", &index.name);
        add("index", &index.name);
    }
    for key in &table.foreign_keys {
        add("constraint", &key.name);
    }
    for check in &table.checks {
        add("constraint", &check.name);
    }
    for column in table
        .columns
        .iter()
        .filter(|column| column.default.is_some())
    {
        add("default of column", &column.name);
    }
    for trigger in schema.triggers_of(table.id) {
        add("trigger", &trigger.name);
    }
    if let Some(privileges) = schema.privileges.get(&table.id.0) {
        for policy in &privileges.policies {
            add("policy", &policy.name);
        }
        all.extend(
            privileges
                .has_row_security
                .then(|| "row security".to_owned()),
        );
    }
    all
}
