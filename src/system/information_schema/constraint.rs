//! Constraints in information_schema.

use pyql_catalog::schema::{Action, Column, IndexKey, Table};
use pyql_types::id::ColumnId;
use pyql_types::{Row, Value};

use crate::object::Shown;
use crate::relation::Rows;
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

pub(crate) fn table_constraints(view: &CatalogView) -> Rows {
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
    for shown in object::tables(view) {
        let mut add = |name: &str, kind: &str, deferrable, deferred, nulls: Option<bool>| {
            let mut row = named(view, shown.table, name);
            row.extend(named(view, shown.table, &shown.table.name));
            row.extend([
                Value::text(kind),
                yes_or_no(deferrable),
                yes_or_no(deferred),
                yes_or_no(true),
                nulls.map_or(Value::Null, yes_or_no),
            ]);
            rows.push(row);
        };
        for index in object::indexes(shown.table)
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
        for key in &shown.table.foreign_keys {
            add(
                &key.name,
                "FOREIGN KEY",
                key.deferrable,
                key.initially_deferred,
                None,
            );
        }
        for check in &shown.table.checks {
            add(&check.name, "CHECK", false, false, None);
        }
        for column in shown.columns().filter(|column| column.not_null) {
            add(&not_null_name(shown, column), "CHECK", false, false, None);
        }
    }
    Rows::new(COLUMNS, rows)
}

/// The standard treats NOT NULL as a check constraint; PostgreSQL derives its
/// name from oids.
fn not_null_name(shown: Shown<'_>, column: &Column) -> String {
    format!("2200_{}_{}_not_null", shown.oid(), column.id.0)
}

pub(crate) fn checks(view: &CatalogView) -> Rows {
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
            row.push(Value::text(format!(
                "({})",
                view.shown(&check.expression, &table)
            )));
            rows.push(row);
        }
    }
    for shown in object::tables(view) {
        for check in &shown.table.checks {
            let mut row = named(view, shown.table, &check.name);
            row.push(Value::text(format!(
                "({})",
                view.shown(&check.expression, shown.table)
            )));
            rows.push(row);
        }
        for column in shown.columns().filter(|column| column.not_null) {
            let mut row = named(view, shown.table, &not_null_name(shown, column));
            row.push(Value::text(format!("{} IS NOT NULL", column.name)));
            rows.push(row);
        }
    }
    Rows::new(COLUMNS, rows)
}

/// The columns of a key and, for a foreign key, those that it refers to.
struct Key<'a> {
    name: &'a str,
    columns: Vec<ColumnId>,
    parent: Option<Parent<'a>>,
}

/// The columns that a foreign key refers to.
struct Parent<'a> {
    table: &'a Table,
    /// In the order of the foreign key.
    columns: Vec<ColumnId>,
    /// The position of each column in the parent's unique key.
    places: Vec<Option<usize>>,
}

fn keys<'a>(view: &'a CatalogView, table: &'a Table) -> Vec<Key<'a>> {
    let mut keys = Vec::new();
    for index in object::indexes(table)
        .into_iter()
        .filter(|index| index.constraint && index.unique)
    {
        let columns = index.columns.iter().filter_map(|column| match &column.key {
            IndexKey::Column(id) => Some(*id),
            IndexKey::Expression(..) => None,
        });
        keys.push(Key {
            name: index.name,
            columns: columns.collect(),
            parent: None,
        });
    }
    for key in &table.foreign_keys {
        let unique: Vec<i64> = object::referenced_index(&view.schema, key)
            .map(|index| index.numbers().collect())
            .unwrap_or_default();
        let place = |id: &ColumnId| unique.iter().position(|number| *number == i64::from(id.0));
        let places = key.parent_columns.iter().map(place).collect();
        let parent = view.schema.table(key.parent);
        keys.push(Key {
            name: &key.name,
            columns: key.columns.clone(),
            parent: parent.map(|table| Parent {
                table,
                columns: key.parent_columns.clone(),
                places,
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

pub(crate) fn key_columns(view: &CatalogView) -> Rows {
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
    let number = |place: usize| Value::Int(place as i64 + 1);
    let mut rows = Vec::new();
    for shown in object::tables(view) {
        for key in keys(view, shown.table) {
            for (place, id) in key.columns.iter().enumerate() {
                let of_parent = key.parent.as_ref().and_then(|parent| parent.places[place]);
                let mut row = named(view, shown.table, key.name);
                row.extend(named(view, shown.table, &shown.table.name));
                row.extend([
                    name_of(shown.table, *id),
                    number(place),
                    of_parent.map_or(Value::Null, number),
                ]);
                rows.push(row);
            }
        }
    }
    Rows::new(COLUMNS, rows)
}

/// The columns used by each constraint; for a foreign key, those of the parent
/// table.
pub(crate) fn column_usage(view: &CatalogView) -> Rows {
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
    for shown in object::tables(view) {
        let mut add = |table: &Table, id: ColumnId, name: &str| {
            let mut row = named(view, table, &table.name);
            row.push(name_of(table, id));
            row.extend(named(view, shown.table, name));
            rows.push(row);
        };
        for key in keys(view, shown.table) {
            let (table, columns) = match &key.parent {
                Some(parent) => (parent.table, &parent.columns),
                None => (shown.table, &key.columns),
            };
            columns.iter().for_each(|id| add(table, *id, key.name));
        }
        for check in &shown.table.checks {
            for id in used_columns(shown.table, &check.expression) {
                add(shown.table, id, &check.name);
            }
        }
    }
    Rows::new(COLUMNS, rows)
}

pub(crate) fn table_usage(view: &CatalogView) -> Rows {
    const COLUMNS: &[&str] = &[
        "table_catalog",
        "table_schema",
        "table_name",
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
    ];
    let mut rows = Vec::new();
    for shown in object::tables(view) {
        for key in keys(view, shown.table) {
            let table = key
                .parent
                .as_ref()
                .map_or(shown.table, |parent| parent.table);
            let mut row = named(view, table, &table.name);
            row.extend(named(view, shown.table, key.name));
            rows.push(row);
        }
    }
    Rows::new(COLUMNS, rows)
}

pub(crate) fn referential(view: &CatalogView) -> Rows {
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
    for shown in object::tables(view) {
        for key in &shown.table.foreign_keys {
            let index = object::referenced_index(&view.schema, key);
            let mut row = named(view, shown.table, &key.name);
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
    Rows::new(COLUMNS, rows)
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
