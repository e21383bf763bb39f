//! Compares the data of in-sync replicas in the background.
//!
//! Tables are compared in chunks (see [`super::compare`]), with a pause after each chunk. This
//! detects modifications of a file that preserve its size and time: in rows, in index entries and
//! in stored outcomes.
//!
//! Damaged replicas are taken out of sync at the end of a round. Until then they still count
//! towards the majority for the other chunks. Therefore two replicas that are damaged in different
//! rows are both detected, and copies are made from a replica that agreed with the others on all
//! chunks. Damaged replicas answer no reads meanwhile.
//!
//! A replica that was copied is compared in the same way before it becomes in sync, without
//! counting towards the majority, so that damage at its source does not spread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::{Instant, shortened_in_tests};
use pyql_catalog::{Replica, ReplicaState};
use pyql_endpoint::{CopyProgress, HashOrder, HashSubject};
use pyql_types::id::{ColumnId, Index, TableId};
use pyql_types::{Row, Type};

use super::agreed::AgreedHashes;
use super::compare::{
    CHUNK_ROWS, ChunkComparer, ChunkComparison, ChunkVerdict, DivergentReplica, describe,
};
use super::{ReplicaHandle, Replicas, RowCheck};
use crate::recurring::RecurringJob;

/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(5);

/// The initial pause between two rounds while the data cluster is idle.
const IDLE_PAUSE: Duration = Duration::from_secs(75);

/// The length of the pause after a chunk, as a multiple of the time it took.
const THROTTLE_FACTOR: f64 = 30.0;
pub(super) const THROTTLE_MIN: Duration = Duration::from_millis(2);
const THROTTLE_MAX: Duration = Duration::from_secs(2);

/// Replaces [`THROTTLE_MAX`] after a whole table, which is read without pauses to free its snapshot soon.
const TABLE_THROTTLE_MAX: Duration = Duration::from_secs(3600);

/// The pause after a chunk as a multiple of its duration, in an urgent round while clients write.
const HURRY_THROTTLE_FACTOR: f64 = 0.25;

/// The number of rows in a chunk while a copy is compared. Each chunk needs a snapshot,
/// which takes a database server some milliseconds.
const COPY_CHUNK_ROWS: u64 = 16 * CHUNK_ROWS;

/// The number of tries for a chunk; then the round skips the rest of its table.
const TRIES_MAX: u32 = 4;

/// The timeout for the rest of a round after damage was found.
const FINISH_MAX: Duration = Duration::from_secs(20);

/// What follows from the comparison of a chunk.
enum ChunkResult {
    /// It was compared at this index, and the next chunk begins after this key.
    Compared(Index, Option<Row>),
    /// The replicas have different rows at the same place of their indexes.
    OrdersMayDiffer,
    Unknown,
}

/// One comparison of all tables.
#[derive(Default)]
struct VerificationRound {
    /// A copied replica that is compared before it becomes in sync.
    copy: Option<Arc<ReplicaHandle>>,
    /// The damaged replicas and what is damaged.
    found: Vec<(DivergentReplica, HashSubject)>,
    /// When the first damage was found.
    found_at: Option<Instant>,
    /// When the round began, in microseconds since 1970.
    began_at: i64,
    /// Whether a chunk could not be compared.
    incomplete: bool,
    /// Whether a repair or an operator waits for the result.
    hurries: bool,
    /// Whether a copy is also compared in chunks of the usual size. Earlier agreed hashes exist
    /// only for that size.
    is_careful: bool,
    /// The number of rows that were compared.
    progress: Arc<CopyProgress>,
}

impl VerificationRound {
    /// Whether to continue without long pauses.
    fn is_urgent(&self) -> bool {
        self.hurries || self.found_at.is_some()
    }

    /// The maximum number of rows in a chunk.
    fn chunk_rows(&self) -> u64 {
        if self.copy.is_some() && !self.is_careful {
            COPY_CHUNK_ROWS
        } else {
            CHUNK_ROWS
        }
    }

    /// The pause after a chunk. The last chunk of a table has one too, because there may be thousands
    /// of small tables.
    fn pause(&self, order: HashOrder, took: Duration, is_idle: bool) -> Duration {
        let (factor, max) = match (self.is_urgent(), order) {
            (false, HashOrder::Any(_)) => (THROTTLE_FACTOR, TABLE_THROTTLE_MAX),
            (false, _) => (THROTTLE_FACTOR, THROTTLE_MAX),
            (true, _) if is_idle => (0.0, THROTTLE_MAX),
            (true, _) => (HURRY_THROTTLE_FACTOR, THROTTLE_MAX),
        };
        took.mul_f64(factor).clamp(THROTTLE_MIN, max)
    }

