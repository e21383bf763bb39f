//! Runs in which the seed chooses the group, the requests of clients, and the faults.

use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use pyql_raft::command::CatalogCommand;
use pyql_replication::replica::truncation::LogExtent;
use tokio_util::sync::CancellationToken;

use super::client::{KEYS, WriteMethod};
use super::network::{MTU_BYTES, Network};
use super::process::AGENT;
use super::server::Obstacle;
use super::survivors::lose_for_good;
use super::world::{HEAL_MAX, HEIR, USER, World};
use super::{Verdict, chosen_seeds, simulate};

/// The number of faults in a run.
const FAULTS_PER_RUN: usize = 12;

/// Tasks and workers that may hang for a while, as they do behind a slow disk or a busy processor.
const TASKS: [&str; 8] = [
    "pyql-log",
    "replica-writer",
    "deliver",
    "sequence",
    "log-liveness",
    "log-leadership",
    "follow elections",
    "prove leadership",
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Restart,
    RestartAll,
    PowerLoss,
    PowerLossOfAll,
    Pause,
    Hang(&'static str),
    Isolate,
    /// The machine and this other one are cut off from the rest.
    Split(u64),
    /// Only the link to this other machine is cut.
    Unlink(u64),
    /// The machine receives calls, but its own calls are lost.
    CannotCall,
    CannotBeCalled,
    LoseAnswers,
    LoseReplicaAnswers,
    LoseLog,
    LoseLargeMessages,
    BadNetwork,
    FailReplica,
    FailAllReplicas,
    /// The agent's database takes no writes.
    Obstruct(Obstacle),
    GoBack,
    Compact,
    HandOver,
    /// A member moves to a node that has none.
    Move,
}

/// Chooses a fault. A run either compacts the log or reverts replicas to backups: both together
/// may lose data by design.
fn choose(world: &World, compacts: bool) -> Fault {
    use Fault::*;
    if world.machines().contains(&AGENT) && world.chance(30) {
        return Obstruct(world.any(&[Obstacle::Lock, Obstacle::HiddenLock, Obstacle::Refusal]));
    }
    let other = world.any(&world.machines());
    let hang = Hang(world.any(&TASKS));
    let past = if compacts { Compact } else { GoBack };
    world.any(&[
        Crash,
        Restart,
        Restart,
        RestartAll,
        PowerLoss,
        PowerLossOfAll,
        Pause,
        hang,
        hang,
        Isolate,
        Split(other),
        Unlink(other),
        CannotCall,
        CannotBeCalled,
        LoseAnswers,
        LoseReplicaAnswers,
        LoseLog,
        LoseLargeMessages,
        BadNetwork,
        BadNetwork,
        FailReplica,
        FailAllReplicas,
        past,
        past,
        past,
        HandOver,
        Move,
        Move,
        Move,
    ])
}

/// Causes a fault at a machine. One that concerns a data cluster strikes `shard`.
async fn inject(world: &Arc<World>, shard: &Arc<World>, fault: Fault, at: u64) {
    let resets = world.chance(50);
    world.note(format!("fault {fault:?} at {at}, resets: {resets}"));
    world.network.lock().resets = resets;
    let pid = world.process(at).pid;
    match fault {
        Fault::Crash => world.crash(at),
        Fault::Restart => {
            world.crash(at);
            world.start(at).await;
        }
        Fault::RestartAll => {
            for machine in world.machines() {
                world.crash(machine);
            }
            world.start(at).await;
            world.sleep(world.below(300)).await;
            world.calm().await;
        }
        Fault::PowerLoss => _ = world.lose_power(at),
        Fault::PowerLossOfAll => {
            for machine in world.machines() {
                world.lose_power(machine);
            }
            world.calm().await;
        }
        Fault::Pause => pid.hold(None),
        Fault::Hang(task) => pid.hold(Some(task)),
        Fault::Isolate => world.cut(move |message| message.touches(at)),
        Fault::Split(other) => world.cut(move |message| {
            [at, other].contains(&message.from) != [at, other].contains(&message.to)
        }),
        Fault::Unlink(other) => {
            world.cut(move |message| message.touches(at) && message.touches(other))
        }
        Fault::CannotCall => world.cut(move |message| message.from == at && !message.is_answer),
        Fault::CannotBeCalled => world.cut(move |message| message.to == at && !message.is_answer),
        Fault::LoseAnswers => world.cut(move |message| message.to == at && message.is_answer),
        Fault::LoseReplicaAnswers => {
            world.cut(move |message| message.touches(at) && message.is_answer && !message.is_log)
        }
        Fault::LoseLog => world.cut(move |message| message.touches(at) && message.is_log),
        Fault::LoseLargeMessages => {
            world.cut(move |message| message.touches(at) && message.bytes > MTU_BYTES)
        }
        Fault::BadNetwork => degrade_network(world),
        Fault::FailReplica => pid.fail(),
        Fault::FailAllReplicas => world
            .machines()
            .into_iter()
            .for_each(|machine| world.process(machine).pid.fail()),
        Fault::Obstruct(obstacle) => world.network.lock().obstacle = Some(obstacle),
        Fault::GoBack => {
            world.go_back(at);
            world.start(at).await;
        }
        Fault::Compact => shard
            .leaders()
            .into_iter()
            .for_each(|leader| compact(shard, leader)),
        Fault::HandOver => shard
            .services(at)
            .into_iter()
            .for_each(|services| services.group.leaving(false).cancel()),
        Fault::Move => move_a_member(shard),
    }
}

fn degrade_network(world: &World) {
    let mut network = world.network.lock();
    network.lost_percent = world.below(15);
    network.delayed_percent = world.below(30);
    network.repeated_percent = world.below(30);
}

fn move_a_member(world: &Arc<World>) {
    let (mut with, without): (Vec<_>, Vec<_>) = world
        .nodes()
        .into_iter()
        .partition(|node| world.serving(*node).is_some());
    with.retain(|node| !world.process(*node).crashed.is_cancelled());
    if !with.is_empty() && !without.is_empty() {
        let from = world.any(&with);
        let to = world.any(&without);
        let world = world.clone();
        world
            .clone()
            .spawn(async move { world.move_replica(from, from, to).await });
    }
}

/// Compacts the log as if it were too long to keep anything for replicas that are away.
fn compact(world: &World, leader: u64) {
    let process = world.process(leader);
    let replicas = world.replicas(leader).unwrap();
    let compacted = async move {
        let end = replicas.log.state().applied;
        let truncation_index = replicas.retention().truncation_index(LogExtent {
            end,
            budget: end,
            bytes_after: end,
            ..LogExtent::default()
        })?;
        replicas.log.compact(truncation_index).await.ok()
    };
    world.spawn(async move {
        process.run(compacted).await;
    });
}

/// Writes and then reads on any node at once, which is when a stale read is most likely.
async fn client(
    world: Arc<World>,
    writes: bool,
    pause_millis: Range<u64>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        if writes {
            let way = world.any(&[
                WriteMethod::Point,
                WriteMethod::Evaluated,
                WriteMethod::Locked,
                WriteMethod::Snapshot,
                WriteMethod::Repeated,
            ]);
            let key = world.below(KEYS as u64) as usize;
            world.clone().append(world.leader().await, way, key).await;
        }
        let node = world.any(&world.nodes());
        if world.chance(50) {
            world
                .read_key(node, world.below(KEYS as u64) as usize)
                .await;
        } else {
            world.read(node).await;
        }
        let pause = pause_millis.start + world.below(pause_millis.end - pause_millis.start);
        stop.run_until_cancelled(world.sleep(pause)).await;
    }
}

