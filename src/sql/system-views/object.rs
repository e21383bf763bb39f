//! The objects that the catalogs list: relations, indexes and sequences as
//! users see them.

use pyql_catalog::index_method::OperatorClass;
use pyql_catalog::schema::{
    Column, ForeignKey, Index, IndexColumn, IndexKey, Namespace, PrimaryKey, Schema, Sequence,
    Table,
};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::function::large_object;
pub(crate) use pyql_expression::function::names::{DATABASE_OWNER_ROLE, SYSTEM_ROLE};
use pyql_expression::stored;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId};

use super::CatalogView;

/// A table or system relation as the catalogs show it.
#[derive(Clone, Copy)]
pub(crate) struct CatalogRelation<'a> {
    pub table: &'a Table,
    /// `pg_class.relkind`: `r`, `v` or `m`.
    pub kind: char,
    pub owner: u32,
}

impl CatalogRelation<'_> {
    pub(crate) fn oid(&self) -> u32 {
        self.table.id.0
    }

    pub(crate) fn namespace(&self) -> u32 {
        self.table.namespace.oid()
    }

    pub(crate) fn is_system(&self) -> bool {
        self.table.namespace.is_system()
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.table.columns.iter().filter(|column| !column.hidden)
    }
}

/// The tables of the data cluster, followed by the system relations.
pub(crate) fn relations(view: &CatalogView) -> impl Iterator<Item = CatalogRelation<'_>> {
    let system = view.system_tables.iter().map(|relation| CatalogRelation {
        table: &relation.table,
        kind: relation.kind,
        owner: SYSTEM_ROLE,
    });
    tables(view).chain(system.filter(|relation| is_wanted(view, relation.table)))
}

fn is_wanted(view: &CatalogView, table: &Table) -> bool {
    view.subjects
        .as_ref()
        .is_none_or(|subjects| subjects.has(table))
}

/// The tables and views of the data cluster.
pub(crate) fn tables(view: &CatalogView) -> impl Iterator<Item = CatalogRelation<'_>> {
    let tables = view
        .schema
        .visible_tables()
        .chain(view.schema.view_headings());
    tables
        .filter(|table| is_wanted(view, table) && table.namespace.name() != large_object::STORAGE)
        .map(move |table| CatalogRelation {
            table,
            kind: match view.schema.views.get(&table.id) {
                Some(definition) if definition.is_materialized() => 'm',
                Some(_) => 'v',
                None => 'r',
            },
            owner: view.owner_of(table.id.0),
        })
}

/// The sequences that clients may see.
pub(crate) fn sequences(schema: &Schema) -> impl Iterator<Item = &Sequence> {
    let sequences = schema.sequences.values();
    sequences
        .map(|sequence| &**sequence)
        .filter(|sequence| !sequence.hidden && !schema.is_importing(sequence.id.0))
}

/// An index as the catalogs show it; the index of the primary key too.
pub(crate) struct CatalogIndex<'a> {
    pub id: ObjectId,
    pub name: &'a str,
    pub primary: bool,
    pub unique: bool,
    /// Whether the index implements a constraint.
    pub(crate) constraint: bool,
    pub nulls_not_distinct: bool,
    pub columns: Vec<IndexColumn>,
    pub include: &'a [ColumnId],
    pub deferrable: bool,
    pub initially_deferred: bool,
    pub predicate: Option<&'a StoredSql>,
    /// `None` for the primary key.
    pub definition: Option<&'a Index>,
}

/// The indexes of a table; that of the primary key is first.
pub(crate) fn indexes(table: &Table) -> Vec<CatalogIndex<'_>> {
    let mut indexes = Vec::new();
    if let PrimaryKey::Declared {
        id,
        name,
        columns,
        include,
    } = &table.key
    {
        let plain = |id: &ColumnId| IndexColumn {
            key: IndexKey::Column(*id),
            descending: false,
            nulls_first: false,
        };
        indexes.push(CatalogIndex {
            id: *id,
            name,
            primary: true,
            unique: true,
            constraint: true,
            nulls_not_distinct: false,
            columns: columns.iter().map(plain).collect(),
            include,
            deferrable: false,
            initially_deferred: false,
            predicate: None,
            definition: None,
        });
    }
    indexes.extend(table.indexes.iter().map(|index| CatalogIndex {
        id: index.id,
        name: &index.name,
        primary: index.options.primary,
        unique: index.unique,
        constraint: index.constraint,
        nulls_not_distinct: index.nulls_not_distinct,
        columns: index.written_columns(table),
        include: &index.options.include,
        deferrable: index.options.deferrable,
        initially_deferred: index.options.initially_deferred,
        predicate: index.written_predicate(),
        definition: Some(index),
    }));
    indexes
}

