//! A scenario for each [`Rule`]. It must pass with the rule, and show the flaw without it.

mod commits;
mod distance;
mod members;
mod point_reads;
mod proxies;
mod rights;
mod skips;

use std::sync::Arc;
use std::time::Duration;

use pyql_base::runtime::{Rule, Task};
use pyql_catalog::ReplicaLocation;
use pyql_manager::GroupServices;
use pyql_types::id::{Index, NodeId};

use super::client::{WriteMethod, session, sql};
use super::history::Effect;
use super::process::AGENT;
use super::world::World;
use super::{Verdict, chosen_seeds, simulate};

const LOCK: &str = "SELECT items FROM lists WHERE id = 0 FOR UPDATE";

/// The number of seeds among which one must show the flaw. Usually the first does.
const SEEDS_MAX: u64 = 8;

/// The time after which a write is taken to hang.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The time in which a node that can win is elected: that of four attempts.
const ELECTION_MAX: Duration = Duration::from_millis(1400);

/// The time in which all replicas learn that a write is stable.
const STABLE_MILLIS: u64 = 45;

fn needs<F>(rule: Rule, flaw: &str, scenario: fn(Arc<World>) -> F)
where
    F: Future<Output = Verdict> + Send + 'static,
{
    let first = chosen_seeds().map_or(0, |seeds| seeds.start);
    for seed in first..first + SEEDS_MAX {
        assert_eq!(
            simulate(seed, None, scenario).verdict,
            Ok(()),
            "PYQL_TEST_SEED={seed}"
        );
        if let Err(found) = simulate(seed, Some(rule), scenario).verdict {
            println!("seed {seed} without {rule:?}: {found}");
            if found.starts_with(flaw) {
                return;
            }
        }
    }
    panic!("no seed shows {flaw:?} without {rule:?}");
}

pub(super) fn require(holds: bool, flaw: &str) -> Verdict {
    if holds { Ok(()) } else { Err(flaw.to_owned()) }
}

fn begin_write(world: &Arc<World>, node: u64, way: WriteMethod) -> Task<Effect> {
    world
        .runtime
        .spawn("client", world.clone().append(node, way, 0))
}

/// Runs statements in a new session at node 1, up to the first error.
fn begin_script(world: &World, script: impl Into<String>) -> Task<pyql_base::error::Result<()>> {
    let services = world.services(1).unwrap();
    let script = script.into();
    let run = async move {
        let session = &mut session(&services);
        for statement in script.split(';') {
            sql(session, statement).await?;
        }
        Ok(())
    };
    world
        .process(1)
        .pid
        .enter(|| world.runtime.spawn("client", run))
}

async fn finished(script: Task<pyql_base::error::Result<()>>) -> Verdict {
    script.await.unwrap().map_err(|error| error.to_string())
}

async fn acknowledged(world: &World, write: Task<Effect>) -> Verdict {
    let answer = world.runtime.timeout(ANSWER_MAX, write).await;
    require(
        matches!(answer, Ok(Ok(Effect::Appended(_)))),
        "not acknowledged",
    )
}

async fn write(world: &Arc<World>, node: u64) -> Verdict {
    world
        .until("a leader", || world.services(node).is_some())
        .await?;
    acknowledged(world, begin_write(world, node, WriteMethod::Point)).await
}

/// Tells a node a stable index, as sessions at the leader do.
fn tell_stable(world: &World, node: u64, stable: Index) {
    let pid = world.process(node).pid;
    if let Some(cluster) = pid.enter(|| world.serving(node)?.following().cluster.followed()) {
        cluster.replicas.learn_stable(stable);
    }
}

/// A transaction outlives its term, and the same node leads the next one.
#[test]
fn a_transaction_of_an_earlier_term_is_fenced() {
    needs(Rule::Fence, "two holders of a lock", |world| async move {
        world.found(3).await?;
        let serving = world.serving(1).unwrap();
        let groups = world.groups(1);
        let process = world.process(1);
        let before = world.definition(1).last_write;
        let committed = process.run(async move {
            let old = &mut session(&serving.services().unwrap());
            for text in ["BEGIN", LOCK, "UPDATE lists SET items = '1' WHERE id = 0"] {
                sql(old, text).await.unwrap();
            }
            let new = &mut session(
                &GroupServices::start(&groups.node_services, &serving.log, &Default::default())
                    .await
                    .unwrap(),
            );
            sql(new, "BEGIN").await.unwrap();
            sql(new, LOCK).await.unwrap();
            sql(old, "COMMIT").await
        });
        // Without the rule, the earlier term may never hear of the outcome.
        let answer = world.runtime.timeout(ANSWER_MAX, committed).await;
        require(
            world.definition(1).last_write == before,
            "two holders of a lock",
        )?;
        require(
            matches!(answer, Ok(Some(Err(error))) if error.state().as_str() == "40001"),
            "not refused",
        )
    });
}

