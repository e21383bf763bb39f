//! The builds of one replica.

use pyql_base::runtime::Instant;
use pyql_engine::StorageError;
use pyql_engine::index_build::{BUILD_UNWANTED, BuildId};

use super::one::Build;
use crate::apply::ApplyConnection;

/// The maximum number of builds. A transaction's later work is done when it is applied.
const BUILDS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Builds {
    all: Vec<KnownBuild>,
    /// The number of trees that builds have created.
    pub(crate) serials: u64,
}

struct KnownBuild {
    id: BuildId,
    wanted_at: Instant,
    /// `None` after a failure, so that the build does not begin again.
    build: Option<Build>,
}

impl Builds {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Notes that a build is still wanted. Returns whether it is new and may begin.
    pub(crate) fn want(&mut self, id: BuildId) -> bool {
        let wanted_at = Instant::current();
        if let Some(known) = self.all.iter_mut().find(|slot| slot.id == id) {
            known.wanted_at = wanted_at;
            return false;
        }
        let has_room = self.all.len() < BUILDS_MAX;
        let build = None;
        self.all.extend(has_room.then_some(KnownBuild {
            id,
            wanted_at,
            build,
        }));
        has_room
    }

    /// The place of a build that is wanted.
    pub(crate) fn slot(&mut self, id: BuildId) -> Option<&mut Option<Build>> {
        let known = self.all.iter_mut().find(|slot| slot.id == id);
        known.map(|slot| &mut slot.build)
    }

    /// A build that has work to do, if there is one.
    pub(crate) fn next(&mut self, database: &ApplyConnection) -> rusqlite::Result<Option<BuildId>> {
        let now = Instant::current();
        self.end_if(database, |slot| now.since(slot.wanted_at) > BUILD_UNWANTED);
        for known in &mut self.all {
            let has_gap = |build: &mut Build| !database.row_logs().is_complete(&build.row_log);
            if known.build.take_if(has_gap).is_some() {
                database.has_garbage.set(true);
            }
            if let Some(build) = &mut known.build
                && build.has_work(database)?
            {
                return Ok(Some(known.id));
            }
        }
        Ok(None)
    }

    pub(crate) fn uses(&self, loose_tree: &str) -> bool {
        let mut builds = self.all.iter().filter_map(|slot| slot.build.as_ref());
        builds.any(|build| build.uses(loose_tree))
    }

    /// Takes a build, if there is one with all current rows of its table.
    pub(crate) fn take(
        &mut self,
        database: &ApplyConnection,
        is_wanted: impl Fn(&Build) -> bool,
    ) -> Result<Option<Build>, StorageError> {
        let is_ready = |build: &mut Build| {
            is_wanted(build) && build.is_loaded() && database.row_logs().is_complete(&build.row_log)
        };
        let mut known = self.all.iter_mut();
        let Some(mut build) = known.find_map(|slot| slot.build.take_if(is_ready)) else {
            return Ok(None);
        };
        release(database, &build);
        Ok(build.complete(database)?.then_some(build))
    }

    /// Stops a build, and remembers that it has failed.
    pub(crate) fn fail(&mut self, database: &ApplyConnection, id: BuildId) {
        if let Some(build) = self.slot(id).and_then(Option::take) {
            release(database, &build);
        }
    }

    pub(crate) fn end(&mut self, database: &ApplyConnection, id: BuildId) {
        self.end_if(database, |slot| slot.id == id);
    }

    pub(crate) fn end_all(&mut self, database: &ApplyConnection) {
        self.end_if(database, |_| true);
    }

    fn end_if(&mut self, database: &ApplyConnection, ends: impl Fn(&KnownBuild) -> bool) {
        let ended = self.all.extract_if(.., |slot| ends(slot));
        ended
            .filter_map(|slot| slot.build)
            .for_each(|build| release(database, &build));
    }
}

/// Leaves the loose trees of a build to the sweeps.
fn release(database: &ApplyConnection, build: &Build) {
    database.row_logs().end_named(&build.row_log);
    database.has_garbage.set(true);
}
