//! Sequences: the leader allocates their values and the log stores them.
//!
//! The leader allocates the next value in memory. The data cluster's
//! next log entry then contains all sequence values that have changed. If a statement
//! uses values without writing anything, an entry is logged for it before the
//! client gets its result, so that no value that a client has seen is used
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Schema, Sequence};
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_engine::sequences::later;
use pyql_expression::sequences::Sequences;
use pyql_types::id::{ObjectId, TransactionId};

/// Allocates the values of a data cluster's sequences on the leader.
#[derive(Default)]
pub struct SequenceAllocator {
    state: Mutex<AllocatorState>,
}

#[derive(Default)]
struct AllocatorState {
    values: BTreeMap<ObjectId, SequenceValue>,
    dirty: BTreeSet<ObjectId>,
    /// The restarts of the transactions that are being logged, which a source may still refuse.
    undecided: BTreeMap<TransactionId, Vec<Restart>>,
}

struct Restart {
    sequence: ObjectId,
    /// `None` if the sequence had no position yet.
    from: Option<SequenceValue>,
    to: SequenceValue,
}

impl SequenceAllocator {
    /// Continues from the values that the log has.
    pub fn new(values: &SequenceValues) -> SequenceAllocator {
        SequenceAllocator {
            state: Mutex::new(AllocatorState {
                values: values.iter().map(|(id, value)| (*id, *value)).collect(),
                ..AllocatorState::default()
            }),
        }
    }

    /// Returns the sequence values that changed since the last call, to be added to a
    /// log entry.
    pub fn take_moved(&self) -> Vec<(ObjectId, SequenceValue)> {
        let mut state = self.state.lock();
        if state.dirty.is_empty() {
            return Vec::new();
        }
        let dirty = std::mem::take(&mut state.dirty);
        dirty
            .into_iter()
            .filter_map(|id| Some((id, *state.values.get(&id)?)))
            .collect()
    }

    /// Marks sequence values as changed again, because the entry that contained them
    /// was not logged.
    pub fn put_back(&self, moved: &[(ObjectId, SequenceValue)]) {
        self.state
            .lock()
            .dirty
            .extend(moved.iter().map(|(id, _)| *id));
    }

    /// Makes the next log entry carry the positions of all sequences.
    pub fn mark_all_moved(&self) {
        let mut state = self.state.lock();
        state.dirty = state.values.keys().copied().collect();
    }

    /// Whether a position is not logged yet.
    pub fn has_moved(&self) -> bool {
        !self.state.lock().dirty.is_empty()
    }

    fn next(&self, sequence: &Sequence) -> Result<i64> {
        let mut state = self.state.lock();
        let sequence_value = state.values.entry(sequence.id);
        let sequence_value =
            sequence_value.or_insert_with(|| SequenceValue::before_first(sequence));
        let value = allocate(sequence, sequence_value)?;
        state.dirty.insert(sequence.id);
        Ok(value)
    }

    /// Sets a sequence value. If `called` is true, `value` counts as used; otherwise
    /// it is the next one.
    pub fn set(&self, sequence: ObjectId, value: i64, called: bool) {
        let mut state = self.state.lock();
        state.values.insert(
            sequence,
            SequenceValue {
                last_value: value,
                is_called: called,
            },
        );
        state.dirty.insert(sequence);
    }

    /// Moves a sequence to a position, if `is_behind` holds for the position that it has.
    pub fn advance(
        &self,
        sequence: ObjectId,
        to: SequenceValue,
        is_behind: impl FnOnce(SequenceValue) -> bool,
    ) {
        let mut state = self.state.lock();
        if state.values.get(&sequence).copied().is_none_or(is_behind) {
            state.values.insert(sequence, to);
            state.dirty.insert(sequence);
        }
    }

    /// Stores the positions of sequences that a committed transaction has
    /// created or restarted.
    pub fn adopt(&self, sequence_values: &[(ObjectId, SequenceValue)]) {
        let mut state = self.state.lock();
        state.values.extend(sequence_values.iter().copied());
        state
            .dirty
            .extend(sequence_values.iter().map(|(id, _)| *id));
    }

