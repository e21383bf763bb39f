//! Reservations for the memory that sessions hold between statements: fetched rows, parameters,
//! prepared statements and the written rows of open transactions.
//!
//! Each reservation is small enough for one session, but many sessions could together
//! use all memory. Therefore the whole node has a limit, of which one user may use
//! a part.

use std::sync::Arc;

use super::{Limits, NodeLimits, out_of_memory};
use crate::error::Result;

/// All reservations together are limited to the memory of the process divided by this number.
const RESERVED_PART: usize = 2;

/// One user's reservations are limited to the limit for all users divided by this number.
const USER_PART: usize = 2;

/// A session tells the node about its memory when it has changed by this many
/// bytes, so that small changes need no common lock.
const STEP: usize = 64 << 10;

/// Accounts for memory that a session holds between statements. It counts towards the limits
/// until it is dropped.
pub struct Reservation {
    limits: Arc<Limits>,
    bytes: usize,
}

impl Reservation {
    /// Creates a reservation of zero bytes.
    pub fn new(limits: &Arc<Limits>) -> Reservation {
        Reservation {
            limits: limits.clone(),
            bytes: 0,
        }
    }

    /// Sets the reserved size. Fails with 53200 if it has grown beyond a limit; the new size
    /// still counts until the caller drops the reservation.
    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes == before {
            return Ok(());
        }
        let Some(node) = self.limits.node.as_ref() else {
            return Ok(());
        };
        let mut session = self.limits.reserved.lock();
        session.bytes = session.bytes - before + bytes;
        let must_return = session.bytes == 0 && session.counted > 0;
        if session.bytes.abs_diff(session.counted) < STEP && !must_return {
            return Ok(());
        }
        let counted = session.counted;
        let bytes_now = session.bytes;
        session.counted = bytes_now;
        let fits = node.count_reserved(&self.limits.user.key, counted, bytes_now);
        if fits || bytes <= before {
            Ok(())
        } else {
            Err(out_of_memory(
                "Cursors, transactions, prepared statements and variables keep too much memory."
                    .to_owned(),
                "Close those that are no longer needed.",
            ))
        }
    }

    /// Releases all reserved bytes.
    pub fn clear(&mut self) {
        // Shrinking never fails.
        let _ = self.resize(0);
    }
}

impl NodeLimits {
    /// Changes a session's total from `before` to `now` bytes. Returns whether all
    /// sessions together are within their limits.
    fn count_reserved(&self, user: &Arc<str>, before: usize, now: usize) -> bool {
        let mut sums = self.reserved.lock();
        sums.all = sums.all - before + now;
        let own = sums.by_user.entry(user.clone()).or_default();
        *own = *own - before + now;
        let own = *own;
        if own == 0 {
            sums.by_user.remove(user);
        }
        let most = self.process_bytes / RESERVED_PART;
        sums.all <= most && own <= most / USER_PART
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::limits::QuotaUser;

    fn session(node: &Arc<NodeLimits>, user: &str) -> Arc<Limits> {
        let user = QuotaUser {
            key: user.into(),
            is_admin: false,
        };
        Arc::new(Limits::new(node.clone(), || false).of_user(user))
    }

    #[test]
    fn many_small_pieces_reach_the_limit() {
        let node = Arc::new(NodeLimits::new(Some(40 << 20), Path::new("/")));
        let keep = |limits: &Arc<Limits>| {
            let mut reservation = Reservation::new(limits);
            reservation.resize(1 << 10).map(|()| reservation)
        };
        let fill = |user: &str| {
            let sessions: Vec<_> = (0..8).map(|_| session(&node, user)).collect();
            let reservations = sessions.iter().cycle().map(keep);
            reservations.map_while(Result::ok).collect::<Vec<_>>()
        };
        let of_ann = fill("ann");
        // Sessions report their memory in steps.
        let is_half = |reservations: usize| (9_500..11_000).contains(&reservations);
        assert!(is_half(of_ann.len()), "a user gets half of 20 MiB");
        let of_bob = fill("bob");
        assert!(is_half(of_bob.len()));
        assert!(fill("cid").len() < 1 << 10, "all is taken");
        drop(of_ann);
        assert!(is_half(fill("cid").len()));
        drop(of_bob);
        assert_eq!(node.reserved.lock().all, 0);
        assert!(node.reserved.lock().by_user.is_empty());
    }
}
