//! The agent in one of several proxies, which serves its database only while its own node leads.
//!
//! Other proxies have written in the meantime, so nothing that the agent knows outlasts a term: each
//! term gets a new [`AgentReplica`]. All its sessions carry that term, also those that it opens after
//! its leader was deposed, so that the server can tell them from a later leader's.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyql_base::runtime::Runtime;
use pyql_endpoint::Fault;
use pyql_endpoint::message::{EndpointCall, EndpointRequest};
use pyql_source::shard::Shard;
use pyql_types::id::{ClusterId, Term};

use crate::config::DatabaseLocation;
use crate::replica::AgentReplica;

/// The interval at which the agent looks whether its node still leads.
const LEADERSHIP_POLL: Duration = Duration::from_millis(500);

/// Returns the term in which the node of this process leads a data cluster, if it does.
pub type Leadership = Arc<dyn Fn(ClusterId) -> Option<Term> + Send + Sync>;

/// The replica of the latest term.
pub(crate) struct Terms {
    leadership: Leadership,
    location: DatabaseLocation,
    shard: Shard,
    /// Has no term, and only looks at the database.
    standby: Arc<AgentReplica>,
    latest: Mutex<Option<Led>>,
    runtime: Runtime,
}

struct Led {
    cluster: ClusterId,
    term: Term,
    /// `None` once the term is over.
    replica: Option<Arc<AgentReplica>>,
}

impl Terms {
    pub(crate) fn new(
        leadership: Leadership,
        location: DatabaseLocation,
        shard: Shard,
        standby: Arc<AgentReplica>,
        runtime: &Runtime,
    ) -> Terms {
        Terms {
            leadership,
            location,
            shard,
            standby,
            latest: Mutex::default(),
            runtime: runtime.clone(),
        }
    }

    /// The replica of the present term; `None` while the node follows.
    pub(crate) fn serving(&self) -> Option<Arc<AgentReplica>> {
        self.latest.lock().as_ref()?.replica.clone()
    }

    /// Returns the replica that answers a call. A follower may only have the database described.
    pub(crate) fn replica_for(&self, call: &EndpointCall) -> Result<Arc<AgentReplica>, Fault> {
        let Some(term) = call.term.or_else(|| (self.leadership)(call.cluster)) else {
            return match call.request {
                EndpointRequest::Describe => Ok(self.standby.clone()),
                _ => Err(not_leading()),
            };
        };
        let mut latest = self.latest.lock();
        match latest.as_ref().filter(|led| led.cluster == call.cluster) {
            Some(led) if led.term > term => return Err(Fault::StaleTerm(led.term)),
            Some(led) if led.term == term => {
                if let Some(replica) = &led.replica {
                    return Ok(replica.clone());
                }
                if (self.leadership)(call.cluster) != Some(term) {
                    return Err(not_leading());
                }
            }
            _ => {}
        }
        let database = self.location.in_term(self.shard, Some(term));
        let replica = database.and_then(|database| self.standby.restarted(database));
        let replica = Arc::new(replica.map_err(|error| Fault::Unreachable(error.to_string()))?);
        let earlier = latest.replace(Led {
            cluster: call.cluster,
            term,
            replica: Some(replica.clone()),
        });
        if let Some(earlier) = earlier.and_then(|led| led.replica) {
            self.close(earlier);
        }
        Ok(replica)
    }

    /// Closes the sessions of each term that has ended. Never returns.
    pub(crate) async fn keep_following(&self) {
        loop {
            self.runtime.sleep(LEADERSHIP_POLL).await;
            if let Some(led) = self.latest.lock().as_mut()
                && (self.leadership)(led.cluster) != Some(led.term)
                && let Some(ended) = led.replica.take()
            {
                self.close(ended);
            }
        }
    }

    /// Does not wait, since a call may still wait for a server that does not respond.
    fn close(&self, ended: Arc<AgentReplica>) {
        self.standby
            .spawn("end a term", async move { ended.close().await });
    }
}

fn not_leading() -> Fault {
    Fault::Unreachable("another proxy leads".to_owned())
}
