//! Keeps the owner, the grants and the row security of a table that an import creates again. A MySQL
//! or SQLite source knows none of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{Policy, PolicyCondition, PrivilegeChange};
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::function::deparse_stored;
use pyql_expression::stored;
use pyql_introspection::definitions::Object;
use pyql_source::import::definition_context;
use pyql_types::id::TableId;

use crate::define::is_of_definition;
use crate::direct_changes::former_privileges;
use crate::failure::Result;
use crate::work::ImportTransaction;

/// The maximum number of notes that [`DroppedNotes`] keeps. It leaves room for the other notes of a
/// source, since only a limited number is shown.
const DROPPED_NOTES_MAX: usize = 500;

/// The notes that [`restore`] has returned, in the leader's memory. They only inform the user: the
/// row security itself is in the schema.
#[derive(Default)]
pub(crate) struct DroppedNotes {
    kept: BTreeSet<String>,
    /// Whether a note was left out because of [`DROPPED_NOTES_MAX`].
    is_incomplete: bool,
}

impl DroppedNotes {
    /// Keeps a note if there is room. The caller must also write it to the log.
    pub(crate) fn insert(&mut self, note: String) {
        if self.kept.len() < DROPPED_NOTES_MAX {
            self.kept.insert(note);
        } else if !self.kept.contains(&note) {
            self.is_incomplete = true;
        }
    }

    /// Returns the notes to show. If some are left out, the first note says so.
    pub(crate) fn notes(&self) -> Vec<String> {
        let warning = self.is_incomplete.then(|| {
            format!(
                "imports have dropped more policies, views or tables with row security than the {DROPPED_NOTES_MAX} that are listed. The leader's log names them all. Check the row security of your tables before the cutover"
            )
        });
        let kept = self.kept.iter().cloned();
        warning.into_iter().chain(kept).collect()
    }
}

/// Whether any table has row security.
pub(crate) fn has_row_security(schema: &Schema) -> bool {
    schema.privileges.values().any(|own| own.has_row_security)
}

/// Protects each table as the table with its name was protected in `before`. Returns notes that name
/// the policies and views which are lost.
pub(crate) async fn restore(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
) -> Result<Vec<String>> {
    let after = work.schema();
    let privileges = former_privileges(before, &after);
    if !privileges.is_empty() {
        work.statements.change(privileges).await?;
    }
    let mut notes = Vec::new();
    for table in before.tables.values() {
        let name = table.flat_name();
        if let Some(new) = after.table_named(table.namespace, &table.name) {
            let lost = restore_policies(work, before, table, new.id).await?;
            notes.extend(lost.iter().map(|policy| {
                format!(
                    "policy {policy} of table {name} was dropped by an import, and the rows that only it allowed are denied. Create it again after the cutover"
                )
            }));
        } else if before.privileges_of(table.id.0).has_row_security {
            notes.push(format!(
                "table {name} had row security, and was dropped or renamed in the source. A table that has its rows now has no row security"
            ));
        }
    }
    for id in before.views.keys() {
        let name = before.describe(id.0).1;
        let object = Object::View(&name).to_string();
        let is_imported = before
            .sources()
            .any(|source| source.imported.contains_key(&object));
        if !is_imported && !after.views.contains_key(id) {
            notes.push(format!(
                "{object} was dropped by an import, with a table that it reads. Create it again after the cutover"
            ));
        }
    }
    Ok(notes)
}

/// Gives the table `new` the policies of `table` that it lacks. Returns the names of those that it
/// cannot have.
async fn restore_policies(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    table: &Table,
    new: TableId,
) -> Result<Vec<String>> {
    let former = &before.privileges_of(table.id.0).policies;
    let after = work.schema();
    let present = &after.privileges_of(new.0).policies;
    if former.len() <= present.len() {
        return Ok(Vec::new());
    }
    let mut lost = Vec::new();
    for policy in former {
        if present.iter().any(|own| own.name == policy.name) {
            continue;
        }
        let Some(sql) = create_policy(policy, table, before, &after) else {
            lost.push(policy);
            continue;
        };
        match work.statements.define(&sql).await {
            Err(failure) if is_of_definition(&failure) => lost.push(policy),
            created => created?,
        }
    }
    let mut privileges = work.schema().privileges_of(new.0).clone();
    // Without a restrictive policy, the other policies would allow too many rows.
    if lost.iter().any(|policy| !policy.is_permissive) {
        privileges.policies.clear();
        lost = former.iter().collect();
    }
    for policy in &mut privileges.policies {
        if let Some(old) = former.iter().find(|old| old.name == policy.name) {
            policy.roles.clone_from(&old.roles);
            policy.comment.clone_from(&old.comment);
        }
    }
    let names: Vec<_> = lost.iter().map(|policy| policy.name.clone()).collect();
    let change = PrivilegeChange::Put(new.0, Box::new(privileges));
    work.statements
        .change(vec![SchemaChange::Privileges(change)])
        .await?;
    Ok(names)
}

/// The statement that creates a policy without its roles; `None` if its meaning could change.
fn create_policy(
    policy: &Policy,
    table: &Table,
    before: &Arc<Schema>,
    after: &Schema,
) -> Option<String> {
    let mut sql = policy.create_clause(table);
    let context = definition_context(before);
    for (clause, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
        let Some(condition) = condition else { continue };
        if !has_same_types(condition, before, after) {
            return None;
        }
        let text = stored::text(&condition.query, None, before);
        let printed = deparse_stored::policy_condition(&text, &context, false)?;
        sql += &format!(" {clause} ({printed})");
    }
    Some(sql)
}

/// Whether each column that a condition uses still exists with its type.
fn has_same_types(condition: &PolicyCondition, before: &Schema, after: &Schema) -> bool {
    condition.uses.iter().all(|(oid, columns)| {
        columns.iter().all(|id| {
            let is_same = before.heading(TableId(*oid)).and_then(|table| {
                let old = table.column(*id)?;
                let successor = after.relation_named(table.namespace, &table.name)?.oid;
                let new = after.heading(TableId(successor))?.column_named(&old.name)?;
                Some(old.ty.oid() == new.1.ty.oid())
            });
            is_same.unwrap_or(false)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::{DROPPED_NOTES_MAX, DroppedNotes};

    #[test]
    fn notes_beyond_the_limit_become_one_warning() {
        let mut dropped = DroppedNotes::default();
        for number in 0..DROPPED_NOTES_MAX {
            dropped.insert(format!("policy {number}"));
        }
        // A repeated note is not left out.
        dropped.insert("policy 0".to_owned());
        let listed = dropped.notes();
        assert_eq!(listed.len(), DROPPED_NOTES_MAX);

        dropped.insert("table a".to_owned());
        dropped.insert("table b".to_owned());
        let notes = dropped.notes();
        assert!(notes[0].contains("Check the row security"));
        assert_eq!(notes[1..], listed[..]);
    }
}
