//! Finds tables, indexes, constraints and sequences by the index of a schema.

use std::sync::Arc;

use pyql_types::id::{ObjectId, TableId};

use super::indexed::{SearchKey, Searchable};
use super::schema::{ForeignKey, Namespace, PrimaryKey, Relation, Schema, Sequence, Table};
use super::stored_sql::{ObjectRef, StoredSql};

impl Searchable for Table {
    type Id = TableId;

    const FIRST_ID: TableId = TableId(0);

    fn search_keys(&self, add: &mut dyn FnMut(SearchKey<'_>)) {
        add(SearchKey::FoldedName(&self.folded_name()));
        let names = self.relations().map(|relation| relation.name);
        for name in names.chain(self.constraint_names()) {
            add(SearchKey::Name(self.namespace.oid(), name));
        }
        self.objects()
            .for_each(|object| add(SearchKey::Part(object)));
        for key in &self.foreign_keys {
            add(SearchKey::Refers(key.parent));
        }
        let defaults = self.columns.iter().flat_map(|column| &column.default);
        for object in defaults.flat_map(StoredSql::constants) {
            if let ObjectRef::Relation(oid) = object {
                add(SearchKey::DefaultNames(oid));
            }
        }
        // Serial columns are many, and the statements about sequences take care of them.
        let others = self
            .expressions()
            .filter(|sql| sql.serial_sequence().is_none());
        if others.flat_map(StoredSql::constants).next().is_some() {
            add(SearchKey::NamesObjects);
        }
    }
}

impl Searchable for Sequence {
    type Id = ObjectId;

    const FIRST_ID: ObjectId = ObjectId(0);

    fn search_keys(&self, add: &mut dyn FnMut(SearchKey<'_>)) {
        add(SearchKey::Name(self.namespace.oid(), &self.name));
        if let Some((table, _)) = self.owner {
            add(SearchKey::Refers(table));
        }
    }
}

impl Schema {
    /// Finds a table by name. The comparison is case-sensitive, since the
    /// parser has already folded the case.
    pub fn table_named(&self, namespace: Namespace, name: &str) -> Option<&Arc<Table>> {
        self.tables_around(namespace, name)
            .find(|table| table.name == name)
    }

    /// Finds a sequence by name in one namespace.
    pub fn sequence_named(&self, namespace: Namespace, name: &str) -> Option<&Arc<Sequence>> {
        self.sequences
            .candidates(SearchKey::Name(namespace.oid(), name))
            .find(|sequence| sequence.name == name && sequence.namespace == namespace)
    }

    /// Finds an index or primary key by name, and its table.
    pub fn index_named(&self, namespace: Namespace, name: &str) -> Option<(TableId, ObjectId)> {
        self.tables_around(namespace, name).find_map(|table| {
            let index = table
                .relations()
                .skip(1)
                .find(|relation| relation.name == name)?;
            Some((table.id, ObjectId(index.oid)))
        })
    }

    /// Finds a relation by name in one namespace.
    pub fn relation_named(&self, namespace: Namespace, name: &str) -> Option<Relation<'_>> {
        let tables = self.tables_around(namespace, name);
        self.relations_among(tables, self.sequence_named(namespace, name).into_iter())
            .find(|relation| relation.name == name && *relation.namespace == namespace)
    }

    /// Finds a relation by oid.
    pub fn relation_with(&self, oid: u32) -> Option<Relation<'_>> {
        let id = ObjectId(oid);
        let table = self
            .table(TableId(oid))
            .or_else(|| self.table_with_part(id));
        self.relations_among(table.into_iter(), self.sequences.get(&id).into_iter())
            .find(|relation| relation.oid == oid)
    }

    /// Whether some table has a constraint with this name.
    pub fn has_constraint_named(&self, namespace: Namespace, name: &str) -> bool {
        self.tables_around(namespace, name).any(|table| {
            table
                .constraint_names()
                .any(|constraint| constraint == name)
        })
    }

    /// The tables whose flat names equal that of a table apart from case, itself included.
    pub(super) fn tables_named_like(&self, table: &Table) -> impl Iterator<Item = &Arc<Table>> {
        let name = table.folded_name();
        let tables = self.tables.candidates(SearchKey::FoldedName(&name));
        tables.filter(move |table| table.folded_name() == name)
    }

    /// Returns the table that has the index or constraint with this id.
    pub fn table_with_part(&self, part: ObjectId) -> Option<&Arc<Table>> {
        let mut tables = self.tables.candidates(SearchKey::Part(part));
        tables.find(|table| table.objects().any(|object| object == part))
    }

    /// The foreign keys that refer to `parent`, each with its table.
    pub fn children_of(&self, parent: TableId) -> impl Iterator<Item = (&Arc<Table>, &ForeignKey)> {
        let tables = self.tables.candidates(SearchKey::Refers(parent));
        tables.flat_map(move |table| {
            let keys = table.foreign_keys.iter();
            keys.filter(move |key| key.parent == parent)
                .map(move |key| (table, key))
        })
    }

    /// The sequences that are dropped with a table.
    pub fn sequences_of(&self, table: TableId) -> impl Iterator<Item = &Arc<Sequence>> {
        let sequences = self.sequences.candidates(SearchKey::Refers(table));
        sequences.filter(move |sequence| sequence.owner.is_some_and(|(owner, _)| owner == table))
    }

    /// The tables whose defaults may name a relation by a constant such as `'t'::regclass`.
    pub fn tables_with_default(&self, relation: u32) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.candidates(SearchKey::DefaultNames(relation))
    }

    /// The tables whose expressions may name objects by constants, apart from serial columns.
    pub(super) fn tables_naming_objects(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.candidates(SearchKey::NamesObjects)
    }

    /// Returns the candidates among which a table, index or constraint with this name is found.
    fn tables_around(
        &self,
        namespace: Namespace,
        name: &str,
    ) -> impl Iterator<Item = &Arc<Table>> + use<'_> {
        let key = SearchKey::Name(namespace.oid(), name);
        (self.tables.candidates(key)).filter(move |table| table.namespace == namespace)
    }
}

impl Table {
    /// The table's flat name in lower case. MySQL may ignore the case of all letters.
    pub fn folded_name(&self) -> String {
        self.flat_name().to_lowercase()
    }

    /// The names that the table's constraints have taken.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let key = match &self.key {
            PrimaryKey::Declared { name, .. } => Some(name),
            _ => None,
        };
        let indexes = self.indexes.iter().filter(|index| index.constraint);
        let names = key.into_iter().chain(indexes.map(|index| &index.name));
        let names = names.chain(self.checks.iter().map(|check| &check.name));
        (names.chain(self.foreign_keys.iter().map(|key| &key.name))).map(String::as_str)
    }
}
