//! The temporary tables as one query reads them.
//!
//! A join looks rows up once for each row of its other side. If no index serves these
//! lookups, one is built for the rest of the query.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_types::id::TableId;
use pyql_types::overlay::{FoundRows, Search, TemporaryRows};

use super::table::TemporaryTable;

/// An index is built when lookups have read a table so many times in vain.
const SCANS_BEFORE_INDEX: u64 = 4;

pub(super) type Tables = Arc<BTreeMap<TableId, Arc<TemporaryTable>>>;

/// The numbers of rows that were read in vain, by table and columns of the lookups.
type Misses = BTreeMap<(TableId, Vec<usize>), Arc<AtomicU64>>;

pub(super) struct Snapshot(Mutex<(Tables, Misses)>);

impl Snapshot {
    pub(super) fn of(tables: Tables) -> Snapshot {
        Snapshot(Mutex::new((tables, Misses::new())))
    }
}

impl TemporaryRows for Snapshot {
    fn rows(&self, id: TableId, search: Search) -> Result<FoundRows> {
        let (tables, misses) = &mut *self.0.lock();
        let mut table = tables.get(&id).cloned().ok_or_else(|| missing(id))?;
        let columns: Vec<usize> = search.equal.iter().map(|(place, _)| *place).collect();
        let misses = misses.entry((id, columns.clone())).or_default();
        if misses.load(Ordering::Relaxed) > SCANS_BEFORE_INDEX * table.count {
            table = Arc::new(table.with_index(columns)?);
            Arc::make_mut(tables).insert(id, table.clone());
            misses.store(0, Ordering::Relaxed);
        }
        Ok(table.search(search, Some(misses.clone())))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

pub(super) fn missing(table: TableId) -> Error {
    Error::new(
        SqlState::UNDEFINED_TABLE,
        format!("could not open relation with OID {table}"),
    )
}
