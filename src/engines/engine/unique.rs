//! Computes the values of a row that a unique constraint compares.
//!
//! A constraint that an engine's indexes cannot express is enforced by a side table, whose rows
//! are the encoded values with the key of the row that owns them.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Index, IndexKey, Schema, Table};
use pyql_expression::stored;
use pyql_plan::constraints::entry_size;
use pyql_types::Value;
use pyql_types::encode::encode_key;
use pyql_types::id::ObjectId;

use crate::expression::TableExpression;

/// A primary key or a unique index.
pub struct StoredUniqueKey {
    /// The id of the key or index, which also gives the order of the checks.
    pub id: ObjectId,
    /// The name that a `unique_violation` (23505) reports.
    pub name: String,
    /// The compared columns and expressions, in the order of the index.
    pub parts: Vec<UniquePart>,
    /// Whether two NULLs count as duplicates.
    pub nulls_not_distinct: bool,
    /// The condition of a partial index.
    pub predicate: Option<TableExpression>,
    /// Whether the constraint is checked at the end of the transaction.
    pub deferrable: bool,
    /// The side table that enforces the constraint, unless an index of SQLite does.
    pub side_table: Option<String>,
}

/// One of the values that a unique constraint compares.
pub enum UniquePart {
    /// The position of a column in the row.
    Column(usize),
    /// An expression and its SQL text.
    Expression(Box<TableExpression>, String),
}

/// Binds the expressions of a unique index. `side_table` is where the caller stores its entries.
pub fn unique(
    index: &Index,
    table: &Arc<Table>,
    schema: &Arc<Schema>,
    side_table: Option<String>,
) -> Result<StoredUniqueKey> {
    let mut parts = Vec::new();
    for part in &index.columns {
        parts.push(match &part.key {
            IndexKey::Column(id) => {
                let position = table.position(*id);
                UniquePart::Column(position.ok_or_else(|| {
                    pyql_base::error::Error::internal(format!("index {} has no column", index.name))
                })?)
            }
            IndexKey::Expression(sql, _) => {
                let text = stored::text(sql, Some(table), schema);
                let expression = TableExpression::parse(&text, table, schema)?;
                UniquePart::Expression(Box::new(expression), text)
            }
        });
    }
    let predicate = index.predicate.as_ref().map(|sql| {
        let text = stored::text(sql, Some(table), schema);
        TableExpression::parse(&text, table, schema)
    });
    Ok(StoredUniqueKey {
        id: index.id,
        name: index.name.clone(),
        parts,
        nulls_not_distinct: index.nulls_not_distinct,
        predicate: predicate.transpose()?,
        deferrable: index.options.deferrable,
        side_table,
    })
}

impl StoredUniqueKey {
    /// The values that must be unique. `None` for a row that is not in the
    /// index.
    pub fn values(&self, row: &[Value]) -> Result<Option<Vec<Value>>> {
        if let Some(predicate) = &self.predicate
            && predicate.evaluate(row, &[])? != Value::Bool(true)
        {
            return Ok(None);
        }
        let mut values = Vec::with_capacity(self.parts.len());
        for part in &self.parts {
            values.push(match part {
                UniquePart::Column(position) => row[*position].clone(),
                UniquePart::Expression(expression, _) => expression.evaluate(row, &[])?,
            });
        }
        let distinct = !self.nulls_not_distinct && values.iter().any(Value::is_null);
        Ok((!distinct).then_some(values))
    }
}

/// Computes the entries of a side table.
pub struct SideEntries {
    unique: StoredUniqueKey,
    key: Vec<usize>,
}

impl SideEntries {
    /// Binds the expressions of a unique index of `table`.
    pub fn new(index: &Index, table: &Arc<Table>, schema: &Arc<Schema>) -> Result<SideEntries> {
        Ok(SideEntries {
            unique: unique(index, table, schema, None)?,
            key: table.key_positions(),
        })
    }

    /// The entry of a row and the encoding of its key. `None` for a row that is
    /// not in the index.
    pub fn of(&self, row: &[Value]) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        let values = self.unique.values(row)?;
        Ok(values.map(|values| self.encoded(&values, row)))
    }

    /// The row of the side table for a row that is in the index, and whether its entry is
    /// [small enough](entry_size) for an external replica.
    pub fn measured(&self, row: &[Value]) -> Result<Option<(Vec<Value>, bool)>> {
        Ok(self.unique.values(row)?.map(|values| {
            let stored = side_row(self.encoded(&values, row));
            (stored, entry_size::fits(values.iter()))
        }))
    }

    fn encoded(&self, values: &[Value], row: &[Value]) -> (Vec<u8>, Vec<u8>) {
        let owner: Vec<_> = self
            .key
            .iter()
            .map(|position| row[*position].clone())
            .collect();
        (encode_key(values), encode_key(&owner))
    }

    /// The entries of rows with their owners, as rows of the side table.
    pub fn of_all(&self, rows: &[Vec<Value>]) -> Result<Vec<Vec<Value>>> {
        let found = rows.iter().filter_map(|row| self.of(row).transpose());
        found.map(|result| result.map(side_row)).collect()
    }
}

fn side_row((entry, owner): (Vec<u8>, Vec<u8>)) -> Vec<Value> {
    vec![Value::Bytes(entry.into()), Value::Bytes(owner.into())]
}
