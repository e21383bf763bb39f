//! Computes the definitions that the tables have during and after a migration, from its net effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Namespace, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_source::engine::{SchemaStep, Translation};
use pyql_source::layout::stores_rows;
use pyql_source::migration::Migration;
use pyql_types::id::TableId;
use pyql_types::name::quote;

use super::definition::{Attribute, Definition, Renames, is_garbled};
use super::journal::Journal;
use super::original::Saved;
use super::transition::Transition;
use super::{DROPPED_COLUMN, NEW_COLUMN, references};
use crate::names::{OWN, is_table_name};
use crate::session::Session;

/// A table that a migration changes, or whose foreign keys it may have to create again.
pub(super) struct TablePlan {
    pub(super) id: TableId,
    /// The table at first, with the successors of its converted columns, with the defaults that fill its
    /// new columns, and at last. All have its first name.
    pub(super) states: [Definition; 4],
    /// The name that the table gets at the end.
    pub(super) name: String,
    /// For each successor, its position in the data cluster's new rows, and its provisional name.
    pub(super) successors: Vec<(usize, String)>,
    /// The folded names of the columns that are dropped or renamed.
    pub(super) lost_names: Vec<String>,
    /// For a new table, what follows the list of its columns in CREATE TABLE.
    pub(super) options: Option<String>,
    /// Whether a restore replaces the dropped table by one of the same name.
    pub(super) is_replaced: bool,
    pub(super) is_new: bool,
    pub(super) is_dropped: bool,
}

impl TablePlan {
    /// The transition from one of the states to the next.
    pub(super) fn stage(&self, number: usize) -> Transition<'_> {
        Transition {
            from: &self.states[number],
            to: &self.states[number + 1],
        }
    }

    pub(super) fn whole(&self) -> Transition<'_> {
        let [from, .., to] = &self.states;
        Transition { from, to }
    }

    pub(super) fn changes(&self) -> bool {
        let [from, .., to] = &self.states;
        from != to || from.name != self.name
    }
}

/// A table while its new definition is worked out.
pub(super) struct Draft<'a> {
    pub(super) migration: &'a Migration,
    pub(super) is_mariadb: bool,
    /// The collation of new texts, which compares by code points.
    pub(super) collation: &'static str,
    /// The table in the data cluster. `None` if the migration creates it.
    pub(super) old: Option<&'a Arc<Table>>,
    /// A dropped table stays as it is here.
    pub(super) new: &'a Arc<Table>,
    pub(super) is_dropped: bool,
    /// Set if a restore creates the table from its original, which needs no edits.
    pub(super) saved: Option<Saved>,
    pub(super) before: Definition,
    pub(super) after: Definition,
    /// The columns that the data cluster renames, and the hidden names of those that it drops.
    pub(super) renames: Renames,
    /// The positions of the successors in the data cluster's new rows, by their slots.
    pub(super) successors: BTreeMap<usize, usize>,
    /// The defaults that fill the other new columns, by their slots.
    pub(super) fills: BTreeMap<usize, Option<String>>,
}

/// Reads the tables that a migration concerns, and plans their changes.
pub(super) async fn plan(
    session: &mut Session,
    migration: &Migration,
    journal: &Journal,
) -> Result<Translation<Vec<TablePlan>>> {
    let changed = match changed_tables(migration) {
        Ok(changed) if !changed.is_empty() => changed,
        other => return Ok(other.map(|_| Vec::new())),
    };
    let prefix = format!("{OWN}{}", session.config.shard.name(""));
    let mut drafts = Vec::new();
    for id in references::with_relatives(migration, changed) {
        let [old, new] = [&migration.before, &migration.after].map(|own| stored_table(own, id));
        let Some(table) = new.or(old) else { continue };
        let original = match old {
            Some(_) => None,
            None => migration.steps_of(id).find_map(|step| step.original()),
        };
        let saved = match original.map(|own| Saved::parse(table, own)).transpose() {
            Ok(saved) => saved,
            Err(unusable) => return Ok(Err(unusable)),
        };
        let mut before = match (old, &saved) {
            (Some(old), _) => Definition::read(session, &old.name).await?,
            (None, Some(saved)) => Definition {
                name: format!("{prefix}new_{id}"),
                ..saved.definition.clone()
            },
            (None, None) => Definition {
                name: format!("{prefix}new_{id}"),
                collation: format!("COLLATE {}", session.collation()),
                ..Definition::default()
            },
        };
        if let Some(known) = journal.tables.get(&id) {
            known.identify(&mut before)?;
        }
        drafts.push(Draft {
            migration,
            is_mariadb: session.is_mariadb,
            collation: session.collation(),
            old,
            new: table,
            is_dropped: new.is_none(),
            saved,
            after: before.clone(),
            before,
            renames: Renames::new(),
            successors: BTreeMap::new(),
            fills: BTreeMap::new(),
        });
    }
    let folds_names = session.value("SELECT @@lower_case_table_names").await? == Some(1_u8);
    Ok(edit(&mut drafts, folds_names).map(|()| {
        drafts
            .into_iter()
            .map(|draft| draft.finish(&prefix))
            .collect()
    }))
}

fn stored_table(schema: &Schema, id: TableId) -> Option<&Arc<Table>> {
    schema
        .table(id)
        .filter(|table| stores_rows(schema, table.id))
}

