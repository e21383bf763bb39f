//! The simulated network, which delays, loses and repeats calls and their answers.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use pyql_base::runtime::scheduler::{Carrier, Pid};
use pyql_raft::{PendingAnswer, Transport};
use pyql_types::id::NodeId;
use tokio::sync::oneshot;

use super::process::AGENT;
use super::server::Obstacle;
use super::world::World;

/// The size above which messages are lost on a link with a wrong MTU.
pub(super) const MTU_BYTES: usize = 1400;

/// A call or an answer between two machines.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) from: u64,
    pub(super) to: u64,
    /// Whether the message is for a log or the catalog rather than for a replica.
    pub(super) is_log: bool,
    /// Whether it is a call about the catalog: for a lease, or a change.
    pub(super) is_catalog: bool,
    pub(super) is_answer: bool,
    pub(super) bytes: usize,
}

impl Message {
    pub(super) fn touches(self, machine: u64) -> bool {
        self.from == machine || self.to == machine
    }
}

/// The current faults of the network.
#[derive(Default)]
pub(super) struct Network {
    /// Predicates that select the messages to drop.
    pub(super) cuts: Vec<Box<dyn Fn(Message) -> bool + Send>>,
    /// The time that every message takes at least.
    pub(super) latency: Duration,
    /// A machine whose messages take longer by this time.
    pub(super) distant: Option<(u64, Duration)>,
    pub(super) lost_percent: u64,
    pub(super) delayed_percent: u64,
    pub(super) repeated_percent: u64,
    /// Whether callers get an error for a lost message. Otherwise they hear nothing.
    pub(super) resets: bool,
    /// What the agent's database answers to writes, unless it takes them.
    pub(super) obstacle: Option<Obstacle>,
}

/// Carries the calls of the logs, or those about the catalog.
pub(super) fn transport(world: &Arc<World>, is_catalog: bool) -> Transport {
    let world = Arc::downgrade(world);
    Arc::new(move |request| call(&world, request.target.0, (true, is_catalog), request.body))
}

/// Carries the calls to replicas.
pub(super) fn carrier(world: &Arc<World>) -> Carrier {
    let world = Arc::downgrade(world);
    Arc::new(move |location, bytes| {
        let to = location
            .strip_prefix("node ")
            .map_or(AGENT, |id| id.parse().unwrap());
        call(&world, to, (false, false), bytes)
    })
}

/// Sends a call, which is delivered even if its sender crashes.
fn call(
    world: &Weak<World>,
    to: u64,
    (is_log, is_catalog): (bool, bool),
    bytes: Vec<u8>,
) -> PendingAnswer {
    let world = world.upgrade().expect("it outlives its processes");
    let message = Message {
        from: Pid::current().machine,
        to,
        is_log,
        is_catalog,
        is_answer: false,
        bytes: bytes.len(),
    };
    if world.chance(world.network.lock().repeated_percent) {
        let again = exchange(world.clone(), message, bytes.clone());
        world.spawn(world.sleep(world.below(1000)).then(|()| again).map(drop));
    }
    let (sender, receiver) = oneshot::channel();
    world.spawn(exchange(world.clone(), message, bytes).map(|answer| drop(sender.send(answer))));
    Box::pin(async move {
        let answer = receiver.await.ok().flatten();
        if answer.is_none() && !world.network.lock().resets {
            std::future::pending::<()>().await;
        }
        answer.ok_or_else(|| io::ErrorKind::ConnectionReset.into())
    })
}

async fn exchange(world: Arc<World>, call: Message, bytes: Vec<u8>) -> Option<Vec<u8>> {
    travel(&world, call).await?;
    let process = world.process(call.to);
    let node = process.node.get().cloned();
    let agent = process.agent.get().cloned();
    let obstacle = world.network.lock().obstacle;
    let answer = process.run(async move {
        match node {
            Some(node) if call.is_catalog => {
                node.parts()
                    .link
                    .receive(NodeId(call.from), &bytes)
                    .boxed()
                    .await
            }
            Some(node) if call.is_log => node.parts().logs.receive(&bytes).boxed().await,
            Some(node) => {
                node.parts()
                    .host
                    .receive(&bytes, &node.parts().metrics)
                    .boxed()
                    .await
            }
            None => match obstacle {
                Some(obstacle) => obstacle.answer(&agent?, &bytes).boxed().await,
                None => agent?.receive(&bytes).boxed().await,
            },
        }
    });
    let answer = answer.await??;
    travel(
        &world,
        Message {
            from: call.to,
            to: call.from,
            is_answer: true,
            bytes: answer.len(),
            ..call
        },
    )
    .await?;
    Some(answer)
}

/// Waits until a message arrives. `None` if it is lost.
async fn travel(world: &World, message: Message) -> Option<()> {
    let (is_lost, is_delayed) = {
        let network = world.network.lock();
        let is_cut = network.cuts.iter().any(|cut| cut(message));
        (
            is_cut || world.chance(network.lost_percent),
            world.chance(network.delayed_percent),
        )
    };
    let most_micros = if is_delayed {
        16_000 << world.below(8)
    } else {
        2000
    };
    let distant = world
        .network
        .lock()
        .distant
        .filter(|distant| message.touches(distant.0));
    let latency =
        world.network.lock().latency + distant.map_or(Duration::ZERO, |distant| distant.1);
    world
        .runtime
        .sleep(latency + Duration::from_micros(500 + world.below(most_micros)))
        .await;
    if is_lost { None } else { Some(()) }
}
