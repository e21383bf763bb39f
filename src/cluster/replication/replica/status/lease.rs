//! The leader's record of one replica's [lease](crate::replica::lease).

use pyql_base::runtime::Instant;
use pyql_endpoint::Stamp;
use pyql_types::id::Index;

/// What a replica has asked for, and what it was granted.
#[derive(Clone, Copy, Debug, Default)]
pub struct GrantedLease {
    request: Option<Stamp>,
    granted_at: Option<Instant>,
    /// The number of live [`WithheldLease`](crate::replica::WithheldLease)s.
    withheld: u32,
    exit: Option<Exit>,
    log_at_grant: Index,
    read_at: Option<Instant>,
}

/// The lease of a replica that is being taken out of sync. Until that is done, it may still answer reads.
#[derive(Clone, Copy, Debug)]
enum Exit {
    /// The lease may still be valid, for an unknown time.
    Held,
    /// The lease has expired from this time on.
    Until(Instant),
}

impl GrantedLease {
    /// Forgets all but those who withhold the lease, since each of them will end that.
    pub(super) fn anew(&self) -> GrantedLease {
        GrantedLease {
            withheld: self.withheld,
            ..GrantedLease::default()
        }
    }

    /// The time at which the last lease was granted.
    pub fn granted_at(&self) -> Option<Instant> {
        self.granted_at
    }

    /// How far this node had applied the log when it granted the last lease that the replica has
    /// received.
    pub(crate) fn log_at_grant(&self) -> Index {
        self.log_at_grant
    }

    /// When the replica last reported that a strong read had needed its lease.
    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.read_at
    }

    /// Whether the replica has asked for a lease.
    pub(crate) fn is_requested(&self) -> bool {
        self.request.is_some()
    }

    /// Records the replica's latest request.
    pub(crate) fn note_request(&mut self, request: Stamp) {
        self.request = Some(request);
    }

    /// Forgets a request that is too old to be answered.
    pub(crate) fn forget_request(&mut self) {
        self.request = None;
    }

    /// Grants a lease, and returns the request from which it counts. `None` if there is no request,
    /// the lease is withheld, or the replica is being taken out.
    pub(crate) fn grant(&mut self, now: Instant) -> Option<Stamp> {
        if self.is_ending() || self.withheld > 0 {
            return None;
        }
        let request = self.request?;
        self.granted_at = Some(now);
        Some(request)
    }

    /// Records that the replica has received a lease which names this entry.
    pub(crate) fn note_received(&mut self, log: Index) {
        self.log_at_grant = log;
    }

    /// Records that a strong read has needed the lease.
    pub(crate) fn note_read(&mut self, now: Instant) {
        self.read_at = Some(now);
    }

    /// Grants no lease until each such call is followed by [`Self::stop_withholding`].
    pub(crate) fn withhold(&mut self) {
        self.withheld += 1;
    }

    /// See [`Self::withhold`].
    pub(crate) fn stop_withholding(&mut self) {
        self.withheld -= 1;
    }

    /// Whether the replica is being taken out of sync.
    pub(crate) fn is_ending(&self) -> bool {
        self.exit.is_some()
    }

    /// Whether a replica that is being taken out may still have its lease; `None` for any other.
    pub(crate) fn outlasts(&self, now: Instant) -> Option<bool> {
        self.exit.map(|exit| match exit {
            Exit::Held => true,
            Exit::Until(expiry) => expiry > now,
        })
    }

    /// Records that the replica is being taken out. Returns `false` if that was known.
    pub(crate) fn begin_exit(&mut self) -> bool {
        let is_first = self.exit.is_none();
        self.exit.get_or_insert(Exit::Held);
        is_first
    }

    /// Records when the last lease of a replica that is being taken out ends.
    pub(crate) fn expire_at(&mut self, expiry: Instant) {
        self.exit = Some(Exit::Until(expiry));
    }

    /// Records that the replica is out and has no lease, or that it stays in sync after all.
    pub(crate) fn end_exit(&mut self) {
        self.exit = None;
    }
}