    /// Like [`SequenceAllocator::adopt`], for a transaction that may still fail. Its outcome must be
    /// passed to [`SequenceAllocator::settle`].
    pub fn adopt_undecided(
        &self,
        transaction: TransactionId,
        sequence_values: &[(ObjectId, SequenceValue)],
    ) {
        if sequence_values.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        let mut restarts = Vec::new();
        for &(sequence, to) in sequence_values {
            let from = state.values.insert(sequence, to);
            state.dirty.insert(sequence);
            restarts.push(Restart { sequence, from, to });
        }
        state.undecided.insert(transaction, restarts);
    }

    /// Keeps the restarts of a transaction, or takes them back if it `has_failed`. `schema` has the
    /// sequences without the transaction's changes.
    pub fn settle(&self, transaction: TransactionId, has_failed: bool, schema: &Schema) {
        let mut state = self.state.lock();
        let restarts = state.undecided.remove(&transaction).unwrap_or_default();
        if !has_failed {
            return;
        }
        for Restart { sequence, from, to } in restarts {
            let Some(sequence) = schema.sequences.get(&sequence) else {
                continue;
            };
            let from = from.unwrap_or_else(|| SequenceValue::before_first(sequence));
            // The numbers that others have drawn since the restart stay used.
            let position = match state.values.get(&sequence.id) {
                Some(now) if *now != to => later(sequence, from, *now),
                _ => from,
            };
            state.values.insert(sequence.id, position);
            state.dirty.insert(sequence.id);
        }
    }

    /// The positions that sequences have, and those to which they return if the undecided restarts fail.
    pub fn possible_positions(&self) -> Vec<(ObjectId, SequenceValue)> {
        let state = self.state.lock();
        let restarts = state.undecided.values().flatten();
        let earlier = restarts.filter_map(|restart| Some((restart.sequence, restart.from?)));
        let current = state.values.iter().map(|(id, position)| (*id, *position));
        current.chain(earlier).collect()
    }

    /// Forgets the sequences that a schema does not have.
    pub fn retain(&self, schema: &Schema) {
        let mut state = self.state.lock();
        state
            .values
            .retain(|id, _| schema.sequences.contains_key(id));
        state.dirty.retain(|id| schema.sequences.contains_key(id));
    }

    /// The position of a sequence, which may not be logged yet; `None` if it has none so far.
    pub fn get(&self, sequence: ObjectId) -> Option<SequenceValue> {
        self.state.lock().values.get(&sequence).copied()
    }
}

/// The sequences that an open transaction has created or restarted. Other
/// transactions do not use these sequence values, and ROLLBACK discards them.
///
/// Each restart adds a layer, which ROLLBACK TO SAVEPOINT removes. Values that
/// were taken from the layers below stay used, as for nextval in PostgreSQL.
///
/// Not handled: until the commit, other transactions get values of the old
/// sequence, whereas PostgreSQL makes them wait.
#[derive(Debug, Default)]
pub struct OwnSequences {
    layers: Mutex<Vec<(ObjectId, SequenceValue)>>,
}

impl OwnSequences {
    /// Gives the transaction its own sequence value for a sequence, starting at
    /// `sequence_value`.
    pub fn own(&self, sequence: ObjectId, sequence_value: SequenceValue) {
        self.layers.lock().push((sequence, sequence_value));
    }

    /// Whether the transaction has created or restarted this sequence.
    pub fn owns(&self, sequence: ObjectId) -> bool {
        self.layers.lock().iter().any(|(id, _)| *id == sequence)
    }

    /// Whether the transaction has created or restarted no sequence.
    pub fn is_empty(&self) -> bool {
        self.layers.lock().is_empty()
    }

    /// Returns a position for [`OwnSequences::undo_to`].
    pub fn mark(&self) -> usize {
        self.layers.lock().len()
    }

    /// Undoes the creations and restarts after a mark.
    pub fn undo_to(&self, mark: usize) {
        self.layers.lock().truncate(mark);
    }

    /// Removes and returns the sequence values of temporary sequences, the newest last.
    pub fn take_temporary(&self) -> Vec<(ObjectId, SequenceValue)> {
        self.layers
            .lock()
            .extract_if(.., |(id, _)| id.is_temporary())
            .collect()
    }

