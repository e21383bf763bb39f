//! Converts the rows of a table for a schema change, as all replicas do.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::{Result, failed};
use pyql_engine::expression::TypeConversion;
use pyql_types::{Row, Value};

/// Computes each row of a table after a change from the row before it.
pub struct RowConversion {
    /// One for each column after the change.
    columns: Vec<Origin>,
    /// The number of rows so far.
    count: i64,
}

/// Where the values of a column come from.
enum Origin {
    /// The column at this position.
    Kept(usize),
    Converted(Box<TypeConversion>),
    Constant(Value),
    /// A new hidden key. All replicas number the rows in the order of the old key.
    Numbered,
}

impl RowConversion {
    /// `old` is the table in the schema `before` the change, and `new` the table after it.
    pub fn new(
        change: &SchemaChange,
        before: &Arc<Schema>,
        old: &Arc<Table>,
        new: &Table,
    ) -> Result<RowConversion> {
        let mut columns = Vec::new();
        // Columns are matched by id, since their positions may have moved.
        for own in &new.columns {
            columns.push(match (change, old.position(own.id)) {
                (
                    SchemaChange::SetType {
                        column, ty, using, ..
                    },
                    _,
                ) if *column == own.id && !change.only_widens(before) => {
                    let conversion = TypeConversion::parse(using, old, before, ty);
                    Origin::Converted(Box::new(conversion.map_err(failed)?))
                }
                (_, Some(position)) => Origin::Kept(position),
                _ if own.hidden => Origin::Numbered,
                (SchemaChange::AddColumn { fill, .. }, _) => Origin::Constant(fill.clone()),
                _ => Origin::Constant(Value::Null),
            });
        }
        Ok(RowConversion { columns, count: 0 })
    }

    /// Passes the next row through conversions in their order.
    pub fn convert_all(all: &mut [RowConversion], row: Row) -> Result<Row> {
        all.iter_mut().try_fold(row, |row, own| own.convert(&row))
    }

    /// Converts the next row, which has all columns of the old table.
    pub fn convert(&mut self, row: &Row) -> Result<Row> {
        self.count += 1;
        let values = self.columns.iter().map(|origin| match origin {
            Origin::Kept(position) => Ok(row[*position].clone()),
            Origin::Converted(conversion) => conversion.of(row).map_err(failed),
            Origin::Constant(value) => Ok(value.clone()),
            Origin::Numbered => Ok(Value::Int(self.count)),
        });
        values.collect()
    }
}
