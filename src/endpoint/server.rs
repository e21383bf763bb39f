//! An endpoint for a replica in a database server.
//!
//! One request at a time uses the connection that writes. It is opened again
//! after it was lost. If the database then has an earlier position than before,
//! because the server lost its last commits or a backup was restored, the replica
//! begins a new incarnation.
//!
//! Queries do not run here. The leader fetches rows and runs them itself; see
//! [`reads`](super::reads).

mod source;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use pyql_base::runtime::{Instant, Runtime};
use pyql_catalog::{Counters, EngineKind};
use pyql_db_server::connection::Server;
use pyql_db_server::snapshot::{Snapshot, Waiting};
use pyql_db_server::writer::Writer;
use pyql_sqlite::hash::Piece;
use pyql_sqlite::position::LogPosition;
use pyql_sqlite::writer::Portion;
use pyql_sqlite::{StorageError, copy, difference};
use pyql_types::difference::{Difference, Written};
use pyql_types::id::{ClusterId, Index, Term};
use pyql_types::write::Outcome;
use tokio::sync::{Mutex, MutexGuard, oneshot};

use super::gate::Gate;
use super::kept::Kept;
use super::portion::{Suspect, failed, portion};
use super::reads::Reads;
use super::{
    Applied, Apply, Copied, CopySource, Endpoint, Fault, Grant, HashRequest, Position, Stamp,
    Subject, TableHash,
};

use source::Readers;

/// The interval at which the server is asked how much of its log is on disk.
const DURABLE_PERIOD: Duration = Duration::from_millis(500);

/// The maximum time to wait for a snapshot at an index of the log.
const PIN_WAIT: Duration = Duration::from_secs(5);

/// The time for which a short call waits for those before it.
const BUSY_MAX: Duration = Duration::from_secs(2);

/// The number of tries to release tables that other programs have locked. Each waits for
/// two seconds.
const RELEASE_TRIES: u32 = 15;

/// An endpoint for a replica in a database server.
pub(crate) struct InServer {
    runtime: Runtime,
    server: Arc<dyn Server>,
    cluster: ClusterId,
    gate: Arc<Gate>,
    pub reads: Arc<Reads>,
    readers: Readers,
    /// The files of copies are named after this one.
    copies: PathBuf,
    kept: Arc<Kept>,
    state: Mutex<State>,
    /// The connection that shows that the server responds while the other one is
    /// busy.
    pulse: Mutex<Option<Waiting>>,
}

struct State {
    /// `None` if the database could not be opened; each request tries again.
    writer: Option<Writer>,
    /// The last known position, which a new connection must have reached.
    reached: Option<LogPosition>,
    /// The highest term that delivered to this incarnation.
    term: Term,
    suspect: Suspect,
    durable: Index,
    durable_asked: Option<Instant>,
    /// Snapshots that are to be taken when the replica reaches their index.
    pins: Vec<Pin>,
}

/// A snapshot that is to be taken when exactly the entries up to `at` are
/// applied.
struct Pin {
    at: Index,
    waiting: Waiting,
    reply: oneshot::Sender<Result<Snapshot, Fault>>,
}

impl InServer {
    /// The files of copies are named after `copies`.
    pub(crate) fn new(
        server: Arc<dyn Server>,
        cluster: ClusterId,
        copies: PathBuf,
        runtime: &Runtime,
    ) -> InServer {
        let gate = Arc::new(Gate::new(runtime.clone(), Index(0)));
        let readers = Readers {
            runtime: runtime.clone(),
            server: server.clone(),
            recent: Arc::default(),
            idle: Arc::default(),
        };
        InServer {
            reads: Arc::new(Reads::new(Box::new(readers.clone()), &gate, runtime)),
            readers,
            gate,
            runtime: runtime.clone(),
            server,
            cluster,
            kept: Arc::new(Kept::open(&copies)),
            copies,
            state: Mutex::new(State {
                writer: None,
                reached: None,
                term: Term(0),
                suspect: Suspect::default(),
                durable: Index(0),
                durable_asked: None,
                pins: Vec::new(),
            }),
            pulse: Mutex::new(None),
        }
    }