    /// Returns the positions that the sequences have after a commit.
    pub fn moved(&self) -> Vec<(ObjectId, SequenceValue)> {
        let layers = self.layers.lock();
        let last: BTreeMap<ObjectId, SequenceValue> = layers.iter().copied().collect();
        last.into_iter().collect()
    }

    fn next(&self, sequence: &Sequence) -> Option<Result<i64>> {
        let mut layers = self.layers.lock();
        let mut own = layers.iter_mut().rev();
        let (_, sequence_value) = own.find(|(id, _)| *id == sequence.id)?;
        Some(allocate(sequence, sequence_value))
    }

    /// Sets the transaction's own sequence value. Returns `false` if it has none for
    /// the sequence.
    fn set(&self, sequence: ObjectId, sequence_value: SequenceValue) -> bool {
        let mut layers = self.layers.lock();
        let mut own = layers.iter_mut().rev();
        let own = own.find(|(id, _)| *id == sequence);
        own.map(|layer| layer.1 = sequence_value).is_some()
    }
}

fn allocate(sequence: &Sequence, sequence_value: &mut SequenceValue) -> Result<i64> {
    if sequence_value.is_called {
        sequence_value.last_value = advance(sequence, sequence_value.last_value)?;
    }
    sequence_value.is_called = true;
    Ok(sequence_value.last_value)
}

fn advance(sequence: &Sequence, last: i64) -> Result<i64> {
    let next = last.checked_add(sequence.increment);
    match next.filter(|next| (sequence.min..=sequence.max).contains(next)) {
        Some(next) => Ok(next),
        None if sequence.cycle && sequence.increment > 0 => Ok(sequence.min),
        None if sequence.cycle => Ok(sequence.max),
        None => {
            let (end, bound) = if sequence.increment > 0 {
                ("maximum", sequence.max)
            } else {
                ("minimum", sequence.min)
            };
            let message = format!(
                "nextval: reached {end} value of sequence \"{}\" ({bound})",
                sequence.name
            );
            Err(Error::new(SqlState(*b"2200H"), message))
        }
    }
}

/// The values that a session has taken from sequences, for `currval` and `lastval`.
#[derive(Debug, Default)]
pub struct LastValues {
    last: Mutex<(BTreeMap<ObjectId, i64>, Option<ObjectId>)>,
}

impl LastValues {
    /// Forgets temporary sequences, whose ids are used again after DISCARD TEMP.
    pub fn forget_temporary(&self) {
        self.last.lock().0.retain(|id, _| !id.is_temporary());
    }

    /// Runs DISCARD SEQUENCES.
    pub fn clear(&self) {
        *self.last.lock() = (BTreeMap::new(), None);
    }
}

/// The sequences that a statement of a session can use.
#[derive(Clone)]
pub struct SessionSequences {
    /// The sequence values that all sessions share.
    pub allocator: Arc<SequenceAllocator>,
    /// The sequence values of temporary sequences.
    pub temporary: Arc<SequenceAllocator>,
    /// The sequence values of the open transaction, which take precedence.
    pub own: Option<Arc<OwnSequences>>,
    /// What `currval` and `lastval` return in this session.
    pub last_values: Arc<LastValues>,
    /// The schema in which the statement finds its sequences.
    pub schema: Arc<Schema>,
    /// Set when the statement changes a sequence value.
    pub moved: Arc<AtomicBool>,
    /// Whether the transaction may advance only temporary sequences.
    pub read_only: bool,
}

impl SessionSequences {
    fn sequence(&self, id: ObjectId) -> Result<&Arc<Sequence>> {
        self.schema.sequences.get(&id).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_TABLE,
                format!("could not open sequence with OID {id}"),
            )
        })
    }

    /// Returns a sequence that `function` is about to change.
    fn writable(&self, id: ObjectId, function: &str) -> Result<&Arc<Sequence>> {
        if self.read_only && !id.is_temporary() {
            let message = format!("cannot execute {function}() in a read-only transaction");
            return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
        }
        if !id.is_temporary() {
            self.schema.check_open()?;
        }
        self.sequence(id)
    }

    fn remember(&self, sequence: ObjectId, value: i64) {
        self.last_values.last.lock().0.insert(sequence, value);
        self.moved
            .fetch_or(!sequence.is_temporary(), Ordering::Relaxed);
    }

    fn allocator_of(&self, sequence: ObjectId) -> &SequenceAllocator {
        if sequence.is_temporary() {
            &self.temporary
        } else {
            &self.allocator
        }
    }
}

