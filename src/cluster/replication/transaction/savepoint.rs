//! Savepoints, and the rollback of a failed statement.

use pyql_base::error::{Error, Result, SqlState};
use pyql_transaction::state::{ConstraintsMark, LocksMark, RowsMark, SchemaMark};

use super::OpenTransaction;

pub(super) struct Savepoint {
    name: String,
    undo_point: UndoPoint,
    locks: LocksMark,
}

/// A state of a transaction to which a failed statement or ROLLBACK TO
/// SAVEPOINT returns.
pub struct UndoPoint {
    rows: RowsMark,
    constraints: ConstraintsMark,
    draft: SchemaMark,
    builds: usize,
    sequences: usize,
}

impl OpenTransaction {
    /// Returns the current state, for [`Self::return_to`].
    pub fn undo_point(&self) -> UndoPoint {
        UndoPoint {
            rows: self.rows.mark(),
            constraints: self.constraints.mark(),
            draft: self.draft.mark(),
            builds: self.builds.len(),
            sequences: self.sequences.mark(),
        }
    }

    /// Undoes everything that was written after an undo point. Locks are kept.
    pub fn return_to(&mut self, point: &UndoPoint) {
        self.rows.undo_to(&point.rows);
        self.constraints.undo_to(&point.constraints);
        self.draft.undo_to(&point.draft);
        self.builds.truncate(point.builds);
        self.sequences.undo_to(point.sequences);
    }

    /// Runs SAVEPOINT.
    pub fn savepoint(&mut self, name: String) {
        let locks = self.locks.mark(&self.cluster.locks);
        self.savepoints.push(Savepoint {
            name,
            undo_point: self.undo_point(),
            locks,
        });
    }

    /// Runs RELEASE SAVEPOINT. Fails with `invalid_savepoint_specification` (3B001) for an unknown
    /// name.
    pub fn release_savepoint(&mut self, name: &str) -> Result<()> {
        let position = self.savepoint_position(name)?;
        self.savepoints.truncate(position);
        Ok(())
    }

    /// Runs ROLLBACK TO SAVEPOINT. Fails like [`Self::release_savepoint`].
    pub fn rollback_to(&mut self, name: &str) -> Result<()> {
        let position = self.savepoint_position(name)?;
        // As in PostgreSQL, the savepoint itself stays and can be used again.
        self.savepoints.truncate(position + 1);
        self.fail_to_savepoint();
        Ok(())
    }

    /// Rolls a failed transaction back to its innermost savepoint and releases
    /// the locks taken since. Returns `false` if there is no savepoint.
    pub fn fail_to_savepoint(&mut self) -> bool {
        let Some(savepoint) = self.savepoints.pop() else {
            return false;
        };
        self.return_to(&savepoint.undo_point);
        self.locks.undo_to(&savepoint.locks, &self.cluster.locks);
        if let Some(prefetched) = &mut self.prefetched {
            prefetched.forget_answers();
        }
        self.reads.note_released_locks();
        self.savepoints.push(savepoint);
        true
    }

    fn savepoint_position(&self, name: &str) -> Result<usize> {
        // A later savepoint hides an earlier savepoint of the same name.
        self.savepoints
            .iter()
            .rposition(|savepoint| savepoint.name == name)
            .ok_or_else(|| {
                let message = format!("savepoint \"{name}\" does not exist");
                Error::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, message)
            })
    }
}
