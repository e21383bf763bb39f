//! Sends a delivery to a distant mirror while the deliveries before it are still on their way.
//!
//! A transaction that [assumes](super::assumption) all its rows needs no answer before its COMMIT, so
//! the next transaction can follow it on the same connection at once. Each asserts the position that its
//! predecessor stores. If one fails, the server therefore refuses all that follow it.
//!
//! The error is not examined here. The leader repeats the entries, and [`Writer::apply`] meets it again.

use std::collections::VecDeque;
use std::ops::Range;

use futures::future::{BoxFuture, FutureExt, Shared, TryFutureExt};
use pyql_engine::apply::ApplyBatch;
use pyql_engine::position::LogPosition;
use pyql_types::id::Index;
use pyql_types::write::Outcome;

use super::{State, Writer};
use crate::connection::PendingCommit;

/// The server's answer to a commit, with the text of its error.
type Answer = Shared<BoxFuture<'static, Result<(), String>>>;

/// The commits whose answers the writer has not seen, oldest first, each with the positions before and
/// after it. Each has a call of the leader that waits for it, and the agent limits those.
#[derive(Default)]
pub(super) struct Overlap(VecDeque<(Range<LogPosition>, Answer)>);

/// A delivery that the server has been sent.
pub struct SentDelivery {
    /// The outcomes, if the commit succeeds.
    pub outcomes: Vec<Outcome>,
    /// The position after that commit.
    pub position: LogPosition,
    /// The caller must await it, and then call [`Writer::await_answers_upto`]. `None` if the transaction has
    /// needed several round trips after all, and is committed.
    pub answer: Option<Answer>,
}

impl Overlap {
    /// The position before the outstanding commits; `None` if there are none.
    pub(super) fn confirmed(&self) -> Option<LogPosition> {
        self.0.front().map(|(positions, _)| positions.start)
    }

    pub(super) fn push(&mut self, positions: Range<LogPosition>, pending: PendingCommit) {
        let answer = pending.map_err(|error| error.to_string());
        self.0.push_back((positions, answer.boxed().shared()));
    }
}

impl Writer {
    /// Like [`Writer::apply`], but tries not to wait for the server. Returns `None` if the caller must
    /// use `apply` instead.
    pub async fn send(&mut self, batch: &ApplyBatch<'_>) -> Option<SentDelivery> {
        let entries = &batch.entries[..];
        let is_idle = self.state == State::Ready && !self.is_damaged && self.speculation.is_none();
        let is_next = batch.after == self.log_position.applied && batch.is_in_order();
        // Whoever may refuse a transaction has to find out which.
        let may_refuse = self.decides || self.session.may_refuse();
        if !is_idle || !is_next || may_refuse || entries.is_empty() || !self.has_findings(entries) {
            return None;
        }

        self.state = State::Sending;
        let outstanding = self.overlap.0.len();
        let end = (batch.term, batch.upto);
        let sent = self.deliver(end, entries, &mut |_| {}).await;
        let outcomes = sent
            .inspect_err(|error| tracing::debug!(%error, "a delivery is repeated without overlap"))
            .ok()?;
        self.state = State::Ready;

        let answer = self.overlap.0.get(outstanding).map(|own| own.1.clone());
        if answer.is_none() {
            // The server has shown the position after the outstanding commits, so they have succeeded.
            self.overlap.0.clear();
        }
        Some(SentDelivery {
            outcomes,
            position: self.log_position,
            answer,
        })
    }

    /// Waits until the database has no commit on its way.
    pub async fn await_answers(&mut self) {
        self.await_answers_upto(self.log_position.applied).await;
    }

    /// Advances [`Writer::log_position`] over the commits up to an index, as far as they succeed.
    pub async fn await_answers_upto(&mut self, upto: Index) {
        let is_due = |own: &&(Range<LogPosition>, Answer)| own.0.end.applied <= upto;
        while let Some((positions, answer)) = self.overlap.0.front().filter(is_due).cloned() {
            if answer.await.is_ok() {
                self.recent.committed(&positions.end);
                self.overlap.0.pop_front();
                continue;
            }
            // The recovery follows the later commits on the connection, and finds what they have left.
            self.overlap.0.clear();
            self.log_position = positions.start;
            self.state = State::InDoubt;
            self.assumptions.pause();
        }
    }
}
