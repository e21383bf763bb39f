//! Removes the comments, properties and privileges of objects that no longer exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_types::id::{ColumnId, ObjectId, TableId};

use super::change::SchemaChange;
use super::object_privileges::{ObjectPrivileges, PrivilegeChange};
use super::schema::{CommentTarget, Schema};
use super::shared_map::SharedMap;

impl Schema {
    /// The oids of the objects that changes may drop, or whose columns, comments or privileges
    /// they may change. `None` if any object may be affected.
    pub fn touched_by(&self, changes: &[SchemaChange]) -> Option<BTreeSet<u32>> {
        let mut oids = BTreeSet::new();
        let mut tables = BTreeSet::new();
        for change in changes {
            match change {
                SchemaChange::CreateSequence(sequence) | SchemaChange::AlterSequence(sequence) => {
                    oids.insert(sequence.id.0)
                }
                SchemaChange::DropPrimaryKey {
                    table, sequence, ..
                } => oids.insert(sequence.id.0) | tables.insert(*table),
                SchemaChange::DropSequence(id) | SchemaChange::DropRoutine(id) => oids.insert(id.0),
                SchemaChange::PutView(view) => oids.insert(view.id.0),
                SchemaChange::DropView(id) => oids.insert(id.0),
                SchemaChange::Privileges(
                    PrivilegeChange::Put(oid, _) | PrivilegeChange::Authors(oid, _),
                ) => oids.insert(*oid),
                SchemaChange::Comment { on, .. } => oids.insert(oid_of(*on)?),
                SchemaChange::PutRoutine(_) | SchemaChange::CreateNamespace(_) => continue,
                other => tables.insert(other.table()?),
            };
        }
        for id in tables {
            let parts = self.table(id).into_iter().flat_map(|table| table.objects());
            let parts = parts.chain(self.sequences_of(id).map(|sequence| sequence.id));
            oids.extend(parts.map(|part| part.0).chain([id.0]));
        }
        Some(oids)
    }

    /// Removes the comments, properties and privileges of dropped objects. Only checks the objects
    /// that are [`touched`](Schema::touched_by).
    pub(super) fn remove_orphans(&mut self, touched: Option<&BTreeSet<u32>>) {
        self.remove_orphaned_statistics();
        for on in self.orphans(&self.comments, touched) {
            self.comments.remove(&on);
        }
        for on in self.orphans(&self.properties, touched) {
            self.properties.remove(&on);
        }
        let all = || {
            self.privileges
                .keys()
                .chain(self.authors.keys())
                .copied()
                .collect()
        };
        for oid in touched.map_or_else(all, BTreeSet::clone) {
            self.remove_orphaned_privileges(oid);
            if self.authors.contains_key(&oid) && !self.has_object(oid) {
                self.authors.remove(&oid);
            }
        }
        let mut defaults = std::mem::take(&mut self.default_grants);
        defaults.retain(|_, defaults| defaults.namespace.is_none_or(|oid| self.has_object(oid)));
        self.default_grants = defaults;
    }

    fn remove_orphaned_privileges(&mut self, oid: u32) {
        let Some(old) = self.privileges.get(&oid) else {
            return;
        };
        let heading = self.heading(TableId(oid));
        let exists = |id: &ColumnId| heading.is_some_and(|heading| heading.column(*id).is_some());
        let mut new = old.clone();
        if !new.columns.keys().all(exists) {
            Arc::make_mut(&mut new).columns.retain(|id, _| exists(id));
        }
        if !self.has_object(oid) || *new == *ObjectPrivileges::initial(oid) {
            self.privileges.remove(&oid);
        } else if !Arc::ptr_eq(old, &new) {
            self.privileges.insert(oid, new);
        }
    }

    fn orphans<V>(
        &self,
        remarks: &SharedMap<CommentTarget, V>,
        touched: Option<&BTreeSet<u32>>,
    ) -> Vec<CommentTarget> {
        let mut targets = Vec::new();
        if touched.is_none() {
            targets.extend(remarks.keys());
        }
        for &oid in touched.into_iter().flatten() {
            let first = CommentTarget::Column(TableId(oid), ColumnId(0));
            let later = remarks.starting_at(first).map(|(on, _)| *on);
            targets.extend(later.take_while(|on| oid_of(*on) == Some(oid)));
            let kinds = [
                CommentTarget::Relation,
                CommentTarget::Constraint,
                CommentTarget::Type,
            ];
            targets.extend(kinds.map(|kind| kind(ObjectId(oid))));
        }
        targets.retain(|on| remarks.contains_key(on) && !self.has_target(*on));
        targets
    }

    fn has_target(&self, on: CommentTarget) -> bool {
        let mut types = self.types.values();
        match on {
            CommentTarget::Database => true,
            CommentTarget::Schema => !self.is_public_dropped,
            CommentTarget::Namespace(oid) => self
                .created_namespaces
                .iter()
                .any(|namespace| namespace.oid() == oid),
            CommentTarget::Column(table, column) => {
                let heading = self.table(table);
                let heading = heading.or_else(|| self.views.get(&table)?.heading());
                heading.is_some_and(|heading| heading.column(column).is_some())
                    || types.any(|user_type| user_type.has_attribute(table.0, column.0))
            }
            CommentTarget::Relation(id) => {
                self.tables.contains_key(&TableId(id.0))
                    || self.views.contains_key(&TableId(id.0))
                    || self.sequences.contains_key(&id)
                    || self.table_with_part(id).is_some()
            }
            CommentTarget::Constraint(id) => {
                self.table_with_part(id).is_some()
                    || types
                        .flat_map(|user_type| &user_type.checks)
                        .any(|check| check.id == id)
            }
            CommentTarget::Type(id) => self.types.contains_key(&id),
        }
    }
}

/// The oid of a target, or of its table. `None` for namespaces and the data cluster.
fn oid_of(on: CommentTarget) -> Option<u32> {
    match on {
        CommentTarget::Relation(id) | CommentTarget::Constraint(id) | CommentTarget::Type(id) => {
            Some(id.0)
        }
        CommentTarget::Column(table, _) => Some(table.0),
        CommentTarget::Schema | CommentTarget::Namespace(_) | CommentTarget::Database => None,
    }
}
