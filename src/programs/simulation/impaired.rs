//! Faults that leave a leader able to answer polls. Service must resume while the fault lasts, and
//! the leadership must then stay where it is.

use std::sync::Arc;
use std::time::Duration;

use pyql_manager::Quorum;
use pyql_raft::command::CatalogCommand;
use pyql_types::id::{NodeId, Term};

use super::client::WriteMethod;
use super::history::Effect;
use super::network::MTU_BYTES;
use super::rules::require;
use super::world::World;
use super::{Verdict, chosen_seeds, simulate};

/// The time after the start of a fault by which service has resumed, in milliseconds.
const RESUMED_MS: u64 = 9000;

/// The time within which a healthy leader acknowledges a write.
const WRITE_MAX: Duration = Duration::from_millis(300);

fn check<F: Future<Output = Verdict> + Send + 'static>(scenario: fn(Arc<World>) -> F) {
    for seed in chosen_seeds().unwrap_or(0..1) {
        assert_eq!(
            simulate(seed, None, scenario).verdict,
            Ok(()),
            "PYQL_TEST_SEED={seed}"
        );
    }
}

/// Completes the log's writes on a node only at this interval. Never returns.
async fn slow_disk(world: &World, node: u64, sync_ms: u64) {
    let pid = world.process(node).pid;
    loop {
        pid.hold(Some("pyql-log"));
        world.sleep(sync_ms).await;
        pid.recover();
        world.runtime.sleep(Duration::from_micros(10)).await;
    }
}

/// Keeps the data clusters from hibernating for a while. With `writes`, clients use them.
async fn run_for(shards: &[&Arc<World>], millis: u64, writes: bool) {
    for _ in 0..millis / 500 {
        for shard in shards {
            shard.note_demand();
            if writes {
                for leader in shard.leaders() {
                    let world = Arc::clone(shard);
                    let reader = shard.any(&shard.nodes());
                    shard.spawn(async move {
                        world.clone().append(leader, WriteMethod::Point, 0).await;
                        world.read(reader).await;
                    });
                }
            }
        }
        shards[0].sleep(500).await;
    }
}

/// The terms of the groups of node 3, which has a member of each.
fn terms(world: &World) -> Vec<Term> {
    let logs = world.groups(3).parts().logs.clone();
    logs.all()
        .iter()
        .chain([&logs.system])
        .map(|log| log.term())
        .collect()
}

async fn is_ready(world: &World, node: u64) -> bool {
    let system = world.groups(node).system.clone();
    let checked = async move { Quorum::check(&system.following().group).await.ready };
    world.process(node).run(checked).await == Some(true)
}

/// Checks that writes are fast, and that these nodes are ready, find the leader and read.
async fn is_served(shard: &Arc<World>, nodes: &[u64]) -> Verdict {
    let [leader] = shard.leaders()[..] else {
        return Err(format!("the leaders are {:?}", shard.leaders()));
    };
    let write = shard.clone().append(leader, WriteMethod::Point, 1);
    let written = shard.runtime.timeout(WRITE_MAX, write).await;
    require(
        matches!(written, Ok(Effect::Appended(_))),
        "a write fails or is slow",
    )?;
    shard.sleep(250).await;
    for &node in nodes {
        require(
            is_ready(shard, node).await,
            &format!("node {node} is not ready"),
        )?;
        let serves = match shard.serving(node) {
            Some(_) => shard.read(node).await.is_some(),
            None => {
                let logs = shard.groups(node).parts().logs.clone();
                let cluster = shard.cluster;
                let found = async move { logs.seek_leader(cluster).await };
                shard.process(node).run(found).await.flatten().is_some()
            }
        };
        require(serves, &format!("node {node} does not serve"))?;
    }
    Ok(())
}

/// Runs a fault on `count` nodes. Node 1 leads the system group and a data cluster, and node 2
/// leads another data cluster. The nodes in `unready` must say so, and all others must serve.
async fn resumes(world: &Arc<World>, count: u64, unready: &[u64], fault: impl FnOnce()) -> Verdict {
    world.found_on(count, 3).await?;
    let other = world.sibling("other", [2, 3, 1]).await?;
    let shards = [world, &other];
    let mut serving = world.nodes();
    serving.retain(|node| !unready.contains(node));
    fault();
    run_for(&shards, RESUMED_MS, true).await;
    let before = terms(world);
    for shard in shards {
        is_served(shard, &serving).await?;
    }
    for node in unready {
        require(!is_ready(world, *node).await, "an impaired node is ready")?;
    }
    let changed = world.change(3, CatalogCommand::PauseBalancer(true)).await;
    require(
        matches!(changed, Some(Ok(()))),
        "the catalog cannot be changed",
    )?;
    run_for(&shards, 4000, true).await;
    require(terms(world) == before, "the leadership keeps moving")?;
    world.calm().await;
    run_for(&shards, 1000, false).await;
    world.judge().await?;
    other.judge().await
}

