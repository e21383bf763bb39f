//! Lets the agent's SQLite file answer like a server in which a lock or a rule stops all writes.

use std::sync::Arc;

use pyql_agent::AgentReplica;
use pyql_base::error::{Error, SqlState};
use pyql_endpoint::Fault;
use pyql_endpoint::message::{
    CallResult, DeliveryHeader, EndpointAnswer, EndpointCall, EndpointRequest, EntryContent,
    decode, encode,
};
use pyql_engine::source::message::{SourceAnswer, SourceRequest, TableAccess};
use pyql_types::id::{Index, TransactionId};

use super::client::WriteMethod;
use super::history::Effect;
use super::rules::require;
use super::world::World;
use super::{Verdict, chosen_seeds, simulate};

/// The error with which the server refuses a transaction.
pub(super) const REFUSED: SqlState = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;

/// What keeps transactions out of a server that otherwise works.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Obstacle {
    /// Another program's lock on the table.
    Lock,
    /// A lock that no probe finds.
    HiddenLock,
    /// The server rolls each transaction back with an error.
    Refusal,
}

impl Obstacle {
    /// Answers a call in the place of the agent.
    pub(super) async fn answer(self, agent: &Arc<AgentReplica>, bytes: &[u8]) -> Option<Vec<u8>> {
        let call: EndpointCall = decode(bytes).ok()?;
        let answer: CallResult = match &call.request {
            EndpointRequest::Source(SourceRequest::ProbeLock(probe)) => {
                let is_locked =
                    self == Obstacle::Lock && !matches!(probe.access, TableAccess::Read);
                Ok(EndpointAnswer::Source(Ok(SourceAnswer::IsLocked(
                    is_locked,
                ))))
            }
            EndpointRequest::Deliver(header, contents) => match first_write(header, contents) {
                Some(write) if would_apply(agent, &call, header).await => Err(self.fault(write)),
                _ => return agent.receive(bytes).await,
            },
            _ => return agent.receive(bytes).await,
        };
        encode(&answer).ok()
    }

    fn fault(self, (index, transaction): (Index, TransactionId)) -> Fault {
        let message = format!("a simulated {self:?}");
        match self {
            Obstacle::Lock | Obstacle::HiddenLock => Fault::Locked {
                message,
                change: Some((index, transaction)),
            },
            Obstacle::Refusal => Fault::Poisoned {
                index,
                transaction,
                refusal: Some(Box::new(Error::new(REFUSED, message.clone()).into())),
                message,
            },
        }
    }
}

/// The first transaction of a delivery that writes rows, and is not skipped.
fn first_write(
    header: &DeliveryHeader,
    contents: &[EntryContent],
) -> Option<(Index, TransactionId)> {
    header
        .entries
        .iter()
        .zip(contents)
        .find_map(|(entry, content)| {
            let EntryContent::Batch(batch) = content else {
                return None;
            };
            let mut all = batch.transactions.iter();
            let first = all.find(|own| !own.writes.is_empty() && !entry.skip.contains(&own.id))?;
            Some((entry.index, first.id))
        })
}

/// Sends a delivery without its entries. So the agent checks its term and position, and records its
/// attempt, as it does before it writes to a server.
async fn would_apply(
    agent: &Arc<AgentReplica>,
    call: &EndpointCall,
    header: &DeliveryHeader,
) -> bool {
    let empty = DeliveryHeader {
        upto: header.after,
        entries: Vec::new(),
        grant: None,
        ..header.clone()
    };
    let call = EndpointCall {
        request: EndpointRequest::Deliver(empty, Vec::new()),
        ..call.clone()
    };
    let answer = agent.receive(&encode(&call).unwrap()).await.unwrap();
    matches!(
        decode::<CallResult>(&answer).unwrap(),
        Ok(EndpointAnswer::Applied(result)) if result.position.applied == header.after
    )
}

/// Only the writes fail or wait, and the only replica stays in service.
async fn only_server_stops_writes(world: Arc<World>) -> Verdict {
    world.found(3).await?;
    world.add_agent(false).await?;
    for obstacle in [
        Obstacle::Lock,
        Obstacle::Refusal,
        Obstacle::HiddenLock,
        Obstacle::Lock,
    ] {
        world.network.lock().obstacle = Some(obstacle);
        let append = world.clone().append(1, WriteMethod::Point, 0);
        let write = world.runtime.spawn("client", append);
        world.sleep(12_000).await;
        require(world.read(1).await.is_some(), "no read")?;
        require(!world.replicas(1).unwrap().health.is_stalled(), "stalled")?;
        world.calm().await;
        let has_waited = matches!(write.await, Ok(Effect::Appended(_)));
        require(
            has_waited == (obstacle == Obstacle::Lock),
            &format!("{obstacle:?}"),
        )?;
        world.judge().await?;
    }
    Ok(())
}

/// The embedded replicas go on without a server that does not decide.
async fn mirror_stops_writes(world: Arc<World>) -> Verdict {
    world.found(3).await?;
    world.add_agent(true).await?;
    for obstacle in [Obstacle::Lock, Obstacle::Refusal] {
        world.network.lock().obstacle = Some(obstacle);
        let effect = world.clone().append(1, WriteMethod::Point, 0).await;
        require(matches!(effect, Effect::Appended(_)), "not acknowledged")?;
        world.judge().await?;
    }
    Ok(())
}

#[test]
fn lock_or_refusal_in_the_only_server_stops_only_its_writes() {
    for seed in chosen_seeds().unwrap_or(0..1) {
        let run = simulate(seed, None, only_server_stops_writes);
        assert_eq!(run.verdict, Ok(()), "PYQL_TEST_SEED={seed}");
    }
}

#[test]
fn lock_or_refusal_in_a_mirror_stops_no_write() {
    for seed in chosen_seeds().unwrap_or(0..1) {
        let run = simulate(seed, None, mirror_stops_writes);
        assert_eq!(run.verdict, Ok(()), "PYQL_TEST_SEED={seed}");
    }
}
