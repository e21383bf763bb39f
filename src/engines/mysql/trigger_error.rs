//! The server's message about a trigger that it could not parse, until the writer acts on it.

use std::time::Duration;

use pyql_base::runtime::Instant;

/// The minimum time between two attempts to fix a trigger. Each ends the replica's snapshots.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The last such message of any session.
#[derive(Default)]
pub(super) struct TriggerError {
    message: Option<String>,
    next_attempt: Option<Instant>,
}

impl TriggerError {
    pub(super) fn report(&mut self, message: &str) {
        self.message = Some(message.to_owned());
    }

    /// Takes the message. One that comes too soon is dropped, since each failing write repeats it.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<String> {
        let is_due = self
            .next_attempt
            .is_none_or(|next_attempt| next_attempt <= now);
        let message = self.message.take()?;
        if !is_due {
            return None;
        }
        self.next_attempt = Some(now + ATTEMPT_PAUSE);
        Some(message)
    }
}

/// Whether a message may be about this trigger. The parser may have stopped before the name.
pub(super) fn may_concern(message: &str, trigger: &str) -> bool {
    let named = message.strip_prefix("Trigger ");
    named.is_none_or(|named| named.starts_with(&format!("'{trigger}' ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_concerns_the_trigger_that_it_names_or_else_all() {
        let named = "Trigger 'mine' has an error in its body: 'other'";
        assert!(may_concern(named, "mine"));
        assert!(!may_concern(named, "min") && !may_concern(named, "other"));
        assert!(may_concern("Unknown trigger has an error", "other"));
    }

    #[test]
    fn attempts_have_a_pause_between_them() {
        let mut error = TriggerError::default();
        let start = Instant::current();
        let attempts = [0, 1, 2, 3].map(|halves| {
            error.report("broken");
            error.take_due(start + ATTEMPT_PAUSE / 2 * halves).is_some()
        });
        assert_eq!(attempts, [true, false, true, false]);
    }
}