#[test]
fn all_nodes_serve_with_a_cut_link_to_the_system_leader() {
    check(|world| async move {
        resumes(&world, 3, &[], || {
            world.cut(|message| message.touches(1) && message.touches(2))
        })
        .await
    });
}

#[test]
fn all_nodes_serve_if_a_node_without_a_member_cannot_call_a_leader() {
    check(|world| async move {
        let cut =
            || world.cut(|message| (message.from, message.to) == (4, 2) && !message.is_answer);
        resumes(&world, 4, &[], cut).await
    });
}

#[test]
fn a_leader_that_cannot_be_called_is_replaced() {
    check(|world| async move {
        resumes(&world, 3, &[1], || {
            world.cut(|message| message.to == 1 && !message.is_answer)
        })
        .await
    });
}

#[test]
fn a_leader_that_loses_large_messages_is_replaced() {
    check(|world| async move {
        resumes(&world, 3, &[1], || {
            world.cut(|message| message.touches(1) && message.bytes > MTU_BYTES)
        })
        .await
    });
}

#[test]
fn a_leader_with_a_hanging_disk_is_replaced() {
    check(|world| async move {
        resumes(&world, 3, &[1], || {
            world.process(1).pid.hold(Some("pyql-log"))
        })
        .await
    });
}

#[test]
fn a_leader_without_a_catalog_lease_is_replaced() {
    check(|world| async move {
        resumes(&world, 3, &[2], || {
            world.cut(|message| message.is_catalog && message.touches(2))
        })
        .await
    });
}

#[test]
fn an_idle_leader_with_slow_links_is_replaced() {
    check(|world| async move {
        world.found(3).await?;
        // A sudden delay would look like silence, and cause an ordinary election.
        for millis in [50, 100, 150] {
            world.network.lock().distant = Some((1, Duration::from_millis(millis)));
            run_for(&[&world], 2000, false).await;
        }
        run_for(&[&world], 5000, false).await;
        require(matches!(world.leaders()[..], [2 | 3]), "node 1 still leads")
    });
}

#[test]
fn a_slow_leader_is_replaced_and_the_balancer_does_not_bring_it_back() {
    check(|world| async move {
        world.found(3).await?;
        let second = world.sibling("second", [2, 3, 1]).await?;
        let third = world.sibling("third", [3, 1, 2]).await?;
        let shards = [&world, &second, &third];
        world
            .change(1, CatalogCommand::PauseBalancer(false))
            .await
            .unwrap()
            .unwrap();
        let served = async {
            run_for(&shards, RESUMED_MS, true).await;
            let known = world.serving(1).and_then(|group| group.log.leader());
            require(
                known > Some(NodeId(1)),
                "node 1 does not know its successor",
            )?;
            is_served(&world, &[2, 3]).await
        };
        tokio::select! {
            biased;
            served = served => served?,
            () = slow_disk(&world, 1, 3000) => {}
        }
        world.calm().await;
        let before = terms(&world);
        run_for(&shards, 15_000, false).await;
        require(terms(&world) == before, "the leadership has moved back")?;
        world.judge().await
    });
}

#[test]
fn equally_slow_nodes_keep_their_leader() {
    check(|world| async move {
        world.found(3).await?;
        let before = terms(&world);
        let shards = [&world];
        for sync_ms in [800, 3000, 6000] {
            tokio::select! {
                biased;
                () = run_for(&shards, 10_000, true) => {}
                () = slow_disk(&world, 1, sync_ms) => {}
                () = slow_disk(&world, 2, sync_ms - 70) => {}
                () = slow_disk(&world, 3, sync_ms - 130) => {}
            }
        }
        world.calm().await;
        run_for(&shards, 4000, false).await;
        require(terms(&world) == before, "the leader has changed")?;
        world.judge().await
    });
}

/// The data cluster has a single voter, so its leadership cannot move.
#[test]
fn a_node_that_cannot_reach_a_leader_is_not_ready() {
    check(|world| async move {
        world.found_on(3, 1).await?;
        world.cut(|message| message.touches(1) && message.touches(2));
        run_for(&[&world], 5000, true).await;
        is_served(&world, &[1, 3]).await?;
        require(!is_ready(&world, 2).await, "node 2 is ready")?;
        // Now no node reaches that leader, so clients gain nothing from another node.
        world.crash(1);
        world.sleep(2000).await;
        require(is_ready(&world, 2).await, "node 2 is not ready")
    });
}
