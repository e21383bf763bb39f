//! The schema changes of a restore in place: those before its rows, and those after them.
//!
//! A PostgreSQL source checks a constraint when it is added, so most wait for the rows. MySQL commits
//! each DDL statement, so there all changes of tables come first.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::invariant;
use pyql_catalog::EngineKind;
use pyql_catalog::change::{Remark, SchemaChange};
use pyql_catalog::named::{NamedObject, ObjectChange};
use pyql_catalog::object_privileges::{ObjectPrivileges, PrivilegeChange};
use pyql_catalog::schema::{CommentTarget, Namespace, Schema, Table};
use pyql_types::id::{ObjectId, TableId};

use super::matching::{Matching, parts};
use super::order::Needs;
use crate::changes::{owned, put_original};
use crate::renumber::relation_ids;

type Changes = Vec<SchemaChange>;

/// Returns the changes that lead to the wanted schema. Both lists are empty if only rows differ.
pub(super) fn plan(matching: &Matching) -> Result<[Changes; 2]> {
    let mut first = matching.detachments();
    first.extend(matching.drops());
    first.extend(matching.foundations());
    first.extend(matching.creations()?);
    first.extend(matching.attachments());
    let mut second = matching.late_parts();
    if matching.engine == EngineKind::Postgres {
        second.extend(matching.foreign_keys());
    } else {
        first.extend(matching.foreign_keys());
    }
    if !first.is_empty() || !second.is_empty() {
        first = [matching.suspended_defaults(), first].concat();
    }
    let mut schema = Schema::clone(&matching.present);
    for changes in [&mut first, &mut second] {
        let defined = schema.apply(changes)?;
        let remarks = matching.remarks(&defined)?;
        schema = defined.apply(&remarks)?;
        changes.extend(remarks);
    }
    second.extend(matching.default_grants(&schema));
    let wanted = &matching.wanted;
    let is_restored = relation_ids(&schema) == relation_ids(wanted)
        && (&schema.views, &schema.types) == (&wanted.views, &wanted.types)
        && (&schema.routines, &schema.triggers) == (&wanted.routines, &wanted.triggers)
        && (&schema.objects, &schema.sequences) == (&wanted.objects, &wanted.sequences);
    invariant!(
        is_restored,
        "the changes of a restore do not lead to its schema"
    )?;
    Ok([first, second])
}

/// Refreshes the materialized views of a PostgreSQL source whose rows are restored. The server has
/// its own rows for them.
pub(super) fn refreshes(matching: &Matching, changed: &BTreeSet<TableId>) -> Changes {
    let wanted = &matching.wanted;
    let views = wanted.views.values().filter(|view| {
        matching.engine == EngineKind::Postgres
            && view.is_materialized()
            && changed.contains(&view.id)
    });
    // A view is younger than those that it uses, unless it was replaced.
    views
        .map(|view| SchemaChange::PutView(Box::new(owned(view))))
        .collect()
}

impl Matching {
    /// The old and the new definition of each table that stays.
    fn kept_tables(&self) -> impl Iterator<Item = (&Arc<Table>, &Arc<Table>)> {
        let tables = self.present.tables.values();
        tables.filter_map(|old| Some((old, self.wanted.table(old.id)?)))
    }

    fn has_part(&self, table: TableId, id: ObjectId) -> bool {
        let old = self.present.table(table);
        old.is_some_and(|old| parts(old).any(|part| part.0 == id))
    }

    fn restates_triggers(&self, id: TableId) -> bool {
        let new = self.wanted.triggers_of(id);
        let loses_routine = new.iter().any(|own| self.dropped.contains(&own.routine.0));
        self.present.triggers_of(id) != new || loses_routine
    }

