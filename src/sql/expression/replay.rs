//! Lets an expression call a routine that runs statements.
//!
//! Expressions are computed without waiting, often inside an engine, but statements wait for
//! locks and replicas. So the work is done in rounds. A call whose result is not known ends
//! the round; the routine then runs, and the next round finds its result here. Volatile
//! built-in functions give the same values in each round, so that the rounds repeat each other.
//!
//! One round for each call would take quadratic time. A round therefore goes on with NULL for
//! the missing result and collects further calls, if that cannot make a routine change
//! something that it should not.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_types::encode::encode_row;
use pyql_types::settings::Settings;
use pyql_types::{Value, row_bytes};

use super::invocation::Invocation;

/// The factor by which a round may collect more calls than the previous one. With LIMIT, few of
/// them may turn out to be needed.
const GROWTH: usize = 4;

/// The steps that [`Replay::step`] allows for each call that a round may collect.
const GUESSED_STEPS_MAX: usize = 256;

/// How a routine behaves if it is called again.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Repetition {
    /// The same arguments give the same result.
    Same,
    /// The result may differ, but the call changes nothing.
    Harmless,
    /// The call has side effects, so it must not be repeated.
    Changing,
    /// A STABLE routine with side effects: it may open a cursor, but must not see what its caller
    /// writes.
    StableChanging,
}

/// Which calls a round may collect after the first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Collecting {
    /// No more calls, so that each round finds a single call.
    Nothing,
    /// Only calls of the same routine, if that has no side effects.
    Harmless,
    /// All calls, since no result determines which calls are made.
    All,
}

/// The recorded results of the calls in one evaluation.
pub struct Replay(Mutex<ReplayState>);

/// A call that a round has found without a result.
pub struct PendingCall {
    /// The routine and its arguments.
    pub invocation: Invocation,
    /// Whether the call is speculative: it follows a missing result, and so may not be needed.
    pub is_guess: bool,
    /// Whether the routine must not see what its caller writes.
    pub is_stable: bool,
    position: usize,
    /// The number of calls in the round, up to this call.
    calls_made: usize,
}

struct ReplayState {
    collecting: Collecting,
    /// The maximum length of `wanted`.
    room: usize,
    /// The positions in `calls`, by the function and its arguments.
    positions: HashMap<Vec<u8>, usize>,
    calls: Vec<RecordedCalls>,
    /// The positions of the counted calls of this round.
    trail: Vec<usize>,
    wanted: Vec<PendingCall>,
    /// The changed settings, by the length of `trail` from which they apply.
    formats: BTreeMap<usize, Arc<Settings>>,
    /// The steps that other routines have made since a result is missing.
    guessed_steps: usize,
    bytes: usize,
}

/// The calls of one function with the same arguments.
#[derive(Default)]
struct RecordedCalls {
    results: Vec<Arc<[Value]>>,
    /// The number of these calls in the current round.
    made: usize,
    changes: bool,
    /// Whether a result depends on what other calls have written before.
    sees_changes: bool,
}

impl Replay {
    /// Starts without any recorded result.
    pub fn new(collecting: Collecting) -> Replay {
        Replay(Mutex::new(ReplayState {
            collecting,
            room: if collecting == Collecting::Nothing {
                1
            } else {
                GROWTH
            },
            positions: HashMap::new(),
            calls: Vec::new(),
            trail: Vec::new(),
            wanted: Vec::new(),
            formats: BTreeMap::new(),
            guessed_steps: 0,
            bytes: 0,
        }))
    }

    /// Returns the result of a call. `None` lets the round go on without it, and an error ends it.
    pub fn result(
        &self,
        invocation: Invocation,
        repetition: Repetition,
    ) -> Result<Option<Arc<[Value]>>> {
        let mut key = Vec::from(invocation.routine.id.0.to_le_bytes());
        key.extend(invocation.collation.oid().to_le_bytes());
        for (value, ty) in &invocation.arguments {
            key.extend(ty.oid().to_le_bytes());
            encode_row(std::slice::from_ref(value), &mut key);
        }
        key.extend(invocation.result.to_string().bytes());
        let state = &mut *self.0.lock();
        let (position, number) = state.count(key);
        let calls = &mut state.calls[position];
        calls.changes = matches!(
            repetition,
            Repetition::Changing | Repetition::StableChanging
        );
        calls.sees_changes = repetition == Repetition::Harmless;
        let is_same = repetition == Repetition::Same;
        if let Some(result) = calls.results.get(if is_same { 0 } else { number }) {
            return Ok(Some(result.clone()));
        }
        let is_exact = state.collecting == Collecting::All;
        let is_taken = match state.wanted.first() {
            _ if is_same && number > 0 || state.wanted.len() >= state.room => false,
            Some(first) if !is_exact => !calls.changes && is_like(&invocation, &first.invocation),
            _ => true,
        };
        let ends = calls.changes && !is_exact;
        if is_taken {
            let is_guess = !is_exact && !state.wanted.is_empty();
            state.wanted.push(PendingCall {
                invocation,
                is_guess,
                is_stable: is_same || repetition == Repetition::StableChanging,
                position,
                calls_made: state.trail.len(),
            });
        }
        if ends || state.wanted.len() >= state.room {
            Err(round_ends())
        } else {
            Ok(None)
        }
    }

