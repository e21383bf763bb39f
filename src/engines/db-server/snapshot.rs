//! A consistent view of a replica's database, on a connection of its own.

use std::sync::Arc;

use futures::TryStreamExt;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_engine::position::LogPosition;
use pyql_types::compare::is_equal;
use pyql_types::fetch::{Condition, FetchedRows, NthValue, RowFilter, RowRequest};
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value, row_bytes};

use super::connection::{LookUp, QueryConnection, Server, table_of};
use super::pages::Pages;
use super::pool::Loan;
use super::query::Pushdown;

/// The size of the rows that are returned at once, in bytes, unless a single page
/// is larger.
const FOUND_BYTES: usize = 8 << 20;

/// At this size the rest of a page is left unread.
const FOUND_BYTES_MAX: usize = 3 * FOUND_BYTES;

/// The number of lists of values that are looked up at once.
const LOOKUPS: usize = 256;

/// The maximum number of rows for one list of values. If there are more, they are read
/// in pages.
const ROWS_OF_VALUES_MAX: usize = 4096;

/// A connection that is ready to open a snapshot.
pub struct IdleReader {
    session: Box<dyn QueryConnection>,
    /// The schema of the connection's last snapshot.
    schema: Option<Arc<Schema>>,
    pub(super) loan: Loan,
}

/// A connection with an open snapshot. A schema change or TRUNCATE may end it, so
/// that its next request fails.
pub struct ServerSnapshot {
    pub(super) session: Box<dyn QueryConnection>,
    /// The position in the log that the snapshot's rows correspond to.
    pub log_position: LogPosition,
    /// The schema at that position.
    pub schema: Arc<Schema>,
    loan: Loan,
}

impl IdleReader {
    /// Connects to the database without opening a snapshot yet.
    pub async fn connect(
        server: &dyn Server,
        runtime: &Runtime,
    ) -> Result<IdleReader, StorageError> {
        let session = server.reading(runtime).await?;
        Ok(IdleReader {
            session,
            schema: None,
            loan: Loan::default(),
        })
    }

    /// The connection, for what needs no snapshot.
    pub fn pushdown(&mut self) -> &mut dyn Pushdown {
        self.session.pushdown()
    }

    /// Whether the connection was lost.
    pub fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    /// Whether the server answers on this connection.
    pub async fn responds(&mut self) -> bool {
        self.session.ping().await.is_ok()
    }

    /// Returns the schema of the connection's last snapshot.
    pub fn schema(&self) -> Option<&Arc<Schema>> {
        self.schema.as_ref()
    }

    /// Looks up rows without a snapshot, see [`QueryConnection::look_up`]. The tables must still be
    /// those of [`IdleReader::schema`].
    pub async fn look_up(
        &mut self,
        wanted: &[RowRequest],
        applied: Index,
    ) -> Result<Option<Vec<FetchedRows>>, StorageError> {
        let Some(schema) = &self.schema else {
            return Ok(None);
        };
        let all = wanted.iter().map(|wanted| match &wanted.rows {
            RowFilter::With { positions, values } => {
                look_up(table_of(schema, wanted.table)?, positions, values)
            }
            _ => Err(StorageError::failed("these rows need a snapshot")),
        });
        let all: Vec<LookUp<'_>> = all.collect::<Result<_, _>>()?;
        let found = self.session.look_up(&all, applied).await?;
        let with_table = |(rows, wanted): (_, &RowRequest)| FetchedRows {
            table: wanted.table,
            rows,
        };
        Ok(found.map(|found| found.into_iter().zip(wanted).map(with_table).collect()))
    }

    /// Opens the snapshot. If the writer waits for it, it has exactly the
    /// entries that the writer has applied.
    pub async fn pin(self) -> Result<ServerSnapshot, StorageError> {
        self.open(None).await
    }

