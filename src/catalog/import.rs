//! The schema changes that import the tables of a database into a data cluster.
//!
//! Tables, indexes and sequences are created under hidden names, so that they take no name
//! from clients or from the database's old tables while they are filled.

use std::collections::{BTreeMap, BTreeSet};

use pyql_types::id::{ObjectId, TableId};
use uuid::Uuid;

use super::change::SchemaChange;
use super::schema::{ImportState, PrimaryKey, Schema, Sequence, Table};

/// Names of tables, indexes and sequences.
pub type Names = BTreeMap<ObjectId, String>;

/// The name of a relation while it is being imported.
pub fn hidden_name(oid: u32) -> String {
    format!("_pyql_arriving_{oid}")
}

impl Schema {
    /// The relations that were created since an earlier version.
    pub fn created_since(&self, earlier: &Schema) -> Names {
        let new = self.relations().filter(|it| it.oid >= earlier.next_object);
        new.map(|it| (ObjectId(it.oid), it.name.to_owned()))
            .collect()
    }

    /// Returns the changes that create, under hidden names, the objects that `defined` has and
    /// this schema lacks.
    pub fn create_hidden(
        &self,
        defined: &Schema,
        database: Uuid,
        definition: u64,
    ) -> Vec<SchemaChange> {
        let relations: BTreeSet<ObjectId> = defined.created_since(self).into_keys().collect();
        let mut changes = Vec::new();
        for sequence in relations.iter().filter_map(|id| defined.sequences.get(id)) {
            let name = hidden_name(sequence.id.0);
            changes.push(SchemaChange::CreateSequence(Sequence {
                name,
                ..Sequence::clone(sequence)
            }));
        }
        for table in relations
            .iter()
            .filter_map(|id| defined.table(TableId(id.0)))
        {
            let mut table = Table::clone(table);
            table.name = hidden_name(table.id.0);
            if let PrimaryKey::Declared { id, name, .. } = &mut table.key {
                *name = hidden_name(id.0);
            }
            for index in &mut table.indexes {
                index.name = hidden_name(index.id.0);
            }
            changes.push(SchemaChange::CreateTable(table));
        }
        let state = Some(ImportState::Hidden {
            definition,
            relations,
        });
        changes.push(SchemaChange::Import { database, state });
        changes
    }

    /// The changes that give hidden relations their names. Tables come first, because the
    /// old tables that they displace take their indexes with them.
    pub fn reveal(&self, names: &Names) -> Vec<SchemaChange> {
        let mut tables = Vec::new();
        let mut others = Vec::new();
        for (id, name) in names {
            let name = name.clone();
            if let Some(sequence) = self.sequences.get(id) {
                others.push(SchemaChange::AlterSequence(Sequence {
                    name,
                    ..Sequence::clone(sequence)
                }));
            } else if let Some(found) = self.table(TableId(id.0)) {
                let table = found.id;
                tables.push(SchemaChange::RenameTable { table, name });
                others.extend(found.relations().skip(1).filter_map(|index| {
                    let index = ObjectId(index.oid);
                    let name = names.get(&index)?.clone();
                    Some(SchemaChange::RenameIndex { table, index, name })
                }));
            }
        }
        tables.extend(others);
        tables
    }

    /// The changes that end the join of a database and drop what is still hidden.
    pub fn end_import(&self, database: Uuid) -> Vec<SchemaChange> {
        let mut changes = Vec::new();
        if let Some(ImportState::Hidden { relations, .. }) = self.imports.get(&database) {
            let tables = relations.iter().filter_map(|id| self.table(TableId(id.0)));
            changes.extend(tables.map(|table| SchemaChange::DropTable(table.id)));
            let sequences = relations.iter().filter_map(|id| self.sequences.get(id));
            let left = sequences.filter(|it| {
                it.owner
                    .is_none_or(|(table, _)| !self.is_importing(table.0))
            });
            changes.extend(left.map(|sequence| SchemaChange::DropSequence(sequence.id)));
        }
        changes.push(SchemaChange::Import {
            database,
            state: None,
        });
        changes
    }

    /// The schema as clients see it.
    pub fn without_imports(&self) -> Schema {
        let mut visible = self.clone();
        visible.tables.retain(|id| !self.is_importing(id.0));
        visible.sequences.retain(|id| !self.is_importing(id.0));
        visible.imports.clear();
        visible
    }
}
