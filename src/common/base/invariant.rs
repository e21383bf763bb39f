//! Checks of invariants that also run in release builds.
//!
//! A panic would end whichever task happens to run the check, and nobody would be told. So
//! [`invariant!`](crate::invariant!) returns an error, with which the caller stops only the member,
//! replica, move or archive job concerned. The violation is also logged, and recorded for the
//! metrics and for `pyql doctor` until the process ends.

use std::fmt;
use std::panic::Location;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::Error;

static VIOLATIONS: Mutex<Option<Violations>> = Mutex::new(None);

/// Checks a condition that only a bug can make false, and returns `Result<(), Violation>`.
///
/// The other arguments are those of `format!`, and are evaluated only for a violation. They say
/// what has happened, and must not contain rows or secrets.
#[macro_export]
macro_rules! invariant {
    ($holds:expr, $($message:tt)+) => {
        if $holds {
            Ok(())
        } else {
            Err($crate::invariant::Violation::report(format!($($message)+)))
        }
    };
}

/// A violated invariant that has been reported. It converts to `internal_error` (XX000).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(String);

/// The violations since the start of a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Violations {
    /// How many checks have failed.
    pub count: u64,
    /// The message of the first violation, since later violations may only be its consequences.
    pub first: String,
}

impl Violation {
    /// Logs and records a violation at the caller's place in the source.
    #[cold]
    #[track_caller]
    pub fn report(message: String) -> Violation {
        let place = Location::caller();
        let text = format!("invariant violated at {place}: {message}");
        tracing::error!("{text}");
        #[cfg(debug_assertions)]
        crate::runtime::scheduler::note_violation(place);
        let first = text.clone();
        VIOLATIONS
            .lock()
            .get_or_insert(Violations { count: 0, first })
            .count += 1;
        Violation(text)
    }
}

/// The violations in this process; `None` if all checks have passed.
pub fn violations() -> Option<Violations> {
    VIOLATIONS.lock().clone()
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

impl From<Violation> for Error {
    fn from(violation: Violation) -> Error {
        Error::internal(violation.0)
    }
}

impl From<Violation> for String {
    fn from(violation: Violation) -> String {
        violation.0
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn violations_are_counted_and_the_first_is_kept() {
        let check = |index: u64| invariant!(index > 7, "entry {index} follows entry 7");
        assert!(check(8).is_ok() && super::violations().is_none());
        assert!(check(5).is_err() && check(6).is_err());
        let found = super::violations().unwrap();
        assert_eq!(found.count, 2);
        assert!(found.first.ends_with("entry 5 follows entry 7"));
    }
}
