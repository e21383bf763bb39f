//! Refuses the writes of clients while a restore replaces the contents, since it would undo them.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;

/// The restores in place that run on the leader of a data cluster. They end with its term.
#[derive(Default)]
pub struct Restores(Mutex<Vec<Weak<Mutex<Stop>>>>);

/// Keeps the writes of clients out until it is dropped or expires, so that a restore whose client
/// has gone causes no outage.
pub struct WriteStop(Arc<Mutex<Stop>>);

struct Stop {
    until: Instant,
    /// Whether a client has written all the same.
    is_passed: bool,
}

impl Restores {
    /// Refuses writes until a time.
    pub fn stop_writes(&self, until: Instant) -> WriteStop {
        let stop = Arc::new(Mutex::new(Stop {
            until,
            is_passed: false,
        }));
        let mut stops = self.0.lock();
        stops.retain(|earlier| earlier.strong_count() > 0);
        stops.push(Arc::downgrade(&stop));
        WriteStop(stop)
    }

    /// Lets a client's write pass, or fails with 25006. A restore waits for the locks of prepared
    /// transactions, so these can always end.
    pub(crate) fn admit(&self, now: Instant, was_prepared: bool) -> Result<()> {
        let all = self.0.lock();
        let stops = || all.iter().filter_map(Weak::upgrade);
        if !was_prepared && stops().any(|stop| stop.lock().until >= now) {
            let message = "this database is read-only while it is restored";
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message)
                .hint("The restore would undo the write. Try again when it has ended."));
        }
        for stop in stops() {
            stop.lock().is_passed = true;
        }
        Ok(())
    }
}

impl WriteStop {
    /// Moves the time at which it expires.
    pub fn extend(&self, until: Instant) {
        self.0.lock().until = until;
    }

    /// Whether a client has written since it began.
    pub fn is_passed(&self) -> bool {
        self.0.lock().is_passed
    }
}
