//! The snapshot that all parts of a statement read, and the changes that the
//! statement has made since.
//!
//! It is used for statements with a data-modifying WITH (`compound`), and for
//! subqueries in RETURNING and in ON CONFLICT DO UPDATE.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{Overlay, ReadLevel};
use pyql_plan::constraints::Rules;
use pyql_replication::transaction::{HeldSnapshot, OpenTransaction, SnapshotCloser};
use pyql_transaction::error::StatementError;
use pyql_types::id::TableId;
use pyql_types::{Row, encode};
use tokio_util::sync::CancellationToken;

use crate::snapshots;

/// The snapshot of a statement, and the changes that the statement has made
/// since.
pub(crate) struct StatementSnapshot {
    held: HeldSnapshot,
    _closer: Option<SnapshotCloser>,
    overlay: Arc<Overlay>,
    /// The previous keys of rows that the statement changed or deleted.
    changed: HashSet<(TableId, u128)>,
    /// The keys of rows that the statement wrote.
    made: HashSet<(TableId, u128)>,
    /// Changes of referenced rows, for which foreign-key actions are to run
    /// later.
    postponed: Vec<(Arc<Rules>, Row, Option<Row>)>,
    /// Whether rows have changed since the snapshot, so that the statement must
    /// be evaluated again.
    pub(crate) outdated: bool,
}

fn hash_of(rules: &Rules, row: &Row) -> (TableId, u128) {
    (rules.table.id, encode::row_hash(&rules.key_of(row)).0)
}

impl StatementSnapshot {
    /// Takes the transaction's snapshot if it has one, and otherwise a new one
    /// of the latest committed state.
    pub(super) async fn take(
        transaction: &mut OpenTransaction,
        schema: &Arc<Schema>,
        tables: &[TableId],
        cancel: &CancellationToken,
    ) -> Result<StatementSnapshot, StatementError> {
        let (held, closer) = match snapshots::snapshot_of(transaction, schema, cancel).await? {
            Some(held) => (held, None),
            None => {
                let version = transaction.read_version(schema, tables)?;
                let level = ReadLevel::Evaluate(transaction.cluster.replicas.evaluation_index());
                let wanted = snapshots::WantedSnapshot::new(transaction, level, version);
                let held = wanted.hold(None, cancel).await?;
                let closer = SnapshotCloser::new(&transaction.cluster, &held);
                (held, Some(closer))
            }
        };
        Ok(StatementSnapshot {
            held,
            _closer: closer,
            overlay: transaction.write_set_mut().overlay()?.unwrap_or_default(),
            changed: HashSet::new(),
            made: HashSet::new(),
            postponed: Vec::new(),
            outdated: false,
        })
    }

    /// Returns what a read request needs to read this snapshot.
    pub(crate) fn view(&self) -> (ReadLevel, HeldSnapshot, Arc<Overlay>) {
        let level = ReadLevel::Evaluate(self.held.index);
        (level, self.held.clone(), self.overlay.clone())
    }

    /// Whether the statement itself has changed this row.
    pub(crate) fn has_changed(&self, rules: &Rules, row: &Row) -> bool {
        self.changed.contains(&hash_of(rules, row))
    }

    /// Whether the statement itself has written this row.
    pub(crate) fn has_made(&self, rules: &Rules, row: &Row) -> bool {
        self.made.contains(&hash_of(rules, row))
    }

    pub(crate) fn note_made(&mut self, rules: &Rules, row: &Row) {
        self.made.insert(hash_of(rules, row));
    }

    /// Records changed rows, and postpones their foreign-key actions.
    pub(crate) fn note_changed(&mut self, rules: &Arc<Rules>, changes: &[(Row, Option<Row>)]) {
        for (old, new) in changes {
            self.changed.insert(hash_of(rules, old));
            if let Some(new) = new {
                self.note_made(rules, new);
            }
            if !rules.children.is_empty() {
                let change = (rules.clone(), old.clone(), new.clone());
                self.postponed.push(change);
            }
        }
    }

    pub(crate) fn take_postponed(&mut self) -> Vec<(Arc<Rules>, Row, Option<Row>)> {
        std::mem::take(&mut self.postponed)
    }

    pub(super) fn give(&mut self, table: TableId, rows: Vec<Row>) {
        let overlay = Arc::make_mut(&mut self.overlay);
        overlay.memory_tables.insert(table, Arc::new(rows));
    }
}