    /// Waits for a connection as long as the leader waits for a short call.
    async fn lock_soon<'a, T>(&self, connection: &'a Mutex<T>) -> Result<MutexGuard<'a, T>, Fault> {
        let locked = self.runtime.timeout(BUSY_MAX, connection.lock()).await;
        locked.map_err(|_| Fault::Unreachable("the database is busy".to_owned()))
    }

    /// The open writer. Fails if the database has the rows of another data
    /// cluster.
    async fn writer<'a>(&self, state: &'a mut State) -> Result<&'a mut Writer, Fault> {
        let writer = self.open(state).await?;
        match writer.cluster() {
            Some(cluster) if cluster != self.cluster => Err(Fault::Failed(
                "the database has the rows of another data cluster".to_owned(),
            )),
            _ => Ok(writer),
        }
    }

    /// Opens the database if that is necessary. If it fails, the replica is away:
    /// no copy could repair it, and it may still have its rows.
    async fn open<'a>(&self, state: &'a mut State) -> Result<&'a mut Writer, Fault> {
        if state.writer.as_ref().is_some_and(Writer::is_closed) {
            state.writer = None;
        }
        let open = match state.writer.take() {
            Some(open) => open,
            None => {
                let opened = Writer::open(&*self.server, &self.runtime, Index(0)).await;
                opened.map_err(|error| Fault::Unreachable(error.to_string()))?
            }
        };
        // An open connection, too, reads its position again after a failure.
        let found = open.standing();
        let same = |reached: LogPosition| {
            let later = found.applied > reached.applied;
            later || (found.applied, found.chain) == (reached.applied, reached.chain)
        };
        if !state.reached.is_none_or(same) {
            self.begin_incarnation(state);
        }
        *self.readers.recent.lock() = Some(open.recent().clone());
        self.gate.applied_to(open.standing().applied);
        state.reached = Some(open.standing());
        state.term = state.term.max(open.standing().term);
        Ok(state.writer.insert(open))
    }

    fn begin_incarnation(&self, state: &mut State) {
        self.gate.begin_incarnation(Index(0));
        // Their prepared statements may be for other tables.
        self.readers.idle.lock().clear();
        state.reached = None;
        state.term = Term(0);
        state.suspect = Suspect::default();
        state.durable = Index(0);
        state.durable_asked = None;
        // The waiting callers get an error.
        state.pins.clear();
    }

    /// Whether it is time to ask the server what is on disk.
    fn is_due(&self, state: &State) -> bool {
        let asked = state.durable_asked;
        asked.is_none_or(|asked| self.runtime.now().since(asked) >= DURABLE_PERIOD)
    }

    async fn check_in(&self, state: &mut State) -> Result<(), Fault> {
        match self.writer(state).await?.check().await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fault(state, error).await),
        }
    }

    async fn position_in(&self, state: &mut State) -> Result<Position, Fault> {
        let now = self.runtime.now();
        let due = self.is_due(state);
        let writer = self.writer(state).await?;
        let durable = if due {
            Some(writer.durable().await.map_err(failed)?)
        } else {
            None
        };
        let standing = writer.standing();
        if let Some(durable) = durable {
            (state.durable, state.durable_asked) = (durable, Some(now));
        }
        Ok(Position {
            incarnation: self.gate.incarnation(),
            applied: standing.applied,
            durable: state.durable.min(standing.applied),
            chain: standing.chain,
            term: state.term.max(standing.term),
            schema: standing.schema,
        })
    }

    /// Applies entries and stops at each index at which a snapshot is wanted, to
    /// take it.
    async fn apply_and_pin(
        &self,
        state: &mut State,
        mut portion: Portion<'_>,
    ) -> Result<Vec<Outcome>, StorageError> {
        state.pins.retain(|pin| !pin.reply.is_closed());
        let mut outcomes = Vec::new();
        loop {
            let State { writer, pins, .. } = &mut *state;
            let writer = writer.as_mut();
            let writer = writer.ok_or_else(|| StorageError::failed("the database is closed"))?;
            let places = pins.iter().map(|pin| pin.at);
            let Some(at) = places.filter(|at| *at < portion.upto).min() else {
                outcomes.extend(writer.apply(&portion, &mut |_| {}).await?);
                take_pins(pins, portion.upto).await;
                return Ok(outcomes);
            };
            let before = portion.entries.partition_point(|entry| entry.index <= at);
            let later = portion.entries.split_off(before);
            if !portion.entries.is_empty() {
                let upto = std::mem::replace(&mut portion.upto, at);
                outcomes.extend(writer.apply(&portion, &mut |_| {}).await?);
                (portion.after, portion.upto) = (at, upto);
            }
            portion.entries = later;
            take_pins(pins, at).await;
        }
    }

    async fn fault(&self, state: &mut State, error: StorageError) -> Fault {
        match error {
            StorageError::WrongPosition => match self.position_in(state).await {
                Ok(position) => Fault::WrongPosition(Box::new(position)),
                Err(fault) => fault,
            },
            StorageError::Tampered(what) => {
                self.begin_incarnation(state);
                // The leader knows now, and decides whether the rows are used.
                if let Some(mut writer) = state.writer.take()
                    && let Err(error) = writer.forget_edits().await
                {
                    tracing::debug!(%error, "an edit will be reported again");
                }
                Fault::Tampered(what)
            }
            StorageError::Transaction {
                index,
                transaction,
                message,
            } => state.suspect.failed(index, transaction, message),
            StorageError::Locked { .. } | StorageError::Failed(_) | StorageError::Unreadable(_) => {
                failed(error)
            }
        }
    }

    /// Takes a snapshot when the replica has applied exactly the entries up to
    /// `at`, or at once if it has applied those up to `from`.
    async fn snapshot_at(&self, request: &HashRequest) -> Result<Snapshot, Fault> {
        let waiting = self.readers.connection().await?;
        let (reply, snapshot) = oneshot::channel();
        let pin = Pin {
            at: request.at,
            waiting,
            reply,
        };
        {
            let mut state = self.state.lock().await;
            let position = self.position_in(&mut state).await?;
            if position.incarnation != request.incarnation {
                return Err(Fault::Incarnation(position.incarnation));
            }
            if position.applied > request.at {
                self.readers.keep(pin.waiting);
                return Err(Fault::WrongPosition(Box::new(position)));
            }
            state.pins.push(pin);
            if position.applied >= request.from {
                take_pins(&mut state.pins, request.at).await;
            }
        }
        let late = |_| Fault::Failed(format!("it does not come to entry {}", request.at));
        let taken = self.runtime.timeout(PIN_WAIT, snapshot).await;
        let closed = |_| Fault::Failed("the database was opened again".to_owned());
        taken.map_err(late)?.map_err(closed)?
    }
}