/// Fails for a change that the difference of the tables does not show.
fn changed_tables(migration: &Migration) -> Translation<BTreeSet<TableId>> {
    use SchemaChange as Change;
    let mut tables = BTreeSet::new();
    let is_made = |step: &SchemaStep<'_>| !step.stays_in_cluster();
    for step in migration.steps().filter(is_made) {
        match step.change {
            Change::CreateTable(_)
            | Change::DropTable(_)
            | Change::RenameTable { .. }
            | Change::AddColumn { .. }
            | Change::DropColumn { .. }
            | Change::RenameColumn { .. }
            | Change::SetType { .. }
            | Change::Redeclare { .. }
            | Change::SetCollation { .. }
            | Change::SetDefault { .. }
            | Change::SetGenerated { .. }
            | Change::SetNotNull { .. }
            | Change::SetIdentity { .. }
            | Change::AddPrimaryKey { .. }
            | Change::DropPrimaryKey { .. }
            | Change::AddIndex { .. }
            | Change::DropIndex { .. }
            | Change::RenameIndex { .. }
            | Change::AddForeignKey { .. }
            | Change::AddCheck { .. }
            | Change::DropConstraint { .. }
            | Change::RenameConstraint { .. } => tables.extend(step.change.table()),
            // The server has an enum only as the type of a column, which has changes of its own.
            Change::Validate { .. } | Change::PutTypes(_) | Change::DropType(_) => {}
            Change::PutTriggers { .. } | Change::SetTriggers { .. } => {
                return Err("a change of triggers".to_owned());
            }
            Change::PutPartitioning { .. } => return Err("partitioning or inheritance".to_owned()),
            Change::CreateSequence(_) | Change::AlterSequence(_) => {
                return Err("a sequence that no column owns".to_owned());
            }
            _ => return Err("this change of a schema, view, function or collation".to_owned()),
        }
    }
    Ok(tables)
}

fn edit(drafts: &mut [Draft<'_>], folds_names: bool) -> Translation<()> {
    for draft in drafts.iter_mut() {
        draft.check_name(folds_names)?;
        if draft.saved.is_none() {
            draft.edit_columns()?;
        }
    }
    references::edit(drafts)?;
    let mut edited = drafts.iter_mut().filter(|draft| draft.saved.is_none());
    edited.try_for_each(Draft::edit_parts)?;
    drafts.iter().try_for_each(Draft::check_undo)
}

impl Draft<'_> {
    fn check_name(&self, folds_names: bool) -> Translation<()> {
        let name = &self.new.name;
        if self.new.namespace != Namespace::Public {
            Err("a table outside the schema public".to_owned())
        } else if *name == self.before.name {
            Ok(())
        } else if folds_names && *name != name.to_lowercase() {
            Err(format!(
                "the table name {} under lower_case_table_names = 1",
                quote(name)
            ))
        } else if is_table_name(name) {
            Ok(())
        } else {
            Err(format!("the table name {}", quote(name)))
        }
    }

    /// Fails if the migration could not be completed, or not be undone exactly.
    fn check_undo(&self) -> Translation<()> {
        let mut pinned = self
            .before
            .pinned
            .iter()
            .filter_map(|name| self.before.field(name));
        let is_hidden = |slot| {
            self.after
                .in_slot(slot)
                .is_some_and(|own| own.name.starts_with(DROPPED_COLUMN))
        };
        if let Some(field) = pinned.find(|field| is_hidden(field.slot)) {
            return Err(format!(
                "dropping or converting column {}, which the source's partitions or periods use,",
                field.name
            ));
        }
        let back = Transition {
            from: &self.after,
            to: &self.before,
        };
        match back
            .clauses(self.is_mariadb)
            .iter()
            .find(|clause| is_garbled(clause))
        {
            Some(clause) => Err(format!(
                "changing a definition in which the server prints ? for some characters ({clause})"
            )),
            None => Ok(()),
        }
    }

    fn finish(mut self, prefix: &str) -> TablePlan {
        let mut name = self.new.name.clone();
        if self.is_dropped {
            name = format!("{prefix}dropped_{}", self.new.id);
        }
        if self.old.is_none() {
            self.before = Definition {
                references: Vec::new(),
                ..self.after.clone()
            };
        }

        let mut prepared = self.before.clone();
        let mut filled = self.after.clone();
        let mut successors = Vec::new();
        let mut place = 0;
        for field in &mut filled.fields {
            if let Some(default) = self.fills.get(&field.slot) {
                field.set(Attribute::Default, default.as_deref());
                continue;
            }
            if let Some(position) = self.successors.get(&field.slot) {
                let mut empty = field.clone();
                empty.name = format!("{NEW_COLUMN}{}", field.slot);
                empty
                    .attributes
                    .retain(|own, _| *own <= Attribute::Collation);
                empty.set(Attribute::Invisible, Some("INVISIBLE"));
                successors.push((*position, empty.name.clone()));
                prepared.fields.insert(place, empty);
            }
            place += 1;
        }
        let options = match self.saved {
            Some(saved) => saved.options,
            None => format!("ENGINE = InnoDB {}", self.before.collation),
        };
        let successor = self
            .migration
            .after
            .table_named(Namespace::Public, &self.new.name);
        let is_restored = self
            .migration
            .steps()
            .any(|step| step.before.is_restoring());
        TablePlan {
            id: self.new.id,
            options: self.old.is_none().then_some(options),
            is_replaced: self.is_dropped && is_restored && successor.is_some(),
            states: [self.before, prepared, filled, self.after],
            name,
            successors,
            lost_names: self.renames.into_keys().collect(),
            is_new: self.old.is_none(),
            is_dropped: self.is_dropped,
        }
    }
}
