//! The error of a call to a replica.

use pyql_macros::Msgpack;
use pyql_types::id::{Incarnation, Index, Term, TransactionId};
use pyql_types::write::Failure;
use serde::{Deserialize, Serialize};

use crate::ReplicaPosition;
use crate::message::OTHER_DATABASE;

/// The reason why a replica could not apply the log. It is never caused by a
/// client's statement.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize, Msgpack)]
pub enum Fault {
    /// The replica is not at the index that the request assumes. Has the actual position.
    #[error("the replica stands at {0:?}, not where the delivery starts")]
    WrongPosition(Box<ReplicaPosition>),
    /// The database was reopened or replaced since the caller last asked. Has the new incarnation.
    #[error("the replica has a new incarnation")]
    Incarnation(Incarnation),
    /// The caller is a deposed leader. Has the highest term that the replica knows.
    #[error("a newer leader has called it")]
    StaleTerm(Term),
    /// Another program has changed the database, or a source refuses a row.
    #[error("the replica differs from what pyql has written: {0}")]
    Tampered(String),
    /// Any other failure, such as a full disk. The text is for operators.
    #[error("the database failed: {0}")]
    Failed(String),
    /// Nothing is known of the replica until it can be reached again.
    #[error("it does not answer: {0}")]
    Unreachable(String),
    /// The agent at this address accepts only the key of another cluster.
    #[error("it does not answer: {0}: it belongs to another cluster")]
    PairedElsewhere(String),
    /// The leader has stopped waiting for a delivery, and does not repeat it.
    #[error("{0}")]
    Abandoned(String),
    /// Another program holds a lock that this schema change, or other work, needs.
    #[error("{message}")]
    Locked {
        /// The error text, for operators.
        message: String,
        /// The log entry and the blocked transaction, which is rolled back; `None` for other work.
        change: Option<(Index, TransactionId)>,
    },
    /// One transaction has failed several times in a row, or a server refuses it.
    #[error("transaction {transaction} failed: {message}")]
    Poisoned {
        /// The log entry that has the transaction.
        index: Index,
        /// The transaction that keeps the replica from advancing.
        transaction: TransactionId,
        /// The error text, for operators.
        message: String,
        /// The error for the client, if a server refuses the transaction and has kept nothing of it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refusal: Option<Box<Failure>>,
    },
}

impl Fault {
    /// Whether the replica only cannot be reached by this leader, so that its rows may be sound.
    pub fn is_absence(&self) -> bool {
        matches!(
            self,
            Fault::Unreachable(_) | Fault::PairedElsewhere(_) | Fault::StaleTerm(_)
        )
    }

    /// Whether the agent serves another database than the call has named. [`OTHER_DATABASE`] is the
    /// code for that in the protocol.
    pub fn is_other_database(&self) -> bool {
        matches!(self, Fault::Unreachable(code) if code.contains(OTHER_DATABASE))
    }

    /// Whether the call has not reached the replica, or its answer has not come back.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Fault::Unreachable(_) | Fault::PairedElsewhere(_))
    }
}
