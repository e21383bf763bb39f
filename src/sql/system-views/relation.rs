//! The description of a system relation: its columns and the source of its
//! rows.

use pyql_catalog::schema::{Column, Namespace, PrimaryKey, Table};
use pyql_expression::function::older_version;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::{Row, Type, Value};

use super::{CatalogView, partitioned};

/// A system relation.
pub(crate) struct Relation {
    pub table: Table,
    /// `pg_class.relkind`: `r`, or `v` where PostgreSQL has a view.
    pub kind: char,
    pub source: RowsFn,
}

/// Computes the rows of a relation.
pub(crate) type RowsFn = fn(&CatalogView) -> SparseRows;

/// Rows with values for some of the columns. The others are NULL or, if the
/// column is NOT NULL, the zero value of their type.
pub(crate) struct SparseRows {
    pub columns: &'static [&'static str],
    pub rows: Vec<Row>,
}

impl SparseRows {
    pub(crate) const NONE: SparseRows = SparseRows {
        columns: &[],
        rows: Vec::new(),
    };

    pub(crate) fn new(columns: &'static [&'static str], rows: Vec<Row>) -> SparseRows {
        SparseRows { columns, rows }
    }
}

impl Relation {
    /// A relation with nullable columns, in this order.
    pub(crate) fn new(
        oid: u32,
        namespace: Namespace,
        name: &str,
        columns: &[(&str, Type)],
        source: RowsFn,
    ) -> Relation {
        let columns = columns.iter().map(|(name, ty)| (*name, ty.clone(), false));
        Relation {
            table: table(oid, namespace, name, columns.collect()),
            kind: 'v',
            source,
        }
    }

    /// The rows with all columns.
    pub(crate) fn rows(&self, view: &CatalogView) -> Vec<Row> {
        let SparseRows { columns, rows } = (self.source)(view);
        if columns.is_empty() {
            return rows;
        }
        let filler: Row = self.table.columns.iter().map(default_value).collect();
        let positions: Vec<usize> = columns
            .iter()
            .filter_map(|name| self.table.column_named(name).map(|(position, _)| position))
            .collect();
        let widen = |narrow: Row| {
            let mut row = filler.clone();
            for (position, value) in positions.iter().zip(narrow) {
                row[*position] = value;
            }
            row
        };
        let mut rows: Vec<Row> = rows.into_iter().map(widen).collect();
        partitioned::amend(&view.schema, &self.table, &mut rows);
        if older_version(&view.schema).is_some() {
            self.use_older_values(&mut rows);
        }
        rows
    }

    /// Before PostgreSQL 17, the default statistics target was -1. An older pg_dump takes NULL for 0.
    fn use_older_values(&self, rows: &mut [Row]) {
        let targets = ["attstattarget", "stxstattarget"].map(|name| self.table.column_named(name));
        for (position, _) in targets.into_iter().flatten() {
            for row in rows.iter_mut().filter(|row| row[position].is_null()) {
                row[position] = Value::Int(-1);
            }
        }
    }
}

fn default_value(column: &Column) -> Value {
    if !column.not_null {
        return Value::Null;
    }
    match &column.ty {
        Type::Bool => Value::Bool(false),
        Type::Float4 | Type::Float8 => Value::Float(0.0),
        ty if ty.is_string() => Value::text(""),
        Type::Int2Vector => super::value::int2_vector([]),
        Type::OidVector => super::value::oid_vector([]),
        _ => Value::Int(0),
    }
}

pub(crate) fn table(
    oid: u32,
    namespace: Namespace,
    name: &str,
    columns: Vec<(&str, Type, bool)>,
) -> Table {
    let next_column = columns.len() as u16 + 1;
    let column = |(position, (name, ty, not_null)): (usize, (&str, Type, bool))| Column {
        not_null,
        ..Column::new(ColumnId(position as u16 + 1), name, ty)
    };
    Table {
        id: TableId(oid),
        namespace,
        name: name.to_owned(),
        columns: columns.into_iter().enumerate().map(column).collect(),
        next_column,
        key: PrimaryKey::None,
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        is_stored_by_id: false,
    }
}
