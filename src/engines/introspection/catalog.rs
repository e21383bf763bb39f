//! Converts the tables of an existing database to a [`Schema`].

use std::sync::Arc;

use pyql_catalog::schema as catalog;
use pyql_catalog::schema::{
    ForeignKey, IndexColumn, IndexKey, IndexOptions, Namespace, PrimaryKey, Schema,
};
use pyql_catalog::stored_sql::StoredSql;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};

use super::{Constraint, ConstraintKind, Existing, Table};

impl Existing {
    /// Returns the tables with their keys, unique indexes and foreign keys.
    ///
    /// Columns whose type a data cluster does not have are texts. Checks,
    /// sequences and other indexes are left out.
    pub fn schema(&self) -> Schema {
        let mut schema = Schema::empty();
        let mut tables: Vec<catalog::Table> = Vec::new();
        for table in &self.tables {
            let id = TableId(next(&mut schema).0);
            tables.push(described(table, id, &mut schema));
        }
        for (position, table) in self.tables.iter().enumerate() {
            for constraint in &table.constraints {
                let key = foreign_key(constraint, &tables[position], &tables, &mut schema);
                tables[position].foreign_keys.extend(key);
            }
        }
        let tables = tables.into_iter().map(|table| (table.id, Arc::new(table)));
        schema.tables = tables.collect();
        schema
    }
}

/// Returns the type that stands for one that a data cluster does not have. It is
/// `varchar` for a declared type, because SQLite then turns some texts into numbers.
pub fn unknown_type(declared: &str) -> Type {
    match declared {
        "" => Type::Text,
        _ => Type::VARCHAR,
    }
}

/// Takes the next id for an object.
fn next(schema: &mut Schema) -> ObjectId {
    schema.next_object += 1;
    ObjectId(schema.next_object - 1)
}

fn described(table: &Table, id: TableId, schema: &mut Schema) -> catalog::Table {
    let numbered = (1..).zip(&table.columns);
    let columns = numbered.map(|(number, column)| catalog::Column {
        id: ColumnId(number),
        name: column.name.clone(),
        ty: column.ty.clone().unwrap_or(unknown_type(&column.declared)),
        not_null: column.not_null,
        // Other databases describe a serial column only by the text of its default.
        default: column.default.as_ref().map(|text| {
            if text.starts_with("nextval(") {
                StoredSql::next_value(next(schema))
            } else {
                StoredSql::verbatim(text)
            }
        }),
        identity: column.identity.as_ref().map(|identity| catalog::Identity {
            always: identity.always,
            sequence: next(schema),
        }),
        collation: None,
        generated: None,
        domain: None,
        hidden: false,
        is_stored_by_id: false,
    });
    let mut described = catalog::Table {
        id,
        namespace: Namespace::Public,
        name: table.name.clone(),
        columns: columns.collect(),
        next_column: u16::try_from(table.columns.len() + 1).unwrap_or(u16::MAX),
        key: PrimaryKey::None,
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    };
    if let Some(key) = table.primary_key() {
        described.key = PrimaryKey::Declared {
            id: next(schema),
            name: key.name.clone().unwrap_or(format!("{}_pkey", table.name)),
            columns: ids(&described, &key.columns),
            include: Vec::new(),
        };
    }
    let constraints = table.constraints.iter();
    let constraints = constraints.filter(|constraint| constraint.kind == ConstraintKind::Unique);
    let constraints =
        constraints.map(|constraint| (constraint.name.clone(), &constraint.columns, true));
    let indexes = table.indexes.iter().filter(|index| index.unique);
    let indexes = indexes
        .filter_map(|index| Some((Some(index.name.clone()), index.columns.as_ref()?, false)));
    for (name, columns, constraint) in constraints.chain(indexes) {
        let keys = ids(&described, columns).into_iter().map(|id| IndexColumn {
            key: IndexKey::Column(id),
            descending: false,
            nulls_first: false,
        });
        let joined = || format!("{}_{}_key", table.name, columns.join("_"));
        let index = catalog::Index {
            id: next(schema),
            name: name.unwrap_or_else(joined),
            columns: keys.collect(),
            unique: true,
            constraint,
            nulls_not_distinct: false,
            predicate: None,
            options: IndexOptions::default(),
        };
        described.indexes.push(index);
    }
    described
}

fn foreign_key(
    constraint: &Constraint,
    table: &catalog::Table,
    tables: &[catalog::Table],
    schema: &mut Schema,
) -> Option<ForeignKey> {
    let ConstraintKind::ForeignKey {
        parent,
        parent_columns,
        on_delete,
        on_update,
    } = &constraint.kind
    else {
        return None;
    };
    // SQLite compares the names of tables without regard to case.
    let mut candidates = tables.iter();
    let parent = candidates.find(|table| table.name.eq_ignore_ascii_case(parent))?;
    Some(ForeignKey {
        id: next(schema),
        name: constraint.name.clone().unwrap_or_default(),
        not_valid: false,
        columns: ids(table, &constraint.columns),
        parent: parent.id,
        parent_columns: ids(parent, parent_columns),
        on_delete: *on_delete,
        on_update: *on_update,
        match_full: false,
        to_partitions: false,
        is_collated: false,
        delete_columns: Vec::new(),
        deferrable: false,
        initially_deferred: false,
    })
}

fn ids(table: &catalog::Table, names: &[String]) -> Vec<ColumnId> {
    let named = |name: &String| {
        let mut columns = table.columns.iter();
        columns.find(|column| column.name.eq_ignore_ascii_case(name))
    };
    let columns = names.iter().filter_map(named);
    columns.map(|column| column.id).collect()
}
