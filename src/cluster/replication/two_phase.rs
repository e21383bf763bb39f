//! The participant's side of a two-phase commit (Gray, Notes on Data Base Operating Systems, 1978).
//!
//! PREPARE TRANSACTION logs the rows and locks of a transaction without applying them. Each leader
//! holds these locks, so that nothing can make the commit fail. The commit logs the rows again, in
//! the transaction that ends the prepared one. Replicas know nothing of all this.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::User;
use pyql_catalog::budget::Limit;
use pyql_transaction::chunks;
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{HeldLocks, LockKey, Mode, Owner};
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{Index, UserId};
use pyql_types::idempotency::IdempotencyRecord;
use pyql_types::two_phase::{PreparedTransaction, TwoPhaseRecord, TwoPhaseStep};
use pyql_types::write::Write;
use tokio::sync::oneshot;

use super::cluster::DataCluster;
use super::prepared::name_in_use;
use super::submit::submit;
use super::transaction::OpenTransaction;

/// The maximum size of a prepared transaction, which every node keeps in memory.
const BYTES_MAX: usize = chunks::ENTRY_BYTES_MAX;

const LOCK_BYTES: usize = size_of::<(u128, u16)>();

/// The session that prepares or finishes a transaction.
pub struct Participant {
    /// The data cluster to which the session is connected.
    pub cluster: Arc<DataCluster>,
    /// The session's user, who must be allowed to finish the transaction.
    pub user: Arc<User>,
    /// The idempotency record to be logged for the session's request.
    pub idempotency_record: IdempotencyRecord,
}

/// Prepares a transaction whose deferred constraints are checked. It is rolled back if this fails.
pub async fn prepare(
    participant: Participant,
    mut transaction: OpenTransaction,
    (name, number): (&str, i64),
) -> Result<()> {
    let cluster = participant.cluster.clone();

    // Every node keeps a prepared transaction in memory, so its size is limited, alone and with the
    // others.
    let writes = transaction
        .take_writes_to_prepare()?
        .ok_or_else(too_large)?;
    let locks = lasting_locks(&cluster, transaction.owner())?;
    let bytes = chunks::size_of(&writes) + locks.len() * LOCK_BYTES;
    if bytes > BYTES_MAX {
        return Err(too_large());
    }
    let guest = guest_account(&cluster, participant.user.id);
    check_budget(&cluster, bytes, guest.is_some())?;

    if logged(&cluster, name).is_some() {
        return Err(name_in_use(name));
    }

    // COMMIT PREPARED must not fail, so the storage is charged now.
    cluster
        .sequencer
        .storage
        .take(transaction.rows().growth())?;

    // The locks are logged with the rows, so that a later leader can take them again.
    let prepared = Arc::new(PreparedTransaction {
        name: name.to_owned(),
        number,
        user: participant.user.id,
        prepared_at: cluster.runtime.unix_micros() + UNIX_EPOCH,
        writes,
        locks: locks
            .iter()
            .map(|(key, mode)| (key.0, *mode as u16))
            .collect(),
        bytes,
        growth: transaction.rows().growth(),
    });
    cluster.prepared.add(name, transaction.owner(), guest)?;

    // Up to here an error drops the transaction and its locks. From here on, `settle` releases
    // them.
    let owner = transaction.keep_locks();
    take_step(
        participant,
        (name, owner),
        TwoPhaseStep::Prepare(prepared),
        Vec::new(),
    )
    .await
}

/// Returns the locks that a prepared transaction keeps, and releases those of LOCK IN ACCESS SHARE
/// MODE. The commit does not need them, and a user who may only read could block DDL for ever.
fn lasting_locks(cluster: &DataCluster, owner: Owner) -> Result<Vec<(LockKey, Mode)>> {
    let schema = cluster.definition()?.schema.clone();
    let tables: HashSet<_> = schema.tables.keys().map(|id| LockKey::table(*id)).collect();
    let locks = cluster.locks.detach(owner).into_iter();
    let (released, kept): (Vec<_>, Vec<_>) =
        locks.partition(|(key, mode)| *mode == Mode::KeyShare && tables.contains(key));
    cluster.locks.release_some(owner, &released);
    Ok(kept)
}

/// The account of a user who must leave room for others; `None` for the owner and for admins.
fn guest_account(cluster: &DataCluster, user: UserId) -> Option<UserId> {
    let catalog = cluster.log.node.catalog();
    let both = catalog.cluster(cluster.id).zip(catalog.users.get(&user));
    let administers = both.is_some_and(|(entry, user)| entry.is_administered_by(user));
    (!administers).then(|| catalog.account_of(user))
}

/// Fails if the prepared transactions together would exceed the size limit of definitions. Every
/// node keeps them in memory. Guests leave a fifth to the owner.
fn check_budget(cluster: &DataCluster, bytes: usize, is_guest: bool) -> Result<()> {
    let catalog = cluster.log.node.catalog();
    let owner = cluster.entry()?.owner;
    for limit in [Limit::DefinitionBytesPerUser, Limit::DefinitionBytes] {
        let counted = catalog.counted(limit, owner);
        let prepared = counted.map(|other| cluster.log.node.prepared_bytes(other.id));
        let used = bytes + prepared.sum::<usize>();
        if let Some(value) = catalog.limit(limit, owner, None)
            && used as u64 > value - if is_guest { value / 5 } else { 0 }
        {
            return Err(limit
                .exceeded(value)
                .detail("It also bounds the size of prepared transactions."));
        }
    }
    Ok(())
}

