//! Reads the rows that the leader lacks, and those that have changed, from one snapshot.

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Fault;
use pyql_endpoint::message::{Fetch, Fetched, FetchedSnapshot};
use pyql_engine::StorageError;
use pyql_engine::recent::ChangeHistory;
use pyql_executor::read::ReadFailure;
use pyql_types::fetch::{OutdatedRows, RowFilter, RowRequest};
use pyql_types::id::{Index, TableId};

use super::boundary;
use super::source::SourceSnapshot;

/// If more rows of a table have changed and the leader has only some, it fetches anew
/// those that it needs.
const CHANGES_MAX: usize = 1024;

/// Returns the first answer to a request, and the rows that are left for later ones.
pub(super) async fn first_rows(
    snapshot: &mut dyn SourceSnapshot,
    request: Fetch,
    changes: SnapshotChanges,
) -> Result<(FetchedSnapshot, Vec<RowRequest>), StorageError> {
    let mut wanted = changes.wanted;
    let is_stored = |wanted: &RowRequest| snapshot.schema().table(wanted.table).is_some();
    wanted.extend(request.wanted.into_iter().filter(is_stored));
    let mut widened = snapshot.widen(&mut wanted).await?;
    for search in &mut wanted {
        if matches!(search.rows, RowFilter::Collated { .. })
            && !snapshot.knows_collations(search.table).await?
        {
            search.rows = RowFilter::All { after: None };
            widened.push(search.table);
        }
    }
    let ranges = boundary::resolve(snapshot, &mut wanted).await?;
    let found = snapshot.find(&mut wanted).await?;
    let fetched = FetchedSnapshot {
        applied: snapshot.reached().applied,
        schema: request.is_new.then(|| snapshot.schema().clone()),
        changed: changes.changed,
        outdated: changes.outdated,
        forgotten: changes.forgotten,
        found,
        widened,
        ranges,
        more: None,
    };
    Ok((fetched, wanted))
}

/// Reads many rows, without occupying a thread that serves other calls.
pub(super) async fn run_off_thread<T: Send + 'static>(
    runtime: &Runtime,
    read: impl Future<Output = Result<T, Fault>> + Send + 'static,
) -> Result<T, Fault> {
    let read = runtime.spawn_long("read rows", read).await;
    read.map_err(|_| Fault::Failed("the rows were not read".to_owned()))?
}

/// The answer of a replica that may not return rows.
pub(super) fn refused(failure: ReadFailure) -> Fetched {
    match failure {
        ReadFailure::Schema(version) => Fetched::Schema(version),
        other => Fetched::CannotServe(other.to_string()),
    }
}

/// The changes in a snapshot since the leader last fetched rows.
#[derive(Default)]
pub(super) struct SnapshotChanges {
    /// The last change of each table that was asked for or has changed.
    pub(super) changed: Vec<(TableId, Index)>,
    pub(super) outdated: Vec<OutdatedRows>,
    /// The current versions of the outdated rows.
    pub(super) wanted: Vec<RowRequest>,
    pub(super) forgotten: Vec<TableId>,
}

impl SnapshotChanges {
    pub(super) fn of(
        request: &Fetch,
        schema: &Schema,
        applied: Index,
        recent: &ChangeHistory,
    ) -> SnapshotChanges {
        let mut changes = SnapshotChanges::default();
        // The history may no longer reach back to a pinned snapshot.
        if request.since != applied {
            for table in request.known.iter() {
                let most = if request.partial.contains(table) {
                    CHANGES_MAX
                } else {
                    usize::MAX
                };
                changes.add(*table, most, (request.since, applied), schema, recent);
            }
        }
        let asked = request.wanted.iter().map(|lookup| lookup.table);
        let tables = changes
            .wanted
            .iter()
            .map(|lookup| lookup.table)
            .chain(asked);
        let last = |table| (table, recent.last_change(table).min(applied));
        changes.changed = tables.map(last).collect();
        changes
    }

    /// Adds the changes of a table of which the leader has rows. If there are more than `most`, or
    /// they are unknown, the leader must discard all of the table's rows.
    fn add(
        &mut self,
        table: TableId,
        most: usize,
        (since, applied): (Index, Index),
        schema: &Schema,
        recent: &ChangeHistory,
    ) {
        let touched = recent.since(table, since, applied);
        let definition = schema.table(table);
        let touched = touched.filter(|touched| touched.keys.len() <= most);
        let (Some(touched), Some(definition)) = (touched, definition) else {
            return self.forgotten.push(table);
        };
        if !touched.emptied && touched.keys.is_empty() {
            return;
        }
        self.wanted.push(RowRequest {
            table,
            rows: RowFilter::With {
                positions: definition.key_positions(),
                values: touched.keys.clone(),
            },
            or_all: false,
        });
        self.outdated.push(OutdatedRows {
            table,
            all: touched.emptied,
            keys: touched.keys,
        });
    }
}
