//! Writes changed rows to a table of the source.
//!
//! A row that stays is changed by an UPDATE of the columns that differ, so that it keeps what pyql
//! does not know of it. A row is deleted and inserted again only if it exchanges unique values with
//! another, or changes in a column that no UPDATE can set.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_db_server::pages::batches;
use pyql_engine::{Reason, StorageError};
use pyql_types::Row;
use pyql_types::encode::row_hash;
use pyql_types::id::TableId;

use super::key_changes::passes_keys_on;
use super::locate::{Bookmark, SEARCHED_MAX, addresses};
use super::reinsert::{create_parking, reinsert};
use crate::compare::key_text;
use crate::engine::Queries;
use crate::layout::{Assignment, Layout, PLAIN, StoredColumn, is_keyless};
use crate::statement::{Action, Statement, Target, Text, combined, expect_written};

/// The changes of one table. No row is in more than one of them.
#[derive(Default)]
pub(super) struct RowChanges {
    pub(super) deleted: Vec<Row>,
    /// The rows before and after.
    pub(super) updated: Vec<(Row, Row)>,
    pub(super) inserted: Vec<Row>,
    /// The updated rows that keep all their values, and are written all the same.
    pub(super) touched: Vec<Row>,
}

impl RowChanges {
    /// Whether a row is deleted or updated.
    pub(super) fn has_old_rows(&self) -> bool {
        !self.deleted.is_empty() || !self.updated.is_empty()
    }

    /// In a published table, has the updated rows written that keep all their values, so that
    /// subscribers get them.
    pub(super) fn touch_if_published(&mut self, schema: &Schema, table: TableId) {
        if !schema.is_published(table) {
            return;
        }
        let is_unchanged = |(old, new): &mut (Row, Row)| row_hash(old) == row_hash(new);
        let unchanged = self.updated.extract_if(.., is_unchanged);
        self.touched.extend(unchanged.map(|(_, new)| new));
    }

    /// The actions that write the changes, with their rows. Deletions come first and insertions last,
    /// so that a unique value is free before another row takes it.
    pub(super) fn into_actions(self, layout: &Layout) -> Vec<(Action, Vec<Row>)> {
        let mut actions = vec![(Action::Delete, self.deleted)];
        actions.extend(touching(layout).map(|touch| (touch, self.touched)));
        for (set, (_, new)) in updates(layout, self.updated) {
            actions.push((Action::Update(set), new));
        }
        actions.push((Action::Insert, self.inserted));
        actions
    }

    /// Whether an updated row changes in a column that only an INSERT can set.
    pub(super) fn needs_insert(&self, layout: &Layout) -> bool {
        self.updated.iter().any(|pair| needs_insert(layout, pair))
    }
}

/// The updated rows before and after, by the positions of the columns that are set.
type Updates = BTreeMap<Vec<usize>, (Vec<Row>, Vec<Row>)>;

pub(super) fn target(layout: &Layout, is_fenced: bool) -> Target {
    Target {
        name: layout.name.clone(),
        columns: layout.columns.clone(),
        key: layout.table.key_positions(),
        defaulted: layout.defaulted.clone(),
        is_fenced,
    }
}

/// The action for [`RowChanges::touched`]; `None` if the table has no column that an UPDATE can set.
fn touching(layout: &Layout) -> Option<Action> {
    let is_assignable = |column: &StoredColumn| column.assignment == Assignment::WhenChanged;
    layout
        .columns
        .iter()
        .position(is_assignable)
        .map(Action::Touch)
}

