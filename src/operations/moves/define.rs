//! Brings the data cluster's objects in line with the source's definitions.
//!
//! An object whose definition has changed is dropped with all that depends on it. Then all objects
//! are created that do not exist. A table that is created anew needs its rows again. A table that has
//! only got more columns is altered instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation;
use pyql_catalog::named::ObjectChange;
use pyql_catalog::schema::Schema;
use pyql_catalog::source::ImportedObject;
use pyql_engine::source::message::SourceError;
use pyql_introspection::definitions::{Definition, Definitions, Importance, Object, Report};
use pyql_source::import::unexplained;
use pyql_source::layout::stores_rows;
use pyql_types::id::TableId;

use crate::apply::Link;
use crate::failure::{Failure, Result, refuse_any};
use crate::work::{ImportTransaction, MoveContext};

/// The number of objects after which an import that clients do not see commits.
const CHECKPOINT_OBJECTS: usize = 256;

/// The tables that have rows of the source.
pub(crate) fn row_tables(schema: &Schema) -> BTreeSet<TableId> {
    schema
        .tables
        .keys()
        .copied()
        .filter(|id| stores_rows(schema, *id))
        .collect()
}

/// What is remembered of all definitions.
pub(crate) fn remembered(definitions: &Definitions) -> BTreeMap<String, ImportedObject> {
    definitions
        .all()
        .map(|definition| (definition.object.clone(), imported(definition)))
        .collect()
}

fn imported(definition: &Definition) -> ImportedObject {
    ImportedObject {
        hash: definition.hash(),
        drop: definition.drop.clone(),
    }
}

/// Whether an imported object fits its definition, or will after [`grow`].
fn is_kept(work: &ImportTransaction, old: &ImportedObject, definition: &Definition) -> bool {
    match &definition.growth {
        // The stream confirms the values of the new columns, so nothing may commit before it has.
        Some(growth) => growth.from == Some(old.hash) && !work.is_hidden(),
        None => definition.hash() == old.hash,
    }
}

/// Adds the new columns to a table that was kept. If the data cluster refuses that, the next attempt
/// copies the table.
async fn grow(work: &mut ImportTransaction, definition: &Definition) -> Result<()> {
    let Some(growth) = &definition.growth else {
        return Ok(());
    };
    for sql in &growth.statements {
        match work.statements.define(sql).await {
            Err(failure) if is_of_definition(&failure) => {
                let schema = work.schema();
                let tables = schema
                    .tables
                    .values()
                    .filter(|table| definition.identity() == Object::Table(&table.flat_name()));
                return Err(SourceError::Outdated(
                    tables.map(|table| table.id).collect(),
                    failure.reason(),
                )
                .into());
            }
            added => added?,
        }
    }
    let object = definition.object.clone();
    work.source_mut()
        .imported
        .insert(object, imported(definition));
    Ok(())
}

/// Drops the objects that have changed or are gone, and the `stale` tables. So go the tables that have
/// lost a column by that, and those whose rows the dropped ones would change by their cascades.
pub(crate) async fn drop_outdated(
    work: &mut ImportTransaction,
    definitions: &Definitions,
    mut stale: BTreeSet<TableId>,
) -> Result<()> {
    let before = work.schema();
    let present: BTreeMap<_, _> = definitions
        .all()
        .map(|definition| (&definition.object, definition))
        .collect();
    for (object, old) in &work.source.clone().imported {
        if present
            .get(object)
            .is_none_or(|definition| !is_kept(work, old, definition))
        {
            drop_object(work, &old.drop).await?;
            work.source_mut().imported.remove(object);
        }
    }
    let after = work.schema();
    let is_altered = |id: &TableId| {
        before.table(*id).map(|table| &table.columns)
            != after.table(*id).map(|table| &table.columns)
    };
    stale.extend(row_tables(&before).into_iter().filter(is_altered));
    // The changes of a parent that is new were not followed either.
    let names: BTreeSet<_> = before
        .tables
        .values()
        .map(|table| table.flat_name())
        .collect();
    let orphans = definitions
        .cascades
        .iter()
        .filter(|cascade| !names.contains(&*cascade.parent));
    let orphans: BTreeSet<_> = orphans.map(|cascade| &*cascade.child).collect();
    stale.extend(
        before
            .tables
            .values()
            .filter(|table| orphans.contains(&*table.flat_name()))
            .map(|table| table.id),
    );
    let links = Link::all(&before, &definitions.cascades);
    while let Some(link) = links
        .iter()
        .find(|link| stale.contains(&link.parent) && !stale.contains(&link.child))
    {
        stale.insert(link.child);
    }
    for table in stale
        .iter()
        .filter(|id| stores_rows(&after, **id))
        .filter_map(|id| after.table(*id))
    {
        drop_object(work, &format!("DROP TABLE {} CASCADE", table.qualified())).await?;
    }
    Ok(())
}

