//! Runs in which the machine with the only replica in sync never returns.

use std::sync::Arc;

use pyql_catalog::{Replica, ReplicaLocation};
use pyql_types::id::NodeId;

use super::client::{KEYS, WriteMethod};
use super::history::{self, Effect};
use super::network::Network;
use super::process::AGENT;
use super::rules::require;
use super::world::{HEAL_MAX, World};
use super::{Verdict, chosen_seeds, simulate};

/// Writes until a write is acknowledged.
async fn write(world: &Arc<World>, flaw: &str) -> Verdict {
    let deadline = world.runtime.now() + HEAL_MAX;
    while world.runtime.now() < deadline {
        let method = world.any(&[WriteMethod::Point, WriteMethod::Evaluated]);
        let key = world.below(KEYS as u64) as usize;
        if let Effect::Appended(_) = world
            .clone()
            .append(world.leader().await, method, key)
            .await
        {
            return Ok(());
        }
        world.sleep(200).await;
    }
    Err(flaw.to_owned())
}

fn is_on(replica: &Replica, machine: u64) -> bool {
    match replica.location {
        ReplicaLocation::Embedded(node) => node == NodeId(machine),
        ReplicaLocation::Remote(_) => machine == AGENT,
    }
}

/// Ends all faults, except that one machine stays down. If a sound replica is left, writes must
/// resume. The log must not have been compacted.
pub(super) async fn lose_for_good(world: &Arc<World>, lost: u64) -> Verdict {
    world.crash(lost);
    *world.network.lock() = Network::default();
    for machine in world.machines() {
        if machine != lost {
            world.recover(machine).await;
        }
    }
    let has_survivor = async || {
        let definition = world.definition(world.leader().await);
        let mut replicas = definition.replicas.values();
        replicas.any(|replica| !is_on(replica, lost) && replica.is_sound())
    };
    // A new leader may yet find a reason to doubt the survivor.
    if has_survivor().await && write(world, "no write").await.is_err() {
        require(!has_survivor().await, "a sound replica does not serve")?;
    }
    Ok(())
}

/// All other replicas miss writes. After a power cut, some of them also return from a backup.
async fn lose_the_last_replica(world: Arc<World>, lost: u64) -> Verdict {
    world.found(3).await?;
    if lost == AGENT {
        world.add_agent(true).await?;
    }
    let mut others = world.machines();
    others.retain(|machine| *machine != lost);
    for machine in &others {
        write(&world, "not acknowledged").await?;
        world.back_up(*machine);
    }
    for machine in &others {
        world.process(*machine).pid.fail();
        write(&world, "not acknowledged").await?;
    }
    let definition = world.definition(world.leader().await);
    require(
        definition.in_sync().all(|replica| is_on(replica, lost)),
        "another replica is in sync",
    )?;

    for machine in world.machines() {
        world.lose_power(machine);
    }
    for machine in others {
        if world.chance(50) {
            world.go_back(machine);
        }
        world.start(machine).await;
    }
    write(&world, "no successor").await?;
    let lists = world.read(world.leader().await).await.ok_or("no read")?;
    (0..KEYS).try_for_each(|key| history::check(&world.history.lock(), key, &lists[key]))?;
    world.judge().await
}

#[test]
fn sound_replicas_serve_without_a_lost_agent() {
    for seed in chosen_seeds().unwrap_or(0..2) {
        let run = simulate(seed, None, |world| lose_the_last_replica(world, AGENT));
        assert_eq!(run.verdict, Ok(()), "PYQL_TEST_SEED={seed}");
    }
}

#[test]
fn sound_replicas_serve_without_a_lost_node() {
    for seed in chosen_seeds().unwrap_or(0..2) {
        let run = simulate(seed, None, |world| {
            let node = world.any(&[1, 2, 3]);
            lose_the_last_replica(world, node)
        });
        assert_eq!(run.verdict, Ok(()), "PYQL_TEST_SEED={seed}");
    }
}
