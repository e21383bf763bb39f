//! What a database would lack if the data cluster were released to it.

use pyql_catalog::collation::Definition;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{Catalog, EngineKind};
use pyql_expression::function::large_object;
use pyql_expression::stored;
use pyql_introspection::generated::is_generated;
use pyql_types::id::ClusterId;

use crate::failure::{Result, refuse_any};

/// Names what is left out. Fails if rows would not be where applications look for them, or if something
/// is left out without the owner's consent.
pub(crate) fn check(schema: &Schema, engine: EngineKind, sets_aside: bool) -> Result<Vec<String>> {
    let large = schema.namespace_named(large_object::STORAGE);
    let large = large.map(|_| "large objects".to_owned());
    refuse_any("a hand-over cannot carry these yet", large.iter())?;
    let (of_mysql, objects): (Vec<_>, Vec<_>) = schema
        .objects
        .values()
        .partition(|it| it.collation().is_some_and(Definition::is_of_mysql));
    let weakened = of_mysql.iter().map(|it| {
        format!(
            "collation {} is left out: its columns keep their types, and citext ignores only case",
            it.name
        )
    });
    if engine == EngineKind::Postgres {
        return Ok(weakened.chain(changes_in_postgres(schema)).collect());
    }
    let partitioned = schema
        .visible_tables()
        .filter(|it| schema.is_partitioned(it.id));
    refuse_any(
        "only PostgreSQL can take partitioned tables. Move their rows to plain tables first",
        Vec::from_iter(partitioned.map(|it| it.flat_name().into_owned())).iter(),
    )?;
    let views = schema
        .views
        .keys()
        .filter_map(|id| schema.heading(*id))
        .map(|it| format!("{} {}", schema.kind_of(it.id.0), it.flat_name()));
    let routines = schema
        .routines
        .values()
        .map(|it| format!("routine {}", it.name));
    let parts = schema.visible_tables().flat_map(|table| {
        let lost = lost_parts(schema, table, engine).into_iter();
        lost.map(|it| format!("{it} of table {}", table.flat_name()))
    });
    let objects = objects
        .iter()
        .map(|it| format!("{} {}", it.kind().word(), it.name));
    let lost = Vec::from_iter(
        views
            .chain(routines)
            .chain(objects)
            .chain(collated(schema))
            .chain(parts),
    );
    let consent = "a hand-over needs --set-aside, or set_aside => true, since that database cannot have these";
    if !sets_aside {
        refuse_any(consent, lost.iter())?;
    }
    let notices = lost.iter().map(|it| format!("{it} is left out"));
    let more =
        "the agent's log names the types that were changed, and what else the database has refused";
    Ok(notices.chain(weakened).chain([more.to_owned()]).collect())
}

/// Names the default settings and the privileges, which pyql never changes in a server.
pub(crate) fn of_sessions(catalog: &Catalog, cluster: ClusterId, schema: &Schema) -> Vec<String> {
    let mut notices = Vec::new();
    for defaults in catalog
        .defaults
        .iter()
        .filter(|it| it.of.cluster == Some(cluster))
    {
        let user = defaults.of.user.and_then(|id| catalog.users.get(&id));
        let of = user.map_or("the database".to_owned(), |it| format!("role {}", it.name));
        notices.extend(defaults.settings.iter().map(|(name, _)| {
            format!("setting {name} of {of} is left out: set it in the new database, as pg_db_role_setting shows it")
        }));
    }
    let mut privileges = schema.privileges.values();
    if privileges.any(|it| it.owner.is_some() || it.grants.is_some() || !it.columns.is_empty()) {
        notices.push(
            "roles, owners and grants are left out: pg_dump --schema-only shows them".to_owned(),
        );
    }
    notices
}

fn changes_in_postgres(schema: &Schema) -> Vec<String> {
    let generating = schema
        .visible_tables()
        .filter(|it| it.columns.iter().any(|it| it.generated.is_some()));
    let mut notices = Vec::from_iter(generating.map(|it| {
        format!(
            "a trigger computes the generated columns of table {}",
            it.flat_name()
        )
    }));
    if schema
        .locale
        .as_ref()
        .is_some_and(|it| it.collator.is_some())
    {
        notices.push("columns keep the order of the data cluster's locale; other texts, as in views and functions, get that of the database".to_owned());
    } else {
        notices.push("texts without a collation were sorted by their bytes, and now sort by the locale of the database".to_owned());
    }
    for table in schema.visible_tables() {
        let name = table.flat_name();
        if schema.views.contains_key(&table.id) {
            notices.push(format!("materialized view {name} is computed anew"));
        }
        let policies = &schema.privileges_of(table.id.0).policies;
        if policies.iter().any(|it| it.roles != [Role::Public]) {
            notices.push(format!(
                "the policies of table {name} are left out, since they name roles"
            ));
        }
    }
    notices.push("the agent's log names anything that the database has refused".to_owned());
    notices
}

/// Names what has the order of a language, unless by a collation of MySQL.
fn collated(schema: &Schema) -> Vec<String> {
    let has_order = |it: &Definition| it.collator.is_some() && !it.is_of_mysql();
    let of_cluster = schema.locale.as_deref().filter(|it| has_order(it));
    let mut found = Vec::from_iter(of_cluster.map(|_| "the locale of the data cluster".to_owned()));
    for table in schema.visible_tables() {
        let of_columns = table.columns.iter().map(|it| &it.collation);
        let all = of_columns.chain(table.indexes.iter().flat_map(|it| &it.options.collations));
        let mut definitions = all.filter_map(|it| schema.collation_definition((*it)?));
        if definitions.any(|it| has_order(&it)) {
            found.push(format!("a collation in table {}", table.flat_name()));
        }
    }
    found
}

fn lost_parts(schema: &Schema, table: &Table, engine: EngineKind) -> Vec<String> {
    let triggers = schema.triggers.get(&table.id).into_iter().flatten();
    let mut lost = Vec::from_iter(triggers.map(|it| format!("trigger {}", it.name)));
    let policies = schema
        .privileges
        .get(&table.id.0)
        .into_iter()
        .flat_map(|it| &it.policies);
    lost.extend(policies.map(|it| format!("policy {}", it.name)));
    let generated = table.visible().filter(|(_, it)| it.generated.is_some());
    lost.extend(generated.map(|(_, it)| format!("the expression of column {}", it.name)));
    if engine == EngineKind::Sqlite {
        let checks = table.checks.iter().filter(|it| !is_generated(&it.name));
        lost.extend(checks.map(|it| format!("constraint {}", it.name)));
        for (position, column) in table.visible() {
            let is_kept = match stored::numbering_sequence(column, schema) {
                Some(_) => table.key_positions() == [position],
                None => column
                    .default
                    .as_ref()
                    .is_none_or(|it| stored::is_literal(it, schema)),
            };
            lost.extend((!is_kept).then(|| format!("the default of column {}", column.name)));
        }
    }
    lost
}
