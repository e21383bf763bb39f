//! The calls with which nodes renew their leases on the catalog and have it changed.

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_raft::command::{Answer, CatalogChange};
use pyql_types::id::{Index, NodeId};
use pyql_types::idempotency::Relayed;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum CatalogCall {
    /// Asks the leader of the system group for a lease.
    Lease,
    /// Asks that leader to log a change, with an idempotency record for a client's request.
    Change(Arc<CatalogChange>, Option<Relayed>),
    /// Asks that leader to wait until all nodes know its catalog or have lost their leases.
    Spread,
    /// Asks that leader to begin the removal of a node.
    Dismiss(NodeId),
    /// Asks any node to answer once it has applied the system log up to an index.
    Apply(Index),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum CatalogAnswer {
    /// The call has succeeded. The caller must apply the system log up to this index.
    Done(Index, Answer),
    /// The SQLSTATE, the message, the detail and the hint of an error.
    Failed([u8; 5], String, Option<String>, Option<String>),
}

impl CatalogAnswer {
    pub(crate) fn of(result: Result<(Index, Answer), Error>) -> CatalogAnswer {
        match result {
            Ok((index, answer)) => CatalogAnswer::Done(index, answer),
            Err(error) => {
                let report = error.report();
                let detail = report.detail.clone();
                let hint = report.hint.clone();
                CatalogAnswer::Failed(error.state().0, error.message().to_owned(), detail, hint)
            }
        }
    }

    pub(crate) fn into_result(self) -> Result<(Index, Answer), Error> {
        match self {
            CatalogAnswer::Done(index, answer) => Ok((index, answer)),
            CatalogAnswer::Failed(state, message, detail, hint) => {
                let error = Error::new(SqlState(state), message);
                let error = detail.into_iter().fold(error, Error::detail);
                Err(hint.into_iter().fold(error, Error::hint))
            }
        }
    }
}