pub(super) fn with_columns(layout: &Layout, columns: Arc<[StoredColumn]>) -> Layout {
    Layout {
        table: layout.table.clone(),
        name: layout.name.clone(),
        own_rows: layout.own_rows.clone(),
        columns,
        shape: layout.shape,
        unknown_column: layout.unknown_column.clone(),
        has_transactions: layout.has_transactions,
        defaulted: layout.defaulted.clone(),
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

/// Whether two rows have different values at a position, even if SQL takes them for equal.
pub(super) fn differs_at(one: &Row, other: &Row, at: usize) -> bool {
    row_hash(&one[at..=at]) != row_hash(&other[at..=at])
}

/// Whether a row changes at one of the positions of its key.
fn has_new_key(key: &[usize], old: &Row, new: &Row) -> bool {
    key.iter().any(|at| differs_at(old, new, *at))
}

/// Whether a row changes in a column that only an INSERT can set.
pub(super) fn needs_insert(layout: &Layout, (old, new): &(Row, Row)) -> bool {
    let mut columns = layout.columns.iter().enumerate();
    columns
        .any(|(at, column)| column.assignment == Assignment::OnInsert && differs_at(old, new, at))
}

/// Whether an UPDATE can fail halfway without a rollback, and leave rows that their old keys no
/// longer find.
fn may_get_lost(layout: &Layout, updated: &[(Row, Row)]) -> bool {
    let key = layout.table.key_positions();
    let mut pairs = updated.iter();
    !layout.has_transactions
        && updated.len() > 1
        && pairs.any(|(old, new)| has_new_key(&key, old, new))
}

/// The inputs of the generated columns that change by themselves, since their function was replaced.
/// PostgreSQL computes such a column again only if an UPDATE sets one of its inputs.
fn inputs_to_refresh(layout: &Layout, old: &Row, new: &Row) -> Vec<usize> {
    let columns = || layout.table.columns.iter().take(layout.columns.len());
    let mut all = Vec::new();
    for (at, column) in columns().enumerate() {
        if let Some(sql) = &column.generated
            && sql.has_calls()
            && differs_at(old, new, at)
        {
            let inputs = columns().enumerate();
            let inputs = inputs.filter(|(_, input)| sql.uses_column(input.id));
            if !inputs.clone().any(|(at, _)| differs_at(old, new, at)) {
                all.extend(inputs.map(|(at, _)| at));
            }
        }
    }
    all
}

fn updates(layout: &Layout, rows: Vec<(Row, Row)>) -> Updates {
    let mut updates = Updates::new();
    for (old, new) in rows {
        let refreshing = inputs_to_refresh(layout, &old, &new);
        let is_set = |at: &usize| match layout.columns[*at].assignment {
            Assignment::WhenChanged => differs_at(&old, &new, *at) || refreshing.contains(at),
            Assignment::Always => true,
            Assignment::OnInsert | Assignment::Never => false,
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
    write_from(connection, layout, changes, &mut Bookmark::default()).await
}

/// Like [`write()`], for rows that probably follow those of an earlier call in a table without a key.
pub(super) async fn write_from(
    connection: &mut dyn Queries,
    layout: &Layout,
    changes: &RowChanges,
    bookmark: &mut Bookmark,
) -> Result<()> {
    let mut writer = TableWriter {
        connection,
        layout,
        bookmark,
    };
    let deleted = &changes.deleted;
    writer.send(&Action::Delete, deleted, deleted).await?;
    if let Some(touch) = touching(layout) {
        writer
            .send(&touch, &changes.touched, &changes.touched)
            .await?;
    }
    let pairs = changes.updated.iter().cloned();
    let (replaced, mut updated): (Vec<_>, Vec<_>) =
        pairs.partition(|pair| needs_insert(layout, pair));
    let (old, mut reinserted): (Vec<Row>, Vec<Row>) = replaced.into_iter().unzip();
    writer.send(&Action::Delete, &old, &old).await?;

    // With ON CONFLICT REPLACE, an UPDATE to a key that is still taken would not even fail.
    if passes_keys_on(&layout.table, &updated) || may_get_lost(layout, &updated) {
        reinserted.extend(writer.exchange(std::mem::take(&mut updated)).await?);
    }

    let may_exchange = updated.len() > 1;
    // Aria refuses savepoints, and they would undo nothing there.
    if may_exchange && layout.has_transactions {
        writer.connection.run("SAVEPOINT exchange").await?;
    }
    match writer.update(&updated).await {
        Err(error) if may_exchange && error.data_error().is_some() => {
            if layout.has_transactions {
                writer.undo("exchange", error).await?;
            }
            reinserted.extend(writer.exchange(updated).await?);
        }
        done => done?,
    }
    // Each piece of a large transaction would otherwise add a level of savepoints.
    if may_exchange && layout.has_transactions {
        writer.connection.run("RELEASE SAVEPOINT exchange").await?;
    }
    for rows in [&reinserted, &changes.inserted] {
        writer.send(&Action::Insert, rows, rows).await?;
    }
    Ok(())
}

/// Writes the rows of a table without a key that fill its new generated column at `position`. Their old
/// copies lack that column, so the rows are found without it.
pub(super) async fn fill(
    connection: &mut dyn Queries,
    layout: &Layout,
    position: usize,
    mut changes: RowChanges,
) -> Result<()> {
    let mut insertions = RowChanges {
        inserted: std::mem::take(&mut changes.inserted),
        ..RowChanges::default()
    };
    let first = with_columns(layout, layout.columns[..position].into());
    // A mirror may have an ordinary column in its place, and so has MySQL for a volatile default.
    if layout.columns[position].assignment != Assignment::Never {
        let mut updated = std::mem::take(&mut changes.updated);
        if !updated.is_empty() && create_parking(connection, layout).await? {
            let old: Vec<Row> = updated.iter().map(|(old, _)| old.clone()).collect();
            let conditions = exact_conditions(connection, &first, &old).await?;
            for (old, _) in &mut updated {
                old.truncate(position);
            }
            reinsert(
                connection,
                layout,
                &std::mem::take(&mut updated),
                &conditions,
            )
            .await?;
        }
        for (old, new) in updated {
            changes.deleted.push(old);
            insertions.inserted.push(new);
        }
    }
    write(connection, &first, &changes).await?;
    write(connection, layout, &insertions).await
}

/// Returns for each row of a table without a key a condition that finds it, even if MySQL stores it
/// in another form than pyql reads. Such a condition uses no index.
///
/// This may read the whole table, but only once for a new column: the writer's `needs_all_rows` keeps
/// these rows in one piece.
async fn exact_conditions(
    connection: &mut dyn Queries,
    layout: &Layout,
    rows: &[Row],
) -> Result<Vec<String>> {
    let syntax = connection.syntax();
    let digests = match syntax.engine {
        EngineKind::Mysql => addresses(connection, layout, rows, &mut Bookmark::default()).await?,
        _ => vec![None; rows.len()],
    };
    let each = rows.iter().zip(digests);
    each.map(|(row, digest)| match digest {
        Some(digest) => Ok(has_digest(layout, &syntax.constant(&digest))),
        None => syntax.one_row(layout, row),
    })
    .collect()
}

fn has_digest(layout: &Layout, literal: &str) -> String {
    format!("{} = {literal} LIMIT 1", layout.digest())
}

struct TableWriter<'a> {
    connection: &'a mut dyn Queries,
    layout: &'a Layout,
    bookmark: &'a mut Bookmark,
}

impl TableWriter<'_> {
    fn engine(&self) -> EngineKind {
        self.connection.syntax().engine
    }

    /// Changes rows that no order of UPDATEs can change. Returns the new rows if it could only delete
    /// the old rows.
    async fn exchange(&mut self, rows: Vec<(Row, Row)>) -> Result<Vec<Row>> {
        let old: Vec<Row> = rows.iter().map(|(old, _)| old.clone()).collect();
        if !create_parking(self.connection, self.layout).await? {
            self.send(&Action::Delete, &old, &old).await?;
            return Ok(rows.into_iter().map(|(_, new)| new).collect());
        }
        let conditions = self.conditions(&old).await?;
        reinsert(self.connection, self.layout, &rows, &conditions).await?;
        Ok(Vec::new())
    }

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
        // A row keeps its address until it is written itself, so one scan can find them all.
        let is_located = !matches!(action, Action::Insert)
            && is_keyless(&self.layout.table)
            && self.bookmark.is_scan_cheaper(old.len());
        let located = if is_located {
            Some(self.conditions(old).await?)
        } else {
            None
        };
        while let Some(length) = lengths.pop() {
            let has_savepoint = length > 1 && self.layout.has_transactions;
            if has_savepoint {
                self.connection.run("SAVEPOINT batch").await?;
            }
            let end = start + length;
            let done = match &located {
                Some(conditions) => {
                    self.change(action, &new[start..end], &conditions[start..end])
                        .await
                }
                None => self.run(action, &old[start..end], &new[start..end]).await,
            };
            match done {
                Ok(()) => start = end,
                Err(error) if length == 1 => {
                    let row = (&old[start], &new[start]);
                    let done = self.after_miss(action, row, error).await;
                    done.map_err(|error| self.naming(&new[start], error))?;
                    start = end;
                }
                // Some of the rows may have stayed, so another try would write them twice.
                Err(error) if !self.layout.has_transactions => return Err(error),
                Err(error) => {
                    self.undo("batch", error).await?;
                    lengths.extend([length - length / 2, length / 2]);
                }
            }
            if has_savepoint {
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
        let layout = self.layout;
        let key = layout.table.key_positions();
        let mut pairs = old.iter().zip(new);
        let changes_key = self.engine() != EngineKind::Postgres
            && matches!(action, Action::Update(_))
            && pairs.any(|(old, new)| has_new_key(&key, old, new));
        if matches!(action, Action::Insert) || has_exact_key(layout) && !changes_key {
            let statement = Statement::Rows(target(layout, false), action.clone(), new.to_vec());
            return self.connection.exchange(&[statement]).await.map(drop);
        }
        for (old, new) in old.chunks(SEARCHED_MAX).zip(new.chunks(SEARCHED_MAX)) {
            let conditions = self.conditions(old).await?;
            self.change(action, new, &conditions).await?;
        }
        Ok(())
    }

    /// Updates or deletes rows, each of which has its condition.
    async fn change(&mut self, action: &Action, rows: &[Row], conditions: &[String]) -> Result<()> {
        let syntax = self.connection.syntax();
        let table = target(self.layout, false);
        let changes = rows
            .iter()
            .zip(conditions)
            .map(|(row, condition)| table.change(syntax, action, row, condition));
        for text in combined("", "; ", changes)? {
            if let Text::Write(sql, rows) = text {
                expect_written(self.connection.run(&sql).await?, rows)?;
            }
        }
        Ok(())
    }

    /// Returns for each row the condition that finds it, and no other row.
    async fn conditions(&mut self, rows: &[Row]) -> Result<Vec<String>> {
        let syntax = self.connection.syntax();
        let layout = self.layout;
        let found = if syntax.row_address(layout).is_some() && is_keyless(&layout.table) {
            addresses(self.connection, layout, rows, self.bookmark).await?
        } else {
            vec![None; rows.len()]
        };
        let each = rows.iter().zip(found);
        each.map(
            |(row, address)| match syntax.row_address(layout).zip(address) {
                Some((name, address)) => Ok(format!("{name} = {}", syntax.constant(&address))),
                None => syntax.one_row(layout, row),
            },
        )
        .collect()
    }

    /// Handles the error of a statement for one row. If it has written no row, MySQL stores the row in
    /// another form, or a SQLite table has ON CONFLICT. Only if the row is really missing does the
    /// source differ from the log.
    async fn after_miss(
        &mut self,
        action: &Action,
        (old, new): (&Row, &Row),
        error: StorageError,
    ) -> Result<()> {
        let layout = self.layout;
        if error.is_rejection() || !matches!(error, StorageError::Tampered(_)) {
            return Err(error);
        }
        // A row with a key was read in this transaction.
        if is_keyless(&layout.table) && !matches!(action, Action::Insert) {
            let old = std::slice::from_ref(old);
            let mut found = addresses(self.connection, layout, old, self.bookmark).await?;
            let Some(address) = found.pop().flatten() else {
                return Err(error);
            };
            if self.engine() == EngineKind::Mysql {
                let digest = self.connection.syntax().constant(&address);
                let condition = has_digest(layout, &digest);
                let new = std::slice::from_ref(new);
                return self.change(action, new, &[condition]).await;
            }
        }
        Err(not_taken(layout, &error))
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

/// The refusal for a statement that has found its row, and has not written it.
pub(super) fn not_taken(layout: &Layout, error: &StorageError) -> StorageError {
    let message = format!(
        "table {} has not taken the change of a row: check its triggers and conflict clauses",
        layout.name
    );
    let refusal = Error::new(SqlState::DATA_EXCEPTION, message);
    StorageError::tampered(Reason::from(error.to_string()).for_client(refusal))
}

fn is_about_rows(error: &StorageError) -> bool {
    matches!(error, StorageError::Tampered(_)) || error.data_error().is_some()
}
