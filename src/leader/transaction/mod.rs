//! Open transactions. The leader keeps their claims and the rows that they have
//! written.
//!
//! No engine holds a transaction open for a client. `evaluate` runs the
//! statements and collects their rows in [`Written`], and COMMIT logs all of
//! them at once.

mod commit;
mod rows;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Kept;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Schema;
use pyql_endpoint::{Overlay, SnapshotId};
use pyql_parser::command::Isolation;
use pyql_types::id::{Index, SchemaVersion, TableId, UserId};
use pyql_types::receipt::Receipt;
use tokio_util::sync::CancellationToken;

use super::chosen::Chosen;
use super::claim::{ClaimKey, Claimed, Contended, Held, Mode, Owner, Watch};
use super::cluster::DataCluster;
use super::conversion::{SchemaChangeEffects, TableConversion};
use super::deferral::{Deferral, Deferred};
use super::refused::{Refused, cancelled};
use super::replica::Member;
use super::sequence::OwnSequences;
use super::temporary::{Objects, Temporary, Uncommitted};
use super::written::Written;

pub use commit::cannot_prepare;

/// A transaction that has not ended yet.
pub struct OpenTransaction {
    pub cluster: Arc<DataCluster>,
    pub owner: Owner,
    /// The user whose access rights are checked at COMMIT; `None` for the
    /// system itself.
    pub user: Option<UserId>,
    /// The replica that the session has chosen, for the transaction's snapshot.
    pub replica: Option<Chosen>,
    pub isolation: Isolation,
    pub read_only: bool,
    /// The schema of the written rows; set by the first write.
    pub schema: Option<Arc<Schema>>,
    /// The schema changes of the transaction, and the schema before them.
    pub changes: Vec<SchemaChange>,
    pub base: Option<Arc<Schema>>,
    /// The tables whose rows these changes convert, in order.
    pub conversions: Vec<Arc<TableConversion>>,
    /// The estimated bytes that these changes and the written rows add to a replica.
    pub growth: u64,
    /// What queries see instead of the written rows while a STABLE routine runs.
    pub frozen: Option<Arc<Overlay>>,
    /// The rows written since the last schema change.
    pub written: Written,
    pub temporary: Option<Uncommitted>,
    /// The memory of the written rows, which counts towards the limits of the
    /// user.
    pub kept: Option<Kept>,
    /// The size from which on it tries again to move the written rows out of
    /// memory, in bytes.
    pub spill_again: usize,
    /// The rows written before and between the schema changes.
    earlier: Vec<Earlier>,
    /// The number of calls of [`OpenTransaction::begin_step`] that were not
    /// undone.
    steps: usize,
    /// The constraints to be checked when the transaction ends.
    pub deferred: Vec<Deferred>,
    /// The effect of SET CONSTRAINTS.
    pub deferral: Deferral,
    /// The tables that a serializable transaction has read.
    tables_read: BTreeSet<TableId>,
    /// The tables in which a serializable transaction has looked up keys. The
    /// results stay valid while the keys are claimed.
    tables_searched: BTreeSet<TableId>,
    /// Whether the transaction has used a sequence.
    pub used_sequence: bool,
    /// Whether it has evaluated a write on other than temporary tables.
    pub has_evaluated: bool,
    /// The sequences that the transaction has created or restarted.
    pub sequences: Arc<OwnSequences>,
    pub whole: TableClaims,
    /// What the log is to remember of its request.
    pub receipt: Option<Arc<Receipt>>,
    snapshot: Option<Snapshot>,
    savepoints: Vec<Savepoint>,
    /// Whether the claims are released by the submission instead of by dropping
    /// this.
    submitted: bool,
}

/// A snapshot that a transaction holds open on a replica.
#[derive(Clone)]
pub struct HeldSnapshot {
    pub member: Arc<Member>,
    pub id: SnapshotId,
    pub index: Index,
}

