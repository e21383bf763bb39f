//! Keeps what only pyql has while the tables of a MySQL or SQLite source are imported again: views,
//! policies, privileges, comments, some indexes, and types such as `uuid`.
//!
//! A table whose definition has not changed since the cutback is only emptied. Any other is created
//! again, and gets all that back. If something does not fit any more, the import changes nothing, and
//! asks the owner.

mod policies;
pub(crate) mod types;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::schema::{CommentTarget, Schema, Table};
use pyql_engine::source::message::SourceError;
use pyql_expression::function::definitions::index as index_definition;
use pyql_expression::function::string::quote_literal;
use pyql_introspection::definitions::{Definitions, Object};
use pyql_source::import::definition_context;
use pyql_source::migration::is_left_out_of_mysql;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::{joined, quote};

use crate::define::{is_of_definition, row_tables};
use crate::direct_changes::former_privileges;
use crate::failure::{Failure, Result, refuse_any};
use crate::work::ImportTransaction;

/// What imports would lose, and what the owner has given up. Only the leader knows it, so the next leader
/// asks again.
#[derive(Default)]
pub(crate) struct Questions {
    /// The losses that the last failure has named, under each table that its command names.
    asked: BTreeMap<TableId, Vec<String>>,
    given_up: BTreeSet<String>,
}

impl Questions {
    /// Takes the order to import a table again as the answer to what was asked about it. Returns whether
    /// anything was asked.
    pub(crate) fn answer(&mut self, table: TableId) -> bool {
        let losses = self.asked.remove(&table);
        self.given_up.extend(losses.iter().flatten().cloned());
        losses.is_some()
    }

    /// Fails unless the owner has given up all `losses`, which the import of `tables` causes.
    fn ask(&mut self, mut losses: Vec<String>, tables: &[&Arc<Table>]) -> Result<()> {
        losses.retain(|loss| !self.given_up.contains(loss));
        if losses.is_empty() {
            return Ok(());
        }
        self.asked = tables
            .iter()
            .map(|table| (table.id, losses.clone()))
            .collect();
        let title = format!(
            "a change of the source would lose objects that only pyql has. Undo the change, or give them up with {}",
            command(tables)
        );
        refuse_any(&title, losses.iter())
    }

    /// Adds the way out to a failure that can mean that a value does not fit a type of pyql's own.
    pub(crate) fn explain(&mut self, failure: Failure, schema: &Schema) -> Failure {
        let Failure::Source(SourceError::Outdated(ids, reason)) = &failure else {
            return failure;
        };
        let tables = ids.iter().filter_map(|id| schema.table(*id));
        let tables: Vec<_> = tables
            .filter(|table| types::has_own(table, schema))
            .collect();
        if tables.is_empty() {
            return failure;
        }
        for table in &tables {
            self.asked.insert(table.id, vec![types::loss(table)]);
        }
        let reason = format!(
            "{reason}. If a value does not fit its type in pyql, correct it, or take the source's types with {}",
            command(&tables)
        );
        SourceError::Outdated(ids.clone(), reason).into()
    }

    fn keeps_types(&self, table: &Table) -> bool {
        !self.given_up.contains(&types::loss(table))
    }
}

/// The statement with which the owner answers a question about these tables.
fn command(tables: &[&Arc<Table>]) -> String {
    let names = joined(tables.iter().map(|table| quote_literal(&table.flat_name())));
    format!("CALL pyql.reimport(ARRAY[{names}])")
}

/// Whether an import has made an object of `schema`.
fn is_imported(schema: &Schema, object: &str) -> bool {
    schema
        .sources()
        .any(|source| source.imported.contains_key(object))
}

/// Whether an import could lose something. It must then not commit before [`restore`].
pub(crate) fn has_additions(schema: &Schema) -> bool {
    let is_own_view =
        |id: &TableId| !is_imported(schema, &Object::View(&schema.describe(id.0).1).to_string());
    schema
        .sources()
        .any(|source| source.carried.own_types.is_some())
        || schema.views.keys().any(is_own_view)
        || schema
            .privileges
            .values()
            .any(|privileges| privileges.has_row_security)
}

/// Empties those of the `stale` tables that the source still defines as it did at the cutback, and takes
/// them out of `stale`. They lose only the foreign keys, which the import adds again after the rows.
pub(crate) async fn empty_unchanged(
    work: &mut ImportTransaction,
    definitions: &Definitions,
    questions: &Questions,
    stale: &mut BTreeSet<TableId>,
) -> Result<BTreeSet<TableId>> {
    if work.source.carried.own_types.is_none() {
        return Ok(BTreeSet::new());
    }
    let schema = work.schema();
    let outlines = definitions.outlines.iter();
    let outlines: BTreeMap<_, _> = outlines.map(|outline| (&outline.name, outline)).collect();
    let is_unchanged = |table: &Arc<Table>| {
        outlines.get(&table.name).is_some_and(|outline| {
            let columns = table.visible().map(|(_, column)| &column.name);
            work.source.imported.contains_key(&outline.object)
                && columns.eq(outline.columns.iter().map(|(name, _)| name))
                && questions.keeps_types(table)
        })
    };
    let mut emptied = &*stale & &row_tables(&schema);
    emptied.retain(|id| schema.table(*id).is_some_and(is_unchanged));
    stale.retain(|id| !emptied.contains(id));
    for table in schema.tables.values() {
        for key in &table.foreign_keys {
            if emptied.contains(&table.id) || emptied.contains(&key.parent) {
                let sql = format!(
                    "ALTER TABLE {} DROP CONSTRAINT {}",
                    table.qualified(),
                    quote(&key.name)
                );
                work.statements.define(&sql).await?;
            }
        }
    }
    if !emptied.is_empty() {
        let tables = Vec::from_iter(emptied.iter().copied());
        work.statements.executor().truncate(&tables).await?;
    }
    Ok(emptied)
}