    /// Calls a volatile built-in function, unless an earlier round has made this call.
    pub fn repeated(
        &self,
        name: &str,
        arguments: &[Value],
        changes: bool,
        call: impl FnOnce() -> Result<Value>,
    ) -> Result<Value> {
        let mut key = [&[0; 4], name.as_bytes()].concat();
        encode_row(arguments, &mut key);
        let mut state = self.0.lock();
        let (position, number) = state.count(key);
        if let Some(result) = state.calls[position].results.get(number) {
            return Ok(result[0].clone());
        }
        if changes && !state.wanted.is_empty() {
            return Err(round_ends());
        }
        drop(state);
        let value = call()?;
        self.0.lock().keep(position, vec![value.clone()]);
        Ok(value)
    }

    /// Whether each routine runs before anything after its call is evaluated. A later round must then
    /// read the settings as they were at that point.
    pub fn keeps_order(&self) -> bool {
        self.0.lock().collecting == Collecting::Nothing
    }

    pub(crate) fn record_formats(&self, after: Option<&PendingCall>, settings: Arc<Settings>) {
        let mut state = self.0.lock();
        let from = after.map_or(state.trail.len(), |call| call.calls_made);
        state.formats.insert(from, settings);
    }

    /// The settings that the calls of this round have left so far, if they have changed any.
    pub(crate) fn formats(&self) -> Option<Arc<Settings>> {
        let state = self.0.lock();
        state
            .formats
            .range(..=state.trail.len())
            .next_back()
            .map(|entry| entry.1.clone())
    }

    /// Whether values may be wrong because a result is missing.
    pub(crate) fn is_guessing(&self) -> bool {
        self.0.lock().is_guessing()
    }

    /// Counts a step of a routine that needs no session. With wrong arguments it might never
    /// end, so too many end the round.
    pub fn step(&self) -> Result<()> {
        let mut state = self.0.lock();
        state.guessed_steps += usize::from(state.is_guessing());
        if state.guessed_steps > GUESSED_STEPS_MAX * state.room {
            Err(round_ends())
        } else {
            Ok(())
        }
    }

    /// Returns the position to which [`Replay::rewind`] can return.
    pub fn mark(&self) -> (usize, usize) {
        let state = self.0.lock();
        (state.trail.len(), state.wanted.len())
    }

    /// Rewinds to a mark before the work since then is repeated.
    pub fn rewind(&self, (calls, wanted): (usize, usize)) {
        let state = &mut *self.0.lock();
        for position in state.trail.drain(calls.min(state.trail.len())..) {
            state.calls[position].made -= 1;
        }
        state.wanted.truncate(wanted);
    }

    /// Ends a round and returns its pending calls. The round's result is valid only if there are
    /// none.
    pub fn take_wanted(&self) -> Vec<PendingCall> {
        let mut state = self.0.lock();
        if state.collecting != Collecting::Nothing && state.wanted.len() >= state.room {
            state.room *= GROWTH;
        }
        state.guessed_steps = 0;
        std::mem::take(&mut state.wanted)
    }

    /// Records the result of a call. Returns the size of all recorded results, in bytes.
    pub fn answer(&self, wanted: &PendingCall, result: Vec<Value>) -> usize {
        let mut state = self.0.lock();
        if state.calls[wanted.position].changes && state.collecting == Collecting::Harmless {
            state.forget_guesses();
        }
        state.keep(wanted.position, result);
        state.bytes
    }

    /// Fails if the last round has omitted a call that had side effects.
    pub fn check_complete(&self) -> Result<()> {
        let state = self.0.lock();
        if state
            .calls
            .iter()
            .any(|call| call.changes && call.made < call.results.len())
        {
            Err(Error::unsupported(
                "a function that writes, in a query whose calls cannot be repeated,",
            ))
        } else {
            Ok(())
        }
    }
}

impl ReplayState {
    fn is_guessing(&self) -> bool {
        self.collecting != Collecting::All && !self.wanted.is_empty()
    }