/// Takes the snapshots that are due when exactly the entries up to `at` are
/// applied.
async fn take_pins(pins: &mut Vec<Pin>, at: Index) {
    let due: Vec<Pin> = pins.extract_if(.., |pin| pin.at <= at).collect();
    for Pin { waiting, reply, .. } in due {
        let _ = reply.send(waiting.pin().await.map_err(failed));
    }
}

#[async_trait]
impl Endpoint for InServer {
    fn admit(&self, term: Term) -> Result<(), Fault> {
        self.gate.admit_term(term)
    }

    async fn position(&self) -> Result<Position, Fault> {
        let mut state = self.lock_soon(&self.state).await?;
        self.check_in(&mut state).await?;
        self.position_in(&mut state).await
    }

    async fn alive(&self) -> Result<(), Fault> {
        let mut pulse = self.lock_soon(&self.pulse).await?;
        // The server may have closed the connection because it was idle.
        if let Some(mut known) = pulse.take()
            && known.responds().await
        {
            *pulse = Some(known);
        } else {
            *pulse = Some(
                Waiting::connect(&*self.server, &self.runtime)
                    .await
                    .map_err(failed)?,
            );
        }
        Ok(())
    }

    async fn apply(&self, request: Apply) -> Result<Applied, Fault> {
        let mut state = self.state.lock().await;
        let state = &mut *state;
        let writer = self.writer(state).await?;
        if writer.cluster().is_none() {
            writer.set_cluster(self.cluster).await.map_err(failed)?;
        }
        let incarnation = self.gate.incarnation();
        if request.incarnation != incarnation {
            return Err(Fault::Incarnation(incarnation));
        }
        if request.term < state.term {
            return Err(Fault::StaleTerm(state.term));
        }
        self.gate.check_term(Some(request.term))?;
        state.term = request.term;
        self.gate.check_attempt(&request)?;
        // With entries, the check is a part of their transaction.
        if request.entries.is_empty() && self.is_due(state) {
            self.check_in(state).await?;
        }
        let outcomes = match self.apply_and_pin(state, portion(&request)).await {
            Ok(outcomes) => outcomes,
            Err(error) => return Err(self.fault(state, error).await),
        };
        state.suspect = Suspect::default();
        state.reached = state.writer.as_ref().map(Writer::standing);
        let position = self.position_in(state).await?;
        self.gate.applied_to(position.applied);
        if let Some(grant) = &request.grant {
            self.gate.take_grant(grant, position.applied);
        }
        Ok(Applied {
            position,
            outcomes,
            asks: self.gate.now(),
            is_unread: self.gate.take_unread(),
        })
    }