impl Sequences for SessionSequences {
    fn over(&self, schema: &Arc<Schema>) -> Arc<dyn Sequences> {
        Arc::new(SessionSequences {
            schema: schema.clone(),
            ..self.clone()
        })
    }

    fn next(&self, id: ObjectId) -> Result<i64> {
        let sequence = self.writable(id, "nextval")?;
        let own = self.own.as_ref().and_then(|own| own.next(sequence));
        let value = own.unwrap_or_else(|| self.allocator_of(id).next(sequence))?;
        self.remember(id, value);
        // The client does not know the sequence of a hidden key.
        if !sequence.hidden {
            self.last_values.last.lock().1 = Some(id);
        }
        Ok(value)
    }

    fn current(&self, id: ObjectId) -> Result<i64> {
        let name = &self.sequence(id)?.name;
        self.last_values
            .last
            .lock()
            .0
            .get(&id)
            .copied()
            .ok_or_else(|| {
                Error::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("currval of sequence \"{name}\" is not yet defined in this session"),
                )
            })
    }

    fn last_used(&self) -> Result<ObjectId> {
        let last = self.last_values.last.lock().1;
        let last = last.filter(|id| self.schema.sequences.contains_key(id));
        last.ok_or_else(|| {
            Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "lastval is not yet defined in this session",
            )
        })
    }

    fn set(&self, id: ObjectId, value: i64, called: bool) -> Result<i64> {
        let sequence = self.writable(id, "setval")?;
        if !(sequence.min..=sequence.max).contains(&value) {
            let name = &sequence.name;
            let min = sequence.min;
            let max = sequence.max;
            let message = format!(
                "setval: value {value} is out of bounds for sequence \"{name}\" ({min}..{max})"
            );
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let sequence_value = SequenceValue {
            last_value: value,
            is_called: called,
        };
        if !self
            .own
            .as_ref()
            .is_some_and(|own| own.set(id, sequence_value))
        {
            self.allocator_of(id).set(id, value, called);
        }
        if called {
            self.remember(id, value);
        }
        self.moved.fetch_or(!id.is_temporary(), Ordering::Relaxed);
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use pyql_types::Type;

    use super::*;

    fn sequence(min: i64, max: i64, increment: i64, cycle: bool) -> Sequence {
        Sequence {
            namespace: Default::default(),
            id: ObjectId(1),
            name: "s".to_owned(),
            ty: Type::Int8,
            start: if increment > 0 { min } else { max },
            increment,
            min,
            max,
            cycle,
            owner: None,
            hidden: false,
        }
    }

    #[test]
    fn sequence_fails_or_cycles_at_its_bound() {
        let allocator = SequenceAllocator::default();
        let s = sequence(1, 3, 2, false);
        assert_eq!(allocator.next(&s).unwrap(), 1);
        assert_eq!(allocator.next(&s).unwrap(), 3);
        assert_eq!(allocator.next(&s).unwrap_err().state(), SqlState(*b"2200H"));
        let down = sequence(1, 2, -1, true);
        let allocator = SequenceAllocator::default();
        let allocated: Vec<_> = (0..3).map(|_| allocator.next(&down).unwrap()).collect();
        assert_eq!(allocated, [2, 1, 2]);
    }

    #[test]
    fn changed_values_are_logged_once() {
        let allocator = SequenceAllocator::default();
        allocator.next(&sequence(1, 9, 1, false)).unwrap();
        let moved = allocator.take_moved();
        assert_eq!(
            moved,
            vec![(
                ObjectId(1),
                SequenceValue {
                    last_value: 1,
                    is_called: true
                }
            )]
        );
        assert!(allocator.take_moved().is_empty());
        allocator.put_back(&moved);
        assert_eq!(allocator.take_moved(), moved);
        allocator.set(ObjectId(1), 7, false);
        assert_eq!(allocator.next(&sequence(1, 9, 1, false)).unwrap(), 7);
    }
}
