//! Constraints, and dependencies between objects.

use super::super::CatalogView;
use super::super::object::{self, Shown};
use super::super::relation::Rows;
use super::super::value::{letter, oid, optional};
use super::catalog_oid::{CLASS, CONSTRAINT, DEFAULT, EXTENSION, FUNCTION, NAMESPACE, RULE, TYPE};
use super::class::{self, numbers};
use super::extension::members;
use crate::catalog::extension::OWN_EXTENSION;
use crate::catalog::schema::{Action, ForeignKey, Namespace};
use crate::plan::function::{definitions, names};
use crate::plan::procedure::Procedure;
use crate::types::{Row, Value};

const COLUMNS: &[&str] = &[
    "oid",
    "conname",
    "connamespace",
    "contype",
    "condeferrable",
    "condeferred",
    "convalidated",
    "conrelid",
    "conindid",
    "confrelid",
    "confupdtype",
    "confdeltype",
    "confmatchtype",
    "conislocal",
    "connoinherit",
    "conkey",
    "confkey",
    "conbin",
    "contypid",
];

pub(crate) fn constraints(view: &CatalogView) -> Rows {
    let mut rows = Vec::new();
    for shown in object::tables(view) {
        for index in object::indexes(shown.table)
            .iter()
            .filter(|index| index.constraint)
        {
            let kind = if index.primary { 'p' } else { 'u' };
            let mut row = constraint(shown, index.id.0, index.name, kind);
            row[8] = oid(index.id.0);
            row[4] = Value::Bool(index.deferrable);
            row[5] = Value::Bool(index.initially_deferred);
            row[15] = numbers(index.numbers());
            rows.push(row);
        }
        let keys = shown.table.foreign_keys.iter();
        rows.extend(keys.map(|key| foreign_key(view, shown, key)));
        let used = view.columns_of_checks(shown.table);
        for (check, used) in shown.table.checks.iter().zip(used) {
            let mut row = constraint(shown, check.id.0, &check.name, 'c');
            row[6] = Value::Bool(!check.not_valid);
            row[14] = Value::Bool(false);
            row[15] = numbers(used.iter().map(|id| id.0.into()));
            row[17] = optional(Some(&check.expression));
            rows.push(row);
        }
    }
    for domain in view.schema.types.values() {
        let shown = Shown {
            table: &domain.value_table(),
            kind: 'r',
            owner: view.owner_of(domain.id().0),
        };
        for check in &domain.checks {
            let mut row = constraint(shown, check.id.0, &check.name, 'c');
            row[14] = Value::Bool(false);
            row[17] = optional(Some(&check.expression));
            row[6] = Value::Bool(!check.not_valid);
            row.push(oid(domain.defined.oid));
            rows.push(row);
        }
    }
    Rows::new(COLUMNS, rows)
}

fn constraint(shown: Shown<'_>, id: u32, name: &str, kind: char) -> Row {
    let blank = || letter(' ');
    vec![
        oid(id),
        Value::text(name),
        oid(shown.namespace()),
        letter(kind),
        Value::Bool(false),
        Value::Bool(false),
        Value::Bool(true),
        oid(shown.oid()),
        oid(0),
        oid(0),
        blank(),
        blank(),
        blank(),
        Value::Bool(true),
        Value::Bool(true),
        Value::Null,
        Value::Null,
        Value::Null,
    ]
}

fn foreign_key(view: &CatalogView, shown: Shown<'_>, key: &ForeignKey) -> Row {
    let mut row = constraint(shown, key.id.0, &key.name, 'f');
    let index = object::referenced_index(&view.schema, key);
    row[4] = Value::Bool(key.deferrable);
    row[5] = Value::Bool(key.initially_deferred);
    row[6] = Value::Bool(!key.not_valid);
    row[8] = oid(index.map_or(0, |index| index.id.0));
    row[9] = oid(key.parent.0);
    row[10] = letter(action(key.on_update));
    row[11] = letter(action(key.on_delete));
    row[12] = letter(if key.match_full { 'f' } else { 's' });
    row[15] = numbers(key.columns.iter().map(|id| id.0.into()));
    row[16] = numbers(key.parent_columns.iter().map(|id| id.0.into()));
    row
}

fn action(action: Action) -> char {
    match action {
        Action::NoAction => 'a',
        Action::Restrict => 'r',
        Action::Cascade => 'c',
        Action::SetNull => 'n',
        Action::SetDefault => 'd',
    }
}

const DEPEND_COLUMNS: &[&str] = &[
    "classid",
    "objid",
    "objsubid",
    "refclassid",
    "refobjid",
    "refobjsubid",
    "deptype",
];