struct Snapshot {
    held: HeldSnapshot,
    /// The schema at the time of the snapshot.
    schema: Arc<Schema>,
    /// Keeps recording changed keys while the snapshot is open.
    _watch: Watch,
    closer: Closer,
}

/// Closes a snapshot on its replica when the transaction ends.
pub struct Closer {
    cluster: Arc<DataCluster>,
    held: HeldSnapshot,
}

impl Closer {
    pub fn new(cluster: &Arc<DataCluster>, held: &HeldSnapshot) -> Closer {
        Closer {
            cluster: cluster.clone(),
            held: held.clone(),
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        let held = self.held.clone();
        self.cluster.tasks.spawn("close snapshot", async move {
            held.member.endpoint.close_snapshot(held.id).await;
        });
    }
}

/// The rows written between two schema changes.
struct Earlier {
    /// The number of schema changes before these rows.
    changes: usize,
    written: Written,
}

struct Savepoint {
    name: String,
    place: Place,
    claims: usize,
    whole: TableClaims,
}

/// A state of a transaction to which a failed statement or ROLLBACK TO
/// SAVEPOINT returns.
pub struct Place {
    written: usize,
    temporary: Option<Objects>,
    earlier: usize,
    steps: usize,
    deferred: usize,
    changes: usize,
    conversions: usize,
    growth: u64,
    sequences: usize,
    schema: Option<Arc<Schema>>,
}

/// The tables that a transaction has claimed as a whole, so that it does not
/// have to claim their keys.
#[derive(Clone, Debug, Default)]
pub struct TableClaims {
    /// Tables in which the transaction may write any row.
    pub written: BTreeSet<TableId>,
    /// Tables in which no other transaction may write.
    pub shared: BTreeSet<TableId>,
}

impl TableClaims {
    /// Whether the claim of the whole table makes the claim of one of its keys
    /// unnecessary.
    pub fn covers(&self, table: TableId, mode: Mode) -> bool {
        let shared = mode == Mode::KeyShare && self.shared.contains(&table);
        shared || self.written.contains(&table)
    }
}

/// Limits on waiting for a claim.
#[derive(Clone)]
pub struct WaitLimits {
    pub cancel: CancellationToken,
    /// `lock_timeout`; `None` if only the statement's own time limit applies.
    pub lock_timeout: Option<Duration>,
    /// The owner of the session's advisory locks, which can be part of a deadlock.
    pub session: Owner,
}

impl WaitLimits {
    /// Waits for a claim until the statement is cancelled or `lock_timeout` is over.
    pub async fn wait<T>(
        &self,
        cluster: &DataCluster,
        claim: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            claimed = claim => claimed,
            () = self.cancel.cancelled() => Err(cancelled()),
            // The claims of aborted tasks are never released.
            () = cluster.replicas.stopped().cancelled() => {
                Err(Error::unavailable("this node no longer leads"))
            }
            () = lock_timeout(cluster, self.lock_timeout) => {
                let message = "canceling statement due to lock timeout";
                Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, message))
            }
        }
    }
}

impl OpenTransaction {
    pub fn new(
        cluster: Arc<DataCluster>,
        isolation: Isolation,
        read_only: bool,
    ) -> OpenTransaction {
        let owner = cluster.claims.new_owner();
        OpenTransaction {
            cluster,
            owner,
            user: None,
            replica: None,
            isolation,
            read_only,
            schema: None,
            changes: Vec::new(),
            base: None,
            conversions: Vec::new(),
            growth: 0,
            frozen: None,
            written: Written::default(),
            temporary: None,
            kept: None,
            spill_again: 0,
            earlier: Vec::new(),
            steps: 0,
            deferred: Vec::new(),
            deferral: Deferral::default(),
            tables_read: BTreeSet::new(),
            tables_searched: BTreeSet::new(),
            used_sequence: false,
            has_evaluated: false,
            sequences: Arc::default(),
            whole: TableClaims::default(),
            snapshot: None,
            savepoints: Vec::new(),
            receipt: None,
            submitted: false,
        }
    }