    /// Opens the snapshot that another connection has exported under this name, or else a new one.
    pub async fn open(self, exported: Option<&str>) -> Result<ServerSnapshot, StorageError> {
        let IdleReader {
            mut session,
            schema,
            loan,
        } = self;
        let log_position = match exported {
            Some(name) => session.import_snapshot(name).await?,
            None => session.open_snapshot().await?,
        };
        let schema = match schema.filter(|known| known.version == log_position.schema) {
            Some(known) => known,
            None => session.load_schema().await?,
        };
        Ok(ServerSnapshot {
            session,
            log_position,
            schema,
            loan,
        })
    }
}

impl ServerSnapshot {
    /// The connection, to run a query in the snapshot.
    pub fn connection(&mut self) -> &mut dyn QueryConnection {
        &mut *self.session
    }

    /// Ends the snapshot, so that the connection can open another one.
    pub async fn end(mut self) -> Result<IdleReader, StorageError> {
        self.session.close_snapshot().await?;
        Ok(IdleReader {
            session: self.session,
            schema: Some(self.schema),
            loan: self.loan,
        })
    }

    /// Reads rows, about [`FOUND_BYTES`] at a time. What is left in `wanted` can be
    /// read with the next call.
    pub async fn find(
        &mut self,
        wanted: &mut Vec<RowRequest>,
    ) -> Result<Vec<FetchedRows>, StorageError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        wanted.reverse();
        while bytes < FOUND_BYTES
            && let Some(next) = wanted.pop()
        {
            let table = next.table;
            let (rows, rest) = self.find_some(next).await?;
            bytes += rows.iter().map(|row| row_bytes(row)).sum::<usize>();
            wanted.extend(rest.into_iter().map(|rows| RowRequest {
                table,
                rows,
                or_all: false,
            }));
            found.push(FetchedRows { table, rows });
        }
        wanted.reverse();
        Ok(found)
    }

    /// Asks for all rows of small tables where that is allowed, and returns these
    /// tables. One request for all is faster than many for some.
    pub async fn widen(&mut self, wanted: &mut [RowRequest]) -> Result<Vec<TableId>, StorageError> {
        let mut asked: Vec<&mut RowRequest> =
            wanted.iter_mut().filter(|fetch| fetch.or_all).collect();
        let tables = asked.iter().map(|fetch| self.table(fetch.table));
        let tables: Vec<Arc<Table>> = tables.collect::<Result<_, _>>()?;
        let mut widened = Vec::new();
        for (wanted, is_small) in asked.iter_mut().zip(self.session.are_small(&tables).await?) {
            if is_small {
                wanted.rows = RowFilter::All { after: None };
                widened.push(wanted.table);
            }
        }
        Ok(widened)
    }

    /// See [`QueryConnection::knows_collations`].
    pub async fn knows_collations(&mut self, table: TableId) -> Result<bool, StorageError> {
        let table = self.table(table)?;
        self.session.knows_collations(&table).await
    }

    /// See [`QueryConnection::nth_value`].
    pub async fn nth_value(
        &mut self,
        table: TableId,
        search: &NthValue,
    ) -> Result<Option<Value>, StorageError> {
        let table = self.table(table)?;
        let positions = search.conditions.iter().map(|condition| condition.position);
        check_columns(&table, positions.chain([search.position]))?;
        self.session.nth_value(&table, search).await
    }

    /// Reads some rows of a table after a key. Also returns which are left.
    async fn next_rows(
        &mut self,
        table: &Arc<Table>,
        after: Option<Row>,
    ) -> Result<(Vec<Row>, Vec<RowFilter>), StorageError> {
        let mut pages = Pages::after(after);
        let mut rows: Vec<Row> = Vec::new();
        let mut bytes = 0;
        while bytes < FOUND_BYTES {
            let Some((after, limit)) = pages.wanted() else {
                break;
            };
            let first = rows.len();
            let mut parts = self
                .session
                .scan(table, after.cloned(), limit as u64)
                .await?;
            while let Some(part) = parts.try_next().await? {
                bytes += part.iter().map(|row| row_bytes(row)).sum::<usize>();
                rows.extend(part);
                // The rows may be much larger than those from which the limit was estimated.
                if bytes >= FOUND_BYTES_MAX {
                    let after = rows.last().map(|row| key_of(table, row));
                    return Ok((rows, vec![RowFilter::All { after }]));
                }
            }
            pages.advance(table, &rows[first..]);
        }
        let left = pages.wanted().map(|(after, _)| RowFilter::All {
            after: after.cloned(),
        });
        Ok((rows, left.into_iter().collect()))
    }

    /// Reads some of the wanted rows. Also returns which are left.
    async fn find_some(
        &mut self,
        wanted: RowRequest,
    ) -> Result<(Vec<Row>, Vec<RowFilter>), StorageError> {
        let table = self.table(wanted.table)?;
        match wanted.rows {
            RowFilter::All { after } => self.next_rows(&table, after).await,
            RowFilter::With { values, .. } if values.is_empty() => Ok((Vec::new(), Vec::new())),
            RowFilter::With {
                positions,
                mut values,
            } => {
                let rest = values.split_off(values.len().min(LOOKUPS));
                let look_up = look_up(&table, &positions, &values)?;
                let rows = self
                    .session
                    .rows_with(look_up, ROWS_OF_VALUES_MAX as u64)
                    .await?;
                let mut left = incomplete(&positions, &values, &rows);
                left.extend((!rest.is_empty()).then_some(RowFilter::With {
                    positions,
                    values: rest,
                }));
                Ok((rows, left))
            }
            RowFilter::Where(conditions) => {
                check_columns(
                    &table,
                    conditions.iter().map(|condition| condition.position),
                )?;
                let mut rows = Vec::new();
                let mut bytes = 0;
                while bytes < FOUND_BYTES {
                    let Some(page) = self.session.rows_where(&table, &conditions).await? else {
                        return Ok((rows, Vec::new()));
                    };
                    bytes += page.iter().map(|row| row_bytes(row)).sum::<usize>();
                    rows.extend(page);
                }
                Ok((rows, vec![RowFilter::Where(conditions)]))
            }
            RowFilter::Collated { positions, values } => {
                let look_up = look_up(&table, &positions, &values)?;
                let Some(rows) = self.session.collated_rows(look_up).await? else {
                    return Ok((Vec::new(), Vec::new()));
                };
                Ok((rows, vec![RowFilter::Collated { positions, values }]))
            }
            RowFilter::First(_) => Err(StorageError::failed("first rows without a boundary")),
        }
    }

    fn table(&self, id: TableId) -> Result<Arc<Table>, StorageError> {
        table_of(&self.schema, id).cloned()
    }
}