    /// Removes what ties the objects that stay to those that go, and what would outlive its object
    /// because another takes its id.
    fn detachments(&self) -> Changes {
        let present = &self.present;
        let mut changes = Changes::new();
        for (oid, old) in &present.privileges {
            let stays = self.keeps(TableId(*oid));
            let new = if self.dropped.contains(oid) {
                Schema::empty().privileges_of(*oid).clone()
            } else if stays && old.policies != self.wanted.privileges_of(*oid).policies {
                ObjectPrivileges {
                    policies: Vec::new(),
                    ..owned(old)
                }
            } else {
                continue;
            };
            changes.push(SchemaChange::Privileges(PrivilegeChange::Put(
                *oid,
                Box::new(new),
            )));
        }
        for on in present.comments.keys().copied() {
            if present
                .subject_of_remark(on)
                .is_some_and(|oid| self.dropped.contains(&oid))
            {
                let remark = Remark::Text(None);
                changes.push(SchemaChange::Comment { on, remark });
            }
        }
        for table in present.triggers.keys().copied() {
            if self.keeps(table) && self.restates_triggers(table) {
                let triggers = Vec::new();
                changes.push(SchemaChange::PutTriggers { table, triggers });
            }
        }
        for old in present.tables.values() {
            let table = old.id;
            // PostgreSQL drops no table to which another refers.
            let goes = |id, parent| match self.wanted.table(table) {
                Some(new) => parts(new).all(|part| part.0 != id),
                None => {
                    self.engine == EngineKind::Postgres
                        && !self.keeps(parent)
                        && !present.partitioning_of(table).inherited.contains_key(&id)
                }
            };
            let keys = old
                .foreign_keys
                .iter()
                .filter(|key| goes(key.id, key.parent));
            changes.extend(keys.map(|key| SchemaChange::DropConstraint {
                table,
                constraint: key.id,
            }));
        }
        for (old, new) in self.kept_tables() {
            let table = old.id;
            for (id, (kind, _)) in parts(old).filter(|part| parts(new).all(|own| own.0 != part.0)) {
                changes.extend(match kind {
                    'i' => Some(SchemaChange::DropIndex { table, index: id }),
                    'c' => Some(SchemaChange::DropConstraint {
                        table,
                        constraint: id,
                    }),
                    _ => None,
                });
            }
        }
        changes
    }

    fn drops(&self) -> Changes {
        let Matching {
            present, wanted, ..
        } = self;
        let is_dropped = |id: &&ObjectId| self.dropped.contains(&id.0);
        let (dependents, objects): (Vec<_>, Vec<_>) = (present.objects.values())
            .filter(|object| self.dropped.contains(&object.id.0))
            .partition(|object| object.statistics().is_some() || object.is_operator_or_cast());
        let drop_object =
            |own: &Arc<NamedObject>| SchemaChange::Objects(ObjectChange::Drop(own.id));
        let mut changes: Changes = dependents.into_iter().map(drop_object).collect();
        // Replicas know a routine by the types of its parameters, which may be those of tables.
        let routines = present.routines.keys().rev().filter(is_dropped);
        changes.extend(routines.map(|id| SchemaChange::DropRoutine(*id)));
        let views = present.views.keys().rev().filter(|id| !self.keeps(**id));
        changes.extend(views.map(|id| SchemaChange::DropView(*id)));
        let mut tables: Vec<_> = present
            .tables
            .keys()
            .filter(|id| !self.keeps(**id))
            .collect();
        tables.sort_by_key(|id| Reverse(present.ancestry(**id).len()));
        changes.extend(tables.into_iter().map(|id| SchemaChange::DropTable(*id)));
        let sequences = present.sequences.values().filter(|sequence| {
            let goes_with_table = sequence.owner.is_some_and(|owner| !self.keeps(owner.0));
            !goes_with_table && !wanted.sequences.contains_key(&sequence.id)
        });
        changes.extend(sequences.map(|sequence| SchemaChange::DropSequence(sequence.id)));
        let types = present.types.keys().rev().filter(is_dropped);
        changes.extend(types.map(|id| SchemaChange::DropType(*id)));
        changes.extend(objects.into_iter().rev().map(drop_object));
        for (name, old) in &present.extensions {
            if wanted
                .extensions
                .get(name)
                .is_none_or(|new| new.namespace != old.namespace)
            {
                let name = name.clone();
                changes.push(SchemaChange::Extension { name, state: None });
            }
        }
        let namespaces = &present.created_namespaces - &wanted.created_namespaces;
        changes.extend(namespaces.into_iter().map(SchemaChange::DropNamespace));
        changes
    }

