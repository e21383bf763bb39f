//! Saves the round trip that reads rows, by assuming what it would return.
//!
//! A writer assumes the [findings](crate::findings) of another replica, or that new rows have new keys.
//! The server checks each assumption in the round trip that writes and commits. If one is wrong, the
//! transaction fails, and the delivery is repeated with real searches.

use std::sync::Arc;

use pyql_catalog::schema::Schema;
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_types::Row;
use pyql_types::id::{Index, Term};
use pyql_types::write::{Outcome, Write};

use super::refusal::single_groups;
use super::{Announce, OpenDelivery, State, Writer, is_refusal};
use crate::connection::TableSearch;
use crate::findings::{Finding, Findings};
use crate::groups::groups;

/// The number of deliveries that assume nothing after a failure, which has cost two round trips.
const PAUSE_DELIVERIES: u32 = 32;

/// The maximum number of new rows whose keys are assumed to be new. A failure wastes more with more rows.
const NEW_ROWS_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Assumptions {
    /// `None` until the database belongs to a data cluster.
    findings: Option<Arc<Findings>>,
    /// What the next searches are expected to return.
    expected: Expected,
    /// The finding for the entries that are being decided, if another writer may use it.
    recording: Option<Finding>,
    /// Whether the open transaction has assumed rows.
    has_assumed: bool,
    /// The number of deliveries that remain to be applied without assumptions.
    pause: u32,
    /// Whether another writer has had findings for the last entries, and so goes first.
    pub(super) follows: bool,
}

#[derive(Default)]
enum Expected {
    #[default]
    Unknown,
    NoRows,
    /// The results of a finding, after this number of them.
    Found(Arc<Finding>, usize),
}

impl Assumptions {
    /// Called when a transaction begins.
    pub(super) fn begin(&mut self) {
        self.expected = Expected::Unknown;
        self.recording = None;
        self.has_assumed = false;
    }

    /// Called when a transaction has failed, perhaps because of its assumptions.
    pub(super) fn pause(&mut self) {
        self.pause = PAUSE_DELIVERIES;
    }

    /// Offers the findings of a committed transaction to the other writers.
    pub(super) fn share(&self, found: Vec<Finding>) {
        if let Some(findings) = &self.findings {
            found.into_iter().for_each(|finding| findings.add(finding));
        }
    }
}

impl Writer {
    /// Like [`Writer::deliver`], and repeats the transaction if an assumption may have made it fail.
    pub(super) async fn deliver_or_repeat(
        &mut self,
        end: (Term, Index),
        entries: &[ApplyEntry<'_>],
        announce: Announce<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        let done = self.deliver(end, entries, announce).await;
        let assumptions = &mut self.assumptions;
        let has_assumed = std::mem::take(&mut assumptions.has_assumed);
        let (Err(error), true) = (&done, has_assumed) else {
            assumptions.pause = assumptions.pause.saturating_sub(1);
            return done;
        };

        // A lock says nothing about the rows.
        if !matches!(error, StorageError::Locked { .. }) {
            assumptions.pause();
        }
        // Only the server's own error proves that nothing was committed.
        if !is_refusal(error) || self.session.roll_back().await.is_err() {
            return done;
        }
        tracing::debug!(%error, "a delivery is repeated without assumptions");
        self.partial.clear()?;
        Box::pin(self.deliver(end, entries, announce)).await
    }

    /// Applies entries in the open transaction, in the same groups as a writer that has gone first.
    pub(super) async fn decide_entries(
        &mut self,
        mut entries: &[ApplyEntry<'_>],
        run: &mut OpenDelivery,
    ) -> Result<(), StorageError> {
        // A plain rollback would not undo the end of a loss in the session's memory.
        let is_usual = self.state != State::SeekingRefusal && !self.lacks_unlogged();
        let assumptions = &mut self.assumptions;
        if assumptions.findings.is_none() {
            assumptions.findings = self.cluster.map(Findings::of);
        }
        let may_assume = is_usual && assumptions.pause == 0;
        let findings = assumptions.findings.as_ref();
        let shared = findings.filter(|findings| findings.is_shared());

        if may_assume && let Some(parts) = shared.and_then(|all| all.cover(entries)) {
            for finding in parts {
                let (part, rest) = entries.split_at(finding.entries);
                entries = rest;
                self.assumptions.expected = Expected::Found(finding, 0);
                self.decide_groups(groups(part, self.pace.changes()), run)
                    .await?;
            }
        } else if self.state == State::SeekingRefusal {
            self.decide_groups(single_groups(entries), run).await?;
        } else {
            if shared.is_some() {
                assumptions.recording = Finding::begin(entries);
            }
            if may_assume && only_add_rows(entries, &run.schema) {
                assumptions.expected = Expected::NoRows;
            }
            self.decide_groups(groups(entries, self.pace.changes()), run)
                .await?;
            run.findings.extend(self.assumptions.recording.take());
        }
        self.assumptions.expected = Expected::Unknown;
        Ok(())
    }

    /// Notes whether another writer has already applied the entries of a delivery.
    pub(super) fn note_order(&mut self, entries: &[ApplyEntry<'_>]) {
        if Finding::begin(entries).is_some() {
            self.assumptions.follows = self.has_findings(entries);
        }
    }

    /// Whether this writer would assume the rows that another has found for some entries.
    pub(super) fn has_findings(&self, entries: &[ApplyEntry<'_>]) -> bool {
        let findings = self.assumptions.findings.as_ref();
        self.assumptions.pause == 0
            && findings.is_some_and(|findings| findings.cover(entries).is_some())
    }

    /// Returns the rows of each search, which the server either sends now or confirms later.
    pub(super) async fn search_or_assume(
        &mut self,
        all: &[TableSearch<'_>],
    ) -> Result<Vec<Vec<Row>>, StorageError> {
        let expected = match &mut self.assumptions.expected {
            Expected::Unknown => None,
            Expected::NoRows => Some(vec![Vec::new(); all.len()]),
            Expected::Found(finding, done) => {
                finding.rows(std::mem::replace(done, *done + all.len()), all)
            }
        };
        let found = match expected {
            Some(rows) if self.session.assume(all, &rows).await? => {
                self.assumptions.has_assumed = true;
                rows
            }
            _ => {
                self.session
                    .search(all, self.pace.answer_bytes_max())
                    .await?
            }
        };
        let recording = &mut self.assumptions.recording;
        *recording = recording.take().and_then(|own| own.with(all, &found));
        Ok(found)
    }
}

/// Whether entries only insert a few rows that refer to no others. Their searches then find only duplicates.
fn only_add_rows(entries: &[ApplyEntry<'_>], schema: &Schema) -> bool {
    let has_no_parents = |id| {
        schema
            .table(id)
            .is_some_and(|own| own.foreign_keys.is_empty())
    };
    let added = |write: &Write| match write {
        Write::Insert { table, rows } if has_no_parents(*table) => Some(rows.len()),
        Write::Rows { table, changes } if has_no_parents(*table) => {
            let are_new = changes.iter().all(|change| change.before.is_none());
            are_new.then_some(changes.len())
        }
        Write::EndOfStatement => Some(0),
        _ => None,
    };
    let of_entry = |entry: &ApplyEntry<'_>| match entry.content {
        ApplyContent::Transactions {
            transactions,
            chunks: None,
            ..
        } => {
            let writes = transactions.iter().flat_map(|own| &own.writes);
            writes.map(added).sum::<Option<usize>>()
        }
        _ => None,
    };
    let count = entries.iter().map(of_entry).sum::<Option<usize>>();
    count.is_some_and(|count| count <= NEW_ROWS_MAX)
}