/// Validates a look-up that came over the network.
fn look_up<'a>(
    table: &'a Arc<Table>,
    positions: &'a [usize],
    values: &'a [Row],
) -> Result<LookUp<'a>, StorageError> {
    let is_valid = positions
        .iter()
        .all(|position| *position < table.columns.len())
        && values.iter().all(|value| value.len() == positions.len());
    is_valid
        .then_some(LookUp {
            table,
            positions,
            values,
        })
        .ok_or_else(no_such_column)
}

/// Validates positions that came over the network.
fn check_columns(
    table: &Table,
    mut positions: impl Iterator<Item = usize>,
) -> Result<(), StorageError> {
    let is_valid = positions.all(|position| position < table.columns.len());
    if is_valid {
        Ok(())
    } else {
        Err(no_such_column())
    }
}

fn no_such_column() -> StorageError {
    StorageError::failed("a table without this column")
}

/// Returns the searches for lists of values that may have more rows than were found.
fn incomplete(positions: &[usize], values: &[Row], found: &[Row]) -> Vec<RowFilter> {
    if found.len() < ROWS_OF_VALUES_MAX {
        return Vec::new();
    }
    let has = |row: &Row, values: &Row| {
        let mut both = positions.iter().zip(values);
        both.all(|(position, value)| is_equal(&row[*position], value))
    };
    let count = |values: &&Row| found.iter().filter(|row| has(row, values)).count();
    let many = values
        .iter()
        .filter(|value| count(value) >= ROWS_OF_VALUES_MAX);
    let conditions = many.map(|values| RowFilter::Where(Condition::all_equal(positions, values)));
    conditions.collect()
}