    /// Creates the objects that need no table, type or routine.
    fn foundations(&self) -> Changes {
        let Matching {
            present, wanted, ..
        } = self;
        let namespaces = &wanted.created_namespaces - &present.created_namespaces;
        let mut changes: Changes = namespaces
            .into_iter()
            .map(SchemaChange::CreateNamespace)
            .collect();
        changes.extend(
            match (present.is_public_dropped, wanted.is_public_dropped) {
                (true, false) => Some(SchemaChange::CreateNamespace(Namespace::Public)),
                (false, true) => Some(SchemaChange::DropNamespace(Namespace::Public)),
                _ => None,
            },
        );
        for (name, new) in &wanted.extensions {
            if present.extensions.get(name) != Some(new) {
                changes.push(SchemaChange::Extension {
                    name: name.clone(),
                    state: Some(new.clone()),
                });
            }
        }
        changes.extend(self.new_objects(false));
        if present.built_ins != wanted.built_ins {
            let built_ins = ObjectChange::BuiltIns(wanted.built_ins.clone());
            changes.push(SchemaChange::Objects(built_ins));
        }
        if present.locale != wanted.locale {
            changes.push(SchemaChange::Objects(ObjectChange::Locale(
                wanted.locale.clone(),
            )));
        }
        changes
    }

    /// Creates either the statistics objects, or the named objects that need no other object.
    fn new_objects(&self, are_statistics: bool) -> impl Iterator<Item = SchemaChange> {
        let objects = self.wanted.objects.values().filter(move |new| {
            new.statistics().is_some() == are_statistics
                && !new.is_operator_or_cast()
                && self.creates(new.id.0, self.present.objects.contains_key(&new.id))
        });
        objects.map(|new| SchemaChange::Objects(ObjectChange::Put(Box::new(owned(new)))))
    }

    /// Creates or replaces types, routines, sequences, tables and views.
    fn creations(&self) -> Result<Changes> {
        let Matching {
            present, wanted, ..
        } = self;
        let relations = wanted.tables.keys().chain(wanted.views.keys());
        let mut due: BTreeSet<_> = relations
            .filter(|id| !self.keeps(**id))
            .map(|id| id.0)
            .collect();
        let types = wanted.types.keys();
        let types = types.filter(|id| self.creates(id.0, present.types.contains_key(id)));
        let routines = wanted.routines.iter();
        let routines =
            routines.filter(|(id, new)| self.creates(id.0, present.routines.get(id) == Some(new)));
        let sequences = wanted.sequences.iter();
        let sequences = sequences.filter(|(id, new)| present.sequences.get(id) != Some(new));
        let operators = wanted.objects.iter().filter(|(id, new)| {
            new.is_operator_or_cast() && self.creates(id.0, present.objects.contains_key(id))
        });
        due.extend(operators.map(|(id, _)| id.0));
        due.extend(types.map(|id| id.0));
        due.extend(routines.map(|(id, _)| id.0));
        due.extend(sequences.map(|(id, _)| id.0));

        let mut changes = Changes::new();
        for oid in Needs::of(wanted).sorted(due)? {
            let id = ObjectId(oid);
            changes.extend(
                wanted
                    .types
                    .get(&id)
                    .map(|new| SchemaChange::PutTypes(vec![owned(new)])),
            );
            let routine = wanted.routines.get(&id);
            changes.extend(routine.map(|new| SchemaChange::PutRoutine(Box::new(owned(new)))));
            let operator = wanted.objects.get(&id).map(|new| Box::new(owned(new)));
            changes.extend(operator.map(|new| SchemaChange::Objects(ObjectChange::Put(new))));
            changes.extend(wanted.sequences.get(&id).map(|new| {
                if present.sequences.contains_key(&id) {
                    SchemaChange::AlterSequence(owned(new))
                } else {
                    SchemaChange::CreateSequence(owned(new))
                }
            }));
            let table = TableId(oid);
            if let Some(new) = wanted.table(table) {
                let mut new = owned(new);
                new.foreign_keys.clear();
                new.checks.retain(|check| !check.not_valid);
                // PostgreSQL creates a materialized view with its query, and so without indexes.
                new.indexes.retain(|_| !wanted.views.contains_key(&table));
                changes.push(SchemaChange::CreateTable(new));
            }
            changes.extend(wanted.partitioning.get(&table).map(|new| {
                SchemaChange::PutPartitioning {
                    table,
                    partitioning: owned(new),
                }
            }));
            let view = wanted.views.get(&table);
            changes.extend(view.map(|new| SchemaChange::PutView(Box::new(owned(new)))));
        }
        Ok(changes)
    }

