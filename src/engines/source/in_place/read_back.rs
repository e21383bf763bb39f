//! Compares the values that the source computes or may convert with the log, before the commit.
//!
//! Afterwards a difference could only quarantine the source, although the client has seen success.
//! Rows without such values are not read back.

use std::collections::HashSet;

use pyql_base::error::{Error, SqlState};
use pyql_db_server::connection::Result;
use pyql_db_server::pages::batches;
use pyql_engine::StorageError;
use pyql_engine::hash::key_of;
use pyql_types::Row;
use pyql_types::encode::row_hash;
use pyql_types::write::RowHash;

use super::locate::{Bookmark, SCAN_ROWS_MIN, SEARCHED_MAX, addresses};
use super::rows::{self, RowChanges, differs_at};
use super::tables::Search;
use super::writer::Writer;
use crate::engine::Queries;
use crate::layout::{ANY_VALUE, Assignment, Layout, StoredColumn, Syntax, is_keyless};
use crate::statement::{Action, Statement, Text, texts};

fn is_computed(column: &StoredColumn) -> bool {
    column.assignment == Assignment::Never
}

/// The positions of the columns that the source computes or may convert.
fn doubtful_positions(layout: &Layout) -> Vec<usize> {
    let columns = layout.columns.iter().enumerate();
    columns
        .filter(|(_, column)| is_computed(column) || column.may_convert.is_some())
        .map(|(position, _)| position)
        .collect()
}

/// The new rows in which the source may store other values than the log has.
pub(super) fn doubtful_rows(layout: &Layout, changes: &RowChanges) -> Vec<Row> {
    let positions = doubtful_positions(layout);
    let is_doubtful = |old: Option<&Row>, new: &Row| {
        positions.iter().any(|at| {
            let column = &layout.columns[*at];
            is_computed(column)
                || !new[*at].is_null()
                    && column
                        .may_convert
                        .is_some_and(|may_convert| may_convert(&new[*at]))
                    && old.is_none_or(|old| differs_at(old, new, *at))
        })
    };
    let updated = changes.updated.iter().map(|(old, new)| (Some(old), new));
    updated
        .chain(changes.inserted.iter().map(|new| (None, new)))
        .filter(|(old, new)| is_doubtful(*old, new) || is_unchecked(layout, new))
        .map(|(_, new)| new.clone())
        .collect()
}

/// Whether a row may be written with IGNORE, so that the server refuses none of its values.
fn is_unchecked(layout: &Layout, row: &Row) -> bool {
    let mut values = layout.columns.iter().zip(row);
    values.any(|(column, value)| column.needs_ignore(value))
}

/// The same layout, by which all values are compared.
fn doubting_all(layout: &Layout) -> Layout {
    let columns = layout.columns.iter().map(|column| StoredColumn {
        may_convert: Some(ANY_VALUE),
        ..column.clone()
    });
    rows::with_columns(layout, columns.collect())
}

/// Takes the rows out of changes that are for [`insert_returning`]. Without a key, finding them again
/// would read the whole table.
pub(super) fn take_returned(
    syntax: &Syntax,
    layout: &Layout,
    changes: &mut RowChanges,
) -> Vec<Row> {
    // The engines with addresses are also those with RETURNING.
    let can_return = !syntax.row_addresses.is_empty() && !layout.columns.iter().all(is_computed);
    if can_return && is_keyless(&layout.table) && !doubtful_positions(layout).is_empty() {
        std::mem::take(&mut changes.inserted)
    } else {
        Vec::new()
    }
}

/// Inserts rows, and fails unless the source stores them as they are.
pub(super) async fn insert_returning(
    connection: &mut dyn Queries,
    layout: &Layout,
    rows: &[Row],
) -> Result<()> {
    for rows in batches(rows) {
        let insert = Statement::Rows(rows::target(layout, false), Action::Insert, rows.to_vec());
        let mut stored = Vec::new();
        for text in texts(connection.syntax(), &insert)? {
            let (Text::Query(sql, _) | Text::Write(sql, _)) = text;
            let sql = format!("{sql} RETURNING {}", layout.select_list());
            let returned = connection.fetch(&sql, &layout.columns).await;
            stored.extend(returned.map_err(|error| unless_unreadable(layout, error))?);
        }
        compare(layout, rows, &stored)?;
    }
    Ok(())
}

