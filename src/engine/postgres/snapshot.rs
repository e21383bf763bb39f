//! A consistent view of a replica's database, on a connection of its own.

use std::sync::Arc;

use tokio_postgres::Config;

use super::edits;
use super::fetch::{RowsWhere, look_up, rows_with};
use super::position;
use super::rows::Pages;
use super::session::Session;
use super::values::Parameter;
use crate::catalog::schema::{Schema, Table};
use crate::engine::sqlite::StorageError;
use crate::engine::sqlite::position::LogPosition;
use crate::runtime::Runtime;
use crate::types::compare::is_equal;
use crate::types::fetch::{Condition, Found, Wanted, Which};
use crate::types::id::{Index, TableId};
use crate::types::{Row, row_bytes};

/// The size of the rows that are returned at once, in bytes, unless a single page
/// is larger.
const FOUND_BYTES: usize = 8 << 20;

/// The number of lists of values that are looked up at once.
const LOOKUPS: usize = 256;

/// A table of this size on the server's disk is small, in bytes.
const SMALL_BYTES: i64 = 1 << 20;

/// The maximum number of rows for one list of values. If there are more, they are read
/// with a cursor.
const ROWS_OF_VALUES_MAX: usize = 4096;

/// A connection that is ready to open a snapshot.
pub struct Waiting {
    session: Session,
    /// The schema of its last snapshot.
    schema: Option<Arc<Schema>>,
}

/// A connection with an open snapshot. A schema change or TRUNCATE ends it, so
/// that its next request fails.
pub struct Snapshot {
    pub(super) session: Session,
    pub standing: LogPosition,
    pub schema: Arc<Schema>,
    /// The open cursor, if some of the rows that satisfy conditions were read.
    reading: Option<RowsWhere>,
}

impl Waiting {
    pub async fn connect(config: &Config, runtime: &Runtime) -> Result<Waiting, StorageError> {
        let session = Session::connect(config, runtime).await?;
        let schema = None;
        Ok(Waiting { session, schema })
    }

    /// Whether the connection was lost.
    pub fn is_closed(&self) -> bool {
        self.session.is_closed()
    }

    /// Whether the server answers on this connection.
    pub async fn responds(&mut self) -> bool {
        self.session.ping().await.is_ok()
    }

    /// The schema of its last snapshot.
    pub fn schema(&self) -> Option<&Arc<Schema>> {
        self.schema.as_ref()
    }

    /// Looks up rows without a snapshot, see [`look_up`]. The tables must still be
    /// those of [`Waiting::schema`].
    pub async fn look_up(
        &mut self,
        wanted: &[Wanted],
        applied: Index,
    ) -> Result<Option<Vec<Found>>, StorageError> {
        match &self.schema {
            Some(schema) => look_up(&mut self.session, schema, wanted, applied).await,
            None => Ok(None),
        }
    }

    /// Opens the snapshot. If the writer waits for it, it has exactly the
    /// entries that the writer has applied.
    pub async fn pin(self) -> Result<Snapshot, StorageError> {
        let Waiting {
            mut session,
            schema,
        } = self;
        session.open_snapshot().await?;
        edits::expect_none(&mut session, Index(0)).await?;
        let standing = position::load(&mut session).await?;
        let schema = match schema.filter(|known| known.version == standing.schema) {
            Some(known) => known,
            None => {
                session.forget_statements();
                position::load_schema(&mut session).await?
            }
        };
        Ok(Snapshot {
            session,
            standing,
            schema,
            reading: None,
        })
    }
}

impl Snapshot {
    /// Ends the snapshot, so that the connection can open another one.
    pub async fn end(mut self) -> Result<Waiting, StorageError> {
        self.session.close_snapshot().await?;
        Ok(Waiting {
            session: self.session,
            schema: Some(self.schema),
        })
    }

