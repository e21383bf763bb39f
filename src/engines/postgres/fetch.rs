//! Fetches the rows that queries need.
//!
//! Each search is one statement for all its values, which looks them up one by
//! one in an index.

use pyql_catalog::schema::{Column, IndexKey, Table};
use pyql_db_server::pages::{FIRST_ROWS, fitting};
use pyql_engine::StorageError;
use pyql_types::fetch::{Among, Comparison, Condition, NthValue};
use pyql_types::name::quote;
use pyql_types::{Row, Type, Value};

use super::schema::all_names;
use super::server_table::ServerTable;
use super::session::Session;
use super::stored;
use super::values::{Parameter, receive, receive_row};
use crate::errors::storage_error;

/// Returns the rows that have one of these lists of values in the columns at
/// `positions`, at most `limit` for each list.
pub(super) async fn rows_with(
    session: &mut Session,
    table: &Table,
    positions: &[usize],
    values: &[Row],
    limit: u64,
) -> Result<Vec<Row>, StorageError> {
    let (sql, parameters) = ServerTable::managed(table).search(positions, &[], values, limit);
    let rows = session.fetch(&sql, parameters).await?;
    rows.iter().map(|row| receive_row(row, table)).collect()
}

/// The rows of a table that satisfy conditions, which are read with a cursor.
pub(super) struct RowsWhere {
    cursor: String,
    /// The number of rows that are read next.
    limit: usize,
    /// Whether the last rows were fewer than they could have been.
    is_at_end: bool,
}

impl RowsWhere {
    /// Opens the cursor in the current transaction, which must have no other one for
    /// the table.
    pub(super) async fn open(
        session: &mut Session,
        table: &Table,
        conditions: &[Condition],
    ) -> Result<RowsWhere, StorageError> {
        let (terms, parameters) = terms(table, conditions)?;
        // The name belongs to one table, because a prepared FETCH has fixed columns.
        let cursor = format!("pyql_rows_{}", table.id);
        let declare = format!(
            "DECLARE {cursor} NO SCROLL CURSOR FOR SELECT {} FROM {} WHERE {}",
            all_names(table),
            table.qualified(),
            terms.join(" AND ")
        );
        session.fetch(&declare, parameters).await?;
        Ok(RowsWhere {
            cursor,
            limit: FIRST_ROWS,
            is_at_end: false,
        })
    }

    /// Reads the next rows. There are none at the end.
    pub(super) async fn next(
        &mut self,
        session: &mut Session,
        table: &Table,
    ) -> Result<Vec<Row>, StorageError> {
        if self.is_at_end {
            return Ok(Vec::new());
        }
        let fetch = format!("FETCH {} FROM {}", self.limit, self.cursor);
        let rows = session.fetch(&fetch, Vec::new()).await?;
        let rows = rows.iter().map(|row| receive_row(row, table));
        let rows: Vec<Row> = rows.collect::<Result<_, _>>()?;
        self.is_at_end = rows.len() < self.limit;
        // Few different limits, since each is a prepared statement.
        let limit = fitting(self.limit, &rows);
        self.limit = 1 << limit.ilog2();
        Ok(rows)
    }

    pub(super) async fn close(self, session: &mut Session) -> Result<(), StorageError> {
        let close = format!("CLOSE {}", self.cursor);
        session.fetch(&close, Vec::new()).await.map(drop)
    }
}

/// Returns the value that a search asks for, if there are enough rows.
pub(super) async fn nth_value(
    session: &mut Session,
    table: &Table,
    search: &NthValue,
) -> Result<Option<Value>, StorageError> {
    let column = column_at(table, search.position)?;
    let name = quote(&column.name);
    let (mut terms, mut parameters) = terms(table, &search.conditions)?;
    terms.push(search.among.clauses(&stored::by_bytes(&name, &column.ty)));
    // No NULL is sorted, but an index is only used if it has them at the same end.
    let mut parts = table.built_indexes().flat_map(|index| &index.columns);
    let part = parts.find(|part| part.key == IndexKey::Column(column.id));
    let nulls = match (search.among, part) {
        (Among::Values { descending }, Some(part)) => {
            let is_first = part.nulls_first == (part.descending == descending);
            if is_first {
                "NULLS FIRST"
            } else {
                "NULLS LAST"
            }
        }
        _ => "",
    };
    parameters.push(Parameter::integer(search.offset));
    let sql = format!(
        "SELECT {name} FROM {} WHERE {} {nulls} LIMIT 1 OFFSET ${}::int8",
        table.qualified(),
        terms.join(" AND "),
        parameters.len()
    );
    let rows = session.fetch(&sql, parameters).await?;
    let value = rows.first().map(|row| receive(row, 0, &column.ty));
    value.transpose()
}

/// The terms of WHERE for conditions, and their parameters.
fn terms(
    table: &Table,
    conditions: &[Condition],
) -> Result<(Vec<String>, Vec<Parameter>), StorageError> {
    let mut terms = Vec::new();
    let mut parameters = Vec::new();
    for condition in conditions {
        let column = column_at(table, condition.position)?;
        let name = quote(&column.name);
        if condition.value.is_null() {
            terms.push(format!("{name} IS NULL"));
            continue;
        }
        // The value may be outside of the range of a smaller type.
        let ty = if column.ty.is_integer() {
            Type::Int8
        } else {
            column.ty.without_modifier()
        };
        parameters.push(Parameter::value(&condition.value, &ty));
        let operator = condition.comparison.operator();
        let value = format!("${}::{}", parameters.len(), stored::server_type(&ty));
        let name = match condition.comparison {
            Comparison::Equal => stored::compared(&name, &ty),
            _ => stored::by_bytes(&name, &ty),
        };
        let value = stored::compared(&value, &ty);
        terms.push(format!("{name} {operator} {value}"));
    }
    Ok((terms, parameters))
}

fn column_at(table: &Table, position: usize) -> Result<&Column, StorageError> {
    let column = table.columns.get(position);
    column.ok_or_else(|| StorageError::failed("a table without this column"))
}

/// The number of rows in the table with this qualified name.
pub(super) async fn count(session: &mut Session, name: &str) -> Result<u64, StorageError> {
    let sql = format!("SELECT count(*) FROM {name}");
    let rows = session.fetch(&sql, Vec::new()).await?;
    let count = rows.first().map(|row| row.try_get::<_, i64>(0));
    Ok(count
        .transpose()
        .map_err(storage_error)?
        .unwrap_or(0)
        .unsigned_abs())
}
