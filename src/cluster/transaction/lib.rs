//! The building blocks of transactions: locks, uncommitted rows and conflict detection.
//!
//! No engine holds a transaction open for a client. The leader keeps what a transaction has locked,
//! read and written, and COMMIT turns that into one log entry. Nothing here calls a replica:
//! `OpenTransaction` in `pyql-replication` combines these parts with a snapshot and commits them.
//!
//! | subject | modules |
//! |---|---|
//! | the state of one transaction, savepoints | [`state`] |
//! | row, table and advisory locks, deadlock detection | [`lock`], [`advisory`] |
//! | uncommitted rows, and their conversion by ALTER TABLE | [`write_set`], [`conversion`] |
//! | validation of SERIALIZABLE transactions | [`read_set`], [`recent_writes`] |
//! | lookups that are fetched in advance | [`prefetched`], [`prediction`] |
//! | deferred constraints | [`deferral`] |
//! | what COMMIT sends to the log | [`commit`], [`chunks`] |
//! | sequences, temporary tables, LISTEN and NOTIFY | [`sequence`], [`temporary`], [`notifications`] |
//! | storage quotas | [`storage`] |

pub mod advisory;
pub mod chunks;
pub mod commit;
pub mod conversion;
pub mod deferral;
pub mod error;
pub mod lock;
pub mod notifications;
pub mod prediction;
pub mod prefetched;
pub mod read_set;
pub mod recent_writes;
pub mod sequence;
mod services;
pub mod state;
pub mod storage;
pub mod temporary;
pub mod write_set;

pub use services::{ClusterServices, ScratchSpace, TRANSACTION_BYTES};
