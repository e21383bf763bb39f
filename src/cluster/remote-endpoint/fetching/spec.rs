//! What a query requires of a row cache, and which of these rows the cache lacks.

use std::sync::Arc;

use pyql_base::limits::Limits;
use pyql_endpoint::{ReadLevel, SnapshotId};
use pyql_executor::read::ReadRequest;
use pyql_plan::pushdown::{IndexedJoin, LimitedScan, Pushdown, VALUES_MAX, required_rows};
use pyql_types::Value;
use pyql_types::fetch::{RowFilter, RowRequest};
use pyql_types::id::{Incarnation, SchemaVersion, TableId};

use super::cache::{RowCacheState, SharedRowCache};
use super::limited::GrowingScan;

/// The rows and the consistency that a query requires of the cache.
pub(super) struct FetchSpec<'a> {
    pub(super) incarnation: Incarnation,
    pub(super) level: ReadLevel,
    pub(super) schema: SchemaVersion,
    /// `None` means all rows of all small tables.
    pub(super) rows: Option<Pushdown>,
    /// The query, for the keys of joined rows and the probes of limited scans.
    pub(super) read: Option<&'a ReadRequest>,
    /// The snapshot from which rows are read, unless it is the newest.
    pub(super) pinned: Option<SnapshotId>,
    pub(super) limits: &'a Arc<Limits>,
}

impl FetchSpec<'_> {
    /// The rows that the query needs and the cache lacks, without joined and limited ones.
    pub(super) fn missing(&self, state: &RowCacheState) -> Vec<RowRequest> {
        let contents = &state.contents;
        let schema = state
            .schema
            .as_ref()
            .filter(|schema| schema.version == self.schema);
        let Some(needed) = &self.rows else {
            let tables = schema.iter().flat_map(|schema| schema.tables.values());
            let unknown = tables.filter(|table| !contents.has_some(table.id));
            let if_small = unknown.map(|table| RowRequest {
                table: table.id,
                rows: RowFilter::With {
                    positions: table.key_positions(),
                    values: Vec::new(),
                },
                or_all: true,
            });
            return if_small.collect();
        };
        let is_stored = |id: TableId| schema.is_none_or(|schema| schema.table(id).is_some());
        let stored = needed.rows.iter().filter(|(id, _)| is_stored(**id));
        let mut missing: Vec<RowRequest> = stored
            .flat_map(|(id, rows)| contents.missing(*id, rows))
            .collect();
        if !missing.is_empty() {
            // If their tables are small, joined rows come with the others.
            let joined = needed.joined.iter();
            let joined =
                joined.filter(|join| is_stored(join.table) && !contents.has_some(join.table));
            missing.extend(joined.map(|joined| RowRequest {
                table: joined.table,
                rows: joined.with(Vec::new()),
                or_all: true,
            }));
        }
        missing
    }

    /// Returns the first joined rows that the cache lacks. It must have all others.
    pub(super) async fn joined_rows(
        &self,
        cache: &Arc<SharedRowCache>,
        state: &RowCacheState,
    ) -> Vec<RowRequest> {
        let Some(read) = self.read else {
            return Vec::new();
        };
        for joined in self.joined() {
            if state.contents.has_all(joined.table) || state.is_unknown(joined.table) {
                continue;
            }
            let read = ReadRequest {
                query: joined.keys.clone(),
                ..read.clone()
            };
            // The main query reports an error.
            let mut keys = cache.query(read, self.schema).await.ok();
            if let Some(keys) = &mut keys {
                keys.retain(|key| !key.iter().any(Value::is_null));
            }
            let rows = match keys {
                Some(keys) if keys.len() <= VALUES_MAX => joined.with(keys),
                _ => RowFilter::All { after: None },
            };
            let missing = state.contents.missing(joined.table, &[rows]);
            if !missing.is_empty() {
                return missing;
            }
        }
        Vec::new()
    }

    pub(super) fn growing_scans(&self) -> Vec<GrowingScan<'_>> {
        let scans = self.limited().iter();
        let scans = scans.filter_map(|scan| Some(GrowingScan::new(scan, self.read?)));
        scans.collect()
    }

    /// The rows that the cache lacks of all that joins and limited scans could ever need.
    pub(super) fn unlimited(&self, state: &RowCacheState) -> Vec<RowRequest> {
        let joined = self.joined().iter();
        let joined = joined.map(|join| (join.table, RowFilter::All { after: None }));
        let limited = self.limited().iter();
        let limited = limited.map(|limited| (limited.table, limited.first.unlimited()));
        let stored = joined
            .chain(limited)
            .filter(|entry| !state.is_unknown(entry.0));
        let mut missing = Vec::new();
        for request in stored.flat_map(|(table, rows)| state.contents.missing(table, &[rows])) {
            if !missing.contains(&request) {
                missing.push(request);
            }
        }
        missing
    }

    /// The tables of which the query needs all rows.
    pub(super) fn whole_tables(&self) -> Vec<TableId> {
        let tables = self.rows.iter().flat_map(|needed| &needed.rows);
        let whole = tables.filter(|(_, rows)| rows.contains(&RowFilter::All { after: None }));
        whole.map(|(table, _)| *table).collect()
    }

    fn limited(&self) -> &[LimitedScan] {
        self.rows.as_ref().map_or(&[], |rows| &rows.limited)
    }

    fn joined(&self) -> &[IndexedJoin] {
        self.rows.as_ref().map_or(&[], |rows| &rows.joined)
    }
}

/// The rows that a query needs of the tables that the replica has.
pub(super) fn stored_rows(read: &ReadRequest) -> Pushdown {
    let overlay = read.overlay.as_ref();
    let is_hidden = |id: TableId| overlay.and_then(|overlay| overlay.table(id)) == Some(true);
    let mut needed = required_rows(&read.query, &read.parameters, &read.context);
    needed.rows.retain(|id, _| !is_hidden(*id));
    needed.limited.retain(|scan| !is_hidden(scan.table));
    needed.joined.retain(|joined| !is_hidden(joined.table));
    needed
}
