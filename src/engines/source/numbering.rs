//! Makes the [copies](crate::keyless) of rows without a key those of the source's tables.
//!
//! Only the copies that differ are written. So a join numbers the rows while the source is still written,
//! and behind the closed write fence only reads them again.
//!
//! A table is read in the same order each time, more or less, and its copies were numbered in that
//! order. So each row is looked for in a window of copies. A row that is missed just gets a new copy.

use std::collections::BTreeSet;

use pyql_db_server::connection::Result;
use pyql_engine::source::message::KeylessChange;
use pyql_types::Type;
use pyql_types::id::TableId;

use crate::engine::Queries;
use crate::keyless;
use crate::layout::{Layouts, is_keyless};
use crate::state::{self, columns, integer};

/// The number of copies that are read ahead of the rows. Up to twice as many wait for their rows.
const WINDOW_COPIES: usize = 1 << 19;

/// The number of copies that one statement reads or removes.
const PAGE_COPIES: usize = 1 << 13;

/// The old copies of one table.
struct OldCopies {
    table: TableId,
    /// The hashes and keys of those that were read, and have no row yet.
    waiting: BTreeSet<(i64, i64)>,
    /// The number of those that were read, and the key after which more follow, if any may.
    read: usize,
    after: Option<i64>,
    /// The first key of the new copies.
    end: i64,
}

/// Numbers the rows of the tables that have no key, and returns the next free key.
pub(crate) async fn number_rows(
    reader: &mut dyn Queries,
    writer: &mut dyn Queries,
    layouts: &Layouts,
) -> Result<i64> {
    let keyless = || layouts.values().filter(|layout| is_keyless(&layout.table));
    let own = writer.syntax().own("source_rows");
    let mut next = 1;
    for layout in keyless() {
        let table = layout.table.id;
        let sql = format!("SELECT max(row_key) FROM {own} WHERE table_id = {table}");
        let last = state::number(writer, &sql).await?.unwrap_or(0);
        next = last.saturating_add(1).max(next);
    }

    for layout in keyless() {
        let table = layout.table.id;
        let mut old = OldCopies {
            table,
            waiting: BTreeSet::new(),
            read: 0,
            after: Some(i64::MIN + 1),
            end: next,
        };
        let mut count = 0;
        reader.open(&layout.select(), &layout.columns).await?;
        while let mut rows = reader.next().await?
            && !rows.is_empty()
        {
            count += rows.len();
            old.read_upto(writer, count + WINDOW_COPIES).await?;
            rows.retain(|row| !old.take(keyless::hash(row)));
            keyless::add(writer, table, rows, &mut next).await?;
        }
        old.read_upto(writer, usize::MAX).await?;
        old.remove_earliest(writer, usize::MAX).await?;
    }
    Ok(next)
}

impl OldCopies {
    /// Reads on until `count` copies were read.
    async fn read_upto(&mut self, connection: &mut dyn Queries, count: usize) -> Result<()> {
        let own = connection.syntax().own("source_rows");
        while self.read < count
            && let Some(after) = self.after.take()
        {
            let sql = format!(
                "SELECT hash, row_key FROM {own} WHERE table_id = {} AND row_key > {after} AND row_key < {} \
                 ORDER BY row_key LIMIT {PAGE_COPIES}",
                self.table, self.end
            );
            let page = connection
                .fetch(&sql, &columns([Type::Int8, Type::Int8]))
                .await?;
            self.read += page.len();
            for copy in &page {
                let key = integer(copy, 1)?;
                self.waiting.insert((integer(copy, 0)?, key));
                self.after = (page.len() == PAGE_COPIES).then_some(key);
            }
            if self.waiting.len() > 2 * WINDOW_COPIES {
                self.remove_earliest(connection, WINDOW_COPIES / 2).await?;
            }
        }
        Ok(())
    }

    /// Keeps a copy with this hash for a row. Returns `false` if none is waiting.
    fn take(&mut self, hash: i64) -> bool {
        let found = self
            .waiting
            .range((hash, i64::MIN)..=(hash, i64::MAX))
            .next();
        found
            .copied()
            .is_some_and(|copy| self.waiting.remove(&copy))
    }

    /// Removes up to `count` waiting copies from the database.
    async fn remove_earliest(&mut self, connection: &mut dyn Queries, count: usize) -> Result<()> {
        let mut all: Vec<_> = std::mem::take(&mut self.waiting).into_iter().collect();
        all.sort_unstable_by_key(|(_, key)| *key);
        self.waiting = all.split_off(count.min(all.len())).into_iter().collect();
        for part in all.chunks(PAGE_COPIES) {
            let remove = |(_, key): &(i64, i64)| KeylessChange::Remove(self.table, *key);
            let removals: Vec<_> = part.iter().map(remove).collect();
            keyless::change(connection, &removals).await?;
        }
        Ok(())
    }
}
