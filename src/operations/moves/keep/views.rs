//! Creates the views again that were made through pyql, and have gone with a table that they read.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, Table, View};
use pyql_expression::context::Context;
use pyql_expression::function::{definitions, deparse_stored, routine_text};
use pyql_introspection::definitions::{Definition, Definitions, Object};
use pyql_source::import::definition_context;
use pyql_types::name::{joined, quote};

use super::{is_imported, try_define};
use crate::failure::Result;
use crate::work::ImportTransaction;

/// Returns the views that cannot come back, each with the reason.
pub(super) async fn restore(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    source: &Definitions,
) -> Result<Vec<String>> {
    let after = work.schema();
    let mut losses = Vec::new();
    let mut waiting = Vec::new();
    let mut lacks_views = false;
    for view in before
        .views
        .values()
        .filter(|view| !after.views.contains_key(&view.id))
    {
        lacks_views = true;
        let object = Object::View(&before.describe(view.id.0).1).to_string();
        match view.heading() {
            _ if is_imported(before, &object) => {}
            Some(heading) => waiting.push((object, &**view, heading)),
            None => losses.push(format!("materialized {object}, whose rows cannot be kept")),
        }
    }
    if !lacks_views {
        return Ok(losses);
    }

    // pyql's own views and policies can read those of the source, which otherwise follow the rows.
    let is_view = |definition: &&Definition| matches!(definition.identity(), Object::View(_));
    for definition in source.after_rows.iter().filter(is_view) {
        if work.statements.plan(&definition.drop).is_err()
            && try_define(work, &definition.create).await?.is_none()
        {
            crate::define::remember(work, definition);
        }
    }

    // A replaced view can read a younger one.
    let context = definition_context(before);
    loop {
        let mut failed = Vec::new();
        let mut reasons = Vec::new();
        for (object, view, heading) in &waiting {
            if let Some(reason) = try_define(work, &creation(view, heading, &context)).await? {
                reasons.push(format!("{object}: {reason}"));
                failed.push((object.clone(), *view, *heading));
                continue;
            }
            for sql in completion(heading, &context) {
                let reason = try_define(work, &sql).await?;
                losses.extend(
                    reason.map(|reason| format!("a trigger or default of {object}: {reason}")),
                );
            }
        }
        if failed.is_empty() || failed.len() == waiting.len() {
            return Ok([losses, reasons].concat());
        }
        waiting = failed;
    }
}

fn creation(view: &View, heading: &Table, context: &Context) -> String {
    let mut sql = format!("CREATE VIEW {}", heading.qualified());
    let columns = joined(heading.visible().map(|(_, column)| quote(&column.name)));
    if !columns.is_empty() {
        sql += &format!(" ({columns})");
    }
    let options = definitions::parameter_list(" WITH", &view.options);
    let query = deparse_stored::view_query(view, context, false, 0);
    format!("{sql}{options} AS {}", query.trim_end_matches(';'))
}

/// The statements for the defaults and the triggers of a view.
fn completion(heading: &Table, context: &Context) -> Vec<String> {
    let defaults = heading.visible().filter_map(|(_, column)| {
        let default = definitions::default(context, column)?;
        Some(format!(
            "ALTER VIEW {} ALTER {} SET DEFAULT {default}",
            heading.qualified(),
            quote(&column.name)
        ))
    });
    let triggers = context.schema.triggers_of(heading.id).iter();
    let triggers =
        triggers.map(|trigger| routine_text::trigger_text(trigger, heading, context, false));
    defaults.chain(triggers).collect()
}