/// Gives the data cluster the locale of the source, or else the one with which it was created. All
/// objects depend on it, so they are dropped if it orders texts in another way than before.
pub(crate) async fn adopt_locale(
    work: &mut ImportTransaction,
    site: &MoveContext,
    definitions: &Definitions,
) -> Result<()> {
    let wanted = definitions.locale.clone().or(site.declared_locale()?);
    let order =
        |locale: Option<&collation::Definition>| locale.and_then(|locale| locale.collator.clone());
    if order(wanted.as_deref()) != order(work.schema().locale.as_deref()) {
        drop_all(work).await?;
        let change = SchemaChange::Objects(ObjectChange::Locale(wanted));
        work.statements.change(vec![change]).await?;
    }
    Ok(())
}

/// Makes a future `citext` know the same letters as in the source. An existing type stays as it is,
/// since keys and indexes depend on it.
pub(crate) async fn adopt_citext(
    work: &mut ImportTransaction,
    definitions: &Definitions,
) -> Result<()> {
    let schema = work.schema();
    if schema.has_ascii_citext() == definitions.has_ascii_citext
        || schema.extensions.contains_key("citext")
        || schema.native.is_on()
    {
        return Ok(());
    }
    let mut locale = match schema.locale.as_deref() {
        Some(locale) => locale.clone(),
        None => collation::Definition::of_libc("C", "C")?,
    };
    locale.has_ascii_citext = definitions.has_ascii_citext;
    let change = SchemaChange::Objects(ObjectChange::Locale(Some(Arc::new(locale))));
    work.statements.change(vec![change]).await
}

/// Names the `citext` columns that know other letters than in the source, in tables from this oid on.
pub(crate) fn altered_citext(
    schema: &Schema,
    first_oid: u32,
    definitions: &Definitions,
) -> Vec<String> {
    let mut found = Vec::new();
    for table in schema
        .tables
        .values()
        .filter(|table| table.id.0 >= first_oid)
    {
        for (_, column) in table.visible() {
            let ty = column.ty.element();
            if ty.is_citext() && ty.is_ascii_citext() != definitions.has_ascii_citext {
                let how = if ty.is_ascii_citext() {
                    "different"
                } else {
                    "equal"
                };
                found.push(format!(
                    "column {} of table {} is altered: in the citext of this pyql database, Ö and ö are {how}. To avoid this, import the source into a new pyql database",
                    column.name, table.flat_name()
                ));
            }
        }
    }
    found
}

/// Drops all imported objects.
pub(crate) async fn drop_all(work: &mut ImportTransaction) -> Result<()> {
    drop_outdated(work, &Definitions::default(), row_tables(&work.schema())).await
}

