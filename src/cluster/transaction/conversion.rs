//! Converts a table's rows after a schema change.
//!
//! Replicas convert their own rows when they apply the change. The hashes of
//! rows in later writes detect a difference between the results.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, PrimaryKey, Schema, Table};
use pyql_engine::expression::TypeConversion;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_plan::constraints::Rules;
use pyql_types::id::TableId;
use pyql_types::{Row, Value, compare};

/// A table whose columns or keys change, and the conversion of its rows.
pub struct TableConversion {
    /// The table, whose id the change keeps.
    pub table: TableId,
    /// The definition before the change.
    pub from: Arc<Table>,
    /// The definition after the change.
    pub to: Arc<Table>,
    /// The source of each new column.
    sources: Vec<ColumnSource>,
}

/// The effects of a schema change on the rows that a transaction has written.
#[derive(Default)]
pub struct SchemaChangeEffects {
    /// The table that was created, of which the replicas have no rows.
    pub created: Option<TableId>,
    /// The table that was dropped, whose written rows are no longer visible.
    pub dropped: Option<TableId>,
    /// How rows get their new format, if it changes.
    pub conversion: Option<Arc<TableConversion>>,
    /// The constraints of the affected tables after the change.
    pub rules: BTreeMap<TableId, Arc<Rules>>,
}

enum ColumnSource {
    Column(usize),
    Constant(Value),
    Converted(Box<TypeConversion>),
    /// A column whose values stay as they are in a wider type.
    Widened(usize),
    /// A hidden key that numbers the rows in the order of the old key.
    Number,
}

impl TableConversion {
    /// Returns the conversion that a schema change needs. Returns `None` if the
    /// rows of a replica can be read as if the change had been made.
    pub fn of(
        change: &SchemaChange,
        before: &Arc<Schema>,
        after: &Arc<Schema>,
    ) -> Result<Option<TableConversion>> {
        let table = match change {
            SchemaChange::RenameTable { table, .. }
            | SchemaChange::SetNamespace { table, .. }
            | SchemaChange::RenameColumn { table, .. }
            | SchemaChange::AddColumn { table, .. }
            | SchemaChange::DropColumn { table, .. }
            | SchemaChange::SetType { table, .. }
            | SchemaChange::AddPrimaryKey { table, .. }
            | SchemaChange::DropPrimaryKey { table, .. } => *table,
            _ => return Ok(None),
        };
        let (Some(from), Some(to)) = (before.table(table), after.table(table)) else {
            return Err(Error::internal("a changed table is not there"));
        };
        let source = |column: &Column| {
            let position = from.position(column.id);
            Ok(match (change, position) {
                (SchemaChange::SetType { column: set, .. }, Some(position))
                    if *set == column.id && change.only_widens(before) =>
                {
                    ColumnSource::Widened(position)
                }
                (
                    SchemaChange::SetType {
                        column: set, using, ..
                    },
                    Some(_),
                ) if *set == column.id => {
                    let ty = &column.ty;
                    ColumnSource::Converted(Box::new(TypeConversion::parse(
                        using, from, before, ty,
                    )?))
                }
                (_, Some(position)) => ColumnSource::Column(position),
                (SchemaChange::AddColumn { fill, .. }, None) => {
                    ColumnSource::Constant(fill.clone())
                }
                (SchemaChange::DropPrimaryKey { .. }, None) => ColumnSource::Number,
                _ => return Err(Error::internal("a column comes from nowhere")),
            })
        };
        Ok(Some(TableConversion {
            table,
            sources: to.columns.iter().map(source).collect::<Result<_>>()?,
            from: from.clone(),
            to: to.clone(),
        }))
    }

    /// Whether rows get other primary keys. A row that was deleted under its
    /// old key can then not be identified by its new one.
    pub fn moves_keys(&self) -> bool {
        let key = self.to.key_positions();
        let stays = |position: &usize| matches!(self.sources[*position], ColumnSource::Column(_));
        hidden(&self.from) != hidden(&self.to) || !key.iter().all(stays)
    }

    /// Whether the rows have to be numbered in the order of their keys.
    pub fn counts(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| matches!(source, ColumnSource::Number))
    }

    /// Expresses the new columns by the old ones. `None` if that takes computing, or keys change.
    pub fn columns(&self, old: &[Expression]) -> Option<Vec<Expression>> {
        let column = |(source, column): (&ColumnSource, &Column)| {
            let kind = match source {
                ColumnSource::Column(position) => old[*position].kind.clone(),
                ColumnSource::Constant(value) => ExpressionKind::Constant(value.clone()),
                ColumnSource::Widened(position) => ExpressionKind::Cast {
                    operand: Box::new(old[*position].clone()),
                    explicit: false,
                },
                ColumnSource::Converted(_) | ColumnSource::Number => return None,
            };
            let ty = column.ty.clone();
            Some(Expression { kind, ty })
        };
        let columns = self.sources.iter().zip(&self.to.columns).map(column);
        let columns = columns.collect::<Option<_>>()?;
        (!self.moves_keys()).then_some(columns)
    }

    /// Converts a row. `number` is its position in the order of the old keys.
    pub fn row(&self, row: &Row, number: i64) -> Result<Row> {
        let value = |source: &ColumnSource| match source {
            ColumnSource::Column(position) | ColumnSource::Widened(position) => {
                Ok(row[*position].clone())
            }
            ColumnSource::Constant(value) => Ok(value.clone()),
            ColumnSource::Converted(conversion) => conversion.of(row),
            ColumnSource::Number => Ok(Value::Int(number)),
        };
        self.sources.iter().map(value).collect()
    }
}

fn hidden(table: &Table) -> bool {
    matches!(table.key, PrimaryKey::Hidden { .. })
}

/// Sorts rows by the table's primary key.
pub fn sort_by_key(table: &Table, rows: &mut [Row]) {
    let key = table.key_positions();
    rows.sort_by(|a, b| {
        let mut parts = key
            .iter()
            .map(|position| compare::compare(&a[*position], &b[*position]));
        parts
            .find(|part| *part != Ordering::Equal)
            .unwrap_or(Ordering::Equal)
    });
}
