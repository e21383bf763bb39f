//! The positions at which the sequences of a released database continue.
//!
//! Rows do not show which numbers were used, since they can be deleted. So an external replica stores
//! the sequences that move with each commit, and a release also takes them from the log if it can.

use pyql_catalog::schema::{Schema, Sequence};
use pyql_catalog::{SequenceValue, SequenceValues};

use crate::source::message::Counter;

/// The numbers that a release without the log skips, since clients may have drawn some that no
/// commit has brought to this replica.
const MARGIN: i128 = 1000;

/// The margin is at most this part of the numbers that are left, so that it exhausts no sequence.
/// MySQL's smallest integers have a far smaller range than their sequences.
const MARGIN_SHARE: i128 = 10_000;

/// Combines the positions in the log, if any, with those that a replica has stored. A sequence
/// that is in neither is left out.
pub fn at_release(
    schema: &Schema,
    logged: &SequenceValues,
    stored: &SequenceValues,
) -> SequenceValues {
    let position = |sequence: &Sequence| {
        let value = match (logged.get(&sequence.id), stored.get(&sequence.id)) {
            (Some(logged), Some(stored)) => later(sequence, *logged, *stored),
            (Some(logged), None) => *logged,
            (None, Some(stored)) => with_margin(sequence, *stored),
            (None, None) => return None,
        };
        // A replica that is behind may have older limits.
        let last_value = value.last_value.max(sequence.min).min(sequence.max);
        Some(SequenceValue {
            last_value,
            ..value
        })
    };
    let sequences = schema.sequences.values();
    sequences
        .filter_map(|sequence| Some((sequence.id, position(sequence)?)))
        .collect()
}

/// The position that has used more numbers. That is `newer` for a sequence that wraps around.
pub fn later(sequence: &Sequence, newer: SequenceValue, older: SequenceValue) -> SequenceValue {
    if !sequence.cycle && Counter::is_ahead(sequence, older, newer) {
        older
    } else {
        newer
    }
}

fn with_margin(sequence: &Sequence, value: SequenceValue) -> SequenceValue {
    let step = i128::from(sequence.increment);
    let last = i128::from(value.last_value);
    let end = i128::from(if step > 0 { sequence.max } else { sequence.min });
    let left = (end - last).checked_div(step).unwrap_or(0);
    let skipped = (left / MARGIN_SHARE).clamp(0, MARGIN);
    SequenceValue {
        last_value: i64::try_from(last + skipped * step).unwrap_or(value.last_value),
        ..value
    }
}

#[cfg(test)]
mod tests {
    use pyql_catalog::schema::Namespace;
    use pyql_types::Type;
    use pyql_types::id::ObjectId;

    use super::*;

    #[test]
    fn margin_follows_the_increment_and_exhausts_no_sequence() {
        let after = |increment, min, max, last_value| {
            let sequence = Sequence {
                id: ObjectId(1),
                namespace: Namespace::Public,
                name: "s".to_owned(),
                ty: Type::Int8,
                start: min,
                increment,
                min,
                max,
                cycle: false,
                owner: None,
                hidden: false,
            };
            let value = SequenceValue {
                last_value,
                is_called: true,
            };
            with_margin(&sequence, value).last_value
        };
        assert_eq!(after(5, 1, i64::MAX, 6), 5006);
        assert_eq!(after(-1, i64::MIN, -1, -7), -1007);
        assert_eq!(after(1, 1, 32767, 100), 103);
        assert_eq!(after(1, 1, i64::MAX, i64::MAX), i64::MAX);
    }
}