    /// Reads rows, about [`FOUND_BYTES`] at a time. What is left in `wanted` can be
    /// read with the next call.
    pub async fn find(&mut self, wanted: &mut Vec<Wanted>) -> Result<Vec<Found>, StorageError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        wanted.reverse();
        while bytes < FOUND_BYTES
            && let Some(next) = wanted.pop()
        {
            let table = next.table;
            let (rows, rest) = self.find_some(next).await?;
            bytes += rows.iter().map(|row| row_bytes(row)).sum::<usize>();
            wanted.extend(rest.into_iter().map(|rows| Wanted {
                table,
                rows,
                or_all: false,
            }));
            found.push(Found { table, rows });
        }
        wanted.reverse();
        Ok(found)
    }

    /// Asks for all rows of small tables where that is allowed, and returns these
    /// tables. One request for all is faster than many for some.
    pub async fn widen(&mut self, wanted: &mut [Wanted]) -> Result<Vec<TableId>, StorageError> {
        let mut asked: Vec<&mut Wanted> = wanted.iter_mut().filter(|it| it.or_all).collect();
        let sql = "SELECT pg_relation_size($1::text::regclass)";
        for wanted in &asked {
            let name = self.table(wanted.table)?.qualified().into_bytes();
            let name = vec![Parameter::bytes(name)];
            self.session.queue(sql, name).await?;
        }
        let (sizes, mut widened) = (self.session.send().await?, Vec::new());
        for (wanted, size) in asked.iter_mut().zip(sizes) {
            let size = size.first().map(|row| row.try_get::<_, i64>(0));
            if size.transpose()?.is_some_and(|size| size <= SMALL_BYTES) {
                wanted.rows = Which::All { after: None };
                widened.push(wanted.table);
            }
        }
        Ok(widened)
    }

    /// Reads some of the wanted rows. Also returns which are left.
    async fn find_some(&mut self, wanted: Wanted) -> Result<(Vec<Row>, Vec<Which>), StorageError> {
        let table = self.table(wanted.table)?;
        match wanted.rows {
            Which::All { after } => {
                let mut pages = Pages::after(&table, after);
                let (mut rows, mut bytes) = (Vec::new(), 0);
                while bytes < FOUND_BYTES {
                    let page = pages.next(&mut self.session).await?;
                    if page.is_empty() {
                        return Ok((rows, Vec::new()));
                    }
                    bytes += page.iter().map(|row| row_bytes(row)).sum::<usize>();
                    rows.extend(page);
                }
                let after = pages.into_last();
                Ok((rows, vec![Which::All { after }]))
            }
            Which::With { values, .. } if values.is_empty() => Ok((Vec::new(), Vec::new())),
            Which::With { places, mut values } => {
                if places.iter().any(|place| *place >= table.columns.len()) {
                    return Err(StorageError::failed("a table without this column"));
                }
                let rest = values.split_off(values.len().min(LOOKUPS));
                let session = &mut self.session;
                let limit = ROWS_OF_VALUES_MAX as u64;
                let rows = rows_with(session, &table, &places, &values, limit).await?;
                let mut left = incomplete(&places, &values, &rows);
                left.extend((!rest.is_empty()).then_some(Which::With {
                    places,
                    values: rest,
                }));
                Ok((rows, left))
            }
            Which::Where(conditions) => {
                let session = &mut self.session;
                let mut reading = match self.reading.take() {
                    Some(reading) => reading,
                    None => RowsWhere::open(session, &table, &conditions).await?,
                };
                let (mut rows, mut bytes) = (Vec::new(), 0);
                while bytes < FOUND_BYTES {
                    let page = reading.next(session, &table).await?;
                    if page.is_empty() {
                        reading.close(session).await?;
                        return Ok((rows, Vec::new()));
                    }
                    bytes += page.iter().map(|row| row_bytes(row)).sum::<usize>();
                    rows.extend(page);
                }
                self.reading = Some(reading);
                Ok((rows, vec![Which::Where(conditions)]))
            }
        }
    }

    fn table(&self, id: TableId) -> Result<Arc<Table>, StorageError> {
        let table = self.schema.table(id).cloned();
        table.ok_or_else(|| StorageError::failed(format!("no table {id}")))
    }
}

/// Returns the searches for lists of values that may have more rows than were found.
fn incomplete(places: &[usize], values: &[Row], found: &[Row]) -> Vec<Which> {
    if found.len() < ROWS_OF_VALUES_MAX {
        return Vec::new();
    }
    let has = |row: &Row, values: &Row| {
        let mut both = places.iter().zip(values);
        both.all(|(place, value)| is_equal(&row[*place], value))
    };
    let count = |values: &&Row| found.iter().filter(|row| has(row, values)).count();
    let many = values.iter().filter(|it| count(it) >= ROWS_OF_VALUES_MAX);
    let conditions = many.map(|values| Which::Where(Condition::all_equal(places, values)));
    conditions.collect()
}
