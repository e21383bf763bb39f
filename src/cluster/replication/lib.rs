//! Replicates the writes of one data cluster (a database) from COMMIT to every replica.
//!
//! On the leader, a write takes this path:
//! 1. An open [`transaction`] collects locks and rows, with the parts in [`pyql_transaction`].
//! 2. [`submit`] passes the rows to the sequencer, which validates them and appends them to the
//!    Raft log in batches.
//! 3. [`replica`] delivers each entry to the replicas, compares their results, and acknowledges the
//!    write. It also grants read leases and repairs replicas.
//!
//! [`cluster::DataCluster`] holds all of this state, and lasts for one term. A follower has a
//! `DataCluster` too, but only reads from its replicas. After a failover, [`logged_locks`] and
//! [`two_phase`] restore advisory locks and prepared transactions, and [`successor`] finds out
//! whether the writes that were in flight have committed.
//!
//! Nothing here runs a client's statement.

pub mod builds;
pub mod cluster;
mod group_commit;
pub mod logged_locks;
pub mod maintenance;
pub mod originals;
mod pipeline;
mod prepared;
pub mod read_times;
pub mod recurring;
pub mod replica;
pub mod replica_choice;
mod retry;
mod schema_job;
pub mod schema_turn;
mod sequencer;
mod sequences;
pub mod source_definitions;
pub mod stable;
pub mod statistics;
pub mod submit;
pub mod successor;
pub mod transaction;
pub mod two_phase;

pub use prepared::PreparedOwners;
pub use schema_job::{JobGuard, SchemaJob};
pub use sequencer::Sequencer;
