//! Transactions of a two-phase commit as the log carries them from one leader to the next.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::id::{Index, UserId};
use super::write::Write;

/// A transaction between PREPARE TRANSACTION and its commit or rollback.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct PreparedTransaction {
    /// The identifier that its client has chosen.
    pub name: String,
    /// Its `txid_current()`.
    pub number: i64,
    pub user: UserId,
    /// In microseconds since 2000-01-01 UTC.
    pub prepared_at: i64,
    pub writes: Vec<Write>,
    /// Its claims, with the bit of each mode.
    pub claims: Vec<(u128, u16)>,
    /// The approximate size of all this.
    pub bytes: usize,
    /// The estimated bytes that its commit adds to a replica.
    #[serde(default)]
    pub growth: u64,
}

/// What a transaction in the log does to a prepared one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Phase {
    pub step: Step,
    /// All replicas had applied the log up to here, so no transaction before is voided any more.
    pub stable: Index,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    Prepare(Arc<PreparedTransaction>),
    /// Ends the one with this name. For a commit, the same transaction has its writes.
    Finish(String),
}

impl Phase {
    pub fn bytes(&self) -> usize {
        match &self.step {
            Step::Prepare(prepared) => prepared.bytes,
            Step::Finish(name) => name.len(),
        }
    }
}