/// Commits or rolls back the prepared transaction with a name.
pub async fn finish(participant: Participant, name: &str, commits: bool) -> Result<()> {
    let cluster = participant.cluster.clone();
    let Some(prepared) = logged(&cluster, name) else {
        // A leader that was replaced would not know it.
        cluster.replicas.confirm_lead().await?;
        return Err(unknown(name));
    };
    check_right(&participant, prepared.user)?;
    let guest = guest_account(&cluster, prepared.user);
    let owner = cluster
        .prepared
        .enter(name, guest, || lock(&cluster, &prepared))?;
    // Another session may have finished it meanwhile.
    if logged(&cluster, name).is_none_or(|current| current.number != prepared.number) {
        settle(&cluster, (name, owner), None);
        return Err(unknown(name));
    }
    let writes = if commits {
        prepared.writes.clone()
    } else {
        Vec::new()
    };
    take_step(
        participant,
        (name, owner),
        TwoPhaseStep::Finish(name.to_owned()),
        writes,
    )
    .await
}

/// Takes the locks of the prepared transactions, before a new leader serves any session.
pub fn restore(cluster: &DataCluster) {
    for prepared in cluster.log.with_signals(|signals| signals.prepared.all()) {
        let guest = guest_account(cluster, prepared.user);
        if cluster
            .prepared
            .enter(&prepared.name, guest, || lock(cluster, &prepared))
            .is_ok()
        {
            cluster.prepared.leave(&prepared.name, true);
        }
    }
}

/// Logs a step of a two-phase commit. It continues if the caller stops waiting, since the locks
/// depend on its outcome.
async fn take_step(
    participant: Participant,
    (name, owner): (&str, Owner),
    step: TwoPhaseStep,
    writes: Vec<Write>,
) -> Result<()> {
    let name = name.to_owned();
    let (tell, told) = oneshot::channel();
    let cluster = participant.cluster.clone();
    cluster.clone().tasks.spawn("two-phase commit", async move {
        let has_rows = !writes.is_empty();
        let logged = log(participant, step, writes).await;
        let written = if has_rows {
            logged.as_ref().ok().copied()
        } else {
            None
        };
        settle(&cluster, (&name, owner), written);
        drop(tell.send(logged.map(drop)));
    });
    let stopped = || Error::new(SqlState::OUTCOME_UNKNOWN, "the leader has stopped");
    told.await.unwrap_or_else(|_| Err(stopped()))
}

/// The time for which COMMIT PREPARED, which no client can cancel, waits for another program's lock in
/// an external replica. The transaction then stays prepared.
const LOCK_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(10);

async fn log(participant: Participant, step: TwoPhaseStep, writes: Vec<Write>) -> Result<Index> {
    let cluster = &participant.cluster;
    let stable = participant.cluster.replicas.stable();
    let order = CommitRequest {
        id: cluster.ids.next(),
        content: CommitContent::Writes(writes),
        // It was counted when it was prepared, and the promise to commit outlasts the limit.
        growth: 0,
        // The privileges were checked when it was prepared, and the promise to commit outlasts them.
        user: matches!(step, TwoPhaseStep::Prepare(_)).then_some(participant.user.id),
        // The locks keep the tables of the rows as they were.
        schema: cluster.definition()?.schema.clone(),
        read: None,
        sequence_values: Vec::new(),
        idempotency_record: Some(Arc::new(IdempotencyRecord {
            phase: Some(TwoPhaseRecord { step, stable }),
            ..participant.idempotency_record
        })),
    };
    let decided = submit(
        cluster,
        HeldLocks::Point(Vec::new()),
        order,
        cluster.tasks.token(),
        Some(LOCK_WAIT_MAX),
    )
    .await;
    match decided.map_err(StatementError::into_error) {
        // No client has asked for that.
        Err(error) if error.state() == SqlState::QUERY_CANCELED => {
            Err(Error::unavailable("the leader has stopped"))
        }
        decided => Ok(decided?.0),
    }
}

/// Releases the locks of a transaction unless the log has it as prepared. `written` is the entry
/// that has its rows.
fn settle(cluster: &DataCluster, (name, owner): (&str, Owner), written: Option<Index>) {
    // The log decides, not the result of the call: a failed COMMIT PREPARED leaves the transaction
    // prepared.
    let is_prepared = logged(cluster, name).is_some();
    if !is_prepared {
        cluster.locks.release(&HeldLocks::Of(owner), written);
    }
    cluster.prepared.leave(name, is_prepared);
}

fn lock(cluster: &DataCluster, prepared: &PreparedTransaction) -> Owner {
    let owner = cluster.locks.new_owner();
    for (key, bit) in &prepared.locks {
        for mode in Mode::ALL.into_iter().filter(|mode| *mode as u16 == *bit) {
            // Only after a skipped commit can another have the key. Replicas then notice if the row
            // has changed.
            cluster.locks.try_acquire(owner, LockKey(*key), mode);
        }
    }
    owner
}

fn logged(cluster: &DataCluster, name: &str) -> Option<Arc<PreparedTransaction>> {
    cluster
        .log
        .with_signals(|signals| signals.prepared.get(name))
}

fn check_right(Participant { cluster, user, .. }: &Participant, preparer: UserId) -> Result<()> {
    if user.id == preparer || cluster.entry()?.is_administered_by(user) {
        Ok(())
    } else {
        Err(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            "permission denied to finish prepared transaction",
        )
        .hint("Must be an admin, the owner of the database or the user that prepared the transaction."))
    }
}

fn unknown(name: &str) -> Error {
    Error::new(
        SqlState::UNDEFINED_OBJECT,
        format!("prepared transaction with identifier \"{name}\" does not exist"),
    )
}

fn too_large() -> Error {
    let message =
        format!("a prepared transaction can have at most {BYTES_MAX} bytes of rows and locks");
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}
