//! Follows the positions of sequences through the log.

use std::cmp::{max_by_key, min_by_key};
use std::collections::BTreeMap;

use pyql_catalog::schema::Schema;
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_engine::sequences::later;
use pyql_types::id::ObjectId;

/// The positions of sequences while log entries are replayed.
///
/// An entry has the restarts of its transactions, also of those that a source then refuses. Only a
/// later entry takes such a restart back, and a replay may end before that entry. So an entry with a
/// refused transaction moves sequences only forwards.
pub struct ReplayedSequences {
    values: SequenceValues,
    /// The lowest and the highest position in entries with refusals, since the last other entry that
    /// moved the sequence. Only the schema at the end says in which direction a sequence counts.
    doubtful: BTreeMap<ObjectId, [SequenceValue; 2]>,
}

impl ReplayedSequences {
    /// Begins with the positions of a backup.
    pub fn new(values: SequenceValues) -> ReplayedSequences {
        ReplayedSequences {
            values,
            doubtful: BTreeMap::new(),
        }
    }

    /// Takes the positions of the next entry. `has_refusal` says that one of its transactions has no effect.
    pub fn advance(&mut self, moved: &[(ObjectId, SequenceValue)], has_refusal: bool) {
        for &(id, position) in moved {
            if has_refusal {
                let [lowest, highest] = self.doubtful.entry(id).or_insert([position; 2]);
                *lowest = min_by_key(*lowest, position, |at| (at.last_value, !at.is_called));
                *highest = max_by_key(*highest, position, |at| (at.last_value, at.is_called));
            } else {
                self.doubtful.remove(&id);
                self.values.insert(id, position);
            }
        }
    }

    /// Returns the positions after the last entry, at which the data cluster has this schema.
    pub fn finish(mut self, schema: &Schema) -> SequenceValues {
        for (id, positions) in self.doubtful {
            if let Some(sequence) = schema.sequences.get(&id) {
                let certain = self.values.get(&id).copied();
                let certain = certain.unwrap_or_else(|| SequenceValue::before_first(sequence));
                let furthest = positions
                    .into_iter()
                    .fold(certain, |older, newer| later(sequence, newer, older));
                self.values.insert(id, furthest);
            }
        }
        self.values
    }
}

#[cfg(test)]
mod tests {
    use pyql_catalog::schema::{Namespace, Sequence};
    use pyql_types::Type;

    use super::*;

    /// The position after entries, each with a position and whether it has a refusal.
    fn replayed(increment: i64, entries: &[(i64, bool)]) -> i64 {
        let id = ObjectId(1);
        let sequence = Sequence {
            id,
            namespace: Namespace::Public,
            name: "s".to_owned(),
            ty: Type::Int8,
            start: increment,
            increment,
            min: i64::MIN,
            max: i64::MAX,
            cycle: false,
            owner: None,
            hidden: false,
        };
        let mut schema = Schema::empty();
        schema.sequences.insert(id, sequence.into());
        let mut sequences = ReplayedSequences::new(SequenceValues::default());
        for &(last_value, has_refusal) in entries {
            let position = SequenceValue {
                last_value,
                is_called: true,
            };
            sequences.advance(&[(id, position)], has_refusal);
        }
        sequences.finish(&schema).get(&id).unwrap().last_value
    }

    #[test]
    fn entry_with_a_refusal_moves_a_sequence_only_forwards() {
        assert_eq!(replayed(1, &[(5, false), (1, true)]), 5);
        assert_eq!(replayed(1, &[(5, false), (8, true), (1, true)]), 8);
        assert_eq!(replayed(-1, &[(-5, false), (-8, true), (-1, true)]), -8);
        assert_eq!(replayed(1, &[(8, true)]), 8);
    }

    #[test]
    fn accepted_restart_takes_effect() {
        assert_eq!(replayed(1, &[(5, false), (8, true), (1, false)]), 1);
    }
}
