//! Constraints in information_schema.

use pyql_catalog::schema::{Action, Column, IndexKey, Table};
use pyql_types::id::ColumnId;
use pyql_types::{Row, Value};

use crate::object::CatalogRelation;
use crate::relation::SparseRows;
use crate::used_columns;
use crate::value::yes_or_no;
use crate::{CatalogView, object};

/// The catalog, schema and name of a table or of one of its constraints.
fn named(view: &CatalogView, table: &Table, name: &str) -> Row {
    vec![
        view.catalog_name(),
        Value::text(table.namespace.name()),
        Value::text(name),
    ]
}

pub(crate) fn table_constraints(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
        "table_catalog",
        "table_schema",
        "table_name",
        "constraint_type",
        "is_deferrable",
        "initially_deferred",
        "enforced",
        "nulls_distinct",
    ];
    let mut rows = Vec::new();
    for relation in object::tables(view) {
        let mut add = |name: &str, kind: &str, deferrable, deferred, nulls: Option<bool>| {
            let mut row = named(view, relation.table, name);
            row.extend(named(view, relation.table, &relation.table.name));
            row.extend([
                Value::text(kind),
                yes_or_no(deferrable),
                yes_or_no(deferred),
                yes_or_no(true),
                nulls.map_or(Value::Null, yes_or_no),
            ]);
            rows.push(row);
        };
        for index in object::indexes(relation.table)
            .iter()
            .filter(|index| index.constraint && index.unique)
        {
            let (kind, nulls) = if index.primary {
                ("PRIMARY KEY", None)
            } else {
                ("UNIQUE", Some(!index.nulls_not_distinct))
            };
            let deferrable = index.deferrable;
            let deferred = index.initially_deferred;
            add(index.name, kind, deferrable, deferred, nulls);
        }
        for key in &relation.table.foreign_keys {
            add(
                &key.name,
                "FOREIGN KEY",
                key.deferrable,
                key.initially_deferred,
                None,
            );
        }
        for check in &relation.table.checks {
            add(&check.name, "CHECK", false, false, None);
        }
        for column in relation.columns().filter(|column| column.not_null) {
            add(
                &not_null_name(relation, column),
                "CHECK",
                false,
                false,
                None,
            );
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The standard treats NOT NULL as a check constraint; PostgreSQL derives its
/// name from oids.
fn not_null_name(relation: CatalogRelation<'_>, column: &Column) -> String {
    format!("2200_{}_{}_not_null", relation.oid(), column.id.0)
}

pub(crate) fn checks(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
        "check_clause",
    ];
    let mut rows = Vec::new();
    for domain in view.schema.types.values() {
        let table = domain.value_table();
        for check in &domain.checks {
            let mut row = named(view, &table, &check.name);
            row.push(Value::text(view.deparse(&check.expression, &table)));
            rows.push(row);
        }
    }
    for relation in object::tables(view) {
        for check in &relation.table.checks {
            let mut row = named(view, relation.table, &check.name);
            row.push(Value::text(view.deparse(&check.expression, relation.table)));
            rows.push(row);
        }
        for column in relation.columns().filter(|column| column.not_null) {
            let mut row = named(view, relation.table, &not_null_name(relation, column));
            row.push(Value::text(format!("{} IS NOT NULL", column.name)));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The columns of a key and, for a foreign key, those that it refers to.
struct KeyColumns<'a> {
    name: &'a str,
    columns: Vec<ColumnId>,
    parent: Option<ReferencedKey<'a>>,
}

/// The columns that a foreign key refers to.
struct ReferencedKey<'a> {
    table: &'a Table,
    /// In the order of the foreign key.
    columns: Vec<ColumnId>,
    /// The position of each column in the parent's unique key.
    positions: Vec<Option<usize>>,
}

fn keys<'a>(view: &'a CatalogView, table: &'a Table) -> Vec<KeyColumns<'a>> {
    let mut keys = Vec::new();
    for index in object::indexes(table)
        .into_iter()
        .filter(|index| index.constraint && index.unique)
    {
        let columns = index.columns.iter().filter_map(|column| match &column.key {
            IndexKey::Column(id) => Some(*id),
            IndexKey::Expression(..) => None,
        });
        keys.push(KeyColumns {
            name: index.name,
            columns: columns.collect(),
            parent: None,
        });
    }
    for key in &table.foreign_keys {
        let unique: Vec<i64> = object::referenced_index(&view.schema, key)
            .map(|index| index.numbers().collect())
            .unwrap_or_default();
        let position = |id: &ColumnId| unique.iter().position(|number| *number == i64::from(id.0));
        let positions = key.parent_columns.iter().map(position).collect();
        let parent = view.schema.table(key.parent);
        keys.push(KeyColumns {
            name: &key.name,
            columns: key.columns.clone(),
            parent: parent.map(|table| ReferencedKey {
                table,
                columns: key.parent_columns.clone(),
                positions,
            }),
        });
    }
    keys
}

fn name_of(table: &Table, id: ColumnId) -> Value {
    table
        .column(id)
        .map_or(Value::Null, |column| Value::text(column.name.as_str()))
}

pub(crate) fn key_columns(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
        "table_catalog",
        "table_schema",
        "table_name",
        "column_name",
        "ordinal_position",
        "position_in_unique_constraint",
    ];
    let number = |position: usize| Value::Int(position as i64 + 1);
    let mut rows = Vec::new();
    for relation in object::tables(view) {
        for key in keys(view, relation.table) {
            for (position, id) in key.columns.iter().enumerate() {
                let of_parent = key
                    .parent
                    .as_ref()
                    .and_then(|parent| parent.positions[position]);
                let mut row = named(view, relation.table, key.name);
                row.extend(named(view, relation.table, &relation.table.name));
                row.extend([
                    name_of(relation.table, *id),
                    number(position),
                    of_parent.map_or(Value::Null, number),
                ]);
                rows.push(row);
            }
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The columns used by each constraint; for a foreign key, those of the parent
/// table.
pub(crate) fn column_usage(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "table_catalog",
        "table_schema",
        "table_name",
        "column_name",
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
    ];
    let mut rows = Vec::new();
    for relation in object::tables(view) {
        let mut add = |table: &Table, id: ColumnId, name: &str| {
            let mut row = named(view, table, &table.name);
            row.push(name_of(table, id));
            row.extend(named(view, relation.table, name));
            rows.push(row);
        };
        for key in keys(view, relation.table) {
            let (table, columns) = match &key.parent {
                Some(parent) => (parent.table, &parent.columns),
                None => (relation.table, &key.columns),
            };
            columns.iter().for_each(|id| add(table, *id, key.name));
        }
        for check in &relation.table.checks {
            for id in used_columns(relation.table, &check.expression) {
                add(relation.table, id, &check.name);
            }
        }
    }
    SparseRows::new(COLUMNS, rows)
}

pub(crate) fn table_usage(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "table_catalog",
        "table_schema",
        "table_name",
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
    ];
    let mut rows = Vec::new();
    for relation in object::tables(view) {
        for key in keys(view, relation.table) {
            let table = key
                .parent
                .as_ref()
                .map_or(relation.table, |parent| parent.table);
            let mut row = named(view, table, &table.name);
            row.extend(named(view, relation.table, key.name));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

pub(crate) fn referential(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
        "unique_constraint_catalog",
        "unique_constraint_schema",
        "unique_constraint_name",
        "match_option",
        "update_rule",
        "delete_rule",
    ];
    let mut rows = Vec::new();
    for relation in object::tables(view) {
        for key in &relation.table.foreign_keys {
            let index = object::referenced_index(&view.schema, key);
            let mut row = named(view, relation.table, &key.name);
            // A unique index that belongs to no constraint is not named here.
            match index
                .filter(|index| index.constraint)
                .zip(view.schema.table(key.parent))
            {
                Some((index, parent)) => row.extend(named(view, parent, index.name)),
                None => row.extend([Value::Null, Value::Null, Value::Null]),
            }
            row.extend([
                Value::text(if key.match_full { "FULL" } else { "NONE" }),
                Value::text(rule(key.on_update)),
                Value::text(rule(key.on_delete)),
            ]);
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

fn rule(action: Action) -> &'static str {
    match action {
        Action::NoAction => "NO ACTION",
        Action::Restrict => "RESTRICT",
        Action::Cascade => "CASCADE",
        Action::SetNull => "SET NULL",
        Action::SetDefault => "SET DEFAULT",
    }
}
