//! Finds the objects that a restore can leave in the source.
//!
//! Relations are matched by their names, since an import gives them new ids. A relation stays if it
//! equals its match once all ids are translated. One that does not stay gets a new id, so that those
//! which refer to it differ in the next round.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::limits::scope;
use pyql_catalog::EngineKind;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::{ForeignKey, PrimaryKey, Schema, Sequence, Table};
use pyql_types::id::{ObjectId, TableId};

use super::order::Needs;
use crate::check::all_ids;
use crate::renumber::{Renumbering, relation_ids};

/// The schemas before and after a restore, in which the relations that stay have the same ids.
pub(super) struct Matching {
    /// The schema as the log has it.
    pub(super) old: Arc<Schema>,
    /// The same without the source, and spelled like `wanted`.
    pub(super) present: Arc<Schema>,
    pub(super) wanted: Schema,
    /// The ids in `wanted` by those in the backup.
    pub(super) ids: Renumbering,
    /// The namespaces, types, routines and named objects of `present` that are dropped. `wanted` may
    /// have another object with the same id.
    pub(super) dropped: BTreeSet<u32>,
    pub(super) engine: EngineKind,
}

impl Matching {
    pub(super) fn new(
        old: &Arc<Schema>,
        present: Arc<Schema>,
        backup: &Schema,
        engine: EngineKind,
    ) -> Result<Matching> {
        let mut kept = candidates(&present, backup);
        loop {
            scope::check()?;
            let ids = Renumbering::keeping(backup, old, &kept)?;
            let mut matching = Matching {
                old: old.clone(),
                present: present.clone(),
                wanted: ids.schema(backup),
                ids,
                dropped: BTreeSet::new(),
                engine,
            };
            let needs = Needs::of(&matching.wanted);
            matching.dropped = matching.dropped_definitions(&needs);
            let differing = matching.differing(&needs);
            let count = kept.len();
            kept.retain(|_, id| !differing.contains(id));
            if kept.len() == count {
                return Ok(matching);
            }
        }
    }

    /// Whether a table or view stays.
    pub(super) fn keeps(&self, id: TableId) -> bool {
        self.present.heading(id).is_some() && self.wanted.heading(id).is_some()
    }

    /// Whether the restore creates the namespace, type, routine or named object with an id of `wanted`.
    pub(super) fn creates(&self, id: u32, is_present: bool) -> bool {
        !is_present || self.dropped.contains(&id)
    }

    fn dropped_definitions(&self, needs: &Needs) -> BTreeSet<u32> {
        let Matching {
            present, wanted, ..
        } = self;
        let namespaces = &present.created_namespaces - &wanted.created_namespaces;
        let mut dropped: BTreeSet<u32> = namespaces.iter().map(|own| own.oid()).collect();
        let types = present.types.iter();
        let types = types.filter(|(id, own)| wanted.types.get(id) != Some(own));
        let objects = present.objects.iter();
        let objects = objects.filter(|(id, own)| wanted.objects.get(id) != Some(own));
        let routines = present.routines.iter().filter(|(id, own)| {
            let new = wanted.routines.get(id);
            !new.is_some_and(|new| can_become(own, new))
        });
        dropped.extend(types.map(|(id, _)| id.0));
        dropped.extend(objects.map(|(id, _)| id.0));
        dropped.extend(routines.map(|(id, _)| id.0));
        let others: Vec<_> = present
            .types
            .keys()
            .chain(present.routines.keys())
            .chain(present.objects.keys())
            .collect();
        loop {
            let is_affected =
                |id: &&&ObjectId| !dropped.contains(&id.0) && needs.any_of(id.0, &dropped);
            let affected: Vec<_> = others.iter().filter(is_affected).map(|id| id.0).collect();
            if affected.is_empty() {
                return dropped;
            }
            dropped.extend(affected);
        }
    }

    /// The ids of the matched relations and constraints that cannot stay.
    fn differing(&self, needs: &Needs) -> BTreeSet<u32> {
        let Matching {
            present, wanted, ..
        } = self;
        let mut differing = BTreeSet::new();
        for old in present.tables.values().chain(present.view_headings()) {
            match self.changes_in_place(old, needs) {
                Some(changed) => differing.extend(changed.iter().map(|id| id.0)),
                None => {
                    let rule = present.views.get(&old.id).map(|view| view.rule);
                    differing.extend(old.objects().chain(rule).map(|id| id.0));
                    differing.insert(old.id.0);
                }
            }
        }
        for (id, old) in present.sequences.iter() {
            let is_alike =
                |new: &Arc<Sequence>| (old.owner, old.namespace) == (new.owner, new.namespace);
            if !wanted.sequences.get(id).is_some_and(is_alike) {
                differing.insert(id.0);
            }
        }
        differing
    }

    /// The indexes and constraints that a table loses or gains; `None` if it cannot stay.
    fn changes_in_place(&self, old: &Table, needs: &Needs) -> Option<Vec<ObjectId>> {
        let Matching {
            present, wanted, ..
        } = self;
        let new = wanted.heading(old.id)?;
        let changed = self.changed_parts(old, new);
        let stays = core(old) == core(new)
            && present.views.get(&old.id) == wanted.views.get(&old.id)
            && present.partitioning.get(&old.id) == wanted.partitioning.get(&old.id)
            && !needs.any_of(old.id.0, &self.dropped)
            && changed.iter().all(|id| self.edits_in_place(old, new, *id));
        stays.then_some(changed)
    }

