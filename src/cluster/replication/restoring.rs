//! Refuses the writes of clients while a restore replaces the contents, since it would undo them.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;

/// The restores in place that run on the leader of a data cluster. They end with its term.
#[derive(Default)]
pub struct Restores(Mutex<Vec<Weak<Mutex<Instant>>>>);

/// Keeps the writes of clients out until it is dropped or expires, so that a restore whose client
/// has gone causes no outage.
pub struct WriteStop(Arc<Mutex<Instant>>);

impl Restores {
    /// Refuses writes until a time.
    pub fn stop_writes(&self, until: Instant) -> WriteStop {
        let stop = WriteStop(Arc::new(Mutex::new(until)));
        let mut stops = self.0.lock();
        stops.retain(|earlier| earlier.strong_count() > 0);
        stops.push(Arc::downgrade(&stop.0));
        stop
    }

    /// Fails with 25006 while writes are stopped.
    pub(crate) fn check(&self, now: Instant) -> Result<()> {
        let stops = self.0.lock();
        let mut ends = stops.iter().filter_map(Weak::upgrade);
        if ends.all(|until| *until.lock() < now) {
            return Ok(());
        }
        let message = "this database is read-only while it is restored";
        Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message)
            .hint("The restore would undo the write. Try again when it has ended."))
    }
}

impl WriteStop {
    /// Moves the time at which it expires.
    pub fn extend(&self, until: Instant) {
        *self.0.lock() = until;
    }
}
