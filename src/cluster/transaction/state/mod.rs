//! The parts of an open transaction.
//!
//! A part that ROLLBACK TO SAVEPOINT changes has a method `mark`, which describes its current state,
//! and a method `undo_to`, which returns to such a state.

mod constraints;
mod kept;
mod locks;
mod reads;
mod rows;
mod schema;

pub use constraints::{ConstraintsMark, DeferredConstraints};
pub use kept::{KeptRow, KeptRows};
pub use locks::{LocksMark, TransactionLocks};
pub use reads::SerializableReads;
pub use rows::{RowsMark, TableGuard, WrittenRows};
pub use schema::{SchemaDraft, SchemaMark};