/// Gives back what has gone with the tables of `before`. The new tables must have their types, and no rows.
/// Fails if something would be lost that the owner has not given up.
pub(crate) async fn restore(
    work: &mut ImportTransaction,
    (before, definitions): (&Arc<Schema>, &Definitions),
    questions: &mut Questions,
    mut losses: Vec<String>,
) -> Result<()> {
    losses.extend(views::restore(work, before, definitions).await?);
    let after = work.schema();
    let privileges = former_privileges(before, &after);
    if !privileges.is_empty() {
        work.statements.change(privileges).await?;
    }
    for table in before.tables.values() {
        let name = table.flat_name();
        if let Some(new) = after.table_named(table.namespace, &table.name) {
            let lost = policies::restore(work, before, table, new.id).await?;
            losses.extend(lost.iter().map(|policy| {
                format!("policy {policy} of table {name}, whose rows would be denied")
            }));
            if new.id != table.id {
                restore_indexes(work, before, table).await?;
            }
        } else if before.privileges_of(table.id.0).has_row_security {
            losses.push(format!(
                "the row security of table {name}, which was dropped or renamed: a table with its rows would show them all"
            ));
        }
    }
    for routine in before.routines.values() {
        let object = Object::Function(&format!("{}()", routine.name)).to_string();
        if !after.routines.contains_key(&routine.id) && !is_imported(before, &object) {
            losses.push(format!("{} {}", routine.word(), routine.name));
        }
    }
    let remarks = remarks(before, &work.schema());
    if !remarks.is_empty() {
        work.statements.change(remarks).await?;
    }
    let tables = row_tables(before)
        .into_iter()
        .filter_map(|id| before.table(id));
    let (gone, kept): (Vec<_>, Vec<_>) = tables.partition(|table| after.table(table.id).is_none());
    // Without a dropped table, an imported view has changed. Any table then serves for the answer.
    let named = if gone.is_empty() {
        &kept[..kept.len().min(1)]
    } else {
        &gone[..]
    };
    questions.ask(losses, named)
}

/// Runs a statement, and returns why the schema has no place for its object, if it has none.
async fn try_define(work: &mut ImportTransaction, sql: &str) -> Result<Option<String>> {
    match work.statements.define(sql).await {
        Err(failure) if is_of_definition(&failure) => Ok(Some(failure.reason())),
        defined => defined.map(|()| None),
    }
}

/// Creates the indexes of a table again that its source cannot have. As in PostgreSQL, an index goes with
/// its columns.
async fn restore_indexes(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    table: &Table,
) -> Result<()> {
    let context = definition_context(before);
    for index in &table.indexes {
        let object = format!("index {} of table {}", index.name, table.flat_name());
        if is_left_out_of_mysql(index)
            && !is_imported(before, &object)
            && let Some(sql) = index_definition(&context, index.id)
        {
            try_define(work, &sql).await?;
        }
    }
    Ok(())
}

/// Gives each relation that was created again the authors of its code, and the comments that its source lacks.
fn remarks(before: &Schema, after: &Schema) -> Vec<SchemaChange> {
    let mut changes = Vec::new();
    for old in before.tables.values().chain(before.view_headings()) {
        let successor = after.relation_named(old.namespace, &old.name);
        let successor = successor.and_then(|relation| after.heading(TableId(relation.oid)));
        let Some(new) = successor.filter(|new| new.id != old.id) else {
            continue;
        };
        if let Some(authors) = before.authors.get(&old.id.0) {
            changes.push(SchemaChange::Privileges(PrivilegeChange::Authors(
                new.id.0,
                authors.clone(),
            )));
        }
        let name = old.qualified();
        let columns = old.visible().filter_map(|(_, column)| {
            let from = CommentTarget::Column(old.id, column.id);
            let on = CommentTarget::Column(new.id, new.column_named(&column.name)?.1.id);
            Some((format!("COLUMN {name}.{}", quote(&column.name)), [from, on]))
        });
        let whole = [old.id, new.id].map(|id| CommentTarget::Relation(ObjectId(id.0)));
        for (object, [from, on]) in columns.chain([(format!("TABLE {name}"), whole)]) {
            if let Some(text) = before.comments.get(&from)
                && !is_imported(before, &format!("comment on {object}"))
            {
                let remark = Remark::Text(Some(text.to_string()));
                changes.push(SchemaChange::Comment { on, remark });
            }
        }
    }
    changes
}
