//! The definitions of a session's temporary objects, which overlay the stored schema.
//!
//! Their ids have a range of their own, which every session uses for itself. They never reach the
//! log, a replica's tables or another session.
//!
//! Other sessions may change the stored objects that they use. Views and types are then hidden, as
//! if dropped by CASCADE, and tables can only be altered or dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_types::Type;
use pyql_types::id::{ObjectId, SchemaVersion, TableId};

use super::change::SchemaChange;
use super::object_privileges::PrivilegeChange;
use super::routine::{STORED_PREFIX, stored_id};
use super::schema::{CommentTarget, Namespace, Schema, Table, View};

/// What happens to a temporary table at the end of each transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    /// The rows are kept. This is the default.
    #[default]
    PreserveRows,
    /// The table is emptied.
    DeleteRows,
    /// The table is dropped.
    Drop,
}

impl Schema {
    /// Returns a stored schema together with temporary objects. No other schema may have
    /// `version`.
    pub fn with_temporary(self: &Arc<Self>, temporary: &Schema, version: SchemaVersion) -> Schema {
        let mut both = Schema::clone(self);
        both.created_namespaces.insert(Namespace::Temporary);
        both.tables.add_all(&temporary.tables);
        both.disabled_triggers.extend(&temporary.disabled_triggers);
        both.sequences.add_all(&temporary.sequences);
        both.comments.add_all(&temporary.comments);
        both.properties.add_all(&temporary.properties);
        both.privileges.add_all(&temporary.privileges);
        both.authors.add_all(&temporary.authors);
        both.types.extend(temporary.types.clone());
        both.views.extend(temporary.views.clone());
        both.routines.extend(temporary.routines.clone());
        for (table, triggers) in &temporary.triggers {
            let mut triggers = triggers.clone();
            triggers.retain(|trigger| {
                trigger.calls_built_in() || both.routines.contains_key(&trigger.routine)
            });
            both.triggers.insert(*table, triggers);
        }
        both.adopt_labels(temporary);
        both.hide_outdated(temporary);
        both.next_temporary = temporary.next_temporary;
        both.extends = Some((self.clone(), version));
        both
    }

    /// Gives temporary columns the labels that other sessions have added to their enums.
    fn adopt_labels(&mut self, temporary: &Schema) {
        for table in temporary.tables.values() {
            for (position, column) in table.columns.iter().enumerate() {
                if let Type::Defined(old) = column.ty.element()
                    && let Some(new) = self
                        .types
                        .get(&ObjectId(old.oid))
                        .map(|user_type| &user_type.defined)
                    && new.labels().len() > old.labels().len()
                    && old
                        .labels()
                        .iter()
                        .all(|label| new.labels().iter().any(|new| new.value == label.value))
                {
                    self.tables.update(table.id, |table| {
                        let column = &mut table.columns[position];
                        column.ty = column.ty.with_definition(new);
                        column.domain = column
                            .domain
                            .as_ref()
                            .map(|domain| domain.with_definition(new));
                    });
                }
            }
        }
    }

    fn hide_outdated(&mut self, temporary: &Schema) {
        for (id, user) in &temporary.types {
            if !self.is_current_type(&user.ty()) {
                self.types.remove(id);
            }
        }
        let is_outdated = |schema: &Schema, id: &TableId| {
            schema
                .views
                .get(id)
                .is_some_and(|view| !schema.has_all_used_by(view))
        };
        while let Some(id) = temporary.views.keys().find(|id| is_outdated(self, id)) {
            self.views.remove(id);
        }
    }

    fn has_all_used_by(&self, view: &View) -> bool {
        let has_types = view.types.iter().all(|oid| self.type_with(*oid).is_some());
        let has_positions = (view.attribute_positions.as_ref())
            .is_none_or(|old| *old == self.attribute_positions(&view.attributes));
        has_types
            && has_positions
            && view
                .uses
                .iter()
                .all(|(oid, columns)| match self.heading(TableId(*oid)) {
                    Some(table) => columns.iter().all(|id| table.column(*id).is_some()),
                    None => self.relation_with(*oid).is_some(),
                })
    }

    /// The positions of attributes in their composite types; see [`View::attributes`].
    pub fn attribute_positions(&self, attributes: &BTreeSet<(u32, u16)>) -> Vec<usize> {
        let position = |(oid, number): &(u32, u16)| match self.type_with(*oid)? {
            Type::Defined(ty) => ty.attributes().position(|attribute| attribute.0 == *number),
            _ => None,
        };
        attributes.iter().filter_map(position).collect()
    }

    /// Whether a type and its parts are defined as the schema defines them now.
    fn is_current_type(&self, ty: &Type) -> bool {
        let is_same = match ty {
            Type::Defined(own) => self.type_with(own.oid) == Some(ty.without_modifier()),
            _ => true,
        };
        is_same && ty.parts().iter().all(|part| self.is_current_type(part))
    }

    /// Fails if the values of a temporary table may no longer be valid for their types.
    pub fn expect_current_types(&self, table: &Table) -> Result<()> {
        if table
            .columns
            .iter()
            .all(|column| self.is_current_type(column.declared()))
        {
            Ok(())
        } else {
            Err(Error::unsupported(
                "a temporary table whose column type another session has changed",
            ))
        }
    }

    /// The schema without temporary objects.
    pub fn stored(self: &Arc<Self>) -> &Arc<Schema> {
        self.extends.as_ref().map_or(self, |(stored, _)| stored)
    }

    /// The version for which plans are valid. Unlike the one that replicas know, it also
    /// changes with the temporary objects.
    pub fn planning_version(&self) -> SchemaVersion {
        self.extends
            .as_ref()
            .map_or(self.version, |(_, version)| *version)
    }

    /// Whether the session's `pg_temp` exists.
    pub fn has_temporary_namespace(&self) -> bool {
        self.created_namespaces.contains(&Namespace::Temporary)
    }
}

impl SchemaChange {
    /// Whether the step changes a temporary object, and so must not be logged.
    pub fn is_temporary(&self) -> bool {
        let id = match self {
            SchemaChange::CreateSequence(sequence) | SchemaChange::AlterSequence(sequence) => {
                sequence.id
            }
            SchemaChange::DropSequence(id)
            | SchemaChange::DropType(id)
            | SchemaChange::DropRoutine(id) => *id,
            SchemaChange::PutRoutine(routine) => routine.id,
            SchemaChange::PutTypes(types) => {
                return types.iter().any(|user_type| user_type.id().is_temporary());
            }
            SchemaChange::PutView(view) => ObjectId(view.id.0),
            SchemaChange::Privileges(
                PrivilegeChange::Put(oid, _) | PrivilegeChange::Authors(oid, _),
            ) => ObjectId(*oid),
            SchemaChange::DropView(id) => ObjectId(id.0),
            SchemaChange::Comment { on, .. } => match on {
                CommentTarget::Relation(id)
                | CommentTarget::Constraint(id)
                | CommentTarget::Type(id) => *id,
                CommentTarget::Column(table, _) => ObjectId(table.0),
                _ => return false,
            },
            other => return other.table().is_some_and(|table| table.is_temporary()),
        };
        id.is_temporary()
    }
}

/// Whether the canonical text of an expression for the log may name a temporary object. Such names
/// are always qualified.
pub fn names_temporary(text: &str) -> bool {
    let calls = text.match_indices(STORED_PREFIX);
    let mut routines = calls.filter_map(|(at, _)| stored_id(text[at..].split_once('(')?.0));
    text.contains(&format!("{}.", Namespace::Temporary.name()))
        || routines.any(|id| id.is_temporary())
}