impl CatalogIndex<'_> {
    pub(crate) fn is_exclusion(&self) -> bool {
        self.definition.is_some_and(Index::is_exclusion)
    }

    /// The oid of its access method.
    pub(crate) fn method(&self) -> u32 {
        self.definition
            .map(|definition| definition.options.method)
            .unwrap_or_default()
            .oid()
    }

    /// The operator class of a key column, unless this is the primary key.
    pub(crate) fn class(&self, table: &Table, column: usize) -> Option<&'static OperatorClass> {
        self.definition?.classes(table).nth(column)?
    }

    /// The attnums of the key columns; 0 for an expression.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = i64> {
        self.columns.iter().map(|column| match &column.key {
            IndexKey::Column(id) => id.0.into(),
            IndexKey::Expression(..) => 0,
        })
    }

    /// The attnums of the key columns, followed by those of INCLUDE.
    pub(crate) fn all_numbers(&self) -> impl Iterator<Item = i64> {
        let included = self.include.iter().map(|id| i64::from(id.0));
        self.numbers().chain(included)
    }

    /// The ids of the key columns; `None` if one is an expression.
    fn ids(&self) -> Option<Vec<ColumnId>> {
        let ids = self.columns.iter().map(|column| match &column.key {
            IndexKey::Column(id) => Some(*id),
            IndexKey::Expression(..) => None,
        });
        ids.collect()
    }

    /// The name and type of each column, as in `pg_attribute`.
    pub(crate) fn attributes(&self, table: &Table, schema: &Schema) -> Vec<(String, Type)> {
        let plain = |id: &ColumnId| match table.column(*id) {
            Some(column) => (column.name.clone(), column.declared().clone()),
            None => ("?".to_owned(), Type::Unknown),
        };
        let attributes = self.columns.iter().map(|column| match &column.key {
            IndexKey::Column(id) => plain(id),
            IndexKey::Expression(sql, ty) => (
                schema
                    .function_name(&expression_name(&stored::text(sql, Some(table), schema)))
                    .to_owned(),
                ty.clone(),
            ),
        });
        let attributes = attributes.chain(self.include.iter().map(plain));
        let mut named: Vec<(String, Type)> = Vec::new();
        for (name, ty) in attributes {
            let taken = |name: &str| named.iter().any(|(other, _)| other == name);
            let numbered = (1..).map(|number| format!("{name}{number}"));
            let mut names = std::iter::once(name.clone()).chain(numbered);
            let free = names.find(|name| !taken(name)).unwrap_or(name);
            named.push((free, ty));
        }
        named
    }
}

/// The name of an index column over an expression: that of the function if it
/// is a call, otherwise `expr`.
fn expression_name(text: &str) -> String {
    let name = text.split('(').next().unwrap_or_default().trim();
    let word = |c: char| c.is_alphanumeric() || c == '_';
    if !name.is_empty() && text.ends_with(')') && name.chars().all(word) {
        name.to_lowercase()
    } else {
        "expr".to_owned()
    }
}

/// The unique index that a foreign key refers to.
pub(crate) fn referenced_index<'a>(
    schema: &'a Schema,
    key: &ForeignKey,
) -> Option<CatalogIndex<'a>> {
    let parent = schema.table(key.parent)?;
    let mut wanted = key.parent_columns.clone();
    wanted.sort_unstable();
    indexes(parent).into_iter().find(|index| {
        let ids = index.ids().map(|mut ids| {
            ids.sort_unstable();
            ids
        });
        index.unique && index.predicate.is_none() && ids.as_ref() == Some(&wanted)
    })
}

/// The schemas, each with the oid of its owner.
pub(crate) fn namespaces(view: &CatalogView) -> impl Iterator<Item = (Namespace, u32)> {
    let listed = view
        .schema
        .namespaces()
        .filter(|namespace| namespace.name() != large_object::STORAGE);
    listed.map(|namespace| match namespace {
        _ if namespace.is_system() => (namespace, SYSTEM_ROLE),
        _ => (namespace, view.owner_of(namespace.oid())),
    })
}
