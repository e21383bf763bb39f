//! The work that the writer does between deliveries, in short transactions that change no rows of
//! a table: it [builds indexes](crate::build) and sweeps [loose trees](crate::loose) and the
//! index entries of deleted rows.

use std::sync::Arc;

use pyql_base::runtime::Runtime;
use pyql_engine::StorageError;
use pyql_engine::index_build::{BuildId, BuildRequest, BuildState};
use pyql_types::chunk::ChunkReader;
use pyql_vfs::wal_index;

use super::Writer;
use crate::build::{Build, BuildGoal};
use crate::loose;

impl Writer {
    /// Whether [`Writer::upkeep`] may find work, now or soon.
    pub fn needs_upkeep(&self) -> bool {
        self.database.has_garbage.get() || !self.builds.is_empty()
    }

    /// Works for a few milliseconds. Returns `false` if there was nothing to do.
    pub fn upkeep(&mut self) -> Result<bool, StorageError> {
        self.discard()?;
        if let Some(id) = self.builds.next(&self.database)? {
            return match self.step_build(id) {
                // The build has ended, perhaps at a user's expression. The others need not pause.
                Err(StorageError::Failed(reason)) => {
                    tracing::debug!(%reason, "an index could not be built ahead");
                    Ok(true)
                }
                stepped => stepped.map(|()| true),
            };
        }
        if !self.database.has_garbage.get() {
            return Ok(false);
        }
        let garbage = loose::find_garbage(&self.database, |tree| self.builds.uses(tree))?;
        let Some(name) = garbage else {
            return self.sweep_tombstones();
        };
        self.in_own_transaction(|writer| loose::sweep(&writer.database, &name))?;
        Ok(true)
    }

    fn sweep_tombstones(&mut self) -> Result<bool, StorageError> {
        let Some(table) = self.tables.with_tombstones(&self.database)? else {
            self.database.has_garbage.set(false);
            self.database.tombstone_bytes.set(0);
            return Ok(false);
        };
        self.in_own_transaction(|writer| writer.tables.sweep(&writer.database, table))?;
        Ok(true)
    }

    /// Begins, continues or ends a build, and returns its state. `chunks` are those of a load.
    pub fn build_ahead(
        &mut self,
        request: &BuildRequest,
        chunks: Option<Arc<dyn ChunkReader>>,
        runtime: &Runtime,
    ) -> Result<BuildState, StorageError> {
        let (id, version, table, goal) = match (request, chunks) {
            (BuildRequest::Continue(id, change), _) => (
                *id,
                change.schema,
                change.table.id,
                BuildGoal::Change(change.clone()),
            ),
            (BuildRequest::Load(id, load), Some(chunks)) => {
                (*id, load.schema, load.table, BuildGoal::Load(chunks))
            }
            (BuildRequest::End(id) | BuildRequest::Load(id, _), _) => {
                self.builds.end(&self.database, *id);
                return Ok(BuildState::Declined);
            }
        };
        self.discard()?;
        let stored = self.schema.table(table).cloned();
        if version != self.schema.version {
            return Ok(BuildState::Declined);
        }
        let Some(stored) = stored else {
            return Ok(BuildState::Declined);
        };
        if self.builds.slot(id).is_none() && !goal.suits(&self.database, &stored)? {
            return Ok(BuildState::Declined);
        }
        if self.builds.want(id) {
            let build = self.in_own_transaction(|writer| {
                let file = (&*writer.path, &writer.schema);
                Build::create(
                    &writer.database,
                    file,
                    (&stored, goal),
                    &mut writer.builds.serials,
                )
            })?;
            if let Some((slot, build)) = self.builds.slot(id).zip(build) {
                slot.insert(build).start(&self.database, runtime)?;
            }
        } else if matches!(self.builds.slot(id), Some(Some(build)) if build.is_loaded()) {
            // This takes the changes since the last step.
            self.step_build(id)?;
        }
        match self.builds.slot(id) {
            Some(Some(build)) => Ok(build.state(&self.database, self.log_position.applied)?),
            _ => Ok(BuildState::Declined),
        }
    }

    fn step_build(&mut self, id: BuildId) -> Result<(), StorageError> {
        let stepped = self.in_own_transaction(|writer| match writer.builds.slot(id) {
            Some(Some(build)) => build.step(&writer.database),
            _ => Ok(()),
        });
        stepped.inspect_err(|_| self.builds.fail(&self.database, id))
    }

    fn in_own_transaction<T>(
        &mut self,
        work: impl FnOnce(&mut Writer) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        self.count();
        let run = || {
            self.watch.check(self.database.connection())?;
            let losses = wal_index::losses();
            self.database.execute("BEGIN IMMEDIATE", [])?;
            let done = work(self)?;
            self.commit_transaction(losses, || {})?;
            Ok(done)
        };
        let done = run().or_else(|error| self.settle_after_failure().and(Err(error)));
        self.noting_failure(done)
    }
}
