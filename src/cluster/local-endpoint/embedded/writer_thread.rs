//! The state of the writer's thread, which owns the file and classifies
//! failures.
//!
//! When another program has changed the file, or a copy replaces it, the
//! replica begins a new incarnation, because earlier statements about its state
//! are no longer valid.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_catalog::SequenceValues;
use pyql_endpoint::apply_batch::{FailureStreak, batch_of, moved_sequences};
use pyql_endpoint::{
    Apply, ApplyResult, CopyProgress, CopySource, EmbeddedConfig, Fault, Gate, ReplicaPosition,
};
use pyql_engine::apply::ApplyBatch;
use pyql_engine::copy::{copy_path, remove_leftovers, remove_log};
use pyql_engine::index_build::{BuildRequest, BuildState};
use pyql_engine::position::LogPosition;
use pyql_engine::recent::ChangeHistory;
use pyql_engine::release::{Losses, ReleaseMode};
use pyql_engine::{Reason, StorageError};
use pyql_executor::read::Reader;
use pyql_sqlite::checkpoint::Checkpointer;
use pyql_sqlite::hash::HashSnapshot;
use pyql_sqlite::writer::Writer;
use pyql_sqlite::{copy, user_file};
use pyql_types::id::{Index, Term};
use pyql_types::write::Outcome;
use pyql_vfs::checksum::{self, WalState};

use super::conversion::ConvertedFile;
use super::job::{JobReply, SnapshotRequest, WriterJob};
use super::pace::UpkeepPace;