async fn drop_object(work: &mut ImportTransaction, sql: &str) -> Result<()> {
    match work.statements.plan(sql) {
        Ok(statement) => work.statements.run(&statement).await,
        Err(error) if has_nothing_to_drop(error.state()) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Whether the statement that drops an imported object can be planned.
fn exists(work: &ImportTransaction, definition: &Definition) -> Result<bool> {
    match work.statements.plan(&definition.drop) {
        Ok(_) => Ok(true),
        Err(error) if has_nothing_to_drop(error.state()) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether planning the removal of an object has failed because there is no such object of its own.
fn has_nothing_to_drop(state: SqlState) -> bool {
    // It has gone with another object, whose successor may have its name.
    const GONE: [SqlState; 6] = [
        SqlState::UNDEFINED_TABLE,
        SqlState::UNDEFINED_COLUMN,
        SqlState::UNDEFINED_FUNCTION,
        SqlState::UNDEFINED_OBJECT,
        SqlState::INVALID_SCHEMA_NAME,
        SqlState::WRONG_OBJECT_TYPE,
    ];
    // A cutback remembers all definitions of the source, also those that a data cluster refuses.
    const NEVER_CREATED: [SqlState; 3] = [
        SqlState::FEATURE_NOT_SUPPORTED,
        SqlState::SYNTAX_ERROR,
        SqlState::RESERVED_NAME,
    ];
    // It goes with another object, as a partition's index does with the index of the parent.
    const PART_OF_ANOTHER: [SqlState; 2] = [
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
        SqlState::INVALID_TABLE_DEFINITION,
    ];
    GONE.contains(&state) || NEVER_CREATED.contains(&state) || PART_OF_ANOTHER.contains(&state)
}

/// Creates the objects that do not exist, and reports those that the data cluster refuses.
pub(crate) async fn create(
    mut work: ImportTransaction,
    definitions: &[Definition],
    report: &mut Report,
) -> Result<ImportTransaction> {
    let is_in_place = work
        .source
        .automatic
        .is_some_and(|options| options.copies_nothing);
    let mut created = 0;
    for definition in definitions
        .iter()
        .filter(|definition| !is_in_place || definition.importance != Importance::Auxiliary)
    {
        let is_known = work.source.imported.contains_key(&definition.object);
        if is_known && !definition.is_property && exists(&work, definition)? {
            grow(&mut work, definition).await?;
            continue;
        }
        match create_one(&mut work, definition, report).await {
            Ok(()) if is_known && definition.growth.is_none() => {}
            Ok(()) => drop(
                work.source_mut()
                    .imported
                    .insert(definition.object.clone(), imported(definition)),
            ),
            Err(failure) if is_of_definition(&failure) => {
                report.leave_out(
                    &definition.object,
                    definition.importance,
                    &failure.reason(),
                    definition.text(),
                );
            }
            Err(failure) => return Err(failure),
        }
        created += 1;
        if created % CHECKPOINT_OBJECTS == 0 {
            work = work.checkpoint().await?;
        }
    }
    Ok(work)
}

/// Fails if the data cluster has refused one of the tables.
pub(crate) fn expect_tables(
    work: &ImportTransaction,
    definitions: &Definitions,
    report: &Report,
) -> Result<()> {
    let mut tables = definitions.tables.iter();
    let Some(lost) = tables.find(|table| !work.source.imported.contains_key(&table.object)) else {
        return Ok(());
    };
    let omission = report.omission_of(&lost.object);
    Err(Failure::refused(omission.unwrap_or(&lost.object)))
}

/// Fails if the imported relations differ from the source's in a way that the report does not explain.
pub(crate) fn expect_outlines(
    work: &ImportTransaction,
    definitions: &Definitions,
    report: &Report,
) -> Result<()> {
    let differences = unexplained(&work.schema(), &definitions.outlines, report);
    refuse_any("the import differs from the source", differences.iter())
}

async fn create_one(
    work: &mut ImportTransaction,
    definition: &Definition,
    report: &mut Report,
) -> Result<()> {
    let sql = format!("{}{}", definition.create, definition.numbering);
    match (work.statements.define(&sql).await, &definition.fallback) {
        (Err(failure), Some(fallback)) if is_of_definition(&failure) => {
            work.statements.define(fallback).await?;
            report.notes.push(format!(
                "{} holds only for new rows: {}",
                definition.object,
                failure.reason()
            ));
            Ok(())
        }
        (created, _) => created,
    }
}

/// Whether a failure is due to the statement, and not to the state of the nodes.
pub(crate) fn is_of_definition(failure: &Failure) -> bool {
    failure.is_lasting()
        && !matches!(failure, Failure::Cluster(error) if error.state().class() == *b"53")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_to_plan_does_not_count_as_dropped() {
        assert!(has_nothing_to_drop(SqlState::UNDEFINED_TABLE));
        for state in [
            SqlState::OUT_OF_MEMORY,
            SqlState::QUERY_CANCELED,
            SqlState::INTERNAL_ERROR,
        ] {
            assert!(!has_nothing_to_drop(state), "{state}");
        }
    }
}
