//! Finds out which of a source's definitions a data cluster accepts, by planning them.

mod comparison;
mod draft;
mod planning;
#[cfg(test)]
mod tests;

use pyql_catalog::schema::Action;
use pyql_expression::function::string::quote_literal;
use pyql_introspection::definitions::{Cascade, Definition, Importance, ImportedTable, Object};
use pyql_introspection::outline::Outline;
use pyql_introspection::translate::{Dialect, Translator};
use pyql_introspection::{Column, Existing, MAX_NAME_BYTES, Table};
use pyql_plan::Planner;
use pyql_types::name::{joined, public};

pub use self::comparison::unexplained;
pub use self::draft::{Draft, Examination, SourceNames};
pub use self::planning::{applied, catalog_of_roles, definition_context, plan, plan_definition};

/// Returns the definitions that create these tables, views and triggers in a data cluster.
pub fn examine(found: &Existing, dialect: Dialect, planner: Planner) -> Examination {
    let mut draft = Draft::new(planner);
    draft.report().notes.clone_from(&found.notes);
    draft.report().set_aside.clone_from(&found.omitted);
    draft.report().refusals = found.unsupported.iter().map(ToString::to_string).collect();
    draft.offer(found.types_and_extensions());
    for table in &found.tables {
        add_table(table, dialect, &mut draft);
    }
    let imported = |table: &&Table| {
        draft
            .found
            .tables
            .iter()
            .any(|known| known.name == table.name)
    };
    let tables: Vec<_> = found.tables.iter().filter(imported).collect();
    draft.offer(tables.iter().flat_map(|table| table.defaults_and_limits()));
    draft.begin_after_rows();
    draft.offer(
        tables
            .iter()
            .flat_map(|table| table.indexes_and_constraints()),
    );
    draft.offer(tables.iter().flat_map(|table| table.assigning_trigger()));
    let comments = found.comments.iter().map(|comment| {
        let set = |text: &str| format!("COMMENT ON {} IS {text}", comment.object);
        let object = format!("comment on {}", comment.object);
        Definition::new(object, set(&quote_literal(&comment.text)), set("NULL")).property()
    });
    draft.offer(comments);
    add_views_and_triggers(found, dialect, &mut draft);
    draft.finish()
}

const DIFFERENCES: &str = "translations of views and triggers can differ from their originals in accents, trailing spaces, rounding, \
    the last digits of floats and a trigger's privileges: see \"Remaining differences\" in the manual, and test your triggers";

/// SQLite has no stream, so nobody has to derive its cascades.
fn cascades(table: &Table, dialect: Dialect) -> Vec<Cascade> {
    if dialect == Dialect::Mysql {
        table.cascades().collect()
    } else {
        Vec::new()
    }
}

/// A cascade as a part of [`Definition::version`]. The log has hashes of this text, and a leader copies
/// a table again if its text changes.
fn cascade_version(cascade: &Cascade) -> String {
    let name = |name: &String| format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""));
    let action = |action| match action {
        Action::NoAction => "NoAction",
        Action::Restrict => "Restrict",
        Action::Cascade => "Cascade",
        Action::SetNull => "SetNull",
        Action::SetDefault => "SetDefault",
    };
    format!(
        "Cascade {{ child: {}, columns: [{}], parent: {}, parent_columns: [{}], on_delete: {}, on_update: {} }}",
        name(&cascade.child),
        joined(cascade.columns.iter().map(name)),
        name(&cascade.parent),
        joined(cascade.parent_columns.iter().map(name)),
        action(cascade.on_delete),
        action(cascade.on_update),
    )
}

/// The definition of a table with its columns and its primary key.
pub fn table_definition(table: &Table, dialect: Dialect) -> Definition {
    let name = public(&table.name);
    let key = table.primary_key().map(|key| key.definition.clone());
    let parts = joined(table.columns.iter().map(Column::definition).chain(key));
    let create = format!("CREATE TABLE {name} ({parts})");
    Definition {
        version: format!(
            "{} [{}]",
            table.version,
            joined(cascades(table, dialect).iter().map(cascade_version))
        ),
        ..Definition::new(
            Object::Table(&table.name).to_string(),
            create,
            format!("DROP TABLE {name} CASCADE"),
        )
    }
}

fn add_table(table: &Table, dialect: Dialect, draft: &mut Draft) {
    let object = Object::Table(&table.name).to_string();
    let names = table
        .columns
        .iter()
        .map(|column| &column.name)
        .chain([&table.name]);
    if let Some(long) = names.into_iter().find(|name| name.len() > MAX_NAME_BYTES) {
        return draft.report().refusals.push(format!(
            "{object}: the name {long} has more than {MAX_NAME_BYTES} bytes. Rename it."
        ));
    }
    let definition = table_definition(table, dialect);
    let names = table.columns.iter().map(|column| column.name.clone());
    draft.found.outlines.push(Outline {
        object: object.clone(),
        root: object.clone(),
        namespace: "public".to_owned(),
        name: table.name.clone(),
        columns: names.map(|name| (name, String::new())).collect(),
        parts: Vec::new(),
    });
    let imported = ImportedTable {
        object,
        namespace: "public".to_owned(),
        name: table.name.clone(),
        is_streamed: true,
        rows: table.rows,
        bytes: table.bytes,
        omitted_columns: table.omitted_columns.iter().map(Column::omitted).collect(),
    };
    draft.add_table(&definition, imported);
    draft.found.cascades.extend(cascades(table, dialect));
}

fn add_views_and_triggers(found: &Existing, dialect: Dialect, draft: &mut Draft) {
    let mut translator = Translator::new(found, dialect);
    let (views, refused) = translator.views();
    for (view, reason) in refused {
        let object = Object::View(&view.name).to_string();
        draft
            .report()
            .leave_out(&object, Importance::Usable, &reason, &view.query);
    }
    draft.offer(views);
    if !found.views.is_empty() || !found.triggers.is_empty() {
        draft.report().notes.push(DIFFERENCES.to_owned());
    }
    for trigger in &found.triggers {
        let object = format!("trigger {} of table {}", trigger.name, trigger.table);
        let context = definition_context(draft.schema());
        let planned = translator.trigger(trigger).and_then(|translated| {
            for sql in &translated.statements {
                plan(&context, sql, draft.planner).map_err(|error| error.message().to_owned())?;
            }
            Ok(translated)
        });
        match planned {
            Ok(translated) => {
                if let Some(name) = translated.new_name {
                    draft.report().notes.push(format!("{object} is altered: it is named {name}, since triggers fire in the order of their names"));
                }
                if let Some(table) = translated.unsettled_table {
                    draft.report().set_aside.push(format!("{object} is carried, but sees other rows in table {table} if a statement writes several rows: \
                         AFTER triggers run after all rows, not after each row"));
                }
                draft.offer(translated.definitions);
            }
            Err(reason) => {
                draft
                    .report()
                    .leave_out(&object, Importance::Rule, &reason, &trigger.body);
            }
        }
    }
}