    /// Lets the transaction change the temporary objects of its session.
    pub fn include(&mut self, temporary: &Arc<Temporary>) {
        self.temporary = Some(Uncommitted::begin(temporary));
        self.written.temporary = Some(temporary.clone());
    }

    /// Returns a stored schema with the temporary objects of the session.
    pub fn with_temporary(&self, stored: Arc<Schema>) -> Arc<Schema> {
        match &self.written.temporary {
            Some(temporary) => temporary.over(stored),
            None => stored,
        }
    }

    /// Records the schema with which a statement has written rows for the log, if any.
    pub fn note_schema(&mut self, schema: &Arc<Schema>) {
        if self.schema.is_none() && (schema.extends.is_none() || !self.written.is_empty()) {
            self.schema = Some(schema.stored().clone());
        }
    }

    /// The snapshot that all statements of the transaction read, once it is open.
    pub fn snapshot(&self) -> Option<HeldSnapshot> {
        self.snapshot.as_ref().map(|snapshot| snapshot.held.clone())
    }

    /// Keeps a snapshot with this schema until the transaction ends. `watch` must have
    /// begun before it was opened.
    pub fn keep_snapshot(&mut self, held: HeldSnapshot, schema: Arc<Schema>, watch: Watch) {
        self.snapshot = Some(Snapshot {
            closer: Closer::new(&self.cluster, &held),
            held,
            schema,
            _watch: watch,
        });
    }

