//! Decides which objects pyql may touch in the database of an external replica, for all engines.
//!
//! A name proves nothing, because the database's owner can create and replace tables at any time.
//! A table is pyql's if it has the triggers of the write fence. Before a schema change, a copy, a
//! repair or a release, the engine looks up the names concerned, and the resulting [`Inventory`]
//! decides. The leader makes the same check before it logs a new name.
//!
//! Views, functions and types cannot carry a mark. A source records their versions instead.

mod names;

use std::collections::BTreeMap;

use pyql_catalog::schema::{Schema, Table};
use pyql_macros::Msgpack;
use pyql_types::id::TableId;
use serde::{Deserialize, Serialize};

pub use self::names::{Footprint, NameClass, ObjectName, ReplicaKind, name_of_object};
use crate::StorageError;

/// The beginning of the comment on the tables of a mirror in a database server.
pub const LABEL: &str = "Written by pyql";

/// The evidence of who owns an object. An index or a sequence has the mark of its table.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Mark {
    /// The table has a write fence, so pyql has imported or created it.
    Fenced,
    /// The table has only the [`LABEL`]. It has lost its fence, or it is a copy that the owner has
    /// made, so a repair may move it aside but not drop it.
    Labelled,
    /// The table is not pyql's.
    Foreign,
    /// The object belongs to no table.
    Unknown,
}

/// What a database has under some names.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Inventory {
    /// The names that exist, by the engine's own rules for case.
    pub marks: BTreeMap<ObjectName, Mark>,
    /// Whether the database has joined as a mirror with the option `replace`. It may be left
    /// false if none of the names exists.
    pub may_replace: bool,
}

/// The reason why pyql must leave an object alone. The advice never destroys data.
#[derive(Debug, thiserror::Error)]
pub enum Conflict {
    /// pyql needs a name that one of the owner's objects has.
    #[error(
        "pyql needs the name of {0}, which it did not import or create and leaves \
         untouched. Rename it directly in the database"
    )]
    Taken(ObjectName),
    /// The owner has replaced one of pyql's tables with another of the same name.
    #[error(
        "{0} has no write fence, so pyql did not import or create it and leaves it untouched. \
         Rename it directly in the database"
    )]
    Replaced(ObjectName),
}

impl From<Conflict> for StorageError {
    fn from(conflict: Conflict) -> StorageError {
        match conflict {
            Conflict::Taken(_) => StorageError::failed(conflict.to_string()),
            Conflict::Replaced(_) => StorageError::tampered(conflict.to_string()),
        }
    }
}

impl Inventory {
    /// The mark of the object with this name; `None` if the name is free.
    pub fn mark(&self, name: &ObjectName) -> Option<Mark> {
        self.marks.get(name).copied()
    }

    /// Whether pyql may empty, alter or drop the table.
    pub fn owns(&self, table: &ObjectName) -> bool {
        self.mark(table) == Some(Mark::Fenced)
    }

    /// Whether the table has a write fence or at least the [`LABEL`].
    pub fn is_marked(&self, table: &ObjectName) -> bool {
        matches!(self.mark(table), Some(Mark::Fenced | Mark::Labelled))
    }

    /// Fails if something other than a table of pyql has the name.
    pub fn check_table(&self, table: &ObjectName) -> Result<(), Conflict> {
        match self.mark(table) {
            None | Some(Mark::Fenced) => Ok(()),
            Some(_) => Err(Conflict::Replaced(table.clone())),
        }
    }

    /// The names that schema changes need, and that other objects have.
    pub fn taken<'a>(&'a self, footprint: &'a Footprint) -> impl Iterator<Item = &'a ObjectName> {
        // An engine that ignores case finds pyql's table `a` when that is renamed to `A`.
        let is_freed = move |name: &ObjectName| {
            let folded = name.name.to_lowercase();
            let mut freed = footprint.freed.iter();
            self.owns(name)
                && freed
                    .any(|freed| freed.schema == name.schema && freed.name.to_lowercase() == folded)
        };
        let needed = footprint.needed.iter();
        needed.filter(move |name| self.marks.contains_key(*name) && !is_freed(name))
    }

    /// Checks schema changes, and returns the objects that a mirror must move aside first.
    pub fn check_changes(&self, footprint: &Footprint) -> Result<Vec<ObjectName>, Conflict> {
        for name in &footprint.used {
            if footprint.tables.contains(name) || self.mark(name) == Some(Mark::Foreign) {
                self.check_table(name)?;
            }
        }
        let is_mirror = matches!(footprint.kind, ReplicaKind::Mirror(_));
        // Restoring an older dump leaves the tables behind that pyql has created since.
        let may_move = |name: &ObjectName| is_mirror && (self.may_replace || self.owns(name));
        match self.taken(footprint).find(|name| !may_move(name)) {
            Some(name) => Err(Conflict::Taken(name.clone())),
            None => Ok(self.taken(footprint).cloned().collect()),
        }
    }

    /// Checks a copy that needs the names `new`, into a mirror that uses the names `old`. Returns the
    /// objects to move aside if they are left after the mirror has dropped the tables that it owns.
    pub fn check_copy(
        &self,
        old: &[ObjectName],
        new: &[ObjectName],
    ) -> Result<Vec<ObjectName>, Conflict> {
        let mut in_the_way = Vec::new();
        for name in new {
            let is_own = match self.mark(name) {
                None => continue,
                Some(Mark::Fenced) => true,
                // A mirror that has lost its stored schema does not know its tables.
                Some(Mark::Labelled) => old.is_empty() || old.contains(name),
                Some(Mark::Foreign | Mark::Unknown) => false,
            };
            if !is_own && !self.may_replace {
                return Err(Conflict::Taken(name.clone()));
            }
            in_the_way.push(name.clone());
        }
        Ok(in_the_way)
    }
}

/// Returns the part of a mirror's schema that a release works on: without the tables that the owner
/// has dropped or replaced, and without the foreign keys and views that refer to them.
pub fn releasable(schema: &Schema, is_own: impl Fn(&Table) -> bool) -> Schema {
    let mut rest = schema.clone();
    let lost = schema.tables.values().filter(|table| !is_own(table));
    let mut lost: Vec<TableId> = lost.map(|table| table.id).collect();
    while let Some(id) = lost.pop() {
        let name = schema.heading(id).map(|heading| heading.qualified());
        tracing::warn!(
            name,
            "not released, because a table was dropped or replaced in the database"
        );
        rest.tables.remove(&id);
        rest.views.remove(&id);
        rest.triggers.remove(&id);
        rest.partitioning.remove(&id);
        for sequence in schema.sequences_of(id) {
            rest.sequences.remove(&sequence.id);
        }
        for child in schema.tables.values() {
            if child.foreign_keys.iter().any(|key| key.parent == id) {
                rest.tables.update(child.id, |table| {
                    table.foreign_keys.retain(|key| key.parent != id)
                });
            }
        }
        let views = rest
            .views
            .values()
            .filter(|view| !view.is_materialized() && view.depends_on(id.0));
        lost.extend(views.map(|view| view.id));
    }
    rest
}
