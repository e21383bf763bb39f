//! The beginning and end of this node's leadership, and proofs that it still leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Instant;
use pyql_types::id::{Index, Term};

use super::Log;
use super::leadership::FencedTerm;

/// The time limit for a proof of leadership.
const PROOF_LIMIT: Duration = Duration::from_secs(1);

/// The time limit for another node to be elected when this one hands over.
const HAND_OVER_MAX: Duration = Duration::from_secs(5);

impl Log {
    /// Returns a handle whose proposals are fenced by the entry at `fencing_index`. They have no
    /// effect after a later fencing entry, so a leader that was deposed and re-elected cannot
    /// complete its old transactions.
    pub fn under(&self, fencing_index: Index) -> Log {
        // Raft elects only nodes that have all committed entries.
        let is_alone = self
            .raft
            .metrics()
            .borrow()
            .membership_config
            .nodes()
            .count()
            <= 1;
        let end_before = Index(fencing_index.0.saturating_sub(1));
        let since_support = self.hearing.since_support();
        let fenced_term = FencedTerm {
            fencing_index,
            term: self.term(),
            isolations: self.isolation().borrow().count,
            has_failed: AtomicBool::new(false),
            earlier_proofs_end: (!is_alone).then(|| self.runtime.now() - since_support),
        };
        Log {
            fenced_term: Some(Arc::new(fenced_term)),
            found_end: if is_alone { self.found_end } else { end_before },
            ..self.clone()
        }
    }

    /// The index that was passed to [`Log::under`].
    pub fn fencing_index(&self) -> Option<Index> {
        self.fenced_term.as_ref().map(|it| it.fencing_index)
    }

    /// The term in which [`Log::under`] was called. Unlike [`Log::term`], it does not change when
    /// another node is elected, so it is the term for calls to replicas.
    pub fn own_term(&self) -> Term {
        self.fenced_term
            .as_ref()
            .map_or_else(|| self.term(), |fenced_term| fenced_term.term)
    }

    /// A time after which no earlier leader has proven its leadership; `None` if there are no
    /// other nodes.
    ///
    /// A proof needs a majority, and so one of the nodes that have elected this one. Each of
    /// them has told with its vote when it last supported a leader.
    pub fn earlier_proofs_end(&self) -> Option<Instant> {
        #[cfg(any(test, feature = "testing"))]
        if pyql_base::runtime::Rule::EarlierProofs.is_off() {
            return Some(self.runtime.now() - Duration::from_secs(3600));
        }
        self.fenced_term.as_ref()?.earlier_proofs_end
    }

    /// Fails with 57P03 if this node is known to have lost the leadership under which this handle
    /// proposes.
    pub fn check_leading(&self) -> Result<()> {
        self.hearing.check_resigned()?;
        let isolation = self.isolation().borrow().clone();
        let now = self.leadership();
        isolation.check()?;
        let lasts = |it: &Arc<FencedTerm>| {
            now.leads
                && (it.term, it.isolations) == (now.term, isolation.count)
                && !it.has_failed.load(Ordering::Acquire)
        };
        if self.fenced_term.as_ref().is_none_or(lasts) {
            Ok(())
        } else {
            Err(Error::unavailable("this node no longer leads"))
        }
    }

    /// Ends the fenced term after a failed proposal, which may precede the news of another leader.
    pub(super) fn end_fenced_term(&self) {
        if let Some(fenced_term) = &self.fenced_term {
            fenced_term.has_failed.store(true, Ordering::Release);
        }
    }

    /// Confirms with a majority that this node is the leader. Returns a time at which it was; it
    /// has applied all entries that were committed by then.
    pub async fn prove_leadership(&self) -> Result<Instant> {
        self.check_leading()?;
        let asked = self.runtime.now();
        self.hearing.note_support(Duration::ZERO);
        self.ask_majority().await.map(|()| asked)
    }

    /// Fails unless a majority accepts this node as the leader. No lease may depend on the result,
    /// since [`Log::earlier_proofs_end`] does not cover it.
    pub(super) fn ask_majority(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let answer = tokio::select! {
                biased;
                answer = self.runtime.timeout(PROOF_LIMIT, self.raft.ensure_linearizable()) => answer,
                error = self.cut_off() => return Err(error),
            };
            match answer {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "leadership was not confirmed");
                    Err(Error::unavailable(
                        "no majority of the nodes confirms that this one leads",
                    ))
                }
                Err(_) => Err(Error::unavailable("no majority of the nodes responds")),
            }
        })
    }

    /// Keeps this node from being elected, because it is about to stop.
    pub fn retire(&self) {
        self.hearing.retire();
    }

    /// Whether the other voters that answer are a majority.
    pub fn is_dispensable(&self) -> bool {
        let voters = self.voters();
        let others = voters
            .keys()
            .filter(|it| **it != self.node() && !self.is_quiet(**it));
        others.count() > voters.len() / 2
    }

    /// Whether the disk of this node is full, and the others could accept writes without it.
    pub fn is_unable_to_write(&self) -> bool {
        self.hearing.has_full_disk() && self.has_majority_with_space(&self.contacts.full_disks())
    }

    /// Fails with 53100 if every majority includes a node with a full disk. Writes would exhaust
    /// the reserves of these nodes, which would then stop, and reads would fail too.
    pub(super) fn check_other_disks(&self) -> Result<()> {
        let full = self.contacts.full_disks();
        if full.is_empty()
            || self.has_majority_with_space(&full)
            || !self.has_majority_with_space(&[])
        {
            return Ok(());
        }
        Err(Error::new(
            SqlState::DISK_FULL,
            format!("the disks of the nodes {full:?} are full"),
        )
        .hint("Nothing was written. Writes are accepted again when there is free space."))
    }

    fn has_majority_with_space(&self, full: &[u64]) -> bool {
        let voters = self.voters();
        let missing = self.missing();
        let able = voters.keys().filter(|it| {
            if **it == self.node() {
                !self.hearing.has_full_disk()
            } else {
                !full.contains(&it.0) && !missing.contains_key(it)
            }
        });
        able.count() > voters.len() / 2
    }

    /// Lets another node be elected, if there are others. Until then, or until
    /// [`HAND_OVER_MAX`] has passed, this node accepts no commands.
    pub async fn hand_over(&self) {
        if !self.is_leader() || self.voters().len() < 2 {
            return;
        }
        let mut leadership = self.watch_leadership();
        let term = self.term();
        self.hearing.resign(true);
        let _resigned = Resigned(self);
        self.raft.runtime_config().heartbeat(false);
        let replaced = leadership.wait_for(|now| !now.leads || now.term != term);
        tokio::select! {
            biased;
            _ = replaced => {}
            _ = self.cut_off() => {}
            () = self.runtime.sleep(HAND_OVER_MAX) => tracing::warn!("no other node was elected"),
        }
    }
}

/// Withdraws the node's resignation when dropped, so that it may lead again.
struct Resigned<'a>(&'a Log);

impl Drop for Resigned<'_> {
    fn drop(&mut self) {
        self.0.hearing.resign(false);
    }
}