    fn has_found(&self, loser: &DivergentReplica) -> bool {
        self.found.iter().any(|(known, _)| known == loser)
    }
}

/// What the background comparison keeps from one round to the next.
#[derive(Default)]
pub struct Verification {
    agreed: Mutex<AgreedHashes>,
    /// The progress, for `pyql.jobs`.
    pub job: RecurringJob,
}

/// Compares all rows of the replicas, and takes damaged replicas out of sync.
#[derive(Clone, Copy)]
pub struct Verifier<'a> {
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) state: &'a Verification,
}

impl Verifier<'_> {
    /// Starts a task that compares the replicas as long as the data cluster
    /// exists.
    pub fn start(self) {
        let replicas = self.replicas.clone();
        let stop = self.replicas.stopped().clone();
        self.replicas.tasks.spawn("verify", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = replicas.verifier().pause() => {}
                }
                if replicas.definition().is_none() {
                    return;
                }
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = replicas.verifier().verify() => {}
                }
            }
        });
    }

    async fn pause(self) {
        let replicas = self.replicas;
        replicas
            .runtime
            .sleep(shortened_in_tests(ROUND_PAUSE))
            .await;
        replicas.idle.pause(IDLE_PAUSE, &replicas.runtime).await;
    }

    /// Compares all tables once, and then the stored outcomes.
    pub(super) async fn verify(self) {
        let replicas = self.replicas;
        if replicas
            .definition()
            .is_some_and(|definition| definition.replicas.len() == 1)
        {
            let note = "there is no second replica to compare with";
            return self
                .state
                .job
                .end(Err(note.to_owned()), replicas.runtime.now());
        }
        // The urgent round for a copy may have failed, or ended with an earlier leader.
        let definition = replicas.definition();
        let mut round = VerificationRound {
            hurries: definition.is_some_and(|definition| {
                definition.in_sync().any(|replica| replica.is_uncompared())
            }),
            ..VerificationRound::default()
        };
        let began = replicas.runtime.now();
        self.run(&mut round).await;
        let outcome = if round.incomplete {
            Err("the last run could not compare everything".to_owned())
        } else {
            Ok(replicas.runtime.unix_micros())
        };
        self.state.job.end(outcome, replicas.runtime.now());
        if !round.incomplete {
            let took = replicas.runtime.now().since(began);
            replicas.metrics.comparison.record(took);
        }
    }

    /// Compares all replicas without long pauses.
    pub(crate) async fn verify_now(self) {
        let mut round = VerificationRound {
            hurries: true,
            ..VerificationRound::default()
        };
        self.run(&mut round).await;
    }

    /// Runs [`Verifier::verify_now`] in a task.
    pub(super) fn start_urgent_round(self) {
        let replicas = self.replicas.clone();
        self.replicas.tasks.spawn("compare a copy", async move {
            let round = replicas.verifier().verify_now();
            replicas.stopped().run_until_cancelled(round).await;
        });
    }

    /// Compares the replicas in sync, and records which have passed. Copies among these get their vote.
    async fn run(self, round: &mut VerificationRound) {
        let replicas = self.replicas;
        let before = replicas.definition();
        self.compare_all(round).await;
        self.take_out_divergent(round);
        if round.incomplete && round.found.is_empty() {
            return;
        }
        for replica in before
            .iter()
            .flat_map(|definition| definition.in_sync())
            .collect::<Vec<_>>()
        {
            let has_stayed =
                |current: &Replica| round.found.is_empty() && current.since == replica.since;
            let passed = replicas.replica(replica.id).filter(has_stayed);
            if let Some(handle) = replicas.handle(replica.id) {
                handle.update(|status| {
                    status.compared_incarnation = passed.as_ref().and(replica.incarnation)
                });
            }
            if passed.is_some_and(|replica| replica.is_uncompared()) {
                tracing::info!(database = replicas.log.database(), replica = %replica.id, "a copy has passed its comparison");
                let in_sync = replicas.in_sync_set();
                in_sync
                    .log_state(replica.id, ReplicaState::InSync, None, false, None)
                    .await;
            }
        }
    }

    /// Compares a copied replica with those in sync, and takes damaged ones out of
    /// sync. Returns `None` if a chunk could not be compared.
    pub(super) async fn check_copy(
        self,
        copy: &Arc<ReplicaHandle>,
        progress: Arc<CopyProgress>,
    ) -> Option<RowCheck> {
        let mut round = VerificationRound {
            copy: Some(copy.clone()),
            progress,
            hurries: true,
            ..VerificationRound::default()
        };
        self.compare_all(&mut round).await;
        self.take_out_divergent(&round);
        let own = round
            .found
            .iter()
            .find(|(reporter, _)| reporter.replica == copy.id);
        match own {
            Some((loser, subject)) => Some(RowCheck::Different(self.reason(loser, *subject))),
            None => (!round.incomplete).then_some(RowCheck::Equal),
        }
    }

    async fn compare_all(self, round: &mut VerificationRound) {
        let replicas = self.replicas;
        round.began_at = replicas.runtime.unix_micros();
        let tables: Vec<TableId> = match replicas.definition() {
            Some(definition) => definition.schema.tables.keys().copied().collect(),
            None => return,
        };
        self.state
            .agreed
            .lock()
            .keep_tables(|table| tables.binary_search(&table).is_ok());
        let total = tables.len() as u64;
        let subjects = tables.into_iter().map(HashSubject::Table);
        for (done, subject) in (0..).zip(subjects.chain([HashSubject::Outcomes])) {
            if !round.hurries {
                self.state.job.advance(done, total, replicas.runtime.now());
            }
            let late = |found| replicas.runtime.now().since(found) > FINISH_MAX;
            if round.found_at.is_some_and(late) {
                round.incomplete = true;
                return;
            }
            self.compare_subject(subject, round).await;
        }
    }

    /// The columns of the key by which a table's chunks follow each other.
    fn key_of(self, subject: HashSubject) -> Option<Vec<(ColumnId, Type)>> {
        let HashSubject::Table(id) = subject else {
            return None;
        };
        let table = self.replicas.definition()?.schema.table(id)?.clone();
        let columns = table
            .key_positions()
            .into_iter()
            .map(|at| &table.columns[at]);
        Some(
            columns
                .map(|column| (column.id, column.ty.clone()))
                .collect(),
        )
    }

    fn comparer(&self) -> ChunkComparer<'_> {
        ChunkComparer {
            replicas: self.replicas,
            agreed: &self.state.agreed,
        }
    }

    async fn compare_subject(self, subject: HashSubject, round: &mut VerificationRound) {
        let replicas = self.replicas;
        let copy = round.copy.clone();
        let progress = round.progress.clone();
        let (before_table, _) = progress.get();
        let mut before = before_table;
        let mut order = self.comparer().first_order(subject, copy.as_ref());
        let mut after: Option<Row> = None;
        let mut began: Option<Index> = None;
        let mut tries = 0;
        let mut earlier_time = Duration::ZERO;
        let mut key = self.key_of(subject);
        loop {
            // The last chunk's end means nothing under another key.
            let earlier = std::mem::replace(&mut key, self.key_of(subject));
            if earlier != key {
                after = None;
            }
            let asked = replicas.runtime.now();
            let stable = replicas.stable();
            let chunk = ChunkComparison {
                subject,
                order,
                after: after.as_ref(),
                copy: copy.as_ref(),
                urgent: round.is_urgent(),
                rows: round.chunk_rows(),
                earlier: earlier_time,
                on_rows: &|rows| progress.set(before.saturating_add(rows), 0),
            };
            let compared = self.compare_chunk(chunk, round).await;
            let took = replicas.runtime.now().since(asked);
            let pause = round.pause(order, took, replicas.stable() == stable);
            replicas.runtime.sleep(shortened_in_tests(pause)).await;
            match compared {
                ChunkResult::Unknown => {
                    tries += 1;
                    if tries == TRIES_MAX {
                        return self.give_up(subject, round);
                    }
                }
                ChunkResult::OrdersMayDiffer => {
                    order = self.comparer().any_order();
                    before = before_table;
                    after = None;
                }
                ChunkResult::Compared(at, next) => {
                    tries = 0;
                    earlier_time += took;
                    (before, _) = progress.get();
                    let began = *began.get_or_insert(at);
                    after = next;
                    if after.is_none() {
                        // If replicas differ, the earlier hashes are still
                        // needed.
                        let is_usual = round.copy.is_none() && round.found_at.is_none();
                        if let (HashSubject::Table(table), true) = (subject, is_usual) {
                            self.state.agreed.lock().keep_since(table, began);
                        }
                        return;
                    }
                }
            }
        }
    }

    /// Leaves the rest of a table to the next round. A copy waits for that, so the operator is told.
    fn give_up(self, subject: HashSubject, round: &mut VerificationRound) {
        round.incomplete = true;
        if let Some(copy) = &round.copy {
            let what = describe(self.replicas, subject);
            let reason =
                format!("{what} could not be compared. Check all replicas for locks and load");
            self.replicas
                .warn(copy, "a comparison will be repeated", &reason);
        }
    }

    /// Compares one chunk and records the damaged replicas.
    async fn compare_chunk(
        self,
        mut chunk: ChunkComparison<'_>,
        round: &mut VerificationRound,
    ) -> ChunkResult {
        let replicas = self.replicas;
        let comparer = self.comparer();
        let mut compared = comparer.compare(chunk).await;
        let is_equal =
            matches!(&compared, ChunkVerdict::Seen { divergent, .. } if divergent.is_empty());
        let may_shrink = match chunk.order {
            HashOrder::Key => true,
            HashOrder::Index => matches!(compared, ChunkVerdict::Unknown),
            HashOrder::Any(_) => false,
        };
        if !is_equal && chunk.rows > CHUNK_ROWS && may_shrink {
            round.is_careful = true;
            chunk.rows = CHUNK_ROWS;
            compared = comparer.compare(chunk).await;
        }
        let ChunkVerdict::Seen {
            at,
            divergent,
            next,
        } = compared
        else {
            return ChunkResult::Unknown;
        };
        let is_part = chunk.after.is_some() || next.is_some();
        if chunk.order == HashOrder::Index && is_part && !divergent.is_empty() {
            return ChunkResult::OrdersMayDiffer;
        }
        let compare = || comparer.compare(chunk);
        if divergent.iter().all(|loser| round.has_found(loser)) {
            return ChunkResult::Compared(at, next);
        }
        // A difference counts only if it is found twice.
        let ChunkVerdict::Seen {
            divergent: again,
            next,
            ..
        } = compare().await
        else {
            return ChunkResult::Unknown;
        };
        if chunk.order == HashOrder::Index && next.is_some() {
            return ChunkResult::OrdersMayDiffer;
        }
        for loser in again.into_iter().filter(|loser| divergent.contains(loser)) {
            if round.has_found(&loser) {
                continue;
            }
            if let Some(handle) = replicas.handle(loser.replica)
                && !self.was_taken_out_by_other(&loser, round)
            {
                handle.damaged.store(true, Ordering::Relaxed);
                // The replica gives up its lease now, or the lease expires
                // soon.
                replicas.leases().revoke(&handle).await;
            }
            round.found_at.get_or_insert_with(|| replicas.runtime.now());
            round.found.push((loser, chunk.subject));
        }
        ChunkResult::Compared(at, next)
    }

    /// Takes the damaged replicas out of sync.
    fn take_out_divergent(self, round: &VerificationRound) {
        let is_copy = |loser: &DivergentReplica| {
            round
                .copy
                .as_ref()
                .is_some_and(|copy| copy.id == loser.replica)
        };
        for (loser, subject) in round.found.iter().filter(|(loser, _)| !is_copy(loser)) {
            let Some(handle) = self.replicas.handle(loser.replica) else {
                continue;
            };
            if self.was_taken_out_by_other(loser, round) {
                continue;
            }
            handle.update(|status| status.must_copy = true);
            let reason = self.reason(loser, *subject);
            // An unreadable file does not count as a divergence.
            self.replicas
                .in_sync_set()
                .start_taking_out(loser.replica, &reason, loser.readable);
        }
    }

    /// Whether another comparison has taken the replica out during this round. The same damage
    /// would otherwise cause a second copy, and count twice towards the quarantine.
    fn was_taken_out_by_other(self, loser: &DivergentReplica, round: &VerificationRound) -> bool {
        self.replicas.replica(loser.replica).is_some_and(|replica| {
            let serves_same_rows = replica.state == ReplicaState::InSync
                && replica.incarnation == Some(loser.incarnation);
            !serves_same_rows && replica.diverged_at.last() >= Some(&round.began_at)
        })
    }

    fn reason(self, loser: &DivergentReplica, subject: HashSubject) -> String {
        let what = describe(self.replicas, subject);
        if loser.readable {
            format!("{what} differ from the others'")
        } else {
            format!("{what} cannot be read")
        }
    }
}
