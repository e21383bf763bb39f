//! Reads a data cluster's log entries after a backup, for point-in-time recovery.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::SequenceValue;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_endpoint::Delivery;
use pyql_endpoint::delivery::{DELIVERY_BYTES_MAX, delivery};
use pyql_engine::source::message::accepts_direct_writes;
use pyql_raft::command::{Command, SchemaEntry};
use pyql_raft::{Log, LogEntry, Logs};
use pyql_types::id::{ClusterId, Index, ObjectId, TransactionId};

use super::format::{Head, shown_time};
use super::point_in_time::PointInTime;

/// The log entries between a backup and the time to which it is restored.
pub(super) struct History {
    cluster: ClusterId,
    /// The last entry of the data cluster up to the target time.
    pub(super) end: Index,
    /// The skipped transactions, which the catalog forgets when a data cluster is dropped.
    skipped: BTreeSet<(Index, TransactionId)>,
}

/// Returns the log of the data cluster of which a backup was made, with all acknowledged entries.
/// Fails with 55000 if this node does not have it.
pub(super) async fn source_log(logs: &Logs, head: &Head) -> Result<Arc<Log>> {
    let Some(log) = logs.wake(head.cluster).await else {
        return Err(match logs.node.catalog().cluster(head.cluster) {
            _ if head.group != logs.node.group() => {
                unreachable("the backup was not made from the log of this cluster")
            }
            Some(_) => unreachable(format!(
                "the log of \"{}\" is not on node {}",
                head.name,
                logs.node.id()
            ))
            .hint("Restore under a new name, or move a replica there with pyql.move_replica."),
            None => unreachable(format!(
                "the log of \"{}\" is no longer on node {}",
                head.name,
                logs.node.id()
            ))
            .hint("Nodes that run with --keep-log keep the log of a dropped database."),
        });
    };
    log.catch_up().await.map(|()| log)
}

/// Fails with 55000 unless the log of this group leads from a backup to a point in time. Returns
/// the index after which its entries are needed.
pub(super) fn check_reach(log: &Log, head: &Head, at: i64, now: i64) -> Result<Index> {
    let state = log.state();
    let made = shown_time(head.time);
    // A recovery may have lost the last entries of the epoch before.
    let is_in_log = state
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.epoch)
        .map_or(head.epoch == 0, |epoch| {
            head.epoch == epoch.number
                || head.epoch == epoch.number - 1 && head.index <= epoch.after
        });
    let last_write = state.cluster.as_ref().map(|cluster| cluster.last_write);
    let is_unchanged = last_write.is_some_and(|last_write| last_write <= head.index);
    Err(if at < head.time {
        unreachable(format!("the backup was made at a later time, {made}"))
    } else if at > now {
        unreachable(format!("it is only {} on the leader", shown_time(now)))
    } else if head.group != log.node.group() || !is_in_log || head.index > state.applied {
        unreachable("the backup was not made from the log of this cluster")
    } else if head.lacks_imports {
        unreachable("the backup was made while a source was imported or followed")
    } else if is_unchanged {
        return Ok(state.applied);
    } else if head.index.0 + 1 < log.first_index().0 {
        unreachable(format!(
            "the log does not reach back to the backup of {made}"
        ))
        .detail(format!(
            "The backup ends with entry {}, and the log begins with entry {}.",
            head.index,
            log.first_index()
        ))
        .hint("Nodes that run with --keep-log keep the log for longer.")
    } else {
        return Ok(head.index);
    })
}

impl History {
    pub(super) async fn find(log: &Log, head: &Head, mut at: PointInTime) -> Result<History> {
        let mut history = History {
            cluster: head.cluster,
            end: head.index,
            skipped: BTreeSet::new(),
        };
        let clock = &log.node.clock;
        let mut jumps = clock.jumps();
        if let Some(since) = clock.disputed_since() {
            jumps.add((since, clock.now()));
        }
        at.jump = jumps.around(at.time);
        let mut search = at.search();
        let mut last_write = head.index;
        search.see(last_write, head.time);
        scan(log, head.index, log.state().applied, |entry| {
            if let Some(Command::Skip {
                index, transaction, ..
            }) = entry.command.as_deref()
            {
                history.skipped.insert((*index, *transaction));
            }
            if sequence_values(entry, head.cluster).is_some() {
                last_write = entry.index;
            }
            // Entries that write nothing count too, since their timestamps can reveal a jump.
            if let Some(time) = entry.time {
                search.see(last_write, time);
            }
        })
        .await?;
        history.end = search.finish()?.unwrap_or(head.index);
        Ok(history)
    }

