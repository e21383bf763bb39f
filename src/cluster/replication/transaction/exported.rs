//! Snapshots that `pg_export_snapshot` has offered to the other transactions of a data cluster.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};

use super::{HeldSnapshot, OpenTransaction, Snapshot};

/// The maximum number of snapshots that one transaction exports.
const EXPORTS_MAX: usize = 16;

/// The exported snapshots of a data cluster by name. Each ends with its transaction.
#[derive(Default)]
pub(crate) struct ExportedSnapshots(Mutex<HashMap<String, Weak<Snapshot>>>);

impl Snapshot {
    fn shared(&self) -> Snapshot {
        let locks = &self.closer.cluster.locks;
        Snapshot {
            held: self.held.clone(),
            schema: self.schema.clone(),
            watch: self
                .watch
                .as_ref()
                .map(|watch| locks.watch_from(watch.index())),
            closer: self.closer.clone(),
        }
    }
}

impl OpenTransaction {
    /// Exports the open snapshot of `other`, or else of this transaction, until this one ends.
    pub fn export_snapshot(&mut self, name: String, other: Option<&OpenTransaction>) -> Result<()> {
        if self.exported.len() >= EXPORTS_MAX {
            let message = format!("a transaction can export at most {EXPORTS_MAX} snapshots");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let open = other.unwrap_or(self).snapshot.as_ref();
        let shared = Arc::new(
            open.ok_or_else(|| Error::internal("no snapshot to export"))?
                .shared(),
        );
        let mut all = self.cluster.exported.0.lock();
        all.retain(|_, snapshot| snapshot.strong_count() > 0);
        all.insert(name, Arc::downgrade(&shared));
        self.exported.push(shared);
        Ok(())
    }

    /// Makes the transaction read an exported snapshot. Fails with 42704 if there is none.
    pub fn import_snapshot(&mut self, name: &str) -> Result<()> {
        let found = self
            .cluster
            .exported
            .0
            .lock()
            .get(name)
            .and_then(Weak::upgrade);
        let found = found.ok_or_else(|| {
            let message = format!("snapshot \"{name}\" does not exist");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })?;
        self.snapshot = Some(found.shared());
        Ok(())
    }

    /// Continues on another snapshot that has the same rows.
    pub fn replace_snapshot(&mut self, held: HeldSnapshot) {
        if let Some(old) = self.snapshot.take() {
            self.keep_snapshot(held, old.schema, old.watch);
        }
    }
}
