//! The state of the writer's thread, which owns the file and classifies
//! failures.
//!
//! When another program has changed the file, or a copy replaces it, the
//! replica begins a new incarnation, because earlier statements about its state
//! are no longer valid.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_db_server::recent::Recent;
use pyql_executor::read::Reader;
use pyql_sqlite::checkpoint::Checkpointer;
use pyql_sqlite::hash::Pinned;
use pyql_sqlite::position::LogPosition;
use pyql_sqlite::writer::{Portion, Writer};
use pyql_sqlite::{StorageError, copy, user_file};
use pyql_types::id::{Index, Term};
use pyql_types::write::Outcome;

use super::config::EmbeddedConfig;
use super::job::{Job, Pin, Reply};
use crate::gate::Gate;
use crate::portion::{Suspect, portion};
use crate::{Applied, Apply, Copied, CopySource, Fault, Position};

type OpenFile = fn(&Path, Index) -> Result<Writer, StorageError>;
type Prepare = fn(&mut Writer, &Portion<'_>) -> Result<(), StorageError>;
type SetAside = fn(&Path) -> Result<(), StorageError>;

/// What the writer's thread shares with others.
pub(super) struct Shared {
    pub(super) runtime: Runtime,
    pub(super) gate: Arc<Gate>,
    pub(super) reader: Arc<Reader>,
    pub(super) recent: Arc<Recent>,
    pub(super) checkpointer: Arc<Mutex<Option<Checkpointer>>>,
}

/// The state of the writer's thread.
pub(super) struct WriterThread {
    config: EmbeddedConfig,
    runtime: Runtime,
    gate: Arc<Gate>,
    reader: Arc<Reader>,
    recent: Arc<Recent>,
    checkpointer: Arc<Mutex<Option<Checkpointer>>>,
    /// `None` if the file could not be opened; each request tries again.
    writer: Option<Writer>,
    /// The connection to a file that was deleted, until another file has applied
    /// as many entries.
    deleted: Option<Writer>,
    /// The highest term that delivered to this incarnation.
    term: Term,
    suspect: Suspect,
    /// The delivery that the writer has prepared in an open transaction, if
    /// that still exists.
    prepared: Option<Box<Apply>>,
    /// Snapshots that are to be taken when the replica reaches their index.
    pins: Vec<(Pin, Reply<Pinned>)>,
    /// Whether the file belongs to its owner again and must not be opened.
    released: bool,
}

impl WriterThread {
    pub(super) fn open(config: EmbeddedConfig, shared: Shared) -> Result<WriterThread, Fault> {
        let mut writer = WriterThread {
            config,
            runtime: shared.runtime,
            gate: shared.gate,
            reader: shared.reader,
            recent: shared.recent,
            checkpointer: shared.checkpointer,
            writer: None,
            deleted: None,
            term: Term(0),
            suspect: Suspect::default(),
            prepared: None,
            pins: Vec::new(),
            released: false,
        };
        copy::remove_leftovers(&writer.config.path).map_err(failed)?;
        // A file that cannot be opened now must not stop the node.
        if let Err(fault) = writer.writer() {
            tracing::error!(%fault, path = %writer.config.path.display(), "replica");
        }
        Ok(writer)
    }

    pub(super) fn serve(&mut self, job: Job) {
        // If the receiver no longer exists, the request is carried out anyway.
        match job {
            Job::Position(reply) => {
                let _ = reply.send(self.position());
            }
            Job::Apply(request, reply) => {
                let applied = self.apply(&request);
                self.bound_log();
                let _ = reply.send(applied);
            }
            Job::Prepare(request) => drop(self.prepare(request, Writer::prepare)),
            Job::Check(reply) => {
                let _ = reply.send(self.check());
            }
            Job::Pin(pin, reply) => self.pin(*pin, reply),
            Job::CopyIn(source, told, reply) => {
                let _ = reply.send(self.copy_in(&source, &told));
            }
            Job::RestoreDeleted(reply) => {
                let _ = reply.send(self.restore_deleted());
            }
            Job::Release(reply) => {
                let _ = reply.send(self.release());
            }
        }
    }

    /// Serves a job if that takes no time worth a change of threads, and returns it otherwise.
    pub(super) fn serve_briefly(&mut self, job: Job) -> Result<(), Job> {
        match job {
            Job::Prepare(request) => {
                let prepared = self.prepare(request, Writer::prepare_briefly);
                prepared.map_err(Job::Prepare)
            }
            Job::Apply(request, reply) if self.has_only_to_commit(&request) => {
                let _ = reply.send(self.apply(&request));
                Ok(())
            }
            other => Err(other),
        }
    }

    fn has_only_to_commit(&self, request: &Apply) -> bool {
        let is_ready = |it: &Writer| it.has_prepared() && !it.must_bound_log();
        self.writer.as_ref().is_some_and(is_ready)
            && self.prepared.as_ref().is_some_and(|it| it.is_same(request))
            && self.pins.is_empty()
    }

    /// Checks the file; called when there was no request for a while.
    pub(super) fn look_around(&mut self) {
        if !self.released
            && let Err(fault) = self.check()
        {
            tracing::warn!(%fault, "replica");
        }
    }

    fn position(&mut self) -> Result<Position, Fault> {
        let standing = self.writer()?.standing();
        Ok(self.position_of(&standing))
    }

    fn position_of(&self, standing: &LogPosition) -> Position {
        Position {
            incarnation: self.gate.incarnation(),
            applied: standing.applied,
            durable: self.gate.durable().min(standing.applied),
            chain: standing.chain,
            term: self.term.max(standing.term),
            schema: standing.schema,
        }
    }

    fn check(&mut self) -> Result<(), Fault> {
        match self.writer()?.check() {
            Ok(()) => {
                self.bound_log();
                Ok(())
            }
            Err(error) => Err(self.fault(error)),
        }
    }

    /// Shortens the write-ahead log if necessary. If that fails, it is tried
    /// again later.
    fn bound_log(&self) {
        let Some(writer) = &self.writer else {
            return;
        };
        if let Err(error) = self.gate.while_moving_log(|| writer.bound_log()) {
            tracing::warn!(%error, "checkpoint");
        }
    }

    /// Executes entries in advance, and returns them if that fails. The error occurs again when
    /// they are applied.
    fn prepare(&mut self, request: Box<Apply>, prepare: Prepare) -> Result<(), Box<Apply>> {
        let ours = request.cluster == self.config.cluster
            && request.incarnation == self.gate.incarnation()
            && request.term >= self.term;
        let Some(writer) = self.writer.as_mut().filter(|_| ours) else {
            return Ok(());
        };
        let known = self.prepared.as_ref().filter(|_| writer.has_prepared());
        if known.is_some_and(|known| known.is_same(&request)) {
            return Ok(());
        }
        self.prepared = None;
        if let Err(error) = prepare(writer, &portion(&request)) {
            tracing::debug!(%error, "not prepared");
            return Err(request);
        }
        self.prepared = writer.has_prepared().then_some(request);
        Ok(())
    }

    fn apply(&mut self, request: &Apply) -> Result<Applied, Fault> {
        let incarnation = self.gate.incarnation();
        if request.cluster != self.config.cluster {
            return Err(Fault::Failed("a delivery for another cluster".to_owned()));
        }
        if request.incarnation != incarnation {
            return Err(Fault::Incarnation(incarnation));
        }
        if request.term < self.term {
            return Err(Fault::StaleTerm(self.term));
        }
        self.gate.check_term(Some(request.term))?;
        self.term = request.term;
        self.gate.check_attempt(request)?;
        let gate = Arc::clone(&self.gate);
        self.writer()?;
        // Opening the file again may have begun another incarnation.
        if gate.incarnation() != incarnation {
            return Err(Fault::Incarnation(gate.incarnation()));
        }
        let applied = self.apply_request(request);
        let standing = self.writer()?.standing();
        self.recent.committed(&standing);
        gate.applied_to(standing.applied);
        match applied {
            Ok(outcomes) => {
                self.suspect = Suspect::default();
                let behind = |deleted: &Writer| deleted.standing().applied > standing.applied;
                self.deleted = self.deleted.take().filter(behind);
                gate.stable_at(request.stable);
                if let Some(grant) = &request.grant {
                    gate.take_grant(grant, standing.applied);
                }
                Ok(Applied {
                    position: self.position_of(&standing),
                    outcomes,
                    asks: gate.now(),
                    is_unread: gate.take_unread(),
                })
            }
            Err(error) => Err(self.fault(error)),
        }
    }

    /// Applies entries, committing those that are already prepared.
    fn apply_request(&mut self, request: &Apply) -> Result<Vec<Outcome>, StorageError> {
        #[cfg(any(test, feature = "testing"))]
        crate::portion::fail_in_simulation(request, self.gate.applied())?;
        let mut portion = portion(request);
        if let Some(writer) = &self.writer {
            self.recent.expect(&portion.entries, writer.schema());
        }
        if request.entries.is_empty() {
            return self.apply_and_pin(portion);
        }
        let pins = self.pins.iter().map(|(pin, _)| pin.at);
        let pinned = pins.min().unwrap_or(request.upto);
        let prepared = self.prepared.take();
        let prepared = prepared.filter(|it| request.begins_with(it) && it.upto <= pinned);
        let writer = self.writer.as_mut().filter(|it| it.has_prepared());
        let (Some(prepared), Some(writer)) = (prepared, writer) else {
            return self.apply_and_pin(portion);
        };
        let gate = Arc::clone(&self.gate);
        let mut outcomes = writer.commit_prepared(&mut |change| gate.announce(change))?;
        self.take_pins(prepared.upto);
        if prepared.upto < request.upto {
            portion.after = prepared.upto;
            portion.entries.drain(..prepared.entries.len());
            outcomes.extend(self.apply_and_pin(portion)?);
        }
        Ok(outcomes)
    }

    /// Applies entries and stops at each index at which a snapshot is wanted,
    /// to take it.
    fn apply_and_pin(&mut self, mut portion: Portion<'_>) -> Result<Vec<Outcome>, StorageError> {
        self.pins.retain(|(_, reply)| !reply.is_closed());
        let gate = Arc::clone(&self.gate);
        let mut outcomes = Vec::new();
        loop {
            let places = self.pins.iter().map(|(pin, _)| pin.at);
            let place = places.filter(|at| *at < portion.upto).min();
            let writer = self.writer.as_mut();
            let writer = writer.ok_or_else(|| StorageError::failed("the file is not open"))?;
            let Some(at) = place else {
                outcomes.extend(writer.apply(&portion, &mut |change| gate.announce(change))?);
                self.take_pins(portion.upto);
                return Ok(outcomes);
            };
            let before = portion.entries.partition_point(|entry| entry.index <= at);
            let later = portion.entries.split_off(before);
            if !portion.entries.is_empty() {
                let upto = portion.upto;
                portion.upto = at;
                outcomes.extend(writer.apply(&portion, &mut |change| gate.announce(change))?);
                portion.after = at;
                portion.upto = upto;
            }
            portion.entries = later;
            self.take_pins(at);
        }
    }

    /// Takes a snapshot now or when its index is reached. Fails if the index
    /// has been passed.
    fn pin(&mut self, pin: Pin, reply: Reply<Pinned>) {
        let refused = match self.position() {
            Err(fault) => fault,
            Ok(position) if position.incarnation != pin.incarnation => {
                Fault::Incarnation(position.incarnation)
            }
            Ok(position) if position.applied > pin.at => Fault::WrongPosition(Box::new(position)),
            Ok(position) => {
                let is_there = position.applied >= pin.from;
                let at = pin.at;
                self.pins.push((pin, reply));
                if is_there {
                    self.take_pins(at);
                }
                return;
            }
        };
        let _ = reply.send(Err(refused));
    }

    /// Takes the snapshots that are due when exactly the entries up to `at` are
    /// applied.
    fn take_pins(&mut self, at: Index) {
        for (pin, reply) in self.pins.extract_if(.., |(pin, _)| pin.at <= at) {
            let schema = self.writer.as_ref().map(|it| it.schema().clone());
            let pinned = pin.waiting.pin().map(|it| it.with_schema(schema));
            let _ = reply.send(pinned.map_err(unreadable));
        }
    }

    fn fault(&mut self, error: StorageError) -> Fault {
        match error {
            StorageError::WrongPosition => match self.position() {
                Ok(position) => Fault::WrongPosition(Box::new(position)),
                Err(fault) => fault,
            },
            StorageError::Tampered(what) => {
                self.reopen_changed_file();
                Fault::Tampered(what)
            }
            StorageError::Failed(message) => Fault::Failed(message),
            StorageError::Unreadable(_) | StorageError::Locked { .. } => {
                Fault::Failed(error.to_string())
            }
            StorageError::Transaction {
                index,
                transaction,
                message,
            } => self.suspect.failed(index, transaction, message),
        }
    }

    /// Replaces the file with a copy, or only its tables if it is a user's.
    fn copy_in(&mut self, source: &CopySource, told: &Copied) -> Result<Position, Fault> {
        let standing = copy::inspect(&source.path).map_err(failed)?;
        if standing.applied != source.index || standing.chain != source.chain {
            return Err(Fault::Failed("the copy is not what it says".to_owned()));
        }
        // A later leader that calls from here on waits, and then finds a new incarnation.
        let admitted = self.gate.check_term(source.term);
        admitted.inspect_err(|_| copy::discard(&source.path))?;
        self.put_back_tables();
        self.close_file();
        let path = &self.config.path;
        let cluster = self.config.cluster;
        let replaced = match self.config.user_copies {
            Some(_) => user_file::load(path, &source.path, cluster, &|rows| told.set(rows, 0)),
            None => copy::replace(path, &source.path),
        };
        replaced.map_err(failed)?;
        self.deleted = None;
        self.position()
    }

    /// Restores a user's file that was deleted, for the tables that are not the
    /// replica's, unless there is another file with such tables now.
    fn put_back_tables(&mut self) {
        if self.config.user_copies.is_none() || self.deleted.is_none() {
            return;
        }
        let found = user_file::describe(&self.config.path);
        if found.is_ok_and(|(_, others)| others.is_empty())
            && let Err(fault) = self.restore_deleted()
        {
            tracing::warn!(%fault, "the tables of a deleted file are lost");
        }
    }

    /// Makes the tables of a user's file ordinary ones.
    fn release(&mut self) -> Result<(), Fault> {
        self.writer()?;
        let writer = self.writer.take();
        self.close_file();
        let released = writer.map_or(Ok(()), Writer::release);
        self.released = released.is_ok();
        released.map_err(failed)
    }

    /// Restores a deleted file from the connection that still has it open.
    fn restore_deleted(&mut self) -> Result<Position, Fault> {
        let nothing = || Fault::Failed("nothing is left of the file".to_owned());
        let deleted = self.deleted.take().ok_or_else(nothing)?;
        let target = copy::copy_path(&self.config.path, self.runtime.random_u64());
        deleted.copy_to(&target).map_err(failed)?;
        self.close_file();
        copy::replace(&self.config.path, &target).map_err(failed)?;
        self.position()
    }

    /// Closes all connections. The next request opens the file under a new
    /// incarnation.
    fn close_file(&mut self) {
        self.gate.begin_incarnation(self.config.born);
        self.reader.file_changed();
        self.checkpointer.lock().take();
        self.writer = None;
        self.term = Term(0);
        self.suspect = Suspect::default();
        self.prepared = None;
        // The waiting callers get an error, because the file has been closed.
        self.pins.clear();
    }

    /// Opens the file again after another program has changed it, under a new
    /// incarnation and with a random chain hash that no other replica has.
    fn reopen_changed_file(&mut self) {
        let same_file = self
            .writer
            .as_ref()
            .is_some_and(|w| w.watch().is_in_place());
        if !self.config.path.exists() {
            let deleted = self.writer.take();
            self.deleted = deleted.or(self.deleted.take());
        }
        self.close_file();
        // The write-ahead log of a deleted file must not be applied to another
        // file.
        let cleared = if same_file {
            Ok(())
        } else {
            copy::remove_log(&self.config.path)
        };
        let distrusted = cleared.map_err(failed).and_then(|()| {
            let born = self.config.born;
            let high = u128::from(self.runtime.random_u64());
            let random = (high << 64) | u128::from(self.runtime.random_u64());
            let writer = self.writer()?;
            if writer.standing().applied > born {
                writer.distrust(random).map_err(failed)?;
            }
            Ok(())
        });
        if let Err(fault) = distrusted {
            // Without the random chain hash, the file could be taken for an
            // intact replica.
            self.writer = None;
            tracing::error!(%fault, "replica");
        }
    }

    /// The open writer. Opens the file if it is not open.
    fn writer(&mut self) -> Result<&mut Writer, Fault> {
        if self.writer.is_none() {
            self.writer = Some(self.open_file()?);
        }
        self.writer
            .as_mut()
            .ok_or_else(|| Fault::Failed("the file is not open".to_owned()))
    }

    fn open_file(&mut self) -> Result<Writer, Fault> {
        if self.released {
            return Err(Fault::Failed("the replica was removed".to_owned()));
        }
        let path = &self.config.path;
        let born = self.config.born;
        let is_users = self.config.user_copies.is_some();
        let (open, set_aside): (OpenFile, SetAside) = if is_users {
            (Writer::open_user_file, user_file::set_aside)
        } else {
            (Writer::open, copy::set_aside)
        };
        let mut writer = match open(path, born) {
            Ok(writer) => writer,
            Err(error @ StorageError::Unreadable(_)) => {
                tracing::error!(%error, "set aside");
                set_aside(path).map_err(failed)?;
                open(path, born).map_err(failed)?
            }
            Err(error) => return Err(failed(error)),
        };
        if is_users {
            writer.claim(self.config.cluster).map_err(failed)?;
        }
        writer.watch().set_readers(self.reader.connections());
        let checkpointer = Checkpointer::open(path, writer.watch()).map_err(failed)?;
        *self.checkpointer.lock() = Some(checkpointer);
        writer.count_work(self.gate.work()).map_err(failed)?;
        let standing = writer.standing();
        self.term = standing.term;
        self.recent.reset(&standing, standing.applied);
        self.gate.begin_incarnation(standing.applied);
        self.gate.applied_to(standing.applied);
        Ok(writer)
    }
}

pub(super) fn failed(error: StorageError) -> Fault {
    Fault::Failed(error.to_string())
}

/// Reports a file that cannot be read as changed by others.
pub(super) fn unreadable(error: StorageError) -> Fault {
    match error {
        StorageError::Unreadable(_) => Fault::Tampered(error.to_string()),
        _ => failed(error),
    }
}