/// Takes the data cluster from its user and gives it back. In between, no node may let her read.
async fn revoker(world: Arc<World>, stop: CancellationToken) {
    let give = async |owner| loop {
        let node = world.any(&world.nodes());
        if let Some(groups) = world.process(node).node.get().cloned() {
            let clusters = vec![world.cluster];
            // As for a client, an attempt is refused if it arrives after a later one.
            let given = async move {
                let admin = groups
                    .system
                    .following()
                    .admin()
                    .on_behalf_of(vec![USER, HEIR]);
                admin
                    .change(CatalogCommand::SetOwner { clusters, owner })
                    .await
            };
            if let Some(Ok(())) = world.process(node).run(given.boxed()).await {
                return;
            }
        }
        world.sleep(100).await;
    };
    while !stop.is_cancelled() {
        world.read(world.leader().await).await;
        world.sleep(world.below(1000)).await;
        give(HEIR).await;
        let reads = join_all(world.nodes().into_iter().map(|node| world.read(node))).await;
        assert!(reads.iter().all(Option::is_none), "a revoked user reads");
        give(USER).await;
    }
}

async fn faults_under_load(world: Arc<World>) -> Verdict {
    let (nodes, voters) = world.any(&[(3, 3), (3, 3), (4, 3), (4, 3), (5, 3), (5, 5)]);
    world.found_on(nodes, voters).await?;
    if world.chance(40) {
        world.add_agent(world.chance(50)).await?;
    }
    let stop = CancellationToken::new();
    let compacts = world.chance(50);
    let other = world
        .sibling("other", [nodes, nodes - 1, nodes - 2])
        .await?;
    let revoked = world.sibling("revoked", [2, nodes, 1]).await?;
    let start = |shard: &Arc<World>, writes, pause| {
        world
            .runtime
            .spawn("client", client(shard.clone(), writes, pause, stop.clone()))
    };
    let mut clients = Vec::from(
        [true, true, true, false, false].map(|is_writer| start(&world, is_writer, 1..250)),
    );
    // With the long pauses, its data cluster is closed at about the time of the next write.
    let pause = if world.chance(50) { 1..500 } else { 5500..7500 };
    clients.push(start(&other, true, pause));
    clients.push(
        world
            .runtime
            .spawn("client", revoker(revoked.clone(), stop.clone())),
    );
    for _ in 0..FAULTS_PER_RUN {
        world.back_up(world.any(&world.machines()));
        world.sleep(world.below(400)).await;
        let shard = world.any(&[&world, &world, &other, &revoked]);
        let targets = [world.machines(), shard.leaders(), shard.leaders()].concat();
        let fault = choose(&world, compacts);
        inject(&world, shard, fault, world.any(&targets)).await;
        if matches!(
            fault,
            Fault::Unlink(_) | Fault::LoseLargeMessages | Fault::Hang("pyql-log")
        ) {
            // The next fault then strikes at about the time of a leadership transfer.
            world.sleep(world.below(4000)).await;
        }
        world.sleep(world.below(world.any(&[200, 800, 2000]))).await;
        match world.below(6) {
            0..3 => world.calm().await,
            3 => {
                world.note("the network works".to_owned());
                *world.network.lock() = Network::default();
            }
            _ => {}
        }
    }
    stop.cancel();
    if !compacts {
        lose_for_good(
            &world,
            world.any(&[world.machines(), world.leaders()].concat()),
        )
        .await?;
    }
    world.calm().await;
    let answered = world.runtime.timeout(HEAL_MAX, join_all(clients)).await;
    answered.map_err(|_| "a client is never answered")?;
    for shard in [world, other, revoked] {
        shard.judge().await?;
    }
    Ok(())
}

