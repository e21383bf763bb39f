//! The memory in which a node holds the calls that it forwards to agents, and their answers.
//!
//! No session of that node waits for these answers, so the memory watchdog could blame nobody for
//! them. They count towards a budget of the database's owner instead.

use std::sync::Arc;

use pyql_base::limits::{FairPool, NodeLimits, PoolPermit, QuotaUser};
use pyql_rpc::FRAME_BYTES_MAX;
use pyql_types::id::UserId;

/// The maximum size of an answer. The rest of its frame is for the agent's format.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 64;

/// The size to which an agent can grow the buffers of its connection.
const CONNECTION_BYTES: usize = 512 << 10;

/// The maximum number of calls at once. Each takes one of the connections that the logs need too.
const CALLS_MAX: usize = 512;

/// The memory of a node for all calls that it forwards: as much as one statement gets.
pub struct ForwardingBudget {
    pool: Arc<FairPool>,
    /// What each call counts besides its bytes and its answer.
    overhead: usize,
}

/// The share of one call in a [`ForwardingBudget`], which is returned when this is dropped.
pub struct ForwardingCharge {
    permit: PoolPermit,
    /// The part of the share that is not for the answer.
    call_bytes: usize,
}

/// Why a node does not forward a call or its answer.
#[derive(Debug, thiserror::Error)]
pub enum ForwardingRefusal {
    /// The owner's other calls hold the owner's whole share.
    #[error(
        "the node that forwards its calls has no memory left for the databases of this owner: \
         restore the leader's link to the agent, or raise --memory"
    )]
    OverBudget,
    /// The answer does not fit into a frame.
    #[error(
        "its answer exceeds the {} MiB that another node can forward: restore the leader's link to the agent",
        FRAME_BYTES_MAX >> 20
    )]
    TooLong,
}

impl ForwardingBudget {
    /// Creates the budget of a node with these limits.
    pub fn new(limits: &NodeLimits) -> ForwardingBudget {
        ForwardingBudget {
            pool: FairPool::new(limits.statement_bytes as u64, 0),
            overhead: CONNECTION_BYTES.max(limits.statement_bytes / CALLS_MAX),
        }
    }

    /// Charges a call to the account of its database's owner.
    pub fn charge(
        &self,
        account: UserId,
        call: &[u8],
    ) -> Result<ForwardingCharge, ForwardingRefusal> {
        // The agent of an admin's database deserves no more trust than any other.
        let user = QuotaUser {
            key: account.to_string().into(),
            is_admin: false,
        };
        let mut charge = ForwardingCharge {
            permit: self.pool.empty_permit(&user),
            call_bytes: self.overhead + call.len(),
        };
        charge.cover_answer(0, 0)?;
        Ok(charge)
    }
}

impl ForwardingCharge {
    /// Makes the share cover the first `length` bytes of the answer, in a buffer of this capacity.
    pub(super) fn cover_answer(
        &mut self,
        length: usize,
        capacity: usize,
    ) -> Result<(), ForwardingRefusal> {
        if length > ANSWER_BYTES_MAX {
            return Err(ForwardingRefusal::TooLong);
        }
        let resized = self.permit.resize((self.call_bytes + capacity) as u64);
        resized.map_err(|_| ForwardingRefusal::OverBudget)
    }
}
