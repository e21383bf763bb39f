//! Decides which comparisons on a table's columns can be pushed down to a database.

use std::sync::Arc;

use pyql_catalog::schema::{IndexKey, Table};
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_types::id::ColumnId;
use pyql_types::packed::Kind;
use pyql_types::{Type, Value};

use crate::point::comparable;

/// The maximum number of values that are looked up. If a query has more, all rows
/// are needed.
pub const VALUES_MAX: usize = 4096;

/// One occurrence of a table in a query, and the terms that its rows satisfy.
pub(super) struct TableUse<'a> {
    pub(super) relation: RelationId,
    pub(super) table: &'a Arc<Table>,
    pub(super) terms: Vec<&'a Expression>,
}

/// Whether a search for values of this type finds the same rows as a comparison with
/// the column. All databases must agree, so only simple types are searched for.
pub(crate) fn may_search(table: &Table, position: usize, ty: &Type) -> bool {
    let column = &table.columns[position].ty;
    let simple = column.is_integer()
        || column.is_enum()
        || column.is_citext()
        || column.kind().is_some_and(Kind::has_order)
        || matches!(
            column,
            Type::Text
                | Type::Varchar(_)
                | Type::Uuid
                | Type::Date
                | Type::Timestamp(_)
                | Type::Timestamptz(_)
                | Type::Numeric(_)
                | Type::Bool
                | Type::Bytea
        );
    simple && comparable(column, ty)
}

/// Whether all databases can search a column for a value. PostgreSQL 13 has no infinite numbers.
pub fn is_searchable(table: &Table, position: usize, value: &Value) -> bool {
    let ty = &table.columns[position].ty;
    let is_infinite = matches!(value, Value::Numeric(number) if number.is_infinite());
    may_search(table, position, ty) && value.has_form_of(ty) && !value.is_null() && !is_infinite
}

/// Whether all databases sort the column's values as [`compare`] does, and values of
/// this type among them.
///
/// [`compare`]: pyql_types::compare::compare
pub(super) fn may_order(table: &Table, position: usize, ty: &Type) -> bool {
    let column = &table.columns[position].ty;
    is_ordered_alike(column) && comparable(column, ty)
}

/// Whether the order of a type's values is the same in all databases. All of them sort texts
/// by their bytes.
pub fn is_ordered_alike(ty: &Type) -> bool {
    let simple = matches!(
        ty,
        Type::Bool
            | Type::Float4
            | Type::Float8
            | Type::Numeric(_)
            | Type::Date
            | Type::Time(_)
            | Type::Timetz(_)
            | Type::Timestamp(_)
            | Type::Timestamptz(_)
            | Type::Uuid
            | Type::Bytea
            | Type::Text
            | Type::Varchar(_)
    );
    simple || ty.is_integer()
}

/// Whether at most one row has given values in the columns at these positions.
pub(super) fn is_unique(table: &Table, positions: &[usize]) -> bool {
    let is_given = |id: &ColumnId| {
        table
            .position(*id)
            .is_some_and(|position| positions.contains(&position))
    };
    let unique = table.indexes.iter();
    let unique = unique.filter(|index| index.unique && index.predicate.is_none());
    let mut keys = unique.filter_map(|index| index.plain_columns());
    table
        .key_positions()
        .iter()
        .all(|position| positions.contains(position))
        || keys.any(|key| key.iter().all(is_given))
}

/// The columns of the primary key and of each index, as positions.
pub(super) fn indexes(table: &Table) -> Vec<Vec<usize>> {
    let plain = table
        .built_indexes()
        .filter(|index| index.predicate.is_none());
    let columns = plain.map(|index| {
        let positions = index.columns.iter().map_while(|part| match &part.key {
            IndexKey::Column(id) => table.position(*id),
            IndexKey::Expression(..) => None,
        });
        positions.collect()
    });
    let key = std::iter::once(table.key_positions());
    let all = key.chain(columns);
    all.filter(|positions: &Vec<usize>| !positions.is_empty())
        .collect()
}