fn run_seeds(seeds: Range<u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        let run = simulate(seed, None, faults_under_load);
        let count = |what| run.trace.iter().filter(|line| line.contains(what)).count();
        println!(
            "seed {seed}: {} steps in the order {:016x}, {} writes, {} reads: {:?}",
            run.summary.steps,
            run.summary.order,
            count("Ok(())"),
            count("read at"),
            run.verdict
        );
        failures.extend(run.verdict.err().map(|_| format!("PYQL_TEST_SEED={seed}")));
    }
    assert!(
        failures.is_empty(),
        "repeat with PYQL_TEST_LOG=pyql=info and one of {failures:?}"
    );
}

#[test]
fn random_faults_break_no_promise() {
    run_seeds(chosen_seeds().unwrap_or(1..3));
}

#[test]
#[ignore = "run by ./test all"]
fn many_more_seeds_break_no_promise_nightly() {
    let first = chosen_seeds().map_or(3, |seeds| seeds.end);
    run_seeds(first..first + 97);
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for seed in chosen_seeds().unwrap_or(0..1) {
        let [first, second] = [seed; 2].map(|seed| simulate(seed, None, faults_under_load));
        for (first, second) in first.trace.iter().zip(&second.trace) {
            assert_eq!(first, second);
        }
        assert_eq!(first.summary, second.summary);
        assert_eq!((first.verdict, second.verdict), (Ok(()), Ok(())));
    }
}
