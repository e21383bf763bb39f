//! Keeps the types that a source cannot declare. A `uuid` is a `CHAR(36)` in MySQL, for example, which an
//! import would take for a text.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_catalog::source::OwnTypes;
use pyql_expression::function::definitions;
use pyql_introspection::definitions::{Definition, Definitions, Importance};
use pyql_source::import::{applied, definition_context};
use pyql_types::Type;
use pyql_types::name::quote;

use super::{Questions, try_define};
use crate::failure::Result;
use crate::work::ImportTransaction;

/// The type that an import gives a column, as it is recorded. In SQLite, the digits of a timestamp depend
/// on the rows.
fn recorded(ty: &Type) -> String {
    match ty {
        Type::Timestamp(_) | Type::Timestamptz(_) => ty.without_modifier().to_string(),
        _ => ty.to_string(),
    }
}

/// Finds the columns of `schema` to which the `source` would give another type.
pub(crate) fn find(schema: &Schema, source: &Definitions) -> OwnTypes {
    let mut imported = Arc::new(Schema::empty());
    for definition in source
        .before_rows
        .iter()
        .filter(|definition| !is_rule(definition))
    {
        imported = applied(&imported, &definition.create, pyql_planner::plan).unwrap_or(imported);
    }
    let mut found = OwnTypes::new();
    for table in schema.tables.values() {
        let Some(other) = imported.table_named(table.namespace, &table.name) else {
            continue;
        };
        for (_, column) in table.visible() {
            if let Some((_, Column { ty, .. })) = other.column_named(&column.name)
                && ty.to_string() != column.ty.to_string()
                && !(ty.widens_to(&column.ty) && column.ty.widens_to(ty))
            {
                let columns = found.entry(table.name.clone()).or_default();
                columns.insert(column.name.clone(), recorded(ty));
            }
        }
    }
    found
}

/// Whether a table has a column with a type of its own.
pub(super) fn has_own(table: &Table, schema: &Schema) -> bool {
    let mut all = schema
        .sources()
        .filter_map(|source| source.carried.own_types.as_ref());
    all.any(|own_types| own_types.contains_key(&table.name))
}

/// The name under which the owner gives up the types of a table.
pub(super) fn loss(table: &Table) -> String {
    format!("the types of table {}", table.flat_name())
}

/// Whether a definition before the rows is a default or a limit, which depends on its column's type.
pub(crate) fn is_rule(definition: &Definition) -> bool {
    definition.importance == Importance::Rule
}

fn default_object(table: &str, column: &str) -> String {
    format!("default of column {column} of table {table}")
}

/// The defaults and limits of the `source`, without those for a type that their column does not have.
/// Such a column has its own default, until the source gets another.
pub(crate) fn fitting_rules(work: &ImportTransaction, source: &Definitions) -> Vec<Definition> {
    let own_types = work.source.carried.own_types.as_ref();
    let columns = own_types.into_iter().flatten();
    let columns =
        columns.flat_map(|(table, columns)| columns.keys().map(move |column| (table, column)));
    let (defaults, limited): (BTreeSet<_>, BTreeSet<_>) = columns
        .map(|(table, column)| {
            (
                default_object(table, column),
                format!("{column} of table {table}"),
            )
        })
        .unzip();
    let fits = |rule: &&Definition| match rule.object.strip_prefix("constraint ") {
        // A limit is named like `pyql_length_COLUMN`.
        Some(limit) => {
            !(is_generated(limit)
                && limit
                    .splitn(3, '_')
                    .nth(2)
                    .is_some_and(|rest| limited.contains(rest)))
        }
        None => {
            !(defaults.contains(&rule.object) && work.source.imported.contains_key(&rule.object))
        }
    };
    let rules = source
        .before_rows
        .iter()
        .filter(|definition| is_rule(definition));
    rules.filter(fits).cloned().collect()
}

/// Gives the columns of the tables that were created again their own types, unless the source has changed
/// them. These tables must have neither defaults nor rows. Returns what cannot come back.
pub(crate) async fn restore(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    questions: &Questions,
) -> Result<Vec<String>> {
    let Some(earlier) = work.source.carried.own_types.clone() else {
        return Ok(Vec::new());
    };
    let after = work.schema();
    let mut own_types = OwnTypes::new();
    let mut losses = Vec::new();
    for old in before.tables.values() {
        let Some((columns, new)) = earlier
            .get(&old.name)
            .zip(after.table_named(old.namespace, &old.name))
        else {
            continue;
        };
        let mut kept = BTreeMap::new();
        for (name, imported) in columns {
            let Some(((_, former), (_, present))) =
                old.column_named(name).zip(new.column_named(name))
            else {
                continue;
            };
            if new.id != old.id {
                if recorded(&present.ty) != *imported || !questions.keeps_types(old) {
                    continue;
                }
                if let Some(reason) = retype(work, before, old, [former, present]).await? {
                    losses.push(format!(
                        "the type {} of column {name} of table {}: {reason}",
                        former.ty, old.name
                    ));
                    continue;
                }
            }
            kept.insert(name.clone(), imported.clone());
        }
        own_types.extend((!kept.is_empty()).then(|| (old.name.clone(), kept)));
    }
    if own_types != earlier {
        work.source_mut().carried.own_types = Some(own_types);
    }
    Ok(losses)
}

/// Gives a column its former type, and its former default unless the source's has changed. Returns why
/// that is not possible.
async fn retype(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    table: &Table,
    [former, present]: [&Column; 2],
) -> Result<Option<String>> {
    let alter = format!(
        "ALTER TABLE {} ALTER {}",
        table.qualified(),
        quote(&former.name)
    );
    let is_computed = present.identity.is_some() || present.generated.is_some();
    let using = if is_computed { "" } else { " USING NULL" };
    let refusal = try_define(work, &format!("{alter} TYPE {}{using}", former.ty)).await?;
    let object = default_object(&table.name, &former.name);
    let earlier = before
        .sources()
        .find_map(|source| source.imported.get(&object));
    match definitions::default(&definition_context(before), former) {
        Some(default)
            if refusal.is_none()
                && !is_computed
                && earlier == work.source.imported.get(&object) =>
        {
            try_define(work, &format!("{alter} SET DEFAULT {default}")).await
        }
        _ => Ok(refusal),
    }
}
