//! The foreign keys and deferrable unique constraints of a transaction that is applied in
//! [pieces](pyql_engine::partial::Piece).
//!
//! They need not hold between two pieces: a parent may follow its children. So each piece only lists
//! the values that it touches, in a temporary file. They are checked page by page after the last piece.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_catalog::schema::{ForeignKey, Table};
use pyql_engine::StorageError;
use pyql_types::encode::{decode_row, encode_row};
use pyql_types::id::TableId;
use pyql_types::{Row, Value};
use rusqlite::Connection;

use super::database::ApplyConnection;
use super::foreign::{self, parent_positions};
use super::stop::{StepResult, WriteError};
use super::table::{StoredTable, StoredTables};
use super::violation::positions;
use super::{deferred, read_set};

/// The maximum number of checks in a page.
const PAGE_CHECKS_MAX: usize = 4096;

/// The number of checks in the first page, for which the size of the rows is not known.
const FIRST_PAGE_CHECKS: usize = 64;

/// A page loads rows of about this many bytes, if they are like those of the page before.
const PAGE_BYTES: usize = 4 << 20;

/// A constraint of a written table, by its position among those of its kind.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Constraint {
    /// A row has lost values to which one of [`StoredTable::children`] may refer.
    Children(usize),
    /// A row has got values for one of [`Table::foreign_keys`].
    Parent(usize),
    /// A row has got values for one of [`StoredTable::uniques`].
    Unique(usize),
}

/// Values for which a constraint must hold at the end of the transaction.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct KeyCheck {
    table: TableId,
    constraint: Constraint,
    /// The encoded values.
    values: Vec<u8>,
}

/// The checks of one piece, in the order of its writes and without repetitions.
#[derive(Default)]
pub(super) struct PieceChecks {
    all: Vec<KeyCheck>,
    known: HashSet<KeyCheck>,
}

impl PieceChecks {
    /// Adds the checks for a row that is inserted, updated or deleted.
    pub(super) fn note(
        &mut self,
        table: &StoredTable,
        before: Option<&Row>,
        after: Option<&Row>,
    ) -> StepResult<()> {
        let id = table.table.id;
        for (number, (_, key)) in table.children.iter().enumerate() {
            let lost = only_in(before, after, &parent_positions(&table.table, key));
            self.add(id, Constraint::Children(number), lost);
        }
        for (number, key) in table.table.foreign_keys.iter().enumerate() {
            if key.holds_on_replicas() {
                let gained = only_in(after, before, &positions(&table.table, key));
                self.add(id, Constraint::Parent(number), gained);
            }
        }
        for (number, unique) in table.uniques.iter().enumerate() {
            if unique.deferrable
                && let Some(after) = after
            {
                let old = before.map(|row| unique.values(row)).transpose()?.flatten();
                let new = unique
                    .values(after)?
                    .filter(|new| Some(new) != old.as_ref());
                self.add(id, Constraint::Unique(number), new);
            }
        }
        Ok(())
    }

    fn add(&mut self, table: TableId, constraint: Constraint, row: Option<Row>) {
        let Some(row) = row else { return };
        let mut values = Vec::new();
        encode_row(&row, &mut values);
        let check = KeyCheck {
            table,
            constraint,
            values,
        };
        if self.known.insert(check.clone()) {
            self.all.push(check);
        }
    }
}

/// The values of a row at some positions, unless one is NULL or the other row has the same.
fn only_in(row: Option<&Row>, other: Option<&Row>, positions: &[usize]) -> Option<Row> {
    let row = row?;
    let is_kept = other.is_some_and(|other| positions.iter().all(|at| row[*at] == other[*at]));
    let values = positions.iter().map(|at| row[*at].clone());
    (!is_kept && positions.iter().all(|at| !row[*at].is_null())).then(|| values.collect())
}

/// The checks of all pieces so far. Those of foreign keys come first, as for any other transaction.
pub(super) struct KeyChecks {
    file: Connection,
    /// The number of checks that were added.
    count: i64,
    /// The place in the order of the last check that was taken.
    taken: i64,
    page_checks: usize,
}

/// The place in the order from which the checks of unique constraints are numbered.
const FIRST_UNIQUE: i64 = 1 << 62;

impl KeyChecks {
    /// Adds the checks of a piece. The file is created for the first check.
    pub(super) fn extend(
        own: &mut Option<KeyChecks>,
        piece: PieceChecks,
    ) -> Result<(), StorageError> {
        if piece.all.is_empty() {
            return Ok(());
        }
        let own = match own {
            Some(own) => own,
            None => own.insert(KeyChecks::new()?),
        };
        let mut insert = own
            .file
            .prepare_cached("INSERT INTO checks VALUES (?, ?, ?, ?, ?)")?;
        for check in piece.all {
            own.count += 1;
            let (place, is_parent, number) = match check.constraint {
                Constraint::Children(number) => (own.count, false, number),
                Constraint::Parent(number) => (own.count, true, number),
                Constraint::Unique(number) => (FIRST_UNIQUE + own.count, false, number),
            };
            insert.execute((place, check.table.0, is_parent, number as u32, check.values))?;
        }
        Ok(())
    }