    async fn copy_out(&self, told: Arc<Copied>) -> Result<CopySource, Fault> {
        let path = copy::copy_path(&self.copies, self.runtime.random_u64());
        let waiting = Waiting::connect(&*self.server, &self.runtime).await;
        let mut snapshot = waiting.map_err(failed)?.pin().await.map_err(failed)?;
        let tell = |rows, of_rows| told.set(rows, of_rows);
        if let Err(error) = snapshot.copy_out(&path, &self.runtime, &tell).await {
            // The incomplete copy is useless.
            let _ = self.runtime.disk().remove(&path);
            return Err(failed(error));
        }
        Ok(CopySource {
            index: snapshot.standing.applied,
            chain: snapshot.standing.chain,
            schema: snapshot.schema.clone(),
            path,
            term: None,
        })
    }

    async fn copy_in(&self, source: CopySource, told: Arc<Copied>) -> Result<Position, Fault> {
        let mut state = self.state.lock().await;
        let state = &mut *state;
        let copied = async {
            let standing = copy::inspect(&source.path).map_err(failed)?;
            if (standing.applied, standing.chain) != (source.index, source.chain) {
                return Err(Fault::Failed("the copy is not what it says".to_owned()));
            }
            let writer = self.open(state).await?;
            let copied = writer
                .copy_in(&source.path, &|rows| told.set(rows, 0))
                .await;
            copied.map_err(failed)?;
            writer.set_cluster(self.cluster).await.map_err(failed)
        };
        let copied = tokio::select! {
            biased;
            fault = self.gate.deposed(source.term) => Err(fault),
            copied = copied => copied,
        };
        if matches!(copied, Err(Fault::StaleTerm(_))) {
            // Closing the connection takes back what was loaded.
            state.writer = None;
        }
        copy::discard(&source.path);
        copied?;
        self.begin_incarnation(state);
        self.position_in(state).await
    }

    fn place(&self) -> String {
        self.server.place()
    }

    async fn keep_differences(&self, source: &CopySource, since: Written) -> Result<u64, Fault> {
        let own = self.copy_out(Arc::default()).await?.path;
        let agreed = source.path.clone();
        let kept = self.kept.clone();
        let now = self.runtime.unix_micros();
        let find = move || {
            let found = difference::find(&own, &agreed, &since, now);
            copy::discard(&own);
            found
        };
        let found = self.runtime.blocking(find).await.map_err(failed)?;
        // Rows that a later leader has written meanwhile are no damage.
        self.gate.check_term(source.term)?;
        self.runtime
            .blocking(move || kept.add(found))
            .await
            .map_err(failed)
    }

    fn kept(&self) -> Vec<Difference> {
        self.kept.rows()
    }

    async fn renew(&self, grant: Option<Grant>) -> Result<Stamp, Fault> {
        if let Some(grant) = grant {
            self.gate.take_grant(&grant, self.gate.applied());
        }
        Ok(self.gate.now())
    }

    async fn revoke(&self) -> Result<(), Fault> {
        self.gate.revoke();
        Ok(())
    }

    fn engine(&self) -> EngineKind {
        self.server.engine()
    }

    async fn table_hash(&self, request: HashRequest) -> Result<TableHash, Fault> {
        let mut snapshot = self.snapshot_at(&request).await?;
        let sum = match request.subject {
            Subject::Table(table) => {
                let piece = Piece {
                    table,
                    after: request.after,
                    limit: request.limit,
                };
                snapshot.sum(&piece).await
            }
            Subject::Outcomes => {
                let after = request.after.as_deref();
                let limit = request.limit;
                let sum = snapshot.outcomes_sum(request.at, after, limit).await;
                sum.map(Some)
            }
        };
        let sum = sum.map_err(failed)?;
        self.readers.end(snapshot).await;
        let sum = sum.ok_or_else(|| Fault::Failed(format!("no {:?}", request.subject)))?;
        Ok(TableHash {
            rows: sum.rows,
            hash: sum.hash,
            last: sum.last,
        })
    }

    async fn check(&self) -> Result<(), Fault> {
        self.check_in(&mut *self.lock_soon(&self.state).await?)
            .await
    }

    async fn close(&self) {
        if let Ok(mut state) = self.lock_soon(&self.state).await {
            state.writer = None;
        }
    }

    /// Leaves the tables to the owner of the database.
    async fn release(&self, counters: Counters) {
        let mut state = self.state.lock().await;
        let state = &mut *state;
        for attempt in 1..=RELEASE_TRIES {
            let released = match self.writer(state).await {
                Ok(writer) => writer.release(&counters).await.map_err(failed),
                Err(fault) => Err(fault),
            };
            let Err(fault) = released else { break };
            if attempt == RELEASE_TRIES || !matches!(fault, Fault::Locked { .. }) {
                tracing::error!(%fault, "the tables are still those of a replica; use --release");
                break;
            }
            tracing::warn!(%fault, "the tables are not released yet");
        }
        state.writer = None;
        self.begin_incarnation(state);
    }
}
