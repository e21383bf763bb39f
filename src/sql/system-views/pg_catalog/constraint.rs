//! Constraints.

use pyql_catalog::schema::{Action, ForeignKey};
use pyql_expression::function::{oids, resolve};
use pyql_types::{Row, Type, Value};

use super::class::numbers;
use super::operator_class::Equalities;
use crate::object::CatalogRelation;
use crate::relation::SparseRows;
use crate::used_columns;
use crate::value::{letter, list, oid};
use crate::{CatalogView, object};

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
    "conpfeqop",
    "conppeqop",
    "conffeqop",
    "confdelsetcols",
    "conexclop",
];

pub(super) fn constraints(view: &CatalogView) -> SparseRows {
    let mut rows = Vec::new();
    let equalities = Equalities::new();
    for relation in object::tables(view) {
        for index in object::indexes(relation.table)
            .iter()
            .filter(|index| index.constraint)
        {
            let kind = if index.primary { 'p' } else { 'u' };
            let mut row = constraint(relation, index.id.0, index.name, kind);
            row[8] = oid(index.id.0);
            row[4] = Value::Bool(index.deferrable);
            row[5] = Value::Bool(index.initially_deferred);
            row[15] = numbers(index.numbers());
            if let Some(index) = index
                .definition
                .filter(|definition| definition.is_exclusion())
            {
                let operators = index.operators(relation.table).map(|(symbol, ty)| {
                    let resolved = resolve::operator(symbol, &[ty.clone(), ty.clone()]);
                    oid(resolved.map_or(0, |resolved| oids::operator(&resolved.function)))
                });
                row[3] = letter('x');
                row.push(oid(0));
                row.resize(COLUMNS.len() - 1, Value::Null);
                row.push(list(Type::Oid, operators));
            }
            rows.push(row);
        }
        let keys = relation.table.foreign_keys.iter();
        rows.extend(keys.map(|key| foreign_key(view, relation, key, &equalities)));
        for check in &relation.table.checks {
            let used = used_columns(relation.table, &check.expression);
            let mut row = constraint(relation, check.id.0, &check.name, 'c');
            row[6] = Value::Bool(!check.not_valid);
            row[14] = Value::Bool(view.schema.is_no_inherit(check.id));
            row[15] = numbers(used.iter().map(|id| id.0.into()));
            row[17] = view.node_tree([&check.expression], Some(relation.table));
            rows.push(row);
        }
    }
    for domain in view.schema.types.values() {
        let relation = CatalogRelation {
            table: &domain.value_table(),
            kind: 'r',
            owner: view.owner_of(domain.id().0),
        };
        for check in &domain.checks {
            let mut row = constraint(relation, check.id.0, &check.name, 'c');
            row[14] = Value::Bool(false);
            row[17] = view.node_tree([&check.expression], Some(relation.table));
            row[6] = Value::Bool(!check.not_valid);
            row.push(oid(domain.defined.oid));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

fn constraint(relation: CatalogRelation<'_>, id: u32, name: &str, kind: char) -> Row {
    let blank = || letter(' ');
    vec![
        oid(id),
        Value::text(name),
        oid(relation.namespace()),
        letter(kind),
        Value::Bool(false),
        Value::Bool(false),
        Value::Bool(true),
        oid(relation.oid()),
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

fn foreign_key(
    view: &CatalogView,
    relation: CatalogRelation<'_>,
    key: &ForeignKey,
    equalities: &Equalities,
) -> Row {
    let mut row = constraint(relation, key.id.0, &key.name, 'f');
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
    row.push(oid(0));
    let pairs = key
        .parent_columns
        .iter()
        .zip(&key.columns)
        .filter_map(|(parent, own)| {
            let parent = view.schema.table(key.parent)?.column(*parent)?;
            Some([&parent.ty, &relation.table.column(*own)?.ty])
        });
    row.extend([(0, 1), (0, 0), (1, 1)].map(|(left, right)| {
        list(
            Type::Oid,
            pairs
                .clone()
                .map(|pair| oid(equalities.between(pair[left], pair[right]))),
        )
    }));
    if !key.delete_columns.is_empty() {
        row.push(numbers(key.delete_columns.iter().map(|id| id.0.into())));
    }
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