    /// Marks the transactions of an entry that a later entry has skipped.
    pub(super) fn mark_skipped(&self, entry: &mut LogEntry) {
        let is_skipped = |id| self.skipped.contains(&(entry.index, id));
        match entry.command.as_deref() {
            Some(Command::Schema(change)) => entry.reverted |= is_skipped(change.id),
            Some(Command::Batch(batch)) => {
                let ids = batch.transactions.iter().map(|transaction| transaction.id);
                entry.skip.extend(ids.filter(|id| is_skipped(*id)));
            }
            _ => {}
        }
    }

    /// Converts a marked entry to the delivery that a replica applies.
    pub(super) fn delivery(&self, log: &Log, entry: LogEntry) -> Option<Delivery> {
        if let Command::Batch(batch) = entry.command.as_deref()? {
            let mut ids = batch.transactions.iter().map(|transaction| transaction.id);
            // Such a batch may be for another version of the schema.
            if ids.all(|id| entry.skip.contains(&id)) {
                return None;
            }
        }
        delivery(log, self.cluster, entry)
    }
}

/// The next entries after an index, up to `end`; none if that is reached.
pub async fn page(log: &Log, after: Index, end: Index) -> Result<Vec<LogEntry>> {
    if after >= end {
        return Ok(Vec::new());
    }
    let mut entries = log.entries(Index(after.0 + 1), DELIVERY_BYTES_MAX).await?;
    entries.retain(|entry| entry.index <= end);
    if entries.is_empty() {
        Err(Error::internal(format!("the log ends before entry {end}")))
    } else {
        Ok(entries)
    }
}

/// Whether a replica has rows after this entry that the log lacks. No backup can be rolled forward
/// across such an entry, so only a later backup restores the time after it.
///
/// There are two kinds: an entry that accepts direct changes of a source, and an entry of an import
/// that leaves the rows in the source, as under `pyql proxy`. That import hides the tables from its
/// first entry until it is complete, and no backup is taken meanwhile. All other imports write
/// their rows to the log, including those that add tables or sources later.
pub fn has_unlogged_rows(entry: &SchemaEntry) -> bool {
    let imports_in_place = |change: &SchemaChange| match change {
        SchemaChange::Source(Some(source)) => source
            .automatic
            .is_some_and(|options| options.copies_nothing),
        _ => false,
    };
    let later = entry.then.iter().flat_map(|step| &step.changes);
    accepts_direct_writes(&entry.changes) || entry.changes.iter().chain(later).any(imports_in_place)
}

/// Fails with 55000 if a replay has ended while an import hides the tables. The result would be empty,
/// although the source had rows.
pub(super) fn check_not_hidden(schema: &Schema) -> Result<()> {
    if schema.is_hidden() {
        let error = unreachable("the database was importing its source, and lacked its rows");
        return Err(error.hint("Restore to a time after the import."));
    }
    Ok(())
}

/// Visits the entries after an index, up to `end`.
pub(super) async fn scan(
    log: &Log,
    mut after: Index,
    end: Index,
    mut visit: impl FnMut(&LogEntry),
) -> Result<()> {
    while let entries = page(log, after, end).await?
        && let Some(last) = entries.last()
    {
        after = last.index;
        entries.iter().for_each(&mut visit);
    }
    Ok(())
}

/// The sequences that an entry moves; `None` unless it changes this data cluster.
pub(super) fn sequence_values(
    entry: &LogEntry,
    cluster: ClusterId,
) -> Option<&[(ObjectId, SequenceValue)]> {
    match entry.command.as_deref()? {
        Command::Batch(batch) if batch.cluster == cluster => Some(&batch.sequence_values),
        Command::Schema(change) if change.cluster == cluster => Some(&change.sequence_values),
        _ => None,
    }
}

/// Whether a transaction of the entry has no effect.
pub(super) fn has_refusal(entry: &LogEntry) -> bool {
    entry.reverted || !entry.skip.is_empty()
}

fn unreachable(reason: impl std::fmt::Display) -> Error {
    let message = format!("cannot restore to that point in time: {reason}");
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
