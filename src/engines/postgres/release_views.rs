//! Turns the tables that hold materialized views in a replica into materialized views.
//!
//! The server cannot do that in place, so it computes the rows again. A table stays if that fails,
//! for example because a view of the database's owner uses it.

use pyql_catalog::schema::{Schema, Table, View};
use pyql_expression::context::Context;
use pyql_expression::function::{definitions, deparse_stored};
use pyql_types::name::{joined, quote};

use super::privileges;

/// The tables of the materialized views whose queries use only what is released.
pub(super) fn tables(schema: &Schema) -> Vec<&Table> {
    let views = schema.views.values();
    let complete = views.filter(|view| {
        view.uses
            .keys()
            .all(|oid| schema.relation_with(*oid).is_some())
    });
    complete
        .filter_map(|view| schema.table(view.id).map(|table| &**table))
        .collect()
}

fn interim_name(table: &Table) -> String {
    format!("_pyql_view_{}", table.id.0)
}

/// Renames a table until its replacement, so that no routine comes to depend on the table.
pub(super) fn hide(table: &Table) -> String {
    format!(
        "ALTER TABLE {} RENAME TO {}",
        table.qualified(),
        interim_name(table)
    )
}

/// The statements that replace a hidden table, or else give it its name back.
pub(super) fn replacement(view: &View, table: &Table, context: &Context) -> Vec<String> {
    let name = table.qualified();
    let hidden = table.namespace.qualify(&interim_name(table));
    let columns = joined(table.visible().map(|(_, column)| quote(&column.name)));
    let query = deparse_stored::view_query(view, context, false, 0);
    let query = query.trim_end_matches(';');
    let data = if view.is_populated() {
        "DATA"
    } else {
        "NO DATA"
    };
    let create = in_usual_zone(&format!(
        "CREATE MATERIALIZED VIEW {name} ({columns}) AS {query} WITH {data}"
    ));
    let mut statements = vec![
        format!("DROP TABLE {hidden}; {create}"),
        format!(
            "ALTER TABLE IF EXISTS {hidden} RENAME TO {}",
            quote(&table.name)
        ),
    ];
    statements.extend(
        table
            .indexes
            .iter()
            .filter_map(|index| definitions::index(context, index.id)),
    );
    statements.push(privileges::restore(table.namespace, &table.name));
    statements
}

/// Runs a statement that computes a view with the time zone and the plans of the database's own sessions.
pub(crate) fn in_usual_zone(statement: &str) -> String {
    let usual = [
        "timezone",
        "enable_seqscan",
        "enable_hashjoin",
        "enable_mergejoin",
    ]
    .map(|setting| format!("SET LOCAL {setting} TO DEFAULT; "));
    format!("{}{statement}; SET LOCAL timezone = 'UTC'", usual.concat())
}