/// The leader waits for the answer to a delivery and renews the lease meanwhile.
#[test]
fn a_replica_that_went_back_gets_no_lease() {
    needs(Rule::Incarnation, "stale read", |world| async move {
        world.found(3).await?;
        world.back_up(3);
        write(&world, 1).await?;
        world.sleep(STABLE_MILLIS).await;
        world.process(3).pid.hold(Some("replica-writer"));
        world.sleep(120).await;
        world.go_back(3);
        world.start(3).await;
        world.sleep(300).await;
        // A session may know any earlier stable index.
        let stable = world.replicas(1).unwrap().stable();
        (0..=stable.0).for_each(|index| tell_stable(&world, 3, Index(index)));
        world.read(3).await;
        world.judge().await
    });
}

/// A leader is cut off and does not notice it.
#[test]
fn a_stale_leader_grants_no_lease() {
    needs(Rule::FreshProof, "stale read", |world| async move {
        world.found(3).await?;
        world.process(1).pid.hold(Some("log-liveness"));
        world.process(3).pid.hold(Some("log-elections"));
        world.cut(|message| message.touches(1));
        write(&world, 2).await?;
        let _ = world
            .runtime
            .timeout(Duration::from_millis(20), world.read(1))
            .await;
        world.judge().await
    });
}

/// The only replica applies a write, and its answers are lost until the leader gives the delivery
/// up.
async fn lose_the_only_answer(world: Arc<World>, restarts: bool) -> Verdict {
    world.found(3).await?;
    world.add_agent(false).await?;
    write(&world, 1).await?;
    let before = world.definition(1).last_write;
    world.process(1).pid.hold(Some("deliver"));
    let write = begin_write(&world, 1, WriteMethod::Point);
    world
        .until("the entry", || world.definition(1).last_write > before)
        .await?;
    world.network.lock().resets = true;
    world.cut(|message| message.from == AGENT);
    world.recover(1).await;
    world.sleep(500).await;
    if restarts {
        world.crash(AGENT);
    }
    world.calm().await;
    acknowledged(&world, write).await?;
    world.judge().await
}

#[test]
fn a_delivery_without_an_answer_is_repeated() {
    needs(Rule::Repeat, "not acknowledged", |world| {
        lose_the_only_answer(world, false)
    });
}

#[test]
fn it_is_also_repeated_after_a_restart_of_the_only_endpoint() {
    needs(Rule::RepeatAfterRestart, "not acknowledged", |world| {
        lose_the_only_answer(world, true)
    });
}

/// The replica of the leader fails, and the others restart between their commit and their answer.
#[test]
fn it_is_also_repeated_after_a_restart_of_the_other_nodes() {
    needs(
        Rule::RepeatAfterRestart,
        "never answered",
        |world| async move {
            world.found(3).await?;
            world.process(1).pid.hold(Some("deliver"));
            let write = begin_write(&world, 1, WriteMethod::Point);
            world.sleep(20).await;
            world.network.lock().resets = true;
            world.cut(|message| message.is_answer && !message.is_log);
            world.recover(1).await;
            world.process(1).pid.fail();
            world.sleep(15).await;
            for node in [2, 3] {
                world.crash(node);
                world.start(node).await;
            }
            world.network.lock().cuts.clear();
            world.sleep(500).await;
            world.calm().await;
            require(
                world.runtime.timeout(ANSWER_MAX, write).await.is_ok(),
                "never answered",
            )?;
            world.judge().await
        },
    );
}

/// Node 1 logs a write and crashes before it delivers it. Node 2 will be elected.
async fn crash_after_logging(world: &Arc<World>, way: WriteMethod) -> Verdict<Task<Effect>> {
    world.found(3).await?;
    world.process(1).pid.hold(Some("deliver"));
    world.process(3).pid.hold(Some("log-elections"));
    let write = begin_write(world, 1, way);
    world.sleep(50).await;
    world.crash(1);
    Ok(write)
}

