//! A replica that follows the leader, as behind three proxies.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyql_base::runtime::{Instant, Rule};
use pyql_catalog::DatabasePlace;
use pyql_endpoint::message::{CallResult, EndpointCall, EndpointRequest, decode, encode};
use pyql_endpoint::{Fault, LocalEndpoint};
use pyql_remote_endpoint::{InProcessAgent, InProcessKey, register_in_process};
use pyql_types::id::{ClusterId, Term};
use uuid::Uuid;

use super::{needs, require, write};
use crate::process::AGENT;
use crate::world::World;

const LOCATION: &str = "the database behind the proxies";

/// Stands for the agents of all proxies. Each of them would know only the leases of its own leader.
struct LeaseWatch {
    world: Weak<World>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The term of the leader that has granted the last lease, and the end of that lease.
    lease: Option<(Term, Instant)>,
    /// Whether a later leader has written while that lease was valid.
    has_overlapped: bool,
}

impl Seen {
    fn note(&mut self, call: &EndpointCall, now: Instant) {
        let Some(term) = call.term else { return };
        let grant = match &call.request {
            EndpointRequest::Deliver(header, _) => {
                let has_earlier = self.lease.is_some_and(|(by, end)| by < term && now < end);
                self.has_overlapped |= has_earlier && !header.entries.is_empty();
                &header.grant
            }
            EndpointRequest::Renew(grant) => grant,
            _ => return,
        };
        let is_first_leader = self.lease.is_none_or(|(by, _)| by == term);
        if is_first_leader && let Some(grant) = grant {
            self.lease = Some((term, now + grant.for_time));
        }
    }
}

impl InProcessAgent for LeaseWatch {
    fn call(&self, call: EndpointCall) -> BoxFuture<'_, CallResult> {
        Box::pin(async move {
            let gone = || Fault::Unreachable("the simulation has ended".to_owned());
            let world = self.world.upgrade().ok_or_else(gone)?;
            self.seen.lock().note(&call, world.runtime.now());
            let process = world.process(AGENT);
            let agent = process.agent.get().unwrap().clone();
            let bytes = encode(&call).unwrap();
            let answer = process.run(async move { agent.receive(&bytes).await });
            decode(&answer.await.flatten().ok_or_else(gone)?).unwrap()
        })
    }

    fn replica(&self, _: ClusterId, _: Uuid) -> BoxFuture<'_, Option<Arc<dyn LocalEndpoint>>> {
        Box::pin(async { None })
    }

    fn reaches(&self, _: Uuid) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }
}

/// The next leader is elected before the lease has ended with which the earlier agent answers reads.
#[test]
fn a_new_leader_writes_only_after_the_lease_of_the_earlier_agent() {
    needs(Rule::EarlierLease, "a write during", |world| async move {
        let watch = Arc::new(LeaseWatch {
            world: Arc::downgrade(&world),
            seen: Mutex::default(),
        });
        register_in_process(InProcessKey::Location(LOCATION.to_owned()), watch.clone());
        let place = DatabasePlace {
            location: LOCATION.to_owned(),
            lineage: None,
            run: None,
            imports: false,
            moves: 0,
            follows_leader: true,
            proxied_server: None,
        };
        world.found(3).await?;
        world.add_agent_at(Some(place), false).await?;
        write(&world, 1).await?;
        require(world.read(1).await.is_some(), "no read")?;
        world.crash(1);
        world.start(1).await;
        write(&world, world.leader().await).await?;
        require(watch.seen.lock().lease.is_some(), "no lease")?;
        let has_overlapped = watch.seen.lock().has_overlapped;
        require(!has_overlapped, "a write during the earlier lease")?;
        world.judge().await
    });
}