    /// Adds triggers and statistics objects.
    fn attachments(&self) -> Changes {
        let Matching {
            present, wanted, ..
        } = self;
        let mut changes = Changes::new();
        // A partition has its copy of a trigger only once its parent has the trigger.
        let mut all: Vec<_> = wanted.triggers.iter().collect();
        all.sort_by_key(|(table, _)| wanted.ancestry(**table).len());
        for (table, triggers) in all {
            if self.restates_triggers(*table) {
                changes.push(SchemaChange::PutTriggers {
                    table: *table,
                    triggers: triggers.iter().map(owned).collect(),
                });
            }
        }
        for table in wanted.tables.keys().copied() {
            let enabled = !wanted.disabled_triggers.contains(&table);
            if enabled == present.disabled_triggers.contains(&table) {
                changes.push(SchemaChange::SetTriggers { table, enabled });
            }
        }
        changes.extend(self.new_objects(true));
        changes
    }

    /// Adds the indexes and checks that the rows before the restore, or those of the backup, may violate.
    fn late_parts(&self) -> Changes {
        let mut changes = Changes::new();
        for new in self.wanted.tables.values() {
            let table = new.id;
            let is_kept = self.keeps(table);
            let waits = is_kept || self.wanted.views.contains_key(&table);
            let indexes = new.indexes.iter();
            let indexes = indexes.filter(|index| waits && !self.has_part(table, index.id));
            changes.extend(
                indexes
                    .cloned()
                    .map(|index| SchemaChange::AddIndex { table, index }),
            );
            let checks = new.checks.iter();
            let checks = checks
                .filter(|check| (is_kept || check.not_valid) && !self.has_part(table, check.id));
            changes.extend(
                checks
                    .cloned()
                    .map(|check| SchemaChange::AddCheck { table, check }),
            );
        }
        changes
    }

    fn foreign_keys(&self) -> Changes {
        let mut changes = Changes::new();
        for new in self.wanted.tables.values() {
            let table = new.id;
            let keys = new
                .foreign_keys
                .iter()
                .filter(|key| !self.has_part(table, key.id));
            changes.extend(
                keys.cloned()
                    .map(|key| SchemaChange::AddForeignKey { table, key }),
            );
        }
        changes
    }