type OpenFile = fn(&Path, Index) -> Result<Writer, StorageError>;
type Speculate = fn(&mut Writer, &ApplyBatch<'_>) -> Result<(), StorageError>;
type SetAside = fn(&Path) -> Result<(), StorageError>;

/// The state that the writer's thread shares with other threads.
pub(super) struct WriterShared {
    pub(super) runtime: Runtime,
    pub(super) gate: Arc<Gate>,
    pub(super) reader: Arc<Reader>,
    pub(super) recent: Arc<ChangeHistory>,
    pub(super) checkpointer: Arc<Mutex<Option<Checkpointer>>>,
}

/// The state of the writer's thread.
pub(super) struct WriterThread {
    config: EmbeddedConfig,
    runtime: Runtime,
    gate: Arc<Gate>,
    reader: Arc<Reader>,
    recent: Arc<ChangeHistory>,
    checkpointer: Arc<Mutex<Option<Checkpointer>>>,
    /// `None` if the file could not be opened; each request tries again.
    writer: Option<Writer>,
    /// The connection to a file that was deleted, until another file has applied
    /// as many entries.
    deleted: Option<Writer>,
    /// The highest term that delivered to this incarnation.
    term: Term,
    failures: FailureStreak,
    /// The delivery that the writer has speculatively applied in an open transaction, if
    /// that still exists.
    speculative: Option<Box<Apply>>,
    /// Snapshots that are to be taken when the replica reaches their index.
    pins: Vec<(SnapshotRequest, JobReply<HashSnapshot>)>,
    /// Whether the file belongs to its owner again and must not be opened.
    released: bool,
    pace: UpkeepPace,
}

impl WriterThread {
    pub(super) fn open(
        config: EmbeddedConfig,
        shared: WriterShared,
    ) -> Result<WriterThread, Fault> {
        let mut writer = WriterThread {
            config,
            pace: UpkeepPace::new(shared.runtime.now()),
            runtime: shared.runtime,
            gate: shared.gate,
            reader: shared.reader,
            recent: shared.recent,
            checkpointer: shared.checkpointer,
            writer: None,
            deleted: None,
            term: Term(0),
            failures: FailureStreak::default(),
            speculative: None,
            pins: Vec::new(),
            released: false,
        };
        remove_leftovers(&writer.config.path).map_err(failed)?;
        // A file that cannot be opened now must not stop the node.
        if let Err(fault) = writer.writer() {
            tracing::error!(%fault, path = %writer.config.path.display(), "a replica's file cannot be opened");
        }
        Ok(writer)
    }

    /// Serves jobs, and takes a step of upkeep if one is due. Returns the time until the next one,
    /// if one is needed.
    pub(super) fn serve_all(&mut self, jobs: Vec<WriterJob>) -> Option<Duration> {
        let is_idle = jobs.is_empty();
        jobs.into_iter().for_each(|job| self.serve(job));
        let pause = self.upkeep();
        if is_idle && pause.is_none() {
            self.check_while_idle();
        }
        pause
    }

    fn upkeep(&mut self) -> Option<Duration> {
        let writer = self
            .writer
            .as_mut()
            .filter(|writer| writer.needs_upkeep())?;
        let began = self.runtime.now();
        if let Some(pause) = self.pace.pause(began, writer.has_speculative()) {
            return Some(pause);
        }
        let applied = writer.log_position().applied;
        let worked = writer.upkeep().map_err(|error| self.fault(error));
        let worked = worked.inspect_err(
            |fault| tracing::warn!(%fault, "a replica could not build an index or free pages"),
        );
        self.bound_log();
        let times = [began, self.runtime.now()];
        Some(self.pace.note_step(times, applied, worked.ok()))
    }

    fn build_ahead(&mut self, request: &BuildRequest) -> Result<BuildState, Fault> {
        let runtime = self.runtime.clone();
        let chunks = match (request, &self.config.host) {
            (BuildRequest::Load(_, load), Some(host)) => {
                Some(host.chunks(self.config.cluster, load)?)
            }
            _ => None,
        };
        let state = self.writer()?.build_ahead(request, chunks, &runtime);
        state.map_err(|error| self.fault(error))
    }

    fn serve(&mut self, job: WriterJob) {
        // If the receiver no longer exists, the request is carried out anyway.
        match job {
            WriterJob::Position(reply) => {
                let _ = reply.send(self.position());
            }
            WriterJob::Apply(request, reply) => {
                let applied = self.apply(&request);
                self.bound_log();
                let _ = reply.send(applied);
            }
            WriterJob::Speculate(request) => drop(self.speculate(request, Writer::speculate)),
            WriterJob::Check(reply) => {
                let _ = reply.send(self.check());
            }
            WriterJob::Build(request, reply) => {
                let _ = reply.send(self.build_ahead(&request));
            }
            WriterJob::Pin(pin, reply) => self.pin(*pin, reply),
            WriterJob::CopyIn(source, copy_progress, reply) => {
                let _ = reply.send(self.copy_in(*source, &copy_progress));
            }
            WriterJob::RestoreDeleted(reply) => {
                let _ = reply.send(self.restore_deleted());
            }
            WriterJob::NeedsConversion(reply) => {
                let _ = reply.send(
                    self.writer()
                        .and_then(|writer| writer.needs_conversion().map_err(failed)),
                );
            }
            WriterJob::IsBuilding(reply) => {
                let _ = reply.send(self.writer().map(|writer| writer.is_building()));
            }
            WriterJob::Adopt(new, reply) => {
                let _ = reply.send(self.adopt(*new));
            }
            WriterJob::Release(logged, mode, reply) => {
                let _ = reply.send(self.release(&logged, mode));
            }
        }
    }

    /// Runs a job on the calling thread if it is too short to be worth a thread switch. Otherwise
    /// returns it.
    pub(super) fn serve_inline(&mut self, job: WriterJob) -> Result<(), WriterJob> {
        match job {
            WriterJob::Speculate(request) => {
                let speculative = self.speculate(request, Writer::speculate_briefly);
                speculative.map_err(WriterJob::Speculate)
            }
            WriterJob::Apply(request, reply) => {
                // Nobody announces entries to a follower. A brief attempt shows whether they are short.
                if self
                    .writer
                    .as_ref()
                    .is_some_and(|writer| !writer.has_speculative())
                {
                    drop(self.speculate(request.clone(), Writer::speculate_briefly));
                }
                if !self.has_only_to_commit(&request) {
                    return Err(WriterJob::Apply(request, reply));
                }
                let _ = reply.send(self.apply(&request));
                Ok(())
            }
            other => Err(other),
        }
    }

    fn has_only_to_commit(&self, request: &Apply) -> bool {
        let is_ready = |writer: &Writer| writer.has_speculative() && !writer.must_bound_log();
        self.writer.as_ref().is_some_and(is_ready)
            && self
                .speculative
                .as_ref()
                .is_some_and(|speculative| speculative.is_same(request))
            && self.pins.is_empty()
    }

    /// Checks the file; called when there was no request for a while.
    fn check_while_idle(&mut self) {
        if !self.released
            && let Err(fault) = self.check()
        {
            tracing::warn!(%fault, "the check of an idle replica's file failed");
        }
    }

    fn position(&mut self) -> Result<ReplicaPosition, Fault> {
        let log_position = self.writer()?.log_position();
        Ok(self.position_of(&log_position))
    }

    fn position_of(&self, log_position: &LogPosition) -> ReplicaPosition {
        ReplicaPosition {
            lacks_unlogged: false,
            incarnation: self.gate.incarnation(),
            applied: log_position.applied,
            durable: self.gate.durable().min(log_position.applied),
            checksum: log_position.checksum,
            term: self.term.max(log_position.term),
            schema: log_position.schema,
            is_damaged: checksum::is_damaged(&self.config.path),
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
        if let Err(error) = self.gate.while_checkpointing(|| writer.bound_log()) {
            tracing::warn!(%error, "a replica's write-ahead log could not be shortened");
        }
    }

    /// Executes entries in advance, and returns them if that fails. The error occurs again when
    /// they are applied.
    fn speculate(&mut self, request: Box<Apply>, speculate: Speculate) -> Result<(), Box<Apply>> {
        let ours = request.cluster == self.config.cluster
            && request.incarnation == self.gate.incarnation()
            && request.term >= self.term;
        if !ours {
            return Ok(());
        }
        let Some(writer) = self.writer.as_mut() else {
            return Ok(());
        };
        if let Some(known) = &self.speculative
            && writer.has_speculative()
            && known.is_same(&request)
        {
            return Ok(());
        }
        self.speculative = None;
        writer.note_sequences(|applied| moved_sequences(&request, applied));
        if let Err(error) = speculate(writer, &batch_of(&request)) {
            tracing::debug!(%error, "an entry could not be applied speculatively");
            return Err(request);
        }
        self.speculative = writer.has_speculative().then_some(request);
        Ok(())
    }

    fn apply(&mut self, request: &Apply) -> Result<ApplyResult, Fault> {
        // A delivery is valid only for the state that its leader knows, and only if neither a later
        // leader nor a later attempt has come first.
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

        // A delivery that fails may have committed some of its entries, so the position is
        // published in both cases.
        let applied = self.apply_request(request);
        let log_position = self.writer()?.log_position();
        self.recent.committed(&log_position);
        gate.applied_to(log_position.applied);

        match applied {
            Ok(outcomes) => {
                self.failures = FailureStreak::default();

                // A deleted file is kept open only while it has entries that this file lacks.
                let behind =
                    |deleted: &Writer| deleted.log_position().applied > log_position.applied;
                self.deleted = self.deleted.take().filter(behind);

                // The stable index and the lease travel with the delivery, and count only if it has
                // succeeded.
                gate.stable_at(request.stable);
                if let Some(grant) = &request.grant {
                    gate.take_grant(grant, log_position.applied);
                }
                Ok(ApplyResult {
                    overlaps: false,
                    readers: None,
                    retained_bytes: 0,
                    position: self.position_of(&log_position),
                    outcomes,
                    asks: gate.now(),
                    is_unread: gate.take_unread(),
                })
            }
            Err(error) => Err(self.fault(error)),
        }
    }

    /// Applies entries, committing those that are already speculatively applied.
    fn apply_request(&mut self, request: &Apply) -> Result<Vec<Outcome>, StorageError> {
        #[cfg(debug_assertions)]
        pyql_endpoint::apply_batch::fail_in_simulation(request, self.gate.applied())?;

        // Readers must know which rows are about to change before any change is committed.
        let mut batch = batch_of(request);
        if let Some(writer) = &mut self.writer {
            writer.note_sequences(|applied| moved_sequences(request, applied));
            self.recent.expect(&batch.entries, writer.schema());
            self.gate.announce_rows(request, writer.schema());
        }

        // A mere lease renewal does not use up the speculative delivery.
        if request.entries.is_empty() {
            return self.apply_and_pin(batch);
        }

        // Speculative work is of use only if this delivery begins with it, and no snapshot is
        // wanted in its middle.
        let pins = self.pins.iter().map(|(pin, _)| pin.at);
        let pinned = pins.min().unwrap_or(request.upto);
        let speculative = self.speculative.take();
        let speculative = speculative
            .filter(|speculative| request.begins_with(speculative) && speculative.upto <= pinned);
        let writer = self
            .writer
            .as_mut()
            .filter(|writer| writer.has_speculative());
        let (Some(speculative), Some(writer)) = (speculative, writer) else {
            return self.apply_and_pin(batch);
        };

        let gate = Arc::clone(&self.gate);
        let mut outcomes = writer.commit_speculative(&mut |change| gate.announce(change))?;
        self.take_pins(speculative.upto);

        // More entries may have been committed since the speculation began.
        if speculative.upto < request.upto {
            batch.after = speculative.upto;
            batch.entries.drain(..speculative.entries.len());
            outcomes.extend(self.apply_and_pin(batch)?);
        }
        Ok(outcomes)
    }

    /// Applies entries and stops at each index at which a snapshot is wanted,
    /// to take it.
    fn apply_and_pin(&mut self, mut batch: ApplyBatch<'_>) -> Result<Vec<Outcome>, StorageError> {
        self.pins.retain(|(_, reply)| !reply.is_closed());
        let gate = Arc::clone(&self.gate);
        let mut outcomes = Vec::new();
        loop {
            let indexes = self.pins.iter().map(|(pin, _)| pin.at);
            let earliest = indexes.filter(|at| *at < batch.upto).min();
            let writer = self.writer.as_mut();
            let writer = writer.ok_or_else(|| StorageError::failed("the file is not open"))?;
            let Some(at) = earliest else {
                outcomes.extend(writer.apply(&batch, &mut |change| gate.announce(change))?);
                self.take_pins(batch.upto);
                return Ok(outcomes);
            };
            let before = batch.entries.partition_point(|entry| entry.index <= at);
            let later = batch.entries.split_off(before);
            if !batch.entries.is_empty() {
                let upto = batch.upto;
                batch.upto = at;
                outcomes.extend(writer.apply(&batch, &mut |change| gate.announce(change))?);
                batch.after = at;
                batch.upto = upto;
            }
            batch.entries = later;
            self.take_pins(at);
        }
    }

    /// Takes a snapshot now or when its index is reached. Fails if the index
    /// has been passed.
    fn pin(&mut self, pin: SnapshotRequest, reply: JobReply<HashSnapshot>) {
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
            let schema = self.writer.as_ref().map(|writer| writer.schema().clone());
            let pinned = pin
                .waiting
                .pin()
                .map(|snapshot| snapshot.with_schema(schema));
            // A connection from before a conversion still reads the old file.
            let applied = self
                .writer
                .as_ref()
                .map(|writer| writer.log_position().applied);
            let _ = reply.send(match pinned {
                Ok(snapshot) if Some(snapshot.index()) < applied => {
                    Err(Fault::Failed("its file was replaced".to_owned()))
                }
                pinned => pinned.map_err(unreadable),
            });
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
                Fault::Tampered(what.message)
            }
            StorageError::Failed(Reason { message, .. }) => Fault::Failed(message),
            StorageError::Unreadable(_)
            | StorageError::Locked { .. }
            | StorageError::Refused { .. } => Fault::Failed(error.to_string()),
            StorageError::Transaction {
                index,
                transaction,
                message,
                ..
            } => self.failures.failed(index, transaction, message),
        }
    }

    /// Replaces the file with a copy, or only its tables if it is a user's.
    fn copy_in(
        &mut self,
        source: CopySource,
        copy_progress: &CopyProgress,
    ) -> Result<ReplicaPosition, Fault> {
        let log_position = copy::inspect(source.file.path()).map_err(failed)?;
        if log_position.applied != source.index || log_position.checksum != source.checksum {
            return Err(Fault::Failed("the copy is not what it says".to_owned()));
        }
        pyql_sqlite::violations::expect_unique(source.file.path()).map_err(failed)?;
        // A later leader that calls from here on waits, and then finds a new incarnation.
        self.gate.check_term(source.term)?;
        self.restore_user_tables();
        self.close_file();
        let path = &self.config.path;
        let cluster = self.config.cluster;
        let replaced = match self.config.user_copies {
            Some(_) => user_file::load(path, source.file.path(), cluster, &|rows| {
                copy_progress.set(rows, 0)
            }),
            None => copy::replace(path, source.file.path()),
        };
        replaced.map_err(failed)?;
        self.deleted = None;
        self.position()
    }

    /// Replaces the file with a converted one, in the same incarnation.
    fn adopt(&mut self, new: ConvertedFile) -> Result<(), Fault> {
        self.check()?;
        let state = |position: LogPosition| (position.applied, position.checksum, position.schema);
        let own = state(self.writer()?.log_position());
        if new.incarnation != self.gate.incarnation() || state(new.writer.log_position()) != own {
            return Err(Fault::Failed("the converted file differs".to_owned()));
        }
        // The new file would hide that the replica needs a repair.
        if checksum::is_damaged(&self.config.path) {
            return Err(Fault::Failed("its file is damaged".to_owned()));
        }
        new.writer.close_whole().map_err(failed)?;
        self.checkpointer.lock().take();
        self.writer = None;
        self.pins.clear();
        let path = &self.config.path;
        let replaced = copy::replace(path, new.file.path());
        checksum::set_damaged(path, false);
        self.reader.connections().file_changed();
        let opened = replaced.and_then(|()| Writer::open(path, self.config.born));
        let opened = opened
            .map_err(failed)
            .and_then(|writer| self.attach(writer));
        self.writer = Some(opened.inspect_err(|_| self.close_file())?);
        Ok(())
    }

    /// Restores a user's file that was deleted, for the tables that are not the
    /// replica's, unless there is another file with such tables now.
    fn restore_user_tables(&mut self) {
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
    fn release(&mut self, logged: &SequenceValues, mode: ReleaseMode) -> Result<Losses, Fault> {
        let losses = self.writer()?.release_losses().map_err(failed)?;
        if mode == ReleaseMode::Rehearsal {
            return Ok(losses);
        }
        let writer = self.writer.take();
        self.close_file();
        let released = writer.map_or(Ok(()), |writer| writer.release(logged));
        self.released = released.is_ok();
        released.map(|()| losses).map_err(failed)
    }

    /// Restores a deleted file from the connection that still has it open.
    fn restore_deleted(&mut self) -> Result<ReplicaPosition, Fault> {
        let nothing = || Fault::Failed("nothing is left of the file".to_owned());
        let deleted = self.deleted.take().ok_or_else(nothing)?;
        let target = copy_path(&self.config.path, self.runtime.random_u64());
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
        checksum::set_damaged(&self.config.path, false);
        self.writer = None;
        self.term = Term(0);
        self.failures = FailureStreak::default();
        self.speculative = None;
        // The waiting callers get an error, because the file has been closed.
        self.pins.clear();
    }

    /// Opens the file again after another program has changed it, under a new incarnation and with
    /// a random checksum that no other replica has.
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
            remove_log(&self.config.path)
        };
        let distrusted = cleared.map_err(failed).and_then(|()| {
            let born = self.config.born;
            let high = u128::from(self.runtime.random_u64());
            let random = (high << 64) | u128::from(self.runtime.random_u64());
            let writer = self.writer()?;
            if writer.log_position().applied > born {
                writer.distrust(random).map_err(failed)?;
            }
            Ok(())
        });
        if let Err(fault) = distrusted {
            // Without the random running checksum, the file could be taken for an
            // intact replica.
            self.writer = None;
            tracing::error!(%fault, "a changed replica could not be marked for repair");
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

    /// Connects a newly opened file with the readers, the checkpoints and the gate.
    fn attach(&self, mut writer: Writer) -> Result<Writer, Fault> {
        writer.watch().set_readers(self.reader.connections());
        let checkpointer = Checkpointer::open(writer.path(), writer.watch()).map_err(failed)?;
        *self.checkpointer.lock() = Some(checkpointer);
        writer.count_work(self.gate.work()).map_err(failed)?;
        Ok(writer)
    }

    fn open_file(&mut self) -> Result<Writer, Fault> {
        // The file belongs to its owner again, and opening it would make it a replica's.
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

        // A user's file has no checksums. In any other, the write-ahead log is checked before
        // SQLite recovers from it.
        let wal = if is_users {
            checksum::exempt(path);
            None
        } else {
            checksum::prepare_wal(path).ok()
        };
        if wal == Some(WalState::Inconsistent) {
            tracing::error!(path = %path.display(), "a replica's write-ahead log is damaged, and its file is set aside");
            set_aside(path).map_err(failed)?;
        }

        // An unreadable file is set aside, so that the replica can start over and be repaired.
        let writer = match open(path, born) {
            Ok(writer) => writer,
            Err(error @ StorageError::Unreadable(_)) => {
                tracing::error!(%error, "a replica's file is unreadable and is set aside");
                set_aside(path).map_err(failed)?;
                open(path, born).map_err(failed)?
            }
            Err(error) => return Err(failed(error)),
        };
        if is_users {
            writer.assign_cluster(self.config.cluster).map_err(failed)?;
        }

        // This is usually a power loss, but a copy of an intact replica is safer.
        checksum::set_damaged(path, wal == Some(WalState::Broken));

        // What was known about an earlier file does not hold for this one.
        let writer = self.attach(writer)?;
        let log_position = writer.log_position();
        self.term = log_position.term;
        self.recent.reset(&log_position, log_position.applied);
        self.gate.begin_incarnation(log_position.applied);
        self.gate.applied_to(log_position.applied);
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