    /// Counts a call. Returns its position, and how many equal ones this round has made before.
    fn count(&mut self, key: Vec<u8>) -> (usize, usize) {
        let bytes = key.len() + 2 * size_of::<RecordedCalls>();
        let position = *self.positions.entry(key).or_insert(self.calls.len());
        if position == self.calls.len() {
            self.calls.push(RecordedCalls::default());
            self.bytes += bytes;
        }
        self.trail.push(position);
        self.calls[position].made += 1;
        (position, self.calls[position].made - 1)
    }

    /// Discards the speculative results, since a call before them has written.
    fn forget_guesses(&mut self) {
        for calls in self.calls.iter_mut().filter(|call| call.sees_changes) {
            for result in calls.results.drain(calls.made.min(calls.results.len())..) {
                self.bytes -= row_bytes(&result);
                self.room = GROWTH;
            }
        }
    }

    fn keep(&mut self, position: usize, result: Vec<Value>) {
        self.bytes += row_bytes(&result);
        self.calls[position].results.push(result.into());
    }
}

/// Whether a call is of the same routine as the first, and has no NULL that may stand for a
/// missing result.
fn is_like(call: &Invocation, first: &Invocation) -> bool {
    let mut pairs = call.arguments.iter().zip(&first.arguments);
    call.routine.id == first.routine.id
        && pairs.all(|(own, other)| !own.0.is_null() || other.0.is_null())
}

/// The error that ends a round with a pending call. No client sees it.
fn round_ends() -> Error {
    Error::internal("the result of a function is not known yet")
}

#[cfg(test)]
mod tests {
    use pyql_catalog::collation::Collation;
    use pyql_catalog::routine::{Language, Options, Routine};
    use pyql_catalog::schema::Namespace;
    use pyql_types::Type;
    use pyql_types::id::ObjectId;

    use super::*;

    fn call(argument: Value) -> Invocation {
        let routine = Routine {
            id: ObjectId(1),
            namespace: Namespace::Public,
            name: String::new(),
            parameters: Vec::new(),
            result: 0,
            returns_set: false,
            language: Language::Sql,
            body: String::new(),
            options: Options::usual(false),
            comment: None,
            aggregate: None,
            is_procedure: false,
            sql_body: None,
        };
        Invocation {
            collation: Collation::Default,
            routine: Arc::new(routine),
            arguments: vec![(argument, Type::Int8)],
            result: Type::Int8,
            firing: None,
        }
    }

    /// Calls a routine with 100 numbers, of which 50 differ. Returns the numbers of rounds and
    /// runs.
    fn work(collecting: Collecting, repetition: Repetition) -> (usize, usize) {
        let replay = Replay::new(collecting);
        let mut runs = 0;
        for round in 1.. {
            replay.rewind((0, 0));
            let _ = (0..100).try_for_each(|number| {
                replay
                    .result(call(Value::Int(number / 2)), repetition)
                    .map(drop)
            });
            let all = replay.take_wanted();
            if all.is_empty() {
                assert!(replay.check_complete().is_ok());
                return (round, runs);
            }
            for wanted in all {
                assert!(!wanted.is_guess || repetition != Repetition::Changing);
                runs += 1;
                replay.answer(&wanted, vec![Value::Null]);
            }
        }
        unreachable!("the rounds are not counted")
    }

    #[test]
    fn each_call_runs_once_in_few_rounds() {
        assert_eq!(work(Collecting::Harmless, Repetition::Same), (4, 50));
        assert_eq!(work(Collecting::Harmless, Repetition::Harmless), (5, 100));
        assert_eq!(work(Collecting::All, Repetition::Changing), (5, 100));
        assert_eq!(work(Collecting::Harmless, Repetition::Changing), (101, 100));
    }

    #[test]
    fn a_missing_result_is_no_argument() {
        let replay = Replay::new(Collecting::Harmless);
        for argument in [Value::Int(1), Value::Null] {
            assert!(matches!(
                replay.result(call(argument), Repetition::Harmless),
                Ok(None)
            ));
        }
        assert_eq!(replay.take_wanted().len(), 1);
    }

    #[test]
    fn volatile_values_are_repeated() {
        let replay = Replay::new(Collecting::Nothing);
        let draw = |next| {
            replay
                .repeated("random", &[], false, || Ok(Value::Int(next)))
                .ok()
        };
        let first = [draw(1), draw(2)];
        replay.rewind((0, 0));
        assert_eq!([draw(3), draw(4)], first);
        assert_eq!(draw(5), Some(Value::Int(5)));
    }
}
