//! Writes changed rows to a table of the source.
//!
//! A row that stays is changed by an UPDATE of the columns that differ, so that it keeps what pyql
//! does not know of it. Only rows that exchange unique values are deleted and inserted again.

use std::collections::BTreeMap;

use pyql_db_server::connection::Result;
use pyql_db_server::pages::batches;
use pyql_engine::{Reason, StorageError};
use pyql_types::Row;
use pyql_types::encode::row_hash;

use crate::compare::key_text;
use crate::engine::Queries;
use crate::layout::{Assignment, Layout, PLAIN, is_keyless};
use crate::statement::{Action, Statement, Target, Text, combined, expect_written};

/// The changes of one table. No row is in more than one of them.
#[derive(Default)]
pub(super) struct RowChanges {
    pub(super) deleted: Vec<Row>,
    /// The rows before and after.
    pub(super) updated: Vec<(Row, Row)>,
    pub(super) inserted: Vec<Row>,
}

/// The updated rows before and after, by the positions of the columns that are set.
type Updates = BTreeMap<Vec<usize>, (Vec<Row>, Vec<Row>)>;

pub(super) fn target(layout: &Layout, is_fenced: bool) -> Target {
    Target {
        name: layout.name.clone(),
        columns: layout.columns.clone(),
        key: layout.table.key_positions(),
        is_fenced,
    }
}

/// Limits a layout to its first `count` columns.
pub(super) fn first_columns(layout: &Layout, count: usize) -> Layout {
    Layout {
        table: layout.table.clone(),
        name: layout.name.clone(),
        columns: layout.columns.iter().take(count).cloned().collect(),
        shape: layout.shape,
        unknown_column: layout.unknown_column.clone(),
    }
}

/// Whether a key finds exactly its row, so that nobody needs to count the rows that are written.
pub(super) fn has_exact_key(layout: &Layout) -> bool {
    let key = layout.table.key_positions();
    !is_keyless(&layout.table)
        && key
            .iter()
            .all(|position| layout.columns[*position].compared == Some(PLAIN))
}

pub(super) fn updates(layout: &Layout, rows: Vec<(Row, Row)>) -> Updates {
    let mut updates = Updates::new();
    for (old, new) in rows {
        let is_set = |at: &usize| match layout.columns[*at].assignment {
            Assignment::WhenChanged => row_hash(&old[*at..=*at]) != row_hash(&new[*at..=*at]),
            Assignment::Always => true,
            Assignment::Never => false,
        };
        let set: Vec<_> = (0..layout.columns.len()).filter(is_set).collect();
        if !set.is_empty() {
            let (before, after) = updates.entry(set).or_default();
            before.push(old);
            after.push(new);
        }
    }
    updates
}

/// Writes changes at once, and names a row that is refused. The caller has proven ownership.
pub(super) async fn write(
    connection: &mut dyn Queries,
    layout: &Layout,
    changes: &RowChanges,
) -> Result<()> {
    let mut writer = TableWriter { connection, layout };
    let RowChanges {
        deleted,
        updated,
        inserted,
    } = changes;
    writer.send(&Action::Delete, deleted, deleted).await?;
    let may_exchange = updated.len() > 1;
    if may_exchange {
        writer.connection.run("SAVEPOINT exchange").await?;
    }
    match writer.update(updated).await {
        Err(error) if may_exchange && error.data_error().is_some() => {
            writer.undo("exchange", error).await?;
            let (old, new): (Vec<Row>, Vec<Row>) = updated.iter().cloned().unzip();
            writer.send(&Action::Delete, &old, &old).await?;
            writer.send(&Action::Insert, &new, &new).await?;
        }
        done => done?,
    }
    writer.send(&Action::Insert, inserted, inserted).await
}

struct TableWriter<'a> {
    connection: &'a mut dyn Queries,
    layout: &'a Layout,
}

impl TableWriter<'_> {
    async fn update(&mut self, rows: &[(Row, Row)]) -> Result<()> {
        for (set, (old, new)) in updates(self.layout, rows.to_vec()) {
            self.send(&Action::Update(set), &old, &new).await?;
        }
        Ok(())
    }

    /// Sends rows in batches. A batch that is refused is halved until one row is left.
    async fn send(&mut self, action: &Action, old: &[Row], new: &[Row]) -> Result<()> {
        let mut lengths: Vec<_> = batches(new).iter().rev().map(|batch| batch.len()).collect();
        let mut start = 0;
        while let Some(length) = lengths.pop() {
            if length > 1 {
                self.connection.run("SAVEPOINT batch").await?;
            }
            let end = start + length;
            match self.run(action, &old[start..end], &new[start..end]).await {
                Ok(()) => start = end,
                Err(error) if length == 1 => return Err(self.naming(&new[start], error)),
                Err(error) => {
                    self.undo("batch", error).await?;
                    lengths.extend([length - length / 2, length / 2]);
                }
            }
            if length > 1 {
                self.connection.run("RELEASE SAVEPOINT batch").await?;
            }
        }
        Ok(())
    }

    /// Returns to a savepoint after an error about rows. Any other error is passed on.
    async fn undo(&mut self, savepoint: &str, error: StorageError) -> Result<()> {
        if !is_about_rows(&error) {
            return Err(error);
        }
        // The error may have ended the transaction.
        let undone = self
            .connection
            .run(&format!("ROLLBACK TO SAVEPOINT {savepoint}"))
            .await;
        undone.map(drop).map_err(|_| error)
    }

    async fn run(&mut self, action: &Action, old: &[Row], new: &[Row]) -> Result<()> {
        let syntax = self.connection.syntax();
        let layout = self.layout;
        let table = target(layout, false);
        if matches!(action, Action::Insert) || has_exact_key(layout) {
            let statement = Statement::Rows(table, action.clone(), new.to_vec());
            return self.connection.exchange(&[statement]).await.map(drop);
        }
        let change =
            |at: usize| table.change(syntax, action, &new[at], &syntax.one_row(layout, &old[at])?);
        let texts = combined("", "; ", (0..new.len()).map(change))?;
        for text in texts {
            if let Text::Write(sql, rows) = text {
                expect_written(self.connection.run(&sql).await?, rows)?;
            }
        }
        Ok(())
    }

    fn naming(&self, row: &Row, error: StorageError) -> StorageError {
        if !is_about_rows(&error) {
            return error;
        }
        let table = &self.layout.table;
        StorageError::tampered(Reason {
            message: format!(
                "it refuses the row {} of table {}: {error}",
                key_text(table, row),
                table.flat_name()
            ),
            code: error.code(),
            failure: error.failure().cloned().map(Box::new),
        })
    }
}

fn is_about_rows(error: &StorageError) -> bool {
    matches!(error, StorageError::Tampered(_)) || error.data_error().is_some()
}