    /// The indexes and constraints that only one of two definitions has in that form.
    fn changed_parts(&self, old: &Table, new: &Table) -> Vec<ObjectId> {
        let mut changed = Vec::new();
        for (one, other) in [(old, new), (new, old)] {
            let indexes = one
                .indexes
                .iter()
                .filter(|own| !other.indexes.contains(own));
            let checks = one.checks.iter().filter(|own| !other.checks.contains(own));
            let keys = one.foreign_keys.iter();
            let keys =
                keys.filter(|own| !other.foreign_keys.contains(own) || self.loses_index(own));
            changed.extend(indexes.map(|index| index.id));
            changed.extend(checks.map(|check| check.id));
            changed.extend(keys.map(|key| key.id));
        }
        changed
    }

    /// Whether the parent of a foreign key loses a unique index, on which the key may depend.
    fn loses_index(&self, key: &ForeignKey) -> bool {
        let both = self
            .present
            .table(key.parent)
            .zip(self.wanted.table(key.parent));
        both.is_some_and(|(old, new)| {
            let mut unique = old.indexes.iter().filter(|index| index.unique);
            unique.any(|index| !new.indexes.contains(index))
        })
    }

    /// Whether an index or constraint can be dropped or added while its table stays. MySQL and SQLite
    /// would get only the translation of an index or a check, but their own text with a new table.
    fn edits_in_place(&self, old: &Table, new: &Table, part: ObjectId) -> bool {
        let mut keys = old.foreign_keys.iter().chain(&new.foreign_keys);
        let mut indexes = old.indexes.iter();
        let only_drops_index = indexes.any(|index| index.id == part && !index.constraint)
            && parts(new).all(|own| own.0 != part);
        !self.present.partitioning.contains_key(&old.id)
            && (self.engine == EngineKind::Postgres
                || self.engine == EngineKind::Sqlite && only_drops_index
                || keys.any(|key| key.id == part))
    }
}

/// Whether CREATE OR REPLACE can turn one routine into another.
fn can_become(old: &Routine, new: &Routine) -> bool {
    let with_new_body = Routine {
        body: new.body.clone(),
        options: new.options.clone(),
        comment: new.comment.clone(),
        ..old.clone()
    };
    with_new_body == *new
}

/// What of a table can only be restored by creating it again.
fn core(table: &Table) -> Table {
    Table {
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        // A column that was added and dropped since has left only this.
        next_column: 0,
        is_stored_by_id: false,
        ..table.clone()
    }
}

/// The ids in `present` of the backup's relations and constraints that have a namesake there.
fn candidates(present: &Schema, backup: &Schema) -> BTreeMap<u32, u32> {
    let mut pairs = BTreeMap::new();
    for new in backup.tables.values().chain(backup.view_headings()) {
        let Some(old) = table_like(present, new) else {
            continue;
        };
        pairs.insert(new.id.0, old.id.0);
        let views = backup.views.get(&new.id).zip(present.views.get(&old.id));
        pairs.extend(views.map(|(new, old)| (new.rule.0, old.rule.0)));
        for (id, name) in parts(new) {
            let namesake = parts(old).find(|part| part.1 == name);
            pairs.extend(namesake.map(|part| (id.0, part.0.0)));
        }
        match (&new.key, &old.key) {
            (PrimaryKey::Declared { id: new, .. }, PrimaryKey::Declared { id: old, .. })
            | (
                PrimaryKey::Hidden { sequence: new, .. },
                PrimaryKey::Hidden { sequence: old, .. },
            ) => {
                pairs.insert(new.0, old.0);
            }
            _ => {}
        }
    }
    let names: BTreeMap<_, _> = (present.sequences.values())
        .filter(|old| !old.hidden)
        .map(|old| (old.qualified(), old.id.0))
        .collect();
    for new in backup.sequences.values().filter(|new| !new.hidden) {
        pairs.extend(names.get(&new.qualified()).map(|old| (new.id.0, *old)));
    }
    // All other objects keep their ids, which another data cluster may have given to relations.
    let relations = relation_ids(backup);
    let mut taken: BTreeSet<u32> = all_ids(backup).into_iter().collect();
    taken.retain(|id| !relations.contains(id));
    taken.extend(backup.types.keys().map(|id| id.0 + 1));
    pairs.retain(|_, old| taken.insert(*old));
    pairs
}

/// The table or view of a schema that has the name of another schema's.
pub(super) fn table_like<'a>(schema: &'a Schema, other: &Table) -> Option<&'a Arc<Table>> {
    let namespace = schema.namespace_named(other.namespace.name())?;
    let table = schema.table_named(namespace, &other.name);
    table.or_else(|| schema.view_named(namespace, &other.name))
}

/// The indexes, foreign keys and checks of a table, each with its kind and its name.
pub(super) fn parts(table: &Table) -> impl Iterator<Item = (ObjectId, (char, &str))> {
    let indexes = table.indexes.iter().map(|own| (own.id, ('i', &*own.name)));
    let keys = table
        .foreign_keys
        .iter()
        .map(|own| (own.id, ('f', &*own.name)));
    let checks = table.checks.iter().map(|own| (own.id, ('c', &*own.name)));
    indexes.chain(keys).chain(checks)
}