#[test]
fn a_repeated_request_is_applied_once() {
    needs(Rule::Idempotency, "applied twice", |world| async move {
        acknowledged(
            &world,
            crash_after_logging(&world, WriteMethod::Repeated).await?,
        )
        .await?;
        world.judge().await
    });
}

/// The replica of the new leader is late with the last write of the old one.
#[test]
fn a_new_leader_evaluates_after_the_writes_of_the_old_one() {
    needs(Rule::EvaluationIndex, "lost", |world| async move {
        let _logged = crash_after_logging(&world, WriteMethod::Point).await?;
        world.process(2).pid.fail();
        let services = world.services(world.leader().await).unwrap();
        let clock = world.clone();
        let process = world.process(2);
        let recovers = world.clone();
        world.spawn(async move {
            recovers.sleep(50).await;
            recovers.recover(2).await;
        });
        let reads = process.run(async move {
            let session = &mut session(&services);
            sql(session, "BEGIN").await.unwrap();
            let first = sql(session, LOCK).await.unwrap();
            clock.sleep(300).await;
            // The transaction would answer with the row that it has kept.
            sql(session, "ROLLBACK").await.unwrap();
            (first, sql(session, LOCK).await.unwrap())
        });
        let (first, second) = reads.await.unwrap();
        require(
            first == second,
            "lost update: a row has changed while it was locked",
        )?;
        world.judge().await
    });
}

/// Node 3 is cut off with a lease. The leader restarts at once and knows nothing of that lease.
async fn forget_a_lease(world: Arc<World>, is_taken_out: bool) -> Verdict {
    world.found(3).await?;
    write(&world, 1).await?;
    world.sleep(STABLE_MILLIS).await;
    world.network.lock().resets = true;
    world.cut(|message| message.touches(3));
    if is_taken_out {
        let third = world
            .definition(1)
            .in_sync()
            .find(|replica| replica.location == ReplicaLocation::Embedded(NodeId(3)))
            .unwrap()
            .id;
        world.process(1).pid.enter(|| {
            world
                .replicas(1)
                .unwrap()
                .in_sync_set()
                .start_taking_out(third, "cut off", false)
        });
        world.sleep(20).await;
    }
    world.crash(1);
    world.start(1).await;
    write(&world, world.leader().await).await?;
    world.read(3).await;
    world.judge().await
}

#[test]
fn a_new_leader_waits_for_the_lease_of_a_replica_that_is_out() {
    needs(Rule::EarlierLease, "stale read", |world| {
        forget_a_lease(world, true)
    });
}

#[test]
fn a_new_leader_waits_for_the_lease_of_a_replica_that_it_takes_out() {
    needs(Rule::EarlierProofs, "stale read", |world| {
        forget_a_lease(world, false)
    });
}

/// Node 2 is elected long after it has last heard the leader, whom node 3 supported to the end.
#[test]
fn a_new_leader_learns_from_votes_how_long_the_old_one_led() {
    needs(Rule::SupportInVotes, "a later proof", |world| async move {
        world.found(3).await?;
        world.process(3).pid.hold(Some("log-elections"));
        world.cut(|message| message.is_log && message.touches(1) && message.touches(2));
        world.sleep(400).await;
        let log = world.serving(1).unwrap().log.clone();
        let proof = async move { log.prove_leadership().await };
        let proven = world.process(1).run(proof).await.unwrap().unwrap();
        world.crash(1);
        let end = world
            .services(world.leader().await)
            .unwrap()
            .group
            .log
            .earlier_proofs_end();
        require(
            end >= Some(proven),
            "a later proof than the new leader reckons with",
        )
    });
}

/// Only node 2 has the last write, but node 3 has raised its term by elections that it cannot win.
#[test]
fn a_candidate_with_a_shorter_log_yields() {
    needs(Rule::Yield, "no leader", |world| async move {
        world.found(3).await?;
        world.process(2).pid.hold(Some("log-elections"));
        world.cut(|message| message.is_log && message.from == 1 && message.to == 3);
        let _logged = begin_write(&world, 1, WriteMethod::Point);
        world.sleep(50).await;
        world.network.lock().resets = true;
        world.crash(1);
        world.sleep(3000).await;
        world.recover(2).await;
        let elected = world.runtime.timeout(ELECTION_MAX, world.leader()).await;
        require(elected.is_ok(), "no leader in time")?;
        world.judge().await
    });
}
