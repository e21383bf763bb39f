//! The answers to lookups that a transaction has fetched before it needs them.
//!
//! They are read without locks, so each answer is checked when it is used. A writer holds the lock of a
//! key until its change is recorded in the [`LockManager`]. So if no other transaction is writing the
//! keys of an answer, and none has changed them since it was read, a replica would give the same
//! answer now.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_base::limits::{Limits, Reservation};
use pyql_types::id::{Index, SchemaVersion, TableId};
use pyql_types::{Row, row_bytes};

use crate::lock::{ChangeWatch, LockKey, LockManager, Owner};
use crate::prediction::{KeyPredictor, LOOKAHEAD_ROWS, SearchId};

/// Answers are kept until at least this many bytes of later answers have arrived.
pub const GENERATION_BYTES: usize = 4 << 20;

/// The approximate size of an answer in addition to its rows.
const ANSWER_BYTES: usize = 128;

/// The number of keys of one search that a request may have while the size of their rows is unknown.
const FIRST_KEYS: usize = 32;

/// The size of the rows that one search in a request should return at most.
const SEARCH_BYTES: usize = 1 << 20;

/// The state of the database in which answers were read.
pub struct ReadPoint {
    /// The version of the schema.
    pub schema: SchemaVersion,
    /// A log entry that the rows include.
    pub index: Index,
    /// Keeps the later changes recorded. It must have begun before `index` was chosen.
    pub watch: ChangeWatch,
}

/// The committed rows that have one value of a unique or foreign key.
pub struct Answer {
    /// When the rows were read.
    pub read: Arc<ReadPoint>,
    /// The table of the rows.
    pub table: TableId,
    /// The rows, each with the lock key of its primary key.
    pub rows: Vec<(LockKey, Row)>,
    /// Whether a row can get the value without a change of the answer's key. That holds for a foreign
    /// key, unless the transaction has locked the referenced row for its removal.
    pub may_grow: bool,
}

impl Answer {
    /// The approximate memory of the answer.
    pub fn bytes(&self) -> usize {
        let rows = self.rows.iter().map(|(_, row)| row_bytes(row));
        ANSWER_BYTES * (1 + self.rows.len()) + rows.sum::<usize>()
    }
}

/// Answers by the lock keys of their values, and what is known about later lookups.
#[derive(Default)]
pub struct Prefetched {
    /// The newer answers, and the older ones.
    generations: [Generation; 2],
    keys_per_request: HashMap<SearchId, usize>,
    /// Predicts which keys are worth fetching.
    pub predictor: KeyPredictor,
    /// Whether a request has failed or memory has run out, so that nothing more is fetched.
    pub has_failed: bool,
}

#[derive(Default)]
struct Generation {
    answers: HashMap<LockKey, Answer>,
    bytes: usize,
    reservation: Option<Reservation>,
}

impl Prefetched {
    /// Returns the answer for a key, if a replica would give the same now.
    pub fn current(
        &self,
        key: LockKey,
        schema: SchemaVersion,
        locks: &LockManager,
        owner: Owner,
    ) -> Option<&Answer> {
        let mut generations = self.generations.iter();
        let answer = generations.find_map(|generation| generation.answers.get(&key))?;
        let index = answer.read.index;

        // A transaction that has locked the whole table locks no keys. A point write that changes or
        // deletes a row locks only its primary key.
        let table = LockKey::table(answer.table);
        let primary_keys = answer.rows.iter().map(|(primary, _)| *primary);
        let is_current = answer.read.schema == schema
            && locks.are_unchanged(owner, [key, table].into_iter().chain(primary_keys), index)
            && !(answer.may_grow && locks.has_writes_since(table, index));
        is_current.then_some(answer)
    }

    /// The number of keys of one search that the next request may have.
    pub fn keys_per_request(&self, search: SearchId) -> usize {
        *self.keys_per_request.get(&search).unwrap_or(&FIRST_KEYS)
    }

    /// Keeps the answers for keys of one search, if the user's memory allows it. Returns their size.
    pub fn add(
        &mut self,
        search: SearchId,
        answers: HashMap<LockKey, Answer>,
        limits: &Arc<Limits>,
    ) -> usize {
        let bytes: usize = answers.values().map(Answer::bytes).sum();
        let fitting = SEARCH_BYTES * answers.len() / bytes.max(1);
        self.keys_per_request
            .insert(search, fitting.clamp(1, LOOKAHEAD_ROWS));

        let [newer, older] = &mut self.generations;
        if newer.bytes >= GENERATION_BYTES {
            *older = std::mem::take(newer);
        }
        newer.bytes += bytes;
        let reservation = newer
            .reservation
            .get_or_insert_with(|| Reservation::new(limits));
        if reservation.resize(newer.bytes).is_ok() {
            newer.answers.extend(answers);
        } else {
            self.forget_answers();
            self.has_failed = true;
        }
        bytes
    }

    /// Drops all answers. That is necessary when the transaction releases locks.
    pub fn forget_answers(&mut self) {
        self.generations = Default::default();
    }
}
