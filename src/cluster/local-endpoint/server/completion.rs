//! Completes deliveries. While one waits for a distant server, the next may already use the writer.

use std::time::Duration;

use pyql_db_server::writer::{SentDelivery, Writer};
use pyql_endpoint::apply_batch::FailureStreak;
use pyql_endpoint::{Apply, ApplyResult, Fault};
use pyql_types::write::Outcome;
use tokio::sync::MutexGuard;

use super::{ServerEndpoint, ServerWriterState};

/// The interval at which the server is asked how much of its log is on disk.
const DURABLE_PERIOD: Duration = Duration::from_millis(500);

/// The same while a distant mirror is being written. All writes wait for the question's round trip.
const DISTANT_DURABLE_PERIOD: Duration = Duration::from_secs(5);

impl ServerEndpoint {
    /// Whether it is time to ask the server how much of its log is durable.
    pub(super) fn is_due(&self, state: &ServerWriterState) -> bool {
        let now = self.runtime.now();
        let period = match state.overlapped_at {
            Some(last) if now.since(last) < DURABLE_PERIOD => DISTANT_DURABLE_PERIOD,
            _ => DURABLE_PERIOD,
        };
        let asked = state.durable_asked;
        asked.is_none_or(|asked| now.since(asked) >= period)
    }

    /// Completes a delivery that is committed.
    pub(super) async fn result_of(
        &self,
        state: &mut ServerWriterState,
        request: &Apply,
        outcomes: Vec<Outcome>,
    ) -> Result<ApplyResult, Fault> {
        // A later connection must find at least this position, or the server has lost commits.
        state.failures = FailureStreak::default();
        state.reached = state.writer.as_ref().map(Writer::log_position);
        let position = self.position_in(state).await?;
        self.gate.applied_to(position.applied);
        self.gate.stable_at(request.stable);
        if let Some(grant) = &request.grant {
            self.gate.take_grant(grant, position.applied);
        }
        Ok(ApplyResult {
            readers: None,
            retained_bytes: 0,
            position,
            outcomes,
            asks: self.gate.now(),
            is_unread: self.gate.take_unread(),
            overlaps: false,
        })
    }

    /// Waits for the server's answer to a delivery. After an error, the leader repeats the entries.
    pub(super) async fn finish_sent<'a>(
        &'a self,
        mut state: MutexGuard<'a, ServerWriterState>,
        request: &Apply,
        sent: SentDelivery,
    ) -> Result<ApplyResult, Fault> {
        let Some(answer) = sent.answer else {
            return self.result_of(&mut state, request, sent.outcomes).await;
        };
        drop(state);
        self.ahead_of_readers(answer).await.map_err(Fault::Failed)?;

        // Meanwhile, the connection may have been replaced, and the server may have lost the commit.
        state = self.state.lock().await;
        let writer = self.writer(&mut state).await?;
        writer.await_answers_upto(request.upto).await;
        let applied = writer.log_position().applied;
        let incarnation = self.gate.incarnation();
        if incarnation != request.incarnation {
            return Err(Fault::Incarnation(incarnation));
        }
        if applied < request.upto {
            return Err(Fault::Failed("the server has lost a commit".to_owned()));
        }
        state.overlapped_at = Some(self.runtime.now());

        // Later deliveries may be committed too, but the leader must hear their outcomes first.
        let mut result = self.result_of(&mut state, request, sent.outcomes).await?;
        let position = &mut result.position;
        if position.applied > sent.position.applied {
            position.applied = sent.position.applied;
            position.checksum = sent.position.checksum;
            position.schema = sent.position.schema;
            position.durable = position.durable.min(position.applied);
        }
        result.overlaps = true;
        Ok(result)
    }
}
