//! Translates the changes of views.

use pyql_catalog::schema::{Schema, Table, View};
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_expression::function::{definitions, deparse_stored};
use pyql_source::engine::{SchemaStep, Translation};
use pyql_types::id::TableId;
use pyql_types::name::{joined, quote};

use super::{assignments, change_options, moved};
use crate::search_path::{self, Until};

/// Drops a view, which may be materialized.
pub(super) fn drop_view(id: TableId, before: &Schema) -> Vec<String> {
    let kind = if before.table(id).is_some() {
        "MATERIALIZED VIEW"
    } else {
        "VIEW"
    };
    before
        .heading(id)
        .map(|heading| format!("DROP {kind} IF EXISTS {}", heading.qualified()))
        .into_iter()
        .collect()
}

/// Creates or changes a view, or refreshes a materialized view.
pub(super) fn put_view(
    view: &View,
    step: SchemaStep<'_>,
    context: &Context,
) -> Translation<Vec<String>> {
    let heading = step.after.heading(view.id);
    let heading = heading.ok_or("a view without columns")?;
    let old = step.before.views.get(&view.id).map(|old| &**old);
    Ok(if view.is_materialized() {
        materialized(view, old, heading, context)
    } else {
        let old_heading = step.before.heading(view.id).map(|old| &**old);
        plain(view, old.zip(old_heading), heading, context)
    })
}

/// What follows the kind of a view in the statement that creates it.
fn definition(view: &View, heading: &Table, options: &str, context: &Context) -> String {
    let query = deparse_stored::view_query(view, context, false, 0);
    let columns = joined(heading.visible().map(|(_, column)| quote(&column.name)));
    let mut name = heading.qualified();
    if !columns.is_empty() {
        name += &format!(" ({columns})");
    }
    format!("{name} {options} AS {}", query.trim_end_matches(';'))
}

fn materialized(
    view: &View,
    old: Option<&View>,
    heading: &Table,
    context: &Context,
) -> Vec<String> {
    let name = heading.qualified();
    let data = if view.is_populated() {
        "WITH DATA"
    } else {
        "WITH NO DATA"
    };
    let statement = match old {
        None => {
            let definition = definition(view, heading, "", context);
            format!("CREATE MATERIALIZED VIEW {definition} {data}")
        }
        // The server has adapted the query to the objects that it uses.
        Some(old) if (&old.query, &old.uses) != (&view.query, &view.uses) => return Vec::new(),
        Some(_) if view.is_populated() => refresh(&name),
        Some(_) => format!("REFRESH MATERIALIZED VIEW {name} {data}"),
    };
    vec![in_usual_zone(&statement)]
}

fn plain(
    view: &View,
    old: Option<(&View, &Table)>,
    heading: &Table,
    context: &Context,
) -> Vec<String> {
    let name = heading.qualified();
    let mut statements = Vec::new();
    if let Some((_, old)) = old {
        if old.qualified() != name {
            let object = format!("VIEW {}", old.qualified());
            return moved(&object, old.namespace, heading.namespace, &heading.name);
        }
        let pairs = old.columns.iter().zip(&heading.columns);
        for (old, new) in pairs.filter(|(old, new)| old.name != new.name) {
            let [from, to] = [old, new].map(|column| quote(&column.name));
            statements.push(format!("ALTER VIEW {name} RENAME {from} TO {to}"));
        }
    }
    match old {
        // The server keeps its own text of the query, and has adapted the types of the columns.
        Some((old, _)) if old.query == view.query || view.is_restated => {
            let object = format!("VIEW {name}");
            statements.extend(change_options(&object, &old.options, &view.options));
        }
        _ => {
            let options = match assignments(view.options.iter()) {
                none if none.is_empty() => none,
                options => format!("WITH ({options})"),
            };
            let definition = definition(view, heading, &options, context);
            statements.push(format!("CREATE OR REPLACE VIEW {definition}"));
        }
    }
    statements.extend(view_defaults(heading, old.map(|(_, old)| old), context));
    statements
}

/// Sets and drops the defaults of a view's columns that have changed.
fn view_defaults(new: &Table, old: Option<&Table>, context: &Context) -> Vec<String> {
    let changed = new.visible().filter(|(_, column)| {
        let old = old.and_then(|old| old.column(column.id));
        old.and_then(|old| old.default.as_ref()) != column.default.as_ref()
    });
    let statements = changed.map(|(_, column)| {
        let change = definitions::default(context, column).map_or_else(
            || "DROP DEFAULT".to_owned(),
            |default| format!("SET DEFAULT {default}"),
        );
        let name = quote(&column.name);
        format!("ALTER VIEW {} ALTER {name} {change}", new.qualified())
    });
    statements.collect()
}

/// Refreshes a materialized view without blocking its readers, if it has a unique index for that.
fn refresh(name: &str) -> String {
    let block = format!(
        "BEGIN REFRESH MATERIALIZED VIEW CONCURRENTLY {name}; \
         EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported OR syntax_error_or_access_rule_violation \
         THEN REFRESH MATERIALIZED VIEW {name}; END"
    );
    // The functions in the query may rely on the usual search path.
    format!(
        "{}; DO {}",
        search_path::usual(Until::TransactionEnds),
        quote_literal(&block)
    )
}

/// Runs a statement that computes a view with the time zone and the plans of the database's own sessions.
fn in_usual_zone(statement: &str) -> String {
    let usual = [
        "timezone",
        "enable_seqscan",
        "enable_hashjoin",
        "enable_mergejoin",
    ]
    .map(|setting| format!("SET LOCAL {setting} TO DEFAULT; "));
    format!("{}{statement}; SET LOCAL timezone = 'UTC'", usual.concat())
}