    /// Sets the comments, properties, privileges and originals of the objects that `schema` has so far.
    fn remarks(&self, schema: &Schema) -> Result<Changes> {
        let wanted = &self.wanted;
        let mut changes = Changes::new();
        let targets: BTreeSet<CommentTarget> = [schema, wanted]
            .iter()
            .flat_map(|own| own.comments.keys().chain(own.properties.keys()))
            .copied()
            .collect();
        for on in targets {
            let text = wanted.comments.get(&on);
            if schema.comments.get(&on) != text {
                let remark = Remark::Text(text.map(ToString::to_string));
                changes.push(SchemaChange::Comment { on, remark });
            }
            if schema.properties.get(&on) != wanted.properties.get(&on) {
                let remark = Remark::Properties(wanted.properties_of(on));
                changes.push(SchemaChange::Comment { on, remark });
            }
        }
        // A remark on an object that does not exist yet has no effect.
        let remarked = schema.apply(&changes)?;
        changes.retain(|change| match change {
            SchemaChange::Comment { on, .. } => {
                remarked.comments.get(on) == wanted.comments.get(on)
                    && remarked.properties.get(on) == wanted.properties.get(on)
            }
            _ => true,
        });
        changes.extend(
            self.privileges(schema)
                .into_iter()
                .map(SchemaChange::Privileges),
        );
        for (table, original) in &wanted.originals {
            let is_due = !self.keeps(*table) && !schema.originals.contains_key(table);
            if is_due && original.engine == self.engine {
                changes.push(put_original(*table, original));
            }
        }
        Ok(changes)
    }

    fn privileges(&self, schema: &Schema) -> Vec<PrivilegeChange> {
        let wanted = &self.wanted;
        let mut changes = Vec::new();
        let oids: BTreeSet<_> = schema
            .privileges
            .keys()
            .chain(wanted.privileges.keys())
            .collect();
        for oid in oids {
            let new = wanted.privileges_of(*oid);
            if schema.privileges_of(*oid) != new {
                changes.push(PrivilegeChange::Put(*oid, Box::new(new.clone())));
            }
        }
        // The code that stays was not written by the user who restores.
        for (oid, authors) in &wanted.authors {
            if schema.authors.get(oid) != Some(authors) && !self.keeps_code(*oid) {
                changes.push(PrivilegeChange::Authors(*oid, authors.clone()));
            }
        }
        changes
    }

    /// Removes the default privileges that a PostgreSQL source would apply to the restored objects.
    /// A source that has not adopted all objects gets no such changes.
    fn suspended_defaults(&self) -> Changes {
        let applies = self.engine == EngineKind::Postgres && !self.old.is_shared();
        let all = self.present.default_grants.iter();
        all.filter(|(_, defaults)| applies && defaults.owner.is_none())
            .map(|(id, _)| SchemaChange::Privileges(PrivilegeChange::Defaults(*id, None)))
            .collect()
    }

    /// Sets the default privileges. They come last, since the restored objects may be older.
    fn default_grants(&self, schema: &Schema) -> Changes {
        let wanted = &self.wanted;
        let mut changes = Changes::new();
        let ids: BTreeSet<_> = schema
            .default_grants
            .keys()
            .chain(wanted.default_grants.keys())
            .collect();
        for id in ids {
            let new = wanted.default_grants.get(id);
            if schema.default_grants.get(id) != new {
                let change = PrivilegeChange::Defaults(*id, new.cloned());
                changes.push(SchemaChange::Privileges(change));
            }
        }
        changes
    }

    fn keeps_code(&self, oid: u32) -> bool {
        let Matching {
            present, wanted, ..
        } = self;
        let id = ObjectId(oid);
        let table = TableId(oid);
        let part_ids = |schema: &Schema| {
            let all = schema
                .table(table)
                .into_iter()
                .flat_map(|own| own.objects());
            all.collect::<BTreeSet<_>>()
        };
        !self.dropped.contains(&oid)
            && present.heading(table).is_some() == wanted.heading(table).is_some()
            && part_ids(present) == part_ids(wanted)
            && !self.restates_triggers(table)
            && present.privileges_of(oid).policies == wanted.privileges_of(oid).policies
            && present.routines.get(&id) == wanted.routines.get(&id)
            && present.types.get(&id) == wanted.types.get(&id)
    }
}