    fn new() -> rusqlite::Result<KeyChecks> {
        // An empty path creates a temporary file as soon as the cache is full.
        let file = Connection::open("")?;
        file.execute_batch(
            "PRAGMA journal_mode = OFF; BEGIN; \
             CREATE TABLE checks (place INTEGER PRIMARY KEY, table_id, is_parent, number, content)",
        )?;
        Ok(KeyChecks {
            file,
            count: 0,
            taken: 0,
            page_checks: FIRST_PAGE_CHECKS,
        })
    }

    /// Takes the next checks; there are none at the end. `loaded_bytes` is the size of the rows that
    /// the page before has needed.
    pub(super) fn next_page(&mut self, loaded_bytes: usize) -> rusqlite::Result<Vec<KeyCheck>> {
        if self.taken > 0 {
            let fitting = self.page_checks.saturating_mul(PAGE_BYTES) / loaded_bytes.max(1);
            self.page_checks = fitting.clamp(1, PAGE_CHECKS_MAX);
        }
        let mut select = self
            .file
            .prepare_cached("SELECT * FROM checks WHERE place > ? ORDER BY place LIMIT ?")?;
        let mut rows = select.query((self.taken, self.page_checks as u32))?;
        let mut page = Vec::new();
        while let Some(row) = rows.next()? {
            self.taken = row.get(0)?;
            let number = row.get::<_, u32>(3)? as usize;
            let constraint = match row.get(2)? {
                _ if self.taken > FIRST_UNIQUE => Constraint::Unique(number),
                true => Constraint::Parent(number),
                false => Constraint::Children(number),
            };
            page.push(KeyCheck {
                table: TableId(row.get(1)?),
                constraint,
                values: row.get(4)?,
            });
        }
        Ok(page)
    }
}

/// Fails with the first check of a page that does not hold. Returns `false` if rows are missing.
///
/// Nearly all checks hold, and one search shows that. So only the others search for both sides.
pub(super) fn decide(
    database: &ApplyConnection,
    tables: &mut StoredTables,
    page: &[KeyCheck],
) -> StepResult<bool> {
    let mut suspects: Vec<&KeyCheck> = page.iter().collect();
    for has_both_sides in [false, true] {
        for check in &suspects {
            check.search(tables, has_both_sides)?;
        }
        if tables.searches().is_some_and(|own| own.0.has_open()) {
            return Ok(false);
        }
        let mut left = Vec::new();
        for check in suspects {
            if check.is_suspect(database, tables, has_both_sides)? {
                left.push(check);
            }
        }
        suspects = left;
    }
    Ok(true)
}

impl KeyCheck {
    fn resolve(&self, tables: &mut StoredTables) -> StepResult<(Arc<StoredTable>, Row)> {
        let table = tables.get(self.table)?;
        let table = table.ok_or_else(|| WriteError::Storage(format!("no table {}", self.table)))?;
        Ok((table, decode_row(&self.values)?))
    }

    /// The referring table with its foreign key. `None` for a unique constraint.
    fn reference<'a>(&self, table: &'a StoredTable) -> Option<(&'a Table, &'a ForeignKey)> {
        match self.constraint {
            Constraint::Children(number) => {
                let (child, key) = table.children.get(number)?;
                Some((child, key))
            }
            Constraint::Parent(number) => {
                Some((&table.table, table.table.foreign_keys.get(number)?))
            }
            Constraint::Unique(_) => None,
        }
    }

    fn search(&self, tables: &mut StoredTables, has_both_sides: bool) -> StepResult<()> {
        let (table, values) = self.resolve(tables)?;
        let Some((searches, schema)) = tables.searches() else {
            return Ok(());
        };
        let is_of_parent = matches!(self.constraint, Constraint::Parent(_));
        match (self.constraint, self.reference(&table)) {
            (Constraint::Unique(number), _) => {
                read_set::equal(searches, &table.table, &table.uniques[number], values);
            }
            (_, Some((_, key))) if is_of_parent != has_both_sides => {
                read_set::parent(searches, schema, key, values);
            }
            (_, Some((child, key))) => read_set::children(searches, child, key, &values),
            (_, None) => {}
        }
        Ok(())
    }

    /// Whether the first search has not settled the check. Fails if it is violated.
    fn is_suspect(
        &self,
        database: &ApplyConnection,
        tables: &mut StoredTables,
        has_both_sides: bool,
    ) -> StepResult<bool> {
        let (table, values) = self.resolve(tables)?;
        if let Constraint::Unique(number) = self.constraint {
            deferred::check_key(database, &table, &table.uniques[number], &values)?;
        }
        let Some((child, key)) = self.reference(&table) else {
            return Ok(false);
        };
        let Some(parent) = tables.schema().table(key.parent) else {
            return Ok(false);
        };
        let values: Vec<&Value> = values.iter().collect();
        let has_child = || foreign::exists(database, child, &positions(child, key), &values);
        let has_parent =
            || foreign::exists(database, parent, &parent_positions(parent, key), &values);
        let is_of_parent = matches!(self.constraint, Constraint::Parent(_));
        if !has_both_sides {
            return if is_of_parent {
                Ok(!has_parent()?)
            } else {
                has_child()
            };
        }
        if has_parent()? || !has_child()? {
            return Ok(false);
        }
        Err(WriteError::Refused(Box::new(if is_of_parent {
            foreign::no_parent(child, key, parent, values)
        } else {
            foreign::still_referenced(parent, key, child, values)
        })))
    }
}
