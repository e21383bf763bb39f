//! The definitions of a session's temporary objects, which lie over the stored schema.
//!
//! Their ids have a range of their own, which every session uses for itself. They never
//! reach the log, a replica's tables or another session.

use std::sync::Arc;

use super::change::SchemaChange;
use super::schema::{CommentTarget, Namespace, Schema};
use crate::types::id::{ObjectId, SchemaVersion};

/// What happens to a temporary table at the end of each transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    #[default]
    PreserveRows,
    DeleteRows,
    Drop,
}

impl Schema {
    /// Returns a stored schema together with temporary objects. No other schema may have
    /// `version`.
    pub fn with_temporary(self: &Arc<Self>, temporary: &Schema, version: SchemaVersion) -> Schema {
        let mut both = Schema::clone(self);
        both.created_namespaces.insert(Namespace::Temporary);
        both.tables.extend(temporary.tables.clone());
        both.disabled_triggers.extend(&temporary.disabled_triggers);
        both.sequences.extend(temporary.sequences.clone());
        both.comments.extend(temporary.comments.clone());
        both.next_temporary = temporary.next_temporary;
        both.extends = Some((self.clone(), version));
        both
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

    pub fn has_temporary_namespace(&self) -> bool {
        self.created_namespaces.contains(&Namespace::Temporary)
    }
}

impl SchemaChange {
    /// Whether the step changes a temporary object, and so must not be logged.
    pub fn is_temporary(&self) -> bool {
        let id = match self {
            SchemaChange::CreateSequence(it) | SchemaChange::AlterSequence(it) => it.id,
            SchemaChange::DropSequence(id) => *id,
            SchemaChange::Comment { on, .. } => match on {
                CommentTarget::Relation(id) | CommentTarget::Constraint(id) => *id,
                CommentTarget::Column(table, _) => ObjectId(table.0),
                _ => return false,
            },
            other => return other.table().is_some_and(|table| table.is_temporary()),
        };
        id.is_temporary()
    }
}
