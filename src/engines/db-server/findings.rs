//! The rows that a writer has found for some entries, for the other writers of the same process.
//!
//! Replicas agree, so a mirror will find what its source has found. It can therefore
//! [assume](crate::connection::WriteConnection::assume) those rows instead of asking for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_engine::partial::Search;
use pyql_types::id::{ClusterId, Index, TransactionId};
use pyql_types::{Row, row_bytes};

use crate::connection::TableSearch;

/// The maximum number of findings that are kept for a data cluster, and their size in bytes.
const FINDINGS_MAX: usize = 256;
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The maximum size of one finding in bytes. Beyond it, a round trip costs little beside the rows.
const FINDING_BYTES_MAX: usize = 256 << 10;

/// The maximum number of findings for one delivery. A replica that is further behind is faster if it
/// writes the net changes of all entries.
const PARTS_MAX: usize = 32;

static CLUSTERS: Mutex<BTreeMap<ClusterId, Weak<Findings>>> = Mutex::new(BTreeMap::new());

/// The latest findings for one data cluster, the newest last.
#[derive(Default)]
pub(crate) struct Findings(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    findings: VecDeque<Arc<Finding>>,
    bytes: usize,
}

/// The searches for entries that were decided together, in their order.
pub(crate) struct Finding {
    first: (Index, TransactionId),
    /// The number of entries.
    pub(crate) entries: usize,
    results: Vec<SearchResult>,
    bytes: usize,
}

struct SearchResult {
    search: Search,
    values: Vec<Row>,
    rows: Vec<Row>,
}

/// Identifies the first entry, if it writes rows. An index alone is used again after a restore.
fn first_of(entries: &[ApplyEntry<'_>]) -> Option<(Index, TransactionId)> {
    let entry = entries.first()?;
    match entry.content {
        ApplyContent::Transactions {
            transactions: [first, ..],
            chunks: None,
            ..
        } => Some((entry.index, first.id)),
        _ => None,
    }
}

impl Finding {
    /// Begins the finding for some entries. `None` if they cannot have one.
    pub(crate) fn begin(entries: &[ApplyEntry<'_>]) -> Option<Finding> {
        Some(Finding {
            first: first_of(entries)?,
            entries: entries.len(),
            results: Vec::new(),
            bytes: 0,
        })
    }

    /// Adds the rows of the next searches. `None` if the finding gets too large.
    pub(crate) fn with(mut self, all: &[TableSearch<'_>], found: &[Vec<Row>]) -> Option<Finding> {
        for (request, rows) in all.iter().zip(found) {
            let sizes = request.values.iter().chain(rows).map(|row| row_bytes(row));
            self.bytes += sizes.sum::<usize>();
            if self.bytes > FINDING_BYTES_MAX {
                return None;
            }
            self.results.push(SearchResult {
                search: request.search.clone(),
                values: request.values.to_vec(),
                rows: rows.clone(),
            });
        }
        Some(self)
    }

    /// The rows of each search, if the same searches have followed `done` others.
    pub(crate) fn rows(&self, done: usize, all: &[TableSearch<'_>]) -> Option<Vec<Vec<Row>>> {
        let results = self.results.get(done..done + all.len())?;
        let rows = |(result, request): (&SearchResult, &TableSearch<'_>)| {
            let is_same = result.search == *request.search && result.values == request.values;
            is_same.then(|| result.rows.clone())
        };
        results.iter().zip(all).map(rows).collect()
    }
}

impl Findings {
    /// The findings that the writers of a data cluster share.
    pub(crate) fn of(cluster: ClusterId) -> Arc<Findings> {
        let mut clusters = CLUSTERS.lock();
        clusters.retain(|_, findings| findings.strong_count() > 0);
        let known = clusters.get(&cluster).and_then(Weak::upgrade);
        let findings = known.unwrap_or_default();
        clusters.insert(cluster, Arc::downgrade(&findings));
        findings
    }

    /// Whether the process has another writer for the data cluster.
    pub(crate) fn is_shared(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
    }

    /// Adds a finding, and drops the oldest if there are too many.
    pub(crate) fn add(&self, finding: Finding) {
        let mut kept = self.0.lock();
        kept.bytes += finding.bytes;
        kept.findings.push_back(Arc::new(finding));
        while (kept.findings.len() > FINDINGS_MAX || kept.bytes > KEPT_BYTES_MAX)
            && let Some(oldest) = kept.findings.pop_front()
        {
            kept.bytes -= oldest.bytes;
        }
    }

    /// The findings that together have exactly these entries, in their order.
    pub(crate) fn cover(&self, mut entries: &[ApplyEntry<'_>]) -> Option<Vec<Arc<Finding>>> {
        let kept = self.0.lock();
        let mut parts = Vec::new();
        while !entries.is_empty() && parts.len() < PARTS_MAX {
            let first = first_of(entries)?;
            let fits = |part: &&Arc<Finding>| part.first == first && part.entries <= entries.len();
            let part = kept.findings.iter().rfind(fits)?;
            entries = &entries[part.entries..];
            parts.push(part.clone());
        }
        entries.is_empty().then_some(parts)
    }
}