/// The dependencies of sequences on their columns, defaults on columns and
/// sequences, indexes on their constraints, foreign keys on the indexes that
/// they refer to, and schema `pyql` with its objects on its extension.
///
/// Not included: other dependencies, which DROP finds in the schema itself.
pub(crate) fn dependencies(view: &CatalogView) -> Rows {
    let mut rows = Vec::new();
    let row =
        |object, class, on, column, kind| dependency((CLASS, object), class, on, column, kind);
    for sequence in object::sequences(&view.schema) {
        let Some((table, column)) = sequence.owner else {
            continue;
        };
        let column = view
            .schema
            .table(table)
            .and_then(|table| table.column(column));
        let Some(column) = column else { continue };
        let identity = column.identity.as_ref();
        let is_identity = identity.is_some_and(|identity| identity.sequence == sequence.id);
        let kind = if is_identity { 'i' } else { 'a' };
        rows.push(row(sequence.id.0, CLASS, table.0, column.id.0, kind));
    }
    for shown in object::tables(view) {
        for index in object::indexes(shown.table) {
            if index.constraint {
                rows.push(row(index.id.0, CONSTRAINT, index.id.0, 0, 'i'));
                continue;
            }
            for number in index.all_numbers().filter(|number| *number > 0) {
                rows.push(row(index.id.0, CLASS, shown.oid(), number as u16, 'a'));
            }
        }
        for key in &shown.table.foreign_keys {
            let on = |table: u32, column: u16, kind| {
                dependency((CONSTRAINT, key.id.0), CLASS, table, column, kind)
            };
            let own = key.columns.iter();
            rows.extend(own.map(|column| on(shown.oid(), column.0, 'a')));
            let parents = key.parent_columns.iter();
            rows.extend(parents.map(|column| on(key.parent.0, column.0, 'n')));
            if let Some(index) = object::referenced_index(&view.schema, key) {
                rows.push(on(index.id.0, 0, 'n'));
            }
        }
    }
    rows.extend(view_dependencies(view));
    rows.extend(default_dependencies(view));
    let extended = |class, object| dependency((class, object), EXTENSION, OWN_EXTENSION, 0, 'e');
    rows.extend(super::user_type::dependencies(view));
    rows.extend(super::routine::dependencies(view));
    rows.extend(super::partition::dependencies(view));

    let schema = Namespace::Pyql.oid();
    rows.push(extended(NAMESPACE, schema));
    let own = object::relations(view).filter(|shown| shown.namespace() == schema);
    rows.extend(own.map(|shown| extended(CLASS, shown.oid())));
    let procedures = Procedure::ALL.into_iter();
    rows.extend(procedures.map(|procedure| extended(FUNCTION, procedure.oid())));
    rows.extend(extension_dependencies(view));
    Rows::new(DEPEND_COLUMNS, rows)
}

fn extension_dependencies(view: &CatalogView) -> Vec<Row> {
    let mut rows = Vec::new();
    for (name, extension) in &view.schema.extensions {
        let (id, namespace) = (extension.id.0, extension.namespace.oid());
        rows.push(dependency((EXTENSION, id), NAMESPACE, namespace, 0, 'n'));
        let members = members(name).into_iter();
        rows.extend(members.map(|it| dependency(it, EXTENSION, id, 0, 'e')));
    }
    rows
}

/// One dependency: the class and oid of an object, and the object that it
/// depends on.
fn dependency(of: (u32, u32), class: u32, on: u32, column: u16, kind: char) -> Row {
    vec![
        oid(of.0),
        oid(of.1),
        oid(0),
        oid(class),
        oid(on),
        Value::Int(column.into()),
        letter(kind),
    ]
}

/// The dependencies of the rule of each view on the view and on what its query uses.
fn view_dependencies(view: &CatalogView) -> Vec<Row> {
    let mut rows = Vec::new();
    for defined in view.schema.views.values() {
        let on =
            |class, oid, column, kind| dependency((RULE, defined.rule.0), class, oid, column, kind);
        rows.extend(['i', 'n'].map(|kind| on(CLASS, defined.id.0, 0, kind)));
        for (oid, columns) in &defined.uses {
            let numbers = columns
                .iter()
                .map(|it| it.0)
                .chain(columns.is_empty().then_some(0));
            rows.extend(numbers.map(|number| on(CLASS, *oid, number, 'n')));
        }
        rows.extend(defined.attributes.iter().filter_map(|(ty, number)| {
            let user = view.schema.user_type(&view.schema.type_with(*ty)?)?;
            Some(on(CLASS, user.relation()?, *number, 'n'))
        }));
        rows.extend(defined.keys.iter().map(|id| on(CONSTRAINT, id.0, 0, 'n')));
        // pg_dump begins with this row when it orders REFRESH statements.
        let namespace = view.schema.heading(defined.id).map(|it| it.namespace.oid());
        rows.extend(namespace.map(|oid| dependency((CLASS, defined.id.0), NAMESPACE, oid, 0, 'n')));
        rows.extend(defined.types.iter().map(|oid| on(TYPE, *oid, 0, 'n')));
    }
    rows
}

fn default_dependencies(view: &CatalogView) -> Vec<Row> {
    let mut rows = Vec::new();
    for shown in object::tables(view) {
        for column in shown.columns() {
            let Some(text) = column.default.as_ref().or(column.generated.as_ref()) else {
                continue;
            };
            let default = class::default_oid(shown.oid(), column);
            let on =
                |table, column, kind| dependency((DEFAULT, default), CLASS, table, column, kind);
            let kind = if column.generated.is_some() { 'i' } else { 'a' };
            rows.push(on(shown.oid(), column.id.0, kind));
            let named = definitions::relation_names(text).into_iter();
            let named = named.filter_map(|range| {
                let name = text[range].replace("''", "'");
                names::stored_relation_oid(&name, &view.context)
                    .ok()
                    .flatten()
            });
            rows.extend(named.map(|sequence| on(sequence, 0, 'n')));
        }
    }
    rows
}