    /// Records the tables that a statement reads. If one of them has changed
    /// since the snapshot, a serializable transaction that writes fails at
    /// COMMIT.
    pub fn note_reads<'a>(&mut self, tables: impl IntoIterator<Item = &'a TableId>) {
        if self.isolation == Isolation::Serializable {
            self.tables_read
                .extend(tables.into_iter().filter(|it| !it.is_temporary()));
        }
    }

    /// Records that keys of a table were looked up while they were claimed.
    pub fn note_search(&mut self, table: TableId) {
        if self.isolation == Isolation::Serializable && !table.is_temporary() {
            self.tables_searched.insert(table);
        }
    }

    /// Returns the schema of the replicas, which does not contain this
    /// transaction's own schema changes.
    pub fn stored_schema<'a>(&'a self, now: &'a Arc<Schema>) -> &'a Arc<Schema> {
        self.base.as_ref().unwrap_or(now.stored())
    }

    /// Returns the schema version for reading these tables. With a snapshot
    /// this is the snapshot's version. Fails with 40001 if one of the tables
    /// has changed since.
    pub fn read_version(&self, now: &Arc<Schema>, tables: &[TableId]) -> Result<SchemaVersion> {
        let now = self.stored_schema(now);
        let Some(snapshot) = &self.snapshot else {
            return Ok(now.version);
        };
        let then = &snapshot.schema;
        let same = |table: &TableId| then.table(*table) == now.table(*table);
        if then.version == now.version || tables.iter().all(same) {
            Ok(then.version)
        } else {
            Err(Refused::Replan.into_error())
        }
    }

    pub fn snapshot_index(&self) -> Option<Index> {
        self.snapshot
            .as_ref()
            .map(|snapshot| snapshot.closer.held.index)
    }

    /// Claims a key for this transaction. If the key has changed since the
    /// state given by `read_state`, returns [`Claim::Stale`], and the caller must
    /// read it again. A transaction that reads one snapshot fails with 40001
    /// instead.
    pub async fn claim(
        &self,
        key: ClaimKey,
        mode: Mode,
        read_state: ReadState,
        contended: Contended,
        wait_limits: &WaitLimits,
    ) -> Result<Claim> {
        if key.is_temporary() {
            return Ok(Claim::Held);
        }
        let claims = &self.cluster.claims;
        let owners = (self.owner, Some(wait_limits.session));
        let claim = claims.claim_beside(owners, key, mode, contended);
        let claimed = wait_limits.wait(&self.cluster, claim).await?;
        if claimed == Claimed::Skipped {
            return Ok(Claim::Skipped);
        }
        self.check_stale(key, mode, read_state)
    }

    /// Checks whether a claimed key has changed since the state given by
    /// `read_state`.
    pub fn check_stale(&self, key: ClaimKey, mode: Mode, read_state: ReadState) -> Result<Claim> {
        if key.is_temporary() {
            return Ok(Claim::Held);
        }
        let claims = &self.cluster.claims;
        let fixed = self.snapshot_index();
        let index = match read_state {
            ReadState::Fresh => None,
            ReadState::Read(index) => fixed.or(Some(index)),
            ReadState::Snapshot => fixed,
        };
        let stale = index.is_some_and(|index| claims.changed_since(key, mode, index));
        match (stale, fixed) {
            (true, Some(_)) => Err(concurrent_update()),
            (true, None) => Ok(Claim::Stale),
            _ => Ok(Claim::Held),
        }
    }

    /// Whether the key has changed after the transaction's snapshot, if there
    /// is one.
    pub fn changed_since_snapshot(&self, key: ClaimKey) -> bool {
        let fixed = self.snapshot_index();
        fixed.is_some_and(|index| self.cluster.claims.changed_since(key, Mode::Update, index))
    }

    /// Returns the error for a constraint that a row of another transaction violates. If this one
    /// is SERIALIZABLE and has read the table without seeing that change, it is 40001: a repetition
    /// would see the row. `mode` tells which changes of the key count.
    pub fn violation(&self, table: TableId, key: ClaimKey, mode: Mode, error: Error) -> Error {
        let snapshot = self.snapshot_index();
        let snapshot = snapshot.filter(|_| self.tables_read.contains(&table));
        if snapshot.is_some_and(|index| self.cluster.claims.changed_since(key, mode, index)) {
            let message =
                "could not serialize access due to read/write dependencies among transactions";
            return Error::new(SqlState::SERIALIZATION_FAILURE, message)
                .hint("The transaction might succeed if retried.");
        }
        error
    }

    /// Like [`OpenTransaction::violation`] for a unique or exclusion key. As in PostgreSQL, 40001
    /// also needs a concurrent SERIALIZABLE writer that has read the table.
    pub fn duplicate(&self, table: TableId, key: ClaimKey, error: Error) -> Error {
        if self.changed_since_snapshot(ClaimKey::readers(table)) {
            return self.violation(table, key, Mode::KeyShare, error);
        }
        error
    }

    pub fn savepoint(&mut self, name: String) {
        let claims = self.cluster.claims.mark(self.owner);
        self.savepoints.push(Savepoint {
            name,
            place: self.place(),
            claims,
            whole: self.whole.clone(),
        });
    }

    /// Begins a new step, with or without a schema change. Rows written from
    /// now on come after it in the log. Existing written rows are converted.
    pub async fn begin_step(
        &mut self,
        change: Option<&SchemaChange>,
        effects: &SchemaChangeEffects,
    ) -> Result<()> {
        let before = self.changes.len();
        self.steps += 1;
        if let Some(bulk) = self.written.bulk() {
            let changes = before + usize::from(change.is_some());
            bulk.begin_step(effects, self.steps, changes).await?;
        } else {
            let next = self.written.after(effects)?;
            self.earlier.push(Earlier {
                changes: before,
                written: std::mem::replace(&mut self.written, next),
            });
        }
        self.changes.extend(change.cloned());
        self.conversions.extend(effects.conversion.clone());
        Ok(())
    }

    /// Whether it has written rows, before or after its last schema change.
    pub fn has_written_rows(&self) -> bool {
        let mut earlier = self.earlier.iter().map(|it| &it.written);
        !self.written.is_empty() || earlier.any(|written| !written.is_empty())
    }

    /// Returns the conversions of a table's rows since the first schema change.
    pub fn conversions_of(&self, table: TableId) -> Vec<Arc<TableConversion>> {
        let conversions = self.conversions.iter().filter(|it| it.table == table);
        conversions.cloned().collect()
    }

    pub fn place(&self) -> Place {
        Place {
            written: self.written.mark(),
            temporary: self.written.temporary.as_ref().map(|it| it.objects()),
            earlier: self.earlier.len(),
            steps: self.steps,
            deferred: self.deferred.len(),
            changes: self.changes.len(),
            conversions: self.conversions.len(),
            growth: self.growth,
            sequences: self.sequences.mark(),
            schema: self.schema.clone(),
        }
    }

    /// Undoes everything that was written after a place. Claims are kept.
    pub fn return_to(&mut self, place: &Place) {
        if let Some(earlier) = self.earlier.drain(place.earlier..).next() {
            self.written = earlier.written;
        }
        self.steps = place.steps;
        if let (Some(temporary), Some(objects)) = (&self.written.temporary, &place.temporary) {
            temporary.return_to(objects.clone());
        }
        self.written.undo_to(place.written, place.steps);
        self.deferred.truncate(place.deferred);
        self.changes.truncate(place.changes);
        self.conversions.truncate(place.conversions);
        self.growth = place.growth;
        self.sequences.undo_to(place.sequences);
        self.schema = place.schema.clone();
        if self.changes.is_empty() {
            self.base = None;
        }
    }

    /// The transaction's own rows as its queries see them, or `None` if there are none.
    pub fn overlay(&mut self) -> Result<Option<Arc<Overlay>>> {
        match &self.frozen {
            Some(frozen) => Ok(Some(frozen.clone())),
            None => self.written.overlay(),
        }
    }

    pub fn release_savepoint(&mut self, name: &str) -> Result<()> {
        let place = self.savepoint_place(name)?;
        self.savepoints.truncate(place);
        Ok(())
    }

    pub fn rollback_to(&mut self, name: &str) -> Result<()> {
        let place = self.savepoint_place(name)?;
        self.savepoints.truncate(place + 1);
        self.fail_to_savepoint();
        Ok(())
    }

    /// Rolls a failed transaction back to its innermost savepoint and releases
    /// the claims taken since. Returns `false` if there is no savepoint.
    pub fn fail_to_savepoint(&mut self) -> bool {
        let Some(savepoint) = self.savepoints.pop() else {
            return false;
        };
        self.return_to(&savepoint.place);
        self.whole = savepoint.whole.clone();
        let claims = &self.cluster.claims;
        claims.release_after(self.owner, savepoint.claims);
        // An error may have told the client the result of a lookup, which the
        // released claims no longer protect. The tables therefore count as
        // read.
        self.tables_read.append(&mut self.tables_searched);
        self.savepoints.push(savepoint);
        true
    }

    fn savepoint_place(&self, name: &str) -> Result<usize> {
        self.savepoints
            .iter()
            .rposition(|savepoint| savepoint.name == name)
            .ok_or_else(|| {
                let message = format!("savepoint \"{name}\" does not exist");
                Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, message)
            })
    }

    /// Rolls the transaction back. Dropping it has the same effect.
    pub fn rollback(self) {
        drop(self);
    }

    /// Returns the owner of the claims, which the caller must release.
    pub fn keep_claims(mut self) -> Owner {
        self.submitted = true;
        self.owner
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        if !self.submitted {
            self.cluster.claims.release(&Held::Of(self.owner), None);
        }
    }
}

/// The state since which a claimed key must not have changed.
#[derive(Clone, Copy, Debug)]
pub enum ReadState {
    /// No state: the key is read only after it is claimed.
    Fresh,
    /// The key was read at this index, or on the transaction's snapshot.
    Read(Index),
    /// The transaction's snapshot, if it has one.
    Snapshot,
}

pub fn concurrent_update() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not serialize access due to concurrent update",
    )
}

/// The result of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Held,
    /// The key is claimed, but it has changed since it was read.
    Stale,
    Skipped,
}

async fn lock_timeout(cluster: &DataCluster, limit: Option<Duration>) {
    match limit {
        Some(limit) => cluster.runtime.sleep(limit).await,
        None => std::future::pending().await,
    }
}
