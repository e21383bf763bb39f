//! Takes a DROP DATABASE to the leader of a data cluster with external replicas, which releases these.

use std::io::ErrorKind;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_base::runtime::Scaled;
use pyql_catalog::consent::Consent;
use pyql_catalog::group::Format;
use pyql_catalog::permit::Permit;
use pyql_replication::replica::PendingRelease;
use pyql_rpc::Service;
use pyql_types::id::{ClusterId, NodeId};

use crate::NodeServices;
use crate::source::Order;

/// The time for which a drop waits for an election, and the interval of looks.
const ELECTION_MAX: Scaled = Scaled::from_secs(10);
const LEADER_POLL: Duration = Duration::from_millis(100);

/// The result of [`NodeServices::drop_if_leading`], with the SQLSTATE and the message of an error.
type DropAnswer = std::result::Result<Option<Vec<String>>, ([u8; 5], String)>;

impl NodeServices {
    /// Has the leader of a data cluster release its external replicas and drop it. Returns the notices
    /// for the client, or `None` if no node leads, and nothing was changed.
    pub async fn release_and_drop(&self, id: ClusterId) -> Result<Option<Vec<String>>> {
        let runtime = &self.parts.runtime;
        let deadline = runtime.now() + ELECTION_MAX.get();
        self.parts.logs.demand.note(id);
        loop {
            let mut notices = self.drop_if_leading(id).await?;
            if notices.is_none()
                && let Some(leader) = self.reported_leader(id)
            {
                notices = self.ask_to_drop(leader, id).await?;
            }
            if notices.is_some() || runtime.now() >= deadline {
                return Ok(notices);
            }
            runtime.sleep(LEADER_POLL).await;
        }
    }

    /// Until the result is dropped, the drop of a data cluster that this node leads releases its replicas
    /// without a rehearsal. That is only for databases which pyql has created, and is about to drop.
    pub fn release_created(&self, id: ClusterId) -> Vec<PendingRelease> {
        let Some(led) = self.parts.led(id) else {
            return Vec::new();
        };
        let Ok(definition) = led.definition() else {
            return Vec::new();
        };
        let permitted = definition.replicas.values().filter_map(|replica| {
            let permit = Permit::for_release(replica.endpoint, &Consent::default(), Vec::new());
            let pending = led.replicas.begin_release(replica.id)?;
            pending.permit(&permit.ok()?);
            Some(pending)
        });
        permitted.collect()
    }

    /// Answers the call of a session on another node. `None` if it cannot be decoded.
    pub async fn answer_drop_call(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let dropped = self.drop_if_leading(msgpack::decode(bytes).ok()?).await;
        let answer: DropAnswer =
            dropped.map_err(|error| (error.state().0, error.message().to_owned()));
        msgpack::encode(&answer).ok()
    }

    async fn drop_if_leading(&self, id: ClusterId) -> Result<Option<Vec<String>>> {
        let Some(services) = self.leading(Some(id)) else {
            return Ok(None);
        };
        let manager = services.manager()?;
        // The term must outlast the drop, until the order is answered.
        let _serving = manager.cluster.replicas.hold();
        let _lead = services.group.pin_leadership();
        manager.source.order(Order::Drop).await.map(Some)
    }

    fn reported_leader(&self, id: ClusterId) -> Option<NodeId> {
        let catalog = self.parts.logs.node.catalog();
        catalog.cluster(id)?.group.report.leader
    }

    async fn ask_to_drop(&self, leader: NodeId, id: ClusterId) -> Result<Option<Vec<String>>> {
        let node = &self.parts.logs.node;
        if leader == node.id() {
            return Ok(None);
        }
        let Some(peers) = self.parts.peers.as_ref() else {
            return Ok(None);
        };
        node.catalog().require_format(Format::V0_7)?;
        let call = msgpack::encode(&id).map_err(|error| Error::internal(error.to_string()))?;
        // A connection to a lost leader can stay open for long without an answer.
        let replaced = async {
            while self.reported_leader(id).is_none_or(|now| now == leader) {
                self.parts.runtime.sleep(LEADER_POLL).await;
            }
        };
        let bytes = tokio::select! {
            biased;
            answered = peers.call(leader, Service::Drop, call) => match answered {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(None),
                Err(_) => return Err(leader_lost()),
            },
            () = replaced => return Err(leader_lost()),
        };
        let answer: DropAnswer = msgpack::decode(&bytes).map_err(|_| leader_lost())?;
        answer.map_err(|(state, message)| Error::new(SqlState(state), message))
    }
}

/// Adds to the refusal of a drop how the owner can accept the losses. `name` is the data cluster's.
pub fn with_way_out(error: Error, name: &str) -> Error {
    if error.state() != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE {
        return error;
    }
    error.hint(format!(
        "DROP DATABASE releases the source and the mirrors, and accepts no loss. To accept one, first run \
         `pyql release --database {name} --drop-database` with these flags, and with --force if an agent is down."
    ))
}

fn leader_lost() -> Error {
    let message = "the outcome is unknown: the leader of the database was lost";
    Error::new(SqlState::OUTCOME_UNKNOWN, message).hint("Run the statement again.")
}
