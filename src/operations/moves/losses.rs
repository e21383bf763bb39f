//! What a database would lack if the data cluster were released to it.

use pyql_catalog::collation::Definition;
use pyql_catalog::generated::is_generated;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::{EngineKind, Replica};
use pyql_expression::function::large_object;
use pyql_expression::stored;

use crate::failure::{Result, refuse_any};

/// Names what is left out. Fails if rows would not be where applications look for them, or if something
/// is left out without the owner's consent.
pub(crate) fn check(schema: &Schema, engine: EngineKind, sets_aside: bool) -> Result<Vec<String>> {
    let (of_mysql, objects): (Vec<_>, Vec<_>) = schema
        .objects
        .values()
        .partition(|object| object.collation().is_some_and(Definition::is_of_mysql));
    let weakened = of_mysql.iter().map(|collation| {
        format!(
            "collation {} is left out: its columns keep their types, and citext ignores only case",
            collation.name
        )
    });
    if engine == EngineKind::Postgres {
        return Ok(weakened.chain(changes_in_postgres(schema)).collect());
    }
    let partitioned = schema
        .visible_tables()
        .filter(|table| schema.is_partitioned(table.id));
    refuse_any(
        "only PostgreSQL can take partitioned tables. Move their rows to plain tables first",
        partitioned
            .map(|table| table.flat_name().into_owned())
            .collect::<Vec<_>>()
            .iter(),
    )?;
    let views = schema
        .views
        .keys()
        .filter_map(|id| schema.heading(*id))
        .map(|view| format!("{} {}", schema.kind_of(view.id.0), view.flat_name()));
    let routines = schema
        .routines
        .values()
        .map(|routine| format!("routine {}", routine.name));
    let parts = schema.visible_tables().flat_map(|table| {
        let lost = lost_parts(schema, table, engine).into_iter();
        lost.map(|part| format!("{part} of table {}", table.flat_name()))
    });
    let objects = objects
        .iter()
        .map(|object| format!("{} {}", object.kind().word(), object.name));
    let large = schema.namespace_named(large_object::STORAGE).map(|_| {
        format!(
            "access to large objects (their pages stay in table {})",
            large_object::PAGES.flat_name()
        )
    });
    let lost: Vec<_> = views
        .chain(large)
        .chain(routines)
        .chain(objects)
        .chain(collated(schema))
        .chain(parts)
        .collect();
    let consent = "a hand-over needs --set-aside, or set_aside => true, since that database cannot have these";
    if !sets_aside {
        refuse_any(consent, lost.iter())?;
    }
    let notices = lost.iter().map(|object| format!("{object} is left out"));
    let more =
        "the agent's log names the types that were changed, and what else the database has refused";
    Ok(notices.chain(weakened).chain([more.to_owned()]).collect())
}

/// Names what a mirror lacks after a release that needs no consent, since a source has it all.
pub fn left_out_of_mirror(schema: &Schema, engine: EngineKind) -> Vec<String> {
    check(schema, engine, true).unwrap_or_else(|failure| vec![failure.reason().replace('\n', " ")])
}

/// Names what a MySQL or SQLite source lacks of the tables that it has not adopted, once it has left.
pub(crate) fn left_out_of_source(schema: &Schema, source: &Replica) -> Vec<String> {
    let is_managed =
        |id| source.engine != EngineKind::Postgres && schema.is_managed_in(source.endpoint, id);
    let mut notes = Vec::new();
    for table in schema.visible_tables() {
        let name = table.flat_name();
        if is_managed(table.id) {
            notes.push(format!(
                "table {name} is a plain copy in the source: it lacks its defaults, sequences, NOT NULL and other constraints"
            ));
            continue;
        }
        let keys = table
            .foreign_keys
            .iter()
            .filter(|key| is_managed(key.parent));
        notes.extend(
            keys.map(|key| format!("the source lacks foreign key {} of table {name}", key.name)),
        );
    }
    if source.engine == EngineKind::Sqlite {
        notes.extend(crate::differences_in_sqlite(schema, source.endpoint));
    }
    notes
}

fn changes_in_postgres(schema: &Schema) -> Vec<String> {
    let mut notices = Vec::new();
    if schema
        .locale
        .as_ref()
        .is_some_and(|locale| locale.collator.is_some())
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
        let has_roles = schema
            .sources()
            .any(|own| !own.carried.role_names.is_empty());
        if !has_roles && policies.iter().any(|policy| policy.roles != [Role::Public]) {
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
    let has_order =
        |definition: &Definition| definition.collator.is_some() && !definition.is_of_mysql();
    let of_cluster = schema.locale.as_deref().filter(|locale| has_order(locale));
    let mut found: Vec<_> = of_cluster
        .map(|_| "the locale of the data cluster".to_owned())
        .into_iter()
        .collect();
    for table in schema.visible_tables() {
        let of_columns = table.columns.iter().map(|column| &column.collation);
        let all = of_columns.chain(
            table
                .indexes
                .iter()
                .flat_map(|index| &index.options.collations),
        );
        let mut definitions =
            all.filter_map(|collation| schema.collation_definition((*collation)?));
        if definitions.any(|definition| has_order(&definition)) {
            found.push(format!("a collation in table {}", table.flat_name()));
        }
    }
    found
}

fn lost_parts(schema: &Schema, table: &Table, engine: EngineKind) -> Vec<String> {
    let triggers = schema.triggers.get(&table.id).into_iter().flatten();
    let mut lost: Vec<_> = triggers
        .map(|trigger| format!("trigger {}", trigger.name))
        .collect();
    let policies = schema
        .privileges
        .get(&table.id.0)
        .into_iter()
        .flat_map(|privileges| &privileges.policies);
    lost.extend(policies.map(|policy| format!("policy {}", policy.name)));
    let generated = table
        .visible()
        .filter(|(_, column)| column.generated.is_some());
    lost.extend(generated.map(|(_, column)| format!("the expression of column {}", column.name)));
    if engine == EngineKind::Sqlite {
        let checks = table
            .checks
            .iter()
            .filter(|check| !is_generated(&check.name));
        lost.extend(checks.map(|check| format!("constraint {}", check.name)));
        for (position, column) in table.visible() {
            let is_kept = match stored::numbering_sequence(column, schema) {
                Some(_) => table.key_positions() == [position],
                None => column
                    .default
                    .as_ref()
                    .is_none_or(|default| stored::is_literal(default, schema)),
            };
            lost.extend((!is_kept).then(|| format!("the default of column {}", column.name)));
        }
    }
    lost
}