impl Writer {
    /// Fails unless the source has stored these rows as they are. The queued writes share the round trip.
    pub(super) async fn read_back(&mut self, layout: &Layout, rows: &[Row]) -> Result<()> {
        let has_unchecked = rows.iter().any(|row| is_unchecked(layout, row));
        let strict = has_unchecked.then(|| doubting_all(layout));
        let layout = strict.as_ref().unwrap_or(layout);
        let done = if is_keyless(&layout.table) {
            self.read_back_by_values(layout, rows).await
        } else {
            self.read_back_by_keys(layout, rows).await
        };
        done.map_err(|error| unless_unreadable(layout, error))
    }

    async fn read_back_by_keys(&mut self, layout: &Layout, rows: &[Row]) -> Result<()> {
        let table = &layout.table;
        let positions = table.key_positions();
        for rows in batches(rows) {
            let keys: Vec<Row> = rows.iter().map(|row| key_of(table, row)).collect();
            let search = Search {
                positions: &positions,
                values: &keys,
                nulls: &[],
                limit: 1,
            };
            let stored = self.find(table, search).await?;
            compare(layout, rows, &stored)?;
        }
        Ok(())
    }

    async fn read_back_by_values(&mut self, layout: &Layout, rows: &[Row]) -> Result<()> {
        let length = if rows.len() < SCAN_ROWS_MIN {
            SEARCHED_MAX
        } else {
            rows.len()
        };
        for rows in rows.chunks(length) {
            self.flush().await?;
            let found =
                addresses(self.connection(), layout, rows, &mut Bookmark::default()).await?;
            if found.iter().any(Option::is_none) {
                return Err(difference(layout, None));
            }
        }
        Ok(())
    }
}

/// Fails unless each written row has its key and its doubtful values in one of the stored rows.
fn compare(layout: &Layout, written: &[Row], stored: &[Row]) -> Result<()> {
    let doubtful = doubtful_positions(layout);
    let mut compared = doubtful.clone();
    if !is_keyless(&layout.table) {
        compared.extend(layout.table.key_positions());
    }
    let hash = |row: &Row| {
        let values: Row = compared.iter().map(|at| row[*at].clone()).collect();
        row_hash(&values)
    };
    let found: HashSet<RowHash> = stored.iter().map(hash).collect();
    let Some(missing) = written.iter().find(|row| !found.contains(&hash(row))) else {
        return Ok(());
    };
    let is_lost = |at: &usize| stored.iter().all(|row| differs_at(row, missing, *at));
    Err(difference(layout, doubtful.into_iter().find(is_lost)))
}

/// Takes a new value that pyql cannot even read for a difference.
fn unless_unreadable(layout: &Layout, error: StorageError) -> StorageError {
    match error {
        StorageError::Unreadable(_) => difference(layout, None),
        other => other,
    }
}

/// The refusal for a value that differs at a position, if that is known. It quotes no values.
fn difference(layout: &Layout, position: Option<usize>) -> StorageError {
    let table = &layout.table;
    let suspects = position.map_or_else(|| doubtful_positions(layout), |position| vec![position]);
    let columns = || suspects.iter().map(|at| &layout.columns[*at]);
    let names: Vec<_> = columns().map(|column| column.name.as_str()).collect();
    let advice = if columns().all(is_computed) {
        "it computes the column differently than pyql. Change the column's expression, for example to round its result"
    } else {
        "it converts values for the column's declared type. Write the value as the source stores it, or declare another type there"
    };
    let message = format!(
        "the source would store another value in column {} of table \"{}\", because {advice}",
        names.join(" or "),
        table.name
    );
    let error = Error::new(SqlState::DATA_EXCEPTION, message);
    StorageError::rejected(error.table(table.name.clone()))
}
